//! The frames of sessions (WIRE.md). Parsing borrows from the input and allocates nothing.

pub mod http;
mod library;
pub(crate) mod origins;
mod packet;
pub mod proxy;
#[cfg(test)]
mod tests;
pub mod websocket;

use std::fmt::{self, Write};
use std::num::NonZeroU64;

pub use self::packet::{Codec, OwnedPacket, Packet, PacketError};
use self::packet::{METADATA_BYTES_MAX, Metadata};

pub const PING: &str = "$zlink.heartbeat.ping";
pub(crate) const PONG: &str = "$zlink.heartbeat.pong";
pub(crate) const CLOSING: &str = "session-closing";

/// The error of a frame above the limit.
pub(crate) const TOO_LARGE: &str = "the payload is too large";

/// The two lengths before each header.
const PREFIX: usize = 6;
const MARKER: u8 = 0xF2;
const FLOW_ID_BYTES: usize = 36;
const HEADER_BYTES_MAX: usize = 4 + 8 + 256 + 2 + METADATA_BYTES_MAX + 256 + FLOW_ID_BYTES + 1;
/// The longest text of a closing notice, and of each field of an error. Longer text is cut.
const TEXT_BYTES_MAX: usize = 512;

const SEQUENCE: u8 = 0x01;
const METADATA: u8 = 0x02;
const COMPRESSED: u8 = 0x04;
const CORRELATION: u8 = 0x08;
const FLOW: u8 = 0x10;

/// The kind of a frame, with its sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Send,
    Request(NonZeroU64),
    Response(NonZeroU64),
    Error(Option<NonZeroU64>),
    Control,
}

/// A whole frame at the start of the input.
#[derive(Debug, Clone, Copy)]
pub struct Frame<'a> {
    pub kind: Kind,
    pub packet: Packet<'a>,
    pub bytes: usize,
}

/// Why a session is closed, as its other end learns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum CloseReason {
    /// An ordinary end that the application has decided on.
    ClientClose = 1,
    /// The session was not used.
    Idle = 2,
    /// Pings stayed unanswered.
    Heartbeat = 3,
    /// The server takes no sessions now. Another server may.
    Drain = 4,
    /// A frame was not valid.
    ProtocolError = 5,
    /// The connection does not work.
    TransportError = 6,
}

/// Reads the first frame of `input`. Returns `None` if it is not whole yet. Lengths and header are checked as
/// soon as they are there, so no payload of a bad frame is ever stored. An error is a text for the other end.
#[inline(always)]
pub fn parse(input: &[u8], payload_bytes_max: u32) -> Result<Option<Frame<'_>>, &'static str> {
    let Some((&[high, low, length @ ..], rest)) = input.split_first_chunk::<PREFIX>() else {
        return Ok(None);
    };
    let (header_bytes, payload_bytes) =
        (usize::from(u16::from_be_bytes([high, low])), u32::from_be_bytes(length));
    if header_bytes > HEADER_BYTES_MAX || rest.first().is_some_and(|marker| *marker != MARKER) {
        return Err("the bytes are no frame");
    }
    if payload_bytes > payload_bytes_max {
        return Err(TOO_LARGE);
    }
    let Some((header, rest)) = rest.split_at_checked(header_bytes) else { return Ok(None) };
    let (kind, packet) = parse_header(header).ok_or("the header is not valid")?;
    Ok(rest.get(..payload_bytes as usize).map(|payload| Frame {
        kind,
        packet: Packet { payload, ..packet },
        bytes: PREFIX + header_bytes + payload.len(),
    }))
}

pub(crate) fn frame_bytes_max(payload_bytes_max: u32) -> usize {
    PREFIX + HEADER_BYTES_MAX + payload_bytes_max as usize
}

/// Returns where the last whole frame of `input` ends, and the last that has begun, as far as its lengths are there.
pub(crate) fn ends_of_frames(input: &[u8], payload_bytes_max: u32) -> (usize, usize) {
    let (mut start, mut end) = (0, 0);
    while let Some(&[high, low, length @ ..]) = input.get(end..).and_then(<[u8]>::first_chunk::<PREFIX>) {
        let stated = (PREFIX + usize::from(u16::from_be_bytes([high, low])))
            .saturating_add(u32::from_be_bytes(length) as usize);
        (start, end) = (end, end + stated.min(frame_bytes_max(payload_bytes_max)));
    }
    if end > input.len() { (start, end) } else { (end, input.len()) }
}

/// Returns the number of packets in the whole frames of `input`, their bytes, and whether a frame may follow them.
pub(crate) fn count_packets(input: &[u8], payload_bytes_max: u32) -> (u64, usize, bool) {
    let (mut packets, mut used) = (0, 0);
    loop {
        match parse(&input[used..], payload_bytes_max) {
            Ok(Some(Frame { kind, bytes, .. })) => {
                packets += u64::from(matches!(kind, Kind::Send | Kind::Request(_)));
                used += bytes;
            }
            other => return (packets, used, other.is_ok()),
        }
    }
}

#[inline(always)]
fn parse_header(header: &[u8]) -> Option<(Kind, Packet<'_>)> {
    let (&[_, kind, codec, flags], mut rest) = header.split_first_chunk()?;
    let (rest, has) = (&mut rest, |flag: u8| flags & flag != 0);
    let sequence = if has(SEQUENCE) {
        Some(NonZeroU64::new(u64::from_be_bytes(packet::take(rest, 8)?.try_into().ok()?))?)
    } else {
        None
    };
    let name = packet::take_sized(rest, 1)?;
    let mut packet = Packet::new(if name.is_empty() { "" } else { std::str::from_utf8(name).ok()? }, &[]);
    packet.codec = *Codec::ALL.get(usize::from(codec))?;
    packet.is_compressed = has(COMPRESSED);
    if has(METADATA) {
        packet.metadata = Metadata::parse(packet::take_sized(rest, 2)?)?;
    }
    if has(CORRELATION) {
        packet.correlation = Some(packet::take_sized(rest, 1)?);
    }
    if has(FLOW) {
        packet.flow_id = Some(std::str::from_utf8(packet::take(rest, FLOW_ID_BYTES)?).ok()?);
        packet::take(rest, 1).filter(|origin| (1..=4).contains(&origin[0]))?;
    }
    let (is_named, is_unnamed) = (packet.check_name().is_ok(), packet.name.is_empty());
    let kind = match (kind, sequence) {
        (1, None) if is_named => Kind::Send,
        (2, Some(sequence)) if is_named => Kind::Request(sequence),
        (3, Some(sequence)) if is_unnamed => Kind::Response(sequence),
        (4, _) if is_unnamed && packet.codec == Codec::Json => Kind::Error(sequence),
        (5, None) if !is_unnamed && codec == 0 && flags == 0 => Kind::Control,
        _ => return None,
    };
    (rest.is_empty() && flags < FLOW << 1).then_some((kind, packet))
}

/// Returns the length of what [`emit`] appends.
#[inline]
pub fn frame_bytes(kind: Kind, packet: &Packet<'_>) -> usize {
    let (_, sequence, name) = fields(kind, packet);
    let metadata = if packet.metadata.is_empty() { 0 } else { 2 + packet.metadata.bytes() };
    PREFIX + 4 + sequence.map_or(0, |_| 8) + 1 + name.len() + metadata + packet.payload.len()
}

/// Returns the number of a kind, its sequence, and the name that it carries.
#[inline]
fn fields<'a>(kind: Kind, packet: &Packet<'a>) -> (u8, Option<NonZeroU64>, &'a str) {
    match kind {
        Kind::Send => (1, None, packet.name),
        Kind::Request(sequence) => (2, Some(sequence), packet.name),
        Kind::Response(sequence) => (3, Some(sequence), ""),
        Kind::Error(sequence) => (4, sequence, ""),
        Kind::Control => (5, None, packet.name),
    }
}

/// Appends a frame. The packet is checked, and its payload fits the length field.
#[inline(always)]
pub fn emit(kind: Kind, packet: &Packet<'_>, out: &mut Vec<u8>) {
    let (number, sequence, name) = fields(kind, packet);
    let has_metadata = !packet.metadata.is_empty();
    let flags = u8::from(sequence.is_some()) * SEQUENCE
        + u8::from(has_metadata) * METADATA
        + u8::from(packet.is_compressed) * COMPRESSED;
    let [high, low] = ((frame_bytes(kind, packet) - PREFIX - packet.payload.len()) as u16).to_be_bytes();
    let [a, b, c, d] = (packet.payload.len() as u32).to_be_bytes();
    let (codec, length) = (packet.codec as u8, name.len() as u8);
    match sequence.map(|sequence| sequence.get().to_be_bytes()) {
        None => out.extend_from_slice(&[high, low, a, b, c, d, MARKER, number, codec, flags, length]),
        Some(sequence) => {
            let mut front = [length; PREFIX + 4 + 8 + 1];
            front[..PREFIX + 4].copy_from_slice(&[high, low, a, b, c, d, MARKER, number, codec, flags]);
            front[PREFIX + 4..][..8].copy_from_slice(&sequence);
            out.extend_from_slice(&front);
        }
    }
    out.extend_from_slice(name.as_bytes());
    if has_metadata {
        out.extend_from_slice(&(packet.metadata.bytes() as u16).to_be_bytes());
        packet.metadata.emit(out);
    }

    out.extend_from_slice(packet.payload);
}

/// Appends the payload of a closing notice.
pub fn emit_closing(reason: CloseReason, text: &str, out: &mut Vec<u8>) {
    let text = cut(text);
    out.extend_from_slice(&[1, reason as u8]);
    out.extend_from_slice(&(text.len() as u16).to_be_bytes());
    out.extend_from_slice(text.as_bytes());
}

pub fn parse_closing(payload: &[u8]) -> Option<(CloseReason, &str)> {
    use CloseReason::{ClientClose, Drain, Heartbeat, Idle, ProtocolError, TransportError};
    let (&[1, number], mut rest) = payload.split_first_chunk()? else { return None };
    let reason = [ClientClose, Idle, Heartbeat, Drain, ProtocolError, TransportError]
        .into_iter()
        .find(|each| *each as u8 == number)?;
    let text = std::str::from_utf8(packet::take_sized(&mut rest, 2)?).ok()?;
    (rest.is_empty() && text.len() <= TEXT_BYTES_MAX).then_some((reason, text))
}

/// Appends the payload of an error. Some clients refuse a blank text, so the code stands in for it.
pub fn emit_error(code: &str, message: &str, out: &mut Vec<u8>) {
    let or = |text, other| if cut(text).trim().is_empty() { other } else { text };
    let code = or(code, "Error");
    let message = or(message, code);
    // Writing to a `Vec` cannot fail.
    let _ = std::io::Write::write_fmt(
        out,
        format_args!(r#"{{"code":"{}","message":"{}"}}"#, Escaped(cut(code)), Escaped(cut(message))),
    );
}

/// The content of a JSON string.
struct Escaped<'a>(&'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|each| match each {
            '"' | '\\' => write!(f, "\\{each}"),
            _ if each.is_control() => write!(f, "\\u{:04x}", u32::from(each)),
            _ => f.write_char(each),
        })
    }
}

fn cut(text: &str) -> &str {
    (0..=TEXT_BYTES_MAX.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}
