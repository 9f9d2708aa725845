//! A *link* is one non-blocking socket with its input and output buffers. This module reads and writes links, and lists
//! those that need attention. It must not know a listener, or what a record means. "The caller" is the engine above
//! `io`.
//!
//! # Output
//!
//! A send writes straight to the socket, and accepts a message whole or not at all. If the socket takes only 60 KiB of
//! 100 KiB, the link buffers the other 40 KiB and refuses further messages until they are written. So the backlog stays
//! in the caller's send queue, where control records can still overtake it.
//!
//! * Nothing is written ahead of buffered output, because that would corrupt the stream.
//! * A link with buffered output is listed as a writer or has asked the poller to report room. Otherwise nothing would
//!   ever write that output.
//! * A failed write does not end the link, because the peer's last records may still be unread. Further output is
//!   dropped, and the end is reported when reading reaches it.
//!
//! # Work lists
//!
//! The poller is edge-triggered, so [`Links`] remembers unfinished work in three lists of indexes. A flag in the link
//! prevents duplicates. A freed link stays on the lists and its index may be reused, so whoever takes an index must
//! check the flag.
//!
//! | list | flag | work |
//! |---|---|---|
//! | `readable` | `Link::listing` | The caller receives from an open link. |
//! | `step_queue` | `Link::is_step_queued` | A handshake, a subscriber's input or a close takes a step. |
//! | `writers` | `Output::is_listed` | Waiting output is written. |

use std::collections::VecDeque;
use std::io::IoSlice;
use std::mem;
use std::net::IpAddr;
use std::sync::Arc;

use crate::io::shared::Shared;
use mio::Token;

use super::handshake::{Awaited, Handshake, PeerInfo};
use super::input::{Filled, Input, ReadSizes, Unread};
use crate::collections::slots::{Key, Slots};
use crate::collections::worklist::Worklist;
use crate::io::error::SendRefused;
use crate::io::memory_budget::MemoryBudget;
use crate::io::stream::Stream;
use crate::task::{PendingSet, Task, Tracked};
use crate::tls::PeerCertificate;
use crate::wire::agreement::Terms;
use crate::wire::zmtp;

/// A frame up to this size is copied behind its header, and a larger one gets its own slice in a vectored write. With
/// less, small frames would pay more for the slice than for the copy. With more, large frames would be copied
/// needlessly.
const COPIED_BYTES_MAX: usize = 2 << 10;
/// The most slices of one vectored write. With fewer, a long queue would need more system calls. With more, each write
/// would initialise a larger array on the stack.
const SLICES_MAX: usize = 64;
/// The most bytes of one read. A receive also yields once it has read this much without completing a record. With more,
/// a large record would delay other links for longer. With less, it would take more system calls and rotations.
pub(super) const READ_BYTES_MAX: usize = 1 << 20;

/// The stage of a link. After the handshake, a dialled link is `Open`. An accepted link is `Subscribed` at a publisher,
/// and otherwise `AwaitingFirstRecord` and then `Open`.
#[repr(u8)]
pub(super) enum Stage {
    /// Connecting, or in the TLS or ZMTP handshake.
    Handshaking(Handshake),
    /// Accepted and past the ZMTP handshake. The caller does not know the link yet.
    AwaitingFirstRecord(PeerInfo),
    /// The caller sends and receives records.
    Open(PeerInfo),
    /// A message was invalid or too large, so the input cannot be decoded any more. The caller can still send.
    Poisoned(PeerInfo),
    /// A publisher's link to a subscriber. Its input is filter changes, which the caller never sees.
    Subscribed,
    /// The stream is gone, and all its input was read. The caller still has to close the link.
    Ended,
    /// The caller has closed the socket. The last output leaves, and input is discarded until the peer closes, too.
    Closing {
        shutdown: Shutdown,
        /// Whether the peer has confirmed all records, so that a dropped engine need not wait for the peer's close.
        is_confirmed: bool,
    },
}

/// When a closing link shuts down its sending side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shutdown {
    /// As soon as the remaining output is written.
    AfterOutput,
    /// The shutdown is done or not needed. The link only waits for the peer's close or its deadline.
    Done,
    /// Not while the link lingers. The peer was refused, and should read the reason and close first.
    LeftToPeer,
}

/// Whether the caller knows that an open link may have input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Listing {
    /// No input is known. New input lists the link.
    Quiet,
    /// The link is in [`Links::readable`].
    Listed,
    /// The caller knows, and keeps receiving until it finds the link empty. New input need not list the link.
    Taken,
}

#[derive(Default)]
struct Output {
    /// Bytes that the socket has not taken, from `at` on.
    buffered: Vec<u8>,
    /// How many bytes of `buffered` are written already.
    at: usize,
    /// Whether the poller was asked to report when the socket is writable.
    wants_room: bool,
    /// Whether the link is in [`Links::writers`].
    is_listed: bool,
    /// A write has failed. All further output is dropped.
    is_broken: bool,
    /// How many more messages may be buffered behind unwritten output. It is 0 until the link is about to close.
    extra_messages: u16,
}

/// How a subscriber has left its link.
#[derive(Clone, Copy)]
pub(super) enum Departure {
    /// The link was reset or given up, or is still open.
    Abrupt,
    /// The subscriber has closed while output was on its way.
    AheadOfOutput,
    AfterAllOutput,
}

#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(super) struct Link {
    /// `None` once the link has ended.
    stream: Option<Stream>,
    pub(super) stage: Stage,
    pub(super) input: Input,
    output: Output,
    /// The largest frame that the peer may send.
    pub(super) frame_bytes_max: u32,
    /// The number by which the caller knows the link. An accepted link has one only from its adoption until its close.
    pub(super) owner: Option<u32>,
    /// The listener that accepted the link, or `None` if we dialled.
    pub(super) listener: Option<Key>,
    /// The link's index among the subscribers of that listener.
    pub(super) subscriber: Option<u32>,
    /// The peer's address, if the link was accepted over TCP.
    pub(super) remote: Option<IpAddr>,
    /// The peer's TLS certificate. It is kept here to outlast the stream.
    pub(super) certificate: Option<Arc<PeerCertificate>>,
    /// Whether the link holds one of its listener's slots for [pending connections](super::accepting).
    pub(super) is_pending: bool,
    /// Whether a pending connection waits for its dialler, and not for this engine. Only then can it time out.
    pub(super) awaits_dialler: bool,
    /// The value of `Direct::long_gaps` when records were last read. If they differ, a prefetch may be due.
    pub(super) long_gaps_seen: u16,
    /// How much the running [prefetch](super::transfer) may still read, or 0 if none runs.
    pub(super) prefetch_bytes: u32,
    pub(super) listing: Listing,
    /// Whether the link is in [`Links::step_queue`] or in the queue of TLS handshakes.
    pub(super) is_step_queued: bool,
    /// Whether `SocketEvent::Ending` was reported for this link.
    pub(super) is_ending_reported: bool,
    /// Whether `SocketEvent::LocalSubscriber` was reported for this link.
    pub(super) is_medium_reported: bool,
    /// Whether the engine probes the peer and has its own deadline for it. TCP must then not give up sooner.
    pub(super) has_peer_deadline: bool,
    /// How a subscriber has left.
    pub(super) departure: Departure,
    /// What a dialled publisher has said in its handshake. It outlasts the stage, because the last records can.
    pub(super) peer_terms: Terms,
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
            is_step_queued: false,
            is_ending_reported: false,
            is_medium_reported: false,
            has_peer_deadline: false,
            departure: Departure::Abrupt,
            peer_terms: Terms::NONE,
        }
    }

    pub(super) fn stream(&self) -> Option<&Stream> {
        self.stream.as_ref()
    }

    pub(super) fn stream_mut(&mut self) -> Option<&mut Stream> {
        self.stream.as_mut()
    }

    /// Returns what the handshake waits for, or `None` after the handshake.
    pub(super) fn awaited(&self) -> Option<Awaited> {
        if let Stage::Handshaking(handshake) = &self.stage { Some(handshake.awaited) } else { None }
    }

    /// Returns whether the link has an unfinished TLS handshake.
    pub(super) fn is_securing(&self) -> bool {
        self.stream().is_some_and(Stream::is_handshaking)
    }

    /// Updates what the handshake says about shared memory: how much a listener needs, or a dialler has left.
    pub(super) fn advertise_memory(&mut self, budget: &MemoryBudget) {
        let Self { stream: Some(stream), stage: Stage::Handshaking(handshake), .. } = self else { return };
        let bytes = if self.listener.is_some() { budget.offered_bytes() } else { budget.free_bytes() };
        handshake.shared_bytes = stream.may_share(budget).then_some(bytes);
    }

    /// Returns whether the bytes move through rings in shared memory.
    pub(super) fn has_rings(&self) -> bool {
        self.stream().is_some_and(Stream::has_rings)
    }

    /// Returns whether the peer has corrupted the counters of the shared memory.
    pub(super) fn is_corrupt(&self) -> bool {
        self.stream().is_some_and(Stream::is_corrupt)
    }

    /// Returns whether the link buffers output that its socket has not taken yet.
    pub(super) fn has_buffered_output(&self) -> bool {
        !self.output.buffered.is_empty()
    }

    /// Returns how many bytes count as written, but still wait in the TLS layer for room in the socket.
    pub(super) fn unsent(&self) -> usize {
        self.stream().map_or(0, Stream::unsent)
    }

    /// Returns how many bytes the link has taken that can still reach the peer's machine, and have not.
    pub(super) fn undelivered(&self) -> usize {
        let stream = self.stream().filter(|_| !self.output.is_broken);
        stream.map_or(0, |stream| self.output.buffered.len() - self.output.at + stream.undelivered())
    }

    pub(super) fn wants_room(&self) -> bool {
        self.output.wants_room
    }

    /// Returns whether the socket has refused bytes and has not reported room since. A listed writer is not full: it
    /// only waits for its step.
    pub(super) fn is_full(&self) -> bool {
        self.output.wants_room && !self.output.is_listed
    }

    /// Returns whether the socket may have unread input, or the caller has yet to find the link empty.
    pub(super) fn may_have_input(&self) -> bool {
        self.input.unread != Unread::Nothing || self.listing != Listing::Quiet
    }

    /// Reads once, unless the socket is known to be empty. `needed` is the least size of the next message, and
    /// `size_min` the least size of the buffer.
    #[inline(always)]
    pub(super) fn read(&mut self, shared: &mut Shared, needed: usize, size_min: usize) -> Filled {
        let sizes = ReadSizes { buffer_min: size_min, read_max: shared.step_bytes.min(READ_BYTES_MAX) };
        match &mut self.stream {
            None => Filled::Ended,
            Some(_) if self.input.unread == Unread::Nothing => Filled::Empty,
            Some(stream) => self.input.read(stream, needed, sizes, &mut shared.pool),
        }
    }

    /// Lists an open link as readable, unless it is listed already or the caller is receiving from it.
    #[inline]
    pub(super) fn list(&mut self, readable: &mut Vec<u32>, index: u32) {
        if self.listing == Listing::Quiet {
            self.listing = Listing::Listed;
            readable.push(index);
        }
    }

    /// Notes that a read has found the end of the input. For a subscriber, this is the only moment at which the link
    /// can show that all its output was read.
    pub(super) fn note_peer_close(&mut self) {
        let is_shut = matches!(self.stage, Stage::Closing { shutdown: Shutdown::Done, .. });
        let Some(stream) = self.stream().filter(|it| self.subscriber.is_some() && !it.is_reset()) else {
            return;
        };
        let is_whole = !self.output.is_broken && stream.was_read_whole(is_shut);
        self.departure = if is_whole { Departure::AfterAllOutput } else { Departure::AheadOfOutput };
    }

    /// Lets a link that is about to close buffer up to `messages` more messages behind a full socket.
    pub(super) fn allow_last(&mut self, messages: u16) {
        self.output.extra_messages = messages;
    }
}

/// All links of an engine, and their work lists. A link's index is also its token in the poller.
pub(super) struct Links {
    pub(super) all: Slots<Link>,
    /// A scratch buffer for encoding, shared by all links. Whoever fills it must call [`Links::write_out`] or
    /// [`Links::buffer_out`] next, or the bytes would go to another link.
    pub(super) out: Vec<u8>,
    /// Open links that may have input.
    pub(super) readable: Vec<u32>,
    /// Links in other stages that have a step to take.
    pub(super) step_queue: Tracked<VecDeque<u32>>,
    /// Links with output that their socket may take.
    pub(super) writers: Tracked<Worklist<u32>>,
    /// The link that was read last. Only this link may keep a large buffer for few bytes.
    pub(super) last_reader: u32,
    /// Whether `last_reader` was read twice in a row, which makes it the likely source of the next input.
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

    /// Adds a link, and registers its socket with the poller.
    pub(super) fn insert(
        &mut self,
        shared: &mut Shared,
        mut link: Link,
        mut stream: Stream,
    ) -> std::io::Result<Key> {
        // A dialled socket shows that it has connected by becoming writable.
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
        link.stage = Stage::Ended;
        link.listing = Listing::Quiet;
        link.input.unread = Unread::Nothing;
    }

    /// Makes sure that a link's input is read: by the caller if the link is open, and otherwise in a step.
    #[inline(never)]
    pub(super) fn schedule(&mut self, index: u32) {
        let link = &mut self.all[index];
        match link.stage {
            Stage::Open(_) => link.list(&mut self.readable, index),
            Stage::Poisoned(_) | Stage::Ended => {}
            _ if link.is_step_queued => {}
            _ => {
                link.is_step_queued = true;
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

    /// Clears the flag of a link whose index was taken from `writers`. Returns false if the index was stale.
    pub(super) fn unlist_writer(&mut self, index: u32) -> bool {
        self.all.at_mut(index).is_some_and(|link| mem::take(&mut link.output.is_listed))
    }

    /// Notes that this link is about to be read, and shrinks the buffer of the previous one. Otherwise every link with
    /// a few bytes of a partial message would keep a full-sized buffer.
    #[inline]
    pub(super) fn switch_reader(&mut self, shared: &mut Shared, index: u32) {
        let previous = mem::replace(&mut self.last_reader, index);
        self.is_reader_repeated = previous == index;
        if previous != index
            && let Some(link) = self.all.at_mut(previous).filter(|link| !link.input.is_empty())
        {
            link.input.shrink(&mut shared.pool);
        }
    }

    /// Calls [`Link::read`] without inlining it, for everything but the fast path.
    #[inline(never)]
    pub(super) fn read(&mut self, shared: &mut Shared, index: u32, needed: usize, size_min: usize) -> Filled {
        self.all[index].read(shared, needed, size_min)
    }

    pub(super) fn consume(&mut self, shared: &mut Shared, index: u32, bytes: usize) {
        self.all[index].input.consume(bytes, &mut shared.pool);
    }

    /// Sends a message, whole or not at all, and buffers what the socket does not take. The fast path covers one small
    /// frame on a link without buffered output.
    #[inline]
    pub(super) fn send(
        &mut self,
        shared: &mut Shared,
        index: u32,
        head: &[u8],
        parts: &[&[u8]],
    ) -> Result<(), SendRefused> {
        let link = &mut self.all[index];
        if link.has_buffered_output() || !parts.is_empty() || head.len() > COPIED_BYTES_MAX {
            return self.send_slow(shared, index, head, parts);
        }
        zmtp::put_message(&mut self.out, head, &[]);
        if let Err(short_write) = write_all(link, &mut self.out, shared) {
            self.buffer_unwritten(shared, index, short_write);
        }
        Ok(())
    }

    /// Sends any message. Refuses it if earlier output cannot be written first, unless the link is about to close.
    #[inline(never)]
    fn send_slow(
        &mut self,
        shared: &mut Shared,
        index: u32,
        head: &[u8],
        parts: &[&[u8]],
    ) -> Result<(), SendRefused> {
        let is_behind = self.all[index].has_buffered_output() && !self.flush(shared, index);
        if is_behind {
            let output = &mut self.all[index].output;
            output.extra_messages = output.extra_messages.checked_sub(1).ok_or(SendRefused::WouldBlock)?;
            zmtp::put_message(&mut output.buffered, head, parts);
        } else if head.len() + parts.iter().map(|part| part.len()).sum::<usize>() <= COPIED_BYTES_MAX {
            zmtp::put_message(&mut self.out, head, parts);
            self.write_out(shared, index);
        } else {
            self.send_large(shared, index, head, parts);
        }
        Ok(())
    }

    /// Sends a message with a vectored write, so that large frames are copied only as far as they stay unwritten. The
    /// link must have no buffered output.
    fn send_large(&mut self, shared: &mut Shared, index: u32, head: &[u8], parts: &[&[u8]]) {
        let frames = || std::iter::once(head).chain(parts.iter().copied());
        let mut out = mem::take(&mut self.out);
        let mut uncopied_bytes = 0;
        for (number, frame) in frames().enumerate() {
            zmtp::put_frame_header(&mut out, frame.len(), number < parts.len());
            if frame.len() <= COPIED_BYTES_MAX {
                out.extend_from_slice(frame);
            } else {
                uncopied_bytes += frame.len();
            }
        }
        let slices = || slices_of(&out, frames());
        let written = self.write(shared, index, slices());
        let total = uncopied_bytes + out.len();
        if let Some(written) = written.filter(|written| *written < total) {
            let mut buffered = shared.pool.take_for(total - written);
            buffered.reserve(total - written);
            let mut to_skip = written;
            for slice in slices() {
                buffered.extend_from_slice(slice.get(to_skip..).unwrap_or_default());
                to_skip = to_skip.saturating_sub(slice.len());
            }
            self.all[index].output.buffered = buffered;
            self.set_wants_room(shared, index, true);
        }
        out.clear();
        self.out = out;
    }

    /// Writes `out` behind all earlier output, and buffers what the socket does not take. It never refuses, so the code
    /// that fills `out` must bound these bytes.
    #[inline]
    pub(super) fn write_out(&mut self, shared: &mut Shared, index: u32) {
        let link = &mut self.all[index];
        if self.out.is_empty() {
            return;
        }
        if link.has_buffered_output() {
            self.buffer_unwritten(shared, index, ShortWrite::Partial { written: 0 });
        } else if let Err(short_write) = write_all(link, &mut self.out, shared) {
            self.buffer_unwritten(shared, index, short_write);
        }
    }

    /// Acts on what the peer has stated about shared memory in a handshake that has just completed. A listener writes its
    /// READY from `out` with an offer, if one is possible. [`Links::write_out`] must follow, for any bytes that are left.
    pub(super) fn agree_on_memory(&mut self, shared: &mut Shared, index: u32) {
        let Link { stream: Some(stream), stage: Stage::Handshaking(handshake), output, listener, .. } =
            &mut self.all[index]
        else {
            return;
        };
        let stated = handshake.peer_shared_bytes;
        if listener.is_none() {
            stream.stop_expecting(stated);
        } else if output.buffered.is_empty() {
            let written = stream.write_with_offer(&self.out, stated, &shared.memory_budget);
            self.out.drain(..written);
        }
    }

    /// Buffers what a write has left in `out`. A broken link drops it, and is scheduled so that a read finds the end.
    #[cold]
    fn buffer_unwritten(&mut self, shared: &mut Shared, index: u32, short_write: ShortWrite) {
        let ShortWrite::Partial { written } = short_write else {
            self.out.clear();
            return self.schedule(index);
        };
        self.out.drain(..written);
        self.buffer_out(shared, index);
        self.set_wants_room(shared, index, true);
    }

    /// Appends `out` to the link's buffered output without writing. The link must also be listed as a writer or ask for
    /// room.
    pub(super) fn buffer_out(&mut self, shared: &mut Shared, index: u32) {
        let output = &mut self.all[index].output;
        if output.buffered.is_empty() {
            output.buffered = shared.pool.take();
        } else if output.at > output.buffered.len() / 2 {
            // Compacting only when over half is written keeps the total cost of copying linear.
            output.buffered.drain(..mem::take(&mut output.at));
        }
        output.buffered.append(&mut self.out);
    }

    /// Writes buffered output for one step. Returns whether none is left, which also holds for a broken link.
    pub(super) fn flush(&mut self, shared: &mut Shared, index: u32) -> bool {
        let output = &mut self.all[index].output;
        let buffered = mem::take(&mut output.buffered);
        let mut at = mem::take(&mut output.at);
        // Nothing stays buffered for a broken link.
        at = self
            .write(shared, index, std::iter::once(&buffered[at..]))
            .map_or(buffered.len(), |written| at + written);
        if at >= buffered.len() {
            shared.pool.give_back(buffered);
            return true;
        }
        let output = &mut self.all[index].output;
        output.buffered = buffered;
        output.at = at;
        self.set_wants_room(shared, index, true);
        false
    }

    /// Writes `slices` until they end, the socket is full, or the step is used up. Returns how many bytes were written,
    /// or `None` if the link is broken.
    pub(super) fn write<'a>(
        &mut self,
        shared: &mut Shared,
        index: u32,
        slices: impl Iterator<Item = &'a [u8]>,
    ) -> Option<usize> {
        let mut slices = slices.filter(|slice| !slice.is_empty());
        let quota = shared.quota();
        // Without this margin, a payload of exactly one step would need a second write because of its headers.
        let total_max = shared.step_bytes.saturating_add(COPIED_BYTES_MAX);
        let mut total = 0;
        loop {
            let mut gathered = [IoSlice::new(&[]); SLICES_MAX];
            let mut count = 0;
            let mut bytes = 0;
            while count < SLICES_MAX && total + bytes < total_max {
                let Some(slice) = slices.next() else { break };
                gathered[count] = IoSlice::new(&slice[..slice.len().min(total_max - total - bytes)]);
                bytes += gathered[count].len();
                count += 1;
            }
            let written = match &gathered[..count] {
                [] => return Some(total),
                [only] => write_once(&mut self.all[index], |stream| stream.write(only)),
                several => write_once(&mut self.all[index], |stream| stream.write_slices(several)),
            };
            let Some(written) = written else {
                self.schedule(index);
                return None;
            };
            shared.count_write(written);
            total += written;
            let is_socket_full = written < bytes;
            let is_out_of_slices = count < SLICES_MAX && total < total_max;
            if is_socket_full || is_out_of_slices {
                return Some(total);
            }
            if !shared.allows(quota) {
                // The socket is not full, so no wake-up would continue this write.
                self.list_writer(index);
                return Some(total);
            }
        }
    }

    /// Sets whether the poller reports that the socket is writable. If that stayed on, a Unix socket would wake the
    /// host whenever its peer reads.
    pub(super) fn set_wants_room(&mut self, shared: &mut Shared, index: u32, wants_room: bool) {
        let Link { stream: Some(stream), output, input, .. } = &mut self.all[index] else { return };
        if mem::replace(&mut output.wants_room, wants_room) == wants_room {
            return;
        }
        if stream.set_wants_room(shared.registry(), token(index), wants_room).is_err() {
            // The output could wait for ever, so this counts as a failed write.
            output.is_broken = true;
            input.unread = Unread::UntilEof;
            self.schedule(index);
        } else if wants_room && stream.has_rings() {
            // For a socket, the poller now reports room that is already there. In a ring, only another write finds it.
            self.list_writer(index);
        }
    }
}

/// Why a write has not taken all its bytes.
#[derive(Clone, Copy)]
enum ShortWrite {
    /// The link can write no more.
    Broken,
    /// The remainder must wait for room.
    Partial { written: usize },
}

/// Makes one write, and clears `out` if the socket has taken all of it.
#[inline]
fn write_all(link: &mut Link, out: &mut Vec<u8>, shared: &mut Shared) -> Result<(), ShortWrite> {
    shared.count_write(out.len());
    let written = write_once(link, |stream| stream.write(out)).ok_or(ShortWrite::Broken)?;
    if written != out.len() {
        return Err(ShortWrite::Partial { written });
    }
    out.clear();
    Ok(())
}

/// Makes one write. Returns `None` if the link can write no more. Its end is reported when its input is read.
#[inline]
fn write_once(link: &mut Link, write: impl FnOnce(&mut Stream) -> Option<usize>) -> Option<usize> {
    let written = match &mut link.stream {
        Some(stream) if !link.output.is_broken => write(stream),
        _ => None,
    };
    if written.is_none() {
        link.output.is_broken = true;
        link.input.unread = Unread::UntilEof;
    }
    written
}

/// Returns the slices of an encoded message in wire order. `copied` holds all frame headers and the small frames. Each
/// large frame is inserted behind its header.
///
/// For a small head, a large part and a small part, the slices are `[header, head, header]`, `[large part]` and
/// `[header, small part]`, followed by an empty one.
fn slices_of<'a>(copied: &'a [u8], frames: impl Iterator<Item = &'a [u8]>) -> impl Iterator<Item = &'a [u8]> {
    // `copied[from..to]` has been passed but not yielded yet.
    let mut from = 0;
    let mut to = 0;
    // The final `None` yields what follows the last large frame.
    let pairs = frames.map(Some).chain([None]).filter_map(move |frame| {
        let Some(frame) = frame else { return Some([&copied[from..], &[]]) };
        to += zmtp::header_bytes(frame.len());
        if frame.len() <= COPIED_BYTES_MAX {
            to += frame.len();
            return None;
        }
        let before_frame = &copied[from..to];
        from = to;
        Some([before_frame, frame])
    });
    pairs.flatten()
}
