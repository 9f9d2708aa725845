//! One node of a run: its role, its clock, its engine and its host.

use std::simulated;
use std::time::Instant;

use wakeful::{
    Client, Config, Descriptors, Engine, Generation, Lanes, LostReason, MeshNode, Outbox, Publisher,
    Registration, SendError, Server, Silence, Subscriber, TopologyName, Weight,
};

use crate::host::{REQUEST_PATIENCE, Seen, request};
use crate::logger;
use crate::names::{Entry, channel, endpoint, guests_endpoint, mesh, rid, work};
use crate::records::{self, Way};
use crate::topics::{Followed, Published, TOPICS};

pub const MILLI: u64 = 1_000_000;
pub const SECOND: u64 = 1_000_000_000;

/// The most records that one connection may bring in one turn.
const SHARE_MAX: u64 = 64;
/// The engine reads the clock after this many records of a fast peer, and after each record of a slow one.
const UNTIMED_MAX: u64 = 16;

/// The watched time from the last evidence to a verdict.
pub const PEER_DEADLINE: u64 = 15 * SECOND;

/// The role of a node, with the numbers of the nodes that it must be connected to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    Server,
    Client { servers: Vec<usize> },
    Mesh { peers: Vec<usize> },
    Publisher,
    Subscriber { publishers: Vec<usize> },
}

/// The behaviour of a host. All times are in nanoseconds.
#[derive(Debug, Clone, Copy)]
pub struct Style {
    /// The delay from a wake-up to the turn.
    pub reaction: u64,
    /// The shortest time between two turns.
    pub interval: u64,
    /// The time that the host needs for one received record.
    pub cost: u64,
    /// The time between two bursts of records that the host sends. Zero: it sends none.
    pub every: u64,
    /// The number of records in one burst.
    pub burst: u32,
    /// The size of a record.
    pub bytes: usize,
    /// One record in eight has up to this many bytes.
    pub large_bytes: usize,
    /// Whether the first record of each burst is a request.
    pub asks: bool,
    /// After this many sent records, the time between two bursts is at least 5 s.
    pub sent_max: u64,
    /// The time from a request to its reply.
    pub answers_after: u64,
}

/// The clock that a host reads for its turns. The engine also reads the node's own clock.
#[derive(Debug, Default)]
pub struct HostClock {
    /// How far this clock is ahead of the node's own clock, in nanoseconds.
    pub ahead: i64,
    /// The time at which this clock stands still.
    stands_at: Option<u64>,
}

impl HostClock {
    /// Returns what this clock shows when the node's own clock shows `own`.
    fn at(&self, own: u64) -> u64 {
        self.stands_at.unwrap_or_else(|| own.saturating_add_signed(self.ahead))
    }

    /// Stops this clock.
    pub fn stand(&mut self, own: u64) {
        self.stands_at = Some(self.at(own));
    }

    /// Continues this clock, from the time at which it stood or from the right time.
    pub fn go_on(&mut self, own: u64, is_right: bool) {
        let Some(stood) = self.stands_at.take() else { return };
        self.ahead = if is_right { 0 } else { stood as i64 - own as i64 };
    }
}

/// A node of a run: its host, and its engine while its process runs.
pub struct Node {
    pub number: usize,
    pub role: Role,
    pub style: Style,
    pub seen: Seen,
    pub engine: Option<Engine>,
    /// The number of the engine's poller.
    pub poller: u64,
    pub config: Config,
    /// The number of processes that this node has started.
    pub life: u64,
    generation: u64,
    /// Whether a restarted process keeps the generation of the last one.
    pub keeps_generation: bool,
    /// The endpoints to dial come from a service registry if this is true. Otherwise the host names them.
    pub is_described: bool,
    /// Whether the engine of a mesh node also has a server. Only guests dial that server.
    pub also_serves: bool,
    /// The length of the node's queues, if its channel is numbered.
    pub numbered_queue: Option<u32>,
    pub published: Published,
    /// How far the node's own clock is behind the world's clock, because its machine was suspended.
    pub behind: u64,
    pub clock: HostClock,
    /// How long the engine's time stood still, because the host's clock did or went back.
    pub stood: u64,
    /// The time of the next turn. This time and all below are on the world's clock, except `leaves_by`.
    pub wakes_at: u64,
    pub turned_at: u64,
    /// Whether the last turn left work for the next one.
    has_work_left: bool,
    /// The time when the last turn ends.
    pub busy_until: u64,
    /// The time of the next burst of records.
    pub says_at: u64,
    /// The time of the last turn before which the engine's time stood still.
    pub stood_at: u64,
    pub is_stopped: bool,
    /// Since when the node sends nothing, because its process is stopped or its machine is suspended.
    pub silent_since: Option<u64>,
    /// The last time at which a fault disturbed the node, other than a stop or a suspension.
    pub disturbed_at: u64,
    /// Since when the process has no file descriptor left.
    pub scarce_since: Option<u64>,
    /// The last time at which the node continued after a stop or a suspension. That harms no connection.
    pub woke_at: u64,
    pub is_paused: bool,
    pub is_drained: bool,
    /// The deadline by which the engine must stop, on the host's clock.
    pub leaves_by: Option<u64>,
    pub is_registered: bool,
}

impl Node {
    pub fn new(number: usize, role: Role, style: Style, config: Config) -> Self {
        Self {
            number,
            role,
            style,
            seen: Seen { number, ..Seen::default() },
            engine: None,
            poller: 0,
            config,
            life: 0,
            generation: 1,
            keeps_generation: false,
            is_described: false,
            also_serves: false,
            numbered_queue: None,
            published: Published::default(),
            behind: 0,
            clock: HostClock::default(),
            stood: 0,
            wakes_at: 0,
            turned_at: 0,
            has_work_left: false,
            busy_until: 0,
            says_at: u64::MAX,
            stood_at: 0,
            is_stopped: false,
            silent_since: None,
            disturbed_at: 0,
            scarce_since: None,
            woke_at: 0,
            is_paused: false,
            is_drained: false,
            leaves_by: None,
            is_registered: false,
        }
    }

    /// Converts a time on the world's clock to the node's own clock.
    pub fn own(&self, now: u64) -> u64 {
        now - self.behind
    }

    /// Returns when the deadline of a peer passes, if this node gets no further evidence and does not sleep.
    pub fn deadline_of(&self, peer: usize) -> u64 {
        let evidence = zmq::world::with(|world| world.evidence(self.number, peer));
        self.turned_at + PEER_DEADLINE - self.seen.watched.saturating_sub(evidence.watched).min(PEER_DEADLINE)
    }

    /// Makes this node the running one. From now on its clock applies, and new sockets and log lines belong
    /// to it.
    fn enter(&self, now: u64) {
        logger::enter(self.number);
        zmq::world::with(|world| {
            world.enter(self.number);
            world.watched = self.seen.watched;
        });
        simulated::set_now(self.own(now.max(self.busy_until)));
    }

    /// Starts a new process, and registers its role.
    pub fn start(&mut self, now: u64, is_traced: bool) {
        self.enter(now);
        self.busy_until = 0;
        self.clock = HostClock::default();
        self.life += 1;
        if !self.keeps_generation {
            self.generation = self.life;
        }
        let (failures, trace) =
            (std::mem::take(&mut self.seen.failures), std::mem::take(&mut self.seen.trace));
        self.seen = Seen {
            number: self.number,
            failures,
            trace,
            is_traced,
            answers_after: self.style.answers_after,
            cost: self.style.cost,
            sent: self.life << 32,
            share: self.share(),
            is_numbered: self.numbered_queue.is_some(),
            ..Seen::default()
        };
        logger::restart(self.number);
        self.engine = Some(
            Engine::builder(self.config.clone())
                .flow_control(has_credit(self.number, self.number))
                .build()
                .expect("the config is within its bounds"),
        );
        self.poller = mio::last_made();
        // This host watches the descriptor, so it must ask for it.
        self.engine.as_ref().map(std::os::fd::AsRawFd::as_raw_fd);
        (self.is_stopped, self.is_paused, self.is_drained) = (false, false, false);
        (self.silent_since, self.leaves_by) = (None, None);
        self.register(now);
        if self.also_serves {
            self.serve_guests();
        }
        self.wakes_at = now;
        self.says_at = if self.style.every == 0 { u64::MAX } else { now + self.style.every };
    }

    /// Returns the most records and bytes that one connection may bring in one turn (contract §4). The engine can
    /// read the clock once for 16 records, and divides the time among all connections that had a share in it.
    fn share(&self) -> (u64, u64) {
        let in_time = (self.config.share_time_max.as_nanos() as u64).checked_div(self.style.cost);
        let records = in_time.map_or(SHARE_MAX, |records| SHARE_MAX.min(records + 1 + 2 * UNTIMED_MAX));
        (records, self.config.share_bytes_max)
    }

    /// Registers the node's role. `is_registered` shows whether that succeeded.
    pub fn register(&mut self, now: u64) {
        self.enter(now);
        let Some(engine) = &mut self.engine else { return };
        let generation = Generation::new(self.generation).unwrap();
        let bind = |port: u32| format!("tcp://10.0.0.{}:{port}", self.number).parse().unwrap();
        let dialled = match &self.role {
            Role::Client { servers: nodes }
            | Role::Mesh { peers: nodes }
            | Role::Subscriber { publishers: nodes }
                if !self.is_described =>
            {
                &nodes[..]
            }
            _ => &[],
        };
        let endpoints = dialled.iter().map(|node| endpoint(*node));
        let done = match &self.role {
            Role::Server => engine
                .serve(Server::new(channel(), rid(self.number), bind(5000)).generation(generation))
                .map(drop),
            Role::Client { .. } => {
                let client = Client::new(channel(), rid(self.number)).generation(generation);
                let client = if self.is_described { client.described([]) } else { client };
                engine.connect(endpoints.fold(client, Client::server))
            }
            Role::Mesh { .. } => {
                let node = MeshNode::new(mesh(), rid(self.number)).generation(generation);
                let node = node.serve(work(), Weight::new(100).unwrap());
                let node = node.listen(Lanes { application: bind(5000), completion: bind(5001) });
                engine.join(endpoints.fold(node, MeshNode::peer)).map(drop)
            }
            Role::Publisher => {
                let mut publisher = Publisher::new(channel(), bind(5000));
                if let Some(records) = self.numbered_queue {
                    publisher = publisher.numbered().queue_records_max(records);
                }
                self.published.begin_run();
                engine.broadcast(publisher).map(drop)
            }
            Role::Subscriber { .. } => {
                let mut subscriber = Subscriber::new(channel()).filter(b"");
                if let Some(records) = self.numbered_queue {
                    subscriber = subscriber.numbered().queue_records_max(records);
                }
                self.seen.followed = Followed::default();
                engine.subscribe(endpoints.fold(subscriber, Subscriber::publisher))
            }
        };
        self.is_registered = done.is_ok();
        if let Err(error) = done {
            self.seen.note(format_args!("the registration failed: {error}"));
        }
    }

    /// Registers a server beside the node's role.
    fn serve_guests(&mut self) {
        let Some(engine) = &mut self.engine else { return };
        let generation = Generation::new(self.generation).unwrap();
        let at = guests_endpoint(self.number).as_str().parse().unwrap();
        if let Err(error) = engine.serve(Server::new(channel(), rid(self.number), at).generation(generation))
        {
            self.seen.note(format_args!("the server for guests was not registered: {error}"));
        }
    }

    /// Returns the node's entry in the service registry, if its process runs and is registered.
    pub fn entry(&self) -> Option<Entry> {
        let is_there = self.engine.is_some() && self.is_registered && !self.seen.has_stopped;
        is_there.then_some(Entry { node: self.number, generation: self.generation })
    }

    /// Passes the entries of the service registry to the engine. `None` means that the registry cannot be
    /// read. The engine refuses a revision older than its last one. It also refuses the call if the node is
    /// not registered.
    pub fn read_store(&mut self, now: u64, revision: u64, entries: Option<&[Entry]>) {
        let role = self.role.clone();
        let (topology, wanted) = match &role {
            Role::Mesh { .. } => (TopologyName::RouteMesh(mesh()), None),
            Role::Client { servers: nodes } => (TopologyName::ClientServer(channel()), Some(nodes)),
            Role::Subscriber { publishers: nodes } => (TopologyName::Fanout(channel()), Some(nodes)),
            Role::Server | Role::Publisher => return,
        };
        self.call(now, |engine| {
            let Some(entries) = entries else { return engine.store_unavailable(&topology) };
            let is_wanted = |entry: &&Entry| wanted.is_none_or(|wanted| wanted.contains(&entry.node));
            let entries = entries.iter().filter(is_wanted);
            match role {
                Role::Mesh { .. } => {
                    let nodes: Vec<_> = entries.map(Entry::mesh_node).collect();
                    engine.set_descriptors(&mesh(), Descriptors::at(revision, &nodes))
                }
                Role::Client { .. } => {
                    let servers: Vec<_> = entries.map(Entry::server).collect();
                    engine.set_server_descriptors(&channel(), Descriptors::at(revision, &servers))
                }
                _ => {
                    let publishers: Vec<_> = entries.map(Entry::publisher).collect();
                    engine.set_publishers(&channel(), Descriptors::at(revision, &publishers))
                }
            }
        });
    }

    /// Ends the registration of the node's role.
    pub fn unregister(&mut self, now: u64) {
        self.enter(now);
        let Some(engine) = &mut self.engine else { return };
        let registration = match self.role {
            Role::Server => Registration::Server(channel()),
            Role::Client { .. } => Registration::Client(channel()),
            Role::Mesh { .. } => Registration::MeshNode(mesh()),
            Role::Publisher => Registration::Publisher(channel()),
            Role::Subscriber { .. } => Registration::Subscriber(channel()),
        };
        if engine.unregister(&registration).is_ok() {
            records::may_drop(self.number);
            self.is_registered = false;
        }
        self.wakes_at = self.wakes_at.min(now + self.style.reaction);
    }

    /// Kills the process. Its engine cannot send a last record.
    pub fn kill(&mut self, now: u64) {
        self.enter(now);
        zmq::world::with(|world| world.kill(self.number));
        self.engine = None;
        zmq::world::with(|world| world.bury(self.number));
        self.wakes_at = u64::MAX;
        self.says_at = u64::MAX;
        self.scarce_since = None;
    }

    /// Drops the engine, which has stopped. It must have no turn due.
    pub fn drop_engine(&mut self, now: u64) {
        self.enter(now);
        if let Some(due) = self.engine.as_mut().and_then(Engine::next_due) {
            self.seen.fail(format!("the engine has stopped, but a turn is due: {due:?}"));
        }
        self.engine = None;
    }

    /// Calls the engine. Returns `None` if the process is stopped or dead.
    pub fn call<T>(&mut self, now: u64, call: impl FnOnce(&mut Engine) -> T) -> Option<T> {
        if self.is_stopped {
            return None;
        }
        self.enter(now);
        let called = self.engine.as_mut().map(call);
        self.wakes_at = self.wakes_at.min(now + self.style.reaction);
        called
    }

    /// Drains the engine, or lets it relocate. With a deadline, the engine stops after `within` at the
    /// latest. Without one, the host may enter the state `Error` instead, which discards messages.
    pub fn leave(&mut self, now: u64, within: Option<u64>) {
        let by = within.map(|within| self.clock.at(self.own(now)) + within);
        let deadline = by.map(Instant::at);
        let relocates = simulated::draw().is_multiple_of(2);
        let fails = within.is_none() && !self.is_drained && simulated::draw().is_multiple_of(2);
        let leave = |engine: &mut Engine| match relocates {
            _ if fails => engine.fail(),
            true => engine.relocate(deadline),
            false => engine.drain(deadline),
        };
        if let Some(Ok(())) = self.call(now, leave) {
            (self.is_drained, self.leaves_by) = (true, by);
        }
    }

    /// Sends one burst of records. In a mesh, messages go to node `to`, and requests to any member of the
    /// channel.
    pub fn say(&mut self, now: u64, to: usize) {
        let calm = if self.seen.sent - (self.life << 32) > self.style.sent_max { 5 * SECOND } else { 0 };
        self.says_at = now + self.style.every.max(calm);
        self.enter(now);
        let (burst, asks) = (self.style.burst, self.style.asks);
        let Self { engine: Some(engine), seen, role, .. } = self else { return };
        if seen.has_stopped {
            return;
        }
        let mut outbox = engine.outbox();
        let mut topic = 0;
        for at in 0..burst {
            seen.sent += 1;
            let mut payload = seen.sent.to_be_bytes().to_vec();
            let large = if simulated::draw().is_multiple_of(8) {
                simulated::draw() as usize % (self.style.large_bytes + 1)
            } else {
                0
            };
            payload.resize(self.style.bytes.max(large).max(8), 0);
            let (channel, mesh, work) = (channel(), mesh(), work());
            let is_request = asks && at == 0;
            let is_to_node = matches!(role, Role::Mesh { .. }) && !is_request;
            let ways = seen.ways(role, is_to_node.then_some(to));
            let pending =
                |outbox: &Outbox<'_>, way: &Way| way.1.and_then(|connection| outbox.delivery_to(connection));
            let before: Vec<_> = ways.iter().map(|way| pending(&outbox, way)).collect();
            let sent = match role {
                Role::Publisher => {
                    // Records in a row share a frame if they have one topic.
                    if simulated::draw().is_multiple_of(2) {
                        topic = (simulated::draw() % TOPICS as u64) as u8;
                    }
                    outbox.publish(&channel, &[topic], &[&payload, &self.published.stamp(topic)])
                }
                Role::Client { .. } if is_request => {
                    request(&mut outbox, seen, (&channel).into(), &payload, ways.clone())
                }
                Role::Client { .. } => outbox.send(&channel, &[&payload]),
                Role::Mesh { .. } if is_request => {
                    request(&mut outbox, seen, (&mesh, &work).into(), &payload, ways.clone())
                }
                Role::Mesh { .. } => outbox.send((&mesh, &rid(to)), &[&payload]),
                Role::Server | Role::Subscriber { .. } => return,
            };
            match sent {
                Ok(()) if matches!(role, Role::Publisher) => self.published.count(topic),
                Ok(()) => {
                    let taken =
                        ways.iter().zip(before).find(|(way, before)| pending(&outbox, way) != *before);
                    let counted_on = taken.and_then(|(way, _)| way.1);
                    if counted_on.is_some() == is_request {
                        return seen.fail("a message was not counted as pending, or a request was".into());
                    }
                    records::sent(seen.number, seen.sent, now, ways, counted_on);
                }
                Err(
                    SendError::WouldBlock
                    | SendError::RouteNotConnected(_)
                    | SendError::ShuttingDown
                    | SendError::UnknownChannel
                    | SendError::UnknownMesh,
                ) => break,
                Err(error) => return seen.fail(format!("a send failed: {error}")),
            }
        }
    }

    /// Returns whether this process has published a record.
    pub fn has_published(&self) -> bool {
        self.role == Role::Publisher && self.seen.sent > self.life << 32
    }

    /// Returns whether the host's clock has stood still or gone back since the last turn.
    pub fn stands_still(&self, now: u64) -> bool {
        let Some(last) = self.seen.last_turn else { return false };
        let passed = self.clock.at(self.own(now)).saturating_sub(last);
        now - self.turned_at.min(now) > passed + SECOND
    }

    /// Runs one turn, and then sends the replies that are due.
    pub fn turn(&mut self, now: u64) {
        let now = now.max(self.busy_until);
        self.enter(now);
        let own = simulated::now();
        let shown = self.clock.at(own);
        let Self { engine: Some(engine), seen, .. } = self else { return };
        let last = seen.last_turn.unwrap_or(shown);
        let gap = shown.saturating_sub(last);
        let passed = own - seen.turned_at.replace(own).unwrap_or(own);
        if passed > gap {
            (self.stood, self.stood_at) = (self.stood + passed - gap, now);
        }
        seen.watched += gap.min(SECOND);
        seen.has_slept = gap > SECOND;
        zmq::world::with(|world| world.watched = seen.watched);
        seen.last_turn = Some(shown.max(last));
        seen.brought.clear();
        if self.is_drained {
            records::may_drop(self.number);
        }
        let report = engine.turn_at(Instant::at(shown), seen);
        if self.leaves_by.is_some_and(|by| by <= shown) && !seen.has_stopped {
            seen.fail("the engine has not stopped at its deadline".into());
        }
        // The engine checks for file descriptors in a turn, at most twice a second.
        let heard_at = self.disturbed_at.max(self.woke_at).max(self.stood_at);
        let is_scarce = self.scarce_since.is_some_and(|since| now > since.max(heard_at) + SECOND);
        if is_scarce && !seen.is_scarce && !seen.has_stopped {
            seen.fail("the process has no file descriptor left, and the engine has not reported it".into());
        }
        let is_fanout = matches!(self.role, Role::Subscriber { .. });
        if self.is_paused && !is_fanout && !seen.brought.is_empty() {
            seen.fail(format!("a paused host got records: {:?}", seen.brought));
        }
        // The engine reads the clock after each record of a slow peer, and after 16 records of a fast one. So
        // a turn may exceed its time by the cost of some records.
        let bound = self.config.receiving_time_max.as_nanos() as u64 + (UNTIMED_MAX + 1) * self.style.cost;
        if simulated::now() - own > bound {
            let took = simulated::now() - own;
            seen.fail(format!(
                "a turn took {took} ns, but its bound is {bound} ns; records by sender: {:?}",
                seen.brought
            ));
        }
        let due: Vec<_> = seen.owed.extract_if(.., |(at, _, _)| *at <= own).collect();
        for (_, token, payload) in due {
            if let Err(refused) = engine.reply(token, &[&payload]) {
                match refused.error {
                    SendError::WouldBlock => seen.owed.push((own + MILLI, refused.token, payload)),
                    _ => drop(engine.forget(refused.token)),
                }
            }
        }
        // The host has moved the simulated clock by the cost of the records.
        let took = simulated::now() - own;
        (self.turned_at, self.busy_until) = (now, now + took);
        let soonest = now + took + self.style.interval.max(1_000);
        let owed = self.seen.owed.iter().map(|(at, _, _)| at.saturating_sub(own)).min();
        self.seen.due = report.next.map(|next| next.at.nanos());
        let due = self.seen.due.map(|due| due.saturating_sub(shown));
        let wait = [due, owed].into_iter().flatten().min();
        self.wakes_at = wait.map_or(u64::MAX, |wait| soonest.max(now + wait));
        self.has_work_left = report.work_left;
        if report.work_left {
            self.wakes_at = soonest;
        }
    }

    /// Stops the engine, and checks that it has no request and no connection left.
    pub fn stop(&mut self, now: u64) {
        self.enter(now);
        let Self { engine: Some(engine), seen, .. } = self else { return };
        engine.stop(seen);
        if !seen.has_stopped {
            seen.fail("the engine stopped, but the host was not notified".into());
        }
        if !seen.requests.is_empty() {
            let left = seen.requests.len();
            seen.fail(format!("the engine stopped, but {left} requests have not ended"));
        }
        let snapshot = engine.snapshot();
        if !snapshot.connections.is_empty() || !snapshot.sources.is_empty() {
            seen.fail("the engine stopped, but its snapshot still has connections".into());
        }
    }

    /// Returns the number of requests that are still pending 2 s after their time-out.
    pub fn overdue(&self, now: u64) -> usize {
        // A turn ends a limited number of requests. After a jump of the clock, more can be due.
        if self.has_work_left {
            return 0;
        }
        // After a jump of the clock, the engine gets the new time only with the next turn.
        let since_turn = now.saturating_sub(self.turned_at);
        let time = self.clock.at(self.own(now)).min(self.seen.last_turn.unwrap_or_default() + since_turn);
        let patience = REQUEST_PATIENCE.as_nanos() as u64 + 2 * SECOND;
        self.seen.requests.values().filter(|asked| time > asked.at + patience).count()
    }
}

/// Returns whether a verdict has this host's own pause as its reason.
pub fn is_own_doing(name: &str) -> bool {
    let of = |silence: Silence| LostReason::Silence(silence).name();
    name == of(Silence::NoAnswerPaused)
}

/// Returns whether the connections between two nodes have credit.
pub fn has_credit(one: usize, other: usize) -> bool {
    zmq::world::with(|world| world.has_credit(one, other))
}
