//! What an engine gives with nothing set, and how each default is turned off.

mod agreement;
mod dropped_topics;
mod feeds;
mod goodput;
mod limits;
mod overload;
mod replays;
mod send_queues;
mod totals;

use wakeful::{Client, Endpoint, EngineBuilder, Server, Transport};
use wakeful_testkit::{Node, any_path, channel, rid, transport, until_ready};

fn node() -> Node {
    node_with(|builder| builder)
}

fn node_with(settings: impl FnOnce(EngineBuilder) -> EngineBuilder) -> Node {
    Node::of(settings(transport::direct()).build().unwrap())
}

/// Only the buffers of a path stay full while nobody reads.
fn server() -> Server {
    Server::new(channel(), rid("server"), any_path())
}

fn client() -> Client {
    Client::new(channel(), rid("client"))
}

/// Returns a client and a server that are ready.
fn pair(client: Client, (mut far, server): (Node, Server)) -> (Node, Node) {
    let (mut near, at) = (node(), Endpoint::try_from(&far.engine.serve(server).unwrap()).unwrap());
    near.engine.connect(client.server(at)).unwrap();
    until_ready(&mut [&mut near, &mut far], 1);
    near.events();
    far.events();
    (near, far)
}

#[test]
fn the_transport_is_the_direct_one_unless_another_is_set() {
    assert_eq!(EngineBuilder::new().build().unwrap().transport(), Transport::Direct);
    let engine = EngineBuilder::new().transport(Transport::Libzmq).build().unwrap();
    assert_eq!(engine.transport(), Transport::Libzmq);
}

#[test]
fn the_preset_chooses_nothing() {
    assert_eq!(format!("{:?}", EngineBuilder::recommended()), format!("{:?}", EngineBuilder::new()));
}

#[test]
fn a_call_waits_for_the_next_flush_unless_that_is_turned_off() {
    for is_deferred in [true, false] {
        let far = if is_deferred { node() } else { node_with(|builder| builder.deferred_flush(false)) };
        let (_near, mut far) = pair(client(), (far, server()));
        let peer = far.engine.snapshot().connections[0].peer.connection();
        far.engine.send(peer, &[b"hello"]).unwrap();
        assert_eq!(far.engine.snapshot().connections[0].flow.queued > 0, is_deferred);
    }
}
