//! ZeroMQ's own wire, ZMTP 3.0 and 3.1 (ZeroMQ RFC 23 and 37), as far as the direct transport and the bridge need it: the greeting,
//! the commands of the mechanisms NULL and PLAIN (RFC 24), and frames. This file does no input or output, and
//! allocates nothing while it reads.

use std::ops::Range;

use super::agreement::Terms;

pub const GREETING_BYTES: usize = 64;
/// The signature and the major version. A peer that has got these sends its whole greeting.
pub const GREETING_BEGINNING: usize = 11;
/// The largest command, in bytes.
pub const COMMAND_BYTES_MAX: usize = 4096;
/// The most frames of a message: a head and 255 parts.
const FRAMES_MAX: u16 = 256;
/// The most commands between the frames of one message. libzmq puts at most a PING and a PONG before each frame.
const COMMANDS_WITHIN_MAX: u16 = 2 * FRAMES_MAX;
/// By how much a whole message may exceed the limit on a frame. That leaves room for a topic or a head.
const MESSAGE_MARGIN: u64 = 4096;
const PING_CONTEXT_MAX: usize = 16;

const MORE: u8 = 1;
const LONG: u8 = 2;
const COMMAND: u8 = 4;
/// Under PLAIN, libzmq 4.3 begins its ERROR with these bytes and knows no other form: its source has `"\x05ERROR"`,
/// where C takes the `E` for a digit. We write this form, and read that of the RFC, too.
const LIBZMQ_ERROR: &[u8] = b"\x5ERROR";
const MECHANISM_AT: Range<usize> = 12..32;

/// How a peer has broken ZMTP. Each fault ends its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The bytes are not ZMTP 3.
    Foreign,
    /// The greeting names another mechanism than ours.
    Mechanism,
    Flags,
    TooLarge,
    /// A command is malformed or out of place.
    Command,
    /// The peer has sent an ERROR, with which it ends the connection.
    Refusal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mechanism {
    Null,
    Plain,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketType {
    Dealer,
    Router,
    Pub,
    Sub,
    Push,
    Pull,
}

impl SocketType {
    const fn name(self) -> &'static [u8] {
        match self {
            Self::Dealer => b"DEALER",
            Self::Router => b"ROUTER",
            Self::Pub => b"PUB",
            Self::Sub => b"SUB",
            Self::Push => b"PUSH",
            Self::Pull => b"PULL",
        }
    }

    /// Returns whether a socket of this type may talk to one that has this name for its type.
    pub fn meets(self, other: &[u8]) -> bool {
        matches!(
            (self, other),
            (Self::Dealer, b"ROUTER" | b"DEALER" | b"REP")
                | (Self::Router, b"ROUTER" | b"DEALER" | b"REQ")
                | (Self::Pub, b"SUB" | b"XSUB")
                | (Self::Sub, b"PUB" | b"XPUB")
                | (Self::Push, b"PULL")
                | (Self::Pull, b"PUSH")
        )
    }
}

/// Returns our greeting, for ZMTP 3.1.
pub fn greeting(mechanism: Mechanism, listens: bool) -> [u8; GREETING_BYTES] {
    let mut bytes = [0; GREETING_BYTES];
    // Byte 8 makes a peer of ZMTP 1.0 read the signature as an empty frame.
    (bytes[0], bytes[8], bytes[9], bytes[10], bytes[11]) = (0xFF, 1, 0x7F, 3, 1);
    let name: &[u8] = if mechanism == Mechanism::Null { b"NULL" } else { b"PLAIN" };
    bytes[MECHANISM_AT][..name.len()].copy_from_slice(name);
    bytes[MECHANISM_AT.end] = u8::from(listens && mechanism == Mechanism::Plain);
    bytes
}

/// What the greeting of a peer says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Greeting {
    /// Whether the peer speaks ZMTP 3.1 or later, which subscribes by commands.
    pub has_commands: bool,
}

/// Checks as much of a greeting as has arrived. Returns `None` while it is incomplete.
pub fn read_greeting(bytes: &[u8], own: Mechanism) -> Result<Option<Greeting>, Fault> {
    let is_wrong = |at: usize, is_right: fn(u8) -> bool| bytes.get(at).is_some_and(|&byte| !is_right(byte));
    if is_wrong(0, |byte| byte == 0xFF)
        || is_wrong(9, |byte| byte & 1 == 1)
        || is_wrong(10, |major| major >= 3)
    {
        return Err(Fault::Foreign);
    }
    if bytes.len() < GREETING_BYTES {
        return Ok(None);
    }
    if bytes[MECHANISM_AT] != greeting(own, false)[MECHANISM_AT] {
        return Err(Fault::Mechanism);
    }
    Ok(Some(Greeting { has_commands: (bytes[10], bytes[11]) >= (3, 1) }))
}

/// What a socket says of itself at the end of the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Metadata<'a> {
    pub socket_type: &'a [u8],
    pub identity: &'a [u8],
    /// How many bytes of shared memory a dialler has room for, or a listener needs. `None` if it shares none.
    pub shared_bytes: Option<u64>,
    /// Whether a subscriber takes the envelopes that name dropped topics.
    pub takes_names: bool,
    /// Whether a publisher or a subscriber numbers its records.
    pub terms: Terms,
}

/// The property that carries [`Metadata::shared_bytes`].
const RINGS_PROPERTY: &[u8] = b"X-Wakeful-Rings";
/// The property that stands for [`Metadata::takes_names`].
const NAMES_PROPERTY: &[u8] = b"X-Wakeful-Names";
/// The property that carries [`Metadata::terms`].
const NUMBERING_PROPERTY: &[u8] = b"X-Wakeful-Numbering";

impl<'a> Metadata<'a> {
    pub const fn of(socket_type: SocketType, identity: &'a [u8]) -> Self {
        Self {
            socket_type: socket_type.name(),
            identity,
            shared_bytes: None,
            takes_names: false,
            terms: Terms::NONE,
        }
    }

    fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        let mut metadata = Self { socket_type: &[], ..Self::of(SocketType::Dealer, &[]) };
        while !bytes.is_empty() {
            let (name, rest) = split_short(bytes)?;
            let (length, rest) = rest.split_first_chunk()?;
            let (value, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
            if name.eq_ignore_ascii_case(b"Socket-Type") {
                metadata.socket_type = value;
            } else if name.eq_ignore_ascii_case(b"Identity") {
                metadata.identity = value;
            } else if name.eq_ignore_ascii_case(RINGS_PROPERTY) {
                // A value of another length states no limit.
                metadata.shared_bytes = Some(value.try_into().map_or(u64::MAX, u64::from_be_bytes));
            } else if name.eq_ignore_ascii_case(NAMES_PROPERTY) {
                metadata.takes_names = true;
            } else if name.eq_ignore_ascii_case(NUMBERING_PROPERTY) {
                metadata.terms = Terms::of_property(value);
            }
            bytes = rest;
        }
        Some(metadata)
    }

    fn emit(self, put: &mut impl FnMut(&[u8])) {
        let mut property = |name: &[u8], value: &[u8]| {
            put_short(name, put);
            put(&(value.len() as u32).to_be_bytes());
            put(value);
        };
        property(b"Socket-Type", self.socket_type);
        if !self.identity.is_empty() {
            property(b"Identity", self.identity);
        }
        if let Some(bytes) = self.shared_bytes {
            property(RINGS_PROPERTY, &bytes.to_be_bytes());
        }
        if self.takes_names {
            property(NAMES_PROPERTY, b"1");
        }
        if let Some(value) = self.terms.to_property() {
            property(NUMBERING_PROPERTY, value);
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Command<'a> {
    Ready(Metadata<'a>),
    Error {
        reason: &'a [u8],
    },
    /// PLAIN: the dialler's credentials. Each has at most 255 bytes.
    Hello {
        user: &'a [u8],
        password: &'a [u8],
    },
    /// PLAIN: the listener accepts them.
    Welcome,
    /// PLAIN: the dialler's counterpart of READY.
    Initiate(Metadata<'a>),
    Ping {
        /// Its time to live in tenths of a second, or 0. The engine ignores it, because only its own probes decide who is alive.
        ttl: u16,
        context: &'a [u8],
    },
    Pong {
        context: &'a [u8],
    },
    Subscribe(&'a [u8]),
    Cancel(&'a [u8]),
    /// A command that we do not know, with its name.
    Other(&'a [u8]),
}

impl<'a> Command<'a> {
    /// Reads the body of a command frame.
    pub fn parse(body: &'a [u8]) -> Result<Self, Fault> {
        let named =
            body.strip_prefix(LIBZMQ_ERROR).map(|data| (&b"ERROR"[..], data)).or_else(|| split_short(body));
        let parsed = named.and_then(|(name, data)| match name {
            b"READY" => Metadata::parse(data).map(Self::Ready),
            b"INITIATE" => Metadata::parse(data).map(Self::Initiate),
            b"ERROR" => split_short(data).map(|(reason, _)| Self::Error { reason }),
            b"HELLO" => {
                let (user, rest) = split_short(data)?;
                let (password, rest) = split_short(rest)?;
                rest.is_empty().then_some(Self::Hello { user, password })
            }
            b"WELCOME" => data.is_empty().then_some(Self::Welcome),
            b"PING" => data.split_first_chunk().map(|(ttl, all)| Self::Ping {
                ttl: u16::from_be_bytes(*ttl),
                context: &all[..all.len().min(PING_CONTEXT_MAX)],
            }),
            b"PONG" => Some(Self::Pong { context: data }),
            b"SUBSCRIBE" => Some(Self::Subscribe(data)),
            b"CANCEL" => Some(Self::Cancel(data)),
            _ => Some(Self::Other(name)),
        });
        parsed.ok_or(Fault::Command)
    }

    /// Appends the whole frame.
    pub fn emit(self, out: &mut Vec<u8>) {
        let mut length = 0;
        self.emit_body(&mut |bytes| length += bytes.len());
        put_header(out, COMMAND, length);
        self.emit_body(&mut |bytes| out.extend_from_slice(bytes));
    }

    fn emit_body(self, put: &mut impl FnMut(&[u8])) {
        let name: &[u8] = match self {
            Self::Ready(_) => b"READY",
            Self::Error { .. } => LIBZMQ_ERROR,
            Self::Hello { .. } => b"HELLO",
            Self::Welcome => b"WELCOME",
            Self::Initiate(_) => b"INITIATE",
            Self::Ping { .. } => b"PING",
            Self::Pong { .. } => b"PONG",
            Self::Subscribe(_) => b"SUBSCRIBE",
            Self::Cancel(_) => b"CANCEL",
            Self::Other(name) => name,
        };
        if matches!(self, Self::Error { .. }) {
            put(name);
        } else {
            put_short(name, put);
        }
        match self {
            Self::Ready(metadata) | Self::Initiate(metadata) => metadata.emit(put),
            Self::Error { reason } => put_short(reason, put),
            Self::Hello { user, password } => {
                put_short(user, put);
                put_short(password, put);
            }
            Self::Ping { ttl, context } => [&ttl.to_be_bytes(), context].into_iter().for_each(put),
            Self::Pong { context: data } | Self::Subscribe(data) | Self::Cancel(data) => put(data),
            Self::Welcome | Self::Other(_) => {}
        }
    }

    /// Reads a subscription of ZMTP 3.0, which is a frame that begins with 1 or 0.
    pub fn of_subscription(frame: &'a [u8]) -> Option<Self> {
        match frame.split_first()? {
            (1, prefix) => Some(Self::Subscribe(prefix)),
            (0, prefix) => Some(Self::Cancel(prefix)),
            _ => None,
        }
    }
}

/// Appends a change of a filter, in the form that the publisher knows.
pub fn put_filter(out: &mut Vec<u8>, peer: Greeting, prefix: &[u8], is_wanted: bool) {
    match (peer.has_commands, is_wanted) {
        (true, true) => Command::Subscribe(prefix).emit(out),
        (true, false) => Command::Cancel(prefix).emit(out),
        (false, _) => {
            put_frame_header(out, 1 + prefix.len(), false);
            out.push(is_wanted.into());
            out.extend_from_slice(prefix);
        }
    }
}

fn split_short(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&length, rest) = bytes.split_first()?;
    rest.split_at_checked(length.into())
}

fn put_short(bytes: &[u8], put: &mut impl FnMut(&[u8])) {
    debug_assert!(u8::try_from(bytes.len()).is_ok());
    put(&[bytes.len() as u8]);
    put(bytes);
}

#[inline]
fn put_header(out: &mut Vec<u8>, flags: u8, length: usize) {
    if let Ok(length) = u8::try_from(length) {
        out.extend_from_slice(&[flags, length]);
    } else {
        out.push(flags | LONG);
        out.extend_from_slice(&(length as u64).to_be_bytes());
    }
}

/// Appends what comes before a frame of this length.
#[inline]
pub fn put_frame_header(out: &mut Vec<u8>, length: usize, has_more: bool) {
    put_header(out, if has_more { MORE } else { 0 }, length);
}

/// Writes a greater length into the header at `at`, which is that of the last frame in `out` and of its message.
#[inline]
pub(crate) fn lengthen_last_frame(out: &mut Vec<u8>, at: usize, length: usize) {
    if let Ok(length) = u8::try_from(length) {
        out[at + 1] = length;
        return;
    }
    if out[at] & LONG == 0 {
        widen_header(out, at);
    }
    out[at + 1..at + 9].copy_from_slice(&(length as u64).to_be_bytes());
}

#[cold]
fn widen_header(out: &mut Vec<u8>, at: usize) {
    const MORE_BYTES: usize = header_bytes(usize::MAX) - header_bytes(0);
    let end = out.len();
    out.extend_from_slice(&[0; MORE_BYTES]);
    out.copy_within(at + 2..end, at + 2 + MORE_BYTES);
    out[at] |= LONG;
}

/// Returns how many bytes come before a frame of this length.
#[inline]
pub const fn header_bytes(length: usize) -> usize {
    if length <= u8::MAX as usize { 2 } else { 9 }
}

/// Appends a whole message.
#[inline]
pub fn put_message(out: &mut Vec<u8>, head: &[u8], parts: &[&[u8]]) {
    put_frame_header(out, head.len(), !parts.is_empty());
    out.extend_from_slice(head);
    for (number, part) in (1..).zip(parts) {
        put_frame_header(out, part.len(), number < parts.len());
        out.extend_from_slice(part);
    }
}

/// Returns the head of a message that [`put_message`] has made.
pub fn head_of(message: &[u8]) -> &[u8] {
    header(message).and_then(|(_, length, at)| message.get(at..at + length as usize)).unwrap_or_default()
}

/// Returns whether a frame that begins with this byte is a command.
pub const fn is_command(flags: u8) -> bool {
    flags & COMMAND != 0
}

/// Returns the flags and the length of the frame that `bytes` begin with, and the size of its header.
#[inline]
fn header(bytes: &[u8]) -> Option<(u8, u64, usize)> {
    let (&flags, rest) = bytes.split_first()?;
    if flags & LONG == 0 {
        Some((flags, u64::from(*rest.first()?), 2))
    } else {
        Some((flags, u64::from_be_bytes(*rest.first_chunk()?), 9))
    }
}

/// If `input` begins with a whole message of two frames, returns both frames and the bytes behind them. The caller must
/// limit their sizes.
#[inline(always)]
pub(crate) fn split_pair(input: &[u8]) -> Option<([&[u8]; 2], &[u8])> {
    let (first, rest) = split_frame(input, MORE)?;
    let (second, rest) = split_frame(rest, 0)?;
    Some(([first, second], rest))
}

/// If `input` begins with a whole frame that has the flags `wanted`, returns that frame and the bytes behind it.
#[inline(always)]
fn split_frame(input: &[u8], wanted: u8) -> Option<(&[u8], &[u8])> {
    let (_, length, at) = header(input).filter(|(flags, ..)| flags & !LONG == wanted)?;
    input[at..].split_at_checked(length.try_into().ok()?)
}

/// Returns the first frame in the bytes of a decoded message, and the bytes behind it. Skips commands.
#[inline]
pub fn next_frame(mut bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    loop {
        let (flags, length, at) = header(bytes)?;
        let (frame, rest) = bytes[at..].split_at_checked(length.try_into().ok()?)?;
        if flags & COMMAND == 0 {
            return Some((frame, rest));
        }
        bytes = rest;
    }
}

/// A message at the beginning of the input.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Message {
    /// Its size on the wire.
    pub encoded: usize,
    /// The size of its frames together.
    pub bytes: usize,
    /// The size of its last frame.
    pub last: usize,
    /// The number of frames after the first.
    pub parts: u8,
    /// The message goes on beyond a bound. The input behind it has no meaning.
    pub is_truncated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decoded {
    /// The input must have at least this many bytes before anything more is known.
    Needs(usize),
    /// A command with its body at this place. The caller removes `used` bytes from the input. That is none if the
    /// command lies within a message.
    Command { body: Range<usize>, used: usize },
    /// The caller removes it from the input.
    Message(Message),
}

/// Finds messages and commands in the input after the greeting. It remembers how far it has come in a message, so it
/// looks at each header once. It checks each length before it asks for the bytes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Decoder {
    /// Where the next frame begins.
    at: usize,
    /// The frames so far.
    message: Message,
    frames: u16,
    commands: u16,
}

impl Decoder {
    /// Decodes the beginning of `input`. A frame may have `frame_bytes_max` bytes, and a message little more.
    #[inline]
    pub fn next(&mut self, input: &[u8], frame_bytes_max: u32) -> Result<Decoded, Fault> {
        self.next_within::<COMMAND_BYTES_MAX>(input, frame_bytes_max)
    }

    /// Decodes the beginning of `input`, where a command may have `BYTES_MAX` bytes.
    #[inline]
    pub fn next_within<const BYTES_MAX: usize>(
        &mut self,
        input: &[u8],
        frame_bytes_max: u32,
    ) -> Result<Decoded, Fault> {
        loop {
            let Some((flags, length, header)) = header(&input[self.at..]) else {
                return Ok(Decoded::Needs(input.len() + 1));
            };
            if flags & !(MORE | LONG) != 0 {
                return self.command::<BYTES_MAX>(input, flags, length, header);
            }
            if length > frame_bytes_max.into() {
                return Err(Fault::TooLarge);
            }
            if self.message.bytes as u64 + length > u64::from(frame_bytes_max) + MESSAGE_MARGIN {
                return Ok(self.finish(true));
            }
            let end = (self.at + header).checked_add(length as usize).ok_or(Fault::TooLarge)?;
            if input.len() < end {
                return Ok(Decoded::Needs(end));
            }
            let (last, parts) = (length as usize, self.frames as u8);
            self.message =
                Message { encoded: end, bytes: self.message.bytes + last, last, parts, is_truncated: false };
            (self.at, self.frames) = (end, self.frames + 1);
            if flags & MORE == 0 || self.frames == FRAMES_MAX {
                return Ok(self.finish(flags & MORE != 0));
            }
        }
    }

    /// Decodes the beginning of `input`, if that is a whole message of one frame.
    #[inline]
    pub fn single(&self, input: &[u8], frame_bytes_max: u32) -> Option<Message> {
        let (flags, length, header) = header(input)?;
        let is_single = self.at == 0 && flags & !LONG == 0 && length <= frame_bytes_max.into();
        let last = Some(length as usize).filter(|length| is_single && *length <= input.len() - header)?;
        Some(Message { encoded: header + last, bytes: last, last, parts: 0, is_truncated: false })
    }

    #[inline]
    fn finish(&mut self, is_truncated: bool) -> Decoded {
        Decoded::Message(Message { is_truncated, ..std::mem::take(self).message })
    }

    #[cold]
    fn command<const BYTES_MAX: usize>(
        &mut self,
        input: &[u8],
        flags: u8,
        length: u64,
        header: usize,
    ) -> Result<Decoded, Fault> {
        if flags & !LONG != COMMAND {
            return Err(Fault::Flags);
        }
        if length > BYTES_MAX as u64 || self.commands == COMMANDS_WITHIN_MAX {
            return Err(Fault::TooLarge);
        }
        let body = self.at + header..self.at + header + length as usize;
        if input.len() < body.end {
            return Ok(Decoded::Needs(body.end));
        }
        if self.frames == 0 {
            return Ok(Decoded::Command { used: body.end, body });
        }
        (self.at, self.commands) = (body.end, self.commands + 1);
        Ok(Decoded::Command { body, used: 0 })
    }
}

/// Writes an ERROR in the form that libzmq reads under this mechanism.
pub fn put_error(out: &mut Vec<u8>, mechanism: Mechanism, reason: &[u8]) {
    const NAME: &[u8] = b"ERROR";
    if mechanism == Mechanism::Plain {
        return Command::Error { reason }.emit(out);
    }
    put_header(out, COMMAND, 2 + NAME.len() + reason.len());
    for text in [NAME, reason] {
        put_short(text, &mut |bytes| out.extend_from_slice(bytes));
    }
}
