//! The table of connections, lanes and intents, with every index on them. Only this module changes an index,
//! together with the entry that it points to. [`Table::verify`] checks that the indexes and the entries
//! agree.

use std::collections::{BTreeMap, HashMap};

use slab::Slab;

use super::connection::routes::Routes;
use super::connection::{Connection, Side};
use super::dial::intents::{Intent, IntentPhase};
use super::ids::{ConnectionIx, IntentIx, LaneIx, TopologyIx};
use super::peer::ConnectionId;
use crate::collections::slots::{EngineNumber, Slots};
use crate::io::LaneId;
use crate::name::Rid;
use crate::rotation::LaneKey;
use crate::wire::PairLane;

/// A lane: its socket, its place in the rotation, and the peers behind it.
#[derive(Debug)]
pub(crate) struct LaneEntry {
    pub(crate) id: LaneId,
    pub(crate) key: LaneKey,
    pub(crate) attached: Attached,
    pub(crate) traffic: Traffic,
}

/// The kind of records on a lane.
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

/// The peers behind a lane.
#[derive(Debug)]
pub(crate) enum Attached {
    /// The one peer that we dialled.
    Dialled { connection: ConnectionIx },
    /// One peer whose connection that listening lane accepted, and gave a lane of its own.
    Accepted { connection: ConnectionIx, listener: LaneIx },
    /// A lane that accepts connections. On libzmq they all stay behind it, and have routes.
    Listener { topology: TopologyIx, routes: Box<Routes> },
    /// The subscribers of our publisher. They send no records.
    Publisher,
    /// No peer. The socket is closed, and its last event has not arrived yet.
    Closed { intent: Option<IntentIx> },
}

/// All connections, lanes and intents of one engine.
#[derive(Debug)]
pub(crate) struct Table {
    connections: Slots<Connection>,
    engine: EngineNumber,
    lanes: Slab<LaneEntry>,
    intents: Vec<Intent>,
    /// The current connection of each peer, by topology and RID.
    peers: HashMap<(TopologyIx, Rid), ConnectionIx>,
    /// The closed lanes whose last event has not arrived yet.
    closed: BTreeMap<LaneId, LaneIx>,
    /// How often [`Self::iter`] or [`Self::lanes`] was called.
    #[cfg(test)]
    pub(crate) walks: std::cell::Cell<usize>,
}

impl Table {
    pub(crate) fn new(engine: EngineNumber) -> Self {
        Self {
            connections: Slots::new(),
            engine,
            lanes: Slab::new(),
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
        self.lanes.reserve(count);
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

    #[inline(always)]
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
    pub(crate) fn with_lane(&mut self, index: ConnectionIx) -> Option<(&mut Connection, LaneId)> {
        let connection = self.connections.at_mut(index.number())?;
        let lane = self.lanes.get(connection.lane.place())?.id;
        Some((connection, lane))
    }

    /// Returns the id for the next connection.
    pub(crate) fn next_id(&self) -> ConnectionId {
        ConnectionId { key: self.connections.next_key(), engine: self.engine }
    }

    /// Adds a connection under its id, and indexes its route.
    pub(crate) fn insert(&mut self, connection: Connection) -> ConnectionIx {
        let id = connection.id;
        let index = id.index();
        if let Some((route, routes)) = connection.route().zip(self.routes_at(connection.lane)) {
            routes.insert(route.clone(), index);
        }
        if let Some(intent) = connection.intent().map(|intent| &mut self.intents[intent.place()]) {
            intent.open_lanes += 1;
            if connection.pair_lane == PairLane::Application {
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
            Some(Connection { pair_lane: PairLane::Completion, partner: Some(application), .. }) => {
                *application
            }
            _ => index,
        }
    }

    /// Removes a connection and every index on it.
    pub(crate) fn remove(&mut self, index: ConnectionIx) -> Option<Connection> {
        self.unbind_rid(index);
        self.unlink_pair(index);
        let connection = self.connections.remove_at(index.number())?;
        if let Some(intent) = connection.intent().map(|intent| &mut self.intents[intent.place()]) {
            intent.open_lanes -= 1;
            intent.connection.take_if(|own| *own == index);
        }
        if let Some((route, routes)) = connection.route().zip(self.routes_at(connection.lane)) {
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
        let silent = |entry: &LaneEntry| match &entry.attached {
            Attached::Listener { routes, .. } => routes.silent(),
            _ => 0,
        };
        self.lanes().map(|(_, entry)| silent(entry)).sum()
    }

    /// Adds an intent. It takes the place `free`, if there is one from [`Self::free_places`].
    pub(crate) fn add_intent(&mut self, intent: Intent, free: Option<IntentIx>) -> IntentIx {
        if let Some(index) = free {
            self.intents[index.place()] = intent;
            return index;
        }
        self.intents.push(intent);
        IntentIx::at(self.intents.len() - 1)
    }

    /// Returns the places of the retired intents that have no connection and no closing lane left.
    pub(crate) fn free_places(&self) -> Vec<IntentIx> {
        let is_free = |intent: &Intent| {
            intent.phase == IntentPhase::Retired && intent.open_lanes + intent.closed_lanes == 0
        };
        self.intents().filter(|(_, intent)| is_free(intent)).map(|(index, _)| index).collect()
    }

    /// Returns the intent of each closed lane whose last event has not arrived yet.
    pub(crate) fn closing(&self) -> impl Iterator<Item = IntentIx> {
        self.closed.values().filter_map(|lane| match self.lane(*lane)?.attached {
            Attached::Closed { intent } => intent,
            _ => None,
        })
    }

    /// Returns whether a topology still has a connection, or a closed lane whose last event has not arrived
    /// yet.
    pub(crate) fn belongs_to(&self, topology: TopologyIx) -> bool {
        self.iter().any(|(_, connection)| connection.topology == topology)
            || self.closing().any(|intent| self.intent(intent).topology == topology)
    }

    /// Returns every connection that a lane accepted.
    pub(crate) fn accepted_on(&self, lane: LaneIx) -> impl Iterator<Item = ConnectionIx> {
        let is_there = move |connection: &Connection| {
            self.listener_of(connection.lane).unwrap_or(connection.lane) == lane && connection.is_accepted()
        };
        self.iter().filter(move |(_, connection)| is_there(connection)).map(|(index, _)| index)
    }

    /// Returns the listening lane that has handed out this lane, if it is the own lane of an accepted connection.
    pub(crate) fn listener_of(&self, lane: LaneIx) -> Option<LaneIx> {
        if let Attached::Accepted { listener, .. } = self.lane(lane)?.attached {
            Some(listener)
        } else {
            None
        }
    }

    /// Removes the own lane of an accepted connection. Returns its key in `io`.
    pub(crate) fn remove_own_lane(&mut self, lane: LaneIx) -> Option<LaneId> {
        self.listener_of(lane).map(|_| self.lanes.remove(lane.place()).id)
    }

    /// Returns the index for the next lane.
    pub(crate) fn next_lane(&self) -> LaneIx {
        LaneIx::at(self.lanes.vacant_key())
    }

    pub(crate) fn insert_lane(&mut self, entry: LaneEntry) -> LaneIx {
        LaneIx::at(self.lanes.insert(entry))
    }

    /// Returns every lane, including closed lanes whose last event has not arrived yet.
    pub(crate) fn lanes(&self) -> impl Iterator<Item = (LaneIx, &LaneEntry)> {
        #[cfg(test)]
        self.walks.set(self.walks.get() + 1);
        self.lanes.iter().map(|(lane, entry)| (LaneIx::at(lane), entry))
    }

    /// Marks a lane as closed. Returns its keys in `io` and in `rotation`.
    pub(crate) fn close_lane(&mut self, lane: LaneIx, intent: Option<IntentIx>) -> Option<(LaneId, LaneKey)> {
        let entry = self.lanes.get_mut(lane.place())?;
        entry.attached = Attached::Closed { intent };
        self.closed.insert(entry.id, lane);
        if let Some(intent) = intent {
            self.intents[intent.place()].closed_lanes += 1;
        }
        Some((entry.id, entry.key))
    }

    /// Removes a closed lane after its last event. Returns the intent that it was dialled for.
    pub(crate) fn remove_lane(&mut self, id: LaneId) -> Option<IntentIx> {
        let Attached::Closed { intent } = self.lanes.remove(self.closed.remove(&id)?.place()).attached else {
            return None;
        };
        intent.inspect(|intent| self.intents[intent.place()].closed_lanes -= 1)
    }

    /// Returns an intent. Intents are never removed, but a new intent can take the place of a retired one.
    #[inline]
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

    pub(crate) fn lane(&self, lane: LaneIx) -> Option<&LaneEntry> {
        self.lanes.get(lane.place())
    }

    /// Returns the topology for which a lane accepts connections.
    pub(crate) fn listening_for(&self, lane: LaneIx) -> Option<TopologyIx> {
        if let Attached::Listener { topology, .. } = self.lane(lane)?.attached {
            Some(topology)
        } else {
            None
        }
    }

    /// Returns the routes of a listening lane.
    #[inline]
    pub(crate) fn routes_at(&mut self, lane: LaneIx) -> Option<&mut Routes> {
        match &mut self.lanes.get_mut(lane.place())?.attached {
            Attached::Listener { routes, .. } => Some(routes),
            _ => None,
        }
    }

    /// Returns the routes among which a connection is, unless it has a lane of its own.
    pub(crate) fn routes_of(&mut self, index: ConnectionIx) -> Option<&mut Routes> {
        self.routes_at(self.get(index)?.lane)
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
        for (lane, entry) in &self.lanes {
            if let Attached::Listener { routes, .. } = &entry.attached {
                routes.verify(|index| self.get(index).filter(|it| it.lane.place() == lane)?.route());
            }
        }
        for (index, connection) in self.iter() {
            assert_eq!(connection.id.index(), index);
            let is_judged = match connection.side {
                Side::Loopback => false,
                Side::Dialled { .. } => connection.is_live(),
                Side::Accepted { .. } => connection.is_live() || connection.waits_for_host(),
            };
            assert_eq!(connection.check.is_some(), is_judged, "{connection:?}");
            if let Some(partner) = connection.partner {
                let partner = self.get(partner).expect("the partner of a lane must be in the table");
                assert!(
                    partner.partner == Some(index) && partner.pair_lane != connection.pair_lane,
                    "{connection:?}"
                );
                assert!(partner.pair == connection.pair && partner.topology == connection.topology);
            }
            if let Some(LaneEntry { attached: Attached::Accepted { connection: own, listener }, .. }) =
                self.lane(connection.lane)
            {
                assert!(*own == index && self.listening_for(*listener).is_some(), "{connection:?}");
            } else if let Some(route) = connection.route() {
                let attached = self.lane(connection.lane).map(|entry| &entry.attached);
                assert!(
                    matches!(attached, Some(Attached::Listener { routes, .. }) if routes.has(route, index))
                );
            } else {
                assert!(!connection.is_accepted(), "{connection:?} has neither a lane nor a route");
            }
        }
    }
}
