//! `bridge`: a node whose records come from plain ZeroMQ sockets, or go to them. One thread serves both sides.

mod address;
mod flags;
mod forwarder;
mod from_plain;
mod link;
mod queues;
mod service;
mod socket;
mod to_service;
mod to_subscribers;
mod topics;

use std::error::Error;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use wakeful::internal::{shorten_drain, zmtp};
use wakeful::{Engine, Event, Outbox, Snapshot};

use crate::lines::Lines;
use crate::lines::counts::Counts;
pub use flags::Flags;
use flags::{Receiver, Sender};
use from_plain::FromPlain;
use queues::Queues;
use socket::AnyPlain;
use to_service::ToService;
use to_subscribers::ToSubscribers;

/// The time-out of a request whose caller names none, and of the wait for a server.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The open requests of one plain peer, by default.
const CONCURRENCY: u16 = 32;
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The time that the last records get to leave after a stop, as in the engine.
const LAST_RECORDS: Duration = Duration::from_millis(200);

/// One way across the bridge.
trait Direction {
    /// Takes an event of the engine, or returns it for the node to print.
    fn on_event<'a>(&mut self, event: Event<'a>, outbox: &mut Outbox<'_>) -> Option<Event<'a>>;

    /// Moves what can be moved now. Returns false while it may still make calls, which a draining engine would refuse.
    fn pump(&mut self, outbox: &mut Outbox<'_>, lines: &mut Lines, drain: Option<Drain>) -> bool;

    /// Ends and counts all that it still holds.
    fn give_up(&mut self, outbox: &mut Outbox<'_>);

    fn counts(&self) -> Counts;

    fn socket(&mut self) -> &mut dyn AnyPlain;
}

#[derive(Clone, Copy)]
struct Drain {
    begun: Instant,
    time: Duration,
}

impl Drain {
    fn left(self) -> Duration {
        self.time.saturating_sub(self.begun.elapsed())
    }

    /// Returns whether only the time is left in which the last answers and confirmations can travel.
    fn is_ending(self) -> bool {
        self.left() <= (self.time / 10).min(Duration::from_secs(1))
    }
}

#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct Bridge {
    direction: Box<dyn Direction>,
    /// Where the plain socket listens, until that is printed.
    pub bound: Option<String>,
    /// Whether the node serves only once a plain service is connected.
    pub awaits_peer: bool,
    takes_requests: bool,
    publishes: bool,
    drain: Option<Drain>,
    is_engine_draining: bool,
    troubles_told: u64,
    queues: Queues,
}

impl Bridge {
    pub fn open(flags: &Flags) -> Result<Self, Box<dyn Error>> {
        flags.check()?;
        let (mut direction, awaits_peer): (Box<dyn Direction>, _) = match (flags.from, flags.to) {
            (Some(sender), _) => (Box::new(FromPlain::open(flags, sender)?), false),
            (_, None | Some(Receiver::Sub)) => (Box::new(ToSubscribers::open(flags)?), false),
            (_, Some(kind)) => (Box::new(ToService::open(flags, kind)?), true),
        };
        let bound = direction.socket().endpoint();
        Ok(Self {
            direction,
            bound,
            awaits_peer,
            takes_requests: flags.takes_requests(),
            publishes: flags.from == Some(Sender::Pub),
            drain: None,
            is_engine_draining: false,
            troubles_told: 0,
            queues: Queues::default(),
        })
    }

    pub fn on_event<'a>(&mut self, event: Event<'a>, outbox: &mut Outbox<'_>) -> Option<Event<'a>> {
        if matches!(event, Event::Stopped { .. }) {
            self.give_up(outbox);
            self.queues.note_stop(outbox);
        }
        self.direction.on_event(event, outbox)
    }

    /// Moves records, and then waits for either side.
    pub fn step(&mut self, engine: &mut Engine, lines: &mut Lines, sleep_max: Duration) {
        let is_done = self.direction.pump(&mut engine.outbox(), lines, self.drain);
        if let Some(drain) = self.drain.filter(|_| is_done && !self.is_engine_draining) {
            self.queues.note_end(&mut engine.outbox());
            self.is_engine_draining = engine.drain(drain.left().max(LAST_RECORDS)).is_ok();
        }
        let due = engine.next_due().map_or(sleep_max, |due| due.at.saturating_duration_since(Instant::now()));
        wait(self.direction.socket(), Some(engine.as_fd()), sleep_max.min(due));
    }

    pub fn drain(&mut self, time: Duration) {
        (self.drain, self.is_engine_draining) = (Some(Drain { begun: Instant::now(), time }), false);
    }

    /// Call this before the engine stops, so that the last counts are whole.
    pub fn prepare_stop(&mut self, engine: &mut Engine) {
        self.give_up(&mut engine.outbox());
        if self.publishes {
            shorten_drain(engine);
        }
    }

    fn give_up(&mut self, outbox: &mut Outbox<'_>) {
        self.direction.give_up(outbox);
        self.queues.note_end(outbox);
    }

    /// Takes the engine's part of the counts.
    pub fn follow(&mut self, snapshot: &Snapshot) {
        self.queues.follow(snapshot);
    }

    pub fn counts(&self) -> Counts {
        self.queues.add_to(self.direction.counts())
    }

    /// Returns the counts if something has gone wrong since the last call.
    pub fn news(&mut self, snapshot: &Snapshot) -> Option<Counts> {
        self.follow(snapshot);
        Some(self.counts())
            .filter(|it| std::mem::replace(&mut self.troubles_told, it.troubles()) != it.troubles())
    }

    /// Waits until each plain peer has read to the end and closed, or the drain's time is over.
    pub fn close(mut self, must_stop: impl Fn() -> bool) -> Result<(), Box<dyn Error>> {
        let (mut before, begun, socket) = (self.counts(), Instant::now(), self.direction.socket());
        while !socket.is_closed()
            && (begun.elapsed() < LAST_RECORDS
                || self.drain.is_some_and(|it| !it.left().is_zero()) && !must_stop())
        {
            // Only the input of callers is lost here. That of other peers is filters, or late replies.
            before.cut_off += socket.wind_down() * u64::from(self.takes_requests);
            wait(socket, None, Duration::from_millis(5));
        }
        let is_closed = socket.is_closed();
        match socket.unsent() as u64 + self.counts().dropped - before.dropped + before.cut_off {
            0 if self.awaits_peer && !is_closed && before.forwarded > before.replied => {
                Err("the plain service has not read to the end".into())
            }
            0 => Ok(()),
            lost => Err(format!("the stop has cut off at least {lost} records").into()),
        }
    }
}

/// Waits until the socket has work, or the `other` descriptor is readable.
fn wait(socket: &dyn AnyPlain, other: Option<BorrowedFd<'_>>, time: Duration) {
    if let Some(own) = socket.awaited().filter(|_| !time.is_zero()) {
        let mut both = [own, other.unwrap_or(own)].map(|it| PollFd::from_borrowed_fd(it, PollFlags::IN));
        // A signal ends the wait, too.
        let _ = poll(&mut both, Some(&Timespec::try_from(time).unwrap_or_default()));
    }
}
