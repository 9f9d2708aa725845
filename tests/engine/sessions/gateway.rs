//! A gateway with more work than it can do: sessions in front, and a back end whose answers must not wait behind them.

use std::collections::HashMap;
use std::time::Duration;

use wakeful::{Completion, Event, OwnedEvent, ReplyToken, RequestId, SessionEvent, Target, host_fn};
use wakeful_testkit::mesh::{mesh, mesh_pair_with, named};
use wakeful_testkit::peer::{KINDS, Kind};
use wakeful_testkit::{Config, Node, arrive, channel, ms, pair_with, s, seeded, settle, spend, wait_until};

use super::client::*;
use super::kit::*;

/// Each of its handlers for a session's request outlasts a turn.
struct Gateway {
    rig: Rig,
    back: Node,
    kind: Kind,
    open: HashMap<RequestId, ReplyToken>,
    forwarded: usize,
    answered: usize,
    answer_time: Duration,
}

impl Gateway {
    fn new(kind: Kind, wire: Wire, sessions: usize, requests: u64) -> (Self, Vec<Client>) {
        let node = Node::with(Config { receiving_time_max: Duration::from_micros(100), ..seeded() });
        let (node, back) = if kind == Kind::Mesh {
            mesh_pair_with(node)
        } else {
            let (server, client) = pair_with(node);
            (client, server)
        };
        let mut rig = Rig::on(node, wire.listener());
        let mut clients: Vec<Client> = (0..sessions).map(|_| rig.join(wire).0).collect();
        for client in &mut clients {
            (1..=requests).for_each(|sequence| client.send(&request(sequence, b"?")));
        }
        let answer_time = Duration::ZERO;
        (Self { rig, back, kind, open: HashMap::new(), forwarded: 0, answered: 0, answer_time }, clients)
    }

    fn turn(&mut self) {
        let (mesh, work, channel) = (mesh(), named("work"), channel());
        let to = self.kind.choose(Target::Channel(&channel), Target::MeshChannel(&mesh, &work));
        let mut host = host_fn(|event, outbox| match event {
            Event::Session(SessionEvent::Request { packet, token, .. }) => {
                self.open.insert(outbox.request(to, &[packet.payload()], s(2)).unwrap(), token.claim());
                self.forwarded += 1;
                spend(ms(1));
            }
            Event::Completed { request, outcome } => {
                assert!(matches!(outcome, Completion::Reply(_)), "{outcome:?}");
                outbox.session_reply(self.open.remove(&request).unwrap(), HI).unwrap();
                self.answered += 1;
                spend(self.answer_time);
            }
            _ => {}
        });
        let _ = self.rig.node.engine.turn_at(self.rig.node.now, &mut host);
    }

    /// Forwards so many requests. Their answers have arrived afterwards.
    fn forward(&mut self, requests: usize) {
        let wanted = self.forwarded + requests;
        wait_until("the requests", || {
            self.turn();
            self.forwarded >= wanted
        });
        settle(&mut [&mut self.back]);
        for event in self.back.events() {
            if let OwnedEvent::Request { token, .. } = event {
                self.back.engine.reply(token, &[]).unwrap();
            }
        }
        self.back.flush();
        arrive();
    }
}

#[test]
fn the_answers_of_a_back_end_wait_behind_no_crowd_of_sessions() {
    for (kind, wire) in KINDS.into_iter().zip(WIRES) {
        let (mut gateway, mut clients) = Gateway::new(kind, wire, 100, 2);
        for round in 1..=20 {
            gateway.forward(10 * round - gateway.forwarded);
            // Within a lap over all sessions, they would have timed out.
            gateway.rig.node.now += ms(250);
            assert!(gateway.open.len() <= 30, "{kind:?}: {} are open", gateway.open.len());
        }
        wait_until("all answers", || {
            gateway.turn();
            gateway.open.is_empty()
        });
        for client in &mut clients {
            let answers = [(); 2].map(|()| gateway.rig.frame_for(client));
            assert_eq!(answers, [response(1, b"hi"), response(2, b"hi")]);
        }
    }
}

#[test]
fn slow_answers_leave_time_for_new_work() {
    let (mut gateway, _clients) = Gateway::new(Kind::ClientServer, Wire::Tcp, 4, 50);
    gateway.forward(40);
    gateway.answer_time = ms(2);
    wait_until("the answers", || {
        gateway.turn();
        gateway.answered == 40
    });
    assert!(gateway.forwarded > 45, "{}", gateway.forwarded);
}
