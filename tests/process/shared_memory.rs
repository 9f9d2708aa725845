//! Rings on a system that refuses calls or hides hang-ups, and what the log says about them.

use std::os::fd::AsFd;

use log::LevelFilter;
use rustix::process::{Resource, Rlimit, Signal, setrlimit};
use wakeful::{Endpoint, EngineBuilder, LostReason, OwnedEvent, Publisher, Server, Subscriber, Transport};
use wakeful_testkit::fanout::ticks;
use wakeful_testkit::steps::lost;
use wakeful_testkit::tls::USUAL;
use wakeful_testkit::{Node, any_path, channel, rid, s, seeded, settle, transport, until_ready};

use crate::child;
use crate::logs::{read, texts};
use crate::no_buffers::events_of_a_second;
use crate::node::process::Node as Command;

fn sharing(bytes: u64) -> EngineBuilder {
    transport::builder_on(Transport::Direct, seeded()).shared_memory_bytes_max(bytes)
}

fn ample() -> EngineBuilder {
    sharing(1 << 30)
}

/// Returns a node whose host has a poller of its own, so that it needs a doorbell for all input.
fn sleeper(builder: EngineBuilder) -> Node {
    let node = Node::of(builder.build().unwrap());
    let _ = node.engine.as_fd();
    node
}

/// Returns a server with a publisher, and its connected client with a subscriber.
fn connected(listener: EngineBuilder, dialler: EngineBuilder) -> [Node; 2] {
    let mut far = sleeper(listener);
    let server = far.serve(Server::new(channel(), rid("server"), any_path()));
    let feed = far.engine.bind_publisher(Publisher::new(ticks(), any_path()).keep_latest()).unwrap();
    let mut near = sleeper(dialler).dialling("client", &server);
    let subscriber = Subscriber::new(ticks()).keep_latest().filter(b"t");
    near.engine.subscribe(subscriber.publisher(Endpoint::try_from(&feed).unwrap())).unwrap();
    let mut nodes = [far, near];
    events_of_a_second(&mut nodes);
    assert_eq!(nodes.each_ref().map(Node::ready_peers), [1, 1]);
    nodes
}

#[test]
#[ignore = "needs a C compiler"]
fn a_refused_doorbell_is_repeated_for_input_and_for_room() {
    child::alone_with(
        |command| command.env("LD_PRELOAD", child::shim()).env("WAKEFUL_NO_DOORBELLS", "yes"),
        || {
            let mut nodes = connected(ample().ring_bytes(64 << 10), ample());
            assert!(
                nodes[1].engine.metrics().to_string().contains("\nwakeful_shared_memory_connections 2\n")
            );
            nodes[0].inbox.echo = true;
            nodes[1].engine.request(&channel(), &[b"x"], s(60)).unwrap();
            nodes[1].engine.add_filter(&ticks(), b"new").unwrap();
            assert!(matches!(events_of_a_second(&mut nodes)[..], [OwnedEvent::Replied { .. }]));
            nodes[0].engine.publish(&ticks(), b"new", &[&vec![7; 300_000]]).unwrap();
            assert!(matches!(events_of_a_second(&mut nodes)[..], [OwnedEvent::Published { .. }]));
        },
    );
}

#[test]
#[ignore = "needs a C compiler"]
fn a_killed_peer_is_lost_at_once_although_the_poller_reports_no_hang_up() {
    let _ = crate::node::process::binary();
    child::alone_with(
        |command| command.env("LD_PRELOAD", child::shim()).env("WAKEFUL_NO_HANG_UPS", "yes"),
        || {
            for last_words in ["none", "an unread reply", "an unread request"] {
                let at = any_path();
                let mut server = Command::start(&format!(
                    "server --channel orders --rid s --bind {at} --transport direct --shared-memory --echo"
                ));
                server.next("listening");
                let mut client = sleeper(ample()).dialling("client", &(&at).try_into().unwrap());
                until_ready(&mut [&mut client], 1);
                assert!(client.engine.snapshot().connections[0].has_shared_memory);
                server.next("ready");
                server.snapshot();
                settle(&mut [&mut client]);
                if last_words == "an unread request" {
                    server.signal(Signal::STOP);
                }
                if last_words != "none" {
                    client.engine.request(&channel(), &[b"x"], s(60)).unwrap();
                    client.flush();
                }
                if last_words == "an unread reply" {
                    server.next("request");
                    server.snapshot();
                }
                server.signal(Signal::KILL);
                server.end();
                settle(&mut [&mut client]);
                assert_eq!(lost(&client.inbox.events), [("s".into(), LostReason::Transport)], "{last_words}");
            }
        },
    );
}

/// Checks the end of the four lines that report the peers of [`connected`].
#[track_caller]
fn assert_reports(of_listener: &str, of_dialler: &str) {
    let lines = texts("wakeful::connection");
    let ends_of = |start: &str| {
        lines.iter().filter_map(|(_, line)| Some(line.split_once(start)?.1)).collect::<Vec<_>>()
    };
    // The dialler is ready first.
    let said =
        ["a peer is ready; ", "a publisher is ready; ", "a subscriber is connected; "].map(ends_of).concat();
    assert_eq!(said.len(), 4, "{lines:?}");
    for (said, wanted) in said.iter().zip([of_dialler, of_listener, of_dialler, of_listener]) {
        assert!(said.contains(wanted), "{wanted:?} in {lines:?}");
    }
}

#[test]
fn the_line_that_reports_a_peer_says_whether_it_shares_memory_and_why_not() {
    read(LevelFilter::Info);
    let secured = ample().tls(USUAL.1.trusting(&USUAL.0).server_name("127.0.0.1").unwrap());
    for (other, of_other, of_ample) in [
        (ample(), "it uses shared memory", "it uses shared memory"),
        (sharing(0), "socket, because this engine has not set", "socket, because the peer has not set"),
        (sharing(1), "socket, because this engine has too little", "socket, because the peer has too little"),
    ] {
        connected(other.clone(), ample());
        assert_reports(of_other, of_ample);
        connected(ample(), other);
        assert_reports(of_ample, of_other);
    }
    connected(secured.clone(), secured);
    assert_reports("because TLS", "because TLS");
}

#[track_caller]
fn assert_one_hint(words: &str) {
    let hints = texts("wakeful::hint");
    assert!(matches!(&hints[..], [(_, hint)] if hint.contains(words)), "{hints:?}");
}

#[test]
fn a_dialler_without_room_is_told_once_how_much_its_listener_needs() {
    read(LevelFilter::Warn);
    connected(ample().ring_bytes(64 << 20), sharing(100 << 20));
    assert_one_hint("it needs 134221824 bytes");
}

#[test]
fn a_refusal_by_the_system_warns_once_and_is_named_for_each_peer() {
    child::alone(|| {
        read(LevelFilter::Info);
        setrlimit(Resource::Fsize, Rlimit { current: Some(1 << 20), maximum: Some(1 << 20) }).unwrap();
        connected(ample(), ample());
        assert_one_hint("the system has refused");
        connected(ample(), ample());
        assert_reports("because the system has refused", "its system has refused");
    });
}

#[test]
fn a_dialler_without_a_free_file_descriptor_for_the_memory_warns_and_uses_its_socket() {
    child::alone(|| {
        read(LevelFilter::Warn);
        let mut server = sleeper(ample());
        let at = server.serve(Server::new(channel(), rid("server"), any_path()));
        let mut client = sleeper(ample()).dialling("client", &at);
        while server.engine.snapshot().shared_memory_bytes == 0 {
            assert_eq!(client.ready_peers(), 0, "no offer was made");
            let _ = (client.turn(), server.turn());
        }
        child::limit(3);
        let _ = client.turn();
        child::limit(256);
        until_ready(&mut [&mut server, &mut client], 1);
        assert_eq!(server.engine.snapshot().shared_memory_bytes, 0);
        assert_one_hint("the system has refused");
    });
}

#[test]
fn a_ring_that_keeps_frames_from_their_reader_brings_one_hint_with_a_size_that_does_not() {
    const FULL_HD: usize = 1920 * 1080 * 3;
    const HD: usize = 1280 * 720 * 3;
    read(LevelFilter::Warn);
    for (ring_bytes, record_bytes, topics, records_per_look, hint) in [
        (4 << 20, FULL_HD, 1, 2, Some("set `ring_bytes` to 67108864")),
        (4 << 20, HD, 1, 3, Some("set `ring_bytes` to 33554432")),
        (32 << 20, HD, 1, 3, None),
        (4 << 20, 640 * 480 * 3, 6, 18, Some("set `ring_bytes` to 67108864")),
        (4 << 20, 16_000, 200, 600, Some("set `ring_bytes` to 33554432")),
        (64 << 20, FULL_HD, 2, 16, Some("`ring_bytes` is at its maximum")),
        // Each frame streams through before the next.
        (4 << 20, FULL_HD, 1, 1, None),
        // The subscriber has stalled, which no size would mend.
        (64 << 10, 64, 10, 2_000, None),
        (64 << 20, FULL_HD, 1, 14, None),
    ] {
        let mut nodes = connected(ample().ring_bytes(ring_bytes), ample());
        let record = vec![7; record_bytes];
        for _ in 0..3 {
            for topic in (0..topics).cycle().take(records_per_look) {
                nodes[0].engine.publish(&ticks(), &[b't', topic], &[&record]).unwrap();
                let _ = nodes[0].turn();
            }
            settle(&mut nodes.each_mut());
        }
        match hint {
            Some(words) => assert_one_hint(words),
            None => assert_eq!(texts("wakeful::hint"), []),
        }
    }
}
