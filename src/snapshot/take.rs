//! Fills a snapshot: one pass over each list of the engine. The memory of an earlier snapshot is reused.

use std::sync::Arc;
use std::time::Duration;

use super::{
    Capped, ConnectionStatus, Degraded, FlowStatus, IntentStatus, LastFailure, LeftOut, ListenerStatus,
    LossStatus, MeshStatus, NodeStatus, RegistryStatus, RoundTrip, RouteState, Snapshot, SourceStatus,
    StallStatus, Tally, TopologyState, TopologyStatus, Volume,
};
use crate::clock::Watch;
use crate::clock::{ClockTime, Stall};
use crate::fanout::PublisherInfo;
use crate::flow::Delivery;
use crate::liveness::Liveness;
use crate::liveness::Standing;
use crate::name::TopologyName;
use crate::registration::mesh::dialler;
use crate::rotation;
use crate::state::Core;
use crate::state::connection::ending::End;
use crate::state::connection::phase::Phase;
use crate::state::connection::{Connection, Side};
use crate::state::dial::intents::{Intent, IntentPhase, Outage};
use crate::state::events::Loss;
use crate::state::ids::TopologyIx;
use crate::state::peer::Peer;
use crate::state::stats::traffic::Measured;
use crate::state::table::Table;
use crate::state::topology::{Topology, TopologyEnd};
use crate::wire::AdmissionBody;
use crate::wire::{HostState, Lane};

impl Snapshot {
    /// Copies the engine's present state. The lists `intents`, `nodes`, `connections` and `sources` get at
    /// most `limit` entries each.
    pub(crate) fn take(&mut self, core: &Core, limit: usize) {
        self.take_with(core, limit, |_, _| {});
    }

    /// Copies the engine's present state, and passes each connection to `visit`, with the position of its topology in the list.
    pub(crate) fn take_with(&mut self, core: &Core, limit: usize, visit: impl FnMut(usize, &Connection)) {
        let watch = &core.watch;
        let now = watch.moment().now;
        self.host = core.host.state;
        self.leaves_within = core.host.leaving.map(|leaving| leaving.until.since(now));
        self.pressure = core.host.pressure;
        self.calls_waiting = core.stats.calls_waiting;
        (self.stalls, self.unwatched, self.longest_gap) =
            (watch.stalls(), watch.unwatched(), watch.longest_gap());
        self.silent = core.table.silent() + core.io.silent();
        self.descriptors_exhausted_for =
            core.file_descriptors.exhausted_since().map(|since| now.since(since));
        (self.requests, self.replies, self.contexts) =
            (core.unfinished().requests, core.unfinished().replies, core.io.contexts());
        (self.counters, self.window_budget_free) = (core.stats.counters, core.receiving.budget.free());
        self.counters.published_dropped = core.io.dropped();
        self.counters.published_replaced = core.io.shared.replaced;
        self.shared_memory_bytes = core.io.shared.memory_budget.used_bytes();
        self.left_out = LeftOut::default();
        refill(&mut self.last_stalls, watch.recent_stalls().map(|stall| stall_status(stall, now)));
        refill(&mut self.losses, core.stats.losses.iter().rev().map(|loss| loss_status(loss, now)));
        let each = || core.topologies.iter().map(|(_, topology)| topology);
        refill(&mut self.servers, each().filter_map(server_status));
        refill(&mut self.publishers, each().flat_map(publisher_endpoints));
        refill(&mut self.registries, each().filter_map(|topology| registry_status(core, topology)));
        self.take_meshes(core, limit);
        self.begin_topologies(core);
        self.take_intents(core, limit);
        self.take_connections(core, limit, visit);
        self.finish_topologies(core);
        self.take_sessions(core, limit);
        self.take_subscribers(core, limit);
    }

    fn take_meshes(&mut self, core: &Core, limit: usize) {
        let mut filled = 0;
        for (_, topology) in core.topologies.iter() {
            let (TopologyName::RouteMesh(mesh), TopologyEnd::Mesh(node)) = (&topology.name, &topology.end)
            else {
                continue;
            };
            if filled == self.meshes.len() {
                self.meshes.push(MeshStatus {
                    mesh: mesh.clone(),
                    bound: None,
                    nodes: Vec::new(),
                    channels: Vec::new(),
                });
            }
            let status = &mut self.meshes[filled];
            filled += 1;
            status.mesh.clone_from(mesh);
            status.bound = node.listening.as_ref().map(|listening| listening.bound.clone());
            status.channels.clear();
            status.channels.extend(
                topology.body.iter().flat_map(AdmissionBody::channels).map(|(channel, _)| channel.clone()),
            );
            status.nodes.clear();
            let others = node.members.iter().filter(|(_, connection, _)| *connection != Some(node.loopback));
            for (rid, connection, descriptor) in others {
                if status.nodes.len() == limit {
                    self.left_out.nodes += 1;
                    continue;
                }
                status.nodes.push(NodeStatus {
                    rid: rid.clone(),
                    is_ready: connection.and_then(|it| core.table.get(it)).is_some_and(Connection::is_in_use),
                    dialler: descriptor.map(|descriptor| dialler(topology, descriptor)),
                });
            }
        }
        self.meshes.truncate(filled);
    }

    fn begin_topologies(&mut self, core: &Core) {
        self.topologies.clear();
        self.tallies.clear();
        for (index, topology) in core.topologies.iter() {
            let Some(registration) = topology.registration() else { continue };
            self.tallies.push(Tally { index, has_failed: false });
            self.topologies.push(TopologyStatus {
                registration,
                state: TopologyState::Ready,
                ready: if let TopologyEnd::Publisher { state, .. } = &topology.end {
                    state.subscribers
                } else {
                    0
                },
                late: 0,
                not_connected: 0,
                not_required: 0,
                pressure: topology.pressure,
                dropped: None,
            });
        }
    }

    /// Returns the position of a topology in the list; `None` for a topology that was unregistered.
    pub(super) fn place_of(&self, topology: TopologyIx) -> Option<usize> {
        self.tallies.binary_search_by_key(&topology, |tally| tally.index).ok()
    }

    /// Returns the list entry and the tally of a topology.
    fn topology(&mut self, index: TopologyIx) -> Option<(&mut TopologyStatus, &mut Tally)> {
        let at = self.place_of(index)?;
        Some((&mut self.topologies[at], &mut self.tallies[at]))
    }

    fn take_intents(&mut self, core: &Core, limit: usize) {
        self.intents.clear();
        for (_, intent) in core.table.intents().filter(|(_, intent)| intent.phase != IntentPhase::Retired) {
            let state = intent_state(&core.table, intent);
            if let Some((topology, tally)) = self.topology(intent.topology) {
                let is_covered = matches!(intent.phase, IntentPhase::Covered { .. });
                if intent.phase == IntentPhase::NotRequired || is_covered && state == RouteState::Ready {
                    topology.not_required += 1;
                } else if state != RouteState::Ready {
                    topology.not_connected += 1;
                    // An intent that another connection covers has given up its own dial. That is no failure.
                    let has_ended = !is_covered && intent.last_end.is_some();
                    let has_been_ready = intent.was_ready || state == RouteState::Reconnecting;
                    tally.has_failed |= has_ended || has_been_ready || intent.outage.attempts > 0;
                }
            }
            if self.intents.len() == limit {
                self.left_out.intents += 1;
            } else {
                self.intents.push(intent_status(core, intent, state));
            }
        }
    }

    /// Lists and counts all connections in one pass over the table.
    fn take_connections(&mut self, core: &Core, limit: usize, mut visit: impl FnMut(usize, &Connection)) {
        self.sources.clear();
        (self.fenced_open, self.unadmitted) = (0, 0);
        let mut listed = 0;
        for (_, connection) in core.table.iter() {
            let place = self.place_of(connection.topology).inspect(|place| visit(*place, connection));
            self.fenced_open += usize::from(connection.is_fenced());
            self.unadmitted += usize::from(is_unadmitted(connection));
            let Some(state) = state_of(connection) else { continue };
            if matches!(connection.side, Side::Loopback) {
                continue;
            }
            let standing = standing(&core.liveness, &core.watch, connection);
            if state == RouteState::Ready
                && connection.lane == Lane::Application
                && let Some(topology) = place.map(|place| &mut self.topologies[place])
            {
                topology.ready += 1;
                topology.late += usize::from(standing.is_some_and(Standing::is_late));
            }
            if let Some(source) = connection.source() {
                if self.sources.len() == limit {
                    self.left_out.sources += 1;
                } else {
                    self.sources.push(source_status(core, connection, source, state));
                }
            } else if let Some(peer) = &connection.peer {
                if listed == limit {
                    self.left_out.connections += 1;
                } else {
                    entry(&mut self.connections, listed, peer).describe(core, connection, state, standing);
                    listed += 1;
                }
            }
        }
        self.connections.truncate(listed);
    }

    /// Sets the state of each topology from its tally.
    fn finish_topologies(&mut self, core: &Core) {
        for (status, tally) in self.topologies.iter_mut().zip(&self.tallies) {
            let registry = core.topologies.get(tally.index).registry.as_ref();
            let is_unreadable = registry.is_some_and(|registry| registry.unavailable.is_some());
            status.state = match core.state_in(tally.index) {
                HostState::Stopped => TopologyState::Stopped,
                HostState::Relocating | HostState::Draining => TopologyState::Stopping,
                // A subscriber announces no state.
                _ if core.topologies.get(tally.index).drain.is_some() && core.host.state.admits() => {
                    TopologyState::Stopping
                }
                HostState::Error => TopologyState::Degraded(Degraded::HostError),
                HostState::Serving if self.descriptors_exhausted_for.is_some() => {
                    TopologyState::Degraded(Degraded::DescriptorsExhausted)
                }
                HostState::Serving if is_unreadable => TopologyState::Degraded(Degraded::RegistryUnavailable),
                HostState::Serving if status.not_connected == 0 => TopologyState::Ready,
                HostState::Serving if tally.has_failed => TopologyState::Degraded(Degraded::NotConnected),
                HostState::Preparing | HostState::Serving => TopologyState::Starting,
            };
        }
    }
}

/// Replaces the content of a list and keeps its memory.
fn refill<T>(list: &mut Vec<T>, items: impl Iterator<Item = T>) {
    list.clear();
    list.extend(items);
}

fn stall_status(stall: Stall, now: ClockTime) -> StallStatus {
    StallStatus { ago: now.since(stall.until), unwatched: stall.unwatched }
}

fn loss_status(loss: &Loss, now: ClockTime) -> LossStatus {
    LossStatus { whom: loss.whom.clone(), reason: loss.reason, ago: now.since(loss.at) }
}

fn server_status(topology: &Topology) -> Option<ListenerStatus> {
    let TopologyEnd::Server { bound, .. } = &topology.end else { return None };
    Some(ListenerStatus { topology: topology.name.clone(), bound: bound.clone() })
}

fn publisher_endpoints(topology: &Topology) -> impl Iterator<Item = ListenerStatus> {
    let all = if let TopologyEnd::Publisher { bound, .. } = &topology.end { &bound[..] } else { &[] };
    all.iter().map(|bound| ListenerStatus { topology: topology.name.clone(), bound: bound.clone() })
}

fn intent_state(table: &Table, intent: &Intent) -> RouteState {
    let on_its_way = if intent.was_ready { RouteState::Reconnecting } else { RouteState::Connecting };
    match intent.phase {
        IntentPhase::NotRequired => RouteState::NotRequired,
        IntentPhase::Off | IntentPhase::Retired => RouteState::Configured,
        IntentPhase::Waiting { .. } if intent.last_end.is_none() && !intent.was_ready => {
            RouteState::Configured
        }
        IntentPhase::Waiting { .. } => on_its_way,
        IntentPhase::Connected { connection } | IntentPhase::Covered { connection } => {
            match table.get(connection) {
                Some(connection) if connection.is_in_use() => RouteState::Ready,
                Some(connection) if connection.awaits_readiness() => RouteState::Admitted,
                Some(connection) if connection.ready_at.is_some() => RouteState::Reconnecting,
                _ => on_its_way,
            }
        }
    }
}

impl IntentStatus {
    pub(crate) fn all(core: &Core) -> impl Iterator<Item = Self> {
        let wanted = core.table.intents().filter(|(_, intent)| intent.phase != IntentPhase::Retired);
        wanted.map(|(_, intent)| intent_status(core, intent, intent_state(&core.table, intent)))
    }
}

fn intent_status(core: &Core, intent: &Intent, state: RouteState) -> IntentStatus {
    let now = core.watch.moment().now;
    let connection = match intent.phase {
        IntentPhase::Connected { connection } | IntentPhase::Covered { connection } => {
            core.table.get(connection)
        }
        _ => None,
    };
    let last_failure = intent.last_end.and_then(|end| match end {
        End::Failed(failure) => Some(LastFailure::Failed(failure)),
        End::Lost(reason) => Some(LastFailure::Lost(reason)),
        End::Unadmitted => None,
    });
    // An intent can also be ready through the connection of another intent or of the peer's own dial. Its own
    // failures then no longer count.
    let outage = if state == RouteState::Ready { &Outage::default() } else { &intent.outage };
    IntentStatus {
        topology: core.topologies.get(intent.topology).name.clone(),
        endpoint: intent.endpoint.clone(),
        state,
        attempts_failed: outage.attempts,
        failing_for: outage.since.map(|since| now.since(since)),
        next_attempt: match intent.phase {
            IntentPhase::Waiting { retry, .. } => Some(retry.since(now)),
            _ => None,
        },
        last_failure,
        last_failure_ago: last_failure.map(|_| now.since(intent.last_end_at)),
        is_connected: connection.is_some_and(|it| it.phase() != Phase::Dialling && !it.has_ended()),
        has_open_calls: connection.is_some_and(|it| {
            core.requests.count(it.id.index().number()) > 0
                || it.has_credit() && it.ledger.delivery().pending > 0
        }),
        host_state: connection.filter(|it| it.stands() && it.peer.is_some()).map(|it| it.peer_state),
    }
}

fn registry_status(core: &Core, topology: &Topology) -> Option<RegistryStatus> {
    let registry = topology.registry.as_ref()?;
    let now = core.clock_now();
    Some(RegistryStatus {
        topology: topology.name.clone(),
        revision: registry.revision(),
        age: registry.taken.map(|taken| now.since(taken)),
        unavailable_for: registry.unavailable.map(|since| now.since(since)),
        failed_reads: registry.failed_reads,
    })
}

/// Returns the list entry at position `at`, the first free one. An entry of the same peer keeps its `Arc`:
/// changing reference counts would cost more than all the rest.
fn entry<'a>(list: &'a mut Vec<ConnectionStatus>, at: usize, peer: &Arc<Peer>) -> &'a mut ConnectionStatus {
    if at == list.len() {
        list.push(ConnectionStatus::of(peer.clone()));
    }
    let entry = &mut list[at];
    if !Arc::ptr_eq(&entry.peer, peer) {
        entry.peer = peer.clone();
    }
    entry
}

impl ConnectionStatus {
    /// Creates an entry that has only its peer.
    fn of(peer: Arc<Peer>) -> Self {
        Self {
            peer,
            state: RouteState::Admitted,
            host_state: HostState::Serving,
            last_received: None,
            ready_for: None,
            deadline_left: None,
            asks: 0,
            asked_ago: None,
            round_trip: None,
            received: Volume::default(),
            sent: Volume::default(),
            queue_full: 0,
            held: 0,
            capped: Capped::default(),
            is_paused: false,
            has_flow_control: false,
            flow: FlowStatus::default(),
            blocked: Duration::ZERO,
            delivery: Delivery::default(),
            unhandled: 0,
            has_waiting_successor: false,
            has_shared_memory: false,
        }
    }

    /// Fills in all fields except the peer.
    fn describe(
        &mut self,
        core: &Core,
        connection: &Connection,
        state: RouteState,
        standing: Option<Standing>,
    ) {
        let now = core.watch.moment().now;
        let (counted, sent) = core.carried(connection);
        let trips = &connection.round_trips;
        self.state = state;
        self.host_state = connection.peer_state;
        self.last_received = last_received(&core.watch, connection);
        self.ready_for = ready_for(&core.watch, connection);
        self.deadline_left = standing.map(|standing| standing.left);
        self.asks = standing.map_or(0, |standing| standing.asks);
        self.asked_ago = trips.asked_at().map(|at| now.since(at));
        self.round_trip =
            trips.measured.map(|Measured { last, smoothed, worst }| RoundTrip { last, smoothed, worst });
        self.received = Volume { records: counted.served, bytes: counted.bytes };
        self.sent = Volume { records: sent.records, bytes: sent.bytes };
        self.queue_full = sent.queue_full;
        self.held = counted.held;
        self.capped = capped(counted);
        self.is_paused =
            connection.is_paused || core.topologies.get(connection.topology).paused_for.is_some();
        self.has_flow_control = connection.has_credit();
        self.flow = FlowStatus::default();
        for lane in core.table.pair(connection.id.index()).filter_map(|lane| core.table.get(lane)) {
            self.flow.add(lane);
        }
        self.has_shared_memory = has_shared_memory(core, connection);
        self.blocked = sent.blocked;
        self.delivery = connection.ledger.delivery();
        self.unhandled = core.unhandled(connection.id.index());
        let hello = connection.waiting_hello.and_then(|id| core.table.find(id));
        self.has_waiting_successor = hello.is_some_and(|it| it.phase() == Phase::AwaitingReplacement)
            || connection.remains().awaited_by.is_some();
    }
}

impl FlowStatus {
    pub(crate) fn add(&mut self, lane: &Connection) {
        self.queued += lane.queue.bytes();
        if let Some(credit) = lane.queue.credit().filter(|_| lane.may_bring_work()) {
            self.send_window += credit.window();
            self.in_flight += credit.in_flight();
            self.receive_window += lane.window.size();
            self.unhandled += lane.window.held();
            self.limited_by = self.limited_by.or(lane.window.is_limited.then_some("window_bytes_max"));
        }
    }
}

fn source_status(
    core: &Core,
    connection: &Connection,
    source: &Arc<PublisherInfo>,
    state: RouteState,
) -> SourceStatus {
    let counted = core.rotation.counters(connection.account).unwrap_or_default();
    let standing = standing(&core.liveness, &core.watch, connection);
    SourceStatus {
        source: source.clone(),
        state,
        last_received: last_received(&core.watch, connection),
        ready_for: ready_for(&core.watch, connection),
        deadline_left: standing.map(|standing| standing.left),
        received: Volume { records: counted.served, bytes: counted.bytes },
        capped: capped(counted),
        has_shared_memory: has_shared_memory(core, connection),
    }
}

/// Returns whether all lanes of a connection have rings.
fn has_shared_memory(core: &Core, connection: &Connection) -> bool {
    let has_rings = |lane| {
        let socket = core.table.socket(core.table.get(lane)?.socket)?;
        Some(core.io.has_rings(socket.id))
    };
    connection.is_ipc && core.table.pair(connection.id.index()).all(|lane| has_rings(lane) == Some(true))
}

fn standing(liveness: &Liveness, watch: &Watch, connection: &Connection) -> Option<Standing> {
    liveness.standing(connection.check?, &watch.moment())
}

fn ready_for(watch: &Watch, connection: &Connection) -> Option<Duration> {
    let now = watch.moment().now;
    connection.ready_at.map(|at| now.since(at))
}

fn is_unadmitted(connection: &Connection) -> bool {
    let is_accepted = connection.is_accepted();
    is_accepted
        && matches!(
            connection.phase(),
            Phase::AwaitingHello | Phase::AwaitingReplacement | Phase::AwaitingCompletion
        )
}

fn state_of(connection: &Connection) -> Option<RouteState> {
    match connection.phase() {
        Phase::Ready if connection.is_in_use() => Some(RouteState::Ready),
        Phase::Admitted { .. } => Some(RouteState::Admitted),
        _ if connection.may_deliver() => Some(RouteState::Reconnecting),
        _ => None,
    }
}

fn last_received(watch: &Watch, connection: &Connection) -> Option<Duration> {
    let now = watch.moment().now;
    connection.last_received.map(|at| now.since(at))
}

fn capped(counters: rotation::AccountCounters) -> Capped {
    Capped {
        by_records: counters.capped_by_records,
        by_bytes: counters.capped_by_bytes,
        by_time: counters.capped_by_time,
    }
}
