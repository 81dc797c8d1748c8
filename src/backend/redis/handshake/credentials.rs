//! [`Credentials`]: where the login for each new connection comes from.

use std::fmt;

use super::login::{Login, into_transient};
use super::provider::Provider;
use super::refresh::RefreshableLogin;
use crate::error::Result;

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

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Credentials::None => "None",
            Credentials::Fixed(_) => "Fixed(…)",
            Credentials::Dynamic(_) => "Dynamic(…)",
        })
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
