//! Helpers that let virtual time pass and read a host's events.

use std::time::Duration;

use wakeful::{LostReason, OwnedEvent, ReplyToken, RequestId};

use crate::{Node, Watchdog, rid, round, settle, until};

/// Turns a node exactly when `next_due` says, until `span` has passed or `done` returns true. After each
/// turn, `meanwhile` lets the other nodes act and the real sockets deliver.
pub fn follow(
    node: &mut Node,
    span: Duration,
    mut meanwhile: impl FnMut(&mut Node),
    mut done: impl FnMut(&Node) -> bool,
) {
    let end = node.now + span;
    while node.now < end && !done(node) {
        let due = node.engine.next_due().map_or(end, |next| next.at);
        node.now = due.clamp(node.now, end);
        let _ = node.turn();
        meanwhile(node);
    }
}

/// Returns the lost peers in order, each with the reason.
pub fn lost(events: &[OwnedEvent]) -> Vec<(String, LostReason)> {
    let lost = |event: &OwnedEvent| match event {
        OwnedEvent::Lost { peer, reason } => {
            Some((String::from_utf8_lossy(peer.rid().as_bytes()).into_owned(), *reason))
        }
        _ => None,
    };
    events.iter().filter_map(lost).collect()
}

/// Counts the `Ready` events.
pub fn became_ready(events: &[OwnedEvent]) -> usize {
    events.iter().filter(|event| matches!(event, OwnedEvent::Ready { .. })).count()
}

/// Returns the first part of each message, in order.
pub fn texts(events: &[OwnedEvent]) -> Vec<String> {
    let text = |event: &OwnedEvent| match event {
        OwnedEvent::Message { parts, .. } => Some(String::from_utf8_lossy(&parts[0]).into_owned()),
        _ => None,
    };
    events.iter().filter_map(text).collect()
}

/// Returns the index of the first event that fits.
pub fn position(events: &[OwnedEvent], fits: impl Fn(&OwnedEvent) -> bool) -> usize {
    events.iter().position(fits).unwrap_or_else(|| panic!("no such event: {events:?}"))
}

/// Returns how many records of this peer the node has handled.
pub fn served(node: &Node, name: &str) -> u64 {
    let snapshot = node.engine.snapshot();
    snapshot
        .connections
        .iter()
        .find(|each| *each.peer.rid() == rid(name))
        .map_or(0, |each| each.received.records)
}

/// Returns whether there are `peers` connections and each has delivered at least `records` records. With
/// three records, a connection is ready and has answered its first probe: a hello or admit, a probe, an ACK.
pub fn all_served(node: &Node, peers: usize, records: u64) -> bool {
    let connections = node.engine.snapshot().connections;
    connections.len() == peers && connections.iter().all(|each| each.received.records >= records)
}

/// Waits until both nodes are ready and have answered each other's first probe.
pub fn meet(server: &mut Node, client: &mut Node) {
    until(&mut [server, client], "ready and answered", |nodes| {
        nodes.iter().all(|node| node.ready_peers() == 1 && all_served(node, 1, 3))
    });
    server.events();
    client.events();
}

pub fn replied(request: RequestId, part: &[u8]) -> OwnedEvent {
    OwnedEvent::Replied { request, parts: vec![part.to_vec()] }
}

/// Returns why each peer or publisher was lost, in order.
pub fn reasons(events: &[OwnedEvent]) -> Vec<LostReason> {
    let reason = |event: &OwnedEvent| match event {
        OwnedEvent::Lost { reason, .. } | OwnedEvent::PublisherLost { reason, .. } => Some(*reason),
        _ => None,
    };
    events.iter().filter_map(reason).collect()
}

/// Takes a node's events, and returns the [`reasons`] among them.
pub fn losses(node: &mut Node) -> Vec<LostReason> {
    reasons(&node.events())
}

/// Waits for the next request at the first node, and returns its token.
pub fn next_token(nodes: &mut [&mut Node]) -> ReplyToken {
    let mut token = None;
    until(nodes, "the request", |nodes| {
        token = nodes[0].events().into_iter().find_map(|event| match event {
            OwnedEvent::Request { token, .. } => Some(token),
            _ => None,
        });
        token.is_some()
    });
    token.unwrap()
}

/// Two engines that are turned together: the one under test, and a healthy neighbour.
pub trait Neighbours: Sized {
    /// Returns the engine under test first.
    fn nodes(&mut self) -> [&mut Node; 2];

    /// Turns both nodes until `done` returns true.
    #[track_caller]
    fn until(&mut self, what: &str, mut done: impl FnMut(&mut Self) -> bool) {
        let watchdog = Watchdog::new();
        while !round(self, &watchdog, what, &|scene| scene.nodes().into(), &mut done) {}
    }

    fn settle(&mut self) {
        settle(&mut self.nodes());
    }
}

/// Returns why the node lost a peer. Panics if the node reported that loss twice.
pub fn loss_of(node: &Node, name: &str) -> Option<LostReason> {
    let mut reasons = lost(&node.inbox.events).into_iter().filter(|(peer, _)| peer == name);
    let reason = reasons.next();
    assert!(reasons.next().is_none(), "{name} was lost twice");
    reason.map(|(_, reason)| reason)
}

pub fn is_lost(event: &OwnedEvent) -> bool {
    matches!(event, OwnedEvent::Lost { .. })
}

/// Returns whether the only event is a stop that has left no request undone.
pub fn is_clean_stop(events: &[OwnedEvent]) -> bool {
    matches!(events, [OwnedEvent::Stopped { unfinished, .. }] if *unfinished == wakeful::Unfinished::default())
}
