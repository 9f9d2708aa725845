//! The state of a listener, and the settings that its accepted links inherit. This module must not know what a link
//! carries.

use super::handshake::Own;
use super::publisher::Publisher;
use crate::clock::RealTime;
use crate::collections::slots::Key;
use crate::tls::Tls;

/// Whether a listener is open, and otherwise what becomes of its subscribers. A closed listener stays in the table
/// until its subscribers and pending connections are gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    /// Listening.
    Open,
    /// Closed without linger: subscribers are disconnected, and their queues dropped.
    Closed,
    /// Closed gracefully: subscribers have until this time to take their last messages.
    Lingering { until: RealTime },
    /// Closed, and the engine has stopped waiting: each subscriber gets one last write.
    GivenUp,
}

pub(super) struct Listener {
    pub(super) port: Port,
    /// The listening sockets in `Shared::acceptors`: one for each endpoint, until the listener is closed.
    pub(super) acceptors: Vec<Key>,
    /// The number by which the engine knows this listener.
    pub(super) owner: u32,
    /// How this end presents itself in ZMTP handshakes.
    pub(super) own: Own,
    /// The frame limit of an accepted link once it is no longer pending.
    pub(super) frame_bytes_max: u32,
    /// How many of its links are [pending connections](super::accepting).
    pub(super) pending_links: usize,
    /// `None` for a ROUTER.
    pub(super) publisher: Option<Publisher>,
    /// The TLS settings for connections that are accepted from now on.
    pub(super) tls: Option<Tls>,
}

impl Listener {
    pub(super) fn is_open(&self) -> bool {
        self.port == Port::Open
    }
}
