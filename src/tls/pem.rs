//! The blocks of a PEM file, as people and their tools leave them. This module must not know how a block is used.
//!
//! A block may be indented, lie on one line, or have `\n` written out. The text may be UTF-16, and anything may stand
//! between blocks. A line that begins with `#` does not count, so an authority can be commented out.

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use super::error::TlsError;
use super::x509::Fields;

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
const DASHES: &[u8] = b"-----";
const CERTIFICATE: &[u8] = b"CERTIFICATE";

/// What one file holds.
#[derive(Default)]
pub struct Contents {
    pub certificates: Vec<CertificateDer<'static>>,
    /// Each key, or why it cannot be used.
    pub keys: Vec<Result<Zeroizing<PrivateKeyDer<'static>>, TlsError>>,
    pub(super) has_revocations: bool,
    /// The blocks that were left out, each with its number from 1.
    pub damaged: Vec<(usize, Damage)>,
}

/// Why a block was left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// The file ends within a certificate, or a certificate is not Base64 or lacks a dash in its first line.
    UnreadableCertificate,
    /// A block has the label of a certificate, but not the content. It may have lost some lines.
    MalformedCertificate,
    /// Any other fault, such as a damaged key, a stray first or last line, or a note that quotes such a line.
    Other,
}

impl Damage {
    /// Judges a damaged certificate. `block` and the `next` block each begin with their label.
    fn of_certificate(block: &[u8], next: Option<&[u8]>) -> Self {
        let label = [CERTIFICATE, DASHES].concat();
        let Some(body) = block.strip_prefix(&label[..]) else { return Self::UnreadableCertificate };
        match (split(body, &[END, &label].concat()), next) {
            (Some((body, _)), _) if decode::<CertificateDer<'_>>(CERTIFICATE, body).is_some() => {
                Self::MalformedCertificate
            }
            (Some(_), _) | (None, None) => Self::UnreadableCertificate,
            // Without a last line, it runs into the next block. Two certificates then make one malformed one.
            (None, Some(next)) if next.starts_with(&label) && digits(body).next().is_some() => {
                Self::MalformedCertificate
            }
            (None, Some(_)) => Self::Other,
        }
    }
}

/// Reads a file, and refuses it if any block is damaged.
pub(super) fn read(bytes: &[u8], file: &'static str) -> Result<Contents, TlsError> {
    let contents = Contents::of(bytes);
    // DER begins with a sequence of more than 127 bytes, unless it is a short key.
    let is_der = matches!(bytes, [0x30, 0x80..=0x84, ..] | [0x30, _, 2, 1, ..]);
    match contents.damaged.first() {
        Some(&(block, _)) => Err(TlsError::Damaged { file, block }),
        None if is_der && split(&tidy(bytes), BEGIN).is_none() => Err(TlsError::NotPem { file }),
        None => Ok(contents),
    }
}

impl Contents {
    /// Reads every intact block, and lists the others.
    pub fn of(bytes: &[u8]) -> Self {
        let (text, mut contents) = (tidy(bytes), Self::default());
        let (mut before, mut rest) = until_begin(&text);
        for number in 1.. {
            if split(before, END).is_some() {
                contents.damaged.push((number, Damage::Other));
            }
            let Some((block, next)) = rest.map(until_begin) else { break };
            let (label, body) = split(block, DASHES).unwrap_or_default();
            let ended = split(body, &[END, label, DASHES].concat());
            if ended.and_then(|(body, _)| contents.add(label, body)).is_none() {
                let is_certificate = block.starts_with(b"CERTIFICATE-") && is_at_start_of_line(before);
                let damage = if is_certificate { Damage::of_certificate(block, next) } else { Damage::Other };
                contents.damaged.push((number, damage));
            }
            (before, rest) = (ended.map_or(body, |(_, after)| after), next);
        }
        contents
    }

    /// Adds a block. Returns `None` if it is damaged.
    fn add(&mut self, label: &[u8], body: &[u8]) -> Option<()> {
        match label {
            CERTIFICATE | b"X509 CERTIFICATE" => {
                let certificate: CertificateDer<'_> = decode(CERTIFICATE, body)?;
                Fields::of(&certificate)?;
                if !self.certificates.contains(&certificate) {
                    self.certificates.push(certificate);
                }
            }
            b"X509 CRL" => self.has_revocations = true,
            _ if !label.ends_with(b"PRIVATE KEY") => {}
            _ if label.starts_with(b"ENCRYPTED") || split(body, b"ENCRYPTED").is_some() => {
                self.keys.push(Err(TlsError::EncryptedKey));
            }
            b"PRIVATE KEY" | b"RSA PRIVATE KEY" | b"EC PRIVATE KEY" => {
                let key = Ok(Zeroizing::new(decode(label, body)?));
                if !self.keys.contains(&key) {
                    self.keys.push(key);
                }
            }
            _ => self.keys.push(Err(TlsError::UnsupportedKey)),
        }
        Some(())
    }
}

/// Returns the text without comments, and with one byte for each character of ASCII.
fn tidy(bytes: &[u8]) -> Zeroizing<Vec<u8>> {
    let bytes = [&b"\xEF\xBB\xBF"[..], b"\xFF\xFE", b"\xFE\xFF"]
        .iter()
        .find_map(|mark| bytes.strip_prefix(*mark))
        .unwrap_or(bytes);
    let narrow = copy(bytes.len(), bytes.iter().copied().filter(|byte| *byte != 0));
    let lines = narrow.split_inclusive(|byte| b"\r\n".contains(byte));
    copy(bytes.len(), lines.filter(|line| !line.trim_ascii_start().starts_with(b"#")).flatten().copied())
}

/// Decodes Base64 with the decoder of rustls, which takes constant time for a key.
fn decode<T: PemObject>(label: &[u8], body: &[u8]) -> Option<T> {
    let (first, last) = ([BEGIN, label, DASHES, b"\n"].concat(), [b"\n", END, label, DASHES].concat());
    let block =
        copy(first.len() + body.len() + last.len(), first.into_iter().chain(digits(body)).chain(last));
    T::from_pem_slice(&block).ok()
}

/// Returns the characters of a text without its blanks and its line ends, which may be written out.
fn digits(text: &[u8]) -> impl Iterator<Item = u8> {
    let is_escape = |at: usize| matches!(text.get(at..at + 2), Some(b"\\n" | b"\\r"));
    let is_digit = move |at: &usize| {
        // Text from a web page may have spaces outside ASCII.
        text[*at].is_ascii_graphic() && !is_escape(*at) && !at.checked_sub(1).is_some_and(is_escape)
    };
    (0..text.len()).filter(is_digit).map(|at| text[at])
}

/// Returns whether only blanks follow the last line end of `before`.
fn is_at_start_of_line(before: &[u8]) -> bool {
    before.rsplit(|byte| b"\r\n".contains(byte)).take(1).flat_map(digits).next().is_none()
}

/// Returns the text before the next block, and the rest from that block's label on.
fn until_begin(text: &[u8]) -> (&[u8], Option<&[u8]>) {
    split(text, BEGIN).map_or((text, None), |(before, rest)| (before, Some(rest)))
}

/// Copies text that may hold a key. The copy never grows, because that would leave the key in freed memory.
fn copy(bytes_max: usize, bytes: impl Iterator<Item = u8>) -> Zeroizing<Vec<u8>> {
    let mut text = Zeroizing::new(Vec::with_capacity(bytes_max));
    text.extend(bytes);
    text
}

/// Returns what stands before and behind the first `mark`.
fn split<'a>(text: &'a [u8], mark: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = text.windows(mark.len()).position(|there| there == mark)?;
    Some((&text[..at], &text[at + mark.len()..]))
}
