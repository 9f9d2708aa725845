//! The threads that look names up, and the host's side, which passes their answers to the engine.

use std::cell::LazyCell;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use wakeful::{
    ChannelName, Endpoint, Engine, MeshName, NodeEndpoint, RegisterError, Registration, ResolveError, Waker,
};

use crate::name::Name;
use crate::names::{Entry, Names};
use crate::notice::Notice;

/// Up to this number each name has its own thread, so that a look-up that hangs delays no other.
const THREADS_MAX: usize = 16;
const FIRST_ANSWER_PAUSE: Duration = Duration::from_secs(1);

/// Keeps the endpoints of one registration equal to those of its [`Names`]. Connections to an address that has left
/// the answer are retired in order.
///
/// The constructors start a thread for each host name, 16 at most, and fail only if the system gives none. Neither they
/// nor dropping the value wait for the resolver. After the drop, the registration keeps its last endpoints.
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
    /// Dropping these ends the threads.
    _stops: Vec<Sender<Infallible>>,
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
            let ((stop, stopped), shared, names) = (mpsc::channel(), Arc::clone(&shared), names.clone());
            thread::Builder::new()
                .name("wakeful-dns".into())
                .spawn(move || shared.look_up(&names, first, &stopped))?;
            stops.push(stop);
        }
        // The addresses, and the answers that the names already have, need no look-up.
        shared.waker.wake();
        Ok(Self { dialler, names, shared, accepted: Vec::new(), refusal: None, _stops: stops })
    }

    /// Passes changed endpoints to the engine, and returns the news since the last call. Call it once in each round of
    /// the loop. It never waits for the resolver, and allocates only after a look-up.
    pub fn apply(&mut self, engine: &mut Engine) -> Vec<Notice> {
        if !self.shared.is_fresh.swap(false, Ordering::AcqRel) {
            return Vec::new();
        }
        let mut later = self.shared.entries().clone();
        if self.names.is_sticky {
            self.hold_back(&mut later, engine);
        }
        let entries = self.names.entries.iter_mut().zip(later);
        let mut notices: Vec<_> = entries.filter_map(|(entry, later)| entry.replace(later)).collect();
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

    /// Puts the present addresses in the place of each answer that lacks one, unless a peer of that name is unreachable.
    fn hold_back(&self, later: &mut [Entry], engine: &Engine) {
        let snapshot = LazyCell::new(|| engine.snapshot());
        let is_reachable = |endpoint: &Endpoint| {
            let mut intents = snapshot.intents.iter();
            intents.any(|intent| intent.endpoint.as_str() == endpoint.as_str() && intent.attempts_failed == 0)
        };
        for (Entry { endpoints: present, .. }, later) in self.names.entries.iter().zip(later) {
            if present.iter().any(|at| !later.endpoints.contains(at)) && present.iter().all(is_reachable) {
                later.endpoints.clone_from(present);
            }
        }
    }
}

impl Dialler {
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
    fn look_up(&self, names: &Names, first: usize, stop: &Receiver<Infallible>) {
        loop {
            let mut pause = names.interval;
            for at in (first..names.entries.len()).step_by(THREADS_MAX) {
                let earlier = self.entries()[at].clone();
                let later = earlier.looked_up(&*names.resolver);
                if !later.has_answer() {
                    pause = pause.min(FIRST_ANSWER_PAUSE);
                }
                let is_news = self.entries()[at].replace(later).is_some();
                self.is_fresh.store(true, Ordering::Release);
                if is_news {
                    self.waker.wake();
                }
            }
            if stop.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                return;
            }
        }
    }
}
