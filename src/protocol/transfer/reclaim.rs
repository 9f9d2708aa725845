//! Takes back what a burst has left behind: the credit of senders that have fallen idle, and spare buffers.

use std::time::Duration;

use super::egress;
use crate::collections::worklist::SCANNED_MAX;
use crate::flow::Control;
use crate::state::Core;
use crate::state::schedule::{DueReason, Need};

/// How often the engine searches, while there is anything to take back.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a sender keeps credit that it does not use. It needs some round trips to get it again.
const IDLE_TIME: Duration = Duration::from_secs(5);
/// Takes the place of both while the budget is short.
const IDLE_TIME_WHEN_LOW: Duration = Duration::from_millis(50);

/// Returns when [`ask_idle_senders`] has work.
pub(crate) fn need_of_credit(Core { sending, receiving, watch, .. }: &Core) -> Need {
    let interval = if receiving.budget.is_low() { IDLE_TIME_WHEN_LOW } else { INTERVAL };
    let at =
        if sending.grown.is_in_pass() { watch.moment().now } else { sending.reclaimed_at.plus(interval) };
    Need::timer(DueReason::Reclaim, (!sending.grown.is_empty()).then_some(at))
}

/// Asks the next idle senders for their credit.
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
        // The next grant lists it again.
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
    let at = has_excess.then(|| core.sending.trimmed_at.plus(INTERVAL));
    Need::timer(DueReason::Reclaim, is_freeing(core).then(|| core.watch.moment().now).or(at))
}

fn is_freeing(Core { io, receiving, .. }: &Core) -> bool {
    io.shared.pool.has_discarded() || receiving.records.as_ref().is_some_and(|it| it.has_surplus())
}

/// Frees some of the buffers that are not needed.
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
