//! Credentials, and the application callbacks that supply credentials or verify a server's
//! certificate.

use std::fmt;
use std::future::Future;
use std::hash::{Hash, Hasher};
use std::pin::Pin;
use std::sync::Arc;

use crate::error::{Error, Result, is_wrong_password};

/// How to authenticate to a server.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Credentials {
    /// No authentication.
    None,
    /// The same credentials for every connection.
    Fixed(Login),
    /// Credentials that a provider returns before each connection.
    Dynamic(Provider),
}

impl Credentials {
    /// The credentials for the next connection.
    pub async fn login(&self) -> Result<Option<Login>> {
        match self {
            Credentials::None => Ok(None),
            Credentials::Fixed(login) => Ok(Some(login.clone())),
            Credentials::Dynamic(provider) => provider.0.call(None).await,
        }
    }

    /// Maps an authentication failure with dynamic credentials to [`Error::Credentials`]. That
    /// error is transient, so the provider is called again: the credentials may just have been
    /// rotated.
    pub fn map_auth_error(&self, error: Error) -> Error {
        match (self, error) {
            (Credentials::Dynamic(_), Error::Redis { code, message })
                if code == "NOAUTH" || is_wrong_password(&code, &message) =>
            {
                Error::Credentials { code, message }
            }
            (_, error) => error,
        }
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

/// An application callback that runs for each new connection: a credentials provider or
/// `checkServerIdentity`. Providers are compared by [identity](Callback::identity).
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

/// The implementation of a [`Provider`].
pub trait Callback: Send + Sync {
    /// Without an argument, returns the current credentials, or `None` for no authentication. With
    /// a certificate chain, verifies it and returns an error if it does not belong to the server.
    fn call(
        &self,
        shown: Option<PeerCertificate>,
    ) -> Pin<Box<dyn Future<Output = Result<Option<Login>>> + Send>>;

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

        let printed = format!("{login:?} {:?}", Credentials::Fixed(login.clone()));

        assert!(!printed.contains("s3cret"), "{printed}");
    }
}
