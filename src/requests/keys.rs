//! Which connection *holds* a key: has pending requests with it. Only keys whose order must be kept are listed. A key has one holder at
//! most, because no other connection gets a call with it meanwhile.

use std::cell::Cell;
use std::collections::HashMap;
use std::collections::hash_map::Entry;

/// A key on one channel of one registration. The registration is given by its number, the others by their hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ChannelKey {
    pub(crate) registration: u32,
    pub(crate) channel: u64,
    pub(crate) key: u64,
}

#[derive(Debug)]
struct Hold {
    holder: u32,
    requests: u32,
    /// Whether a call has had to wait because of this hold.
    is_awaited: Cell<bool>,
}

#[derive(Debug, Default)]
pub(crate) struct HeldKeys {
    holds: HashMap<ChannelKey, Hold>,
    /// The key that each request holds, by its slot.
    keys: Vec<Option<ChannelKey>>,
    releases: u64,
}

impl HeldKeys {
    /// Returns the number of the connection that holds a key.
    pub(crate) fn holder(&self, key: ChannelKey) -> Option<u32> {
        self.holds.get(&key).map(|hold| hold.holder)
    }

    /// Lets the end of a key's hold count in [`Self::releases`].
    pub(crate) fn await_release(&self, key: ChannelKey) {
        self.holds.get(&key).inspect(|hold| hold.is_awaited.set(true));
    }

    /// Returns how many awaited holds have ended.
    pub(crate) fn releases(&self) -> u64 {
        self.releases
    }

    pub(super) fn add(&mut self, slot: u32, key: ChannelKey, holder: u32) {
        let slot = slot as usize;
        self.keys.resize(self.keys.len().max(slot + 1), None);
        self.keys[slot] = Some(key);
        let hold =
            self.holds.entry(key).or_insert(Hold { holder, requests: 0, is_awaited: Cell::new(false) });
        debug_assert_eq!(hold.holder, holder);
        hold.requests += 1;
    }

    /// Removes the request with this slot, if it was added.
    #[inline]
    pub(super) fn remove(&mut self, slot: u32) {
        if let Some(key) = self.keys.get_mut(slot as usize).and_then(Option::take) {
            self.count_down(key);
        }
    }

    #[cold]
    fn count_down(&mut self, key: ChannelKey) {
        let Entry::Occupied(mut hold) = self.holds.entry(key) else { return };
        hold.get_mut().requests -= 1;
        if hold.get().requests == 0 {
            self.releases += u64::from(hold.remove().is_awaited.get());
        }
    }
}
