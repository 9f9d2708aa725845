//! A wait that polls before it sleeps, and one that must not.

use std::thread;
use std::time::Instant;

use wakeful::internal::OfferFlowControl;
use wakeful::{Event, Server, Transport, host_fn};
use wakeful_testkit::stream::{TCP, ready, run};
use wakeful_testkit::transport;
use wakeful_testkit::{Config, Node, any, arrive, channel, ms, rid, until, until_ready, wait_until};

#[test]
fn a_wait_that_spins_sees_input_and_the_spin_has_a_limit() {
    let (way, spin) = (TCP[0], ms(5));
    let engine = transport::builder(Config::default()).spin_time_max(spin).build().unwrap();
    let (receiver, at) = way.end(engine).listening();
    let mut ends = ready([receiver, way.sender(&[at])]);
    ends[1].send(64).unwrap();
    run(&mut ends, |[receiver, _]| receiver.host.messages == 1);
    ends[0].engine.wait(Some(2 * spin)).unwrap();
    assert!(transport::builder(Config::default()).spin_time_max(21 * spin).build().is_err());
}

#[test]
fn a_spin_that_reads_its_usual_peer_misses_no_record_no_other_peer_and_no_end() {
    transport::pin(Transport::Direct);
    let mut server = Node::of(transport::builder(Config::default()).spin_time_max(ms(100)).build().unwrap());
    let at = server.serve(Server::new(channel(), rid("server"), any()));
    let [mut usual, mut other] = ["usual", "other"].map(|name| Node::new().dialling(name, &at));
    until(&mut [&mut server, &mut usual, &mut other], "both clients", |nodes| {
        nodes.iter().map(|node| node.ready_peers()).eq([2, 1, 1])
    });
    let sizes = || (0..60).map(|number| [1, 300, 70_000][number % 7 % 3]);
    let clients = thread::spawn(move || {
        for (number, bytes) in sizes().enumerate() {
            let client = if number % 10 == 9 { &mut other } else { &mut usual };
            client.engine.request(&channel(), &[&vec![number as u8; bytes]], ms(60_000)).unwrap();
            let mut is_answered = false;
            wait_until("the reply", || {
                let _ = client
                    .engine
                    .turn(&mut host_fn(|event, _| is_answered |= matches!(event, Event::Completed { .. })));
                is_answered
            });
        }
    });
    let (mut asked, mut lost) = (Vec::new(), 0);
    wait_until("both ends", || {
        server.engine.wait(Some(ms(100))).unwrap();
        let _ = server.engine.turn(&mut host_fn(|event, outbox| match event {
            Event::Request { parts, token, .. } => {
                asked.push(parts.get(0).unwrap().to_vec());
                outbox.reply(token, &[]).unwrap();
            }
            Event::Lost { .. } => lost += 1,
            _ => {}
        }));
        lost == 2
    });
    clients.join().unwrap();
    assert!(asked.into_iter().eq(sizes().enumerate().map(|(number, bytes)| vec![number as u8; bytes])));
}

#[test]
fn a_gap_after_a_spin_loses_no_record_of_a_sender_without_credit_that_has_closed() {
    transport::without_deferred_flush("a call of another thread ends the spin");
    // The requests of a caller that is gone must reach the handler.
    transport::pin(Transport::Direct);
    // The spin finds the first record by its poll or by its own read, as chance has it.
    for _ in 0..4 {
        let mut server =
            Node::of(transport::builder(Config::default()).spin_time_max(ms(100)).build().unwrap());
        let at = server.serve(Server::new(channel(), rid("server"), any()).shed_load(false));
        let without_credit = transport::builder(Config::default()).flow_control(false);
        let mut client = Node::of(without_credit.build().unwrap()).dialling("client", &at);
        until_ready(&mut [&mut server, &mut client], 1);
        let ask = |client: &mut Node, bytes: usize| {
            client.engine.request(&channel(), &[&vec![0; bytes]], ms(60_000)).unwrap();
        };
        let (mut asked, mut ended) = (0, None);
        let mut turn = |server: &mut Node| {
            let mut host = host_fn(|event, outbox| match event {
                Event::Request { token, .. } => (asked, _) = (asked + 1, outbox.reply(token, &[])),
                Event::Lost { .. } => ended = Some(asked),
                _ => {}
            });
            let _ = server.engine.turn_at(server.now, &mut host);
            ended
        };
        for _ in 0..3 {
            ask(&mut client, 1);
            arrive();
            turn(&mut server);
        }
        thread::scope(|scope| {
            scope.spawn(|| (thread::sleep(ms(2)), ask(&mut client, 1)));
            server.engine.wait(Some(ms(100))).unwrap();
        });
        (0..90).for_each(|_| ask(&mut client, 10_000));
        drop(client);
        server.now += ms(300);
        wait_until("the end", || turn(&mut server).is_some());
        assert_eq!(ended, Some(94));
    }
}

#[test]
fn after_a_stop_the_turn_that_follows_a_wait_closes_the_overdue_socket() {
    transport::pin(Transport::Direct);
    let (mut server, at) = Node::server("server");
    let mut client = Node::new().dialling("client", &at);
    until_ready(&mut [&mut server, &mut client], 1);
    // The client stands still, so it never closes its end.
    server.engine.stop(&mut server.inbox);
    assert!(server.engine.sockets().open > 0);
    let mut early_wakeups = 0;
    wait_until("the last close", || {
        let begun = Instant::now();
        server.engine.wait(Some(ms(3))).unwrap();
        early_wakeups += usize::from(begun.elapsed() < ms(1));
        let _ = server.engine.turn(&mut server.inbox);
        server.engine.sockets().open == 0
    });
    assert!(early_wakeups < 10, "{early_wakeups}");
}
