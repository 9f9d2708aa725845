//! The owned copy of a record's bytes.

use std::fmt;
use std::ops::{Deref, Index};

use smallvec::SmallVec;
use wakeful::Parts;

use wakeful::internal::spares;

/// The parts of a received record. A small one, such as one part of up to 64 bytes, lies in the value itself. Any
/// other takes one allocation.
///
/// `parts[n]` panics if there is no such part. A message or a request always has a first part. A reply or a published
/// record may have none.
#[derive(Clone)]
pub struct OwnedParts {
    /// The topic, the parts, and then where each part but the first begins.
    bytes: Bytes,
    topic_bytes: u32,
    count: u32,
}

/// The size of such a position.
const POSITION: usize = size_of::<usize>();
pub(crate) const INLINE_BYTES: usize = 64;

/// This is no `SmallVec`, whose inline bytes lack the alignment of [`Aligned`], and whose clone copies a large payload
/// byte by byte into a buffer of up to twice its size.
#[derive(Clone)]
enum Bytes {
    Inline(Aligned, u8),
    Heap(Vec<u8>),
}

/// Programs cast a payload to their structs, which the heap's alignment lets them do.
#[derive(Clone)]
#[repr(align(16))]
struct Aligned([u8; INLINE_BYTES]);

impl Bytes {
    #[inline]
    fn with_capacity(size: usize) -> Self {
        if size <= INLINE_BYTES {
            Self::Inline(Aligned([0; INLINE_BYTES]), 0)
        } else {
            Self::Heap(spares::take(size))
        }
    }

    /// The capacity must suffice.
    #[inline]
    fn extend_from_slice(&mut self, more: &[u8]) {
        match self {
            Self::Inline(Aligned(bytes), length) => {
                bytes[usize::from(*length)..][..more.len()].copy_from_slice(more);
                *length += more.len() as u8;
            }
            Self::Heap(bytes) => bytes.extend_from_slice(more),
        }
    }
}

impl Drop for Bytes {
    #[inline]
    fn drop(&mut self) {
        if let Self::Heap(bytes) = self {
            spares::give_back(bytes);
        }
    }
}

impl Deref for Bytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Inline(Aligned(bytes), length) => &bytes[..usize::from(*length)],
            Self::Heap(bytes) => bytes,
        }
    }
}

impl OwnedParts {
    pub(crate) fn copy<'a>(topic: &[u8], parts: impl ExactSizeIterator<Item = &'a [u8]> + Clone) -> Self {
        let (count, further) = (parts.len(), parts.len().saturating_sub(1));
        let size = topic.len() + parts.clone().map(<[u8]>::len).sum::<usize>();
        let mut bytes = Bytes::with_capacity(size + further * POSITION);
        bytes.extend_from_slice(topic);
        parts.clone().for_each(|part| bytes.extend_from_slice(part));
        let mut position = topic.len();
        for part in parts.take(further) {
            position += part.len();
            bytes.extend_from_slice(&position.to_ne_bytes());
        }
        Self { bytes, topic_bytes: topic.len() as u32, count: count as u32 }
    }

    /// Does the same for a record as the engine shows it.
    #[inline]
    pub(crate) fn of(parts: Parts<'_>) -> Self {
        let mut copy = Self::EMPTY;
        copy.fill(parts);
        copy
    }

    pub(crate) const EMPTY: Self =
        Self { bytes: Bytes::Inline(Aligned([0; INLINE_BYTES]), 0), topic_bytes: 0, count: 0 };

    /// Makes that copy in [`Self::EMPTY`]. In its final place, a small record is written only once.
    #[inline(always)]
    pub(crate) fn fill(&mut self, parts: Parts<'_>) {
        match parts.get(0).filter(|only| parts.len() == 1 && only.len() <= INLINE_BYTES) {
            Some(only) => {
                self.bytes.extend_from_slice(only);
                self.count = 1;
            }
            None => *self = Self::copy(&[], parts.iter()),
        }
    }

    pub(crate) fn topic(&self) -> &[u8] {
        &self.bytes[..self.start_of(0)]
    }

    /// Returns the bytes of the topic and the parts, which count towards the bound of a queue.
    #[inline]
    pub(crate) fn size(&self) -> usize {
        self.bytes.len() - self.len().saturating_sub(1) * POSITION
    }

    /// Returns where a part begins, or behind the last one where that ends.
    #[inline]
    fn start_of(&self, index: usize) -> usize {
        let Some(before) = index.checked_sub(1) else { return self.topic_bytes as usize };
        let position = self.bytes[self.size() + before * POSITION..].first_chunk();
        position.map_or(self.size(), |it| usize::from_ne_bytes(*it))
    }

    /// Returns the number of parts, 0 to 255.
    #[inline]
    pub fn len(&self) -> usize {
        self.count as usize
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
        (0..self.len()).map(|index| &self[index])
    }

    /// Returns the parts as a slice, ready to be sent again. Up to eight parts need no allocation.
    pub fn slices(&self) -> impl Deref<Target = [&[u8]]> + Send + Sync {
        self.iter().collect::<SmallVec<&[u8], 8>>()
    }

    /// Returns the bytes of all parts, one after the other. That reuses their allocation, if they have one.
    pub fn into_bytes(mut self) -> Vec<u8> {
        let (start, end) = (self.start_of(0), self.size());
        let Bytes::Heap(bytes) = &mut self.bytes else { return self.bytes[start..end].to_vec() };
        let mut bytes = std::mem::take(bytes);
        bytes.truncate(end);
        bytes.drain(..start);
        bytes
    }
}

impl Index<usize> for OwnedParts {
    type Output = [u8];

    #[inline]
    fn index(&self, index: usize) -> &[u8] {
        assert!(index < self.len(), "there is no part {index} among {}", self.len());
        &self.bytes[self.start_of(index)..self.start_of(index + 1)]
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

#[cfg(test)]
mod tests {
    use super::OwnedParts;

    #[test]
    fn a_copy_has_its_topic_and_its_parts_whatever_their_number_and_sizes() {
        for (topic, count) in
            [&b""[..], b"topic"].into_iter().flat_map(|it| (0..=255).map(move |count| (it, count)))
        {
            let parts: Vec<Vec<u8>> = (0..count).map(|at| vec![at as u8; (at * 7 + count) % 19]).collect();
            let copy = OwnedParts::copy(topic, parts.iter().map(Vec::as_slice));
            assert_eq!((copy.topic(), copy.len(), copy.get(count)), (topic, count, None));
            assert!(copy.iter().eq(&parts));
            assert_eq!(copy.size(), topic.len() + parts.concat().len());
            assert_eq!(copy.into_bytes(), parts.concat());
        }
    }

    #[test]
    fn a_first_part_is_aligned_and_a_clone_takes_no_more_than_its_size() {
        for size in [8, 64, 65, 1025] {
            let copy = OwnedParts::copy(&[], [&vec![7; size][..]].into_iter());
            assert_eq!((copy[0].as_ptr().addr() % 16, copy.clone().into_bytes().capacity()), (0, size));
        }
    }
}
