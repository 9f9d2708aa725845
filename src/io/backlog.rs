//! What an engine has accepted, and no peer's machine has got yet.

use std::iter::Sum;
use std::ops::Add;

/// The output that could be lost if the process ended now. A change shows that bytes move. On libzmq they can also move
/// without one, if its thread refills a socket to the same level.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The bytes in send queues and buffers, and those that TCP has not seen acknowledged.
    pub bytes: u64,
    /// The records in the queues of publishers, and at least 1 for each that is not empty. To add up their sizes would
    /// take a pass over each queue.
    pub published: u64,
    /// How much of the oldest messages is written.
    pub published_written: u64,
    /// Those of `bytes` that TCP holds for subscribers on libzmq, or foreign ones. Only a heartbeat or a change of filters
    /// would make such a subscriber reset a closed connection, so the kernel usually delivers them after the process has ended.
    pub bytes_to_libzmq: u64,
    /// Those of `bytes` that dialled sessions have sent.
    pub bytes_of_diallers: u64,
}

impl Backlog {
    pub(crate) fn of_bytes(bytes: u64) -> Self {
        Self { bytes, ..Self::default() }
    }

    /// Returns whether nothing is left.
    pub fn is_empty(self) -> bool {
        self.bytes == 0 && self.published == 0
    }
}

impl Add for Backlog {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            bytes: self.bytes + other.bytes,
            published: self.published + other.published,
            published_written: self.published_written + other.published_written,
            bytes_to_libzmq: self.bytes_to_libzmq + other.bytes_to_libzmq,
            bytes_of_diallers: self.bytes_of_diallers + other.bytes_of_diallers,
        }
    }
}

impl Sum for Backlog {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), Add::add)
    }
}
