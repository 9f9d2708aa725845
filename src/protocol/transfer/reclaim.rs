//! Two periodic tasks that take back the memory of a past burst. Neither sets a timer unless there is something to take
//! back, so they do not wake an idle engine.
//!
//! * **Credit.** A grown window reserves part of the engine's window budget. If idle senders kept theirs, the windows
//!   of busy senders could not grow. So each pass over `sending.grown` sends a `reclaim` record to the idle senders,
//!   which answer with a `release`. While the budget is low, a sender counts as idle after 50 ms instead of 5 s.
//! * **Buffers.** The pools keep spare buffers for reuse. Those that were not needed for a whole interval are
//!   discarded, and then freed a few at a time, to keep the turn budget.

use std::time::Duration;

use super::egress;
use crate::collections::worklist::SCANNED_MAX;
use crate::flow::Control;
use crate::state::Core;
use crate::state::schedule::{DueReason, Need};

/// The time between two passes of either task. A shorter one wakes the host more often, and frees buffers that the next
/// burst needs again. A longer one keeps the memory longer.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a sender keeps credit that it does not use. With less, a sender of periodic bursts would spend several
/// round trips on regrowing its window each time. With more, idle senders would tie up more of the budget.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// The idle time, and the time between two passes for credit, while the window budget is low. With more, a newly busy
/// sender would wait longer for its window. With less, a short gap would cost a busy sender its window.
const IDLE_TIME_WHEN_LOW: Duration = Duration::from_millis(50);

/// Returns when [`ask_idle_senders`] has work.
pub(crate) fn need_of_credit(Core { sending, receiving, watch, .. }: &Core) -> Need {
    let interval = if receiving.budget.is_low() { IDLE_TIME_WHEN_LOW } else { INTERVAL };
    let at =
        if sending.grown.is_in_pass() { watch.moment().now } else { sending.reclaimed_at.plus(interval) };
    Need::timer(DueReason::Reclaim, (!sending.grown.is_empty()).then_some(at))
}

/// Takes one step of the pass over the grown windows, and asks the idle senders among them for their credit.
pub(crate) fn ask_idle_senders(core: &mut Core) {
    let now = core.watch.moment().now;
    let idle_time = if core.receiving.budget.is_low() { IDLE_TIME_WHEN_LOW } else { IDLE_TIME };
    if !core.sending.grown.is_in_pass() {
        core.sending.grown.begin_pass();
        core.sending.reclaimed_at = now;
    }
    for _ in 0..SCANNED_MAX {
        let Some(id) = core.sending.grown.pop() else { return };
        let Some(connection) = core.table.find_mut(id).filter(|each| !each.has_ended()) else { continue };
        if connection.window.is_reclaimable() && connection.window.begin_reclaim_if_idle(now, idle_time) {
            connection.queue.controls.insert(Control::Reclaim);
            egress::flush_soon(&mut core.sending, connection);
        }
        // A connection that leaves the list here is added again by a grant that makes its window reclaimable.
        connection.listed.grown = connection.window.is_reclaimable();
        if connection.listed.grown {
            core.sending.grown.push(id);
        }
    }
}

/// Returns when [`free_buffers`] has work.
pub(crate) fn need_of_buffers(core: &Core) -> Need {
    let has_excess =
        core.io.shared.has_excess() || core.receiving.records.as_ref().is_some_and(|it| it.has_excess());
    let next_trim = has_excess.then(|| core.sending.trimmed_at.plus(INTERVAL));
    Need::timer(DueReason::Reclaim, if is_freeing(core) { Some(core.watch.moment().now) } else { next_trim })
}

/// Returns whether discarded buffers wait to be freed.
fn is_freeing(Core { io, receiving, .. }: &Core) -> bool {
    io.shared.pool.has_discarded() || receiving.records.as_ref().is_some_and(|it| it.has_surplus())
}

/// Frees some discarded buffers. If there are none, first discards those that were not needed since the last trim.
pub(crate) fn free_buffers(core: &mut Core) {
    let begins = !is_freeing(core);
    let records = core.receiving.records.get_or_insert_default();
    if begins {
        core.sending.trimmed_at = core.watch.moment().now;
        core.io.shared.trim();
        records.trim();
    }
    core.io.pool().free_some();
    records.free_some();
}
