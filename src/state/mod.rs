//! The whole state of one engine, except the host. This module holds data
//! and keeps its indexes consistent. It sends no record and decides nothing about a peer; `protocol` does.

pub(crate) mod connection;
pub(crate) mod dial;
pub(crate) mod ends;
pub(crate) mod events;
pub(crate) mod file_descriptors;
pub(crate) mod hints;
pub(crate) mod host;
pub(crate) mod ids;
pub(crate) mod outcome;
pub(crate) mod peer;
pub(crate) mod schedule;
pub(crate) mod session_view;
pub(crate) mod sessions;
pub(crate) mod stats;
pub(crate) mod table;
pub(crate) mod timers;
pub(crate) mod topology;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use crate::clock::{Clock, ClockTime, RealTime, WATCH_STEP, Watch, WatchTime};
use crate::collections::slots::EngineNumber;
use crate::config::Config;
use crate::error::RegisterError;
use crate::fanout::{Absence, Effects};
use crate::flow::{Budget, Delivery, Ledger};
use crate::io::{Inbound, Io, Linger, Medium, Records};
use crate::liveness::Liveness;
use crate::logs::{self, About, Level, Line, Logs, anonymous};
use crate::name::Registration;
use crate::requests::followed::Followed;
use crate::requests::incoming::Replies;
use crate::requests::outgoing::{RequestId, Requests};
use crate::requests::places::Places;
use crate::rng::{Draws, random};
use crate::rotation::{AccountCounters, AccountKey, Rotation};
use crate::state::schedule::Schedule;
use crate::task::{Task, Tracked};
use crate::tls::PeerCertificate;
use crate::wire::{AdmissionBody, HostState};
use connection::Connection;
use connection::loopback::Loopback;
use connection::sending::Sending;
use dial::backoff::Backoff;
use dial::descriptor::Wanted;
use dial::intents::{Intent, IntentPhase, Outage};
use ends::{Ends, Stopping};
use events::{Events, HostEvent, LOSSES_KEPT, Pressure, Unanswered, Unfinished};
use file_descriptors::FileDescriptors;
use host::{HandlerCall, HostStatus, Leaving};
use ids::{ConnectionIx, IntentIx, SocketIx, TopologyIx};
use outcome::{Loss, WaitEnd};
use peer::{ConnectionId, LostReason, Peer};
use sessions::Sessions;
use stats::Stats;
use stats::log_text::{self, Carried};
use stats::traffic::Sent;
use table::{SocketEntry, Table, Traffic};
use timers::{CapScan, Timers};
use topology::{Topologies, Topology};

const RESERVED_REQUESTS_MAX: u32 = 1 << 20;

/// The whole state of one engine, except the host.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) config: Config,
    pub(crate) host: Tracked<HostStatus>,
    pub(crate) handler: HandlerCall,

    pub(crate) clock: Clock,
    pub(crate) watch: Watch,
    pub(crate) timers: Tracked<Timers>,
    pub(crate) cap_scan: Tracked<CapScan>,
    pub(crate) schedule: Schedule,
    pub(crate) liveness: Tracked<Liveness>,

    pub(crate) io: Io,
    pub(crate) file_descriptors: Tracked<FileDescriptors>,
    pub(crate) topologies: Topologies,
    pub(crate) table: Table,
    pub(crate) ends: Ends,
    pub(crate) sessions: Sessions,

    pub(crate) rotation: Rotation<Inbound>,
    pub(crate) receiving: Receiving,
    pub(crate) sending: Sending,
    /// Records that mesh nodes of this engine sent to themselves.
    pub(crate) loopback: Tracked<Loopback>,
    pub(crate) requests: Tracked<Requests>,
    pub(crate) replies: Replies,
    pub(crate) followed: Followed,

    pub(crate) events: Events,
    pub(crate) stats: Stats,
    pub(crate) logs: Logs,
    pub(crate) loop_hints: hints::LoopHints,

    /// The place at which each selection begins.
    pub(crate) first_pick: u64,
    draws: Draws,
}

/// What the receiving of all connections shares.
#[derive(Debug)]
pub(crate) struct Receiving {
    pub(crate) budget: Budget,
    /// The record being read, and spare buffers. The reader takes them out meanwhile.
    pub(crate) records: Option<Box<Records>>,
    /// The peer of the last record that the host received. [`Core::peer_of`] reuses this `Arc`.
    pub(crate) last_peer: Option<Arc<Peer>>,
    /// The connection and the number of the published record that is in its handler.
    pub(crate) published: Option<(ConnectionIx, u64)>,
    /// The last long absence of the host, for subscribers with `keep_latest`.
    pub(crate) absence: Absence,
    /// Empty, except while a feed is called.
    pub(crate) effects: Effects,
    /// The start of the current one-second window, and the rejects sent in it to clients without a place in the
    /// table. The number of these rejects is limited. All such clients share the limit, because they have no
    /// state of their own.
    pub(crate) table_full_rejects: (ClockTime, u32),
}

impl Core {
    pub(crate) fn new(config: Config, clock: Clock, watch: Watch, io: Io) -> Self {
        let (engine, now) = (EngineNumber::next(), watch.moment().now);
        let seed = config.seed.unwrap_or_else(random);
        let pending_set = io.shared.pending_set.clone();
        Self {
            host: pending_set.track(&[Task::Descriptors, Task::Scan, Task::Stop], HostStatus::SERVING),
            handler: HandlerCall::default(),
            clock,
            watch,
            timers: pending_set.list(&[Task::Handshakes, Task::Reminders, Task::Certificates, Task::Dials]),
            cap_scan: pending_set.list(&[Task::RetransmissionCaps]),
            schedule: Schedule::new(pending_set.clone()),
            liveness: pending_set.list(&[Task::Probes, Task::Verdicts]),
            io,
            file_descriptors: pending_set.track(&[Task::Descriptors], FileDescriptors::new(now)),
            topologies: Topologies::default(),
            table: Table::new(engine),
            ends: Ends::new(&pending_set),
            sessions: Sessions::new(&config, &pending_set),
            rotation: Rotation::new(config.caps()),
            receiving: Receiving {
                budget: Budget::new(config.window_budget_bytes, &pending_set),
                records: Some(Box::default()),
                last_peer: None,
                published: None,
                absence: Absence::default(),
                effects: Effects::default(),
                table_full_rejects: (now, 0),
            },
            sending: Sending::new(&pending_set),
            loopback: pending_set.list(&[Task::OwnCalls]),
            requests: pending_set.track(
                &[Task::TimeOuts],
                Requests::new(config.requests_max, engine, pending_set.list(&[Task::LateReplies])),
            ),
            replies: Replies::new(config.replies_max, engine),
            followed: Followed::default(),
            events: Events::new(&pending_set),
            stats: Stats { losses: VecDeque::with_capacity(LOSSES_KEPT), ..Stats::default() },
            logs: Logs::new(now),
            loop_hints: hints::LoopHints::default(),
            first_pick: Draws::new(!seed).next(),
            draws: Draws::new(seed),
            config,
        }
    }

    /// Makes room for this many connections or sessions, and for all requests.
    pub(crate) fn reserve(&mut self, count: usize) {
        let [requests, replies] = [self.config.requests_max, self.config.replies_max]
            .map(|most| most.min(RESERVED_REQUESTS_MAX) as usize);
        self.io.reserve(count);
        self.table.reserve(count);
        self.sessions.reserve(count);
        self.rotation.reserve(count);
        self.liveness.reserve(count);
        self.timers.reserve(count);
        self.sending.open.reserve(count);
        self.sending.confirmations.reserve(count);
        self.events.reserve(count);
        self.requests.reserve(requests, count);
        self.sessions.requests.reserve(requests, count);
        self.replies.reserve(replies, count);
        self.sessions.replies.reserve(replies, count);
    }

    /// Does `work` as if writing were not under the budget.
    pub(crate) fn unbudgeted<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let step_bytes = std::mem::replace(&mut self.io.shared.step_bytes, usize::MAX);
        let result = work(self);
        self.io.shared.step_bytes = step_bytes;
        result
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
        match self.receiving.last_peer.take() {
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
        let open = self.table.iter().filter(|(_, connection)| !connection.is_fenced());
        open.fold(Delivery::default(), |sum, (_, connection)| sum.plus(connection.ledger.delivery()))
    }

    /// Returns the counts of a connection whose end the host has not got.
    pub(crate) fn ledger(&self, id: ConnectionId) -> Option<&Ledger> {
        self.table.find(id).filter(|connection| !connection.is_fenced()).map(|it| &it.ledger)
    }

    /// Returns how many records of a connection, on both lanes of a pair, have not reached the host.
    pub(crate) fn unhandled(&self, index: ConnectionIx) -> u64 {
        self.table.pair(index).filter_map(|lane| self.table.get(lane)).map(|it| it.ledger.unhandled()).sum()
    }

    /// Notes how a wait has ended, for the host's drain or relocation if one is under way.
    pub(crate) fn end_wait(&mut self, end: WaitEnd) {
        if self.host.state.is_leaving() || self.host.leaving.is_some() {
            self.host.outcome.note(end);
        }
    }

    /// Notes how the wait for a peer has ended, for the drains of the host and of the peer's topology.
    pub(crate) fn end_wait_in(&mut self, topology: TopologyIx, end: WaitEnd) {
        if let Some(drain) = &mut self.topologies.get_mut(topology).drain {
            drain.has_lost |= end.loss() == Loss::Input;
        }
        self.end_wait(end);
    }

    /// Returns the peer of a pending request.
    pub(crate) fn peer_of_request(&self, request: RequestId) -> Option<&Peer> {
        self.table.get(ConnectionIx::of_number(self.requests.position_of(request)?.0))?.peer.as_deref()
    }

    /// Returns the state of this host as the peers of a topology see it. An unregistered topology has stopped.
    #[inline]
    pub(crate) fn state_in(&self, topology: TopologyIx) -> HostState {
        self.topologies.get(topology).body.as_ref().map_or(self.host.state, AdmissionBody::state)
    }

    /// Returns how long the last records of a socket may take to leave after an orderly close.
    pub(crate) fn orderly_linger(&self) -> Linger {
        match self.host.leaving {
            Some(Leaving { until, .. }) => Linger::For(until.since(self.clock_now())),
            None => Linger::Orderly,
        }
    }

    /// Returns how long the last records of a dialled connection may take to leave. They get time only if the host
    /// has closed the connection, or if the topology has stopped. Otherwise they are dropped.
    pub(crate) fn linger_of(&self, connection: &Connection) -> Linger {
        match self.state_in(connection.topology) {
            HostState::Stopped => self.orderly_linger(),
            _ => connection.sweep().map_or(Linger::None, |sweep| sweep.linger),
        }
    }

    /// Returns the time of a call between turns: the present time or the last turn's time, whichever is
    /// later. The last turn's time can be later than the present time, because a host can set it.
    pub(crate) fn clock_now(&self) -> ClockTime {
        self.call_time(None)
    }

    /// Returns the watched time of such a call. The time since the last turn will count as watched.
    pub(crate) fn watched_now(&self) -> WatchTime {
        let moment = self.watch.moment();
        moment.watched.plus(self.clock_now().since(moment.now).min(WATCH_STEP))
    }

    /// Returns the time during receiving. The rotation's last clock reading is fresher than the turn's time, unless the host
    /// supplies a time that is ahead.
    #[inline]
    pub(crate) fn receiving_time(&self) -> ClockTime {
        self.call_time(Some(self.rotation.now()))
    }

    /// Returns the time of a call that may have read the clock already.
    #[inline]
    pub(crate) fn call_time(&self, read: Option<RealTime>) -> ClockTime {
        read.unwrap_or_else(|| self.clock.now()).as_clock().max(self.watch.moment().now)
    }

    /// Returns whether the host has paused a topology, alone or with all others.
    pub(crate) fn is_paused(&self, topology: TopologyIx) -> bool {
        let topology = self.topologies.get(topology);
        self.host.pressure == Pressure::Paused
            || topology.pressure == Pressure::Paused
            || topology.paused_for.is_some()
    }

    /// Adds a socket. If the host is paused, the socket is paused before any peer can use it. A new registration has
    /// no pressure of its own yet, so it passes no `topology`.
    pub(crate) fn add_socket(&mut self, entry: SocketEntry, topology: Option<TopologyIx>) -> SocketIx {
        let is_paused = topology.map_or(self.host.pressure == Pressure::Paused, |it| self.is_paused(it));
        if is_paused && entry.traffic == Traffic::Application {
            self.rotation.pause(entry.key, self.config.pause_limits());
        }
        self.rotation.set_awaited(entry.key, entry.traffic == Traffic::Completion);
        self.table.insert_socket(entry)
    }

    /// Adds a connection that has a socket.
    pub(crate) fn add_connection(&mut self, mut connection: Connection) -> ConnectionIx {
        if !self.io.queues_frames() {
            connection.queue.widen(self.config.queue_frames_max);
        }
        let topology = self.topologies.get(connection.topology);
        connection.notice = topology.notices.count;
        connection.calls.places = topology.policy.requests_per_member_max.map(Places::new).map(Box::new);
        self.table.insert(connection)
    }

    /// Returns what the peer of a connection has shown under TLS.
    pub(crate) fn certificate(&self, connection: &Connection) -> Option<Arc<PeerCertificate>> {
        self.io.certificate(self.table.socket(connection.socket)?.id)
    }

    /// Returns what carries an `ipc://` connection of the direct transport. If a lane of a pair stays on its socket, that counts.
    pub(crate) fn medium(&self, index: ConnectionIx) -> Option<Medium> {
        let of_lane = |lane| self.io.stream(self.table.socket(self.table.get(lane)?.socket)?.id.0)?.medium();
        self.table.pair(index).filter_map(of_lane).min_by_key(|medium| *medium == Medium::SharedMemory)
    }

    /// Returns the topology of a registration that the host wants to change.
    pub(crate) fn registered(&self, end: &Registration) -> Result<TopologyIx, RegisterError> {
        self.host.check_running()?;
        let topologies = &self.topologies;
        let index = match end {
            Registration::Server(channel) => {
                topologies.serving(channel).filter(|_| topologies.is_server(channel))
            }
            Registration::Client(channel) => topologies.client(channel),
            Registration::MeshNode(mesh) => topologies.mesh(mesh),
            Registration::Publisher(channel) => topologies.publisher(channel),
            Registration::Subscriber(channel) => topologies.subscriber(channel),
        };
        index.ok_or_else(|| match end {
            Registration::MeshNode(mesh) => RegisterError::UnknownMesh { mesh: mesh.clone() },
            Registration::Server(channel)
            | Registration::Client(channel)
            | Registration::Publisher(channel)
            | Registration::Subscriber(channel) => RegisterError::UnknownChannel { channel: channel.clone() },
        })
    }

    /// Returns the index for the next topology.
    pub(crate) fn next_topology(&self) -> TopologyIx {
        self.topologies.next(|index| self.ends.stopping(index).is_none() && !self.table.belongs_to(index))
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

        let is_ending = |connection: &Connection| {
            // A connection that was taken off a list still serves its peer, and may be taken back.
            let has_stopped = connection.confirmed_close().is_some_and(|it| it.reason != LostReason::Retired);
            (connection.awaits_sweep() || has_stopped) && connection.intent().is_some_and(leads_there)
        };
        let Ends { closing, confirming, .. } = &self.ends;
        let ending = closing.iter().copied().chain(confirming.all().map(ConnectionId::index));
        self.table.closing().any(leads_there)
            || ending.filter_map(|index| self.table.get(index)).any(is_ending)
    }

    /// Returns whether the scan has yet to begin the close of connections from before this intent's channel or mesh was
    /// registered again.
    pub(crate) fn is_scanning_before(&self, intent: IntentIx) -> bool {
        let is_earlier =
            |it: &Stopping| self.topologies.share_name(it.topology, self.table.intent(intent).topology);
        !self.ends.scan.has_reached(self.ends.stops_scanned) && self.ends.stopping.iter().any(is_earlier)
    }

    /// Adds a registered topology at the index that [`Core::next_topology`] returned.
    pub(crate) fn add_topology(&mut self, index: TopologyIx, topology: Topology) {
        self.log(
            About::Topology,
            Level::Info,
            anonymous!("{}: {} registered", topology.name, topology.end.name()),
        );
        self.topologies.add(index, topology);
    }

    /// Adds intents. Their first attempts are due at once.
    pub(crate) fn add_intents(&mut self, topology: TopologyIx, wanted: Vec<Wanted>, is_described: bool) {
        let moment = self.watch.moment();
        let mut free = self.table.free_slots().into_iter();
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
                connection: None,
                open_sockets: 0,
                closed_sockets: 0,
                outage: Outage::default(),
                greets: false,
            };
            let index = self.table.add_intent(intent, free.next());
            self.timers.retry(moment.now, index);
        }
    }

    /// Counts and reports a request of this host that ended without an answer. `owner` is the number of the
    /// connection that the request was made on.
    pub(crate) fn end_unanswered(
        &mut self,
        request: RequestId,
        owner: u32,
        begun: ClockTime,
        why: Unanswered,
    ) {
        if let Some(connection) = self.table.get(ConnectionIx::of_number(owner)) {
            let nanos = self.clock_now().nanos_since(begun);
            self.topologies.get_mut(connection.topology).totals.count_unanswered(why, nanos);
        }
        self.emit(HostEvent::Ended { request, why });
    }

    /// Counts the end of an admitted connection, or of a ready publisher.
    pub(crate) fn count_lost(&mut self, connection: ConnectionIx, reason: LostReason) {
        self.stats.counters.count(reason);
        if let Some(connection) = self.table.get(connection) {
            self.topologies.get_mut(connection.topology).totals.lost.count(reason.name());
        }
    }

    /// Queues an event for the host, and logs it at once.
    pub(crate) fn emit(&mut self, event: HostEvent) {
        if !logs::are_off() {
            log_text::log(&mut self.logs, &self.watch, &event, None);
        }
        self.events.push(event);
    }

    /// Queues an event that the host must get before any further record of a connection or its pair.
    pub(crate) fn explain(&mut self, index: ConnectionIx, event: HostEvent) {
        self.emit(event);
        for lane in self.table.pair(index).filter_map(|lane| self.table.get(lane)) {
            self.rotation.await_event(lane.account, self.events.last());
        }
    }

    /// Returns whether anything may have to come before the next record of a connection.
    #[inline]
    pub(crate) fn is_in_the_way(&self) -> bool {
        !self.events.is_empty() || self.ends.scan.is_under_way()
    }

    /// Returns whether the records of a peer wait for an event.
    #[inline]
    pub(crate) fn awaits_event(&self, account: AccountKey) -> bool {
        !(self.events.is_empty() || self.events.is_delivered(self.rotation.awaited_event(account)))
    }

    /// Queues the event for the end of a connection, and logs it with what the connection carried. The
    /// connection must still be in the table.
    pub(crate) fn emit_end(&mut self, connection: ConnectionIx, event: HostEvent) {
        if !logs::are_off() {
            let carried = self.carried_until_now(connection);
            log_text::log(&mut self.logs, &self.watch, &event, carried);
        }
        self.stats.remember_loss(&event, self.watch.moment().now);
        self.events.push(event);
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
    pub(crate) fn log(&mut self, about: About, level: Level, line: Line<'_>) {
        self.logs.line(self.watch.moment().now, about, level, line);
    }

    /// Writes a line at the level `Debug`, which may name a peer. The log limits the number of such lines.
    pub(crate) fn log_detail(&mut self, about: About, text: fmt::Arguments<'_>) {
        self.logs.detail(self.watch.moment().now, about, text);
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
}
