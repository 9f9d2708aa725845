//! The two ends with an engine: the server, and the client.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use wakeful::{
    BindEndpoint, ChannelName, Completion, Config, Endpoint, Engine, Event, Host, Lanes, MeshName, MeshNode,
    Outbox, Rid, SendError, Server,
};

use super::other_end::{HANDLED, Kind, Shape, Work};
use super::support::{CHANNEL, keys, option};

const PATIENCE: Duration = Duration::from_secs(60);
/// The most one-way records that the client sends between two turns.
const BATCH: usize = 256;

/// The host of both ends.
#[derive(Default)]
struct Seen {
    ready: bool,
    messages: usize,
    /// The number of messages that arrive before the timer starts.
    begins_at: usize,
    begin: Option<Instant>,
    replied: usize,
}

impl Host for Seen {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Message { .. } => {
                if self.messages == self.begins_at {
                    self.begin = Some(Instant::now());
                }
                self.messages += 1;
                HANDLED.store(self.messages, Ordering::Relaxed);
            }
            Event::Request { parts, token, .. } => {
                outbox.reply(token, &[parts.get(0).unwrap_or_default()]).unwrap();
            }
            Event::Completed { outcome, .. } => {
                assert!(matches!(outcome, Completion::Reply(_)), "{outcome:?}");
                self.replied += 1;
            }
            Event::Ready { .. } => self.ready = true,
            event => assert!(
                matches!(event, Event::Admitted { .. } | Event::Lost { .. } | Event::Writable { .. }),
                "{event:?}"
            ),
        }
    }
}

fn channel() -> ChannelName {
    ChannelName::new(CHANNEL).unwrap()
}

fn mesh() -> MeshName {
    MeshName::new(CHANNEL).unwrap()
}

fn rid(name: &str) -> Rid {
    Rid::new(name).unwrap()
}

pub fn serve(kind: Kind, shape: Shape, work: Work) {
    let any = || -> BindEndpoint { "tcp://127.0.0.1:0".parse().unwrap() };
    let mut engine = Engine::new(Config::default()).unwrap();
    let bound = if shape == Shape::Star {
        let mut server = Server::new(channel(), rid("server"), any());
        if kind.is_keyed() {
            server = server.keys(keys::shared());
        }
        engine.serve(server).unwrap()
    } else {
        let mut node =
            MeshNode::new(mesh(), rid("server")).listen(Lanes { application: any(), completion: any() });
        if kind.is_keyed() {
            node = node.keys(keys::shared());
        }
        engine.join(node).unwrap().unwrap().application
    };
    println!("{bound}");
    let records = if let Work::Count { records } = work { records } else { usize::MAX };
    let mut seen = Seen { begins_at: records / 10, ..Seen::default() };
    loop {
        let report = engine.turn(&mut seen);
        if seen.messages >= records {
            break;
        }
        if !report.work_left {
            engine.wait(Some(PATIENCE)).unwrap();
        }
    }
    println!("{}", seen.begin.unwrap().elapsed().as_nanos());
    // Answers the client's probes until the parent ends this process.
    loop {
        engine.wait(Some(PATIENCE)).unwrap();
        engine.turn(&mut seen).polled().unwrap();
    }
}

pub struct Client {
    engine: Engine,
    seen: Seen,
    shape: Shape,
    channel: ChannelName,
    mesh: MeshName,
    server: Rid,
    payload: Vec<u8>,
    sends_an_outbox: usize,
}

impl Client {
    pub fn start(kind: Kind, shape: Shape, endpoint: &str, bytes: usize) -> Self {
        let mut endpoint: Endpoint = endpoint.parse().unwrap();
        if kind.is_keyed() {
            endpoint = endpoint.with_key(keys::shared().public);
        }
        let mut engine = Engine::new(Config::default()).unwrap();
        if shape == Shape::Star {
            engine
                .connect(
                    wakeful::Client::new(channel(), rid(&format!("client-{}", std::process::id())))
                        .server(endpoint),
                )
                .unwrap();
        } else {
            engine.join(MeshNode::new(mesh(), rid("client")).peer(endpoint)).unwrap();
        }
        let mut client = Self {
            engine,
            seen: Seen::default(),
            shape,
            channel: channel(),
            mesh: mesh(),
            server: rid("server"),
            payload: vec![7; bytes],
            sends_an_outbox: option("--outbox").unwrap_or(BATCH),
        };
        let begin = Instant::now();
        while !client.seen.ready {
            client.step(Some(Duration::from_millis(1)));
            assert!(begin.elapsed() < PATIENCE, "not ready");
        }
        client
    }

    pub fn step(&mut self, wait_max: Option<Duration>) {
        if let Some(wait_max) = wait_max {
            self.engine.wait(Some(wait_max)).unwrap();
        }
        self.engine.turn(&mut self.seen).polled().unwrap();
    }

    pub fn one_way(&mut self, records: usize) {
        let mut sent = 0;
        while sent < records {
            let end = (sent + BATCH).min(records);
            let mut is_full = false;
            while sent < end && !is_full {
                let wanted = self.sends_an_outbox.min(end - sent);
                let taken = self.burst(wanted);
                sent += taken;
                is_full = taken < wanted;
            }
            self.step(is_full.then_some(Duration::from_millis(1)));
        }
    }

    /// Sends up to `count` records through one outbox. Returns how many the queue accepted.
    fn burst(&mut self, count: usize) -> usize {
        let target = (&self.mesh, &self.server);
        let mut outbox = self.engine.outbox();
        let mut send_one = || match self.shape {
            Shape::Star => outbox.send(&self.channel, &[&self.payload]),
            Shape::Pair => outbox.send(target, &[&self.payload]),
        };
        (0..count).take_while(|_| is_sent(send_one())).count()
    }

    /// Sends up to `count` requests. Returns how many the queue accepted.
    pub fn send(&mut self, count: usize) -> usize {
        let target = (&self.mesh, &self.server);
        let mut outbox = self.engine.outbox();
        let mut request = || match self.shape {
            Shape::Star => outbox.request(&self.channel, &[&self.payload], PATIENCE),
            Shape::Pair => outbox.request(target, &[&self.payload], PATIENCE),
        };
        (0..count).take_while(|_| is_sent(request().map(drop))).count()
    }

    /// Takes the replies that have arrived, and returns their number. With `may_wait`, waits up to 10 ms for
    /// input.
    pub fn replies(&mut self, may_wait: bool) -> usize {
        let before = self.seen.replied;
        self.step(may_wait.then_some(Duration::from_millis(10)));
        self.seen.replied - before
    }
}

fn is_sent(result: Result<(), SendError>) -> bool {
    match result {
        Ok(()) => true,
        Err(SendError::WouldBlock) => false,
        Err(error) => panic!("{error}"),
    }
}
