//! A player's handlers and calls. After `WouldBlock` it waits for the engine's event, so a lost one shows as a hang.

use std::collections::HashMap;
use std::time::Duration;
use std::{fmt, thread};

use wakeful::{
    Answerable, CloseReason, Completion, Confirmation, ConnectionId, Endpoint, Engine, Event, HostState,
    Outbox, Packet, Peer, PublisherInfo, ReplyError, ReplyToken, RequestId, SendError, SessionEvent,
    SessionId, SessionOutcome, Target, Unclaimed,
};
use wakeful_benchkit::options::option;
use wakeful_testkit::Dice;

use crate::player::say;
use crate::record::{self, HEAD_BYTES};
use crate::settings::{self, TOPICS, channel, is_on};

/// Longer than a scene, so that a lost request or reply shows as a hang.
const REQUEST_TIME: Duration = Duration::from_secs(3600);

type Sent = Result<Option<RequestId>, SendError>;

fn subscribers(engine: &Engine, topic: &str) -> usize {
    engine.reach(&channel(), topic.as_bytes()).map_or(0, |reach| reach.subscribers)
}

#[derive(Clone, PartialEq, Debug)]
enum Way {
    Peer(ConnectionId),
    Session(SessionId),
    Publisher(Endpoint),
    Subscribers,
}

#[derive(Debug)]
struct Link {
    way: Way,
    /// The peer's seat and a number.
    name: String,
    /// Whether it is ready, and its host serves.
    is_serving: bool,
    is_blocked: bool,
    /// How many records are still to be sent.
    planned: u64,
    /// Requests that wait for their replies, with their ids.
    owed: Vec<(ReplyToken, u32)>,
}

impl Link {
    fn has_work(&self) -> bool {
        !self.is_blocked && (self.planned > 0 || !self.owed.is_empty())
    }
}

struct Habits {
    defers_confirmations: bool,
    defers_replies: bool,
    calls_in_handlers: bool,
}

pub struct Host {
    pub dice: Dice,
    pub handler_time: Duration,
    pub last_id: u32,
    pub is_stopped: bool,
    role: String,
    peers: Vec<(String, Endpoint)>,
    links: Vec<Link>,
    links_ever: usize,
    bytes_max: usize,
    requests: HashMap<RequestId, u32>,
    unconfirmed: Vec<Confirmation>,
    habits: Habits,
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} open requests; {:?}", self.requests.len(), self.links)
    }
}

impl Host {
    pub fn new() -> Self {
        let mut host = Self {
            dice: Dice(option("--seed").unwrap()),
            handler_time: Duration::ZERO,
            last_id: 0,
            is_stopped: false,
            role: settings::role(),
            peers: settings::peers(),
            links: Vec::new(),
            links_ever: 0,
            bytes_max: 1000,
            requests: HashMap::new(),
            unconfirmed: Vec::new(),
            habits: Habits {
                defers_confirmations: is_on("--deferred-confirmations"),
                defers_replies: is_on("--deferred-replies"),
                calls_in_handlers: is_on("--calls-in-handlers"),
            },
        };
        if host.role == "publisher" {
            host.admit(Way::Subscribers, "*");
        }
        host
    }

    pub fn plan(&mut self, count: u64, bytes_max: usize) {
        self.bytes_max = bytes_max.min(option("--payload-bytes").unwrap_or(usize::MAX));
        let is_open = |link: &Link| match link.way {
            Way::Publisher(_) => false,
            Way::Subscribers => true,
            _ => link.is_serving,
        };
        for link in self.links.iter_mut().filter(|link| is_open(link)) {
            link.planned = count;
        }
    }

    pub fn serving(&self) -> usize {
        self.links.iter().filter(|link| link.is_serving).count()
    }

    pub fn unfinished(&self) -> u64 {
        let calls: u64 = self.links.iter().map(|link| link.planned + link.owed.len() as u64).sum();
        calls + (self.requests.len() + self.unconfirmed.len()) as u64
    }

    pub fn has_work(&self) -> bool {
        !self.unconfirmed.is_empty() || self.links.iter().any(Link::has_work)
    }

    pub fn close_one(&mut self, engine: &mut Engine) {
        match self.links.get(self.dice.index(self.links.len().max(1))).map(|link| &link.way) {
            Some(Way::Peer(connection)) => engine.close(*connection),
            Some(Way::Session(session)) => engine.close_session(*session, CloseReason::Idle, "enough"),
            _ => false,
        };
    }

    pub fn mark(&mut self, engine: &mut Engine) {
        if engine.send_beacon(&channel()).is_ok() {
            let bytes = record::make(self.last_id + 1, HEAD_BYTES);
            let stream = ("a", subscribers(engine, "a"));
            let result = engine.publish(&channel(), b"a", &record::parts(&bytes));
            self.note(0, stream, &bytes, result.map(|()| None));
        }
    }

    /// Makes the calls between two turns.
    pub fn work(&mut self, engine: &mut Engine) {
        for _ in 0..self.unconfirmed.len().div_ceil(2) {
            engine.confirm(self.unconfirmed.swap_remove(self.dice.index(self.unconfirmed.len())));
        }
        if !self.has_work() {
            return;
        }
        let calls: usize = option("--calls-per-turn").unwrap_or(100);
        let per_outbox = option("--calls-per-outbox").unwrap_or(calls).min(calls);
        for _ in 0..calls / per_outbox {
            let Some(at) = self.able() else { break };
            match self.links[at].way {
                // With deferred flushing, the engine's own `send` has a path of its own.
                Way::Peer(to) if per_outbox == 1 && self.links[at].planned > 0 && self.dice.roll(2) == 0 => {
                    let bytes = self.draw(0);
                    let result = engine.send(Target::Peer(to), &record::parts(&bytes));
                    self.note(at, ("message", 1), &bytes, result.map(|()| None));
                }
                _ => {
                    let reach = TOPICS.map(|topic| subscribers(engine, topic));
                    let mut outbox = engine.outbox();
                    (0..per_outbox).try_for_each(|_| self.call(&mut outbox, reach));
                }
            }
        }
    }

    /// Draws a link that has a call to make.
    fn able(&mut self) -> Option<usize> {
        let able: Vec<usize> = (0..self.links.len()).filter(|&at| self.links[at].has_work()).collect();
        self.dice.pick(&able)
    }

    fn draw(&mut self, bytes_min: usize) -> Vec<u8> {
        record::make(self.last_id + 1, record::draw_size(&mut self.dice, self.bytes_max).max(bytes_min))
    }

    /// Makes one call, if there is one to make. `reach` has the subscribers of each topic.
    fn call(&mut self, outbox: &mut Outbox<'_>, reach: [usize; 3]) -> Option<()> {
        let at = self.able()?;
        if let Some((token, id)) = self.links[at].owed.pop() {
            let left = self.reply(outbox, at, token, id);
            self.links[at].owed.extend(left.map(|token| (token, id)));
            return Some(());
        }
        let asks = matches!(self.role.as_str(), "client" | "node" | "dialler") && self.dice.roll(3) == 0;
        let bytes = self.draw(if asks { HEAD_BYTES } else { 0 });
        let (parts, packet) = (record::parts(&bytes), Packet::new("record", &bytes));
        let mut stream = (if asks { "request" } else { "message" }, 1);
        let result = match self.links[at].way {
            Way::Peer(to) if asks => outbox.request(Target::Peer(to), &parts, REQUEST_TIME).map(Some),
            Way::Peer(to) => outbox.send(Target::Peer(to), &parts).map(|()| None),
            Way::Session(to) if asks => outbox.session_request(to, packet, REQUEST_TIME).map(Some),
            Way::Session(to) => outbox.push(to, packet).map(|()| None),
            _ => {
                let topic = [0, 0, 0, 0, 0, 1, 1, 2][self.dice.index(8)];
                stream = (TOPICS[topic], reach[topic]);
                outbox.publish(&channel(), stream.0.as_bytes(), &parts).map(|()| None)
            }
        };
        self.note(at, stream, &bytes, result);
        Some(())
    }

    fn note(&mut self, at: usize, (stream, peers): (&str, usize), bytes: &[u8], result: Sent) {
        use SendError::{RouteNotConnected, ShuttingDown, UnknownChannel, WouldBlock};
        let (link, id, size) = (&mut self.links[at], record::id_of(bytes), bytes.len());
        match result {
            Ok(request) => {
                say!("sent {} {stream} {id} {size} {peers}", link.name);
                self.requests.extend(request.map(|request| (request, id)));
                (self.last_id, link.planned) = (self.last_id + 1, link.planned.saturating_sub(1));
            }
            Err(WouldBlock) => link.is_blocked = true,
            Err(error @ (RouteNotConnected(_) | ShuttingDown | UnknownChannel)) => {
                say!("refused {} {error:?}", link.name);
                link.planned = 0;
            }
            Err(error) => panic!("a call of {size} bytes to {} failed: {error:?}", link.name),
        }
    }

    /// Returns the token if the queue is full.
    fn reply<T: Answerable>(&mut self, outbox: &mut Outbox<'_>, at: usize, token: T, id: u32) -> Option<T> {
        let bytes = record::make(id, record::draw_size(&mut self.dice, self.bytes_max));
        let result = match self.links[at].way {
            Way::Session(_) => outbox.session_reply(token, Packet::new("record", &bytes)),
            _ => outbox.reply(token, &record::parts(&bytes)),
        };
        match result {
            Err(ReplyError { error: SendError::WouldBlock, token, .. }) => {
                self.links[at].is_blocked = true;
                Some(token)
            }
            Ok(()) => {
                say!("replied {} request {id} {}", self.links[at].name, bytes.len());
                None
            }
            Err(ReplyError { error: SendError::RequestGone | SendError::RouteNotConnected(_), .. }) => None,
            Err(ReplyError { error, .. }) => panic!("the reply to {id} failed: {error:?}"),
        }
    }

    fn open(&mut self, way: &Way, seat: &str) {
        if self.links.iter().all(|link| link.way != *way) {
            self.admit(way.clone(), seat);
        }
        self.link(way).is_serving = true;
        say!("ready {}", self.link(way).name);
    }

    /// The last records of a peer that stops can come without `Ready`.
    fn admit(&mut self, way: Way, seat: &str) {
        self.links_ever += 1;
        let name = format!("{seat} {}", self.links_ever);

        self.links.push(Link {
            way,
            name,
            is_serving: false,
            is_blocked: false,
            planned: 0,
            owed: Vec::new(),
        });
    }

    fn find(&self, way: &Way) -> usize {
        self.links.iter().position(|link| link.way == *way).expect("the link of an event is known")
    }

    fn link(&mut self, way: &Way) -> &mut Link {
        let at = self.find(way);
        &mut self.links[at]
    }

    fn lose(&mut self, way: &Way, reason: &dyn fmt::Debug, pending: u64, discarded: u64) {
        let link = self.links.remove(self.find(way));
        say!("lost {} {reason:?} {pending} {discarded}", link.name);
    }

    fn take(&mut self, way: &Way, stream: &str, parts: &[&[u8]]) -> u32 {
        let (id, size) = record::check(parts, !matches!(way, Way::Session(_)));
        say!("got {} {stream} {id} {size}", self.link(way).name);
        thread::sleep(self.handler_time);
        id
    }

    fn answer(&mut self, outbox: &mut Outbox<'_>, way: &Way, parts: &[&[u8]], token: Unclaimed<'_>) {
        let (id, at) = (self.take(way, "request", parts), self.find(way));
        let is_deferred = self.habits.defers_replies;
        let left = if is_deferred { Some(token) } else { self.reply(outbox, at, token, id) };
        assert!(
            is_deferred || left.is_none() || matches!(way, Way::Session(_)),
            "a handler's reply was blocked"
        );
        self.links[at].owed.extend(left.map(|token| (token.claim(), id)));
    }

    fn complete(&mut self, request: RequestId, outcome: Result<(u32, usize), String>) {
        let id = self.requests.remove(&request).expect("a request ends once");
        if let Ok((answered, _)) = outcome {
            assert!(answered == id || answered == 0, "request {id} got the reply to {answered}");
        }
        say!("done {id} {}", outcome.map_or_else(|outcome| outcome, |(_, size)| format!("Reply {size}")));
    }

    fn seat(&self, publisher: &PublisherInfo) -> String {
        self.peers.iter().find(|(_, endpoint)| endpoint == publisher.endpoint()).unwrap().0.clone()
    }

    fn on_session(&mut self, event: SessionEvent<'_>, outbox: &mut Outbox<'_>) {
        match event {
            SessionEvent::Opened { session, .. } => {
                let seat = self.peers.first().map_or("*".into(), |(seat, _)| seat.clone());
                self.open(&Way::Session(session.id()), &seat);
            }
            SessionEvent::Closed { session, end, .. } => self.lose(&Way::Session(session.id()), &end, 0, 0),
            SessionEvent::Writable { session, .. } => {
                self.link(&Way::Session(session.id())).is_blocked = false;
            }
            SessionEvent::Message { session, packet, .. } => {
                self.take(&Way::Session(session.id()), "message", &[packet.payload()]);
            }
            SessionEvent::Request { session, packet, token, .. } => {
                self.answer(outbox, &Way::Session(session.id()), &[packet.payload()], token);
            }
            SessionEvent::Completed { request, outcome, .. } => {
                let outcome = match outcome {
                    SessionOutcome::Response(packet) => Ok(record::check(&[packet.payload()], false)),
                    SessionOutcome::Error(packet) => {
                        let error: serde_json::Value = serde_json::from_slice(packet.payload()).unwrap();
                        Err(format!("Declined({})", error["code"].as_str().unwrap()))
                    }
                    outcome => Err(format!("{outcome:?}")),
                };
                self.complete(request, outcome);
            }
            event => say!("event {event:?}"),
        }
    }
}

impl wakeful::Host for Host {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        assert!(!self.is_stopped, "an event follows `Stopped`: {event:?}");
        let to = |peer: &Peer| Way::Peer(peer.connection());
        let from = |publisher: &PublisherInfo| Way::Publisher(publisher.endpoint().clone());
        let seat = |peer: &Peer| String::from_utf8_lossy(peer.rid().as_bytes()).into_owned();
        match event {
            Event::Session(event) => self.on_session(event, outbox),
            Event::Admitted { peer, .. } => self.admit(to(peer), &seat(peer)),
            Event::Ready { peer, .. } => self.open(&to(peer), &seat(peer)),
            Event::StateChanged { peer, state, .. } => {
                self.link(&to(peer)).is_serving = state == HostState::Serving;
            }
            Event::Writable { peer: Some(peer), .. } => self.link(&to(peer)).is_blocked = false,

            Event::Lost { peer, reason, .. } => {
                let delivery = peer.delivery().unwrap();
                self.lose(&to(peer), &reason, delivery.pending, delivery.discarded);
            }
            Event::Message { peer, parts, .. } => {
                if self.habits.defers_confirmations {
                    self.unconfirmed.extend(outbox.defer_confirmation(peer.connection()));
                }
                self.take(&to(peer), "message", &parts.slices());
            }
            Event::Request { peer, parts, token, .. } => {
                self.answer(outbox, &to(peer), &parts.slices(), token);
            }
            Event::Completed { request, outcome: Completion::Reply(parts), .. } => {
                self.complete(request, Ok(record::check(&parts.slices(), true)));
            }
            Event::Completed { request, outcome, .. } => self.complete(request, Err(format!("{outcome:?}"))),
            Event::PublisherReady { publisher, .. } => self.open(&from(publisher), &self.seat(publisher)),
            Event::PublisherLost { publisher, reason, .. } => self.lose(&from(publisher), &reason, 0, 0),
            Event::Published { publisher, topic, parts, .. } => {
                self.take(&from(publisher), &String::from_utf8_lossy(topic), &parts.slices());
            }
            Event::Gap { publisher, topic, missed, .. } => {
                say!("gap {} 0 {} {missed}", self.seat(publisher), topic.escape_ascii());
            }
            Event::Stopped { .. } => {
                let is_clean =
                    self.requests.is_empty() && self.links.iter().all(|link| link.way == Way::Subscribers);
                assert!(is_clean, "`Stopped` comes before an end: {self}");
                self.is_stopped = true;
            }
            Event::Failed { endpoint, failure, .. } => say!("failed {endpoint} {failure:?}"),
            _ => {}
        }
        if self.habits.calls_in_handlers && self.role != "publisher" && !self.is_stopped {
            self.call(outbox, [0; 3]);
        }
    }
}
