//! Shows what the caps of the rotation are for, by removing them. The floods run twice.
//! The first engine has its caps. The second engine reads each socket until it is empty, and only then looks at
//! the next.
//!
//! The last tests are about a stop, and about the cost of a new list of peers.

use std::net::TcpListener;
use std::time::{Duration, Instant};

use wakeful_testkit::crowding::{Crowded, Heard, starvation, three_floods, unfairness};
use wakeful_testkit::{CHANNEL, clock};

use super::with_test_clock;
use crate::clock::TestClock;
use crate::{
    ChannelName, Client, Endpoint, Engine, EngineBuilder, Event, Inbox, Outbox, Rid, Subscriber, Transport,
};

/// The clock of the test kit. The kit itself knows only the trait of another build of this crate.
#[derive(Debug)]
struct KitClock;

impl TestClock for KitClock {
    fn now(&self) -> Instant {
        clock::now()
    }

    fn before_sleep(&self, time_max: Duration) {
        clock::spend(time_max);
    }
}

impl Crowded for Engine {
    fn listen_to(&mut self, publishers: &[&str]) {
        let all = publishers.iter().map(|publisher| publisher.parse().unwrap());
        let subscriber = Subscriber::new(ChannelName::new("flood").unwrap()).filter(b"");
        self.subscribe(all.fold(subscriber, Subscriber::publisher)).unwrap();
    }

    fn dial(&mut self, server: &str) {
        let client = Client::new(ChannelName::new(CHANNEL).unwrap(), Rid::new("host").unwrap());
        self.connect(client.server(server.parse().unwrap())).unwrap();
    }

    fn step(&mut self, mut host: impl FnMut(Heard)) {
        let _ = self.turn(&mut |event: Event<'_>, _: &mut Outbox<'_>| {
            host(match event {
                Event::PublisherReady { .. } | Event::Ready { .. } => Heard::Ready,
                Event::PublisherLost { .. } | Event::Lost { .. } => Heard::Lost,
                Event::Published { parts, .. } => Heard::Flooder(parts.get(0).unwrap()[0]),
                _ => Heard::Other,
            });
        });
    }
}

/// Returns an engine whose turn has time for the shares of only two of the three flooders. So each
/// turn begins with another flooder.
fn capped() -> Engine {
    let builder = EngineBuilder::new().transport(Transport::Libzmq).deferred_flush(false).seed(7);
    let builder =
        builder.share_time_max(Duration::from_micros(500)).receiving_time_max(Duration::from_millis(1));
    with_test_clock(builder, &KitClock).build().unwrap()
}

fn uncapped() -> Engine {
    let mut engine = capped();
    engine.core.rotation.lift_caps();
    engine.core.config.receiving_time_max = Some(Duration::from_secs(3_600));
    engine
}

#[test]
fn without_caps_the_engine_serves_only_the_flooder_registered_first() {
    assert_eq!(unfairness(&three_floods(capped())), None);
    assert_ne!(unfairness(&three_floods(uncapped())), None);
}

#[test]
fn without_caps_a_flood_delays_the_answers_to_a_quiet_peer() {
    assert_eq!(starvation(capped()), None);
    assert_ne!(starvation(uncapped()), None);
}

/// Returns how often the table is walked when `count` publishers replace `count` others.
fn walks_to_replace(count: usize) -> usize {
    // The system accepts all connections, and nobody answers. So they stay open during the test.
    let listener = TcpListener::bind("0.0.0.0:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let endpoints = |net: usize| -> Vec<Endpoint> {
        (1..=count).map(|host| format!("tcp://127.0.{net}.{host}:{port}").parse().unwrap()).collect()
    };
    let ticks = ChannelName::new("ticks").unwrap();
    let mut engine = EngineBuilder::new().transport(Transport::Libzmq).build().unwrap();
    let subscriber =
        endpoints(1).into_iter().fold(Subscriber::new(ticks.clone()).filters_later(), Subscriber::publisher);
    engine.subscribe(subscriber).unwrap();
    while engine.core.table.len() < count {
        let _ = engine.turn(&mut Inbox::default());
    }
    let before = engine.core.table.walks.get();
    engine.set_publisher_endpoints(&ticks, &endpoints(2)).unwrap();
    assert_eq!(engine.core.table.intents().count(), 2 * count, "no old socket is closed yet");
    engine.core.table.walks.get() - before
}

/// A walk takes `count` steps.
#[test]
fn a_new_list_of_peers_takes_no_walk_over_the_table_for_each_peer() {
    assert_eq!(walks_to_replace(10), walks_to_replace(40));
}
