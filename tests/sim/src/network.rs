//! The network of a run. Engines on libzmq meet in the stand-in's world. Engines on the direct transport meet on
//! the simulated TCP, and take only the time and their file descriptors from that world.

use mio::tcp;
use wakeful::Transport;
use zmq::world::{self, Habits};

/// Makes the network of a run.
pub fn begin(habits: Habits) {
    world::begin(habits);
    tcp::with(|network| {
        // A connection carries one buffer in each latency, and in each turn of its hosts.
        network.latency_max = habits.latency.1 / 2;
        network.buffer_bytes =
            if habits.latency.0 > 100_000 { 64 << 10 } else { (2 * habits.buffer).max(16 << 10) };
    });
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
    tcp::with(|network| {
        network.cuts.retain(|cut| *cut != (from, to));
        network.cuts.extend(is_up.then_some((from, to)));
    });
}

/// Resets the connections between two nodes. On the direct transport, it resets all connections of the first.
pub fn reset(one: usize, other: usize, transport: Transport) {
    match transport {
        Transport::Direct => tcp::with(|network| network.reset(one)),
        _ => world::with(|world| world.reset(one, other)),
    }
}

/// Kills a process. `drop_engine` can send no last record.
pub fn kill(node: usize, drop_engine: impl FnOnce()) {
    world::with(|world| world.kill(node));
    tcp::with(|network| network.reset(node));
    drop_engine();
    world::with(|world| world.bury(node));
}

/// Describes the sockets of a node.
pub fn sockets_of(node: usize) -> Vec<String> {
    let mut sockets = world::with(|world| world.sockets_of(node));
    sockets.extend(tcp::with(|network| network.is_used_by(node)).then(|| "TCP".to_owned()));
    sockets
}
