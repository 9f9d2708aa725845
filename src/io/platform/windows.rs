//! What Windows does otherwise than Linux and macOS. `unix.rs` has the same items.

use std::io::{self, Read};
use std::sync::Arc;

use mio::event::Source;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use socket2::SockRef;

/// Windows has no `SIGPIPE`.
pub(super) const NO_SIGNAL: i32 = 0;

/// `WSA_NOT_ENOUGH_MEMORY`, `WSAEMFILE` and `WSAENOBUFS`.
pub(super) const EXHAUSTED: &[i32] = &[8, 10024, 10055];

/// Counts the sockets of a poller. The poller holds one of these, and each socket a copy.
#[derive(Debug, Default, Clone)]
pub(super) struct Census(Arc<()>);

impl Census {
    /// Returns how many wake-ups a poll must have room for.
    ///
    /// A request that mio has cancelled takes a place in a poll, but does not show. So nobody can tell whether a poll was full, and it
    /// must hold everything: one request of each socket, one of each socket that was closed since the last poll, and the waker's.
    pub(super) fn places(&self) -> usize {
        2 * Arc::strong_count(&self.0)
    }
}

/// Makes a socket edge-triggered.
///
/// Here mio reports each direction once, until the socket is registered again, and then at once if it is still ready. mio does that
/// by itself only after `WouldBlock`, whereas the engine stops at a short read. And it does so for both directions, so a full socket
/// with unread input would wake the host without end. This arms only the direction that is used up.
#[derive(Debug, Default)]
pub(super) struct Edges {
    registration: Option<(Registry, Token, Interest)>,
    /// What the poller has yet to report.
    armed: Option<Interest>,
}

impl Edges {
    pub(super) fn registered(
        &mut self,
        registry: &Registry,
        token: Token,
        wanted: Interest,
    ) -> io::Result<()> {
        self.registration = Some((registry.try_clone()?, token, wanted));
        self.armed = Some(wanted);
        Ok(())
    }

    pub(super) fn woken(&mut self, is_readable: bool, is_writable: bool) {
        for (is_reported, direction) in [(is_readable, Interest::READABLE), (is_writable, Interest::WRITABLE)]
        {
            if is_reported {
                self.armed = self.armed.and_then(|armed| armed.remove(direction));
            }
        }
    }

    /// Returns whether a dialled socket still waits for its first wake-up. Windows may name its peer even then.
    pub(super) fn is_connecting(&self) -> bool {
        self.armed.is_some_and(Interest::is_writable)
    }

    /// Asks for the next wake-up of a socket that was found empty or full.
    pub(super) fn arm(&mut self, socket: &mut dyn Source, direction: Interest) {
        let Some((registry, token, wanted)) = &self.registration else { return };
        let armed = self.armed.map_or(direction, |armed| armed | direction);
        let is_wanted = *wanted | direction == *wanted;
        if is_wanted && self.armed != Some(armed) && registry.reregister(socket, *token, armed).is_ok() {
            self.armed = Some(armed);
        }
    }
}

/// Reads without mio, which would arm the socket in its own way.
pub(super) fn read(stream: &mut TcpStream, into: &mut [u8]) -> io::Result<usize> {
    (&*SockRef::from(&*stream)).read(into)
}

/// socket2 peeks only into uninitialised memory. Its call keeps an empty socket from mio.
pub(super) fn peek(stream: &TcpStream, into: &mut [u8]) -> io::Result<usize> {
    SockRef::from(stream).peek(&mut [std::mem::MaybeUninit::uninit()])?;
    stream.peek(into)
}

/// Only memory limits the sockets of a process.
pub(super) fn has_descriptors(_: &Registry, _count: usize) -> bool {
    true
}

pub(super) fn reserve_descriptors(_: &Registry, _count: usize) {}

/// No write is repeated here, because [`Edges`] must see only the wake-ups of the poller.
pub(super) fn lacks_buffers(_: &io::Error) -> bool {
    false
}
