//! The settings of an engine, each with its unit, default and bounds. The fixed values (5 s, 15 s, 64
//! records) are not here: contract §2 lets no host change them.

use std::ops::RangeInclusive;
use std::time::Duration;

use thiserror::Error;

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

/// The settings of one engine. [`Engine::new`](crate::Engine::new) checks them all.
///
/// ```
/// use wakeful::Config;
/// let config = Config { connections_max: 200, ..Config::default() };
/// assert!(config.check().is_ok());
/// assert!(Config { connections_max: 0, ..Config::default() }.check().is_err());
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The most bytes of records that one turn receives from one connection. The record that crosses this
    /// limit is still received. Default 256 KiB, 4 KiB to 16 MiB.
    ///
    /// A larger value moves large records in fewer turns. A smaller value shortens a turn and reduces the
    /// memory for held records. Of a peer with flow control, the engine holds up to its window. Of any other,
    /// it holds at most this many bytes plus two records or packs, except in and after a pause.
    pub share_bytes_max: u64,
    /// The longest time that one turn spends on the records of one connection. The time of the host's own
    /// handler counts (contract §4). Default 250 µs, 50 µs to 10 ms.
    ///
    /// A larger value needs fewer turns where a handler is slow. With a smaller value, the other connections
    /// wait less for a connection whose records are slow to handle.
    pub share_time_max: Duration,
    /// The longest time that one turn spends on receiving. Default 2 ms, 100 µs to 100 ms.
    ///
    /// A larger value spreads the fixed cost of a turn over more records. A smaller value returns to the
    /// host's loop sooner. The engine does not read the clock after each fast record. So a turn may exceed
    /// this time by one record if records are slow to handle, and by up to 16 records if handling suddenly
    /// becomes slow.
    pub receiving_time_max: Duration,
    /// The number of frames that each connection of a server, a client or a mesh node queues in each
    /// direction (ZeroMQ's high-water marks). Default 128, 2 to 10,000.
    ///
    /// It also sizes the queue in which records wait for credit. That takes this many large records, and 32
    /// small ones or 8 KiB for each of these frames and 33 more. A queue of replies takes more. If the queue
    /// is full, a call returns `WouldBlock`. [`Client::queue_bytes_max`](crate::Client::queue_bytes_max) also
    /// bounds it in bytes.
    ///
    /// To a peer without flow control, a probe waits behind all queued frames and the kernel's buffers. The
    /// peer must handle them within 10 s. So the larger the queue, the faster such a peer must be.
    ///
    /// A peer that restarts is admitted again only after this host has handled the last records of its
    /// earlier run. So a long queue to a slow host delays the return of the peer.
    pub queue_frames_max: u16,
    /// The number of records that each connection of a fanout channel queues in each direction. Default
    /// 1,000, 2 to 10,000. A publisher holds up to twice as many, so that a burst of this size always fits.
    /// If the queue to a subscriber is full, ZeroMQ drops the record for that subscriber (contract §4).
    pub published_records_max: u16,
    /// The most records that the engine holds for each lane while the host is paused (contract §9). Default
    /// 10,000, 1 to 1,000,000.
    ///
    /// Only records of peers without flow control count. When a lane reaches this number, the engine stops
    /// reading the lane. The engine then reads no ACKs from the peers on this lane, and answers none of their
    /// probes. So the peers on this lane are lost after 15 s of watched time, as `NoAnswerPaused` (contract
    /// §3).
    pub pause_records_max: u32,
    /// The most bytes of record content that the engine holds for each lane while the host is paused. The
    /// record that reaches the limit is still held. Default 64 MiB, 64 KiB to 4 GiB. Each frame takes some 64
    /// bytes of memory besides its content. So many small parts take more memory than this limit counts.
    pub pause_bytes_max: u64,
    /// The most entries in each of the lists `intents`, `nodes`, `connections` and `sources` of a
    /// [`Snapshot`](crate::Snapshot) (contract §9). `left_out` counts the rest. Default 10,000, 1 to 1,000,000.
    pub snapshot_entries_max: u32,
    /// The number of connections at which the engine accepts no more (`resourceLimit`). Default 10,000, 1 to
    /// 1,000,000. It counts the connections of all topologies together. Connections that this host dials
    /// count, but the engine never refuses to dial. An accepted connection counts until it has physically
    /// closed. If the network drops packets without an error, that takes some 15 minutes. So allow for twice
    /// the number of peers. Each mesh node of this host counts as one connection, because it can send to
    /// itself. Its link to another node counts as two, one for each lane.
    ///
    /// On the direct transport, an accepted connection counts only until the engine ends it, and each socket takes one
    /// file descriptor. File descriptors on libzmq:
    /// * An accepted connection takes 1.
    /// * Each lane that listens or was dialled takes 7. A mesh pair has two lanes.
    /// * Each context of 300 lanes takes 8.
    /// * The engine takes 2.
    ///
    /// Memory of one connection:
    /// * The engine's own data takes about 1 KiB.
    /// * The peer's admission takes some 100 bytes, at most 1 MiB.
    /// * In a mesh, each channel that the peer serves takes some 250 bytes. A peer serves at most
    ///   [`SERVES_MAX`](crate::SERVES_MAX) channels.
    /// * ZeroMQ needs further memory for its sockets.
    pub connections_max: u32,
    /// The most requests of this host that may wait for their replies at once. Default 65,536, 1 to
    /// 16,777,216. Each takes some 40 bytes.
    pub requests_max: u32,
    /// The most requests of peers that may wait for this host's reply at once. Default 65,536, 1 to
    /// 16,777,216. Each takes some 40 bytes.
    ///
    /// A peer may have at most one place for every three that stay free. So a single peer gets at most a
    /// quarter of all places, because three quarters must stay free. Each further peer gets at most a quarter
    /// of the rest. The engine answers a request above that limit with `CapacityExceeded`.
    pub replies_max: u32,
    /// The longest wait between two attempts to connect to the same endpoint (contract §6). Default 5 s, 100 ms to
    /// 60 s.
    ///
    /// The first wait after a loss is 100 to 200 ms. Further waits double up to this value. When a node
    /// returns, all its peers are connected again within this time plus the time that connecting takes. This
    /// takes up to 5 s longer if packets to the absent node vanished without an error.
    ///
    /// After an orderly end of the peer, a successor is likely. So for a minute no wait exceeds a tenth of this value,
    /// or 100 ms if that is more.
    ///
    /// A larger value spreads the attempts of many clients. In a long outage, each client tries once in every
    /// period of this length, at a random point of the period. With the default, a fifth of the clients try
    /// in any one second. A smaller value finds peers sooner.
    pub retry_wait_max: Duration,
    /// The seed for the jitter of retries and for the first pick of a member. The same seed repeats a run.
    /// Default: none, and each engine draws its own.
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

    pub(crate) fn caps(&self) -> Caps {
        Caps { bytes: self.share_bytes_max, time: self.share_time_max, turn_time: self.receiving_time_max }
    }
}

/// How an engine moves the bytes of its ZeroMQ topologies. Both transports speak the same wire, so each end chooses for
/// itself. [`EngineBuilder::transport`](crate::EngineBuilder::transport) sets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub enum Transport {
    /// The library libzmq, with two threads of its own. They go on connecting, writing and reading while the host does
    /// not turn. Only this transport can use keys.
    #[default]
    Libzmq,
    /// The engine's own sockets, without a thread. It is faster, needs less memory, and can close an accepted
    /// connection. Bytes move only in turns and calls. Only this transport can use TLS.
    Direct,
}

/// The settings of [`EngineBuilder`](crate::EngineBuilder), which documents them.
#[derive(Debug, Clone)]
pub(crate) struct Tuning {
    pub(crate) transport: Transport,
    pub(crate) deferred_flush: bool,
    pub(crate) flow_control: bool,
    pub(crate) window_bytes_max: Option<u32>,
    pub(crate) window_budget_bytes: u64,
    pub(crate) spin_time_max: Duration,
    pub(crate) tls_time_max: Duration,
    pub(crate) tls: Option<Tls>,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            transport: Transport::default(),
            deferred_flush: false,
            flow_control: true,
            window_bytes_max: None,
            window_budget_bytes: 256 << 20,
            spin_time_max: Duration::ZERO,
            tls_time_max: Duration::from_millis(2),
            tls: None,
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
        bound("window_budget_bytes", self.window_budget_bytes, 0..=1 << 40)
    }

    /// Returns the ceiling of a lane's window. `own` is the setting of its registration.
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
