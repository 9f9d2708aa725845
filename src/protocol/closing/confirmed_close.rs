//! The graceful close of a connection: a lingering close, which the peer confirms.
//!
//! A record that was written is not safe yet. If a socket closes while its peer's receive queue is full, libzmq
//! discards what is still in the peer's kernel. So the connection takes no new calls, but stays open until the peer has
//! read everything, or until a deadline. [`progress`] lists what a close can wait for.
//!
//! The `LostReason` tells two kinds of close apart:
//!
//! * **Retirement** (`Retired`): the host has removed a dialled peer from its list, and keeps running. The requests of
//!   both ends finish first. Until the peer is told, the close can be [taken back](take_back).
//! * **Stop** (any other reason): the topology has stopped, so its requests are ended without an answer.
//!
//! The confirmation depends on the peer:
//!
//! * A peer with credit (flow control) gets a `closing` record, and confirms by a grant.
//! * A peer without credit confirms by the ACK of a probe that followed our last record. In a stop it also gets an
//!   update that says `stopped`, which makes it close. Either the ACK or that close is enough.
//!
//! Closes are not polled. A connection is reviewed at its deadline, and when `Ends::touch` reports that something has
//! happened on it. The same reviews drive the waits of `last_call`. For a mesh pair, `index` is the application lane.

use crate::clock::ClockTime;
use crate::flow::Control;
use crate::io::CLOSE_LINGER;
use crate::protocol::closing::last_call;
use crate::protocol::deadlines;
use crate::protocol::lifecycle;
use crate::protocol::shedding;
use crate::protocol::transfer::egress;
use crate::protocol::watching;
use crate::state::Core;
use crate::state::connection::ending::ConfirmedClose;
use crate::state::connection::{Connection, Notice, Side};
use crate::state::ends::Ends;
use crate::state::events::Unanswered;
use crate::state::ids::ConnectionIx;
use crate::state::peer::LostReason;
use crate::state::schedule::{DueReason, ITEMS_PER_STEP, Need};
use crate::state::table::Table;
use crate::wire::HostState;
use crate::wire::Lane;

/// What a confirmed close is waiting for. Each review derives it from the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// A retired connection has unfinished calls, in either direction.
    FinishingCalls,
    /// Some of our records are still queued, or not known to be read.
    AwaitingConfirmation,
    /// The connection is half-closed, and a last grant or reply may be among its unread records. `half_close` ends the
    /// connection after them.
    ReadingLastRecords,
    /// Nothing more can be saved by waiting.
    Settled,
}

/// Begins to close a connection gracefully. It ends at `until` at the latest, and now if nothing is in flight.
pub(crate) fn begin(core: &mut Core, index: ConnectionIx, reason: LostReason, until: ClockTime) {
    let Some(connection) = core.table.get(index) else { return };
    let earlier = connection.confirmed_close().copied();
    let is_retired = reason == LostReason::Retired;
    let has_peer = connection.peer.is_some() && !matches!(connection.side, Side::Loopback);
    // A retired connection that is half-closed may still bring the replies to its requests. A stop needs no replies,
    // and begins no wait for a grant that may be unread: the messages concerned count as unconfirmed.
    let is_worth_waiting = connection.is_live() || is_retired && connection.may_deliver();
    if !has_peer || !is_worth_waiting {
        return finish(core, index, reason);
    }
    // A stop can overtake a retirement. It changes the reason, but never gives more time.
    let until = earlier.map_or(until, |earlier| earlier.until.min(until));
    let says_stopped = earlier.is_some_and(|earlier| earlier.says_stopped);
    // `stopped` is said only once. But `announce` runs again, because a shorter deadline can make the close hurried.
    set_pair_close(core, index, Some(ConfirmedClose { reason, until, says_stopped, is_announced: false }));
    // A shortcut for an idle connection, whose peer then gets no `closing`. A close that was under way already ends in
    // the ordinary way, in the review that `set_pair_close` has requested.
    if earlier.is_none() && progress(core, index, reason) == Progress::Settled {
        return finish(core, index, reason);
    }
    // A host that waits for room must learn that this connection takes no more calls.
    egress::emit_writable(core, index);
    announce(core, index);
    say_stopped_if_flushed(core, index);
}

/// Puts a retired connection back into use, unless its peer was told of the close. Returns whether it did. The close
/// cannot be a stop, because the host can change the peer list only of a running topology.
pub(crate) fn take_back(core: &mut Core, index: ConnectionIx) -> bool {
    let Some(connection) = core.table.get(index) else { return false };
    let is_reversible =
        connection.is_live() && connection.confirmed_close().is_some_and(|close| !close.is_announced);
    if is_reversible {
        set_pair_close(core, index, None);
    }
    is_reversible
}

/// Sends `closing` to a peer with credit, as soon as no request of this host is pending. Until then a retirement can be
/// taken back, and the peer never learns of it. A stop ends its requests itself, so it waits only for those steps.
fn announce(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index).filter(|each| each.has_credit()) else { return };
    let Some(&close) = connection.confirmed_close() else { return };
    if close.is_announced || core.requests.has_any(index.number()) {
        return;
    }
    // Calls of the peer may cross our `closing`. A host that keeps running must still handle them.
    if close.reason == LostReason::Retired && last_call::is_caller(&core.topologies, connection) {
        last_call::begin_wait(core, index, Notice::Closing);
    }
    set_pair_close(core, index, Some(ConfirmedClose { is_announced: true, ..close }));
    // `closing` entitles us to exceed the credit, but the queue does so only after `announce_closing`. A close with no
    // more time than `Engine::stop` gives cannot wait for grants, and a drop does not wait for the peer's handler. Any other
    // keeps to its credit until `finish`.
    let is_hurried = core.host.is_dropped || close.until <= core.clock_now().plus(CLOSE_LINGER);
    for lane in core.table.pair(index) {
        if let Some(connection) = core.table.get_mut(lane).filter(|each| each.has_credit()) {
            if is_hurried {
                connection.queue.announce_closing();
            }
            lifecycle::send_control(core, lane, Control::Closing);
        }
    }
}

/// Returns whether [`review_next`] has a connection to review, for the steps of a shutdown in `host_state`. Connections
/// that were touched after the current pass began do not count. They do in [`need`], because [`step`] begins a pass.
pub(crate) fn has_work(core: &Core, now: ClockTime) -> bool {
    let Ends { confirming, last_calls, touched, .. } = &core.ends;
    touched.is_in_pass()
        || !confirming.is_empty() && confirming.due(now).is_some()
        || !last_calls.is_empty() && last_calls.due(core.watch.moment().watched).is_some()
}

/// Reviews one connection that was touched or whose timer is due: first the wait for its peer's last calls, then its
/// confirmed close. Ends the connection if the close is settled, or if its deadline has passed at `now`.
pub(crate) fn review_next(core: &mut Core, now: ClockTime) {
    let Some(index) = next_to_review(core, now) else { return };
    last_call::review(core, index);
    let Some(connection) = core.table.get(index).filter(|connection| connection.may_deliver()) else {
        return;
    };
    let Some(&ConfirmedClose { reason, until, .. }) = connection.confirmed_close() else { return };
    let is_overdue = now >= until;
    // A stop ends a few requests in each step, to keep the turn budget. After the deadline, the sweep ends the rest.
    if reason != LostReason::Retired && !is_overdue {
        let has_ended_all = end_requests(core, index, ITEMS_PER_STEP);
        if !has_ended_all {
            return review_again(core, index);
        }
    }
    announce(core, index);
    say_stopped_if_flushed(core, index);
    if is_overdue || progress(core, index, reason) == Progress::Settled {
        finish(core, index, reason);
    }
}

/// Takes the next touched connection, or else finds one whose timer is due. Returns its application lane.
fn next_to_review(core: &mut Core, now: ClockTime) -> Option<ConnectionIx> {
    let Ends { confirming, last_calls, touched, .. } = &mut core.ends;
    let popped = touched.pop();
    let id =
        popped.or_else(|| confirming.due(now)).or_else(|| last_calls.due(core.watch.moment().watched))?;
    let connection = core.table.find_mut(id)?;
    // A connection that a timer has brought here may still be on the list, and must then keep its flag.
    if popped.is_some() {
        connection.listed.touched = false;
    }
    Some(core.table.application_lane_of(id.index()))
}

/// Queues another review in the current pass over the touched connections, so that [`has_work`] stays true.
fn review_again(core: &mut Core, index: ConnectionIx) {
    if let Some(connection) = core.table.get_mut(index) {
        core.ends.touch(connection);
    }
    core.ends.touched.begin_pass();
}

/// Ends up to `requests_max` of this host's requests on a connection. Once those are gone, forgets the peer's open
/// requests, in larger numbers because they cause no events. Returns whether no request of either kind is left.
pub(super) fn end_requests(core: &mut Core, index: ConnectionIx, requests_max: usize) -> bool {
    let why =
        if core.host.state == HostState::Stopped { Unanswered::Shutdown } else { Unanswered::RouteLost };
    if !deadlines::end_some(core, index, why, requests_max) {
        return false;
    }
    let most = requests_max.saturating_mul(ITEMS_PER_STEP);
    if let Some(asked) = core.replies.forget_some(index.number(), most) {
        shedding::note_end(core, index, &asked, true);
    }
    let are_all_gone = !core.replies.has_any(index.number());
    if are_all_gone {
        watching::lose_peer(core, index);
    }
    are_all_gone
}

/// Returns when [`review_next`] has work.
pub(crate) fn need(core: &Core) -> Need {
    let Ends { confirming, last_calls, touched, .. } = &core.ends;
    let moment = core.watch.moment();
    let closes = confirming.earliest().map(|at| (at, DueReason::Closing));
    let last_call_timer = last_calls.earliest().map(|until| (moment.watches(until), DueReason::Watch));
    // Last calls are timed in watched time, whose relation to clock time can change with each turn. Hence the recheck.
    Need::due(closes.into_iter().chain(last_call_timer).min())
        .or_work(!touched.is_empty())
        .rechecked_if(last_call_timer.is_some())
}

/// Takes one step of `Task::Closes`.
pub(crate) fn step(core: &mut Core) {
    core.ends.touched.begin_pass();
    review_next(core, core.watch.moment().now);
}

/// Returns what the close of a connection is waiting for.
fn progress(core: &Core, index: ConnectionIx, reason: LostReason) -> Progress {
    let Some(connection) = core.table.get(index) else { return Progress::Settled };
    let is_retired = reason == LostReason::Retired;
    if !connection.is_live() {
        let expects_reply_or_grant = is_retired || connection.has_credit();
        return if expects_reply_or_grant { Progress::ReadingLastRecords } else { Progress::Settled };
    }
    if is_retired && has_unfinished_calls(core, connection) {
        Progress::FinishingCalls
    } else if lanes(&core.table, index).all(|lane| is_output_confirmed(core, lane, reason)) {
        Progress::Settled
    } else {
        Progress::AwaitingConfirmation
    }
}

/// Returns whether a request in either direction lacks its reply, the host has put off confirming a message of the
/// peer, or the peer may have calls in flight.
fn has_unfinished_calls(core: &Core, connection: &Connection) -> bool {
    let owner = connection.id.index().number();
    // A caller is a peer with credit that may send us calls. The wait for its last ones begins only in `announce`.
    let may_keep_calling = last_call::is_caller(&core.topologies, connection)
        && connection.confirmed_close().is_some_and(|close| !close.is_announced);
    core.requests.has_any(owner)
        || core.replies.has_any(owner)
        || connection.awaits_confirmation()
        || last_call::is_awaited(core, connection)
        || may_keep_calling
}

/// Returns whether the peer has read all our messages and replies on one lane, as far as it can confirm that.
fn is_output_confirmed(core: &Core, lane: &Connection, reason: LostReason) -> bool {
    if lane.queue.has_payload() {
        return false;
    }
    let is_mesh = core.topologies.get(lane.topology).is_mesh();
    let carries_replies = if is_mesh { lane.lane == Lane::Completion } else { lane.is_accepted() };
    match lane.queue.credit() {
        Some(credit) => {
            // Only messages are confirmed one by one. A reply is known to be read when its credit has come back.
            let are_replies_read = !carries_replies || credit.in_flight() == 0;
            are_replies_read && lane.ledger.delivery().pending == 0
        }
        // Only dialled connections retire, so this is a completion lane. No confirmation would ever come: that lane has
        // no probes, and a retired peer gets no notice that would make it close.
        None if carries_replies && reason == LostReason::Retired => true,
        None => lane.ledger.is_acknowledged(),
    }
}

/// Tells a peer without credit of the stop, once no payload is queued. An earlier update would overtake that payload,
/// and the peer drops every record behind the update that says `stopped`.
fn say_stopped_if_flushed(core: &mut Core, index: ConnectionIx) {
    if lanes(&core.table, index).all(|lane| !lane.has_credit() && !lane.queue.has_payload())
        && let Some(&close) = core.table.get(index).and_then(Connection::confirmed_close)
    {
        say_stopped(core, index, close.reason);
    }
}

/// Sends the update that says `stopped` on each lane, once. During a close, `egress` holds that update back until
/// `says_stopped` is set.
fn say_stopped(core: &mut Core, index: ConnectionIx, reason: LostReason) {
    let Some(connection) = core.table.get(index) else { return };
    let has_handshake = core.topologies.get(connection.topology).body.is_some();
    let has_said_so = connection.confirmed_close().is_some_and(|close| close.says_stopped);
    // A host that retires a peer has not stopped. Fanout has no handshake, and so no updates.
    if reason == LostReason::Retired || !has_handshake || has_said_so {
        return;
    }
    if let Some(&close) = connection.confirmed_close() {
        set_pair_close(core, index, Some(ConfirmedClose { says_stopped: true, ..close }));
    }
    for lane in core.table.pair(index) {
        lifecycle::send_control(core, lane, Control::Update);
    }
}

/// Ends the connection now, after a last attempt to send its queued payload and then the notice of the stop.
fn finish(core: &mut Core, index: ConnectionIx, reason: LostReason) {
    for lane in core.table.pair(index) {
        egress::flush_before_end(core, lane);
    }
    say_stopped(core, index, reason);
    lifecycle::end_locally(core, index, reason);
}

/// Sets or clears the close on both lanes of a pair. Keeps `Ends::confirming` in line, which lists the deadline under
/// the application lane, and requests a review.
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
        let Some(close) = close else { continue };
        // Nothing would remove the deadline of a connection that already waits for the sweep.
        if connection.may_deliver() {
            core.ends.confirming.insert(connection, close.until);
            core.ends.touch(connection);
        }
    }
}

fn lanes(table: &Table, index: ConnectionIx) -> impl Iterator<Item = &Connection> {
    table.pair(index).filter_map(|lane| table.get(lane))
}
