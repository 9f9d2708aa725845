//! A client over TCP or WebSocket that shares no code with the engine.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use socket2::{Domain, Socket, Type};
use wakeful::{Endpoint, SessionId, SessionListener};
use wakeful_testkit::channel;

use super::kit::*;

/// The key and its answer are the example of RFC 6455.
pub const UPGRADE: &str = "GET / HTTP/1.1\r\nHost: game\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n";
pub const ACCEPTANCE: &[u8] =
    b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
    Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n";
/// The server's close of WebSocket.
pub const CLOSE: &[u8] = b"\x88\x02\x03\xE8";
pub const WIRES: [Wire; 2] = [Wire::Tcp, Wire::WebSocket];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wire {
    Tcp,
    WebSocket,
}

impl Wire {
    pub fn listener(self) -> SessionListener {
        self.listener_at("127.0.0.1")
    }

    pub fn listener_at(self, host: &str) -> SessionListener {
        SessionListener::new(channel(), format!("{}://{host}:0", self.scheme()).parse().unwrap())
    }

    pub fn endpoint(self, address: SocketAddr) -> Endpoint {
        format!("{}://{address}", self.scheme()).parse().unwrap()
    }

    fn scheme(self) -> &'static str {
        if self == Self::Tcp { "tcp" } else { "ws" }
    }

    /// Returns what a client sends before its first frame.
    pub fn greeting(self) -> &'static [u8] {
        if self == Self::Tcp { b"" } else { UPGRADE.as_bytes() }
    }
}

/// Returns a client's frame of WebSocket. `first` has the bit of the last fragment, and the opcode.
pub fn masked(first: u8, payload: &[u8]) -> Vec<u8> {
    let length = match payload.len() {
        length @ ..126 => vec![0x80 | length as u8],
        length @ ..65_536 => [&[0xFE][..], &(length as u16).to_be_bytes()].concat(),
        length => [&[0xFF][..], &(length as u64).to_be_bytes()].concat(),
    };
    let mask = [0x12, 0x34, 0x56, payload.len() as u8];
    let payload: Vec<u8> = payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect();
    [&[first][..], &length, &mask, &payload].concat()
}

pub struct Client {
    pub socket: TcpStream,
    pub wire: Wire,
    input: Vec<u8>,
}

impl Client {
    /// Connects. A small receive buffer leaves the backlog of a slow reader at the server, as a slow link does.
    pub fn connect(to: SocketAddr, wire: Wire, receive_bytes: Option<usize>) -> Self {
        let socket = Socket::new(Domain::for_address(to), Type::STREAM, None).unwrap();
        if let Some(bytes) = receive_bytes {
            socket.set_recv_buffer_size(bytes).unwrap();
            socket.set_tcp_mss(1_400).unwrap();
        }
        socket.connect(&to.into()).unwrap();
        let mut socket = prepared(socket.into());
        socket.write_all(wire.greeting()).unwrap();
        Self { socket, wire, input: Vec::new() }
    }

    /// Sends a frame that the socket has room for.
    pub fn send(&mut self, frame: &[u8]) {
        let bytes = if self.wire == Wire::Tcp { frame.to_vec() } else { masked(0x82, frame) };
        self.socket.write_all(&bytes).unwrap();
    }

    /// Reads what has come, up to this many bytes. Returns how many it were.
    pub fn read(&mut self, bytes: usize) -> usize {
        let before = self.input.len();
        unless_blocked((&self.socket).take(bytes as u64).read_to_end(&mut self.input));
        self.input.len() - before
    }

    /// Takes the next whole frame that was read. Each must be one binary message of WebSocket.
    pub fn frame(&mut self) -> Option<Vec<u8>> {
        let number = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
        let (start, stated) = match (self.wire, &self.input[..]) {
            (Wire::Tcp, _) => (0, None),
            (_, [0x82, 126, rest @ ..]) => (4, Some(number(rest.get(..2)?))),
            (_, [0x82, 127, rest @ ..]) => (10, Some(number(rest.get(..8)?))),
            (_, [0x82, length, ..]) => (2, Some(usize::from(*length))),
            (_, [] | [0x82]) => return None,
            (_, [0x88, ..]) if self.input.len() <= CLOSE.len() => return None,
            (_, other) => panic!("{other:?}"),
        };
        let prefix = self.input.get(start..start + 6)?;
        let length = 6 + number(&prefix[..2]) + number(&prefix[2..]);
        assert!(stated.is_none_or(|stated| stated == length), "{stated:?} {length}");
        (self.input.len() >= start + length).then(|| self.input.drain(..start + length).skip(start).collect())
    }

    /// Returns what was read and is no whole frame.
    pub fn rest(&self) -> &[u8] {
        &self.input
    }

    /// Answers the pings among the frames that were read, and returns the other frames.
    pub fn play(&mut self) -> Vec<Vec<u8>> {
        let (pings, others): (Vec<_>, _) =
            std::iter::from_fn(|| self.frame()).partition(|frame| frame == PING);
        for _ in pings {
            self.send(PONG);
        }
        others
    }
}

impl Rig {
    pub fn join(&mut self, wire: Wire) -> (Client, SessionId) {
        self.admit(Client::connect(self.address, wire, None))
    }

    /// Opens the session of a client behind a slow link.
    pub fn join_slowly(&mut self, wire: Wire) -> (Client, SessionId) {
        self.admit(Client::connect(self.address, wire, Some(8 << 10)))
    }

    pub fn admit(&mut self, client: Client) -> (Client, SessionId) {
        let id = self.opened();
        if client.wire == Wire::WebSocket {
            self.sends(&client.socket, ACCEPTANCE);
        }
        (client, id)
    }

    /// Returns the next frame that a client gets, other than a ping.
    pub fn frame_for(&mut self, client: &mut Client) -> Vec<u8> {
        let mut frame = None;
        self.until("a frame", |_| {
            client.read(usize::MAX);
            frame = std::iter::from_fn(|| client.frame()).find(|frame| frame != PING);
            frame.is_some()
        });
        frame.unwrap()
    }

    /// Lets a client read exactly this many bytes.
    pub fn carry(&mut self, client: &mut Client, mut bytes: usize) {
        self.until("the bytes of one step", |_| {
            bytes -= client.read(bytes);
            bytes == 0
        });
    }

    /// Sends an HTTP request on a new connection, and returns the whole answer.
    pub fn http(&mut self, request: &[u8]) -> String {
        let socket = self.connect();
        self.write(&socket, request);
        String::from_utf8(self.read(&socket, usize::MAX)).unwrap()
    }

    /// Shows that a new client is refused with this text.
    #[track_caller]
    pub fn refuses(&mut self, wire: Wire, status: u16, text: &str) {
        if wire == Wire::Tcp {
            return self.ends_with(&self.connect(), &closing(4, text));
        }
        let answer = self.http(UPGRADE.as_bytes());
        assert!(is_answer(&answer, status, text), "{answer}");
    }
}

pub fn is_answer(answer: &str, status: u16, text: &str) -> bool {
    answer.starts_with(&format!("HTTP/1.1 {status} "))
        && answer.ends_with(&format!("Content-Length: {}\r\n\r\n{text}\n", text.len() + 1))
}
