//! Watches the records that processes send and read (docs/WIRE.md), on either transport. The stand-in for libzmq shows
//! it whole records, and the simulated TCP its bytes. The driver compares what it has seen with what the engines say.
//!
//! * `evidence` follows what the processes learn of each other.
//! * `departures` follows their payload.
//! * `counts` follows the sequence numbers and counts of publishers.
//! * `slots` checks that payload leaves a slot to a waiting ACK.
//! * `stream` finds the records in the bytes of a connection.

mod counts;
mod departures;
mod evidence;
mod record;
mod slots;
mod stream;
pub mod zmtp;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

pub use counts::Counts;
pub use departures::Departures;
pub use evidence::Evidence;
pub use record::Gist;

/// The number of a simulated process.
pub type Process = usize;

/// How many topics a publisher has. A topic is one byte.
pub const TOPICS: u8 = 3;

/// The nodes of a run have lower numbers. A fuzzer can send anything.
const ENGINES_MAX: Process = 90;

std::thread_local! {
    static TAP: RefCell<Tap> = RefCell::default();
}

/// Calls `run` with this thread's tap.
pub fn with<T>(run: impl FnOnce(&mut Tap) -> T) -> T {
    TAP.with_borrow_mut(run)
}

/// One end of a connection. `number ^ 1` is the other end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct End {
    pub number: usize,
    pub own: Process,
    pub peer: Process,
}

/// All that was seen in a run.
#[derive(Debug, Default)]
pub struct Tap {
    /// The watched time of the running process. The driver sets it before each turn.
    pub watched: u64,
    pub departures: Departures,
    pub counts: Counts,
    /// How often each process has dialled a listener, or was dialled.
    pub dials: BTreeMap<Process, u64>,
    evidence: BTreeMap<(Process, Process), Evidence>,
    /// That of the connection before, and the watched time at which it was replaced.
    earlier_evidence: BTreeMap<(Process, Process), (Evidence, u64)>,
    /// The last [`Gist::number`] that each end has read, by its process, its peer and its number.
    numbers_read: BTreeMap<(Process, Process, usize), u64>,
    /// The watched time at which each end of a completion lane last read a record, by the same keys.
    completions_read: BTreeMap<(Process, Process, usize), u64>,
    /// The processes that offer credit.
    credited: BTreeSet<Process>,
    /// The ends that owe an ACK, and whether it has found no slot.
    owed_acks: BTreeMap<usize, bool>,
    /// The sequence numbers that each end of a publisher has written.
    numbers: BTreeMap<usize, counts::Numbers>,
    /// The bytes that each end writes.
    streams: BTreeMap<usize, stream::Stream>,
    /// Probes and calls that an engine has read from a socket, and may not have looked at.
    buffered: Vec<(End, Gist)>,
}

impl Tap {
    /// Forgets what the last run of a process has read and published.
    pub fn restart(&mut self, process: Process) {
        self.departures.calls_read.remove(&process);
        self.departures.published.remove(&process);
        self.departures.subscribed.remove(&process);
        self.buffered.retain(|(end, _)| end.own != process);
    }

    /// Notes that one process begins to connect to another.
    pub fn dialled(&mut self, from: Process, to: Process) {
        for process in [from, to] {
            *self.dials.entry(process).or_default() += 1;
        }
    }

    /// Notes that a transport has accepted a record, at the time `now`.
    pub fn sent(&mut self, end: End, record: &[impl AsRef<[u8]>], now: u64) {
        self.check_slot(end, record[0].as_ref());
        self.note_probe(end, record);
        self.departures.note(end, record, now);
    }

    /// Notes that a transport has no slot.
    pub fn refused(&mut self, end: End) {
        self.owed_acks.entry(end.number).and_modify(|waits| *waits = true);
        self.note_full(end);
    }

    /// Notes that a process has read a record, and looks at it now.
    pub fn read(&mut self, end: End, gist: Gist) {
        self.note_evidence(end, gist);
        self.looked_at(end, gist);
    }

    fn looked_at(&mut self, end: End, gist: Gist) {
        if gist.is_probe && self.has_credit(end.own, end.peer) {
            self.owed_acks.entry(end.number).or_insert(false);
        }
        *self.departures.calls_read.entry(end.own).or_default() += gist.calls;
    }
}
