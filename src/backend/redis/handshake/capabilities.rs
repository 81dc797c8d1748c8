//! What scripts can do on a server, as found by the probe (`probe.lua`).
//!
//! The probe runs in every handshake, with the commands, keys and channel that the queue needs, so a refusal
//! is found before a lock depends on it.
//!
//! Invariants:
//!
//! - Any refusal that is not known to be transient selects a mode that works.
//! - An unrecognised refusal never downgrades a server that has passed the probe: it may come from a proxy
//!   that is failing temporarily, and a downgrade would break the shared locks that are held.
//! - Until the server passes completely, it is probed again with exponential backoff.

use std::time::Duration;

use redis::Value;
use tokio::time::Instant;

use crate::backend::Mode;
use crate::backend::redis::command::error_reply;
use crate::backend::redis::command::error_reply::{NON_LOCAL_KEY, explain};
use crate::error::{Error, Result};
use crate::retry::Backoff;

/// The bounds of the backoff. Each refused probe leaves entries in the server's `ACL LOG` and error statistics.
const MIN_PROBE_INTERVAL: Duration = Duration::from_secs(10);
const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(3600);

/// What is known about one server's scripts.
#[derive(Debug, Default)]
pub struct Capabilities {
    /// `None` until a probe has had a conclusive result. The queue is assumed to work until then.
    mode: Option<Mode>,
    next_probe: Option<Instant>,
    probe_interval: Duration,
}

impl Capabilities {
    /// How waiting works.
    pub fn mode(&self) -> Mode {
        self.mode.clone().unwrap_or(Mode::Queue)
    }

    /// The mode; `None` until a probe has had a conclusive result.
    pub fn probed_mode(&self) -> Option<&Mode> {
        self.mode.as_ref()
    }

    /// Whether the full script runs, with fencing tokens, shared locks and permits.
    pub fn has_full_script(&self) -> bool {
        !matches!(self.mode, Some(Mode::Classic(_)))
    }

    /// Why scripts cannot publish, if that is all they lack.
    pub fn publish_refusal(&self) -> Option<&str> {
        match &self.mode {
            Some(Mode::Polling(reason)) => Some(reason),
            _ => None,
        }
    }

    /// Whether it is time to probe again. If so, the caller must send the probe.
    pub fn take_due_probe(&mut self) -> bool {
        self.next_probe.take_if(|due| *due <= Instant::now()).is_some()
    }

    /// Records the reply to a probe. `is_cluster_node` is true if the probe used one slot of a known Cluster
    /// node. Fails if the server is not ready to run any script.
    pub fn record(&mut self, reply: Value, is_cluster_node: bool) -> Result<()> {
        let (refusal, fallback): (_, fn(String) -> Mode) = match reply {
            Value::Array(mut publish) => {
                (publish.pop().map_or(Ok(Value::Nil), publish_result), Mode::Polling)
            }
            reply => (error_reply::into_result(reply), Mode::Classic),
        };
        let refusal = refusal.map_err(explain).err();
        match &refusal {
            None => self.mode = Some(Mode::Queue),
            Some(error) if is_transient(error, is_cluster_node) => {}
            Some(error) => {
                let mode = fallback(describe(error));
                let is_downgrade = self.mode.as_ref().is_some_and(|old| rank(&mode) < rank(old));
                if !is_downgrade || is_known_refusal(error) {
                    self.mode = Some(mode);
                }
            }
        }
        self.schedule_probe();
        refusal.filter(error_reply::is_not_ready).map_or(Ok(()), Err)
    }

    fn schedule_probe(&mut self) {
        if self.mode == Some(Mode::Queue) {
            (self.next_probe, self.probe_interval) = (None, Duration::ZERO);
        } else if self.next_probe.is_none() {
            self.probe_interval =
                Backoff::new(MIN_PROBE_INTERVAL, MAX_PROBE_INTERVAL).next(self.probe_interval);
            self.next_probe = Some(Instant::now() + self.probe_interval);
        }
    }
}

/// Of two replies to probes of different slots, the one that allows less.
pub fn worse(first: Value, second: Value) -> Value {
    match (&first, &second) {
        (Value::ServerError(_), _) => first,
        (_, Value::ServerError(_) | Value::Array(_)) => second,
        _ => first,
    }
}

/// Converts the reply to the probe's `PUBLISH`. That command has no key, so "non local key" does not
/// indicate a slot migration here: the server restricts channels to the script's own shard.
fn publish_result(reply: Value) -> Result<Value> {
    error_reply::into_result(reply).map_err(|error| match error {
        Error::Redis { message, .. } if message.contains(NON_LOCAL_KEY) => {
            Error::Redis { code: "ERR".into(), message: format!("PUBLISH is refused: {message}") }
        }
        error => error,
    })
}

fn rank(mode: &Mode) -> u8 {
    match mode {
        Mode::Classic(_) => 0,
        Mode::Polling(_) => 1,
        Mode::Queue => 2,
    }
}

/// Whether the error says nothing about what scripts can do: the server is full, loading or a replica, or it is
/// a Cluster node that has given the probed slot away.
fn is_transient(error: &Error, is_cluster_node: bool) -> bool {
    error.is_retryable()
        || matches!(error.redis_code(), Some("ASK" | "NOAUTH"))
        || is_cluster_node && error.redis_code() == Some("MOVED")
}

/// Whether the server certainly refuses a command, key or channel, or needs all keys in one slot.
fn is_known_refusal(error: &Error) -> bool {
    const MESSAGES: [&str; 5] = [
        "nknown",
        "rong number of arg",
        "after non deterministic commands",
        "redis.set_repl",
        NON_LOCAL_KEY,
    ];
    let Error::Redis { code, message } = error else { return false };
    matches!(&**code, "NOPERM" | "CROSSSLOT" | "MOVED")
        || MESSAGES.iter().any(|known| message.contains(known))
}

fn describe(error: &Error) -> String {
    match error {
        Error::Redis { code, message } => {
            format!("{code} {}", error_reply::without_script(message))
        }
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const PASSED: Value = Value::Int(1);
    const UNRECOGNISED: &str = "ERR This Redis command is not allowed from script";
    const NOPERM: &str = "NOPERM no permission to run ZADD";

    fn error(text: &str) -> Value {
        redis::parse_redis_value(format!("-{text}\r\n").as_bytes()).unwrap()
    }

    fn publish_error(text: &str) -> Value {
        Value::Array(vec![error(text)])
    }

    fn after(replies: impl IntoIterator<Item = Value>) -> Capabilities {
        let mut capabilities = Capabilities::default();
        for reply in replies {
            capabilities.record(reply, false).unwrap();
        }
        capabilities
    }

    #[test]
    fn any_lasting_refusal_selects_classic_mode_with_its_reason() {
        for text in [UNRECOGNISED, NOPERM, "ERR unknown command: TIME", "MOVED_ON for good"] {
            assert_eq!(after([error(text)]).mode(), Mode::Classic(text.into()));
        }
    }

    #[test]
    fn a_refused_publish_keeps_the_full_script() {
        let capabilities = after([publish_error(UNRECOGNISED)]);

        assert_eq!(capabilities.publish_refusal(), Some(UNRECOGNISED));
        assert!(capabilities.has_full_script());
    }

    #[test]
    fn a_non_local_key_is_a_lasting_refusal_only_for_publish() {
        let text = "ERR Script attempted to access a non local key in a cluster node";

        assert!(after([publish_error(text)]).publish_refusal().is_some());
        assert!(after([PASSED, publish_error(text)]).publish_refusal().is_some());
        assert_eq!(after([error(text)]).mode(), Mode::Queue);
    }

    #[test]
    fn only_a_known_refusal_downgrades_a_server_that_has_passed() {
        assert_eq!(after([PASSED, error(UNRECOGNISED)]).mode(), Mode::Queue);
        assert_eq!(after([PASSED, publish_error(UNRECOGNISED)]).mode(), Mode::Queue);
        assert!(after([publish_error(NOPERM), error(UNRECOGNISED)]).has_full_script());
        assert_eq!(after([PASSED, error(NOPERM)]).mode(), Mode::Classic(NOPERM.into()));
    }

    #[test]
    fn a_reason_does_not_repeat_the_script() {
        let reply = error("ERR unknown command 'EVAL', with args beginning with: '-- Do what");

        assert_eq!(after([reply]).mode(), Mode::Classic("ERR unknown command 'EVAL'".into()));
    }

    #[test]
    fn a_transient_error_changes_nothing() {
        for text in ["OOM command not allowed", "READONLY replica", "CLUSTERDOWN for now"] {
            assert_eq!(after([error(text)]).mode(), Mode::Queue);
            assert!(!after([error(NOPERM), error(text)]).has_full_script());
        }
    }

    #[test]
    fn moved_is_transient_only_for_a_known_cluster_node() {
        for is_cluster_node in [true, false] {
            let mut capabilities = Capabilities::default();

            capabilities.record(error("MOVED 7 127.0.0.1:7001"), is_cluster_node).unwrap();

            assert_eq!(capabilities.has_full_script(), is_cluster_node);
        }
    }

    #[test]
    fn a_server_that_is_loading_fails_the_handshake_and_keeps_its_mode() {
        let mut capabilities = after([error(NOPERM)]);

        assert!(capabilities.record(error("LOADING the dataset"), false).is_err());

        assert_eq!(capabilities.mode(), Mode::Classic(NOPERM.into()));
    }

    #[test]
    fn the_worse_of_two_replies_decides() {
        let [passed, no_publish, refused] = [PASSED, publish_error(NOPERM), error(NOPERM)];
        for (better, worst) in
            [(&passed, &no_publish), (&passed, &refused), (&no_publish, &refused)]
        {
            assert_eq!(worse(better.clone(), worst.clone()), *worst);
            assert_eq!(worse(worst.clone(), better.clone()), *worst);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_server_is_probed_again_with_backoff_until_it_passes() {
        let mut capabilities = after([error(UNRECOGNISED)]);
        for (interval, reply) in [(1, error(UNRECOGNISED)), (2, PASSED)] {
            advance(interval * MIN_PROBE_INTERVAL - Duration::from_millis(1)).await;
            assert!(!capabilities.take_due_probe());
            advance(Duration::from_millis(1)).await;
            assert!(capabilities.take_due_probe());
            capabilities.record(reply, false).unwrap();
        }

        advance(MAX_PROBE_INTERVAL).await;

        assert_eq!(capabilities.mode(), Mode::Queue);
        assert!(!capabilities.take_due_probe());
    }
}
