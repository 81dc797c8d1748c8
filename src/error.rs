//! Everything that can go wrong, and all its wording, in one place.
//!
//! That a lock is taken is an answer, never an error; an error means that nothing was learned or
//! that Redis said no.

use std::io;
use std::time::Duration;

use crate::lock_mode::LockMode;

/// The result of everything that asks a backend.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a call could not be answered. [`Error::code`] is stable, the text is not.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Error {
    /// Nothing was sent: there is no connection. Trying again is safe.
    #[error("cannot reach Redis: {0}")]
    Unreachable(Cause),

    /// Something was sent and no answer came: it may have been carried out or not.
    #[error("no answer from Redis, the outcome is unknown: {0}")]
    Unknown(Cause),

    /// The server could not prove who it is; trying again would not help.
    #[error("cannot trust Redis: {0}")]
    Untrusted(Cause),

    /// The server ended the encrypted connection: it wants a client certificate, or another version
    /// of TLS. Trying again would not help.
    #[error("Redis refuses the encrypted connection: {0}")]
    TlsRejected(Cause),

    /// The server expects encryption, and the settings ask for none. Trying again would not help.
    #[error("Redis expects an encrypted connection: {0}")]
    TlsRequired(Cause),

    /// Something else than Redis listens there. Trying again would not help.
    #[error("this is no Redis: {0}")]
    NotRedis(Cause),

    /// Redis answered with an error.
    #[error("{code} {message}{}", remedy(code))]
    Redis {
        /// The first word of the answer: `NOPERM`, `READONLY`, `WRONGTYPE`, …
        code: String,
        /// The rest of the answer.
        message: String,
    },

    /// Redis refused credentials that came from a function, which may return others for the next
    /// connection.
    #[error("{code} {message}{}", remedy(code))]
    Credentials {
        /// The first word of the answer: `WRONGPASS`, or `ERR` before Redis 6.
        code: String,
        /// The rest of the answer.
        message: String,
    },

    /// A sentinel does not let us in.
    #[error("{code} {message} (a sentinel says so: check sentinelUsername and sentinelPassword)")]
    Sentinel {
        /// The first word of the answer.
        code: String,
        /// The rest of the answer.
        message: String,
    },

    /// The store lacks something that the step needs: a command, or a queue.
    #[error("this Redis does not support it: {0}")]
    Unsupported(Cause),

    /// The step was carried out, but is not proven to survive the primary: too few replicas have
    /// it.
    #[error("{got} of {wanted} replicas have it: {cause}")]
    NotReplicated {
        /// How many replicas should have it.
        wanted: u32,
        /// How many do, as far as is known.
        got: u32,
        /// Why there are no more.
        cause: Cause,
    },

    /// Locks that were to be acquired at once lie in different slots of a Cluster.
    #[error("these locks lie in different slots of the Cluster: give their names the same {{tag}}")]
    CrossSlot,

    /// Others share the lock, or wait to, with another number of permits: this one.
    #[error("the lock is shared: {}", described(.0))]
    Permits(LockMode),

    /// The program has closed the connection.
    #[error("the connection was closed")]
    Closed,

    /// The settings of a connection cannot be used, with the reason.
    #[error("{0}")]
    Settings(String),
}

impl Error {
    /// Another server took over, and no lock is granted for the time that is `left`.
    pub fn grace_period(left: Duration) -> Self {
        let left = left.as_millis();
        let message = format!("another server took over; no lock is granted for {left} ms more");
        Error::Unreachable(Cause::new(message))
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

    /// The first word of what Redis answered, if it answered.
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

    /// Whether this is how a server refuses whoever connects.
    pub fn is_auth_failure(&self) -> bool {
        match self {
            Error::Redis { code, message } | Error::Credentials { code, message } => {
                matches!(&**code, "NOAUTH" | "DENIED") || is_wrong_password(code, message)
            }
            Error::Sentinel { .. } => true,
            _ => false,
        }
    }

    /// Whether there was no connection of any use, so that this says nothing about what was asked.
    pub fn is_connection_failure(&self) -> bool {
        self.is_transient() || self.is_unreachable() || self.is_auth_failure()
    }

    /// Whether a Cluster node refused a script because of its slot, and so would for any key there.
    pub fn affects_whole_slot(&self) -> bool {
        matches!(self.redis_code(), Some("MOVED" | "CLUSTERDOWN"))
    }

    /// Whether all that is known is that there was no answer in time.
    pub fn is_timeout(&self) -> bool {
        match self {
            Error::Unreachable(cause) | Error::Unknown(cause) => cause.code == Some("ETIMEDOUT"),
            _ => false,
        }
    }

    /// Whether the step that failed was, or may have been, carried out.
    pub fn may_have_executed(&self) -> bool {
        matches!(self, Error::Unknown(_) | Error::NotReplicated { .. })
    }

    /// Whether the same step may succeed a moment later: there was no connection, it broke, the
    /// server is still reading its data, a Cluster is changing, or a function may give other
    /// credentials.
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

    /// Whether the key holds something that is no lock.
    pub fn is_wrong_type(&self) -> bool {
        self.redis_code() == Some("WRONGTYPE")
    }

    /// Whether to go on waiting, or in the background, though a caller that asks for the first time is
    /// told: the error is [transient](Self::is_transient), or the server is busy or does not write for
    /// now, because it is full, is a replica, has too few replicas or cannot save its data.
    pub fn is_retryable(&self) -> bool {
        let codes = ["BUSY", "OOM", "READONLY", "NOREPLICAS", "MISCONF"];
        self.is_transient() || self.redis_code().is_some_and(|code| codes.contains(&code))
    }
}

/// Whether the server says with this that the user or the password is wrong.
pub fn is_wrong_password(code: &str, message: &str) -> bool {
    // Redis before 6 has no code for it.
    code == "WRONGPASS" || code == "ERR" && message == "invalid password"
}

/// What to do about an answer that does not say so itself.
fn remedy(code: &str) -> &'static str {
    match code {
        "NOAUTH" => " (the server has a password: pass it in the URL or the settings)",
        "WRONGPASS" => " (check the user and the password)",
        "NOPERM" => " (docs/connections.md lists the ACL permissions that a user needs)",
        "LOADING" => " (a longer connectTimeout waits until it has read its data)",
        "READONLY" | "MASTERDOWN" => " (connect to the primary: this is a replica)",
        "MISCONF" => " (no lock can be taken before the server can save its data again)",
        "OOM" => " (the server is full: free memory, or raise its maxmemory)",
        "CLUSTERDOWN" => " (slots of the Cluster have no primary: see CLUSTER INFO)",
        "CROSSSLOT" => {
            " (a lock takes several keys with the same {tag}, which must lie in one slot)"
        }
        _ => "",
    }
}

fn described(sharing: &LockMode) -> String {
    match sharing {
        LockMode::Permits(permits) => format!("its holders say that there are {permits} permits"),
        _ => "its holders set no limit".into(),
    }
}

/// The reason underneath an error, as plain data.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Cause {
    /// The name the operating system and Node give it (`ECONNREFUSED`), where there is one.
    pub code: Option<&'static str>,
    /// What happened, in words.
    pub message: String,
}

impl Cause {
    /// A reason without a code.
    pub fn new(message: impl Into<String>) -> Self {
        Cause { code: None, message: message.into() }
    }

    /// The other side closed the connection.
    pub fn closed_by_server() -> Self {
        Cause { code: Some("ECONNRESET"), message: "the server hung up".into() }
    }

    /// No answer came within `waited`.
    pub fn timeout(what: &str, waited: Duration) -> Self {
        let message = format!("{what} within {} ms", waited.as_millis());
        Cause { code: Some("ETIMEDOUT"), message }
    }
}

impl std::fmt::Display for Cause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<&io::Error> for Cause {
    fn from(error: &io::Error) -> Self {
        // With TLS, its text is advice for programmers of Rust.
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return Cause::closed_by_server();
        }
        let code = name_of(error.kind()).or_else(|| name_of_shortage(error.raw_os_error()?));
        Cause { code, message: error.to_string() }
    }
}

/// Node's name for an I/O error.
fn name_of(kind: io::ErrorKind) -> Option<&'static str> {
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

/// Node's name for what the system has too little of, which has no kind of its own.
#[cfg(unix)]
fn name_of_shortage(number: i32) -> Option<&'static str> {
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
fn name_of_shortage(_: i32) -> Option<&'static str> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_error_reads_as_one_line_that_names_its_reason() {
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
                "no answer from Redis, the outcome is unknown: connection refused",
                "NOPERM no (docs/connections.md lists the ACL permissions that a user needs)",
            ]
        );
    }

    #[test]
    fn a_refusal_is_final_and_a_server_that_is_loading_is_not() {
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
