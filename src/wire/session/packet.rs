//! The content of a session's frame, as the host sees it.

use thiserror::Error;

/// The most bytes of encoded metadata in one frame.
pub(super) const METADATA_BYTES_MAX: usize = 4096;
const RESERVED_PREFIX: &str = "$zlink.";

/// The encoding that the sender names for a payload. The engine interprets no payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[non_exhaustive]
pub enum Codec {
    /// Any bytes.
    #[default]
    Raw = 0,
    /// JSON.
    Json = 1,
    /// MessagePack.
    MessagePack = 2,
    /// Protocol Buffers.
    Protobuf = 3,
}

impl Codec {
    pub(super) const ALL: [Self; 4] = [Self::Raw, Self::Json, Self::MessagePack, Self::Protobuf];
}

/// Why a [`Packet`] cannot be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum PacketError {
    /// The name is empty, or longer than 255 bytes.
    #[error("the name of a packet must have 1 to 255 bytes")]
    Name,
    /// The name begins with `$zlink.`.
    #[error("names that begin with {RESERVED_PREFIX} are reserved")]
    ReservedName,
    /// The metadata breaks a limit, or has a key twice.
    #[error("metadata may have 255 different keys of 1 to 255 bytes, and {METADATA_BYTES_MAX} bytes in all")]
    Metadata,
}

/// A message, request or response of a session. It borrows all its bytes.
///
/// ```
/// use wakeful::{Codec, Packet};
/// let packet = Packet::new("move", br#"{"x":3}"#).with_codec(Codec::Json).with_metadata(&[("room", b"7")]);
/// assert_eq!(packet.metadata().next(), Some(("room", &b"7"[..])));
/// ```
#[derive(Debug, Clone, Copy)]
pub struct Packet<'a> {
    pub(super) name: &'a str,
    pub(super) payload: &'a [u8],
    pub(super) codec: Codec,
    pub(super) is_compressed: bool,
    pub(super) metadata: Metadata<'a>,
    pub(super) correlation: Option<&'a [u8]>,
    pub(super) flow_id: Option<&'a str>,
}

impl<'a> Packet<'a> {
    /// Makes a packet with the codec `Raw`. The name has 1 to 255 bytes. A response is sent without its name.
    #[inline]
    pub const fn new(name: &'a str, payload: &'a [u8]) -> Self {
        Self {
            name,
            payload,
            codec: Codec::Raw,
            is_compressed: false,
            metadata: Metadata::Pairs(&[]),
            correlation: None,
            flow_id: None,
        }
    }

    /// Names the encoding of the payload.
    #[must_use]
    pub const fn with_codec(self, codec: Codec) -> Self {
        Self { codec, ..self }
    }

    /// Marks the payload as compressed. The engine compresses nothing itself.
    #[must_use]
    pub const fn with_compressed(self, is_compressed: bool) -> Self {
        Self { is_compressed, ..self }
    }

    /// Replaces the metadata: at most 255 different keys, and 4,096 bytes with three for each entry.
    #[must_use]
    pub const fn with_metadata(self, entries: &'a [(&'a str, &'a [u8])]) -> Self {
        Self { metadata: Metadata::Pairs(entries), ..self }
    }

    /// Returns the name. It is empty in a response or an error.
    pub const fn name(&self) -> &'a str {
        self.name
    }

    /// Returns the payload.
    pub const fn payload(&self) -> &'a [u8] {
        self.payload
    }

    /// Returns the encoding that the sender has named.
    pub const fn codec(&self) -> Codec {
        self.codec
    }

    /// Returns whether the sender has marked the payload as compressed.
    pub const fn is_compressed(&self) -> bool {
        self.is_compressed
    }

    /// Returns the keys and values of the metadata.
    pub fn metadata(&self) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        self.metadata.entries()
    }

    /// Returns the correlation id that a client has set for tracing. The engine never sends one.
    pub const fn correlation(&self) -> Option<&'a [u8]> {
        self.correlation
    }

    /// Returns the flow id that a client has set for tracing. The engine never sends one.
    pub const fn flow_id(&self) -> Option<&'a str> {
        self.flow_id
    }

    #[inline]
    pub(crate) fn check_name(&self) -> Result<(), PacketError> {
        match self.name.len() {
            1..=255 if self.name.starts_with(RESERVED_PREFIX) => Err(PacketError::ReservedName),
            1..=255 => Ok(()),
            _ => Err(PacketError::Name),
        }
    }

    #[inline]
    pub(crate) fn check_metadata(&self) -> Result<(), PacketError> {
        (self.metadata.is_empty() || self.metadata.is_valid()).then_some(()).ok_or(PacketError::Metadata)
    }
}

/// A copy of a [`Packet`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnedPacket {
    name: String,
    payload: Vec<u8>,
    codec: Codec,
    is_compressed: bool,
    metadata: Vec<u8>,
    correlation: Option<Vec<u8>>,
    flow_id: Option<String>,
}

impl OwnedPacket {
    /// Copies a packet that was received, so its metadata is valid.
    pub(crate) fn of(packet: Packet<'_>) -> Self {
        let mut metadata = Vec::new();
        packet.metadata.emit(&mut metadata);
        Self {
            name: packet.name.into(),
            payload: packet.payload.into(),
            codec: packet.codec,
            is_compressed: packet.is_compressed,
            metadata,
            correlation: packet.correlation.map(Vec::from),
            flow_id: packet.flow_id.map(String::from),
        }
    }

    /// Lends the content, to read it or to send it.
    pub fn as_packet(&self) -> Packet<'_> {
        Packet {
            name: &self.name,
            payload: &self.payload,
            codec: self.codec,
            is_compressed: self.is_compressed,
            metadata: Metadata::Encoded(&self.metadata[1..]),
            correlation: self.correlation.as_deref(),
            flow_id: self.flow_id.as_deref(),
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Metadata<'a> {
    Pairs(&'a [(&'a str, &'a [u8])]),
    /// The entries as they arrived, without their count.
    Encoded(&'a [u8]),
}

impl<'a> Metadata<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let Some((count, entries)) = bytes.split_first() else { return Some(Self::Pairs(&[])) };
        let read = Self::Encoded(entries);
        (read.entries().count() == usize::from(*count) && read.bytes() == bytes.len() && read.is_valid())
            .then_some(read)
    }

    #[inline]
    pub(super) fn is_empty(self) -> bool {
        matches!(self, Self::Pairs([]) | Self::Encoded([]))
    }

    fn entries(mut self) -> impl Iterator<Item = (&'a str, &'a [u8])> {
        std::iter::from_fn(move || match &mut self {
            Self::Pairs(pairs) => {
                let (first, rest) = pairs.split_first()?;
                *pairs = rest;
                Some(*first)
            }
            Self::Encoded(rest) => {
                Some((std::str::from_utf8(take_sized(rest, 1)?).ok()?, take_sized(rest, 2)?))
            }
        })
    }

    pub(super) fn bytes(self) -> usize {
        1 + self.entries().map(|(key, value)| 3 + key.len() + value.len()).sum::<usize>()
    }

    fn is_valid(self) -> bool {
        let count = self.entries().count();
        if count == 0 || count > 255 {
            return count == 0;
        }
        let keys = &mut [""; 255][..count];
        for (place, (key, _)) in keys.iter_mut().zip(self.entries()) {
            *place = key;
        }
        keys.sort_unstable();
        self.bytes() <= METADATA_BYTES_MAX
            && keys.iter().all(|key| (1..=255).contains(&key.len()))
            && keys.windows(2).all(|two| two[0] != two[1])
    }

    pub(super) fn emit(self, out: &mut Vec<u8>) {
        out.push(self.entries().count() as u8);
        for (key, value) in self.entries() {
            out.push(key.len() as u8);
            out.extend_from_slice(key.as_bytes());
            out.extend_from_slice(&(value.len() as u16).to_be_bytes());
            out.extend_from_slice(value);
        }
    }
}

#[inline]
pub(super) fn take<'a>(rest: &mut &'a [u8], bytes: usize) -> Option<&'a [u8]> {
    let (taken, others) = rest.split_at_checked(bytes)?;
    *rest = others;
    Some(taken)
}

/// Takes a length of `width` bytes, and then that many bytes.
#[inline]
pub(super) fn take_sized<'a>(rest: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let bytes = take(rest, width)?.iter().fold(0, |number, &byte| number << 8 | usize::from(byte));
    take(rest, bytes)
}
