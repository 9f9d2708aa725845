//! Tests of a listener's file descriptors. The end of a transport can be reported before or after the first
//! record from it is read.

use super::*;
use crate::io::{Io, Limits, Listen, Mechanism};
use crate::rotation::{AccountKey, Caps, Rotation};
use crate::state::connection::Route;
use crate::state::connection::phase::Phase;

/// Makes a table with one listening lane and two accepted connections. Neither is bound to a file descriptor.
fn with_listener() -> (Io, Table, LaneIx, [ConnectionIx; 2]) {
    let mut io = Io::new(Limits { hwm: 10 }, false).unwrap();
    let (id, _) = io
        .listen(
            Listen::Router { identity: b'A' },
            &"tcp://127.0.0.1:0".parse().unwrap(),
            0,
            0,
            Mechanism::Null,
        )
        .unwrap();
    let key = Rotation::<()>::new(Caps::default()).add_shared(0);
    let mut table = Table::new(EngineNumber::next());
    let attached = Attached::Listener(Listener::new(TopologyIx::at(0)));
    let lane = table.insert_lane(LaneEntry { id, key, attached, traffic: Traffic::Application });
    let connections = [b"route-1", b"route-2"].map(|route| {
        let side = Side::Accepted { route: Route::from_slice(route), fd: None };
        let id = table.next_id();
        table.insert(Connection::new(
            id,
            TopologyIx::at(0),
            lane,
            side,
            Phase::AwaitingHello,
            AccountKey::NONE,
        ))
    });
    (io, table, lane, connections)
}

#[test]
fn a_disconnect_ends_the_connection_that_claims_its_file_descriptor_later() {
    let (_io, mut table, lane, [first, second]) = with_listener();
    assert_eq!((table.accepted(lane, 7), table.silent()), (None, 1));
    assert_eq!((table.disconnected(lane, 7), table.silent()), (None, 0));
    assert!(table.listener(lane).unwrap().is_gone(7));
    assert_eq!(table.bind_fd(first, Some(7)), Some(first), "its transport ended before its hello arrived");
    table.verify();
    assert_eq!(table.accepted(lane, 7), None);
    assert!(!table.listener(lane).unwrap().is_gone(7), "the system reused the descriptor");
    assert_eq!(table.bind_fd(second, Some(7)), None);
    table.verify();
    assert_eq!((table.disconnected(lane, 7), table.silent()), (Some(second), 0));
    table.verify();
}

#[test]
fn reusing_a_file_descriptor_ends_the_connection_that_had_it() {
    let (_io, mut table, lane, [first, second]) = with_listener();
    table.accepted(lane, 7);
    assert_eq!((table.bind_fd(first, Some(7)), table.silent()), (None, 0));
    assert_eq!(table.bind_fd(second, Some(7)), Some(first), "the older claimant has ended");
    table.verify();
    assert_eq!((table.accepted(lane, 7), table.silent()), (Some(second), 1));
    table.verify();
}
