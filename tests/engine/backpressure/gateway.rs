//! A gateway serves at its front and calls at its back, in one engine.

use std::collections::HashMap;

use wakeful::{
    ChannelName, Client, Completion, Endpoint, Event, Host, Outbox, Pressure, Publisher, RegisterError,
    Registration, ReplyToken, RequestId, Server,
};
use wakeful_testkit::mesh::{mesh, plain, weight};
use wakeful_testkit::stream::{TCP, Way, run};
use wakeful_testkit::{Config, Node, any, channel, rid, s, transport};

fn back() -> ChannelName {
    ChannelName::new("back").unwrap()
}

pub fn front(way: Way) -> Registration {
    if way.is_mesh { Registration::MeshNode(mesh()) } else { Registration::Server(channel()) }
}

/// Forwards each request, and pauses its front while 100 are pending.
struct Forwarder {
    front: Registration,
    pending: HashMap<RequestId, ReplyToken>,
    pending_max: usize,
}

impl Host for Forwarder {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Request { token, parts, .. } => {
                self.pending.insert(outbox.request(&back(), &parts.slices(), s(600)).unwrap(), token.claim());
            }
            Event::Completed { request, outcome: Completion::Reply(parts) } => {
                outbox.reply(self.pending.remove(&request).unwrap(), &parts.slices()).unwrap();
            }
            _ => {}
        }
        self.pending_max = self.pending_max.max(self.pending.len());
        let pressure = if self.pending.len() >= 100 { Pressure::Paused } else { Pressure::Running };
        outbox.set_registration_pressure(&self.front, pressure).unwrap();
    }
}

#[test]
fn a_gateway_that_pauses_its_front_still_gets_the_replies_of_its_back() {
    for way in TCP {
        let mut worker = way.end(transport::engine(Config::default()));
        let bound = worker.engine.serve(Server::new(back(), rid("worker"), any())).unwrap();
        let (mut gateway, at) = way.receiver();
        let client = Client::new(back(), rid("gateway")).server(Endpoint::try_from(&bound).unwrap());
        gateway.engine.connect(client).unwrap();
        let mut ends = [gateway, worker, way.sender(&[at])];
        run(&mut ends, |ends| ends.each_ref().map(|end| end.host.ready) == [2, 1, 1]);
        let [mut gateway, worker, mut caller] = ends;
        let (now, engine) = (gateway.now, &mut gateway.engine);
        let mut host = Forwarder { front: front(way), pending: HashMap::new(), pending_max: 0 };
        caller.ask(1_000);
        run(&mut [worker, caller], |[worker, caller]| {
            engine.turn_at(now, &mut host).polled().unwrap();
            if worker.host.tokens.len() == 100 {
                assert!(engine.snapshot().to_string().contains("1 ready, paused"));
                worker.answer(8);
            }
            caller.host.replies == 1_000
        });
        assert_eq!(host.pending_max, 100);
    }
}

#[test]
fn a_registration_runs_only_while_neither_it_nor_the_engine_is_paused() {
    for way in TCP {
        let (mut receiver, at) = way.receiver();
        receiver.engine.set_registration_pressure(&front(way), Pressure::Paused).unwrap();
        let mut ends = wakeful_testkit::stream::ready([receiver, way.sender(&[at])]);
        ends[1].fill(10, 8);
        for pressure in [Pressure::Paused, Pressure::Running, Pressure::Paused] {
            ends[0].engine.set_pressure(pressure);
            wakeful_testkit::stream::pass_seconds(&mut ends, 5);
        }
        ends[0].engine.set_registration_pressure(&front(way), Pressure::Running).unwrap();
        wakeful_testkit::stream::pass_seconds(&mut ends, 5);
        assert_eq!(ends[0].host.messages, 0);
        ends[0].engine.set_pressure(Pressure::Running);
        run(&mut ends, |[receiver, _]| receiver.host.messages == 10);
    }
}

#[test]
fn the_pause_of_one_mesh_node_holds_only_its_own_calls_to_itself() {
    let (mut node, other) = (Node::new(), wakeful::MeshName::new("other").unwrap());
    node.engine.join(plain("node").serve(channel(), weight(1))).unwrap();
    node.engine.join(wakeful::MeshNode::new(other.clone(), rid("node")).serve(back(), weight(1))).unwrap();
    node.engine.set_registration_pressure(&front(TCP[1]), Pressure::Paused).unwrap();
    node.engine.send((&mesh(), &channel()), &[b"paused"]).unwrap();
    node.engine.send((&other, &back()), &[b"running"]).unwrap();
    assert!(!node.turn().work_left);
    node.engine.set_registration_pressure(&front(TCP[1]), Pressure::Running).unwrap();
    let _ = node.turn();
    assert_eq!(wakeful_testkit::steps::texts(&node.events()), ["running", "paused"]);
}

#[test]
fn only_a_registration_that_carries_calls_can_be_paused() {
    let mut engine = transport::engine(Config::default());
    engine.bind_publisher(Publisher::new(back(), any())).unwrap();
    let mut pause = |end| engine.set_registration_pressure(&end, Pressure::Paused);
    assert_eq!(pause(Registration::Publisher(back())), Err(RegisterError::NotApplicable));
    assert_eq!(pause(front(TCP[0])), Err(RegisterError::UnknownChannel { channel: channel() }));
}
