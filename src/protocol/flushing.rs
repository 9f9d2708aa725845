//! Decides which send queues are flushed next, for connections, sessions and publishers alike.
//!
//! A call does not write a small record at once, so that a burst can share one system call. It only lists its queue as
//! *open*. A queue then gets its flush in one of three ways:
//!
//! 1. [`flush_open`] serves the queues that were listed since the last flush. It runs where a burst ends, such as after
//!    a socket's records are handled, or when the host drops its outbox.
//! 2. Under a strict turn budget, a flush has a *quota* of about 64 KiB. The queues that it does not reach are
//!    *waiting*, and [`flush_waiting`] serves them in later steps, oldest first. Otherwise the quota has no limit.
//! 3. A connection whose socket has no room (no *slot*) is *full*. [`retry_full`] tries it in each turn. A timer
//!    ensures such a turn every millisecond while payload moves, and every 50 ms otherwise. A wake-up alone would not
//!    do, because any other call on a libzmq socket can consume it.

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

/// The time between retries of full sockets while payload is moving. A longer one leaves a fast link idle, and a
/// shorter one spends more turns on refused sends.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);
/// The time between retries if only control records wait, or if no payload has moved for this long. A peer may read
/// nothing for many seconds, so a shorter one wakes the host in vain. A longer one delays a probe that waits for a
/// slot.
const SLOW_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Flushes the queues that have got a record or credit since the last flush.
#[inline]
pub(crate) fn flush_open(core: &mut Core) {
    core.sending.is_deferred = false;
    if has_open(core) {
        flush_new(core);
    }
}

/// Flushes the newly listed queues, as far as one quota goes.
pub(crate) fn flush_new(core: &mut Core) {
    let quota = core.io.shared.quota();
    while core.io.shared.allows(quota) {
        let Some(index) = core.sending.open.pop_new() else { break };
        flush_listed(core, index);
    }
    // The remaining queues no longer count as new, and are left to `flush_waiting`.
    core.sending.open.begin_pass();
    if !core.sessions.unflushed.is_empty() {
        output::flush_new(core, quota);
    }
    if !core.sending.envelopes.is_empty() || core.io.has_output() {
        publishing::send_envelopes(core);
        core.io.flush_new(quota);
    }
    // Listing a queue has announced the task. Taking that back saves the scheduler a visit to it.
    if !has_waiting(core) {
        core.schedule.note(Task::Writes, Need::NONE, ClockTime::START);
    }
}

/// Flushes a connection that was taken from `sending.open`.
#[inline]
fn flush_listed(core: &mut Core, index: ConnectionIx) {
    // A visit counts against the quota even if it writes nothing, which bounds a step over many blocked queues.
    core.io.shared.count_work(VISIT_BYTES);
    let Some(connection) = core.table.get_mut(index) else { return };
    connection.listed.open = false;
    let awaits_retry = connection.listed.full && connection.queue.is_socket_full();
    if awaits_retry && connection.queue.controls.is_empty() {
        // A refused send costs a copy of the whole batch, so payload is left to `retry_full`, which tries once for many
        // calls. A control record is too urgent for that.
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
        || !core.sending.envelopes.is_empty()
        || core.io.has_new_output()
}

/// Returns whether [`flush_waiting`] has anything to do.
#[inline]
pub(crate) fn has_waiting(core: &Core) -> bool {
    !(core.sending.open.is_empty() && core.sending.envelopes.is_empty() && core.sessions.unflushed.is_empty())
        || core.io.has_output()
}

/// Flushes the queues that have waited longest. Connections, sessions and the transport's sockets share one quota, so
/// they go first in round-robin order, and none can starve the others.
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
        if !core.io.shared.allows(quota) {
            return;
        }
        let Some(index) = core.sending.open.pop() else { return };
        flush_listed(core, index);
    }
}

/// Sends the open batches of publishers, and the output that waits in the transport.
fn flush_sockets(core: &mut Core, quota: Quota) {
    publishing::send_envelopes(core);
    core.io.flush_old(quota);
}

/// Takes one step of the pass that retries each full connection once.
pub(crate) fn retry_full(core: &mut Core) {
    if !core.sending.full.is_in_pass() {
        core.io.forget_new_room();
        core.sending.full.begin_pass();
    }
    // Progress has cleared `moved_at`, and gets its time here.
    core.sending.moved_at.get_or_insert(core.watch.moment().now);
    let quota = core.io.shared.quota();
    let mut refreshed = None;
    while core.io.shared.allows(quota) {
        let Some(id) = core.sending.full.pop() else { break };
        core.io.shared.count_work(VISIT_BYTES);
        let Some(socket) = core.table.find(id).and_then(|each| Some(core.table.socket(each.socket)?.id))
        else {
            continue;
        };
        // A libzmq send learns of free slots only now and then, but a query of the socket's events always does.
        // Consecutive connections of one socket share that query.
        if refreshed != Some(socket) {
            refreshed = Some(socket);
            core.io.refresh(socket);
        }
        // A strict budget has no time for a write to a socket that is known to be full.
        let is_futile = core.io.shared.is_strict() && core.io.is_full(socket);
        if !is_futile {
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

/// Retries the full connections now, outside the scheduler. Under a strict budget, this takes only the first step.
pub(crate) fn flush_full(core: &mut Core) {
    core.sending.full.begin_pass();
    if core.sending.full.is_in_pass() {
        retry_full(core);
    }
}

/// Returns when to retry the queues that found no slot.
pub(super) fn need_of_full(core: &Core) -> Need {
    let now = core.watch.moment().now;
    let full = &core.sending.full;
    if full.is_empty() {
        return Need::NONE;
    }
    let has_moved_lately = core.sending.moved_at.is_none_or(|at| now.since(at) < SLOW_RETRY_INTERVAL);
    // This runs whenever a turn is planned, so it only samples a long list.
    let mut sample = full.iter().take(SCANNED_MAX).filter_map(|&id| core.table.find(id));
    let at = if core.io.has_new_room() {
        now
    } else if has_moved_lately && sample.any(|connection| connection.queue.has_payload()) {
        now.plus(RETRY_INTERVAL)
    } else {
        now.plus(SLOW_RETRY_INTERVAL)
    };
    Need::timer(DueReason::QueueFull, Some(at)).polling().in_pass_if(full.is_in_pass())
}
