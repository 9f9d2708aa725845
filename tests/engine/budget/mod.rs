//! The budget of a turn. No test here measures real time: a budget of zero shows what a turn does in any case.

mod backlog;
mod busy_hosts;
mod crowds;
mod deadlines;
mod events;
mod interleavings;
mod large_floods;
mod overdue;
mod rotations;
mod steps;
mod strict;

use std::net::TcpStream;
use std::time::Duration;

use wakeful::{Endpoint, EngineBuilder, Server, Transport};
use wakeful_testkit::raw::Raw;
use wakeful_testkit::{Config, Node, any, channel, clock, rid, seeded, settle, transport, zmtp};

/// More peers than a call or a turn without time writes to.
const CROWD: usize = 40;

fn builder(is_strict: bool) -> EngineBuilder {
    transport::builder(seeded()).strict_budget(is_strict)
}

/// Returns a builder with the least budget of `turn`, which has room for four steps.
fn hasty(is_strict: bool) -> EngineBuilder {
    clock::set_tick(Duration::from_micros(25));
    transport::builder(Config { receiving_time_max: Duration::from_micros(100), ..seeded() })
        .strict_budget(is_strict)
}

fn serving(builder: EngineBuilder) -> (Node, Endpoint) {
    let mut node = Node::of(builder.build().unwrap());
    let at = node.serve(Server::new(channel(), rid("server"), any()));
    (node, at)
}

/// Returns a server with so many ready clients.
fn crowded(builder: EngineBuilder, count: usize) -> (Node, Vec<Raw>) {
    let (mut node, at) = serving(builder);
    let mut clients: Vec<Raw> =
        (0..count).map(|number| Raw::join(&number.to_string(), &at, &mut node)).collect();
    settle(&mut [&mut node]);
    for client in &mut clients {
        client.answer();
    }
    settle(&mut [&mut node]);
    node.events();
    (node, clients)
}

/// Returns a server on the direct transport, at whose port so many connections wait.
fn besieged(builder: EngineBuilder, count: usize) -> (Node, Vec<TcpStream>) {
    transport::pin(Transport::Direct);
    let (node, at) = serving(builder.transport(Transport::Direct));
    (node, (0..count).map(|_| zmtp::connect(&at)).collect())
}
