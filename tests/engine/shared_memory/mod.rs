//! Connections whose bytes move through rings. With `TRANSPORT=rings`, the `ipc://` tests of all other subjects use them too.

mod bad_peers;
mod freshness;
mod readiness;

use wakeful::{Endpoint, EngineBuilder, LostReason, OwnedEvent, Publisher, Secret, Subscriber, Transport};
use wakeful_testkit::stream::{End, Way, assert_no_loss, pass, ready, run};
use wakeful_testkit::tls::USUAL;
use wakeful_testkit::{Config, Dice, Node, any_path, channel, ms, s, transport, until};

const IPC: Way = Way { is_mesh: false, is_ipc: true };
const RING: u32 = 64 << 10;
/// The memory of one connection.
const MAPPED: u64 = 2 * RING as u64 + 4_096;

fn sharing() -> EngineBuilder {
    let builder = transport::builder_on(Transport::Direct, Config::default());
    builder.strict_budget(transport::is_strict()).shared_memory_bytes_max(100 * MAPPED).ring_bytes(RING)
}

fn end() -> End {
    IPC.end(sharing().build().unwrap())
}

fn pair(way: Way, listener: EngineBuilder, dialler: EngineBuilder) -> [End; 2] {
    let (receiver, at) = way.end(listener.build().unwrap()).listening();
    ready([receiver, way.end(dialler.build().unwrap()).dialling(&[at])])
}

fn publisher(builder: EngineBuilder) -> (End, Endpoint) {
    let mut end = IPC.end(builder.build().unwrap());
    let bound = end.engine.bind_publisher(Publisher::new(channel(), any_path())).unwrap();
    (end, (&bound).try_into().unwrap())
}

fn subscriber(builder: EngineBuilder, at: Endpoint) -> End {
    let mut end = IPC.end(builder.build().unwrap());
    end.engine.subscribe(Subscriber::new(channel()).filter(b"t").publisher(at)).unwrap();
    end
}

/// Returns for each subscriber whose filter has arrived whether it has rings.
fn subscribers_with_rings(publisher: &End) -> Vec<bool> {
    let subscribers = publisher.engine.snapshot().subscribers;
    subscribers.iter().filter(|it| it.filters > 0).map(|it| it.has_shared_memory).collect()
}

fn mapped(end: &End) -> u64 {
    end.engine.snapshot().shared_memory_bytes
}

/// Passes messages of many sizes from the second end to the first.
fn exchange(ends: &mut [End]) {
    let mut dice = Dice(ends[1].sent + 1);
    let before = ends[0].host.messages;
    let total = ends[1].sent + 60;
    run(ends, |ends| {
        let scale = dice.index(19);
        let count = total.min(ends[1].sent + 3);
        ends[1].fill(count, 8 + dice.index(1 << scale));
        ends[0].host.messages == before + 60
    });
}

#[test]
fn records_of_any_size_pass_and_the_memory_returns_at_the_end() {
    for (way, lanes) in [(IPC, 1), (Way { is_mesh: true, ..IPC }, 2)] {
        let mut ends = pair(way, sharing(), sharing().ring_bytes(1 << 20));
        exchange(&mut ends);
        for end in &ends {
            assert!(
                end.status().has_shared_memory && end.engine.snapshot().to_string().contains("shared memory")
            );
            let metrics = end.engine.metrics().to_string();
            assert!(
                metrics.contains(&format!("\nwakeful_shared_memory_bytes {}\n", lanes * MAPPED)),
                "{metrics}"
            );
            assert!(metrics.contains(&format!("\nwakeful_shared_memory_connections {lanes}\n")));
        }
        ends[1].fill(70, 50_000);
        ends[1].engine.drain(ends[1].now + s(10)).unwrap();
        run(&mut ends, |ends| {
            pass(ends, ms(5));
            ends.iter().all(|end| mapped(end) == 0 && !end.host.lost.is_empty())
        });
        assert_eq!((ends[0].host.messages, ends[0].host.lost[0].0), (70, LostReason::Orderly));
    }
}

#[test]
fn a_connection_stays_on_its_socket_if_either_end_cannot_share() {
    let unable = [
        sharing().shared_memory_bytes_max(0),
        sharing().shared_memory_bytes_max(MAPPED - 1),
        sharing().transport(Transport::Libzmq),
    ];
    let secured = sharing().tls(USUAL.1.trusting(&USUAL.0).server_name("127.0.0.1").unwrap());
    let pairs = unable.into_iter().flat_map(|it| [(it.clone(), sharing()), (sharing(), it)]);
    for (listener, dialler) in pairs.chain([(secured.clone(), secured)]) {
        let mut ends = pair(IPC, listener, dialler);
        exchange(&mut ends);
        assert!(ends.iter().all(|end| !end.status().has_shared_memory && mapped(end) == 0));
        assert_no_loss(&ends);
    }
}

#[test]
fn connections_beyond_the_bound_use_their_sockets() {
    let (server, at) = IPC.end(sharing().shared_memory_bytes_max(2 * MAPPED).build().unwrap()).listening();
    let client = || end().dialling(std::slice::from_ref(&at));
    let ends = ready(vec![server, client(), client(), client()]);
    assert_eq!(ends[1..].iter().filter(|end| end.status().has_shared_memory).count(), 2);
    assert_eq!(mapped(&ends[0]), 2 * MAPPED);
}

#[test]
fn a_subscriber_that_cannot_share_leaves_the_bound_to_one_that_can() {
    let (source, at) = publisher(sharing().shared_memory_bytes_max(MAPPED));
    let with_bound = |bytes| subscriber(sharing().shared_memory_bytes_max(bytes), at.clone());
    // This one asks, but has no room.
    let mut ends = vec![source, with_bound(1)];
    run(&mut ends, |ends| subscribers_with_rings(&ends[0]) == [false]);
    assert_eq!(mapped(&ends[0]), 0);
    ends.extend([0, 0, MAPPED].map(with_bound));
    run(&mut ends, |ends| subscribers_with_rings(&ends[0]).len() == 4);
    assert_eq!(subscribers_with_rings(&ends[0]), [false, false, false, true]);
    assert_eq!(ends[0].engine.snapshot().to_string().matches("shared memory").count(), 1);
}

#[test]
fn a_crowd_without_room_takes_nothing_from_those_that_connect_with_it() {
    let (source, at) = publisher(sharing().shared_memory_bytes_max(5 * MAPPED));
    let bounds = [MAPPED - 1; 40].into_iter().chain([MAPPED; 5]);
    let mut ends = vec![source];
    ends.extend(bounds.map(|bytes| subscriber(sharing().shared_memory_bytes_max(bytes), at.clone())));
    run(&mut ends, |ends| subscribers_with_rings(&ends[0]).len() == 45);
    assert_eq!(ends[41..].iter().map(mapped).collect::<Vec<_>>(), [MAPPED; 5]);
}

#[test]
fn a_default_ring_takes_as_much_as_the_socket_from_a_publisher_that_stops_turning() {
    let builder =
        transport::builder_on(Transport::Direct, Config::default()).shared_memory_bytes_max(1 << 30);
    let (source, at) = publisher(builder.clone());
    let mut ends = [source, subscriber(builder, at)];
    run(&mut ends, |ends| subscribers_with_rings(&ends[0]) == [true]);
    for _ in 0..400 {
        ends[0].engine.publish(&channel(), b"t", &[&[7; 10_000]]).unwrap();
    }
    ends[0].flush();
    run(&mut ends[1..], |ends| {
        ends[0].host.others.iter().filter(|it| matches!(it, OwnedEvent::Published { .. })).count() == 400
    });
}

#[test]
fn each_form_of_the_handshake_gives_a_subscriber_rings() {
    let secret = Secret::new("a secret that both ends know").unwrap();
    let publisher = || Publisher::new(channel(), any_path());
    let subscriber = || Subscriber::new(channel()).filter(b"");
    for (publisher, subscriber) in [
        (publisher(), subscriber()),
        (publisher().numbered(), subscriber().numbered()),
        (publisher().subscribers_max(1), subscriber()),
        (publisher().secret(secret.clone()), subscriber().secret(secret)),
    ] {
        let [mut source, mut sink] = [(); 2].map(|()| Node::of(sharing().build().unwrap()));
        let at = source.engine.bind_publisher(publisher.retain_latest(1 << 20)).unwrap();
        let record = vec![7; 3 * RING as usize];
        source.engine.publish(&channel(), b"t", &[&record]).unwrap();
        sink.engine.subscribe(subscriber.publisher((&at).try_into().unwrap())).unwrap();
        until(&mut [&mut sink, &mut source], "the record", |nodes| {
            nodes[0]
                .events()
                .iter()
                .any(|it| matches!(it, OwnedEvent::Published { parts, .. } if parts[0] == record))
        });
        assert!(sink.engine.snapshot().sources[0].has_shared_memory);
        assert!(source.engine.snapshot().subscribers[0].has_shared_memory);
    }
}

#[test]
fn a_frozen_peer_gets_its_verdict_after_15_s() {
    let mut ends = pair(IPC, sharing(), sharing());
    for second in 1..=15 {
        assert_eq!(ends[0].host.lost, [], "before second {second}");
        pass(&mut ends, s(1));
        ends[0].turn();
    }
    pass(&mut ends, s(1));
    run(&mut ends[..1], |ends| !ends[0].host.lost.is_empty());
    assert_eq!(ends[0].host.lost[0].0, LostReason::Silence(wakeful::Silence::NoAnswer));
}
