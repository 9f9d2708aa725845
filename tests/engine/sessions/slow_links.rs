//! Clients that read slowly or not at all, and pushes that replace each other.

use std::io::ErrorKind;
use std::time::Duration;

use wakeful::{CloseReason, Packet, SendError, SessionEnd, SessionId, SessionListener};
use wakeful_testkit::{ms, s};

use super::client::*;
use super::kit::*;

const STEP: Duration = Duration::from_micros(16_667);

/// Returns a state of 4 KiB that ends with its number.
fn state(tick: u32) -> Vec<u8> {
    [&[0; 4_092][..], &tick.to_be_bytes()].concat()
}

/// Pushes as much of 3 MB as the queue takes. `left` counts packets.
fn offer(rig: &mut Rig, id: SessionId, left: &mut usize) {
    while *left > 0 && rig.outbox().push(id, Packet::new("m", &LARGEST[..60_000])).is_ok() {
        *left -= 1;
    }
}

fn has_ended(rig: &mut Rig) -> Option<SessionEnd> {
    std::iter::from_fn(|| rig.told()).find_map(|told| match told {
        Told::Closed { end, .. } => Some(end),
        _ => None,
    })
}

#[test]
fn a_client_that_downloads_3_mb_at_200_kb_a_second_and_only_answers_pings_stays() {
    for wire in WIRES {
        // With the limit, the host keeps the queue full all the time.
        for listener in [wire.listener(), wire.listener().unsent_bytes_max(16 << 10)] {
            let mut rig = Rig::with(listener);
            let ((mut client, id), mut left, mut received) = (rig.join_slowly(wire), 50, 0);
            // A pong that was skipped long before changes nothing.
            rig.pass(s(1));
            rig.carry(&mut client, PING.len() + if wire == Wire::Tcp { 0 } else { 2 });
            assert_eq!(client.frame().unwrap(), PING);
            client.send(PING);
            assert_eq!(rig.frame_for(&mut client), PONG);
            for _ in 0..150 {
                offer(&mut rig, id, &mut left);
                rig.carry(&mut client, 20_000);
                received += client.play().len();
                rig.pass(ms(100));
                assert_eq!(has_ended(&mut rig), None);
            }
            assert_eq!((received, rig.frame_for(&mut client)), (49, message(&LARGEST[..60_000])));
        }
    }
}

#[test]
fn a_frozen_client_is_dropped_under_pushes_although_every_write_succeeds() {
    // The pushes of one second are ahead of the first ping that it misses: 7.4 s at the least rate.
    for (wire, (bytes, seconds)) in
        WIRES.into_iter().flat_map(|wire| [(wire, (50, 5..=6)), (wire, (4_096, 12..=14))])
    {
        let mut rig = Rig::with(wire.listener());
        let (mut client, id) = rig.join(wire);
        let mut step = |rig: &mut Rig, is_frozen: bool| {
            assert_eq!(rig.outbox().push_many([id], Packet::new("m", &LARGEST[..bytes])), Ok(1));
            let _ = rig.node.pass(STEP);
            // The bytes are read in any case, as by a proxy or a browser whose page hangs.
            client.read(usize::MAX);
            if !is_frozen {
                client.play();
            }
            has_ended(rig)
        };
        assert!((0..60 * 20 + 10).all(|_| step(&mut rig, false).is_none()));
        let (steps, end) = (1..60 * 30).find_map(|steps| Some(steps).zip(step(&mut rig, true))).unwrap();
        assert!(end == SessionEnd::Silent && seconds.contains(&((steps + 30) / 60)), "{end} after {steps}");
    }
}

/// Returns the greatest age of a state, in steps, on a link of half their rate.
fn oldest_state(listener: SessionListener, wire: Wire, push: fn(&mut Rig, SessionId, Packet<'_>)) -> u32 {
    let mut rig = Rig::with(listener);
    let ((mut client, id), mut oldest, mut last) = (rig.join_slowly(wire), 0, 0);
    for tick in 1..=60 * 12 {
        push(&mut rig, id, Packet::new("state", &state(tick)));
        rig.carry(&mut client, 2_048);
        for frame in client.play() {
            let seen = u32::from_be_bytes(*frame.last_chunk().unwrap());
            assert!(seen > std::mem::replace(&mut last, seen));
            oldest = oldest.max(tick - seen);
        }
        let _ = rig.node.pass(STEP);
    }
    assert_eq!(has_ended(&mut rig), None);
    oldest
}

#[test]
#[cfg(target_os = "linux")]
fn a_slow_client_gets_states_that_are_under_3_s_old_or_under_1_s_if_they_replace_each_other() {
    for wire in WIRES {
        let limited = wire.listener().unsent_bytes_max(16 << 10);
        let queued =
            oldest_state(limited, wire, |rig, id, packet| _ = rig.outbox().push_many([id], packet).unwrap());
        let latest = oldest_state(wire.listener(), wire, |rig, id, packet| {
            rig.outbox().push_latest(id, packet).unwrap();
        });
        assert!((60..180).contains(&queued) && latest < 60, "{queued} {latest}");
    }
}

#[test]
fn a_replacing_push_keeps_its_place_and_leaves_other_packets_alone() {
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener().payload_bytes_max(16 << 20).queue_bytes_max(32 << 20));
        let ((mut client, id), (mut fast, fast_id), block) =
            (rig.join(wire), rig.join(wire), vec![1; 12 << 20]);
        let named = |name: &str, payload: &[u8]| frame(&[b"\xF2\x01\0\0\x01", name.as_bytes()], payload);
        let mut outbox = rig.outbox();
        // The socket takes a part of this one, so it cannot be replaced.
        outbox.push_latest(id, Packet::new("a", &block)).unwrap();
        for payload in [&b"one"[..], LARGEST, b"3"] {
            assert_eq!(outbox.push_latest_many([id], Packet::new("a", payload)), Ok(1));
            outbox.push(id, Packet::new("a", b"kept")).unwrap();
            outbox.push_latest(id, Packet::new("b", payload)).unwrap();
        }
        drop(outbox);
        let kept = named("a", b"kept");
        for frame in [&named("a", &block), &named("a", b"3"), &kept, &named("b", b"3"), &kept, &kept] {
            assert!(rig.frame_for(&mut client) == *frame);
        }
        for payload in [b"1", b"2"] {
            rig.outbox().push_latest(fast_id, Packet::new("m", payload)).unwrap();
        }
        assert_eq!([(); 2].map(|()| rig.frame_for(&mut fast)), [message(b"1"), message(b"2")]);
        assert_eq!(rig.node.engine.snapshot().session_groups[0].replaced, 4);
    }
}

#[test]
fn a_full_queue_takes_a_push_that_replaces_one_of_its_size_and_no_other() {
    let mut rig = Rig::with(listener().payload_bytes_max(16 << 20).queue_bytes_max(12 << 20));
    let ((_client, id), block) = (rig.open(), vec![1; 10 << 20]);
    let mut outbox = rig.outbox();
    outbox.push_many([id], Packet::new("m", &block)).unwrap();
    outbox.push_latest(id, Packet::new("a", b"one")).unwrap();
    outbox.push(id, Packet::new("m", &block)).unwrap();
    assert!((0..4_000).any(|_| outbox.push(id, Packet::new("m", &block[..4_095])).is_err()));
    assert_eq!(outbox.push_latest(id, Packet::new("a", b"two")), Ok(()));
    assert_eq!(outbox.push_latest(id, Packet::new("a", b"three")), Err(SendError::WouldBlock));
    assert_eq!(outbox.push_latest(id, Packet::new("b", b"")), Err(SendError::WouldBlock));
}

#[test]
fn a_slow_client_gets_all_that_was_pushed_before_its_close_although_it_pings() {
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener().queue_bytes_max(4 << 20));
        let ((mut client, id), mut left, mut received) = (rig.join_slowly(wire), 50, 0);
        offer(&mut rig, id, &mut left);
        rig.outbox().close_session(id, CloseReason::Idle, "bye");
        for _ in 0..150 {
            rig.carry(&mut client, 20_000);
            received += client.play().len();
            client.send(PING);
            rig.pass(ms(100));
        }
        assert_eq!((received, rig.frame_for(&mut client)), (49, message(&LARGEST[..60_000])));
        assert_eq!(rig.frame_for(&mut client), closing(2, "bye"));
    }
}

#[test]
fn pings_that_meet_a_full_queue_get_their_pongs_later() {
    let mut rig = Rig::new();
    let (mut client, id) = rig.join(Wire::Tcp);
    rig.outbox().push_many([id], HI).unwrap();
    let mut pushed = 1 + rig.fill(id);
    for _ in 0..5 {
        client.send(&[PING, &message(b"")].concat());
        pushed += rig.fill(id);
        while !matches!(rig.next(), Told::Message { .. }) {}
    }
    let mut frames: Vec<_> = (0..pushed).map(|_| rig.frame_for(&mut client)).collect();
    rig.pass(s(1));
    frames.extend((0..5).map(|_| rig.frame_for(&mut client)));
    assert_eq!(frames.iter().filter(|frame| *frame == PONG).count(), 5);
}

#[test]
fn a_client_that_has_stopped_reading_is_reset_so_that_the_kernel_keeps_nothing() {
    for (wire, is_closed_by_host) in WIRES.into_iter().flat_map(|wire| [(wire, false), (wire, true)]) {
        let mut rig = Rig::with(wire.listener());
        let (client, id) = rig.join(wire);
        rig.fill(id);
        if is_closed_by_host {
            rig.outbox().close_session(id, CloseReason::Idle, "");
        }
        let mut error = None;
        rig.until("the reset", |rig| {
            rig.pass(s(1));
            error = client.socket.take_error().unwrap();
            error.is_some()
        });
        assert_eq!(error.unwrap().kind(), ErrorKind::ConnectionReset);
    }
}

#[test]
fn clients_that_stop_reading_share_one_budget_and_those_that_read_lose_nothing() {
    const BUDGET: u64 = 1 << 20;
    for wire in WIRES {
        let mut rig = Rig::with(wire.listener().queue_budget_bytes(BUDGET).unsent_bytes_max(16 << 10));
        let (mut stopped, ids): (Vec<_>, Vec<_>) = (0..40).map(|_| rig.join_slowly(wire)).unzip();
        let (mut reader, reader_id) = rig.join(wire);
        for tick in 0..200 {
            let state = state(tick);
            rig.outbox().push_many(ids.iter().copied().chain([reader_id]), Packet::new("m", &state)).unwrap();
            assert_eq!(rig.frame_for(&mut reader), message(&state));
        }
        let seen = rig.node.engine.snapshot();
        let queued: usize = seen.sessions.iter().map(|session| session.queued_bytes).sum();
        let memory = seen.session_groups[0].queue_memory;
        assert!(
            queued as u64 <= memory && (BUDGET..BUDGET + (512 << 10)).contains(&memory),
            "{queued} {memory}"
        );

        while rig.told().is_some() {}
        rig.until("room for a client that reads again", |rig| {
            stopped[0].read(usize::MAX);
            matches!(rig.told(), Some(Told::Writable { session, .. }) if session.id() == ids[0])
        });
        drop(stopped);
        rig.until("the budget is back", |rig| rig.node.engine.snapshot().session_groups[0].queue_memory == 0);
    }
}

/// Lets a client download about 20 MB in no time. It answers all the pings of one read with one pong.
fn download(rig: &mut Rig, client: &mut Client, id: SessionId) {
    let (mut left, mut received, mut pings) = (330, 0, 0);
    rig.until("the download", |rig| {
        offer(rig, id, &mut left);
        client.read(usize::MAX);
        let (own, pushes): (Vec<_>, Vec<_>) =
            std::iter::from_fn(|| client.frame()).partition(|frame| frame == PING);
        if !own.is_empty() {
            client.send(PONG);
        }
        (received, pings) = (received + pushes.len(), pings + own.len());
        received == 330
    });
    assert_eq!(pings, 330 / 5 - 1);
}

#[test]
#[ignore = "computes long"]
fn a_client_that_hangs_after_a_download_is_closed_within_17_s_also_in_a_drain() {
    for (wire, end) in WIRES.into_iter().zip([SessionEnd::Silent, SessionEnd::Drained]) {
        let mut rig = Rig::with(wire.listener());
        let (mut client, id) = rig.join(wire);
        download(&mut rig, &mut client, id);
        if end == SessionEnd::Drained {
            rig.node.engine.drain(None).unwrap();
        }
        rig.pass(s(13));
        assert_eq!(has_ended(&mut rig), None);
        rig.pass(s(4));
        assert_eq!(has_ended(&mut rig), Some(end));
    }
}

#[test]
fn a_pong_counts_as_long_as_the_slowest_link_takes_for_the_largest_packet() {
    let (mut rig, large) = (Rig::with(listener().payload_bytes_max(1 << 20)), vec![0; 1 << 20]);
    let (mut client, id) = rig.join(Wire::Tcp);
    client.send(PONG);
    // Its pings keep it from being silent.
    let end = (1..60).find_map(|second| {
        while rig.outbox().push(id, Packet::new("m", &large)).is_ok() {}
        client.send(PING);
        rig.pass(s(1));
        has_ended(&mut rig).map(|end| (second, end))
    });
    assert!(matches!(end, Some((32..=35, SessionEnd::NotReading))), "{end:?}");
}

#[test]
fn pongs_keep_a_client_whose_socket_takes_nothing_until_the_slowest_link_would_be_done() {
    for (wire, is_closed) in WIRES.into_iter().zip([false, true]) {
        let mut rig = Rig::with(wire.listener());
        let (mut client, id) = rig.join(wire);
        // As a large receive buffer does, the client takes megabytes at once, and then nothing while it works them off.
        let (mut left, mut taken) = (100, 0);
        rig.until("the buffer is full", |rig| {
            offer(rig, id, &mut left);
            taken += client.read(usize::MAX);
            taken > 100 * 60_000
        });
        rig.until("the socket is full", |rig| {
            wakeful_testkit::arrive();
            rig.fill(id) == 0
        });
        if is_closed {
            rig.outbox().close_session(id, CloseReason::Idle, "");
        }
        // At 50 KB a second, it meets a ping every 6 s.
        let is_reset = |_: &usize| {
            client.send(PONG);
            for _ in 0..6 {
                let _ = rig.node.pass(s(1));
            }
            client.socket.take_error().unwrap().is_some()
        };
        let seconds = (0..600).step_by(6).find(is_reset).unwrap();
        assert!(seconds > 180, "{wire:?}: {seconds}");
    }
}

#[test]
fn at_a_full_budget_only_those_who_hold_it_are_refused() {
    // Fewer sessions leave each a large share. A crowd that is pushed to in turn leaves the reserve.
    for (wire, crowd, is_in_turn) in [(Wire::Tcp, 14, false), (Wire::WebSocket, 100, true)] {
        let mut rig = Rig::with(wire.listener().queue_budget_bytes(4 << 20).unsent_bytes_max(16 << 10));
        let (_stuck, ids): (Vec<_>, Vec<_>) = (0..crowd).map(|_| rig.join_slowly(wire)).unzip();
        let (mut healthy, id) = rig.join_slowly(wire);
        for ids in ids.chunks(if is_in_turn { crowd } else { 1 }) {
            while rig.outbox().push_many(ids.iter().copied(), Packet::new("m", &state(0))) != Ok(0) {}
        }
        assert!(rig.node.engine.snapshot().session_groups[0].queue_memory >= 4 << 20);
        for number in 0..200 {
            assert_eq!(rig.outbox().push(id, Packet::new("m", &[number; 1_000])), Ok(()));
        }
        assert!((0..200).all(|number| rig.frame_for(&mut healthy) == message(&[number; 1_000])));
        assert_eq!(has_ended(&mut rig), None);
    }
}

#[test]
fn states_of_changing_sizes_take_little_more_memory_than_their_bytes() {
    let mut rig = Rig::new();
    let (_client, id) = rig.join_slowly(Wire::Tcp);
    for tick in 0..200 {
        rig.outbox().push_latest(id, Packet::new(["a", "b"][tick % 2], &LARGEST[..5_000 + tick])).unwrap();
    }
    let memory = rig.node.engine.snapshot().session_groups[0].queue_memory;
    assert!((10_000..50_000).contains(&memory), "{memory}");
}

#[test]
fn clients_that_come_and_stop_reading_one_by_one_hold_three_times_the_budget_at_most() {
    let mut rig = Rig::with(listener().queue_budget_bytes(1 << 20).unsent_bytes_max(16 << 10));
    let mut clients = Vec::new();
    for _ in 0..60 {
        let (client, id) = rig.join_slowly(Wire::Tcp);
        while rig.outbox().push(id, Packet::new("m", &[0; 1_000])).is_ok() {}
        clients.push(client);
    }
    let queued: usize = rig.node.engine.snapshot().sessions.iter().map(|it| it.queued_bytes).sum();
    assert!((1 << 20..3 << 20).contains(&queued), "{queued}");
}
