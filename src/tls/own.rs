//! An end's own certificate and key, and what its peers will object to. Only the peers refuse a certificate: they may have
//! another clock, or more algorithms.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use rustls::Error;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::error::TlsError;
use super::x509::{self, Fields};
use super::{Warning, pem};

/// A certificate expires soon in the last fifth of its life, and at most in its last two weeks. Tools renew it earlier.
const SOON_PARTS: u64 = 5;
const SOON_SECONDS_MAX: u64 = 14 * 86_400;

#[derive(Debug)]
pub(super) struct Own {
    pub(super) pair: Arc<CertifiedKey>,
    /// The first and the last second of the certificate, in Unix time.
    validity: Option<(u64, u64)>,
    unsupported: Option<&'static str>,
    /// The last [`Age`] that was reviewed, or 0.
    reviewed: AtomicU8,
}

#[derive(Clone, Copy)]
enum Age {
    Early = 1,
    Fresh,
    Expiring,
    Expired,
}

impl Own {
    pub(super) fn read(chain: &[u8], key: &[u8], provider: &CryptoProvider) -> Result<Self, TlsError> {
        let (pair, algorithms) =
            (read_pair(chain, key, provider)?, provider.signature_verification_algorithms.all);
        // An issuer's dates may not matter, because a peer can have another path. Nobody checks the signature of a root.
        let validity = path(&pair.cert).next().and_then(|own| own.validity());
        let unsupported = path(&pair.cert).find_map(|it| {
            it.unsupported_key(algorithms).or(it.unsupported_signature(algorithms).filter(|_| !it.is_root()))
        });
        Ok(Self { pair: Arc::new(pair), validity, unsupported, reviewed: AtomicU8::new(0) })
    }

    pub(super) fn expiry(&self) -> Option<u64> {
        self.validity.map(|(_, last)| last)
    }

    /// Gives each warning once. Returns the time until the next one.
    pub(super) fn review(&self, now: u64, mut warn: impl FnMut(Warning)) -> Option<Duration> {
        let (first, last) = self.validity?;
        let soon = last - (last.saturating_sub(first) / SOON_PARTS).min(SOON_SECONDS_MAX);
        let (age, warning, next) = match now {
            _ if now < first => (Age::Early, Some(Warning::NotValidYet), Some(first)),
            _ if now < soon => (Age::Fresh, None, Some(soon)),
            _ if now <= last => {
                (Age::Expiring, Some(Warning::ExpiresIn { seconds: last - now }), Some(last + 1))
            }
            _ => (Age::Expired, Some(Warning::Expired), None),
        };
        let before = self.reviewed.swap(age as u8, Ordering::Relaxed);
        self.unsupported.filter(|_| before == 0).map(Warning::UnsupportedChain).map(&mut warn);
        warning.filter(|_| before != age as u8).map(warn);
        next.map(|next| Duration::from_secs(next - now))
    }
}

/// Returns the first certificate and its issuers. A file may also have certificates that no peer will use.
fn path<'a>(chain: &'a [CertificateDer<'a>]) -> impl Iterator<Item = Fields<'a>> {
    let all = || chain.iter().filter_map(|certificate| Fields::of(certificate));
    let issuer = move |of: &Fields<'a>| {
        let issuers = all().filter(|it| it.subject == of.issuer && of.subject != of.issuer);
        issuers.max_by_key(|it| it.validity().map(|(_, last)| last))
    };
    std::iter::successors(all().next(), issuer).take(chain.len())
}

fn read_pair(chain: &[u8], key: &[u8], provider: &CryptoProvider) -> Result<CertifiedKey, TlsError> {
    let (first, mut second) = (pem::read(chain, "certificate")?, pem::read(key, "key")?);
    if first.certificates.is_empty() {
        let is_swapped = !first.keys.is_empty() && !second.certificates.is_empty();
        return Err(if is_swapped {
            TlsError::Swapped
        } else {
            TlsError::NoCertificate { file: "certificate" }
        });
    }
    let key = second.keys.pop().ok_or(TlsError::NoKey)??;
    if !second.keys.is_empty() {
        return Err(TlsError::SeveralKeys);
    }
    certified_key(first.certificates, &key, provider)
}

/// Pairs a key with its certificate, which may stand anywhere in `chain`.
///
/// # Errors
///
/// The key or the certificate is not supported, or the key belongs to none of the certificates.
pub fn certified_key(
    mut chain: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'_>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let key = x509::load_key(key, &chain, provider).map_err(|error| match error {
        Error::InconsistentKeys(_) => TlsError::KeyMismatch,
        _ => TlsError::UnsupportedKey,
    })?;
    // Some tools put the authority first. TLS wants the end's own certificate there.
    let fits = |at: usize| CertifiedKey::new(vec![chain[at].clone()], key.clone()).keys_match();
    let Some(own) = (0..chain.len()).find(|at| fits(*at).is_ok()) else {
        let is_readable = chain.is_empty() || matches!(fits(0), Err(Error::InconsistentKeys(_)));
        return Err(if is_readable { TlsError::KeyMismatch } else { TlsError::UnsupportedCertificate });
    };
    chain[..=own].reverse();
    Ok(CertifiedKey::new(chain, key))
}
