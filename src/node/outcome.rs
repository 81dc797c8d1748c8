//! The outcomes of calls, and their encoding for JavaScript. Numbers go into one array and strings
//! into one string, because creating an object per call costs more than the whole round trip.

use std::iter::{once, zip};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::completions::CompletionQueue;
use super::operation::NativeOperation;
use super::protocol::{COMPLETION_FIELDS as FIELDS, end_code, outcome as code};
use super::runtime;
use crate::backend::redis::handshake::credentials::PeerCertificate;
use crate::backend::{AnyBackend, Holder, Mode, Token};
use crate::clock::BootInstant;
use crate::diagnostics::{Event, Warning};
use crate::error::Error;
use crate::lease::table::{End, LeaseSummary, Renewal};
use crate::locker::{Lock, Locker};
use crate::waiters::local_queue::Sequence;
use crate::waiters::table::next_sequence;

/// One entry of the completion queue.
pub struct Completion {
    /// The number that JavaScript gave the call or the watcher, or the number of a provider
    /// request.
    pub call: u32,
    /// What is reported.
    pub outcome: Outcome,
}

/// The result of a call, or a notification that completes no call.
pub enum Outcome {
    /// A lock was acquired.
    Granted(Granted),
    /// A lock was acquired and released again, because the event loop hung. The call is retried when this is
    /// drained, so JavaScript never sees it.
    Withdrawn(Retry),
    /// The lock is busy, or `id` does not hold it.
    No,
    /// The release or extension succeeded.
    Yes(LeaseSummary),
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
}

/// A grant that has not reached JavaScript yet, and may never do so.
pub struct Granted {
    /// Where the lock was acquired.
    pub locker: Arc<Locker<AnyBackend>>,
    /// Its key.
    pub key: Arc<str>,
    /// Its time to live.
    pub ttl: Duration,
    /// The lock.
    pub lock: Lock,
    /// The other locks of a multi-lock, with their keys; `None` for a single lock.
    pub others: Option<Vec<(Arc<str>, Lock)>>,
    /// The renewal to start when JavaScript receives the locks. Until then they are not renewed, so
    /// a hung program loses the locks that it has not begun to use.
    pub renewal: Option<Renewal>,
    /// The operation that acquires the locks again; `None` once a [`Retry`] has taken it.
    pub retry_operation: Option<NativeOperation>,
    /// Whether the previous grant of this call expired before JavaScript received it.
    pub follows_expired: bool,
    /// The number under which the end of a scoped lease is reported, once it is delivered. The
    /// other locks of a multi-lock have the following numbers.
    pub watcher: u32,
}

/// An acquire that has to be repeated, because its grant did not reach JavaScript.
pub struct Retry {
    /// Where the lock was acquired.
    pub locker: Arc<Locker<AnyBackend>>,
    /// What to acquire.
    pub work: NativeOperation,
}

impl Granted {
    /// Suspends renewal until [`deliver`](Self::deliver) is called.
    pub fn defer_renewal(self, renewal: Option<Renewal>) -> Self {
        if renewal.is_some() {
            self.locks().for_each(|lock| self.locker.leases().stop_renewal(&lock.id));
        }
        Granted { renewal, ..self }
    }

    /// Keeps the state of the leases available to the lock objects that `thread` is going to create.
    pub fn retain_for(&self, thread: &Weak<()>) {
        self.locks().for_each(|lock| self.locker.leases().retain_for(&lock.id, thread));
    }

    /// Starts renewal, because JavaScript is receiving the locks. Scoped locks also get a watcher,
    /// so that JavaScript learns of a loss without a native call.
    pub fn deliver(&mut self, completions: &Arc<CompletionQueue>) {
        let Some(renewal) = self.renewal.take() else { return };
        if renewal.is_scoped {
            self.watcher = completions.reserve_watchers(self.locks().count() as u32);
        }
        let leases = self.locker.leases();
        for (lock, watcher) in self.locks().zip(self.watcher..) {
            leases.deliver(&lock.id, Some(renewal.clone()));
            if renewal.is_scoped {
                leases.watch(&lock.id, completions.watcher(watcher));
            }
        }
    }

    fn locks(&self) -> impl Iterator<Item = &Lock> {
        once(&self.lock).chain(self.others.iter().flatten().map(|(_, lock)| lock))
    }

    /// Takes what is needed to acquire the locks again.
    pub fn take_retry(&mut self) -> Option<Retry> {
        Some(Retry { locker: self.locker.clone(), work: self.retry_operation.take()? })
    }

    /// Whether [`Locker::has_expired`] is true for any of the locks.
    pub fn has_expired(&self, now: BootInstant) -> bool {
        self.locks().any(|lock| self.locker.has_expired(lock, now))
    }

    /// Rolls the grant back in the background, because no caller will receive it. Later acquires
    /// wait for the rollback instead of finding the lock busy.
    pub fn roll_back(self) {
        let keys = once(&self.key).chain(self.others.iter().flatten().map(|(key, _)| key));
        let order = next_sequence();
        let start_rollback = |key| self.locker.waiters.callers.start_rollback(key, order);
        let rollbacks: Vec<_> = keys.clone().map(start_rollback).collect();
        // Remove the leases now, so that neither `stats()` nor `close()` finds them.
        zip(keys, self.locks())
            .for_each(|(key, lock)| self.locker.leases().rolled_back(key, &lock.id));
        let unsent = self.locker.callers().unsent_rollbacks().subscribe();
        runtime::spawn(async move {
            self.start_rollback(order);
            drop((rollbacks, unsent));
        });
    }

    /// Starts the rollback with this sequence number. Runs on the tokio thread.
    pub fn start_rollback(self, order: Sequence) {
        self.locker.roll_back_in_order(order, self.key, self.lock.id, self.ttl);
        for (key, lock) in self.others.into_iter().flatten() {
            self.locker.roll_back_in_order(order, key, lock.id, self.ttl);
        }
    }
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
        matches!(self, Outcome::Granted(grant) if grant.locks().any(|lock| lock.was_contended))
    }

    /// Releases the locks of a grant, and leaves the call to be retried.
    pub fn withdraw(&mut self) {
        if let Outcome::Granted(grant) = self
            && let Some(retry) = grant.take_retry()
        {
            std::mem::replace(self, Outcome::Withdrawn(retry)).roll_back();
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
        )
    }
}

impl Completion {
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
            Outcome::Granted(Granted { lock, others: None, watcher, .. }) => {
                // Whole milliseconds, as version 2 counted them.
                let waited = lock.waited.as_millis() as f64;
                let values =
                    [lock.attempts as f64, waited, number(lock.token), f64::from(*watcher)];
                (code::GRANTED, values, [Some(&lock.id), None, None, None])
            }
            Outcome::Granted(Granted { lock, others: Some(others), watcher, .. }) => {
                all = others
                    .iter()
                    .fold(encode_lock(lock), |all, (_, lock)| all + " " + &encode_lock(lock));
                let values = [0.0, lock.waited.as_millis() as f64, 0.0, f64::from(*watcher)];
                (code::GRANTED, values, [Some(&all), None, None, None])
            }
            Outcome::No => (code::NO, [0.0; 4], [None; 4]),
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
    use super::*;
    use crate::backend::LockMode;

    #[test]
    fn a_completion_is_encoded_with_utf_16_string_lengths() {
        let (owner, left) = (Some("Zoë 🔒".into()), Some(Duration::from_millis(5)));
        let mode = LockMode::Exclusive;
        let holder = Holder { id: "c1".into(), owner, token: Some(9), ttl_left: left, mode };
        let mut record = [0.0; FIELDS];
        let mut texts = String::from("before");

        Completion { call: 7, outcome: Outcome::Held(holder) }.write(&mut record, &mut texts);

        assert_eq!(record, [7.0, 4.0, 5.0, 9.0, 0.0, 0.0, 2.0, 6.0, -1.0, -1.0]);
        assert_eq!(texts, "beforec1Zoë 🔒");
    }
}
