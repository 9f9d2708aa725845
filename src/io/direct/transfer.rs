//! What open links carry: records in both directions, filters, and the commands between them.

use std::ops::Range;

use super::link::READ_BYTES_MAX;
use crate::io::shared::{CALL_BYTES, Shared};

use super::handshake::PeerInfo;
use super::input::{Filled, Unread};
use super::link::{Link, Listing, Stage};
use super::{Direct, SMALL_READ_BYTES, id_of_listener};
use crate::io::error::SendRefused;
use crate::io::framed::Framed;
use crate::io::inbound::{Inbound, Reading};
use crate::io::socket::{FULL_BYTES, Handshake as Failure, SocketEvent, SocketId};
use crate::wire::zmtp::{self, Command, Decoded, Fault, Message};

/// The size of the buffer for records. It takes two of the largest batches, or one of the largest fragments.
const READ_BUFFER_BYTES: usize = 256 << 10;
/// A receive that has taken this many commands returns without a record.
const RECEIVED_COMMANDS_MAX: usize = 16;
/// One step takes so many filters of a subscriber. A ping and a read count as several.
const FILTERS_PER_STEP: usize = 64;
const PING_COST: usize = 16;
const READ_COST: usize = 4;
/// How far a link reads ahead after a long gap. That covers the default window of TCP.
pub(super) const PREFETCH_BYTES: usize = 1 << 20;
/// What the caller gets in place of bytes that break ZMTP. It ends the connection as after any invalid record.
const INVALID_MESSAGE: Message = Message { encoded: 0, bytes: 0, last: 0, parts: 0, is_truncated: true };

/// A strict step fills only a part of a buffer, and a new one must be cleared.
fn read_buffer_bytes(shared: &Shared) -> usize {
    if shared.is_strict() { READ_BUFFER_BYTES / 2 } else { READ_BUFFER_BYTES }
}

impl Direct {
    #[inline(always)]
    pub(in crate::io) fn receive(
        &mut self,
        shared: &mut Shared,
        SocketId(key): SocketId,
        into: &mut Inbound,
    ) -> Reading {
        let (index, into) = (key.index(), into.begin_framed());
        match self.links.all.get_mut(key).filter(|link| matches!(link.stage, Stage::Open(_))) {
            Some(link) if link.input.is_exhausted() && link.prefetch_bytes == 0 && !link.is_pending => {
                link.listing = Listing::Quiet;
            }
            Some(link) => {
                link.listing = Listing::Taken;
                return self.read_record(shared, index, into);
            }
            None => {}
        }
        into.clear(&mut shared.pool);
        Reading::Nothing
    }

    fn read_record(&mut self, shared: &mut Shared, index: u32, into: &mut Framed) -> Reading {
        self.links.switch_reader(shared, index);
        let link = &mut self.links.all[index];
        let mut bytes = 0;
        // Most reads find no earlier input, and bring whole records.
        if link.input.is_empty() && link.prefetch_bytes == 0 {
            into.clear(&mut shared.pool);
            match link.read(shared, 1, read_buffer_bytes(shared)) {
                Filled::Bytes(read) if link.long_gaps_seen == self.long_gaps => bytes = read,
                filled => {
                    self.note_filled(shared, index, filled);
                    let Filled::Bytes(read) = filled else { return Reading::Nothing };
                    return self.read_record_slow(shared, index, read, into);
                }
            }
        } else if link.long_gaps_seen != self.long_gaps
            && !link.input.is_empty()
            && (link.input.unread != Unread::Nothing || link.input.bytes().len() >= FULL_BYTES)
        {
            // A spinning wait may have read these bytes just before the gap, or just after it.
            self.note_filled(shared, index, Filled::Bytes(FULL_BYTES));
            return self.read_record_slow(shared, index, 0, into);
        }
        let is_plain = link.prefetch_bytes == 0 && !link.is_pending && link.input.unread != Unread::UntilEof;
        if is_plain && link.input.hand_over_single_frame(link.frame_bytes_max, into, &mut shared.pool) {
            if link.input.is_exhausted() {
                (link.listing, into.is_last) = (Listing::Quiet, true);
            }
            Reading::Record
        } else {
            self.read_record_slow(shared, index, bytes, into)
        }
    }

    /// Scans the hot rings. Then reads the link that has brought the last two records, if it has nothing else to read.
    /// The caller has just polled.
    pub(in crate::io) fn read_likely(&mut self, shared: &mut Shared) -> Option<bool> {
        if self.has_hot_rings() && self.scan_hot_rings() {
            return Some(true);
        }
        let index = self.links.is_reader_repeated.then_some(self.links.last_reader)?;
        let link = self.links.all.at_mut(index).filter(|link| {
            matches!(link.stage, Stage::Open(_))
                && link.listing == Listing::Quiet
                && link.input.is_exhausted()
        })?;
        if self.hot_rings.contains(&index) && link.has_rings() {
            return Some(false);
        }
        link.input.unread = Unread::Maybe;
        match link.read(shared, 1, read_buffer_bytes(shared)) {
            Filled::Empty => return Some(false),
            Filled::Bytes(_) => {}
            Filled::Ended => link.input.unread = Unread::UntilEof,
        }
        self.links.schedule(index);
        Some(true)
    }

    /// Reads until a record is whole, or the step is over. It has cost `bytes` so far.
    #[inline(never)]
    fn read_record_slow(
        &mut self,
        shared: &mut Shared,
        index: u32,
        mut bytes: usize,
        into: &mut Framed,
    ) -> Reading {
        let (mut commands, bytes_max) = (0, shared.step_bytes.min(READ_BYTES_MAX));

        loop {
            let mut link = &mut self.links.all[index];
            if link.prefetch_bytes > 0 {
                into.clear(&mut shared.pool);
                if !self.prefetch(shared, index) {
                    return Reading::Unfinished;
                }
                link = &mut self.links.all[index];
            }
            let decoded =
                link.input.decode(link.frame_bytes_max).unwrap_or(Decoded::Message(INVALID_MESSAGE));
            if let Decoded::Message(message) = decoded {
                link.input.hand_over(message, into, &mut shared.pool);
                let is_last = link.input.unread == Unread::UntilEof;
                if message.is_truncated || link.is_pending {
                    self.note_special(shared, index, message.is_truncated);
                }
                if is_last {
                    self.report_ending(index);
                }
                return Reading::Record;
            }
            // The last record may share the buffer that is about to be filled.
            into.clear(&mut shared.pool);
            // If the decoder has passed a command within a message, that must be obeyed now or never.
            let may_stop = !matches!(decoded, Decoded::Command { used: 0, .. });
            if may_stop && commands == 0 && (bytes_max..READ_BYTES_MAX).contains(&bytes) {
                return Reading::Unfinished;
            }
            if may_stop && (bytes >= bytes_max || commands > RECEIVED_COMMANDS_MAX) {
                return Reading::PassedOver;
            }
            let filled = match decoded {
                Decoded::Needs(needed) => self.links.read(shared, index, needed, read_buffer_bytes(shared)),
                Decoded::Command { body, used } => match self.handle_command(shared, index, body, used) {
                    Ok(()) => {
                        commands += 1;
                        Filled::Bytes(0)
                    }
                    Err(Fault::Refusal) => Filled::Ended,
                    Err(_) => {
                        into.message = INVALID_MESSAGE;
                        self.note_special(shared, index, true);
                        return Reading::Record;
                    }
                },
                Decoded::Message(_) => Filled::Ended,
            };
            self.note_filled(shared, index, filled);
            match filled {
                Filled::Bytes(0) => {}
                Filled::Bytes(read) => bytes += read.max(CALL_BYTES),
                Filled::Empty | Filled::Ended => return Reading::Nothing,
            }
        }
    }

    /// Acts on the result of a read for records.
    #[inline(never)]
    fn note_filled(&mut self, shared: &mut Shared, index: u32, filled: Filled) {
        let link = &mut self.links.all[index];
        match filled {
            Filled::Bytes(read) => {
                if std::mem::replace(&mut link.long_gaps_seen, self.long_gaps) != self.long_gaps
                    && read >= FULL_BYTES
                {
                    (link.prefetch_bytes, link.input.unread) =
                        (PREFETCH_BYTES as u32, link.input.unread.max(Unread::Maybe));
                }
            }
            Filled::Empty => {
                link.listing = Listing::Quiet;
                if link.is_pending && !link.awaits_dialler {
                    self.await_dialler(shared, index);
                }
            }
            Filled::Ended => self.end(shared, index, Failure::CutOff),
        }
    }

    /// Reads ahead for one step. Returns whether the socket is empty, or enough is read. The peer may have closed while this
    /// host stood still, with its last records in its kernel. Any answer to the first record would then reset the
    /// connection, and destroy them.
    #[cold]
    fn prefetch(&mut self, shared: &mut Shared, index: u32) -> bool {
        let mut cost = 0;
        while cost < shared.step_bytes {
            let filled = self.links.read(shared, index, 1, PREFETCH_BYTES);
            let Link { input, prefetch_bytes, .. } = &mut self.links.all[index];
            // A read makes room for more, so a short one proves nothing. An end is found again behind the records.
            input.unread = input.unread.max(Unread::Maybe);
            match filled {
                Filled::Bytes(bytes)
                    if input.bytes().len() < PREFETCH_BYTES && bytes < *prefetch_bytes as usize =>
                {
                    cost += bytes.max(CALL_BYTES);
                    *prefetch_bytes -= bytes as u32;
                }
                _ => {
                    *prefetch_bytes = 0;
                    return true;
                }
            }
        }
        false
    }

    /// Notes the first record of an accepted link, or one that exceeds a bound.
    #[cold]
    fn note_special(&mut self, shared: &mut Shared, index: u32, is_truncated: bool) {
        self.release_pending_slot(shared, index);
        let link = &mut self.links.all[index];
        if let (Stage::Open(peer_info), true) = (&link.stage, is_truncated) {
            (link.stage, link.listing) = (Stage::Poisoned(*peer_info), Listing::Quiet);
            link.input.discard(&mut shared.pool);
        }
    }

    /// Acts on a command that has come after the handshake, and removes it from the input.
    #[cold]
    pub(super) fn handle_command(
        &mut self,
        shared: &mut Shared,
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
            (Command::Ping { context, .. }, _) if !link.has_rest() => {
                Command::Pong { context }.emit(&mut self.links.out);
            }
            (Command::Subscribe(_) | Command::Cancel(_), _) if is_large => return Err(Fault::TooLarge),
            (Command::Error { .. }, _) => return Err(Fault::Refusal),
            (command, Some((publisher, number))) => publisher.filter(number, command, self.moment.watched)?,
            _ => {}
        }
        self.links.consume(shared, index, used);
        self.links.write_out(shared, index);
        Ok(())
    }

    #[inline]
    pub(in crate::io) fn send(
        &mut self,
        shared: &mut Shared,
        socket: SocketId,
        to: Option<&[u8]>,
        head: &[u8],
        parts: &[&[u8]],
    ) -> Result<(), SendRefused> {
        let link = self.links.all.get_mut(socket.0).ok_or(SendRefused::NoSocket)?;
        match (&link.stage, to) {
            // A dialling ROUTER reaches a listener only by the identity that the listener has shown.
            (
                Stage::Open(PeerInfo { identity, .. }) | Stage::Poisoned(PeerInfo { identity, .. }),
                Some([wanted]),
            ) if *identity != Some(*wanted) => {
                return Err(SendRefused::NoRoute);
            }
            (Stage::Open(_) | Stage::Poisoned(_), _) => {}
            (Stage::Handshaking(_), _) => return Err(SendRefused::WouldBlock),
            (Stage::Ended, _) => return Err(SendRefused::NoRoute),
            _ => return Err(SendRefused::NoSocket),
        }
        if self.has_poll_failed {
            link.input.unread = link.input.unread.max(Unread::Maybe);
            self.links.schedule(socket.0.index());
        }
        self.links.send(shared, socket.0.index(), head, parts)
    }

    pub(in crate::io) fn filter(
        &mut self,
        shared: &mut Shared,
        socket: SocketId,
        prefix: &[u8],
        is_wanted: bool,
    ) -> bool {
        let Some(link) = self.links.all.get_mut(socket.0) else { return false };
        match &mut link.stage {
            Stage::Handshaking(handshake) => handshake.keep_filter(prefix, is_wanted),
            Stage::Open(PeerInfo { greeting, .. }) => {
                zmtp::put_filter(&mut self.links.out, *greeting, prefix, is_wanted);
                if !link.has_rest() {
                    self.links.list_writer(socket.0.index());
                }
                self.links.buffer_out(shared, socket.0.index());
            }
            _ => return false,
        }
        true
    }

    /// Takes some filters of a subscriber.
    pub(super) fn serve_subscriber(&mut self, shared: &mut Shared, index: u32) {
        let listener = self.links.all[index].listener;
        let result = self.read_filters(shared, index);
        let publisher = listener.and_then(|key| self.listeners.get_mut(key)?.publisher.as_mut());
        if let Some((publisher, number)) = publisher.zip(self.links.all[index].subscriber) {
            // A later step would let records or counts get between the change and its marker.
            publisher.send_marker(shared, &mut self.links, number);
            publisher.list_replay(number);
        }
        if let Some(listener) = listener {
            self.schedule(listener);
        }
        if let Some(listener) =
            listener.filter(|_| result.is_err() || result == Ok(false) && self.links.all[index].is_corrupt())
        {
            self.events.push_back((id_of_listener(listener), SocketEvent::BadSubscriber));
        }
        if !result.is_ok_and(|is_up| is_up) {
            self.end(shared, index, Failure::Broken);
        }
    }

    /// Returns whether the link is still up.
    fn read_filters(&mut self, shared: &mut Shared, index: u32) -> Result<bool, Fault> {
        let mut left = FILTERS_PER_STEP;
        while left > 0 {
            let link = &mut self.links.all[index];
            let work = match link.input.decode(link.frame_bytes_max)? {
                Decoded::Command { body, used } => {
                    let is_ping =
                        matches!(Command::parse(&link.input.bytes()[body.clone()]), Ok(Command::Ping { .. }));
                    self.handle_command(shared, index, body, used)?;
                    if is_ping { PING_COST } else { 1 }
                }
                Decoded::Message(message) if message.is_truncated => return Err(Fault::TooLarge),
                Decoded::Message(message) => {
                    self.apply_filter_message(index)?;
                    self.links.consume(shared, index, message.encoded);
                    1 + usize::from(message.parts) / 16
                }
                Decoded::Needs(needed) if needed > SMALL_READ_BYTES => return Err(Fault::TooLarge),
                Decoded::Needs(needed) => match self.links.read(shared, index, needed, SMALL_READ_BYTES) {
                    Filled::Bytes(_) => READ_COST,
                    Filled::Empty => return Ok(true),
                    Filled::Ended => return Ok(false),
                },
            };
            left = left.saturating_sub(work);
        }
        self.links.schedule(index);
        Ok(true)
    }

    /// Takes the message that begins the input of a subscriber. Only its first frame can be a filter.
    fn apply_filter_message(&mut self, index: u32) -> Result<(), Fault> {
        let link = &self.links.all[index];
        let publisher = link.listener.and_then(|key| self.listeners.get_mut(key)?.publisher.as_mut());
        let command =
            zmtp::next_frame(link.input.bytes()).and_then(|(frame, _)| Command::of_subscription(frame));
        let Some((command, (publisher, number))) = command.zip(publisher.zip(link.subscriber)) else {
            return Ok(());
        };
        publisher.filter(number, command, self.moment.watched)
    }
}
