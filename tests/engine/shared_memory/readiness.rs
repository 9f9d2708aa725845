//! Every kind of loop learns of input in a ring.

use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use wakeful_testkit::ms;
use wakeful_testkit::stream::{End, pass, ready};
use wakeful_testkit::transport;

use super::{IPC, RING, end, exchange, pair, sharing};

fn is_readable(end: &End) -> bool {
    let fd = end.engine.as_fd();
    poll(&mut [PollFd::new(&fd, PollFlags::IN)], Some(&Timespec::default())).unwrap() == 1
}

/// Turns only those ends whose descriptor is readable, until none is.
fn turn_while_readable(ends: &mut [End]) {
    for _ in 0..10_000 {
        let Some(end) = ends.iter_mut().find(|end| is_readable(end)) else { return };
        end.turn();
    }
    panic!("a descriptor stays readable");
}

#[test]
fn a_host_that_asks_for_the_descriptor_while_its_ring_is_hot_misses_neither_input_nor_room() {
    let mut ends = pair(IPC, sharing(), sharing());
    exchange(&mut ends);
    for bytes in [8, 8, 5 * RING as usize, 8] {
        ends[1].send(bytes).unwrap();
        turn_while_readable(&mut ends);
        assert_eq!(ends[0].host.messages, ends[1].sent);
    }
}

#[test]
fn one_turn_finds_the_input_of_hot_and_of_armed_rings() {
    let builder = sharing().receiving_time_max(ms(100));
    let (server, at) = IPC.end(builder.build().unwrap()).listening();
    let clients = (0..40).map(|_| end().dialling(std::slice::from_ref(&at)));
    let mut ends = ready([server].into_iter().chain(clients).collect::<Vec<_>>());
    for round in 1..=5 {
        for client in &mut ends[1..] {
            client.send(8).unwrap();
            client.flush();
        }
        ends[0].turn();
        assert_eq!(ends[0].host.messages, 40 * round);
    }
}

#[test]
fn a_backlog_in_a_ring_is_read_ahead_after_2_ms_or_after_one_longer_gap() {
    transport::without_deferred_flush(
        "the backlog must be many frames, because the rest of a batch is held at once",
    );
    for (step, turns) in [(ms(1), 3), (ms(16), 1)] {
        let mut ends = pair(IPC, sharing(), sharing());
        ends[0].host.cost = ms(1) / 10;
        ends[1].fill(600, 8);
        for _ in 0..turns {
            assert_eq!(ends[0].status().held, 0, "{step:?}");
            pass(&mut ends, step);
            ends[0].turn();
        }
        assert!(ends[0].status().held > 0, "{step:?}: {} handled", ends[0].host.messages);
    }
}

#[test]
fn an_idle_ring_does_not_put_off_reading_ahead_on_a_socket() {
    let (server, at) = end().listening();
    let plain = IPC.end(sharing().shared_memory_bytes_max(0).build().unwrap());
    let mut ends = ready([server, plain.dialling(std::slice::from_ref(&at)), end().dialling(&[at])]);
    ends[0].host.cost = ms(1) / 10;
    ends[1].fill(200, 8);
    ends[1].flush();
    ends[0].turn();
    assert!(ends[0].engine.snapshot().connections.iter().any(|it| it.held > 0));
}
