//! A client and a server that take turns on one thread. Before each turn, libzmq gets time to deliver everything.
//! So a step does nearly the same work on any machine, and its cost can be counted.

use std::collections::VecDeque;
use std::hint::black_box;
use std::thread;
use std::time::{Duration, Instant};

use wakeful::{
    ChannelName, ConnectionId, Engine, EngineBuilder, Event, IoError, Packet, Publisher, ReplyToken,
    SessionDialler, SessionEvent, SessionId, Subscriber, Target, Transport, host_fn,
};
use wakeful_benchkit::engine::{PATIENCE, TRANSPORTS, any_port, channel, dial, listen, rid, step, transport};
use wakeful_benchkit::options::{full_or, option};
use wakeful_benchkit::session;
use wakeful_benchkit::table::{row, table, whole};

const RECORD: &[&[u8]] = &[&[7; 64]];
/// A burst fits into the smallest window.
const BURST: usize = 256;
/// How many pipelined requests stay open, and how many are made in one step.
const OPEN: usize = 1_000;
const REQUESTS: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    Burst,
    Deferred,
    /// A server sends a burst to its client.
    ToPeer,
    Single,
    Trip,
    Session,
    Pushes,
    /// Requests whose server answers each only when `OPEN` later ones have come.
    Pipelined,
    /// A feed whose records take their turn on this many topics.
    Feed(usize),
    ClassicFeed,
    Idle,
}

/// Each work with its name on the command line, and its label.
const WORKS: [(Work, &str, &str); 12] = [
    (Work::Burst, "burst", "messages in bursts"),
    (Work::Deferred, "deferred", "messages with deferred flushing"),
    (Work::ToPeer, "to-peer", "messages in bursts to a client"),
    (Work::Single, "single", "single messages"),
    (Work::Trip, "trip", "round trips"),
    (Work::Pipelined, "pipelined", "requests among 1,000 open ones"),
    (Work::Feed(1), "feed", "published records on one topic"),
    (Work::Feed(1_000), "wide-feed", "published records on 1,000 topics"),
    (Work::ClassicFeed, "classic", "published records of a classic channel"),
    (Work::Session, "session", "round trips of a session"),
    (Work::Pushes, "pushes", "pushes to a session"),
    (Work::Idle, "idle", "idle turns"),
];

struct Pair {
    client: Engine,
    server: Engine,
    channel: ChannelName,
    /// The client, as the server knows it.
    peer: Option<ConnectionId>,
    /// The session of the client, and that of the server.
    sessions: [Option<SessionId>; 2],
    /// The requests that the server has not answered, the oldest first.
    open: VecDeque<ReplyToken>,
    /// The topics of a feed, in the order of their next records.
    topics: VecDeque<[u8; 8]>,
    /// The time that libzmq gets.
    settle: Option<Duration>,
}

impl Pair {
    fn new(work: Work, transport: Transport) -> Self {
        // Under valgrind the default time caps would end shares early.
        let builder = EngineBuilder::new()
            .share_time_max(Duration::from_millis(10))
            .receiving_time_max(Duration::from_millis(100));
        let is_deferred =
            matches!(work, Work::Deferred | Work::Pipelined | Work::Feed(_) | Work::ClassicFeed);
        let builder = builder.transport(transport).deferred_flush(is_deferred).seed(1);
        let [mut client, mut server] = [builder.clone(), builder].map(|builder| builder.build().unwrap());
        let mut topics = VecDeque::new();
        match work {
            Work::Session | Work::Pushes => {
                let endpoint = session::listen(&mut server, "tcp").parse().unwrap();
                client.dial_session(SessionDialler::new(channel(), endpoint)).unwrap();
            }
            Work::Feed(_) | Work::ClassicFeed => {
                let (publisher, subscriber) =
                    (Publisher::new(channel(), any_port()), Subscriber::new(channel()).filter(b"topic"));
                let (publisher, subscriber, count) = match work {
                    Work::Feed(count) => (publisher, subscriber, count),
                    _ => (publisher.classic(), subscriber, 1),
                };
                let bound = server.bind_publisher(publisher).unwrap();
                client.subscribe(subscriber.publisher((&bound).try_into().unwrap())).unwrap();
                let name = |number| <[u8; 8]>::try_from(format!("topic{number:03}").as_bytes()).unwrap();
                topics.extend((0..count).map(name));
            }
            _ => dial(&mut client, "client", &listen(&mut server)),
        }
        let (begin, mut ready, mut sessions, mut client_id) = (Instant::now(), 0, [None; 2], None);
        while ready < 2 {
            // A classic publisher would otherwise be ready only with its next regular beacon.
            if work == Work::ClassicFeed {
                server.send_beacon(&channel()).unwrap();
            }
            for (engine, own) in [&mut client, &mut server].into_iter().zip(&mut sessions) {
                step(engine, Duration::from_millis(1), |event, _| match event {
                    Event::Ready { peer } => {
                        ready += 1;
                        client_id = client_id.or((*peer.rid() == rid("client")).then(|| peer.connection()));
                    }
                    // The publisher has all filters by then.
                    Event::PublisherReady { .. } => ready = 2,
                    Event::Session(SessionEvent::Opened { session, .. }) => {
                        (ready, *own) = (ready + 1, Some(session.id()));
                    }
                    _ => {}
                });
            }
            assert!(begin.elapsed() < PATIENCE, "the pair is not ready in time");
        }
        let settle = (transport == Transport::Libzmq)
            .then(|| Duration::from_micros(option("--settle-micros").unwrap_or(200)));
        let open = VecDeque::with_capacity(OPEN + 1);
        Self { client, server, channel: channel(), peer: client_id, sessions, open, topics, settle }
    }

    /// Does one step of this work. Returns how many records, round trips or turns that was.
    fn step(&mut self, work: Work) -> usize {
        let Self { client, server, channel, peer, sessions: [dialled, accepted], open, topics, settle } =
            self;
        let packet = || Packet::new("echo", RECORD[0]);
        let (there, back) = match work {
            Work::Burst => (burst(client, Target::Channel(channel)), 0),
            Work::ToPeer => (0, burst(server, Target::Peer(peer.unwrap()))),
            Work::Deferred => {
                (0..BURST).for_each(|_| client.send(&*channel, RECORD).unwrap());
                client.flush();
                (BURST, 0)
            }
            Work::Single => client.send(&*channel, RECORD).map(|()| (1, 0)).unwrap(),
            Work::Trip => client.request(&*channel, RECORD, PATIENCE).map(|_| (1, 1)).unwrap(),
            Work::Session => {
                client.session_request(dialled.unwrap(), packet(), PATIENCE).map(|_| (1, 1)).unwrap()
            }
            Work::Pushes => {
                server.push(accepted.unwrap(), packet()).unwrap();
                server.push_many(*accepted, packet()).unwrap();
                (0, 2)
            }
            Work::Pipelined => {
                (0..REQUESTS).for_each(|_| _ = client.request(&*channel, RECORD, PATIENCE).unwrap());
                client.flush();
                let replies = answer_late(server, client, *settle, open);
                receive(client, server, *settle, replies);
                return REQUESTS;
            }
            Work::Feed(_) | Work::ClassicFeed => {
                publish(server, channel, topics);
                receive(client, server, *settle, BURST);
                turn(server, &mut 0).unwrap();
                return BURST;
            }
            Work::Idle => return turn(server, &mut 0).map(|()| 1).unwrap(),
        };
        receive(server, client, *settle, there);
        receive(client, server, *settle, back);
        there.max(back)
    }
}

#[inline(never)]
fn burst(sender: &mut Engine, to: Target<'_>) -> usize {
    let mut outbox = sender.outbox();
    (0..BURST).for_each(|_| outbox.send(to, &[black_box(RECORD[0])]).unwrap());
    BURST
}

#[inline(never)]
fn publish(publisher: &mut Engine, channel: &ChannelName, topics: &mut VecDeque<[u8; 8]>) {
    let mut outbox = publisher.outbox();
    for topic in topics.iter().cycle().take(BURST) {
        outbox.publish(channel, topic, &[black_box(RECORD[0])]).unwrap();
    }
    topics.rotate_left(BURST % topics.len());
    outbox.flush();
}

/// Takes the requests of one step, and answers the oldest open ones beyond `OPEN`. Returns how many it has answered.
fn answer_late(
    server: &mut Engine,
    client: &mut Engine,
    settle: Option<Duration>,
    open: &mut VecDeque<ReplyToken>,
) -> usize {
    settle.into_iter().for_each(thread::sleep);
    let (mut requests, mut replies) = (0, 0);
    while requests < REQUESTS {
        let before = requests;
        step(server, PATIENCE, |event, outbox| {
            let Event::Request { token, .. } = event else { return };
            requests += 1;
            open.push_back(token.claim());
            if open.len() > OPEN {
                outbox.reply(open.pop_front().unwrap(), RECORD).unwrap();
                replies += 1;
            }
        });
        if requests == before {
            turn(client, &mut 0).unwrap();
        }
    }
    replies
}

/// Runs the README's loop until `count` records are handled. Without any, it runs one turn.
fn receive(engine: &mut Engine, sender: &mut Engine, settle: Option<Duration>, mut count: usize) {
    settle.into_iter().for_each(thread::sleep);
    loop {
        if count > 0 {
            engine.wait(None).unwrap();
        }
        let before = count;
        turn(engine, &mut count).unwrap();
        if count == 0 {
            return;
        }
        if count == before {
            take_late_grant(sender);
        }
    }
}

/// On a busy machine, a grant can reach the sender after its turn.
#[cold]
#[inline(never)]
fn take_late_grant(sender: &mut Engine) {
    turn(sender, &mut 0).unwrap();
}

/// Runs a turn that answers requests, and counts the records down.
fn turn(engine: &mut Engine, count: &mut usize) -> Result<(), IoError> {
    let mut host = host_fn(|event, outbox| match event {
        Event::Message { .. }
        | Event::Published { .. }
        | Event::Completed { .. }
        | Event::Session(SessionEvent::Message { .. } | SessionEvent::Completed { .. }) => *count -= 1,
        Event::Request { token, .. } => {
            outbox.reply(token, RECORD).unwrap();
            *count -= 1;
        }
        Event::Session(SessionEvent::Request { packet, token, .. }) => {
            outbox.session_reply(token, packet).unwrap();
            *count -= 1;
        }
        Event::Lost { .. } | Event::PublisherLost { .. } | Event::Session(SessionEvent::Closed { .. }) => {
            panic!("the connection has ended")
        }
        _ => {}
    });
    engine.turn(&mut host).polled()
}

/// Runs the steps that `.ci/budgets` counts, and prints the number of records, round trips or turns.
pub fn run(name: &str, steps: usize) {
    let work = WORKS.iter().find(|it| it.1 == name).unwrap_or_else(|| panic!("no such work: {name}")).0;
    let mut pair =
        Pair::new(work, option::<String>("--transport").as_deref().map_or(Transport::Direct, transport));
    println!("{}", (0..steps).map(|_| pair.step(work)).sum::<usize>());
    // The work of closing depends on timing.
    std::mem::forget(pair);
}

pub fn print_allocations() {
    let head = ["64 B, both ends together", "how many", "allocations, direct", "allocations, libzmq"];
    table("allocations", &head, || {
        for (work, _, label) in WORKS {
            let (mut count, steps) = (0, full_or(500, 5));
            let [direct, libzmq] = TRANSPORTS.map(|(_, transport)| {
                let mut pair = Pair::new(work, transport);
                let mut run = || count = (0..steps).map(|_| pair.step(work)).sum::<usize>();
                run();
                allocation_counter::measure(run).count_total
            });
            row(label, [whole(count), whole(direct), whole(libzmq)]);
        }
    });
}
