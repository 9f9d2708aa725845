//! Tells the peers of a topology that its state or its weights have changed. The change counts at once. Each connection
//! follows it when the scan comes there, or sooner if it is about to carry a record.

use super::transfer::egress;
use super::{last_call, lifecycle};
use crate::flow::Control;
use crate::state::Core;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::wire::Lane;

/// Notes a change that each connection must follow. If it `is_update`, the peers learn it.
pub(crate) fn announce(core: &mut Core, topology: TopologyIx, is_update: bool) {
    let notices = &mut core.topologies.get_mut(topology).notices;
    notices.count += 1;
    notices.update = if is_update { notices.count } else { notices.update };
    core.ends.scan.begin(core.table.end());
}

/// Begins to wait for the calls that peers make before they get the update with this revision, or ends that wait.
pub(super) fn await_last_calls(core: &mut Core, topology: TopologyIx, revision: Option<u64>) {
    let notices = &mut core.topologies.get_mut(topology).notices;
    notices.count += 1;
    notices.last_call = revision.map(|revision| (notices.count, revision));
    notices.scanned = core.ends.scan.begin(core.table.end());
}

/// Lets a connection follow the changes of its topology. Returns whether there were any.
#[cold]
pub(super) fn follow(core: &mut Core, index: ConnectionIx) -> bool {
    let Some(connection) = core.table.get_mut(index) else { return false };
    let topology = core.topologies.get(connection.topology);
    let (notices, known) =
        (topology.notices, std::mem::replace(&mut connection.notice, topology.notices.count));
    if known == notices.count {
        return false;
    }
    let begins = notices.last_call.filter(|(notice, _)| *notice > known);
    if (begins.is_some() || notices.last_call.is_none()) && connection.confirmed_close().is_none() {
        core.ends.end_last_call(connection);
    }
    let is_caller = connection.lane == Lane::Application
        && connection.may_bring_work()
        && (topology.is_mesh() || connection.is_accepted() || connection.has_credit());
    let is_told = connection.is_opening() || connection.has_opened() && !connection.has_ended();
    if is_told && notices.update > known {
        lifecycle::send_control(core, index, Control::Update);
    }
    if let Some((_, revision)) = begins.filter(|_| is_caller) {
        last_call::begin_wait(core, index, revision);
    }
    // A host that waits for room must learn that it may make no more calls.
    if !core.host.state.admits() {
        egress::emit_writable(core, index);
    }
    true
}
