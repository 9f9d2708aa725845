//! The connections and topologies that are ending. Of the connections that an orderly end waits for, a turn looks only
//! at those that have changed or whose time has come, so a drain costs as much for each peer however many there are.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::connection::Connection;
use super::ids::{ConnectionIx, LaneIx, TopologyIx};
use super::peer::ConnectionId;
use crate::clock::{ClockTime, WatchTime};
use crate::io::LaneId;

#[derive(Debug, Default)]
pub(crate) struct Ends {
    /// Connections that this host ends in order, by their application lanes, with their deadlines.
    pub(crate) confirming: Agenda<ClockTime>,
    /// Connections that may still bring calls from before this host's notice, with the time of the next look.
    pub(crate) last_calls: Agenda<WatchTime>,
    /// Lanes of both kinds on which something has happened since the last look.
    pub(crate) touched: Vec<ConnectionId>,
    /// Ended connections whose last records are still being read.
    pub(crate) half_closed: Vec<ConnectionIx>,
    /// Ended connections that the sweep has not closed yet.
    pub(crate) closing: VecDeque<ConnectionIx>,
    /// Registrations that the host drains, until it has heard that they are done.
    pub(crate) draining: Vec<TopologyIx>,
    /// Topologies that have stopped, with the listening lanes that close after their last confirmed close.
    pub(crate) stopping: Vec<(TopologyIx, [Option<LaneIx>; 2])>,
    /// The lanes of publishers that have stopped and still send their last records, with their deadlines.
    pub(crate) publishers: Vec<(LaneId, ClockTime)>,
}

impl Ends {
    /// Waits for no connection any more.
    pub(crate) fn forget_all(&mut self) {
        (self.confirming, self.last_calls, self.touched, self.half_closed) = Default::default();
    }

    /// Call this after each change that can end a wait: a record, a flush, the end of a request or of the transport.
    #[inline]
    pub(crate) fn touch(&mut self, connection: &mut Connection) {
        let is_awaited = connection.confirmed_close.is_some() || connection.last_call.is_some();
        if is_awaited && !std::mem::replace(&mut connection.listed.touched, true) {
            self.touched.push(connection.id);
        }
    }

    pub(crate) fn end_last_call(&mut self, connection: &mut Connection) {
        if let Some(last_call) = connection.last_call.take() {
            self.last_calls.remove(connection, last_call.look_at);
        }
    }

    /// Ends all waits for a connection that has ended.
    pub(crate) fn forget(&mut self, connection: &mut Connection) {
        self.end_last_call(connection);
        if let Some(close) = connection.confirmed_close {
            self.confirming.remove(connection, close.until);
        }
    }
}

/// Connections by topology, and within each by time.
#[derive(Debug)]
pub(crate) struct Agenda<T>(BTreeMap<TopologyIx, BTreeSet<(T, ConnectionId)>>);

impl<T> Default for Agenda<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Copy + Ord> Agenda<T> {
    pub(crate) fn insert(&mut self, connection: &Connection, at: T) {
        self.0.entry(connection.topology).or_default().insert((at, connection.id));
    }

    pub(crate) fn remove(&mut self, connection: &Connection, at: T) {
        let Some(entries) = self.0.get_mut(&connection.topology) else { return };
        if entries.remove(&(at, connection.id)) && entries.is_empty() {
            self.0.remove(&connection.topology);
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn earliest(&self) -> Option<T> {
        self.0.values().filter_map(|entries| Some(entries.first()?.0)).min()
    }

    pub(crate) fn due(&self, now: T) -> impl Iterator<Item = ConnectionId> {
        self.0
            .values()
            .flat_map(move |entries| entries.iter().take_while(move |it| it.0 <= now))
            .map(|it| it.1)
    }

    pub(crate) fn of(&self, topology: TopologyIx) -> impl Iterator<Item = ConnectionId> {
        self.0.get(&topology).into_iter().flatten().map(|(_, id)| *id)
    }
}
