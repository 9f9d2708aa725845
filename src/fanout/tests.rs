//! Compares a queue with a plain list of messages, which works out each rule from the list's content.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use super::{Bound, Contents, Fate, Offer, Pace, Queue, Store, weigh};
use crate::clock::WatchTime;
use crate::collections::pool::Pool;
use crate::model::{Dice, with_seeds};
use crate::wire::{RESERVED_TOPIC, zmtp};

const RECORD: Contents =
    Contents { records: 1, is_lossless: false, is_stop: false, is_continuation: false, previous: 0 };
const CONTROL: Contents = Contents { records: 0, ..RECORD };

/// Offers a message to each queue, as a publisher does.
fn offer_to<'a>(
    queues: impl IntoIterator<Item = &'a mut Queue>,
    (message, contents, written): (&[u8], Contents, usize),
    store: &mut Store,
    pool: &mut Pool,
) -> Vec<Fate> {
    let mut stored = None;
    let offer = |queue: &mut Queue| {
        queue.offer(Offer { message, contents, version: None, written, stored: &mut stored }, store, pool)
    };
    let fates: Vec<_> = queues.into_iter().map(offer).collect();
    if let Some(key) = stored {
        store.release(key, pool);
    }
    fates
}

fn message(topic: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    zmtp::put_message(&mut bytes, topic, &[payload]);
    bytes
}

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Published,
    Replayed,
    Marker,
}

struct Listed {
    bytes: Vec<u8>,
    contents: Contents,
    role: Role,
}

#[derive(Clone, Copy)]
enum Happened {
    /// A message was replayed, and the queue then had this weight.
    Replayed(usize),
    LackedRoom,
    Emptied,
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools)]
struct Model {
    list: VecDeque<Listed>,
    written: usize,
    bound: usize,
    keeps_latest: bool,
    is_dropping: bool,
    is_full: bool,
    is_awaited: bool,
    has_new_room: bool,
    has_reserve: bool,
    /// The size of each message of the present round, also of those that have left.
    round: Vec<usize>,
    is_round_large: bool,
    /// What has happened to the queue so far.
    history: Vec<Happened>,
    /// The weight of the lossless messages that are yet to be offered.
    accepted: usize,
    was_socket_full: bool,
    unread: usize,
}

impl Model {
    fn weight(&self, counts: impl Fn(Contents) -> bool) -> usize {
        self.list.iter().filter(|it| counts(it.contents)).map(|it| weigh(1, it.bytes.len())).sum()
    }

    fn reserved(&self) -> usize {
        usize::from(self.has_reserve) * (self.bound / 8).saturating_sub(self.weight(|it| it.is_lossless))
    }

    fn free_reserve(&self) -> usize {
        self.reserved().saturating_sub(self.accepted)
    }

    fn load(&self) -> usize {
        let first = self.list.front().map_or(0, |it| it.bytes.len());
        self.weight(|_| true) - first.saturating_sub(self.bound / 2) + self.reserved()
    }

    fn has_room(&self, contents: Contents) -> bool {
        if contents.records == 0 {
            return self.weight(|it| it.records == 0) < self.bound / 4;
        }
        let large_round = self.round.iter().filter(|_| self.is_round_large).map(|it| weigh(1, *it));
        self.load() < self.bound + large_round.sum::<usize>() && !self.is_dropping
    }

    /// `Fate::Replaced` has the number of records instead of a key.
    fn offer(&mut self, (bytes, contents, written): (&[u8], Contents, usize), has_room: bool) -> Fate {
        if contents.is_lossless {
            self.accepted = self.accepted.saturating_sub(weigh(1, bytes.len()));
        }
        let new = Listed { bytes: bytes.to_vec(), contents, role: Role::Published };
        let is_same_topic = |it: &Listed| zmtp::head_of(&it.bytes) == zmtp::head_of(bytes);
        let is_unwritten =
            |at: &usize| self.list.range(..*at).map(|it| it.bytes.len()).sum::<usize>() >= self.written;
        let old = self.list.iter().rposition(is_same_topic).filter(is_unwritten);
        let may_grow = |at: &usize| bytes.len() <= self.list[*at].bytes.len() || self.load() < 2 * self.bound;
        if let Some(at) = old.filter(|_| self.keeps_latest && contents.records > 0).filter(may_grow) {
            let role = self.list[at].role;
            let old = mem::replace(&mut self.list[at], Listed { role, ..new });
            return Fate::Replaced(old.contents.records);
        }
        if !has_room && !contents.is_lossless && written == 0 {
            self.is_dropping |= contents.records > 0;
            self.history.push(Happened::LackedRoom);
            return Fate::Dropped;
        }
        self.unread = (self.unread + weigh(1, bytes.len())).min(self.bound);
        self.list.push_back(new);
        self.written += written;
        Fate::Appended
    }

    fn advance(&mut self, written: usize, held: usize) {
        self.written += written;
        while self.list.front().is_some_and(|it| it.bytes.len() + held <= self.written) {
            self.written -= self.list.pop_front().unwrap().bytes.len();
        }
        self.unread = self.unread.saturating_sub(64 * written * usize::from(self.was_socket_full));
        if self.list.is_empty() {
            self.history.push(Happened::Emptied);
            (self.unread, self.was_socket_full) = (0, false);
        }
        if self.list.iter().all(|it| it.role != Role::Replayed) {
            self.round.clear();
        }
    }

    /// Returns the messages that a cut drops.
    fn cut(&mut self) -> Vec<Vec<u8>> {
        let marker = self.list.iter().rposition(|it| it.role == Role::Marker);
        let (mut dropped, mut offset) = (Vec::new(), 0);
        for (position, it) in mem::take(&mut self.list).into_iter().enumerate() {
            let is_promised = offset < self.written || Some(position) <= marker;
            offset += it.bytes.len();
            if is_promised
                || it.role != Role::Published
                || it.contents.records == 0
                || it.contents.is_lossless
            {
                self.list.push_back(it);
            } else {
                dropped.push(it.bytes);
            }
        }
        dropped
    }

    /// Returns whether the queue has a backlog, and the feed alone has outrun the link since the last round.
    fn is_overloaded(&self) -> bool {
        let weight = self.weight(|_| true);
        let has_outrun = match self.history.last() {
            Some(Happened::Replayed(before)) => weight > *before,
            // An empty queue has grown to its present weight.
            Some(Happened::LackedRoom | Happened::Emptied) | None => true,
        };
        has_outrun && weight > self.bound / 8
    }

    fn takes_replayed(&self) -> bool {
        let weight: usize = self.round.iter().map(|it| weigh(1, *it)).sum();
        let is_within_share = self.is_round_large && !self.round.is_empty() && weight < self.bound / 8;
        is_within_share || self.round.len() < 128 && self.round.iter().sum::<usize>() < 64 << 10
    }

    fn review(&mut self) {
        self.is_dropping &= self.load() > self.bound / 2;
        let weight = self.weight(|_| true).saturating_sub(self.round.iter().map(|it| weigh(1, *it)).sum());
        self.is_full = if self.is_full { weight > self.bound / 4 } else { weight >= self.bound / 2 };
        let wakes = self.is_awaited && (!self.is_full || 2 * self.free_reserve() >= self.bound / 8);
        self.is_awaited &= !wakes;
        self.has_new_room |= wakes;
    }

    fn unwritten(&self) -> Vec<u8> {
        self.list.iter().map(|it| &it.bytes[..]).collect::<Vec<_>>().concat().split_off(self.written)
    }
}

struct Scene {
    model: Model,
    queue: Queue,
    store: Store,
    pool: Pool,
    /// How many of the written bytes the socket lacks.
    held: usize,
}

impl Scene {
    fn draw(dice: &mut Dice, keeps_latest: bool) -> Self {
        let size = dice.pick(&[4 << 10, 20_000, 100_000]);
        let bound = Bound::of(Some(size as u64));
        Self {
            model: Model { bound: size, keeps_latest, ..Model::default() },
            queue: Queue::new(keeps_latest),
            store: Store::new(bound),
            pool: Pool::default(),
            held: 0,
        }
    }

    fn draw_record(dice: &mut Dice) -> Vec<u8> {
        let bytes = dice.size(&[10, 10, 10, 300, 300, 3_000, 12_000]);
        message(&[dice.below(12) as u8], dice.text(bytes))
    }

    fn offer(&mut self, offer: (&[u8], Contents, usize), has_room: bool) -> Fate {
        let fate = offer_to([&mut self.queue], offer, &mut self.store, &mut self.pool)[0];
        let fate = if let Fate::Replaced(key) = fate {
            let records = self.store.records(key);
            self.store.release(key, &mut self.pool);
            Fate::Replaced(records)
        } else {
            fate
        };
        assert_eq!(fate, self.model.offer(offer, has_room));
        self.model.review();
        fate
    }

    fn publish(&mut self, dice: &mut Dice, contents: Contents) -> Fate {
        let bytes = Self::draw_record(dice);
        let written = if self.model.list.is_empty() { dice.below(bytes.len()) } else { 0 };
        self.offer((&bytes, contents, written), self.model.has_room(contents))
    }

    fn send_controls(&mut self, dice: &mut Dice) {
        let has_room = self.model.has_room(CONTROL);
        for part in 0..=dice.below(3) {
            let contents = Contents { is_continuation: part > 0, ..CONTROL };
            self.offer((&message(&RESERVED_TOPIC, dice.text(500)), contents, 0), has_room);
        }
    }

    fn try_publish(&mut self, dice: &mut Dice) {
        let (model, accepted) = (&mut self.model, dice.pick(&[0, 0, 1, 2_000]));
        model.has_reserve |= model.is_full;
        if model.is_full {
            model.accepted = accepted;
        }
        let has_room = !model.is_full || model.free_reserve() > 0;
        model.is_awaited |= !has_room;
        model.history.extend((!has_room).then_some(Happened::LackedRoom));
        assert_eq!(self.queue.ask_for_room(&self.store, || accepted), has_room);
        if has_room {
            assert_ne!(self.publish(dice, Contents { is_lossless: true, ..RECORD }), Fate::Dropped);
        }
    }

    fn replay(&mut self, dice: &mut Dice) {
        for _ in 0..dice.below(8) {
            assert_eq!(self.queue.takes_replayed(Pace::InRounds), self.model.takes_replayed());
            if self.model.takes_replayed() {
                let bytes = Self::draw_record(dice);
                let key = self.store.retain(bytes.clone());
                self.queue.push_replayed(key, &mut self.store);
                if self.model.round.is_empty() {
                    let Model { bound, unread, .. } = self.model;
                    self.model.is_round_large = unread < bound / 8 && self.model.is_overloaded();
                }
                self.model.round.push(bytes.len());
                self.model.list.push_back(Listed { bytes, contents: RECORD, role: Role::Replayed });
                self.model.history.push(Happened::Replayed(self.model.weight(|_| true)));
                self.model.review();
            }
        }
    }

    fn mark(&mut self) {
        let bytes = message(&RESERVED_TOPIC, b"marker");
        self.queue.push_control(bytes.clone(), &mut self.store);
        self.queue.note_marker();
        self.model.list.push_back(Listed { bytes, contents: CONTROL, role: Role::Marker });
        self.model.review();
    }

    fn cut(&mut self, dice: &mut Dice) {
        let mut dropped = Vec::new();
        self.queue.begin_cut();
        while self.queue.is_being_cut() {
            self.queue.cut_some(
                &mut (1 + dice.size(&[300, 20_000])),
                &mut self.store,
                &mut self.pool,
                |key, store| {
                    dropped.push(store.get(key).to_vec());
                    None
                },
            );
        }
        assert!(dropped == self.model.cut());
        self.model.review();
    }

    fn write(&mut self, dice: &mut Dice) {
        let written = dice.size(&[30, 1_000, 8_000, 60_000]).min(self.model.unwritten().len());
        self.held = dice.pick(&[0, 0, 0, 700]).min(self.held + written);
        self.queue.advance(written, self.held, &mut self.store, &mut self.pool);
        self.model.advance(written, self.held);
        self.model.review();
        if !self.model.list.is_empty() && dice.below(2) == 0 {
            self.queue.note_full_socket(WatchTime::START);
            self.model.was_socket_full = true;
        }
    }

    fn check(&mut self) {
        let Self { model, queue, store, .. } = self;
        assert_eq!(mem::take(&mut store.has_new_room), mem::take(&mut model.has_new_room));
        assert_eq!(store.has_full_queue(), model.is_full);
        assert_eq!((queue.len(), queue.is_full()), (model.list.len(), model.is_full));
        assert_eq!(queue.holds_marker(), model.list.iter().any(|it| it.role == Role::Marker));
        assert_eq!(queue.would_overflow(1, store), model.load() >= model.bound);
        assert!(queue.unwritten(store).collect::<Vec<_>>().concat() == model.unwritten());
    }
}

fn compare_with_the_model(keeps_latest: bool) {
    let drops = std::cell::Cell::new(0);
    with_seeds(60, |dice, _| {
        let (mut scene, writes) = (Scene::draw(dice, keeps_latest), 1 + dice.below(12));
        for _ in 0..250 {
            match dice.below(18 + writes) {
                0..=10 => {
                    let records = 1 + dice.below(3) as u32;
                    let fate = scene.publish(dice, Contents { records, ..RECORD });
                    drops.set(drops.get() + usize::from(fate == Fate::Dropped));
                }
                11..=13 => scene.try_publish(dice),
                14 | 15 => scene.send_controls(dice),
                16 => scene.replay(dice),
                17 if !scene.queue.holds_marker() => scene.mark(),
                18 if scene.model.is_dropping && !keeps_latest && dice.below(3) == 0 => scene.cut(dice),
                _ => scene.write(dice),
            }
            scene.check();
        }
        let Scene { model, mut queue, mut store, mut pool, .. } = scene;
        let records: u32 = model.list.iter().map(|it| it.contents.records).sum();
        assert_eq!(queue.abandon(&mut store), u64::from(records));
        assert_eq!(store.has_new_room, model.is_awaited);
        store.free_abandoned(usize::MAX, &mut pool);
        assert!(queue.is_empty() && !queue.is_full() && store.is_empty());
    });
    assert!(drops.get() > 500, "only {} drops", drops.get());
}

#[test]
fn a_queue_that_keeps_the_latest_does_what_a_plain_list_does() {
    compare_with_the_model(true);
}

#[test]
fn a_queue_does_what_a_plain_list_does() {
    compare_with_the_model(false);
}

/// Offers four bounds of records to a queue whose socket is full and takes one part in `divisor` of them. Each drop counts as
/// a hole. Returns whether the queue has ever pinned a record, and whether a second without reading would
/// ever have made it stale.
fn stall_at(divisor: usize, dice: &mut Dice) -> (bool, bool) {
    const BOUND: usize = 1 << 20;
    let (mut store, mut pool) = (Store::new(Bound::of(Some(BOUND as u64))), Pool::default());
    let (mut queue, mut offered, mut read) = (Queue::new(false), 0, 0);
    let (mut has_pinned, mut was_stale) = (false, false);
    while offered < 4 * BOUND {
        let (message, mut stored) = (message(b"t", &vec![0; dice.below(20_000)]), None);
        let weight = weigh(1, message.len());
        let offer =
            Offer { message: &message, contents: RECORD, version: None, written: 0, stored: &mut stored };
        if queue.offer(offer, &mut store, &mut pool) == Fate::Dropped {
            queue.widen_hole(weight, &store);
        }
        let later = WatchTime::START.plus(Duration::from_millis(1));
        queue.note_full_socket(WatchTime::START);
        queue.note_full_socket(later);
        has_pinned |= stored.is_some_and(|key| store.pinned_weight(key) > 0);
        was_stale |= queue.is_stale(&store, later.plus(Duration::from_secs(1)));
        offered += weight;
        queue.advance(offered / divisor - read, 0, &mut store, &mut pool);
        read = offered / divisor;
    }
    (has_pinned, was_stale)
}

#[test]
fn a_subscriber_stalls_only_if_it_reads_less_than_a_64th_of_its_feed() {
    with_seeds(20, |dice, _| {
        assert_eq!(stall_at(2 + dice.below(63), dice), (false, false));
        assert_eq!(stall_at(128 + dice.below(10_000), dice), (true, true));
    });
}
