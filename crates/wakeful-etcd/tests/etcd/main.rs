//! Tests discovery against a real etcd. Its leases run in real time.
#![allow(clippy::disallowed_methods, reason = "etcd has its own clock")]

mod access;
mod goaway;
mod members;
mod restore;
mod server;

use std::time::Instant;

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use wakeful::{
    ChannelName, Client, Endpoint, Engine, EngineBuilder, Event, Generation, Lanes, MeshName, MeshNode,
    NodeDescriptor, ObjectRole, SecurityId, Server, ServerDescriptor, Target, Weight, host_fn,
};
use wakeful_etcd::{Discovery, Options};
use wakeful_testkit::{ms, s};

use server::Etcd;

const LEASE_S: u64 = 8;

fn options(url: &str) -> Options {
    url.parse::<Options>().unwrap().lease_time(s(LEASE_S))
}

/// With this lease no entry goes by itself, and a busy machine causes no time-out.
fn patient(options: Options) -> Options {
    options.lease_time(s(600))
}

fn orders() -> ChannelName {
    "orders".parse().unwrap()
}

fn lobby() -> MeshName {
    "lobby".parse().unwrap()
}

fn any_port() -> wakeful::BindEndpoint {
    "tcp://127.0.0.1:0".parse().unwrap()
}

struct Host {
    engine: Engine,
    discovery: Discovery,
    notices: Vec<String>,
    received: Vec<u64>,
    ready: usize,
    lost: usize,
    failed: usize,
    has_stopped: bool,
}

impl Host {
    fn new(register: impl FnOnce(&mut Engine) -> std::io::Result<Discovery>) -> Self {
        let mut engine = EngineBuilder::new().snapshot_entries_max(1_000).build().unwrap();
        let discovery = register(&mut engine).unwrap();
        Self {
            engine,
            discovery,
            notices: vec![],
            received: vec![],
            ready: 0,
            lost: 0,
            failed: 0,
            has_stopped: false,
        }
    }

    fn node(etcd: &Etcd, number: usize, generation: u64) -> Self {
        let (rid, generation) = (format!("node-{number}"), Generation::new(generation).unwrap());
        let weight = Weight::new(100).unwrap();
        Self::new(|engine| {
            let node =
                MeshNode::new(lobby(), rid.parse().unwrap()).generation(generation).serve(orders(), weight);
            let bound = engine.join(node.listen(Lanes { application: any_port(), completion: any_port() }));
            let own = NodeDescriptor {
                rid: rid.parse().unwrap(),
                generation,
                security: SecurityId::default(),
                role: ObjectRole::None,
                serves: vec![(orders(), weight)],
                endpoint: Endpoint::try_from(&bound.unwrap().unwrap().application).ok(),
            };
            Discovery::mesh(&options(&etcd.url()), lobby(), &own)
        })
    }

    fn server(etcd: &Etcd, rid: &str, generation: u64) -> Self {
        Self::server_with(&options(&etcd.url()), rid, generation)
    }

    fn server_with(options: &Options, rid: &str, generation: u64) -> Self {
        let generation = Generation::new(generation).unwrap();
        Self::new(|engine| {
            let bound =
                engine.serve(Server::new(orders(), rid.parse().unwrap(), any_port()).generation(generation));
            let endpoint = Endpoint::try_from(&bound.unwrap()).unwrap();
            let own = ServerDescriptor {
                endpoint,
                rid: rid.parse().unwrap(),
                generation,
                security: SecurityId::default(),
            };
            Discovery::server(options, orders(), &own)
        })
    }

    fn client(url: &str) -> Self {
        Self::client_with(&options(url))
    }

    fn client_with(options: &Options) -> Self {
        Self::client_named(options, "trader")
    }

    fn client_named(options: &Options, rid: &str) -> Self {
        Self::new(|engine| {
            engine.connect(Client::new(orders(), rid.parse().unwrap()).described([])).unwrap();
            Discovery::client(options, orders())
        })
    }

    fn turn(&mut self) {
        let mut host = host_fn(|event, _| match event {
            Event::Ready { .. } => self.ready += 1,
            Event::Lost { .. } => self.lost += 1,
            Event::Failed { .. } => self.failed += 1,
            Event::Stopped { .. } => self.has_stopped = true,
            Event::Message { parts, .. } => {
                self.received.extend(parts.iter().map(|part| u64::from_be_bytes(part.try_into().unwrap())));
            }
            _ => {}
        });
        self.engine.turn(&mut host).polled().unwrap();
        self.notices.extend(self.discovery.apply(&mut self.engine).iter().map(ToString::to_string));
    }

    fn told(&self, words: &str) -> usize {
        self.notices.iter().filter(|notice| notice.contains(words)).count()
    }

    fn is_degraded(&self) -> bool {
        self.engine.snapshot().registries[0].unavailable_for.is_some()
    }

    fn intents(&self) -> usize {
        self.engine.snapshot().intents.len()
    }

    fn generations(&self) -> Vec<u64> {
        self.engine.snapshot().connections.iter().map(|it| it.peer.generation().get()).collect()
    }
}

#[track_caller]
fn until(hosts: &mut [Host], mut is_done: impl FnMut(&mut [Host]) -> bool) {
    let end = Instant::now() + s(60);
    while !is_done(hosts) {
        let seen = hosts.iter().map(|host| (host.ready, host.lost, &host.notices));
        assert!(Instant::now() < end, "{:?}", seen.collect::<Vec<_>>());
        hosts.iter_mut().for_each(Host::turn);
        std::thread::sleep(ms(5));
    }
}

fn pass(hosts: &mut [Host], seconds: u64) {
    let end = Instant::now() + s(seconds);
    until(hosts, |_| Instant::now() >= end);
}

fn mesh(etcd: &Etcd, count: usize) -> Vec<Host> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let mut hosts: Vec<_> = (0..count).map(|number| Host::node(etcd, number, 1)).collect();
    until(&mut hosts, |hosts| hosts.iter().all(|host| host.ready == count - 1));
    hosts
}

/// Checks that a mesh outlives an outage, and finds a new node after it.
fn outage(count: usize, seconds: u64, begin: fn(&mut Etcd), end: fn(&mut Etcd)) {
    let mut etcd = Etcd::new();
    let mut hosts = mesh(&etcd, count);
    begin(&mut etcd);
    pass(&mut hosts, seconds);
    until(&mut hosts, |hosts| hosts.iter().all(Host::is_degraded));
    end(&mut etcd);
    hosts.push(Host::node(&etcd, count, 1));
    until(&mut hosts, |hosts| hosts.iter().all(|host| host.ready >= count) && !hosts[0].is_degraded());
    pass(&mut hosts, LEASE_S + 3);
    assert_eq!(hosts.iter().map(|host| host.lost).sum::<usize>(), 0);
}

#[test]
#[ignore = "needs etcd"]
fn a_mesh_of_twenty_nodes_loses_no_connection_while_etcd_is_away_for_30_s() {
    outage(20, 30, Etcd::kill, Etcd::start);
}

#[test]
#[ignore = "needs etcd"]
fn no_connection_is_lost_if_etcd_hangs_until_all_leases_have_expired() {
    outage(4, LEASE_S + 3, |etcd| etcd.signal(Signal::STOP), |etcd| etcd.signal(Signal::CONT));
}

#[test]
#[ignore = "needs etcd"]
fn no_connection_is_lost_if_etcd_returns_without_its_data() {
    outage(4, 1, Etcd::kill, |etcd| {
        etcd.lose_data();
        etcd.start();
    });
}

#[test]
#[ignore = "needs etcd"]
fn a_node_among_twenty_is_replaced_under_load_and_each_message_arrives_once() {
    const REPLACED: usize = 13;
    let etcd = Etcd::new();
    let mut hosts = mesh(&etcd, 20);
    let mut sent = 0_u64;
    let mut under_load = |hosts: &mut [Host], is_done: fn(&Host) -> bool| {
        until(hosts, |hosts| {
            for sender in (0..100).map(|it| it % 20).filter(|it| *it != REPLACED) {
                hosts[sender]
                    .engine
                    .send(Target::MeshChannel(&lobby(), &orders()), &[&sent.to_be_bytes()])
                    .unwrap();
                sent += 1;
            }
            is_done(&hosts[REPLACED])
        });
    };
    under_load(&mut hosts, |old| old.received.len() > 200);
    hosts[REPLACED].engine.drain(Instant::now() + s(50)).unwrap();
    under_load(&mut hosts, |old| old.has_stopped);
    let mut received = hosts.remove(REPLACED).received;
    hosts.insert(REPLACED, Host::node(&etcd, REPLACED, 2));
    under_load(&mut hosts, |new| new.ready >= 19 && new.received.len() > 200);
    until(&mut hosts, |hosts| {
        received.extend(hosts.iter_mut().flat_map(|host| host.received.drain(..)));
        received.len() as u64 >= sent
    });
    received.sort_unstable();
    assert!(received.into_iter().eq(0..sent));
}

#[test]
#[ignore = "needs etcd"]
fn bad_entries_are_reported_once_and_the_good_one_is_used() {
    let etcd = Etcd::new();
    let at = format!(r#""generation": 1, "endpoint": "tcp://{}""#, etcd.address);
    let bad = [
        ("a", "{", "no JSON"),
        ("b", r#"{"generation": 0}"#, "zero"),
        ("c", r#"{"generation": 1}"#, "orders/c is skipped: the field `endpoint`"),
        ("d", &format!(r#"{{{at}, "key": "{}"}}"#, "1".repeat(40)), "CURVE"),
        ("e", r#"{"generation": 1, "endpoint": "ws://127.0.0.1:1"}"#, "orders/e is skipped"),
        ("trader", &format!("{{{at}}}"), "RID of this host"),
    ];
    for (rid, value, _) in bad {
        etcd.ask(&["put", &format!("/wakeful/servers/orders/{rid}"), value]);
    }
    let mut hosts = vec![Host::client(&etcd.url()), Host::server(&etcd, "good/one", 1)];
    until(&mut hosts, |hosts| hosts[0].ready == 1);
    // This server comes with a later snapshot of all entries.
    hosts.push(Host::server(&etcd, "marker", 1));
    until(&mut hosts, |hosts| hosts[0].ready == 2);
    assert_eq!(bad.map(|(.., why)| hosts[0].told(why)), [1; 6], "{:?}", hosts[0].notices);
}

#[test]
#[ignore = "needs etcd"]
fn a_client_that_was_registered_for_endpoints_is_told_the_cure() {
    let etcd = Etcd::new();
    let mut hosts = [Host::new(|engine| {
        engine.connect(Client::new(orders(), "trader".parse().unwrap()).servers_later()).unwrap();
        Discovery::client(&options(&etcd.url()), orders())
    })];
    until(&mut hosts, |hosts| hosts[0].told("refused") == 1);
    assert_eq!(hosts[0].told("`described([])`"), 1);
}

#[test]
#[ignore = "needs etcd"]
fn changes_that_were_compacted_while_the_watch_was_lost_arrive() {
    let mut etcd = Etcd::new();
    let mut hosts = vec![Host::client(&etcd.url()), Host::server(&etcd, "old", 1)];
    until(&mut hosts, |hosts| hosts[0].ready == 1);
    // For a while, etcd runs where the client does not find it.
    let (known, hidden) = (etcd.address, Etcd::stopped().address);
    let move_to = |etcd: &mut Etcd, address| {
        etcd.kill();
        etcd.address = address;
        etcd.start();
    };
    move_to(&mut etcd, hidden);
    hosts[1] = Host::server(&etcd, "new", 2);
    until(&mut hosts, |hosts| hosts[1].told("is registered") == 1);
    let key = "/wakeful/servers/orders/new";
    let value = etcd.ask(&["get", key, "--print-value-only"]);
    // The new server loses etcd in the next move. This copy of its entry needs no lease.
    etcd.ask(&["put", "/wakeful/servers/orders/%6Eew", &value]);
    let deleted = etcd.ask(&["del", "/wakeful/servers/orders/old", "-w", "json"]);
    let deleted: serde_json::Value = serde_json::from_str(&deleted).unwrap();
    etcd.ask(&["compact", "--physical", &deleted["header"]["revision"].to_string()]);
    move_to(&mut etcd, known);
    until(&mut hosts, |hosts| hosts[0].generations() == [2] && hosts[0].intents() == 1);
}

#[test]
#[ignore = "needs etcd"]
fn an_entry_returns_after_its_lease_has_ended_and_goes_with_its_host() {
    let etcd = Etcd::new();
    let mut hosts = [Host::server(&etcd, "a", 1)];
    until(&mut hosts, |hosts| hosts[0].told("is registered") == 1);
    for lease in etcd.ask(&["lease", "list"]).lines().skip(1) {
        etcd.ask(&["lease", "revoke", lease]);
    }
    until(&mut hosts, |hosts| hosts[0].told("is registered") == 2);
    let keys = || etcd.ask(&["get", "--prefix", "/", "--keys-only"]);
    assert_eq!(keys().trim(), "/wakeful/servers/orders/a");
    drop(hosts);
    until(&mut [], |_| keys().is_empty());
}

#[test]
#[ignore = "needs etcd"]
fn the_newer_process_of_a_rid_keeps_the_entry_and_a_dead_member_is_passed_over() {
    let (etcd, dead) = (Etcd::new(), Etcd::stopped().url());
    let mut hosts = vec![Host::client(&format!("{dead},{}", etcd.address)), Host::server(&etcd, "a", 1)];
    until(&mut hosts, |hosts| hosts[0].generations() == [1]);
    hosts.push(Host::server(&etcd, "a", 2));
    until(&mut hosts, |hosts| hosts[0].generations() == [2] && hosts[1].told("another process") == 1);
    hosts.pop();
    until(&mut hosts, |hosts| hosts[0].generations() == [1]);
}
