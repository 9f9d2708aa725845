//! The ways to choose one of many servers for a message.

use std::time::Instant;

use wakeful::{Balancing, ChannelName, Client, Endpoint, Engine, Event, Rid, Server, Target, Weight};
use wakeful_benchkit::engine::{PATIENCE, any_port, engine, rid};
use wakeful_benchkit::table::whole;

use crate::{RECORD, compare, nanos_each, settle};

/// The messages of a round, for each server.
const MESSAGES_EACH: usize = 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    RoundRobin,
    Keyed,
    Named,
    FewestPending,
    Weighted,
}

/// Servers of two channels: one with equal weights, and one with ten different ones.
struct Pool {
    servers: Vec<Engine>,
    rids: Vec<Rid>,
    /// A client of the first channel, one with `FewestPending`, and one of the second channel.
    clients: [(Engine, ChannelName); 3],
}

impl Pool {
    fn new(count: usize) -> Self {
        let [even, uneven] = ["even", "uneven"].map(|name| ChannelName::new(name).unwrap());
        let rids: Vec<_> = (0..count).map(|number| rid(&format!("server-{number}"))).collect();
        let mut servers: Vec<_> = rids.iter().map(|_| engine()).collect();
        let mut serve = |channel: &ChannelName, weights: u32| -> Vec<Endpoint> {
            let each = servers.iter_mut().zip(&rids).zip(0..).map(|((engine, rid), number)| {
                let weight = Weight::new(100 + 10 * (number % weights)).unwrap();
                let server = Server::new(channel.clone(), rid.clone(), any_port()).weight(weight);
                (&engine.serve(server).unwrap()).try_into().unwrap()
            });
            each.collect()
        };
        let (at_even, at_uneven) = (serve(&even, 1), serve(&uneven, 10));
        let clients = [
            ("plain", &even, &at_even, Balancing::RoundRobin),
            ("fewest", &even, &at_even, Balancing::FewestPending),
            ("weighted", &uneven, &at_uneven, Balancing::RoundRobin),
        ];
        let clients = clients.map(|(name, channel, endpoints, balancing)| {
            let (mut engine, client) =
                (engine(), Client::new(channel.clone(), rid(name)).balancing(balancing));
            engine.connect(endpoints.iter().cloned().fold(client, Client::server)).unwrap();
            (engine, channel.clone())
        });
        let (mut pool, mut ready, begin) = (Self { servers, rids, clients }, 0, Instant::now());
        while ready < 3 * count {
            ready += pool.turn_all().0;
            assert!(begin.elapsed() < PATIENCE, "only {ready} connections are ready in time");
        }
        pool
    }

    /// Returns how many servers have become ready, and how many messages have arrived.
    fn turn_all(&mut self) -> (usize, usize) {
        let (mut ready, mut messages) = (0, 0);
        for (client, _) in &mut self.clients {
            settle(client, |event, _| ready += usize::from(matches!(event, Event::Ready { .. })));
        }
        for server in &mut self.servers {
            settle(server, |event, _| messages += usize::from(matches!(event, Event::Message { .. })));
        }
        (ready, messages)
    }

    /// Times the calls of a round. Their writes follow later, and are the same for each way.
    fn measure(&mut self, way: Way) -> f64 {
        let count = MESSAGES_EACH * self.rids.len();
        let (client, channel) = match way {
            Way::RoundRobin | Way::Keyed | Way::Named => &mut self.clients[0],
            Way::FewestPending => &mut self.clients[1],
            Way::Weighted => &mut self.clients[2],
        };
        let nanos = nanos_each(count, || {
            for (number, rid) in self.rids.iter().cycle().take(count).enumerate() {
                let key = number.to_le_bytes();
                let to = match way {
                    Way::Keyed => Target::Keyed(channel, &key),
                    Way::Named => Target::Server(channel, rid),
                    _ => Target::Channel(channel),
                };
                client.send(to, &[RECORD]).unwrap();
            }
        });
        let (mut arrived, begin) = (0, Instant::now());
        while arrived < count {
            arrived += self.turn_all().1;
            assert!(begin.elapsed() < PATIENCE, "only {arrived} of {count} messages came in time");
        }
        nanos
    }
}

pub fn print(some: usize, many: usize) {
    let all = [
        (Way::Keyed, "a key"),
        (Way::FewestPending, "`FewestPending`"),
        (Way::Weighted, "unequal weights"),
        (Way::Named, "`Target::Server`"),
    ];
    for (count, ways) in [(some, &all[..1]), (many, &all[..])] {
        let mut pool = Pool::new(count);
        for &(way, name) in ways {
            let label = format!("`send` to one of {} servers: {name}; round robin", whole(count));
            compare(&label, |is_first| pool.measure(if is_first { way } else { Way::RoundRobin }));
        }
    }
}
