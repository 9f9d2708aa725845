//! A strict budget under more large messages than its turns can read.

use std::time::Duration;

use wakeful::{Report, Transport};
use wakeful_testkit::{Node, channel, clock, ms, transport, until};

use super::{builder, serving};

/// Returns the reports of a server at 1 kHz whose turns have time for about four steps, while each client keeps its window full.
fn flood(clients: usize, turns: usize) -> (Node, Vec<Report>) {
    transport::pin(Transport::Direct);
    let (mut server, at) = serving(builder(true).receiving_time_max(Duration::from_micros(100)));
    let mut clients: Vec<_> = (0..clients).map(|number| Node::client(&number.to_string(), &at)).collect();
    for client in &mut clients {
        until(&mut [client, &mut server], "a ready client", |nodes| nodes[0].ready_peers() == 1);
    }
    clock::set_tick(Duration::from_micros(20));
    let payload = vec![7; 64 << 10];
    let turn = |_| {
        for client in &mut clients {
            while client.engine.send(&channel(), &[&payload]).is_ok() {}
            let _ = client.turn();
        }
        server.now += ms(1);
        server.engine.turn_at(server.now, &mut wakeful::host_fn(|_, _| {}))
    };
    let reports = (0..turns).map(turn).collect();
    (server, reports)
}

#[test]
fn each_large_record_that_is_held_counts_against_the_budget() {
    let (server, reports) = flood(2, 300);
    assert!(reports[100..].iter().all(|report| report.held <= 6 && !report.was_overdue));
    let connections = server.engine.snapshot().connections;
    assert!(
        connections.iter().all(|it| it.flow.receive_window == 896 << 10),
        "a few peers keep their windows"
    );
}

#[test]
fn the_windows_of_a_crowd_shrink_so_that_no_turn_is_overdue() {
    let (_, reports) = flood(16, 1_500);
    assert_eq!(reports[500..].iter().filter(|report| report.was_overdue).count(), 0);
}
