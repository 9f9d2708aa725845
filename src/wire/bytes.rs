//! Reads a frame from front to back and checks each step. Also writes the few types of field that have a
//! length. This file knows lengths and text, and must not know what a field means.

use std::str;

use thiserror::Error;

use crate::endpoint::EndpointError;

/// The longest head, in bytes.
pub(crate) const HEAD_BYTES_MAX: usize = 1 << 20;

/// The reason why a head does not parse, and the byte at which it fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("byte {at}: {fault}")]
pub struct DecodeError {
    /// The wrong byte, or the first byte of the wrong field, counted from the start of the head.
    pub(crate) at: usize,
    /// The fault at that byte.
    pub(crate) fault: Fault,
}

/// A fault in a head. `what` is the field's name in WIRE.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(crate) enum Fault {
    /// The first two bytes are not those of a service record.
    #[error("the record does not begin with the bytes 5A 4D")]
    Magic,
    /// The record has another major version. Any such record except a reject is answered with reject 1.
    #[error("major version {major} is not supported")]
    Major { major: u8 },
    /// The command is reserved, or belongs to a part of the protocol that is not implemented here.
    #[error("command {command} is reserved or not implemented")]
    Command { command: u8 },
    /// The record has flags that are not defined yet.
    #[error("the flags {flags:#04x} are not defined")]
    Flags { flags: u8 },
    /// The head is longer than any head may be.
    #[error("a frame of {bytes} bytes is too long")]
    HeadTooLong { bytes: usize },
    /// The frame ends before the field does.
    #[error("the frame ends inside {what}")]
    Truncated { what: &'static str },
    /// The frame continues after its last field.
    #[error("{bytes} bytes follow the last field")]
    Trailing {
        /// The number of bytes after the last field.
        bytes: usize,
    },
    /// The record has more or fewer payload parts than its command takes.
    #[error("the command does not take {parts} payload parts")]
    Parts { parts: usize },
    /// A field that must not be empty is empty.
    #[error("{what} is empty")]
    Empty { what: &'static str },
    /// A text is not UTF-8.
    #[error("{what} is not UTF-8")]
    NotUtf8 { what: &'static str },
    /// A text has a NUL byte.
    #[error("{what} has a NUL byte")]
    Nul { what: &'static str },
    /// A number is outside its bounds, or not allowed in this topology.
    #[error("{value} is not allowed as {what}")]
    Value { what: &'static str, value: u64 },
    /// A list is not in strictly ascending order.
    #[error("the list is not in strictly ascending order of {what}")]
    Order {
        /// The field by which the list is ordered.
        what: &'static str,
    },
    /// A field that must be empty in this topology has content.
    #[error("{what} must be empty in this topology")]
    NotEmpty { what: &'static str },
    /// An endpoint cannot be dialled.
    #[error("{what}: {error}")]
    Endpoint { what: &'static str, error: EndpointError },
}

impl Fault {
    /// Returns an error with this fault at byte `at`.
    #[cold]
    pub(super) const fn at(self, at: usize) -> DecodeError {
        DecodeError { at, fault: self }
    }
}

/// A frame, and the position up to which it was read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reader<'a> {
    frame: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    /// Starts at byte `at` of `frame`. A start beyond the end leaves nothing to read.
    #[inline]
    pub(super) const fn new(frame: &'a [u8], at: usize) -> Self {
        Self { frame, at }
    }

    /// Checks that the whole frame is not longer than a head may be.
    pub(super) fn check_length(&self) -> Result<(), DecodeError> {
        match self.frame.len() {
            0..=HEAD_BYTES_MAX => Ok(()),
            bytes => Err(Fault::HeadTooLong { bytes }.at(HEAD_BYTES_MAX)),
        }
    }

    /// Returns the position of the next byte, counted from the start of the frame.
    pub(super) const fn at(&self) -> usize {
        self.at
    }

    /// Returns the bytes that are not read yet.
    #[inline]
    fn rest(&self) -> &'a [u8] {
        self.frame.get(self.at..).unwrap_or_default()
    }

    /// Returns the frame's bytes from `start` up to the current position.
    pub(super) fn since(&self, start: usize) -> &'a [u8] {
        self.frame.get(start..self.at).unwrap_or_default()
    }

    /// Reads `bytes` bytes.
    #[inline]
    pub(super) fn take(&mut self, what: &'static str, bytes: usize) -> Result<&'a [u8], DecodeError> {
        let taken = self.rest().get(..bytes).ok_or_else(|| Fault::Truncated { what }.at(self.at))?;
        self.at += bytes;
        Ok(taken)
    }

    #[inline]
    fn array<const N: usize>(&mut self, what: &'static str) -> Result<[u8; N], DecodeError> {
        let taken = self.rest().first_chunk().ok_or_else(|| Fault::Truncated { what }.at(self.at))?;
        self.at += N;
        Ok(*taken)
    }

    #[inline]
    pub(super) fn u8(&mut self, what: &'static str) -> Result<u8, DecodeError> {
        self.array(what).map(u8::from_be_bytes)
    }

    #[inline]
    pub(super) fn u16(&mut self, what: &'static str) -> Result<u16, DecodeError> {
        self.array(what).map(u16::from_be_bytes)
    }

    #[inline]
    pub(super) fn u32(&mut self, what: &'static str) -> Result<u32, DecodeError> {
        self.array(what).map(u32::from_be_bytes)
    }

    #[inline]
    pub(super) fn u64(&mut self, what: &'static str) -> Result<u64, DecodeError> {
        self.array(what).map(u64::from_be_bytes)
    }

    /// Reads a number and converts it with `check`. An error names the first byte of the number.
    #[inline]
    pub(super) fn checked<N: Copy + Into<u64>, T>(
        &mut self,
        what: &'static str,
        read: impl FnOnce(&mut Self, &'static str) -> Result<N, DecodeError>,
        check: impl FnOnce(N) -> Option<T>,
    ) -> Result<T, DecodeError> {
        let at = self.at;
        let number = read(self, what)?;
        check(number).ok_or_else(|| Fault::Value { what, value: number.into() }.at(at))
    }

    /// Reads a `bytes8` (WIRE.md): one byte with the length, then that many bytes. The length must not be
    /// zero.
    #[inline]
    pub(super) fn bytes8(&mut self, what: &'static str) -> Result<&'a [u8], DecodeError> {
        let at = self.at;
        let length = self.u8(what)?;
        if length == 0 {
            return Err(Fault::Empty { what }.at(at));
        }
        self.take(what, length.into())
    }

    /// Reads a `text8`, which may be empty.
    #[inline]
    pub(super) fn text8(&mut self, what: &'static str) -> Result<&'a str, DecodeError> {
        let length = self.u8(what)?;
        self.text(what, length.into())
    }

    /// Reads a `text16`, which may be empty.
    pub(super) fn text16(&mut self, what: &'static str) -> Result<&'a str, DecodeError> {
        let length = self.u16(what)?;
        self.text(what, length.into())
    }

    /// Reads `bytes` bytes of UTF-8 without NUL.
    #[inline]
    fn text(&mut self, what: &'static str, bytes: usize) -> Result<&'a str, DecodeError> {
        let at = self.at;
        let taken = self.take(what, bytes)?;
        let text =
            str::from_utf8(taken).map_err(|error| Fault::NotUtf8 { what }.at(at + error.valid_up_to()))?;
        if taken.contains(&0) {
            let nul = text.find('\0').unwrap_or_default();
            return Err(Fault::Nul { what }.at(at + nul));
        }
        Ok(text)
    }

    /// Returns a new reader for the next `bytes` bytes, and moves `self` past them.
    pub(super) fn sub_reader(&mut self, what: &'static str, bytes: usize) -> Result<Self, DecodeError> {
        let at = self.at;
        self.take(what, bytes)?;
        Ok(Self { frame: &self.frame[..self.at], at })
    }

    /// Returns whether the whole frame was read.
    pub(super) fn is_at_end(&self) -> bool {
        self.at >= self.frame.len()
    }

    /// Checks that the whole frame was read.
    #[inline]
    pub(super) fn end(&self) -> Result<(), DecodeError> {
        if self.is_at_end() {
            return Ok(());
        }
        Err(Fault::Trailing { bytes: self.rest().len() }.at(self.at))
    }
}

/// Appends a `bytes8` or `text8`. The types of [`crate::name`] hold at most 255 bytes.
#[inline(always)]
pub(super) fn put_bytes8(out: &mut Vec<u8>, bytes: &[u8]) {
    debug_assert!(bytes.len() <= u8::MAX.into());
    out.push(bytes.len() as u8);
    out.extend_from_slice(bytes);
}

/// Appends a `text16`. An endpoint is far shorter than 65,535 bytes.
pub(super) fn put_text16(out: &mut Vec<u8>, text: &str) {
    debug_assert!(text.len() <= u16::MAX.into());
    out.extend_from_slice(&(text.len() as u16).to_be_bytes());
    out.extend_from_slice(text.as_bytes());
}
