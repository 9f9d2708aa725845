//! A hostile listener: a server, a mesh node or a publisher. An engine dials it and an honest listener. The
//! hostile one answers each record as `docs/WIRE.md` says, but damages one answer in four. So the engine gets
//! damaged records in every phase of a connection.

use std::collections::BTreeMap;
use std::simulated;
use std::time::{Duration, Instant};

use wakeful::{
    ChannelName, Client, Engine, Event, Host, Lanes, MeshNode, Outbox, Publisher, RequestId, Rid, Server,
    Subscriber, Target, Weight,
};
use zmq::{PUB, ROUTER};

use super::{FUZZER, admission, below, corpus, damage};
use crate::foreign::{Frames, Socket};
use crate::guest::head;
use crate::host::Role;
use crate::names::{endpoint, mesh};
use crate::node::SECOND;
use crate::setup::Config;
use crate::{logger, network};

/// The numbers of the honest listener and of the engine that dials. No node has them.
const FRIEND: usize = 95;
const DIALLING: usize = 96;
/// The time in which the two honest engines must be ready for each other.
const MEETING_MAX: u64 = 15 * SECOND;
/// The time-out of each request.
const PATIENCE: u64 = 5 * SECOND;
/// The topic and the payload of a beacon.
const BEACON: [&[u8]; 2] = [b"\x01ZLF1", b"ZF\x01\x01"];

pub struct Listener {
    began: u64,
    honest: Engine,
    dialling: Engine,
    witness: Witness,
    /// The hostile sockets, one for each lane. Each has the route of its last record, if it is a ROUTER.
    lanes: Vec<(Socket, Vec<u8>)>,
    is_publisher: bool,
    generation: u64,
    /// Valid records of this generation.
    corpus: Vec<Frames>,
}

/// The host of both honest engines. It fails the run if the attack affects their connection.
#[derive(Default)]
struct Witness {
    /// The pending requests, and when they were sent.
    requests: BTreeMap<RequestId, u64>,
    has_met: bool,
}

impl Host for Witness {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        let is_honest = |rid: &Rid| [b"honest".as_slice(), b"dialling"].contains(&rid.as_bytes());
        match event {
            Event::Ready { peer } => self.has_met |= is_honest(peer.rid()),
            Event::PublisherReady { publisher } => self.has_met |= *publisher.endpoint() == endpoint(FRIEND),
            Event::Lost { peer, reason } => {
                assert!(!is_honest(peer.rid()), "an attack ended the connection to {peer}: {reason}");
            }
            Event::PublisherLost { publisher, reason } => {
                let is_hostile = *publisher.endpoint() == endpoint(FUZZER);
                assert!(is_hostile, "an attack ended the connection to {publisher}: {reason}");
            }
            Event::Request { token, .. } => drop(outbox.reply(token, &[b"yes"])),
            Event::Completed { request, .. } => {
                assert!(self.requests.remove(&request).is_some(), "an attack ended a request twice");
            }
            _ => {}
        }
    }
}

/// Makes this process the running one.
fn enter(process: usize, now: u64) {
    logger::enter(process);
    zmq::world::with(|world| world.enter(process));
    simulated::set_now(now);
}

fn channel(name: &str) -> ChannelName {
    ChannelName::new(name).unwrap()
}

impl Listener {
    pub fn new(role: &Role, now: u64) -> Self {
        let engine = |process| {
            enter(process, now);
            let retry_wait_max = Duration::from_millis(100);
            Config::draw_seed()
                .builder()
                .retry_wait_max(retry_wait_max)
                .transport(network::transport())
                .build()
                .unwrap()
        };
        let (mut honest, mut dialling) = (engine(FRIEND), engine(DIALLING));
        let rid = |name: &str| Rid::new(name).unwrap();
        let bind = |port: u16| format!("tcp://10.0.0.{FRIEND}:{port}").parse().unwrap();
        let (orders, work) = (channel("orders"), channel("work"));
        let [friend, enemy] = [FRIEND, FUZZER].map(endpoint);
        let lanes: &[(_, &'static [u8])] = match role {
            Role::Mesh { .. } => {
                let node = MeshNode::new(mesh(), rid("honest")).serve(work, Weight::new(100).unwrap());
                let at = Lanes { application: bind(5000), completion: bind(5001) };
                enter(FRIEND, now);
                honest.join(node.listen(at)).unwrap();
                enter(DIALLING, now);
                dialling.join(MeshNode::new(mesh(), rid("dialling")).peer(friend).peer(enemy)).unwrap();
                &[(ROUTER, b"A"), (ROUTER, b"C")]
            }
            Role::Publisher | Role::Subscriber { .. } => {
                enter(FRIEND, now);
                honest.bind_publisher(Publisher::new(orders.clone(), bind(5000))).unwrap();
                enter(DIALLING, now);
                let subscriber = Subscriber::new(orders).filter(b"");
                dialling.subscribe(subscriber.publisher(friend).publisher(enemy)).unwrap();
                &[(PUB, b"")]
            }
            Role::Server | Role::Client { .. } | Role::Gateway { .. } | Role::Back => {
                enter(FRIEND, now);
                honest.serve(Server::new(orders.clone(), rid("honest"), bind(5000))).unwrap();
                enter(DIALLING, now);
                dialling.connect(Client::new(orders, rid("dialling")).server(friend).server(enemy)).unwrap();
                &[(ROUTER, b"A")]
            }
        };
        enter(FUZZER, now);
        let listen = |(port, &(kind, id))| {
            (Socket::bind(kind, id, &format!("tcp://10.0.0.{FUZZER}:{port}")).hostile(), Vec::new())
        };
        let is_publisher = lanes[0].0 == PUB;
        let lanes = (5000..).zip(lanes).map(listen).collect();
        let witness = Witness::default();
        let published: [&[&[u8]]; 3] = [&BEACON, &[b"topic", b"record"], &[b"\x01ZLF1 and more"]];
        let copy = |record: &[&[u8]]| record.iter().map(|frame| frame.to_vec()).collect();
        let corpus = if is_publisher { published.map(copy).to_vec() } else { corpus(0) };
        Self { began: now, honest, dialling, witness, lanes, is_publisher, generation: 0, corpus }
    }

    /// Turns both engines, and answers the records that the hostile listener got. One time in four, a lane
    /// also sends a record unasked.
    pub fn look(&mut self, now: u64) {
        let (lobby, work, orders) = (mesh(), channel("work"), channel("orders"));
        enter(DIALLING, now);
        let _ = self.dialling.turn_at(Instant::at(now), &mut self.witness);
        for target in [Target::from(&orders), Target::from((&lobby, &work))] {
            let request = self.dialling.request(target, &[b"?"], Duration::from_nanos(PATIENCE));
            self.witness.requests.extend(request.map(|request| (request, now)));
        }
        let is_overdue = |sent_at: &u64| now > sent_at + PATIENCE + 2 * SECOND;
        assert!(!self.witness.requests.values().any(is_overdue), "an attack keeps a request from its end");
        enter(FRIEND, now);
        let _ = self.honest.turn_at(Instant::at(now), &mut self.witness);
        let _ = self.honest.publish(&orders, b"topic", &[b"record"]);
        let is_late = now > self.began + MEETING_MAX;
        assert!(self.witness.has_met || !is_late, "an attack keeps two honest engines apart");

        enter(FUZZER, now);
        for lane in 0..self.lanes.len() {
            while let Some(record) = self.lanes[lane].0.receive() {
                self.lanes[lane].1.clone_from(&record[0]);
                if let Some(answer) = record.get(1).and_then(|head| self.answer(head)) {
                    // In a mesh, replies go over the completion lane.
                    let lane = if answer.len() > 1 { self.lanes.len() - 1 } else { lane };
                    self.send(lane, answer);
                }
            }
            if below(4) == 0 {
                self.send(lane, self.corpus[below(self.corpus.len())].clone());
            }
        }
    }

    /// Returns the valid answer to a record with this head, if there is one.
    fn answer(&mut self, mut asked: &[u8]) -> Option<Frames> {
        if *asked.get(3)? == 7 {
            // Only the first record of a pack gets an answer. Its head follows the lengths of its parts.
            asked = asked.get(8 + 4 * usize::from(*asked.get(7)?)..)?;
        }
        match *asked.get(3)? {
            // A hello gets an admit with the same pair number. This number comes after the name, the RID, the
            // generation and the revision.
            1 => {
                let rid = 10 + usize::from(*asked.get(9)?);
                let pair = rid + 1 + usize::from(*asked.get(rid)?) + 16;
                let pair = u64::from_be_bytes(asked.get(pair..pair + 8)?.try_into().ok()?);
                let [topology, lane] = [asked[5], asked[6]];
                if lane == 1 {
                    self.generation += 1;
                    self.corpus = corpus(self.generation);
                }
                let at = [5000, 5001].map(|port| format!("tcp://10.0.0.{FUZZER}:{port}"));
                let endpoints = if topology == 1 { [&at[0][..], &at[1]] } else { ["", ""] };
                let role = if topology == 1 { 0 } else { 2 };
                Some(vec![head(2, &admission([topology, lane, role], self.generation, pair, endpoints))])
            }
            // A probe gets an ACK.
            5 => Some(vec![head(6, &asked[5..])]),
            // A request gets a reply.
            17 | 19 => Some(vec![head(20, &[asked.get(5..13)?, &[0]].concat()), b"!".to_vec()]),
            _ => None,
        }
    }

    /// Sends a record. One record in four is damaged.
    fn send(&mut self, lane: usize, mut record: Frames) {
        if below(4) == 0 {
            damage(&mut record, &self.corpus);
        }
        let (socket, route) = &mut self.lanes[lane];
        if !self.is_publisher {
            record.insert(0, route.clone());
        }
        socket.send(&record);
    }
}

/// Both processes are killed, so that the drop of their engines waits for no last record.
impl Drop for Listener {
    fn drop(&mut self) {
        [FRIEND, DIALLING].into_iter().for_each(network::kill);
        // Without this, the last log lines of both engines would count as those of one process.
        logger::enter(FUZZER);
    }
}
