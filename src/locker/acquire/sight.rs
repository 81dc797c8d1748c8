//! What a call knows of the store.

use crate::error::Error;

/// What a call knows of the store.
pub trait Sight {
    /// Whether there is a queue, and messages reach this process.
    fn has_queue(&self) -> bool;

    /// Whether messages reach this process.
    fn hears(&self) -> bool;

    /// Whether messages do not reach this process yet, but may in a moment.
    fn expects_messages(&self) -> bool;

    /// Whether the store said last that others have the lock, and answers still.
    fn is_taken(&self) -> bool;

    /// What keeps the store from granting the lock, or from telling us, if anything does.
    fn trouble(&self) -> Option<Error>;
}
