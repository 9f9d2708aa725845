//! Corner cases in which phases, callbacks and shutdown meet.

use std::collections::VecDeque;
use std::net::{Ipv6Addr, SocketAddr, SocketAddrV6};

use wakeful::{
    ChannelName, Client, Completion, ConnectionStatus, DueReason, Endpoint, Event, LostReason, Outbox,
    OwnedEvent, Pressure, RouteState, Server, Unanswered,
};
use wakeful_testkit::raw::{self, Raw, Seen};
use wakeful_testkit::{
    CHANNEL, Config, Node, arrive, channel, ms, rid, s, seeded, settle, spend, transport, until, until_lost,
};

/// The draining state in an admission. Such a node takes no new work.
const DRAINING: u8 = 3;

#[test]
fn a_reject_is_never_answered_even_as_the_first_record() {
    let (mut node, endpoint) = Node::server("server");
    let mut stranger = Raw::client("stranger", &endpoint);
    stranger.send(&raw::reject(10), &[]);
    until(&mut [&mut node], "the connection has ended", |nodes| {
        stranger.poll();
        nodes[0].fences(1) && stranger.disconnected == usize::from(nodes[0].is_direct())
    });
    settle(&mut [&mut node]);
    stranger.poll();
    assert_eq!(stranger.seen, Vec::new());
}

#[test]
fn a_peer_that_the_host_closes_during_another_event_delivers_nothing_more() {
    let (raw, mut node) = Raw::ready_client("raw");
    let mut server = Raw::server("elsewhere");
    let elsewhere = ChannelName::new("elsewhere").unwrap();
    server.admission.name = "elsewhere".to_owned();
    server.admission.channels = vec![("elsewhere".to_owned(), 100)];
    let client = Client::new(elsewhere.clone(), rid("client")).server(server.endpoint.clone());
    node.engine.connect(client).unwrap();
    server.hello(&mut node);
    server.admit(&mut node);
    let request = node.engine.outbox().request(&elsewhere, &[b"ask"], s(60)).unwrap();
    let peer =
        node.engine.snapshot().connections.iter().find(|each| !each.is_dialled()).unwrap().peer.clone();

    for _ in 0..2 {
        raw.send(&raw::channel_send(CHANNEL), &[b"word"]);
    }
    let mut heard = 0;
    let mut host = |event: Event<'_>, outbox: &mut Outbox<'_>| match event {
        // On the first message the host cancels its own request. On the event of that cancellation it closes
        // the peer.
        Event::Message { .. } => {
            heard += 1;
            outbox.cancel(request);
        }
        Event::Completed { outcome: Completion::Unanswered(Unanswered::Cancelled), .. } => {
            assert!(outbox.close(peer.connection()));
        }
        _ => {}
    };
    for _ in 0..10_000 {
        if node.engine.snapshot().connections.iter().all(ConnectionStatus::is_dialled) {
            break;
        }
        let _ = node.engine.turn_at(node.now, &mut host);
        node.pause();
    }
    assert_eq!(heard, 1);
}

#[test]
fn after_a_stop_nothing_is_due_and_no_attempt_is_reported_as_failed() {
    transport::only_libzmq("only there does a lost connection wait for its last records");
    let mut greeted = Raw::server("greeted");
    let (mut lost, mut node) = Raw::ready_server("lost");
    let other = ChannelName::new("other").unwrap();
    node.engine.connect(Client::new(other, rid("client")).server(greeted.endpoint.clone())).unwrap();
    greeted.hello(&mut node);
    lost.kill();
    let is_read_out =
        |node: &mut Node| node.turn().next.is_some_and(|due| due.reason == DueReason::HalfClosed);
    until(&mut [&mut node], "the lost server is half-closed", |nodes| is_read_out(nodes[0]));
    node.events();

    node.engine.stop(&mut node.inbox);
    let events = node.events();
    let [OwnedEvent::Lost { reason: LostReason::Transport, .. }, OwnedEvent::Stopped { .. }] = events[..]
    else {
        panic!("{events:?}");
    };
    assert_eq!(node.engine.next_due(), None);
}

#[test]
fn a_state_change_while_a_hello_is_unanswered_is_sent_once_the_connection_is_ready() {
    let mut server = Raw::server("server");
    let mut node = Node::client("client", &server.endpoint);
    assert_eq!(server.hello(&mut node).state, raw::SERVING);
    node.engine.drain(None).unwrap();
    settle(&mut [&mut node]);
    server.admit(&mut node);
    server.poll();
    let commands: Vec<u8> = server.seen.iter().map(Seen::command).collect();
    assert_eq!(commands, [raw::PROBE, raw::UPDATE], "the first probe comes first");
    let update = server.taken(raw::UPDATE)[0].admission();
    assert_eq!((update.state, update.revision), (DRAINING, 2));
}

#[test]
fn a_paused_host_is_not_woken_for_a_half_closed_connection_with_held_records() {
    let (mut raw, mut node) = Raw::ready_client("raw");
    node.engine.outbox().set_pressure(Pressure::Paused);
    raw.send(&raw::channel_send(CHANNEL), &[b"word"]);
    until(&mut [&mut node], "the message is held", |nodes| {
        nodes[0].engine.snapshot().connections.iter().any(|each| each.held == 1)
    });
    raw.kill();
    until(&mut [&mut node], "the peer is lost", |nodes| nodes[0].ready_peers() == 0);
    settle(&mut [&mut node]);
    node.events();
    let due = node.turn().next.unwrap();
    assert_ne!(due.reason, DueReason::HalfClosed, "the connection ends after 15 s, and not soon");

    node.engine.outbox().set_pressure(Pressure::Running);
    until(&mut [&mut node], "the message and the loss", |nodes| nodes[0].inbox.events.len() == 2);
    let events = node.events();
    assert!(matches!(events[..], [OwnedEvent::Message { .. }, OwnedEvent::Lost { .. }]), "{events:?}");
}

/// The engine has read the socket until empty when it handles the held message. The message then uses up the
/// turn's time for receiving, and no other record follows.
#[test]
fn a_peer_is_lost_even_if_its_last_held_message_used_up_a_turn() {
    let (mut raw, mut node) = Raw::ready_client("raw");
    node.engine.set_pressure(Pressure::Paused);
    raw.send(&raw::channel_send(CHANNEL), &[&vec![0; 20_000]]);
    until(&mut [&mut node], "the message is held", |nodes| {
        nodes[0].engine.snapshot().connections.iter().any(|each| each.held == 1)
    });
    settle(&mut [&mut node]);
    node.engine.set_pressure(Pressure::Running);
    let mut heard = 0;
    let mut host = |event: Event<'_>, _: &mut Outbox<'_>| {
        if let Event::Message { .. } = event {
            heard += 1;
            spend(ms(5));
        }
    };
    let _ = node.engine.turn_at(node.now, &mut host);
    assert_eq!(heard, 1);
    raw.kill();
    until_lost(&mut [&mut node]);
}

#[test]
fn many_connection_attempts_due_at_once_start_over_several_turns() {
    const MANY: usize = 100;
    let mut node = Node::new();
    let nobody = std::env::temp_dir().join("wakeful-nobody-");
    let servers =
        (0..MANY).map(|number| format!("ipc://{}{number}", nobody.display()).parse::<Endpoint>().unwrap());
    let client = servers.fold(Client::new(channel(), rid("client")), Client::server);
    node.engine.connect(client).unwrap();
    let begun = |node: &Node| {
        node.engine.snapshot().intents.iter().filter(|each| each.state != RouteState::Configured).count()
    };
    // Under a strict budget, the check for file descriptors may take the first turn's step.
    while begun(&node) == 0 {
        assert!(node.least_turn().work_left);
    }
    assert_eq!(begun(&node), 1);
    for _ in 0..MANY {
        let _ = node.turn();
    }
    assert_eq!(begun(&node), MANY);
}

#[test]
fn input_found_by_a_call_between_turns_makes_the_next_turn_due_now() {
    transport::only_libzmq("only there does a call consume the signal of input");
    let (server, mut node) = Raw::ready_server("server");
    settle(&mut [&mut node]);
    assert_ne!(node.engine.next_due().unwrap().reason, DueReason::WorkLeft);
    server.send(&raw::reply(7, 0), &[]);
    arrive();
    // The send consumes the edge of the input.
    node.engine.outbox().send(&channel(), &[b"word"]).unwrap();
    assert_eq!(node.engine.next_due().unwrap().reason, DueReason::WorkLeft);
}

/// libzmq reports such an endpoint with the name of the interface, which an endpoint cannot have.
#[test]
#[ignore = "needs a link-local IPv6 address"]
fn a_server_can_listen_at_a_link_local_address() {
    let addresses = std::fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    // The columns are the address, the number of the interface, the prefix, the scope, flags and a name. An
    // address with flags other than 80 may not be usable yet.
    let columns = addresses.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let Some(columns) = columns.into_iter().find(|each| each[0].starts_with("fe80") && each[4] == "80")
    else {
        panic!("this test needs a link-local address");
    };
    let address = Ipv6Addr::from(u128::from_str_radix(columns[0], 16).unwrap());
    let scope = u32::from_str_radix(columns[1], 16).unwrap();
    let wanted = SocketAddr::from(SocketAddrV6::new(address, 0, 0, scope));
    let server = Server::new(channel(), rid("server"), wanted.into());
    let bound = Node::new().engine.serve(server).unwrap().socket_addr().unwrap();
    assert_ne!(bound.port(), 0);
    assert_eq!(SocketAddr::from(SocketAddrV6::new(address, bound.port(), 0, scope)), bound);
}

/// The client fills up its pending requests after each one that ends. The refused calls must not use up the
/// turn of a server.
#[test]
fn a_request_above_the_limit_uses_up_no_servers_turn() {
    let [(mut one, at_one), (mut two, at_two)] = ["one", "two"].map(Node::server);
    let mut client = Node::with(Config { requests_max: 2, ..seeded() });
    client.engine.connect(Client::new(channel(), rid("client")).server(at_one).server(at_two)).unwrap();
    until(&mut [&mut client, &mut one, &mut two], "both ready", |nodes| nodes[0].ready_peers() == 2);
    let mut open = VecDeque::new();
    for _ in 0..11 {
        while let Ok(request) = client.engine.request(&channel(), &[b"x"], s(60)) {
            open.push_back(request);
        }
        client.flush();
        assert!(client.engine.cancel(open.pop_front().unwrap()));
    }
    settle(&mut [&mut client, &mut one, &mut two]);
    let is_request = |event: &&OwnedEvent| matches!(event, OwnedEvent::Request { .. });
    let asked = [&one, &two].map(|node| node.inbox.events.iter().filter(is_request).count());
    assert_eq!(asked, [6, 6]);
}
