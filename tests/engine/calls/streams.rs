//! Streamed replies, and the news that a caller has given up.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use wakeful::{
    Client, DeclineReason, Event, OwnedEvent, Pressure, ReplyToken, RequestId, SendError, Target, Unanswered,
    host_fn,
};
use wakeful_testkit::mesh::{count, listening, mesh, weight};
use wakeful_testkit::steps::{is_lost, position};
use wakeful_testkit::{Node, channel, ms, pass_all, rid, s, seeded, settle, transport, until, wait_until};

use super::{KINDS, Kind, Policy, await_tokens, ready, tokens};

const WINDOW: usize = 256 << 10;

impl Kind {
    fn stream(self, caller: &mut Node, timeout: Duration) -> Result<RequestId, SendError> {
        let (mesh, channel) = (mesh(), channel());
        let to: Target<'_> = if self == Self::Mesh { (&mesh, &channel).into() } else { (&channel).into() };
        caller.engine.request_stream(to, &[b"?"], timeout)
    }
}

/// One stream between two nodes. Each piece begins with its number.
struct Stream {
    caller: Node,
    server: Node,
    request: RequestId,
    token: Option<ReplyToken>,
    sent: u32,
}

impl Stream {
    fn new(kind: Kind) -> Self {
        Self::between(kind, kind.pair(Policy::SkipExpired), s(60))
    }

    fn between(kind: Kind, (mut caller, mut server): (Node, Node), timeout: Duration) -> Self {
        let request = kind.stream(&mut caller, timeout).unwrap();
        let token = await_tokens(&mut [&mut server, &mut caller], 1).pop();
        Self { caller, server, request, token, sent: 0 }
    }

    fn token(&self) -> &ReplyToken {
        self.token.as_ref().unwrap()
    }

    fn send(&mut self, bytes: usize) -> Result<(), SendError> {
        let parts: [&[u8]; 2] = [&self.sent.to_be_bytes(), &vec![7; bytes]];
        self.server.engine.send_piece(self.token.as_ref().unwrap(), &parts).map(|()| self.sent += 1)
    }

    fn settle(&mut self) {
        settle(&mut [&mut self.server, &mut self.caller]);
    }

    /// Takes the server's events, and returns whether one asks for the next piece.
    fn is_woken(&mut self) -> bool {
        let id = self.token().id();
        let is_own =
            |event: &OwnedEvent| matches!(event, OwnedEvent::Writable { reply, .. } if *reply == Some(id));
        let is_woken = self.server.inbox.events.iter().any(is_own);
        self.server.inbox.events.retain(|event| !is_own(event));
        is_woken
    }

    /// Sends so many more pieces. After a refusal, it tries again only when it is told to.
    fn send_all(&mut self, pieces: u32, bytes: usize) {
        let end = self.sent + pieces;
        while self.sent < end {
            if let Err(error) = self.send(bytes) {
                assert_eq!(error, SendError::WouldBlock);
                self.settle();
                assert!(self.is_woken(), "after {} pieces", self.sent);
            }
        }
    }

    /// Pauses the stream, and sends until its producer must wait.
    fn block(&mut self) {
        assert!(self.caller.engine.set_stream_pressure(self.request, Pressure::Paused));
        loop {
            while self.send(1_000).is_ok() {}
            self.settle();
            if !self.is_woken() {
                return;
            }
        }
    }

    /// Replies, and checks that the caller gets all pieces in order, and then the reply.
    #[track_caller]
    fn finish(&mut self) {
        let mut token = self.token.take().unwrap();
        while let Err(refused) = self.server.engine.reply(token, &[b"end"]) {
            assert_eq!(refused.error, SendError::WouldBlock);
            token = refused.token;
            self.settle();
        }
        let (pieces, end) = self.outcome();
        assert_eq!(pieces, self.sent);
        assert!(matches!(&end, OwnedEvent::Replied { parts, .. } if parts == &[b"end"]), "{end:?}");
    }

    /// Waits for the one end of the request, and returns it with the number of pieces before it.
    #[track_caller]
    fn outcome(&mut self) -> (u32, OwnedEvent) {
        let own = self.request;
        let is_end = move |event: &OwnedEvent| {
            matches!(event, OwnedEvent::Replied { request, .. } | OwnedEvent::Declined { request, .. }
                | OwnedEvent::Unanswered { request, .. } if *request == own)
        };
        until(&mut [&mut self.caller, &mut self.server], "the end", |nodes| {
            nodes[0].inbox.events.iter().any(is_end)
        });
        self.settle();
        let (mut pieces, mut end) = (0_u32, None);
        for event in std::mem::take(&mut self.caller.inbox.events) {
            match event {
                OwnedEvent::Piece { request, parts, .. } if request == own => {
                    assert!(end.is_none(), "a piece follows the end");
                    assert_eq!(parts[0], pieces.to_be_bytes());
                    pieces += 1;
                }
                event if is_end(&event) => assert!(end.replace(event).is_none(), "a second end"),
                event => self.caller.inbox.events.push(event),
            }
        }
        (pieces, end.unwrap())
    }
}

fn is_given_up(event: &OwnedEvent) -> bool {
    matches!(event, OwnedEvent::GivenUp { .. })
}

fn is_unanswered(event: &OwnedEvent, expected: Unanswered) -> bool {
    matches!(event, OwnedEvent::Unanswered { why, .. } if *why == expected)
}

#[test]
fn pieces_of_any_size_come_in_order_and_the_reply_comes_last() {
    for kind in KINDS {
        for (pieces, bytes) in [(0, 0), (1, 0), (20_000, 64), (100, 64 << 10), (3, 3 << 20)] {
            let mut stream = Stream::new(kind);
            assert!(stream.server.engine.request_status(stream.token.as_ref().unwrap()).unwrap().is_streamed);
            stream.send_all(pieces, bytes);
            stream.finish();
        }
    }
}

#[test]
fn a_piece_larger_than_both_windows_arrives_whole() {
    for kind in KINDS {
        let mut stream = Stream::new(kind);
        stream.send_all(2, 5 << 20);
        stream.settle();
        let is_whole = |event: &OwnedEvent| matches!(event, OwnedEvent::Piece { parts, .. } if parts[1] == vec![7; 5 << 20]);
        assert_eq!(count(&stream.caller.inbox.events, is_whole), 2);
        stream.finish();
    }
}

#[test]
fn a_plain_request_takes_no_piece_and_can_still_be_answered() {
    for kind in KINDS {
        let (mut caller, mut server) = kind.pair(Policy::HandleAll);
        let request = kind.ask(&mut caller, s(60));
        let token = await_tokens(&mut [&mut server, &mut caller], 1).pop();
        let mut plain = Stream { caller, server, request, token, sent: 0 };
        assert!(!plain.server.engine.request_status(plain.token.as_ref().unwrap()).unwrap().is_streamed);
        assert!(!plain.caller.engine.set_stream_pressure(request, Pressure::Paused));
        assert_eq!(plain.send(1), Err(SendError::Unsupported));
        plain.finish();
    }
}

#[test]
fn a_server_without_the_extension_answers_a_stream_as_a_plain_request() {
    for kind in KINDS {
        let pair = kind.pair_of(Node::new(), Node::without_credit(), Policy::HandleAll);
        let mut stream = Stream::between(kind, pair, s(60));
        assert_eq!(stream.send(1), Err(SendError::Unsupported));
        stream.finish();
    }
}

#[test]
fn a_refused_piece_changes_nothing() {
    let mut stream = Stream::new(Kind::ClientServer);
    let Stream { server, token: Some(token), .. } = &mut stream else { unreachable!() };
    assert_eq!(server.engine.send_piece(token, &[]), Err(SendError::NoParts));
    assert!(matches!(server.engine.send_piece(token, &[&b""[..]; 256]), Err(SendError::TooManyParts { .. })));
    assert!(matches!(stream.send(1 << 28), Err(SendError::TooLarge { .. })));
    stream.send_all(1, 1);
    stream.finish();
}

#[test]
fn a_paused_stream_holds_up_only_its_producer_and_its_reply_needs_no_room() {
    for kind in KINDS {
        let mut stream = Stream::new(kind);
        stream.block();
        assert!((WINDOW / 1_200..=WINDOW / 1_000).contains(&(stream.sent as usize)), "{}", stream.sent);
        assert!(stream.caller.engine.set_stream_pressure(stream.request, Pressure::Running));
        stream.settle();
        assert!(stream.is_woken());
        stream.block();
        stream.finish();
        assert!(!stream.caller.engine.set_stream_pressure(stream.request, Pressure::Running));
    }
}

#[test]
fn a_thousand_unread_streams_stay_bounded_and_let_requests_and_probes_pass() {
    for kind in KINDS {
        let (mut caller, mut server) = kind.pair(Policy::SkipExpired);
        for _ in 0..1_000 {
            let request = kind.stream(&mut caller, s(600)).unwrap();
            caller.engine.set_stream_pressure(request, Pressure::Paused);
        }
        let all = await_tokens(&mut [&mut server, &mut caller], 1_000);
        let (piece, mut sent, mut woken) = (vec![0; WINDOW / 2], 0, Vec::from_iter(&all));
        while !woken.is_empty() {
            for token in woken.drain(..) {
                while server.engine.send_piece(token, &[&piece]).is_ok() {
                    sent += 1;
                }
            }
            settle(&mut [&mut server, &mut caller]);
            caller.events();
            woken.extend(server.events().iter().filter_map(|event| match event {
                OwnedEvent::Writable { reply, .. } => all.iter().find(|it| Some(it.id()) == *reply),
                other => panic!("{other:?}"),
            }));
        }
        assert_eq!(sent, 2_000);
        server.inbox.echo = true;
        let request = kind.ask(&mut caller, s(1));
        pass_all(&mut [&mut server, &mut caller], s(30), ms(500));
        assert_eq!(caller.events(), [wakeful_testkit::steps::replied(request, b"?")]);
        assert_eq!(server.events(), []);
    }
}

#[test]
fn streams_that_share_a_full_queue_take_turns() {
    // No stream can use up its window in one turn of this queue.
    let (kind, cramped) = (Kind::ClientServer, transport::builder(seeded()).queue_frames_max(4));
    let (mut caller, mut server) =
        kind.pair_of(Node::new(), Node::of(cramped.build().unwrap()), Policy::HandleAll);
    (0..100).for_each(|_| _ = kind.stream(&mut caller, s(600)).unwrap());
    let all = await_tokens(&mut [&mut server, &mut caller], 100);
    let (piece, mut sent, mut woken) = (vec![0; 8_000], [0; 100], Vec::from_iter(0..100));
    while sent.iter().sum::<u32>() < 2_000 {
        for at in woken.drain(..) {
            while server.engine.send_piece(&all[at], &[&piece]).is_ok() {
                sent[at] += 1;
            }
        }
        until(&mut [&mut server, &mut caller], "room", |nodes| !nodes[0].inbox.events.is_empty());
        caller.events();
        woken.extend(server.events().iter().filter_map(|event| match event {
            OwnedEvent::Writable { reply, .. } => all.iter().position(|it| Some(it.id()) == *reply),
            other => panic!("{other:?}"),
        }));
    }
    assert!(sent.iter().all(|pieces| *pieces >= 8), "{sent:?}");
}

#[test]
fn large_pieces_that_fill_their_half_of_a_queue_keep_no_small_one_out() {
    let mut quiet = Stream::new(Kind::ClientServer);
    (0..30).for_each(|_| _ = Kind::ClientServer.stream(&mut quiet.caller, s(60)).unwrap());
    let busy = await_tokens(&mut [&mut quiet.server, &mut quiet.caller], 30);
    let mut fill = |token| {
        (0..100).take_while(|_| quiet.server.engine.send_piece(token, &[&[0; 8_000]]).is_ok()).count()
    };
    assert_eq!(Vec::from_iter(busy.iter().map(&mut fill)).last(), Some(&0), "the queue has room");
    (0..1_000).for_each(|_| quiet.send(10).unwrap());
    quiet.finish();
}

#[test]
fn the_window_of_a_stream_that_is_read_grows_to_that_of_its_connection() {
    for kind in KINDS {
        let wide =
            Node::of(transport::builder(seeded()).window_bytes_max(8 * WINDOW as u32).build().unwrap());
        let mut stream = Stream::between(kind, kind.pair_of(wide, Node::new(), Policy::HandleAll), s(60));
        stream.send_all(200, 64 << 10);
        stream.settle();
        let read = stream.sent;
        stream.block();
        let under_way = (stream.sent - read) as usize * 1_000;
        assert!((3 * WINDOW..=8 * WINDOW).contains(&under_way), "{under_way}");
        stream.finish();
    }
}

#[test]
fn a_stream_flows_although_it_was_resumed_before_its_server_had_it() {
    let kind = Kind::ClientServer;
    let (mut caller, mut server) = kind.pair(Policy::HandleAll);
    server.engine.set_pressure(Pressure::Paused);
    let request = kind.stream(&mut caller, s(60)).unwrap();
    assert!(caller.engine.set_stream_pressure(request, Pressure::Running));
    settle(&mut [&mut server, &mut caller]);
    server.engine.set_pressure(Pressure::Running);
    let token = await_tokens(&mut [&mut server, &mut caller], 1).pop();
    let mut stream = Stream { caller, server, request, token, sent: 0 };
    stream.send_all(200, 8_000);
    stream.finish();
}

#[test]
fn a_stream_whose_handler_panics_on_a_piece_does_not_end_as_complete() {
    // Pieces of one part take the fast path.
    for parts in [&[&b"piece"[..]][..], &[b"two", b"parts"]] {
        let mut stream = Stream::new(Kind::ClientServer);
        let token = stream.token.take().unwrap();
        (0..10).for_each(|_| stream.server.engine.send_piece(&token, parts).unwrap());
        stream.server.engine.reply(token, &[]).unwrap();
        settle(&mut [&mut stream.server]);
        let (engine, now) = (&mut stream.caller.engine, stream.caller.now);
        let mut host = host_fn(|event, _| assert!(!matches!(event, Event::Piece { .. }), "on purpose"));
        wait_until("the panic", || {
            catch_unwind(AssertUnwindSafe(|| engine.turn_at(now, &mut host))).is_err()
        });
        let (pieces, end) = stream.outcome();
        assert!(pieces == 0 && is_unanswered(&end, Unanswered::Cancelled), "{pieces}, {end:?}");
    }
}

#[test]
fn a_server_that_drains_finishes_its_stream() {
    for kind in KINDS {
        let mut stream = Stream::new(kind);
        stream.send_all(24, 1_000);
        stream.server.engine.drain(s(30)).unwrap();
        pass_all(&mut [&mut stream.server, &mut stream.caller], s(3), ms(100));
        stream.send_all(2_000, 1_000);
        stream.finish();
        pass_all(&mut [&mut stream.server, &mut stream.caller], s(1), ms(100));
        assert!(matches!(stream.server.events().last(), Some(OwnedEvent::Stopped { is_complete: true, .. })));
    }
}

#[test]
fn a_drain_that_cuts_a_stream_is_incomplete_and_the_caller_is_told() {
    for kind in KINDS {
        let mut stream = Stream::new(kind);
        stream.send_all(24, 1_000);
        stream.server.engine.drain(s(1)).unwrap();
        pass_all(&mut [&mut stream.server, &mut stream.caller], s(2), ms(100));
        let is_cut = |event: &OwnedEvent| matches!(event, OwnedEvent::Stopped { is_complete: false, .. });
        assert_eq!(count(&stream.server.events(), is_cut), 1);
        assert_eq!(stream.send(1), Err(SendError::RequestGone));
        let (pieces, end) = stream.outcome();
        assert!(pieces == 24 && is_unanswered(&end, Unanswered::RouteLost), "{pieces}, {end:?}");
    }
}

#[test]
fn a_caller_that_drains_or_retires_its_peer_still_takes_the_whole_stream() {
    for (kind, drains) in KINDS.into_iter().flat_map(|kind| [(kind, true), (kind, false)]) {
        let mut stream = Stream::new(kind);
        stream.send_all(24, 1_000);
        let (caller, (_listener, other)) = (&mut stream.caller.engine, wakeful_testkit::mute());
        match kind {
            _ if drains => caller.drain(s(30)).unwrap(),
            Kind::Mesh => caller.set_node_endpoints(&mesh(), 1, &[]).unwrap(),
            Kind::ClientServer => caller.set_server_endpoints(&channel(), &[other]).unwrap(),
        }
        pass_all(&mut [&mut stream.server, &mut stream.caller], s(3), ms(100));
        stream.send_all(2_000, 1_000);
        stream.finish();
    }
}

#[test]
fn a_cancel_wakes_the_blocked_producer_of_a_pool_and_its_place_returns_once() {
    let kind = Kind::ClientServer;
    let (mut server, at) = kind.serve(Node::new(), "worker", 100, Policy::SkipExpired);
    let mut caller = Node::new();
    caller
        .engine
        .connect(Client::new(channel(), rid("caller")).requests_per_member_max(1).server(at))
        .unwrap();
    let caller = ready(caller, std::slice::from_mut(&mut server));
    let mut stream = Stream::between(kind, (caller, server), s(60));
    stream.block();
    assert_eq!(kind.stream(&mut stream.caller, s(60)), Err(SendError::WouldBlock));
    assert!(stream.caller.engine.cancel(stream.request));
    assert!(is_unanswered(&stream.outcome().1, Unanswered::Cancelled));
    assert!(stream.is_woken());
    assert_eq!(
        kind.stream(&mut stream.caller, s(60)),
        Err(SendError::WouldBlock),
        "the worker is still busy"
    );
    assert_eq!(stream.send(1), Err(SendError::RequestGone));
    stream.settle();
    assert!(kind.stream(&mut stream.caller, s(60)).is_ok());
    assert_eq!(kind.stream(&mut stream.caller, s(60)), Err(SendError::WouldBlock));
}

#[test]
fn pieces_that_flood_past_the_time_out_bring_one_end_and_none_follows_it() {
    for kind in KINDS {
        let mut stream = Stream::between(kind, kind.pair(Policy::SkipExpired), ms(100));
        while !stream.caller.inbox.events.iter().any(|event| is_unanswered(event, Unanswered::TimedOut)) {
            assert!(stream.sent < 1_000_000, "the flood holds back the time-out");
            while stream.send(100).is_ok() {}
            let _ = (stream.server.turn(), stream.caller.pass(ms(10)));
            stream.caller.pause();
        }
        assert!(is_unanswered(&stream.outcome().1, Unanswered::TimedOut));
        assert_eq!(stream.send(1), Err(SendError::RequestGone));
        assert_eq!(count(&stream.caller.events(), is_lost), 0);
    }
}

#[test]
fn a_stream_flows_although_earlier_requests_were_withdrawn_unsent() {
    for kind in KINDS {
        let (mut caller, mut server) = kind.pair(Policy::HandleAll);
        server.engine.set_pressure(Pressure::Paused);
        let (mesh, channel, large) = (mesh(), channel(), vec![0; 64 << 10]);
        let to: Target<'_> = if kind == Kind::Mesh { (&mesh, &channel).into() } else { (&channel).into() };
        let earlier = Vec::from_iter((0..20).map(|_| {
            settle(&mut [&mut server, &mut caller]);
            caller.engine.request(to, &[&large], s(60)).unwrap()
        }));
        let request = kind.stream(&mut caller, s(60)).unwrap();
        assert!(earlier.into_iter().all(|request| caller.engine.cancel(request)));
        server.engine.set_pressure(Pressure::Running);
        settle(&mut [&mut server, &mut caller]);
        let mut all = tokens(&mut server);
        assert!(all.len() < 21, "none was withdrawn");
        let mut stream = Stream { caller, server, request, token: all.pop(), sent: 0 };
        stream.send_all(2_000, 1_000);
        stream.finish();
    }
}

#[test]
fn a_stream_that_has_begun_is_not_shed() {
    for kind in KINDS {
        let mut stream = Stream::between(kind, kind.pair(Policy::WaitAtMost(ms(100))), s(60));
        stream.send_all(1, 1);
        pass_all(&mut [&mut stream.server, &mut stream.caller], s(1), ms(100));
        stream.token = stream.server.engine.check_request(stream.token.take().unwrap());
        stream.finish();
    }
}

#[test]
fn a_declined_stream_ends_behind_its_pieces_and_never_as_unhandled() {
    use DeclineReason::{CapacityExceeded, InternalFailure, ShuttingDown, Unavailable};
    for (pieces, given, told) in [
        (100, InternalFailure, InternalFailure),
        (1, ShuttingDown, Unavailable),
        (1, CapacityExceeded, Unavailable),
        (0, ShuttingDown, ShuttingDown),
    ] {
        let mut stream = Stream::new(Kind::Mesh);
        stream.send_all(pieces, 1_000);
        stream.server.engine.decline(stream.token.take().unwrap(), given).unwrap();
        let (arrived, end) = stream.outcome();
        assert_eq!(arrived, pieces);
        assert!(matches!(end, OwnedEvent::Declined { reason, .. } if reason == told), "{end:?}");
    }
}

#[test]
fn a_blocked_producer_that_watches_gets_only_the_news_that_its_caller_has_given_up() {
    let mut stream = Stream::new(Kind::ClientServer);
    stream.block();
    stream.server.engine.watch_request(stream.token.as_ref().unwrap());
    stream.server.events();
    assert!(stream.caller.engine.cancel(stream.request));
    stream.settle();
    assert!(matches!(stream.server.events()[..], [OwnedEvent::GivenUp { .. }]));
}

#[test]
fn a_node_that_streams_to_itself_takes_turns_with_its_calls_and_goes_on_in_a_pause() {
    let (mut node, _) = Node::join(listening("node").serve(channel(), weight(1)));
    Kind::Mesh.stream(&mut node, s(60)).unwrap();
    let token = await_tokens(&mut [&mut node], 1).pop().unwrap();
    let flood = |node: &mut Node| {
        node.engine.send((&mesh(), &channel()), &[b"own"]).unwrap();
        let (mut pieces, mut messages) = (0, 0);
        for _ in 0..200 {
            while node.engine.send_piece(&token, &[&[0; 1_000]]).is_ok() {}
            let _ = node.turn();
            let events = node.events();
            pieces += count(&events, |event| matches!(event, OwnedEvent::Piece { .. }));
            messages += count(&events, |event| matches!(event, OwnedEvent::Message { .. }));
        }
        assert!(pieces > 4 * WINDOW / 1_000, "{pieces}");
        messages
    };
    assert_eq!(flood(&mut node), 1);
    node.engine.set_pressure(Pressure::Paused);
    assert_eq!(flood(&mut node), 0);
}

#[test]
fn a_watched_request_is_given_up_once_for_a_cancel_or_a_time_out() {
    for kind in KINDS {
        let (mut caller, mut server) = kind.pair(Policy::HandleAll);
        let asked = [s(60), ms(100), s(60), s(60), s(60), s(60)].map(|time| kind.ask(&mut caller, time));
        let [cancelled, timed_out, late, answered, waiting, _unwatched] =
            await_tokens(&mut [&mut server, &mut caller], 6).try_into().unwrap();
        for token in [&cancelled, &cancelled, &timed_out, &answered, &waiting] {
            server.engine.watch_request(token);
        }
        server.engine.reply(answered, &[]).unwrap();
        assert!([0, 2, 3, 5].into_iter().all(|at| caller.engine.cancel(asked[at])));
        pass_all(&mut [&mut caller, &mut server], ms(200), ms(100));
        server.engine.watch_request(&late);
        settle(&mut [&mut server, &mut caller]);
        let told = server.events().into_iter().map(|event| match event {
            OwnedEvent::GivenUp { reply, .. } => reply,
            other => panic!("{other:?}"),
        });
        assert_eq!(Vec::from_iter(told), [cancelled.id(), timed_out.id(), late.id()]);
    }
}

#[test]
fn each_watched_request_of_a_lost_caller_is_given_up_before_the_loss_and_within_the_budget() {
    for kind in KINDS {
        let (mut caller, mut server) = kind.pair(Policy::HandleAll);
        let mut all = Vec::new();
        for _ in 0..3 {
            for _ in 0..1_000 {
                kind.ask(&mut caller, s(60));
            }
            all.extend(await_tokens(&mut [&mut server, &mut caller], 1_000));
        }
        for token in &all {
            server.engine.watch_request(token);
        }
        drop(caller);
        let (watchdog, mut events) = (wakeful_testkit::Watchdog::new(), Vec::new());
        while !events.iter().any(is_lost) {
            watchdog.nap("the loss");
            let _ = server.engine.turn_for(Duration::from_micros(100), &mut server.inbox);
            assert!(server.inbox.events.len() < 500, "{} events in one turn", server.inbox.events.len());
            events.extend(server.events());
        }
        assert_eq!(count(&events[..position(&events, is_lost)], is_given_up), 3_000);
        settle(&mut [&mut server]);
        assert_eq!(count(&server.events(), is_given_up), 0);
    }
}
