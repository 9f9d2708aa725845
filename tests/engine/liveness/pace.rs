//! The properties of `src/liveness`, on real sockets. At any pace of turns, a peer that answers each probe
//! before the host's next turn is never judged, and a silent peer is always judged.

use std::time::Duration;

use wakeful::{CHECK_INTERVAL, Client, OwnedEvent, PEER_DEADLINE, SECOND_LOOK, Subscriber, WATCH_STEP};
use wakeful_testkit::fanout::{PAYLOAD, RawPublisher, TOPIC, ticks};
use wakeful_testkit::peer::{Kind, Peer, listening};
use wakeful_testkit::raw::Raw;
use wakeful_testkit::{Dice, Node, arrive, channel, ms, rid, s, seeded, settle, until};

/// The time until a host's next turn.
#[derive(Debug, Clone, Copy)]
enum Pace {
    Gap(Duration),
    /// The turn comes this long after `next_due`.
    Follow(Duration),
}

/// A node with two peers. The lively peer gives every sign of life that is due. The silent peer gives none.
struct Paced {
    node: Node,
    lively: Party,
    #[expect(dead_code, reason = "it lives, and is silent")]
    silent: Party,
}

enum Party {
    Peer(Box<Peer>),
    Publisher(RawPublisher),
}

impl Party {
    /// Gives the sign of life for a grid point: an answer to the probe, or a beacon.
    fn answer(&mut self) {
        match self {
            Self::Peer(peer) => peer.answer_next(),
            Self::Publisher(publisher) => publisher.send(&[TOPIC, PAYLOAD]),
        }
    }
}

const SCENES: [fn() -> Paced; 4] = [
    || Paced::accepting(Kind::ClientServer),
    || Paced::accepting(Kind::Mesh),
    Paced::dialling,
    Paced::subscribing,
];

impl Paced {
    fn accepting(kind: Kind) -> Self {
        let (mut node, at) = listening(kind, seeded());
        let [lively, silent] = ["lively", "silent"].map(|name| Peer::join(kind, name, &at, &mut node));
        Self { node, lively: Party::Peer(Box::new(lively)), silent: Party::Peer(Box::new(silent)) }
    }

    fn dialling() -> Self {
        let mut servers = ["lively", "silent"].map(Raw::server);
        let mut node = Node::new();
        let client = Client::new(channel(), rid("node"));
        let client = servers.iter().fold(client, |client, raw| client.server(raw.endpoint.clone()));
        node.engine.connect(client).unwrap();
        for raw in &mut servers {
            raw.hello(&mut node);
            raw.admit(&mut node);
        }
        let [lively, silent] = servers.map(|raw| Party::Peer(Box::new(Peer::ClientServer(raw))));
        Self { node, lively, silent }
    }

    fn subscribing() -> Self {
        let publishers = [(); 2].map(|()| RawPublisher::new());
        let mut node = Node::new();
        let subscriber =
            publishers.iter().fold(Subscriber::new(ticks()).filters_later(), |all, publisher| {
                all.publisher(publisher.endpoint.clone())
            });
        node.engine.subscribe(subscriber).unwrap();
        until(&mut [&mut node], "both publishers are ready", |nodes| {
            for publisher in &publishers {
                publisher.send(&[TOPIC, PAYLOAD]);
            }
            nodes[0].engine.snapshot().sources.len() == 2
        });
        settle(&mut [&mut node]);
        let [lively, silent] = publishers.map(Party::Publisher);
        Self { node, lively, silent }
    }

    /// Turns at these paces until the silent peer is judged. Returns the watched time by then. Also returns
    /// the number of turns from 15 s of watched time on. A turn counts only if it comes at least
    /// `SECOND_LOOK` after the last counted turn.
    fn judged(mut self, paces: impl IntoIterator<Item = Pace>) -> (Duration, u32) {
        let (began, mut watched, mut over, mut last) = (self.node.now, Duration::ZERO, 0, self.node.now);
        let mut point = None;
        self.node.events();
        for pace in paces {
            let passed = (self.node.now - began).as_nanos() / CHECK_INTERVAL.as_nanos();
            if point.replace(passed) != Some(passed) {
                self.lively.answer();
                // The answer must arrive before the next turn.
                arrive();
            }
            let wanted = self.node.engine.next_due().map_or(self.node.now, |due| due.at);
            let gap = match pace {
                Pace::Gap(gap) => gap,
                Pace::Follow(late) => wanted.saturating_duration_since(self.node.now) + late,
            };
            let _ = self.node.pass(gap);
            watched += gap.min(WATCH_STEP);
            if watched >= PEER_DEADLINE && self.node.now.duration_since(last) >= SECOND_LOOK {
                over += 1;
                last = self.node.now;
            }
            let judged = self.node.events().iter().filter(|event| is_loss(event)).count();
            if judged > 0 {
                assert_eq!(judged, 1, "the lively peer was judged");
                let kept = self.node.engine.snapshot();
                assert_eq!(kept.connections.len() + kept.sources.len(), 1, "the lively peer was judged");
                return (watched, over);
            }
            assert!(over <= 4, "{watched:?} watched and no verdict");
        }
        panic!("{watched:?} watched and no verdict");
    }
}

fn is_loss(event: &OwnedEvent) -> bool {
    matches!(event, OwnedEvent::Lost { .. } | OwnedEvent::PublisherLost { .. })
}

#[test]
fn a_host_with_slow_turns_judges_only_the_silent_peer() {
    for scene in SCENES {
        for gap in [1_200, 1_500, 2_000, 5_000, 7_000, 60_000].map(ms) {
            let judged = scene().judged(std::iter::repeat_n(Pace::Gap(gap), 30));
            // The verdict comes in the third turn after 15 s were watched. It comes in the fourth if the
            // lively peer's answer arrives during a look.
            assert!([(s(17), 3), (s(18), 4)].contains(&judged), "every {gap:?}: {judged:?}");
        }
    }
}

#[test]
fn a_host_that_follows_next_due_judges_a_silent_peer_at_exactly_15_s() {
    for scene in SCENES {
        let (watched, _) = scene().judged(std::iter::repeat_n(Pace::Follow(Duration::ZERO), 300));
        assert_eq!(watched, PEER_DEADLINE);
    }
}

#[test]
fn at_any_pace_of_turns_only_the_silent_peer_is_judged() {
    let mut dice = Dice(7);
    for round in 0..16 {
        let mut paces = Vec::new();
        while paces.len() < 4_000 {
            let pace = match dice.roll(8) {
                0 => Pace::Gap(s(5)),
                1 => Pace::Gap(ms(1_500)),
                2 => Pace::Gap(ms(30)),
                3 => Pace::Gap(ms(3_600_100)),
                4 => Pace::Gap(ms(1 + dice.roll(3_000))),
                5 => Pace::Gap(ms(1 + dice.roll(60))),
                6 => Pace::Follow(Duration::ZERO),
                _ => Pace::Follow(ms(dice.roll(8_000))),
            };
            let turns = if dice.roll(2) == 0 { 1 } else { 1 + dice.roll(50) };
            paces.extend((0..turns).map(|_| pace));
        }
        let (watched, _) = SCENES[round % 4]().judged(paces);
        assert!(watched >= PEER_DEADLINE, "round {round}: {watched:?}");
    }
}
