//! Non-blocking TCP and Unix sockets, for sessions and for the direct transport. This module must not know what the
//! bytes mean.
//!
//! The sockets are edge-triggered. After a wake-up, the caller reads until the socket is empty, and writes until it
//! is full.

use std::io::{self, ErrorKind, IoSlice, Read};
use std::net::{Shutdown, SocketAddr};
use std::os::unix::net::SocketAddr as UnixAddr;
use std::time::Duration;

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

/// `ENOMEM`, `ENFILE`, `EMFILE` and `ENOBUFS`.
const EXHAUSTED: [i32; 4] =
    [12, 23, 24, if cfg!(any(target_os = "linux", target_os = "android")) { 105 } else { 55 }];
/// After so many other errors of `accept` in a row, the fault is taken to be the listener's.
const ACCEPT_ERRORS_MAX: usize = 64;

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
    /// Every attempt fails for another reason. The listener must rest.
    Failing,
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
        accept_with(|| match self {
            Self::Tcp(listener) => {
                listener.accept().map(|(stream, remote)| (Stream::Tcp(stream), Some(remote)))
            }
            Self::Unix(listener) => listener.accept().map(|(stream, _)| (Stream::Unix(stream), None)),
        })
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

    /// Does the same as [`Stream::read`] on a TCP socket, but leaves the bytes there.
    pub(crate) fn peek(&self, into: &mut [u8]) -> Option<usize> {
        let Self::Tcp(stream) = self else { return None };
        transfer(|| stream.peek(into))
    }

    /// Returns whether a read of a TCP socket would bring bytes or the end of the input.
    pub(crate) fn has_input(&self) -> bool {
        self.peek(&mut [0]) != Some(0)
    }

    /// Lets the kernel take no more while about this many bytes wait unsent. Only Linux has the option.
    pub(crate) fn limit_unsent(&self, bytes: u32) {
        #[cfg(any(target_os = "linux", target_os = "android"))]
        let _ = self.socket().set_tcp_notsent_lowat(bytes);
        let _ = (self, bytes);
    }

    /// Bounds how long the kernel keeps the output of a closed socket whose other end takes nothing. With zero, the
    /// close resets the connection. Only Linux has other times.
    pub(crate) fn limit_leftovers(&self, time: Duration) {
        if time.is_zero() {
            let _ = self.socket().set_linger(Some(time));
        } else {
            #[cfg(any(target_os = "linux", target_os = "android"))]
            let _ = self.socket().set_tcp_user_timeout(Some(time));
        }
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

/// Linux reports the network error of a waiting connection as an error of `accept`. The next one may be sound.
fn accept_with<A>(mut accept: impl FnMut() -> io::Result<(Stream, A)>) -> Accept<A> {
    for _ in 0..ACCEPT_ERRORS_MAX {
        match accept() {
            Ok((stream, remote)) => return Accept::Stream(stream, remote),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Accept::Empty,
            Err(error) if error.raw_os_error().is_some_and(|it| EXHAUSTED.contains(&it)) => {
                return Accept::Exhausted;
            }
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => return Accept::Gone,
            Err(_) => {}
        }
    }
    Accept::Failing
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

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    fn after(errors: impl IntoIterator<Item = Errno>) -> Accept<()> {
        let mut errors = errors.into_iter();
        accept_with(|| Err(errors.next().unwrap_or(Errno::AGAIN).into()))
    }

    #[test]
    fn only_a_lack_of_descriptors_or_memory_is_exhaustion() {
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM] {
            assert!(matches!(after([errno]), Accept::Exhausted), "{errno}");
        }
        for errno in [Errno::PROTO, Errno::NETDOWN, Errno::HOSTUNREACH, Errno::PERM, Errno::INTR] {
            assert!(matches!(after([errno; 3]), Accept::Empty), "{errno}");
            assert!(matches!(after(std::iter::repeat(errno)), Accept::Failing), "{errno}");
        }
    }
}
