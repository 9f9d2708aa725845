//! Tells the engines of this process from all others, by their generations.

use std::hash::{BuildHasher, RandomState};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use wakeful as w;

/// The low bits of a generation count the registrations, and the others are random for each process.
const COUNT: u64 = (1 << 20) - 1;

#[derive(Clone, Copy, Default)]
pub(crate) struct Process(u64);

impl Process {
    /// A forked child is another process.
    pub(crate) fn own() -> Self {
        static RANDOM: OnceLock<RandomState> = OnceLock::new();
        Self(RANDOM.get_or_init(RandomState::new).hash_one(std::process::id()) | COUNT)
    }

    pub(crate) fn next_generation(self) -> w::Generation {
        static MADE: AtomicU64 = AtomicU64::new(0);
        w::Generation::new(self.0 - MADE.fetch_add(1, Relaxed) % COUNT)
            .expect("its low bits are not all zero")
    }

    #[inline]
    pub(crate) fn has(self, peer: &w::Peer) -> bool {
        peer.generation().get() | COUNT == self.0
    }
}
