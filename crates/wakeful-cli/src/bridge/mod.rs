//! `bridge`: a node whose records come from plain ZeroMQ sockets, or go to them. One thread serves both sides.

mod counts;
mod flags;
mod from_plain;
mod queue;
mod replies;
mod service;
mod socket;
mod to_plain;

use std::error::Error;
use std::os::fd::AsRawFd;
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{Engine, Event, Outbox};

use crate::lines::Lines;
use crate::signals;
pub use counts::Counts;
pub use flags::Flags;
use from_plain::FromPlain;
use socket::{Awaited, Place, Plain};
use to_plain::{ToService, ToSubscribers};

/// The time-out of a request whose caller names none.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The most records that one socket brings between two turns.
const BURST: usize = 256;
/// The time that the last records get to leave after a stop, as in the engine.
const LAST_RECORDS: Duration = Duration::from_millis(200);

/// One way across the bridge.
trait Direction {
    /// Takes an event of the engine, or returns it for the node to print.
    fn on_event<'a>(&mut self, event: Event<'a>, outbox: &mut Outbox<'_>) -> Option<Event<'a>>;

    /// Moves what can be moved now. Returns false while it may still make calls, which a draining engine would refuse.
    fn pump(&mut self, outbox: &mut Outbox<'_>, lines: &mut Lines, drain: Option<Drain>) -> bool;

    /// Lists what could let it move more. Returns the longest wait for that.
    fn awaits<'a>(&'a self, awaited: &mut Awaited<'a>) -> Duration;

    /// Ends and counts all that it still holds.
    fn give_up(&mut self, outbox: &mut Outbox<'_>);

    fn counts(&self) -> Counts;

    /// Returns the socket whose last records must leave.
    fn socket(&self) -> Option<&Plain>;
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

pub struct Bridge {
    direction: Box<dyn Direction>,
    place: Place,
    /// Where the plain socket listens, until that is printed.
    pub bound: Option<String>,
    /// Whether the node serves only once a plain service is connected.
    pub awaits_peer: bool,
    drain: Option<Drain>,
    is_engine_draining: bool,
    troubles_told: u64,
}

impl Bridge {
    pub fn open(flags: &Flags) -> Result<Self, Box<dyn Error>> {
        flags.check()?;
        let place = Place::of(flags);
        let (direction, awaits_peer): (Box<dyn Direction>, _) = match flags.to {
            None => (Box::new(FromPlain::open(flags, &place)?), false),
            Some(flags::Receiver::Sub) => (Box::new(ToSubscribers::open(&place)?), false),
            Some(_) => (Box::new(ToService::open(flags, &place)?), true),
        };
        let bound = flags.plain_bind.as_ref().and_then(|_| direction.socket()?.endpoint());
        Ok(Self {
            direction,
            place,
            bound,
            awaits_peer,
            drain: None,
            is_engine_draining: false,
            troubles_told: 0,
        })
    }

    pub fn on_event<'a>(&mut self, event: Event<'a>, outbox: &mut Outbox<'_>) -> Option<Event<'a>> {
        if matches!(event, Event::Stopped { .. }) {
            self.give_up(outbox);
        }
        self.direction.on_event(event, outbox)
    }

    /// Moves records, and then waits for either side.
    pub fn step(
        &mut self,
        engine: &mut Engine,
        lines: &mut Lines,
        sleep_max: Duration,
    ) -> Result<(), Box<dyn Error>> {
        let is_done = self.direction.pump(&mut engine.outbox(), lines, self.drain);
        if let Some(drain) = self.drain.filter(|_| is_done && !self.is_engine_draining) {
            self.is_engine_draining = engine.drain(Instant::now() + drain.left().max(LAST_RECORDS)).is_ok();
        }
        let mut awaited = Awaited::new();
        awaited.push(zmq::PollItem::from_fd(engine.as_raw_fd(), zmq::POLLIN));
        let due = engine.next_due().map_or(sleep_max, |due| due.at.saturating_duration_since(Instant::now()));
        let sleep = self.direction.awaits(&mut awaited).min(sleep_max).min(due);
        match zmq::poll(&mut awaited, sleep.as_micros().div_ceil(1_000).try_into()?) {
            Ok(_) | Err(zmq::Error::EINTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    pub fn drain(&mut self, time: Duration) {
        (self.drain, self.is_engine_draining) = (Some(Drain { begun: Instant::now(), time }), false);
    }

    pub fn give_up(&mut self, outbox: &mut Outbox<'_>) {
        self.direction.give_up(outbox);
    }

    pub fn counts(&self) -> Counts {
        self.direction.counts()
    }

    /// Returns the counts if something has gone wrong since the last call.
    pub fn news(&mut self) -> Option<Counts> {
        Some(self.counts())
            .filter(|it| std::mem::replace(&mut self.troubles_told, it.troubles()) != it.troubles())
    }

    /// Waits until the kernel has the last records for the plain peers, or the drain's time is over.
    pub fn close(self) -> Result<(), Box<dyn Error>> {
        let (Self { direction, place, drain, .. }, begun) = (self, Instant::now());
        direction.socket().inspect(|socket| socket.linger(Duration::MAX));
        drop(direction);
        // Only the end of the context shows that they have left, and nothing interrupts it.
        let ending = thread::Builder::new().spawn(move || drop(place))?;
        while !ending.is_finished() {
            let has_time = signals::caught().is_none() && drain.is_some_and(|drain| !drain.left().is_zero());
            if !has_time && begun.elapsed() >= LAST_RECORDS {
                return Err("a plain peer has not taken its last records, so they are lost".into());
            }
            thread::sleep(Duration::from_millis(2));
        }
        Ok(())
    }
}
