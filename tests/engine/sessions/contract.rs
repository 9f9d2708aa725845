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

#[test]
fn a_watched_request_is_given_up_before_its_session_closes() {
    let mut rig = Rig::new();
    let (socket, _) = rig.open();
    let [watched, answered, _unwatched] = [1, 2, 3].map(|sequence| rig.asked(&socket, sequence));
    rig.node.engine.watch_request(&watched);
    rig.node.engine.watch_request(&answered);
    assert_eq!(rig.node.engine.send_piece(&answered, &[b"!"]), Err(wakeful::SendError::Unsupported));
    rig.outbox().session_reply(answered, HI).unwrap();
    drop(socket);
    rig.until("two events", |rig| rig.node.inbox.events.len() >= 2);
    let first = rig.node.inbox.events.remove(0);
    assert!(
        matches!(first, wakeful::OwnedEvent::GivenUp { reply, .. } if reply == watched.id()),
        "{first:?}"
    );
    rig.closed();
}
