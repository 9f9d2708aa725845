//! The bytes of flow control, from raw peers.

use wakeful::{Endpoint, Lanes, LostReason, OwnedEvent, Pressure, Server};
use wakeful_testkit::mesh::{kinds, plain};
use wakeful_testkit::raw::{
    APPLICATION, HELLO, REJECT, Raw, RawNode, channel_request, channel_send, credit, head, host, node_send,
};
use wakeful_testkit::stream::{End, TCP, pass, run};
use wakeful_testkit::{CHANNEL, Config, Node, channel, ms, rid, transport, until};

const GRANT: u8 = 8;
const PIECE: u8 = 9;
const RECLAIM: u8 = 13;
const RELEASE: u8 = 14;

fn server() -> (Node, Endpoint) {
    let mut node = Node::new();
    let at = node.serve(Server::new(channel(), rid("server"), TCP[0].bind()).message_bytes_max(100_000));
    (node, at)
}

fn join(name: &str, at: &Endpoint, node: &mut Node) -> Raw {
    let mut raw = Raw::client(name, at);
    raw.admission.extensions = vec![2, 0, 0, 0, 8, 0, 1, 0, 0, 0, 1, 0, 0];
    raw.greet(node);
    node.events();
    raw
}

fn grant(numbers: [u64; 4]) -> Vec<u8> {
    head(GRANT, numbers.map(u64::to_be_bytes).as_flattened())
}

fn preamble(head: &[u8], bytes: u32) -> Vec<u8> {
    [&[0, head.len() as u8, 1][..], &bytes.to_be_bytes(), head].concat()
}

#[test]
fn a_grant_returns_the_cost_of_handled_and_discarded_messages() {
    let (mut node, at) = server();
    let mut raw = join("raw", &at, &mut node);
    raw.send(&channel_send("others"), &[b"no"]);
    raw.send(&channel_send(CHANNEL), &[b"hi"]);
    until(&mut [&mut node], "the message", |nodes| !nodes[0].events().is_empty());
    let _ = node.pass(ms(50));
    let cost = 2 * (512 + 32 + 3 + 4 + 12 + 2);
    assert_eq!(raw.wait(&mut node, GRANT).frames, [grant([cost + 65_536, cost, 1, 1])]);
}

#[test]
fn a_probe_passes_between_pieces_and_the_host_gets_one_message() {
    let (mut node, at) = server();
    let mut raw = join("raw", &at, &mut node);
    for piece in [&preamble(&channel_send(CHANNEL), 5)[..], b"hel", b"lo"] {
        assert_eq!(node.events(), []);
        raw.send(&head(PIECE, &[]), &[piece]);
        raw.sync(&mut node);
    }
    until(&mut [&mut node], "the message", |nodes| !nodes[0].inbox.events.is_empty());
    assert!(matches!(&node.events()[..], [OwnedEvent::Message { parts, .. }] if parts == &[b"hello"]));
}

#[test]
fn a_peer_that_breaks_a_rule_of_credit_is_lost_alone() {
    let (mut node, at) = server();
    let mut neighbour = join("neighbour", &at, &mut node);
    let send = channel_send(CHANNEL);
    let piece = |bytes: Vec<u8>| (head(PIECE, &[]), Some(bytes));
    let cases = [
        ("beyond the credit", vec![(send.clone(), Some(vec![0; 65_536]))]),
        ("a lower limit", vec![(grant([1, 0, 0, 0]), None)]),
        ("more consumed than sent", vec![(grant([1 << 20, 1, 0, 0]), None)]),
        ("more handled than sent", vec![(grant([1 << 20, 0, u64::MAX, 1]), None)]),
        ("a reclaim without its extension", vec![(head(RECLAIM, &[]), None)]),
        ("a release without its extension", vec![(head(RELEASE, &[0; 8]), None)]),
        ("announced beyond the limit", vec![piece(preamble(&send, 100_000))]),
        ("no preamble", vec![piece(vec![9; 40])]),
        ("a piece in pieces", vec![piece(preamble(&head(PIECE, &[]), 4))]),
        ("more than announced", vec![piece(preamble(&send, 4)), piece(vec![0; 5])]),
        ("an empty piece", vec![piece(preamble(&send, 4)), piece(vec![])]),
        ("a record between pieces", vec![piece(preamble(&send, 4)), (send.clone(), Some(vec![0]))]),
    ];
    for (name, records) in cases {
        let mut raw = join(name, &at, &mut node);
        for (head, part) in records {
            raw.send(&head, part.as_deref().as_slice());
        }
        raw.wait(&mut node, REJECT);
        neighbour.sync(&mut node);
        assert_eq!(kinds(&node.events()), [LostReason::Protocol.name()], "{name}");
    }
}

/// Joins with the extension for reclaiming, and uses credit until the window has doubled. Returns the unused credit.
fn join_and_grow(name: &str, at: &Endpoint, node: &mut Node) -> (Raw, u64) {
    let mut raw = Raw::client(name, at);
    raw.admission.extensions = vec![2, 0, 0, 0, 8, 0, 1, 0, 0, 0, 1, 0, 0, 5, 0, 0, 0, 0];
    raw.greet(node);
    raw.send(&channel_send(CHANNEL), &[&vec![0; 60_000 - (512 + 32 + 3 + 4 + 12)]]);
    assert_eq!(raw.wait(node, GRANT).frames, [grant([60_000 + 131_072, 60_000, 1, 0])]);
    node.events();
    (raw, 131_072)
}

#[test]
fn an_idle_sender_is_asked_for_its_credit_and_may_release_no_more_than_it_has() {
    let (mut node, at) = server();
    let whole = node.engine.snapshot().window_budget_free;
    let (mut unasked, _) = join_and_grow("unasked", &at, &mut node);
    unasked.send(&head(RELEASE, &[0; 8]), &[]);
    unasked.wait(&mut node, REJECT);
    let [(mut honest, unused), (mut greedy, _)] =
        ["honest", "greedy"].map(|it| join_and_grow(it, &at, &mut node));
    (0..6).for_each(|_| _ = node.pass(ms(1_000)));
    for (raw, cost) in [(&mut honest, unused - 65_536), (&mut greedy, unused + 1)] {
        assert_eq!(raw.wait(&mut node, RECLAIM).frames, [head(RECLAIM, &[])]);
        raw.send(&head(RELEASE, &cost.to_be_bytes()), &[]);
    }
    greedy.wait(&mut node, REJECT);
    assert_eq!(honest.wait(&mut node, GRANT).frames, [grant([60_000 + 131_072, 60_000 + 65_536, 1, 0])]);
    assert_eq!(node.engine.snapshot().window_budget_free, whole);
}

/// Sends on this lane so fast that a window with reclaim would double, and then stays idle.
fn keeps_its_first_window(lane: &mut Raw, send: &[u8], node: &mut Node) {
    let whole = node.engine.snapshot().window_budget_free;
    for round in 1..=3 {
        lane.send(send, &[&vec![0; 60_000 - (512 + 32 + 3 + 4) - send.len()]]);
        let used = round * 60_000;
        assert_eq!(lane.wait(node, GRANT).frames, [grant([used + 65_536, used, round, 0])]);
    }
    assert_eq!(node.engine.snapshot().window_budget_free, whole);
    // Four times the peer's deadline, in which a mesh node sends nothing on its completion lane.
    for _ in 0..60 {
        let _ = node.pass(ms(1_000));
        lane.sync(node);
        lane.answer();
    }
    assert_eq!((lane.taken(RECLAIM), node.ready_peers()), (vec![], 1));
}

/// Each extension is optional (WIRE.md), for a client, a server, and a mesh node that dials or listens.
#[test]
fn a_peer_that_offers_credit_without_reclaim_gets_grants_keeps_its_first_window_and_stays() {
    let (mut node, at) = server();
    keeps_its_first_window(&mut join("raw", &at, &mut node), &channel_send(CHANNEL), &mut node);

    let mut raw = Raw::server("raw");
    // Only the extension for calls lets a server send messages.
    raw.admission.extensions = [credit(1_024), vec![3, 0, 0, 0, 0]].concat();
    let mut node = Node::client("client", &raw.endpoint);
    raw.hello(&mut node);
    raw.admit(&mut node);
    keeps_its_first_window(&mut raw, &channel_send(CHANNEL), &mut node);

    let (mut node, at) = Node::listens(host("node"));
    let mut raw = RawNode::dialling("raw", &at);
    raw.admission.extensions = credit(1_024);
    raw.open(&mut node);
    keeps_its_first_window(raw.lane(APPLICATION), &node_send(), &mut node);

    let mut raw = RawNode::listening("raw");
    raw.admission.extensions = credit(1_024);
    let (mut node, _) = Node::join(plain("node").peer(raw.at()));
    raw.admit(&mut node);
    keeps_its_first_window(raw.lane(APPLICATION), &node_send(), &mut node);
}

#[test]
fn a_reject_that_passes_held_records_loses_none_of_them() {
    let (mut node, at) = server();
    let raw = join("raw", &at, &mut node);
    node.engine.set_pressure(Pressure::Paused);
    raw.send(&channel_send(CHANNEL), &[b"last"]);
    raw.send(&head(REJECT, &14_u32.to_be_bytes()), &[]);
    until(&mut [&mut node], "the reject", |nodes| nodes[0].ready_peers() == 0);
    node.engine.set_pressure(Pressure::Running);
    until(&mut [&mut node], "the loss", |nodes| nodes[0].inbox.events.len() == 3);
    assert_eq!(kinds(&node.events()), ["disconnected", "message", "rejected"]);
}

#[test]
fn a_listener_can_refuse_peers_without_credit() {
    let mut node = Node::new();
    let at = node.serve(Server::new(channel(), rid("server"), TCP[0].bind()).require_flow_control());
    join("credited", &at, &mut node);
    let mut base = Raw::client("base", &at);
    base.send(&head(HELLO, &base.admission.bytes()), &[]);
    assert_eq!(base.wait(&mut node, REJECT).reason(), 8);

    let lanes = Lanes { application: TCP[1].bind(), completion: TCP[1].bind() };
    let (mut node, at) = Node::listens(plain("node").listen(lanes).require_flow_control());
    let mut base = Node::without_credit();
    base.engine.join(plain("base").peer(at)).unwrap();
    until(&mut [&mut base, &mut node], "the refusal", |nodes| !nodes[0].inbox.events.is_empty());
    assert!(format!("{:?}", base.events()).contains("Refused(CapabilityMismatch)"));
}

/// Goes on with the engine of a node, whose host answers each request with this many bytes.
fn answering(node: Node, bytes: usize) -> End {
    let (now, mut end) = (node.now, TCP[0].end(node.into_engine()));
    (end.now, end.host.reply_bytes) = (now, Some(bytes));
    end
}

/// Returns whether the server has read this many requests, after the two records of the greeting.
fn has_read(server: &End, requests: u64) -> bool {
    server.status().received.records + server.status().unhandled == 2 + requests
}

#[test]
fn a_request_that_is_whole_in_its_first_piece_waits_for_room_too() {
    let (mut node, at) = server();
    let raw = join("raw", &at, &mut node);
    let mut ends = [answering(node, 50_000)];
    for number in 1..=140 {
        raw.send(&head(PIECE, &[]), &[&preamble(&channel_request(number, CHANNEL), 0)]);
        run(&mut ends, |[server]| has_read(server, number));
    }
    assert_eq!(ends[0].status().unhandled, 11);
}

#[test]
fn a_peer_that_is_judged_while_its_requests_wait_stops_no_neighbour() {
    transport::only_libzmq("a fenced connection exists only there");
    let (mut node, at) = Node::server_with(Config::default(), "server");
    let raw = join("raw", &at, &mut node);
    let mut ends = [answering(node, 1_500_000)];
    for number in 1..=135 {
        raw.send(&channel_request(number, CHANNEL), &[b"?"]);
        run(&mut ends, |[server]| has_read(server, number));
    }
    run(&mut ends, |ends| {
        pass(ends, ms(500));
        !ends[0].host.lost.is_empty()
    });
    (0..600).for_each(|number| _ = raw.try_send(&channel_request(1_000 + number, CHANNEL), &[b"?"]));
    let [mut server] = ends;
    server.host.reply_bytes = Some(8);
    let mut ends = [server, TCP[0].sender(&[at])];
    run(&mut ends, |[server, neighbour]| {
        neighbour.host.ready == 1 && server.engine.snapshot().counters.unadmitted >= 300
    });
    ends[1].ask(1);
    run(&mut ends, |[_, neighbour]| neighbour.host.replies == 1);
}
