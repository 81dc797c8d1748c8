//! Error messages for TLS failures, each with the cause and the remedy.

use std::fmt;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, OtherError};

use super::certificate::{Certificate, Date};
use super::chain;

/// The maximum number of certificate names in a message. More would bury the rest of it.
const MAX_NAMES_IN_ERROR: usize = 5;

/// How to trust a certificate. With only a URL, the environment variable is the only way.
const HOW_TO_TRUST: &str =
    "as `ca`, one of the TLS options, or name its file in NODE_EXTRA_CA_CERTS";

/// The reason why a server's certificate was rejected.
#[derive(Debug)]
struct Refusal(String);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refusal {}

fn refusal(reason: String) -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(Refusal(reason)))).into()
}

/// No loaded trust store accepts the server, and the platform's store has not been loaded yet.
#[derive(Debug)]
struct PlatformStoreNotLoaded;

impl fmt::Display for PlatformStoreNotLoaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the platform's CA certificates have not been loaded yet")
    }
}

impl std::error::Error for PlatformStoreNotLoaded {}

/// The error that makes the transport call [`super::authorities::read_platform`] and reconnect.
pub fn platform_store_not_loaded() -> rustls::Error {
    CertificateError::Other(OtherError(Arc::new(PlatformStoreNotLoaded))).into()
}

/// Whether `error` is [`platform_store_not_loaded`].
pub fn needs_platform_store(error: &rustls::Error) -> bool {
    matches!(error, rustls::Error::InvalidCertificate(CertificateError::Other(other)) if other.0.is::<PlatformStoreNotLoaded>())
}

/// The server's certificate cannot be parsed.
pub fn unreadable() -> rustls::Error {
    refusal("its certificate cannot be parsed".into())
}

/// The server's certificate is only for client authentication or for signing certificates.
pub fn wrong_key_usage() -> rustls::Error {
    refusal(
        "its certificate is not for servers: its key usage or nsCertType does not allow server authentication"
            .into(),
    )
}

/// The server's handshake signature cannot be verified with its certificate.
pub fn bad_handshake_signature() -> rustls::Error {
    refusal(
        "its handshake signature could not be verified with its certificate; an RSA key needs at least 2048 bits"
            .into(),
    )
}

/// The server's certificate is not valid for `host`.
pub fn host_mismatch(names: &[String], host: &ServerName<'_>) -> rustls::Error {
    let host = host.to_str();
    if names.is_empty() {
        return refusal(format!("its certificate names no host, so it is not valid for {host}"));
    }
    if names.iter().any(|name| *name == host) {
        return refusal(format!(
            "its certificate has {host} only as a DNS name: an IP address must be in its subjectAltName, as IP:{host}"
        ));
    }
    let more = if names.len() > MAX_NAMES_IN_ERROR { ", …" } else { "" };
    let names: Vec<_> =
        names.iter().take(MAX_NAMES_IN_ERROR).map(|name| format!("{name:?}")).collect();
    refusal(format!(
        "its certificate is for {}{more}, not for {host}: connect to a name it is for, or pass one as \
         `servername`, one of the TLS options",
        names.join(", ")
    ))
}

/// The server's certificate does not chain to a trusted CA, for this `reason`.
pub fn untrusted_chain(
    reason: &webpki::Error,
    end_entity: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
) -> rustls::Error {
    use webpki::Error::{
        CaUsedAsEndEntity, CertExpired, CertNotValidYet, EndEntityUsedAsCa, InvalidCertValidity,
        InvalidSignatureForPublicKey, NameConstraintViolation, PathLenConstraintViolated,
        RequiredEkuNotFoundContext, UnknownIssuer, UnsupportedCertVersion, UnsupportedNameType,
        UnsupportedSignatureAlgorithmContext, UnsupportedSignatureAlgorithmForPublicKeyContext,
    };
    let Some(server) = Certificate::read(end_entity) else { return unreadable() };
    let now = Date::from(now);
    refusal(match reason {
        _ if server.not_after() < now => format!(
            "its certificate expired on {}, and it is {now} here: renew it",
            server.not_after()
        ),
        _ if server.not_before() > now => format!(
            "its certificate is not valid before {}, and it is {now} here: check the clocks",
            server.not_before()
        ),
        CertExpired { .. } | CertNotValidYet { .. } | InvalidCertValidity => format!(
            "the certificate of its CA {}, or of a CA higher in the chain, has expired or is not valid yet, and it is {now} here",
            server.issuer_label()
        ),
        UnknownIssuer | InvalidSignatureForPublicKey if server.is_self_issued() => {
            format!("its certificate is self-signed and not trusted: pass it {HOW_TO_TRUST}")
        }
        UnknownIssuer => format!(
            "its certificate is signed by {}, which is not trusted: pass the certificate of that \
             CA {HOW_TO_TRUST}",
            highest_issuer(end_entity, intermediates).unwrap_or(server).issuer_label()
        ),
        InvalidSignatureForPublicKey => {
            "its certificate, or a CA certificate in its chain, is not signed by the CA that is \
             trusted, but by another CA of the same name, or with a key or algorithm that is too weak"
                .into()
        }
        UnsupportedSignatureAlgorithmContext(_)
        | UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            "its certificate has a signature algorithm that is not supported: use RSA with 2048 bits or \
             more, ECDSA with P-256 or P-384, or Ed25519, and SHA-256 or SHA-384"
                .into()
        }
        NameConstraintViolation => {
            "its certificate chain has a name outside the name constraints of a CA: reissue it with \
             permitted names only"
                .into()
        }
        UnsupportedNameType => {
            "a CA in its chain has a name constraint that is not supported, such as one for URIs, \
             directory names or email addresses: constrain only DNS names and IP addresses"
                .into()
        }
        CaUsedAsEndEntity => {
            "its certificate is marked as a CA, which is not supported below an intermediate: \
             reissue it with basicConstraints=CA:FALSE"
                .into()
        }
        UnsupportedCertVersion => {
            "its certificate, or an intermediate, is X.509 version 1, which is not supported in a \
             chain with intermediates: reissue it as version 3, with extensions such as basicConstraints"
                .into()
        }
        PathLenConstraintViolated => {
            "its certificate chain has more intermediates than the pathlen of a CA allows".into()
        }
        EndEntityUsedAsCa | RequiredEkuNotFoundContext(_) => {
            "its certificate chain is not valid for servers: check the basicConstraints, keyUsage and \
             extendedKeyUsage of each issuer"
                .into()
        }
        other => format!("its certificate is invalid: {}", humanize(other)),
    })
}

/// The highest of the `intermediates` that are in the server's chain.
fn highest_issuer<'c>(
    server: &'c [u8],
    intermediates: &'c [CertificateDer<'_>],
) -> Option<Certificate<'c>> {
    Certificate::read(
        chain::issuers_by_name(server, intermediates.iter().map(AsRef::as_ref)).pop()?,
    )
}

/// Turns an error name such as `UnsupportedCriticalExtension` into "unsupported critical
/// extension".
fn humanize(error: &webpki::Error) -> String {
    let name = format!("{error:?}");
    let letters = name.chars().take_while(char::is_ascii_alphanumeric);
    let spaced = letters.flat_map(|letter| {
        let space = letter.is_ascii_uppercase().then_some(' ');
        space.into_iter().chain([letter.to_ascii_lowercase()])
    });
    spaced.collect::<String>().trim().to_owned()
}

/// Describes a TLS error. `wants_certificate` means that the server requested a client certificate
/// and none is configured.
pub fn reason(error: &rustls::Error, wants_certificate: bool) -> String {
    use AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRequired, CertificateRevoked,
        CertificateUnknown, HandshakeFailure, ProtocolVersion, UnknownCA, UnsupportedCertificate,
    };
    let rustls::Error::AlertReceived(alert) = error else {
        return match error {
            rustls::Error::InvalidCertificate(CertificateError::Other(refusal)) => {
                refusal.to_string()
            }
            other => other.to_string(),
        };
    };
    // Before TLS 1.3, no alert says that a certificate is missing.
    let is_missing = wants_certificate && matches!(alert, HandshakeFailure | BadCertificate);
    let why = match alert {
        _ if is_missing || *alert == CertificateRequired => {
            "it wants a client certificate: pass the TLS options `cert` and `key`"
        }
        UnknownCA => "it does not trust the CA of the client certificate (the TLS option `cert`)",
        CertificateExpired => "the client certificate (the TLS option `cert`) has expired",
        BadCertificate | CertificateRevoked | CertificateUnknown | UnsupportedCertificate => {
            "it does not accept the client certificate (the TLS option `cert`)"
        }
        ProtocolVersion => "it supports none of the allowed versions of TLS",
        HandshakeFailure => {
            "no common cipher suite or key exchange: it needs TLS 1.3, or 1.2 with ECDHE, on X25519, P-256 or P-384"
        }
        _ => return error.to_string(),
    };
    format!("{why} (alert {alert:?})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_client_certificate_is_not_blamed_for_unrelated_alerts() {
        let message = |alert| reason(&rustls::Error::AlertReceived(alert), true);

        assert!(message(AlertDescription::HandshakeFailure).contains("wants a client certificate"));
        assert!(message(AlertDescription::ProtocolVersion).contains("versions of TLS"));
        assert!(message(AlertDescription::InternalError).contains("InternalError"));
    }
}
