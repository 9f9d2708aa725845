//! A server sheds load only in overload, and by the time that each request has left.

use std::collections::VecDeque;
use std::time::Duration;

use wakeful::{
    Client, DeclineReason, Endpoint, Engine, Event, OwnedEvent, Pressure, ReplyToken, Server, host_fn,
};
use wakeful_testkit::mesh::{count, listening, mesh, weight};
use wakeful_testkit::steps::next_token;
use wakeful_testkit::{Config, Node, channel, ms, rid, s, settle, spend, transport, until, until_ready};

use super::{client, node, pair, server};

/// Lets the time of one request pass. Its handler uses up the budget, so the server may answer only one, however many
/// it has shed before.
fn serve_one(near: &mut Node, far: &mut Node, cost: Duration) {
    let _ = near.turn();
    let mut has_answered = false;
    // A turn may end before it reaches a request.
    for _ in 0..10 {
        let mut host = host_fn(|event, outbox| {
            if let Event::Request { token, .. } = event {
                assert!(!std::mem::replace(&mut has_answered, true), "two requests in the time of one");
                spend(Config::default().receiving_time_max);
                outbox.reply(token, &[]).unwrap();
            }
        });
        if !far.engine.turn_at(far.now, &mut host).work_left || has_answered {
            break;
        }
    }
    near.now += cost;
    far.now += cost;
}

fn replies(near: &mut Node) -> usize {
    count(&near.events(), |event| matches!(event, OwnedEvent::Replied { .. }))
}

/// Returns a client, and a server whose engine has learnt that its handler is slow.
fn slow_pair(server: Server) -> (Node, Node) {
    let (mut near, mut far) = pair(client(), (node(), server));
    near.engine.request(&channel(), &[b"?"], s(1)).unwrap();
    serve_one(&mut near, &mut far, ms(1));
    settle(&mut [&mut near]);
    assert_eq!(replies(&mut near), 1);
    (near, far)
}

#[test]
fn a_burst_that_takes_under_three_quarters_of_its_time_out_is_answered_in_full() {
    // The larger requests exceed the first window, so most of them wait at the caller.
    for (bytes, requests) in [(64, 490), (4_000, 240)] {
        let (mut near, mut far) = slow_pair(server());
        for _ in 0..requests {
            near.engine.request(&channel(), &[&vec![0; bytes]], s(2)).unwrap();
        }
        for _ in 0..requests {
            serve_one(&mut near, &mut far, ms(1_490) / requests);
        }
        settle(&mut [&mut near]);
        assert_eq!(replies(&mut near), requests as usize, "{bytes} bytes");
    }
}

#[test]
fn cancellations_get_no_other_request_of_a_healthy_burst_declined() {
    // Request 86 is next in line at 30 % of the time-out.
    for cancelled in [86..87, 150..151, 86..96, 190..200] {
        let (mut near, mut far) = slow_pair(server());
        let requests: Vec<_> =
            (0..200).map(|_| near.engine.request(&channel(), &[b"?"], s(2)).unwrap()).collect();
        for step in 0..200 {
            if step == 86 {
                assert!(requests[cancelled.clone()].iter().all(|request| near.engine.cancel(*request)));
            }
            serve_one(&mut near, &mut far, ms(7));
        }
        settle(&mut [&mut near]);
        assert_eq!(replies(&mut near), 200 - cancelled.len(), "{cancelled:?}");
    }
}

#[test]
fn a_batch_that_was_cancelled_gets_no_later_burst_declined() {
    let (mut near, mut far) = slow_pair(server());
    let burst = |near: &mut Node| -> Vec<_> {
        (0..100).map(|_| near.engine.request(&channel(), &[b"?"], s(18)).unwrap()).collect()
    };
    let batch = burst(&mut near);
    (0..50).for_each(|_| serve_one(&mut near, &mut far, ms(100)));
    for request in batch {
        _ = near.engine.cancel(request);
    }
    (0..250).for_each(|_| serve_one(&mut near, &mut far, ms(100)));
    near.events();
    burst(&mut near);
    (0..101).for_each(|_| serve_one(&mut near, &mut far, ms(100)));
    assert_eq!(replies(&mut near), 100);
}

#[test]
fn shed_requests_do_not_make_a_slow_handler_look_fast() {
    let (mut near, mut far) = slow_pair(server());
    for timeout in [[ms(100); 40], [s(60); 40]].concat() {
        near.engine.request(&channel(), &[b"?"], timeout).unwrap();
    }
    serve_one(&mut near, &mut far, ms(80));
    serve_one(&mut near, &mut far, ms(1));
    assert_eq!(far.engine.snapshot().counters.requests_shed, 39);
}

fn decline_after(wait: Duration, far: (Node, Server)) -> Option<DeclineReason> {
    let (mut near, mut far) = pair(client(), far);
    decline_of(&mut near, &mut far, wait, s(1))
}

/// Makes a request wait at a paused server. Returns why it is declined, if it is.
fn decline_of(near: &mut Node, far: &mut Node, wait: Duration, timeout: Duration) -> Option<DeclineReason> {
    far.inbox.echo = true;
    far.engine.set_pressure(Pressure::Paused);
    near.engine.request(&channel(), &[b"?"], timeout).unwrap();
    settle(&mut [near, far]);
    let _ = far.pass(wait);
    far.engine.set_pressure(Pressure::Running);
    settle(&mut [far, near]);
    match &near.events()[..] {
        [OwnedEvent::Replied { .. }] => None,
        [OwnedEvent::Declined { reason, .. }] => Some(*reason),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_request_may_wait_for_three_quarters_of_its_time_unless_a_setting_says_otherwise() {
    let (shed, expired) = (Some(DeclineReason::CapacityExceeded), Some(DeclineReason::DeadlineExceeded));
    let cases = [
        (server(), ms(750), None),
        (server(), ms(751), shed),
        (server(), ms(1_000), expired),
        (server().request_wait_max(ms(100)), ms(101), shed),
        (server().request_wait_max(ms(900)), ms(900), None),
        (server().request_wait_max(Duration::MAX), ms(1_000), expired),
        (server().shed_load(false), ms(1_000), None),
        (server().shed_load(false).skip_expired_requests(), ms(999), None),
        (server().shed_load(false).skip_expired_requests(), ms(1_000), expired),
    ];
    for (at, (server, wait, expected)) in cases.into_iter().enumerate() {
        assert_eq!(decline_after(wait, (node(), server)), expected, "case {at}");
    }
}

#[test]
fn a_server_sheds_load_on_either_transport() {
    for transport in transport::BOTH {
        let far = super::node_with(|builder| builder.transport(transport));
        assert_eq!(decline_after(ms(751), (far, server())), Some(DeclineReason::CapacityExceeded));
    }
}

#[test]
fn a_mesh_node_sheds_requests_that_have_waited_in_a_queue_of_its_host() {
    let mut node = node();
    node.engine.join(listening("alone").serve(channel(), weight(100))).unwrap();
    for timeout in [s(1), s(2)] {
        node.engine.request((&mesh(), &channel()), &[b"?"], timeout).unwrap();
    }
    settle(&mut [&mut node]);
    let events = node.events();
    let _ = node.pass(ms(800));
    let is_kept = events.into_iter().map(|event| match event {
        OwnedEvent::Request { token, .. } => node.engine.check_request(token).is_some(),
        other => panic!("{other:?}"),
    });
    assert_eq!(is_kept.collect::<Vec<_>>(), [false, true]);
    assert_eq!(node.engine.snapshot().counters.requests_shed, 1);
}

#[test]
fn after_a_sign_of_overload_a_request_may_wait_for_a_quarter_until_two_time_outs_have_been_quiet() {
    let (mut near, mut far) = pair(client(), (node(), server()));
    let steps = [
        // A hasty caller's overload leaves a patient one alone.
        (ms(400), ms(500), true),
        (ms(700), s(1), false),
        (ms(751), s(1), true),
        (ms(250), s(1), false),
        (ms(251), s(1), true),
        (ms(1_990), s(10), false),
        (ms(700), s(1), false),
    ];
    for (at, (wait, timeout, is_shed)) in steps.into_iter().enumerate() {
        assert_eq!(decline_of(&mut near, &mut far, wait, timeout).is_some(), is_shed, "step {at}");
    }
}

#[test]
fn a_late_end_is_a_sign_of_overload_only_if_its_request_had_waited() {
    let ends: [fn(&mut Engine, ReplyToken); 3] = [
        |engine, token| engine.reply(token, &[]).unwrap(),
        |engine, token| engine.decline(token, DeclineReason::DeadlineExceeded).unwrap(),
        |engine, token| assert!(engine.forget(token)),
    ];
    for ((wait, is_sign), end) in
        ends.into_iter().flat_map(|end| [((ms(250), false), end), ((ms(251), true), end)])
    {
        let (mut near, mut far) = pair(client(), (node(), server()));
        near.engine.request(&channel(), &[b"?"], s(1)).unwrap();
        settle(&mut [&mut near, &mut far]);
        let Some(OwnedEvent::Request { token, .. }) = far.events().pop() else { panic!("no request") };
        let _ = far.pass(wait);
        let token = far.engine.check_request(token).unwrap();
        let _ = far.pass(ms(800));
        end(&mut far.engine, token);
        settle(&mut [&mut far, &mut near]);
        near.events();
        assert_eq!(decline_of(&mut near, &mut far, ms(300), s(1)).is_some(), is_sign);
    }
}

#[test]
fn cancellations_that_cross_their_replies_show_overload_too() {
    let (mut near, mut far) = pair(client(), (node(), server()));
    let (mut waiting, mut answered) = (VecDeque::new(), Vec::new());
    // For a second, each request waits for 400 ms. The caller reads no reply.
    for step in 0..140 {
        let request = near.engine.request(&channel(), &[b"?"], s(1)).unwrap();
        near.flush();
        waiting.push_back((request, next_token(&mut [&mut far])));
        far.now += ms(10);
        if step >= 40 {
            let (request, token) = waiting.pop_front().unwrap();
            let token = far.engine.check_request(token).unwrap();
            far.engine.reply(token, &[]).unwrap();
            answered.push(request);
        }
    }
    assert!(answered.into_iter().all(|request| near.engine.cancel(request)));
    settle(&mut [&mut near, &mut far]);
    assert!(far.engine.check_request(waiting.pop_front().unwrap().1).is_none());
}

#[test]
fn one_caller_that_cancels_or_leaves_shows_no_overload() {
    for wait in [ms(200), ms(300)] {
        for leaves in [false, true] {
            let (mut near, mut far) = pair(client(), (node(), server()));
            let at = Endpoint::try_from(&far.engine.snapshot().servers[0].bound).unwrap();
            let mut other = node();
            other.engine.connect(Client::new(channel(), rid("other")).server(at)).unwrap();
            until(&mut [&mut other, &mut far], "it is ready", |nodes| !nodes[0].inbox.events.is_empty());
            let request = other.engine.request(&channel(), &[b"?"], s(1)).unwrap();
            settle(&mut [&mut other, &mut far]);
            let Some(OwnedEvent::Request { token, .. }) = far.events().pop() else { panic!("no request") };
            let _ = far.pass(wait);
            let token = far.engine.check_request(token).unwrap();
            // The time in the handler is no wait.
            let _ = far.pass(if leaves { ms(300) } else { ms(10) });
            if leaves {
                drop(other);
            } else {
                other.engine.cancel(request);
                settle(&mut [&mut other, &mut far]);
            }
            settle(&mut [&mut far]);
            let _ = far.pass(ms(200));
            assert!(far.engine.check_request(token).is_none());
            assert_eq!(decline_of(&mut near, &mut far, ms(500), s(1)), None, "{wait:?}, {leaves}");
        }
    }
}

#[test]
fn an_idle_mesh_node_at_20_hz_answers_its_own_calls() {
    let mut node = node();
    node.inbox.echo = true;
    node.engine.join(listening("alone").serve(channel(), weight(100))).unwrap();
    for _ in 0..40 {
        node.engine.request((&mesh(), &channel()), &[b"?"], ms(150)).unwrap();
        let _ = node.pass(ms(50));
    }
    settle(&mut [&mut node]);
    assert_eq!(replies(&mut node), 40);
}

#[test]
fn slow_requests_behind_quick_messages_are_answered_in_time_or_declined() {
    let mut far = Node::at_present(transport::direct().build().unwrap());
    let at = Endpoint::try_from(&far.engine.serve(server()).unwrap()).unwrap();
    let mut near = node();
    near.engine.connect(client().server(at)).unwrap();
    until_ready(&mut [&mut near, &mut far], 1);
    (0..100).for_each(|_| near.engine.send(&channel(), &[b"quick"]).unwrap());
    (0..12).for_each(|_| _ = near.engine.request(&channel(), &[b"slow"], s(1)).unwrap());
    near.flush();
    let mut host = host_fn(|event, outbox| {
        if let Event::Request { token, .. } = event {
            spend(ms(200));
            outbox.reply(token, &[]).unwrap();
        }
    });
    while far.engine.turn(&mut host).work_left {}
    far.flush();
    settle(&mut [&mut near]);
    assert_eq!((replies(&mut near), far.engine.snapshot().counters.requests_shed), (4, 8));
}
