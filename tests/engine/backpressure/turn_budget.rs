//! Tests on real sockets how far a turn exceeds its time for receiving. If each record is slow, the turn
//! exceeds that time by one record. `src/rotation` shows in virtual time that a turn with fast records
//! exceeds that time by less.

use std::time::{Duration, Instant};

use wakeful::{Event, Outbox};
use wakeful_testkit::raw::Raw;
use wakeful_testkit::*;

/// Turns a server that two flooders have filled. Returns how many records each turn took from each flooder.
/// The host works for `work` on each record.
fn turns(work: Duration) -> Vec<[usize; 2]> {
    let (mut server, endpoint) = Node::server("server");
    let flooders = ["0", "1"].map(|name| Raw::join(name, &endpoint, &mut server));
    for _ in 0..20 {
        flooders.iter().zip(["0", "1"]).for_each(|(flooder, name)| flooder.message(name));
    }
    arrive();
    let (begin, mut turns, mut total) = (Instant::now(), Vec::new(), 0);
    while total < 40 {
        assert!(begin.elapsed() < WATCHDOG, "{total} of 40");
        let mut taken = [0; 2];
        let _ = server.engine.turn_at(server.now, &mut |event: Event<'_>, _: &mut Outbox<'_>| {
            if let Event::Message { parts, .. } = event {
                taken[usize::from(parts.get(0) == Some(b"1"))] += 1;
                spend(work);
            }
        });
        total += taken[0] + taken[1];
        turns.push(taken);
    }
    turns
}

/// Checks that all turns but two keep to the bound. Until the engine knows that a peer's records are slow, up
/// to 16 records share one reading of the clock. So one turn for each of the two flooders can exceed the
/// bound.
fn keep_to(turns: &[[usize; 2]], bound: impl Fn(&[usize; 2]) -> bool) {
    let beyond: Vec<_> = turns.iter().filter(|served| !bound(served)).collect();
    assert!(beyond.len() <= 2 && beyond.iter().all(|[one, other]| one + other <= 16), "{turns:?}");
}

#[test]
fn a_turn_ends_after_one_record_that_takes_the_whole_turn() {
    keep_to(&turns(ms(2)), |[one, other]| one + other <= 1);
}

#[test]
fn a_turn_handles_two_records_of_each_peer_if_two_use_up_its_time_share() {
    // The second record reaches the cap of 250 µs. The turn's 2 ms are enough for the shares of both peers.
    keep_to(&turns(Duration::from_micros(150)), |[one, other]| *one <= 2 && *other <= 2);
}
