//! The connections and topologies that are ending. Of the connections that an orderly end waits for, a turn comes only
//! at those that have changed or whose time has come, so a drain costs as much for each peer however many there are.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::connection::Connection;
use super::ids::IntentIx;
use super::ids::{ConnectionIx, SocketIx, TopologyIx};
use super::peer::ConnectionId;
use super::peer::LostReason;
use crate::clock::{ClockTime, WatchTime};
use crate::collections::worklist::{Scan, ScanEnd, Worklist};
use crate::io::SocketId;
use crate::task::{PendingSet, Task, Tracked};

#[derive(Debug, Default)]
pub(crate) struct Ends {
    /// Connections that this host ends in order, by their application lanes, with their deadlines.
    pub(crate) confirming: Tracked<DueTimes<ClockTime>>,
    /// Connections that may still bring calls from before this host's notice, with the time of the next review.
    pub(crate) last_calls: Tracked<DueTimes<WatchTime>>,
    /// Lanes of both kinds on which something has happened since the last review.
    pub(crate) touched: Tracked<Worklist<ConnectionId>>,
    /// Publishers whose streams are in a drain, with the time of the next review.
    pub(crate) streams: Tracked<DueTimes<WatchTime>>,
    /// Ended connections whose last records are still being read.
    pub(crate) half_closed: Tracked<Worklist<ConnectionIx>>,
    /// When the first of them needs a review, and the first that a pause holds back.
    pub(crate) half_closed_at: Option<ClockTime>,
    pub(crate) held_back_at: Option<ClockTime>,
    /// The scan that brings each connection up to date with its topology and its intent.
    pub(crate) scan: Tracked<Scan>,
    /// Where it has done so for all topologies that stop.
    pub(crate) stops_scanned: ScanEnd,
    /// Intents whose dial waits for the close of an earlier socket.
    pub(crate) awaiting_close: BTreeSet<IntentIx>,
    /// Ended connections that the sweep has not closed yet.
    pub(crate) closing: Tracked<VecDeque<ConnectionIx>>,
    /// Registrations that the host drains, until it has heard that they are done.
    pub(crate) draining: Tracked<Vec<TopologyIx>>,
    pub(crate) stopping: Tracked<Vec<Stopping>>,
    /// The sockets of publishers that have stopped and still send their last records, with their deadlines. `None` once
    /// that has passed.
    pub(crate) publishers: Tracked<Vec<(SocketId, Option<ClockTime>)>>,
}

/// A topology that has stopped.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stopping {
    pub(crate) topology: TopologyIx,
    /// Why its connections end, and when at the latest.
    pub(crate) reason: LostReason,
    pub(crate) until: ClockTime,
    /// The listening sockets, which close after the last confirmed close.
    pub(crate) sockets: [Option<SocketIx>; 2],
    /// Whether that is over, and the connections that are left at these sockets are being removed.
    pub(crate) is_confirmed: bool,
}

impl Ends {
    pub(super) fn new(pending_set: &PendingSet) -> Self {
        Self {
            confirming: pending_set.list(&[Task::Closes]),
            last_calls: pending_set.list(&[Task::Closes]),
            touched: pending_set.list(&[Task::Closes]),
            streams: pending_set.list(&[Task::SubscriberDrains]),
            half_closed: pending_set.list(&[Task::HalfClosed]),
            scan: pending_set.list(&[Task::Scan]),
            closing: pending_set.list(&[Task::Sweep]),
            draining: pending_set.list(&[Task::Drains]),
            stopping: pending_set.list(&[Task::Stop]),
            publishers: pending_set.list(&[Task::Stop]),
            ..Self::default()
        }
    }

    pub(crate) fn stopping(&self, topology: TopologyIx) -> Option<Stopping> {
        self.stopping.iter().find(|it| it.topology == topology).copied()
    }

    /// Waits for no connection any more.
    pub(crate) fn forget_all(&mut self) {
        (*self.confirming, *self.last_calls, *self.touched, *self.half_closed, *self.scan) =
            Default::default();
        *self.streams = DueTimes::default();
    }

    /// Call this after each change that can end a wait: a record, a flush, the end of a request or of the transport.
    #[inline]
    pub(crate) fn touch(&mut self, connection: &mut Connection) {
        let is_awaited = connection.confirmed_close().is_some() || connection.calls.last_call.is_some();
        if is_awaited && !std::mem::replace(&mut connection.listed.touched, true) {
            self.touched.push(connection.id);
        }
    }

    pub(crate) fn end_last_call(&mut self, connection: &mut Connection) {
        if let Some(last_call) = connection.calls.last_call.take() {
            self.last_calls.remove(connection, last_call.review_at);
        }
    }

    /// Ends all waits for a connection that is about to wait for the sweep.
    pub(crate) fn forget(&mut self, connection: &mut Connection) {
        self.end_last_call(connection);
        if let Some(at) = connection.feed.as_ref().and_then(|feed| feed.review_at()) {
            self.streams.remove(connection, at);
        }
        if let Some(close) = connection.confirmed_close() {
            self.confirming.remove(connection, close.until);
        }
    }
}

/// Connections by topology, and within each by time.
#[derive(Debug)]
pub(crate) struct DueTimes<T>(BTreeMap<TopologyIx, BTreeSet<(T, ConnectionId)>>);

impl<T> Default for DueTimes<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Copy + Ord> DueTimes<T> {
    pub(crate) fn insert(&mut self, connection: &Connection, at: T) {
        self.0.entry(connection.topology).or_default().insert((at, connection.id));
    }

    pub(crate) fn remove(&mut self, connection: &Connection, at: T) {
        let Some(entries) = self.0.get_mut(&connection.topology) else { return };
        if entries.remove(&(at, connection.id)) && entries.is_empty() {
            self.0.remove(&connection.topology);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn earliest(&self) -> Option<T> {
        self.0.values().filter_map(|entries| Some(entries.first()?.0)).min()
    }

    /// Returns a connection whose time has come.
    #[inline]
    pub(crate) fn due(&self, now: T) -> Option<ConnectionId> {
        self.0.values().find_map(|entries| entries.first().filter(|it| it.0 <= now)).map(|it| it.1)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = ConnectionId> {
        self.0.values().flatten().map(|(_, id)| *id)
    }

    pub(crate) fn of(&self, topology: TopologyIx) -> impl Iterator<Item = ConnectionId> {
        self.0.get(&topology).into_iter().flatten().map(|(_, id)| *id)
    }
}
