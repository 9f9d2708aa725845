//! Publishes a burst to a subscriber without dropping any of it: `cargo run -p wakeful-tokio --example pub_sub`
//!
//! Both ends share this process only to keep the example short.

use std::error::Error;
use std::time::Duration;

use wakeful::{ChannelName, Endpoint, EngineBuilder, OwnedEvent, Publisher, Subscriber};
use wakeful_tokio::Handle;

const TICKS: u32 = 10_000;
const TIMEOUT: Duration = Duration::from_secs(10);

async fn publish(feed: Handle, prices: &ChannelName) -> Result<(), Box<dyn Error>> {
    // A subscriber gets only what is published after it has joined.
    let mut events = feed.events();
    while let Some(event) = events.recv().await {
        if let OwnedEvent::Subscribers { count: 1.., .. } = event {
            break;
        }
    }
    for tick in 1..=TICKS {
        for topic in [b"EURUSD", b"USDJPY"] {
            // `publish` would drop the record for a subscriber whose queue is full.
            feed.publish_wait(prices, topic, &[tick.to_string().as_bytes()], TIMEOUT).await?;
        }
    }
    feed.drain(TIMEOUT).await;
    Ok(())
}

async fn subscribe(reader: Handle, prices: &ChannelName) -> Result<(), Box<dyn Error>> {
    let mut records = reader.published(prices);
    let mut events = reader.events();
    let mut count = 0;
    loop {
        tokio::select! {
            // Records go first, so that none is left when the publisher's end is reported.
            biased;
            Some(record) = records.recv() => {
                count += 1;
                if count % 2_500 == 0 {
                    println!("{} {:?}", record.topic().escape_ascii(), record.parts);
                }
            }
            event = events.recv() => match event {
                Some(OwnedEvent::Gap { topic, missed, .. }) => println!("missed {missed} of {}", topic.escape_ascii()),
                Some(OwnedEvent::PublisherLost { .. }) | None => break,
                Some(_) => {}
            }
        }
    }
    println!("got {count} of {TICKS} records");
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful=info"));
    let prices = ChannelName::new("prices")?;

    let mut feed = EngineBuilder::new().build()?;
    let publisher = Publisher::new(prices.clone(), "tcp://127.0.0.1:0".parse()?);
    let bound = feed.bind_publisher(publisher.report_subscribers())?;

    let mut reader = EngineBuilder::new().build()?;
    let subscriber = Subscriber::new(prices.clone()).filter(b"EUR");
    reader.subscribe(subscriber.publisher(Endpoint::try_from(&bound)?))?;

    tokio::try_join!(
        publish(wakeful_tokio::spawn(feed)?, &prices),
        subscribe(wakeful_tokio::spawn(reader)?, &prices)
    )?;
    Ok(())
}
