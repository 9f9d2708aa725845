//! A publisher that requires its subscriber, and a subscriber that pushes back, lose no record between them.

use std::time::Duration;

use wakeful::{ChannelName, Endpoint, Registration, SendError, Subscriber, Transport};
use wakeful_tokio::Handle;

use crate::support::*;

fn orders() -> ChannelName {
    channel("orders")
}

/// The bounds of a queue that holds a few large records, and of one that holds hundreds.
const SHORT: u64 = 256 << 10;
const ROOMY: u64 = 20 << 20;

/// Returns a publisher for subscribers on `transport`.
fn producer(transport: Transport, queue_bytes_max: u64) -> (Handle, Endpoint) {
    let builder = builder(Transport::Direct).deferred_flush(true);
    let mut engine = builder.build().unwrap();
    let publisher = publisher(transport, &orders()).queue_bytes_max(queue_bytes_max);
    let bound = engine.bind_publisher(publisher.require_subscribers(1)).unwrap();
    (wakeful_tokio::spawn(engine).unwrap(), Endpoint::try_from(&bound).unwrap())
}

fn consumer(transport: Transport, at: &Endpoint) -> Handle {
    let (handle, subscriber) = (start(transport), subscriber(transport, &orders()).backpressure());
    handle
        .with(|engine| {
            engine.subscribe(with_short_queue(transport, subscriber).filter(b"").publisher(at.clone()))
        })
        .unwrap();
    handle
}

/// Publishes large records until one is refused for a while. Returns how many were accepted.
async fn fill_until_refused(producer: &Handle) -> u64 {
    producer.publish_wait(&orders(), b"t", &[&LARGE], LONG).await.unwrap();
    for accepted in 1..5_000 {
        if let Err(error) =
            producer.publish_wait(&orders(), b"t", &[&LARGE], Duration::from_millis(200)).await
        {
            assert_eq!(error, SendError::WouldBlock);
            return accepted;
        }
    }
    panic!("nothing pushes back");
}

#[tokio::test]
#[ignore = "computes long"]
async fn a_million_records_reach_a_reader_that_restarts_20_times() {
    const RECORDS: u32 = 1_000_000;
    const LIVES: u32 = 21;
    // Every other reader is on libzmq.
    let (producer, at) = producer(Transport::Libzmq, SHORT);
    // The producer may run ahead only so far, or the drains would take all records before the last restart.
    let (limit, mut limits) = tokio::sync::watch::channel(0);
    let producing = tokio::spawn(async move {
        for number in 0..RECORDS {
            limits.wait_for(|limit| number < *limit).await.unwrap();
            producer.publish_wait(&orders(), b"t", &[&number.to_be_bytes()], LONG).await.unwrap();
        }
        producer.drain(LONG).await
    });
    let mut received = 0_u32;
    for life in 1..=LIVES {
        let consumer = consumer([Transport::Direct, Transport::Libzmq][life as usize % 2], &at);
        let mut records = consumer.published(&orders());
        limit.send_replace(RECORDS * life / LIVES);
        let mut read_until = async |end: u32| {
            while received < end {
                let Some(record) = records.recv().await else { break };
                assert_eq!(record.parts[0], received.to_be_bytes());
                received += 1;
            }
        };
        read_until(if life < LIVES { RECORDS * (life - 1) / LIVES + 1 } else { RECORDS }).await;
        let (drained, ()) = tokio::join!(consumer.drain(LONG), read_until(u32::MAX));
        assert!(!drained.is_incomplete && drained.discarded == 0, "{drained:?}");
    }
    assert_eq!(received, RECORDS);
    assert!(!producing.await.unwrap().is_incomplete);
}

#[test]
fn a_full_queue_stops_only_its_subscriber_and_discards_nothing() {
    everywhere(async |transport| {
        let (producer, at) = producer(transport, SHORT);
        let (consumer, calls) = (consumer(transport, &at), channel("calls"));
        let mut records = consumer.published(&orders()).bounded(10, usize::MAX);
        let accepted = fill_until_refused(&producer).await;
        until(|| records.queued() >= 10).await;

        let client = start(transport);
        connect(&client, &calls, "client", serve(&consumer, &calls));
        tokio::spawn(echo(consumer.requests(&calls)));
        client.request(&calls, &[b"?"], LONG).await.unwrap();
        assert_eq!((records.queued(), records.discarded()), (10, 0));
        for number in 1..=accepted {
            assert_eq!(records.recv().await.unwrap().sequence.unwrap().number, number);
        }
    });
}

#[test]
fn a_drain_without_a_stream_ends_and_accounts_for_each_record() {
    everywhere(async |transport| {
        let (producer, at) = producer(transport, SHORT);
        let consumer = consumer(transport, &at);
        drop(consumer.published(&orders()).bounded(10, usize::MAX));
        let accepted = fill_until_refused(&producer).await;
        let drained = consumer.drain(LONG).await;
        assert_eq!(drained.queued as u64 + drained.discarded, accepted, "{drained:?}");
        assert_eq!(drained.is_incomplete, drained.discarded > 0);
    });
}

#[test]
fn a_middle_stage_forwards_all_that_it_has_taken_before_it_drains() {
    everywhere(async |transport| {
        let ((source, from), (stage, at)) = (producer(Transport::Direct, ROOMY), producer(transport, SHORT));
        let subscriber = Subscriber::new(orders()).backpressure().filter(b"").publisher(from);
        stage.with(|engine| engine.subscribe(subscriber)).unwrap();
        let (sink, mut input, own) = (consumer(transport, &at), stage.published(&orders()), stage.clone());
        let forwarding = tokio::spawn(async move {
            while let Some(record) = input.recv().await {
                own.publish_wait(&orders(), b"t", &record.parts.slices(), LONG).await.unwrap();
            }
        });
        let mut output = sink.published(&orders()).bounded(1, 1);
        for number in 0..150_u8 {
            source.publish_wait(&orders(), b"t", &[&vec![number; 100_000]], LONG).await.unwrap();
        }
        let leave = async {
            assert_eq!(stage.drain_registration(&Registration::Subscriber(orders()), LONG).await, Ok(true));
            forwarding.await.unwrap();
            assert!(!stage.drain(LONG).await.is_incomplete);
        };
        let read_late = async {
            // A drain of the whole engine would stop publishing in this time.
            tokio::time::sleep(Duration::from_millis(600)).await;
            for number in 0..150 {
                assert_eq!(output.recv().await.unwrap().parts[0][0], number);
            }
        };
        tokio::join!(leave, read_late);
        assert_eq!(
            source.publish_wait(&orders(), b"t", &[], Duration::ZERO).await,
            Err(SendError::WouldBlock)
        );
    });
}

#[tokio::test]
async fn the_drain_of_a_subscriber_is_incomplete_while_a_record_waits_in_its_stream() {
    let (source, at) = producer(Transport::Direct, ROOMY);
    let (sink, end) = (consumer(Transport::Direct, &at), Registration::Subscriber(orders()));
    let mut records = sink.published(&orders());
    source.publish_wait(&orders(), b"t", &[b"last"], LONG).await.unwrap();
    assert_eq!(sink.drain_registration(&end, Duration::from_secs(1)).await, Ok(false));
    assert!(records.recv().await.is_some() && records.recv().await.is_none());
}
