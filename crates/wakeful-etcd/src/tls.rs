//! Certificates and keys for the connection to etcd.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::crypto::{self, CryptoProvider};
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::TlsConnector;
use wakeful::internal::pem::{Contents, Damage};
use wakeful::internal::x509::Trusted;
use wakeful::internal::{certified_key, server_verifier};
use zeroize::Zeroizing;

/// The same limit as for the command's other files.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Certificates or a private key in PEM form, as [`wakeful::Tls`] takes them. `Debug` does not show the content.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    text: Zeroizing<Vec<u8>>,
    file: Option<PathBuf>,
}

/// Why certificates or a key cannot be used. No message repeats their content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The text has no certificate, or a malformed one.
    #[error("it has no X.509 v3 certificate in PEM form, or a malformed one")]
    Certificate,
    /// The text has no private key that can be used.
    #[error(
        "it has no private key in PEM form that is unencrypted and of RSA, ECDSA P-256 or P-384, or Ed25519"
    )]
    Key,
    /// The key belongs to none of the certificates.
    #[error("the private key does not belong to the certificate")]
    Mismatch,
    /// Each authority has a kind of key that is not supported.
    #[error(
        "the authority's key is not supported, as P-521 is not; use RSA, ECDSA P-256 or P-384, or Ed25519"
    )]
    UnsupportedAuthority,
}

impl Pem {
    /// Takes a text from memory.
    pub fn new(text: impl Into<Vec<u8>>) -> Self {
        Self { text: Zeroizing::new(text.into()), file: None }
    }

    /// Reads a file. A regular file is read again before each connection, so a renewed certificate needs no restart.
    /// While the file is missing or unusable, its last good content stays.
    ///
    /// # Errors
    ///
    /// The file cannot be read, or has more than 64 MiB.
    pub fn read(file: impl AsRef<Path>) -> io::Result<Self> {
        let opened = File::open(&file)?;
        let metadata = opened.metadata()?;
        let file = metadata.is_file().then(|| std::path::absolute(file)).transpose()?;
        // A buffer that grows would leave the key in freed memory.
        let mut text = Zeroizing::new(Vec::with_capacity(metadata.len().min(FILE_BYTES_MAX) as usize + 1));
        if opened.take(FILE_BYTES_MAX + 1).read_to_end(&mut text)? as u64 > FILE_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, "the file has more than 64 MiB"));
        }
        Ok(Self { text, file })
    }

    fn read_again(&self) -> Self {
        self.file.as_ref().and_then(|file| Self::read(file).ok()).unwrap_or_else(|| self.clone())
    }

    /// Returns the intact certificates, unless there is none, or the text has one of these kinds of damage.
    fn certificates(&self, refused: &[Damage]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        let Contents { certificates, damaged, .. } = Contents::of(&self.text);
        if certificates.is_empty() || damaged.iter().any(|(_, damage)| refused.contains(damage)) {
            return Err(TlsError::Certificate);
        }
        Ok(certificates)
    }
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pem").field("file", &self.file).finish_non_exhaustive()
    }
}

/// Everything in here has passed [`roots`] or [`identity`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Tls {
    /// `None` for those of the system.
    pub(crate) authorities: Option<Pem>,
    /// The chain and the key.
    pub(crate) identity: Option<(Pem, Pem)>,
}

pub(crate) fn roots(authorities: &Pem) -> Result<Trusted, TlsError> {
    let certificates =
        authorities.certificates(&[Damage::UnreadableCertificate, Damage::MalformedCertificate])?;
    let trusted = Trusted::new(certificates).map_err(|_| TlsError::Certificate)?;
    trusted
        .unsupported(provider().signature_verification_algorithms.all)
        .map_err(|_| TlsError::UnsupportedAuthority)?;
    Ok(trusted)
}

/// Takes the first key that belongs to one of the certificates. Only etcd can tell whether it needs the others.
pub(crate) fn identity(chain: &Pem, key: &Pem) -> Result<CertifiedKey, TlsError> {
    let (chain, provider) = (chain.certificates(&[Damage::UnreadableCertificate])?, provider());
    let keys = Contents::of(&key.text).keys.into_iter().flatten();
    let pairs = keys.map(|key| {
        certified_key(chain.clone(), &key, &provider).map_err(|error| match error {
            wakeful::TlsError::KeyMismatch => TlsError::Mismatch,
            wakeful::TlsError::UnsupportedCertificate => TlsError::Certificate,
            _ => TlsError::Key,
        })
    });
    pairs.reduce(Result::or).unwrap_or(Err(TlsError::Key))
}

/// Keeps a configuration until a file changes.
pub(crate) struct Connectors {
    good: Tls,
    connector: Option<TlsConnector>,
}

impl Connectors {
    pub(crate) fn new(tls: Tls) -> Self {
        Self { good: tls, connector: None }
    }

    pub(crate) fn fresh(&mut self) -> TlsConnector {
        let Tls { authorities: old_roots, identity: old_identity } = &self.good;
        let new_roots = old_roots.as_ref().map(Pem::read_again).filter(|pem| roots(pem).is_ok());
        let new_identity = (old_identity.as_ref().map(|(chain, key)| (chain.read_again(), key.read_again())))
            .filter(|(chain, key)| identity(chain, key).is_ok());
        let now = Tls {
            authorities: new_roots.or_else(|| old_roots.clone()),
            identity: new_identity.or_else(|| old_identity.clone()),
        };
        if now != self.good {
            *self = Self::new(now);
        }
        self.connector.get_or_insert_with(|| self.good.connector()).clone()
    }
}

impl Tls {
    fn connector(&self) -> TlsConnector {
        let trusted =
            self.authorities.as_ref().map_or_else(system_roots, |pem| roots(pem).expect("it was checked"));
        let builder = ClientConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()
            .expect("ring has the default versions")
            .dangerous()
            .with_custom_certificate_verifier(server_verifier(trusted, &provider()));
        let mut config = match &self.identity {
            Some((chain, key)) => {
                let pair = identity(chain, key).expect("it was checked");
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair)))
            }
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Arc::new(config).into()
    }
}

/// Without any, each connection fails with an unknown issuer.
fn system_roots() -> Trusted {
    let mut all = rustls_native_certs::load_native_certs().certs;
    all.retain(|certificate| webpki::anchor_from_trusted_cert(certificate).is_ok());
    Trusted::new(all).expect("each was checked")
}

#[allow(deprecated, reason = "the other provider has post-quantum key exchange, but a much longer build")]
fn provider() -> CryptoProvider {
    use crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
    CryptoProvider { kx_groups: vec![X25519, SECP256R1, SECP384R1], ..crypto::ring::default_provider() }
}

#[cfg(test)]
mod tests;
