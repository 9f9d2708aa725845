//! The state that each topology shows to its peers, and the drain of one registration while the host goes on.

use std::time::Duration;

use super::last_call;
use crate::clock::ClockTime;
use crate::flow::Control;
use crate::logs::{About, Level, anonymous};
use crate::protocol::lifecycle;
use crate::protocol::transfer::{confirmation, egress};
use crate::state::Core;
use crate::state::connection::phase::Phase;
use crate::state::events::HostEvent;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::topology::Drain;
use crate::wire::{HostState, PairLane};

/// A drain is done when its accepted work is finished and no new work has arrived for this time. Peers may have sent
/// requests before they knew of the drain. These callers then get a refusal, and not a broken connection.
pub(super) const QUIET: Duration = Duration::from_millis(200);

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
    show_state(core, index);
}

/// Lets a registration follow the state of the host again.
pub(crate) fn end(core: &mut Core, index: TopologyIx) {
    core.topologies.get_mut(index).drain = None;
    core.ends.draining.retain(|each| *each != index);
    show_state(core, index);
}

/// Tells the host of each drain that is done, or whose deadline has come.
#[inline]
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
                last_call::withdraw_all(core, index);
            }
            core.emit(HostEvent::Drained { registration, is_complete });
        }
    }
}

/// Returns when the first drain is reported, as things stand now.
#[inline]
pub(crate) fn due_at(core: &Core) -> Option<ClockTime> {
    core.ends.draining.iter().filter_map(|index| ends_at(core, *index)).min()
}

fn ends_at(core: &Core, index: TopologyIx) -> Option<ClockTime> {
    let Drain { until, quiet_since, .. } = core.topologies.get(index).drain?;
    // A peer that does not say where its earlier messages end may bring more, until the wait for it is over.
    let is_done = core.ends.last_calls.of(index).next().is_none() && is_finished(core, index);
    until.into_iter().chain(is_done.then(|| quiet_since.plus(QUIET))).min()
}

fn is_finished(core: &Core, index: TopologyIx) -> bool {
    let is_here =
        |owner| core.table.get(ConnectionIx::of_number(owner)).is_some_and(|it| it.topology == index);
    !confirmation::is_deferred_in(core, index)
        && !last_call::awaits_any(core, index)
        && !core.replies.owners().any(is_here)
}

/// Gives a topology the state of the host, or that of its own drain. Notifies its peers of a change.
pub(super) fn show_state(core: &mut Core, index: TopologyIx) {
    let topology = core.topologies.get_mut(index);
    let state = if topology.drain.is_some() && core.host.state.admits() {
        HostState::Draining
    } else {
        core.host.state
    };
    let Some(body) = &mut topology.body else { return };
    let before = body.state();
    if !body.set_state(state) {
        return;
    }
    announce(core, index);
    // A node gets no update from itself. Without the new state it would go on calling itself.
    if let Some(own) = core.topologies.node(index).map(|node| node.loopback) {
        if let Some(own) = core.table.get_mut(own) {
            own.peer_state = state;
        }
        if !state.takes_work() {
            egress::emit_writable(core, own);
        }
    }
    if !state.is_leaving() {
        last_call::withdraw_all(core, index);
    } else if before.takes_work() || before == HostState::Error {
        await_last_calls(core, index);
    }
}

/// Begins to wait for the calls that peers have made before they learn that this topology leaves.
fn await_last_calls(core: &mut Core, index: TopologyIx) {
    let topology = core.topologies.get(index);
    let Some(revision) = topology.body.as_ref().map(|body| body.revision().get()) else { return };
    let callers = core.table.iter().filter(|(_, connection)| {
        connection.topology == index
            && connection.pair_lane == PairLane::Application
            && connection.may_bring_work()
            && (topology.is_mesh() || connection.route().is_some() || connection.has_credit())
    });
    for caller in callers.map(|(caller, _)| caller).collect::<Vec<_>>() {
        last_call::begin_wait(core, caller, revision);
    }
}

/// Queues an update to every peer of a topology, because this host's state or weights there have changed.
pub(crate) fn announce(core: &mut Core, topology: TopologyIx) {
    let standing: Vec<ConnectionIx> = core
        .table
        .iter()
        .filter(|(_, connection)| connection.topology == topology)
        .filter(|(_, connection)| {
            connection.stands() || connection.is_opening() || connection.phase() == Phase::CompletionAdmitted
        })
        .map(|(index, _)| index)
        .collect();
    for index in standing {
        lifecycle::send_control(core, index, Control::Update);
    }
}
