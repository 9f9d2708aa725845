//! What the direct transport takes from its process, and what it leaves alone.

use std::io::Write;
use std::net::TcpListener;

use wakeful::{Client, Endpoint, Inbox, Publisher, Server, Subscriber, Transport};
use wakeful_testkit::raw::{Admission, HELLO, channel_request, head, probe};
use wakeful_testkit::zmtp::{connect, greeting, ready, record};
use wakeful_testkit::{CHANNEL, Config, Node, any, channel, rid, transport, until, until_lost, wait_until};

use crate::child;

#[test]
#[cfg(target_os = "linux")]
fn the_direct_transport_starts_no_thread_and_takes_one_file_descriptor_for_each_socket() {
    child::alone(|| {
        let held = || {
            [child::descriptors(), std::fs::read_dir("/proc/self/task").unwrap().count()]
                .map(|it| i64::try_from(it).unwrap())
        };
        let mute = TcpListener::bind("127.0.0.1:0").unwrap();
        let mute = Endpoint::try_from(mute.local_addr().unwrap()).map(|at| (mute, at)).unwrap();
        let mut before = held();
        let mut takes = |what: &str, descriptors: i64| {
            let now = held();
            assert_eq!([now[0] - before[0], now[1] - before[1]], [descriptors, 0], "{what}");
            before = now;
        };
        transport::pin(Transport::Direct);
        let mut engine = transport::engine(Config::default());
        takes("engine", 2);
        let at = Endpoint::try_from(&engine.serve(Server::new(channel(), rid("a"), any())).unwrap()).unwrap();
        takes("server", 1);
        engine.bind_publisher(Publisher::new("ticks".parse().unwrap(), any())).unwrap();
        takes("publisher", 1);
        engine.connect(Client::new(channel(), rid("a")).server(mute.1.clone())).unwrap();
        engine
            .subscribe(Subscriber::new("ticks".parse().unwrap()).filter(b"").publisher(mute.1.clone()))
            .unwrap();
        wait_until("both dials", || !engine.turn(&mut Inbox::default()).work_left);
        takes("dials", 2);
        let _stranger = connect(&at);
        wait_until("accepted", || {
            let _ = engine.turn(&mut Inbox::default());
            engine.snapshot().silent == 1
        });
        takes("accepted, and the socket of the stranger", 1 + 1);
        drop(engine);
        takes("dropped", -7);
    });
}

/// A host in C does not ignore `SIGPIPE`, as one in Rust does.
#[test]
fn a_write_to_a_peer_that_has_gone_raises_no_signal() {
    child::alone(|| {
        let raised = std::sync::Arc::default();
        signal_hook::flag::register(signal_hook::consts::SIGPIPE, std::sync::Arc::clone(&raised)).unwrap();
        transport::pin(Transport::Direct);
        for bytes in [1, 100_000] {
            let (mut node, at) = Node::server("server");
            let hello = head(HELLO, &Admission::client("peer").bytes());
            let requests = record(&[&channel_request(1, CHANNEL), b"?"]).repeat(20);
            let mut peer = connect(&at);
            peer.write_all(
                &[greeting(), ready("DEALER", b""), record(&[&hello]), record(&[&probe(1)]), requests]
                    .concat(),
            )
            .unwrap();
            until(&mut [&mut node], "the requests", |nodes| nodes[0].engine.snapshot().replies == 20);
            drop(peer);
            for event in node.events() {
                if let wakeful::OwnedEvent::Request { token, .. } = event {
                    node.engine.reply(token, &[&vec![0; bytes]]).unwrap();
                }
            }
            until_lost(&mut [&mut node]);
        }
        assert!(!raised.load(std::sync::atomic::Ordering::SeqCst));
    });
}
