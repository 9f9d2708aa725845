//! A server sheds load by the time that each request has left.

use std::time::Duration;

use wakeful::{Config, DeclineReason, Event, OwnedEvent, Pressure, SendError, Server, host_fn};
use wakeful_testkit::mesh::{count, listening, mesh, weight};
use wakeful_testkit::{Node, channel, ms, s, settle, spend, transport};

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

/// Offers twice the capacity for five time-outs. Returns the timely answers of the last two, as a part of the capacity.
fn goodput(server: Server, bytes: usize, timeout: Duration) -> f64 {
    const STEPS_PER_TIMEOUT: u32 = 400;
    let (mut near, mut far) = slow_pair(server);
    let payload = vec![0; bytes];
    let [_, timely] = [3, 2].map(|timeouts| {
        for _ in 0..timeouts * STEPS_PER_TIMEOUT {
            for _ in 0..2 {
                let sent = near.engine.request(&channel(), &[&payload], timeout);
                assert!(matches!(sent, Ok(_) | Err(SendError::WouldBlock)), "{sent:?}");
            }
            serve_one(&mut near, &mut far, timeout / STEPS_PER_TIMEOUT);
        }
        replies(&mut near)
    });
    f64::from(u32::try_from(timely).unwrap()) / f64::from(2 * STEPS_PER_TIMEOUT)
}

#[test]
fn at_twice_its_capacity_a_server_answers_nine_tenths_of_that_in_time() {
    for timeout in [ms(200), s(10)] {
        for bytes in [64, 1_024, 4_096] {
            let goodput = goodput(server(), bytes, timeout);
            assert!(goodput >= 0.9, "{goodput} with {bytes} bytes and {timeout:?}");
        }
    }
}

#[test]
fn it_does_so_for_requests_of_128_kib_too() {
    let goodput = goodput(server(), 128 << 10, ms(200));
    assert!(goodput >= 0.9, "{goodput}");
}

#[test]
fn without_load_shedding_nearly_all_its_answers_are_late() {
    assert!(goodput(server().shed_load(false), 64, ms(200)) < 0.1);
}

#[test]
fn a_burst_that_takes_under_a_quarter_of_its_time_out_is_answered_in_full() {
    // The larger requests exceed the first window, so most of them wait at the caller.
    for (bytes, requests) in [(64, 490), (4_000, 240)] {
        let (mut near, mut far) = slow_pair(server());
        for _ in 0..requests {
            near.engine.request(&channel(), &[&vec![0; bytes]], s(2)).unwrap();
        }
        for _ in 0..requests {
            serve_one(&mut near, &mut far, ms(490) / requests);
        }
        settle(&mut [&mut near]);
        assert_eq!(replies(&mut near), requests as usize, "{bytes} bytes");
    }
}

#[test]
fn shed_requests_do_not_make_a_slow_handler_look_fast() {
    let (mut near, mut far) = slow_pair(server());
    for timeout in [[ms(100); 40], [s(60); 40]].concat() {
        near.engine.request(&channel(), &[b"?"], timeout).unwrap();
    }
    serve_one(&mut near, &mut far, ms(50));
    serve_one(&mut near, &mut far, ms(1));
    assert_eq!(far.engine.snapshot().counters.requests_shed, 39);
}

/// Makes a request with a time-out of 1 s wait at a paused server. Returns why it is declined, if it is.
fn decline_after(wait: Duration, far: (Node, Server)) -> Option<DeclineReason> {
    let (mut near, mut far) = pair(client(), far);
    far.inbox.echo = true;
    far.engine.set_pressure(Pressure::Paused);
    near.engine.request(&channel(), &[b"?"], s(1)).unwrap();
    settle(&mut [&mut near, &mut far]);
    let _ = far.pass(wait);
    far.engine.set_pressure(Pressure::Running);
    settle(&mut [&mut far, &mut near]);
    match &near.events()[..] {
        [OwnedEvent::Replied { .. }] => None,
        [OwnedEvent::Declined { reason, .. }] => Some(*reason),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_request_may_wait_for_a_quarter_of_its_time_unless_a_setting_says_otherwise() {
    let (shed, expired) = (Some(DeclineReason::CapacityExceeded), Some(DeclineReason::DeadlineExceeded));
    let cases = [
        (server(), ms(250), None),
        (server(), ms(251), shed),
        (server(), ms(1_000), expired),
        (server().request_wait_max(ms(100)), ms(101), shed),
        (server().request_wait_max(ms(600)), ms(600), None),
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
fn any_other_engine_sheds_load_only_if_it_is_asked_to() {
    transport::with_older_limits("it is about an engine that does not shed load by default");
    assert_eq!(decline_after(ms(251), (Node::new(), server())), None);
    let declined = decline_after(ms(251), (Node::new(), server().shed_load(true)));
    assert_eq!(declined, Some(DeclineReason::CapacityExceeded));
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
    let _ = node.pass(ms(300));
    let is_kept = events.into_iter().map(|event| match event {
        OwnedEvent::Request { token, .. } => node.engine.check_request(token).is_some(),
        other => panic!("{other:?}"),
    });
    assert_eq!(is_kept.collect::<Vec<_>>(), [false, true]);
    assert_eq!(node.engine.snapshot().counters.requests_shed, 1);
}
