//! The frames of WebSocket (RFC 6455) around those of a session. The payloads of all binary messages together are
//! the same stream of bytes as over TCP, so no message is ever collected.

use std::ops::Range;

use super::library::{self, Header, Opcode};
use crate::rng::Draws;

const HEADER_BYTES_MAX: usize = 14;
const CONTROL_BYTES_MAX: usize = 125;
const TEXT: &str = "a message must be binary, not text";

/// The status code of a close. Any other reason travels in the closing notice alone.
#[derive(Debug, Clone, Copy)]
enum Status {
    NormalClosure = 1000,
    ProtocolError = 1002,
    UnsupportedData = 1003,
    InvalidPayloadData = 1007,
    MessageTooBig = 1009,
}

/// Why no further bytes are decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The other end sent a close.
    Closed,
    /// It broke the protocol. The text is for it.
    Broken(&'static str),
}

/// A few bytes without an allocation.
#[derive(Debug, Clone, Copy)]
struct Short<const N: usize> {
    bytes: [u8; N],
    len: u8,
}

impl<const N: usize> Short<N> {
    const EMPTY: Self = Self { bytes: [0; N], len: 0 };

    fn bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }

    /// Appends what fits.
    fn extend(&mut self, more: &[u8]) {
        let free = &mut self.bytes[usize::from(self.len)..];
        let taken = free.len().min(more.len());
        free[..taken].copy_from_slice(&more[..taken]);
        self.len += taken as u8;
    }
}

/// One end of a WebSocket connection, after its handshake.
#[derive(Debug)]
pub struct WebSocket {
    /// A client masks what it sends, and a server does not.
    masks: Option<Draws>,
    /// The beginning of a header that a read has cut.
    header: Short<HEADER_BYTES_MAX>,
    /// The frame whose payload comes next, with the bytes that are left, and its mask from there on.
    frame: Option<Header>,
    is_in_message: bool,
    control: Short<CONTROL_BYTES_MAX>,
    /// The newest ping that has no pong yet.
    ping: Option<Short<CONTROL_BYTES_MAX>>,
    end: Option<End>,
    status: Status,
}

impl WebSocket {
    /// Begins a server's end, or with a seed for masks a client's.
    pub fn new(seed: Option<u64>) -> Self {
        Self {
            masks: seed.map(Draws::new),
            header: Short::EMPTY,
            frame: None,
            is_in_message: false,
            control: Short::EMPTY,
            ping: None,
            end: None,
            status: Status::NormalClosure,
        }
    }

    pub(crate) fn is_client(&self) -> bool {
        self.masks.is_some()
    }

    pub fn end(&self) -> Option<End> {
        self.end
    }

    pub fn owes_pong(&self) -> bool {
        self.ping.is_some()
    }

    /// Decodes the next bytes of the socket where they lie. Returns the place of the session's bytes among them.
    pub fn decode(&mut self, bytes: &mut [u8]) -> Range<usize> {
        let (mut at, mut kept) = (0, 0..0);
        while self.end.is_none() && at < bytes.len() {
            let Some(mut frame) = self.frame.take().or_else(|| self.next_header(bytes, &mut at)) else {
                break;
            };
            let count = frame.payload_bytes.min((bytes.len() - at) as u64) as usize;
            if let Some(mask) = &mut frame.mask {
                apply(*mask, &mut bytes[at..at + count]);
                mask.rotate_left(count % 4);
            }
            if is_control(frame.opcode) {
                self.control.extend(&bytes[at..at + count]);
            } else if kept.is_empty() {
                kept = at..at + count;
            } else {
                bytes.copy_within(at..at + count, kept.end);
                kept.end += count;
            }
            at += count;
            frame.payload_bytes -= count as u64;
            match frame.opcode {
                _ if frame.payload_bytes > 0 => self.frame = Some(frame),
                Opcode::Ping => self.ping = Some(self.control),
                Opcode::Close => {
                    (self.end, self.status) = (Some(End::Closed), answer_to_close(self.control.bytes()));
                }
                _ => {}
            }
        }
        kept
    }

    /// Takes the header at `at`. Returns `None` if it is not whole, or not valid.
    fn next_header(&mut self, bytes: &[u8], at: &mut usize) -> Option<Header> {
        let earlier = self.header.bytes().len();
        self.header.extend(&bytes[*at..]);
        let checked = match library::parse_header(self.header.bytes()) {
            Ok(None) => return None,
            Ok(Some((header, length))) => {
                (*at, self.header.len) = (*at + length - earlier, 0);
                self.begin(header).map(|()| header)
            }
            Err(_) => Err("the bytes are no WebSocket frame"),
        };
        checked.inspect_err(|text| self.end = Some(End::Broken(text))).ok()
    }

    fn begin(&mut self, header: Header) -> Result<(), &'static str> {
        if header.mask.is_some() == self.is_client() {
            return Err("a client must mask its frames, and a server must not");
        }
        if header.opcode == Opcode::Text {
            return Err(TEXT);
        }
        if is_control(header.opcode) {
            self.control.len = 0;
            let is_valid = header.is_final && header.payload_bytes <= CONTROL_BYTES_MAX as u64;
            return is_valid.then_some(()).ok_or("a control frame of WebSocket is too long");
        }
        let was_in_message = std::mem::replace(&mut self.is_in_message, !header.is_final);
        let is_in_order = was_in_message == (header.opcode == Opcode::Continuation);
        is_in_order.then_some(()).ok_or("the fragments of a message are out of order")
    }

    /// Appends one binary message, whose `bytes` bytes `fill` appends.
    #[inline]
    pub fn emit(&mut self, bytes: usize, out: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
        self.emit_frame(Opcode::Binary, bytes, out, fill);
    }

    /// Appends the answer to the newest ping.
    pub fn emit_pong(&mut self, out: &mut Vec<u8>) {
        if let Some(ping) = self.ping.take() {
            self.emit_frame(Opcode::Pong, ping.bytes().len(), out, |out| out.extend_from_slice(ping.bytes()));
        }
    }

    /// Notes that the other end has broken the protocol of WebSocket or of the session, with this error.
    pub(crate) fn note_broken(&mut self, error: &str) {
        self.status = match error {
            TEXT => Status::UnsupportedData,
            super::TOO_LARGE => Status::MessageTooBig,
            _ => Status::ProtocolError,
        };
    }

    /// Appends the last frame.
    pub fn emit_close(&mut self, out: &mut Vec<u8>) {
        let status = (self.status as u16).to_be_bytes();
        self.emit_frame(Opcode::Close, status.len(), out, |out| out.extend(status));
    }

    #[inline]
    fn emit_frame(
        &mut self,
        opcode: Opcode,
        bytes: usize,
        out: &mut Vec<u8>,
        fill: impl FnOnce(&mut Vec<u8>),
    ) {
        let mask = self.masks.as_mut().map(|masks| (masks.next() as u32).to_be_bytes());
        library::emit_header(Header { opcode, is_final: true, mask, payload_bytes: bytes as u64 }, out);
        let start = out.len();
        fill(out);
        debug_assert_eq!(out.len() - start, bytes);
        if let Some(mask) = mask {
            apply(mask, &mut out[start..]);
        }
    }
}

/// Appends the header of a server's binary message. It is the same for every client.
pub fn emit_server_header(bytes: usize, out: &mut Vec<u8>) {
    let header = Header { opcode: Opcode::Binary, is_final: true, mask: None, payload_bytes: bytes as u64 };
    library::emit_header(header, out);
}

/// Returns the status that answers a close with this payload.
fn answer_to_close(payload: &[u8]) -> Status {
    let is_status =
        |bytes: &[u8; 2]| matches!(u16::from_be_bytes(*bytes), 1000..=1003 | 1007..=1014 | 3000..=4999);
    match payload.split_first_chunk().filter(|(status, _)| is_status(status)) {
        Some((_, text)) if std::str::from_utf8(text).is_err() => Status::InvalidPayloadData,
        None if !payload.is_empty() => Status::ProtocolError,
        _ => Status::NormalClosure,
    }
}

fn is_control(opcode: Opcode) -> bool {
    matches!(opcode, Opcode::Close | Opcode::Ping | Opcode::Pong)
}

/// Masks or unmasks. The compiler turns the loop over whole chunks into vector instructions.
fn apply(mask: [u8; 4], bytes: &mut [u8]) {
    let wide: [u8; 32] = std::array::from_fn(|at| mask[at % 4]);
    let xor = |chunk: &mut [u8]| chunk.iter_mut().zip(&wide).for_each(|(byte, mask)| *byte ^= mask);
    let mut chunks = bytes.chunks_exact_mut(wide.len());
    chunks.by_ref().for_each(xor);
    xor(chunks.into_remainder());
}
