//! The frames of WebSocket, at either end. The reader of tungstenite is the reference.

use std::io::{self, Read, Write};

use tungstenite::error::ProtocolError;
use tungstenite::protocol::{Role, WebSocketConfig};
use tungstenite::{Error, Message};

use crate::emitted;
use wakeful::internal::parsers::session::websocket::{self, End, WebSocket};

pub fn seeds() -> Vec<Vec<u8>> {
    let long = [7; 300];
    let streams: [&[(u8, &[u8])]; 6] = [
        &[(0x82, b"north"), (0x82, b""), (0x82, &long)],
        &[(0x02, b"no"), (0x89, b"ping"), (0x00, b"r"), (0x8a, b"pong"), (0x80, b"th")],
        &[(0x89, &long[..125]), (0x89, b"newer"), (0x82, &long[..70])],
        &[(0x82, b"last"), (0x88, b"\x03\xe8bye"), (0x82, b"late")],
        &[(0x88, b"")],
        &[(0x82, b"binary"), (0x81, b"text")],
    ];
    let mut seeds =
        vec![b"\x82\x7f\0\0\0\0\0\0\0\x01x".to_vec(), b"\x82\xff\0\0\0\0\0\0\0\x01maskx".to_vec()];
    seeds.extend([b"L0".to_vec(), b"L1".to_vec()]);
    for mask in [&b""[..], b"mask"] {
        let frames = |stream: &[(u8, &[u8])]| stream.iter().flat_map(|each| frame(*each, mask)).collect();
        seeds.extend(streams.map(frames));
    }
    seeds
}

fn frame((first, payload): (u8, &[u8]), mask: &[u8]) -> Vec<u8> {
    let mut bytes = vec![first, u8::from(!mask.is_empty()) << 7 | payload.len().min(126) as u8];
    if payload.len() >= 126 {
        bytes.extend((payload.len() as u16).to_be_bytes());
    }
    bytes.extend(mask);
    bytes.extend(payload.iter().enumerate().map(|(at, byte)| byte ^ mask.get(at % 4).unwrap_or(&0)));
    bytes
}

pub fn check(bytes: &[u8]) {
    let last = usize::from(bytes.last().copied().unwrap_or(0));
    for role in [Role::Server, Role::Client] {
        let whole = decode(role, bytes, usize::MAX);
        // TCP may cut the stream anywhere.
        for step in [1, 2 + last] {
            assert_eq!(decode(role, bytes, step), whole);
        }
        compare(role, bytes, &whole);
        send(role, bytes);
        // A length takes eight bytes from 65,536 on.
        if let [b'L', more] = *bytes {
            send(role, &vec![more; 65_535 + last % 2]);
        }
    }
}

fn ours(role: Role) -> WebSocket {
    WebSocket::new((role == Role::Client).then_some(1))
}

fn other(role: Role) -> Role {
    if role == Role::Client { Role::Server } else { Role::Client }
}

#[derive(Debug, Default, PartialEq)]
struct Decoded {
    stream: Vec<u8>,
    /// The payload of the pong that is owed.
    pong: Option<Vec<u8>>,
    end: Option<End>,
}

/// Decodes bytes of which `step` arrive at a time.
fn decode(role: Role, bytes: &[u8], step: usize) -> Decoded {
    let (mut socket, mut stream) = (ours(role), Vec::new());
    for piece in bytes.to_vec().chunks_mut(step) {
        let place = socket.decode(piece);
        stream.extend_from_slice(&piece[place]);
    }
    let pong = socket.owes_pong().then(|| {
        let frame = emitted(|out| socket.emit_pong(out));
        let Ok(Message::Pong(payload)) = theirs(other(role), &frame, usize::MAX).read() else {
            panic!("no pong")
        };
        payload.to_vec()
    });
    assert!(!socket.owes_pong());
    Decoded { stream, pong, end: socket.end() }
}

/// Checks that we accept each binary message and close that tungstenite accepts, and go on after nothing that it refuses.
fn compare(role: Role, bytes: &[u8], whole: &Decoded) {
    // It gets single bytes, so what is left shows where a message has ended.
    let mut reader = theirs(role, bytes, 1);
    let (mut accepted, mut accepted_bytes, mut ping) = (Decoded::default(), 0, None);
    let is_text = matches!(whole.end, Some(End::Broken(text)) if text.ends_with("not text"));
    loop {
        match reader.read() {
            Ok(Message::Binary(payload)) => {
                accepted.stream.extend_from_slice(&payload);
                accepted.pong.clone_from(&ping);
                accepted_bytes = bytes.len() - reader.get_ref().rest.len();
            }
            Ok(Message::Ping(payload)) => ping = Some(payload.to_vec()),
            Ok(Message::Pong(_)) => {}
            Ok(Message::Close(_)) => break assert!(whole.end == Some(End::Closed) || is_text),
            Ok(_) => break assert!(is_text),
            // The input ends within a frame, or behind one.
            Err(Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) | Error::Capacity(_)) => {
                break assert_ne!(whole.end, Some(End::Closed));
            }
            // We ignore the payload of a close.
            Err(Error::Protocol(ProtocolError::InvalidCloseSequence) | Error::Utf8(_)) => {
                break assert!(whole.end == Some(End::Closed) || is_text);
            }
            Err(error) => break assert!(matches!(whole.end, Some(End::Broken(_))), "{error}"),
        }
    }
    assert_eq!(decode(role, &bytes[..accepted_bytes], usize::MAX), accepted);
    assert!(whole.stream.starts_with(&accepted.stream));
}

/// Checks that both readers get a message and a close of ours.
fn send(role: Role, payload: &[u8]) {
    let mut socket = ours(role);
    let mut bytes = emitted(|out| socket.emit(payload.len(), out, |out| out.extend_from_slice(payload)));
    if role == Role::Server {
        assert_eq!(
            [&emitted(|out| websocket::emit_server_header(payload.len(), out)), payload].concat(),
            bytes
        );
    }
    socket.emit_close(&mut bytes);
    let mut reader = theirs(other(role), &bytes, usize::MAX);
    assert!(matches!(reader.read(), Ok(Message::Binary(read)) if read == payload));
    assert!(matches!(reader.read(), Ok(Message::Close(Some(close))) if u16::from(close.code) == 1000));
    let expected = Decoded { stream: payload.to_vec(), pong: None, end: Some(End::Closed) };
    assert_eq!(decode(other(role), &bytes, usize::MAX), expected);
}

fn theirs(role: Role, rest: &[u8], step: usize) -> tungstenite::WebSocket<Input<'_>> {
    let config = WebSocketConfig::default().read_buffer_size(256).max_frame_size(Some(rest.len()));
    tungstenite::WebSocket::from_raw_socket(Input { rest, step }, role, Some(config))
}

/// A connection that gives `step` bytes at a time, and drops its output.
struct Input<'a> {
    rest: &'a [u8],
    step: usize,
}

impl Read for Input<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let most = into.len().min(self.step);
        self.rest.read(&mut into[..most])
    }
}

impl Write for Input<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
