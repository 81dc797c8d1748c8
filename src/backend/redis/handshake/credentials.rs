//! Who we are to a server, and the functions of the program that say so, or who the server is.

use std::fmt;
use std::future::Future;
use std::hash::{Hash, Hasher};
use std::pin::Pin;
use std::sync::Arc;

use crate::error::{Error, Result, is_wrong_password};

/// Who we are to the server.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Credentials {
    /// No authentication.
    None,
    /// The same for each connection.
    Fixed(Login),
    /// Asked for before each connection.
    Dynamic(Provider),
}

impl Credentials {
    /// Who we are on the next connection.
    pub async fn login(&self) -> Result<Option<Login>> {
        match self {
            Credentials::None => Ok(None),
            Credentials::Fixed(login) => Ok(Some(login.clone())),
            Credentials::Dynamic(provider) => provider.0.call(None).await,
        }
    }

    /// What it means that Redis has refused them with `error`. Those that a function gave may have been replaced
    /// just now. [`Error::Credentials`] is transient, so the function is asked again.
    pub fn refused(&self, error: Error) -> Error {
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

/// A user's password; without a user, the password of the server.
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
            Credentials::Dynamic(_) => "Asked(…)",
        })
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(…)")
    }
}

/// A function of the program that is asked when a connection is made: for credentials, or whether a
/// certificate is that of the server. Equal only to itself and its clones.
#[derive(Clone)]
pub struct Provider(pub Arc<dyn Callback>);

/// What a server has shown to prove who it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown {
    /// Its name, as the settings have it.
    pub host: String,
    /// Its certificate and those that it shows with it, in DER, one after the other.
    pub certificates: Vec<u8>,
}

/// What a [`Provider`] does.
pub trait Callback: Send + Sync {
    /// The credentials to use now; `None` for no authentication. With a certificate, an error says why it
    /// is not that of the server.
    fn call(
        &self,
        shown: Option<Shown>,
    ) -> Pin<Box<dyn Future<Output = Result<Option<Login>>> + Send>>;

    /// Providers with the same identity give the same answers.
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
