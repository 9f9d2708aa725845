//! Raw peers that share no encoder with the engine: they speak WIRE.md by hand over plain ZeroMQ sockets.

use wakeful::{Endpoint, OwnedEvent};

pub use crate::raw::{ACK, ADMIT, HELLO, PROBE, REJECT};
use crate::raw::{Admission, channel_send, head, receive};
use crate::{CHANNEL, Node, until};

/// A record: its head and its payload parts.
pub type Frames = Vec<Vec<u8>>;

/// Returns the record's command.
pub fn command(record: &Frames) -> u8 {
    assert_eq!(record[0][..3], [0x5A, 0x4D, 1], "a head begins with its magic and major version");
    record[0][3]
}

/// Returns the number in a probe, an ACK, a request or a reply.
pub fn number(record: &Frames) -> u64 {
    u64::from_be_bytes(record[0][5..13].try_into().unwrap())
}

/// Returns a probe or an ACK with this id.
pub fn check(command: u8, id: u64) -> Vec<u8> {
    head(command, &id.to_be_bytes())
}

/// A raw client with one DEALER. It sends only what a test tells it to send.
pub struct RawClient {
    socket: zmq::Socket,
}

impl RawClient {
    pub fn dial(context: &zmq::Context, server: &Endpoint) -> Self {
        let socket = context.socket(zmq::DEALER).unwrap();
        socket.set_linger(0).unwrap();
        socket.set_sndhwm(0).unwrap();
        socket.connect(crate::tls::through(server).as_str()).unwrap();
        Self { socket }
    }

    /// Dials, says hello and sends the first probe. Returns when the client is ready at `node`.
    pub fn enter(context: &zmq::Context, server: &Endpoint, node: &mut Node, rid: &str) -> Self {
        let raw = Self::dial(context, server);
        raw.hello(rid, 1);
        raw.complete(node);
        raw
    }

    pub fn hello(&self, rid: &str, generation: u64) {
        let hello = Admission { generation, pair: 77, ..Admission::client(rid) };
        self.send(&[&head(HELLO, &hello.bytes())]);
    }

    /// Waits for the admit and sends the first probe. Then waits until `node` reports one more ready peer.
    pub fn complete(&self, node: &mut Node) {
        let ready = |node: &Node| {
            node.inbox.events.iter().filter(|event| matches!(event, OwnedEvent::Ready { .. })).count()
        };
        let before = ready(node);
        until(&mut [node], "an admit", |_| self.receive().is_some_and(|record| command(&record) == ADMIT));
        self.send(&[&check(PROBE, 1)]);
        until(&mut [node], "ready", |nodes| ready(nodes[0]) > before);
    }

    pub fn send(&self, frames: &[&[u8]]) {
        self.socket.send_multipart(frames, zmq::DONTWAIT).unwrap();
    }

    pub fn message(&self, text: &str) {
        self.send(&[&channel_send(CHANNEL), text.as_bytes()]);
    }

    pub fn receive(&self) -> Option<Frames> {
        receive(&self.socket)
    }

    /// Reads all records, and returns the ids of the probes among them.
    pub fn probes(&self) -> Vec<u64> {
        std::iter::from_fn(|| self.receive())
            .filter(|record| command(record) == PROBE)
            .map(|record| number(&record))
            .collect()
    }

    /// Reads all records, and answers every probe as a healthy peer does. Returns the number of probes.
    pub fn answer(&self) -> usize {
        let probes = self.probes();
        for id in &probes {
            self.send(&[&check(ACK, *id)]);
        }
        probes.len()
    }

    /// Closes the socket after everything that it sent has left.
    pub fn leave(self) {
        self.socket.set_linger(-1).unwrap();
    }
}
