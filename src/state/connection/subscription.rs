//! A subscriber's filters at one publisher: whether they are in force, and how far a drain has come.
//! `protocol/fanout/catching_up.rs` and `protocol/fanout/draining.rs` have the rules.

use std::time::Duration;

use crate::clock::{WATCH_STEP, WatchTime};
use crate::rotation::Watermark;
use crate::wire::numbered::ChangeId;

#[derive(Debug, Default)]
pub(crate) struct Subscription {
    /// The last change of filters for which a marker was asked. `None` until the publisher has shown that it sends markers.
    pub(crate) last_change: Option<ChangeId>,
    pub(crate) drain: Option<Box<StreamDrain>>,
    /// Set if the publisher is ready, and has markers that no proxy has passed on.
    pub(crate) progress: Option<Box<Progress>>,
    /// Whether its last envelope was ignored, because another connection brings the records of the same publisher.
    pub(crate) is_standby: bool,
    /// Whether it has taken over, and no counts have shown yet what it ignored before.
    pub(crate) lacks_counts: bool,
    /// Set while the host has paused the subscriber.
    pub(crate) pause: Option<Pause>,
    /// Whether the beacon's filter was left out, because the publisher greets, and the empty filter brings beacons anyway.
    pub(crate) lacks_beacon_filter: bool,
}

/// The start of a pause, in which the connection is not read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pause {
    pub(crate) since: WatchTime,
    /// How much time the publisher then had until its deadline.
    pub(crate) time_left: Duration,
}

impl Pause {
    /// Returns whether the pause is no longer watched time. Like a gap between two turns, it counts for one
    /// [`WATCH_STEP`] at most. If it did not count at all, a flood of another publisher, which keeps causing short
    /// pauses, would hide a dead one.
    pub(crate) fn is_unwatched(self, now: WatchTime) -> bool {
        now.since(self.since) > WATCH_STEP
    }
}

/// For which filters the host has the present state of one publisher. Filters are known by their serials.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The serial up to which the host has caught up. It is 0 before the first marker.
    pub(crate) reported: u64,
    /// The serial up to which it will be reported next, and what that waits for.
    pub(crate) next: Option<(u64, Awaited)>,
    /// Whether the filters were set again after a drain's cancel, and no marker has confirmed that yet.
    pub(crate) is_resuming: bool,
}

/// What `CaughtUp` waits for, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Awaited {
    Marker(ChangeId),
    /// The delivery of the records before this position in the queue of `keep_latest`.
    Delivery(u64),
}

/// The drain of one publisher's stream.
#[derive(Debug)]
pub(crate) struct StreamDrain {
    pub(crate) stage: DrainStage,
    /// Its place among the due reviews.
    pub(crate) review_at: WatchTime,
    /// The input that the present stage must read before it can end.
    pub(crate) watermark: Option<Watermark>,
    /// When the last record came, or the drain began.
    pub(crate) quiet_since: WatchTime,
    /// Whether the host wants a classic stream back whose filters are cancelled. The connection is then dialled anew.
    pub(crate) must_reconnect: bool,
}

impl StreamDrain {
    pub(crate) fn new(stage: DrainStage, now: WatchTime, review_at: WatchTime) -> Self {
        Self { stage, review_at, watermark: None, quiet_since: now, must_reconnect: false }
    }
}

/// The stages of a [`StreamDrain`], in their order. It passes only one of the two that await the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DrainStage {
    /// The filters are still in force, and the backlog is being read into memory.
    ReadingAhead { until: WatchTime },
    /// The filters are cancelled, and the publisher will mark the end of the stream.
    AwaitingMarker,
    /// The filters are cancelled at a publisher without markers.
    AwaitingQuiet,
    /// The stream has ended, but its last records may still wait for the host.
    Delivering,
    /// The host has got the last record. The connection stays until the engine stops.
    Done,
}

impl Subscription {
    /// Returns whether a drain has cancelled the filters.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.drain.as_ref().is_some_and(|drain| !matches!(drain.stage, DrainStage::ReadingAhead { .. }))
    }

    pub(crate) fn has_markers(&self) -> bool {
        self.last_change.is_some()
    }

    /// Returns whether a drain has found the end of the stream, and the host has got all before that.
    pub(crate) fn is_delivered(&self) -> bool {
        self.drain.as_ref().is_some_and(|it| it.stage == DrainStage::Done)
    }

    /// Returns whether a drain has found the end of the stream. Records that are missing from then on are no gap.
    pub(crate) fn has_ended(&self) -> bool {
        self.drain.as_ref().is_some_and(|it| matches!(it.stage, DrainStage::Delivering | DrainStage::Done))
    }
}
