//! Non-blocking TCP and Unix sockets, for sessions and for the direct transport. This module must not know what the
//! bytes mean.
//!
//! The sockets are edge-triggered. After a wake-up, the caller reads until the socket is empty, and writes until it
//! is full.

use std::io::{self, ErrorKind, IoSlice, Read};
use std::net::{Shutdown, SocketAddr};
use std::os::unix::net::SocketAddr as UnixAddr;

use mio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use mio::{Interest, Registry, Token};
use socket2::{SockRef, TcpKeepalive};

use super::lane::KEEP_ALIVE;

/// The most connections that may wait to be accepted, unless the system allows fewer. After a restart, all peers of
/// a process reconnect at once, and they wait here for the host's next turn.
const BACKLOG: i32 = 4096;

/// Nothing but this buffer moves bytes between two turns. TCP's grows to 4 MiB by itself. Linux doubles this number, and
/// takes the memory only while bytes wait.
const UNIX_BUFFER_BYTES: usize = 2 << 20;

/// `MSG_NOSIGNAL`. Without it, a write to a closed connection kills a host that does not ignore `SIGPIPE`. On Apple's
/// systems, mio sets an option of the socket instead.
const NO_SIGNAL: i32 = if cfg!(any(target_os = "linux", target_os = "android")) { 0x4000 } else { 0 };

#[derive(Debug)]
pub(crate) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

#[derive(Debug)]
pub(crate) enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// The result of one attempt to accept. `A` is the address of the other end.
pub(crate) enum Accept<A = SocketAddr> {
    Stream(Stream, A),
    /// No connection waits.
    Empty,
    /// This connection has ended already. Others may wait.
    Gone,
    /// The process or the system lacks file descriptors or memory.
    Exhausted,
}

impl Listener {
    /// Listens at a port. Returns the address that it got.
    pub(super) fn at_port(at: SocketAddr) -> io::Result<(Self, SocketAddr)> {
        let listener = TcpListener::bind(at)?;
        SockRef::from(&listener).listen(BACKLOG)?;
        let bound = listener.local_addr()?;
        Ok((Self::Tcp(listener), bound))
    }

    /// Listens at a path, or at an abstract name that begins with `@`.
    pub(super) fn at_path(path: &str) -> io::Result<Self> {
        UnixListener::bind_addr(&unix_address(path)?).map(Self::Unix)
    }

    pub(super) fn watch(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        match self {
            Self::Tcp(listener) => registry.register(listener, token, Interest::READABLE),
            Self::Unix(listener) => registry.register(listener, token, Interest::READABLE),
        }
    }

    pub(super) fn accept(&self) -> Accept<Option<SocketAddr>> {
        let accepted = match self {
            Self::Tcp(listener) => {
                listener.accept().map(|(stream, remote)| (Stream::Tcp(stream), Some(remote)))
            }
            Self::Unix(listener) => listener.accept().map(|(stream, _)| (Stream::Unix(stream), None)),
        };
        match accepted.map_err(|error| error.kind()) {
            Ok((stream, remote)) => Accept::Stream(stream, remote),
            Err(ErrorKind::WouldBlock) => Accept::Empty,
            Err(ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset | ErrorKind::Interrupted) => {
                Accept::Gone
            }
            Err(_) => Accept::Exhausted,
        }
    }

    /// A forked child can keep a closed socket alive, so it must leave the poller first.
    pub(super) fn close(mut self, registry: &Registry) {
        let _ = match &mut self {
            Self::Tcp(listener) => registry.deregister(listener),
            Self::Unix(listener) => registry.deregister(listener),
        };
    }
}

impl Stream {
    /// Begins to connect. A wake-up follows when [`Stream::is_connected`] knows the result.
    pub(super) fn to_port(to: SocketAddr) -> io::Result<Self> {
        TcpStream::connect(to).map(Self::Tcp)
    }

    pub(super) fn to_path(path: &str) -> io::Result<Self> {
        UnixStream::connect_addr(&unix_address(path)?).map(Self::Unix)
    }

    /// Adds the socket to the poller, which reports input, and room for output if `wants_room`.
    pub(super) fn watch(&mut self, registry: &Registry, token: Token, wants_room: bool) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => {
                stream.set_nodelay(true)?;
                registry.register(stream, token, interest(wants_room))
            }
            Self::Unix(stream) => registry.register(stream, token, interest(wants_room)),
        }
    }

    /// Changes whether the poller reports room for output.
    pub(super) fn want_room(
        &mut self,
        registry: &Registry,
        token: Token,
        wants_room: bool,
    ) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => registry.reregister(stream, token, interest(wants_room)),
            Self::Unix(stream) => registry.reregister(stream, token, interest(wants_room)),
        }
    }

    /// Turns on TCP keep-alive, or enlarges the buffer of a Unix socket. The engine bases no decision on either, so a
    /// refusal does not matter.
    pub(super) fn set_options(&self) {
        let Self::Tcp(stream) = self else {
            let _ = self.socket().set_send_buffer_size(UNIX_BUFFER_BYTES);
            return;
        };
        let (idle, interval, tries) = KEEP_ALIVE;
        let settings =
            TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(tries.unsigned_abs());
        let _ = SockRef::from(stream).set_tcp_keepalive(&settings);
    }

    /// A forked child can keep a closed socket alive, so it must leave the poller first.
    pub(super) fn close(mut self, registry: &Registry) {
        let _ = match &mut self {
            Self::Tcp(stream) => registry.deregister(stream),
            Self::Unix(stream) => registry.deregister(stream),
        };
    }

    /// Returns whether an attempt to connect has succeeded, or `None` while it goes on. A dial of a free local
    /// port can meet itself, which is a failure.
    pub(crate) fn is_connected(&self) -> Option<bool> {
        // A Unix socket connects at once or not at all.
        let Self::Tcp(stream) = self else { return Some(true) };
        if !matches!(stream.take_error(), Ok(None)) {
            return Some(false);
        }
        stream.peer_addr().ok().map(|peer| stream.local_addr().is_ok_and(|own| own != peer))
    }

    /// Returns how many bytes were read, which may be none. Returns `None` at the end of the input.
    #[inline]
    pub(crate) fn read(&mut self, into: &mut [u8]) -> Option<usize> {
        transfer(|| match self {
            Self::Tcp(stream) => stream.read(into),
            Self::Unix(stream) => stream.read(into),
        })
    }

    /// Returns how many bytes were written, which may be none. Returns `None` if the connection has ended.
    #[inline]
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Option<usize> {
        transfer(|| self.socket().send_with_flags(bytes, NO_SIGNAL))
    }

    /// Does the same as [`Stream::write`] for several slices, in one call of the system.
    pub(super) fn write_slices(&mut self, slices: &[IoSlice<'_>]) -> Option<usize> {
        transfer(|| self.socket().send_vectored_with_flags(slices, NO_SIGNAL))
    }

    /// Returns whether a read of a TCP socket would bring bytes or the end of the input.
    pub(crate) fn has_input(&self) -> bool {
        let Self::Tcp(stream) = self else { return true };
        transfer(|| stream.peek(&mut [0])) != Some(0)
    }

    pub(crate) fn end_writing(&self) {
        let _ = self.socket().shutdown(Shutdown::Write);
    }

    #[inline]
    fn socket(&self) -> SockRef<'_> {
        match self {
            Self::Tcp(stream) => SockRef::from(stream),
            Self::Unix(stream) => SockRef::from(stream),
        }
    }
}

fn interest(wants_room: bool) -> Interest {
    if wants_room { Interest::READABLE | Interest::WRITABLE } else { Interest::READABLE }
}

fn unix_address(path: &str) -> io::Result<UnixAddr> {
    match path.strip_prefix('@') {
        None => UnixAddr::from_pathname(path),
        #[cfg(target_os = "linux")]
        Some(name) => <UnixAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name),
        #[cfg(not(target_os = "linux"))]
        Some(_) => Err(ErrorKind::Unsupported.into()),
    }
}

#[inline]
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
