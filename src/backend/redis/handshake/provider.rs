//! The application's callbacks that supply a login or verify a server's certificate.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::pin::Pin;
use std::sync::Arc;

use super::login::Login;
use crate::error::Result;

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
