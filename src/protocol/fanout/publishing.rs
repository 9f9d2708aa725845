//! What a publisher sends, on either transport: records, beacons (heartbeats), and the status of a numbered channel.
//!
//! A classic channel sends each record as one ZeroMQ message. A numbered channel lets its subscribers detect loss:
//!
//! * Records travel in *envelopes*, which carry a sequence number for their topic. Consecutive records of one topic
//!   share the open envelope (`Numbers::envelope`), until it is full or the engine flushes.
//! * The *counts* of all topics precede each beacon. They reveal the loss of a topic's last records, which no later
//!   sequence number would. The open envelope must leave before them, or its records would seem lost.
//! * A *stop notice* ends the stream, so that subscribers can tell a graceful close from a crash.
//!
//! # Settling
//!
//! libzmq does not say when the filters of a new subscriber arrive, and all that is published before then is lost to
//! that subscriber. So the host hears of each change in the number of subscribers only after [`SETTLE_DELAY`].
//!
//! A subscriber reports its publisher as ready at the first message, and the next beacon may be 5 s away. So a numbered
//! publisher also announces itself after each change, with exponential backoff: at about 15, 30, 45, 68 and 101 ms, and
//! so on until [`SETTLE_TIME`] has passed.

use std::time::Duration;

use crate::clock::ClockTime;
use crate::collections::bytes::are_equal;
use crate::error::{NoRoute, SendError};
use crate::fanout::{Contents, sure};
use crate::io::{Io, SendRefused, SocketId};
use crate::logs::{About, Level, anonymous};
use crate::name::{ChannelName, TopologyName};
use crate::protocol::calls::check_addressable;
use crate::state::Core;
use crate::state::events::HostEvent;
use crate::state::ids::{SocketIx, TopologyIx};
use crate::state::table::Table;
use crate::state::topology::Topologies;
use crate::state::topology::TopologyEnd;
use crate::state::topology::publishing::{Numbers, Publishing};
use crate::wire::numbered::{COUNTS_MAX, ENVELOPE_BYTES_MAX, STATUS_TOPIC, Sequence, TOPICS_MAX};
use crate::wire::{BEACON_PAYLOAD, HostState, PARTS_MAX, RESERVED_TOPIC, batch};

/// The most parts of a published record, without its topic.
pub(crate) const PUBLISHED_PARTS_MAX: usize = PARTS_MAX - 1;
/// The most messages between two *refreshes*, which make libzmq notice the room that has become free in its queues. A
/// short queue is refreshed after a quarter of `queue_records_max`. libzmq's `send` alone does this too seldom, and
/// drops records although a queue has room. A larger value risks such drops, and a smaller one costs more calls into
/// libzmq.
pub(crate) const RECORDS_PER_REFRESH: u32 = 32;
/// The time that the filters of a new subscriber get to arrive over a local network. With less, a host that publishes
/// at `Event::Subscribers` could lose its first records. With more, that event and the subscriber's readiness would be
/// later.
const SETTLE_DELAY: Duration = Duration::from_millis(15);
/// How long a numbered publisher announces itself after a change. A subscriber whose filters take longer waits for the
/// next beacon. Each further announcement would cost a wake-up, and a message to every subscriber.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// A generous bound on the changes of subscribers that wait for their events. Further ones replace the last, so the
/// host misses intermediate numbers, but never the final one.
const REPORTS_MAX: usize = 1_024;
const LOST: SendError = SendError::RouteNotConnected(NoRoute::Lost);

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
    let index = core.topologies.publisher(channel).ok_or(SendError::UnknownChannel)?;
    let Core { topologies, io, table, sending, .. } = core;
    let topology = topologies.get_mut(index);
    let TopologyEnd::Publisher { socket, state, .. } = &mut topology.end else {
        return Err(SendError::UnknownChannel);
    };
    let bytes = topic.len() + parts.iter().map(|part| part.len()).sum::<usize>();
    let bytes_max = if topology.bytes_max == 0 { u32::MAX } else { topology.bytes_max };
    if bytes > bytes_max as usize {
        return Err(SendError::TooLarge { bytes, bytes_max });
    }
    let (mut sender, numbers) = Sender::of(io, table, *socket, state);
    let contents = Contents { records: 1, is_lossless: when_full == WhenFull::Refuse, ..Contents::default() };
    if contents.is_lossless {
        let open = numbers.as_ref().filter(|numbers| numbers.enveloped.is_lossless);
        sender.check_room(topic, open.map(|it| it.envelope.len()))?;
    }
    match numbers {
        None => sender.send(topic, parts, contents)?,
        Some(numbers) => {
            if !fits_open_envelope(numbers, topic, bytes, parts.len()) {
                let was_open = !numbers.envelope.is_empty();
                sender.begin_envelope(numbers, topic)?;
                // A publisher with an open envelope is listed for the next flush already.
                if !was_open && numbers.shares_frames {
                    sending.envelopes.push(index);
                }
            }
            sender.add_record(numbers, topic, parts, contents)?;
        }
    }
    sender.finish();
    topology.totals.sent.count(bytes);
    Ok(())
}

/// Returns whether an envelope is open, and can take a record of this topic and size.
#[inline(always)]
fn fits_open_envelope(numbers: &Numbers, topic: &[u8], bytes: usize, parts: usize) -> bool {
    !numbers.envelope.is_empty()
        && are_equal(&numbers.topic, topic)
        && numbers.envelope.len() + batch::batched_bytes(bytes, parts) <= ENVELOPE_BYTES_MAX
}

/// Returns the sequence number of the last record of a topic, if its channel is numbered.
pub(crate) fn last_sequence(
    topologies: &Topologies,
    channel: &ChannelName,
    topic: &[u8],
) -> Option<Sequence> {
    numbers(topologies, channel).map(|it| Sequence { run: it.source.run, number: it.count_of(topic) })
}

/// Returns the socket of a channel's publisher.
pub(crate) fn socket_id(core: &Core, channel: &ChannelName) -> Option<SocketId> {
    let topology = core.topologies.get(core.topologies.publisher(channel)?);
    let TopologyEnd::Publisher { socket, .. } = topology.end else { return None };
    Some(core.table.socket(socket)?.id)
}

/// Returns the topics of a channel, if this host is its numbered publisher.
pub(crate) fn numbers<'a>(topologies: &'a Topologies, channel: &ChannelName) -> Option<&'a Numbers> {
    let TopologyEnd::Publisher { state, .. } = &topologies.get(topologies.publisher(channel)?).end else {
        return None;
    };
    state.numbers.as_ref()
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

/// Sends the open envelope of each publisher.
#[inline]
pub(crate) fn send_envelopes(core: &mut Core) {
    while let Some(index) = core.sending.envelopes.pop() {
        if let Some((mut sender, Some(numbers))) = sender_of(core, index) {
            sender.send_envelope(numbers);
            sender.finish();
        }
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

/// Sends a beacon. On a numbered channel the counts go first, so that a lost last record shows.
pub(crate) fn beacon(core: &mut Core, index: TopologyIx) {
    let Some((mut sender, numbers)) = sure(sender_of(core, index)) else { return };
    sender.refresh_next();
    if let Some(numbers) = numbers {
        sender.send_counts(numbers);
        // A large record grows the envelope buffer. Shrinking only here spares a stream of them an allocation each.
        numbers.envelope.shrink_to(2 * ENVELOPE_BYTES_MAX);
    }
    let sent = sender.send(&RESERVED_TOPIC, &[&BEACON_PAYLOAD], Contents::default());
    sender.finish();
    if let Err(error) = sent {
        core.log(About::Host, Level::Error, anonymous!("a beacon could not be sent: {}", error));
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

/// Begins to close a publisher. Its subscribers can take the last records until the deadline `until`. On a numbered
/// channel, the counts and the stop notice follow those records.
pub(crate) fn stop(core: &mut Core, index: TopologyIx, until: ClockTime) {
    core.sending.changed.retain(|each| *each != index);
    let Some((socket, state)) = core.topologies.publishing(index) else { return };
    let Some(id) = sure(core.table.socket(socket)).map(|entry| entry.id) else { return };
    state.subscribers = 0;
    core.ends.publishers.push((id, Some(until)));
    let (mut sender, mut numbers) = Sender::of(&mut core.io, &core.table, socket, state);
    if let Some(numbers) = &mut numbers {
        sender.send_envelope(numbers);
    }
    sender.io.flush_new(sender.io.shared.quota());
    // A full queue must drop neither the rest of a replay, nor the counts that show a slow subscriber its losses.
    sender.io.allow_last(id);
    let Some(numbers) = numbers else { return };
    sender.refresh_next();
    sender.send_counts(numbers);
    numbers.source.emit_stopped(&mut numbers.envelope);
    let _ =
        sender.send(&STATUS_TOPIC, &[&numbers.envelope], Contents { is_stop: true, ..Contents::default() });
    numbers.envelope.clear();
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

/// Notes that a publisher has `count` subscribers now, and begins or restarts its settling.
pub(crate) fn note_subscriber_count(core: &mut Core, socket: SocketIx, count: usize) {
    let found = core.topologies.iter().find(|(_, topology)| topology.end.listening()[0] == Some(socket));
    let Some((index, _)) = found else { return };
    let Some((_, state)) = sure(core.topologies.publishing(index)) else { return };
    let before = std::mem::replace(&mut state.subscribers, count);
    let needs_settling = state.reports.is_some() || state.numbers.is_some();
    if count == before || !needs_settling {
        return;
    }
    let now = core.watch.moment().now;
    let mut due_at = now.plus(SETTLE_DELAY);
    if let Some(reports) = &mut state.reports {
        reports.truncate(REPORTS_MAX - 1);
        reports.push_back((due_at, count));
    }
    match state.changed {
        // A steady stream of changes must not postpone the timer for ever.
        Some((_, scheduled_at)) => due_at = due_at.min(scheduled_at),
        None => core.sending.changed.push(index),
    }
    state.changed = Some((now, due_at));
}

/// Sends the announcements and raises the `Event::Subscribers` that are due, for all settling publishers.
pub(crate) fn settle(core: &mut Core) {
    let now = core.watch.moment().now;
    let mut changed = std::mem::take(&mut *core.sending.changed);
    changed.retain(|&index| settle_publisher(core, index, now));
    *core.sending.changed = changed;
}

/// Acts on the timer of one settling publisher, if that is due. Returns whether the publisher is still settling.
fn settle_publisher(core: &mut Core, index: TopologyIx, now: ClockTime) -> bool {
    let Some((socket, state)) = sure(core.topologies.publishing(index)) else { return false };
    let Some((changed_at, _)) = state.changed.take_if(|(_, due_at)| *due_at <= now) else { return true };
    let age = now.since(changed_at);
    // A classic publisher has no announcements, and is done with the event for its last change.
    let duration = if state.numbers.is_some() { SETTLE_TIME } else { SETTLE_DELAY };
    let is_settling = age < duration;
    if is_settling {
        state.changed = Some((changed_at, now.plus(SETTLE_DELAY.max(age / 2))));
    }
    let (mut sender, numbers) = Sender::of(&mut core.io, &core.table, socket, state);
    sender.refresh_next();
    if let Some(numbers) = numbers {
        sender.announce(numbers);
    }
    while let Some(count) = next_report(&mut core.topologies, index, now) {
        if let TopologyName::Fanout(channel) = &core.topologies.get(index).name {
            core.emit(HostEvent::Subscribers(channel.clone(), count));
        }
    }
    is_settling
}

/// Takes the next number of subscribers whose [`SETTLE_DELAY`] has passed.
fn next_report(topologies: &mut Topologies, index: TopologyIx, now: ClockTime) -> Option<usize> {
    let (_, state) = sure(topologies.publishing(index))?;
    let reports = state.reports.as_mut()?;
    let &(due_at, count) = reports.front()?;
    if due_at > now {
        return None;
    }
    reports.pop_front();
    Some(count)
}

/// Returns when [`settle`] is next due.
pub(crate) fn settles_at(Core { sending, topologies, .. }: &Core) -> Option<ClockTime> {
    let next = |&index| match &topologies.get(index).end {
        TopologyEnd::Publisher { state, .. } => state.changed.map(|(_, due_at)| due_at),
        _ => None,
    };
    sending.changed.iter().filter_map(next).min()
}

fn sender_of(core: &mut Core, index: TopologyIx) -> Option<(Sender<'_>, Option<&mut Numbers>)> {
    let (socket, state) = core.topologies.publishing(index)?;
    Some(Sender::of(&mut core.io, &core.table, socket, state))
}

/// Sends messages on a publisher's socket, and refreshes libzmq in between.
struct Sender<'a> {
    io: &'a mut Io,
    table: &'a Table,
    socket: SocketIx,
    /// How many messages were sent since the last refresh.
    frames: &'a mut u32,
    refresh_every: u32,
    /// Set once the direct transport's staging buffer for this socket is full.
    full: Option<SocketId>,
}

impl<'a> Sender<'a> {
    /// Splits a publisher's state into a sender and, on a numbered channel, the sequence numbers.
    #[inline]
    fn of(
        io: &'a mut Io,
        table: &'a Table,
        socket: SocketIx,
        state: &'a mut Publishing,
    ) -> (Self, Option<&'a mut Numbers>) {
        (
            Self {
                io,
                table,
                socket,
                frames: &mut state.frames,
                refresh_every: state.refresh_every,
                full: None,
            },
            state.numbers.as_mut(),
        )
    }

    /// Makes libzmq notice free room and new filters before the next message.
    fn refresh_next(&mut self) {
        *self.frames = self.refresh_every;
    }

    /// Fails unless a message that must not be dropped can be sent, behind one of `unstaged_bytes` in the open envelope.
    #[inline]
    fn check_room(&mut self, topic: &[u8], unstaged_bytes: Option<usize>) -> Result<(), SendError> {
        let socket = self.table.socket(self.socket).ok_or(LOST)?.id;
        match self.io.check_room(socket, topic, unstaged_bytes) {
            Some(true) => Ok(()),
            Some(false) => Err(SendError::WouldBlock),
            None => Err(SendError::NeedsDirect),
        }
    }

    fn send(&mut self, topic: &[u8], parts: &[&[u8]], contents: Contents) -> Result<(), SendError> {
        let socket = self.table.socket(self.socket).ok_or(LOST)?.id;
        *self.frames += 1;
        if *self.frames >= self.refresh_every {
            *self.frames = 0;
            self.io.refresh(socket);
        }
        // A full queue drops and never refuses, so `WouldBlock` can only mean the bound on retained records.
        let error_of =
            |refusal| if refusal == SendRefused::WouldBlock { SendError::RetainLimit } else { LOST };
        let is_staging_full = self.io.publish(socket, topic, parts, contents).map_err(error_of)?;
        if is_staging_full {
            self.full = Some(socket);
        }
        Ok(())
    }

    /// Empties the direct transport's staging buffer if that is full. Otherwise the messages leave with the next flush.
    #[inline]
    fn finish(self) {
        if let Some(socket) = self.full {
            self.io.empty_staging(socket);
        }
    }

    /// Sends the open envelope, if any, and opens one for `topic`.
    #[inline]
    fn begin_envelope(&mut self, numbers: &mut Numbers, topic: &[u8]) -> Result<(), SendError> {
        if topic == STATUS_TOPIC {
            return Err(SendError::ReservedTopic);
        }
        self.send_envelope(numbers);
        if numbers.begin(topic) { Ok(()) } else { Err(SendError::TopicLimit) }
    }

    /// Adds a record to the open envelope. A refused record takes no sequence number, or subscribers would see a gap.
    #[inline]
    fn add_record(
        &mut self,
        numbers: &mut Numbers,
        topic: &[u8],
        parts: &[&[u8]],
        contents: Contents,
    ) -> Result<(), SendError> {
        batch::put(&mut numbers.envelope, &[], parts);
        if numbers.shares_frames {
            numbers.enveloped.records += 1;
            numbers.enveloped.is_lossless |= contents.is_lossless;
        } else {
            // The transport retains whole messages, so each retained record needs an envelope of its own.
            let sent = self.send(topic, &[&numbers.envelope], contents);
            numbers.envelope.clear();
            sent?;
        }
        numbers.counts[numbers.index as usize] += 1;
        // No record can join a large one, and the queues must count it before the next `try_publish` asks for room.
        if numbers.envelope.len() > ENVELOPE_BYTES_MAX {
            self.send_envelope(numbers);
        }
        Ok(())
    }

    /// Sends the open envelope, if any. The calls that filled it have returned, so nobody could be told of an error.
    fn send_envelope(&mut self, numbers: &mut Numbers) {
        if !numbers.envelope.is_empty() {
            let _ = self.send(&numbers.topic, &[&numbers.envelope], std::mem::take(&mut numbers.enveloped));
            numbers.envelope.clear();
        }
    }

    /// Sends the counts of all topics. Even without a topic it sends one envelope, because a subscriber takes a beacon
    /// before any envelope for the sign of a classic publisher. A queue takes all envelopes or none, or a short one
    /// would drop the same last counts each time, and their topics would never get a gap.
    fn send_counts(&mut self, numbers: &mut Numbers) {
        self.send_envelope(numbers);
        let topics = numbers.counts.len();
        for first in (0..topics.max(1)).step_by(COUNTS_MAX) {
            let counts = &numbers.counts[first..topics.min(first + COUNTS_MAX)];
            numbers.source.emit_counts(first as u32, counts, &mut numbers.envelope);
            self.send_status(
                &mut numbers.envelope,
                Contents { is_continuation: first > 0, ..Contents::default() },
            );
        }
    }

    /// Sends a short envelope that makes the publisher ready at new subscribers. All counts could take 2 MiB, so it has
    /// only the count 0 of the next unused topic index. That tells subscribers which topics they see from the start.
    fn announce(&mut self, numbers: &mut Numbers) {
        self.send_envelope(numbers);
        match numbers.counts.len() {
            TOPICS_MAX => numbers.source.emit_counts(0, &[], &mut numbers.envelope),
            next => numbers.source.emit_counts(next as u32, &[0], &mut numbers.envelope),
        }
        self.send_status(&mut numbers.envelope, Contents::default());
    }

    fn send_status(&mut self, envelope: &mut Vec<u8>, contents: Contents) {
        let _ = self.send(&STATUS_TOPIC, &[envelope], contents);
        envelope.clear();
    }
}
