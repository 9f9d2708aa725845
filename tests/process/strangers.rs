//! A listener logs why it closes a stranger, in one line however often that happens.

use std::io::Write;
use std::net::TcpStream;

use log::{Level, LevelFilter};
use wakeful::{BindEndpoint, Publisher, Server, SessionListener, Transport};
use wakeful_testkit::{Node, any, channel, ms, pass_all, rid, s, transport, wait_until, zmtp};

use crate::logs::{lines, read};

const STALLED: &str = "because it has stalled in its handshake";

/// Returns five connections that have sent these bytes.
fn strangers(at: &BindEndpoint, bytes: &[u8]) -> Vec<TcpStream> {
    let address = at.as_str().split_once("://").unwrap().1;
    let connect = |_| {
        let mut stranger = TcpStream::connect(address).unwrap();
        stranger.write_all(bytes).unwrap();
        stranger
    };
    (0..5).map(connect).collect()
}

#[track_caller]
fn assert_line(words: &str) {
    let said = lines();
    assert!(matches!(&said[..], [(Level::Warn, _, text)] if text.contains(words)), "{words}: {said:?}");
}

#[test]
fn garbage_and_a_stall_each_get_one_line_with_their_cause() {
    transport::pin(Transport::Direct);
    read(LevelFilter::Warn);
    let sessions = || SessionListener::new(channel(), "ws://127.0.0.1:0".parse().unwrap());
    let handshake = [zmtp::greeting(), zmtp::ready("DEALER", b"")].concat();
    let cases: [(&str, &[u8], &str); 9] = [
        ("server", b"GET / HTTP/1.1\r\n\r\n", "does not speak ZeroMQ's protocol"),
        ("server", b"", STALLED),
        ("server", &handshake[..20], STALLED),
        ("server", &handshake, STALLED),
        ("publisher", b"SSH-2.0-OpenSSH_9.6\r\n", "does not speak ZeroMQ's protocol"),
        ("publisher", &handshake[..20], STALLED),
        ("sessions", b"\0\0\0\0", "does not speak WebSocket"),
        ("sessions", b"GET / HT", STALLED),
        ("proxied", b"GET / HTTP/1.1\r\n\r\n", "does not speak the PROXY protocol"),
    ];
    for (role, bytes, cause) in cases {
        let mut node = Node::new();
        let at = match role {
            "server" => node.engine.serve(Server::new(channel(), rid("server"), any())),
            "publisher" => node.engine.bind_publisher(Publisher::new(channel(), any())),
            _ => node.engine.listen_sessions(sessions().proxy_protocol(role == "proxied")),
        };
        for _ in 0..2 {
            let _strangers = strangers(at.as_ref().unwrap(), bytes);
            pass_all(&mut [&mut node], s(65), ms(500));
            assert_line(cause);
        }
    }
}

#[test]
#[ignore = "waits 20 s for libzmq"]
fn on_libzmq_a_stall_gets_that_line_too() {
    transport::pin(Transport::Libzmq);
    read(LevelFilter::Warn);
    let mut node = Node::new();
    let at = node.engine.serve(Server::new(channel(), rid("server"), any())).unwrap();
    let _strangers = strangers(&at, &zmtp::greeting()[..20]);
    wait_until("libzmq gives them up", || {
        let _ = node.turn();
        node.engine.snapshot().counters.failed_handshakes == 5
    });
    assert_line(STALLED);
}
