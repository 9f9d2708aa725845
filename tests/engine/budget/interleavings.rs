//! What the host or a peer does while a scan, a pass or a batch of events is unfinished.

use wakeful::{
    ChannelName, Client, Endpoint, Event, NodeEndpoint, Outbox, OwnedEvent, Pressure, Publisher,
    Registration, Server, Subscriber, Target, Transport,
};
use wakeful_testkit::fanout::{RawSubscriber, published, publisher_node, ticks};
use wakeful_testkit::mesh::{listening, mesh, named, plain, weight};
use wakeful_testkit::raw::{self, ADMIT, Raw};
use wakeful_testkit::steps::{became_ready, texts};
use wakeful_testkit::{
    Node, Watchdog, any, any_path, arrive, channel, fill_by, ms, rid, s, settle, transport, until,
};

use super::{CROWD, builder, crowded, serving};

fn strict() -> Node {
    Node::of(builder(true).build().unwrap())
}

fn other() -> ChannelName {
    named("other")
}

/// Takes turns without time until no work is left. Returns whether one of them was overdue.
#[track_caller]
fn work_off(node: &mut Node) -> bool {
    let mut was_overdue = false;
    for _ in 0..5_000 {
        let report = node.least_turn();
        was_overdue |= report.was_overdue;
        if !report.work_left {
            return was_overdue;
        }
    }
    panic!("work is left for ever");
}

fn settle_all(node: &mut Node, others: &mut [Node]) {
    settle(&mut others.iter_mut().chain([node]).collect::<Vec<_>>());
}

#[test]
fn a_server_that_leaves_the_list_during_its_handshake_never_becomes_ready() {
    let (mut node, mut servers) =
        (strict(), (0..CROWD).map(|at| Raw::server(&at.to_string())).collect::<Vec<_>>());
    let endpoints: Vec<Endpoint> = servers.iter().map(|server| server.endpoint.clone()).collect();
    node.engine
        .connect(endpoints.iter().cloned().fold(Client::new(channel(), rid("client")), Client::server))
        .unwrap();
    let hellos: Vec<_> = servers.iter_mut().map(|server| server.hello(&mut node)).collect();
    for (server, hello) in servers.iter_mut().zip(hellos).rev() {
        server.admission.pair = hello.pair;
        server.send(&server.admission.head(ADMIT), &[]);
    }
    arrive();
    node.engine.set_server_endpoints(&channel(), &endpoints[..1]).unwrap();
    work_off(&mut node);
    assert_eq!(became_ready(&node.events()), 1);
}

#[test]
fn a_node_that_leaves_the_list_gets_no_further_call() {
    transport::pin(Transport::Direct);
    let serving = |at: usize| Node::listens(listening(&at.to_string()).serve(other(), weight(1)));
    let (mut nodes, endpoints): (Vec<Node>, Vec<Endpoint>) = (0..12).map(serving).unzip();
    let list: Vec<_> = endpoints.into_iter().map(|endpoint| NodeEndpoint { endpoint, rid: None }).collect();
    let mut node = strict();
    node.engine.join(plain("caller")).unwrap();
    node.engine.set_node_endpoints(&mesh(), 1, &list).unwrap();
    settle_all(&mut node, &mut nodes);
    node.engine.set_node_endpoints(&mesh(), 2, &list[..1]).unwrap();
    for _ in 0..24 {
        node.engine.send(Target::MeshChannel(&mesh(), &other()), &[b"work"]).unwrap();
    }
    settle_all(&mut node, &mut nodes);
    assert_eq!(texts(&nodes[0].events()).len(), 24);
}

#[test]
fn a_drain_that_begins_in_an_event_between_two_records_drops_neither() {
    let (mut node, at) = serving(builder(true));
    let mut clients: Vec<Node> = (0..12).map(|number| Node::client(&number.to_string(), &at)).collect();
    settle_all(&mut node, &mut clients);
    let last = node.engine.snapshot().connections.pop().unwrap().peer;

    let sender = &mut clients[String::from_utf8_lossy(last.rid().as_bytes()).parse::<usize>().unwrap()];
    let mut back = Node::new();
    let back_at = back.serve(Server::new(other(), rid("back"), any()));
    node.engine.connect(Client::new(other(), rid("gateway")).server(back_at)).unwrap();
    settle(&mut [&mut node, &mut back]);
    let request = node.engine.request(&other(), &[b"?"], s(9)).unwrap();
    let mut outbox = sender.engine.outbox();
    (0..5).for_each(|_| outbox.send(&channel(), &[b"earlier"]).unwrap());
    drop(outbox);
    sender.flush();
    arrive();
    let mut messages = 0;
    for _ in 0..10 {
        let _ = node.engine.turn_at(node.now, &mut |event: Event<'_>, outbox: &mut Outbox<'_>| match event {
            Event::Message { .. } => (messages, _) = (messages + 1, outbox.cancel(request)),
            Event::Completed { .. } => outbox.drain(None).unwrap(),
            _ => {}
        });
    }
    assert_eq!((messages, node.engine.snapshot().counters.work_refused), (5, 0));
}

#[test]
fn two_drains_with_one_deadline_are_both_complete() {
    let (mut node, at) = serving(builder(false));
    node.serve(Server::new(other(), rid("server"), any()));
    let mut client = Node::client("client", &at);
    settle(&mut [&mut node, &mut client]);
    for name in [other(), channel()] {
        node.engine.drain_registration(&Registration::Server(name), node.now + ms(150)).unwrap();
    }
    settle(&mut [&mut node, &mut client]);
    let _ = node.pass(ms(150));
    let is_complete = |event: &&OwnedEvent| matches!(event, OwnedEvent::Drained { is_complete: true, .. });
    assert_eq!(node.events().iter().filter(is_complete).count(), 2);
}

#[test]
fn new_weights_of_one_server_delay_neither_the_drain_nor_the_removal_of_another() {
    let (mut node, _clients) = crowded(builder(true), CROWD);
    let (end, mut weights) = (Registration::Server(other()), 1..);
    node.serve(Server::new(other(), rid("server"), any()));
    let mut until = |node: &mut Node, what: &str, is_done: &dyn Fn(&Node) -> bool| {
        let watchdog = Watchdog::new();
        while !is_done(node) {
            assert!(node.engine.set_weight(&channel(), weight(weights.next().unwrap() % 100 + 1)));
            (0..5).for_each(|_| _ = node.least_turn());
            watchdog.check(what);
        }
    };
    node.engine.drain_registration(&end, None).unwrap();
    let _ = node.pass(ms(200));
    until(&mut node, "drained", &|it| {
        it.inbox.events.iter().any(|it| matches!(it, OwnedEvent::Drained { .. }))
    });
    let sockets = node.engine.sockets().open;
    node.engine.unregister(&end).unwrap();
    until(&mut node, "closed", &|it| it.engine.sockets().open < sockets);
}

#[test]
fn the_removal_of_a_server_delays_no_dial_of_another_channel() {
    let ((mut node, _clients), mut back) = (crowded(builder(true), CROWD), Node::new());
    let at = back.serve(Server::new(other(), rid("back"), any()));
    node.engine.unregister(&Registration::Server(channel())).unwrap();
    node.engine.connect(Client::new(other(), rid("client")).server(at)).unwrap();
    work_off(&mut node);
    until(&mut [&mut node, &mut back], "ready", |nodes| nodes[1].ready_peers() == 1);
}

#[test]
fn a_connection_that_has_waited_for_the_host_is_ready_before_its_first_message() {
    for turns in 0..4 {
        let mut node = strict();
        node.engine.prepare().unwrap();
        let at = node.serve(Server::new(channel(), rid("server"), any()));
        let mut client = Node::client("client", &at);
        let stranger = Raw::client("stranger", &at);
        settle(&mut [&mut node, &mut client]);
        stranger.introduce();
        arrive();
        (0..turns).for_each(|_| _ = node.least_turn());
        node.engine.resume().unwrap();
        until(&mut [&mut client], "a call", |nodes| {
            nodes[0].engine.send(&channel(), &[b"first"]).is_ok() || {
                let _ = node.least_turn();
                false
            }
        });
        client.flush();
        arrive();
        until(&mut [&mut node], "the message", |nodes| !texts(&nodes[0].inbox.events).is_empty());
        let events = node.events();
        let message = events.iter().position(|event| matches!(event, OwnedEvent::Message { .. })).unwrap();
        assert_eq!(became_ready(&events[..message]), 1);
    }
}

#[test]
fn a_beacon_that_has_waited_makes_no_later_one_overdue() {
    transport::pin(Transport::Direct);
    let mut node = strict();
    let at = (&node.engine.bind_publisher(Publisher::new(ticks(), any())).unwrap()).try_into().unwrap();
    let _subscribers: Vec<_> = (0..CROWD).map(|_| RawSubscriber::new(&at, &[b""], 100)).collect();
    until(&mut [&mut node], "all filters", |nodes| {
        nodes[0].engine.reach(&ticks(), b"t").is_some_and(|reach| reach.subscribers == CROWD)
    });
    for _ in 0..3 {
        node.engine.send_beacon(&ticks()).unwrap();
        assert!(!work_off(&mut node));
        let _ = node.pass(ms(600));
    }
}

#[test]
fn two_lists_that_are_looked_at_in_each_turn_leave_no_work_for_ever() {
    let (mut node, mut clients) = crowded(builder(true), 1);
    let mut back = Node::without_credit();
    let at = back.serve(Server::new(other(), rid("back"), any_path()));
    node.engine.connect(Client::new(other(), rid("client")).server(at)).unwrap();
    settle(&mut [&mut node, &mut back]);
    // The end of this client waits behind the pause, and the queue to the back stays full.
    node.engine.set_registration_pressure(&Registration::Server(channel()), Pressure::Paused).unwrap();
    clients[0].send(&raw::channel_send(wakeful_testkit::CHANNEL), &[b"held"]);
    settle(&mut [&mut node]);
    clients[0].kill();
    fill_by(|| {
        let sent = (0..1_000).take_while(|_| node.engine.send(&other(), &[&vec![0; 60_000]]).is_ok()).count();
        let _ = node.turn();
        sent
    });
    work_off(&mut node);
}

#[test]
fn a_host_that_causes_an_event_in_each_step_still_receives() {
    let ((mut node, clients), mut back) = (crowded(builder(true), 1), Node::new());
    let at = back.serve(Server::new(other(), rid("back"), any()));
    node.engine.connect(Client::new(other(), rid("client")).server(at)).unwrap();
    settle(&mut [&mut node, &mut back]);
    let cancel = |node: &mut Node| {
        let request = node.engine.request(&other(), &[b"?"], s(9)).unwrap();
        assert!(node.engine.cancel(request));
    };
    cancel(&mut node);
    clients[0].message("heard");
    arrive();
    for _ in 0..30 {
        cancel(&mut node);
        let _ = node.least_turn();
    }
    assert_eq!(texts(&node.events()), ["heard"]);
}

#[test]
fn a_publisher_that_leaves_the_list_brings_no_further_record() {
    transport::pin(Transport::Direct);
    let (mut publishers, endpoints): (Vec<Node>, Vec<Endpoint>) = (0..12).map(|_| publisher_node()).unzip();
    let mut node = strict();
    node.engine
        .subscribe(endpoints.into_iter().fold(Subscriber::new(ticks()).filter(b"t"), Subscriber::publisher))
        .unwrap();
    settle_all(&mut node, &mut publishers);
    for publisher in publishers.iter_mut().rev() {
        publisher.engine.publish(&ticks(), b"t", &[b"late"]).unwrap();
    }
    arrive();
    node.events();
    node.engine.set_publisher_endpoints(&ticks(), &[]).unwrap();
    work_off(&mut node);
    assert_eq!(published(&node.events()).len(), 0);
}
