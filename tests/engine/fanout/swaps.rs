//! The host changes its publishers and its filters again and again while all publishers send.

use wakeful::{LostReason, OwnedEvent, PublisherDescriptor, PublisherInfo, Subscriber};
use wakeful_testkit::fanout::{RawPublisher, Stage, TOPIC, ticks};
use wakeful_testkit::{Dice, generation, ms, rid};

const PUBLISHERS: usize = 12;
const SWAPS: u64 = 100;
const FILTERS: u32 = 10_000;
const ACCEPTED: u16 = zmq::SocketEvent::ACCEPTED as u16;
const DISCONNECTED: u16 = zmq::SocketEvent::DISCONNECTED as u16;

fn described(raws: &[RawPublisher], number: usize, run: u64) -> PublisherDescriptor {
    let endpoint = raws[number].endpoint.clone();
    PublisherDescriptor { endpoint, rid: rid(&format!("p{number}")), generation: generation(run) }
}

fn descriptor_of(source: &PublisherInfo) -> PublisherDescriptor {
    let (rid, generation) = (source.rid().unwrap().clone(), source.generation().unwrap());
    PublisherDescriptor { endpoint: source.endpoint().clone(), rid, generation }
}

/// Returns how many more connections the publisher has accepted than lost since the last call.
fn changes(reader: &zmq::Socket) -> i64 {
    let mut more = 0;
    while let Ok(event) = reader.recv_multipart(zmq::DONTWAIT) {
        match u16::from_ne_bytes([event[0][0], event[0][1]]) {
            ACCEPTED => more += 1,
            DISCONNECTED => more -= 1,
            _ => {}
        }
    }
    more
}

/// After each swap, only publishers of the new list become ready, and only publishers missing from it are
/// lost. Ready and lost alternate for each publisher. In the end each publisher has one socket, and no other
/// socket is left.
#[test]
#[ignore = "computes long"]
fn descriptors_swapped_under_load_leave_one_socket_for_each_listed_publisher() {
    let context = wakeful_testkit::context();
    let raws: Vec<_> = (0..PUBLISHERS).map(|_| RawPublisher::among(&context)).collect();
    let readers: Vec<_> = raws.iter().map(|raw| raw.monitor(&context)).collect();
    let all = (0..PUBLISHERS).map(|number| described(&raws, number, 1));
    let options = all.fold(Subscriber::new(ticks()).filter(b"t"), Subscriber::described_publisher);
    let mut stage = Stage::of(raws, options);
    let (mut dice, mut delivered) = (Dice(1), 0);
    let mut ready: Vec<PublisherDescriptor> = Vec::new();
    let mut wanted = Vec::new();
    for swap in 1..=SWAPS {
        wanted.clear();
        for number in 0..PUBLISHERS {
            let (is_wanted, run) = (dice.roll(3) != 0, 1 + u64::from(dice.roll(8) == 0));
            if is_wanted || swap == SWAPS {
                wanted.push(described(&stage.raws, number, run));
            }
        }
        stage.node.engine.outbox().set_publisher_descriptors(&ticks(), &wanted).unwrap();
        for _ in 0..10 {
            stage.raws.iter().for_each(|raw| raw.send(&[b"t", &swap.to_be_bytes()]));
            stage.node.now += ms(20);
            stage.turn();
            stage.node.pause();
        }
        for (_, event) in stage.diary.drain(..) {
            match event {
                OwnedEvent::PublisherReady { publisher } => {
                    let who = descriptor_of(&publisher);
                    assert!(wanted.contains(&who) && !ready.contains(&who), "swap {swap}: {who:?}");
                    ready.push(who);
                }
                OwnedEvent::PublisherLost { publisher, reason: LostReason::Retired } => {
                    let who = descriptor_of(&publisher);
                    let place = ready
                        .iter()
                        .position(|each| *each == who)
                        .expect("only a ready publisher can be lost");
                    assert!(!wanted.contains(&ready.swap_remove(place)), "swap {swap}: {who:?}");
                }
                OwnedEvent::Published { publisher, .. } => {
                    assert!(ready.contains(&descriptor_of(&publisher)), "swap {swap}: {publisher:?}");
                    delivered += 1;
                }
                other => panic!("swap {swap}: {other:?}"),
            }
        }
    }
    assert!(delivered > 10 * SWAPS, "{delivered} records");
    stage.until_later(ms(20), "all publishers of the last list are ready", |stage| {
        stage.raws.iter().for_each(|raw| raw.send(&[b"t"]));
        stage.snapshot().sources.len() == PUBLISHERS
    });
    let mut last: Vec<_> = stage.snapshot().sources.iter().map(|each| descriptor_of(&each.source)).collect();
    last.sort_by_key(|each| stage.raws.iter().position(|raw| raw.endpoint == each.endpoint));
    assert_eq!((last, stage.snapshot().intents.len()), (wanted, PUBLISHERS));
    let mut sockets = [0_i64; PUBLISHERS];
    stage.until("each publisher has one socket", |_| {
        for (reader, open) in readers.iter().zip(&mut sockets) {
            *open += changes(reader);
        }
        sockets == [1; PUBLISHERS]
    });
}

fn filter(number: u32) -> [u8; 5] {
    let [a, b, c, d] = number.to_be_bytes();
    [b'f', a, b, c, d]
}

/// The host adds ten thousand filters and removes every other one while both publishers send. In the end
/// exactly the remaining filters are in force, on the present sockets and on the next one.
#[test]
fn after_10000_filter_changes_under_load_exactly_the_remaining_filters_apply() {
    let mut stage = Stage::ready(2, &[b"keep"]);
    for number in 0..FILTERS {
        let mut outbox = stage.node.engine.outbox();
        assert_eq!(outbox.add_filter(&ticks(), &filter(number)), Ok(true));
        if number % 2 == 1 {
            assert_eq!(outbox.remove_filter(&ticks(), &filter(number - 1)), Ok(true));
        }
        drop(outbox);
        if number % 100 == 0 {
            stage.raws.iter().for_each(|raw| raw.send(&[b"keep"]));
            stage.turn();
        }
    }
    let said = 2 + FILTERS as usize * 3 / 2;
    stage.until("all received", |stage| stage.raws.iter_mut().all(|raw| raw.hear().len() == said));
    stage.until("all read", |stage| stage.published().len() == 2 * FILTERS as usize / 100);
    stage.diary.clear();
    // After a malformed beacon the engine closes the socket. It sets all filters again on the next socket.
    stage.raws[1].send(&[TOPIC]);
    stage.until("lost", |stage| stage.lost().len() == 1);
    stage.node.now += ms(500);
    let beacons = stage.raws[1].count(1, TOPIC);
    stage.until("the new socket has sent all filters", |stage| stage.raws[1].count(1, TOPIC) > beacons);
    stage.diary.clear();
    for number in (0..FILTERS).step_by(97) {
        stage.raws.iter().for_each(|raw| raw.send(&[&filter(number), b"part"]));
    }
    stage.raws.iter().for_each(|raw| raw.send(&[b"keep"]));
    let is_end = |(_, record): &(usize, Vec<Vec<u8>>)| record[0] == b"keep";
    stage.until("the last record of both publishers arrives", |stage| {
        stage.published().iter().filter(|each| is_end(each)).count() == 2
    });
    for publisher in 0..2 {
        let heard = stage.published().into_iter().filter(|(from, _)| *from == publisher);
        let expected = (0..FILTERS).step_by(97).filter(|number| number % 2 == 1).map(filter);
        let expected = expected.map(|topic| topic.to_vec()).chain([b"keep".to_vec()]);
        assert!(heard.map(|(_, record)| record[0].clone()).eq(expected), "publisher {publisher}");
    }
}
