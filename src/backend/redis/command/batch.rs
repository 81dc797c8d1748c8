//! Batching: combines operations into one script call, and distributes its reply.
//!
//! Operations that are ready together share a script, because the overhead of a script call in
//! Redis exceeds the work of one operation. Each operation succeeds or fails independently. If
//! Redis rejects the whole script, for example because the ACL denies one key, the operations are
//! re-sent one by one.
//!
//! The limit of 64 operations keeps a script from blocking other clients for more than about 0.1
//! ms, or four times that with multi-locks. Large operations get a smaller batch, and a script that
//! has scanned many holders of shared locks defers its remaining reads to another call.

use redis::{Cmd, Value};

use super::error_reply::{is_not_ready, is_unknown_command};
use super::operation::{Action, Operation, Route};
use super::pending::{Pending, fail};
use super::script;
use super::script::ScriptOptions;
use super::{error_reply, reply};
use crate::backend::SharedStr;
use crate::error::{Cause, Error, Result};

/// The maximum number of operations in one script call. At about 1 µs each, this bounds how long
/// other clients are blocked.
const MAX_BATCH_SIZE: usize = 64;

/// The most bytes of names, ids and owners in one script, unless it has only one operation.
const MAX_BATCH_BYTES: usize = 256 * 1024;

/// The operations that are sent in one command.
#[derive(Debug)]
pub struct Batch {
    operations: Vec<Pending>,
    /// Whether the command is not a script, so that its reply is the result of the only operation.
    is_plain_command: bool,
    /// The sum of the [sizes](Operation::size) of its operations.
    bytes: usize,
}

/// What is known about the role of the server that sent a reply.
#[derive(Debug, Clone, Copy)]
pub struct ServerRole {
    /// Whether the server was a replica in the latest handshake on any connection.
    pub is_replica: bool,
    /// Whether a rejected write is final, because this connection was opened to retry an earlier
    /// rejection.
    pub is_final: bool,
}

/// The follow-up work after the reply to a batch.
#[derive(Debug, Default)]
pub struct BatchOutcome {
    /// The batches to re-send.
    pub resend: Vec<Batch>,
    /// Whether the server lacks the script, so that they need `EVAL`.
    pub is_script_missing: bool,
    /// Whether the server or its ACL rejects `EVALSHA`.
    pub needs_eval: bool,
    /// Grants that need replica acknowledgement before they are reported.
    pub unacknowledged: Vec<(Pending, Value)>,
    /// Whether the connection must be replaced: the server is a replica, so the primary has to be
    /// found again, or its password has changed.
    pub is_rejected: bool,
}

impl Batch {
    /// Splits `operations` into as few batches as the limits allow.
    pub fn split(mut operations: Vec<Pending>) -> Vec<Self> {
        let route = |pending: &Pending| pending.operation.route;
        let is_in_cluster = operations.first().is_some_and(|first| route(first).is_some());
        if is_in_cluster {
            // The sort is stable, so operations on the same key stay in order.
            operations.sort_by_key(route);
        } else if operations.len() == 1 {
            return vec![Batch::from(operations)];
        }
        let mut batches: Vec<Batch> = Vec::with_capacity(operations.len().div_ceil(MAX_BATCH_SIZE));
        for pending in operations {
            match batches.last_mut() {
                Some(last) if last.accepts(&pending) => {
                    last.bytes += pending.operation.size();
                    last.operations.push(pending);
                }
                _ => batches.push(Batch::from(vec![pending])),
            }
        }
        batches
    }

    fn from(operations: Vec<Pending>) -> Self {
        let bytes = operations.iter().map(|pending| pending.operation.size()).sum();
        Batch { operations, is_plain_command: false, bytes }
    }

    /// Whether `pending` fits into this batch and has the same route.
    fn accepts(&self, pending: &Pending) -> bool {
        // Checking the first is enough: an unbatched operation is alone in its batch.
        let is_unbatched =
            pending.is_unbatched() || self.operations.first().is_some_and(Pending::is_unbatched);
        self.operations.len() < MAX_BATCH_SIZE
            && self.bytes + pending.operation.size() <= MAX_BATCH_BYTES
            && !is_unbatched
            && self.route() == pending.operation.route
    }

    /// The Cluster route that all operations of the batch share.
    pub fn route(&self) -> Option<Route> {
        self.operations.first().and_then(|pending| pending.operation.route)
    }

    /// Whether the command must follow an `ASKING`.
    pub fn is_asking(&self) -> bool {
        self.route().is_some_and(|route| route.asking)
    }

    /// Builds the command that executes the batch.
    pub fn command(&mut self, options: ScriptOptions<'_>) -> Cmd {
        self.is_plain_command = true;
        match &*self.operations {
            [Pending { operation: Operation { action: Action::Command(command), .. }, .. }] => {
                command.clone()
            }
            // This needs no more ACL permissions than version 2 needed to read a lock's holder.
            [Pending { operation: Operation { key, action: Action::Read, .. }, .. }]
                if !options.has_full_script =>
            {
                script::read_holder(key)
            }
            operations => {
                self.is_plain_command = false;
                script::command(operations.iter().map(|one| &one.operation), options)
            }
        }
    }

    /// Delivers the results in `reply` to the callers.
    ///
    /// - `uses_eval`: the script was sent with `EVAL` rather than `EVALSHA`.
    /// - `needs_ack`: grants are held back until replicas acknowledge them.
    /// - `resent`: the keys that earlier operations may release only after this batch, because they
    ///   were re-sent.
    pub fn complete(
        self,
        reply: Value,
        uses_eval: bool,
        role: ServerRole,
        needs_ack: bool,
        resent: &[SharedStr],
    ) -> BatchOutcome {
        let mut outcome = BatchOutcome::default();
        if self.is_plain_command {
            let result = error_reply::or_unknown(reply).map_err(unsupported);
            self.deliver(vec![result], role, needs_ack, &mut outcome);
            return outcome;
        }
        match reply::batch_results(reply, self.operations.len()) {
            Ok(mut results) => {
                self.invalidate_busy_replies(&mut results, resent);
                self.deliver(results, role, needs_ack, &mut outcome);
            }
            // This error would be the same for each single operation.
            Err(error) if ends_connection(&error) => {
                let results = vec![Err(error); self.operations.len()];
                self.deliver(results, role, needs_ack, &mut outcome);
            }
            // `EVAL` also adds the script to the server's cache.
            Err(Error::Redis { code, .. }) if code == "NOSCRIPT" && !uses_eval => {
                outcome.is_script_missing = true;
                outcome.resend.push(self);
            }
            // A user with only the ACL permissions of version 2 may be allowed `EVAL` but not
            // `EVALSHA`.
            Err(Error::Redis { code, message })
                if !uses_eval && refuses_evalsha(&code, &message) =>
            {
                outcome.needs_eval = true;
                outcome.resend.push(self);
            }
            Err(error) if error.affects_whole_slot() || is_not_ready(&error) => self.fail(&error),
            // One key that the ACL denies, or that is missing during a slot migration, must not
            // fail the other operations.
            Err(Error::Redis { message, .. })
                if self.operations.len() > 1 && !is_unknown_command(&message) =>
            {
                let one_by_one = self.operations.into_iter().map(|one| Batch::from(vec![one]));
                outcome.resend.extend(one_by_one);
            }
            Err(error) => self.fail(&unsupported(error)),
        }
        // A caller that has given up has already rolled back its operation, so it must not be
        // executed now.
        for batch in &mut outcome.resend {
            batch.operations.retain(|pending| !pending.reply.is_closed());
        }
        outcome.resend.retain(|batch| !batch.operations.is_empty());
        outcome
    }

    /// Fails all operations with `READONLY`, as a replica would. See [`ServerRole::is_final`].
    pub fn reject_as_replica(self, is_final: bool) {
        let results = vec![Err(read_only()); self.operations.len()];
        self.deliver(
            results,
            ServerRole { is_replica: true, is_final },
            false,
            &mut BatchOutcome::default(),
        );
    }

    /// Whether any operation may write.
    pub fn writes(&self) -> bool {
        self.operations.iter().any(|pending| pending.operation.writes())
    }

    /// The keys of the locks that these operations may release.
    pub fn released_keys(&self) -> impl Iterator<Item = SharedStr> + '_ {
        self.operations
            .iter()
            .filter(|one| one.operation.may_release())
            .map(|one| one.operation.key.clone())
    }

    /// Turns a "busy" reply into a transient error if an earlier release of that lock is being
    /// re-sent, so that the caller retries.
    fn invalidate_busy_replies(&self, results: &mut [Result<Value>], resent: &[SharedStr]) {
        for (Pending { operation, .. }, result) in self.operations.iter().zip(results) {
            let is_affected =
                || operation.acquires() && operation.keys().any(|key| resent.contains(key));
            if matches!(result, Ok(Value::Int(..=0))) && is_affected() {
                *result = Err(Error::Unreachable(Cause::new(
                    "an earlier operation on this lock had to be re-sent",
                )));
            }
        }
    }

    /// Fails all operations with `error`.
    pub fn fail(self, error: &Error) {
        fail(self.operations, error);
    }

    /// Whether any operation may start or extend a lease.
    pub fn grants(&self) -> bool {
        self.operations.iter().any(|pending| pending.operation.grants())
    }

    fn deliver(
        self,
        results: Vec<Result<Value>>,
        role: ServerRole,
        needs_ack: bool,
        outcome: &mut BatchOutcome,
    ) {
        let mut deferred = Vec::new();
        for (pending, mut result) in self.operations.into_iter().zip(results) {
            match result {
                Err(error) if error.redis_code() == Some(script::DEFERRED) => {
                    deferred.push(pending);
                    continue;
                }
                Ok(value) if needs_ack && pending.operation.has_granted(&value) => {
                    outcome.unacknowledged.push((pending, value));
                    continue;
                }
                _ => {}
            }
            // A replica's data may be stale, so its negative reply to a write cannot be trusted.
            if role.is_replica && matches!(result, Ok(Value::Int(..=0))) {
                result = Err(read_only());
            }
            if let Err(error) = &mut result
                && ends_connection(error)
            {
                outcome.is_rejected = true;
                if !role.is_final || error.redis_code() == Some("NOAUTH") {
                    // Nothing was executed. A retry may reach another server, or authenticate
                    // again.
                    *error = Error::Unreachable(Cause::new(error.to_string()));
                }
            }
            // The caller may have given up.
            let _ = pending.reply.send(result);
        }
        outcome.resend.extend(Batch::split(deferred));
    }
}

/// Maps "unknown command" to [`Error::Unsupported`]: the server lacks a command that every lock
/// needs. ACL errors are returned unchanged.
fn unsupported(error: Error) -> Error {
    match error {
        Error::Redis { message, .. } if is_unknown_command(&message) => {
            Error::Unsupported(Cause::new(error_reply::without_script(&message)))
        }
        error => error,
    }
}

/// Whether the error says that a server or proxy does not know or does not allow `EVALSHA`.
fn refuses_evalsha(code: &str, message: &str) -> bool {
    let text = format!("{code} {message}").to_ascii_lowercase();
    let is_refusal = ["noperm", "allowed", "supported"].iter().any(|word| text.contains(word));
    is_unknown_command(message) || is_refusal && text.contains("evalsha")
}

/// The error with which a replica rejects a write.
fn read_only() -> Error {
    let message = "You can't write against a read only replica.".into();
    Error::Redis { code: "READONLY".into(), message }
}

/// Whether `error` comes from a replica, or from a server that requires (re-)authentication.
fn ends_connection(error: &Error) -> bool {
    matches!(error.redis_code(), Some("READONLY" | "MASTERDOWN" | "NOAUTH"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::redis::testing::release;

    #[test]
    fn a_batch_is_bounded_by_count_and_by_bytes() {
        let sizes = |count, key_length| {
            let operation = |_| Pending::new(release(&"k".repeat(key_length))).0;
            let batches = Batch::split((0..count).map(operation).collect());
            batches.iter().map(|batch| batch.operations.len()).collect::<Vec<_>>()
        };

        assert_eq!(sizes(65, 10), [64, 1]);
        assert_eq!(sizes(5, MAX_BATCH_BYTES / 3), [2, 2, 1]);
        assert_eq!(sizes(2, 2 * MAX_BATCH_BYTES), [1, 1]);
    }

    #[test]
    fn a_server_wide_error_does_not_split_the_batch() {
        let release = |id: &str| {
            let operation = Operation::new("k".into(), Action::Release { id: id.into() });
            Pending::new(operation)
        };
        for (refusal, resent) in [
            ("LOADING Redis is loading the dataset in memory", 0),
            ("BUSY Redis is busy running a script.", 0),
            ("NOPERM No permissions to access a key", 2),
        ] {
            let ((one, _first_reply), (other, _second_reply)) = (release("a"), release("b"));
            let mut batches = Batch::split(vec![one, other]);
            let reply = redis::parse_redis_value(format!("-{refusal}\r\n").as_bytes()).unwrap();

            let outcome = batches.remove(0).complete(
                reply,
                true,
                ServerRole { is_replica: false, is_final: false },
                false,
                &[],
            );

            assert_eq!(outcome.resend.len(), resent, "{refusal}");
        }
    }
}
