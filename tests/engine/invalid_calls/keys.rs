//! If the linked libzmq has no CURVE, registering keys must fail with `NoCurve`.

use wakeful::{Client, Endpoint, KeyError, KeyPair, Publisher, RegisterError, Server, Subscriber};
use wakeful_testkit::mesh::{listening, plain};
use wakeful_testkit::{Node, any, channel, rid};

#[test]
#[ignore = "needs a libzmq without CURVE"]
fn without_curve_keys_are_refused_and_nothing_is_registered() {
    wakeful_testkit::transport::only_libzmq(
        "the direct transport refuses keys whether or not libzmq has CURVE",
    );
    assert_eq!((KeyPair::generate().err(), zmq::has("curve")), (Some(KeyError::NoCurve), Some(false)));
    let zeroes = || KeyPair {
        public: wakeful::PublicKey::from_bytes([0; 32]),
        secret: wakeful::SecretKey::from_bytes([0; 32]),
    };
    let at: Endpoint = "tcp://127.0.0.1:9".parse().unwrap();
    let keyed = at.clone().with_key(zeroes().public);
    let mut node = Node::new();
    let engine = &mut node.engine;
    let refused = [
        engine.serve(Server::new(channel(), rid("a"), any()).keys(zeroes())).err(),
        engine.connect(Client::new(channel(), rid("a")).server(keyed.clone())).err(),
        engine.bind_publisher(Publisher::new(channel(), any()).keys(zeroes())).err(),
        engine.subscribe(Subscriber::new(channel()).filters_later().publisher(keyed.clone())).err(),
        engine.join(listening("a").keys(zeroes())).err(),
        engine.join(plain("a").peer(keyed)).err(),
    ];
    assert!(refused.iter().all(|error| *error == Some(RegisterError::NoCurve)), "{refused:?}");
    assert!(RegisterError::NoCurve.to_string().contains("rustc-link-search"));
    assert!(engine.snapshot().topologies.is_empty());
}
