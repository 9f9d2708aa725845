//! A turn of the engine: it takes what the poll has found, runs the tasks within its budget, and then does what is overdue.

mod budget;
mod events;
mod overdue;
mod published;
mod receive;
mod sessions;

use std::time::{Duration, Instant};

use crate::clock::{ClockTime, LATENESS_ALLOWED, RealTime, WATCH_STEP, nanos};
use crate::host::Host;
use crate::io::IoError;
use crate::protocol::closing::scan;
use crate::protocol::receiving::intake;
use crate::protocol::tasks::{self, Survey};
use crate::protocol::transfer::writable;
use crate::rotation::RotationEnd;
use crate::state::Core;
use crate::state::events::{HostEvent, Unfinished};
use crate::state::schedule::Due;
pub use crate::state::schedule::DueReason;
use crate::wire::HostState;
pub(crate) use budget::Budget;
use budget::Done;
pub(crate) use events::deliver_to_the_last;

/// After a gap of this length, the engine reads before it handles: a cancellation may lie behind its request, or a newer
/// record behind a published one.
const LONG_GAP: Duration = Duration::from_millis(10);

/// The result of a turn: what it did, why it stopped receiving, and when the next turn is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "it says when the next turn is due, and whether the poller fails"]
pub struct Report {
    /// Records received and handled, control records included.
    pub records: u32,
    /// The size of these records in bytes.
    pub bytes: u64,
    /// Records received and set aside for a later turn, because their peer had used up its share or the host
    /// is paused.
    pub held: u32,
    /// Why the turn stopped receiving.
    pub stopped: StopReason,
    /// Whether work is left. If true, the next turn is due now, and the engine's file descriptor is readable.
    pub work_left: bool,
    /// Whether the turn went beyond its budget, because a probe, a ping, a verdict, a peer's input or the stop at a drain's
    /// deadline would otherwise have waited too long: for over 500 ms, or for the stop without a strict budget, at all.
    pub was_overdue: bool,
    /// Set if the system refused to poll. The turn then found new input only on sockets on which the engine
    /// had sent.
    pub poll_error: Option<IoError>,
    /// When the next turn is due at the latest. `None` while only input can make a turn due. Work that is
    /// left is due now.
    pub next: Option<NextDue>,
    /// The accepted work that this host must finish before it stops. `None` unless the host relocates or
    /// drains.
    pub unfinished: Option<Unfinished>,
}

impl Report {
    /// Returns the error of a failed poll. For a host that needs nothing else of the report:
    /// `engine.turn(&mut host).polled()?`.
    ///
    /// # Errors
    ///
    /// The turn's [`poll_error`](Self::poll_error).
    #[inline]
    pub fn polled(self) -> Result<(), IoError> {
        self.poll_error.map_or(Ok(()), Err)
    }
}

/// Why a turn stopped receiving.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum StopReason {
    /// No record was left to receive, except records that wait until the host's pause ends.
    #[default]
    Empty,
    /// Every socket with work was served once, and some connections have more records.
    Shares,
    /// The turn's budget was spent.
    TurnTime,
}

/// When the next turn is due at the latest, and why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextDue {
    /// The latest time of the turn.
    pub at: Instant,
    /// The reason for that time.
    pub reason: DueReason,
}

/// Runs one turn at `now`. The caller has polled since the budget began.
#[inline(always)]
pub(crate) fn run<H: Host + ?Sized>(core: &mut Core, now: ClockTime, budget: Budget, host: &mut H) -> Report {
    let moment = core.watch.advance(now);
    core.io.begin_turn(&moment, budget.begun);
    if moment.now != budget.begun.as_clock() {
        // Some tasks follow the real clock, of which the host's time says nothing.
        core.schedule.note_change();
        core.schedule.idle_until = None;
    }
    let done = match core.schedule.idle_until {
        Some(until) if now < until => Done::default(),
        _ => work(core, budget, host),
    };
    debug_assert!(has_reported_in_time(core));
    core.sending.looked_at = budget.begun;
    let ended = done.at.unwrap_or_else(|| core.clock.now());
    core.stats.turns.add(ended.nanos_since(budget.begun));
    let (received, next) = (core.rotation.take_report(), core.schedule.reported);
    Report {
        records: received.records,
        bytes: received.bytes,
        held: received.held,
        stopped: match done.end {
            RotationEnd::Empty => StopReason::Empty,
            RotationEnd::Round => StopReason::Shares,
            RotationEnd::TurnTime => StopReason::TurnTime,
        },
        work_left: next.is_some_and(|(at, _)| at <= moment.now),
        was_overdue: done.was_overdue,
        poll_error: None,
        next: next.map(|(at, reason)| NextDue { at: core.clock.instant_again(at), reason }),
        unfinished: core.host.state.is_leaving().then(|| core.unfinished()),
    }
}

/// Does the work of a turn.
#[inline(always)]
fn work<H: Host + ?Sized>(core: &mut Core, budget: Budget, host: &mut H) -> Done {
    let gap = core.watch.moment().gap_nanos;
    core.sending.steps.note(gap, || core.io.is_watched());
    if gap > nanos(WATCH_STEP) {
        note_long_gap(core);
    }
    core.schedule.note_gap(gap);
    (core.schedule.polled_at, core.schedule.idle_until, core.sending.is_deferred) =
        (budget.begun, None, false);
    intake::take_poll(core);
    scan::open_prepared(core);
    let (mut done, left) = budget::run(core, budget, host);
    let survey = left.unwrap_or_else(|| {
        done.was_overdue = core.schedule.was_cut && overdue::run(core, host);
        finish(core, done.was_overdue)
    });
    overdue::note_beacon(core);
    note_due(core, survey);
    (core.schedule.wanted_at, core.sending.is_blocked) = (survey.due.map(|(at, _)| at), false);
    if cfg!(debug_assertions) {
        core.table.verify();
    }
    done
}

/// Ends a turn that has done more than receiving.
#[inline(never)]
fn finish(core: &mut Core, was_overdue: bool) -> Survey {
    if was_overdue {
        core.stats.counters.turns_overdue += 1;
        core.schedule.note_change();
    }
    // The handlers of the last events may have sent, too.
    writable::emit_channels(core);
    tasks::survey(core)
}

/// A host may sleep while no turn is due. So only a turn after the due time can be a stall.
#[cold]
fn note_long_gap(core: &mut Core) {
    let is_late = |wanted: ClockTime| core.watch.moment().now > wanted.plus(LATENESS_ALLOWED);
    if core.schedule.wanted_at.is_some_and(is_late) && core.host.state != HostState::Stopped {
        let unwatched = core.watch.note_stall();
        core.emit(HostEvent::Stalled { unwatched });
    }
}

/// Returns the same as [`next_due`], for a host that asks between turns. The host's calls since the last turn
/// may have added work. For such work [`next_due`] returns the time of the last turn, although the work did
/// not exist then. So this function notes the present time as the due time of such work. The lateness of the
/// next turn is measured from the noted time, not from the time of the last turn.
#[inline(always)]
pub(crate) fn next_due_between_turns(core: &mut Core, now: RealTime) -> Due {
    let (next, now) = (next_due(core), now.as_clock());
    if core.schedule.wanted_at.is_none_or(|wanted| wanted > now) {
        core.schedule.wanted_at = next.map(|(at, _)| at.max(now));
    }
    next
}

/// Returns when the next turn is due at the latest, and why, and notes that the host knows it.
#[inline(always)]
pub(crate) fn next_due(core: &mut Core) -> Due {
    if core.schedule.idle_until.is_none() {
        let survey = tasks::survey(core);
        note_due(core, survey);
    }
    debug_assert!(has_reported_in_time(core));
    core.schedule.reported
}

#[inline(always)]
fn note_due(core: &mut Core, Survey { due, idle_until }: Survey) {
    core.schedule.reported = due;
    core.schedule.idle_until = Some(due.map_or(idle_until, |(at, _)| at.min(idle_until)));
}

/// Returns whether no task is due before the reported time, unless that time is over.
fn has_reported_in_time(core: &mut Core) -> bool {
    let at = |due: Due| due.map_or(ClockTime::END, |(at, _)| at);
    let (reported, now) = (at(core.schedule.reported), core.watch.moment().now);
    reported <= now || core.io.closes_at().is_some() || reported <= at(tasks::survey(core).due)
}
