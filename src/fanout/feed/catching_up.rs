//! Finds the point in a publisher's stream from which it has the subscriber's filters, and has sent their retained
//! records. Gap detection needs that point, and the host gets it as `Event::CaughtUp` if it has asked for that.
//!
//! Retained records look like new ones, so the subscriber needs a barrier to find their end. After a connect or a new
//! filter, it sends an empty *change* of filters. The publisher acknowledges that with a *marker*, behind the retained
//! records of all filters that were sent before (WIRE.md). Each feed repeats this cycle:
//!
//! 1. [`Feed::ask_for_marker`] sends the change, and notes the subscriber's present *stamp*, which rises with each added filter.
//! 2. [`Feed::catch_up_at`] sees the marker. Under `keep_latest`, earlier records may still wait for the host.
//! 3. [`Feed::report_caught_up`] reports the filters up to that stamp, once those records are delivered.
//!
//! For `CaughtUp`, a feed awaits one marker at a time, and the next one covers all filters that were added meanwhile.
//! So adding 1,000 filters at once takes two round trips.
//!
//! Without that event, the subscriber sends a change only together with a filter. If it wrote on its own account, the
//! kernel of a publisher that has just closed would answer with a reset, and discard its last records. The exception is a
//! removed filter that came back during the dial. Its change follows when the publisher is ready, or a real gap could pass
//! for the effect of that removal.
//!
//! Behind a ZeroMQ proxy, a marker does not end a replay. The publisher takes the proxy for one subscriber, and so
//! replays nothing for a filter that another subscriber has set before.

use super::{Feed, Step};
use crate::fanout::conflation::Record;
use crate::fanout::effects::{Context, Effect, Effects};
use crate::fanout::subscription::{Path, Subscription};
use crate::wire::agreement::Format;
use crate::wire::numbered::{ChangeId, Marker};

/// For which filters the host has the present state of one publisher. Filters are known by their stamps.
#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// The stamp up to which the host has caught up. It is 0 before the first marker.
    reported: u64,
    /// The stamp up to which it will be reported next, and what that waits for.
    next: Option<(u64, Awaited)>,
    /// Whether the filters were set again after a drain's cancel, and no marker has confirmed that yet.
    pub(super) is_resuming: bool,
}

/// What `CaughtUp` waits for, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Awaited {
    Marker(ChangeId),
    /// The delivery of the records before this position in the queue of `keep_latest`.
    Delivery(u64),
}

/// Tells a publisher that a drain would now wait for its stream, so that it may count this subscriber as a required one.
fn confirm(effects: &mut Effects) {
    effects.send_empty_change(ChangeId::FIRST);
}

impl<R: Record> Feed<R> {
    pub(super) fn has_markers(&self) -> bool {
        self.last_change.is_some()
    }

    /// Begins to follow the markers of a publisher that has become ready.
    pub(crate) fn begin_catch_up(&mut self, cx: &mut Context<'_>, is_proxy: bool) {
        let reports_caught_up = cx.subscriber.settings().reports_caught_up;
        // A proxy may have withheld a first marker that asked for the confirmation.
        if is_proxy && !self.has_markers() && self.format != Format::Classic {
            confirm(cx.effects);
        }
        if self.has_markers() && !is_proxy {
            let reported = if reports_caught_up { 0 } else { self.path.stamp };
            self.catch_up = Some(CatchUp { reported, ..CatchUp::default() });
            self.ask_for_marker(cx);
        } else if reports_caught_up {
            cx.effects.push(Effect::CatchUpUnsupported);
        }
    }

    /// Asks for a marker, if the last one does not cover all filters that need one.
    pub(super) fn ask_for_marker(&mut self, cx: &mut Context<'_>) {
        // After a drain has cancelled the filters, a marker would prove nothing, and would displace the one for the drain.
        if !cx.is_live || self.is_cancelled() {
            return;
        }
        let (Some(catch_up), Some(change)) = (&mut self.catch_up, &mut self.last_change) else { return };
        let newest = cx.subscriber.newest_to_confirm();
        let is_due = match catch_up.next {
            None => catch_up.reported == 0 || newest > catch_up.reported || catch_up.is_resuming,
            Some((stamp, _)) => !cx.subscriber.settings().reports_caught_up && newest > stamp,
        };
        if is_due {
            *change = change.next();
            catch_up.next = Some((cx.subscriber.stamp(), Awaited::Marker(*change)));
            cx.effects.send_empty_change(*change);
        }
    }

    /// Abandons the marker that is under way and asks for a new one, because records before it were cancelled or ignored.
    pub(super) fn ask_for_new_marker(&mut self, cx: &mut Context<'_>) {
        if let Some(catch_up) = &mut self.catch_up {
            catch_up.next = None;
            self.ask_for_marker(cx);
        }
    }

    /// Handles the first marker, and the awaited one. Ignores any other, such as an abandoned one or a drain's.
    #[cold]
    pub(super) fn catch_up_at(&mut self, cx: &mut Context<'_>, marker: Marker) -> Step {
        // The first marker shows that the publisher has markers, but only if it comes before the publisher is ready. A later one may be
        // another subscriber's, which a proxy has passed on, and a drain would then wait for a marker that never comes.
        if self.source.is_none() {
            self.last_change = Some(ChangeId::FIRST);
            if marker == Marker::PleaseConfirm {
                confirm(cx.effects);
            }
        }
        let Marker::Change { change, .. } = marker else { return Step::Nothing };
        let topics = self.active_topics(cx.subscriber);
        let Some(CatchUp { next: Some((stamp, awaited)), is_resuming, .. }) = &mut self.catch_up else {
            return Step::Nothing;
        };
        if *awaited != Awaited::Marker(change) {
            return Step::Nothing;
        }
        *awaited = Awaited::Delivery(self.conflation.as_ref().map_or(0, |it| it.end()));
        let was_resuming = std::mem::take(is_resuming);
        if let Some(topics) = topics {
            topics.note_confirmed(*stamp);
            if was_resuming {
                topics.note_resumed();
            }
        }
        Step::ReportCaughtUp
    }

    /// Returns whether the awaited marker has come, and the host has got all records before it.
    ///
    /// A standby's records are ignored, so its marker proves nothing. Instead, `has_caught_up` is asked about the active feed.
    #[inline]
    pub(crate) fn may_report_caught_up(
        &self,
        subscriber: &Subscription,
        has_caught_up: impl FnOnce(Path) -> bool,
    ) -> bool {
        let Some(CatchUp { next: Some((_, Awaited::Delivery(position))), .. }) = self.catch_up else {
            return false;
        };
        if self.is_standby {
            self.run.and_then(|run| subscriber.path_of(run)).is_some_and(has_caught_up)
        } else {
            self.conflation.as_ref().is_none_or(|it| it.has_reached(position))
        }
    }

    /// Returns whether all its filters are in force, and the host has their state.
    pub(crate) fn has_caught_up(&self) -> bool {
        !self.is_cancelled() && self.catch_up.as_ref().is_some_and(|it| it.next.is_none())
    }

    /// Reports the filters that the last marker stands for, and asks for the next marker. Call this once
    /// [`Self::may_report_caught_up`] allows it.
    pub(crate) fn report_caught_up(&mut self, cx: &mut Context<'_>) {
        let (Some(catch_up), Some(run)) = (&mut self.catch_up, self.run) else { return };
        let Some((stamp, _)) = catch_up.next.take() else { return };
        let before = std::mem::replace(&mut catch_up.reported, stamp);
        for filter in cx.subscriber.filters_to_report(before, stamp) {
            cx.effects.push(Effect::CaughtUp { filter: Some(filter.clone()), run });
        }
        // The first report also has an event for the connect, which stands for all filters.
        if before == 0 && cx.subscriber.settings().reports_caught_up {
            cx.effects.push(Effect::CaughtUp { filter: None, run });
        }
        self.ask_for_marker(cx);
    }
}
