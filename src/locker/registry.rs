//! One [`Locker`] for all equal [`Settings`] in a process, so that its managers and threads share
//! the connection and the line for each key.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, Weak};

use super::Locker;
use crate::backend::{AnyBackend, Settings, SharedStr};
use crate::error::Result;
use crate::id;
use crate::lease::table::Leases;
use crate::task::lock;
use crate::waiters::table::Callers;

/// The last locker with some settings.
struct Last {
    locker: Weak<Locker<AnyBackend>>,
    /// The locks that are held there, which may outlive it.
    holds: Weak<Leases>,
    /// The name of this process there: whoever takes one of them away tells who has this name.
    process: SharedStr,
    /// Its callers: what it still gives back may be handed to one of the next locker.
    callers: Callers,
}

static LOCKERS: LazyLock<Mutex<HashMap<Settings, Last>>> = LazyLock::new(Mutex::default);

/// The locker for `settings`, which lives as long as anybody refers to it. The next one with the same settings knows
/// the locks that are held still. An error names what cannot be used in the settings.
pub fn locker(settings: Settings) -> Result<Arc<Locker<AnyBackend>>> {
    let mut lockers = lock(&LOCKERS);
    let last = lockers.get(&settings);
    if let Some(locker) = last.and_then(|last| last.locker.upgrade()) {
        return Ok(locker);
    }
    let process = last.map_or_else(id::process, |last| last.process.clone());
    let holds = last.and_then(|last| last.holds.upgrade()).unwrap_or_default();
    let callers = last.map(|last| last.callers.clone()).unwrap_or_default();
    let store = AnyBackend::open(process.clone(), &settings)?;
    let locker = Locker::with(store, settings.retry_limit(), holds.clone(), callers.clone());
    let locker = Arc::new(locker);
    lockers.retain(|_, last| last.holds.strong_count() > 0);
    let (last, holds) = (Arc::downgrade(&locker), Arc::downgrade(&holds));
    lockers.insert(settings, Last { locker: last, holds, process, callers });
    Ok(locker)
}

/// All lockers of the process.
pub fn lockers() -> Vec<Arc<Locker<AnyBackend>>> {
    lock(&LOCKERS).values().filter_map(|last| last.locker.upgrade()).collect()
}

/// The callers of all lockers, also of those that are gone: something may still be undone for them.
pub fn callers() -> Vec<Callers> {
    lock(&LOCKERS).values().map(|last| last.callers.clone()).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn memory(name: &str) -> Arc<Locker<AnyBackend>> {
        locker(Settings::Memory(name.to_owned())).unwrap()
    }

    #[test]
    fn equal_settings_share_a_locker_and_others_do_not() {
        let (one, same, other) = (memory("shared"), memory("shared"), memory("other"));

        assert!(Arc::ptr_eq(&one, &same));
        assert!(!Arc::ptr_eq(&one, &other));
    }

    #[tokio::test]
    async fn what_is_undone_for_a_locker_that_is_gone_can_be_waited_for() {
        let locker = memory("undoing");
        locker.roll_back("k".into(), "id".into(), Duration::from_secs(1));
        drop(locker);

        assert!(callers().iter().any(|callers| !callers.unsent_rollbacks().is_closed()));
    }

    #[test]
    fn lockers_nobody_holds_leave_nothing_behind() {
        for name in 0..1000 {
            memory(&format!("dropped-{name}"));
        }
        let _last = memory("last");

        let lockers = LOCKERS.lock().unwrap();
        assert!(lockers.len() < 10, "{} left", lockers.len());
    }
}
