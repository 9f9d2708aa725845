//! The incremental scan that brings each connection up to date with its topology and its intent.
//!
//! A call such as `drain` or `unregister` can concern thousands of connections, which is too much work for one turn
//! budget. So the call changes only the topology or the intents, and starts this scan over the connection table.
//! [`follow`] compares a connection with the present state, so a second visit is harmless.
//!
//! The change still seems to take effect at once: [`update`] visits a connection out of order before one of its records
//! is handled.

use super::{confirmed_close, teardown};
use crate::collections::worklist::SCANNED_MAX;
use crate::liveness::PEER_DEADLINE;
use crate::protocol::closing::notices;
use crate::protocol::fanout::draining;
use crate::protocol::handshake::mesh;
use crate::protocol::lifecycle;
use crate::protocol::transfer::pressure;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::dial::intents::IntentPhase;
use crate::state::ends::Stopping;
use crate::state::host::Handlers;
use crate::state::ids::ConnectionIx;
use crate::state::peer::LostReason;
use crate::state::schedule::ITEMS_PER_STEP;

/// How many scan steps a call of the host takes itself under a strict budget. Each step can cost a system call, so more
/// would lengthen the call. With fewer, even a host with a handful of peers would tell some only in its next turn.
const STEPS_PER_CALL: usize = 4;

/// Takes one step of `Task::Scan`: updates the next outdated connection among at most `SCANNED_MAX` table slots.
pub(crate) fn step(core: &mut Core) {
    for _ in 0..SCANNED_MAX {
        let Some(index) = core.ends.scan.next() else { return };
        if follow(core, ConnectionIx::of_number(index), ITEMS_PER_STEP) {
            return;
        }
    }
}

/// Runs the scan that a call of the host has started: to its end, or for a few steps under a strict budget.
pub(crate) fn after_call(core: &mut Core) {
    if core.io.shared.is_strict() {
        for _ in 0..STEPS_PER_CALL {
            step(core);
        }
        return;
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
        // Skip an accepted connection that can bring the host no work, such as a fenced one. `stop` could free it while
        // its record is being handled.
        if core.table.get(lane).is_some_and(|it| it.may_bring_work() || it.intent().is_some()) {
            follow(core, lane, ITEMS_PER_STEP);
        }
    }
}

/// Brings one connection up to date, and ends at most `requests_max` of its requests if its topology has stopped.
/// Returns whether the connection was outdated.
fn follow(core: &mut Core, index: ConnectionIx, requests_max: usize) -> bool {
    pressure::follow(core, index);
    let Some(connection) = core.table.get(index) else { return false };
    if let Some(stopping) = core.ends.stopping(connection.topology) {
        return stop(core, index, stopping, requests_max);
    }
    let must_retire = is_newly_retired(core, connection);
    let may_open = core.host.handlers == Handlers::Prepared && connection.waits_for_host();
    let had_notices = notices::follow(core, index);
    let had_drain_change = draining::follow(core, index);
    if must_retire {
        retire_connection(core, index);
    } else if may_open {
        open(core, index);
    }
    had_notices || had_drain_change || must_retire || may_open
}

/// Returns whether the host has dropped the intent that this connection serves, and the close has not begun yet.
fn is_newly_retired(core: &Core, connection: &Connection) -> bool {
    let Some(intent) = connection.intent().map(|intent| core.table.intent(intent)) else { return false };
    intent.phase == IntentPhase::Retired
        && intent.connection == Some(connection.id.index())
        && connection.confirmed_close().is_none()
        && !connection.awaits_sweep()
}

/// Makes a connection ready that has only waited for this host to prepare its handlers.
fn open(core: &mut Core, index: ConnectionIx) {
    // Check again: `follow` may have sent an update since, and any send can show that the transport is lost.
    if !core.table.get(index).is_some_and(Connection::waits_for_host) {
        return;
    }
    if lifecycle::opened(core, index) {
        mesh::became_ready(core, index);
    }
}

/// Retires a connection: it takes no new calls, and its requests and queued records get `PEER_DEADLINE` to finish.
pub(crate) fn retire_connection(core: &mut Core, index: ConnectionIx) {
    confirmed_close::begin(core, index, LostReason::Retired, core.clock_now().plus(PEER_DEADLINE));
}

/// Visits a connection whose topology has stopped. The first scan begins its graceful close. When all closes are over
/// (`is_confirmed`), a second scan removes what is left at the listener. Returns whether there was work.
fn stop(core: &mut Core, index: ConnectionIx, stopping: Stopping, requests_max: usize) -> bool {
    let Some(connection) = core.table.get(index) else { return false };
    let Stopping { reason, until, .. } = stopping;
    let awaits_sweep = connection.awaits_sweep();
    if stopping.is_confirmed {
        // A connection that awaits the sweep must stay, or the host would not learn of its end.
        let is_left = connection.is_accepted() && !awaits_sweep;
        if is_left {
            teardown::remove_accepted(core, index);
        }
        return is_left;
    }
    // A close with another reason or a later deadline must begin again, with those of this stop.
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
