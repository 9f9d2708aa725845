//! What webpki does not read or check in a certificate: its names, its algorithms, and whether it may issue others.
//!
//! The DER reader here takes only the fields that it needs. `x509-cert` decodes all of them, and so refuses certificates that
//! webpki accepts: one with an extension named by a UUID, or a root that is valid from before 1970.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SignatureVerificationAlgorithm, UnixTime};
use rustls::sign::SigningKey;
use rustls::{CertificateError, Error, InconsistentKeys, RootCertStore};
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
const OCTET_STRING: u8 = 0x04;
const UTC_TIME: u8 = 0x17;
/// The optional field of a key in SEC1.
const PUBLIC_KEY: u8 = 0xA1;
/// The bit `keyCertSign`, in the first byte of a key usage.
const SIGNS_CERTIFICATES: u8 = 0x04;
/// The object identifiers 2.5.29.19, 2.5.29.15, 2.5.29.37, 2.5.29.17 and 2.5.4.3.
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1D, 0x13];
const KEY_USAGE: &[u8] = &[0x55, 0x1D, 0x0F];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1D, 0x25];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1D, 0x11];
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

/// The beginnings of the object identifiers of PKCS#1 and of ANSI X9.62.
const RSA: &[u8] = &[0x2A, 0x86, 0x48, 0x86, 0xF7, 0x0D, 1, 1];
const ECDSA: &[u8] = &[0x2A, 0x86, 0x48, 0xCE, 0x3D];

type Algorithms<'a> = &'a [&'a dyn SignatureVerificationAlgorithm];

/// Trusted certificates. webpki lets each of them issue others, whatever it says of itself. It also ignores the key
/// usage of an intermediate one.
#[derive(Debug)]
pub struct Trusted {
    /// In the order of `roots`.
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub roots: Arc<RootCertStore>,
    /// The lowest [`Fields::path_length`] among them.
    path_length_min: Option<usize>,
}

impl Trusted {
    /// Fails with the index of a malformed certificate.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, usize> {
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

    /// Names the kind of key of an authority that cannot be used. That is an error if no authority can.
    pub fn unsupported(&self, algorithms: Algorithms<'_>) -> Result<Option<&'static str>, &'static str> {
        let keys = || self.certificates.iter().filter_map(|it| Fields::of(it)?.unsupported_key(algorithms));
        match keys().next() {
            Some(key) if keys().count() == self.certificates.len() => Err(key),
            key => Ok(key),
        }
    }

    /// Takes webpki's verdict on a chain against these roots, and returns the final one.
    pub fn judge(
        &self,
        verified: Result<(), Error>,
        (own, others): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        is_of_listener: bool,
        algorithms: Algorithms<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let usage = if is_of_listener { KeyUsage::server_auth() } else { KeyUsage::client_auth() };
        if verified.is_ok() && !self.entitle(own, others, usage, algorithms, now) {
            return Err(CertificateError::UnknownIssuer.into());
        }
        let Err(Error::InvalidCertificate(error)) = &verified else { return verified };
        match error {
            // `openssl req -x509` marks a self-signed certificate as an authority. webpki reports that only of one
            // that is valid now. This very certificate must be trusted.
            CertificateError::Other(other)
                if other.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity) =>
            {
                match Fields::of(own).filter(|_| self.has(own)) {
                    Some(fields) if fields.is_meant_for(is_of_listener) => Ok(()),
                    Some(_) => Err(CertificateError::InvalidPurpose.into()),
                    None => Err(CertificateError::UnknownIssuer.into()),
                }
            }
            _ if self.has_unsupported_issuer(own, others, algorithms) => verified,
            // The issuer has the name of one of these authorities, but another key.
            CertificateError::BadSignature
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                Err(CertificateError::UnknownIssuer.into())
            }
            _ => verified,
        }
    }

    fn has_unsupported_issuer(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        algorithms: Algorithms<'_>,
    ) -> bool {
        let issuers: Vec<_> =
            others.iter().chain([own]).filter_map(|it| Some(Fields::of(it)?.issuer)).collect();
        let mut known = others.iter().chain(&self.certificates).filter_map(|it| Fields::of(it));
        known.any(|it| issuers.contains(&it.subject) && it.unsupported_key(algorithms).is_some())
    }

    /// Takes a chain that webpki has verified against these roots. Returns whether `own` is trusted itself, or has a
    /// path on which each issuer was allowed to issue.
    fn entitle(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        usage: KeyUsage,
        algorithms: Algorithms<'_>,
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
    signature_algorithm: &'a [u8],
    validity: &'a [u8],
    key_info: &'a [u8],
    is_version_1: bool,
    extensions: &'a [u8],
}

impl<'a> Fields<'a> {
    pub(super) fn of(certificate: &'a [u8]) -> Option<Self> {
        let signed = sequence(sequence(certificate)?)?;
        let mut fields = elements(signed).skip_while(|(tag, _)| *tag == VERSION);
        let (signature_algorithm, issuer, validity) = (fields.nth(1)?.1, fields.next()?.1, fields.next()?.1);
        let (subject, key_info) = (fields.next()?.1, fields.next()?.1);
        let extensions = fields.find(|(tag, _)| *tag == EXTENSIONS).and_then(|(_, all)| sequence(all));
        let is_version_1 = signed.first() != Some(&VERSION);
        let extensions = extensions.unwrap_or_default();
        Some(Self { issuer, subject, signature_algorithm, validity, key_info, is_version_1, extensions })
    }

    pub(super) fn is_root(&self) -> bool {
        self.issuer == self.subject && self.path_length().is_some()
    }

    /// Returns its first and its last second, in Unix time.
    pub(super) fn validity(&self) -> Option<(u64, u64)> {
        let mut times = elements(self.validity).map(|(tag, text)| unix_time(tag, text));
        times.next()?.zip(times.next()?)
    }

    /// Returns the content of its key's bit string.
    fn key(&self) -> Option<&'a [u8]> {
        Some(elements(self.key_info).nth(1)?.1)
    }

    /// Names its kind of key, if none of these algorithms takes it.
    pub(super) fn unsupported_key(&self, algorithms: Algorithms<'_>) -> Option<&'static str> {
        let kind = sequence(self.key_info)?;
        let is_rsa = elements(kind).next()?.1.starts_with(RSA);
        if algorithms.iter().any(|it| *it.public_key_alg_id() == *kind) {
            return (is_rsa && self.key()?.len() < 2_048 / 8).then_some("RSA of less than 2,048 bits");
        }
        Some(match elements(kind).last()?.1 {
            _ if is_rsa => "an RSA key only for PSS",
            [0x2B, 0x81, 4, 0, 35] => "ECDSA on P-521",
            [0x2B, 101, 113] => "Ed448",
            _ => "a key other than ECDSA on P-256 or P-384, Ed25519 or RSA",
        })
    }

    /// Names the algorithm with which its issuer has signed it, if that is none of these.
    pub(super) fn unsupported_signature(&self, algorithms: Algorithms<'_>) -> Option<&'static str> {
        let identifier = elements(self.signature_algorithm).next()?.1;
        let name = match (identifier.strip_prefix(ECDSA), identifier.strip_prefix(RSA)) {
            (Some([4, 3, 4]), _) => "ECDSA with SHA-512",
            (Some([4, 1]), _) | (_, Some([5])) => "SHA-1",
            (_, Some([10])) => "RSA-PSS with a salt of another length than its hash",
            _ => {
                "a signature other than ECDSA with SHA-256 or SHA-384, Ed25519, or RSA with SHA-256 to SHA-512"
            }
        };
        algorithms.iter().all(|it| *it.signature_alg_id() != *self.signature_algorithm).then_some(name)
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
    fn is_meant_for(&self, is_listener: bool) -> bool {
        let wanted = [0x2B, 6, 1, 5, 5, 7, 3, if is_listener { 1 } else { 2 }];
        value_of(EXTENDED_KEY_USAGE, self.extensions)
            .is_none_or(|all| elements(sequence(all).unwrap_or_default()).any(|(_, usage)| usage == wanted))
    }

    fn alternative_names(&self) -> impl Iterator<Item = (u8, &'a [u8])> {
        elements(value_of(ALTERNATIVE_NAMES, self.extensions).and_then(sequence).unwrap_or_default())
    }

    pub(super) fn has_uri(&self, uri: &str) -> bool {
        self.alternative_names().any(|name| name == (URI, uri.as_bytes()))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = Box<str>> {
        self.alternative_names().filter_map(|(tag, name)| match tag {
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

/// Loads a private key. Java writes one of ECDSA without its public half, which ring needs. That half then comes from
/// the certificate, and ring checks that the two belong together.
pub(super) fn load_key(
    key: &PrivateKeyDer<'_>,
    chain: &[CertificateDer<'_>],
    provider: &CryptoProvider,
) -> Result<Arc<dyn SigningKey>, Error> {
    // The provider wipes each key that it is given.
    let Some(secret) = bare_secret(key) else {
        return provider.key_provider.load_private_key(key.clone_key());
    };
    // An uncompressed point has two bytes before its coordinates, each as long as the secret.
    let publics =
        chain.iter().filter_map(|it| Fields::of(it)?.key()).filter(|it| it.len() == 2 + 2 * secret.len());
    let mut loaded = publics.filter_map(|public| {
        let (secret_bytes, public_bytes) = (secret.len() as u8, public.len() as u8);
        let length = 9 + secret_bytes + public_bytes;
        let head: &[u8] = if length < 0x80 { &[SEQUENCE, length] } else { &[SEQUENCE, 0x81, length] };
        let tags = [PUBLIC_KEY, public_bytes + 2, BIT_STRING, public_bytes];
        let whole = [head, &[INTEGER, 1, 1, OCTET_STRING, secret_bytes], secret, &tags, public].concat();
        provider.key_provider.load_private_key(PrivateKeyDer::Sec1(whole.into())).ok()
    });
    loaded.next().ok_or(InconsistentKeys::KeyMismatch.into())
}

/// Returns the secret of a key on P-256 or P-384 that lacks its public half (RFC 5915).
fn bare_secret<'a>(key: &'a PrivateKeyDer<'_>) -> Option<&'a [u8]> {
    let mut outer = elements(sequence(key.secret_der())?).map(|(_, content)| content);
    let (parameters, sec1) = match key {
        PrivateKeyDer::Pkcs8(_) => (outer.nth(1)?, outer.next()?),
        _ => (outer.nth(2)?, key.secret_der()),
    };
    let bytes = match elements(parameters).last()?.1 {
        [0x2A, 0x86, 0x48, 0xCE, 0x3D, 3, 1, 7] => 32,
        [0x2B, 0x81, 4, 0, 34] => 48,
        _ => return None,
    };
    let mut fields = elements(sequence(sec1)?);
    let (_, secret) = fields.nth(1)?;
    (secret.len() == bytes && fields.all(|(tag, _)| tag != PUBLIC_KEY)).then_some(secret)
}

/// Reads a time of RFC 5280, 4.1.2.5. One before 1970 gives 0.
fn unix_time(tag: u8, text: &[u8]) -> Option<u64> {
    let mut pairs =
        text.as_chunks::<2>().0.iter().map(|pair| std::str::from_utf8(pair).ok()?.parse::<i64>().ok());
    let mut next = || pairs.next().flatten();
    let year = match (tag, next()?) {
        (UTC_TIME, year @ ..50) => 2_000 + year,
        (UTC_TIME, year) => 1_900 + year,
        (_, century) => century * 100 + next()?,
    };
    let (month, day, hour, minute, second) = (next()?, next()?, next()?, next()?, next()?);
    // In a year that begins in March, the leap day comes last, and each five months have 153 days.
    let (year, month) = if month < 3 { (year - 1, month + 9) } else { (year, month - 3) };
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    Some(u64::try_from(((days * 24 + hour) * 60 + minute) * 60 + second).unwrap_or(0))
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
