//! The connections of a listening lane: their routes, and the file descriptors by which the monitor reports
//! them.

use std::collections::HashMap;

use super::Route;
use crate::collections::route_hash::RouteHashes;
use crate::state::ids::{ConnectionIx, TopologyIx};

/// The connections of one listening lane.
#[derive(Debug)]
pub(crate) struct Listener {
    pub(crate) topology: TopologyIx,
    pub(in crate::state) routes: HashMap<Route, ConnectionIx, RouteHashes>,
    /// The last route that was looked up, and its connection. Several records in a row often have the same
    /// route, and comparing routes costs less than hashing one.
    pub(in crate::state) last_found: Option<(Route, ConnectionIx)>,
    /// The transport behind each file descriptor that the monitor has named.
    pub(in crate::state) transports: HashMap<i32, Transport>,
}

/// The state of the transport behind a file descriptor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    /// Accepted, but not bound to a connection of the table.
    Unclaimed,
    /// Bound to this connection.
    Claimed(ConnectionIx),
    /// Ended, and the system has not reused the descriptor since. So a connection that still names this
    /// descriptor has ended, too.
    Gone,
}

impl Listener {
    pub(crate) fn new(topology: TopologyIx) -> Self {
        Self { topology, routes: HashMap::default(), last_found: None, transports: HashMap::new() }
    }

    pub(crate) fn at_route(&self, route: &[u8]) -> Option<ConnectionIx> {
        self.routes.get(route).copied()
    }

    /// Returns the connection of a record's route, and remembers it for the next record.
    #[inline]
    pub(crate) fn find_route(&mut self, route: &[u8]) -> Option<ConnectionIx> {
        match &self.last_found {
            Some((last, index)) if last[..] == *route => Some(*index),
            _ => {
                let index = self.at_route(route)?;
                self.last_found = Some((Route::from_slice(route), index));
                Some(index)
            }
        }
    }

    pub(crate) fn at_fd(&self, fd: i32) -> Option<ConnectionIx> {
        match self.transports.get(&fd)? {
            Transport::Claimed(index) => Some(*index),
            Transport::Unclaimed | Transport::Gone => None,
        }
    }

    /// Returns whether the transport with this file descriptor has ended. Records that still arrive from that
    /// transport were sent before its end.
    pub(crate) fn is_gone(&self, fd: i32) -> bool {
        self.transports.get(&fd) == Some(&Transport::Gone)
    }

    /// Counts the accepted transports that are not bound to a connection of the table.
    pub(crate) fn unclaimed(&self) -> usize {
        self.transports.values().filter(|transport| **transport == Transport::Unclaimed).count()
    }
}
