//! Ends half-closed connections: those whose transport has ended, or whose peer has reported that it stops.
//!
//! Invariant: the host gets the records that have arrived before it gets `Lost`, unless one of the two time limits
//! below runs out. `Lost` then counts the held records as unhandled. The hard part is to recognise the last record.
//! There are three ways:
//!
//! * **End of stream.** A socket of the direct transport reports the end of its input, which is exact.
//! * **A quiet period.** libzmq reports a disconnect on another path than the records, often ahead of them, and never
//!   says that none is left. So the engine reads up to a watermark, waits, and reads up to a second watermark. Any
//!   record starts this again. For example, if a disconnect is reported at 0 ms and one more record comes at 10 ms, the
//!   connection ends at about 35 ms. If the transport is still up, the wait instead lasts until 200 ms after the
//!   half-close. [`test_route`] can cut the wait short.
//! * **A last probe.** Two mesh nodes have an application lane for calls, and a completion lane for replies. A node
//!   says `stopped` on the completion lane, so that notice can overtake any number of calls. A node with credit waits
//!   for their confirmation first. A node without credit cannot, and a quiet lane proves nothing. So the engine reads
//!   on until that node closes the lane. If the node in turn waits for our close, the engine sends it a probe, whose
//!   ACK follows all records.
//!
//! Each turn reviews each half-closed connection, and derives its [`State`] anew. Two waits could be endless, and are
//! limited to [`LAST_READ_TIMEOUT`]: that for a peer which keeps sending, and that for a paused host. Each control
//! record restarts the latter, unless a new run of the peer is waiting to connect. Records that were held under credit,
//! and those of a paused subscriber, have no limit, because the engine has promised to take them.

use std::time::Duration;

use crate::clock::{ClockTime, RealTime};
use crate::io::{CLOSE_LINGER, Inbound, SendRefused};
use crate::protocol::lifecycle::{HALF_CLOSED_QUIET_TIME, LAST_READ_TIMEOUT};
use crate::protocol::transfer::egress;
use crate::protocol::{deadlines, lifecycle};
use crate::rotation::{Rotation, Watermark};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::ending::{End, HalfClosed, LastProbe};
use crate::state::events::{HostEvent, Unanswered};
use crate::state::ids::ConnectionIx;
use crate::state::peer::LostReason;
use crate::state::schedule::{DueReason, ITEMS_PER_STEP, Need};
use crate::wire::{HostState, Lane, Record, RejectReason};

/// A node that keeps both lanes open for this long after its notice is waiting for our close. A node that merely stops
/// closes them after its linger time, so an earlier probe could cross that close and cause a reset. A later probe would
/// only delay the end.
const LAST_PROBE_DELAY: Duration = CLOSE_LINGER.saturating_mul(2);

/// A review can make a system call, so a step takes fewer than [`ITEMS_PER_STEP`]. More would overshoot a small budget.
const REVIEWS_PER_STEP: usize = 4;

/// What a half-closed connection is waiting for, in the order in which it normally gets there.
#[derive(Clone, Copy)]
enum State {
    /// The host's pause holds its records back.
    Paused,
    /// The pause has lasted too long. The connection must end, or its peer could never connect again.
    PauseTimedOut,
    /// It has records that the host has not got yet.
    Delivering,
    /// Its socket is being read up to the first or the second watermark.
    Reading,
    /// The first watermark has brought nothing, and the quiet period is running.
    Quiet,
    /// It is quiet, but only the peer's close or the ACK of the last probe can prove that no record is missing.
    AwaitingProof,
    /// Nothing more will be delivered.
    Done,
}

/// Returns when a half-closed connection needs a turn, and why.
pub(crate) fn need(Core { ends, .. }: &Core) -> Need {
    if ends.half_closed.is_empty() {
        return Need::NONE;
    }
    let review = ends.half_closed_at.map(|at| (at, DueReason::HalfClosed));
    let pause_time_out = ends.held_back_at.map(|at| (at, DueReason::Watch));
    let due = review.into_iter().chain(pause_time_out).min();
    Need::due(due).polling().in_pass_if(ends.half_closed.is_in_pass())
}

/// Reviews the next connections of a pass over the half-closed ones. Each pass computes the task's timers anew.
pub(crate) fn step(core: &mut Core) {
    if !core.ends.half_closed.is_in_pass() {
        core.ends.half_closed.begin_pass();
        core.ends.half_closed_at = None;
        core.ends.held_back_at = None;
    }
    let now = core.clock.now();
    for _ in 0..REVIEWS_PER_STEP {
        let Some(index) = core.ends.half_closed.pop() else { return };
        let is_finished = review(core, index, now);
        if !is_finished {
            core.ends.half_closed.push(index);
            schedule_review(core, index);
        }
    }
}

/// Makes sure that a turn comes when this connection can next change its state.
fn schedule_review(core: &mut Core, index: ConnectionIx) {
    let moment = core.watch.moment();
    let Some(connection) = core.table.get(index) else { return };
    let Some(half_closed) = connection.half_closed() else { return };
    if !core.rotation.is_held_back(connection.account) {
        let next_poll = moment.now.plus(HALF_CLOSED_QUIET_TIME);
        let quiet_end = quiet_period_end(half_closed).map(RealTime::as_clock).filter(|&end| end > moment.now);
        bring_forward(&mut core.ends.half_closed_at, quiet_end.map_or(next_poll, |end| end.min(next_poll)));
    } else if let Some(until) = half_closed.held_back_until {
        // Promised records wait for the end of the pause, so they need no timer.
        if !has_promised_records(&core.rotation, connection) {
            bring_forward(&mut core.ends.held_back_at, moment.watches(until));
        }
    }
}

fn bring_forward(timer: &mut Option<ClockTime>, at: ClockTime) {
    *timer = Some(timer.map_or(at, |earlier| earlier.min(at)));
}

/// Ends a half-closed connection that has nothing more to deliver. Returns false if the connection needs another
/// review.
fn review(core: &mut Core, index: ConnectionIx, now: RealTime) -> bool {
    if let Some(reason) = read_to_the_end(core, index) {
        // The transport's own report of this end may still be queued.
        lifecycle::transport_lost(core, index);
        return finish(core, index, reason);
    }
    report_backlog(core, index);
    let Some(state) = advance(core, index, now) else { return true };
    let Some(&HalfClosed { reason, .. }) = core.table.get(index).and_then(Connection::half_closed) else {
        return true;
    };
    match state {
        State::Paused | State::Delivering | State::Reading | State::Quiet => false,
        State::AwaitingProof => {
            probe_last(core, index, now);
            false
        }
        State::PauseTimedOut => {
            lifecycle::end(core, index, End::Lost(reason));
            true
        }
        State::Done => finish(core, index, reason),
    }
}

/// Returns the state of a connection, and updates its timers and its watermark. Returns `None` if it has ended in
/// another way.
fn advance(core: &mut Core, index: ConnectionIx, now: RealTime) -> Option<State> {
    let watched = core.watch.moment().watched;
    let connection = core.table.get_mut(index)?;
    if has_promised_records(&core.rotation, connection) {
        return Some(State::Delivering);
    }
    // A watermark survives only from one `Reading` to the next. After any other state, it would miss what has arrived
    // since.
    let watermark = connection.watermark.take();
    let is_paused = core.rotation.is_held_back(connection.account);
    let half_closed = connection.half_closed_mut()?;
    if is_paused {
        let until = *half_closed.held_back_until.get_or_insert(watched.plus(LAST_READ_TIMEOUT));
        return Some(if watched < until { State::Paused } else { State::PauseTimedOut });
    }
    half_closed.held_back_until = None;
    // A lost transport brings a bounded amount, so only one that is still up needs a time limit.
    let has_timed_out = !half_closed.remains.transport_is_lost && watched >= half_closed.until;
    if has_timed_out {
        let is_read = read_to_watermark(&mut core.rotation, connection, watermark);
        return Some(if is_read { State::Done } else { State::Reading });
    }
    await_quiet(core, index, watermark, now)
}

/// Takes a connection through its first watermark, its quiet period and its second watermark.
fn await_quiet(
    core: &mut Core,
    index: ConnectionIx,
    watermark: Option<Watermark>,
    now: RealTime,
) -> Option<State> {
    let connection = core.table.get(index)?;
    // A conflating subscriber buffers records outside the rotation.
    if connection.has_latest() {
        return Some(State::Delivering);
    }
    let has_input = has_input(core, connection);
    let connection = core.table.get_mut(index)?;
    let half_closed = connection.half_closed_mut()?;
    if has_input {
        half_closed.quiet_since = None;
        return Some(State::Delivering);
    }
    let transport_is_lost = half_closed.remains.transport_is_lost;
    let quiet_end = quiet_period_end(half_closed);
    // The period ends by the time of a poll, and not by `now`: a slow handler can use it up without the sockets being
    // checked.
    if quiet_end.is_some_and(|end| core.schedule.polled_at < end) {
        let may_end_early = transport_is_lost && test_route(core, index) == Route::GoneAndEmpty;
        return Some(if may_end_early { State::Done } else { State::Quiet });
    }
    if !read_to_watermark(&mut core.rotation, connection, watermark) {
        return Some(State::Reading);
    }
    if quiet_end.is_none() {
        connection.half_closed_mut()?.quiet_since = Some(now);
        return Some(State::Quiet);
    }
    Some(if !transport_is_lost && may_lack_records(connection) { State::AwaitingProof } else { State::Done })
}

/// Returns whether a connection has held records, or bytes in its socket that must be waited for.
fn has_input(core: &Core, connection: &Connection) -> bool {
    // A peer with credit sends its notice only when its records are confirmed, or are reported to its own host as
    // unconfirmed. So if it hangs within a further record, waiting would only delay `Lost` by 15 s.
    let awaits_socket = connection.remains().transport_is_lost || !connection.has_credit();
    let socket = core.table.socket(connection.socket);
    core.rotation.has_held(connection.account)
        || awaits_socket && socket.is_some_and(|socket| core.io.has_input_left(socket.id))
}

/// Returns whether the socket is read up to `watermark`, which is taken now if it is `None`. Otherwise keeps it for the
/// next review.
fn read_to_watermark(
    rotation: &mut Rotation<Inbound>,
    connection: &mut Connection,
    mut watermark: Option<Watermark>,
) -> bool {
    // After the time limit, a flooding peer may have a full hold. That stops the reading, so the watermark might never
    // be reached.
    let is_read =
        rotation.has_read(connection.account, &mut watermark) || rotation.is_full(connection.account);
    if !is_read {
        connection.watermark = watermark;
    }
    is_read
}

/// Returns whether a mesh node's notice of its stop may have overtaken records that this lane has not brought.
fn may_lack_records(connection: &Connection) -> bool {
    let Some(half_closed) = connection.half_closed() else { return false };
    let has_stopped_on_other_lane = half_closed.reason == LostReason::Orderly
        && connection.lane == Lane::Application
        && connection.partner.is_some();
    let has_seen_the_end = match half_closed.last_probe {
        LastProbe::Unsent => half_closed.remains.transport_is_lost,
        // If the transport has ended now, that may be a reset that the probe has caused.
        LastProbe::Sent => false,
        LastProbe::Answered => true,
    };
    has_stopped_on_other_lane && !connection.has_credit() && !has_seen_the_end
}

/// Sends the last probe once, to a node that is waiting for our close. If the socket is full, the next review tries
/// again.
///
/// A node that has closed must get no probe: its kernel would answer with a reset, and discard the records that it
/// still holds. The application lane shows that close only behind those records, but the completion lane shows it at
/// once.
fn probe_last(core: &mut Core, index: ConnectionIx, now: RealTime) {
    let mut lanes = core.table.pair(index).filter_map(|lane| core.table.get(lane));
    let has_closed = lanes.any(|lane| lane.remains().transport_is_lost);
    let Some(half_closed) = core.table.get(index).and_then(Connection::half_closed) else { return };
    let is_due =
        half_closed.last_probe == LastProbe::Unsent && now >= half_closed.since.plus(LAST_PROBE_DELAY);
    if has_closed || !is_due || egress::send_now(core, index, &Record::LivenessProbe(LastProbe::ID)).is_err()
    {
        return;
    }
    if let Some(half_closed) = core.table.get_mut(index).and_then(Connection::half_closed_mut) {
        half_closed.last_probe = LastProbe::Sent;
    }
}

/// Returns why a half-closed connection has ended, if its own socket shows that every record has been delivered.
fn read_to_the_end(core: &Core, index: ConnectionIx) -> Option<LostReason> {
    let connection = core.table.get(index)?;
    let reason = connection.half_closed()?.reason;
    let has_ended = core.io.has_ended(core.table.socket(connection.socket)?.id);
    (has_ended && !core.rotation.has_held(connection.account) && !connection.has_latest()).then_some(reason)
}

/// Emits `Disconnected` once if the connection has a backlog. `Lost` comes only after that backlog, and the host should
/// know sooner. A host that has stopped handles no backlog, so it needs no early word.
fn report_backlog(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index).filter(|it| it.lane == Lane::Application) else {
        return;
    };
    let Some(&HalfClosed { reason, is_reported: false, .. }) = connection.half_closed() else { return };
    let mut lanes = core.table.pair(index).filter_map(|lane| core.table.get(lane));
    if core.state_in(connection.topology) == HostState::Stopped || !lanes.any(|lane| has_backlog(core, lane))
    {
        return;
    }
    let event = match (connection.peer.clone(), connection.source().cloned()) {
        (Some(peer), _) => HostEvent::Disconnected { peer, reason, unhandled: core.unhandled(index) },
        (None, Some(source)) => HostEvent::PublisherDisconnected(source),
        (None, None) => return,
    };
    core.explain(index, event);
    if let Some(half_closed) = core.table.get_mut(index).and_then(Connection::half_closed_mut) {
        half_closed.is_reported = true;
    }
}

/// Returns whether the last rotation has left records of this lane for later.
fn has_backlog(core: &Core, lane: &Connection) -> bool {
    // Without credit, records beyond a share stay in the socket. `is_capped` describes the last rotation, so check that
    // it ran in this turn.
    let is_being_read =
        || lane.last_received == Some(core.watch.moment().now) && core.rotation.is_capped(lane.account);
    core.rotation.has_held(lane.account)
        || lane.has_latest()
        // The host's pause keeps the socket from being read.
        || core.rotation.is_held_back(lane.account)
        || !lane.has_credit() && is_being_read()
}

/// Returns whether records are held that the engine has promised to take. A half-closed connection gets no more
/// credit, so their number is bounded. A paused subscriber has made the same promise for all that its socket holds.
/// `may_deliver` is false once the connection has ended in another way.
fn has_promised_records(rotation: &Rotation<Inbound>, connection: &Connection) -> bool {
    let has_credited_records = connection.has_credit() && rotation.has_held(connection.account);
    connection.may_deliver() && (has_credited_records || connection.feed_is(|feed| feed.pause().is_some()))
}

/// Notes that this connection is over. If its partner on the other lane of the pair is half-closed and not over
/// yet, this connection waits for the partner. Otherwise both end now. Returns false if it needs another step.
fn finish(core: &mut Core, index: ConnectionIx, mut reason: LostReason) -> bool {
    // `Orderly` would tell the host that it has got all records. This replaces the reason on both lanes.
    if core.table.get(index).is_some_and(may_lack_records) {
        reason = LostReason::Transport;
        lifecycle::half_close(core, index, reason);
    }
    let Some(connection) = core.table.get_mut(index) else { return true };
    let partner = connection.partner;
    let carries_replies = connection.lane == Lane::Completion;
    if let Some(half_closed) = connection.half_closed_mut() {
        half_closed.is_over = true;
    }
    let partner = partner.and_then(|partner| core.table.get(partner));
    let waits_for = |partner: &Connection| partner.half_closed().is_some_and(|other| !other.is_over);
    if !partner.is_some_and(waits_for) {
        lifecycle::end(core, index, End::Lost(reason));
    } else if carries_replies {
        // No reply can come any more, however long the other lane's backlog takes.
        let application = core.table.application_lane_of(index);
        if !deadlines::end_some(core, application, Unanswered::RouteLost, ITEMS_PER_STEP) {
            core.ends.half_closed_at = Some(core.watch.moment().now);
            return false;
        }
    }
    true
}

/// What [`test_route`] has found.
#[derive(PartialEq, Eq)]
enum Route {
    GoneAndEmpty,
    MayHaveRecords,
}

/// Sends a reject to an accepted connection, because only a send shows whether libzmq has dropped its route. A missing
/// route alone proves nothing, because libzmq drops the route before the connection's last records are read. So the
/// socket must have no unread input either. A dialled socket has no routes.
fn test_route(core: &mut Core, index: ConnectionIx) -> Route {
    let Some(connection) = core.table.get(index) else { return Route::GoneAndEmpty };
    if !connection.is_accepted() {
        return Route::MayHaveRecords;
    }
    let socket = core.table.socket(connection.socket).map(|entry| entry.id);
    let sent = egress::send_now(core, index, &Record::Reject(RejectReason::NotAdmitted));
    // `refresh` returns whether libzmq has unread records.
    if sent == Err(SendRefused::NoRoute) && !socket.is_some_and(|socket| core.io.refresh(socket)) {
        Route::GoneAndEmpty
    } else {
        Route::MayHaveRecords
    }
}

/// Returns when the quiet period of a connection ends, or `None` if none has begun.
///
/// After a disconnect, the period covers only a delay of libzmq's I/O thread. If the transport is still up, as when
/// only the other lane of a pair has ended, it covers the time for which the peer lingers to send its last records.
fn quiet_period_end(half_closed: &HalfClosed) -> Option<RealTime> {
    let after_quiet = half_closed.quiet_since?.plus(HALF_CLOSED_QUIET_TIME);
    Some(if half_closed.remains.transport_is_lost {
        after_quiet
    } else {
        half_closed.since.plus(CLOSE_LINGER)
    })
}
