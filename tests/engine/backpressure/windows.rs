//! Credit follows use, and a window's ceiling suits its link.

use wakeful::{Pressure, RegisterError, Secret, Server};
use wakeful_testkit::stream::{
    ALL, End, STEP, TCP, Way, assert_no_loss, pass, pass_seconds, ready, run, stop_beside,
};
use wakeful_testkit::{Config, any, arrive, channel, ms, rid, s, transport};

/// With this budget, 25 clients are what 400 are with the default.
const BUDGET: u64 = 16 << 20;
const CLIENTS: usize = 25;
const TCP_CEILING: u64 = 896 << 10;

fn free(end: &End) -> u64 {
    end.engine.snapshot().window_budget_free
}

/// Returns a server, clients that have each sent 2 MB, and last a client that has sent nothing.
fn once_busy(way: Way) -> Vec<End> {
    let engine = transport::builder(Config::default()).window_budget_bytes(BUDGET).build().unwrap();
    let (server, at) = way.end(engine).listening();
    let clients = (0..=CLIENTS).map(|_| way.sender(std::slice::from_ref(&at)));
    let mut ends = ready(std::iter::once(server).chain(clients).collect::<Vec<_>>());
    run(&mut ends, |ends| {
        ends[1..=CLIENTS].iter_mut().for_each(|client| client.fill(125, 16_000));
        ends[0].host.messages == 125 * CLIENTS as u64
    });
    assert!(free(&ends[0]) < BUDGET / 4, "{}", free(&ends[0]));
    ends
}

#[test]
#[ignore = "computes long"]
fn a_newcomer_among_clients_that_were_busy_once_gets_a_whole_window_at_once() {
    for way in TCP {
        let mut ends = once_busy(way);
        for _ in 0..2 {
            pass(&mut ends, ms(50));
            // Under a strict budget, the search for idle senders can take several turns.
            let End { engine, host, now, .. } = &mut ends[0];
            while engine.turn_at(*now, host).work_left {}
        }
        run(&mut ends, |ends| free(&ends[0]) == BUDGET);
        let before = ends[0].host.messages;
        run(&mut ends, |ends| {
            ends[CLIENTS + 1].fill(200, 16_000);
            ends[0].host.messages == before + 200
        });
        let windows = ends[0].engine.snapshot().connections.into_iter().map(|each| each.flow.receive_window);
        assert_eq!(windows.max(), Some(TCP_CEILING + if way.is_mesh { 64 << 10 } else { 0 }));
        assert_no_loss(&ends);
    }
}

#[test]
#[ignore = "computes long"]
fn a_job_that_sends_and_stops_loses_nothing_while_others_have_the_budget() {
    for way in TCP {
        let mut ends = once_busy(way);
        let mut job = ends.pop().unwrap();
        job.fill(1_000, 1_000);
        assert_eq!(job.sent, 1_000);
        let server = stop_beside(ends.remove(0), job);
        assert_eq!(server.host.messages, 125 * CLIENTS as u64 + 1_000);
    }
}

#[test]
fn credit_comes_back_after_five_seconds_of_little_use_and_grows_again() {
    for way in TCP {
        let mut ends = way.pair();
        let whole = free(&ends[0]);
        for round in 1..=2 {
            ends[0].host.reply_bytes = Some(16_000);
            ends[1].ask(200);
            let total = ends[1].sent + 200;
            run(&mut ends, |[receiver, sender]| {
                sender.fill(total, 16_000);
                receiver.host.messages == total && sender.host.replies == 200 * round
            });
            for second in 0..7 {
                assert!(second > 4 || ends.iter().all(|end| free(end) < whole), "after {second} s");
                ends[1].send(64).unwrap();
                pass_seconds(&mut ends, 1);
            }
            // The confirmation of the last message frees the last bytes.
            run(&mut ends, |[receiver, sender]| receiver.host.messages == sender.sent);
            pass_seconds(&mut ends, 2);
            run(&mut ends, |ends| ends.iter().all(|end| free(end) == whole));
        }
        assert_no_loss(&ends);
    }
}

/// The engine looks for unused credit while a part of the last replies is held, and these are too few for a grant.
#[test]
fn the_credit_of_a_completion_lane_comes_back_without_a_further_grant() {
    let (callee, at) = TCP[1].receiver();
    let engine = transport::builder(Config::default()).window_bytes_max(66_000).build().unwrap();
    let mut ends = ready([callee, TCP[1].end(engine).dialling(&[at])]);
    let whole = free(&ends[1]);
    ends[0].host.reply_bytes = Some(17_000);
    ends[1].ask(20);
    run(&mut ends, |[_, caller]| caller.host.replies == 20);
    assert!(free(&ends[1]) < whole);
    ends[0].host.reply_bytes = None;
    ends[1].ask(100);
    run(&mut ends, |[callee, _]| callee.host.tokens.len() == 100);
    let End { engine, host, .. } = &mut ends[0];
    let mut outbox = engine.outbox();
    host.tokens.drain(..).for_each(|token| outbox.reply(token, &[b"!"]).unwrap());
    drop(outbox);
    arrive();
    pass(&mut ends, s(1));
    pass_seconds(&mut ends, 1);
    run(&mut ends, |[_, caller]| caller.host.replies == 120);
    pass_seconds(&mut ends, 8);
    run(&mut ends, |[_, caller]| free(caller) == whole);
}

/// Plays 3 s in which both hosts turn at 60 Hz, and the sender offers 30 records of 2.8 MB a second. Returns how many
/// have arrived.
fn stream_of_frames(ends: &mut [End; 2]) -> u64 {
    for step in 0..180 {
        if step % 2 == 0 && ends[1].status().flow.queued < 10_000_000 {
            ends[1].send(2_800_000).unwrap();
        }
        pass(ends, STEP);
        // A pause collects all that the credit of one step allows, as the sockets do between two steps.
        ends[0].engine.set_pressure(Pressure::Paused);
        run(ends, |[receiver, sender]| {
            let (held, flow) = (receiver.status().flow.unhandled, sender.status().flow);
            held > 0 && flow.in_flight - held.min(flow.in_flight) < 8_192 + flow.send_window / 8
                || flow.queued == 0 && receiver.host.messages == sender.sent
        });
        ends[0].engine.set_pressure(Pressure::Running);
        run(&mut ends[..1], |ends| ends[0].status().flow.unhandled == 0);
    }
    ends[0].host.messages
}

#[test]
#[ignore = "computes long"]
fn a_stream_of_large_records_at_60_hz_passes_over_ipc_and_over_tcp_the_host_is_told_the_cause() {
    // The sender queues more than 8 MiB.
    for way in ALL {
        let mut ends = way.unlimited_pair();
        let arrived = stream_of_frames(&mut ends);
        let status = ends[0].status();
        if way.is_ipc {
            assert!(arrived >= 88 && status.flow.limited_by.is_none(), "{way:?}: {arrived}, {status}");
        } else {
            assert!(arrived < 70, "{way:?}: {arrived}");
            assert_eq!(status.flow.limited_by, Some("window_bytes_max"));
            assert!(status.to_string().contains("window_bytes_max"), "{status}");
        }
    }
}

fn grown_window(mut ends: [End; 2]) -> u64 {
    run(&mut ends, |[receiver, sender]| {
        sender.fill(12, 5_000_000);
        receiver.host.messages == 12
    });
    assert_no_loss(&ends);
    let lanes = ends[0].engine.snapshot().meshes.len() as u64;
    ends[0].status().flow.receive_window - lanes * (64 << 10)
}

#[test]
#[ignore = "computes long"]
fn the_ceiling_is_that_of_the_registration_or_else_of_the_engine_or_else_of_the_link() {
    for way in ALL {
        assert_eq!(grown_window(way.pair()), if way.is_ipc { 16 << 20 } else { TCP_CEILING }, "{way:?}");
        let end =
            || way.end(transport::builder(Config::default()).window_bytes_max(1 << 20).build().unwrap());
        let (receiver, at) = end().listening();
        assert_eq!(grown_window(ready([receiver, way.sender(&[at])])), 1 << 20);
        let (receiver, at) =
            end().listening_as(|it| it.window_bytes_max(3 << 20), |it| it.window_bytes_max(3 << 20));
        assert_eq!(grown_window(ready([receiver, way.sender(&[at])])), 3 << 20);
    }
}

#[test]
fn a_listener_with_a_secret_takes_the_frames_of_its_largest_window() {
    fn secret() -> Secret {
        Secret::new("correct horse battery").unwrap()
    }
    for way in ALL.into_iter().filter(|way| way.is_ipc) {
        let end = || way.end(transport::engine(Config::default()));
        let (receiver, at) = end().listening_as(|it| it.secret(secret()), |it| it.secret(secret()));
        let sender = end().dialling_as(&[at], |it| it.secret(secret()), |it| it.secret(secret()));
        assert_eq!(grown_window(ready([receiver, sender])), 16 << 20);
    }
}

#[test]
fn a_ceiling_out_of_bounds_is_refused() {
    let server = Server::new(channel(), rid("server"), any()).window_bytes_max(1_000);
    let refused = transport::engine(Config::default()).serve(server).unwrap_err();
    assert!(matches!(refused, RegisterError::Setting(error) if error.setting == "window_bytes_max"));
}

#[test]
fn a_stream_whose_records_wait_for_no_credit_is_not_called_limited() {
    // Each stream has 30 or 10 records a second. The host of the second steps at 60 Hz.
    assert_eq!([(640_000, 1, ms(33)), (1 << 20, 6, STEP)].map(limit_of), [None; 2]);
}

fn limit_of((bytes, steps, step): (usize, u32, std::time::Duration)) -> Option<&'static str> {
    let mut ends = TCP[0].pair();
    for _ in 0..4_000 / (steps * step).as_millis() {
        ends[1].send(bytes).unwrap();
        run(&mut ends, |[receiver, sender]| {
            receiver.host.messages == sender.sent && sender.status().flow.in_flight < 130_000
        });
        for _ in 0..steps {
            pass(&mut ends, step);
            ends.iter_mut().for_each(End::turn);
        }
    }
    ends[0].status().flow.limited_by
}

#[test]
#[ignore = "computes long"]
fn a_drain_delivers_a_large_window_of_small_messages_before_their_sender_answers() {
    for way in &ALL[2..] {
        let mut ends = way.pair();
        run(&mut ends, |[receiver, sender]| {
            sender.fill(12, 5_000_000);
            receiver.host.messages == 12 && sender.status().flow.send_window >= 16 << 20
        });
        ends[0].engine.set_pressure(Pressure::Paused);
        run(&mut ends, |[_, sender]| {
            // In frames of their own, so many would not fit the window.
            if sender.status().flow.queued == 0 {
                sender.burst((130_000 - sender.sent).min(500));
            }
            sender.sent == 130_000 && sender.status().flow.queued == 0
        });
        ends[0].engine.set_pressure(Pressure::Running);
        ends[0].engine.drain(None).unwrap();
        run(&mut ends[..1], |ends| {
            ends[0].host.messages + ends[0].engine.snapshot().counters.work_refused == 130_000
        });
        assert_eq!(ends[0].host.messages, 130_000);
    }
}

/// A dialler that sends at once has payload ahead of every ACK. On a slow link, that wait must not count as a round trip.
#[test]
fn a_window_does_not_grow_because_every_ack_is_late() {
    for way in TCP {
        let (receiver, at) = way.receiver();
        let mut ends = [receiver, way.sender(&[at])];
        // The dialler stands still from its first probe on, so the listener's first ACK takes a second.
        run(&mut ends, |[_, sender]| sender.host.ready == 1);
        run(&mut ends[..1], |ends| ends[0].host.ready == 1);
        let first = ends[0].status().flow.receive_window;
        for _ in 0..10 {
            pass(&mut ends, ms(100));
            ends[0].turn();
        }
        // 60 KB/s, until shortly before the next probe.
        for _ in 0..35 {
            ends[1].send(6_000).unwrap();
            run(&mut ends, |[receiver, sender]| receiver.host.messages == sender.sent);
            pass(&mut ends, ms(100));
        }
        assert_eq!(ends[0].status().flow.receive_window, first, "{way:?}");
    }
}
