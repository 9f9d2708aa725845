//! A peer as a foreign host sees it.

use crate::abi::{Growing, wakeful_bytes};

/// The other end in an event: a peer, a publisher or a session. What is not known is zero or empty.
#[repr(C)]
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
}

// SAFETY: Numbers and raw pointers after the size, without padding.
unsafe impl Growing for wakeful_peer {}
