//! Reassembles a large record from its fragments.
//!
//! The announced size comes from the peer, so memory grows only with what has really arrived. But an ordinary
//! reallocation of a 64 MiB buffer would copy it all within one turn. So a large buffer is resized incrementally: once
//! it is half full, the next buffer is allocated, and each fragment moves twice its own size over. The move is complete
//! by the time the old buffer is full.

use crate::collections::pool::Pool;

/// A buffer up to this length grows by an ordinary reallocation. With more, that copy would overshoot a small turn
/// budget. With less, small records would need two buffers.
const MOVED_AT_ONCE_MAX: usize = 128 << 10;

/// A record of which some fragments have arrived, laid out as in a batch.
#[derive(Debug)]
pub struct Assembly {
    bytes: Vec<u8>,
    /// The next buffer, with the prefix of `bytes` that has been moved so far.
    larger: Vec<u8>,
    missing: usize,
    pub(crate) is_request: bool,
}

impl Assembly {
    /// Begins with the first fragment. `missing` is the announced size of the parts. Memory grows only as they
    /// arrive.
    pub fn begin(preamble: &[u8], missing: usize, is_request: bool, pool: &mut Pool) -> Self {
        let mut bytes = pool.take_for(missing.saturating_add(preamble.len()));
        bytes.extend_from_slice(preamble);
        Self { bytes, larger: Vec::new(), missing, is_request }
    }

    /// Returns whether a fragment of this size is valid: it is not empty, and stays within the announced size.
    pub fn expects(&self, bytes: usize) -> bool {
        (1..=self.missing).contains(&bytes)
    }

    /// Adds a fragment. Returns false if it is not [valid](Self::expects), or finds no memory.
    pub fn add(&mut self, fragment: &[u8], pool: &mut Pool) -> bool {
        let fits = self.expects(fragment.len()) && self.make_room(fragment.len(), pool).is_some();
        if fits {
            self.bytes.extend_from_slice(fragment);
            self.missing -= fragment.len();
        }
        fits
    }

    fn make_room(&mut self, fragment: usize, pool: &mut Pool) -> Option<()> {
        let length = self.bytes.len();
        let capacity = self.bytes.capacity();
        let needed = length + fragment;
        let whole = length.saturating_add(self.missing);
        if capacity >= whole || needed <= capacity / 2 {
            return Some(());
        }
        // The sizes are the whole, a quarter of it, and so on. So the last move is as short as it can be.
        let mut size = whole;
        while size / 8 >= needed {
            size /= 4;
        }
        if length <= MOVED_AT_ONCE_MAX && self.larger.capacity() == 0 {
            return self.bytes.try_reserve_exact(size - length).ok();
        }
        if self.larger.capacity() < needed {
            self.larger.try_reserve_exact(size - self.larger.len()).ok()?;
        }
        let moved = if needed > capacity { length } else { length.min(self.larger.len() + 2 * fragment) };
        self.larger.extend_from_slice(&self.bytes[self.larger.len()..moved]);
        if moved == length {
            pool.give_back(std::mem::replace(&mut self.bytes, std::mem::take(&mut self.larger)));
        }
        Some(())
    }

    pub fn is_complete(&self) -> bool {
        self.missing == 0
    }

    /// Returns what has arrived.
    pub fn into_bytes(self, pool: &mut Pool) -> Vec<u8> {
        pool.give_back(self.larger);
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::{Assembly, MOVED_AT_ONCE_MAX};
    use crate::collections::pool::Pool;
    use crate::model::with_seeds;

    /// On 32 bits, a peer can announce that much.
    #[test]
    fn the_largest_announced_size_reserves_little() {
        let mut pool = Pool::default();
        let mut assembly = Assembly::begin(b"head", usize::MAX, false, &mut pool);
        assert!(assembly.add(&[7; 1000], &mut pool) && !assembly.is_complete());
        assert!((1004..8 * 1004).contains(&assembly.bytes.capacity()));
    }

    #[test]
    fn a_record_stays_whole_and_each_fragment_moves_and_reserves_only_a_multiple_of_what_has_come() {
        with_seeds(12, |dice, _| {
            let (mut pool, whole) = (Pool::default(), 1 + dice.size(&[300 << 10, 1 << 20, 6 << 20]));
            pool.give_back(Vec::with_capacity(dice.pick(&[0, 100, 300 << 10])));
            let (mut assembly, mut expected) =
                (Assembly::begin(b"head", whole, false, &mut pool), b"head".to_vec());
            while !assembly.is_complete() {
                let bytes = (1 + dice.size(&[16 << 10, 64 << 10, 224 << 10])).min(assembly.missing);
                let (fragment, before) = (
                    dice.text(bytes),
                    (assembly.bytes.len(), assembly.larger.len(), assembly.bytes.capacity()),
                );
                assert!(assembly.add(fragment, &mut pool));
                expected.extend_from_slice(fragment);
                let moved =
                    if assembly.bytes.capacity() == before.2 { assembly.larger.len() } else { before.0 }
                        - before.1;
                assert!(moved <= MOVED_AT_ONCE_MAX.max(2 * bytes), "{moved} for {bytes}");
                assert!(
                    assembly.larger.capacity().max(assembly.bytes.capacity())
                        <= (300 << 10).max(8 * expected.len())
                );
            }
            assert!(assembly.into_bytes(&mut pool) == expected);
        });
    }
}
