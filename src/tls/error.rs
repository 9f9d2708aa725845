//! Why certificates, a key or a name were refused. No error holds a byte of its input.

use thiserror::Error;

/// The reason why a certificate, a key, authorities or a name were refused. `file` is `certificate`, `key` or
/// `authorities`. **Needs the feature `tls`.**
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The file is binary, such as DER or PKCS#12.
    #[error("the {file} file is not PEM text; convert DER or PKCS#12 with openssl")]
    #[non_exhaustive]
    NotPem {
        /// Which file.
        file: &'static str,
    },
    /// A block lacks its first or last line, or its content is not what its label says.
    #[error("block {block} of the {file} file is cut off or damaged")]
    #[non_exhaustive]
    Damaged {
        /// Which file.
        file: &'static str,
        /// The number of the block, from 1.
        block: usize,
    },
    /// The file has no certificate. It may be empty, or hold only a key or a request for a certificate.
    #[error("the {file} file has no block that begins with BEGIN CERTIFICATE")]
    #[non_exhaustive]
    NoCertificate {
        /// Which file.
        file: &'static str,
    },
    /// The key file has no private key.
    #[error("the key file has no private key")]
    NoKey,
    /// The certificate file has only a key, and the key file only certificates.
    #[error("the certificate file and the key file are swapped")]
    Swapped,
    /// The key is protected by a password.
    #[error("the key is encrypted; decrypt it with `openssl pkey -in KEY -out PLAIN_KEY`")]
    EncryptedKey,
    /// The key file has different keys.
    #[error("the key file has more than one private key")]
    SeveralKeys,
    /// The key is of a kind that cannot be used.
    #[error(
        "the key is of an unsupported kind, such as P-521 or Ed448, or is damaged; use ECDSA on P-256 or P-384, Ed25519, or RSA of 2,048 to 4,096 bits"
    )]
    UnsupportedKey,
    /// The key belongs to none of the certificates.
    #[error("the key does not belong to the certificate")]
    KeyMismatch,
    /// The certificate is of X.509 version 1, or has a critical extension that is not supported.
    #[error(
        "the certificate is of X.509 version 1, or has an unknown critical extension; issue it with a subjectAltName"
    )]
    UnsupportedCertificate,
    /// The file of authorities has a revocation list, which would have no effect.
    #[error("the authorities file has a revocation list, and such lists are not supported; remove it")]
    RevocationList,
    /// The expected name is no DNS name, IP address or URI.
    #[error(
        "the expected name must be a DNS name or an IP address, without a port, or a URI such as spiffe://example.org/a"
    )]
    Name,
}
