//! What callers know in the small worlds, where the store never fails for long.

use dist_lock::Error;
use dist_lock::locker::acquire::sight::Sight;

/// What a caller knows of the store.
pub struct Known {
    /// Messages reach its process, which has a queue then.
    pub hears: bool,
    /// They may in a moment.
    pub will_hear: bool,
    /// The store said last that others have the lock.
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
