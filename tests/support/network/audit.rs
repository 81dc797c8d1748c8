//! The hook that observes every operation of the backend.

use dist_lock::backend::{SharedStr, Token};
use tokio::time::Instant;

/// An operation that a process sent.
#[derive(Debug, Clone)]
pub struct Operation {
    pub process: usize,
    pub name: &'static str,
    pub key: SharedStr,
    pub id: SharedStr,
    pub owner: SharedStr,
    /// When the process issued the request.
    pub requested: Instant,
    /// Whether the caller polls, and so may get the lock in a barge window.
    pub polls: bool,
}

/// The effects of an operation, as seen in its reply and in the messages that it published.
#[derive(Debug, Default, Clone)]
pub struct Effects {
    pub tokens: Vec<(SharedStr, Token)>,
    /// The caller is in the queue now.
    pub queued: bool,
    /// Whether the caller may queue ahead of the waiters that joined after its call began.
    pub polls_ahead: bool,
    /// The operation succeeded: the backend released the lock, extended it, or found the waiter.
    pub done: bool,
}

/// Observes every operation of the backend, in order.
pub trait Audit: Send + Sync + 'static {
    /// Called before an operation on this key is executed.
    fn before(&self, key: &SharedStr);
    /// Called right after an operation was executed.
    fn after(&self, operation: &Operation, effects: &Effects);
    /// Reports that a fault other than a lost message affects the process until the given time.
    fn disturbed(&self, process: usize, until: Instant);
}

/// An audit that ignores everything.
pub struct NoAudit;

impl Audit for NoAudit {
    fn before(&self, _: &SharedStr) {}
    fn after(&self, _: &Operation, _: &Effects) {}
    fn disturbed(&self, _: usize, _: Instant) {}
}
