//! The source address and the class of service. `crates/wakeful-rig` checks the packets themselves.

use std::net::{IpAddr, TcpListener};

use wakeful::{EngineBuilder, Failure, OwnedEvent, StartError, Transport};
use wakeful_testkit::{Node, seeded, transport, until};

fn dial_from(source: IpAddr, listener: &TcpListener) -> Node {
    let engine =
        transport::builder_on(Transport::Direct, seeded()).source_address(source).dscp(46).build().unwrap();
    Node::of(engine).dialling("client", &format!("tcp://{}", listener.local_addr().unwrap()).parse().unwrap())
}

#[test]
fn a_dial_comes_from_the_source_address() {
    for (at, source) in
        [("127.0.0.1:0", "127.0.0.7"), ("127.0.0.1:0", "::ffff:127.0.0.8"), ("[::1]:0", "::1")]
    {
        let (listener, source) = (TcpListener::bind(at).unwrap(), source.parse::<IpAddr>().unwrap());
        listener.set_nonblocking(true).unwrap();
        until(&mut [&mut dial_from(source, &listener)], "the dial", |_| {
            listener.accept().inspect(|(_, from)| assert_eq!(from.ip(), source.to_canonical())).is_ok()
        });
    }
}

#[test]
fn a_source_address_that_is_absent_or_of_the_other_version_fails_the_dial() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    for source in ["224.0.0.1", "203.0.113.77", "::1"] {
        let mut node = dial_from(source.parse().unwrap(), &listener);
        until(&mut [&mut node], "the failure", |nodes| !nodes[0].inbox.events.is_empty());
        assert!(
            matches!(node.events()[..], [OwnedEvent::Failed { failure: Failure::NoSocket, .. }]),
            "{source}"
        );
    }
}

#[test]
fn libzmq_refuses_both_settings_by_name() {
    let source = EngineBuilder::new().transport(Transport::Libzmq).source_address([127, 0, 0, 1].into());
    for (builder, name) in
        [(source, "source_address"), (EngineBuilder::new().transport(Transport::Libzmq).dscp(0), "dscp")]
    {
        assert!(matches!(builder.build(), Err(StartError::NeedsDirect { setting, .. }) if setting == name));
    }
}
