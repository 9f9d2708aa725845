//! A caller's time-out travels with its request: tells a peer of requests that were given up, and keeps such
//! requests from a host that does not want them.

use super::calls;
use super::transfer::egress;
use crate::clock::ClockTime;
use crate::flow::Control;
use crate::requests::deadlines::{Asked, RequestStatus, StatusNanos};
use crate::requests::outgoing::Position;
use crate::requests::{ReplyToken, RequestId};
use crate::state::Core;
use crate::state::connection::{Connection, Side};
use crate::state::events::{Counters, Unanswered};
use crate::state::ids::ConnectionIx;
use crate::state::topology::Policy;
use crate::wire::calls::{GivenUp, time_left};
use crate::wire::{Correlation, DeclineReason};

/// A connection lists this many withdrawn requests more than it has pending ones, before it renumbers those.
const RECENT_WITHDRAWALS: usize = 64;

/// Ends a request of this host that was cancelled or has timed out. Returns whether it was pending.
pub(crate) fn give_up(core: &mut Core, request: RequestId, why: Unanswered) -> bool {
    let (Some((owner, position)), Some(_)) =
        (core.requests.position_of(request), core.requests.cancel(request))
    else {
        return false;
    };
    core.end_unanswered(request, owner, why);
    let index = ConnectionIx::of_number(owner);
    let Some(connection) = core.table.get_mut(index) else { return true };
    core.ends.touch(connection);
    let number = position.number - connection.ledger.withdrawn.before(position.serial);
    let entry = GivenUp::new(number, why == Unanswered::TimedOut);
    if let Side::Loopback = connection.side {
        given_up(core, index, &entry.to_bytes());
        return true;
    }
    connection.calls.timed_out += u32::from(entry.has_timed_out());
    if withdraw(core, index, request, position) {
        return true;
    }
    let Some(connection) = core.table.get_mut(index) else { return true };
    let (has_ended, waiting) = (connection.has_ended(), &mut connection.control.given_up);
    if connection.calls.is_extended && !has_ended {
        if waiting.is_empty() {
            core.sending.cancelling.push_back(connection.id);
        }
        waiting.push_back(entry.to_bytes());
    }
    true
}

/// Ends at most so many pending requests to one peer, because this host leaves it. Returns whether none is left.
pub(super) fn end_some(core: &mut Core, index: ConnectionIx, why: Unanswered, requests_max: usize) -> bool {
    for _ in 0..requests_max {
        let Some((request, position)) = core.requests.next_of(index.number()) else { break };
        core.end_unanswered(request, index.number(), why);
        withdraw(core, index, request, position);
    }
    !core.requests.has_any(index.number())
}

/// Takes an ended request out of the queue, unless it has begun to leave or its peer waits for it. Returns whether
/// it did.
fn withdraw(core: &mut Core, index: ConnectionIx, request: RequestId, position: Position) -> bool {
    let (Some(connection), Some(correlation)) =
        (core.table.get_mut(index), Correlation::new(request.correlation()))
    else {
        return false;
    };
    if position.serial <= connection.ledger.announced
        || !connection.queue.withdraw(position.serial, correlation, core.io.pool())
    {
        return false;
    }
    let withdrawn = &mut connection.ledger.withdrawn;
    withdrawn.add(position.serial);
    if withdrawn.recent() > core.requests.count(index.number()) as usize + RECENT_WITHDRAWALS {
        core.requests.renumber(index.number(), |serial| withdrawn.before(serial));
        withdrawn.note_applied();
    }
    // What waited behind the request may leave now. The queue has room even if its socket is full, and gets no flush.
    egress::flush_soon(&mut core.sending, connection);
    egress::note_room(core, index);
    true
}

/// Queues the cancel records of one connection. Only a turn does this, so that many cancellations share a frame.
pub(crate) fn send_cancels(core: &mut Core) {
    let Some(connection) = core.sending.cancelling.pop_front().and_then(|id| core.table.find_mut(id)) else {
        return;
    };
    // The peer keeps them in ascending order.
    connection.control.given_up.make_contiguous().sort_unstable();
    if !connection.control.given_up.is_empty() {
        connection.queue.controls.insert(Control::Cancel);
    }
    egress::flush_soon(&mut core.sending, connection);
}

/// Handles the body of a cancel record.
pub(super) fn given_up(core: &mut Core, index: ConnectionIx, body: &[u8]) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let (owner, taken, deadlines) =
        (index.number(), connection.ledger.taken, &mut connection.calls.deadlines);
    let oldest = core.replies.oldest(owner).map_or(taken + 1, |asked| asked.record);
    for request in GivenUp::each(body).filter(|request| request.record() >= oldest) {
        deadlines.give_up(request, oldest);
    }
    let waiting = match connection.side {
        Side::Loopback => core.loopback.calls(index),
        _ => connection.ledger.unhandled() as usize,
    };
    deadlines.bound(taken, core.replies.count(owner) + waiting, core.replies.records_of(owner));
}

/// Opens the request that is being handled, or declines it: it has expired, it has waited too long, or too many
/// wait for an answer already.
#[inline]
pub(super) fn open(
    core: &mut Core,
    index: ConnectionIx,
    correlation: Correlation,
    millis: u32,
) -> Option<(ReplyToken, StatusNanos)> {
    let (now, connection) = (core.watch.moment().now, core.table.get_mut(index)?);
    let arrived = if let Side::Loopback = connection.side {
        // A node's own request arrived when it was made: its time-out before its deadline.
        let own = core.requests.deadline_of(correlation.get()).zip(time_left(millis));
        own.map(|(deadline, left)| {
            ClockTime::START.plus_nanos(deadline.nanos_since(ClockTime::START.plus_nanos(left)))
        })
    } else {
        connection.calls.deadlines.arrival(connection.window.position())
    };
    let arrived = arrived.unwrap_or(now);
    let asked = Asked {
        record: connection.ledger.taken,
        arrived,
        deadline: time_left(millis).map(|left| arrived.plus_nanos(left)),
    };
    let (policy, status) =
        (&core.topologies.get(connection.topology).policy, status_on(connection, &asked, now));
    let has_rules = policy.skips_expired || policy.request_wait_max.is_some();
    let reason = match has_rules.then(|| shed_reason(policy, status, &mut core.stats.counters)).flatten() {
        Some(reason) => reason,
        None => match core.replies.open_as(index.number(), correlation.get(), Some(asked)) {
            Ok(mut token) => {
                token.skips_expired = policy.skips_expired;
                return Some((token, status));
            }
            Err(_) => DeclineReason::CapacityExceeded,
        },
    };
    calls::decline(core, index, correlation, reason);
    None
}

/// Returns and counts why a request must reach no handler.
#[inline(never)]
fn shed_reason(policy: &Policy, status: StatusNanos, counters: &mut Counters) -> Option<DeclineReason> {
    if policy.skips_expired && status.status().is_expired() {
        counters.requests_expired += 1;
        Some(DeclineReason::DeadlineExceeded)
    } else if policy.request_wait_max.is_some_and(|wait_max| status.status().waited > wait_max) {
        counters.requests_shed += 1;
        Some(DeclineReason::CapacityExceeded)
    } else {
        None
    }
}

/// Declines an open request of a peer if it would be declined on its arrival now. Returns whether it may be handled, and
/// `None` if there is no such request.
pub(crate) fn check(core: &mut Core, token: &ReplyToken) -> Option<bool> {
    let ((owner, asked), (_, correlation)) = (core.replies.asked(token)?, core.replies.peek(token)?);
    let (index, now) = (ConnectionIx::of_number(owner), core.clock_now());
    let connection = core.table.get(index)?;
    let reason = if core.state_in(connection.topology).is_shutting_down() {
        core.stats.counters.work_refused += 1;
        DeclineReason::ShuttingDown
    } else {
        let policy = &core.topologies.get(connection.topology).policy;
        let Some(reason) = shed_reason(policy, status_on(connection, &asked, now), &mut core.stats.counters)
        else {
            return Some(true);
        };
        reason
    };
    calls::forget(core, token);
    calls::decline(core, index, Correlation::new(correlation)?, reason);
    Some(false)
}

/// Returns the status of an open request at the time `now`.
pub(crate) fn status(core: &Core, token: &ReplyToken, now: ClockTime) -> Option<RequestStatus> {
    let Some((owner, asked)) = core.replies.asked(token) else {
        return core.sessions.replies.peek(token).map(|_| RequestStatus::default());
    };
    Some(status_on(core.table.get(ConnectionIx::of_number(owner))?, &asked, now).status())
}

/// No answer can reach a caller whose connection has ended, so it has no time left.
#[inline]
fn status_on(connection: &Connection, asked: &Asked, now: ClockTime) -> StatusNanos {
    let mut status = connection.calls.deadlines.status(asked, now);
    if connection.has_ended() {
        status.left = Some(0);
    }
    status
}
