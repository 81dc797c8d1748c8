//! The outcomes of calls, and their encoding for JavaScript. Numbers go into one array and strings
//! into one string, because creating an object per call costs more than the whole round trip.

use tokio::time::Instant;

use super::grant::{AcquireCall, Granted, Locks};
use super::protocol::{COMPLETION_FIELDS as FIELDS, end_code, outcome as code};
use super::subject::Subject;
use crate::backend::redis::handshake::provider::PeerCertificate;
use crate::backend::{Holder, Mode, Token};
use crate::diagnostics::{Event, Warning};
use crate::error::Error;
use crate::lease::table::{End, LeaseSummary};
use crate::locker::{Extension, Lock};

/// One entry of the completion queue.
pub struct Completion {
    /// The number that JavaScript gave the call or the watcher, or the number of a provider
    /// request.
    pub call: u32,
    /// The lock that the call concerns.
    pub subject: Subject,
    /// What is reported.
    pub outcome: Outcome,
}

/// The result of a call, or a notification that completes no call.
pub enum Outcome {
    /// A lock was acquired.
    Granted(Granted),
    /// A lock was acquired and released again, because the event loop hung. The call is retried when this is
    /// drained, so JavaScript never sees it.
    Withdrawn(AcquireCall),
    /// The lock is busy, or `id` does not hold it.
    No,
    /// The lease of an adopted lock ended before JavaScript received it.
    Expired,
    /// The release or extension succeeded.
    Yes(LeaseSummary),
    /// The result of an extension, with the lock's fencing token. It becomes `Yes` or `No` only when
    /// it is drained, because the event loop may be blocked until the new TTL has run out.
    Extended(Extension, Option<Token>),
    /// The current holder of the lock.
    Held(Holder),
    /// The lock has no holder.
    Free,
    /// The call failed.
    Failed(Error),
    /// The call was cancelled, and its effects are rolled back.
    Cancelled,
    /// The waiting mode: queue or polling.
    Mode(Mode),
    /// A string result, or no value.
    Text(Option<String>),
    /// Notification: one part of a long result.
    Part(String),
    /// Notification: a watched lease has ended.
    Ended(End),
    /// Notification: JavaScript must call a provider, for credentials or to verify a certificate.
    ProviderRequest {
        /// The number that JavaScript gave the provider.
        provider: u32,
        /// The host and the certificates to verify; `None` for credentials.
        shown: Option<PeerCertificate>,
    },
    /// Notification: a process warning.
    Warning(Warning),
    /// Notification: an event for a diagnostics channel.
    Event(Event),
    /// A line of the debug log.
    Debug(String),
}

impl Outcome {
    /// Discards an outcome that JavaScript will not receive. A grant is rolled back.
    pub fn roll_back(self) {
        if let Outcome::Granted(grant) = self {
            grant.roll_back();
        }
    }

    /// Whether this grants a lock that the call had to wait for, so that others are likely to want it, too.
    pub fn is_contended_grant(&self) -> bool {
        matches!(self, Outcome::Granted(grant) if grant.locks().iter().any(|lock| lock.was_contended))
    }

    /// For a grant, the time by which its call must end, if it has one.
    pub fn deadline(&self) -> Option<Instant> {
        let Outcome::Granted(grant) = self else { return None };
        grant.call.wanted.request.schedule.deadline()
    }

    /// Releases the locks of a grant, and leaves the call to be retried.
    pub fn withdraw(&mut self) {
        if let Outcome::Granted(Granted { call, .. }) = self {
            let withdrawn = Outcome::Withdrawn(call.clone());
            std::mem::replace(self, withdrawn).roll_back();
        }
    }

    /// Whether this outcome completes a call, as opposed to being a notification.
    pub fn is_end_of_call(&self) -> bool {
        !matches!(
            self,
            Outcome::Part(_)
                | Outcome::ProviderRequest { .. }
                | Outcome::Ended(_)
                | Outcome::Warning(_)
                | Outcome::Event(_)
                | Outcome::Debug(_)
        )
    }
}

impl Completion {
    /// A completion that is no release, and follows none.
    pub fn unrelated(call: u32, outcome: Outcome) -> Self {
        Completion { call, subject: Subject::Unrelated, outcome }
    }

    /// Whether this must overtake thousands of queued completions: a lock was lost, or may be lost
    /// unless a new connection can be made.
    pub fn is_urgent(&self) -> bool {
        matches!(
            self.outcome,
            Outcome::Ended(End::Revoked | End::Expired(_)) | Outcome::ProviderRequest { .. }
        )
    }

    /// Writes the fields into `record` and appends the strings to `texts`.
    pub fn write(&self, record: &mut [f64], texts: &mut String) {
        let (all, message): (String, String);
        let (outcome, values, written): (u8, [f64; 4], [Option<&str>; 4]) = match &self.outcome {
            Outcome::Granted(Granted { locks: Locks::One(lock), watcher, .. }) => {
                // Whole milliseconds, as version 2 counted them.
                let waited = lock.waited.as_millis() as f64;
                let values = [
                    lock.attempts as f64,
                    waited,
                    number(lock.token),
                    watcher.map_or(-1.0, f64::from),
                ];
                (code::GRANTED, values, [Some(&lock.id), None, None, None])
            }
            Outcome::Granted(Granted { locks: Locks::Many(locks), .. }) => {
                all = locks.iter().map(encode_lock).collect::<Vec<_>>().join(" ");
                let waited = locks.first().map_or(0, |lock| lock.waited.as_millis());
                (code::GRANTED, [0.0, waited as f64, 0.0, -1.0], [Some(&all), None, None, None])
            }
            Outcome::No | Outcome::Extended(..) => (code::NO, [0.0; 4], [None; 4]),
            Outcome::Expired => (code::EXPIRED, [0.0; 4], [None; 4]),
            Outcome::Yes(LeaseSummary { token, held }) => {
                let held = held.map_or(-1.0, |held| held.as_millis() as f64);
                (code::YES, [held, number(*token), 0.0, 0.0], [None; 4])
            }
            Outcome::Held(Holder { id, owner, token, ttl_left: left, .. }) => {
                let left = left.map_or(-1.0, |left| left.as_secs_f64() * 1000.0);
                (
                    code::HELD,
                    [left, number(*token), 0.0, 0.0],
                    [Some(id), owner.as_deref(), None, None],
                )
            }
            Outcome::Free => (code::FREE, [0.0; 4], [None; 4]),
            Outcome::Cancelled | Outcome::Withdrawn(_) => (code::CANCELLED, [0.0; 4], [None; 4]),
            Outcome::Failed(error) => {
                message = error.to_string();
                let (detail, reason) = detail(error);
                let (wanted, got) = match error {
                    Error::NotReplicated { wanted, got, .. } => (*wanted, *got),
                    _ => (0, 0),
                };
                let values = [wanted, got, error.is_outage().into(), 0].map(f64::from);
                (code::FAILED, values, [Some(error.code()), Some(&message), detail, reason])
            }
            Outcome::Mode(Mode::Queue) => (code::MODE, [0.0; 4], [None; 4]),
            Outcome::Mode(Mode::Polling(reason) | Mode::Classic(reason)) => {
                (code::MODE, [0.0; 4], [Some(reason), None, None, None])
            }
            Outcome::Part(text) => (code::PART, [0.0; 4], [Some(text), None, None, None]),
            Outcome::Debug(line) => (code::DEBUG, [0.0; 4], [Some(line), None, None, None]),
            Outcome::Text(text) => (code::TEXT, [0.0; 4], [text.as_deref(), None, None, None]),
            Outcome::ProviderRequest { provider, shown } => {
                let host = shown.as_ref().map(|shown| &*shown.host);
                let certificates = shown.iter().flat_map(|shown| &shown.certificates);
                message = certificates.map(|byte| format!("{byte:02x}")).collect();
                let certificates = host.map(|_| &*message);
                let provider = f64::from(*provider);
                (
                    code::PROVIDER_REQUEST,
                    [provider, 0.0, 0.0, 0.0],
                    [host, certificates, None, None],
                )
            }
            Outcome::Ended(end) => {
                (code::ENDED, [f64::from(end_code(*end)), 0.0, 0.0, 0.0], [None; 4])
            }
            Outcome::Warning(warning) => {
                message = warning.to_string();
                (
                    code::WARNING,
                    [0.0; 4],
                    [Some(warning.code()), Some(&message), Some(warning.advice()), None],
                )
            }
            Outcome::Event(Event::Connection { server, is_connected, reason }) => {
                let is_connected = f64::from(u8::from(*is_connected));
                (
                    code::EVENT,
                    [is_connected, 0.0, 0.0, 0.0],
                    [Some(server), reason.as_deref(), None, None],
                )
            }
        };
        record[0] = f64::from(self.call);
        record[1] = f64::from(outcome);
        record[2..6].copy_from_slice(&values);
        for (field, text) in record[6..FIELDS].iter_mut().zip(written) {
            *field = match text {
                None => -1.0,
                Some(text) => {
                    texts.push_str(text);
                    if text.is_ascii() {
                        text.len() as f64
                    } else {
                        text.encode_utf16().count() as f64
                    }
                }
            };
        }
    }
}

/// Encodes one lock of a multi-lock as `id:attempts:token`.
fn encode_lock(lock: &Lock) -> String {
    format!("{}:{}:{}", lock.id, lock.attempts, number(lock.token))
}

/// Encodes a fencing token; zero if there is none.
fn number(token: Option<Token>) -> f64 {
    token.map_or(0.0, |token| token as f64)
}

/// The code and the message of an error's cause, as reported by the server or the operating system.
fn detail(error: &Error) -> (Option<&str>, Option<&str>) {
    match error {
        Error::Redis { code, message }
        | Error::Credentials { code, message }
        | Error::Sentinel { code, message } => (Some(code), Some(message)),
        Error::Unreachable(cause)
        | Error::Unknown(cause)
        | Error::Untrusted(cause)
        | Error::TlsRejected(cause)
        | Error::TlsRequired(cause)
        | Error::NotRedis(cause)
        | Error::Unsupported(cause)
        | Error::NotReplicated { cause, .. } => (cause.code, Some(&cause.message)),
        Error::CrossSlot | Error::Permits(_) | Error::Settings(_) | Error::Closed => (None, None),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::backend::LockMode;

    #[test]
    fn a_completion_is_encoded_with_utf_16_string_lengths() {
        let (owner, left) = (Some("Zoë 🔒".into()), Some(Duration::from_millis(5)));
        let mode = LockMode::Exclusive;
        let holder = Holder { id: "c1".into(), owner, token: Some(9), ttl_left: left, mode };
        let mut record = [0.0; FIELDS];
        let mut texts = String::from("before");

        Completion::unrelated(7, Outcome::Held(holder)).write(&mut record, &mut texts);

        assert_eq!(record, [7.0, 4.0, 5.0, 9.0, 0.0, 0.0, 2.0, 6.0, -1.0, -1.0]);
        assert_eq!(texts, "beforec1Zoë 🔒");
    }
}
