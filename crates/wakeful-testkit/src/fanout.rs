//! Shared parts of the fanout tests: a raw publisher and a raw subscriber, whose bytes are written by hand
//! from WIRE.md, and a [`Stage`]. A stage is one subscribing engine among raw publishers. It records every
//! event of its host with the virtual time.

use std::time::{Duration, Instant};

use wakeful::{
    ChannelName, Endpoint, LostReason, OwnedEvent, Publisher, PublisherInfo, RouteState, Snapshot,
    SourceStatus, Subscriber, Transport,
};

use crate::tls::{self, Front};
use crate::{Node, WATCHDOG, Watchdog, ms, raw, s};

/// The beacon's topic frame and its only payload frame.
pub const TOPIC: &[u8] = &[0x01, 0x5A, 0x4C, 0x46, 0x31];
pub const PAYLOAD: &[u8] = &[0x5A, 0x46, 0x01, 0x01];

const WATCHDOG_MS: i32 = WATCHDOG.as_millis() as i32;

pub type Record = Vec<Vec<u8>>;

pub fn ticks() -> ChannelName {
    ChannelName::new("ticks").unwrap()
}

/// Creates a publishing engine and returns its endpoint.
pub fn publisher_node() -> (Node, Endpoint) {
    let mut node = Node::new();
    // The beacon grid starts at the last turn before `bind_publisher`.
    let _ = node.turn();
    let bound =
        node.engine.bind_publisher(Publisher::new(ticks(), "tcp://127.0.0.1:0".parse().unwrap())).unwrap();
    (node, Endpoint::try_from(&bound).unwrap())
}

/// A raw publisher. Its socket is an XPUB, because an XPUB reports each subscription.
pub struct RawPublisher {
    socket: zmq::Socket,
    pub endpoint: Endpoint,
    /// All subscriptions (byte 1, then the prefix) and unsubscriptions (byte 0, then the prefix).
    pub asked: Record,
    _front: Option<Front>,
}

impl RawPublisher {
    pub fn new() -> Self {
        Self::at("tcp://127.0.0.1:*")
    }

    pub fn at(endpoint: &str) -> Self {
        Self::of(&crate::context(), endpoint)
    }

    /// Creates a publisher that shares `context` with others.
    pub fn among(context: &zmq::Context) -> Self {
        Self::of(context, "tcp://127.0.0.1:*")
    }

    fn of(context: &zmq::Context, endpoint: &str) -> Self {
        let socket = context.socket(zmq::XPUB).unwrap();
        socket.set_linger(0).unwrap();
        socket.set_xpub_verbose(true).unwrap();
        let (endpoint, front) = raw::bind(&socket, endpoint);
        Self { socket, endpoint, asked: Vec::new(), _front: front }
    }

    /// Returns a reader of the monitor events for this publisher's connections.
    pub fn monitor(&self, context: &zmq::Context) -> zmq::Socket {
        let (reader, name) = (context.socket(zmq::PAIR).unwrap(), format!("inproc://{}", self.endpoint));
        self.socket.monitor(&name, zmq::SocketEvent::ALL as i32).unwrap();
        reader.connect(&name).unwrap();
        reader
    }

    pub fn send(&self, frames: &[&[u8]]) {
        // This call makes libzmq notice the free places in its queues before it sends.
        self.socket.get_events().unwrap();
        self.socket.send_multipart(frames, zmq::DONTWAIT).unwrap();
    }

    /// Closes the socket behind its last record.
    pub fn close(self) {
        self.socket.set_linger(WATCHDOG_MS).unwrap();
    }

    pub fn beacon(&self) {
        self.send(&[TOPIC, PAYLOAD]);
    }

    /// Reads what subscribers have sent, and returns all of it since the beginning.
    pub fn hear(&mut self) -> &[Vec<u8>] {
        while let Ok(said) = self.socket.recv_bytes(zmq::DONTWAIT) {
            self.asked.push(said);
        }
        &self.asked
    }

    /// Counts the subscriptions to `prefix` so far, or with `kind` 0 the unsubscriptions.
    pub fn count(&mut self, kind: u8, prefix: &[u8]) -> usize {
        let said = [&[kind], prefix].concat();
        self.hear().iter().filter(|each| **each == said).count()
    }

    /// Turns `node`, each time `step` later, until the beacon's topic was subscribed to `times` times in all.
    /// The engine subscribes to that topic last, after all filters.
    pub fn subscribed(&mut self, node: &mut Node, times: usize, step: Duration) {
        let watchdog = Watchdog::new();
        while self.count(1, TOPIC) < times {
            watchdog.check("a subscription");
            let _ = node.pass(step);
            node.pause();
        }
    }
}

/// A raw subscriber with one socket.
pub struct RawSubscriber(zmq::Socket);

impl RawSubscriber {
    pub fn new(endpoint: &Endpoint, filters: &[&[u8]], queue: i32) -> Self {
        let socket = crate::context().socket(zmq::SUB).unwrap();
        socket.set_linger(0).unwrap();
        socket.set_rcvhwm(queue).unwrap();
        socket.set_rcvbuf(16_384).unwrap();
        for filter in filters {
            socket.set_subscribe(filter).unwrap();
        }
        socket.connect(tls::through(endpoint).as_str()).unwrap();
        Self(socket)
    }

    /// Returns the next record, if one has arrived.
    pub fn take(&self) -> Option<Record> {
        self.0.recv_multipart(zmq::DONTWAIT).ok()
    }

    /// Publishes `topic` until a record arrives, then reads all that is there. Every record published from
    /// here on arrives.
    pub fn join(&self, node: &mut Node, topic: &[u8]) {
        let watchdog = Watchdog::new();
        let mut number = 0_u32;
        let mut publish = |node: &mut Node| {
            number += 1;
            let record = [topic.to_vec(), number.to_be_bytes().to_vec()];
            node.engine.outbox().publish(&ticks(), topic, &[&record[1]]).unwrap();
            node.flush();
            record
        };
        while self.0.poll(zmq::POLLIN, 1) != Ok(1) {
            watchdog.check("the subscription takes effect");
            let _ = node.turn();
            publish(node);
        }
        let last = publish(node);
        self.up_to(&last);
    }

    /// Returns every record before `last`.
    pub fn up_to(&self, last: &[Vec<u8>]) -> Vec<Record> {
        let mut records = Vec::new();
        loop {
            let polled = self.0.poll(zmq::POLLIN, WATCHDOG_MS.into()).unwrap();
            assert_eq!(polled, 1, "not in {WATCHDOG:?}: {last:?}, after {} others", records.len());
            let record = self.take().unwrap();
            if record == last {
                return records;
            }
            records.push(record);
        }
    }
}

/// A subscribing engine and its raw publishers.
pub struct Stage {
    pub node: Node,
    pub raws: Vec<RawPublisher>,
    /// The publishers that send a beacon every 5 s of the diary's time.
    pub beats: Vec<bool>,
    /// Each event of the host, with the virtual time since the beginning.
    pub diary: Vec<(Duration, OwnedEvent)>,
    began: Instant,
}

impl Stage {
    /// Subscribes to publishers by their endpoints. No publisher is ready yet.
    pub fn connected(publishers: usize, filters: &[&[u8]]) -> Self {
        let raws: Vec<_> = (0..publishers).map(|_| RawPublisher::new()).collect();
        let options = raws.iter().fold(Subscriber::new(ticks()).filters_later(), |options, raw| {
            options.publisher(raw.endpoint.clone())
        });
        let options = filters.iter().fold(options, |options, filter| options.filter(filter));
        Self::of(raws, options)
    }

    /// Subscribes with the test's own [`Subscriber`].
    pub fn of(raws: Vec<RawPublisher>, options: Subscriber) -> Self {
        let mut node = Node::new();
        node.engine.subscribe(options).unwrap();
        Self::with(node, raws)
    }

    /// Takes the test's own node. The node must already subscribe to all of `raws`.
    pub fn with(mut node: Node, mut raws: Vec<RawPublisher>) -> Self {
        for raw in &mut raws {
            raw.subscribed(&mut node, 1, ms(0));
        }
        let (beats, began) = (vec![false; raws.len()], node.now);
        Self { node, raws, beats, diary: Vec::new(), began }
    }

    /// Connects to the publishers and has each send its first beacon. All are ready, and the diary begins
    /// now.
    pub fn ready(publishers: usize, filters: &[&[u8]]) -> Self {
        let mut stage = Self::connected(publishers, filters);
        for publisher in 0..publishers {
            stage.beacon(publisher);
        }
        stage.diary.clear();
        stage.began = stage.node.now;
        stage
    }

    pub fn elapsed(&self) -> Duration {
        self.node.now - self.began
    }

    /// Turns the engine once and adds the host's events to the diary.
    pub fn turn(&mut self) {
        let _ = self.node.turn();
        let at = self.elapsed();
        self.diary.extend(self.node.events().into_iter().map(|event| (at, event)));
    }

    /// Turns the engine until `done`. No virtual time passes.
    pub fn until(&mut self, what: &str, mut done: impl FnMut(&mut Self) -> bool) {
        let watchdog = Watchdog::new();
        loop {
            self.turn();
            if done(self) {
                return;
            }
            let last = self.diary.last();
            watchdog.check(format_args!("{what}; last event: {last:?}"));
            self.node.pause();
        }
    }

    /// Turns the engine until `done`, each time `step` of virtual time later.
    pub fn until_later(&mut self, step: Duration, what: &str, mut done: impl FnMut(&mut Self) -> bool) {
        self.until(what, |stage| {
            let is_done = done(stage);
            if !is_done {
                stage.node.now += step;
            }
            is_done
        });
    }

    /// Sends a record from a publisher and waits until the engine has received it.
    pub fn publish(&mut self, publisher: usize, frames: &[&[u8]]) {
        if self.heard_now(publisher) {
            // Only a later time distinguishes this record from the last one.
            self.node.now += Duration::from_nanos(1);
        }
        self.raws[publisher].send(frames);
        self.until("the engine receives the record", |stage| stage.heard_now(publisher));
    }

    fn heard_now(&self, publisher: usize) -> bool {
        self.source(publisher).is_some_and(|source| source.last_received == Some(Duration::ZERO))
    }

    pub fn beacon(&mut self, publisher: usize) {
        self.publish(publisher, &[TOPIC, PAYLOAD]);
    }

    /// Lets virtual time pass up to `until` after the beginning. Turns the engine whenever it is due, and
    /// sends the beacons of the publishers in `beats`.
    pub fn follow(&mut self, until: Duration) {
        let end = self.began + until;
        let watchdog = Watchdog::new();
        loop {
            let beat = self.began + s(5 * (self.elapsed().as_secs() / 5 + 1));
            let due = self.node.engine.next_due().map_or(end, |due| due.at.max(self.node.now));
            self.node.now = due.min(beat).min(end);
            if self.node.now == beat {
                for publisher in 0..self.raws.len() {
                    if self.beats[publisher] {
                        self.beacon(publisher);
                    }
                }
            }
            self.turn();
            if self.node.now == end && self.node.engine.next_due().is_none_or(|due| due.at > end) {
                return;
            }
            watchdog.check("the engine is no longer due");
        }
    }

    pub fn snapshot(&self) -> Snapshot {
        self.node.engine.snapshot()
    }

    /// Returns the snapshot's entry for a publisher.
    pub fn source(&self, publisher: usize) -> Option<SourceStatus> {
        let endpoint = &self.raws[publisher].endpoint;
        self.snapshot().sources.into_iter().find(|each| each.source.endpoint() == endpoint)
    }

    pub fn is_ready(&self, publisher: usize) -> bool {
        self.source(publisher).is_some_and(|source| source.state == RouteState::Ready)
    }

    /// Returns the position of a publisher in `raws`. An unknown publisher gets the position after the last.
    fn number(&self, source: &PublisherInfo) -> usize {
        self.raws.iter().position(|raw| raw.endpoint == *source.endpoint()).unwrap_or(self.raws.len())
    }

    /// Lists the publishers that became ready, with the time.
    pub fn became_ready(&self) -> Vec<(Duration, usize)> {
        let ready = |(at, event): &(Duration, OwnedEvent)| match event {
            OwnedEvent::PublisherReady { publisher } => Some((*at, self.number(publisher))),
            _ => None,
        };
        self.diary.iter().filter_map(ready).collect()
    }

    /// Lists the publishers that were lost, with the time and the reason.
    pub fn lost(&self) -> Vec<(Duration, usize, LostReason)> {
        let lost = |(at, event): &(Duration, OwnedEvent)| match event {
            OwnedEvent::PublisherLost { publisher, reason } => Some((*at, self.number(publisher), *reason)),
            _ => None,
        };
        self.diary.iter().filter_map(lost).collect()
    }

    /// Lists the records that the host received: the publisher, and all frames.
    pub fn published(&self) -> Vec<(usize, Record)> {
        published(self.diary.iter().map(|(_, event)| event))
            .into_iter()
            .map(|(source, record)| (self.number(&source), record))
            .collect()
    }
}

/// Lists the published records among `events`: the publisher, and all frames.
pub fn published<'a>(events: impl IntoIterator<Item = &'a OwnedEvent>) -> Vec<(PublisherInfo, Record)> {
    let published = |event: &OwnedEvent| match event {
        OwnedEvent::Published { publisher, topic, parts, .. } => {
            Some((publisher.clone(), [std::slice::from_ref(topic), parts].concat()))
        }
        _ => None,
    };
    events.into_iter().filter_map(published).collect()
}

/// The settings of a publisher or a subscriber, whose queue is bounded once the transport of its engine is known.
#[derive(Clone)]
pub struct Queued<T> {
    on_libzmq: T,
    on_direct: T,
}

impl<T> Queued<T> {
    pub fn on(self, transport: Transport) -> T {
        if transport == Transport::Direct { self.on_direct } else { self.on_libzmq }
    }
}

impl<T: Clone> From<T> for Queued<T> {
    fn from(settings: T) -> Self {
        Self { on_libzmq: settings.clone(), on_direct: settings }
    }
}

/// Bounds a queue alike on both transports, of which one counts records and the other bytes.
pub trait WithQueue: Sized {
    /// Sets `queue_records_max` on libzmq. The direct transport gets the bytes that hold as many records of
    /// `record_bytes`, or else its least bound. On both, a publisher holds twice the number of `records`.
    fn with_queue(self, records: u32, record_bytes: usize) -> Queued<Self>;
}

/// Returns the bound of the direct transport for this many records that each have a message of their own.
fn queue_bytes(records: u32, record_bytes: usize) -> u64 {
    (u64::from(records) * (record_bytes as u64 + 256)).max(16 << 10)
}

impl WithQueue for Publisher {
    fn with_queue(self, records: u32, record_bytes: usize) -> Queued<Self> {
        let on_direct = self.clone().queue_bytes_max(queue_bytes(2 * records, record_bytes));
        Queued { on_libzmq: self.queue_records_max(records), on_direct }
    }
}

impl WithQueue for Subscriber {
    fn with_queue(self, records: u32, record_bytes: usize) -> Queued<Self> {
        let on_direct = self.clone().queue_bytes_max(queue_bytes(records, record_bytes));
        Queued { on_libzmq: self.queue_records_max(records), on_direct }
    }
}
