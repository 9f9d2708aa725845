//! The settings that publishers and subscribers share, and the bounds of their queues that follow from those.

use crate::config::{MESSAGE_BYTES_MIN, Transport, bound};
use crate::error::RegisterError;
use crate::registration::client_server;
use crate::state::Core;
use crate::wire::numbered::{ENVELOPE_BYTES_MAX, TOPICS_MAX};

/// The settings that a publisher and a subscriber have in common.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Common {
    pub(super) records_max: Option<u32>,
    pub(super) bytes_max: Option<u64>,
    pub(super) record_bytes_max: u32,
    pub(super) is_numbered: bool,
    pub(super) keeps_latest: bool,
}

impl Common {
    /// Returns the high-water mark of libzmq, with `slots` for each record of the stated queue.
    pub(super) fn frames(self, core: &Core, slots: u32) -> Result<u32, RegisterError> {
        client_server::check_limit(self.record_bytes_max)?;
        let records = self.records_max.unwrap_or(core.config.published_records());
        bound("queue_records_max", records.into(), 2..=1_000_000)?;
        self.within_bytes(records * slots)
    }

    /// Returns the bound in frames of a publisher's queues. If they count bytes, it bounds only the
    /// staging buffer, so the size of the largest record must not lower it.
    pub(super) fn publisher_frames(self, core: &Core) -> Result<u32, RegisterError> {
        // libzmq frees the slots of a queue only in halves, so only half of them are sure to be free for a burst.
        let frames = self.frames(core, 2)?;
        if self.counted_bytes(core).is_none() {
            return Ok(frames);
        }
        Self { bytes_max: None, ..self }.frames(core, 2)
    }

    /// Returns the length of a queue that keeps the latest, if this one does. Unless the host bounds it, all topics fit.
    pub(super) fn latest_frames(self, core: &Core, frames: u32) -> Result<Option<u32>, RegisterError> {
        let is_bounded = self.has_bound_in_records(core);
        let frames = if is_bounded { frames } else { self.within_bytes(TOPICS_MAX as u32 + frames)? };
        Ok(self.keeps_latest.then_some(frames))
    }

    /// Returns the bound of a publisher's queues if they count bytes. They do unless the host has bounded their records.
    /// libzmq cannot count bytes, and under `keep_latest` each topic needs its place.
    pub(super) fn counted_bytes(self, core: &Core) -> Option<u64> {
        let counts_records = self.has_bound_in_records(core)
            || self.keeps_latest
            || core.config.transport != Transport::Direct;
        (!counts_records).then(|| self.bytes_max.unwrap_or(core.config.publisher_queue_bytes))
    }

    fn has_bound_in_records(self, core: &Core) -> bool {
        self.records_max.is_some() || core.config.published_records_max.is_some()
    }

    fn within_bytes(self, frames: u32) -> Result<u32, RegisterError> {
        let Some(bytes) = self.bytes_max else { return Ok(frames) };
        bound("record_bytes_max", self.record_bytes_max.into(), MESSAGE_BYTES_MIN.into()..=u32::MAX.into())?;
        let frame = u64::from(self.record_bytes_max).max(if self.is_numbered {
            ENVELOPE_BYTES_MAX as u64
        } else {
            0
        });
        bound("queue_bytes_max", bytes, 4 * frame..=u64::MAX)?;
        Ok((bytes / frame).min(frames.into()) as u32)
    }
}

/// Defines the builder methods that publishers and subscribers share.
macro_rules! common_settings {
    ($($end:ident)+) => {$(
        impl $end {
            /// Gives each record a sequence number within its topic, so that subscribers notice losses. Both ends must
            /// choose this. A subscriber then gets [`Event::Gap`](crate::Event::Gap) for what it misses, and no record
            /// twice or from another channel. Records of one topic that follow each other through one
            /// [`Outbox`](crate::Outbox) share a frame of up to 32 KiB, which counts as one record in a queue.
            ///
            /// When the subscriber's host ends a connection, the records that had arrived but were not delivered are
            /// reported as gaps at once, up to 4,096 frames.
            ///
            /// Removing a filter and adding it again makes a topic's sequence numbers jump, although nothing that you
            /// wanted was lost. So for each removal, the subscriber ignores one jump in each topic that no other filter
            /// matches. It reports every jump again after the first record or beacon (the publisher's heartbeat) that the
            /// publisher sends with the filter back. If the publisher uses libzmq or is behind a proxy, that can take until the
            /// second beacon.
            ///
            /// Every record is delivered or reported, even across a reconnect, except these:
            ///
            /// * Records from before the publisher had all filters, or published while their filter was removed.
            /// * The first records of a topic, until a later one arrives. They are never reported if their filter
            ///   was added after connecting. Nor are they if they were lost before the first beacon, and the topic
            ///   is older than the connection. But [all that a full queue
            ///   drops](crate::manual::fanout#gaps) is reported, if both ends have the direct transport.
            /// * Records still in flight when the subscriber disconnects for good, and those published after its drain has
            ///   found the end of the stream.
            /// * The last records of a publisher that crashes or closes too soon. On libzmq, this includes one
            ///   that stops while the subscriber's queue is full. Its `LostReason` is then not `Orderly`.
            ///
            /// A publisher can use up to [`TOPICS_MAX`](crate::TOPICS_MAX) topics in one *run* (its lifetime), and each
            /// topic adds 8 bytes to every beacon. A subscriber keeps up to 80 bytes for each of the publisher's
            /// topics. For a topic that it has received or missed, it also keeps the name and some 50 bytes more. It remembers
            /// this for up to 64 disconnected runs, after which a new run displaces the oldest.
            #[doc(alias = "sequenced")]
            pub fn numbered(mut self) -> Self {
                self.common.is_numbered = true;
                self
            }

            /// Keeps only the newest record of each topic in this end's queue for each connection. Set it at both
            /// ends. A newer record takes the older one's position in the queue, so no topic starves. Beacons are
            /// never skipped.
            ///
            /// A subscriber reads all that has arrived before it delivers. If it cannot keep up with its input, it
            /// delivers every 20 ms, except after a stall. It counts replaced records in
            /// [`Counters::published_skipped`](crate::Counters::published_skipped). A publisher's last records are
            /// delivered before `PublisherLost`, unless a protocol error or this host ended the connection. If your
            /// host has a queue of its own, check
            /// [`PublisherInfo::keeps_latest`](crate::PublisherInfo::keeps_latest) and report what you replace with
            /// [`note_skipped`](crate::Outbox::note_skipped).
            ///
            /// A publisher on the direct transport replaces the records that wait for a slow subscriber, whatever
            /// that subscriber has set, and hands the kernel only a little in advance: 16 KiB, or more once a burst or record was larger. It counts them in
            /// [`Counters::published_replaced`](crate::Counters::published_replaced), which is part of
            /// `published_dropped`. libzmq's queues keep every record.
            ///
            /// [`TOPICS_MAX`](crate::TOPICS_MAX) topics can wait, unless you bound the queue with
            /// [`queue_records_max`](Self::queue_records_max), [`queue_bytes_max`](Self::queue_bytes_max) or
            /// [`published_records_max`](crate::EngineBuilder::published_records_max). With more topics, a
            /// publisher drops records as usual, and a subscriber delivers before it reads on, so it can fall
            /// behind.
            ///
            /// # After a stall
            ///
            /// After 100 ms or more without a turn, a subscriber first reads its whole backlog, and then delivers fresh records. That
            /// needs `ipc://` on the direct transport, and a turn budget in which it reads at least twice as fast as the publisher
            /// writes. At twenty times, a stall of 5 s is followed by about 250 ms without records of that publisher. Records that it
            /// had read before the stall may still be delivered first. The wait is never longer than the stall, and a drain ends it.
            ///
            /// If the stall has filled the ring or socket, the records that have waited at the publisher look like new ones. With 1,000
            /// topics, the subscriber must then read about five times as fast as the publisher writes, or have a ring with room for
            /// all records of the stall. A subscriber that cannot keep up at all may wait too, and then still gets old records.
            ///
            /// If a subscriber's socket has filled during the stall,
            /// `Report::work_left` stays true while a newer record is under way. The host's loop then spins for up
            /// to a quarter of that gap, and 100 ms at most. A lost publisher is dialled again only after its
            /// waiting records are delivered.
            #[doc(alias("conflation", "ZMQ_CONFLATE"))]
            pub fn keep_latest(mut self) -> Self {
                self.common.keeps_latest = true;
                self
            }

            /// Sets the [`Secret`] that all ends share. It keeps other clients out, but encrypts nothing.
            pub fn secret(mut self, secret: Secret) -> Self {
                self.credentials.secret = Some(secret);
                self
            }

            /// Sets the length of this end's queue for each connection, in place of
            /// [`EngineBuilder::published_records_max`](crate::EngineBuilder::published_records_max). 2 to 1,000,000.
            /// It also replaces the bound in bytes that a publisher has on the direct transport.
            ///
            /// A publisher holds up to twice this number, so that a burst of this size always fits. On the direct
            /// transport, a subscriber has a queue only with [`keep_latest`](Self::keep_latest).
            pub fn queue_records_max(mut self, records: u32) -> Self {
                self.common.records_max = Some(records);
                self
            }

            /// Bounds this end's queue for each connection to `bytes`, not counting the kernel's buffers.
            /// `record_bytes_max` is the size of the largest record with its topic, and must be at least 4,096. `bytes`
            /// must have room for four such records, and on a numbered channel be at least 128 KiB. A publisher refuses a
            /// larger record, and a subscriber loses a publisher that sends one.
            ///
            /// **A publisher on the direct transport counts real bytes,** and `bytes`
            /// replaces its 64 MiB. Each record, or batch of a numbered channel, counts as its size plus about 300 bytes.
            /// The queue takes a record of any size while it holds less than `bytes`, so the last one can exceed the bound.
            /// Once it has had to drop a record, it drops all records until it is half empty, so that no size is starved.
            /// The record that is being written counts as at most half of `bytes`. The engine also needs two buffers of
            /// a record's size to publish it, and records of varying size can take up to twice their size in memory.
            /// Heartbeats pass a full queue until they take a quarter of `bytes`. On a numbered channel, each has 8 bytes for
            /// every topic.
            /// Beyond twice `bytes` in all queues, a subscriber that is far behind can [lose its backlog](crate::manual::fanout#queues).
            ///
            /// **Any other queue counts every record as `record_bytes_max`,** however small it is, and on a numbered channel
            /// as at least 32 KiB. So 16 MiB hold at most 512 numbered records or batches, and only a burst of half as
            /// many is sure to fit. This applies to a subscriber's queue, on libzmq, and with [`keep_latest`](Self::keep_latest) or
            /// [`queue_records_max`](Self::queue_records_max), whose bound then holds too.
            /// On the direct transport, a subscriber has a queue only with `keep_latest`.
            pub fn queue_bytes_max(mut self, bytes: u64, record_bytes_max: u32) -> Self {
                (self.common.bytes_max, self.common.record_bytes_max) = (Some(bytes), record_bytes_max);
                self
            }
        }
    )+};
}

pub(super) use common_settings;
