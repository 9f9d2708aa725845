//! Calls that reach many peers, with and without a strict budget.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use wakeful::{
    Client, DueReason, Endpoint, OwnedEvent, Packet, Pressure, Publisher, Registration, Report, SendError,
    Server, Subscriber, Target, Transport, Weight,
};
use wakeful_testkit::fanout::{RawSubscriber, published, ticks};
use wakeful_testkit::mesh::named;
use wakeful_testkit::raw::{REPLY, Raw, UPDATE, channel_request};
use wakeful_testkit::steps::{lost, meet, next_token, texts};
use wakeful_testkit::{
    CHANNEL, Node, Watchdog, any, arrive, channel, clock, fill_by, ms, rid, s, settle, transport, until,
    wait_until,
};

use super::{CROWD, builder, crowded, hasty, serving};
use crate::sessions::kit::{HI, LARGEST, PING, Rig, closing, listener, message, unless_blocked};

/// Makes a call with each budget. `reached` counts the peers that have got it since the last count.
fn reaches_all<P>(
    scene: impl Fn(bool) -> (Node, P),
    call: impl Fn(&mut Node, &P),
    reached: impl Fn(&mut P) -> usize,
) {
    let count = |peers: &mut P| {
        arrive();
        reached(peers)
    };
    let (mut node, mut peers) = scene(false);
    call(&mut node, &peers);
    node.flush();
    assert_eq!(count(&mut peers), CROWD);
    let (mut node, mut peers) = scene(true);
    for flushes in [true, false] {
        call(&mut node, &peers);
        node.flush();
        let mut sum = count(&mut peers);
        assert!((1..=8).contains(&sum) && node.engine.next_due().unwrap().at <= node.now, "{sum}");
        if flushes {
            node.engine.flush();
            sum += count(&mut peers);
        }
        for _ in 0..3 * CROWD * usize::from(!flushes) {
            let _ = node.least_turn();
            let more = count(&mut peers);
            assert!(more <= 8, "{more}");
            sum += more;
        }
        assert_eq!(sum, CROWD);
    }
}

fn updated(clients: &mut [Raw]) -> usize {
    clients.iter_mut().filter_map(|client| client.got(UPDATE)).count()
}

#[test]
fn a_new_weight_reaches_a_few_clients_at_once_and_the_others_with_turns_or_a_flush() {
    let weight = std::cell::Cell::new(1);
    reaches_all(
        |is_strict| crowded(builder(is_strict), CROWD),
        |node, _| {
            assert!(
                node.engine.set_weight(&channel(), Weight::new(weight.replace(weight.get() + 1)).unwrap())
            );
        },
        |clients| updated(clients),
    );
}

#[test]
fn a_push_to_many_reaches_a_few_sessions_at_once_and_the_others_with_turns_or_a_flush() {
    reaches_all(
        |is_strict| {
            let mut rig = Rig::on(Node::of(builder(is_strict).build().unwrap()), listener());
            let clients: Vec<_> = (0..CROWD).map(|_| rig.open()).collect();
            (rig.node, clients)
        },
        |node, clients| assert_eq!(node.engine.push_many(clients.iter().map(|it| it.1), HI), Ok(CROWD)),
        |clients| {
            let read = |mut socket: &TcpStream| unless_blocked(socket.read(&mut [0; 64]));
            clients.iter().filter(|it| read(&it.0) == Some(message(b"hi").len())).count()
        },
    );
}

#[test]
fn states_that_exceed_the_budget_reach_all_sessions_equally_often() {
    let mut rig = Rig::on(Node::of(builder(true).build().unwrap()), listener().heartbeat(s(60), s(600)));
    let clients: Vec<_> = (0..CROWD).map(|_| rig.open()).collect();
    for _ in 0..400 {
        assert_eq!(rig.node.engine.push_latest_many(clients.iter().map(|it| it.1), HI), Ok(CROWD));
        let _ = rig.node.least_turn();
    }
    arrive();
    let states = |mut socket: &TcpStream| socket.read(&mut [0; 16 << 10]).unwrap() / message(b"hi").len();
    let mut counts: Vec<usize> = clients.iter().map(|it| states(&it.0)).collect();
    counts.sort_unstable();
    assert!(counts[0] >= 10 && counts[CROWD - 1] <= counts[0] + 2, "{counts:?}");
}

#[test]
fn a_pause_and_its_end_take_effect_at_once_for_a_peer_that_the_scan_has_not_reached() {
    transport::pin(Transport::Direct);
    // These connections never open, and come first in the table.
    let mute = TcpListener::bind("0.0.0.0:0").unwrap();
    let port = mute.local_addr().unwrap().port();
    let servers =
        (0..600).map(|at| format!("tcp://127.0.{}.{}:{port}", 1 + at / 200, 1 + at % 200).parse().unwrap());
    let (mut node, at) = serving(builder(true));
    node.engine.connect(servers.fold(Client::new(named("back"), rid("gateway")), Client::server)).unwrap();
    while node.turn().work_left {}
    let mut client = Node::client("client", &at);
    meet(&mut node, &mut client);
    for text in ["first", "second"] {
        client.send(text);
        client.flush();
        arrive();
        node.engine.set_pressure(Pressure::Paused);
        assert_eq!(node.engine.next_due().unwrap().reason, DueReason::WorkLeft);
        while node.least_turn().work_left {}
        assert_eq!(texts(&node.events()), [""; 0]);
        node.engine.set_pressure(Pressure::Running);
        while node.least_turn().work_left {}
        assert_eq!(texts(&node.events()), [text]);
    }
}

#[test]
fn room_that_a_cancellation_makes_behind_a_full_socket_is_reported() {
    transport::pin(Transport::Direct);
    let mut server = Node::without_credit();
    let at = server.serve(Server::new(channel(), rid("server"), any()));
    let mut client = Node::of(builder(true).build().unwrap()).dialling("client", &at);
    meet(&mut server, &mut client);
    let mut requests = Vec::new();
    wait_until("a full socket", || {
        let before = requests.len();
        requests.extend(std::iter::from_fn(|| client.engine.request(&channel(), &[LARGEST], s(60)).ok()));
        client.events();
        settle(&mut [&mut client]);
        requests.len() == before && client.inbox.events.is_empty()
    });
    let peer = client.engine.snapshot().connections[0].peer.connection();
    assert_eq!(client.engine.send(Target::Peer(peer), &[LARGEST]), Err(SendError::WouldBlock));
    assert!(requests.iter().all(|request| client.engine.cancel(*request)));
    settle(&mut [&mut client]);
    assert!(client.events().iter().any(|event| matches!(event, OwnedEvent::Writable { peer: Some(_), .. })));
}

#[test]
fn a_close_that_waits_for_a_full_socket_leaves_no_work_to_turns_without_time() {
    let mut server = Node::without_credit();
    let at = server.serve(Server::new(channel(), rid("server"), any()));
    let mut client = Node::of(builder(true).build().unwrap()).dialling("client", &at);
    meet(&mut server, &mut client);
    fill_by(|| {
        let sent = std::iter::from_fn(|| client.engine.send(&channel(), &[LARGEST]).ok()).count();
        settle(&mut [&mut client]);
        sent
    });
    client.engine.unregister(&Registration::Client(channel())).unwrap();
    let busy = (0..100).filter(|_| client.least_turn().work_left).count();
    assert!(busy < 20, "{busy}");
    assert_eq!(client.engine.snapshot().connections.len(), 1, "the close still waits");
}

#[test]
#[ignore = "computes long"]
fn a_record_reaches_a_few_subscribers_at_once_and_the_others_with_turns_or_a_flush() {
    transport::pin(Transport::Direct);
    reaches_all(
        |is_strict| {
            let mut node = Node::of(builder(is_strict).build().unwrap());
            let at =
                (&node.engine.bind_publisher(Publisher::new(ticks(), any())).unwrap()).try_into().unwrap();
            let subscribers: Vec<_> = (0..CROWD).map(|_| RawSubscriber::new(&at, &[b"t"], 100)).collect();
            until(&mut [&mut node], "all filters", |nodes| {
                nodes[0].engine.reach(&ticks(), b"t").is_some_and(|reach| reach.subscribers == CROWD)
            });
            settle(&mut [&mut node]);
            (node, subscribers)
        },
        |node, _| node.engine.publish(&ticks(), b"t", &[b"1"]).unwrap(),
        |subscribers| subscribers.iter().filter_map(RawSubscriber::take).count(),
    );
}

#[test]
fn a_call_that_waits_for_its_step_keeps_its_place_before_later_ones() {
    let (mut node, mut clients) = crowded(builder(true), CROWD);
    clients[CROWD - 1].send(&channel_request(1, CHANNEL), &[b"?"]);
    let token = next_token(&mut [&mut node]);
    assert!(node.engine.set_weight(&channel(), Weight::new(7).unwrap()));
    node.engine.reply(token, &[b"later"]).unwrap();
    let first =
        clients[CROWD - 1].wait_for(&mut node, "a record", |it| [UPDATE, REPLY].contains(&it.command()));
    assert_eq!(first.command(), UPDATE);

    let mut rig = Rig::on(Node::of(builder(true).build().unwrap()), listener());
    let clients: Vec<_> = (0..CROWD).map(|_| rig.open()).collect();
    assert_eq!(rig.node.engine.push_many(clients.iter().map(|it| it.1), HI), Ok(CROWD));
    rig.node.engine.push(clients[CROWD - 1].1, Packet::new("m", b"later")).unwrap();
    rig.sends(&clients[CROWD - 1].0, &[message(b"hi"), message(b"later")].concat());
}

#[test]
fn a_drain_takes_effect_at_once_and_ends_in_turns_without_time() {
    let (mut node, mut clients) = crowded(builder(true), CROWD);
    node.engine.drain(node.now + s(1)).unwrap();
    clients[CROWD - 1].send(&channel_request(1, CHANNEL), &[b"?"]);
    arrive();
    let at_once = updated(&mut clients);
    assert!((1..=8).contains(&at_once), "{at_once}");
    // These clients never close, so the drain runs to its deadline.
    let (watchdog, mut turns) = (Watchdog::new(), 0);
    while node.least_turn().work_left {
        watchdog.check("all clients are told");
    }
    arrive();
    assert_eq!(at_once + updated(&mut clients), CROWD);
    assert!(clients[CROWD - 1].got(REPLY).is_some(), "the engine has declined the request");
    node.now += s(1);
    let _ = node.engine.turn_at(node.now, &mut node.inbox);
    while !matches!(node.inbox.events.last(), Some(OwnedEvent::Stopped { .. })) {
        let _ = node.least_turn();
        turns += 1;
        watchdog.check(format_args!("the stop, after {turns} turns"));
    }
    assert_eq!(lost(&node.events()).len(), CROWD);
}

/// Returns a publisher that has written one step of a large record, and its subscribers.
fn in_a_large_record() -> (Node, Vec<Node>) {
    transport::pin(Transport::Direct);
    let mut node = Node::of(hasty(true).build().unwrap());
    let at: Endpoint =
        (&node.engine.bind_publisher(Publisher::new(ticks(), any())).unwrap()).try_into().unwrap();
    let mut subscribers: Vec<Node> = (0..4).map(|_| Node::new()).collect();
    for subscriber in &mut subscribers {
        subscriber.engine.subscribe(Subscriber::new(ticks()).publisher(at.clone()).filter(b"t")).unwrap();
    }
    settle(&mut subscribers.iter_mut().chain([&mut node]).collect::<Vec<_>>());
    node.engine.publish(&ticks(), b"t", &[&vec![7; 1_000_000]]).unwrap();
    (node, subscribers)
}

fn records(subscribers: &mut [Node]) -> usize {
    settle(&mut subscribers.iter_mut().collect::<Vec<_>>());
    subscribers.iter().map(|it| published(&it.inbox.events).len()).sum()
}

#[test]
fn a_beacon_lets_each_subscriber_complete_the_record_before_it_in_one_step() {
    let (mut node, mut subscribers) = in_a_large_record();
    node.engine.send_beacon(&ticks()).unwrap();
    // One step is for the poller, which reports room.
    for _ in 0..=subscribers.len() {
        let _ = node.least_turn();
    }
    assert_eq!(records(&mut subscribers), 4);
}

#[test]
fn the_deadline_of_a_drain_drops_nothing_that_has_waited_only_for_the_budget() {
    records_outlast_the_deadline(Node::turn);
    records_outlast_the_deadline(Node::least_turn);
}

fn records_outlast_the_deadline(turn: fn(&mut Node) -> Report) {
    let (mut node, mut subscribers) = in_a_large_record();
    node.engine.drain(node.now + ms(1)).unwrap();
    node.now += ms(1);
    let begun = clock::now();
    let _ = node.turn();
    wait_until("the stop", || {
        let report = turn(&mut node);
        let has_stopped = matches!(node.inbox.events.last(), Some(OwnedEvent::Stopped { .. }));
        let is_due = report.next.is_some_and(|next| next.at <= node.now + ms(200));
        assert!(has_stopped || is_due, "a host with its own poller would sleep until {:?}", report.next);
        has_stopped
    });
    // A filter that met a closed socket would reset it, so the subscribers get time to read.
    assert!(clock::now() - begun >= ms(200));
    assert_eq!((records(&mut subscribers), node.engine.snapshot().counters.published_dropped), (4, 0));
}

#[test]
fn the_removal_of_a_publisher_drops_nothing_that_has_waited_only_for_the_budget() {
    let (mut node, mut subscribers) = in_a_large_record();
    node.engine.unregister(&Registration::Publisher(ticks())).unwrap();
    node.now += ms(200);
    settle(&mut [&mut node]);
    assert_eq!((records(&mut subscribers), node.engine.snapshot().counters.published_dropped), (4, 0));
}

#[test]
fn the_deadline_of_a_drain_cuts_off_no_push_that_has_waited_only_for_the_budget() {
    pushes_outlast_the_deadline(false);
    pushes_outlast_the_deadline(true);
}

fn pushes_outlast_the_deadline(are_written_before: bool) {
    const PUSHES: usize = 8;
    let mut rig = Rig::on(Node::of(hasty(true).build().unwrap()), listener().queue_bytes_max(1 << 20));
    let crowd: Vec<_> = (0..4).map(|_| rig.open()).collect();
    for _ in 0..PUSHES {
        assert_eq!(rig.node.engine.push_many(crowd.iter().map(|it| it.1), Packet::new("m", LARGEST)), Ok(4));
    }
    // Each call has written to the first client at once.
    let clients = &crowd[1..];
    rig.node.engine.drain(rig.node.now + ms(1)).unwrap();
    if are_written_before {
        settle(&mut [&mut rig.node]);
    }
    rig.node.now += ms(1);
    settle(&mut [&mut rig.node]);
    // Input must not meet a closed socket, whose reset would destroy the pushes.
    for (socket, _) in clients {
        (&*socket).write_all(&message(b"late")).unwrap();
    }
    let all =
        [message(LARGEST).repeat(4), PING.to_vec(), message(LARGEST).repeat(PUSHES - 4), closing(4, "")]
            .concat();
    for (socket, _) in clients {
        let read = rig.read(socket, usize::MAX);
        assert!(read == all, "{} of {} bytes", read.len(), all.len());
    }
    rig.node.now += ms(200);
    rig.until("the stop", |rig| matches!(rig.node.inbox.events.last(), Some(OwnedEvent::Stopped { .. })));
}

#[test]
fn the_removal_of_a_numbered_subscriber_reports_each_record_that_it_drops() {
    const RECORDS: u64 = 200;
    let mut publishers: Vec<Node> = (0..8).map(|_| Node::new()).collect();
    let mut subscriber = Subscriber::new(ticks()).filter(b"t").numbered();
    for publisher in &mut publishers {
        let at = publisher.engine.bind_publisher(Publisher::new(ticks(), any()).numbered()).unwrap();
        subscriber = subscriber.publisher((&at).try_into().unwrap());
    }
    let mut node = Node::of(hasty(true).build().unwrap());
    node.engine.subscribe(subscriber).unwrap();
    // The numbers of a publisher count from the first record that arrives.
    for publisher in &mut publishers {
        until(&mut [publisher, &mut node], "its first record", |nodes| {
            nodes[0].engine.publish(&ticks(), b"t", &[b"x"]).unwrap();
            !published(&nodes[1].events()).is_empty()
        });
        settle(&mut [publisher, &mut node]);
        node.events();
    }
    for publisher in &mut publishers {
        let mut outbox = publisher.engine.outbox();
        (0..RECORDS).for_each(|_| outbox.publish(&ticks(), b"t", &[b"x"]).unwrap());
        drop(outbox);
        publisher.flush();
    }
    arrive();
    let _ = node.least_turn();
    node.engine.unregister(&Registration::Subscriber(ticks())).unwrap();
    settle(&mut [&mut node]);
    let missed = node.engine.snapshot().counters.published_missed;
    assert_eq!(records(&mut [node]) as u64 + missed, 8 * RECORDS);
}

#[test]
fn a_stop_completes_although_pushes_have_just_waited_for_the_budget() {
    let mut rig = Rig::on(Node::of(hasty(true).build().unwrap()), listener().queue_bytes_max(1 << 20));
    let clients: Vec<_> = (0..4).map(|_| rig.open()).collect();
    assert_eq!(rig.node.engine.push_many(clients.iter().map(|it| it.1), Packet::new("m", LARGEST)), Ok(4));
    settle(&mut [&mut rig.node]);
    rig.node.engine.stop(&mut rig.node.inbox);
    assert!(matches!(rig.node.inbox.events.last(), Some(OwnedEvent::Stopped { .. })));
    assert_eq!(rig.node.engine.next_due(), None);
}
