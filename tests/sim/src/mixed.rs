//! Plays one publisher with subscribers of every kind at once: with nothing set, numbered, classic, and a plain SUB
//! socket. They fall behind, change their filters, reconnect, drain and restart, and the publisher restarts too. Each
//! has a [`Book`] that holds it to the rules of its kind.

mod book;
mod plain;
mod reader;
mod source;

use std::cell::RefCell;
use std::fmt::Arguments;
use std::simulated;

use mio::tcp;
use wakeful::Transport;

use self::book::Book;
use self::plain::Plain;
use self::reader::Reader;
use self::source::Source;
use crate::node::{MILLI, SECOND};
use crate::payload;
use crate::run::Outcome;
use crate::run::draws::{MICRO, below, between, one_in};
use crate::sessions::scene::Scene;
use crate::sessions::scene::roles::Role;
use crate::setup::{Bound, Numbering};

const SOURCE: usize = 0;
/// The first bytes of the topics, which are also the filters. The last has only [`STATUS_TOPIC`].
const LETTERS: [u8; 4] = *b"abc\x01";
/// The topic of a publisher's own envelopes. Only a numbered publisher reserves it.
const STATUS_TOPIC: &[u8] = b"\x01ZLF1N";
const TICK: u64 = 50 * MILLI;
/// The feed, the faults and the changes end at this time.
const BUSY_UNTIL: u64 = 12 * SECOND;
/// In a run with a calm, each letter gets two more records at the first time. The feed is idle from the second to the third.
const LAST_RECORDS_AT: u64 = 32 * SECOND;
const IDLE_FROM: u64 = 38 * SECOND;
const CALM_UNTIL: u64 = 44 * SECOND;
/// The publisher has read a subscriber's command after this time.
const COMMAND_TIME_MAX: u64 = SECOND;
/// A deadline that leaves time for any backlog.
const AMPLE: u64 = 100 * SECOND;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Topic {
    letter: u8,
    /// The topics 0 and 1 of each letter carry the flood.
    index: u16,
    /// Whether its name is too long for a number.
    is_long: bool,
}

impl Topic {
    fn name(self) -> Vec<u8> {
        if self.letter == STATUS_TOPIC[0] {
            return STATUS_TOPIC.to_vec();
        }
        let mut name = [&[self.letter][..], &self.index.to_be_bytes()].concat();
        let longest_numbered = if self.index % 8 == 2 { 255 } else { 3 };
        name.resize(if self.is_long { 256 } else { longest_numbered }, b'.');
        name
    }

    fn of(name: &[u8]) -> Self {
        let index = if name == STATUS_TOPIC { 0 } else { u16::from_be_bytes([name[1], name[2]]) };
        let topic = Self { letter: name[0], index, is_long: name.len() > 255 };
        assert_eq!(topic.name(), name, "nobody has published this topic");
        topic
    }
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the choices are independent")]
struct Plan {
    publisher: Numbering,
    /// The setting of each reader, and whether it has `keep_latest`.
    readers: Vec<(Numbering, bool)>,
    has_plain_reader: bool,
    bound: Bound,
    retains: bool,
    keeps_latest: bool,
    has_long_topics: bool,
    quiet_topics: u64,
    flood_bytes: u64,
    has_resets: bool,
    restarts: bool,
    /// Whether the publisher falls quiet before it stops. No stop notice then helps to reveal the losses.
    has_calm: bool,
}

impl Plan {
    fn draw() -> Self {
        use Numbering::{Classic, Numbered, Unset};
        let publisher = [Numbered, Classic].get(below(10) as usize).copied().unwrap_or(Unset);
        let draw_reader = |_| match below(6) {
            0 => (Classic, one_in(6)),
            1 if publisher != Classic => (Numbered, one_in(6)),
            _ => (Unset, one_in(6)),
        };
        Self {
            publisher,
            readers: (0..between(1, 4)).map(draw_reader).collect(),
            has_plain_reader: publisher != Numbered && one_in(3),
            bound: Bound::draw_short(),
            retains: one_in(3),
            keeps_latest: one_in(5),
            has_long_topics: publisher != Numbered && one_in(2),
            quiet_topics: [4, 40, 400][below(3) as usize],
            flood_bytes: [200, 1_000, 3_000][below(3) as usize],
            has_resets: one_in(2),
            restarts: one_in(4),
            has_calm: one_in(2),
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Record {
    run: usize,
    topic: Topic,
    /// Its place in its topic, from 1 on.
    number: u64,
}

/// What all hosts have seen together.
#[derive(Default)]
struct Ledger {
    /// All records, by the number in their payload.
    records: Vec<Record>,
    /// How often the publisher has restarted.
    run: usize,
    books: Vec<Book>,
    /// When the present run began to stop.
    stops_at: Option<u64>,
    has_source_stopped: bool,
}

impl Ledger {
    /// Returns the record that has exactly these bytes.
    fn identify<'a>(&self, topic: &[u8], parts: impl Iterator<Item = &'a [u8]>) -> Record {
        let record = self.records[payload::check(SOURCE, parts).unwrap() as usize];
        assert_eq!((record.run, record.topic), (self.run, Topic::of(topic)));
        record
    }
}

std::thread_local! {
    static TRACE: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Adds a line to the trace, if the run has one.
fn note(node: usize, what: Arguments<'_>) {
    TRACE.with_borrow_mut(|trace| {
        if let Some(lines) = trace {
            lines.push(format!("{:.6} node {node}: {what}", simulated::now() as f64 / 1e9));
        }
    });
}

/// Plays the run of the present seed.
pub fn run(is_traced: bool) -> Outcome {
    TRACE.set(is_traced.then(Vec::new));
    let mut outcome = Outcome::of_scene(&Plan::draw(), play);
    outcome.trace.splice(..0, TRACE.take().unwrap_or_default());
    outcome
}

fn play(plan: &Plan) {
    tcp::with(|network| {
        (network.buffer_bytes, network.is_tapped) = (8 << 10, true);
        network.latency_max = between(200 * MICRO, 20 * MILLI);
    });
    let ledger = RefCell::default();
    let mut scene = Scene::on(Transport::Direct);
    let mut source = Source::start(&mut scene, plan, &ledger);
    let mut readers: Vec<_> =
        (0..plan.readers.len()).map(|it| Reader::start(&mut scene, plan, &ledger, it)).collect();
    let mut plain = plan.has_plain_reader.then(|| Plain::start(&mut scene, plan, &ledger));
    let mut roles: Vec<&mut dyn Role> = vec![&mut source];
    roles.extend(readers.iter_mut().map(|reader| reader as &mut dyn Role));
    roles.extend(plain.iter_mut().map(|plain| plain as &mut dyn Role));
    scene.play(&mut roles, 3 * AMPLE);
}
