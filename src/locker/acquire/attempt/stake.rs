//! What would have to be undone if a claim were given up.

use crate::error::Error;

/// What a claim may have in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stake {
    /// No attempt was made, or every attempt was answered and refused.
    Nothing,
    /// An attempt is under way, was granted, or waits in the queue.
    Pending,
    /// An attempt was sent and its answer never came; it may still be carried out.
    Lost,
}

impl Stake {
    /// The stake after an attempt that failed with `error`.
    pub fn after(self, error: &Error) -> Self {
        match error {
            Error::Unknown(_) => Stake::Lost,
            // The lock was granted all the same.
            Error::NotReplicated { .. } if self == Stake::Nothing => Stake::Pending,
            _ => self,
        }
    }
}
