//! TLS: converts Node's `tls` options into a rustls configuration.
//!
//! **Node parses the options, and Rust connects.** A renewal must not wait for the event loop, so
//! Rust owns the connection. But applications rely on more certificate and key formats than are
//! worth reimplementing. So `lib/config/tls/` has Node parse them and passes on plain PEM. It also
//! writes its own error messages, because those of OpenSSL and rustls may contain part of the key.
//!
//! **Servers are verified by Node's rules.** webpki builds and checks the chain, but rejects
//! certificates that Node accepts and that many Redis tutorials produce: X.509 v1, or
//! marked as a CA. Such a certificate is verified only against its direct issuer. webpki also skips
//! restrictions that Node enforces, which `chain.rs` adds, and ignores common names. The tests
//! connect with both Node and dist-lock, and compare the results.
//!
//! **The platform's trust store is used last.** Node has its own CA list, and slim images have no
//! other. The platform's store may contain a private CA, but loading it reads many files. So it is
//! loaded only for a server that no other list trusts.

use std::fmt;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, SupportedProtocolVersion, version};

use super::handshake::provider::Provider;
use crate::error::{Error, Result};
use authorities::Authorities;
use verifier::{Trust, Verifier};

pub mod authorities;
mod certificate;
mod chain;
mod extensions;
mod identity;
mod name;
mod name_constraints;
mod refusal;
mod verifier;

pub use identity::Identity;
pub use refusal::{needs_platform_store, reason};

/// The supported options of Node's `tls.connect`. The JavaScript layer rejects the others.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct TlsSettings {
    /// The trusted CA certificates, as PEM.
    pub ca: Vec<String>,
    /// The [index](authorities::remember) of Node's default CA list, if that is trusted.
    pub default_ca: Option<usize>,
    /// Whether the platform's trust store is trusted too.
    pub platform_ca: bool,
    /// Whether a chain may end at any certificate in `ca`, not only at a self-signed one.
    pub partial_chain: bool,
    /// The client certificate and its intermediates, as PEM.
    pub cert: Option<String>,
    /// The private key of `cert`, as PEM.
    pub key: Option<String>,
    /// The name that the server's certificate must match, if it differs from the host.
    pub servername: Option<String>,
    /// The application's `checkServerIdentity`, which replaces host name verification.
    pub verify_identity: Option<Provider>,
    /// Whether to accept any server certificate (`rejectUnauthorized: false`).
    pub accept_any: bool,
    /// The minimum TLS version.
    pub min_version: Option<Version>,
    /// The maximum TLS version.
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
    /// Builds the rustls configuration and the client identity. An error names the invalid option.
    pub fn client_config(&self) -> Result<(ClientConfig, Arc<Identity>)> {
        let provider = Arc::new(crypto_provider());
        let algorithms = provider.signature_verification_algorithms;
        let has_identity_check = self.verify_identity.is_some();
        let verifier = Verifier { algorithms, trust: self.trust()?, has_identity_check };
        let identity = Arc::new(Identity::new(self.identity()?));
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&self.versions()?)
            .map_err(|error| invalid("minVersion", error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(identity.clone());
        // As in Node, sessions are not resumed. A server without a session cache may reject a
        // resumption, and a resumed session skips certificate verification.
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
            return Ok(Trust::AcceptAny);
        }
        let mut configured = Vec::new();
        for ca in &self.ca {
            configured.extend(certificates("ca", ca)?);
        }
        Ok(Trust::Authorities {
            configured: Authorities::new(move || configured, self.partial_chain),
            default: self.default_ca.and_then(authorities::registered),
            uses_platform: self.platform_ca,
        })
    }

    fn identity(&self) -> Result<Option<CertifiedKey>> {
        match (&self.cert, &self.key) {
            (None, None) => Ok(None),
            (Some(cert), Some(key)) => certified_key(cert, key, "cert", "key").map(Some),
            _ => Err(invalid("cert", "`cert` and `key` belong together, one of them is missing")),
        }
    }
}

/// Reads a client's certificate chain and private key from PEM. An error names the option that the
/// unusable one came from.
pub fn certified_key(
    cert: &str,
    key: &str,
    cert_option: &str,
    key_option: &str,
) -> Result<CertifiedKey> {
    let chain = certificates(cert_option, cert)?;
    // The PEM parser's errors quote the offending line, which may be part of the key.
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|_| invalid(key_option, "it is not a PEM private key"))?;
    let key = crypto_provider().key_provider.load_private_key(key).map_err(|_| {
        invalid(
            key_option,
            "the key is damaged, or its type is not supported: use RSA with 2048, 3072 or 4096 bits and the exponent 65537, ECDSA with P-256 or P-384, or Ed25519",
        )
    })?;
    // Node has matched the two already, so here their public keys can differ only in the encoding.
    match certificate::public_key(&chain[0]) {
        Some(certified) if key.public_key().is_none_or(|key| key == certified) => {
            Ok(CertifiedKey::new(chain, key))
        }
        _ => Err(invalid(
            cert_option,
            "the certificate is damaged, or its encoding is not supported",
        )),
    }
}

#[expect(
    deprecated,
    reason = "only aws-lc has post-quantum algorithms, but it compiles about 390 C and assembly files instead of 30"
)]
fn crypto_provider() -> CryptoProvider {
    use ring::kx_group::{SECP256R1, SECP384R1, X25519};
    // rustls offers P-384 first, which costs Redis over three times the CPU, or another round trip.
    CryptoProvider { kx_groups: vec![X25519, SECP256R1, SECP384R1], ..ring::default_provider() }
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
    Error::Settings(format!("The TLS option `{option}` cannot be used: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_of(settings: TlsSettings) -> String {
        settings.client_config().expect_err("it was accepted").to_string()
    }

    #[test]
    fn the_first_key_share_is_x25519_and_the_nist_curves_follow() {
        let (config, _) = TlsSettings::default().client_config().unwrap();
        let name = "localhost".try_into().unwrap();
        let mut hello = Vec::new();

        rustls::ClientConnection::new(config.into(), name).unwrap().write_tls(&mut hello).unwrap();

        // Each has its type and two lengths, and then X25519 (29), P-256 (23) or P-384 (24).
        let supported_groups = [0, 10, 0, 8, 0, 6, 0, 29, 0, 23, 0, 24];
        let key_share = [0, 51, 0, 38, 0, 36, 0, 29];
        for extension in [&supported_groups[..], &key_share] {
            assert!(
                hello.windows(extension.len()).any(|bytes| bytes == extension),
                "{extension:?}"
            );
        }
    }

    #[test]
    fn an_error_names_the_invalid_option() {
        let ca = TlsSettings { ca: vec!["no certificate".into()], ..Default::default() };
        let cert = TlsSettings { cert: Some(String::new()), ..Default::default() };
        let versions = TlsSettings {
            min_version: Some(Version::Tls13),
            max_version: Some(Version::Tls12),
            ..Default::default()
        };

        assert_eq!(
            [error_of(ca), error_of(cert), error_of(versions)],
            [
                "The TLS option `ca` cannot be used: it holds no PEM certificate",
                "The TLS option `cert` cannot be used: `cert` and `key` belong together, one of them is missing",
                "The TLS option `minVersion` cannot be used: it is above `maxVersion`",
            ]
        );
    }
}
