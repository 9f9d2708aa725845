//! The host of a subscriber sleeps for minutes. On waking it loses only the publishers that are really gone
//! (contract §2, §4).

use std::time::Duration;

use wakeful::{LostReason, OwnedEvent, Silence};
use wakeful_testkit::fanout::{RawPublisher, Stage};
use wakeful_testkit::{arrive, ms, s};

const SLEEP: Duration = Duration::from_secs(600);
const FLOODS: usize = 0;
const BEATS: usize = 1;
const SILENT: usize = 2;
const DIED: usize = 3;
const FLOODED_AND_DIED: usize = 4;

/// Creates five publishers and lets ten minutes pass without a turn. Meanwhile two publishers fill their
/// queues. Then one of these two dies, and so does a third one.
fn after_ten_minutes() -> Stage {
    let mut stage = Stage::ready(5, &[b""]);
    for number in 0..20_000_u32 {
        for publisher in [FLOODS, FLOODED_AND_DIED] {
            stage.raws[publisher].send(&[&number.to_be_bytes()]);
        }
        if number % 200 == 0 {
            stage.raws[BEATS].beacon();
        }
    }
    arrive();
    for publisher in [DIED, FLOODED_AND_DIED] {
        // Keep the endpoint, so that the stage still finds the dead publisher's events.
        let endpoint = stage.raws[publisher].endpoint.clone();
        let mut stranger = RawPublisher::new();
        stranger.endpoint = endpoint;
        drop(std::mem::replace(&mut stage.raws[publisher], stranger));
    }
    stage.node.now += SLEEP;
    stage
}

fn records(stage: &Stage, publisher: usize) -> usize {
    stage.published().iter().filter(|(from, _)| *from == publisher).count()
}

/// The dead publishers are lost at once, for the reason `Transport`, after the records in their queues were
/// delivered. The live publishers stay. The silent one is lost only after its full 15 s of watched time.
#[test]
fn after_ten_minutes_without_a_turn_only_the_dead_are_lost() {
    let mut stage = after_ten_minutes();
    stage.until("both dead publishers are lost", |stage| stage.lost().len() == 2);
    let mut lost = stage.lost();
    lost.sort_by_key(|(_, publisher, _)| *publisher);
    assert_eq!(
        lost,
        [(SLEEP, DIED, LostReason::Transport), (SLEEP, FLOODED_AND_DIED, LostReason::Transport)]
    );
    assert!(records(&stage, FLOODED_AND_DIED) >= 1_000, "the dead publisher's queue was delivered");
    stage.until("the engine reads the live flooder's queue", |stage| records(stage, FLOODS) >= 1_000);
    let last_word = stage.diary.iter().rposition(|(_, event)| matches!(event, OwnedEvent::PublisherLost { publisher, .. } if *publisher.endpoint() == stage.raws[FLOODED_AND_DIED].endpoint));
    let last_record = stage.diary.iter().rposition(|(_, event)| matches!(event, OwnedEvent::Published { publisher, .. } if *publisher.endpoint() == stage.raws[FLOODED_AND_DIED].endpoint));
    assert!(last_record < last_word, "no record is delivered after the loss");

    stage.beats = vec![true, true, false, false, false];
    stage.follow(SLEEP + s(60));
    // A turn adds 1 s of watched time at most. So 1 s of the ten minutes counts, and 14 s are left.
    let silence = LostReason::Silence(Silence::NoRecord);
    assert_eq!(stage.lost()[2..], [(SLEEP + s(14), SILENT, silence)]);
    assert!(stage.is_ready(FLOODS) && stage.is_ready(BEATS));
    assert_eq!(stage.snapshot().stalls, 1);
}

/// A host that wakes only rarely, and only for a moment, watches little of the time.
#[test]
fn a_host_that_sleeps_most_of_the_time_loses_no_publisher_before_15_s_watched() {
    let mut stage = Stage::ready(1, &[]);
    // After a sleep of 30 s, a turn adds 1 s of watched time.
    for _ in 0..14 {
        stage.node.now += s(30);
        stage.turn();
        stage.node.now += ms(50);
        stage.turn();
    }
    assert_eq!(stage.lost(), []);
    stage.follow(stage.elapsed() + s(1));
    assert_eq!(stage.lost().len(), 1);
}
