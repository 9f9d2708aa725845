//! Shows what the caps of the rotation are for, by removing them. The floods of CASES 14 and 20 run twice.
//! The first engine has its caps. The second engine reads each lane until it is empty, and only then looks at
//! the next.
//!
//! The last tests are about a stop, and about the cost of a new list of peers.

#[allow(clippy::disallowed_methods, reason = "a test on real sockets bounds its waits in real time")]
mod crowding;

use std::net::TcpListener;

use crowding::{config, one_flood, starvation, three_floods, unfairness};

use crate::{ChannelName, Config, Endpoint, Engine, Inbox, Subscriber};

fn capped() -> Engine {
    Engine::new(config()).unwrap()
}

fn uncapped() -> Engine {
    let mut engine = capped();
    engine.core.rotation.lift_caps();
    engine
}

#[test]
fn without_caps_the_engine_serves_only_the_flooder_registered_first() {
    assert_eq!(unfairness(&three_floods(capped())), None);
    assert_ne!(unfairness(&three_floods(uncapped())), None);
}

#[test]
fn without_caps_a_flood_delays_the_answers_to_a_quiet_peer() {
    assert_eq!(starvation(&mut one_flood(capped())), None);
    assert_ne!(starvation(&mut one_flood(uncapped())), None);
}

/// A turn leaves verdicts for the next turn if more than 256 are due.
#[test]
fn nothing_is_due_after_a_stop_although_verdicts_were_left() {
    let mut engine = capped();
    engine.core.verdicts_left = true;
    engine.stop(&mut crate::Inbox::default());
    assert_eq!(engine.next_due(), None);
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
    let mut engine = Engine::new(Config::default()).unwrap();
    let subscriber = endpoints(1).into_iter().fold(Subscriber::new(ticks.clone()), Subscriber::publisher);
    engine.subscribe(subscriber).unwrap();
    while engine.core.table.len() < count {
        let _ = engine.turn(&mut Inbox::default());
    }
    let before = engine.core.table.walks.get();
    engine.set_publisher_endpoints(&ticks, &endpoints(2)).unwrap();
    assert_eq!(engine.core.table.intents().count(), 2 * count, "no old socket is closed yet");
    engine.core.table.walks.get() - before
}

/// A walk takes `count` steps. So the whole call takes at most `count`² steps if the walks grow no faster than
/// the list.
#[test]
fn the_cost_of_a_new_list_of_peers_grows_with_the_square_of_its_length_at_most() {
    let [few, many] = [10, 40].map(walks_to_replace);
    assert!(many <= 4 * few, "{few} walks for 10 publishers, {many} for 40");
}
