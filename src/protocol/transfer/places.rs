//! Returns a member's places under `requests_per_member_max`, and tells a host that waits for one. `requests/places.rs` explains
//! the limit.
//!
//! A place returns in four ways: the member answers its request, the request is withdrawn unsent, the member handles another while it is overdue, or the
//! connection ends. An ACK returns none, because a thread of a busy worker can answer probes.

use super::egress;
use crate::requests::RequestId;
use crate::requests::places::Places;
use crate::state::Core;
use crate::state::ids::ConnectionIx;
use crate::state::schedule::{DueReason, Need};
use crate::wire::{DeclineReason, Outcome};

/// Notes that a request was withdrawn unsent.
pub(crate) fn withdraw(core: &mut Core, index: ConnectionIx) {
    change(core, index, |_| true);
}

/// Notes that a request has taken an overdue place.
#[cold]
pub(crate) fn begin_trial(core: &mut Core, index: ConnectionIx) {
    let now = core.clock_now();
    change(core, index, |places| {
        places.begin_trial(now);
        false
    });
}

/// Notes that the host has given up a request that the member may be working on.
pub(crate) fn abandon(core: &mut Core, index: ConnectionIx, request: RequestId) {
    let now = core.clock_now();
    change(core, index, |places| {
        places.abandon(request.correlation(), now);
        false
    });
}

/// Notes a member's answer. Unless its request `was_pending`, that may be an abandoned one.
pub(crate) fn answer(
    core: &mut Core,
    index: ConnectionIx,
    correlation: u64,
    outcome: Outcome,
    was_pending: bool,
) {
    // The engine of a hung worker gives these two by itself.
    let was_handled = !matches!(
        outcome,
        Outcome::Failed(DeclineReason::CapacityExceeded | DeclineReason::DeadlineExceeded)
    );
    change(core, index, |places| {
        let has_freed = was_pending || places.answer(correlation);
        if was_handled && has_freed {
            places.note_handled();
        } else if was_pending {
            places.note_shed();
        }
        has_freed
    });
}

/// Returns when [`expire`] has work.
pub(crate) fn need(core: &Core) -> Need {
    Need::timer(DueReason::TimeOut, core.sending.abandoned.first().map(|(at, _)| at))
}

/// Lets the time of one member's places pass.
pub(crate) fn expire(core: &mut Core) {
    let now = core.watch.moment().now;
    if let Some(number) = core.sending.abandoned.pop_due(now) {
        let index = ConnectionIx::of_number(number);
        change(core, index, |places| places.expire(now));
        if let Some(member) = core.table.get(index) {
            core.topologies.get_mut(member.topology).note_relief(index);
        }
    }
}

/// Changes the places of a member, if it has a limit. `frees` returns whether it has freed any.
#[inline(never)]
fn change(core: &mut Core, index: ConnectionIx, frees: impl FnOnce(&mut Places) -> bool) {
    let Some(places) = core.table.get_mut(index).and_then(|it| it.calls.places.as_deref_mut()) else {
        return;
    };
    let has_freed = frees(places);
    match places.expires_at() {
        Some(at) => core.sending.abandoned.set(index.number(), at),
        None => core.sending.abandoned.remove(index.number()),
    }
    core.sending.places_freed += u64::from(has_freed);
    if has_freed && places.is_wanted {
        egress::emit_writable(core, index);
    }
}
