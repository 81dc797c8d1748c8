//! Classification of error replies, whose codes and wording differ between servers and versions.

use redis::{ServerError, Value};

use super::proxy;
use crate::backend::LockMode;
use crate::error::{Error, Result};

/// Converts an error reply to an `Err`.
pub fn into_result(value: Value) -> Result<Value> {
    match value {
        Value::ServerError(error) => Err(server_error(&error)),
        value => Ok(value),
    }
}

/// Like [`into_result`], but returns [`Error::Unknown`] if a proxy may have forwarded the command
/// without getting a reply.
pub fn or_unknown(value: Value) -> Result<Value> {
    proxy::failure(&value).map_or_else(|| into_result(value), |cause| Err(Error::Unknown(cause)))
}

/// The messages of an ACL failure inside a script, which has no error code of its own. The first is
/// from Redis 7.0 and older, the second from newer versions and Valkey.
const ACL_FAILURES: [&str; 2] = ["user executing the script can't", "ACL failure in script"];

/// Part of the message for a script that uses a key or channel of another Cluster node.
pub const NON_LOCAL_KEY: &str = "non local key";

/// Converts a server error, and normalises the codes of errors raised inside scripts.
fn server_error(error: &ServerError) -> Error {
    let message = error.details().unwrap_or_default();
    let (code, message) = raised_in_script(message).unwrap_or((error.code(), message));
    match code {
        "PERMITS" => Error::Permits(LockMode::from_capacity(message.parse().unwrap_or_default())),
        "ERR" if ACL_FAILURES.iter().any(|text| message.contains(text)) => {
            Error::Redis { code: "NOPERM".into(), message: message.to_owned() }
        }
        // With `cluster-allow-reads-when-down`, a node runs a script until it writes.
        _ if message.contains("while the cluster is down") => {
            Error::Redis { code: "CLUSTERDOWN".into(), message: message.to_owned() }
        }
        // An earlier operation in the script deleted a key of a migrating slot, so the node assumes
        // that the key has moved.
        _ if message.contains(NON_LOCAL_KEY) => {
            Error::Redis { code: "TRYAGAIN".into(), message: message.to_owned() }
        }
        code => Error::Redis { code: code.to_owned(), message: message.to_owned() },
    }
}

/// Extracts the code and the message of an error that a script raised before Redis 7. They follow
/// the position in the script and a minus sign.
fn raised_in_script(message: &str) -> Option<(&str, &str)> {
    let (_, error) = message.rsplit_once(": -")?;
    let (code, text) = error.split_once(' ')?;
    let is_code = !code.is_empty() && code.bytes().all(|letter| letter.is_ascii_uppercase());
    is_code.then_some((code, text.trim_end()))
}

/// The message for a Cluster node that was configured as a standalone server.
const CLUSTER_NODE_HINT: &str = "this server is a node of a Redis Cluster: make the manager from \
    redis+cluster://host:port or { cluster: [{ host, port }] }";

/// Adds a remedy to a Cluster redirection from a server that was configured as standalone.
pub fn explain(error: Error) -> Error {
    match error {
        Error::Redis { code, .. } if matches!(&*code, "MOVED" | "ASK") => {
            Error::Redis { code, message: CLUSTER_NODE_HINT.into() }
        }
        error => error,
    }
}

/// Whether the server temporarily rejects all scripts, regardless of their keys.
pub fn is_not_ready(error: &Error) -> bool {
    matches!(error.redis_code(), Some("LOADING" | "BUSY" | "MASTERDOWN"))
}

/// Whether `message` reports an unknown command.
pub fn is_unknown_command(message: &str) -> bool {
    message.to_ascii_lowercase().starts_with("unknown command")
}

/// Whether a `CLUSTER` command failed because the server is not in cluster mode.
pub fn is_cluster_disabled(error: &Error) -> bool {
    matches!(error, Error::Redis { message, .. } if message.contains("cluster support disabled"))
}

/// Whether a script was rejected because its keys are in different slots. Some proxies use another
/// error code than Redis.
pub fn is_cross_slot(reply: &Value) -> bool {
    match reply {
        Value::ServerError(error) => {
            let details = error.details().unwrap_or_default();
            error.code() == "CROSSSLOT" || details.contains("same slot")
        }
        _ => false,
    }
}

/// Removes the script text that some servers echo in an error message.
pub fn without_script(message: &str) -> &str {
    message.split_once(", with args").map_or(message, |(start, _)| start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_error_of_redis_6_gets_the_same_code_as_in_redis_7() {
        let text = "You can't write against a read only replica.";
        let expected = Error::Redis { code: "READONLY".into(), message: text.into() };
        let positions = [
            "",
            "@user_script: 12: -",
            "ERR @user_script: 12: -",
            "ERR =[C]: -1: -",
            "ERR Error running script (call to f_a219): @user_script:12: @user_script: 12: -",
        ];

        for position in positions {
            let line = format!("-{position}READONLY {text}\r\n");
            let value = redis::parse_redis_value(line.as_bytes()).unwrap();
            assert_eq!(into_result(value), Err(expected.clone()), "{position}");
        }
    }

    #[test]
    fn an_acl_failure_in_a_script_gets_the_code_noperm() {
        for line in [
            "ERR The user executing the script can't run this command or subcommand",
            "ERR Error running script (call to f_a219): @user_script:12: The user executing the script can't run \
             this command or subcommand",
            "ERR ACL failure in script: User ada has no permissions to run the 'pexpire' command",
        ] {
            let value = redis::parse_redis_value(format!("-{line}\r\n").as_bytes()).unwrap();
            assert_eq!(into_result(value).unwrap_err().redis_code(), Some("NOPERM"), "{line}");
        }
    }
}
