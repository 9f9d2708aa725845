//! A send, or a query of the event flags, consumes the edge, and the socket
//! hangs.
//!
//! These tests run seeded random interleavings of everything that a host can do. Each host has only the one
//! descriptor of its engine. Virtual time stands still, so no time-out and no timer can help a record.

use std::collections::VecDeque;
use std::time::Duration;

use wakeful::{ChannelName, Completion, Event, Host, Outbox, ReplyError, ReplyToken, RequestId, SendError};
use wakeful_testkit::Config;
use wakeful_testkit::*;

use super::follower::{Follower, Trigger, follow_until, rest};

const STEPS: usize = 4_000;
const CLIENTS: usize = 3;

/// A host that counts what it gets, and remembers which requests are open.
#[derive(Default)]
struct Books {
    ready: usize,
    messages: usize,
    requests: usize,
    open: VecDeque<ReplyToken>,
    pending: Vec<RequestId>,
    /// The handler sends a reply at every third request. It does so when the count of requests, modulo 3,
    /// equals this number.
    prompt: usize,
}

impl Host for Books {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Ready { .. } => self.ready += 1,
            Event::Message { .. } => self.messages += 1,
            Event::Request { token, parts, .. } => {
                self.requests += 1;
                self.open.push_back(token.claim());
                if self.requests % 3 == self.prompt {
                    self.answer(outbox, parts.get(0).unwrap_or_default());
                }
            }
            Event::Completed { request, outcome } => {
                assert!(matches!(outcome, Completion::Reply(_)), "{outcome:?}");
                let at = self.pending.iter().position(|pending| *pending == request).unwrap();
                self.pending.swap_remove(at);
            }
            Event::Lost { peer, reason } => panic!("lost {peer:?}: {reason:?}"),
            _ => {}
        }
    }
}

impl Books {
    /// Answers the oldest open request. The request stays open if the queue is full.
    fn answer(&mut self, outbox: &mut Outbox<'_>, part: &[u8]) {
        let Some(token) = self.open.pop_front() else { return };
        match outbox.reply(token, &[part]) {
            Ok(()) => {}
            Err(ReplyError { error: SendError::WouldBlock, token }) => self.open.push_front(token),
            Err(error) => panic!("{error}"),
        }
    }
}

/// The records that were sent and must arrive.
#[derive(Default)]
struct Sent {
    messages: usize,
    requests: usize,
}

fn step(dice: &mut Dice, nodes: &mut [Follower<Books>], sent: &mut Sent, channel: &ChannelName) {
    let node = dice.index(1 + CLIENTS);
    let burst = 1 + dice.index(8);
    let Follower { engine, host, .. } = &mut nodes[node];
    match dice.index(10) {
        0..=2 if node > 0 => {
            for _ in 0..burst {
                match engine.outbox().send(channel, &[b"message"]) {
                    Ok(()) => sent.messages += 1,
                    Err(error) => assert_eq!(error, SendError::WouldBlock),
                }
            }
        }
        3 | 4 if node > 0 => {
            // Several calls on the same outbox are another way to strand a record.
            let mut outbox = engine.outbox();
            for _ in 0..burst {
                match outbox.request(channel, &[b"request"], s(3600)) {
                    Ok(request) => {
                        host.pending.push(request);
                        sent.requests += 1;
                    }
                    Err(error) => assert_eq!(error, SendError::WouldBlock),
                }
            }
        }
        0..=4 => (0..burst).for_each(|_| host.answer(&mut engine.outbox(), b"late reply")),
        5 => drop(engine.outbox()),
        6 => {
            nodes[node].look();
        }
        7 => {
            let _ = nodes[node].turn();
        }
        8 => {
            engine.wait(Some(ms(0))).unwrap();
            // A host that has called `Engine::wait` always turns afterwards, whatever ended the wait.
            let _ = nodes[node].turn();
        }
        _ => {
            nodes[node].follow(ms(0));
        }
    }
}

fn strands_nothing(trigger: Trigger, queue_frames_max: u16, seed: u64) {
    let config = Config { queue_frames_max, seed: Some(seed), ..Config::default() };
    let mut nodes: Vec<_> = (0..=CLIENTS)
        .map(|number| {
            Follower::new(config.clone(), trigger, Books { prompt: number % 3, ..Books::default() })
        })
        .collect();
    let servers = [nodes[0].serve("server")];
    for (number, node) in nodes.iter_mut().enumerate().skip(1) {
        node.connect(&format!("client-{number}"), &servers);
    }
    follow_until(&mut nodes, "all ready", |nodes| {
        nodes.iter().map(|node| node.host.ready).sum::<usize>() == 2 * CLIENTS
    });
    rest(&mut nodes);

    let (mut dice, mut sent, channel) = (Dice(seed), Sent::default(), channel());
    for number in 0..STEPS {
        step(&mut dice, &mut nodes, &mut sent, &channel);
        if dice.index(25) > 0 {
            continue;
        }
        // The hosts now send no new message or request until every record has arrived.
        let what = format!("step {number} of seed {seed}, {trigger:?}");
        follow_until(&mut nodes, &what, |nodes| {
            let Books { messages, requests, .. } = nodes[0].host;
            (messages, requests) == (sent.messages, sent.requests)
        });
        follow_until(&mut nodes, &what, |nodes| {
            while !nodes[0].host.open.is_empty() {
                let (open, Follower { engine, host, .. }) = (nodes[0].host.open.len(), &mut nodes[0]);
                host.answer(&mut engine.outbox(), b"last reply");
                if host.open.len() == open {
                    // The client's queue is full. The client must empty it, and may turn only when the
                    // contract demands it.
                    return false;
                }
            }
            nodes.iter().all(|node| node.host.pending.is_empty())
        });
    }
    assert!(
        sent.messages > STEPS / 20 && sent.requests > STEPS / 20,
        "the dice must pick sends and requests often enough"
    );
}

/// Reported in zeromq/libzmq#3641, pyzmq#199, oxen-io/oxen-mq#88.
#[test]
#[ignore = "computes long"]
fn no_interleaving_strands_a_record_on_an_edge_triggered_file_descriptor() {
    strands_nothing(Trigger::Edge, 1_000, 0x5EED_0001);
}

/// Reported in zeromq/libzmq#3641, pyzmq#199, oxen-io/oxen-mq#88.
#[test]
fn no_interleaving_strands_a_record_on_a_level_triggered_file_descriptor() {
    strands_nothing(Trigger::Level, 1_000, 0x5EED_0002);
}

/// Reported in zeromq/libzmq#3641, pyzmq#199, oxen-io/oxen-mq#88.
#[test]
#[ignore = "computes long"]
fn no_interleaving_strands_a_record_when_every_queue_is_nearly_full() {
    strands_nothing(Trigger::Edge, 2, 0x5EED_0003);
    strands_nothing(Trigger::Level, 3, 0x5EED_0004);
}

/// A host with two lanes and a slow handler. While the handler runs for one lane, input arrives on the other.
/// The handler then sends on that other lane.
#[derive(Default)]
struct Busy {
    books: Books,
    thanks: usize,
}

impl Host for Busy {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        let is_reply = matches!(event, Event::Completed { .. });
        self.books.on_event(event, outbox);
        if is_reply {
            spend(Duration::from_micros(300));
            for _ in 0..2 {
                outbox.send(&channel(), &[b"thanks"]).unwrap();
                self.thanks += 1;
            }
        }
    }
}

/// Reported in zeromq/libzmq#3641, pyzmq#199, oxen-io/oxen-mq#88.
#[test]
#[ignore = "computes long"]
fn a_send_on_a_lane_does_not_strand_input_that_arrived_during_a_handler() {
    let mut nodes: Vec<_> =
        (0..3).map(|_| Follower::new(Config::default(), Trigger::Edge, Busy::default())).collect();
    let servers = [nodes[0].serve("server-0"), nodes[1].serve("server-1")];
    nodes[2].connect("client", &servers);
    follow_until(&mut nodes, "all ready", |nodes| {
        nodes.iter().map(|node| node.host.books.ready).sum::<usize>() == 4
    });
    rest(&mut nodes);
    for round in 0..300 {
        for _ in 0..2 {
            let Follower { engine, host, .. } = &mut nodes[2];
            host.books.pending.push(engine.outbox().request(&channel(), &[b"?"], s(3600)).unwrap());
        }
        follow_until(&mut nodes, &format!("round {round}"), |nodes| {
            for server in &mut nodes[..2] {
                // The servers answer at different times, and later than libzmq expects.
                let Follower { engine, host: Busy { books, .. }, .. } = server;
                books.answer(&mut engine.outbox(), b"!");
            }
            let came: usize = nodes[..2].iter().map(|node| node.host.books.messages).sum();
            nodes[2].host.books.pending.is_empty() && came == nodes[2].host.thanks
        });
    }
}
