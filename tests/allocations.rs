//! In steady state the engine allocates nothing: not for a record that it receives or sends, not for a probe
//! or an ACK, and not in an idle turn.
//!
//! These tests count the allocations of Rust code on the test's thread. They do not count what libzmq
//! allocates for its own messages.
#![allow(clippy::disallowed_methods, reason = "a test on real sockets bounds its waits in real time")]

#[path = "engine/heap.rs"]
mod heap;

use std::cell::RefCell;
use std::io::Write;
use std::time::{Duration, Instant};
use wakeful::Pressure;

use wakeful::{
    ChannelName, Client, Endpoint, Engine, Event, Host, Outbox, Publisher, ReplyToken, Server, Snapshot,
    Subscriber, Target, Transport,
};
use wakeful_testkit::mesh::named;
use wakeful_testkit::{
    CHANNEL, Config, Node, any, channel, clock, ms, raw, require, rid, s, transport, until, until_met,
    wait_until, zmtp,
};

const PARTS: [&[u8]; 6] = [b"one", b"two", b"three", b"four", b"five", b"six"];

/// A host that counts events and answers requests. It keeps no data.
#[derive(Default)]
struct Counting {
    ready: usize,
    messages: usize,
    requests: usize,
    completed: usize,
    pieces: usize,
    stream: Option<ReplyToken>,
    published: usize,
    missed: u64,
    parts: usize,
}

impl Host for Counting {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Ready { .. } => self.ready += 1,
            Event::Message { parts, .. } => {
                self.messages += 1;
                self.parts += parts.len();
            }
            Event::Request { token, .. } if token.status().is_streamed => self.stream = Some(token.claim()),
            Event::Piece { .. } => self.pieces += 1,
            Event::Request { token, .. } => {
                self.requests += 1;
                outbox.reply(token, &PARTS[..2]).unwrap();
            }
            Event::Completed { .. } => self.completed += 1,
            Event::Published { .. } => self.published += 1,
            Event::Gap { missed, .. } => self.missed += missed,
            Event::Lost { .. } => panic!("{event:?}"),
            _ => {}
        }
    }
}

/// A server and its clients. All are ready, and all have the same virtual time.
struct Nodes {
    channel: ChannelName,
    all: Vec<(Engine, Counting)>,
    now: Instant,
    /// The time that passes with each turn.
    step: Duration,
}

impl Nodes {
    fn new(clients: usize) -> Self {
        Self::with(clients, |client| client)
    }

    /// Gives each client the settings that `settings` adds.
    fn with(clients: usize, settings: fn(Client) -> Client) -> Self {
        let mut all: Vec<_> =
            (0..=clients).map(|_| (transport::engine(Config::default()), Counting::default())).collect();
        let at = if transport::has_rings() { wakeful_testkit::any_path() } else { any() };
        let server = Server::new(channel(), rid("server"), at);
        let endpoint = Endpoint::try_from(&all[0].0.serve(server).unwrap()).unwrap();
        for (number, (engine, _)) in all.iter_mut().enumerate().skip(1) {
            let client = Client::new(channel(), rid(&format!("client-{number}"))).server(endpoint.clone());
            engine.connect(settings(client)).unwrap();
        }
        let mut nodes = Self { channel: channel(), all, now: clock::now(), step: Duration::ZERO };
        nodes.until(|nodes| nodes.iter().map(|(_, host)| host.ready).sum::<usize>() == 2 * clients);
        nodes
    }

    fn turn(&mut self) {
        self.now += self.step;
        for (engine, host) in &mut self.all {
            let _ = engine.turn_at(self.now, host);
        }
    }

    /// Turns all engines until `done`.
    fn until(&mut self, done: impl Fn(&[(Engine, Counting)]) -> bool) {
        wait_until("done", || (self.turn(), done(&self.all)).1);
    }

    /// Sends `count` messages with `parts` parts each from every client. Waits until the server has received
    /// all of them.
    fn messages(&mut self, count: usize, parts: usize) {
        let wanted = self.all[0].1.messages + count * (self.all.len() - 1);
        for (engine, _) in &mut self.all[1..] {
            for _ in 0..count {
                engine.outbox().send(&self.channel, &PARTS[..parts]).unwrap();
            }
        }
        self.until(|nodes| nodes[0].1.messages == wanted);
    }

    /// Sends `count` requests from every client. Waits for all replies.
    fn requests(&mut self, count: usize) {
        let completed =
            |nodes: &[(Engine, Counting)]| nodes.iter().map(|(_, host)| host.completed).sum::<usize>();
        let wanted = completed(&self.all) + count * (self.all.len() - 1);
        for (engine, _) in &mut self.all[1..] {
            for _ in 0..count {
                engine.outbox().request(&self.channel, &PARTS[..2], s(3600)).unwrap();
            }
        }
        self.until(|nodes| completed(nodes) == wanted);
    }

    fn held(&self) -> u64 {
        self.all[0].0.snapshot().connections.iter().map(|each| each.held).sum()
    }
}

/// Returns how many allocations `work` makes in steady state, in which the heap keeps its size. Now and then a queue or
/// a pool grows beyond its earlier size, for longer on a busy machine.
fn allocations(nodes: &mut Nodes, work: impl Fn(&mut Nodes)) -> u64 {
    until_met(|| {
        let used = heap::measure(|| (0..3).for_each(|_| work(nodes)));
        require(used.bytes_current == 0, "no buffer grows").map(|()| used.count_total)
    })
}

#[test]
fn a_message_sent_and_received_allocates_nothing() {
    let mut nodes = Nodes::new(1);
    assert_eq!(allocations(&mut nodes, |nodes| nodes.messages(40, 1)), 0);
    assert_eq!(allocations(&mut nodes, |nodes| nodes.messages(40, 6)), 0, "messages of six parts");
}

#[test]
fn a_request_and_its_reply_allocate_nothing() {
    let mut nodes = Nodes::new(2);
    assert_eq!(allocations(&mut nodes, |nodes| nodes.requests(40)), 0);
    assert_eq!(
        allocations(&mut nodes, |nodes| nodes.requests(500)),
        0,
        "requests on a dedicated lane that reaches its cap"
    );
}

#[test]
fn a_request_that_holds_a_new_key_allocates_nothing() {
    let mut nodes = Nodes::with(1, Client::keep_key_order);
    let round = |nodes: &mut Nodes| {
        let keys = nodes.all[1].1.completed..nodes.all[1].1.completed + 40;
        for key in keys.clone() {
            let to = Target::Keyed(&nodes.channel, &key.to_le_bytes());
            nodes.all[1].0.request(to, &PARTS[..2], s(3600)).unwrap();
        }
        nodes.until(|nodes| nodes[1].1.completed == keys.end);
    };
    assert_eq!(allocations(&mut nodes, round), 0);
}

#[test]
fn a_piece_of_a_stream_allocates_nothing() {
    let mut nodes = Nodes::new(1);
    nodes.all[1].0.request_stream(&nodes.channel, &[b"?"], s(3600)).unwrap();
    nodes.until(|nodes| nodes[0].1.stream.is_some());
    for (count, piece) in [(4_000, &[0; 64][..]), (16, &vec![0; 64 << 10])] {
        let round = |nodes: &mut Nodes| {
            let (wanted, mut left) = (nodes.all[1].1.pieces + count, count);
            wait_until("all pieces", || {
                let (engine, host) = &mut nodes.all[0];
                let mut outbox = engine.outbox();
                while left > 0 && outbox.send_piece(host.stream.as_ref().unwrap(), &[piece]).is_ok() {
                    left -= 1;
                }
                drop(outbox);
                nodes.turn();
                nodes.all[1].1.pieces == wanted
            });
        };
        assert_eq!(allocations(&mut nodes, round), 0, "{} bytes", piece.len());
    }
}

#[test]
fn a_record_of_a_peer_that_reaches_its_cap_in_every_turn_allocates_nothing() {
    let mut nodes = Nodes::new(3);
    // A ring is read ahead into the holds only if time passes.
    if transport::has_rings() {
        nodes.step = ms(2);
    }
    for parts in [1, 6] {
        let before = nodes.held();
        assert_eq!(allocations(&mut nodes, |nodes| nodes.messages(480, parts)), 0, "{parts} parts");
        assert!(nodes.held() > before + 100, "the holds were in use");
    }
}

#[test]
fn retaining_and_skipping_to_the_newest_published_record_allocates_nothing() {
    let mut nodes = Nodes::new(1);
    let publisher = Publisher::new(named("ticks"), any()).keep_latest();
    let publisher = if transport::is_all_direct() { publisher } else { publisher.numbered() };
    let can_retain = nodes.all[0].0.transport() == wakeful::Transport::Direct;
    let publisher = if can_retain { publisher.retain_latest(1 << 20) } else { publisher };
    let at = Endpoint::try_from(&nodes.all[0].0.bind_publisher(publisher).unwrap()).unwrap();
    let subscriber = Subscriber::new(named("ticks")).numbered().keep_latest();
    nodes.all[1].0.subscribe(subscriber.filter(b"").publisher(at)).unwrap();
    let ticks = named("ticks");
    let round = |nodes: &mut Nodes| {
        let before = nodes.all[1].1.published;
        wait_until("a record", || {
            let mut outbox = nodes.all[0].0.outbox();
            (0..40).for_each(|number| outbox.publish(&ticks, &[number / 4], &PARTS).unwrap());
            drop(outbox);
            // A subscriber that never finds its socket empty delivers after a time.
            nodes.now += ms(1);
            nodes.turn();
            nodes.all[1].1.published > before + 100
        });
    };
    round(&mut nodes);
    assert_eq!(allocations(&mut nodes, round), 0);
}

/// Returns an engine that publishes, and its subscriber, which has had a record.
fn feed(builder: wakeful::EngineBuilder) -> Nodes {
    feed_of(builder, Publisher::new(channel(), wakeful_testkit::any_path()))
}

fn feed_of(builder: wakeful::EngineBuilder, publisher: Publisher) -> Nodes {
    let all = [builder, wakeful::EngineBuilder::new()].map(|it| (it.build().unwrap(), Counting::default()));
    let mut nodes = Nodes { channel: channel(), all: all.into(), now: clock::now(), step: Duration::ZERO };
    let at = Endpoint::try_from(&nodes.all[0].0.bind_publisher(publisher).unwrap()).unwrap();
    nodes.all[1].0.subscribe(Subscriber::new(channel()).filter(b"").publisher(at)).unwrap();
    wait_until("a record", || {
        nodes.all[0].0.publish(&nodes.channel, b"small", &PARTS).unwrap();
        nodes.turn();
        nodes.all[1].1.published > 0
    });
    nodes
}

/// Adds a subscriber of all topics to a [`feed`], and waits until it has had a record.
fn join(nodes: &mut Nodes, subscriber: Subscriber) {
    let at = Endpoint::try_from(&nodes.all[0].0.snapshot().publishers[0].bound).unwrap();
    let mut engine = wakeful::EngineBuilder::new().build().unwrap();
    engine.subscribe(subscriber.filter(b"").publisher(at)).unwrap();
    nodes.all.push((engine, Counting::default()));
    wait_until("a record", || {
        nodes.all[0].0.publish(&nodes.channel, b"small", &PARTS).unwrap();
        nodes.turn();
        nodes.all.last().unwrap().1.published > 0
    });
    // Further records of that wait may be on their way.
    (0..10).for_each(|_| nodes.turn());
}

#[test]
fn a_record_of_a_default_feed_allocates_nothing_whatever_its_topic_and_also_beside_a_classic_subscriber() {
    let mut nodes = feed(wakeful::EngineBuilder::new());
    for subscriber in [Subscriber::new(channel()), Subscriber::new(channel()).classic()] {
        join(&mut nodes, subscriber);
        // The longest topics have no numbers.
        for (topics, topic_bytes) in [(1, 2), (1_000, 2), (10, 300)] {
            let round = |nodes: &mut Nodes| {
                nodes.all.iter_mut().for_each(|(_, host)| host.published = 0);
                let mut topic = [0; 300];
                for number in 0..1_000_u16 {
                    topic[..2].copy_from_slice(&(number % topics).to_be_bytes());
                    nodes.all[0].0.publish(&nodes.channel, &topic[..topic_bytes], &PARTS).unwrap();
                }
                nodes.until(|all| all[1..].iter().all(|(_, host)| host.published == 1_000));
            };
            assert_eq!(allocations(&mut nodes, round), 0, "{topics} topics of {topic_bytes} bytes");
        }
    }
}

#[test]
fn frozen_subscribers_of_many_topics_take_a_few_bytes_for_each_which_return_when_they_leave() {
    const TOPICS: u32 = 50_000;
    const FROZEN: u32 = 20;
    let publisher = Publisher::new(channel(), wakeful_testkit::any_path()).queue_bytes_max(1 << 20);
    let mut nodes = feed_of(wakeful::EngineBuilder::new(), publisher);
    let publish_all = |nodes: &mut Nodes, payload: &[u8]| {
        for topic in 0..TOPICS {
            nodes.all[0]
                .0
                .publish(&nodes.channel, format!("sensors/{topic:024}").as_bytes(), &[payload])
                .unwrap();
        }
        nodes.all[0].0.flush();
    };
    let idle = |nodes: &mut Nodes| {
        for _ in 0..50 {
            nodes.now += ms(200);
            let (engine, host) = &mut nodes.all[0];
            while engine.turn_at(nodes.now, host).work_left {}
        }
    };
    // The publisher's own table of topics stays, so it is filled first.
    drop(nodes.all.pop());
    idle(&mut nodes);
    publish_all(&mut nodes, b"");
    (0..FROZEN).for_each(|_| join(&mut nodes, Subscriber::new(channel())));
    let mut frozen = nodes.all.split_off(1);
    let grown = heap::measure(|| publish_all(&mut nodes, &[0; 1_000]));
    assert!(nodes.all[0].0.snapshot().subscribers.iter().all(|it| it.dropped > u64::from(TOPICS) * 4 / 5));
    assert!(grown.bytes_max < u64::from(4 * TOPICS * FROZEN) + (2 << 20), "{grown:?}");

    // One of them thaws, and learns of each record.
    let (mut engine, _) = frozen.pop().unwrap();
    let (mut host, mut kept) = (Counting::default(), grown.bytes_current);
    wait_until("each record or its gap", || {
        let (source, source_host) = &mut nodes.all[0];
        kept += heap::measure(|| _ = source.turn_at(nodes.now, source_host)).bytes_current;
        let _ = engine.turn_at(nodes.now, &mut host);
        host.published as u64 + host.missed == TOPICS.into()
    });
    drop((engine, frozen));
    kept += heap::measure(|| idle(&mut nodes)).bytes_current;
    // An idle engine keeps 1 MiB of spare buffers.
    assert!(
        nodes.all[0].0.snapshot().subscribers.is_empty() && kept < (1 << 20) + (64 << 10),
        "{kept} of {grown:?}"
    );
}

#[test]
fn publishing_small_and_large_records_in_turn_allocates_nothing() {
    let (mut nodes, large) = (feed(wakeful::EngineBuilder::new()), vec![0; 300_000]);
    for round in 0..20 {
        let wanted = nodes.all[1].1.published + 2;
        let used = heap::measure(|| {
            nodes.all[0].0.publish(&nodes.channel, b"small", &PARTS).unwrap();
            nodes.all[0].0.publish(&nodes.channel, b"large", &[&large]).unwrap();
        });
        assert!(round < 3 || used.count_total == 0, "round {round}: {used:?}");
        nodes.until(|nodes| nodes[1].1.published >= wanted);
    }
}

#[test]
fn the_queue_of_a_dead_subscriber_is_counted_at_once_and_freed_in_small_steps() {
    let mut nodes = feed(wakeful::EngineBuilder::new().strict_budget(true));
    for topic in 0..60_000_u32 {
        nodes.all[0].0.publish(&nodes.channel, &(topic % 100).to_be_bytes(), &[&[0; 1_000]]).unwrap();
    }
    nodes.all[0].0.flush();
    let before = nodes.all[0].0.snapshot();
    drop(nodes.all.pop());
    let (engine, host) = &mut nodes.all[0];
    let (mut freed, mut is_counted) = (0, false);
    wait_until("the end of the work", || {
        let mut work_left = true;
        let step =
            heap::measure(|| work_left = engine.turn_for(Duration::ZERO, host).work_left).bytes_current;
        assert!(step > -(1 << 20), "one step has freed {} bytes", -step);
        freed -= step;
        let after = engine.snapshot();
        if after.subscribers.is_empty() {
            let dropped = after.counters.published_dropped - before.counters.published_dropped;
            assert!(dropped + 1_000 > before.subscribers[0].queued as u64, "{dropped} records");
            is_counted = true;
        }
        is_counted && !work_left
    });
    // The pool keeps 32 MiB as spares for a while.
    assert!(freed > 16 << 20, "{freed} bytes");
}

#[test]
fn ten_subscribers_that_stall_one_after_another_take_160_mib_which_are_freed_in_steps() {
    for record_bytes in [4_000, 1_000_000] {
        let mut nodes = feed(transport::direct().strict_budget(true));
        let at = Endpoint::try_from(&nodes.all[0].0.snapshot().publishers[0].bound).unwrap();
        let (payload, mut stalled) = (vec![0; record_bytes], Vec::new());
        let mut grown = heap::measure(|| {
            for _ in 0..10 {
                for topic in 0..(80 << 20) / record_bytes {
                    let (engine, host) = &mut nodes.all[0];
                    engine.publish(&nodes.channel, &[topic as u8], &[&payload]).unwrap();
                    // The feed has 8 MB a second.
                    if topic % (8_000_000 / record_bytes) == 0 {
                        wakeful_testkit::spend(ms(1_000));
                        nodes.now = clock::now();
                        let _ = engine.turn_at(nodes.now, host);
                    }
                }
                let next = (wakeful::EngineBuilder::new().build().unwrap(), Counting::default());
                stalled.push(std::mem::replace(&mut nodes.all[1], next));
                let subscriber = Subscriber::new(channel()).filter(b"");
                nodes.all[1].0.subscribe(subscriber.publisher(at.clone())).unwrap();
                wait_until("a record", || {
                    nodes.all[0].0.publish(&nodes.channel, b"small", &PARTS).unwrap();
                    nodes.turn();
                    nodes.all[1].1.published > 0
                });
            }
            drop((std::mem::take(&mut stalled), nodes.all.pop()));
        });
        assert!(grown.bytes_max < 160 << 20, "{record_bytes}: {grown:?}");
        let (engine, host) = &mut nodes.all[0];
        wait_until("the memory is free", || {
            wakeful_testkit::spend(ms(1));
            let step = heap::measure(|| _ = engine.turn_for(Duration::ZERO, host)).bytes_current;
            assert!(step > -(2 << 20), "one step has freed {} bytes", -step);
            grown.bytes_current += step;
            grown.bytes_current < 8 << 20
        });
    }
}

#[test]
fn subscribers_that_come_and_go_leave_no_more_than_a_small_budget_can_free() {
    let mut nodes = feed(wakeful::EngineBuilder::new().strict_budget(true));
    let at = Endpoint::try_from(&nodes.all[0].0.snapshot().publishers[0].bound).unwrap();
    let mut round = || {
        for topic in 0..20_000_u32 {
            nodes.all[0].0.publish(&nodes.channel, &(topic % 100).to_be_bytes(), &[&[0; 1_000]]).unwrap();
        }
        nodes.all[1] = (wakeful::EngineBuilder::new().build().unwrap(), Counting::default());
        nodes.all[1].0.subscribe(Subscriber::new(channel()).filter(b"").publisher(at.clone())).unwrap();
        wait_until("a record", || {
            nodes.all[0].0.publish(&nodes.channel, b"small", &PARTS).unwrap();
            nodes.all.iter_mut().for_each(|(engine, host)| _ = engine.turn_for(Duration::ZERO, host));
            nodes.all[1].1.published > 0
        });
    };
    (0..2).for_each(|_| round());
    let grown = heap::measure(|| (0..5).for_each(|_| round())).bytes_current;
    assert!(grown < 20 << 20, "{grown} bytes");
}

#[test]
fn a_probe_and_its_ack_allocate_nothing() {
    let mut nodes = Nodes::new(3);
    let seen = RefCell::new(Snapshot::default());
    let is_answered = |(engine, _): &(Engine, Counting)| {
        engine.snapshot_into(&mut seen.borrow_mut());
        seen.borrow().connections.iter().all(|each| each.asks == 0)
    };
    let interval = |nodes: &mut Nodes| {
        for _ in 0..5 {
            nodes.now += s(1);
            nodes.until(|all| all.iter().all(is_answered));
        }
    };
    // Without an ACK for 15 s, a peer would be lost and the host would panic. So probes and ACKs did arrive.
    assert_eq!(allocations(&mut nodes, interval), 0);
}

#[test]
fn an_idle_turn_allocates_nothing() {
    let mut nodes = Nodes::new(1);
    let idle = |nodes: &mut Nodes| {
        nodes.turn();
        for (engine, _) in &mut nodes.all {
            engine.wait(Some(Duration::from_micros(1))).unwrap();
            engine.next_due();
        }
    };
    assert_eq!(allocations(&mut nodes, idle), 0);
}

#[test]
fn reading_into_a_reused_snapshot_or_reused_metrics_allocates_nothing() {
    let mut server = Node::new();
    let bind = "tcp://127.0.0.1:0".parse().unwrap();
    let bound = server.engine.serve(Server::new(channel(), rid("server"), bind)).unwrap();
    let at: wakeful::Endpoint = wakeful::Endpoint::try_from(&bound).unwrap();
    let mut client = Node::new();
    client.engine.connect(Client::new(channel(), rid("client")).server(at)).unwrap();
    until(&mut [&mut server, &mut client], "ready", |nodes| nodes.iter().all(|node| node.ready_peers() == 1));
    let (mut first, mut second) = (Snapshot::default(), Snapshot::default());
    server.engine.snapshot_into(&mut first);
    client.engine.snapshot_into(&mut second);
    let mut metrics = [server.engine.metrics(), client.engine.metrics()];
    let counted = heap::measure(|| {
        for _ in 0..100 {
            server.engine.snapshot_into(&mut first);
            client.engine.snapshot_into(&mut second);
            server.engine.metrics_into(&mut metrics[0]);
            client.engine.metrics_into(&mut metrics[1]);
            for metrics in &metrics {
                metrics.for_each(|_| ());
            }
        }
    });
    assert_eq!(counted.count_total, 0);
}

/// The second crowd counts, because the first also brings the buffers that all share. The peers are bare streams, and
/// the kernel's buffers come on top.
#[test]
fn a_peer_of_the_direct_transport_that_has_fallen_idle_takes_less_than_4_kib() {
    const PEERS: usize = 128;
    transport::pin(Transport::Direct);
    let ((mut server, at), mut host) = (Node::server("server"), Counting::default());
    let message = zmtp::record(&[&raw::channel_send(CHANNEL), &vec![0; 20_000]]);
    let dial = |number| {
        let hello = raw::head(raw::HELLO, &raw::Admission::client(&format!("peer-{number}")).bytes());
        let records = [zmtp::record(&[&hello]), zmtp::record(&[&raw::probe(1)]), message.clone()];
        let mut stream = zmtp::connect(&at);
        stream.write_all(&[zmtp::greeting(), zmtp::ready("DEALER", b""), records.concat()].concat()).unwrap();
        stream
    };
    // A held message keeps its read buffer, so the next read takes another. That must not first happen in the second crowd.
    server.engine.set_pressure(Pressure::Paused);
    let _early = [0, 1].map(|number| {
        let (stream, mut held) = (dial(number), 0);
        wait_until("its message", || {
            held += server.engine.turn_at(server.now, &mut host).held;
            held > 0
        });
        stream
    });
    server.engine.set_pressure(Pressure::Running);
    let [_first, (_second, each)] = [2..PEERS, PEERS..2 * PEERS].map(|crowd| {
        let mut streams = Vec::with_capacity(PEERS);
        let counted = heap::measure(|| {
            // A crowd at once would leave any amount of spare buffers, up to what an idle engine may keep.
            for number in crowd {
                streams.push(dial(number));
                wait_until("its message", || {
                    let _ = server.engine.turn_at(server.now, &mut host);
                    host.messages > number
                });
            }
            // Spare buffers go after two idle seconds.
            for _ in 0..3 {
                server.now += s(1);
                let _ = server.engine.turn_at(server.now, &mut host);
            }
        });
        (streams, counted.bytes_current / i64::try_from(PEERS).unwrap())
    });
    println!("an idle peer takes {each} bytes");
    assert!((1..4096).contains(&each), "{each} bytes");
}

/// Returns the growth of a paused server's heap, and the windows that it has granted to senders of messages of these sizes in turn.
fn heap_and_windows(senders: usize, sizes: &[usize]) -> (u64, u64) {
    let (mut nodes, payload, mut heap) = (Nodes::new(senders), vec![7; 70_000], 0);
    let mut sizes = sizes.iter().cycle();
    let mut step = |nodes: &mut Nodes| {
        nodes.now += Duration::from_millis(5);
        let ((server, host), clients) = nodes.all.split_first_mut().unwrap();
        for (engine, host) in clients {
            let mut outbox = engine.outbox();
            while outbox.send(&nodes.channel, &[&payload[..*sizes.next().unwrap()]]).is_ok() {}
            drop(outbox);
            let _ = engine.turn_at(nodes.now, host);
        }
        heap += heap::measure(|| _ = server.turn_at(nodes.now, host)).bytes_current;
    };
    let sum = |nodes: &Nodes, of: fn(&wakeful::FlowStatus) -> u64| -> u64 {
        nodes.all[0].0.snapshot().connections.iter().map(|connection| of(&connection.flow)).sum()
    };
    (0..30).for_each(|_| step(&mut nodes));
    nodes.all[0].0.set_pressure(Pressure::Paused);
    let mut unhandled = u64::MAX;
    while std::mem::replace(&mut unhandled, sum(&nodes, |flow| flow.unhandled)) != unhandled {
        (0..10).for_each(|_| step(&mut nodes));
    }
    (heap.unsigned_abs(), sum(&nodes, |flow| flow.receive_window))
}

#[test]
fn a_paused_host_takes_little_more_memory_than_the_windows_that_it_has_granted() {
    transport::pin(Transport::Direct);
    for sizes in [&[1024][..], &[4200], &[70_000], &[100, 8200]] {
        let (heap, windows) = heap_and_windows(40, sizes);
        // The spare read buffers come on top.
        assert!(
            (windows / 2..windows + windows / 8 + (5 << 20)).contains(&heap),
            "{sizes:?}: {heap} for {windows}"
        );
    }
}
