//! Applies a server's `Policy` to a request that has waited: skips it if it has expired, and sheds it if it has waited too long.
//! `requests/overload.rs` has the rule of `shed_load`.

use super::hints;
use crate::clock::ClockTime;
use crate::requests::ReplyToken;
use crate::requests::deadlines::Asked;
use crate::requests::overload::Wait;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::events::Counters;
use crate::state::ids::ConnectionIx;
use crate::state::topology::{Policy, Topology};
use crate::wire::DeclineReason;

/// Returns why a request must be declined now, and counts it. Otherwise returns whether it [has waited](ReplyToken::has_waited).
#[inline(never)]
pub(super) fn judge(
    topology: &mut Topology,
    connection: &Connection,
    asked: &Asked,
    now: ClockTime,
    counters: &mut Counters,
) -> Result<bool, DeclineReason> {
    let Policy { sheds_load, skips_expired, request_wait_max, .. } = topology.policy;
    let status = connection.calls.deadlines.status(asked, now);
    let wait = status.wait(asked).filter(|_| sheds_load == Some(true) && request_wait_max.is_none());
    // This comes first, because an expired request can be evidence of overload.
    let is_shed = wait.is_some_and(|wait| topology.overload.sheds(wait, now));
    if skips_expired && (status.is_expired() || connection.has_ended()) {
        counters.requests_expired += 1;
        Err(DeclineReason::DeadlineExceeded)
    } else if is_shed || request_wait_max.is_some_and(|wait_max| status.status().waited > wait_max) {
        counters.requests_shed += 1;
        hints::note_shed(topology);
        Err(DeclineReason::CapacityExceeded)
    } else {
        Ok(wait.is_some_and(Wait::is_long))
    }
}

/// Notes the reply to a request that had waited long. If that is late, the server is overloaded.
#[cold]
pub(super) fn note_reply(core: &mut Core, token: &ReplyToken) {
    let Some((owner, asked)) = core.replies.asked(token) else { return };
    let Some(connection) = core.table.get(ConnectionIx::of_number(owner)) else { return };
    let now = core.clock_now();
    if let Some(wait) =
        connection.calls.deadlines.status(&asked, now).wait(&asked).filter(|it| it.has_timed_out)
    {
        core.topologies.get_mut(connection.topology).overload.note_evidence(wait.timeout, now);
    }
}
