//! A turn of the engine. Its phases handle monitor events and authentication, records that wait for a slot,
//! received records, timed work and ended connections, in this order. The host gets waiting events before
//! each received record, and after the monitor events, the timed work and the ended connections.

mod events;
mod published;
mod receive;
mod sessions;
mod timers;

use std::time::Instant;

use crate::clock::{ClockTime, LATENESS_ALLOWED, RealTime, WATCH_STEP};
use crate::host::Host;
use crate::io::IoError;
use crate::liveness::{Verdict, Why};
use crate::protocol::closing::{confirmed_close, drain, half_close, host_state, teardown};
use crate::protocol::fanout::publishing;
use crate::protocol::handshake::{authentication, monitor, newcomers};
use crate::protocol::transfer::{confirmation, reclaim, writable};
use crate::protocol::{flushing, session};
use crate::rotation::{RotationEnd, RotationReport};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::events::{HostEvent, Unfinished};
use crate::wire::HostState;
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
    /// The turn's time for receiving was used up.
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

/// Why a turn is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DueReason {
    /// Some work is left to do.
    WorkLeft,
    /// A probe or a beacon is due.
    Probe,
    /// It is time to check the lane of a silent peer for unread records.
    Look,
    /// A deadline or a handshake runs in watched time. One turn adds at most [`WATCH_STEP`] of watched time,
    /// so the next turn must come before [`WATCH_STEP`] has passed.
    Watch,
    /// The last records of an ended connection may still arrive.
    HalfClosed,
    /// Records for a peer wait for room in its full queue.
    QueueFull,
    /// A request times out.
    TimeOut,
    /// A connection attempt is due.
    Retry,
    /// The process may have free file descriptors again, or may have used up the last ones.
    Descriptors,
    /// The host is relocating or draining, and its time to stop has come. Or the drain of one registration is done.
    Leaving,
    /// A peer must be told that its messages were handled.
    Confirmation,
    /// A connection that this host ends in order has run out of time, or is done.
    Closing,
    /// A ping, a dial or a time limit of a STREAM session is due.
    Session,
    /// It is time to look for credit and buffers that a burst has left unused.
    Reclaim,
}

/// Buffers that every turn reuses.
#[derive(Debug, Default)]
pub(crate) struct Buffers {
    verdicts: Vec<Verdict>,
}

/// Runs one turn at `now`. The caller has polled since `begun`. Receiving stops at `end` at the latest.
pub(crate) fn run<H: Host + ?Sized>(
    core: &mut Core,
    buffers: &mut Buffers,
    now: ClockTime,
    begun: RealTime,
    end: Option<RealTime>,
    host: &mut H,
) -> Report {
    let wanted = core.schedule.wanted_at;
    let moment = core.watch.advance(now);
    core.sending.steps.note(moment.gap, || core.io.is_watched());
    // A host may sleep while no turn is due. So only a turn after the due time can be a stall.
    let is_late = wanted.is_some_and(|wanted| moment.now > wanted.plus(LATENESS_ALLOWED));
    if is_late && moment.gap > WATCH_STEP && core.host.state != HostState::Stopped {
        let unwatched = core.watch.note_stall();
        core.emit(HostEvent::Stalled { unwatched });
    }
    if core.sending.is_deferred {
        flushing::flush_open(core);
    }
    core.io.handshakes.begin(core.tuning.tls_time_max, moment.gap, end.map(|end| end.since(begun)));
    core.io.advance(&moment, core.clock, begun);
    monitor::drain_events(core);
    newcomers::take_arrivals(core);
    session::timers::take_wakeups(core);
    authentication::answer_requests(core);
    timers::check_file_descriptors(core, &moment);
    host_state::open_prepared(core);
    events::deliver(core, host);

    flushing::flush_stuck(core);
    let received = receive::run(core, begun, end, host);

    timers::probes(core, &moment);
    timers::verdicts(core, &moment, &mut buffers.verdicts);
    timers::time_outs(core, &moment);
    session::timers::run(core);
    confirmation::send_due(core, moment.now);
    reclaim::run(core, moment.now);
    flushing::flush_open(core);
    confirmed_close::advance(core, moment.now);
    events::deliver(core, host);

    teardown::sweep(core);
    drain::report(core);
    writable::emit_channels(core);
    events::deliver(core, host);
    if host_state::stop_if_done(core) {
        monitor::drain_events(core);
        deliver_to_the_last(core, host);
    }
    // The handlers of the last events may have sent, too.
    writable::emit_channels(core);
    (core.sending.looked_at, core.sending.is_starved) = (begun, false);
    if cfg!(debug_assertions) {
        core.table.verify();
    }
    report(core, received)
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

/// Returns when the next turn is due at the latest, and why. This function also checks the sockets for input.
/// That check can consume the signal of ZeroMQ's edge-triggered file descriptor, which then does not report
/// that input again. So if the check finds input, the next turn is due now.
pub(crate) fn next_due(core: &mut Core) -> Option<(ClockTime, DueReason)> {
    let moment = core.watch.moment();
    let work_left = core.io.has_work() || core.has_pending_work();
    let is_running = core.host.state != HostState::Stopped;
    // No timer is left after a stop (contract §7). The last lanes then end in a wait, or when the engine is dropped.
    let (opening, closing) = (core.io.watch_at(), teardown::lane_closes_at(core).filter(|_| is_running));
    let table = &core.table;
    let handshake =
        core.timers.handshake_at(&moment, |id| table.find(id).is_some_and(Connection::is_opening));
    let liveness = core.liveness.wanted(&moment).map(|(at, why)| match why {
        Why::Probe => (at, DueReason::Probe),
        Why::Look => (at, DueReason::Look),
        Why::Watch => (at, DueReason::Watch),
    });
    // Most of these are `None`. A list of them all would cost several times as much, in every turn.
    let mut next = liveness;
    let mut due = |at: Option<ClockTime>, reason| {
        if let Some(at) = at.filter(|&at| next.is_none_or(|next| (at, reason) < next)) {
            next = Some((at, reason));
        }
    };
    due(work_left.then_some(moment.now), DueReason::WorkLeft);
    due(handshake, DueReason::Watch);
    due(opening, DueReason::Watch);
    due(closing, DueReason::Closing);
    due(half_close::look_at(core), DueReason::HalfClosed);
    due(half_close::held_back_ends_at(core), DueReason::Watch);
    due(flushing::retry_at(core), DueReason::QueueFull);
    due(core.requests.earliest(), DueReason::TimeOut);
    due(core.timers.retry_at(), DueReason::Retry);
    due(core.file_descriptors.look_at().filter(|_| is_running), DueReason::Descriptors);
    due(confirmation::due_at(&core.sending), DueReason::Confirmation);
    due(session::timers::due_at(core), DueReason::Session);
    due(publishing::settles_at(&core.sending, &core.topologies), DueReason::Probe);
    due(confirmed_close::due_at(&core.ends, &core.watch), DueReason::Closing);
    due(publishing::ends_at(&core.ends), DueReason::Closing);
    due(reclaim::due_at(core), DueReason::Reclaim);
    due(drain::due_at(core), DueReason::Leaving);
    due(host_state::leaves_at(core), DueReason::Leaving);
    core.schedule.reported = next.map(|(at, _)| at);
    next
}
