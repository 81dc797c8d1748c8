//! Authentication: the first commands on every connection, and the errors with which a server
//! rejects it.

use redis::{Cmd, Pipeline};

use crate::backend::redis::client::Client;
use crate::backend::redis::command::error_reply;
use crate::backend::redis::settings::{Endpoint, Login};
use crate::error::{Cause, Error, Result, is_wrong_password};

/// The `AUTH` errors of a server that has no password: Redis 6 and later, then older versions. They
/// are ignored, as in the Node clients.
const NO_PASSWORD_SET: [&str; 2] = ["without any password configured", "no password is set"];

/// The error that a server at its `maxclients` limit sends before it closes a new connection.
const MAX_CLIENTS: &str = "max number of clients";

/// [Logs in](log_in), then sends `commands` and returns their replies.
pub async fn authenticate(
    client: &mut Client,
    login: Option<&Login>,
    name: &str,
    commands: &Pipeline,
) -> Result<Vec<redis::Value>> {
    log_in(client, login, name, None).await?;
    exchange_with_access(client, commands).await
}

/// Authenticates and sets the connection's `name`. Returns the reply to `query`, which is sent along.
/// Other commands must wait, because Redis disconnects an unauthenticated client that sends a long one.
pub async fn log_in(
    client: &mut Client,
    login: Option<&Login>,
    name: &str,
    query: Option<Cmd>,
) -> Result<Option<redis::Value>> {
    let mut handshake = Pipeline::new();
    if let Some(Login { username, password }) = login {
        handshake.cmd("AUTH").arg(username).arg(password);
    }
    // The name is only a debugging aid, so it does not matter if the command is denied.
    handshake.cmd("CLIENT").arg("SETNAME").arg(name);
    if let Some(query) = query {
        handshake.add_command(query);
    }

    let mut replies = exchange(client, &handshake).await?.into_iter();
    if let Some(login) = login
        && let Some(reply) = replies.next()
    {
        check_auth_reply(login, error_reply::into_result(reply))?;
    }
    if let Some(reply) = replies.next() {
        check_access(&reply)?;
    }
    Ok(replies.next())
}

/// Like [`exchange`], but fails if the server rejects all commands.
pub async fn exchange_with_access(
    client: &mut Client,
    commands: &Pipeline,
) -> Result<Vec<redis::Value>> {
    let replies = exchange(client, commands).await?;
    replies.iter().try_for_each(check_access)?;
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
                replies.iter().try_for_each(check_access)?;
                return Err(match error {
                    Error::NotRedis(cause) => not_redis(&first_bytes, cause),
                    error => error,
                });
            }
        }
    }
    Ok(replies)
}

/// The error for a server that does not use the Redis protocol. `first_bytes` hint at which service
/// it is.
fn not_redis(first_bytes: &[u8], cause: Cause) -> Error {
    let begins_with = |start: &str| first_bytes.starts_with(start.as_bytes());
    let like = match first_bytes {
        // A TLS record. The transport diagnoses the mismatch.
        [20..=23, 3, ..] | [20..=23] => return Error::Unreachable(cause),
        _ if begins_with("HTTP/") || begins_with("<") => "like a web server",
        _ if begins_with("SSH-") => "like an SSH server",
        _ if begins_with("ERROR") => "like Memcached",
        [b'2'..=b'5', b'0'..=b'9', b'0'..=b'9', ..] => "like a mail server",
        _ => "in another protocol",
    };
    Error::NotRedis(Cause::new(format!("it answers {like}; check the host and the port")))
}

/// Fails if `reply` shows that the server rejects all commands: authentication is missing,
/// protected mode blocks this host, or `maxclients` is reached. Only the last is transient.
fn check_access(reply: &redis::Value) -> Result<()> {
    let redis::Value::ServerError(_) = reply else { return Ok(()) };
    match error_reply::into_result(reply.clone()) {
        Err(Error::Redis { message, .. }) if message.contains(MAX_CLIENTS) => {
            Err(Error::Unreachable(Cause::new(message)))
        }
        Err(error) if error.is_auth_failure() => Err(error),
        _ => Ok(()),
    }
}

/// Checks the reply to `AUTH`. An unrecognised `ERR` is transient: managed services report an outage
/// of their identity provider that way, each in its own words.
fn check_auth_reply(login: &Login, reply: Result<redis::Value>) -> Result<()> {
    let Err(Error::Redis { mut code, mut message }) = reply else { return reply.map(drop) };
    let has_no_password = NO_PASSWORD_SET.iter().any(|known| message.contains(known));
    if has_no_password && login.username.is_none() {
        return Ok(());
    }
    // Some proxies put `ERR` before the error that they forward.
    if let Some(rest) = message.strip_prefix("WRONGPASS") {
        (code, message) = ("WRONGPASS".into(), rest.trim_start().into());
    }
    let is_unknown_command = error_reply::is_unknown_command(&message);
    let is_permanent = code != "ERR"
        || has_no_password
        || is_unknown_command
        || is_wrong_password(&code, &message)
        || message.contains("wrong number of arguments");
    // A server that does not know `AUTH` echoes all or part of the arguments.
    if is_unknown_command || !login.password.is_empty() && message.contains(&login.password) {
        message = "AUTH was refused".into();
    }
    Err(if is_permanent {
        Error::Redis { code, message }
    } else {
        Error::Credentials { code, message }
    })
}

/// Fails if the `ROLE` reply shows that `endpoint` is not a primary. A server that does not report
/// its role is assumed to be one.
pub fn check_primary(endpoint: &Endpoint, role: Option<redis::Value>) -> Result<()> {
    let Some(redis::Value::Array(role)) = role else { return Ok(()) };
    match role.first() {
        Some(redis::Value::BulkString(role)) if role != b"master" => {
            Err(not_primary(endpoint, &String::from_utf8_lossy(role)))
        }
        _ => Ok(()),
    }
}

/// The error for a server that is not a primary. `role` is Redis's name for its role.
pub fn not_primary(endpoint: &Endpoint, role: &str) -> Error {
    Error::Unreachable(Cause::new(format!("{endpoint}: not a primary, its role is {role}")))
}
