//! The network of a run. On libzmq, processes meet in the stand-in's world. On the direct transport they meet on the
//! simulated TCP, and take only the time and their file descriptors from that world. One of the two is empty, so each
//! fault and each question goes to both.

use std::collections::BTreeMap;

use mio::tcp;
use tap::Evidence;
use wakeful::Transport;
use zmq::world::{self, Habits};

/// Makes the network of a run. `tcp_buffer` is the size of each buffer of TCP.
pub fn begin(transport: Transport, habits: Habits, tcp_buffer: usize) {
    world::begin(habits);
    tcp::with(|network| {
        (network.latency_max, network.buffer_bytes) = (habits.latency.1 / 2, tcp_buffer);
        network.is_tapped = transport == Transport::Direct;
    });
}

/// Returns the transport of all engines of the run.
pub fn transport() -> Transport {
    if tcp::with(|network| network.is_tapped) { Transport::Direct } else { Transport::Libzmq }
}

/// Returns when something moves next.
pub fn next_at() -> u64 {
    let next = world::with(|world| world.next_at()).into_iter().chain(tcp::with(|network| network.next_at()));
    next.min().unwrap_or(u64::MAX)
}

/// Moves everything that is due at `now`.
pub fn advance(now: u64) {
    world::with(|world| world.advance(now));
    tcp::with(|network| network.advance(now));
}

/// Blocks or reopens the path from one node to another.
pub fn wall(from: usize, to: usize, is_up: bool) {
    world::with(|world| world.wall(from, to, is_up));
    tcp::with(|network| network.wall(from, to, is_up));
}

/// Resets the connections between two nodes.
pub fn reset(one: usize, other: usize) {
    world::with(|world| world.reset(one, other));
    tcp::with(|network| network.reset(one, Some(other)));
}

/// Delays the input and output of a node until a time, or with `None` no longer. libzmq's I/O thread stands still,
/// and TCP moves small pieces with long gaps.
pub fn lag(node: usize, until: Option<u64>) {
    world::with(|world| world.hold_io(node, until.is_some()));
    tcp::with(|network| network.slow = until.map(|until| (node, until)).or(network.slow));
}

/// Kills a process. The drop of its engine can then send no last record.
pub fn kill(process: usize) {
    world::with(|world| world.kill(process));
    tcp::with(|network| network.kill(process));
}

/// Returns whether a connection that was up before `until` can bring evidence from one node to another.
pub fn is_linked(from: usize, to: usize, has_probes: bool, until: u64) -> bool {
    world::with(|world| world.is_linked(from, to, has_probes, until))
        || tcp::with(|network| network.is_linked(from, to, has_probes, until))
}

/// Returns whether a connection between two nodes is half-open.
pub fn has_half_open(one: usize, other: usize) -> bool {
    world::with(|world| world.has_half_open(one, other))
        || tcp::with(|network| network.has_half_open(one, other))
}

/// Returns whether newer evidence has arrived, and is not read.
pub fn has_unread(evidence: &Evidence) -> bool {
    let arrived = tcp::with(|network| network.ends.get(evidence.end).map_or(0, |end| end.arrived));
    world::with(|world| world.has_unread(evidence)) || tap::with(|tap| tap.has_unread(evidence, arrived))
}

/// Returns for each end of a process the number in the last reply or published record of a peer that has arrived, read or not.
pub fn arrived(own: usize, peer: usize) -> BTreeMap<usize, u64> {
    let bytes = |end: usize| tcp::with(|network| network.ends[end].arrived);
    let mut numbers = tap::with(|tap| tap.numbers(own, peer, bytes));
    numbers.extend(world::with(|world| world.unread_numbers(own, peer)));
    numbers
}

/// Describes the sockets of a node.
pub fn sockets_of(node: usize) -> Vec<String> {
    let mut sockets = world::with(|world| world.sockets_of(node));
    sockets.extend(tcp::with(|network| network.is_used_by(node)).then(|| "TCP".to_owned()));
    sockets
}
