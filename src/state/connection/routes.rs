//! What the engine must remember because all peers of a listener of libzmq share one socket. This module must not know a
//! socket or a connection's phase; `protocol::handshake::routes` has the steps. The direct transport needs neither.
//!
//! libzmq names such a connection in two ways that it does not relate. Each record carries a *route*. The monitor reports
//! accepts and disconnects by *file descriptor*, on a socket of its own, so its events overtake records or fall behind them.
//! Only a property of the first record has both. And the kernel reuses a file descriptor as soon as it is closed.

use std::collections::HashMap;

use smallvec::SmallVec;

use crate::collections::route_hash::RouteHashes;
use crate::state::ids::ConnectionIx;

/// The routing id that ZeroMQ gave an accepted connection: five bytes, unless a foreign client chose its own.
pub(crate) type Route = SmallVec<u8, 8>;

/// The connections behind one listening socket of libzmq.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    by_route: HashMap<Route, ConnectionIx, RouteHashes>,
    /// The last route that was looked up. Records often come in runs from one peer, and comparing costs less than hashing.
    last_found: Option<(Route, ConnectionIx)>,
    /// What the monitor has reported of each file descriptor.
    by_fd: HashMap<i32, Descriptor>,
    /// The file descriptor that the first record of a connection has named, until that is known to be stale.
    fds: HashMap<ConnectionIx, i32>,
    /// How many frames have come on the route of a connection since its transport was lost.
    late_frames: HashMap<ConnectionIx, u32>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Descriptor {
    /// Accepted, and bound to no connection.
    Unbound,
    Bound(ConnectionIx),
    /// Closed, and not reused since. So a connection that still names it has ended, too.
    Closed,
}

impl Routes {
    pub(in crate::state) fn insert(&mut self, route: Route, index: ConnectionIx) {
        self.by_route.insert(route, index);
    }

    pub(in crate::state) fn remove(&mut self, route: &Route, index: ConnectionIx) {
        self.by_route.remove(route);
        self.last_found = None;
        self.late_frames.remove(&index);
        if let Some(fd) = self.fds.remove(&index).filter(|fd| self.bound_to(*fd) == Some(index)) {
            self.by_fd.remove(&fd);
        }
    }

    /// Returns the connection of a record's route.
    #[inline]
    pub(crate) fn find(&mut self, route: &[u8]) -> Option<ConnectionIx> {
        match &self.last_found {
            Some((last, index)) if last[..] == *route => Some(*index),
            _ => {
                let index = *self.by_route.get(route)?;
                self.last_found = Some((Route::from(route), index));
                Some(index)
            }
        }
    }

    /// Notes the file descriptor that the first record of a connection names. Returns whether it is closed already.
    #[must_use]
    pub(crate) fn note_fd(&mut self, index: ConnectionIx, fd: i32) -> bool {
        self.fds.insert(index, fd);
        self.by_fd.get(&fd) == Some(&Descriptor::Closed)
    }

    /// Returns whether an event of the monitor can be matched to this connection.
    pub(crate) fn has_fd(&self, index: ConnectionIx) -> bool {
        self.fds.contains_key(&index)
    }

    /// Binds a connection to its file descriptor, so that the monitor's events find it.
    ///
    /// Returns a connection whose transport has thereby proved to be gone: this one, if the file descriptor was closed
    /// meanwhile, or an older one that was bound to it.
    #[must_use]
    pub(crate) fn bind(&mut self, index: ConnectionIx) -> Option<ConnectionIx> {
        let fd = *self.fds.get(&index)?;
        let gone = match self.by_fd.get(&fd) {
            Some(Descriptor::Closed) => index,
            _ => match self.by_fd.insert(fd, Descriptor::Bound(index)) {
                Some(Descriptor::Bound(older)) if older != index => older,
                _ => return None,
            },
        };
        self.fds.remove(&gone);
        Some(gone)
    }

    /// Binds a connection to its file descriptor, unless another connection is bound to that.
    #[must_use]
    pub(crate) fn bind_if_free(&mut self, index: ConnectionIx) -> Option<ConnectionIx> {
        if self.bound_to(*self.fds.get(&index)?).is_some() { None } else { self.bind(index) }
    }

    /// Notes an accept. Returns the connection that was bound to the file descriptor: the kernel reuses only closed ones.
    #[must_use]
    pub(crate) fn accepted(&mut self, fd: i32) -> Option<ConnectionIx> {
        self.set(fd, Descriptor::Unbound)
    }

    /// Notes a disconnect. Returns the connection that was bound to the file descriptor.
    #[must_use]
    pub(crate) fn departed(&mut self, fd: i32) -> Option<ConnectionIx> {
        self.set(fd, Descriptor::Closed)
    }

    /// Counts a frame on the route of a connection whose transport is lost. Returns how many have come so far.
    pub(crate) fn count_late_frame(&mut self, index: ConnectionIx) -> u32 {
        let frames = self.late_frames.entry(index).or_default();
        *frames = frames.saturating_add(1);
        *frames
    }

    /// Counts the accepted transports that have sent no record yet.
    pub(in crate::state) fn silent(&self) -> usize {
        let unbound = self.by_fd.values().filter(|it| **it == Descriptor::Unbound).count();
        let have_spoken = self.fds.values().filter(|fd| self.by_fd.get(fd) == Some(&Descriptor::Unbound));
        unbound.saturating_sub(have_spoken.count())
    }

    /// Panics if the indexes disagree with each other, or with `route_of`, which returns the route of a connection here.
    pub(in crate::state) fn verify<'a>(&self, route_of: impl Fn(ConnectionIx) -> Option<&'a Route>) {
        let last_found = self.last_found.iter().map(|(route, index)| (route, index));
        for (route, index) in self.by_route.iter().chain(last_found) {
            assert_eq!(route_of(*index), Some(route));
        }
        for (fd, descriptor) in &self.by_fd {
            assert!(!matches!(descriptor, Descriptor::Bound(index) if self.fds.get(index) != Some(fd)));
        }
        assert!(self.fds.keys().chain(self.late_frames.keys()).all(|index| route_of(*index).is_some()));
    }

    pub(in crate::state) fn has(&self, route: &Route, index: ConnectionIx) -> bool {
        self.by_route.get(route) == Some(&index)
    }

    fn bound_to(&self, fd: i32) -> Option<ConnectionIx> {
        if let Descriptor::Bound(index) = self.by_fd.get(&fd)? { Some(*index) } else { None }
    }

    fn set(&mut self, fd: i32, descriptor: Descriptor) -> Option<ConnectionIx> {
        let Descriptor::Bound(gone) = self.by_fd.insert(fd, descriptor)? else { return None };
        self.fds.remove(&gone);
        Some(gone)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: ConnectionIx = ConnectionIx::of_number(0);
    const SECOND: ConnectionIx = ConnectionIx::of_number(1);

    fn names() -> [Route; 2] {
        [b"route-1", b"route-2"].map(Route::from)
    }

    fn with_two_connections() -> Routes {
        let (mut routes, [first, second]) = (Routes::default(), names());
        routes.insert(first, FIRST);
        routes.insert(second, SECOND);
        routes
    }

    fn verify(routes: &Routes) {
        let names = names();
        routes.verify(|index| names.get(index.number() as usize));
    }

    #[test]
    fn a_disconnect_ends_the_connection_that_names_its_file_descriptor_later() {
        let mut routes = with_two_connections();
        assert_eq!((routes.accepted(7), routes.silent()), (None, 1));
        assert_eq!((routes.departed(7), routes.silent()), (None, 0));
        assert!(routes.note_fd(FIRST, 7));
        assert_eq!(routes.bind(FIRST), Some(FIRST), "its transport ended before its hello arrived");
        verify(&routes);
        assert_eq!(routes.accepted(7), None);
        assert!(!routes.note_fd(SECOND, 7), "the system reused the descriptor");
        assert_eq!(routes.bind(SECOND), None);
        verify(&routes);
        assert_eq!((routes.departed(7), routes.silent()), (Some(SECOND), 0));
        verify(&routes);
    }

    #[test]
    fn reusing_a_file_descriptor_ends_the_connection_that_had_it() {
        let mut routes = with_two_connections();
        assert_eq!(routes.accepted(7), None);
        assert_eq!((routes.note_fd(FIRST, 7), routes.silent()), (false, 0));
        assert_eq!((routes.bind(FIRST), routes.silent()), (None, 0));
        assert!(!routes.note_fd(SECOND, 7));
        assert_eq!(routes.bind_if_free(SECOND), None, "a held hello displaces nobody");
        assert_eq!(routes.bind(SECOND), Some(FIRST), "the older connection has ended");
        assert!(!routes.has_fd(FIRST));
        verify(&routes);
        assert_eq!((routes.accepted(7), routes.silent()), (Some(SECOND), 1));
        verify(&routes);
    }

    #[test]
    fn a_removed_connection_leaves_nothing_to_the_next_one_with_its_index() {
        let (mut routes, [first, _]) = (with_two_connections(), names());
        assert_eq!((routes.accepted(7), routes.note_fd(FIRST, 7), routes.bind(FIRST)), (None, false, None));
        assert_eq!((routes.find(&first), routes.count_late_frame(FIRST)), (Some(FIRST), 1));
        routes.remove(&first, FIRST);
        assert_eq!((routes.find(&first), routes.has_fd(FIRST), routes.departed(7)), (None, false, None));
        assert_eq!(routes.count_late_frame(FIRST), 1);
    }
}
