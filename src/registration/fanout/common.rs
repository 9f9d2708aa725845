//! The settings that publishers and subscribers share, and the bounds of their queues that follow from those.

use crate::config::{MESSAGE_BYTES_DEFAULT, Transport, bound};
use crate::error::RegisterError;
use crate::fanout::{Bound, LATEST_BYTES_DEFAULT, LATEST_MESSAGES_MAX, LatestBound};
use crate::registration::client_server;
use crate::wire::agreement::Numbering;
use crate::wire::numbered::ENVELOPE_BYTES_MAX;

/// The default length of a queue of libzmq.
const RECORDS_DEFAULT: u32 = 1_000;
/// The least bound on the direct transport. With less, a staging buffer would hold hardly any messages.
const QUEUE_BYTES_MIN: u64 = 16 << 10;

/// The settings that a publisher and a subscriber have in common.
#[derive(Debug, Clone, Copy)]
pub(super) struct Common {
    pub(super) records_max: Option<u32>,
    pub(super) bytes_max: Option<u64>,
    pub(super) message_bytes_max: Option<u32>,
    pub(super) numbering: Numbering,
    pub(super) keeps_latest: bool,
}

impl Common {
    pub(super) const DEFAULT: Self = Self {
        records_max: None,
        bytes_max: None,
        message_bytes_max: None,
        numbering: Numbering::ByAgreement,
        keeps_latest: false,
    };

    /// Checks the settings, and returns them as they apply to a transport.
    pub(super) fn on(self, transport: Transport) -> Result<Self, RegisterError> {
        client_server::check_limit(self.record_bytes_max())?;
        if transport == Transport::Direct {
            if self.records_max.is_some() {
                return Err(RegisterError::QueueRecordsNeedsLibzmq);
            }
            bound("queue_bytes_max", self.bytes_max.unwrap_or(u64::MAX), QUEUE_BYTES_MIN..=u64::MAX)?;
            return Ok(self);
        }
        bound("queue_records_max", self.records_max.unwrap_or(RECORDS_DEFAULT).into(), 2..=1_000_000)?;
        if let Some(bytes) = self.bytes_max {
            // By the default, a queue would hold hardly any records.
            if self.message_bytes_max.unwrap_or(0) == 0 {
                return Err(RegisterError::QueueBytesNeedsMessageBytes);
            }
            bound("queue_bytes_max", bytes, 4 * self.frame_bytes()..=u64::MAX)?;
        }
        // libzmq cannot agree, because it shows neither a handshake nor a single subscriber.
        Ok(if self.is_numbered() { self } else { Self { numbering: Numbering::Off, ..self } })
    }

    /// Returns the limit on records, or 0 for none.
    pub(super) fn record_bytes_max(self) -> u32 {
        self.message_bytes_max.unwrap_or(MESSAGE_BYTES_DEFAULT)
    }

    pub(super) fn is_numbered(self) -> bool {
        self.numbering == Numbering::Always
    }

    /// Returns the size of the largest frame of records.
    fn frame_bytes(self) -> u64 {
        u64::from(self.record_bytes_max()).max(if self.is_numbered() { ENVELOPE_BYTES_MAX as u64 } else { 1 })
    }

    /// Returns the high-water mark of libzmq, with `slots` for each record of the stated queue.
    pub(super) fn frames(self, slots: u32) -> u32 {
        self.within_bytes(self.records_max.unwrap_or(RECORDS_DEFAULT) * slots)
    }

    fn within_bytes(self, frames: u32) -> u32 {
        self.bytes_max.map_or(frames, |bytes| (bytes / self.frame_bytes()).min(frames.into()) as u32)
    }

    /// Returns the bound of a publisher's queues on the direct transport.
    pub(super) fn publisher_bound(self) -> Bound {
        if self.keeps_latest { Bound::for_latest(self.bytes_max) } else { Bound::of(self.bytes_max) }
    }

    /// Returns the bound of a subscriber's queue under `keep_latest`. That queue is the engine's own, so it counts real
    /// bytes on both transports.
    pub(super) fn latest_bound(self) -> Option<LatestBound> {
        self.keeps_latest.then(|| LatestBound {
            topics_max: self.records_max.unwrap_or(LATEST_MESSAGES_MAX),
            weight_max: self.bytes_max.unwrap_or(LATEST_BYTES_DEFAULT).try_into().unwrap_or(usize::MAX),
        })
    }
}

/// Defines the builder methods that publishers and subscribers share.
macro_rules! common_settings {
    ($($end:ident)+) => {$(
        impl $end {
            /// Numbers the records even where the two ends cannot agree on that by themselves: on libzmq, behind a
            /// ZeroMQ proxy, and with a peer that does not know the agreement. Two ends on the direct transport need no
            /// setting for [gaps and sequence numbers](crate::manual::fanout#gaps).
            ///
            /// A numbered publisher sends envelopes to every subscriber, so a plain SUB socket cannot read it. It
            /// refuses a topic of more than [`TOPIC_BYTES_MAX`](crate::TOPIC_BYTES_MAX) bytes, and any beyond
            /// [`TOPICS_MAX`](crate::TOPICS_MAX). Each topic adds 8 bytes to every beacon (its heartbeat).
            ///
            /// A numbered subscriber fails with [`Failure::NotNumbered`](crate::Failure::NotNumbered) at a publisher
            /// that sends it no numbers. After a reconnect, it gets only the [retained](crate::Publisher::retain_latest)
            /// records that it lacks.
            #[doc(alias = "sequenced")]
            pub fn numbered(mut self) -> Self {
                self.common.numbering = Numbering::Always;
                self
            }

            /// Turns the agreement on numbering off, so that every connection of this end has the format of plain PUB
            /// and SUB sockets. Lost records then go unnoticed, and a subscriber takes the records of any channel. It
            /// saves the memory for each topic, and up to 34 bytes of each record on the wire.
            ///
            /// This and [`numbered`](Self::numbered) replace each other.
            pub fn classic(mut self) -> Self {
                self.common.numbering = Numbering::Off;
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
            /// that subscriber has set, and hands the kernel only a little in advance: 16 KiB, or more once a burst or
            /// record was larger. It counts them in
            /// [`Counters::published_replaced`](crate::Counters::published_replaced), which is part of
            /// `published_dropped`. libzmq's queues keep every record.
            ///
            /// [`TOPICS_MAX`](crate::TOPICS_MAX) topics can wait, with up to 1 GiB, unless you set
            /// [`queue_bytes_max`](Self::queue_bytes_max). With more topics, a
            /// publisher drops records as usual, and a subscriber delivers before it reads on, so it can fall
            /// behind.
            ///
            /// # After a stall
            ///
            /// After 100 ms or more without a turn, a subscriber first reads its whole backlog, and then delivers fresh
            /// records. That needs `ipc://` on the direct transport, and a turn budget in which it reads at least twice
            /// as fast as the publisher writes. At twenty times, a stall of 5 s is followed by about 250 ms without
            /// records of that publisher. Records that it had read before the stall may still be delivered first. The
            /// wait is never longer than the stall, and a drain ends it.
            ///
            /// If the stall has filled the ring or socket, the records that have waited at the publisher look like new
            /// ones. With 1,000 topics, the subscriber must then read about five times as fast as the publisher writes,
            /// or have a ring with room for all records of the stall. A subscriber that cannot keep up at all may wait
            /// too, and then still gets old records.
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

            /// Sets the length of this end's queue for each connection on libzmq. Default 1,000; 2 to 1,000,000. A
            /// publisher holds up to twice this number, so that a burst of this size always fits.
            ///
            /// The direct transport refuses this setting, because its queues count [bytes](Self::queue_bytes_max).
            #[doc(alias("hwm", "high-water mark", "ZMQ_SNDHWM", "ZMQ_RCVHWM"))]
            pub fn queue_records_max(mut self, records: u32) -> Self {
                self.common.records_max = Some(records);
                self
            }

            /// Bounds this end's queue for each connection to `bytes`, not counting the kernel's buffers. At least 16 KiB.
            ///
            /// **On the direct transport,** a publisher's default is 64 MiB, and a subscriber has a queue only with
            /// [`keep_latest`](Self::keep_latest). Each record counts as its size plus about 300 bytes, which records
            /// of one topic share if they are published in a row. The queue takes a record of any size while it holds
            /// less than `bytes`, so the last one can exceed the bound. Once it has had to drop a record, it drops all
            /// records until it is half empty, so that no size is starved. [The
            /// contract](crate::manual::contract#a-publishers-queues) has the memory that this takes.
            ///
            /// **libzmq counts records,** so there this setting needs [`message_bytes_max`](Self::message_bytes_max).
            /// Every record counts as that, however small it is, and on a numbered channel as at least 32 KiB. `bytes`
            /// must have room for four such records, and [`queue_records_max`](Self::queue_records_max) holds too.
            pub fn queue_bytes_max(mut self, bytes: u64) -> Self {
                self.common.bytes_max = Some(bytes);
                self
            }
        }
    )+};
}

pub(super) use common_settings;
