//! The targets of calls, and what choosing a connection for one can find.

use crate::name::{ChannelName, MeshName, Rid};
use crate::state::connection::Connection;
use crate::state::ids::ConnectionIx;
use crate::state::peer::{ConnectionId, Peer};
use crate::wire::HostState;

/// The target of a message or request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Target<'a> {
    /// A server of this channel, picked by weight. This engine must be a client of the channel.
    Channel(&'a ChannelName),
    /// A node of this mesh that serves this channel, picked by weight.
    ///
    /// The picked node can be the calling node itself. That node has no `Ready` or `Lost` event and cannot be
    /// closed.
    MeshChannel(&'a MeshName, &'a ChannelName),
    /// The node of this mesh with this RID. It can be the calling node itself.
    Node(&'a MeshName, &'a Rid),
    /// The server that owns this key. All clients with the same ready servers pick the same one, by rendezvous hashing
    /// of the key and the RIDs. Only the keys of a server that leaves move. Weights above 0, a missed probe and a full
    /// queue move none.
    Keyed(&'a ChannelName, &'a [u8]),
    /// The node that owns this key, among those that serve the channel. See [`Target::Keyed`].
    MeshKeyed(&'a MeshName, &'a ChannelName, &'a [u8]),
    /// The peer of this connection: a server, a mesh node, or a client. A client takes only messages.
    Peer(ConnectionId),
    /// The server of this channel with this RID, whatever its weight. While it is not ready and serving, the call fails with
    /// [`NoRoute::Unavailable`](crate::NoRoute::Unavailable), and goes to no other server.
    Server(&'a ChannelName, &'a Rid),
}

/// How calls by channel are spread. Each way passes over members with a full queue, and over members with a missed
/// probe while another is healthy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias = "load balancing")]
pub enum Balancing {
    /// In turn, by weight. Each engine begins at a random place.
    #[default]
    RoundRobin,
    /// To a member with the fewest pending requests and [pending](crate::Delivery::pending) messages of this host, and among
    /// equals in turn. Messages count only if the member confirms them, and only to place a message. A request that has timed
    /// out or was cancelled counts until the member's next reply or ACK, or under a
    /// [limit](crate::Client::requests_per_member_max) while it keeps its place. A slow or hung member so gets few calls.
    FewestPending,
}

impl From<ConnectionId> for Target<'_> {
    fn from(connection: ConnectionId) -> Self {
        Self::Peer(connection)
    }
}

impl From<&Peer> for Target<'_> {
    fn from(peer: &Peer) -> Self {
        Self::Peer(peer.connection())
    }
}

impl<'a> Target<'a> {
    #[inline]
    pub(crate) fn channel(self) -> Option<&'a ChannelName> {
        match self {
            Self::Channel(channel)
            | Self::Keyed(channel, _)
            | Self::Server(channel, _)
            | Self::MeshKeyed(_, channel, _)
            | Self::MeshChannel(_, channel) => Some(channel),
            Self::Node(..) | Self::Peer(_) => None,
        }
    }

    /// Returns the channel and the key of a call by key.
    #[inline]
    pub(crate) fn keyed(self) -> Option<(&'a ChannelName, &'a [u8])> {
        match self {
            Self::Keyed(channel, key) | Self::MeshKeyed(_, channel, key) => Some((channel, key)),
            _ => None,
        }
    }
}

impl<'a> From<&'a ChannelName> for Target<'a> {
    fn from(channel: &'a ChannelName) -> Self {
        Self::Channel(channel)
    }
}

impl<'a> From<(&'a MeshName, &'a ChannelName)> for Target<'a> {
    fn from((mesh, channel): (&'a MeshName, &'a ChannelName)) -> Self {
        Self::MeshChannel(mesh, channel)
    }
}

/// A server has no such short form: write [`Target::Server`]. A second pair with an RID would make this call ambiguous:
///
/// ```
/// # fn call(engine: &mut wakeful::Engine, rid: wakeful::Rid) -> Result<(), Box<dyn std::error::Error>> {
/// engine.send((&"lobby".parse()?, &rid), &[b"hello"])?;
/// # Ok(())
/// # }
/// ```
impl<'a> From<(&'a MeshName, &'a Rid)> for Target<'a> {
    fn from((mesh, rid): (&'a MeshName, &'a Rid)) -> Self {
        Self::Node(mesh, rid)
    }
}

/// The result of choosing a connection for a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    /// The call goes to this connection.
    Connection(ConnectionIx),
    /// No member of the channel has room. This is one of them.
    Full(ConnectionIx),
    /// A suitable peer is known, but none is ready.
    Unavailable,
    /// No suitable peer is known.
    NotFound,
}

/// Whether a member can take a call now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fitness {
    /// Ready and serving.
    Ready,
    /// Not ready, or still preparing. As far as is known, the member serves or will serve.
    NotReady,
    /// Draining, or otherwise out of service. Such a member is never picked, whether its connection is ready
    /// or only admitted.
    NotServing,
}

impl Fitness {
    /// Returns the fitness of a connection's peer.
    pub(crate) fn of(connection: Option<&Connection>) -> Self {
        match connection {
            Some(connection) if connection.stands() => match connection.peer_state {
                HostState::Serving if connection.is_in_use() => Self::Ready,
                HostState::Serving | HostState::Preparing => Self::NotReady,
                _ => Self::NotServing,
            },
            // Before its admission and after its end, the peer's state is unknown.
            _ => Self::NotReady,
        }
    }
}

/// The result of picking a member for a channel call (contract §5).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selection<K> {
    /// This member takes the call.
    Member(K),
    /// No member is ready, but at least one member of weight above 0 is in service.
    Unavailable,
    /// No member is known, or all members have weight 0 or are out of service.
    NotFound,
}
