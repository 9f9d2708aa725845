//! Many records at once.

use wakeful::OwnedEvent::Session;
use wakeful::OwnedSessionEvent::{Message, Opened};
use wakeful::{Packet, Publisher, SessionDialler, SessionListener, Subscriber, Transport};

use crate::support::*;

/// A record with this part uses up the smallest share of a turn.
static SHARE: [u8; 4096] = [7; 4096];

#[test]
fn recv_many_takes_up_to_its_limit_in_order_and_confirms_only_that() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let (mut messages, mut taken) = (server.messages(&work).bounded(8, usize::MAX), Vec::new());
        for number in 0..20 {
            client.send(&work, &[&[number]]).await.unwrap();
        }
        until(|| messages.queued() == 8).await;
        assert_eq!(messages.recv_many(&mut taken, 0).await, 1);
        assert_eq!(messages.recv_many(&mut taken, 2).await, 2);
        let pending = || client.with(|engine| engine.snapshot()).connections[0].delivery.pending;
        until(|| pending() == 17).await;
        assert_eq!(messages.recv_many(&mut taken, 100).await, 5);
        until(|| messages.queued() == 8).await;
        let rest = async { while messages.recv_many(&mut taken, 100).await > 0 {} };
        let stops = async {
            assert_eq!(client.drain(LONG).await.unconfirmed, 0);
            server.drain(LONG).await
        };
        assert_eq!(tokio::join!(rest, stops).1.queued, 0);
        assert!(taken.iter().map(|message| message.parts[0][0]).eq(0..20));
    });
}

#[test]
fn messages_keep_their_order_when_each_takes_a_whole_share() {
    everywhere(async |transport| {
        let server = crate::support::cramped(transport).share_bytes_max(SHARE.len() as u64);
        let server = wakeful_tokio::spawn(server.build().unwrap()).unwrap();
        let (client, work) = (start(transport), channel("work"));
        connect(&client, &work, "client", serve(&server, &work));
        let (mut messages, mut taken) = (server.messages(&work), Vec::new());
        let send = async {
            for number in 0..1000_u32 {
                client.send(&work, &[&number.to_be_bytes(), &SHARE]).await.unwrap();
            }
        };
        let take = async {
            while taken.len() < 1000 {
                messages.recv_many(&mut taken, 100).await;
            }
        };
        tokio::join!(send, take);
        assert!(taken.iter().zip(0_u32..).all(|(message, number)| message.parts[0] == number.to_be_bytes()));
    });
}

/// Returns a gateway without a handler of sessions, a player, and the player's open session.
async fn gateway_and_player() -> (wakeful_tokio::Handle, wakeful_tokio::Handle, wakeful::SessionId) {
    let builder = || builder(Transport::Direct).share_bytes_max(SHARE.len() as u64);
    let [gateway, player] = [(); 2].map(|()| wakeful_tokio::spawn(builder().build().unwrap()).unwrap());
    let bound =
        gateway.with(|engine| engine.listen_sessions(SessionListener::new(channel("game"), any_port())));
    let dialler = SessionDialler::new(channel("game"), (&bound.unwrap()).try_into().unwrap());
    player.with(|engine| engine.dial_session(dialler)).unwrap();
    let opened = |event| if let Session(Opened { session, .. }) = event { Some(session.id()) } else { None };
    let session = event(&player, opened).await;
    event(&gateway, opened).await;
    (gateway, player, session)
}

#[tokio::test]
async fn a_drain_is_incomplete_if_the_event_queue_discards_messages_of_sessions_but_not_for_other_events() {
    for messages in [0, 5] {
        let (gateway, player, session) = gateway_and_player().await;
        drop(gateway.events().bounded(1, usize::MAX));
        for _ in 0..messages {
            player.with(|engine| engine.push(session, Packet::new("move", b"north"))).unwrap();
        }
        let drained = gateway.drain(LONG).await;
        assert!(gateway.events().discarded() > messages);
        assert_eq!((drained.discarded, drained.is_incomplete), (messages, messages > 0));
    }
}

#[tokio::test]
async fn a_drain_counts_the_messages_of_sessions_that_still_wait() {
    let (gateway, player, session) = gateway_and_player().await;
    let _unread = gateway.events();
    for _ in 0..5 {
        player.with(|engine| engine.push(session, Packet::new("move", b"north"))).unwrap();
    }
    assert_eq!(gateway.drain(LONG).await.queued, 5);
}

#[tokio::test]
async fn on_one_thread_a_stream_with_room_for_a_share_loses_no_event() {
    let (gateway, player, session) = gateway_and_player().await;
    let mut events = gateway.events().bounded(1, usize::MAX);
    for _ in 0..50 {
        player.with(|engine| engine.push(session, Packet::new("move", &SHARE))).unwrap();
    }
    for _ in 0..50 {
        assert!(matches!(events.recv().await, Some(Session(Message { .. }))));
        assert_eq!(events.discarded(), 0);
    }
}

#[tokio::test]
async fn on_one_thread_a_stream_with_room_for_a_share_loses_no_published_record() {
    let start = || {
        let engine = builder(Transport::Direct).share_bytes_max(SHARE.len() as u64);
        wakeful_tokio::spawn(engine.build().unwrap()).unwrap()
    };
    let (publisher, subscriber, ticks) = (start(), start(), channel("ticks"));
    let bound = publisher.with(|engine| engine.bind_publisher(Publisher::new(ticks.clone(), any_port())));
    let wanted = Subscriber::new(ticks.clone()).publisher((&bound.unwrap()).try_into().unwrap()).filter(b"");
    subscriber.with(|engine| engine.subscribe(wanted)).unwrap();
    let mut records = subscriber.published(&ticks).bounded(1, usize::MAX);
    until(|| publisher.with(|engine| engine.reach(&ticks, b"t")).is_some_and(|it| it.subscribers > 0)).await;
    publisher.with(|engine| {
        (0..200).for_each(|number| engine.publish(&ticks, b"t", &[&[number], &SHARE]).unwrap());
    });
    for number in 0..200 {
        assert_eq!(records.recv().await.unwrap().parts[0], [number]);
    }
}

/// The task of the sender's driver cannot run, so a record arrives only if its call has written it.
#[test]
fn a_lone_send_or_publish_leaves_although_its_task_then_blocks() {
    let runtime = |threads| {
        tokio::runtime::Builder::new_multi_thread().worker_threads(threads).enable_all().build().unwrap()
    };
    let spawn = || wakeful_tokio::spawn(wakeful::EngineBuilder::new().build().unwrap()).unwrap();
    let (far, work, ticks) = (runtime(1), channel("work"), channel("ticks"));
    let receiver = far.block_on(async { spawn() });
    let (arrived, arrivals) = std::sync::mpsc::channel();
    let (mut messages, mut records, also) =
        (receiver.messages(&work), receiver.published(&ticks), arrived.clone());
    far.spawn(async move { while messages.recv().await.is_some_and(|_| also.send("message").is_ok()) {} });
    far.spawn(async move { while records.recv().await.is_some_and(|_| arrived.send("record").is_ok()) {} });
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let sender = spawn();
        connect(&sender, &work, "client", serve(&receiver, &work));
        let bound = sender.with(|engine| engine.bind_publisher(Publisher::new(ticks.clone(), any_port())));
        let wanted =
            Subscriber::new(ticks.clone()).publisher((&bound.unwrap()).try_into().unwrap()).filter(b"");
        receiver.with(|engine| engine.subscribe(wanted)).unwrap();
        ready(&sender).await;
        until(|| sender.with(|engine| engine.reach(&ticks, b"t")).is_some_and(|it| it.subscribers > 0)).await;
        for kind in ["message", "record", "record", "message"] {
            tokio::task::coop::unconstrained(async {
                if kind == "message" {
                    sender.send(&work, &[b"!"]).await
                } else {
                    sender.publish(&ticks, b"t", &[b"!"]).await
                }
            })
            .await
            .unwrap();
            assert_eq!(arrivals.recv_timeout(LONG / 2), Ok(kind));
            // This stands for the task's job, and outlasts a tick of the coarse clock.
            std::thread::sleep(std::time::Duration::from_millis(25));
        }
    });
}
