//! A feed of market data, and a trader who joins late.
//!
//! * Each quote is a whole state, so the retained one is all that the trader needs.
//! * Trades are changes. The trader asks for a snapshot of the volume, and joins it to them by their sequence numbers. It asks
//!   only while the feed is ready, and starts afresh after a jump of the numbers or the loss of the feed.
//! * All payloads are structs of a fixed size, which `zerocopy` reads where they lie. They have no alignment, so their fields are
//!   `Unaligned`.
//!
//! `cargo run --example market_data`

use std::error::Error;
use std::ops::Range;
use std::time::Duration;

use wakeful::{
    BindEndpoint, ChannelName, Client, Completion, Endpoint, Engine, EngineBuilder, Event, Host, Outbox,
    Parts, Publisher, RequestId, Sequence, Server, Subscriber, host_fn,
};
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

const TRADES: &[u8] = b"trades/ACME";

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Quote {
    bid: U64,
    ask: U64,
}

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Trade {
    shares: U64,
}

/// The sum of all trades up to a sequence number.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Volume {
    run: U64,
    number: U64,
    shares: U64,
}

fn view<T: FromBytes + Immutable + KnownLayout + Unaligned>(parts: Parts<'_>) -> Option<&T> {
    T::ref_from_bytes(parts.get(0)?).ok()
}

struct Exchange {
    engine: Engine,
    feed: ChannelName,
    volume: u64,
}

impl Exchange {
    /// Binds the endpoints for the feed and the snapshots, and notes their actual ports.
    fn start([feed_at, snapshots_at]: &mut [BindEndpoint; 2]) -> Outcome<Self> {
        let (mut engine, feed) = (direct_engine()?, ChannelName::new("feed")?);
        *feed_at =
            engine.bind_publisher(Publisher::new(feed.clone(), feed_at.clone()).retain_latest(1 << 20))?;
        *snapshots_at =
            engine.serve(Server::new("snapshots".parse()?, "exchange".parse()?, snapshots_at.clone()))?;
        for (topic, bid) in [(b"quotes/ACME", 10_125), (b"quotes/BOLT", 870)] {
            engine.publish(&feed, topic, &[Quote { bid: bid.into(), ask: (bid + 5).into() }.as_bytes()])?;
        }
        Ok(Self { engine, feed, volume: 0 })
    }

    fn trade(&mut self, shares: u64) -> Outcome {
        self.engine.publish(&self.feed, TRADES, &[Trade { shares: shares.into() }.as_bytes()])?;
        self.volume += shares;
        Ok(())
    }

    fn turn(&mut self) -> Outcome {
        let mut host = host_fn(|event, outbox| {
            if let (Event::Request { token, .. }, Some(last)) =
                (event, outbox.last_sequence(&self.feed, TRADES))
            {
                let snapshot =
                    Volume { run: last.run.into(), number: last.number.into(), shares: self.volume.into() };
                // A trader without an answer asks again.
                let _ = outbox.reply(token, &[snapshot.as_bytes()]);
            }
        });
        self.engine.turn(&mut host).polled()?;
        Ok(())
    }
}

#[derive(Default)]
struct Trader {
    /// Trades from before the feed is ready never arrive, and cause no `Gap`. An earlier snapshot could lack them.
    is_feed_ready: bool,
    /// `None` while it needs a snapshot.
    volume: Option<Volume>,
    asked: Option<RequestId>,
    /// The trades that have come since it asked.
    early: Vec<(Sequence, u64)>,
}

impl Trader {
    /// Forgets the volume, and ignores a snapshot that is under way.
    fn reset(&mut self, is_feed_ready: bool) {
        *self = Self { is_feed_ready, ..Self::default() };
    }

    fn needs_snapshot(&self) -> bool {
        self.is_feed_ready && self.volume.is_none() && self.asked.is_none()
    }

    fn apply(&mut self, sequence: Sequence, shares: u64) {
        match &mut self.volume {
            None => self.early.extend(self.asked.map(|_| (sequence, shares))),
            // The exchange has restarted, or a trade is missing.
            Some(it) if sequence.run != it.run.get() || sequence.number > it.number.get() + 1 => {
                self.volume = None;
            }
            // The snapshot includes it.
            Some(it) if sequence.number <= it.number.get() => {}
            Some(it) => (it.number, it.shares) = (sequence.number.into(), it.shares + shares),
        }
    }
}

impl Host for Trader {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::Published { topic: TRADES, parts, sequence, .. } => {
                if let (Some(trade), Some(sequence)) = (view::<Trade>(parts), sequence) {
                    self.apply(sequence, trade.shares.get());
                }
            }
            Event::Published { topic, parts, .. } => {
                view::<Quote>(parts)
                    .inspect(|it| println!("{}: {} to {}", topic.escape_ascii(), it.bid, it.ask));
            }
            // A snapshot that is under way may lack the lost trades, too.
            Event::Gap { topic: TRADES, .. } | Event::PublisherReady { .. } => self.reset(true),
            // The exchange may restart, and no further trade may come to show its new run.
            Event::PublisherLost { .. } => self.reset(false),
            Event::Completed { request, outcome } if self.asked == Some(request) => {
                self.asked = None;
                if let Completion::Reply(parts) = outcome {
                    self.volume = view::<Volume>(parts)
                        .inspect(|it| println!("snapshot after trade {}", it.number))
                        .copied();
                }
                for (sequence, shares) in std::mem::take(&mut self.early) {
                    self.apply(sequence, shares);
                }
            }
            _ => {}
        }
    }
}

fn direct_engine() -> Outcome<Engine> {
    Ok(EngineBuilder::new().build()?)
}

fn main() -> Outcome {
    // Shows the engine's advice if the program makes a mistake. `RUST_LOG=info` shows more.
    env_logger::init_from_env(env_logger::Env::new().default_filter_or("wakeful::hint"));
    let mut endpoints = ["tcp://127.0.0.1:0".parse()?, "tcp://127.0.0.1:0".parse()?];
    let mut exchange = Exchange::start(&mut endpoints)?;
    (1..=100).try_for_each(|shares| exchange.trade(shares))?;

    let (mut engine, mut trader) = (direct_engine()?, Trader::default());
    let snapshots = ChannelName::new("snapshots")?;
    let subscriber = Subscriber::new("feed".parse()?).filter(b"");
    engine.subscribe(subscriber.publisher(Endpoint::try_from(&endpoints[0])?))?;
    engine.connect(
        Client::new(snapshots.clone(), wakeful::Rid::unique("trader")?)
            .server(Endpoint::try_from(&endpoints[1])?),
    )?;

    // Makes these trades, and turns both ends until they agree.
    let mut follow = |exchange: &mut Exchange, mut trades: Range<u64>| -> Outcome {
        for _ in 0..10_000 {
            trades.next().map(|shares| exchange.trade(shares)).transpose()?;
            exchange.turn()?;
            if trader.needs_snapshot() {
                trader.asked = engine.request(&snapshots, &[TRADES], Duration::from_secs(1)).ok();
            }
            engine.wait(Some(Duration::from_millis(1)))?;
            engine.turn(&mut trader).polled()?;
            if trades.is_empty() && trader.volume.is_some_and(|it| it.shares == exchange.volume) {
                println!("both have a volume of {}", exchange.volume);
                return Ok(());
            }
        }
        Err("the trader's volume is wrong".into())
    };
    follow(&mut exchange, 101..201)?;

    println!("the exchange restarts");
    drop(exchange);
    follow(&mut Exchange::start(&mut endpoints)?, 0..0)
}

#[test]
fn the_trader_follows_the_exchange_across_a_restart() -> Outcome {
    main()
}
