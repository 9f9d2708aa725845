//! Why a handshake of TLS has failed. This module must not know rustls.

use thiserror::Error;

/// Why a handshake of TLS has failed, as one end sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum TlsFailure {
    /// The other side's certificate has expired, or is not valid yet.
    #[error("the other side's certificate has expired, or is not valid yet")]
    Expired,
    /// The other side's chain of certificates leads to none of this side's authorities.
    #[error("the other side's certificate is from none of this side's authorities")]
    UnknownAuthority,
    /// The listener's certificate lacks the name that the dialler expects.
    #[error("the other side's certificate lacks the expected name or address")]
    WrongName,
    /// The other side's certificate is malformed, uses an unsupported algorithm, or is not meant for a server or a client as needed.
    #[error(
        "the other side's certificate is malformed, is not meant for this use, or needs an unsupported algorithm such as P-521 or ECDSA with SHA-512"
    )]
    BadCertificate,
    /// The listener demands a certificate, and the dialler has none.
    #[error("the listener demands a certificate, and the dialler has none")]
    NoCertificate,
    /// The other side says that this side's certificate has expired, or is not valid yet.
    #[error("the other side says that this side's certificate has expired, or is not valid yet")]
    OwnExpired,
    /// The other side does not trust the authority of this side's certificate.
    #[error("the other side does not trust the authority of this side's certificate")]
    OwnUntrusted,
    /// The other side refuses this side's certificate for another reason, such as its names.
    #[error("the other side refuses this side's certificate: check its names and its extended key usage")]
    OwnRefused,
    /// This side uses TLS, and the other side does not.
    #[error("this side uses TLS, and the other side does not")]
    NoTls,
    /// The other side uses TLS, and this side does not.
    #[error("the other side uses TLS, and this side does not")]
    TlsWanted,
    /// The two sides share no version or cipher, or the other side has broken the protocol.
    #[error("the two sides share no version or cipher of TLS, or the other side has broken its rules")]
    Protocol,
    /// The connection ended during the handshake, or the handshake took too long. A listener on libzmq can look like
    /// this, too.
    #[error("the handshake of TLS was cut off; perhaps the other side does not use TLS")]
    CutOff,
}

impl TlsFailure {
    /// The names of all failures, in the order of the variants.
    pub(crate) const NAMES: [&'static str; 12] = [
        "tlsExpired",
        "tlsUnknownAuthority",
        "tlsWrongName",
        "tlsBadCertificate",
        "tlsNoCertificate",
        "tlsOwnExpired",
        "tlsOwnUntrusted",
        "tlsOwnRefused",
        "noTls",
        "tlsWanted",
        "tlsProtocol",
        "tlsCutOff",
    ];

    /// Returns a stable name for programs. The labels of [`Metrics`](crate::Metrics) use it.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }
}
