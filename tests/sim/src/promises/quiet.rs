//! A host that follows the engine's due time and its file descriptor never sleeps past due work, and never turns again and again
//! without any.

use wakeful::Engine;

use super::expected::Owed;
use super::fair::LAP_TURNS_MAX;
use super::ordered::Ordered;
use super::{Kind, Turn, require};
use crate::node::{MILLI, SECOND};

/// A turn that is due so soon lets no host sleep. The retry of a full queue is the shortest timer that may find nothing.
const SOON: u64 = MILLI / 2;
/// A shorter wait may be for the last records of a connection, and any turn may find that none can come.
const SLEEP: u64 = 50 * MILLI;
/// After such a gap, `keep_latest` may spin for a quarter of the gap, and for this time at most.
const ABSENCE: u64 = 100 * MILLI;
/// The most turns in a row that have time to spare, show no work, and ask for another at once. Some work shows nowhere.
const EMPTY_MAX: u64 = 8;
/// The same for turns that spend their budget on such work.
const BUSY_MAX: u64 = 8 * LAP_TURNS_MAX;

#[derive(Debug, Default)]
pub(super) struct Quiet {
    turns: u64,
    /// When the engine wants the next turn. A host also turns for its own reasons.
    asks_at: u64,
    empty: u64,
    busy: u64,
    /// Whether the engine has a subscriber with `keep_latest`, and until when that may spin for newer records.
    pub(super) keeps_latest: bool,
    spins_until: u64,
}

impl Quiet {
    /// Returns whether the engine would let its host sleep now. Asks only now and then, because no turn may depend on that.
    pub(super) fn is_idle(&mut self, engine: &mut Engine, poller: u64, at: u64) -> bool {
        self.turns += 1;
        self.turns.is_multiple_of(3)
            && !mio::is_readable(poller)
            && engine.next_due().is_none_or(|due| due.at.nanos() > at + SLEEP)
            && !mio::is_readable(poller)
    }

    /// `was_idle` is from before the turn, and `owed` from after it.
    pub(super) fn check(
        &mut self,
        turn: &Turn<'_>,
        poller: u64,
        was_idle: bool,
        owed: Owed,
        known: &Ordered,
    ) -> Result<(), String> {
        let Turn { report, at, last_at, .. } = *turn;
        let first = turn.calls.first().map(|call| call.kind).filter(|kind| *kind != Kind::Incidental);
        require(!was_idle || first.is_none(), || format!("no turn was due, but one has brought {first:?}"))?;

        let next = report.next.map_or(u64::MAX, |next| next.at.nanos());
        let watch = (known.has_ready() && !known.has_stopped).then_some(last_at + SECOND);
        let dues = [
            ("the event of a cancelled request", owed.has_event.then_some(at)),
            ("a time-out", owed.time_out_at),
            ("the stop", owed.stop_at.filter(|until| *until > at && !known.has_stopped)),
            ("the watch over its peers", watch),
        ];
        for (what, due) in dues {
            require(due.is_none_or(|due| next <= due.max(last_at)), || {
                format!("at {at} ns, the next turn is due later than {what} at {due:?}: {:?}", report.next)
            })?;
        }
        let is_readable = mio::is_readable(poller);
        require(if report.work_left { next <= last_at && is_readable } else { next > at }, || {
            format!("the descriptor is readable: {is_readable}, at {at} ns after {report:?}")
        })?;

        let has_worked = !turn.calls.is_empty() || report.records + report.held > 0 || turn.tally.moves > 0;
        let was_asked = std::mem::replace(&mut self.asks_at, if is_readable { at } else { next }) <= at;
        if self.keeps_latest && turn.gap >= ABSENCE {
            self.spins_until = at + ABSENCE.min(turn.gap / 4);
        }
        if has_worked || at < self.spins_until || !was_asked || self.asks_at >= at + SOON {
            (self.empty, self.busy) = (0, 0);
        } else if turn.took < turn.time {
            self.empty += 1;
        } else {
            self.busy += 1;
        }
        require(self.empty <= EMPTY_MAX && self.busy <= BUSY_MAX, || {
            format!(
                "{} turns in a row did nothing, and asked for another: {:?}",
                self.empty + self.busy,
                report.next
            )
        })
    }
}
