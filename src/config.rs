//! The settings of an engine, with their defaults and bounds. The fixed values (5 s, 15 s, 64
//! records) are not here: contract §2 lets no host change them.

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use thiserror::Error;

use crate::clock::TestClock;
use crate::rotation::{self, Caps, HoldLimits};
use crate::tls::Tls;
use crate::wire::credit::WINDOW_MIN;

/// The most channels that one mesh node serves. A node of this engine cannot serve more. The engine refuses a
/// peer that names more (`resourceLimit`), because each turn does work for each channel. The names of
/// `SERVES_MAX` channels always fit one admission.
pub const SERVES_MAX: usize = 1_000;
/// A limit on the size of records cannot be lower than this, in bytes. Every admission that a client or
/// server of this engine sends fits this size.
pub const MESSAGE_BYTES_MIN: u32 = 4096;
/// The limit on the size of records unless the host sets one.
pub(crate) const MESSAGE_BYTES_DEFAULT: u32 = 256 << 20;
/// The longest filter of a subscriber, in bytes. ZeroMQ searches its filters recursively, one step for each
/// byte, on the publisher's own thread. A filter of 16 KiB overflows a stack of 2 MiB.
/// [`Publisher`](crate::Publisher) documents the cost of long filters.
pub const FILTER_BYTES_MAX: usize = 128;
/// The shortest wait between two attempts to connect, and the lower bound of `retry_wait_max`.
pub(crate) const RETRY_FLOOR: Duration = Duration::from_millis(100);
const RETRY_WAIT_MAX: Duration = Duration::from_secs(60);
/// A probe passes this window in time even if a fast link falls to 100 KB/s.
pub(crate) const WINDOW_TCP_DEFAULT: u32 = 896 << 10;
/// A link within one machine cannot collapse.
const WINDOW_IPC_DEFAULT: u32 = 16 << 20;

/// The default bound of a send queue. It equals 128 records of 64 KiB, so only larger records wait sooner than without
/// it. Less would slow a frame loop that sends much, and more would only cost memory.
pub(crate) const SEND_QUEUE_BYTES_DEFAULT: u64 = 8 << 20;

/// The settings of an engine. [`EngineBuilder`](crate::EngineBuilder) sets and documents them.
#[derive(Debug, Clone)]
pub(crate) struct Config {
    pub(crate) transport: Transport,
    pub(crate) deferred_flush: bool,

    /// Unless the host has set this, waiting events may overrun the default.
    pub(crate) receiving_time_max: Option<Duration>,
    pub(crate) strict_budget: bool,
    pub(crate) spin_time_max: Duration,
    pub(crate) reserved_connections: u32,
    pub(crate) share_bytes_max: u64,
    pub(crate) share_time_max: Duration,

    pub(crate) queue_frames_max: u16,
    pub(crate) window_bytes_max: Option<u32>,
    pub(crate) window_budget_bytes: u64,
    pub(crate) pause_records_max: u32,
    pub(crate) pause_bytes_max: u64,

    pub(crate) connections_max: u32,
    pub(crate) requests_max: u32,
    pub(crate) replies_max: u32,
    pub(crate) snapshot_entries_max: u32,

    /// Unless the host has set this, it depends on how the last attempt has failed.
    pub(crate) retry_wait_max: Option<Duration>,
    pub(crate) tls: Option<Tls>,
    pub(crate) tls_time_max: Duration,
    pub(crate) network: Network,
    pub(crate) shared_memory: SharedMemory,

    pub(crate) seed: Option<u64>,
    pub(crate) flow_control: bool,
    pub(crate) test_clock: Option<&'static dyn TestClock>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            transport: Transport::default(),
            deferred_flush: true,
            receiving_time_max: None,
            strict_budget: false,
            spin_time_max: Duration::ZERO,
            reserved_connections: 0,
            share_bytes_max: rotation::BYTES_DEFAULT,
            share_time_max: rotation::TIME_DEFAULT,
            queue_frames_max: 128,
            window_bytes_max: None,
            window_budget_bytes: 256 << 20,
            pause_records_max: 10_000,
            pause_bytes_max: 64 << 20,
            connections_max: 10_000,
            requests_max: 65_536,
            replies_max: 65_536,
            snapshot_entries_max: 10_000,
            retry_wait_max: None,
            tls: None,
            tls_time_max: Duration::from_millis(2),
            network: Network::default(),
            shared_memory: SharedMemory::default(),
            seed: None,
            flow_control: true,
            test_clock: None,
        }
    }
}

impl Config {
    /// Returns the first setting that lies outside its bounds.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let (micros, millis) = (Duration::from_micros, Duration::from_millis);
        let turn_times = rotation::TURN_TIME_MIN..=rotation::TURN_TIME_MAX;
        bound_time("receiving_time_max", self.caps().turn_time, turn_times)?;
        bound_time("spin_time_max", self.spin_time_max, Duration::ZERO..=millis(100))?;
        bound("reserve_connections", self.reserved_connections.into(), 0..=1_000_000)?;
        bound("share_bytes_max", self.share_bytes_max, rotation::BYTES_MIN..=rotation::BYTES_MAX)?;
        bound_time("share_time_max", self.share_time_max, rotation::TIME_MIN..=rotation::TIME_MAX)?;
        bound("queue_frames_max", self.queue_frames_max.into(), 2..=10_000)?;
        check_window(self.window_bytes_max)?;
        bound("window_budget_bytes", self.window_budget_bytes, 0..=1 << 40)?;
        bound("pause_records_max", self.pause_records_max.into(), 1..=1_000_000)?;
        bound("pause_bytes_max", self.pause_bytes_max, 64 << 10..=4 << 30)?;
        bound("connections_max", self.connections_max.into(), 1..=1_000_000)?;
        bound("requests_max", self.requests_max.into(), 1..=1 << 24)?;
        bound("replies_max", self.replies_max.into(), 1..=1 << 24)?;
        bound("snapshot_entries_max", self.snapshot_entries_max.into(), 1..=1_000_000)?;
        bound_time(
            "retry_wait_max",
            self.retry_wait_max.unwrap_or(RETRY_FLOOR),
            RETRY_FLOOR..=RETRY_WAIT_MAX,
        )?;
        bound_time("tls_time_max", self.tls_time_max, micros(100)..=millis(100))?;
        bound("dscp", self.network.dscp.map_or(0, u64::from), 0..=63)?;
        bound("shared_memory_bytes_max", self.shared_memory.bytes_max, 0..=1 << 40)?;
        bound("ring_bytes", self.shared_memory.ring_bytes.into(), SharedMemory::RING_BYTES)
    }

    pub(crate) fn pause_limits(&self) -> HoldLimits {
        HoldLimits { records: self.pause_records_max, bytes: self.pause_bytes_max }
    }

    /// Returns how much a drain holds of one publisher's backlog. Two kernels can hold far more small records than a pause does. On
    /// libzmq, the socket has a queue besides.
    pub(crate) fn read_ahead_limits(&self) -> HoldLimits {
        let factor = if self.transport == Transport::Direct { 10 } else { 1 };
        HoldLimits { records: self.pause_records_max.saturating_mul(factor), bytes: self.pause_bytes_max }
    }

    pub(crate) fn caps(&self) -> Caps {
        let turn_time = self.receiving_time_max.unwrap_or(rotation::TURN_TIME_DEFAULT);
        Caps { bytes: self.share_bytes_max, time: self.share_time_max, turn_time }
    }

    /// Returns the ceiling of a connection's window. `own` is the setting of its registration.
    pub(crate) fn window_ceiling(&self, own: Option<u32>, is_ipc: bool) -> u32 {
        own.or(self.window_bytes_max).unwrap_or(if is_ipc { WINDOW_IPC_DEFAULT } else { WINDOW_TCP_DEFAULT })
    }
}

/// A setting outside its bounds. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{setting} is {value}; it must be {}", range(*min, *max))]
#[non_exhaustive]
pub struct ConfigError {
    /// The name of the method of [`EngineBuilder`](crate::EngineBuilder), or of a registration's builder.
    pub setting: &'static str,
    /// The refused value.
    pub value: SettingValue,
    /// The smallest value that is allowed.
    pub min: SettingValue,
    /// The largest value that is allowed.
    pub max: SettingValue,
}

fn range(min: SettingValue, max: SettingValue) -> String {
    if max == SettingValue::Count(u64::MAX) { format!("at least {min}") } else { format!("{min} to {max}") }
}

/// A value or a bound in a [`ConfigError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SettingValue {
    /// A number, in the unit that the setting's name gives.
    Count(u64),
    /// A time.
    Time(Duration),
}

impl fmt::Display for SettingValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(f, "{count}"),
            Self::Time(time) => write!(f, "{time:?}"),
        }
    }
}

/// How an engine moves the bytes of its ZeroMQ topologies. Both transports speak the same wire, so each end chooses for
/// itself. [`EngineBuilder::transport`](crate::EngineBuilder::transport) sets it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Transport {
    /// The library libzmq, with two threads of its own. They go on connecting, writing and reading while the host does
    /// not turn. Only this transport can use keys. Windows lacks it, and so does a build with `--cfg wakeful_no_libzmq`.
    Libzmq,
    /// The engine's own sockets, without a thread. It is faster, needs less memory, and can close an accepted
    /// connection. Bytes move only in turns and calls. Only this transport can use TLS.
    #[default]
    Direct,
}

/// The settings of the engine's own TCP sockets.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Network {
    pub(crate) source_address: Option<IpAddr>,
    pub(crate) dscp: Option<u8>,
    pub(crate) caps_retransmission: bool,
}

impl Default for Network {
    fn default() -> Self {
        Self { source_address: None, dscp: None, caps_retransmission: true }
    }
}

impl Network {
    /// Returns the name of a setting that libzmq would ignore.
    pub(crate) fn needing_direct(&self) -> Option<&'static str> {
        self.source_address.and(Some("source_address")).or(self.dscp.and(Some("dscp")))
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct SharedMemory {
    pub(crate) bytes_max: u64,
    pub(crate) ring_bytes: u32,
}

impl Default for SharedMemory {
    fn default() -> Self {
        // A ring holds as much as the socket that it replaces. Otherwise a host that turns rarely would lose by the setting.
        Self { bytes_max: 0, ring_bytes: 4 << 20 }
    }
}

impl SharedMemory {
    pub(crate) const RING_BYTES_MAX: usize = 64 << 20;
    const RING_BYTES: RangeInclusive<u64> = 64 << 10..=Self::RING_BYTES_MAX as u64;

    /// Returns the size of the rings that this engine offers.
    pub(crate) fn ring_size(self) -> usize {
        self.ring_bytes.next_power_of_two() as usize
    }

    pub(crate) fn is_ring_size(bytes: u64) -> bool {
        bytes.is_power_of_two() && Self::RING_BYTES.contains(&bytes)
    }
}

pub(crate) fn check_window(bytes: Option<u32>) -> Result<(), ConfigError> {
    bytes.map_or(Ok(()), |bytes| bound("window_bytes_max", bytes.into(), WINDOW_MIN.into()..=1 << 30))
}

pub(crate) fn bound(
    setting: &'static str,
    value: u64,
    range: RangeInclusive<u64>,
) -> Result<(), ConfigError> {
    within(setting, value, range, SettingValue::Count)
}

pub(crate) fn bound_time(
    setting: &'static str,
    value: Duration,
    range: RangeInclusive<Duration>,
) -> Result<(), ConfigError> {
    within(setting, value, range, SettingValue::Time)
}

fn within<T: Ord>(
    setting: &'static str,
    value: T,
    range: RangeInclusive<T>,
    shown: fn(T) -> SettingValue,
) -> Result<(), ConfigError> {
    if range.contains(&value) {
        return Ok(());
    }
    let (min, max) = range.into_inner();
    Err(ConfigError { setting, value: shown(value), min: shown(min), max: shown(max) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_lie_within_their_bounds() {
        assert_eq!(Config::default().check(), Ok(()));
    }

    #[test]
    fn a_setting_out_of_bounds_is_named_with_its_bounds() {
        let config = Config { receiving_time_max: Some(Duration::from_secs(1)), ..Config::default() };
        let error = config.check().unwrap_err();
        assert_eq!(error.to_string(), "receiving_time_max is 1s; it must be 100µs to 100ms");
        let error = Config { queue_frames_max: 1, ..Config::default() }.check().unwrap_err();
        assert_eq!(error.to_string(), "queue_frames_max is 1; it must be 2 to 10000");
    }
}
