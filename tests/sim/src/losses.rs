//! Plays a publisher whose queues overflow and are cut, while new topics keep appearing. Each record that it drops
//! must be in a gap, also for a filter that was added late or has come back.
//!
//! A topic is a letter, which a filter selects, and a number. The topic 0 of each letter carries the flood.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::simulated;
use std::time::Instant;

use mio::tcp;
use wakeful::{Engine, Event, Host, LostReason, Outbox, Publisher, Subscriber, Transport};

use crate::drains::draw_budget;
use crate::names::{channel, endpoint};
use crate::node::{MILLI, SECOND};
use crate::promises::Expected;
use crate::run::Outcome;
use crate::run::draws::{MICRO, below, between, one_in};
use crate::sessions::scene::roles::Role;
use crate::sessions::scene::{Scene, bind};
use crate::setup::{Bound, Ends};

const SOURCE: usize = 0;
const LETTERS: [u8; 3] = *b"abc";
const TICK: u64 = 50 * MILLI;
const FEED_TIME: u64 = 14 * SECOND;
/// A deadline that leaves time for any backlog.
const AMPLE: u64 = 100 * SECOND;

type Topic = [u8; 3];

#[derive(Debug)]
struct Plan {
    ends: Ends,
    readers: usize,
    bound: Bound,
    retains: bool,
    /// Whether the publisher forgets retained topics now and then.
    forgets: bool,
    flood_bytes: u64,
    /// How many quiet topics each letter can get.
    quiet_topics: u64,
}

impl Plan {
    fn draw() -> Self {
        let retains = one_in(3);
        Self {
            ends: Ends::draw(Transport::Direct, true),
            readers: between(1, 5) as usize,
            bound: Bound::draw_short(),
            retains,
            forgets: retains && one_in(3),
            flood_bytes: [500, 3_000][below(2) as usize],
            quiet_topics: [4, 40, 1_000][below(3) as usize],
        }
    }
}

#[derive(Default)]
struct Ledger {
    ready_readers: usize,
    /// How many records each topic has had.
    published: BTreeMap<Topic, u64>,
    has_feed_ended: bool,
}

impl Ledger {
    fn of_letter(&self, letter: u8) -> BTreeMap<Topic, u64> {
        self.published
            .range([letter, 0, 0]..[letter + 1, 0, 0])
            .map(|(topic, count)| (*topic, *count))
            .collect()
    }
}

/// Plays the run of the present seed.
pub fn run() -> Outcome {
    Outcome::of_scene(&Plan::draw(), play)
}

fn play(plan: &Plan) {
    tcp::with(|network| {
        network.buffer_bytes = 8 << 10;
        network.latency_max = between(200 * MICRO, 20 * MILLI);
    });
    let ledger = RefCell::default();
    let mut scene = Scene::on(Transport::Direct);
    let mut source = Source::start(&mut scene, plan, &ledger);
    let mut readers: Vec<_> = (0..plan.readers).map(|_| Reader::start(&mut scene, plan, &ledger)).collect();
    let mut roles: Vec<&mut dyn Role> = vec![&mut source];
    roles.extend(readers.iter_mut().map(|reader| reader as &mut dyn Role));
    scene.play(&mut roles, 3 * AMPLE);
}

struct Source<'a> {
    plan: &'a Plan,
    ledger: &'a RefCell<Ledger>,
    expected: Expected,
    /// When the feed ends, once it has begun.
    ends_at: Option<u64>,
    acts_at: u64,
    has_stopped: bool,
}

impl<'a> Source<'a> {
    fn start(scene: &mut Scene, plan: &'a Plan, ledger: &'a RefCell<Ledger>) -> Self {
        let publisher =
            plan.bound.apply(plan.ends.publisher.publisher(Publisher::new(channel(), bind(SOURCE, 5000))));
        let node = scene.start(draw_budget());
        node.engine
            .bind_publisher(if plan.retains { publisher.retain_latest(1 << 30) } else { publisher })
            .unwrap();
        Self {
            plan,
            ledger,
            expected: node.promises.expected.clone(),
            ends_at: None,
            acts_at: 0,
            has_stopped: false,
        }
    }

    fn feed(&self, outbox: &mut Outbox<'_>) {
        for _ in 0..below(if one_in(30) { 200 } else { 16 }) {
            let number = if one_in(5) { between(1, self.plan.quiet_topics) as u16 } else { 0 };
            let [high, low] = number.to_be_bytes();
            let topic = [LETTERS[below(3) as usize], high, low];
            let payload = vec![0; if number == 0 { self.plan.flood_bytes as usize } else { 10 }];
            outbox.publish(&channel(), &topic, &[&payload]).unwrap();
            *self.ledger.borrow_mut().published.entry(topic).or_default() += 1;
            if self.plan.forgets && one_in(10) {
                outbox.forget_retained(&channel(), &[topic[0], 0, between(1, 40) as u8]).unwrap();
            }
        }
    }
}

impl Host for Source<'_> {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        self.has_stopped |= matches!(event, Event::Stopped { .. });
    }
}

impl Role for Source<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let now = simulated::now();
        if self.ledger.borrow().has_feed_ended {
            return None;
        }
        if now >= self.acts_at {
            self.acts_at = now + TICK;
            if self.ledger.borrow().ready_readers < self.plan.readers {
                // Each reader gets the feed from its start.
            } else if now < *self.ends_at.get_or_insert(now + FEED_TIME) {
                self.feed(&mut engine.outbox());
            } else {
                self.ledger.borrow_mut().has_feed_ended = true;
                engine.drain(Instant::at(now + AMPLE)).unwrap();
                self.expected.stop_at(Some(now + AMPLE));
            }
        }
        Some(Instant::at(self.acts_at))
    }

    fn is_done(&self) -> bool {
        self.has_stopped
    }
}

/// What a reader knows of one of its filters, since it has last added it.
#[derive(Default)]
struct Filter {
    is_initial: bool,
    /// The counts of its topics when it was added.
    at_addition: BTreeMap<Topic, u64>,
    /// Their counts when it was confirmed. All later records must be delivered or reported.
    at_confirmation: Option<BTreeMap<Topic, u64>>,
    /// How many records were delivered or reported since then.
    accounted: BTreeMap<Topic, u64>,
}

struct Reader<'a> {
    plan: &'a Plan,
    ledger: &'a RefCell<Ledger>,
    expected: Expected,
    filters: BTreeMap<u8, Filter>,
    /// The number of each topic's last record.
    newest: BTreeMap<Topic, u64>,
    changes_filters: bool,
    is_ready: bool,
    /// When it next stands still for some seconds.
    freezes_at: u64,
    drains_at: u64,
    /// The counts of all topics when its drain began.
    at_drain: Option<BTreeMap<Topic, u64>>,
    acts_at: u64,
    is_done: bool,
}

impl<'a> Reader<'a> {
    fn start(scene: &mut Scene, plan: &'a Plan, ledger: &'a RefCell<Ledger>) -> Self {
        let letters = &LETTERS[..if one_in(3) { between(1, 2) as usize } else { 3 }];
        let subscriber = plan
            .ends
            .subscriber
            .subscriber(Subscriber::new(channel()))
            .report_caught_up()
            .publisher(endpoint(SOURCE));
        let node = scene.start(draw_budget());
        node.engine.subscribe(letters.iter().fold(subscriber, |it, letter| it.filter(&[*letter]))).unwrap();
        node.pace = (if one_in(3) { 0 } else { below(100 * MILLI) }, SECOND..u64::MAX);
        let initial =
            || Filter { is_initial: true, at_confirmation: Some(BTreeMap::new()), ..Filter::default() };
        Self {
            plan,
            ledger,
            expected: node.promises.expected.clone(),
            filters: letters.iter().map(|letter| (*letter, initial())).collect(),
            newest: BTreeMap::new(),
            changes_filters: one_in(2),
            is_ready: false,
            freezes_at: between(SECOND, FEED_TIME),
            drains_at: if one_in(4) { between(2 * SECOND, FEED_TIME) } else { u64::MAX },
            at_drain: None,
            acts_at: 0,
            is_done: false,
        }
    }

    fn toggle_filter(&mut self, engine: &mut Engine) {
        let letter = LETTERS[below(3) as usize];
        match self.filters.get(&letter) {
            None => {
                engine.add_filter(&channel(), &[letter]).unwrap();
                self.filters.insert(
                    letter,
                    Filter { at_addition: self.ledger.borrow().of_letter(letter), ..Filter::default() },
                );
            }
            // The `CaughtUp` of an earlier addition must not pass for that of the next.
            Some(filter) if filter.at_confirmation.is_some() && self.filters.len() > 1 => {
                engine.remove_filter(&channel(), &[letter]).unwrap();
                self.filters.remove(&letter);
            }
            Some(_) => {}
        }
    }

    fn confirm(&mut self, letter: u8) {
        let filter = self.filters.get_mut(&letter).unwrap();
        filter.at_confirmation = Some(self.ledger.borrow().of_letter(letter));
        for (topic, count) in filter.at_addition.iter().filter(|_| self.plan.retains && !self.plan.forgets) {
            assert!(
                self.newest.get(topic) >= Some(count),
                "`CaughtUp` comes without record {count} of {topic:?}"
            );
        }
    }

    fn account(&mut self, topic: Topic, records: u64) {
        if let Some(filter) = self.filters.get_mut(&topic[0]).filter(|it| it.at_confirmation.is_some()) {
            *filter.accounted.entry(topic).or_default() += records;
        }
    }

    /// Checks that the records up to these counts were delivered or reported.
    fn check(&self, counts: &BTreeMap<Topic, u64>) {
        for (topic, &count) in counts {
            let Some(filter) = self.filters.get(&topic[0]) else { continue };
            let Some(before) = &filter.at_confirmation else { continue };
            let owed = count.saturating_sub(before.get(topic).copied().unwrap_or(0));
            let accounted = filter.accounted.get(topic).copied().unwrap_or(0);
            assert!(
                accounted >= owed,
                "{topic:?} has {accounted} of {owed} records, and no gap for the others"
            );
            if self.plan.retains && !self.plan.forgets {
                assert!(self.newest.get(topic) >= Some(&count), "{topic:?} lacks its newest record");
            } else if filter.is_initial && !self.plan.retains {
                assert!(accounted <= self.ledger.borrow().published[topic], "{topic:?} has a false gap");
            }
        }
    }
}

impl Host for Reader<'_> {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::CaughtUp { filter: None, .. } => {
                self.is_ready = true;
                self.ledger.borrow_mut().ready_readers += 1;
            }
            Event::CaughtUp { filter: Some(filter), .. } => self.confirm(filter[0]),
            Event::Published { topic, sequence, .. } => {
                let topic = topic.try_into().unwrap();
                self.newest.insert(topic, sequence.unwrap().number);
                self.account(topic, 1);
            }
            Event::Gap { topic, missed, .. } => self.account(topic.try_into().unwrap(), missed),
            Event::PublisherLost { reason, .. } if self.at_drain.is_none() => {
                assert_eq!(reason, LostReason::Orderly);
                self.check(&self.ledger.borrow().published);
                self.is_done = true;
            }
            Event::Stopped { .. } => {
                if let Some(counts) = self.at_drain.as_ref().filter(|_| outbox.is_drain_complete()) {
                    self.check(counts);
                }
                self.is_done = true;
            }
            _ => {}
        }
    }
}

impl Role for Reader<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let now = simulated::now();
        if !self.is_ready || self.at_drain.is_some() || self.ledger.borrow().has_feed_ended {
            return None;
        }
        if now >= self.acts_at {
            self.acts_at = now + below(10 * TICK);
            if now >= self.drains_at {
                self.at_drain = Some(self.ledger.borrow().published.clone());
                engine.drain(Instant::at(now + AMPLE)).unwrap();
                self.expected.stop_at(Some(now + AMPLE));
            } else if now >= self.freezes_at {
                let time = between(SECOND, 9 * SECOND);
                self.freezes_at = now + time + between(SECOND, FEED_TIME);
                simulated::set_now(now + time);
            } else if self.changes_filters && one_in(3) {
                self.toggle_filter(engine);
            }
        }
        Some(Instant::at(self.acts_at))
    }

    fn is_done(&self) -> bool {
        self.is_done
    }
}
