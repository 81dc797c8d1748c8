//! Who keeps a lock alive: it is renewed for as long as the program has its handle.

use super::{Leases, Renewal};
use crate::backend::SharedStr;
use crate::diagnostics;
use crate::diagnostics::Warning;

impl Leases {
    /// Renews a lock no more.
    pub fn stop_renewal(&self, id: &SharedStr) {
        self.change(id, |entry, _| entry.hold.renew_until(None));
    }

    /// [`Entry::hand_over`].
    pub fn deliver(&self, id: &SharedStr, renewal: Option<Renewal>) {
        self.change(id, |entry, now| entry.deliver(renewal, now));
    }

    /// Nobody has the handle of a lock any more: it is not renewed, and need not be remembered. Warns if it
    /// was held, since the work under it may go on.
    pub fn forget(&self, id: &SharedStr) {
        let dropped = self.change(id, |entry, now| {
            let is_dropped = entry.hold.is_held(now) && entry.hold.is_renewed();
            entry.deliver(None, now);
            entry.is_unreferenced = true;
            is_dropped.then(|| entry.key.clone())
        });
        if let Some(key) = dropped.flatten() {
            diagnostics::warn(Warning::Dropped { key });
        }
    }
}
