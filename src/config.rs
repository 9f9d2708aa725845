//! The settings of an engine, with their defaults and bounds. The fixed values (5 s, 15 s, 64
//! records) are not here: contract §2 lets no host change them.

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
/// The longest filter of a subscriber, in bytes. ZeroMQ searches its filters recursively, one step for each
/// byte, on the publisher's own thread. A filter of 16 KiB overflows a stack of 2 MiB.
/// [`Publisher`](crate::Publisher) documents the cost of long filters.
pub const FILTER_BYTES_MAX: usize = 128;
/// The shortest wait between two attempts to connect, and the lower bound of [`Config::retry_wait_max`].
pub(crate) const RETRY_FLOOR: Duration = Duration::from_millis(100);
pub(crate) const RETRY_WAIT_DEFAULT: Duration = Duration::from_secs(5);
const RETRY_WAIT_MAX: Duration = Duration::from_secs(60);
/// A probe passes this window in time even if a fast link falls to 100 KB/s.
pub(crate) const WINDOW_TCP_DEFAULT: u32 = 896 << 10;
/// A link within one machine cannot collapse.
const WINDOW_IPC_DEFAULT: u32 = 16 << 20;

/// The bound of a send queue in the recommended set-up. It equals 128 records of 64 KiB, so only larger records wait
/// sooner than without it. Less would slow a frame loop that sends much, and more would only cost memory.
pub(crate) const RECOMMENDED_SEND_QUEUE_BYTES: u64 = 8 << 20;
/// The bound of a publisher's queue for each subscriber in the recommended set-up. Less would drop smaller bursts. More
/// would let a slow subscriber fall further behind, and tie up more memory.
pub(crate) const RECOMMENDED_PUBLISHER_QUEUE_BYTES: u64 = 64 << 20;

/// Some settings of an engine, as a plain struct for [`Engine::new`](crate::Engine::new).
/// [`EngineBuilder`](crate::EngineBuilder) has all settings, and documents them.
///
/// ```
/// use wakeful::Config;
/// let config = Config { connections_max: 200, ..Config::default() };
/// assert!(config.check().is_ok());
/// assert!(Config { connections_max: 0, ..Config::default() }.check().is_err());
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// See [`EngineBuilder::share_bytes_max`](crate::EngineBuilder::share_bytes_max).
    pub share_bytes_max: u64,
    /// See [`EngineBuilder::share_time_max`](crate::EngineBuilder::share_time_max).
    pub share_time_max: Duration,
    /// See [`EngineBuilder::receiving_time_max`](crate::EngineBuilder::receiving_time_max).
    pub receiving_time_max: Duration,
    /// See [`EngineBuilder::queue_frames_max`](crate::EngineBuilder::queue_frames_max).
    pub queue_frames_max: u16,
    /// See [`EngineBuilder::published_records_max`](crate::EngineBuilder::published_records_max).
    pub published_records_max: u16,
    /// See [`EngineBuilder::pause_records_max`](crate::EngineBuilder::pause_records_max).
    pub pause_records_max: u32,
    /// See [`EngineBuilder::pause_bytes_max`](crate::EngineBuilder::pause_bytes_max).
    pub pause_bytes_max: u64,
    /// See [`EngineBuilder::snapshot_entries_max`](crate::EngineBuilder::snapshot_entries_max).
    pub snapshot_entries_max: u32,
    /// See [`EngineBuilder::connections_max`](crate::EngineBuilder::connections_max).
    pub connections_max: u32,
    /// See [`EngineBuilder::requests_max`](crate::EngineBuilder::requests_max).
    pub requests_max: u32,
    /// See [`EngineBuilder::replies_max`](crate::EngineBuilder::replies_max).
    pub replies_max: u32,
    /// See [`EngineBuilder::retry_wait_max`](crate::EngineBuilder::retry_wait_max).
    pub retry_wait_max: Duration,
    /// See [`EngineBuilder::seed`](crate::EngineBuilder::seed).
    pub seed: Option<u64>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            share_bytes_max: rotation::BYTES_DEFAULT,
            share_time_max: rotation::TIME_DEFAULT,
            receiving_time_max: rotation::TURN_TIME_DEFAULT,
            queue_frames_max: 128,
            published_records_max: 1_000,
            pause_records_max: 10_000,
            pause_bytes_max: 64 << 20,
            snapshot_entries_max: 10_000,
            connections_max: 10_000,
            requests_max: 65_536,
            replies_max: 65_536,
            retry_wait_max: RETRY_WAIT_DEFAULT,
            seed: None,
        }
    }
}

/// A setting outside its bounds. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{setting} is {value}; it must be {min} to {max}{}", if setting.contains("_time_") || setting.contains("_wait_") { " (nanoseconds)" } else { "" })]
pub struct ConfigError {
    /// The name of the field of [`Config`], or of the method of [`EngineBuilder`](crate::EngineBuilder).
    pub setting: &'static str,
    /// The refused value. Times are in nanoseconds.
    pub value: u64,
    /// The smallest value that is allowed.
    pub min: u64,
    /// The largest value that is allowed.
    pub max: u64,
}

impl Config {
    /// Checks that every setting lies within its bounds.
    ///
    /// # Errors
    ///
    /// The first setting outside its bounds, with the bounds.
    pub fn check(&self) -> Result<(), ConfigError> {
        let nanos = |span: Duration| u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        let times = |min, max| nanos(min)..=nanos(max);
        bound("share_bytes_max", self.share_bytes_max, rotation::BYTES_MIN..=rotation::BYTES_MAX)?;
        let time = times(rotation::TIME_MIN, rotation::TIME_MAX);
        bound("share_time_max", nanos(self.share_time_max), time)?;
        let turn_time = times(rotation::TURN_TIME_MIN, rotation::TURN_TIME_MAX);
        bound("receiving_time_max", nanos(self.receiving_time_max), turn_time)?;
        bound("queue_frames_max", self.queue_frames_max.into(), 2..=10_000)?;
        bound("published_records_max", self.published_records_max.into(), 2..=10_000)?;
        bound("pause_records_max", self.pause_records_max.into(), 1..=1_000_000)?;
        bound("pause_bytes_max", self.pause_bytes_max, 64 << 10..=4 << 30)?;
        bound("snapshot_entries_max", self.snapshot_entries_max.into(), 1..=1_000_000)?;
        bound("connections_max", self.connections_max.into(), 1..=1_000_000)?;
        bound("requests_max", self.requests_max.into(), 1..=1 << 24)?;
        bound("replies_max", self.replies_max.into(), 1..=1 << 24)?;
        let retry_wait = times(RETRY_FLOOR, RETRY_WAIT_MAX);
        bound("retry_wait_max", nanos(self.retry_wait_max), retry_wait)
    }

    pub(crate) fn pause_limits(&self) -> HoldLimits {
        HoldLimits { records: self.pause_records_max, bytes: self.pause_bytes_max }
    }

    /// Returns how much a drain holds of one publisher's backlog. Two kernels can hold far more small records than a pause does. On
    /// libzmq, the socket has a queue besides.
    pub(crate) fn read_ahead_limits(&self, transport: Transport) -> HoldLimits {
        let factor = if transport == Transport::Direct { 10 } else { 1 };
        HoldLimits { records: self.pause_records_max.saturating_mul(factor), bytes: self.pause_bytes_max }
    }

    pub(crate) fn caps(&self) -> Caps {
        Caps { bytes: self.share_bytes_max, time: self.share_time_max, turn_time: self.receiving_time_max }
    }

    /// Returns `receiving_time_max` if the host has chosen it. A public field cannot become an `Option`, so in a `Config` the default
    /// stands for "not set".
    pub(crate) fn chosen_budget(&self) -> Option<Duration> {
        Some(self.receiving_time_max).filter(|time| *time != Self::default().receiving_time_max)
    }

    /// Returns `published_records_max` if the host has chosen another value than the default.
    pub(crate) fn chosen_published_records(&self) -> Option<u32> {
        (self.published_records_max != Self::default().published_records_max)
            .then_some(self.published_records_max.into())
    }
}

/// How an engine moves the bytes of its ZeroMQ topologies. Both transports speak the same wire, so each end chooses for
/// itself. [`EngineBuilder::transport`](crate::EngineBuilder::transport) sets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Transport {
    /// The library libzmq, with two threads of its own. They go on connecting, writing and reading while the host does
    /// not turn. Only this transport can use keys. Windows lacks it, and so does a build with `--cfg wakeful_no_libzmq`.
    Libzmq,
    /// The engine's own sockets, without a thread. It is faster, needs less memory, and can close an accepted
    /// connection. Bytes move only in turns and calls. Only this transport can use TLS.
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

/// The settings that [`Config`] lacks, because a new field would break callers.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the settings are independent")]
pub(crate) struct Tuning {
    pub(crate) transport: Transport,
    pub(crate) network: Network,
    pub(crate) shared_memory: SharedMemory,
    pub(crate) deferred_flush: bool,
    /// Whether registrations inherit the recommended bound of send queues, and load shedding.
    pub(crate) is_recommended: bool,
    /// The bound that publishers inherit for their queues. Without one, those queues count records.
    pub(crate) publisher_queue_bytes: Option<u64>,
    pub(crate) strict_budget: bool,
    /// `receiving_time_max`, if the host has set it.
    pub(crate) chosen_budget: Option<Duration>,
    pub(crate) reserved_connections: u32,
    pub(crate) flow_control: bool,
    pub(crate) window_bytes_max: Option<u32>,
    pub(crate) window_budget_bytes: u64,
    pub(crate) spin_time_max: Duration,
    pub(crate) tls_time_max: Duration,
    pub(crate) tls: Option<Tls>,
    pub(crate) test_clock: Option<&'static dyn TestClock>,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            transport: Transport::default(),
            network: Network::default(),
            shared_memory: SharedMemory::default(),
            deferred_flush: false,
            is_recommended: false,
            publisher_queue_bytes: None,
            strict_budget: false,
            chosen_budget: None,
            reserved_connections: 0,
            flow_control: true,
            window_bytes_max: None,
            window_budget_bytes: 256 << 20,
            spin_time_max: Duration::ZERO,
            tls_time_max: Duration::from_millis(2),
            tls: None,
            test_clock: None,
        }
    }
}

impl Tuning {
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        check_window(self.window_bytes_max)?;
        bound(
            "spin_time_max",
            self.spin_time_max.as_nanos().try_into().unwrap_or(u64::MAX),
            0..=100_000_000,
        )?;
        let tls_time_max = self.tls_time_max.as_nanos().try_into().unwrap_or(u64::MAX);
        bound("tls_time_max", tls_time_max, 100_000..=100_000_000)?;
        bound("dscp", self.network.dscp.map_or(0, u64::from), 0..=63)?;
        bound("shared_memory_bytes_max", self.shared_memory.bytes_max, 0..=1 << 40)?;
        bound("ring_bytes", self.shared_memory.ring_bytes.into(), SharedMemory::RING_BYTES)?;
        bound("reserve_connections", self.reserved_connections.into(), 0..=1_000_000)?;
        bound("window_budget_bytes", self.window_budget_bytes, 0..=1 << 40)
    }

    /// Returns the ceiling of a connection's window. `own` is the setting of its registration.
    pub(crate) fn window_ceiling(&self, own: Option<u32>, is_ipc: bool) -> u32 {
        own.or(self.window_bytes_max).unwrap_or(if is_ipc { WINDOW_IPC_DEFAULT } else { WINDOW_TCP_DEFAULT })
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
    if range.contains(&value) {
        return Ok(());
    }
    Err(ConfigError { setting, value, min: *range.start(), max: *range.end() })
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
        let config = Config { receiving_time_max: Duration::from_secs(1), ..Config::default() };
        let error = config.check().unwrap_err();
        assert_eq!(
            error.to_string(),
            "receiving_time_max is 1000000000; it must be 100000 to 100000000 (nanoseconds)"
        );
        assert_eq!(Config { queue_frames_max: 1, ..Config::default() }.check().unwrap_err().min, 2);
    }
}
