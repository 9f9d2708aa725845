//! Plays a publisher whose queues count bytes, and readers that are slower than its feed or stand still. Checks the rules of
//! such a queue against what each reader gets.
//!
//! No call tells how many bytes a queue holds. But the *backlog* of a record is known afterwards: the earlier records that
//! its reader got, and had not got yet when it was published. They were in the queue then, or in the buffers behind it.

use std::cell::RefCell;
use std::simulated;
use std::time::Instant;

use mio::tcp;
use wakeful::{Engine, Event, Host, Outbox, Publisher, SendError, Subscriber, Transport};

use crate::drains::draw_budget;
use crate::names::{channel, endpoint};
use crate::node::{MILLI, SECOND};
use crate::payload::{self, NUMBER_BYTES};
use crate::run::Outcome;
use crate::run::draws::{MICRO, below, between, one_in};
use crate::sessions::scene::roles::Role;
use crate::sessions::scene::{Scene, bind};
use crate::setup::{BATCH_BYTES, Bound, Ends, Numbering, OVERHEAD_BYTES, QUEUE_BYTES_MIN};

const SOURCE: usize = 0;
const READERS_MAX: usize = 3;
/// The topic of the feed, one with a record now and then, and one for `try_publish`.
const FEED: u8 = 0;
const QUIET: u8 = 1;
const LOSSLESS: u8 = 2;
const TOPICS: usize = 3;
/// The time between two acts of a host. By then, the records of the last act are queued or dropped.
const TICK: u64 = 50 * MILLI;
const FEED_TIME: u64 = 20 * SECOND;
/// The time in which the feed would fill a queue.
const FILL_TIME: u64 = 2 * SECOND;
/// A heartbeat follows each record within this time.
const HEARTBEAT_TIME_MAX: u64 = 5 * SECOND + 10 * TICK;
/// The size of each buffer of TCP. Small ones keep the backlog close to the queue.
const BUFFER_BYTES: u64 = 4 << 10;
/// The most that a record counts in a queue besides its payload, and the most that each of its parts adds.
const RECORD_OVERHEAD_MAX: u64 = OVERHEAD_BYTES + 64;
const PART_OVERHEAD_MAX: u64 = 9;
/// The least that a record counts if it shares an envelope: its head, the length of one part, and its number.
const JOINED_BYTES_MIN: u64 = 3 + 4 + NUMBER_BYTES as u64;

#[derive(Debug)]
struct Plan {
    is_numbered: bool,
    ends: Ends,
    readers: usize,
    bytes_max: u64,
    /// Most records have up to `small_bytes`, and one in `large_one_in` has up to `large_bytes`.
    small_bytes: u64,
    large_bytes: u64,
    large_one_in: u64,
    has_lossless: bool,
}

impl Plan {
    fn draw() -> Self {
        let sizes = [(50, 100), (50, 100), (50, 3_000), (2_000, 3_000), (50, 30_000), (2_000, 70_000)];
        let (is_numbered, (small_bytes, large_bytes)) = (!one_in(3), sizes[below(6) as usize]);
        let least = QUEUE_BYTES_MIN.max(4 * Self::record_size(large_bytes));
        Self {
            is_numbered,
            ends: Ends::draw(Transport::Direct, is_numbered),
            readers: between(1, READERS_MAX as u64) as usize,
            bytes_max: if one_in(3) { least } else { between(least, 400 << 10) },
            small_bytes,
            large_bytes,
            large_one_in: between(2, 50),
            has_lossless: one_in(2),
        }
    }

    /// Returns the size of a record with such a payload, with its topic and the lengths of its parts.
    fn record_size(payload_bytes: u64) -> u64 {
        payload_bytes + (2 << 10)
    }

    /// Returns the largest payload of one message in the queue.
    fn message_bytes_max(&self) -> u64 {
        self.large_bytes.max(if self.is_numbered { BATCH_BYTES } else { 0 })
    }

    /// Returns the most records in a queue. Heartbeats may add a quarter, and the last message can exceed the bound.
    fn queued_max(&self) -> usize {
        let bytes = self.bytes_max * 5 / 4;
        (if self.is_numbered { (bytes + BATCH_BYTES) / JOINED_BYTES_MIN } else { bytes / OVERHEAD_BYTES + 1 })
            as usize
    }

    /// Returns how many bytes can lie behind the queue: in TCP's two buffers, and in the reader's own.
    fn transit_bytes_max(&self) -> u64 {
        3 * BUFFER_BYTES + self.message_bytes_max()
    }
}

#[derive(Debug)]
struct Record {
    topic: u8,
    at: u64,
    bytes: u64,
    /// The most that it counts in a queue.
    weight: u64,
    /// How many records each topic had had before it.
    earlier: [u64; TOPICS],
    /// How many records each reader had got when it was published, and one tick later.
    got_before: [usize; READERS_MAX],
    got_after: [usize; READERS_MAX],
}

/// What all hosts have seen together. A record's number is its place in `records`.
#[derive(Debug, Default)]
struct Ledger {
    ready_readers: usize,
    records: Vec<Record>,
    /// How many records each topic has had.
    published: [u64; TOPICS],
    /// The numbers of the records that each reader has got.
    got: [Vec<usize>; READERS_MAX],
}

impl Ledger {
    fn progress(&self) -> [usize; READERS_MAX] {
        self.got.each_ref().map(Vec::len)
    }
}

/// Plays the run of the present seed.
pub fn run() -> Outcome {
    Outcome::of_scene(&Plan::draw(), play)
}

fn play(plan: &Plan) {
    tcp::with(|network| {
        network.buffer_bytes = BUFFER_BYTES as usize;
        network.latency_max = between(200 * MICRO, 5 * MILLI);
    });
    let ledger = RefCell::default();
    let mut scene = Scene::on(Transport::Direct);
    let mut source = Source::start(&mut scene, plan, &ledger);
    let mut readers: Vec<_> =
        (0..plan.readers).map(|reader| Reader::start(&mut scene, plan, &ledger, reader)).collect();
    let mut roles: Vec<&mut dyn Role> = vec![&mut source];
    roles.extend(readers.iter_mut().map(|reader| reader as &mut dyn Role));
    scene.play(&mut roles, 5 * FEED_TIME);
    (0..plan.readers).for_each(|reader| check_backlogs(plan, &ledger.borrow(), reader));
}

/// Checks that each record was queued or dropped for a reader as its backlog demands.
fn check_backlogs(plan: &Plan, ledger: &Ledger, reader: usize) {
    let got = &ledger.got[reader];
    // These are the bytes and the weight of the first records that the reader has got, by their count.
    let mut sums = vec![(0, 0)];
    for record in got.iter().map(|number| &ledger.records[*number]) {
        let (bytes, weight) = sums[sums.len() - 1];
        sums.push((bytes + record.bytes, weight + record.weight));
    }
    // The reserve of `try_publish` is an eighth of the queue. The few heartbeats of a run take less than another.
    let (bound, reserve, heartbeats) = (plan.bytes_max, plan.bytes_max / 8, plan.bytes_max / 8);
    let reserve = if plan.has_lossless { reserve } else { 0 };
    let stretches = stretch_weights(ledger, got);
    let (mut ahead, mut was_queued) = (0, true);
    for (number, record) in ledger.records.iter().enumerate() {
        let is_queued = got.get(ahead) == Some(&number);
        if record.topic == LOSSLESS {
            assert!(is_queued, "record {number} of `try_publish` was dropped");
            ahead += 1;
            continue;
        }
        if is_queued {
            let held_min = sums[ahead].0.saturating_sub(sums[record.got_after[reader]].0);
            // The earlier records of its own batch are no part of the queue that it has found.
            let held_max = if was_queued { bound + plan.message_bytes_max() } else { bound / 2 };
            assert!(
                held_min <= held_max + plan.transit_bytes_max(),
                "record {number} was queued behind {held_min} bytes; the one before it was queued: {was_queued}"
            );
        } else if plan.readers == 1 || stretches[number] < bound {
            // Beside other readers, a longer stretch may begin with a backlog that was cut.
            let held_max = sums[ahead].1 - sums[record.got_before[reader]].1;
            let held_min = if was_queued { bound } else { bound / 2 };
            assert!(
                held_max + reserve + heartbeats >= held_min,
                "record {number} was dropped behind {held_max} bytes; the one before it was queued: {was_queued}"
            );
        }
        (ahead, was_queued) = (ahead + usize::from(is_queued), is_queued);
    }
}

/// Returns for each record that a reader has not got the weight of all that it has missed in that stretch.
fn stretch_weights(ledger: &Ledger, got: &[usize]) -> Vec<u64> {
    let mut weights = vec![0; ledger.records.len()];
    let droppable = got.iter().copied().filter(|number| ledger.records[*number].topic != LOSSLESS);
    let mut first = 0;
    for end in droppable.chain([ledger.records.len()]) {
        let missed = ledger.records[first..end].iter().filter(|record| record.topic != LOSSLESS);
        weights[first..end].fill(missed.map(|record| record.weight).sum());
        first = end + 1;
    }
    weights
}

struct Source<'a> {
    plan: &'a Plan,
    ledger: &'a RefCell<Ledger>,
    /// When the feed ends, once it has begun.
    ends_at: Option<u64>,
    acts_at: u64,
    /// The weight that the feed may still publish. A large record overdraws it.
    credit: i64,
    /// The number of the first record of the last tick.
    tick_began: usize,
    is_accounted: bool,
}

impl<'a> Source<'a> {
    fn start(scene: &mut Scene, plan: &'a Plan, ledger: &'a RefCell<Ledger>) -> Self {
        let publisher = Bound::Bytes(plan.bytes_max).apply(Publisher::new(channel(), bind(SOURCE, 5000)));
        let publisher = plan.ends.publisher.publisher(publisher);
        scene.start(draw_budget()).engine.bind_publisher(publisher).unwrap();
        Self { plan, ledger, ends_at: None, acts_at: 0, credit: 0, tick_began: 0, is_accounted: false }
    }

    fn publish(&mut self, outbox: &mut Outbox<'_>, topic: u8, bytes_max: u64) {
        let ledger = &mut *self.ledger.borrow_mut();
        let (number, bytes) = (ledger.records.len() as u64, between(NUMBER_BYTES as u64, bytes_max));
        let payload = payload::make(number, bytes as usize);
        let parts = payload::parts(number, &payload);
        let call = if topic == LOSSLESS { Outbox::try_publish } else { Outbox::publish };
        if let Err(error) = call(outbox, &channel(), &[topic], &parts) {
            return assert_eq!((topic, error), (LOSSLESS, SendError::WouldBlock));
        }

        let weight = bytes + RECORD_OVERHEAD_MAX + PART_OVERHEAD_MAX * parts.len() as u64;
        let (at, earlier, got) = (simulated::now(), ledger.published, ledger.progress());
        ledger.records.push(Record { topic, at, bytes, weight, earlier, got_before: got, got_after: got });
        ledger.published[usize::from(topic)] += 1;
        self.credit -= weight as i64;
    }

    fn feed(&mut self, outbox: &mut Outbox<'_>) {
        let Plan { bytes_max, small_bytes, large_bytes, large_one_in, .. } = *self.plan;
        if one_in(20) {
            self.publish(outbox, QUIET, small_bytes);
        }
        if self.plan.has_lossless && one_in(5) {
            self.publish(outbox, LOSSLESS, small_bytes);
        }
        self.credit += if one_in(100) { below(2 * bytes_max) } else { bytes_max * TICK / FILL_TIME } as i64;
        while self.credit > 0 {
            self.publish(outbox, FEED, if one_in(large_one_in) { large_bytes } else { small_bytes });
        }
    }
}

impl Host for Source<'_> {
    fn on_event(&mut self, _: Event<'_>, _: &mut Outbox<'_>) {}
}

impl Role for Source<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let now = simulated::now();
        if now < self.acts_at {
            return Some(Instant::at(self.acts_at));
        }
        self.acts_at = now + TICK;
        let snapshot = engine.snapshot();
        let queued_max = self.plan.queued_max();
        assert!(snapshot.subscribers.iter().all(|it| it.queued <= queued_max), "{snapshot}");

        let mut ledger = self.ledger.borrow_mut();
        let got = ledger.progress();
        ledger.records[self.tick_began..].iter_mut().for_each(|record| record.got_after = got);
        self.tick_began = ledger.records.len();
        let accounted = got.iter().sum::<usize>() + snapshot.counters.published_dropped as usize;
        self.is_accounted = accounted == self.plan.readers * ledger.records.len();
        let are_all_ready = ledger.ready_readers == self.plan.readers;
        drop(ledger);

        if are_all_ready && now < *self.ends_at.get_or_insert(now + FEED_TIME) {
            self.feed(&mut engine.outbox());
            self.is_accounted = false;
        }
        Some(Instant::at(self.acts_at))
    }

    /// It is done when each record has reached each reader, or counts as dropped.
    fn is_done(&self) -> bool {
        self.ends_at.is_some() && self.is_accounted
    }
}

struct Reader<'a> {
    plan: &'a Plan,
    ledger: &'a RefCell<Ledger>,
    index: usize,
    /// How many records of each topic were delivered or reported.
    accounted: [u64; TOPICS],
    /// When it next stands still for some seconds.
    freezes_at: u64,
}

impl<'a> Reader<'a> {
    fn start(scene: &mut Scene, plan: &'a Plan, ledger: &'a RefCell<Ledger>, index: usize) -> Self {
        let subscriber = Subscriber::new(channel()).publisher(endpoint(SOURCE)).filter(b"");
        let node = scene.start(draw_budget());
        node.engine.subscribe(plan.ends.subscriber.subscriber(subscriber)).unwrap();
        // A turn takes at most one buffer, so at this pace the reader would just keep up.
        let even_pace = FILL_TIME * BUFFER_BYTES / plan.bytes_max;
        node.pace = (if one_in(4) { 0 } else { below(5 * even_pace) }, SECOND..u64::MAX);
        let freezes_at = between(SECOND, 2 * FEED_TIME);
        Self { plan, ledger, index, accounted: [0; TOPICS], freezes_at }
    }

    fn take_record(&mut self, topic: usize, number: usize) {
        let ledger = &mut *self.ledger.borrow_mut();
        assert!(ledger.got[self.index].last() < Some(&number), "record {number} comes twice or out of order");
        ledger.got[self.index].push(number);
        if !self.plan.is_numbered {
            return;
        }
        let record = &ledger.records[number];
        assert_eq!(self.accounted[topic], record.earlier[topic], "the gaps before record {number} are wrong");
        self.accounted[topic] += 1;
        // Heartbeats pass a full queue, so one that reveals all older losses lies ahead of this record.
        let first_recent = ledger.records.partition_point(|it| it.at + HEARTBEAT_TIME_MAX < record.at);
        // An agreed connection gets the counts for a cut only behind that cut, which is over when the queue takes a
        // record again.
        let is_after_cut =
            |number: &&usize| **number < first_recent && ledger.records[**number].topic != LOSSLESS;
        let revealed = if self.plan.ends.publisher == Numbering::Unset && self.plan.readers > 1 {
            ledger.got[self.index].iter().rfind(is_after_cut).copied().unwrap_or(0)
        } else {
            first_recent
        };
        let (accounted, owed) = (self.accounted, ledger.records[revealed].earlier);
        assert!(
            accounted.iter().zip(owed).all(|(accounted, owed)| *accounted >= owed),
            "record {number} has overtaken a gap: {accounted:?} of {owed:?} are delivered or reported"
        );
    }
}

impl Host for Reader<'_> {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::PublisherReady { .. } => self.ledger.borrow_mut().ready_readers += 1,
            Event::Published { topic, parts, .. } => {
                self.take_record(topic[0].into(), payload::check(SOURCE, parts.iter()).unwrap() as usize);
            }
            Event::Gap { topic, missed, .. } => self.accounted[usize::from(topic[0])] += missed,
            Event::PublisherLost { reason, .. } => panic!("a healthy publisher is lost as {reason:?}"),
            _ => {}
        }
    }
}

impl Role for Reader<'_> {
    fn act(&mut self, _: &mut Engine) -> Option<Instant> {
        if simulated::now() >= self.freezes_at {
            self.freezes_at = u64::MAX;
            simulated::set_now(simulated::now() + between(SECOND, 12 * SECOND));
        }
        None
    }

    fn is_done(&self) -> bool {
        !self.plan.is_numbered || self.accounted == self.ledger.borrow().published
    }
}
