//! A caller's patience travels with its request: tells a peer of requests that were given up, and keeps such
//! requests from a host that does not want them.

use super::{calls, egress};
use crate::clock::ClockTime;
use crate::flow::Control;
use crate::requests::deadlines::{Asked, GIVEN_UP_MAX, RequestStatus};
use crate::requests::{ReplyToken, RequestId};
use crate::state::Core;
use crate::state::connection::Side;
use crate::state::events::Unanswered;
use crate::state::ids::ConnectionIx;
use crate::wire::calls::{GivenUp, time_left};
use crate::wire::{Correlation, DeclineReason};

/// A connection lists this many withdrawn requests more than it has pending ones, before it renumbers those.
const RECENT_WITHDRAWALS: usize = 64;

/// Ends a request of this host that was cancelled or has timed out. Returns whether it was pending.
pub(crate) fn give_up(core: &mut Core, request: RequestId, why: Unanswered) -> bool {
    let (Some((owner, place)), Some(_)) = (core.requests.place_of(request), core.requests.cancel(request))
    else {
        return false;
    };
    core.end_unanswered(request, owner, why);
    let index = ConnectionIx::of_number(owner);
    let Some(connection) = core.table.get_mut(index) else { return true };
    let number = place.number - connection.ledger.withdrawn.before(place.serial);
    let entry = GivenUp::new(number, why == Unanswered::TimedOut);
    if let Side::Loopback = connection.side {
        given_up(core, index, &entry.to_bytes());
        return true;
    }
    connection.calls.timed_out += u32::from(entry.has_timed_out());
    let may_withdraw = place.serial > connection.ledger.announced;
    if Correlation::new(request.correlation()).is_some_and(|correlation| {
        may_withdraw && connection.queue.withdraw(place.serial, correlation, &mut core.sending.buffers)
    }) {
        let withdrawn = &mut connection.ledger.withdrawn;
        withdrawn.add(place.serial);
        if withdrawn.recent() > core.requests.count(owner) as usize + RECENT_WITHDRAWALS {
            core.requests.renumber(owner, |serial| withdrawn.before(serial));
            withdrawn.mark_applied();
        }
        // What waited behind the request may leave now.
        egress::flush_soon(&mut core.sending, connection);
        return true;
    }
    let waiting = &mut connection.control.given_up;
    if connection.calls.is_extended && waiting.len() < 8 * GIVEN_UP_MAX {
        if waiting.is_empty() {
            core.sending.cancelling.push(connection.id);
        }
        waiting.extend_from_slice(&entry.to_bytes());
    }
    true
}

/// Queues the cancel records. Only a turn does this, so that many cancellations share a frame.
pub(crate) fn tell_peers(core: &mut Core) {
    while let Some(id) = core.sending.cancelling.pop() {
        let Some(connection) = core.table.find_mut(id) else { continue };
        connection.queue.controls.insert(Control::Cancel);
        egress::flush_soon(&mut core.sending, connection);
    }
}

/// Handles the body of a cancel record.
pub(super) fn given_up(core: &mut Core, index: ConnectionIx, body: &[u8]) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let oldest =
        core.replies.oldest(index.number()).map_or(connection.ledger.taken + 1, |asked| asked.record);
    for request in GivenUp::each(body).filter(|request| request.record() >= oldest) {
        connection.calls.deadlines.give_up(request, oldest);
    }
}

/// Opens the request that is being handled, or declines it: it has expired, it has waited too long, or too many
/// wait for an answer already.
pub(super) fn open(
    core: &mut Core,
    index: ConnectionIx,
    correlation: Correlation,
    millis: u32,
) -> Option<ReplyToken> {
    let (now, connection) = (core.watch.moment().now, core.table.get_mut(index)?);
    let arrived = if let Side::Loopback = connection.side {
        // A node's own request arrived when it was made: its time-out before its deadline.
        let own = core.requests.deadline_of(correlation.get()).zip(time_left(millis));
        own.map(|(deadline, left)| ClockTime::START.plus(deadline.since(ClockTime::START.plus(left))))
    } else {
        connection.calls.deadlines.arrival(connection.window.place())
    };
    let arrived = arrived.unwrap_or(now);
    let asked = Asked {
        record: connection.ledger.taken,
        arrived,
        deadline: time_left(millis).map(|left| arrived.plus(left)),
    };
    let policy = core.topologies.get(connection.topology).policy;
    let mut reason = DeclineReason::CapacityExceeded;
    if policy.skips_expired && connection.calls.deadlines.status(&asked, now).is_expired() {
        core.counters.requests_expired += 1;
        reason = DeclineReason::DeadlineExceeded;
    } else if policy.request_wait_max.is_some_and(|most| now.since(arrived) > most) {
        core.counters.requests_shed += 1;
    } else if let Ok(token) = core.replies.open(index.number(), correlation.get()) {
        core.replies.describe(&token, asked);
        return Some(token);
    }
    calls::decline(core, index, correlation, reason);
    None
}

/// Returns the status of an open request at the time `now`.
pub(crate) fn status(core: &Core, token: &ReplyToken, now: ClockTime) -> Option<RequestStatus> {
    let Some((owner, asked)) = core.replies.asked(token) else {
        return core.sessions.replies.peek(token).map(|_| RequestStatus::default());
    };
    Some(core.table.get(ConnectionIx::of_number(owner))?.calls.deadlines.status(&asked, now))
}
