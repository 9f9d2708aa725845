//! A *feed* is a subscriber's side of its connection to one publisher. It checks each frame, and decides which records the host gets.
//!
//! Fanout has no handshake beyond ZeroMQ's, in which the ends agree on a [`Format`]. A publisher is ready at its first
//! valid frame, and an invalid frame ends the connection.
//!
//! A *classic* connection has only records and beacons, and a plain ZeroMQ PUB socket sends only records. On any other,
//! each frame but the beacon is an *envelope*. It names the publisher's *run*, a random id of its registration. Most
//! envelopes have records of one topic with their sequence numbers, or the *counts* of records that the topics have
//! had. If a topic's last record was number 7, then record 10 shows a gap of two, and so does a count of 9. On the
//! direct transport, a publisher also names each topic that it drops (`losses.rs`).
//!
//! Each new record that matches a filter must be delivered or reported as a gap. The expected number advances when an envelope is
//! handled, which is before its delivery. So no later number reveals a record that is discarded here, and each such path reports the
//! gap itself:
//!
//! * [`Feed::take_latest`] for records that newer ones have replaced under `keep_latest`;
//! * [`Feed::on_dropped`] for records whose connection ends before their delivery.
//!
//! # Two connections to one publisher
//!
//! A host that dials two addresses of a publisher gets two feeds of the same run. Their delays differ, so merging their
//! sequence numbers would show false gaps. Therefore only one is *active*. The others are *standbys*, whose records and counts are read
//! and ignored. A standby takes over at its next envelope or beacon once the active connection has ended, or has been
//! silent for 6 s.
//!
//! Ignoring is quicker than handling, so a standby would outrun a backlog, and could not bring it after a takeover.
//! Therefore it *waits* at the first envelope that the active feed has not reached, for as long as that has unread input.

mod catching_up;
mod draining;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use self::catching_up::CatchUp;
use self::draining::Drain;
pub(crate) use self::draining::{Review, STREAM_QUIET, StreamPosition, TakeBack};
use super::conflation::{Conflation, Record};
use super::effects::{Context, Effect, Effects};
use super::gaps::{Novelty, Topics};
use super::publisher_info::PublisherInfo;
use super::subscription::{Path, RunIx, Settings, Subscription};
use crate::clock::{WATCH_STEP, WatchTime};
use crate::collections::slots::Key;
use crate::wire::agreement::{Format, Numbering, Terms};
use crate::wire::numbered::{self, ChangeId, Content, DroppedList, EnvelopeError, STATUS_TOPIC};
use crate::wire::{FanoutRecord, RESERVED_TOPIC, classify};

/// What a feed needs to know of a ZeroMQ message from its publisher.
#[derive(Clone, Copy)]
pub(crate) struct Frame<'a> {
    pub(crate) topic: &'a [u8],
    pub(crate) first_part: Option<&'a [u8]>,
    pub(crate) parts: usize,
    /// The size of the topic and all parts.
    pub(crate) bytes: usize,
    /// Whether it had more parts than a record may have.
    pub(crate) is_truncated: bool,
}

/// What a valid frame is.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FrameKind<'a> {
    Beacon,
    /// The one record of a classic frame.
    Record,
    Envelope(Content<'a>),
}

/// Why a frame ends its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    Malformed,
    NotNumbered,
    /// The connection is classic, and the publisher sends envelopes.
    Numbered,
    OtherChannel,
}

/// What the engine must do after an envelope.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Nothing,
    /// Deliver its records, or report them as dropped.
    Deliver(Batch),
    /// Decide whether this feed is the active one ([`Feed::claim_run`]). If so, pass the envelope in again.
    Elect,
    /// The awaited marker has come: call [`Feed::report_caught_up`].
    ReportCaughtUp,
    /// The publisher has stopped.
    Stop,
}

/// The records of an envelope that the host must get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Batch {
    pub(crate) records: u32,
    /// The sequence number of the last one.
    pub(crate) last: u64,
    /// Whether it is a [retained copy](Novelty::Copy), which no gap may count.
    pub(crate) is_copy: bool,
}

impl Batch {
    /// Stands for the sequence number of a record that has none. Real ones begin at 1.
    pub(crate) const UNNUMBERED: u64 = 0;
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

/// The state of one connection to a publisher. `R` is a record as its transport has delivered it.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct Feed<R> {
    path: Path,
    /// The subscriber's setting.
    numbering: Numbering,
    /// What the publisher is expected to send. The handshake can change that.
    format: Format,
    /// Whether the publisher retains records, if its handshake has told that.
    retains: Option<bool>,
    /// Set from the publisher's first valid frame until the host is told of its loss.
    source: Option<Arc<PublisherInfo>>,
    /// The run of the publisher, from its first envelope on.
    run: Option<u64>,
    /// Whether the publisher has sent a beacon.
    has_beacon: bool,
    /// Whether it has sent a classic record.
    has_record: bool,
    /// Whether it has sent or dropped a record in an envelope without a sequence number.
    has_unnumbered: bool,
    /// Whether the publisher has sent its latest record with `try_publish`.
    is_awaited: bool,
    /// Whether the beacon's filter was left out, because the publisher greets, and the empty filter brings beacons anyway.
    lacks_beacon_filter: bool,
    /// The last change of filters for which a marker was asked. `None` until the publisher has shown that it sends markers.
    last_change: Option<ChangeId>,
    /// Set if the publisher is ready, and has markers that no proxy has passed on.
    catch_up: Option<CatchUp>,
    drain: Option<Drain>,
    /// Whether its last envelope was ignored, because another feed is the active one.
    is_standby: bool,
    /// Whether it is a standby that is not read until the active feed has gone on.
    waits: bool,
    /// The connections of the standbys that wait for this feed.
    waiters: Vec<Key>,
    /// When the active feed was last heard, and how many records without a number this one has ignored since.
    ignored: (WatchTime, u64),
    /// Whether it has taken over, and no counts have shown yet what it ignored before.
    lacks_counts: bool,
    pause: Option<Pause>,
    /// Set under `keep_latest`.
    conflation: Option<Box<Conflation<R>>>,
}

impl<R: Record> Feed<R> {
    pub(crate) fn new(path: Path, settings: &Settings) -> Self {
        Self {
            path,
            numbering: settings.numbering,
            format: Format::expected(Numbering::Off, settings.numbering),
            retains: None,
            has_record: false,
            has_unnumbered: false,
            is_awaited: false,
            ignored: (WatchTime::START, 0),
            source: None,
            run: None,
            has_beacon: false,
            lacks_beacon_filter: false,
            last_change: None,
            catch_up: None,
            drain: None,
            is_standby: false,
            waits: false,
            waiters: Vec::new(),
            lacks_counts: false,
            pause: None,
            conflation: settings.latest.map(|bound| Box::new(Conflation::new(bound))),
        }
    }

    #[inline]
    pub(crate) fn source(&self) -> Option<&Arc<PublisherInfo>> {
        self.source.as_ref()
    }

    /// Names the publisher once it is ready.
    pub(crate) fn set_source(&mut self, source: Arc<PublisherInfo>) {
        self.source = Some(source);
    }

    /// Forgets the publisher, and returns it for the event of its loss.
    pub(crate) fn take_source(&mut self) -> Option<Arc<PublisherInfo>> {
        self.source.take()
    }

    /// Notes what the publisher has said in its handshake, and returns the format that follows.
    pub(crate) fn meet(&mut self, publisher: Terms) -> Format {
        self.format = Format::expected(publisher.numbering, self.numbering);
        self.retains = (publisher.numbering != Numbering::Off).then_some(publisher.retains);
        self.format
    }

    #[inline]
    pub(crate) fn format(&self) -> Format {
        self.format
    }

    #[inline]
    pub(crate) fn run(&self) -> Option<u64> {
        self.run
    }

    #[inline]
    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Returns whether nothing has shown yet that the publisher is more than a plain PUB socket.
    pub(crate) fn may_be_plain(&self) -> bool {
        !self.has_beacon && self.run.is_none()
    }

    // ---- Filters ----

    /// Subscribes a fresh socket to the host's filters, and then to the beacon's topic. Because of this order, a beacon proves that the
    /// publisher knows every filter. A record proves only that the publisher knows one.
    ///
    /// An XPUB that `greets` each subscription under its topic would answer the beacon's filter with a malformed beacon. Once that has
    /// happened, a subscriber of all topics leaves the filter out. It does not do so from the start, because a wakeful
    /// publisher would take it for a plain SUB, and not cap TCP's retransmissions.
    ///
    /// If the subscriber `has_own_drain`, the feed sets none of the host's filters, and begins as drained.
    pub(crate) fn open(&mut self, cx: &mut Context<'_>, greets: bool, has_own_drain: bool) {
        let (filters, is_numbered) = (cx.subscriber.filters(), self.numbering == Numbering::Always);
        // If the ends agree instead, the handshake sends these.
        for (prefix, is_wanted) in numbered::joining_filters().filter(|_| is_numbered) {
            if is_wanted { cx.effects.subscribe(&prefix) } else { cx.effects.cancel(&prefix) }
        }
        if has_own_drain {
            self.drain = Some(Drain::done(cx.now));
        } else {
            cx.effects.push(Effect::SubscribeAll);
            self.lacks_beacon_filter = greets && !is_numbered && filters.fit(b"");
        }
        if !self.lacks_beacon_filter {
            cx.effects.subscribe(&RESERVED_TOPIC);
        }
    }

    /// Passes on that the host has added or removed a filter.
    pub(crate) fn set_filter(&mut self, cx: &mut Context<'_>, prefix: &[u8], is_wanted: bool) {
        if self.is_cancelled() {
            return;
        }
        if is_wanted {
            cx.effects.subscribe(prefix);
        } else {
            if prefix.is_empty() {
                self.restore_beacon_filter(cx.effects);
            }
            cx.effects.cancel(prefix);
        }
        self.ask_for_marker(cx);
    }

    fn restore_beacon_filter(&mut self, effects: &mut Effects) {
        if std::mem::take(&mut self.lacks_beacon_filter) {
            effects.subscribe(&RESERVED_TOPIC);
        }
    }

    // ---- Frames ----

    /// Checks a frame, and returns what it is. The first envelope sets the feed's run, and all later ones must name the same.
    #[inline]
    pub(crate) fn on_frame<'a>(
        &mut self,
        cx: &mut Context<'_>,
        frame: Frame<'a>,
    ) -> Result<FrameKind<'a>, Fault> {
        let Settings { channel, bytes_max, .. } = *cx.subscriber.settings();
        let class = classify(frame.topic, frame.parts + 1, frame.first_part);
        if class != FanoutRecord::Application && !self.has_beacon {
            self.note_first_beacon(cx.effects, class == FanoutRecord::Beacon);
        }
        let kind = match (self.format, class, frame.first_part) {
            _ if class == FanoutRecord::Malformed || frame.is_truncated => return Err(Fault::Malformed),
            (Format::Classic, FanoutRecord::Application, _) => self.check_record(frame, bytes_max)?,
            (Format::Classic, ..) => FrameKind::Beacon,
            // An idle connection has nothing else that could show a standby that its turn has come.
            (Format::Agreed, FanoutRecord::Beacon, _) if self.run.is_some() => {
                FrameKind::Envelope(Content::Changed(DroppedList::EMPTY))
            }
            // A numbered publisher sends its counts before each beacon, so its run is known by now.
            (_, FanoutRecord::Beacon, _) if self.run.is_some() => FrameKind::Beacon,
            (_, FanoutRecord::Application, Some(envelope)) if frame.parts == 1 => {
                FrameKind::Envelope(self.check_envelope(frame.topic, envelope, channel, bytes_max)?)
            }
            _ => return Err(Fault::NotNumbered),
        };
        // Beacons and counts do not restart a drain's quiet time, because they keep coming after the cancel.
        if let Some(drain) = &mut self.drain
            && matches!(
                kind,
                FrameKind::Record | FrameKind::Envelope(Content::Records { .. } | Content::Unnumbered { .. })
            )
        {
            drain.note_record(cx.now);
        }
        Ok(kind)
    }

    /// Checks a record of a classic connection.
    ///
    /// A numbered publisher that cannot agree shows only by its envelopes. All its records are envelopes, so the first
    /// one tells, and no later payload of a classic publisher can end the connection. Behind a proxy, it may be one of
    /// several publishers, and then shows by its status.
    #[inline]
    fn check_record<'a>(&mut self, frame: Frame<'_>, bytes_max: usize) -> Result<FrameKind<'a>, Fault> {
        let is_first = !std::mem::replace(&mut self.has_record, true);
        if (is_first || frame.topic == STATUS_TOPIC)
            && frame.parts == 1
            && frame.first_part.is_some_and(|part| numbered::parse(frame.topic, part, 0).is_ok())
        {
            return Err(Fault::Numbered);
        }
        if bytes_max != 0 && frame.bytes > bytes_max { Err(Fault::Malformed) } else { Ok(FrameKind::Record) }
    }

    #[inline]
    fn check_envelope<'a>(
        &mut self,
        topic: &[u8],
        envelope: &'a [u8],
        channel: u32,
        bytes_max: usize,
    ) -> Result<Content<'a>, Fault> {
        match numbered::parse(topic, envelope, bytes_max) {
            Err(EnvelopeError::NotNumbered) => Err(Fault::NotNumbered),
            Ok((_, content)) if self.format != Format::Agreed && content.needs_agreement(topic) => {
                Err(Fault::Malformed)
            }
            Ok((source, _)) if source.channel != channel => Err(Fault::OtherChannel),
            Ok((source, content)) if *self.run.get_or_insert(source.run) == source.run => {
                if matches!(content, Content::Records { .. } | Content::Unnumbered { .. }) {
                    self.is_awaited = numbered::is_awaited(envelope);
                }
                Ok(content)
            }
            Ok(_) | Err(EnvelopeError::Malformed) => Err(Fault::Malformed),
        }
    }

    /// Notes whether the first record under the beacon's topic is a beacon, or else a greeting.
    #[cold]
    fn note_first_beacon(&mut self, effects: &mut Effects, is_beacon: bool) {
        self.has_beacon = is_beacon;
        effects.push(Effect::Greets(!is_beacon));
        if is_beacon {
            self.restore_beacon_filter(effects);
        }
    }

    /// Acts on a valid envelope of the topic `name`. Compares records and counts with the expected sequence numbers, and reports each gap.
    #[inline]
    pub(crate) fn on_envelope(&mut self, cx: &mut Context<'_>, name: &[u8], content: Content<'_>) -> Step {
        match content {
            Content::Marker(marker) => {
                self.end_stream_at(cx, marker);
                return self.catch_up_at(cx, marker);
            }
            Content::Stopped => return Step::Stop,
            _ if self.source.is_none() => return Step::Nothing,
            _ => {}
        }
        let run =
            self.run.filter(|_| !self.is_standby).and_then(|run| cx.subscriber.hear(run, self.path, cx.now));
        let Some(run) = run else { return Step::Elect };
        let mut report = |gap| cx.effects.push(Effect::Gap(gap));
        match content {
            Content::Records { topic, first, count } => {
                let last = first + u64::from(count);
                let (novelty, gap) =
                    cx.subscriber.topics_with(run, topic, name, first).note_records(topic, first..last);
                gap.into_iter().for_each(report);
                // A second connection that lags brings the last record again, although that is no retained copy.
                if novelty == Novelty::New || novelty == Novelty::Copy && self.retains != Some(false) {
                    return Step::Deliver(Batch { records: count, last, is_copy: novelty == Novelty::Copy });
                }
            }
            Content::Unnumbered { count } => {
                self.has_unnumbered = true;
                return Step::Deliver(Batch { records: count, last: Batch::UNNUMBERED, is_copy: false });
            }
            Content::Missed(records @ 1..) => {
                self.has_unnumbered = true;
                report((Arc::default(), records));
            }
            // The announcement comes only once, and a drain may be taken back.
            Content::Counts { topic, counts } if self.format == Format::Agreed => {
                if !counts.is_empty() {
                    cx.subscriber.topics(run).note_announcement(topic as usize);
                }
            }
            // After a drain has found the end of the stream, counts include records that the host no longer wants.
            Content::Counts { .. } | Content::Changed(_) if self.has_ended() => {}
            Content::Changed(counts) => {
                for numbered::Dropped { topic, first: count, name } in counts {
                    let topics = cx.subscriber.topics_with(run, topic, name, count);
                    topics.note_changed(topic, count).into_iter().for_each(&mut report);
                }
            }
            Content::Counts { topic, counts } => {
                let counts = counts.as_chunks::<8>().0.iter().map(|&bytes| u64::from_be_bytes(bytes));
                cx.subscriber.topics(run).note_counts(topic as usize, counts, report);
                self.lacks_counts = false;
            }
            Content::Dropped(list) => {
                for numbered::Dropped { topic, first, name } in list {
                    let topics = cx.subscriber.topics_with(run, topic, name, first);
                    topics.note_dropped_envelope(topic, first).into_iter().for_each(&mut report);
                }
            }
            Content::Missed(_) | Content::Stopped | Content::Marker(_) => {}
        }
        Step::Nothing
    }

    /// Returns its run, if this is the active feed. Only an envelope can change that.
    pub(crate) fn active_run(&self, subscriber: &Subscription) -> Option<RunIx> {
        subscriber.index_on(self.run?, self.path)
    }

    fn active_topics<'a>(&self, subscriber: &'a mut Subscription) -> Option<&'a mut Topics> {
        self.active_run(subscriber).map(|run| subscriber.topics(run))
    }

    /// Accounts for records that were read, but that the host does not get because the connection has ended. A classic
    /// connection only counts them, and any other reports them as a gap. A retained copy counts as no record.
    #[cold]
    pub(crate) fn on_dropped(
        &mut self,
        cx: &mut Context<'_>,
        (topic, index): (&[u8], Option<u32>),
        records: u32,
    ) {
        if let Some((run, index)) = self.run.zip(index) {
            cx.subscriber.want_copy(run, index);
        }
        if records > 0 && self.source.is_some() {
            cx.effects.push(match self.run {
                _ if !cx.subscriber.filters().fit(topic) => Effect::Unsubscribed(records),
                Some(_) => Effect::Gap((topic.into(), records.into())),
                None => Effect::Unadmitted(records),
            });
        }
    }

    // ---- `keep_latest` ----

    pub(crate) fn keeps_latest(&self) -> bool {
        self.conflation.is_some()
    }

    #[inline]
    pub(crate) fn conflation(&mut self) -> Option<&mut Conflation<R>> {
        self.conflation.as_deref_mut()
    }

    /// Returns whether the newest record of a topic waits for the host.
    pub(crate) fn has_latest(&self) -> bool {
        self.conflation.as_ref().is_some_and(|it| !it.is_empty())
    }

    /// Takes the record that has waited longest, and reports those that it has replaced as a gap.
    pub(crate) fn take_latest(&mut self, cx: &mut Context<'_>) -> Option<R> {
        let (record, skipped) = self.conflation()?.take()?;
        if let Some(run) = self.run.filter(|_| skipped > 0 && cx.subscriber.filters().fit(record.topic())) {
            cx.effects.push(Effect::Gap((
                cx.subscriber.shared_name(run, record.topic_index(), record.topic()),
                skipped,
            )));
        }
        Some(record)
    }

    // ---- Standbys ----

    /// Makes this feed the path of its run, unless another one works. Returns the path until now, or `None` if this feed must
    /// [stand by](Self::stand_by). Otherwise it must [take over](Self::take_over).
    pub(crate) fn claim_run(
        &self,
        subscriber: &mut Subscription,
        now: WatchTime,
        is_up: impl Fn(Path) -> bool,
    ) -> Option<Path> {
        // A standby whose drain has ended ignores counts. So the backlog of the active feed would be lost without a gap.
        if self.is_standby && self.has_ended() {
            return None;
        }
        subscriber.claim_run(self.run?, self.path, now, is_up)
    }

    /// Returns the path of the active feed, if this one is a standby.
    pub(crate) fn stands_by_for(&self, subscriber: &Subscription) -> Option<Path> {
        self.active_path(subscriber).filter(|_| self.is_standby)
    }

    pub(crate) fn active_path(&self, subscriber: &Subscription) -> Option<Path> {
        subscriber.path_of(self.run?)
    }

    pub(crate) fn stand_by(&mut self) {
        self.is_standby = true;
    }

    /// Returns whether an envelope has records that the active feed has not reached. Under `keep_latest`, no feed has a backlog.
    pub(crate) fn is_ahead(&self, subscriber: &Subscription, content: Content<'_>) -> bool {
        let Content::Records { topic, first, count } = content else { return false };
        let has_reached = |run| subscriber.has_reached(run, topic, first + u64::from(count));
        !self.keeps_latest() && !self.run.is_some_and(has_reached)
    }

    pub(crate) fn waits(&self) -> bool {
        self.waits
    }

    pub(crate) fn set_waits(&mut self, waits: bool) {
        self.waits = waits;
    }

    #[inline]
    pub(crate) fn waiters(&mut self) -> &mut Vec<Key> {
        &mut self.waiters
    }

    /// Notes an envelope that a standby ignores. No count could later reveal its records without a number, so it keeps
    /// a tally of those that have come since the active feed fell silent.
    pub(crate) fn note_ignored(&mut self, cx: &mut Context<'_>, content: Content<'_>) {
        let Some(heard_at) = self.run.and_then(|run| cx.subscriber.heard_at(run)) else { return };
        let records = match content {
            _ if heard_at == cx.now => 0,
            Content::Unnumbered { count } => count.into(),
            Content::Missed(records) => records,
            _ => 0,
        };
        let earlier = if self.ignored.0 == heard_at { self.ignored.1 } else { 0 };
        self.ignored = (heard_at, earlier.saturating_add(records));
    }

    /// Makes the active feed a standby, and returns its waiting records. They must move to its successor, or they could reach the host
    /// after newer ones. One of them may have been taken already, and be `held` until the host has got its gap.
    pub(crate) fn step_down(&mut self, held: impl FnOnce() -> Option<R>) -> Option<Conflation<R>> {
        self.stand_by();
        Some(self.conflation()?.hand_over(held()))
    }

    /// Makes this feed the active one, with the records that were `waiting` in the `previous` one. A former standby
    /// asks for all retained records again, because it may have ignored some that its predecessor never brought.
    pub(crate) fn take_over(&mut self, cx: &mut Context<'_>, previous: Path, waiting: Option<Conflation<R>>) {
        if let Some(waiting) = waiting {
            self.conflation = Some(Box::new(waiting));
        }
        let was_standby = std::mem::take(&mut self.is_standby);
        if was_standby && cx.is_live && self.has_markers() {
            cx.effects.send_empty_change(ChangeId::REPEAT);
        }
        // A host that does not know which format it gets must clear its state whenever it loses a publisher.
        let repeats = self.retains == Some(true) && self.numbering == Numbering::ByAgreement;
        if let Some(topics) = self.active_topics(cx.subscriber).filter(|_| repeats) {
            topics.want_all_copies();
        }
        let gets_counts = previous != self.path && self.ask_for_counts(cx);
        if let (_, records @ 1..) = std::mem::replace(&mut self.ignored, (WatchTime::START, 0)) {
            cx.effects.push(Effect::Gap((Arc::default(), records)));
        }
        if was_standby {
            self.lacks_counts = !gets_counts;
            self.ask_for_new_marker(cx);
        }
    }

    /// Asks an agreed publisher for the counts of all topics that match, which it sends only on request. Returns
    /// whether they will come, at the latest before the marker of a drain.
    fn ask_for_counts(&self, cx: &mut Context<'_>) -> bool {
        let asks = self.format == Format::Agreed && cx.is_live && !self.is_cancelled();
        if asks {
            cx.effects.send_empty_change(ChangeId::RECOUNT);
        }
        asks
    }

    // ---- Pauses ----

    pub(crate) fn pause(&self) -> Option<Pause> {
        self.pause
    }

    /// Notes that the host has paused the subscriber, unless a pause has begun earlier.
    pub(crate) fn begin_pause(&mut self, pause: Pause) {
        self.pause.get_or_insert(pause);
    }

    /// Ends the pause, if there is one. Its time is no silence that would let a standby take over.
    pub(crate) fn end_pause(&mut self, subscriber: &mut Subscription, now: WatchTime) -> Option<Pause> {
        let pause = self.pause.take()?;
        if let Some(run) = self.run {
            subscriber.excuse(run, self.path, pause.since..now);
        }
        Some(pause)
    }
}
