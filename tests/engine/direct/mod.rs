//! What only the direct transport does. All other tests run on it, too, with `TRANSPORT=direct`.

mod agreement;
mod closing;
mod handshakes;
mod meeting;
mod memory;
mod network;
mod publisher;
mod publisher_ends;
mod reading;

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use wakeful::{Endpoint, Transport};
use wakeful_testkit::raw::{ACK, ADMIT, Admission, HELLO, head, probe};
use wakeful_testkit::zmtp::{connect, greeting, ready, record};
use wakeful_testkit::{Config, Node, seeded, transport, until};

fn node_with(config: Config) -> Node {
    transport::pin(Transport::Direct);
    Node::with(config)
}

fn server_with(config: Config) -> (Node, Endpoint) {
    transport::pin(Transport::Direct);
    Node::server_with(config, "server")
}

fn server() -> (Node, Endpoint) {
    server_with(seeded())
}

fn hello(rid: &str) -> Vec<u8> {
    record(&[&head(HELLO, &Admission::client(rid).bytes())])
}

/// A peer on a bare TCP stream. It never waits, and closes only when it is dropped.
struct Wire {
    stream: TcpStream,
    input: Vec<u8>,
    has_ended: bool,
}

impl Wire {
    fn connect(at: &Endpoint) -> Self {
        Self::of(connect(at))
    }

    fn of(stream: TcpStream) -> Self {
        stream.set_nonblocking(true).unwrap();
        Self { stream, input: Vec::new(), has_ended: false }
    }

    /// Completes ZeroMQ's handshake as a socket of this type.
    fn met(node: &mut Node, at: &Endpoint, kind: &str) -> Self {
        let mut wire = Self::connect(at);
        wire.write(node, &[greeting(), ready(kind, b"")].concat());
        wire.pass_handshake(node);
        wire
    }

    fn pass_handshake(&mut self, node: &mut Node) {
        until(&mut [node], "the greeting", |_| self.read().input.len() >= 64);
        self.input.drain(..64);
        assert!(self.next(node)[0].starts_with(b"\x05READY"));
    }

    /// Becomes a ready client.
    fn ready(node: &mut Node, at: &Endpoint, rid: &str) -> Self {
        let mut wire = Self::met(node, at, "DEALER");
        wire.write(node, &hello(rid));
        wire.await_command(node, ADMIT);
        wire.sync(node);
        wire
    }

    /// Waits until the engine has read all that was written.
    fn sync(&mut self, node: &mut Node) {
        self.write(node, &record(&[&probe(1)]));
        self.await_command(node, ACK);
    }

    /// Writes all bytes, and turns the engine while the socket is full.
    fn write(&mut self, node: &mut Node, mut bytes: &[u8]) {
        bytes = &bytes[self.offer(bytes).unwrap()..];
        if !bytes.is_empty() {
            until(&mut [node], "room in the socket", |_| {
                bytes = &bytes[self.offer(bytes).unwrap()..];
                bytes.is_empty()
            });
        }
    }

    /// Writes what the socket takes. Returns `None` if the other end has reset the connection.
    fn offer(&mut self, bytes: &[u8]) -> Option<usize> {
        self.stream
            .write(bytes)
            .map_or_else(|error| (error.kind() == ErrorKind::WouldBlock).then_some(0), Some)
    }

    fn read(&mut self) -> &mut Self {
        let read = self.stream.read_to_end(&mut self.input);
        self.has_ended |= !read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self
    }

    /// Takes the frames of all messages that have been read. A command counts as a message.
    fn messages(&mut self, most: usize) -> Vec<Vec<Vec<u8>>> {
        let (mut messages, mut frames, mut rest, mut left) =
            (Vec::new(), Vec::new(), &self.input[..], self.input.len());
        while let Some((&flags, bytes)) = rest.split_first().filter(|_| messages.len() < most) {
            let Some((length, bytes)) = bytes.split_at_checked(if flags & 2 == 0 { 1 } else { 8 }) else {
                break;
            };
            let length = length.iter().fold(0, |number, &byte| number << 8 | usize::from(byte));
            let Some((frame, others)) = bytes.split_at_checked(length) else { break };
            frames.push(frame.to_vec());
            rest = others;
            if flags & 1 == 0 {
                messages.push(std::mem::take(&mut frames));
                left = rest.len();
            }
        }
        self.input.drain(..self.input.len() - left);
        messages
    }

    fn next(&mut self, node: &mut Node) -> Vec<Vec<u8>> {
        let mut next = None;
        until(&mut [node], "a message", |_| {
            next = self.read().messages(1).pop();
            assert!(next.is_some() || !self.has_ended, "the connection has ended");
            next.is_some()
        });
        next.unwrap()
    }

    /// Returns the head of the next record with this command, and drops all before it.
    fn await_command(&mut self, node: &mut Node, command: u8) -> Vec<u8> {
        std::iter::repeat_with(|| self.next(node).remove(0))
            .find(|head| head[..4] == [0x5A, 0x4D, 1, command])
            .unwrap()
    }

    fn await_end(&mut self, node: &mut Node) {
        until(&mut [node], "the end of the connection", |_| self.read().has_ended);
    }
}
