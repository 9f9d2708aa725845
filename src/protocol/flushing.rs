//! When the send queues are flushed: soon after a record was accepted, and again while they find no slot.

use std::time::Duration;

use super::fanout::publishing;
use super::lifecycle;
use super::session::output;
use crate::clock::{ClockTime, RealTime};
use crate::state::Core;

/// How long payload without a slot waits for the next try. Any other call on the lane's socket can consume the
/// wake-up for the free slot, so the engine uses a timer.
const STUCK_PAUSE: Duration = Duration::from_millis(1);
/// How long a control record without a slot waits for the next try. If no waiting payload has left for 50 ms, it
/// waits this long, too. The peer may read nothing for many seconds, so these tries are rarer.
const LONG_PAUSE: Duration = Duration::from_millis(50);

/// Flushes every queue that has got a record or credit since its last flush.
#[inline]
pub(crate) fn flush_open(core: &mut Core) {
    let mut at = 0;
    while let Some(&index) = core.sending.open.get(at) {
        at += 1;
        let Some(connection) = core.table.get_mut(index) else { continue };
        connection.listed.open = false;
        if connection.listed.stuck && connection.queue.is_stuck() && connection.queue.controls.is_empty() {
            // A refused send costs a copy of the whole pack. `flush_stuck` tries again, once for many calls.
            core.sending.is_starved = true;
            continue;
        }
        lifecycle::flush(core, index);
    }
    core.sending.open.clear();
    core.sending.is_deferred = false;
    output::flush_all(core);
    publishing::flush(core);
}

/// Returns whether [`flush_open`] has anything to do.
#[inline]
pub(crate) fn has_open(core: &Core) -> bool {
    !(core.sending.open.is_empty() && core.sending.batches.is_empty() && core.sessions.unflushed.is_empty())
        || core.io.has_unflushed()
}

/// Flushes the open queues if the last flush was at least `share_time_max` before `now`. The engine calls this
/// while it receives. Handlers send while a whole lane is served, and their first record must not wait until
/// the lane is done.
#[inline]
pub(crate) fn flush_in_time(core: &mut Core, now: RealTime) {
    if has_open(core) && now.since(core.sending.flushed_at) >= core.config.share_time_max {
        flush_open(core);
        core.sending.flushed_at = now;
    }
}

/// Tries once to flush each queue that found no slot before.
pub(crate) fn flush_stuck(core: &mut Core) {
    if core.sending.stuck.is_empty() {
        return;
    }
    core.sending.moved_at.get_or_insert(core.watch.moment().now);
    let mut stuck = std::mem::take(&mut core.sending.stuck);
    let mut refreshed = None;
    stuck.retain(|&id| {
        let Some(lane) = core.table.find(id).and_then(|each| Some(core.table.lane(each.lane)?.id)) else {
            return false;
        };
        // A send learns of free slots only now and then, and a query of the socket's events always does.
        if refreshed.replace(lane) != Some(lane) {
            core.io.refresh(lane);
        }
        lifecycle::flush(core, id.index());
        core.table.find_mut(id).is_some_and(|connection| {
            connection.listed.stuck = connection.queue.is_stuck();
            connection.listed.stuck
        })
    });
    stuck.append(&mut core.sending.stuck);
    core.sending.stuck = stuck;
}

/// Returns when to retry the queues that found no slot, in clock time.
pub(crate) fn retry_at(core: &Core) -> Option<ClockTime> {
    let (now, stuck) = (core.watch.moment().now, &core.sending.stuck);
    if stuck.is_empty() {
        return None;
    }
    let is_moving = core.sending.moved_at.is_none_or(|at| now.since(at) < LONG_PAUSE)
        && stuck.iter().filter_map(|&id| core.table.find(id)).any(|each| each.queue.has_payload());
    Some(now.plus(if is_moving { STUCK_PAUSE } else { LONG_PAUSE }))
}
