//! Trust stores: lists of CA certificates, and chain verification against them.

use std::sync::{Arc, LazyLock, Mutex, OnceLock};

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use sha1_smol::{Digest, Sha1};
use webpki::{EndEntityCert, Error, KeyUsage, RawPublicKeyEntity, VerifiedPath};

use super::certificate::Certificate;
use super::chain;
use crate::task::lock;

/// A list of CA certificates. It is parsed lazily, because that takes milliseconds and some
/// applications pass a full CA bundle that is never used.
#[derive(Debug)]
pub struct Authorities {
    allows_partial_chain: bool,
    list: LazyLock<List, Box<dyn FnOnce() -> List + Send + Sync>>,
}

#[derive(Debug, Default)]
struct List {
    certificates: Vec<CertificateDer<'static>>,
    /// The trust anchors, and their indices in `certificates`.
    anchors: Vec<TrustAnchor<'static>>,
    anchor_indices: Vec<usize>,
    /// The certificates that are not self-signed.
    intermediates: Vec<CertificateDer<'static>>,
}

static PLATFORM: OnceLock<Authorities> = OnceLock::new();

/// The platform's trust store, once it has been [loaded](read_platform).
pub fn platform() -> Option<&'static Authorities> {
    PLATFORM.get()
}

/// Loads the platform's trust store, which reads many files and is slow. Every certificate in it is
/// a trust anchor, not only the roots.
pub fn read_platform() {
    PLATFORM.get_or_init(|| {
        let authorities = Authorities::new(|| rustls_native_certs::load_native_certs().certs, true);
        LazyLock::force(&authorities.list);
        authorities
    });
}

/// The default CA lists of Node, with their digests. There is usually only one, which all threads
/// and connections share.
static REGISTERED: Mutex<Vec<(Digest, Arc<Authorities>)>> = Mutex::new(Vec::new());

/// Registers a list of PEM certificates, and returns the index by which settings refer to it.
pub fn remember(pems: String) -> usize {
    let digest = Sha1::from(&pems).digest();
    let mut registered = lock(&REGISTERED);
    let same = registered.iter().position(|(other, _)| *other == digest);
    same.unwrap_or_else(|| {
        let read = move || CertificateDer::pem_slice_iter(pems.as_bytes()).flatten().collect();
        registered.push((digest, Arc::new(Authorities::new(read, false))));
        registered.len() - 1
    })
}

/// The list that was registered with this index.
pub fn registered(index: usize) -> Option<Arc<Authorities>> {
    lock(&REGISTERED).get(index).map(|(_, list)| list.clone())
}

impl List {
    fn of(certificates: Vec<CertificateDer<'static>>, allows_partial_chain: bool) -> Self {
        let mut list = List::default();
        for (index, der) in certificates.iter().enumerate() {
            let is_root = Certificate::read(der).is_some_and(|one| one.is_self_issued());
            if !is_root {
                list.intermediates.push(der.clone());
            }
            if let Ok(anchor) = webpki::anchor_from_trusted_cert(der)
                && (is_root || allows_partial_chain)
            {
                list.anchors.push(anchor.to_owned());
                list.anchor_indices.push(index);
            }
        }
        List { certificates, ..list }
    }
}

impl Authorities {
    /// Creates a trust store. Its anchors are the self-signed certificates, or all certificates if
    /// it `allows_partial_chain`.
    pub fn new(
        read: impl FnOnce() -> Vec<CertificateDer<'static>> + Send + Sync + 'static,
        allows_partial_chain: bool,
    ) -> Self {
        let list = LazyLock::new(Box::new(move || List::of(read(), allows_partial_chain)) as _);
        Authorities { allows_partial_chain, list }
    }

    /// The certificates that are not self-signed. They may complete a chain to a root in any trust
    /// store.
    pub fn intermediates(&self) -> &[CertificateDer<'static>] {
        &self.list.intermediates
    }

    /// Verifies that `end_entity` chains to an anchor in this store, possibly through
    /// `intermediates`.
    pub fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        if self.allows_partial_chain && self.list.certificates.contains(end_entity) {
            return chain::check(end_entity, [], now);
        }
        let List { certificates, anchors, anchor_indices, .. } = &*self.list;
        let check_chain = |path: &VerifiedPath<'_>| {
            // Compare by address: the anchor of a renewed certificate equals that of the old one.
            let at = anchors.iter().position(|anchor| std::ptr::eq(anchor, path.anchor()));
            let root = &certificates[anchor_indices[at.ok_or(Error::UnknownIssuer)?]];
            let issuers: Vec<_> = path.intermediate_certificates().map(|one| one.der()).collect();
            chain::check(end_entity, issuers.iter().chain([root]).map(AsRef::as_ref), now)
        };
        let (all, usage) = (algorithms.all, KeyUsage::server_auth());
        let result = EndEntityCert::try_from(end_entity).and_then(|server| {
            let path = server.verify_for_usage(
                all,
                anchors,
                intermediates,
                now,
                usage,
                None,
                Some(&check_chain),
            );
            path.map(drop)
        });
        let issuers = || {
            let known = certificates.iter().chain(intermediates);
            chain::issuers_by_name(end_entity, known.map(AsRef::as_ref))
        };
        match result {
            // webpki rejects X.509 v1 certificates, which `openssl x509 -req` creates, and CA
            // certificates used by a server, which `openssl req -x509` creates.
            Err(unsupported @ (Error::CaUsedAsEndEntity | Error::UnsupportedCertVersion)) => {
                match self.verify_directly(end_entity, now, algorithms) {
                    // No further CA would help if an intermediate is in between.
                    Err(Error::UnknownIssuer) if issuers().len() > 1 => Err(unsupported),
                    result => result,
                }
            }
            // webpki also reports a violation for the kinds of name that it cannot compare.
            Err(Error::NameConstraintViolation) => {
                chain::check(end_entity, issuers(), now).and(Err(Error::UnsupportedNameType))
            }
            result => result,
        }
    }

    /// Verifies that an anchor has signed `end_entity` directly, without intermediates.
    fn verify_directly(
        &self,
        end_entity: &CertificateDer<'_>,
        now: UnixTime,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<(), Error> {
        let server = Certificate::read(end_entity).ok_or(Error::BadDer)?;
        let signed = server.x509.tbs_certificate.as_ref();
        let signature = server.x509.signature_value.as_ref();
        let mut failure = Error::UnknownIssuer;
        for index in &self.list.anchor_indices {
            let der = &self.list.certificates[*index];
            let Some(root) = Certificate::read(der) else { continue };
            if !server.has_issuer(&root) {
                continue;
            }
            let key = root.x509.subject_pki.raw.into();
            let key = RawPublicKeyEntity::try_from(&key)?;
            let has_signed = algorithms
                .all
                .iter()
                .any(|algorithm| key.verify_signature(*algorithm, signed, signature).is_ok());
            if !has_signed {
                failure = Error::InvalidSignatureForPublicKey;
                continue;
            }
            failure = match chain::check(end_entity, [der.as_ref()], now) {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
        }
        Err(failure)
    }
}
