//! The file descriptors of one socket's connections, as its monitor names them. libzmq does not tell what it has left to
//! send, but the kernel does, and libzmq keeps records back only while the kernel has no room.
//!
//! The descriptors belong to libzmq, so this module only asks the kernel about them. A number can be stale, because a
//! closed socket reports no disconnects. That can at worst prolong the wait of a drop.

use std::collections::BTreeSet;
use std::os::fd::RawFd;

use crate::io::socket::{FULL_BYTES, SocketEvent};
use crate::io::system;

#[derive(Default)]
pub(super) struct Connections(BTreeSet<RawFd>);

impl Connections {
    pub(super) fn note(&mut self, event: SocketEvent) {
        match event {
            SocketEvent::Accepted { fd } => _ = self.0.insert(fd),
            SocketEvent::Departed { fd } => _ = self.0.remove(&fd),
            // A dialled socket has one connection.
            SocketEvent::Disconnected => self.0.clear(),
            _ => {}
        }
    }

    /// Returns the bytes that TCP has not seen acknowledged, and those in Unix sockets that may be full. What is in any
    /// other Unix socket is all that libzmq had, and outlasts a close.
    pub(super) fn undelivered(&self) -> usize {
        let of = |fd: &RawFd| {
            let is_tcp = || system::written(fd).is_some();
            system::unacknowledged_bytes(fd).filter(|bytes| *bytes >= FULL_BYTES || is_tcp())
        };
        self.0.iter().filter_map(of).sum()
    }
}
