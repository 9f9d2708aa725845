//! The TCP sockets of sessions in the engine's poller: their tokens and their wake-ups. This module must not know
//! what the bytes mean.

use std::io;
use std::net::SocketAddr;

use mio::Token;

use super::acceptor::Owner;
use super::error::IoError;
use super::shared::Shared;
use super::stream::ListeningSocket;
pub(crate) use super::stream::{Stream, Unaccepted};
use crate::clock::ClockTime;
use crate::collections::slots::Key;

/// The poller tokens of sessions. Those of links, libzmq and listeners lie below, and the few others above.
const FIRST_TOKEN: usize = 1 << (usize::BITS - 2);

/// What the poller reports of a socket. The number is the one that the socket was opened with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wakeup {
    pub(crate) number: u32,
    pub(crate) is_readable: bool,
    pub(crate) is_writable: bool,
    pub(crate) has_ended: bool,
}

fn number_of(token: Token) -> Option<u32> {
    token.0.checked_sub(FIRST_TOKEN).filter(|number| *number < FIRST_TOKEN).map(|number| number as u32)
}

impl Wakeup {
    /// Returns a report of room, if the token is that of a session.
    pub(super) fn of_room(token: Token) -> Option<Self> {
        Some(Self { number: number_of(token)?, is_readable: false, is_writable: true, has_ended: false })
    }

    pub(super) fn of(event: &mio::event::Event) -> Option<Self> {
        let number = number_of(event.token())?;
        let has_ended = event.is_read_closed() || event.is_error();
        Some(Self {
            number,
            is_readable: event.is_readable() || has_ended,
            is_writable: event.is_writable(),
            has_ended,
        })
    }
}

/// The right to open and close sockets in the poller.
pub(crate) struct Tcp<'a>(pub(super) &'a mut Shared);

impl Tcp<'_> {
    /// Listens for the listener of sessions with this key. Returns the key among the acceptors, and the address.
    pub(crate) fn listen(&mut self, at: SocketAddr, group: Key) -> Result<(Key, SocketAddr), IoError> {
        let (listener, bound) = ListeningSocket::at_port(at, &self.0.network)?;
        Ok((self.0.acceptors.add(&mut self.0.poller, listener, Owner::Sessions(group))?, bound))
    }

    pub(crate) fn accept(
        &mut self,
        listener: Key,
        has_descriptor: bool,
        number: u32,
        now: ClockTime,
    ) -> Result<(Stream, SocketAddr), Unaccepted> {
        let (stream, remote) = self.0.acceptors.accept(listener, has_descriptor, now, &self.0.network)?;
        self.watch(stream, number).ok().zip(remote).ok_or(Unaccepted::Gone)
    }

    /// Begins to connect. A wake-up follows when [`Stream::is_connected`] knows the result.
    pub(crate) fn connect(&mut self, to: SocketAddr, number: u32) -> io::Result<Option<Stream>> {
        Stream::to_port(to, &self.0.network)?.map(|stream| self.watch(stream, number)).transpose()
    }

    fn watch(&mut self, mut stream: Stream, number: u32) -> io::Result<Stream> {
        stream.watch(&mut self.0.poller, Token(FIRST_TOKEN | number as usize), true)?;
        Ok(stream)
    }

    pub(crate) fn close(&self, stream: Stream) {
        stream.close(self.0.registry());
    }

    pub(crate) fn close_listener(&mut self, listener: Key) {
        self.0.acceptors.close(self.0.poller.registry(), listener);
    }
}
