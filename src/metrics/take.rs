//! Collects the metrics: a snapshot without long lists, whose pass over all connections also sums their traffic.

use super::Metrics;
use crate::snapshot::FlowStatus;
use crate::state::Core;

impl Metrics {
    /// Replaces all values with the engine's present ones.
    pub(crate) fn take(&mut self, core: &Core) {
        self.turns = core.stats.turns;
        self.ring_connections = core.io.ring_connections() as u64;
        self.totals.clear();
        self.totals.extend(core.topologies.iter().map(|(_, topology)| topology.totals.clone()));
        self.flows.clear();
        self.flows.resize(self.totals.len(), FlowStatus::default());
        self.snapshot.take_with(core, 0, |place, connection| {
            let totals = &mut self.totals[place];
            totals.received.add(&core.rotation.counters(connection.account).unwrap_or_default());
            totals.sent.add(&connection.sent, core.watch.moment().now);
            self.flows[place].add(connection);
        });
    }
}
