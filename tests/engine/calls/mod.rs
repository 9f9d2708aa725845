//! Where calls go, and what a server learns of its callers' patience.

mod deadlines;
mod keys;
mod late_turns;
mod one_peer;
mod pools;
mod queued;
mod selection;
mod streams;
mod wire;

use std::time::Duration;

use wakeful::{Balancing, Client, Endpoint, OwnedEvent, Peer, ReplyToken, RequestId, Server, Target};
use wakeful_testkit::mesh::{application, listening, mesh, plain, weight};
use wakeful_testkit::{Node, any, channel, rid, until};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    ClientServer,
    Mesh,
}

const KINDS: [Kind; 2] = [Kind::ClientServer, Kind::Mesh];

#[derive(Clone, Copy)]
enum Policy {
    HandleAll,
    SkipExpired,
    WaitAtMost(Duration),
}

impl Kind {
    fn serve(self, mut node: Node, name: &str, share: u32, policy: Policy) -> (Node, Endpoint) {
        macro_rules! with_policy {
            ($end:expr) => {
                match policy {
                    Policy::HandleAll => $end.shed_load(false),
                    Policy::SkipExpired => $end.skip_expired_requests(),
                    Policy::WaitAtMost(time) => $end.skip_expired_requests().request_wait_max(time),
                }
            };
        }
        let at = if self == Self::Mesh {
            let end = with_policy!(listening(name).serve(channel(), weight(share)));
            application(&node.engine.join(end).unwrap().unwrap())
        } else {
            node.serve(with_policy!(Server::new(channel(), rid(name), any()).weight(weight(share))))
        };
        (node, at)
    }

    /// Starts the servers "s0", "s1" and so on, with these weights.
    fn servers(self, weights: &[u32]) -> (Vec<Node>, Vec<Endpoint>) {
        let serve = |(at, share): (usize, &u32)| {
            self.serve(Node::new(), &format!("s{at}"), *share, Policy::HandleAll)
        };
        weights.iter().enumerate().map(serve).unzip()
    }

    fn dial(self, mut node: Node, name: &str, to: &[Endpoint], balancing: Balancing) -> Node {
        let to = to.iter().cloned();
        if self == Self::Mesh {
            node.engine.join(to.fold(plain(name).balancing(balancing), wakeful::MeshNode::peer)).unwrap();
        } else {
            node.engine
                .connect(to.fold(Client::new(channel(), rid(name)).balancing(balancing), Client::server))
                .unwrap();
        }
        node
    }

    /// Returns a caller and its server, both ready.
    fn pair_of(self, caller: Node, server: Node, policy: Policy) -> (Node, Node) {
        let (mut server, at) = self.serve(server, "server", 100, policy);
        let caller = self.dial(caller, "caller", &[at], Balancing::default());
        (ready(caller, std::slice::from_mut(&mut server)), server)
    }

    fn pair(self, policy: Policy) -> (Node, Node) {
        self.pair_of(Node::new(), Node::new(), policy)
    }

    fn ask(self, caller: &mut Node, timeout: Duration) -> RequestId {
        let (mesh, channel) = (mesh(), channel());
        let to: Target<'_> = if self == Self::Mesh { (&mesh, &channel).into() } else { (&channel).into() };
        caller.engine.request(to, &[b"?"], timeout).unwrap()
    }
}

/// Turns a caller and its servers until `done`, which gets the caller first.
fn run(caller: &mut Node, servers: &mut [Node], what: &str, done: impl FnMut(&mut [&mut Node]) -> bool) {
    until(&mut std::iter::once(caller).chain(servers).collect::<Vec<_>>(), what, done);
}

fn ready(mut caller: Node, servers: &mut [Node]) -> Node {
    run(&mut caller, servers, "ready", |nodes| {
        nodes[0].ready_peers() == nodes.len() - 1 && unanswered_probes(nodes[0]) == 0
    });
    for node in servers.iter_mut().chain([&mut caller]) {
        node.events();
    }
    caller
}

fn unanswered_probes(node: &Node) -> usize {
    node.engine.snapshot().connections.iter().filter(|each| each.asks > 0).count()
}

fn peer(node: &Node, name: &str) -> Peer {
    let all = node.engine.snapshot().connections;
    Peer::clone(&all.iter().find(|each| *each.peer.rid() == rid(name)).unwrap().peer)
}

/// Takes the events, and returns the tokens among them.
fn tokens(node: &mut Node) -> Vec<ReplyToken> {
    let token = |event| if let OwnedEvent::Request { token, .. } = event { Some(token) } else { None };
    node.events().into_iter().filter_map(token).collect()
}

/// Turns all nodes until the first has this many requests.
fn await_tokens(nodes: &mut [&mut Node], count: usize) -> Vec<ReplyToken> {
    let mut all = Vec::new();
    until(nodes, "the requests", |nodes| {
        all.extend(tokens(nodes[0]));
        all.len() >= count
    });
    assert_eq!(all.len(), count);
    all
}
