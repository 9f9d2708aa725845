//! The names in a certificate. This module verifies nothing: it reads what rustls has verified.

use std::fmt;
use std::net::IpAddr;

use rustls::pki_types::CertificateDer;

const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xA0;
const EXTENSIONS: u8 = 0xA3;
const DNS_NAME: u8 = 0x82;
const URI: u8 = 0x86;
const IP_ADDRESS: u8 = 0x87;
const BOOLEAN: u8 = 0x01;
/// The object identifiers 2.5.29.19, 2.5.29.37, 2.5.29.17 and 2.5.4.3.
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1D, 0x13];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1D, 0x25];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1D, 0x11];
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

/// The verified certificate of a peer. The peer has proved that it has the key.
#[derive(Clone)]
pub struct PeerCertificate {
    /// The peer's own certificate comes first.
    pub(super) chain: Vec<CertificateDer<'static>>,
    /// The authorities at which the chain may have ended.
    pub(super) anchors: Vec<CertificateDer<'static>>,
    pub(super) is_of_listener: bool,
    names: Box<str>,
    common_name: Option<Box<str>>,
}

impl PeerCertificate {
    pub(super) fn new(
        chain: &[CertificateDer<'static>],
        anchors: Vec<CertificateDer<'static>>,
        is_of_listener: bool,
    ) -> Option<Self> {
        let fields = Fields::of(chain.first()?)?;
        let (names, common_name) =
            (fields.names().collect::<Vec<_>>().join(" ").into(), fields.common_name().map(Box::from));
        Some(Self { chain: chain.to_vec(), anchors, is_of_listener, names, common_name })
    }

    /// Returns the DNS names, URIs and IP addresses among its subject alternative names. Each is printable ASCII.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.names.split_ascii_whitespace()
    }

    /// Returns the same names with a space between them. None has a space of its own.
    pub fn names_text(&self) -> &str {
        &self.names
    }

    /// Returns the common name of its subject. The engine bases no decision on it.
    pub fn common_name(&self) -> Option<&str> {
        self.common_name.as_deref()
    }

    /// Returns the certificate as DER, for its other fields or its fingerprint.
    pub fn der(&self) -> &[u8] {
        &self.chain[0]
    }
}

impl PartialEq for PeerCertificate {
    fn eq(&self, other: &Self) -> bool {
        self.der() == other.der()
    }
}

impl Eq for PeerCertificate {}

impl fmt::Debug for PeerCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { names, common_name, .. } = self;
        f.debug_struct("PeerCertificate")
            .field("names", names)
            .field("common_name", common_name)
            .finish_non_exhaustive()
    }
}

/// Some fields of a certificate (RFC 5280, 4.1), as DER.
pub(super) struct Fields<'a> {
    pub(super) issuer: &'a [u8],
    pub(super) subject: &'a [u8],
    extensions: &'a [u8],
}

impl<'a> Fields<'a> {
    pub(super) fn of(certificate: &'a [u8]) -> Option<Self> {
        let signed = sequence(sequence(certificate)?)?;
        let mut fields = elements(signed).skip_while(|(tag, _)| *tag == VERSION);
        let (issuer, subject) = (fields.nth(2)?.1, fields.nth(1)?.1);
        let extensions = fields.find(|(tag, _)| *tag == EXTENSIONS).and_then(|(_, all)| sequence(all));
        Some(Self { issuer, subject, extensions: extensions.unwrap_or_default() })
    }

    /// Returns whether it may issue certificates. Old roots of X.509 version 1 have no extensions to say so.
    pub(super) fn is_authority(&self) -> bool {
        let constraints = value_of(BASIC_CONSTRAINTS, self.extensions).and_then(sequence);
        self.extensions.is_empty()
            || matches!(elements(constraints.unwrap_or_default()).next(), Some((BOOLEAN, [0xFF])))
    }

    /// Returns whether its extended key usage, if it has one, has `serverAuth` or else `clientAuth`.
    pub(super) fn is_meant_for(&self, is_listener: bool) -> bool {
        let wanted = [0x2B, 6, 1, 5, 5, 7, 3, if is_listener { 1 } else { 2 }];
        value_of(EXTENDED_KEY_USAGE, self.extensions)
            .is_none_or(|all| elements(sequence(all).unwrap_or_default()).any(|(_, usage)| usage == wanted))
    }

    fn names(&self) -> impl Iterator<Item = Box<str>> {
        let names = value_of(ALTERNATIVE_NAMES, self.extensions).and_then(sequence);
        elements(names.unwrap_or_default()).filter_map(|(tag, name)| match tag {
            // Without a scheme it could pass for a DNS name, and escape the name constraints of its authority.
            URI if !name.contains(&b':') => None,
            DNS_NAME | URI if name.iter().all(u8::is_ascii_graphic) => {
                std::str::from_utf8(name).ok().map(Box::from)
            }
            IP_ADDRESS => {
                let address = <[u8; 4]>::try_from(name).map(IpAddr::from);
                address.or(<[u8; 16]>::try_from(name).map(IpAddr::from)).ok().map(|it| it.to_string().into())
            }
            _ => None,
        })
    }

    fn common_name(&self) -> Option<&'a str> {
        let name = elements(self.subject).filter_map(|(_, set)| value_of(COMMON_NAME, set)).last()?;
        std::str::from_utf8(name).ok().filter(|name| !name.contains(char::is_control))
    }
}

/// Returns the last element of the sequence in `list` that begins with this identifier.
fn value_of<'a>(identifier: &[u8], list: &'a [u8]) -> Option<&'a [u8]> {
    elements(list).find_map(|(_, entry)| {
        let mut parts = elements(entry).map(|(_, part)| part);
        parts.next().filter(|first| *first == identifier).and(parts.last())
    })
}

/// Returns the content of the sequence with which `der` begins.
fn sequence(der: &[u8]) -> Option<&[u8]> {
    elements(der).next().filter(|(tag, _)| *tag == SEQUENCE).map(|(_, content)| content)
}

/// Returns the tag and the content of each element, up to the first that is malformed.
fn elements(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (&[tag, first], rest) = der.split_first_chunk()?;
        let (length, rest) = match first {
            0..=0x7F => (usize::from(first), rest),
            0x81..=0x83 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7F))?;
                (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        der = rest;
        Some((tag, content))
    })
}
