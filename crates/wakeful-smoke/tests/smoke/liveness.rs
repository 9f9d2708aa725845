//! Peers that are absent, leave or fall silent.

use std::time::Instant;

use wakeful::{Failure, LostReason, OwnedEvent, PEER_DEADLINE};

use crate::kit::{Node, any, in_each_way, next};

#[test]
fn a_server_that_stops_turning_gets_a_verdict() {
    in_each_way(|way| {
        let (mut client, mut server, begun) = (Node::new(way), Node::new(way), Instant::now());
        client.connect(server.serve(any()));
        server.echoes(|| next!(client, OwnedEvent::Ready { .. } => ()));
        let reason = next!(client, OwnedEvent::Lost { reason, .. } => reason);
        assert!(matches!(reason, LostReason::Silence(_)), "{reason:?}");
        assert!(begun.elapsed() >= PEER_DEADLINE);
    });
}

#[test]
fn a_client_loses_a_dropped_server_without_a_verdict_and_finds_its_successor() {
    in_each_way(|way| {
        let (mut client, mut server) = (Node::new(way), Node::new(way));
        // Below the ephemeral range, no other test takes the port while it is free.
        let first = 10_000 + std::process::id() as u16 % 200 * 90 + way as u16 * 30;
        let port = (first..first + 30).find(|port| std::net::TcpListener::bind(("127.0.0.1", *port)).is_ok());
        let at = format!("tcp://127.0.0.1:{}", port.unwrap());
        client.connect(server.serve(at.parse().unwrap()));
        server.echoes(|| next!(client, OwnedEvent::Ready { .. } => ()));
        drop(server);
        let reason = next!(client, OwnedEvent::Lost { reason, .. } => reason);
        assert!(!matches!(reason, LostReason::Silence(_)), "{reason:?}");
        assert_eq!(next!(client, OwnedEvent::Failed { failure, .. } => failure), Failure::Unreachable);
        let mut successor = Node::new(way);
        successor.serve(at.parse().unwrap());
        successor.echoes(|| next!(client, OwnedEvent::Ready { .. } => ()));
    });
}
