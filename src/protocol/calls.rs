//! The host's messages, requests and replies: picks the connection, and accepts the record or refuses it.

use std::time::Duration;

use super::{egress, lifecycle};
use crate::config::Config;
use crate::error::{NoRoute, SendError};
use crate::logs::{About, Level};
use crate::name::{ChannelName, TopologyName};
use crate::requests::outgoing::Place;
use crate::requests::{ReplyToken, RequestId};
use crate::state::Core;
use crate::state::connection::loopback::Loopback;
use crate::state::connection::{Connection, Side};
use crate::state::events::HostEvent;
use crate::state::ids::ConnectionIx;
use crate::state::topology::routing::{Destination, Target};
use crate::state::topology::selection;
use crate::wire::calls::millis;
use crate::wire::{Correlation, DeclineReason, HostState, Name, Outcome, PARTS_MAX, Record, pack};

/// How many messages and requests a mesh node may queue to itself for each frame that `queue_frames_max`
/// allows. These records are never packed, so each needs a place of its own.
const LOOPBACK_FRAMES: usize = 8;
const LOST: SendError = SendError::RouteNotConnected(NoRoute::Lost);

/// Sends a message to one peer.
#[inline(always)]
pub(crate) fn send_message(core: &mut Core, to: Target<'_>, parts: &[&[u8]]) -> Result<(), SendError> {
    let named = peer_channel(core, to, false)?;
    let record = to
        .channel()
        .or(named.as_ref())
        .map_or(Record::NodeSend, |channel| Record::ChannelSend { channel: Name::from(channel) });
    let bytes = size(&record, parts);
    let connection = pick(core, to, parts, bytes)?;
    send_payload(core, connection, &record, parts, bytes, false)
}

/// Sends a request to one peer. The request is pending from now on.
pub(crate) fn send_request(
    core: &mut Core,
    to: Target<'_>,
    parts: &[&[u8]],
    timeout: Duration,
) -> Result<RequestId, SendError> {
    // Refuse before `pick`, because each pick uses up a turn of the chosen peer.
    if core.requests.is_full() {
        return Err(SendError::TooManyRequests);
    }
    let named = peer_channel(core, to, true)?;
    let channel = to.channel().or(named.as_ref()).map(Name::from);
    let record = |number, is_timed| {
        let correlation = Correlation::new(number).ok_or(SendError::TooManyRequests)?;
        Ok::<_, SendError>(match channel {
            _ if is_timed => Record::TimedRequest { correlation, millis: millis(timeout), channel },
            Some(channel) => Record::ChannelRequest { correlation, channel },
            None => Record::NodeRequest { correlation },
        })
    };
    let connection = pick(core, to, parts, size(&record(1, false)?, parts))?;
    let picked = core.table.get(connection).ok_or(LOST)?;
    // A request at the peer's limit has no room for its time.
    let is_timed = picked.calls.is_extended && check_size(picked, size(&record(1, true)?, parts)).is_ok();
    let serial = picked.ledger.accepted + 1;
    let place = Place { serial, number: serial - picked.ledger.withdrawn.applied };
    let deadline = core.clock_now().plus(timeout);
    let request =
        core.requests.begin(connection.number(), deadline).map_err(|_| SendError::TooManyRequests)?;
    core.requests.set_place(request, place);
    let sent = record(request.correlation(), is_timed)
        .and_then(|record| send_payload(core, connection, &record, parts, size(&record, parts), false));
    if sent.is_err() {
        core.requests.abandon(request);
    }
    sent.map(|()| request)
}

/// Returns the channel of a call to one peer of ClientServer. Refuses what a client cannot take. Messages to a
/// client leave half of its queue to the replies.
#[inline(always)]
fn peer_channel(core: &mut Core, to: Target<'_>, is_request: bool) -> Result<Option<ChannelName>, SendError> {
    let Target::Peer(id) = to else { return Ok(None) };
    let Some(connection) = core.table.find_mut(id).filter(|each| each.takes_work()) else { return Ok(None) };
    let TopologyName::ClientServer(channel) = &core.topologies.get(connection.topology).name else {
        return Ok(None);
    };
    if connection.route().is_some() {
        if is_request || !connection.calls.is_extended {
            return Err(SendError::Unsupported);
        }
        if !connection.queue.is_writable() {
            return Err(would_block(connection));
        }
    }
    Ok(Some(channel.clone()))
}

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
    if !core.table.get(index).is_some_and(Connection::is_ready) {
        return Err(LOST);
    }
    let record = Record::Reply { correlation, outcome };
    send_answer(core, reply_lane(core, index), &record, parts, core.replies.is_in_handler(token))?;
    core.replies.take(token);
    Ok(())
}

/// Declines a request that the host neither answered nor claimed. The request is over even if the answer
/// cannot be sent.
pub(crate) fn decline_unclaimed(core: &mut Core, token: &ReplyToken, reason: DeclineReason) {
    core.counters.unclaimed += 1;
    let unclaimed = core.counters.unclaimed;
    // Log again each time the count has doubled.
    if unclaimed.is_power_of_two() {
        core.log(
            About::Host,
            Level::Warn,
            format_args!(
                "a request was neither answered nor claimed: declined as {reason}, {unclaimed} so far"
            ),
        );
    }
    if let Some((owner, Some(correlation))) =
        core.replies.take(token).map(|(owner, id)| (owner, Correlation::new(id)))
    {
        decline(core, ConnectionIx::of_number(owner), correlation, reason);
    }
}

/// Declines the request that is being handled. If the queue to a caller without credit is full, the answer is
/// dropped. The caller's own time-out then ends the request.
pub(super) fn decline(core: &mut Core, index: ConnectionIx, correlation: Correlation, kind: DeclineReason) {
    let (lane, record) =
        (reply_lane(core, index), Record::Reply { correlation, outcome: Outcome::Failed(kind) });
    // A request can still arrive after its connection has ended, or has said so.
    let is_open =
        |each: &&mut Connection| !each.has_ended() && each.parting.is_none_or(|it| !it.says_stopped);
    let Some(connection) = core.table.get_mut(lane).filter(is_open) else { return };
    if connection.has_credit() || connection.queue.has_room(pack::packed_bytes(record.head_bytes(), 0)) {
        let _ = send_answer(core, lane, &record, &[], true);
    } else {
        connection.sent.queue_full += 1;
    }
}

/// Sends an answer. A peer with credit has a place for the answer to the request that is being handled, because
/// its next request waits while answers fill the queue.
#[inline]
fn send_answer(
    core: &mut Core,
    lane: ConnectionIx,
    record: &Record<'_>,
    parts: &[&[u8]],
    is_in_handler: bool,
) -> Result<(), SendError> {
    send_payload(core, lane, record, parts, size(record, parts), is_in_handler)?;
    if core.table.get(lane).is_some_and(|it| it.queue.is_full() && it.has_credit()) {
        egress::back_up(core, lane);
    }
    Ok(())
}

/// Selects the connection for a call.
#[inline(always)]
fn pick(core: &mut Core, to: Target<'_>, parts: &[&[u8]], bytes: usize) -> Result<ConnectionIx, SendError> {
    check_parts(parts, 1)?;
    // A host that leaves makes no new calls, but its accepted work goes on. A relocating host may still call
    // nodes by RID, to move its work there.
    let may_call = match core.host_state {
        HostState::Preparing | HostState::Serving => true,
        HostState::Relocating => matches!(to, Target::Node(..) | Target::Peer(_)),
        HostState::Draining | HostState::Stopped | HostState::Error => false,
    };
    if !may_call {
        return Err(SendError::ShuttingDown);
    }
    let Core { topologies, table, loopback, config, requests, .. } = core;
    if let Some(only) = selection::only_server(topologies, table, to) {
        if only.queue.has_room(pack::packed_bytes(bytes, parts.len())) {
            return Ok(only.id.index());
        }
    }
    let packed = pack::packed_bytes(bytes, parts.len());
    match selection::select(topologies, table, requests, to, |member| {
        has_room(member, packed, loopback, config)
    })? {
        Destination::Connection(connection) => Ok(connection),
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
    let full = &mut core.sending.full_channels;
    if !full.iter().any(|(topology, name)| *topology == connection.topology && name == channel) {
        full.push((connection.topology, channel.clone()));
    }
    SendError::WouldBlock
}

/// Notifies the host of each full channel on which a call would not meet `WouldBlock` any more.
pub(crate) fn emit_writable_channels(core: &mut Core) {
    let mut at = 0;
    while let Some((topology, channel)) = core.sending.full_channels.get(at) {
        let topology = core.topologies.get(*topology);
        if core.host_state.admits()
            && selection::are_all(&topology.end, &core.table, channel, |member| !is_writable(core, member))
        {
            at += 1;
        } else {
            let (_, channel) = core.sending.full_channels.remove(at);
            core.tell(HostEvent::ChannelWritable(topology.name.clone(), channel));
        }
    }
}

/// Notifies the host if a mesh node waits for room in the queue to itself, and room has come.
pub(crate) fn emit_writable_loopbacks(core: &mut Core) {
    let waiting = |core: &Core| {
        let mut own =
            core.topologies.iter().filter_map(|(index, _)| Some(core.topologies.node(index)?.loopback));
        own.find(|&own| core.table.get(own).is_some_and(|own| own.wants_room && is_writable(core, own)))
    };
    while let Some(own) = waiting(core) {
        egress::emit_writable(core, own);
    }
}

fn is_writable(core: &Core, connection: &Connection) -> bool {
    match connection.side {
        Side::Loopback => 2 * core.loopback.calls(connection.id.index()) < own_calls_max(&core.config),
        Side::Dialled { .. } | Side::Accepted { .. } => connection.queue.is_writable(),
    }
}

#[inline]
fn has_room(connection: &Connection, packed: usize, loopback: &Loopback, config: &Config) -> bool {
    match connection.side {
        Side::Loopback => loopback.calls(connection.id.index()) < own_calls_max(config),
        Side::Dialled { .. } | Side::Accepted { .. } => connection.queue.has_room(packed),
    }
}

fn own_calls_max(config: &Config) -> usize {
    LOOPBACK_FRAMES * usize::from(config.queue_frames_max)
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
    let mut connection = core.table.get_mut(index).ok_or(LOST)?;
    check_size(connection, bytes)?;
    let packed = pack::packed_bytes(bytes, parts.len());
    if !has_room(connection, packed, &core.loopback, &core.config) {
        // A node's reply to itself always has room, because the number of open requests is bounded.
        let is_own_reply = matches!(connection.side, Side::Loopback) && !record.carries_new_work();
        if !(is_own_reply || is_in_handler && connection.has_credit()) {
            return Err(would_block(connection));
        }
    }
    if connection.queue.joins(packed) {
        connection.queue.append(
            packed,
            #[inline(always)]
            |open| pack::put_record(open, record, parts),
        );
        egress::flush_soon(&mut core.sending, connection);
    } else if egress::accept(core, index, record, parts, packed).is_ok() {
        connection = core.table.get_mut(index).ok_or(LOST)?;
    } else {
        lifecycle::transport_lost(core, index);
        return Err(LOST);
    }
    connection.sent.count(bytes);
    connection.ledger.accept(record);
    Ok(())
}

#[inline]
fn size(record: &Record<'_>, parts: &[&[u8]]) -> usize {
    record.head_bytes() + parts.iter().map(|part| part.len()).sum::<usize>()
}

#[inline]
fn check_size(connection: &Connection, bytes: usize) -> Result<(), SendError> {
    let bytes_max = if connection.peer_bytes_max == 0 { u32::MAX } else { connection.peer_bytes_max };
    if bytes > bytes_max as usize { Err(SendError::TooLarge { bytes, bytes_max }) } else { Ok(()) }
}

/// Returns the lane that carries replies to the peer of an application lane.
fn reply_lane(core: &Core, index: ConnectionIx) -> ConnectionIx {
    core.table.get(index).and_then(|connection| connection.partner).unwrap_or(index)
}

#[inline]
fn check_parts(parts: &[&[u8]], least: usize) -> Result<(), SendError> {
    match parts.len() {
        count if count < least => Err(SendError::NoParts),
        0..=PARTS_MAX => Ok(()),
        parts => Err(SendError::TooManyParts { parts }),
    }
}
