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

/// What one file holds.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// Each key, or why it cannot be used.
    pub(super) keys: Vec<Result<Zeroizing<PrivateKeyDer<'static>>, TlsError>>,
    pub(super) has_revocations: bool,
}

pub(super) fn read(bytes: &[u8], file: &'static str) -> Result<Contents, TlsError> {
    let (text, mut contents) = (tidy(bytes), Contents::default());
    let mut rest = &text[..];
    for block in 1.. {
        let damaged = TlsError::Damaged { file, block };
        let (before, begun) =
            split(rest, BEGIN).map_or((rest, None), |(before, begun)| (before, Some(begun)));
        if split(before, END).is_some() {
            return Err(damaged);
        }
        let Some(begun) = begun else {
            // DER begins with a sequence of more than 127 bytes, unless it is a short key.
            let is_der = matches!(bytes, [0x30, 0x80..=0x84, ..] | [0x30, _, 2, 1, ..]);
            return if block == 1 && is_der { Err(TlsError::NotPem { file }) } else { Ok(contents) };
        };
        let (label, body) = split(begun, DASHES).ok_or(damaged)?;
        let (body, after) = split(body, &[END, label, DASHES].concat()).ok_or(damaged)?;
        split(body, BEGIN)
            .map_or(Some(()), |_| None)
            .and_then(|()| contents.add(label, body))
            .ok_or(damaged)?;
        rest = after;
    }
    Ok(contents)
}

impl Contents {
    /// Adds a block. Returns `None` if it is damaged.
    fn add(&mut self, label: &[u8], body: &[u8]) -> Option<()> {
        match label {
            b"CERTIFICATE" | b"X509 CERTIFICATE" => {
                let certificate: CertificateDer<'_> = decode(b"CERTIFICATE", body)?;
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
    let is_escape = |at: usize| matches!(body.get(at..at + 2), Some(b"\\n" | b"\\r"));
    let is_digit = |at: &usize| {
        // Text from a web page may have spaces outside ASCII.
        body[*at].is_ascii_graphic() && !is_escape(*at) && !at.checked_sub(1).is_some_and(is_escape)
    };
    let digits = (0..body.len()).filter(is_digit).map(|at| body[at]);
    let (first, last) = ([BEGIN, label, DASHES, b"\n"].concat(), [b"\n", END, label, DASHES].concat());
    let block = copy(first.len() + body.len() + last.len(), first.into_iter().chain(digits).chain(last));
    T::from_pem_slice(&block).ok()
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
