//! Decides from consecutive reads of its holder whether a busy lock is in use, or is only passing
//! through multi-lock calls that cannot use it. A wrong result costs time, but never safety, and
//! the [state machine](super::state) limits the restarts that it can cause.

use crate::backend::{Holder, Token};
use crate::error::Result;
use crate::id;

/// The number of reads, each of which takes a round trip. A wasted handoff takes three.
const READS: u32 = 6;

/// What has become of a busy lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// Callers work under it, or nothing suggests otherwise.
    InUse,
    /// Multi-lock calls receive it and release it unused.
    WastedHandoffs,
    /// It has no holder any more.
    Free,
}

/// What the reads have shown so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct UsageProbe {
    reads: u32,
    handoffs: u32,
    last_holder: Option<(String, Option<Token>)>,
}

impl UsageProbe {
    /// Records one read. Returns `None` if another is needed.
    pub fn record(&mut self, read: Result<Option<Holder>>) -> Option<Usage> {
        let (id, token) = match read {
            Ok(Some(Holder { id, token, .. })) if id::is_multi_lock(&id) => (id, token),
            Ok(None) => return Some(Usage::Free),
            // A key that is not a lock cannot be read, but a call can wait for it.
            Ok(Some(_)) | Err(_) => return Some(Usage::InUse),
        };
        match &self.last_holder {
            Some((last_id, _)) if *last_id != id => self.handoffs += 1,
            // A call that gets all of its locks gives them a new token.
            Some((_, last_token)) if *last_token != token => return Some(Usage::InUse),
            _ => {}
        }
        (self.reads, self.last_holder) = (self.reads + 1, Some((id, token)));
        let usage = if self.handoffs == 0 { Usage::InUse } else { Usage::WastedHandoffs };
        (self.reads == READS).then_some(usage)
    }
}
