//! A backlog is served in shares, and `turn_for` saves the turns between them.

use std::time::Duration;

use wakeful::{Event, Server, Transport, host_fn};
use wakeful_testkit::Config;
use wakeful_testkit::{Node, any, arrive, channel, clock, ms, rid, s, seeded, settle, transport, until};

/// Returns a server whose clients have sent so many messages, in batches of 50.
fn flooded<const N: usize>(messages: [usize; N]) -> (Node, [Node; N]) {
    clock::set_tick(Duration::from_nanos(50));
    let config = Config { share_time_max: ms(10), receiving_time_max: ms(100), ..seeded() };
    transport::pin(Transport::Direct);
    let mut server = Node::at_present(transport::builder_on(Transport::Direct, config).build().unwrap());
    let at = server.serve(Server::new(channel(), rid("server"), any()).skip_expired_requests());
    let mut clients: [Node; N] = std::array::from_fn(|number| Node::client(&number.to_string(), &at));
    let mut nodes: Vec<_> = clients.iter_mut().chain([&mut server]).collect();
    until(&mut nodes, "all clients", |nodes| {
        nodes[N].ready_peers() == N && nodes.iter().all(|it| it.ready_peers() > 0)
    });
    settle(&mut nodes);
    for (number, client) in clients.iter_mut().enumerate() {
        for _ in 0..messages[number] / 50 {
            let mut outbox = client.engine.outbox();
            (0..50).for_each(|_| outbox.send(&channel(), &[&[number as u8]]).unwrap());
            outbox.flush();
        }
    }
    arrive();
    (server, clients)
}

fn turns(node: &Node) -> u32 {
    let text = node.engine.metrics().to_string();
    text.lines()
        .find_map(|line| line.strip_prefix("wakeful_turn_duration_seconds_count ")?.parse().ok())
        .unwrap()
}

#[test]
fn the_rotations_of_turn_for_need_fewer_turns_and_keep_the_cap_of_64_records() {
    let (mut server, _clients) = flooded([1_000, 1_000]);
    let (before, mut senders) = (turns(&server), Vec::new());
    let report = server.engine.turn_for(
        s(1),
        &mut host_fn(|event, _| {
            if let Event::Message { parts, .. } = event {
                senders.push(parts[0][0]);
            }
        }),
    );
    let shares: Vec<_> = senders.chunk_by(|one, next| one == next).map(<[u8]>::len).collect();
    assert_eq!(shares, [vec![64; 30], vec![40; 2]].concat());
    assert!(!report.work_left && report.records >= 2_000, "{report:?}");
    assert!(turns(&server) - before < 8, "{}", turns(&server) - before);
}

#[test]
fn a_single_turn_has_one_rotation() {
    let (mut server, _clients) = flooded([1_000]);
    let mut messages = 0;
    let report = server
        .engine
        .turn(&mut host_fn(|event, _| messages += usize::from(matches!(event, Event::Message { .. }))));
    assert_eq!((messages, report.work_left), (64, true));
}

#[test]
fn turn_for_finds_a_quiet_peers_message_in_the_middle_of_a_backlog() {
    let (mut server, [_flooder, mut quiet]) = flooded([1_000, 0]);
    let mut senders = Vec::new();
    let mut host = host_fn(|event, _| {
        let Event::Message { parts, .. } = event else { return };
        senders.push(parts[0][0]);
        clock::spend(Duration::from_nanos(200));
        if senders.len() == 300 {
            quiet.engine.send(&channel(), &[&[1]]).unwrap();
            quiet.engine.flush();
            arrive();
        }
    });
    server.engine.turn_for(s(1), &mut host).polled().unwrap();
    // The 20 µs between two polls end within two shares, and a third can precede the quiet peer's.
    let at = senders.iter().position(|sender| *sender == 1).unwrap();
    assert!(at <= 300 + 3 * 64, "{at}");
}

#[test]
fn turn_for_reads_a_cancellation_ahead_before_the_next_share() {
    let (mut server, [mut client]) = flooded([100]);
    let request = client.engine.request(&channel(), &[b"job"], s(1)).unwrap();
    client.engine.flush();
    assert!(client.engine.cancel(request));
    client.turn().polled().unwrap();
    arrive();
    let mut host = host_fn(|event, _| assert!(!matches!(event, Event::Request { .. })));
    server.engine.turn_for(s(1), &mut host).polled().unwrap();
    assert_eq!(server.engine.snapshot().counters.requests_expired, 1);
}
