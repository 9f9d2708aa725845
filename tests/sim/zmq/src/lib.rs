//! Stands in for the `zmq` crate: the part of its interface that the engine uses, over a simulated network.
//! All of it runs in one thread, on the simulation's clock, with random numbers from the run's seed. It must
//! behave as libzmq does in `tests/libzmq`. Where the two differ, this crate is wrong.
//!
//! * `world` simulates the network and the I/O threads of libzmq.
//! * `socket` simulates the calls of a program.
//! * `tapping` shows their records to the crate `tap`.

mod socket;
mod tapping;
pub mod world;

use std::fmt;
use std::ops::Deref;
use std::os::fd::RawFd;

pub use SocketType::*;

/// The type of a socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(non_camel_case_types, missing_docs)]
pub enum SocketType {
    PAIR,
    PUB,
    SUB,
    DEALER,
    ROUTER,
    /// This type and all below are not simulated. They exist because tests name them.
    XPUB,
    XSUB,
    PUSH,
    PULL,
}

/// The events of a monitor, with libzmq's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(non_camel_case_types, missing_docs)]
#[repr(u16)]
pub enum SocketEvent {
    CONNECTED = 0x0001,
    CONNECT_DELAYED = 0x0002,
    CONNECT_RETRIED = 0x0004,
    LISTENING = 0x0008,
    ACCEPTED = 0x0020,
    CLOSED = 0x0080,
    DISCONNECTED = 0x0200,
    MONITOR_STOPPED = 0x0400,
    HANDSHAKE_FAILED_NO_DETAIL = 0x0800,
    HANDSHAKE_SUCCEEDED = 0x1000,
    HANDSHAKE_FAILED_PROTOCOL = 0x2000,
    HANDSHAKE_FAILED_AUTH = 0x4000,
}

impl SocketEvent {
    /// All events.
    pub const ALL: Events = Events(0xFFFF);

    /// Returns the event with this number.
    ///
    /// # Panics
    /// If no event has this number.
    pub fn from_raw(number: u16) -> Self {
        let all = [
            Self::CONNECTED,
            Self::CONNECT_DELAYED,
            Self::CONNECT_RETRIED,
            Self::LISTENING,
            Self::ACCEPTED,
            Self::CLOSED,
            Self::DISCONNECTED,
            Self::MONITOR_STOPPED,
            Self::HANDSHAKE_FAILED_NO_DETAIL,
            Self::HANDSHAKE_SUCCEEDED,
            Self::HANDSHAKE_FAILED_PROTOCOL,
            Self::HANDSHAKE_FAILED_AUTH,
        ];
        all.into_iter().find(|event| *event as u16 == number).expect("the number of an event")
    }
}

/// A set of events.
#[derive(Debug, Clone, Copy)]
pub struct Events(u16);

impl Events {
    /// Returns the set as a bit mask.
    pub fn to_raw(self) -> u16 {
        self.0
    }
}

/// The reason why a call failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Error {
    EACCES,
    EADDRINUSE,
    EADDRNOTAVAIL,
    EAGAIN,
    EHOSTUNREACH,
    EINTR,
    EINVAL,
    EMFILE,
    ENOBUFS,
    ENODEV,
    ENOENT,
    ENOMEM,
    ENOTSOCK,
    ENOTSUP,
    EPROTONOSUPPORT,
    ETERM,
}

impl Error {
    /// Returns a number that identifies the error. It is not the system's errno.
    pub fn to_raw(self) -> i32 {
        self as i32 + 1
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl std::error::Error for Error {}

/// The result of a call.
pub type Result<T> = std::result::Result<T, Error>;

/// Makes a call return `EAGAIN` instead of waiting. Simulated calls never wait, with or without this flag.
pub const DONTWAIT: i32 = 1;
/// Marks a frame that is not the last one of its record.
pub const SNDMORE: i32 = 2;

bitflags::bitflags! {
    /// The operations that a socket is ready for.
    pub struct PollEvents: i16 {
        /// A record can be read.
        const IN = 1;
        /// A record can be sent.
        const OUT = 2;
    }
}

/// The same as `PollEvents::IN`.
pub const POLLIN: PollEvents = PollEvents::IN;
/// The same as `PollEvents::OUT`.
pub const POLLOUT: PollEvents = PollEvents::OUT;

/// Returns whether the library has a capability. It has only `ipc`, and no encryption.
pub fn has(what: &str) -> Option<bool> {
    Some(what == "ipc")
}

/// A pair of CURVE keys. It cannot exist here, because encryption is not simulated.
#[derive(Debug, Clone)]
pub struct CurveKeyPair {
    /// Never set.
    pub public_key: [u8; 32],
    /// Never set.
    pub secret_key: [u8; 32],
}

impl CurveKeyPair {
    /// Always fails with `ENOTSUP`.
    pub fn new() -> Result<Self> {
        Err(Error::ENOTSUP)
    }
}

/// A context. It has no state: a new socket belongs to the process that runs now.
#[derive(Debug, Clone)]
pub struct Context;

impl Context {
    /// Creates a context.
    #[allow(clippy::new_without_default)]
    pub fn new() -> Self {
        Self
    }

    /// Creates a socket. Fails with `EINVAL` if its type is not simulated, and with `EMFILE` if the process
    /// has no file descriptor left.
    pub fn socket(&self, kind: SocketType) -> Result<Socket> {
        if matches!(kind, XPUB | PUSH | PULL) {
            return Err(Error::EINVAL);
        }
        // The simulated SUB leaves all filtering to its publisher, and sends its filters as messages. So does an XSUB.
        let kind = if kind == XSUB { SUB } else { kind };
        world::with(|world| Ok(Socket { number: world.open(kind)? }))
    }
}

/// One frame.
#[derive(Debug, Default)]
pub struct Message {
    bytes: Vec<u8>,
    more: bool,
    fd: Option<String>,
}

impl Message {
    /// Creates an empty frame.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns whether more frames of the same record follow.
    pub fn get_more(&self) -> bool {
        self.more
    }

    /// Returns whether the frame is empty.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns a property of the connection that the frame came from. Only `__fd` exists, its file
    /// descriptor.
    pub fn gets<'a>(&'a mut self, property: &str) -> Option<&'a str> {
        self.fd.as_deref().filter(|_| property == "__fd")
    }
}

impl From<&[u8]> for Message {
    fn from(bytes: &[u8]) -> Self {
        Self { bytes: bytes.to_vec(), more: false, fd: None }
    }
}

impl AsRef<[u8]> for Message {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Deref for Message {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A socket. It closes when it is dropped.
#[derive(Debug)]
pub struct Socket {
    number: u32,
}

impl Drop for Socket {
    fn drop(&mut self) {
        world::with(|world| world.close(self.number));
    }
}

/// Defines setters for options that the engine sets and the simulation does not need.
macro_rules! ignored {
    ($($name:ident: $kind:ty),* $(,)?) => {
        $(
            /// Has no effect.
            pub fn $name(&self, _: $kind) -> Result<()> {
                Ok(())
            }
        )*
    };
}

impl Socket {
    ignored! {
        set_reconnect_ivl: i32,
        set_connect_timeout: i32,
        set_handshake_ivl: i32,
        set_backlog: i32,
        set_tcp_keepalive: i32,
        set_tcp_keepalive_idle: i32,
        set_tcp_keepalive_intvl: i32,
        set_tcp_keepalive_cnt: i32,
        set_ipv6: bool,
        set_immediate: bool,
        set_curve_server: bool,
        set_curve_secretkey: &[u8],
        set_curve_serverkey: &[u8],
        set_curve_publickey: &[u8],
        set_plain_server: bool,
        set_plain_username: Option<&str>,
        set_plain_password: Option<&str>,
        set_zap_domain: &str,
    }

    /// Sets how long the unsent records may still leave after a close, in milliseconds. A negative value is
    /// no limit.
    pub fn set_linger(&self, millis: i32) -> Result<()> {
        world::with(|world| world.socket(self.number).linger = millis);
        Ok(())
    }

    /// Sets how many outgoing records each connection queues. Zero is no limit.
    pub fn set_sndhwm(&self, records: i32) -> Result<()> {
        world::with(|world| world.socket(self.number).send_max = records as u32);
        Ok(())
    }

    /// Sets how many incoming records each connection queues. Zero is no limit.
    pub fn set_rcvhwm(&self, records: i32) -> Result<()> {
        world::with(|world| world.socket(self.number).receive_max = records as u32);
        Ok(())
    }

    /// Sets the size of the largest frame that the socket receives. A negative value is no limit.
    pub fn set_maxmsgsize(&self, bytes: i64) -> Result<()> {
        world::with(|world| world.socket(self.number).frame_bytes_max = bytes);
        Ok(())
    }

    /// Sets whether a send to an unknown routing id fails.
    pub fn set_router_mandatory(&self, is_mandatory: bool) -> Result<()> {
        world::with(|world| world.socket(self.number).is_mandatory = is_mandatory);
        Ok(())
    }

    /// Sets the routing id under which a ROUTER peer knows this socket.
    pub fn set_identity(&self, identity: &[u8]) -> Result<()> {
        world::with(|world| world.socket(self.number).identity = identity.to_vec());
        Ok(())
    }

    /// Subscribes to all topics with this prefix.
    pub fn set_subscribe(&self, prefix: &[u8]) -> Result<()> {
        world::with(|world| world.subscribe(self.number, prefix, true));
        Ok(())
    }

    /// Removes one subscription to this prefix.
    pub fn set_unsubscribe(&self, prefix: &[u8]) -> Result<()> {
        world::with(|world| world.subscribe(self.number, prefix, false));
        Ok(())
    }

    /// Starts a monitor. A PAIR socket that connects to `place` gets its events.
    pub fn monitor(&self, place: &str, events: i32) -> Result<()> {
        world::with(|world| world.monitor(self.number, place, events));
        Ok(())
    }

    /// Starts to connect, or connects to a monitor if the endpoint begins with `inproc://`.
    pub fn connect(&self, endpoint: &str) -> Result<()> {
        world::with(|world| world.connect(self.number, endpoint))
    }

    /// Listens at an endpoint. The port `*` or `0` gets a free number.
    pub fn bind(&self, endpoint: &str) -> Result<()> {
        world::with(|world| world.bind(self.number, endpoint))
    }

    /// Returns the endpoint where the socket listens.
    pub fn get_last_endpoint(&self) -> Result<std::result::Result<String, Vec<u8>>> {
        world::with(|world| Ok(Ok(world.socket(self.number).endpoint.clone())))
    }

    /// Returns the file descriptor for the poller. It exists only in the simulation.
    pub fn get_fd(&self) -> Result<RawFd> {
        Ok(world::descriptor(self.number))
    }

    /// Sets the size of the system's send buffer.
    pub fn set_sndbuf(&self, bytes: i32) -> Result<()> {
        world::with(|world| world.socket(self.number).out_bytes = bytes as usize);
        Ok(())
    }

    /// Sets the size of the system's receive buffer.
    pub fn set_rcvbuf(&self, bytes: i32) -> Result<()> {
        world::with(|world| world.socket(self.number).in_bytes = bytes as usize);
        Ok(())
    }

    /// Ends the socket's connection. That takes effect at the socket's next operation.
    pub fn disconnect(&self, _: &str) -> Result<()> {
        world::with(|world| world.disconnect(self.number));
        Ok(())
    }

    /// Reads the next frame and returns its bytes.
    pub fn recv_bytes(&self, flags: i32) -> Result<Vec<u8>> {
        let mut message = Message::new();
        self.recv(&mut message, flags)?;
        Ok(message.bytes)
    }

    /// Returns whether the socket can receive and send. First it processes all commands of its I/O thread.
    pub fn get_events(&self) -> Result<PollEvents> {
        std::simulated::call();
        world::with(|world| Ok(world.events_of(self.number)))
    }

    /// A whole message takes the time of one call.
    fn receive(&self) -> Result<(Vec<u8>, bool, Option<RawFd>)> {
        let frame = world::with(|world| world.receive(self.number));
        if !matches!(frame, Ok((_, true, _))) {
            std::simulated::call();
            std::simulated::count_read(frame.is_ok());
            if world::with(|world| world.socket(self.number).kind == SocketType::PAIR) {
                std::simulated::count_monitor_read();
            }
        }
        frame
    }

    /// Reads the next frame into `message`.
    pub fn recv(&self, message: &mut Message, _: i32) -> Result<()> {
        message.bytes.clear();
        let (bytes, more, fd) = self.receive()?;
        (message.bytes, message.more) = (bytes, more);
        message.fd = fd.map(|fd| fd.to_string());
        Ok(())
    }

    /// Reads the next frame into `into` and returns the length of the frame. The bytes that do not fit are
    /// lost.
    pub fn recv_into(&self, into: &mut [u8], _: i32) -> Result<usize> {
        let (bytes, _, _) = self.receive()?;
        let taken = bytes.len().min(into.len());
        into[..taken].copy_from_slice(&bytes[..taken]);
        Ok(bytes.len())
    }

    /// Returns whether more frames of the current record follow.
    pub fn get_rcvmore(&self) -> Result<bool> {
        world::with(|world| Ok(!world.socket(self.number).reading.is_empty()))
    }

    /// Sends a frame.
    pub fn send(&self, frame: impl AsRef<[u8]>, flags: i32) -> Result<()> {
        let has_more = flags & SNDMORE != 0;
        if !has_more {
            std::simulated::call();
        }
        let sent = world::with(|world| world.send(self.number, frame.as_ref(), has_more));
        if !has_more || sent.is_err() {
            std::simulated::count_write(sent.is_ok(), sent.is_ok());
        }
        sent
    }
}
