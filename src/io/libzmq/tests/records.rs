//! Tests of records: each arrives whole, or the sender gets an error.

use std::iter;

use super::*;

#[test]
fn io_and_received_records_are_send() {
    fn is_send<T: Send>() {}
    is_send::<Io>();
    is_send::<Inbound>();
}

#[test]
fn a_record_keeps_all_its_frames_in_both_directions() {
    let io = &mut io();
    let (router, dealer, peer) = pair(io);
    assert_eq!((io.owner(router), io.owner(dealer), peer.len()), (Some(1), Some(2), 5));

    io.send(dealer, None, b"head", &[b"one", b"", b"three"]).unwrap();
    let mut record = record_of(io, router);
    assert_eq!(
        (record.route().unwrap(), record.content().head, record.content().bytes),
        (&peer[..], &b"head"[..], 12)
    );
    assert_eq!(record.content().parts.iter().collect::<Vec<_>>(), [&b"one"[..], b"", b"three"]);
    assert_eq!(
        (record.content().parts.len(), record.content().parts.get(2), record.content().parts.get(3)),
        (3, Some(&b"three"[..]), None)
    );
    assert!(!record.content().is_truncated && !record.content().parts.is_empty());

    let kept = mem::take(&mut record);
    assert_eq!(
        (record.content().head, record.content().parts.len(), kept.content().head),
        (&b""[..], 0, &b"head"[..])
    );
    assert_eq!(io.receive(router, &mut record), Reading::Nothing);

    let parts: Vec<&[u8]> = kept.content().parts.into_iter().collect();
    io.send(router, kept.route(), kept.content().head, &parts).unwrap();
    let echo = record_of(io, dealer);
    assert_eq!((echo.route(), echo.content().head, echo.content().parts.len()), (None, &b"head"[..], 3));
    assert_eq!(io.send(router, Some(b"nobody"), b"head", &[]), Err(SendRefused::NoRoute));
}

#[test]
fn forget_rest_frees_the_memory_that_a_longer_record_left() {
    let io = &mut io();
    let (router, dealer, _) = pair(io);
    io.send(dealer, None, b"long", &[b"small", &[0; 4096]]).unwrap();
    let mut record = record_of(io, router);
    assert_eq!(record.rest(), 0);
    io.send(dealer, None, b"short", &[]).unwrap();
    // A receive that finds nothing would clear the record. So wait for input first.
    assert_eq!(io.socket(router).unwrap().raw.as_ref().unwrap().poll(zmq::POLLIN, 10_000), Ok(1));
    assert_eq!(io.receive(router, &mut record), Reading::Record);
    assert_eq!((record.content().head, record.content().bytes, record.rest()), (&b"short"[..], 5, 5 + 4096));
    record.forget_rest(8192);
    assert_eq!(record.rest(), 5 + 4096, "below the limit, the memory stays allocated");
    record.forget_rest(1024);
    assert_eq!((record.content().head, record.content().parts.len(), record.rest()), (&b"short"[..], 0, 0));
}

#[test]
fn the_last_record_keeps_its_memory_only_if_it_is_small_or_serves_as_an_anchor() {
    let io = &mut io();
    let (router, dealer, _) = pair(io);
    for (bytes, left, is_anchor) in [(100, 104, false), (3 << 20, 0, false), (64 << 10, 4, true)] {
        io.send(dealer, None, b"head", &[&vec![7; bytes]]).unwrap();
        let mut record = record_of(io, router);
        assert_eq!(io.receive(router, &mut record), Reading::Nothing);
        assert_eq!(
            (record.content().head, record.content().parts.len(), record.content().bytes),
            (&b""[..], 0, 0)
        );
        assert_eq!((record.rest(), io.shared.has_excess()), (left, is_anchor));
    }
    io.shared.trim();
    assert!(!io.shared.has_excess());
}

#[test]
fn a_router_addresses_a_bound_router_by_its_identity() {
    let io = &mut io();
    let (bound, endpoint) = listen(io, b'C');
    let dialled = io.dial(Dial::Router, &endpoint, plain(0, 0)).unwrap();
    assert_eq!(io.send(dialled, Some(b"A"), b"another", &[]), Err(SendRefused::NoRoute));
    assert_eq!(event_of(io, dialled), SocketEvent::Connected);
    io.send(dialled, Some(b"C"), b"hello", &[]).unwrap();
    let hello = record_of(io, bound);
    io.send(bound, hello.route(), b"admit", &[]).unwrap();
    let admit = record_of(io, dialled);
    assert_eq!((admit.route().unwrap(), admit.content().head), (&b"C"[..], &b"admit"[..]));
}

#[test]
fn a_subscriber_receives_only_topics_that_match_its_filters() {
    let io = &mut io();
    let (publisher, bound) = io.listen(publishing(), &text("tcp://127.0.0.1:*"), plain(0, 0)).unwrap();
    let subscriber = io
        .dial(
            Dial::Sub { frames: 1000, numbering: Numbering::Off },
            &Endpoint::try_from(&bound).unwrap(),
            plain(0, 0),
        )
        .unwrap();
    assert!(io.filter(subscriber, b"a", true));
    let mut record = Inbound::default();
    wait(io, "a published record", |io| {
        for topic in [&b"b"[..], b"ab"] {
            io.send(publisher, None, topic, &[b"body"]).unwrap();
        }
        while io.next_readable().is_some() {}
        (io.receive(subscriber, &mut record) == Reading::Record).then_some(())
    });
    assert_eq!((record.content().head, record.content().parts.get(0)), (&b"ab"[..], Some(&b"body"[..])));
    assert_eq!(io.receive(publisher, &mut record), Reading::Nothing, "a publisher has nothing to read");
}

#[test]
fn a_record_with_too_many_frames_is_truncated_and_marked() {
    let io = &mut io();
    let (router, dealer, _) = pair(io);
    for (parts, truncated) in [(255, false), (256, true), (1_000, true), (1, false)] {
        io.send(dealer, None, b"head", &vec![&b"p"[..]; parts]).unwrap();
        let record = record_of(io, router);
        let (seen, kept) = (record.content(), parts.min(255));
        assert_eq!((seen.is_truncated, seen.bytes), (truncated, 4 + kept));
        assert_eq!((seen.head, seen.parts.len()), (&b"head"[..], kept));
    }
}

#[test]
fn excess_frames_are_discarded_in_several_receives_before_the_next_record() {
    let io = &mut io();
    for dialled in [false, true] {
        let (router, dealer, peer) = pair(io);
        let (from, to, socket) =
            if dialled { (router, Some(&peer[..]), dealer) } else { (dealer, None, router) };
        io.send(from, to, b"long", &vec![&b""[..]; 5_000]).unwrap();
        io.send(from, to, b"next", &[b"part"]).unwrap();
        let mut record = record_of(io, socket);
        assert!(record.content().is_truncated);
        let readings: Vec<Reading> = iter::repeat_with(|| io.receive(socket, &mut record)).take(4).collect();
        assert_eq!(readings, [Reading::PassedOver; 4], "(5,000 - 255) / 1,024");
        let next = record_of(io, socket);
        assert_eq!((next.content().head, next.content().parts.get(0)), (&b"next"[..], Some(&b"part"[..])));
        assert_eq!(next.route(), (!dialled).then_some(&peer[..]));
    }
}

#[test]
fn a_frame_above_the_limit_ends_only_its_own_connection() {
    let io = &mut io();
    let (router, bound) =
        io.listen(Listen::Router { identity: b'A' }, &text("tcp://127.0.0.1:0"), plain(0, 1000)).unwrap();
    let endpoint = Endpoint::try_from(&bound).unwrap();
    let (good, bad) = (
        io.dial(Dial::Dealer, &endpoint, plain(0, 0)).unwrap(),
        io.dial(Dial::Dealer, &endpoint, plain(0, 0)).unwrap(),
    );
    io.send(bad, None, &[0; 1001], &[]).unwrap();
    io.send(good, None, &[0; 1000], &[]).unwrap();
    assert_eq!(record_of(io, router).content().bytes, 1000);
    assert_eq!(event_of(io, bad), SocketEvent::Connected);
    assert_eq!(event_of(io, bad), SocketEvent::Disconnected);
}

#[test]
fn a_full_pipe_refuses_a_record_as_a_whole() {
    let io = &mut Io::new(Limits { hwm: 10 }, false).unwrap();
    let (router, dealer, _) = pair(io);
    let big = vec![7; 100_000];
    let mut sent = 0;
    while io.send(dealer, None, b"head", &[&big, &big]).is_ok() {
        sent += 1;
        assert!(sent < 10_000);
    }
    assert_eq!(io.send(dealer, None, b"head", &[&big, &big]), Err(SendRefused::WouldBlock));
    for _ in 0..sent {
        assert_eq!(record_of(io, router).content().bytes, 200_004);
    }
    io.look(Some(Duration::from_millis(50))).unwrap();
    assert_eq!(io.receive(router, &mut Inbound::default()), Reading::Nothing);
}
