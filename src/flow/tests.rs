//! A send queue and a window, joined by a model of a link. The model keeps a plain list of what was accepted.

use std::collections::VecDeque;
use std::time::Duration;

use super::*;
use crate::clock::{ClockTime, Watch};
use crate::collections::pool::Pool;
use crate::io::Walk;
use crate::model::with_seeds;
use crate::task::PendingSet;
use crate::wire::credit::{self, CLOSING_ALLOWANCE, FRAGMENT_HEAD, FRAME_CHARGE, Grant, Terms, WINDOW_MIN};
use crate::wire::{Correlation, batch};

const HEAD: [u8; 5] = [0x5A, 0x4D, 1, 16, 0];
const BUDGET: u64 = 256 << 20;
const MILLI: Duration = Duration::from_millis(1);

type Parts = Vec<Vec<u8>>;
/// The records of one frame, each with its head.
type Frame = Vec<(Vec<u8>, Parts)>;

/// The model sends only messages.
struct NoRequests;

impl RequestClock for NoRequests {
    fn now(&self) -> ClockTime {
        unreachable!("a queue without requests reads no clock")
    }

    fn deadline_of(&self, _: Correlation) -> Option<ClockTime> {
        None
    }
}

fn cost((head, parts): &(Vec<u8>, Parts)) -> u64 {
    credit::cost(head.len() + parts.iter().map(Vec::len).sum::<usize>(), parts.len())
}

fn decode(head: &[u8], parts: &[&[u8]]) -> Frame {
    if !batch::is_batch(head) {
        return vec![(head.to_vec(), parts.iter().map(|part| part.to_vec()).collect())];
    }
    let mut walk = Walk::of_batch(head, 256 << 10).unwrap();
    let mut frame = Frame::new();
    while frame.is_empty() || walk.go_on() {
        frame.push((walk.record().head.to_vec(), walk.record().parts.iter().map(<[u8]>::to_vec).collect()));
    }
    frame
}

fn window(ceiling: u32) -> Window {
    let mut window = Window::new();
    (window.ceiling, window.has_reclaim) = (ceiling, true);
    window.open(WINDOW_MIN, ClockTime::START);
    window
}

/// Lets the sender use its whole credit, and grants more.
fn use_up(window: &mut Window, budget: &mut Budget) {
    let moment = Watch::start(ClockTime::START).moment();
    let (limit, consumed) = window.grant(&moment, budget);
    window.receive(limit - consumed, budget).unwrap();
    window.consume(limit - consumed);
    window.grant(&moment, budget);
}

struct Link {
    queue: SendQueue,
    pool: Pool,
    window: Window,
    budget: Budget,
    watch: Watch,
    assembly: Option<Assembly>,
    /// What was accepted and has not arrived.
    expected: VecDeque<(Vec<u8>, Parts)>,
    accepted: u64,
    wire: VecDeque<Frame>,
    slots: usize,
    is_grant_due: bool,
    /// The credit that the sender has released, and the number of frames on the wire before that record.
    released: Option<(u64, usize)>,
}

impl Link {
    fn new(has_credit: bool) -> Self {
        let mut queue = SendQueue::default();
        if has_credit {
            queue.use_credit(Terms::own(WINDOW_MIN, 0), 128);
        }
        Self {
            queue,
            pool: Pool::default(),
            window: window(crate::config::WINDOW_TCP_DEFAULT),
            budget: Budget::new(BUDGET, &PendingSet::default()),
            watch: Watch::start(ClockTime::START),
            assembly: None,
            expected: VecDeque::new(),
            accepted: 0,
            wire: VecDeque::new(),
            slots: usize::MAX,
            is_grant_due: false,
            released: None,
        }
    }

    fn send(&mut self, parts: Parts) {
        self.call(&HEAD, parts);
    }

    fn call(&mut self, head: &[u8], parts: Parts) {
        let slices: Vec<&[u8]> = parts.iter().map(Vec::as_slice).collect();
        let batched =
            batch::batched_bytes(head.len() + parts.iter().map(Vec::len).sum::<usize>(), parts.len());
        if !self.queue.has_room(batched) {
            return;
        }
        self.accepted += 1;
        let transmit = || {
            self.slots = self.slots.checked_sub(1).ok_or(Refusal::NoSlot)?;
            self.wire.push_back(decode(head, &slices));
            Ok(())
        };
        if self.queue.is_batchable(batched) || !self.queue.send_directly(batched, transmit).unwrap() {
            self.queue.push(self.accepted, head, &slices, batched, &mut self.pool);
        }
        self.expected.push_back((head.to_vec(), parts));
    }

    /// Sends a message, and repeats it as a short record while the queue's headroom lasts.
    fn burst(&mut self, parts: &Parts, repeats: usize) {
        let before = self.accepted;
        self.send(parts.clone());
        let Some(mut headroom) =
            self.queue.headroom(FillLimit::Whole, usize::MAX).filter(|_| self.accepted > before)
        else {
            return;
        };
        let slices: Vec<&[u8]> = parts.iter().map(Vec::as_slice).collect();
        let batched =
            batch::batched_bytes(HEAD.len() + parts.iter().map(Vec::len).sum::<usize>(), parts.len());
        for _ in (0..repeats).take_while(|_| headroom.take(batched)) {
            batch::put_headless(self.queue.join_unchecked(batched).unwrap(), &slices);
            self.accepted += 1;
            self.expected.push_back((HEAD.to_vec(), parts.clone()));
        }
    }

    /// Withdraws one of the expected records, if it is a request that has not begun to leave. Its correlation is its serial.
    fn withdraw(&mut self, at: usize) {
        let Some(serial) = self.expected.get(at).and_then(|(head, _)| head[HEAD.len()..].first_chunk())
        else {
            return;
        };
        let serial = u64::from_be_bytes(*serial);
        if self.queue.withdraw(serial, Correlation::new(serial).unwrap(), &mut self.pool) {
            self.expected.remove(at);
        }
    }

    fn flush(&mut self) {
        let mut waiting = if self.queue.is_socket_full() { self.queue.controls } else { Controls::default() };
        self.queue
            .flush(Controls::default(), &NoRequests, &mut self.pool, |_, outgoing| {
                self.slots = self.slots.checked_sub(1).ok_or(Refusal::NoSlot)?;
                match outgoing {
                    Outgoing::Control(kind) => {
                        waiting.remove(kind);
                        self.window.is_closing |= kind == Control::Closing;
                    }
                    Outgoing::Release(cost) => {
                        waiting.remove(Control::Release);
                        self.released = Some((cost, self.wire.len()));
                    }
                    Outgoing::Payload(head, parts) => {
                        assert!(waiting.is_empty(), "payload took the slot of {waiting:?}");
                        self.wire.push_back(decode(head, parts));
                    }
                }
                Ok(())
            })
            .unwrap();
        assert!(
            self.queue.is_socket_full() || self.queue.controls.is_empty(),
            "a control record needs no credit"
        );
    }

    fn receive(&mut self, frame: Frame) {
        if self.queue.credit().is_some() {
            let cost = FRAME_CHARGE + frame.iter().map(cost).sum::<u64>();
            assert_eq!(self.window.receive(cost, &mut self.budget), Ok(()));
            self.is_grant_due |= self.window.consume(cost);
        } else {
            assert_eq!(frame.len(), 1);
        }
        for (mut head, mut parts) in frame {
            if head == FRAGMENT_HEAD {
                match &mut self.assembly {
                    Some(assembly) => assert!(assembly.add(&parts[0], &mut self.pool)),
                    None => {
                        self.assembly = Some(Assembly::begin(
                            &parts[0],
                            batch::read_preamble(&parts[0]).unwrap().2,
                            false,
                            &mut self.pool,
                        ));
                    }
                }
                let Some(whole) = self.assembly.take_if(|it| it.is_complete()) else { continue };
                let bytes = whole.into_bytes(&mut self.pool);
                let record = batch::cut(&bytes, 0).unwrap();
                (head, parts) = (record.head.to_vec(), record.each_part().map(<[u8]>::to_vec).collect());
            }
            assert!(
                self.assembly.is_none() && self.expected.pop_front() == Some((head, parts)),
                "out of order"
            );
        }
    }

    fn grant(&mut self) -> Option<Grant> {
        std::mem::take(&mut self.is_grant_due).then(|| {
            let (limit, consumed) = self.window.grant(&self.watch.moment(), &mut self.budget);
            self.window.watch_ceiling(self.watch.moment().now, 0, u64::MAX);
            Grant { limit, consumed, ..Grant::default() }
        })
    }

    fn pass(&mut self, time: Duration) {
        self.watch.advance(self.watch.moment().now.plus(time));
    }

    fn reclaim(&mut self) {
        if self.window.is_reclaimable()
            && self.window.begin_reclaim_if_idle(self.watch.moment().now, Duration::ZERO)
        {
            self.queue.controls.insert(Control::Release);
        }
    }

    fn carry_one(&mut self) {
        if let Some((cost, _)) = self.released.take_if(|(_, ahead)| *ahead == 0) {
            assert!(self.window.take_back(cost, self.watch.moment().now, &mut self.budget));
            self.is_grant_due = true;
        } else if let Some(frame) = self.wire.pop_front() {
            self.released.iter_mut().for_each(|(_, ahead)| *ahead -= 1);
            self.receive(frame);
        }
        if let Some(grant) = self.grant() {
            assert!(self.queue.apply(&grant));
        }
    }

    /// Floods a link for `millis`. Returns the part of its second half in which the link was busy, and the longest
    /// time that a probe would have waited, in milliseconds.
    fn flood(&mut self, bytes: usize, bytes_a_milli: u64, round_trip: u64, millis: u64) -> (u64, u64) {
        let size =
            |frame: &Frame| frame.iter().map(|record| cost(record) - credit::RECORD_CHARGE).sum::<u64>();
        let (mut frames, mut grants) = (VecDeque::new(), VecDeque::new());
        self.window.note_round_trip(MILLI * round_trip as u32);
        let mut ack_at = None;
        let (mut free_at, mut carried, mut wait_max) = (0, 0, 0);
        for now in 0..millis {
            self.pass(MILLI);
            while self.queue.has_room(bytes + 12) {
                self.send(vec![vec![0; bytes]]);
            }
            self.flush();
            for frame in self.wire.drain(..) {
                free_at = size(&frame) + free_at.max(now * bytes_a_milli);
                wait_max = wait_max.max(free_at / bytes_a_milli - now);
                frames.push_back((free_at / bytes_a_milli + round_trip / 2, frame));
            }
            while frames.front().is_some_and(|(at, _)| *at <= now) {
                let frame = frames.pop_front().unwrap().1;
                carried += if now >= millis / 2 { size(&frame) } else { 0 };
                self.receive(frame);
            }
            // A probe leaves every 5 s, and its ACK waits behind the frames on the link.
            if now % 5_000 == round_trip / 2 {
                ack_at = Some(now.max(free_at / bytes_a_milli) + round_trip / 2);
            }
            if ack_at == Some(now) {
                self.window.note_round_trip(MILLI * (now % 5_000) as u32);
            }
            grants.extend(self.grant().map(|grant| (now + round_trip / 2, grant)));
            while grants.front().is_some_and(|(at, _)| *at <= now) {
                assert!(self.queue.apply(&grants.pop_front().unwrap().1));
            }
        }
        (200 * carried / (millis * bytes_a_milli), wait_max)
    }
}

#[test]
fn every_accepted_record_arrives_once_in_order_and_within_its_credit() {
    // The largest small record, batched record, window and batch, and the sizes of fragments.
    const SIZES: [usize; 12] =
        [0, 20, 20, 20, 300, 4 << 10, 8 << 10, 16 << 10, 24 << 10, 64 << 10, 120 << 10, 150_000];
    with_seeds(120, |dice, seed| {
        let mut link = Link::new(seed % 4 != 0);
        link.slots = 0;
        for _ in 0..400 {
            match dice.below(13) {
                kind @ 0..=3 => {
                    let sizes = &SIZES[..dice.pick(&[4, 12])];
                    let parts = dice.parts(sizes).into_iter().take(40).map(<[u8]>::to_vec).collect();
                    let request = [&[0x5A, 0x4D, 1, 17, 0][..], &(link.accepted + 1).to_be_bytes()].concat();
                    if kind == 0 {
                        link.burst(&parts, dice.pick(&[1, 5, 200]));
                    } else {
                        link.call(if kind == 1 { &HEAD } else { &request }, parts);
                    }
                }
                4 => link.queue.controls.insert(dice.pick(&[Control::Ack, Control::Probe, Control::Grant])),
                5 => link.slots += dice.below(8),
                6 => link.flush(),
                7 => link.pass(MILLI * dice.below(900) as u32),
                8 => link.reclaim(),
                9 if dice.below(60) == 0 => link.queue.announce_closing(),
                9 => link.withdraw(dice.below(link.expected.len().max(1))),
                _ => link.carry_one(),
            }
        }
        link.slots = usize::MAX;
        link.flush();
        while !link.wire.is_empty() || link.released.is_some() {
            link.carry_one();
            link.flush();
        }
        assert!(link.expected.is_empty() && link.queue.bytes() == 0, "seed {seed} ends in a deadlock");
        assert!(link.queue.is_writable());
        link.window.release(&mut link.budget);
        assert_eq!(link.budget.free(), BUDGET);
    });
}

#[test]
fn a_queue_reports_a_lost_transport_to_its_caller() {
    let mut link = Link::new(true);
    link.send(vec![vec![1]]);
    assert_eq!(
        link.queue.flush(Controls::default(), &NoRequests, &mut link.pool, |_, _| Err(Refusal::Lost)),
        Err(TransportLost)
    );
}

#[test]
fn a_window_fills_a_link_of_100_mbit_with_a_round_trip_of_50_ms() {
    for bytes in [1_000, 256 << 10] {
        let (percent, wait) = Link::new(true).flood(bytes, 12_500, 50, 1_500);
        assert!(percent >= 80 && wait < 1_000, "{bytes} B: {percent} %, {wait} ms");
    }
}

#[test]
fn a_window_does_not_take_its_own_queue_for_a_longer_round_trip() {
    for rate in [20, 50, 100, 200, 400] {
        let [before, after] = [10_000, 150_000].map(|millis| {
            let mut link = Link::new(true);
            let (_, wait) = link.flood(4_000, rate, 40, millis);
            assert!(wait <= 2_000.max(u64::from(WINDOW_MIN) / rate), "{rate} KB/s: {wait} ms");
            link.window.size()
        });
        assert_eq!(before, after, "{rate} KB/s");
    }
}

#[test]
fn a_long_link_carries_most_of_the_largest_window_in_each_round_trip() {
    for (bytes, round_trip) in [
        (1_000, 400),
        (64 << 10, 600),
        (100_000, 400),
        (256 << 10, 400),
        (320_000, 400),
        (500_000, 400),
        (2 << 20, 400),
        (20_000, 1_500),
    ] {
        let mut link = Link::new(true);
        // The window can fill half of this link.
        link.queue.bound(4 << 20);
        let rate = 2 * u64::from(link.window.ceiling) / round_trip;
        let (percent, _) = link.flood(bytes, rate, round_trip, 30 * round_trip);
        assert!(percent >= 40 && link.window.is_limited, "{bytes} B at {round_trip} ms: {percent} %");
    }
}

#[test]
fn a_probe_and_its_answer_pass_a_link_that_is_both_slow_and_long_in_time() {
    for (rate, round_trip) in [(30, 600), (100, 600), (40, 2_000), (100, 2_000), (60, 3_000)] {
        let (_, wait) = Link::new(true).flood(1_000, rate, round_trip, 60_000);
        assert!(wait + round_trip < 7_000, "{rate} KB/s at {round_trip} ms: {wait} ms");
    }
}

#[test]
fn a_probe_waits_less_than_two_seconds_on_a_slow_link() {
    for (bytes, rate) in [(64, 100), (256 << 10, 100), (256 << 10, 300), (256 << 10, 1_000)] {
        let (percent, wait) = Link::new(true).flood(bytes, rate, 20, 20_000);
        assert!(percent >= 90 && wait < 2_000, "{bytes} B at {rate} KB/s: {percent} %, {wait} ms");
    }
}

#[test]
fn a_probe_passes_the_largest_window_in_time_if_a_fast_link_falls_to_100_kb() {
    let mut link = Link::new(true);
    for _ in 0..500 {
        link.send(vec![vec![0; 20_000]]);
        link.flush();
        link.carry_one();
    }
    let (_, wait) = link.flood(20_000, 100, 20, 30_000);
    assert!((6_000..9_500).contains(&wait), "{wait} ms");
}

#[test]
fn all_windows_together_stay_within_the_budget() {
    let mut budget = Budget::new(8 << 20, &PendingSet::default());
    let mut windows: Vec<_> = (0..1_000).map(|_| window(4 << 20)).collect();
    for window in &mut windows {
        (0..8).for_each(|_| use_up(window, &mut budget));
    }
    let grown: u64 = windows.iter().map(|window| window.size() - u64::from(WINDOW_MIN)).sum();
    assert!((7 << 20..=8 << 20).contains(&grown), "{grown}");
}

#[test]
fn only_a_closing_peer_may_exceed_its_limit_and_only_within_the_budget() {
    let (mut window, mut budget) = (Window::new(), Budget::new(1 << 20, &PendingSet::default()));
    assert_eq!(window.receive(1, &mut budget), Err(Overrun::Limit));
    window.is_closing = true;
    assert_eq!(window.receive(CLOSING_ALLOWANCE + 1, &mut budget), Err(Overrun::Limit));
    assert_eq!(window.receive(1 << 20, &mut budget), Ok(()));
    assert_eq!(window.receive(1 << 19, &mut budget), Err(Overrun::Budget));
    assert_eq!(window.receive(1, &mut budget), Err(Overrun::Budget), "no record may follow a gap");
}

#[test]
fn a_window_of_any_size_has_news_only_between_a_record_and_the_next_grant() {
    let (mut budget, moment) =
        (Budget::new(BUDGET, &PendingSet::default()), Watch::start(ClockTime::START).moment());
    let mut window = window(4 << 20);
    for _ in 0..8 {
        assert!(!window.has_unreported_progress(), "{window:?}");
        window.receive(window.size(), &mut budget).unwrap();
        for cost in [1, window.size() - 1] {
            window.consume(cost);
            assert!(window.has_unreported_progress(), "{window:?}");
        }
        window.grant(&moment, &mut budget);
    }
    assert_eq!(window.size(), 4 << 20);
}

#[test]
fn a_large_window_grants_after_a_quarter_while_half_is_held_and_else_after_an_eighth() {
    let (mut window, mut budget) = (window(1 << 20), Budget::new(BUDGET, &PendingSet::default()));
    for _ in 0..10 {
        use_up(&mut window, &mut budget);
    }
    assert_eq!(window.size(), 1 << 20);
    window.receive(1 << 20, &mut budget).unwrap();
    let mut until_grant = || {
        let kib = (1..=1_024).find(|_| window.consume(1 << 10)).unwrap();
        window.grant_same_limit(&mut budget);
        kib
    };
    assert_eq!([(); 6].map(|()| until_grant()), [128, 256, 256, 128, 128, 128]);
}

#[test]
fn busy_windows_shrink_until_a_new_connection_has_as_much() {
    let mut budget = Budget::new(BUDGET, &PendingSet::default());
    let mut windows: Vec<_> = (0..31).map(|_| window(16 << 20)).collect();
    for busy in [30, 31] {
        for _ in 0..300 {
            windows[..busy].iter_mut().for_each(|window| use_up(window, &mut budget));
        }
    }
    let sizes: Vec<_> = windows.iter().map(|window| window.size() >> 20).collect();
    assert!(sizes.iter().all(|size| (6..=8).contains(size)), "{sizes:?}");
}

#[test]
fn a_window_without_reclaim_takes_nothing_from_the_budget() {
    let (mut window, mut budget) = (window(896 << 10), Budget::new(BUDGET, &PendingSet::default()));
    window.has_reclaim = false;
    (0..8).for_each(|_| use_up(&mut window, &mut budget));
    assert_eq!((window.size(), window.is_reclaimable(), budget.free()), (WINDOW_MIN.into(), false, BUDGET));
}

#[test]
fn a_ceiling_counts_as_the_limit_only_if_the_link_has_room() {
    for (bytes_a_milli, round_trip, is_limited) in
        [(125_000, 50, true), (12_500, 2, false), (12_500, 30, false)]
    {
        let mut link = Link::new(true);
        link.flood(20_000, bytes_a_milli, round_trip, 4_000);
        assert_eq!(link.window.is_limited, is_limited, "{bytes_a_milli} KB/s, {round_trip} ms");
    }
}
