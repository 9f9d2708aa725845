//! With `requests_per_member_max`, requests wait for a worker in the order of their calls, for half of their time-out.

use std::pin::pin;
use std::time::Duration;

use tokio::task::JoinSet;
use wakeful::{ChannelName, Client, DeclineReason, Endpoint, Engine, SendError, Server, Target, Transport};
use wakeful_tokio::{Handle, Incoming, Request, RequestError};

use crate::support::*;

const SHED: RequestError = RequestError::Declined(DeclineReason::CapacityExceeded);

/// Returns a caller with a limit of 1, its channel, and its ready workers "w0", "w1" and so on.
async fn pool<const N: usize>(
    transport: Transport,
) -> (Handle, ChannelName, [(Handle, Incoming<Request>); N]) {
    let (caller, jobs) = (start(transport), channel("jobs"));
    let mut client = Client::new(jobs.clone(), rid("caller")).servers_later().requests_per_member_max(1);
    let workers = std::array::from_fn(|number| {
        let (worker, server) =
            (start(transport), Server::new(jobs.clone(), rid(&format!("w{number}")), any_port()));
        client = client
            .clone()
            .server(Endpoint::try_from(&worker.with(|engine| engine.serve(server)).unwrap()).unwrap());
        let requests = worker.requests(&jobs);
        (worker, requests)
    });
    caller.with(|engine| engine.connect(client)).unwrap();
    for _ in 0..N {
        ready(&caller).await;
    }
    (caller, jobs, workers)
}

#[test]
fn requests_get_the_worker_in_the_order_of_their_calls_whatever_their_targets_and_sizes() {
    everywhere(async |transport| {
        let (caller, jobs, [(_, mut requests)]) = pool(transport).await;
        let mut tasks = JoinSet::new();
        for number in 0..6_u8 {
            let (caller, jobs) = (caller.clone(), jobs.clone());
            let mut task = Box::pin(async move {
                let (name, key, job) = (rid("w0"), [number], vec![number; 1 + 2000 * usize::from(number)]);
                let to = [Target::Channel(&jobs), Target::Keyed(&jobs, &key), Target::Server(&jobs, &name)]
                    [usize::from(number % 3)];
                for _ in 0..2 {
                    caller.request(to, &[&job], LONG).await.unwrap();
                }
            });
            assert!(poll_once(task.as_mut()).await.is_pending());
            tasks.spawn(task);
        }
        let mut order = Vec::new();
        for _ in 0..12 {
            let Request { parts, responder, .. } = requests.recv().await.unwrap();
            order.push(parts[0][0]);
            responder.reply(&[]).unwrap();
        }
        tasks.join_all().await;
        assert_eq!(order[..6], [0, 1, 2, 3, 4, 5]);
    });
}

#[test]
fn a_request_for_a_busy_worker_holds_up_none_that_an_idle_one_can_take() {
    everywhere(async |transport| {
        let (caller, jobs, [(_, mut busy), (_, idle)]) = pool(transport).await;
        tokio::spawn(echo(idle));
        let name = rid("w0");
        let long = || caller.request(Target::Server(&jobs, &name), &[b"long"], LONG);
        let short = async {
            let held = busy.recv().await.unwrap();
            for _ in 0..9 {
                caller.request(&jobs, &[b"short"], LONG).await.unwrap();
            }
            held.responder.reply(&[]).unwrap();
            busy.recv().await.unwrap().responder.reply(&[]).unwrap();
        };
        let (first, second, ()) = tokio::join!(long(), long(), short);
        assert!(first.is_ok() && second.is_ok());
    });
}

#[test]
fn a_request_that_has_waited_for_half_of_its_time_out_fails_unsent() {
    everywhere(async |transport| {
        let (caller, jobs, [(_, mut requests)]) = pool(transport).await;
        let patient = || caller.request(&jobs, &[b"patient"], LONG);
        let hasty = async {
            let (held, begun) = (requests.recv().await.unwrap(), tokio::time::Instant::now());
            assert_eq!(
                caller.request(&jobs, &[b"hasty"], Duration::from_millis(100)).await.err(),
                Some(SHED)
            );
            assert!(begun.elapsed() >= Duration::from_millis(50));
            held.responder.reply(&[]).unwrap();
            let second = requests.recv().await.unwrap();
            assert_eq!(&second.parts[0], b"patient");
            second.responder.reply(&[]).unwrap();
        };
        let (first, second, ()) = tokio::join!(patient(), patient(), hasty);
        assert!(first.is_ok() && second.is_ok());
        let metrics = caller.with(|engine| engine.metrics()).to_string();
        let value = |name: &str| {
            metrics.lines().find(|line| line.starts_with(name)).unwrap().rsplit(' ').next().unwrap()
        };
        assert_eq!(value("wakeful_request_duration_seconds_count"), "3");
        assert!(value("wakeful_request_duration_seconds_sum").parse::<f64>().unwrap() >= 0.15);
    });
}

#[test]
fn without_a_worker_a_request_waits_for_its_whole_time_out() {
    everywhere(async |transport| {
        let (caller, jobs, []) = pool(transport).await;
        let error = caller.request(&jobs, &[b"job"], Duration::from_millis(20)).await.unwrap_err();
        assert!(matches!(error, RequestError::NotSentInTime(SendError::RouteNotConnected(_))), "{error}");
    });
}

#[test]
fn requests_that_are_dropped_or_not_polled_hold_up_no_other() {
    everywhere(async |transport| {
        let (caller, jobs, [(worker, requests)]) = pool(transport).await;
        worker.with(Engine::prepare).unwrap();
        event(&caller, |event| matches!(event, wakeful::OwnedEvent::StateChanged { .. }).then_some(())).await;
        let mut forgotten: Vec<_> =
            (0..2000).map(|_| Box::pin(caller.request(&jobs, &[b"late"], LONG))).collect();
        for request in &mut forgotten {
            assert!(poll_once(request.as_mut()).await.is_pending());
        }
        forgotten.drain(..10);
        worker.with(Engine::resume).unwrap();
        tokio::spawn(echo(requests));
        assert_eq!(&caller.request(&jobs, &[b"?"], LONG).await.unwrap()[0], b"?");
        assert_eq!(&forgotten.pop().unwrap().await.unwrap()[0], b"late");
    });
}

#[test]
fn a_drain_ends_the_requests_that_wait() {
    everywhere(async |transport| {
        let (caller, jobs, [(_, mut requests)]) = pool(transport).await;
        let ask = || caller.request(&jobs, &[b"job"], LONG);
        let (mut sent, mut first, mut second) = (pin!(ask()), pin!(ask()), pin!(ask()));
        for request in [sent.as_mut(), first.as_mut(), second.as_mut()] {
            assert!(poll_once(request).await.is_pending());
        }
        let held = requests.recv().await.unwrap();
        let ends = async {
            let (first, second) = tokio::join!(first, second);
            assert_eq!(
                [first.err(), second.err()],
                [Some(RequestError::Refused(SendError::ShuttingDown)); 2]
            );
            held.responder.reply(&[]).unwrap();
            sent.await.unwrap();
        };
        tokio::join!(caller.drain(LONG), ends);
    });
}

/// The caller's time is tokio's here, and stands still while a record is under way. So no real delay matters.
#[tokio::test(start_paused = true)]
async fn at_twice_its_capacity_a_pool_spends_its_time_on_timely_answers() {
    const JOB: Duration = Duration::from_secs(100);
    const TIMEOUT: Duration = Duration::from_secs(1_000);
    // While a blocking task runs, tokio's paused clock does not advance by itself.
    let (_keeps_time_still, ends) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ends.recv());
    let (caller, jobs, mut workers) = pool::<3>(Transport::Direct).await;
    let (mut calls, mut timely) = (JoinSet::new(), 0);
    for _ in 0..40 {
        for _ in 0..6 {
            let (caller, jobs) = (caller.clone(), jobs.clone());
            calls.spawn(async move { caller.request(&jobs, &[b"job"], TIMEOUT).await.err() });
        }
        let mut held = Vec::new();
        for (_, requests) in &mut workers {
            held.push(requests.recv().await.unwrap());
        }
        tokio::time::advance(JOB).await;
        for Request { responder, .. } in held {
            timely += usize::from(responder.status().and_then(|it| it.time_left).unwrap() >= JOB);
            responder.reply(&[]).unwrap();
        }
    }
    assert_eq!(timely, 120);
    let failures: Vec<_> = std::iter::from_fn(|| calls.try_join_next()).filter_map(Result::unwrap).collect();
    assert!(failures.len() >= 80 && failures.iter().all(|error| *error == SHED), "{failures:?}");
}

#[test]
fn unread_messages_do_not_hold_up_the_late_answer_that_returns_a_place() {
    everywhere(async |transport| {
        let (caller, jobs, [(worker, mut requests)]) = pool(transport).await;
        let progress = caller.messages(&jobs).bounded(8, usize::MAX);
        let late = tokio::select! {
            request = requests.recv() => request.unwrap(),
            outcome = caller.request(&jobs, &[b"slow"], LONG) => panic!("{outcome:?}"),
        };
        for _ in 0..12 {
            worker.send(&late.peer, &[b"progress"]).await.unwrap();
        }
        until(|| progress.queued() >= 8).await;
        late.responder.reply(&[]).unwrap();
        tokio::spawn(echo(requests));
        caller.request(&jobs, &[b"next"], Duration::from_secs(10)).await.unwrap();
    });
}
