//! Plays one run of a caller that is always behind with its replies, on a session or to a server. Each reply arrives in time, and waits
//! beyond its time-out. One request is never answered, and the later replies must not keep it from timing out.

use std::simulated;
use std::time::Duration;

use mio::tcp;
use wakeful::{
    Client, Completion, Event, Host, Outbox, Packet, RequestId, Server, SessionDialler, SessionEvent,
    SessionId, SessionListener, SessionOutcome, Unanswered,
};

use super::ledger::Ledger;
use super::scene::roles::Role;
use super::scene::{Scene, bind};
use crate::budget::{Budget, Toll};
use crate::names::{channel, endpoint, rid};
use crate::node::{MILLI, SECOND};
use crate::promises::Expected;
use crate::run::draws::{MICRO, between, one_in};

const SERVER: usize = 0;
const PATIENCE: u64 = 200 * MILLI;
const UNANSWERED: &[u8] = b"never";
/// The most replies that the caller may get between a time-out and its mark, and between the last reply before that and the event.
const MEANWHILE_MAX: u64 = 100;

pub(super) fn play(ledger: &mut Ledger) {
    tcp::with(|network| (network.buffer_bytes, network.latency_max) = (24 << 10, 200 * MICRO));
    let (mut scene, quick) = (Scene::draw(), || Budget { toll: Toll::default(), ..Budget::draw() });
    let (cost, budget, is_on_session) = (between(2 * MILLI, 10 * MILLI), quick(), one_in(2));
    let depth = between(2 * PATIENCE, 4 * PATIENCE) / cost;
    ledger.note(format_args!("{depth} requests of {cost} ns, on a session: {is_on_session}, {budget:?}"));
    let (server, sessions) = (&mut scene.start(quick()).engine, bind(SERVER, 5001));
    server.serve(Server::new(channel(), rid(SERVER), bind(SERVER, 5000))).unwrap();
    server.listen_sessions(SessionListener::new(channel(), sessions.clone())).unwrap();
    let node = scene.start(budget);
    if is_on_session {
        node.engine.dial_session(SessionDialler::new(channel(), (&sessions).try_into().unwrap())).unwrap();
    } else {
        node.engine.connect(Client::new(channel(), rid(1)).server(endpoint(SERVER))).unwrap();
    }
    let mut caller = Caller { cost, depth, expected: node.promises.expected.clone(), ..Caller::default() };
    scene.play(&mut [&mut Echo, &mut caller], 60 * SECOND);
}

struct Echo;

impl Host for Echo {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        let (payload, token) = match event {
            Event::Request { parts, token, .. } => (parts.get(0).unwrap(), token.claim()),
            Event::Session(SessionEvent::Request { packet, token, .. }) => (packet.payload(), token.claim()),
            _ => return,
        };
        if payload == UNANSWERED {
            outbox.forget(token);
        } else {
            outbox.reply(token, &[payload]).unwrap();
        }
    }
}

impl Role for Echo {
    fn is_done(&self) -> bool {
        true
    }
}

#[derive(Default)]
struct Caller {
    /// The time that each reply takes, and how many requests are open.
    cost: u64,
    depth: u64,
    expected: Expected,
    session: Option<SessionId>,
    /// The request without an answer, its time-out, and how many replies have come since.
    unanswered: Option<(RequestId, u64)>,
    late: u64,
    is_done: bool,
}

impl Caller {
    fn ask(&self, outbox: &mut Outbox<'_>, payload: &[u8]) -> (RequestId, u64) {
        let time = Duration::from_nanos(PATIENCE);
        let request = match self.session {
            Some(session) => outbox.session_request(session, Packet::new("ask", payload), time),
            None => outbox.request(&channel(), &[payload], time),
        };
        let (request, until) = (request.unwrap(), simulated::now() + PATIENCE);
        self.expected.request(request, until);
        (request, until)
    }

    fn begin(&mut self, outbox: &mut Outbox<'_>) {
        (0..self.depth).for_each(|_| _ = self.ask(outbox, b"now"));
        self.unanswered = Some(self.ask(outbox, UNANSWERED));
    }
}

impl Host for Caller {
    fn on_event(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>) {
        match event {
            Event::Ready { .. } => self.begin(outbox),
            Event::Session(SessionEvent::Opened { session, .. }) => {
                self.session = Some(session.id());
                self.begin(outbox);
            }
            _ if self.is_done => {}
            Event::Completed { outcome: Completion::Reply(_), .. }
            | Event::Session(SessionEvent::Completed { outcome: SessionOutcome::Response(_), .. }) => {
                self.late += u64::from(self.unanswered.is_some_and(|(_, until)| simulated::now() > until));
                assert!(self.late <= self.depth + MEANWHILE_MAX, "later replies postpone a time-out");
                simulated::set_now(simulated::now() + self.cost);
                self.ask(outbox, b"now");
            }
            Event::Completed { request, outcome: Completion::Unanswered(Unanswered::TimedOut) }
            | Event::Session(SessionEvent::Completed {
                request,
                outcome: SessionOutcome::Unanswered(Unanswered::TimedOut),
                ..
            }) => {
                assert_eq!(
                    Some(request),
                    self.unanswered.map(|it| it.0),
                    "a reply that had arrived is ignored"
                );
                self.is_done = true;
            }
            Event::Completed { .. } | Event::Session(SessionEvent::Completed { .. }) => panic!("{event:?}"),
            _ => {}
        }
    }
}

impl Role for Caller {
    fn is_done(&self) -> bool {
        self.is_done
    }
}
