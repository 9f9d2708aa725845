//! The faults of a run: how each begins, and how it ends.

use wakeful::Pressure;
use zmq::world;

use super::Run;
use super::draws::{between, one_in};
use crate::names::Entry;
use crate::node::{MILLI, Node, PEER_DEADLINE, SECOND};
use crate::plain_server::PLAIN_SERVER;
use crate::{logger, network};

/// The shortest time between two stops of I/O threads. Together, stops of some seconds can delay an ACK past
/// the deadline, and the verdict is then correct (contract §3).
const LAG_PAUSE: u64 = 20 * SECOND;

/// A fault. It ends after `lasts` nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The process is stopped. Its clock goes on.
    Stop { node: usize, lasts: u64 },
    /// The host does not turn. libzmq's I/O thread goes on.
    Nap { node: usize, lasts: u64 },
    /// The machine is suspended. Its clock stands still.
    Suspend { node: usize, lasts: u64 },
    /// The process is killed. A new one starts when the fault ends.
    Kill { node: usize, lasts: u64 },
    /// The path from one node to another is blocked.
    Wall { from: usize, to: usize, lasts: u64 },
    /// The path between two nodes is blocked in both directions.
    Split { one: usize, other: usize, lasts: u64 },
    /// All connections between two nodes are reset.
    Reset { one: usize, other: usize },
    /// The host pauses receiving.
    Pause { node: usize, lasts: u64 },
    /// The host drains, relocates or fails, and resumes when the fault ends.
    Drain { node: usize, lasts: u64 },
    /// The host prepares its handlers, and resumes when the fault ends.
    Prepare { node: usize, lasts: u64 },
    /// The host drains or relocates, and must have stopped when the fault ends. Then a new process starts.
    Leave { node: usize, lasts: u64 },
    /// The host ends its registration, and registers again when the fault ends.
    Unregister { node: usize, lasts: u64 },
    /// The host closes one connection.
    Close { node: usize },
    /// The process has no file descriptor left.
    Scarce { node: usize, lasts: u64 },
    /// The service registry cannot be read.
    Store { lasts: u64 },
    /// The host goes on, but its clock stands still. Then the clock goes on from there, or shows the
    /// right time.
    Freeze { node: usize, lasts: u64 },
    /// The host's clock jumps ahead or goes back.
    Jump { node: usize, by: i64 },
    /// The process goes on, but its I/O thread stands still, or its bytes move with long gaps.
    Lag { node: usize, lasts: u64 },
    /// The path from a peer is blocked for almost the whole deadline. Shortly after it opens again, the
    /// node's process is stopped for `lasts`. So late answers wait for the node when it continues.
    Late { peer: usize, node: usize, lasts: u64 },
    /// The host takes a peer off its list.
    Unlist { node: usize, peer: usize, lasts: u64 },
    /// The host removes the filter of a topic.
    Unfilter { node: usize, topic: u8, lasts: u64 },
    /// The host serves with another weight.
    Weigh { node: usize, weight: u16, lasts: u64 },
}

impl Fault {
    /// Returns the time from its beginning to its end.
    pub(super) fn lasts(self) -> u64 {
        match self {
            Self::Stop { lasts, .. }
            | Self::Nap { lasts, .. }
            | Self::Suspend { lasts, .. }
            | Self::Prepare { lasts, .. }
            | Self::Kill { lasts, .. }
            | Self::Wall { lasts, .. }
            | Self::Split { lasts, .. }
            | Self::Pause { lasts, .. }
            | Self::Drain { lasts, .. }
            | Self::Scarce { lasts, .. }
            | Self::Store { lasts }
            | Self::Freeze { lasts, .. }
            | Self::Lag { lasts, .. }
            | Self::Unregister { lasts, .. }
            | Self::Unlist { lasts, .. }
            | Self::Unfilter { lasts, .. }
            | Self::Weigh { lasts, .. } => lasts,
            // The process ends after the turn in which the engine must have stopped.
            Self::Leave { lasts, .. } => lasts + SECOND,
            Self::Late { lasts, .. } => PEER_DEADLINE + lasts,
            Self::Reset { .. } | Self::Close { .. } => 0,
            // After the clock went back, the engine's time stands still for that long.
            Self::Jump { by, .. } => by.min(0).unsigned_abs(),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Begin(Fault),
    End(Fault),
    /// Every node of a described mesh reads the service registry.
    ReadStore,
}

impl Run {
    pub(super) fn step(&mut self, step: Step) {
        self.note(format_args!("{step:?}"));
        match step {
            Step::Begin(fault) => self.begin(fault),
            Step::End(fault) => self.end(fault),
            Step::ReadStore => self.read_store(),
        }
        (0..self.nodes.len()).for_each(|at| self.judge(at));
    }

    pub(super) fn begin(&mut self, fault: Fault) {
        let now = self.now;
        if matches!(fault, Fault::Nap { .. }) && !std::mem::replace(&mut self.has_napped, true) {
            self.nodes.iter_mut().for_each(|node| node.seen.style.odd_total = node.style.odd_total);
        }
        if let Fault::Drain { .. } | Fault::Leave { .. } | Fault::Nap { .. } = fault {
            // These records cross the notice, or pile up in the sockets.
            self.nodes.iter_mut().filter(|node| node.says_at != u64::MAX).for_each(|node| node.says_at = now);
        }
        match fault {
            Fault::Stop { node, .. } | Fault::Nap { node, .. } | Fault::Suspend { node, .. } => {
                let node = &mut self.nodes[node];
                if node.engine.is_some() && !node.is_stopped {
                    node.is_stopped = true;
                    node.silent_since = Some(now);
                    world::with(|world| world.stop(node.number, !matches!(fault, Fault::Nap { .. })));
                }
            }
            Fault::Kill { node, .. } => {
                let node = &mut self.nodes[node];
                if node.engine.is_some() {
                    node.kill(now);
                    node.is_stopped = false;
                    node.silent_since = None;
                }
            }
            Fault::Wall { from, to, .. } => self.wall(from, to),
            Fault::Split { one, other, .. } => {
                self.wall(one, other);
                self.wall(other, one);
            }
            Fault::Reset { one, other } => {
                network::reset(one, other);
                self.disturbed.insert((one, other), now);
            }
            Fault::Pause { node, .. } => self.nodes[node].pause(now),
            Fault::Drain { node, .. } => {
                let node = &mut self.nodes[node];
                node.leave(now, None);
            }
            Fault::Prepare { node, .. } => self.nodes[node].prepare(now),
            Fault::Leave { node, lasts } => {
                let node = &mut self.nodes[node];
                node.leave(now, Some(lasts));
            }
            Fault::Unregister { node, .. } => {
                let node = &mut self.nodes[node];
                if !node.is_stopped && node.is_registered {
                    node.unregister(now);
                    node.disturbed_at = now;
                }
            }
            Fault::Scarce { node, .. } => {
                self.nodes[node].scarce_since.get_or_insert(now);
                world::with(|world| world.exhaust(node, true));
            }
            Fault::Store { .. } => self.is_store_down = true,
            Fault::Freeze { node, .. } => {
                let node = &mut self.nodes[node];
                node.clock.stand(node.own(now));
                node.has_had_wrong_clock = true;
            }
            Fault::Jump { node, by } => {
                self.nodes[node].clock.ahead += by;
                self.nodes[node].has_had_wrong_clock = true;
                logger::restart(node);
            }
            Fault::Lag { node, lasts } => {
                if now > self.lagged_until + LAG_PAUSE {
                    self.lagged_until = now + lasts;
                    network::lag(node, Some(self.lagged_until));
                }
            }
            Fault::Late { peer, node, lasts } => {
                self.wall(peer, node);
                // The engine looks for an answer 50 ms before the deadline, and again at the deadline.
                let stops_at = (self.nodes[node].deadline_of(peer) - between(0, 50 * MILLI)).max(now);
                let opens_at = stops_at - between(0, 20 * MILLI);
                let (wall, stop) = (Fault::Wall { from: peer, to: node, lasts }, Fault::Stop { node, lasts });
                self.plan(opens_at, Step::End(wall));
                self.plan(stops_at, Step::Begin(stop));
                self.plan(stops_at + lasts, Step::End(stop));
            }
            Fault::Unlist { node, peer, .. } => {
                let node = &mut self.nodes[node];
                if !node.is_stopped && node.unlisted.insert(peer) {
                    node.unlisted_at.insert(peer, now);
                    node.pass_list(now);
                }
            }
            Fault::Unfilter { node, topic, .. } => self.nodes[node].set_filter(now, topic, false),
            Fault::Weigh { node, weight, .. } => self.nodes[node].set_weight(now, weight),
            Fault::Close { node } => {
                let node = &mut self.nodes[node];
                let first = node.seen.connections.keys().next().copied();
                if let Some(connection) = first {
                    node.call(now, |engine| engine.close(connection));
                    node.disturbed_at = now;
                }
            }
        }
    }

    /// Passes the service registry's entries to each node: which nodes run, and under which generation. One
    /// answer in eight has the revision before the current one. While the registry cannot be read, each node
    /// is notified of that instead.
    fn read_store(&mut self) {
        let now = self.now;
        self.plan(now + between(200 * MILLI, 3 * SECOND), Step::ReadStore);
        let plain = self.server.iter().map(|_| Entry { node: PLAIN_SERVER, generation: 1 });
        let entries: Vec<Entry> = self.nodes.iter().filter_map(Node::entry).chain(plain).collect();
        self.store_revision += 1;
        for node in &mut self.nodes {
            let (revision, entries) = match one_in(8) {
                true => (self.store_revision - 1, &self.last_entries),
                false => (self.store_revision, &entries),
            };
            node.read_store(now, revision, (!self.is_store_down).then_some(entries));
        }
        self.last_entries = entries;
    }

    /// Blocks the path from one node to another.
    pub(super) fn wall(&mut self, from: usize, to: usize) {
        network::wall(from, to, true);
        self.walls.entry((from, to)).or_insert(self.now);
    }

    pub(super) fn end(&mut self, fault: Fault) {
        let (now, is_traced) = (self.now, self.is_traced);
        match fault {
            Fault::Stop { node, lasts } | Fault::Nap { node, lasts } | Fault::Suspend { node, lasts } => {
                let node = &mut self.nodes[node];
                if node.engine.is_some() && node.is_stopped {
                    if let Fault::Suspend { .. } = fault {
                        let lost = lasts.min(now - node.silent_since.unwrap_or(now));
                        // A turn that was under way stood still, too. Otherwise its clock would go back.
                        node.behind += lost;
                        node.busy_until += lost;
                    }
                    node.is_stopped = false;
                    let slept_since = node.silent_since.take().unwrap_or(now);
                    (node.woke_at, node.slept) = (now, now - slept_since);
                    node.wakes_at = now + node.style.reaction;
                    world::with(|world| world.stop(node.number, false));
                    let node = node.number;
                    self.wake(node, slept_since);
                }
            }
            Fault::Kill { node, .. } => {
                let node = &mut self.nodes[node];
                if node.engine.is_none() {
                    node.start(now, is_traced);
                    node.disturbed_at = now;
                    if !node.is_registered {
                        // The process had no file descriptor left, so the host tries again.
                        let again = Fault::Unregister { node: node.number, lasts: 0 };
                        self.plan(now + SECOND, Step::End(again));
                    }
                }
            }
            Fault::Wall { from, to, .. } => self.open(from, to),
            Fault::Split { one, other, .. } => {
                self.open(one, other);
                self.open(other, one);
            }
            Fault::Reset { .. } | Fault::Close { .. } | Fault::Jump { .. } | Fault::Late { .. } => {}
            Fault::Freeze { node, .. } => {
                logger::restart(node);
                let node = &mut self.nodes[node];
                node.clock.go_on(node.own(now), one_in(2));
            }
            Fault::Lag { node, .. } => network::lag(node, None),
            Fault::Scarce { node, .. } => {
                self.nodes[node].scarce_since = None;
                world::with(|world| world.exhaust(node, false));
            }
            Fault::Store { .. } => self.is_store_down = false,
            // The process is stopped, so the host takes its change back later.
            Fault::Unlist { node, .. } | Fault::Unfilter { node, .. } | Fault::Weigh { node, .. }
                if self.nodes[node].is_stopped =>
            {
                self.plan(now + SECOND, Step::End(fault));
            }
            Fault::Unlist { node, peer, .. } => {
                if self.nodes[node].unlisted.remove(&peer) {
                    self.nodes[node].pass_list(now);
                    self.disturbed.insert((node, peer), now);
                }
            }
            Fault::Unfilter { node, topic, .. } => self.nodes[node].set_filter(now, topic, true),
            Fault::Weigh { node, .. } => self.nodes[node].set_weight(now, 100),
            Fault::Pause { node, .. } => {
                let node = &mut self.nodes[node];
                if node.is_paused {
                    if node.set_pressure(now, Pressure::Running) || node.engine.is_none() {
                        node.is_paused = false;
                        node.disturbed_at = now;
                    } else {
                        // The process is stopped, so the host resumes receiving later.
                        self.plan(now + SECOND, Step::End(fault));
                    }
                }
            }
            // A host that has stopped cannot resume.
            Fault::Drain { node, .. } | Fault::Prepare { node, .. } => {
                let node = &mut self.nodes[node];
                if node.is_drained && !node.seen.has_stopped && !node.resume(now) {
                    self.plan(now + SECOND, Step::End(fault));
                }
            }
            Fault::Leave { node, lasts } => {
                if self.nodes[node].leaves_by.is_some() {
                    self.begin(Fault::Kill { node, lasts });
                    self.end(Fault::Kill { node, lasts });
                } else {
                    // A gateway whose clock has gone back may have drained only its front.
                    self.end(Fault::Drain { node, lasts });
                }
            }
            Fault::Unregister { node, .. } => {
                let node = &mut self.nodes[node];
                if node.engine.is_some() && !node.is_registered {
                    if !node.is_stopped {
                        node.register(now);
                        node.wakes_at = now;
                        node.disturbed_at = now;
                    }
                    if !node.is_registered {
                        self.plan(now + SECOND, Step::End(fault));
                    }
                }
            }
        }
    }

    /// Reopens the path from one node to another.
    pub(super) fn open(&mut self, from: usize, to: usize) {
        network::wall(from, to, false);
        if self.walls.remove(&(from, to)).is_some() {
            self.disturbed.insert((from, to), self.now);
        }
    }
}
