//! A key moves to another member: a refused call hears of it, and the calls of the key can keep their order.

use wakeful::internal::OfferFlowControl;
use wakeful::{Client, MeshNode, Pressure, RequestId, SendError, Target};
use wakeful_testkit::channel;
use wakeful_testkit::mesh::{mesh, named, weight};
use wakeful_testkit::ms;
use wakeful_testkit::stream::{End, TCP, Way, pass, ready, run};
use wakeful_testkit::{seeded, transport};

/// Returns a caller, the paused owner of "key", and another server. The owner has handled one message.
fn group(
    way: Way,
    client: fn(Client) -> Client,
    node: fn(MeshNode) -> MeshNode,
) -> ([End; 3], wakeful::Endpoint) {
    let [(one, first), (other, second)] = [(); 2].map(|()| way.receiver());
    let mut list = [first, second];
    let caller = way.end(transport::engine(seeded())).dialling_as(&list, client, node);
    let mut ends = ready([caller, one, other]);
    ends[0].send_by_key(b"key", 8).unwrap();
    run(&mut ends, |[_, one, other]| one.host.messages + other.host.messages == 1);
    if ends[2].host.messages == 1 {
        ends.swap(1, 2);
        list.swap(0, 1);
    }
    ends[1].engine.set_pressure(Pressure::Paused);
    let [_, other] = list;
    (ends, other)
}

type Cause = fn(&mut [End; 3], wakeful::Endpoint, Way);

/// What takes the key from its owner.
const MOVES: [(&str, Cause); 5] = [
    ("weight 0", |ends, _, _| assert!(ends[1].engine.set_weight(&channel(), weight(0)))),
    ("drain", |ends, _, _| ends[1].engine.drain(None).unwrap()),
    ("relocation", |ends, _, _| ends[1].engine.relocate(None).unwrap()),
    ("drain of the registration", |ends, _, way| {
        ends[1].engine.drain_registration(&way.registration(), None).unwrap();
    }),
    ("off the list", |ends, other, _| ends[0].set_list(&[other])),
];

fn request_by_key(caller: &mut End, key: &[u8]) -> Result<RequestId, SendError> {
    caller.call_by_key(key, |engine, to| engine.request(to, &[b"?"], wakeful_testkit::s(600)))
}

/// Returns a caller that keeps the order of keys, a server that owns all keys, and one of the weight 0.
fn lone_owner(way: Way, has_flow_control: bool) -> [End; 3] {
    let [(owner, first), (mut other, second)] = [(); 2].map(|()| way.receiver());
    assert!(other.engine.set_weight(&channel(), weight(0)));
    let caller = way.end(transport::builder(seeded()).flow_control(has_flow_control).build().unwrap());
    ready([
        caller.dialling_as(&[first, second], Client::keep_key_order, MeshNode::keep_key_order),
        owner,
        other,
    ])
}

/// Moves all keys from the [`lone_owner`] to the other server.
fn move_all_keys(ends: &mut [End; 3]) {
    assert!(ends[1].engine.set_weight(&channel(), weight(0)));
    assert!(ends[2].engine.set_weight(&channel(), weight(100)));
    settle(ends);
}

/// Turns all ends until nothing is on its way. No time passes.
fn settle(ends: &mut [End; 3]) {
    wakeful_testkit::settle_by(|| {
        ends.iter_mut().for_each(End::turn);
        ends.iter_mut().any(|end| wakeful_testkit::is_busy(&mut end.engine))
    });
}

fn refuse(caller: &mut End) {
    assert_eq!(
        std::iter::repeat_with(|| caller.send_by_key(b"key", 10_000)).find_map(Result::err),
        Some(SendError::WouldBlock)
    );
}

#[test]
fn a_refused_call_by_key_gets_writable_when_the_key_moves() {
    let failure: (&str, Cause) = ("failure", |ends, _, _| ends[1].engine.fail().unwrap());
    for (way, (name, cause)) in
        TCP.into_iter().flat_map(|way| MOVES.into_iter().chain([failure]).map(move |it| (way, it)))
    {
        let (mut ends, other) = group(way, |it| it, |it| it);
        refuse(&mut ends[0]);
        cause(&mut ends, other, way);
        run(&mut ends, |[caller, ..]| caller.host.writable > 0);
        assert_eq!(ends[0].send_by_key(b"key", 10_000).err(), None, "{way:?}, {name}");
        run(&mut ends, |[.., other]| other.host.messages == 1);
        assert_eq!(ends[0].host.writable, 1, "{way:?}, {name}");
    }
}

#[test]
fn a_refused_call_gets_writable_when_its_own_host_may_call_no_more() {
    for way in TCP {
        let (mut ends, _) = group(way, |it| it, |it| it);
        refuse(&mut ends[0]);
        ends[0].engine.drain(None).unwrap();
        ends[0].turn();
        assert_eq!(
            (ends[0].host.writable, ends[0].send_by_key(b"key", 8)),
            (1, Err(SendError::ShuttingDown))
        );
    }
}

#[test]
fn a_moved_key_waits_until_its_old_owner_has_handled_the_earlier_messages() {
    for (way, (name, cause)) in TCP.into_iter().flat_map(|way| MOVES.map(|it| (way, it))) {
        let (mut ends, other) = group(way, Client::keep_key_order, MeshNode::keep_key_order);
        cause(&mut ends, other, way);
        if name == "off the list" {
            // The list acts at once, so the backlog would never form. The first message is still unconfirmed.
            assert_eq!(ends[0].send_by_key(b"key", 8), Err(SendError::WouldBlock));
        }
        (0..200).for_each(|_| _ = ends[0].send_by_key(b"key", 8));
        run(&mut ends, |[caller, ..]| caller.send_by_key(b"key", 8) == Err(SendError::WouldBlock));
        let (earlier, events) = (ends[0].sent, ends[0].host.writable);
        ends[1].engine.set_pressure(Pressure::Running);
        run(&mut ends, |ends| {
            pass(ends, ms(1));
            ends[0].host.writable > events
        });
        assert_eq!((ends[1].host.messages, ends[2].host.messages), (earlier, 0), "{way:?}, {name}");
        ends[0].send_by_key(b"key", 8).unwrap();
        run(&mut ends, |[.., other]| other.host.messages == 1);
    }
}

#[test]
fn a_moved_key_waits_for_a_pending_request_and_not_for_a_lost_owner() {
    for (way, is_lost) in TCP.into_iter().flat_map(|way| [(way, false), (way, true)]) {
        let (mut ends, _) = group(way, Client::keep_key_order, MeshNode::keep_key_order);
        let old_owner = ends[0].send_by_key(b"key", 8).unwrap().connection;
        request_by_key(&mut ends[0], b"key").unwrap();
        ends[1].engine.set_pressure(Pressure::Running);
        assert!(ends[1].engine.set_weight(&channel(), weight(0)));
        run(&mut ends, |ends| {
            pass(ends, ms(1));
            ends[0].send_by_key(b"key", 8).is_err()
                && ends[0].engine.delivery().pending == 0
                && ends[1].host.tokens.len() == 1
        });
        assert_eq!(ends[0].host.writable, 0);
        if is_lost {
            let connection = ends[1].status().peer.connection();
            assert!(ends[1].engine.close(connection));
        } else {
            // A later message to the old owner holds no key.
            ends[1].engine.set_pressure(Pressure::Paused);
            ends[0].engine.send(old_owner, &[b"later"]).unwrap();
            ends[1].answer(1);
        }
        run(&mut ends, |[caller, ..]| caller.host.writable == 1);
        ends[0].send_by_key(b"key", 8).unwrap();
        run(&mut ends, |[.., other]| other.host.messages == 1);
    }
}

#[test]
fn a_refused_call_makes_its_key_wait_for_no_other_call() {
    for way in TCP {
        let (mut ends, _) = group(
            way,
            |it| it.keep_key_order().requests_per_member_max(1),
            |it| it.keep_key_order().requests_per_member_max(1),
        );
        let old_owner = ends[0].send_by_key(b"key", 8).unwrap().connection;
        request_by_key(&mut ends[0], b"key").unwrap();
        ends[1].engine.set_pressure(Pressure::Running);
        run(&mut ends, |ends| {
            pass(ends, ms(1));
            ends[0].engine.delivery().pending == 0 && ends[1].host.tokens.len() == 1
        });
        // The old owner handles neither the message before the refused call nor the one after it.
        ends[1].engine.set_pressure(Pressure::Paused);
        ends[0].engine.send(old_owner, &[b"before"]).unwrap();
        assert_eq!(request_by_key(&mut ends[0], b"key"), Err(SendError::WouldBlock));
        ends[0].engine.send(old_owner, &[b"after"]).unwrap();
        assert!(ends[1].engine.set_weight(&channel(), weight(0)));
        ends[1].answer(1);
        run(&mut ends, |ends| {
            pass(ends, ms(1));
            ends[0].host.replies == 1 && ends[0].host.writable > 0
        });
        assert_eq!((request_by_key(&mut ends[0], b"key").err(), ends[1].host.messages), (None, 2), "{way:?}");
        run(&mut ends, |[.., other]| other.host.tokens.len() == 1);
    }
}

#[test]
fn a_key_of_a_new_member_waits_for_no_call_that_followed_its_arrival() {
    for way in TCP {
        let (mut ends, _) = group(way, Client::keep_key_order, MeshNode::keep_key_order);
        ends[1].engine.set_pressure(Pressure::Running);
        let owner = |ends: &mut [End; 3], key: &[u8]| ends[0].send_by_key(key, 8).map(|it| it.connection);
        let first = owner(&mut ends, b"key");
        let key = (0..=255).map(|key| [key]).find(|key| owner(&mut ends, key) != first).unwrap();
        assert!(ends[2].engine.set_weight(&channel(), weight(0)));
        run(&mut ends, |ends| {
            pass(ends, ms(1));
            owner(ends, &key) == first
        });
        let before = ends[2].host.messages;
        assert!(ends[2].engine.set_weight(&channel(), weight(100)));
        run(&mut ends, |ends| ends[0].send(8).is_ok() && ends[2].host.messages > before);
        run(&mut ends, |ends| {
            pass(ends, ms(1));
            ends[0].engine.delivery().pending == 0
        });
        ends[1].engine.set_pressure(Pressure::Paused);
        assert_eq!(owner(&mut ends, b"key"), first);
        assert_ne!(owner(&mut ends, &key).unwrap(), first.unwrap());
    }
}

#[test]
fn a_long_poll_without_a_key_holds_no_key() {
    for way in TCP {
        let (mut ends, _) = group(way, Client::keep_key_order, MeshNode::keep_key_order);
        ends[1].engine.set_pressure(Pressure::Running);
        ends[0].ask(2);
        ends[0].send_by_key(b"key", 8).unwrap();
        assert!(ends[1].engine.set_weight(&channel(), weight(0)));
        let begin = ends[0].now;
        run(&mut ends, |ends| {
            pass(ends, ms(1));
            let _ = ends[0].send_by_key(b"key", 8);
            ends[2].host.messages > 0
        });
        assert!(
            ends[1].host.tokens.len() == 1 && ends[0].host.failed == 0,
            "after {:?}",
            ends[0].now - begin
        );
    }
}

#[test]
fn each_kind_of_call_holds_its_key_back_once_that_has_moved() {
    type Call = fn(&mut End) -> Result<(), SendError>;
    let calls: [(&str, Call); 4] = [
        ("a large message", |it| it.call_by_key(b"key", |engine, to| engine.send(to, &[&vec![0; 70_000]]))),
        ("a message in an open batch", |it| {
            it.burst(2);
            it.call_by_key(b"key", |engine, to| engine.send(to, &[&2_u64.to_le_bytes()]))
        }),
        ("a message with a receipt", |it| it.send_by_key(b"key", 8).map(drop)),
        ("a request", |it| request_by_key(it, b"key").map(drop)),
    ];
    for (way, (name, call)) in TCP.into_iter().flat_map(|way| calls.map(|it| (way, it))) {
        let mut ends = lone_owner(way, true);
        ends[1].engine.set_pressure(Pressure::Paused);
        call(&mut ends[0]).unwrap();
        move_all_keys(&mut ends);
        assert_eq!(ends[0].send_by_key(b"key", 8), Err(SendError::WouldBlock), "{way:?}, {name}");
        assert_eq!(request_by_key(&mut ends[0], b"key"), Err(SendError::WouldBlock), "{way:?}, {name}");
    }
}

#[test]
fn a_request_holds_only_its_own_key_until_the_last_of_that_key_has_ended() {
    for (way, has_flow_control) in TCP.into_iter().flat_map(|way| [(way, true), (way, false)]) {
        let mut ends = lone_owner(way, has_flow_control);
        let keys: [&[u8]; 4] = [b"long", b"key", b"key", b"other"];
        let [_, first, second, other] = keys.map(|key| request_by_key(&mut ends[0], key).unwrap());
        ends[0].send(8).unwrap();
        move_all_keys(&mut ends);
        request_by_key(&mut ends[0], b"new").unwrap();
        assert_eq!(request_by_key(&mut ends[0], b"key"), Err(SendError::WouldBlock));
        for (request, writable) in [(other, 0), (second, 0), (first, 1)] {
            assert!(ends[0].engine.cancel(request));
            settle(&mut ends);
            assert_eq!(ends[0].host.writable, writable, "{way:?}");
        }
        request_by_key(&mut ends[0], b"key").unwrap();
        assert_eq!(request_by_key(&mut ends[0], b"long"), Err(SendError::WouldBlock));
        run(&mut ends, |[.., other]| other.host.tokens.len() == 2);
    }
}

#[test]
fn a_request_holds_its_key_only_on_its_own_channel() {
    let way = TCP.into_iter().find(|way| way.is_mesh).unwrap();
    let (mesh, second) = (mesh(), named("second"));
    let (owner, first) = way.receiver();
    let (mut other, at) = way
        .end(transport::engine(seeded()))
        .listening_as(|it| it, |it| it.serve(named("second"), weight(100)));
    assert!(other.engine.set_weight(&channel(), weight(0)));
    let caller = way.end(transport::engine(seeded()));
    let mut ends = ready([
        caller.dialling_as(&[first, at], Client::keep_key_order, MeshNode::keep_key_order),
        owner,
        other,
    ]);
    let holding = request_by_key(&mut ends[0], b"key").unwrap();
    move_all_keys(&mut ends);
    assert_eq!(request_by_key(&mut ends[0], b"key"), Err(SendError::WouldBlock));
    ends[0]
        .engine
        .request(Target::MeshKeyed(&mesh, &second, b"key"), &[b"?"], wakeful_testkit::s(600))
        .unwrap();
    assert!(ends[0].engine.cancel(holding));
    request_by_key(&mut ends[0], b"key").unwrap();
    run(&mut ends, |[.., other]| other.host.tokens.len() == 2);
}

#[test]
fn keys_that_are_released_between_two_turns_share_one_writable() {
    let mut ends = lone_owner(TCP[0], true);
    let requests = [0, 1, 2].map(|key| request_by_key(&mut ends[0], &[key]).unwrap());
    move_all_keys(&mut ends);
    for (key, request) in (0..).zip(requests) {
        assert_eq!(request_by_key(&mut ends[0], &[key]), Err(SendError::WouldBlock));
        assert!(ends[0].engine.cancel(request));
    }
    settle(&mut ends);
    assert_eq!(ends[0].host.writable, 1);
}
