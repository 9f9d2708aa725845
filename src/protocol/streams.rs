//! Streamed replies: a request that brings *pieces* before its one completion.
//!
//! Pieces share the queue and the lane of replies, so the reply comes last. The request is an ordinary one in all else: its time-out, its
//! cancellation, its place in a pool and the drains at both ends. `requests/streams.rs` has the flow control of one stream.

use super::transfer::egress;
use super::{calls, deadlines, watching};
use crate::error::SendError;
use crate::flow::Control;
use crate::requests::followed::Caller;
use crate::requests::streams::{Producer, Room};
use crate::requests::{ReplyToken, RequestId};
use crate::state::Core;
use crate::state::connection::Side;
use crate::state::events::{HostEvent, Pressure, Unanswered};
use crate::state::ids::ConnectionIx;
use crate::wire::credit::cost;
use crate::wire::streams::More;
use crate::wire::{Correlation, DeclineReason, Record, batch};

// ---- The server ----

/// Gives a streamed request that has just been opened its producer.
#[cold]
pub(super) fn open(core: &mut Core, token: &ReplyToken) {
    core.replies.note_stream(token);
    if let Some(name) = watching::awaited(core, token) {
        core.followed.entry(name, token.id()).producer = Some(Producer::NEW);
    }
}

/// Sends the next piece. If the caller has given up, this ends the request.
#[inline]
pub(crate) fn send_piece(core: &mut Core, token: &ReplyToken, parts: &[&[u8]]) -> Result<(), SendError> {
    calls::check_parts(parts, 1)?;
    let Some((owner, correlation, record)) = core.replies.stream(token) else {
        let is_open = core.replies.peek(token).or_else(|| core.sessions.replies.peek(token)).is_some();
        return Err(if is_open { SendError::Unsupported } else { SendError::RequestGone });
    };
    let index = ConnectionIx::of_number(owner);
    let live = core.table.get(index).filter(|it| it.is_live());
    let found = live.and_then(|it| {
        let name = (Caller::Peer(it.id.key()), record);
        Some((
            name,
            core.followed.producer(name)?,
            it.partner.unwrap_or(index),
            Correlation::new(correlation)?,
        ))
    });
    let Some((name, producer, lane, correlation)) = found else {
        deadlines::forget(core, token);
        return Err(SendError::RequestGone);
    };
    let piece = Record::Piece { correlation };
    let bytes = calls::size(&piece, parts);
    let connection = core.table.get_mut(lane).ok_or(SendError::RequestGone)?;
    calls::check_size(connection, bytes)?;
    if !producer.has_room() {
        producer.awaits = Some(Room::Window);
        return Err(SendError::WouldBlock);
    }
    // Like the messages of a server, pieces leave half of the queue to replies.
    if !connection.queue.takes_piece(batch::batched_bytes(bytes, parts.len())) {
        if producer.awaits.replace(Room::Queue) != Some(Room::Queue) {
            connection.calls.refused_streams.push((producer.served_at, name));
        }
        return Err(calls::would_block(connection));
    }
    let (before, is_first) = (*producer, !producer.has_begun());
    producer.count(cost(bytes, parts.len()));
    producer.served_at = connection.ledger.accepted;
    if let Err(error) = calls::send_admitted(core, lane, &piece, parts, bytes) {
        core.followed.producer(name).into_iter().for_each(|producer| *producer = before);
        return Err(error);
    }
    if is_first {
        core.replies.note_first_piece(token);
    }
    Ok(())
}

/// Handles the body of a `more` record. An entry for a request that has ended means nothing.
pub(super) fn more(core: &mut Core, index: ConnectionIx, body: &[u8]) {
    let Some(connection) = core.table.get(index) else { return };
    let (caller, Some(peer)) = (Caller::Peer(connection.id.key()), connection.peer.clone()) else { return };
    for More { record, limit } in More::each(body) {
        if let Some(entry) = core.followed.get((caller, record))
            && entry.producer.as_mut().is_some_and(|producer| producer.raise(limit))
        {
            let event = HostEvent::StreamWritable(peer.clone(), entry.reply);
            core.emit(event);
        }
    }
}

// ---- The caller ----

/// Returns what further pieces of a request may cost. That is 0 if it is no stream.
#[inline]
pub(crate) fn room(core: &mut Core, request: RequestId) -> u64 {
    core.requests.consumer(request).map_or(0, |it| it.room())
}

/// Counts pieces that the host gets.
#[inline]
pub(crate) fn count(core: &mut Core, request: RequestId, cost: u64) {
    let Some(consumer) = core.requests.consumer(request) else { return };
    consumer.count(cost);
    if consumer.is_renewal_due() {
        renew(core, request);
    }
}

/// Returns the reason that the host gets for a decline. Two reasons promise that the request was not handled, which is untrue after a piece.
#[cold]
pub(super) fn decline_reason(
    core: &mut Core,
    owner: ConnectionIx,
    correlation: Correlation,
    reason: DeclineReason,
) -> DeclineReason {
    let request = core.requests.pending_on(correlation.get(), owner.number());
    let has_begun = request.and_then(|it| core.requests.consumer(it)).is_some_and(|it| it.has_begun());
    match reason {
        DeclineReason::ShuttingDown | DeclineReason::CapacityExceeded if has_begun => {
            DeclineReason::Unavailable
        }
        _ => reason,
    }
}

/// Cancels a stream whose host has lost a piece, so that no reply can pass it off as complete. The end of its connection does that too.
#[cold]
pub(crate) fn lose_piece(core: &mut Core, request: RequestId) {
    let owner = core.requests.position_of(request).map(|(owner, _)| ConnectionIx::of_number(owner));
    if owner.and_then(|it| core.table.get(it)).is_some_and(|it| !it.has_ended()) {
        deadlines::give_up(core, request, Unanswered::Cancelled);
    }
}

/// Pauses or resumes a stream. Returns whether it is pending.
pub(crate) fn set_pressure(core: &mut Core, request: RequestId, pressure: Pressure) -> bool {
    let Some(consumer) = core.requests.consumer(request) else { return false };
    consumer.is_paused = pressure == Pressure::Paused;
    count(core, request, 0);
    true
}

/// Sends a new limit. A piece has come, so the request has left, and no earlier one can still be withdrawn.
#[cold]
fn renew(core: &mut Core, request: RequestId) {
    let Some((owner, position)) = core.requests.position_of(request) else { return };
    let index = ConnectionIx::of_number(owner);
    let window = core.table.get(calls::reply_lane(&core.table, index)).map_or(0, |lane| lane.window.size());
    let Some(limit) = core.requests.consumer(request).map(|it| it.renew(window)) else { return };
    let Some(connection) = core.table.get_mut(index).filter(|it| !it.has_ended()) else { return };
    let entry = More { record: position.number - connection.ledger.withdrawn.before(position.serial), limit }
        .to_bytes();
    if let Side::Loopback = connection.side {
        return more(core, index, &entry);
    }
    connection.control.limits.push(entry);
    connection.queue.controls.insert(Control::More);
    egress::flush_soon(&mut core.sending, connection);
}
