//! A ZeroMQ socket, the socket that reads its monitor, and all their options. This module must not
//! know the poller or other sockets.
//!
//! Each option was chosen by measurement. The tests in `tests/libzmq` hold the results.

use std::ops::Range;
use std::time::Duration;

use super::calls::{catch_panic, retry};
use super::connections::Connections;
use super::monitor::{self, Handshakes};
use super::zap::ZapSocket;
use crate::collections::slots::Key;
use crate::endpoint::{BindEndpoint, Endpoint};
use crate::io::error::IoError;
use crate::io::ipc::Binding;
use crate::io::socket::{
    CONNECT_TIMEOUT, Dial, HANDSHAKE_TIMEOUT, KEEP_ALIVE, Limits, Linger, Listen, Mechanism, Options,
};
use crate::rng::random;

/// The most connections that may wait to be accepted. After a restart, all peers of a process reconnect at
/// once.
const BACKLOG: i32 = 1024;
/// The bytes that encryption adds to a frame: a header of 16 bytes, the flags and a code of 16 bytes. libzmq
/// checks the size of the encrypted frame.
const CURVE_BYTES: i64 = 33;
/// libzmq aborts if a peer disconnects at the very moment at which a linger ends within a message of several frames.
/// A publisher's full queues stop within such messages, and its subscribers often have the same deadline. So its linger
/// is longer by a time drawn from this range.
const SPREAD_MS: Range<u64> = 30..100;
/// The longest linger of a socket whose peers have had the time of a drain to confirm its records.
const CONFIRMED_LINGER_MAX: Duration = Duration::from_millis(700);

/// The options to open a socket with.
pub(super) struct Plan<'k> {
    pub(super) socket_type: zmq::SocketType,
    pub(super) dialled: bool,
    pub(super) identity: Option<u8>,
    /// The high-water marks for sending and receiving, if the socket has its own.
    hwms: Option<(u32, u32)>,
    subscribers_max: Option<u32>,
    options: Options<'k>,
}

impl<'k> Plan<'k> {
    pub(super) fn dial(kind: Dial, options: Options<'k>) -> Self {
        let socket_type = match kind {
            Dial::Dealer => zmq::DEALER,
            Dial::Router => zmq::ROUTER,
            // A SUB would discard the records in its queue when a drain cancels their filter.
            Dial::Sub { .. } => zmq::XSUB,
        };
        // A subscriber sends only its filters. It has no high-water mark for sending, so that libzmq drops none of them.
        let hwms = if let Dial::Sub { frames, .. } = kind { Some((0, frames)) } else { None };
        Self { socket_type, dialled: true, hwms, subscribers_max: None, identity: None, options }
    }

    pub(super) fn listen(kind: &Listen, options: Options<'k>) -> Self {
        let (socket_type, identity) = match *kind {
            Listen::Router { identity } => (zmq::ROUTER, Some(identity)),
            Listen::Pub { .. } => (zmq::PUB, None),
        };
        let (hwms, subscribers_max) = match *kind {
            Listen::Pub { frames, filters_queued, subscribers_max, .. } => {
                (Some((frames, filters_queued)), subscribers_max)
            }
            Listen::Router { .. } => (None, None),
        };
        Self { socket_type, dialled: false, hwms, subscribers_max, identity, options }
    }

    /// Returns whether clients of this socket must pass authentication.
    pub(super) fn needs_zap(&self) -> bool {
        matches!(self.options.mechanism, Mechanism::CurveListener(_) | Mechanism::PlainListener)
            || self.subscribers_max.is_some()
    }

    fn configure(&self, raw: &zmq::Socket, limits: Limits, key: Key) -> zmq::Result<()> {
        raw.set_linger(0)?;
        let (send_hwm, receive_hwm) = self.hwms.unwrap_or((limits.hwm.into(), limits.hwm.into()));
        raw.set_sndhwm(send_hwm.try_into().unwrap_or(i32::MAX))?;
        raw.set_rcvhwm(receive_hwm.try_into().unwrap_or(i32::MAX))?;
        let Options { frame_bytes_max, mechanism, .. } = self.options;
        let added = if matches!(mechanism, Mechanism::CurveListener(_) | Mechanism::CurveDialler(..)) {
            CURVE_BYTES
        } else {
            0
        };
        let unlimited = frame_bytes_max == 0;
        raw.set_maxmsgsize(if unlimited { -1 } else { i64::from(frame_bytes_max) + added })?;
        // The engine reconnects by itself. If libzmq reconnected, it would send queued records to whichever
        // peer answers next. An interval of -1 turns reconnecting off as well, but it destroys received
        // records that are still unread.
        raw.set_reconnect_ivl(i32::MAX)?;
        raw.set_connect_timeout(CONNECT_TIMEOUT.as_millis() as i32)?;
        // libzmq's timers may follow the wall clock, so the engine does not rely on them. They only remove connections that
        // nothing waits for.
        raw.set_handshake_ivl(HANDSHAKE_TIMEOUT.as_millis() as i32)?;
        raw.set_backlog(BACKLOG)?;
        let (idle, interval, tries) = KEEP_ALIVE;
        raw.set_tcp_keepalive(1)?;
        raw.set_tcp_keepalive_idle(idle.as_secs() as i32)?;
        raw.set_tcp_keepalive_intvl(interval.as_secs() as i32)?;
        raw.set_tcp_keepalive_cnt(tries)?;
        if !self.dialled {
            // With a domain, libzmq closes a connection that does not begin with ZMTP 3, even under NULL. Without
            // one it takes any other bytes, such as an HTTP request, for ZMTP 1.0, and 4.3.5 keeps that open for ever.
            raw.set_zap_domain(&ZapSocket::domain(key))?;
        }
        match mechanism {
            Mechanism::Null => {}
            Mechanism::PlainListener => raw.set_plain_server(true)?,
            Mechanism::PlainDialler(secret) => {
                raw.set_plain_username(Some("wakeful"))?;
                raw.set_plain_password(Some(secret.presented()))?;
            }
            Mechanism::CurveListener(own) => {
                raw.set_curve_server(true)?;
                raw.set_curve_secretkey(own.secret.expose())?;
            }
            Mechanism::CurveDialler(own, other) => {
                raw.set_curve_serverkey(other.as_bytes())?;
                raw.set_curve_publickey(own.public.as_bytes())?;
                raw.set_curve_secretkey(own.secret.expose())?;
            }
        }
        if self.socket_type == zmq::ROUTER {
            // Without this option, libzmq silently drops a record for an unknown routing id.
            raw.set_router_mandatory(true)?;
        }
        self.identity.map_or(Ok(()), |identity| raw.set_identity(&[identity]))
    }
}

/// The state of a socket's input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Input {
    /// The last check found no input. New input signals the file descriptor.
    Quiet,
    /// There may be input. The socket is on the list of sockets to check.
    Listed,
    /// The socket belongs to the caller, and the caller has not yet found it empty.
    Unread,
    /// Like `Unread`, but the last receive ended inside a record with too many frames.
    UnreadExcess,
}

#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Socket {
    pub(super) owner: u32,
    /// The number of the context that the socket belongs to.
    pub(super) context: usize,
    pub(super) dialled: bool,
    /// Whether records carry a routing id.
    pub(super) routed: bool,
    /// The endpoint that the socket has dialled.
    pub(super) target: Option<Endpoint>,
    /// The endpoints of a listener. They come before `raw`, so that they are dropped first.
    pub(super) bindings: Vec<Binding>,
    /// `None` once the socket is closed. The reader stays open until the monitor reports that the socket is
    /// gone.
    pub(super) raw: Option<zmq::Socket>,
    pub(super) reader: zmq::Socket,
    pub(super) input: Input,
    /// Whether its monitor is on the list of those to read.
    pub(super) is_unheard: bool,
    /// Whether the caller knows the socket. The caller gets no events of a socket that could not be opened.
    pub(super) known: bool,
    pub(super) handshakes: Handshakes,
    pub(super) connections: Connections,
    pub(super) subscribers_max: Option<u32>,
    pub(super) kind: zmq::SocketType,
    /// Whether the peer of a subscriber is an XPUB socket. libzmq tells that only with a record.
    pub(super) has_xpub_peer: Option<bool>,
}

impl Socket {
    /// Opens both sockets and sets all their options. `key` is the key that the socket will have. No connection
    /// starts yet.
    pub(super) fn open(
        plan: &Plan<'_>,
        key: Key,
        limits: Limits,
        (context, shared): (usize, &zmq::Context),
    ) -> Result<Self, IoError> {
        let raw = catch_panic(|| shared.socket(plan.socket_type))?;
        let reader = catch_panic(|| shared.socket(zmq::PAIR))?;
        plan.configure(&raw, limits, key)?;
        // A full reader would block libzmq's I/O thread, for the whole context. So the reader has no limit.
        reader.set_rcvhwm(0)?;
        reader.set_linger(0)?;
        Ok(Self {
            owner: plan.options.owner,
            context,
            dialled: plan.dialled,
            routed: plan.socket_type == zmq::ROUTER,
            raw: Some(raw),
            reader,
            input: Input::Quiet,
            is_unheard: false,
            known: false,
            handshakes: Handshakes::default(),
            connections: Connections::default(),
            subscribers_max: plan.subscribers_max,
            kind: plan.socket_type,
            has_xpub_peer: (plan.socket_type != zmq::XSUB).then_some(false),
            target: None,
            bindings: Vec::new(),
        })
    }

    /// Starts the monitor. `number` must be unique among all sockets. From now on the reader must outlive the
    /// socket.
    pub(super) fn watch(&self, number: u32) -> Result<(), IoError> {
        let Some(raw) = &self.raw else { return Ok(()) };
        let name = format!("inproc://{number}");
        catch_panic(|| raw.monitor(&name, monitor::MONITORED_EVENTS))?;
        catch_panic(|| self.reader.connect(&name))
    }

    /// Binds the socket. Returns the endpoint that it got.
    pub(super) fn bind(&mut self, mut binding: Binding) -> Result<BindEndpoint, IoError> {
        let Some(raw) = &self.raw else { return Err(IoError::Unnamed) };
        let endpoint = binding.endpoint.clone();
        raw.set_ipv6(endpoint.is_ipv6())?;
        catch_panic(|| raw.bind(endpoint.as_str()))?;
        binding.note_bound();
        self.bindings.push(binding);
        let Some(mut address) = endpoint.socket_addr() else { return Ok(endpoint) };
        let bound = raw.get_last_endpoint()?.map_err(|_| IoError::Unnamed)?;
        // Only the port can be new. libzmq also replaces the number of an interface by its name, and an
        // endpoint cannot have a name there.
        let port = bound.rsplit(':').next().and_then(|port| port.parse().ok());
        address.set_port(port.ok_or(IoError::Unnamed)?);
        Ok(address.into())
    }

    /// Starts to connect, in the background.
    pub(super) fn connect(&mut self, endpoint: &Endpoint) -> Result<(), IoError> {
        let Some(raw) = &self.raw else { return Err(IoError::Unnamed) };
        raw.set_ipv6(endpoint.is_ipv6())?;
        self.target = Some(endpoint.clone());
        catch_panic(|| raw.connect(endpoint.as_str()))
    }

    /// Returns how long libzmq goes on sending after the close. Nothing can shorten that time later, and a context
    /// ends only after it. So only a publisher gets the whole time of a drain or a drop: all others have had the confirmation of
    /// their peers, or their time for it.
    pub(super) fn linger(&self, wanted: Linger) -> Duration {
        let time = wanted.time();
        match self.kind {
            // It has only filters to send, and waits the whole time if its publisher has gone.
            zmq::XSUB => Duration::ZERO,
            zmq::PUB if wanted != Linger::None => {
                time + Duration::from_millis(SPREAD_MS.start + random() % (SPREAD_MS.end - SPREAD_MS.start))
            }
            _ => time.min(CONFIRMED_LINGER_MAX),
        }
    }

    /// Returns whether a record can be read now. The call makes libzmq process all pending commands,
    /// including those of new connections. It also consumes the edge.
    pub(super) fn has_input(&self) -> bool {
        let events = self.raw.as_ref().map(|raw| retry(|| raw.get_events()));
        matches!(events, Some(Ok(events)) if events.contains(zmq::POLLIN))
    }
}
