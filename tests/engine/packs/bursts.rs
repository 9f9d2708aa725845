//! Messages that follow each other to one target skip most checks. No host may be able to tell.

use wakeful::{
    ChannelName, Client, ConnectionId, Engine, MeshName, Outbox, OwnedEvent, Registration, Rid, SendError,
    Server, Target,
};
use wakeful_testkit::{
    Dice, Node, any, channel, mesh, rid, s, seeded, settle, transport, until, until_ready,
};

/// What the sender names as its target.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Way {
    Channel,
    Server,
    Client,
    Node,
    /// These two name the RID instead of the connection.
    ServerRid,
    NodeRid,
}

struct Link {
    sender: Node,
    receiver: Node,
    channel: ChannelName,
    /// The target, unless that is the channel.
    peer: Option<ConnectionId>,
    way: Way,
    mesh: MeshName,
    rid: Rid,
}

impl Link {
    fn new(way: Way, name: &str, queue_bytes: u64) -> Self {
        let deferring = || Node::of(transport::builder(seeded()).deferred_flush(true).build().unwrap());
        let (mut listening, mut dialling, channel) =
            (deferring(), deferring(), name.parse::<ChannelName>().unwrap());
        if matches!(way, Way::Node | Way::NodeRid) {
            let bound = listening.engine.join(mesh::listening("a")).unwrap().unwrap();
            dialling.engine.join(mesh::plain("b").peer(mesh::application(&bound))).unwrap();
        } else {
            let at =
                listening.serve(Server::new(channel.clone(), rid("server"), any()).message_bytes_max(4_096));
            let client = Client::new(channel.clone(), rid("client")).server(at);
            dialling.engine.connect(client.queue_bytes_max(queue_bytes)).unwrap();
        }
        until_ready(&mut [&mut listening, &mut dialling], 1);
        settle(&mut [&mut listening, &mut dialling]);
        let (mut sender, receiver) =
            if way == Way::Client { (listening, dialling) } else { (dialling, listening) };
        let peer = sender.events().iter().find_map(|event| match event {
            OwnedEvent::Ready { peer, .. } if way != Way::Channel => Some(peer.connection()),
            _ => None,
        });
        let (mesh, rid) = (mesh::mesh(), rid(if way == Way::NodeRid { "a" } else { "server" }));
        Self { sender, receiver, channel, peer, way, mesh, rid }
    }

    fn split(&mut self) -> (&mut Engine, Target<'_>) {
        let to = match self.way {
            Way::ServerRid => Target::Server(&self.channel, &self.rid),
            Way::NodeRid => Target::Node(&self.mesh, &self.rid),
            _ => self.peer.map_or(Target::Channel(&self.channel), Target::Peer),
        };
        (&mut self.sender.engine, to)
    }

    /// Returns the first `count` messages.
    fn receive(&mut self, count: usize) -> Vec<Vec<u8>> {
        let mut got = Vec::new();
        until(&mut [&mut self.receiver, &mut self.sender], "the messages", |nodes| {
            got.extend(nodes[0].events().into_iter().filter_map(|event| match event {
                OwnedEvent::Message { parts, .. } => Some(parts.concat()),
                _ => None,
            }));
            got.len() >= count
        });
        got
    }
}

/// Cuts a message into so many parts.
fn in_parts(message: &[u8], parts: usize) -> Vec<&[u8]> {
    (0..parts)
        .map(|part| &message[message.len() * part / parts..message.len() * (part + 1) / parts])
        .collect()
}

/// `send_with_receipt` always takes the general path. Nobody turns, so the queues fill up.
#[test]
fn a_burst_is_accepted_counted_and_delivered_as_messages_with_receipts_are() {
    let long_name = "n".repeat(200);
    let ways = [Way::Channel, Way::Server, Way::Client, Way::Node].repeat(2);
    for (seed, way) in (0..).zip(ways.into_iter().chain([Way::ServerRid, Way::NodeRid])) {
        let mut dice = Dice(seed);
        let name = ["c", "prices", &long_name[..60], &long_name][(seed as usize + seed as usize / 4) % 4];
        let queue_bytes = [64 << 10, 4 << 20][seed as usize / 4 % 2];
        let [mut bursting, mut plain] = [(); 2].map(|()| Link::new(way, name, queue_bytes));
        let (mut accepted, mut refusals) = (Vec::new(), 0);
        while refusals < 20 {
            let most = dice.pick(&[2, 100, 100, 4_200]).unwrap();
            let messages: Vec<_> =
                (0..dice.index(300)).map(|_| vec![dice.roll(256) as u8; dice.index(most)]).collect();
            let parts = 1 + dice.index(3);
            let (engine, to) = bursting.split();
            let results: Vec<_> = if dice.roll(2) == 0 {
                messages.iter().map(|message| engine.send(to, &in_parts(message, parts))).collect()
            } else {
                let mut outbox = engine.outbox();
                messages.iter().map(|message| outbox.send(to, &in_parts(message, parts))).collect()
            };
            let (engine, to) = plain.split();
            for (message, result) in messages.into_iter().zip(results) {
                assert_eq!(
                    result,
                    engine.send_with_receipt(to, &in_parts(&message, parts)).map(drop),
                    "{way:?}, seed {seed}"
                );
                refusals += u32::from(result == Err(SendError::WouldBlock));
                accepted.extend(result.is_ok().then_some(message));
            }
        }
        let counts = [&bursting, &plain].map(|link| {
            let connections = link.sender.engine.snapshot().connections;
            (link.sender.engine.delivery(), connections.iter().map(|it| it.sent).collect::<Vec<_>>())
        });
        assert_eq!(counts[0], counts[1], "{way:?}, seed {seed}");
        assert!(bursting.receive(accepted.len()) == accepted, "{way:?}, seed {seed}");
    }
}

#[test]
fn any_other_call_ends_a_burst() {
    type Change = fn(&mut Outbox<'_>, ConnectionId, std::time::Instant);
    let changes: [(Change, _); 3] = [
        (|outbox, _, now| outbox.drain(now + s(1)).unwrap(), true),
        (|outbox, peer, _| assert!(outbox.close(peer)), false),
        (
            |outbox, _, _| {
                outbox.set_server_endpoints(&channel(), &["tcp://127.0.0.1:1".parse().unwrap()]).unwrap();
            },
            false,
        ),
    ];
    for (change, is_shutting_down) in changes {
        for (has_one_outbox, is_to_peer) in [(false, false), (false, true), (true, false), (true, true)] {
            let Link { mut sender, channel, peer, receiver: _receiver, .. } =
                Link::new(Way::Server, channel().as_str(), 1 << 20);
            let (peer, now, engine) = (peer.unwrap(), sender.now, &mut sender.engine);
            let to = if is_to_peer { Target::Peer(peer) } else { Target::Channel(&channel) };
            let refused = if has_one_outbox {
                let mut outbox = engine.outbox();
                (0..20).for_each(|_| outbox.send(to, &[b"before"]).unwrap());
                change(&mut outbox, peer, now);
                outbox.send(to, &[b"after"])
            } else {
                (0..20).for_each(|_| engine.send(to, &[b"before"]).unwrap());
                change(&mut engine.outbox(), peer, now);
                engine.send(to, &[b"after"])
            };
            match refused {
                Err(SendError::ShuttingDown) => assert!(is_shutting_down),
                Err(SendError::RouteNotConnected(_)) => assert!(!is_shutting_down),
                other => panic!("{other:?}"),
            }
        }
    }
}

#[test]
fn so_does_the_end_of_its_registration() {
    let mut link = Link::new(Way::Channel, "prices", 1 << 20);
    let (registration, (engine, to)) = (Registration::Client(link.channel.clone()), link.split());
    (0..20).for_each(|_| engine.send(to, &[b"before"]).unwrap());
    engine.unregister(&registration).unwrap();
    assert_eq!(engine.send(to, &[b"after"]), Err(SendError::UnknownChannel));
    assert_eq!(link.receive(20), [b"before"; 20]);
}

#[test]
fn a_burst_takes_no_message_for_another_target() {
    let mut link = Link::new(Way::Channel, "prices", 1 << 20);
    let (engine, to) = link.split();
    (0..20).for_each(|_| engine.send(to, &[b"before"]).unwrap());
    assert_eq!(
        engine.send(&ChannelName::new("orders").unwrap(), &[b"astray"]),
        Err(SendError::UnknownChannel)
    );
    (0..20).for_each(|_| engine.send(to, &[b"after"]).unwrap());
    assert_eq!(link.receive(40), [vec![b"before".to_vec(); 20], vec![b"after".to_vec(); 20]].concat());
}

#[test]
fn a_burst_to_an_rid_takes_no_message_for_another_name() {
    for way in [Way::ServerRid, Way::NodeRid] {
        let mut link = Link::new(way, "prices", 1 << 20);
        let (mesh, channel, known) = (link.mesh.clone(), link.channel.clone(), link.rid.clone());
        let (other_mesh, other_channel, other) =
            ("other".parse().unwrap(), "other".parse().unwrap(), rid("other"));
        let (engine, to) = link.split();
        for astray in [
            Target::Server(&channel, &other),
            Target::Server(&other_channel, &known),
            Target::Node(&mesh, &other),
            Target::Node(&other_mesh, &known),
        ] {
            (0..20).for_each(|_| engine.send(to, &[b"right"]).unwrap());
            assert!(engine.send(astray, &[b"astray"]).is_err(), "{astray:?}");
        }
        assert_eq!(link.receive(80), [b"right"; 80]);
    }
}
