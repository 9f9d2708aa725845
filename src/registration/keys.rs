//! The keys of a topology, and the list of keys that may connect to it. A topology uses keys for all its
//! connections or for none. Once it has keys, it never dials unencrypted.

use super::verify;
use crate::endpoint::{BindEndpoint, Endpoint, Scheme};
use crate::error::RegisterError;
use crate::io;
use crate::io::Io;
use crate::keys::{KeyPair, PublicKey};
use crate::protocol::handshake::authentication;
use crate::protocol::lifecycle;
use crate::secret::Secret;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::dial::descriptor::Wanted;
use crate::state::dial::intents::{Intent, IntentPhase};
use crate::state::ids::TopologyIx;
use crate::state::peer::LostReason;
use crate::state::table::Table;
use crate::state::topology::Topologies;
use crate::state::topology::TopologyEnd;
use crate::state::topology::allowed::{Allowed, AllowedKey};

/// Returns the keys of a topology that dials these endpoints. These are its own keys if it has some, or new
/// ones if only its peers have keys. Without any key, returns `None`.
pub(super) fn settle<'e>(
    io: &Io,
    own: Option<KeyPair>,
    listens: bool,
    endpoints: impl Iterator<Item = &'e Endpoint> + Clone,
) -> Result<Option<KeyPair>, RegisterError> {
    check_schemes(endpoints.clone().map(Endpoint::as_str))?;
    if own.is_none() && endpoints.clone().all(|endpoint| endpoint.key().is_none()) {
        return Ok(None);
    }
    check_curve(io)?;
    for endpoint in endpoints {
        if endpoint.is_ipc() {
            return Err(RegisterError::KeysOverIpc { path: endpoint.as_str().into() });
        }
        let Some(key) = endpoint.key() else {
            return Err(RegisterError::PeerKeyMissing { endpoint: endpoint.clone() });
        };
        own.as_ref().map_or(Ok(()), |own| check_public(own, key))?;
    }
    match own {
        Some(own) => check_public(&own, &own.public).map(|()| Some(own)),
        // Peers must know the public key of a topology that listens. So the engine cannot draw new keys for
        // it.
        None if listens => Err(RegisterError::OwnKeysMissing),
        None => io::generate_keys().map(Some).ok_or(RegisterError::NoCurve),
    }
}

/// Checks the endpoints at which a topology listens.
pub(super) fn check_binds(
    io: &Io,
    own: Option<&KeyPair>,
    binds: &[&BindEndpoint],
) -> Result<(), RegisterError> {
    check_schemes(binds.iter().map(|bind| bind.as_str()))?;
    match own.and(binds.iter().find(|bind| bind.as_str().starts_with("ipc://"))) {
        Some(bind) => check_curve(io).and(Err(RegisterError::KeysOverIpc { path: bind.as_str().into() })),
        None => Ok(()),
    }
}

/// Refuses the endpoints that only sessions can have, and those that this platform lacks.
pub(super) fn check_schemes<'e>(endpoints: impl Iterator<Item = &'e str>) -> Result<(), RegisterError> {
    for endpoint in endpoints {
        if Scheme::is_for_sessions(endpoint) {
            return Err(RegisterError::SchemeOfSessions);
        }
        if let Some(Ok(endpoint)) = io::is_unavailable_endpoint(endpoint).then(|| endpoint.parse()) {
            return Err(RegisterError::Io { endpoint, error: io::IoError::Unsupported });
        }
    }
    Ok(())
}

/// Refuses the topology's own secret key where a public key is expected.
fn check_public(own: &KeyPair, public: &PublicKey) -> Result<(), RegisterError> {
    if own.secret.is_shown_by(public) { Err(RegisterError::SecretAsPublic) } else { Ok(()) }
}

/// Checks and sets the keys again when one list of endpoints is replaced: the host's own list, or the
/// described one. The endpoints of the other list stay.
pub(super) fn settle_again(
    core: &mut Core,
    index: TopologyIx,
    wanted: &[Wanted],
    is_described: bool,
) -> Result<(), RegisterError> {
    let topology = core.topologies.get(index);
    let others = endpoints(&core.table, index, |intent| intent.is_described != is_described);
    let all = wanted.iter().map(|(endpoint, _)| endpoint).chain(others.iter().copied());
    let listens = topology.end.listening()[0].is_some();
    let keys = settle(&core.io, topology.keys.clone(), listens, all)?;
    check_alone(keys.as_ref(), topology.secret.as_ref())?;
    core.topologies.get_mut(index).keys = keys;
    Ok(())
}

/// Returns the endpoints of a topology's intents. Retired intents do not count, because they may belong to an
/// earlier registration.
pub(super) fn endpoints(table: &Table, index: TopologyIx, which: impl Fn(&Intent) -> bool) -> Vec<&Endpoint> {
    let is_wanted =
        |intent: &Intent| intent.topology == index && intent.phase != IntentPhase::Retired && which(intent);
    let wanted = table.intents().filter(|(_, intent)| is_wanted(intent));
    wanted.map(|(_, intent)| &intent.endpoint).collect()
}

/// The kind of client that connects to a topology.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientKind {
    /// Peers. They name their RID.
    AsPeer,
    /// Subscribers. They send no RID and no security identity.
    Unnamed,
    /// None, because the topology does not listen.
    Nobody,
}

impl ClientKind {
    fn at(end: &TopologyEnd) -> Self {
        match end {
            TopologyEnd::Publisher { .. } => Self::Unnamed,
            _ if end.listening()[0].is_some() => Self::AsPeer,
            _ => Self::Nobody,
        }
    }
}

/// Checks a list of allowed keys. Without a list, every client that knows the topology's public key may
/// connect.
pub(super) fn settle_allowed(
    keys: Option<&KeyPair>,
    enters: ClientKind,
    list: Option<&[AllowedKey]>,
) -> Result<Option<Allowed>, RegisterError> {
    let Some(list) = list else { return Ok(None) };
    if enters == ClientKind::Nobody {
        return Err(RegisterError::NotListening);
    }
    let own = keys.ok_or(RegisterError::OwnKeysMissing)?;
    list.iter().try_for_each(|allowed| check_public(own, &allowed.key))?;
    let bound = list.iter().find(|allowed| allowed.is_bound());
    if let (ClientKind::Unnamed, Some(AllowedKey { key, .. })) = (enters, bound) {
        return Err(RegisterError::SubscriberKeyBound { key: *key });
    }
    Allowed::new(list).map(Some).map_err(|key| RegisterError::KeyTwice { key })
}

/// Replaces the list of allowed keys. Ends every connection that the new list does not allow, except those of
/// a publisher's subscribers.
pub(super) fn set_allowed(
    core: &mut Core,
    index: TopologyIx,
    list: Option<&[AllowedKey]>,
) -> Result<(), RegisterError> {
    let topology = core.topologies.get_mut(index);
    topology.allowed = settle_allowed(topology.keys.as_ref(), ClientKind::at(&topology.end), list)?;
    verify::end_unfit(core, index, LostReason::KeyRevoked, |_, topologies, connection, admission| {
        authentication::judge_key(topologies, connection, admission)
    });
    Ok(())
}

/// Replaces the keys of a topology that only dials. The new keys apply to later connections. Both lanes of a
/// mesh pair need the same keys, so a pair that has only its first lane is dialled again.
pub(super) fn set_own(core: &mut Core, index: TopologyIx, own: KeyPair) -> Result<(), RegisterError> {
    let topology = core.topologies.get(index);
    if ClientKind::at(&topology.end) != ClientKind::Nobody {
        return Err(RegisterError::ListenerKeysFixed);
    }
    check_alone(Some(&own), topology.secret.as_ref())?;
    let wanted = endpoints(&core.table, index, |_| true);
    let keys = settle(&core.io, Some(own), false, wanted.iter().copied())?;
    let topology = core.topologies.get_mut(index);
    let is_new = topology.keys != keys;
    topology.keys = keys;
    if is_new && core.topologies.get(index).is_mesh() {
        let has_one_socket = |connection: &Connection| {
            connection.topology == index && connection.partner.is_none() && connection.is_opening()
        };
        let connections = core.table.iter().filter(|(_, connection)| has_one_socket(connection));
        for connection in connections.map(|(index, _)| index).collect::<Vec<_>>() {
            lifecycle::end_locally(core, connection, LostReason::Retired);
        }
    }
    Ok(())
}

/// Refuses keys beside a secret.
pub(super) fn check_alone(keys: Option<&KeyPair>, secret: Option<&Secret>) -> Result<(), RegisterError> {
    if keys.is_some() && secret.is_some() { Err(RegisterError::SecretWithKeys) } else { Ok(()) }
}

pub(super) fn set_secret(
    topologies: &mut Topologies,
    index: TopologyIx,
    secret: Secret,
) -> Result<(), RegisterError> {
    let topology = topologies.get_mut(index);
    check_alone(topology.keys.as_ref(), Some(&secret))?;
    if topology.secret.is_none() && ClientKind::at(&topology.end) != ClientKind::Nobody {
        return Err(RegisterError::ListenerWithoutSecret);
    }
    topology.secret = Some(secret);
    Ok(())
}

/// Refuses keys where the engine cannot encrypt.
fn check_curve(io: &Io) -> Result<(), RegisterError> {
    if !io.takes_keys() {
        return Err(RegisterError::KeysNeedLibzmq);
    }
    if io::has_curve() { Ok(()) } else { Err(RegisterError::NoCurve) }
}
