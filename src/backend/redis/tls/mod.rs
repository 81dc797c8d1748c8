//! Encryption: Node's `tls` options turned into rustls's configuration.
//!
//! **Node reads what is said in Node's words, and Rust connects.** A renewal must not wait for the
//! event loop, so the connection is Rust's. But certificates and keys come in more forms than one
//! would write a reader for, and programs rely on all of them. So `lib/tls/` lets Node read them,
//! and passes on plain PEM. It also says what is wrong in words of its own, because errors of
//! OpenSSL and rustls may hold a part of the key.
//!
//! **A server is trusted by Node's rules.** webpki builds and checks the chain. It refuses
//! certificates that Node takes and that many instructions for Redis lead to: of version 1 of
//! X.509, without alternative names, or marked as an authority's. So `src/backend/redis/tls/` reads
//! names, dates and uses itself, and checks such a certificate only against its direct issuer.
//! Tests connect with Node and with dist-lock, and compare.
//!
//! **The platform's authorities count, too, but last.** Node has a list of its own, and slim images
//! have nothing else. The platform's list may have a private authority, and takes many files to
//! read: only a server for which nobody else vouches is worth that.

use std::fmt;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, SupportedProtocolVersion, version};

use super::handshake::credentials::Provider;
use crate::error::{Error, Result};
use authorities::Authorities;
use certificate::Certificate;
use verifier::{Trust, Verifier};

pub mod authorities;
mod certificate;
mod der;
mod identity;
mod name;
mod refusal;
mod verifier;

pub use identity::Identity;
pub use refusal::{is_premature, reason};

/// The options of Node's `tls.connect` that are honoured; the facade refuses the others.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct TlsSettings {
    /// PEM texts of the authorities to trust.
    pub ca: Vec<String>,
    /// The [number](authorities::remember) of the list of those that Node trusts by default, if it
    /// counts.
    pub default_ca: Option<usize>,
    /// Whether to trust those of the platform, too.
    pub platform_ca: bool,
    /// Whether a chain may end at any authority in `ca`, and not only at one that signed itself.
    pub partial_chain: bool,
    /// PEM text of our certificate and those that lead to its authority.
    pub cert: Option<String>,
    /// PEM text of the private key of `cert`.
    pub key: Option<String>,
    /// The name the server must prove, if it is not the host's.
    pub servername: Option<String>,
    /// Says whether a certificate is that of the server, in place of the rules for its name.
    pub judge: Option<Provider>,
    /// Accept whatever the server shows.
    pub accept_any: bool,
    /// The lowest version of TLS to speak.
    pub min_version: Option<Version>,
    /// The highest version of TLS to speak.
    pub max_version: Option<Version>,
}

/// A version of TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Version {
    /// TLS 1.2.
    Tls12,
    /// TLS 1.3.
    Tls13,
}

impl fmt::Debug for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsSettings").field("servername", &self.servername).finish_non_exhaustive()
    }
}

impl TlsSettings {
    /// The configuration of a client, and who it says we are; an error names the option that cannot
    /// be used.
    pub fn client_config(&self) -> Result<(ClientConfig, Arc<Identity>)> {
        let provider = Arc::new(ring::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let is_judged = self.judge.is_some();
        let verifier = Verifier { algorithms, trust: self.trust()?, is_judged };
        let identity = Arc::new(Identity::new(self.identity(&provider)?));
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&self.versions()?)
            .map_err(|error| invalid("minVersion", error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(identity.clone());
        // Like Node: a server that keeps no sessions may refuse one that is resumed, and who resumes one looks at no
        // certificate.
        config.resumption = Resumption::disabled();
        Ok((config, identity))
    }

    fn versions(&self) -> Result<Vec<&'static SupportedProtocolVersion>> {
        let (min, max) = (self.min_version, self.max_version);
        let versions: Vec<_> =
            [(Version::Tls13, &version::TLS13), (Version::Tls12, &version::TLS12)]
                .into_iter()
                .filter(|(version, _)| min.is_none_or(|min| *version >= min))
                .filter(|(version, _)| max.is_none_or(|max| *version <= max))
                .map(|(_, supported)| supported)
                .collect();
        if versions.is_empty() {
            Err(invalid("minVersion", "it is above `maxVersion`"))
        } else {
            Ok(versions)
        }
    }

    fn trust(&self) -> Result<Trust> {
        if self.accept_any {
            return Ok(Trust::Anybody);
        }
        let mut given = Vec::new();
        for ca in &self.ca {
            given.extend(certificates("ca", ca)?);
        }
        Ok(Trust::Authorities {
            given: Authorities::new(move || given, self.partial_chain),
            default: self.default_ca.and_then(authorities::known),
            of_platform: self.platform_ca,
        })
    }

    fn identity(&self, provider: &CryptoProvider) -> Result<Option<CertifiedKey>> {
        let (cert, key) = match (&self.cert, &self.key) {
            (None, None) => return Ok(None),
            (Some(cert), Some(key)) => (cert, key),
            _ => {
                let reason = "`cert` and `key` belong together, one of them is missing";
                return Err(invalid("cert", reason));
            }
        };
        let chain = certificates("cert", cert)?;
        // The errors of what reads PEM repeat the line at fault, which may be the key.
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| invalid("key", "it is not a PEM private key"))?;
        let key = provider.key_provider.load_private_key(key).map_err(|_| {
            invalid(
                "key",
                "its key type is not supported: use RSA with 2048, 3072 or 4096 bits and the exponent 65537, ECDSA with P-256 or P-384, or Ed25519",
            )
        })?;
        let ours = Certificate::read(&chain[0]).ok_or_else(|| invalid("cert", "it is damaged"))?;
        if key.public_key().is_some_and(|key| key != ours.public_key()) {
            return Err(invalid("key", "it does not match the certificate in `cert`"));
        }
        Ok(Some(CertifiedKey::new(chain, key)))
    }
}

fn certificates(option: &str, pem: &str) -> Result<Vec<CertificateDer<'static>>> {
    let all: std::result::Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) => Err(invalid(option, "it holds no PEM certificate")),
        Err(_) => Err(invalid(option, "its PEM is damaged")),
    }
}

fn invalid(option: &str, reason: impl fmt::Display) -> Error {
    Error::Settings(format!("the TLS option `{option}` cannot be used: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(settings: TlsSettings) -> String {
        settings.client_config().expect_err("it was accepted").to_string()
    }

    #[test]
    fn an_option_that_cannot_be_used_is_named() {
        let ca = TlsSettings { ca: vec!["no certificate".into()], ..Default::default() };
        let cert = TlsSettings { cert: Some(String::new()), ..Default::default() };
        let versions = TlsSettings {
            min_version: Some(Version::Tls13),
            max_version: Some(Version::Tls12),
            ..Default::default()
        };

        assert_eq!(
            [refusal(ca), refusal(cert), refusal(versions)],
            [
                "the TLS option `ca` cannot be used: it holds no PEM certificate",
                "the TLS option `cert` cannot be used: `cert` and `key` belong together, one of them is missing",
                "the TLS option `minVersion` cannot be used: it is above `maxVersion`",
            ]
        );
    }
}
