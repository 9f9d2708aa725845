//! The two steps of a drain. A host gives notice that it leaves, and each peer with credit answers with the
//! number of its last call. Messages up to that call were sent in good faith, so they are still delivered. Of a
//! publisher, or a peer that does not answer, the host gets what has arrived when its time is over.

use std::time::Duration;

use super::transfer::egress;
use crate::flow::Control;
use crate::io::{FULL_BYTES, tcp::Stream};
use crate::liveness::PEER_DEADLINE;
use crate::rotation::Mark;
use crate::state::Core;
use crate::state::connection::{Connection, LastCallWait, Side};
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
/// The most records that count as sent before the notice: besides a full window until a peer answers, and behind a first
/// mark. The queues and the kernel's buffers of a sender hold fewer, unless its records are tiny.
const UNANSWERED_RECORDS_MAX: u64 = 100_000;
/// The most records that an answer may announce, besides a full window. The largest send queue holds fewer.
const ANSWERED_RECORDS_MAX: u64 = 1 << 20;
/// Another mark follows if so much was read since the last one that the socket may have been full meanwhile. A fast sender
/// looks the same, so their number is bounded.
const MARKS_MAX: u8 = 32;
/// How long a full socket gets to refill. Its sender may need a turn of its own for that.
const REFILL_TIME: Duration = Duration::from_millis(50);
/// How often a wait is reviewed when its time is over. In a pause, that is as rare as a refill.
const REVIEW_INTERVAL: Duration = Duration::from_millis(10);

/// Begins to wait for the earlier calls of a peer.
pub(super) fn begin_wait(core: &mut Core, index: ConnectionIx, revision: u64) {
    let now = core.watched_now();
    // Nothing would take the wait of an ended connection off the list.
    let may_wait = |each: &&mut Connection| each.calls.last_call.is_none() && !each.awaits_sweep();
    let Some(connection) = core.table.get_mut(index).filter(may_wait) else { return };
    let is_own = matches!(connection.side, Side::Loopback);
    let is_publisher = core.topologies.subscribing(connection.topology).is_some();
    let last = match (is_own, is_publisher) {
        (true, _) => connection.ledger.accepted,
        (_, true) => u64::MAX,
        _ => window_end(connection) + UNANSWERED_RECORDS_MAX,
    };
    let until = now.plus(if is_publisher { QUIET } else { timeout(connection.has_credit(), revision) });
    connection.calls.last_call = Some(Box::new(LastCallWait {
        revision,
        last,
        is_answered: is_own,
        until,
        review_at: until,
        consumed: connection.window.consumed(),
        ..LastCallWait::default()
    }));
    core.ends.last_calls.insert(connection, until);
    core.ends.touch(connection);
}

/// Does the same for a publisher that is dialled before a drain has been quiet for its time.
pub(super) fn join(core: &mut Core, index: ConnectionIx) {
    if core.host.leaving.is_some_and(|it| core.watch.moment().now < it.quiet_since.plus(QUIET)) {
        begin_wait(core, index, 0);
    }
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
    let Core { ends, table, rotation, watch, loopback, topologies, io, config, .. } = core;
    let stream = table.get(index).and_then(|it| io.stream(table.socket(it.socket)?.id.0));
    let (moment, Some(connection)) = (watch.moment(), table.get_mut(index)) else { return };
    let (consumed, has_credit) = (connection.window.consumed(), connection.has_credit());
    let Some(last_call) = &mut connection.calls.last_call else { return };
    let has_gone_on =
        (last_call.is_answered || last_call.revision == CLOSING) && last_call.consumed != consumed;
    // The peer gets its time again when a pause ends, because only then can the rest of its calls come.
    let is_held_back = connection.listed.owed_credit
        || rotation.has_held(connection.account) && rotation.is_held_back(connection.account);
    let is_released = std::mem::replace(&mut last_call.is_held_back, is_held_back) && !is_held_back;
    if has_gone_on || is_released {
        last_call.until = moment.watched.plus(timeout(has_credit, last_call.revision));
        (last_call.consumed, last_call.mark, last_call.marks, last_call.arrived) = (consumed, None, 0, None);
    }
    let (account, ledger) = (connection.account, &connection.ledger);
    let waiting = rotation.held_pieces(account) + connection.latest.as_ref().map_or(0, |it| it.len());
    let is_over = moment.watched >= last_call.until && !connection.listed.owed_credit;
    if is_over && last_call.arrived.is_none() && rotation.has_read(account, &mut last_call.mark) {
        let mut read = rotation.read_since(account, Mark::default());
        // Only a stream of the engine's own counts the bytes of an unfinished record.
        read.bytes = stream.map_or(read.bytes, Stream::position);
        let before = std::mem::replace(&mut last_call.read, read);
        let subscriber = topologies.subscribing(connection.topology);
        let queue = subscriber.map_or(config.queue_frames_max.into(), |it| it.frames_max);
        let records = read.records.wrapping_sub(before.records);
        let was_full = read.bytes >= before.bytes + stream.map_or(FULL_BYTES, Stream::full_bytes) as u64
            || io.queues_frames() && records >= queue.div_ceil(2);
        last_call.further = if last_call.marks == 0 { 0 } else { last_call.further + u64::from(records) };
        (last_call.mark, last_call.marks) = (None, last_call.marks + 1);
        if was_full && last_call.marks < MARKS_MAX && last_call.further < UNANSWERED_RECORDS_MAX {
            last_call.until = moment.watched.plus(REFILL_TIME);
        } else {
            last_call.arrived = Some(ledger.read.max(ledger.taken + waiting as u64));
        }
    }
    let is_handled = last_call.arrived.is_some_and(|arrived| ledger.taken >= arrived || waiting == 0);
    if ledger.taken >= last_call.last || is_over && is_handled && loopback.calls(index) == 0 {
        ends.end_last_call(connection);
    } else if last_call.review_at <= moment.watched {
        let interval = if is_held_back { REFILL_TIME } else { REVIEW_INTERVAL };
        let next = last_call.until.max(moment.watched.plus(interval));
        let before = std::mem::replace(&mut last_call.review_at, next);
        ends.last_calls.remove(connection, before);
        ends.last_calls.insert(connection, next);
    }
}

/// Returns whether a topology still waits for earlier calls of any peer, or for a ready publisher.
pub(super) fn awaits_any(core: &Core, topology: TopologyIx) -> bool {
    !core.ends.scan.has_reached(core.topologies.get(topology).notices.scanned)
        || core
            .ends
            .last_calls
            .of(topology)
            .filter_map(|id| core.table.find(id))
            .any(|it| it.source.is_some() || is_awaited(core, it))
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
