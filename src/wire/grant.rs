//! The body of a grant (WIRE.md).

use super::bytes::{DecodeError, Reader};

/// A receiver's account of one connection. Every number counts from the start of the connection, so a grant replaces
/// all earlier ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Grant {
    /// The cost that the sender may reach.
    pub(crate) limit: u64,
    /// The cost of all that the receiver has handled or discarded.
    pub(crate) consumed: u64,
    /// One-way messages that reached the receiver's host.
    pub(crate) handled: u64,
    /// One-way messages that the receiver discarded.
    pub(crate) discarded: u64,
}

impl Grant {
    pub(super) fn read(body: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            limit: body.u64("limit")?,
            consumed: body.u64("consumed")?,
            handled: body.u64("handled")?,
            discarded: body.u64("discarded")?,
        })
    }

    pub(super) fn emit(&self, out: &mut Vec<u8>) {
        for number in [self.limit, self.consumed, self.handled, self.discarded] {
            out.extend_from_slice(&number.to_be_bytes());
        }
    }
}
