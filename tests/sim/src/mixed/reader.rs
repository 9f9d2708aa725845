//! A subscriber of a [mixed feed](super) that is an engine.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::fmt::Arguments;
use std::simulated;
use std::time::Instant;

use wakeful::{Engine, Event, Failure, Host, LostReason, Outbox, Registration, Subscriber};

use super::{BUSY_UNTIL, Book, COMMAND_TIME_MAX, IDLE_FROM, LETTERS, Ledger, Plan, SOURCE, TICK, Topic};
use crate::drains::draw_budget;
use crate::names::{channel, endpoint};
use crate::network;
use crate::node::{MILLI, SECOND};
use crate::run::draws::{below, between, one_in};
use crate::sessions::scene::Scene;
use crate::sessions::scene::roles::Role;
use crate::setup::Numbering;

enum Life {
    Unregistered,
    Serving,
    /// It has the counts of the records that a complete drain must account for, unless its connection cannot tell.
    Draining(Option<BTreeMap<Topic, usize>>),
    Drained,
}

#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Reader<'a> {
    plan: &'a Plan,
    ledger: &'a RefCell<Ledger>,
    index: usize,
    life: Life,
    changes_filters: bool,
    drains: bool,
    has_publisher: bool,
    /// Whether its connection has caught up, and whether a drain has touched it.
    has_caught_up: bool,
    has_drained: bool,
    /// The last run of the publisher that this subscriber has met.
    known_run: Option<usize>,
    has_reconnected: bool,
    /// Whether it has resumed a drain before its present connection was ready.
    has_resumed_in_dial: bool,
    has_failed_as_numbered: bool,
    /// How often it had a reason to ask for all counts, and when it had the last.
    requests_max: u64,
    requested_at: Option<u64>,
    /// It does not stand still before this time, so that its last command leaves.
    commands_until: u64,
    freezes_at: u64,
    acts_at: u64,
}

impl<'a> Reader<'a> {
    pub(super) fn start(
        scene: &mut Scene,
        plan: &'a Plan,
        ledger: &'a RefCell<Ledger>,
        index: usize,
    ) -> Self {
        let (numbering, keeps_latest) = plan.readers[index];
        ledger.borrow_mut().books.push(Book::new(plan, index + 1, numbering, keeps_latest));
        let node = scene.start(draw_budget());
        node.pace = (if one_in(3) { 0 } else { below(100 * MILLI) }, SECOND..BUSY_UNTIL);
        if keeps_latest {
            node.promises.note_keep_latest();
        }
        Self {
            plan,
            ledger,
            index,
            life: Life::Unregistered,
            changes_filters: one_in(2),
            drains: one_in(3),
            has_publisher: false,
            has_caught_up: false,
            has_drained: false,
            known_run: None,
            has_reconnected: false,
            has_resumed_in_dial: false,
            has_failed_as_numbered: false,
            requests_max: 0,
            requested_at: None,
            commands_until: 0,
            freezes_at: between(SECOND, BUSY_UNTIL),
            acts_at: if one_in(3) { below(3 * SECOND) } else { 0 },
        }
    }

    fn book(&self) -> RefMut<'a, Book> {
        RefMut::map(self.ledger.borrow_mut(), |ledger| &mut ledger.books[self.index])
    }

    fn note(&self, what: Arguments<'_>) {
        super::note(self.index + 1, what);
    }

    fn subscribe(&mut self, engine: &mut Engine) {
        let (numbering, keeps_latest) = self.plan.readers[self.index];
        let letters = &LETTERS[..between(1, LETTERS.len() as u64) as usize];
        let subscriber = numbering.subscriber(Subscriber::new(channel())).publisher(endpoint(SOURCE));
        let subscriber = if self.book().reports_gaps { subscriber.report_caught_up() } else { subscriber };
        let subscriber = if keeps_latest { subscriber.keep_latest() } else { subscriber };
        engine.subscribe(letters.iter().fold(subscriber, |it, letter| it.filter(&[*letter]))).unwrap();
        self.book().subscribe(letters);
        self.note(format_args!("subscribes to {letters:?}"));
        (self.life, self.known_run, self.requested_at) = (Life::Serving, None, None);
    }

    fn unregister(&mut self, engine: &mut Engine) {
        engine.unregister(&Registration::Subscriber(channel())).unwrap();
        self.life = Life::Unregistered;
        self.note(format_args!("unregisters"));
    }

    fn toggle_filter(&mut self, engine: &mut Engine) {
        let (letter, mut book) = (LETTERS[below(LETTERS.len() as u64) as usize], self.book());
        if book.has_filter(letter) {
            engine.remove_filter(&channel(), &[letter]).unwrap();
            book.remove_filter(letter);
        } else {
            engine.add_filter(&channel(), &[letter]).unwrap();
            book.add_filter(letter, false);
        }
        self.note(format_args!("wants {letter}: {}", book.has_filter(letter)));
        self.note_command();
    }

    fn note_command(&mut self) {
        self.commands_until = simulated::now() + COMMAND_TIME_MAX / 2;
    }

    fn note_request(&mut self) {
        (self.requests_max, self.requested_at) = (self.requests_max + 1, Some(simulated::now()));
        self.note_command();
    }

    fn drain(&mut self, engine: &mut Engine) {
        engine.drain_registration(&Registration::Subscriber(channel()), None).unwrap();
        self.note(format_args!("drains"));
        let counts = self.book().begin_drain();
        // A numbered publisher shows what an outage has lost only with its next beacon, for which a drain does not wait.
        let can_tell =
            self.has_caught_up && (self.plan.publisher != Numbering::Numbered || !self.has_reconnected);
        (self.life, self.has_drained) = (Life::Draining(can_tell.then_some(counts)), true);
    }

    fn resume(&mut self, engine: &mut Engine) {
        engine.resume_registration(&Registration::Subscriber(channel())).unwrap();
        self.note(format_args!("resumes"));
        self.has_resumed_in_dial |= !self.has_publisher;
        self.book().resume();
        self.note_request();
        self.life = Life::Serving;
    }

    fn disturb(&mut self, engine: &mut Engine) {
        let (now, is_serving) = (simulated::now(), matches!(self.life, Life::Serving));
        if now >= self.freezes_at.max(self.commands_until) {
            let time = between(SECOND, 6 * SECOND);
            self.freezes_at = now + time + between(SECOND, BUSY_UNTIL);
            self.note(format_args!("stands still"));
            return simulated::set_now(now + time);
        }
        match below(200) {
            0..4 if self.plan.has_resets => network::reset(SOURCE, self.index + 1),
            4..8 if is_serving && self.drains => self.drain(engine),
            8 if is_serving && self.drains => self.unregister(engine),
            10..25 if is_serving && self.changes_filters => self.toggle_filter(engine),
            _ => {}
        }
    }

    fn lose_publisher(&mut self, reason: LostReason) {
        let stops_at = self.ledger.borrow().stops_at;
        let mut book = self.book();
        let has_cause = match reason {
            LostReason::Orderly => book.reports_gaps && stops_at.is_some(),
            LostReason::Transport => self.plan.has_resets || stops_at.is_some(),
            LostReason::Unregistered => matches!(self.life, Life::Unregistered),
            // Only a reconnect can show that a drain has skipped records without numbers. In a dial, the format is still unknown.
            LostReason::Closed => {
                self.has_drained && (!book.reports_gaps || self.plan.has_long_topics)
                    || self.has_resumed_in_dial
            }
            _ => book.must_fail,
        };
        assert!(has_cause, "node {} has lost a healthy publisher as {reason:?}", self.index + 1);
        let has_heard_request = self.requested_at.is_none_or(|at| Some(at + COMMAND_TIME_MAX) < stops_at);
        if reason == LostReason::Orderly && matches!(self.life, Life::Serving) && has_heard_request {
            book.check(&book.counts(), "at the stop notice");
        }
        book.check(&BTreeMap::new(), "at the end of a connection");
        book.lose_publisher();
        if let Life::Draining(counts) = &mut self.life {
            *counts = None;
        }
        (self.has_publisher, self.has_caught_up, self.has_resumed_in_dial) = (false, false, false);
    }
}

impl Host for Reader<'_> {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::Published { topic, sequence, .. } => {
                self.note(format_args!("record {:?} of {:?}", sequence.map(|it| it.number), topic.get(..3)));
            }
            Event::Gap { topic, missed, .. } => {
                self.note(format_args!("gap of {missed} in {:?}", topic.get(..3)))
            }
            _ => self.note(format_args!("{event:?}")),
        }
        match event {
            Event::PublisherReady { publisher } => {
                assert_eq!(publisher.reports_gaps(), self.book().reports_gaps);
                (self.has_publisher, self.has_drained) = (true, !matches!(self.life, Life::Serving));
                let run = self.ledger.borrow().run;
                self.has_reconnected = self.known_run.replace(run) == Some(run);
                if self.has_reconnected {
                    self.note_request();
                }
            }
            Event::CaughtUp { filter, .. } => {
                self.book().confirm(filter.map(|it| it[0]), self.has_drained);
                self.has_caught_up |= filter.is_none();
            }
            Event::Published { topic, parts, sequence, .. } => {
                let record = self.ledger.borrow().identify(topic, parts.iter());
                let number = (self.book().reports_gaps && !record.topic.is_long).then_some(record.number);
                assert_eq!(sequence.map(|it| it.number), number, "{record:?} has a wrong sequence");
                self.book().take_record(record);
            }
            Event::Gap { topic, missed, .. } => {
                self.book().take_gap((!topic.is_empty()).then(|| Topic::of(topic)), missed);
            }
            Event::PublisherLost { reason, .. } => self.lose_publisher(reason),
            Event::Failed { failure: Failure::Numbered, .. } => {
                assert!(self.book().must_fail, "a publisher that can be read fails as numbered");
                self.has_failed_as_numbered = true;
            }
            Event::Drained { is_complete, .. } => {
                if let Life::Draining(Some(counts)) = std::mem::replace(&mut self.life, Life::Drained) {
                    let is_agreed = self.plan.publisher == Numbering::Unset;
                    assert!(is_complete || !is_agreed, "the drain of an agreed connection is incomplete");
                    if is_complete {
                        self.book().check(&counts, "after a complete drain");
                    }
                }
            }
            Event::CatchUpUnsupported { .. } => panic!("the publisher's markers were not recognised"),
            _ => {}
        }
    }
}

impl Role for Reader<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let now = simulated::now();
        if now < self.acts_at {
            return Some(Instant::at(self.acts_at));
        }
        self.acts_at = now + below(if now < BUSY_UNTIL { 4 * TICK } else { 10 * TICK });
        let requests = tap::with(|tap| tap.count_requests(self.index + 1));
        assert!(requests <= self.requests_max, "a subscriber asks for counts that it does not lack");
        let mut book = self.book();
        book.acts_alone = if self.has_publisher { 0 } else { book.acts_alone + 1 };
        let has_failed = self.has_failed_as_numbered || !book.must_fail;
        assert!(has_failed || now < IDLE_FROM, "a classic subscriber has not failed at a numbered publisher");
        drop(book);
        match self.life {
            Life::Unregistered if !self.has_publisher => self.subscribe(engine),
            Life::Drained if one_in(3) => self.unregister(engine),
            Life::Drained => self.resume(engine),
            _ if now < BUSY_UNTIL => self.disturb(engine),
            _ => {}
        }
        Some(Instant::at(self.acts_at))
    }

    fn is_done(&self) -> bool {
        self.ledger.borrow().has_source_stopped && !self.has_publisher
    }
}
