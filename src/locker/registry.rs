//! The process-wide registry of lockers. Managers and threads with equal [`Settings`] share one
//! [`Locker`], and so its connections and local queues.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex, Weak};

use super::Locker;
use crate::backend::redis::settings::Credentials;
use crate::backend::{AnyBackend, Settings, SharedStr};
use crate::diagnostics;
use crate::error::Result;
use crate::id;
use crate::lease::table::Leases;
use crate::task::lock;
use crate::waiters::table::Callers;

/// The state that a new locker takes over from the previous one with equal settings.
struct Registration {
    locker: Weak<Locker<AnyBackend>>,
    /// The leases, which may outlive their locker.
    leases: Weak<Leases>,
    /// The process id. Revocations of the remaining leases are published to its channel.
    process: SharedStr,
    /// The pending calls. A rollback of the old locker may hand a lock off to a waiter of the new
    /// one.
    callers: Callers,
}

static LOCKERS: LazyLock<Mutex<HashMap<Settings, Registration>>> = LazyLock::new(Mutex::default);

/// Returns the locker for `settings`, and creates it if none is alive. Fails if the settings are
/// invalid.
pub fn locker(settings: Settings) -> Result<Arc<Locker<AnyBackend>>> {
    let mut lockers = lock(&LOCKERS);
    if let Some((shared, last)) = lockers.get_key_value(&settings)
        && let Some(locker) = last.locker.upgrade()
    {
        for pair in credentials(shared).into_iter().zip(credentials(&settings)) {
            if let (Credentials::Fixed(shared), Credentials::Fixed(added)) = pair {
                shared.take_clients(added);
            }
        }
        return Ok(locker);
    }
    let last = lockers.get(&settings);
    let process = last.map_or_else(id::process, |last| last.process.clone());
    let leases = last.and_then(|last| last.leases.upgrade()).unwrap_or_default();
    let callers = last.map(|last| last.callers.clone()).unwrap_or_default();
    let backend = AnyBackend::open(process.clone(), &settings)?;
    // The mode of the other backends depends on their handshake.
    match settings {
        Settings::Memory(_) => {
            diagnostics::debug(|| format!("using queue mode: {settings} is in this process"))
        }
        Settings::Quorum(_) => {
            diagnostics::debug(|| "using polling mode: Redlock has no queue".into())
        }
        Settings::Redis(_) | Settings::Cluster(_) => {}
    }
    let locker = Locker::with(backend, settings.retry_limit(), leases.clone(), callers.clone());
    let locker = Arc::new(locker);
    lockers.retain(|_, last| last.leases.strong_count() > 0);
    let (last, leases) = (Arc::downgrade(&locker), Arc::downgrade(&leases));
    // `insert` would keep the old key, whose logins the new locker does not share.
    lockers.remove(&settings);
    lockers.insert(settings, Registration { locker: last, leases, process, callers });
    Ok(locker)
}

/// All credentials in `settings`, in the same order for equal settings.
fn credentials(settings: &Settings) -> Vec<&Credentials> {
    match settings {
        Settings::Memory(_) => Vec::new(),
        Settings::Redis(server) => server.all_credentials(),
        Settings::Cluster(cluster) => cluster.node.all_credentials(),
        Settings::Quorum(quorum) => quorum.nodes.iter().flat_map(credentials).collect(),
    }
}

/// All lockers of the process.
pub fn lockers() -> Vec<Arc<Locker<AnyBackend>>> {
    lock(&LOCKERS).values().filter_map(|last| last.locker.upgrade()).collect()
}

/// The pending calls of all lockers, including dropped ones, which may still have rollbacks to
/// send.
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
    async fn the_rollbacks_of_a_dropped_locker_can_be_awaited() {
        let locker = memory("undoing");
        locker.roll_back("k".into(), "id".into(), Duration::from_secs(1));
        drop(locker);

        assert!(callers().iter().any(|callers| !callers.unsent_rollbacks().is_closed()));
    }

    #[test]
    fn dropped_lockers_are_removed() {
        for name in 0..1000 {
            memory(&format!("dropped-{name}"));
        }
        let _last = memory("last");

        let lockers = LOCKERS.lock().unwrap();
        assert!(lockers.len() < 10, "{} left", lockers.len());
    }
}
