//! Tests of the edge rule: no record stays unread because a file descriptor is silent.

use super::*;

#[test]
fn reading_a_backlog_in_batches_of_64_loses_no_record() {
    let io = &mut Io::new(Limits { hwm: 20_000 }, false).unwrap();
    let (router, dealer, _) = pair(io);
    for number in 0..10_000u32 {
        io.send(dealer, None, &number.to_be_bytes(), &[b"payload"]).unwrap();
    }
    let mut record = Inbound::default();
    let (mut expected, mut ours, mut turns) = (0u32, false, 0);
    while expected < 10_000 {
        // While the socket belongs to the test, the test reads on without waiting. Otherwise the file
        // descriptor must signal.
        io.look(if ours { Some(Duration::ZERO) } else { Some(TIMEOUT) }).unwrap();
        while let Some(socket) = io.next_readable() {
            ours |= socket == router;
        }
        for _ in 0..64 {
            ours = ours && io.receive(router, &mut record) == Reading::Record;
            if !ours {
                break;
            }
            assert_eq!(record.content().head, expected.to_be_bytes());
            expected += 1;
        }
        io.settle();
        turns += 1;
        assert!(turns < 100_000, "record {expected} was never reported");
    }
}

#[test]
fn no_interleaving_of_sends_and_reads_strands_a_record() {
    let io = &mut io();
    let (router, dealer, peer) = pair(io);
    let mut record = Inbound::default();
    let mut seed = 0x2545_F491_4F6C_DD1Du64;
    let mut draw = |below: u64| {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        seed % below
    };
    for _ in 0..300 {
        let (mut to_router, mut to_dealer) = (0, 0);
        for _ in 0..draw(20) {
            match draw(6) {
                0 | 1 => to_router += u32::from(io.send(dealer, None, b"there", &[]).is_ok()),
                2 | 3 => to_dealer += u32::from(io.send(router, Some(&peer), b"back", &[]).is_ok()),
                4 => drop(io.refresh(if draw(2) == 0 { router } else { dealer })),
                _ => {
                    io.settle();
                }
            }
        }
        // From here on, read only the sockets that `next_readable` reports.
        while to_router + to_dealer > 0 {
            let socket = wait(io, "a record that was sent", Io::next_readable);
            let left = if socket == router { &mut to_router } else { &mut to_dealer };
            while io.receive(socket, &mut record) == Reading::Record {
                *left -= 1;
            }
            if draw(2) == 0 && io.send(dealer, None, b"more", &[]).is_ok() {
                to_router += 1;
            }
            io.settle();
        }
    }
}

#[test]
fn a_foreign_poller_wakes_only_for_input_and_for_the_waker() {
    let io = &mut io();
    let (router, dealer, _) = pair(io);
    while io.settle() || io.next_event().is_some() {
        io.look(Some(Duration::ZERO)).unwrap();
    }
    let mut foreign = mio::Poll::new().unwrap();
    let mut wakeups = mio::Events::with_capacity(4);
    foreign
        .registry()
        .register(&mut SourceFd(&io.watched_fd().as_raw_fd()), Token(0), Interest::READABLE)
        .unwrap();
    let mut woke = |timeout| {
        foreign.poll(&mut wakeups, Some(timeout)).unwrap();
        !wakeups.is_empty()
    };
    for round in 0..100 {
        io.send(dealer, None, b"wake up", &[]).unwrap();
        assert!(io.settle() || woke(TIMEOUT), "round {round}");
        wait(io, "the record", |io| {
            while io.next_readable().is_some() {}
            (io.receive(router, &mut Inbound::default()) == Reading::Record).then_some(())
        });
        assert_eq!(io.receive(router, &mut Inbound::default()), Reading::Nothing);
        if io.settle() {
            io.shared.poller.wake();
        }
    }
    while woke(Duration::from_millis(50)) {
        io.look(Some(Duration::ZERO)).unwrap();
        assert!(io.next_readable().is_none());
    }
    io.shared.poller.wake();
    assert!(woke(TIMEOUT));
    io.look(Some(TIMEOUT)).unwrap();
    assert!(io.next_readable().is_none() && !woke(Duration::from_millis(10)));
}
