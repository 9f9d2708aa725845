//! Packs as an engine sends them. Records that a host sends together leave together and in order. No record
//! waits for later ones. A peer without credit gets no packs.

use wakeful::{Event, Host, LostReason, Outbox, OwnedEvent, Registration, SendError, Target, Unanswered};
use wakeful_testkit::mesh::{mesh, mesh_pair};
use wakeful_testkit::raw::{
    self, ACK, APPLICATION, COMPLETION, PACK, PROBE, REPLY, Raw, Seen, UPDATE, credit, node_request,
};
use wakeful_testkit::{
    CHANNEL, Config, Node, Watchdog, any_path, arrive, channel, clock, fill_by, ms, processor_time, rid, s,
    seeded, settle, spend, transport, until, until_lost, until_ready,
};

use super::{TAKEN, be, client_of, dialling_node, heard, join, numbers, pack, unpack};

const ASK: &[&[u8]] = &[b"?"];

/// Lists the records of each received frame as text, in order. A pack has several records, a plain frame one.
fn frames(seen: &[Seen]) -> Vec<Vec<String>> {
    let text = |parts: &[Vec<u8>]| String::from_utf8_lossy(&parts.join(&b'|')).into_owned();
    let of = |seen: &Seen| match seen.command() {
        PACK => unpack(&seen.frames[0]).iter().map(|(_, parts)| text(parts)).collect(),
        PROBE => vec!["probe".into()],
        ACK => vec!["ACK".into()],
        UPDATE => vec!["update".into()],
        _ => vec![format!("plain {}", text(&seen.frames[1..]))],
    };
    seen.iter().map(of).collect()
}

/// Waits for `count` frames without turning the engine, and lists their records.
fn without_a_turn(raw: &mut Raw, count: usize) -> Vec<Vec<String>> {
    let watchdog = Watchdog::new();
    while raw.seen.len() < count {
        assert!(watchdog.has_time(), "{} of {count} frames", raw.seen.len());
        raw.poll();
        std::thread::yield_now();
    }
    frames(&std::mem::take(&mut raw.seen))
}

// ---- When a pack leaves ----

#[test]
fn records_of_one_outbox_leave_in_one_frame_when_it_is_dropped() {
    transport::without_deferred_flush("it is about an outbox that writes when it is dropped");
    let (mut raw, mut node) = client_of(credit(TAKEN));
    let mut outbox = node.engine.outbox();
    for number in numbers(0..10) {
        outbox.send(&channel(), &[number.as_bytes()]).unwrap();
    }
    outbox.request(&channel(), &[b"a", b"", b"c"], s(60)).unwrap();
    raw.poll();
    assert_eq!(raw.seen, []);
    drop(outbox);
    let mut all = numbers(0..10);
    all.push("a||c".into());
    assert_eq!(without_a_turn(&mut raw, 1), [all]);
}

#[test]
fn only_a_peer_that_takes_short_records_gets_them() {
    for (extension, full) in [(&[][..], 20), (&[9, 0, 0, 0, 0], 9)] {
        let (mut raw, mut node) = client_of([&credit(TAKEN), extension].concat());
        let (mut outbox, channel) = (node.engine.outbox(), channel());
        (0..20).for_each(|_| outbox.send(&channel, &[b"two", b"parts"]).unwrap());
        outbox.flush();
        drop(outbox);
        let records = unpack(&raw.wait(&mut node, PACK).frames[0]);
        assert!(records.len() == 20 && records.iter().all(|(_, parts)| parts == &[&b"two"[..], b"parts"]));
        assert_eq!(records.iter().position(|(head, _)| head.is_empty()).unwrap_or(20), full);
    }
}

/// A single record needs no turn, no timer and no further record to leave.
#[test]
fn a_single_record_leaves_with_its_call() {
    transport::without_deferred_flush("it is about a call that writes at once");
    let (mut raw, mut node) = client_of(credit(TAKEN));
    node.engine.send(&channel(), &[b"alone"]).unwrap();
    assert_eq!(without_a_turn(&mut raw, 1), [["alone"]]);
    node.engine.request(&channel(), &[b"asked"], s(60)).unwrap();
    assert_eq!(without_a_turn(&mut raw, 1), [["asked"]]);
}

#[test]
fn a_pack_leaves_when_it_is_full() {
    // The head of a pack and 50 records of 21 bytes.
    let (mut raw, mut node) = client_of(credit(5 + 50 * 21));
    let mut outbox = node.engine.outbox();
    for number in numbers(10..61) {
        outbox.send(&channel(), &[number.as_bytes()]).unwrap();
    }
    assert_eq!(without_a_turn(&mut raw, 1), [numbers(10..60)]);
    drop(outbox);
    node.flush();
    assert_eq!(without_a_turn(&mut raw, 1), [["60"]]);
}

#[test]
fn no_pack_is_larger_than_its_peer_accepts() {
    for bytes in [1_024, 1_500, 16 << 10, 1 << 20] {
        let (mut raw, mut node) = client_of(credit(bytes));
        let mut outbox = node.engine.outbox();
        for _ in 0..400 {
            outbox.send(&channel(), &[&[7; 300]]).unwrap();
        }
        drop(outbox);
        node.flush();
        let watchdog = Watchdog::new();
        let mut came = 0;
        while came < 400 {
            let _ = node.turn();
            raw.poll();
            for seen in raw.taken(PACK) {
                let frame = &seen.frames[0];
                assert!(frame.len() <= (bytes as usize).min(120 << 10), "{} of {bytes}", frame.len());
                came += unpack(frame).len();
            }
            assert!(watchdog.has_time(), "{came}");
        }
    }
}

/// A record that is too large to gain from packing leaves as a plain record. So does a record that does not
/// fit into the peer's packs.
#[test]
fn a_large_record_leaves_unpacked_and_in_order() {
    let (mut raw, mut node) = client_of(credit(1 << 20));
    let large = [7; 24 << 10];
    let mut outbox = node.engine.outbox();
    for part in [&b"one"[..], b"two", &large, b"three"] {
        outbox.send(&channel(), &[part]).unwrap();
    }
    drop(outbox);
    node.flush();
    let large = format!("plain {}", "\u{7}".repeat(24 << 10));
    assert_eq!(without_a_turn(&mut raw, 3), [vec!["one", "two"], vec![&large], vec!["three"]]);

    let (mut raw, mut node) = client_of(credit(1_024));
    node.engine.send(&channel(), &[&[7; 1_024]]).unwrap();
    node.flush();
    assert_eq!(without_a_turn(&mut raw, 1)[0][0], format!("plain {}", "\u{7}".repeat(1_024)));
}

#[test]
fn replies_of_one_share_leave_together() {
    let (mut node, at) = Node::server("server");
    node.inbox.echo = true;
    let mut raw = join("raw", &at, &mut node);
    let heads: Vec<Vec<u8>> = (0..32).map(|number| raw::channel_request(number + 1, CHANNEL)).collect();
    let records: Vec<super::Record<'_>> = heads.iter().map(|head| (head.clone(), ASK)).collect();
    raw.send(&pack(&records), &[]);
    arrive();
    let _ = node.turn();
    let replies = raw.wait(&mut node, PACK);
    let numbers: Vec<usize> = unpack(&replies.frames[0]).iter().map(|(head, _)| be(&head[5..13])).collect();
    assert_eq!(numbers, (1..=32).collect::<Vec<_>>());
}

/// The engine itself declines the requests to a draining host. If each refusal had its own frame, the
/// refusals would fill the queue.
#[test]
fn refusals_of_one_share_leave_together() {
    let (mut node, at) = Node::server("server");
    let mut raw = join("raw", &at, &mut node);
    node.engine.drain(None).unwrap();
    let heads = [1, 2].map(|number| raw::channel_request(number, CHANNEL));
    raw.send(&pack(&heads.map(|head| (head, ASK))), &[]);
    arrive();
    let _ = node.turn();
    let is_reply = |seen: &Seen| [REPLY, PACK].contains(&seen.command());
    let refusals = raw.wait_for(&mut node, "the refusals", is_reply);
    assert_eq!(refusals.command(), PACK);
    let outcomes: Vec<u8> = unpack(&refusals.frames[0]).iter().map(|(head, _)| head[13]).collect();
    assert_eq!(outcomes, [9, 9], "1 + ShuttingDown");
}

#[test]
fn replies_of_a_node_leave_together_on_its_completion_lane() {
    transport::without_deferred_flush("two separate calls must make two frames");
    let (mut raw, mut node) = dialling_node();
    node.inbox.echo = true;
    raw.send(APPLICATION, &pack(&[(node_request(5), &[b"a"]), (node_request(6), &[b"b"])]), &[]);
    arrive();
    let _ = node.turn();
    let replies = raw.wait(&mut node, COMPLETION, PACK);
    let texts: Vec<Vec<Vec<u8>>> = unpack(&replies.frames[0]).into_iter().map(|(_, parts)| parts).collect();
    assert_eq!(texts, [[b"a"], [b"b"]]);
    for text in [b"x", b"y"] {
        node.engine.send((&mesh(), &rid("raw")), &[text]).unwrap();
    }
    let first = raw.wait(&mut node, APPLICATION, PACK);
    assert_eq!(unpack(&first.frames[0]).len(), 1, "two separate calls make two frames");
}

/// A host whose handlers are slow. While they run, it watches for the first reply to reach its caller.
struct Slow {
    raws: Vec<Raw>,
    handled: usize,
    first_reply: Option<u8>,
}

impl Host for Slow {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        let Event::Request { token, .. } = event else { return };
        self.handled += 1;
        outbox.reply(token, &[b"!"]).unwrap();
        spend(ms(1));
        if self.handled == self.raws.len() {
            // The turn is not over yet, so only an earlier flush can have sent a reply.
            arrive();
            self.raws.iter_mut().for_each(Raw::poll);
            let mut seen = self.raws.iter().flat_map(|raw| &raw.seen).map(Seen::command);
            self.first_reply = seen.find(|command| [PACK, REPLY].contains(command));
        }
    }
}

#[test]
fn a_reply_waits_for_other_replies_no_longer_than_one_share_may_take() {
    let receiving_time_max = ms(100);
    let (mut node, at) = Node::server_with(Config { receiving_time_max, ..seeded() }, "server");
    let raws: Vec<Raw> = (0..20).map(|number| join(&format!("raw {number}"), &at, &mut node)).collect();
    for raw in &raws {
        raw.send(&raw::channel_request(1, CHANNEL), &[b"?"]);
    }
    arrive();
    let mut host = Slow { raws, handled: 0, first_reply: None };
    let now = node.now;
    let _ = node.engine.turn_at(now, &mut host);
    assert!(
        host.handled > 1 && host.first_reply == Some(PACK),
        "{} requests handled in the turn; first reply: {:?}",
        host.handled,
        host.first_reply
    );
}

// ---- Order ----

/// Records that the engine accepted before a control record leave before it.
#[test]
fn a_control_record_leaves_after_the_open_pack() {
    let (mut raw, mut node) = client_of(credit(TAKEN));
    let mut outbox = node.engine.outbox();
    outbox.send(&channel(), &[b"one"]).unwrap();
    outbox.drain(None).unwrap();
    assert_eq!(outbox.send(&channel(), &[b"two"]), Err(SendError::ShuttingDown));
    outbox.resume().unwrap();
    outbox.send(&channel(), &[b"three"]).unwrap();
    drop(outbox);
    node.flush();
    assert_eq!(without_a_turn(&mut raw, 4), [["one"], ["update"], ["update"], ["three"]]);
}

#[test]
fn a_reply_sent_before_a_close_in_the_same_outbox_arrives() {
    let (mut node, at) = Node::server("server");
    let mut raw = join("raw", &at, &mut node);
    raw.send(&raw::channel_request(1, CHANNEL), &[b"?"]);
    until(&mut [&mut node], "the request", |nodes| !nodes[0].inbox.events.is_empty());
    let Some(OwnedEvent::Request { token, peer, .. }) = node.events().pop() else { panic!("no request") };
    let mut outbox = node.engine.outbox();
    outbox.reply(token, &[b"!"]).unwrap();
    assert!(outbox.close(peer.connection()));
    drop(outbox);
    let seen = raw.wait(&mut node, PACK);
    assert_eq!(frames(&[seen]), [["!"]]);
}

// ---- Which peers get packs ----

/// Only valid terms of credit bring packs. The id 1 is reserved.
#[test]
fn a_peer_without_credit_gets_plain_records() {
    for extensions in
        [vec![], credit(1_023), credit(0), vec![1, 0, 0, 0, 4, 0, 0, 64, 0], vec![2, 0, 0, 0, 4, 0, 0, 64, 0]]
    {
        let (mut raw, mut node) = client_of(extensions.clone());
        let mut outbox = node.engine.outbox();
        outbox.send(&channel(), &[b"one"]).unwrap();
        outbox.send(&channel(), &[b"two"]).unwrap();
        drop(outbox);
        assert_eq!(without_a_turn(&mut raw, 2), [["plain one"], ["plain two"]], "{extensions:?}");
    }
}

/// The hello and the admit decide, and no update changes that.
#[test]
fn a_peer_that_leaves_credit_out_of_an_update_still_gets_packs() {
    let (mut node, at) = Node::server("server");
    node.inbox.echo = true;
    let mut raw = join("raw", &at, &mut node);
    raw.admission.extensions.clear();
    raw.update(raw::SERVING);
    raw.send(&raw::channel_request(1, CHANNEL), &[b"?"]);
    assert_eq!(frames(&[raw.wait(&mut node, PACK)]), [["?"]]);
}

// ---- A full pipe ----

/// The size of a record of which a few fill a pipe.
const LARGE: usize = 5_000;

/// Creates a client without credit whose pipe to a server is full, because the server is not turned. Each record is a
/// number with at least `digits` digits. Returns the server, the client and the number of accepted records.
fn full(digits: usize) -> (Node, Node, usize) {
    let mut server = Node::new();
    let at = server.serve(wakeful::Server::new(channel(), rid("server"), any_path()));
    let mut client = Node::without_credit().dialling("client", &at);
    until_ready(&mut [&mut server, &mut client], 1);
    settle(&mut [&mut server, &mut client]);
    server.events();
    client.events();
    let sent = fill(&mut client, Target::Channel(&channel()), digits);
    (server, client, sent)
}

/// Sends numbers of at least `digits` digits to this peer until its pipe stays full. Returns the number of
/// accepted records.
fn fill(node: &mut Node, to: Target<'_>, digits: usize) -> usize {
    let mut sent = 0;
    fill_by(|| {
        let (mut outbox, before) = (node.outbox(), sent);
        loop {
            match outbox.send(to, &[format!("{sent:0digits$}").as_bytes()]) {
                Ok(()) => sent += 1,
                Err(error) => break assert_eq!(error, SendError::WouldBlock),
            }
        }
        drop(outbox);
        let _ = node.turn();
        sent - before
    })
}

/// The last accepted record found no slot. It leaves in order as soon as a slot is free, although the host
/// calls nothing but turns. `tests/engine/wakeups/readiness.rs` shows that the waiting record makes these turns due.
#[test]
fn all_accepted_records_arrive_in_order_from_a_full_pipe() {
    let (mut server, mut client, sent) = full(1);
    let mut came = Vec::new();
    until(&mut [&mut server, &mut client], "all records arrive", |nodes| {
        came.extend(heard(&nodes[0].events()));
        came.len() >= sent
    });
    assert_eq!(came, numbers(0..sent));
}

/// Each call makes its own frame while the queue has slots. After that, further records are collected in
/// packs.
#[test]
fn a_thousand_single_sends_find_room_without_a_turn() {
    let (_server, mut client) = wakeful_testkit::pair();
    for number in 0..1_000 {
        assert_eq!(client.engine.send(&channel(), &[&[7; 64]]), Ok(()), "{number}");
    }
}

#[test]
fn requests_that_never_left_their_packs_end_once_as_lost() {
    let (server, mut client) = wakeful_testkit::pair();
    let mut outbox = client.engine.outbox();
    let begun: Vec<_> = (0..2_000).map(|_| outbox.request(&channel(), &[b"?"], s(600)).unwrap()).collect();
    drop(outbox);
    client.flush();
    assert!(client.engine.snapshot().connections[0].flow.queued > 0, "some requests wait for credit");
    drop(server);
    until_lost(&mut [&mut client]);
    settle(&mut [&mut client]);
    let ended: Vec<_> = client
        .events()
        .into_iter()
        .filter_map(|event| match event {
            OwnedEvent::Unanswered { request, why } => Some((request, why)),
            _ => None,
        })
        .collect();
    assert_eq!(ended, begun.into_iter().map(|request| (request, Unanswered::RouteLost)).collect::<Vec<_>>());
}

/// `stop` waits 200 ms for packs that have not left. Unread input must not turn this wait into a busy loop.
#[test]
fn a_stop_that_waits_for_packs_sleeps_even_with_unread_input() {
    for _ in 0..10 {
        let (mut a, mut b) = mesh_pair();
        fill(&mut a, Target::Node(&mesh(), &rid("b")), 1);
        b.outbox().send((&mesh(), &rid("a")), &[b"unread"]).unwrap();
        // The engine finds the record, but no turn reads it.
        a.engine.wait(Some(s(10))).unwrap();
        let (began, ran) = (clock::now(), processor_time(|| a.engine.stop(&mut a.inbox)));
        assert!(ran < ms(100), "{ran:?} of processor time");
        // On a busy machine the system can still make room for the pack. Then the stop has nothing to wait for.
        if clock::now() - began >= ms(200) {
            return;
        }
    }
    panic!("a stop never waited for the pack");
}

/// A draining host stops only when all accepted records have left. Its `draining` update waits behind them.
#[test]
fn a_drain_waits_for_the_records_that_found_no_slot() {
    let (mut server, mut client, sent) = full(LARGE);
    client.engine.drain(client.now + s(10)).unwrap();
    for _ in 0..20 {
        let _ = client.pass(ms(100));
    }
    let stopped =
        |events: &[OwnedEvent]| events.iter().any(|event| matches!(event, OwnedEvent::Stopped { .. }));
    assert!(!stopped(&client.inbox.events), "a record has not left yet");
    let (came, reason) = heard_until_lost(&mut [&mut server, &mut client]);
    // A server without credit confirms by the reject that it repeats after a second.
    let _ = server.pass(s(2));
    until(&mut [&mut server, &mut client], "the stop", |nodes| stopped(&nodes[1].inbox.events));
    assert!(came.iter().map(|text| text.parse::<usize>().unwrap()).eq(0..sent), "all records, in order");
    assert_eq!(reason, LostReason::Orderly);
}

/// The host's `preparing` update waits for a slot. Slots come free before the engine's next turn.
#[test]
fn an_end_is_announced_although_an_earlier_notice_still_waits_for_a_slot() {
    transport::only_libzmq("slots come free between turns only there");
    for unregisters in [false, true] {
        let (mut server, mut client, sent) = full(LARGE);
        client.engine.prepare().unwrap();
        let mut came = 0;
        until(&mut [&mut server], "all records arrive", |nodes| {
            came += heard(&nodes[0].events()).len();
            // One record waits in the engine.
            came == sent - 1
        });
        if unregisters {
            client.engine.unregister(&Registration::Client(channel())).unwrap();
        } else {
            client.engine.stop(&mut client.inbox);
        }
        let (last, reason) = heard_until_lost(&mut [&mut server]);
        assert_eq!((last.len(), reason), (1, LostReason::Orderly));
    }
}

/// A record waits for a slot. The peer reads, and slots come free, but the engine does not turn before the end.
#[test]
fn a_waiting_record_leaves_before_the_end_of_its_connection_is_announced() {
    transport::only_libzmq("slots come free between turns only there");
    let check = |what, (mut receiver, mut sender, sent): (Node, Node, usize), end: &dyn Fn(&mut Node)| {
        let mut came = Vec::new();
        until(&mut [&mut receiver], "all but the waiting record", |nodes| {
            came.append(&mut heard(&nodes[0].events()));
            came.len() + 1 >= sent
        });
        end(&mut sender);
        came.append(&mut heard_until_lost(&mut [&mut receiver]).0);
        let is_all = came.iter().map(|text| text.parse::<usize>().unwrap()).eq(0..sent);
        assert!(is_all, "{what}: {} of {sent} records", came.len());
    };
    check("unregister", full(LARGE), &|client| {
        client.engine.unregister(&Registration::Client(channel())).unwrap();
        if transport::is_strict() {
            let _ = client.turn();
        }
    });
    let close = |node: &mut Node| {
        let peer = node.engine.snapshot().connections[0].peer.connection();
        assert!(node.engine.close(peer));
        let _ = node.turn();
    };
    let (a, mut b) = wakeful_testkit::mesh::mesh_pair_with(Node::without_credit());
    let sent = fill(&mut b, Target::Node(&mesh(), &rid("a")), LARGE);
    check("close by the node that was dialled", (a, b, sent), &close);
    let (mut a, b) = wakeful_testkit::mesh::mesh_pair_with(Node::without_credit());
    let sent = fill(&mut a, Target::Node(&mesh(), &rid("b")), LARGE);
    check("close by the node that has dialled", (b, a, sent), &close);
    let (mut a, b) = wakeful_testkit::mesh::mesh_pair_with(Node::without_credit());
    let sent = fill(&mut a, Target::Node(&mesh(), &rid("b")), LARGE);
    check("removal from the list of endpoints", (b, a, sent), &|node| {
        node.engine.set_node_endpoints(&mesh(), 0, &[]).unwrap();
        let _ = node.pass(s(20));
    });
}

/// Turns all nodes until the first one, a server, has lost its only client. Returns the records that the
/// server got meanwhile, and the reason of the loss.
fn heard_until_lost(nodes: &mut [&mut Node]) -> (Vec<String>, LostReason) {
    let mut events = Vec::new();
    until(nodes, "the client is lost", |nodes| {
        events.append(&mut nodes[0].events());
        matches!(events.last(), Some(OwnedEvent::Lost { .. }))
    });
    let Some(OwnedEvent::Lost { reason, .. }) = events.last() else { unreachable!() };
    (heard(&events), *reason)
}
