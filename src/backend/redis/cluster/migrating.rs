//! Single-key fallbacks for a hash slot that is migrating, when a lock's keys may be on two nodes.
//!
//! During a migration, Redis rejects the normal scripts with `TRYAGAIN`, because one of their keys
//! exists on neither node. That is safe, but in a long migration renewed locks would expire and
//! waiters would fail. So a release, extension, heartbeat or read that gets `TRYAGAIN` is re-sent
//! with only the lock's own key (`lua/migrating.lua`).
//!
//! - A single-key read serves a query, and an acquire that polls or does not wait.
//! - An acquire that waits is reported as queued. Its first heartbeat after the migration finds no
//!   queue entry, and it joins as it would after any other loss of the queue.
//! - Releasing a share may hand the lock off, which needs more keys, so it waits for the end of the
//!   migration.

use std::time::Duration;

use redis::Value;

use crate::backend::Wait;
use crate::backend::redis::command::operation::{Action, Operation};
use crate::error::{Error, Result};

/// The single-key replacement for `operation`, if there is one. An acquire that would join the
/// queue sends a heartbeat, as if it had already joined.
pub fn single_key_operation(operation: &Operation) -> Option<Operation> {
    match &operation.action {
        Action::Release { .. }
        | Action::Extend { .. }
        | Action::Heartbeat { .. }
        | Action::Read => Some(operation.clone()),
        Action::Acquire { waiter, wait: Wait::JoinQueue } => {
            let heartbeat = Action::Heartbeat { first: waiter.clone(), delay: Duration::ZERO };
            Some(Operation::new(operation.key.clone(), heartbeat))
        }
        Action::List { .. } | Action::Acquire { .. } => {
            Some(Operation::new(operation.key.clone(), Action::Read))
        }
        _ => None,
    }
}

/// Converts the `reply` to a [`single_key_operation`] into the reply to the original `operation`.
pub fn reply_for(operation: &Operation, mut reply: Value) -> Result<Value> {
    if let Action::Acquire { waiter, wait: Wait::JoinQueue } = &operation.action
        && let Value::Array(fields) = &mut reply
        && let [_, _, Value::BulkString(holder), _, Value::Int(at), ticket] = &mut **fields
        && *holder != waiter.id.as_bytes()
    {
        // The waiter is not in the queue. It joins when the first heartbeat after the migration
        // reveals that. Until then, it uses the ticket that it would have received.
        *ticket = Value::BulkString(format!("{at}000").into());
        return Ok(reply);
    }
    let holder = || match &reply {
        Value::Array(fields) => fields.first(),
        _ => None,
    };
    match (&operation.action, holder()) {
        (Action::List { .. }, Some(Value::BulkString(_))) => Ok(listing(vec![reply])),
        (Action::List { .. }, _) => Ok(listing(Vec::new())),
        (Action::Acquire { waiter, .. }, Some(Value::BulkString(id)))
            if *id != waiter.id.as_bytes() =>
        {
            Ok(Value::Int(0))
        }
        (Action::Acquire { .. }, _) => Err(Error::Redis {
            code: "TRYAGAIN".into(),
            message: "a lock cannot be granted while its hash slot is migrating".into(),
        }),
        _ => Ok(reply),
    }
}

/// A list reply with these holders, and without waiters or the server's time.
fn listing(holders: Vec<Value>) -> Value {
    Value::Array(vec![Value::Array(holders), Value::Array(Vec::new()), Value::Nil, Value::Nil])
}
