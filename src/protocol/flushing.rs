//! When the send queues are flushed: soon after a record was accepted, and again while they find no slot. Under a strict
//! budget a flush writes only for one step, and the rest waits for further steps.

use std::time::Duration;

use super::fanout::publishing;
use super::lifecycle;
use super::session::output;
use crate::clock::ClockTime;
use crate::collections::worklist::SCANNED_MAX;
use crate::io::{Quota, VISIT_BYTES};
use crate::state::Core;
use crate::state::ids::ConnectionIx;
use crate::state::schedule::{DueReason, Need};
use crate::task::Task;

/// How long payload without a slot waits for the next try. Any other call on the socket can consume the
/// wake-up for the free slot, so the engine uses a timer.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);
/// How long a control record without a slot waits for the next try. If no waiting payload has left for 50 ms, it
/// waits this long, too. The peer may read nothing for many seconds, so these tries are rarer.
const SLOW_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Flushes the queues that have got a record or credit since the last flush.
#[inline]
pub(crate) fn flush_open(core: &mut Core) {
    core.sending.is_deferred = false;
    if has_open(core) {
        flush_new(core);
    }
}

pub(crate) fn flush_new(core: &mut Core) {
    let quota = core.io.shared.quota();
    while let Some(index) = core.io.shared.allows(quota).then(|| core.sending.open.pop_new()).flatten() {
        flush_listed(core, index);
    }
    core.sending.open.begin_pass();
    if !core.sessions.unflushed.is_empty() {
        output::flush_new(core, quota);
    }
    if !core.sending.batches.is_empty() || core.io.has_output() {
        publishing::send_batches(core);
        core.io.flush_new(quota);
    }
    // This saves the turn a visit to the task.
    if !has_waiting(core) {
        core.schedule.note(Task::Writes, Need::NONE, ClockTime::START);
    }
}

#[inline]
fn flush_listed(core: &mut Core, index: ConnectionIx) {
    core.io.shared.count_work(VISIT_BYTES);
    let Some(connection) = core.table.get_mut(index) else { return };
    connection.listed.open = false;
    if connection.listed.full && connection.queue.is_socket_full() && connection.queue.controls.is_empty() {
        // A refused send costs a copy of the whole batch. `retry_full` tries again, once for many calls.
        core.sending.is_blocked = true;
    } else {
        lifecycle::flush(core, index);
    }
}

/// Returns whether [`flush_open`] has anything to do.
#[inline]
pub(crate) fn has_open(core: &Core) -> bool {
    core.sending.open.has_new()
        || core.sessions.unflushed.has_new()
        || !core.sending.batches.is_empty()
        || core.io.has_new_output()
}

/// Returns whether [`flush_waiting`] has anything to do.
#[inline]
pub(crate) fn has_waiting(core: &Core) -> bool {
    !(core.sending.open.is_empty() && core.sending.batches.is_empty() && core.sessions.unflushed.is_empty())
        || core.io.has_output()
}

/// Flushes the queues that have waited longest. Connections, sessions and publishers take turns to go first.
pub(crate) fn flush_waiting(core: &mut Core) {
    const LISTS: [fn(&mut Core, Quota); 3] = [flush_connections, output::flush_old, flush_sockets];
    let quota = core.io.shared.quota();
    core.sending.is_deferred = false;
    core.sending.next_list = (core.sending.next_list + 1) % LISTS.len();
    for at in 0..LISTS.len() {
        LISTS[(core.sending.next_list + at) % LISTS.len()](core, quota);
    }
}

fn flush_connections(core: &mut Core, quota: Quota) {
    loop {
        core.sending.open.begin_pass();
        let Some(index) = core.io.shared.allows(quota).then(|| core.sending.open.pop()).flatten() else {
            return;
        };
        flush_listed(core, index);
    }
}

fn flush_sockets(core: &mut Core, quota: Quota) {
    publishing::send_batches(core);
    core.io.flush_old(quota);
}

/// Takes a step of a pass that tries each queue once that found no slot before.
pub(crate) fn retry_full(core: &mut Core) {
    if !core.sending.full.is_in_pass() {
        core.io.forget_new_room();
        core.sending.full.begin_pass();
    }
    core.sending.moved_at.get_or_insert(core.watch.moment().now);
    let (quota, mut refreshed) = (core.io.shared.quota(), None);
    while let Some(id) = core.io.shared.allows(quota).then(|| core.sending.full.pop()).flatten() {
        core.io.shared.count_work(VISIT_BYTES);
        let Some(socket) = core.table.find(id).and_then(|each| Some(core.table.socket(each.socket)?.id))
        else {
            continue;
        };
        // A send learns of free slots only now and then, and a query of the socket's events always does.
        if refreshed.replace(socket) != Some(socket) {
            core.io.refresh(socket);
        }
        if !(core.io.shared.is_strict() && core.io.is_full(socket)) {
            lifecycle::flush(core, id.index());
        }
        if let Some(connection) = core.table.find_mut(id) {
            connection.listed.full = connection.queue.is_socket_full();
            if connection.listed.full {
                core.sending.full.push(id);
            }
        }
    }
}

/// Begins such a pass, and takes its first step. Unless the budget is strict, that is the whole pass.
pub(crate) fn flush_full(core: &mut Core) {
    core.sending.full.begin_pass();
    if core.sending.full.is_in_pass() {
        retry_full(core);
    }
}

/// Returns when to retry the queues that found no slot.
pub(super) fn need_of_full(core: &Core) -> Need {
    let (now, full) = (core.watch.moment().now, &core.sending.full);
    if full.is_empty() {
        return Need::NONE;
    }
    let is_moving = core.sending.moved_at.is_none_or(|at| now.since(at) < SLOW_RETRY_INTERVAL)
        && full
            .iter()
            .take(SCANNED_MAX)
            .filter_map(|&id| core.table.find(id))
            .any(|each| each.queue.has_payload());
    let at = if core.io.has_new_room() {
        now
    } else {
        now.plus(if is_moving { RETRY_INTERVAL } else { SLOW_RETRY_INTERVAL })
    };
    Need::timer(DueReason::QueueFull, Some(at)).in_passes(true, full.is_in_pass())
}
