//! Events keep their order. A record comes after the events that explain it, and before the last event of its connection. The
//! ledgers check the order of the records themselves, and their gaps.

use std::collections::BTreeMap;

use wakeful::{Engine, Event, Outbox, SessionEvent, TopologyName};

use super::{Expected, Kind, Source, process};
use crate::names::{node_at, number_of};

/// What the host has got of a source: its records, and the turn of the last event for which they wait.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Got {
    pub(super) records: u64,
    pub(super) explained_in: u64,
}

/// How many sources of two kinds are open.
#[derive(Debug, Clone, Copy)]
pub(super) struct Census {
    pub(super) peers: usize,
    pub(super) publishers: usize,
}

/// A source between its first event and its last.
#[derive(Debug, Default)]
struct Open {
    is_ready: bool,
    /// The socket of a session that was accepted.
    socket: Option<usize>,
    got: Got,
    /// How many records `Disconnected` has announced, counted from the first one.
    announced: u64,
}

#[derive(Debug, Default)]
pub(super) struct Ordered {
    open: BTreeMap<Source, Open>,
    pub(super) turns: u64,
    pub(super) has_stopped: bool,
    wrong: Option<String>,
    /// A source that has ended with fewer records than were announced.
    short: Option<Source>,
}

impl Ordered {
    /// Takes an event before the host gets it.
    pub(super) fn see(&mut self, event: &Event<'_>, kind: Kind, outbox: &Outbox<'_>, expected: &Expected) {
        match kind {
            Kind::Record(source) => self.record(source, event, outbox),
            Kind::Answer(request) | Kind::Unanswered(request) => {
                if !expected.end(request) {
                    self.fail("a cancelled request has ended before one that was cancelled earlier".into());
                }
            }
            Kind::Piece => {}
            Kind::Incidental | Kind::Event => self.event(event),
        }
    }

    fn record(&mut self, source: Source, event: &Event<'_>, outbox: &Outbox<'_>) {
        let Some(open) = self.open.get_mut(&source) else {
            // A node has no connection to itself.
            let is_own = match event {
                Event::Message { peer, .. } | Event::Request { peer, .. } => {
                    number_of(peer.rid()) == process()
                }
                _ => false,
            };
            if !is_own {
                self.fail(format!("a record of {source:?} came before its first event, or after its last"));
            }
            return;
        };
        open.got.records += 1;
        if !open.is_ready && matches!(source, Source::Peer(connection) if outbox.is_ready(connection)) {
            self.fail(format!("a record of {source:?} has overtaken Ready"));
        }
    }

    fn event(&mut self, event: &Event<'_>) {
        let turn = self.turns;
        let new = Open { got: Got { records: 0, explained_in: turn }, ..Open::default() };
        let ready = |socket| Open { is_ready: true, socket, ..new };
        match event {
            Event::Admitted { peer, .. } => _ = self.open.insert(Source::Peer(peer.connection()), new),
            Event::Ready { peer } => self.of(Source::Peer(peer.connection()), |open| {
                (open.is_ready, open.got.explained_in) = (true, turn);
            }),
            Event::Disconnected { peer, unhandled, .. } => self.of(Source::Peer(peer.connection()), |open| {
                open.got.explained_in = turn;
                // Only a client sends no replies, which name no source and may be dropped.
                let is_client =
                    matches!(peer.topology(), TopologyName::ClientServer(_)) && peer.endpoint().is_none();
                (open.is_ready, open.announced) =
                    (false, open.got.records + unhandled * u64::from(is_client));
            }),
            Event::StateChanged { peer, .. } => {
                self.of(Source::Peer(peer.connection()), |open| open.got.explained_in = turn)
            }
            Event::Missed { peer, .. } => {
                self.of(Source::Peer(peer.connection()), |_| {});
            }
            Event::Lost { peer, .. } => {
                let (source, given_up) =
                    (Source::Peer(peer.connection()), peer.unhandled().unwrap_or_default());
                if self.open.remove(&source).is_some_and(|open| open.got.records + given_up < open.announced)
                {
                    self.short = Some(source);
                }
            }
            Event::PublisherReady { publisher } => {
                self.open.insert(Source::Publisher(node_at(publisher.endpoint())), new);
            }
            Event::PublisherLost { publisher, .. } => {
                self.open.remove(&Source::Publisher(node_at(publisher.endpoint())));
            }
            Event::Session(SessionEvent::Opened { session, .. }) => {
                let socket =
                    (!session.is_dialled()).then(|| usize::from(session.remote_address().port()) ^ 1);
                self.open.insert(Source::Session(session.id()), ready(socket));
            }
            Event::Session(SessionEvent::Writable { session, .. }) => {
                self.of(Source::Session(session.id()), |_| {});
            }
            Event::Session(SessionEvent::Closed { session, .. }) => {
                self.open.remove(&Source::Session(session.id()));
            }
            Event::Stopped { .. } => self.has_stopped = true,
            _ => {}
        }
    }

    /// Applies an event to its source, which must be open.
    fn of(&mut self, source: Source, change: impl FnOnce(&mut Open)) {
        match self.open.get_mut(&source) {
            Some(open) => change(open),
            None => self.fail(format!("an event of {source:?} came before its first one, or after its last")),
        }
    }

    fn fail(&mut self, wrong: String) {
        self.wrong.get_or_insert(wrong);
    }

    pub(super) fn check(&mut self, engine: &Engine) -> Result<(), String> {
        self.turns += 1;
        // An engine refuses records itself if it takes no work, or sheds the requests of a caller that is gone.
        let has_refused = || {
            let counters = engine.snapshot().counters;
            counters.work_refused + counters.requests_expired + counters.requests_shed > 0
        };
        if let Some(source) = self.short.take().filter(|_| !has_refused()) {
            self.fail(format!("records of {source:?} have overtaken Disconnected"));
        }
        self.wrong.take().map_or(Ok(()), Err)
    }

    /// Returns each open session that was accepted, its socket, and the number of its records.
    pub(super) fn accepted(&self) -> impl Iterator<Item = (Source, usize)> {
        self.open.iter().filter_map(|(source, open)| Some((*source, open.socket?)))
    }

    pub(super) fn got(&self, source: Source) -> Option<Got> {
        self.open.get(&source).map(|open| open.got)
    }

    pub(super) fn census(&self) -> Census {
        let peers = self.open.keys().take_while(|source| matches!(source, Source::Peer(_))).count();
        Census { peers, publishers: self.open.range(Source::Publisher(0)..).count() }
    }

    /// Returns whether the host knows a ready peer or an open session.
    pub(super) fn has_ready(&self) -> bool {
        self.open.values().any(|open| open.is_ready)
    }
}
