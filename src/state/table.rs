//! The table of connections, sockets and intents, with every index on them. Only this module changes an index,
//! together with the entry that it points to. [`Table::verify`] checks that the indexes and the entries
//! agree.

use std::collections::{BTreeMap, HashMap};

use slab::Slab;

use super::connection::routes::Routes;
use super::connection::{Connection, Side};
use super::dial::intents::{Intent, IntentPhase};
use super::ids::{ConnectionIx, IntentIx, SocketIx, TopologyIx};
use super::peer::ConnectionId;
use crate::collections::slots::{EngineNumber, Key, Slots};
use crate::io::SocketId;
use crate::name::Rid;
use crate::rotation::SocketKey;
use crate::wire::Lane;

/// A socket: its key in `io`, its place in the rotation, and the peers behind it.
#[derive(Debug)]
pub(crate) struct SocketEntry {
    pub(crate) id: SocketId,
    pub(crate) key: SocketKey,
    pub(crate) attached: Attached,
    pub(crate) traffic: Traffic,
}

impl SocketEntry {
    /// Returns its connection, if it leads to a publisher.
    #[inline]
    pub(crate) fn publisher(&self) -> Option<ConnectionIx> {
        match self.attached {
            Attached::Dialled { connection } if self.traffic == Traffic::Published => Some(connection),
            _ => None,
        }
    }
}

/// The kind of records on a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// Probes, messages and requests, and in ClientServer also replies and updates. A pause holds back the
    /// records that are for the host.
    Application,
    /// Replies and updates of a RouteMesh. A pause does not apply to them.
    Completion,
    /// Published records. A pause does not apply to them.
    Published,
}

/// The peers behind a socket.
#[derive(Debug)]
pub(crate) enum Attached {
    /// The one peer that we dialled.
    Dialled { connection: ConnectionIx },
    /// One peer whose connection that listening socket accepted, and gave a socket of its own.
    Accepted { connection: ConnectionIx, listener: SocketIx },
    /// A socket that accepts connections. On libzmq they all stay behind it, and have routes. On the direct
    /// transport each gets its own socket, so `routes` stays empty.
    Listener { topology: TopologyIx, routes: Box<Routes> },
    /// The subscribers of our publisher. They send no records.
    Publisher,
    /// No peer. The socket is closed, and its last event has not arrived yet.
    Closed { intent: Option<IntentIx> },
}

/// All connections, sockets and intents of one engine.
#[derive(Debug)]
pub(crate) struct Table {
    connections: Slots<Connection>,
    engine: EngineNumber,
    sockets: Slab<SocketEntry>,
    intents: Vec<Intent>,
    /// The current connection of each peer, by topology and RID.
    peers: HashMap<(TopologyIx, Rid), ConnectionIx>,
    /// The closed sockets whose last event has not arrived yet.
    closed: BTreeMap<SocketId, SocketIx>,
    /// How often [`Self::iter`] or [`Self::sockets`] was called.
    #[cfg(test)]
    pub(crate) walks: std::cell::Cell<usize>,
}

impl Table {
    pub(crate) fn new(engine: EngineNumber) -> Self {
        Self {
            connections: Slots::new(),
            engine,
            sockets: Slab::new(),
            intents: Vec::new(),
            peers: HashMap::new(),
            closed: BTreeMap::new(),
            #[cfg(test)]
            walks: std::cell::Cell::default(),
        }
    }

    /// Counts all connections, including ended ones whose transport is still open.
    pub(crate) fn len(&self) -> usize {
        self.connections.len()
    }

    /// Returns a number above the index of every connection.
    pub(crate) fn end(&self) -> u32 {
        self.connections.end()
    }

    /// Returns whether the host has taken the peer of a connection off its list. The scan may not have come there yet.
    #[inline]
    pub(crate) fn is_retired(&self, connection: &Connection) -> bool {
        connection.intent().is_some_and(|intent| self.intent(intent).phase == IntentPhase::Retired)
    }

    pub(crate) fn reserve(&mut self, count: usize) {
        self.connections.reserve(count);
        self.sockets.reserve(count);
        self.intents.reserve(count);
        self.peers.reserve(count);
    }

    /// Returns every connection, in the order of the slab.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ConnectionIx, &Connection)> {
        #[cfg(test)]
        self.walks.set(self.walks.get() + 1);
        self.connections.iter().map(|(key, connection)| (ConnectionIx::of_number(key.index()), connection))
    }

    pub(crate) fn find(&self, id: ConnectionId) -> Option<&Connection> {
        self.get(id.index()).filter(|connection| connection.id == id)
    }

    /// Returns the connection whose id has this key.
    pub(crate) fn find_key(&self, key: Key) -> Option<&Connection> {
        self.connections.get(key)
    }

    #[inline]
    pub(crate) fn find_mut(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        self.get_mut(id.index()).filter(|connection| connection.id == id)
    }

    /// Returns a connection, and then the other lane of its pair.
    pub(crate) fn pair(&self, index: ConnectionIx) -> impl Iterator<Item = ConnectionIx> + use<> {
        [Some(index), self.get(index).and_then(|connection| connection.partner)].into_iter().flatten()
    }

    #[inline]
    pub(crate) fn get(&self, index: ConnectionIx) -> Option<&Connection> {
        self.connections.at(index.number())
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, index: ConnectionIx) -> Option<&mut Connection> {
        self.connections.at_mut(index.number())
    }

    /// Returns a connection with its socket.
    #[inline]
    pub(crate) fn with_socket(&mut self, index: ConnectionIx) -> Option<(&mut Connection, SocketId)> {
        let connection = self.connections.at_mut(index.number())?;
        let socket = self.sockets.get(connection.socket.place())?.id;
        Some((connection, socket))
    }

    /// Returns the id for the next connection.
    pub(crate) fn next_id(&self) -> ConnectionId {
        ConnectionId { key: self.connections.next_key(), engine: self.engine }
    }

    /// Adds a connection under its id, and indexes its route.
    pub(crate) fn insert(&mut self, connection: Connection) -> ConnectionIx {
        let id = connection.id;
        let index = id.index();
        if let Some((route, routes)) = connection.route().zip(self.routes_at(connection.socket)) {
            routes.insert(route.clone(), index);
        }
        if let Some(intent) = connection.intent().map(|intent| &mut self.intents[intent.place()]) {
            intent.open_sockets += 1;
            if connection.lane == Lane::Application {
                intent.connection = Some(index);
            }
        }
        let key = self.connections.insert(connection);
        debug_assert_eq!(key, id.key);
        index
    }

    /// Links the two lanes of a pair.
    pub(crate) fn link_pair(&mut self, application: ConnectionIx, completion: ConnectionIx) {
        for (one, other) in [(application, completion), (completion, application)] {
            if let Some(connection) = self.get_mut(one) {
                connection.partner = Some(other);
            }
        }
    }

    /// Unlinks a lane from the other lane of its pair.
    pub(crate) fn unlink_pair(&mut self, index: ConnectionIx) {
        let partner = self.get_mut(index).and_then(|connection| connection.partner.take());
        if let Some(partner) = partner.and_then(|partner| self.get_mut(partner)) {
            partner.partner = None;
        }
    }

    /// Returns the application lane of a pair. A connection without a partner is returned as it is.
    pub(crate) fn application_lane_of(&self, index: ConnectionIx) -> ConnectionIx {
        match self.get(index) {
            Some(Connection { lane: Lane::Completion, partner: Some(application), .. }) => *application,
            _ => index,
        }
    }

    /// Removes a connection and every index on it.
    pub(crate) fn remove(&mut self, index: ConnectionIx) -> Option<Connection> {
        self.unbind_rid(index);
        self.unlink_pair(index);
        let connection = self.connections.remove_at(index.number())?;
        if let Some(intent) = connection.intent().map(|intent| &mut self.intents[intent.place()]) {
            intent.open_sockets -= 1;
            intent.connection.take_if(|own| *own == index);
        }
        if let Some((route, routes)) = connection.route().zip(self.routes_at(connection.socket)) {
            routes.remove(route, index);
        }
        Some(connection)
    }

    /// Returns the current connection of a peer.
    pub(crate) fn by_rid(&self, topology: TopologyIx, rid: &Rid) -> Option<ConnectionIx> {
        self.peers.get(&(topology, rid.clone())).copied()
    }

    /// Makes a connection the current one of its peer.
    pub(crate) fn bind_rid(&mut self, index: ConnectionIx, rid: &Rid) {
        if let Some(connection) = self.get(index) {
            self.peers.insert((connection.topology, rid.clone()), index);
        }
    }

    /// Removes a connection as the current one of its peer.
    pub(crate) fn unbind_rid(&mut self, index: ConnectionIx) {
        let Some(connection) = self.get(index) else { return };
        let Some(peer) = &connection.peer else { return };
        let name = (connection.topology, peer.rid().clone());
        if self.peers.get(&name) == Some(&index) {
            self.peers.remove(&name);
        }
    }

    /// Counts the transports that libzmq has accepted, and that have sent no record yet.
    pub(crate) fn silent(&self) -> usize {
        let silent = |entry: &SocketEntry| match &entry.attached {
            Attached::Listener { routes, .. } => routes.silent(),
            _ => 0,
        };
        self.sockets().map(|(_, entry)| silent(entry)).sum()
    }

    /// Adds an intent. It takes the place `free`, if there is one from [`Self::free_slots`].
    pub(crate) fn add_intent(&mut self, intent: Intent, free: Option<IntentIx>) -> IntentIx {
        if let Some(index) = free {
            self.intents[index.place()] = intent;
            return index;
        }
        self.intents.push(intent);
        IntentIx::at(self.intents.len() - 1)
    }

    /// Returns the places of the retired intents that have no connection and no closing socket left.
    pub(crate) fn free_slots(&self) -> Vec<IntentIx> {
        let is_free = |intent: &Intent| {
            intent.phase == IntentPhase::Retired && intent.open_sockets + intent.closed_sockets == 0
        };
        self.intents().filter(|(_, intent)| is_free(intent)).map(|(index, _)| index).collect()
    }

    /// Returns the intent of each closed socket whose last event has not arrived yet.
    pub(crate) fn closing(&self) -> impl Iterator<Item = IntentIx> {
        self.closed.values().filter_map(|socket| match self.socket(*socket)?.attached {
            Attached::Closed { intent } => intent,
            _ => None,
        })
    }

    /// Returns whether a topology still has a connection, or a closed socket whose last event has not arrived
    /// yet.
    pub(crate) fn belongs_to(&self, topology: TopologyIx) -> bool {
        self.iter().any(|(_, connection)| connection.topology == topology)
            || self.closing().any(|intent| self.intent(intent).topology == topology)
    }

    /// Returns every connection that a socket accepted.
    pub(crate) fn accepted_on(&self, socket: SocketIx) -> impl Iterator<Item = ConnectionIx> {
        let is_there = move |connection: &Connection| {
            self.listener_of(connection.socket).unwrap_or(connection.socket) == socket
                && connection.is_accepted()
        };
        self.iter().filter(move |(_, connection)| is_there(connection)).map(|(index, _)| index)
    }

    /// Returns the listening socket that has handed out this socket, if it is the own socket of an accepted connection.
    pub(crate) fn listener_of(&self, socket: SocketIx) -> Option<SocketIx> {
        if let Attached::Accepted { listener, .. } = self.socket(socket)?.attached {
            Some(listener)
        } else {
            None
        }
    }

    /// Removes the own socket of an accepted connection. Returns its key in `io`.
    pub(crate) fn remove_own_socket(&mut self, socket: SocketIx) -> Option<SocketId> {
        self.listener_of(socket).map(|_| self.sockets.remove(socket.place()).id)
    }

    /// Returns the index for the next socket.
    pub(crate) fn next_socket(&self) -> SocketIx {
        SocketIx::at(self.sockets.vacant_key())
    }

    pub(crate) fn insert_socket(&mut self, entry: SocketEntry) -> SocketIx {
        SocketIx::at(self.sockets.insert(entry))
    }

    /// Returns every socket, including closed sockets whose last event has not arrived yet.
    pub(crate) fn sockets(&self) -> impl Iterator<Item = (SocketIx, &SocketEntry)> {
        #[cfg(test)]
        self.walks.set(self.walks.get() + 1);
        self.sockets.iter().map(|(socket, entry)| (SocketIx::at(socket), entry))
    }

    /// Notes that a socket is closed. Returns its keys in `io` and in `rotation`.
    pub(crate) fn close_socket(
        &mut self,
        socket: SocketIx,
        intent: Option<IntentIx>,
    ) -> Option<(SocketId, SocketKey)> {
        let entry = self.sockets.get_mut(socket.place())?;
        entry.attached = Attached::Closed { intent };
        self.closed.insert(entry.id, socket);
        if let Some(intent) = intent {
            self.intents[intent.place()].closed_sockets += 1;
        }
        Some((entry.id, entry.key))
    }

    /// Removes a closed socket after its last event. Returns the intent that it was dialled for.
    pub(crate) fn remove_socket(&mut self, id: SocketId) -> Option<IntentIx> {
        let Attached::Closed { intent } = self.sockets.remove(self.closed.remove(&id)?.place()).attached
        else {
            return None;
        };
        intent.inspect(|intent| self.intents[intent.place()].closed_sockets -= 1)
    }

    /// Returns an intent. Intents are never removed, but a new intent can take the place of a retired one.
    pub(crate) fn intent(&self, intent: IntentIx) -> &Intent {
        &self.intents[intent.place()]
    }

    pub(crate) fn intent_mut(&mut self, intent: IntentIx) -> &mut Intent {
        &mut self.intents[intent.place()]
    }

    /// Returns every intent, including the retired ones.
    pub(crate) fn intents(&self) -> impl Iterator<Item = (IntentIx, &Intent)> {
        self.intents.iter().enumerate().map(|(intent, entry)| (IntentIx::at(intent), entry))
    }

    pub(crate) fn intents_mut(&mut self) -> impl Iterator<Item = (IntentIx, &mut Intent)> {
        self.intents.iter_mut().enumerate().map(|(intent, entry)| (IntentIx::at(intent), entry))
    }

    pub(crate) fn socket(&self, socket: SocketIx) -> Option<&SocketEntry> {
        self.sockets.get(socket.place())
    }

    /// Returns the topology for which a socket accepts connections.
    pub(crate) fn listening_for(&self, socket: SocketIx) -> Option<TopologyIx> {
        if let Attached::Listener { topology, .. } = self.socket(socket)?.attached {
            Some(topology)
        } else {
            None
        }
    }

    /// Returns the routes of a listening socket.
    #[inline]
    pub(crate) fn routes_at(&mut self, socket: SocketIx) -> Option<&mut Routes> {
        match &mut self.sockets.get_mut(socket.place())?.attached {
            Attached::Listener { routes, .. } => Some(routes),
            _ => None,
        }
    }

    /// Returns the routes among which a connection is, unless it has a socket of its own.
    pub(crate) fn routes_of(&mut self, index: ConnectionIx) -> Option<&mut Routes> {
        self.routes_at(self.get(index)?.socket)
    }

    /// Panics if an index and its connections disagree. This walks the whole table, so only tests and debug
    /// builds call it.
    pub(crate) fn verify(&self) {
        for ((topology, rid), index) in &self.peers {
            let connection = self.get(*index);
            assert!(
                connection.is_some_and(|connection| connection.topology == *topology
                    && connection.peer.as_ref().is_some_and(|peer| peer.rid() == rid)),
                "a RID must point to a connection of its peer"
            );
        }
        for (socket, entry) in &self.sockets {
            if let Attached::Listener { routes, .. } = &entry.attached {
                routes.verify(|index| self.get(index).filter(|it| it.socket.place() == socket)?.route());
            }
        }
        for (index, connection) in self.iter() {
            assert_eq!(connection.id.index(), index);
            let is_judged = match connection.side {
                Side::Loopback => false,
                _ if connection.is_watched_lane => {
                    connection.partner.and_then(|it| self.get(it)).is_some_and(Connection::is_live)
                }
                Side::Dialled { .. } => connection.is_live(),
                Side::Accepted { .. } => connection.is_live() || connection.waits_for_host(),
            };
            assert_eq!(connection.check.is_some(), is_judged, "{connection:?}");
            if let Some(partner) = connection.partner {
                let partner = self.get(partner).expect("the partner of a lane must be in the table");
                assert!(partner.partner == Some(index) && partner.lane != connection.lane, "{connection:?}");
                assert!(partner.pair == connection.pair && partner.topology == connection.topology);
            }
            if let Some(SocketEntry { attached: Attached::Accepted { connection: own, listener }, .. }) =
                self.socket(connection.socket)
            {
                assert!(*own == index && self.listening_for(*listener).is_some(), "{connection:?}");
            } else if let Some(route) = connection.route() {
                let attached = self.socket(connection.socket).map(|entry| &entry.attached);
                assert!(
                    matches!(attached, Some(Attached::Listener { routes, .. }) if routes.has(route, index))
                );
            } else {
                assert!(!connection.is_accepted(), "{connection:?} has neither a socket nor a route");
            }
        }
    }
}
