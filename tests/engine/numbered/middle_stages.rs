//! A subscriber drains by itself, while its host goes on publishing.

use std::collections::VecDeque;
use std::io::Write;

use wakeful::{Endpoint, OwnedEvent, Pressure, Registration, SendError, Subscriber, TopologyState, host_fn};
use wakeful_testkit::fanout::WithQueue;
use wakeful_testkit::{Node, channel, ms, pass_all, s, settle, until, zmtp};

use super::stream_ends::{connect, direct, on, publish_many};
use super::wire::{records, silent_raw_pair};
use super::{broadcast, expect, publish, publisher, story, subscribe, subscriber};

fn input() -> Registration {
    Registration::Subscriber(channel())
}

/// Turns both until the subscriber has drained. Returns the events before, and whether the drain is complete.
fn drained(source: &mut Node, sink: &mut Node) -> (Vec<String>, bool) {
    until(&mut [sink, source], "the drain", |nodes| {
        nodes[0].now += ms(10);
        nodes[1].now += ms(10);
        matches!(nodes[0].inbox.events.last(), Some(OwnedEvent::Drained { .. }))
    });
    let Some(OwnedEvent::Drained { registration, is_complete, .. }) = sink.inbox.events.pop() else {
        panic!()
    };
    assert_eq!(registration, input());
    (story(sink), is_complete)
}

/// Forwards records with `try_publish`, and pauses its input while they wait.
struct Stage {
    node: Node,
    waiting: VecDeque<Vec<u8>>,
    is_input_drained: bool,
    has_stopped: bool,
}

impl Stage {
    fn start(from: &Endpoint) -> (Self, Endpoint) {
        let (mut node, at) = direct(publisher(true).require_subscribers(1).with_queue(2, 20_000));
        node.engine.subscribe(subscriber(true).backpressure().publisher(from.clone())).unwrap();
        (Self { node, waiting: VecDeque::new(), is_input_drained: false, has_stopped: false }, at)
    }

    fn turn(&mut self) {
        let _ = self.node.pass(ms(10));
        for event in self.node.events() {
            match event {
                OwnedEvent::Published { parts, .. } => self.waiting.push_back(parts[0].clone()),
                OwnedEvent::Drained { is_complete, .. } => self.is_input_drained = is_complete,
                OwnedEvent::Stopped { .. } => self.has_stopped = true,
                _ => {}
            }
        }
        while let Some(record) = self.waiting.front() {
            match self.node.engine.try_publish(&channel(), b"t", &[record]) {
                Err(SendError::WouldBlock) => break,
                other => other.unwrap(),
            }
            self.waiting.pop_front();
        }
        let pressure = if self.waiting.is_empty() { Pressure::Running } else { Pressure::Paused };
        let _ = self.node.engine.set_registration_pressure(&input(), pressure);
        if self.waiting.is_empty() && std::mem::take(&mut self.is_input_drained) {
            self.node.engine.drain(self.node.now + s(60)).unwrap();
        }
    }
}

#[test]
fn a_middle_stage_restarts_without_loss_behind_a_slow_consumer() {
    const RECORDS: u32 = 1_500;
    let path = super::publisher_at(wakeful_testkit::any_path(), true);
    let (mut source, from) = direct(path.require_subscribers(1).with_queue(4, 20_000));
    let (mut stage, at) = Stage::start(&from);
    let mut sink = subscribe(subscriber(true).backpressure(), &at);
    let (mut sent, mut got, mut restarts, mut is_draining) = (0, Vec::new(), 0, false);
    let mut has_stream_ended = false;
    until(&mut [&mut source], "all records", |nodes| {
        nodes[0].now += ms(10);
        let record = |number: u32| number.to_be_bytes().repeat(5_000);
        while sent < RECORDS && nodes[0].engine.try_publish(&channel(), b"t", &[&record(sent)]).is_ok() {
            sent += 1;
        }
        if !is_draining && restarts < 2 && got.len() > 400 * restarts + 50 {
            stage.node.engine.drain_registration(&input(), stage.node.now + s(60)).unwrap();
            is_draining = true;
        }
        stage.turn();
        // The consumer reads the old stream to its end before it moves to the successor.
        if stage.has_stopped && std::mem::take(&mut has_stream_ended) {
            assert!(stage.node.engine.is_drain_complete());
            let at;
            (stage, at) = Stage::start(&from);
            sink.engine.set_publisher_endpoints(&channel(), &[at]).unwrap();
            (restarts, is_draining) = (restarts + 1, false);
        }
        // The consumer takes one record in each round.
        sink.now += ms(10);
        sink.engine.set_registration_pressure(&input(), Pressure::Running).unwrap();
        let mut host = host_fn(|event, outbox| {
            has_stream_ended |= matches!(event, wakeful::Event::PublisherLost { .. });
            if let wakeful::Event::Published { parts, .. } = event {
                got.push(u32::from_be_bytes(parts[0][..4].try_into().unwrap()));
                outbox.set_registration_pressure(&input(), Pressure::Paused).unwrap();
            }
        });
        let _ = sink.engine.turn_at(sink.now, &mut host);
        got.last() == Some(&(RECORDS - 1)) && restarts == 2
    });
    assert!(got.into_iter().eq(0..RECORDS));
}

#[test]
fn drained_follows_the_last_record_on_each_transport_and_kind_of_channel() {
    for (transport, is_numbered) in
        wakeful_testkit::transport::BOTH.into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let (mut publisher, mut subscriber) = (publisher(is_numbered), subscriber(is_numbered));
        if is_numbered && transport == wakeful::Transport::Libzmq {
            (publisher, subscriber) = (publisher.numbered(), subscriber.numbered());
        }
        let (mut source, mut sink) = connect(on(transport, publisher), subscriber);
        publish_many(&mut source, 300, 1);
        sink.engine.drain_registration(&input(), None).unwrap();
        assert_eq!(drained(&mut source, &mut sink), (vec!["t=x".to_owned(); 300], true));
        assert_eq!(sink.engine.snapshot().topologies[0].state, TopologyState::Stopping);
        publish(&mut source, "t", "late");
        pass_all(&mut [&mut source, &mut sink], s(20), ms(500));
        assert_eq!(story(&mut sink), [""; 0]);
    }
}

#[test]
fn a_subscriber_that_stays_paused_is_incomplete_at_its_deadline() {
    let (mut source, mut sink) = connect(direct(publisher(true)), subscriber(true).backpressure());
    sink.engine.set_registration_pressure(&input(), Pressure::Paused).unwrap();
    publish(&mut source, "t", "waits");
    let deadline = sink.now + s(2);
    sink.engine.drain_registration(&input(), deadline).unwrap();
    assert_eq!(drained(&mut source, &mut sink), (vec![], false));
    assert!(sink.now >= deadline);
}

#[test]
fn a_publisher_that_falls_silent_makes_the_drain_incomplete() {
    let (_frozen, mut sink) = connect(direct(publisher(true)), subscriber(true));
    sink.engine.drain_registration(&input(), None).unwrap();
    pass_all(&mut [&mut sink], s(14), s(1));
    assert_eq!(drained(&mut Node::new(), &mut sink), (vec!["noRecord".to_owned()], false));
}

#[test]
fn a_publisher_that_appears_after_the_drain_sends_no_record_and_does_not_count_the_subscriber() {
    for is_dialled in [false, true] {
        let (mut source, at) = direct(publisher(true).retain_latest(1 << 20).require_subscribers(1));
        publish(&mut source, "t", "retained");
        let mut sink = Node::new();
        let first = if is_dialled { at.clone() } else { "tcp://127.0.0.1:1".parse().unwrap() };
        sink.engine.subscribe(subscriber(true).publisher(first)).unwrap();
        settle(&mut [&mut sink]);
        sink.engine.drain_registration(&input(), None).unwrap();
        assert!(drained(&mut Node::new(), &mut sink).1);
        sink.engine.set_publisher_endpoints(&channel(), &[at]).unwrap();
        pass_all(&mut [&mut source, &mut sink], s(2), ms(50));
        assert_eq!(story(&mut sink), ["ready"]);
        assert_eq!(source.engine.try_publish(&channel(), b"t", &[b"1"]), Err(SendError::WouldBlock));
    }
}

#[test]
fn only_its_own_resume_ends_the_drain_and_a_gap_shows_what_was_missed() {
    let (mut source, mut sink) = connect(direct(publisher(true)), subscriber(true));
    publish(&mut source, "t", "first");
    sink.engine.drain_registration(&input(), None).unwrap();
    assert_eq!(drained(&mut source, &mut sink), (vec!["t=first".to_owned()], true));
    sink.engine.drain(None).unwrap();
    sink.engine.resume().unwrap();
    settle(&mut [&mut sink, &mut source]);
    publish(&mut source, "t", "missed");
    settle(&mut [&mut source, &mut sink]);
    sink.engine.resume_registration(&input()).unwrap();
    settle(&mut [&mut sink, &mut source]);
    publish(&mut source, "t", "again");
    expect(&mut source, &mut sink, &["t missed 1", "t=again"]);
}

#[test]
fn the_other_subscribers_of_the_host_keep_their_feeds() {
    let other = wakeful::ChannelName::new("other").unwrap();
    let (mut source, mut sink) = connect(broadcast(publisher(true)), subscriber(true));
    sink.engine
        .subscribe(Subscriber::new(other.clone()).filter(b"").publisher("tcp://127.0.0.1:1".parse().unwrap()))
        .unwrap();
    sink.engine.drain_registration(&Registration::Subscriber(other), None).unwrap();
    pass_all(&mut [&mut source, &mut sink], s(2), ms(100));
    sink.events();
    publish(&mut source, "t", "still");
    settle(&mut [&mut source, &mut sink]);
    assert_eq!(story(&mut sink), ["t=still"]);
}

#[test]
fn a_publisher_that_has_the_filters_and_has_not_answered_yet_is_closed_before_drained() {
    let (raw, mut sink) = silent_raw_pair(subscriber(true).numbered());
    sink.engine.drain_registration(&input(), None).unwrap();
    assert_eq!(drained(&mut Node::new(), &mut sink), (vec![], true));
    let _ = (&raw.0).write_all(&zmtp::record(&[b"t", &records(0, 0, &["late"])]));
    pass_all(&mut [&mut sink], s(1), ms(100));
    // The raw publisher listens no more.
    assert!(story(&mut sink).iter().all(|line| line == "Unreachable"));
}

#[test]
fn a_publisher_that_is_dialled_during_the_drain_gets_the_filters_at_the_resume() {
    for (is_numbered, is_ready) in [(true, false), (true, true), (false, false), (false, true)] {
        let ((mut source, at), mut sink) = (direct(publisher(is_numbered)), Node::new());
        sink.engine.subscribe(subscriber(is_numbered)).unwrap();
        sink.engine.drain_registration(&input(), None).unwrap();
        sink.engine.set_publisher_endpoints(&channel(), &[at]).unwrap();
        if is_ready {
            pass_all(&mut [&mut source, &mut sink], s(6), ms(100));
        }
        sink.engine.resume_registration(&input()).unwrap();
        pass_all(&mut [&mut source, &mut sink], s(12), ms(100));
        sink.events();
        publish(&mut source, "t", "again");
        expect(&mut source, &mut sink, &["t=again"]);
    }
}

#[test]
fn a_subscriber_that_has_drained_needs_no_further_turns() {
    let (mut source, mut sink) = connect(direct(publisher(true)), subscriber(true));
    sink.engine.drain_registration(&input(), None).unwrap();
    assert!(drained(&mut source, &mut sink).1);
    pass_all(&mut [&mut source, &mut sink], s(5), ms(500));
    assert!(sink.engine.next_due().is_none_or(|due| due.at >= sink.now + ms(500)));
}

#[test]
fn a_classic_publisher_that_may_have_sent_a_record_is_awaited_or_makes_the_drain_incomplete() {
    wakeful_testkit::transport::pin(wakeful::Transport::Direct);
    let (_raw, mut sink) = silent_raw_pair(subscriber(false));
    settle(&mut [&mut sink]);
    sink.engine.drain_registration(&input(), None).unwrap();
    assert_eq!(drained(&mut Node::new(), &mut sink), (vec![], false));

    let ((raw, mut sink), record) = (silent_raw_pair(subscriber(false)), zmtp::record(&[b"t", b"slow"]));
    (&raw.0).write_all(&record[..5]).unwrap();
    sink.engine.drain_registration(&input(), None).unwrap();
    pass_all(&mut [&mut sink], s(2), ms(100));
    (&raw.0).write_all(&record[5..]).unwrap();
    assert_eq!(drained(&mut Node::new(), &mut sink), (vec!["ready".into(), "t=slow".into()], true));
}
