//! A minimal X.509 parser. webpki verifies chains but does not expose a certificate's fields. It
//! also supports neither common names nor X.509 v1, which `openssl x509 -req` creates by default.
//!
//! No crate fits: `x509-parser` would save half of this file, but add twenty crates and half a
//! minute of build time. `x509-cert` rejects certificates that Node accepts.

use std::fmt;
use std::net::IpAddr;

use rustls::pki_types::{SubjectPublicKeyInfoDer, UnixTime};

use super::der::{Element, Elements, SEQUENCE};

/// A parsed certificate that has not been verified.
#[derive(Debug)]
pub struct Certificate<'c> {
    /// The signed part (`tbsCertificate`).
    pub signed: &'c [u8],
    /// The issuer's signature.
    pub signature: &'c [u8],
    /// The issuer's name.
    pub issuer: Name<'c>,
    /// The subject's name.
    pub subject: Name<'c>,
    /// The start of the validity period.
    pub not_before: Date,
    /// The end of the validity period.
    pub not_after: Date,
    public_key: &'c [u8],
    extensions: Option<Elements<'c>>,
}

/// The distinguished name of an issuer or subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Name<'c>(&'c [u8]);

/// A UTC time in the format `YYYYMMDDhhmmss`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Date(String);

const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const ORGANISATION: &[u8] = &[0x55, 4, 10];
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 15];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 17];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];

/// The tags of the supported `subjectAltName` types.
const DNS: u8 = 0x82;
const ADDRESS: u8 = 0x87;

/// Digital signature, key encipherment and key agreement. A server certificate needs one of them.
const SERVER_KEY_USAGES: u8 = 0x80 | 0x20 | 0x08;
const KEY_CERT_SIGN: u8 = 0x04;

impl<'c> Certificate<'c> {
    /// Parses a DER certificate. Returns `None` if it is malformed.
    pub fn read(der: &'c [u8]) -> Option<Self> {
        let mut outer = Elements(Elements(der).next_of(SEQUENCE)?.content);
        let signed = outer.next_of(SEQUENCE)?;
        outer.next_of(SEQUENCE)?;
        let (_, signature) = outer.next_of(BIT_STRING)?.content.split_first()?;

        let mut fields = Elements(signed.content);
        fields.next_of(0xa0); // the version
        fields.next_of(2)?; // the serial number
        fields.next_of(SEQUENCE)?; // the signature algorithm
        let issuer = Name(fields.next_of(SEQUENCE)?.content);
        let mut dates = Elements(fields.next_of(SEQUENCE)?.content);
        let subject = Name(fields.next_of(SEQUENCE)?.content);
        let public_key = fields.next_of(SEQUENCE)?.whole;
        let extensions = fields.find(|field| field.tag == 0xa3);
        let extensions = extensions.and_then(|all| Elements(all.content).next_of(SEQUENCE));
        Some(Certificate {
            signed: signed.whole,
            signature,
            issuer,
            subject,
            not_before: Date::read(dates.next()?)?,
            not_after: Date::read(dates.next()?)?,
            public_key,
            extensions: extensions.map(|all| Elements(all.content)),
        })
    }

    /// The subject's public key.
    pub fn public_key(&self) -> SubjectPublicKeyInfoDer<'c> {
        SubjectPublicKeyInfoDer::from(self.public_key)
    }

    /// Whether the issuer equals the subject, as in a root certificate.
    pub fn is_self_issued(&self) -> bool {
        self.issuer == self.subject
    }

    /// Whether `now` is within the validity period.
    pub fn is_valid_at(&self, now: &Date) -> bool {
        self.not_before <= *now && *now <= self.not_after
    }

    /// The DNS names in `subjectAltName`.
    pub fn dns_names(&self) -> Vec<String> {
        self.alternative_names(DNS).map(text).collect()
    }

    /// The IP addresses in `subjectAltName`.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let address = |content: &[u8]| {
            let v4 = <[u8; 4]>::try_from(content).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(content).map(IpAddr::from)).ok()
        };
        self.alternative_names(ADDRESS).filter_map(address).collect()
    }

    /// Whether the key usage extensions allow server authentication. A missing extension allows it.
    pub fn is_for_servers(&self) -> bool {
        let uses = self.extension(EXTENDED_KEY_USAGE).and_then(|mut uses| uses.next_of(SEQUENCE));
        uses.is_none_or(|uses| Elements(uses.content).any(|one| one.content == SERVER_AUTH))
            && self.usage().is_none_or(|usage| usage & SERVER_KEY_USAGES != 0)
    }

    /// Whether this is a CA certificate. X.509 v1 has no such flag, so a trusted v1 certificate
    /// counts as one.
    pub fn is_authority(&self) -> bool {
        let signs = self.usage().map(|usage| usage & KEY_CERT_SIGN != 0);
        let constraints = self.extension(BASIC_CONSTRAINTS);
        let is_marked = constraints.and_then(|mut constraints| {
            Some(Elements(constraints.next_of(SEQUENCE)?.content).next_of(BOOLEAN).is_some())
        });
        signs != Some(false) && is_marked.unwrap_or(signs.is_some() || self.extensions.is_none())
    }

    fn usage(&self) -> Option<u8> {
        let usage = self.extension(KEY_USAGE)?.next_of(BIT_STRING);
        Some(usage.and_then(|usage| usage.content.get(1).copied()).unwrap_or(0))
    }

    fn alternative_names(&self, tag: u8) -> impl Iterator<Item = &'c [u8]> {
        let names = self.extension(ALTERNATIVE_NAMES).and_then(|mut names| names.next_of(SEQUENCE));
        let names = names.map(|names| Elements(names.content)).into_iter().flatten();
        names.filter(move |name| name.tag == tag).map(|name| name.content)
    }

    fn extension(&self, wanted: &[u8]) -> Option<Elements<'c>> {
        self.extensions?.find_map(|extension| {
            let mut parts = Elements(extension.content);
            parts.next_of(OBJECT).filter(|name| name.content == wanted)?;
            parts.next_of(BOOLEAN); // whether it is critical
            parts.next_of(4).map(|value| Elements(value.content))
        })
    }
}

const BOOLEAN: u8 = 1;
const BIT_STRING: u8 = 3;
const OBJECT: u8 = 6;

impl<'c> Name<'c> {
    /// The common name (CN) attributes.
    pub fn common(self) -> Vec<String> {
        self.parts(COMMON_NAME)
    }

    fn parts(self, wanted: &[u8]) -> Vec<String> {
        let parts = Elements(self.0).flat_map(|set| Elements(set.content));
        let value = |part: Element<'c>| {
            let mut part = Elements(part.content);
            part.next_of(OBJECT).filter(|name| name.content == wanted)?;
            part.next().map(text_of)
        };
        parts.filter_map(value).collect()
    }
}

/// Formats the name for error messages. The server controls it, so it is quoted and truncated and
/// cannot hide the rest of the message.
impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.common().pop().or_else(|| self.parts(ORGANISATION).pop()) {
            Some(name) => write!(f, "{:?}", name.chars().take(100).collect::<String>()),
            None => f.write_str("an unnamed CA"),
        }
    }
}

fn text_of(value: Element<'_>) -> String {
    const UTF_16: u8 = 0x1e;
    if value.tag != UTF_16 {
        return text(value.content);
    }
    let units = value.content.chunks_exact(2).map(|unit| u16::from_be_bytes([unit[0], unit[1]]));
    String::from_utf16_lossy(&units.collect::<Vec<_>>())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Date {
    fn read(time: Element<'_>) -> Option<Self> {
        const UTC_TIME: u8 = 23;
        let digits = std::str::from_utf8(time.content).ok()?.trim_end_matches('Z');
        let century = match (time.tag, digits.get(..2)?) {
            (UTC_TIME, year) if year >= "50" => "19",
            (UTC_TIME, _) => "20",
            _ => "",
        };
        Some(Date(format!("{century}{digits}")))
    }

    /// Converts a Unix time to a calendar date.
    pub fn at(time: UnixTime) -> Self {
        // Years start in March here, so that the leap day is the last day of the year.
        let (days, second) = (time.as_secs() / 86_400 + 719_468, time.as_secs() % 86_400);
        let (era, day) = (days / 146_097, days % 146_097);
        let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
        let day = day - (365 * year + year / 4 - year / 100);
        let month = (5 * day + 2) / 153;
        let day = day - (153 * month + 2) / 5 + 1;
        let (year, month) = if month < 10 { (year, month + 3) } else { (year + 1, month - 9) };
        let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
        let year = year + era * 400;
        Date(format!("{year:04}{month:02}{day:02}{hour:02}{minute:02}{second:02}"))
    }
}

/// Formats only the day, which is enough for error messages.
impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.0.get(..4), self.0.get(4..6), self.0.get(6..8)) {
            (Some(year), Some(month), Some(day)) => write!(f, "{year}-{month}-{day}"),
            _ => f.write_str("an unknown day"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn unix_time_is_converted_to_a_calendar_date() {
        let at = |seconds| Date::at(UnixTime::since_unix_epoch(Duration::from_secs(seconds)));

        assert_eq!(at(0).0, "19700101000000");
        assert_eq!(at(951_782_399).0, "20000228235959");
        assert_eq!(at(951_782_400).0, "20000229000000");
        assert_eq!(at(4_107_542_399).0, "21000228235959");
        assert_eq!(at(4_107_542_400).0, "21000301000000");
        assert_eq!(at(1_767_225_599).to_string(), "2025-12-31");
    }

    #[test]
    fn invalid_der_is_not_parsed_as_a_certificate() {
        for length in 0..8 {
            assert!(Certificate::read(&[SEQUENCE, 6, SEQUENCE, 4, 2, 2, 1, 1][..length]).is_none());
        }
    }
}
