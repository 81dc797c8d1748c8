//! What can be done with nothing but a lock's own key, while its slot is being moved: its other keys may be
//! at another node.
//!
//! **While a slot is moved, the usual scripts are refused**, since one of their keys is on neither side.
//! That is safe, but in a long move, renewed locks would be lost, and waiters fail. So a release, an
//! extension, a beat or a look that gets `TRYAGAIN` is sent again for the lock's key alone
//! (`src/backend/redis/lua/migrating.lua`). Such a look answers a query, and an acquire that does not wait. One that
//! waits is told that it is in the queue, which tells it otherwise at the first beat after the
//! move: then it joins, as after any other loss of the queue. To release or extend a shared lock
//! takes more than its key, and waits for the end of the move.

use std::time::Duration;

use redis::Value;

use crate::backend::Wait;
use crate::backend::redis::command::operation::{Action, Operation};
use crate::error::{Error, Result};

/// What to ask in place of `step`, if anything. Who wants to wait asks as if it did already.
pub fn single_key_operation(step: &Operation) -> Option<Operation> {
    match &step.action {
        Action::Release { .. } | Action::Extend { .. } | Action::Beat { .. } | Action::Read => {
            Some(step.clone())
        }
        Action::Acquire { waiter, wait: Wait::JoinQueue } => {
            let beat = Action::Beat { first: waiter.clone(), delay: Duration::ZERO };
            Some(Operation::new(step.key.clone(), beat))
        }
        Action::List { .. }
        | Action::Acquire { wait: Wait::No | Wait::LeaveQueue | Wait::Poll(_), .. } => {
            Some(Operation::new(step.key.clone(), Action::Read))
        }
        _ => None,
    }
}

/// What the `answer` to that question means for `step`.
pub fn reply_for(step: &Operation, mut answer: Value) -> Result<Value> {
    if let Action::Acquire { waiter, wait: Wait::JoinQueue } = &step.action
        && let Value::Array(seen) = &mut answer
        && let [_, _, Value::BulkString(holder), _, Value::Int(at), known] = &mut **seen
        && *holder != waiter.id.as_bytes()
    {
        // The queue does not know of it: the first beat after the move says so, and then it joins.
        // Until then, it has the ticket that it would have got.
        *known = Value::BulkString(format!("{at}000").into());
        return Ok(answer);
    }
    let holder = || match &answer {
        Value::Array(fields) => fields.first(),
        _ => None,
    };
    match (&step.action, holder()) {
        (Action::List { .. }, Some(Value::BulkString(_))) => Ok(listing(vec![answer])),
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
        _ => Ok(answer),
    }
}

/// Who holds a lock, for whom nobody is known to wait.
fn listing(holders: Vec<Value>) -> Value {
    Value::Array(vec![Value::Array(holders), Value::Array(Vec::new()), Value::Nil])
}
