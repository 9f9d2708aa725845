//! The connections that an orderly end waits for. A turn looks only at those that have changed or whose time has
//! come, so a drain costs as much for each peer however many there are.

use std::collections::{BTreeMap, BTreeSet};

use super::connection::Connection;
use super::ids::TopologyIx;
use super::peer::ConnectionId;
use crate::clock::{ClockTime, WatchTime};

/// Connections by their application lanes.
#[derive(Debug, Default)]
pub(crate) struct Leavers {
    /// Those that this host ends in order, with their deadlines.
    pub(crate) parting: Agenda<ClockTime>,
    /// Those that may still bring calls from before this host's notice, with the time of the next look.
    pub(crate) noticed: Agenda<WatchTime>,
    /// Lanes of both kinds on which something has happened since the last look.
    pub(crate) touched: Vec<ConnectionId>,
}

impl Leavers {
    /// Call this after each change that can end a wait: a record, a flush, the end of a request or of the transport.
    #[inline]
    pub(crate) fn touch(&mut self, connection: &mut Connection) {
        let is_awaited = connection.parting.is_some() || connection.notice.is_some();
        if is_awaited && !std::mem::replace(&mut connection.listed.touched, true) {
            self.touched.push(connection.id);
        }
    }

    pub(crate) fn end_notice(&mut self, connection: &mut Connection) {
        if let Some(notice) = connection.notice.take() {
            self.noticed.remove(connection, notice.look_at);
        }
    }

    /// Ends all waits for a connection that has ended.
    pub(crate) fn forget(&mut self, connection: &mut Connection) {
        self.end_notice(connection);
        if let Some(parting) = connection.parting {
            self.parting.remove(connection, parting.until);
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
