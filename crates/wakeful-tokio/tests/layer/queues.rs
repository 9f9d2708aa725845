//! Streams that are full, not taken or dropped.

use std::future::poll_fn;
use std::pin::Pin;

use futures_core::Stream;
use tokio::task::JoinSet;
use wakeful::{DeclineReason, MeshName, MeshNode, Transport, Weight};
use wakeful_tokio::{Handle, RequestError};

use crate::support::*;

/// Returns whether a full queue has paused the only registration of an engine.
fn is_paused(handle: &Handle) -> bool {
    handle.with(|engine| engine.snapshot().connections.iter().any(|it| it.is_paused))
}

#[test]
fn a_gateway_with_a_full_front_gets_the_replies_of_its_back() {
    everywhere(async |transport| {
        let ((gateway, client, front), backend, back) = (pair(transport), start(transport), channel("back"));
        connect(&gateway, &back, "gateway", serve(&backend, &back));
        tokio::spawn(echo(backend.requests(&back)));
        let (mut requests, mut calls) = (gateway.requests(&front).bounded(2, usize::MAX), JoinSet::new());
        for number in 0..20 {
            let (client, front) = (client.clone(), front.clone());
            calls.spawn(async move {
                assert_eq!(client.request(&front, &[&[number]], LONG).await.unwrap()[0], [number]);
            });
        }
        for left in (1..=20).rev() {
            let request = requests.recv().await.unwrap();
            until(|| requests.queued() == 2.min(left - 1)).await;
            let reply = gateway.request(&back, &request.parts.slices(), LONG).await.unwrap();
            request.responder.reply(&reply.slices()).unwrap();
        }
        calls.join_all().await;
    });
}

/// A round of probes takes seconds of real time, so this runs once.
#[tokio::test]
async fn probes_are_answered_while_a_stream_is_full() {
    let (server, client, work) = pair(Transport::Direct);
    let messages = server.messages(&work).bounded(1, 1);
    fill(&client, &work, &messages, 1).await;
    let answered =
        |handle: &wakeful_tokio::Handle| handle.with(|engine| engine.snapshot()).connections[0].round_trip;
    let before = [answered(&server), answered(&client)];
    let both = until(|| answered(&server) != before[0] && answered(&client) != before[1]);
    tokio::time::timeout(LONG, both).await.unwrap();
    assert_eq!(messages.queued(), 1);
}

#[test]
fn messages_that_nobody_takes_are_counted_and_hold_up_no_request() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        tokio::spawn(echo(server.requests(&work)));
        // The queue takes 64 times its bound.
        drop(server.messages(&work).bounded(2, usize::MAX));
        for number in 0..204_u32 {
            client.send(&work, &[&number.to_be_bytes()]).await.unwrap();
        }
        client.request(&work, &[b"behind them"], LONG).await.unwrap();
        let mut messages = server.messages(&work);
        assert_eq!((messages.queued(), messages.discarded()), (128, 76));
        let oldest = poll_fn(|context| Pin::new(&mut messages).poll_next(context)).await;
        assert_eq!(oldest.unwrap().parts[0], 76_u32.to_be_bytes());
        drop(messages);
        let drained = server.drain(LONG).await;
        assert_eq!((drained.queued, drained.discarded), (127, 76));
    });
}

#[test]
fn dropping_a_full_stream_ends_its_pause() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        tokio::spawn(echo(server.requests(&work)));
        let messages = server.messages(&work).bounded(2, usize::MAX);
        let sent = fill(&client, &work, &messages, 2).await;
        drop(messages);
        client.request(&work, &[b"behind them"], LONG).await.unwrap();
        let messages = server.messages(&work);
        assert_eq!((messages.queued(), messages.discarded()), (sent as usize, 0));
    });
}

#[test]
fn requests_wait_for_their_first_stream_and_are_declined_after_the_last() {
    everywhere(async |transport| {
        let ((server, client, work), mut calls) = (pair(transport), JoinSet::new());
        for _ in 0..257 {
            let (client, work) = (client.clone(), work.clone());
            calls.spawn(async move { client.request(&work, &[b"?"], LONG).await });
        }
        let declined = Err(RequestError::Declined(DeclineReason::NotConfigured));
        assert_eq!(calls.join_next().await.unwrap().unwrap(), declined);
        assert_eq!(server.requests(&work).queued(), 256);
        assert_eq!(calls.join_all().await, vec![declined; 256]);
        tokio::spawn(echo(server.requests(&work)));
        assert_eq!(&client.request(&work, &[b"again"], LONG).await.unwrap()[0], b"again");
    });
}

#[test]
fn messages_wait_for_a_stream_that_comes_late_or_comes_back() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let part = &LARGE[..512];
        let sender = {
            let (client, work) = (client.clone(), work.clone());
            tokio::spawn(async move {
                for number in 0..1050_u32 {
                    client.send(&work, &[&number.to_be_bytes(), part]).await.unwrap();
                }
            })
        };
        sender.await.unwrap();
        until(|| is_paused(&server)).await;
        for number in 0..1050_u32 {
            assert_eq!(server.messages(&work).recv().await.unwrap().parts[0], number.to_be_bytes());
        }
    });
}

#[test]
fn a_client_may_make_a_request_for_each_message_of_a_full_stream() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let (mut pushes, peer) = (client.messages(&work).bounded(2, usize::MAX), ready(&server).await);
        tokio::spawn(echo(server.requests(&work)));
        for number in 0..20 {
            server.send(&peer, &[&[number]]).await.unwrap();
        }
        until(|| pushes.queued() == 2).await;
        for number in 0..20 {
            let push = pushes.recv().await.unwrap();
            assert_eq!(client.request(&work, &push.parts.slices(), LONG).await.unwrap()[0], [number]);
        }
    });
}

#[test]
fn a_mesh_node_with_a_full_stream_may_call_itself() {
    everywhere(async |transport| {
        let (handle, mesh) = (start(transport), MeshName::new("mesh").unwrap());
        let (front, back, weight) = (channel("front"), channel("back"), Weight::new(1).unwrap());
        let node =
            MeshNode::new(mesh.clone(), rid("a")).serve(front.clone(), weight).serve(back.clone(), weight);
        handle.with(|engine| engine.join(node)).unwrap();
        tokio::spawn(echo(handle.requests(&back)));
        let (mut requests, mut calls) = (handle.requests(&front).bounded(2, usize::MAX), JoinSet::new());
        for number in 0..20 {
            let (handle, mesh, front) = (handle.clone(), mesh.clone(), front.clone());
            calls.spawn(async move {
                assert_eq!(handle.request((&mesh, &front), &[&[number]], LONG).await.unwrap()[0], [number]);
            });
        }
        until(|| requests.queued() >= 2).await;
        for _ in 0..20 {
            let request = requests.recv().await.unwrap();
            let reply = handle.request((&mesh, &back), &request.parts.slices(), LONG).await.unwrap();
            request.responder.reply(&reply.slices()).unwrap();
        }
        calls.join_all().await;
    });
}

#[test]
fn messages_without_a_stream_slow_their_sender_until_it_asks_for_a_reply() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        drop(client.messages(&work).bounded(1, usize::MAX));
        let peer = ready(&server).await;
        for number in 0..100 {
            server.send(&peer, &[&[number]]).await.unwrap();
        }
        until(|| is_paused(&client)).await;
        tokio::spawn(echo(server.requests(&work)));
        client.request(&work, &[b"behind them"], LONG).await.unwrap();
        let messages = client.messages(&work);
        assert_eq!((messages.queued(), messages.discarded()), (64, 36));
    });
}

#[test]
fn a_client_whose_queue_is_full_connects_again() {
    everywhere(async |transport| {
        for is_read in [false, true] {
            let (server, client, work) = pair(transport);
            let pushes = is_read.then_some(client.messages(&work).bounded(1, usize::MAX));
            let peer = ready(&server).await;
            for number in 0..10 {
                server.send(&peer, &[&[number]]).await.unwrap();
            }
            until(|| client.with(|engine| engine.snapshot().connections.iter().any(|it| it.unhandled == 9)))
                .await;
            server.with(|engine| engine.outbox().close(peer.connection()));
            ready(&server).await;
            tokio::spawn(echo(server.requests(&work)));
            client.request(&work, &[b"again"], LONG).await.unwrap();
            assert_eq!(pushes.unwrap_or_else(|| client.messages(&work)).queued(), 10);
        }
    });
}
