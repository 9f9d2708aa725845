//! Streamed replies, and the news that a caller has given up.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use wakeful::{DeclineReason, OwnedEvent, SendError, Unanswered};
use wakeful_tokio::{Request, RequestError};

use crate::support::*;

#[test]
fn all_pieces_come_in_order_and_then_the_reply_although_the_server_drains() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let mut requests = server.requests(&work);
        let mut pieces = client.request_stream(&work, &[b"?"], LONG).await.unwrap();
        let Request { responder, .. } = requests.recv().await.unwrap();
        server.with(|engine| engine.drain(LONG)).unwrap();
        tokio::spawn(async move {
            for number in 0..3_000_u32 {
                responder.send_piece(&[&number.to_be_bytes(), &LARGE[..number as usize]]).await.unwrap();
            }
            responder.reply(&[b"end"]).unwrap();
        });
        for number in 0..3_000_u32 {
            let piece = pieces.recv().await.unwrap().unwrap();
            assert_eq!((&piece[0], piece[1].len()), (&number.to_be_bytes()[..], number as usize));
        }
        assert!(pieces.recv().await.unwrap().is_none());
        assert_eq!(&pieces.finish().await.unwrap()[0], b"end");
    });
}

#[test]
fn an_unread_stream_holds_up_only_its_producer_and_dropping_it_ends_that() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let mut requests = server.requests(&work);
        let pieces = client.request_stream(&work, &[b"?"], LONG).await.unwrap();
        let Request { responder, .. } = requests.recv().await.unwrap();
        tokio::spawn(echo(requests));
        let sent = Arc::new(AtomicU32::new(0));
        let count = Arc::clone(&sent);
        let producer = tokio::spawn(async move {
            loop {
                if let Err(error) = responder.send_piece(&[&LARGE]).await {
                    return error;
                }
                count.fetch_add(1, SeqCst);
            }
        });
        for _ in 0..200 {
            client.request(&work, &[b"!"], LONG).await.unwrap();
        }
        // Two windows and two pieces.
        assert!((8..=18).contains(&sent.load(SeqCst)), "{sent:?}");
        drop(pieces);
        assert_eq!(producer.await.unwrap(), SendError::RequestGone);
    });
}

#[test]
fn a_stream_that_is_cut_short_fails_behind_its_pieces() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let mut requests = server.requests(&work);
        let mut pieces = client.request_stream(&work, &[b"?"], LONG).await.unwrap();
        let Request { responder, .. } = requests.recv().await.unwrap();
        responder.send_piece(&[b"first"]).await.unwrap();
        drop(responder);
        assert_eq!(&pieces.recv().await.unwrap().unwrap()[0], b"first");
        let failure = RequestError::Declined(DeclineReason::InternalFailure);
        assert_eq!(pieces.recv().await.err(), Some(failure));
        assert_eq!(pieces.finish().await.err(), Some(failure));

        let brief = client.request_stream(&work, &[b"?"], Duration::from_secs(1)).await.unwrap();
        let _unanswered = requests.recv().await.unwrap();
        assert_eq!(brief.finish().await.err(), Some(RequestError::Unanswered(Unanswered::TimedOut)));
    });
}

#[test]
fn a_stream_without_a_reader_is_cancelled_at_its_first_piece() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let mut requests = server.requests(&work);
        ready(&client).await;
        client.with(|engine| engine.request_stream(&work, &[b"?"], LONG)).unwrap();
        let Request { responder, .. } = requests.recv().await.unwrap();
        responder.send_piece(&[b"first"]).await.unwrap();
        responder.given_up().await;
        let end = |event| if let OwnedEvent::Unanswered { why, .. } = event { Some(why) } else { None };
        assert_eq!(event(&client, end).await, Unanswered::Cancelled);
    });
}

#[test]
fn a_cancel_passes_through_a_gateway_to_its_worker() {
    everywhere(async |transport| {
        let (gateway, client, front) = pair(transport);
        let (worker, back) = (start(transport), channel("back"));
        connect(&gateway, &back, "gateway", serve(&worker, &back));
        let (mut orders, mut jobs) = (gateway.requests(&front), worker.requests(&back));
        let forwarder = gateway.clone();
        tokio::spawn(async move {
            let Request { responder, .. } = orders.recv().await.unwrap();
            tokio::select! {
                result = forwarder.request(&back, &[b"job"], LONG) => panic!("{result:?}"),
                () = responder.given_up() => {}
            }
        });
        let job = tokio::select! {
            result = client.request(&front, &[b"order"], LONG) => panic!("{result:?}"),
            job = jobs.recv() => job.unwrap(),
        };
        job.responder.given_up().await;
        assert_eq!(job.responder.send_piece(&[b"plain"]).await, Err(SendError::Unsupported));
    });
}
