//! The backend status of the acquire models, in which the backend never fails for long.

use std::time::Duration;

use dist_lock::Error;
use dist_lock::locker::acquire::state::BackendStatus;

/// A fixed [`BackendStatus`]. A subscribed process can always queue.
pub struct FakeStatus {
    pub is_subscribed: bool,
    pub will_subscribe: bool,
    pub is_busy: bool,
}

impl BackendStatus for FakeStatus {
    fn has_queue(&self) -> bool {
        true
    }

    fn heartbeat_interval(&self) -> Duration {
        Duration::from_secs(1)
    }

    fn is_subscribed(&self) -> bool {
        self.is_subscribed
    }

    fn is_subscription_pending(&self) -> bool {
        self.will_subscribe
    }

    fn is_busy(&self) -> bool {
        self.is_busy
    }

    fn error(&self) -> Option<Error> {
        None
    }

    fn is_slow(&self) -> bool {
        false
    }

    fn is_promoting(&self) -> bool {
        false
    }
}
