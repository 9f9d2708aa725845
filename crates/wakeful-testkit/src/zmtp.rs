//! Peers below ZeroMQ: ZMTP 3.0 written by hand on a bare TCP stream. So a test can send bytes that
//! libzmq never would.

use std::io::{Read, Result, Write};
use std::net::{TcpListener, TcpStream};

use wakeful::Endpoint;

use crate::tls::{self, Front};
use crate::{Node, WATCHDOG, ms, until};

/// Builds the greeting of either side: ZMTP 3.0, without security.
pub fn greeting() -> Vec<u8> {
    let mut greeting = vec![0; 64];
    (greeting[0], greeting[9], greeting[10]) = (0xFF, 0x7F, 3);
    greeting[12..16].copy_from_slice(b"NULL");
    greeting
}

/// Returns the same greeting for CURVE.
pub fn curve_greeting() -> Vec<u8> {
    let mut greeting = greeting();
    greeting[12..17].copy_from_slice(b"CURVE");
    greeting
}

/// Builds the READY command, which ends the handshake, for a socket of this type.
pub fn ready(kind: &str, routing_id: &[u8]) -> Vec<u8> {
    let property = |name: &str, value: &[u8]| {
        let length = (value.len() as u32).to_be_bytes();
        [&[name.len() as u8], name.as_bytes(), &length, value].concat()
    };
    let body =
        [b"\x05READY", &property("Socket-Type", kind.as_bytes())[..], &property("Identity", routing_id)];
    let body = body.concat();
    let head = if body.len() > 255 { large(4, body.len() as u64) } else { vec![4, body.len() as u8] };
    [head, body].concat()
}

/// Encodes a message of these frames.
pub fn record(frames: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (at, frame) in frames.iter().enumerate() {
        let more = u8::from(at + 1 < frames.len());
        bytes.extend(large(more, frame.len() as u64));
        bytes.extend(*frame);
    }
    bytes
}

/// Builds the head of a frame that claims this length.
pub fn large(flags: u8, length: u64) -> Vec<u8> {
    [&[flags | 2][..], &length.to_be_bytes()].concat()
}

/// Completes the ZMTP handshake as a socket of this type, and reads the other side's handshake.
pub fn shake_hands(stream: &mut TcpStream, kind: &str, routing_id: &[u8]) -> Result<()> {
    stream.set_read_timeout(Some(WATCHDOG))?;
    stream.write_all(&[greeting(), ready(kind, routing_id)].concat())?;
    let mut answer = [0; 66];
    stream.read_exact(&mut answer)?;
    stream.read_exact(&mut vec![0; usize::from(answer[65])])
}

/// Does the same as [`shake_hands`] with an engine of this test, and turns it until it has answered.
pub fn shake_hands_with(
    node: &mut Node,
    stream: &mut TcpStream,
    kind: &str,
    routing_id: &[u8],
) -> Result<()> {
    beside(node, || shake_hands(stream, kind, routing_id))
}

/// Runs calls that block until an engine has acted. An engine on the direct transport is turned meanwhile. No virtual
/// time passes.
pub fn beside<T: Send>(node: &mut Node, calls: impl FnOnce() -> T + Send) -> T {
    if !node.is_direct() {
        return calls();
    }
    std::thread::scope(|scope| {
        let calls = scope.spawn(calls);
        until(&mut [node], "the calls beside the engine", |_| calls.is_finished());
        calls.join().unwrap()
    })
}

/// Returns whether the other side closes the connection. Discards everything it sends before.
pub fn is_closed(stream: &mut TcpStream) -> bool {
    stream.set_read_timeout(Some(WATCHDOG)).unwrap();
    let end = stream.read_to_end(&mut Vec::new());
    !end.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
}

/// Connects to an engine's endpoint.
pub fn connect(endpoint: &Endpoint) -> TcpStream {
    let stream = TcpStream::connect(tls::address(&tls::through(endpoint))).unwrap();
    stream.set_nodelay(true).unwrap();
    stream
}

/// A bare TCP listener at a free port, for an engine to dial.
pub struct Trap {
    listener: TcpListener,
    pub endpoint: Endpoint,
    _front: Option<Front>,
}

impl Trap {
    pub fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let (endpoint, front) =
            tls::front(listener.local_addr().unwrap().try_into().unwrap(), "tcp://127.0.0.1:*");
        Self { listener, endpoint, _front: front }
    }

    /// Accepts the next connection. Virtual time passes for the engine until it dials.
    pub fn caught(&self, node: &mut Node) -> TcpStream {
        let mut stream = None;
        until(&mut [node], "dialled", |nodes| {
            stream = self.listener.accept().ok();
            nodes[0].now += ms(if stream.is_some() { 0 } else { 5 });
            stream.is_some()
        });
        let stream = stream.unwrap().0;
        stream.set_nonblocking(false).and_then(|()| stream.set_nodelay(true)).unwrap();
        stream
    }

    /// Accepts the next connection and completes the handshake as a publisher.
    pub fn met(&self, node: &mut Node) -> TcpStream {
        let mut stream = self.caught(node);
        shake_hands_with(node, &mut stream, "PUB", b"").unwrap();
        stream
    }
}
