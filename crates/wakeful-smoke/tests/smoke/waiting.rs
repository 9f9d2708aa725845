//! `wait` sleeps while nothing can be done, and no longer.

use std::io::Write;
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use wakeful::SessionListener;

use crate::kit::{Node, PATIENCE, TLS, Way, channel};

#[test]
fn a_waker_ends_each_wait() {
    let (mut node, begun) = (Node::new(Way::Direct), Instant::now());
    for _ in 0..300 {
        let waker = node.engine.waker();
        thread::scope(|scope| {
            scope.spawn(|| waker.wake());
            node.step();
        });
    }
    assert!(begun.elapsed() < PATIENCE);
}

/// Its socket is always writable, and each wake-up causes a read.
#[test]
fn a_stalled_handshake_lets_the_host_sleep() {
    let mut node = Node::new(Way::Direct);
    let listener = SessionListener::new(channel(), "tls://127.0.0.1:0".parse().unwrap()).tls(TLS.clone());
    let bound = node.engine.listen_sessions(listener).unwrap();
    let mut stream = TcpStream::connect(bound.socket_addr().unwrap()).unwrap();
    stream.write_all(&[22, 3, 1, 1, 0, 1]).unwrap();
    let (begun, mut turns) = (Instant::now(), 0);
    while begun.elapsed() < Duration::from_secs(2) {
        node.step();
        turns += 1;
    }
    assert!(turns < 100, "{turns} turns");
}
