//! An orderly end loses nothing, and no end loses a message in silence.

use std::time::{Duration, Instant};

use wakeful::internal::OfferFlowControl;
use wakeful::{
    Delivery, Event, LostReason, OwnedEvent, Pressure, Registration, SendError, Transport, host_fn,
};
use wakeful_testkit::mesh::{count, mesh};
use wakeful_testkit::raw::{Raw, channel_send};
use wakeful_testkit::stream::{ALL, End, STEP, TCP, Way, pass, pass_seconds, ready, run, with_time_to_stop};
use wakeful_testkit::{
    CHANNEL, Config, Node, arrive, channel, clock, ms, mute, pair_with, pass_all, s, seeded, spend,
    transport, wait_until,
};

/// `stop` and drop block, so the receiver turns on a thread of its own.
fn beside_a_fixed_step(mut receiver: End, step: Duration, end: impl FnOnce()) -> End {
    let steps = std::thread::spawn(move || {
        for _ in 0..1_800 {
            std::thread::sleep(step);
            receiver.now = Instant::now();
            receiver.turn();
            if !receiver.host.lost.is_empty() {
                break;
            }
        }
        receiver
    });
    with_time_to_stop(end);
    steps.join().unwrap()
}

/// Returns the receiver of a sender that has sent, and was then dropped or stopped.
fn after_an_end(way: Way, is_dropped: bool, send: impl Fn(&mut End)) -> End {
    // On its own thread the receiver follows the real clock. With the longest time caps, a busy machine adds no step.
    let config = Config { share_time_max: ms(10), receiving_time_max: ms(100), ..seeded() };
    let (receiver, at) = way.end(transport::engine(config)).listening();
    let [receiver, mut sender] = ready([receiver, way.sender(&[at])]);
    send(&mut sender);
    // At 60 Hz, the small buffer of libzmq's Unix socket would take the whole 200 ms if no thread empties it.
    let transports = [&sender, &receiver].map(|end| end.engine.transport());
    let is_narrow = way.is_ipc && transports == [Transport::Libzmq, Transport::Direct];
    let step = if is_narrow { STEP / 4 } else { STEP };
    if is_dropped {
        let engine = std::mem::replace(&mut sender.engine, transport::engine(seeded()));
        return beside_a_fixed_step(receiver, step, || drop(engine));
    }
    beside_a_fixed_step(receiver, step, || sender.engine.stop(&mut sender.host))
}

#[test]
fn a_burst_before_a_stop_or_a_drop_reaches_a_receiver_with_a_fixed_step() {
    for way in ALL {
        for (total, bytes, is_dropped) in [(127, 10_000, false), (200, 16, false), (127, 10_000, true)] {
            let End { host, .. } = &after_an_end(way, is_dropped, |sender| sender.fill(total, bytes));
            assert_eq!((host.messages, host.lost[0].0), (total, LostReason::Orderly), "{way:?}");
        }
    }
}

#[test]
#[ignore = "computes long"]
fn the_last_replies_of_a_drain_reach_a_caller_with_a_fixed_step() {
    for (way, has_credit) in ALL.into_iter().flat_map(|way| [(way, true), (way, false)]) {
        // Without credit, each request and reply takes a frame of its queue.
        let queue_frames_max = if has_credit { Config::default().queue_frames_max } else { 3_000 };
        let builder = || transport::builder(Config { queue_frames_max, ..Config::default() });
        let (server, at) = way.end(builder().build().unwrap()).listening();
        let client = way.end(builder().flow_control(has_credit).build().unwrap());
        let mut ends = ready([server, client.dialling(&[at])]);
        for round in 1..=3 {
            ends[1].ask(1_000);
            run(&mut ends, |[server, _]| server.host.tokens.len() == round * 1_000);
        }
        // The next probe is due while the replies are on their way.
        pass_seconds(&mut ends, 4);
        pass(&mut ends, ms(700));
        ends[0].engine.drain(ends[0].now + s(100)).unwrap();
        let mut replies = 0;
        run(&mut ends, |ends| {
            ends[0].answer(1_000);
            if std::mem::replace(&mut replies, ends[1].host.replies) != replies {
                pass(ends, STEP);
            } else if replies == 3_000 {
                pass(ends, ms(1));
            }
            ends[0].host.has_stopped && !ends[1].host.lost.is_empty()
        });
        assert_eq!((replies, ends[1].host.lost[0].0), (3_000, LostReason::Orderly), "{way:?}");
    }
}

#[test]
#[ignore = "computes long"]
fn messages_from_before_the_notice_of_a_drain_are_delivered() {
    for (way, total) in ALL.into_iter().flat_map(|way| [(way, 10), (way, 5_000)]) {
        let mut ends = way.pair();
        ends[1].fill(total, 64);
        pass(&mut ends, STEP);
        ends[0].engine.drain(ends[0].now + s(100)).unwrap();
        run(&mut ends, |ends| {
            pass(ends, ms(2));
            !ends[1].host.lost.is_empty()
        });
        assert_eq!(
            (ends[0].host.messages, ends[1].host.lost[0]),
            (total, (LostReason::Orderly, Delivery::default()))
        );
    }
}

#[test]
#[ignore = "computes long"]
fn five_receivers_drain_in_turn_under_load_without_a_loss() {
    for way in ALL {
        let (receivers, at): (Vec<_>, Vec<_>) = (0..6).map(|_| way.receiver()).unzip();
        let mut all = std::iter::once(way.sender(&at)).chain(receivers);
        let mut ends: [End; 7] = ready(std::array::from_fn(|_| all.next().unwrap()));
        for leaving in 1..=5 {
            ends[leaving].engine.drain(ends[leaving].now + s(100)).unwrap();
            run(&mut ends, |ends| {
                ends[0].fill(ends[0].sent + 20, 64);
                pass(ends, ms(5));
                ends[leaving].host.has_stopped
            });
        }
        run(&mut ends, |ends| ends.iter().map(|end| end.host.messages).sum::<u64>() == ends[0].sent);
    }
}

/// Its backlog can come at any rate, so no rate shows that it ignores the notice.
#[test]
fn a_peer_without_flow_control_is_read_until_it_is_quiet() {
    let (mut raw, mut node) = Raw::ready_client("slow");
    node.engine.drain(node.now + s(100)).unwrap();
    for _ in 0..50 {
        raw.send(&channel_send(CHANNEL), &[b"more"]);
        raw.sync(&mut node);
        let _ = node.pass(ms(100));
    }
    pass_all(&mut [&mut node], ms(200), ms(100));
    assert!(node.engine.is_drain_complete());
    assert_eq!(count(&node.events(), |event| matches!(event, OwnedEvent::Message { .. })), 50);
}

#[test]
#[ignore = "computes long"]
fn a_peer_that_ignores_the_notice_gets_100_000_records_and_the_drain_is_incomplete() {
    let (mut raw, mut node) = Raw::ready_client("deaf");
    node.engine.drain(node.now + s(100)).unwrap();
    for _ in 0..1_100 {
        (0..100).for_each(|_| raw.send(&channel_send(CHANNEL), &[b"more"]));
        raw.sync(&mut node);
    }
    pass_all(&mut [&mut node], ms(200), ms(100));
    let events = node.events();
    assert!(matches!(events.last(), Some(OwnedEvent::Stopped { .. })) && !node.engine.is_drain_complete());
    let handled = count(&events, |event| matches!(event, OwnedEvent::Message { .. })) as u64;
    assert!((100_000..103_000).contains(&handled), "{handled}");
    assert_eq!(handled + node.engine.snapshot().counters.work_refused, 110_000);
}

#[test]
#[ignore = "computes long"]
fn a_slow_server_gets_the_whole_queue_of_a_client_without_flow_control() {
    let client = transport::builder(Config { queue_frames_max: 2_000, ..seeded() }).flow_control(false);
    let (mut server, mut client) = pair_with(Node::of(client.build().unwrap()));
    let payload = vec![0; 200_000];
    (0..1_000).for_each(|_| client.engine.send(&channel(), &[&payload]).unwrap());
    server.engine.drain(server.now + s(40)).unwrap();
    let mut handled = 0;
    wait_until("the stop", || {
        let _ = client.turn();
        arrive();
        server.now += ms(10);
        let mut slow = host_fn(|event, _| {
            handled += usize::from(matches!(event, Event::Message { .. }));
            spend(ms(10));
        });
        server.engine.turn_at(server.now, &mut slow).next.is_none()
    });
    assert_eq!((handled, server.engine.is_drain_complete()), (1_000, true));
}

#[test]
fn a_peer_that_is_removed_from_the_list_gets_no_new_call_and_finishes_the_others() {
    for way in ALL {
        let (mut ends, (_port, elsewhere)) = (way.pair(), mute());
        ends[1].ask(10);
        run(&mut ends, |[server, _]| server.host.tokens.len() == 10);
        ends[1].fill(3_000, 64);
        ends[0].engine.drain(None).unwrap();
        ends[1].set_list(&[elsewhere]);
        assert!(matches!(ends[1].send(64), Err(SendError::RouteNotConnected(_))));
        run(&mut ends, |[server, _]| server.host.messages == 3_000);
        pass_seconds(&mut ends, 10);
        ends[0].answer(8);
        run(&mut ends, |[_, client]| !client.host.lost.is_empty());
        assert_eq!(
            (ends[1].host.replies, ends[1].host.lost[0]),
            (10, (LostReason::Retired, Delivery::default()))
        );
    }
}

#[test]
fn a_removed_peer_has_15_s_to_answer() {
    let (mut ends, (_port, elsewhere)) = (TCP[0].pair(), mute());
    pass_seconds(&mut ends, 61);
    ends[1].ask(1);
    ends[1].set_list(&[elsewhere]);
    pass_seconds(&mut ends, 14);
    assert_eq!(ends[1].host.failed, 0);
    pass_seconds(&mut ends, 1);
    run(&mut ends, |[_, caller]| !caller.host.lost.is_empty());
    assert_eq!((ends[1].host.failed, ends[1].host.lost[0].0), (1, LostReason::Retired));
}

#[test]
fn records_that_wait_for_credit_outlast_an_unregistration_and_a_relocation() {
    // The queued records exceed 8 MiB.
    for (way, relocates) in ALL.into_iter().flat_map(|way| [(way, true), (way, false)]) {
        let mut ends = way.unlimited_pair();
        let sender = &mut ends[1];
        sender.fill(100, 100_000);
        if relocates {
            sender.engine.relocate(sender.now + s(100)).unwrap();
            sender.now = clock::now() + ms(200);
        } else {
            sender
                .engine
                .unregister(&if way.is_mesh {
                    Registration::MeshNode(mesh())
                } else {
                    Registration::Client(channel())
                })
                .unwrap();
        }
        run(&mut ends, |ends| ends.iter().all(|end| !end.host.lost.is_empty()));
        assert_eq!(
            (ends[0].host.messages, ends[0].host.lost[0].0, ends[1].host.lost[0].1),
            (100, LostReason::Orderly, Delivery::default())
        );
    }
}

#[test]
fn a_sender_learns_what_is_unconfirmed_and_a_paused_receiver_keeps_it() {
    for way in TCP {
        let mut ends = way.pair();
        ends[1].fill(7, 64);
        assert_eq!(ends[1].engine.delivery().pending, 7);
        run(&mut ends, |ends| {
            pass(ends, ms(1));
            ends[1].engine.delivery().is_confirmed()
        });
        let [mut receiver, mut sender] = ends;
        receiver.engine.set_pressure(Pressure::Paused);
        sender.fill(2_007, 64);
        sender.engine.stop(&mut sender.host);
        assert_eq!(sender.host.lost[0].1.pending, 2_000);
        let text = sender.engine.metrics().to_string();
        assert!(text.lines().any(|line| line.starts_with("wakeful_unconfirmed_messages_total") && line.ends_with(" 2000")));
        // What the kernel has not taken during the stop leaves in the sender's later turns.
        let mut ends = [receiver, sender];
        // The stop has taken this time. After such a gap, the receiver reads all before its answer can reset the connection.
        pass(&mut ends, ms(200));
        run(&mut ends, |[receiver, _]| {
            receiver.status().held >= 2_000 && receiver.status().deadline_left.is_none()
        });
        let [receiver, _sender] = ends;
        let mut alone = [receiver];
        pass_seconds(&mut alone, 60);
        alone[0].engine.set_pressure(Pressure::Running);
        run(&mut alone, |[receiver]| !receiver.host.lost.is_empty());
        assert_eq!(alone[0].host.messages, 2_007);
    }
}

#[test]
fn a_discarded_message_returns_its_credit_and_is_not_confirmed() {
    for way in TCP {
        let mut ends = way.pair();
        ends[1].fill(5_000, 64);
        ends[0].engine.fail().unwrap();
        run(&mut ends, |ends| {
            pass(ends, ms(1));
            ends[1].engine.delivery().pending == 0
        });
        assert_eq!((ends[1].engine.delivery().discarded, ends[0].host.messages), (5_000, 0));
    }
}

#[test]
fn a_drain_waits_for_the_earlier_messages_of_a_sender_that_stands_still() {
    for way in TCP {
        let mut ends = way.pair();
        ends[1].fill(5_000, 64);
        ends[0].engine.drain(ends[0].now + s(100)).unwrap();
        for _ in 0..60 {
            pass(&mut ends, ms(100));
            ends[0].turn();
        }
        run(&mut ends, |ends| {
            pass(ends, ms(2));
            ends[0].host.has_stopped
        });
        assert_eq!(ends[0].host.messages, 5_000, "{way:?}");
    }
}

#[test]
fn a_record_of_many_windows_arrives_although_its_sender_stops_at_once() {
    for way in ALL {
        let End { host, .. } = &after_an_end(way, true, |sender| sender.send(2 << 20).unwrap());
        assert_eq!((host.bytes, host.lost[0].0), (2 << 20, LostReason::Orderly), "{way:?}");
    }
}

#[test]
fn a_peer_that_returns_to_the_list_keeps_its_connection() {
    for way in TCP {
        let ((receiver, at), (_port, elsewhere)) = (way.receiver(), mute());
        let list = [at];
        let mut ends = ready([receiver, way.sender(&list)]);
        ends[1].ask(1);
        ends[1].set_list(&[elsewhere]);
        ends[1].set_list(&list);
        ends[1].send(64).unwrap();
        pass_seconds(&mut ends, 20);
        assert_eq!((ends[0].host.messages, &ends[1].host.lost[..]), (1, &[][..]), "{way:?}");
    }
}

#[test]
fn a_blocked_sender_gets_its_writable_event_when_either_end_drains() {
    for (way, leaving) in TCP.into_iter().flat_map(|way| [(way, 0), (way, 1)]) {
        let mut ends = way.pair();
        ends[0].engine.set_pressure(Pressure::Paused);
        ends[1].fill(u64::MAX, 1_000);
        ends[leaving].engine.drain(None).unwrap();
        run(&mut ends, |[_, sender]| sender.host.writable == 1);
        assert!(ends[1].send(1_000).is_err_and(|error| error != SendError::WouldBlock), "{way:?}");
    }
}
