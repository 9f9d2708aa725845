//! The events that wait for the program, and their bounds. Nothing here needs the GIL before an event is taken out.
//!
//! Each kind of event has a load of its own, so one kind never takes the room of another. When a load is full, the
//! senders that fill it are slowed. What cannot be slowed may grow to a ceiling, and is then refused or counted.

mod fanout;
mod pauses;
mod requests;
pub(crate) mod streams;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use smallvec::SmallVec;
use wakeful::internal::{Answers, Load, Share, Source, WaitQueue};
use wakeful::{self as w, Completion, Event, Outbox, Registration, SessionEvent, SessionOutcome};

use self::pauses::{Pauses, Slowed};
use self::requests::{Requests, Sender};
use self::streams::Streams;
use crate::content::Copied;
use crate::events::Origin;
use crate::notices::{Field, Notice};
use crate::process::Process;
use crate::values::Packet;

/// A woken thread can wait long for the GIL. Only a signal handler that waits for its own interrupted call needs the looks.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// The ceiling of a load, as a multiple of its bound.
const CEILING: usize = 64;

#[derive(Clone, Copy)]
enum Kind {
    Slowed(Slowed, Share),
    Counted(Counted),
}

/// The loads that no pause bounds.
#[derive(Clone, Copy)]
enum Counted {
    Published,
    /// Published records that newer ones replace. More turns add none, so they never crowd the inbox.
    Latest,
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
    /// The reader of its pieces.
    Stream,
    Nobody,
}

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
    /// How many events of any kind have been taken or declined.
    departed: u64,
    /// The number of the last record of each topic, for subscribers that keep the latest. It may have left.
    /// A record with a number is listed twice: for its connection, and for its run.
    latest: HashMap<u64, u64>,
    /// What each waiting `Item::Gap` will report, by the key of its topic.
    gaps: HashMap<u64, u64>,
    loads: [Load; 5],
    pauses: Pauses,
    /// What the latest `Item::Dropped` will report, while it waits.
    dropped: Option<(u64, u64)>,
    /// From the start of a drain on: whether an event has been dropped since.
    pub(crate) has_dropped_in_drain: Option<bool>,
    /// The subscribers that drain by themselves, and whether a record of each has been dropped since.
    pub(crate) draining: HashMap<w::ChannelName, bool>,
    /// The servers, clients and mesh nodes.
    pub(crate) ends: Vec<Registration>,
    origins: HashMap<w::ConnectionId, Arc<Origin>>,
    last_origin: Option<Arc<Origin>>,
    last_publisher: Option<Arc<w::PublisherInfo>>,
    /// The open sessions that have sent packets.
    sessions: HashMap<w::SessionId, Arc<w::Session>>,
    /// The latest failure to connect of each topology, until a peer of it is ready.
    pub(crate) failures: HashMap<String, String>,
    pub(crate) pending: HashMap<w::RequestId, Receiver>,
    /// The ends of requests that a caller waits for.
    pub(crate) answers: Vec<(w::RequestId, Outcome)>,
    pub(crate) streams: Streams,
    /// The answers of the program that wait for room.
    pub(crate) unsent: Answers,
    /// Whether the engine has a strict budget.
    pub(crate) is_strict: bool,
    /// False if the engine has a thread, or has given the hint about one already.
    pub(crate) may_suggest_thread: bool,
    /// The stall that the present turn has reported.
    pub(crate) stall: Option<Duration>,
    /// The calls that wait. Their tickets tell whom to wake.
    pub(crate) waiting: WaitQueue<()>,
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
        Self {
            bound,
            has_own_bound: records_max.is_some(),
            shrunk_by: None,
            process: Process::own(),
            requests: Requests::default(),
            items: VecDeque::new(),
            popped: 0,
            departed: 0,
            latest: HashMap::new(),
            gaps: HashMap::new(),
            loads: Default::default(),
            pauses: Pauses::default(),
            dropped: None,
            has_dropped_in_drain: None,
            draining: HashMap::new(),
            ends: Vec::new(),
            origins: HashMap::new(),
            last_origin: None,
            last_publisher: None,
            sessions: HashMap::new(),
            failures: HashMap::new(),
            pending: HashMap::new(),
            answers: Vec::new(),
            streams: Streams::default(),
            unsent: Answers::default(),
            is_strict: false,
            may_suggest_thread: false,
            stall: None,
            waiting: WaitQueue::new(LOOK_INTERVAL),
            wants_writable: false,
            is_stopped: false,
            unconfirmed: 0,
        }
    }

    /// Returns how many events can leave now.
    pub(crate) fn len(&self) -> usize {
        self.items.len() + self.requests.available()
    }

    /// Returns how many events have come so far.
    pub(crate) fn end(&self) -> u64 {
        self.departed + self.len() as u64
    }

    /// Returns the number that the next event of the line gets.
    fn next_number(&self) -> u64 {
        self.popped + self.items.len() as u64
    }

    /// Returns whether the published records that no pause holds are at the bound.
    pub(crate) fn is_crowded(&self) -> bool {
        self.loads[Counted::Published as usize].reaches(self.bound)
    }

    /// Sends the calls that were deferred. An engine with a strict budget defers none, and leaves what waits to its turns.
    #[inline]
    pub(crate) fn flush(&self, outbox: &mut Outbox<'_>) {
        if !self.is_strict {
            outbox.flush();
        }
    }

    /// Declines a request that the program will not answer.
    pub(crate) fn decline(&mut self, engine: &mut w::Engine, token: w::ReplyToken, reason: w::DeclineReason) {
        let outbox = &mut engine.outbox();
        self.unsent.decline(outbox, token, reason);
        self.flush(outbox);
    }

    /// Returns when the inbox or its waiting calls need a turn.
    #[inline]
    pub(crate) fn due_at(&self, engine: &w::Engine) -> Option<Instant> {
        [self.check_at(), self.pauses.look_at, self.waiting.due_at(engine)].into_iter().flatten().min()
    }

    /// Does the timed work that is due.
    pub(crate) fn run_timers(&mut self, engine: &mut w::Engine, now: Instant) {
        if self.check_at().is_some_and(|at| at <= now) {
            self.check_requests(engine);
            self.flush(&mut engine.outbox());
        }
        if self.pauses.look_at.is_some_and(|at| at <= now) {
            self.look_at_publishers(now);
        }
        self.resume(engine);
    }

    /// Returns whether a record waits that a newer one could replace.
    pub(crate) fn has_latest(&self) -> bool {
        self.loads[Counted::Latest as usize].records > 0
    }

    /// Returns whether a notice or a gap fits. A small bound on records must not cost the news of peers.
    fn has_room_for_news(&self, kind: Counted) -> bool {
        self.loads[kind as usize].records < self.bound.records.max(Self::RECORDS_MAX).saturating_mul(CEILING)
    }

    /// Adds a notice, or counts it at the ceiling.
    pub(crate) fn push_notice(&mut self, notice: Notice) {
        self.push_notice_about(None, notice);
    }

    fn push_notice_about(&mut self, sender: Option<Sender<'_>>, notice: Notice) {
        let (item, kind) = (Item::Notice(notice), Kind::Counted(Counted::Notice));
        match sender {
            _ if !self.has_room_for_news(Counted::Notice) && !self.is_stopped => self.count_dropped(0, 1),
            Some(sender) => self.push_from(sender, item, kind, 0),
            None => self.push(item, kind, 0),
        }
    }

    #[inline]
    fn load(&mut self, kind: Kind, bytes: usize) {
        if let Kind::Counted(counted) = kind {
            let load = &mut self.loads[counted as usize];
            (load.records, load.bytes) = (load.records + 1, load.bytes + bytes);
        }
    }

    #[inline]
    fn push(&mut self, item: Item, kind: Kind, bytes: usize) {
        self.load(kind, bytes);
        self.items.push_back((item, kind, bytes));
    }

    /// Takes the next event for the program, unless `end` events have departed. Only now is a message confirmed to its sender,
    /// and the engine checks a request again.
    #[inline]
    pub(crate) fn take(&mut self, engine: &mut w::Engine, end: u64) -> Option<Item> {
        while self.departed < end {
            self.park_held();
            let mut item = if self.is_flow_next() { self.pop_from_flow() } else { self.take_first() }?;
            self.pauses.patience.renew();
            if let Item::Message(.., confirmation) = &mut item {
                confirmation.take().into_iter().for_each(|message| engine.confirm(message));
            }
            match item.with_token(|token, _| engine.check_request(token)) {
                None => self.flush(&mut engine.outbox()),
                checked => return checked,
            }
        }
        None
    }

    /// Takes the first event of the line.
    #[inline]
    fn take_first(&mut self) -> Option<Item> {
        let Item::Published(publisher, topic, _, missed @ 1..) = &mut self.items.front_mut()?.0 else {
            return self.pop();
        };
        let gap = Notice::gap(publisher, topic, std::mem::take(missed));
        // The record must follow its gap. If it could still be replaced, another gap would come first.
        let (publisher, topic) = (Arc::clone(publisher), topic.clone());
        let key = self.key(&publisher, &topic);
        if self.latest.get(&key) == Some(&self.popped) {
            self.latest.remove(&key);
        }
        Some(Item::Notice(gap))
    }

    #[inline]
    fn unload(&mut self, kind: Kind, bytes: usize) {
        self.departed += 1;
        match kind {
            Kind::Slowed(slowed, share) => self.pauses.take(slowed, share, bytes),
            Kind::Counted(counted) => {
                let load = &mut self.loads[counted as usize];
                (load.records, load.bytes) = (load.records - 1, load.bytes - bytes);
            }
        }
    }

    #[inline]
    fn pop(&mut self) -> Option<Item> {
        let (mut item, kind, bytes) = self.items.pop_front()?;
        self.popped += 1;
        match &mut item {
            Item::Dropped { published, other } => {
                (*published, *other) = self.dropped.take().unwrap_or_default();
            }
            Item::Gap(publisher, topic, missed) => {
                *missed = self.gaps.remove(&self.key(publisher, topic)).unwrap_or_default();
            }
            _ => {}
        }
        self.unload(kind, bytes);
        Some(item)
    }

    /// Empties the inbox, because nobody will take its events. Tells the senders, so that none waits for this engine.
    /// Returns the number of messages and packets.
    pub(crate) fn give_up(&mut self, engine: &mut w::Engine) -> u64 {
        let mut messages = 0;
        self.requests.unpark();
        while let Some(item) = self.pop_from_flow().or_else(|| self.pop()) {
            messages += u64::from(matches!(item, Item::Message(..) | Item::SessionPacket(..)));
            match item {
                Item::Message(.., Some(message)) => engine.confirm_discarded(message),
                Item::Request(.., token) | Item::SessionRequest(.., token) => {
                    self.decline(engine, token, w::DeclineReason::ShuttingDown);
                }
                _ => {}
            }
        }
        self.resume(engine);
        messages
    }

    fn count_dropped(&mut self, published: u64, other: u64) {
        if let Some(has_dropped) = &mut self.has_dropped_in_drain {
            *has_dropped = true;
        }
        if self.dropped.is_none() {
            self.push(Item::Dropped { published: 0, other: 0 }, Kind::Counted(Counted::Own), 0);
        }
        let counts = self.dropped.get_or_insert_default();
        *counts = (counts.0 + published, counts.1 + other);
    }

    #[inline]
    fn origin(&mut self, peer: &w::Peer, channel: Option<&str>) -> (Arc<Origin>, Slowed) {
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
        (Arc::clone(origin), if is_server { Slowed::Pushed } else { Slowed::Served })
    }

    /// Adds a packet of a session, which `item` wraps.
    fn push_packet(
        &mut self,
        from: &w::Session,
        packet: w::Packet<'_>,
        outbox: &mut Outbox<'_>,
        item: impl FnOnce(Arc<w::Session>, Packet) -> Item,
    ) {
        let session = Arc::clone(self.sessions.entry(from.id()).or_insert_with(|| Arc::new(from.clone())));
        let packet = Packet::of(packet);
        let bytes = packet.bytes();
        let kind = self.charge(Slowed::Session, Source::Session(from.id()), bytes, outbox);
        self.push_from(Sender::Session(from.id()), item(session, packet), kind, bytes);
    }

    /// Adds a message or a request of a peer, which `item` wraps.
    #[inline]
    fn push_record(
        &mut self,
        (peer, channel): (&w::Peer, Option<&str>),
        parts: w::Parts<'_>,
        outbox: &mut Outbox<'_>,
        item: impl FnOnce(Arc<Origin>, Copied) -> Item,
    ) {
        let ((origin, slowed), copied) = (self.origin(peer, channel), Copied::of(parts));
        let bytes = copied.bytes();
        let kind = self.charge(slowed, Source::Connection(peer.connection()), bytes, outbox);
        self.push_from(Sender::Peer(peer), item(origin, copied), kind, bytes);
    }

    fn ended(&mut self, request: w::RequestId, outcome: Outcome) {
        match self.pending.remove(&request) {
            Some(Receiver::Inbox) => self.push(Item::Ended(request, outcome), Kind::Counted(Counted::Own), 0),
            Some(Receiver::Caller) => self.answers.push((request, outcome)),
            Some(Receiver::Stream) => self.streams.end(request, outcome),
            Some(Receiver::Nobody) | None => {}
        }
    }

    fn notice(&mut self, event: &Event<'_>, outbox: &mut Outbox<'_>) {
        if let Event::Stalled { unwatched } = event {
            self.stall = Some(*unwatched + w::WATCH_STEP);
        }
        self.waiting.note(event);
        if self.unsent.note(event, outbox) || matches!(event, Event::Stopped { .. }) {
            self.requests.unpark();
        }
        match event {
            Event::GivenUp { reply, .. } | Event::Writable { reply: Some(reply), .. } => {
                return self.streams.note_caller(*reply);
            }
            Event::Writable { .. } if !self.wants_writable => return,
            Event::Disconnected { peer, .. } => {
                self.review_pauses(Some(Source::Connection(peer.connection())), outbox);
            }
            Event::Session(SessionEvent::Closed { session, .. }) => drop(self.sessions.remove(&session.id())),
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
                self.streams.note_stop();
                let has_dropped = self.has_dropped_in_drain == Some(true);
                return self.push_notice(Notice::stopped(*unfinished, *is_complete && !has_dropped));
            }
            _ => {}
        }
        if let Some(notice) = Notice::of(event) {
            let sender = notice.1.iter().find_map(|field| match field {
                Field::Peer(Some(peer)) => Some((Some(Arc::clone(&peer.0)), None)),
                Field::Session(session) => Some((None, Some(session.0.id()))),
                _ => None,
            });
            let (peer, session) = sender.unwrap_or_default();
            self.push_notice_about(
                peer.as_deref().map(Sender::Peer).or(session.map(Sender::Session)),
                notice,
            );
        }
    }

    fn on_session_event(&mut self, event: SessionEvent<'_>, outbox: &mut Outbox<'_>) {
        match event {
            SessionEvent::Message { session, packet, .. } => {
                self.push_packet(session, packet, outbox, |from, it| {
                    Item::SessionPacket("SessionMessage", from, it)
                });
            }
            SessionEvent::Error { session, packet, .. } => {
                self.push_packet(session, packet, outbox, |from, it| {
                    Item::SessionPacket("SessionAlert", from, it)
                });
            }
            SessionEvent::Request { session, packet, token, .. } => {
                self.push_packet(session, packet, outbox, |from, it| {
                    Item::SessionRequest(from, it, token.claim())
                });
            }
            SessionEvent::Completed { request, outcome, .. } => match outcome {
                SessionOutcome::Response(packet) => self.ended(request, Outcome::Packet(Packet::of(packet))),
                SessionOutcome::Error(packet) => {
                    self.ended(request, Outcome::Failed(packet.payload().to_vec()));
                }
                SessionOutcome::Unanswered(why) => self.ended(request, Outcome::Unanswered(why)),
                _ => self.ended(request, Outcome::Declined(w::DeclineReason::ProtocolError)),
            },
            event => self.notice(&Event::Session(event), outbox),
        }
    }
}

impl w::Host for Inbox {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        // One copy waits here, and the other becomes Python's `bytes`.
        let Some(event) = outbox.check_copies(event, 2) else { return };
        if matches!(event, Event::Completed { .. } | Event::Session(SessionEvent::Completed { .. })) {
            self.waiting.note(&event);
        }
        match event {
            Event::Message { peer, channel, parts, .. } => {
                // The close of a sender in this process may hold the thread that would take the message.
                let confirmation =
                    if self.process.has(peer) { None } else { outbox.defer_confirmation(peer.connection()) };
                self.push_record((peer, channel), parts, outbox, |origin, it| {
                    Item::Message(origin, it, confirmation)
                });
            }
            Event::Request { peer, channel, parts, token, .. } => {
                self.push_record((peer, channel), parts, outbox, |origin, it| {
                    Item::Request(origin, it, token.claim())
                });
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
            Event::Piece { request, parts, .. } => self.streams.push(request, parts, outbox),
            Event::Gap { publisher, topic, missed, .. } => self.gap(publisher, topic, missed),
            Event::Session(event) => self.on_session_event(event, outbox),
            event => self.notice(&event, outbox),
        }
    }
}
