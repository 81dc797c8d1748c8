//! Replies in a normalized form, so that two backends can be compared.

use std::collections::HashMap;
use std::time::Duration;

use dist_lock::backend::{SharedStr, Token};

/// Numbers tokens by first appearance, because two backends agree only on their order.
#[derive(Default)]
pub(super) struct Tokens {
    by_id: HashMap<SharedStr, Vec<Token>>,
    /// The largest token before the current operation, which may grant several shared locks.
    pub(super) before: Token,
    pub(super) largest: Token,
}

impl Tokens {
    /// Names a token, such as "b#2" for a later token of lock "b". Asserts that a new token exceeds
    /// all earlier ones.
    pub(super) fn name(&mut self, id: &str, token: Token) -> String {
        let known = self.by_id.entry(id.into()).or_default();
        let number = known.iter().position(|other| *other == token).unwrap_or_else(|| {
            assert!(token > self.before, "{token} of {id} after {}", self.before);
            self.largest = self.largest.max(token);
            known.push(token);
            known.len() - 1
        });
        format!("{id}#{number}")
    }
}

/// The comparable parts of a reply: its text, the remaining TTL and the published messages.
#[derive(Debug, Default)]
pub(super) struct Reply {
    pub(super) text: String,
    pub(super) left: Option<Duration>,
    pub(super) messages_seen: Vec<Vec<String>>,
}

impl Reply {
    /// Compares everything except the value of the remaining TTL.
    pub(super) fn agrees_with(&self, other: &Reply) -> bool {
        let lasts = self.left.is_some() == other.left.is_some();
        lasts && self.text == other.text && self.messages_seen == other.messages_seen
    }

    /// Whether the remaining TTL lies between those of the two bounding replies, within
    /// `tolerance`.
    pub(super) fn ttl_is_between(&self, one: &Reply, other: &Reply, tolerance: Duration) -> bool {
        let (Some(left), Some(one), Some(other)) = (self.left, one.left, other.left) else {
            return true;
        };
        (one.min(other).saturating_sub(tolerance)..=one.max(other) + tolerance).contains(&left)
    }
}
