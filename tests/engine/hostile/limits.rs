//! What a listener takes from a stranger before the handshake ends, and the limit on records of a mesh.

use std::io::Write;

use wakeful::{
    Client, Endpoint, OwnedEvent, Publisher, RegisterError, Registration, Secret, SendError, Server,
};
use wakeful_testkit::mesh::{listening, mesh, named, plain, weight};
use wakeful_testkit::peer::{Kind, Peer};
use wakeful_testkit::steps::next_token;
use wakeful_testkit::zmtp::{beside, connect, greeting, is_closed, large};
use wakeful_testkit::{Node, any, channel, keys, rid, s, settle, until, until_lost, until_ready};

const MIB: u64 = 1 << 20;

fn secret() -> Secret {
    Secret::new("right").unwrap()
}

fn server(with: impl FnOnce(Server) -> Server) -> (Node, Endpoint) {
    let mut node = Node::new();
    let bound = node.engine.serve(with(Server::new(channel(), rid("server"), any()))).unwrap();
    (node, Endpoint::try_from(&bound).unwrap())
}

/// Returns the start of a handshake whose first frame claims one byte more than this.
fn above(bytes: u64, mechanism: &str) -> Vec<u8> {
    let mut greeting = greeting();
    greeting[12..][..mechanism.len()].copy_from_slice(mechanism.as_bytes());
    [greeting, large(4, bytes + 1)].concat()
}

fn closes_and_counts((mut node, at): (Node, Endpoint), bytes: &[u8]) {
    let mut stream = connect(&at);
    stream.write_all(bytes).unwrap();
    assert!(beside(&mut node, || is_closed(&mut stream)));
    until(&mut [&mut node], "the count", |nodes| nodes[0].engine.snapshot().counters.failed_handshakes == 1);
}

#[test]
fn an_http_request_is_closed_at_once_and_counted() {
    let mut publisher = Node::new();
    let at = Endpoint::try_from(&publisher.engine.bind_publisher(Publisher::new(channel(), any())).unwrap())
        .unwrap();
    closes_and_counts((publisher, at), b"GET / HTTP/1.1\r\n\r\n");
    for listener in [server(|it| it), server(|it| it.secret(secret())), Node::listens(listening("a"))] {
        closes_and_counts(listener, b"GET / HTTP/1.1\r\n\r\n");
    }
}

#[test]
fn a_peer_that_leaves_is_no_failed_handshake() {
    let (mut server, client) = wakeful_testkit::pair();
    drop(client);
    until_lost(&mut [&mut server]);
    settle(&mut [&mut server]);
    assert_eq!(server.engine.snapshot().counters.failed_handshakes, 0);
}

#[test]
fn a_huge_handshake_frame_is_refused_before_its_bytes_arrive() {
    closes_and_counts(server(|it| it), &above(u32::MAX.into(), "NULL"));
    closes_and_counts(server(Server::require_flow_control), &above(2 * MIB, "NULL"));
    closes_and_counts(server(|it| it.secret(secret())), &above(2 * MIB, "PLAIN"));
    closes_and_counts(Node::listens(listening("a").secret(secret())), &above(2 * MIB, "PLAIN"));
    closes_and_counts(Node::listens(listening("a").message_bytes_max(4096)), &above(MIB, "NULL"));
}

#[test]
#[ignore = "needs a libzmq with CURVE"]
fn with_curve_a_huge_handshake_frame_is_refused() {
    let node = listening("a").keys(keys::pair()).allowed_keys([keys::pair().public]);
    for node in [node.clone().require_flow_control(), node.message_bytes_max(4096)] {
        closes_and_counts(Node::listens(node), &above(3 * MIB, "CURVE"));
    }
}

#[test]
fn large_records_pass_the_bound_on_frames_in_pieces() {
    let (mut server, at) = server(|it| it.secret(secret()).require_flow_control());
    let mut client = Node::new();
    client.engine.connect(Client::new(channel(), rid("client")).server(at).secret(secret())).unwrap();
    until_ready(&mut [&mut server, &mut client], 1);
    // A client that closes may send far more than its window.
    for (bytes, closes) in [(5 << 20, false), (20 << 20, true)] {
        client.engine.send(&channel(), &[&vec![7; bytes]]).unwrap();
        if closes {
            client.engine.unregister(&Registration::Client(channel())).unwrap();
        }
        until(&mut [&mut server, &mut client], "the message", |nodes| {
            nodes[0].events().iter().any(|it| match it {
                OwnedEvent::Message { parts, .. } => parts[0].len() == bytes,
                OwnedEvent::Lost { reason, .. } => panic!("lost before {bytes} bytes came: {reason:?}"),
                _ => false,
            })
        });
    }
}

#[test]
fn mesh_nodes_keep_to_each_others_limit_on_both_lanes() {
    let refused = Node::new().engine.join(plain("a").message_bytes_max(4095));
    assert_eq!(refused, Err(RegisterError::MessageLimit { bytes: 4095 }));
    // These channels make each admission larger than the limit.
    let node = |name| {
        let node = listening(name).message_bytes_max(4096).serve(named(name), weight(1));
        (0..30).fold(node, |node, at| node.serve(named(&format!("{at:0200}")), weight(1)))
    };
    let (mut a, at) = Node::listens(node("a"));
    let (mut b, _) = Node::join(node("b").peer(at));
    let nodes = &mut [&mut a, &mut b];
    until_ready(nodes, 1);
    for callee in ["a", "b"].map(named) {
        for node in nodes.iter_mut() {
            let refused = node.engine.send((&mesh(), &callee), &[&[0; 4090]]);
            assert_eq!(refused, Err(SendError::TooLarge { bytes: 4097, bytes_max: 4096 }));
        }
        nodes[1].engine.request((&mesh(), &callee), &[&[0; 4081]], s(5)).unwrap();
        let token = next_token(nodes);
        let refused = nodes[0].engine.reply(token, &[&[0; 4096]]).unwrap_err();
        assert!(format!("{refused:?}").contains("TooLarge"), "{refused:?}");
        nodes.reverse();
    }
}

#[test]
fn a_mesh_peer_that_ignores_the_limit_is_lost() {
    let (mut node, at) = Node::listens(listening("a").serve(channel(), weight(1)).message_bytes_max(4096));
    let peer = Peer::join(Kind::Mesh, "b", &at, &mut node);
    assert!(peer.message(b"fits") && peer.message(&[b'x'; 4096]));
    until_lost(&mut [&mut node]);
    assert_eq!(wakeful_testkit::steps::texts(&node.events()), ["fits"]);
}
