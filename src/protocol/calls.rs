//! The send path for the host's messages, requests and replies: picks a connection, and accepts the record into its
//! queue or refuses it.
//!
//! A call is all or nothing: after an error, its record is not queued, and no request is pending. Each `WouldBlock`
//! leaves a note from which `Event::Writable` follows (`transfer/writable.rs`).
//!
//! A message or request passes three stages:
//!
//! 1. [`peer_channel`] applies the rules for a call to one peer of ClientServer.
//! 2. [`pick`] selects the connection. That advances the load balancer, so each call must pick only once.
//! 3. [`send_payload`] checks size and room, and queues the record. A reply knows its connection, and needs only this.
//!
//! Messages have two fast paths: `joining.rs` replaces stage 3, and `burst.rs` all three.
//!
//! `bytes` is the size of a record's head and parts, which the peer limits. `batched` adds the length fields of a
//! batch, and is what the queue counts.

mod burst;
mod joining;
mod keys;
mod sizes;

use std::time::Duration;

use self::keys::{keep_key_order, note_keyed_message, note_keyed_refusal, note_keyed_request};
pub(super) use self::sizes::{check_addressable, check_memory, check_parts, check_size, size};
pub(crate) use self::{burst::Bursting, joining::Picked};
use super::closing::notices;
use super::transfer::writable::has_room;
use super::transfer::{egress, places, writable};
use super::{lifecycle, watching};
use crate::clock::RealTime;
use crate::error::{NoRoute, SendError};
use crate::logs::{About, Level, anonymous};
use crate::name::{ChannelName, TopologyName};
use crate::requests::outgoing::Position;
use crate::requests::{ReplyToken, RequestId};
use crate::state::Core;
use crate::state::connection::sending::Obstacle;
use crate::state::connection::{Connection, Side};
use crate::state::ids::ConnectionIx;
use crate::state::table::Table;
use crate::state::topology::routing::{Destination, Target};
use crate::state::topology::{Topologies, selection};
use crate::wire::calls::{TIME_BYTES, millis};
use crate::wire::{Correlation, DeclineReason, HostState, Name, Outcome, Record, batch};

const LOST: SendError = SendError::RouteNotConnected(NoRoute::Lost);

#[derive(Clone, Copy, PartialEq, Eq)]
enum CallKind {
    Message,
    Request,
}

/// What becomes of a record whose queue is full.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenFull {
    /// The call returns `WouldBlock`.
    Refuse,
    /// The record answers the request that is being handled, and a handler cannot wait. So it is queued anyway, if the
    /// peer has credit. That peer's further requests are then held, which bounds the excess.
    Overfill,
}

/// Returns the connection of a channel with exactly one server, if the host may make calls and no scan is under way.
#[inline(always)]
fn only_server(core: &mut Core, channel: &ChannelName) -> Option<ConnectionIx> {
    if !core.host.state.admits() || core.ends.scan.is_under_way() {
        return None;
    }
    selection::only_server(&mut core.topologies, &core.table, channel)
}

/// Sends a message to one peer. Returns its connection.
#[inline(never)]
pub(crate) fn send_message(
    core: &mut Core,
    to: Target<'_>,
    parts: &[&[u8]],
) -> Result<ConnectionIx, SendError> {
    let implied_channel = peer_channel(core, to, parts, CallKind::Message)?.cloned();
    let record = message_record(to, implied_channel.as_ref());
    let bytes = size(&record, parts);
    let connection = pick(core, to, parts, bytes, CallKind::Message)?;
    send_payload(core, connection, &record, parts, bytes, WhenFull::Refuse)
        .inspect_err(|error| note_keyed_refusal(core, to, connection, *error))?;
    note_keyed_message(core, to, connection);
    Ok(connection)
}

/// Sends a message on the connection that [`joining::join_message`] has picked, unless the engine has stopped since.
pub(crate) fn send_message_on(
    core: &mut Core,
    index: ConnectionIx,
    to: Target<'_>,
    parts: &[&[u8]],
) -> Result<(), SendError> {
    if core.host.state == HostState::Stopped {
        return Err(SendError::ShuttingDown);
    }
    let implied_channel = peer_channel(core, to, parts, CallKind::Message)?.cloned();
    let record = message_record(to, implied_channel.as_ref());
    send_payload_outlined(core, index, &record, parts)
        .inspect_err(|error| note_keyed_refusal(core, to, index, *error))?;
    note_keyed_message(core, to, index);
    Ok(())
}

#[inline]
fn message_record<'a>(to: Target<'a>, implied_channel: Option<&'a ChannelName>) -> Record<'a> {
    to.channel()
        .or(implied_channel)
        .map_or(Record::NodeSend, |channel| Record::ChannelSend { channel: Name::from(channel) })
}

/// Returns the channel of a connection of ClientServer.
#[inline]
fn channel_of<'a>(topologies: &'a Topologies, connection: &Connection) -> Option<&'a ChannelName> {
    match &topologies.get(connection.topology).name {
        TopologyName::ClientServer(channel) => Some(channel),
        _ => None,
    }
}

/// Sends a request to one peer. The request is pending from now on.
pub(crate) fn send_request(
    core: &mut Core,
    to: Target<'_>,
    parts: &[&[u8]],
    timeout: Duration,
    called_at: Option<RealTime>,
) -> Result<RequestId, SendError> {
    // Both arms do the same. `request` is inlined, so the first becomes a fast path for the most common call.
    match (to, parts) {
        (Target::Channel(channel), &[part]) => {
            request::<false>(core, Target::Channel(channel), &[part], timeout, called_at)
        }
        _ => request::<false>(core, to, parts, timeout, called_at),
    }
}

/// Sends a request that takes pieces. A peer that cannot send any gets an ordinary request.
pub(crate) fn send_stream_request(
    core: &mut Core,
    to: Target<'_>,
    parts: &[&[u8]],
    timeout: Duration,
    called_at: Option<RealTime>,
) -> Result<RequestId, SendError> {
    let request = request::<true>(core, to, parts, timeout, called_at)?;
    core.requests.stream(request);
    Ok(request)
}

#[inline(always)]
fn request<const TAKES_PIECES: bool>(
    core: &mut Core,
    to: Target<'_>,
    parts: &[&[u8]],
    timeout: Duration,
    called_at: Option<RealTime>,
) -> Result<RequestId, SendError> {
    // Refuse before `pick`, or the load balancer would count a call that the chosen peer never gets.
    if core.requests.is_full() {
        return Err(SendError::TooManyRequests);
    }
    let implied_channel = peer_channel(core, to, parts, CallKind::Request)?.cloned();
    let channel = to.channel().or(implied_channel.as_ref()).map(Name::from);
    let plain = |correlation| match channel {
        Some(channel) => Record::ChannelRequest { correlation, channel },
        None => Record::NodeRequest { correlation },
    };
    // The correlation is not known yet, but all have the same size.
    let bytes = size(&plain(Correlation::new(1).ok_or(SendError::TooManyRequests)?), parts);
    let connection = pick(core, to, parts, bytes, CallKind::Request)?;
    let picked = core.table.get(connection).ok_or(LOST)?;
    let is_trial = !picked.has_free_place(&core.requests);
    if is_trial && !picked.has_place(&core.requests) {
        return Err(refuse_for_place(core, to, connection, bytes));
    }
    // The time-out is sent along if the peer understands it, unless that would exceed the peer's size limit.
    let is_timed = picked.calls.is_extended && check_size(picked, bytes + TIME_BYTES).is_ok();
    let is_streamed = TAKES_PIECES && picked.calls.has_streams;
    if is_streamed {
        check_size(picked, bytes + TIME_BYTES)?;
    }
    // The reply will come on this connection, and must not wait behind the shares of all the host's own clients.
    if picked.partner.is_none() {
        core.rotation.await_answer(picked.account);
    }
    // The serial finds the request in the queue, and the number names it in a `cancel` record (`flow/ledger.rs`).
    let serial = picked.ledger.accepted + 1;
    let number = serial - picked.ledger.withdrawn.applied;
    let now = core.call_time(called_at);
    let position = Position { serial, number, is_late: false, begun: now };
    let request = core
        .requests
        .begin_at(connection.number(), now.plus(timeout), position)
        .map_err(|_| SendError::TooManyRequests)?;
    let correlation = Correlation::new(request.correlation()).ok_or(SendError::TooManyRequests)?;
    let sent = if is_timed {
        let record = Record::TimedRequest { correlation, millis: millis(timeout), channel, is_streamed };
        send_payload(core, connection, &record, parts, bytes + TIME_BYTES, WhenFull::Refuse)
    } else {
        send_payload_outlined(core, connection, &plain(correlation), parts)
    };
    if let Err(error) = sent {
        core.requests.abandon(request);
        note_keyed_refusal(core, to, connection, error);
        return Err(error);
    }
    note_keyed_request(core, to, connection, request);
    if let Some(picked) = core.table.get_mut(connection).filter(|_| is_timed) {
        picked.queue.note_timed_request(now);
    }
    if is_trial {
        places::begin_trial(core, connection);
    }
    Ok(request)
}

/// Returns the error for a request whose member is at the host's limit, and arranges for `Event::Writable`.
#[cold]
fn refuse_for_place(core: &mut Core, to: Target<'_>, index: ConnectionIx, bytes: usize) -> SendError {
    // The fast path of `pick` has chosen the only server of this channel.
    if let Target::Channel(_) = to {
        return refuse_channel_call(core, to, index, bytes, CallKind::Request);
    }
    let Some(member) = core.table.get_mut(index) else { return LOST };
    if let Err(error) = check_size(member, bytes) {
        return error;
    }
    member.sent.queue_full += 1;
    if let Some(places) = &mut member.calls.places {
        places.is_wanted = true;
    }
    note_keyed_refusal(core, to, index, SendError::WouldBlock);
    SendError::WouldBlock
}

/// Returns the channel that a call to one peer of ClientServer implies, or `None` for any other call.
///
/// Also checks a server's call to its client, which takes no requests, and messages only with the calls extension.
/// These messages may fill only half of the queue, so that replies still find room.
#[inline(always)]
fn peer_channel<'c>(
    core: &'c mut Core,
    to: Target<'_>,
    parts: &[&[u8]],
    kind: CallKind,
) -> Result<Option<&'c ChannelName>, SendError> {
    // Every caller sums the sizes of the parts next, which must not overflow.
    check_addressable(parts)?;
    let Target::Peer(id) = to else { return Ok(None) };
    let Some(connection) = core.table.find_mut(id).filter(|each| each.takes_work()) else { return Ok(None) };
    let Some(channel) = channel_of(&core.topologies, connection) else { return Ok(None) };
    if connection.is_accepted() {
        if kind == CallKind::Request || !connection.calls.is_extended {
            return Err(SendError::Unsupported);
        }
        let bytes = size(&Record::ChannelSend { channel: Name::from(channel) }, parts);
        let batched = batch::batched_bytes(bytes, parts.len());
        // A host that may not call must get `ShuttingDown` from `pick`, instead of waiting for room.
        if !connection.queue.is_half_empty_for(batched) && may_call(core.host.state, to) {
            return Err(would_block(connection));
        }
    }
    Ok(Some(channel))
}

/// Refuses a call for lack of room, and arranges for `Event::Writable`.
#[cold]
pub(super) fn would_block(connection: &mut Connection) -> SendError {
    connection.sent.queue_full += 1;
    connection.wants_room = true;
    SendError::WouldBlock
}

/// Answers a request. If the answer cannot be sent, the request stays open and its token stays valid.
pub(crate) fn send_reply(
    core: &mut Core,
    token: &ReplyToken,
    outcome: Outcome,
    parts: &[&[u8]],
) -> Result<(), SendError> {
    check_parts(parts, 0)?;
    let (owner, correlation) = core.replies.peek(token).ok_or(SendError::RequestGone)?;
    let correlation = Correlation::new(correlation).ok_or(SendError::RequestGone)?;
    let index = ConnectionIx::of_number(owner);
    let connection = core.table.get(index).filter(|it| it.is_live()).ok_or(LOST)?;
    let lane = connection.partner.unwrap_or(index);
    let counts_for_hint = super::hints::counts_replies(core, connection);
    let record = Record::Reply { correlation, outcome };
    let when_full = if core.replies.is_in_handler(token) { WhenFull::Overfill } else { WhenFull::Refuse };
    send_answer(core, lane, &record, parts, when_full)?;
    if counts_for_hint && outcome == Outcome::Reply {
        super::hints::note_reply(core, token);
    }
    forget(core, token);
    Ok(())
}

/// Closes an incoming request, and sends nothing. Returns whether it was open.
#[inline]
pub(crate) fn forget(core: &mut Core, token: &ReplyToken) -> bool {
    let Some((index, _)) = take(core, token) else { return false };
    if let Some(connection) = core.table.get_mut(index) {
        // A close or a drain may have waited for this request.
        core.ends.touch(connection);
    }
    true
}

/// Closes an incoming request, and declines it as [`decline`] does. Returns whether it was open.
pub(crate) fn decline_open(core: &mut Core, token: &ReplyToken, reason: DeclineReason) -> bool {
    let Some((owner, correlation)) = core.replies.peek(token) else { return false };
    forget(core, token);
    if let Some(correlation) = Correlation::new(correlation) {
        decline(core, ConnectionIx::of_number(owner), correlation, reason);
    }
    true
}

/// Frees the place of an incoming request. Returns its connection and its correlation, if it was open.
#[inline(always)]
fn take(core: &mut Core, token: &ReplyToken) -> Option<(ConnectionIx, Option<Correlation>)> {
    let (owner, correlation, asked) = core.replies.take_asked(token)?;
    let index = ConnectionIx::of_number(owner);
    if let Some(asked) = asked.filter(|_| !core.followed.is_empty()) {
        watching::end(core, index, asked.record);
    }
    if let Some(asked) = asked.filter(|asked| asked.has_waited) {
        super::shedding::note_end(core, index, &asked, false);
    }
    Some((index, Correlation::new(correlation)))
}

/// Declines a request that the host neither answered nor claimed. The request is over even if the answer
/// cannot be sent.
pub(crate) fn decline_unclaimed(core: &mut Core, token: &ReplyToken, reason: DeclineReason) {
    let open = take(core, token);
    // No answer could reach a caller that is gone, so this is no mistake of the host, and is not counted.
    if open.is_none_or(|(index, _)| core.table.get(index).is_some_and(Connection::has_ended)) {
        return;
    }
    core.stats.counters.unclaimed += 1;
    let unclaimed = core.stats.counters.unclaimed;
    // Log again each time the count has doubled.
    if unclaimed.is_power_of_two() {
        core.log(
            About::Host,
            Level::Warn,
            anonymous!(
                "a request was neither answered nor claimed: declined as {}, {} so far",
                reason,
                unclaimed
            ),
        );
    }
    if let Some((index, Some(correlation))) = open {
        decline(core, index, correlation, reason);
    }
}

/// Declines the request that is being handled. If the queue to a caller without credit is full, the answer is
/// dropped. The caller's own time-out then ends the request.
pub(super) fn decline(core: &mut Core, index: ConnectionIx, correlation: Correlation, kind: DeclineReason) {
    let lane = reply_lane(&core.table, index);
    let record = Record::Reply { correlation, outcome: Outcome::Failed(kind) };
    let Some(connection) = core.table.get_mut(lane) else { return };
    // A request can still arrive after the end of its connection or our notice of a stop, when no answer gets through.
    if connection.has_ended() || connection.confirmed_close().is_some_and(|close| close.says_stopped) {
        return;
    }
    // Room is checked here, because a refusal would cause an `Event::Writable` for a call that the host never made.
    if connection.has_credit() || connection.queue.has_room(batch::batched_bytes(record.head_bytes(), 0)) {
        let _ = send_answer(core, lane, &record, &[], WhenFull::Overfill);
    } else {
        connection.sent.queue_full += 1;
    }
}

/// Sends a reply or a decline. If the queue is full after that, holds the further requests of a peer with credit.
#[inline(always)]
fn send_answer(
    core: &mut Core,
    lane: ConnectionIx,
    record: &Record<'_>,
    parts: &[&[u8]],
    when_full: WhenFull,
) -> Result<(), SendError> {
    send_payload(core, lane, record, parts, size(record, parts), when_full)?;
    if core.table.get(lane).is_some_and(|it| it.queue.is_full() && it.has_credit()) {
        egress::hold_requests(&mut core.table, lane);
    }
    Ok(())
}

/// Checks that a call is allowed, and selects its connection. `bytes` leaves out the time-out of a request, which only
/// some peers get.
#[inline]
fn pick(
    core: &mut Core,
    to: Target<'_>,
    parts: &[&[u8]],
    bytes: usize,
    kind: CallKind,
) -> Result<ConnectionIx, SendError> {
    check_parts(parts, 1)?;
    if !may_call(core.host.state, to) {
        return Err(SendError::ShuttingDown);
    }
    let batched = batch::batched_bytes(bytes, parts.len());
    let time_bytes = if kind == CallKind::Request { TIME_BYTES } else { 0 };
    let batched_for = move |member: &Connection| batched + time_bytes * usize::from(member.calls.is_extended);
    let only = if let Target::Channel(channel) = to { only_server(core, channel) } else { None };
    match only.and_then(|index| core.table.get(index)) {
        Some(only) if only.takes_work() && only.queue.has_room(batched_for(only)) => Ok(only.id.index()),
        _ => select(core, to, kind, bytes, batched_for),
    }
}

/// Returns whether the host's state allows a new call. A host that leaves makes none, except that a relocating host may
/// call specific peers, to move its work there.
#[inline]
fn may_call(host: HostState, to: Target<'_>) -> bool {
    host.admits()
        || host == HostState::Relocating
            && matches!(to, Target::Node(..) | Target::Server(..) | Target::Peer(_))
}

/// The general path of [`pick`], for any target. `batched_for` returns the batched size of the call for one peer.
#[inline(never)]
fn select(
    core: &mut Core,
    to: Target<'_>,
    kind: CallKind,
    bytes: usize,
    batched_for: impl Fn(&Connection) -> usize,
) -> Result<ConnectionIx, SendError> {
    let Core { topologies, table, loopback, config, requests, .. } = core;
    let is_request = kind == CallKind::Request;
    let has_room = |member: &Connection| has_room(member, batched_for(member), loopback, config);
    let destination = selection::select(topologies, table, requests, (to, is_request), has_room)?;
    match destination {
        Destination::Connection(connection) => {
            if let Some((channel, key)) = to.keyed() {
                keep_key_order(core, connection, channel, key)?;
            }
            Ok(connection)
        }
        Destination::Full(member) => Err(refuse_channel_call(core, to, member, bytes, kind)),
        Destination::Unavailable => Err(SendError::RouteNotConnected(NoRoute::Unavailable)),
        Destination::NotFound => Err(SendError::RouteNotConnected(NoRoute::NotFound)),
    }
}

/// Returns the error for a call to a channel whose members are all full. `member` is one of them.
#[cold]
fn refuse_channel_call(
    core: &mut Core,
    to: Target<'_>,
    member: ConnectionIx,
    bytes: usize,
    kind: CallKind,
) -> SendError {
    let Some(connection) = core.table.get_mut(member) else { return LOST };
    let Some(channel) = to.channel() else { return LOST };
    // Waiting for room would not help a record that is too large.
    if let Err(error) = check_size(connection, bytes) {
        return error;
    }
    connection.sent.queue_full += 1;
    let topology = connection.topology;
    let needs_place = kind == CallKind::Request && connection.calls.places.is_some();
    writable::note_refused(
        core,
        topology,
        channel,
        if needs_place { Obstacle::AllBusy } else { Obstacle::AllFull },
    );
    SendError::WouldBlock
}

/// Accepts a record for which the caller has found room.
#[inline]
pub(super) fn send_admitted(
    core: &mut Core,
    index: ConnectionIx,
    record: &Record<'_>,
    parts: &[&[u8]],
    bytes: usize,
) -> Result<(), SendError> {
    send_payload(core, index, record, parts, bytes, WhenFull::Overfill)
}

/// One shared copy of [`send_payload`] for the rarer calls, where inlining it would only enlarge the code.
#[inline(never)]
fn send_payload_outlined(
    core: &mut Core,
    index: ConnectionIx,
    record: &Record<'_>,
    parts: &[&[u8]],
) -> Result<(), SendError> {
    send_payload(core, index, record, parts, size(record, parts), WhenFull::Refuse)
}

/// Accepts a record of `bytes`, unless it exceeds the peer's limit or the queue is full.
#[inline(always)]
fn send_payload(
    core: &mut Core,
    index: ConnectionIx,
    record: &Record<'_>,
    parts: &[&[u8]],
    bytes: usize,
    when_full: WhenFull,
) -> Result<(), SendError> {
    // The scan may not have reached this connection yet, and its update must precede this record.
    if core.ends.scan.is_under_way() {
        notices::follow(core, index);
    }
    let mut connection = core.table.get_mut(index).ok_or(LOST)?;
    check_size(connection, bytes)?;
    check_memory(bytes, 1)?;
    let batched = batch::batched_bytes(bytes, parts.len());
    if !has_room(connection, batched, &core.loopback, &core.config) {
        // A node's reply to itself always has room, because the number of open requests is bounded.
        let is_own_reply = matches!(connection.side, Side::Loopback) && !record.carries_new_work();
        // Further requests are held only if both lanes have credit. Otherwise overfilling would have no bound.
        let can_hold_requests =
            core.table.pair(index).all(|lane| core.table.get(lane).is_some_and(Connection::has_credit));
        let may_overfill = is_own_reply || (when_full == WhenFull::Overfill && can_hold_requests);
        connection = core.table.get_mut(index).ok_or(LOST)?;
        if !may_overfill {
            return Err(would_block(connection));
        }
    }
    let serial = connection.ledger.accepted + 1;
    let pool = core.io.pool();
    if let Some(open) = connection.queue.join_or_begin(serial, batched, pool) {
        batch::put_record(open, record, parts);
        egress::flush_soon(&mut core.sending, connection);
    } else if egress::accept(core, index, *record, parts, batched).is_ok() {
        connection = core.table.get_mut(index).ok_or(LOST)?;
    } else {
        lifecycle::transport_lost(core, index);
        return Err(LOST);
    }
    connection.account(record.payload(), bytes);
    // Without this flush, an open batch at `queue_bytes_max` would refuse the rest of a burst, although it could be
    // sent.
    if connection.queue.is_at_bound() {
        lifecycle::flush(core, index);
    }
    Ok(())
}

/// Returns the lane that carries replies to the peer of an application lane.
#[inline]
pub(super) fn reply_lane(table: &Table, index: ConnectionIx) -> ConnectionIx {
    table.get(index).and_then(|connection| connection.partner).unwrap_or(index)
}
