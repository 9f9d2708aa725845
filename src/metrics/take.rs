//! Collects the metrics: a snapshot without long lists, and one pass over the traffic of all connections.

use super::Metrics;
use crate::snapshot::FlowStatus;
use crate::state::Core;

impl Metrics {
    /// Replaces all values with the engine's present ones.
    pub(crate) fn take(&mut self, core: &Core) {
        self.snapshot.take(core, 0);
        self.turns = core.stats.turns;
        self.totals.clear();
        self.totals.extend(core.topologies.iter().map(|(_, topology)| topology.totals.clone()));
        self.flows.clear();
        self.flows.resize(self.totals.len(), FlowStatus::default());
        for (_, connection) in core.table.iter() {
            let Some(place) = self.snapshot.place_of(connection.topology) else { continue };
            let totals = &mut self.totals[place];
            totals.received.add(&core.rotation.counters(connection.account).unwrap_or_default());
            totals.sent.add(&connection.sent, core.watch.moment().now);
            self.flows[place].add(connection);
        }
    }
}
