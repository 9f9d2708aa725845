//! The numbers by which a foreign host names connections, sessions, requests and tokens. No number is given twice
//! in a process. So a spent one, one of another kind and one of another engine all find nothing.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};

use wakeful::{
    ChannelName, ConnectionId, Peer, PeerCertificate, ReplyToken, RequestId, Session, SessionId,
    TopologyName, Unclaimed,
};

use crate::abi::{Growing, wakeful_bytes};
use crate::peer::wakeful_peer;

type Map<K, V> = HashMap<K, V, BuildHasherDefault<CounterHasher>>;

#[derive(Default)]
pub(crate) struct Ids {
    pub(crate) connections: Table<ConnectionId, Rc<Known>>,
    pub(crate) sessions: Table<SessionId, Rc<Known>>,
    /// The scheme of each session dialler's endpoint.
    pub(crate) schemes: HashMap<ChannelName, String>,
    pub(crate) requests: Table<RequestId, u64>,
    pub(crate) claimed: Map<u64, ReplyToken>,
    /// The token of the running callback. It is removed when the callback returns.
    pub(crate) unclaimed: Option<(u64, Unclaimed<'static>)>,
}

pub(crate) fn next_number() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// Maps ids of the engine to numbers, and back.
pub(crate) struct Table<K, V> {
    entries: Map<K, (u64, V)>,
    ids: Map<u64, K>,
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { entries: Map::default(), ids: Map::default() }
    }
}

impl<K: Copy + Eq + Hash, V> Table<K, V> {
    pub(crate) fn entry(&mut self, id: K, make: impl FnOnce(u64) -> V) -> &V {
        let (_, value) = self.entries.entry(id).or_insert_with(|| {
            let number = next_number();
            self.ids.insert(number, id);
            (number, make(number))
        });
        value
    }

    pub(crate) fn id(&self, number: u64) -> Option<K> {
        self.ids.get(&number).copied()
    }

    pub(crate) fn remove(&mut self, id: K) -> Option<V> {
        let (number, value) = self.entries.remove(&id)?;
        self.ids.remove(&number);
        Some(value)
    }
}

/// The description of a peer, made once for all its events.
pub(crate) struct Known {
    pub(crate) view: wakeful_peer,
    /// The mesh, if the peer is this engine's own node. No event tells the end of that one.
    own_node_of: Option<TopologyName>,
    /// What `view` points to.
    _bytes: [Vec<u8>; 9],
}

impl Known {
    fn new(id: u64, generation: u64, own_node_of: Option<TopologyName>, bytes: [Vec<u8>; 9]) -> Rc<Self> {
        let [topology, rid, endpoint, address, key, path, query, origin, tls_names] =
            bytes.each_ref().map(wakeful_bytes::lend);
        let (size, reserved) = (wakeful_peer::SIZE, 0);
        let view = wakeful_peer {
            size,
            reserved,
            id,
            topology,
            rid,
            generation,
            endpoint,
            address,
            key,
            path,
            query,
            origin,
            tls_names,
        };
        Rc::new(Self { view, own_node_of, _bytes: bytes })
    }
}

fn text(value: Option<impl ToString>) -> Vec<u8> {
    value.map(|value| value.to_string().into_bytes()).unwrap_or_default()
}

impl Ids {
    pub(crate) fn peer(&mut self, peer: &Peer, is_admission: bool) -> Rc<Known> {
        Rc::clone(self.connections.entry(peer.connection(), |id| {
            let bytes = [
                peer.topology().as_str().into(),
                peer.rid().as_bytes().into(),
                text(peer.endpoint().map(wakeful::Endpoint::as_str)),
                text(peer.remote_address()),
                text(peer.key()),
                Vec::new(),
                Vec::new(),
                Vec::new(),
                text(peer.certificate().map(PeerCertificate::names_text)),
            ];
            Known::new(id, peer.generation().get(), (!is_admission).then(|| peer.topology().clone()), bytes)
        }))
    }

    pub(crate) fn session(&mut self, session: &Session) -> Rc<Known> {
        Rc::clone(self.sessions.entry(session.id(), |id| {
            let address = session.remote_address();
            let scheme = self.schemes.get(session.channel()).filter(|_| session.is_dialled());
            let bytes = [
                session.channel().as_str().into(),
                Vec::new(),
                text(scheme.map(|scheme| format!("{scheme}://{address}"))),
                text(Some(address.ip())),
                Vec::new(),
                text(session.path()),
                text(session.query()),
                text(session.origin()),
                text(session.certificate().map(PeerCertificate::names_text)),
            ];
            Known::new(id, 0, None, bytes)
        }))
    }

    pub(crate) fn request(&mut self, request: RequestId) -> u64 {
        *self.requests.entry(request, |number| number)
    }

    pub(crate) fn forget_own_node(&mut self, mesh: &TopologyName) {
        let Table { entries, ids } = &mut self.connections;
        entries.retain(|_, (_, known)| known.own_node_of.as_ref() != Some(mesh));
        ids.retain(|_, id| entries.contains_key(id));
    }
}

/// A fast hash for counters of this process. No peer chooses them.
#[derive(Default)]
pub(crate) struct CounterHasher(u64);

impl Hasher for CounterHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64((*byte).into());
        }
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(word.into());
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = (self.0 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(24);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
