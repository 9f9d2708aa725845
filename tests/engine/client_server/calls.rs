//! ClientServer over real loopback sockets.

use wakeful::*;
use wakeful_testkit::*;

#[test]
fn a_message_and_a_request_arrive_and_the_reply_returns() {
    let (mut server, mut client) = pair();
    client.send("hello");
    server.inbox.echo = true;
    let request = client.engine.outbox().request(&channel(), &[b"a", b"b"], s(5)).unwrap();
    let mut replied = Vec::new();
    until(&mut [&mut server, &mut client], "a reply", |nodes| {
        replied.extend(nodes[1].events());
        !replied.is_empty()
    });
    assert_eq!(replied, vec![OwnedEvent::Replied { request, parts: vec![b"a".to_vec(), b"b".to_vec()] }]);
    assert_eq!(texts(&mut server), vec!["hello"]);
}

#[test]
fn a_long_handler_that_flushes_first_lets_the_reply_to_the_request_before_it_leave() {
    let (mut server, mut client) = pair();
    let mut outbox = client.engine.outbox();
    let [quick, _] = [&b"quick"[..], b"long"].map(|job| outbox.request(&channel(), &[job], s(5)).unwrap());
    drop(outbox);
    client.flush();
    let mut handled = 0;
    wait_until("both handlers", || {
        let mut host = host_fn(|event, outbox| {
            let Event::Request { token, .. } = event else { return };
            handled += 1;
            if handled == 2 {
                outbox.flush();
                until(&mut [&mut client], "the first reply", |nodes| {
                    nodes[0].events().contains(&OwnedEvent::Replied { request: quick, parts: Vec::new() })
                });
            }
            outbox.reply(token, &[]).unwrap();
        });
        let _ = server.engine.turn_at(server.now, &mut host);
        handled == 2
    });
}

/// Returns the texts of all messages among the events.
fn texts(node: &mut Node) -> Vec<String> {
    let message = |event| match event {
        OwnedEvent::Message { parts, .. } => Some(String::from_utf8(parts[0].clone()).unwrap()),
        _ => None,
    };
    node.events().into_iter().filter_map(message).collect()
}

#[test]
fn a_paused_host_gets_no_message_and_loses_none() {
    let (mut server, mut client) = pair();
    server.engine.outbox().set_pressure(Pressure::Paused);
    let sent: Vec<String> = (0..200).map(|number| number.to_string()).collect();
    for text in &sent {
        client.send(text);
    }
    pass_all(&mut [&mut server, &mut client], s(12), s(1));
    assert_eq!(texts(&mut server), Vec::<String>::new());
    assert_eq!((server.ready_peers(), client.ready_peers()), (1, 1), "a pause alone changes no readiness");
    server.engine.outbox().set_pressure(Pressure::Running);
    let mut received = Vec::new();
    until(&mut [&mut server, &mut client], "all 200 messages", |nodes| {
        received.extend(texts(nodes[0]));
        received.len() == sent.len()
    });
    assert_eq!(received, sent);
}

#[test]
fn a_paused_host_answers_probes_and_reads_acks_while_it_holds_no_record() {
    let (mut server, mut client) = pair();
    server.engine.outbox().set_pressure(Pressure::Paused);
    pass_all(&mut [&mut server, &mut client], s(20), s(1));
    assert_eq!((server.events(), client.events()), (vec![], vec![]));
}

#[test]
fn a_peer_whose_acks_wait_behind_a_pause_is_lost_with_the_reason_no_answer_paused() {
    let (mut server, mut client) = wakeful_testkit::pair_with(Node::without_credit());
    server.engine.outbox().set_pressure(Pressure::Paused);
    client.send("in the way");
    pass_all(&mut [&mut server, &mut client], s(17), s(1));
    let reasons: Vec<LostReason> = server
        .events()
        .into_iter()
        .filter_map(|event| match event {
            OwnedEvent::Lost { reason, .. } => Some(reason),
            _ => None,
        })
        .collect();
    assert_eq!(reasons, vec![LostReason::Silence(Silence::NoAnswerPaused)]);
}

#[test]
fn a_draining_host_makes_no_new_calls_and_keeps_its_connections() {
    let (mut server, mut client) = pair();
    client.engine.drain(None).unwrap();
    settle(&mut [&mut server, &mut client]);
    let sent = client.engine.outbox().send(&channel(), &[b"new work"]);
    assert_eq!(sent, Err(SendError::ShuttingDown));
    assert_eq!((server.ready_peers(), client.ready_peers()), (1, 1));
    client.engine.resume().unwrap();
    client.send("again");
    let mut received = Vec::new();
    until(&mut [&mut server, &mut client], "delivered", |nodes| {
        received.extend(texts(nodes[0]));
        received == ["again"]
    });
}

/// libzmq needs the interface of an IPv6 address as a number. `resolve` turns an interface's name into that
/// number.
#[test]
#[ignore = "needs IPv6 on loopback"]
fn an_ipv6_endpoint_with_an_interface_number_can_be_bound_and_dialled() {
    let has_loopback = std::fs::read_to_string("/proc/net/if_inet6").is_ok_and(|all| all.contains(" lo\n"));
    assert!(has_loopback, "this test needs IPv6 on loopback");
    let mut server = Node::new();
    let bind = "tcp://[::1%1]:0".parse().unwrap();
    let bound = server.engine.serve(Server::new(channel(), rid("server"), bind)).unwrap();
    let port = bound.to_string().rsplit_once(':').unwrap().1.to_owned();
    let mut client = Node::client("client", &format!("tcp://[::1%1]:{port}").parse().unwrap());
    until_ready(&mut [&mut server, &mut client], 1);
}

#[test]
fn replacing_a_clients_servers_leaves_the_remaining_connections_alone() {
    let (mut one, at_one) = Node::server("one");
    let (mut two, at_two) = Node::server("two");
    let (mut three, at_three) = Node::server("three");
    let mut client = Node::new();
    let servers = Client::new(channel(), rid("client")).server(at_one).server(at_two.clone());
    client.engine.connect(servers).unwrap();
    until(&mut [&mut one, &mut two, &mut client], "ready", |nodes| nodes[2].ready_peers() == 2);
    client.events();
    client.engine.outbox().set_server_endpoints(&channel(), &[at_two.clone(), at_three.clone()]).unwrap();
    until(&mut [&mut one, &mut two, &mut three, &mut client], "replaced", |nodes| {
        nodes[2].ready_peers() == 1 && nodes[0].ready_peers() == 0 && nodes[3].ready_peers() == 2
    });
    let lost: Vec<_> = client
        .events()
        .into_iter()
        .filter_map(|event| match event {
            OwnedEvent::Lost { peer, reason } => Some((peer.rid().to_string(), reason)),
            _ => None,
        })
        .collect();
    assert_eq!(lost, [("one".to_owned(), LostReason::Retired)]);
    for number in 0..10 {
        client.send(&number.to_string());
    }
    let mut heard = [0, 0];
    until(&mut [&mut one, &mut two, &mut three, &mut client], "all ten messages", |nodes| {
        assert!(texts(nodes[0]).is_empty(), "a removed server gets no message");
        for (heard, node) in heard.iter_mut().zip([1, 2]) {
            *heard += texts(nodes[node]).len();
        }
        heard == [5, 5]
    });

    let refused = |client: &mut Node, endpoints: &[Endpoint]| {
        client.engine.outbox().set_server_endpoints(&channel(), endpoints).unwrap_err()
    };
    assert_eq!(refused(&mut client, &[]), RegisterError::NoEndpoint { channel: channel() });
    let twice = refused(&mut client, &[at_three.clone(), at_three.clone()]);
    assert!(matches!(twice, RegisterError::EndpointTwice { .. }));
    let elsewhere: ChannelName = "elsewhere".parse().unwrap();
    let unknown = client.engine.outbox().set_server_endpoints(&elsewhere, &[at_two]).unwrap_err();
    assert_eq!(unknown, RegisterError::UnknownChannel { channel: elsewhere });
    assert_eq!(client.ready_peers(), 2, "the refused calls changed nothing");
    client.engine.stop(&mut client.inbox);
    assert_eq!(refused(&mut client, &[at_three]), RegisterError::ShuttingDown);
}

/// The monitor often reports the end of the connection before the engine reads the hello. Then no connection
/// has claimed the file descriptor yet.
#[test]
fn a_client_that_dies_right_after_its_hello_does_not_block_its_rid() {
    let (mut server, endpoint) = Node::server("server");
    for round in 0..90_u32 {
        let mut dying = raw::Raw::client("peer", &endpoint);
        dying.send(&raw::head(raw::HELLO, &dying.admission.bytes()), &[]);
        (0..round % 30 * 2_000).for_each(|_| std::hint::spin_loop());
        if round % 3 == 0 {
            let _ = server.turn();
        }
        dying.kill();
        if round % 2 == 0 {
            let _ = server.turn();
        }
        // No virtual time passes, so no deadline can free the RID. Unless the server admits the client at
        // once, the test fails.
        let back = raw::Raw::join("peer", &endpoint, &mut server);
        drop(back);
        until(&mut [&mut server], "gone", |nodes| nodes[0].engine.snapshot().connections.is_empty());
        server.events();
    }
}

#[test]
fn a_request_that_the_host_does_not_claim_is_declined_at_once_and_takes_no_place() {
    let (mut server, mut client) = pair();
    let mut asked = 0;
    for number in 1..=3 {
        client.engine.request(&channel(), &[b"?"], s(60)).unwrap();
        wait_until("the request is declined", || {
            let mut host = host_fn(|event, _| asked += u32::from(matches!(event, Event::Request { .. })));
            let _ = server.engine.turn_at(server.now, &mut host);
            let _ = client.turn();
            client.events().iter().any(|event| {
                matches!(event, OwnedEvent::Declined { reason: DeclineReason::NotConfigured, .. })
            })
        });
        let snapshot = server.engine.snapshot();
        assert_eq!((asked, snapshot.replies, snapshot.counters.unclaimed), (number, 0, u64::from(number)));
    }
}

#[test]
fn a_claimed_request_can_be_answered_after_its_event() {
    let (mut server, mut client) = pair();
    let request = client.engine.request(&channel(), &[b"?"], s(60)).unwrap();
    client.flush();
    let mut token = None;
    wait_until("the request arrives", || {
        let _ = server.turn();
        token = server.events().into_iter().find_map(|event| match event {
            OwnedEvent::Request { token, .. } => Some(token),
            _ => None,
        });
        token.is_some()
    });
    assert_eq!(server.engine.snapshot().replies, 1);
    server.engine.reply(token.unwrap(), &[b"!"]).unwrap();
    server.flush();
    wait_until("the reply arrives", || {
        let _ = client.turn();
        let is_it =
            |event: &OwnedEvent| matches!(event, OwnedEvent::Replied { request: of, .. } if *of == request);
        client.events().iter().any(is_it)
    });
    let snapshot = server.engine.snapshot();
    assert_eq!((snapshot.replies, snapshot.counters.unclaimed), (0, 0));
}
