//! One subscriber of a [feed](super). It changes its filters, pauses, and leaves, and checks that each record of a topic
//! that it knows is delivered or reported.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::simulated;
use std::time::{Duration, Instant};

use wakeful::{Client, Engine, Event, Host, LostReason, Outbox, Pressure, Registration, Subscriber, Target};

use super::{AMPLE, LIVES, LOSSLESS_TOPICS, Ledger, Plan, SOURCE, TICK, TOPICS, calls};
use crate::drains::draw_budget;
use crate::names::{channel, endpoint, rid};
use crate::node::{MILLI, SECOND};
use crate::promises::Expected;
use crate::run::draws::{below, between, one_in};
use crate::sessions::scene::Scene;
use crate::sessions::scene::roles::Role;

const FILTERS: [&[u8]; 7] = [b"", b"a", b"ab", b"ac", b"ad", b"ae", b"b"];
/// The least time from the start of a drain to its cancel.
const CANCEL_DELAY_MIN: u64 = 200 * MILLI;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Life {
    Unborn,
    Serving {
        leaves_at: u64,
    },
    /// It drains only its subscriber, like a middle stage, and then leaves.
    DrainingInput,
    /// It makes one call after the other during `calls`, and resumes at `resumes_at` unless it has stopped.
    Leaving {
        is_ample: bool,
        calls: (u64, u64),
        resumes_at: u64,
    },
    Stopped,
}

#[derive(Debug, Clone, Copy, Default)]
struct Topic {
    /// The number of the last record that was delivered or reported. `None` before the first record.
    seen: Option<u64>,
    /// Whether the topic was ever left without a filter. Its numbers may then jump.
    was_unwanted: bool,
}

pub(super) struct Sink<'a> {
    plan: &'a Plan,
    ledger: &'a RefCell<Ledger>,
    expected: Expected,
    reader: usize,
    /// How many subscribers have played its reader before.
    predecessors: usize,
    life: Life,
    filters: BTreeSet<&'static [u8]>,
    topics: [Topic; TOPICS.len()],
    /// How many records of each topic a complete drain must account for.
    owed: [u64; TOPICS.len()],
    has_backpressure: bool,
    has_publisher: bool,
    has_resumed: bool,
    /// Whether its subscriber has drained by itself, and completely.
    is_input_drained: bool,
    left_at: u64,
    is_calling: bool,
    /// Whether the present chain of calls has begun before the drain could cancel the filters.
    has_called_in_time: bool,
    paused_until: Option<u64>,
    acts_at: u64,
}

impl<'a> Sink<'a> {
    pub(super) fn start(
        scene: &mut Scene,
        plan: &'a Plan,
        ledger: &'a RefCell<Ledger>,
        reader: usize,
        predecessors: usize,
    ) -> Self {
        Self {
            plan,
            ledger,
            expected: scene.start(draw_budget()).promises.expected.clone(),
            reader,
            predecessors,
            life: Life::Unborn,
            filters: BTreeSet::from([&b"a"[..], FILTERS[below(FILTERS.len() as u64) as usize]]),
            topics: [Topic::default(); TOPICS.len()],
            owed: [0; TOPICS.len()],
            has_backpressure: one_in(2),
            has_publisher: false,
            has_resumed: false,
            is_input_drained: false,
            left_at: 0,
            is_calling: false,
            has_called_in_time: false,
            paused_until: None,
            acts_at: 0,
        }
    }

    fn subscribe(&mut self, engine: &mut Engine) {
        let subscriber =
            self.plan.ends.subscriber.subscriber(Subscriber::new(channel())).publisher(endpoint(SOURCE));
        let subscriber = if self.has_backpressure { subscriber.backpressure() } else { subscriber };
        engine.subscribe(self.filters.iter().fold(subscriber, |it, filter| it.filter(filter))).unwrap();
        let own = rid(1 + self.reader * LIVES + self.predecessors);
        engine.connect(Client::new(calls(), own).server("tcp://10.0.0.0:5001".parse().unwrap())).unwrap();
        self.serve();
    }

    /// The last subscriber of a reader stays. Some others leave in the middle of their handshake.
    fn serve(&mut self) {
        let time = if one_in(4) { below(10 * self.plan.latency + TICK) } else { below(3 * SECOND) };
        let is_last = self.predecessors == LIVES - 1;
        self.life = Life::Serving { leaves_at: if is_last { u64::MAX } else { simulated::now() + time } };
    }

    fn leave(&mut self, engine: &mut Engine) {
        let now = simulated::now();
        if one_in(4) {
            engine.drain_registration(&Registration::Subscriber(channel()), None).unwrap();
            self.life = Life::DrainingInput;
            self.owed = self.ledger.borrow().accepted;
            return;
        }
        let (is_ample, relocates) = self.plan.leave(engine, &self.expected);
        let calls = if relocates { (now + below(100 * MILLI), now + below(3 * SECOND)) } else { (0, 0) };
        let resumes_at =
            if self.plan.has_resumes && one_in(2) { now + below(1_500 * MILLI) } else { u64::MAX };
        self.life = Life::Leaving { is_ample, calls, resumes_at };
        self.left_at = now;
        self.owed = self.ledger.borrow().accepted;
    }

    fn leave_behind_input(&mut self, is_complete: bool, outbox: &mut Outbox<'_>) {
        if is_complete {
            self.check_accounts(self.owed, "after a complete drain of the subscriber");
        }
        let may_lose = self.plan.burst_max > 0 || self.plan.has_short_drains || self.has_resumed;
        assert!(is_complete || may_lose, "the subscriber's drain is incomplete, though nothing was lost");
        self.ledger.borrow_mut().has_incomplete_drain |= !is_complete;
        (self.is_input_drained, self.owed) = (is_complete, [0; TOPICS.len()]);
        let deadline = simulated::now() + AMPLE;
        outbox.drain(Instant::at(deadline)).unwrap();
        self.expected.stop_at(Some(deadline));
        self.life = Life::Leaving { is_ample: true, calls: (0, 0), resumes_at: u64::MAX };
    }

    /// Makes the next call of a relocation, if its time is not over.
    fn call(&mut self, outbox: &mut Outbox<'_>) {
        let was_calling = std::mem::take(&mut self.is_calling);
        let Life::Leaving { calls: (from, until), .. } = self.life else { return };
        let server = Target::Server(&calls(), &rid(SOURCE));
        self.is_calling = (from..until).contains(&simulated::now())
            && outbox.request(server, &[b"?"], Duration::from_secs(30)).is_ok();
        if !was_calling {
            self.has_called_in_time = simulated::now() < self.left_at + CANCEL_DELAY_MIN;
            // A later call can bring the feed back, as a resume does.
            self.has_resumed |= self.is_calling && !self.has_called_in_time;
        }
    }

    fn toggle_filter(&mut self, engine: &mut Engine) {
        let filter = FILTERS[below(FILTERS.len() as u64) as usize];
        let mut filters = self.filters.clone();
        if filters.insert(filter) {
            engine.add_filter(&channel(), filter).unwrap();
            self.filters = filters;
            return;
        }
        filters.remove(filter);
        let is_wanted = |topic: &&[u8]| filters.iter().any(|it| topic.starts_with(it));
        if TOPICS[..LOSSLESS_TOPICS].iter().all(is_wanted) {
            engine.remove_filter(&channel(), filter).unwrap();
            for (topic, name) in self.topics.iter_mut().zip(&TOPICS) {
                topic.was_unwanted |= name.starts_with(filter) && !is_wanted(name);
            }
            self.filters = filters;
        }
    }

    fn toggle_pause(&mut self, engine: &mut Engine) {
        let now = simulated::now();
        let pressure = match self.paused_until {
            Some(until) if now >= until => Pressure::Running,
            None if one_in(60) => Pressure::Paused,
            _ => return,
        };
        let time = if one_in(30) { between(15 * SECOND, 25 * SECOND) } else { below(500 * MILLI) };
        self.paused_until = (pressure == Pressure::Paused).then_some(now + time);
        engine.set_registration_pressure(&Registration::Subscriber(channel()), pressure).unwrap();
    }

    fn take_record(&mut self, index: usize, number: u64) {
        assert!(self.paused_until.is_none(), "a record comes in a pause");
        // A publisher that was not heard yet can have sent records before the cancel, but none of a required subscriber.
        let is_promised = self.plan.requires_all && self.plan.readers == 1 && index < LOSSLESS_TOPICS;
        assert!(!(self.is_input_drained && is_promised), "a record follows `Drained`");
        let topic = &mut self.topics[index];
        let seen = topic.seen.replace(number).unwrap_or(number - 1);
        assert!(seen < number, "record {number} of topic {index} follows {seen}");
        assert!(
            seen + 1 == number || topic.was_unwanted,
            "topic {index} jumps from {seen} to {number} without a gap"
        );
        if index < LOSSLESS_TOPICS {
            self.ledger.borrow_mut().received[self.reader].insert((index, number));
        }
        simulated::set_now(simulated::now() + self.plan.handler_time);
    }

    /// Checks that these many records of each topic were delivered or reported.
    fn check_accounts(&self, owed: [u64; TOPICS.len()], when: &str) {
        for (index, (topic, owed)) in self.topics.iter().zip(owed).enumerate() {
            let seen = topic.seen.filter(|_| !topic.was_unwanted).unwrap_or(owed);
            assert!(seen >= owed, "{when}, topic {index} has {seen} of {owed} records, and no gap");
        }
    }

    fn stop(&mut self, is_complete: bool) {
        if is_complete {
            self.check_accounts(self.owed, "after a complete drain");
        }
        let is_ample = matches!(self.life, Life::Leaving { is_ample: true, .. });
        let may_lose = self.plan.burst_max > 0 || self.plan.has_short_drains || self.has_resumed;
        assert!(is_complete || !is_ample || may_lose, "the drain is incomplete, though nothing was lost");
        let ledger = &mut *self.ledger.borrow_mut();
        ledger.has_incomplete_drain |= !is_complete;
        ledger.restarts[self.reader] += 1;
        self.life = Life::Stopped;
    }
}

fn index_of(topic: &[u8]) -> usize {
    TOPICS.iter().position(|it| *it == topic).unwrap()
}

impl Host for Sink<'_> {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Published { topic, sequence, .. } => {
                self.take_record(index_of(topic), sequence.unwrap().number)
            }
            Event::Gap { topic, missed, .. } => {
                if let Some(seen) = &mut self.topics[index_of(topic)].seen {
                    *seen += missed;
                }
            }
            Event::PublisherReady { .. } => self.has_publisher = true,
            Event::PublisherLost { reason, .. } => {
                assert!(!matches!(reason, LostReason::Silence(_)), "a healthy publisher is declared dead");
                self.has_publisher = false;
                if reason == LostReason::Orderly && matches!(self.life, Life::Serving { .. }) {
                    self.check_accounts(self.ledger.borrow().accepted, "at the publisher's graceful close");
                }
            }
            Event::Completed { .. } => {
                self.call(outbox);
                // The feed must last as long as the calls, except shortly before the deadline.
                let is_ample = matches!(self.life, Life::Leaving { is_ample: true, .. });
                if self.is_calling && self.has_called_in_time && is_ample {
                    self.owed = self.ledger.borrow().accepted;
                }
            }
            Event::Drained { is_complete, .. } => self.leave_behind_input(is_complete, outbox),
            Event::Stopped { .. } => self.stop(outbox.is_drain_complete()),
            _ => {}
        }
    }
}

impl Role for Sink<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let now = simulated::now();
        if now < self.acts_at {
            return Some(Instant::at(self.acts_at));
        }
        self.acts_at = now + below(2 * TICK);
        match self.life {
            Life::Stopped => return None,
            Life::Unborn if self.ledger.borrow().restarts[self.reader] < self.predecessors => {
                return Some(Instant::at(self.acts_at));
            }
            Life::Unborn => self.subscribe(engine),
            Life::Serving { leaves_at } if now >= leaves_at => self.leave(engine),
            Life::Serving { .. } if self.plan.has_filter_changes && one_in(10) => self.toggle_filter(engine),
            Life::Serving { .. } | Life::DrainingInput => {}
            Life::Leaving { resumes_at, .. } if now >= resumes_at => {
                if engine.resume().is_ok() {
                    self.expected.stop_at(None);
                    self.has_resumed = true;
                    self.serve();
                }
            }
            Life::Leaving { .. } if !self.is_calling => self.call(&mut engine.outbox()),
            Life::Leaving { .. } => {}
        }
        if self.has_backpressure && engine.snapshot().host != wakeful::HostState::Stopped {
            self.toggle_pause(engine);
        }
        Some(Instant::at(self.acts_at))
    }

    fn is_done(&self) -> bool {
        self.ledger.borrow().has_source_stopped && !self.has_publisher
    }
}
