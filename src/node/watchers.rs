//! The numbers under which the ends of leases are reported to JavaScript.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use super::completions::CompletionQueue;
use crate::lease::table::OnEnd;

/// The lease watchers of one Node-API env. Each is called exactly once, and its number is then
/// reused, so that JavaScript can keep its listeners in an array.
pub struct Watchers {
    completions: Arc<CompletionQueue>,
    free: RefCell<Vec<u32>>,
    next: Cell<u32>,
}

impl Watchers {
    /// Watchers that post to `completions`.
    pub fn new(completions: Arc<CompletionQueue>) -> Self {
        Watchers { completions, free: RefCell::default(), next: Cell::new(0) }
    }

    /// A new watcher, and its number.
    pub fn add(&self) -> (u32, OnEnd) {
        let unused = || self.next.replace(self.next.get() + 1);
        let number = self.free.borrow_mut().pop().unwrap_or_else(unused);
        let completions = self.completions.clone();
        (number, Box::new(move |end| completions.post_end(number, end)))
    }

    /// Frees the number of a watcher. JavaScript must have decoded its report: it may add watchers
    /// while it decodes a batch.
    pub fn remove(&self, number: u32) {
        self.free.borrow_mut().push(number);
    }
}
