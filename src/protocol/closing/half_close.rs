//! Half-closed connections: their transport has ended, or their peer has reported that it stops. The engine
//! still delivers their readable records, and then ends them.
//!
//! The hard part is to know the last record. A socket of the direct transport shows it by the end of its input. libzmq reports
//! a disconnect on another path than the records, often ahead of them, and never says that none is left. There the engine
//! must wait until a watermark has brought nothing.
//!
//! A mesh node says `stopped` on its completion lane, so that notice can overtake any number of records on the application
//! lane. A node with credit waits for their confirmation first, and tells its host if that does not come. A node without
//! credit cannot, and a quiet lane proves nothing. So the engine reads on until that node closes the lane. If the node in turn
//! waits for our close, the engine sends it a last probe, whose ACK follows all records.

use std::time::Duration;

use crate::clock::RealTime;
use crate::io::{CLOSE_LINGER, Inbound, SendRefused};
use crate::protocol::lifecycle::HALF_CLOSED_PAUSE;
use crate::protocol::lifecycle::LAST_READ_TIMEOUT;
use crate::protocol::transfer::egress;
use crate::protocol::{deadlines, lifecycle};
use crate::rotation::Rotation;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::ending::{End, HalfClosed, LastProbe};
use crate::state::events::{HostEvent, Unanswered};
use crate::state::ids::ConnectionIx;
use crate::state::peer::LostReason;
use crate::state::schedule::{DueReason, ITEMS_PER_STEP, Need};
use crate::wire::{HostState, Lane, Record, RejectReason};

/// A node that has kept both lanes open for so long after its notice is waiting for our close. One that merely stops closes
/// them after 200 ms, and a probe must not cross that close.
const LAST_PROBE_DELAY: Duration = CLOSE_LINGER.saturating_mul(2);

/// A review can send a reject.
const REVIEWS_PER_STEP: usize = 4;

/// Returns when a half-closed connection needs a turn, and why.
pub(crate) fn need(Core { ends, .. }: &Core) -> Need {
    if ends.half_closed.is_empty() {
        return Need::NONE;
    }
    let reviews = ends.half_closed_at.map(|at| (at, DueReason::HalfClosed));
    let due = reviews.into_iter().chain(ends.held_back_at.map(|at| (at, DueReason::Watch))).min();
    Need::due(due).in_passes(true, ends.half_closed.is_in_pass())
}

/// Reviews the next connections of a pass over the half-closed ones.
pub(crate) fn step(core: &mut Core) {
    if !core.ends.half_closed.is_in_pass() {
        core.ends.half_closed.begin_pass();
        (core.ends.half_closed_at, core.ends.held_back_at) = (None, None);
    }
    let (now, moment) = (core.clock.now(), core.watch.moment());
    for _ in 0..REVIEWS_PER_STEP {
        let Some(index) = core.ends.half_closed.pop() else { return };
        if !stays(core, index, now) {
            continue;
        }
        core.ends.half_closed.push(index);
        let Some(connection) = core.table.get(index) else { continue };
        let Some(half_closed) = connection.half_closed() else { continue };
        let (earliest, at) = if core.rotation.is_held_back(connection.account) {
            // Records that were promised wait for the end of the pause, so they need no timer.
            let until = half_closed.held_back_until.filter(|_| !keeps_records(&core.rotation, connection));
            let Some(until) = until else { continue };
            (&mut core.ends.held_back_at, moment.watches(until))
        } else {
            let last =
                last_watermark_at(half_closed).map(RealTime::as_clock).filter(|&last| last > moment.now);
            let again = moment.now.plus(HALF_CLOSED_PAUSE);
            (&mut core.ends.half_closed_at, last.map_or(again, |last| last.min(again)))
        };
        *earliest = Some(at.min(earliest.unwrap_or(at)));
    }
}

/// Ends a half-closed connection that has nothing more to deliver. Returns whether it needs another review.
///
/// A connection is quiet when its input is read up to a watermark, and none of it waits. Any later
/// record of the connection ends the quiet. If the transport is lost, the connection must stay quiet for
/// [`HALF_CLOSED_PAUSE`]. If the transport is still up, [`CLOSE_LINGER`] must have passed since the
/// half-close. Then the engine reads up to a last watermark, and ends the connection if it is still quiet. The engine
/// must poll between the wait and this watermark, because a slow host can use up the whole wait without a poll.
///
/// The application lane of a mesh node that has stopped without credit also waits for the end of its transport, or for the ACK
/// of [the last probe](probe_last). If neither comes in [`LAST_READ_TIMEOUT`], the close was not graceful.
///
/// A connection ends at once if its own socket was read to its end. In two further cases it ends earlier. After [`LAST_READ_TIMEOUT`], a connection whose transport
/// is still up ends even if records still arrive, because they could arrive for ever. A quiet accepted
/// connection whose transport is lost does not wait if libzmq has neither a route to the peer nor unread
/// input.
///
/// While a pause of the host holds back the connection's records, none of these rules applies. The connection
/// then ends after [`LAST_READ_TIMEOUT`]. The engine still handles control records during a pause. Each
/// control record of this connection restarts that wait, unless a new run of the peer waits for the
/// connection to end. Once the connection has ended, the peer can connect again, even if the host is still
/// paused.
///
/// The held records of a peer with credit are always delivered, however long that takes.
fn stays(core: &mut Core, index: ConnectionIx, now: RealTime) -> bool {
    let (polled_at, watched) = (core.schedule.polled_at, core.watch.moment().watched);
    if let Some(reason) = read_to_the_end(core, index) {
        // The event of this end may still wait for its step.
        lifecycle::transport_lost(core, index);
        return !finish(core, index, reason);
    }
    report_backlog(core, index);
    let socket = core.table.get(index).and_then(|it| core.table.socket(it.socket)).map(|entry| entry.id);
    let Some(connection) = core.table.get_mut(index) else { return false };
    let (account, transport_is_lost) = (connection.account, connection.remains().transport_is_lost);
    if keeps_records(&core.rotation, connection) {
        return true;
    }
    let (has_latest, mut watermark) = (connection.has_latest(), connection.watermark.take());
    // A peer with credit waits for the confirmation of its records before it closes, for as long as its host allows.
    let may_be_last = transport_is_lost || !connection.has_credit();
    let Some(half_closed) = connection.half_closed_mut() else { return false };
    let HalfClosed { reason, until, .. } = *half_closed;
    if core.rotation.is_held_back(account) {
        let until = *half_closed.held_back_until.get_or_insert(watched.plus(LAST_READ_TIMEOUT));
        if watched >= until {
            lifecycle::end(core, index, End::Lost(reason));
        }
        return watched < until;
    }
    half_closed.held_back_until = None;
    // A lost transport brings a bounded amount, so only one that is still up needs a time limit.
    let may_wait = transport_is_lost || watched < until;
    if may_wait && has_latest {
        return true;
    }
    // A lane is not quiet while it has held records, or has input that may be its last.
    let has_more =
        core.rotation.has_held(account) || may_be_last && socket.is_some_and(|id| core.io.has_input_left(id));
    let last_watermark_at = last_watermark_at(half_closed);
    if may_wait && has_more {
        half_closed.quiet_since = None;
        return true;
    } else if may_wait && last_watermark_at.is_some_and(|last| polled_at < last) {
        // It is quiet, but not yet for long enough.
        if !transport_is_lost || !has_nothing_left(core, index) {
            return true;
        }
    } else if !core.rotation.has_read(account, &mut watermark) && !core.rotation.is_full(account) {
        // Its first or its last watermark is still being read.
        connection.watermark = watermark;
        return true;
    } else if may_wait && last_watermark_at.is_none() {
        // Its first watermark has brought nothing.
        half_closed.quiet_since = Some(now);
        return true;
    }
    if may_wait && !transport_is_lost && core.table.get(index).is_some_and(may_lack_records) {
        probe_last(core, index, now);
        return true;
    }
    !finish(core, index, reason)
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

/// Sends the last probe once, to a node that is waiting for our close. If the socket is full, the next review tries again.
///
/// A node that has closed must get no probe: its kernel would answer with a reset, and discard the records that it still holds.
/// The application lane shows that close only behind those records, but the completion lane shows it at once.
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

/// Tells the host of the end now, once, if the rotation has left records of this connection for later.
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
    let event = match (connection.peer.clone(), connection.source.clone()) {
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
    // Without credit, records beyond a share stay in the socket.
    let is_being_read =
        || lane.last_received == Some(core.watch.moment().now) && core.rotation.is_capped(lane.account);
    core.rotation.has_held(lane.account)
        || lane.has_latest()
        || core.rotation.is_held_back(lane.account)
        || !lane.has_credit() && is_being_read()
}

/// Returns whether records are held that the engine has promised to take. A half-closed connection gets no more
/// credit, so their number is bounded.
fn keeps_records(rotation: &Rotation<Inbound>, connection: &Connection) -> bool {
    connection.has_credit() && connection.may_deliver() && rotation.has_held(connection.account)
}

/// Notes that this connection is over. If its partner on the other lane of the pair is half-closed and not over
/// yet, this connection waits for the partner. Otherwise both end now. Returns false if it needs another step.
fn finish(core: &mut Core, index: ConnectionIx, mut reason: LostReason) -> bool {
    // A graceful close would tell the host that it has got all records.
    if core.table.get(index).is_some_and(may_lack_records) {
        reason = LostReason::Transport;
        lifecycle::half_close(core, index, reason);
    }
    let Some(connection) = core.table.get_mut(index) else { return true };
    let (partner, has_brought_replies) = (connection.partner, connection.lane == Lane::Completion);
    if let Some(half_closed) = connection.half_closed_mut() {
        half_closed.is_over = true;
    }
    let partner = partner.and_then(|partner| core.table.get(partner));
    let waits_for = |partner: &Connection| partner.half_closed().is_some_and(|other| !other.is_over);
    if !partner.is_some_and(waits_for) {
        lifecycle::end(core, index, End::Lost(reason));
    } else if has_brought_replies {
        // No reply can come any more, however long the other lane's backlog takes.
        let application = core.table.application_lane_of(index);
        if !deadlines::end_some(core, application, Unanswered::RouteLost, ITEMS_PER_STEP) {
            core.ends.half_closed_at = Some(core.watch.moment().now);
            return false;
        }
    }
    true
}

/// Returns whether libzmq has dropped the route to an accepted connection and has no unread input on its
/// socket. Only a send shows that a route is gone, so this sends a reject. A missing route alone proves
/// nothing, because libzmq drops the route before the connection's last records are read.
fn has_nothing_left(core: &mut Core, index: ConnectionIx) -> bool {
    let Some(connection) = core.table.get(index) else { return true };
    let socket = core.table.socket(connection.socket).map(|entry| entry.id);
    connection.is_accepted()
        && egress::send_now(core, index, &Record::Reject(RejectReason::NotAdmitted))
            == Err(SendRefused::NoRoute)
        && !socket.is_some_and(|socket| core.io.refresh(socket))
}

/// Returns when the last watermark of a connection may be taken, or `None` if the connection is not quiet.
///
/// In a pair, the transport of one lane can end while the transport of the other lane is still up. Then the
/// engine reads the lane that is still up for the time that an orderly close gives to the last records.
fn last_watermark_at(half_closed: &HalfClosed) -> Option<RealTime> {
    let after_quiet = half_closed.quiet_since?.plus(HALF_CLOSED_PAUSE);
    Some(if half_closed.remains.transport_is_lost {
        after_quiet
    } else {
        half_closed.since.plus(CLOSE_LINGER)
    })
}
