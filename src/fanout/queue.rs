//! The queue to one subscriber: the messages that its socket has not taken in full. A full queue drops the newest
//! messages (tail drop).
//!
//! Any rule that judged each message alone would starve one size: small messages take the room that a large one waits
//! for, or a large one takes the last room before each small one. So a queue alternates (hysteresis). It takes messages
//! of any size until it has reached its bound, and then drops all records until it is half empty.
//!
//! | message | a queue takes it |
//! |---|---|
//! | a record of `publish` | below the bound, unless it is dropping |
//! | a control message | below the bound of control messages, because they reveal the loss |
//! | the continuation of a message | if it had room for that message |
//! | a record of `try_publish` | always; [`room`] has decided before |
//! | a message that the link has begun | always, or the framing would break |
//! | a marker, counts, or a replayed message | always; the caller paces those by [`Queue::holds_marker`] and by [rounds](round) |
//! | a [loss](super::losses) | always; losses count in the publisher's total, but the number of topics bounds those of one queue |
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
use super::bound::Bound;
use super::losses::{self, Loss};
use super::store::{Contents, EntryKind, Store, Version};
use super::sure;
use super::topic_index::TopicIndex;
use crate::collections::pool::Pool;
use crate::wire::numbered::TOPICS_MAX;
use crate::wire::zmtp;

/// A queue has a *backlog* from its bound divided by this. With a shorter one, the passing queue of a healthy subscriber would
/// cause cuts and large rounds. With a longer one, a queue that fills up would not be enough to make another stale.
const BACKLOG_DIVISOR: usize = 8;
/// The most names in a queue. A topic is named again only after a change of filters, so only a subscriber that keeps
/// changing them and reads nothing can be owed more.
const NAMES_MAX: usize = 4 * TOPICS_MAX;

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
    /// It has taken the place of the message with this key, which the caller must release.
    Replaced(u32),
    Dropped,
}

#[derive(Default)]
pub(crate) struct Queue {
    entries: Entries,
    /// Whether the queue has overflowed, and is not half empty again.
    is_dropping: bool,
    /// Whether the last message has found no room, so that its continuation finds none.
    lacked_room: bool,
    /// The position behind the last marker.
    marker_end: Position,
    /// How many names its lists of losses have.
    names: usize,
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
        self.entries.keys().len() - self.entries.sums().losses
    }

    pub(crate) fn records(&self) -> u64 {
        self.entries.sums().records
    }

    /// Returns how many records and control messages it holds.
    pub(crate) fn waiting(&self) -> usize {
        self.len() + self.entries.sums().joined
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.keys().is_empty()
    }

    /// Returns the messages up to the first list of losses, the oldest first.
    pub(crate) fn messages<'a>(&'a self, store: &'a Store) -> impl Iterator<Item = &'a [u8]> {
        self.entries
            .keys()
            .iter()
            .map_while(|key| (store.kind(*key) != EntryKind::LossList).then(|| store.get(*key)))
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
        let first_excess = first_bytes.saturating_sub(store.bound.weight_max / 2);
        self.entries.sums().weight.saturating_sub(first_excess) + self.reserved(store.bound)
    }

    /// Returns whether the queue may lack room for further messages of this weight.
    #[inline]
    pub(crate) fn would_overflow(&self, weight: usize, store: &Store) -> bool {
        self.load(store) + weight > store.bound.weight_max
    }

    #[inline]
    fn has_room_for(&self, contents: Contents, store: &Store) -> bool {
        let Bound { weight_max, controls_max, messages_max } = store.bound;
        if contents.is_continuation {
            !self.lacked_room
        } else if contents.records == 0 {
            self.entries.sums().controls < controls_max
        } else {
            !self.is_dropping
                && self.load(store) < weight_max.saturating_add(self.round.excess())
                && self.len() < messages_max
        }
    }

    /// Under `keep_latest`, returns the index of the message that a new one replaces. Records may grow, but not the
    /// queue beyond twice its bound.
    #[inline]
    fn replaceable(&self, Offer { message, contents, .. }: &Offer<'_>, store: &Store) -> Option<usize> {
        let (topics, keys) = (self.topics.as_ref().filter(|_| contents.records > 0)?, self.entries.keys());
        let index = topics.find(message, keys, store, self.entries.written())?;
        (message.len() <= store.bytes(keys[index]) || self.load(store) / 2 < store.bound.weight_max)
            .then_some(index)
    }

    /// Takes a published message, or drops it.
    #[inline]
    pub(crate) fn offer(&mut self, offer: Offer<'_>, store: &mut Store, pool: &mut Pool) -> Fate {
        let Offer { message, contents, written, .. } = offer;
        let has_room = self.has_room_for(contents, store);
        self.lacked_room = !has_room;
        self.room.note_offer(contents, message.len());
        let fate = if let Some(index) = self.replaceable(&offer, store) {
            let key = offer.share(store, pool);
            Fate::Replaced(self.entries.replace(index, key, store))
        } else if has_room || contents.is_lossless || written > 0 {
            let key = offer.share(store, pool);
            self.append(key, written, store);
            self.stall.note_queued(store.weight(key), store);
            if self.has_stalled(store) {
                store.pin(key);
            }
            Fate::Appended
        } else {
            self.is_dropping |= contents.records > 0;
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

    /// Puts a loss in the place of the message that was just dropped.
    pub(crate) fn push_loss(&mut self, loss: Loss, store: &mut Store, pool: &mut Pool) {
        if let Some(list) = list_loss(&mut self.names, loss, self.entries.keys().back().copied(), store, pool)
        {
            self.append(list, 0, store);
        }
    }

    /// Returns the entries that the link has taken, in whole or in part.
    pub(super) fn begun<'a>(&'a self, store: &'a Store) -> impl Iterator<Item = u32> + 'a {
        self.entries.begun(store)
    }

    /// Turns a list of losses into messages by `emit`, if the link has taken all before it. Returns whether there was one.
    #[inline]
    pub(crate) fn encode_losses(
        &mut self,
        store: &mut Store,
        pool: &mut Pool,
        emit: impl FnOnce(&[u8], &mut Pool) -> Vec<u8>,
    ) -> bool {
        if self.entries.sums().losses == 0 || self.unwritten(store).any(|bytes| !bytes.is_empty()) {
            return false;
        }
        let position = self.begun(store).count();
        let Some(&list) = sure(self.entries.keys().get(position)) else { return false };
        let message = emit(store.get(list), pool);
        self.names -= losses::names_in(store.get(list));
        let key = store.adopt(message, EntryKind::Losses);
        self.entries.replace(position, key, store);
        store.release(list, pool);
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
    /// of losses, which [`Queue::encode_losses`] must turn into a message first.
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

/// Adds a loss behind the entry `previous`, and counts its name. Returns the key of a new list, if that needs one.
fn list_loss(
    names: &mut usize,
    loss: Loss,
    previous: Option<u32>,
    store: &mut Store,
    pool: &mut Pool,
) -> Option<u32> {
    if matches!(loss, Loss::Name { .. }) {
        *names = Some(*names + 1).filter(|names| *names <= NAMES_MAX)?;
    }
    store.list_loss(loss, previous, pool)
}
