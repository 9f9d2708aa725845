//! The drain of one registration, while its host goes on.

use std::time::Instant;

use wakeful::{
    ChannelName, Client, Event, HostState, NoRoute, OwnedEvent, Pressure, RegisterError, Registration,
    SendError, Server, Target, host_fn,
};
use wakeful_testkit::mesh::{count, mesh, plain, weight};
use wakeful_testkit::raw::Raw;
use wakeful_testkit::stream::{End, TCP, Way, assert_no_loss, pass, run};
use wakeful_testkit::{
    Config, Node, WATCHDOG, any, arrive, channel, ms, pair_with, pass_all, rid, s, seeded, spend, transport,
    until_ready,
};

fn drains(end: &End) -> Vec<(Registration, bool)> {
    let of = |event: &OwnedEvent| match event {
        OwnedEvent::Drained { registration, is_complete, .. } => Some((registration.clone(), *is_complete)),
        _ => None,
    };
    end.host.others.iter().filter_map(of).collect()
}

#[test]
fn a_gateway_forwards_all_accepted_orders_while_its_front_drains() {
    for way in TCP {
        let [mut gateway, mut trader] = way.pair();
        let (back, mut exchange): (ChannelName, _) = ("exchange".parse().unwrap(), Node::new());
        let at = exchange.serve(Server::new(back.clone(), rid("exchange"), any()));
        gateway.engine.connect(Client::new(back.clone(), rid("gateway")).server(at)).unwrap();
        run(std::slice::from_mut(&mut gateway), |ends| {
            let _ = exchange.turn();
            ends[0].host.ready == 2
        });
        exchange.events();
        trader.fill(907, 1_000);
        assert_eq!(trader.sent, 907);
        gateway.engine.drain_registration(&way.registration(), None).unwrap();

        let (begin, mut has_stopped) = (Instant::now(), false);
        while !has_stopped {
            assert!(begin.elapsed() < WATCHDOG);
            let mut host = host_fn(|event, outbox| match event {
                Event::Message { parts, .. } => outbox.send(&back, &parts.slices()).unwrap(),
                Event::Drained { is_complete, .. } => {
                    outbox.drain(begin + s(60)).map(|()| assert!(is_complete)).unwrap();
                }
                Event::Stopped { .. } => has_stopped = true,
                _ => {}
            });
            gateway.engine.wait(Some(ms(1))).unwrap();
            gateway.now += ms(1);
            gateway.engine.turn_at(gateway.now, &mut host).polled().unwrap();
            (trader.now, exchange.now) = (gateway.now, gateway.now);
            let _ = (trader.turn(), exchange.turn());
        }
        assert_eq!(
            exchange.events().iter().filter(|it| matches!(it, OwnedEvent::Message { .. })).count(),
            907
        );
    }
}

/// Returns a receiver that has claimed one request, and its sender. The real clock decides no deadline of theirs.
fn with_open_request(way: Way) -> [End; 2] {
    let mut ends = way.pair();
    pass(&mut ends, s(3_600));
    ends.iter_mut().for_each(End::turn);
    ends[1].ask(1);
    run(&mut ends, |[receiver, _]| receiver.host.tokens.len() == 1);
    ends
}

#[test]
fn a_drain_is_reported_once_after_the_last_answer_and_can_be_taken_back() {
    for way in TCP {
        let mut ends = with_open_request(way);
        ends[0].engine.drain_registration(&way.registration(), None).unwrap();
        run(&mut ends, |[_, sender]| sender.status().host_state == HostState::Draining);
        assert_eq!(ends[1].send(8), Err(SendError::RouteNotConnected(NoRoute::NotFound)));
        pass(&mut ends, s(1));
        ends[0].turn();
        assert_eq!(drains(&ends[0]), []);

        ends[0].answer(1);
        run(&mut ends, |[receiver, sender]| sender.host.replies == 1 && !drains(receiver).is_empty());
        pass(&mut ends, s(1));
        ends[0].engine.resume_registration(&way.registration()).unwrap();
        run(&mut ends, |[receiver, sender]| {
            let _ = sender.send(8);
            receiver.host.messages > 0
        });
        assert_eq!(drains(&ends[0]), [(way.registration(), true)]);
        assert_no_loss(&ends);
    }
}

#[test]
fn the_deadline_reports_an_incomplete_drain_and_leaves_its_requests_open() {
    for way in TCP {
        let mut ends = with_open_request(way);
        let deadline = ends[0].now + ms(700);
        ends[0].engine.drain_registration(&way.registration(), deadline).unwrap();
        for (time, reports) in [(699, 0), (1, 1)] {
            pass(&mut ends, ms(time));
            ends[0].turn();
            assert_eq!(drains(&ends[0]), vec![(way.registration(), false); reports]);
        }
        ends[0].answer(1);
        run(&mut ends, |[_, sender]| sender.host.replies == 1);
    }
}

/// Contract §5, "Earlier messages": a peer without credit has 2 s for them.
#[test]
fn no_message_of_a_peer_without_credit_follows_a_complete_drain() {
    for (deadline, expected) in [(s(60), &["message", "complete"][..]), (ms(500), &["complete"])] {
        let (mut raw, mut node) = Raw::ready_client("raw");
        node.engine.drain_registration(&Registration::Server(channel()), node.now + deadline).unwrap();
        for _ in 0..2 {
            pass_all(&mut [&mut node], ms(1_500), ms(100));
            raw.message("late");
            raw.sync(&mut node);
        }
        let name = |event: &OwnedEvent| match event {
            OwnedEvent::Message { .. } => Some("message"),
            OwnedEvent::Drained { is_complete, .. } => {
                Some(if *is_complete { "complete" } else { "cut off" })
            }
            _ => None,
        };
        assert_eq!(node.events().iter().filter_map(name).collect::<Vec<_>>(), expected);
        assert_eq!(node.engine.snapshot().counters.work_refused, 3 - expected.len() as u64);
    }
}

#[test]
fn only_a_registered_end_that_serves_can_drain() {
    let (mut server, at) = Node::server("server");
    let mut client = Node::client("client", &at);
    until_ready(&mut [&mut server, &mut client], 1);
    let of_client = client.engine.drain_registration(&Registration::Client(channel()), None);
    assert!(matches!(of_client, Err(RegisterError::NotApplicable)), "{of_client:?}");
    let unknown = client.engine.drain_registration(&Registration::Server(channel()), None);
    assert!(matches!(unknown, Err(RegisterError::UnknownChannel { .. })), "{unknown:?}");
}

#[test]
fn a_drain_is_not_complete_if_a_backlog_was_cut_off_and_outlasts_a_failure() {
    for (way, is_cut_off) in TCP.into_iter().flat_map(|way| [(way, true), (way, false)]) {
        let mut ends = way.pair();
        ends[0].engine.set_pressure(Pressure::Paused);
        ends[1].burst(100);
        run(&mut ends, |[receiver, _]| receiver.status().unhandled == 100);
        ends[0].engine.drain_registration(&way.registration(), None).unwrap();
        if is_cut_off {
            let connection = ends[0].status().peer.connection();
            assert!(ends[0].engine.close(connection));
        } else {
            ends[0].engine.fail().and_then(|()| ends[0].engine.resume()).unwrap();
        }
        ends[0].engine.set_pressure(Pressure::Running);
        run(&mut ends, |ends| {
            pass(ends, ms(5));
            !drains(&ends[0]).is_empty()
        });
        assert_eq!(
            (drains(&ends[0])[0].1, ends[0].host.messages),
            if is_cut_off { (false, 0) } else { (true, 100) }
        );
    }
}

/// Checks that the events are so many messages, and then a complete drain.
#[track_caller]
fn assert_drained_after(messages: usize, events: &[OwnedEvent]) {
    let leading = events.iter().take_while(|event| matches!(event, OwnedEvent::Message { .. })).count();
    let is_complete = matches!(events[leading..], [OwnedEvent::Drained { is_complete: true, .. }]);
    assert!(leading == messages && is_complete, "{events:?}");
}

#[test]
fn the_drain_of_a_paused_node_waits_for_its_messages_to_itself() {
    let (mut node, _) = Node::join(plain("a").serve(channel(), weight(100)));
    node.engine.set_pressure(Pressure::Paused);
    node.engine.send(Target::MeshChannel(&mesh(), &channel()), &[b"to itself"]).unwrap();
    node.engine.drain_registration(&Registration::MeshNode(mesh()), None).unwrap();
    (0..20).for_each(|_| _ = node.pass(ms(500)));
    assert_eq!(count(&node.events(), |event| matches!(event, OwnedEvent::Drained { .. })), 0);
    node.engine.set_pressure(Pressure::Running);
    (0..2).for_each(|_| _ = node.pass(ms(500)));
    assert_drained_after(1, &node.events());
}

/// The pause has left the client without credit, so none of its messages is held.
#[test]
fn a_drain_waits_for_the_messages_that_a_long_pause_has_kept_at_their_sender() {
    for pause in [s(14), s(20)] {
        let (mut server, at) = Node::server("server");
        server.engine.set_pressure(Pressure::Paused);
        let mut client = Node::client("client", &at);
        until_ready(&mut [&mut server, &mut client], 1);
        client.send("early");
        server.engine.drain_registration(&Registration::Server(channel()), None).unwrap();
        pass_all(&mut [&mut server, &mut client], pause, ms(500));
        server.events();
        server.engine.set_pressure(Pressure::Running);
        pass_all(&mut [&mut server], s(2), ms(500));
        pass_all(&mut [&mut client, &mut server], s(1), ms(500));
        assert_drained_after(1, &server.events());
    }
}

/// The pause has held one message. Others may still be on their way when it ends.
#[test]
fn the_end_of_a_pause_gives_a_peer_without_flow_control_its_time_again() {
    let (mut server, at) = Node::server("server");
    let mut client = Raw::join("client", &at, &mut server);
    wakeful_testkit::wait_until("a probe", || client.answer() > 0);
    server.engine.set_pressure(Pressure::Paused);
    client.message("held");
    server.engine.drain_registration(&Registration::Server(channel()), None).unwrap();
    pass_all(&mut [&mut server], s(3), ms(100));
    server.events();
    server.engine.set_pressure(Pressure::Running);
    pass_all(&mut [&mut server], ms(1_500), ms(100));
    client.message("behind");
    pass_all(&mut [&mut server], s(1), ms(100));
    assert_drained_after(2, &server.events());
}

/// On libzmq the other client fills their socket. Recurring pauses would otherwise keep a drain without a bound.
#[test]
fn a_pause_that_has_held_nothing_of_a_peer_gives_it_no_further_time() {
    let mut server = Node::of(transport::engine(Config { pause_records_max: 64, ..seeded() }));
    let at = server.serve(Server::new(channel(), rid("server"), any()));
    let [idle, other] = ["idle", "other"].map(|name| Raw::join(name, &at, &mut server));
    server.engine.set_pressure(Pressure::Paused);
    (0..100).for_each(|_| other.message("held"));
    server.engine.drain_registration(&Registration::Server(channel()), None).unwrap();
    pass_all(&mut [&mut server], s(3), ms(100));
    server.engine.set_pressure(Pressure::Running);
    pass_all(&mut [&mut server], s(1), ms(100));
    idle.message("late");
    pass_all(&mut [&mut server], ms(100), ms(100));
    let messages = count(&server.events(), |event| matches!(event, OwnedEvent::Message { .. }));
    assert_eq!((messages, server.engine.snapshot().counters.work_refused), (100, 1));
}

/// Each turn reads one share, so the verdict comes before the end of the backlog.
#[test]
fn a_drain_is_not_complete_if_a_verdict_has_left_messages_unread() {
    let (mut server, at) = Node::server("server");
    let client = Raw::join("client", &at, &mut server);
    (0..2_000).for_each(|_| client.message("early"));
    server.engine.drain_registration(&Registration::Server(channel()), None).unwrap();
    for _ in 0..20 {
        arrive();
        let _ = server.pass(s(1));
    }
    pass_all(&mut [&mut server], s(1), ms(100));
    let events = server.events();
    assert!(count(&events, |event| matches!(event, OwnedEvent::Message { .. })) < 2_000);
    let last = events.last();
    assert!(matches!(last, Some(OwnedEvent::Drained { is_complete: false, .. })), "{last:?}");
}

/// The host takes one message in each turn, so most still wait at their sender when its 2 s are over.
#[test]
fn a_drain_takes_the_messages_that_a_full_socket_has_kept_at_a_client_without_credit() {
    let (mut server, mut client) = pair_with(Node::without_credit());
    let large = vec![7; 200_000];
    let sent = (0..80).take_while(|_| client.engine.send(&channel(), &[&large]).is_ok()).count();
    server.engine.drain_registration(&Registration::Server(channel()), None).unwrap();
    let (mut got, mut drained) = (0, None);
    for _ in 0..140 {
        let _ = client.turn();
        arrive();
        server.now += ms(100);
        let mut slow = host_fn(|event, _| match event {
            Event::Message { .. } => {
                got += 1;
                spend(ms(3));
            }
            Event::Drained { is_complete, .. } => drained = Some((got, is_complete)),
            _ => {}
        });
        let _ = server.engine.turn_at(server.now, &mut slow);
    }
    assert!(sent > 40, "{sent}");
    assert_eq!(drained, Some((sent, true)));
}

#[test]
fn a_blocked_server_gets_writable_when_its_host_drains_behind_its_registration() {
    let (mut server, _client) = pair_with(Node::new());
    let to = Target::Peer(server.engine.snapshot().connections[0].peer.connection());
    assert!((0..100_000).any(|_| server.engine.send(to, &[&[7; 1_000]]) == Err(SendError::WouldBlock)));
    server.engine.drain_registration(&Registration::Server(channel()), None).unwrap();
    let writable = |server: &mut Node| {
        pass_all(&mut [&mut *server], ms(100), ms(50));
        count(&server.events(), |event| matches!(event, OwnedEvent::Writable { .. }))
    };
    writable(&mut server);
    assert!((0..100_000).any(|_| server.engine.send(to, &[&[7; 1_000]]) == Err(SendError::WouldBlock)));
    assert_eq!(writable(&mut server), 0);
    server.engine.drain(None).unwrap();
    assert_eq!(writable(&mut server), 1);
    assert_eq!(server.engine.send(to, &[b"late"]), Err(SendError::ShuttingDown));
}

/// The client has not read the notice, and its socket just happens to be empty at the deadline.
#[test]
fn a_drain_is_not_complete_at_its_deadline_while_a_peer_without_credit_keeps_sending() {
    let (raw, mut node) = Raw::ready_client("raw");
    node.engine.drain_registration(&Registration::Server(channel()), node.now + s(1)).unwrap();
    for _ in 0..12 {
        raw.message("early");
        pass_all(&mut [&mut node], ms(100), ms(50));
    }
    let events = node.events();
    let messages = count(&events, |event| matches!(event, OwnedEvent::Message { .. }));
    let incomplete = count(&events, |event| matches!(event, OwnedEvent::Drained { is_complete: false, .. }));
    assert_eq!((messages, incomplete), (12, 1));
}
