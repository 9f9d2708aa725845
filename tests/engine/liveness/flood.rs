//! The effect of a flood on another peer, mostly behind the same socket. The flood must not hide that peer's
//! answers. It must not delay the verdict if that peer is silent, or the loss if that peer closes.

use std::time::{Duration, Instant};

use wakeful::{CHECK_INTERVAL, Endpoint, Event, Outbox, PEER_DEADLINE, SECOND_LOOK, StopReason};
use wakeful_testkit::peer::{KINDS, Kind, Peer, listening};
use wakeful_testkit::raw::{RawNode, host};
use wakeful_testkit::{Config, Node, arrive, ms, s, seeded, settle, spend};

/// The records that each flooder sends.
#[derive(Debug, Clone, Copy)]
struct Flood {
    flooders: usize,
    bytes: usize,
    /// The most records of each flooder that are sent and not yet handled.
    backlog: u64,
    /// The time that the host takes for each record.
    work: Duration,
}

struct Flooder {
    peer: Peer,
    sent: u64,
    handled: u64,
}

/// A node, its flooders, and one quiet peer behind the same socket.
struct Flooded {
    node: Node,
    at: Endpoint,
    kind: Kind,
    flood: Flood,
    payload: Vec<u8>,
    flooders: Vec<Flooder>,
    quiet: Peer,
    /// The lost peers: RID and reason.
    lost: Vec<(String, String)>,
    began: Instant,
}

impl Flooded {
    fn new(kind: Kind, config: Config, flood: Flood) -> Self {
        let (mut node, at) = listening(kind, config);
        let mut join = |name: &str| Peer::join(kind, name, &at, &mut node);
        let mut flooders: Vec<_> = (0..flood.flooders)
            .map(|number| Flooder { peer: join(&number.to_string()), sent: 0, handled: 0 })
            .collect();
        let quiet = join("quiet");
        for flooder in &mut flooders {
            flooder.peer.answer_next();
        }
        node.events();
        let (payload, began) = (vec![7; flood.bytes], node.now);
        Self { node, at, kind, flood, payload, flooders, quiet, lost: Vec::new(), began }
    }

    /// Turns once, `later` in virtual time. Then the flooders answer their probes.
    fn turn(&mut self, later: Duration) {
        let Self { node, flooders, lost, flood, .. } = self;
        let mut host = |event: Event<'_>, _: &mut Outbox<'_>| match event {
            Event::Message { peer, .. } => {
                let number: usize = peer.rid().to_string().parse().unwrap();
                flooders[number].handled += 1;
                spend(flood.work);
            }
            Event::Lost { peer, reason } => lost.push((peer.rid().to_string(), reason.to_string())),
            _ => {}
        };
        node.now += later;
        // Virtual time must not run ahead of ZeroMQ's threads.
        arrive();
        let _ = node.engine.turn_at(node.now, &mut host);
        arrive();
        self.flooders.iter_mut().for_each(|flooder| _ = flooder.peer.answer());
    }

    fn fill(&mut self) {
        for flooder in &mut self.flooders {
            while flooder.sent < flooder.handled + self.flood.backlog && flooder.peer.message(&self.payload) {
                flooder.sent += 1;
            }
        }
    }

    /// Turns every `step` up to the virtual time `until`, or until a peer is lost. `floods` says whether the
    /// flooders send.
    fn run(&mut self, until: Duration, step: Duration, floods: bool) {
        while self.node.now.duration_since(self.began) < until && self.lost.is_empty() {
            if floods {
                self.fill();
            }
            self.turn(step);
        }
    }

    fn at(&self) -> Duration {
        self.node.now.duration_since(self.began)
    }
}

/// Returns floods for each cap: records around the byte cap `bytes_max`, small records that only the count
/// cap stops, and records whose handling takes longer than the time cap.
fn floods(bytes_max: usize) -> Vec<Flood> {
    let mut floods = Vec::new();
    for flooders in [1, 3] {
        for bytes in [
            bytes_max / 2,
            bytes_max - 200,
            bytes_max - 14,
            bytes_max,
            bytes_max + 1,
            bytes_max * 5 / 4,
            bytes_max * 3,
        ] {
            floods.push(Flood { flooders, bytes, backlog: 20, work: Duration::ZERO });
        }
        floods.push(Flood { flooders, bytes: 64, backlog: 500, work: Duration::ZERO });
        floods.push(Flood { flooders, bytes: 64, backlog: 60, work: Duration::from_micros(300) });
    }
    floods
}

#[test]
#[ignore = "takes long in real time"]
fn a_flood_neither_hides_an_answer_nor_saves_a_silent_peer() {
    let bytes_max = 64 << 10;
    let config = || Config { share_bytes_max: bytes_max as u64, ..seeded() };
    for kind in KINDS {
        for flood in floods(bytes_max) {
            let mut scene = Flooded::new(kind, config(), flood);
            scene.run(PEER_DEADLINE - ms(500), ms(500), false);
            scene.run(PEER_DEADLINE, ms(20), true);
            let id = *scene.quiet.probes().last().unwrap();
            scene.quiet.ack(id);
            // The answer must be at the node's socket before the turn that could judge.
            arrive();
            scene.run(PEER_DEADLINE + ms(1_500), ms(20), true);
            assert_eq!(scene.lost, [], "{kind:?} {flood:?}: the flood hid the answer");
            // The quiet peer never answers again.
            scene.run(3 * PEER_DEADLINE, ms(100), true);
            let judged = scene.at();
            assert!(
                judged >= 2 * PEER_DEADLINE && judged <= 2 * PEER_DEADLINE + ms(2_000),
                "{kind:?} {flood:?}: {judged:?}"
            );
            assert!(
                scene.lost.iter().all(|(name, _)| name == "quiet"),
                "{kind:?} {flood:?}: {:?}",
                scene.lost
            );
        }
    }
}

/// Each record takes the host longer than a turn of the default settings may last. So several turns pass
/// until one record of each peer is read. Until then the quiet peer's answer is unread, and its silence
/// proves nothing.
#[test]
#[ignore = "computes long"]
fn an_unread_answer_prevents_the_verdict_if_one_look_takes_several_turns() {
    for kind in KINDS {
        let config = seeded();
        let work = config.receiving_time_max + ms(1);
        let mut scene = Flooded::new(kind, config, Flood { flooders: 5, bytes: 64, backlog: 20, work });
        scene.run(PEER_DEADLINE - ms(500), ms(500), false);
        scene.run(PEER_DEADLINE, ms(20), true);
        let id = *scene.quiet.probes().last().unwrap();
        scene.quiet.ack(id);
        // The answer must be at the node's socket before the turn that could judge.
        arrive();
        scene.run(PEER_DEADLINE + ms(3_000), ms(20), true);
        assert_eq!(scene.lost, [], "{kind:?}: a look ended before it had read the answer");
    }
}

/// This node has dialled its peers, so each has its own socket. Each record takes the host longer than a turn
/// may last, so each turn reads only one socket. At the deadline, the quiet peer's answer waits on a socket that
/// no turn has reached yet. That socket must not count as empty.
#[test]
fn an_answer_on_a_lane_that_no_turn_has_reached_prevents_the_verdict() {
    let mut raws: Vec<_> = (0..5).map(|number| RawNode::listening(&format!("raw-{number}"))).collect();
    let options = raws.iter().fold(host("node"), |options, raw| options.peer(raw.at()));
    let (mut node, _) = Node::join(options);
    for raw in &mut raws {
        raw.admit(&mut node);
    }
    let mut busy: Vec<_> = raws.into_iter().map(Peer::Mesh).collect();
    let mut quiet = busy.pop().unwrap();
    for span in [s(5), s(5), CHECK_INTERVAL - SECOND_LOOK] {
        settle(&mut [&mut node]);
        busy.iter_mut().for_each(Peer::answer_next);
        settle(&mut [&mut node]);
        for _ in 0..5 {
            let _ = node.pass(span / 5);
        }
    }

    let (work, mut lost) = (Config::default().receiving_time_max + ms(1), Vec::new());
    let mut slow = |event: Event<'_>, _: &mut Outbox<'_>| match event {
        Event::Message { .. } => {
            spend(work);
        }
        Event::Lost { peer, .. } => lost.push(peer.rid().to_string()),
        _ => {}
    };
    for peer in &busy {
        assert!((0..20).all(|_| peer.message(b"busy")));
    }
    arrive();
    // The sockets of the busy peers become ready now, and the quiet peer's socket after them.
    let _ = node.engine.turn_at(node.now, &mut slow);
    let id = *quiet.probes().last().unwrap();
    quiet.ack(id);
    arrive();
    node.now += SECOND_LOOK;
    let report = node.engine.turn_at(node.now, &mut slow);
    assert_eq!(report.stopped, StopReason::TurnTime);
    while node.engine.turn_at(node.now, &mut slow).work_left {}
    node.now += SECOND_LOOK;
    let _ = node.engine.turn_at(node.now, &mut slow);
    assert_eq!(lost, Vec::<String>::new());
    assert_eq!(node.ready_peers(), 5);
}

#[test]
#[ignore = "takes long in real time"]
fn a_flood_does_not_delay_the_verdict_on_a_silent_peer() {
    for kind in KINDS {
        for (flooders, micros, backlog) in
            [(10, 30, 70), (20, 5, 70), (4, 600, 16), (1, 300, 40), (1, 2_500, 20)]
        {
            let flood = Flood { flooders, bytes: 64, backlog, work: Duration::from_micros(micros) };
            let mut scene = Flooded::new(kind, seeded(), flood);
            scene.run(3 * PEER_DEADLINE, ms(100), true);
            let judged = scene.at();
            assert!(
                judged >= PEER_DEADLINE && judged <= PEER_DEADLINE + ms(2_000),
                "{kind:?} {flood:?}: {judged:?}"
            );
            assert_eq!(scene.lost.len(), 1, "{kind:?} {flood:?}: {:?}", scene.lost);
            assert_eq!(scene.lost[0].0, "quiet");
        }
    }
}

/// Each turn takes 2 ms or more. The host gets the loss within 500 turns, and the peer can connect again while no time passes.
#[test]
fn a_flood_delays_neither_the_loss_nor_the_return_of_a_killed_peer() {
    for kind in KINDS {
        for (flooders, micros, backlog) in [(10, 30, 200), (4, 600, 40), (1, 2_500, 20)] {
            let flood = Flood { flooders, bytes: 64, backlog, work: Duration::from_micros(micros) };
            let mut scene = Flooded::new(kind, seeded(), flood);
            scene.quiet.answer_next();
            for _ in 0..20 {
                scene.fill();
                scene.turn(ms(2));
            }
            scene.quiet.kill();
            arrive();
            let mut turns = 0;
            while scene.lost.is_empty() {
                scene.fill();
                scene.turn(ms(2));
                turns += 1;
                assert!(turns <= 500, "{kind:?} {flood:?}: the host does not get the loss");
            }
            assert_eq!(scene.lost[0].0, "quiet");
            // The flood goes on. Its backlog takes longer than the handshake.
            scene.fill();
            let _back = Peer::join(scene.kind, "quiet", &scene.at, &mut scene.node);
        }
    }
}
