//! Passes frames to a feed, and checks what it asks the engine to do.

use super::*;
use crate::collections::slots::Key;
use crate::fanout::conflation::tests::{Quote, add, topics};
use crate::name::ChannelName;
use crate::wire::numbered::{JOINING_FILTER, Marker, STATUS_TOPIC, Source};
use crate::wire::{BEACON_PAYLOAD, batch};

const SOURCE: Source = Source { channel: 7, run: 9 };
const NUMBERED: Settings = Settings {
    numbering: Numbering::Always,
    channel: SOURCE.channel,
    bytes_max: 0,
    frames_max: 100,
    latest: None,
    has_backpressure: false,
    reports_caught_up: false,
};
const CLASSIC: Settings = Settings { numbering: Numbering::Off, ..NUMBERED };
const DEFAULT: Settings = Settings { numbering: Numbering::ByAgreement, ..NUMBERED };

/// A subscriber of the topic `A` with one feed, and the engine's part.
struct Rig {
    subscriber: Subscription,
    feed: Feed<Quote>,
    effects: Effects,
    now: WatchTime,
    /// The feed before this one.
    lost: Option<Path>,
}

impl Rig {
    fn new(settings: Settings) -> Self {
        let mut subscriber = Subscription::new(settings, vec![b"A".to_vec()]);
        let feed = Feed::new(subscriber.new_path(Key::NOTHING), &settings);
        Self { subscriber, feed, effects: Effects::default(), now: WatchTime::START, lost: None }
    }

    /// Returns a feed whose publisher is ready. A numbered one has markers, and has sent its first counts.
    fn ready(settings: Settings) -> Self {
        let mut rig = Self::new(settings);
        rig.connect();
        rig
    }

    /// Makes the publisher ready, which has the subscriber's setting.
    fn connect(&mut self) {
        let (numbering, rig) = (self.subscriber.settings().numbering, self);
        rig.feed.meet(Terms { numbering, retains: true });
        if numbering != Numbering::Off {
            rig.marker(ChangeId::FIRST, false);
        }
        rig.feed.set_source(Arc::new(PublisherInfo {
            channel: ChannelName::new("ticks").unwrap(),
            endpoint: "tcp://127.0.0.1:1".parse().unwrap(),
            rid: None,
            generation: None,
            certificate: None,
            keeps_latest: false,
            has_backpressure: false,
            run: rig.feed.run,
        }));
        if numbering != Numbering::Off {
            rig.call(|feed, cx| feed.begin_catch_up(cx, false));
            rig.count(0);
        }
    }

    /// Loses the publisher, and dials the same run again.
    fn reconnect(&mut self) {
        self.lost = Some(self.feed.path);
        self.feed = Feed::new(self.subscriber.new_path(Key::NOTHING), self.subscriber.settings());
        self.connect();
    }

    fn changed(&mut self, count: u64) -> Step {
        self.envelope(&STATUS_TOPIC, |out| {
            SOURCE.begin_changed(out);
            numbered::Dropped { topic: 0, first: count, name: b"A" }.emit(out);
        })
    }

    fn call<T>(&mut self, act: impl FnOnce(&mut Feed<Quote>, &mut Context<'_>) -> T) -> T {
        let Self { subscriber, feed, effects, now, .. } = self;
        act(feed, &mut Context { subscriber, effects, is_live: feed.source.is_some(), now: *now })
    }

    fn effects(&mut self) -> Vec<Effect> {
        self.effects.drain().filter(|effect| !matches!(effect, Effect::Review { .. })).collect()
    }

    fn frame<'a>(&mut self, topic: &'a [u8], part: &'a [u8]) -> Result<FrameKind<'a>, Fault> {
        let bytes = topic.len() + part.len();
        self.call(|feed, cx| {
            feed.on_frame(cx, Frame { topic, first_part: Some(part), parts: 1, bytes, is_truncated: false })
        })
    }

    fn envelope(&mut self, topic: &[u8], emit: impl FnOnce(&mut Vec<u8>)) -> Step {
        let mut bytes = Vec::new();
        emit(&mut bytes);
        let Ok(FrameKind::Envelope(content)) = self.frame(topic, &bytes) else { panic!("no valid envelope") };
        let lost = self.lost;
        self.call(|feed, cx| {
            let step = feed.on_envelope(cx, topic, content);
            let is_up = |path| Some(path) != lost;
            let Some(previous) =
                (step == Step::Elect).then(|| feed.claim_run(cx.subscriber, cx.now, is_up)).flatten()
            else {
                return step;
            };
            feed.take_over(cx, previous, None);
            feed.on_envelope(cx, topic, content)
        })
    }

    fn record(&mut self, number: u64) -> Step {
        self.envelope(b"A", |out| {
            SOURCE.begin_records(0, number - 1, out);
            batch::put(out, b"", &[b"payload"]);
        })
    }

    fn count(&mut self, count: u64) -> Step {
        self.envelope(&STATUS_TOPIC, |out| SOURCE.emit_counts(0, &[count], out))
    }

    fn marker(&mut self, change: ChangeId, has_loss: bool) -> Step {
        self.envelope(&STATUS_TOPIC, |out| SOURCE.emit_marker(Marker::Change { change, has_loss }, out))
    }

    fn begin_drain(&mut self) {
        self.call(|feed, cx| feed.begin_drain(cx, cx.now, Duration::from_millis(700)));
    }

    /// Begins a drain of a numbered feed, and cancels its filters at once. Returns the change whose marker will end it.
    fn cancel(&mut self) -> ChangeId {
        self.begin_drain();
        self.call(|feed, cx| feed.end_stage(cx, false));
        self.feed.last_change.unwrap()
    }

    /// Lets time pass, and advances the drain as far as it can go.
    fn review_after(&mut self, millis: u64) {
        self.now = self.now.plus(Duration::from_millis(millis));
        let review = Review { now: self.now, may_cancel: true, has_held: false, is_within_record: false };
        while self.feed.is_stage_over(&self.subscriber, review, |_| true) {
            self.call(|feed, cx| feed.end_stage(cx, false));
        }
    }
}

fn set(prefix: &[u8]) -> Effect {
    Effect::Subscribe(prefix.into())
}

fn cancel(prefix: &[u8]) -> Effect {
    Effect::Cancel(prefix.into())
}

fn gap(missed: u64) -> Effect {
    Effect::Gap((Arc::from(&b"A"[..]), missed))
}

fn deliver(last: u64, is_copy: bool) -> Step {
    Step::Deliver(Batch { records: 1, last, is_copy })
}

#[test]
fn the_beacons_filter_comes_last_and_the_first_change_before_the_hosts_filters() {
    let (mut rig, change) = (Rig::new(NUMBERED), ChangeId::FIRST.filter());
    rig.call(|feed, cx| feed.open(cx, true, false));
    let joining = [set(&JOINING_FILTER), cancel(&JOINING_FILTER), set(&change), cancel(&change)];
    assert!(
        rig.effects().into_iter().eq(joining.into_iter().chain([Effect::SubscribeAll, set(&RESERVED_TOPIC)]))
    );
}

#[test]
fn a_greeter_gets_the_beacons_filter_only_before_the_empty_one_is_removed() {
    let mut rig = Rig::new(CLASSIC);
    rig.subscriber.add_filter(b"");
    rig.call(|feed, cx| feed.open(cx, true, false));
    assert_eq!(rig.effects(), [Effect::SubscribeAll]);
    rig.call(|feed, cx| feed.set_filter(cx, b"", false));
    assert_eq!(rig.effects(), [set(&RESERVED_TOPIC), cancel(b"")]);
}

#[test]
fn a_frame_of_another_kind_channel_or_run_or_beyond_the_limit_is_a_fault() {
    assert_eq!(Rig::new(NUMBERED).frame(b"A", b"plain"), Err(Fault::NotNumbered));
    assert_eq!(Rig::new(NUMBERED).frame(&RESERVED_TOPIC, &BEACON_PAYLOAD), Err(Fault::NotNumbered));
    assert_eq!(Rig::ready(NUMBERED).frame(&RESERVED_TOPIC, &BEACON_PAYLOAD), Ok(FrameKind::Beacon));
    for (source, fault) in [
        (Source { channel: 8, ..SOURCE }, Fault::OtherChannel),
        (Source { run: 8, ..SOURCE }, Fault::Malformed),
    ] {
        let mut envelope = Vec::new();
        source.emit_stopped(&mut envelope);
        assert_eq!(Rig::ready(NUMBERED).frame(&STATUS_TOPIC, &envelope), Err(fault));
    }
    let mut rig = Rig::new(Settings { bytes_max: 4, ..CLASSIC });
    assert_eq!(
        [rig.frame(b"A", b"123"), rig.frame(b"A", b"1234")],
        [Ok(FrameKind::Record), Err(Fault::Malformed)]
    );
}

#[test]
fn an_envelope_ends_a_classic_connection_only_as_its_first_record_or_as_a_status() {
    let (mut record, mut status) = (Vec::new(), Vec::new());
    SOURCE.begin_records(0, 0, &mut record);
    batch::put(&mut record, b"", &[b"payload"]);
    SOURCE.emit_stopped(&mut status);
    for settings in [CLASSIC, DEFAULT] {
        assert_eq!(Rig::new(settings).frame(b"A", &record), Err(Fault::Numbered));
        let mut rig = Rig::new(settings);
        for (topic, part) in [(&b"A"[..], &b"ZN"[..]), (b"A", &record), (&STATUS_TOPIC, b"plain")] {
            assert_eq!(rig.frame(topic, part), Ok(FrameKind::Record));
        }
        assert_eq!(rig.frame(&STATUS_TOPIC, &status), Err(Fault::Numbered));
    }
}

#[test]
fn only_an_agreed_connection_has_records_without_a_number_and_reports_their_drops() {
    let unnumbered = |out: &mut Vec<u8>| {
        SOURCE.begin_at(None, out);
        batch::put(out, b"", &[b"payload"]);
    };
    let mut rig = Rig::ready(DEFAULT);
    assert_eq!(rig.envelope(b"A", unnumbered), deliver(Batch::UNNUMBERED, false));
    rig.envelope(&STATUS_TOPIC, |out| SOURCE.emit_missed(3, out));
    assert_eq!(rig.effects(), [Effect::Gap((Arc::default(), 3))]);
    let mut envelope = Vec::new();
    unnumbered(&mut envelope);
    assert_eq!(Rig::ready(NUMBERED).frame(b"A", &envelope), Err(Fault::Malformed));
}

#[test]
fn after_a_reconnect_an_agreed_feed_asks_for_counts_and_takes_retained_records_again() {
    let (mut agreed, mut numbered) = (Rig::ready(DEFAULT), Rig::ready(NUMBERED));
    for rig in [&mut agreed, &mut numbered] {
        rig.record(1);
        assert_eq!(rig.effects(), []);
        rig.reconnect();
    }
    let recount = ChangeId::RECOUNT.filter();
    assert_eq!([agreed.effects(), numbered.effects()], [vec![set(&recount), cancel(&recount)], vec![]]);
    assert_eq!(
        [agreed.record(1), agreed.record(1), numbered.record(1)],
        [deliver(1, true), Step::Nothing, Step::Nothing]
    );
    agreed.changed(4);
    assert_eq!(agreed.effects(), [gap(3)]);
}

#[test]
fn a_name_behind_the_first_record_of_its_topic_reports_the_records_that_this_has_replaced() {
    let mut rig = Rig::ready(DEFAULT);
    // The filter is newer than the connection, so the announcement says nothing of this topic.
    rig.subscriber.add_filter(b"B");
    rig.envelope(b"B", |out| {
        SOURCE.begin_records(1, 7, out);
        batch::put(out, b"", &[b"payload"]);
    });
    for _ in 0..2 {
        rig.envelope(&STATUS_TOPIC, |out| {
            SOURCE.begin_dropped(out);
            numbered::Dropped { topic: 1, first: 4, name: b"B" }.emit(out);
        });
    }
    assert_eq!(rig.effects(), [Effect::Gap((Arc::from(&b"B"[..]), 3))]);
}

#[test]
fn each_record_is_delivered_once_or_is_in_one_gap() {
    let mut rig = Rig::ready(NUMBERED);
    assert_eq!(
        [rig.record(2), rig.record(2), rig.record(5)],
        [deliver(2, false), Step::Nothing, deliver(5, false)]
    );
    assert_eq!([rig.count(9), rig.count(9)], [Step::Nothing, Step::Nothing]);
    assert_eq!([rig.record(9), rig.record(9)], [deliver(9, true), Step::Nothing]);
    assert_eq!(rig.effects(), [gap(1), gap(2), gap(4)]);
}

#[test]
fn a_dropped_record_is_a_gap_or_a_count_and_its_copy_is_wanted() {
    let (mut numbered, mut classic) = (Rig::ready(NUMBERED), Rig::ready(CLASSIC));
    numbered.record(1);
    for rig in [&mut numbered, &mut classic] {
        rig.call(|feed, cx| {
            [(b"A", 1), (b"A", 0), (b"B", 2)]
                .map(|(topic, records)| feed.on_dropped(cx, (topic, (topic == b"A").then_some(0)), records))
        });
    }
    assert_eq!(numbered.effects(), [gap(1), Effect::Unsubscribed(2)]);
    assert_eq!(classic.effects(), [Effect::Unadmitted(1), Effect::Unsubscribed(2)]);
    assert_eq!(numbered.record(1), deliver(1, true));
}

#[test]
fn caught_up_follows_its_marker_and_the_records_that_wait_before_it() {
    let mut rig = Rig::ready(Settings { reports_caught_up: true, latest: Some(topics(9)), ..NUMBERED });
    let change = ChangeId::FIRST.next();
    assert_eq!(rig.effects(), [set(&change.filter()), cancel(&change.filter())]);
    add(rig.feed.conflation().unwrap(), b'A', 3, 3);
    assert_eq!(
        [rig.marker(change.next(), false), rig.marker(change, false)],
        [Step::Nothing, Step::ReportCaughtUp]
    );
    assert!(!rig.feed.may_report_caught_up(&rig.subscriber, |_| true));
    assert_eq!(rig.call(Feed::take_latest).map(|quote| quote.number), Some(3));
    assert!(rig.feed.may_report_caught_up(&rig.subscriber, |_| false));
    rig.call(Feed::report_caught_up);
    assert_eq!(rig.effects(), [gap(2), Effect::CaughtUp { filter: None, run: SOURCE.run }]);
}

#[test]
fn a_standby_that_takes_over_asks_for_all_retained_records() {
    let mut rig = Rig::ready(NUMBERED);
    let other = rig.subscriber.new_path(Key::NOTHING);
    rig.subscriber.claim_run(SOURCE.run, other, rig.now, |_| false);
    assert!(rig.feed.step_down(|| None).is_none());
    assert_eq!(rig.record(1), Step::Elect);
    rig.review_after(6_000);
    assert_eq!(rig.record(2), deliver(2, false));
    assert_eq!(rig.effects(), [set(&ChangeId::REPEAT.filter()), cancel(&ChangeId::REPEAT.filter()), gap(1)]);
}

#[test]
fn a_drain_cancels_a_busy_stream_after_its_time_and_ends_at_the_marker() {
    let (mut rig, change) = (Rig::ready(NUMBERED), ChangeId::FIRST.next());
    rig.begin_drain();
    for number in 1..=7 {
        assert!(!rig.feed.is_cancelled());
        rig.record(number);
        rig.review_after(100);
    }
    assert_eq!(
        rig.effects(),
        [Effect::ReadAhead(true), set(&change.filter()), Effect::CancelAll, cancel(&change.filter())]
    );
    rig.review_after(60_000);
    assert_eq!(rig.feed.position(false), StreamPosition::Cancelled);
    rig.marker(change, true);
    rig.count(20);
    assert_eq!(rig.effects(), [Effect::EndedAtMarker { has_loss: true }]);
    assert_eq!(
        [true, false].map(|has_held| rig.feed.position(has_held)),
        [StreamPosition::Cancelled, StreamPosition::Delivered]
    );
}

#[test]
fn a_quiet_classic_stream_ends_after_200_ms_and_comes_back_only_by_a_reconnect() {
    let mut rig = Rig::ready(CLASSIC);
    rig.begin_drain();
    rig.review_after(199);
    assert_eq!(rig.feed.position(false), StreamPosition::LiveClassic);
    rig.review_after(1);
    assert_eq!(rig.effects().pop(), Some(Effect::EndedQuietly));
    assert!(rig.feed.is_delivered() && !rig.feed.must_reconnect());
    assert_eq!(
        [(); 2].map(|()| rig.call(|feed, cx| feed.take_drain_back(cx, TakeBack::Resume))),
        [true, false]
    );
    assert!(rig.feed.must_reconnect() && rig.effects().is_empty());
}

#[test]
fn a_numbered_stream_that_is_taken_back_sets_its_filters_again() {
    let mut rig = Rig::ready(Settings { has_backpressure: true, ..NUMBERED });
    rig.begin_drain();
    rig.review_after(0);
    assert!(rig.feed.is_cancelled() && rig.effects().contains(&Effect::ReadAhead(false)));
    assert!(rig.call(|feed, cx| feed.take_drain_back(cx, TakeBack::Resume)) && !rig.feed.is_draining());
    let change = ChangeId::FIRST.next().next().filter();
    assert_eq!(
        rig.effects(),
        [Effect::ReadAhead(false), Effect::SubscribeAll, set(&change), cancel(&change)]
    );
}

#[test]
fn a_classic_cancel_is_a_change_unless_there_is_no_filter() {
    let (mut rig, mut empty, change) = (Rig::ready(CLASSIC), Rig::ready(CLASSIC), ChangeId::FIRST.filter());
    empty.subscriber.remove_filter(b"A", empty.now);
    for rig in [&mut rig, &mut empty] {
        rig.begin_drain();
        rig.effects();
        rig.call(|feed, cx| feed.end_stage(cx, false));
    }
    assert_eq!(rig.effects(), [set(&change), Effect::CancelAll, cancel(&change)]);
    assert_eq!(empty.effects(), [Effect::CancelAll]);
    rig.call(|feed, cx| feed.set_filter(cx, b"B", true));
    assert_eq!(rig.effects(), []);
}

#[test]
fn silence_ends_a_stage_only_when_nothing_waits_arrives_or_is_unread() {
    let quiet = Review {
        now: WatchTime::START.plus(STREAM_QUIET),
        may_cancel: true,
        has_held: false,
        is_within_record: false,
    };
    // The last column says whether the stage ends: before the cancel, and after it.
    for (review, has_read, has_latest, expected) in [
        (quiet, true, false, [true, true]),
        (Review { may_cancel: false, ..quiet }, true, false, [false, true]),
        (Review { has_held: true, ..quiet }, true, false, [false, false]),
        (Review { is_within_record: true, ..quiet }, true, false, [false, false]),
        (quiet, false, false, [false, false]),
        (quiet, true, true, [false, false]),
    ] {
        let mut rig = Rig::ready(Settings { latest: Some(topics(9)), ..CLASSIC });
        if has_latest {
            add(rig.feed.conflation().unwrap(), b'A', 1, 1);
        }
        rig.begin_drain();
        let ends = [(); 2].map(|()| {
            let is_over = rig.feed.is_stage_over(&rig.subscriber, review, |_| has_read);
            rig.call(|feed, cx| feed.end_stage(cx, false));
            is_over
        });
        assert_eq!(ends, expected, "{review:?}, {has_read}, {has_latest}");
    }
}

#[test]
fn only_its_own_marker_ends_a_drain_and_tells_of_each_loss_that_no_gap_reports() {
    fn standing_by(rig: &mut Rig) {
        rig.feed.stand_by();
        rig.record(2);
    }
    fn resuming(rig: &mut Rig) {
        rig.cancel();
        rig.call(|feed, cx| feed.take_drain_back(cx, TakeBack::Resume));
    }
    fn resumed(rig: &mut Rig) {
        resuming(rig);
        rig.marker(rig.feed.last_change.unwrap(), false);
    }
    // The losses are those without counts before the drain, and with them.
    let cases: [(fn(&mut Rig), _); 4] = [
        (|_| {}, [false, false]),
        (standing_by, [true, false]),
        (resuming, [true, true]),
        (resumed, [true, false]),
    ];
    for (prepare, losses) in cases {
        for (has_counts, has_loss) in [false, true].into_iter().zip(losses) {
            let mut rig = Rig::ready(NUMBERED);
            rig.record(1);
            prepare(&mut rig);
            if has_counts {
                rig.count(2);
            }
            let change = rig.cancel();
            rig.marker(change.next(), false);
            assert!(!rig.feed.has_ended());
            rig.marker(change, false);
            assert_eq!(rig.effects().pop(), Some(Effect::EndedAtMarker { has_loss }));
        }
    }
}

#[test]
fn a_standby_has_caught_up_only_with_the_active_feed_and_takes_over_no_more_after_its_drain() {
    let mut rig = Rig::ready(Settings { reports_caught_up: true, ..NUMBERED });
    rig.feed.stand_by();
    rig.marker(rig.feed.last_change.unwrap(), false);
    assert_eq!(
        [false, true].map(|active| rig.feed.may_report_caught_up(&rig.subscriber, |_| active)),
        [false, true]
    );
    let change = rig.cancel();
    assert!(rig.feed.claim_run(&mut rig.subscriber, rig.now, |_| false).is_some());
    rig.marker(change, false);
    assert_eq!(rig.feed.claim_run(&mut rig.subscriber, rig.now, |_| false), None);
}

#[test]
fn one_marker_stands_for_all_filters_that_were_added_while_the_last_was_awaited() {
    let mut rig = Rig::ready(Settings { reports_caught_up: true, ..NUMBERED });
    let caught_up =
        |filter: Option<&[u8]>| Effect::CaughtUp { filter: filter.map(Arc::from), run: SOURCE.run };
    rig.effects();
    for prefix in [b"B", b"C"] {
        rig.subscriber.add_filter(prefix);
        rig.call(|feed, cx| feed.set_filter(cx, prefix, true));
    }
    assert_eq!(rig.effects(), [set(b"B"), set(b"C")]);
    let [first, second] = [(); 2].map(|()| {
        assert_eq!(rig.marker(rig.feed.last_change.unwrap(), false), Step::ReportCaughtUp);
        rig.call(Feed::report_caught_up);
        rig.effects()
    });
    let change = rig.feed.last_change.unwrap().filter();
    assert_eq!(first, [caught_up(None), set(&change), cancel(&change)]);
    assert_eq!(second, [caught_up(Some(b"B")), caught_up(Some(b"C"))]);
}

#[test]
fn behind_a_proxy_or_without_markers_no_catching_up_is_promised() {
    let change = ChangeId::FIRST.filter();
    for (has_markers, is_proxy, confirms) in [(false, false, false), (true, true, false), (false, true, true)]
    {
        let mut rig = Rig::new(Settings { reports_caught_up: true, ..NUMBERED });
        if has_markers {
            rig.marker(ChangeId::FIRST, false);
        }
        rig.call(|feed, cx| feed.begin_catch_up(cx, is_proxy));
        let confirmation = [set(&change), cancel(&change)].into_iter().filter(|_| confirms);
        assert!(rig.effects().into_iter().eq(confirmation.chain([Effect::CatchUpUnsupported])));
    }
}

#[test]
fn a_feed_that_opens_during_its_subscribers_own_drain_wants_only_beacons() {
    let mut rig = Rig::new(CLASSIC);
    rig.call(|feed, cx| feed.open(cx, false, true));
    assert!(rig.feed.is_delivered() && rig.effects() == [set(&RESERVED_TOPIC)]);
}
