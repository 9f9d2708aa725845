//! What a publisher tells its agreed subscribers of their losses, read by the rules of WIRE.md alone.

use std::collections::BTreeMap;

use super::writing::{Peer, draw_publisher, publish, shared_of, subscriber};
use crate::clock::WatchTime;
use crate::io::direct::link::Links;
use crate::io::direct::publisher::Record;
use crate::io::socket::Status;
use crate::model::with_seeds;
use crate::wire::RESERVED_TOPIC;
use crate::wire::agreement::Numbering;
use crate::wire::numbered::{self, Content, TOPIC_BYTES_MAX};
use crate::wire::zmtp::{self, Command};

/// The records of each topic. Those without a number count under the empty topic.
type Tally = BTreeMap<Vec<u8>, u64>;

/// Returns how many records a stream accounts for, and how many of them it has brought.
fn read(mut stream: &[u8]) -> (Tally, u64) {
    // The name of each topic, and the range of its numbers that the stream has shown.
    let (mut known, mut unnumbered, mut brought) = (BTreeMap::<u32, (&[u8], u64, u64)>::new(), 0, 0);
    while let Some(([topic, envelope], rest)) = zmtp::split_pair(stream) {
        stream = rest;
        let mut show = |index, name, first: u64, end: u64| {
            let (_, least, most) = known.entry(index).or_insert((name, first, end));
            (*least, *most) = (first.min(*least), end.max(*most));
        };
        match (topic != RESERVED_TOPIC).then(|| numbered::parse(topic, envelope, 0).unwrap().1) {
            Some(Content::Records { topic: index, first, count }) => {
                brought += u64::from(count);
                show(index, topic, first, first + u64::from(count));
            }
            Some(Content::Unnumbered { count }) => {
                (brought, unnumbered) = (brought + u64::from(count), unnumbered + u64::from(count));
            }
            Some(Content::Missed(records)) => unnumbered += records,
            Some(Content::Dropped(names) | Content::Changed(names)) => {
                names.for_each(|it| show(it.topic, it.name, it.first, it.first));
            }
            Some(Content::Stopped) => assert!(stream.is_empty()),
            _ => {}
        }
    }
    assert!(stream.is_empty());
    let numbered = known.into_values().map(|(name, least, most)| (name.to_vec(), most - least));
    (numbered.chain((unnumbered > 0).then_some((Vec::new(), unnumbered))).collect(), brought)
}

#[test]
fn records_and_losses_add_up_for_each_topic_since_its_filter_beside_a_plain_subscriber() {
    let drops = std::cell::Cell::new(0);
    with_seeds(60, |dice, seed| {
        let (shared, mut links) = (&mut shared_of(seed), Links::new(&crate::task::PendingSet::default()));
        let (mut publisher, _) = draw_publisher(dice, seed % 4 == 3);
        let topics = 1 + dice.size(&[1, 30, 3_000]);
        let mut subscribers =
            [Numbering::ByAgreement, Numbering::ByAgreement, Numbering::Off].map(|numbering| {
                let peer = Peer::new(shared, &mut links, seed);
                let slot = publisher.add(peer.link, subscriber(numbering), WatchTime::START);
                publisher.filter(slot, Command::Subscribe(&RESERVED_TOPIC), WatchTime::START).unwrap();
                (peer, slot, Vec::<[u8; 1]>::new(), Tally::new())
            });
        for _ in 0..120 {
            let (peer, slot, filters, _) = &mut subscribers[dice.below(3)];
            match dice.below(12) {
                0 | 1 => {
                    filters.push([dice.below(3) as u8]);
                    publisher
                        .filter(*slot, Command::Subscribe(&filters[filters.len() - 1]), WatchTime::START)
                        .unwrap();
                }
                2 => publisher.publish_status(&mut shared.pool, Status::Beacon),
                3 => _ = publisher.replay(shared, &mut links),
                4 => publisher.flush(shared, &mut links, shared.quota()),
                5 | 6 => {
                    peer.make_room(&mut links, dice.size(&[100, 40_000]));
                    let is_drained = publisher.write_step(shared, &mut links, *slot);
                    links.set_wants_room(shared, peer.link, !is_drained);
                }
                _ => {
                    for _ in 0..dice.size(&[1, 100]) {
                        let number = dice.below(topics) as u16;
                        let mut topic = [&[(number % 3) as u8][..], &number.to_be_bytes()].concat();
                        topic.resize(if number % 7 == 6 { TOPIC_BYTES_MAX + 1 } else { 3 }, 0);
                        let bytes = dice.size(&[10, 10, 2_000]);
                        publish(&mut publisher, shared, &mut links, Record::new(&topic, &[dice.text(bytes)]));
                        for (.., published) in subscribers.iter_mut().filter(|it| it.2.contains(&[topic[0]]))
                        {
                            *published
                                .entry(if topic.len() == 3 { topic.clone() } else { Vec::new() })
                                .or_default() += 1;
                        }
                    }
                }
            }
        }
        publisher.allow_last(shared, &mut links);
        publisher.publish_status(&mut shared.pool, Status::Stop);
        while publisher.unserved() > 0 {
            publisher.flush(shared, &mut links, shared.quota());
        }
        for (peer, slot, ..) in &mut subscribers {
            loop {
                peer.make_room(&mut links, usize::MAX);
                if publisher.write_step(shared, &mut links, *slot)
                    && !links.all[peer.link].has_buffered_output()
                {
                    break;
                }
            }
            peer.make_room(&mut links, 0);
        }
        for ((peer, _, _, published), counts) in subscribers.iter().take(2).zip(publisher.counts(&links)) {
            let (accounted, brought) = read(&peer.bytes);
            assert_eq!(accounted, *published);
            assert_eq!(brought + counts.dropped, published.values().sum::<u64>());
            drops.set(drops.get() + counts.dropped);
        }
    });
    assert!(drops.get() > 10_000, "only {} drops", drops.get());
}
