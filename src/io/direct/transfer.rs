//! What open links carry: records in both directions, filters, and the commands between them.

use std::ops::Range;

use mio::Registry;

use super::handshake::Met;
use super::input::{Filled, Unread};
use super::link::{Link, Listing, Stage};
use super::{Direct, FILTER_WORK, SMALL_READ_BYTES, STEP_WORK, id_of_listener, key_of_listener};
use crate::io::error::SendRefused;
use crate::io::inbound::{Inbound, Reading};
use crate::io::lane::{Handshake as Failure, LaneEvent, LaneId, ORDERLY};
use crate::wire::zmtp::{self, Command, Decoded, Fault, Message};

/// The size of the buffer for records. It takes two of the largest packs, or one of the largest pieces.
const READ_BYTES: usize = 256 << 10;
/// A receive that has read this many bytes, or taken this many commands, returns without a record.
const RECEIVED_BYTES_MAX: usize = 1 << 20;
const RECEIVED_COMMANDS_MAX: usize = 16;
/// A socket that had this many bytes may have been full.
const FULL_BYTES: usize = 32 << 10;
/// How far a link reads ahead after a long gap. That covers the default window of TCP.
const CATCH_UP_BYTES: usize = 1 << 20;
/// What the caller gets in place of bytes that break ZMTP. It ends the connection as after any invalid record.
const BROKEN: Message = Message { encoded: 0, bytes: 0, last: 0, parts: 0, is_truncated: true };

impl Direct {
    #[inline]
    pub(in crate::io) fn receive(
        &mut self,
        registry: &Registry,
        LaneId(key): LaneId,
        into: &mut Inbound,
    ) -> Reading {
        let (index, into) = (key.index(), into.begin_framed());
        if !self.links.all.get(key).is_some_and(|link| matches!(link.stage, Stage::Open(_))) {
            into.clear();
            return Reading::Nothing;
        }
        self.links.turn_to(index);
        let (mut bytes, mut commands) = (0, 0);
        loop {
            let link = &mut self.links.all[index];
            link.listing = Listing::Taken;
            let decoded = link.input.decode(link.frame_bytes_max).unwrap_or(Decoded::Message(BROKEN));
            if let Decoded::Message(message) = decoded {
                link.input.hand_over(message, into, &mut self.links.pool);
                if link.input.unread == Unread::ToTheEnd && !std::mem::replace(&mut link.is_end_told, true) {
                    self.heard.push_back((LaneId(key), LaneEvent::Ending));
                }
                if message.is_truncated || link.is_opening {
                    self.note_special(index, message.is_truncated);
                }
                return Reading::Record;
            }
            // The last record may share the buffer that is about to be filled.
            into.clear();
            if bytes >= RECEIVED_BYTES_MAX || commands > RECEIVED_COMMANDS_MAX {
                // The decoder has passed a command within a message, so it must be obeyed now or never.
                if !matches!(decoded, Decoded::Command { used: 0, .. }) {
                    return Reading::PassedOver;
                }
            }
            let filled = match decoded {
                Decoded::Needs(needed) => self.links.read(index, needed, READ_BYTES),
                Decoded::Command { body, used } => match self.obey(registry, index, body, used) {
                    Ok(()) => {
                        commands += 1;
                        Filled::Bytes(0)
                    }
                    Err(Fault::Refusal) => Filled::Ended,
                    Err(_) => {
                        into.message = BROKEN;
                        self.note_special(index, true);
                        return Reading::Record;
                    }
                },
                Decoded::Message(_) => Filled::Ended,
            };
            match filled {
                Filled::Bytes(read @ FULL_BYTES..) if self.moment.gap >= ORDERLY => {
                    bytes += read;
                    self.catch_up(index);
                }
                Filled::Bytes(read) => bytes += read,
                Filled::Empty => {
                    let link = &mut self.links.all[index];
                    link.listing = Listing::Quiet;
                    if link.is_opening && link.awaited_since.is_none() {
                        self.await_dialler(index);
                    }
                    return Reading::Nothing;
                }
                Filled::Ended => {
                    self.end(registry, index, Failure::CutOff);
                    return Reading::Nothing;
                }
            }
        }
    }

    /// Reads ahead until the socket is empty. The peer may have closed while this host stood still, with its last records
    /// in its kernel. Any answer to the first record would then reset the connection, and destroy them.
    #[cold]
    fn catch_up(&mut self, index: u32) {
        let (mut filled, mut cost) = (Filled::Bytes(0), 0);
        while filled != Filled::Empty {
            // A read makes room for more, so a short one proves nothing. An end is found again behind the records.
            let input = &mut self.links.all[index].input;
            input.unread = input.unread.max(Unread::Maybe);
            if filled == Filled::Ended || input.bytes().len().max(cost) >= CATCH_UP_BYTES {
                return;
            }
            filled = self.links.read(index, 1, CATCH_UP_BYTES);
            cost += if let Filled::Bytes(bytes) = filled { bytes } else { 0 };
        }
    }

    /// Notes the first record of an accepted link, or one that exceeds a bound.
    #[cold]
    fn note_special(&mut self, index: u32, is_truncated: bool) {
        self.opened(index);
        let link = &mut self.links.all[index];
        if let (Stage::Open(met), true) = (&link.stage, is_truncated) {
            (link.stage, link.listing) = (Stage::Spoiled(*met), Listing::Quiet);
            link.input.discard(&mut self.links.pool);
        }
    }

    /// Acts on a command that has come after the handshake, and removes it from the input.
    #[cold]
    pub(super) fn obey(
        &mut self,
        registry: &Registry,
        index: u32,
        body: Range<usize>,
        used: usize,
    ) -> Result<(), Fault> {
        let link = &self.links.all[index];
        let publisher = link.listener.and_then(|key| self.listeners.get_mut(key)?.publisher.as_mut());
        let is_large = body.len() > link.frame_bytes_max as usize;
        match (Command::parse(&link.input.bytes()[body])?, publisher.zip(link.subscriber)) {
            // A peer for which output waits is not reading. When it does, that output shows that we are there.
            (Command::Ping { .. }, Some((publisher, number))) if publisher.has_queue(number) => {}
            (Command::Ping { context }, _) if !link.has_rest() => {
                Command::Pong { context }.emit(&mut self.links.out);
            }
            (Command::Subscribe(_) | Command::Cancel(_), _) if is_large => return Err(Fault::TooLarge),
            (command @ (Command::Subscribe(prefix) | Command::Cancel(prefix)), Some((publisher, number))) => {
                let is_wanted = matches!(command, Command::Subscribe(_));
                publisher
                    .filter(number, prefix, is_wanted, self.moment.watched)
                    .then_some(())
                    .ok_or(Fault::TooLarge)?;
            }
            (Command::Error { .. }, _) => return Err(Fault::Refusal),
            _ => {}
        }
        self.links.consume(index, used);
        self.links.put(registry, index);
        Ok(())
    }

    #[inline]
    pub(in crate::io) fn send(
        &mut self,
        registry: &Registry,
        lane: LaneId,
        to: Option<&[u8]>,
        head: &[u8],
        parts: &[&[u8]],
    ) -> Result<(), SendRefused> {
        let link = self.links.all.get_mut(lane.0).ok_or(SendRefused::NoLane)?;
        match (&link.stage, to) {
            // A dialling ROUTER reaches a listener only by the identity that the listener has shown.
            (Stage::Open(Met { identity, .. }) | Stage::Spoiled(Met { identity, .. }), Some([wanted]))
                if *identity != Some(*wanted) =>
            {
                return Err(SendRefused::NoRoute);
            }
            (Stage::Open(_) | Stage::Spoiled(_), _) => {}
            (Stage::Shaking(_), _) => return Err(SendRefused::WouldBlock),
            (Stage::Ended, _) => return Err(SendRefused::NoRoute),
            _ => return Err(SendRefused::NoLane),
        }
        if self.is_blind {
            link.input.unread = link.input.unread.max(Unread::Maybe);
            self.links.attend(lane.0.index());
        }
        self.links.send(registry, lane.0.index(), head, parts)
    }

    #[inline]
    pub(in crate::io) fn publish(
        &mut self,
        registry: &Registry,
        lane: LaneId,
        topic: &[u8],
        parts: &[&[u8]],
        records: u32,
    ) -> Result<(), SendRefused> {
        let listener =
            self.listeners.get_mut(key_of_listener(lane)).filter(|listener| listener.socket.is_some());
        let publisher =
            listener.and_then(|listener| listener.publisher.as_mut()).ok_or(SendRefused::NoLane)?;
        let had_batch = publisher.has_batch();
        publisher.publish(registry, &mut self.links, topic, parts, records);
        if !had_batch && publisher.has_batch() && !self.unflushed.contains(&lane) {
            self.unflushed.push(lane);
        }
        Ok(())
    }

    pub(in crate::io) fn filter(&mut self, lane: LaneId, prefix: &[u8], is_wanted: bool) -> bool {
        let Some(link) = self.links.all.get_mut(lane.0) else { return false };
        match &mut link.stage {
            Stage::Shaking(handshake) => handshake.keep_filter(prefix, is_wanted),
            Stage::Open(Met { greeting, .. }) => {
                zmtp::put_filter(&mut self.links.out, *greeting, prefix, is_wanted);
                if !link.has_rest() {
                    self.unflushed.push(lane);
                }
                self.links.keep(lane.0.index());
            }
            _ => return false,
        }
        true
    }

    /// Writes the batches of publishers, and the filters of subscribers.
    #[inline]
    pub(in crate::io) fn flush(&mut self, registry: &Registry) {
        while let Some(lane) = self.unflushed.pop() {
            if self.links.all.contains(lane.0) {
                self.links.flush(registry, lane.0.index());
            } else if let Some(listener) = self.listeners.get_mut(key_of_listener(lane)) {
                listener
                    .publisher
                    .iter_mut()
                    .for_each(|publisher| publisher.flush(registry, &mut self.links));
            }
        }
    }

    #[inline]
    pub(in crate::io) fn has_unflushed(&self) -> bool {
        !self.unflushed.is_empty()
    }

    /// Writes what is queued on a link. Returns whether nothing is left.
    pub(super) fn drain(&mut self, registry: &Registry, index: u32) -> bool {
        let Link { listener, subscriber, .. } = self.links.all[index];
        let publisher = listener.and_then(|key| self.listeners.get_mut(key)?.publisher.as_mut());
        let is_drained = match publisher.zip(subscriber) {
            Some((publisher, number)) => publisher.drain(registry, &mut self.links, number),
            None => self.links.flush(registry, index),
        };
        self.links.want_room(registry, index, !is_drained);
        is_drained
    }

    /// Writes to a subscriber, and takes its filters while the turn has work `left`.
    pub(super) fn serve_subscriber(&mut self, registry: &Registry, index: u32, left: &mut usize) {
        self.drain(registry, index);
        let listener = self.links.all[index].listener;
        let result = self.take_filters(registry, index, left);
        if let Some(listener) = listener {
            self.attend(listener);
        }
        if let (Err(_), Some(listener)) = (&result, listener) {
            self.heard.push_back((id_of_listener(listener), LaneEvent::BadSubscriber));
        }
        if !result.is_ok_and(|is_up| is_up) {
            self.end(registry, index, Failure::Broken);
        }
    }

    /// Returns whether the link is still up.
    fn take_filters(&mut self, registry: &Registry, index: u32, left: &mut usize) -> Result<bool, Fault> {
        // The links behind this one share the turn, and even the last gets somewhere.
        let mut own = (*left / (self.links.busy.len() + 1)).max(STEP_WORK);
        while own > 0 {
            let link = &mut self.links.all[index];
            let work = match link.input.decode(link.frame_bytes_max)? {
                Decoded::Command { body, used } => {
                    let is_ping =
                        matches!(Command::parse(&link.input.bytes()[body.clone()]), Ok(Command::Ping { .. }));
                    self.obey(registry, index, body, used)?;
                    if is_ping { STEP_WORK } else { FILTER_WORK }
                }
                Decoded::Message(message) if message.is_truncated => return Err(Fault::TooLarge),
                Decoded::Message(message) => {
                    self.take_subscription(index)?;
                    self.links.consume(index, message.encoded);
                    FILTER_WORK * (1 + usize::from(message.parts) / 16)
                }
                Decoded::Needs(needed) if needed > SMALL_READ_BYTES => return Err(Fault::TooLarge),
                Decoded::Needs(needed) => match self.links.read(index, needed, SMALL_READ_BYTES) {
                    Filled::Bytes(_) => STEP_WORK / 4,
                    Filled::Empty => return Ok(true),
                    Filled::Ended => return Ok(false),
                },
            };
            (own, *left) = (own.saturating_sub(work), left.saturating_sub(work));
        }
        self.links.attend(index);
        Ok(true)
    }

    /// Takes the message that begins the input of a subscriber. Only its first frame can be a filter.
    fn take_subscription(&mut self, index: u32) -> Result<(), Fault> {
        let link = &self.links.all[index];
        let publisher = link.listener.and_then(|key| self.listeners.get_mut(key)?.publisher.as_mut());
        let command =
            zmtp::next_frame(link.input.bytes()).and_then(|(frame, _)| Command::of_subscription(frame));
        if let (
            Some(command @ (Command::Subscribe(prefix) | Command::Cancel(prefix))),
            Some((publisher, number)),
        ) = (command, publisher.zip(link.subscriber))
        {
            if !publisher.filter(
                number,
                prefix,
                matches!(command, Command::Subscribe(_)),
                self.moment.watched,
            ) {
                return Err(Fault::TooLarge);
            }
        }
        Ok(())
    }
}
