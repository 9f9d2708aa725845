//! The threads that look names up, and the host's side, which passes their answers to the engine.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, mem, thread};

use wakeful::{
    ChannelName, Endpoint, Engine, HostState, IntentStatus, MeshName, NodeEndpoint, RegisterError,
    Registration, ResolveError, RouteState, TopologyName, Waker,
};

use crate::name::Name;
use crate::names::{Entry, Names};
use crate::notice::Notice;

/// Up to this number each name has its own thread, so that a look-up that hangs delays no other.
const THREADS_MAX: usize = 16;
/// The pause between the look-ups of a name that leads to no peer.
const HURRIED_PAUSE: Duration = Duration::from_secs(1);

/// Keeps the endpoints of one registration equal to those of its [`Names`]. When an address leaves the answer, its
/// connection closes gracefully. A mesh node that finds its own address in the answer reports one failed attempt
/// for it.
///
/// The constructors start a thread for each host name, 16 at most, and fail only if the system gives none. Neither they
/// nor dropping the value wait for the resolver. After the drop, the registration keeps its last endpoints.
///
/// With up to 16 names, a look-up that hangs therefore delays no other name.
#[derive(Debug)]
#[must_use = "dropping it ends the look-ups"]
pub struct Follower {
    dialler: Dialler,
    /// The answers of which the host has heard.
    names: Names,
    shared: Arc<Shared>,
    /// What the engine has accepted last.
    accepted: Vec<Endpoint>,
    /// The engine's objection to the last list, so that it is told once.
    refusal: Option<RegisterError>,
    /// A message asks a thread for a look-up now. Dropping these ends the threads.
    threads: Vec<SyncSender<()>>,
    hurried_at: Option<Instant>,
}

#[derive(Debug, Clone)]
enum Dialler {
    Client(ChannelName),
    Subscriber(ChannelName),
    Node(MeshName),
}

#[derive(Debug)]
struct Shared {
    /// Never locked during a look-up.
    entries: Mutex<Vec<Entry>>,
    /// Whether a look-up has ended since the host's last call.
    is_fresh: AtomicBool,
    waker: Waker,
}

#[expect(clippy::missing_errors_doc, reason = "the type states them once")]
impl Follower {
    /// Follows the servers of a client. [`servers_later`](wakeful::Client::servers_later) registers one that has none yet.
    pub fn client(engine: &Engine, channel: ChannelName, names: Names) -> io::Result<Self> {
        Self::start(engine.waker(), Dialler::Client(channel), names)
    }

    /// Follows the publishers of a subscriber.
    pub fn subscriber(engine: &Engine, channel: ChannelName, names: Names) -> io::Result<Self> {
        Self::start(engine.waker(), Dialler::Subscriber(channel), names)
    }

    /// Follows the nodes that a mesh node dials.
    pub fn mesh(engine: &Engine, mesh: MeshName, names: Names) -> io::Result<Self> {
        Self::start(engine.waker(), Dialler::Node(mesh), names)
    }

    /// Follows what a client, a subscriber or a mesh node dials. Any other registration is `InvalidInput`.
    pub fn of(engine: &Engine, end: &Registration, names: Names) -> io::Result<Self> {
        match end.clone() {
            Registration::Client(channel) => Self::client(engine, channel, names),
            Registration::Subscriber(channel) => Self::subscriber(engine, channel, names),
            Registration::MeshNode(mesh) => Self::mesh(engine, mesh, names),
            end => Err(io::Error::new(io::ErrorKind::InvalidInput, format!("a {end} dials nothing"))),
        }
    }

    /// Follows these names from now on. A name that is in both lists keeps its last answer, and so its connections. A
    /// new follower would retire them until it has its own answer. After an error the earlier names are still followed.
    pub fn set_names(&mut self, mut names: Names) -> io::Result<()> {
        names.keep_answers_of(&self.names);
        *self = Self::start(self.shared.waker.clone(), self.dialler.clone(), names)?;
        Ok(())
    }

    fn start(waker: Waker, dialler: Dialler, names: Names) -> io::Result<Self> {
        let entries = Mutex::new(names.entries.clone());
        let shared = Arc::new(Shared { entries, is_fresh: AtomicBool::new(true), waker });
        let mut stops = Vec::new();
        for first in 0..names.entries.len().min(THREADS_MAX) {
            let ((stop, stopped), shared, names) =
                (mpsc::sync_channel(1), Arc::clone(&shared), names.clone());
            thread::Builder::new()
                .name("wakeful-dns".into())
                .spawn(move || shared.look_up(&names, first, &stopped))?;
            stops.push(stop);
        }
        // The addresses, and the answers that the names already have, need no look-up.
        shared.waker.wake();
        Ok(Self {
            dialler,
            names,
            shared,
            accepted: Vec::new(),
            refusal: None,
            threads: stops,
            hurried_at: None,
        })
    }

    /// Passes changed endpoints to the engine, and returns the news since the last call. Call it once in each round of
    /// the loop. It never waits for the resolver, and allocates only after a look-up or a change.
    pub fn apply(&mut self, engine: &mut Engine) -> Vec<Notice> {
        let is_fresh = self.shared.is_fresh.swap(false, Ordering::AcqRel);
        let mut notices = if is_fresh { self.take_answers(engine) } else { Vec::new() };
        let has_switched = self.names.has_one_family && self.choose_families(engine);
        if self.names.is_sticky {
            self.hurry(engine);
        }
        if !is_fresh && !has_switched {
            return notices;
        }
        let endpoints = self.names.endpoints();
        if endpoints != self.accepted {
            match self.dialler.set(engine, &endpoints) {
                Ok(()) => (self.accepted, self.refusal) = (endpoints, None),
                Err(RegisterError::ShuttingDown) => {}
                Err(error) if self.refusal.as_ref() == Some(&error) => {}
                Err(error) => notices.push(Notice::Refused(self.refusal.insert(error).clone())),
            }
        }
        notices
    }

    /// Returns the names whose last look-up has failed, as of the last [`apply`](Self::apply).
    pub fn unresolved(&self) -> impl Iterator<Item = (&Name, ResolveError)> {
        self.names.entries.iter().filter_map(|entry| Some((&entry.name, entry.failure?)))
    }

    fn take_answers(&mut self, engine: &Engine) -> Vec<Notice> {
        let mut later = self.shared.entries().clone();
        if self.names.is_sticky {
            for (present, later) in self.names.entries.iter().zip(&mut later) {
                later.endpoints.extend(
                    self.dialler
                        .intents(engine, present)
                        .filter(|it| may_serve(it) || it.has_open_calls)
                        .map(|it| it.endpoint),
                );
                later.endpoints.sort();
                later.endpoints.dedup();
            }
        }
        self.names.entries.iter_mut().zip(later).filter_map(|(entry, later)| entry.replace(later)).collect()
    }

    /// Asks for a look-up of each name whose peers have all stopped serving, because it may have their successors already.
    #[expect(clippy::disallowed_methods, reason = "the threads follow the real clock, too")]
    fn hurry(&mut self, engine: &Engine) {
        if self.hurried_at.is_some_and(|at| at.elapsed() < HURRIED_PAUSE) {
            return;
        }
        for (entry, thread) in self.names.entries.iter().zip(self.threads.iter().cycle()) {
            let mut intents = self.dialler.intents(engine, entry).peekable();
            if intents.peek().is_some() && !intents.any(|it| may_serve(&it)) {
                self.hurried_at = Some(Instant::now());
                let _ = thread.try_send(());
            }
        }
    }

    /// Returns whether a name now dials other families. It cannot wait for a look-up, because records would come twice meanwhile.
    fn choose_families(&mut self, engine: &Engine) -> bool {
        let mut has_switched = false;
        for entry in self.names.entries.iter_mut().filter(|entry| entry.has_both_families()) {
            let of_ipv4 = || self.dialler.intents(engine, entry).filter(|it| !it.endpoint.is_ipv6());
            let needs_ipv6 = !of_ipv4().any(|it| it.is_connected)
                && (entry.needs_ipv6 || of_ipv4().map(|it| it.attempts_failed).min() > Some(0));
            has_switched |= mem::replace(&mut entry.needs_ipv6, needs_ipv6) != needs_ipv6;
        }
        has_switched
    }
}

/// Returns whether a peer serves, or has not had the time to show that.
fn may_serve(intent: &IntentStatus) -> bool {
    intent.attempts_failed == 0
        && intent.state != RouteState::Reconnecting
        && intent.host_state.is_none_or(|state| state == HostState::Serving)
}

impl Dialler {
    /// Returns this registration's intents for the addresses of a name.
    fn intents(&self, engine: &Engine, entry: &Entry) -> impl Iterator<Item = IntentStatus> {
        engine.intents().filter(move |intent| {
            let is_own = match (self, &intent.topology) {
                (Self::Client(own), TopologyName::ClientServer(name))
                | (Self::Subscriber(own), TopologyName::Fanout(name)) => own == name,
                (Self::Node(own), TopologyName::RouteMesh(name)) => own == name,
                _ => false,
            };
            is_own && entry.endpoints.binary_search(&intent.endpoint).is_ok()
        })
    }

    fn set(&self, engine: &mut Engine, endpoints: &[Endpoint]) -> Result<(), RegisterError> {
        match self {
            Self::Client(channel) => engine.set_server_endpoints(channel, endpoints),
            Self::Subscriber(channel) => engine.set_publisher_endpoints(channel, endpoints),
            Self::Node(mesh) => {
                let node = |endpoint: &Endpoint| NodeEndpoint { endpoint: endpoint.clone(), rid: None };
                engine.set_node_endpoints(mesh, 0, &endpoints.iter().map(node).collect::<Vec<_>>())
            }
        }
    }
}

impl Shared {
    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks up one thread's share of the names, until the sender of `stop` is dropped.
    fn look_up(&self, names: &Names, first: usize, stop: &Receiver<()>) {
        loop {
            let mut pause = names.interval;
            for at in (first..names.entries.len()).step_by(THREADS_MAX) {
                let earlier = self.entries()[at].clone();
                let later = earlier.looked_up(&*names.resolver);
                if !later.has_answer() {
                    pause = pause.min(HURRIED_PAUSE);
                }
                let is_news = self.entries()[at].replace(later).is_some();
                self.is_fresh.store(true, Ordering::Release);
                if is_news {
                    self.waker.wake();
                }
            }
            if stop.recv_timeout(pause) == Err(RecvTimeoutError::Disconnected) {
                return;
            }
        }
    }
}
