//! Packs as raw peers send them. Each record in a pack means the same as outside a pack, and the caps count
//! records. No record of a malformed pack is delivered.

use wakeful::{Client, Event, Host, LostReason, Outbox, OwnedEvent, Pressure, Server, StopReason};
use wakeful_testkit::mesh::kinds;
use wakeful_testkit::raw::{
    self, ACK, APPLICATION, COMPLETION, PACK, Raw, RawNode, channel_request, channel_send, credit, head,
    node_request, node_send, reply,
};
use wakeful_testkit::{
    self, CHANNEL, Config, Node, Watchdog, arrive, channel, ms, rid, s, seeded, settle, spend, token_in,
    until, until_lost,
};

use super::{
    Record, TAKEN, be, client_of, dialling_node, heard, join, listening_node, numbered, numbers, pack,
    server_of_raw, unpack,
};

/// Returns the events of all that the peer has sent.
fn hear(raw: &mut Raw, node: &mut Node) -> Vec<OwnedEvent> {
    raw.sync(node);
    settle(&mut [node]);
    node.events()
}

/// Waits for packs with `count` requests or replies in all, and returns their heads.
fn heads(raw: &mut Raw, node: &mut Node, count: usize) -> Vec<Vec<u8>> {
    let mut heads = Vec::new();
    while heads.len() < count {
        heads.extend(unpack(&raw.wait(node, PACK).frames[0]).into_iter().map(|(head, _)| head));
    }
    heads
}

fn correlation(head: &[u8]) -> u64 {
    be(&head[5..13]) as u64
}

/// Waits for `count` packed replies, and returns the correlation and the outcome of each.
fn answers(raw: &mut Raw, node: &mut Node, count: usize) -> Vec<(u64, u8)> {
    heads(raw, node, count).iter().map(|head| (correlation(head), head[13])).collect()
}

#[test]
fn the_records_of_a_pack_arrive_in_order_with_all_their_parts() {
    let (mut raw, mut node) = server_of_raw();
    raw.send(&channel_send(CHANNEL), &[b"before"]);
    raw.send(
        &pack(&[
            (channel_send(CHANNEL), &[b"one"]),
            (channel_request(7, CHANNEL), &[b"two", b"", b"parts"]),
            (channel_send(CHANNEL), &[b""]),
            (channel_request(8, "elsewhere"), &[b"no such channel"]),
            (channel_send(CHANNEL), &[b"last"]),
        ]),
        &[],
    );
    raw.send(&channel_send(CHANNEL), &[b"after"]);
    let events = hear(&mut raw, &mut node);
    assert_eq!(heard(&events), ["before", "one", "? two||parts", "", "last", "after"]);
    let mut events: Vec<((), OwnedEvent)> = events.into_iter().map(|event| ((), event)).collect();
    node.engine.reply(token_in(&mut events).unwrap(), &[b"answer"]).unwrap();
    assert_eq!(answers(&mut raw, &mut node, 2), [(8, 1), (7, 0)], "`NotFound`, and then the reply");
}

#[test]
fn a_short_record_has_the_head_of_the_record_before_it() {
    let (mut raw, mut node) = server_of_raw();
    let short = |parts: &'static [&'static [u8]]| (Vec::new(), parts);
    let records: [Record<'_>; 9] = [
        (channel_send(CHANNEL), &[b"one"]),
        short(&[b"two"]),
        short(&[b"three", b"parts", b""]),
        short(&[b""]),
        (channel_send("elsewhere"), &[b"astray"]),
        short(&[b"astray too"]),
        (channel_request(7, CHANNEL), &[b"asked"]),
        (channel_send(CHANNEL), &[b"four"]),
        short(&[b"five"]),
    ];
    // Shares end within the pack, in front of each of these records.
    raw.send(&pack(&records.iter().cycle().take(9 * 64).cloned().collect::<Vec<_>>()), &[]);
    let expected = ["one", "two", "three|parts|", "", "? asked", "four", "five"].repeat(64);
    assert_eq!(heard(&hear(&mut raw, &mut node)), expected);
    assert_eq!(node.engine.snapshot().counters.misdirected, 2 * 64);
}

#[test]
fn a_short_message_without_a_part_ends_its_connection() {
    let (raw, mut node) = server_of_raw();
    raw.send(&pack(&[(channel_send(CHANNEL), &[b"one"]), (vec![], &[b"two"]), (vec![], &[])]), &[]);
    until(&mut [&mut node], "the connection ends", |nodes| nodes[0].ready_peers() == 0);
    assert_eq!(node.engine.snapshot().counters.protocol_errors, 1);
    assert_eq!(heard(&node.events()), ["one", "two"]);
}

#[test]
fn a_client_accepts_replies_in_a_pack() {
    let (mut raw, mut node) = client_of(credit(TAKEN));
    for _ in 0..3 {
        node.engine.request(&channel(), &[b"?"], s(60)).unwrap();
    }
    let asked: Vec<u64> = heads(&mut raw, &mut node, 3).iter().map(|head| correlation(head)).collect();
    node.events();
    raw.send(
        &pack(&[
            (reply(asked[1], 0), &[b"b", b"c"]),
            (reply(asked[0], 6), &[]),
            (reply(99, 0), &[b"no such request"]),
            (reply(asked[2], 0), &[]),
        ]),
        &[],
    );
    let events = hear(&mut raw, &mut node);
    assert_eq!(heard(&events), ["! b|c", "declined: Unavailable", "! "]);
    assert_eq!(node.engine.snapshot().counters.late_replies, 1);
}

#[test]
fn a_node_accepts_packs_on_both_lanes_as_dialler_and_as_listener() {
    for (mut raw, mut node) in [dialling_node(), listening_node()] {
        node.engine.request((&wakeful_testkit::mesh::mesh(), &rid("raw")), &[b"?"], s(60)).unwrap();
        let asked = correlation(&heads(raw.lane(APPLICATION), &mut node, 1)[0]);
        node.events();
        raw.send(APPLICATION, &pack(&[(node_send(), &[b"one"]), (node_request(5), &[b"two"])]), &[]);
        raw.sync(&mut node);
        assert_eq!(heard(&node.events()), ["one", "? two"]);
        raw.send(COMPLETION, &pack(&[(reply(asked, 0), &[b"!"]), (reply(77, 0), &[])]), &[]);
        until(&mut [&mut node], "two replies", |nodes| nodes[0].engine.snapshot().counters.late_replies == 1);
        assert_eq!(heard(&node.events()), ["! !"]);
        assert_eq!(node.ready_peers(), 1);
        // A record on the wrong lane is a protocol error in a pack, too.
        raw.send(COMPLETION, &pack(&[(node_send(), &[b"one"])]), &[]);
        until(&mut [&mut node], "the pair ends", |nodes| nodes[0].ready_peers() == 0);
    }
}

// ---- Caps ----

/// The record cap of contract §4 counts each record in a pack.
#[test]
fn a_share_can_end_within_a_pack_and_the_next_share_begins_with_the_rest() {
    let (mut node, at) = Node::server("server");
    let raw = join("raw", &at, &mut node);
    raw.send(&numbered(0, 20), &[]);
    raw.send(&numbered(20, 64), &[]);
    raw.send(&numbered(84, 64), &[]);
    raw.send(&channel_send(CHANNEL), &[b"148"]);
    raw.send(&numbered(149, 2), &[]);
    // All packs must arrive before the first turn.
    arrive();
    let mut shares = Vec::new();
    let mut all = Vec::new();
    while all.len() < 151 {
        let report = node.turn();
        let came = heard(&node.events());
        if !came.is_empty() {
            shares.push((came.len(), report.work_left));
        }
        all.extend(came);
    }
    assert_eq!(all, numbers(0..151));
    assert_eq!(shares, [(64, true), (64, true), (23, false)]);
    let peer = &node.engine.snapshot().connections[0];
    assert!(peer.received.records >= 151 && peer.capped.by_records == 2, "{peer:?}");
    drop(raw);
}

/// A dialled socket has only one connection. Its hold contains nothing but the rest of a pack.
#[test]
fn a_dialled_peers_share_can_end_within_a_pack_too() {
    let (mut raw, mut node) = listening_node();
    let texts: Vec<String> = numbers(0..100);
    let parts: Vec<[&[u8]; 1]> = texts.iter().map(|text| [text.as_bytes()]).collect();
    let records: Vec<Record<'_>> = parts.iter().map(|parts| (node_send(), &parts[..])).collect();
    for records in records.chunks(50) {
        raw.send(APPLICATION, &pack(records), &[]);
    }
    raw.send(APPLICATION, &node_send(), &[b"100"]);
    arrive();
    let mut shares = Vec::new();
    let mut all = Vec::new();
    while all.len() < 101 {
        let report = node.turn();
        let came = heard(&node.events());
        if !came.is_empty() {
            shares.push(came.len());
            assert!(
                came.len() <= 64 && (all.len() + came.len() == 101 || report.stopped == StopReason::Shares)
            );
        }
        all.extend(came);
    }
    assert_eq!((all, shares[0]), (numbers(0..101), 64));
    raw.sync(&mut node);
}

/// Behind a shared socket, the rest of a pack waits in its peer's hold. A quiet peer is served in the same
/// turn.
#[test]
fn a_quiet_peer_is_served_in_each_turn_beside_a_flood_of_packs() {
    let (mut node, at) = Node::server("server");
    let loud = join("loud", &at, &mut node);
    let quiet = join("quiet", &at, &mut node);
    // These packs fit the first window.
    for first in 0..16 {
        loud.send(&numbered(first * 64, 64), &[]);
    }
    for number in 0..10 {
        quiet.send(&channel_send(CHANNEL), &[format!("quiet {number}").as_bytes()]);
    }
    arrive();
    let (mut of_loud, mut of_quiet, mut turns) = (Vec::new(), 0, 0);
    while of_loud.len() < 1_024 {
        let _ = node.turn();
        let came = heard(&node.events());
        let quiet = came.iter().filter(|text| text.starts_with("quiet")).count();
        assert!(came.len() - quiet <= 64);
        if of_quiet < 10 && !came.is_empty() {
            assert!(quiet > 0, "turn {turns} delivered {} records, but none of the quiet peer", came.len());
        }
        of_quiet += quiet;
        of_loud.extend(came.into_iter().filter(|text| !text.starts_with("quiet")));
        turns += usize::from(!of_loud.is_empty());
        assert!(turns < 200);
    }
    assert_eq!((of_loud, of_quiet), (numbers(0..1_024), 10));
}

/// One pack uses up its peer's share of the turn. The turn still reads everything that another peer behind
/// the same socket has sent.
#[test]
fn a_peer_that_has_had_its_share_leaves_the_rest_of_the_turn_to_others() {
    let (mut node, at) = Node::server("server");
    let loud = join("loud", &at, &mut node);
    let quiet = join("quiet", &at, &mut node);
    loud.send(&numbered(0, 64), &[]);
    loud.send(&numbered(64, 10), &[]);
    for number in 0..10 {
        quiet.send(&channel_send(CHANNEL), &[format!("quiet {number}").as_bytes()]);
    }
    arrive();
    let report = node.turn();
    let came = heard(&node.events());
    let of_quiet = came.iter().filter(|text| text.starts_with("quiet")).count();
    assert_eq!((came.len() - of_quiet, of_quiet, report.held), (64, 10, 10));
}

// ---- Malformed packs ----

/// If a pack is malformed anywhere, none of its records is delivered. Only its own connection ends.
#[test]
fn a_malformed_pack_ends_its_connection_and_none_of_its_records_is_delivered() {
    let good: Record<'_> = (channel_send(CHANNEL), &[b"good"]);
    let whole = pack(&[good.clone(), good.clone()]);
    let of = |bad: Record<'_>| pack(&[good.clone(), bad]);
    let lying = |at: usize, byte: u8| {
        let mut frame = whole.clone();
        frame[at] = byte;
        frame
    };
    let mut wrong = vec![
        ("an empty pack", head(7, &[])),
        ("half a record at the end", whole[..whole.len() - 1].to_vec()),
        ("a byte after the last record", [&whole[..], &[0]].concat()),
        ("a part of 4 GiB", lying(8, 0xFF)),
        ("a head of 64 KiB", lying(5, 0xFF)),
        ("255 parts that are missing", lying(7, 255)),
        ("a pack in a pack", of((pack(std::slice::from_ref(&good)), &[]))),
        ("a head without a command", of((vec![0x5A, 0x4D], &[]))),
        ("a pack above the announced size", pack(&vec![(channel_send(CHANNEL), &[&[7; 4_000][..]][..]); 70])),
        ("flags", lying(4, 1)),
        ("a short record at the beginning", pack(&[(vec![], &[b"short"]), good.clone()])),
    ];
    for command in [raw::HELLO, raw::UPDATE, raw::PROBE, ACK, 8, 15] {
        wrong.push(("a record that may not be packed", of((head(command, &1_u64.to_be_bytes()), &[]))));
    }
    let (mut node, at) = Node::server("server");
    let mut neighbour = join("neighbour", &at, &mut node);
    for (what, frame) in wrong {
        let raw = join("raw", &at, &mut node);
        raw.send(&frame, &[]);
        until(&mut [&mut node], what, |nodes| {
            let is_end = |event: &OwnedEvent| matches!(event, OwnedEvent::Lost { .. });
            nodes[0].inbox.events.iter().any(is_end)
        });
        let events = node.events();
        let [OwnedEvent::Lost { reason: LostReason::Protocol, .. }] = &events[..] else {
            panic!("{what}: {events:?}");
        };
        neighbour.sync(&mut node);
    }
    // A pack has exactly one frame.
    let raw = join("raw", &at, &mut node);
    raw.send(&whole, &[b"a part"]);
    until(&mut [&mut node], "the connection ends", |nodes| nodes[0].ready_peers() == 1);
    // The engine decodes the body of a packed record only when it handles that record. So an invalid body
    // ends the connection as it would outside a pack. The records before it have been delivered.
    let raw = join("raw", &at, &mut node);
    raw.send(&of((channel_send(""), &[b"no channel"])), &[]);
    until(&mut [&mut node], "the connection ends", |nodes| nodes[0].ready_peers() == 1);
    assert_eq!(heard(&node.events()), ["good"]);
}

/// The id 1 is reserved, so offering it changes nothing.
#[test]
fn a_pack_without_credit_ends_its_connection_and_none_of_its_records_is_delivered() {
    for extensions in [vec![], vec![1, 0, 0, 0, 4, 0, 0, 64, 0]] {
        let (mut node, at) = Node::server("server");
        let mut raw = Raw::client("raw", &at);
        raw.admission.extensions = extensions;
        raw.greet(&mut node);
        node.events();
        raw.send(&numbered(0, 3), &[]);
        until_lost(&mut [&mut node]);
        assert_eq!(kinds(&node.events()), ["protocol"]);
    }
}

#[test]
fn a_pack_before_the_hello_is_rejected_and_its_records_are_counted() {
    let (mut node, at) = Node::server("server");
    let mut raw = Raw::client("raw", &at);
    raw.send(&numbered(0, 3), &[]);
    assert_eq!(raw.wait(&mut node, raw::REJECT).reason(), 14);
    assert_eq!(heard(&node.events()), Vec::<String>::new());
    assert_eq!(node.engine.snapshot().counters.unadmitted, 3);
}

// ---- The host ----

/// A host that closes the connection of any peer that sends "3".
struct Bouncer(Vec<String>);

impl Host for Bouncer {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        if let Event::Message { peer, parts, .. } = event {
            self.0.push(String::from_utf8_lossy(parts.get(0).unwrap()).into_owned());
            if parts.get(0) == Some(b"3") {
                assert!(outbox.close(peer.connection()));
            }
        }
    }
}

#[test]
fn no_record_of_a_pack_is_delivered_after_a_handler_closes_its_connection() {
    let (raw, mut node) = server_of_raw();
    raw.send(&numbered(0, 60), &[]);
    let mut host = Bouncer(Vec::new());
    let watchdog = Watchdog::new();
    while node.engine.snapshot().connections.len() == 1 {
        assert!(watchdog.has_time());
        node.pause();
        let _ = node.engine.turn_at(node.now, &mut host);
    }
    for _ in 0..5 {
        let _ = node.engine.turn_at(node.now, &mut host);
    }
    assert_eq!(host.0, numbers(0..4));
    drop(raw);
}

/// A paused host gets no record of a pack. When it runs again, it gets all of them in order (contract §9).
#[test]
fn a_pause_holds_packs_back_and_counts_their_records() {
    let (raw, mut node) = server_of_raw();
    node.engine.set_pressure(Pressure::Paused);
    for first in 0..10 {
        raw.send(&numbered(first * 50, 50), &[]);
    }
    settle(&mut [&mut node]);
    let peer = node.engine.snapshot().connections[0].clone();
    assert_eq!((heard(&node.events()), peer.held), (vec![], 500));
    node.engine.set_pressure(Pressure::Running);
    let mut all = Vec::new();
    until(&mut [&mut node], "all records arrive", |nodes| {
        all.extend(heard(&nodes[0].events()));
        all.len() == 500
    });
    assert_eq!(all, numbers(0..500));
}

#[test]
fn a_host_that_drains_declines_each_request_of_a_pack() {
    let (mut raw, mut node) = server_of_raw();
    node.engine.drain(None).unwrap();
    node.events();
    raw.send(&pack(&[(channel_request(1, CHANNEL), &[b"?"]), (channel_request(2, CHANNEL), &[b"?"])]), &[]);
    assert_eq!(answers(&mut raw, &mut node, 2), [(1, 9), (2, 9)]);
    assert_eq!((heard(&node.events()), node.engine.snapshot().counters.work_refused), (vec![], 2));
}

/// Packs that were sent before a transport loss are delivered before the host gets the loss.
#[test]
fn packs_received_before_a_transport_loss_are_delivered_whole() {
    let (mut raw, mut node) = server_of_raw();
    for first in 0..3 {
        raw.send(&numbered(first * 50, 50), &[]);
    }
    arrive();
    raw.kill();
    until(&mut [&mut node], "the connection ends", |nodes| nodes[0].engine.snapshot().connections.is_empty());
    assert_eq!(heard(&node.events()), numbers(0..150));
}

/// The second pack is beyond the peer's share, and is read in the turn that frees the connection.
#[test]
fn each_record_of_the_packs_of_a_closed_connection_is_counted() {
    wakeful_testkit::transport::only_libzmq("the direct transport reads nothing from a closed connection");
    let (mut node, at) = Node::server_with(Config { share_bytes_max: 4 << 10, ..seeded() }, "server");
    let raw = join("raw", &at, &mut node);
    for _ in 0..3 {
        raw.send(&pack(&vec![(channel_send(CHANNEL), &[&[0; 100][..]][..]); 50]), &[]);
    }
    arrive();
    let connection = node.engine.snapshot().connections[0].peer.connection();
    assert!(node.engine.close(connection));
    settle(&mut [&mut node]);
    assert_eq!(node.engine.snapshot().counters.unadmitted, 150);
}

// ---- The announcement ----

/// Each admission announces the largest pack that its sender accepts: 256 KiB, or `message_bytes_max` if that
/// is less.
#[test]
fn each_admission_announces_the_largest_pack() {
    let said = |bytes: u32| {
        [
            &[2, 0, 0, 0, 8, 0, 1, 0, 0][..],
            &bytes.to_be_bytes(),
            &[3, 0, 0, 0, 0],
            &[5, 0, 0, 0, 0],
            &[8, 0, 0, 0, 0],
            &[9, 0, 0, 0, 0],
        ]
        .concat()
    };
    let unlimited = said(256 << 10);
    for (limit, announced) in [(0, unlimited.clone()), (8_000, said(8_000)), (1 << 20, unlimited.clone())] {
        let mut raw = Raw::server("raw");
        let mut node = Node::new();
        let client =
            Client::new(channel(), rid("client")).server(raw.endpoint.clone()).message_bytes_max(limit);
        node.engine.connect(client).unwrap();
        assert_eq!(raw.hello(&mut node).extensions, announced);

        let mut node = Node::new();
        let server = Server::new(channel(), rid("server"), "tcp://127.0.0.1:0".parse().unwrap());
        let bound = node.engine.serve(server.message_bytes_max(limit)).unwrap();
        let mut raw = Raw::client("raw", &bound.as_str().parse().unwrap());
        raw.send(&head(raw::HELLO, &raw.admission.bytes()), &[]);
        assert_eq!(raw.wait(&mut node, raw::ADMIT).admission().extensions, announced);
    }
    let mut raw = RawNode::listening("raw");
    let (mut node, _) = Node::join(wakeful_testkit::mesh::plain("node").peer(raw.at()));
    let small_frames: &[u8] = if node.is_direct() { &[] } else { &[7, 0, 0, 0, 0] };
    assert_eq!(
        raw.hello(&mut node, APPLICATION).extensions,
        [
            &unlimited[..18],
            &[4, 0, 0, 0, 4, 16, 0, 0, 0],
            &unlimited[18..23],
            &[6, 0, 0, 0, 0],
            small_frames,
            &unlimited[23..]
        ]
        .concat()
    );
}

/// A host that takes 3 ms when the peer `slow` is admitted. That uses up this peer's share.
struct SlowToAdmit {
    inbox: wakeful_testkit::Log,
    slow: wakeful::Rid,
}

impl Host for SlowToAdmit {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        if let Event::Admitted { peer, .. } = &event
            && peer.rid() == &self.slow
        {
            spend(ms(3));
        }
        self.inbox.on_event(event, outbox);
    }
}

/// The probe that opens a connection is held until its peer's next share. The pack behind it is read before
/// the engine handles the probe. So the pack is held, too.
#[test]
fn a_pack_read_while_the_opening_probe_is_held_is_handled_after_that_probe() {
    let config = Config { receiving_time_max: ms(100), ..seeded() };
    let (mut node, at) = Node::server_with(config, "server");
    let neighbour = join("neighbour", &at, &mut node);
    let mut raw = Raw::client("raw", &at);
    raw.admission.extensions = credit(TAKEN);
    raw.send(&head(raw::HELLO, &raw.admission.bytes()), &[]);
    raw.send(&raw::probe(1), &[]);
    raw.send(&numbered(0, 3), &[]);
    // libzmq reads both connections in turn. So the neighbour's probes keep the socket readable after the share
    // of "raw" is used up.
    for _ in 0..6 {
        neighbour.send(&raw::probe(1 << 41), &[]);
    }
    arrive();
    let mut host = SlowToAdmit { inbox: wakeful_testkit::Log::default(), slow: rid("raw") };
    let watchdog = Watchdog::new();
    while heard(&host.inbox.events).len() < 3 {
        assert!(watchdog.has_time(), "{:?}", host.inbox.events);
        let _ = node.engine.turn_at(node.now, &mut host);
        node.pause();
    }
    assert_eq!(heard(&host.inbox.events), numbers(0..3));
    assert_eq!(node.ready_peers(), 2);
}
