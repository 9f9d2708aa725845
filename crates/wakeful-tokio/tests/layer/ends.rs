//! Drains, the last handle, and the end of the runtime.

use std::pin::pin;
use std::time::Duration;

use tokio::runtime::Builder;
use wakeful::{
    DeclineReason, Endpoint, Inbox, Lanes, LostReason, MeshName, MeshNode, OwnedEvent, Registration,
    SendError, Transport, Unanswered, Weight,
};
use wakeful_tokio::{Drained, RequestError};

use crate::support::*;

#[test]
fn a_drain_waits_for_open_requests_and_queued_messages_and_then_the_streams_end() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let (mut requests, mut messages) = (server.requests(&work), server.messages(&work));
        client.send(&work, &[b"queued"]).await.unwrap();
        let mut call = pin!(client.request(&work, &[b"open"], LONG));
        assert!(poll_once(call.as_mut()).await.is_pending());
        let request = requests.recv().await.unwrap();

        let mut drain = pin!(server.drain(Duration::MAX));
        assert!(poll_once(drain.as_mut()).await.is_pending());
        request.responder.reply(&[b"done"]).unwrap();
        assert_eq!(&call.await.unwrap()[0], b"done");
        assert!(poll_once(drain.as_mut()).await.is_pending());
        assert_eq!(&messages.recv().await.unwrap().parts[0], b"queued");
        assert!(requests.recv().await.is_none());
        assert_eq!(drain.await, Drained::default());
        assert!(messages.recv().await.is_none());
        event(&server, |event| matches!(event, OwnedEvent::Stopped { .. }).then_some(())).await;
        assert!(server.events().recv().await.is_none());
        assert_eq!(server.drain(LONG).await, Drained::default());
        assert_eq!(client.drain(LONG).await, Drained::default());
    });
}

#[test]
fn a_drain_without_time_counts_what_is_left() {
    everywhere(async |transport| {
        // The decline cannot wait for room, and the handshake alone may still fill a cramped queue of libzmq.
        let server = wakeful_tokio::spawn(builder(transport).build().unwrap()).unwrap();
        let (client, work) = (start(transport), channel("work"));
        connect(&client, &work, "client", serve(&server, &work));
        let (mut requests, mut messages) = (server.requests(&work), server.messages(&work));
        client.send(&work, &[b"queued"]).await.unwrap();
        let mut taken = pin!(client.request(&work, &[b"taken"], LONG));
        let mut call = pin!(client.request(&work, &[b"waits"], LONG));
        assert!(poll_once(taken.as_mut()).await.is_pending() && poll_once(call.as_mut()).await.is_pending());
        let _open = requests.recv().await.unwrap();
        until(|| requests.queued() == 1).await;
        let drained = server.drain(Duration::ZERO).await;
        assert_eq!((drained.unfinished.replies, drained.queued), (1, 1));
        assert_eq!(taken.await, Err(RequestError::Unanswered(Unanswered::RouteLost)));
        assert_eq!(call.await, Err(RequestError::Declined(DeclineReason::ShuttingDown)));
        assert!(requests.recv().await.is_none());
        assert_eq!(&messages.recv().await.unwrap().parts[0], b"queued");

        let mut waiting = pin!(client.send(&work, &[b"no server is left"]));
        assert!(poll_once(waiting.as_mut()).await.is_pending());
        assert_eq!(tokio::join!(waiting, client.drain(Duration::ZERO)).0, Err(SendError::ShuttingDown));
    });
}

#[test]
fn a_drain_declines_the_requests_that_have_no_stream() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        ready(&client).await;
        let mut call = pin!(client.request(&work, &[b"?"], LONG));
        assert!(poll_once(call.as_mut()).await.is_pending());
        client.send(&work, &[b"behind it"]).await.unwrap();
        server.messages(&work).recv().await.unwrap();
        assert_eq!(server.drain(LONG).await, Drained::default());
        assert_eq!(call.await, Err(RequestError::Declined(DeclineReason::ShuttingDown)));
    });
}

#[test]
fn dropping_the_last_handle_stops_the_engine_behind_its_messages() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let mut messages = server.messages(&work);
        client.send(&work, &[b"last words"]).await.unwrap();
        drop(client);
        assert_eq!(&messages.recv().await.unwrap().parts[0], b"last words");
        let lost =
            event(&server, |it| if let OwnedEvent::Lost { reason, .. } = it { Some(reason) } else { None });
        assert_eq!(lost.await, LostReason::Orderly);
    });
}

#[test]
fn the_end_of_its_runtime_stops_the_engine_and_ends_its_futures() {
    let runtime = || Builder::new_current_thread().enable_all().build().unwrap();
    let (first, second) = (runtime(), runtime());
    let (server, client, work) = first.block_on(async { pair(Transport::Direct) });
    let mut requests = server.requests(&work);
    let mut call = pin!(client.request(&work, &[b"?"], LONG));
    let request = first.block_on(async {
        tokio::select! {
            reply = &mut call => panic!("{reply:?}"),
            request = requests.recv() => request.unwrap(),
        }
    });
    drop(first);
    second.block_on(async {
        assert_eq!(call.await, Err(RequestError::Unanswered(Unanswered::Shutdown)));
        assert_eq!(client.send(&work, &[b"?"]).await, Err(SendError::ShuttingDown));
        assert!(requests.recv().await.is_none());
        let drained = tokio::time::timeout(LONG, server.drain(Duration::MAX)).await.unwrap();
        assert_eq!(drained.unfinished.replies, 1);
    });
    assert_eq!(request.responder.reply(&[]), Err(SendError::RequestGone));
}

#[test]
fn a_message_arrives_although_main_returns_right_after_its_send() {
    everywhere(async |transport| {
        let (server, work) = (start(transport), channel("work"));
        let (endpoint, mut messages) = (serve(&server, &work), server.messages(&work));
        let main = tokio::task::spawn_blocking(move || {
            Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap().block_on(async {
                let client = start(transport);
                connect(&client, &work, "client", endpoint);
                client.send(&work, &[b"last words"]).await.unwrap();
            });
        });
        assert_eq!(&messages.recv().await.unwrap().parts[0], b"last words");
        main.await.unwrap();
    });
}

#[test]
fn spawning_outside_a_runtime_is_an_error() {
    assert!(wakeful_tokio::spawn(engine(Transport::Direct)).is_err());
}

#[test]
fn the_messages_of_a_dropped_handle_wait_for_a_slow_consumer() {
    everywhere(async |transport| {
        // Without a budget, the server has no room for the last records of a peer that stops.
        let server = builder(transport).window_budget_bytes(0).build().unwrap();
        let (server, client, work) =
            (wakeful_tokio::spawn(server).unwrap(), start(transport), channel("work"));
        connect(&client, &work, "client", serve(&server, &work));
        let mut messages = server.messages(&work).bounded(1, 1);
        let sent = fill(&client, &work, &messages, 1).await;
        drop(client);
        // The consumer is slower than a stop.
        tokio::time::sleep(Duration::from_millis(400)).await;
        for number in 0..sent {
            assert_eq!(messages.recv().await.unwrap().parts[0], number.to_be_bytes());
        }
        event(&server, |event| matches!(event, OwnedEvent::Lost { .. }).then_some(())).await;
    });
}

#[test]
fn a_drain_counts_the_messages_that_its_deadline_cuts_off() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let mut messages = server.messages(&work).bounded(1, 1);
        let sent = u64::from(fill(&client, &work, &messages, 1).await);
        messages.recv().await.unwrap();
        until(|| client.with(|engine| engine.delivery().pending) < sent).await;
        assert_eq!(client.drain(Duration::ZERO).await.unconfirmed, sent - 1);
    });
}

#[test]
fn a_drain_in_time_leaves_no_message_unconfirmed() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let mut messages = server.messages(&work).bounded(1, 1);
        let sent = fill(&client, &work, &messages, 1).await;
        let take = async {
            for _ in 0..sent {
                messages.recv().await.unwrap();
            }
        };
        assert_eq!(tokio::join!(client.drain(LONG), take).0, Drained::default());
    });
}

#[test]
fn the_messages_that_no_stream_has_taken_are_unconfirmed_at_the_end_of_their_receiver() {
    everywhere(async |transport| {
        for has_stream in [true, false] {
            let (server, client, work) = pair(transport);
            let mut messages = server.messages(&work);
            for _ in 0..5 {
                client.send(&work, &[b"queued"]).await.unwrap();
            }
            until(|| messages.queued() == 5).await;
            messages.recv().await.unwrap();
            messages.recv().await.unwrap();
            let _stream = has_stream.then_some(messages);
            assert_eq!(server.drain(if has_stream { Duration::ZERO } else { LONG }).await.queued, 3);
            let lost = |it| if let OwnedEvent::Lost { peer, .. } = it { peer.delivery() } else { None };
            let delivery = event(&client, lost).await;
            assert_eq!((delivery.pending, delivery.discarded), if has_stream { (3, 0) } else { (0, 3) });
        }
    });
}

#[test]
fn a_message_that_is_never_read_does_not_leave_later_ones_unconfirmed_at_the_last_handle() {
    everywhere(async |transport| {
        let (mesh, work) = (MeshName::new("mesh").unwrap(), channel("work"));
        let (receiver, sender) = (start(transport), start(transport));
        let node = MeshNode::new(mesh.clone(), rid("a")).serve(work.clone(), Weight::new(1).unwrap());
        let node = node.listen(Lanes { application: any_port(), completion: any_port() });
        let bound = receiver.with(|engine| engine.join(node)).unwrap().unwrap();
        let node =
            MeshNode::new(mesh.clone(), rid("b")).peer(Endpoint::try_from(&bound.application).unwrap());
        sender.with(|engine| engine.join(node)).unwrap();

        sender.send((&mesh, &rid("a")), &[b"unread"]).await.unwrap();
        sender.send((&mesh, &work), &[b"read"]).await.unwrap();
        receiver.messages(&work).recv().await.unwrap();
        drop(receiver);
        let lost = |it| if let OwnedEvent::Lost { peer, .. } = it { peer.delivery() } else { None };
        let delivery = event(&sender, lost).await;
        assert_eq!((delivery.pending, delivery.discarded), (0, 1));
    });
}

#[tokio::test]
async fn messages_that_are_never_read_do_not_hold_up_the_drain_of_their_sender() {
    let (server, client, work) = pair(Transport::Direct);
    client.send(&work, &[b"unread"]).await.unwrap();
    assert_eq!(tokio::time::timeout(LONG, client.drain(Duration::MAX)).await.unwrap().unconfirmed, 1);
    assert_eq!(&server.messages(&work).recv().await.unwrap().parts[0], b"unread");
}

#[test]
fn two_engines_whose_handles_are_dropped_do_not_wait_for_each_other() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let (witness, other) = (start(transport), channel("other"));
        connect(&client, &other, "client", serve(&witness, &other));
        let peer = ready(&server).await;
        ready(&witness).await;
        let streams = [&server, &client].map(|end| end.messages(&work).bounded(1, 1));
        for _ in 0..3 {
            client.send(&work, &[b"crossing"]).await.unwrap();
            server.send(&peer, &[b"crossing"]).await.unwrap();
        }
        until(|| streams.iter().all(|stream| stream.queued() == 1)).await;
        drop((streams, server, client));
        event(&witness, |event| matches!(event, OwnedEvent::Lost { .. }).then_some(())).await;
    });
}

#[test]
fn a_drain_counts_the_records_that_never_reach_a_queue() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let _messages = server.messages(&work).bounded(1, 1);
        for _ in 0..3 {
            client.send(&work, &[b"queued"]).await.unwrap();
        }
        until(|| server.with(|engine| engine.snapshot().connections.iter().any(|it| it.unhandled == 2)))
            .await;
        let drained = server.drain(Duration::ZERO).await;
        assert_eq!((drained.queued, drained.unhandled), (1, 2));
    });
}

#[test]
fn each_kind_of_drain_declines_the_requests_that_no_task_has_taken() {
    everywhere(async |transport| {
        for kind in 0..4 {
            let (server, client, work) = pair(transport);
            let (requests, front) = (server.requests(&work), Registration::Server(work.clone()));
            let ask = || client.request(&work, &[b"?"], LONG);
            let drain = async {
                until(|| requests.queued() == 2).await;
                match kind {
                    0 => assert_eq!(server.drain(LONG).await, Drained::default()),
                    1 => assert_eq!(server.drain_registration(&front, LONG).await, Ok(true)),
                    2 => server.with(|engine| engine.drain(None)).unwrap(),
                    _ => server.with(|engine| engine.drain_registration(&front, None)).unwrap(),
                }
            };
            let (first, second, ()) = tokio::join!(ask(), ask(), drain);
            let declined = Err(RequestError::Declined(DeclineReason::ShuttingDown));
            assert_eq!((&first, &second, requests.queued()), (&declined, &declined, 0));
        }
    });
}

#[test]
fn a_gateway_forwards_all_that_its_front_has_confirmed_before_it_drains() {
    everywhere(async |transport| {
        let ((gateway, client, front), store, back) = (pair(transport), start(transport), channel("back"));
        connect(&gateway, &back, "gateway", serve(&store, &back));
        let (mut messages, mut stored, own) =
            (gateway.messages(&front), store.messages(&back), gateway.clone());
        let forwarding = tokio::spawn(async move {
            while let Some(message) = messages.recv().await {
                tokio::time::sleep(Duration::from_millis(if message.parts[0] == [19] { 300 } else { 1 }))
                    .await;
                own.send(&back, &message.parts.slices()).await.unwrap();
            }
        });
        for number in 0..20 {
            client.send(&front, &[&[number]]).await.unwrap();
        }
        let end = Registration::Server(front.clone());
        assert_eq!(gateway.drain_registration(&end, LONG).await, Ok(true));
        forwarding.await.unwrap();
        assert!(gateway.requests(&front).recv().await.is_none());
        for number in 0..20 {
            assert_eq!(stored.recv().await.unwrap().parts[0], [number]);
        }

        gateway.with(|engine| engine.resume_registration(&end)).unwrap();
        tokio::spawn(echo(gateway.requests(&front)));
        assert_eq!(&client.request(&front, &[b"again"], LONG).await.unwrap()[0], b"again");
        assert!(client.drain_registration(&Registration::Client(front), LONG).await.is_err());
    });
}

#[test]
fn the_drain_of_a_registration_ends_with_that_registration() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let (messages, end) = (server.messages(&work), Registration::Server(work.clone()));
        client.send(&work, &[b"never taken"]).await.unwrap();
        until(|| messages.queued() == 1).await;
        let mut drain = pin!(server.drain_registration(&end, LONG));
        assert!(poll_once(drain.as_mut()).await.is_pending());
        server.with(|engine| engine.unregister(&end)).unwrap();
        assert_eq!(drain.await, Ok(false));
    });
}

/// Returns a publisher, its ready subscriber, which nobody turns, and their channel.
async fn feed_to_an_idle_engine(
    transport: Transport,
) -> (wakeful_tokio::Handle, wakeful::Engine, wakeful::ChannelName) {
    let (source, mut sink, frames) = (start(transport), engine(transport), channel("frames"));
    let bound = source.with(|engine| engine.bind_publisher(publisher(transport, &frames)));
    let at = Endpoint::try_from(&bound.unwrap()).unwrap();
    sink.subscribe(subscriber(transport, &frames).filter(b"").publisher(at)).unwrap();
    let mut inbox = Inbox::default();
    until(|| sink.turn(&mut inbox).polled().is_ok() && !inbox.is_empty()).await;
    (source, sink, frames)
}

#[test]
fn the_published_records_of_a_dropped_handle_reach_a_late_subscriber() {
    everywhere(async |transport| {
        let (source, sink, frames) = feed_to_an_idle_engine(transport).await;
        for _ in 0..10 {
            source.publish(&frames, b"t", &[&vec![7; 1 << 20]]).await.unwrap();
        }
        drop(source);
        tokio::time::sleep(Duration::from_millis(300)).await;
        let mut records = wakeful_tokio::spawn(sink).unwrap().published(&frames);
        for _ in 0..10 {
            assert_eq!(records.recv().await.unwrap().parts[0].len(), 1 << 20);
        }
    });
}

/// This is what returning from `#[tokio::main]` does.
#[test]
fn a_runtime_that_shuts_down_waits_for_the_records_of_a_slow_subscriber() {
    for mut builder in
        [tokio::runtime::Builder::new_current_thread(), tokio::runtime::Builder::new_multi_thread()]
    {
        let runtime = builder.worker_threads(2).enable_all().build().unwrap();
        let received = runtime.block_on(async {
            let (source, mut sink, frames) = feed_to_an_idle_engine(Transport::Direct).await;
            for _ in 0..30 {
                source.publish(&frames, b"t", &[&vec![7; 1 << 20]]).await.unwrap();
            }
            std::thread::spawn(move || {
                // That is longer than the linger time of a stop.
                std::thread::sleep(Duration::from_millis(500));
                let (mut inbox, mut records) = (Inbox::default(), 0);
                loop {
                    match inbox.pop() {
                        Some(OwnedEvent::Published { .. }) => records += 1,
                        Some(OwnedEvent::PublisherLost { .. }) => return records,
                        Some(_) => {}
                        None => {
                            sink.wait(None).unwrap();
                            sink.turn(&mut inbox).polled().unwrap();
                        }
                    }
                }
            })
        });
        drop(runtime);
        assert_eq!(received.join().unwrap(), 30);
    }
}
