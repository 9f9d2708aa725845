//! The drain of a feed: it stops the publisher's stream, and then reads that stream to its end.
//!
//! A draining host must get all that was queued for it, yet a live feed never ends by itself. So each feed passes
//! these [`Stage`]s:
//!
//! ```text
//!                ┌─> AwaitingMarker ──> Delivering ─┐
//! ReadingAhead ──┤                                  ├─> Done
//!                └─> AwaitingQuiet ─────────────────┘
//! ```
//!
//! 1. The engine reads the backlog into memory, until the stream is quiet or up to 700 ms have passed. This comes first
//!    because cancelling the filters can destroy unread records: if the publisher has closed, which the subscriber cannot
//!    foresee, its kernel answers with a reset. The stage also lasts while the host has unfinished calls, which may
//!    depend on the feed. But the feed may in turn cause calls, so they hold it only until 700 ms before the deadline.
//! 2. The engine cancels the host's filters on the wire. They stay in force locally, or the backlog would be discarded.
//!    The filter for the publisher's heartbeat, the *beacon*, stays at both ends, or the publisher would be declared
//!    dead.
//! 3. Unless the connection is classic, a publisher on the direct transport acknowledges the cancel with a *marker*,
//!    behind all that it had queued. That end is exact at any pace and round trip. For any other stream, 200 ms without
//!    a record count as the end. The cancel does not restart that time, so an idle stream is done after 200 ms in all.
//! 4. A marker can overtake records that wait under `keep_latest`. `Delivering` lasts until the host has got them.
//!
//! A subscriber with backpressure reads nothing ahead from a publisher with markers. Reading would release a producer
//! that waits in `try_publish`, which could then multiply the backlog at its own speed.
//!
//! `protocol/fanout/draining.rs` begins the drains, and reviews each at regular intervals.
//!
//! # Taking a drain back
//!
//! The host wants a stream back if it resumes, or if new calls keep its engine running beyond `Done`. After the cancel,
//! it has then missed records, and must be told. The feed sets its filters again at once, and the sequence numbers show the
//! gaps. For records without numbers, the only sign is a reconnect. So a feed that has such records finishes the drain, and
//! dials anew.

use std::time::Duration;

use super::Feed;
use crate::clock::WatchTime;
use crate::fanout::conflation::Record;
use crate::fanout::effects::{Context, Effect};
use crate::fanout::subscription::Subscription;
use crate::rotation::Watermark;
use crate::wire::agreement::Format;
use crate::wire::numbered::{ChangeId, Marker};

/// A stream without markers has ended after this time without a record. With less, a hiccup of the network would end a drain before the
/// queued records. With more, each such drain would take longer.
pub(crate) const STREAM_QUIET: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct Drain {
    stage: Stage,
    /// Its place among the due reviews.
    review_at: Option<WatchTime>,
    /// The input that the present stage must read before it can end.
    watermark: Option<Watermark>,
    /// When the last record came, or the drain began.
    quiet_since: WatchTime,
    /// Set if the host wants the stream back after the cancel, and that takes a new connection.
    reconnect: Option<TakeBack>,
}

/// Why the host wants a stream back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TakeBack {
    /// It still drains, but has begun calls that may need the feed.
    Calls,
    /// It has resumed. A later drain thus owes it the records that were published since the cancel.
    Resume,
}

/// The stages of a [`Drain`], in their order. It passes only one of the two that await the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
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

/// What the review of a drain finds outside its feed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Review {
    pub(crate) now: WatchTime,
    /// False while the host's unfinished calls may need the feed.
    pub(crate) may_cancel: bool,
    /// Whether records were read, and wait in the rotation's hold.
    pub(crate) has_held: bool,
    /// Whether a part of a record has arrived.
    pub(crate) is_within_record: bool,
}

/// How far the stream of a publisher had come when its connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamPosition {
    /// The drain has found the last record, and the host has got it.
    Delivered,
    /// The drain has cancelled the filters, and more records may have been due.
    Cancelled,
    /// The host has resumed after the cancel, so records were due that this connection could not bring.
    Behind,
    /// The filters were in force at a numbered publisher, which ends its stream with a notice.
    LiveNumbered,
    /// The filters were in force at a classic publisher, which can only end its stream by disconnecting.
    LiveClassic,
}

impl Drain {
    pub(super) fn done(now: WatchTime) -> Self {
        Self { stage: Stage::Done, review_at: None, watermark: None, quiet_since: now, reconnect: None }
    }

    /// Restarts the quiet time.
    #[cold]
    pub(super) fn note_record(&mut self, now: WatchTime) {
        self.quiet_since = now;
        // `ReadingAhead` keeps its watermark, or a live feed would postpone the cancel for ever.
        if self.stage == Stage::AwaitingQuiet {
            self.watermark = None;
        }
    }
}

impl<R: Record> Feed<R> {
    fn stage(&self) -> Option<Stage> {
        self.drain.as_ref().map(|drain| drain.stage)
    }

    fn set_stage(&mut self, stage: Stage) {
        if let Some(drain) = &mut self.drain {
            (drain.stage, drain.watermark) = (stage, None);
        }
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.drain.is_some()
    }

    /// Returns whether a drain has cancelled the filters.
    pub(crate) fn is_cancelled(&self) -> bool {
        !matches!(self.stage(), None | Some(Stage::ReadingAhead { .. }))
    }

    /// Returns whether a drain has found the end of the stream. Records that are missing from then on are no gap.
    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.stage(), Some(Stage::Delivering | Stage::Done))
    }

    /// Returns whether a drain has found the end of the stream, and the host has got all before that.
    pub(crate) fn is_delivered(&self) -> bool {
        self.stage() == Some(Stage::Done)
    }

    /// Returns whether the drain is done, and the connection must end so that the host gets its stream back.
    pub(crate) fn must_reconnect(&self) -> bool {
        self.is_delivered() && self.drain.as_ref().is_some_and(|drain| drain.reconnect.is_some())
    }

    /// Returns whether a whole frame has shown that the publisher exists.
    pub(crate) fn was_heard(&self) -> bool {
        self.source.is_some() || self.has_markers()
    }

    pub(crate) fn review_at(&self) -> Option<WatchTime> {
        self.drain.as_ref()?.review_at
    }

    /// Sets the time of the drain's next review, or ends its reviews.
    pub(crate) fn schedule_review(&mut self, cx: &mut Context<'_>, at: Option<WatchTime>) {
        if let Some(drain) = &mut self.drain {
            cx.effects.push(Effect::Review { from: std::mem::replace(&mut drain.review_at, at), to: at });
        }
    }

    /// Returns how far the stream has come. `has_held` is as in a [`Review`].
    pub(crate) fn position(&self, has_held: bool) -> StreamPosition {
        match (self.stage(), self.run) {
            _ if self.drain.as_ref().is_some_and(|it| it.reconnect == Some(TakeBack::Resume)) => {
                StreamPosition::Behind
            }
            (Some(Stage::Done), _) => StreamPosition::Delivered,
            // A connection that is half-closed stays in `Delivering` while its last records reach the host.
            (Some(Stage::Delivering), _) if !has_held && !self.has_latest() => StreamPosition::Delivered,
            _ if self.is_cancelled() => StreamPosition::Cancelled,
            (_, Some(_)) => StreamPosition::LiveNumbered,
            (_, None) => StreamPosition::LiveClassic,
        }
    }

    /// Begins a drain at `now`, in which a busy stream keeps its filters for `read_ahead_time`.
    pub(crate) fn begin_drain(&mut self, cx: &mut Context<'_>, now: WatchTime, read_ahead_time: Duration) {
        self.drain = Some(Drain {
            stage: Stage::ReadingAhead { until: now.plus(read_ahead_time) },
            ..Drain::done(now)
        });
        self.schedule_review(cx, Some(now.plus(STREAM_QUIET)));
        // Reading ahead goes on after the cancel, so that a slow handler here does not make a closing publisher miss its
        // deadline. Under `keep_latest`, the feed's own shares read as far as they can.
        cx.effects.push(Effect::ReadAhead(!self.keeps_latest() && !self.holds_publisher_back(cx.subscriber)));
    }

    /// Returns whether the stream is read only at the host's pace, and is cancelled without waiting for its backlog.
    fn holds_publisher_back(&self, subscriber: &Subscription) -> bool {
        self.has_markers() && subscriber.settings().has_backpressure
    }

    /// Takes the drain back, or makes the feed reconnect at its end. Returns whether that has changed anything.
    pub(crate) fn take_drain_back(&mut self, cx: &mut Context<'_>, why: TakeBack) -> bool {
        let was_cancelled = self.is_cancelled();
        let Some(drain) = self.drain.as_mut().filter(|drain| drain.reconnect < Some(why)) else {
            return false;
        };
        if was_cancelled && (self.format == Format::Classic || self.has_unnumbered) {
            drain.reconnect = Some(why);
            self.schedule_review(cx, Some(cx.now));
            return true;
        }
        self.schedule_review(cx, None);
        self.drain = None;
        cx.effects.push(Effect::ReadAhead(false));
        if was_cancelled {
            cx.effects.push(Effect::SubscribeAll);
            let gets_counts = self.ask_for_counts(cx);
            self.lacks_counts &= !gets_counts;
            if let Some(catch_up) = &mut self.catch_up {
                catch_up.is_resuming |= !gets_counts;
            }
            self.ask_for_new_marker(cx);
        }
        true
    }

    /// Returns whether the present stage may [end](Self::end_stage).
    ///
    /// Records may lie unread in the socket. So a timed stage ends only after a final read of all that had arrived when its end became
    /// due. `has_read` sets a watermark there, and tells when it is reached. That keeps later input from prolonging the read.
    pub(crate) fn is_stage_over(
        &mut self,
        subscriber: &Subscription,
        Review { now, may_cancel, has_held, is_within_record }: Review,
        has_read: impl FnOnce(&mut Option<Watermark>) -> bool,
    ) -> bool {
        let (has_backlog, holds_back) =
            (has_held || self.has_latest(), self.holds_publisher_back(subscriber));
        let Some(drain) = &mut self.drain else { return false };
        // Silence proves nothing while records wait for the host, because they can have stopped the reading. Nor does it
        // while a large record is still arriving.
        let seems_quiet = now >= drain.quiet_since.plus(STREAM_QUIET) && !has_backlog && !is_within_record;
        let is_due = match drain.stage {
            Stage::ReadingAhead { .. } if holds_back && may_cancel => return true,
            Stage::ReadingAhead { until } => may_cancel && (seems_quiet || now >= until),
            Stage::AwaitingQuiet => seems_quiet,
            Stage::Delivering => return !has_backlog,
            // Only `end_stream_at` ends the wait for a marker.
            Stage::AwaitingMarker | Stage::Done => return false,
        };
        if !is_due {
            drain.watermark = None;
        }
        is_due && has_read(&mut drain.watermark)
    }

    /// Goes on to the next stage. `is_own_drain` says whether the host drains this subscriber alone.
    pub(crate) fn end_stage(&mut self, cx: &mut Context<'_>, is_own_drain: bool) {
        match self.stage() {
            Some(Stage::ReadingAhead { .. }) => {
                self.cancel_filters(cx);
                self.set_stage(if self.has_markers() { Stage::AwaitingMarker } else { Stage::AwaitingQuiet });
                // `Event::Drained` must follow the records that cross the cancel.
                if let Some(drain) = self.drain.as_mut().filter(|_| is_own_drain) {
                    drain.quiet_since = cx.now;
                }
            }
            Some(Stage::AwaitingQuiet) => {
                cx.effects.push(Effect::EndedQuietly);
                self.set_stage(Stage::Done);
            }
            _ => self.set_stage(Stage::Done),
        }
    }

    /// Cancels the host's filters at the publisher.
    fn cancel_filters(&mut self, cx: &mut Context<'_>) {
        let (filters, effects) = (cx.subscriber.filters(), &mut *cx.effects);
        self.last_change = self.last_change.map(ChangeId::next);
        // Within a change, a cancel leaves the retained records that are still due. A classic publisher cannot show whether
        // it knows changes. To one on libzmq, the change is a filter that matches nothing.
        let is_classic = self.format == Format::Classic && !filters.is_empty();
        let change = self.last_change.or(is_classic.then_some(ChangeId::FIRST));
        if let Some(change) = change {
            effects.subscribe(&change.filter());
        }
        effects.push(Effect::CancelAll);
        if let Some(change) = change {
            effects.cancel(&change.filter());
        }
    }

    /// Ends the stream if this is the marker for its cancel.
    #[cold]
    pub(super) fn end_stream_at(&mut self, cx: &mut Context<'_>, marker: Marker) {
        let Marker::Change { change, has_loss } = marker else { return };
        if self.stage() != Some(Stage::AwaitingMarker) || self.last_change != Some(change) {
            return;
        }
        self.set_stage(Stage::Delivering);
        self.schedule_review(cx, Some(cx.now));
        // Later counts include records from after the cancel, so they are ignored. No `Gap` will thus report the
        // publisher's latest drops. Nor will one report what this feed has ignored as a standby, or what an earlier drain has
        // skipped, unless counts or records have shown that since.
        let is_resuming = self.catch_up.as_ref().is_some_and(|it| it.is_resuming);
        let has_unchecked =
            self.active_topics(cx.subscriber).is_some_and(|it| is_resuming || it.has_unchecked());
        cx.effects.push(Effect::EndedAtMarker { has_loss: has_loss || self.lacks_counts || has_unchecked });
    }
}
