//! Two nodes on two machines, joined by a cable that the tests cut. The machines are network namespaces of
//! Linux, and the cable is a veth pair. That needs root and `ip`.
//! `crates/wakeful-testkit/src/proxy.rs` needs neither: it cuts connections on loopback.

use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use super::process::Node;

const SERVER: &str = "10.231.7.1";
const CLIENT: &str = "10.231.7.2";

/// Runs `ip` with these words. Returns whether it succeeded.
fn ip(words: &str) -> bool {
    let run = Command::new("ip").args(words.split_whitespace()).output();
    run.is_ok_and(|output| output.status.success())
}

/// Two namespaces with one cable between them. Dropping this removes them.
struct Cable {
    server: String,
    client: String,
}

impl Cable {
    fn new() -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let name = format!("wk{}x{}", std::process::id(), NUMBER.fetch_add(1, Ordering::Relaxed));
        let cable = Self { server: format!("{name}s"), client: format!("{name}c") };
        let Self { server, client } = &cable;
        let is_there = ip(&format!("netns add {server}"))
            && ip(&format!("netns add {client}"))
            && ip(&format!("link add eth0 netns {server} type veth peer name eth0 netns {client}"))
            && [(server, SERVER), (client, CLIENT)].iter().all(|(end, address)| {
                ip(&format!("-n {end} address add {address}/24 dev eth0"))
                    && ip(&format!("-n {end} link set eth0 up"))
                    && ip(&format!("-n {end} link set lo up"))
            });
        assert!(is_there, "this test needs network namespaces");
        cable
    }

    /// Starts a server and a client, and waits until both are ready.
    fn nodes(&self) -> [Node; 2] {
        let mut server = Node::start_in(
            &self.server,
            &format!("server --channel orders --rid gateway --echo --bind tcp://{SERVER}:5555"),
        );
        server.next("listening");
        let client = format!("client --channel orders --rid trader --connect tcp://{SERVER}:5555");
        let mut client = Node::start_in(&self.client, &client);
        client.next("ready");
        server.next("ready");
        [server, client]
    }
}

impl Drop for Cable {
    fn drop(&mut self) {
        for end in [&self.server, &self.client] {
            ip(&format!("netns delete {end}"));
        }
    }
}

/// Waits until this node has lost its peer by a verdict.
fn await_verdict(node: &mut Node) {
    let lost = node.next("lost");
    assert_eq!(lost["reason"], "NoAnswer", "{lost}");
}

fn await_return(nodes: &mut [Node; 2]) {
    for node in nodes.iter_mut() {
        node.next("ready");
    }
}

#[test]
#[ignore = "needs network namespaces"]
fn when_a_cable_is_cut_both_nodes_pass_a_verdict_and_reconnect_after_its_repair() {
    let cable = Cable::new();
    let mut nodes = cable.nodes();
    assert!(ip(&format!("-n {} link set eth0 down", cable.client)));
    nodes.iter_mut().for_each(await_verdict);
    assert!(ip(&format!("-n {} link set eth0 up", cable.client)));
    await_return(&mut nodes);
}

/// The server receives everything, and nothing that it sends arrives. The client passes its verdict first and
/// closes the connection. The server may hear of that before its own verdict.
#[test]
#[ignore = "needs network namespaces"]
fn when_one_direction_fails_both_nodes_lose_their_peer() {
    let cable = Cable::new();
    let mut nodes = cable.nodes();
    assert!(ip(&format!("-n {} route add blackhole {CLIENT}/32", cable.server)));
    await_verdict(&mut nodes[1]);
    nodes[0].next("lost");
    assert!(ip(&format!("-n {} route delete blackhole {CLIENT}/32", cable.server)));
    await_return(&mut nodes);
}
