//! What webpki does not read or check in a certificate: its names, and whether it may issue others.
//!
//! `wakeful-etcd` has a link to this file, so it must import nothing from its crate.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xA0;
const EXTENSIONS: u8 = 0xA3;
const DNS_NAME: u8 = 0x82;
const URI: u8 = 0x86;
const IP_ADDRESS: u8 = 0x87;
const BOOLEAN: u8 = 0x01;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
/// The bit `keyCertSign`, in the first byte of a key usage.
const SIGNS_CERTIFICATES: u8 = 0x04;
/// The object identifiers 2.5.29.19, 2.5.29.15, 2.5.29.37, 2.5.29.17 and 2.5.4.3.
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1D, 0x13];
const KEY_USAGE: &[u8] = &[0x55, 0x1D, 0x0F];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1D, 0x25];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1D, 0x11];
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

/// Trusted certificates. webpki lets each of them issue others, whatever it says of itself. It also ignores the key
/// usage of an intermediate one.
#[derive(Debug)]
pub(super) struct Trusted {
    /// In the order of `roots`.
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) roots: Arc<RootCertStore>,
    /// The lowest [`Fields::path_length`] among them.
    path_length_min: Option<usize>,
}

impl Trusted {
    /// Fails with the index of a malformed certificate.
    pub(super) fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, usize> {
        let mut roots = RootCertStore::empty();
        for (at, certificate) in certificates.iter().enumerate() {
            roots.add(certificate.clone()).map_err(|_| at)?;
        }
        let path_length_min = certificates.iter().map(|it| path_length(it)).min().flatten();
        Ok(Self { certificates, roots: Arc::new(roots), path_length_min })
    }

    pub(super) fn has(&self, certificate: &CertificateDer<'_>) -> bool {
        self.certificates.iter().any(|trusted| trusted == certificate)
    }

    /// Takes a chain that webpki has verified against these roots. Returns whether `own` is trusted itself, or has a
    /// path on which each issuer was allowed to issue.
    pub(super) fn entitle(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        usage: KeyUsage,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
        now: UnixTime,
    ) -> bool {
        // Then any path will do, and no signature is checked twice.
        let is_plain = self.path_length_min >= Some(others.len())
            && others.iter().all(|other| path_length(other).is_some());
        let check =
            |path: &VerifiedPath<'_>| self.allow(path).then_some(()).ok_or(webpki::Error::UnknownIssuer);
        is_plain
            || self.has(own)
            || EndEntityCert::try_from(own).is_ok_and(|own| {
                own.verify_for_usage(algorithms, &self.roots.roots, others, now, usage, None, Some(&check))
                    .is_ok()
            })
    }

    fn allow(&self, path: &VerifiedPath<'_>) -> bool {
        // The certificate that an authority issues for its own new key does not count.
        let length = path.intermediate_certificates().filter(|it| it.issuer() != it.subject()).count();
        let mut all = self.certificates.iter().zip(&self.roots.roots);
        all.any(|(certificate, root)| root == path.anchor() && path_length(certificate) >= Some(length))
            && path.intermediate_certificates().all(|it| path_length(&it.der()).is_some())
    }
}

fn path_length(certificate: &[u8]) -> Option<usize> {
    Fields::of(certificate)?.path_length()
}

/// Some fields of a certificate (RFC 5280, 4.1), as DER.
pub(super) struct Fields<'a> {
    pub(super) issuer: &'a [u8],
    pub(super) subject: &'a [u8],
    is_version_1: bool,
    extensions: &'a [u8],
}

impl<'a> Fields<'a> {
    pub(super) fn of(certificate: &'a [u8]) -> Option<Self> {
        let signed = sequence(sequence(certificate)?)?;
        let mut fields = elements(signed).skip_while(|(tag, _)| *tag == VERSION);
        let (issuer, subject) = (fields.nth(2)?.1, fields.nth(1)?.1);
        let extensions = fields.find(|(tag, _)| *tag == EXTENSIONS).and_then(|(_, all)| sequence(all));
        let is_version_1 = signed.first() != Some(&VERSION);
        Some(Self { issuer, subject, is_version_1, extensions: extensions.unwrap_or_default() })
    }

    /// Returns `None` if it may not issue certificates (RFC 5280, 4.2.1.3 and 4.2.1.9). Otherwise returns how many
    /// intermediate authorities may stand below it.
    fn path_length(&self) -> Option<usize> {
        // Old roots have no extensions to say what they are.
        if self.is_version_1 {
            return (self.issuer == self.subject).then_some(usize::MAX);
        }
        let signs = value_of(KEY_USAGE, self.extensions).is_none_or(|usage| {
            matches!(elements(usage).next(), Some((BIT_STRING, [_, bits, ..])) if bits & SIGNS_CERTIFICATES != 0)
        });
        let mut constraints = elements(sequence(value_of(BASIC_CONSTRAINTS, self.extensions)?)?);
        let is_authority = matches!(constraints.next(), Some((BOOLEAN, [0xFF])));
        (signs && is_authority).then(|| match constraints.next() {
            Some((INTEGER, [length])) => usize::from(*length),
            _ => usize::MAX,
        })
    }

    /// Returns whether its extended key usage, if it has one, has `serverAuth` or else `clientAuth`.
    pub(super) fn is_meant_for(&self, is_listener: bool) -> bool {
        let wanted = [0x2B, 6, 1, 5, 5, 7, 3, if is_listener { 1 } else { 2 }];
        value_of(EXTENDED_KEY_USAGE, self.extensions)
            .is_none_or(|all| elements(sequence(all).unwrap_or_default()).any(|(_, usage)| usage == wanted))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = Box<str>> {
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

    pub(super) fn common_name(&self) -> Option<&'a str> {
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
