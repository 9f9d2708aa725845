//! Follows names with a resolver that the test controls. No query leaves the machine.
#![allow(clippy::disallowed_methods, reason = "a test on real sockets bounds its waits in real time")]

use std::collections::HashMap;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use wakeful::{
    BindEndpoint, ChannelName, Client, Endpoint, Engine, EngineBuilder, Event, Lanes, MeshName, MeshNode,
    PublicKey, Publisher, Server, Subscriber, host_fn,
};
use wakeful_dns::{Follower, Name, Names, ParseError};

const PATIENCE: Duration = Duration::from_secs(60);
const ONE: &str = "tcp://one:1";
const TWO: &str = "tcp://two:1";

/// The answer for each name, and the number of look-ups of [`ONE`].
#[derive(Clone, Default)]
struct Zone(Arc<Mutex<(Answers, usize)>>);

type Answers = HashMap<String, Vec<Endpoint>>;

impl Zone {
    fn set(&self, name: &str, endpoints: &[&Endpoint]) {
        self.0.lock().unwrap().0.insert(name.into(), endpoints.iter().copied().cloned().collect());
    }

    fn look_ups(&self) -> usize {
        self.0.lock().unwrap().1
    }

    fn names(&self, texts: &[&str]) -> Names {
        let zone = self.clone();
        Names::new(texts.iter().map(|text| text.parse().unwrap())).interval(Duration::ZERO).resolver(
            move |name| {
                let (answers, count) = &mut *zone.0.lock().unwrap();
                *count += usize::from(name == ONE);
                let answer = answers.entry(name.into()).or_default();
                answer.reverse();
                Ok(answer.clone())
            },
        )
    }
}

fn orders() -> ChannelName {
    "orders".parse().unwrap()
}

fn engine() -> Engine {
    EngineBuilder::new().build().unwrap()
}

fn any() -> BindEndpoint {
    "tcp://127.0.0.1:0".parse().unwrap()
}

fn at(port: u16) -> Endpoint {
    format!("tcp://127.0.25.1:{port}").parse().unwrap()
}

fn servers<const N: usize>(rids: [&str; N]) -> (Vec<Engine>, [Endpoint; N]) {
    let mut engines = Vec::new();
    let endpoints = rids.map(|rid| {
        let mut engine = engine();
        let bound = engine.serve(Server::new(orders(), rid.parse().unwrap(), any())).unwrap();
        engines.push(engine);
        Endpoint::try_from(&bound).unwrap()
    });
    (engines, endpoints)
}

struct Host {
    engine: Engine,
    follower: Follower,
    seen: Vec<String>,
}

impl Host {
    fn client(names: Names) -> Self {
        let mut engine = engine();
        engine.connect(Client::new(orders(), "trader".parse().unwrap()).servers_later()).unwrap();
        Self { follower: Follower::client(&engine, orders(), names).unwrap(), engine, seen: Vec::new() }
    }

    fn turn(&mut self) {
        self.seen.extend(self.follower.apply(&mut self.engine).iter().map(|notice| notice.name().into()));
        let mut host = host_fn(|event, _| match event {
            Event::Ready { peer } => self.seen.push(format!("ready {}", peer.rid())),
            Event::Lost { peer, reason } => self.seen.push(format!("lost {} {reason:?}", peer.rid())),
            _ => {}
        });
        self.engine.turn(&mut host).polled().unwrap();
    }

    #[track_caller]
    fn until(&mut self, others: &mut [Engine], is_done: impl Fn(&Self) -> bool) {
        let end = Instant::now() + PATIENCE;
        while !is_done(self) {
            assert!(Instant::now() < end, "{:?}", self.seen);
            self.engine.wait(Some(Duration::from_millis(2))).unwrap();
            self.turn();
            for other in &mut *others {
                other.turn(&mut host_fn(|_, _| {})).polled().unwrap();
            }
        }
    }

    fn count(&self, what: &str) -> usize {
        self.seen.iter().filter(|seen| *seen == what).count()
    }

    fn dials(&self) -> Vec<Endpoint> {
        self.engine.snapshot().intents.into_iter().map(|intent| intent.endpoint).collect()
    }
}

#[test]
fn a_client_follows_a_name_that_appears_grows_fails_and_shrinks() {
    let (zone, (mut servers, [a, b])) = (Zone::default(), servers(["a", "b"]));
    let mut host = Host::client(zone.names(&[ONE]));
    let steps: [(&[&Endpoint], &[&str]); 5] = [
        (&[], &["unresolved"]),
        (&[&a], &["resolved", "ready a"]),
        (&[&a, &b], &["resolved", "ready b"]),
        (&[], &["unresolved"]),
        (&[&b], &["resolved", "lost a Retired"]),
    ];
    for (answer, expected) in steps {
        zone.set(ONE, answer);
        // The same answer in another order is no news, and neither is the same failure.
        let enough = zone.look_ups() + 5;
        host.until(&mut servers, |host| host.seen.len() >= expected.len() && zone.look_ups() >= enough);
        assert_eq!(std::mem::take(&mut host.seen), expected);
    }
}

#[test]
fn a_sticky_name_dials_each_new_address_and_keeps_an_old_one_while_its_peer_serves() {
    let ends: [fn(&mut Vec<Engine>); 3] =
        [|all| all[0].drain(None).unwrap(), |all| all[0].prepare().unwrap(), |all| drop(all.remove(0))];
    for end in ends {
        let (zone, (mut servers, [a, b, c])) = (Zone::default(), servers(["a", "b", "c"]));
        // The trouble of another name does not count.
        zone.set(TWO, &[&at(1)]);
        let mut host = Host::client(zone.names(&[ONE, TWO]).sticky());
        for (answer, ready) in [(&a, "ready a"), (&b, "ready b"), (&c, "ready c")] {
            zone.set(ONE, &[answer]);
            host.until(&mut servers, |host| host.count(ready) == 1 && host.dials().contains(&at(1)));
        }
        host.seen.clear();
        for part in [[&c, &a], [&b, &c], [&c, &c]] {
            zone.set(ONE, &part);
            let enough = zone.look_ups() + 20;
            host.until(&mut servers, |_| zone.look_ups() >= enough);
        }
        assert_eq!(host.seen, [""; 0]);
        end(&mut servers);
        host.until(&mut servers, |host| !host.dials().contains(&a));
        assert!(host.dials().contains(&b) && host.dials().contains(&c));
    }
}

#[test]
fn a_sticky_name_is_looked_up_at_once_when_its_last_peer_drains() {
    let (zone, (mut servers, [a, b])) = (Zone::default(), servers(["a", "b"]));
    zone.set(ONE, &[&a]);
    let mut host = Host::client(zone.names(&[ONE]).interval(PATIENCE * 2).sticky());
    host.until(&mut servers, |host| host.count("ready a") == 1);
    zone.set(ONE, &[&b]);
    // A server that drains keeps its place while it has a message to handle.
    servers[0].set_pressure(wakeful::Pressure::Paused);
    host.engine.send(&orders(), &[b"open"]).unwrap();
    servers[0].drain(None).unwrap();
    host.until(&mut servers, |host| host.count("ready b") == 1);
    assert_eq!((host.dials(), zone.look_ups()), (vec![a, b], 2));
}

#[test]
fn ipv6_is_dialled_only_while_ipv4_does_not_connect() {
    let publisher = |at: &str| {
        let mut engine = engine();
        let bound = engine.bind_publisher(Publisher::new(orders(), at.parse().unwrap())).unwrap();
        (engine, Endpoint::try_from(&bound).unwrap())
    };
    let ((four, at_four), (six, at_six)) = (publisher("tcp://127.0.25.2:0"), publisher("tcp://[::1]:0"));
    let (zone, mut engine, mut others) = (Zone::default(), engine(), vec![six, four]);
    zone.set(ONE, &[&at_four, &at_six]);
    engine.subscribe(Subscriber::new(orders()).filter(b"")).unwrap();
    // No second look-up comes, and none is needed.
    let names = zone.names(&[ONE]).interval(PATIENCE * 2).one_family();
    let mut host =
        Host { follower: Follower::subscriber(&engine, orders(), names).unwrap(), engine, seen: Vec::new() };
    host.until(&mut others, |host| {
        assert!(!host.dials().contains(&at_six));
        host.engine.intents().any(|intent| intent.is_connected)
    });
    others.pop();
    host.until(&mut others, |host| host.engine.intents().any(|it| it.is_connected && it.endpoint == at_six));
    others.push(publisher(at_four.as_str()).0);
    host.until(&mut others, |host| host.dials() == [at_four.clone()]);
}

#[test]
fn a_name_that_is_also_in_the_next_list_keeps_its_answer() {
    let (zone, (mut servers, [a, b, c])) = (Zone::default(), servers(["a", "b", "c"]));
    zone.set(ONE, &[&a]);
    zone.set(TWO, &[&b]);
    let mut host = Host::client(zone.names(&[ONE, TWO]));
    host.until(&mut servers, |host| host.count("ready a") + host.count("ready b") == 2);
    // The name server is down when the list changes.
    host.follower.set_names(Zone::default().names(&[ONE, c.as_str()])).unwrap();
    host.until(&mut servers, |host| host.count("ready c") + host.count("lost b Retired") == 2);
    assert_eq!(host.dials(), [a, c]);
}

#[test]
fn only_a_change_ends_the_wait() {
    let zone = Zone::default();
    let mut host = Host::client(zone.names(&[ONE]));
    host.until(&mut [], |host| host.count("unresolved") == 1 && zone.look_ups() > 1);
    host.engine.wait(Some(Duration::ZERO)).unwrap();
    let (begun, quiet) = (Instant::now(), Duration::from_millis(100));
    host.engine.wait(Some(quiet)).unwrap();
    assert!(begun.elapsed() >= quiet);
    zone.set(ONE, &[&at(1)]);
    host.engine.wait(Some(PATIENCE)).unwrap();
    host.turn();
    assert!(begun.elapsed() < PATIENCE);
    assert_eq!(host.dials(), [at(1)]);
}

#[test]
fn a_look_up_that_hangs_or_panics_holds_neither_another_name_nor_the_drop() {
    let (_never, hang) = mpsc::channel::<()>();
    let hang = Mutex::new(hang);
    let names = Names::new([ONE, TWO, "tcp://three:1"].map(|text| text.parse().unwrap()));
    let mut host = Host::client(names.resolver(move |name| match name {
        ONE => Ok(hang.lock().unwrap().iter().map(|()| at(1)).collect()),
        TWO => panic!("planted"),
        _ => Ok(vec![at(3)]),
    }));
    host.until(&mut [], |host| host.dials() == [at(3)] && host.count("unresolved") == 1);
    drop(host);
}

#[test]
fn more_names_than_threads_are_all_followed_until_the_drop() {
    let (zone, texts): (_, Vec<_>) =
        (Zone::default(), (1..=40).map(|port| format!("tcp://one:{port}")).collect());
    (1..).zip(&texts).for_each(|(port, text)| zone.set(text, &[&at(port)]));
    let mut host = Host::client(zone.names(&texts.iter().map(String::as_str).collect::<Vec<_>>()));
    host.until(&mut [], |host| host.dials().len() == 40);
    host.follower = Follower::client(&host.engine, orders(), Names::new([])).unwrap();
    host.until(&mut [], |_| Arc::strong_count(&zone.0) == 1);
    assert_eq!(host.dials().len(), 40);
}

#[test]
fn a_refusal_is_told_once_and_a_later_registration_gets_the_endpoints() {
    let (zone, engine) = (Zone::default(), engine());
    zone.set(ONE, &[&at(1)]);
    let follower = Follower::subscriber(&engine, orders(), zone.names(&[ONE])).unwrap();
    let mut host = Host { engine, follower, seen: Vec::new() };
    host.until(&mut [], |host| host.count("refused") > 0 && zone.look_ups() > 5);
    host.engine.subscribe(Subscriber::new(orders()).filter(b"")).unwrap();
    host.until(&mut [], |host| host.dials() == [at(1)]);
    assert_eq!(host.seen, ["resolved", "refused"]);
}

#[test]
fn mesh_nodes_find_each_other_by_one_name_that_has_their_own_addresses_too() {
    let (zone, lobby) = (Zone::default(), MeshName::new("lobby").unwrap());
    let [(mut a, at_a), (mut b, at_b)] = ["a", "b"].map(|rid| {
        let (mut engine, node) = (engine(), MeshNode::new(lobby.clone(), rid.parse().unwrap()));
        let bound =
            engine.join(node.listen(Lanes { application: any(), completion: any() })).unwrap().unwrap();
        let follower = Follower::mesh(&engine, lobby.clone(), zone.names(&[ONE])).unwrap();
        (Host { engine, follower, seen: Vec::new() }, Endpoint::try_from(&bound.application).unwrap())
    });
    zone.set(ONE, &[&at_a, &at_b]);
    let end = Instant::now() + PATIENCE;
    while a.count("ready b") == 0 || b.count("ready a") == 0 {
        assert!(Instant::now() < end, "{:?} {:?}", a.seen, b.seen);
        a.engine.wait(Some(Duration::from_millis(2))).unwrap();
        a.turn();
        b.turn();
    }
    assert_eq!(a.count("ready a") + b.count("ready b"), 0);
}

#[test]
fn each_name_keeps_its_last_answer_and_an_endpoint_is_listed_once() {
    let zone = Zone::default();
    let mut names = zone.names(&[ONE, TWO, at(9).as_str()]);
    let steps: [(&[&Endpoint], &[&Endpoint], &[u16]); 5] = [
        (&[&at(1)], &[], &[9, 1]),
        (&[&at(1)], &[&at(2)], &[9, 1, 2]),
        (&[&at(1)], &[], &[9, 1, 2]),
        (&[], &[&at(3)], &[9, 1, 3]),
        (&[&at(9), &at(3)], &[&at(3)], &[9, 3]),
    ];
    for (one, two, expected) in steps {
        zone.set(ONE, one);
        zone.set(TWO, two);
        assert!(!names.look_up().is_empty());
        assert_eq!(names.endpoints(), expected.iter().copied().map(at).collect::<Vec<_>>());
    }
}

#[test]
fn the_systems_resolver_gives_each_endpoint_the_key_of_its_name() {
    let key = PublicKey::from_bytes([7; 32]);
    let mut names = Names::new([format!("tcp://localhost:5555#{key}").parse().unwrap()]);
    assert_eq!(names.look_up()[0].name(), "resolved");
    assert!(names.endpoints().contains(&"tcp://127.0.0.1:5555".parse::<Endpoint>().unwrap().with_key(key)));
    assert!(matches!("tcp://localhost".parse::<Name>(), Err(ParseError::Endpoint(_))));
    assert!(matches!("tcp://localhost:1#short".parse::<Name>(), Err(ParseError::Key(_))));
}
