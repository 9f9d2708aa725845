//! The host's messages, requests and replies: picks the connection, and accepts the record or refuses it.

use std::time::Duration;

use super::lifecycle;
use super::notices;
use super::transfer::writable::has_room;
use super::transfer::{egress, writable};
use crate::clock::RealTime;
use crate::error::{NoRoute, SendError};
use crate::logs::{About, Level, anonymous};
use crate::name::{ChannelName, TopologyName};
use crate::requests::outgoing::Position;
use crate::requests::{ReplyToken, RequestId};
use crate::rng::fnv1a;
use crate::state::Core;
use crate::state::connection::sending::{Obstacle, Sending};
use crate::state::connection::{Connection, Side};
use crate::state::ids::ConnectionIx;
use crate::state::table::Table;
use crate::state::topology::routing::{Destination, Target};
use crate::state::topology::{Topology, handover, selection};
use crate::wire::calls::{TIME_BYTES, millis};
use crate::wire::{Correlation, DeclineReason, HostState, Name, Outcome, PARTS_MAX, Record, batch};

const LOST: SendError = SendError::RouteNotConnected(NoRoute::Lost);

/// Accepts a message of a client with one server, if it joins an open batch. Returns whether it has. This is all that most
/// messages of a burst need.
#[inline]
pub(crate) fn join_only_server(core: &mut Core, channel: &ChannelName, parts: &[&[u8]]) -> bool {
    let Some(index) = only_server(core, channel).filter(|_| check_parts(parts, 1).is_ok()) else {
        return false;
    };
    let Some(only) = core.table.get_mut(index).filter(|it| it.takes_work()) else { return false };
    join(&mut core.sending, only, &Record::ChannelSend { channel: Name::from(channel) }, parts)
}

/// Returns the connection for a call to a channel with one server, if the host neither leaves nor has news for its peers.
#[inline]
fn only_server(core: &mut Core, channel: &ChannelName) -> Option<ConnectionIx> {
    let may_call = core.host.state.admits() && !core.ends.scan.is_under_way();
    may_call.then(|| selection::only_server(&mut core.topologies, &core.table, channel))?
}

/// Accepts a message if it joins the open batch of a connection. Returns whether it has.
#[inline]
fn join(sending: &mut Sending, connection: &mut Connection, record: &Record<'_>, parts: &[&[u8]]) -> bool {
    let bytes = size(record, parts);
    let batched = batch::batched_bytes(bytes, parts.len());

    let has_room = connection.queue.has_room(batched) && connection.queue.stays_below_bound(batched);
    if !(has_room && check_size(connection, bytes).is_ok()) {
        return false;
    }
    let Some(open) = connection.queue.join(batched) else { return false };
    connection.sent.count(bytes);
    connection.ledger.accept(record);
    batch::put_record(open, record, parts);
    egress::flush_soon(sending, connection);
    true
}

/// Sends a message to one peer. Returns its connection.
#[inline(never)]
pub(crate) fn send_message(
    core: &mut Core,
    to: Target<'_>,
    parts: &[&[u8]],
) -> Result<ConnectionIx, SendError> {
    let implied_channel = peer_channel(core, to, parts, false)?;
    let record = message_record(to, implied_channel.as_ref());
    let bytes = size(&record, parts);
    let connection = pick(core, to, parts, bytes, 0)?;
    send_payload(core, connection, &record, parts, bytes, false)
        .inspect_err(|error| note_keyed_refusal(core, to, connection, *error))?;
    Ok(connection)
}

/// Accepts a message if it joins an open batch, which touches no socket. Otherwise returns the connection that was picked
/// for it.
#[inline(never)]
pub(crate) fn join_message(
    core: &mut Core,
    to: Target<'_>,
    parts: &[&[u8]],
) -> Result<Option<ConnectionIx>, SendError> {
    let implied_channel = peer_channel(core, to, parts, false)?;
    let record = message_record(to, implied_channel.as_ref());
    let bytes = size(&record, parts);
    let index = pick(core, to, parts, bytes, 0)?;
    let picked = core.table.get_mut(index).filter(|_| !core.ends.scan.is_under_way());
    Ok((!picked.is_some_and(|it| join(&mut core.sending, it, &record, parts))).then_some(index))
}

/// Sends a message on the connection that [`join_message`] has picked, unless the engine has stopped since.
pub(crate) fn send_message_on(
    core: &mut Core,
    index: ConnectionIx,
    to: Target<'_>,
    parts: &[&[u8]],
) -> Result<(), SendError> {
    if core.host.state == HostState::Stopped {
        return Err(SendError::ShuttingDown);
    }
    let implied_channel = peer_channel(core, to, parts, false)?;
    let record = message_record(to, implied_channel.as_ref());
    send_payload_outlined(core, index, &record, parts)
        .inspect_err(|error| note_keyed_refusal(core, to, index, *error))
}

#[inline]
fn message_record<'a>(to: Target<'a>, implied_channel: Option<&'a ChannelName>) -> Record<'a> {
    to.channel()
        .or(implied_channel)
        .map_or(Record::NodeSend, |channel| Record::ChannelSend { channel: Name::from(channel) })
}

/// Sends a request to one peer. The request is pending from now on.
pub(crate) fn send_request(
    core: &mut Core,
    to: Target<'_>,
    parts: &[&[u8]],
    timeout: Duration,
    called_at: Option<RealTime>,
) -> Result<RequestId, SendError> {
    // The compiler makes a copy for the usual call, without the branches for the others.
    match (to, parts) {
        (Target::Channel(channel), &[part]) => {
            request(core, Target::Channel(channel), &[part], timeout, called_at)
        }
        _ => request(core, to, parts, timeout, called_at),
    }
}

#[inline(always)]
fn request(
    core: &mut Core,
    to: Target<'_>,
    parts: &[&[u8]],
    timeout: Duration,
    called_at: Option<RealTime>,
) -> Result<RequestId, SendError> {
    // Refuse before `pick`, because each pick uses up a turn of the chosen peer.
    if core.requests.is_full() {
        return Err(SendError::TooManyRequests);
    }
    let implied_channel = peer_channel(core, to, parts, true)?;
    let channel = to.channel().or(implied_channel.as_ref()).map(Name::from);
    let plain = |correlation| match channel {
        Some(channel) => Record::ChannelRequest { correlation, channel },
        None => Record::NodeRequest { correlation },
    };
    let bytes = size(&plain(Correlation::new(1).ok_or(SendError::TooManyRequests)?), parts);
    let connection = pick(core, to, parts, bytes, TIME_BYTES)?;
    let picked = core.table.get(connection).ok_or(LOST)?;
    // A request at the peer's limit has no room for its time.
    let is_timed = picked.calls.is_extended && check_size(picked, bytes + TIME_BYTES).is_ok();
    if picked.partner.is_none() {
        core.rotation.await_answer(picked.account);
    }
    let serial = picked.ledger.accepted + 1;
    let number = serial - picked.ledger.withdrawn.applied;
    let position = Position { serial, number, is_keyed: to.keyed().is_some(), is_late: false };
    let deadline = core.call_time(called_at).plus(timeout);
    let request = core
        .requests
        .begin_at(connection.number(), deadline, position)
        .map_err(|_| SendError::TooManyRequests)?;
    let correlation = Correlation::new(request.correlation()).ok_or(SendError::TooManyRequests)?;
    let sent = if is_timed {
        let record = Record::TimedRequest { correlation, millis: millis(timeout), channel };
        send_payload(core, connection, &record, parts, bytes + TIME_BYTES, false)
    } else {
        send_payload_outlined(core, connection, &plain(correlation), parts)
    };
    if let Err(error) = sent {
        core.requests.abandon(request);
        note_keyed_refusal(core, to, connection, error);
    }
    sent.map(|()| request)
}

/// Returns the channel of a call to one peer of ClientServer. Refuses what a client cannot take. Messages to a
/// client leave half of its queue to the replies.
#[inline]
fn peer_channel(
    core: &mut Core,
    to: Target<'_>,
    parts: &[&[u8]],
    is_request: bool,
) -> Result<Option<ChannelName>, SendError> {
    // Every caller sums the sizes next.
    check_addressable(parts)?;
    let Target::Peer(id) = to else { return Ok(None) };
    let Some(connection) = core.table.find_mut(id).filter(|each| each.takes_work()) else { return Ok(None) };
    let TopologyName::ClientServer(channel) = &core.topologies.get(connection.topology).name else {
        return Ok(None);
    };
    if connection.is_accepted() {
        if is_request || !connection.calls.is_extended {
            return Err(SendError::Unsupported);
        }
        let bytes = size(&Record::ChannelSend { channel: Name::from(channel) }, parts);
        let batched = batch::batched_bytes(bytes, parts.len());
        if !connection.queue.is_half_empty_for(batched) && may_call(core.host.state, to) {
            return Err(would_block(connection));
        }
    }
    Ok(Some(channel.clone()))
}

#[cold]
fn would_block(connection: &mut Connection) -> SendError {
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
    let is_counted = super::hints::counts_replies(core, connection);
    let record = Record::Reply { correlation, outcome };
    send_answer(core, lane, &record, parts, core.replies.is_in_handler(token))?;
    if is_counted && outcome == Outcome::Reply {
        super::hints::note_reply(core, token);
    }
    forget(core, token);
    Ok(())
}

/// Ends an open request without an answer. Returns whether it was open.
#[inline]
pub(crate) fn forget(core: &mut Core, token: &ReplyToken) -> bool {
    let Some((owner, _)) = core.replies.take(token) else { return false };
    if let Some(connection) = core.table.get_mut(ConnectionIx::of_number(owner)) {
        core.ends.touch(connection);
    }
    true
}

/// Declines a request that the host neither answered nor claimed. The request is over even if the answer
/// cannot be sent.
pub(crate) fn decline_unclaimed(core: &mut Core, token: &ReplyToken, reason: DeclineReason) {
    let open =
        core.replies.take(token).map(|(owner, id)| (ConnectionIx::of_number(owner), Correlation::new(id)));
    // No answer can reach a caller that is gone, so its host has neglected nothing.
    if open.is_some_and(|(index, _)| core.table.get(index).is_some_and(Connection::has_ended)) {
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
    let (lane, record) =
        (reply_lane(&core.table, index), Record::Reply { correlation, outcome: Outcome::Failed(kind) });
    // A request can still arrive after its connection has ended, or has said so.
    let is_open = |each: &&mut Connection| {
        !each.has_ended() && each.confirmed_close().is_none_or(|it| !it.says_stopped)
    };
    let Some(connection) = core.table.get_mut(lane).filter(is_open) else { return };
    if connection.has_credit() || connection.queue.has_room(batch::batched_bytes(record.head_bytes(), 0)) {
        let _ = send_answer(core, lane, &record, &[], true);
    } else {
        connection.sent.queue_full += 1;
    }
}

/// Sends an answer. A peer with credit has a place for the answer to the request that is being handled, because
/// its next request waits while answers fill the queue.
#[inline(always)]
fn send_answer(
    core: &mut Core,
    lane: ConnectionIx,
    record: &Record<'_>,
    parts: &[&[u8]],
    is_in_handler: bool,
) -> Result<(), SendError> {
    send_payload(core, lane, record, parts, size(record, parts), is_in_handler)?;
    if core.table.get(lane).is_some_and(|it| it.queue.is_full() && it.has_credit()) {
        egress::hold_requests(&mut core.table, lane);
    }
    Ok(())
}

/// Selects the connection for a call. It has `time_bytes` more for a peer that takes the time-out of a request.
#[inline]
fn pick(
    core: &mut Core,
    to: Target<'_>,
    parts: &[&[u8]],
    bytes: usize,
    time_bytes: usize,
) -> Result<ConnectionIx, SendError> {
    check_parts(parts, 1)?;
    if !may_call(core.host.state, to) {
        return Err(SendError::ShuttingDown);
    }
    let batched = batch::batched_bytes(bytes, parts.len());
    let batched_for = move |member: &Connection| batched + time_bytes * usize::from(member.calls.is_extended);
    let only = if let Target::Channel(channel) = to { only_server(core, channel) } else { None };
    match only.and_then(|index| core.table.get(index)) {
        Some(only) if only.takes_work() && only.queue.has_room(batched_for(only)) => Ok(only.id.index()),
        _ => select(core, (to, time_bytes > 0), bytes, batched_for),
    }
}

/// A host that leaves makes no new calls, but its accepted work goes on. A relocating host may still call
/// peers by RID, to move its work there.
#[inline]
fn may_call(host: HostState, to: Target<'_>) -> bool {
    host.admits()
        || host == HostState::Relocating
            && matches!(to, Target::Node(..) | Target::Server(..) | Target::Peer(_))
}

/// Selects among several members. `batched_for` returns the batched size of the call for one of them.
#[inline(never)]
fn select(
    core: &mut Core,
    (to, is_request): (Target<'_>, bool),
    bytes: usize,
    batched_for: impl Fn(&Connection) -> usize,
) -> Result<ConnectionIx, SendError> {
    let Core { topologies, table, loopback, config, requests, .. } = core;
    match selection::select(topologies, table, requests, (to, is_request), |member| {
        has_room(member, batched_for(member), loopback, config)
    })? {
        Destination::Connection(connection) => {
            to.keyed().map_or(Ok(()), |(channel, key)| keep_key_order(core, connection, channel, key))?;
            Ok(connection)
        }
        Destination::Full(member) => Err(refuse_channel_call(core, to, member, bytes)),
        Destination::Unavailable => Err(SendError::RouteNotConnected(NoRoute::Unavailable)),
        Destination::NotFound => Err(SendError::RouteNotConnected(NoRoute::NotFound)),
    }
}

/// Notes that no member of a channel has room. `member` is one of them.
#[cold]
fn refuse_channel_call(core: &mut Core, to: Target<'_>, member: ConnectionIx, bytes: usize) -> SendError {
    let (Some(connection), Some(channel)) = (core.table.get_mut(member), to.channel()) else { return LOST };
    if let Err(error) = check_size(connection, bytes) {
        return error;
    }
    connection.sent.queue_full += 1;
    let topology = connection.topology;
    writable::note_refused(core, topology, channel, |_| Obstacle::AllFull);
    SendError::WouldBlock
}

/// Refuses a call by key while an earlier owner of the key has unfinished calls, if the host has asked for that.
fn keep_key_order(
    core: &mut Core,
    owner: ConnectionIx,
    channel: &ChannelName,
    key: &[u8],
) -> Result<(), SendError> {
    let Core { table, topologies, requests, .. } = core;
    let owner = table.get(owner).ok_or(LOST)?;
    let (topology, Topology { policy, end, handovers, .. }) =
        (owner.topology, topologies.get_mut(owner.topology));
    if !policy.keeps_key_order {
        return Ok(());
    }
    let calls = handovers.entry(channel.clone()).or_default();
    calls.follow(|| selection::serving(end, table, channel));
    let Err(from) = calls.admit(fnv1a(key), owner, |it| handover::is_finished(table, requests, it)) else {
        return Ok(());
    };
    writable::note_refused(core, topology, channel, |members| Obstacle::Moved { from, members });
    Err(SendError::WouldBlock)
}

/// Notes that the owner of a key had no room. The key may move before that changes.
#[cold]
fn note_keyed_refusal(core: &mut Core, to: Target<'_>, index: ConnectionIx, error: SendError) {
    if let (SendError::WouldBlock, Some((channel, _)), Some(connection)) =
        (error, to.keyed(), core.table.get(index))
    {
        let (topology, owner) = (connection.topology, connection.id);
        writable::note_refused(core, topology, channel, |members| Obstacle::OwnerFull { owner, members });
    }
}

/// Does the same as [`send_payload`], in one copy for the rarer calls.
#[inline(never)]
fn send_payload_outlined(
    core: &mut Core,
    index: ConnectionIx,
    record: &Record<'_>,
    parts: &[&[u8]],
) -> Result<(), SendError> {
    send_payload(core, index, record, parts, size(record, parts), false)
}

/// Accepts a record of `bytes`, unless it exceeds the peer's limit or the queue is full.
#[inline(always)]
fn send_payload(
    core: &mut Core,
    index: ConnectionIx,
    record: &Record<'_>,
    parts: &[&[u8]],
    bytes: usize,
    is_in_handler: bool,
) -> Result<(), SendError> {
    // An update goes before the records of later calls.
    if core.ends.scan.is_under_way() {
        notices::follow(core, index);
    }
    let mut connection = core.table.get_mut(index).ok_or(LOST)?;
    check_size(connection, bytes)?;
    let batched = batch::batched_bytes(bytes, parts.len());
    if !has_room(connection, batched, &core.loopback, &core.config) {
        // A node's reply to itself always has room, because the number of open requests is bounded.
        let is_own_reply = matches!(connection.side, Side::Loopback) && !record.carries_new_work();
        // Only credit on both lanes lets the next request wait, which bounds the replies of handlers.
        let is_bounded =
            core.table.pair(index).all(|lane| core.table.get(lane).is_some_and(Connection::has_credit));
        connection = core.table.get_mut(index).ok_or(LOST)?;
        if !(is_own_reply || is_in_handler && is_bounded) {
            return Err(would_block(connection));
        }
    }
    let (serial, pool) = (connection.ledger.accepted + 1, core.io.pool());
    if let Some(open) = connection.queue.join_or_begin(serial, batched, pool) {
        batch::put_record(open, record, parts);
        egress::flush_soon(&mut core.sending, connection);
    } else if egress::accept(core, index, *record, parts, batched).is_ok() {
        connection = core.table.get_mut(index).ok_or(LOST)?;
    } else {
        lifecycle::transport_lost(core, index);
        return Err(LOST);
    }
    connection.sent.count(bytes);
    if connection.numbers(record) {
        connection.ledger.accept(record);
    }
    // Otherwise an open batch would refuse the rest of a burst, although it could leave.
    if connection.queue.is_at_bound() {
        lifecycle::flush(core, index);
    }
    Ok(())
}

#[inline]
fn size(record: &Record<'_>, parts: &[&[u8]]) -> usize {
    record.head_bytes() + parts.iter().map(|part| part.len()).sum::<usize>()
}

#[inline]
fn check_size(connection: &Connection, bytes: usize) -> Result<(), SendError> {
    let bytes_max = connection.peer_bytes_max;
    if bytes > bytes_max as usize { Err(SendError::TooLarge { bytes, bytes_max }) } else { Ok(()) }
}

/// Returns the lane that carries replies to the peer of an application lane.
#[inline]
fn reply_lane(table: &Table, index: ConnectionIx) -> ConnectionIx {
    table.get(index).and_then(|connection| connection.partner).unwrap_or(index)
}

/// Refuses parts that no buffer could hold together. On 32 bits, parts that share their bytes could overflow a sum of their sizes.
#[inline]
pub(super) fn check_addressable(parts: &[&[u8]]) -> Result<(), SendError> {
    let Ok(bytes_max) = u32::try_from(isize::MAX) else { return Ok(()) };
    let bytes = parts.iter().map(|part| part.len()).fold(0, usize::saturating_add);
    if bytes > bytes_max as usize { Err(SendError::TooLarge { bytes, bytes_max }) } else { Ok(()) }
}

#[inline]
fn check_parts(parts: &[&[u8]], least: usize) -> Result<(), SendError> {
    match parts.len() {
        count if count < least => Err(SendError::NoParts),
        0..=PARTS_MAX => check_addressable(parts),
        parts => Err(SendError::TooManyParts { parts }),
    }
}
