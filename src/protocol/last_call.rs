//! Finds the last call of each peer in a drain. The host gives notice that it leaves, and the messages that a peer sent before
//! it knew of that are still delivered.
//!
//! * A peer with credit answers the notice with the number of its last call, which makes the end exact. If the answer or the
//!   calls stop coming for 15 s, the host gets what has arrived, and the drain is incomplete.
//! * A peer without credit cannot answer. It is read until it has been quiet for 200 ms. One that ignores the notice is never
//!   quiet, so the wait also ends after 100,000 records, and the drain is then incomplete.

use std::time::Duration;

use super::transfer::egress;
use crate::clock::WatchTime;
use crate::flow::Control;
use crate::liveness::PEER_DEADLINE;
use crate::state::Core;
use crate::state::connection::{Connection, LastCallStage, LastCallWait, Side};
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::topology::Topologies;
use crate::wire::credit::RECORD_CHARGE;

/// The revision that stands for a `closing` record, which no later update takes back.
pub(crate) const CLOSING: u64 = u64::MAX;
/// A drain is done when its accepted work is finished and no new work has arrived for this time. Peers may have sent
/// requests before they knew of the drain. These callers then get a refusal, and not a broken connection.
pub(crate) const QUIET: Duration = Duration::from_millis(200);
/// How long the earlier calls of a peer may take to begin or to go on, in watched time. In a drain, a peer with
/// credit has as long as for a probe, because its answer may wait behind a window of records, too.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The most records that count as sent before the notice, besides a full window, until a peer answers.
/// The queues and the kernel's buffers of a sender hold fewer, unless its records are tiny.
const UNANSWERED_RECORDS_MAX: u64 = 100_000;
/// The most records that an answer may announce, besides a full window. The largest send queue holds fewer.
const ANSWERED_RECORDS_MAX: u64 = 1 << 20;
/// How often a wait is reviewed when its time is over, and how often while a pause holds back the peer's records.
pub(crate) const REVIEW_INTERVAL: Duration = Duration::from_millis(10);
const PAUSED_REVIEW_INTERVAL: Duration = Duration::from_millis(50);

/// Begins to wait for the earlier calls of a peer.
pub(super) fn begin_wait(core: &mut Core, index: ConnectionIx, revision: u64) {
    let now = core.watched_now();
    // Nothing would take the wait of an ended connection off the list.
    let may_wait = |each: &&mut Connection| each.calls.last_call.is_none() && !each.awaits_sweep();
    let Some(connection) = core.table.get_mut(index).filter(may_wait) else { return };
    let is_own = matches!(connection.side, Side::Loopback);
    let last =
        if is_own { connection.ledger.accepted } else { window_end(connection) + UNANSWERED_RECORDS_MAX };
    let until = now.plus(timeout(connection.has_credit(), revision));
    connection.calls.last_call = Some(Box::new(LastCallWait {
        revision,
        last,
        is_answered: is_own,
        until,
        review_at: until,
        progress: progress(connection),
        ..LastCallWait::default()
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

/// Answers the notice of a peer.
pub(crate) fn answer(core: &mut Core, index: ConnectionIx, revision: u64) {
    let Some(connection) = core.table.get_mut(index).filter(|each| each.has_credit()) else { return };
    connection.control.peer_revision = connection.control.peer_revision.max(revision);
    connection.queue.controls.insert(Control::LastCall);
    egress::flush_soon(&mut core.sending, connection);
}

/// Handles the peer's answer. Only the first answer to the present notice counts.
pub(crate) fn answered(connection: &mut Connection, revision: u64, records: u64) {
    let most = window_end(connection) + ANSWERED_RECORDS_MAX;
    if let Some(last_call) =
        connection.calls.last_call.as_mut().filter(|it| !it.is_answered && revision >= it.revision)
    {
        (last_call.last, last_call.is_answered) = (records.min(most), true);
        connection.ledger.promised = last_call.last;
    }
}

/// Returns whether the record that is being handled was sent before its sender knew of the notice.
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
    let has_timed_out = time_out(core, index, now);
    let Some(connection) = core.table.get_mut(index) else { return };
    let must_answer = is_caller(&core.topologies, connection) && connection.is_live();
    let Some(wait) = &mut connection.calls.last_call else { return };
    let is_at_last = connection.ledger.taken >= wait.last;
    if is_at_last || has_timed_out {
        let is_cut = if is_at_last { !wait.is_answered } else { must_answer };
        let topology = connection.topology;
        core.ends.end_last_call(connection);
        if is_cut {
            core.note_loss(topology);
        }
    } else if wait.review_at <= now {
        let interval = if wait.is_held_back { PAUSED_REVIEW_INTERVAL } else { REVIEW_INTERVAL };
        let next = wait.until.max(now.plus(interval));
        let before = std::mem::replace(&mut wait.review_at, next);
        core.ends.last_calls.remove(connection, before);
        core.ends.last_calls.insert(connection, next);
    }
}

/// Gives a peer more time if its calls keep coming, or if a pause has just ended that kept them back.
fn extend(core: &mut Core, index: ConnectionIx, now: WatchTime) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let progress = progress(connection);
    let has_credit = connection.has_credit();
    let Some(wait) = &mut connection.calls.last_call else { return };
    let was_held_back = wait.is_held_back;
    wait.is_held_back = connection.listed.owed_credit
        || core.rotation.has_held(connection.account) && core.rotation.is_held_back(connection.account);
    let is_released = was_held_back && !wait.is_held_back;
    let has_gone_on = wait.progress != progress;
    let time = if is_released || has_gone_on && (wait.is_answered || wait.revision == CLOSING) {
        timeout(has_credit, wait.revision)
    } else if has_gone_on && !has_credit {
        QUIET
    } else {
        return;
    };
    wait.until = wait.until.max(now.plus(time));
    wait.progress = progress;
    wait.stage = LastCallStage::Waiting;
}

/// Takes a wait whose time is over through its stages. Returns whether the host has got all that had arrived by that time.
fn time_out(core: &mut Core, index: ConnectionIx, now: WatchTime) -> bool {
    let Core { table, rotation, loopback, io, .. } = core;
    let socket = table.get(index).and_then(|it| table.socket(it.socket)).map(|entry| entry.id);
    let Some(connection) = table.get_mut(index).filter(|it| !it.listed.owed_credit) else { return false };
    let account = connection.account;
    let has_credit = connection.has_credit();
    let Some(wait) = connection.calls.last_call.as_mut().filter(|it| now >= it.until) else { return false };
    let held = rotation.held_entries(account) as u64;
    let ledger = &connection.ledger;

    if wait.stage == LastCallStage::Waiting {
        wait.stage = LastCallStage::Reading(rotation.watermark(account));
    }
    if let LastCallStage::Reading(watermark) = wait.stage {
        // Without credit, a large record comes in one piece. Its sender is not quiet, and a verdict bounds the wait for it.
        let is_within_record = !has_credit
            && rotation.read_since(account, watermark).records == 0
            && socket.is_some_and(|id| io.is_within_record(id));
        if rotation.has_reached(account, watermark) && !is_within_record {
            wait.stage = LastCallStage::Delivering { last: ledger.read.max(ledger.taken + held) };
        }
    }
    let LastCallStage::Delivering { last } = wait.stage else { return false };
    (ledger.taken >= last || held == 0) && loopback.calls(index) == 0
}

/// Returns whether a topology still waits for earlier calls of any peer.
pub(super) fn awaits_any(core: &Core, topology: TopologyIx) -> bool {
    let mut waiting = core.ends.last_calls.of(topology).filter_map(|id| core.table.find(id));
    !core.ends.scan.has_reached(core.topologies.get(topology).notices.scanned)
        || waiting.any(|it| is_awaited(core, it))
}

/// Returns whether earlier calls are known to be on their way, or a peer with credit has not answered yet.
pub(super) fn is_awaited(core: &Core, connection: &Connection) -> bool {
    let Some(last_call) = &connection.calls.last_call else { return false };
    let socket = core.table.socket(connection.socket);
    last_call.is_answered
        || is_caller(&core.topologies, connection) && connection.is_live()
        || core.rotation.has_held(connection.account)
        || !core.rotation.is_empty(connection.account)
        || !connection.has_credit() && socket.is_some_and(|it| core.io.has_input_left(it.id))
}

fn timeout(has_credit: bool, revision: u64) -> Duration {
    if has_credit && revision != CLOSING { PEER_DEADLINE } else { TIMEOUT }
}

/// Returns whether a peer answers a notice, and may have calls on their way. A server counts only if it has sent a
/// message before, so that a frozen one delays no ordinary client.
pub(super) fn is_caller(topologies: &Topologies, connection: &Connection) -> bool {
    connection.has_credit()
        && (connection.is_accepted()
            || connection.ledger.dispositions.has_any()
            || topologies.get(connection.topology).is_mesh())
}
