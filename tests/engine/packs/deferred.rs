//! Deferred flushing: calls between turns leave with the next turn, wait or flush.

use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use wakeful::{Client, DueReason, Endpoint, Publisher, Registration, SendError, Subscriber};
use wakeful_testkit::fanout::{published, ticks};
use wakeful_testkit::raw::{CHANNEL_SEND, Raw};
use wakeful_testkit::steps::texts;
use wakeful_testkit::{
    Node, any, channel, ms, pair_with, rid, seeded, transport, until, until_lost, until_ready,
};

fn deferring() -> Node {
    Node::of(transport::builder(seeded()).deferred_flush(true).build().unwrap())
}

fn queued(node: &Node) -> u64 {
    node.engine.snapshot().connections.iter().map(|each| each.flow.queued).sum()
}

fn is_readable(node: &Node) -> bool {
    poll(&mut [PollFd::new(&node.engine.as_fd(), PollFlags::IN)], Some(&Timespec::default())).unwrap() == 1
}

#[test]
fn single_calls_wait_in_one_pack_until_a_turn_a_wait_or_a_flush() {
    let (mut server, mut client) = pair_with(deferring());
    let releases: [fn(&mut Node); 4] = [
        |node| _ = node.turn(),
        |node| node.engine.wait(Some(ms(0))).unwrap(),
        |node| node.engine.flush(),
        |node| node.engine.outbox().flush(),
    ];
    for release in releases {
        for text in ["a", "b", "c"] {
            client.engine.send(&channel(), &[text.as_bytes()]).unwrap();
        }
        assert_eq!(queued(&client), 3 * 20);
        release(&mut client);
        assert_eq!(queued(&client), 0);
        until(&mut [&mut server], "the messages", |nodes| texts(&nodes[0].inbox.events) == ["a", "b", "c"]);
        server.events();
    }
}

#[test]
fn without_deferred_flush_a_call_leaves_at_once() {
    transport::without_deferred_flush("it is about that setting");
    let (_server, mut client) = wakeful_testkit::pair();
    client.engine.send(&channel(), &[b"a"]).unwrap();
    assert_eq!(queued(&client), 0);
}

#[test]
fn the_first_deferred_call_makes_a_turn_due_and_the_descriptor_readable() {
    let (mut server, mut client) = pair_with(deferring());
    for _ in 0..3 {
        until(&mut [&mut server, &mut client], "quiet", |nodes| !is_readable(nodes[1]));
        client.engine.send(&channel(), &[b"a"]).unwrap();
        assert!(is_readable(&client));
        assert_eq!(client.engine.next_due().unwrap().reason, DueReason::WorkLeft);
    }
}

#[test]
fn a_full_pack_leaves_at_once_and_a_full_queue_is_followed_by_its_event() {
    let (mut server, mut client) = pair_with(deferring());
    let mut sent = 0;
    let refused =
        std::iter::repeat_with(|| client.engine.send(&channel(), &[&[b'x'; 1000]])).find_map(|it| {
            sent += usize::from(it.is_ok());
            it.err()
        });
    assert_eq!(refused, Some(SendError::WouldBlock));
    until(&mut [&mut server], "the first pack", |nodes| !texts(&nodes[0].inbox.events).is_empty());
    until(&mut [&mut server, &mut client], "all messages", |nodes| {
        texts(&nodes[0].inbox.events).len() == sent
    });
    assert!(client.events().iter().any(|event| matches!(event, wakeful::OwnedEvent::Writable { .. })));
}

#[test]
fn every_end_flushes() {
    let ends: [fn(Node) -> Option<Node>; 5] = [
        |_| None,
        |mut node| (node.engine.stop(&mut node.inbox), Some(node)).1,
        |mut node| node.engine.unregister(&Registration::Client(channel())).ok().map(|()| node),
        |mut node| node.engine.set_server_endpoints(&channel(), &[]).ok().map(|()| node),
        |mut node| node.engine.close(node.engine.snapshot().connections[0].peer.connection()).then_some(node),
    ];
    for end in ends {
        let (mut server, mut client) = pair_with(deferring());
        client.send("a");
        client.send("b");
        let mut client = end(client);
        until(&mut [&mut server], "the messages", |nodes| texts(&nodes[0].inbox.events) == ["a", "b"]);
        until_lost(&mut [Some(&mut server), client.as_mut()].into_iter().flatten().collect::<Vec<_>>());
    }
}

#[test]
fn deferred_calls_are_spread_over_the_servers_like_any_others() {
    let [(mut one, first), (mut other, second)] = ["one", "other"].map(Node::server);
    let mut client = deferring();
    client.engine.connect(Client::new(channel(), rid("client")).server(first).server(second)).unwrap();
    until(&mut [&mut one, &mut other, &mut client], "ready", |nodes| nodes[2].ready_peers() == 2);
    until_ready(&mut [&mut one, &mut other], 1);
    for _ in 0..100 {
        client.engine.send(&channel(), &[b"a"]).unwrap();
    }
    client.engine.flush();
    until(&mut [&mut one, &mut other], "half each", |nodes| {
        nodes.iter().all(|it| texts(&it.inbox.events).len() == 50)
    });
}

#[test]
fn a_peer_without_credit_gets_each_call_at_once() {
    let mut raw = Raw::server("server");
    let mut client = deferring().dialling("client", &raw.endpoint);
    raw.hello(&mut client);
    raw.admit(&mut client);
    client.send("a");
    wakeful_testkit::wait_until("the message", || {
        raw.poll();
        raw.taken(CHANNEL_SEND).len() == 1
    });
}

#[test]
fn published_records_leave_with_a_flush_and_with_the_end_of_their_publisher() {
    let (mut source, mut sink) = (deferring(), Node::new());
    let bound = source.engine.bind_publisher(Publisher::new(ticks(), any()).numbered()).unwrap();
    let at = Endpoint::try_from(&bound).unwrap();
    sink.engine.subscribe(Subscriber::new(ticks()).numbered().filter(b"").publisher(at)).unwrap();
    until(&mut [&mut source, &mut sink], "ready", |nodes| {
        nodes[0].now += ms(1);
        nodes[1].engine.snapshot().sources.len() == 1
    });
    let releases: [fn(&mut Node); 2] = [
        |node| node.engine.flush(),
        |node| node.engine.unregister(&Registration::Publisher(ticks())).unwrap(),
    ];
    for release in releases {
        (0..3).for_each(|_| source.engine.publish(&ticks(), b"t", &[b"x"]).unwrap());
        release(&mut source);
        until(&mut [&mut sink], "the records", |nodes| published(&nodes[0].inbox.events).len() == 3);
        sink.events();
    }
}
