//! The owned copy of a record's bytes.

use std::fmt;
use std::ops::{Deref, Index};

use smallvec::SmallVec;
use wakeful::Parts;

/// The parts of a received record. All their bytes share one allocation.
///
/// `parts[n]` panics if there is no such part. A message or a request always has a first part. A reply or a published
/// record may have none.
#[derive(Clone)]
pub struct OwnedParts {
    /// The topic, if there is one, and then the parts.
    bytes: Vec<u8>,
    /// Where the topic ends, and then where each part ends.
    ends: SmallVec<[usize; 5]>,
}

impl OwnedParts {
    pub(crate) fn copy<'a>(topic: &[u8], parts: impl Iterator<Item = &'a [u8]> + Clone) -> Self {
        let mut bytes = Vec::with_capacity(topic.len() + parts.clone().map(<[u8]>::len).sum::<usize>());
        let mut ends = SmallVec::new();
        bytes.extend_from_slice(topic);
        ends.push(bytes.len());
        for part in parts {
            bytes.extend_from_slice(part);
            ends.push(bytes.len());
        }
        Self { bytes, ends }
    }

    /// Does the same for a record as the engine shows it.
    #[inline]
    pub(crate) fn of(parts: Parts<'_>) -> Self {
        match parts.get(0).filter(|_| parts.len() == 1) {
            Some(only) => {
                Self { bytes: only.to_vec(), ends: SmallVec::from_buf_and_len([0, only.len(), 0, 0, 0], 2) }
            }
            None => Self::copy(&[], parts.iter()),
        }
    }

    pub(crate) fn topic(&self) -> &[u8] {
        &self.bytes[..self.ends[0]]
    }

    /// Returns the bytes that count towards the bound of a queue.
    #[inline]
    pub(crate) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the number of parts, 0 to 255.
    #[inline]
    pub fn len(&self) -> usize {
        self.ends.len() - 1
    }

    /// Returns whether there are no parts.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the part at `index`, counted from 0.
    pub fn get(&self, index: usize) -> Option<&[u8]> {
        (index < self.len()).then(|| &self[index])
    }

    /// Iterates over the parts in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> + Clone {
        self.ends.windows(2).map(|ends| &self.bytes[ends[0]..ends[1]])
    }

    /// Returns the parts as a slice, ready to be sent again. Up to eight parts need no allocation.
    pub fn slices(&self) -> impl Deref<Target = [&[u8]]> + Send + Sync {
        self.iter().collect::<SmallVec<[&[u8]; 8]>>()
    }

    /// Returns the bytes of all parts, one after the other, without allocating.
    pub fn into_bytes(mut self) -> Vec<u8> {
        self.bytes.drain(..self.ends[0]);
        self.bytes
    }
}

impl Index<usize> for OwnedParts {
    type Output = [u8];

    #[inline]
    fn index(&self, index: usize) -> &[u8] {
        assert!(index < self.len(), "there is no part {index} among {}", self.len());
        &self.bytes[self.ends[index]..self.ends[index + 1]]
    }
}

impl PartialEq for OwnedParts {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for OwnedParts {}

impl fmt::Debug for OwnedParts {
    /// Writes at most 64 bytes of each part, as text.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut list = f.debug_list();
        for part in self.iter() {
            let (shown, rest) = part.split_at(part.len().min(64));
            list.entry(&format_args!(
                "b\"{}\"{}",
                shown.escape_ascii(),
                if rest.is_empty() { "" } else { ".." }
            ));
        }
        list.finish()
    }
}
