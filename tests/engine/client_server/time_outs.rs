//! The 20 s of a handshake, when the budget, a flood or a pause keeps input unread (contract §2).

use std::io::Write;
use std::net::TcpStream;

use wakeful::{Client, Endpoint, Event, LostReason, OwnedEvent, Pressure, host_fn};
use wakeful_testkit::raw::{ADMIT, Admission, HELLO, Raw, head, probe};
use wakeful_testkit::steps::{became_ready, loss_of, lost};
use wakeful_testkit::zmtp::{connect, greeting, ready, record};
use wakeful_testkit::{
    Config, Node, arrive, channel, ms, pass_all, rid, s, seeded, settle, spend, transport, until,
};

/// Returns how many peers are ready, and how many attempts or connections have ended.
fn after_the_last_second(node: &mut Node) -> (usize, usize) {
    node.now += s(1);
    while node.turn().work_left {}
    settle(&mut [node]);
    let is_end = |event: &OwnedEvent| matches!(event, OwnedEvent::Failed { .. } | OwnedEvent::Lost { .. });
    (node.ready_peers(), node.events().into_iter().filter(is_end).count())
}

#[test]
#[ignore = "needs 3,000 file descriptors"]
fn an_admission_that_has_arrived_prevents_the_time_out() {
    let mut servers: Vec<Raw> = (0..300).map(|number| Raw::server(&number.to_string())).collect();
    let mut node = Node::with(Config::default());
    let client = Client::new(channel(), rid("client"));
    let client = servers.iter().fold(client, |client, raw| client.server(raw.endpoint.clone()));
    node.engine.connect(client).unwrap();
    for raw in &mut servers {
        raw.hello(&mut node);
    }
    pass_all(&mut [&mut node], s(19), s(1));
    for raw in servers.iter().rev() {
        raw.send(&head(ADMIT, &raw.admission.bytes()), &[]);
    }
    arrive();
    assert_eq!(after_the_last_second(&mut node), (servers.len(), 0));
}

#[test]
#[ignore = "needs 1,300 file descriptors"]
fn an_opening_probe_that_has_arrived_prevents_the_time_out() {
    const CROWD: usize = 600;
    let (mut node, at) = Node::server_with(Config::default(), "server");
    let mut clients: Vec<TcpStream> = (0..CROWD).map(|_| connect(&at)).collect();
    for client in &mut clients {
        client.write_all(&[greeting(), ready("DEALER", b"")].concat()).unwrap();
    }
    settle(&mut [&mut node]);
    for (number, client) in clients.iter_mut().enumerate() {
        client.write_all(&record(&[&head(HELLO, &Admission::client(&number.to_string()).bytes())])).unwrap();
    }
    until(&mut [&mut node], "all are admitted", |nodes| nodes[0].inbox.events.len() == CROWD);
    pass_all(&mut [&mut node], s(19), s(1));
    for client in clients.iter_mut().rev() {
        client.write_all(&record(&[&probe(1)])).unwrap();
    }
    arrive();
    assert_eq!(after_the_last_second(&mut node), (CROWD, 0));
}

/// Returns a client that has its admission, and sends no opening probe.
fn admitted(name: &str, at: &Endpoint, node: &mut Node) -> Raw {
    let mut raw = Raw::client(name, at);
    raw.introduce();
    raw.wait(node, ADMIT);
    raw
}

/// Returns a paused server whose sockets are full with ten held records.
fn paused() -> (Node, Endpoint) {
    let (mut node, at) = Node::server_with(Config { pause_records_max: 10, ..seeded() }, "server");
    node.engine.set_pressure(Pressure::Paused);
    (node, at)
}

#[test]
fn a_pause_that_hides_nothing_does_not_put_the_time_out_off() {
    let (mut node, at) = paused();
    let _silent = admitted("silent", &at, &mut node);
    pass_all(&mut [&mut node], s(20), s(1));
    assert_eq!(loss_of(&node, "silent"), Some(LostReason::NeverReady));
}

#[test]
fn a_pause_that_may_hide_the_opening_probe_starts_the_20_s_again() {
    transport::only_libzmq("all peers share the socket that the pause leaves unread");
    let (mut node, at) = paused();
    let [late, _silent] = ["late", "silent"].map(|name| admitted(name, &at, &mut node));
    pass_all(&mut [&mut node], s(15), s(1));
    let flooder = Raw::join("flooder", &at, &mut node);
    (0..20).for_each(|_| flooder.message("held"));
    settle(&mut [&mut node]);
    late.send(&probe(1), &[]);
    node.events();
    pass_all(&mut [&mut node], s(6), s(1));
    assert_eq!((became_ready(&node.inbox.events), lost(&node.inbox.events)), (0, vec![]));
    assert!(node.engine.next_due().unwrap().at > node.now + ms(50), "the host may sleep");
    node.engine.set_pressure(Pressure::Running);
    settle(&mut [&mut node]);
    assert_eq!(became_ready(&node.inbox.events), 1);
    pass_all(&mut [&mut node], s(18), s(1));
    assert_eq!(loss_of(&node, "silent"), None);
    pass_all(&mut [&mut node], s(1), s(1));
    assert_eq!(loss_of(&node, "silent"), Some(LostReason::NeverReady));
}

/// No processor admits a client in 50 µs, so the hello uses up the share.
#[test]
fn an_opening_probe_that_was_held_before_a_pause_starts_the_20_s_again() {
    transport::only_libzmq("only a shared socket is read beyond a share");
    let (mut node, at) = Node::server_with(Config { share_time_max: ms(1) / 20, ..seeded() }, "server");
    let client = Raw::client("client", &at);
    client.introduce();
    client.send(&probe(1), &[]);
    arrive();
    until(&mut [&mut node], "the admission", |nodes| !nodes[0].inbox.events.is_empty());
    node.engine.set_pressure(Pressure::Paused);
    pass_all(&mut [&mut node], s(21), s(1));
    node.engine.set_pressure(Pressure::Running);
    settle(&mut [&mut node]);
    assert_eq!(became_ready(&node.inbox.events), 1);
}

/// No valid opening probe can follow a message.
#[test]
fn a_message_in_place_of_the_opening_probe_keeps_no_place_for_a_whole_pause() {
    let (mut node, at) = paused();
    let stranger = admitted("stranger", &at, &mut node);
    stranger.message("held");
    pass_all(&mut [&mut node], s(120), s(1));
    assert_eq!(loss_of(&node, "stranger"), Some(LostReason::NeverReady));
}

#[test]
fn messages_in_place_of_the_opening_probe_keep_no_other_client_out_for_a_whole_pause() {
    let (mut node, at) = paused();
    let stranger = admitted("stranger", &at, &mut node);
    (0..10).for_each(|_| stranger.message("held"));
    pass_all(&mut [&mut node], s(120), s(1));
    let mut client = Node::client("client", &at);
    settle(&mut [&mut node, &mut client]);
    assert_eq!(client.ready_peers(), 1);
}

/// A server whose every turn has time for one message. Five clients have a backlog, and the 20 s of a silent one are just over.
fn flooded() -> (Node, Vec<Raw>) {
    let (mut node, at) = Node::server_with(Config::default(), "server");
    let mut raws = vec![admitted("silent", &at, &mut node)];
    pass_all(&mut [&mut node], s(19), s(1));
    raws.extend((0..5).map(|number| Raw::join(&number.to_string(), &at, &mut node)));
    for flooder in &raws[1..] {
        (0..100).for_each(|_| flooder.message("busy"));
    }
    arrive();
    node.now += s(1);
    (node, raws)
}

/// Turns once with a slow handler. Returns whether a handshake has timed out.
fn slow_turn(node: &mut Node) -> bool {
    let mut has_timed_out = false;
    let mut slow = host_fn(|event, _| match event {
        Event::Message { .. } => spend(ms(3)),
        Event::Lost { reason, .. } => has_timed_out |= reason == LostReason::NeverReady,
        _ => {}
    });
    let _ = node.engine.turn_at(node.now, &mut slow);
    has_timed_out
}

/// A look takes at most four records of each connection (contract §4).
#[test]
fn a_flood_puts_the_time_out_off_only_for_one_look() {
    let (mut node, _raws) = flooded();
    assert!((0..25).any(|_| slow_turn(&mut node)));
}

#[test]
fn an_opening_probe_behind_a_flood_prevents_the_time_out() {
    let (mut node, raws) = flooded();
    raws[0].send(&probe(1), &[]);
    arrive();
    assert!(!(0..25).any(|_| slow_turn(&mut node)));
    assert_eq!(node.ready_peers(), raws.len());
}

#[test]
fn a_stop_in_the_middle_of_a_look_leaves_no_timer() {
    transport::only_libzmq("a look at a shared socket takes several turns");
    let (mut node, _raws) = flooded();
    assert!(!slow_turn(&mut node));
    node.engine.stop(&mut node.inbox);
    settle(&mut [&mut node]);
    assert_eq!(node.engine.next_due(), None);
}
