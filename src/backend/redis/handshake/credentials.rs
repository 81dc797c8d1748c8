//! Credentials, and the application callbacks that supply credentials or verify a server's
//! certificate.

use std::fmt;
use std::future::Future;
use std::hash::{Hash, Hasher};
use std::pin::Pin;
use std::sync::Arc;

use super::refresh::RefreshableLogin;
use crate::error::{Error, Result, is_wrong_password};

/// How to authenticate to a server.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Credentials {
    /// No authentication.
    None,
    /// The same credentials for every connection, until they are refused and a client has new ones.
    Fixed(RefreshableLogin),
    /// Credentials that a provider returns before each connection.
    Dynamic(Provider),
}

impl Credentials {
    /// Opens a connection by running `open` with the current login. It may run again with a
    /// refreshed password.
    pub async fn connect<T, F: Future<Output = Result<T>>>(
        &self,
        open: impl Fn(Option<Login>) -> F,
    ) -> Result<T> {
        match self {
            Credentials::None => open(None).await,
            Credentials::Fixed(login) => login.connect(|login| open(Some(login))).await,
            Credentials::Dynamic(provider) => {
                let login = provider.0.call(None).await?;
                open(login).await.map_err(into_transient)
            }
        }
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

/// The arguments of `AUTH`. Without a username, the password is the server's `requirepass`.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Login {
    /// The ACL user.
    pub username: Option<String>,
    /// The password.
    pub password: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Credentials::None => "None",
            Credentials::Fixed(_) => "Fixed(…)",
            Credentials::Dynamic(_) => "Dynamic(…)",
        })
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(…)")
    }
}

/// An application callback that runs while connecting: a credentials provider, the reader of a
/// client's password, or `checkServerIdentity`. Providers are compared by
/// [identity](Callback::identity).
#[derive(Clone)]
pub struct Provider(pub Arc<dyn Callback>);

/// The certificate chain that a server presented.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCertificate {
    /// The expected host name, from the settings.
    pub host: String,
    /// The server's certificate and its intermediates, as concatenated DER.
    pub certificates: Vec<u8>,
}

/// The result of a [`Callback`].
pub type PendingLogin = Pin<Box<dyn Future<Output = Result<Option<Login>>> + Send>>;

/// The implementation of a [`Provider`].
pub trait Callback: Send + Sync {
    /// Without an argument, returns the current credentials, or `None` for no authentication. With
    /// a certificate chain, verifies it and returns an error if it does not belong to the server.
    fn call(&self, shown: Option<PeerCertificate>) -> PendingLogin;

    /// Identifies the callback. Providers with the same identity are interchangeable.
    fn identity(&self) -> (usize, u32);
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Provider(…)")
    }
}

impl PartialEq for Provider {
    fn eq(&self, other: &Self) -> bool {
        self.0.identity() == other.0.identity()
    }
}

impl Eq for Provider {}

impl Hash for Provider {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.identity().hash(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_never_printed() {
        let login = Login { username: Some("ann".into()), password: "s3cret".into() };

        let printed = format!("{login:?} {:?}", Credentials::Fixed(login.clone().into()));

        assert!(!printed.contains("s3cret"), "{printed}");
    }
}
