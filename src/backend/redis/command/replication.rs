//! Replica acknowledgement with `WAIT`. Without it, a failover may lose a grant.
//!
//! Invariant: with `minReplicas`, a grant is reported only after enough replicas have acknowledged
//! it.
//!
//! `WAIT` covers only the writes of its own connection, and blocks the commands behind it. So one
//! `WAIT` follows all operations that are written together, and managers with this option have
//! their own connections. A waiter that receives a handoff acquires the lock again under its own
//! id. That is a write, so it is acknowledged like any acquire. An unacknowledged extension was
//! still executed on the primary, so the earlier of the two lease ends applies.

use redis::{Cmd, Value};

use super::error_reply;
use crate::backend::redis::settings::Replication;
use crate::error::{Cause, Error, Result};

impl Replication {
    /// The `WAIT` command for all earlier writes on the same connection.
    pub fn wait(&self) -> Cmd {
        // `WAIT` takes whole milliseconds, and 0 would block forever.
        let milliseconds = u64::try_from(self.timeout.as_millis().max(1)).unwrap_or(u64::MAX);
        let mut command = redis::cmd("WAIT");
        command.arg(self.replicas).arg(milliseconds);
        command
    }

    /// Checks the reply to [`wait`](Self::wait). [`Error::NotReplicated`] has the number of
    /// acknowledgements.
    pub fn check(&self, reply: Value) -> Result<()> {
        let (got, cause) = match error_reply::into_result(reply) {
            Ok(Value::Int(got)) => {
                let got = u32::try_from(got).unwrap_or(0);
                if got >= self.replicas {
                    return Ok(());
                }
                (got, Cause::timeout("no further acknowledgement", self.timeout))
            }
            Ok(_) => (0, Cause::new("the reply to WAIT was not an integer")),
            // The server was demoted to a replica. The new primary may or may not have the write.
            Err(Error::Redis { code, message }) if code == "UNBLOCKED" => {
                return Err(Error::Unknown(Cause::new(message)));
            }
            Err(error) => (0, Cause::new(error.to_string())),
        };
        Err(Error::NotReplicated { wanted: self.replicas, got, cause })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const TWO: Replication = Replication { replicas: 2, timeout: Duration::from_millis(50) };

    #[test]
    fn too_few_acknowledgements_fail_with_their_count() {
        assert_eq!(TWO.check(Value::Int(2)), Ok(()));
        assert_eq!(TWO.check(Value::Int(3)), Ok(()));
        let error = TWO.check(Value::Int(1)).unwrap_err();

        assert_eq!(error.code(), "ERR_LOCK_NOT_REPLICATED");
        assert!(error.to_string().contains("1 of 2"), "{error}");
    }

    #[test]
    fn a_rejected_wait_fails_with_the_redis_error() {
        let refusal = redis::parse_redis_value(b"-NOPERM no permissions\r\n").unwrap();

        let error = TWO.check(refusal).unwrap_err();

        assert!(error.to_string().contains("NOPERM no permissions"), "{error}");
    }

    #[test]
    fn the_outcome_is_unknown_if_the_primary_is_demoted_during_wait() {
        let bytes = b"-UNBLOCKED force unblock from blocking operation, instance state changed\r\n";

        let error = TWO.check(redis::parse_redis_value(bytes).unwrap()).unwrap_err();

        assert!(matches!(error, Error::Unknown(_)), "{error:?}");
    }
}
