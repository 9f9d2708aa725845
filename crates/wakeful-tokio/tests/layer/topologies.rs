//! Meshes, fanout, pushes to a client, and sessions.

use tokio::task::JoinSet;
use wakeful::{
    Endpoint, HostState, Lanes, MeshName, MeshNode, OwnedEvent, Packet, Publisher, SessionDialler,
    SessionEvent, SessionListener, SessionOutcome, Subscriber, Target, Transport, Weight,
};

use crate::support::*;

#[test]
fn a_mesh_node_has_a_stream_for_each_channel_and_one_for_itself() {
    everywhere(async |transport| {
        let (mesh, work, a, b) =
            (MeshName::new("work").unwrap(), channel("work"), start(transport), start(transport));
        let node = MeshNode::new(mesh.clone(), rid("a")).serve(work.clone(), Weight::new(1).unwrap());
        let node = node.listen(Lanes { application: any_port(), completion: any_port() });
        let bound = a.with(|engine| engine.join(node)).unwrap().unwrap();
        let node =
            MeshNode::new(mesh.clone(), rid("b")).peer(Endpoint::try_from(&bound.application).unwrap());
        b.with(|engine| engine.join(node)).unwrap();

        let (mut requests, mut calls) = (a.requests(&work), JoinSet::new());
        for key in 0..60 {
            let (caller, mesh, work) = (if key < 10 { &a } else { &b }.clone(), mesh.clone(), work.clone());
            calls.spawn(async move {
                caller.request(Target::MeshKeyed(&mesh, &work, &[key]), &[b"?"], LONG).await
            });
        }
        until(|| requests.queued() == 60).await;
        // These are more than the lane of replies takes at once.
        for _ in 0..60 {
            requests.recv().await.unwrap().responder.reply(&[&LARGE]).unwrap();
        }
        assert!(calls.join_all().await.into_iter().all(|reply| reply.unwrap()[0] == LARGE));

        let receipt = b.send_with_receipt((&mesh, &rid("a")), &[b"to the node"]).await.unwrap();
        let message = a.messages(&mesh).recv().await.unwrap();
        assert_eq!(
            (message.peer.rid(), &message.parts[0], receipt.number),
            (&rid("b"), &b"to the node"[..], 1)
        );
        assert_eq!(a.messages(&work).queued(), 0);
    });
}

#[test]
fn a_server_pushes_to_a_slow_client_without_loss() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let (mut pushes, peer) = (client.messages(&work).bounded(2, usize::MAX), ready(&server).await);
        let sender = server.clone();
        tokio::spawn(async move {
            for number in 0..30 {
                sender.send(&peer, &[&[number], &LARGE]).await.unwrap();
            }
        });
        until(|| pushes.queued() == 2).await;
        for number in 0..30 {
            assert!(pushes.queued() <= 2);
            assert_eq!(pushes.recv().await.unwrap().parts[0], [number]);
        }
    });
}

#[test]
fn a_slow_subscriber_keeps_the_newest_records_and_counts_the_others() {
    everywhere(async |transport| {
        let (source, sink, news) = (start(transport), start(transport), channel("news"));
        let bound = source.with(|engine| engine.bind_publisher(publisher(transport, &news)));
        let subscriber = subscriber(transport, &news).filter(b"EUR");
        let subscriber = subscriber.publisher(Endpoint::try_from(&bound.unwrap()).unwrap());
        sink.with(|engine| engine.subscribe(subscriber)).unwrap();
        let mut records = sink.published(&news).bounded(3, usize::MAX);
        event(&sink, |event| matches!(event, OwnedEvent::PublisherReady { .. }).then_some(())).await;
        for number in 0..10 {
            source.publish(&news, b"EUR/USD", &[&[number]]).await.unwrap();
        }
        until(|| records.discarded() == 7).await;
        for number in 7..10 {
            let record = records.recv().await.unwrap();
            assert_eq!(record.topic(), b"EUR/USD");
            assert_eq!(record.parts.into_bytes(), [number]);
        }
    });
}

#[test]
fn a_handler_gets_the_events_of_sessions_and_a_task_answers_later() {
    everywhere(async |transport| {
        let (mut engine, game) = (engine(transport), channel("game"));
        let bound = engine.listen_sessions(SessionListener::new(game.clone(), any_port())).unwrap();
        engine.dial_session(SessionDialler::new(game, Endpoint::try_from(&bound).unwrap())).unwrap();
        let ((tokens, mut asked), (replies, mut answered)) =
            (tokio::sync::mpsc::channel(1), tokio::sync::mpsc::channel(1));
        let handle = wakeful_tokio::spawn_with_sessions(engine, move |event, outbox| match event {
            SessionEvent::Opened { session, .. } if session.is_dialled() => {
                outbox.session_request(session.id(), Packet::new("ping", b""), LONG).unwrap();
            }
            SessionEvent::Request { token, .. } => tokens.try_send(token.claim()).unwrap(),
            SessionEvent::Completed { outcome: SessionOutcome::Response(packet), .. } => {
                replies.try_send(packet.payload().to_vec()).unwrap();
            }
            _ => {}
        });
        let (handle, token) = (handle.unwrap(), asked.recv().await.unwrap());
        handle.with(|engine| engine.outbox().session_reply(token, Packet::new("", b"pong"))).unwrap();
        assert_eq!(answered.recv().await.unwrap(), b"pong");
    });
}

#[test]
fn the_queue_of_a_subscriber_that_keeps_the_latest_has_one_record_of_each_topic() {
    everywhere(async |transport| {
        let (handle, poses) = (start(transport), channel("poses"));
        let publisher = publisher(transport, &poses);
        let at =
            Endpoint::try_from(&handle.with(|engine| engine.bind_publisher(publisher)).unwrap()).unwrap();
        let subscriber = subscriber(transport, &poses).keep_latest().filter(b"").publisher(at);
        handle.with(|engine| engine.subscribe(subscriber)).unwrap();
        event(&handle, |event| matches!(event, OwnedEvent::PublisherReady { .. }).then_some(())).await;
        let mut records = handle.published(&poses).bounded(100, usize::MAX);
        for number in 0..20_u8 {
            handle.publish(&poses, b"pose", &[&[number]]).await.unwrap();
            handle.publish(&poses, &[number], &[]).await.unwrap();
            until(|| records.queued() == usize::from(number) + 2).await;
        }
        let first = records.recv().await.unwrap();
        assert_eq!((first.topic(), &first.parts[0], records.discarded()), (&b"pose"[..], &[19][..], 0));
        let gap = |event| {
            if let OwnedEvent::Gap { topic, missed, .. } = event { Some((topic, missed)) } else { None }
        };
        assert_eq!(event(&handle, gap).await, (b"pose".to_vec(), 19));
        assert_eq!(handle.with(|engine| engine.snapshot().counters.published_skipped), 19);
    });
}

#[tokio::test]
async fn a_late_subscriber_that_keeps_the_latest_queues_more_topics_than_others_do() {
    let (handle, prices) = (start(Transport::Direct), channel("prices"));
    let publisher = Publisher::new(prices.clone(), any_port()).retain_latest(16 << 20);
    let at = Endpoint::try_from(&handle.with(|engine| engine.bind_publisher(publisher)).unwrap()).unwrap();
    for topic in 0..17_000_u16 {
        handle.publish(&prices, &topic.to_be_bytes(), &[]).await.unwrap();
    }
    let subscriber = Subscriber::new(prices.clone()).keep_latest().filter(b"").publisher(at);
    handle.with(|engine| engine.subscribe(subscriber)).unwrap();
    let mut records = handle.published(&prices);
    until(|| records.queued() as u64 + records.discarded() == 17_000).await;
    let last = handle.with(|engine| engine.last_sequence(&prices, &[0, 0])).unwrap();
    assert_eq!((records.discarded(), records.recv().await.unwrap().sequence), (0, Some(last)));
}

#[test]
fn a_drain_is_incomplete_if_a_queue_discards_records_meanwhile() {
    everywhere(async |transport| {
        let (handle, ticks) = (start(transport), channel("ticks"));
        let mut source = engine(Transport::Direct);
        let mut inbox = wakeful::Inbox::default();
        let at = source.bind_publisher(publisher(transport, &ticks)).unwrap();
        let subscriber = subscriber(transport, &ticks).filter(b"");
        handle.with(|engine| engine.subscribe(subscriber.publisher((&at).try_into().unwrap()))).unwrap();
        drop(handle.published(&ticks).bounded(1, usize::MAX));
        let snapshot = || handle.with(|engine| engine.snapshot());
        until(|| source.turn(&mut inbox).polled().is_ok() && !snapshot().sources.is_empty()).await;
        // The drain waits for this publisher's marker, which needs a turn.
        let feed = async {
            until(|| snapshot().host == HostState::Draining).await;
            (0..200).for_each(|_| source.publish(&ticks, b"t", &[b"1"]).unwrap());
            until(|| source.turn(&mut inbox).polled().is_ok() && handle.with(|it| it.sockets().open) == 0)
                .await;
        };
        let (drained, ()) = tokio::join!(handle.drain(LONG), feed);
        assert!(handle.with(|engine| engine.is_drain_complete()));
        assert!(drained.discarded > 0 && drained.is_incomplete, "{drained:?}");
    });
}

#[test]
fn a_drain_is_incomplete_if_a_subscriber_has_not_taken_its_records() {
    everywhere(async |transport| {
        let (handle, frames) = (start(transport), channel("frames"));
        let publisher = publisher(transport, &frames);
        let at =
            Endpoint::try_from(&handle.with(|engine| engine.bind_publisher(publisher)).unwrap()).unwrap();
        let (mut stalled, mut inbox) = (engine(Transport::Direct), wakeful::Inbox::default());
        stalled.subscribe(subscriber(transport, &frames).filter(b"").publisher(at)).unwrap();
        until(|| stalled.turn(&mut inbox).polled().is_ok() && !inbox.is_empty()).await;
        for _ in 0..500 {
            handle.publish(&frames, b"t", &[&LARGE]).await.unwrap();
        }
        assert!(handle.drain(std::time::Duration::from_millis(50)).await.is_incomplete);
    });
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn requests_that_are_larger_than_a_ring_pass_through_shared_memory() {
    let builder = builder(Transport::Direct);
    let builder = builder.shared_memory_bytes_max(1 << 20).ring_bytes(64 << 10);
    let [server, client] = [(); 2].map(|()| wakeful_tokio::spawn(builder.clone().build().unwrap()).unwrap());
    let work = channel("work");
    let serving = wakeful::Server::new(work.clone(), rid("server"), "ipc://*".parse().unwrap());
    let bound = server.with(|engine| engine.serve(serving)).unwrap();
    connect(&client, &work, "client", Endpoint::try_from(&bound).unwrap());
    tokio::spawn(echo(server.requests(&work)));
    for bytes in [1, 500_000, 1] {
        let part = vec![7; bytes];
        assert_eq!(client.request(&work, &[&part], LONG).await.unwrap()[0], part);
    }
    assert!(client.with(|engine| engine.snapshot()).connections[0].has_shared_memory);
}
