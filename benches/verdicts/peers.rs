//! Peers that send numbered records, and heartbeats where the detector needs them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{ChannelName, Client, EngineBuilder, Event, Outbox, Rid, Transport};
use wakeful_benchkit::engine::CHANNEL;
use wakeful_benchkit::options::flag;
use wakeful_benchkit::process::{commands, print_totals, say};

use crate::detector::Detector;

pub const HEARTBEAT: u8 = b'h';
pub const RECORD: u8 = b'r';
const INTERVAL: Duration = Duration::from_secs(5);

static IS_OVER: AtomicBool = AtomicBool::new(false);
/// The loops of the peers stop, but the process lives.
static HANGS: AtomicBool = AtomicBool::new(false);

/// Runs these peers until standard input ends. Then prints how many records the sockets accepted.
pub fn run(detector: Detector, endpoint: &str, names: &[&str], rate: u32, bytes: usize) {
    let sent: BTreeMap<String, u64> = thread::scope(|scope| {
        let each = names.iter().map(|name| {
            let run = move || match detector {
                Detector::Wakeful(transport) => engine(transport, endpoint, name, rate, bytes),
                _ => bare(detector, endpoint, name, rate, bytes),
            };
            ((*name).to_owned(), scope.spawn(run))
        });
        let each: Vec<_> = each.collect();
        for command in commands() {
            HANGS.store(command == "hang", Relaxed);
        }
        IS_OVER.store(true, Relaxed);
        HANGS.store(false, Relaxed);
        each.into_iter().map(|(name, sent)| (name, sent.join().unwrap())).collect()
    });
    print_totals("sent", sent.iter().map(|(name, sent)| (name.as_str(), *sent)));
    // Gives the sent records time to leave.
    thread::sleep(Duration::from_secs(4));
}

/// Says when the next record is due. A rate of zero sends without a pause.
struct Pace {
    next: Instant,
    step: Duration,
}

impl Pace {
    fn new(rate: u32) -> Self {
        Self { next: Instant::now(), step: Duration::from_secs(60).checked_div(rate).unwrap_or_default() }
    }

    /// Returns whether a record is due. A peer that was stopped does not catch up.
    fn is_due(&mut self) -> bool {
        let now = Instant::now();
        let is_due = now >= self.next;
        if is_due {
            self.next = (self.next + self.step).max(now.checked_sub(self.step).unwrap_or(now));
        }
        is_due
    }

    fn left(&self) -> Duration {
        self.next.saturating_duration_since(Instant::now()).min(Duration::from_millis(50))
    }
}

fn hang() {
    while HANGS.load(Relaxed) {
        thread::sleep(Duration::from_millis(10));
    }
}

fn record(number: u64, bytes: usize) -> Vec<u8> {
    let mut record = vec![0; bytes.max(8)];
    record[..8].copy_from_slice(&number.to_be_bytes());
    record
}

fn engine(transport: Transport, endpoint: &str, name: &str, rate: u32, bytes: usize) -> u64 {
    let channel = ChannelName::new(CHANNEL).unwrap();
    let mut engine = EngineBuilder::new().transport(transport).build().unwrap();
    let client = Client::new(channel.clone(), Rid::new(name).unwrap()).server(endpoint.parse().unwrap());
    engine.connect(client).unwrap();
    let (mut pace, mut sent) = (Pace::new(rate), 0);
    while !IS_OVER.load(Relaxed) {
        hang();
        if pace.is_due() && engine.send(&channel, &[&record(sent + 1, bytes)]).is_ok() {
            sent += 1;
        }
        engine.wait(Some(pace.left())).unwrap();
        engine.turn(&mut |_: Event<'_>, _: &mut Outbox<'_>| ()).polled().unwrap();
    }
    // Dropping the engine would end its connection before the observer has read everything.
    std::mem::forget(engine);
    sent
}

/// Turns on the heartbeats of libzmq. A time-to-live asks the other end for a time-out, too.
pub fn set_heartbeats(socket: &zmq::Socket) {
    socket.set_heartbeat_ivl(5_000).unwrap();
    socket.set_heartbeat_timeout(15_000).unwrap();
    if flag("--ttl") {
        socket.set_heartbeat_ttl(15_000).unwrap();
    }
}

/// Returns a socket that receives an event whenever a connection of this socket ends. A context can have only
/// one of them.
pub fn disconnects(context: &zmq::Context, socket: &zmq::Socket) -> zmq::Socket {
    socket.monitor("inproc://monitor", i32::from(zmq::SocketEvent::DISCONNECTED as u16)).unwrap();
    let monitor = context.socket(zmq::PAIR).unwrap();
    monitor.connect("inproc://monitor").unwrap();
    monitor
}

fn bare(detector: Detector, endpoint: &str, name: &str, rate: u32, bytes: usize) -> u64 {
    let context = zmq::Context::new();
    let socket = context.socket(zmq::DEALER).unwrap();
    socket.set_identity(name.as_bytes()).unwrap();
    if detector == Detector::Libzmq {
        set_heartbeats(&socket);
    }
    let monitor = disconnects(&context, &socket);
    socket.connect(endpoint).unwrap();
    let (mut pace, mut sent) = (Pace::new(rate), 0);
    let mut heartbeat = Instant::now();
    while !IS_OVER.load(Relaxed) {
        hang();
        // libzmq sends its own heartbeats. A heartbeat that finds no room in the queue is tried again.
        let is_due = detector != Detector::Libzmq && Instant::now() >= heartbeat;
        if is_due && socket.send(&[HEARTBEAT][..], zmq::DONTWAIT).is_ok() {
            heartbeat = Instant::now() + INTERVAL;
        }
        if pace.is_due() {
            let record = [&[RECORD], &record(sent + 1, bytes)[..]].concat();
            sent += u64::from(socket.send(record, zmq::DONTWAIT).is_ok());
        }
        while monitor.recv_multipart(zmq::DONTWAIT).is_ok() {
            say(&format!("disconnected {name}"));
        }
        thread::sleep(pace.left());
    }
    std::mem::forget((socket, monitor, context));
    sent
}
