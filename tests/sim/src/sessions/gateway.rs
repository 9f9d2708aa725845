//! Plays one run of a gateway in overload, with the hosts of the torture run.

#[path = "../../../../benches/torture/gateway/roles.rs"]
mod roles;

use std::simulated;
use std::time::Duration;

use mio::tcp;
use wakeful::{Config, Engine, Transport, host_fn};

use super::enter;
use crate::budget::Budget;
use crate::network;
use crate::node::SECOND;
use crate::run::STEPS_MAX;
use crate::run::draws::{MICRO, below, between, one_in};
use roles::{BackEnd, Download, Gateway, Plan, Players, Role};

const ENDS_AT: u64 = 60 * SECOND;
/// The most requests that may be open if the back end answers at once. Behind all sessions, its answers would wait for a lap.
const OPEN_MAX: usize = 20;

struct Node {
    engine: Engine,
    poller: u64,
    budget: Budget,
    wakes_at: u64,
    busy_until: u64,
}

fn spend(time: Duration) {
    simulated::set_now(simulated::now() + time.as_nanos() as u64);
}

pub(super) fn play() {
    tcp::with(|network| (network.buffer_bytes, network.latency_max) = (24 << 10, 200 * MICRO));
    let (plan, transport) =
        (Plan::draw(below, 30, spend), if one_in(2) { Transport::Direct } else { Transport::Libzmq });
    let start = |number| {
        enter(number, 0);
        let (budget, config) =
            (Budget::draw(), Config { seed: Some(simulated::draw()), ..Config::default() });
        let engine =
            Engine::builder(config).transport(transport).strict_budget(budget.is_strict).build().unwrap();
        std::os::fd::AsRawFd::as_raw_fd(&engine);
        Node { engine, poller: mio::last_made(), budget, wakes_at: 0, busy_until: 0 }
    };
    let bind = |node: usize, port: u16| format!("tcp://10.0.0.{node}:{port}").parse().unwrap();
    // An engine that has panicked must not run again, not even to be dropped.
    let mut nodes = std::mem::ManuallyDrop::new(vec![start(0)]);
    let (mut back_end, at) = BackEnd::start(plan, &mut nodes[0].engine, bind(0, 5000));
    nodes.push(start(1));
    let (mut gateway, [front, files]) =
        Gateway::start(plan, &mut nodes[1].engine, at, [bind(1, 5000), bind(1, 5001)]);
    nodes.push(start(2));
    let mut players = Players::start(plan, &mut nodes[2].engine, &front);
    nodes.push(start(3));
    let mut download = Download::start(plan, &mut nodes[3].engine, files);

    run(
        &mut nodes,
        [&mut back_end, &mut gateway, &mut players, &mut download],
        plan.costs[0].max(plan.costs[1]),
    );
    assert!(
        plan.costs[0].is_zero() || gateway.open_most <= OPEN_MAX,
        "{} requests were open: {plan:?}",
        gateway.open_most
    );
    while let Some(node) = nodes.pop() {
        enter(nodes.len(), simulated::now());
        drop(node);
    }
}

fn run(nodes: &mut [Node], mut roles: [&mut dyn Role; 4], cost: Duration) {
    let (mut now, reaction) = (0, between(MICRO, 50 * MICRO));
    for _ in 0..STEPS_MAX {
        network::advance(now);
        let (mut next, running) = (ENDS_AT, if roles[3].is_done() { 3 } else { 4 });
        for (number, (node, role)) in nodes.iter_mut().zip(&mut roles).enumerate().take(running) {
            if node.wakes_at.max(node.busy_until) <= now {
                enter(number, now);
                let times = (now, Config::default().receiving_time_max, cost.as_nanos() as u64);
                let (_, excess) = node.budget.turn(
                    &mut node.engine,
                    times,
                    &mut host_fn(|event, outbox| role.on_event(event, outbox)),
                );
                assert_eq!(excess, None);
                let acts_at = role
                    .act(&mut node.engine)
                    .into_iter()
                    .chain(node.engine.next_due().map(|due| due.at))
                    .min();
                (node.wakes_at, node.busy_until) =
                    (acts_at.map_or(u64::MAX, |at| at.nanos()), simulated::now() + reaction);
            }
            if mio::is_readable(node.poller) {
                node.wakes_at = node.wakes_at.min(now + reaction);
            }
            next = next.min(node.wakes_at.max(node.busy_until));
        }
        if roles.iter().all(|role| role.is_done()) {
            return;
        }
        assert!(now < ENDS_AT, "these hosts are done: {:?}", roles.map(|role| role.is_done()));
        now = network::next_at().min(next);
    }
    panic!("the run has not ended after {STEPS_MAX} steps");
}
