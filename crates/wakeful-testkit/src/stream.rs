//! Engines that exchange numbered records, over ClientServer or RouteMesh. Each host checks that they arrive once
//! and in order.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use wakeful::{
    BindEndpoint, Client, Completion, ConnectionId, ConnectionStatus, Delivery, Endpoint, Engine, Event,
    Host, Lanes, LostReason, MeshNode, NodeEndpoint, Outbox, OwnedEvent, Peer, Receipt, Registration,
    ReplyToken, RequestId, SendError, Server, Target,
};

use crate::mesh::{mesh, plain, weight};
use crate::{Config, WATCHDOG, Watchdog, any, any_path, channel, clock, ms, pause, rid, s, transport};

#[derive(Debug, Clone, Copy)]
pub struct Way {
    pub is_mesh: bool,
    pub is_ipc: bool,
}

pub const TCP: [Way; 2] = [Way { is_mesh: false, is_ipc: false }, Way { is_mesh: true, is_ipc: false }];
pub const ALL: [Way; 4] = [TCP[0], TCP[1], Way { is_ipc: true, ..TCP[0] }, Way { is_ipc: true, ..TCP[1] }];
pub const STEP: Duration = Duration::from_micros(16_667);

#[derive(Default)]
pub struct Tally {
    pub ready: usize,
    pub messages: u64,
    pub bytes: usize,
    pub replies: u64,
    pub failed: u64,
    pub writable: usize,
    pub tokens: Vec<ReplyToken>,
    pub lost: Vec<(LostReason, Delivery)>,
    /// The peer of the last `Lost`.
    pub last_lost: Option<Peer>,
    /// Each event that has no count of its own.
    pub others: Vec<OwnedEvent>,
    /// How many messages had come before the last of those.
    pub messages_before: u64,
    pub has_stopped: bool,
    /// The time that each message takes.
    pub cost: Duration,
    /// If set, each request is answered in its handler with this many bytes.
    pub reply_bytes: Option<usize>,
    /// If set, the confirmation of each message is deferred and kept here.
    pub deferred: Option<Vec<wakeful::Confirmation>>,
    last: HashMap<ConnectionId, u64>,
}

impl Host for Tally {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Message { peer, parts, .. } => {
                if let Some(deferred) = &mut self.deferred {
                    deferred.extend(outbox.defer_confirmation(peer.connection()));
                }
                let part = parts.get(0).unwrap();
                let number = u64::from_be_bytes(*part.first_chunk().unwrap());
                assert!(
                    self.last.insert(peer.connection(), number) < Some(number),
                    "{number} is out of order"
                );
                assert!(part == numbered(number, part.len()), "{number} is damaged");
                (self.messages, self.bytes) = (self.messages + 1, self.bytes + part.len());
                clock::spend(self.cost);
            }
            Event::Request { token, .. } => match self.reply_bytes {
                Some(bytes) => outbox.reply(token, &[&vec![0; bytes]]).unwrap(),
                None => self.tokens.push(token.claim()),
            },
            Event::Completed { outcome: Completion::Reply(_), .. } => self.replies += 1,
            Event::Completed { .. } => self.failed += 1,
            Event::Ready { .. } => self.ready += 1,
            Event::Writable { .. } => self.writable += 1,
            Event::Lost { peer, reason } => {
                self.lost.push((reason, peer.delivery().unwrap()));
                self.last_lost = Some(peer.clone());
            }
            Event::Stopped { .. } => self.has_stopped = true,
            other => {
                self.others.push(other.into());
                self.messages_before = self.messages;
            }
        }
    }
}

fn numbered(number: u64, bytes: usize) -> Vec<u8> {
    number.to_be_bytes().repeat(bytes / 8)
}

pub(crate) fn unique() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("wakeful-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

/// One engine in virtual time.
pub struct End {
    pub engine: Engine,
    pub host: Tally,
    pub now: Instant,
    pub sent: u64,
    way: Way,
}

impl Drop for End {
    fn drop(&mut self) {
        crate::drop_without_the_wait(&mut self.engine);
    }
}

impl Way {
    pub fn end(self, engine: Engine) -> End {
        End { engine, host: Tally::default(), now: clock::now(), sent: 0, way: self }
    }

    pub fn receiver(self) -> (End, Endpoint) {
        self.end(transport::engine(Config::default())).listening()
    }

    pub fn sender(self, to: &[Endpoint]) -> End {
        self.end(transport::engine(Config::default())).dialling(to)
    }

    /// Returns a receiver and its sender, both ready.
    pub fn pair(self) -> [End; 2] {
        let (receiver, at) = self.receiver();
        ready([receiver, self.sender(&[at])])
    }

    /// Returns a receiver that sheds no load, so that even an expired request reaches its handler.
    pub fn patient_receiver(self) -> (End, Endpoint) {
        let end = self.end(transport::engine(Config::default()));
        end.listening_as(|server| server.shed_load(false), |node| node.shed_load(false))
    }

    /// Returns a sender whose queue is bounded only in records.
    pub fn unbounded_sender(self, to: &[Endpoint]) -> End {
        let end = self.end(transport::engine(Config::default()));
        end.dialling_as(to, |client| client.queue_bytes_max(0), |node| node.queue_bytes_max(0))
    }

    /// Returns a patient receiver and its unbounded sender, both ready.
    pub fn unlimited_pair(self) -> [End; 2] {
        let (receiver, at) = self.patient_receiver();
        ready([receiver, self.unbounded_sender(&[at])])
    }

    /// Returns the registration of a receiver.
    pub fn registration(self) -> Registration {
        if self.is_mesh { Registration::MeshNode(mesh()) } else { Registration::Server(channel()) }
    }

    pub fn bind(self) -> BindEndpoint {
        if self.is_ipc { any_path() } else { any() }
    }
}

impl End {
    pub fn listening(self) -> (Self, Endpoint) {
        self.listening_as(|server| server, |node| node)
    }

    /// Listens with the settings that one of the two functions adds.
    pub fn listening_as(
        mut self,
        server: fn(Server) -> Server,
        node: fn(MeshNode) -> MeshNode,
    ) -> (Self, Endpoint) {
        let bound = if self.way.is_mesh {
            let lanes = Lanes { application: self.way.bind(), completion: self.way.bind() };
            self.engine
                .join(node(plain(&unique()).listen(lanes).serve(channel(), weight(100))))
                .unwrap()
                .unwrap()
                .application
        } else {
            self.engine.serve(server(Server::new(channel(), rid(&unique()), self.way.bind()))).unwrap()
        };
        crate::tcp::claim(bound.as_str());
        (self, Endpoint::try_from(&bound).unwrap())
    }

    pub fn dialling(self, to: &[Endpoint]) -> Self {
        self.dialling_as(to, |client| client, |node| node)
    }

    /// Dials with the settings that one of the two functions adds.
    pub fn dialling_as(
        mut self,
        to: &[Endpoint],
        client: fn(Client) -> Client,
        node: fn(MeshNode) -> MeshNode,
    ) -> Self {
        if self.way.is_mesh {
            self.engine.join(node(plain(&unique()))).unwrap();
        } else {
            self.engine
                .connect(client(Client::new(channel(), rid(&unique())).server(to[0].clone())))
                .unwrap();
        }
        self.set_list(to);
        self
    }

    pub fn set_list(&mut self, to: &[Endpoint]) {
        let nodes: Vec<_> = to.iter().map(|at| NodeEndpoint { endpoint: at.clone(), rid: None }).collect();
        if self.way.is_mesh {
            self.engine.set_node_endpoints(&mesh(), 0, &nodes)
        } else {
            self.engine.set_server_endpoints(&channel(), to)
        }
        .unwrap();
    }

    /// Makes a call to the usual channel.
    pub fn call<T>(&mut self, call: impl FnOnce(&mut Engine, Target<'_>) -> T) -> T {
        let (mesh, channel) = (mesh(), channel());
        call(&mut self.engine, if self.way.is_mesh { (&mesh, &channel).into() } else { (&channel).into() })
    }

    pub fn send(&mut self, bytes: usize) -> Result<(), SendError> {
        let part = numbered(self.sent, bytes);
        self.call(|engine, to| engine.send(to, &[&part])).map(|()| self.sent += 1)
    }

    /// Makes a call with a key to the usual channel.
    pub fn call_by_key<T>(&mut self, key: &[u8], call: impl FnOnce(&mut Engine, Target<'_>) -> T) -> T {
        let (mesh, channel) = (mesh(), channel());
        let to = if self.way.is_mesh {
            Target::MeshKeyed(&mesh, &channel, key)
        } else {
            Target::Keyed(&channel, key)
        };
        call(&mut self.engine, to)
    }

    pub fn send_by_key(&mut self, key: &[u8], bytes: usize) -> Result<Receipt, SendError> {
        let part = numbered(self.sent, bytes);
        self.call_by_key(key, |engine, to| engine.send_with_receipt(to, &[&part])).inspect(|_| self.sent += 1)
    }

    /// Sends until `total` messages are accepted, or until `WouldBlock`.
    pub fn fill(&mut self, total: u64, bytes: usize) {
        while self.sent < total {
            if let Err(error) = self.send(bytes) {
                return assert_eq!(error, SendError::WouldBlock);
            }
        }
    }

    /// Sends small messages through one outbox, so that they share frames.
    pub fn burst(&mut self, count: u64) {
        let numbers = self.sent..self.sent + count;
        self.call(|engine, to| {
            let mut outbox = engine.outbox();
            numbers.for_each(|number| outbox.send(to, &[&numbered(number, 8)]).unwrap());
        });
        self.sent += count;
    }

    pub fn ask(&mut self, count: usize) {
        for _ in 0..count {
            self.request(1, s(600)).unwrap();
        }
    }

    pub fn request(&mut self, bytes: usize, timeout: Duration) -> Result<RequestId, SendError> {
        self.call(|engine, to| engine.request(to, &[&vec![b'?'; bytes]], timeout))
    }

    /// Answers requests until `WouldBlock`.
    pub fn answer(&mut self, bytes: usize) {
        while let Some(token) = self.host.tokens.pop() {
            if let Err(refused) = self.engine.reply(token, &[&vec![0; bytes]]) {
                assert_eq!(refused.error, SendError::WouldBlock);
                return self.host.tokens.push(refused.token);
            }
        }
    }

    /// Writes the deferred records without a turn. See [`flush_deferred`](crate::flush_deferred).
    pub fn flush(&mut self) {
        crate::flush_deferred(&mut self.engine);
    }

    pub fn turn(&mut self) {
        self.engine.turn_at(self.now, &mut self.host).polled().unwrap();
    }

    pub fn status(&self) -> ConnectionStatus {
        self.engine.snapshot().connections.remove(0)
    }
}

/// Turns all ends until `done`. Virtual time passes only if `done` lets it.
#[track_caller]
pub fn run<E: AsMut<[End]> + ?Sized>(ends: &mut E, mut done: impl FnMut(&mut E) -> bool) {
    let watchdog = Watchdog::new();
    while !done(ends) {
        round(ends.as_mut(), &watchdog);
    }
}

/// Waits for work, and turns each end once. Within [`run`], this would be compiled for each of its callers.
#[track_caller]
fn round(ends: &mut [End], watchdog: &Watchdog) {
    assert!(
        watchdog.has_time(),
        "not in {WATCHDOG:?}: {:#?}",
        ends.iter().map(|end| end.engine.snapshot().to_string()).collect::<Vec<_>>()
    );
    if ends.iter_mut().all(|end| end.engine.next_due().is_none_or(|due| due.at > end.now)) {
        pause(ends.iter_mut().map(|end| &mut end.engine));
    }
    ends.iter_mut().for_each(End::turn);
}

/// Waits until the first end is connected to all others.
pub fn ready<E: AsMut<[End]>>(mut ends: E) -> E {
    run(ends.as_mut(), |ends| {
        ends.iter().map(|end| end.host.ready).sum::<usize>() == 2 * (ends.len() - 1) && is_answered(ends)
    });
    ends
}

pub fn pass(ends: &mut [End], time: Duration) {
    for end in ends {
        end.now += time;
    }
}

/// Lets whole seconds pass, and waits for the answer to each probe.
pub fn pass_seconds(ends: &mut [End], seconds: u32) {
    for _ in 0..seconds {
        pass(ends, s(1));
        ends.iter_mut().for_each(End::turn);
        run(ends, |ends| is_answered(ends));
    }
}

fn is_answered(ends: &[End]) -> bool {
    ends.iter().all(|end| end.engine.snapshot().connections.iter().all(|each| each.asks == 0))
}

#[track_caller]
pub fn assert_no_loss(ends: &[End]) {
    for end in ends {
        assert_eq!(end.host.lost, [], "{:?}", end.way);
    }
}

/// Runs a stop or a drop whose peers take all its records, so it must end before its limit of 200 ms.
#[track_caller]
pub fn with_time_to_stop(stop: impl FnOnce()) {
    let begin = clock::now();
    stop();
    let took = clock::now() - begin;
    assert!(took < ms(200), "the stop took {took:?}");
}

/// Stops and drops a sender, while another thread turns the receiver until it has lost that sender.
#[track_caller]
pub fn stop_beside(mut receiver: End, mut sender: End) -> End {
    let turns = std::thread::spawn(move || {
        // `run` would make this thread a driver of its own, and the sender's clock would not wait for it.
        let watchdog = Watchdog::new();
        while receiver.host.lost.is_empty() {
            watchdog.check("the receiver loses its sender");
            receiver.engine.wait(Some(ms(100))).unwrap();
            receiver.now = Instant::now();
            receiver.turn();
        }
        receiver
    });
    with_time_to_stop(|| sender.engine.stop(&mut sender.host));
    drop(sender);
    turns.join().unwrap()
}
