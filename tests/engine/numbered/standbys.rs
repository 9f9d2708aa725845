//! A second connection to a publisher does not outrun the backlog of the first, so it can bring that after a takeover.

use wakeful::internal::{Load, Shares, Source};
use wakeful::{Endpoint, Event, OwnedEvent, Subscriber, Transport, host_fn};
use wakeful_testkit::proxy::Proxy;
use wakeful_testkit::{Node, channel, ms, pass_all, s, settle, transport};

use super::stream_ends::direct;
use super::{expect, publish, publisher, subscribe, subscriber};

const RECORDS: usize = 300;

/// A publisher, and a subscriber whose second connection is a standby.
struct Scene {
    source: Node,
    sink: Node,
    second: Proxy,
    /// The payloads that the handlers of `take` have got.
    taken: Vec<String>,
}

impl Scene {
    /// Publishes the records, each in an envelope of its own, and leaves them unread on both connections.
    fn with_backlog(settings: Subscriber) -> Self {
        transport::pin(Transport::Direct);
        let (mut source, at) = direct(publisher(true));
        let second = Proxy::to(&at);
        let mut sink = subscribe(settings, &at);
        expect(&mut source, &mut sink, &["ready"]);
        sink.engine.set_publisher_endpoints(&channel(), &[at, second.endpoint.clone()]).unwrap();
        expect(&mut source, &mut sink, &["ready"]);
        for number in 0..RECORDS {
            publish(&mut source, ["ta", "tb"][number % 2], &number.to_string());
        }
        settle(&mut [&mut source]);
        Self { source, sink, second, taken: Vec::new() }
    }

    /// Turns the subscriber as a layer does whose queue is full: each record pauses its connection. Returns the shares of that queue.
    fn take_one(&mut self) -> impl FnOnce(&mut Node) + use<> {
        let (mut shares, mut queued) = (Shares::default(), None);
        let mut host = host_fn(|event, outbox| {
            if let (Event::Published { parts, .. }, Some(from)) = (event, Source::of_published(outbox)) {
                self.taken.push(String::from_utf8(parts.get(0).unwrap().to_vec()).unwrap());
                let share = *queued.insert(shares.add(from, 1));
                assert!(shares.limit(share, Load { records: 1, bytes: 1 }));
                shares.apply(outbox);
            }
        });
        (0..8).for_each(|_| _ = self.sink.engine.turn_at(self.sink.now, &mut host));
        move |sink| {
            shares.take(queued.unwrap(), 1);
            shares.apply(&mut sink.engine.outbox());
        }
    }

    fn keep_only_the_standby(&mut self) {
        let endpoints: &[Endpoint] = std::slice::from_ref(&self.second.endpoint);
        self.sink.engine.set_publisher_endpoints(&channel(), endpoints).unwrap();
    }

    /// Lets the rest arrive, and checks that each record has come once, in order, and without a gap. Returns how many connections were lost.
    fn assert_whole(mut self) -> usize {
        settle(&mut [&mut self.source, &mut self.sink]);
        let mut lost = 0;
        for event in self.sink.events() {
            match event {
                OwnedEvent::Published { parts, .. } => {
                    self.taken.push(String::from_utf8(parts[0].clone()).unwrap());
                }
                OwnedEvent::PublisherLost { .. } => lost += 1,
                OwnedEvent::Gap { .. } => panic!("{event:?}"),
                _ => {}
            }
        }
        assert_eq!(self.taken, (0..RECORDS).map(|number| number.to_string()).collect::<Vec<_>>());
        lost
    }
}

#[test]
fn a_standby_brings_the_backlog_of_a_connection_that_a_layer_has_often_paused() {
    let mut scene = Scene::with_backlog(subscriber(true).backpressure());
    for _ in 0..20 {
        scene.take_one()(&mut scene.sink);
    }
    let _paused = scene.take_one();
    scene.keep_only_the_standby();
    assert_eq!(scene.assert_whole(), 1);
}

#[test]
fn a_standby_that_waits_through_a_long_pause_is_not_lost_and_goes_on_afterwards() {
    let mut scene = Scene::with_backlog(subscriber(true).backpressure());
    let resume = scene.take_one();
    pass_all(&mut [&mut scene.source, &mut scene.sink], s(40), ms(500));
    resume(&mut scene.sink);
    pass_all(&mut [&mut scene.source, &mut scene.sink], s(40), ms(500));
    assert_eq!(scene.assert_whole(), 0);
}

#[test]
fn a_standby_does_not_wait_in_a_drain_and_so_does_not_hold_up_its_publisher() {
    let Scene { mut source, mut sink, second: _second, .. } = Scene::with_backlog(subscriber(true));
    (0..1_000).for_each(|_| publish(&mut source, "ta", &"x".repeat(20_000)));
    sink.engine.drain(s(60)).unwrap();
    let mut handled = 0;
    while source.engine.snapshot().subscribers.iter().any(|it| it.queued > 0) {
        assert!(handled < RECORDS, "the publisher still waits");
        let mut slow = host_fn(|_, _| {
            handled += 1;
            wakeful_testkit::spend(ms(5));
        });
        let _ = (source.turn(), sink.engine.turn_at(sink.now, &mut slow));
        wakeful_testkit::arrive();
    }
}
