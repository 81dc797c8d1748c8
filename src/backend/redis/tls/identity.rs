//! The client certificate for mutual TLS.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;

/// The client certificate, if any. Records whether a server requested one, because before TLS 1.3
/// no alert says that a missing certificate ended the handshake.
#[derive(Debug, Default)]
pub struct Identity {
    certificate: Option<Arc<CertifiedKey>>,
    was_requested: AtomicBool,
}

impl Identity {
    /// Creates an identity with an optional client certificate.
    pub fn new(certificate: Option<CertifiedKey>) -> Self {
        Identity { certificate: certificate.map(Arc::new), was_requested: AtomicBool::new(false) }
    }

    /// Whether a server requested a client certificate and none is configured.
    pub fn is_missing(&self) -> bool {
        self.certificate.is_none() && self.was_requested.load(Ordering::Relaxed)
    }
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.was_requested.store(true, Ordering::Relaxed);
        self.certificate.clone()
    }

    /// Always true, because rustls would otherwise not call `resolve`.
    fn has_certs(&self) -> bool {
        true
    }
}
