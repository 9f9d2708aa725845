//! A turn of the engine: it takes what the poll has found, runs the tasks within its budget, and then does what is overdue.

mod budget;
mod events;
mod overdue;
mod published;
mod receive;
mod sessions;

use std::time::Instant;

use crate::clock::{ClockTime, LATENESS_ALLOWED, WATCH_STEP};
use crate::host::Host;
use crate::io::IoError;
use crate::protocol::closing::scan;
use crate::protocol::receiving::intake;
use crate::protocol::tasks;
use crate::protocol::transfer::writable;
use crate::rotation::{RotationEnd, RotationReport};
use crate::state::Core;
use crate::state::events::{HostEvent, Unfinished};
pub use crate::state::schedule::DueReason;
use crate::wire::HostState;
pub(crate) use budget::Budget;
pub(crate) use events::deliver_to_the_last;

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
    /// deadline would otherwise have waited for over 500 ms.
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
    /// Every lane with work was served once, and some connections have more records.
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
pub(crate) fn run<H: Host + ?Sized>(core: &mut Core, now: ClockTime, budget: Budget, host: &mut H) -> Report {
    let wanted = core.schedule.wanted_at;
    let moment = core.watch.advance(now);
    core.sending.steps.note(moment.gap, || core.io.is_watched());
    // A host may sleep while no turn is due. So only a turn after the due time can be a stall.
    let is_late = wanted.is_some_and(|wanted| moment.now > wanted.plus(LATENESS_ALLOWED));
    if is_late && moment.gap > WATCH_STEP && core.host.state != HostState::Stopped {
        let unwatched = core.watch.note_stall();
        core.emit(HostEvent::Stalled { unwatched });
    }
    core.schedule.note_gap(moment.gap);
    (core.schedule.polled_at, core.sending.is_deferred) = (budget.begun, false);
    core.io.begin_turn(&moment);
    intake::take_poll(core);
    scan::open_prepared(core);
    let mut received = budget::run(core, budget, host);
    let was_overdue = core.schedule.was_cut && overdue::run(core, host);
    if was_overdue {
        core.stats.counters.turns_overdue += 1;
        received.add(core.rotation.take_report());
    }
    overdue::note_beacon(core);
    // The handlers of the last events may have sent, too.
    writable::emit_channels(core);
    (core.sending.looked_at, core.sending.is_starved) = (budget.begun, false);
    if cfg!(debug_assertions) {
        core.table.verify();
    }
    Report { was_overdue, ..report(core, received) }
}

fn report(core: &mut Core, received: RotationReport) -> Report {
    let stopped = match received.end {
        RotationEnd::Empty => StopReason::Empty,
        RotationEnd::Round => StopReason::Shares,
        RotationEnd::TurnTime => StopReason::TurnTime,
    };
    let next = next_due(core);
    core.schedule.wanted_at = core.schedule.reported;
    let work_left = next.is_some_and(|(at, _)| at <= core.watch.moment().now);
    Report {
        records: received.records,
        bytes: received.bytes,
        held: received.held,
        stopped,
        work_left,
        was_overdue: false,
        poll_error: None,
        next: next.map(|(at, reason)| NextDue { at: core.clock.instant(at), reason }),
        unfinished: core.host.state.is_leaving().then(|| core.unfinished()),
    }
}

/// Returns the same as [`next_due`], for a host that asks between turns. The host's calls since the last turn
/// may have added work. For such work [`next_due`] returns the time of the last turn, although the work did
/// not exist then. So this function notes the present time as the due time of such work. The lateness of the
/// next turn is measured from the noted time, not from the time of the last turn.
pub(crate) fn next_due_between_turns(core: &mut Core) -> Option<(ClockTime, DueReason)> {
    let (next, now) = (next_due(core), core.clock.now().as_clock());
    if core.schedule.wanted_at.is_none_or(|wanted| wanted > now) {
        core.schedule.wanted_at = next.map(|(at, _)| at.max(now));
    }
    next
}

/// Returns when the next turn is due at the latest, and why, and notes that the host knows it.
pub(crate) fn next_due(core: &mut Core) -> Option<(ClockTime, DueReason)> {
    let next = tasks::next_due(core);
    core.schedule.reported = next.map(|(at, _)| at);
    next
}
