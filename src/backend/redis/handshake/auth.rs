//! How a server lets us in: what is said first on any connection, and what it means if that is refused.

use redis::Pipeline;

use crate::backend::redis::client::Client;
use crate::backend::redis::command::reply;
use crate::backend::redis::settings::{Endpoint, Login};
use crate::error::{Cause, Error, Result};

/// The name our connections show in `CLIENT LIST`.
const NAME: &str = "dist-lock";

/// How a server without a password refuses one (Redis 6 and newer, then older ones). The Node
/// clients carry on without it, and so do we.
const NO_PASSWORD_SET: [&str; 2] = ["without any password configured", "no password is set"];

/// What a server with too many clients says to each new one before it hangs up.
const FULL: &str = "max number of clients";

/// Logs in, and only then sends the commands of `then`, whose replies it returns: a server hangs up
/// on a long command from a client that has not logged in.
pub async fn authenticate(
    client: &mut Client,
    login: Option<&Login>,
    then: Pipeline,
) -> Result<Vec<redis::Value>> {
    let mut greeting = Pipeline::new();
    if let Some(Login { username, password }) = login {
        greeting.cmd("AUTH").arg(username).arg(password);
    }
    // Only a help for people, so a refusal does not matter.
    greeting.cmd("CLIENT").arg("SETNAME").arg(NAME);

    let mut replies = exchange(client, &greeting).await?.into_iter();
    if let Some(login) = login
        && let Some(reply) = replies.next()
    {
        authenticated(login, reply::into_result(reply))?;
    }
    if let Some(named) = replies.next() {
        must_be_let_in(&named)?;
    }
    let replies = exchange(client, &then).await?;
    replies.iter().try_for_each(must_be_let_in)?;
    Ok(replies)
}

/// Sends the commands of `pipeline` and waits for a reply to each.
pub async fn exchange(client: &mut Client, pipeline: &Pipeline) -> Result<Vec<redis::Value>> {
    // Not sent as one pipeline: the crate would discard all replies if the connection closed before the last.
    pipeline.cmd_iter().for_each(|command| client.send(command.clone()));
    let mut replies = Vec::with_capacity(pipeline.len());
    while replies.len() < pipeline.len() {
        match client.receive().await {
            Ok(reply) => replies.push(reply),
            Err(error) => {
                // A server may send its reason before it closes the connection, even before our first command.
                // The crate drops such a reply.
                let first_bytes = client.stream().first_bytes();
                replies.extend(redis::parse_redis_value(&first_bytes));
                replies.iter().try_for_each(must_be_let_in)?;
                return Err(match error {
                    Error::NotRedis(cause) => nonsense(&first_bytes, cause),
                    error => error,
                });
            }
        }
    }
    Ok(replies)
}

/// The error for a server that answers with what is no reply, which begins like this.
fn nonsense(said: &[u8], cause: Cause) -> Error {
    let begins_with = |start: &str| said.starts_with(start.as_bytes());
    let like = match said {
        // An alert of TLS: the transport finds out more.
        [20..=23, 3, ..] | [20..=23] => return Error::Unreachable(cause),
        _ if begins_with("HTTP/") || begins_with("<") => "like a web server",
        _ if begins_with("SSH-") => "like an SSH server",
        _ if begins_with("ERROR") => "like Memcached",
        [b'2'..=b'5', b'0'..=b'9', b'0'..=b'9', ..] => "like a mail server",
        _ => "in another protocol",
    };
    Error::NotRedis(Cause::new(format!("it answers {like}; check the host and the port")))
}

/// Fails if the server refuses everything: we did not log in, protected mode forbids our host, or
/// there are too many clients. Only the last of these passes by itself.
fn must_be_let_in(reply: &redis::Value) -> Result<()> {
    let redis::Value::ServerError(_) = reply else { return Ok(()) };
    match reply::into_result(reply.clone()) {
        Err(Error::Redis { message, .. }) if message.contains(FULL) => {
            Err(Error::Unreachable(Cause::new(message)))
        }
        Err(error) if error.is_auth_failure() => Err(error),
        _ => Ok(()),
    }
}

/// Understands the reply to `AUTH`.
fn authenticated(login: &Login, reply: Result<redis::Value>) -> Result<()> {
    match reply {
        Err(Error::Redis { message, .. })
            if login.username.is_none()
                && NO_PASSWORD_SET.iter().any(|known| message.contains(known)) =>
        {
            Ok(())
        }
        // A server that does not know `AUTH` repeats its arguments, or the beginning of them.
        Err(Error::Redis { code, message })
            if reply::is_unknown_command(&message)
                || !login.password.is_empty() && message.contains(&login.password) =>
        {
            Err(Error::Redis { code, message: "AUTH was refused".into() })
        }
        other => other.map(drop),
    }
}

/// Understands the reply to `ROLE` of the server at `endpoint`. A server that does not say is taken
/// for a primary.
pub fn check_primary(endpoint: &Endpoint, role: Option<redis::Value>) -> Result<()> {
    let Some(redis::Value::Array(role)) = role else { return Ok(()) };
    match role.first() {
        Some(redis::Value::BulkString(role)) if role != b"master" => {
            Err(not_primary(endpoint, &String::from_utf8_lossy(role)))
        }
        _ => Ok(()),
    }
}

/// The error for a server that has this `role`, as Redis calls it.
pub fn not_primary(endpoint: &Endpoint, role: &str) -> Error {
    Error::Unreachable(Cause::new(format!("{endpoint}: not a primary, its role is {role}")))
}
