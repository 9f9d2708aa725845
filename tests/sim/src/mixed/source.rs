//! The publisher of a [mixed feed](super). It also checks what its connections carry.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::simulated;
use std::time::Instant;

use wakeful::{Engine, Event, Host, Outbox, Publisher, Registration};

use super::{
    AMPLE, BUSY_UNTIL, CALM_UNTIL, IDLE_FROM, LAST_RECORDS_AT, LETTERS, Ledger, Plan, Record, SOURCE, TICK,
    Topic,
};
use crate::drains::draw_budget;
use crate::names::channel;
use crate::node::SECOND;
use crate::payload::{self, NUMBER_BYTES};
use crate::promises::Expected;
use crate::run::draws::{below, between, one_in};
use crate::sessions::scene::roles::Role;
use crate::sessions::scene::{Scene, bind};
use crate::setup::Numbering;

/// A gap does not name its run. So the publisher restarts only after each subscriber has gone without it for this many acts.
const ACTS_ALONE_MIN: u32 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Feeding,
    Restarting,
    CatchingUp,
    Settling,
    /// The connections had carried this many envelopes when it began.
    Idle(u64),
    Stopping,
}

pub(super) struct Source<'a> {
    plan: &'a Plan,
    ledger: &'a RefCell<Ledger>,
    expected: Expected,
    phase: Phase,
    published: BTreeMap<Topic, u64>,
    /// The topic of the last record.
    topic: Topic,
    restarts_at: u64,
    acts_at: u64,
}

impl<'a> Source<'a> {
    pub(super) fn start(scene: &mut Scene, plan: &'a Plan, ledger: &'a RefCell<Ledger>) -> Self {
        let node = scene.start(draw_budget());
        let source = Self {
            plan,
            ledger,
            expected: node.promises.expected.clone(),
            phase: Phase::Feeding,
            published: BTreeMap::new(),
            topic: Topic { letter: LETTERS[0], index: 0, is_long: false },
            restarts_at: if plan.restarts { between(SECOND, BUSY_UNTIL / 2) } else { u64::MAX },
            acts_at: below(SECOND),
        };
        source.bind(&mut node.engine);
        source
    }

    fn bind(&self, engine: &mut Engine) {
        let plan = self.plan;
        let publisher =
            plan.bound.apply(plan.publisher.publisher(Publisher::new(channel(), bind(SOURCE, 5000))));
        let publisher = if plan.retains { publisher.retain_latest(1 << 30) } else { publisher };
        engine.bind_publisher(if plan.keeps_latest { publisher.keep_latest() } else { publisher }).unwrap();
    }

    fn letters(&self) -> &'static [u8] {
        &LETTERS[..LETTERS.len() - usize::from(self.plan.publisher == Numbering::Numbered)]
    }

    fn draw_topic(&self) -> Topic {
        if one_in(30) {
            return Topic { letter: self.letters()[self.letters().len() - 1], index: 0, is_long: false };
        }
        let index = if one_in(3) { 2 + below(self.plan.quiet_topics) } else { below(2) } as u16;
        Topic {
            letter: LETTERS[below(3) as usize],
            index,
            is_long: self.plan.has_long_topics && index % 8 == 1,
        }
    }

    fn publish(&mut self, outbox: &mut Outbox<'_>, topic: Topic, bytes_max: u64) {
        let ledger = &mut *self.ledger.borrow_mut();
        let id = ledger.records.len() as u64;
        let payload = payload::make(id, between(NUMBER_BYTES as u64, bytes_max) as usize);
        outbox.publish(&channel(), &topic.name(), &payload::parts(id, &payload)).unwrap();
        let number = self.published.entry(topic).or_default();
        *number += 1;
        super::note(SOURCE, format_args!("publishes {number} of {:?}", &topic.name()[..3]));
        ledger.records.push(Record { run: ledger.run, topic, number: *number });
        ledger.books.iter_mut().for_each(|book| book.note_published(topic));
    }

    /// Publishes a burst, in which many records have the topic of the one before.
    fn feed(&mut self, outbox: &mut Outbox<'_>) {
        for _ in 0..below(if one_in(30) { 200 } else { 12 }) {
            if !one_in(3) {
                self.topic = self.draw_topic();
            }
            self.publish(outbox, self.topic, if self.topic.index < 2 { self.plan.flood_bytes } else { 20 });
        }
    }

    fn restart(&mut self, engine: &mut Engine) -> Phase {
        let ledger = &mut *self.ledger.borrow_mut();
        if ledger.books.iter().any(|book| book.acts_alone < ACTS_ALONE_MIN) {
            return Phase::Restarting;
        }
        self.bind(engine);
        self.published.clear();
        (ledger.run, ledger.stops_at) = (ledger.run + 1, None);
        ledger.books.iter_mut().for_each(super::Book::begin_run);
        Phase::Feeding
    }

    fn stop(&mut self, engine: &mut Engine) -> Phase {
        let now = simulated::now();
        engine.drain(Instant::at(now + AMPLE)).unwrap();
        self.expected.stop_at(Some(now + AMPLE));
        self.ledger.borrow_mut().stops_at = Some(now);
        Phase::Stopping
    }

    fn check_calm(&self, envelopes_before: u64) {
        for book in &self.ledger.borrow().books {
            book.check(&book.counts(), "in the calm");
            book.check_newest();
        }
        let envelopes = tap::with(|tap| tap.counts.envelopes) - envelopes_before;
        assert!(
            envelopes == 0 || self.plan.publisher == Numbering::Numbered,
            "an idle feed has carried {envelopes} envelopes"
        );
    }

    /// Checks that each count had a cause. A retained record that was sent again hides its drop from the tap.
    fn check_counts(&self, engine: &Engine) {
        let tap::Counts { unrequested, needless, .. } = tap::with(|tap| tap.counts);
        let dropped = engine.snapshot().counters.published_dropped;
        assert!(unrequested <= dropped, "{unrequested} counts were sent for {dropped} drops");
        assert!(
            needless == 0 || self.plan.retains,
            "{needless} counts were sent that no subscriber has lacked"
        );
    }
}

impl Host for Source<'_> {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Stopped { .. } => self.ledger.borrow_mut().has_source_stopped = true,
            // These records are staged in the middle of a turn.
            Event::Subscribers { .. } if self.phase == Phase::Feeding => self.feed(outbox),
            _ => {}
        }
    }
}

impl Role for Source<'_> {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let now = simulated::now();
        if self.phase == Phase::Stopping {
            return None;
        }
        if now < self.acts_at {
            return Some(Instant::at(self.acts_at));
        }
        self.acts_at = now + TICK;
        self.phase = match self.phase {
            Phase::Feeding if now >= self.restarts_at => {
                self.restarts_at = u64::MAX;
                engine.unregister(&Registration::Publisher(channel())).unwrap();
                let ledger = &mut *self.ledger.borrow_mut();
                ledger.stops_at = Some(now);
                ledger.books.iter_mut().for_each(|book| book.acts_alone = 0);
                Phase::Restarting
            }
            Phase::Feeding if now < BUSY_UNTIL => {
                self.feed(&mut engine.outbox());
                Phase::Feeding
            }
            Phase::Feeding if self.plan.has_calm => Phase::CatchingUp,
            Phase::Feeding => {
                self.check_counts(engine);
                self.stop(engine)
            }
            Phase::Restarting => self.restart(engine),
            Phase::CatchingUp if now >= LAST_RECORDS_AT => {
                // The second record of each topic joins the envelope of the first.
                for letter in self.letters().iter().flat_map(|letter| [*letter; 2]) {
                    self.publish(&mut engine.outbox(), Topic { letter, index: 0, is_long: false }, 20);
                }
                Phase::Settling
            }
            Phase::Settling if now >= IDLE_FROM => Phase::Idle(tap::with(|tap| tap.counts.envelopes)),
            Phase::Idle(envelopes) if now >= CALM_UNTIL => {
                self.check_calm(envelopes);
                self.check_counts(engine);
                self.stop(engine)
            }
            waiting => {
                self.acts_at = now + SECOND;
                waiting
            }
        };
        Some(Instant::at(self.acts_at))
    }

    fn is_done(&self) -> bool {
        self.ledger.borrow().has_source_stopped
    }
}
