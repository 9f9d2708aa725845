//! The rest of a write, and the queues of a publisher.

use std::collections::VecDeque;

use super::{connection, frame, frames, has_tls};
use crate::clock::WatchTime;
use crate::fanout::{Bound, weigh};
use crate::io::direct::handshake::PeerInfo;
use crate::io::direct::link::{Link, Links, Stage};
use crate::io::direct::publisher::{Publisher, Record};
use crate::io::error::SendRefused;
use crate::io::shared::Shared;
use crate::io::socket::Listen;
use crate::io::stream::Stream;
use crate::model::{Dice, Memory, with_seeds};
use crate::wire::agreement::{Numbering, Terms};
use crate::wire::numbered::Source;
use crate::wire::zmtp::{Command, Greeting};

const SIZES: [usize; 8] = [0, 20, 255, 2 << 10, 2 << 10, 16 << 10, 34 << 10, 64 << 10];
const ROOMS: [usize; 5] = [1, 9, 2 << 10, 64 << 10, 500_000];

/// Every third seed writes in steps. They are short, so that they end anywhere.
pub(super) fn shared_of(seed: u64) -> Shared {
    let mut shared = Shared::new(false).unwrap();
    if seed % 3 == 1 {
        shared.step_bytes = 17_000;
    }
    shared
}

/// The other end of a link, and all that it has read.
pub(super) struct Peer {
    pub(super) link: u32,
    stream: Stream,
    wire: Memory,
    pub(super) bytes: Vec<u8>,
}

impl Peer {
    pub(super) fn new(shared: &mut Shared, links: &mut Links, seed: u64) -> Self {
        let [(own, _), (stream, wire)] = connection(seed);
        let link = links.insert(shared, Link::new(Stage::Subscribed, 0), own).unwrap().index();
        links.set_wants_room(shared, link, false);
        wire.input().room = 0;
        Self { link, stream, wire, bytes: Vec::new() }
    }

    /// Reads all that was written, and lets the socket take so many bytes. Returns whether the poller reports that, or
    /// the link waits for its next step.
    pub(super) fn make_room(&mut self, links: &mut Links, room: usize) -> bool {
        let mut buffer = vec![0; 64 << 10];
        while let Some(bytes @ 1..) = self.stream.read(&mut buffer) {
            self.bytes.extend_from_slice(&buffer[..bytes]);
        }
        self.wire.input().room = room;
        links.unlist_writer(self.link) | links.all[self.link].wants_room()
    }
}

#[test]
fn a_link_writes_what_it_has_accepted_wherever_the_socket_cuts_it() {
    with_seeds(40, |dice, seed| {
        let (shared, mut links) = (&mut shared_of(seed), Links::new(&crate::task::PendingSet::default()));
        // The links share their spare buffers.
        let mut peers = [(); 2].map(|()| (Peer::new(shared, &mut links, seed), Vec::new()));
        for step in 0..102 {
            let (peer, expected) = &mut peers[if step < 100 { dice.below(2) } else { step % 2 }];
            let link = peer.link;
            match if step < 100 { dice.below(12) } else { 12 } {
                0..=4 => {
                    let (head, parts) = (dice.size(&SIZES[..4]), dice.parts(&SIZES));
                    let head = dice.text(head);
                    match links.send(shared, link, head, &parts) {
                        Ok(()) => expected.extend(frames(head, &parts).concat()),
                        Err(refused) => {
                            assert_eq!(refused, SendRefused::WouldBlock);
                            assert!(
                                peer.wire.input().room == 0
                                    || shared.is_strict() && !links.all[link].is_full()
                            );
                        }
                    }
                }
                kind @ 5..=7 => {
                    for _ in 0..=dice.below(3) {
                        let bytes = dice.size(&SIZES[..6]);
                        links.out.extend_from_slice(dice.text(bytes));
                        expected.extend_from_slice(&links.out);
                        if kind == 7 { links.buffer_out(shared, link) } else { links.write_out(shared, link) }
                    }
                    if kind == 7 {
                        links.flush(shared, link);
                    }
                }
                8 => links.all[link].allow_last(dice.below(3) as u16),
                kind => {
                    while peer.make_room(&mut links, if kind == 12 { usize::MAX } else { dice.size(&ROOMS) })
                    {
                        let is_flushed = links.flush(shared, link);
                        links.set_wants_room(shared, link, !is_flushed);
                        if kind != 12 {
                            break;
                        }
                    }
                }
            }
            assert!(links.out.is_empty() && expected.starts_with(&peer.bytes));
            assert!(
                !links.all[link].has_buffered_output() || links.all[link].wants_room(),
                "nothing would write the rest"
            );
        }
        for (mut peer, expected) in peers {
            assert!(!peer.make_room(&mut links, 0) && peer.bytes == expected);
        }
    });
}

/// Returns a default publisher whose queues are short or long, with their bound.
pub(super) fn draw_publisher(dice: &mut Dice, keeps_latest: bool) -> (Publisher, usize) {
    let bytes_max = (16 << 10) + dice.size(&[1 << 10, 100 << 10, 2 << 20]);
    let publisher = Publisher::of(Listen::Pub {
        channel: "prices".parse().unwrap(),
        frames: 0,
        bound: Bound::of(Some(bytes_max as u64)),
        filters_queued: 0,
        filters_max: 9,
        subscribers_max: None,
        subscribers_required: 0,
        keeps_latest,
        retained_bytes: None,
        numbering: Numbering::ByAgreement,
        source: Source { channel: 1, run: 2 },
    });
    (publisher.unwrap(), bytes_max)
}

pub(super) fn subscriber(numbering: Numbering) -> PeerInfo {
    let (greeting, takes_names) = (Greeting { has_commands: true }, numbering != Numbering::Off);
    PeerInfo {
        greeting,
        identity: None,
        is_xpub: false,
        takes_names,
        terms: Terms { numbering, retains: false },
    }
}

pub(super) fn publish(publisher: &mut Publisher, shared: &mut Shared, links: &mut Links, record: Record<'_>) {
    publisher.publish(&mut shared.pool, record, false).unwrap();
    if publisher.is_staging_full(shared) {
        publisher.empty_staging(shared, links);
    }
}

/// Returns how many of the `wanted` messages are not in `bytes`, which have nothing else but whole pongs.
fn missing(mut bytes: &[u8], wanted: &VecDeque<Vec<u8>>, pong: &[u8]) -> u64 {
    let mut missing = 0;
    for message in wanted {
        while let Some(rest) = bytes.strip_prefix(pong) {
            bytes = rest;
        }
        bytes.strip_prefix(&message[..]).map_or_else(|| missing += 1, |rest| bytes = rest);
    }
    assert!(bytes.chunks(pong.len()).all(|rest| rest == pong), "a message is damaged or out of order");
    missing
}

#[test]
fn a_subscriber_gets_each_message_whole_or_it_counts_as_dropped_wherever_the_socket_cuts_it() {
    with_seeds(48, |dice, seed| {
        let (shared, mut links, pong) =
            (&mut shared_of(seed), Links::new(&crate::task::PendingSet::default()), frame(4, b"\x04PONG"));
        let (mut publisher, queue_max) = draw_publisher(dice, false);
        let mut subscribers = [&b"t"[..], b"t", b"t1"].map(|prefix| {
            let peer = Peer::new(shared, &mut links, seed);
            let number = publisher.add(peer.link, subscriber(Numbering::Off), WatchTime::START);
            publisher.filter(number, Command::Subscribe(prefix), WatchTime::START).unwrap();
            (peer, number, prefix, VecDeque::new())
        });
        let mut serial = 0_u32;
        for step in 0..63 {
            let (peer, number, ..) = &mut subscribers[if step < 60 { dice.below(3) } else { step % 3 }];
            match if step < 60 { dice.below(10) } else { 10 } {
                0..=2 => {
                    // Over 64 runs of a batch, or messages of a queue, take several writes.
                    let (count, sizes) = dice.pick(&[(1, 8), (1, 8), (2, 8), (4, 5), (4, 5), (150, 0)]);
                    for _ in 0..count {
                        serial += 1;
                        let topic = [&[b't', dice.pick(b"011")][..], &serial.to_be_bytes()].concat();
                        let parts = if sizes == 0 { vec![] } else { dice.parts(&SIZES[..sizes]) };
                        publish(&mut publisher, shared, &mut links, Record::new(&topic, &parts));
                        for (.., wanted) in subscribers.iter_mut().filter(|it| topic.starts_with(it.2)) {
                            wanted.push_back(frames(&topic, &parts).concat());
                        }
                    }
                }
                3 | 4 => publisher.flush(shared, &mut links, shared.quota()),
                5 if !publisher.has_queue(*number) && !links.all[peer.link].has_buffered_output() => {
                    links.out.extend_from_slice(&pong);
                    links.write_out(shared, peer.link);
                }
                kind => {
                    while kind == 10 && publisher.unserved() > 0 {
                        publisher.flush(shared, &mut links, shared.quota());
                    }
                    while peer.make_room(&mut links, if kind == 10 { usize::MAX } else { dice.size(&ROOMS) })
                    {
                        let is_drained = publisher.write_step(shared, &mut links, *number);
                        links.set_wants_room(shared, peer.link, !is_drained);
                        if kind != 10 {
                            break;
                        }
                    }
                }
            }
            // TLS takes more than its socket, and those messages stay queued whatever the bound.
            let is_bounded = |queued: usize| weigh(queued.saturating_sub(1), 0) < queue_max;
            assert!(has_tls(seed) || publisher.counts(&links).all(|counts| is_bounded(counts.queued)));
        }
        let counts: Vec<_> = publisher.counts(&links).collect();
        for ((mut peer, _, _, wanted), counts) in subscribers.into_iter().zip(counts) {
            assert!(!peer.make_room(&mut links, 0) && counts.queued == 0);
            assert_eq!(missing(&peer.bytes, &wanted, &pong), counts.dropped);
            let weight = weigh(wanted.len(), wanted.iter().map(Vec::len).sum());
            assert!(counts.dropped == 0 || weight > queue_max);
        }
    });
}

#[test]
fn what_a_subscriber_cannot_read_when_its_link_ends_counts_as_dropped_wherever_the_socket_cuts_it() {
    with_seeds(120, |dice, seed| {
        let (shared, mut links) = (&mut shared_of(seed), Links::new(&crate::task::PendingSet::default()));
        let (mut publisher, ..) = draw_publisher(dice, false);
        let (size, mut records) = (dice.pick(&[8, 200, 3_000, 20_000]), 0);
        let mut peer = Peer::new(shared, &mut links, seed);
        let (number, part) =
            (publisher.add(peer.link, subscriber(Numbering::Off), WatchTime::START), dice.text(size));
        publisher.filter(number, Command::Subscribe(b"t"), WatchTime::START).unwrap();
        for _ in 0..=dice.below(4) {
            peer.make_room(&mut links, dice.below(50_000));
            publisher.write_step(shared, &mut links, number);
            for _ in 0..dice.below(100_000 / (size + 200)) {
                publish(&mut publisher, shared, &mut links, Record::new(b"t", &[part]));
                records += 1;
            }
            publisher.flush(shared, &mut links, shared.quota());
        }
        publisher.remove(number, &mut shared.pool);
        peer.make_room(&mut links, 0);
        let whole = peer.bytes.len() / frames(b"t", &[part]).concat().len();
        assert_eq!(whole as u64 + publisher.dropped, records);
    });
}
