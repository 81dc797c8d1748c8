//! Counting what the members said.

use crate::backend::SharedStr;
use crate::error::{Cause, Error, Result};

/// The answers to one question so far.
#[derive(Debug)]
pub struct Tally {
    size: usize,
    yes: usize,
    no: usize,
    failures: Vec<(SharedStr, Error)>,
}

/// What the answers amount to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// A majority said yes.
    Yes,
    /// There is no majority, whatever the others would have said.
    No,
}

impl Tally {
    /// A ballot of `size` members, none of which has answered.
    pub fn new(size: usize) -> Self {
        Tally { size, yes: 0, no: 0, failures: Vec::new() }
    }

    /// Counts the answer of one member.
    pub fn count(&mut self, name: &SharedStr, answer: Result<bool>) {
        match answer {
            Ok(true) => self.yes += 1,
            Ok(false) => self.no += 1,
            Err(error) => self.failures.push((name.clone(), error)),
        }
    }

    /// How many are a majority.
    pub fn majority(&self) -> usize {
        majority(self.size)
    }

    /// How many have failed.
    pub fn failed(&self) -> usize {
        self.failures.len()
    }

    /// How many have neither answered nor failed.
    pub fn pending(&self) -> usize {
        self.size - self.yes - self.no - self.failures.len()
    }

    /// Whether a majority says yes, if that is decided.
    pub fn verdict(&self) -> Option<Verdict> {
        if self.yes >= self.majority() {
            return Some(Verdict::Yes);
        }
        (self.no > self.size - self.majority()).then_some(Verdict::No)
    }

    /// Whether an attempt to win a majority has succeeded. Once a majority has answered, members
    /// that failed count as "no" here.
    pub fn verdict_on_attempt(&self) -> Option<Verdict> {
        let cannot_win = self.yes + self.pending() < self.majority();
        let most_answered = self.yes + self.no >= self.majority();
        self.verdict().or((cannot_win && most_answered).then_some(Verdict::No))
    }

    /// The error if all have answered or failed, and there is no verdict. It says that the outcome is unknown if at least
    /// `enough` members said yes, or may have done so without our knowing.
    pub fn error(&self, enough: usize) -> Error {
        let errors = || self.failures.iter().map(|(_, error)| error);
        let is_unproven = |error: &&Error| matches!(error, Error::NotReplicated { .. });
        let is_done_perhaps =
            |error: &&Error| matches!(error, Error::Unknown(_)) || is_unproven(error);
        let is_final = |error: &&Error| !error.is_transient();
        let is_refusal = |error: &&Error| is_final(error) && !is_unproven(error);
        let is_said = |error: &&Error| error.is_transient() && error.redis_code().is_some();
        let too_few = self.size - self.majority();
        // An error that leaves no majority of other members is the error of the call. Where only
        // some of them refused, others carried the step out, and the caller has to know that.
        if errors().filter(is_refusal).count() > too_few
            // Once one that may pass has passed, there may be a majority again.
            && let Some(error) = errors().filter(is_refusal).min_by_key(|error| !error.is_retryable())
        {
            return self.explained(error);
        }
        if errors().filter(is_final).count() > too_few
            && let Some(error) = errors().find(is_unproven)
        {
            return self.explained(error);
        }
        let code = errors().cloned().find_map(|mut error| cause(&mut error)?.code);
        let cause = Cause { code, message: self.listed() };
        let done_perhaps = self.yes + errors().filter(is_done_perhaps).count();
        match errors().find(is_said) {
            _ if done_perhaps >= enough => Error::Unknown(cause),
            Some(error) if errors().filter(is_said).count() > too_few => self.explained(error),
            _ => Error::Unreachable(cause),
        }
    }

    /// The error of one member, with a list of all failures.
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
                let words = match error {
                    // What to do about it is said once, behind the list.
                    Error::Redis { code, message } => format!("{code} {message}"),
                    error => match cause(&mut error.clone()) {
                        Some(cause) => cause.to_string(),
                        None => error.to_string(),
                    },
                };
                // Where a connection failed, the cause names the server itself.
                let is_named =
                    words.strip_prefix(&**name).is_some_and(|rest| rest.starts_with(':'));
                if is_named { words } else { format!("{name}: {words}") }
            })
            .collect();
        let count = failed.len();
        format!("{count} of {} servers failed: {}", self.size, failed.join("; "))
    }
}

/// How many of `size` are a majority.
pub fn majority(size: usize) -> usize {
    size / 2 + 1
}

/// Why this happened, if the error says so.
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

    fn refused() -> Result<bool> {
        Err(Error::Redis { code: "NOREPLICAS".into(), message: "no".into() })
    }

    fn unproven() -> Result<bool> {
        Err(Error::NotReplicated { wanted: 1, got: 0, cause: Cause::new("none") })
    }

    fn unreachable() -> Result<bool> {
        Err(Error::Unreachable(Cause::new("down")))
    }

    /// The code of the error after these answers to an extension.
    fn code(answers: impl IntoIterator<Item = Result<bool>>) -> &'static str {
        let answers: Vec<_> = answers.into_iter().collect();
        let mut ballot = Tally::new(answers.len());
        for answer in answers {
            ballot.count(&"store".into(), answer);
        }
        assert_eq!(ballot.verdict(), None);
        ballot.error(1).code()
    }

    #[test]
    fn a_refusal_does_not_hide_that_others_carried_the_step_out() {
        let not_replicated = "ERR_LOCK_NOT_REPLICATED";

        assert_eq!(code([refused(), unproven(), Ok(true)]), not_replicated);
        assert_eq!(code([unproven(), refused(), Ok(true)]), not_replicated);
        assert_eq!(code([unproven(), unreachable(), unreachable()]), "ERR_LOCK_UNKNOWN");
        assert_eq!(code([refused(), unreachable(), Ok(true)]), "ERR_LOCK_UNKNOWN");
    }

    #[test]
    fn a_refusal_for_good_does_not_hide_one_that_may_pass() {
        let untrusted = || Err(Error::Untrusted(Cause::new("expired")));

        assert_eq!(code([untrusted(), refused(), Ok(true)]), "ERR_LOCK_REDIS");
    }

    #[test]
    fn each_server_that_failed_is_named_once() {
        let mut ballot = Tally::new(2);
        for cause in ["host:1: refused", "silent"] {
            ballot.count(&"host:1".into(), Err(Error::Unreachable(Cause::new(cause))));
        }

        assert_eq!(ballot.listed(), "2 of 2 servers failed: host:1: refused; host:1: silent");
    }

    #[test]
    fn a_refusal_by_a_majority_is_the_answer_whatever_the_others_did() {
        assert_eq!(code([unproven(), refused(), refused()]), "ERR_LOCK_REDIS");
        assert_eq!(code([refused(), refused(), Ok(true)]), "ERR_LOCK_REDIS");
    }
}
