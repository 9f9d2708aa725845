//! The whole state of one engine, except the host and the buffers of the running turn. This module holds data
//! and keeps its indexes consistent. It sends no record and decides nothing about a peer; `protocol` does.

pub(crate) mod connection;
pub(crate) mod dial;
pub(crate) mod events;
pub(crate) mod file_descriptors;
pub(crate) mod ids;
pub(crate) mod leavers;
pub(crate) mod peer;
pub(crate) mod session_view;
pub(crate) mod sessions;
pub(crate) mod stats;
pub(crate) mod table;
pub(crate) mod timers;
pub(crate) mod topology;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use crate::clock::{Clock, ClockTime, Watch};
use crate::collections::histogram::Histogram;
use crate::collections::slots::EngineNumber;
use crate::config::{Config, Tuning};
use crate::flow::{Budget, Delivery, Ledger};
use crate::io::{Inbound, Io, Linger, Records};
use crate::liveness::Liveness;
use crate::logs::{self, About, Level, Logs};
use crate::requests::incoming::Replies;
use crate::requests::outgoing::{RequestId, Requests};
use crate::rng::{Draws, random};
use crate::rotation::{AccountCounters, Rotation};
use crate::tls::PeerCertificate;
use crate::wire::{AdmissionBody, HostState};
use connection::Connection;
use connection::loopback::Loopback;
use connection::phase::Phase;
use connection::sending::Sending;
use dial::backoff::Backoff;
use dial::descriptor::Wanted;
use dial::intents::{Intent, IntentPhase, Outage};
use events::{Counters, HostEvent, LOSSES_KEPT, Loss, Pressure, Unanswered, Unfinished, Whom};
use file_descriptors::FileDescriptors;
use ids::{ConnectionIx, IntentIx, LaneIx, TopologyIx};
use leavers::Leavers;
use peer::{ConnectionId, LostReason, Peer};
use sessions::Sessions;
use stats::log_text::{self, Carried};
use stats::traffic::Sent;
use table::{Attached, LaneEntry, Table, Traffic};
use timers::Timers;
use topology::{Topologies, Topology};

/// A host that relocates or drains with a deadline.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Leaving {
    /// The latest time at which the host stops.
    pub(crate) until: ClockTime,
    /// When the host last had to refuse new work, or began to leave.
    pub(crate) quiet_since: ClockTime,
}

/// Whether the host has prepared its handlers. No connection becomes ready before that, whatever state the
/// host enters meanwhile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Handlers {
    /// The host has called `prepare`, and not `resume` since then.
    Unprepared,
    /// The host has called `resume` since the last turn. The next turn makes the connections ready that
    /// waited for that call.
    JustPrepared,
    Prepared,
}

/// The whole state of one engine, except the host and the buffers of the running turn.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) config: Config,
    pub(crate) tuning: Tuning,
    pub(crate) clock: Clock,
    pub(crate) watch: Watch,
    pub(crate) io: Io,
    pub(crate) liveness: Liveness,
    pub(crate) rotation: Rotation<Inbound>,
    pub(crate) table: Table,
    pub(crate) topologies: Topologies,
    pub(crate) requests: Requests,
    pub(crate) replies: Replies,
    pub(crate) timers: Timers,
    pub(crate) host_state: HostState,
    pub(crate) handlers: Handlers,
    /// Set while the host relocates or drains with a deadline.
    pub(crate) leaving: Option<Leaving>,
    pub(crate) pressure: Pressure,
    pub(crate) counters: Counters,
    /// The last losses, the newest at the back.
    pub(crate) losses: VecDeque<Loss>,
    /// The durations of all turns.
    pub(crate) turns: Histogram,
    pub(crate) file_descriptors: FileDescriptors,
    pub(crate) sending: Sending,
    pub(crate) budget: Budget,
    pub(crate) sessions: Sessions,
    /// The record being read, and spare buffers. The reader takes them out meanwhile.
    pub(crate) records: Records,
    pub(crate) leavers: Leavers,
    /// Registrations that the host drains, until it has heard that they are done.
    pub(crate) draining: Vec<TopologyIx>,
    /// Topologies that have stopped, with the listening lanes that close after their last parting.
    pub(crate) stopping: Vec<(TopologyIx, [Option<LaneIx>; 2])>,
    /// What the host had left undone at its stop, until it gets `Event::Stopped`.
    pub(crate) undone: Option<Unfinished>,
    /// Ended connections whose last records are still being read.
    pub(crate) half_closed: Vec<ConnectionIx>,
    /// Ended connections that the sweep has not closed yet.
    pub(crate) closing: VecDeque<ConnectionIx>,
    /// The start of the current one-second window, and the rejects sent in it to clients without a place in the
    /// table. The number of these rejects is limited. All such clients share the limit, because they have no
    /// state of their own.
    pub(crate) unplaced_rejects: (ClockTime, u32),
    pub(crate) logs: Logs,
    /// The due time of the next turn, as last reported to the host.
    pub(crate) reported_due: Option<ClockTime>,
    /// The engine expects the next turn by this time. Only a much later turn can be a stall.
    pub(crate) wanted_at: Option<ClockTime>,
    /// Whether verdicts are left for the next turn, because one turn gives only a limited number.
    pub(crate) verdicts_left: bool,
    /// Events that the host has not received yet.
    pub(crate) events: VecDeque<HostEvent>,
    /// Records that mesh nodes of this engine sent to themselves.
    pub(crate) loopback: Loopback,
    /// The peer of the last record that the host received. [`Core::peer_of`] reuses this `Arc`.
    pub(crate) last_peer: Option<Arc<Peer>>,
    /// The buffer for the head of the record that is being sent.
    pub(crate) head: Vec<u8>,
    /// The place at which each selection begins.
    pub(crate) first_pick: u64,
    draws: Draws,
}

impl Core {
    pub(crate) fn new(config: Config, tuning: Tuning, clock: Clock, watch: Watch, io: Io) -> Self {
        let (requests_max, replies_max, seed) =
            (config.requests_max, config.replies_max, config.seed.unwrap_or_else(random));
        let (engine, now) = (EngineNumber::next(), watch.moment().now);
        Self {
            clock,
            watch,
            io,
            liveness: Liveness::new(),
            rotation: Rotation::new(config.caps()),
            table: Table::new(engine),
            topologies: Topologies::default(),
            requests: Requests::new(requests_max, engine),
            replies: Replies::new(replies_max, engine),
            timers: Timers::default(),
            host_state: HostState::Serving,
            handlers: Handlers::Prepared,
            leaving: None,
            pressure: Pressure::Running,
            counters: Counters::default(),
            losses: VecDeque::with_capacity(LOSSES_KEPT),
            turns: Histogram::default(),
            file_descriptors: FileDescriptors::new(now),
            sending: Sending::default(),
            budget: Budget::new(tuning.window_budget_bytes),
            records: Records::default(),
            sessions: Sessions::new(&config),
            leavers: Leavers::default(),
            draining: Vec::new(),
            stopping: Vec::new(),
            undone: None,
            half_closed: Vec::new(),
            closing: VecDeque::new(),
            unplaced_rejects: (now, 0),
            logs: Logs::new(now),
            reported_due: None,
            wanted_at: None,
            verdicts_left: false,
            events: VecDeque::new(),
            loopback: Loopback::default(),
            last_peer: None,
            head: Vec::new(),
            first_pick: Draws::new(!seed).next(),
            draws: Draws::new(seed),
            tuning,
            config,
        }
    }

    /// Returns the next number of this engine's seeded sequence.
    pub(crate) fn draw(&mut self) -> u64 {
        self.draws.next()
    }

    /// Returns the peer of a connection.
    ///
    /// Most records come from the same peer as the record before. Moving that peer's `Arc` out of `last_peer`
    /// avoids a reference count.
    #[inline]
    pub(crate) fn peer_of(&mut self, index: ConnectionIx) -> Option<Arc<Peer>> {
        let peer = self.table.get(index)?.peer.as_ref()?;
        match self.last_peer.take() {
            Some(last_peer) if Arc::ptr_eq(&last_peer, peer) => Some(last_peer),
            _ => Some(peer.clone()),
        }
    }

    /// Counts the requests that this host has accepted or sent and that are not finished.
    pub(crate) fn unfinished(&self) -> Unfinished {
        Unfinished {
            replies: self.replies.len() + self.sessions.replies.len(),
            requests: self.requests.len() + self.sessions.requests.len(),
        }
    }

    /// Returns what is known of the messages on all connections whose end the host has not got.
    pub(crate) fn delivery(&self) -> Delivery {
        let open = self.table.iter().filter(|(_, connection)| connection.phase() != Phase::Fenced);
        open.fold(Delivery::default(), |sum, (_, connection)| sum.plus(connection.ledger.delivery()))
    }

    /// Returns the counts of a connection whose end the host has not got.
    pub(crate) fn ledger(&self, id: ConnectionId) -> Option<&Ledger> {
        self.table.find(id).filter(|connection| connection.phase() != Phase::Fenced).map(|it| &it.ledger)
    }

    /// Returns how many records of a connection, on both lanes of a pair, have not reached the host.
    pub(crate) fn unhandled(&self, index: ConnectionIx) -> u64 {
        self.table.pair(index).filter_map(|lane| self.table.get(lane)).map(|it| it.ledger.unhandled()).sum()
    }

    /// Returns the peer of a pending request.
    pub(crate) fn peer_of_request(&self, request: RequestId) -> Option<&Peer> {
        self.table.get(ConnectionIx::of_number(self.requests.place_of(request)?.0))?.peer.as_deref()
    }

    /// Returns the state of this host as the peers of a topology see it. An unregistered topology has stopped.
    pub(crate) fn state_in(&self, topology: TopologyIx) -> HostState {
        self.topologies.get(topology).body.as_ref().map_or(self.host_state, AdmissionBody::state)
    }

    /// Returns how long the last records of a lane may take to leave after an orderly close.
    pub(crate) fn orderly_linger(&self) -> Linger {
        match self.leaving {
            Some(Leaving { until, .. }) => Linger::For(until.since(self.clock_now())),
            None => Linger::Orderly,
        }
    }

    /// Returns how long the last records of a dialled connection may take to leave. They get time only if the host
    /// has closed the connection, or if the topology has stopped. Otherwise they are dropped.
    pub(crate) fn linger_of(&self, connection: &Connection) -> Linger {
        match self.state_in(connection.topology) {
            HostState::Stopped => self.orderly_linger(),
            _ => connection.linger,
        }
    }

    /// Returns the time of a call between turns: the present time or the last turn's time, whichever is
    /// later. The last turn's time can be later than the present time, because a host can set it.
    pub(crate) fn clock_now(&self) -> ClockTime {
        self.clock.now().as_clock().max(self.watch.moment().now)
    }

    /// Returns whether the host has paused a topology, alone or with all others.
    #[inline]
    pub(crate) fn is_paused(&self, topology: TopologyIx) -> bool {
        self.pressure == Pressure::Paused || self.topologies.get(topology).pressure == Pressure::Paused
    }

    /// Adds a lane. If the host is paused, the lane is paused before any peer can use it. A new registration has
    /// no pressure of its own yet, so it passes no `topology`.
    pub(crate) fn add_lane(&mut self, entry: LaneEntry, topology: Option<TopologyIx>) -> LaneIx {
        let is_paused = topology.map_or(self.pressure == Pressure::Paused, |it| self.is_paused(it));
        if is_paused && entry.traffic == Traffic::Application {
            self.rotation.pause(entry.key, self.config.pause_limits());
        }
        self.table.insert_lane(entry)
    }

    /// Adds a connection that has a socket.
    pub(crate) fn add_connection(&mut self, mut connection: Connection) -> ConnectionIx {
        if !self.io.queues_frames() {
            connection.queue.widen(self.config.queue_frames_max);
        }
        self.table.insert(connection)
    }

    /// Returns what the peer of a connection has shown under TLS.
    pub(crate) fn certificate(&self, connection: &Connection) -> Option<Arc<PeerCertificate>> {
        self.io.certificate(self.table.lane(connection.lane)?.id)
    }

    /// Returns the index for the next topology.
    pub(crate) fn next_topology(&self) -> TopologyIx {
        self.topologies.next(|index| !self.table.belongs_to(index))
    }

    /// Returns whether an intent must wait while the last connection of `earlier` is closing. This is so if
    /// both are the same intent. It is also so if both belong to the same channel or mesh, and that
    /// connection led to the endpoint or to the RID of the waiting intent.
    pub(crate) fn waits_for(&self, intent: IntentIx, earlier: IntentIx) -> bool {
        let (entry, before) = (self.table.intent(intent), self.table.intent(earlier));
        let leads_there = |(endpoint, expected): &Wanted| {
            endpoint.is_at(&entry.endpoint) || expected.rid.is_some() && expected.rid == entry.expected.rid
        };
        intent == earlier
            || before.dialled.as_ref().is_some_and(leads_there)
                && self.topologies.share_name(before.topology, entry.topology)
    }

    /// Returns whether an earlier connection to this intent's endpoint or RID is still closing. This includes
    /// the connections of all intents of the channel or mesh, even those from before the channel or mesh was
    /// unregistered and registered again.
    pub(crate) fn is_closing_where(&self, intent: IntentIx) -> bool {
        let leads_there = |of: IntentIx| self.waits_for(intent, of);
        let is_lane_closing = |lane: &LaneEntry| matches!(lane.attached, Attached::Closed { intent: Some(of) } if leads_there(of));
        let is_ending = |connection: &Connection| {
            matches!(connection.phase(), Phase::Closing(_)) && connection.intent().is_some_and(leads_there)
        };
        self.table.lanes().any(|(_, lane)| is_lane_closing(lane))
            || self.table.iter().any(|(_, connection)| is_ending(connection))
    }

    /// Adds a registered topology at the index that [`Core::next_topology`] returned.
    pub(crate) fn add_topology(&mut self, index: TopologyIx, topology: Topology) {
        self.log(
            About::Topology,
            Level::Info,
            format_args!("{}: {} registered", topology.name, topology.end.name()),
        );
        self.topologies.add(index, topology);
    }

    /// Adds intents. Their first attempts are due at once.
    pub(crate) fn add_intents(&mut self, topology: TopologyIx, wanted: Vec<Wanted>, is_described: bool) {
        let moment = self.watch.moment();
        let mut free = self.table.free_places().into_iter();
        for (endpoint, expected) in wanted {
            let backoff = Backoff::new(self.config.retry_wait_max, self.draw());
            let intent = Intent {
                topology,
                endpoint,
                dialled: None,
                expected,
                on_trial: None,
                backoff,
                phase: IntentPhase::waiting(moment.now, &moment),
                is_described,
                waiting_hello: None,
                last_end: None,
                last_end_at: moment.now,
                was_ready: false,
                outage: Outage::default(),
            };
            let index = self.table.add_intent(intent, free.next());
            self.timers.retry(moment.now, index);
        }
    }

    /// Counts and reports a request of this host that ended without an answer. `owner` is the number of the
    /// connection that the request was made on.
    pub(crate) fn end_unanswered(&mut self, request: RequestId, owner: u32, why: Unanswered) {
        if let Some(connection) = self.table.get(ConnectionIx::of_number(owner)) {
            self.topologies.get_mut(connection.topology).totals.completed.count(why.name());
        }
        self.tell(HostEvent::Ended { request, why });
    }

    /// Counts the end of an admitted connection, or of a ready publisher.
    pub(crate) fn count_lost(&mut self, connection: ConnectionIx, reason: LostReason) {
        self.counters.count(reason);
        if let Some(connection) = self.table.get(connection) {
            self.topologies.get_mut(connection.topology).totals.lost.count(reason.name());
        }
    }

    /// Queues an event for the host, and logs it at once.
    pub(crate) fn tell(&mut self, event: HostEvent) {
        if !logs::are_off() {
            log_text::log(&mut self.logs, &self.watch, &event, None);
        }
        self.events.push_back(event);
    }

    /// Queues the event for the end of a connection, and logs it with what the connection carried. The
    /// connection must still be in the table.
    pub(crate) fn tell_end(&mut self, connection: ConnectionIx, event: HostEvent) {
        if !logs::are_off() {
            let carried = self.carried_until_now(connection);
            log_text::log(&mut self.logs, &self.watch, &event, carried);
        }
        self.remember_loss(&event);
        self.events.push_back(event);
    }

    fn remember_loss(&mut self, event: &HostEvent) {
        let (whom, reason) = match event {
            HostEvent::Lost { peer, reason } => (Whom::Peer(peer.clone()), *reason),
            HostEvent::PublisherLost { source, reason } => (Whom::Publisher(source.clone()), *reason),
            _ => return,
        };
        if self.losses.len() == LOSSES_KEPT {
            self.losses.pop_front();
        }
        self.losses.push_back(Loss { whom, reason, at: self.watch.moment().now });
    }

    /// Returns what a connection carried; `None` if it was never ready.
    fn carried_until_now(&self, index: ConnectionIx) -> Option<Carried> {
        let connection = self.table.get(index)?;
        let (received, sent) = self.carried(connection);
        Some(Carried {
            ready_for: self.watch.moment().now.since(connection.ready_at?),
            received: received.served,
            sent: sent.records,
            round_trip: connection.round_trips.measured,
        })
    }

    /// Writes one line to the host's log. Use this for lines that a peer, an outsider or the host can cause
    /// again and again: the log limits their number.
    pub(crate) fn log(&mut self, about: About, level: Level, line: fmt::Arguments<'_>) {
        self.logs.line(self.watch.moment().now, about, level, line);
    }

    /// Returns what a connection has received and sent. For a pair both lanes count, because replies use the
    /// other lane.
    pub(crate) fn carried(&self, connection: &Connection) -> (AccountCounters, Sent) {
        let partner = connection.partner.and_then(|partner| self.table.get(partner));
        let mut carried = (AccountCounters::default(), Sent::default());
        for lane in [Some(connection), partner].into_iter().flatten() {
            carried.0.add(&self.rotation.counters(lane.account).unwrap_or_default());
            carried.1.add(&lane.sent, self.watch.moment().now);
        }
        carried
    }

    /// Returns whether work is left that needs no new input.
    pub(crate) fn has_pending_work(&self) -> bool {
        self.rotation.work_left()
            || self.verdicts_left
            || self.sending.is_deferred
            || !self.sending.cancelling.is_empty()
            || !self.sessions.draining.is_empty()
            || !self.sessions.costly.is_empty()
            || self.handlers == Handlers::JustPrepared
            || !self.events.is_empty()
            || !self.closing.is_empty()
            || self.loopback.has_work()
    }
}
