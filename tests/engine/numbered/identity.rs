//! A numbered subscriber knows its publisher's channel and run, its beginning and its end.

use wakeful::{Event, LostReason, Publisher, Registration, host_fn};
use wakeful_testkit::fanout::WithQueue;
use wakeful_testkit::mesh::named;
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::stream::STEP;
use wakeful_testkit::{Node, any, arrive, channel, ms, settle, spend, until, wait_until};

use super::{
    broadcast, expect, hear, numbered_ends, pair, publish, publish_together, publisher, story, subscribe,
    subscriber,
};

#[test]
fn a_publisher_of_another_channel_or_without_numbers_fails_with_that_reason() {
    let other = Publisher::new(named("test-orders"), any()).numbered();
    for (publisher, reason) in
        [(other, "Unexpected(ChannelMismatch)"), (publisher(false).classic(), "NotNumbered")]
    {
        let (mut source, at) = broadcast(publisher);
        expect(&mut source, &mut subscribe(subscriber(true).numbered(), &at), &[reason]);
    }
}

#[test]
fn a_second_path_delivers_no_duplicate_and_takes_over() {
    for kept in 0..2 {
        let (mut source, at) = broadcast(publisher(true));
        let proxy = Proxy::to(&at);
        let paths = [at, proxy.endpoint.clone()];
        let mut sink = subscribe(subscriber(true).publisher(paths[0].clone()), &paths[1]);
        expect(&mut source, &mut sink, &["ready", "ready"]);
        for number in 0..20 {
            if number == 10 {
                sink.engine.set_publisher_endpoints(&channel(), &paths[kept..=kept]).unwrap();
                hear(&mut sink, &["retired"]);
            }
            publish(&mut source, "t", &number.to_string());
            expect(&mut source, &mut sink, &[&format!("t={number}")]);
        }
    }
}

#[test]
fn a_path_that_is_removed_leaves_its_unread_records_to_the_other() {
    for (publisher, subscriber) in numbered_ends() {
        let (mut source, at) = broadcast(publisher);
        let proxy = Proxy::to(&at);
        let mut sink = subscribe(subscriber.publisher(at.clone()), &proxy.endpoint);
        expect(&mut source, &mut sink, &["ready", "ready"]);
        for _ in 0..200 {
            publish(&mut source, "t", "");
            settle(&mut [&mut source]);
        }
        sink.engine.set_publisher_endpoints(&channel(), std::slice::from_ref(&proxy.endpoint)).unwrap();
        until(&mut [&mut sink], "all records", |nodes| nodes[0].inbox.events.len() > 200);
        let counters = sink.engine.snapshot().counters;
        // One share of the removed path may come before its sweep.
        assert!(counters.published_missed == 0 && counters.unadmitted <= 65, "{counters:?}");
    }
}

#[test]
fn a_stop_is_orderly_and_a_restart_is_no_gap() {
    let bind = wakeful_testkit::stream::ALL[2].bind();
    let mut sink = subscribe(subscriber(true), &(&bind).try_into().unwrap());
    for (run, earlier) in [3, 0, 9].into_iter().enumerate() {
        let mut source = Node::new();
        wait_until("the address", || {
            source.engine.bind_publisher(super::publisher_at(bind.clone(), true)).is_ok()
        });
        (0..earlier).for_each(|_| publish(&mut source, "t", "early"));
        let _ = (source.turn(), sink.pass(ms(500)));
        expect(&mut source, &mut sink, &["ready"]);
        publish(&mut source, "t", "last");
        match run {
            0 => source.engine.stop(&mut source.inbox),
            1 => source.engine.unregister(&Registration::Publisher(channel())).unwrap(),
            _ => source.engine.drain(source.now + wakeful_testkit::s(60)).unwrap(),
        }
        expect(&mut source, &mut sink, &["t=last", "orderly"]);
    }
}

#[test]
fn a_slow_handler_at_60_hz_gets_every_record_before_the_stop() {
    let (mut source, mut sink) = pair(publisher(true), subscriber(true).with_queue(2, 3));
    publish_together(&mut source, (0..300).map(|number| (["t0", "t1"][number / 10 % 2], number.to_string())));
    source.engine.stop(&mut source.inbox);
    let (mut next, mut end) = (0, None);
    wait_until("the stop", || {
        // A starved I/O thread of libzmq would report the disconnect when only the notice of the stop is left.
        arrive();
        let mut host = host_fn(|event, _| match event {
            Event::Published { parts, .. } => {
                assert_eq!(parts.get(0), Some(next.to_string().as_bytes()));
                next += 1;
                spend(ms(1));
            }
            Event::PublisherLost { reason, .. } => end = Some(reason),
            Event::PublisherDisconnected { .. } => assert!(next < 300),
            other => panic!("{other:?}"),
        });
        if sink.engine.turn_at(sink.now, &mut host).records > 0 {
            sink.now += STEP;
        }
        end.is_some()
    });
    assert_eq!((next, end), (300, Some(LostReason::Orderly)));
}

#[test]
fn a_subscriber_of_a_quiet_60_hz_publisher_is_ready_within_100_ms() {
    let (mut source, at) = broadcast(publisher(true).numbered());
    let mut sink = subscribe(subscriber(true).numbered(), &at);
    until(&mut [&mut source, &mut sink], "connected", |nodes| {
        nodes[0].engine.snapshot().topologies[0].ready == 1
    });
    assert!(source.engine.next_due().unwrap().at <= source.now + STEP);
    assert!(story(&mut sink).is_empty());
    for _ in 0..5 {
        settle(&mut [&mut sink]);
        let _ = source.pass(STEP);
    }
    hear(&mut sink, &["ready"]);
}
