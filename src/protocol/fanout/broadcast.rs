//! What a publisher sends on libzmq, whose PUB socket gives all subscribers the same bytes, and so cannot agree with any.
//!
//! A classic channel sends each record as one ZeroMQ message. On a numbered one, consecutive records of one topic share
//! the open envelope, until it is full or the engine flushes. The open envelope must leave before any counts, or its
//! records would seem lost.

use crate::collections::bytes::are_equal;
use crate::io::{Io, Record, SocketId, Status, Unpublished};
use crate::state::topology::publishing::{Broadcast, Numbers};
use crate::wire::numbered::{ENVELOPE_BYTES_MAX, STATUS_TOPIC};
use crate::wire::{BEACON_PAYLOAD, RESERVED_TOPIC, batch};

/// The most messages between two *refreshes*, which make libzmq notice the room that has become free in its queues. A
/// short queue is refreshed after a quarter of `queue_records_max`. libzmq's `send` alone does this too seldom, and
/// drops records although a queue has room. A larger value risks such drops, and a smaller one costs more calls into
/// libzmq.
pub(crate) const RECORDS_PER_REFRESH: u32 = 32;

/// Publishes one record. Returns whether that has opened an envelope, for which [`send_envelope`] must follow.
#[inline]
pub(super) fn publish(
    io: &mut Io,
    socket: SocketId,
    state: &mut Broadcast,
    Record { topic, parts, payload_bytes }: Record<'_>,
) -> Result<bool, Unpublished> {
    let (mut sender, numbers) = Sender::of(io, socket, state);
    let Some(numbers) = numbers else { return sender.send(topic, parts).map(|()| false) };
    let was_open = !numbers.envelope.is_empty();
    let fits = was_open
        && are_equal(numbers.topics.name(numbers.index), topic)
        && numbers.envelope.len() + batch::batched_bytes(payload_bytes, parts.len()) <= ENVELOPE_BYTES_MAX;
    if !fits {
        sender.send_envelope(numbers);
        numbers.index = numbers.topics.index_of(topic).ok_or(Unpublished::TopicLimit)?;
        numbers.topics.source.begin_records(
            numbers.index,
            numbers.topics.count(numbers.index),
            &mut numbers.envelope,
        );
    }
    batch::put_headless(&mut numbers.envelope, parts);
    numbers.topics.entry(numbers.index).count += 1;
    // No record can join a large one.
    if numbers.envelope.len() > ENVELOPE_BYTES_MAX {
        sender.send_envelope(numbers);
    }
    Ok(!was_open)
}

/// Sends the open envelope, if any.
pub(super) fn send_envelope(io: &mut Io, socket: SocketId, state: &mut Broadcast) {
    if let (mut sender, Some(numbers)) = Sender::of(io, socket, state) {
        sender.send_envelope(numbers);
    }
}

/// Sends a message of the engine. On a numbered channel, the counts precede a beacon and the stop notice.
pub(super) fn send_status(
    io: &mut Io,
    socket: SocketId,
    state: &mut Broadcast,
    status: Status,
) -> Result<(), Unpublished> {
    let (mut sender, numbers) = Sender::of(io, socket, state);
    // libzmq must notice free room and new filters first.
    *sender.frames = sender.refresh_every;
    if let Some(numbers) = numbers {
        sender.send_envelope(numbers);
        let Numbers { topics, envelope, .. } = numbers;
        for part in (0..topics.count_envelopes()).filter(|_| status != Status::Announcement) {
            topics.emit_counts(part, envelope);
            sender.send_and_clear(&STATUS_TOPIC, envelope);
        }
        match status {
            Status::Announcement => topics.emit_announcement(envelope),
            Status::Stop => topics.source.emit_stopped(envelope),
            // A large record grows the buffer. Shrinking only here spares a stream of them an allocation each.
            Status::Beacon => envelope.shrink_to(2 * ENVELOPE_BYTES_MAX),
        }
        sender.send_and_clear(&STATUS_TOPIC, envelope);
    }
    if status == Status::Beacon { sender.send(&RESERVED_TOPIC, &[&BEACON_PAYLOAD]) } else { Ok(()) }
}

/// Sends messages on a publisher's socket, and refreshes libzmq in between.
struct Sender<'a> {
    io: &'a mut Io,
    socket: SocketId,
    /// How many messages were sent since the last refresh.
    frames: &'a mut u32,
    refresh_every: u32,
}

impl<'a> Sender<'a> {
    /// Splits a publisher's state into a sender and, on a numbered channel, the sequence numbers.
    #[inline]
    fn of(io: &'a mut Io, socket: SocketId, state: &'a mut Broadcast) -> (Self, Option<&'a mut Numbers>) {
        let Broadcast { frames, refresh_every, numbers } = state;
        (Self { io, socket, frames, refresh_every: *refresh_every }, numbers.as_mut())
    }

    fn send(&mut self, topic: &[u8], parts: &[&[u8]]) -> Result<(), Unpublished> {
        *self.frames += 1;
        if *self.frames >= self.refresh_every {
            *self.frames = 0;
            self.io.refresh(self.socket);
        }
        self.io.broadcast(self.socket, topic, parts)
    }

    fn send_envelope(&mut self, Numbers { topics, envelope, index }: &mut Numbers) {
        if !envelope.is_empty() {
            self.send_and_clear(topics.name(*index), envelope);
        }
    }

    /// Sends an envelope, unless it is empty. The calls that filled it have returned, so nobody could be told of an error.
    fn send_and_clear(&mut self, topic: &[u8], envelope: &mut Vec<u8>) {
        if !envelope.is_empty() {
            let _ = self.send(topic, &[envelope]);
            envelope.clear();
        }
    }
}
