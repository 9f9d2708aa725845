//! The clause of contract §10 on sessions.

use wakeful::{CloseReason, NoRoute, SendError, SessionOutcome, Unanswered};
use wakeful_testkit::{s, settle};

use super::kit::*;

/// After a reconnect, the ids, the reply route and the requests of the earlier session reach nothing. (Reconnect 1)
#[test]
fn nothing_of_a_session_is_reused_after_a_reconnect() {
    let mut server = Rig::new();
    let mut client = Rig::dialling(server.address);
    let (dialled, accepted) = (client.opened(), server.opened());
    client.outbox().session_request(dialled, HI, s(60)).unwrap();
    client.node.flush();
    let old = server.token();
    server.outbox().close_session(accepted, CloseReason::Idle, "");
    server.node.flush();
    assert!(matches!(
        client.next(),
        Told::Completed { outcome: SessionOutcome::Unanswered(Unanswered::RouteLost), .. }
    ));
    assert_eq!((client.closed().0, server.closed().0), (dialled, accepted));
    // Both sockets close, so the next session takes the same places.
    settle(&mut [&mut client.node, &mut server.node]);

    client.pass(s(1));
    let again = client.opened();
    assert!(again != dialled && server.opened() != accepted);
    let asked = client.outbox().session_request(again, HI, s(60)).unwrap();
    client.node.flush();
    let new = server.token();
    assert_eq!(server.outbox().reply(old, &[b"old"]).unwrap_err().error, SendError::RequestGone);
    for (rig, id) in [(&mut server, accepted), (&mut client, dialled)] {
        assert_eq!(rig.outbox().push(id, HI), Err(SendError::RouteNotConnected(NoRoute::Lost)));
        assert!(!rig.outbox().close_session(id, CloseReason::Idle, ""));
    }
    server.outbox().reply(new, &[b"new"]).unwrap();
    server.node.flush();
    let Told::Completed { request, outcome: SessionOutcome::Response(packet), .. } = client.next() else {
        panic!()
    };
    assert_eq!((request, packet.as_packet().payload()), (asked, &b"new"[..]));
    server.is_quiet();
}
