//! Propagates a change of a topology's state or weights to its connections, lazily.
//!
//! Updating thousands of peers within one call would break the turn budget. So a change only increments a version
//! counter, `Notices::count`, and starts `closing::scan`. Each connection stores the last version that it has applied.
//! It [follows](follow) when the scan reaches it, or sooner if it is about to carry a record. So no record is sent or
//! handled under an outdated state.
//!
//! Changes coalesce: a connection at version 4 whose topology has reached 7 sends one update, with the newest state.

use super::last_call;
use crate::flow::Control;
use crate::protocol::lifecycle;
use crate::protocol::transfer::egress;
use crate::state::Core;
use crate::state::connection::Notice;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::wire::Lane;

/// Notes a change that each connection must follow, and of which each peer gets an update record.
pub(crate) fn announce(core: &mut Core, topology: TopologyIx) {
    note_local_change(core, topology);
    let notices = &mut core.topologies.get_mut(topology).notices;
    notices.update = notices.count;
}

/// Notes a change that each connection must follow, but that needs no update record.
pub(super) fn note_local_change(core: &mut Core, topology: TopologyIx) {
    core.topologies.get_mut(topology).notices.count += 1;
    core.ends.scan.begin(core.table.end());
}

/// Begins to wait for the calls that peers make before they get the update with this `revision`.
pub(super) fn await_last_calls(core: &mut Core, topology: TopologyIx, revision: u64) {
    set_last_call(core, topology, Some(revision));
}

/// Ends the wait that [`await_last_calls`] has begun.
pub(super) fn stop_awaiting_last_calls(core: &mut Core, topology: TopologyIx) {
    set_last_call(core, topology, None);
}

fn set_last_call(core: &mut Core, topology: TopologyIx, revision: Option<u64>) {
    let notices = &mut core.topologies.get_mut(topology).notices;
    notices.count += 1;
    notices.last_call = revision.map(|revision| (notices.count, revision));
    // Until the scan has come this far, some connections have no wait yet, and a drain must not take them for done.
    notices.scanned = core.ends.scan.begin(core.table.end());
}

/// Applies the changes of its topology that a connection has missed. Returns whether there were any.
#[cold]
pub(in crate::protocol) fn follow(core: &mut Core, index: ConnectionIx) -> bool {
    let Some(connection) = core.table.get_mut(index) else { return false };
    let topology = core.topologies.get(connection.topology);
    let notices = topology.notices;
    let applied = std::mem::replace(&mut connection.notice, notices.count);
    if applied == notices.count {
        return false;
    }
    let new_wait = notices.last_call.filter(|(version, _)| *version > applied);
    let is_old_wait_obsolete = new_wait.is_some() || notices.last_call.is_none();
    // A confirmed close may have a wait of its own, which no change of state cancels.
    if is_old_wait_obsolete && connection.confirmed_close().is_none() {
        core.ends.end_last_call(connection);
    }
    // Mesh nodes and clients can call us. A server can push messages only if the connection has credit.
    let is_caller = connection.lane == Lane::Application
        && connection.may_bring_work()
        && (topology.is_mesh() || connection.is_accepted() || connection.has_credit());
    // During a handshake our greeting may have left with the old state. The update then waits until the phase allows
    // it.
    let takes_updates = connection.is_opening() || connection.has_opened() && !connection.has_ended();
    if takes_updates && notices.update > applied {
        lifecycle::send_control(core, index, Control::Update);
    }
    if is_caller && let Some((_, revision)) = new_wait {
        last_call::begin_wait(core, index, Notice::Update { revision });
    }
    // A host that waits for room must learn that it may make no more calls.
    if !core.host.state.admits() {
        egress::emit_writable(core, index);
    }
    true
}
