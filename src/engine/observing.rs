//! The calls that show an engine to its operator. They change nothing.

use super::Engine;
use crate::config::Transport;
use crate::metrics::Metrics;
use crate::name::ChannelName;
use crate::snapshot::{IntentStatus, Reach, Snapshot, Sockets};

/// # Snapshots and metrics
impl Engine {
    /// Returns the engine's present state: which peers are ready, how much watched time each has until its verdict, why
    /// the last peers were lost, and when the host itself was late. Print it for a readable report.
    pub fn snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::default();
        self.snapshot_into(&mut snapshot);
        snapshot
    }

    /// Writes what the engine knows now into an existing snapshot. This reuses the snapshot's memory, and
    /// allocates only if there is more to write than before.
    ///
    /// ```
    /// # let mut engine = wakeful::EngineBuilder::new().build()?;
    /// let mut snapshot = wakeful::Snapshot::default();
    /// engine.snapshot_into(&mut snapshot);
    /// println!("{snapshot}");
    /// # Ok::<(), wakeful::StartError>(())
    /// ```
    pub fn snapshot_into(&self, snapshot: &mut Snapshot) {
        snapshot.take(&self.core, self.core.config.snapshot_entries_max as usize);
    }

    /// Returns the [counters, gauges and histograms](crate::manual::observability#all-metrics) of the engine and of
    /// each registration. None describes a single peer. Print the result for OpenMetrics text.
    pub fn metrics(&self) -> Metrics {
        let mut metrics = Metrics::default();
        self.metrics_into(&mut metrics);
        metrics
    }

    /// Writes the metrics into an existing value. This reuses its memory, and allocates only if there is more
    /// to write than before.
    pub fn metrics_into(&self, metrics: &mut Metrics) {
        metrics.take(&self.core);
    }

    /// Returns the state of each *intent*: an endpoint that the engine keeps dialling. Unlike [`Snapshot::intents`],
    /// this has no limit on their number, and allocates nothing.
    pub fn intents(&self) -> impl Iterator<Item = IntentStatus> {
        IntentStatus::all(&self.core)
    }

    /// Returns how many subscribers a record of this topic would reach now. Returns `None` if this engine has no
    /// publisher of the channel, or uses libzmq, which does not show its subscribers. This walks all subscribers.
    pub fn reach(&self, channel: &ChannelName, topic: &[u8]) -> Option<Reach> {
        Reach::of(&self.core, channel, topic)
    }

    /// Returns how many sockets are left. They close in turns, also after the engine has stopped. No turn is due then,
    /// so a host with its own poller needs a time-out while it waits for them. Dropping the engine closes them, too.
    /// After a drain, a publisher on the direct transport has none left.
    pub fn sockets(&self) -> Sockets {
        Sockets::of(&self.core)
    }

    /// Returns the transport that the engine was built with.
    pub fn transport(&self) -> Transport {
        self.core.config.transport
    }
}
