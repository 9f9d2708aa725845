//! Calls that wait for a peer or for room.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::task::JoinSet;
use wakeful::{Endpoint, Engine, NoRoute, Registration, SendError, Server, Transport, Weight};

use crate::support::*;

#[test]
fn a_slow_consumer_slows_its_sender_and_loses_nothing() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let mut messages = server.messages(&work).bounded(4, usize::MAX);
        let sent = fill(&client, &work, &messages, 4).await;
        tokio::spawn(async move {
            for number in sent..100 {
                client.send(&work, &[&number.to_be_bytes(), &LARGE]).await.unwrap();
            }
            client.drain(LONG).await
        });
        // The send that was dropped while it waited has sent nothing.
        for number in 0..100_u32 {
            assert!(messages.queued() <= 4);
            assert_eq!(messages.recv().await.unwrap().parts[0], number.to_be_bytes());
        }
        assert_eq!(messages.discarded(), 0);
    });
}

#[test]
fn waiting_sends_leave_in_order_also_if_the_first_gives_up() {
    everywhere(async |transport| {
        let (server, client, work) = (start(transport), start(transport), channel("work"));
        server.with(Engine::prepare).unwrap();
        connect(&client, &work, "client", serve(&server, &work));
        let mut first = Box::pin(client.send(&work, &[b"first"]));
        let (mut second, third) = (pin!(client.send(&work, &[b"second"])), client.send(&work, &[b"third"]));
        assert!(
            poll_once(first.as_mut()).await.is_pending() && poll_once(second.as_mut()).await.is_pending()
        );
        server.with(Engine::resume).unwrap();
        ready(&client).await;
        let ends = tokio::join!(biased; third, second, async { drop(first) });
        assert_eq!(ends, (Ok(()), Ok(()), ()));
        let mut messages = server.messages(&work);
        assert_eq!(&messages.recv().await.unwrap().parts[0], b"second");
        assert_eq!(&messages.recv().await.unwrap().parts[0], b"third");
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_tasks_of_a_local_set_keep_their_order_on_a_runtime_with_several_workers() {
    let (server, client, work) = (start(Transport::Direct), start(Transport::Direct), channel("work"));
    let mut messages = server.messages(&work);
    connect(&client, &work, "client", serve(&server, &work));
    let spawn_all = async {
        for number in 0..2_000_u32 {
            let (client, work) = (client.clone(), work.clone());
            tokio::task::spawn_local(
                async move { client.send(&work, &[&number.to_be_bytes()]).await.unwrap() },
            );
            if number >= 500 {
                tokio::task::yield_now().await;
            }
        }
        for number in 0..2_000_u32 {
            assert_eq!(messages.recv().await.unwrap().parts[0], number.to_be_bytes());
        }
    };
    tokio::task::LocalSet::new().run_until(spawn_all).await;
}

/// The callers begin before their connection is ready, so they first wait in a line.
#[test]
fn a_line_ends_although_each_of_its_callers_calls_again() {
    everywhere(async |transport| {
        let new = || wakeful_tokio::spawn(builder(transport).build().unwrap()).unwrap();
        let (server, caller, work) = (new(), new(), channel("work"));
        connect(&caller, &work, "caller", serve(&server, &work));
        tokio::spawn(echo(server.requests(&work)));
        let (mut callers, replies) = (JoinSet::new(), Arc::new(AtomicUsize::new(0)));
        for _ in 0..500 {
            let (caller, work, replies) = (caller.clone(), work.clone(), Arc::clone(&replies));
            callers.spawn(async move {
                while caller.request(&work, &[b"?"], LONG).await.is_ok() {
                    replies.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        until(|| replies.load(Ordering::Relaxed) > 0 && caller.with(|it| it.snapshot().calls_waiting) == 0)
            .await;
        assert!(callers.try_join_next().is_none(), "a request has failed");
    });
}

#[test]
fn a_blocked_destination_and_a_full_stream_hold_up_no_other() {
    everywhere(async |transport| {
        let ((server, client, bulk), urgent) = (pair(transport), channel("urgent"));
        connect(&client, &urgent, "client", serve(&server, &urgent));
        let messages = server.messages(&bulk).bounded(usize::MAX, 1);
        fill(&client, &bulk, &messages, 1).await;
        let flood = async {
            for _ in 0..100 {
                client.send(&bulk, &[&LARGE]).await.unwrap();
            }
        };
        tokio::spawn(echo(server.requests(&urgent)));
        tokio::select! {
            biased;
            () = flood => panic!("the sender is not slowed"),
            reply = async { client.request(&urgent, &[&LARGE], LONG).await } => assert_eq!(reply.unwrap()[0], LARGE),
        }
        assert_eq!(messages.queued(), 1);
    });
}

#[test]
fn a_waiting_send_ends_when_its_target_is_gone() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let (peer, _messages) = (ready(&client).await, server.messages(&work).bounded(1, 1));
        let mut to_peer = pin!(async {
            for _ in 0..100 {
                client.send(&peer, &[&LARGE]).await?;
            }
            Ok(())
        });
        assert!(poll_once(to_peer.as_mut()).await.is_pending());
        server.with(|engine| engine.unregister(&Registration::Server(work.clone()))).unwrap();
        assert_eq!(to_peer.await, Err(SendError::RouteNotConnected(NoRoute::Lost)));

        let (sender, name) = (client.clone(), work.clone());
        let mut to_channel = Box::pin(async move { sender.send(&name, &[b"?"]).await });
        assert!(poll_once(to_channel.as_mut()).await.is_pending());
        let to_channel = tokio::spawn(to_channel);
        client.with(|engine| engine.unregister(&Registration::Client(work.clone()))).unwrap();
        assert_eq!(to_channel.await.unwrap(), Err(SendError::UnknownChannel));
    });
}

#[test]
fn a_waiting_send_notices_that_a_server_has_got_a_weight() {
    everywhere(async |transport| {
        let (server, client, work) = (start(transport), start(transport), channel("work"));
        let idle = Server::new(work.clone(), rid("server"), any_port()).weight(Weight::new(0).unwrap());
        let bound = server.with(|engine| engine.serve(idle)).unwrap();
        connect(&client, &work, "client", Endpoint::try_from(&bound).unwrap());
        ready(&client).await;
        let mut send = pin!(client.send(&work, &[b"at last"]));
        assert!(poll_once(send.as_mut()).await.is_pending());
        assert!(server.with(|engine| engine.set_weight(&work, Weight::new(1).unwrap())));
        send.await.unwrap();
        assert_eq!(&server.messages(&work).recv().await.unwrap().parts[0], b"at last");
    });
}

#[test]
fn deferred_messages_leave_without_a_further_call() {
    everywhere(async |transport| {
        let (server, work) = (start(transport), channel("work"));
        let client = builder(transport).deferred_flush(true);
        let (client, mut messages) =
            (wakeful_tokio::spawn(client.build().unwrap()).unwrap(), server.messages(&work));
        connect(&client, &work, "client", serve(&server, &work));
        for number in 0..300_u32 {
            client.send(&work, &[&number.to_be_bytes()]).await.unwrap();
        }
        for number in 0..300_u32 {
            assert_eq!(messages.recv().await.unwrap().parts[0], number.to_be_bytes());
        }
    });
}

/// On one thread, no driver runs between a call and the snapshot behind it.
#[tokio::test]
async fn requests_and_replies_are_deferred_only_in_and_after_a_burst() {
    let has_queued =
        |it: &wakeful_tokio::Handle| it.with(|engine| engine.snapshot().connections[0].flow.queued > 0);
    for transport in [wakeful::Transport::Direct, wakeful::Transport::Libzmq] {
        let [server, client] = [(); 2].map(|()| {
            let builder = builder(transport).deferred_flush(true);
            wakeful_tokio::spawn(builder.build().unwrap()).unwrap()
        });
        let work = channel("work");
        let mut requests = server.requests(&work);
        connect(&client, &work, "client", serve(&server, &work));
        ready(&client).await;
        // For each round, whether each of its concurrent requests is deferred, and its reply too.
        let rounds: [&[bool]; 4] = [&[false], &[false], &[false, true], &[true, true]];
        for round in rounds.into_iter().chain([&[true][..]; 8]).chain([&[false][..]; 2]) {
            let (mut calls, mut open) = (Vec::new(), Vec::new());
            for &is_deferred in round {
                let mut call = Box::pin(client.request(&work, &[b"ask"], LONG));
                assert!(poll_once(call.as_mut()).await.is_pending());
                assert_eq!(has_queued(&client), is_deferred);
                calls.push(call);
            }
            for _ in round {
                open.push(requests.recv().await.unwrap());
            }
            for (request, &is_deferred) in open.into_iter().zip(round) {
                request.responder.reply(&[b"answer"]).unwrap();
                assert_eq!(has_queued(&server), is_deferred);
            }
            for call in calls {
                assert_eq!(&call.await.unwrap()[0], b"answer");
            }
        }
        client.with(|engine| engine.send(&work, &[b"a call of its own"])).unwrap();
        let mut second = Box::pin(client.request(&work, &[b"ask"], LONG));
        assert!(poll_once(second.as_mut()).await.is_pending() && has_queued(&client));
    }
}

/// Returns a flag that another task of the runtime raises as soon as it may run.
fn neighbour() -> Arc<AtomicBool> {
    let has_run = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_run);
    tokio::spawn(async move { flag.store(true, Ordering::Relaxed) });
    has_run
}

#[tokio::test]
async fn a_handler_that_computes_lets_other_tasks_run_after_few_records() {
    let (server, client, work) = pair(Transport::Direct);
    let mut messages = server.messages(&work);
    for _ in 0..3 {
        client.send(&work, &[b"."]).await.unwrap();
    }
    until(|| messages.queued() == 3).await;
    let has_run = neighbour();
    for _ in 0..3 {
        messages.recv().await.unwrap();
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    assert!(has_run.load(Ordering::Relaxed));
}

#[tokio::test]
async fn calls_and_streams_that_never_wait_let_other_tasks_run() {
    let (server, client, work) = pair(Transport::Direct);
    let mut messages = server.messages(&work).bounded(2_000, usize::MAX);
    client.send(&work, &[b"the server is ready"]).await.unwrap();
    let has_run = neighbour();
    for _ in 0..1_100 {
        client.send(&work, &[b"."]).await.unwrap();
    }
    assert!(has_run.load(Ordering::Relaxed));
    until(|| messages.queued() == 1_101).await;
    let has_run = neighbour();
    for _ in 0..200 {
        messages.recv().await.unwrap();
    }
    assert!(has_run.load(Ordering::Relaxed));
}

#[test]
fn sends_that_are_not_polled_hold_up_no_other_call() {
    everywhere(async |transport| {
        let (server, client, work) = (start(transport), start(transport), channel("work"));
        server.with(Engine::prepare).unwrap();
        connect(&client, &work, "client", serve(&server, &work));
        let mut forgotten: Vec<_> = (0..200).map(|_| Box::pin(client.send(&work, &[b"late"]))).collect();
        let mut request = pin!(client.request(&work, &[b"late"], LONG));
        for send in &mut forgotten {
            assert!(poll_once(send.as_mut()).await.is_pending());
        }
        assert!(poll_once(request.as_mut()).await.is_pending());
        server.with(Engine::resume).unwrap();
        tokio::spawn(echo(server.requests(&work)));

        let (first, second) = (client.send(&work, &[b"first"]), client.send(&work, &[b"second"]));
        assert_eq!(tokio::join!(first, second), (Ok(()), Ok(())));
        assert_eq!(&client.request(&work, &[b"?"], LONG).await.unwrap()[0], b"?");
        forgotten.pop().unwrap().await.unwrap();
        assert_eq!(&request.await.unwrap()[0], b"late");
        let mut messages = server.messages(&work);
        for text in ["first", "second", "late"] {
            assert_eq!(&messages.recv().await.unwrap().parts[0], text.as_bytes());
        }
    });
}
