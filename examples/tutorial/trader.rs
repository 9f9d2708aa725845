//! The tutorial's client. It sends orders at a steady rate, or watches the prices.
#![expect(clippy::disallowed_methods, reason = "an application has its own clock")]

use std::error::Error;
use std::time::{Duration, Instant};

use wakeful::{
    ChannelName, Client, Completion, DeclineReason, Endpoint, Engine, EngineBuilder, Event, Host, Outbox,
    Rid, SendError, Subscriber, host_fn,
};

#[derive(Debug, Default)]
struct Orders {
    unsent: u32,
    filled: u32,
    declined: u32,
    unanswered: u32,
}

impl Host for Orders {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::Failed { endpoint, failure, .. } => println!("cannot connect to {endpoint}: {failure}"),
            Event::Ready { peer } => println!("{} is ready", peer.rid()),
            Event::Missed { peer, .. } => println!("{} has missed a heartbeat", peer.rid()),
            Event::Lost { peer, reason } => println!("{} is lost: {reason}", peer.rid()),
            Event::Completed { outcome, .. } => match outcome {
                Completion::Reply(_) => self.filled += 1,
                // The exchange has not handled this order, so it is safe to send again.
                Completion::Declined(DeclineReason::ShuttingDown) => self.unsent += 1,
                Completion::Declined(_) => self.declined += 1,
                _ => self.unanswered += 1,
            },
            _ => {}
        }
    }
}

fn endpoint(variable: &str, default: &str) -> Result<Endpoint, String> {
    let text = std::env::var(variable).unwrap_or(default.into());
    text.parse().map_err(|error| format!("{text}: {error}"))
}

fn trade(mut engine: Engine, count: u32, per_second: u32) -> Result<(), Box<dyn Error>> {
    let channel = ChannelName::new("orders")?;
    let endpoint = endpoint("ORDERS", "tcp://127.0.0.1:5555")?;
    let client = Client::new(channel.clone(), Rid::unique("trader")?).server(endpoint);
    engine.connect(client)?;

    let mut orders = Orders::default();
    let mut placed = 0;
    let start = Instant::now();
    let mut next_report_at = start + Duration::from_secs(3);
    while orders.filled + orders.declined + orders.unanswered < count {
        while placed < count && start.elapsed() * per_second >= Duration::from_secs(placed.into()) {
            placed += 1;
            orders.unsent += 1;
        }
        while orders.unsent > 0 {
            match engine.request(&channel, &[b"buy oil"], Duration::from_secs(1)) {
                Ok(_) => orders.unsent -= 1,
                // No exchange can take the order now. Nothing was sent, so keep it.
                Err(SendError::RouteNotConnected(_) | SendError::WouldBlock) => break,
                Err(error) => return Err(error.into()),
            }
        }
        engine.wait(Some(Duration::from_millis(5)))?;
        engine.turn(&mut orders).polled()?;
        if Instant::now() >= next_report_at {
            println!("{orders:?}");
            next_report_at += Duration::from_secs(3);
        }
    }
    println!("done: {orders:?}");
    Ok(())
}

fn watch(mut engine: Engine) -> Result<(), Box<dyn Error>> {
    let channel = ChannelName::new("prices")?;
    let endpoint = endpoint("PRICES", "tcp://127.0.0.1:5556")?;
    let subscriber = Subscriber::new(channel).publisher(endpoint);
    engine.subscribe(subscriber.filter(b"").report_caught_up())?;

    let mut printer = host_fn(|event, _| match event {
        Event::Published { topic, parts, .. } => {
            println!("{} {}", topic.escape_ascii(), parts[0].escape_ascii());
        }
        Event::CaughtUp { .. } => println!("caught up"),
        Event::Gap { topic, missed, .. } => println!("missed {missed} prices of {}", topic.escape_ascii()),
        Event::Failed { endpoint, failure, .. } => println!("cannot connect to {endpoint}: {failure}"),
        Event::PublisherLost { reason, .. } => println!("the feed is lost: {reason}"),
        _ => {}
    });
    loop {
        engine.wait(None)?;
        engine.turn(&mut printer).polled()?;
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("warn"));
    let engine = EngineBuilder::new().build()?;
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [count, per_second] => trade(engine, count.parse()?, per_second.parse()?),
        [word] if word == "watch" => watch(engine),
        _ => Err("usage: trader COUNT PER_SECOND, or trader watch".into()),
    }
}
