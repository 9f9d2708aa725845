//! Shared parts of the tests of CURVE.

use wakeful::{Endpoint, KeyError, KeyPair};

/// Generates a key pair. Returns `None` if the linked libzmq has no CURVE.
pub fn pair() -> Option<KeyPair> {
    match KeyPair::generate() {
        Ok(pair) => Some(pair),
        Err(error) => {
            assert_eq!((error, zmq::has("curve")), (KeyError::NoCurve, Some(false)));
            None
        }
    }
}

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
