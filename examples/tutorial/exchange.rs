//! The tutorial's server. It fills orders, publishes prices, and drains at Ctrl-C.
#![expect(clippy::disallowed_methods, reason = "an application has its own clock")]

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use wakeful::{ChannelName, EngineBuilder, Event, Host, Outbox, Publisher, Rid, Server};

#[derive(Default)]
struct Exchange {
    filled: u32,
    is_stopped: bool,
}

impl Host for Exchange {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Request { token, .. } => {
                std::thread::sleep(Duration::from_millis(10)); // stands for the real work
                self.filled += 1;
                if let Err(error) = outbox.reply(token, &[b"filled"]) {
                    println!("no reply: {error}");
                }
            }
            Event::Stopped { is_complete, .. } => {
                println!("closed after {} orders; drain complete: {is_complete}", self.filled);
                self.is_stopped = true;
            }
            _ => {}
        }
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("warn"));
    let ctrl_c = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(signal_hook::consts::SIGINT, Arc::clone(&ctrl_c))?;
    let mut engine = EngineBuilder::new().build()?;

    let orders = ChannelName::new("orders")?;
    let endpoint = std::env::var("ORDERS").unwrap_or("tcp://127.0.0.1:5555".into());
    engine.serve(Server::new(orders, Rid::new("exchange")?, endpoint.parse()?))?;

    let prices = ChannelName::new("prices")?;
    let endpoint = std::env::var("PRICES").unwrap_or("tcp://127.0.0.1:5556".into());
    let publisher = Publisher::new(prices.clone(), endpoint.parse()?).retain_latest(1 << 20);
    engine.bind_publisher(publisher)?;
    engine.publish(&prices, b"gold", &[b"2400"])?;
    println!("the exchange is open");

    let mut exchange = Exchange::default();
    let mut oil_price = 80;
    let mut next_price_at = Instant::now();
    while !ctrl_c.load(Ordering::Relaxed) {
        if Instant::now() >= next_price_at {
            engine.publish(&prices, b"oil", &[oil_price.to_string().as_bytes()])?;
            oil_price += 1;
            next_price_at = Instant::now() + Duration::from_secs(1);
        }
        engine.wait(Some(Duration::from_millis(10)))?;
        engine.turn(&mut exchange).polled()?;
    }

    engine.drain(Duration::from_secs(5))?;
    while !exchange.is_stopped {
        engine.wait(None)?;
        engine.turn(&mut exchange).polled()?;
    }
    Ok(())
}
