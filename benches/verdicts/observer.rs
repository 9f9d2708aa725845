//! The observer: it takes records from all peers and prints a line for each peer that it declares dead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{ChannelName, EngineBuilder, Event, LostReason, Outbox, Rid, Server, Transport};
use wakeful_benchkit::engine::CHANNEL;
use wakeful_benchkit::process::{commands, print_totals, say};
use wakeful_benchkit::system::spin;

use crate::detector::Detector;
use crate::peers::{HEARTBEAT, RECORD, disconnects, set_heartbeats};
use crate::phi::Phi;

const TIMEOUT: Duration = Duration::from_secs(15);
const LOOK: Duration = Duration::from_millis(100);
/// A loop that reads without end would never look at its timers.
const READS_MAX: usize = 1_000;

/// Runs until standard input ends. Then prints how long it ran by its own clock, in milliseconds, and how
/// many records of each peer have come. Each record costs `cost` microseconds.
pub fn run(detector: Detector, cost: u64) {
    let began = Instant::now();
    let cost = Duration::from_micros(cost);
    let received = match detector {
        Detector::Wakeful(transport) => engine(transport, &commands(), cost),
        _ => bare(detector, &commands(), cost),
    };
    say(&format!("lived {}", began.elapsed().as_millis()));
    print_totals("received", received.iter().map(|(name, count)| (name.as_str(), *count)));
}

/// Obeys the parent. Returns whether it is done.
fn is_over(commands: &Receiver<String>) -> bool {
    match commands.try_recv() {
        Ok(command) => {
            let millis = command.strip_prefix("stall ").and_then(|millis| millis.parse().ok());
            thread::sleep(Duration::from_millis(millis.unwrap_or(0)));
            false
        }
        Err(error) => error == TryRecvError::Disconnected,
    }
}

fn engine(transport: Transport, commands: &Receiver<String>, cost: Duration) -> BTreeMap<String, u64> {
    let mut engine = EngineBuilder::new().transport(transport).build().unwrap();
    let bind = "tcp://127.0.0.1:0".parse().unwrap();
    let server = Server::new(ChannelName::new(CHANNEL).unwrap(), Rid::new("observer").unwrap(), bind);
    say(&format!("listening {}", engine.serve(server).unwrap()));
    let mut received = BTreeMap::new();
    let mut host = |event: Event<'_>, _: &mut Outbox<'_>| match event {
        Event::Message { peer, .. } => {
            spin(cost);
            *received.entry(peer.rid().to_string()).or_default() += 1;
        }
        Event::Lost { peer, reason: LostReason::Silence(_) } => say(&format!("dead {}", peer.rid())),
        // A killed process ends its connection, and the system reports that.
        Event::Lost { peer, reason: LostReason::Transport } => say(&format!("gone {}", peer.rid())),
        _ => {}
    };
    while !is_over(commands) {
        engine.wait(Some(LOOK)).unwrap();
        engine.turn(&mut host).polled().unwrap();
    }
    received
}

/// A detector over a ROUTER.
struct Bare {
    detector: Detector,
    began: Instant,
    last_seen: BTreeMap<String, Instant>,
    phi: BTreeMap<String, Phi>,
    /// The names of the peers, by the file descriptor of the connection.
    names: BTreeMap<i32, String>,
    dead: BTreeSet<String>,
    received: BTreeMap<String, u64>,
}

impl Bare {
    fn take(&mut self, name: &str, fd: Option<i32>, record: &[u8]) {
        let now = Instant::now();
        let seconds = (now - self.began).as_secs_f64();
        self.last_seen.insert(name.to_owned(), now);
        self.names.extend(fd.map(|fd| (fd, name.to_owned())));
        // Only a heartbeat changes the value of phi.
        if self.detector != Detector::Phi || record.first() == Some(&HEARTBEAT) {
            self.dead.remove(name);
        }
        match record.first() {
            Some(&HEARTBEAT) => {
                self.phi.entry(name.to_owned()).or_insert_with(|| Phi::new(seconds)).heartbeat(seconds);
            }
            Some(&RECORD) => *self.received.entry(name.to_owned()).or_default() += 1,
            _ => {}
        }
    }

    fn look(&mut self) {
        let now = Instant::now();
        let seconds = (now - self.began).as_secs_f64();
        let dead: Vec<String> = match self.detector {
            Detector::LastSeen => {
                let silent = self.last_seen.iter().filter(|(_, seen)| now - **seen > TIMEOUT);
                silent.map(|(name, _)| name.clone()).collect()
            }
            Detector::Phi => self
                .phi
                .iter()
                .filter(|(_, phi)| phi.is_dead(seconds))
                .map(|(name, _)| name.clone())
                .collect(),
            Detector::Libzmq | Detector::Wakeful(_) => Vec::new(),
        };
        for name in &dead {
            self.declare(name);
        }
    }

    fn declare(&mut self, name: &str) {
        if self.dead.insert(name.to_owned()) {
            say(&format!("dead {name}"));
        }
    }
}

fn bare(detector: Detector, commands: &Receiver<String>, cost: Duration) -> BTreeMap<String, u64> {
    let context = zmq::Context::new();
    let router = context.socket(zmq::ROUTER).unwrap();
    if detector == Detector::Libzmq {
        set_heartbeats(&router);
    }
    let monitor = disconnects(&context, &router);
    router.bind("tcp://127.0.0.1:*").unwrap();
    say(&format!("listening {}", router.get_last_endpoint().unwrap().unwrap()));
    let mut bare = Bare {
        detector,
        began: Instant::now(),
        last_seen: BTreeMap::new(),
        phi: BTreeMap::new(),
        names: BTreeMap::new(),
        dead: BTreeSet::new(),
        received: BTreeMap::new(),
    };
    let (mut name, mut record) = (zmq::Message::new(), zmq::Message::new());
    while !is_over(commands) {
        router.poll(zmq::POLLIN, LOOK.as_millis() as i64).unwrap();
        for _ in 0..READS_MAX {
            if router.recv(&mut name, zmq::DONTWAIT).is_err() {
                break;
            }
            router.recv(&mut record, 0).unwrap();
            spin(cost);
            let fd = record.gets("__fd").and_then(|fd| fd.parse().ok());
            bare.take(&String::from_utf8_lossy(&name), fd, &record);
        }
        while monitor.recv(&mut record, zmq::DONTWAIT).is_ok() {
            let fd = i32::from_ne_bytes(record[2..6].try_into().unwrap());
            monitor.recv(&mut record, 0).unwrap();
            if let Some(name) = bare.names.remove(&fd) {
                bare.declare(&name);
            }
        }
        bare.look();
    }
    bare.received
}
