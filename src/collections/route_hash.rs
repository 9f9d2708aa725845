//! A keyed hash for routing ids. It is fast for short keys, and a peer that chooses its own id cannot predict
//! the hash.

use std::hash::{BuildHasher, Hasher};

use crate::rng::random;

/// Makes hashers for routing ids. The engine looks up a routing id for each record, so the hash must be fast.
///
/// Routing ids are short, so this hash costs a third of the standard library's. A peer may choose its own id,
/// so the hash has a random key that no peer can guess.
#[derive(Debug, Clone)]
pub(crate) struct RouteHashes {
    key: u64,
}

#[derive(Debug)]
pub(crate) struct RouteHasher {
    key: u64,
    hash: u64,
}

impl Default for RouteHashes {
    fn default() -> Self {
        Self { key: random() | 1 }
    }
}

impl RouteHashes {
    /// Returns a hash of `bytes`. Up to 16 take two overlapping loads, and no loop.
    #[inline]
    pub(crate) fn of_bytes(&self, bytes: &[u8]) -> u64 {
        let mut hasher = self.build_hasher();
        hasher.write_usize(bytes.len());
        match (bytes.first_chunk(), bytes.last_chunk()) {
            (Some(first), Some(last)) if bytes.len() <= 16 => {
                hasher.write_u64(u64::from_le_bytes(*first));
                hasher.write_u64(u64::from_le_bytes(*last));
            }
            (Some(_), _) => hasher.write(bytes),
            _ => hasher.write_u64(word_of(bytes)),
        }
        hasher.finish()
    }
}

impl BuildHasher for RouteHashes {
    type Hasher = RouteHasher;

    #[inline]
    fn build_hasher(&self) -> RouteHasher {
        RouteHasher { key: self.key, hash: self.key.rotate_left(32) }
    }
}

impl Hasher for RouteHasher {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            self.write_u64(word_of(chunk));
        }
    }

    #[inline]
    fn write_u64(&mut self, word: u64) {
        let product = u128::from(self.hash ^ word) * u128::from(self.key);
        self.hash = product as u64 ^ (product >> 64) as u64;
    }

    #[inline]
    fn write_usize(&mut self, length: usize) {
        self.hash = self.hash.wrapping_add(length as u64);
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.hash
    }
}

/// Returns up to eight bytes as a little-endian number. A copy into a padded word would call `memcpy`, and stall the load behind it.
#[inline]
fn word_of(bytes: &[u8]) -> u64 {
    let (Some(low), Some(high)) = (bytes.first_chunk(), bytes.last_chunk()) else {
        return bytes.iter().rev().fold(0, |word, &byte| word << 8 | u64::from(byte));
    };
    // The halves overlap unless there are eight bytes.
    u64::from(u32::from_le_bytes(*low)) | u64::from(u32::from_le_bytes(*high)) << (8 * (bytes.len() - 4))
}

#[cfg(test)]
mod tests {
    use super::word_of;

    #[test]
    fn a_word_has_each_byte_in_its_place() {
        let bytes = [0x81, 2, 0xF3, 4, 0x55, 6, 0x77, 0xC8];
        for length in 0..=8 {
            let mut padded = [0; 8];
            padded[..length].copy_from_slice(&bytes[..length]);
            assert_eq!(word_of(&bytes[..length]), u64::from_le_bytes(padded), "{length} bytes");
        }
    }
}
