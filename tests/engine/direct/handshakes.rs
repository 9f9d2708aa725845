//! The bounds on handshakes: in bytes, in watched time and in number.

use std::time::Duration;

use wakeful::{Client, Event, Secret, Server, Transport, host_fn};
use wakeful_testkit::mesh::listening;
use wakeful_testkit::raw::{ADMIT, HELLO, channel_send, head, says};
use wakeful_testkit::zmtp::{greeting, large, ready, record};
use wakeful_testkit::{
    CHANNEL, Config, Node, any, arrive, channel, clock, ms, pass_all, rid, s, seeded, settle, spend, tls,
    transport, until, until_ready,
};

use super::{Wire, hello, node_with, server};

fn silent(node: &Node) -> usize {
    node.engine.snapshot().silent
}

#[test]
fn a_command_of_a_handshake_has_at_most_4_kib_and_no_message_comes_before_its_end() {
    let (mut node, at) = server();
    let mut largest = Wire::connect(&at);
    largest.write(&mut node, &[greeting(), ready("DEALER", &[0; 4096 - 41]), hello("peer")].concat());
    largest.pass_handshake(&mut node);
    largest.await_command(&mut node, ADMIT);
    for (count, wrong) in (1..).zip([large(4, 4097), b"\x01\0".to_vec(), b"\x04\x07\x04PING\0\0".to_vec()]) {
        let mut wire = Wire::connect(&at);
        wire.write(&mut node, &[greeting(), wrong].concat());
        wire.await_end(&mut node);
        assert_eq!(node.engine.snapshot().counters.failed_handshakes, count);
    }
}

#[test]
fn a_connection_without_a_whole_first_record_is_closed_after_20_s_of_watched_time() {
    let (mut node, at) = server();
    let shaken = [greeting(), ready("DEALER", b"")].concat();
    let said =
        [Vec::new(), greeting(), shaken.clone(), [shaken, large(0, 500_000), vec![0; 20_000]].concat()];
    let mut wires = said.map(|bytes| {
        let mut wire = Wire::connect(&at);
        wire.write(&mut node, &bytes);
        wire
    });
    until(&mut [&mut node], "all are accepted", |nodes| {
        silent(nodes[0]) == 4 && nodes[0].engine.snapshot().unadmitted == 1
    });
    // A stall counts as one second.
    let _ = node.pass(s(600));
    let since = node.now;
    while silent(&node) > 0 {
        assert!(wires.iter_mut().all(|wire| !wire.read().has_ended));
        node.now = node.engine.next_due().unwrap().at.max(node.now);
        let _ = node.turn();
    }
    assert_eq!(node.now - since, s(19));
    for wire in &mut wires {
        wire.await_end(&mut node);
    }
    let snapshot = node.engine.snapshot();
    assert_eq!((snapshot.unadmitted, snapshot.counters.failed_handshakes), (0, 2));
}

#[test]
fn a_hello_that_has_arrived_is_read_before_its_time_is_over() {
    let (mut node, at) = server();
    let mut wire = Wire::met(&mut node, &at, "DEALER");
    for _ in 0..19 {
        let _ = node.pass(s(1));
    }
    wire.write(&mut node, &hello("peer"));
    arrive();
    let _ = node.pass(s(1));
    wire.await_command(&mut node, ADMIT);
    wire.sync(&mut node);
}

#[test]
#[ignore = "needs 2,200 file descriptors"]
fn a_listener_has_1024_handshakes_at_once_and_the_oldest_gives_way_after_a_second() {
    let (mut node, at) = server();
    let mut strangers: Vec<Wire> = (0..1024).map(|_| Wire::connect(&at)).collect();
    until(&mut [&mut node], "all are accepted", |nodes| silent(nodes[0]) == 1024);
    let mut client = node_with(seeded()).dialling("client", &at);
    let _ = client.turn();
    arrive();
    assert!(!node.pass(ms(999)).work_left, "the listener rests");
    assert_eq!(node.engine.snapshot().counters.failed_handshakes, 0);
    node.now += ms(1);
    until_ready(&mut [&mut node, &mut client], 1);
    strangers[0].await_end(&mut node);
    let counters = node.engine.snapshot().counters;
    assert_eq!((silent(&node), counters.failed_handshakes, counters.evictions), (1023, 1, 1));
}

#[test]
#[ignore = "needs 2,200 file descriptors"]
fn bytes_that_complete_no_step_of_a_handshake_keep_no_place() {
    let (mut node, at) = server();
    let shaken = [greeting(), ready("DEALER", b"")].concat();
    // The first stops in its greeting, the second sends PINGs, and the third stops in a large first record.
    let begun =
        [greeting()[..20].to_vec(), shaken.clone(), [shaken, large(0, 500_000), vec![0; 9_000]].concat()];
    let mut slow = begun.map(|bytes| {
        let mut wire = Wire::connect(&at);
        wire.write(&mut node, &bytes);
        wire
    });
    settle(&mut [&mut node]);
    let _ = node.pass(ms(500));
    let _others: Vec<Wire> = (0..1024).map(|_| Wire::connect(&at)).collect();
    settle(&mut [&mut node]);
    for (wire, bytes) in slow.iter_mut().zip([&[0][..], b"\x04\x07\x04PING\0\0", &[0]]) {
        wire.write(&mut node, bytes);
    }
    arrive();
    node.now += ms(500);
    for wire in &mut slow {
        wire.await_end(&mut node);
    }
    assert_eq!(node.engine.snapshot().counters.evictions, 3);
}

#[test]
#[ignore = "needs 2,200 file descriptors"]
fn the_first_byte_for_a_listener_with_a_secret_is_a_step_and_keeps_the_place_for_a_second() {
    let mut node = node_with(seeded());
    let at = node.serve(Server::new(channel(), rid("server"), any()).secret(Secret::new("right").unwrap()));
    let mut wires: Vec<Wire> = (0..1025).map(|_| Wire::connect(&at)).collect();
    until(&mut [&mut node], "all places are taken", |nodes| silent(nodes[0]) == 1024);
    node.now += ms(900);
    for wire in &mut wires {
        wire.write(&mut node, &greeting()[..1]);
    }
    for (time, evictions) in [(0, 0), (999, 0), (1, 1)] {
        node.now += ms(time);
        settle(&mut [&mut node]);
        assert_eq!(node.engine.snapshot().counters.evictions, evictions);
    }
}

/// Short turns need many polls to learn of a crowd's input, which they get in the order of its arrival.
#[test]
#[ignore = "needs 1,300 file descriptors"]
fn a_hello_that_no_poll_has_reported_yet_prevents_the_time_out() {
    const CROWD: usize = 600;
    let short = Duration::from_micros(100);
    let config = Config { share_time_max: short, receiving_time_max: short, ..seeded() };
    let builder = transport::builder_on(Transport::Direct, config).strict_budget(true);
    let mut node = Node::of(builder.build().unwrap());
    let at = node.serve(Server::new(channel(), rid("server"), any()));
    let mut wires: Vec<Wire> = (0..CROWD).map(|_| Wire::connect(&at)).collect();
    until(&mut [&mut node], "all are accepted", |nodes| silent(nodes[0]) == CROWD);
    pass_all(&mut [&mut node], s(19), s(1));
    for (number, wire) in wires.iter_mut().enumerate().rev() {
        wire.write(&mut node, &[greeting(), ready("DEALER", b""), hello(&number.to_string())].concat());
    }
    arrive();
    pass_all(&mut [&mut node], s(1), s(1));
    assert_eq!((silent(&node), node.engine.snapshot().counters.failed_handshakes), (0, 0));
}

/// Returns the hello of a mesh node with 1,000 channels, which is more than TCP's first window.
fn large_hello() -> Vec<u8> {
    let mut admission = says("peer");
    admission.channels = (0..1_000).map(|number| (format!("channel-{number:012}"), 1)).collect();
    record(&[&head(HELLO, &admission.bytes())])
}

#[test]
fn the_rest_of_a_large_hello_that_has_arrived_is_read_before_its_time_is_over() {
    transport::pin(Transport::Direct);
    let (mut node, at) = Node::listens(listening("node"));
    let (mut wire, hello) = (Wire::met(&mut node, &at, "DEALER"), large_hello());
    wire.write(&mut node, &hello[..14_000]);
    settle(&mut [&mut node]);
    pass_all(&mut [&mut node], s(19), s(1));
    wire.write(&mut node, &hello[14_000..]);
    arrive();
    let _ = node.pass(s(1));
    wire.await_command(&mut node, ADMIT);
}

/// Lets the oldest dialler of a full listener complete its hello, and returns the evictions. The input of the others arrives
/// first, and a strict budget lets the listener accept before it has polled them all.
fn evictions_after(begun: &[u8], rest: &[u8]) -> u64 {
    let short = Duration::from_micros(100);
    let config = Config { share_time_max: short, receiving_time_max: short, ..seeded() };
    let builder = transport::builder_on(Transport::Direct, config).strict_budget(true);
    let mut node = Node::of(builder.build().unwrap());
    let at = node.serve(Server::new(channel(), rid("server"), any()));
    let mut wire = Wire::met(&mut node, &at, "DEALER");
    wire.write(&mut node, begun);
    settle(&mut [&mut node]);
    let _ = node.pass(ms(1));
    let mut others: Vec<Wire> = (0..1024).map(|_| Wire::connect(&at)).collect();
    until(&mut [&mut node], "all places are taken", |nodes| silent(nodes[0]) == 1024);
    settle(&mut [&mut node]);
    for other in &mut others[..1023] {
        other.write(&mut node, &[greeting(), ready("DEALER", b"")].concat());
    }
    wire.write(&mut node, rest);
    arrive();
    node.now += ms(999);
    while node.turn().work_left {}
    node.engine.snapshot().counters.evictions
}

#[test]
#[ignore = "needs 2,200 file descriptors"]
fn a_dialler_whose_hello_no_poll_has_reported_yet_does_not_give_way() {
    assert_eq!(evictions_after(&[], &hello("peer")), 0);
}

#[test]
#[ignore = "needs 2,200 file descriptors"]
fn a_dialler_whose_large_hello_has_arrived_does_not_give_way() {
    let hello = large_hello();
    assert_eq!(evictions_after(&hello[..14_000], &hello[14_000..]), 0);
}

/// The listener greets the crowd behind a slow handler, and its next turn follows at once.
#[test]
#[ignore = "needs 2,300 file descriptors"]
fn the_time_of_a_slow_handler_does_not_count_against_the_diallers_that_are_accepted_after_it() {
    let (mut node, at) = server();
    let mut busy = Wire::ready(&mut node, &at, "busy");
    busy.write(&mut node, &record(&[&channel_send(CHANNEL), b"slow"]).repeat(4));
    arrive();
    let mut slow = host_fn(|event, _| {
        if matches!(event, Event::Message { .. }) {
            spend(s(1));
        }
    });
    // From here on, the host follows the engine's clock.
    spend(node.now - clock::now());
    for _ in 0..3 {
        let _ = node.engine.turn(&mut slow);
    }
    let _crowd: Vec<Wire> = (0..1_100).map(|_| Wire::connect(&at)).collect();
    let _ = node.engine.turn(&mut slow);
    let (greeted, accepted) = (clock::now(), silent(&node));
    while node.engine.turn(&mut node.inbox).work_left && clock::now() - greeted < ms(500) {}
    let evictions = node.engine.snapshot().counters.evictions;
    assert_eq!(evictions, 0, "{accepted} were accepted {:?} ago", clock::now() - greeted);
}

/// The crowd turns between any two turns of the server, which are a second apart. The server's budget cuts its turns short, so
/// it may accept before it has polled the whole crowd.
#[test]
#[ignore = "needs 2,600 file descriptors"]
fn no_dialler_of_a_crowd_gives_way_while_the_next_step_is_the_listeners() {
    const CROWD: usize = 1_250;
    let authority = tls::Authority::new("authority");
    for guard in ["none", "secret", "tls"] {
        let secret = Secret::new("right").ok().filter(|_| guard == "secret");
        let usual = Config { receiving_time_max: Config::default().receiving_time_max, ..seeded() };
        let [mut server, mut crowd] = [usual, seeded()].map(|config| {
            let builder = transport::builder_on(Transport::Direct, config).connections_max(2 * CROWD as u32);
            Node::of(
                if guard == "tls" { builder.tls(authority.member("127.0.0.1")) } else { builder }
                    .build()
                    .unwrap(),
            )
        });
        let end = Server::new(channel(), rid("server"), any());
        let at = server.serve(secret.iter().cloned().fold(end, Server::secret));
        for number in 0..CROWD {
            // A hello for another channel is refused, which is its whole handshake.
            let client = Client::new(number.to_string().parse().unwrap(), rid("client")).server(at.clone());
            crowd.engine.connect(secret.iter().cloned().fold(client, Client::secret)).unwrap();
        }
        for _ in 0..15 {
            settle(&mut [&mut crowd]);
            let _ = server.pass(s(1));
        }
        until(&mut [&mut server, &mut crowd], guard, |nodes| {
            let counters = nodes[0].engine.snapshot().counters;
            assert_eq!((counters.evictions, counters.failed_handshakes), (0, 0), "{guard}");
            counters.refused == CROWD as u64
        });
    }
}

/// Each end turns once in a step, as a host with a fixed step does. A client with a head start has sent its first bytes before
/// the server accepts.
#[test]
fn two_engines_are_ready_after_a_few_steps_with_and_without_a_secret() {
    let right = Secret::new("right").ok();
    for (secret, has_head_start, steps_max) in
        [(None, true, 3), (None, false, 4), (right.clone(), true, 5), (right, false, 7)]
    {
        let [mut server, mut client] = [(); 2].map(|()| node_with(seeded()));
        let at = server
            .serve(secret.iter().cloned().fold(Server::new(channel(), rid("server"), any()), Server::secret));
        client
            .engine
            .connect(
                secret.into_iter().fold(Client::new(channel(), rid("client")).server(at), Client::secret),
            )
            .unwrap();
        if has_head_start {
            settle(&mut [&mut client]);
        }
        let mut steps = 0;
        while server.ready_peers() == 0 {
            for node in [&mut server, &mut client] {
                arrive();
                let _ = node.turn();
            }
            steps += 1;
            assert!(steps <= steps_max, "{steps_max} steps");
        }
    }
}

#[test]
fn a_first_record_larger_than_any_hello_is_refused_by_its_length() {
    let (mut node, at) = super::server();
    let mut wire = Wire::met(&mut node, &at, "DEALER");
    wire.write(&mut node, &[&[2][..], &(3_u64 << 20).to_be_bytes(), &[0; 64]].concat());
    wire.await_end(&mut node);
    assert_eq!(node.events(), []);
}
