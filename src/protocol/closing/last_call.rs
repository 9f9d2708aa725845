//! Finds the last call of each peer in a drain, so that the host stops neither too early nor never.
//!
//! The host sends a *notice* that it leaves. The *earlier calls*, which a peer made before it saw the notice, may still
//! be in queues or in the network, and must be delivered. The engine keeps one [`LastCallWait`] per connection to find
//! their end:
//!
//! * A peer with credit answers the notice with the number of its last call, much as HTTP/2's GOAWAY names a last
//!   stream. If it answers 500 and the host has taken 480, the wait ends exactly 20 records later. If the answer or the
//!   calls stop coming for 15 s, the wait times out, and the drain is incomplete.
//! * A peer without credit cannot answer. Its wait lasts 2 s, and for as long as its calls come within [`QUIET`] of
//!   each other. The engine's stop need not sit that out: see [`is_awaited`]. A peer that ignores the notice is never
//!   quiet, so its wait also ends after 100,000 records, and the drain is then incomplete.
//!
//! Invariant: a time-out never discards a record that had arrived in time. An expired wait first reads up to a
//! watermark, and then lets the host take what was read. These are the stages of [`LastCallStage`].
//!
//! Both ends number a connection's messages, requests and replies in one sequence. `Ledger::read` counts those that
//! were read from the socket, and `Ledger::taken` those that were handled or discarded.
//!
//! The same wait serves the graceful close of a single connection, whose notice is a `closing` record.

use std::time::Duration;

use crate::clock::WatchTime;
use crate::flow::Control;
use crate::liveness::PEER_DEADLINE;
use crate::protocol::transfer::{confirmation, egress};
use crate::state::Core;
use crate::state::connection::{Connection, LastCallStage, LastCallWait, Notice, Side};
use crate::state::ends::Ends;
use crate::state::events::Unfinished;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::outcome::WaitEnd;
use crate::state::topology::Topologies;
use crate::wire::credit::RECORD_CHARGE;

/// A drain is done when its accepted work is finished and no new work has arrived for this time. So a request that has
/// crossed the notice gets a refusal, and not a broken connection. Less would not cover a long round trip, and more
/// would delay every drain.
pub(crate) const QUIET: Duration = Duration::from_millis(200);
/// How long, in watched time, earlier calls may take to begin or to continue, where [`timeout`] does not give the full
/// 15 s. With less, a hitch of the sender would end the wait. With more, a frozen peer would delay a graceful close
/// longer.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);
/// The most records beyond a full window that count as earlier calls, until a peer answers. A sender's queues and
/// kernel buffers hold fewer, unless its records are tiny. With more, a peer that ignores the notice would prolong the
/// drain.
const UNANSWERED_RECORDS_MAX: u64 = 100_000;
/// The most records beyond a full window that an answer may announce. The largest send queue holds fewer, so this
/// limits only a peer that lies.
const ANSWERED_RECORDS_MAX: u64 = 1 << 20;
/// How often a drain polls a wait whose end nothing announces. Less costs wake-ups, and more delays the stop.
pub(crate) const REVIEW_INTERVAL: Duration = Duration::from_millis(10);
/// Replaces [`REVIEW_INTERVAL`] while the host's pause holds back the peer's records, which can last long.
const PAUSED_REVIEW_INTERVAL: Duration = Duration::from_millis(50);

/// Begins to wait for the earlier calls of a peer.
pub(super) fn begin_wait(core: &mut Core, index: ConnectionIx, notice: Notice) {
    let now = core.watched_now();
    let Some(connection) = core.table.get_mut(index) else { return };
    // Nothing would take the wait of an ended connection off the list.
    if connection.calls.last_call.is_some() || connection.awaits_sweep() {
        return;
    }
    // A node knows the number of its calls to itself without an answer.
    let is_loopback = matches!(connection.side, Side::Loopback);
    let last = if is_loopback {
        connection.ledger.accepted
    } else {
        window_end(connection) + UNANSWERED_RECORDS_MAX
    };
    let until = now.plus(timeout(connection, notice));
    connection.calls.last_call = Some(Box::new(LastCallWait {
        notice,
        last,
        is_answered: is_loopback,
        until,
        review_at: until,
        progress: progress(connection),
        stage: LastCallStage::Waiting,
        is_held_back: false,
    }));
    core.ends.last_calls.insert(connection, until);
    core.ends.touch(connection);
}

/// Returns a number that grows as the peer's calls are handled. With credit, each fragment of a large record counts.
fn progress(connection: &Connection) -> u64 {
    if connection.has_credit() { connection.window.consumed() } else { connection.ledger.taken }
}

/// Returns the number of the last record that the peer's present credit can pay for.
fn window_end(connection: &Connection) -> u64 {
    connection.ledger.taken + connection.window.promised() / RECORD_CHARGE
}

/// The caller's side: queues the answer to a peer's notice. The number of the last call is filled in when the answer is
/// written.
pub(crate) fn answer(core: &mut Core, index: ConnectionIx, notice: Notice) {
    let Some(connection) = core.table.get_mut(index).filter(|each| each.has_credit()) else { return };
    connection.control.peer_revision = connection.control.peer_revision.max(notice.revision());
    connection.queue.controls.insert(Control::LastCall);
    egress::flush_soon(&mut core.sending, connection);
}

/// Handles the peer's answer. Only the first answer to the present notice counts: an answer to a notice that was taken
/// back is out of date, and further answers could prolong the wait for ever.
pub(crate) fn answered(connection: &mut Connection, revision: u64, records: u64) {
    let records_max = window_end(connection) + ANSWERED_RECORDS_MAX;
    let Some(wait) = &mut connection.calls.last_call else { return };
    if !wait.is_answered && revision >= wait.notice.revision() {
        wait.last = records.min(records_max);
        wait.is_answered = true;
        // If the connection ends before that record, the sweep reports the missing ones as lost.
        connection.ledger.promised = wait.last;
    }
}

/// Returns whether the record that is being handled was sent before its sender knew of the notice. A leaving node
/// refuses new calls to itself, so any such call is an earlier one.
pub(crate) fn is_earlier_call(connection: &Connection) -> bool {
    matches!(connection.side, Side::Loopback)
        || connection
            .calls
            .last_call
            .as_ref()
            .is_some_and(|last_call| connection.ledger.taken <= last_call.last)
}

/// Ends the wait for a peer if its calls have all arrived, or if it has used up its time or its records.
pub(super) fn review(core: &mut Core, index: ConnectionIx) {
    let now = core.watch.moment().watched;
    extend(core, index, now);
    let has_timed_out = advance_time_out(core, index, now);
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(wait) = &connection.calls.last_call else { return };
    let end = if connection.ledger.taken >= wait.last {
        // Without an answer, `last` is only a bound, and the peer is still sending.
        if wait.is_answered { WaitEnd::LastCallTaken } else { WaitEnd::LastCallAbandoned }
    } else if !has_timed_out {
        return schedule_review(&mut core.ends, connection, now);
    } else if must_name_last_call(&core.topologies, connection) {
        WaitEnd::LastCallAbandoned
    } else {
        // From a peer that owes no answer, silence is the normal end. For an ended connection, the sweep reports any
        // loss.
        WaitEnd::Quiet
    };
    let topology = connection.topology;
    core.ends.end_last_call(connection);
    core.end_wait_in(topology, end);
}

/// Sets the timer for the next review, unless it is still running. Incoming records cause reviews, too.
fn schedule_review(ends: &mut Ends, connection: &mut Connection, now: WatchTime) {
    let Some(wait) = connection.calls.last_call.as_mut().filter(|wait| wait.review_at <= now) else { return };
    let interval = if wait.is_held_back { PAUSED_REVIEW_INTERVAL } else { REVIEW_INTERVAL };
    let next = wait.until.max(now.plus(interval));
    let previous = std::mem::replace(&mut wait.review_at, next);
    ends.last_calls.remove(connection, previous);
    ends.last_calls.insert(connection, next);
}

/// Restarts the time-out if the peer's calls keep coming, or if the host has just ended a pause that held them back.
fn extend(core: &mut Core, index: ConnectionIx, now: WatchTime) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(notice) = connection.calls.last_call.as_ref().map(|wait| wait.notice) else { return };
    let full_timeout = timeout(connection, notice);
    let progress = progress(connection);
    let has_credit = connection.has_credit();
    // A pause holds calls back at the sender by withholding credit, or here in the rotation.
    let is_held_back = connection.listed.owed_credit
        || core.rotation.has_held(connection.account) && core.rotation.is_held_back(connection.account);
    let Some(wait) = &mut connection.calls.last_call else { return };
    let has_pause_ended = wait.is_held_back && !is_held_back;
    wait.is_held_back = is_held_back;
    let has_progressed = wait.progress != progress;
    let time = if has_pause_ended || has_progressed && (wait.is_answered || notice == Notice::Closing) {
        full_timeout
    } else if has_progressed && !has_credit {
        QUIET
    } else {
        // In a drain, a peer with credit has had 15 s, which covers a whole window ahead of its answer. Further calls
        // gain it no time. A close has only the short time-out, so there any progress must count.
        return;
    };
    wait.until = wait.until.max(now.plus(time));
    wait.progress = progress;
    wait.stage = LastCallStage::Waiting;
}

/// Takes an expired wait through its stages. Returns true once the host has got all that had arrived when the wait
/// expired.
fn advance_time_out(core: &mut Core, index: ConnectionIx, now: WatchTime) -> bool {
    let Core { table, rotation, loopback, io, .. } = core;
    let Some(connection) = table.get(index) else { return false };
    // While this host withholds credit, the peer's silence is not the peer's fault. Records that a pause holds here
    // need no such rule, because the last stage waits for them.
    if connection.listed.owed_credit {
        return false;
    }
    let socket = table.socket(connection.socket).map(|entry| entry.id);
    let Some(connection) = table.get_mut(index) else { return false };
    let account = connection.account;
    let has_credit = connection.has_credit();
    let Some(wait) = connection.calls.last_call.as_mut().filter(|wait| now >= wait.until) else {
        return false;
    };
    let held = rotation.held_entries(account) as u64;
    let ledger = &connection.ledger;

    if wait.stage == LastCallStage::Waiting {
        wait.stage = LastCallStage::Reading(rotation.watermark(account));
    }
    if let LastCallStage::Reading(watermark) = wait.stage {
        // Without credit, a large record is not fragmented, so it shows no progress until it is complete. Wait for that
        // one record. If its sender has died, a verdict ends the connection.
        let is_within_record = !has_credit
            && rotation.read_since(account, watermark).records == 0
            && socket.is_some_and(|id| io.is_within_record(id));
        if rotation.has_reached(account, watermark) && !is_within_record {
            // `read` covers all records of a held batch. `taken + held` also covers entries without a number, such as
            // control records.
            wait.stage = LastCallStage::Delivering { last: ledger.read.max(ledger.taken + held) };
        }
    }
    let LastCallStage::Delivering { last } = wait.stage else { return false };
    // `taken` never counts entries without a number, so an empty hold also ends the stage.
    let is_delivered = ledger.taken >= last || held == 0;
    is_delivered && loopback.calls(index) == 0
}

/// Returns whether the host has finished the calls that it has got or made, and its accepted sessions have closed. A
/// message is unfinished while the host has deferred confirming it to its sender.
pub(in crate::protocol) fn has_finished_calls(core: &Core) -> bool {
    core.unfinished() == Unfinished::default()
        && !core.sessions.has_accepted()
        && !core.loopback.has_work()
        && !core.topologies.iter().any(|(index, _)| confirmation::is_deferred_in(core, index))
}

/// Returns whether a topology still waits for earlier calls of any peer.
pub(super) fn awaits_any(core: &Core, topology: TopologyIx) -> bool {
    // A connection that the scan has not reached has had no notice, and has no wait yet.
    let are_all_notified = core.ends.scan.has_reached(core.topologies.get(topology).notices.scanned);
    let mut waiting = core.ends.last_calls.of(topology).filter_map(|id| core.table.find(id));
    !are_all_notified || waiting.any(|connection| is_awaited(core, connection))
}

/// Returns whether this connection's wait holds up a stop or a close. An open wait alone does not, or each idle peer
/// without credit would delay it by the whole time-out.
pub(super) fn is_awaited(core: &Core, connection: &Connection) -> bool {
    let Some(wait) = &connection.calls.last_call else { return false };
    // An answered wait that is still open has calls on their way.
    wait.is_answered
        || must_name_last_call(&core.topologies, connection)
        || has_unhandled_input(core, connection)
}

fn has_unhandled_input(core: &Core, connection: &Connection) -> bool {
    let socket = core.table.socket(connection.socket);
    core.rotation.has_held(connection.account)
        || !core.rotation.is_empty(connection.account)
        // This covers a large record that has partly arrived. Under credit, the peer's answer covers it.
        || !connection.has_credit() && socket.is_some_and(|socket| core.io.has_input_left(socket.id))
}

/// Returns the time-out of a wait. In a drain, a peer with credit gets as long as for the ACK of a probe, because its
/// answer may be behind a whole window of records, too.
fn timeout(connection: &Connection, notice: Notice) -> Duration {
    if connection.has_credit() && notice != Notice::Closing { PEER_DEADLINE } else { SHORT_TIMEOUT }
}

/// Returns whether only the peer's answer, and the calls up to it, can complete the wait. A half-closed connection is
/// not live: its peer cannot answer any more.
fn must_name_last_call(topologies: &Topologies, connection: &Connection) -> bool {
    is_caller(topologies, connection) && connection.is_live()
}

/// Returns whether a peer can answer a notice, and may have calls on their way. That holds for clients and mesh nodes.
/// A server counts only if it has sent a message before, so that a frozen server does not delay the stop of an ordinary
/// client.
pub(super) fn is_caller(topologies: &Topologies, connection: &Connection) -> bool {
    connection.has_credit()
        && (connection.is_accepted()
            || connection.ledger.dispositions.has_any()
            || topologies.get(connection.topology).is_mesh())
}
