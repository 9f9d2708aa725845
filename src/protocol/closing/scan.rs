//! The scan over all connections. A call that concerns many of them changes only their topology or their intents. The scan
//! then brings each connection up to date, in steps. A connection whose record is handled first is not left behind.

use super::{confirmed_close, teardown};
use crate::collections::worklist::SCANNED_MAX;
use crate::liveness::PEER_DEADLINE;
use crate::protocol::fanout::draining;
use crate::protocol::handshake::mesh;
use crate::protocol::transfer::pressure;
use crate::protocol::{lifecycle, notices};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::dial::intents::IntentPhase;
use crate::state::ends::Stopping;
use crate::state::host::Handlers;
use crate::state::ids::ConnectionIx;
use crate::state::peer::LostReason;
use crate::state::schedule::ITEMS_PER_STEP;

/// Under a strict budget, a call takes so many steps of its scan.
const STEPS_PER_CALL: usize = 4;

/// Goes on to the next connection that is not up to date.
pub(crate) fn step(core: &mut Core) {
    for _ in 0..SCANNED_MAX {
        let Some(index) = core.ends.scan.next() else { return };
        if follow(core, ConnectionIx::of_number(index), ITEMS_PER_STEP) {
            return;
        }
    }
}

/// Ends a call of the host that has begun a scan: takes it to its end, or under a strict budget a few steps.
pub(crate) fn after_call(core: &mut Core) {
    if core.io.shared.is_strict() {
        return (0..STEPS_PER_CALL).for_each(|_| step(core));
    }
    while let Some(index) = core.ends.scan.next() {
        follow(core, ConnectionIx::of_number(index), usize::MAX);
    }
}

/// Begins to make the connections ready that have waited until this host had prepared its handlers. Only a turn may do
/// this, because the deadline and the first probe of a connection start at the turn's time.
#[inline]
pub(crate) fn open_prepared(core: &mut Core) {
    if core.host.handlers == Handlers::JustPrepared {
        core.host.handlers = Handlers::Prepared;
        core.ends.scan.begin(core.table.end());
    }
}

/// Brings a connection and its partner up to date before one of its records is handled.
#[inline]
pub(crate) fn update(core: &mut Core, index: ConnectionIx) {
    if core.ends.scan.is_under_way() {
        follow_pair(core, index);
    }
}

#[cold]
fn follow_pair(core: &mut Core, index: ConnectionIx) {
    for lane in core.table.pair(index) {
        if core.table.get(lane).is_some_and(|it| it.may_bring_work() || it.intent().is_some()) {
            follow(core, lane, ITEMS_PER_STEP);
        }
    }
}

/// Brings one connection up to date. Returns whether it was not.
fn follow(core: &mut Core, index: ConnectionIx, requests_max: usize) -> bool {
    pressure::follow(core, index);
    let Some(connection) = core.table.get(index) else { return false };
    if let Some(stopping) = core.ends.stopping(connection.topology) {
        return stop(core, index, stopping, requests_max);
    }
    let is_retired = connection
        .intent()
        .map(|intent| core.table.intent(intent))
        .is_some_and(|intent| intent.phase == IntentPhase::Retired && intent.connection == Some(index))
        && connection.confirmed_close().is_none()
        && !connection.awaits_sweep();
    let opens = core.host.handlers == Handlers::Prepared && connection.waits_for_host();
    let has_changed = notices::follow(core, index) | draining::follow(core, index);
    // That may have sent an update and lost the transport, so the connection is looked up again.
    if is_retired {
        let_finish(core, index);
    } else if opens
        && core.table.get(index).is_some_and(Connection::waits_for_host)
        && lifecycle::opened(core, index)
    {
        mesh::became_ready(core, index);
    }
    has_changed || is_retired || opens
}

/// Ends new calls on a connection. Its pending requests and queued records get time to finish.
pub(crate) fn let_finish(core: &mut Core, index: ConnectionIx) {
    confirmed_close::begin(core, index, LostReason::Retired, core.clock_now().plus(PEER_DEADLINE));
}

/// Begins to close a connection of a topology that has stopped, or removes it if its listener is about to close.
fn stop(core: &mut Core, index: ConnectionIx, stopping: Stopping, requests_max: usize) -> bool {
    let Some(connection) = core.table.get(index) else { return false };
    let (awaits_sweep, Stopping { reason, until, .. }) = (connection.awaits_sweep(), stopping);
    if stopping.is_confirmed {
        let is_left = connection.is_accepted() && !awaits_sweep;
        if is_left {
            teardown::remove_accepted(core, index);
        }
        return is_left;
    }
    let has_begun =
        connection.confirmed_close().is_some_and(|close| close.reason == reason && close.until <= until);
    let closes_with_partner = core.table.application_lane_of(index) != index;
    if has_begun || connection.is_fenced() || closes_with_partner {
        return false;
    }
    confirmed_close::end_requests(core, index, requests_max);
    if !awaits_sweep {
        confirmed_close::begin(core, index, reason, until);
    }
    true
}
