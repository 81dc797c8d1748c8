//! The proof that replicas have what was granted: without it a failover may lose the grant.
//!
//! **With `minReplicas`, nobody is told of a lock without proof.** `WAIT` covers what its own
//! connection wrote, and holds up what comes behind it. So one `WAIT` follows all steps of a write,
//! and managers with this option have connections of their own. A waiter
//! that is handed the lock by another's release asks for it again under its id, which writes, and
//! so is proven like any acquire. An extension without proof was carried out all the same, so the
//! earlier of the two ends of the lease counts.

use redis::{Cmd, Value};

use super::reply;
use crate::backend::redis::settings::Replication;
use crate::error::{Cause, Error, Result};

impl Replication {
    /// The command that waits for the replicas to have what was written before on the same connection.
    pub fn wait(&self) -> Cmd {
        // Redis counts them in an integer.
        let milliseconds = u64::try_from(self.timeout.as_millis().max(1)).unwrap_or(u64::MAX);
        let mut command = redis::cmd("WAIT");
        command.arg(self.replicas).arg(milliseconds);
        command
    }

    /// Understands the reply to [`wait`](Self::wait); an error says how many have it.
    pub fn check(&self, reply: Value) -> Result<()> {
        let (got, cause) = match reply::into_result(reply) {
            Ok(Value::Int(got)) => {
                let got = u32::try_from(got).unwrap_or(0);
                if got >= self.replicas {
                    return Ok(());
                }
                (got, Cause::timeout("no further acknowledgement", self.timeout))
            }
            Ok(_) => (0, Cause::new("the reply to WAIT was not an integer")),
            // It was made a replica, and the new primary may or may not know of it.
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
    fn enough_replicas_are_a_proof_and_fewer_are_counted() {
        assert_eq!(TWO.check(Value::Int(2)), Ok(()));
        assert_eq!(TWO.check(Value::Int(3)), Ok(()));
        let error = TWO.check(Value::Int(1)).unwrap_err();

        assert_eq!(error.code(), "ERR_LOCK_NOT_REPLICATED");
        assert!(error.to_string().starts_with("1 of 2 replicas"), "{error}");
    }

    #[test]
    fn a_refusal_to_wait_proves_nothing_and_says_why() {
        let refusal = redis::parse_redis_value(b"-NOPERM no permissions\r\n").unwrap();

        let error = TWO.check(refusal).unwrap_err();

        assert!(error.to_string().contains(": NOPERM no permissions"), "{error}");
    }

    #[test]
    fn a_primary_that_was_made_a_replica_meanwhile_leaves_the_outcome_open() {
        let said = b"-UNBLOCKED force unblock from blocking operation, instance state changed\r\n";

        let error = TWO.check(redis::parse_redis_value(said).unwrap()).unwrap_err();

        assert!(matches!(error, Error::Unknown(_)), "{error:?}");
    }
}
