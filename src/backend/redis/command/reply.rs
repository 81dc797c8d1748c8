//! What servers answer, understood.

use std::time::Duration;

use redis::{ServerError, Value};

use super::proxy;
use crate::backend::{
    Acquired, AcquiredAll, Handoff, Heartbeat, Held, Holder, Listing, LockMode, Message, Queued,
    Released, SharedStr, Ticket, Token, View,
};
use crate::error::{Error, Result};

/// A reply, or the error the server sent in its place.
pub fn into_result(value: Value) -> Result<Value> {
    match value {
        Value::ServerError(error) => Err(refusal(&error)),
        value => Ok(value),
    }
}

/// The same where a gateway may have passed the command on, and got no reply.
pub fn or_unknown(value: Value) -> Result<Value> {
    proxy::failure(&value).map_or_else(|| into_result(value), |cause| Err(Error::Unknown(cause)))
}

/// How a server refuses what the user may not do in a script, without a code of its own: 7.0 and older, then newer
/// ones and Valkey.
const FORBIDDEN: [&str; 2] = ["user executing the script can't", "ACL failure in script"];

/// The error that a refusal stands for.
fn refusal(error: &ServerError) -> Error {
    let message = error.details().unwrap_or_default();
    let (code, message) = raised(message).unwrap_or((error.code(), message));
    match code {
        "PERMITS" => Error::Permits(LockMode::from_capacity(message.parse().unwrap_or_default())),
        "ERR" if FORBIDDEN.iter().any(|refusal| message.contains(refusal)) => {
            Error::Redis { code: "NOPERM".into(), message: message.to_owned() }
        }
        // With `cluster-allow-reads-when-down`, a node runs a script until it writes.
        _ if message.contains("while the cluster is down") => {
            Error::Redis { code: "CLUSTERDOWN".into(), message: message.to_owned() }
        }
        // An earlier step of the script has deleted the key of a slot that is being moved, so the node takes it for gone.
        _ if message.contains("non local key") => {
            Error::Redis { code: "TRYAGAIN".into(), message: message.to_owned() }
        }
        code => Error::Redis { code: code.to_owned(), message: message.to_owned() },
    }
}

/// The code and the text of an error that a Redis before 7 raised in a script: there, they stand
/// behind the place in the script and a minus sign.
fn raised(message: &str) -> Option<(&str, &str)> {
    let (_, error) = message.rsplit_once(": -")?;
    let (code, text) = error.split_once(' ')?;
    let is_code = !code.is_empty() && code.bytes().all(|letter| letter.is_ascii_uppercase());
    is_code.then_some((code, text.trim_end()))
}

/// What we say if the settings are for a single server, but it is a node of a Cluster.
const OF_CLUSTER: &str = "this server is a node of a Redis Cluster: make the manager from \
    redis+cluster://host:port or { cluster: [{ host, port }] }";

/// What `error` means if the settings are for a single server.
pub fn explain(error: Error) -> Error {
    match error {
        Error::Redis { code, .. } if matches!(&*code, "MOVED" | "ASK") => {
            Error::Redis { code, message: OF_CLUSTER.into() }
        }
        error => error,
    }
}

/// Whether the server refuses every script for now, whatever the keys are.
pub fn is_not_ready(error: &Error) -> bool {
    matches!(error.redis_code(), Some("LOADING" | "BUSY" | "MASTERDOWN"))
}

/// Whether this message says that the server does not know a command.
pub fn is_unknown_command(message: &str) -> bool {
    message.to_ascii_lowercase().starts_with("unknown command")
}

/// The text of a reply to `INFO`.
pub fn info(reply: Value) -> Option<String> {
    match reply {
        Value::BulkString(text) => Some(String::from_utf8_lossy(&text).into_owned()),
        _ => None,
    }
}

/// Whether this refuses a question about the Cluster because the server is in none.
pub fn is_cluster_disabled(error: &Error) -> bool {
    matches!(error, Error::Redis { message, .. } if message.contains("cluster support disabled"))
}

/// Whether this refuses a script because its keys lie in different slots. Not every gateway says so as
/// Redis does.
pub fn is_cross_slot(reply: &Value) -> bool {
    match reply {
        Value::ServerError(error) => {
            let details = error.details().unwrap_or_default();
            error.code() == "CROSSSLOT" || details.contains("same slot")
        }
        _ => false,
    }
}

/// A message without our script, which some servers repeat.
pub fn without_script(message: &str) -> &str {
    message.split_once(", with args").map_or(message, |(said, _)| said)
}

/// The answers to a batch of `count` steps. The answer to a single one may come without a list.
pub fn batch_results(value: Value, count: usize) -> Result<Vec<Result<Value>>> {
    match or_unknown(value)? {
        answer @ (Value::Int(_) | Value::BulkString(_)) if count == 1 => Ok(vec![Ok(answer)]),
        Value::Array(answers) if answers.len() == count => {
            Ok(answers.into_iter().map(into_result).collect())
        }
        other => Err(unexpected(&other)),
    }
}

/// The answer to [`super::step::Action::Acquire`].
pub fn acquired(value: Value) -> Result<Acquired> {
    match value {
        Value::Int(0) => Ok(Acquired::Busy),
        Value::Int(-1) => Ok(Acquired::NoQueue),
        Value::Int(1) => Ok(Acquired::Held(None)),
        Value::BulkString(words) if words.contains(&b' ') => joined(&words),
        Value::BulkString(token) => Ok(Acquired::Held(Some(number(&token)?))),
        Value::Array(mut fields) if fields.len() == 5 || fields.len() == 6 => {
            let ticket = match fields.drain(5..).next() {
                Some(Value::BulkString(ticket)) => Some(number(&ticket)?),
                Some(other) => return Err(unexpected(&other)),
                None => None,
            };
            Ok(Acquired::Waiting(view(fields)?, ticket))
        }
        other => Err(unexpected(&other)),
    }
}

/// What who joined the queue for a lock with one holder is told by `src/backend/redis/lua/fast_path.lua`: the lock's time
/// left, its holder, the holder's token, the server's time in microseconds and, if that is another number,
/// the ticket.
fn joined(words: &[u8]) -> Result<Acquired> {
    let fields: Vec<_> = words.split(|byte| *byte == b' ').collect();
    let (left, id, token, ticket) = match *fields {
        [left, id, token, ticket] | [left, id, token, _, ticket] => (left, id, token, ticket),
        _ => return Err(unexpected(&Value::BulkString(words.to_vec()))),
    };
    // Lua writes numbers beyond 10^14 with an exponent.
    let left = std::str::from_utf8(left).ok().and_then(|left| left.parse::<f64>().ok());
    let left = left.filter(|left| *left >= 0.0).map(|left| Duration::from_millis(left as u64));
    let view = View { held: Held::Ours(handed(id, token)?), ttl_left: left };
    Ok(Acquired::Waiting(view, Some(number(ticket)?)))
}

/// The answer to [`super::step::Action::All`] for `count` locks.
pub fn acquired_all(value: Value, count: usize) -> Result<AcquiredAll> {
    match value {
        Value::BulkString(token) => Ok(AcquiredAll::Held(number(&token)?)),
        Value::Int(taken) => match usize::try_from(-1 - taken) {
            Ok(number) if number < count => Ok(AcquiredAll::Busy(number)),
            _ => Err(unexpected(&Value::Int(taken))),
        },
        other => Err(unexpected(&other)),
    }
}

/// The answer to a step that releases a lock, or sets its remaining time.
pub fn released(value: Value) -> Result<Released> {
    match value {
        Value::Int(0) => Ok(Released::No),
        Value::Int(1) => Ok(Released::Yes),
        // A lock with one holder goes to one waiter.
        Value::BulkString(words) => {
            let mut fields = words.split(|byte| *byte == b' ');
            match (fields.next(), fields.next()) {
                (Some(id), Some(token)) => Ok(Released::HandedOff(vec![handed(id, token)?])),
                _ => Err(unexpected(&Value::BulkString(words))),
            }
        }
        Value::Array(fields) => {
            let pairs = fields.chunks(2).map(|pair| match pair {
                [Value::BulkString(id), Value::BulkString(token)] => handed(id, token),
                _ => Err(unexpected(&Value::Array(pair.to_vec()))),
            });
            Ok(Released::HandedOff(pairs.collect::<Result<_>>()?))
        }
        other => Err(unexpected(&other)),
    }
}

/// The answer to [`super::step::Action::Beat`].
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

/// What `view` in `src/backend/redis/lua/queue/queue.lua` returns: the kind of holder, its time left, its id, its
/// token and the server's time.
fn view(fields: Vec<Value>) -> Result<View> {
    let [Value::Int(kind), Value::Int(left), Value::BulkString(id), token, _] = fields.as_slice()
    else {
        return Err(unexpected(&Value::Array(fields)));
    };
    let held = match (kind, token) {
        (0, _) => Held::Free,
        (1, Value::BulkString(token)) => Held::Ours(handed(id, token)?),
        (2, _) => Held::Foreign,
        (4, _) => Held::Shared,
        _ => Held::Window,
    };
    let left = u64::try_from(*left).ok().map(Duration::from_millis);
    Ok(View { held, ttl_left: left })
}

fn handed(id: &[u8], token: &[u8]) -> Result<Handoff> {
    Ok(Handoff { id: String::from_utf8_lossy(id).into(), token: number(token)? })
}

fn number(digits: &[u8]) -> Result<Token> {
    let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
    number.ok_or_else(|| unexpected(&Value::BulkString(digits.to_vec())))
}

/// Reads a message as the scripts in `src/backend/redis/lua/queue` send it.
pub fn message(payload: &[u8]) -> Option<Message> {
    let text = String::from_utf8_lossy(payload);
    let (kind, rest) = text.split_once(' ')?;
    match kind {
        "granted" => {
            let mut words = rest.splitn(4, ' ');
            let (id, token) = (words.next()?.into(), words.next()?.parse().ok()?);
            // Released versions date the grant by the server's time, which comes next.
            Some(Message::Granted(words.nth(1)?.into(), Handoff { id, token }))
        }
        "look" => Some(Message::Check(rest.into())),
        "lost" => lost(rest).map(Message::Revoked),
        _ => None,
    }
}

/// An id and a token.
fn lost(lock: &str) -> Option<Handoff> {
    let (id, token) = lock.split_once(' ')?;
    Some(Handoff { id: id.into(), token: token.parse().ok()? })
}

/// The answer to [`super::step::Action::Read`].
pub fn holder(value: Value) -> Result<Option<Holder>> {
    match value {
        Value::Array(fields) if fields.len() == 2 || fields.len() == 5 => Ok(holder_of(fields)),
        other => Err(unexpected(&other)),
    }
}

/// A holder from its id, its owner and, where there is a queue, its token, time left and capacity.
fn holder_of(fields: Vec<Value>) -> Option<Holder> {
    let mut fields = fields.into_iter();
    let id = fields.next().and_then(text)?;
    let owner = fields.next().and_then(text);
    let token = fields.next().and_then(text).and_then(|token| token.parse().ok());
    let left = match fields.next() {
        Some(Value::Int(left)) => u64::try_from(left).ok().map(Duration::from_millis),
        _ => None,
    };
    Some(Holder { id, owner, token, ttl_left: left, mode: sharing(fields.next()) })
}

fn sharing(capacity: Option<Value>) -> LockMode {
    let capacity = capacity.and_then(text).and_then(|capacity| capacity.parse().ok());
    capacity.map_or(LockMode::Exclusive, LockMode::from_capacity)
}

/// The answer to [`super::step::Action::List`] about `key`, and the ticket to go on from if there
/// are more waiters. That is 0 if the script had no room for them, and has not read the holders either.
pub fn listing(key: SharedStr, value: Value) -> Result<(Listing, Option<Ticket>)> {
    let Value::Array(parts) = value else { return Err(unexpected(&value)) };
    let Ok([Value::Array(holders), Value::Array(waiters), last]) = <[Value; 3]>::try_from(parts)
    else {
        return Err(unexpected(&Value::Nil));
    };
    let last = match last {
        Value::BulkString(ticket) => Some(number(&ticket)?),
        _ => None,
    };
    let row = |value| match value {
        Value::Array(fields) => fields,
        _ => Vec::new(),
    };
    let mut holders: Vec<_> = holders.into_iter().map(row).filter_map(holder_of).collect();
    holders.sort_by_key(|holder| holder.token);
    let waiters = waiters.into_iter().map(row).filter_map(queued).collect();
    Ok((Listing { key, holders, waiters }, last))
}

/// A waiter from its id, its owner, its capacity and the time it has waited.
fn queued(fields: Vec<Value>) -> Option<Queued> {
    let mut fields = fields.into_iter();
    let id = fields.next().and_then(text)?;
    let owner = fields.next().and_then(text)?;
    let sharing = sharing(fields.next());
    let Some(Value::Int(waited)) = fields.next() else { return None };
    let waited = Duration::from_millis(u64::try_from(waited).unwrap_or_default());
    Some(Queued { id, owner, mode: sharing, waited })
}

/// The next cursor and the keys in a reply to `SCAN`.
pub fn scanned(value: Value) -> Result<(Vec<u8>, Vec<SharedStr>)> {
    let Value::Array(parts) = value else { return Err(unexpected(&value)) };
    let Ok([Value::BulkString(cursor), Value::Array(keys)]) = <[Value; 2]>::try_from(parts) else {
        return Err(unexpected(&Value::Nil));
    };
    let keys = keys.into_iter().filter_map(|key| match key {
        // A key that is not UTF-8 is none of ours.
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
    fn what_redis_6_raises_in_a_script_has_the_code_that_redis_7_gives_it() {
        let text = "You can't write against a read only replica.";
        let expected = Error::Redis { code: "READONLY".into(), message: text.into() };
        let places = [
            "",
            "@user_script: 12: -",
            "ERR @user_script: 12: -",
            "ERR =[C]: -1: -",
            "ERR Error running script (call to f_a219): @user_script:12: @user_script: 12: -",
        ];

        for place in places {
            let line = format!("-{place}READONLY {text}\r\n");
            let value = redis::parse_redis_value(line.as_bytes()).unwrap();
            assert_eq!(into_result(value), Err(expected.clone()), "{place}");
        }
    }

    #[test]
    fn what_a_user_may_not_do_in_a_script_has_the_code_of_other_commands() {
        for refusal in [
            "ERR The user executing the script can't run this command or subcommand",
            "ERR Error running script (call to f_a219): @user_script:12: The user executing the script can't run \
             this command or subcommand",
            "ERR ACL failure in script: User ada has no permissions to run the 'pexpire' command",
        ] {
            let value = redis::parse_redis_value(format!("-{refusal}\r\n").as_bytes()).unwrap();
            assert_eq!(into_result(value).unwrap_err().redis_code(), Some("NOPERM"), "{refusal}");
        }
    }

    #[test]
    fn a_payload_is_understood_or_ignored() {
        let handed = Handoff { id: "c1".into(), token: 1_795_445_887_480_303 };
        let granted = Message::Granted("lock:a b".into(), handed.clone());

        let payload = b"granted c1 1795445887480303 1795445887480 lock:a b";
        assert_eq!(message(payload), Some(granted));
        assert_eq!(message(b"lost c1 1795445887480303"), Some(Message::Revoked(handed)));
        assert_eq!(message(b"look lock:a b"), Some(Message::Check("lock:a b".into())));
        for nonsense in
            [&b""[..], b"granted", b"granted c1", b"granted c1 1 1", b"lost c1", b"other c1 1"]
        {
            assert_eq!(message(nonsense), None);
        }
    }
}
