//! Fixtures for the unit tests of connections.

use std::time::Duration;

use tokio::io::DuplexStream;

use super::command::operation::{Action, Operation};
use super::connector::stream::Stream;
use super::settings::{Credentials, Endpoint, Settings, Target};
use crate::backend::{Wait, Waiter};

/// Far longer than anything that a test waits for.
pub const LIMIT: Duration = Duration::from_secs(5);

impl Stream for DuplexStream {}

/// Settings for the server at `endpoint`.
pub fn settings(endpoint: Endpoint) -> Settings {
    Settings {
        target: Target::Server(endpoint),
        database: 0,
        credentials: Credentials::None,
        tls: None,
        connect_timeout: LIMIT,
        command_timeout: Duration::from_secs(1),
        grace_period: Duration::ZERO,
        replication: None,
    }
}

/// An operation that releases `key`.
pub fn release(key: &str) -> Operation {
    Operation::new(key.into(), Action::Release { id: "a".into() })
}

/// An operation that tries once to acquire `key`.
pub fn acquire(key: &str) -> Operation {
    let waiter = Waiter::with_id("b".into(), LIMIT);
    Operation::new(key.into(), Action::Acquire { waiter, wait: Wait::No })
}

/// The bytes that a fake server has received.
#[derive(Default)]
pub struct Commands(pub Vec<u8>);

impl Commands {
    /// Removes the next command if it has arrived completely.
    pub fn pop(&mut self) -> Option<Vec<String>> {
        let mut rest = &self.0[..];
        let mut arguments = Vec::new();
        for _ in 0..read_length(&mut rest)? {
            let length = read_length(&mut rest)?;
            let (argument, after) = rest.split_at_checked(length + 2)?;
            arguments.push(String::from_utf8_lossy(&argument[..length]).into_owned());
            rest = after;
        }
        let consumed = self.0.len() - rest.len();
        self.0.drain(..consumed);
        Some(arguments)
    }
}

/// Reads a line such as `*3` or `$5`.
fn read_length(bytes: &mut &[u8]) -> Option<usize> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    let length = std::str::from_utf8(&bytes[1..end - 1]).unwrap().parse().unwrap();
    *bytes = &bytes[end + 1..];
    Some(length)
}
