//! Links: one socket each, with its unused input and the output that it has not taken. This module reads and writes,
//! and lists the links that need attention. It must not know a listener, or what a record means.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::mem;
use std::net::IpAddr;
use std::sync::Arc;

use crate::io::shared::Shared;
use mio::Token;

use super::handshake::{Awaited, Handshake, PeerInfo};
use super::input::{Filled, Input, Unread};
use crate::collections::slots::{Key, Slots};
use crate::collections::worklist::Worklist;
use crate::io::error::SendRefused;
use crate::io::stream::Stream;
use crate::task::{PendingSet, Task, Tracked};
use crate::tls::PeerCertificate;
use crate::wire::zmtp;

/// A frame up to this size is copied behind its header. That costs less than a slice of its own in the write.
const COPIED_BYTES_MAX: usize = 2 << 10;
/// The most slices of one write.
const SLICES_MAX: usize = 64;
/// The most bytes of one read.
pub(super) const READ_BYTES_MAX: usize = 1 << 20;

#[repr(u8)]
pub(super) enum Stage {
    Handshaking(Handshake),
    /// Accepted and past ZeroMQ's handshake. The first record has not come.
    AwaitingFirstRecord(PeerInfo),
    /// The caller receives its records.
    Open(PeerInfo),
    /// Like `Open`, but a message has exceeded a bound, so the input has no meaning any more.
    Poisoned(PeerInfo),
    /// It leads to a subscriber, and brings filters.
    Subscribed,
    /// The stream is gone, and all its input was read. The caller still has to close the link.
    Ended,
    /// The caller has closed the socket. The last output leaves, and input is discarded until the peer closes, too.
    Closing {
        shutdown: Shutdown,
        is_confirmed: bool,
    },
}

/// What becomes of the writing of a closing link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shutdown {
    /// It is shut down when the last output has left.
    AfterOutput,
    Done,
    /// It stays open, because the peer shall close first.
    LeftToPeer,
}

/// Whether the caller knows that an open link may have input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Listing {
    Quiet,
    Listed,
    /// The socket belongs to the caller, who has not yet found it empty.
    Taken,
}

#[derive(Default)]
struct Output {
    /// Bytes that the socket has not taken, from `at` on.
    buffered: Vec<u8>,
    at: usize,
    /// Whether the poller reports room.
    wants_room: bool,
    /// Whether it is on the list of writers.
    is_listed: bool,
    /// A write has failed. All further output is dropped.
    is_broken: bool,
    /// How many more messages may wait behind the rest, because the link is about to close.
    extra_messages: u16,
}

#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Link {
    stream: Option<Stream>,
    pub(super) stage: Stage,
    pub(super) input: Input,
    output: Output,
    pub(super) frame_bytes_max: u32,
    /// The caller's number. An accepted link has none before it is adopted, and none after it is closed.
    pub(super) owner: Option<u32>,
    /// The listener that accepted it.
    pub(super) listener: Option<Key>,
    /// Its place among the subscribers of that listener.
    pub(super) subscriber: Option<u32>,
    pub(super) remote: Option<IpAddr>,
    /// What the peer has shown under TLS. It outlasts the socket.
    pub(super) certificate: Option<Arc<PeerCertificate>>,
    /// Whether it counts among the handshakes of its listener.
    pub(super) is_pending: bool,
    /// Whether the next step of its handshake is the dialler's.
    pub(super) awaits_dialler: bool,
    /// The number of the last long gap between turns before its last read, and how much it may still read ahead for that.
    pub(super) long_gaps_seen: u16,
    pub(super) prefetch_bytes: u32,
    pub(super) listing: Listing,
    /// Whether it waits for a step, among the busy links or the handshakes of TLS.
    pub(super) is_busy: bool,
    /// Whether the caller has heard that the unread input is the last.
    pub(super) is_ending_reported: bool,
    /// Whether the engine probes its peer, so that TCP need not give that peer up.
    pub(super) has_peer_deadline: bool,
}

impl Link {
    pub(super) fn new(stage: Stage, frame_bytes_max: u32) -> Self {
        Self {
            stream: None,
            stage,
            input: Input::default(),
            output: Output::default(),
            frame_bytes_max,
            owner: None,
            listener: None,
            subscriber: None,
            remote: None,
            certificate: None,
            is_pending: false,
            awaits_dialler: false,
            long_gaps_seen: 0,
            prefetch_bytes: 0,
            listing: Listing::Quiet,
            is_busy: false,
            is_ending_reported: false,
            has_peer_deadline: false,
        }
    }

    pub(super) fn stream(&self) -> Option<&Stream> {
        self.stream.as_ref()
    }

    pub(super) fn stream_mut(&mut self) -> Option<&mut Stream> {
        self.stream.as_mut()
    }

    /// Returns what its handshake waits for, while it has one.
    pub(super) fn awaited(&self) -> Option<Awaited> {
        if let Stage::Handshaking(handshake) = &self.stage { Some(handshake.awaited) } else { None }
    }

    /// Returns whether its handshake of TLS is still to be completed.
    pub(super) fn is_securing(&self) -> bool {
        self.stream().is_some_and(Stream::is_handshaking)
    }

    pub(super) fn has_rings(&self) -> bool {
        self.stream().is_some_and(Stream::has_rings)
    }

    pub(super) fn is_corrupt(&self) -> bool {
        self.stream().is_some_and(Stream::is_corrupt)
    }

    pub(super) fn has_rest(&self) -> bool {
        !self.output.buffered.is_empty()
    }

    /// Returns how many of the last written bytes TLS still keeps for a full socket.
    pub(super) fn unsent(&self) -> usize {
        self.stream().map_or(0, Stream::unsent)
    }

    pub(super) fn wants_room(&self) -> bool {
        self.output.wants_room
    }

    /// Returns whether its socket has refused bytes, and has not reported room since.
    pub(super) fn is_full(&self) -> bool {
        self.output.wants_room && !self.output.is_listed
    }

    /// Returns whether there may be input that nobody has looked at.
    pub(super) fn may_have_input(&self) -> bool {
        self.input.unread != Unread::Nothing || self.listing != Listing::Quiet
    }

    #[inline(always)]
    pub(super) fn read(&mut self, shared: &mut Shared, needed: usize, size_min: usize) -> Filled {
        let most = shared.step_bytes.min(READ_BYTES_MAX);
        match &mut self.stream {
            None => Filled::Ended,
            Some(_) if self.input.unread == Unread::Nothing => Filled::Empty,
            Some(stream) => self.input.read(stream, needed, (size_min, most), &mut shared.pool),
        }
    }

    /// Lists an open link for the caller, unless the caller knows it.
    #[inline]
    pub(super) fn list(&mut self, readable: &mut Vec<u32>, index: u32) {
        if self.listing == Listing::Quiet {
            self.listing = Listing::Listed;
            readable.push(index);
        }
    }

    pub(super) fn allow_last(&mut self, slots: u16) {
        self.output.extra_messages = slots;
    }
}

pub(super) struct Links {
    pub(super) all: Slots<Link>,

    /// What the next call of [`Links::put`] writes.
    pub(super) out: Vec<u8>,
    /// Open links that may have input. An index may be out of date.
    pub(super) readable: Vec<u32>,
    /// Other links with a step to take. An index may be out of date.
    pub(super) step_queue: Tracked<VecDeque<u32>>,
    /// Links with output that their socket may take. An index may be out of date.
    pub(super) writers: Tracked<Worklist<u32>>,
    /// The only link that may keep a large buffer for few bytes.
    pub(super) last_reader: u32,
    /// Whether that link was also the one before.
    pub(super) is_reader_repeated: bool,
    /// How many links of subscribers were reset.
    pub(super) resets: u64,
}

const fn token(index: u32) -> Token {
    Token(index as usize)
}

impl Links {
    pub(super) fn new(pending_set: &PendingSet) -> Self {
        Self {
            all: Slots::new(),

            out: Vec::new(),
            readable: Vec::new(),
            step_queue: pending_set.list(&[Task::Links]),
            writers: pending_set.list(&[Task::Writes]),
            last_reader: 0,
            is_reader_repeated: false,
            resets: 0,
        }
    }

    /// Adds a link with its socket. The poller reports room to a socket that is still connecting.
    pub(super) fn insert(
        &mut self,
        shared: &mut Shared,
        mut link: Link,
        mut stream: Stream,
    ) -> std::io::Result<Key> {
        link.output.wants_room = link.listener.is_none();
        stream.watch(&mut shared.poller, token(self.all.next_key().index()), link.output.wants_room)?;
        link.stream = Some(stream);
        Ok(self.all.insert(link))
    }

    /// Closes the socket of a link, and frees its buffers.
    pub(super) fn disconnect(&mut self, shared: &mut Shared, index: u32) {
        let link = &mut self.all[index];
        if let Some(mut stream) = link.stream.take() {
            self.resets += u64::from(stream.is_reset() && link.subscriber.is_some());
            // A forked child may have a copy of the socket. The peer must see the end all the same.
            stream.end_writing();
            stream.close(shared.registry());
        }
        link.input.discard(&mut shared.pool);
        shared.pool.give_back(mem::take(&mut link.output).buffered);
        (link.stage, link.listing, link.input.unread) = (Stage::Ended, Listing::Quiet, Unread::Nothing);
    }

    /// Lists a link for the caller if it is open, and otherwise for a step.
    #[inline(never)]
    pub(super) fn schedule(&mut self, index: u32) {
        let link = &mut self.all[index];
        match link.stage {
            Stage::Open(_) => link.list(&mut self.readable, index),
            Stage::Poisoned(_) | Stage::Ended => {}
            _ if link.is_busy => {}

            _ => {
                link.is_busy = true;
                self.step_queue.push_back(index);
            }
        }
    }

    /// Lists a link whose socket may take its output.
    pub(super) fn list_writer(&mut self, index: u32) {
        if !mem::replace(&mut self.all[index].output.is_listed, true) {
            self.writers.push(index);
        }
    }

    /// Returns whether an index that was taken off the list of writers still stands for one.
    pub(super) fn unlist_writer(&mut self, index: u32) -> bool {
        self.all.at_mut(index).is_some_and(|link| mem::take(&mut link.output.is_listed))
    }

    /// Notes that the input of this link is about to be used. The link that was used before gives up its buffer.
    #[inline]
    pub(super) fn switch_reader(&mut self, shared: &mut Shared, index: u32) {
        let before = mem::replace(&mut self.last_reader, index);
        self.is_reader_repeated = before == index;
        if let Some(link) =
            (before != index).then(|| self.all.at_mut(before)).flatten().filter(|link| !link.input.is_empty())
        {
            link.input.shrink(&mut shared.pool);
        }
    }

    /// Reads once, unless the socket is known to be empty.
    #[inline(never)]
    pub(super) fn read(&mut self, shared: &mut Shared, index: u32, needed: usize, size_min: usize) -> Filled {
        self.all[index].read(shared, needed, size_min)
    }

    pub(super) fn consume(&mut self, shared: &mut Shared, index: u32, bytes: usize) {
        self.all[index].input.consume(bytes, &mut shared.pool);
    }

    /// Sends a message, whole or not at all. The link keeps what its socket does not take at once.
    #[inline]
    pub(super) fn send(
        &mut self,
        shared: &mut Shared,
        index: u32,
        head: &[u8],
        parts: &[&[u8]],
    ) -> Result<(), SendRefused> {
        let link = &mut self.all[index];
        if link.has_rest() || !parts.is_empty() || head.len() > COPIED_BYTES_MAX {
            return self.send_slow(shared, index, head, parts);
        }
        zmtp::put_message(&mut self.out, head, &[]);
        if let Err(written) = write_all(link, &mut self.out, shared) {
            self.buffer_unwritten(shared, index, written);
        }
        Ok(())
    }

    #[inline(never)]
    fn send_slow(
        &mut self,
        shared: &mut Shared,
        index: u32,
        head: &[u8],
        parts: &[&[u8]],
    ) -> Result<(), SendRefused> {
        let is_behind = self.all[index].has_rest() && !self.flush(shared, index);
        if is_behind {
            let slots = &mut self.all[index].output.extra_messages;
            *slots = slots.checked_sub(1).ok_or(SendRefused::WouldBlock)?;
        }
        if is_behind {
            zmtp::put_message(&mut self.all[index].output.buffered, head, parts);
        } else if head.len() + parts.iter().map(|part| part.len()).sum::<usize>() <= COPIED_BYTES_MAX {
            zmtp::put_message(&mut self.out, head, parts);
            self.write_out(shared, index);
        } else {
            self.send_large(shared, index, head, parts);
        }
        Ok(())
    }

    /// Writes the large frames of a message from where they are.
    fn send_large(&mut self, shared: &mut Shared, index: u32, head: &[u8], parts: &[&[u8]]) {
        let frames = || std::iter::once(head).chain(parts.iter().copied());
        let mut out = mem::take(&mut self.out);
        let mut total = 0;
        for (number, frame) in frames().enumerate() {
            zmtp::put_frame_header(&mut out, frame.len(), number < parts.len());
            if frame.len() <= COPIED_BYTES_MAX {
                out.extend_from_slice(frame);
            } else {
                total += frame.len();
            }
        }
        let slices = || slices_of(&out, frames());
        let mut skipped = self.write(shared, index, slices());
        if skipped < total + out.len() {
            let mut buffered = shared.pool.take_for(total + out.len() - skipped);
            buffered.reserve(total + out.len() - skipped);
            for slice in slices() {
                buffered.extend_from_slice(slice.get(skipped..).unwrap_or_default());
                skipped = skipped.saturating_sub(slice.len());
            }
            self.all[index].output.buffered = buffered;
            self.want_room(shared, index, true);
        }
        out.clear();
        self.out = out;
    }

    /// Writes the bytes in `out` behind all earlier output. The link keeps what its socket does not take.
    #[inline]
    pub(super) fn write_out(&mut self, shared: &mut Shared, index: u32) {
        let link = &mut self.all[index];
        if self.out.is_empty() {
            return;
        }
        if let Err(written) =
            if link.has_rest() { Err(Some(0)) } else { write_all(link, &mut self.out, shared) }
        {
            self.buffer_unwritten(shared, index, written);
        }
    }

    /// Writes a listener's READY from `out` with an offer of shared memory, if one is possible. [`Links::put`] must follow.
    pub(super) fn offer_rings(&mut self, shared: &mut Shared, index: u32) {
        let Link { stream: Some(stream), output, .. } = &mut self.all[index] else { return };
        if output.buffered.is_empty() {
            let written = stream.write_with_offer(&self.out, &shared.memory_budget);
            self.out.drain(..written.unwrap_or(0));
        }
    }

    /// Keeps what a write has left in `out`, unless the link is broken.
    #[cold]
    fn buffer_unwritten(&mut self, shared: &mut Shared, index: u32, written: Option<usize>) {
        let Some(written) = written else {
            self.out.clear();
            return self.schedule(index);
        };
        self.out.drain(..written);
        self.buffer_out(shared, index);
        self.want_room(shared, index, true);
    }

    /// Keeps the bytes in `out` for the next flush.
    pub(super) fn buffer_out(&mut self, shared: &mut Shared, index: u32) {
        let output = &mut self.all[index].output;
        if output.buffered.is_empty() {
            output.buffered = shared.pool.take();
        } else if output.at > output.buffered.len() / 2 {
            output.buffered.drain(..mem::take(&mut output.at));
        }
        output.buffered.append(&mut self.out);
    }

    /// Writes the rest. Returns whether none is left.
    pub(super) fn flush(&mut self, shared: &mut Shared, index: u32) -> bool {
        let output = &mut self.all[index].output;
        let (buffered, mut at) = (mem::take(&mut output.buffered), mem::take(&mut output.at));
        at = at.saturating_add(self.write(shared, index, std::iter::once(&buffered[at..])));
        if at >= buffered.len() {
            shared.pool.give_back(buffered);
            return true;
        }
        let output = &mut self.all[index].output;
        (output.buffered, output.at) = (buffered, at);
        self.want_room(shared, index, true);
        false
    }

    /// Writes slices until the socket is full, or for one step. Returns how many bytes it took. A broken socket takes all,
    /// and the result is `usize::MAX`.
    pub(super) fn write<'a>(
        &mut self,
        shared: &mut Shared,
        index: u32,
        slices: impl Iterator<Item = &'a [u8]>,
    ) -> usize {
        let (mut slices, mut total, quota) = (slices.filter(|slice| !slice.is_empty()), 0, shared.quota());
        // A little more than a step goes along, so that the head of a full batch takes no write of its own.
        let most = shared.step_bytes.saturating_add(COPIED_BYTES_MAX);
        loop {
            let mut some = [IoSlice::new(&[]); SLICES_MAX];
            let (mut count, mut bytes) = (0, 0);
            while let Some(slice) =
                (count < SLICES_MAX && total + bytes < most).then(|| slices.next()).flatten()
            {
                some[count] = IoSlice::new(&slice[..slice.len().min(most - total - bytes)]);
                (count, bytes) = (count + 1, bytes + some[count].len());
            }
            let written = match &some[..count] {
                [] => return total,
                [only] => write_once(&mut self.all[index], |stream| stream.write(only)),
                several => write_once(&mut self.all[index], |stream| stream.write_slices(several)),
            };
            let Some(written) = written else {
                self.schedule(index);
                return usize::MAX;
            };
            shared.count_write(written);
            total += written;
            if written < bytes || count < SLICES_MAX && total < most {
                return total;
            }
            if !shared.allows(quota) {
                self.list_writer(index);
                return total;
            }
        }
    }

    /// Sets whether the poller reports room. A Unix socket would otherwise wake the host whenever its peer reads.
    pub(super) fn want_room(&mut self, shared: &mut Shared, index: u32, wants_room: bool) {
        let Link { stream: Some(stream), output, input, .. } = &mut self.all[index] else { return };
        if mem::replace(&mut output.wants_room, wants_room) == wants_room {
            return;
        }
        if stream.want_room(shared.registry(), token(index), wants_room).is_err() {
            (output.is_broken, input.unread) = (true, Unread::UntilEof);
            self.schedule(index);
        } else if wants_room && stream.has_rings() {
            // The poller would report room that is there already. For a ring, only another write finds that.
            self.list_writer(index);
        }
    }
}

/// Writes `out` and empties it. Otherwise returns the result of the write.
#[inline]
fn write_all(link: &mut Link, out: &mut Vec<u8>, shared: &mut Shared) -> Result<(), Option<usize>> {
    shared.count_write(out.len());
    let written = write_once(link, |stream| stream.write(out));
    if written != Some(out.len()) {
        return Err(written);
    }
    out.clear();
    Ok(())
}

/// Makes one write. Returns `None` if the link can write no more. Its end is reported when its input is read.
#[inline]
fn write_once(link: &mut Link, write: impl FnOnce(&mut Stream) -> Option<usize>) -> Option<usize> {
    let written = link.stream.as_mut().filter(|_| !link.output.is_broken).and_then(write);
    if written.is_none() {
        (link.output.is_broken, link.input.unread) = (true, Unread::UntilEof);
    }
    written
}

/// Returns the bytes of a message in order. `copied` has all its headers and its small frames.
fn slices_of<'a>(copied: &'a [u8], frames: impl Iterator<Item = &'a [u8]>) -> impl Iterator<Item = &'a [u8]> {
    let (mut from, mut to) = (0, 0);
    let pairs = frames.map(Some).chain([None]).filter_map(move |frame| {
        let Some(frame) = frame else { return Some([&copied[from..], &[]]) };
        to += zmtp::header_bytes(frame.len());
        if frame.len() <= COPIED_BYTES_MAX {
            to += frame.len();
            return None;
        }
        Some([&copied[mem::replace(&mut from, to)..to], frame])
    });
    pairs.flatten()
}
