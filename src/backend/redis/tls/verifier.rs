//! Checks whether a server is the one it should be.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use webpki::RawPublicKeyEntity;

use super::authorities;
use super::authorities::Authorities;
use super::certificate::Certificate;
use super::{name, refusal};

type Checked<T> = Result<T, Error>;

/// Checks the certificate of a server, as Node's TLS does with the same options.
#[derive(Debug)]
pub struct Verifier {
    /// Which signatures can be checked.
    pub algorithms: WebPkiSupportedAlgorithms,
    /// Who is believed.
    pub trust: Trust,
    /// The program itself says whether a certificate is for the host.
    pub is_judged: bool,
}

/// Who is believed.
#[derive(Debug)]
pub enum Trust {
    /// `rejectUnauthorized: false`: encryption without proof of who answers. Not even the signature
    /// is checked, since that takes a certificate that can be read.
    Anybody,
    /// Whoever an authority vouches for.
    Authorities {
        /// Those that the caller named.
        given: Authorities,
        /// Those that Node trusts by default, if they count.
        default: Option<Arc<Authorities>>,
        /// Whether those of the platform count, too.
        of_platform: bool,
    },
}

impl Verifier {
    /// Whether an authority vouches for the server that shows `shown`.
    fn vouch(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        let Trust::Authorities { given, default, of_platform } = &self.trust else {
            return Ok(());
        };
        let between = given.between().iter();
        let between = between.chain(default.iter().flat_map(|list| list.between()));
        let others: Vec<_> = others.iter().chain(between).cloned().collect();
        let platform = of_platform.then(authorities::of_platform).flatten();
        let mut failure = webpki::Error::UnknownIssuer;
        for list in [Some(given), default.as_deref(), platform].into_iter().flatten() {
            match list.vouch(shown, &others, now, &self.algorithms) {
                Ok(()) => return Ok(()),
                // A list that knows the issuer tells more than one that does not.
                Err(webpki::Error::UnknownIssuer) => {}
                Err(reason) => failure = reason,
            }
        }
        Err(failure)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Checked<ServerCertVerified> {
        if matches!(self.trust, Trust::Anybody) {
            return Ok(ServerCertVerified::assertion());
        }
        let server = Certificate::read(shown).ok_or_else(refusal::unreadable)?;
        if !server.is_for_servers() {
            return Err(refusal::of_another_use());
        }
        self.vouch(shown, others, now).map_err(|reason| match &self.trust {
            Trust::Authorities { of_platform: true, .. }
                if authorities::of_platform().is_none() =>
            {
                refusal::premature()
            }
            _ => refusal::of_issuer(&reason, shown, others, now),
        })?;
        if !self.is_judged && !name::fits(&server, host) {
            return Err(refusal::of_another_host(&name::all(&server), host));
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Checked<HandshakeSignatureValid> {
        if matches!(self.trust, Trust::Anybody) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let server = Certificate::read(shown).ok_or_else(refusal::unreadable)?;
        let key = server.public_key();
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| refusal::unreadable())?;
        // Its schemes do not name the curve, so there may be several algorithms.
        let mut fitting = self.algorithms.mapping.iter().filter(|(name, _)| *name == signed.scheme);
        let is_signed = fitting.any(|(_, algorithms)| {
            let fits = |algorithm: &&_| {
                key.verify_signature(*algorithm, message, signed.signature()).is_ok()
            };
            algorithms.iter().any(fits)
        });
        if is_signed { Ok(HandshakeSignatureValid::assertion()) } else { Err(refusal::unproven()) }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Checked<HandshakeSignatureValid> {
        if matches!(self.trust, Trust::Anybody) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        let server = Certificate::read(shown).ok_or_else(refusal::unreadable)?;
        verify_tls13_signature_with_raw_key(message, &server.public_key(), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
