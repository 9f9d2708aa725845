//! Applies a server's `Policy` to a request that has waited: skips it if it has expired, and sheds it if it has waited too long.
//! `requests/overload.rs` has the rule of `shed_load`.

use super::hints;
use crate::clock::ClockTime;
use crate::requests::deadlines::{Asked, Deadlines, StatusNanos, caller_of};
use crate::requests::overload::{Caller, Wait};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::events::Counters;
use crate::state::ids::ConnectionIx;
use crate::state::topology::{Policy, Topology};
use crate::wire::DeclineReason;
use crate::wire::calls::GivenUp;

/// Returns whether no rule can concern a request, which holds for nearly all. It keeps [`judge`] off the fast path.
#[inline]
pub(super) fn is_fresh(policy: &Policy, status: StatusNanos) -> bool {
    status.is_early() && policy.request_wait_max.is_none()
}

/// Returns why a request must be declined now, and counts it. Otherwise returns whether it [has waited](Asked::has_waited).
#[inline(never)]
pub(super) fn judge(
    topology: &mut Topology,
    connection: &Connection,
    asked: &Asked,
    now: ClockTime,
    counters: &mut Counters,
) -> Result<bool, DeclineReason> {
    let Policy { request_wait_max, .. } = topology.policy;
    let status = connection.calls.deadlines.status(asked, now);
    let wait = wait_of(topology, connection, asked, now);
    // This comes first, because an expired request can be evidence of overload.
    let (overload, is_held) = (&mut topology.overload, wait.is_some_and(|it| is_held(connection, it, now)));
    let is_shed =
        wait.is_some_and(|it| if is_held { overload.would_shed(it, now) } else { overload.sheds(it, now) });
    if topology.policy.declines_expired() && (status.is_expired() || connection.has_ended()) {
        counters.requests_expired += 1;
        Err(DeclineReason::DeadlineExceeded)
    } else if is_shed || request_wait_max.is_some_and(|wait_max| status.status().waited > wait_max) {
        counters.requests_shed += 1;
        if !is_held {
            hints::note_shed(topology);
        }
        Err(DeclineReason::CapacityExceeded)
    } else {
        Ok(wait.is_some_and(Wait::is_long))
    }
}

/// Returns the wait of a request, if the rule of `shed_load` applies to it.
#[inline]
fn wait_of(topology: &Topology, connection: &Connection, asked: &Asked, now: ClockTime) -> Option<Wait> {
    let applies = topology.policy.sheds_load && topology.policy.request_wait_max.is_none();
    let wait = connection.calls.deadlines.wait(asked, now).filter(|_| applies)?;
    Some(if connection.has_ended() { left(wait) } else { wait })
}

/// Returns whether a request has waited for over a quarter of its time-out for its own caller to make room for an answer. Less must not
/// count, because the large answers of an overloaded server cause short holds again and again.
fn is_held(connection: &Connection, wait: Wait, now: ClockTime) -> bool {
    let holds = connection.calls.deadlines.holds.as_ref();
    holds.is_some_and(|it| Wait { waited: it.between(wait.arrived, now), ..wait }.is_long())
}

/// Returns a wait whose caller has left.
fn left(wait: Wait) -> Wait {
    Wait { caller: if wait.caller == Caller::Waits { Caller::Cancelled } else { wait.caller }, ..wait }
}

/// Notes the end of a request that [has waited](Asked::has_waited), whatever has ended it. If its caller has given it up, or
/// `is_leaving`, the server may be overloaded.
#[cold]
pub(super) fn note_end(core: &mut Core, index: ConnectionIx, asked: &Asked, is_leaving: bool) {
    let now = core.clock_now();
    let Some(connection) = core.table.get_mut(index) else { return };
    let topology = core.topologies.get_mut(connection.topology);
    let Some(wait) = wait_of(topology, connection, asked, now).filter(|it| !is_held(connection, *it, now))
    else {
        return;
    };
    let wait = if is_leaving { left(wait) } else { wait };
    topology.overload.note_end(wait.caller, wait.timeout, now);
    if wait.caller == Caller::Waits {
        connection.calls.deadlines.last_waited = Some((asked.record, wait.timeout));
    }
}

/// Notes that a caller has given up a request, which may have ended here just before.
pub(super) fn note_given_up(
    topology: &mut Topology,
    deadlines: &Deadlines,
    request: GivenUp,
    now: ClockTime,
) {
    let Some((last, timeout)) = deadlines.last_waited else { return };
    // Many cancellations can cross their answers, and all count. One time-out is evidence by itself, so it must be known to have waited.
    if request.record() == last || request.record() < last && !request.has_timed_out() {
        topology.overload.note_end(caller_of(request), timeout, now);
    }
}
