//! The sources that a poller watches, and their events.

use std::net::SocketAddr;
use std::os::fd::RawFd;

use zmq::world::World;

use crate::Token;
use crate::tcp::{self, Stage};

/// Something that a poller can watch.
pub trait Source {
    /// Returns its name in the simulation.
    fn watch(&self) -> Watch;
}

impl Source for crate::unix::SourceFd<'_> {
    fn watch(&self) -> Watch {
        Watch::Descriptor(*self.0)
    }
}

/// The name of a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Watch {
    /// The file descriptor of a ZeroMQ socket.
    Descriptor(RawFd),
    /// A listening TCP socket.
    Listener(SocketAddr),
    /// An end of a TCP connection.
    Stream(usize),
}

impl Watch {
    pub(crate) fn has_edge(self, world: &World) -> bool {
        match self {
            Self::Descriptor(fd) => world.has_edge(fd),
            Self::Listener(at) => {
                tcp::with(|network| network.ports.get(&at).is_some_and(|port| port.has_edge))
            }
            Self::Stream(end) => tcp::with(|network| network.ends[end].has_edge),
        }
    }

    /// Consumes an edge. Like epoll, its event has the state of this moment.
    pub(crate) fn take_edge(self, world: &mut World, token: Token) -> Option<Event> {
        match self {
            Self::Descriptor(fd) => world.take_edge(fd).then(|| Event::readable(token)),
            Self::Listener(at) => tcp::with(|network| {
                std::mem::take(&mut network.ports.get_mut(&at)?.has_edge).then(|| Event::readable(token))
            }),
            Self::Stream(end) => tcp::with(|network| {
                let end = &mut network.ends[end];
                let is_writable = end.reports_room && end.output.len() < network.buffer_bytes;
                let is_error = end.stage == Stage::Broken || end.is_closed;
                let is_read_closed = is_error || end.has_input_ended;
                let is_readable = is_read_closed || !end.input.is_empty();
                std::mem::take(&mut end.has_edge).then_some(Event {
                    token,
                    is_readable,
                    is_writable,
                    is_read_closed,
                    is_error,
                })
            }),
        }
    }
}

/// One event.
#[derive(Debug)]
pub struct Event {
    token: Token,
    is_readable: bool,
    is_writable: bool,
    is_read_closed: bool,
    is_error: bool,
}

impl Event {
    pub(crate) fn readable(token: Token) -> Self {
        Self { token, is_readable: true, is_writable: false, is_read_closed: false, is_error: false }
    }

    /// Returns the token of the source.
    pub fn token(&self) -> Token {
        self.token
    }

    /// Returns whether a read would not wait.
    pub fn is_readable(&self) -> bool {
        self.is_readable
    }

    /// Returns whether a write would not wait, if the poller was asked for that.
    pub fn is_writable(&self) -> bool {
        self.is_writable
    }

    /// Returns whether no more input will arrive.
    pub fn is_read_closed(&self) -> bool {
        self.is_read_closed
    }

    /// Returns whether no more output can leave.
    pub fn is_write_closed(&self) -> bool {
        self.is_error
    }

    /// Returns whether the connection was refused or reset.
    pub fn is_error(&self) -> bool {
        self.is_error
    }
}
