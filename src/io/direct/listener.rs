//! A listener. This module must not know what a link carries.

use super::handshake::Own;
use super::publisher::Publisher;
use crate::clock::RealTime;
use crate::collections::slots::Key;
use crate::io::ipc::TemporaryPath;
use crate::tls::Tls;

/// How far a listener is from its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    /// It has the socket with this key among the acceptors.
    Open(Key),
    /// The socket is closed. A publisher stays until its subscribers have their last messages. They have until this time
    /// for that, or none at all.
    Closed(Option<RealTime>),
    /// That time is over.
    GivenUp,
}

pub(super) struct Listener {
    pub(super) port: Port,
    /// The place of a socket that listens at `ipc://*`.
    pub(super) path: Option<TemporaryPath>,
    pub(super) owner: u32,
    pub(super) own: Own,
    pub(super) frame_bytes_max: u32,
    /// How many links are opening.
    pub(super) pending_links: usize,
    pub(super) publisher: Option<Publisher>,
    /// The settings for the next connections.
    pub(super) tls: Option<Tls>,
}

impl Listener {
    pub(super) fn acceptor(&self) -> Option<Key> {
        if let Port::Open(acceptor) = self.port { Some(acceptor) } else { None }
    }
}
