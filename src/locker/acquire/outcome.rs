//! What is said to a caller that gets no lock.

use std::time::Duration;

use crate::error::Error;

/// What a caller is told that does not get the lock.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum End {
    /// Others have it.
    Taken,
    /// The store has failed.
    Failed(Error),
    /// The store has not answered for so long.
    Silent(Duration),
}

/// What a caller is told whose time is over, if it got no lock in the time that it `waited`. `is_taken`: the
/// store has said so since the call began, and answers still.
pub fn told(trouble: Option<Error>, is_taken: bool, waited: Duration) -> End {
    match trouble {
        Some(error) => End::Failed(error),
        None if is_taken => End::Taken,
        None => End::Silent(waited),
    }
}
