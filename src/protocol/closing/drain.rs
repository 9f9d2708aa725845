//! The state that each topology shows to its peers, and the drain of one registration while the host goes on.

use super::scan;
use crate::clock::ClockTime;
use crate::logs::{About, Level, anonymous};
use crate::protocol::transfer::{confirmation, egress};
use crate::protocol::{last_call, notices};
use crate::state::Core;
use crate::state::events::HostEvent;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::schedule::{DueReason, Need};
use crate::state::topology::Drain;
use crate::wire::HostState;

/// Begins the drain of a registration, or gives it another deadline.
pub(crate) fn begin(core: &mut Core, index: TopologyIx, until: Option<ClockTime>) {
    let (quiet_since, topology) = (core.clock_now(), core.topologies.get_mut(index));
    let drain = Drain { until, quiet_since, has_lost: topology.drain.is_some_and(|it| it.has_lost) };
    if topology.drain.replace(drain).is_none() {
        core.logs.line(
            drain.quiet_since,
            About::Topology,
            Level::Info,
            anonymous!("{}: {} drains", topology.name, topology.end.name()),
        );
    }
    if !core.ends.draining.contains(&index) {
        core.ends.draining.push(index);
    }
    announce_state(core, index);
    scan::after_call(core);
}

/// Lets a registration follow the state of the host again.
pub(crate) fn end(core: &mut Core, index: TopologyIx) {
    core.topologies.get_mut(index).drain = None;
    core.ends.draining.retain(|each| *each != index);
    announce_state(core, index);
    scan::after_call(core);
}

/// Tells the host of each drain that is done, or whose deadline has come.
pub(crate) fn report(core: &mut Core) {
    let now = core.watch.moment().now;
    while let Some(at) =
        core.ends.draining.iter().position(|index| ends_at(core, *index).is_some_and(|at| at <= now))
    {
        let index = core.ends.draining.remove(at);
        if let Some(registration) = core.topologies.get(index).registration() {
            let has_lost = core.topologies.get(index).drain.is_some_and(|it| it.has_lost);
            let is_complete = !has_lost && is_finished(core, index);
            if is_complete {
                notices::await_last_calls(core, index, None);
            }
            core.emit(HostEvent::Drained { registration, is_complete });
        }
    }
}

/// Returns when the first drain is reported, as things stand now.
pub(crate) fn need(core: &Core) -> Need {
    let at = core.ends.draining.iter().filter_map(|index| ends_at(core, *index)).min();
    Need::timer(DueReason::Leaving, at).rechecked_if(!core.ends.draining.is_empty())
}

fn ends_at(core: &Core, index: TopologyIx) -> Option<ClockTime> {
    let Drain { until, quiet_since, .. } = core.topologies.get(index).drain?;
    // A peer that does not say where its earlier messages end may bring more, until the wait for it is over.
    let is_done = core.ends.last_calls.of(index).next().is_none() && is_finished(core, index);
    until.into_iter().chain(is_done.then(|| quiet_since.plus(last_call::QUIET))).min()
}

fn is_finished(core: &Core, index: TopologyIx) -> bool {
    let is_here =
        |owner| core.table.get(ConnectionIx::of_number(owner)).is_some_and(|it| it.topology == index);
    // The clean-up of an ended connection shows whether it has lost calls.
    !core.ends.closing.iter().any(|ended| is_here(ended.number()))
        && !confirmation::is_deferred_in(core, index)
        && !last_call::awaits_any(core, index)
        && !core.replies.owners().any(is_here)
}

/// Gives a topology the state of the host, or that of its own drain. Notifies its peers of a change.
pub(super) fn announce_state(core: &mut Core, index: TopologyIx) {
    let topology = core.topologies.get_mut(index);
    let state = if topology.drain.is_some() && core.host.state.admits() {
        HostState::Draining
    } else {
        core.host.state
    };
    let Some(body) = &mut topology.body else { return };
    let before = body.state();
    if !body.set_state(state) {
        // A registration that drains already shows no change when its host stops making calls.
        return notices::announce(core, index, false);
    }
    let revision = body.revision().get();
    notices::announce(core, index, true);
    // A node gets no update from itself. Without the new state it would go on calling itself.
    if let Some(own) = core.topologies.node(index).map(|node| node.loopback) {
        if let Some(own) = core.table.get_mut(own) {
            own.peer_state = state;
        }
        if !state.takes_work() {
            egress::emit_writable(core, own);
        }
    }
    // Only a change from a state in which peers may have called begins a wait for their last calls. A host that has
    // failed may have served just before.
    if !state.is_leaving() {
        notices::await_last_calls(core, index, None);
    } else if before.takes_work() || before == HostState::Error {
        notices::await_last_calls(core, index, Some(revision));
    }
}
