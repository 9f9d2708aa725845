//! The names in a certificate. This module verifies nothing: it reads what rustls has verified.

use std::fmt;

use rustls::pki_types::CertificateDer;

use super::x509::Fields;

/// The verified certificate of a peer. The peer has proved that it has the key. **Needs the feature `tls`.**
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
