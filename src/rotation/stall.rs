//! Keeps a socket's records from the host after a stall, until its backlog has been read.
//!
//! While the host stands still, requests pile up in its sockets, time out at their callers, and are followed by their cancellations.
//! The engine cannot tell how long a request has lain there. So it must reach those cancellations before it delivers any request.
//!
//! A socket is therefore not served until [reading ahead](super::ahead) is done with it. That ends, because no credit returns
//! meanwhile, and a quota bounds the control records. If that has brought records, the socket is served at least once: if a further stall restarted its wait, a
//! loop at 1 Hz might never get a record.

use super::Rotation;
use super::serve::ServedSocket;
use super::socket::SocketAccount;

/// How far a socket is with the backlog of a stall.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Recovery {
    NotBegun,
    Reading,
    Read,
}

impl SocketAccount {
    /// Notes that reading ahead has emptied the socket. If that has brought nothing to deliver, no service is owed to it.
    pub(super) fn note_emptied(&mut self) {
        self.note_backlog_read();
        if self.holders.head().is_none() {
            self.recovery = Recovery::NotBegun;
        }
    }

    /// Notes that reading ahead is done with the socket, for another reason than time.
    pub(super) fn note_backlog_read(&mut self) {
        if self.recovery == Recovery::Reading {
            self.recovery = Recovery::Read;
        }
    }
}

impl<R> Rotation<R> {
    /// Notes that the host has stood still.
    pub(crate) fn note_stall(&mut self) {
        self.stalls = self.stalls.wrapping_add(1);
    }

    /// Returns whether the host has stalled since this socket was last served. If so, ask [`Self::awaits_backlog`].
    #[inline]
    pub(crate) fn follows_stall(&self, service: &ServedSocket) -> bool {
        self.sockets[service.socket.index()].stalls != self.stalls
    }

    /// Returns whether the head of the read-ahead queue gets no service until it has been read ahead.
    pub(crate) fn is_first_unread_waiting(&self) -> bool {
        self.unread.head().is_some_and(|index| self.sockets[index].recovery == Recovery::Reading)
    }

    /// Returns whether this service must be left out. Only a socket that `has_requests` waits.
    #[cold]
    pub(crate) fn awaits_backlog(&mut self, service: &ServedSocket, has_requests: bool) -> bool {
        let socket = &mut self.sockets[service.socket.index()];
        let has_backlog = has_requests && socket.credited > 0 && socket.unread.is_in();
        if has_backlog && socket.recovery != Recovery::Read {
            socket.recovery = Recovery::Reading;
            return true;
        }
        // An incomplete poll may yet report this socket.
        if socket.recovery != Recovery::NotBegun || !self.is_poll_incomplete {
            (socket.stalls, socket.recovery) = (self.stalls, Recovery::NotBegun);
        }
        false
    }
}
