//! Plain TCP sockets in the engine's poller, for sessions. This module must not know what the bytes mean.
//!
//! The sockets are edge-triggered. After a [`Wakeup`], the caller reads until the socket is empty, and writes
//! until it is full.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr};

use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};

use super::error::IoError;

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

#[derive(Debug)]
pub(crate) struct Listener(TcpListener);

#[derive(Debug)]
pub(crate) struct Stream(TcpStream);

/// The result of one attempt to accept.
pub(crate) enum Accept {
    Stream(Stream, SocketAddr),
    /// No connection waits.
    Empty,
    /// This connection has ended already. Others may wait.
    Gone,
    /// The process or the system lacks file descriptors or memory.
    Exhausted,
}

impl Tcp<'_> {
    pub(crate) fn listen(&self, at: SocketAddr, number: u32) -> Result<(Listener, SocketAddr), IoError> {
        let mut listener = TcpListener::bind(at)?;
        let bound = listener.local_addr()?;
        self.0.register(
            &mut listener,
            Token(FIRST_TOKEN | (number as usize) << 1 | 1),
            Interest::READABLE,
        )?;
        Ok((Listener(listener), bound))
    }

    pub(crate) fn accept(&self, listener: &Listener, number: u32) -> Accept {
        match listener.0.accept() {
            Ok((stream, remote)) => {
                self.watch(stream, number).map_or(Accept::Gone, |stream| Accept::Stream(stream, remote))
            }
            Err(error) => match error.kind() {
                ErrorKind::WouldBlock => Accept::Empty,
                ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset | ErrorKind::Interrupted => {
                    Accept::Gone
                }
                _ => Accept::Exhausted,
            },
        }
    }

    /// Begins to connect. A wake-up follows when [`Stream::is_connected`] knows the result.
    pub(crate) fn connect(&self, to: SocketAddr, number: u32) -> Result<Stream, IoError> {
        Ok(self.watch(TcpStream::connect(to)?, number)?)
    }

    fn watch(&self, mut stream: TcpStream, number: u32) -> io::Result<Stream> {
        stream.set_nodelay(true)?;
        self.0.register(
            &mut stream,
            Token(FIRST_TOKEN | (number as usize) << 1),
            Interest::READABLE | Interest::WRITABLE,
        )?;
        Ok(Stream(stream))
    }

    /// A forked child can keep a closed socket alive, so it must leave the poller first.
    pub(crate) fn close(&self, mut stream: Stream) {
        let _ = self.0.deregister(&mut stream.0);
    }

    pub(crate) fn close_listener(&self, mut listener: Listener) {
        let _ = self.0.deregister(&mut listener.0);
    }
}

impl Stream {
    /// Returns whether an attempt to connect has succeeded, or `None` while it goes on. A dial of a free local
    /// port can meet itself, which is a failure.
    pub(crate) fn is_connected(&self) -> Option<bool> {
        if !matches!(self.0.take_error(), Ok(None)) {
            return Some(false);
        }
        self.0.peer_addr().ok().map(|peer| self.0.local_addr().is_ok_and(|own| own != peer))
    }

    /// Returns how many bytes were read, which may be none. Returns `None` at the end of the input.
    pub(crate) fn read(&mut self, into: &mut [u8]) -> Option<usize> {
        transfer(|| self.0.read(into))
    }

    /// Returns how many bytes were written, which may be none. Returns `None` if the connection has ended.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Option<usize> {
        transfer(|| self.0.write(bytes))
    }

    /// Returns whether a read would bring bytes or the end of the input.
    pub(crate) fn has_input(&self) -> bool {
        transfer(|| self.0.peek(&mut [0])) != Some(0)
    }

    pub(crate) fn end_writing(&self) {
        let _ = self.0.shutdown(Shutdown::Write);
    }
}

fn transfer(mut call: impl FnMut() -> io::Result<usize>) -> Option<usize> {
    loop {
        match call().map_err(|error| error.kind()) {
            Err(ErrorKind::Interrupted) => {}
            Err(ErrorKind::WouldBlock) => return Some(0),
            Ok(0) | Err(_) => return None,
            Ok(bytes) => return Some(bytes),
        }
    }
}
