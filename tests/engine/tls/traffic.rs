//! Records under TLS, where sockets are full and buffers end.

use wakeful::internal::OfferFlowControl;
use wakeful::{Endpoint, OwnedEvent, Publisher, Subscriber};
use wakeful_testkit::fanout::ticks;
use wakeful_testkit::tls::Authority;
use wakeful_testkit::{Dice, Node, any, channel, until, until_ready};

use super::{builder, serving, under};

fn payload(number: usize, bytes: usize) -> Vec<u8> {
    let mut payload = vec![number as u8; bytes];
    payload[..8].copy_from_slice(&(number as u64).to_be_bytes());
    payload
}

#[test]
fn records_of_all_sizes_arrive_whole_and_in_order_through_a_full_socket() {
    let tls = Authority::new("ours").member("any");
    // Without flow control, only the socket holds the sender back.
    let node =
        || Node::of(builder(wakeful_testkit::seeded()).flow_control(false).tls(tls.clone()).build().unwrap());
    let (mut server, at) = serving(node());
    let mut client = node().dialling("client", &at);
    until_ready(&mut [&mut server, &mut client], 1);
    let mut dice = Dice(1);
    let around = [8, 2 << 10, 16 << 10, 64 << 10, 128 << 10, 256 << 10, 1 << 20];
    let sizes: Vec<_> =
        (0..400).map(|_| (dice.pick(&around).unwrap() + dice.index(64)).max(40) - 32).collect();
    let (mut sent, mut received, mut was_full) = (0, 0, false);
    until(&mut [&mut server, &mut client], "all records", |nodes| {
        while sent < sizes.len() && nodes[1].engine.send(&channel(), &[&payload(sent, sizes[sent])]).is_ok() {
            sent += 1;
        }
        was_full |= sent < sizes.len();
        for event in nodes[0].events() {
            if let OwnedEvent::Message { parts, .. } = event {
                assert!(parts[0] == payload(received, sizes[received]), "record {received}");
                received += 1;
            }
        }
        received == sizes.len()
    });
    assert!(was_full);
}

#[test]
fn a_slow_subscriber_gets_whole_records_and_the_others_are_counted() {
    let tls = Authority::new("ours").member("any");
    let (mut publisher, mut subscriber) = (under(&tls), under(&tls));
    let bound = publisher
        .engine
        .bind_publisher(Publisher::new(ticks(), any()).queue_bytes_max(16 << 10).report_subscribers());
    let at = Endpoint::try_from(&bound.unwrap()).unwrap();
    subscriber.engine.subscribe(Subscriber::new(ticks()).publisher(at).filter(b"t")).unwrap();
    until(&mut [&mut publisher, &mut subscriber], "a subscriber", |nodes| {
        nodes[0].engine.snapshot().subscribers.first().is_some_and(|it| it.filters == 1)
    });
    let dropped = |node: &Node| node.engine.snapshot().subscribers[0].dropped as usize;
    let (mut sent, mut received, mut last) = (0, 0, None);
    for _ in 0..3 {
        let before = dropped(&publisher);
        while dropped(&publisher) < before + 100 {
            let mut outbox = publisher.engine.outbox();
            for _ in 0..50 {
                outbox.publish(&ticks(), b"t", &[&payload(sent, 1000)]).unwrap();
                sent += 1;
            }
        }
        until(&mut [&mut subscriber, &mut publisher], "the rest", |nodes| {
            for event in nodes[0].events() {
                if let OwnedEvent::Published { parts, .. } = event {
                    let number = u64::from_be_bytes(parts[0][..8].try_into().unwrap()) as usize;
                    assert!(last.replace(number) < Some(number) && parts[0] == payload(number, 1000));
                    received += 1;
                }
            }
            received + dropped(nodes[1]) == sent
        });
    }
}

#[test]
fn input_that_waits_decrypted_is_handled_without_further_input() {
    let tls = Authority::new("ours").member("any");
    let node =
        || Node::of(builder(wakeful_testkit::seeded()).flow_control(false).tls(tls.clone()).build().unwrap());
    let (mut server, at) = serving(node());
    let mut client = node().dialling("client", &at);
    until_ready(&mut [&mut server, &mut client], 1);
    // A read of large records ends just behind one, and so within a record of TLS. The socket is empty by then.
    for (count, bytes) in [(2, 17_000), (3, 20_000), (2, 16_500), (200, 100)] {
        for number in 0..count {
            client.engine.send(&channel(), &[&payload(number, bytes)]).unwrap();
        }
        client.flush();
        server.events();
        until(&mut [&mut server], "all records", |nodes| {
            nodes[0].inbox.events.iter().filter(|it| matches!(it, OwnedEvent::Message { .. })).count()
                == count
        });
    }
}
