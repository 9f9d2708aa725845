//! How requests end.

use std::pin::pin;
use std::time::Duration;

use tokio::task::JoinSet;
use wakeful::{DeclineReason, Endpoint, SendError, Server, Unanswered};
use wakeful_tokio::RequestError;

use crate::support::*;

#[test]
fn each_of_many_tasks_gets_its_own_replies() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let requests = server.requests(&work);
        tokio::spawn(echo(requests.clone()));
        tokio::spawn(echo(requests));
        let mut tasks = JoinSet::new();
        for task in 0..50_u8 {
            let (client, work) = (client.clone(), work.clone());
            tasks.spawn(async move {
                for call in 0..5 {
                    let parts: [&[u8]; 4] = [&[task], b"", &[call], &LARGE[..usize::from(task) * 200]];
                    let reply = client.request(&work, &parts, Duration::MAX).await.unwrap();
                    assert_eq!(*reply.slices(), parts);
                    assert_eq!((reply.len(), reply.get(2), reply.get(4)), (4, Some(parts[2]), None));
                    assert_eq!(reply.into_bytes(), parts.concat());
                }
            });
        }
        tasks.join_all().await;
    });
}

#[test]
fn a_reply_of_one_part_is_aligned_like_an_allocation() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        tokio::spawn(echo(server.requests(&work)));
        for size in [16, 64, 65] {
            let sent: Vec<u8> = (0..size).collect();
            let reply = client.request(&work, &[&sent], LONG).await.unwrap();
            assert_eq!((&reply[0], reply[0].as_ptr().addr() % 16), (&sent[..], 0));
        }
    });
}

#[test]
fn dropping_the_future_cancels_the_request() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let mut requests = server.requests(&work);
        let request = tokio::select! {
            reply = client.request(&work, &[b"slow"], LONG) => panic!("{reply:?}"),
            request = requests.recv() => request.unwrap(),
        };
        until(|| request.responder.status().unwrap().is_cancelled).await;
        request.responder.reply(&[b"late"]).unwrap();
        tokio::spawn(echo(requests));
        assert_eq!(&client.request(&work, &[b"next"], LONG).await.unwrap()[0], b"next");
    });
}

#[test]
fn a_request_without_a_reply_fails_with_the_reason() {
    everywhere(async |transport| {
        let (server, client, work) = pair(transport);
        let mut requests = server.requests(&work);
        tokio::spawn(async move {
            drop(requests.recv().await);
            requests.recv().await.unwrap().responder.decline(DeclineReason::NotFound);
            let refused = requests.recv().await.unwrap().responder.reply(&[&b""[..]; 256]);
            assert_eq!(refused, Err(SendError::TooManyParts { parts: 256 }));
        });
        let (failure, absent) = (DeclineReason::InternalFailure, DeclineReason::NotConfigured);
        for reason in [failure, DeclineReason::NotFound, failure, absent] {
            assert_eq!(client.request(&work, &[b"?"], LONG).await, Err(RequestError::Declined(reason)));
        }
        assert_eq!(client.request(&work, &[], LONG).await, Err(RequestError::Refused(SendError::NoParts)));
        let unknown = client.request(&channel("other"), &[b"?"], LONG).await;
        assert_eq!(unknown, Err(RequestError::Refused(SendError::UnknownChannel)));
    });
}

#[test]
fn a_time_out_says_whether_the_request_was_sent() {
    everywhere(async |transport| {
        let (server, client, work) = (start(transport), start(transport), channel("work"));
        server.with(wakeful::Engine::prepare).unwrap();
        connect(&client, &work, "client", serve(&server, &work));
        for time in [Duration::ZERO, Duration::from_millis(10)] {
            let early = client.request(&work, &[b"?"], time).await;
            assert!(
                matches!(early, Err(RequestError::NotSentInTime(SendError::RouteNotConnected(_)))),
                "{early:?}"
            );
        }
        server.with(wakeful::Engine::resume).unwrap();
        client.send(&work, &[b"the server is ready"]).await.unwrap();
        let sent = client.request(&work, &[b"?"], Duration::from_millis(10)).await;
        assert_eq!(sent, Err(RequestError::Unanswered(Unanswered::TimedOut)));
    });
}

#[test]
fn requests_beyond_the_limit_of_the_engine_wait_and_hold_up_no_message() {
    everywhere(async |transport| {
        let (server, work) = (start(transport), channel("work"));
        let client = crate::support::cramped(transport).requests_max(1).build().unwrap();
        let client = wakeful_tokio::spawn(client).unwrap();
        connect(&client, &work, "client", serve(&server, &work));
        client.send(&work, &[b"the server is ready"]).await.unwrap();
        let mut first = pin!(client.request(&work, &[b"first"], LONG));
        let mut second = pin!(client.request(&work, &[b"second"], LONG));
        assert!(
            poll_once(first.as_mut()).await.is_pending() && poll_once(second.as_mut()).await.is_pending()
        );
        client.send(&work, &[b"a message"]).await.unwrap();
        tokio::spawn(echo(server.requests(&work)));
        assert_eq!(&second.await.unwrap()[0], b"second");
        assert_eq!(&first.await.unwrap()[0], b"first");
    });
}

#[test]
fn a_caller_that_reads_nothing_holds_up_no_other_and_loses_no_reply() {
    everywhere(async |transport| {
        let (server, slow, other, work) =
            (start(transport), start(transport), start(transport), channel("work"));
        let endpoint = serve(&server, &work);
        connect(&slow, &work, "slow", endpoint.clone());
        connect(&other, &work, "other", endpoint);
        let mut requests = server.requests(&work);
        slow.with(|engine| engine.set_pressure(wakeful::Pressure::Paused));
        let mut calls = JoinSet::new();
        for _ in 0..30 {
            let (slow, work) = (slow.clone(), work.clone());
            calls.spawn(async move { slow.request(&work, &[b"?"], LONG).await });
        }
        until(|| requests.queued() == 30).await;
        let mut taken = Vec::new();
        assert_eq!(requests.recv_many(&mut taken, 30).await, 30);
        taken.drain(..29).for_each(|request| request.responder.reply(&[&LARGE]).unwrap());
        drop(taken);
        tokio::spawn(echo(requests));
        assert_eq!(&other.request(&work, &[b"served"], LONG).await.unwrap()[0], b"served");
        slow.with(|engine| engine.set_pressure(wakeful::Pressure::Running));
        let ends = calls.join_all().await;
        assert_eq!(ends.iter().flatten().filter(|reply| reply[0] == LARGE).count(), 29);
        assert!(ends.contains(&Err(RequestError::Declined(DeclineReason::InternalFailure))));
    });
}

#[test]
fn a_round_trip_allocates_only_its_two_payloads_and_small_ones_not_at_all() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let _entered = runtime.enter();
    let (server, client, work) = pair(wakeful::Transport::Direct);
    runtime.spawn(echo(server.requests(&work)));
    let allocations = |trips, part: &[u8]| {
        let ask = async {
            // The runtime allocates for the first yield in each `block_on`.
            tokio::task::yield_now().await;
            for _ in 0..trips {
                client.request(&work, &[part; 6], LONG).await.unwrap();
            }
        };
        allocation_counter::measure(|| runtime.block_on(ask))
    };
    // Buffers grow in the first rounds, and perhaps for a probe. One round may also include the snapshot that checks a new stream.
    let steady = |trips, part: &[u8]| {
        let rounds = (0..100).map(|_| allocations(trips, part)).filter(|used| used.bytes_current == 0);
        rounds.take(2).map(|used| used.count_total).min().expect("the heap grows without end")
    };
    assert_eq!(steady(100, &[7; 65]) - steady(0, &[]), 2 * 100);
    assert_eq!(steady(100, b"one"), steady(0, &[]));
}

#[test]
fn a_request_that_has_waited_too_long_in_its_queue_reaches_no_task() {
    everywhere(async |transport| {
        let (server, client, work, most) =
            (start(transport), start(transport), channel("work"), Duration::from_millis(50));
        let end = Server::new(work.clone(), rid("server"), any_port())
            .skip_expired_requests()
            .request_wait_max(most);
        let at = Endpoint::try_from(&server.with(|engine| engine.serve(end)).unwrap()).unwrap();
        connect(&client, &work, "client", at);
        ready(&client).await;
        let mut requests = server.requests(&work);
        let mut old = pin!(client.request(&work, &[b"old"], LONG));
        assert!(poll_once(old.as_mut()).await.is_pending());
        until(|| {
            requests.queued() == 1 || server.with(|engine| engine.snapshot().counters.requests_shed) == 1
        })
        .await;
        tokio::time::sleep(2 * most).await;
        assert!(poll_once(pin!(requests.recv())).await.is_pending());
        assert_eq!(old.await, Err(RequestError::Declined(DeclineReason::CapacityExceeded)));
    });
}
