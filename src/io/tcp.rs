//! The TCP sockets of sessions in the engine's poller: their tokens and their wake-ups. This module must not know
//! what the bytes mean.

use std::io;
use std::net::SocketAddr;

use mio::{Registry, Token};

use super::error::IoError;
pub(crate) use super::stream::{Accept, Listener, Stream};

/// The poller tokens of these sockets. Those of lanes lie below, and the few others above.
const FIRST_TOKEN: usize = 1 << (usize::BITS - 2);

/// What the poller reports of a socket. The number is the one that the socket was opened with.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Wakeup {
    Listener(u32),
    Stream { number: u32, is_readable: bool, has_ended: bool },
}

impl Wakeup {
    pub(super) fn of(event: &mio::event::Event) -> Option<Self> {
        let token = event.token().0.checked_sub(FIRST_TOKEN).filter(|token| *token < FIRST_TOKEN)?;
        let (number, has_ended) = ((token >> 1) as u32, event.is_read_closed() || event.is_error());
        Some(if token & 1 == 1 {
            Self::Listener(number)
        } else {
            Self::Stream { number, is_readable: event.is_readable() || has_ended, has_ended }
        })
    }
}

/// The right to open and close sockets in the poller.
pub(crate) struct Tcp<'a>(pub(super) &'a Registry);

impl Tcp<'_> {
    pub(crate) fn listen(&self, at: SocketAddr, number: u32) -> Result<(Listener, SocketAddr), IoError> {
        let (mut listener, bound) = Listener::at_port(at)?;
        listener.watch(self.0, Token(FIRST_TOKEN | (number as usize) << 1 | 1))?;
        Ok((listener, bound))
    }

    pub(crate) fn accept(&self, listener: &Listener, number: u32) -> Accept {
        match listener.accept() {
            Accept::Stream(stream, Some(remote)) => {
                self.watch(stream, number).map_or(Accept::Gone, |stream| Accept::Stream(stream, remote))
            }
            Accept::Stream(_, None) | Accept::Gone => Accept::Gone,
            Accept::Empty => Accept::Empty,
            Accept::Exhausted => Accept::Exhausted,
            Accept::Failing => Accept::Failing,
        }
    }

    /// Begins to connect. A wake-up follows when [`Stream::is_connected`] knows the result.
    pub(crate) fn connect(&self, to: SocketAddr, number: u32) -> Result<Stream, IoError> {
        Ok(self.watch(Stream::to_port(to)?, number)?)
    }

    fn watch(&self, mut stream: Stream, number: u32) -> io::Result<Stream> {
        stream.watch(self.0, Token(FIRST_TOKEN | (number as usize) << 1), true)?;
        Ok(stream)
    }

    pub(crate) fn close(&self, stream: Stream) {
        stream.close(self.0);
    }

    pub(crate) fn close_listener(&self, listener: Listener) {
        listener.close(self.0);
    }
}
