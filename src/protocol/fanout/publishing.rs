//! What a publisher sends, on either transport: records, beacons (heartbeats), and the notice that it has stopped.
//!
//! `io/direct/publisher.rs` does the rest on the direct transport, and `broadcast.rs` on libzmq. Unless a connection is
//! classic, it lets its subscriber detect loss:
//!
//! * Records travel in *envelopes*, which carry a sequence number for their topic.
//! * *Counts* reveal the loss of a topic's last records, which no later sequence number would.
//! * A *stop notice* ends the stream, so that subscribers can tell a graceful close from a crash.

use super::broadcast;
use crate::clock::ClockTime;
use crate::error::{NoRoute, SendError};
use crate::fanout::{TopicTable, sure};
use crate::io::{Record, SocketId, Status, Unpublished};
use crate::logs::{About, Level, anonymous};
use crate::name::{ChannelName, TopologyName};
use crate::protocol::calls::check_addressable;
use crate::protocol::calls::check_memory;
use crate::state::Core;
use crate::state::events::HostEvent;
use crate::state::ids::{SocketIx, TopologyIx};
use crate::state::topology::TopologyEnd;
use crate::state::topology::publishing::Broadcast;
use crate::wire::numbered::STATUS_TOPIC;
use crate::wire::{HostState, PARTS_MAX, RESERVED_TOPIC};

/// The most parts of a published record, without its topic.
pub(crate) const PUBLISHED_PARTS_MAX: usize = PARTS_MAX - 1;

/// What becomes of a record if the queue of a subscriber is full.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WhenFull {
    Drop,
    Refuse,
}

/// Publishes one record.
#[inline]
pub(crate) fn publish(
    core: &mut Core,
    channel: &ChannelName,
    topic: &[u8],
    parts: &[&[u8]],
    when_full: WhenFull,
) -> Result<(), SendError> {
    if topic == RESERVED_TOPIC {
        return Err(SendError::ReservedTopic);
    }
    if parts.len() > PUBLISHED_PARTS_MAX {
        return Err(SendError::TooManyParts { parts: parts.len() });
    }
    check_addressable(parts)?;
    if core.host.state == HostState::Stopped {
        return Err(SendError::ShuttingDown);
    }
    let index = core.topologies.publisher_for_record(channel).ok_or(SendError::UnknownChannel)?;
    let Core { topologies, io, table, sending, .. } = core;
    let topology = topologies.get_mut(index);
    let TopologyEnd::Publisher { socket, state, .. } = &mut topology.end else {
        return Err(SendError::UnknownChannel);
    };
    if state.is_numbered && topic == STATUS_TOPIC {
        return Err(SendError::ReservedTopic);
    }
    let record = Record::new(topic, parts);
    let bytes = topic.len() + record.payload_bytes;
    let bytes_max = if topology.bytes_max == 0 { u32::MAX } else { topology.bytes_max };
    if bytes > bytes_max as usize {
        return Err(SendError::TooLarge { bytes, bytes_max });
    }
    // The record is staged, and then queued.
    check_memory(bytes, 2)?;
    let socket = table.socket(*socket).ok_or(error_of(Unpublished::NoSocket))?.id;
    match &mut state.broadcast {
        None => io.publish(socket, record, when_full == WhenFull::Refuse).map_err(error_of)?,
        Some(_) if when_full == WhenFull::Refuse => return Err(SendError::NeedsDirect),
        Some(state) => {
            if broadcast::publish(io, socket, state, record).map_err(error_of)? {
                sending.envelopes.push(index);
            }
        }
    }
    topology.totals.sent.count(bytes);
    Ok(())
}

fn error_of(reason: Unpublished) -> SendError {
    match reason {
        Unpublished::NoRoom => SendError::WouldBlock,
        Unpublished::RetainLimit => SendError::RetainLimit,
        Unpublished::TopicLimit => SendError::TopicLimit,
        Unpublished::NoSocket => SendError::RouteNotConnected(NoRoute::Lost),
    }
}

/// Returns the socket of a channel's publisher.
pub(crate) fn socket_id(core: &Core, channel: &ChannelName) -> Option<SocketId> {
    let topology = core.topologies.get(core.topologies.publisher(channel)?);
    let TopologyEnd::Publisher { socket, .. } = topology.end else { return None };
    Some(core.table.socket(socket)?.id)
}

/// Returns the topics of a channel, if this host is its publisher and numbers records.
pub(crate) fn topics<'a>(core: &'a Core, channel: &ChannelName) -> Option<&'a TopicTable> {
    match &core.topologies.get(core.topologies.publisher(channel)?).end {
        TopologyEnd::Publisher { state, .. } if let Some(Broadcast { numbers, .. }) = &state.broadcast => {
            numbers.as_ref().map(|numbers| &numbers.topics)
        }
        _ => core.io.topics(socket_id(core, channel)?),
    }
}

/// Drops the retained record of a topic. Returns whether there was one.
pub(crate) fn forget_retained(
    core: &mut Core,
    channel: &ChannelName,
    topic: &[u8],
) -> Result<bool, SendError> {
    let publisher = core.topologies.publisher(channel).and_then(|index| core.topologies.publishing(index));
    let (socket, _) = publisher.ok_or(SendError::UnknownChannel)?;
    Ok(core.table.socket(socket).is_some_and(|socket| core.io.forget_retained(socket.id, topic)))
}

/// Sends the open envelope of each publisher on libzmq.
#[inline]
pub(crate) fn send_envelopes(core: &mut Core) {
    while let Some(index) = core.sending.envelopes.pop() {
        if let Some((socket, state)) = core.topologies.publishing(index)
            && let Some((socket, state)) = core.table.socket(socket).zip(state.broadcast.as_mut())
        {
            broadcast::send_envelope(&mut core.io, socket.id, state);
        }
    }
}

/// Sends a message of the engine. Only a publisher that is always numbered sends an announcement to all.
pub(super) fn send_status(core: &mut Core, index: TopologyIx, status: Status) -> Result<(), Unpublished> {
    let (socket, state) = sure(core.topologies.publishing(index)).ok_or(Unpublished::NoSocket)?;
    let socket = core.table.socket(socket).ok_or(Unpublished::NoSocket)?.id;
    match &mut state.broadcast {
        Some(state) => broadcast::send_status(&mut core.io, socket, state, status),
        None if status == Status::Announcement && !state.is_numbered => Ok(()),
        None => core.io.publish_status(socket, status),
    }
}

/// Sends a beacon that the host has asked for.
pub(crate) fn send_beacon(core: &mut Core, channel: &ChannelName) -> Result<(), SendError> {
    if core.host.state == HostState::Stopped {
        return Err(SendError::ShuttingDown);
    }
    let index = core.topologies.publisher(channel).ok_or(SendError::UnknownChannel)?;
    beacon(core, index);
    Ok(())
}

pub(crate) fn beacon(core: &mut Core, index: TopologyIx) {
    if let Err(reason) = send_status(core, index, Status::Beacon) {
        core.log(About::Host, Level::Error, anonymous!("a beacon could not be sent: {}", error_of(reason)));
    }
    // Under a strict budget, the beacon may wait behind other writes until subscribers declare the publisher dead. So
    // the writes that are pending now become the work of `write_beacon`, which may overrun the budget.
    let (served, waiting) = core.io.progress();
    if core.io.shared.is_strict() && waiting > 0 {
        *core.sending.beacon = Some(served + waiting);
        core.io.shared.has_beacon = true;
    }
}

/// Takes one step of the writes that were pending when the last beacon was sent. Later output does not prolong this
/// task.
pub(crate) fn write_beacon(core: &mut Core) {
    core.io.flush_old(core.io.shared.quota());
    if !core.io.has_output() || core.sending.beacon.is_none_or(|complete| core.io.progress().0 >= complete) {
        *core.sending.beacon = None;
        core.io.shared.has_beacon = false;
    }
}

/// Begins to close a publisher. Its subscribers can take the last records until the deadline `until`. The
/// counts and the stop notice follow those records.
pub(crate) fn stop(core: &mut Core, index: TopologyIx, until: ClockTime) {
    core.sending.changed.retain(|each| *each != index);
    let Some((socket, state)) = core.topologies.publishing(index) else { return };
    let Some(id) = sure(core.table.socket(socket)).map(|entry| entry.id) else { return };
    state.subscribers = 0;
    core.ends.publishers.push((id, Some(until)));
    core.io.flush_new(core.io.shared.quota());
    // A full queue must drop neither the rest of a replay, nor the counts that show a slow subscriber its losses.
    core.io.allow_last(id);
    let _ = send_status(core, index, Status::Stop);
}

/// Stops waiting for the closing publisher at this index of `Ends::publishers`.
///
/// On the direct transport, the first call cuts off the remaining subscribers, and keeps the entry without a deadline
/// while their drops are counted. libzmq ends a publisher by itself, and counts nothing that is worth waiting for.
pub(crate) fn end(core: &mut Core, at: usize) {
    let (socket, until) = &mut core.ends.publishers[at];
    let is_first_call = until.take().is_some();
    if is_first_call && core.io.give_up(*socket) {
        return;
    }
    core.ends.publishers.remove(at);
}

/// Returns the earliest deadline of the closing publishers.
#[inline]
pub(crate) fn ends_at(core: &Core) -> Option<ClockTime> {
    core.ends.publishers.iter().filter_map(|(_, until)| *until).min()
}

/// Saves a publisher's final count of dropped records, because its closed socket can no longer be asked.
pub(crate) fn save_dropped_count(core: &mut Core, id: SocketId, dropped: u64) {
    let has_socket = |end: &TopologyEnd| {
        end.listening()[0].and_then(|socket| core.table.socket(socket)).is_some_and(|entry| entry.id == id)
    };
    let Some((index, _)) = core.topologies.iter().find(|(_, topology)| has_socket(&topology.end)) else {
        return;
    };
    if let Some((_, state)) = core.topologies.publishing(index) {
        state.dropped = Some(dropped);
    }
}

/// Tells the host that a record which was refused is worth another attempt.
pub(crate) fn note_room(core: &mut Core, socket: SocketIx) {
    let Some(index) = core.topologies.index_listening_on(socket) else { return };
    if let topology @ TopologyName::Fanout(channel) = &core.topologies.get(index).name {
        core.emit(HostEvent::ChannelWritable(topology.clone(), channel.clone()));
    }
}
