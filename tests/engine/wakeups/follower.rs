//! A host that makes only the turns that the contract demands. It turns when the descriptor is readable, when
//! `next_due` has come, and when the last report said that work is left. Any further turn could hide a lost
//! wake-up.

use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use wakeful::{Client, DueReason, Endpoint, Engine, Event, Host, Outbox, Report, Server};
use wakeful_testkit::transport;
use wakeful_testkit::*;

/// How the host waits on the engine's descriptor. That descriptor is itself a poller, so it is nested in the
/// host's own poller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trigger {
    Edge,
    Level,
}

/// The reason for a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Due,
    Descriptor,
}

pub struct Follower<H> {
    pub engine: Engine,
    pub host: H,
    /// The virtual time of every turn. Only the test and [`Follower::wait_for_room`] set it. So no turn
    /// becomes due by chance.
    pub now: Instant,
    trigger: Trigger,
    poll: Poll,
    events: Events,
    /// An edge was seen, and no turn has followed yet.
    edge: bool,
    last: Option<Report>,
}

impl<H: Host> Follower<H> {
    pub fn new(config: Config, trigger: Trigger, host: H) -> Self {
        Self::of(transport::engine(config), trigger, host)
    }

    pub fn of(engine: Engine, trigger: Trigger, host: H) -> Self {
        let poll = Poll::new().unwrap();
        let fd = engine.as_raw_fd();
        poll.registry().register(&mut SourceFd(&fd), Token(0), Interest::READABLE).unwrap();
        let (now, events) = (clock::now(), Events::with_capacity(4));
        // A host must turn once at the start.
        Self { engine, host, now, trigger, poll, events, edge: true, last: None }
    }

    pub fn serve(&mut self, name: &str) -> Endpoint {
        let server = Server::new(channel(), rid(name), "tcp://127.0.0.1:0".parse().unwrap());
        let bound = self.engine.serve(server).unwrap();
        wakeful_testkit::claim(bound.as_str());
        Endpoint::try_from(&bound).unwrap()
    }

    pub fn connect(&mut self, name: &str, servers: &[Endpoint]) {
        let client = Client::new(channel(), rid(name));
        let client = servers.iter().fold(client, |client, server| client.server(server.clone()));
        self.engine.connect(client).unwrap();
    }

    /// Returns whether the descriptor is readable, without waiting. An edge is remembered until the next
    /// turn.
    pub fn look(&mut self) -> bool {
        self.wait(Duration::ZERO)
    }

    fn wait(&mut self, span: Duration) -> bool {
        match self.trigger {
            Trigger::Edge => {
                let span = if self.edge { Duration::ZERO } else { span };
                self.poll.poll(&mut self.events, Some(span)).unwrap();
                self.edge |= !self.events.is_empty();
                self.edge
            }
            Trigger::Level => {
                let mut item = [zmq::PollItem::from_fd(self.engine.as_raw_fd(), zmq::POLLIN)];
                zmq::poll(&mut item, span.as_millis() as i64).unwrap() > 0 || std::mem::take(&mut self.edge)
            }
        }
    }

    /// Call this before a turn that is made on the engine itself.
    pub fn forget_edge(&mut self) {
        self.edge = false;
    }

    /// Turns once, whether the contract demands it or not.
    pub fn turn(&mut self) -> Report {
        self.edge = false;
        let report = self.engine.turn_at(self.now, &mut self.host);
        self.last = Some(report);
        report
    }

    /// If records wait for room in a full queue, moves the time to their next attempt. This is the only timer
    /// that may help a record. A report names only the earliest timer, so any timer that earlier attempts
    /// have brought nearer than 50 ms can hide this one.
    fn wait_for_room(&mut self) {
        if let Some(next) = self.last.and_then(|last| last.next)
            && (next.reason == DueReason::QueueFull || next.at < self.now + ms(50))
        {
            self.now = self.now.max(next.at);
        }
    }

    /// Turns once if the contract demands it. Waits up to `span` for the descriptor.
    pub fn follow(&mut self, span: Duration) -> Option<Cause> {
        let now = self.now;
        let is_due = |last: Report| last.next.is_some_and(|next| next.at <= now);
        let cause = if self.look() {
            Cause::Descriptor
        } else if self.last.is_some_and(is_due) {
            Cause::Due
        } else if self.wait(span) {
            Cause::Descriptor
        } else {
            return None;
        };
        let _ = self.turn();
        Some(cause)
    }
}

/// Follows every node until `done`. Panics if no node has a reason to turn until the watchdog ends the wait,
/// because a record is then stranded.
pub fn follow_until<H: Host>(
    nodes: &mut [Follower<H>],
    what: &str,
    mut done: impl FnMut(&mut [Follower<H>]) -> bool,
) {
    let mut last = Instant::now();
    while !done(nodes) {
        if follow_each(nodes) {
            last = Instant::now();
        }
        let due = nodes.iter().map(|node| node.last?.next.map(|next| (next.reason, next.at - node.now)));
        assert!(last.elapsed() < WATCHDOG, "stranded: {what}; due: {:?}", due.collect::<Vec<_>>());
    }
}

/// Follows every node until none has a reason to turn, and nothing is on its way.
pub fn rest<H: Host>(nodes: &mut [Follower<H>]) {
    settle_by(|| follow_each(nodes) || nodes.iter_mut().any(Follower::look));
}

fn follow_each<H: Host>(nodes: &mut [Follower<H>]) -> bool {
    let mut turned = false;
    for node in &mut *nodes {
        turned |= node.follow(Duration::ZERO).is_some();
    }
    if !turned {
        for node in &mut *nodes {
            node.wait_for_room();
        }
        // The engines stay out of this wait, because their own poll would consume the edge.
        pause([]);
    }
    turned
}

/// A host that records the sender of each message.
#[derive(Default)]
pub struct Counts {
    /// The RID of each message's sender, in order.
    pub from: Vec<Vec<u8>>,
    pub ready: usize,
}

impl Host for Counts {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::Ready { .. } => self.ready += 1,
            Event::Message { peer, .. } => self.from.push(peer.rid().as_bytes().to_vec()),
            Event::Lost { peer, reason } => panic!("lost {peer:?}: {reason:?}"),
            _ => {}
        }
    }
}
