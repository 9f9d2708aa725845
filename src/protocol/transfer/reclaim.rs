//! Takes back what a burst has left behind: the credit of senders that have fallen idle, and spare buffers.

use std::time::Duration;

use super::egress;
use crate::clock::ClockTime;
use crate::flow::Control;
use crate::state::Core;
use crate::state::Receiving;
use crate::state::connection::sending::Sending;

/// How often the engine looks, while there is anything to take back.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a sender keeps credit that it does not use. It needs some round trips to get it again.
const PATIENCE: Duration = Duration::from_secs(5);
/// Takes the place of both while the budget is short.
const PATIENCE_WHEN_SHORT: Duration = Duration::from_millis(50);

/// Asks idle senders for their credit, and frees idle buffers, if the time for that has come.
#[inline]
pub(crate) fn run(core: &mut Core, now: ClockTime) {
    if credit_due_at(&core.receiving, &core.sending).is_some_and(|at| at <= now) {
        ask_idle_senders(core, now);
    }
    if buffers_due_at(core).is_some_and(|at| at <= now) {
        core.sending.trimmed_at = now;
        core.sending.buffers.trim();
        core.sessions.buffers.trim();
        core.receiving.records.trim();
        core.io.trim();
    }
}

fn ask_idle_senders(core: &mut Core, now: ClockTime) {
    let patience = if core.receiving.budget.is_short() { PATIENCE_WHEN_SHORT } else { PATIENCE };
    let mut grown = std::mem::take(&mut core.sending.grown);
    grown.retain(|&id| {
        let Some(connection) = core.table.find_mut(id).filter(|each| !each.has_ended()) else { return false };
        if connection.window.is_reclaimable() && connection.window.reclaims(now, patience) {
            connection.queue.controls.insert(Control::Reclaim);
            egress::flush_soon(&mut core.sending, connection);
        }
        // The next grant lists it again.
        connection.listed.grown = connection.may_have_unused_credit();
        connection.listed.grown
    });
    (core.sending.grown, core.sending.reclaimed_at) = (grown, now);
}

/// Returns when [`run`] has work.
#[inline]
pub(crate) fn due_at(core: &Core) -> Option<ClockTime> {
    credit_due_at(&core.receiving, &core.sending).into_iter().chain(buffers_due_at(core)).min()
}

#[inline]
fn credit_due_at(receiving: &Receiving, sending: &Sending) -> Option<ClockTime> {
    let interval = || if receiving.budget.is_short() { PATIENCE_WHEN_SHORT } else { INTERVAL };
    (!sending.grown.is_empty()).then(|| sending.reclaimed_at.plus(interval()))
}

#[inline]
fn buffers_due_at(core: &Core) -> Option<ClockTime> {
    let has_excess = core.sending.buffers.has_excess()
        || core.sessions.buffers.has_excess()
        || core.receiving.records.has_excess()
        || core.io.has_excess();
    has_excess.then(|| core.sending.trimmed_at.plus(INTERVAL))
}
