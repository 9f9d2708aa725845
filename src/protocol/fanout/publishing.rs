//! What a publisher sends: records, beacons, and on a numbered channel its counts. It also follows how many
//! subscribers are connected.

use std::time::Duration;

use crate::clock::ClockTime;
use crate::error::{NoRoute, SendError};
use crate::io::{Contents, Io, SendRefused, SocketId};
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
/// After how many published records at most the engine makes libzmq process the credit that subscribers have
/// returned. With a short queue it does so after a quarter of the queue. `send` alone does this too seldom. A
/// subscriber's queue can then count as full although it has room, and libzmq drops the record for that
/// subscriber.
pub(crate) const RECORDS_PER_REFRESH: u32 = 32;
/// A PUB socket does not say when the filters of a new subscriber arrive. So a publisher acts this long after a
/// change, and again at growing distances until the second time is over.
const SETTLING: (Duration, Duration) = (Duration::from_millis(15), Duration::from_secs(3));
/// The most changes of the subscribers that wait for their events. Further ones replace the last.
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
    let contents = Contents { records: 1, is_lossless: when_full == WhenFull::Refuse, is_stop: false };
    if contents.is_lossless {
        sender.check_room(topic)?;
    }
    match numbers {
        None => sender.send(topic, parts, contents)?,
        Some(numbers) => {
            let size = numbers.batch.len();
            if size == 0
                || numbers.topic != topic
                || size + batch::batched_bytes(bytes, parts.len()) > ENVELOPE_BYTES_MAX
            {
                if topic == STATUS_TOPIC {
                    return Err(SendError::ReservedTopic);
                }
                sender.send_envelope(numbers);
                if !numbers.begin(topic) {
                    return Err(SendError::TopicLimit);
                }
                if size == 0 && numbers.shares_frames {
                    sending.batches.push(index);
                }
            }
            batch::put(&mut numbers.batch, &[], parts);
            if numbers.shares_frames {
                numbers.batched.records += 1;
                numbers.batched.is_lossless |= contents.is_lossless;
            } else {
                let sent = sender.send(topic, &[&numbers.batch], contents);
                numbers.batch.clear();
                sent?;
            }
            numbers.counts[numbers.index as usize] += 1;
        }
    }
    sender.finish();
    topology.totals.sent.count(bytes);
    Ok(())
}

/// Returns the place of the last record of a topic, if its channel is numbered.
pub(crate) fn last_sequence(
    topologies: &Topologies,
    channel: &ChannelName,
    topic: &[u8],
) -> Option<Sequence> {
    let TopologyEnd::Publisher { state, .. } = &topologies.get(topologies.publisher(channel)?).end else {
        return None;
    };
    state
        .numbers
        .as_ref()
        .map(|numbers| Sequence { run: numbers.source.run, number: numbers.count_of(topic) })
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

/// Sends the open batches.
#[inline]
pub(crate) fn send_batches(core: &mut Core) {
    while let Some(index) = core.sending.batches.pop() {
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
    let Some((mut sender, numbers)) = sender_of(core, index) else { return };
    sender.refresh_next();
    if let Some(numbers) = numbers {
        sender.send_counts(numbers);
        // A large record has had a batch of its own. Its buffer serves others until now, and not for ever.
        numbers.batch.shrink_to(2 * ENVELOPE_BYTES_MAX);
    }
    let sent = sender.send(&RESERVED_TOPIC, &[&BEACON_PAYLOAD], Contents::default());
    sender.finish();
    if let Err(error) = sent {
        core.log(About::Host, Level::Error, anonymous!("a beacon could not be sent: {}", error));
    }
    let (served, waiting) = core.io.progress();
    if core.io.shared.is_strict() && waiting > 0 {
        (*core.sending.beacon, core.io.shared.has_beacon) = (Some(served + waiting), true);
    }
}

/// Takes a step of the writes that a beacon waits for.
pub(crate) fn write_beacon(core: &mut Core) {
    core.io.flush_old(core.io.shared.quota());
    if !core.io.has_output() || core.sending.beacon.is_none_or(|complete| core.io.progress().0 >= complete) {
        (*core.sending.beacon, core.io.shared.has_beacon) = (None, false);
    }
}

/// Begins the end of a publisher, whose subscribers have `until` to take its last records. Those of a numbered channel
/// are told that it stops.
pub(crate) fn stop(core: &mut Core, index: TopologyIx, until: ClockTime) {
    core.sending.changed.retain(|each| *each != index);
    let Some((socket, state)) = core.topologies.publishing(index) else { return };
    let Some(id) = core.table.socket(socket).map(|entry| entry.id) else { return };
    state.subscribers = 0;
    core.ends.publishers.push((id, Some(until)));
    let (mut sender, mut numbers) = Sender::of(&mut core.io, &core.table, socket, state);
    if let Some(numbers) = &mut numbers {
        sender.send_envelope(numbers);
    }
    sender.io.flush_new(sender.io.shared.quota());
    // A full queue must drop neither the rest of a replay, nor the counts that show a slow subscriber what it has missed.
    sender.io.allow_last(id);
    let Some(numbers) = numbers else { return };
    sender.refresh_next();
    sender.send_counts(numbers);
    numbers.source.emit_stopped(&mut numbers.batch);
    let _ = sender.send(&STATUS_TOPIC, &[&numbers.batch], Contents { is_stop: true, ..Contents::default() });
    numbers.batch.clear();
}

/// Gives up the ending publisher at this place, or stops waiting for it.
pub(crate) fn end(core: &mut Core, at: usize) {
    let (socket, until) = &mut core.ends.publishers[at];
    // libzmq ends a publisher by itself, and counts nothing that would be worth waiting for.
    if until.take().is_some() && core.io.give_up(*socket) {
        return;
    }
    core.ends.publishers.remove(at);
}

/// Returns when the time of the first ending publisher is over.
#[inline]
pub(crate) fn ends_at(core: &Core) -> Option<ClockTime> {
    core.ends.publishers.iter().filter_map(|(_, until)| *until).min()
}

/// Keeps the count of a publisher whose socket has ended.
pub(crate) fn keep_dropped(core: &mut Core, id: SocketId, dropped: u64) {
    let is_there = |socket: Option<SocketIx>| {
        socket.and_then(|socket| core.table.socket(socket)).is_some_and(|it| it.id == id)
    };
    let found = core.topologies.iter().find(|(_, topology)| is_there(topology.end.listening()[0]));
    if let Some((_, state)) =
        found.map(|(index, _)| index).and_then(|index| core.topologies.publishing(index))
    {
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

/// Notes that a publisher has this many subscribers now.
pub(crate) fn note(core: &mut Core, socket: SocketIx, count: usize) {
    let found = core.topologies.iter().find(|(_, topology)| topology.end.listening()[0] == Some(socket));
    let Some(index) = found.map(|(index, _)| index) else { return };
    let Some((_, state)) = core.topologies.publishing(index) else { return };
    let (now, before) = (core.watch.moment().now, std::mem::replace(&mut state.subscribers, count));
    if count != before && (state.reports.is_some() || state.numbers.is_some()) {
        let next = now.plus(SETTLING.0);
        if let Some(reports) = &mut state.reports {
            reports.truncate(REPORTS_MAX - 1);
            reports.push_back((next, count));
        }
        if state.changed.is_none() {
            core.sending.changed.push(index);
        }
        state.changed = Some((now, state.changed.map_or(next, |(_, earlier)| earlier.min(next))));
    }
}

/// Reports the number of subscribers, and lets the new ones of a numbered channel become ready.
pub(crate) fn settle(core: &mut Core) {
    let now = core.watch.moment().now;
    let mut changed = std::mem::take(&mut *core.sending.changed);
    changed.retain(|&index| {
        let Some((socket, state)) = core.topologies.publishing(index) else { return false };
        let Some((since, _)) = state.changed.take_if(|(_, next)| *next <= now) else { return true };
        let age = now.since(since);
        let goes_on = age < if state.numbers.is_some() { SETTLING.1 } else { SETTLING.0 };
        state.changed = goes_on.then(|| (since, now.plus(SETTLING.0.max(age / 2))));
        let (mut sender, numbers) = Sender::of(&mut core.io, &core.table, socket, state);
        sender.refresh_next();
        if let Some(numbers) = numbers {
            sender.send_envelope(numbers);
            // All counts would be too much for each change. That of the next topic shows which ones are still to begin.
            match numbers.counts.len() {
                TOPICS_MAX => numbers.source.emit_counts(0, &[], &mut numbers.batch),
                next => numbers.source.emit_counts(next as u32, &[0], &mut numbers.batch),
            }
            sender.send_status(&mut numbers.batch);
        }
        while let Some(count) = next_report(&mut core.topologies, index, now) {
            if let TopologyName::Fanout(channel) = &core.topologies.get(index).name {
                core.emit(HostEvent::Subscribers(channel.clone(), count));
            }
        }
        goes_on
    });
    *core.sending.changed = changed;
}

/// Takes the next number of subscribers that is due. Each subscriber gets its time before the host counts on it.
fn next_report(topologies: &mut Topologies, index: TopologyIx, now: ClockTime) -> Option<usize> {
    let reports = topologies.publishing(index)?.1.reports.as_mut()?;
    reports.front().filter(|(at, _)| *at <= now)?;
    reports.pop_front().map(|(_, count)| count)
}

pub(crate) fn settles_at(Core { sending, topologies, .. }: &Core) -> Option<ClockTime> {
    let next = |&index| match &topologies.get(index).end {
        TopologyEnd::Publisher { state, .. } => Some(state.changed?.1),
        _ => None,
    };
    sending.changed.iter().filter_map(next).min()
}

fn sender_of(core: &mut Core, index: TopologyIx) -> Option<(Sender<'_>, Option<&mut Numbers>)> {
    let (socket, state) = core.topologies.publishing(index)?;
    Some(Sender::of(&mut core.io, &core.table, socket, state))
}

/// The socket of a publisher.
struct Sender<'a> {
    io: &'a mut Io,
    table: &'a Table,
    socket: SocketIx,
    frames: &'a mut u32,
    refresh_every: u32,
    /// The socket, if so much has gathered there that it should leave now.
    full: Option<SocketId>,
}

impl<'a> Sender<'a> {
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

    /// Makes libzmq look for free slots and new filters before the next frame.
    fn refresh_next(&mut self) {
        *self.frames = self.refresh_every;
    }

    #[inline]
    fn check_room(&mut self, topic: &[u8]) -> Result<(), SendError> {
        let socket = self.table.socket(self.socket).ok_or(LOST)?.id;
        match self.io.check_room(socket, topic) {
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
        // A full queue refuses nothing.
        let error_of =
            |refusal| if refusal == SendRefused::WouldBlock { SendError::RetainLimit } else { LOST };
        if self.io.publish(socket, topic, parts, contents).map_err(error_of)? {
            self.full = Some(socket);
        }
        Ok(())
    }

    /// Empties the transport's batch if that is full.
    #[inline]
    fn finish(self) {
        if let Some(socket) = self.full {
            self.io.empty_batch(socket);
        }
    }

    fn send_envelope(&mut self, numbers: &mut Numbers) {
        if !numbers.batch.is_empty() {
            let _ = self.send(&numbers.topic, &[&numbers.batch], std::mem::take(&mut numbers.batched));
            numbers.batch.clear();
        }
    }

    fn send_counts(&mut self, numbers: &mut Numbers) {
        self.send_envelope(numbers);
        let topics = numbers.counts.len();
        for first in (0..topics.max(1)).step_by(COUNTS_MAX) {
            let counts = &numbers.counts[first..topics.min(first + COUNTS_MAX)];
            numbers.source.emit_counts(first as u32, counts, &mut numbers.batch);
            self.send_status(&mut numbers.batch);
        }
    }

    fn send_status(&mut self, envelope: &mut Vec<u8>) {
        let _ = self.send(&STATUS_TOPIC, &[envelope], Contents::default());
        envelope.clear();
    }
}
