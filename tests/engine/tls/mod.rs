//! TLS on the direct transport and for sessions. The contract's own tests run under it with `TRANSPORT=tls`.

mod authorities;
mod fairness;
mod files;
mod identity;
mod rotation;
mod sessions;
mod traffic;

use wakeful::{
    Client, Endpoint, EngineBuilder, Failure, OwnedEvent, Peer, PeerCertificate, Server, Tls, Transport,
};
use wakeful_testkit::openmetrics::Exposed;
use wakeful_testkit::{Config, Node, any, channel, rid, seeded, transport, until};

fn builder(config: Config) -> EngineBuilder {
    transport::builder_on(Transport::Direct, config)
}

fn plain() -> Node {
    Node::of(builder(seeded()).build().unwrap())
}

fn under(tls: &Tls) -> Node {
    Node::of(builder(seeded()).tls(tls.clone()).build().unwrap())
}

fn serving(mut node: Node) -> (Node, Endpoint) {
    let bound = node.engine.serve(Server::new(channel(), rid("server"), any())).unwrap();
    (node, Endpoint::try_from(&bound).unwrap())
}

fn client(name: &str, tls: &Tls, server: &Endpoint) -> Node {
    let mut node = plain();
    node.engine.connect(Client::new(channel(), rid(name)).server(server.clone()).tls(tls.clone())).unwrap();
    node
}

/// Turns both until the dialler is ready, or its attempt has failed.
fn outcome(listener: &mut Node, dialler: &mut Node) -> Result<(), Failure> {
    let mut outcome = None;
    until(&mut [dialler, listener], "an outcome", |nodes| {
        outcome = nodes[0].inbox.events.iter().find_map(|event| match event {
            OwnedEvent::Ready { .. } | OwnedEvent::PublisherReady { .. } => Some(Ok(())),
            OwnedEvent::Failed { failure, .. } => Some(Err(*failure)),
            _ => None,
        });
        outcome.is_some()
    });
    outcome.unwrap()
}

fn peer(node: &Node, name: &str) -> Peer {
    let mut connections = node.engine.snapshot().connections.into_iter();
    Peer::clone(&connections.find(|each| *each.peer.rid() == rid(name)).unwrap().peer)
}

fn names(certificate: Option<&PeerCertificate>) -> Vec<String> {
    certificate.unwrap().names().map(String::from).collect()
}

fn metric(node: &Node, name: &str, reason: &str) -> i64 {
    Exposed::read(&node.engine.metrics().to_string()).value(name, &[("reason", reason)]) as i64
}
