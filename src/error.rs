//! The error type, with its stable codes and its messages.
//!
//! A busy lock is a result, never an error. An error means that the outcome is unknown, that
//! nothing was sent, or that Redis rejected the request.

use std::io;
use std::time::Duration;

use crate::lock_mode::LockMode;

/// The result of a backend operation.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a call failed. [`Error::code`] is stable; the message is not.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Error {
    /// Nothing was sent, because there is no connection or the server is overloaded. Retrying is safe.
    #[error("{}", .0.describe("cannot reach Redis"))]
    Unreachable(Cause),

    /// A request was sent and no reply arrived. It may or may not have executed.
    #[error("{}", .0.describe("no reply from Redis, so the outcome is unknown"))]
    Unknown(Cause),

    /// The server's TLS certificate could not be verified. Not retried.
    #[error("cannot verify the Redis server: {0}")]
    Untrusted(Cause),

    /// The server rejected the TLS handshake: it requires a client certificate or another TLS
    /// version. Not retried.
    #[error("Redis rejected the TLS connection: {0}")]
    TlsRejected(Cause),

    /// The server requires TLS, and the settings do not enable it. Not retried.
    #[error("Redis requires TLS: {0}")]
    TlsRequired(Cause),

    /// The server does not speak the Redis protocol. Not retried.
    #[error("the server is not Redis: {0}")]
    NotRedis(Cause),

    /// Redis replied with an error.
    #[error("{code} {message}{}", remedy(code))]
    Redis {
        /// The first word of the reply: `NOPERM`, `READONLY`, `WRONGTYPE`, …
        code: String,
        /// The rest of the reply.
        message: String,
    },

    /// Redis rejected credentials, but the next connection may succeed: a provider function or a
    /// client may have new ones, or the server may only have failed to check them.
    #[error("{code} {message}{}", remedy(code))]
    Credentials {
        /// The first word of the reply: `WRONGPASS` or `ERR`.
        code: String,
        /// The rest of the reply.
        message: String,
    },

    /// Authentication with a sentinel failed.
    #[error(
        "{code} {message} (reported by a sentinel: check sentinelUsername and sentinelPassword)"
    )]
    Sentinel {
        /// The first word of the reply.
        code: String,
        /// The rest of the reply.
        message: String,
    },

    /// The backend lacks a command or the queue that the operation needs.
    #[error("not supported by this Redis setup: {0}")]
    Unsupported(Cause),

    /// The operation executed, but too few replicas acknowledged it, so a failover could lose it.
    #[error("{got} of {wanted} replicas acknowledged the write: {cause}")]
    NotReplicated {
        /// The required number of acknowledgements.
        wanted: u32,
        /// The number of acknowledgements received.
        got: u32,
        /// Why the others are missing.
        cause: Cause,
    },

    /// The keys of an atomic multi-lock are in different Cluster hash slots.
    #[error("these locks are in different Cluster hash slots: give their names the same {{tag}}")]
    CrossSlot,

    /// The lock is held or awaited with a different number of permits. Contains the mode in use.
    #[error(
        "the lock is in use {0}: request it in the same way, or set mixedPermits to take turns"
    )]
    Permits(LockMode),

    /// The application has closed the connection.
    #[error("the connection was closed")]
    Closed,

    /// The connection settings are invalid. Contains the reason.
    #[error("{0}")]
    Settings(String),
}

impl Error {
    /// This error as it applies to another operation that was not sent because of it, and whose
    /// outcome is therefore known.
    pub fn for_unsent(self) -> Self {
        match self {
            Error::Unknown(cause) => Error::Unreachable(cause),
            error => error,
        }
    }

    /// The stable name of this error, the `code` of a `LockError`.
    pub fn code(&self) -> &'static str {
        match self {
            Error::Unreachable(_)
            | Error::Untrusted(_)
            | Error::TlsRejected(_)
            | Error::TlsRequired(_)
            | Error::NotRedis(_) => "ERR_LOCK_UNREACHABLE",
            Error::Unknown(_) => "ERR_LOCK_UNKNOWN",
            Error::Redis { .. } | Error::Credentials { .. } | Error::Sentinel { .. } => {
                "ERR_LOCK_REDIS"
            }
            Error::CrossSlot => "ERR_LOCK_CROSS_SLOT",
            Error::Permits(_) => "ERR_LOCK_PERMITS",
            Error::Unsupported(_) => "ERR_LOCK_UNSUPPORTED",
            Error::NotReplicated { .. } => "ERR_LOCK_NOT_REPLICATED",
            Error::Closed => "ERR_LOCK_CLOSED",
            Error::Settings(_) => "ERR_INVALID_ARG_VALUE",
        }
    }

    /// The first word of the error reply, if Redis sent one.
    pub fn redis_code(&self) -> Option<&str> {
        match self {
            Error::Redis { code, .. }
            | Error::Credentials { code, .. }
            | Error::Sentinel { code, .. } => Some(code),
            _ => None,
        }
    }

    /// Whether no Redis was reached, for whatever reason.
    pub fn is_unreachable(&self) -> bool {
        self.code() == "ERR_LOCK_UNREACHABLE"
    }

    /// Whether the server rejected the client's credentials or address.
    pub fn is_auth_failure(&self) -> bool {
        match self {
            Error::Redis { code, message } => {
                matches!(&**code, "NOAUTH" | "DENIED") || is_wrong_password(code, message)
            }
            Error::Credentials { .. } | Error::Sentinel { .. } => true,
            _ => false,
        }
    }

    /// Whether there was no usable connection, so that the error says nothing about the operation.
    pub fn is_connection_failure(&self) -> bool {
        self.is_transient() || self.is_unreachable() || self.is_auth_failure()
    }

    /// Whether a Cluster node rejected a script because of its hash slot, and would for any key in
    /// it.
    pub fn affects_whole_slot(&self) -> bool {
        matches!(self.redis_code(), Some("MOVED" | "CLUSTERDOWN"))
    }

    /// Whether connecting or waiting for the reply timed out.
    pub fn is_timeout(&self) -> bool {
        match self {
            Error::Unreachable(cause) | Error::Unknown(cause) => cause.code == Some("ETIMEDOUT"),
            _ => false,
        }
    }

    /// Whether the operation was not sent because the server is behind with earlier ones.
    pub fn is_overload(&self) -> bool {
        matches!(self, Error::Unreachable(Cause { kind: CauseKind::Overload, .. }))
    }

    /// How long the failed operation had waited in the process while the server was replying to
    /// others. That time was no outage.
    pub fn queued_for(&self) -> Duration {
        match self {
            Error::Unreachable(cause) | Error::Unknown(cause) => {
                Duration::from_millis(cause.queued_millis.into())
            }
            _ => Duration::ZERO,
        }
    }

    /// Whether the failed operation did or may have executed.
    pub fn may_have_executed(&self) -> bool {
        matches!(self, Error::Unknown(_) | Error::NotReplicated { .. })
    }

    /// Whether the connection itself is gone, so that operations on any key would fail in the same way.
    pub fn is_connection_lost(&self) -> bool {
        self.is_unreachable() || self.is_auth_failure() || matches!(self, Error::Unknown(_))
    }

    /// Whether the same operation may succeed shortly: the connection is down, the server is
    /// loading its data, a Cluster is being reconfigured, or a provider may return new credentials.
    pub fn is_transient(&self) -> bool {
        match self {
            Error::Unreachable(_) | Error::Unknown(_) | Error::Credentials { .. } => true,
            Error::Redis { code, .. } => {
                matches!(&**code, "LOADING" | "MASTERDOWN" | "CLUSTERDOWN" | "TRYAGAIN")
            }
            Error::Untrusted(_)
            | Error::TlsRejected(_)
            | Error::TlsRequired(_)
            | Error::NotRedis(_)
            | Error::Sentinel { .. }
            | Error::CrossSlot
            | Error::Permits(_)
            | Error::Unsupported(_)
            | Error::NotReplicated { .. }
            | Error::Closed
            | Error::Settings(_) => false,
        }
    }

    /// Whether the key holds a value that is not a lock.
    pub fn is_wrong_type(&self) -> bool {
        self.redis_code() == Some("WRONGTYPE")
    }

    /// Whether waiters and background tasks should retry: the error is
    /// [transient](Self::is_transient), or the server is busy or rejects writes for now (out of
    /// memory, a replica, too few replicas, cannot save). A call's first attempt reports the latter
    /// errors at once.
    pub fn is_retryable(&self) -> bool {
        let codes = ["BUSY", "OOM", "READONLY", "NOREPLICAS", "MISCONF"];
        self.is_transient() || self.redis_code().is_some_and(|code| codes.contains(&code))
    }

    /// Whether a call that has failed may succeed later without a change of its settings.
    pub fn is_outage(&self) -> bool {
        self.is_retryable() || self.may_have_executed()
    }
}

/// Whether this error reply means a wrong user name or password.
pub fn is_wrong_password(code: &str, message: &str) -> bool {
    // Redis before 6 has no code for it.
    code == "WRONGPASS" || code == "ERR" && message.eq_ignore_ascii_case("invalid password")
}

/// The remedy to append to an error reply that does not include one.
fn remedy(code: &str) -> &'static str {
    match code {
        "NOAUTH" => " (the server requires a password: pass it in the URL or the settings)",
        "WRONGPASS" => " (check the user and the password)",
        "NOPERM" => " (docs/connections.md lists the ACL permissions that a user needs)",
        "LOADING" => " (raise connectTimeout to wait until the server has loaded its data)",
        "READONLY" | "MASTERDOWN" => " (connect to the primary: this is a replica)",
        "MISCONF" => " (no lock can be acquired until the server can save its data again)",
        "OOM" => " (the server is out of memory: free memory, or raise its maxmemory)",
        "CLUSTERDOWN" => " (slots of the Cluster have no primary: see CLUSTER INFO)",
        "CROSSSLOT" => {
            " (a lock uses several keys with the same {tag}, which must be in one hash slot)"
        }
        _ => "",
    }
}

/// The underlying cause of an error, as plain data.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Cause {
    /// Node's code for a system error (`ECONNREFUSED`), if there is one.
    pub code: Option<&'static str>,
    /// A description for people.
    pub message: String,
    /// Whether it is an outage.
    pub kind: CauseKind,
    /// See [`Error::queued_for`]. A `Duration` would enlarge every result.
    pub queued_millis: u32,
}

/// The kinds of [`Cause`]. All have the error codes of an outage, although Redis may be healthy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CauseKind {
    /// Redis or the network has failed.
    Outage,
    /// The failover grace period.
    GracePeriod,
    /// Redis is behind with earlier requests.
    Overload,
}

impl Cause {
    /// A cause without a code.
    pub fn new(message: impl Into<String>) -> Self {
        Cause { code: None, message: message.into(), kind: CauseKind::Outage, queued_millis: 0 }
    }

    /// The other side closed the connection.
    pub fn closed_by_server() -> Self {
        Cause { code: Some("ECONNRESET"), ..Cause::new("the server closed the connection") }
    }

    /// A timeout. The message is "`what` within `waited` ms".
    pub fn timeout(what: &str, waited: Duration) -> Self {
        let message = format!("{what} within {} ms", waited.as_millis());
        Cause { code: Some("ETIMEDOUT"), ..Cause::new(message) }
    }

    /// The overload of a server, for a call that has `waited` this long without being sent.
    pub fn overload(waited: Duration) -> Self {
        let message = format!(
            "Redis is overloaded: the call waited {} ms behind earlier requests of this process, and \
             was not sent; lower the load, or raise the timeout",
            waited.as_millis()
        );
        Cause { code: Some("ETIMEDOUT"), kind: CauseKind::Overload, ..Cause::new(message) }
    }

    /// The failover grace period, of which `left` remains.
    pub fn grace_period(left: Duration) -> Self {
        let message = format!(
            "no lock is granted for another {} ms: Redis failed over or restarted, and the grace \
             period of failoverSettleTime has not ended",
            left.as_millis()
        );
        Cause { kind: CauseKind::GracePeriod, ..Cause::new(message) }
    }

    /// The grace period in which Sentinel promotes a replica.
    pub fn promotion() -> Self {
        let message =
            "no lock is granted while Sentinel promotes a replica, for two seconds at most";
        Cause { kind: CauseKind::GracePeriod, ..Cause::new(message) }
    }

    /// Sets [`Error::queued_for`].
    pub fn set_queued_for(&mut self, time: Duration) {
        self.queued_millis = time.as_millis().try_into().unwrap_or(u32::MAX);
    }

    /// The message of an error with this cause. It starts with `outage`, unless there is none.
    fn describe(&self, outage: &str) -> String {
        if self.kind == CauseKind::Outage { format!("{outage}: {self}") } else { self.to_string() }
    }
}

impl std::fmt::Display for Cause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<&io::Error> for Cause {
    fn from(error: &io::Error) -> Self {
        // The message of rustls for this error is advice for Rust programmers.
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return Cause::closed_by_server();
        }
        let code = node_code(error.kind()).or_else(|| exhaustion_code(error.raw_os_error()?));
        Cause { code, ..Cause::new(error.to_string()) }
    }
}

/// Node's code for an I/O error.
fn node_code(kind: io::ErrorKind) -> Option<&'static str> {
    Some(match kind {
        io::ErrorKind::ConnectionRefused => "ECONNREFUSED",
        io::ErrorKind::ConnectionReset => "ECONNRESET",
        io::ErrorKind::ConnectionAborted => "ECONNABORTED",
        io::ErrorKind::BrokenPipe => "EPIPE",
        io::ErrorKind::NotFound => "ENOENT",
        io::ErrorKind::PermissionDenied => "EACCES",
        io::ErrorKind::TimedOut => "ETIMEDOUT",
        io::ErrorKind::HostUnreachable => "EHOSTUNREACH",
        io::ErrorKind::NetworkUnreachable => "ENETUNREACH",
        _ => return None,
    })
}

/// Node's code for resource exhaustion, which `io::ErrorKind` does not distinguish.
#[cfg(unix)]
fn exhaustion_code(number: i32) -> Option<&'static str> {
    Some(match number {
        libc::EMFILE => "EMFILE",
        libc::ENFILE => "ENFILE",
        libc::EAGAIN => "EAGAIN",
        libc::ENOMEM => "ENOMEM",
        libc::ENOBUFS => "ENOBUFS",
        libc::EADDRNOTAVAIL => "EADDRNOTAVAIL",
        _ => return None,
    })
}

#[cfg(not(unix))]
fn exhaustion_code(_: i32) -> Option<&'static str> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_is_one_line_with_the_cause() {
        let refused = Cause::from(&io::Error::from(io::ErrorKind::ConnectionRefused));
        let texts = [
            Error::Unreachable(refused.clone()).to_string(),
            Error::Unknown(refused).to_string(),
            Error::Redis { code: "NOPERM".into(), message: "no".into() }.to_string(),
        ];

        assert_eq!(
            texts,
            [
                "cannot reach Redis: connection refused",
                "no reply from Redis, so the outcome is unknown: connection refused",
                "NOPERM no (docs/connections.md lists the ACL permissions that a user needs)",
            ]
        );
    }

    #[test]
    fn loading_is_transient_and_a_denied_permission_is_not() {
        let redis = |code: &str| Error::Redis { code: code.into(), message: String::new() };

        assert!(redis("LOADING").is_transient());
        assert!(!redis("NOPERM").is_transient());
        assert!(!redis("NOPERM").is_retryable());
        assert!(!redis("WRONGPASS").is_transient());
        let (code, message) = ("WRONGPASS".into(), String::new());
        assert!(Error::Credentials { code, message }.is_transient());
        assert!(!Error::Untrusted(Cause::new("expired")).is_transient());
    }
}
