//! A login, and the errors with which a server refuses one.

use std::fmt;

use crate::error::{Error, is_wrong_password};

/// The arguments of `AUTH`. Without a username, the password is the server's `requirepass`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Login {
    /// The ACL user.
    pub username: Option<String>,
    /// The password.
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(…)")
    }
}

/// Whether the server refused a login, and might accept another password.
pub(super) fn is_refusal(error: &Error) -> bool {
    match error {
        Error::Redis { code, message } => code == "NOAUTH" || is_wrong_password(code, message),
        error => matches!(error, Error::Credentials { .. }),
    }
}

/// Maps a refused login to [`Error::Credentials`]. That error is transient, so the provider is
/// called again: the credentials may just have been rotated.
pub(super) fn into_transient(error: Error) -> Error {
    match (is_refusal(&error), error) {
        (true, Error::Redis { code, message }) => Error::Credentials { code, message },
        (_, error) => error,
    }
}
