//! Each common mistake gets one warning with its remedy, and the corrected program gets none.

use std::time::Duration;

use log::{Level, LevelFilter};
use wakeful::{Client, DeclineReason, Pressure, Publisher, Server, Subscriber, Transport};
use wakeful_testkit::fanout::{Stage, TOPIC};
use wakeful_testkit::stream::{End, STEP, TCP, Way, pass, ready, run};
use wakeful_testkit::{
    Config, Node, any_path, channel, clock, ms, rid, s, settle, transport, until, until_ready,
};

use crate::logs::{read, texts};

/// Checks that the log has got exactly one hint with these words since the last call, or no hint at all.
#[track_caller]
fn assert_hint(words: Option<&str>) {
    match (words, &texts("wakeful::hint")[..]) {
        (None, []) => {}
        (Some(words), [(Level::Warn, text)]) if text.contains(words) => {}
        (_, hints) => panic!("expected {words:?}, got {hints:?}"),
    }
}

fn publisher() -> Publisher {
    Publisher::new(channel(), any_path())
}

fn subscriber() -> Subscriber {
    Subscriber::new(channel())
}

/// Returns a publisher on `source` and its ready subscriber.
fn fanout(mut source: Node, publisher: Publisher, subscriber: Subscriber) -> (Node, Node) {
    let at = source.engine.bind_publisher(publisher).unwrap();
    let mut sink = Node::new();
    sink.engine.subscribe(subscriber.publisher((&at).try_into().unwrap())).unwrap();
    until(&mut [&mut source, &mut sink], "the publisher", |nodes| {
        nodes[0].now += STEP;
        nodes[0].engine.send_beacon(&channel()).unwrap();
        !nodes[1].events().is_empty()
    });
    (source, sink)
}

#[test]
fn the_line_of_a_ready_publisher_says_if_the_subscriber_has_no_filter() {
    read(LevelFilter::Info);
    for (subscriber, lacks_filter) in
        [(subscriber().filters_later(), true), (subscriber().filter(b""), false)]
    {
        let ends = fanout(Node::new(), publisher(), subscriber);
        let (level, line) = texts("wakeful::connection").pop().unwrap();
        assert!(line.starts_with("Fanout orders: a publisher is ready"), "{line}");
        assert_eq!((level, line.contains("`filter`")), (Level::Info, lacks_filter));
        drop(ends);
    }
}

#[test]
fn a_drop_that_gives_up_its_last_records_says_how_many_were_left() {
    transport::pin(Transport::Direct);
    for (records, expected) in [(1, None), (3, Some("has ended before 3 queued messages"))] {
        let (mut source, _frozen) = fanout(Node::new(), publisher(), subscriber().filter(b""));
        read(LevelFilter::Warn);
        // A Unix socket takes less than one of the large records.
        let record = vec![0; if expected.is_some() { 5 << 20 } else { 100 }];
        (0..records).for_each(|_| source.engine.publish(&channel(), b"t", &[&record]).unwrap());
        drop(source.into_engine());
        match (expected, &texts("wakeful::host")[..]) {
            (None, []) => {}
            (Some(words), [(Level::Warn, text)]) if text.contains(words) => {}
            (_, lines) => panic!("expected {expected:?}, got {lines:?}"),
        }
    }
}

#[test]
fn a_publisher_is_told_once_of_drops_but_not_of_replaced_or_refused_records() {
    // On libzmq, a publisher knows of no drops, and a subscriber that stands still reads ahead.
    transport::pin(Transport::Direct);
    read(LevelFilter::Warn);
    for (publisher, may_drop, hint) in [
        (publisher(), true, Some("Fanout orders: records are dropped")),
        (publisher().keep_latest(), true, None),
        (publisher(), false, None),
    ] {
        let (mut source, _sink) =
            fanout(Node::new(), publisher.queue_bytes_max(8 << 20), subscriber().filter(b""));
        let part = vec![0; 1 << 20];
        for _ in 0..40 {
            if may_drop {
                source.engine.publish(&channel(), b"t", &[&part]).unwrap();
            } else {
                let _ = source.engine.try_publish(&channel(), b"t", &[&part]);
            }
        }
        let status = &source.engine.snapshot().subscribers[0];
        assert!(status.dropped > 0 || status.is_full);
        assert_hint(hint);
    }
}

/// Runs a receiver at 60 Hz while its sender floods it. `turn` is what the receiver does in each step.
fn flood(steps: u32, turn: fn(&mut End)) {
    let [mut receiver, mut sender] = TCP[0].pair();
    for _ in 0..steps {
        sender.fill(sender.sent + 200, 8);
        sender.engine.turn(&mut sender.host).polled().unwrap();
        wakeful_testkit::settle_by(|| false);
        clock::spend(STEP);
        turn(&mut receiver);
    }
}

#[test]
fn a_fixed_step_that_falls_behind_for_seconds_is_told_of_turn_for() {
    fn turn(end: &mut End) {
        end.engine.turn(&mut end.host).polled().unwrap();
    }
    read(LevelFilter::Warn);
    flood(150, turn);
    assert_hint(Some("call `turn_for`"));
    flood(150, |end| {
        end.engine.wait(Some(Duration::ZERO)).unwrap();
        turn(end);
    });
    assert_hint(Some("call `turn_for`"));
    flood(60, turn);
    flood(150, |end| end.engine.turn_for(ms(2), &mut end.host).polled().unwrap());
    flood(150, |end| {
        end.engine.wait(Some(ms(1))).unwrap();
        turn(end);
    });
    assert_hint(None);
}

/// Lets this many requests time out while the server holds their tokens.
fn let_time_out(ends: &mut [End; 2], count: usize) {
    ends[1].turn();
    for _ in 0..count {
        ends[1].request(1, ms(100)).unwrap();
    }
    run(ends, |ends| ends[0].host.tokens.len() == count);
    // Only the caller's time passes, so the server learns of the time-outs from the caller.
    pass(&mut ends[1..], ms(500));
    run(ends, |[server, _]| {
        server.host.tokens.iter().all(|token| server.engine.request_status(token).unwrap().is_expired())
    });
}

#[test]
fn a_server_that_keeps_replying_too_late_is_told_once_to_shed_load() {
    read(LevelFilter::Warn);
    for way in TCP {
        let mut ends = way.pair();
        let_time_out(&mut ends, 20);
        while let Some(token) = ends[0].host.tokens.pop() {
            ends[0].engine.decline(token, DeclineReason::DeadlineExceeded).unwrap();
        }
        // Hiccups, with timely replies between them.
        for _ in 0..2 {
            let_time_out(&mut ends, 20);
            ends[0].answer(1);
            ends[1].ask(80);
            run(&mut ends, |ends| ends[0].host.tokens.len() == 80);
            ends[0].answer(1);
            pass(&mut ends, s(2));
        }
        for (late_replies, hint) in [(5, None), (4, None), (1, Some("`shed_load`")), (20, None)] {
            pass(&mut ends, s(1));
            let_time_out(&mut ends, late_replies);
            ends[0].answer(1);
            assert_hint(hint);
        }
    }
}

#[test]
fn a_server_that_sheds_load_is_told_once_unless_it_has_chosen_the_limit() {
    read(LevelFilter::Warn);
    for wait_max in [None, Some(ms(100))] {
        let [mut near, mut far] = [(); 2].map(|()| Node::of(transport::direct().build().unwrap()));
        let server = Server::new(channel(), rid("server"), any_path());
        let at = far.engine.serve(wait_max.into_iter().fold(server, Server::request_wait_max)).unwrap();
        near.engine.connect(Client::new(channel(), rid("client")).server((&at).try_into().unwrap())).unwrap();
        until_ready(&mut [&mut near, &mut far], 1);
        for (shed, hint) in [(1, wait_max.is_none().then_some("requests are declined")), (2, None)] {
            far.engine.set_pressure(Pressure::Paused);
            near.engine.request(&channel(), &[b"?"], s(1)).unwrap();
            settle(&mut [&mut near, &mut far]);
            let _ = far.pass(ms(800));
            far.engine.set_pressure(Pressure::Running);
            settle(&mut [&mut far, &mut near]);
            assert_eq!(far.engine.snapshot().counters.requests_shed, shed);
            assert_hint(hint);
        }
    }
}

#[test]
fn one_caller_among_satisfied_ones_brings_the_hint_only_if_many_replies_are_late() {
    read(LevelFilter::Warn);
    for (timely_replies, hint) in [(40, None), (8, Some("`shed_load`"))] {
        let end = || TCP[0].end(transport::builder(Config::default()).build().unwrap());
        let (server, at) = end().listening();
        let client = || end().dialling(std::slice::from_ref(&at));
        let mut ends = ready([server, client(), client()]);
        for _ in 0..8 {
            let_time_out(ends.first_chunk_mut().unwrap(), 4);
            ends[2].ask(timely_replies);
            run(&mut ends, |ends| ends[0].host.tokens.len() == 4 + timely_replies);
            ends[0].answer(1);
            pass(&mut ends, ms(200));
        }
        assert_hint(hint);
    }
}

#[test]
fn an_engine_that_cannot_use_its_shared_memory_says_why_once() {
    read(LevelFilter::Warn);
    let end = |transport, bytes| {
        let builder = transport::builder_on(transport, Config::default()).shared_memory_bytes_max(bytes);
        Way { is_mesh: false, is_ipc: true }.end(builder.build().unwrap())
    };
    let too_small = "a connection stays on its socket: it needs 8392704 bytes of shared memory, and 256 are left; \
                     raise `shared_memory_bytes_max`";
    let on_libzmq = "`shared_memory_bytes_max` has no effect on libzmq; choose the direct transport";
    for (transport, of_server, of_clients, warning) in [
        (Transport::Direct, 256, 1 << 30, Some(too_small)),
        (Transport::Libzmq, 1 << 30, 1 << 30, Some(on_libzmq)),
        (Transport::Direct, 256, 0, None),
        (Transport::Direct, 0, 256, None),
    ] {
        let (server, at) = end(transport, of_server).listening();
        let client = || end(Transport::Direct, of_clients).dialling(std::slice::from_ref(&at));
        let _ends = ready([server, client(), client()]);
        assert_eq!(texts("wakeful::hint"), warning.map(|it| (Level::Warn, it.to_owned())).as_slice());
    }
}

#[test]
fn a_subscriber_whose_publisher_greets_the_beacon_s_filter_is_told_once_of_the_bridge() {
    read(LevelFilter::Warn);
    let mut stage = Stage::connected(1, &[b"t"]);
    for dials in 2..5 {
        stage.raws[0].send(&[TOPIC, b"welcome"]);
        stage.raws[0].subscribed(&mut stage.node, dials, ms(5));
    }
    assert_hint(Some("greets each subscription"));
}

#[test]
fn a_page_that_is_refused_for_its_origin_gets_one_hint() {
    read(LevelFilter::Warn);
    let mut node = Node::new();
    let listener = wakeful::SessionListener::new(channel(), "ws://127.0.0.1:0".parse().unwrap());
    let at = node.engine.listen_sessions(listener).unwrap();
    for _ in 0..3 {
        let mut page = std::net::TcpStream::connect(&at.as_str()["ws://".len()..]).unwrap();
        let request = "GET / HTTP/1.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nOrigin: https://game.example\r\n\
                       Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
        std::io::Write::write_all(&mut page, request.as_bytes()).unwrap();
        settle(&mut [&mut node]);
    }
    assert_hint(Some("`allow_origin`"));
}
