//! TLS on rustls: the host's settings, the certificates of peers, and the encryption of one connection. This module
//! must not know a socket, or what the bytes mean.
//!
//! Without the feature `tls`, the types have no values. So other modules need no conditions of their own.

#[cfg(not(feature = "tls"))]
mod absent;
#[cfg(feature = "tls")]
mod authorities;
#[cfg(feature = "tls")]
mod certificate;
#[cfg(feature = "tls")]
mod error;
mod failure;
#[cfg(feature = "tls")]
mod layer;
#[cfg(feature = "tls")]
mod name;
#[cfg(feature = "tls")]
mod own;
#[cfg(feature = "tls")]
#[doc(hidden)]
pub mod pem;
#[cfg(feature = "tls")]
mod settings;
#[cfg(all(test, feature = "tls"))]
mod tests;
#[cfg(feature = "tls")]
#[doc(hidden)]
pub mod x509;

use std::io::IoSlice;
use std::net::IpAddr;

use crate::endpoint::Endpoint;

#[cfg(not(feature = "tls"))]
pub(crate) use absent::{Layer, PeerCertificate, Tls};
pub use failure::TlsFailure;
#[cfg(feature = "tls")]
pub(crate) use layer::Layer;
#[cfg(feature = "tls")]
pub use {
    authorities::server_verifier, certificate::PeerCertificate, error::TlsError, own::certified_key,
    settings::Tls,
};

/// The socket below a [`Layer`]. A transfer returns how many bytes it moved, or `None` if the connection has ended.
#[cfg_attr(not(feature = "tls"), allow(dead_code))]
pub(crate) trait Wire {
    fn read(&mut self, into: &mut [u8]) -> Option<usize>;
    fn write_slices(&mut self, slices: &[IoSlice<'_>]) -> Option<usize>;
    /// Returns what a read of one byte would, and takes nothing.
    fn peek(&mut self) -> Option<usize>;
}

/// What an operator should know of an end's own files. The texts name an algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(feature = "tls"), allow(dead_code))]
pub(crate) enum Warning {
    ExpiresIn { seconds: u64 },
    Expired,
    NotValidYet,
    UnsupportedChain(&'static str),
    UnsupportedAuthority(&'static str),
}

/// Which end of a connection this is.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(not(feature = "tls"), allow(dead_code))]
pub(crate) enum Side<'a> {
    Listener,
    /// It has dialled this address, or a path. The address may have come from a host name.
    Dialler {
        host: Option<&'a str>,
        address: Option<IpAddr>,
    },
}

impl<'a> Side<'a> {
    pub(crate) fn dialling(endpoint: &'a Endpoint) -> Self {
        Self::Dialler {
            host: endpoint.host_name(),
            address: endpoint.socket_addr().map(|address| address.ip()),
        }
    }
}

/// Returns whether these first bytes of a connection are a handshake or an alert of TLS.
pub(crate) fn begins(bytes: &[u8]) -> bool {
    matches!(bytes, [0x15 | 0x16] | [0x15 | 0x16, 3, ..])
}
