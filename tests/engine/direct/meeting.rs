//! The direct transport beside libzmq, and beside peers that use what else ZMTP allows.

use wakeful::{
    Client, Endpoint, Engine, Failure, KeyPair, LostReason, OwnedEvent, Publisher, RegisterError, Secret,
    Server, Silence, Subscriber, Transport,
};
use wakeful_testkit::fanout::{published, ticks};
use wakeful_testkit::mesh::listening;
use wakeful_testkit::raw::{ADMIT, channel_send, probe};
use wakeful_testkit::steps::{losses, texts};
use wakeful_testkit::stream::{self, ALL, assert_no_loss, run};
use wakeful_testkit::zmtp::{greeting, ready, record};
use wakeful_testkit::{CHANNEL, Config, Node, any, arrive, channel, ms, rid, s, seeded, transport, until};

use super::{Wire, hello, node_with, server};

const PAIRS: [[Transport; 2]; 3] =
    [[Transport::Direct; 2], [Transport::Direct, Transport::Libzmq], [Transport::Libzmq, Transport::Direct]];
const PING: &[u8] = b"\x04\x0a\x04PING\0\0abc";

fn engine(transport: Transport) -> Engine {
    transport::builder_on(transport, Config::default()).build().unwrap()
}

/// The sizes lie around the short header, the copied frame, a pack, a read buffer and a window.
#[test]
fn records_of_every_size_pass_between_any_two_transports_in_both_topologies_over_tcp_and_ipc() {
    for (way, [listens, dials]) in stream::ALL.into_iter().flat_map(|way| PAIRS.map(|pair| (way, pair))) {
        let (receiver, at) = way.end(engine(listens)).listening();
        let mut ends = stream::ready([receiver, way.end(engine(dials)).dialling(&[at])]);
        for bytes in [8, 232, 256, 2024, 2056, 25_000, 70_000, 270_000, 1_100_000] {
            let total = ends[1].sent + 4;
            ends[1].ask(1);
            stream::run(&mut ends, |[receiver, sender]| {
                sender.fill(total, bytes);
                receiver.answer(bytes);
                (receiver.host.messages, sender.host.replies) == (total, total / 4)
            });
        }
        assert_no_loss(&ends);
    }
}

#[test]
fn published_records_pass_between_any_two_transports_in_both_kinds_with_and_without_a_secret() {
    let secret = Secret::new("right").unwrap();
    for (pair, kind) in PAIRS.into_iter().flat_map(|pair| (0..4).map(move |kind| (pair, kind))) {
        let [mut source, mut sink] = pair.map(|transport| Node::of(engine(transport)));
        let (mut publisher, mut subscriber) =
            (Publisher::new(ticks(), any()), Subscriber::new(ticks()).filter(b"t"));
        if kind & 1 == 1 {
            (publisher, subscriber) = (publisher.numbered(), subscriber.numbered());
        }
        if kind & 2 == 2 {
            (publisher, subscriber) = (publisher.secret(secret.clone()), subscriber.secret(secret.clone()));
        }
        let at = Endpoint::try_from(&source.engine.bind_publisher(publisher).unwrap()).unwrap();
        sink.engine.subscribe(subscriber.publisher(at)).unwrap();
        until(&mut [&mut source, &mut sink], "a first record", |nodes| {
            nodes[0].engine.publish(&ticks(), b"t", &[]).unwrap();
            !published(&nodes[1].events()).is_empty()
        });
        let sent = [0, 255, 256, 300_000].map(|bytes| vec![b"t1".to_vec(), vec![7; bytes], b"last".to_vec()]);
        for record in &sent {
            source.engine.publish(&ticks(), b"unwanted", &[]).unwrap();
            source.engine.publish(&ticks(), &record[0], &[&record[1], &record[2]]).unwrap();
        }
        let mut came = Vec::new();
        until(&mut [&mut source, &mut sink], "all records", |nodes| {
            came.extend(published(&nodes[1].events()).into_iter().map(|it| it.1).filter(|it| it[0] != b"t"));
            came.len() >= sent.len()
        });
        assert!(came == sent, "{pair:?}, kind {kind}");
    }
}

#[test]
fn keys_are_refused_with_an_error_that_names_the_remedy() {
    let keys = KeyPair {
        public: wakeful::PublicKey::from_bytes([1; 32]),
        secret: wakeful::SecretKey::from_bytes([2; 32]),
    };
    let plain: Endpoint = "tcp://127.0.0.1:1".parse().unwrap();
    let keyed = plain.clone().with_key(keys.public);
    let mut engine = node_with(seeded()).into_engine();
    let refusals = [
        engine.serve(Server::new(channel(), rid("a"), any()).keys(keys.clone())).err(),
        engine.bind_publisher(Publisher::new(ticks(), any()).keys(keys.clone())).err(),
        engine.join(listening("a").keys(keys)).err(),
        engine.subscribe(Subscriber::new(ticks()).filters_later().publisher(keyed.clone())).err(),
        engine.connect(Client::new(channel(), rid("a")).server(keyed.clone())).err(),
        engine
            .connect(Client::new(channel(), rid("a")).server(plain))
            .and_then(|()| engine.set_server_endpoints(&channel(), &[keyed]))
            .err(),
    ];
    assert_eq!(refusals, [const { Some(RegisterError::KeysNeedLibzmq) }; 6]);
    assert!(RegisterError::KeysNeedLibzmq.to_string().contains("Transport::Libzmq"));
}

#[test]
fn a_peer_whose_bytes_arrive_one_by_one_is_understood() {
    let (mut node, at) = server();
    let mut wire = Wire::connect(&at);
    let message = record(&[&channel_send(CHANNEL), b"word"]);
    for byte in
        [greeting(), ready("DEALER", b"me"), hello("peer"), record(&[&probe(1)]), PING.into(), message]
            .concat()
    {
        wire.write(&mut node, &[byte]);
        arrive();
        let _ = node.turn();
    }
    wire.pass_handshake(&mut node);
    wire.await_command(&mut node, ADMIT);
    until(&mut [&mut node], "the message", |nodes| texts(&nodes[0].inbox.events) == ["word"]);
}

#[test]
fn a_ping_gets_its_pong_before_the_hello_and_between_the_frames_of_a_record() {
    let (mut node, at) = server();
    let mut early = Wire::met(&mut node, &at, "DEALER");
    early.write(&mut node, PING);
    assert_eq!(early.next(&mut node), [b"\x04PONGabc"]);

    let mut wire = Wire::ready(&mut node, &at, "peer");
    let head = channel_send(CHANNEL);
    wire.write(
        &mut node,
        &[&[1, head.len() as u8][..], &head, PING, b"\x01\x01a", PING, b"\0\x01b"].concat(),
    );
    until(&mut [&mut node], "the message", |nodes| {
        let is_whole =
            |event: &OwnedEvent| matches!(event, OwnedEvent::Message { parts, .. } if *parts == [b"a", b"b"]);
        nodes[0].events().iter().any(is_whole)
    });
    wire.write(&mut node, &record(&[&probe(2)]));
    let answers = std::iter::repeat_with(|| wire.next(&mut node).remove(0));
    let before_the_ack = answers.take_while(|it| *it != wakeful_testkit::raw::ack(2));
    assert_eq!(before_the_ack.filter(|it| it == b"\x04PONGabc").count(), 2);
}

#[test]
fn pings_are_no_evidence_and_reach_no_host() {
    let (mut node, at) = server();
    let mut wire = Wire::ready(&mut node, &at, "peer");
    node.events();
    for _ in 0..14 {
        wire.write(&mut node, PING);
        while wire.next(&mut node) != [b"\x04PONGabc"] {}
        assert_eq!(node.pass(s(1)).records, 0);
    }
    for _ in 0..3 {
        let _ = node.pass(ms(500));
    }
    assert_eq!(losses(&mut node), [LostReason::Silence(Silence::NoAnswer)]);
}

#[test]
fn a_flood_of_pings_gets_a_small_part_of_each_turn() {
    let (mut node, at) = server();
    let mut wire = Wire::ready(&mut node, &at, "peer");
    wire.write(&mut node, &PING.repeat(2000));
    arrive();
    assert!(node.turn().work_left);
    let pongs = wire.read().messages(usize::MAX).iter().filter(|it| it[0] == b"\x04PONGabc").count();
    assert!(pongs <= 17, "{pongs}");
    wire.sync(&mut node);
}

#[test]
fn a_libzmq_peer_with_heartbeats_stays_connected() {
    let (mut node, at) = server();
    node.inbox.echo = true;
    let dealer = wakeful_testkit::context().socket(zmq::DEALER).unwrap();
    dealer.set_linger(0).unwrap();
    dealer.set_heartbeat_ivl(1).unwrap();
    dealer.set_heartbeat_timeout(30_000).unwrap();
    dealer.connect(at.as_str()).unwrap();
    dealer.send(&hello("peer")[9..], 0).unwrap();
    dealer.send(probe(1), 0).unwrap();
    // Such a record takes several of its intervals, so PINGs get between the frames.
    let request =
        [vec![wakeful_testkit::raw::channel_request(1, CHANNEL)], vec![vec![7; 100_000]; 200]].concat();
    dealer.send_multipart(&request, 0).unwrap();
    until(&mut [&mut node], "the echo", |_| {
        wakeful_testkit::raw::receive(&dealer).is_some_and(|reply| reply[1..] == request[1..])
    });
    assert_eq!(losses(&mut node), []);
}

#[test]
fn peers_that_claim_the_same_identity_are_connections_of_their_own() {
    let (mut node, at) = server();
    let mut twins = ["first", "second"].map(|name| {
        let mut wire = Wire::connect(&at);
        wire.write(&mut node, &[greeting(), ready("DEALER", &[b'x'; 1000]), hello(name)].concat());
        wire.pass_handshake(&mut node);
        wire
    });
    for twin in &mut twins {
        twin.await_command(&mut node, ADMIT);
        twin.sync(&mut node);
    }
    assert_eq!(node.ready_peers(), 2);
}

#[test]
fn a_wrong_or_missing_secret_gives_the_same_failure_between_any_two_transports() {
    let [right, wrong] = ["right", "wrong"].map(|text| Secret::new(text).ok());
    let cases = [
        (&right, &wrong, Failure::SecretRefused),
        (&right, &None, Failure::KeysWanted),
        (&None, &right, Failure::NoSecret),
    ];
    for (pair, (wanted, shown, why)) in PAIRS.into_iter().flat_map(|pair| cases.map(|case| (pair, case))) {
        let [mut server, mut client] = pair.map(|transport| Node::of(engine(transport)));
        let at = server
            .serve(wanted.iter().cloned().fold(Server::new(channel(), rid("server"), any()), Server::secret));
        let dialler =
            shown.iter().cloned().fold(Client::new(channel(), rid("client")).server(at), Client::secret);
        client.engine.connect(dialler).unwrap();
        until(&mut [&mut server, &mut client], "the failure", |nodes| !nodes[1].inbox.events.is_empty());
        let events = client.events();
        assert!(
            matches!(events[..], [OwnedEvent::Failed { failure, .. }] if failure == why),
            "{pair:?}: {events:?}"
        );
    }
}

/// Linux's default buffer would take 208 KiB.
#[test]
fn a_unix_socket_takes_more_than_its_default_between_two_turns() {
    transport::without_strict_budget("one call writes the whole record");
    transport::pin(Transport::Direct);
    let mut ends = ALL[2].pair();
    run(&mut ends, |[receiver, sender]| {
        sender.fill(8, 1 << 20);
        receiver.host.messages == 8 && sender.status().flow.send_window >= 1 << 20
    });
    ends[1].send(300_000).unwrap();
    run(&mut ends[..1], |ends| ends[0].host.messages == 9);
}
