//! Time-outs and cancellations reach the server.

use std::time::Duration;

use wakeful::{DeclineReason, Event, OwnedEvent, Pressure, host_fn};
use wakeful_testkit::mesh::count;
use wakeful_testkit::stream::STEP;
use wakeful_testkit::{Node, clock, ms, s, seeded, settle, spend, transport, until};

use super::{KINDS, Kind, Policy, await_tokens, peer, tokens};

/// Cancels 50 requests, lets 50 time out, and keeps waiting for one.
fn give_up_a_hundred(kind: Kind, caller: &mut Node) {
    let cancelled: Vec<_> = (0..50).map(|_| kind.ask(caller, s(60))).collect();
    for _ in 0..50 {
        kind.ask(caller, ms(100));
    }
    kind.ask(caller, s(60));
    let _ = caller.turn();
    assert!(cancelled.into_iter().all(|request| caller.engine.cancel(request)));
    let _ = caller.pass(ms(100));
}

#[test]
fn a_server_can_tell_which_requests_were_cancelled_and_which_timed_out() {
    for kind in KINDS {
        let (mut caller, mut server) = kind.pair(Policy::HandleAll);
        give_up_a_hundred(kind, &mut caller);
        let all = await_tokens(&mut [&mut server, &mut caller], 101);
        until(&mut [&mut server, &mut caller], "the news", |nodes| {
            all[..100].iter().all(|token| nodes[0].engine.request_status(token).unwrap().is_expired())
        });
        for (at, token) in all.iter().enumerate() {
            let status = server.engine.request_status(token).unwrap();
            assert_eq!(
                (status.is_cancelled, status.time_left),
                (at < 50, Some(s(if at / 50 == 1 { 0 } else { 60 })))
            );
        }
        drop(caller);
        until(&mut [&mut server], "the loss", |nodes| nodes[0].engine.request_status(&all[100]).is_none());
    }
}

#[test]
fn a_server_that_stood_still_skips_and_counts_expired_requests() {
    for kind in KINDS {
        // Of a hundred small writes to a socket that nobody reads, TCP would hold the last ones back for a timer.
        let caller = Node::of(transport::builder(seeded()).deferred_flush(true).build().unwrap());
        let (mut caller, mut server) = kind.pair_of(caller, Node::new(), Policy::SkipExpired);
        give_up_a_hundred(kind, &mut caller);
        settle(&mut [&mut caller]);
        server.now += ms(100);
        until(&mut [&mut server, &mut caller], "all requests", |nodes| {
            nodes[0].inbox.events.len() as u64 + nodes[0].engine.snapshot().counters.requests_expired == 101
        });
        assert_eq!(tokens(&mut server).len(), 1, "{kind:?}");
    }
}

/// Returns a caller, and a server that reads only a few frames in a turn of 50 µs.
fn pair_with_slow_reading(kind: Kind) -> (Node, Node) {
    let pair = kind.pair(Policy::SkipExpired);
    clock::set_tick(Duration::from_micros(10));
    pair
}

/// Makes requests in frames of their own.
fn ask_singly(kind: Kind, caller: &mut Node, timeout: Duration) {
    for _ in 0..40 {
        kind.ask(caller, timeout);
        caller.flush();
    }
}

/// Returns how many requests one call with a small budget hands to the host.
fn answer_briefly(server: &mut Node) -> usize {
    let mut handled = 0;
    let mut host = host_fn(|event, outbox| {
        if let Event::Request { token, .. } = event {
            handled += 1;
            outbox.reply(token, &[]).unwrap();
        }
    });
    let _ = server.engine.turn_for(Duration::from_micros(50), &mut host);
    handled
}

#[test]
fn after_a_stall_no_request_is_handled_whose_cancellation_has_arrived() {
    for kind in KINDS {
        let (mut caller, mut server) = pair_with_slow_reading(kind);
        ask_singly(kind, &mut caller, ms(500));
        let _ = caller.pass(ms(600));
        kind.ask(&mut caller, s(60));
        settle(&mut [&mut caller]);
        spend(s(3));
        let handled: usize = (0..1_000).map(|_| answer_briefly(&mut server)).sum();
        assert_eq!((handled, server.engine.snapshot().counters.requests_expired), (1, 40), "{kind:?}");
    }
}

#[test]
fn that_holds_after_an_earlier_stall_that_has_brought_only_a_probe() {
    for kind in KINDS {
        let (mut caller, mut server) = pair_with_slow_reading(kind);
        caller.now += s(5);
        settle(&mut [&mut caller]);
        spend(s(5));
        (0..300).for_each(|_| _ = answer_briefly(&mut server));
        ask_singly(kind, &mut caller, ms(500));
        let _ = caller.pass(ms(600));
        settle(&mut [&mut caller]);
        spend(s(3));
        assert_eq!((0..1_000).map(|_| answer_briefly(&mut server)).sum::<usize>(), 0, "{kind:?}");
    }
}

#[test]
fn a_loop_at_1_hz_gets_requests_although_more_keep_coming() {
    for kind in KINDS {
        let (mut caller, mut server) = pair_with_slow_reading(kind);
        ask_singly(kind, &mut caller, s(600));
        let is_served = (0..60).any(|second| {
            if second % 2 == 0 {
                kind.ask(&mut caller, s(600));
            }
            settle(&mut [&mut caller]);
            spend(s(1));
            answer_briefly(&mut server) > 0
        });
        assert!(is_served, "{kind:?}");
    }
}

#[test]
fn cancelled_requests_that_wait_for_credit_never_leave() {
    for kind in KINDS {
        let (mut caller, mut server) = kind.pair(Policy::SkipExpired);
        let to = peer(&caller, "server");
        caller.engine.send(&to, &[&vec![0; 1 << 20]]).unwrap();
        for at in 0..1_000 {
            let request = kind.ask(&mut caller, s(1 + at % 2));
            assert!(at % 2 == 1 || caller.engine.cancel(request));
        }
        for token in await_tokens(&mut [&mut server, &mut caller], 500) {
            assert_eq!(server.engine.request_status(&token).unwrap().time_left, Some(s(2)));
        }
        assert_eq!(server.engine.snapshot().counters.requests_expired, 0);
    }
}

#[test]
fn the_wait_in_the_queue_of_the_caller_is_subtracted_from_the_time_left() {
    // These travel in a batch, in a frame of their own, and in fragments.
    for (kind, bytes) in KINDS.into_iter().flat_map(|kind| [1, 30_000, 2 << 20].map(|bytes| (kind, bytes))) {
        let (mut caller, mut server) = kind.pair(Policy::HandleAll);
        let to = peer(&caller, "server");
        caller.engine.send(&to, &[&vec![0; 1 << 20]]).unwrap();
        for timeout in [s(2), s(3), Duration::MAX] {
            caller.engine.request(&to, &[b"first", &vec![0; bytes]], timeout).unwrap();
            caller.engine.send(&to, &[b"between"]).unwrap();
            let _ = caller.pass(ms(300));
        }
        let all = await_tokens(&mut [&mut server, &mut caller], 3);
        let left =
            all.iter().map(|it| server.engine.request_status(it).unwrap().time_left).collect::<Vec<_>>();
        assert_eq!(left, [Some(ms(1_100)), Some(ms(2_400)), None], "{kind:?}, {bytes} bytes");
    }
}

#[test]
fn the_wait_for_a_deferred_flush_is_subtracted_from_the_time_left() {
    for kind in KINDS {
        let caller = Node::of(transport::builder(seeded()).deferred_flush(true).build().unwrap());
        let (mut caller, mut server) = kind.pair_of(caller, Node::new(), Policy::HandleAll);
        kind.ask(&mut caller, ms(200));
        let _ = caller.pass(ms(150));
        let token = await_tokens(&mut [&mut server, &mut caller], 1).remove(0);
        assert_eq!(server.engine.request_status(&token).unwrap().time_left, Some(ms(50)), "{kind:?}");
    }
}

#[test]
fn the_time_left_runs_down_on_the_clock_of_a_60_hz_server() {
    for kind in KINDS {
        let mut far_ahead = Node::new();
        far_ahead.now += s(86_400);
        let (mut caller, mut server) = kind.pair_of(far_ahead, Node::new(), Policy::HandleAll);
        kind.ask(&mut caller, ms(100));
        let token = await_tokens(&mut [&mut server, &mut caller], 1).remove(0);
        for step in 0..8 {
            let status = server.engine.request_status(&token).unwrap();
            assert_eq!(
                (status.time_left, status.waited),
                (Some(ms(100).saturating_sub(STEP * step)), STEP * step)
            );
            assert_eq!(status.is_expired(), step >= 6);
            let _ = server.pass(STEP);
        }
    }
}

#[test]
fn with_an_older_peer_at_either_end_every_request_is_handled_without_a_deadline() {
    for kind in KINDS {
        for [caller, server] in [[Node::without_credit, Node::new], [Node::new, Node::without_credit]] {
            let (mut caller, mut server) = kind.pair_of(caller(), server(), Policy::SkipExpired);
            give_up_a_hundred(kind, &mut caller);
            kind.ask(&mut caller, s(1));
            for token in await_tokens(&mut [&mut server, &mut caller], 102) {
                let status = server.engine.request_status(&token).unwrap();
                assert_eq!((status.time_left, status.is_cancelled), (None, false));
            }
        }
    }
}

#[test]
fn held_requests_expire_or_are_shed_by_their_own_age() {
    for kind in KINDS {
        let (mut caller, mut server) = kind.pair(Policy::WaitAtMost(ms(150)));
        server.engine.set_pressure(Pressure::Paused);
        let held = |node: &Node| node.engine.snapshot().connections[0].flow.unhandled;
        let [old, short, _] = [s(9), ms(100), s(9)].map(|timeout| {
            let (before, request) = (held(&server), kind.ask(&mut caller, timeout));
            until(&mut [&mut server, &mut caller], "the request", |nodes| held(nodes[0]) > before);
            let _ = server.pass(ms(60));
            request
        });
        server.engine.set_pressure(Pressure::Running);
        let token = await_tokens(&mut [&mut server, &mut caller], 1).remove(0);
        assert_eq!(server.engine.request_status(&token).unwrap().waited, ms(60));
        until(&mut [&mut caller, &mut server], "the refusals", |nodes| nodes[0].inbox.events.len() == 2);
        let refusals = [(old, DeclineReason::CapacityExceeded), (short, DeclineReason::DeadlineExceeded)];
        assert_eq!(
            caller.events(),
            refusals.map(|(request, reason)| OwnedEvent::Declined { request, reason })
        );
        let counters = server.engine.snapshot().counters;
        assert_eq!((counters.requests_expired, counters.requests_shed), (1, 1));
    }
}

#[test]
fn a_slow_handler_at_twice_its_capacity_still_answers_in_time() {
    for kind in KINDS {
        let server = Node::with(wakeful_testkit::Config::default());
        let (mut caller, mut server) = kind.pair_of(Node::new(), server, Policy::WaitAtMost(STEP * 5));
        let mut handled = 0;
        for _ in 0..150 {
            kind.ask(&mut caller, STEP * 40);
            kind.ask(&mut caller, STEP * 40);
            caller.flush();
            let before = handled;
            // One request uses up the budget of a turn, and one step of the virtual time.
            until(&mut [&mut caller], "an answer", |nodes| {
                let mut host = host_fn(|event, outbox| {
                    if let Event::Request { token, .. } = event {
                        assert!(
                            token.status().waited <= STEP * 5 && token.status().time_left >= Some(STEP * 35)
                        );
                        spend(wakeful_testkit::Config::default().receiving_time_max);
                        outbox.reply(token, &[]).unwrap();
                        handled += 1;
                    }
                });
                let _ = server.engine.turn_at(server.now, &mut host);
                handled > before || nodes[0].engine.snapshot().requests == 0
            });
            caller.now += STEP;
            server.now += STEP;
        }
        let replies = count(&caller.events(), |event| matches!(event, OwnedEvent::Replied { .. }));
        let shed = server.engine.snapshot().counters.requests_shed;
        assert!(replies >= 120 && shed > 0, "{kind:?}: {replies} of {handled} in time, {shed} shed");
    }
}

#[test]
fn a_mesh_node_skips_its_own_expired_requests() {
    let (mut node, _) = Kind::Mesh.serve(Node::new(), "alone", 100, Policy::SkipExpired);
    for round in 1..=3 {
        let [cancelled, ..] = [s(9), ms(50), s(1), Duration::MAX].map(|time| Kind::Mesh.ask(&mut node, time));
        assert!(node.engine.cancel(cancelled));
        node.now += ms(100);
        for (token, left) in await_tokens(&mut [&mut node], 2).into_iter().zip([Some(ms(900)), None]) {
            assert_eq!(node.engine.request_status(&token).unwrap().time_left, left);
            node.engine.reply(token, &[]).unwrap();
        }
        assert_eq!(node.engine.snapshot().counters.requests_expired, 2 * round);
    }
}

#[test]
fn a_cancel_of_a_node_to_itself_names_its_request_although_replies_overtake() {
    let (mut node, _) = super::Kind::Mesh.serve(Node::new(), "node", 100, Policy::HandleAll);
    let ask = |node: &mut Node| super::Kind::Mesh.ask(node, s(60));
    ask(&mut node);
    let first = await_tokens(&mut [&mut node], 1).remove(0);
    let [cancelled, _] = [ask(&mut node), ask(&mut node)];
    node.engine.reply(first, &[]).unwrap();
    let tokens = await_tokens(&mut [&mut node], 2);
    assert!(node.engine.cancel(cancelled));
    assert!(
        tokens.iter().map(|token| node.engine.request_status(token).unwrap().is_cancelled).eq([true, false])
    );
}
