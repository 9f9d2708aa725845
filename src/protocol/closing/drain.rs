//! Drains one registration while the rest of the engine keeps running, and sets the state that each topology announces
//! to its peers. `host_state` drains the whole engine.
//!
//! A gateway needs this: it must stop taking calls at its front end, but still forward those that it has accepted.
//!
//! 1. The topology announces `Draining`, so its peers stop calling. Calls that cross the announcement are still handled
//!    or declined, and `last_call` finds the last one of each peer.
//! 2. The drain is done when those waits are over, [no work is left](is_finished), and no such call has arrived for
//!    `last_call::QUIET`.
//! 3. The host gets one `Event::Drained`, then or at the deadline. The event says "complete" only if no work is left
//!    and no record is known to be lost.
//!
//! A subscriber announces nothing. It stops the streams of its publishers instead, and waits for their ends
//! (`protocol/fanout/draining.rs`).
//!
//! A drain closes no connection. `Topology::drain` stays set after the event, until [`end`]. `Ends::draining` lists
//! only the drains that are not reported yet.

use super::scan;
use crate::clock::ClockTime;
use crate::logs::{About, Level, anonymous};
use crate::protocol::closing::{last_call, notices};
use crate::protocol::fanout::draining;
use crate::protocol::transfer::{confirmation, egress};
use crate::state::Core;
use crate::state::events::HostEvent;
use crate::state::ids::{ConnectionIx, TopologyIx};
use crate::state::schedule::{DueReason, Need};
use crate::state::topology::Drain;
use crate::wire::HostState;

/// Begins the drain of a registration, or gives it another deadline.
pub(crate) fn begin(core: &mut Core, index: TopologyIx, until: Option<ClockTime>) {
    let quiet_since = core.clock_now();
    let topology = core.topologies.get_mut(index);
    // A new deadline must not hide an earlier loss.
    let has_lost = topology.drain.is_some_and(|earlier| earlier.has_lost);
    let drain = Drain { until, quiet_since, has_lost };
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
    draining::begin_in(core, index);
    announce_state(core, index);
    scan::after_call(core);
}

/// Lets a registration follow the state of the host again.
pub(crate) fn end(core: &mut Core, index: TopologyIx) {
    core.topologies.get_mut(index).drain = None;
    core.ends.draining.retain(|each| *each != index);
    if core.host.leaving.is_none() {
        draining::take_back(core, index);
    }
    announce_state(core, index);
    scan::after_call(core);
}

/// Tells the host of each drain that is done, or whose deadline has come.
pub(crate) fn report(core: &mut Core) {
    let now = core.watch.moment().now;
    let is_due = |core: &Core, index| ends_at(core, index).is_some_and(|at| at <= now);
    while let Some(position) = core.ends.draining.iter().position(|index| is_due(core, *index)) {
        let index = core.ends.draining.remove(position);
        if let Some(registration) = core.topologies.get(index).registration() {
            let has_lost = core.topologies.get(index).drain.is_some_and(|it| it.has_lost);
            let is_complete = !has_lost && is_finished(core, index) && !may_bring_more(core, index, now);
            // After a complete drain, the host relies on getting no more messages. After an incomplete one the waits go
            // on, so that earlier calls can still be delivered.
            if is_complete {
                notices::stop_awaiting_last_calls(core, index);
            }
            core.emit(HostEvent::Drained { registration, is_complete });
        }
    }
}

/// Returns when [`report`] has work. That depends on state whose changes do not wake this task, so each turn checks
/// again while a drain is under way.
pub(crate) fn need(core: &Core) -> Need {
    let at = core.ends.draining.iter().filter_map(|index| ends_at(core, *index)).min();
    Need::timer(DueReason::Leaving, at).rechecked_if(!core.ends.draining.is_empty())
}

/// Returns when a drain is reported unless something changes: at its deadline, or after the quiet time if it is done.
fn ends_at(core: &Core, index: TopologyIx) -> Option<ClockTime> {
    let Drain { until, quiet_since, .. } = core.topologies.get(index).drain?;
    // This is stricter than `is_finished`. A peer without credit cannot name its last call, so it may bring more even
    // if none of its input waits now.
    let is_done = core.ends.last_calls.of(index).next().is_none() && is_finished(core, index);
    until.into_iter().chain(is_done.then(|| quiet_since.plus(last_call::QUIET))).min()
}

/// Returns whether a peer without credit may still be sending. Its socket can be empty between two messages, so only
/// the quiet time tells.
fn may_bring_more(core: &Core, index: TopologyIx, now: ClockTime) -> bool {
    core.ends.last_calls.of(index).next().is_some()
        && core.topologies.get(index).drain.is_some_and(|it| now < it.quiet_since.plus(last_call::QUIET))
}

/// Returns whether a topology has no known work left: no deferred confirmation, no earlier call or published record in flight, and no
/// unanswered request of a peer.
fn is_finished(core: &Core, index: TopologyIx) -> bool {
    let is_here =
        |owner| core.table.get(ConnectionIx::of_number(owner)).is_some_and(|it| it.topology == index);
    // Only the sweep shows whether an ended connection has lost calls, so the drain waits for the sweep, too.
    !core.ends.closing.iter().any(|ended| is_here(ended.number()))
        && !confirmation::is_deferred_in(core, index)
        && !last_call::awaits_any(core, index)
        && !draining::awaits_any(core, index)
        && !core.replies.owners().any(is_here)
}

/// Gives a topology the state of the host, and notifies its peers of a change. The topology's own drain overrides
/// `Preparing` and `Serving`.
pub(super) fn announce_state(core: &mut Core, index: TopologyIx) {
    let topology = core.topologies.get_mut(index);
    let state = if topology.drain.is_some() && core.host.state.admits() {
        HostState::Draining
    } else {
        core.host.state
    };
    // Publishers and subscribers have no admission in which to announce a state.
    let Some(body) = &mut topology.body else { return };
    let before = body.state();
    if !body.set_state(state) {
        // The peers need no update. But if the registration was draining before its host, the host may have just lost
        // the right to call, and must be woken if it waits for room.
        return notices::note_local_change(core, index);
    }
    let revision = body.revision().get();
    notices::announce(core, index);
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
        notices::stop_awaiting_last_calls(core, index);
    } else if before.takes_work() || before == HostState::Error {
        notices::await_last_calls(core, index, revision);
    }
}
