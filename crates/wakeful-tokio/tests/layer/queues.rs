//! Streams that are full, not taken or dropped.

use std::future::poll_fn;
use std::pin::Pin;

use futures_core::Stream;
use tokio::task::JoinSet;
use wakeful::{DeclineReason, Transport};
use wakeful_tokio::RequestError;

use crate::support::*;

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
        for number in 0..1100_u32 {
            client.send(&work, &[&number.to_be_bytes()]).await.unwrap();
        }
        client.request(&work, &[b"behind them"], LONG).await.unwrap();
        let mut messages = server.messages(&work);
        assert_eq!((messages.queued(), messages.discarded()), (1024, 76));
        let oldest = poll_fn(|context| Pin::new(&mut messages).poll_next(context)).await;
        assert_eq!(oldest.unwrap().parts[0], 76_u32.to_be_bytes());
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
        assert_eq!((messages.queued(), messages.discarded()), (2, u64::from(sent) - 2));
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
