//! The work that the direct transport leaves to turns, in steps. libzmq's threads do the same by themselves.

use std::ops::Range;

use super::direct::Direct;
use super::shared::Quota;
use super::socket::SocketId;
use super::stream::Stream;
use super::tcp::Wakeup;
use super::transport::{Io, Sockets};
use crate::clock::{Moment, RealTime};
use crate::collections::deadline_queue::DeadlineQueue;
use crate::collections::slots::Key;

/// Evaluates an expression if the direct transport runs.
macro_rules! on_direct {
    ($io:ident, $sockets:ident => $call:expr) => {
        if let Sockets::Direct($sockets) = &mut $io.sockets {
            $call;
        }
    };
}

impl Io {
    #[inline]
    pub(crate) fn begin_turn(&mut self, moment: &Moment, begun: RealTime) {
        self.shared.watched = moment.watched;
        on_direct!(self, sockets => sockets.begin_turn(moment, begun));
    }

    /// Reports room to the links and sessions whose [writes must be repeated](super::retries).
    pub(crate) fn retry_writes(&mut self) {
        for token in self.shared.poller.write_retries.take() {
            match Wakeup::of_room(token) {
                Some(wakeup) => self.tcp_wakeups.push(wakeup),
                None => on_direct!(self, sockets => sockets.retry_write(token.0 as u32)),
            }
        }
    }

    /// Lets the listener with this key accept one connection at one of its sockets. Returns whether it has.
    pub(crate) fn accept(&mut self, listener: Key, acceptor: Key) -> bool {
        let Sockets::Direct(sockets) = &mut self.sockets else { return false };
        sockets.accept(&mut self.shared, listener, acceptor).is_some()
    }

    /// Lets the kernel refuse further connections to a listener that is about to close. Otherwise the clients that dial again
    /// would wait at its port, and its close would reset them all in one call.
    pub(crate) fn shut_port(&mut self, socket: SocketId) {
        on_direct!(self, sockets => sockets.shut_port(&mut self.shared, socket));
    }

    /// Takes a step of the handshake of TLS on the link with this key.
    pub(crate) fn step_tls(&mut self, link: Key) {
        on_direct!(self, sockets => sockets.step_queued_tls(&mut self.shared, link));
    }

    /// Does a part of the work of publishers: replaying retained messages, counting subscribers, and removing their filters.
    pub(crate) fn step_publisher(&mut self) {
        on_direct!(self, sockets => sockets.step_publisher(&mut self.shared));
    }

    /// Returns when each publisher has such work.
    pub(crate) fn publisher_deadlines(&self) -> Option<&DeadlineQueue> {
        self.own().map(|sockets| &*sockets.scheduled)
    }

    pub(crate) fn stream(&self, link: Key) -> Option<&Stream> {
        self.own()?.stream(link)
    }

    /// Returns the [stream positions](Stream::position) of the input that has arrived but was not received. Only an `ipc://`
    /// connection of the direct transport can tell.
    pub(crate) fn unread(&self, socket: SocketId) -> Option<Range<u64>> {
        self.own()?.unread(socket)
    }

    #[inline]
    pub(crate) fn has_hot_rings(&self) -> bool {
        self.own().is_some_and(Direct::has_hot_rings)
    }

    pub(crate) fn has_rings(&self, socket: SocketId) -> bool {
        self.stream(socket.0).is_some_and(Stream::has_rings)
    }

    /// Counts the connections that use shared memory.
    pub(crate) fn ring_connections(&self) -> usize {
        self.own().filter(|_| self.shared.memory_budget.used_bytes() > 0).map_or(0, Direct::ring_connections)
    }

    /// Returns a bound on the indexes of links.
    pub(crate) fn links_end(&self) -> u32 {
        self.own().map_or(0, Direct::links_end)
    }

    /// Notes that the engine has a deadline for the peer of a socket, which TCP must [outlast](Stream::review_cap).
    pub(crate) fn note_peer_deadline(&mut self, socket: SocketId) {
        on_direct!(self, sockets => sockets.note_peer_deadline(socket));
    }

    /// [Reviews](Stream::review_cap) the retransmission cap of the link with this index. Returns whether that took a system call.
    pub(crate) fn review_cap(&mut self, index: u32) -> bool {
        self.own_mut().is_some_and(|sockets| sockets.review_cap(index))
    }

    /// Takes a step with what has arrived of a pending connection, whose time may be over.
    pub(crate) fn step_pending(&mut self, link: Key, is_late: bool) {
        on_direct!(self, sockets => sockets.step_pending(&mut self.shared, link, is_late));
    }

    pub(crate) fn cut_off(&mut self, link: Key) {
        on_direct!(self, sockets => sockets.end_stalled(&mut self.shared, link.index()));
    }

    /// Ends a handshake that has taken too long, unless the link waits only for this engine.
    pub(crate) fn time_out(&mut self, link: Key) {
        on_direct!(self, sockets => sockets.time_out(&mut self.shared, link));
    }

    /// Returns when the time of the first closed socket is over.
    #[inline]
    pub(crate) fn closes_at(&self) -> Option<RealTime> {
        self.own()?.closes_at()
    }

    /// Ends that socket.
    pub(crate) fn end_overdue(&mut self) {
        on_direct!(self, sockets => sockets.end_overdue(&mut self.shared));
    }

    /// Returns whether a closed listener may have handshakes or subscribers that are still to be closed.
    #[inline]
    pub(crate) fn is_closing_listeners(&self) -> bool {
        self.own().is_some_and(Direct::is_closing_listeners)
    }

    pub(crate) fn close_next_link(&mut self) {
        on_direct!(self, sockets => sockets.close_next_link(&mut self.shared));
    }

    /// Lets those steps write what the subscribers of a closed publisher take then, drop the rest, and close their sockets.
    /// Returns whether there are any.
    pub(crate) fn give_up(&mut self, socket: SocketId) -> bool {
        self.own_mut().is_some_and(|sockets| sockets.give_up(socket))
    }

    /// Returns whether published records, filters or the rest of a message wait for a write.
    #[inline]
    pub(crate) fn has_output(&self) -> bool {
        self.own().is_some_and(Direct::has_output)
    }

    /// Returns whether any of them have come since the last flush.
    #[inline]
    pub(crate) fn has_new_output(&self) -> bool {
        self.own().is_some_and(Direct::has_new_output)
    }

    #[inline]
    pub(crate) fn flush_new(&mut self, quota: Quota) {
        on_direct!(self, sockets => sockets.flush_new(&mut self.shared, quota));
    }

    pub(crate) fn flush_old(&mut self, quota: Quota) {
        on_direct!(self, sockets => sockets.flush_old(&mut self.shared, quota));
    }

    /// Returns how many such writes there were, and how many wait.
    pub(crate) fn progress(&self) -> (u64, u64) {
        self.own().map_or((0, 0), Direct::progress)
    }

    /// Writes the rest of a socket's message now, if that waits only for its steps.
    pub(crate) fn hurry(&mut self, socket: SocketId) {
        on_direct!(self, sockets => sockets.hurry(&mut self.shared, socket));
    }

    /// Returns whether a socket that had refused a record takes records again, since [`Io::forget_new_room`].
    #[inline]
    pub(crate) fn has_new_room(&self) -> bool {
        self.own().is_some_and(|sockets| sockets.has_new_room)
    }

    pub(crate) fn forget_new_room(&mut self) {
        on_direct!(self, sockets => sockets.has_new_room = false);
    }

    /// Returns whether a send on this socket is sure to be refused until that happens.
    pub(crate) fn is_full(&self, socket: SocketId) -> bool {
        self.own().is_some_and(|sockets| sockets.is_full(socket))
    }
}
