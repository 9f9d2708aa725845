//! Half-closed connections: their transport has ended, or their peer has reported that it stops. The engine
//! still delivers their readable records, and then ends them.

use std::time::Duration;

use crate::clock::{ClockTime, RealTime};
use crate::io::{Inbound, SendRefused};
use crate::protocol::lifecycle::STANDING_LANE_PATIENCE;
use crate::protocol::transfer::egress;
use crate::protocol::{deadlines, lifecycle};
use crate::rotation::{Looked, Rotation};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::phase::{End, HalfClosed, Phase};
use crate::state::events::{HostEvent, Unanswered};
use crate::state::ids::ConnectionIx;
use crate::state::peer::LostReason;
use crate::wire::{HostState, PairLane, RejectReason};

/// How long a half-closed connection must deliver nothing before it ends, in real time. libzmq's I/O thread
/// reports the end before it hands over the last records. The kernel can preempt the thread between these two
/// steps. With four busy loops on two processors, a pause of 5 ms lost the last records in 16 of 160 runs of
/// one test. A pause of 25 ms lost none in 80 runs.
const HALF_CLOSED_PAUSE: Duration = Duration::from_millis(25);
/// The shortest time for which a half-closed lane is read while its transport is still up. This equals the
/// time that an orderly close gives to the last records.
const STANDING_LANE_QUIET: Duration = Duration::from_millis(200);

/// Ends the half-closed connections that have nothing more to deliver. The turn's poll came after `begun`.
///
/// A connection is quiet when a complete look at its lane has found no record of this connection. Any later
/// record of the connection ends the quiet. If the transport is lost, the connection must stay quiet for
/// [`HALF_CLOSED_PAUSE`]. If the transport is still up, [`STANDING_LANE_QUIET`] must have passed since the
/// half-close. Then the engine looks a last time, and ends the connection if it is still quiet. The engine
/// must poll between the wait and this look, because a slow host can use up the whole wait without a poll.
///
/// A connection ends at once if its own lane was read to its end. In two further cases it ends earlier. After [`STANDING_LANE_PATIENCE`], a connection whose transport
/// is still up ends even if records still arrive, because they could arrive for ever. A quiet accepted
/// connection whose transport is lost does not wait if libzmq has neither a route to the peer nor unread
/// input.
///
/// While a pause of the host holds back the connection's records, none of these rules applies. The connection
/// then ends after [`STANDING_LANE_PATIENCE`]. The engine still handles control records during a pause. Each
/// control record of this connection restarts that wait, unless a new run of the peer waits for the
/// connection to end. Once the connection has ended, the peer can connect again, even if the host is still
/// paused.
///
/// The held records of a peer with credit are always delivered, however long that takes.
pub(crate) fn finish_half_closed(core: &mut Core, begun: RealTime) {
    if core.ends.half_closed.is_empty() {
        return;
    }
    let (now, watched) = (core.clock.now(), core.watch.moment().watched);
    let mut half_closed = std::mem::take(&mut core.ends.half_closed);
    half_closed.retain(|&index| {
        if let Some(reason) = read_to_the_end(core, index) {
            finish(core, index, reason);
            return false;
        }
        report_backlog(core, index);
        let Some(connection) = core.table.get_mut(index) else { return false };
        let (account, transport_is_lost) = (connection.account, connection.transport_is_lost);
        if keeps_records(&core.rotation, connection) {
            return true;
        }
        let Some(half_closed) = connection.half_closed_mut() else { return false };
        let HalfClosed { reason, until, .. } = *half_closed;
        if core.rotation.is_held_back(account) {
            let until = *half_closed.held_back_until.get_or_insert(watched.plus(STANDING_LANE_PATIENCE));
            if watched >= until {
                lifecycle::end(core, index, End::Lost(reason));
            }
            return watched < until;
        }
        half_closed.held_back_until = None;
        let may_wait = transport_is_lost || watched < until;
        let has_held = core.rotation.has_held(account);
        let last_look_at = last_look_at(half_closed, transport_is_lost);
        if may_wait && last_look_at.is_some_and(|last| begun < last) {
            if !transport_is_lost || has_held || !has_nothing_left(core, index) {
                return true;
            }
        } else if let Some(Looked::Begun(mark)) = core.rotation.look(account, half_closed.look.take()) {
            half_closed.look = Some(mark);
            return true;
        } else if may_wait && (has_held || last_look_at.is_none()) {
            half_closed.quiet_since = (!has_held).then_some(now);
            return true;
        }
        finish(core, index, reason);
        false
    });
    core.ends.half_closed.append(&mut half_closed);
}

/// Returns why a half-closed connection has ended, if its own lane shows that every record has been delivered.
fn read_to_the_end(core: &Core, index: ConnectionIx) -> Option<LostReason> {
    let connection = core.table.get(index)?;
    let Phase::HalfClosed(HalfClosed { reason, .. }) = connection.phase() else { return None };
    let has_ended = core.io.has_ended(core.table.lane(connection.lane)?.id);
    (has_ended && !core.rotation.has_held(connection.account)).then_some(reason)
}

/// Tells the host of the end now, once, if the rotation has left records of this connection for later.
fn report_backlog(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index).filter(|it| it.pair_lane == PairLane::Application) else {
        return;
    };
    let Phase::HalfClosed(HalfClosed { reason, is_reported: false, .. }) = connection.phase() else { return };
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
    core.emit(event);
    if let Some(half_closed) = core.table.get_mut(index).and_then(Connection::half_closed_mut) {
        half_closed.is_reported = true;
    }
}

/// Returns whether the last rotation has left records of this lane for later.
pub(super) fn has_backlog(core: &Core, lane: &Connection) -> bool {
    // Without credit, records beyond a share stay in the socket.
    let is_being_read =
        || lane.last_received == Some(core.watch.moment().now) && core.rotation.is_capped(lane.account);
    core.rotation.has_held(lane.account)
        || core.rotation.is_held_back(lane.account)
        || !lane.has_credit() && is_being_read()
}

/// Returns whether records are held that the engine has promised to take. A half-closed connection gets no more
/// credit, so their number is bounded.
fn keeps_records(rotation: &Rotation<Inbound>, connection: &Connection) -> bool {
    connection.has_credit() && connection.may_deliver() && rotation.has_held(connection.account)
}

/// Marks this connection as over. If its partner on the other lane of the pair is half-closed and not over
/// yet, this connection waits for the partner. Otherwise both end now.
fn finish(core: &mut Core, index: ConnectionIx, reason: LostReason) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let (partner, has_brought_replies) = (connection.partner, connection.pair_lane == PairLane::Completion);
    if let Some(half_closed) = connection.half_closed_mut() {
        half_closed.is_over = true;
    }
    let partner = partner.and_then(|partner| core.table.get(partner));
    let waits_for =
        |partner: &Connection| matches!(partner.phase(), Phase::HalfClosed(other) if !other.is_over);
    if !partner.is_some_and(waits_for) {
        lifecycle::end(core, index, End::Lost(reason));
    } else if has_brought_replies {
        // No reply can come any more, however long the other lane's backlog takes.
        deadlines::end_all(core, core.table.application_lane_of(index), Unanswered::RouteLost);
    }
}

/// Returns whether libzmq has dropped the route to an accepted connection and has no unread input on its
/// lane. Only a send shows that a route is gone, so this sends a reject. A missing route alone proves
/// nothing, because libzmq drops the route before the connection's last records are read.
fn has_nothing_left(core: &mut Core, index: ConnectionIx) -> bool {
    let Some(connection) = core.table.get(index) else { return true };
    let lane = core.table.lane(connection.lane).map(|entry| entry.id);
    connection.route().is_some()
        && egress::send_reject(core, index, RejectReason::NotAdmitted) == Err(SendRefused::NoRoute)
        && !lane.is_some_and(|lane| core.io.refresh(lane))
}

/// Returns when the last look at a connection may begin, or `None` if the connection is not quiet.
///
/// In a pair, the transport of one lane can end while the transport of the other lane is still up. Then the
/// engine reads the lane that is still up for the time that an orderly close gives to the last records.
fn last_look_at(half_closed: &HalfClosed, transport_is_lost: bool) -> Option<RealTime> {
    let after_quiet = half_closed.quiet_since?.plus(HALF_CLOSED_PAUSE);
    Some(if transport_is_lost { after_quiet } else { half_closed.since.plus(STANDING_LANE_QUIET) })
}

/// Returns when the next turn must look at a half-closed connection, or `None` if there is none. A connection
/// that the host's pause holds back does not count.
pub(crate) fn look_at(core: &Core) -> Option<ClockTime> {
    let now = core.watch.moment().now;
    let again = now.plus(HALF_CLOSED_PAUSE);
    let next = |(connection, half_closed): (&Connection, HalfClosed)| {
        let last = last_look_at(&half_closed, connection.transport_is_lost).map(RealTime::as_clock);
        last.filter(|&last| last > now).map_or(again, |last| last.min(again))
    };
    half_closed(core, false).map(next).min()
}

/// Returns the time at which a turn is needed to end a half-closed connection that the host's pause holds
/// back. If there are several, returns the earliest time.
pub(crate) fn held_back_ends_at(core: &Core) -> Option<ClockTime> {
    let moment = core.watch.moment();
    let until = |half_closed: HalfClosed| {
        half_closed.held_back_until.unwrap_or(moment.watched.plus(STANDING_LANE_PATIENCE))
    };
    half_closed(core, true)
        .filter(|(connection, _)| !keeps_records(&core.rotation, connection))
        .map(|(_, half_closed)| moment.watches(until(half_closed)))
        .min()
}

/// Returns the half-closed connections whose records the host's pause holds back. If `is_held_back` is false,
/// returns the other half-closed connections.
fn half_closed(core: &Core, is_held_back: bool) -> impl Iterator<Item = (&Connection, HalfClosed)> {
    let connections = core.ends.half_closed.iter().filter_map(|&index| core.table.get(index));
    connections.filter_map(move |connection| match connection.phase() {
        Phase::HalfClosed(half_closed) if core.rotation.is_held_back(connection.account) == is_held_back => {
            Some((connection, half_closed))
        }
        _ => None,
    })
}
