//! Returning from `main` drops the engine. That must lose nothing that can still leave, and must not hold up a program
//! that has nothing to wait for (contract §7).

use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use wakeful::{
    Endpoint, Engine, Event, HostState, OwnedEvent, OwnedSessionEvent, Packet, Publisher, Registration,
    SendError, SessionDialler, SessionEvent, SessionListener, Subscriber, Transport, host_fn,
};
use wakeful_testkit::stream::{ALL, End, TCP, ready, run};
use wakeful_testkit::{
    Node, Watchdog, any, any_path, channel, clock, ms, s, seeded, settle, transport, until,
};

/// Takes the engine out of an end, whose own drop would not wait.
fn engine_of(end: &mut End) -> Engine {
    std::mem::replace(&mut end.engine, transport::engine(seeded()))
}

/// Returns how long a drop takes on the engine's clock.
fn time_to_drop(engine: Engine) -> Duration {
    let begin = clock::now();
    drop(engine);
    clock::now() - begin
}

/// Turns a receiver on another thread until its peer is gone, and returns how many records it has got. Each of them
/// takes the handler `cost`.
fn slowly(mut engine: Engine, cost: Duration) -> JoinHandle<u64> {
    thread::spawn(move || {
        let (watchdog, mut records, mut is_gone) = (Watchdog::new(), 0, false);
        while !is_gone {
            watchdog.check("the receiver loses its peer");
            engine.wait(Some(ms(100))).unwrap();
            let mut host = host_fn(|event, _| match event {
                Event::Message { .. }
                | Event::Published { .. }
                | Event::Session(SessionEvent::Message { .. }) => {
                    records += 1;
                    thread::sleep(cost);
                }
                Event::Lost { .. }
                | Event::PublisherLost { .. }
                | Event::Session(SessionEvent::Closed { .. }) => is_gone = true,
                _ => {}
            });
            let _ = engine.turn_at(Instant::now(), &mut host);
        }
        records
    })
}

/// Returns a publisher and its ready subscriber.
fn feed(publisher: Publisher, is_numbered: bool) -> (Node, Node) {
    feed_between([Node::new(), Node::new()], publisher, is_numbered)
}

fn feed_between([mut source, mut sink]: [Node; 2], publisher: Publisher, is_numbered: bool) -> (Node, Node) {
    let subscriber = Subscriber::new(channel()).filter(b"");
    let (publisher, subscriber) =
        if is_numbered { (publisher.numbered(), subscriber.numbered()) } else { (publisher, subscriber) };
    let at = Endpoint::try_from(&source.engine.bind_publisher(publisher).unwrap()).unwrap();
    wakeful_testkit::claim(at.as_str());
    sink.engine.subscribe(subscriber.publisher(at)).unwrap();
    until(&mut [&mut source, &mut sink], "the publisher", |nodes| {
        nodes[0].now += ms(10);
        nodes[0].engine.send_beacon(&channel()).unwrap();
        !nodes[1].events().is_empty()
    });
    (source, sink)
}

fn publish(source: &mut Node, records: usize, bytes: usize) {
    let record = vec![0; bytes];
    (0..records).for_each(|_| source.engine.publish(&channel(), b"t", &[&record]).unwrap());
}

#[test]
fn twelve_photos_reach_a_slow_handler() {
    for way in ALL {
        let [mut receiver, mut sender] = way.pair();
        let records = slowly(engine_of(&mut receiver), ms(100));
        let watchdog = Watchdog::new();
        while sender.sent < 12 {
            watchdog.check("the photos are accepted");
            if sender.send(3 << 20) == Err(SendError::WouldBlock) {
                sender.engine.wait(Some(ms(10))).unwrap();
                sender.turn();
            }
        }
        drop(engine_of(&mut sender));
        assert_eq!(records.join().unwrap(), 12, "{way:?}");
    }
}

/// libzmq would close as soon as the kernel has the last byte, and the receiver's next grant would then reset the connection.
#[test]
fn the_photos_of_a_sender_on_libzmq_reach_a_slow_handler_on_the_direct_transport() {
    for way in TCP {
        let end = |transport| way.end(transport::builder_on(transport, seeded()).build().unwrap());
        let (receiver, at) = end(Transport::Direct).listening();
        let [mut receiver, mut sender] = ready([receiver, end(Transport::Libzmq).dialling(&[at])]);
        let records = slowly(engine_of(&mut receiver), ms(300));
        sender.fill(6, 1_000_000);
        drop(engine_of(&mut sender));
        assert_eq!((sender.sent, records.join().unwrap()), (6, 6), "{way:?}");
    }
}

#[test]
fn a_burst_reaches_a_slow_subscriber() {
    for (bind, is_numbered) in [(any(), false), (any(), true), (any_path(), true)] {
        let (mut source, sink) = feed(Publisher::new(channel(), bind.clone()), is_numbered);
        let records = slowly(sink.into_engine(), ms(1));
        publish(&mut source, 900, 30_000);
        drop(source.into_engine());
        assert_eq!(records.join().unwrap(), 900, "{bind}, {is_numbered}");
    }
}

#[test]
fn a_drop_waits_likewise_for_a_publisher_that_has_begun_to_close() {
    transport::pin(Transport::Direct);
    for is_draining in [true, false] {
        let (mut source, sink) = feed(Publisher::new(channel(), any()), true);
        publish(&mut source, 900, 30_000);
        if is_draining {
            source.engine.drain(ms(500)).unwrap();
            until(&mut [&mut source], "the stop", |nodes| {
                nodes[0].now += ms(50);
                nodes[0].engine.snapshot().host == HostState::Stopped
            });
        } else {
            source.engine.unregister(&Registration::Publisher(channel())).unwrap();
        }
        let records = slowly(sink.into_engine(), ms(1));
        drop(source.into_engine());
        assert_eq!(records.join().unwrap(), 900, "{is_draining}");
    }
}

/// The Unix socket takes the whole burst, and the subscriber's queue does not.
#[test]
fn a_burst_reaches_a_slow_subscriber_on_libzmq_over_ipc() {
    let [source, sink] = [Transport::Direct, Transport::Libzmq]
        .map(|it| Node::of(transport::builder_on(it, seeded()).build().unwrap()));
    let (mut source, sink) = feed_between([source, sink], Publisher::new(channel(), any_path()), false);
    let records = slowly(sink.into_engine(), Duration::from_micros(300));
    publish(&mut source, 3_000, 100);
    drop(source.into_engine());
    assert_eq!(records.join().unwrap(), 3_000);
}

#[test]
fn pushes_reach_a_slow_client() {
    let (mut server, mut client) = (Node::new(), Node::new());
    let listener = SessionListener::new(channel(), any()).queue_bytes_max(64 << 20);
    let at = Endpoint::try_from(&server.engine.listen_sessions(listener).unwrap()).unwrap();
    client.engine.dial_session(SessionDialler::new(channel(), at)).unwrap();
    until(&mut [&mut server, &mut client], "the session", |nodes| {
        nodes.iter().all(|node| !node.inbox.events.is_empty())
    });
    let [OwnedEvent::Session(OwnedSessionEvent::Opened { session, .. })] = &server.events()[..] else {
        panic!("no session")
    };
    let (records, payload) = (slowly(client.into_engine(), ms(1)), vec![0; 30_000]);
    (0..900).for_each(|_| server.engine.push(session.id(), Packet::new("m", &payload)).unwrap());
    drop(server.into_engine());
    assert_eq!(records.join().unwrap(), 900);
}

/// The receiver is in the same thread, so it is as good as frozen.
#[test]
fn a_drop_does_not_wait_for_the_confirmation_of_what_has_arrived() {
    for way in ALL {
        let mut ends = way.pair();
        ends[1].burst(100);
        let took = time_to_drop(engine_of(&mut ends[1]));
        assert!(took < ms(500), "{way:?}: {took:?}");
        run(&mut ends[..1], |ends| !ends[0].host.lost.is_empty());
        assert_eq!(ends[0].host.messages, 100, "{way:?}");
    }
}

#[test]
fn a_drop_does_not_wait_for_a_subscriber_whose_socket_has_the_records() {
    for bind in [any(), any_path()] {
        let (mut source, mut sink) = feed(Publisher::new(channel(), bind), true);
        publish(&mut source, 100, 100);
        let took = time_to_drop(source.into_engine());
        assert!(took < ms(500), "{took:?}");
        let is_record = |event: &&OwnedEvent| matches!(event, OwnedEvent::Published { .. });
        until(&mut [&mut sink], "the records", |nodes| {
            nodes[0].inbox.events.iter().filter(is_record).count() == 100
        });
    }
}

#[test]
fn a_drop_does_not_wait_for_the_handler_of_its_peer() {
    for way in TCP {
        let [mut receiver, mut sender] = way.pair();
        sender.burst(1_000);
        let records = slowly(engine_of(&mut receiver), ms(2));
        let took = time_to_drop(engine_of(&mut sender));
        assert!(took < ms(500), "{way:?}: {took:?}");
        assert_eq!(records.join().unwrap(), 1_000, "{way:?}");
    }
}

#[test]
fn two_engines_that_end_at_once_do_not_wait_for_each_other() {
    for way in TCP {
        let [mut receiver, mut sender] = way.pair();
        sender.burst(100);
        let other = engine_of(&mut receiver);
        let other = thread::spawn(move || drop(other));
        let took = time_to_drop(engine_of(&mut sender));
        other.join().unwrap();
        assert!(took < ms(500), "{way:?}: {took:?}");
    }
}

/// Returns a publisher whose queue has records for a subscriber that does not read, and that subscriber.
fn stuck() -> (Engine, Node) {
    // Only the buffers of a path stay full while nobody reads. The thread of libzmq would fill a long queue.
    let (mut source, sink) = feed(Publisher::new(channel(), any_path()), false);
    publish(&mut source, 1_900, 30_000);
    settle(&mut [&mut source]);
    (source.into_engine(), sink)
}

#[test]
fn a_frozen_subscriber_is_given_up_after_2_s() {
    let (source, _sink) = stuck();
    let took = time_to_drop(source);
    assert!((s(2)..ms(2_600)).contains(&took), "{took:?}");
}

#[test]
fn a_frozen_receiver_is_given_up_after_2_s() {
    transport::pin(Transport::Direct);
    for way in ALL.into_iter().filter(|way| way.is_ipc) {
        let [_receiver, mut sender] = way.pair();
        sender.send(20 << 20).unwrap();
        let took = time_to_drop(engine_of(&mut sender));
        assert!((s(2)..ms(2_600)).contains(&took), "{way:?}: {took:?}");
    }
}

#[test]
fn a_stop_or_a_panic_leaves_no_wait_for_a_frozen_subscriber() {
    let (mut source, _sink) = stuck();
    let begin = clock::now();
    source.stop(&mut host_fn(|_, _| {}));
    drop(source);
    assert!(clock::now() - begin < ms(600), "a stop: {:?}", clock::now() - begin);

    let (source, _sink) = stuck();
    let begin = clock::now();
    let panicked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(move || {
        let _dropped_by_the_panic = source;
        std::panic::resume_unwind(Box::new(()));
    }));
    assert!(panicked.is_err() && clock::now() - begin < ms(600), "a panic: {:?}", clock::now() - begin);
}
