//! Plays a feed on the direct transport, and crosses all calls that concern it: `publish` and `try_publish`,
//! overlapping filters, pauses, and `drain`, `relocate` and `resume` at either end. Every accepted record must arrive, or
//! a sign must be given.
//!
//! A *reader* is one application. It restarts gracefully, so several subscribers play it, one after the other. A record's
//! number in its topic identifies it.

mod sink;
mod source;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::simulated;
use std::time::Instant;

use mio::tcp;
use wakeful::{ChannelName, Engine, Transport};

use self::sink::Sink;
use self::source::Source;
use crate::node::{MILLI, SECOND};
use crate::promises::Expected;
use crate::run::Outcome;
use crate::run::draws::{MICRO, below, between, one_in};
use crate::sessions::scene::Scene;
use crate::sessions::scene::roles::Role;
use crate::setup::{Bound, Ends};

const SOURCE: usize = 0;
/// Every subscriber always wants the first two topics, on which `try_publish` is used. The others are for `publish`.
const TOPICS: [&[u8]; 5] = [b"ab", b"ac", b"ad", b"ae", b"b"];
const LOSSLESS_TOPICS: usize = 2;
/// How many subscribers play one reader.
const LIVES: usize = 3;
/// A deadline that leaves time for any backlog.
const AMPLE: u64 = 100 * SECOND;
/// The time between two acts of a host.
const TICK: u64 = 25 * MILLI;

/// The channel on which a relocating subscriber calls the publisher's host.
fn calls() -> ChannelName {
    ChannelName::new("calls").unwrap()
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the choices are independent")]
struct Plan {
    ends: Ends,
    readers: usize,
    /// Whether the publisher requires a subscriber for each reader.
    requires_all: bool,
    /// How many records `try_publish` must take before the publisher ends.
    lossless: u32,
    /// The most records that `publish` gets in one tick.
    burst_max: u64,
    bound: Bound,
    record_bytes_max: u64,
    latency: u64,
    handler_time: u64,
    /// Whether some drains get too little time.
    has_short_drains: bool,
    has_resumes: bool,
    has_filter_changes: bool,
}

impl Plan {
    fn draw() -> Self {
        let plan = Self {
            ends: Ends::draw(Transport::Direct, true),
            readers: between(1, 3).min(2) as usize,
            requires_all: !one_in(3),
            lossless: between(20, 600) as u32,
            burst_max: [0, 0, 2, 40][below(4) as usize],
            bound: Bound::draw_short(),
            record_bytes_max: [50, 2_000][below(2) as usize],
            latency: [200 * MICRO, 5 * MILLI, 80 * MILLI, 400 * MILLI][below(4) as usize],
            handler_time: if one_in(3) { 0 } else { below(3 * MILLI) },
            has_short_drains: one_in(5),
            has_resumes: one_in(2),
            has_filter_changes: true,
        };
        if !one_in(8) {
            return plan;
        }
        // This flood never lets the queue empty, because the queue holds more than the socket.
        let flood = Self {
            burst_max: 40,
            bound: Bound::Bytes(between(128 << 10, 256 << 10)),
            record_bytes_max: 2_000,
            handler_time: 3 * MILLI,
            ..plan
        };
        Self { latency: 5 * MILLI, has_filter_changes: false, ..flood }
    }

    /// Begins a drain or a relocation. Returns whether it has ample time, and whether it is a relocation.
    fn leave(&self, engine: &mut Engine, expected: &Expected) -> (bool, bool) {
        let is_ample = !self.has_short_drains || one_in(2);
        let deadline = simulated::now() + if is_ample { AMPLE } else { between(MILLI, SECOND) };
        let relocates = one_in(2);
        let call = if relocates { Engine::relocate } else { Engine::drain };
        call(engine, Instant::at(deadline)).unwrap();
        expected.stop_at(Some(deadline));
        (is_ample, relocates)
    }
}

/// What all hosts have seen together.
#[derive(Debug, Default)]
struct Ledger {
    /// How many records each topic has had.
    accepted: [u64; TOPICS.len()],
    /// The lossless records that each reader has got, by topic and number.
    received: [BTreeSet<(usize, u64)>; 2],
    /// How many subscribers of each reader have stopped.
    restarts: [usize; 2],
    has_source_stopped: bool,
    has_incomplete_drain: bool,
}

/// Plays the run of the present seed.
pub fn run() -> Outcome {
    Outcome::of_scene(&Plan::draw(), play)
}

fn play(plan: &Plan) {
    tcp::with(|network| {
        network.buffer_bytes = 16 << 10;
        network.latency_max = plan.latency;
    });
    let ledger = RefCell::new(Ledger::default());
    let mut scene = Scene::on(Transport::Direct);
    let mut source = Source::start(&mut scene, plan, &ledger);
    let lives = (0..plan.readers).flat_map(|reader| (0..LIVES).map(move |life| (reader, life)));
    let mut sinks: Vec<_> =
        lives.map(|(reader, life)| Sink::start(&mut scene, plan, &ledger, reader, life)).collect();
    let mut roles: Vec<&mut dyn Role> = vec![&mut source];
    roles.extend(sinks.iter_mut().map(|sink| sink as &mut dyn Role));
    scene.play(&mut roles, 4 * AMPLE);

    let ledger = ledger.borrow();
    if !plan.requires_all || ledger.has_incomplete_drain {
        return;
    }
    for (reader, received) in ledger.received[..plan.readers].iter().enumerate() {
        let mut accepted =
            (0..LOSSLESS_TOPICS).flat_map(|it| (1..=ledger.accepted[it]).map(move |number| (it, number)));
        let missing = accepted.find(|record| !received.contains(record));
        assert_eq!(
            missing, None,
            "reader {reader} lacks a record, though it was required and each drain was complete"
        );
    }
}
