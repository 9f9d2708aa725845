//! The numbers by which a foreign host names connections, sessions, requests and tokens. No number is given twice
//! in a process. So a spent one, one of another kind and one of another engine all find nothing.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};

use wakeful::{
    ChannelName, Confirmation, Confirmed, ConnectionId, Engine, Peer, PeerCertificate, ReplyId, ReplyToken,
    RequestId, Session, SessionId, TopologyName, Unclaimed,
};

use crate::abi::{Growing, wakeful_bytes};
use crate::peer::wakeful_peer;
use crate::status::{Result, gone, invalid};

type Map<K, V> = HashMap<K, V, BuildHasherDefault<CounterHasher>>;

#[derive(Default)]
pub(crate) struct Ids {
    /// A call can name a connection before its first event describes it.
    pub(crate) connections: Table<ConnectionId, Option<Rc<Known>>>,
    /// The connection whose loss the running callback handles, and what its peer has confirmed in the end.
    pub(crate) lost: Option<(u64, Confirmed)>,
    pub(crate) sessions: Table<SessionId, (Rc<Known>, Session)>,
    /// The scheme of each session dialler's endpoint.
    pub(crate) schemes: HashMap<ChannelName, String>,
    pub(crate) requests: Table<RequestId, u64>,
    pub(crate) claimed: Map<u64, ReplyToken>,
    /// The numbers of the claimed tokens that an event may name.
    pub(crate) followed: Map<ReplyId, u64>,
    pub(crate) deferred: Map<u64, Confirmation>,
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
    pub(crate) fn entry(&mut self, id: K, make: impl FnOnce(u64) -> V) -> &mut (u64, V) {
        self.entries.entry(id).or_insert_with(|| {
            let number = next_number();
            self.ids.insert(number, id);
            (number, make(number))
        })
    }

    pub(crate) fn id(&self, number: u64) -> Option<K> {
        self.ids.get(&number).copied()
    }

    pub(crate) fn get(&self, number: u64) -> Option<&V> {
        self.entries.get(self.ids.get(&number)?).map(|(_, value)| value)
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
    _certificate: Option<Box<PeerCertificate>>,
}

impl Known {
    /// Completes `numbers`, which has no texts yet.
    fn new(
        numbers: wakeful_peer,
        bytes: [Vec<u8>; 9],
        certificate: Option<&PeerCertificate>,
        own_node_of: Option<TopologyName>,
    ) -> Rc<Self> {
        let [topology, rid, endpoint, address, key, path, query, origin, subprotocol] =
            bytes.each_ref().map(wakeful_bytes::lend);
        let (size, certificate) = (wakeful_peer::SIZE, certificate.cloned().map(Box::new));
        let view = wakeful_peer {
            size,
            topology,
            rid,
            endpoint,
            address,
            key,
            path,
            query,
            origin,
            subprotocol,
            ..numbers
        }
        .with_certificate(certificate.as_deref());
        Rc::new(Self { view, own_node_of, _bytes: bytes, _certificate: certificate })
    }
}

fn text(value: Option<impl ToString>) -> Vec<u8> {
    value.map_or_default(|value| value.to_string().into_bytes())
}

impl Ids {
    pub(crate) fn peer(&mut self, peer: &Peer, is_admission: bool) -> Rc<Known> {
        let (id, known) = self.connections.entry(peer.connection(), |_| None);
        Rc::clone(known.get_or_insert_with(|| {
            let bytes = [
                peer.topology().as_str().into(),
                peer.rid().as_bytes().into(),
                text(peer.endpoint().map(wakeful::Endpoint::as_str)),
                text(peer.remote_address()),
                text(peer.key()),
                Vec::new(),
                Vec::new(),
                Vec::new(),
                Vec::new(),
            ];
            let numbers = wakeful_peer { id: *id, generation: peer.generation().get(), ..Growing::zeroed() };
            Known::new(numbers, bytes, peer.certificate(), (!is_admission).then(|| peer.topology().clone()))
        }))
    }

    pub(crate) fn session(&mut self, session: &Session) -> Rc<Known> {
        let (_, (known, _)) = self.sessions.entry(session.id(), |id| {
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
                text(session.subprotocol()),
            ];
            let numbers = wakeful_peer { id, port: address.port().into(), ..Growing::zeroed() };
            (Known::new(numbers, bytes, session.certificate(), None), session.clone())
        });
        Rc::clone(known)
    }

    pub(crate) fn claimed_token(&self, number: u64) -> Result<&ReplyToken> {
        let is_present = self.unclaimed.as_ref().is_some_and(|(id, _)| *id == number);
        let missing = || if is_present { invalid("token", "claim it first") } else { gone("token") };
        self.claimed.get(&number).ok_or_else(missing)
    }

    /// Removes a claimed token, so that no event names it any more.
    pub(crate) fn spend(&mut self, number: u64) -> Option<ReplyToken> {
        self.claimed.remove(&number).inspect(|token| self.unfollow(token.id()))
    }

    #[inline]
    pub(crate) fn unfollow(&mut self, reply: ReplyId) {
        if !self.followed.is_empty() {
            self.followed.remove(&reply);
        }
    }

    pub(crate) fn request(&mut self, request: RequestId) -> u64 {
        self.requests.entry(request, |number| number).0
    }

    pub(crate) fn connection(&mut self, connection: ConnectionId) -> u64 {
        self.connections.entry(connection, |_| None).0
    }

    pub(crate) fn forget_own_node(&mut self, engine: &Engine, mesh: &TopologyName) {
        let Table { entries, ids } = &mut self.connections;
        entries.retain(|id, (_, known)| match known {
            Some(known) => known.own_node_of.as_ref() != Some(mesh),
            None => engine.delivery_to(*id).is_some(),
        });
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
