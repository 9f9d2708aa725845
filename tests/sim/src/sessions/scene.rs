//! Plays a few engines without faults, until each host has done its part.

#[path = "../../../../benches/torture/gateway/roles.rs"]
pub mod roles;

use std::mem::ManuallyDrop;
use std::ops::Range;
use std::simulated;

use wakeful::internal::OfferFlowControl;
use wakeful::{BindEndpoint, Engine, Transport, host_fn};

use super::enter;
use crate::budget::Budget;
use crate::network;
use crate::promises::Promises;
use crate::run::STEPS_MAX;
use crate::run::draws::{MICRO, between, one_in};
use crate::setup::Config;
use roles::Role;

pub struct Node {
    pub engine: Engine,
    pub promises: Promises,
    /// The shortest time between two turns, and the times at which the host keeps to it.
    pub pace: (u64, Range<u64>),
    /// Whether the host stops turning once it is done.
    pub hangs: bool,
    wakes_at: u64,
    busy_until: u64,
}

pub struct Scene {
    transport: Transport,
    /// Whether the next nodes offer flow control.
    pub has_flow_control: bool,
    /// An engine that has panicked must not run again, not even to be dropped.
    nodes: ManuallyDrop<Vec<Node>>,
}

pub fn bind(node: usize, port: u16) -> BindEndpoint {
    format!("tcp://10.0.0.{node}:{port}").parse().unwrap()
}

impl Scene {
    pub fn draw() -> Self {
        Self::on(if one_in(2) { Transport::Direct } else { Transport::Libzmq })
    }

    pub fn on(transport: Transport) -> Self {
        Self { transport, has_flow_control: true, nodes: ManuallyDrop::default() }
    }

    /// Starts the next node.
    pub fn start(&mut self, budget: Budget) -> &mut Node {
        enter(self.nodes.len(), 0);
        let config = Config::draw_seed();
        let time = config.receiving_time_max;
        let builder = config.builder().transport(self.transport).strict_budget(budget.is_strict);
        let engine = builder.flow_control(self.has_flow_control).build().unwrap();
        let promises = Promises::new(&engine, budget, time);
        self.nodes.push(Node { engine, promises, pace: (0, 0..0), hangs: false, wakes_at: 0, busy_until: 0 });
        self.nodes.last_mut().unwrap()
    }

    /// Plays one role on each node. All must be done by `ends_at`.
    pub fn play(mut self, roles: &mut [&mut dyn Role], ends_at: u64) {
        let (mut now, reaction) = (0, between(MICRO, 50 * MICRO));
        for _ in 0..STEPS_MAX {
            network::advance(now);
            let mut next = ends_at;
            for (number, (node, role)) in self.nodes.iter_mut().zip(&mut *roles).enumerate() {
                if node.hangs && role.is_done() {
                    continue;
                }
                if node.wakes_at.max(node.busy_until) <= now {
                    enter(number, now);
                    node.turn(number, now, *role);
                    node.busy_until += reaction;
                }
                if mio::is_readable(node.promises.poller) {
                    node.wakes_at = node.wakes_at.min(now + reaction);
                }
                next = next.min(node.wakes_at.max(node.busy_until));
            }
            if roles.iter().all(|role| role.is_done()) {
                while let Some(node) = self.nodes.pop() {
                    enter(self.nodes.len(), simulated::now());
                    drop(node);
                }
                return;
            }
            let done = || roles.iter().map(|role| role.is_done()).collect::<Vec<_>>();
            assert!(now < ends_at, "these hosts are done: {:?}", done());
            now = network::next_at().min(next);
        }
        panic!("the run has not ended after {STEPS_MAX} steps");
    }
}

impl Node {
    fn turn(&mut self, number: usize, now: u64, role: &mut dyn Role) {
        let host = &mut host_fn(|event, outbox| role.on_event(event, outbox));
        if let (_, Some(broken)) = self.promises.turn(&mut self.engine, now, host) {
            panic!("node {number} at {now} ns: {broken}");
        }
        let acts_at =
            role.act(&mut self.engine).into_iter().chain(self.engine.next_due().map(|due| due.at)).min();
        self.wakes_at = acts_at.map_or(u64::MAX, |at| at.nanos());
        self.busy_until =
            simulated::now().max(if self.pace.1.contains(&now) { now + self.pace.0 } else { 0 });
    }
}
