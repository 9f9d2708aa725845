//! Requests that wait in a queue of the host.

use wakeful::{DeclineReason, OwnedEvent, Registration};
use wakeful_testkit::mesh::mesh;
use wakeful_testkit::{Node, channel, ms, s, until};

use super::{KINDS, Kind, Policy, await_tokens};
use crate::sessions::kit::{Rig, error};

fn declined(caller: &mut Node, server: &mut Node) -> DeclineReason {
    let mut reason = None;
    until(&mut [caller, server], "the refusal", |nodes| {
        reason = nodes[0].events().into_iter().find_map(|event| match event {
            OwnedEvent::Declined { reason, .. } => Some(reason),
            _ => None,
        });
        reason.is_some()
    });
    reason.unwrap()
}

#[test]
fn a_queued_request_is_declined_when_it_has_waited_too_long_or_has_expired() {
    for kind in KINDS {
        let (mut caller, mut server) = kind.pair(Policy::WaitAtMost(ms(50)));
        for (timeout, reason) in
            [(s(9), DeclineReason::CapacityExceeded), (ms(51), DeclineReason::DeadlineExceeded)]
        {
            kind.ask(&mut caller, timeout);
            let token = await_tokens(&mut [&mut server, &mut caller], 1).remove(0);
            let _ = server.pass(ms(50));
            let token = server.engine.check_request(token).unwrap();
            let _ = server.pass(ms(1));
            assert_eq!(server.engine.check_request(token), None);
            assert_eq!(declined(&mut caller, &mut server), reason);
        }
        let counters = server.engine.snapshot().counters;
        assert_eq!((counters.requests_shed, counters.requests_expired), (1, 1));
    }
}

#[test]
fn a_queued_request_is_declined_in_a_drain_of_the_host_or_of_its_registration() {
    for (kind, is_whole) in KINDS.into_iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        let (mut caller, mut server) = kind.pair(Policy::HandleAll);
        kind.ask(&mut caller, s(9));
        let token = await_tokens(&mut [&mut server, &mut caller], 1).remove(0);
        let end =
            if kind == Kind::Mesh { Registration::MeshNode(mesh()) } else { Registration::Server(channel()) };
        if is_whole {
            server.engine.drain(None).unwrap();
        } else {
            server.engine.drain_registration(&end, None).unwrap();
        }
        assert_eq!(server.engine.check_request(token), None);
        assert_eq!(declined(&mut caller, &mut server), DeclineReason::ShuttingDown);
    }
}

#[test]
fn the_queued_request_of_a_lost_caller_is_handled_unless_expired_ones_are_skipped_or_the_host_has_stopped() {
    for (policy, is_handled) in [(Policy::HandleAll, true), (Policy::SkipExpired, false)] {
        let (mut caller, mut server) = Kind::ClientServer.pair(policy);
        Kind::ClientServer.ask(&mut caller, s(9));
        let token = await_tokens(&mut [&mut server, &mut caller], 1).remove(0);
        drop(caller);
        until(&mut [&mut server], "the loss", |nodes| nodes[0].engine.request_status(&token).is_none());
        let token = server.engine.check_request(token);
        assert_eq!(token.is_some(), is_handled);
        server.engine.stop(&mut server.inbox);
        assert_eq!(token.and_then(|token| server.engine.check_request(token)), None);
        let counters = server.engine.snapshot().counters;
        assert_eq!(
            (counters.work_refused, counters.requests_expired),
            (is_handled.into(), (!is_handled).into())
        );
    }
}

#[test]
fn the_queued_request_of_a_session_fails_in_a_drain() {
    let mut rig = Rig::new();
    let (socket, _) = rig.open();
    let token = rig.asked(&socket, 7);
    let token = rig.outbox().check_request(token).unwrap();
    rig.node.engine.drain_sessions(&channel(), None).unwrap();
    assert_eq!(rig.outbox().check_request(token), None);
    rig.sends(&socket, &error(7, "ShuttingDown", "ShuttingDown"));
}
