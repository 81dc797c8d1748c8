//! A caller's view of the backend in the model checks, where failures never last long.

use dist_lock::Error;
use dist_lock::locker::acquire::sight::Sight;

/// What a caller knows about the backend.
pub struct Known {
    /// The caller's process is subscribed, so it can use the wait queue.
    pub hears: bool,
    /// The subscription is being established.
    pub will_hear: bool,
    /// The backend last replied that the lock is busy.
    pub is_taken: bool,
}

impl Sight for Known {
    fn has_queue(&self) -> bool {
        self.hears
    }

    fn hears(&self) -> bool {
        self.hears
    }

    fn expects_messages(&self) -> bool {
        self.will_hear
    }

    fn is_taken(&self) -> bool {
        self.is_taken
    }

    fn trouble(&self) -> Option<Error> {
        None
    }
}
