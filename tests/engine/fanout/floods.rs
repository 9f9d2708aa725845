//! A flooding publisher, a slow handler, and both together: how long they delay a quiet publisher (contract §4).

use std::io::Write;
use std::net::TcpStream;
use std::thread::{JoinHandle, spawn};
use std::time::Duration;

use wakeful::{Endpoint, Event, Host, Outbox, OwnedEvent, Subscriber};
use wakeful_testkit::fanout::{PAYLOAD, TOPIC, WithQueue, ticks};
use wakeful_testkit::zmtp::{Trap, record};
use wakeful_testkit::{Config, Node, Watchdog, ms, s, spend};

/// The records in one batch of the quiet publisher. They are more than one share.
const BATCH: usize = 70;
const BATCHES: usize = 2;

/// A host that spends a fixed real time on each record.
struct Slow {
    handling: Duration,
    quiet: Endpoint,
    /// The delivered records, in order: true for the quiet publisher, false for the flood.
    quiets: Vec<bool>,
    ready: usize,
    lost: Vec<OwnedEvent>,
}

impl Host for Slow {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::Published { publisher, .. } => {
                spend(self.handling);
                self.quiets.push(*publisher.endpoint() == self.quiet);
            }
            Event::PublisherReady { .. } => self.ready += 1,
            _ => self.lost.push(event.into()),
        }
    }
}

/// A subscriber with a slow host, a flooding publisher and a quiet publisher.
struct Field {
    node: Node,
    host: Slow,
    quiet: TcpStream,
    flooding: JoinHandle<()>,
}

impl Field {
    /// Starts a flood of records with `body` bytes. The quiet publisher has sent one beacon.
    ///
    /// Both publishers are bare TCP streams. A full stream blocks the flood, while a PUB socket would drop
    /// records. So the flood never runs dry. And a batch that is written at once arrives at once.
    fn new(body: usize, handling: Duration) -> Self {
        let [loud, quiet] = [Trap::new(), Trap::new()];
        let options = Subscriber::new(ticks()).filter(b"flood").filter(b"quiet");
        let options = options.publisher(loud.endpoint.clone()).publisher(quiet.endpoint.clone());
        // The queue has room for a whole batch even while libzmq still counts half of the queue as used.
        // Records of 1 MiB then take 140 MiB at most.
        let options = options.with_queue(2 * BATCH as u32, body);
        let mut node = Node::with(Config { seed: Some(1), ..Config::default() });
        node.engine.subscribe(options.on(node.engine.transport())).unwrap();
        let mut streams = [&loud, &quiet].map(|trap| trap.met(&mut node));
        for stream in &mut streams {
            stream.write_all(&record(&[TOPIC, PAYLOAD])).unwrap();
        }
        let [mut loud, quiet_stream] = streams;
        let flood = record(&[b"flood", &vec![7; body]]).repeat((64 << 10) / body + 1);
        let flooding = spawn(move || while loud.write_all(&flood).is_ok() {});
        let quiet_endpoint = quiet.endpoint;
        let host = Slow { handling, quiet: quiet_endpoint, quiets: Vec::new(), ready: 0, lost: Vec::new() };
        let mut field = Self { node, host, quiet: quiet_stream, flooding };
        field.until("the flood begins", |host| host.ready == 2 && host.quiets.len() > BATCH);
        field
    }

    /// Turns the engine until `done`. No virtual time passes.
    fn until(&mut self, what: &str, mut done: impl FnMut(&Slow) -> bool) {
        let watchdog = Watchdog::new();
        while !done(&self.host) {
            let _ = self.node.engine.turn_at(self.node.now, &mut self.host);
            assert!(watchdog.has_time(), "hangs: {what}");
        }
    }

    /// Sends a batch and a beacon from the quiet publisher. Returns the largest number of flood records that
    /// were delivered between two records of the batch.
    fn batch(&mut self) -> usize {
        let batch = record(&[b"quiet", b"record"]).repeat(BATCH);
        self.quiet.write_all(&[batch, record(&[TOPIC, PAYLOAD])].concat()).unwrap();
        self.host.quiets.clear();
        let count = |host: &Slow| host.quiets.iter().filter(|quiet| **quiet).count();
        self.until("the whole batch arrives", |host| count(host) == BATCH);
        let between = self.host.quiets.split(|quiet| *quiet).skip(1);
        between.map(<[bool]>::len).max().unwrap()
    }
}

/// A record of the quiet publisher waits for one share of the other publisher at most. A share ends after 64
/// records, 256 KiB or 250 µs, whichever comes first. A record of 1 MiB is a share, and so is a record that
/// the host handles for 2 ms.
///
/// No publisher is lost meanwhile, though the quiet publisher sends nothing but its batches.
#[test]
#[ignore = "computes long"]
fn a_flood_and_a_slow_handler_keep_a_quiet_publisher_waiting_for_one_share_at_most() {
    for (body, handling, share) in [(1 << 20, ms(2), 1), (64, ms(2), 1), (1 << 20, ms(0), 1), (64, ms(0), 64)]
    {
        let mut field = Field::new(body, handling);
        for _ in 0..BATCHES {
            let most = field.batch();
            assert!(
                most <= share,
                "{most} flood records of {body} bytes, each handled for {handling:?}, delayed a quiet record"
            );
            for _ in 0..14 {
                field.node.now += s(1);
                let before = field.host.quiets.len();
                field.until("the flood goes on", |host| host.quiets.len() > before);
            }
        }
        assert_eq!(field.host.lost, []);
        assert_eq!(field.node.engine.snapshot().sources.len(), 2);
        drop(field.node);
        field.flooding.join().unwrap();
    }
}
