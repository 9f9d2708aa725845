//! The builders of a listener and a dialler of sessions, and their registration.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::tls::Duties;
use crate::clock::ClockTime;

use crate::config::{ConfigError, bound, bound_time};
use crate::endpoint::{BindEndpoint, Endpoint, Scheme};
use crate::error::RegisterError;
use crate::logs::{About, Level, anonymous};
use crate::name::ChannelName;
use crate::protocol::session::{accepting, scan};
use crate::protocol::{certificates, retransmission};
use crate::state::Core;
use crate::state::dial::backoff::Backoff;
use crate::state::host::HostStatus;
use crate::state::sessions::Sessions;
use crate::state::sessions::{Group, Limits, Port, Role, SessionTotals};
use crate::tls::Tls;
use crate::wire::session::http;
use crate::wire::session::origins::Origins;

const DEFAULTS: Limits = Limits {
    payload_bytes_max: 64 << 10,
    queue_bytes_max: 256 << 10,
    queue_budget_bytes: None,
    input_budget_bytes: None,
    unreserved_bytes: 1 << 10,
    unsent_bytes_max: None,
    bytes_per_second_min: 32 << 10,
    sessions_max: 16_384,
    sessions_per_address_max: None,
    ping_interval: Duration::from_secs(1),
    silence_time_max: Limits::SILENCE_DEFAULT,
    frame_time_max: Duration::from_secs(10),
    write_time_max: None,
    handshake_time_max: Duration::from_secs(5),
    login_time_max: None,
    idle_time_max: None,
    has_proxy_protocol: false,
    has_tcp_checks: false,
};

/// Accepts the clients of end users: at a `tcp://` endpoint, or with the feature `websocket` at a `ws://` one. With
/// the feature `tls`, they have the encrypted forms `tls://` and `wss://`.
///
/// ```
/// use wakeful::{EngineBuilder, Event, SessionEvent, SessionListener, host_fn};
/// let mut engine = EngineBuilder::new().build()?;
/// engine.listen_sessions(SessionListener::new("players".parse()?, "tcp://127.0.0.1:0".parse()?))?;
/// let mut echo = host_fn(|event, outbox| {
///     if let Event::Session(SessionEvent::Request { packet, token, .. }) = event {
///         let _ = outbox.session_reply(token, packet);
///     }
/// });
/// engine.turn(&mut echo).polled()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # While the host is not serving
///
/// | the host | new clients | new requests | messages | open sessions |
/// |---|---|---|---|---|
/// | drains or relocates | are refused | fail as `ShuttingDown` | are delivered | are [drained](crate::Outbox::drain_sessions), or closed at the deadline |
/// | prepares or is in error | are refused | fail as `Unavailable` | are dropped | stay open |
///
/// # WebSocket
///
/// An upgrade request may have up to 16 KiB and 100 header fields. WebSocket extensions are declined.
///
/// A `GET`, `HEAD` or `OPTIONS` request without an upgrade is a health check, and opens no session. It gets the
/// status 200 while the host is serving and the listener is not draining, and 503 otherwise.
///
/// The WebSocket library logs each frame at `Trace`, under the target `tungstenite`.
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is registered"]
#[doc(alias("STREAM", "WebSocket"))]
pub struct SessionListener {
    channel: ChannelName,
    bind: BindEndpoint,
    subprotocols: Vec<Box<str>>,
    origins: Vec<Box<str>>,
    limits: Limits,
    tls: Option<Tls>,
}

/// Keeps one session to a [`SessionListener`] open, and reconnects whenever it ends, until you call
/// [`unregister_sessions`](crate::Engine::unregister_sessions).
///
/// Each attempt to connect times out after 5 s. The back-off starts at 100 to 200 ms, grows to
/// [`retry_wait_max`](crate::EngineBuilder::retry_wait_max), and is reset by a session that lasts 5 s. Sessions
/// over `tcp://` have no handshake, so a dialler that the listener refuses sees `Opened` and then `Closed`.
///
/// To dial a URL by name, get the endpoint from [`resolve`](crate::resolve()), as in
/// `resolve("wss://game.example")`, and pass the rest of the URL to [`path`](Self::path). The port defaults to 80
/// for `ws://` and 443 for `wss://`. Like a browser, the dialler omits a default port from its `Host` header.
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is registered"]
pub struct SessionDialler {
    channel: ChannelName,
    endpoint: Endpoint,
    target: Box<str>,
    limits: Limits,
    tls: Option<Tls>,
}

impl SessionListener {
    /// Describes a listener. The name appears in events and metrics, and not on the wire.
    pub fn new(channel: ChannelName, bind: BindEndpoint) -> Self {
        Self { channel, bind, subprotocols: Vec::new(), origins: Vec::new(), limits: DEFAULTS, tls: None }
    }

    /// Sets the most open sessions. A further client is refused. Default 16,384, 1 to 1,000,000.
    ///
    /// The listener accepts within the budget of a turn. Up to 4,096 connections wait in the kernel's backlog, if
    /// `net.core.somaxconn` allows. Connections that are opening or closing have limits of their own:
    ///
    /// * Connections in their handshake may use the free session slots and 1,024 more. Beyond that, a new
    ///   connection waits in the kernel, or replaces one that has made no progress for 1 s.
    /// * Closing connections may also use the free slots and 1,024 more. Those of one address are limited to
    ///   [`sessions_per_address_max`](Self::sessions_per_address_max) plus 64. Any further one is closed without
    ///   waiting for its client.
    ///
    /// Some clients reconnect immediately after any connection that was accepted. To slow them down, a `tcp://`
    /// listener delays a refusal by a second if it has just refused another client, or if the client's address is
    /// at its limit. If a slot becomes free during that second, the client gets it.
    pub fn sessions_max(mut self, sessions: u32) -> Self {
        self.limits.sessions_max = sessions;
        self
    }

    /// Sets the most sessions of one IPv4 address, or of one IPv6 /64, including those that are still opening.
    /// Default none, 1 to 1,000,000. A school or a mobile network has many players behind one address. Behind a load
    /// balancer this needs [`proxy_protocol`](Self::proxy_protocol).
    pub fn sessions_per_address_max(mut self, sessions: u32) -> Self {
        self.limits.sessions_per_address_max = Some(sessions);
        self
    }

    /// Sets the memory for the send queues of all sessions together. Default 256 MiB, or four times
    /// `queue_bytes_max` if that is more; 64 KiB to 1 TiB.
    ///
    /// Once the budget is used up, a queue accepts packets only while it holds less than an equal share. With 256
    /// MiB and 4,096 sessions, for example, queues of 64 KiB or more refuse packets, and clients that keep up are
    /// unaffected. Queues that only begin to fill at that point also share a reserve of an eighth of the budget.
    ///
    /// This is a soft limit. The shares shrink once the queues hold twice the budget, so the worst case is about
    /// three times the budget. On top of that, each session may queue one frame, or two frames and 4 KiB if it
    /// pipelines requests. The small broadcasts that wait for the end of a frame take up to 8 KiB more.
    pub fn queue_budget_bytes(mut self, bytes: u64) -> Self {
        self.limits.queue_budget_bytes = Some(bytes);
        self
    }

    /// Sets the memory for the input of all sessions together. Default 256 MiB, or 64 times `payload_bytes_max` if that is more. It must
    /// be at least 256 KiB and four times `payload_bytes_max`, and at most 1 TiB.
    ///
    /// A frame above a 16,384th of it, kept between 1 and 16 KiB, must reserve its whole length before the engine reads the rest of it. If there is no
    /// room, the frame waits in the kernel, and that wait does not count towards the session's time-outs. Smaller
    /// frames go first, but only one budget of them can overtake a waiting frame. A client that stops in the middle of a frame
    /// keeps its reservation until it is closed as silent, or at [`frame_time_max`](Self::frame_time_max). So whenever
    /// such clients fill the budget, the others wait that long.
    ///
    /// The budget excludes that much for each session, the last frame of a session that has ended, HTTP upgrade
    /// requests and TLS buffers. `input_memory` in a snapshot shows how much is reserved.
    pub fn input_budget_bytes(mut self, bytes: u64) -> Self {
        self.limits.input_budget_bytes = Some(bytes);
        self
    }

    /// Adds a WebSocket subprotocol that this listener accepts, such as Emscripten's `binary`. **WebSocket needs the
    /// feature `websocket`.**
    ///
    /// A client gets the first of its offers that is accepted, and otherwise none. A name has 1 to 128 letters, digits
    /// and signs such as `.` and `-`.
    pub fn subprotocol(mut self, name: &str) -> Self {
        self.subprotocols.push(name.into());
        self
    }

    /// Lets the pages of a site open a WebSocket, such as `https://game.example` or `http://10.0.0.5:8080`. `*` stands for all sites, and
    /// `null` for local files and sandboxed frames.
    ///
    /// Any site can make its visitor's browser connect to that visitor's own machine. So by default, a listener on loopback answers HTTP 403
    /// to an `http` or `https` origin that is not on loopback, unless the request has come through a proxy: with `Forwarded`,
    /// `X-Forwarded-For` or [`proxy_protocol`](Self::proxy_protocol). Other listeners admit every origin.
    ///
    /// Once you list origins, all others are refused. Only a listener on loopback still admits those on loopback. A client without an
    /// `Origin` is no browser, and is always admitted, so this is no login.
    pub fn allow_origin(mut self, origin: &str) -> Self {
        self.origins.push(origin.into());
        self
    }

    /// Sets the watched time after [`Opened`](crate::SessionEvent::Opened) within which the host must call
    /// [`mark_logged_in`](crate::Outbox::mark_logged_in). Default none, 10 ms to a day.
    ///
    /// Make the login the client's first packet: a busy host may close the session before it handles a later one. The time can
    /// begin anew while the first packet waits for the client's first share, or for memory. If a heartbeat has had that share,
    /// the host still gets a login that arrived in time, but may have less than one ping interval to mark it.
    ///
    /// A client can also outlast this limit while a busy host reads one socket buffer of its heartbeats.
    pub fn login_time_max(mut self, time: Duration) -> Self {
        self.limits.login_time_max = Some(time);
        self
    }

    /// Sets the watched time for which a client may send no packet and have no open request. Heartbeats and pushes do
    /// not count as use. Default none, 10 ms to a day.
    pub fn idle_time_max(mut self, time: Duration) -> Self {
        self.limits.idle_time_max = Some(time);
        self
    }

    /// Sets whether every connection must begin with a header of the PROXY protocol, version 1 or 2. The client that it
    /// names is the session's [address](crate::Session::remote_address). Anyone who reaches the port can name any
    /// address, so let only the load balancer reach it. Default false.
    pub fn proxy_protocol(mut self, is_required: bool) -> Self {
        self.limits.has_proxy_protocol = is_required;
        self
    }

    /// Sets whether a load balancer checks this listener by connecting. The port is then closed while the host does not
    /// serve or the listener drains. And a `tcp://` connection is a session only from its first byte on, or after
    /// 250 ms. Default false.
    pub fn tcp_health_checks(mut self, is_checked: bool) -> Self {
        self.limits.has_tcp_checks = is_checked;
        self
    }
}

impl SessionDialler {
    /// Describes a dialler. The name appears in events and metrics, and not on the wire.
    pub fn new(channel: ChannelName, endpoint: Endpoint) -> Self {
        Self { channel, endpoint, target: "/".into(), limits: DEFAULTS, tls: None }
    }

    /// Sets the path and the query of a `ws://` endpoint, percent-encoded: `/game?room=7`. Default `/`. **WebSocket
    /// needs the feature `websocket`.**
    pub fn path(mut self, path_and_query: &str) -> Self {
        self.target = path_and_query.into();
        self
    }
}

macro_rules! limits {
    ($($end:ident)+) => {$(
        impl $end {
            /// Sets the certificate and the certificate authorities of a `tls://` or `wss://` endpoint, on either
            /// transport. Give a public listener no certificate authorities, because it would then demand a certificate
            /// from every client. **Needs the feature `tls`.**
            #[cfg(feature = "tls")]
            pub fn tls(mut self, tls: Tls) -> Self {
                self.tls = Some(tls);
                self
            }

            /// Sets the largest payload in each direction. Default 64 KiB, 1 KiB to 16 MiB. A session holds at
            /// most one unfinished frame and 16 KiB of input, or 64 KiB while its requests wait.
            ///
            /// A peer that sends a larger payload is closed as soon as its frame announces the length.
            pub fn payload_bytes_max(mut self, bytes: u32) -> Self {
                self.limits.payload_bytes_max = bytes;
                self
            }

            /// Sets how many bytes may wait for one socket, besides those in the kernel. The frame that crosses
            /// the limit is accepted, and the next call gets `WouldBlock`. Default 256 KiB, 1 KiB to 1 GiB.
            ///
            /// For a payload below 4 KiB, only the bytes behind the last larger one count. So a download leaves room for small
            /// packets, and a queue can reach twice this size.
            ///
            /// A full queue also applies backpressure to a listener's client. After another 4 KiB of answers, the
            /// engine holds back the client's requests and the packets behind them. That leaves room for every
            /// reply from a request's own handler, and for the engine's own errors. The engine reads up to 64 KiB
            /// ahead, and still handles the heartbeats in that input. Beyond that, TCP stops the client, which then
            /// cannot time out as silent, only by [`write_time_max`](Self::write_time_max).
            pub fn queue_bytes_max(mut self, bytes: u32) -> Self {
                self.limits.queue_bytes_max = bytes;
                self
            }

            /// Sets about how many bytes may wait unsent in the kernel (`TCP_NOTSENT_LOWAT`, on Linux). Without it,
            /// the kernel takes megabytes before a call gets `WouldBlock`, and a slow client gets old packets. 16 KiB
            /// suit a game. Default none, 1 KiB to 1 GiB.
            pub fn unsent_bytes_max(mut self, bytes: u32) -> Self {
                self.limits.unsent_bytes_max = Some(bytes);
                self
            }

            /// Sets the slowest link that the time-outs allow for. Default 32 KiB a second, at least 1 KiB.
            ///
            /// A client cannot answer a ping until it has read everything ahead of it. The engine therefore sends
            /// an extra ping after every 256 KiB, and extends the time-out for silence by the time that the data
            /// between two pings takes at this rate. That data is at most 256 KiB and one frame. At the default
            /// rate, 256 KiB add about 8 s.
            pub fn bytes_per_second_min(mut self, bytes: u32) -> Self {
                self.limits.bytes_per_second_min = bytes;
                self
            }

            /// Sets the watched time for all that comes before a session: the PROXY header, then TLS, then the HTTP upgrade.
            /// A dialler has this time again for the listener's answer to its upgrade or its certificate.
            /// If this host turns late and answers a step after the limit, the other end gets as long again as that gap between
            /// turns, at most 1 s. Default 5 s, 10 ms to a day.
            pub fn handshake_time_max(mut self, time: Duration) -> Self {
                self.limits.handshake_time_max = time;
                self
            }

            /// Sets the time between two pings, and the watched time without input that ends a session. Defaults
            /// 1 s and 5 s. The first is at least 10 ms, the second two intervals to a day. All time limits of a
            /// session are checked when a ping is due.
            ///
            /// A session counts as silent only if pings have gone unanswered and none of its input is waiting to be
            /// read.
            pub fn heartbeat(mut self, ping_time_apart: Duration, silence_time_max: Duration) -> Self {
                (self.limits.ping_interval, self.limits.silence_time_max) = (ping_time_apart, silence_time_max);
                self
            }

            /// Sets the watched time in which a frame must be whole. Default 10 s, 10 ms to a day.
            ///
            /// A full socket holds the sender up. So after that time the engine checks the input with each ping or every second one,
            /// and closes the session once two checks together have found less than 32 KiB, or a quarter of a smaller receive buffer.
            /// The first check may count earlier input.
            pub fn frame_time_max(mut self, time: Duration) -> Self {
                self.limits.frame_time_max = time;
                self
            }

            /// Sets the write time-out: the connection is reset if its socket accepts none of the queued bytes for
            /// this much watched time. Default 10 s or the [heartbeat](Self::heartbeat)'s silence, whichever is longer; 10 ms to a day.
            ///
            /// Pongs extend the time-out, because they suggest that the other end is still reading what the kernel
            /// has buffered. The extension ends when the data in flight should have arrived at
            /// [`bytes_per_second_min`](Self::bytes_per_second_min). At most 16 MiB are counted, which is about
            /// nine minutes at the default rate. A client can send pongs without reading, so give every drain a
            /// deadline.
            pub fn write_time_max(mut self, time: Duration) -> Self {
                self.limits.write_time_max = Some(time);
                self
            }
        }
    )+};
}

limits!(SessionListener SessionDialler);

pub(crate) fn listen(core: &mut Core, listener: SessionListener) -> Result<BindEndpoint, RegisterError> {
    let SessionListener { channel, bind, subprotocols, origins, mut limits, tls } = listener;
    check(&core.host, &core.sessions, &channel, &limits, true)?;
    let budget =
        *limits.input_budget_bytes.get_or_insert((64 * u64::from(limits.payload_bytes_max)).max(256 << 20));
    // No client can hold up frames of this size. The default number of sessions takes at most the budget once more with them.
    limits.unreserved_bytes = (budget / (16 << 10)).clamp(limits.unreserved_bytes.into(), 16 << 10) as u32;
    let (scheme, address) = bind.port().ok_or(RegisterError::NotPlainTcp)?;
    check_scheme(scheme, tls.as_ref(), Duties::LISTENS)?;
    if !subprotocols.iter().all(|name| http::is_subprotocol(name)) {
        return Err(RegisterError::Subprotocol);
    }
    // Behind a load balancer, a listener on loopback is a public one.
    let is_local = address.ip().to_canonical().is_loopback() && !limits.has_proxy_protocol;
    let origins = Origins::new(&origins, is_local).ok_or(RegisterError::Origin)?;
    let (socket, bound) = core
        .io
        .tcp()
        .listen(address, core.sessions.groups.next_key())
        .map_err(|error| RegisterError::Io { endpoint: bind, error })?;
    if tls.is_some() {
        core.io.shared.acceptors.secure(socket);
    }
    add(
        core,
        channel,
        (scheme, bound),
        Role::Listener(Box::new(Port::new(socket, subprotocols, origins))),
        &limits,
        tls,
    );
    Ok(BindEndpoint::at(scheme, bound))
}

pub(crate) fn dial(core: &mut Core, dialler: SessionDialler) -> Result<(), RegisterError> {
    let SessionDialler { channel, endpoint, target, limits, tls } = dialler;
    check(&core.host, &core.sessions, &channel, &limits, false)?;
    let (scheme, address) =
        endpoint.port().filter(|_| endpoint.key().is_none()).ok_or(RegisterError::NotPlainTcp)?;
    check_scheme(scheme, tls.as_ref(), Duties::DIALS)?;
    if !http::is_target(&target) || !scheme.is_websocket() && *target != *"/" {
        return Err(RegisterError::UrlPath);
    }
    let backoff = Backoff::new(core.config.retry_wait_max, core.draw());
    let role =
        Role::Dialler { backoff, has_failed: false, target, host_name: endpoint.host_name().map(Box::from) };
    add(core, channel, (scheme, address), role, &limits, tls);
    Ok(())
}

/// Removes the listener of this name, or else the dialler.
pub(crate) fn unregister_either(core: &mut Core, channel: &ChannelName) -> Result<(), RegisterError> {
    unregister(core, channel, true).or_else(|_| unregister(core, channel, false))
}

pub(crate) fn unregister(
    core: &mut Core,
    channel: &ChannelName,
    is_listener: bool,
) -> Result<(), RegisterError> {
    core.host.check_running()?;
    if !scan::unregister(core, |group| group.channel == *channel && group.is_listener() == is_listener) {
        return Err(RegisterError::UnknownChannel { channel: channel.clone() });
    }
    core.log(About::Topology, Level::Info, anonymous!("sessions {}: unregistered", channel));
    Ok(())
}

/// Begins the drain of a listener, or gives it another deadline.
pub(crate) fn drain(
    core: &mut Core,
    channel: &ChannelName,
    until: Option<ClockTime>,
) -> Result<(), RegisterError> {
    core.host.check_running()?;
    let is_chosen = |it: &Group| it.channel == *channel && it.is_listener();
    let found = core.sessions.registered().find(|(_, it)| is_chosen(it)).map(|(key, _)| key);
    let key = found.ok_or_else(|| RegisterError::UnknownChannel { channel: channel.clone() })?;
    core.sessions.groups[key.index()].is_draining = true;
    core.sessions.has_drained = true;
    core.sessions.drains.retain(|(each, _)| *each != key);
    core.sessions.drains.push((key, until));
    accepting::wake_listeners(core);
    core.sessions.begin_scan();
    core.log(About::Topology, Level::Info, anonymous!("sessions {}: the listener drains", channel));
    Ok(())
}

fn add(
    core: &mut Core,
    channel: ChannelName,
    (scheme, address): (Scheme, SocketAddr),
    role: Role,
    limits: &Limits,
    tls: Option<Tls>,
) {
    let mut totals = SessionTotals::default();
    totals.tls_failed.is_under_tls = tls.is_some();
    core.log(About::Topology, Level::Info, anonymous!("sessions {}: registered", channel));
    if let Some(tls) = &tls {
        certificates::review_new(core, &channel, tls);
    }
    core.cap_scan.has_sessions |= retransmission::helps_sessions(limits);
    let key = core.sessions.groups.insert(Group {
        channel,
        scheme,
        address,
        role,
        tls,
        limits: Arc::new(*limits),
        open: 0,
        queue_memory: 0,
        reserve_memory: 0,

        is_removed: false,
        totals,
        is_draining: false,
        is_drain_cut: false,
    });
    core.sessions.wake_group(key, core.watch.moment().now);
}

/// Replaces the settings of the listener and the dialler of this name, as far as they have some.
#[cfg(feature = "tls")]
pub(crate) fn set_tls(core: &mut Core, channel: &ChannelName, tls: Tls) -> Result<(), RegisterError> {
    core.host.check_running()?;
    let named = || core.sessions.registered().filter(|(_, it)| it.channel == *channel);
    named().next().ok_or_else(|| RegisterError::UnknownChannel { channel: channel.clone() })?;
    let mut keys = Vec::new();
    for (key, group) in named().filter(|(_, it)| it.tls.is_some()) {
        if group.is_listener() { Duties::LISTENS } else { Duties::DIALS }.check(&tls)?;
        keys.push(key);
    }
    keys.first().ok_or(RegisterError::WithoutTls)?;
    certificates::review_new(core, channel, &tls);
    for (key, tls) in keys.into_iter().zip(std::iter::repeat(tls)) {
        core.sessions.groups[key.index()].tls = Some(tls);
    }
    Ok(())
}

fn check_scheme(scheme: Scheme, tls: Option<&Tls>, duties: Duties) -> Result<(), RegisterError> {
    if scheme.is_tls() && !cfg!(feature = "tls") {
        return Err(RegisterError::FeatureMissing { feature: "tls" });
    }
    if scheme.is_websocket() && !cfg!(feature = "websocket") {
        return Err(RegisterError::FeatureMissing { feature: "websocket" });
    }
    match (tls, scheme.is_tls()) {
        (None, false) => Ok(()),
        (Some(_), false) => Err(RegisterError::SchemeWithoutTls),
        (Some(tls), true) => duties.check(tls),
        (None, true) if duties.listens => Err(RegisterError::TlsCertificateMissing),
        (None, true) => Err(RegisterError::TlsAuthoritiesMissing),
    }
}

fn check(
    host: &HostStatus,
    sessions: &Sessions,
    channel: &ChannelName,
    limits: &Limits,
    listens: bool,
) -> Result<(), RegisterError> {
    host.check_running()?;
    if sessions.registered().any(|(_, it)| it.channel == *channel && it.is_listener() == listens) {
        let channel = channel.clone();
        return Err(if listens {
            RegisterError::SecondServer { channel }
        } else {
            RegisterError::SecondClient { channel }
        });
    }
    Ok(check_limits(limits)?)
}

fn check_limits(limits: &Limits) -> Result<(), ConfigError> {
    let (least, day) = (Duration::from_millis(10), Duration::from_hours(24));
    bound("payload_bytes_max", limits.payload_bytes_max.into(), 1 << 10..=16 << 20)?;
    bound("queue_bytes_max", limits.queue_bytes_max.into(), 1 << 10..=1 << 30)?;
    bound("sessions_max", limits.sessions_max.into(), 1..=1_000_000)?;
    bound_time("ping_time_apart", limits.ping_interval, least..=day / 2)?;
    bound_time("silence_time_max", limits.silence_time_max, 2 * limits.ping_interval..=day)?;
    bound_time("frame_time_max", limits.frame_time_max, least..=day)?;
    bound_time("write_time_max", limits.write_time(), least..=day)?;
    bound_time("handshake_time_max", limits.handshake_time_max, least..=day)?;
    bound("bytes_per_second_min", limits.bytes_per_second_min.into(), 1 << 10..=u32::MAX.into())?;
    [
        ("queue_budget_bytes", limits.queue_budget_bytes, 64 << 10..=1 << 40),
        (
            "input_budget_bytes",
            limits.input_budget_bytes,
            4 * u64::from(limits.payload_bytes_max.max(64 << 10))..=1 << 40,
        ),
        ("unsent_bytes_max", limits.unsent_bytes_max.map(u64::from), 1 << 10..=1 << 30),
        ("sessions_per_address_max", limits.sessions_per_address_max.map(u64::from), 1..=1_000_000),
    ]
    .into_iter()
    .try_for_each(|(setting, value, range)| value.map_or(Ok(()), |value| bound(setting, value, range)))?;
    [("login_time_max", limits.login_time_max), ("idle_time_max", limits.idle_time_max)]
        .into_iter()
        .try_for_each(|(setting, time)| time.map_or(Ok(()), |time| bound_time(setting, time, least..=day)))
}
