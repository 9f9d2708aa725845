//! A *group* is one listener or dialler of sessions. It has what its links share: the settings, the memory budgets, the
//! counts by client address, and the totals for metrics.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use crate::clock::ClockTime;
use crate::collections::slots::Key;
use crate::collections::timer_heap::TimerHeap;
use crate::endpoint::Scheme;
use crate::logs::Hint;
use crate::name::ChannelName;
use crate::state::dial::backoff::Backoff;
use crate::state::hints::StrangerLines;
use crate::state::session_view::SessionEnd;
use crate::state::stats::totals::{Tally, TlsTally};
use crate::state::stats::traffic::Sent;
use crate::tls::Tls;
use crate::wire::HostState;
use crate::wire::session::origins::Origins;

/// This many bytes are assumed to arrive in no time. Without that, every small push would stretch the configured
/// time-outs. A larger value would take time away from clients on slow networks.
const NEGLIGIBLE_BYTES: u64 = 4 << 10;

/// The settings of a listener or dialler. Its builder documents them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) payload_bytes_max: u32,
    pub(crate) queue_bytes_max: u32,
    pub(crate) queue_budget_bytes: Option<u64>,
    pub(crate) input_budget_bytes: Option<u64>,
    /// Each session may buffer this much beyond its reservation, so that it can read a frame's length, and smaller frames never wait.
    pub(crate) unreserved_bytes: u32,
    pub(crate) unsent_bytes_max: Option<u32>,
    pub(crate) bytes_per_second_min: u32,
    pub(crate) sessions_max: u32,
    pub(crate) sessions_per_address_max: Option<u32>,
    pub(crate) ping_interval: Duration,
    pub(crate) silence_time_max: Duration,
    pub(crate) frame_time_max: Duration,
    pub(crate) write_time_max: Option<Duration>,
    pub(crate) handshake_time_max: Duration,
    pub(crate) login_time_max: Option<Duration>,
    pub(crate) idle_time_max: Option<Duration>,
    pub(crate) has_proxy_protocol: bool,
    pub(crate) has_tcp_checks: bool,
}

impl Limits {
    /// The default of `silence_time_max`.
    pub(crate) const SILENCE_DEFAULT: Duration = Duration::from_secs(5);

    /// Returns how long `bytes` take on the slowest supported network.
    pub(crate) fn transit_time(&self, bytes: u64) -> Duration {
        let rate = u64::from(self.bytes_per_second_min);
        Duration::from_millis(bytes.saturating_sub(NEGLIGIBLE_BYTES).saturating_mul(1_000) / rate)
    }

    /// Returns how long the socket may refuse all output. By default that is at least the allowed silence, because a
    /// client that pauses also stops reading.
    pub(crate) fn write_time(&self) -> Duration {
        self.write_time_max.unwrap_or(self.silence_time_max.max(Duration::from_secs(10)))
    }

    /// Returns how long a session may be silent if the most data lies ahead of its next ping.
    pub(crate) fn longest_silence(&self) -> Duration {
        self.silence_time_max
            + self.transit_time(super::output::PING_DISTANCE + u64::from(self.payload_bytes_max))
    }

    /// Returns the memory that all send queues may take before they are limited to equal parts.
    #[inline]
    pub(crate) fn queue_budget(&self) -> u64 {
        self.queue_budget_bytes.unwrap_or_else(|| (4 * u64::from(self.queue_bytes_max)).max(256 << 20))
    }

    /// Returns the extra memory for queues that begin to fill when the budget is nearly used up. It lets a healthy
    /// client take a burst while stuck clients hold the budget.
    pub(crate) fn queue_reserve(&self) -> u64 {
        self.queue_budget() / 8
    }
}

/// A listener or a dialler.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) channel: ChannelName,
    pub(crate) scheme: Scheme,
    /// The address that it listens at, or dials.
    pub(crate) address: SocketAddr,
    pub(crate) role: Role,
    /// The settings for its next connections, if its scheme has TLS.
    pub(crate) tls: Option<Tls>,
    /// Its links share them, because a closing link can outlive its group.
    pub(crate) limits: Arc<Limits>,
    /// The number of open sessions.
    pub(crate) open: u32,
    /// The memory of the send queues that wait for a full socket or for a strict turn budget.
    pub(crate) queue_memory: u64,
    /// The part of `queue_memory` in queues that may use [`Limits::queue_reserve`].
    pub(crate) reserve_memory: u64,

    /// Whether the host has removed it. It stays until the scan has closed its sessions.
    pub(crate) is_removed: bool,
    pub(crate) totals: SessionTotals,
    /// Whether the host drains this listener alone.
    pub(crate) is_draining: bool,
    /// Whether a session has ended during this listener's drain in a way that may have lost incoming packets.
    pub(crate) is_drain_cut: bool,
}

impl Group {
    /// Returns the host state that applies to this group's sessions: `Draining` if the listener drains alone, and
    /// otherwise `host`.
    #[inline]
    pub(crate) fn state(&self, host: HostState) -> HostState {
        if self.is_draining && host.admits() { HostState::Draining } else { host }
    }

    /// Returns why a listener takes no further session now.
    pub(crate) fn refusal(&self, host: HostState) -> Option<&'static str> {
        if self.state(host).takes_work() {
            (self.open >= self.limits.sessions_max).then_some("too many sessions")
        } else {
            Some("the server takes no new sessions")
        }
    }

    /// Returns how many more sessions it may have.
    pub(crate) fn free_slots(&self) -> usize {
        self.limits.sessions_max.saturating_sub(self.open) as usize
    }

    #[inline]
    pub(crate) fn is_listener(&self) -> bool {
        matches!(self.role, Role::Listener(_))
    }

    pub(crate) fn port(&mut self) -> Option<&mut Port> {
        if let Role::Listener(port) = &mut self.role { Some(port) } else { None }
    }
}

#[derive(Debug)]
pub(crate) enum Role {
    Listener(Box<Port>),
    Dialler {
        backoff: Backoff,
        /// Whether the host has got `Failed` for the present outage, which is reported only once.
        has_failed: bool,
        /// The path and query that it asks a WebSocket server for.
        target: Box<str>,
        host_name: Option<Box<str>>,
    },
}

/// What only a listener has.
#[derive(Debug)]
pub(crate) struct Port {
    /// The listening socket's key among the acceptors. `None` while the port is closed, as it is to fail health checks.
    pub(crate) socket: Option<Key>,
    /// While the port is about to close: how many more of the waiting connections it accepts.
    pub(crate) last_accepts: Option<u8>,
    /// Whether the failure to reopen the port has been logged, so that the retries stay quiet.
    pub(crate) has_logged_bind_error: bool,
    /// Before this time, a refusal without HTTP is delayed, to slow down clients that redial at once.
    pub(crate) next_refusal_at: ClockTime,
    pub(crate) addresses: Addresses,
    /// The accepted WebSocket subprotocols.
    pub(crate) subprotocols: Vec<Box<str>>,
    pub(crate) origins: Origins,
    pub(crate) origin_hint: Hint,
    pub(crate) strangers: StrangerLines,
    /// The sum of the links' reservations from the input budget. `protocol/session/input.rs` explains that budget.
    pub(crate) input_memory: u64,
    pub(crate) input_hint: Hint,
    /// The links that wait for a reservation, ordered by the bytes that they want and then by ticket. A link whose
    /// connection has ended counts as wanting 0 bytes, unless it holds a request.
    pub(crate) smallest: TimerHeap<(usize, u64)>,
    /// The links that wait for a reservation, ordered by ticket.
    pub(crate) oldest: TimerHeap<u64>,
    /// The ticket for the next link that begins to wait. Tickets give the order of arrival.
    pub(crate) next_ticket: u64,
    /// The bytes granted to younger waiters since the oldest waiter was last served.
    pub(crate) overtaken_bytes: u64,
}

impl Port {
    pub(crate) fn new(socket: Key, subprotocols: Vec<Box<str>>, origins: Origins) -> Self {
        Self {
            socket: Some(socket),
            has_logged_bind_error: false,
            last_accepts: None,
            next_refusal_at: ClockTime::START,
            addresses: Addresses::default(),
            subprotocols,
            origins,
            origin_hint: Hint::default(),
            strangers: StrangerLines::default(),
            input_memory: 0,
            input_hint: Hint::default(),
            smallest: TimerHeap::new(),
            oldest: TimerHeap::new(),
            next_ticket: 0,
            overtaken_bytes: 0,
        }
    }
}

/// How a connection counts against `sessions_per_address_max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Claim {
    /// A session, or a handshake that may become one.
    Admitted = 0,
    /// A connection that is being refused or whose session has ended. It still takes a file descriptor.
    Closing = 1,
}

/// The connections of each address, by their [`Claim`].
#[derive(Debug, Default)]
pub(crate) struct Addresses(HashMap<IpAddr, [u32; 2]>);

impl Addresses {
    /// An address may have this many more closing connections than its limit of sessions. Further ones are closed at
    /// once. A larger value lets one address hold more file descriptors. With a smaller one, fewer clients behind one
    /// address get a paced refusal with a reason.
    const EXTRA_CLOSING_MAX: u32 = 64;

    /// Counts a connection with the first of these claims that has room.
    pub(crate) fn claim(&mut self, address: IpAddr, admitted_max: u32, claims: &[Claim]) -> Option<Claim> {
        let counts = self.0.entry(network_of(address)).or_default();
        let max = [admitted_max, admitted_max + Self::EXTRA_CLOSING_MAX];
        let claim = *claims.iter().find(|claim| counts[**claim as usize] < max[**claim as usize])?;
        counts[claim as usize] += 1;
        Some(claim)
    }

    pub(crate) fn release(&mut self, address: IpAddr, claim: Claim) {
        let network = network_of(address);
        let Some(counts) = self.0.get_mut(&network) else { return };
        counts[claim as usize] -= 1;
        if *counts == [0; 2] {
            self.0.remove(&network);
        }
    }
}

/// Returns the key under which an address is counted. For IPv6 that is its /64, all of which one machine can use.
pub(crate) fn network_of(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        IpAddr::V4(_) => address,
    }
}

/// The counts of a listener or dialler since it was registered.
#[derive(Debug, Clone)]
pub(crate) struct SessionTotals {
    pub(crate) opened: u64,
    /// Connections that a listener refused, or attempts of a dialler that failed.
    pub(crate) failed: u64,
    pub(crate) closed: Tally<{ SessionEnd::NAMES.len() }>,
    pub(crate) received: Sent,
    pub(crate) sent: Sent,
    pub(crate) replaced: u64,
    pub(crate) tls_failed: TlsTally,
}

impl Default for SessionTotals {
    fn default() -> Self {
        Self {
            opened: 0,
            failed: 0,
            closed: Tally::of(SessionEnd::NAMES),
            received: Sent::default(),
            sent: Sent::default(),
            replaced: 0,
            tls_failed: TlsTally::default(),
        }
    }
}
