//! Steps that leave in one command, and what its reply means for each.
//!
//! **Steps that are ready together are one script**, because a script's own cost in Redis is larger
//! than its work. Each step succeeds or fails by itself; if the whole script is refused (for one
//! key that the user must not touch), it is asked again step by step. The limit of 64 keeps other
//! clients from waiting for more than about 0.1 ms. Large operations get a smaller batch, and a script that
//! has scanned many holders of shared locks defers its remaining reads to another one.

use redis::{Cmd, Value};

use super::operation::{Action, Operation, Route};
use super::pending::{Pending, fail};
use super::reply;
use super::reply::{is_not_ready, is_unknown_command};
use super::script;
use super::script::ScriptOptions;
use crate::backend::SharedStr;
use crate::error::{Cause, Error, Result};

/// The most steps one script carries out: bounds how long other clients wait for it, at about a
/// microsecond a step.
const MOST_IN_A_SCRIPT: usize = 64;

/// The most bytes of names, ids and owners in one script, unless it has only one operation.
const MAX_BATCH_BYTES: usize = 256 * 1024;

/// The steps of one command.
#[derive(Debug)]
pub struct Batch {
    steps: Vec<Pending>,
    /// The command is no script, so its reply is the one answer.
    is_plain: bool,
    /// The sum of the [sizes](Operation::size) of its operations.
    bytes: usize,
}

/// Who sends the replies.
#[derive(Debug, Clone, Copy)]
pub struct Sender {
    /// Whether it was a replica when it was last connected to, over any connection.
    pub is_replica: bool,
    /// Whether it is final if it refuses to write: it did so before, and this connection was opened to try again.
    pub is_final: bool,
}

/// What a reply to a batch means besides the answers in it.
#[derive(Debug, Default)]
pub struct BatchOutcome {
    /// What must be sent again, with the text of the script.
    pub resend: Vec<Batch>,
    /// The server does not let this user run scripts by their name.
    pub needs_eval: bool,
    /// What was granted, and has to be proven before its callers may know.
    pub unacknowledged: Vec<(Pending, Value)>,
    /// The connection is of no more use: the server is a replica, so the next step should look for
    /// the primary again, or it has a new password.
    pub is_rejected: bool,
}

impl Batch {
    /// Splits `steps` into as many batches as it takes.
    pub fn split(mut steps: Vec<Pending>) -> Vec<Self> {
        let route = |pending: &Pending| pending.operation.route;
        let is_in_cluster = steps.first().is_some_and(|first| route(first).is_some());
        if is_in_cluster {
            // The sort is stable, so steps of the same key stay in order.
            steps.sort_by_key(route);
        } else if steps.len() == 1 {
            return vec![Batch::from(steps)];
        }
        let mut batches: Vec<Batch> = Vec::with_capacity(steps.len().div_ceil(MOST_IN_A_SCRIPT));
        for pending in steps {
            match batches.last_mut() {
                Some(last) if last.takes(&pending) => {
                    last.bytes += pending.operation.size();
                    last.steps.push(pending);
                }
                _ => batches.push(Batch::from(vec![pending])),
            }
        }
        batches
    }

    fn from(steps: Vec<Pending>) -> Self {
        let bytes = steps.iter().map(|pending| pending.operation.size()).sum();
        Batch { steps, is_plain: false, bytes }
    }

    /// Whether there is room for the step, and it takes the same route.
    fn takes(&self, pending: &Pending) -> bool {
        // Checking the first is enough: a step that goes by itself is alone in its batch.
        let goes_by_itself =
            pending.is_unbatched() || self.steps.first().is_some_and(Pending::is_unbatched);
        self.steps.len() < MOST_IN_A_SCRIPT
            && self.bytes + pending.operation.size() <= MAX_BATCH_BYTES
            && !goes_by_itself
            && self.route() == pending.operation.route
    }

    /// How it gets to its keys in a Cluster.
    pub fn route(&self) -> Option<Route> {
        self.steps.first().and_then(|pending| pending.operation.route)
    }

    /// Whether the command must follow an `ASKING`.
    pub fn is_asking(&self) -> bool {
        self.route().is_some_and(|route| route.asking)
    }

    /// The command that carries out the batch, in this `dialect`.
    pub fn command(&mut self, dialect: ScriptOptions<'_>) -> Cmd {
        self.is_plain = true;
        match &*self.steps {
            [Pending { operation: Operation { action: Action::Command(command), .. }, .. }] => {
                command.clone()
            }
            // This takes no more rights than version 2 needed to ask who holds a lock.
            [Pending { operation: Operation { key, action: Action::Read, .. }, .. }]
                if !dialect.has_full_script =>
            {
                script::read_holder(key)
            }
            steps => {
                self.is_plain = false;
                script::command(steps.iter().map(|one| &one.operation), dialect)
            }
        }
    }

    /// Hands out the answers in `reply`, the reply to the command that went `in_full` or not.
    /// `needs_proof`: whether what is granted does not count yet.
    /// `resent`: the locks that earlier steps may free only after these, because they had to be sent again.
    pub fn complete(
        self,
        reply: Value,
        in_full: bool,
        sender: Sender,
        needs_proof: bool,
        resent: &[SharedStr],
    ) -> BatchOutcome {
        let mut replied = BatchOutcome::default();
        if self.is_plain {
            let answer = reply::or_unknown(reply).map_err(unsupported);
            self.hand_out(vec![answer], sender, needs_proof, &mut replied);
            return replied;
        }
        match reply::batch_results(reply, self.steps.len()) {
            Ok(mut answers) => {
                self.void_refusals(&mut answers, resent);
                self.hand_out(answers, sender, needs_proof, &mut replied);
            }
            // The whole script is refused as each step would be.
            Err(error) if ends_connection(&error) => {
                let answers = vec![Err(error); self.steps.len()];
                self.hand_out(answers, sender, needs_proof, &mut replied);
            }
            // After this, the server knows the script.
            Err(Error::Redis { code, .. }) if code == "NOSCRIPT" && !in_full => {
                replied.resend.push(self);
            }
            // A user with only the rights that version 2 needed may have to send scripts in full.
            Err(Error::Redis { code, message }) if !in_full && refuses_evalsha(&code, &message) => {
                replied.needs_eval = true;
                replied.resend.push(self);
            }
            Err(error) if error.affects_whole_slot() || is_not_ready(&error) => self.fail(&error),
            // One key that the user must not touch, or that is missing while its slot is being
            // moved, is no reason to refuse the other steps.
            Err(Error::Redis { message, .. })
                if self.steps.len() > 1 && !is_unknown_command(&message) =>
            {
                let one_by_one = self.steps.into_iter().map(|one| Batch::from(vec![one]));
                replied.resend.extend(one_by_one);
            }
            Err(error) => self.fail(&unsupported(error)),
        }
        // A caller that gave up meanwhile has undone its step already: it must not be carried out
        // now.
        for batch in &mut replied.resend {
            batch.steps.retain(|pending| !pending.reply.is_closed());
        }
        replied.resend.retain(|batch| !batch.steps.is_empty());
        replied
    }

    /// Refuses all steps as a replica does; see [`Sender::is_only`].
    pub fn reject_as_replica(self, is_only: bool) {
        let answers = vec![Err(read_only()); self.steps.len()];
        self.hand_out(
            answers,
            Sender { is_replica: true, is_final: is_only },
            false,
            &mut BatchOutcome::default(),
        );
    }

    /// Whether a step may change something.
    pub fn writes(&self) -> bool {
        self.steps.iter().any(|pending| pending.operation.writes())
    }

    /// The locks that these steps may free.
    pub fn released_keys(&self) -> impl Iterator<Item = SharedStr> + '_ {
        self.steps
            .iter()
            .filter(|one| one.operation.may_release())
            .map(|one| one.operation.key.clone())
    }

    /// Makes callers ask again that were told that a lock is taken though its release is under way.
    fn void_refusals(&self, answers: &mut [Result<Value>], resent: &[SharedStr]) {
        for (Pending { operation: step, .. }, answer) in self.steps.iter().zip(answers) {
            let is_meant = || step.acquires() && step.keys().any(|key| resent.contains(key));
            if matches!(answer, Ok(Value::Int(..=0))) && is_meant() {
                *answer = Err(Error::Unreachable(Cause::new("an earlier operation on this lock had to be re-sent")));
            }
        }
    }

    /// Tells all callers the same error.
    pub fn fail(self, error: &Error) {
        fail(self.steps, error);
    }

    /// Whether a step may let its caller believe in a lock.
    pub fn grants(&self) -> bool {
        self.steps.iter().any(|pending| pending.operation.grants())
    }

    fn hand_out(
        self,
        answers: Vec<Result<Value>>,
        sender: Sender,
        needs_proof: bool,
        replied: &mut BatchOutcome,
    ) {
        let mut deferred = Vec::new();
        for (pending, mut answer) in self.steps.into_iter().zip(answers) {
            match answer {
                Err(error) if error.redis_code() == Some(script::DEFERRED) => {
                    deferred.push(pending);
                    continue;
                }
                Ok(value) if needs_proof && pending.operation.has_granted(&value) => {
                    replied.unacknowledged.push((pending, value));
                    continue;
                }
                _ => {}
            }
            // It was asked to change something, and found no reason to. But it may be behind.
            if sender.is_replica && matches!(answer, Ok(Value::Int(..=0))) {
                answer = Err(read_only());
            }
            if let Err(error) = &mut answer
                && ends_connection(error)
            {
                replied.is_rejected = true;
                if !sender.is_final || error.redis_code() == Some("NOAUTH") {
                    // Nothing was done, and the next try may go to another server, or logs in.
                    *error = Error::Unreachable(Cause::new(error.to_string()));
                }
            }
            // A caller that is gone needs no answer.
            let _ = pending.reply.send(answer);
        }
        replied.resend.extend(Batch::split(deferred));
    }
}

/// [`Error::Unsupported`], if the server lacks a command that every lock needs, rather than forbids
/// it to this user.
fn unsupported(error: Error) -> Error {
    match error {
        Error::Redis { message, .. } if is_unknown_command(&message) => {
            Error::Unsupported(Cause::new(reply::without_script(&message)))
        }
        error => error,
    }
}

/// Whether a server or gateway says that it does not know `EVALSHA`, or does not allow it.
fn refuses_evalsha(code: &str, message: &str) -> bool {
    let said = format!("{code} {message}").to_ascii_lowercase();
    let is_refusal = ["noperm", "allowed", "supported"].iter().any(|word| said.contains(word));
    is_unknown_command(message) || is_refusal && said.contains("evalsha")
}

/// How a replica refuses a step.
fn read_only() -> Error {
    let message = "You can't write against a read only replica.".into();
    Error::Redis { code: "READONLY".into(), message }
}

/// Whether this is how a replica refuses a step, or a server that wants us to log in (again).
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
            batches.iter().map(|batch| batch.steps.len()).collect::<Vec<_>>()
        };

        assert_eq!(sizes(65, 10), [64, 1]);
        assert_eq!(sizes(5, MAX_BATCH_BYTES / 3), [2, 2, 1]);
        assert_eq!(sizes(2, 2 * MAX_BATCH_BYTES), [1, 1]);
    }

    #[test]
    fn what_a_server_refuses_to_everybody_is_not_sent_again_one_by_one() {
        let release = |id: &str| {
            let step = Operation::new("k".into(), Action::Release { id: id.into() });
            Pending::new(step)
        };
        for (refusal, again) in [
            ("LOADING Redis is loading the dataset in memory", 0),
            ("BUSY Redis is busy running a script.", 0),
            ("NOPERM No permissions to access a key", 2),
        ] {
            let ((one, _answered), (other, _answered_too)) = (release("a"), release("b"));
            let mut batches = Batch::split(vec![one, other]);
            let reply = redis::parse_redis_value(format!("-{refusal}\r\n").as_bytes()).unwrap();

            let replied = batches.remove(0).complete(
                reply,
                true,
                Sender { is_replica: false, is_final: false },
                false,
                &[],
            );

            assert_eq!(replied.resend.len(), again, "{refusal}");
        }
    }
}
