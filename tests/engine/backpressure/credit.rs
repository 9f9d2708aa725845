//! A slow receiver slows its sender, and loses neither the peer nor its records.

use std::time::Duration;

use wakeful::internal::OfferFlowControl;
use wakeful::{Client, LostReason, Pressure, SendError, Silence, Target};
use wakeful_testkit::mesh::mesh;
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::stream::{End, STEP, TCP, assert_no_loss, pass, pass_seconds, ready, run};
use wakeful_testkit::{Config, arrive, channel, clock, ms, rid, s, transport};

/// Sends `total` messages. `time_of` says how long a turn of the receiver took that handled some of them.
fn flood(mut ends: [End; 2], total: u64, time_of: impl Fn(u32) -> Duration) {
    let (mut handled, begin) = (0, ends[0].now);
    run(&mut ends, |ends| {
        assert_no_loss(ends);
        ends[1].fill(total, 64);
        let more = ends[0].host.messages - std::mem::replace(&mut handled, ends[0].host.messages);
        if more > 0 {
            pass(ends, time_of(more as u32));
        }
        handled == total
    });
    assert!(ends[0].now - begin >= s(24));
}

#[test]
#[ignore = "computes long"]
fn a_handler_of_1_ms_gets_25000_messages() {
    for way in TCP {
        flood(way.pair(), 25_000, |messages| ms(1) * messages);
    }
}

#[test]
fn a_handler_of_20_ms_gets_1200_messages() {
    for way in TCP {
        // As with 20 ms and the default, each message uses up the whole time of its turn.
        let config = Config { receiving_time_max: ms(1) / 4, ..Config::default() };
        let (mut receiver, at) = way.end(transport::engine(config)).listening();
        receiver.host.cost = ms(1) / 4;
        flood(ready([receiver, way.sender(&[at])]), 1_200, |messages| ms(20) * messages);
    }
}

#[test]
#[ignore = "computes long"]
fn a_receiver_with_one_turn_in_each_step_gets_a_flood_of_25_s() {
    for way in TCP {
        flood(way.pair(), 25 * 60 * 64, |_| STEP);
    }
}

#[test]
#[ignore = "computes long"]
fn a_pause_of_a_minute_costs_no_connection_and_no_record() {
    for way in TCP {
        let (receiver, at) = way.receiver();
        let sender = || way.sender(std::slice::from_ref(&at));
        #[allow(clippy::large_stack_arrays, reason = "a test has the stack for six engines")]
        let mut ends = ready([receiver, sender(), sender(), sender(), sender(), sender()]);
        ends[0].engine.set_pressure(Pressure::Paused);
        for _ in 0..60 {
            ends[1].fill(50_000, 64);
            pass_seconds(&mut ends, 1);
        }
        assert_eq!(ends[0].host.messages, 0);
        let status = ends[1].status();
        assert!(status.blocked > s(50) && status.flow.queued > 0 && status.flow.in_flight > 0, "{status}");
        let text = ends[1].engine.metrics().to_string();
        let value =
            |name| text.lines().find(|line| line.starts_with(name)).unwrap().rsplit(' ').next().unwrap();
        assert_eq!(value("wakeful_in_flight_bytes"), status.flow.in_flight.to_string());
        assert_eq!(value("wakeful_send_window_bytes"), status.flow.send_window.to_string());
        assert!(value("wakeful_blocked_seconds").parse::<f64>().unwrap() > 50.0);
        ends[0].engine.set_pressure(Pressure::Running);
        run(&mut ends, |ends| {
            ends[1].fill(50_000, 64);
            ends[0].host.messages == 50_000
        });
        assert_no_loss(&ends);
    }
}

#[test]
fn a_connection_made_during_a_pause_gets_no_credit_but_takes_a_whole_burst() {
    // The burst fills the bound in records, and exceeds 8 MiB.
    for way in TCP {
        let (mut receiver, at) = way.receiver();
        receiver.engine.set_pressure(Pressure::Paused);
        let mut ends = ready([receiver, way.unbounded_sender(&[at])]);
        // The send queue takes 128 large records, and 32 small ones for each of 128 + 33 frames.
        ends[1].fill(u64::MAX, 100_000);
        assert_eq!(ends[1].sent, 128);
        ends[1].fill(u64::MAX, 232);
        assert_eq!(ends[1].sent, 128 + 161 * 32);
        pass_seconds(&mut ends, 6);
        assert_eq!((ends[1].status().flow.in_flight, ends[0].status().held), (0, 0));
        ends[0].engine.set_pressure(Pressure::Running);
        run(&mut ends, |[receiver, sender]| receiver.host.messages == sender.sent);
    }
}

/// Each end turns once in a step, so the pause ends once at each point of the handshake.
#[test]
#[ignore = "computes long"]
fn a_pause_that_ends_within_a_handshake_leaves_both_ends_their_credit() {
    for (way, paused) in TCP.into_iter().flat_map(|way| [(way, 0), (way, 1)]) {
        for steps in 0.. {
            let (receiver, at) = way.receiver();
            let mut ends = [receiver, way.sender(&[at])];
            ends[paused].engine.set_pressure(Pressure::Paused);
            for step in 0..steps {
                let End { engine, host, now, .. } = &mut ends[step % 2];
                let _ = engine.turn_at(clock::now().max(*now), host);
                arrive();
            }
            let was_ready = ends.iter().all(|end| end.host.ready == 1);
            ends[paused].engine.set_pressure(Pressure::Running);
            let (mut ends, windows) = (ready(ends), 65_536 * (1 + u64::from(way.is_mesh)));
            run(&mut ends, |ends| ends.iter().all(|end| end.status().flow.send_window == windows));
            ends[0].host.reply_bytes = Some(8);
            ends[1].ask(13);
            run(&mut ends, |[_, caller]| caller.host.replies == 13);
            if was_ready {
                break;
            }
        }
    }
}

fn through_a_slow_link(total: u64, bytes: usize, bytes_a_second: usize) {
    for way in TCP {
        let (receiver, at) = way.receiver();
        let proxy = Proxy::to(&at);
        let mut ends = ready([receiver, way.sender(std::slice::from_ref(&proxy.endpoint))]);
        proxy.throttle();
        let begin = ends[0].now;
        run(&mut ends, |ends| {
            assert_no_loss(ends);
            ends[1].fill(total, bytes);
            if proxy.is_spent() {
                proxy.allow(bytes_a_second / 10);
                pass(ends, ms(100));
            }
            ends[0].host.messages == total
        });
        assert!(ends[0].now - begin > s(19) && ends[0].host.bytes == total as usize * bytes);
    }
}

#[test]
fn a_link_of_1_mb_carries_100_messages_of_256_kib() {
    through_a_slow_link(100, 256 << 10, 1_000_000);
}

#[test]
fn a_link_of_1_mb_carries_one_message_of_20_mb() {
    through_a_slow_link(1, 20_000_000, 1_000_000);
}

#[test]
fn a_full_link_of_100_kb_stays_askable() {
    through_a_slow_link(300, 8_000, 100_000);
}

#[test]
fn a_frozen_peer_with_a_full_window_is_judged_at_15_s() {
    for way in TCP {
        let [_frozen, mut sender] = way.pair();
        sender.fill(u64::MAX, 1_000);
        let deadline = sender.now + sender.status().deadline_left.unwrap();
        while sender.host.lost.is_empty() && sender.now <= deadline {
            sender.now = sender.engine.next_due().unwrap().at;
            sender.turn();
        }
        let (reason, delivery) = sender.host.lost[0];
        assert_eq!(
            (sender.now, reason, delivery.pending),
            (deadline, LostReason::Silence(Silence::NoAnswer), sender.sent)
        );
        // On a busy machine, the verdict can use up the turn's budget.
        if sender.engine.next_due().is_some_and(|due| due.at <= sender.now) {
            sender.turn();
        }
        assert_eq!(sender.host.writable, 1, "the host must not wait for room for ever");
    }
}

#[test]
fn the_host_gets_one_event_when_room_has_come() {
    for (way, has_credit, bytes) in [(TCP[0], true, 64), (TCP[1], true, 50_000), (TCP[0], false, 50_000)] {
        let (receiver, at) = way
            .end(transport::builder(Config::default()).flow_control(has_credit).build().unwrap())
            .listening();
        let mut ends = ready([receiver, way.sender(&[at])]);
        ends[1].fill(u64::MAX, bytes);
        if has_credit {
            assert_eq!(ends[1].send(bytes), Err(SendError::WouldBlock));
            ends[1].turn();
            assert_eq!(ends[1].host.writable, 0);
        }
        run(&mut ends, |[_, sender]| sender.host.writable > 0);
        assert_eq!(ends[1].send(bytes), Ok(()));
        run(&mut ends, |[receiver, sender]| receiver.host.messages == sender.sent);
        assert_eq!(ends[1].host.writable, 1);
    }
}

#[test]
fn a_channel_call_skips_a_full_member() {
    for way in TCP {
        let ((paused, one), (free, other)) = (way.receiver(), way.receiver());
        let mut ends = ready([way.sender(&[one, other]), paused, free]);
        ends[1].engine.set_pressure(Pressure::Paused);
        for _ in 0..20 {
            (0..50).for_each(|_| ends[0].send(8_000).unwrap());
            run(&mut ends, |[sender, ..]| {
                sender.engine.snapshot().connections.iter().any(|each| each.flow.queued == 0)
            });
        }
        run(&mut ends, |[.., free]| free.host.messages >= 850);
    }
}

#[test]
#[ignore = "computes long"]
fn two_hosts_that_flood_each_other_with_requests_do_not_deadlock() {
    for way in TCP {
        let ((mut one, at_one), (mut other, at_other)) = (way.receiver(), way.receiver());
        if way.is_mesh {
            one.set_list(&[at_other]);
        } else {
            one.engine.connect(Client::new(channel(), rid("one")).server(at_other)).unwrap();
            other.engine.connect(Client::new(channel(), rid("other")).server(at_one)).unwrap();
        }
        let mut ends = [one, other];
        run(&mut ends, |ends| ends.iter().all(|end| end.host.ready == 2 - usize::from(way.is_mesh)));
        run(&mut ends, |ends| {
            for end in ends.iter_mut() {
                let (mesh, channel, peer) = (mesh(), channel(), end.status().peer);
                let to =
                    if way.is_mesh { Target::Node(&mesh, peer.rid()) } else { Target::Channel(&channel) };
                while end.sent < 3_000 && end.engine.request(to, &[&[0; 1_000]], s(600)).is_ok() {
                    end.sent += 1;
                }
                end.answer(30_000);
            }
            ends.iter().all(|end| end.host.replies == 3_000)
        });
        assert!(ends.iter().all(|end| end.host.writable > 0));
    }
}

#[test]
fn a_sender_that_retries_without_a_turn_still_gets_credit() {
    transport::without_strict_budget("the sender never turns");
    let [receiver, mut sender] = TCP[0].pair();
    run(&mut [receiver], |[receiver]| {
        sender.fill(u64::MAX, 1_000);
        receiver.host.messages > 5_000
    });
}

#[test]
fn a_window_grows_up_to_the_ceiling_of_its_host() {
    let build = |bytes| transport::builder(Config::default()).window_bytes_max(bytes).build();
    assert!(build(1_000).unwrap_err().to_string().contains("window_bytes_max is 1000"));
    let (receiver, at) = TCP[0].end(build(300_000).unwrap()).listening();
    let mut ends = ready([receiver, TCP[0].sender(&[at])]);
    assert_eq!(ends[1].status().flow.send_window, 64 << 10);
    run(&mut ends, |[receiver, sender]| {
        sender.fill(500, 8_000);
        receiver.host.messages == 500
    });
    assert_eq!((ends[0].status().flow.receive_window, ends[1].status().flow.send_window), (300_000, 300_000));
}

#[test]
fn a_turn_with_a_budget_repeats_rotations_until_nothing_is_left_or_the_budget_is_spent() {
    let mut ends = TCP[0].pair();
    ends[0].engine.set_pressure(Pressure::Paused);
    let mut outbox = ends[1].engine.outbox();
    (0..900_u64).for_each(|number| outbox.send(&channel(), &[&number.to_be_bytes()]).unwrap());
    drop(outbox);
    run(&mut ends, |[receiver, _]| receiver.status().held == 900);
    let End { engine, host, .. } = &mut ends[0];
    engine.set_pressure(Pressure::Running);
    host.cost = ms(1);
    let (begin, first) = (clock::now(), engine.turn_for(ms(5), host));
    assert!(
        first.work_left && (1..=21).contains(&first.records) && clock::now() - begin >= ms(5),
        "{first:?}"
    );
    host.cost = Duration::ZERO;
    let second = engine.turn_for(Duration::MAX, host);
    assert_eq!((second.work_left, first.records + second.records, host.messages), (false, 900, 900));
}
