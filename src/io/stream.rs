//! Non-blocking TCP and Unix sockets, for sessions and for the direct transport. This module must not know what the
//! bytes mean.
//!
//! The sockets are edge-triggered. After a wake-up, the caller reads until the socket is empty, and writes until it
//! is full. A [`Stream`] under TLS behaves in the same way, once [`Stream::step_handshake`] has completed its handshake.

#![cfg_attr(
    windows,
    expect(clippy::match_same_arms, reason = "there a Unix socket has the type of a TCP socket")
)]

mod listening;
mod sharing;

use std::io::{self, ErrorKind, IoSlice, Read};
use std::mem::MaybeUninit;
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use mio::event::Source;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use socket2::SockRef;

pub(crate) use self::listening::{ListeningSocket, Unaccepted};
use self::sharing::Sharing;
use super::ipc::{self, UnixStream};
use super::medium::Fallback;
use super::platform::{self, Census, Edges, NO_SIGNAL};
use super::poller::Poller;
use super::retries::WriteRetries;
use super::socket::{FULL_BYTES, KeepAlive};
use super::system::Written;
use super::{network, system};
use crate::config::Network;
use crate::endpoint::Endpoint;
use crate::tls::{Layer, PeerCertificate, Side, Tls, TlsFailure, Wire};

/// Nothing but this buffer moves bytes between two turns. TCP's grows to 4 MiB by itself. Linux doubles this number, and
/// takes the memory only while bytes wait.
const UNIX_BUFFER_BYTES: usize = 2 << 20;

const NO_WATERMARK: u64 = u64::MAX;

#[derive(Debug)]
enum Family {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Family {
    #[inline]
    fn as_ref(&self) -> SockRef<'_> {
        match self {
            Self::Tcp(stream) => SockRef::from(stream),
            Self::Unix(stream) => SockRef::from(stream),
        }
    }

    fn source(&mut self) -> &mut dyn Source {
        match self {
            Self::Tcp(stream) => stream,
            Self::Unix(stream) => stream,
        }
    }
}

#[derive(Debug)]
struct Socket {
    family: Family,
    sharing: Sharing,
    /// Whether the poller reports room in the socket.
    reports_room: bool,
    edges: Edges,
    counted: Option<Census>,
    retries: Option<(WriteRetries, Token)>,
    /// How many bytes were read, and behind how many the socket seems empty.
    position: u64,
    watermark: u64,
    is_reset: bool,
    /// What TCP last said of the output, or `Pending` after a write.
    written: Written,
    cap: Option<network::RetransmissionCap>,
    has_written: bool,
    /// Takes the place of the socket in reads and writes.
    #[cfg(test)]
    memory: Option<crate::model::Memory>,
}

#[derive(Debug)]
pub(crate) struct Stream {
    socket: Socket,
    tls: Option<Box<Layer>>,
}

impl From<Family> for Stream {
    fn from(family: Family) -> Self {
        let socket = Socket {
            family,
            sharing: Sharing::Off(Fallback::NotSet),
            reports_room: false,
            edges: Edges::default(),
            counted: None,
            retries: None,
            position: 0,
            watermark: NO_WATERMARK,
            is_reset: false,
            written: Written::Acknowledged,
            cap: None,
            has_written: false,
            #[cfg(test)]
            memory: None,
        };
        Self { socket, tls: None }
    }
}

impl Stream {
    /// Begins to [connect](network::connect). A wake-up follows when [`Stream::is_connected`] knows the result.
    pub(super) fn to_port(to: SocketAddr, network: &Network) -> io::Result<Option<Self>> {
        Ok(network::connect(to, network)?.map(|stream| Family::Tcp(stream).into()))
    }

    pub(super) fn to_path(endpoint: &Endpoint) -> io::Result<Self> {
        ipc::connect(path_of(endpoint.as_str())).map(|stream| Family::Unix(stream).into())
    }

    pub(super) fn is_unix(&self) -> bool {
        matches!(self.socket.family, Family::Unix(_))
    }

    /// Adds the socket to the poller, which reports input, and room for output if `wants_room`.
    pub(super) fn watch(&mut self, poller: &mut Poller, token: Token, wants_room: bool) -> io::Result<()> {
        match &self.socket.family {
            Family::Tcp(stream) => {
                system::keep_from_children(stream);
                // On macOS this fails if the connection was refused already, which the poller reports.
                let _ = stream.set_nodelay(true);
            }
            Family::Unix(stream) => system::keep_from_children(stream),
        }
        #[cfg(target_vendor = "apple")]
        let _ = self.socket.as_ref().set_nosigpipe(true);
        self.socket.reports_room = wants_room;
        self.socket.retries = Some((poller.write_retries.clone(), token));
        self.socket.counted = Some(poller.add(self.socket.family.source(), token, interest(wants_room))?);
        self.socket.edges.registered(poller.registry(), token, interest(wants_room))
    }

    /// Changes whether the poller reports room for output. A ring needs no change, because a short write asks for the doorbell.
    pub(super) fn set_wants_room(
        &mut self,
        registry: &Registry,
        token: Token,
        wants_room: bool,
    ) -> io::Result<()> {
        let wants_room = wants_room && !self.has_rings();
        if std::mem::replace(&mut self.socket.reports_room, wants_room) == wants_room {
            return Ok(());
        }
        registry.reregister(self.socket.family.source(), token, interest(wants_room))?;
        self.socket.edges.registered(registry, token, interest(wants_room))
    }

    /// Notes a wake-up of the socket. The caller must pass on each one.
    #[inline]
    pub(crate) fn woken(&mut self, is_readable: bool, is_writable: bool) {
        self.socket.edges.woken(is_readable, is_writable);
    }

    /// Turns on TCP keep-alive, or enlarges the buffer of a Unix socket.
    pub(super) fn set_options(&self, keep_alive: KeepAlive) {
        match &self.socket.family {
            Family::Tcp(stream) => network::keep_alive(stream, keep_alive),
            Family::Unix(_) => _ = self.socket.as_ref().set_send_buffer_size(UNIX_BUFFER_BYTES),
        }
    }

    /// Returns whether TCP may be waiting for an answer of the peer's machine. That takes no system call.
    pub(crate) fn may_await_answer(&self) -> bool {
        self.socket.written != Written::Acknowledged && matches!(self.socket.family, Family::Tcp(_))
    }

    /// [Caps](network::RetransmissionCap) the retransmission time-out if TCP gets no answer, and otherwise lifts the cap. The
    /// peer may be silent for the time `patience`.
    ///
    /// A cap also makes TCP give up sooner, and Linux can count that time from an earlier outage. So if the engine has a
    /// `deadline` of its own for this peer, TCP is told to outlast it.
    pub(crate) fn review_cap(&mut self, patience: Duration, deadline: Option<Duration>) {
        let Family::Tcp(stream) = &self.socket.family else { return };
        self.socket.written = system::written(stream).unwrap_or(Written::Acknowledged);
        if self.socket.written != Written::Unanswered {
            self.lift_cap();
        } else if self.socket.cap.is_none() {
            let Some(cap) = network::RetransmissionCap::set(stream, patience) else { return };
            self.socket.cap = Some(cap);
            self.limit_unacknowledged(deadline.map(|time| time + network::RETRANSMISSION_TIME));
        }
    }

    fn lift_cap(&mut self) {
        if let (Family::Tcp(stream), Some(cap)) = (&self.socket.family, self.socket.cap.take()) {
            cap.lift(stream);
            self.limit_unacknowledged(None);
        }
    }

    /// A forked child can keep a closed socket alive, so it must leave the poller first.
    pub(super) fn close(mut self, registry: &Registry) {
        let _ = registry.deregister(self.socket.family.source());
        self.lift_cap();
    }

    /// Returns whether an attempt to connect has succeeded, or `None` while it goes on. A dial of a free local
    /// port can meet itself, which is a failure.
    pub(crate) fn is_connected(&self) -> Option<bool> {
        // A Unix socket connects at once or not at all.
        let Family::Tcp(stream) = &self.socket.family else { return Some(true) };
        if !matches!(stream.take_error(), Ok(None)) {
            return Some(false);
        }
        let peer = stream.peer_addr().ok().filter(|_| !self.socket.edges.is_connecting());
        peer.map(|peer| stream.local_addr().is_ok_and(|own| own != peer))
    }

    /// Returns how many bytes were read, which may be none. Returns `None` at the end of the input. A read that does
    /// not fill `into` has emptied the stream, unless it [holds input](Self::holds_input).
    #[inline]
    pub(crate) fn read(&mut self, into: &mut [u8]) -> Option<usize> {
        match &mut self.tls {
            None => self.socket.read(into),
            Some(tls) => tls.read(&mut self.socket, into),
        }
    }

    /// Returns how many bytes were written, which may be none. Returns `None` if the connection has ended. After a
    /// part was written, the next write must go on behind it.
    #[inline]
    pub(crate) fn write(&mut self, bytes: &[u8]) -> Option<usize> {
        self.socket.written = Written::Pending;
        match &mut self.tls {
            #[cfg(test)]
            None if self.socket.memory.is_some() => self.socket.write_slices(&[IoSlice::new(bytes)]),
            None if !matches!(self.socket.sharing, Sharing::Off(_)) => {
                self.socket.write_shared(&[IoSlice::new(bytes)])
            }
            None => self.socket.transfer(Interest::WRITABLE, bytes.len(), |socket| {
                socket.as_ref().send_with_flags(bytes, NO_SIGNAL)
            }),
            Some(tls) => tls.write(&mut self.socket, &[IoSlice::new(bytes)]),
        }
    }

    /// Writes several slices in one system call. The result is that of [`Stream::write`].
    pub(super) fn write_slices(&mut self, slices: &[IoSlice<'_>]) -> Option<usize> {
        self.socket.written = Written::Pending;
        match &mut self.tls {
            None => self.socket.write_slices(slices),
            Some(tls) => tls.write(&mut self.socket, slices),
        }
    }

    /// Reads from a TCP socket without TLS, but leaves the bytes there. The result is that of [`Stream::read`].
    pub(crate) fn peek(&mut self, into: &mut [u8]) -> Option<usize> {
        self.socket.transfer(Interest::READABLE, 1, |socket| match &socket.family {
            Family::Tcp(stream) => platform::peek(stream, into),
            Family::Unix(_) => Ok(0),
        })
    }

    /// Returns how many bytes were read from the socket. Under TLS they are ciphertext.
    pub(crate) fn position(&self) -> u64 {
        self.socket.position
    }

    /// Returns the position behind all that has arrived.
    pub(crate) fn watermark(&self) -> u64 {
        if let Some(watermark) = self.socket.ring_watermark() {
            return watermark;
        }
        let unread = match &self.socket.family {
            Family::Tcp(stream) => system::unread_bytes(stream),
            Family::Unix(stream) => system::unread_bytes(stream),
        };
        self.socket.position + unread.unwrap_or_else(|| self.buffer_bytes()) as u64
    }

    fn buffer_bytes(&self) -> usize {
        self.socket.as_ref().recv_buffer_size().unwrap_or(UNIX_BUFFER_BYTES)
    }

    /// Returns [`FULL_BYTES`], or less for a small receive buffer. The kernel needs much of that for itself.
    pub(crate) fn full_bytes(&self) -> usize {
        FULL_BYTES.min(self.buffer_bytes() / 4)
    }

    /// Lets the stream seem empty behind all that has arrived. It [holds input](Self::holds_input) until the
    /// watermark is cleared.
    pub(crate) fn set_watermark(&mut self) {
        // One more byte shows the end of the input, or what follows TCP's urgent byte.
        self.socket.watermark = self.watermark() + 1;
    }

    /// Moves the watermark, if one is set. It may then lie before the position.
    pub(super) fn move_watermark(&mut self, bytes: i64) {
        if self.has_watermark() {
            self.socket.watermark = self.socket.watermark.saturating_add_signed(bytes);
        }
    }

    pub(crate) fn clear_watermark(&mut self) {
        self.socket.watermark = NO_WATERMARK;
    }

    pub(super) fn has_watermark(&self) -> bool {
        self.socket.watermark != NO_WATERMARK
    }

    /// Lets the kernel take no more while about this many bytes wait unsent. Only Linux has the option.
    pub(crate) fn limit_unsent(&self, bytes: u32) {
        #[cfg(any(target_os = "linux", target_os = "android"))]
        let _ = self.socket.as_ref().set_tcp_notsent_lowat(bytes);
        let _ = (self, bytes);
    }

    /// Bounds how long the kernel keeps the output of a closed socket whose other end takes nothing. With zero, the
    /// close resets the connection. Only Linux has other times.
    pub(crate) fn limit_leftovers(&mut self, time: Duration) {
        // Otherwise the close would lift this limit with the cap.
        self.lift_cap();
        if time.is_zero() {
            let _ = self.socket.as_ref().set_linger(Some(time));
        } else {
            self.limit_unacknowledged(Some(time));
        }
    }

    /// Lets TCP give up when a packet has stayed unacknowledged for this time. Only Linux has the option.
    pub(super) fn limit_unacknowledged(&self, time: Option<Duration>) {
        #[cfg(any(target_os = "linux", target_os = "android"))]
        let _ = self.socket.as_ref().set_tcp_user_timeout(time);
        let _ = (self, time);
    }

    /// Notes that the poller has reported an error.
    pub(super) fn note_reset(&mut self) {
        self.socket.is_reset = true;
    }

    /// Returns whether the poller, a read or a write has found the connection reset.
    pub(crate) fn is_reset(&self) -> bool {
        self.socket.is_reset
    }

    /// Returns whether a peer that has closed without a reset had read all that was written to it. Unread bytes would have
    /// caused a reset, and those that are still on their way are unacknowledged. If this end `is_shut`, the peer need not
    /// have got the end of the stream.
    pub(super) fn was_read_whole(&self, is_shut: bool) -> bool {
        // TCP counts its FIN as one byte, and the closing alert of TLS has at most 31.
        let end_bytes = usize::from(is_shut) * if self.tls.is_some() { 32 } else { 1 };
        !self.has_untaken_ring_output() && self.undelivered() <= end_bytes
    }

    /// Returns how many written bytes a close could still destroy: those that wait in TLS, and those that TCP has not seen
    /// acknowledged. A Unix socket or a ring keeps what it has taken. After a reset, nothing is left to wait for.
    pub(crate) fn undelivered(&self) -> usize {
        match &self.socket.family {
            _ if self.socket.is_reset => 0,
            Family::Tcp(stream) => system::unacknowledged_bytes(stream).unwrap_or(0) + self.unsent(),
            Family::Unix(_) => self.unsent(),
        }
    }

    /// Returns about how many written bytes the peer has yet to read from a Unix socket, with the kernel's overhead.
    pub(super) fn unread_in_unix_socket(&self) -> usize {
        match &self.socket.family {
            Family::Tcp(_) => 0,
            Family::Unix(stream) => system::unacknowledged_bytes(stream).unwrap_or(0),
        }
    }

    pub(crate) fn end_writing(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.end_writing(&mut self.socket);
        }
        let _ = self.socket.as_ref().shutdown(Shutdown::Write);
    }
}

/// What concerns TLS.
impl Stream {
    /// Puts all further bytes under TLS. At most `batch_bytes` of them wait here for a full socket.
    pub(crate) fn secure(&mut self, tls: &Tls, side: Side<'_>, batch_bytes: usize) -> Result<(), TlsFailure> {
        self.socket.sharing = Sharing::Off(Fallback::Tls);
        tls.layer(side, batch_bytes).map(|layer| self.tls = Some(Box::new(layer)))
    }

    /// Takes a step of the handshake, which can take a millisecond. Returns whether the handshake is complete.
    /// Otherwise the next step is due at a wake-up, or at once if the stream [holds input](Self::holds_input).
    pub(crate) fn step_handshake(&mut self) -> Result<bool, TlsFailure> {
        self.tls.as_mut().map_or(Ok(true), |tls| tls.step_handshake(&mut self.socket))
    }

    /// Returns how many of the last bytes that count as written have not left yet.
    pub(super) fn unsent(&self) -> usize {
        self.tls.as_ref().map_or(0, |tls| tls.unsent())
    }

    /// Returns whether the handshake has written anything since the last call.
    pub(crate) fn take_written(&mut self) -> bool {
        std::mem::take(&mut self.socket.has_written)
    }

    #[inline]
    pub(crate) fn is_handshaking(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_handshaking())
    }

    /// Returns whether this listener waits for a hello of TLS, the first or a repeated one.
    pub(super) fn awaits_hello(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.awaits_hello())
    }

    /// Returns whether the peer has closed without a byte of the handshake of TLS.
    pub(crate) fn has_ended_before_tls(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.failure().is_some() && !tls.has_heard())
    }

    pub(crate) fn is_secured(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns whether this dialler was asked for a certificate, which the listener may still refuse.
    pub(crate) fn was_asked(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.was_asked())
    }

    /// Returns whether encrypted output waits for room. The first byte of the next write may be part of it.
    #[inline]
    pub(crate) fn has_output(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.has_output())
    }

    /// Returns whether there may be input that the poller will not report.
    #[inline]
    pub(crate) fn holds_input(&self) -> bool {
        self.has_watermark() || self.tls.as_ref().is_some_and(|tls| tls.holds_input())
    }

    /// Returns the failure of TLS that has ended the input.
    pub(crate) fn failure(&self) -> Option<TlsFailure> {
        self.tls.as_ref()?.failure()
    }

    pub(crate) fn certificate(&self) -> Option<Arc<PeerCertificate>> {
        self.tls.as_ref()?.certificate().cloned()
    }

    /// Returns whether these settings, which may be newer than the connection, trust its peer.
    pub(crate) fn is_trusted_by(&self, settings: &Tls) -> bool {
        self.tls.as_ref().is_none_or(|tls| tls.is_trusted_by(settings))
    }
}

impl Socket {
    #[inline]
    fn as_ref(&self) -> SockRef<'_> {
        self.family.as_ref()
    }

    #[inline]
    fn read_plain(&mut self, into: &mut [u8]) -> Option<usize> {
        self.transfer(Interest::READABLE, into.len(), |socket| match &mut socket.family {
            Family::Tcp(stream) => platform::read(stream, into),
            Family::Unix(stream) => stream.read(into),
        })
    }

    fn write_plain(&mut self, slices: &[IoSlice<'_>]) -> Option<usize> {
        let all = slices.iter().map(|slice| slice.len()).sum();
        self.transfer(Interest::WRITABLE, all, |socket| {
            socket.as_ref().send_vectored_with_flags(slices, NO_SIGNAL)
        })
    }

    /// Reads or writes. If fewer than `wanted` bytes move, the socket is used up in that direction.
    #[inline]
    fn transfer(
        &mut self,
        direction: Interest,
        wanted: usize,
        mut call: impl FnMut(&mut Self) -> io::Result<usize>,
    ) -> Option<usize> {
        let moved = loop {
            match call(self) {
                Ok(bytes) => break (bytes > 0).then_some(bytes)?,
                Err(error) => match self.note_error(error, direction) {
                    ErrorKind::Interrupted => {}
                    kind => break (kind == ErrorKind::WouldBlock).then_some(0)?,
                },
            }
        };
        if moved < wanted {
            self.edges.arm(self.family.source(), direction);
        }
        Some(moved)
    }

    /// The system tells of a reset only once, so this notes it. A write that is listed for a retry counts as `WouldBlock`.
    #[inline(never)]
    #[expect(clippy::needless_pass_by_value, reason = "the callers need no code to drop it")]
    fn note_error(&mut self, error: io::Error, direction: Interest) -> ErrorKind {
        let is_transient = direction == Interest::WRITABLE && platform::lacks_buffers(&error);
        if let Some((retries, token)) = self.retries.as_ref().filter(|_| is_transient) {
            retries.add(*token);
            return ErrorKind::WouldBlock;
        }
        self.is_reset |= error.kind() == ErrorKind::ConnectionReset;
        error.kind()
    }
}

impl Wire for Socket {
    #[inline]
    fn read(&mut self, into: &mut [u8]) -> Option<usize> {
        #[cfg(test)]
        if let Some(memory) = &mut self.memory {
            return memory.read(into);
        }
        let most = self.watermark.saturating_sub(self.position).min(into.len() as u64) as usize;
        let into @ [_, ..] = &mut into[..most] else { return Some(0) };
        let bytes =
            if let Sharing::Off(_) = self.sharing { self.read_plain(into) } else { self.read_shared(into) }?;
        self.position += bytes as u64;
        Some(bytes)
    }

    fn write_slices(&mut self, slices: &[IoSlice<'_>]) -> Option<usize> {
        #[cfg(test)]
        if let Some(memory) = &mut self.memory {
            return memory.write_slices(slices);
        }
        let written = if let Sharing::Off(_) = self.sharing {
            self.write_plain(slices)
        } else {
            self.write_shared(slices)
        };
        self.has_written |= written > Some(0);
        written
    }

    fn peek(&mut self) -> Option<usize> {
        #[cfg(test)]
        if let Some(memory) = &mut self.memory {
            return memory.peek();
        }
        self.transfer(Interest::READABLE, 1, |socket| socket.as_ref().peek(&mut [MaybeUninit::uninit()]))
    }
}

fn path_of(endpoint: &str) -> &str {
    endpoint.strip_prefix("ipc://").unwrap_or(endpoint)
}

fn interest(wants_room: bool) -> Interest {
    if wants_room { Interest::READABLE | Interest::WRITABLE } else { Interest::READABLE }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Stream {
        /// Its socket serves only the poller.
        pub(in crate::io) fn in_memory(memory: crate::model::Memory) -> Self {
            let mut stream = Self::from(Family::Unix(UnixStream::pair().unwrap().0));
            stream.socket.memory = Some(memory);
            stream
        }
    }

    #[test]
    fn a_full_socket_is_recognised_whatever_its_size() {
        for (buffer, piece) in
            [1, 4 << 10, 20 << 10, 64 << 10].into_iter().flat_map(|it| [(it, 100), (it, 9_000)])
        {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            SockRef::from(&listener).set_recv_buffer_size(buffer).unwrap();
            let mut sender = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            SockRef::from(&sender).set_send_buffer_size(64 << 10).unwrap();
            sender.set_write_timeout(Some(Duration::from_millis(100))).unwrap();
            sender.set_nodelay(true).unwrap();
            let stream = Stream::from(Family::Tcp(TcpStream::from_std(listener.accept().unwrap().0)));
            assert!((0..100_000).any(|_| io::Write::write(&mut sender, &vec![0; piece]).is_err()));
            let (waiting, full) = (stream.watermark(), stream.full_bytes() as u64);
            assert!((1..=waiting).contains(&full), "{waiting} of {full} bytes, in a buffer of {buffer}");
        }
    }
}
