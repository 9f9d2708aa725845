//! Both ends have `keep_latest` and a strict budget, as on a robot.

use std::time::Duration;

use wakeful::{BindEndpoint, EngineBuilder, Event, Publisher, Subscriber, host_fn};
use wakeful_testkit::{Node, any, any_path, arrive, channel, clock, ms, settle, spend, until};

use super::sharing;

struct Feed {
    source: Node,
    sink: Node,
    /// The number of the newest sample.
    newest: u32,
}

impl Feed {
    fn new(ring_bytes: u32) -> Self {
        Self::of(sharing().shared_memory_bytes_max(1 << 30).ring_bytes(ring_bytes))
    }

    fn of(builder: EngineBuilder) -> Self {
        Self::at(builder, any_path())
    }

    fn at(builder: EngineBuilder, endpoint: BindEndpoint) -> Self {
        let builder = builder.strict_budget(true);
        let [mut source, mut sink] = [(); 2].map(|()| Node::at_present(builder.clone().build().unwrap()));
        let at = source.engine.bind_publisher(Publisher::new(channel(), endpoint).keep_latest()).unwrap();
        let subscriber = Subscriber::new(channel()).keep_latest().filter(b"");
        sink.engine.subscribe(subscriber.publisher((&at).try_into().unwrap())).unwrap();
        until(&mut [&mut source, &mut sink], "the publisher", |nodes| {
            spend(ms(5));
            nodes[0].now = clock::now();
            !nodes[1].events().is_empty()
        });
        settle(&mut [&mut source, &mut sink]);
        Self { source, sink, newest: 0 }
    }

    /// Publishes samples, each with one record for each topic.
    fn publish(&mut self, samples: u32, topics: u8, payload: &[u8]) {
        for _ in 0..samples {
            self.newest += 1;
            let mut outbox = self.source.engine.outbox();
            for topic in 0..topics {
                outbox.publish(&channel(), &[topic], &[&self.newest.to_be_bytes(), payload]).unwrap();
            }
            drop(outbox);
            self.source.engine.turn_for(ms(30), &mut self.source.inbox).polled().unwrap();
        }
    }

    /// Runs one cycle of the subscriber. Returns by how many samples each delivered record was behind.
    fn cycle(&mut self, budget: Duration) -> Vec<u32> {
        let mut lags = Vec::new();
        let mut host = host_fn(|event, _| {
            if let Event::Published { parts, .. } = event {
                lags.push(self.newest - u32::from_be_bytes(parts[0].try_into().unwrap()));
            }
        });
        for _ in 0..2 {
            self.sink.engine.turn_for(budget, &mut host).polled().unwrap();
        }
        lags
    }

    /// Lets 10 ms pass with this many poses on each of ten topics, and runs a cycle of the controller.
    fn control_cycle(&mut self, poses: u32) -> Vec<u32> {
        self.publish(poses, 10, &[0; 60]);
        spend(ms(10));
        self.cycle(Duration::from_micros(400))
    }
}

#[test]
fn a_control_loop_that_has_missed_five_seconds_gets_only_fresh_poses() {
    for ring_bytes in [Some(4 << 20), Some(64 << 20), None] {
        let mut feed = ring_bytes.map_or_else(|| Feed::of(sharing().shared_memory_bytes_max(0)), Feed::new);
        for absence in 0..2 {
            feed.publish(5_000, 10, &[0; 60]);
            spend(ms(5_000));
            let lags: Vec<_> = (0..250).flat_map(|_| feed.control_cycle(10)).collect();
            assert!(lags.len() >= 100, "{} poses after absence {absence}", lags.len());
            assert!(lags.iter().max() <= Some(&20), "{:?} ms old after absence {absence}", lags.iter().max());
        }
    }
}

#[test]
fn a_turn_that_spends_its_budget_on_the_event_of_the_stall_still_notes_the_absence() {
    let mut feed = Feed::new(4 << 20);
    feed.publish(5_000, 10, &[0; 60]);
    spend(ms(5_000));
    let mut events = 0;
    let mut slow_host = host_fn(|event, _| {
        assert!(matches!(event, Event::Stalled { .. }), "{event:?}");
        events += 1;
        spend(ms(1));
    });
    feed.sink.engine.turn_for(Duration::from_micros(400), &mut slow_host).polled().unwrap();
    assert_eq!(events, 1);
    let lags: Vec<_> = (0..250).flat_map(|_| feed.control_cycle(10)).collect();
    assert!(lags.len() >= 100 && lags.iter().max() <= Some(&20), "{:?} ms old", lags.iter().max());
}

#[test]
fn a_control_loop_that_cannot_keep_up_still_gets_poses_every_few_cycles() {
    let mut feed = Feed::new(64 << 20);
    let cycles: Vec<_> = (0..60).map(|_| feed.control_cycle(100)).collect();
    assert!(cycles.concat().last() > Some(&1_000), "the subscriber has kept up");
    assert!(cycles.windows(4).all(|four| !four.concat().is_empty()), "{cycles:?}");
    feed.publish(5_000, 10, &[0; 60]);
    spend(ms(500));
    let cycles: Vec<_> = (0..30).map(|_| feed.control_cycle(100)).collect();
    assert!(cycles.windows(12).all(|some| !some.concat().is_empty()), "{cycles:?}");
}

/// Plays two stalls with one cycle between them, and then this many cycles. Each stall has a number of samples and a
/// length. Only the poses that were read in that one cycle may be old.
#[track_caller]
fn assert_fresh_after(first: (u32, Duration), second: (u32, Duration), cycles: u32) {
    let mut feed = Feed::new(64 << 20);
    feed.publish(first.0, 10, &[0; 60]);
    spend(first.1);
    assert_eq!(feed.control_cycle(10), [0; 0]);
    feed.publish(second.0, 10, &[0; 60]);
    spend(second.1);
    let (old, fresh): (Vec<_>, Vec<_>) =
        (0..cycles).flat_map(|_| feed.control_cycle(10)).partition(|lag| *lag > 20);
    assert!(old.len() <= 10 && fresh.len() >= 100, "{} old and {} fresh poses", old.len(), fresh.len());
}

#[test]
fn a_stall_in_the_middle_of_reading_leaves_at_most_one_old_pose_of_each_topic() {
    assert_fresh_after((150, ms(150)), (2_000, ms(2_000)), 120);
}

#[test]
fn a_second_stall_that_is_almost_as_long_as_the_first_gets_its_own_time_to_catch_up() {
    assert_fresh_after((500, ms(1_000)), (500, ms(950)), 60);
}

#[test]
fn a_short_stall_does_not_take_away_the_time_that_a_long_one_has_left() {
    assert_fresh_after((1_000, ms(1_000)), (150, ms(150)), 70);
}

#[test]
fn a_host_that_is_away_between_all_its_cycles_gets_no_old_pose_while_its_backlog_shrinks() {
    let mut feed = Feed::new(64 << 20);
    feed.publish(1_000, 10, &[0; 60]);
    spend(ms(2_000));
    let mut lags = Vec::new();
    for _ in 0..10 {
        lags.extend(feed.cycle(ms(2)));
        feed.publish(12, 10, &[0; 60]);
        spend(ms(120));
    }
    assert!(lags.len() >= 10 && lags.iter().all(|lag| *lag == 0), "{lags:?}");
}

/// TCP hides the size of a backlog, so only the short wait after a stall keeps old poses from the host.
#[test]
fn over_tcp_a_stall_lets_the_subscriber_read_for_some_cycles_before_it_delivers() {
    let mut feed = Feed::at(sharing(), any());
    feed.publish(60, 10, &[0; 60]);
    spend(ms(500));
    let cycles = [(); 8].map(|()| {
        feed.publish(1, 10, &[0; 60]);
        arrive();
        spend(ms(10));
        feed.cycle(Duration::from_micros(150))
    });
    assert!(cycles[..3].concat().is_empty(), "{cycles:?}");
    assert!(cycles.concat().len() >= 10 && cycles.concat().iter().max() <= Some(&20), "{cycles:?}");
}

#[test]
fn without_a_stall_no_record_waits_for_the_end_of_a_later_burst() {
    let mut feed = Feed::new(64 << 20);
    feed.control_cycle(1);
    feed.publish(1_000, 10, &[0; 60]);
    assert_eq!((0..3).flat_map(|_| feed.control_cycle(0)).count(), 10);
}

#[test]
fn a_host_that_is_away_between_all_its_cycles_gets_poses_although_a_backlog_lasts() {
    let mut feed = Feed::new(64 << 20);
    let mut next_cycle = clock::now();
    feed.cycle(Duration::from_micros(400));
    feed.publish(1_000, 10, &[0; 60]);
    let cycles = [(); 8].map(|()| {
        next_cycle += ms(200);
        spend(next_cycle - clock::now());
        feed.cycle(Duration::from_micros(400)).len()
    });
    assert_eq!(cycles[1..], [10; 7]);
}

#[test]
fn a_drain_that_is_too_short_for_the_backlog_delivers_what_was_read() {
    let mut feed = Feed::new(64 << 20);
    feed.publish(3_000, 10, &[0; 60]);
    spend(ms(3_000));
    feed.sink.engine.drain(clock::now() + ms(300)).unwrap();
    assert!((0..25).flat_map(|_| feed.control_cycle(0)).count() >= 10);
}

#[test]
fn the_advised_ring_gives_a_reader_the_newest_frame_without_a_turn_of_the_camera() {
    for (ring_bytes, frame_bytes, every) in [(64 << 20, 1920 * 1080 * 3, 1), (32 << 20, 1280 * 720 * 3, 3)] {
        let mut feed = Feed::new(ring_bytes);
        let frame = vec![7; frame_bytes];
        for _ in 0..12 {
            feed.publish(every, 1, &frame);
            spend(ms(34) * every);
            assert_eq!(feed.cycle(ms(10)), [0]);
        }
    }
}
