//! What is told of all that the store does, and to whom.

use dist_lock::backend::{SharedStr, Token};
use tokio::time::Instant;

/// What a step was.
#[derive(Debug, Clone)]
pub struct Operation {
    pub process: usize,
    pub name: &'static str,
    pub key: SharedStr,
    pub id: SharedStr,
    pub owner: SharedStr,
    /// When its process asked for it.
    pub asked: Instant,
    /// Whether its caller polls, and may have the lock in a barge window.
    pub polls: bool,
}

/// What a step's answer or a message told.
#[derive(Debug, Default, Clone)]
pub struct Fact {
    pub tokens: Vec<(SharedStr, Token)>,
    /// The caller is in the queue now.
    pub queued: bool,
    /// The store did what was asked: it released, extended, or knew the waiter.
    pub done: bool,
}

/// Sees everything the store does, in order.
pub trait Audit: Send + Sync + 'static {
    /// A step for this key is about to be carried out.
    fn before(&self, key: &SharedStr);
    /// A step was carried out just now.
    fn step(&self, step: &Operation, fact: &Fact);
    /// A process was disturbed until then, by more than a lost message.
    fn disturbed(&self, process: usize, until: Instant);
}

/// Nobody looks.
pub struct Unaudited;

impl Audit for Unaudited {
    fn before(&self, _: &SharedStr) {}
    fn step(&self, _: &Operation, _: &Fact) {}
    fn disturbed(&self, _: usize, _: Instant) {}
}
