//! The host of the node: sends its records and handles the engine's events.

use std::thread;
use std::time::{Duration, Instant};

use wakeful::{
    ChannelName, Completion, Confirmation, DeclineReason, Endpoint, Engine, Event, Failure, Host, MeshName,
    Outbox, Peer, Pressure, RejectReason, SendError, SessionEvent, Target,
};

use crate::bridge::Bridge;
use crate::hosting::answers::Answers;
use crate::hosting::flags::{CommonFlags, Publication};
use crate::hosting::pace::Pace;
use crate::hosting::registry::Registry;
use crate::lines::objects::{Certificate, FANOUT, Snapshot, ms};
use crate::lines::records::{Record, Sender, copies_for_line};
use crate::lines::words::{capital, failed, lost};
use crate::lines::{Form, Line, Lines};
use crate::logger::with_flags;
use crate::node::ending::Stop;
use crate::node::files::Files;
use crate::node::once::Once;
use crate::node::sessions::Sessions;
use crate::output::{self, say};
use crate::tls::TlsFlags;

/// The longest sleep of the loop. A command or a signal waits no longer than this.
pub const RESPONSE_MAX: Duration = Duration::from_millis(50);
/// The number of records that a flood sends between two turns.
const FLOOD_PER_TURN: usize = 64;

/// The state of the node, changed by events.
pub struct Node {
    pub lines: Lines,
    pub echo: bool,
    pub registry: Registry,
    slow: Duration,
    pub sends: Vec<Sends>,
    /// The host names that the node dials, if any.
    pub names: Option<wakeful_dns::Follower>,
    /// Whether the loop must end, after a drain or a `stop`.
    pub is_done: bool,
    answers: Answers,
    sessions: Sessions,
    pub once: Option<Once>,
    /// How many published records `--count` still wants.
    pub records_left: Option<u64>,
    /// The messages whose lines wait for the end of the turn. The engine must not confirm what no line shows.
    unprinted: Vec<Confirmation>,
    pub stop: Option<Stop>,
    pub tls: TlsFlags,
    pub files: Files,
    /// It takes all records, if the node has one.
    pub bridge: Option<Bridge>,
}

/// A record that is sent repeatedly.
pub struct Sends {
    /// The mesh of the channel; `None` for ClientServer and fanout.
    mesh: Option<MeshName>,
    channel: ChannelName,
    what: Sent,
    /// `None` in a flood.
    pace: Option<Pace>,
    /// The error of the last send, if it failed.
    refused: Option<SendError>,
}

pub enum Sent {
    Message(String),
    Request { text: String, timeout: Duration },
    Record(Publication),
}

impl Sends {
    pub fn new(channel: ChannelName, what: Sent, pace: Option<Pace>) -> Self {
        Self { mesh: None, channel, what, pace, refused: None }
    }

    /// Sends to a channel of this mesh instead.
    pub fn across(self, mesh: MeshName) -> Self {
        Self { mesh: Some(mesh), ..self }
    }

    pub fn next(&self) -> Option<Instant> {
        self.pace.as_ref().map(|pace| pace.next)
    }

    fn send(&self, outbox: &mut Outbox<'_>) -> Result<(), SendError> {
        let target = match &self.mesh {
            Some(mesh) => Target::MeshChannel(mesh, &self.channel),
            None => Target::Channel(&self.channel),
        };
        match &self.what {
            Sent::Message(text) => outbox.send(target, &[text.as_bytes()]),
            Sent::Request { text, timeout } => outbox.request(target, &[text.as_bytes()], *timeout).map(drop),
            Sent::Record(Publication { topic, text }) => {
                outbox.publish(&self.channel, topic.as_bytes(), &[text.as_bytes()])
            }
        }
    }

    /// Sends the records that are due.
    fn send_due(&mut self, outbox: &mut Outbox<'_>, now: Instant) {
        // A flood that has met a full queue rests until `Event::Writable`.
        if self.pace.is_none() && self.refused == Some(SendError::WouldBlock) {
            return;
        }
        let due = self.pace.as_mut().map_or(FLOOD_PER_TURN, |pace| usize::from(pace.is_due(now)));
        for _ in 0..due {
            let refused = self.send(outbox).err();
            if let Some(error) = refused.filter(|error| self.is_news(*error)) {
                match self.what {
                    Sent::Message(_) => say!("the message was not sent: {error}"),
                    Sent::Request { .. } => say!("the request was not sent: {error}"),
                    Sent::Record(_) => say!("the record was not published: {error}"),
                }
            }
            self.refused = refused;
            if refused.is_some() {
                break;
            }
        }
    }

    /// Returns the longest sleep of the loop that this record permits.
    fn sleep_max(&self) -> Duration {
        match (&self.pace, self.refused) {
            (None, None) => Duration::ZERO,
            _ => RESPONSE_MAX,
        }
    }

    /// Returns true if an error must be reported. An error that repeats is reported once. A flood reports no
    /// full queue and no limit on requests.
    fn is_news(&self, error: SendError) -> bool {
        let is_limit = matches!(error, SendError::WouldBlock | SendError::TooManyRequests);
        self.refused != Some(error) && !(is_limit && self.pace.is_none())
    }
}

impl Node {
    pub fn new(topology: &'static str, common: &CommonFlags) -> Self {
        Self {
            lines: Lines::new(topology, if common.quiet { Form::NoRecords } else { Form::All }),
            echo: false,
            registry: Registry::default(),
            slow: common.slow,
            sends: Vec::new(),
            names: None,
            is_done: false,
            answers: Answers::default(),
            files: Files::default(),
            bridge: None,
            sessions: Sessions::default(),
            once: None,
            records_left: None,
            unprinted: Vec::new(),
            stop: None,
            tls: common.connection.tls.clone(),
        }
    }

    /// Returns the longest sleep of the loop that all pending work permits.
    pub fn sleep_max(&self) -> Duration {
        self.sends.iter().map(Sends::sleep_max).fold(RESPONSE_MAX, Duration::min)
    }

    /// Sends the records that are due.
    pub fn send(&mut self, outbox: &mut Outbox<'_>, now: Instant) {
        for sends in &mut self.sends {
            sends.send_due(outbox, now);
        }
    }

    /// Finishes the accepted work for at most this long. The node is done at `Event::Stopped`.
    pub fn drain(&mut self, engine: &mut Engine, time: Duration) {
        self.sends.clear();
        if let Some(bridge) = &mut self.bridge {
            return bridge.drain(time);
        }
        engine.set_pressure(Pressure::Running);
        self.is_done |= engine.drain(Instant::now() + time).is_err();
    }

    pub fn report(&mut self, engine: &Engine) {
        let snapshot = engine.snapshot();
        if let Some(bridge) = &mut self.bridge {
            bridge.follow(&snapshot);
        }
        self.report_bridge();
        self.lines.print(Line::Snapshot(&Snapshot::of(&snapshot)));
    }

    fn report_bridge(&mut self) {
        if let Some(bridge) = &self.bridge {
            self.lines.print(Line::Bridged(bridge.counts()));
        }
    }

    fn wake_floods(&mut self) {
        for flood in self.sends.iter_mut().filter(|sends| sends.pace.is_none()) {
            flood.refused.take_if(|error| *error == SendError::WouldBlock);
        }
    }

    /// Writes the lines that wait, and confirms their messages.
    pub fn end_turn(&mut self, outbox: &mut Outbox<'_>) {
        self.lines.end_turn();
        for message in self.unprinted.drain(..) {
            if self.lines.failure.is_none() {
                outbox.confirm(message);
            } else {
                outbox.confirm_discarded(message);
            }
        }
    }

    /// Takes the time of `--slow` for a record.
    fn work(&mut self, outbox: &mut Outbox<'_>) {
        if !self.slow.is_zero() {
            self.end_turn(outbox);
            thread::sleep(self.slow);
        }
    }

    fn completed(&mut self, outcome: Completion<'_>, outbox: &mut Outbox<'_>) {
        let outcome = match outcome {
            Completion::Reply(parts) => {
                self.work(outbox);
                let parts = parts.slices();
                return self.lines.record(Record::Completed { outcome: "Reply", parts: &parts });
            }
            Completion::Declined(kind) => kind.to_string(),
            Completion::Unanswered(why) => capital(why.name()),
            _ => "Unknown".to_owned(),
        };
        self.lines.record(Record::Completed { outcome: &outcome, parts: &[] });
    }

    fn print_call(&mut self, event: &'static str, peer: &Peer, channel: Option<&str>, parts: &[&[u8]]) {
        let from = Sender { name: peer.topology().as_str(), rid: Some(peer.rid()) };
        self.lines.record(Record::Call { event, from, channel, parts });
    }

    fn handle(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        let (lines, tls) = (&mut self.lines, |shown: Option<_>| shown.map(Certificate::of));
        match event {
            Event::Admitted { peer, .. } => lines.peer(peer, Line::Admitted { tls: tls(peer.certificate()) }),
            Event::Ready { peer } => lines.peer(peer, Line::Ready { tls: tls(peer.certificate()) }),
            Event::StateChanged { peer, state, .. } => {
                lines.peer(peer, Line::State { state: state.to_string() });
            }
            Event::Missed { peer, asks } => lines.peer(peer, Line::Missed { asks }),
            Event::Lost { peer, reason } => lines.peer(peer, Line::Lost { reason: lost(reason) }),
            Event::Disconnected { peer, reason, unhandled, .. } => {
                lines.peer(peer, Line::Disconnected { reason: lost(reason), unhandled });
            }
            Event::Writable { .. } => self.wake_floods(),
            Event::Failed { topology, endpoint, failure, attempt, .. } => {
                let line = Line::Refused { reason: failed(failure), attempt };
                lines.endpoint(topology.as_str(), endpoint.as_str(), None, line);
                advise(endpoint, failure, lines.topology == FANOUT);
            }
            Event::Message { peer, channel, parts, .. } => {
                self.work(outbox);
                if self.lines.form == Form::All {
                    self.unprinted.extend(outbox.defer_confirmation(peer.connection()));
                }
                self.print_call("message", peer, channel, &parts.slices());
            }
            Event::Request { peer, channel, parts, token, .. } => {
                let parts = parts.slices();
                self.work(outbox);
                self.print_call("request", peer, channel, &parts);
                self.lines.flush_before_answer();
                let answer = if self.echo { Ok(&parts[..]) } else { Err(DeclineReason::NotConfigured) };
                self.answers.give(peer.connection(), token.claim(), answer, outbox);
            }
            Event::Completed { outcome, .. } => self.completed(outcome, outbox),
            Event::PublisherReady { publisher } => {
                lines.publisher(publisher, Line::PublisherReady { tls: tls(publisher.certificate()) });
            }
            Event::PublisherLost { publisher, reason } => {
                lines.publisher(publisher, Line::PublisherLost { reason: lost(reason) });
            }
            Event::Published { .. } | Event::Gap { .. } if self.records_left == Some(0) => {}
            Event::Published { publisher, topic, parts, sequence, .. } => {
                self.work(outbox);
                self.lines.published(publisher, topic, &parts.slices(), sequence.map(|it| it.number));
                self.records_left = self.records_left.map(|left| left - 1);
                self.is_done |= self.records_left == Some(0);
                if publisher.keeps_latest() && self.lines.form != Form::NoRecords {
                    self.lines.flush();
                    output::await_reader();
                }
            }
            Event::Gap { publisher, topic, missed, .. } => lines.gap(publisher, topic, missed),
            Event::Session(event) => {
                if matches!(event, SessionEvent::Message { .. } | SessionEvent::Request { .. }) {
                    self.work(outbox);
                }
                self.sessions.on_event(event.into(), self.echo, &mut self.lines, outbox);
            }
            Event::Stalled { unwatched } => lines.print(Line::Stall { unwatched_ms: ms(unwatched) }),
            Event::Stopped { unfinished, is_complete, .. } => {
                (self.is_done, self.stop) = (true, Some(Stop { unfinished, is_complete }));
                self.report_bridge();
                self.lines.print(Line::Stopped {
                    replies: unfinished.replies,
                    requests: unfinished.requests,
                    drain_complete: is_complete,
                });
            }
            _ => {}
        }
    }
}

/// Names the flag that mends a failed dial, if one does. The engine reports each reason once until it has connected.
fn advise(endpoint: &Endpoint, failure: Failure, is_subscriber: bool) {
    let at = endpoint.as_str();
    match failure {
        Failure::WrongSocket(kind) => say!("hint: {at} is {kind}; check the port"),
        Failure::Numbered | Failure::NotNumbered | Failure::Unexpected(RejectReason::ChannelMismatch)
            if is_subscriber =>
        {
            say!("hint: {at}: {}", with_flags(&failure));
        }
        _ => {}
    }
}

impl Host for Node {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        let copies = match (&self.bridge, self.lines.form) {
            (Some(_), _) => 2,
            (None, Form::NoRecords) => self.echo.into(),
            (None, _) => copies_for_line(&event),
        };
        let Some(event) = outbox.check_copies(event, copies) else { return };
        if let Some(once) = &mut self.once {
            once.look_at(&event);
        }
        self.answers.look_at(&event, outbox);
        let left = match &mut self.bridge {
            Some(bridge) => bridge.on_event(event, outbox),
            None => Some(event),
        };
        if let Some(event) = left {
            self.handle(event, outbox);
        }
        if std::mem::take(&mut self.answers.too_large) > 0 {
            say!("a reply was not sent: it is larger than the caller accepts");
        }
        if self.lines.failure.is_some() {
            outbox.set_pressure(Pressure::Paused);
        }
    }
}
