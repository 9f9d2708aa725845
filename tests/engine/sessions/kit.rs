//! An engine with sessions in virtual time, and plain sockets that share no code with it.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

pub use wakeful::OwnedSessionEvent as Told;
use wakeful::{
    Endpoint, Outbox, OwnedEvent, Packet, ReplyToken, SendError, SessionDialler, SessionEnd, SessionId,
    SessionListener,
};
use wakeful_testkit::{Node, any, channel, ms, wait_until};

pub const PING: &[u8] = b"\x00\x1A\0\0\0\0\xF2\x05\0\0\x15$zlink.heartbeat.ping";
pub const PONG: &[u8] = b"\x00\x1A\0\0\0\0\xF2\x05\0\0\x15$zlink.heartbeat.pong";
/// As a push, this is `message(b"hi")`.
pub const HI: Packet<'_> = Packet::new("m", b"hi");
pub const LARGEST: &[u8] = &[7; 65_536];

pub fn frame(header: &[&[u8]], payload: &[u8]) -> Vec<u8> {
    let header = header.concat();
    [&(header.len() as u16).to_be_bytes()[..], &(payload.len() as u32).to_be_bytes(), &header, payload]
        .concat()
}

pub fn message(payload: &[u8]) -> Vec<u8> {
    frame(&[b"\xF2\x01\0\0\x01m"], payload)
}

pub fn request(sequence: u64, payload: &[u8]) -> Vec<u8> {
    frame(&[b"\xF2\x02\0\x01", &sequence.to_be_bytes(), b"\x01m"], payload)
}

pub fn response(sequence: u64, payload: &[u8]) -> Vec<u8> {
    frame(&[b"\xF2\x03\0\x01", &sequence.to_be_bytes(), b"\0"], payload)
}

pub fn error(sequence: u64, code: &str, message: &str) -> Vec<u8> {
    let json = format!(r#"{{"code":{code:?},"message":{message:?}}}"#);
    frame(&[b"\xF2\x04\x01\x01", &sequence.to_be_bytes(), b"\0"], json.as_bytes())
}

pub fn closing(reason: u8, text: &str) -> Vec<u8> {
    let payload = [&[1, reason][..], &(text.len() as u16).to_be_bytes(), text.as_bytes()].concat();
    frame(&[b"\xF2\x05\0\0\x0Fsession-closing"], &payload)
}

pub fn listener() -> SessionListener {
    SessionListener::new(channel(), any())
}

pub fn endpoint(address: SocketAddr) -> Endpoint {
    format!("tcp://{address}").parse().unwrap()
}

/// The engine under test, and the address that it listens at or dials.
pub struct Rig {
    pub node: Node,
    pub address: SocketAddr,
}

impl Rig {
    pub fn new() -> Self {
        Self::with(listener())
    }

    pub fn with(listener: SessionListener) -> Self {
        Self::on(Node::new(), listener)
    }

    pub fn on(mut node: Node, listener: SessionListener) -> Self {
        let bound = node.engine.listen_sessions(listener).unwrap();
        wakeful_testkit::claim(bound.as_str());
        Self { node, address: bound.socket_addr().unwrap() }
    }

    pub fn dialling(address: SocketAddr) -> Self {
        Self::dialling_with(SessionDialler::new(channel(), endpoint(address)), address)
    }

    pub fn dialling_with(dialler: SessionDialler, address: SocketAddr) -> Self {
        let mut node = Node::new();
        node.engine.dial_session(dialler).unwrap();
        Self { node, address }
    }

    pub fn outbox(&mut self) -> Outbox<'_> {
        self.node.engine.outbox()
    }

    /// Connects without a turn of the engine.
    pub fn connect(&self) -> TcpStream {
        prepared(TcpStream::connect(self.address).unwrap())
    }

    pub fn open(&mut self) -> (TcpStream, SessionId) {
        (self.connect(), self.opened())
    }

    /// Takes the connection that the engine has dialled.
    pub fn accepted_by(&mut self, server: &TcpListener) -> (TcpStream, SessionId) {
        let id = self.opened();
        (prepared(server.accept().unwrap().0), id)
    }

    pub fn until(&mut self, what: &str, mut done: impl FnMut(&mut Self) -> bool) {
        wait_until(what, || {
            done(self) || {
                let _ = self.node.turn();
                false
            }
        });
    }

    /// Lets virtual time pass in steps of 100 ms.
    pub fn pass(&mut self, span: Duration) {
        for _ in 0..span.as_millis() / 100 {
            let _ = self.node.pass(ms(100));
        }
    }

    /// Takes the oldest event of a session, without a turn.
    pub fn told(&mut self) -> Option<Told> {
        let events = &mut self.node.inbox.events;
        let at = events.iter().position(|event| matches!(event, OwnedEvent::Session(_)))?;
        let OwnedEvent::Session(told) = events.remove(at) else { unreachable!() };
        Some(told)
    }

    pub fn next(&mut self) -> Told {
        let mut told = None;
        self.until("an event of a session", |rig| {
            told = rig.told();
            told.is_some()
        });
        told.unwrap()
    }

    #[track_caller]
    pub fn is_quiet(&mut self) {
        let _ = self.node.turn();
        assert_eq!(self.told(), None);
    }

    #[track_caller]
    pub fn opened(&mut self) -> SessionId {
        match self.next() {
            Told::Opened { session, .. } => session.id(),
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub fn closed(&mut self) -> (SessionId, SessionEnd) {
        match self.next() {
            Told::Closed { session, end, .. } => (session.id(), end),
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub fn payload(&mut self) -> Vec<u8> {
        match self.next() {
            Told::Message { packet, .. } => packet.as_packet().payload().to_vec(),
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub fn token(&mut self) -> ReplyToken {
        match self.next() {
            Told::Request { token, .. } => token,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub fn asked(&mut self, socket: &TcpStream, sequence: u64) -> ReplyToken {
        self.write(socket, &request(sequence, b""));
        self.token()
    }

    /// Writes all bytes. The engine turns only if the socket is full.
    pub fn write(&mut self, mut socket: &TcpStream, mut bytes: &[u8]) {
        self.until("all is written", |_| {
            bytes = &bytes[unless_blocked(socket.write(bytes)).unwrap_or(0)..];
            bytes.is_empty()
        });
    }

    /// Reads this many bytes, or up to an orderly end. The engine turns only if the socket is empty.
    pub fn read(&mut self, socket: &TcpStream, bytes: usize) -> Vec<u8> {
        let (mut limited, mut read) = (socket.take(bytes as u64), Vec::new());
        self.until("all is read", |_| unless_blocked(limited.read_to_end(&mut read)).is_some());
        read
    }

    #[track_caller]
    pub fn sends(&mut self, socket: &TcpStream, bytes: &[u8]) {
        assert_eq!(self.read(socket, bytes.len()), bytes);
    }

    #[track_caller]
    pub fn ends_with(&mut self, socket: &TcpStream, bytes: &[u8]) {
        assert_eq!(self.read(socket, usize::MAX), bytes);
    }

    /// Shows that a session works, and that nothing else was sent to it.
    #[track_caller]
    pub fn answers_ping(&mut self, socket: &TcpStream) {
        self.write(socket, PING);
        self.sends(socket, PONG);
    }

    /// Pushes [`LARGEST`] until the queue is full. Returns how many were accepted.
    pub fn fill(&mut self, session: SessionId) -> usize {
        for accepted in 0..2_000 {
            if let Err(error) = self.outbox().push(session, Packet::new("m", LARGEST)) {
                assert_eq!(error, SendError::WouldBlock);
                return accepted;
            }
        }
        panic!("the queue has no limit");
    }
}

pub fn prepared(socket: TcpStream) -> TcpStream {
    socket.set_nodelay(true).unwrap();
    socket.set_nonblocking(true).unwrap();
    socket
}

pub fn unless_blocked(result: std::io::Result<usize>) -> Option<usize> {
    result.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::WouldBlock)).ok()
}
