//! Translates the events of a socket's monitor. This module knows ZeroMQ's event numbers, and must not know a
//! connection.

use zmq::SocketEvent as Monitored;

use super::calls::retry;
use crate::io::socket::{Handshake, SocketEvent};

/// The handshakes of a listener that have no result yet.
///
/// libzmq reports some failures only as a disconnect: a foreign protocol, a frame above the limit, a wrong type of
/// socket. A success names no file descriptor, so it is credited to the newest connection. Where handshakes overlap,
/// a failure may therefore be put down to the wrong connection. Use this only for counting.
#[derive(Default)]
pub(super) struct Handshakes {
    open: Vec<i32>,
    /// Reported failures whose disconnect is still to come.
    failed: usize,
    /// All connections, and those that authentication has admitted and whose handshake goes on.
    connections: usize,
    admitted: usize,
}

impl Handshakes {
    /// Returns how many connections have completed their handshake.
    pub(super) fn complete(&self) -> usize {
        self.connections.saturating_sub(self.open.len())
    }

    /// Takes one of `places` for a connection in its handshake. Returns false if none is free.
    pub(super) fn admit(&mut self, places: u32) -> bool {
        // The handshake of an admitted connection may have failed.
        self.admitted = self.admitted.min(self.open.len().saturating_sub(1));
        let is_free = self.complete() + self.admitted < places as usize;
        self.admitted += usize::from(is_free);
        is_free
    }

    /// Notes an event. Returns whether it ends a handshake whose failure libzmq has not reported.
    pub(super) fn reveals_failure(&mut self, event: SocketEvent) -> bool {
        match event {
            SocketEvent::Accepted { fd } => {
                self.open.push(fd);
                self.connections += 1;
            }
            SocketEvent::Connected => {
                self.open.pop();
                self.admitted = self.admitted.saturating_sub(1);
            }
            SocketEvent::HandshakeFailed(_) => self.failed += 1,
            SocketEvent::Departed { fd } => {
                self.connections = self.connections.saturating_sub(1);
                let was_open =
                    self.open.iter().rposition(|open| *open == fd).map(|at| self.open.remove(at)).is_some();
                if self.failed == 0 {
                    return was_open;
                }
                self.failed -= 1;
                if !was_open {
                    // This connection was credited with the success of another.
                    self.open.pop();
                }
            }
            _ => {}
        }
        false
    }
}

const CLOSED: u16 = Monitored::CLOSED as u16;
const ACCEPTED: u16 = Monitored::ACCEPTED as u16;
const CONNECTED: u16 = Monitored::CONNECTED as u16;
const DISCONNECTED: u16 = Monitored::DISCONNECTED as u16;
const STOPPED: u16 = Monitored::MONITOR_STOPPED as u16;
const SUCCEEDED: u16 = Monitored::HANDSHAKE_SUCCEEDED as u16;
const NO_DETAIL: u16 = Monitored::HANDSHAKE_FAILED_NO_DETAIL as u16;
const PROTOCOL: u16 = Monitored::HANDSHAKE_FAILED_PROTOCOL as u16;
const AUTH: u16 = Monitored::HANDSHAKE_FAILED_AUTH as u16;
/// `ZMQ_PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH`. The binding has no name for it.
const MECHANISM_MISMATCH: i32 = 0x1100_0002;

/// `FULL_STATUS` as the value of an event.
const FULL: i32 = 500;

/// The events that libzmq sends to the monitor. Useless events are left out, such as the announcement of a
/// retry that never comes. Failed accepts are left out, too. Without free file descriptors, libzmq would
/// report some 500,000 of them a second.
pub(super) const MONITORED_EVENTS: i32 =
    (CLOSED | ACCEPTED | CONNECTED | DISCONNECTED | STOPPED | SUCCEEDED | NO_DETAIL | PROTOCOL | AUTH) as i32;

/// Reads the next event that matters to a socket. With the `flags` `DONTWAIT`, returns `None` once the monitor is empty.
pub(super) fn read(reader: &zmq::Socket, dialled: bool, flags: i32) -> Option<SocketEvent> {
    loop {
        let mut signal = [0; 6];
        retry(|| reader.recv_into(&mut signal, flags)).ok()?;
        // The second frame names the endpoint. The socket's owner knows it already.
        while reader.get_rcvmore().unwrap_or(false) {
            retry(|| reader.recv_into(&mut [], zmq::DONTWAIT)).ok()?;
        }
        let [kind @ .., a, b, c, d] = signal;
        // Both numbers come from this process, in its own byte order. The value is a file descriptor or an
        // errno.
        if let Some(event) = translate(u16::from_ne_bytes(kind), i32::from_ne_bytes([a, b, c, d]), dialled) {
            return Some(event);
        }
    }
}

fn translate(kind: u16, value: i32, dialled: bool) -> Option<SocketEvent> {
    match kind {
        SUCCEEDED => Some(SocketEvent::Connected),
        // A listening socket reports this only for itself, when it closes.
        CLOSED if dialled => Some(SocketEvent::Unreachable),
        ACCEPTED | CONNECTED => Some(SocketEvent::Accepted { fd: value }),
        AUTH if value == FULL => Some(SocketEvent::HandshakeFailed(Handshake::Full)),
        AUTH => Some(SocketEvent::HandshakeFailed(Handshake::KeyRefused)),
        PROTOCOL if value == MECHANISM_MISMATCH => Some(SocketEvent::HandshakeFailed(Handshake::Mechanism)),
        PROTOCOL => Some(SocketEvent::HandshakeFailed(Handshake::Broken)),
        // The value is the thread's last error. A peer that leaves causes another, so here the time is over.
        NO_DETAIL if !dialled && value == zmq::Error::EAGAIN.to_raw() => {
            Some(SocketEvent::HandshakeFailed(Handshake::Stalled))
        }
        NO_DETAIL => Some(SocketEvent::HandshakeFailed(Handshake::CutOff)),
        DISCONNECTED if dialled => Some(SocketEvent::Disconnected),
        DISCONNECTED => Some(SocketEvent::Departed { fd: value }),
        STOPPED => Some(SocketEvent::Stopped),
        _ => None,
    }
}
