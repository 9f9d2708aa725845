//! The queues and the waiting calls keep what the plain engine gives: a busy source or member holds up no other, and nothing is lost.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Wake};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use wakeful::OwnedEvent::Session;
use wakeful::OwnedSessionEvent::{Message, Opened};
use wakeful::internal::{OfferFlowControl, TestClock, with_test_clock};
use wakeful::{
    ChannelName, Client, Endpoint, Packet, Publisher, SendError, Server, SessionDialler, SessionListener,
    Subscriber, Target, Transport,
};
use wakeful_tokio::{Handle, Incoming, RequestError};

use crate::support::*;

fn roomy(transport: Transport) -> Handle {
    wakeful_tokio::spawn(builder(transport).build().unwrap()).unwrap()
}

fn waiting(handle: &Handle) -> usize {
    handle.with(|engine| engine.snapshot().calls_waiting)
}

fn ask(calls: &mut JoinSet<bool>, caller: &Handle, to: &ChannelName, part: &'static [u8]) {
    let (caller, to) = (caller.clone(), to.clone());
    calls.spawn(async move { caller.request(&to, &[part], LONG).await.is_ok() });
}

#[test]
fn a_caller_that_fills_the_queue_keeps_no_other_out() {
    everywhere(async |transport| {
        let (server, busy, quiet, work) =
            (roomy(transport), roomy(transport), roomy(transport), channel("work"));
        let endpoint = serve(&server, &work);
        connect(&busy, &work, "busy", endpoint.clone());
        connect(&quiet, &work, "quiet", endpoint);
        let (mut requests, mut calls) = (server.requests(&work), JoinSet::new());
        (0..500).for_each(|_| ask(&mut calls, &busy, &work, b"busy"));
        until(|| requests.queued() == 256).await;
        ask(&mut calls, &quiet, &work, b"quiet");
        until(|| requests.queued() == 257).await;
        for expected in ["busy", "quiet", "busy"] {
            let request = requests.recv().await.unwrap();
            assert_eq!(&request.parts[0], expected.as_bytes());
            request.responder.reply(&[]).unwrap();
        }
        tokio::spawn(echo(requests));
        assert_eq!(calls.join_all().await, [true; 501]);
    });
}

#[test]
fn a_frozen_caller_gets_no_further_request_taken_once_its_reply_is_kept() {
    everywhere(async |transport| {
        let (server, frozen, work) = pair(transport);
        let (mut requests, mut calls) = (server.requests(&work), JoinSet::new());
        frozen.with(|engine| engine.set_pressure(wakeful::Pressure::Paused));
        (0..200).for_each(|_| ask(&mut calls, &frozen, &work, b"?"));
        until(|| requests.queued() == 200).await;
        while let Poll::Ready(request) = poll_once(pin!(requests.recv())).await {
            request.unwrap().responder.reply(&[&LARGE]).unwrap();
        }
        assert!(requests.queued() > 180, "{}", requests.queued());
        tokio::spawn(echo(requests));
        frozen.with(|engine| engine.set_pressure(wakeful::Pressure::Running));
        assert_eq!(calls.join_all().await, [true; 200]);
    });
}

#[tokio::test]
async fn a_frozen_caller_without_flow_control_holds_up_no_other_on_libzmq() {
    let (server, quiet, work) = (start(Transport::Libzmq), roomy(Transport::Direct), channel("work"));
    let (endpoint, mut requests) = (serve(&server, &work), server.requests(&work).bounded(16, usize::MAX));
    let mut frozen = builder(Transport::Direct).flow_control(false).build().unwrap();
    frozen.connect(Client::new(work.clone(), rid("frozen")).server(endpoint.clone())).unwrap();
    let mut ignore = wakeful::host_fn(|_, _| {});
    until(|| {
        let _ = frozen.turn(&mut ignore);
        frozen.request(&work, &[b"?"], LONG).is_ok()
    })
    .await;
    (1..100).for_each(|_| _ = frozen.request(&work, &[b"?"], LONG).unwrap());
    frozen.flush();
    let large = vec![0; 1 << 20];
    let answer_all = async {
        for _ in 0..100 {
            requests.recv().await.unwrap().responder.reply(&[&large]).unwrap();
        }
    };
    tokio::time::timeout(Duration::from_secs(10), answer_all).await.expect("its requests are held");
    tokio::spawn(echo(requests));
    connect(&quiet, &work, "quiet", endpoint);
    quiet.request(&work, &[b"?"], LONG).await.unwrap();
}

fn publisher_on(handle: &Handle, name: &ChannelName) -> Endpoint {
    let bound = handle.with(|engine| {
        engine.bind_publisher(Publisher::new(name.clone(), any_port()).require_subscribers(1))
    });
    Endpoint::try_from(&bound.unwrap()).unwrap()
}

#[tokio::test]
async fn each_of_many_busy_publishers_gets_records_into_a_full_queue() {
    let (reader, ticks) = (roomy(Transport::Direct), channel("ticks"));
    let publishers: Vec<_> = (0..12).map(|_| roomy(Transport::Direct)).collect();
    let wanted = Subscriber::new(ticks.clone()).filter(b"").backpressure();
    let wanted = publishers.iter().map(|it| publisher_on(it, &ticks)).fold(wanted, Subscriber::publisher);
    reader.with(|engine| engine.subscribe(wanted)).unwrap();
    let mut records = reader.published(&ticks).bounded(100, usize::MAX);
    for (number, publisher) in (0..).zip(&publishers) {
        for _ in 0..300 {
            publisher.publish_wait(&ticks, b"t", &[&[number]], LONG).await.unwrap();
        }
        until(|| records.queued() >= 100 + usize::from(number)).await;
    }
    let mut counts = [0; 12];
    for taken in 1..=3_600 {
        counts[usize::from(records.recv().await.unwrap().parts[0][0])] += 1;
        assert!(records.queued() <= 162 && (taken < 400 || !counts.contains(&0)), "{counts:?}");
    }
}

#[tokio::test]
async fn a_full_queue_slows_a_publisher_that_waits_and_discards_for_one_that_does_not() {
    for waits in [true, false] {
        let (publisher, reader, ticks) =
            (roomy(Transport::Direct), roomy(Transport::Direct), channel("ticks"));
        let wanted = Subscriber::new(ticks.clone()).filter(b"").publisher(publisher_on(&publisher, &ticks));
        reader.with(|engine| engine.subscribe(wanted)).unwrap();
        let (mut records, mut sent) = (reader.published(&ticks), 0_u32);
        until(|| publisher.with(|engine| engine.reach(&ticks, b"t")).is_some_and(|it| it.subscribers > 0))
            .await;
        while records.discarded() == 0 {
            let parts = [&sent.to_be_bytes(), &LARGE[..]];
            if !waits {
                publisher.publish(&ticks, b"t", &parts).await.unwrap();
            } else if publisher.publish_wait(&ticks, b"t", &parts, Duration::from_millis(100)).await.is_err()
                && records.queued() * LARGE.len() > 63 << 20
            {
                break;
            } else if publisher.with(|engine| engine.last_sequence(&ticks, b"t")).unwrap().number
                == u64::from(sent)
            {
                continue;
            }
            sent += 1;
        }
        assert_eq!(records.discarded() == 0, waits);
        for number in (0..sent).filter(|_| waits) {
            assert_eq!(records.recv().await.unwrap().parts[0], number.to_be_bytes());
        }
    }
}

#[tokio::test]
async fn a_session_that_floods_the_events_is_slowed_and_loses_nothing() {
    let (gateway, player, game) = (roomy(Transport::Direct), roomy(Transport::Direct), channel("game"));
    let mut events = gateway.events().bounded(100, usize::MAX);
    let bound = gateway.with(|engine| engine.listen_sessions(SessionListener::new(game.clone(), any_port())));
    player
        .with(|engine| engine.dial_session(SessionDialler::new(game, (&bound.unwrap()).try_into().unwrap())))
        .unwrap();
    let session =
        event(&player, |it| if let Session(Opened { session, .. }) = it { Some(session.id()) } else { None })
            .await;
    let flood = async {
        for number in 0..20_000_u32 {
            until(|| {
                player.with(|engine| engine.push(session, Packet::new("m", &number.to_be_bytes()))).is_ok()
            })
            .await;
        }
    };
    let read = async {
        // On a busy machine, each stall adds an event.
        let stalls = || gateway.with(|engine| engine.snapshot().stalls) as usize;
        until(|| events.queued() > 100).await;
        let mut next = async || loop {
            if let Session(event) = events.recv().await.unwrap() {
                assert!(events.queued() <= 100 || events.queued() <= 100 + stalls());
                return event;
            }
        };
        assert!(matches!(next().await, Opened { .. }));
        for number in 0..20_000_u32 {
            let Message { packet, .. } = next().await else { panic!("no packet") };
            assert_eq!(packet.as_packet().payload(), number.to_be_bytes());
        }
    };
    tokio::join!(flood, read);
}

/// Returns a caller and its servers, which are not ready yet.
fn servers(caller: &Handle, count: usize, client: impl FnOnce(Client) -> Client) -> Vec<Handle> {
    let (all, work) = ((0..count).map(|_| roomy(Transport::Direct)).collect::<Vec<_>>(), channel("work"));
    let bind = |(number, it): (usize, &Handle)| {
        let server = Server::new(work.clone(), rid(&format!("w{number}")), any_port());
        Endpoint::try_from(&it.with(|engine| engine.serve(server)).unwrap()).unwrap()
    };
    let client =
        all.iter().enumerate().map(bind).fold(client(Client::new(work.clone(), rid("c"))), Client::server);
    caller.with(|engine| engine.connect(client)).unwrap();
    all
}

fn queued<T>(streams: &[Incoming<T>]) -> Vec<usize> {
    streams.iter().map(Incoming::queued).collect()
}

/// A clock on which the wait for the dials and the time of a turn outlast any stall of the machine.
#[derive(Debug)]
struct Slow {
    began: Instant,
    /// From then on it is the real clock, so that the engine ends in the usual time.
    has_caught_up: AtomicBool,
}

#[expect(clippy::disallowed_methods, reason = "this is a clock")]
impl TestClock for Slow {
    fn now(&self) -> Instant {
        self.began + self.began.elapsed() / if self.has_caught_up.load(Relaxed) { 1 } else { 100 }
    }

    fn before_sleep(&self, _: Duration) {}
}

#[expect(clippy::disallowed_methods, reason = "this starts a clock")]
fn unhurried() -> (Handle, &'static Slow) {
    let clock: &Slow = Box::leak(Box::new(Slow { began: Instant::now(), has_caught_up: false.into() }));
    let engine = with_test_clock(builder(Transport::Direct), clock);
    (wakeful_tokio::spawn(engine.build().unwrap()).unwrap(), clock)
}

#[tokio::test]
async fn the_first_messages_wait_for_the_dials_that_are_under_way() {
    let (caller, clock) = unhurried();
    let (mut late, work) = (builder(Transport::Direct).build().unwrap(), channel("work"));
    let at = late.serve(Server::new(work.clone(), rid("late"), any_port())).unwrap();
    let all = servers(&caller, 2, |client| client.server(Endpoint::try_from(&at).unwrap()));
    let mut streams: Vec<_> = all.iter().map(|it| it.messages(&work)).collect();
    let send = async {
        for _ in 0..600 {
            caller.send(&work, &[b"."]).await.unwrap();
        }
    };
    let ((), late) = tokio::join!(send, async {
        ready(&caller).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
        wakeful_tokio::spawn(late).unwrap()
    });
    clock.has_caught_up.store(true, Relaxed);
    streams.push(late.messages(&work));
    until(|| queued(&streams).iter().sum::<usize>() == 600).await;
    assert_eq!(queued(&streams), [200; 3]);
}

#[tokio::test]
async fn a_dial_that_never_ends_holds_up_no_call_for_long() {
    let mute = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let at = format!("tcp://{}", mute.local_addr().unwrap()).parse().unwrap();
    let caller = roomy(Transport::Direct);
    let all = servers(&caller, 1, |client| client.server(at));
    tokio::spawn(echo(all[0].requests(&channel("work"))));
    caller.request(&channel("work"), &[b"?"], LONG).await.unwrap();
    assert_eq!(caller.with(|engine| engine.snapshot().counters.failed_handshakes), 0);
}

#[tokio::test]
async fn all_free_places_of_a_pool_are_filled_in_one_pass_of_the_runtime() {
    let (caller, clock) = unhurried();
    let all = servers(&caller, 1, |client| client.requests_per_member_max(20));
    let (work, mut calls, mut taken) = (channel("work"), JoinSet::new(), Vec::new());
    let mut requests = all[0].requests(&work);
    (0..77).for_each(|_| ask(&mut calls, &caller, &work, b"job"));
    until(|| requests.queued() == 20).await;
    assert!(
        waiting(&caller) == 57
            && caller.with(|it| it.metrics()).to_string().contains("\nwakeful_calls_waiting 57\n")
    );
    requests.recv_many(&mut taken, 20).await;
    for request in taken {
        request.responder.reply(&[]).unwrap();
    }
    all[0].with(wakeful::Engine::flush);
    let mut passes = 0;
    while caller.with(|engine| engine.snapshot().calls_waiting) > 37 {
        passes += usize::from(waiting(&caller) < 57);
        tokio::task::yield_now().await;
    }
    clock.has_caught_up.store(true, Relaxed);
    assert!(passes <= 5, "{passes}");
    tokio::spawn(echo(requests));
    assert_eq!((calls.join_all().await, waiting(&caller)), (vec![true; 77], 0));
}

/// `join!` begins each poll with another of its futures.
#[test]
fn the_requests_of_one_task_take_the_free_places_of_a_pool_in_their_order() {
    everywhere(async |transport| {
        let (caller, work) = (roomy(transport), channel("work"));
        let all = servers(&caller, 1, |client| client.requests_per_member_max(8));
        let mut requests = all[0].requests(&work);
        let server = tokio::spawn(async move {
            for number in 0..4 {
                let request = requests.recv().await.unwrap();
                assert_eq!(request.parts[0], [number]);
                request.responder.reply(&[]).unwrap();
            }
        });
        let ask = async |number: u8| caller.request(&work, &[&[number]], LONG).await.is_ok();
        assert_eq!(tokio::join!(ask(0), ask(1), ask(2), ask(3)), (true, true, true, true));
        server.await.unwrap();
    });
}

#[test]
fn the_jobs_of_an_idle_owner_pass_the_backlogs_of_the_others() {
    everywhere(async |transport| {
        let caller = roomy(transport);
        let all = servers(&caller, 4, |client| client.requests_per_member_max(1));
        let (work, mut calls) = (channel("work"), JoinSet::new());
        let mut streams: Vec<_> = all.iter().map(|it| it.requests(&work)).collect();
        until(|| caller.with(|engine| engine.snapshot().topologies[0].ready) == 4).await;
        for key in 0..200_u32 {
            let (caller, work) = (caller.clone(), work.clone());
            calls.spawn(async move {
                caller.request(Target::Keyed(&work, &key.to_be_bytes()), &[b"job"], LONG).await
            });
        }
        until(|| waiting(&caller) == 196).await;
        tokio::spawn(echo(streams.pop().unwrap()));
        for _ in 0..25 {
            calls.join_next().await.unwrap().unwrap().unwrap();
        }
        assert_eq!(queued(&streams), [1; 3]);
    });
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(std::thread::Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let (waker, mut future) = (Arc::new(Unpark(std::thread::current())).into(), pin!(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(result) => return result,
            Poll::Pending => std::thread::park(),
        }
    }
}

#[test]
fn a_thread_outside_the_runtime_can_wait_for_a_time_out_and_a_drain() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (handle, work) = (runtime.block_on(async { roomy(Transport::Direct) }), channel("work"));
    handle.with(|engine| engine.connect(Client::new(work.clone(), rid("c")).servers_later())).unwrap();
    let ticks = channel("ticks");
    publisher_on(&handle, &ticks);
    let short = Duration::from_millis(20);
    assert!(matches!(block_on(handle.request(&work, &[b"?"], short)), Err(RequestError::NotSentInTime(_))));
    assert_eq!(block_on(handle.publish_wait(&ticks, b"t", &[], short)), Err(SendError::WouldBlock));
    assert!(!block_on(handle.drain(LONG)).is_incomplete);
}

/// A quiet peer's message waits behind all that is queued. The receiver's clock is slow, so no time budget ends its reading.
#[tokio::test]
async fn a_flood_enters_the_queue_one_share_at_a_time() {
    let ((receiver, _), flooder, work) = (unhurried(), roomy(Transport::Direct), channel("work"));
    connect(&flooder, &work, "flooder", serve(&receiver, &work));
    let mut messages = receiver.messages(&work);
    ready(&flooder).await;
    flooder.with(|engine| (0..1_000).for_each(|_| engine.send(&work, &[b"."]).unwrap()));
    let behind_first = tokio::spawn(async move {
        messages.recv().await.unwrap();
        messages.queued()
    });
    let behind_first = behind_first.await.unwrap();
    assert!(behind_first < 64, "{behind_first} messages were queued behind the first");
}
