//! A host unregisters topologies without stopping its engine.

use wakeful::{
    Client, Endpoint, IoError, LostReason, OwnedEvent, Publisher, RegisterError, Registration, SendError,
    Server, Subscriber, Unanswered,
};
use wakeful_testkit::mesh::{application, listening, mesh, mesh_pair, named, plain, weight};
use wakeful_testkit::raw::{self, COMPLETION, Raw, RawNode, Seen, channel_request};
use wakeful_testkit::{
    CHANNEL, Node, Watchdog, any, channel, ms, pair, pass_all, rid, s, settle, until, until_ready,
};

/// Returns the reasons of all lost connections that the host got events for.
fn ends(events: &[OwnedEvent]) -> Vec<LostReason> {
    let reason = |event: &OwnedEvent| match event {
        OwnedEvent::Lost { reason, .. } | OwnedEvent::PublisherLost { reason, .. } => Some(*reason),
        _ => None,
    };
    events.iter().filter_map(reason).collect()
}

/// Checks that the engine's tables are empty, and that it soon has nothing due.
#[track_caller]
fn nothing_is_left(node: &mut Node) {
    let snapshot = node.engine.snapshot();
    let lists = [snapshot.connections.len(), snapshot.sources.len(), snapshot.intents.len()];
    let more =
        [snapshot.servers.len(), snapshot.publishers.len(), snapshot.meshes.len(), snapshot.registries.len()];
    let counts =
        [snapshot.unadmitted, snapshot.fenced_open, snapshot.silent, snapshot.requests, snapshot.replies];
    assert_eq!((lists, more, counts), ([0; 3], [0; 4], [0; 5]));
    let watchdog = Watchdog::new();
    while let Some(due) = node.engine.next_due() {
        assert!(watchdog.has_time(), "still due: {due:?}");
        until(&mut [node], "a turn", |_| true);
        let _ = node.pass(ms(100));
    }
}

#[test]
fn unregistering_a_server_notifies_its_clients_and_frees_its_channel() {
    let (mut raw, mut node) = Raw::ready_client("raw");
    raw.send(&channel_request(7, CHANNEL), &[b"?"]);
    until(&mut [&mut node], "the request arrives", |nodes| nodes[0].engine.snapshot().replies == 1);
    node.events();
    node.engine.unregister(&Registration::Server(channel())).unwrap();
    assert_eq!(raw.wait(&mut node, raw::UPDATE).admission().state, raw::STOPPED);
    until(&mut [&mut node], "the transport ends", |_| {
        raw.poll();
        raw.disconnected == 1
    });
    assert_eq!(ends(&node.events()), [LostReason::Unregistered]);
    nothing_is_left(&mut node);
    let again = node.engine.serve(Server::new(channel(), rid("server"), any())).unwrap();
    let second = Raw::join("raw", &Endpoint::try_from(&again).unwrap(), &mut node);
    assert_eq!(node.ready_peers(), 1);
    drop(second);
}

/// A host does this to change the keys of a server. The sockets close in the background, so the port may be in
/// use at first.
#[test]
fn an_unregistered_server_can_soon_listen_at_the_same_port_again() {
    let mut node = Node::new();
    let at = node.engine.serve(Server::new(channel(), rid("server"), any())).unwrap();
    let mut client = Node::client("client", &Endpoint::try_from(&at).unwrap());
    until(&mut [&mut node, &mut client], "ready", |nodes| nodes[0].ready_peers() == 1);
    node.engine.unregister(&Registration::Server(channel())).unwrap();
    until(&mut [&mut node, &mut client], "the port is free", |nodes| {
        match nodes[0].engine.serve(Server::new(channel(), rid("server"), at.clone())) {
            Ok(again) => again == at,
            Err(RegisterError::Io { error: IoError::AddressInUse, .. }) => false,
            Err(error) => panic!("{error}"),
        }
    });
}

#[test]
fn unregistering_a_client_notifies_its_server_and_ends_each_request_once() {
    let (mut raw, mut node) = Raw::ready_server("raw");
    node.events();
    let request = node.engine.request(&channel(), &[b"?"], s(60)).unwrap();
    node.engine.unregister(&Registration::Client(channel())).unwrap();
    assert_eq!(node.engine.send(&channel(), &[b"?"]), Err(SendError::UnknownChannel));
    assert_eq!(raw.wait(&mut node, raw::UPDATE).admission().state, raw::STOPPED);
    let _ = node.turn();
    let events = node.events();
    let unanswered = OwnedEvent::Unanswered { request, why: Unanswered::RouteLost };
    assert_eq!(events.iter().filter(|event| **event == unanswered).count(), 1);
    assert_eq!(ends(&events), [LostReason::Unregistered]);
    nothing_is_left(&mut node);
    node.engine.connect(Client::new(channel(), rid("client")).server(raw.endpoint.clone())).unwrap();
    raw.hello(&mut node);
    raw.admit(&mut node);
    assert_eq!(node.ready_peers(), 1);
}

/// A host can keep a `Client` or `Server` and register it again. Its RID and its lifecycle generation are
/// then the same, so the peer compares the revisions. It would refuse a lower one.
#[test]
fn a_client_that_is_registered_again_announces_higher_revisions() {
    let (mut raw, mut node, mut last) = (Raw::server("raw"), Node::new(), 0);
    let client = Client::new(channel(), rid("client")).server(raw.endpoint.clone());
    for _ in 0..3 {
        node.engine.connect(client.clone()).unwrap();
        let hello = raw.hello(&mut node);
        assert!(hello.revision > last, "revision {} after {last}", hello.revision);
        raw.admit(&mut node);
        node.engine.unregister(&Registration::Client(channel())).unwrap();
        last = raw.wait(&mut node, raw::UPDATE).admission().revision;
    }
}

/// Contract §5, "Close before redial". The old connection stays until its server has taken the last message.
#[test]
fn a_client_that_is_registered_again_dials_after_the_end_of_its_old_connection() {
    let (mut raw, mut node) = Raw::ready_server("raw");
    node.send("last");
    node.engine.unregister(&Registration::Client(channel())).unwrap();
    node.engine.connect(Client::new(channel(), rid("client")).server(raw.endpoint.clone())).unwrap();
    settle(&mut [&mut node]);
    raw.poll();
    assert!(raw.got(raw::HELLO).is_none() && ends(&node.events()).is_empty());
    let _ = node.pass(ms(200));
    raw.hello(&mut node);
    assert_eq!(ends(&node.events()), [LostReason::Unregistered]);
}

#[test]
fn unregistering_a_mesh_node_notifies_its_peer_and_closes_both_lanes() {
    for (mut raw, mut node) in [RawNode::ready_dialler("raw"), RawNode::ready_listener("raw")] {
        node.events();
        let own = node.engine.request((&mesh(), &named("work")), &[b"me?"], s(60));
        node.engine.unregister(&Registration::MeshNode(mesh())).unwrap();
        assert_eq!(raw.wait(&mut node, COMPLETION, raw::UPDATE).admission().state, raw::STOPPED);
        until(&mut [&mut node], "the transport ends", |_| raw.disconnected() >= 1);
        let _ = node.turn();
        let events = node.events();
        assert_eq!(
            ends(&events),
            [LostReason::Unregistered],
            "the node's connection to itself is not reported"
        );
        let ended = events.iter().filter(|event| matches!(event, OwnedEvent::Unanswered { .. })).count();
        assert_eq!(ended, usize::from(own.is_ok()));
        assert_eq!(node.engine.send((&mesh(), &rid("raw")), &[b"?"]), Err(SendError::UnknownMesh));
        nothing_is_left(&mut node);
        let bound = node.engine.join(listening("node").serve(named("work"), weight(1))).unwrap().unwrap();
        let again = RawNode::enter("raw", &application(&bound), &mut node);
        assert_eq!(node.ready_peers(), 1);
        drop(again);
    }
}

#[test]
fn publishers_and_subscribers_can_be_unregistered_and_registered_again() {
    let ticks = named("ticks");
    let (mut publisher, mut subscriber) = (Node::new(), Node::new());
    for round in 0..3 {
        let bound = publisher.engine.bind_publisher(Publisher::new(ticks.clone(), any())).unwrap();
        let at = Endpoint::try_from(&bound).unwrap();
        subscriber.engine.subscribe(Subscriber::new(ticks.clone()).publisher(at).filter(b"")).unwrap();
        pass_all(&mut [&mut publisher, &mut subscriber], s(6), s(1));
        assert_eq!(subscriber.engine.snapshot().sources.len(), 1);
        let (first, second) = match round % 2 {
            0 => (Registration::Publisher(ticks.clone()), Registration::Subscriber(ticks.clone())),
            _ => (Registration::Subscriber(ticks.clone()), Registration::Publisher(ticks.clone())),
        };
        for end in [first, second] {
            let is_publisher = matches!(end, Registration::Publisher(_));
            let engine = if is_publisher { &mut publisher.engine } else { &mut subscriber.engine };
            engine.unregister(&end).unwrap();
            settle(&mut [&mut publisher, &mut subscriber]);
        }
        assert_eq!(publisher.engine.publish(&ticks, b"t", &[]), Err(SendError::UnknownChannel));
        // Only a subscriber that has agreed on numbering gets the notice of the stop.
        let is_agreed = publisher.is_direct() && subscriber.is_direct();
        let closed = if is_agreed { LostReason::Orderly } else { LostReason::Transport };
        let reason = if round % 2 == 0 { closed } else { LostReason::Unregistered };
        assert_eq!(ends(&subscriber.events()), [reason]);
        nothing_is_left(&mut publisher);
        nothing_is_left(&mut subscriber);
    }
}

#[test]
fn a_publishers_last_records_arrive_after_it_is_unregistered() {
    let ticks = named("ticks");
    let (mut publisher, mut subscriber) = (Node::new(), Node::new());
    let bound = publisher.engine.bind_publisher(Publisher::new(ticks.clone(), any())).unwrap();
    let at = Endpoint::try_from(&bound).unwrap();
    subscriber.engine.subscribe(Subscriber::new(ticks.clone()).publisher(at).filter(b"t")).unwrap();
    pass_all(&mut [&mut publisher, &mut subscriber], s(6), s(1));
    assert_eq!(subscriber.engine.snapshot().sources.len(), 1);
    for _ in 0..100 {
        publisher.engine.publish(&ticks, b"t", &[b"last"]).unwrap();
    }
    publisher.engine.unregister(&Registration::Publisher(ticks)).unwrap();
    let is_record = |event: &&OwnedEvent| matches!(event, OwnedEvent::Published { .. });
    until(&mut [&mut publisher, &mut subscriber], "all records arrive", |nodes| {
        nodes[1].inbox.events.iter().filter(is_record).count() == 100
    });
}

#[test]
fn unregistering_one_channel_does_not_disturb_the_others() {
    let (mut server, mut client) = pair();
    let other = named("other");
    let bound = server.engine.serve(Server::new(other.clone(), rid("server"), any())).unwrap();
    let at = Endpoint::try_from(&bound).unwrap();
    client.engine.connect(Client::new(other.clone(), rid("client")).server(at)).unwrap();
    until(&mut [&mut server, &mut client], "both channels are ready", |nodes| nodes[1].ready_peers() == 2);
    settle(&mut [&mut server, &mut client]);
    server.engine.unregister(&Registration::Server(other.clone())).unwrap();
    until(&mut [&mut server, &mut client], "one channel", |nodes| nodes[1].ready_peers() == 1);
    client.engine.unregister(&Registration::Client(other)).unwrap();
    server.inbox.echo = true;
    client.engine.request(&channel(), &[b"?"], s(5)).unwrap();
    until(&mut [&mut server, &mut client], "the reply arrives", |nodes| {
        nodes[1].inbox.events.iter().any(|event| matches!(event, OwnedEvent::Replied { .. }))
    });
    pass_all(&mut [&mut server, &mut client], s(40), s(1));
    assert_eq!((server.ready_peers(), client.ready_peers()), (1, 1));
}

#[test]
fn a_node_that_leaves_its_mesh_is_lost_at_once_and_can_join_again() {
    let (mut a, mut b) = mesh_pair();
    a.engine.unregister(&Registration::MeshNode(mesh())).unwrap();
    until(&mut [&mut a, &mut b], "b loses a", |nodes| ends(&nodes[1].inbox.events) == [LostReason::Orderly]);
    let bound = b.engine.snapshot().meshes[0].bound.clone().unwrap();
    a.engine.join(plain("a").peer(application(&bound))).unwrap();
    until_ready(&mut [&mut a, &mut b], 1);
}

#[test]
fn unregistering_an_unknown_topology_is_an_error_and_changes_nothing() {
    let (mut raw, mut node) = Raw::ready_client("raw");
    raw.sync(&mut node);
    raw.taken(raw::PROBE);
    node.events();
    let unknown = |channel: &wakeful::ChannelName| RegisterError::UnknownChannel { channel: channel.clone() };
    let work = named("work");
    for (end, error) in [
        (Registration::Server(work.clone()), unknown(&work)),
        (Registration::Client(channel()), unknown(&channel())),
        (Registration::Publisher(channel()), unknown(&channel())),
        (Registration::Subscriber(channel()), unknown(&channel())),
        (Registration::MeshNode(mesh()), RegisterError::UnknownMesh { mesh: mesh() }),
    ] {
        assert_eq!(node.engine.unregister(&end), Err(error));
    }
    raw.sync(&mut node);
    assert_eq!((raw.taken(raw::UPDATE), node.ready_peers(), node.events()), (Vec::<Seen>::new(), 1, vec![]));
    node.engine.unregister(&Registration::Server(channel())).unwrap();
    assert_eq!(
        node.engine.unregister(&Registration::Server(channel())),
        Err(unknown(&channel())),
        "a second call"
    );
    node.engine.stop(&mut node.inbox);
    let stopped = node.engine.unregister(&Registration::Server(channel()));
    assert_eq!(stopped, Err(RegisterError::ShuttingDown));

    // A mesh node can serve a channel, but it is not registered as a server.
    let (mut node, _) = Node::join(listening("a").serve(work.clone(), weight(1)));
    assert_eq!(node.engine.unregister(&Registration::Server(work.clone())), Err(unknown(&work)));
}

/// The retry would be due long after the client is gone.
#[test]
fn unregistering_a_client_cancels_its_pending_retry() {
    let nobody: Endpoint = "tcp://127.0.0.1:1".parse().unwrap();
    let mut node = Node::new();
    node.engine.connect(Client::new(channel(), rid("client")).server(nobody)).unwrap();
    let retries = |node: &mut Node| {
        node.engine.next_due().is_some_and(|due| due.reason == wakeful::DueReason::Retry && due.at > node.now)
    };
    until(&mut [&mut node], "a retry is due", |nodes| {
        let _ = nodes[0].pass(ms(1));
        retries(nodes[0])
    });
    node.engine.unregister(&Registration::Client(channel())).unwrap();
    until(&mut [&mut node], "nothing is due", |nodes| nodes[0].engine.next_due().is_none());
}
