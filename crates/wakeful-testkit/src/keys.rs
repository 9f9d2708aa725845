//! Shared parts of the tests of CURVE.

use wakeful::{Endpoint, KeyPair};

/// Connects a bare DEALER to a server that has keys.
pub fn connect_dealer(context: &zmq::Context, at: &Endpoint, server: &KeyPair, own: &KeyPair) -> zmq::Socket {
    let socket = context.socket(zmq::DEALER).unwrap();
    socket.set_linger(0).unwrap();
    socket.set_curve_serverkey(server.public.as_bytes()).unwrap();
    socket.set_curve_publickey(own.public.as_bytes()).unwrap();
    socket.set_curve_secretkey(own.secret.expose()).unwrap();
    socket.connect(at.as_str()).unwrap();
    socket
}

/// Generates a key pair. Panics if the linked libzmq has no CURVE.
pub fn pair() -> KeyPair {
    KeyPair::generate().expect("this test needs a libzmq with CURVE")
}
