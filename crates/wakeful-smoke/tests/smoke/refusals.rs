//! What a build or a platform lacks is a typed error.

use wakeful::{
    EngineBuilder, IoError, OwnedEvent, Publisher, RegisterError, SendError, Server, StartError, Transport,
};

use crate::kit::{HAS_LIBZMQ, Node, Way, any, channel, in_each_way, next};

#[test]
fn the_default_is_the_direct_transport_and_libzmq_is_an_error_where_it_is_missing() {
    let default = EngineBuilder::new().build().unwrap().transport();
    assert_eq!(default, Transport::Direct);
    let built = EngineBuilder::new().transport(Transport::Libzmq).build();
    assert_eq!(matches!(built, Err(StartError::Unavailable { what: "libzmq", .. })), !HAS_LIBZMQ);
}

#[cfg(any(windows, wakeful_no_libzmq))]
#[test]
fn without_libzmq_there_are_no_keys() {
    use wakeful::{KeyError, KeyPair, PublicKey, SecretKey};
    assert_eq!(KeyPair::generate().err(), Some(KeyError::NoCurve));
    let keys = KeyPair { public: PublicKey::from_bytes([1; 32]), secret: SecretKey::from_bytes([2; 32]) };
    let server = Server::new(channel(), "server".parse().unwrap(), any()).keys(keys);
    assert_eq!(EngineBuilder::new().build().unwrap().serve(server), Err(RegisterError::KeysNeedLibzmq));
}

#[test]
fn parts_of_4_gib_together_are_too_large_on_32_bits_too() {
    let (mut client, mut server, part) = (Node::new(Way::Direct), Node::new(Way::Direct), vec![0; 64 << 20]);
    client.connect(server.serve(any()));
    let ticks = wakeful::ChannelName::new("ticks").unwrap();
    client.engine.bind_publisher(Publisher::new(ticks.clone(), any())).unwrap();
    server.echoes(|| next!(client, OwnedEvent::Ready { .. } => ()));
    let parts = [&part[..]; 64];
    for refused in [client.engine.send(&channel(), &parts), client.engine.publish(&ticks, b"t", &parts)] {
        assert!(matches!(refused, Err(SendError::TooLarge { .. })), "{refused:?}");
    }
}

#[test]
fn a_taken_port_is_refused() {
    in_each_way(|way| {
        let mut first = Node::new(way);
        let taken = first.serve(any()).as_str().parse().unwrap();
        let second = Node::new(way).engine.serve(Server::new(channel(), "second".parse().unwrap(), taken));
        assert!(matches!(second, Err(RegisterError::Io { error: IoError::AddressInUse, .. })), "{second:?}");
    });
}

#[cfg(windows)]
#[test]
fn windows_has_neither_ipc_nor_dscp() {
    let mut engine = EngineBuilder::new().build().unwrap();
    let server = Server::new(channel(), "server".parse().unwrap(), "ipc://*".parse().unwrap());
    let client =
        wakeful::Client::new(channel(), "client".parse().unwrap()).server("ipc://orders".parse().unwrap());
    for refused in [engine.serve(server).map(drop), engine.connect(client)] {
        assert!(matches!(refused, Err(RegisterError::Io { error: IoError::Unsupported, .. })), "{refused:?}");
    }
    assert!(matches!(
        EngineBuilder::new().dscp(46).build(),
        Err(StartError::Unavailable { what: "dscp", .. })
    ));
}
