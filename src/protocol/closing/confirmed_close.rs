//! The confirmed close. If a socket closes while its peer's receive queue is full, libzmq discards what is still
//! in the peer's kernel. So a connection that this host ends in order stays until the peer has taken everything,
//! or its time is over.
//!
//! A peer with credit confirms by a grant. Any other peer gets the update that says `stopped`, and its own close
//! is the confirmation.

use crate::clock::ClockTime;
use crate::flow::Control;
use crate::io::CLOSE_LINGER;
use crate::protocol::lifecycle;
use crate::protocol::transfer::egress;
use crate::protocol::{deadlines, last_call};
use crate::state::Core;
use crate::state::connection::ending::ConfirmedClose;
use crate::state::connection::{Connection, Side};
use crate::state::ends::Ends;
use crate::state::events::Unanswered;
use crate::state::ids::ConnectionIx;
use crate::state::peer::LostReason;
use crate::state::schedule::{DueReason, ITEMS_PER_STEP, Need};
use crate::state::table::Table;
use crate::wire::HostState;
use crate::wire::Lane;

/// Ends a connection in order, by `until` at the latest. If nothing is on its way, it ends now.
///
/// With the reason `Retired`, the requests of both ends finish first. With any other, the topology has stopped.
pub(crate) fn begin(core: &mut Core, index: ConnectionIx, reason: LostReason, until: ClockTime) {
    let Some(connection) = core.table.get(index) else { return };
    let (earlier, is_retired) = (connection.confirmed_close().copied(), reason == LostReason::Retired);
    let has_peer = connection.peer.is_some() && !matches!(connection.side, Side::Loopback);
    // A retired connection that is half-closed may still bring the replies to its requests.
    let is_worth_waiting = connection.is_live() || is_retired && connection.may_deliver();
    if !has_peer || !is_worth_waiting {
        return finish(core, index, reason);
    }
    // A stop can overtake a retirement. It changes the reason, but never gives more time.
    let until = earlier.map_or(until, |earlier| earlier.until.min(until));
    let says_stopped = earlier.is_some_and(|earlier| earlier.says_stopped);
    set_pair_close(core, index, Some(ConfirmedClose { reason, until, says_stopped, is_announced: false }));
    if earlier.is_none() && is_settled(core, index, reason) {
        return finish(core, index, reason);
    }
    egress::emit_writable(core, index);
    announce(core, index);
    say_stopped_if_flushed(core, index);
}

/// Puts a retired connection back into use, unless its peer was told of the close. Returns whether it did.
pub(crate) fn take_back(core: &mut Core, index: ConnectionIx) -> bool {
    let may = core
        .table
        .get(index)
        .is_some_and(|each| each.is_live() && each.confirmed_close().is_some_and(|it| !it.is_announced));
    if may {
        set_pair_close(core, index, None);
    }
    may
}

/// Tells a peer with credit that the connection closes, as soon as no request of this host is pending. Until then the close
/// can be taken back, and the peer never learns of it.
fn announce(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index).filter(|each| each.has_credit()) else { return };
    let Some(&close) =
        connection.confirmed_close().filter(|it| !it.is_announced && !core.requests.has_any(index.number()))
    else {
        return;
    };
    if close.reason == LostReason::Retired && last_call::is_caller(&core.topologies, connection) {
        last_call::begin_wait(core, index, last_call::CLOSING);
    }
    set_pair_close(core, index, Some(ConfirmedClose { is_announced: true, ..close }));
    // With little time left, the payload cannot wait for grants.
    let is_hurried = close.until <= core.clock_now().plus(CLOSE_LINGER);
    for lane in core.table.pair(index) {
        if let Some(connection) = core.table.get_mut(lane).filter(|each| each.has_credit()) {
            if is_hurried {
                connection.queue.hurry();
            }
            lifecycle::send_control(core, lane, Control::Closing);
        }
    }
}

/// Returns whether [`review_next`] has a connection to review.
pub(crate) fn has_work(core: &Core, now: ClockTime) -> bool {
    let Ends { confirming, last_calls, touched, .. } = &core.ends;
    touched.is_in_pass()
        || !confirming.is_empty() && confirming.due(now).is_some()
        || !last_calls.is_empty() && last_calls.due(core.watch.moment().watched).is_some()
}

/// Reviews a connection that an orderly end waits for, and that has changed or whose time has come. Ends it if it is done,
/// or if its time is over at `now`.
pub(crate) fn review_next(core: &mut Core, now: ClockTime) {
    let Ends { confirming, last_calls, touched, .. } = &mut core.ends;
    let touched = touched.pop();
    let id = touched.or_else(|| confirming.due(now)).or_else(|| last_calls.due(core.watch.moment().watched));
    let Some((id, connection)) = id.and_then(|id| Some((id, core.table.find_mut(id)?))) else { return };
    // A connection that a timer has brought here may still be among the touched ones.
    connection.listed.touched &= touched.is_none();
    let index = core.table.application_lane_of(id.index());
    last_call::review(core, index);
    let open = core.table.get(index).filter(|each| each.may_deliver());
    let Some(&ConfirmedClose { reason, until, .. }) = open.and_then(Connection::confirmed_close) else {
        return;
    };
    // A stop ends its requests a few in each step. Once its time is over, the sweep ends the rest.
    if reason != LostReason::Retired && now < until && !end_requests(core, index, ITEMS_PER_STEP) {
        core.table.get_mut(index).into_iter().for_each(|connection| core.ends.touch(connection));
        return core.ends.touched.begin_pass();
    }
    announce(core, index);
    say_stopped_if_flushed(core, index);
    if now >= until || is_settled(core, index, reason) {
        finish(core, index, reason);
    }
}

/// Ends at most so many requests of a connection in each direction. Returns whether none is left.
pub(super) fn end_requests(core: &mut Core, index: ConnectionIx, requests_max: usize) -> bool {
    let why =
        if core.host.state == HostState::Stopped { Unanswered::Shutdown } else { Unanswered::RouteLost };
    deadlines::end_some(core, index, why, requests_max)
        && core.replies.forget_some(index.number(), requests_max.saturating_mul(ITEMS_PER_STEP))
}

/// Returns when [`review_next`] has work.
pub(crate) fn need(core: &Core) -> Need {
    let (Ends { confirming, last_calls, touched, .. }, moment) = (&core.ends, core.watch.moment());
    let closes = confirming.earliest().map(|at| (at, DueReason::Closing));
    let reviews = last_calls.earliest().map(|until| (moment.watches(until), DueReason::Watch));
    Need::due(closes.into_iter().chain(reviews).min())
        .or_work(!touched.is_empty())
        .rechecked_if(reviews.is_some())
}

pub(crate) fn step(core: &mut Core) {
    core.ends.touched.begin_pass();
    review_next(core, core.watch.moment().now);
}

/// Returns whether closing the transport now loses nothing.
fn is_settled(core: &Core, index: ConnectionIx, reason: LostReason) -> bool {
    let Some(connection) = core.table.get(index) else { return true };
    let is_retired = reason == LostReason::Retired;
    if !connection.is_live() {
        // A last grant or a last reply may still be readable. The half-close ends by itself.
        return !is_retired && !connection.has_credit();
    }
    let owes_notice = last_call::is_caller(&core.topologies, connection)
        && connection.confirmed_close().is_some_and(|it| !it.is_announced);
    let has_work = core.requests.has_any(index.number())
        || core.replies.has_any(index.number())
        || connection.awaits_confirmation()
        || last_call::is_awaited(core, connection)
        || owes_notice;
    let is_mesh = core.topologies.get(connection.topology).is_mesh();
    // Only messages are confirmed one by one. That a reply was read shows in the credit that has come back for it.
    let is_taken = |lane: &Connection| {
        let carries_replies = if is_mesh { lane.lane == Lane::Completion } else { lane.is_accepted() };
        !lane.queue.has_payload()
            && match (lane.queue.credit(), carries_replies) {
                (Some(credit), true) => credit.in_flight() == 0 && lane.ledger.delivery().pending == 0,
                (Some(_), false) => lane.ledger.delivery().pending == 0,
                // A completion lane has no probes, and a retired peer gets no notice that would make it close.
                (None, true) if is_retired => true,
                (None, _) => lane.ledger.is_acknowledged(),
            }
    };
    !(is_retired && has_work) && lanes(&core.table, index).all(is_taken)
}

/// Tells a peer without credit of the stop, behind the last record.
fn say_stopped_if_flushed(core: &mut Core, index: ConnectionIx) {
    if lanes(&core.table, index).all(|lane| !lane.has_credit() && !lane.queue.has_payload()) {
        if let Some(&close) = core.table.get(index).and_then(Connection::confirmed_close) {
            say_stopped(core, index, close.reason);
        }
    }
}

fn say_stopped(core: &mut Core, index: ConnectionIx, reason: LostReason) {
    let Some(connection) = core.table.get(index) else { return };
    let has_handshake = core.topologies.get(connection.topology).body.is_some();
    if reason == LostReason::Retired
        || !has_handshake
        || connection.confirmed_close().is_some_and(|it| it.says_stopped)
    {
        return;
    }
    if let Some(&close) = connection.confirmed_close() {
        set_pair_close(core, index, Some(ConfirmedClose { says_stopped: true, ..close }));
    }
    for lane in core.table.pair(index) {
        lifecycle::send_control(core, lane, Control::Update);
    }
}

fn finish(core: &mut Core, index: ConnectionIx, reason: LostReason) {
    for lane in core.table.pair(index) {
        egress::flush_before_end(core, lane);
    }
    say_stopped(core, index, reason);
    lifecycle::end_locally(core, index, reason);
}

/// Sets the close of both lanes of a pair, and keeps the list of deadlines.
fn set_pair_close(core: &mut Core, index: ConnectionIx, close: Option<ConfirmedClose>) {
    for lane in core.table.pair(index) {
        let Some(connection) = core.table.get_mut(lane) else { continue };
        let before = connection.confirmed_close().copied();
        lifecycle::set_close(connection, close);
        if lane != index {
            continue;
        }
        if let Some(before) = before {
            core.ends.confirming.remove(connection, before.until);
        }
        if let Some(close) = close.filter(|_| connection.may_deliver()) {
            core.ends.confirming.insert(connection, close.until);
            core.ends.touch(connection);
        }
    }
}

fn lanes(table: &Table, index: ConnectionIx) -> impl Iterator<Item = &Connection> {
    table.pair(index).filter_map(|lane| table.get(lane))
}
