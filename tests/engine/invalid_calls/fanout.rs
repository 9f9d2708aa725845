//! Every wrong call on fanout: it returns a typed error and changes nothing.

use std::fmt::Debug;

use wakeful::{
    BindEndpoint, ChannelName, Endpoint, Engine, FILTER_BYTES_MAX, Generation, IoError, MESSAGE_BYTES_MIN,
    NameError, Publisher, PublisherDescriptor, RegisterError, SendError, Subscriber, TopologyName, Transport,
};
use wakeful_testkit::fanout::{TOPIC, publisher_node, ticks};
use wakeful_testkit::{Node, any, generation, rid, transport};

use super::{endpoint, state};

fn descriptor(port: u16, number: u64) -> PublisherDescriptor {
    PublisherDescriptor { endpoint: endpoint(port), rid: rid("p"), generation: generation(number) }
}

/// Checks that a call fails with `error` and changes nothing.
#[track_caller]
fn refused<T: Debug + PartialEq, E: Debug + PartialEq>(
    node: &mut Node,
    error: E,
    call: impl FnOnce(&mut Engine) -> Result<T, E>,
) {
    let before = state(&mut node.engine);
    assert_eq!(call(&mut node.engine), Err(error));
    assert_eq!(state(&mut node.engine), before, "the refused call changed something");
}

#[test]
fn an_empty_channel_a_zero_generation_and_an_undialable_endpoint_cannot_be_constructed() {
    assert!(matches!(ChannelName::new(""), Err(NameError::Empty { .. })));
    assert!(Generation::new(0).is_err());
    for endpoint in ["tcp://*:5555", "tcp://127.0.0.1:0", "tcp://example.org:5555", "inproc://x", ""] {
        assert!(endpoint.parse::<Endpoint>().is_err(), "{endpoint}");
    }
}

#[test]
fn a_second_publisher_or_subscriber_of_a_channel_is_refused() {
    let (mut node, _) = publisher_node();
    node.engine.subscribe(Subscriber::new(ticks()).filters_later()).unwrap();
    refused(&mut node, RegisterError::SecondPublisher { channel: ticks() }, |engine| {
        engine.bind_publisher(Publisher::new(ticks(), any()))
    });
    refused(&mut node, RegisterError::SecondSubscriber { channel: ticks() }, |engine| {
        engine.subscribe(Subscriber::new(ticks()).filters_later().publisher(endpoint(9)))
    });
}

#[test]
fn a_publisher_is_refused_a_port_in_use_and_can_still_take_a_free_port() {
    let (_other, taken) = publisher_node();
    let mut node = Node::new();
    // The first socket creates a ZeroMQ context, and the context stays. Create it before the state is
    // compared.
    node.engine.bind_publisher(Publisher::new(ChannelName::new("other").unwrap(), any())).unwrap();
    let bind: BindEndpoint = taken.as_str().parse().unwrap();
    let error = RegisterError::Io { endpoint: bind.clone(), error: IoError::AddressInUse };
    refused(&mut node, error, |engine| engine.bind_publisher(Publisher::new(ticks(), bind)));
    node.engine.bind_publisher(Publisher::new(ticks(), any())).unwrap();
}

#[test]
fn an_endpoint_named_twice_is_refused() {
    let mut node = Node::new();
    let twice =
        || RegisterError::EndpointTwice { topology: TopologyName::Fanout(ticks()), endpoint: endpoint(9) };
    refused(&mut node, twice(), |engine| {
        engine
            .subscribe(Subscriber::new(ticks()).filters_later().publisher(endpoint(9)).publisher(endpoint(9)))
    });
    refused(&mut node, twice(), |engine| {
        let options = Subscriber::new(ticks()).filters_later().described_publisher(descriptor(9, 1));
        engine.subscribe(options.described_publisher(descriptor(9, 2)))
    });
    node.engine
        .subscribe(Subscriber::new(ticks()).filters_later().described_publisher(descriptor(7, 1)))
        .unwrap();
    refused(&mut node, twice(), |engine| {
        engine.outbox().set_publisher_descriptors(&ticks(), &[descriptor(9, 1), descriptor(9, 2)])
    });
}

#[test]
fn a_channel_that_is_not_registered_is_refused() {
    let (mut node, _) = publisher_node();
    let other = ChannelName::new("other").unwrap();
    let unknown = || RegisterError::UnknownChannel { channel: ticks() };
    refused(&mut node, SendError::UnknownChannel, |engine| engine.outbox().publish(&other, b"t", &[]));
    // This node publishes on the channel, but does not subscribe to it.
    refused(&mut node, unknown(), |engine| engine.outbox().add_filter(&ticks(), b"t"));
    refused(&mut node, unknown(), |engine| engine.outbox().remove_filter(&ticks(), b"t"));
    refused(&mut node, unknown(), |engine| engine.outbox().set_publisher_descriptors(&ticks(), &[]));
    let mut node = Node::new();
    node.engine.subscribe(Subscriber::new(ticks()).filters_later()).unwrap();
    refused(&mut node, SendError::UnknownChannel, |engine| engine.outbox().publish(&ticks(), b"t", &[]));
}

#[test]
fn the_reserved_topic_and_too_many_parts_are_refused() {
    let (mut node, _) = publisher_node();
    node.engine.subscribe(Subscriber::new(ticks()).filters_later()).unwrap();
    refused(&mut node, SendError::ReservedTopic, |engine| engine.outbox().publish(&ticks(), TOPIC, &[]));
    refused(&mut node, SendError::TooManyParts { parts: 255 }, |engine| {
        engine.outbox().publish(&ticks(), b"t", &[&b""[..]; 255])
    });
    refused(&mut node, RegisterError::ReservedTopic, |engine| engine.outbox().add_filter(&ticks(), TOPIC));
    refused(&mut node, RegisterError::ReservedTopic, |engine| {
        let other = Subscriber::new(ChannelName::new("other").unwrap());
        engine.subscribe(other.filter(TOPIC))
    });
}

#[test]
fn a_record_size_limit_of_1_to_4095_bytes_is_refused() {
    let mut node = Node::new();
    for bytes in [1, 100, MESSAGE_BYTES_MIN - 1] {
        refused(&mut node, RegisterError::MessageLimit { bytes }, |engine| {
            engine.subscribe(Subscriber::new(ticks()).filters_later().message_bytes_max(bytes))
        });
        refused(&mut node, RegisterError::MessageLimit { bytes }, |engine| {
            engine.bind_publisher(Publisher::new(ticks(), any()).message_bytes_max(bytes))
        });
    }
    node.engine
        .subscribe(Subscriber::new(ticks()).filters_later().message_bytes_max(MESSAGE_BYTES_MIN))
        .unwrap();
}

#[test]
fn a_subscriber_without_a_filter_is_refused_with_the_names_of_both_remedies() {
    let mut node = Node::new();
    let subscriber = || Subscriber::new(ticks()).publisher(endpoint(9));
    let words = ["ticks", "`filter(b\"\")`", "`filters_later()`"];
    let error = super::refused(&mut node, &words, |engine| engine.subscribe(subscriber()));
    assert!(matches!(error, RegisterError::NoFilter { channel, .. } if channel == ticks()));
    node.engine.subscribe(subscriber().filters_later()).unwrap();
}

#[test]
fn the_direct_transport_refuses_a_queue_in_records_with_the_name_of_the_replacement() {
    transport::pin(Transport::Direct);
    let (mut node, words) = (Node::new(), ["`queue_bytes_max` instead of `queue_records_max`"]);
    let (publisher, subscriber) = (Publisher::new(ticks(), any()), Subscriber::new(ticks()).filter(b""));
    let errors = [
        super::refused(&mut node, &words, |engine| engine.bind_publisher(publisher.queue_records_max(1_000))),
        super::refused(&mut node, &words, |engine| engine.subscribe(subscriber.queue_records_max(1_000))),
    ];
    assert_eq!(errors, [const { RegisterError::QueueRecordsNeedsLibzmq }; 2]);
}

#[test]
fn libzmq_refuses_a_queue_in_bytes_without_a_limit_on_a_record() {
    transport::only_libzmq("its queues count records");
    let (mut node, words) = (Node::new(), ["`queue_bytes_max` needs `message_bytes_max`"]);
    let publisher = || Publisher::new(ticks(), any()).queue_bytes_max(1 << 20);
    let subscriber = || Subscriber::new(ticks()).filter(b"").queue_bytes_max(1 << 20);
    let errors = [
        super::refused(&mut node, &words, |engine| engine.bind_publisher(publisher())),
        super::refused(&mut node, &words, |engine| engine.subscribe(subscriber())),
    ];
    assert_eq!(errors, [const { RegisterError::QueueBytesNeedsMessageBytes }; 2]);
    node.engine.bind_publisher(publisher().message_bytes_max(MESSAGE_BYTES_MIN)).unwrap();
    node.engine.subscribe(subscriber().message_bytes_max(MESSAGE_BYTES_MIN)).unwrap();
}

/// A filter of 16 KiB overflowed a stack of 2 MiB inside libzmq.
#[test]
fn a_filter_of_more_than_128_bytes_is_refused() {
    let mut node = Node::new();
    node.engine.subscribe(Subscriber::new(ticks()).filters_later()).unwrap();
    let other = || Subscriber::new(ChannelName::new("other").unwrap());
    for bytes in [FILTER_BYTES_MAX + 1, 16 << 10, 64 << 20] {
        let (filter, error) = (vec![0; bytes], RegisterError::FilterTooLong { bytes });
        refused(&mut node, error.clone(), |engine| engine.outbox().add_filter(&ticks(), &filter));
        refused(&mut node, error.clone(), |engine| engine.outbox().remove_filter(&ticks(), &filter));
        refused(&mut node, error, |engine| engine.subscribe(other().filter(&filter)));
    }
}

#[test]
fn after_the_stop_every_call_is_refused() {
    let (mut node, _) = publisher_node();
    node.engine.subscribe(Subscriber::new(ticks()).filters_later()).unwrap();
    node.engine.stop(&mut node.inbox);
    let _ = node.turn();
    let stopped = || RegisterError::ShuttingDown;
    refused(&mut node, stopped(), |engine| engine.bind_publisher(Publisher::new(ticks(), any())));
    refused(&mut node, stopped(), |engine| engine.subscribe(Subscriber::new(ticks()).filters_later()));
    refused(&mut node, stopped(), |engine| engine.outbox().add_filter(&ticks(), b"t"));
    refused(&mut node, stopped(), |engine| engine.outbox().remove_filter(&ticks(), b"t"));
    refused(&mut node, stopped(), |engine| {
        engine.outbox().set_publisher_descriptors(&ticks(), &[descriptor(9, 1)])
    });
    refused(&mut node, SendError::ShuttingDown, |engine| engine.outbox().publish(&ticks(), b"t", &[]));
    assert!(node.engine.next_due().is_none());
}
