//! `wait` sleeps while nothing can be done, and no longer, and a poll misses nothing.

use std::io::Write;
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{OwnedEvent, SessionListener};

use crate::kit::{Node, PATIENCE, TLS, Way, any, channel, next};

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

#[test]
fn a_reply_that_came_in_time_counts_although_the_host_turns_late() {
    const TIMEOUT: Duration = Duration::from_secs(3);
    let (mut client, mut server) = (Node::new(Way::Direct), Node::new(Way::Direct));
    client.connect(server.serve(any()));
    server.echoes(|| {
        next!(client, OwnedEvent::Ready { .. } => ());
        client.engine.request(&channel(), &[b"first"], PATIENCE).unwrap();
        client.engine.flush();
        // A second poll comes between the wake-up and its read.
        for _ in 0..2 {
            thread::sleep(Duration::from_millis(300));
            client.engine.wait(Some(Duration::ZERO)).unwrap();
        }
        thread::sleep(Duration::from_millis(10));
        next!(client, OwnedEvent::Replied { .. } => ());
        client.engine.request(&channel(), &[b"second"], TIMEOUT).unwrap();
        client.engine.flush();
        thread::sleep(TIMEOUT + Duration::from_millis(100));
        client.turn();
        let end = next!(client, end @ (OwnedEvent::Replied { .. } | OwnedEvent::Unanswered { .. }) => end);
        assert!(matches!(end, OwnedEvent::Replied { .. }), "{end:?}");
    });
}

/// On Windows, each closed socket takes a place in the next poll, and this crowd would fill two batches of the usual size.
/// Elsewhere the limit of open files may be low.
#[test]
fn a_reply_that_came_in_time_counts_although_a_crowd_of_sockets_has_closed() {
    const TIMEOUT: Duration = Duration::from_secs(1);
    let (mut client, mut server) = (Node::new(Way::Direct), Node::new(Way::Direct));
    let listener = SessionListener::new(channel(), "ws://127.0.0.1:0".parse().unwrap());
    let bound = client.engine.listen_sessions(listener.handshake_time_max(PATIENCE)).unwrap();
    let mut crowd = Vec::new();
    for _ in 0..if cfg!(windows) { 600 } else { 10 } {
        crowd.push(TcpStream::connect(bound.socket_addr().unwrap()).unwrap());
        client.turn();
    }
    client.connect(server.serve(any()));
    server.echoes(|| next!(client, OwnedEvent::Ready { .. } => ()));
    // Earlier input would put the server's socket ahead of the crowd.
    client.turn();
    // Without a strict budget, this one call closes them all.
    client.engine.unregister_sessions(&channel()).unwrap();
    client.engine.request(&channel(), &[b"question"], TIMEOUT).unwrap();
    client.engine.flush();
    let token = next!(server, OwnedEvent::Request { token, .. } => token);
    server.engine.reply(token, &[b"answer"]).unwrap();
    server.engine.flush();
    thread::sleep(TIMEOUT);
    client.turn();
    let end = next!(client, end @ (OwnedEvent::Replied { .. } | OwnedEvent::Unanswered { .. }) => end);
    assert!(matches!(end, OwnedEvent::Replied { .. }), "{end:?}");
}
