//! Raw nodes send random records at random times, on either lane and from either end, and reconnect at
//! random. Healthy peers must not be harmed, the host's events must stay in order, and nothing may be left
//! behind.

use std::collections::{HashMap, HashSet};

use wakeful::{ConnectionId, Endpoint, NodeEndpoint, OwnedEvent};
use wakeful_testkit::mesh::{enter_state, mesh, named, weight};
use wakeful_testkit::raw::{
    self, ADMIT, APPLICATION, Admission, COMPLETION, HELLO, Raw, RawNode, Seen, UPDATE, ack, channel_request,
    channel_send, head, node_request, node_send, probe, reject, reply,
};

use wakeful_testkit::steps::Neighbours;
use wakeful_testkit::{Dice, Node, Watchdog, ms, rid};

use super::strangers::ExposedNode;

/// A raw node that takes part.
struct Actor {
    raw: RawNode,
    name: String,
    is_dialler: bool,
    /// The id of the last probe it received.
    asked: u64,
}

impl Actor {
    fn say(&self, leg: usize, head: &[u8], parts: &[&[u8]]) {
        if let Some(lane) = &self.raw.lanes[leg] {
            lane.try_send(head, parts);
        }
    }

    /// Reads all records, and answers eleven of twelve as a correct node does.
    fn hear(&mut self, dice: &mut Dice, completion: &Endpoint) {
        for leg in [APPLICATION, COMPLETION] {
            let Some(lane) = &mut self.raw.lanes[leg] else { continue };
            lane.poll();
            for seen in std::mem::take(&mut lane.seen) {
                if seen.command() == HELLO {
                    self.raw.lane(leg).route.clone_from(&seen.route);
                    self.raw.admission.pair = seen.admission().pair;
                }
                if dice.index(12) > 0 {
                    self.answer(leg, &seen, completion);
                }
            }
        }
    }

    fn answer(&mut self, leg: usize, seen: &Seen, completion: &Endpoint) {
        match seen.command() {
            HELLO => self.say(leg, &head(ADMIT, &self.raw.body(leg)), &[]),
            ADMIT if leg == APPLICATION => {
                self.raw.lanes[COMPLETION] = Some(Raw::lane(COMPLETION, completion));
                self.raw.open_completion();
            }
            ADMIT => self.say(APPLICATION, &probe(1), &[]),
            raw::REJECT if self.is_dialler => self.raw.lanes = [None, None],
            raw::PROBE => {
                self.asked = seen.number();
                self.say(APPLICATION, &ack(seen.number()), &[]);
            }
            raw::NODE_REQUEST | raw::CHANNEL_REQUEST => {
                self.say(COMPLETION, &reply(seen.number(), (seen.number() % 3) as u8), &[]);
            }
            _ => {}
        }
    }

    /// Sends a record that a correct node could send now.
    fn behave(&mut self, dice: &mut Dice, application: &Endpoint) {
        if self.is_dialler && self.raw.lanes[APPLICATION].is_none() {
            let lane = Raw::lane(APPLICATION, application);
            lane.send(&head(HELLO, &self.raw.body(APPLICATION)), &[]);
            self.raw.lanes[APPLICATION] = Some(lane);
            return;
        }
        let number = 1 + dice.index(9) as u64;
        match dice.index(4) {
            0 => self.say(APPLICATION, &probe(number), &[]),
            1 => self.say(APPLICATION, &channel_send("work"), &[b"x"]),
            2 => self.say(APPLICATION, &node_request(number), &[b"x"]),
            _ => self.say(APPLICATION, &ack(self.asked.max(1)), &[]),
        }
    }

    /// Sends a random record. In one of ten, one bit is flipped.
    fn misbehave(&mut self, dice: &mut Dice) {
        let leg = if dice.index(4) == 0 { dice.index(2) } else { COMPLETION };
        let mut admission = Admission { lane: leg as u8 + 1, ..self.raw.admission.clone() };
        match dice.index(6) {
            0 => admission.revision = 1 + dice.index(9) as u64,
            1 => admission.state = dice.index(6) as u8,
            2 => admission.generation += 1,
            3 => admission.pair += 1,
            _ => {}
        }
        if dice.index(2) == 0 {
            self.raw.admission = Admission { lane: 1, ..admission.clone() };
        }
        let number = 1 + dice.index(9) as u64;
        let (mut head, parts) = match dice.index(12) {
            0 => (head(HELLO, &admission.bytes()), 0),
            1 => (head(ADMIT, &admission.bytes()), 0),
            2..5 => (head(UPDATE, &admission.bytes()), 0),
            5 => (node_send(), 1),
            6 => (channel_send("work"), 1),
            7 => (node_request(number), 1),
            8 => (channel_request(number, "work"), 1),
            9 => (reply(number, 0), 0),
            10 => (reject(dice.index(16) as u32), 0),
            _ => (probe(number), 0),
        };
        if dice.index(10) == 0 {
            let at = dice.index(head.len());
            head[at] ^= 1 << dice.index(8);
        }
        let leg = if parts == 1 { APPLICATION } else { leg };
        self.say(leg, &head, &vec![&b"x"[..]; parts]);
    }
}

/// The order of each pair's events: admitted, ready, lost, each at most once. Records arrive in between. If
/// the transport ends just before the first probe is read, the records are still delivered. The pair is then
/// lost without having been ready.
#[derive(Default)]
struct Stories {
    phases: HashMap<ConnectionId, u8>,
    ready: usize,
    told: usize,
}

impl Stories {
    fn hear(&mut self, events: Vec<OwnedEvent>, seed: u64) {
        for event in events {
            let (peer, allowed, next) = match &event {
                OwnedEvent::Admitted { peer, .. } => (peer, [0, 0], 1),
                OwnedEvent::Ready { peer } => (peer, [1, 1], 2),
                OwnedEvent::Missed { peer, .. } => (peer, [2, 2], 2),
                OwnedEvent::Message { peer, .. } | OwnedEvent::Request { peer, .. } => {
                    let phase = self.phases.get(&peer.connection()).copied().unwrap_or_default();
                    (peer, [1, 2], phase)
                }
                OwnedEvent::Lost { peer, .. } => (peer, [1, 2], 3),
                _ => continue,
            };
            let phase = self.phases.entry(peer.connection()).or_default();
            assert!((allowed[0]..=allowed[1]).contains(phase), "seed {seed}: {event:?} in phase {phase}");
            *phase = next;
            self.ready += usize::from(matches!(event, OwnedEvent::Ready { .. }));
            self.told +=
                usize::from(matches!(event, OwnedEvent::Message { .. } | OwnedEvent::Request { .. }));
        }
    }
}

#[test]
#[ignore = "takes long in real time"]
fn random_records_from_raw_nodes_harm_no_healthy_peer_and_leave_nothing_behind() {
    // What a seed brings about depends on when the kernel delivers, so further seeds make up for quiet ones.
    let mut sum = [0; 3];
    let is_enough = (0..18).any(|seed| {
        let one = turmoil(seed);
        sum = std::array::from_fn(|at| sum[at] + one[at]);
        let [ready, told, ended] = sum;
        seed >= 5 && ready > 10 && told > 40 && ended > 5
    });
    assert!(is_enough, "too few ready pairs, records or ended requests: {sum:?}");
}

fn turmoil(seed: u64) -> [usize; 3] {
    let mut dice = Dice(seed);
    let mut scene = ExposedNode::new();
    let completion: Endpoint = (&scene.bound.completion).try_into().unwrap();
    let mut actors: Vec<Actor> = (0..6)
        .map(|at| {
            let name = format!("actor-{}", at % 4);
            let raw = if at < 4 { RawNode::dialling(&name, &scene.at()) } else { RawNode::listening(&name) };
            Actor { raw, name, is_dialler: at < 4, asked: 0 }
        })
        .collect();
    let (mut stories, mut begun, mut ended) = (Stories::default(), HashSet::new(), HashSet::new());
    let mut hear = |node: &mut Node| {
        let events = node.events();
        for event in &events {
            if let OwnedEvent::Replied { request, .. }
            | OwnedEvent::Declined { request, .. }
            | OwnedEvent::Unanswered { request, .. } = event
            {
                assert!(ended.insert(*request), "seed {seed}: {request:?} ended twice");
            }
        }
        stories.hear(events, seed);
        ended.len()
    };
    for step in 0..600 {
        let at = dice.index(actors.len());
        let actor = &mut actors[at];
        match dice.index(24) {
            0..8 => actor.hear(&mut dice, &completion),
            8 => actor.misbehave(&mut dice),
            9 => {
                let wishes: Vec<NodeEndpoint> = actors[4..]
                    .iter()
                    .filter(|_| dice.index(4) > 0)
                    .map(|actor| NodeEndpoint { endpoint: actor.raw.at(), rid: None })
                    .collect();
                scene.node.outbox().set_node_endpoints(&mesh(), step, &wishes).unwrap();
            }
            10 => {
                let to = rid(&actor.name);
                let timeout = ms(dice.index(3_000) as u64);
                begun.extend(scene.node.outbox().request((&mesh(), &to), &[b"?"], timeout));
            }
            11 if actor.is_dialler && dice.index(4) == 0 => actor.raw.lanes[dice.index(2)] = None,
            12 => {
                scene.node.outbox().set_weight(&named("work"), weight(1 + dice.index(9) as u32));
            }
            13 if dice.index(12) == 0 => enter_state(&mut scene.node.engine, dice.index(8)),
            14 => {
                let step = ms(dice.index(900) as u64);
                (scene.node.now, scene.neighbour.now) = (scene.node.now + step, scene.neighbour.now + step);
            }
            _ => actor.behave(&mut dice, &scene.at()),
        }
        let _ = scene.node.turn();
        let _ = scene.neighbour.turn();
        if dice.index(4) == 0 {
            scene.node.pause();
        }
        hear(&mut scene.node);
    }
    drop(actors);
    let _ = scene.node.engine.resume();
    scene.node.outbox().set_node_endpoints(&mesh(), 1_000, &[]).unwrap();
    // Requests that timed out or lost their pair have ended. The others end with their time-out.
    let watchdog = Watchdog::new();
    loop {
        for node in [&mut scene.node, &mut scene.neighbour] {
            let _ = node.pass(ms(100));
        }
        scene.settle();
        let ends = hear(&mut scene.node);
        let now = scene.node.engine.snapshot();
        let left = (now.connections.len(), now.unadmitted, now.fenced_open, now.requests, now.replies);
        if left == (1, 0, 0, 0, 0) && ends == begun.len() {
            break;
        }
        assert!(watchdog.has_time(), "seed {seed}: left: {left:?}, {ends} of {} ended", begun.len());
    }
    assert_eq!(scene.node.peers(), ["neighbour"], "seed {seed}");
    assert_eq!(scene.node.engine.snapshot().meshes[0].nodes.len(), 1, "seed {seed}");
    scene.neighbour_is_served();
    [stories.ready, stories.told, ended.len()]
}
