//! Under a limit on the process's memory, a record that finds none ends only its connection.

use log::LevelFilter;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use wakeful::{
    Event, Host, Inbox, LostReason, Outbox, OwnedEvent, Publisher, SendError, Subscriber, Transport,
    Unanswered,
};
use wakeful_testkit::mesh::{listening, mesh, weight};
use wakeful_testkit::{Node, any, channel, ms, pair, s, transport, until};

use crate::child::{self, alone};

/// Above 64 MiB, glibc cannot serve an allocation from the address space that a thread's arena has reserved.
const LARGE_BYTES: usize = 80 << 20;

/// Runs `work` while the process can map only 16 MiB more.
fn short_of_memory<T>(work: impl FnOnce() -> T) -> T {
    let pages: u64 =
        std::fs::read_to_string("/proc/self/statm").unwrap().split(' ').next().unwrap().parse().unwrap();
    let before = getrlimit(Resource::As);
    let current = Some(pages * rustix::param::page_size() as u64 + (16 << 20));
    setrlimit(Resource::As, Rlimit { current, ..before }).unwrap();
    let result = work();
    setrlimit(Resource::As, before).unwrap();
    result
}

fn scene(play: impl FnOnce(&[u8])) {
    alone(|| {
        transport::pin(Transport::Direct);
        child::record_log(LevelFilter::Warn);
        play(&vec![0; LARGE_BYTES]);
    });
}

/// Lets an inbox that has no memory for a copy receive until it has closed a connection. Returns its other events.
fn receive_without_memory(receiver: &mut Node, sender: &mut Node) -> Vec<OwnedEvent> {
    let (mut inbox, mut is_closed) = (Inbox::default(), false);
    wakeful_testkit::wait_until("the connection is closed", || {
        for _ in 0..100 {
            let _ = sender.turn();
            let mut host = |event: Event<'_>, outbox: &mut Outbox<'_>| match event {
                Event::Lost { reason, .. } | Event::PublisherLost { reason, .. } => {
                    is_closed = reason == LostReason::Closed;
                }
                _ => short_of_memory(|| inbox.on_event(event, outbox)),
            };
            let _ = receiver.engine.turn_at(receiver.now, &mut host);
        }
        is_closed
    });
    assert!(child::LOGGED.lock().unwrap().iter().any(|line| line.contains("no memory for a peer's record")));
    inbox.drain().collect()
}

#[test]
fn a_message_that_cannot_be_copied_is_not_confirmed() {
    scene(|large| {
        let (mut server, mut client) = pair();
        client.engine.send(&channel(), &[large]).unwrap();
        assert_eq!(receive_without_memory(&mut server, &mut client), []);
        let mut delivery = None;
        until(&mut [&mut client], "the loss", |nodes| {
            delivery = nodes[0].events().into_iter().find_map(|event| match event {
                OwnedEvent::Lost { peer, .. } => peer.delivery(),
                _ => None,
            });
            delivery.is_some()
        });
        assert_eq!(delivery.unwrap().unconfirmed(), 1);
    });
}

#[test]
fn a_reply_that_cannot_be_copied_ends_its_request() {
    scene(|large| {
        let (mut server, mut client) = pair();
        let request = client.engine.request(&channel(), &[b"?"], s(60)).unwrap();
        let token = wakeful_testkit::steps::next_token(&mut [&mut server, &mut client]);
        server.engine.reply(token, &[large]).unwrap();
        let events = receive_without_memory(&mut client, &mut server);
        assert_eq!(events, [OwnedEvent::Unanswered { request, why: Unanswered::RouteLost }]);
    });
}

#[test]
fn a_piece_that_a_node_cannot_copy_from_itself_ends_its_stream() {
    scene(|large| {
        let (mut node, _) = Node::join(listening("node").serve(channel(), weight(1)));
        let request = node.engine.request_stream((&mesh(), &channel()), &[b"?"], s(60)).unwrap();
        let token = wakeful_testkit::steps::next_token(&mut [&mut node]);
        node.engine.send_piece(&token, &[large]).unwrap();
        node.engine.reply(token, &[b"end"]).unwrap();
        let mut inbox = Inbox::default();
        let mut host =
            |event: Event<'_>, outbox: &mut Outbox<'_>| short_of_memory(|| inbox.on_event(event, outbox));
        for _ in 0..10 {
            let _ = node.engine.turn_at(node.now, &mut host);
        }
        let ends = Vec::from_iter(inbox.drain());
        assert_eq!(ends, [OwnedEvent::Unanswered { request, why: Unanswered::Cancelled }]);
    });
}

#[test]
fn a_published_record_that_cannot_be_copied_is_a_gap() {
    scene(|large| {
        let (mut source, mut sink) = (Node::new(), Node::new());
        let at =
            source.engine.bind_publisher(Publisher::new(channel(), any()).queue_bytes_max(1 << 30)).unwrap();
        sink.engine
            .subscribe(Subscriber::new(channel()).filter(b"").publisher((&at).try_into().unwrap()))
            .unwrap();
        until(&mut [&mut source, &mut sink], "the publisher", |nodes| {
            nodes[0].now += ms(10);
            !nodes[1].events().is_empty()
        });
        source.engine.publish(&channel(), b"t", &[large]).unwrap();
        let events = receive_without_memory(&mut sink, &mut source);
        assert!(matches!(events[..], [OwnedEvent::Gap { missed: 1, .. }]), "{events:?}");
    });
}

#[test]
fn a_record_that_cannot_be_queued_is_refused_and_one_that_cannot_be_assembled_ends_its_connection() {
    scene(|large| {
        let (mut server, mut client) = pair();
        assert_eq!(short_of_memory(|| client.engine.send(&channel(), &[large])), Err(SendError::OutOfMemory));
        client.engine.send(&channel(), &[large]).unwrap();
        short_of_memory(|| {
            until(&mut [&mut server, &mut client], "the loss", |nodes| !nodes[0].inbox.events.is_empty());
        });
        assert!(matches!(server.events()[..], [OwnedEvent::Lost { reason: LostReason::Closed, .. }]));
    });
}
