//! Published records behind the layer's queue, and a publisher that waits.

use std::time::Duration;

use wakeful::{
    ChannelName, Endpoint, EngineBuilder, OwnedEvent, Publisher, SendError, Subscriber, TOPIC_BYTES_MAX,
    Transport,
};
use wakeful_tokio::Handle;

use crate::support::*;

fn ticks() -> ChannelName {
    channel("ticks")
}

/// Returns a publisher that retains this many topics, and the settings of a subscriber for it on `transport`.
fn feed(transport: Transport, topics: u32) -> (Handle, Subscriber) {
    let (feed, at) = feed_of(publisher(transport, &ticks()), topics);
    (feed, subscriber(transport, &ticks()).report_caught_up().filter(b"").publisher(at))
}

fn feed_of(publisher: Publisher, topics: u32) -> (Handle, Endpoint) {
    let mut engine = engine(Transport::Direct);
    let bound = engine.bind_publisher(publisher.retain_latest(1 << 30)).unwrap();
    (0..topics).for_each(|topic| engine.publish(&ticks(), &topic.to_be_bytes(), &[]).unwrap());
    (wakeful_tokio::spawn(engine).unwrap(), Endpoint::try_from(&bound).unwrap())
}

fn reader(transport: Transport, subscriber: Subscriber) -> Handle {
    let handle = start(transport);
    handle.with(|engine| engine.subscribe(subscriber)).unwrap();
    handle
}

async fn caught_up(reader: &Handle) {
    event(reader, |event| matches!(event, OwnedEvent::CaughtUp { .. }).then_some(())).await;
}

#[tokio::test]
async fn a_large_replay_fits_the_queue_and_caught_up_follows_its_last_record() {
    let (feed, subscriber) = feed(Transport::Direct, 76_000);
    let reader = reader(Transport::Direct, subscriber);
    let (mut records, events) = (reader.published(&ticks()), reader.events());
    until(|| records.queued() as u64 + records.discarded() == 76_000).await;
    // This record follows the marker.
    feed.publish(&ticks(), b"later", &[]).await.unwrap();
    until(|| records.queued() as u64 + records.discarded() == 76_001).await;
    assert_eq!(records.recv_many(&mut Vec::new(), 75_999).await, 75_999);
    assert_eq!(events.queued(), 1);
    records.recv().await.unwrap();
    assert_eq!(events.queued(), 2);
    caught_up(&reader).await;
}

#[test]
fn the_discards_of_a_topic_add_up_in_one_gap() {
    everywhere(async |transport| {
        let (feed, subscriber) = feed(transport, 0);
        let reader = reader(transport, subscriber);
        let records = reader.published(&ticks()).bounded(10, usize::MAX);
        let mut events = reader.events().bounded(2, usize::MAX);
        caught_up(&reader).await;
        for number in 0..110 {
            feed.publish(&ticks(), &[number % 5], &[]).await.unwrap();
        }
        until(|| records.discarded() == 100).await;
        assert_eq!((records.queued(), events.queued()), (10, 5));
        for expected in 0..5 {
            let gap = events.recv().await.unwrap();
            assert!(
                matches!(&gap, OwnedEvent::Gap { topic, missed: 20, .. } if *topic == [expected]),
                "{gap:?}"
            );
        }
    });
}

async fn publisher_ready(reader: &Handle) {
    event(reader, |event| matches!(event, OwnedEvent::PublisherReady { .. }).then_some(())).await;
}

/// Takes the events that wait, and returns the topic and the count of each gap.
async fn take_gaps(reader: &Handle) -> Vec<(Vec<u8>, u64)> {
    let (mut events, mut gaps) = (reader.events(), Vec::new());
    while events.queued() > 0 {
        if let Some(OwnedEvent::Gap { topic, missed, .. }) = events.recv().await {
            gaps.push((topic, missed));
        }
    }
    gaps
}

#[tokio::test]
async fn with_nothing_set_records_and_gaps_add_up_although_both_queues_overflow() {
    const RECORDS: u64 = 200;
    let [feed, reader] =
        [(); 2].map(|()| wakeful_tokio::spawn(EngineBuilder::new().build().unwrap()).unwrap());
    let at = feed.with(|engine| engine.bind_publisher(Publisher::new(ticks(), any_port()))).unwrap();
    let subscriber = Subscriber::new(ticks()).filter(b"").publisher((&at).try_into().unwrap());
    reader.with(|engine| engine.subscribe(subscriber)).unwrap();
    let mut records = reader.published(&ticks());
    publisher_ready(&reader).await;
    let (frame, mut missed) = (vec![7; 1 << 20], 0);
    let counters = |handle: &Handle| handle.with(|engine| engine.snapshot().counters);
    // Each burst overflows the publisher's queue, and the two together overflow that of the stream.
    for published in [RECORDS / 2, RECORDS] {
        feed.with(|engine| (0..RECORDS / 2).try_for_each(|_| engine.publish(&ticks(), b"t", &[&frame])))
            .unwrap();
        let known = || records.queued() as u64 + records.discarded() + counters(&reader).published_missed;
        tokio::time::timeout(LONG, until(|| known() >= published)).await.unwrap();
        missed += take_gaps(&reader).await.iter().map(|(_, missed)| missed).sum::<u64>();
    }
    assert!(counters(&feed).published_dropped > 0 && records.discarded() > 0);
    let mut taken = Vec::new();
    assert_eq!(records.recv_many(&mut taken, usize::MAX).await as u64 + missed, RECORDS);
    assert!(taken.iter().map(|record| record.sequence.unwrap().number).is_sorted_by(|one, next| one < next));
}

#[tokio::test]
async fn the_discards_of_records_without_a_number_share_a_gap_with_the_empty_topic() {
    let (feed, subscriber) = feed(Transport::Direct, 0);
    let reader = reader(Transport::Direct, subscriber);
    let mut records = reader.published(&ticks()).bounded(1, usize::MAX);
    caught_up(&reader).await;
    for topic in 0..10 {
        feed.publish(&ticks(), &[topic; TOPIC_BYTES_MAX + 1], &[]).await.unwrap();
    }
    until(|| records.discarded() == 9).await;
    assert_eq!(take_gaps(&reader).await, [(Vec::new(), 9)]);
    assert_eq!(records.recv().await.unwrap().sequence, None);
}

#[tokio::test]
async fn the_gap_of_a_replaced_record_keeps_no_long_topic() {
    let (feed, subscriber) = feed(Transport::Direct, 0);
    let reader = reader(Transport::Direct, subscriber.keep_latest());
    let mut records = reader.published(&ticks());
    caught_up(&reader).await;
    for number in 0..2 {
        feed.publish(&ticks(), &[7; TOPIC_BYTES_MAX + 1], &[&[number]]).await.unwrap();
        feed.publish(&ticks(), &[number], &[]).await.unwrap();
        until(|| records.queued() == usize::from(number) + 2).await;
    }
    assert_eq!(records.recv().await.unwrap().parts[0], [1]);
    until(|| reader.events().queued() > 0).await;
    assert_eq!(take_gaps(&reader).await, [(Vec::new(), 1)]);
}

#[tokio::test]
async fn the_discards_of_a_classic_feed_are_counted_without_a_gap() {
    let (feed, at) = feed_of(Publisher::new(ticks(), any_port()).classic(), 10);
    let reader = start(Transport::Direct);
    let mut records = reader.published(&ticks()).bounded(1, usize::MAX);
    reader.with(|engine| engine.subscribe(Subscriber::new(ticks()).filter(b"").publisher(at))).unwrap();
    until(|| records.discarded() == 9).await;
    assert_eq!(take_gaps(&reader).await, []);
    assert_eq!(records.recv().await.unwrap().sequence, None);
    drop(feed);
}

#[tokio::test]
async fn a_retained_record_that_comes_again_while_it_waits_is_neither_doubled_nor_a_gap() {
    let (feed, at) = feed_of(Publisher::new(ticks(), any_port()), 1);
    let reader = reader(Transport::Direct, Subscriber::new(ticks()).keep_latest().filter(b""));
    let mut records = reader.published(&ticks());
    let counters = || reader.with(|engine| engine.snapshot().counters);
    let received = || {
        let metrics = reader.with(|engine| engine.metrics().to_string());
        let line = metrics.lines().find(|line| line.starts_with("wakeful_received_records_total"))?;
        line.rsplit(' ').next()?.parse::<u32>().ok()
    };
    for round in 1..=3 {
        reader.with(|engine| engine.set_publisher_endpoints(&ticks(), std::slice::from_ref(&at))).unwrap();
        until(|| received() == Some(round)).await;
        reader.with(|engine| engine.set_publisher_endpoints(&ticks(), &[])).unwrap();
        event(&reader, |event| matches!(event, OwnedEvent::PublisherLost { .. }).then_some(())).await;
    }
    assert_eq!(records.queued(), 1);
    assert_eq!(
        records.recv().await.unwrap().sequence,
        feed.with(|engine| engine.last_sequence(&ticks(), &[0; 4]))
    );
    assert_eq!((counters().published_skipped, counters().published_missed), (0, 0));
}

#[tokio::test]
async fn on_one_thread_a_backlog_gives_recv_many_more_than_one_share() {
    let (feed, subscriber) = feed(Transport::Direct, 0);
    let reader = reader(Transport::Direct, subscriber);
    let (mut records, mut taken) = (reader.published(&ticks()), Vec::new());
    caught_up(&reader).await;
    feed.with(|engine| (0..2_000).try_for_each(|_| engine.publish(&ticks(), b"t", &[]))).unwrap();
    let mut largest = 0;
    while taken.len() < 2_000 {
        largest = largest.max(records.recv_many(&mut taken, 1_000).await);
    }
    assert!(largest > 128, "{largest}");
}

#[test]
fn publish_wait_times_out_behind_a_frozen_subscriber_and_goes_on_when_that_reads() {
    everywhere(async |transport| {
        let (feed, subscriber) = feed(transport, 0);
        let mut frozen = engine(transport);
        frozen.subscribe(with_short_queue(transport, subscriber)).unwrap();
        let mut inbox = wakeful::Inbox::default();
        until(|| frozen.turn(&mut inbox).polled().is_ok() && !inbox.is_empty()).await;
        let mut accepted = 0;
        let refusal = loop {
            match feed.publish_wait(&ticks(), b"t", &[&LARGE], Duration::from_millis(20)).await {
                Ok(()) => accepted += 1,
                Err(error) => break error,
            }
        };
        assert_eq!(refusal, SendError::WouldBlock);
        let records = wakeful_tokio::spawn(frozen).unwrap().published(&ticks());
        feed.publish_wait(&ticks(), b"t", &[], Duration::MAX).await.unwrap();
        until(|| records.queued() == accepted + 1).await;
    });
}

#[tokio::test]
async fn tasks_that_wait_for_one_subscriber_with_different_topics_go_in_their_order() {
    let (feed, subscriber) = feed(Transport::Direct, 0);
    let mut frozen = engine(Transport::Direct);
    frozen.subscribe(subscriber).unwrap();
    let mut inbox = wakeful::Inbox::default();
    until(|| frozen.turn(&mut inbox).polled().is_ok() && !inbox.is_empty()).await;
    feed.with(|engine| while engine.try_publish(&ticks(), b"large", &[&LARGE]).is_ok() {});
    for topic in 0..20 {
        let feed = feed.clone();
        tokio::spawn(async move { feed.publish_wait(&ticks(), &[topic], &[], LONG).await });
    }
    let mut records = wakeful_tokio::spawn(frozen).unwrap().published(&ticks());
    let mut topics = Vec::new();
    while topics.len() < 20 {
        if let [topic] = records.recv().await.unwrap().topic() {
            topics.push(*topic);
        }
    }
    assert!(topics.is_sorted(), "{topics:?}");
}

#[tokio::test]
async fn a_queue_that_keeps_overflowing_shrinks_until_it_has_been_emptied() {
    let (feed, subscriber) = feed(Transport::Direct, 0);
    let reader = reader(Transport::Direct, subscriber);
    let mut records = reader.published(&ticks());
    caught_up(&reader).await;
    for (published, kept) in [(60_000, 16_384), (20_000, 20_000)] {
        let total = records.discarded() + published;
        for _ in 0..published {
            feed.publish_wait(&ticks(), b"t", &[&[0; 2_000]], LONG).await.unwrap();
        }
        until(|| records.queued() as u64 + records.discarded() == total).await;
        assert_eq!(records.recv_many(&mut Vec::new(), usize::MAX).await, kept);
    }
}

#[cfg(unix)]
#[tokio::test]
async fn no_record_overtakes_an_older_one_of_another_connection_and_no_event_outlives_its_own() {
    let path =
        |detour| format!("ipc://{}/{detour}two-paths-{}", std::env::temp_dir().display(), std::process::id());
    let (feed, direct) = feed_of(Publisher::new(ticks(), path("").parse().unwrap()), 1);
    // Only a numbered subscriber gets no retained record again at each connection.
    let subscriber = Subscriber::new(ticks()).numbered().report_caught_up().keep_latest().filter(b"");
    let reader = reader(Transport::Direct, subscriber);
    let (mut records, mut events) = (reader.published(&ticks()), reader.events());
    for (number, path) in [direct.clone(), path("./").parse().unwrap(), direct].into_iter().enumerate() {
        reader.with(|engine| engine.set_publisher_endpoints(&ticks(), &[path])).unwrap();
        while !matches!(events.recv().await.unwrap(), OwnedEvent::PublisherReady { .. }) {}
        tokio::time::sleep(Duration::from_millis(50)).await;
        feed.publish(&ticks(), b"t", &[]).await.unwrap();
        until(|| records.queued() == 2 + number).await;
    }
    records.recv().await.unwrap();
    assert_eq!(events.queued(), 0, "the first connection has ended before its records were taken");
    for number in 1..=3 {
        assert_eq!(records.recv().await.unwrap().sequence.unwrap().number, number);
    }
}
