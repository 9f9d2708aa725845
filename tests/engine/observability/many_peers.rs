//! Tests a server with 1,000 peers. 20 of them freeze, and another one floods. The metrics and the snapshot
//! alone must show which peers these are, since when, and why they are lost.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use wakeful::{LostReason, Silence, Snapshot, Whom};
use wakeful_testkit::openmetrics::Exposed;
use wakeful_testkit::raw::{ACK, ADMIT, Admission, HELLO, PROBE, Seen, channel_send, head};
use wakeful_testkit::zmtp::{connect, record, shake_hands_with};
use wakeful_testkit::{CHANNEL, Node, Watchdog, ms, s};

const PEERS: usize = 1_000;
const FROZEN: usize = 20;
const FLOODER: &str = "flooder";

/// A client on a bare TCP stream.
struct Peer {
    stream: TcpStream,
    rid: String,
    input: Vec<u8>,
    /// Bytes that the kernel has not taken yet.
    output: Vec<u8>,
}

impl Peer {
    /// Connects to the server and sends the hello. A peer can send nothing more before its admission.
    fn dial(node: &mut Node, at: &wakeful::Endpoint, rid: String) -> Self {
        let mut stream = connect(at);
        let hello = head(HELLO, &Admission::client(&rid).bytes());
        shake_hands_with(node, &mut stream, "DEALER", b"").unwrap();
        stream.write_all(&record(&[&hello])).unwrap();
        stream.set_nonblocking(true).unwrap();
        Self { stream, rid, input: Vec::new(), output: Vec::new() }
    }

    /// Answers the received records: an admission with the first probe, and a probe with an ACK.
    fn answer(&mut self) {
        let mut buffer = [0; 4096];
        match self.stream.read(&mut buffer) {
            Ok(count) => self.input.extend(&buffer[..count]),
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock, "{}", self.rid),
        }
        while let Some(head_frame) = self.next_record() {
            let seen = Seen { route: Vec::new(), frames: vec![head_frame] };
            let answer = match seen.command() {
                ADMIT => head(PROBE, &1_u64.to_be_bytes()),
                PROBE => head(ACK, &seen.number().to_be_bytes()),
                _ => continue,
            };
            self.output.extend(record(&[&answer]));
        }
        match self.stream.write(&self.output) {
            Ok(count) => drop(self.output.drain(..count)),
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock, "{}", self.rid),
        }
    }

    /// Takes the next complete record. Each record has only one frame here.
    fn next_record(&mut self) -> Option<Vec<u8>> {
        let is_long = self.input.first()? & 2 != 0;
        let (at, length) = if is_long {
            let length = self.input.get(1..9)?;
            (9, u64::from_be_bytes(length.try_into().unwrap()) as usize)
        } else {
            (2, usize::from(*self.input.get(1)?))
        };
        if self.input.len() < at + length {
            return None;
        }
        let frame = self.input[at..at + length].to_vec();
        self.input.drain(..at + length);
        Some(frame)
    }
}

struct Crowd {
    node: Node,
    peers: Vec<Peer>,
    /// The RIDs of the peers that no longer read or answer.
    frozen: BTreeSet<String>,
    is_flooding: bool,
}

impl Crowd {
    fn open() -> Self {
        let (node, at) = Node::server("server");
        let name = |number| if number == PEERS - 1 { FLOODER.to_owned() } else { format!("peer-{number}") };
        let mut scene = Self { node, peers: Vec::new(), frozen: BTreeSet::new(), is_flooding: false };
        for number in 0..PEERS {
            scene.peers.push(Peer::dial(&mut scene.node, &at, name(number)));
            if number % 50 == 49 {
                scene.until("admitted", |scene| scene.node.ready_peers() > number);
            }
        }
        scene
    }

    /// Turns the engine once. Then every peer that is not frozen answers.
    fn step(&mut self) {
        let _ = self.node.turn();
        for peer in self.peers.iter_mut().filter(|peer| !self.frozen.contains(&peer.rid)) {
            peer.answer();
        }
    }

    /// Queues 400 messages of the flooder, unless it still has bytes to send. A share is 64 records.
    fn flood(&mut self) {
        let flooder = self.peers.last_mut().unwrap();
        if flooder.output.is_empty() {
            flooder.output = record(&[&channel_send(CHANNEL), b"x"]).repeat(400);
        }
    }

    fn until(&mut self, what: &str, mut done: impl FnMut(&mut Self) -> bool) {
        let watchdog = Watchdog::new();
        while !done(self) {
            assert!(watchdog.has_time(), "hangs: {what}");
            self.step();
        }
    }

    /// Lets virtual time pass, 1 s at a time. In each second, every peer that is not frozen answers its
    /// probes.
    fn pass(&mut self, seconds: u64) {
        let mut snapshot = Snapshot::default();
        for _ in 0..seconds {
            self.node.now += s(1);
            if self.is_flooding {
                self.flood();
            }
            self.step();
            self.until("all answers", |scene| {
                scene.node.engine.snapshot_into(&mut snapshot);
                let mut asked = snapshot.connections.iter().filter(|each| each.asks > 0);
                asked.all(|each| scene.frozen.contains(&each.peer.rid().to_string()))
            });
        }
    }

    fn exposed(&self) -> Exposed {
        Exposed::read(&self.node.engine.metrics().to_string())
    }

    /// Returns the number of peers lost for their silence. Such a loss has one of two reasons, because the
    /// flooder's records on the same socket may still be unread.
    fn silenced(&self) -> f64 {
        let lost = |reason| self.value("wakeful_connections_lost_total", &[("reason", reason)]);
        lost("noAnswer") + lost("noAnswerUnread")
    }

    fn value(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        self.exposed().value(name, labels)
    }
}

#[test]
#[ignore = "takes long in real time"]
fn snapshot_and_metrics_alone_identify_20_frozen_peers_and_a_flooder_among_1000_peers() {
    let mut scene = Crowd::open();
    scene.pass(6);
    assert_eq!(scene.value("wakeful_connections_ready", &[]), 1_000.0);
    assert_eq!(scene.value("wakeful_connections_late", &[]), 0.0);
    let series = scene.exposed().series();
    let calm = scene.value("wakeful_shares_ended_total", &[("cap", "records")]);

    scene.frozen = scene.peers[..FROZEN].iter().map(|peer| peer.rid.clone()).collect();
    scene.is_flooding = true;
    let capped = |scene: &Crowd| scene.value("wakeful_shares_ended_total", &[("cap", "records")]);
    scene.until("more than a share", |scene| {
        scene.flood();
        capped(scene) > calm
    });
    scene.pass(12);
    // The metrics show how many peers are late, and that a peer sends more than its share.
    assert_eq!(scene.value("wakeful_connections_late", &[]), 20.0);
    assert_eq!(scene.silenced(), 0.0);
    assert!(capped(&scene) > calm);
    // The snapshot shows which peers are late, since when, and the time left to their deadlines.
    let snapshot = scene.node.engine.snapshot();
    assert_eq!((snapshot.topologies[0].ready, snapshot.topologies[0].late), (1_000, 20));
    let late: Vec<_> = snapshot.connections.iter().filter(|each| each.asks > 0).collect();
    assert_eq!(late.iter().map(|each| each.peer.rid().to_string()).collect::<BTreeSet<_>>(), scene.frozen);
    for each in &late {
        assert!((ms(7_000)..=s(12)).contains(&each.asked_ago.unwrap()), "{each}");
        assert!((ms(0)..=s(8)).contains(&each.deadline_left.unwrap()), "{each}");
    }
    let flooders: Vec<_> = snapshot.connections.iter().filter(|each| each.capped.by_records > 0).collect();
    assert_eq!(flooders.iter().map(|each| each.peer.rid().to_string()).collect::<Vec<_>>(), [FLOODER]);
    let most = snapshot.connections.iter().max_by_key(|each| each.received.records).unwrap();
    assert_eq!(most.peer.rid().to_string(), FLOODER);

    scene.pass(8);
    // The metrics show the reason of the losses. The snapshot also shows the lost peers.
    assert_eq!(scene.silenced(), 20.0);
    assert_eq!(scene.value("wakeful_connections_ready", &[]), 980.0);
    assert_eq!(scene.value("wakeful_connections_late", &[]), 0.0);
    let snapshot = scene.node.engine.snapshot();
    let lost: BTreeSet<String> = snapshot
        .losses
        .iter()
        .map(|loss| {
            let silences = [Silence::NoAnswer, Silence::NoAnswerUnread].map(LostReason::Silence);
            assert!(silences.contains(&loss.reason), "{loss}");
            assert!(loss.ago <= s(8));
            let Whom::Peer(peer) = &loss.whom else { panic!("{loss}") };
            peer.rid().to_string()
        })
        .collect();
    assert_eq!(lost, scene.frozen);
    assert_eq!(scene.exposed().series(), series, "the losses must add no series");
}
