//! Small and large records in each topology.

use wakeful::{
    EngineBuilder, Lanes, MeshName, MeshNode, OwnedEvent, Publisher, Rid, SendError, Subscriber, Target,
};

use crate::kit::{LARGE, Node, PATIENCE, Way, any, channel, in_each_way, next, payload, sizes};

fn converse<'t>(node: &mut Node, to: impl Into<Target<'t>> + Copy) {
    next!(node, OwnedEvent::Ready { .. } => ());
    for sent in sizes().map(payload) {
        node.engine.request(to, &[&sent], PATIENCE).unwrap();
        assert!(next!(node, OwnedEvent::Replied { parts, .. } => parts) == [sent]);
    }
}

fn client_and_server(mut client: Node, mut server: Node, at: &str) {
    client.connect(server.serve(at.parse().unwrap()));
    server.echoes(|| converse(&mut client, &channel()));
}

#[test]
fn a_server_answers_its_client() {
    in_each_way(|way| client_and_server(Node::new(way), Node::new(way), "tcp://127.0.0.1:0"));
}

fn other_transport() -> Node {
    Node::new(if crate::kit::HAS_LIBZMQ { Way::Libzmq } else { Way::Direct })
}

#[test]
fn a_client_with_a_source_address_meets_a_server_on_libzmq_where_that_exists() {
    let client = EngineBuilder::new().source_address([127, 0, 0, 1].into());
    client_and_server(Node::of(client), other_transport(), "tcp://127.0.0.1:0");
}

#[cfg(unix)]
#[test]
fn a_server_answers_over_ipc() {
    client_and_server(Node::new(Way::Direct), other_transport(), "ipc://*");
}

#[cfg(unix)]
#[test]
fn a_server_answers_through_shared_memory_where_the_system_has_it() {
    let builder = EngineBuilder::new().shared_memory_bytes_max(64 << 20);
    let mut server = Node::of(builder.clone());
    let mut client = Node::of(builder);
    client.connect(server.serve("ipc://*".parse().unwrap()));
    server.echoes(|| converse(&mut client, &channel()));
    assert_eq!(client.engine.snapshot().connections[0].has_shared_memory, cfg!(target_os = "linux"));
}

#[test]
fn a_stream_of_many_windows_arrives_in_order() {
    const COUNT: u32 = 500;
    in_each_way(|way| {
        let (mut client, mut server, mut sent) = (Node::new(way), Node::new(way), 0_u32);
        client.connect(server.serve(any()));
        client.beside(
            |engine, event| {
                while matches!(event, OwnedEvent::Ready { .. } | OwnedEvent::Writable { .. }) && sent < COUNT
                {
                    match engine.send(&channel(), &[&sent.to_be_bytes(), &[7; 8_000]]) {
                        Ok(()) => sent += 1,
                        Err(error) => return assert_eq!(error, SendError::WouldBlock),
                    }
                }
            },
            || {
                for number in 0..COUNT {
                    assert_eq!(
                        next!(server, OwnedEvent::Message { parts, .. } => parts)[0],
                        number.to_be_bytes()
                    );
                }
            },
        );
    });
}

fn member(rid: &str) -> MeshNode {
    MeshNode::new("lobby".parse().unwrap(), rid.parse().unwrap()).message_bytes_max(2 * LARGE as u32)
}

#[test]
fn a_mesh_node_answers_another() {
    in_each_way(|way| {
        let (mut north, mut south) = (Node::new(way), Node::new(way));
        let lanes =
            south.engine.join(member("south").listen(Lanes { application: any(), completion: any() }));
        north
            .engine
            .join(member("north").peer((&lanes.unwrap().unwrap().application).try_into().unwrap()))
            .unwrap();
        let (lobby, rid) = (MeshName::new("lobby").unwrap(), Rid::new("south").unwrap());
        south.echoes(|| converse(&mut north, (&lobby, &rid)));
    });
}

#[test]
fn a_mesh_node_sends_to_itself() {
    let (mut node, lobby) = (Node::new(Way::Direct), MeshName::new("lobby").unwrap());
    let alone = member("alone").listen(Lanes { application: any(), completion: any() });
    node.engine.join(alone.serve(channel(), wakeful::Weight::new(1).unwrap())).unwrap();
    for sent in sizes().map(payload) {
        node.engine.send((&lobby, &channel()), &[b"first", &sent]).unwrap();
        assert!(next!(node, OwnedEvent::Message { parts, .. } => parts) == [b"first".to_vec(), sent]);
    }
}

#[test]
fn a_subscriber_gets_the_records_of_its_filter() {
    in_each_way(|way| {
        let (mut publisher, mut subscriber, most) = (Node::new(way), Node::new(way), 2 * LARGE as u32);
        let bound = publisher.engine.bind_publisher(Publisher::new(channel(), any()));
        let wish = Subscriber::new(channel()).message_bytes_max(most).filter(b"gold");
        subscriber.engine.subscribe(wish.publisher((&bound.unwrap()).try_into().unwrap())).unwrap();
        publisher.echoes(|| next!(subscriber, OwnedEvent::PublisherReady { .. } => ()));
        for sent in sizes().map(payload) {
            publisher.engine.publish(&channel(), b"lead", &[b"unwanted"]).unwrap();
            publisher.engine.publish(&channel(), b"gold", &[&sent]).unwrap();
            assert!(
                publisher.echoes(|| next!(subscriber, OwnedEvent::Published { parts, .. } => parts))
                    == [sent]
            );
        }
    });
}
