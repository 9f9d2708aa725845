//! Queues, counted subscribers and many filters, on classic and numbered channels.

use std::io::Write;

use wakeful::{Event, OwnedEvent, RegisterError, SendError, host_fn};
use wakeful_testkit::fanout::WithQueue;
use wakeful_testkit::stream::STEP;
use wakeful_testkit::{arrive, channel, ms, require, transport, until, until_met, wait_until, zmtp};

use super::{broadcast, expect, hear, pair, publish, publish_together, publisher, subscribe, subscriber};

#[test]
#[ignore = "computes long"]
fn a_burst_up_to_the_stated_queue_is_not_dropped() {
    for is_numbered in [false, true] {
        let usual = || publisher(is_numbered);
        for (publisher, burst) in
            [(usual().into(), 900), (usual().into(), 1_000), (usual().with_queue(3_000, 1), 2_999)]
        {
            let (mut source, mut sink) = pair(publisher, subscriber(is_numbered));
            for _ in 0..3 {
                (0..burst).for_each(|number| publish(&mut source, ["t0", "t1"][number % 2], "x"));
                until(&mut [&mut sink, &mut source], "the burst", |nodes| {
                    nodes[0].inbox.events.len() == burst
                });
                assert!(sink.events().iter().all(|event| matches!(event, OwnedEvent::Published { .. })));
            }
        }
    }
}

#[test]
fn a_publisher_counts_subscribers_but_no_strangers_and_reports_them_if_asked() {
    for (is_numbered, reports) in [(false, true), (true, true), (true, false)] {
        let usual = publisher(is_numbered);
        let (mut source, at) = broadcast(if reports { usual.report_subscribers() } else { usual });
        let mut strangers = vec![zmtp::connect(&at), zmtp::connect(&at), zmtp::connect(&at)];
        strangers[0].write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        let mut sinks: Vec<_> = (0..10).map(|_| subscribe(subscriber(is_numbered), &at)).collect();
        for (left, changes) in [(10, (1..=10).collect()), (4, (4..10).rev().collect()), (0, vec![3, 2, 1, 0])]
        {
            sinks.truncate(left);
            let mut nodes: Vec<_> = std::iter::once(&mut source).chain(&mut sinks).collect();
            until(&mut nodes, &format!("{left} subscribers"), |nodes| {
                nodes[0].engine.snapshot().topologies[0].ready == left
            });
            let _ = (source.pass(STEP), source.pass(STEP));
            assert_eq!(counts(&mut source), if reports { changes } else { vec![] });
            strangers.pop();
        }
    }
}

#[test]
fn queues_in_bytes_bound_what_waits_for_a_stalled_subscriber() {
    const RECORD: u32 = 512 << 10;
    for is_numbered in [false, true] {
        // The buffers of a path have a known size. Those of TCP depend on the machine.
        let on_path = super::publisher_at(wakeful_testkit::stream::ALL[2].bind(), is_numbered);
        let (mut source, mut sink) = pair(
            on_path.queue_bytes_max(4 << 20).message_bytes_max(RECORD),
            subscriber(is_numbered).queue_bytes_max(4 << 20).message_bytes_max(RECORD),
        );
        let part = vec![0; RECORD as usize - 1];
        let too_large = SendError::TooLarge { bytes: part.len() + 2, bytes_max: RECORD };
        assert_eq!(source.engine.publish(&channel(), b"t2", &[&part]), Err(too_large));
        for _ in 0..100 {
            source.engine.publish(&channel(), b"t", &[&part]).unwrap();
            let _ = source.turn();
            source.engine.wait(Some(ms(1))).unwrap();
        }
        let is_last =
            |event: &OwnedEvent| matches!(event, OwnedEvent::Published { topic, .. } if topic == b"the end");
        until(&mut [&mut sink, &mut source], "the end", |nodes| {
            publish(nodes[1], "the end", "");
            nodes[0].inbox.events.iter().any(is_last)
        });
        let kept = sink.events().iter().position(is_last).unwrap();
        // libzmq's socket holds less than one record, and that of the direct transport up to 4 MiB.
        let in_socket = if wakeful_testkit::transport::has_direct() { 8 } else { 0 };
        assert!((4..=20 + in_socket).contains(&kept), "{kept}");
    }
}

#[test]
fn a_setting_out_of_bounds_is_refused_by_its_name() {
    use wakeful::Transport::{Direct, Libzmq};
    let (default, limited) = (|| publisher(false), || publisher(false).message_bytes_max(4_096));
    let engine = |transport| transport::builder_on(transport, wakeful_testkit::seeded()).build().unwrap();
    for (transport, publisher, name) in [
        (Libzmq, default().queue_records_max(1), "queue_records_max"),
        (Libzmq, default().queue_records_max(u32::MAX), "queue_records_max"),
        (Libzmq, limited().queue_bytes_max(16_383), "queue_bytes_max"),
        (Libzmq, limited().numbered().queue_bytes_max(131_071), "queue_bytes_max"),
        (Libzmq, default().filters_queued_max(0), "filters_queued_max"),
        (Direct, default().queue_bytes_max(16_383), "queue_bytes_max"),
        (Direct, default().filters_queued_max(0), "filters_queued_max"),
    ] {
        let refused = engine(transport).bind_publisher(publisher);
        assert!(matches!(refused, Err(RegisterError::Setting(error)) if error.setting == name), "{name}");
    }
    for (transport, subscriber) in
        [(Libzmq, subscriber(true).queue_records_max(0)), (Direct, subscriber(true).queue_bytes_max(16_383))]
    {
        assert!(matches!(engine(transport).subscribe(subscriber), Err(RegisterError::Setting(_))));
    }
}

#[test]
fn twenty_thousand_filters_take_at_most_120_steps_with_a_longer_queue() {
    for is_numbered in [false, true] {
        let (mut source, at) = broadcast(publisher(is_numbered).filters_queued_max(1_024));
        let many = (0..20_000)
            .fold(subscriber(is_numbered), |all, topic| all.filter(format!("u{topic:05}").as_bytes()));
        let mut sink = subscribe(many, &at);
        until(&mut [&mut source, &mut sink], "connected", |nodes| {
            nodes[0].engine.snapshot().topologies[0].ready == 1
        });
        let has_arrived = (0..120).any(|_| {
            publish(&mut source, "u19999", "");
            let _ = source.pass(STEP);
            arrive();
            let _ = sink.turn();
            sink.events().iter().any(|event| matches!(event, OwnedEvent::Published { .. }))
        });
        assert!(has_arrived);
    }
}

#[test]
fn a_batch_leaves_with_its_outbox_keeps_its_parts_and_may_exceed_the_limit_of_a_record() {
    transport::without_deferred_flush("it is about an outbox that writes when it is dropped");
    let (mut source, mut sink) = pair(publisher(true), subscriber(true).message_bytes_max(4_096));
    let mut outbox = source.engine.outbox();
    for parts in [&[][..], &[&b"a"[..], b"", b"b"]] {
        outbox.publish(&channel(), b"t", parts).unwrap();
    }
    drop(outbox);
    hear(&mut sink, &["t=", "t=a,,b"]);
    let text = "x".repeat(4_095);
    publish_together(&mut source, [("t", &text); 20]);
    expect(&mut source, &mut sink, &[format!("t={text}").as_str(); 20]);
    publish(&mut source, "t2", &text);
    expect(&mut source, &mut sink, &["protocol"]);
}

#[test]
fn a_numbered_record_allocates_nothing_at_either_end() {
    let ((mut source, mut sink), channel) = (pair(publisher(true), subscriber(true)), channel());
    for together in [1_u32, 500] {
        let mut round = || {
            let mut outbox = source.engine.outbox();
            for number in 0..1_000 {
                outbox.publish(&channel, &[b't', (number / together % 100) as u8], &[&[0; 64]]).unwrap();
            }
            drop(outbox);
            let (_, mut got) = (source.turn(), 0);
            wait_until("the records", || {
                let mut host = host_fn(|event, _| got += u32::from(matches!(event, Event::Published { .. })));
                let _ = sink.engine.turn_at(sink.now, &mut host);
                got == 1_000
            });
        };
        let count = until_met(|| {
            let used = crate::heap::measure(&mut round);
            require(used.bytes_current == 0, "no buffer grows").map(|()| used.count_total)
        });
        assert_eq!(count, 0);
    }
}

fn counts(source: &mut wakeful_testkit::Node) -> Vec<usize> {
    let count = |event| match event {
        OwnedEvent::Subscribers { count, .. } => count,
        other => panic!("{other:?}"),
    };
    source.events().into_iter().map(count).collect()
}

#[test]
fn a_subscriber_that_takes_the_place_of_another_is_reported() {
    let (mut source, sink) = pair(publisher(true).report_subscribers(), subscriber(true));
    let at = sink.engine.snapshot().intents[0].endpoint.clone();
    let _ = (source.pass(STEP), source.events());
    drop(sink);
    until(&mut [&mut source], "no subscriber", |nodes| nodes[0].engine.snapshot().topologies[0].ready == 0);
    let mut next = subscribe(subscriber(true), &at);
    until(&mut [&mut source, &mut next], "the next", |nodes| {
        nodes[0].engine.snapshot().topologies[0].ready == 1
    });
    let _ = source.pass(STEP);
    assert_eq!(counts(&mut source), [0, 1]);
}

#[test]
fn a_publisher_frees_the_buffer_of_a_large_record() {
    let ((mut source, mut sink), large) = (pair(publisher(true), subscriber(true)), "x".repeat(8 << 20));
    let first = crate::heap::measure(|| publish(&mut source, "t", &large));
    let mut kept = first.bytes_current;
    wait_until("the record", || {
        kept += crate::heap::measure(|| _ = source.turn()).bytes_current;
        let _ = sink.turn();
        !sink.inbox.events.is_empty()
    });
    kept += crate::heap::measure(|| (0..6).for_each(|_| _ = source.pass(ms(1_000)))).bytes_current;
    assert!(first.bytes_max > 8 << 20 && kept < 256 << 10, "{kept} of {first:?}");
}
