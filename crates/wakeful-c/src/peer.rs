//! A peer as a foreign host sees it.

use wakeful::PeerCertificate;

use crate::abi::{Growing, wakeful_bytes};

/// The other end in an event: a peer, a publisher or a session. What is not known is zero or empty.
#[repr(C)]
#[derive(Clone, Copy)]
pub struct wakeful_peer {
    pub size: u32,
    pub reserved: u32,
    /// The id of the connection or session. It is never given again.
    pub id: u64,
    /// The name of this engine's registration.
    pub topology: wakeful_bytes,
    pub rid: wakeful_bytes,
    pub generation: u64,
    /// The endpoint that this engine has dialled.
    pub endpoint: wakeful_bytes,
    /// The IP address of a connection or session, as text.
    pub address: wakeful_bytes,
    /// The public key of a connection, in Z85.
    pub key: wakeful_bytes,
    /// The path of a WebSocket session's URL, and what follows its `?`. Neither is decoded.
    pub path: wakeful_bytes,
    pub query: wakeful_bytes,
    /// The `Origin` field of a WebSocket client: in a browser, the site whose page has connected.
    pub origin: wakeful_bytes,
    /// Under TLS, the DNS names, URIs and IP addresses in its verified certificate, with a space between them.
    pub tls_names: wakeful_bytes,
    /// The common name in that certificate, on which the engine bases no decision, and the certificate itself as DER.
    pub tls_common_name: wakeful_bytes,
    pub tls_certificate: wakeful_bytes,
    /// The port that belongs to the `address` of a session.
    pub port: u64,
    /// In `WAKEFUL_EVENT_LOST`: how many of this host's messages it has handled or discarded in the end.
    pub confirmed: u64,
    /// In `WAKEFUL_EVENT_LOST`: how many of its messages, requests and replies this host never got.
    pub unhandled: u64,
    /// The subprotocol that a WebSocket client has got.
    pub subprotocol: wakeful_bytes,
}

// SAFETY: Numbers and raw pointers after the size, without padding.
unsafe impl Growing for wakeful_peer {}

impl wakeful_peer {
    /// Lends the fields of a certificate, which must stay in place.
    pub(crate) fn with_certificate(self, certificate: Option<&PeerCertificate>) -> Self {
        let Some(certificate) = certificate else { return self };
        Self {
            tls_names: wakeful_bytes::lend(certificate.names_text()),
            tls_common_name: wakeful_bytes::lend_if(certificate.common_name()),
            tls_certificate: wakeful_bytes::lend(certificate.der()),
            ..self
        }
    }
}
