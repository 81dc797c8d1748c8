//! Tells listeners whether a server is reached: when that changes, not for every connection.

use std::sync::Mutex;

use crate::diagnostics;
use crate::diagnostics::Event;
use crate::task::lock;

/// Whether a server is reached.
#[derive(Debug)]
pub struct Reachability {
    server: String,
    /// What listeners were told last.
    is_connected: Mutex<Option<bool>>,
}

impl Reachability {
    /// For a server of which nothing is known yet.
    pub fn new(server: String) -> Self {
        Reachability { server, is_connected: Mutex::default() }
    }

    /// Notes that it answers over some connection.
    pub fn set_reachable(&self) {
        self.set(true, None);
    }

    /// Notes that a connection broke, or could not be opened.
    pub fn set_unreachable(&self, reason: impl std::fmt::Display) {
        self.set(false, Some(reason.to_string()));
    }

    fn set(&self, is_connected: bool, reason: Option<String>) {
        let mut told = lock(&self.is_connected);
        if told.replace(is_connected) != Some(is_connected) {
            let server = self.server.clone();
            // Under the lock, so that changes are told in order.
            diagnostics::publish(&Event::Connection { server, is_connected, reason });
        }
    }
}
