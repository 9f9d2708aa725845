//! The builders of a listener and a dialler of STREAM sessions, and their registration.

use std::net::SocketAddr;
use std::time::Duration;

use crate::clock::ClockTime;
use crate::config::{ConfigError, bound};
use crate::endpoint::{BindEndpoint, Endpoint};
use crate::error::RegisterError;
use crate::logs::{About, Level};
use crate::name::ChannelName;
use crate::protocol::session::closing;
use crate::state::Core;
use crate::state::dial::backoff::Backoff;
use crate::state::sessions::{Limits, Origin, Role, SessionTotals};
use crate::wire::HostState;

const DEFAULTS: Limits = Limits {
    payload_bytes_max: 64 << 10,
    queue_bytes_max: 256 << 10,
    sessions_max: 16_384,
    ping_interval: Duration::from_secs(1),
    silence_time_max: Duration::from_secs(5),
    frame_time_max: Duration::from_secs(10),
    write_time_max: Duration::from_secs(10),
};

/// Accepts the clients of end users over plain TCP.
///
/// ```
/// use wakeful::{Config, Engine, Event, SessionEvent, SessionListener, host_fn};
/// let mut engine = Engine::new(Config::default())?;
/// engine.listen_sessions(SessionListener::new("players".parse()?, "tcp://127.0.0.1:0".parse()?))?;
/// let mut echo = host_fn(|event, outbox| {
///     if let Event::Session(SessionEvent::Request { packet, token, .. }) = event {
///         let _ = outbox.session_reply(token, packet);
///     }
/// });
/// engine.turn(&mut echo).polled()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is registered"]
pub struct SessionListener {
    channel: ChannelName,
    bind: BindEndpoint,
    limits: Limits,
}

/// Keeps one session to a [`SessionListener`], and dials again after each end.
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is registered"]
pub struct SessionDialler {
    channel: ChannelName,
    endpoint: Endpoint,
    limits: Limits,
}

impl SessionListener {
    /// Describes a listener. The name appears in events and metrics, and not on the wire.
    pub fn new(channel: ChannelName, bind: BindEndpoint) -> Self {
        Self { channel, bind, limits: DEFAULTS }
    }

    /// Sets the most open sessions. A further client gets a closing notice. Default 16,384, 1 to 1,000,000.
    pub fn sessions_max(mut self, sessions: u32) -> Self {
        self.limits.sessions_max = sessions;
        self
    }
}

impl SessionDialler {
    /// Describes a dialler. The name appears in events and metrics, and not on the wire.
    pub fn new(channel: ChannelName, endpoint: Endpoint) -> Self {
        Self { channel, endpoint, limits: DEFAULTS }
    }
}

macro_rules! limits {
    ($($end:ident)+) => {$(
        impl $end {
            /// Sets the largest payload in each direction. Default 64 KiB, 1 KiB to 16 MiB. A session holds at
            /// most one unfinished frame and 16 KiB of input.
            pub fn payload_bytes_max(mut self, bytes: u32) -> Self {
                self.limits.payload_bytes_max = bytes;
                self
            }

            /// Sets how many bytes may wait for one socket, besides those in the kernel. The frame that crosses
            /// the limit is accepted, and the next call gets `WouldBlock`. Default 256 KiB, 1 KiB to 1 GiB.
            pub fn queue_bytes_max(mut self, bytes: u32) -> Self {
                self.limits.queue_bytes_max = bytes;
                self
            }

            /// Sets the time between two pings, and the watched time without input that ends a session. Defaults
            /// 1 s and 5 s. The first is at least 10 ms, the second two intervals to a day. All time limits of a
            /// session are checked when a ping is due.
            pub fn heartbeat(mut self, ping_time_apart: Duration, silence_time_max: Duration) -> Self {
                (self.limits.ping_interval, self.limits.silence_time_max) = (ping_time_apart, silence_time_max);
                self
            }

            /// Sets the watched time in which a frame must be whole. Default 10 s, 10 ms to a day.
            pub fn frame_time_max(mut self, time: Duration) -> Self {
                self.limits.frame_time_max = time;
                self
            }

            /// Sets the watched time for which a socket may take none of its queued bytes. Default 10 s, 10 ms to
            /// a day.
            pub fn write_time_max(mut self, time: Duration) -> Self {
                self.limits.write_time_max = time;
                self
            }
        }
    )+};
}

limits!(SessionListener SessionDialler);

pub(crate) fn listen(core: &mut Core, listener: SessionListener) -> Result<BindEndpoint, RegisterError> {
    let SessionListener { channel, bind, limits } = listener;
    check(core, &channel, &limits, true)?;
    let (scheme, address) = bind.port().ok_or(RegisterError::NotPlainTcp)?;
    if scheme.is_tls() || scheme.is_websocket() {
        return Err(RegisterError::NotPlainTcp);
    }
    let (socket, bound) = core
        .io
        .tcp()
        .listen(address, core.sessions.origins.next_key().index())
        .map_err(|error| RegisterError::Io { endpoint: bind, error })?;
    add(core, channel, bound, Role::Listener(socket), limits);
    Ok(bound.into())
}

pub(crate) fn dial(core: &mut Core, dialler: SessionDialler) -> Result<(), RegisterError> {
    let SessionDialler { channel, endpoint, limits } = dialler;
    check(core, &channel, &limits, false)?;
    let address =
        endpoint.socket_addr().filter(|_| endpoint.key().is_none()).ok_or(RegisterError::NotPlainTcp)?;
    let backoff = Backoff::new(core.config.retry_wait_max, core.draw());
    add(core, channel, address, Role::Dialler { backoff, has_failed: false }, limits);
    Ok(())
}

pub(crate) fn unregister(core: &mut Core, channel: &ChannelName) -> Result<(), RegisterError> {
    if core.host_state == HostState::Stopped {
        return Err(RegisterError::ShuttingDown);
    }
    if !closing::unregister(core, |origin| origin.channel == *channel) {
        return Err(RegisterError::UnknownChannel { channel: channel.clone() });
    }
    core.log(About::Topology, Level::Info, format_args!("sessions {channel}: unregistered"));
    Ok(())
}

/// Begins the drain of a listener, or gives it another deadline.
pub(crate) fn drain(
    core: &mut Core,
    channel: &ChannelName,
    until: Option<ClockTime>,
) -> Result<(), RegisterError> {
    if core.host_state == HostState::Stopped {
        return Err(RegisterError::ShuttingDown);
    }
    let is_chosen = |it: &Origin| it.channel == *channel && matches!(it.role, Role::Listener(_));
    let found = core.sessions.origins.iter().find(|(_, it)| is_chosen(it)).map(|(key, _)| key);
    let key = found.ok_or_else(|| RegisterError::UnknownChannel { channel: channel.clone() })?;
    core.sessions.origins[key.index()].is_draining = true;
    core.sessions.drains.retain(|(each, _)| *each != key);
    core.sessions.drains.push((key, until));
    closing::begin_drain(core);
    core.log(About::Topology, Level::Info, format_args!("sessions {channel}: the listener drains"));
    Ok(())
}

fn add(core: &mut Core, channel: ChannelName, address: SocketAddr, role: Role, limits: Limits) {
    core.log(About::Topology, Level::Info, format_args!("sessions {channel}: registered"));
    let key = core.sessions.origins.insert(Origin {
        channel,
        address,
        role,
        limits,
        open: 0,
        is_due: false,
        totals: SessionTotals::default(),
        is_draining: false,
    });
    core.sessions.wake_origin(key, core.watch.moment().now);
}

fn check(core: &Core, channel: &ChannelName, limits: &Limits, listens: bool) -> Result<(), RegisterError> {
    if core.host_state == HostState::Stopped {
        return Err(RegisterError::ShuttingDown);
    }
    if core
        .sessions
        .origins
        .iter()
        .any(|(_, it)| it.channel == *channel && matches!(it.role, Role::Listener(_)) == listens)
    {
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
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    let (least, day) = (nanos(Duration::from_millis(10)), nanos(Duration::from_secs(86_400)));
    bound("payload_bytes_max", limits.payload_bytes_max.into(), 1 << 10..=16 << 20)?;
    bound("queue_bytes_max", limits.queue_bytes_max.into(), 1 << 10..=1 << 30)?;
    bound("sessions_max", limits.sessions_max.into(), 1..=1_000_000)?;
    bound("ping_time_apart", nanos(limits.ping_interval), least..=day / 2)?;
    bound("silence_time_max", nanos(limits.silence_time_max), 2 * nanos(limits.ping_interval)..=day)?;
    bound("frame_time_max", nanos(limits.frame_time_max), least..=day)?;
    bound("write_time_max", nanos(limits.write_time_max), least..=day)
}
