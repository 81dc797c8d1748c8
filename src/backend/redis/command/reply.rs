//! Decoding of Redis replies, script results and Pub/Sub messages.

use std::time::Duration;

use redis::Value;

use super::error_reply::{into_result, or_unknown};
use crate::backend::{
    AcquireAllReply, AcquireReply, Handoff, Heartbeat, Held, Holder, Listing, LockMode, Message,
    Queued, SharedStr, Ticket, Token, UpdateReply, View,
};
use crate::error::{Error, Result};

/// The text of a reply to `INFO`.
pub fn info(reply: Value) -> Option<String> {
    match reply {
        Value::BulkString(text) => Some(String::from_utf8_lossy(&text).into_owned()),
        _ => None,
    }
}

/// Splits the reply to a batch of `count` operations. A single result may arrive without an array.
pub fn batch_results(value: Value, count: usize) -> Result<Vec<Result<Value>>> {
    match or_unknown(value)? {
        result @ (Value::Int(_) | Value::BulkString(_)) if count == 1 => Ok(vec![Ok(result)]),
        Value::Array(results) if results.len() == count => {
            Ok(results.into_iter().map(into_result).collect())
        }
        other => Err(unexpected(&other)),
    }
}

/// Parses the result of [`super::operation::Action::Acquire`].
pub fn acquired(value: Value) -> Result<AcquireReply> {
    match value {
        Value::Int(0) => Ok(AcquireReply::Busy),
        Value::Int(-1) => Ok(AcquireReply::NoQueue),
        Value::Int(1) => Ok(AcquireReply::Held(None)),
        Value::BulkString(words) if words.contains(&b' ') => enqueued(&words),
        Value::BulkString(token) => Ok(AcquireReply::Held(Some(number(&token)?))),
        Value::Array(mut fields) if fields.len() == 5 || fields.len() == 6 => {
            let ticket = match fields.drain(5..).next() {
                Some(Value::BulkString(ticket)) => Some(number(&ticket)?),
                Some(other) => return Err(unexpected(&other)),
                None => None,
            };
            Ok(AcquireReply::Waiting(view(fields)?, ticket))
        }
        Value::Array(ref fields) => match fields[..] {
            [Value::Int(position @ 0..=255)] => Ok(AcquireReply::Polling(position as u8)),
            [Value::Int(capacity), ref reply] => {
                let other = LockMode::from_capacity(capacity as u32);
                Ok(AcquireReply::Mismatch(other, Box::new(acquired(reply.clone())?)))
            }
            _ => Err(unexpected(&value)),
        },
        other => Err(unexpected(&other)),
    }
}

/// Parses the result of `enqueue` in `lua/fast_path.lua`: the lock's remaining TTL, its holder, the
/// holder's token, the server time in microseconds, and the ticket if it differs from that time.
fn enqueued(words: &[u8]) -> Result<AcquireReply> {
    let fields: Vec<_> = words.split(|byte| *byte == b' ').collect();
    let (ttl_left, id, token, ticket) = match *fields {
        [ttl_left, id, token, ticket] | [ttl_left, id, token, _, ticket] => {
            (ttl_left, id, token, ticket)
        }
        _ => return Err(unexpected(&Value::BulkString(words.to_vec()))),
    };
    // Lua writes numbers beyond 10^14 with an exponent.
    let ttl_left =
        std::str::from_utf8(ttl_left).ok().and_then(|ttl_left| ttl_left.parse::<f64>().ok());
    let ttl_left = ttl_left
        .filter(|ttl_left| *ttl_left >= 0.0)
        .map(|ttl_left| Duration::from_millis(ttl_left as u64));
    let view = View { held: Held::Exclusive(handoff(id, token)?), ttl_left };
    Ok(AcquireReply::Waiting(view, Some(number(ticket)?)))
}

/// Parses the result of [`super::operation::Action::AcquireAll`] for `count` locks.
pub fn acquired_all(value: Value, count: usize) -> Result<AcquireAllReply> {
    match value {
        Value::BulkString(token) => Ok(AcquireAllReply::Held(number(&token)?)),
        Value::Int(busy) => match usize::try_from(-1 - busy) {
            Ok(number) if number < count => Ok(AcquireAllReply::Busy(number)),
            _ => Err(unexpected(&Value::Int(busy))),
        },
        other => Err(unexpected(&other)),
    }
}

/// Parses the result of an operation that releases or extends a lock.
pub fn released(value: Value) -> Result<UpdateReply> {
    match value {
        Value::Int(0) => Ok(UpdateReply::NotHeld),
        Value::Int(1) => Ok(UpdateReply::Applied),
        // The fast path hands an exclusive lock off to one waiter.
        Value::BulkString(words) => {
            let mut fields = words.split(|byte| *byte == b' ');
            match (fields.next(), fields.next()) {
                (Some(id), Some(token)) => Ok(UpdateReply::HandedOff(vec![handoff(id, token)?])),
                _ => Err(unexpected(&Value::BulkString(words))),
            }
        }
        Value::Array(fields) => {
            let pairs = fields.chunks(2).map(|pair| match pair {
                [Value::BulkString(id), Value::BulkString(token)] => handoff(id, token),
                _ => Err(unexpected(&Value::Array(pair.to_vec()))),
            });
            Ok(UpdateReply::HandedOff(pairs.collect::<Result<_>>()?))
        }
        other => Err(unexpected(&other)),
    }
}

/// Parses the result of [`super::operation::Action::Heartbeat`].
pub fn heartbeat(value: Value) -> Result<Heartbeat> {
    match value {
        Value::Int(-1) => Ok(Heartbeat::NoQueue),
        Value::Array(mut fields) if fields.len() == 6 => {
            let known = fields.pop() == Some(Value::Int(1));
            let view = view(fields)?;
            Ok(if known { Heartbeat::Known(view) } else { Heartbeat::Lost(view) })
        }
        other => Err(unexpected(&other)),
    }
}

/// Parses the result of `view` in `lua/queue/queue.lua`: the kind of holder, its remaining time,
/// its id, its token and the server time.
fn view(fields: Vec<Value>) -> Result<View> {
    let [Value::Int(kind), Value::Int(ttl_left), Value::BulkString(id), token, _] =
        fields.as_slice()
    else {
        return Err(unexpected(&Value::Array(fields)));
    };
    let held = match (kind, token) {
        (0, _) => Held::Free,
        (1, Value::BulkString(token)) => Held::Exclusive(handoff(id, token)?),
        (2, _) => Held::Foreign,
        (4, _) => Held::Shared,
        _ => Held::Window,
    };
    let ttl_left = u64::try_from(*ttl_left).ok().map(Duration::from_millis);
    Ok(View { held, ttl_left })
}

fn handoff(id: &[u8], token: &[u8]) -> Result<Handoff> {
    Ok(Handoff { id: String::from_utf8_lossy(id).into(), token: number(token)? })
}

fn number(digits: &[u8]) -> Result<Token> {
    let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
    number.ok_or_else(|| unexpected(&Value::BulkString(digits.to_vec())))
}

/// Parses a Pub/Sub message from the scripts. Returns `None` for an unknown or malformed one.
pub fn message(payload: &[u8]) -> Option<Message> {
    let text = String::from_utf8_lossy(payload);
    let (kind, rest) = text.split_once(' ')?;
    match kind {
        "granted" => {
            let mut words = rest.splitn(4, ' ');
            let (id, token) = (words.next()?.into(), words.next()?.parse().ok()?);
            // The next word is the server time, which only released versions use.
            Some(Message::Granted(words.nth(1)?.into(), Handoff { id, token }))
        }
        "look" => Some(Message::Check(rest.into())),
        "lost" => lost(rest).map(Message::Revoked),
        _ => None,
    }
}

/// Parses the id and the token of a `lost` message.
fn lost(lock: &str) -> Option<Handoff> {
    let (id, token) = lock.split_once(' ')?;
    Some(Handoff { id: id.into(), token: token.parse().ok()? })
}

/// Parses the result of [`super::operation::Action::Read`].
pub fn holder(value: Value) -> Result<Option<Holder>> {
    match value {
        Value::Array(fields) if fields.len() == 2 || fields.len() == 5 => Ok(holder_of(fields)),
        other => Err(unexpected(&other)),
    }
}

/// Parses an id and an owner, followed by the token, the remaining TTL and the capacity if the full
/// script ran.
fn holder_of(fields: Vec<Value>) -> Option<Holder> {
    let mut fields = fields.into_iter();
    let id = fields.next().and_then(text)?;
    let owner = fields.next().and_then(text);
    let token = fields.next().and_then(text).and_then(|token| token.parse().ok());
    let ttl_left = match fields.next() {
        Some(Value::Int(ttl_left)) => u64::try_from(ttl_left).ok().map(Duration::from_millis),
        _ => None,
    };
    Some(Holder { id, owner, token, ttl_left, mode: mode(fields.next()) })
}

fn mode(capacity: Option<Value>) -> LockMode {
    let capacity = capacity.and_then(text).and_then(|capacity| capacity.parse().ok());
    capacity.map_or(LockMode::Exclusive, LockMode::from_capacity)
}

/// Parses the result of [`super::operation::Action::List`], and returns the cursor for the next
/// page of waiters, if any. A cursor of 0 means that the script reached its work limit and read
/// nothing.
pub fn listing(key: SharedStr, value: Value) -> Result<(Listing, Option<Ticket>)> {
    let Value::Array(parts) = value else { return Err(unexpected(&value)) };
    let Ok([Value::Array(holders), Value::Array(waiters), last, time]) =
        <[Value; 4]>::try_from(parts)
    else {
        return Err(unexpected(&Value::Nil));
    };
    let last = match last {
        Value::BulkString(ticket) => Some(number(&ticket)?),
        _ => None,
    };
    let fields_of = |value| match value {
        Value::Array(fields) => fields,
        _ => Vec::new(),
    };
    let mut holders: Vec<_> = holders.into_iter().map(fields_of).filter_map(holder_of).collect();
    holders.sort_by_key(|holder| holder.token);
    let waiters = waiters.into_iter().map(fields_of).filter_map(queued).collect();
    let time = match time {
        Value::Int(time) => u64::try_from(time).ok().map(Duration::from_millis),
        _ => None,
    };
    Ok((Listing { key, holders, waiters, time }, last))
}

/// Parses a waiter: its id, its owner, its capacity and the time it has waited.
fn queued(fields: Vec<Value>) -> Option<Queued> {
    let mut fields = fields.into_iter();
    let id = fields.next().and_then(text)?;
    let owner = fields.next().and_then(text)?;
    let mode = mode(fields.next());
    let Some(Value::Int(waited)) = fields.next() else { return None };
    let waited = Duration::from_millis(u64::try_from(waited).unwrap_or_default());
    Some(Queued { id, owner, mode, waited })
}

/// The next cursor and the keys in a reply to `SCAN`.
pub fn scanned(value: Value) -> Result<(Vec<u8>, Vec<SharedStr>)> {
    let Value::Array(parts) = value else { return Err(unexpected(&value)) };
    let Ok([Value::BulkString(cursor), Value::Array(keys)]) = <[Value; 2]>::try_from(parts) else {
        return Err(unexpected(&Value::Nil));
    };
    let keys = keys.into_iter().filter_map(|key| match key {
        // Lock keys are always UTF-8.
        Value::BulkString(bytes) => std::str::from_utf8(&bytes).ok().map(SharedStr::from),
        _ => None,
    });
    Ok((cursor, keys.collect()))
}

fn text(value: Value) -> Option<String> {
    match value {
        Value::BulkString(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        _ => None,
    }
}

fn unexpected(value: &Value) -> Error {
    Error::Redis { code: "ERR".into(), message: format!("unexpected reply {value:?}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_parsed_and_malformed_ones_are_ignored() {
        let handoff = Handoff { id: "c1".into(), token: 1_795_445_887_480_303 };
        let granted = Message::Granted("lock:a b".into(), handoff.clone());

        let payload = b"granted c1 1795445887480303 1795445887480 lock:a b";
        assert_eq!(message(payload), Some(granted));
        assert_eq!(message(b"lost c1 1795445887480303"), Some(Message::Revoked(handoff)));
        assert_eq!(message(b"look lock:a b"), Some(Message::Check("lock:a b".into())));
        for malformed in
            [&b""[..], b"granted", b"granted c1", b"granted c1 1 1", b"lost c1", b"other c1 1"]
        {
            assert_eq!(message(malformed), None);
        }
    }
}
