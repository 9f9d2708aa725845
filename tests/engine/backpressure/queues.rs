//! What a send queue keeps: no ended request, and no more bytes than the host allows.

use std::time::Duration;

use wakeful::{Client, Pressure, RequestId, SendError};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::stream::{End, TCP, Way, assert_no_loss, pass, ready, run, stop_beside};
use wakeful_testkit::{Config, Dice, Node, channel, ms, rid, s, settle, transport, until_ready};

/// Returns a receiver that grants no credit before its pause ends, and its sender. Their virtual time is ahead, so
/// the real clock decides no time-out.
fn without_credit_yet(way: Way, sender: impl FnOnce(End, &[wakeful::Endpoint]) -> End) -> [End; 2] {
    let (mut receiver, at) = way.receiver();
    receiver.engine.set_pressure(Pressure::Paused);
    let mut ends = [receiver, sender(way.end(transport::engine(Config::default())), &[at])];
    pass(&mut ends, s(3_600));
    ready(ends)
}

#[test]
fn requests_that_time_out_before_a_slow_link_never_leave() {
    // The queued requests exceed 8 MiB, and an expired one must reach the handler.
    for way in TCP {
        let (receiver, at) = way.patient_receiver();
        let proxy = Proxy::to(&at);
        let mut ends = [receiver, way.unbounded_sender(std::slice::from_ref(&proxy.endpoint))];
        pass(&mut ends, s(3_600));
        let mut ends = ready(ends);
        proxy.throttle();
        (0..100).for_each(|_| _ = ends[1].request(1 << 20, ms(500)).unwrap());
        pass(&mut ends, ms(500));
        run(&mut ends, |[_, sender]| sender.host.failed == 100);
        ends[1].ask(1);
        // This is enough for the one request that had begun to leave.
        proxy.allow(1_200_000);
        run(&mut ends, |[receiver, _]| receiver.host.tokens.len() == 2);
        let End { engine, host, .. } = &mut ends[0];
        let expired = host.tokens.iter().map(|token| engine.request_status(token).unwrap().is_expired());
        assert_eq!(expired.collect::<Vec<_>>(), [true, false]);
        assert_eq!(ends[1].status().flow.queued, 0);
    }
}

#[test]
fn cancelling_a_full_queue_makes_room_and_says_so() {
    for way in TCP {
        let mut ends = without_credit_yet(way, End::dialling);
        let all: Vec<_> = std::iter::from_fn(|| ends[1].request(10_000, s(600)).ok()).collect();
        assert_eq!(all.len(), 128);
        assert!(all.into_iter().all(|request| ends[1].engine.cancel(request)));
        run(&mut ends, |[_, sender]| sender.host.writable == 1);
        assert_eq!(ends[1].status().flow.queued, 0);
    }
}

#[test]
fn a_cancel_names_the_right_request_after_any_withdrawals() {
    for (way, seed) in TCP.into_iter().flat_map(|way| (0..3).map(move |seed| (way, seed))) {
        let (mut ends, mut dice) = (without_credit_yet(way, End::dialling), Dice(seed));
        // Each time-out is the name of its request at the receiver.
        let mut kept: Vec<(RequestId, Duration)> = Vec::new();
        for number in 0..3_000 {
            let timeout = s(1_000 + number);
            match dice.roll(10) {
                0 => drop(ends[1].send(8)),
                1..=4 if !kept.is_empty() => {
                    assert!(ends[1].engine.cancel(kept.remove(dice.index(kept.len())).0));
                }
                _ => {
                    let bytes = dice.pick(&[1, 1, 1, 1, 300, 5_000, 30_000]).unwrap();
                    kept.extend(ends[1].request(bytes, timeout).map(|request| (request, timeout)));
                }
            }
        }
        ends[0].engine.set_pressure(Pressure::Running);
        run(&mut ends, |[receiver, sender]| {
            receiver.host.tokens.len() >= kept.len() && receiver.host.messages == sender.sent
        });
        assert!(kept.iter().step_by(2).all(|(request, _)| ends[1].engine.cancel(*request)));
        let wanted: Vec<_> = kept.iter().enumerate().map(|(at, it)| (Some(it.1), at % 2 == 0)).collect();
        run(&mut ends, |[End { engine, host, .. }, _]| {
            let all = host.tokens.iter().map(|token| engine.request_status(token).unwrap());
            all.map(|it| (it.time_left, it.is_cancelled)).eq(wanted.iter().copied())
        });
    }
}

#[test]
fn a_drain_waits_for_exactly_the_calls_that_still_come() {
    for way in TCP {
        let mut ends = without_credit_yet(way, End::dialling);
        let [before, after] = [(); 2].map(|()| [(); 5].map(|()| ends[1].request(1, s(600)).unwrap()));
        ends[1].send(8).unwrap();
        assert!(before.into_iter().all(|request| ends[1].engine.cancel(request)));
        let deadline = ends[0].now + s(60);
        ends[0].engine.drain(deadline).unwrap();
        run(&mut ends, |[_, sender]| sender.status().host_state == wakeful::HostState::Draining);
        assert!(after.into_iter().all(|request| ends[1].engine.cancel(request)));
        ends[0].engine.set_pressure(Pressure::Running);
        run(&mut ends, |[receiver, _]| receiver.host.messages == 1);
        assert_eq!(ends[0].engine.snapshot().counters.work_refused, 5);
        pass(&mut ends, ms(200));
        run(&mut ends, |[receiver, _]| receiver.host.has_stopped);
    }
}

#[test]
fn a_host_bounds_its_queue_in_bytes_and_small_calls_still_get_in() {
    for way in TCP {
        let mut ends = without_credit_yet(way, |end, to| {
            end.dialling_as(to, |it| it.queue_bytes_max(8 << 20), |it| it.queue_bytes_max(8 << 20))
        });
        ends[1].fill(u64::MAX, 4 << 20);
        assert_eq!((ends[1].sent, ends[1].send(5_000)), (2, Err(SendError::WouldBlock)));
        ends[1].ask(1);
        ends[0].engine.set_pressure(Pressure::Running);
        run(&mut ends, |[_, sender]| sender.host.writable == 1);
        assert!(ends[1].status().flow.queued <= 4 << 20);
        run(&mut ends, |[receiver, _]| receiver.host.tokens.len() == 1);
        assert_no_loss(&ends);
    }
}

#[test]
fn one_record_always_fits_the_bound() {
    for way in TCP {
        let mut ends = without_credit_yet(way, |end, to| {
            end.dialling_as(to, |it| it.queue_bytes_max(1), |it| it.queue_bytes_max(1))
        });
        ends[1].fill(u64::MAX, 1 << 20);
        assert_eq!(ends[1].sent, 1);
        ends[0].engine.set_pressure(Pressure::Running);
        run(&mut ends, |[receiver, sender]| {
            sender.fill(100, [8, 100_000][sender.sent as usize % 2]);
            receiver.host.messages == 100
        });
    }
}

#[test]
fn small_messages_of_a_server_get_in_behind_its_upload() {
    let server = TCP[0].end(transport::engine(Config::default()));
    let (server, at) = server.listening_as(|it| it.queue_bytes_max(8 << 20), |it| it);
    let [mut server, _client] = ready([server, TCP[0].sender(&[at])]);
    let to = wakeful::Target::Peer(server.status().peer.connection());
    let sent = [5 << 20, 5_000, 8].map(|bytes| server.engine.send(to, &[&vec![0; bytes]]));
    assert_eq!(sent, [Ok(()), Err(SendError::WouldBlock), Ok(())]);
}

#[test]
fn requests_that_a_stop_has_ended_do_not_cost_the_message_behind_them() {
    // The queued requests exceed 8 MiB.
    for way in TCP {
        let [server, mut client] = way.unlimited_pair();
        (0..100).for_each(|_| _ = client.request(1 << 20, s(60)).unwrap());
        client.send(8).unwrap();
        let End { host, .. } = &stop_beside(server, client);
        assert_eq!((host.tokens.len(), host.messages), (1, 1));
    }
}

#[test]
fn a_bound_in_bytes_refuses_no_burst_that_the_window_takes() {
    for bytes in [100, 5_000] {
        let (mut server, at) = Node::server("server");
        let mut client = Node::new();
        client.engine.connect(Client::new(channel(), rid("client")).server(at).queue_bytes_max(16)).unwrap();
        until_ready(&mut [&mut server, &mut client], 1);
        settle(&mut [&mut server, &mut client]);
        let mut outbox = client.engine.outbox();
        for _ in 0..5 {
            outbox.send(&channel(), &[&vec![7; bytes]]).unwrap();
        }
    }
}
