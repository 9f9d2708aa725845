//! The queue to one subscriber: the messages that its socket has not taken in full. A full queue drops the newest
//! messages (tail drop).
//!
//! A queue that counts messages judges each message alone. In bytes, any such rule would starve one size: small messages
//! take the room that a large one waits for, or a large one takes the last room before each small one. So a queue in bytes
//! alternates (hysteresis). It takes messages of any size until it has reached its bound, and then drops all records until
//! it is half empty.
//!
//! | message | a queue in messages takes it | a queue in bytes takes it |
//! |---|---|---|
//! | a record of `publish` | below the bound | below the bound, unless it is dropping |
//! | a control message | below the bound, and below that of control messages | below the bound of control messages, because they reveal the loss |
//! | the continuation of a message | if it had room for that message | the same |
//! | a record of `try_publish` | always; [`room`] has decided before | the same |
//! | a message that the link has begun | always, or the framing would break | the same |
//! | a marker, or a replayed message | always; the caller paces those by [`Queue::holds_marker`] and by [rounds](round) | the same |
//! | the [name](super::names) of a dropped topic | always; names weigh nothing, because the number of topics bounds them | the same |
//!
//! Under `keep_latest`, a record first tries to replace the queued one of its topic.
//!
//! The queue's *load* is what these rules compare with the bound. It is the weight of all messages, plus the free reserve
//! of `try_publish`. But the first message counts as at most half of the bound, so that an empty queue takes one of any
//! size and still has room for those behind it.

mod cut;
mod entries;
mod room;
mod round;
mod stall;

use std::mem;

use self::cut::Cut;
use self::entries::{Entries, Position};
use self::room::Room;
use self::round::Round;
pub(crate) use self::round::{Pace, ROUND_BYTES_MAX};
use self::stall::Stall;
use super::bound::{Bound, Unit};
use super::names::{LISTED_BYTES, Name};
use super::store::{Contents, EntryKind, Store, Version};
use super::sure;
use super::topic_index::TopicIndex;
use crate::collections::pool::Pool;
use crate::wire::numbered::DROPPED_MAX;
use crate::wire::zmtp;

/// A queue has a *backlog* from its bound divided by this. With a shorter one, the passing queue of a healthy subscriber would
/// cause cuts and large rounds. With a longer one, a queue that fills up would not be enough to make another stale.
const BACKLOG_DIVISOR: usize = 8;

/// A published message that the socket has not taken in full.
pub(crate) struct Offer<'a> {
    pub(crate) message: &'a [u8],
    pub(crate) contents: Contents,
    /// Set if the publisher has retained the message.
    pub(crate) version: Option<Version>,
    /// How many of its bytes the link has taken.
    pub(crate) written: usize,
    /// The key of its copy in the store, which the first queue that takes it sets. The caller then holds a reference too,
    /// so that the key stays valid for further queues.
    pub(crate) stored: &'a mut Option<u32>,
}

impl Offer<'_> {
    /// Returns the key of the message's copy, with one reference for a queue.
    #[inline]
    fn share(self, store: &mut Store, pool: &mut Pool) -> u32 {
        let key =
            *self.stored.get_or_insert_with(|| store.insert(self.message, self.contents, self.version, pool));
        store.add_reference(key);
        key
    }
}

/// What a queue has done with an [`Offer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Appended,
    /// It has taken the place of a message with this many records.
    Replaced {
        records: u32,
    },
    Dropped,
}

#[derive(Default)]
pub(crate) struct Queue {
    entries: Entries,
    /// Whether a queue in bytes has overflowed, and is not half empty again.
    is_dropping: bool,
    /// Whether the last message has found no room, so that its continuation finds none.
    lacked_room: bool,
    /// The position behind the last marker.
    marker_end: Position,
    room: Room,
    round: Round,
    stall: Stall,
    cut: Cut,
    /// Set under `keep_latest`.
    topics: Option<Box<TopicIndex>>,
}

impl Queue {
    pub(crate) fn new(keeps_latest: bool) -> Self {
        Self { topics: keeps_latest.then(Box::default), ..Self::default() }
    }

    /// Returns how many messages count against the bound.
    pub(crate) fn len(&self) -> usize {
        self.entries.keys().len() - self.entries.sums().names
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.keys().is_empty()
    }

    /// Returns the messages up to the first list of names, the oldest first.
    pub(crate) fn messages<'a>(&'a self, store: &'a Store) -> impl Iterator<Item = &'a [u8]> {
        self.entries
            .keys()
            .iter()
            .map_while(|key| (store.kind(*key) != EntryKind::NameList).then(|| store.get(*key)))
    }

    /// Under `keep_latest`, returns whether the oldest message is the only one of `topic`.
    pub(crate) fn is_oldest_of_its_own(&self, topic: &[u8]) -> bool {
        self.topics.as_ref().is_some_and(|it| it.position_of(topic, self.entries.keys().len()) == Some(0))
    }

    pub(crate) fn holds_marker(&self) -> bool {
        self.entries.ahead_of(self.marker_end) > 0
    }

    #[inline]
    fn load(&self, store: &Store) -> usize {
        let first_bytes = self.entries.keys().front().map_or(0, |first| store.bytes(*first));
        let first_excess = store.unit().weigh(0, first_bytes.saturating_sub(store.bound.weight_max / 2));
        self.entries.sums().weight.saturating_sub(first_excess) + self.reserved(store.bound)
    }

    /// Returns whether the queue may lack room for further messages of this weight.
    #[inline]
    pub(crate) fn would_overflow(&self, weight: usize, store: &Store) -> bool {
        self.load(store) + weight > store.bound.weight_max
    }

    #[inline]
    fn has_room_for(&self, contents: Contents, store: &Store) -> bool {
        let Bound { unit, weight_max, controls_max } = store.bound;
        let is_below_bound = || self.load(store) < weight_max.saturating_add(self.round.excess());
        if contents.is_continuation {
            !self.lacked_room
        } else if contents.records == 0 {
            self.entries.sums().controls < controls_max && (unit == Unit::Bytes || is_below_bound())
        } else {
            !self.is_dropping && is_below_bound()
        }
    }

    /// Takes a published message, or drops it.
    #[inline]
    pub(crate) fn offer(&mut self, offer: Offer<'_>, store: &mut Store, pool: &mut Pool) -> Fate {
        let Offer { message, contents, written, .. } = offer;
        let has_room = self.has_room_for(contents, store);
        self.lacked_room = !has_room;
        let replaceable = self
            .topics
            .as_ref()
            .and_then(|it| it.find(message, self.entries.keys(), store, self.entries.written()));
        self.room.note_offer(contents, message.len(), store);
        let fate = if let Some(index) = replaceable {
            let (key, records) = (offer.share(store, pool), store.records(self.entries.keys()[index]));
            self.entries.replace(index, key, store, pool);
            Fate::Replaced { records }
        } else if has_room || contents.is_lossless || written > 0 {
            let key = offer.share(store, pool);
            self.append(key, written, store);
            self.stall.note_queued(store.weight(key), store);
            if self.has_stalled(store) {
                store.pin(key);
            }
            Fate::Appended
        } else {
            self.is_dropping |= contents.records > 0 && store.unit() == Unit::Bytes;
            self.round.note_lack_of_room();
            Fate::Dropped
        };
        self.review(store);
        fate
    }

    /// Appends a control message that is for this subscriber alone, even to a full queue.
    pub(crate) fn push_control(&mut self, message: Vec<u8>, store: &mut Store) {
        let key = store.adopt(message, EntryKind::Control);
        self.append(key, 0, store);
        self.review(store);
    }

    /// Notes that the queue ends with a marker. Nothing before it may be cut from now on.
    pub(crate) fn note_marker(&mut self) {
        self.end_cut();
        self.marker_end = self.entries.end();
    }

    /// Puts a name in the place of the message that was just dropped.
    pub(crate) fn push_name(&mut self, name: Name, store: &mut Store, pool: &mut Pool) {
        if let Some(list) = list_name(name, self.entries.keys().back().copied(), store, pool) {
            self.append(list, 0, store);
        }
    }

    /// Returns the entries that the link has taken, in whole or in part.
    pub(super) fn begun<'a>(&'a self, store: &'a Store) -> impl Iterator<Item = u32> + 'a {
        self.entries.begun(store)
    }

    /// Turns a list of names into a message by `emit`, if the link has taken all before it. Returns whether there was one.
    #[inline]
    pub(crate) fn encode_names(
        &mut self,
        store: &mut Store,
        pool: &mut Pool,
        emit: impl FnOnce(&[u8], &mut Pool) -> Vec<u8>,
    ) -> bool {
        if self.entries.sums().names == 0 || self.unwritten(store).any(|bytes| !bytes.is_empty()) {
            return false;
        }
        let position = self.begun(store).count();
        let Some(&list) = sure(self.entries.keys().get(position)) else { return false };
        let message = emit(store.get(list), pool);
        let key = store.adopt(message, EntryKind::Names);
        self.entries.replace(position, key, store, pool);
        true
    }

    /// Appends a message, and takes over one reference. This is the only way to lengthen the queue, because `topics`
    /// derives positions from the number of appended messages.
    #[inline]
    fn append(&mut self, key: u32, written: usize, store: &Store) {
        if let Some(topics) = &mut self.topics {
            let topic = (store.records(key) > 0).then(|| zmtp::head_of(store.get(key)));
            topics.add(topic, self.entries.keys().len());
        }
        self.entries.push(key, written, store);
    }

    /// Returns a value that changes whenever [`Queue::advance`] makes progress.
    pub(crate) fn position(&self) -> (usize, usize) {
        (self.entries.keys().len(), self.entries.written())
    }

    /// Returns the bytes that the link has not taken yet, with one slice for each message. They end in front of a list
    /// of names, which [`Queue::encode_names`] must turn into a message first.
    #[inline]
    pub(crate) fn unwritten<'a>(&'a self, store: &'a Store) -> impl Iterator<Item = &'a [u8]> {
        let mut to_skip = self.entries.written();
        self.messages(store).map(move |bytes| {
            let from = to_skip.min(bytes.len());
            to_skip -= from;
            &bytes[from..]
        })
    }

    /// Notes that the link has taken `written` more bytes, of which its socket lacks the last `held_by_tls`.
    #[inline]
    pub(crate) fn advance(&mut self, written: usize, held_by_tls: usize, store: &mut Store, pool: &mut Pool) {
        self.entries.advance(written, held_by_tls, store, pool);
        self.stall.note_written(written);
        self.round.follow(&self.entries);
        if self.is_empty() {
            (self.lacked_room, self.stall, self.cut) = Default::default();
        }
        self.review(store);
    }

    /// Applies the hystereses. Each method that changes the queue's weight ends with this.
    #[inline]
    fn review(&mut self, store: &mut Store) {
        if self.is_dropping && !self.cut.is_under_way && self.load(store) <= store.bound.weight_max / 2 {
            self.stop_dropping();
        }
        self.review_room(store);
    }

    /// Lets a queue take records again.
    pub(crate) fn stop_dropping(&mut self) {
        self.is_dropping = false;
        self.end_cut();
    }

    /// Empties the queue of a link that can carry nothing more, and returns how many records that drops. The store frees
    /// the messages later.
    pub(crate) fn abandon(&mut self, store: &mut Store) -> u64 {
        let old = mem::replace(self, Self { room: self.room, ..Self::new(self.topics.is_some()) });
        self.review(store);
        old.entries.abandon(store)
    }
}

/// Adds a name to the list at the key `previous`. If that is none with room, returns a new list to put behind it.
fn list_name(name: Name, previous: Option<u32>, store: &mut Store, pool: &mut Pool) -> Option<u32> {
    let previous = previous.and_then(|key| store.name_list(key));
    let follows_list = previous.is_some();
    if let Some(list) = previous.filter(|list| list.len() < DROPPED_MAX * LISTED_BYTES) {
        list.extend_from_slice(&name.to_listed());
        return None;
    }
    // A list that follows a full one is likely to fill up too.
    let mut list = pool.take_exact(if follows_list { DROPPED_MAX * LISTED_BYTES } else { LISTED_BYTES });
    list.extend_from_slice(&name.to_listed());
    Some(store.adopt(list, EntryKind::NameList))
}
