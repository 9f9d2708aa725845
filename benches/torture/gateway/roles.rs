//! The hosts of a gateway in overload: players, a gateway with their sessions in front, its back end, and a client that hangs
//! after a download. The torture run and the simulator both play them. A check that fails panics.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use wakeful::{
    BindEndpoint, ChannelName, Client, Completion, DeclineReason, Endpoint, Engine, Event, Host, Outbox,
    Packet, ReplyToken, RequestId, SendError, Server, SessionDialler, SessionEnd, SessionEvent, SessionId,
    SessionListener, SessionOutcome,
};

/// Longer than a scene, so that a lost answer shows as a hang.
const REQUEST_TIME: Duration = Duration::from_secs(3600);
/// A client that hangs is closed so soon after its last push.
const HANG_TIME_MAX: Duration = Duration::from_secs(30);
const TICK: Duration = Duration::from_millis(10);
const BYTES: &[u8] = &[7; 60_000];

#[derive(Debug, Clone, Copy)]
pub struct Plan {
    sessions: usize,
    /// The time of the gateway's handler for a request that it forwards, and that of the back end's.
    pub costs: [Duration; 2],
    /// The players ask so often in each of so many ticks, which is twice what the slower handler can do.
    rate: u64,
    ticks: u64,
    /// The gateway declines requests beyond so many open ones.
    open_max: usize,
    queue_bytes: u32,
    reply_bytes: usize,
    pushes: u64,
    drains: bool,
    /// Passes the time of a handler.
    spend: fn(Duration),
}

impl Plan {
    /// `roll` draws a number below its argument. Downloads have up to so many `pushes`.
    pub fn draw(mut roll: impl FnMut(u64) -> u64, pushes: u64, spend: fn(Duration)) -> Self {
        let (cost, is_front_slow) = (Duration::from_micros(500 + roll(4_000)), roll(2) == 0);
        Self {
            sessions: 1 + roll(100) as usize,
            costs: if is_front_slow { [cost, Duration::ZERO] } else { [Duration::ZERO, cost] },
            rate: (2 * TICK.as_micros() / cost.as_micros()) as u64,
            ticks: 10 + roll(40),
            open_max: if is_front_slow { usize::MAX } else { 1 + roll(50) as usize },
            queue_bytes: 1 << (10 + roll(9)),
            reply_bytes: [10, 900, 5_000][roll(3) as usize],
            pushes: 1 + roll(pushes),
            drains: roll(2) == 0,
            spend,
        }
    }
}

pub trait Role: Host {
    /// Makes the calls between two turns. Returns when it wants to make the next.
    fn act(&mut self, _: &mut Engine) -> Option<Instant> {
        None
    }

    /// Returns whether it has done its part.
    fn is_done(&self) -> bool;
}

fn named(text: &str) -> ChannelName {
    text.parse().unwrap()
}

fn dialled(bound: &BindEndpoint) -> Endpoint {
    bound.try_into().unwrap()
}

pub struct BackEnd(Plan);

impl BackEnd {
    pub fn start(plan: Plan, engine: &mut Engine, bind: BindEndpoint) -> (Self, Endpoint) {
        (
            Self(plan),
            dialled(&engine.serve(Server::new(named("stock"), "back".parse().unwrap(), bind)).unwrap()),
        )
    }
}

impl Host for BackEnd {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        if let Event::Request { token, .. } = event {
            (self.0.spend)(self.0.costs[1]);
            outbox.reply(token, &[]).unwrap();
        }
    }
}

impl Role for BackEnd {
    fn is_done(&self) -> bool {
        true
    }
}

pub struct Gateway {
    plan: Plan,
    open: BTreeMap<RequestId, ReplyToken>,
    /// The most requests that were open at once.
    pub open_most: usize,
    /// The answers that wait for `Writable`.
    refused: VecDeque<ReplyToken>,
    pushed: u64,
    pushed_at: Instant,
    drains_at: Option<Instant>,
    is_download_closed: bool,
}

impl Gateway {
    /// Returns it with the endpoints for players and for downloads.
    pub fn start(
        plan: Plan,
        engine: &mut Engine,
        back_end: Endpoint,
        [front, files]: [BindEndpoint; 2],
    ) -> (Self, [Endpoint; 2]) {
        engine.connect(Client::new(named("stock"), "gateway".parse().unwrap()).server(back_end)).unwrap();
        let front = SessionListener::new(named("front"), front)
            .queue_bytes_max(plan.queue_bytes)
            .input_budget_bytes(256 << 10);
        let bound = [front, SessionListener::new(named("files"), files)]
            .map(|it| dialled(&engine.listen_sessions(it).unwrap()));
        let (open, refused, pushed_at) = (BTreeMap::new(), VecDeque::new(), Instant::now());
        (
            Self {
                plan,
                open,
                open_most: 0,
                refused,
                pushed: 0,
                pushed_at,
                drains_at: None,
                is_download_closed: false,
            },
            bound,
        )
    }

    fn answer(&mut self, token: ReplyToken, outbox: &mut Outbox<'_>) {
        if let Err(refused) = outbox.reply(token, &[b"done"]) {
            assert_eq!(refused.error, SendError::WouldBlock);
            self.refused.push_back(refused.token);
        }
    }

    fn push(&mut self, session: SessionId, outbox: &mut Outbox<'_>) {
        while self.pushed < self.plan.pushes && outbox.push(session, Packet::new("file", BYTES)).is_ok() {
            (self.pushed, self.pushed_at) = (self.pushed + 1, Instant::now());
            self.drains_at =
                (self.pushed == self.plan.pushes && self.plan.drains).then(|| self.pushed_at + 100 * TICK);
        }
    }
}

impl Host for Gateway {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        let event = match event {
            Event::Session(event) => event,
            Event::Completed { request, outcome } => {
                assert!(
                    matches!(outcome, Completion::Reply(_)),
                    "a forwarded request has ended as {outcome:?}"
                );
                let token = self.open.remove(&request).unwrap();
                return self.answer(token, outbox);
            }
            _ => return,
        };
        match event {
            SessionEvent::Opened { session, .. } | SessionEvent::Writable { session, .. }
                if session.channel().as_str() == "files" =>
            {
                self.push(session.id(), outbox);
            }
            SessionEvent::Writable { .. } => {
                for token in std::mem::take(&mut self.refused) {
                    self.answer(token, outbox);
                }
            }
            SessionEvent::Request { packet, token, .. } if packet.name() == "read" => {
                outbox.reply(token, &[&BYTES[..self.plan.reply_bytes]]).unwrap();
            }
            SessionEvent::Request { packet, token, .. } if packet.name() == "order" => {
                let asked = (self.open.len() < self.plan.open_max)
                    .then(|| outbox.request(&named("stock"), &[], REQUEST_TIME));
                let Some(Ok(request)) = asked else {
                    return outbox.decline(token, DeclineReason::CapacityExceeded).unwrap();
                };
                self.open.insert(request, token.claim());
                self.open_most = self.open_most.max(self.open.len());
                (self.plan.spend)(self.plan.costs[0]);
            }
            SessionEvent::Closed { session, end, .. } => {
                let has_hung = session.channel().as_str() == "files" && self.pushed == self.plan.pushes;
                assert!(
                    has_hung && matches!(end, SessionEnd::Silent | SessionEnd::Drained),
                    "{session}: {end}"
                );
                self.is_download_closed = true;
            }
            _ => {}
        }
    }
}

impl Role for Gateway {
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let now = Instant::now();
        assert!(self.is_download_closed || now < self.pushed_at + HANG_TIME_MAX, "a client that hangs stays");
        if self.drains_at.take_if(|at| *at <= now).is_some() {
            engine.drain_sessions(&named("files"), None).unwrap();
        }
        self.drains_at
    }

    fn is_done(&self) -> bool {
        self.is_download_closed
    }
}

pub struct Players {
    plan: Plan,
    sessions: Vec<SessionId>,
    ticks: u64,
    ticks_at: Instant,
    asked: usize,
    pending: usize,
}

impl Players {
    pub fn start(plan: Plan, engine: &mut Engine, front: &Endpoint) -> Self {
        for number in 0..plan.sessions {
            engine.dial_session(SessionDialler::new(named(&number.to_string()), front.clone())).unwrap();
        }
        Self { plan, sessions: Vec::new(), ticks: 0, ticks_at: Instant::now(), asked: 0, pending: 0 }
    }
}

impl Host for Players {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::Session(SessionEvent::Opened { session, .. }) => self.sessions.push(session.id()),
            Event::Session(SessionEvent::Completed { outcome, .. }) => {
                assert!(
                    matches!(outcome, SessionOutcome::Response(_) | SessionOutcome::Error(_)),
                    "a request has ended as {outcome:?}"
                );
                self.pending -= 1;
            }
            _ => {}
        }
    }
}

impl Role for Players {
    /// In each tenth tick, one session also pipelines requests for large replies, and some that the gateway ignores.
    fn act(&mut self, engine: &mut Engine) -> Option<Instant> {
        let (is_playing, outbox) =
            (self.sessions.len() == self.plan.sessions && self.ticks < self.plan.ticks, &mut engine.outbox());
        if is_playing && self.ticks_at <= Instant::now() {
            (self.ticks, self.ticks_at) = (self.ticks + 1, Instant::now() + TICK);
            let burst = ["read", "read", "unknown"].into_iter().cycle().take(if self.ticks % 10 == 1 {
                150
            } else {
                0
            });
            for name in (0..self.plan.rate).map(|_| "order").chain(burst) {
                self.asked += usize::from(name == "order");
                let packet = Packet::new(name, &BYTES[..if self.asked % 37 == 1 { 1_500 } else { 0 }]);
                let asked = outbox.session_request(
                    self.sessions[self.asked % self.sessions.len()],
                    packet,
                    REQUEST_TIME,
                );
                self.pending +=
                    usize::from(asked.inspect_err(|error| assert_eq!(*error, SendError::WouldBlock)).is_ok());
            }
        }
        is_playing.then_some(self.ticks_at)
    }

    fn is_done(&self) -> bool {
        self.ticks == self.plan.ticks && self.pending == 0
    }
}

/// Its host must not turn once it is done.
pub struct Download {
    left: u64,
}

impl Download {
    pub fn start(plan: Plan, engine: &mut Engine, files: Endpoint) -> Self {
        engine.dial_session(SessionDialler::new(named("files"), files)).unwrap();
        Self { left: plan.pushes }
    }
}

impl Host for Download {
    fn on_event(&mut self, event: Event<'_>, _: &mut Outbox<'_>) {
        match event {
            Event::Session(SessionEvent::Message { .. }) => self.left -= 1,
            Event::Session(SessionEvent::Closed { end, .. }) => {
                assert_eq!(self.left, 0, "a download was cut off: {end}");
            }
            _ => {}
        }
    }
}

impl Role for Download {
    fn is_done(&self) -> bool {
        self.left == 0
    }
}
