//! Whom we trust to vouch for servers.

use std::sync::{Arc, LazyLock, Mutex, OnceLock};

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use sha1_smol::{Digest, Sha1};
use webpki::{EndEntityCert, Error, KeyUsage, RawPublicKeyEntity, VerifiedPath};

use super::certificate::{Certificate, Date};
use crate::task::lock;

/// A list of authorities, which is read when first needed: that takes milliseconds, and some programs pass a
/// list of all, and never use it.
#[derive(Debug)]
pub struct Authorities {
    ends_anywhere: bool,
    list: LazyLock<List, Box<dyn FnOnce() -> List + Send + Sync>>,
}

#[derive(Debug, Default)]
struct List {
    certificates: Vec<CertificateDer<'static>>,
    /// Those at which a chain may end, and their places in the list.
    anchors: Vec<TrustAnchor<'static>>,
    numbers: Vec<usize>,
    /// Those that did not sign themselves.
    between: Vec<CertificateDer<'static>>,
}

static OF_PLATFORM: OnceLock<Authorities> = OnceLock::new();

/// The authorities that the platform trusts, once they have been [read](read_platform).
pub fn of_platform() -> Option<&'static Authorities> {
    OF_PLATFORM.get()
}

/// Reads the authorities that the platform trusts, which takes many files and so a while. Any of them will
/// do, and not only roots.
pub fn read_platform() {
    OF_PLATFORM.get_or_init(|| {
        let authorities = Authorities::new(|| rustls_native_certs::load_native_certs().certs, true);
        LazyLock::force(&authorities.list);
        authorities
    });
}

/// The lists that programs trust by default, each with a digest: one, and seldom more, for all
/// their threads and connections.
static KNOWN: Mutex<Vec<(Digest, Arc<Authorities>)>> = Mutex::new(Vec::new());

/// Returns the number by which settings may name this list of PEM texts.
pub fn remember(pems: String) -> usize {
    let digest = Sha1::from(&pems).digest();
    let mut known = lock(&KNOWN);
    let same = known.iter().position(|(other, _)| *other == digest);
    same.unwrap_or_else(|| {
        let read = move || CertificateDer::pem_slice_iter(pems.as_bytes()).flatten().collect();
        known.push((digest, Arc::new(Authorities::new(read, false))));
        known.len() - 1
    })
}

/// The list with this number.
pub fn known(number: usize) -> Option<Arc<Authorities>> {
    lock(&KNOWN).get(number).map(|(_, list)| list.clone())
}

impl List {
    fn of(certificates: Vec<CertificateDer<'static>>, ends_anywhere: bool) -> Self {
        let mut list = List::default();
        for (number, der) in certificates.iter().enumerate() {
            let is_end = Certificate::read(der).is_some_and(|one| one.is_self_issued());
            if !is_end {
                list.between.push(der.clone());
            }
            if let Ok(anchor) = webpki::anchor_from_trusted_cert(der)
                && (is_end || ends_anywhere)
            {
                list.anchors.push(anchor.to_owned());
                list.numbers.push(number);
            }
        }
        List { certificates, ..list }
    }
}

impl Authorities {
    /// Trusts those certificates that end a chain, or any of them if a chain `ends_anywhere`.
    pub fn new(
        read: impl FnOnce() -> Vec<CertificateDer<'static>> + Send + Sync + 'static,
        ends_anywhere: bool,
    ) -> Self {
        let list = LazyLock::new(Box::new(move || List::of(read(), ends_anywhere)) as _);
        Authorities { ends_anywhere, list }
    }

    /// The certificates in the list that did not sign themselves, and so may lead to one that did,
    /// in whatever list.
    pub fn between(&self) -> &[CertificateDer<'static>] {
        &self.list.between
    }

    /// Whether one of them vouches for the server that shows `shown`, be it through `others`.
    pub fn vouch(
        &self,
        shown: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        if self.ends_anywhere && self.list.certificates.contains(shown) {
            return is_fit(shown, shown, &Date::at(now));
        }
        let List { certificates, anchors, numbers, .. } = &*self.list;
        // webpki looks at neither the dates nor the purpose of whom it is told to trust.
        let is_fit = |path: &VerifiedPath<'_>| {
            // One that was renewed equals the one before, except for the dates.
            let at = anchors.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()));
            let root = &certificates[numbers[at.ok_or(Error::UnknownIssuer)?]];
            is_fit(root, shown, &Date::at(now))
        };
        let (all, usage) = (algorithms.all, KeyUsage::server_auth());
        let judged = EndEntityCert::try_from(shown).and_then(|server| {
            let path =
                server.verify_for_usage(all, anchors, others, now, usage, None, Some(&is_fit));
            path.map(drop)
        });
        match judged {
            // It reads neither version 1, which `openssl x509 -req` makes, nor the certificate of
            // an authority as that of a server, which `openssl req -x509` makes.
            Err(Error::CaUsedAsEndEntity | Error::UnsupportedCertVersion) => {
                self.signed(shown, &Date::at(now), algorithms)
            }
            judged => judged,
        }
    }

    /// Whether one of them has signed this very certificate.
    fn signed(
        &self,
        shown: &CertificateDer<'_>,
        now: &Date,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        let server = Certificate::read(shown).ok_or(Error::BadDer)?;
        let mut failure = Error::UnknownIssuer;
        for number in &self.list.numbers {
            let der = &self.list.certificates[*number];
            let Some(root) = Certificate::read(der) else { continue };
            if root.subject != server.issuer {
                continue;
            }
            let key = root.public_key();
            let key = RawPublicKeyEntity::try_from(&key)?;
            let has_signed = algorithms.all.iter().any(|algorithm| {
                key.verify_signature(*algorithm, server.signed, server.signature).is_ok()
            });
            failure = match is_fit(der, shown, now) {
                _ if !has_signed => Error::InvalidSignatureForPublicKey,
                Ok(()) if server.is_valid_at(now) => return Ok(()),
                Ok(()) => Error::InvalidCertValidity,
                Err(error) => error,
            };
        }
        Err(failure)
    }
}

/// Whether `root` may vouch for `server`, which may be the same certificate.
fn is_fit(root: &[u8], server: &[u8], now: &Date) -> Result<(), Error> {
    let read = Certificate::read(root).ok_or(Error::BadDer)?;
    if !read.is_valid_at(now) {
        Err(Error::InvalidCertValidity)
    } else if root != server && !read.is_authority() {
        Err(Error::EndEntityUsedAsCa)
    } else {
        Ok(())
    }
}
