//! Counts the votes of a quorum's nodes, and chooses the error when there is no majority.

use crate::backend::SharedStr;
use crate::error::{Cause, CauseKind, Error, Result};

/// The results of one operation so far.
#[derive(Debug)]
pub struct Tally {
    size: usize,
    yes: usize,
    no: usize,
    failures: Vec<(SharedStr, Error)>,
}

/// The decision of a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// A majority said yes.
    Yes,
    /// A majority is impossible, whatever the other nodes reply.
    No,
}

impl Tally {
    /// An empty tally for `size` nodes.
    pub fn new(size: usize) -> Self {
        Tally { size, yes: 0, no: 0, failures: Vec::new() }
    }

    /// Counts the result of one node.
    pub fn count(&mut self, name: &SharedStr, result: Result<bool>) {
        match result {
            Ok(true) => self.yes += 1,
            Ok(false) => self.no += 1,
            Err(error) => self.failures.push((name.clone(), error)),
        }
    }

    /// The number of nodes that form a majority.
    pub fn majority(&self) -> usize {
        majority(self.size)
    }

    /// The number of nodes that have failed.
    pub fn failed(&self) -> usize {
        self.failures.len()
    }

    /// The number of nodes that have neither replied nor failed.
    pub fn pending(&self) -> usize {
        self.size - self.yes - self.no - self.failures.len()
    }

    /// The decision, or `None` if it is still open.
    pub fn verdict(&self) -> Option<Verdict> {
        if self.yes >= self.majority() {
            return Some(Verdict::Yes);
        }
        (self.no > self.size - self.majority()).then_some(Verdict::No)
    }

    /// The decision on an acquire. Once a majority has replied, failed nodes count as "no".
    pub fn verdict_on_attempt(&self) -> Option<Verdict> {
        let cannot_win = self.yes + self.pending() < self.majority();
        let majority_replied = self.yes + self.no >= self.majority();
        self.verdict().or((cannot_win && majority_replied).then_some(Verdict::No))
    }

    /// The error when all nodes are counted and there is no decision. The outcome is unknown if at
    /// least `enough` nodes did or may have executed the operation.
    pub fn error(&self, enough: usize) -> Error {
        let errors = || self.failures.iter().map(|(_, error)| error);
        let is_unacknowledged = |error: &&Error| matches!(error, Error::NotReplicated { .. });
        let may_have_executed =
            |error: &&Error| matches!(error, Error::Unknown(_)) || is_unacknowledged(error);
        let is_permanent = |error: &&Error| !error.is_transient();
        let is_rejection = |error: &&Error| is_permanent(error) && !is_unacknowledged(error);
        let is_transient_reply =
            |error: &&Error| error.is_transient() && error.redis_code().is_some();
        let max_failures = self.size - self.majority();
        // A rejection that rules out a majority is the error of the call. If fewer nodes rejected
        // the operation, others executed it, and the caller must learn that.
        if errors().filter(is_rejection).count() > max_failures
            // Prefer a retryable error: once it clears, a majority may be possible again.
            && let Some(error) = errors().filter(is_rejection).min_by_key(|error| !error.is_retryable())
        {
            return self.explained(error);
        }
        if errors().filter(is_permanent).count() > max_failures
            && let Some(error) = errors().find(is_unacknowledged)
        {
            return self.explained(error);
        }
        let code = errors().cloned().find_map(|mut error| cause(&mut error)?.code);
        let is_grace_period = errors().cloned().all(|mut error| {
            cause(&mut error).is_some_and(|cause| cause.kind == CauseKind::GracePeriod)
        });
        let kind = if is_grace_period { CauseKind::GracePeriod } else { CauseKind::Outage };
        let cause = Cause { code, kind, ..Cause::new(self.listed()) };
        let maybe_executed = self.yes + errors().filter(may_have_executed).count();
        match errors().find(is_transient_reply) {
            _ if maybe_executed >= enough => Error::Unknown(cause),
            Some(error) if errors().filter(is_transient_reply).count() > max_failures => {
                self.explained(error)
            }
            _ => Error::Unreachable(cause),
        }
    }

    /// The error of one node, extended by a list of all failures.
    fn explained(&self, error: &Error) -> Error {
        let mut error = error.clone();
        match &mut error {
            Error::Redis { message, .. }
            | Error::Credentials { message, .. }
            | Error::Sentinel { message, .. } => {
                *message = format!("{message} ({})", self.listed());
            }
            error => {
                if let Some(cause) = cause(error) {
                    cause.message = self.listed();
                }
            }
        }
        error
    }

    /// A list of all failures.
    fn listed(&self) -> String {
        let failed: Vec<_> = self
            .failures
            .iter()
            .map(|(name, error)| {
                let text = match error {
                    // The remedy is appended once, after the list.
                    Error::Redis { code, message } => format!("{code} {message}"),
                    error => match cause(&mut error.clone()) {
                        Some(cause) => cause.to_string(),
                        None => error.to_string(),
                    },
                };
                // The cause of a connection failure already names the server.
                let is_named = text.strip_prefix(&**name).is_some_and(|rest| rest.starts_with(':'));
                if is_named { text } else { format!("{name}: {text}") }
            })
            .collect();
        let count = failed.len();
        format!("{count} of {} servers failed: {}", self.size, failed.join("; "))
    }
}

/// The majority of `size` nodes.
pub fn majority(size: usize) -> usize {
    size / 2 + 1
}

/// The cause of an error, if it has one.
fn cause(error: &mut Error) -> Option<&mut Cause> {
    match error {
        Error::Unreachable(cause)
        | Error::Unknown(cause)
        | Error::Untrusted(cause)
        | Error::TlsRejected(cause)
        | Error::TlsRequired(cause)
        | Error::NotRedis(cause)
        | Error::Unsupported(cause)
        | Error::NotReplicated { cause, .. } => Some(cause),
        Error::Redis { .. }
        | Error::Credentials { .. }
        | Error::Sentinel { .. }
        | Error::CrossSlot
        | Error::Permits(_)
        | Error::Closed
        | Error::Settings(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejected() -> Result<bool> {
        Err(Error::Redis { code: "NOREPLICAS".into(), message: "no".into() })
    }

    fn unacknowledged() -> Result<bool> {
        Err(Error::NotReplicated { wanted: 1, got: 0, cause: Cause::new("none") })
    }

    fn unreachable() -> Result<bool> {
        Err(Error::Unreachable(Cause::new("down")))
    }

    /// The error code for an extension with these results.
    fn code(results: impl IntoIterator<Item = Result<bool>>) -> &'static str {
        let results: Vec<_> = results.into_iter().collect();
        let mut tally = Tally::new(results.len());
        for result in results {
            tally.count(&"store".into(), result);
        }
        assert_eq!(tally.verdict(), None);
        tally.error(1).code()
    }

    #[test]
    fn a_rejection_does_not_hide_that_other_nodes_executed_the_operation() {
        let not_replicated = "ERR_LOCK_NOT_REPLICATED";

        assert_eq!(code([rejected(), unacknowledged(), Ok(true)]), not_replicated);
        assert_eq!(code([unacknowledged(), rejected(), Ok(true)]), not_replicated);
        assert_eq!(code([unacknowledged(), unreachable(), unreachable()]), "ERR_LOCK_UNKNOWN");
        assert_eq!(code([rejected(), unreachable(), Ok(true)]), "ERR_LOCK_UNKNOWN");
    }

    #[test]
    fn a_permanent_error_does_not_hide_a_retryable_one() {
        let untrusted = || Err(Error::Untrusted(Cause::new("expired")));

        assert_eq!(code([untrusted(), rejected(), Ok(true)]), "ERR_LOCK_REDIS");
    }

    #[test]
    fn each_server_that_failed_is_named_once() {
        let mut tally = Tally::new(2);
        for cause in ["host:1: refused", "silent"] {
            tally.count(&"host:1".into(), Err(Error::Unreachable(Cause::new(cause))));
        }

        assert_eq!(tally.listed(), "2 of 2 servers failed: host:1: refused; host:1: silent");
    }

    #[test]
    fn a_rejection_by_a_majority_is_always_the_result() {
        assert_eq!(code([unacknowledged(), rejected(), rejected()]), "ERR_LOCK_REDIS");
        assert_eq!(code([rejected(), rejected(), Ok(true)]), "ERR_LOCK_REDIS");
    }
}
