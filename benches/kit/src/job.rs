//! A job, and the three meters that every library drives to do it. All counting and timing is here, so it is the
//! same for each library.

use std::collections::VecDeque;
use std::iter;
use std::time::{Duration, Instant};

use crate::options::{full_or, option};
use crate::process::{say, say_numbers};
use crate::system::{World, monotonic, spin};
use crate::table::percentile;

/// The first byte of a quiet peer's record. The time of sending follows.
const QUIET: u8 = 1;
const BURST: usize = 1_024;

/// One way to move records. Each method runs in a process of its own, which the parent kills.
pub trait Library {
    /// Returns whether this is wakeful's bulk set-up. A table says in which rows that one is the best.
    fn is_bulk(&self) -> bool {
        false
    }

    fn supports(&self, _job: Job) -> bool {
        true
    }

    /// Returns whether it can do a job in which both ends spin.
    fn can_spin(&self) -> bool {
        false
    }

    /// Returns whether it listens where [`Job::bind`] says.
    fn has_ipc(&self) -> bool {
        false
    }

    /// Listens on loopback and calls [`announce`]. Then echoes requests, or passes messages to the sink.
    fn serve(&self, job: Job, sink: Sink);

    /// Sends the source's records as messages.
    fn stream(&self, job: Job, endpoint: &str, source: Source);

    /// Sends requests while the trips go on.
    fn ask(&self, job: Job, endpoint: &str, trips: &mut Trips);
}

/// Tells the parent where to dial. The quiet peer gets the last endpoint, and all others the first.
pub fn announce(endpoints: impl IntoIterator<Item = String>) {
    say(&format!("listening {}", Vec::from_iter(endpoints).join(" ")));
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// Messages, from a sender that has many at hand.
    Bursts,
    /// Messages, from a sender that does not know whether another follows.
    Singles,
    /// This many requests are in flight.
    Closed(usize),
    /// This many requests are due each second, even if replies are missing. One that becomes due while the asker
    /// waits for a reply leaves after that reply, and the wait counts.
    Open(u32),
    /// Bursts beside a quiet peer. With two sockets, the quiet peer has its own.
    Flood { flooders: usize, sockets: usize },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the choices are independent")]
pub struct Job {
    pub traffic: Traffic,
    pub bytes: usize,
    /// The time that the handler needs for a message.
    pub cost: Duration,
    /// Whether all threads of both ends share one core.
    pub is_pinned: bool,
    /// Both ends poll without sleeping.
    pub spins: bool,
    /// The ends meet at a Unix socket, or in shared memory.
    pub is_ipc: bool,
    /// The handler reads the whole message. Otherwise a library that lends its memory would move nothing between the cores.
    pub reads_payload: bool,
    /// Before each request, the asker spends so long on work that clears the processor's caches. A sender under tokio spins before each message.
    pub own_work: Duration,
    /// How many tasks send under tokio.
    pub tasks: usize,
    /// wakeful defers its flushes. The other libraries send as they always do.
    pub is_deferred: bool,
    /// wakeful's server calls `turn_for` instead of `turn`.
    pub repeats_turns: bool,
    /// The measured time. A third as much passes before it, to warm up.
    pub millis: u64,
    /// The least number of rounds, for a job that needs more than the others of its table.
    pub rounds_min: usize,
}

/// The rounds for a figure that the README or a summary quotes.
/// A median of five can differ severalfold between runs.
pub const HEADLINE_ROUNDS: usize = 25;

/// Gives a job [`HEADLINE_ROUNDS`].
pub const fn headline(job: Job) -> Job {
    Job { rounds_min: HEADLINE_ROUNDS, ..job }
}

impl Job {
    pub const fn new(traffic: Traffic, bytes: usize) -> Self {
        Self {
            traffic,
            bytes,
            cost: Duration::ZERO,
            is_pinned: false,
            spins: false,
            is_ipc: false,
            reads_payload: false,
            own_work: Duration::ZERO,
            tasks: 1,
            is_deferred: false,
            repeats_turns: matches!(traffic, Traffic::Bursts | Traffic::Singles),
            millis: 500,
            rounds_min: 1,
        }
    }

    pub fn has_requests(self) -> bool {
        matches!(self.traffic, Traffic::Closed(_) | Traffic::Open(_))
    }

    /// Returns whether several requests are always open.
    pub fn is_pipelined(self) -> bool {
        matches!(self.traffic, Traffic::Closed(2..))
    }

    /// Returns the endpoint at which a server listens.
    pub fn bind(self) -> String {
        if self.is_ipc {
            format!("ipc://@wakeful-bench-{}", std::process::id())
        } else {
            "tcp://127.0.0.1:0".into()
        }
    }

    pub fn sockets(self) -> usize {
        if let Traffic::Flood { sockets, .. } = self.traffic { sockets } else { 1 }
    }

    /// Returns how many records a sender that batches by itself puts together. The bytes are those of a full pack.
    pub fn batch(self) -> usize {
        ((120 << 10) / self.bytes).clamp(1, BURST)
    }

    pub fn payload(self) -> Vec<u8> {
        vec![7; self.bytes]
    }

    fn span(self) -> Duration {
        Duration::from_millis(option("--millis").unwrap_or(full_or(self.millis, 15)))
    }
}

/// The records of a sender. Its loop is: send a burst, then pause if there is a pause.
pub struct Source {
    record: Vec<u8>,
    /// Only a quiet peer has one.
    pub pause: Option<Duration>,
}

impl Source {
    pub(crate) fn busy(job: Job) -> Self {
        Self { record: job.payload(), pause: None }
    }

    pub(crate) fn quiet(job: Job) -> Self {
        Self { record: vec![QUIET; 64], pause: Some(Duration::from_millis(1).max(job.cost * 8)) }
    }

    /// Returns a record, and how often to send it now.
    pub fn burst(&mut self) -> (&[u8], usize) {
        if self.pause.is_none() {
            return (&self.record, BURST);
        }
        self.record[1..9].copy_from_slice(&(monotonic().as_nanos() as u64).to_be_bytes());
        (&self.record, 1)
    }

    pub fn sleep(&self) {
        if let Some(pause) = self.pause {
            std::thread::sleep(pause);
        }
    }
}

#[derive(Clone, Copy)]
enum Phase {
    Waiting,
    Warming {
        until: Duration,
    },
    Measuring {
        since: Duration,
    },
    /// A quiet peer that was starved still has records on their way.
    Collecting {
        since: Duration,
        until: Duration,
    },
    Over,
}

/// Reads every byte.
#[inline(never)]
pub fn read_all(record: &[u8]) {
    std::hint::black_box(record.iter().fold(0, |sum, byte| sum ^ byte));
}

/// The handler of messages. It reports their rate, and then the delays of the quiet peer.
pub struct Sink {
    cost: Duration,
    span: Duration,
    phase: Phase,
    count: u64,
    /// The clock is read when these bits of the count are zero.
    clock_mask: u64,
    has_quiet_peer: bool,
    reads_payload: bool,
    delays: Vec<f64>,
}

impl Sink {
    pub(crate) fn new(job: Job) -> Self {
        Self {
            cost: job.cost,
            span: job.span(),
            phase: Phase::Waiting,
            count: 0,
            clock_mask: if job.bytes > 4_096 || job.cost.as_micros() > 10 { 0 } else { 255 },
            has_quiet_peer: false,
            reads_payload: job.reads_payload,
            delays: Vec::new(),
        }
    }

    #[inline]
    pub fn take(&mut self, record: &[u8]) {
        if record[0] == QUIET {
            return self.take_quiet(record);
        }
        if self.reads_payload {
            read_all(record);
        }
        if !self.cost.is_zero() {
            spin(self.cost);
        }
        self.count += 1;
        if self.count & self.clock_mask == 0 {
            self.advance(monotonic());
        }
    }

    fn advance(&mut self, now: Duration) {
        match self.phase {
            Phase::Waiting => self.phase = Phase::Warming { until: now + self.span / 3 },
            Phase::Warming { until } if now >= until => {
                (self.phase, self.count) = (Phase::Measuring { since: now }, 0);
            }
            Phase::Measuring { since } if now >= since + self.span => {
                say_numbers("rate", &[self.count as f64 / (now - since).as_secs_f64()]);
                // The backlog of a slow handler would take minutes.
                (self.phase, self.cost) = (Phase::Collecting { since, until: now }, Duration::ZERO);
            }
            _ => {}
        }
    }

    fn take_quiet(&mut self, record: &[u8]) {
        if !std::mem::replace(&mut self.has_quiet_peer, true) {
            say("quiet");
        }
        let sent = Duration::from_nanos(u64::from_be_bytes(record[1..9].try_into().unwrap()));
        if matches!(self.phase, Phase::Measuring { since } | Phase::Collecting { since, .. } if sent >= since)
        {
            self.delays.push((monotonic() - sent).as_secs_f64());
        }
        if matches!(self.phase, Phase::Collecting { until, .. } if sent >= until) {
            say_times(&self.delays);
            self.phase = Phase::Over;
        }
    }
}

/// Says when to send requests, and times each from when it was due. Replies must come in order.
pub struct Trips {
    traffic: Traffic,
    span: Duration,
    /// The end of the warm-up, and when an open load's next request is due. The first reply sets both, so that
    /// connecting is not timed.
    schedule: Option<(Instant, Instant)>,
    pending: VecDeque<Instant>,
    times: Vec<f64>,
    world: Option<World>,
}

impl Trips {
    pub fn new(job: Job) -> Self {
        let times = Vec::with_capacity(1 << 20);
        Self {
            traffic: job.traffic,
            span: job.span(),
            schedule: None,
            pending: VecDeque::new(),
            times,
            world: (!job.own_work.is_zero()).then(|| World::new(job.own_work)),
        }
    }

    /// Returns how many requests have become due, or `None` when the job is done and reported.
    pub fn due(&mut self) -> Option<usize> {
        if let Some(world) = self.world.as_mut().filter(|_| self.pending.is_empty()) {
            world.advance();
        }
        if let (Some((_, next)), Traffic::Open(_), true) =
            (self.schedule, self.traffic, self.pending.is_empty())
        {
            // A sleep is too coarse for these intervals. With nothing in flight, no other thread needs the processor.
            spin(next.saturating_duration_since(Instant::now()));
        }
        let (now, before) = (Instant::now(), self.pending.len());
        match (&mut self.schedule, self.traffic) {
            (Some((since, _)), _) if now >= *since + self.span && !self.times.is_empty() => {
                say_numbers("rate", &[self.times.len() as f64 / (now - *since).as_secs_f64()]);
                say_times(&self.times);
                return None;
            }
            (Some((_, next)), Traffic::Open(rate)) => {
                while *next <= now {
                    self.pending.push_back(*next);
                    *next += Duration::from_secs(1) / rate;
                }
            }
            (_, Traffic::Closed(count)) => self.pending.extend(iter::repeat_n(now, count - before)),
            _ => self.pending.resize(1, now),
        }
        Some(self.pending.len() - before)
    }

    pub fn in_flight(&self) -> usize {
        self.pending.len()
    }

    pub fn replied(&mut self) {
        let (now, due) = (Instant::now(), self.pending.pop_front().unwrap());
        if now >= self.schedule.get_or_insert((now + self.span / 3, now)).0 {
            self.times.push((now - due).as_secs_f64());
        }
    }
}

fn say_times(seconds: &[f64]) {
    say_numbers("times", &[50, 99].map(|percent| percentile(seconds, percent)));
}
