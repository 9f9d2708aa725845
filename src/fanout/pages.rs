//! The memory of queued messages. Those of a long backlog share *pages*, which return to the system whole. If each had a
//! block of its own, the allocator would keep their memory when the backlog ends, and join the blocks in one long step.
//!
//! A page has slots of one size, and a free slot is used again. But a few messages that stay for long can pin pages whose size no
//! new message has. So no page is added while more of the slots' memory is free than used.

use slab::Slab;

use crate::collections::pool::{Block, MAPPED_BYTES, Pool};

/// Slots grow in steps of this size, or of a sixteenth of their own. With larger steps, more of each slot would be unused.
/// With smaller ones, more pages would be half empty.
const STEP_BYTES_MIN: usize = 32;
const STEPS_PER_DOUBLING: usize = 16;
/// Ends a page's list of free slots.
const NO_SLOT: u32 = u32::MAX;

/// Where the bytes of a message are.
pub(super) enum Place {
    Own(Vec<u8>),
    Slot { page: u32, at: u32, len: u32 },
}

impl Place {
    #[inline]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Own(bytes) => bytes.len(),
            Self::Slot { len, .. } => *len as usize,
        }
    }
}

struct Page {
    /// It grows by one slot at a time, so that unused slots take no memory.
    bytes: Block,
    class: Class,
    used: usize,
    /// The offset of a slot that was freed. Each such slot begins with the offset of the next.
    free: u32,
    /// The page's position in its list of [`Pages::open`], unless it is full.
    open_at: usize,
}

/// A size of slots.
#[derive(Clone, Copy)]
struct Class {
    index: usize,
    slot_bytes: usize,
    /// A page is just large enough for the pool to return its memory to the system.
    slots: usize,
}

impl Class {
    fn of(bytes: usize) -> Self {
        let step = ((1 << bytes.max(1).ilog2()) / STEPS_PER_DOUBLING).max(STEP_BYTES_MIN);
        let steps = bytes.max(1).div_ceil(step);
        let index = (step / STEP_BYTES_MIN).ilog2() as usize * STEPS_PER_DOUBLING + steps;
        Self { index, slot_bytes: steps * step, slots: MAPPED_BYTES / (steps * step) + 1 }
    }
}

#[derive(Default)]
pub(super) struct Pages {
    all: Slab<Page>,
    /// The pages that have a free slot, by class.
    open: Vec<Vec<u32>>,
    /// The size of the slots that hold a message, and of those that have held one.
    used_bytes: usize,
    freed_bytes: usize,
}

impl Pages {
    /// Copies a message of less than [`MAPPED_BYTES`] into a slot, unless that needs a further page and too many are sparse.
    pub(super) fn put(&mut self, message: &[u8], pool: &mut Pool) -> Option<Place> {
        let class = Class::of(message.len());
        let open = self.open.get(class.index).and_then(|pages| pages.last().copied());
        let index = open.or_else(|| {
            (self.freed_bytes <= self.used_bytes + MAPPED_BYTES).then(|| self.add_page(class, pool))
        })?;
        let page = &mut self.all[index as usize];
        let at = if page.free == NO_SLOT {
            let end = page.bytes.len();
            page.bytes.extend_from_slice(message);
            page.bytes.resize(end + class.slot_bytes, 0);
            end as u32
        } else {
            let (at, slot) = (page.free, &mut page.bytes[page.free as usize..]);
            page.free = slot.first_chunk().map_or(NO_SLOT, |next| u32::from_le_bytes(*next));
            slot[..message.len()].copy_from_slice(message);
            self.freed_bytes -= class.slot_bytes;
            at
        };
        page.used += 1;
        self.used_bytes += class.slot_bytes;
        if page.used == class.slots {
            self.close(index);
        }
        Some(Place::Slot { page: index, at, len: message.len() as u32 })
    }

    #[inline]
    pub(super) fn get<'a>(&'a self, place: &'a Place) -> &'a [u8] {
        match *place {
            Place::Own(ref bytes) => bytes,
            Place::Slot { page, at, len } => &self.all[page as usize].bytes[at as usize..(at + len) as usize],
        }
    }

    #[inline]
    pub(super) fn free(&mut self, place: Place, pool: &mut Pool) {
        match place {
            Place::Own(bytes) => pool.give_back(bytes),
            Place::Slot { page, at, .. } => self.free_slot(page, at, pool),
        }
    }

    fn free_slot(&mut self, index: u32, at: u32, pool: &mut Pool) {
        let page = &mut self.all[index as usize];
        let next = std::mem::replace(&mut page.free, at).to_le_bytes();
        page.bytes[at as usize..][..next.len()].copy_from_slice(&next);
        page.used -= 1;
        self.used_bytes -= page.class.slot_bytes;
        self.freed_bytes += page.class.slot_bytes;
        // A page has at least two slots, so it cannot go from full to empty.
        if page.used == page.class.slots - 1 {
            self.reopen(index);
        } else if page.used == 0 {
            self.freed_bytes -= page.bytes.len();
            self.close(index);
            pool.give_back(std::mem::take(&mut *self.all.remove(index as usize).bytes));
        }
    }

    #[cold]
    fn add_page(&mut self, class: Class, pool: &mut Pool) -> u32 {
        let mut bytes = Block::default();
        *bytes = pool.take_exact(class.slots * class.slot_bytes);
        let index = self.all.insert(Page { bytes, class, used: 0, free: NO_SLOT, open_at: 0 }) as u32;
        self.open.resize_with(self.open.len().max(class.index + 1), Vec::new);
        self.reopen(index);
        index
    }

    fn reopen(&mut self, index: u32) {
        let page = &mut self.all[index as usize];
        page.open_at = self.open[page.class.index].len();
        self.open[page.class.index].push(index);
    }

    fn close(&mut self, index: u32) {
        let Page { class, open_at, .. } = self.all[index as usize];
        self.open[class.index].swap_remove(open_at);
        if let Some(&moved) = self.open[class.index].get(open_at) {
            self.all[moved as usize].open_at = open_at;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::with_seeds;

    #[test]
    fn each_size_has_one_class_whose_slot_wastes_little() {
        let mut last = Class::of(0);
        for bytes in 0..MAPPED_BYTES {
            let class = Class::of(bytes);
            assert!((bytes..=bytes + (bytes / 16).max(32)).contains(&class.slot_bytes) && class.slots >= 2);
            assert_eq!(class.index - last.index, usize::from(class.slot_bytes != last.slot_bytes));
            last = class;
        }
    }

    #[test]
    fn messages_keep_their_bytes_and_the_last_one_frees_its_page() {
        with_seeds(20, |dice, _| {
            let (mut pages, mut pool, mut kept) = (Pages::default(), Pool::default(), Vec::new());
            for step in 0..3_000 {
                if step < 1_500 && dice.below(3) > 0 {
                    let bytes = dice.size(&[0, 40, 8_000, 30_000, 100_000]);
                    let message = dice.text(bytes);
                    kept.extend(pages.put(message, &mut pool).map(|place| (place, message)));
                } else if !kept.is_empty() {
                    let (place, message) = kept.swap_remove(dice.below(kept.len()));
                    assert!(pages.get(&place) == message);
                    pages.free(place, &mut pool);
                }
            }
            assert!(pages.all.is_empty() && pages.open.iter().all(Vec::is_empty));
            assert_eq!((pages.used_bytes, pages.freed_bytes), (0, 0));
        });
    }

    #[test]
    fn a_few_lasting_messages_pin_no_further_pages_as_the_sizes_drift() {
        let (mut pages, mut pool) = (Pages::default(), Pool::default());
        for bytes in (2_000..5_000).step_by(300) {
            let backlog: Vec<_> = (0..2_500).filter_map(|_| pages.put(&vec![0; bytes], &mut pool)).collect();
            for (_, place) in backlog.into_iter().enumerate().filter(|(at, _)| at % 25 != 0) {
                pages.free(place, &mut pool);
            }
        }
        assert!(pages.all.len() * MAPPED_BYTES < 6 << 20, "{} pages", pages.all.len());
    }
}
