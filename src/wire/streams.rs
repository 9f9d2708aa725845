//! The extension for streamed replies (WIRE.md).

/// The id of the admission extension. It has no content, and counts only together with the extension for calls.
pub(crate) const STREAMS_EXTENSION: u8 = 8;
/// The limit of each stream until its caller sends another.
pub(crate) const FIRST_LIMIT: u64 = 256 << 10;
/// The most entries of one `more` record. They fit the smallest limit on records.
pub(crate) const MORE_MAX: usize = 128;

/// A new limit for the stream of the request that was this record of its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct More {
    pub(crate) record: u64,
    pub(crate) limit: u64,
}

impl More {
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.record) << 64 | u128::from(self.limit)).to_be_bytes()
    }

    /// Reads the body of a `more` record.
    pub fn each(body: &[u8]) -> impl Iterator<Item = Self> {
        let numbers = body.as_chunks::<16>().0.iter().map(|&bytes| u128::from_be_bytes(bytes));
        numbers.map(|both| Self { record: (both >> 64) as u64, limit: both as u64 })
    }
}
