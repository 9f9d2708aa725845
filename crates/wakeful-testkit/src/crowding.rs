//! Two scenes in which floods keep a host busy, over real sockets and in real time. Each peer has
//! its own lane. `src/engine/tests.rs` runs the scenes with the engine's caps. It also runs them
//! without the caps, and shows that then only the flooder is served.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use crate::raw::{self, Admission};

/// How long the host works on each event: longer than the flooder needs for a record.
const WORK: Duration = Duration::from_micros(50);
/// How long the host works in total before a flood ends. So a scene also ends without the caps.
const THREE_FLOODS: Duration = Duration::from_millis(500);
const ONE_FLOOD: Duration = Duration::from_millis(1_200);
const PROBE_EVERY: Duration = Duration::from_millis(5);
const PATIENCE: Duration = Duration::from_secs(20);
/// The bounds on a probe's round trip in [`one_flood`]: for 99 of 100 probes, and for all.
const P99_MAX: Duration = Duration::from_millis(100);
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// The engine of a scene. Unit tests have their own build of the engine, whose types this crate cannot name.
pub trait Crowded {
    /// Subscribes to everything from these publishers.
    fn listen_to(&mut self, publishers: &[&str]);
    /// Becomes a client of this server of the usual channel.
    fn dial(&mut self, server: &str);
    /// Turns once, in real time.
    fn step(&mut self, host: impl FnMut(Heard));
    /// Waits for input.
    fn idle(&mut self, at_most: Duration);
}

/// An event of the host.
pub enum Heard {
    Ready,
    Lost,
    /// A published record, with its first byte: the number of its flooder.
    Flooder(u8),
    Other,
}

/// Stops all threads of a scene when it is dropped, also after a panic.
struct End<'a>(&'a Worker);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.is_done.store(true, Relaxed);
    }
}

/// Runs the scene of zeromq/malamute#320: three publishers flood one subscriber, in the order of their registration. Returns the
/// publisher of each record, turn by turn.
pub fn three_floods(mut engine: impl Crowded) -> Vec<Vec<u8>> {
    let (host, go, sent) = (Worker::default(), AtomicBool::new(false), [const { AtomicU64::new(0) }; 3]);
    let publishers = [0, 1, 2].map(Flooder::bind);
    engine.listen_to(&publishers.each_ref().map(|publisher| publisher.endpoint.as_str()));
    thread::scope(|scope| {
        let _end = End(&host);
        for (publisher, sent) in publishers.into_iter().zip(&sent) {
            scope.spawn(|| publisher.flood(&host, &go, sent));
        }
        await_ready(&mut engine, 3);
        go.store(true, Relaxed);
        // Each publisher fills all queues between itself and the host.
        let begin = Instant::now();
        let full = sent.each_ref().map(|sent| sent.load(Relaxed) + 5_000);
        while sent.iter().zip(full).any(|(sent, full)| sent.load(Relaxed) < full) {
            assert!(begin.elapsed() < PATIENCE, "{sent:?}");
            thread::sleep(Duration::from_millis(1));
        }
        let mut turns = Vec::new();
        while turns.len() < 60 && !host.is_done() {
            let mut served = Vec::new();
            engine.step(|event| {
                if let Heard::Flooder(number) = event {
                    served.push(number);
                }
                host.work(THREE_FLOODS);
            });
            turns.push(served);
        }
        turns
    })
}

/// Returns what is unfair in these turns, if anything. Each rotation must serve every publisher,
/// and the first publisher must change. No publisher may have more than 64 records in a row.
pub fn unfairness(turns: &[Vec<u8>]) -> Option<String> {
    let mut runs: Vec<u8> = Vec::new();
    for (number, turn) in turns.iter().enumerate() {
        for run in turn.chunk_by(|one, next| one == next) {
            if run.len() > 64 {
                return Some(format!("turn {number}: {} records of {} in a row", run.len(), run[0]));
            }
            runs.push(run[0]);
        }
    }
    if turns.len() < 20 || runs.len() < 30 {
        return Some(format!("only {} turns, {} runs of records", turns.len(), runs.len()));
    }
    let is_round = |three: &[u8]| three[0] != three[1] && three[1] != three[2] && three[0] != three[2];
    if let Some(at) = runs.windows(3).position(|three| !is_round(three)) {
        return Some(format!("a publisher was skipped: {:?}", &runs[at..at + 3]));
    }
    let starts: Vec<u8> = turns.iter().filter_map(|turn| turn.first().copied()).collect();
    let is_start = |number: &u8| starts.contains(number);
    (![0, 1, 2].iter().all(is_start)).then(|| format!("some publisher never came first: {starts:?}"))
}

/// The observations of the quiet peer in [`one_flood`].
pub struct Seen {
    /// The round trips of its probes. Each is the time that the host worked between the probe and its ACK. An
    /// unanswered probe counts with its age at the end.
    pub round_trips: Vec<Duration>,
    /// How many peers the host lost.
    pub lost: usize,
}

/// Runs the scene of hoprnet/hoprnet#6711: a publisher floods the host, and a server that the host has dialled probes the host.
pub fn one_flood(mut engine: impl Crowded) -> Seen {
    let (host, go, sent) = (Worker::default(), AtomicBool::new(false), AtomicU64::new(0));
    let flooder = Flooder::bind(0);
    let quiet = Quiet::bind();
    engine.listen_to(&[&flooder.endpoint]);
    engine.dial(&quiet.endpoint);
    thread::scope(|scope| {
        let _end = End(&host);
        let quiet = scope.spawn(|| quiet.probe(&host, &go));
        scope.spawn(|| flooder.flood(&host, &go, &sent));
        await_ready(&mut engine, 2);
        go.store(true, Relaxed);
        let mut lost = 0;
        while !host.is_done() {
            engine.step(|event| {
                lost += usize::from(matches!(event, Heard::Lost));
                host.work(ONE_FLOOD);
            });
        }
        Seen { round_trips: quiet.join().unwrap(), lost }
    })
}

/// Returns how the quiet peer was starved, if it was.
pub fn starvation(seen: &mut Seen) -> Option<String> {
    let Seen { round_trips, lost } = seen;
    round_trips.sort_unstable();
    let (Some(&most), Some(&p99)) = (round_trips.last(), round_trips.get(round_trips.len() * 99 / 100))
    else {
        return Some("the quiet peer sent no probe".into());
    };
    let is_fine = p99 < P99_MAX && most < ROUND_TRIP_MAX && *lost == 0;
    (!is_fine).then(|| format!("p99 {p99:?}, max {most:?} of {}, {lost} lost", round_trips.len()))
}

/// Turns the engine until this many peers are ready.
fn await_ready(engine: &mut impl Crowded, count: usize) {
    let begin = Instant::now();
    let mut ready = 0;
    while ready < count {
        assert!(begin.elapsed() < PATIENCE, "{ready} are ready");
        engine.step(|event| {
            ready += usize::from(matches!(event, Heard::Ready));
        });
        engine.idle(Duration::from_millis(1));
    }
}

/// A host that counts its own working time. Time that a busy machine takes from it does not count.
#[derive(Default)]
struct Worker {
    nanos: AtomicU64,
    is_done: AtomicBool,
}

impl Worker {
    /// Works on one event. The flood ends once the host has worked for longer than `flood` in total.
    fn work(&self, flood: Duration) {
        let begin = Instant::now();
        while begin.elapsed() < WORK && !self.is_done() {
            std::hint::spin_loop();
        }
        self.nanos.fetch_add(WORK.as_nanos() as u64, Relaxed);
        if self.worked() > flood {
            self.is_done.store(true, Relaxed);
        }
    }

    fn worked(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Relaxed))
    }

    fn is_done(&self) -> bool {
        self.is_done.load(Relaxed)
    }
}

/// A bare publisher that sends more than the host can take.
struct Flooder {
    _context: zmq::Context,
    socket: zmq::Socket,
    endpoint: String,
    number: u8,
}

impl Flooder {
    fn bind(number: u8) -> Self {
        let (context, socket, endpoint) = bound(zmq::PUB);
        Self { _context: context, socket, endpoint, number }
    }

    /// Publishes a little until `go` is set, and then far more than the host can take.
    fn flood(self, host: &Worker, go: &AtomicBool, sent: &AtomicU64) {
        while !host.is_done() {
            let burst = if go.load(Relaxed) { 500 } else { 1 };
            for _ in 0..burst {
                self.socket.send(&b"flood"[..], zmq::SNDMORE).unwrap();
                self.socket.send(&[self.number; 64][..], 0).unwrap();
            }
            sent.fetch_add(burst, Relaxed);
            thread::sleep(Duration::from_micros(100));
        }
    }
}

/// A bare server that probes its only client.
struct Quiet {
    _context: zmq::Context,
    socket: zmq::Socket,
    endpoint: String,
}

impl Quiet {
    fn bind() -> Self {
        let (context, socket, endpoint) = bound(zmq::ROUTER);
        Self { _context: context, socket, endpoint }
    }

    /// Answers every record and, once `go` is set, sends probes. Returns for each probe how long the host
    /// worked until its ACK.
    fn probe(self, host: &Worker, go: &AtomicBool) -> Vec<Duration> {
        let (mut route, mut head) = (Vec::new(), zmq::Message::new());
        let mut asked: Vec<Duration> = Vec::new();
        let mut round_trips: Vec<Option<Duration>> = Vec::new();
        let mut next = Instant::now();
        while !host.is_done() {
            while self.socket.recv(&mut head, zmq::DONTWAIT).is_ok() {
                route = head.to_vec();
                self.socket.recv(&mut head, 0).unwrap();
                let seen = raw::Seen { route: Vec::new(), frames: vec![head.to_vec()] };
                let answer = match seen.command() {
                    raw::HELLO => {
                        let admit = Admission::server("quiet", &self.endpoint, seen.admission().pair);
                        raw::head(raw::ADMIT, &admit.bytes())
                    }
                    raw::PROBE => raw::ack(seen.number()),
                    _ => {
                        let number = seen.number() as usize - 1;
                        round_trips[number] = Some(host.worked() - asked[number]);
                        continue;
                    }
                };
                self.socket.send_multipart([&route[..], &answer[..]], 0).unwrap();
            }
            if go.load(Relaxed) && Instant::now() >= next {
                next = Instant::now() + PROBE_EVERY;
                asked.push(host.worked());
                round_trips.push(None);
                let probe = raw::probe(asked.len() as u64);
                self.socket.send_multipart([&route[..], &probe[..]], zmq::DONTWAIT).unwrap();
            }
            self.socket.poll(zmq::POLLIN, 1).unwrap();
        }
        let worked = host.worked();
        asked.iter().zip(round_trips).map(|(&asked, took)| took.unwrap_or(worked - asked)).collect()
    }
}

fn bound(kind: zmq::SocketType) -> (zmq::Context, zmq::Socket, String) {
    let context = crate::context();
    let socket = context.socket(kind).unwrap();
    socket.set_linger(0).unwrap();
    if kind == zmq::ROUTER {
        socket.set_identity(b"A").unwrap();
    }
    socket.bind("tcp://127.0.0.1:*").unwrap();
    let endpoint = socket.get_last_endpoint().unwrap().unwrap();
    (context, socket, endpoint)
}
