//! Why a target has no ready peer, and the host names that registrations follow.

use std::collections::HashMap;
use std::fmt;
use std::time::{Duration, Instant};

use wakeful::internal::Deferrable;
use wakeful::{
    ConnectionStatus, Endpoint, Engine, Failure, HostState, IntentStatus, LastFailure, Peer, Registration,
    RejectReason, ResolveError, Rid, RouteState, Snapshot, Target, TopologyName,
};
use wakeful_dns::{Follower, Name};

use crate::clock;

/// The log names the cause of unsent requests at most so often.
const LINES_APART: Duration = Duration::from_secs(5);

/// A reason why a call finds no peer.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Cause {
    /// The last attempt to reach an endpoint has failed, or its connection was lost.
    #[non_exhaustive]
    NotConnected {
        /// The endpoint.
        endpoint: Endpoint,
        /// How the attempt or the connection ended.
        failure: LastFailure,
    },
    /// A host name does not resolve.
    #[non_exhaustive]
    Unresolved {
        /// The name.
        name: Name,
        /// The resolver's failure.
        error: ResolveError,
    },
    /// The first attempt to reach an endpoint is not over. If that lasts, its host hangs or a firewall drops the packets.
    #[non_exhaustive]
    Connecting {
        /// The endpoint.
        endpoint: Endpoint,
    },
    /// A peer is connected, but its host prepares, drains or is otherwise out of service.
    #[non_exhaustive]
    NotServing {
        /// The peer.
        peer: Peer,
        /// The state of its host.
        state: HostState,
    },
    /// A peer has the weight 0 for the channel, or is a mesh node that does not serve it.
    #[non_exhaustive]
    NoWeight {
        /// The peer.
        peer: Peer,
    },
    /// No connected peer has the RID that the target names.
    #[non_exhaustive]
    NoSuchPeer {
        /// The RID.
        rid: Rid,
    },
    /// There is no endpoint to dial, and no peer has dialled this host.
    NoEndpoint,
}

impl Cause {
    fn of_intent(IntentStatus { endpoint, state, last_failure, .. }: IntentStatus) -> Option<Self> {
        match (state, last_failure) {
            (RouteState::Ready | RouteState::Admitted, _) | (RouteState::NotRequired, None) => None,
            (_, Some(failure)) => Some(Self::NotConnected { endpoint, failure }),
            (_, None) => Some(Self::Connecting { endpoint }),
        }
    }

    fn of_peer(status: &ConnectionStatus, to: Target<'_>, engine: &Engine) -> Option<Self> {
        let peer = Peer::clone(&status.peer);
        match (status.host_state, to) {
            (HostState::Serving, _) if status.state != RouteState::Ready => {
                Some(Self::NotServing { peer, state: HostState::Preparing })
            }
            (
                HostState::Serving,
                Target::Channel(channel)
                | Target::Keyed(channel, _)
                | Target::MeshChannel(_, channel)
                | Target::MeshKeyed(_, channel, _),
            ) => (!engine.takes_calls(peer.connection(), channel)).then_some(Self::NoWeight { peer }),
            (HostState::Serving, _) => None,
            (state, _) => Some(Self::NotServing { peer, state }),
        }
    }

    /// Returns its text without the peer.
    fn reason(&self) -> String {
        match self {
            Self::NotConnected {
                failure: failure @ LastFailure::Failed(Failure::Refused(RejectReason::DuplicateConnection)),
                ..
            } => {
                format!("{failure} (another process may have the same RID; `Rid::unique` avoids that)")
            }
            Self::NotConnected { failure, .. } => failure.to_string(),
            Self::Unresolved { error, .. } => error.to_string(),
            Self::Connecting { .. } => "the handshake is not complete".into(),
            Self::NotServing { state, .. } => format!("the state of the peer is {state}"),
            Self::NoWeight { .. } => "the peer has no weight above 0 for the channel".into(),
            Self::NoSuchPeer { .. } => "no peer with that RID is connected".into(),
            Self::NoEndpoint => "there is no endpoint to dial".into(),
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotConnected { endpoint, .. } | Self::Connecting { endpoint } => write!(f, "{endpoint}: ")?,
            Self::Unresolved { name, .. } => write!(f, "{name}: ")?,
            Self::NotServing { peer, .. } | Self::NoWeight { peer } => write!(f, "{}: ", peer.rid())?,
            Self::NoSuchPeer { rid } => write!(f, "{rid}: ")?,
            Self::NoEndpoint => {}
        }
        f.write_str(&self.reason())
    }
}

#[derive(Default)]
pub(crate) struct Causes {
    pub(crate) followers: HashMap<Registration, Follower>,
    logged_at: Option<Instant>,
}

impl Causes {
    /// Passes new answers of the resolver to the engine.
    #[inline]
    pub(crate) fn follow_names(&mut self, engine: &mut Engine) {
        for (end, follower) in &mut self.followers {
            follower.apply(engine).iter().for_each(|notice| notice.log(end));
        }
    }

    pub(crate) fn of(&self, to: Target<'_>, engine: &Engine) -> Vec<Cause> {
        let Some((end, topology)) = dialler_of(to) else { return Vec::new() };
        let Snapshot { intents, connections, .. } = engine.snapshot();
        let names = self.followers.get(&end).into_iter().flat_map(Follower::unresolved);
        let mut causes: Vec<_> =
            names.map(|(name, error)| Cause::Unresolved { name: name.clone(), error }).collect();
        causes.extend(intents.into_iter().filter(|it| it.topology == topology).filter_map(Cause::of_intent));
        let wanted = if let Target::Server(_, rid) | Target::Node(_, rid) = to { Some(rid) } else { None };
        // The clients of this engine's own server are no targets.
        let is_target = |peer: &Peer| {
            *peer.topology() == topology
                && (peer.endpoint().is_some() || matches!(end, Registration::MeshNode(_)))
                && wanted.is_none_or(|rid| peer.rid() == rid)
        };
        let peers: Vec<_> = connections
            .iter()
            .filter(|it| is_target(&it.peer) && it.state != RouteState::Reconnecting)
            .collect();
        causes.extend(peers.iter().filter_map(|it| Cause::of_peer(it, to, engine)));
        if peers.is_empty() {
            causes.extend(
                wanted
                    .map(|rid| Cause::NoSuchPeer { rid: rid.clone() })
                    .or((causes.is_empty() && !self.followers.contains_key(&end))
                        .then_some(Cause::NoEndpoint)),
            );
        }
        causes
    }

    /// Logs why a request has found no peer in its time.
    pub(crate) fn log(&mut self, to: Target<'_>, engine: &Engine) {
        let now = clock::now();
        let Some((end, _)) =
            dialler_of(to).filter(|_| self.logged_at.is_none_or(|at| now >= at + LINES_APART))
        else {
            return;
        };
        self.logged_at = Some(now);
        // Only a line of `Debug` may name a peer.
        let cause =
            self.of(to, engine).first().map_or("no attempt to connect has failed".into(), Cause::reason);
        log::warn!(
            logger: Deferrable,
            "{end}: a request found no peer in its time: {cause}; `Handle::causes` has the details"
        );
    }
}

fn dialler_of(to: Target<'_>) -> Option<(Registration, TopologyName)> {
    match to {
        Target::Channel(channel) | Target::Keyed(channel, _) | Target::Server(channel, _) => {
            Some((Registration::Client(channel.clone()), TopologyName::ClientServer(channel.clone())))
        }
        Target::MeshChannel(mesh, _) | Target::MeshKeyed(mesh, ..) | Target::Node(mesh, _) => {
            Some((Registration::MeshNode(mesh.clone()), TopologyName::RouteMesh(mesh.clone())))
        }
        _ => None,
    }
}
