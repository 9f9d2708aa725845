//! The kinds of record that the inbox bounds by pausing their sources. The library's `Shares` decides which.

use std::time::Instant;

use wakeful::internal::{Load, Patience, Shares, Source};
use wakeful::{self as w, Outbox};

use super::{CEILING, Inbox, Kind};
use crate::clock::now;

/// Each has a bound of its own, so one never takes the room of another.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Slowed {
    /// Requests and messages for servers and mesh nodes.
    Served,
    /// Messages for clients.
    Pushed,
    Session,
    /// Published records of subscribers with backpressure.
    Paced,
    /// Those of any other subscriber, if their publisher waits.
    Awaited,
}

const ALL: [Slowed; 5] = [Slowed::Served, Slowed::Pushed, Slowed::Session, Slowed::Paced, Slowed::Awaited];

#[derive(Default)]
pub(super) struct Pauses {
    shares: [Shares; ALL.len()],
    /// Whether a record has left since the engine was last told of resumptions.
    may_have_changes: bool,
    pub(super) patience: Patience,
    /// When to look whether the program holds up a publisher in vain.
    pub(super) look_at: Option<Instant>,
}

impl Pauses {
    pub(super) fn total(&self, slowed: Slowed) -> Load {
        self.shares[slowed as usize].total()
    }

    #[inline]
    pub(super) fn take(&mut self, slowed: Slowed, share: wakeful::internal::Share, bytes: usize) {
        let shares = &mut self.shares[slowed as usize];
        shares.take(share, bytes);
        self.may_have_changes |= shares.has_changes();
    }
}

impl Inbox {
    /// Counts a record that enters the inbox, and pauses its source beyond its share.
    #[inline]
    pub(super) fn charge(
        &mut self,
        slowed: Slowed,
        source: Source,
        bytes: usize,
        outbox: &mut Outbox<'_>,
    ) -> Kind {
        let bound = self.bound_of(slowed);
        let shares = &mut self.pauses.shares[slowed as usize];
        let share = shares.add(source, bytes);
        if shares.is_over(share, bound) && shares.limit(share, bound_for(source, bound, outbox)) {
            shares.apply(outbox);
            if slowed == Slowed::Awaited {
                self.pauses.look_at.get_or_insert_with(|| now() + Patience::INTERVAL);
            }
        }
        Kind::Slowed(slowed, share)
    }

    #[inline]
    fn bound_of(&self, slowed: Slowed) -> Load {
        if slowed == Slowed::Awaited { self.published_ceiling() } else { self.bound }
    }

    /// Resumes the sources whose records have left.
    #[inline]
    pub(crate) fn resume(&mut self, engine: &mut w::Engine) {
        if std::mem::take(&mut self.pauses.may_have_changes) {
            let outbox = &mut engine.outbox();
            self.pauses.shares.iter_mut().for_each(|shares| shares.apply(outbox));
        }
    }

    #[inline]
    pub(crate) fn has_paused(&self) -> bool {
        self.pauses.shares.iter().any(Shares::has_paused)
    }

    /// Ends the pauses that would hold up a call of the program, now that a request or a departure concerns `only` one source, or any.
    pub(crate) fn review_pauses(&mut self, only: Option<Source>, outbox: &mut Outbox<'_>) {
        for slowed in [Slowed::Served, Slowed::Pushed, Slowed::Session] {
            let shares = &mut self.pauses.shares[slowed as usize];
            shares.review(only, |source| Some(bound_for(source, self.bound, outbox)));
            shares.apply(outbox);
        }
    }

    /// Lets the publishers go on that the program has held up for too long without taking an event.
    pub(super) fn look_at_publishers(&mut self, now: Instant) {
        let Pauses { shares, patience, look_at, may_have_changes } = &mut self.pauses;
        let shares = &mut shares[Slowed::Awaited as usize];
        if patience.look(shares, now) {
            *may_have_changes = true;
            log::warn!(
                target: "wakeful::hint",
                "the program has held up a publisher for 15 s without taking an event, so its records are dropped now"
            );
        }
        *look_at = shares.has_paused().then(|| now + Patience::INTERVAL);
    }
}

fn bound_for(source: Source, bound: Load, outbox: &Outbox<'_>) -> Load {
    let times = if source.holds_own_calls(outbox) { CEILING } else { 1 };
    Load { records: bound.records.saturating_mul(times), bytes: bound.bytes.saturating_mul(times) }
}
