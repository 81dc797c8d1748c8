//! The restrictions that the certificates of a chain place on it, by OpenSSL's rules.
//!
//! webpki enforces only some of them: it ignores key usages, common names, and most fields of a
//! trust anchor. So every chain passes through [`check`], however it was built.

use rustls::pki_types::UnixTime;
use webpki::Error;

use super::certificate::Certificate;
use super::name_constraints;

/// Checks a chain whose signatures are valid. `issuers` runs from the issuer of `server` to the
/// trust anchor, which may be `server` itself.
pub fn check<'c>(
    server: &'c [u8],
    issuers: impl IntoIterator<Item = &'c [u8]>,
    now: UnixTime,
) -> Result<(), Error> {
    let issuers = issuers.into_iter().filter(|issuer| *issuer != server);
    let server = read_valid(server, now)?;
    let mut intermediates = Vec::new();
    for issuer in issuers {
        let issuer = read_valid(issuer, now)?;
        if !issuer.is_authority() {
            return Err(Error::EndEntityUsedAsCa);
        }
        if !issuer.extensions.allow_intermediates(intermediates.len()) {
            return Err(Error::PathLenConstraintViolated);
        }
        if let Some(constraints) = &issuer.extensions.name_constraints
            && !name_constraints::allow(constraints, &server, &intermediates)
        {
            return Err(Error::NameConstraintViolation);
        }
        // A self-issued intermediate only replaces a CA's key, and is exempt (RFC 5280, 6.1).
        if !issuer.is_self_issued() {
            intermediates.push(issuer);
        }
    }
    Ok(())
}

/// The issuers of `server` among `candidates`, from the nearest on. Only their names are compared,
/// so the result may explain a refusal, but must not decide trust.
pub fn issuers_by_name<'c>(
    server: &'c [u8],
    candidates: impl IntoIterator<Item = &'c [u8]>,
) -> Vec<&'c [u8]> {
    let read = |der| Some((der, Certificate::read(der)?));
    let mut candidates: Vec<_> = candidates.into_iter().filter_map(read).collect();
    let mut issuers = Vec::new();
    let mut last = Certificate::read(server);
    while let Some(subject) = last.filter(|last| !last.is_self_issued())
        && let Some(at) = candidates.iter().position(|(_, other)| subject.has_issuer(other))
    {
        let (der, issuer) = candidates.remove(at);
        issuers.push(der);
        last = Some(issuer);
    }
    issuers
}

fn read_valid(der: &[u8], now: UnixTime) -> Result<Certificate<'_>, Error> {
    let certificate = Certificate::read(der).ok_or(Error::BadDer)?;
    if !(certificate.not_before()..=certificate.not_after()).contains(&now.into()) {
        Err(Error::InvalidCertValidity)
    } else if certificate.extensions.has_unsupported {
        Err(Error::UnsupportedCriticalExtension)
    } else {
        Ok(certificate)
    }
}
