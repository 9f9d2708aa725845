//! A caller limits its requests for each member, so that no job waits behind another while a worker is idle.

use std::time::Duration;

use wakeful::{
    Balancing, Client, DeclineReason, MeshNode, MetricValue, OwnedEvent, RegisterError, ReplyToken,
    RequestId, SendError, Target,
};
use wakeful_testkit::mesh::{count, mesh, plain, weight};
use wakeful_testkit::{Node, channel, ms, rid, s, settle};

use super::{KINDS, Kind, peer, ready, tokens};

struct Pool {
    kind: Kind,
    caller: Node,
    workers: Vec<Node>,
}

impl Pool {
    fn new(kind: Kind, workers: usize, limit: u32) -> Self {
        let (mut workers, at) = kind.servers(&vec![100; workers]);
        let (mut caller, at) = (Node::new(), at.into_iter());
        if kind == Kind::Mesh {
            caller
                .engine
                .join(at.fold(plain("caller").requests_per_member_max(limit), MeshNode::peer))
                .unwrap();
        } else {
            let client = Client::new(channel(), rid("caller")).requests_per_member_max(limit);
            caller.engine.connect(at.fold(client, Client::server)).unwrap();
        }
        Self { kind, caller: ready(caller, &mut workers), workers }
    }

    fn ask(&mut self, timeout: Duration) -> Result<RequestId, SendError> {
        let (mesh, channel) = (mesh(), channel());
        let to: Target<'_> =
            if self.kind == Kind::Mesh { (&mesh, &channel).into() } else { (&channel).into() };
        self.caller.engine.request(to, &[b"job"], timeout)
    }

    fn settle(&mut self) {
        settle(&mut std::iter::once(&mut self.caller).chain(&mut self.workers).collect::<Vec<_>>());
    }

    /// Returns the jobs that have arrived, each with the number of its worker.
    fn jobs(&mut self) -> Vec<(usize, ReplyToken)> {
        self.settle();
        let of_worker = |(at, worker)| tokens(worker).into_iter().map(move |token| (at, token));
        self.workers.iter_mut().enumerate().flat_map(of_worker).collect()
    }

    fn only_job(&mut self) -> (usize, ReplyToken) {
        let [job] = self.jobs().try_into().unwrap();
        job
    }

    fn finish(&mut self, (worker, token): (usize, ReplyToken)) {
        self.workers[worker].engine.reply(token, &[]).unwrap();
    }

    /// Takes the caller's events, and counts `Writable`.
    fn writables(&mut self) -> usize {
        self.settle();
        count(&self.caller.events(), |event| matches!(event, OwnedEvent::Writable { .. }))
    }

    /// Lets the caller's time pass, while all workers answer its probes.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            let _ = self.caller.pass(s(1));
            self.settle();
        }
    }
}

#[test]
fn no_short_job_waits_for_a_long_one() {
    for kind in KINDS {
        let mut pool = Pool::new(kind, 3, 1);
        pool.ask(s(60)).unwrap();
        let (busy, _long) = pool.only_job();
        for _ in 0..4 {
            assert_eq!([(); 3].map(|()| pool.ask(s(60)).err()), [None, None, Some(SendError::WouldBlock)]);
            let jobs = pool.jobs();
            assert!(
                jobs.len() == 2 && jobs[0].0 != jobs[1].0 && jobs.iter().all(|(worker, _)| *worker != busy)
            );
            assert_eq!(pool.writables(), 0);
            for job in jobs {
                pool.finish(job);
            }
            assert_eq!(pool.writables(), 1, "{kind:?}");
        }
    }
}

#[test]
fn the_limit_neither_counts_nor_refuses_messages() {
    for kind in KINDS {
        let mut pool = Pool::new(kind, 1, 2);
        let (mesh, channel) = (mesh(), channel());
        let to: Target<'_> = if kind == Kind::Mesh { (&mesh, &channel).into() } else { (&channel).into() };
        let results = [(); 4].map(|()| (pool.caller.engine.send(to, &[b"news"]), pool.ask(s(60)).is_ok()));
        assert_eq!(results, [(Ok(()), true), (Ok(()), true), (Ok(()), false), (Ok(()), false)]);
    }
}

#[test]
fn a_request_to_one_member_waits_for_its_place_and_then_gets_one_writable() {
    for kind in KINDS {
        let mut pool = Pool::new(kind, 2, 1);
        let (mesh, channel, name, member) = (mesh(), channel(), rid("s1"), peer(&pool.caller, "s1"));
        let targets = if kind == Kind::Mesh {
            [Target::MeshKeyed(&mesh, &channel, b"key"), Target::Node(&mesh, &name), (&member).into()]
        } else {
            [Target::Keyed(&channel, b"key"), Target::Server(&channel, &name), (&member).into()]
        };
        for to in targets {
            let results = [(); 3].map(|()| pool.caller.engine.request(to, &[b"job"], s(60)).err());
            assert_eq!(results, [None, Some(SendError::WouldBlock), Some(SendError::WouldBlock)]);
            let job = pool.only_job();
            pool.caller.engine.send(to, &[b"room in the queue is no place"]).unwrap();
            pool.pass(6);
            assert_eq!(pool.writables(), 0, "{to:?}");
            pool.finish(job);
            assert_eq!(pool.writables(), 1, "{to:?}");
        }
    }
}

#[test]
fn an_abandoned_request_keeps_its_place_until_its_own_late_answer() {
    for (kind, is_cancelled) in KINDS.into_iter().flat_map(|kind| [(kind, true), (kind, false)]) {
        let mut pool = Pool::new(kind, 1, 2);
        let request = pool.ask(if is_cancelled { s(60) } else { s(1) }).unwrap();
        let (_, abandoned) = pool.only_job();
        assert!(!is_cancelled || pool.caller.engine.cancel(request));
        // Neither an ACK nor the reply to another request returns the place.
        pool.pass(7);
        pool.ask(s(60)).unwrap();
        let other = pool.only_job();
        pool.finish(other);
        pool.settle();
        assert_eq!([(); 2].map(|()| pool.ask(s(60)).err()), [None, Some(SendError::WouldBlock)]);
        assert_eq!(pool.writables(), 0);
        pool.workers[0].engine.decline(abandoned, DeclineReason::Rejected).unwrap();
        assert_eq!(pool.writables(), 1);
        assert_eq!([(); 2].map(|()| pool.ask(s(60)).err()), [None, Some(SendError::WouldBlock)]);
    }
}

#[test]
fn a_place_returns_15_s_after_the_caller_gave_up_and_only_once() {
    for kind in KINDS {
        let mut pool = Pool::new(kind, 1, 1);
        pool.ask(s(2)).unwrap();
        let lost = pool.only_job();
        pool.pass(16);
        assert_eq!((pool.ask(s(60)), pool.writables()), (Err(SendError::WouldBlock), 0));
        pool.pass(1);
        assert_eq!(pool.writables(), 1);
        pool.ask(s(60)).unwrap();
        pool.finish(lost);
        pool.settle();
        assert_eq!(pool.ask(s(60)), Err(SendError::WouldBlock));
    }
}

#[test]
fn a_worker_that_has_dropped_a_job_gets_its_place_back_by_a_trial() {
    for kind in KINDS {
        let mut pool = Pool::new(kind, 1, 1);
        pool.ask(s(2)).unwrap();
        let _dropped = pool.only_job();
        pool.pass(17);
        for _ in 0..3 {
            pool.ask(s(2)).unwrap();
            let job = pool.only_job();
            pool.finish(job);
            pool.settle();
        }
    }
}

#[test]
fn a_trial_that_takes_longer_than_15_s_frees_the_places_too() {
    for kind in KINDS {
        let mut pool = Pool::new(kind, 1, 4);
        (0..4).for_each(|_| _ = pool.ask(s(2)).unwrap());
        let _dropped = pool.jobs();
        pool.pass(17);
        pool.ask(s(600)).unwrap();
        let first = pool.only_job();
        pool.pass(16);
        pool.ask(s(600)).unwrap();
        pool.finish(first);
        pool.settle();
        assert_eq!((0..4).filter(|_| pool.ask(s(600)).is_ok()).count(), 3);
    }
}

#[test]
fn a_hung_worker_gets_a_job_only_if_no_other_is_free_and_only_once_in_15_s() {
    for kind in KINDS {
        let mut pool = Pool::new(kind, 3, 1);
        pool.ask(s(2)).unwrap();
        let (hung, hanging) = pool.only_job();
        pool.pass(17);
        for _ in 0..10 {
            pool.ask(s(60)).unwrap();
            let job = pool.only_job();
            assert_ne!(job.0, hung);
            pool.finish(job);
            pool.settle();
        }
        (0..2).for_each(|_| _ = pool.ask(s(600)).unwrap());
        assert!(pool.jobs().iter().all(|job| job.0 != hung));
        for _ in 0..2 {
            pool.ask(s(60)).unwrap();
            let (worker, trial) = pool.only_job();
            assert_eq!(worker, hung);
            pool.workers[hung].engine.decline(trial, DeclineReason::CapacityExceeded).unwrap();
            pool.pass(14);
            assert_eq!((pool.ask(s(60)), pool.writables()), (Err(SendError::WouldBlock), 0));
            pool.pass(1);
            assert_eq!(pool.writables(), 1);
        }
        pool.finish((hung, hanging));
        for _ in 0..2 {
            pool.settle();
            pool.ask(s(60)).unwrap();
            let (_, token) = pool.only_job();
            pool.workers[hung].engine.decline(token, DeclineReason::CapacityExceeded).unwrap();
        }
    }
}

#[test]
fn a_server_declines_a_forgotten_request_only_if_it_has_expired() {
    for kind in KINDS {
        let mut pool = Pool::new(kind, 1, 1);
        let request = pool.ask(s(60)).unwrap();
        let (_, token) = pool.only_job();
        pool.caller.engine.cancel(request);
        assert_eq!((pool.ask(s(60)), pool.writables()), (Err(SendError::WouldBlock), 0));
        assert!(pool.workers[0].engine.forget(token));
        assert_eq!(pool.writables(), 1);

        pool.ask(s(60)).unwrap();
        let (_, token) = pool.only_job();
        assert!(pool.workers[0].engine.forget(token));
        pool.settle();
        assert_eq!(pool.caller.engine.snapshot().requests, 1);
    }
}

#[test]
fn a_request_that_is_cancelled_in_the_queue_returns_its_place_at_once() {
    for kind in KINDS {
        let mut pool = Pool::new(kind, 1, 1);
        let (member, outbox) = (peer(&pool.caller, "s0"), &mut pool.caller.engine.outbox());
        for _ in 0..3 {
            let request = outbox.request(&member, &[b"job"], s(60)).unwrap();
            assert!(outbox.cancel(request));
        }
    }
}

#[test]
fn a_member_that_comes_back_has_all_its_places() {
    for kind in KINDS {
        let mut pool = Pool::new(kind, 1, 2);
        let [abandoned, _] = [(); 2].map(|()| pool.ask(s(600)).unwrap());
        assert_eq!(pool.jobs().len(), 2);
        pool.caller.engine.cancel(abandoned);
        assert_eq!(pool.ask(s(60)), Err(SendError::WouldBlock));
        let member = peer(&pool.caller, "s0");
        assert_eq!(pool.caller.engine.request(&member, &[b"job"], s(60)), Err(SendError::WouldBlock));
        let connection = peer(&pool.workers[0], "caller").connection();
        assert!(pool.workers[0].engine.close(connection));
        let is_back = |nodes: &mut [&mut Node]| {
            for node in nodes.iter_mut() {
                let _ = node.pass(ms(10));
            }
            nodes[0].inbox.events.iter().any(|event| matches!(event, OwnedEvent::Ready { .. }))
        };
        super::run(&mut pool.caller, &mut pool.workers, "the new connection", is_back);
        assert_eq!(pool.writables(), 2);
        assert_eq!([(); 3].map(|()| pool.ask(s(60)).is_ok()), [true, true, false]);
    }
}

#[test]
fn a_node_limits_its_requests_to_itself() {
    let (mut node, mesh, channel) = (Node::new(), mesh(), channel());
    node.engine.join(plain("own").serve(channel.clone(), weight(100)).requests_per_member_max(1)).unwrap();
    let own = rid("own");
    for to in [Target::MeshChannel(&mesh, &channel), Target::Node(&mesh, &own)] {
        let request = node.engine.request(to, &[b"job"], s(60)).unwrap();
        settle(&mut [&mut node]);
        let [token] = tokens(&mut node).try_into().unwrap();
        node.engine.cancel(request);
        assert_eq!(node.engine.request(to, &[b"job"], s(60)), Err(SendError::WouldBlock));
        let is_writable = |event: &OwnedEvent| matches!(event, OwnedEvent::Writable { .. });
        settle(&mut [&mut node]);
        assert_eq!(count(&node.events(), is_writable), 0);
        node.engine.reply(token, &[]).unwrap();
        settle(&mut [&mut node]);
        assert_eq!(count(&node.events(), is_writable), 1);
    }
}

#[test]
fn a_request_that_is_too_large_is_told_so_even_without_a_place() {
    let (mut server, mut caller) = (Node::new(), Node::new());
    let at = server
        .serve(wakeful::Server::new(channel(), rid("s0"), wakeful_testkit::any()).message_bytes_max(4096));
    caller
        .engine
        .connect(Client::new(channel(), rid("caller")).server(at).requests_per_member_max(1))
        .unwrap();
    let mut caller = ready(caller, std::slice::from_mut(&mut server));
    Kind::ClientServer.ask(&mut caller, s(60));
    for to in [Target::Channel(&channel()), Target::Keyed(&channel(), b"key")] {
        assert!(matches!(caller.engine.request(to, &[&[0; 5000]], s(60)), Err(SendError::TooLarge { .. })));
    }
}

#[test]
fn a_limit_of_zero_is_refused() {
    let client = Client::new(channel(), rid("caller")).servers_later().requests_per_member_max(0);
    assert!(matches!(Node::new().engine.connect(client), Err(RegisterError::Setting(_))));
}

#[test]
fn without_a_limit_fewest_pending_avoids_the_worker_of_a_cancelled_job() {
    for kind in KINDS {
        let (mut workers, at) = kind.servers(&[100; 3]);
        let caller = ready(kind.dial(Node::new(), "caller", &at, Balancing::FewestPending), &mut workers);
        let mut pool = Pool { kind, caller, workers };
        let request = pool.ask(s(60)).unwrap();
        let (busy, _long) = pool.only_job();
        pool.caller.engine.cancel(request);
        for _ in 0..6 {
            pool.ask(s(60)).unwrap();
            let job = pool.only_job();
            assert_ne!(job.0, busy);
            pool.finish(job);
            pool.settle();
        }
    }
}

#[test]
fn the_histogram_has_the_time_of_each_request_whatever_its_end() {
    for kind in KINDS {
        let mut pool = Pool::new(kind, 1, 3);
        pool.ask(s(60)).unwrap();
        let job = pool.only_job();
        let [cancelled, _] = [s(60), s(4)].map(|timeout| pool.ask(timeout).unwrap());
        pool.caller.engine.cancel(cancelled);
        pool.pass(2);
        pool.finish(job);
        pool.settle();
        pool.pass(2);
        let mut seen = Vec::new();
        pool.caller.engine.metrics().for_each(|sample| match sample.value {
            MetricValue::Spans { buckets, count, sum, .. }
                if sample.metric.name == "wakeful_request_duration_seconds" =>
            {
                seen.push((
                    count,
                    sum,
                    buckets.iter().rev().take(3).map(|(_, count)| *count).collect::<Vec<_>>(),
                ));
            }
            _ => {}
        });
        assert_eq!(seen, [(3, s(6), vec![3, 2, 1])]);
    }
}
