//! The events that wait for the program, and their bounds. Nothing here needs the GIL before an event is taken out.
//!
//! Each kind of event has a load of its own, so one kind never takes the room of another. When a load is full, its
//! senders are slowed. What cannot be slowed may grow to a ceiling, and is then refused or counted.

mod backpressure;
mod fanout;
mod requests;

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::thread::ThreadId;

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use smallvec::SmallVec;
use wakeful::internal::WaitQueue;
use wakeful::{self as w, Completion, Event, Outbox, Registration, SessionEvent, SessionOutcome};

use self::backpressure::Feeds;
use self::requests::Requests;
use crate::answers::{Duty, Request, SessionRequest, Unsent};
use crate::engine::BaseEngine;
use crate::errors;
use crate::events::{Copied, Message, Origin, Published, Reply};
use crate::notices::{Field, Notice};
use crate::process::Process;
use crate::values::{Packet, RequestId, Session};

/// The ceiling of a load, as a multiple of its bound.
const CEILING: usize = 64;

#[derive(Clone, Copy, Default)]
pub(crate) struct Load {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
}

#[derive(Clone, Copy)]
enum Kind {
    /// Requests and messages for servers and mesh nodes.
    Served,
    /// Messages for clients. Their replies share the connection, so a pause holds those too.
    Pushed,
    Published,
    /// Published records that newer ones replace. More turns add none, so they never crowd the inbox.
    Latest,
    /// Published records of subscribers with backpressure, which `Feeds` bounds.
    Paced,
    Session,
    Notice,
    Gap,
    /// What only the program's own calls cause, and the reports of drops.
    Own,
}

type Numbered = (Copied, Option<w::Sequence>);

pub(crate) enum Item {
    Message(Arc<Origin>, Copied, Option<w::Confirmation>),
    Request(Arc<Origin>, Copied, w::ReplyToken),
    /// The number is a gap that the program must see first.
    Published(Arc<w::PublisherInfo>, SmallVec<u8, 16>, Numbered, u64),
    /// The gap of records that the inbox has dropped. Their number is filled in when it leaves.
    Gap(Arc<w::PublisherInfo>, SmallVec<u8, 16>, u64),
    SessionPacket(&'static str, Arc<w::Session>, Packet),
    SessionRequest(Arc<w::Session>, Packet, w::ReplyToken),
    Ended(w::RequestId, Outcome),
    Notice(Notice),
    Dropped {
        published: u64,
        other: u64,
    },
    /// What is left of a request that was declined within the line. It never leaves.
    Removed,
}

/// Where a waiting request has come in.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Addressee<'a> {
    Topology(&'a w::TopologyName),
    Sessions { channel: &'a w::ChannelName, is_listener: bool },
}

/// How a request of this engine has ended.
pub(crate) enum Outcome {
    Reply(Copied),
    Packet(Packet),
    Declined(w::DeclineReason),
    Failed(Vec<u8>),
    Unanswered(w::Unanswered),
}

/// Who gets the end of a request.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Receiver {
    Inbox,
    Caller,
    Nobody,
}

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Inbox {
    bound: Load,
    /// Whether the program has set `inbox_records_max`.
    has_own_bound: bool,
    /// By how much the ceiling of published records has shrunk, if one was dropped since the inbox last held none.
    shrunk_by: Option<usize>,
    process: Process,
    requests: Requests,
    /// The line of all other events.
    items: VecDeque<(Item, Kind, usize)>,
    /// How many items have left, which is the number of the first.
    popped: u64,
    /// How many of the items are `Item::Removed`.
    removed: usize,
    /// How many events of any kind have been taken or declined.
    departed: u64,
    /// The number of the last record of each topic, for subscribers that keep the latest. It may have left.
    /// A record with a number is listed twice: for its connection, and for its run.
    latest: HashMap<u64, u64>,
    /// What each waiting `Item::Gap` will report, by the key of its topic.
    gaps: HashMap<u64, u64>,
    loads: [Load; 9],
    feeds: Feeds,
    /// What the latest `Item::Dropped` will report, while it waits.
    dropped: Option<(u64, u64)>,
    /// From the start of a drain on: whether an event has been dropped since.
    pub(crate) has_dropped_in_drain: Option<bool>,
    /// The subscribers that drain by themselves, and whether a record of each has been dropped since.
    pub(crate) draining: HashMap<w::ChannelName, bool>,
    /// Whether the servers and nodes, and whether the clients, are paused.
    paused: [bool; 2],
    pub(crate) pausable: Vec<Registration>,
    origins: HashMap<w::ConnectionId, Arc<Origin>>,
    last_origin: Option<Arc<Origin>>,
    last_publisher: Option<Arc<w::PublisherInfo>>,
    /// Each session that has events here, and how many.
    sessions: HashMap<w::SessionId, (Arc<w::Session>, usize)>,
    /// The latest failure to connect of each topology, until a peer of it is ready.
    pub(crate) failures: HashMap<String, String>,
    pub(crate) pending: HashMap<w::RequestId, Receiver>,
    /// The ends of requests that a caller waits for.
    pub(crate) answers: Vec<(w::RequestId, Outcome)>,
    /// Whether a refused call could have another result now.
    pub(crate) has_changed: bool,
    /// False if the engine has a thread, or has given the hint about one already.
    pub(crate) may_suggest_thread: bool,
    /// How many turns have found that.
    pub(crate) changes: u64,
    pub(crate) wants_place: bool,
    /// The requests that wait for a place in a pool, each with its thread if it blocks one.
    pub(crate) pools: WaitQueue<Option<ThreadId>>,
    /// Whether the program has seen a refusal. Calls that wait by themselves need no event.
    pub(crate) wants_writable: bool,
    pub(crate) is_stopped: bool,
    /// The sent messages that were not confirmed when their connections ended.
    pub(crate) unconfirmed: u64,
}

impl Inbox {
    /// The default of `inbox_records_max`.
    const RECORDS_MAX: usize = 1_024;

    pub(crate) fn new(records_max: Option<usize>, bytes_max: Option<usize>) -> Self {
        let bound =
            Load { records: records_max.unwrap_or(Self::RECORDS_MAX), bytes: bytes_max.unwrap_or(4 << 20) };
        Self { bound, has_own_bound: records_max.is_some(), process: Process::own(), ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.items.len() - self.removed + self.requests.len()
    }

    /// Returns how many events have come so far.
    pub(crate) fn end(&self) -> u64 {
        self.departed + self.len() as u64
    }

    /// Returns the number that the next event of the line gets.
    fn next_number(&self) -> u64 {
        self.popped + self.items.len() as u64
    }

    pub(crate) fn ceiling_bytes(&self) -> usize {
        self.bound.bytes.saturating_mul(CEILING)
    }

    #[inline]
    fn reaches(&self, kind: Kind, times: usize) -> bool {
        let load = self.loads[kind as usize];
        load.records >= self.bound.records.saturating_mul(times)
            || load.bytes >= self.bound.bytes.saturating_mul(times)
    }

    /// Returns whether a load that no pause can hold is at its bound.
    pub(crate) fn is_crowded(&self) -> bool {
        self.reaches(Kind::Session, 1) || self.reaches(Kind::Published, 1)
    }

    /// Returns whether turns should be rare. That is the only way to slow sessions, and it delays replies.
    pub(crate) fn wants_rest(&self) -> bool {
        self.reaches(Kind::Session, 1) && !self.awaits_answer()
    }

    /// Returns whether a request is pending, or waits for a place that a late answer may return.
    #[inline]
    fn awaits_answer(&self) -> bool {
        !(self.pending.is_empty() && self.pools.is_empty())
    }

    /// Returns whether a record waits that a newer one could replace.
    pub(crate) fn has_latest(&self) -> bool {
        self.loads[Kind::Latest as usize].records > 0
    }

    /// Returns whether a notice or a gap fits. A small bound on records must not cost the news of peers.
    fn has_room_for_news(&self, kind: Kind) -> bool {
        self.loads[kind as usize].records < self.bound.records.max(Self::RECORDS_MAX).saturating_mul(CEILING)
    }

    /// Adds a notice, or counts it at the ceiling.
    pub(crate) fn push_notice(&mut self, notice: Notice) {
        if self.has_room_for_news(Kind::Notice) || self.is_stopped {
            self.push(Item::Notice(notice), Kind::Notice, 0);
        } else {
            self.count_dropped(0, 1);
        }
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused != [false; 2] || self.feeds.has_resumable()
    }

    /// Returns which ends should be paused. A pause lasts until a sixteenth of the bound is free: soon enough for
    /// a sender that closes to see a slow program make progress.
    #[inline]
    fn due_pauses(&self) -> [bool; 2] {
        let holds = |kind: Kind, times| {
            let load = self.loads[kind as usize];
            let is_near = |load: usize, bound: usize| load > bound - bound.div_ceil(16);
            let is_nearly_full =
                is_near(load.records, self.bound.records) || is_near(load.bytes, self.bound.bytes);
            self.reaches(kind, times) || times == 1 && self.paused[kind as usize] && is_nearly_full
        };
        [holds(Kind::Served, 1), holds(Kind::Pushed, if self.awaits_answer() { CEILING } else { 1 })]
    }

    #[inline]
    pub(crate) fn needs_regulation(&self) -> bool {
        self.due_pauses() != self.paused || self.feeds.has_resumable()
    }

    /// Pauses and resumes the registrations as the loads demand.
    pub(crate) fn regulate(&mut self, outbox: &mut Outbox<'_>) {
        self.feeds.resume(outbox);
        self.paused = self.due_pauses();
        for end in &self.pausable {
            let is_paused = self.paused[usize::from(matches!(end, Registration::Client(_)))];
            let pressure = if is_paused { w::Pressure::Paused } else { w::Pressure::Running };
            // This fails only after a stop.
            let _ = outbox.set_registration_pressure(end, pressure);
        }
    }

    #[inline]
    fn load(&mut self, kind: Kind, bytes: usize) {
        let load = &mut self.loads[kind as usize];
        (load.records, load.bytes) = (load.records + 1, load.bytes + bytes);
    }

    #[inline]
    fn push(&mut self, item: Item, kind: Kind, bytes: usize) {
        self.load(kind, bytes);
        self.items.push_back((item, kind, bytes));
    }

    /// Takes the next event for the program, unless `end` events have departed. Only now is a message confirmed to its sender,
    /// and the engine checks a request again.
    #[inline]
    pub(crate) fn take(&mut self, engine: &mut w::Engine, unsent: &Unsent, end: u64) -> Option<Item> {
        while self.departed < end {
            let item = if self.is_request_next() { self.pop_request() } else { self.take_first(engine) }?;
            match item {
                Item::Removed => {}
                Item::Request(..) | Item::SessionRequest(..) => {
                    match item.with_token(|token, _| engine.check_request(token)) {
                        None => unsent.flush(&mut engine.outbox()),
                        checked => return checked,
                    }
                }
                _ => return Some(item),
            }
        }
        None
    }

    /// Takes the first event of the line.
    #[inline]
    fn take_first(&mut self, engine: &mut w::Engine) -> Option<Item> {
        match &mut self.items.front_mut()?.0 {
            Item::Message(.., confirmation) => {
                confirmation.take().into_iter().for_each(|message| engine.confirm(message));
            }
            Item::Published(publisher, topic, _, missed @ 1..) => {
                let gap = Notice::gap(publisher, topic, std::mem::take(missed));
                // The record must follow its gap. If it could still be replaced, another gap would come first.
                let (publisher, topic) = (Arc::clone(publisher), topic.clone());
                let key = self.key(&publisher, &topic);
                if self.latest.get(&key) == Some(&self.popped) {
                    self.latest.remove(&key);
                }
                return Some(Item::Notice(gap));
            }
            _ => {}
        }
        self.pop()
    }

    #[inline]
    fn unload(&mut self, kind: Kind, bytes: usize, session: Option<w::SessionId>) {
        let load = &mut self.loads[kind as usize];
        (load.records, load.bytes) = (load.records - 1, load.bytes - bytes);
        self.departed += 1;
        if let Some(Entry::Occupied(mut known)) = session.map(|session| self.sessions.entry(session)) {
            known.get_mut().1 -= 1;
            if known.get().1 == 0 {
                known.remove();
            }
        }
    }

    #[inline]
    fn pop(&mut self) -> Option<Item> {
        let (mut item, kind, bytes) = self.items.pop_front()?;
        self.popped += 1;
        let session = match &mut item {
            Item::Removed => {
                self.removed -= 1;
                return Some(item);
            }
            Item::Dropped { published, other } => {
                (*published, *other) = self.dropped.take().unwrap_or_default();
                None
            }
            Item::Gap(publisher, topic, missed) => {
                *missed = self.gaps.remove(&self.key(publisher, topic)).unwrap_or_default();
                None
            }
            Item::Published(publisher, ..) if matches!(kind, Kind::Paced) => {
                self.feeds.unload(publisher.channel(), bytes, self.bound);
                None
            }
            Item::SessionPacket(_, session, _) | Item::SessionRequest(session, ..) => Some(session.id()),
            _ => None,
        };
        self.unload(kind, bytes, session);
        Some(item)
    }

    /// Empties the inbox, because nobody will take its events. Tells the senders, so that none waits for this engine.
    /// Returns the number of messages and packets.
    pub(crate) fn give_up(&mut self, engine: &mut w::Engine, unsent: &mut Unsent) -> u64 {
        let mut messages = 0;
        while let Some(item) = self.pop_request().or_else(|| self.pop()) {
            messages += u64::from(matches!(item, Item::Message(..) | Item::SessionPacket(..)));
            match item {
                Item::Message(.., Some(message)) => engine.confirm_discarded(message),
                Item::Request(.., token) | Item::SessionRequest(.., token) => {
                    unsent.decline(engine, token, w::DeclineReason::ShuttingDown);
                }
                _ => {}
            }
        }
        messages
    }

    fn count_dropped(&mut self, published: u64, other: u64) {
        if let Some(has_dropped) = &mut self.has_dropped_in_drain {
            *has_dropped = true;
        }
        if self.dropped.is_none() {
            self.push(Item::Dropped { published: 0, other: 0 }, Kind::Own, 0);
        }
        let counts = self.dropped.get_or_insert_default();
        *counts = (counts.0 + published, counts.1 + other);
    }

    #[inline]
    fn origin(&mut self, peer: &w::Peer, channel: Option<&str>) -> (Arc<Origin>, Kind) {
        let fits =
            |it: &Origin| it.peer.connection() == peer.connection() && it.channel.as_deref() == channel;
        let origin = match &self.last_origin {
            Some(last) if fits(last) => last,
            _ => {
                let new =
                    || Arc::new(Origin { peer: Arc::new(peer.clone()), channel: channel.map(Into::into) });
                let known = self.origins.entry(peer.connection()).or_insert_with(new);
                if !fits(known) {
                    *known = new();
                }
                self.last_origin.insert(Arc::clone(known))
            }
        };
        let is_server =
            matches!(peer.topology(), w::TopologyName::ClientServer(_)) && peer.endpoint().is_some();
        (Arc::clone(origin), if is_server { Kind::Pushed } else { Kind::Served })
    }

    /// Counts a packet of a session. At the ceiling, a session with at least the mean number of packets gets no place.
    fn admit(&mut self, session: &w::Session) -> Option<Arc<w::Session>> {
        let own = self.sessions.get(&session.id()).map_or(0, |(_, count)| *count);
        let is_greedy = own > 0 && own * self.sessions.len() >= self.loads[Kind::Session as usize].records;
        if self.reaches(Kind::Session, if is_greedy { CEILING } else { 2 * CEILING }) {
            return None;
        }
        let (session, count) =
            self.sessions.entry(session.id()).or_insert_with(|| (Arc::new(session.clone()), 0));
        *count += 1;
        Some(Arc::clone(session))
    }

    fn session_packet(
        &mut self,
        class: &'static str,
        from: &w::Session,
        packet: w::Packet<'_>,
        outbox: &mut Outbox<'_>,
    ) {
        let Some(session) = self.admit(from) else {
            outbox.close_session(
                from.id(),
                w::CloseReason::Drain,
                "the host cannot keep up with this session",
            );
            return self.count_dropped(0, 1);
        };
        let packet = Packet::of(packet);
        let bytes = packet.bytes();
        self.push(Item::SessionPacket(class, session, packet), Kind::Session, bytes);
    }

    fn ended(&mut self, request: w::RequestId, outcome: Outcome) {
        self.has_changed |= std::mem::take(&mut self.wants_place);
        match self.pending.remove(&request) {
            Some(Receiver::Inbox) => self.push(Item::Ended(request, outcome), Kind::Own, 0),
            Some(Receiver::Caller) => self.answers.push((request, outcome)),
            Some(Receiver::Nobody) | None => {}
        }
    }

    /// Gives the hint about `thread=True` after a stall so long that every peer has given up.
    fn suggest_thread(&mut self, stall: std::time::Duration) {
        if stall >= w::PEER_DEADLINE && std::mem::take(&mut self.may_suggest_thread) {
            log::warn!(
                target: "wakeful::hint",
                "the program did not run the engine for {stall:.0?}, and peers give up after 10 to 15 s; create the \
                 engine with `thread=True` if the program sleeps or computes between its calls"
            );
        }
    }

    fn notice(&mut self, event: &Event<'_>) {
        if let Event::Stalled { unwatched } = event {
            self.suggest_thread(*unwatched + w::WATCH_STEP);
        }
        self.has_changed = true;
        match event {
            Event::Writable { .. } if !self.wants_writable => return,
            Event::Lost { peer, .. } => {
                self.origins.remove(&peer.connection());
                self.unconfirmed += peer.delivery().map_or(0, w::Delivery::unconfirmed);
            }
            Event::Failed { topology, endpoint, failure, .. } => {
                self.failures.insert(topology.as_str().into(), format!("{endpoint}: {failure}"));
            }
            Event::Ready { peer } => drop(self.failures.remove(peer.topology().as_str())),
            // No record of a later connection may get ahead of this event.
            Event::PublisherLost { publisher, .. } => self.latest.retain(|_, number| {
                let item = number.checked_sub(self.popped).and_then(|at| self.items.get(at as usize));
                matches!(item, Some((Item::Published(from, ..), ..)) if **from != **publisher)
            }),
            Event::Drained { registration: Registration::Subscriber(channel), is_complete, .. } => {
                let has_dropped = self.draining.get(channel) == Some(&true);
                return self.push_notice(Notice::drained(
                    "subscriber",
                    channel.as_str(),
                    *is_complete && !has_dropped,
                ));
            }
            Event::Stopped { unfinished, is_complete, .. } => {
                self.is_stopped = true;
                let has_dropped = self.has_dropped_in_drain == Some(true);
                return self.push_notice(Notice::stopped(*unfinished, *is_complete && !has_dropped));
            }
            _ => {}
        }
        if let Some(notice) = Notice::of(event) {
            self.push_notice(notice);
        }
    }

    fn on_session_event(&mut self, event: SessionEvent<'_>, outbox: &mut Outbox<'_>) {
        match event {
            SessionEvent::Message { session, packet, .. } => {
                self.session_packet("SessionMessage", session, packet, outbox);
            }
            SessionEvent::Error { session, packet, .. } => {
                self.session_packet("SessionAlert", session, packet, outbox);
            }
            SessionEvent::Request { session, packet, token, .. } => match self.admit(session) {
                Some(session) => {
                    let packet = Packet::of(packet);
                    let bytes = packet.bytes();
                    self.push(Item::SessionRequest(session, packet, token.claim()), Kind::Session, bytes);
                }
                None => drop(outbox.decline(token, w::DeclineReason::CapacityExceeded)),
            },
            SessionEvent::Completed { request, outcome, .. } => match outcome {
                SessionOutcome::Response(packet) => self.ended(request, Outcome::Packet(Packet::of(packet))),
                SessionOutcome::Error(packet) => {
                    self.ended(request, Outcome::Failed(packet.payload().to_vec()));
                }
                SessionOutcome::Unanswered(why) => self.ended(request, Outcome::Unanswered(why)),
                _ => self.ended(request, Outcome::Declined(w::DeclineReason::ProtocolError)),
            },
            event => self.notice(&Event::Session(event)),
        }
    }
}

impl w::Host for Inbox {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        // One copy waits here, and the other becomes Python's `bytes`.
        let Some(event) = outbox.check_copies(event, 2) else { return };
        match event {
            Event::Message { peer, channel, parts, .. } => {
                let ((origin, kind), copied) = (self.origin(peer, channel), Copied::of(parts));
                let bytes = copied.bytes();
                // The close of a sender in this process may hold the thread that would take the message.
                let confirmation =
                    if self.process.has(peer) { None } else { outbox.defer_confirmation(peer.connection()) };
                self.push(Item::Message(origin, copied, confirmation), kind, bytes);
            }
            Event::Request { peer, channel, parts, token, .. } => {
                let ((origin, _), copied) = (self.origin(peer, channel), Copied::of(parts));
                self.push_request(origin, copied, token.claim());
            }
            Event::Completed { request, outcome } => self.ended(
                request,
                match outcome {
                    Completion::Reply(parts) => Outcome::Reply(Copied::of(parts)),
                    Completion::Declined(reason) => Outcome::Declined(reason),
                    Completion::Unanswered(why) => Outcome::Unanswered(why),
                    _ => Outcome::Declined(w::DeclineReason::ProtocolError),
                },
            ),
            Event::Published { publisher, topic, parts, sequence, .. } => {
                self.published(publisher, topic, (parts, sequence), outbox);
            }
            Event::Gap { publisher, topic, missed, .. } => self.gap(publisher, topic, missed),
            Event::Session(event) => self.on_session_event(event, outbox),
            event => self.notice(&event),
        }
        if self.needs_regulation() {
            self.regulate(outbox);
        }
    }
}

impl Outcome {
    /// Returns the reply, or the exception of the request.
    pub(crate) fn into_python(self, py: Python<'_>, request: w::RequestId) -> PyResult<Bound<'_, PyAny>> {
        match self {
            Self::Reply(copied) => Reply { request, content: copied.to_python(py)? }.into_bound_py_any(py),
            Self::Packet(packet) => packet.into_bound_py_any(py),
            Self::Declined(reason) => Err(errors::DeclinedError::new_err(reason.to_string())),
            Self::Failed(payload) => Err(errors::SessionFailedError::new_err(payload)),
            Self::Unanswered(why) => Err(errors::unanswered(why)),
        }
    }
}

impl Item {
    /// Returns the peer that has sent a message, or that a notice is about.
    fn sender(&self) -> Option<&w::Peer> {
        match self {
            Self::Message(origin, ..) => Some(&origin.peer),
            Self::Notice(notice) => notice.peer(),
            _ => None,
        }
    }

    /// Passes the token of a request through `check`.
    #[inline]
    fn with_token(
        self,
        check: impl FnOnce(w::ReplyToken, Addressee<'_>) -> Option<w::ReplyToken>,
    ) -> Option<Self> {
        Some(match self {
            Self::Request(origin, copied, token) => {
                let token = check(token, Addressee::Topology(origin.peer.topology()))?;
                Self::Request(origin, copied, token)
            }
            Self::SessionRequest(session, packet, token) => {
                let to =
                    Addressee::Sessions { channel: session.channel(), is_listener: !session.is_dialled() };
                let token = check(token, to)?;
                Self::SessionRequest(session, packet, token)
            }
            other => other,
        })
    }
    #[inline]
    pub(crate) fn into_python<'py>(self, engine: &Bound<'py, BaseEngine>) -> PyResult<Bound<'py, PyAny>> {
        let py = engine.py();
        let notice = match self {
            Self::Message(origin, copied, _) => {
                return Message { origin, content: copied.to_python(py)? }.into_bound_py_any(py);
            }
            Self::Request(origin, copied, token) => {
                let duty = Duty::new(engine, token);
                return Request { origin, content: copied.to_python(py)?, duty }.into_bound_py_any(py);
            }
            Self::Published(publisher, topic, (copied, sequence), _) => {
                return Published { publisher, topic, sequence, content: copied.to_python(py)? }
                    .into_bound_py_any(py);
            }
            Self::SessionRequest(session, packet, token) => {
                let duty = Duty::new(engine, token);
                return SessionRequest { session, packet: Py::new(py, packet)?, duty }.into_bound_py_any(py);
            }
            Self::Ended(request, outcome) => {
                let id = Field::Request(RequestId(request));
                match outcome.into_python(py, request) {
                    Ok(reply) if reply.is_instance_of::<Reply>() => return Ok(reply),
                    Ok(packet) => Notice("SessionReply", vec![id, Field::Object(packet.unbind())]),
                    Err(error) => {
                        Notice("RequestFailed", vec![id, Field::Object(error.into_value(py).into_any())])
                    }
                }
            }
            Self::SessionPacket(class, session, packet) => {
                Notice(class, vec![Field::Session(Session(session)), Field::Packet(packet)])
            }
            Self::Dropped { published, other } => {
                Notice("Dropped", vec![Field::Count(published), Field::Count(other)])
            }
            Self::Gap(publisher, topic, missed) => Notice::gap(&publisher, &topic, missed),
            Self::Notice(notice) => notice,
            Self::Removed => return Ok(py.None().into_bound(py)),
        };
        notice.into_python(py)
    }
}
