//! Runs replies, refusals, time-outs, cancellations, disconnects, drains, unregistering and shutdowns in
//! random order. Each request must end exactly once. A failure prints its seed. The seed replays the same
//! actions, but the machine's timing can differ.

use std::collections::HashMap;

use wakeful::{
    Client, DeclineReason, Endpoint, OwnedEvent, Registration, ReplyToken, RequestId, Server, Unanswered,
};
use wakeful_testkit::{Dice, Node, channel, ms, rid, s, settle, until};

/// At least 60 races run. More follow, up to 1,000, until each kind of end has occurred five times.
const RACES: std::ops::Range<u64> = 60..1_000;
const STEPS: u32 = 80;
/// The kinds of end that a request can have.
const WAYS: [&str; 7] = ["reply", "refusal", "time-out", "cancellation", "loss", "drain", "shutdown"];

struct Race {
    dice: Dice,
    server: Node,
    client: Node,
    at: Endpoint,
    tokens: Vec<ReplyToken>,
    begun: Vec<RequestId>,
    ends: Vec<(RequestId, &'static str)>,
}

fn serve(node: &mut Node) -> Endpoint {
    let bind = "tcp://127.0.0.1:0".parse().unwrap();
    Endpoint::try_from(&node.engine.serve(Server::new(channel(), rid("server"), bind)).unwrap()).unwrap()
}

impl Race {
    fn new(seed: u64) -> Self {
        let (mut server, mut client) = (Node::new(), Node::new());
        let at = serve(&mut server);
        client.engine.connect(Client::new(channel(), rid("client")).server(at.clone())).unwrap();
        until(&mut [&mut server, &mut client], "ready", |nodes| nodes[1].ready_peers() == 1);
        let (tokens, begun, ends) = (Vec::new(), Vec::new(), Vec::new());
        Self { dice: Dice(seed), server, client, at, tokens, begun, ends }
    }

    fn note(&mut self) {
        for event in self.server.events() {
            if let OwnedEvent::Request { token, .. } = event {
                self.tokens.push(token);
            }
        }
        for event in self.client.events() {
            let ended = match event {
                OwnedEvent::Replied { request, .. } => (request, "reply"),
                OwnedEvent::Declined { request, reason: DeclineReason::ShuttingDown } => (request, "drain"),
                OwnedEvent::Declined { request, .. } => (request, "refusal"),
                OwnedEvent::Unanswered { request, why: Unanswered::TimedOut } => (request, "time-out"),
                OwnedEvent::Unanswered { request, why: Unanswered::Cancelled } => (request, "cancellation"),
                OwnedEvent::Unanswered { request, why: Unanswered::RouteLost } => (request, "loss"),
                OwnedEvent::Unanswered { request, .. } => (request, "shutdown"),
                _ => continue,
            };
            self.ends.push(ended);
        }
    }

    fn close_one(&mut self) {
        let of_server = self.dice.roll(2) == 0;
        let node = if of_server { &mut self.server } else { &mut self.client };
        let connection = node.engine.snapshot().connections.first().map(|each| each.peer.connection());
        connection.map(|connection| node.engine.close(connection));
    }

    /// Gives both engines some waits and turns. That is usually enough to receive everything that the other
    /// has sent.
    fn exchange(&mut self) {
        for _ in 0..4 {
            self.server.pause();
            let _ = self.server.turn();
            self.client.pause();
            let _ = self.client.turn();
        }
    }

    fn step(&mut self) {
        if self.client.ready_peers() == 0 && self.dice.roll(3) > 0 {
            // A new connection needs its back-off, and some records in each direction.
            let _ = (self.client.pass(ms(200)), self.server.pass(ms(200)));
            self.exchange();
        }
        match self.dice.roll(20) {
            0..6 => {
                for _ in 0..self.dice.roll(8) {
                    let timeout = ms(self.dice.roll(1_500));
                    self.begun.extend(self.client.engine.request(&channel(), &[b"?"], timeout));
                }
            }
            6..9 if !self.tokens.is_empty() => {
                let which = self.dice.roll(self.tokens.len() as u64) as usize;
                let token = self.tokens.swap_remove(which);
                let _ = match self.dice.roll(4) {
                    0 => self.server.engine.decline(token, DeclineReason::Rejected),
                    _ => self.server.engine.reply(token, &[b"!"]),
                };
            }
            9 if !self.begun.is_empty() => {
                let which = self.dice.roll(self.begun.len() as u64) as usize;
                self.client.engine.cancel(self.begun[which]);
            }
            10 => drop(self.client.pass(ms(400))),
            11 => drop(self.server.pass(ms(400))),
            12 => self.close_one(),
            13 => {
                let _ = match self.dice.roll(3) {
                    0 => self.server.engine.drain(None),
                    _ => self.server.engine.resume(),
                };
            }
            14 => {
                let _ = match self.dice.roll(3) {
                    0 => self.client.engine.relocate(None),
                    _ => self.client.engine.resume(),
                };
            }
            15 if self.dice.roll(3) == 0 => {
                self.server.engine.unregister(&Registration::Server(channel())).unwrap();
                self.at = serve(&mut self.server);
                let at = self.at.clone();
                self.client.engine.set_server_endpoints(&channel(), &[at]).unwrap();
            }
            16 if self.dice.roll(3) == 0 => {
                self.client.engine.unregister(&Registration::Client(channel())).unwrap();
                let client = Client::new(channel(), rid("client")).server(self.at.clone());
                self.client.engine.connect(client).unwrap();
            }
            17 => drop(self.server.turn()),
            18 => drop(self.client.turn()),
            _ => self.exchange(),
        }
        self.note();
    }

    /// Ends the race. The client stops at once, or drains until a deadline.
    fn finish(&mut self) {
        let _ = self.client.engine.resume();
        if self.dice.roll(2) == 0 {
            self.client.engine.stop(&mut self.client.inbox);
        } else {
            let deadline = self.client.now + s(1);
            self.client.engine.drain(deadline).unwrap();
            settle(&mut [&mut self.server, &mut self.client]);
            let _ = self.client.pass(s(1));
        }
        self.note();
        let _ = self.server.turn();
        let _ = self.client.pass(s(1));
        self.note();
    }
}

#[test]
#[ignore = "takes long in real time"]
fn each_request_ends_exactly_once_in_random_sequences_of_host_actions() {
    let (mut requests, mut ways) = (0, HashMap::<&str, usize>::new());
    for seed in 0..RACES.end {
        let is_seldom = |way: &&str| ways.get(way).is_none_or(|count| *count < 5);
        if seed >= RACES.start && !WAYS.iter().any(is_seldom) {
            break;
        }
        let mut race = Race::new(seed);
        for _ in 0..STEPS {
            race.step();
        }
        race.finish();
        let mut ended: Vec<RequestId> = race.ends.iter().map(|(request, _)| *request).collect();
        let mut begun = race.begun;
        begun.sort_unstable();
        ended.sort_unstable();
        assert_eq!(begun, ended, "seed {seed}");
        requests += begun.len();
        for (_, way) in race.ends {
            *ways.entry(way).or_default() += 1;
        }
    }
    assert!(requests > 2_000, "only {requests} requests were sent");
    assert!(WAYS.iter().all(|way| ways.contains_key(way)), "some kind of end never occurred: {ways:?}");
}
