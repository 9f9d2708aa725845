//! The bounded queues between the engine and the streams: one for each kind of record and each address.

use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;

use slab::Slab;
use smallvec::SmallVec;
use wakeful::{ChannelName, Engine, MeshName, Outbox, Peer, Pressure, Registration, TopologyName};

/// The tasks to wake when the lock is free again.
pub(crate) type Wakeups = SmallVec<[Waker; 8]>;

/// What callers have addressed. A `&ChannelName` and a `&MeshName` convert into it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Address<'a> {
    /// A channel of ClientServer, or one that a mesh node of this engine serves.
    Channel(&'a ChannelName),
    /// This engine's node of a mesh, called by its RID or as a peer.
    Node(&'a MeshName),
}

impl<'a> From<&'a ChannelName> for Address<'a> {
    fn from(channel: &'a ChannelName) -> Self {
        Self::Channel(channel)
    }
}

impl<'a> From<&'a MeshName> for Address<'a> {
    fn from(mesh: &'a MeshName) -> Self {
        Self::Node(mesh)
    }
}

/// A queue is full when it has reached either number. So it always takes one record, of any size.
#[derive(Clone, Copy)]
pub(crate) struct Bounds {
    pub(crate) records: usize,
    pub(crate) bytes: usize,
}

pub(crate) struct Queue<T> {
    /// What the queue holds, for the log. `None` if a program need not take it.
    label: Option<String>,
    records: VecDeque<(T, usize)>,
    bytes: usize,
    pub(crate) bounds: Bounds,
    /// The open streams. Only those that have found the queue empty have a waker.
    pub(crate) streams: Slab<Option<Waker>>,
    /// Whether no stream is expected any more.
    pub(crate) is_abandoned: bool,
    /// The registrations that this queue has paused.
    paused: Vec<Registration>,
    pub(crate) discarded: u64,
}

impl<T> Queue<T> {
    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.len() >= self.bounds.records || self.bytes >= self.bounds.bytes
    }

    /// Pauses the registration of a peer if its call has filled the queue, and a stream will empty it. A paused
    /// registration delivers nothing, so no second queue pauses it.
    pub(crate) fn pause_if_full(&mut self, peer: &Peer, outbox: &mut Outbox<'_>) {
        if !self.is_full() || self.streams.is_empty() {
            return;
        }
        let end = match peer.topology() {
            TopologyName::RouteMesh(mesh) => Registration::MeshNode(mesh.clone()),
            TopologyName::ClientServer(name) if peer.endpoint().is_some() => {
                Registration::Client(name.clone())
            }
            TopologyName::ClientServer(name) => Registration::Server(name.clone()),
            TopologyName::Fanout(_) => return,
        };
        // This fails only for a registration that is gone, and that delivers no more.
        if outbox.set_registration_pressure(&end, Pressure::Paused).is_ok() && !self.paused.contains(&end) {
            self.paused.push(end);
        }
    }

    /// Ends the pauses if the queue is at most half full, or if nobody would empty it.
    pub(crate) fn resume_if_free(&mut self, engine: &mut Engine) {
        let is_half_empty = self.len() <= self.bounds.records / 2 && self.bytes <= self.bounds.bytes / 2;
        if is_half_empty || self.streams.is_empty() {
            while let Some(end) = self.paused.pop() {
                let _ = engine.set_registration_pressure(&end, Pressure::Running);
            }
        }
    }

    pub(crate) fn push(&mut self, record: T, bytes: usize, wakeups: &mut Wakeups) {
        if self.records.is_empty() {
            self.wake(wakeups);
        }
        self.records.push_back((record, bytes));
        self.bytes += bytes;
    }

    pub(crate) fn pop(&mut self) -> Option<T> {
        let (record, bytes) = self.records.pop_front()?;
        self.bytes -= bytes;
        Some(record)
    }

    /// Discards the oldest records until there is room for another.
    pub(crate) fn make_room(&mut self) {
        while self.is_full() && self.pop().is_some() {
            self.discarded += 1;
            if let Some(label) = self.label.as_ref().filter(|_| self.discarded.is_power_of_two()) {
                let why =
                    if self.streams.is_empty() { "no stream takes them" } else { "their stream is too slow" };
                log::warn!("{label} are discarded, because {why}: {} so far", self.discarded);
            }
        }
    }

    pub(crate) fn wake(&mut self, wakeups: &mut Wakeups) {
        wakeups.extend(self.streams.iter_mut().filter_map(|(_, waker)| waker.take()));
    }
}

impl<T> Drop for Queue<T> {
    fn drop(&mut self) {
        if let Some(label) = self.label.as_ref().filter(|_| !self.records.is_empty()) {
            log::warn!("{label} were never taken from their queue: {}", self.records.len());
        }
    }
}

/// The queues of one kind of record. The engine delivers only for names that its host has registered, so no peer can
/// add a queue.
pub(crate) struct Queues<T> {
    kind: Option<&'static str>,
    bounds: Bounds,
    pub(crate) all: Vec<Queue<T>>,
    channels: BTreeMap<Box<str>, usize>,
    nodes: BTreeMap<Box<str>, usize>,
}

impl<T> Queues<T> {
    pub(crate) fn new(kind: Option<&'static str>, bounds: Bounds) -> Self {
        Self { kind, bounds, all: Vec::new(), channels: BTreeMap::new(), nodes: BTreeMap::new() }
    }

    /// Returns the place of a queue in `all`, and adds the queue if it is new.
    pub(crate) fn index(&mut self, name: &str, is_node: bool) -> usize {
        let names = if is_node { &mut self.nodes } else { &mut self.channels };
        if let Some(&index) = names.get(name) {
            return index;
        }
        names.insert(name.into(), self.all.len());
        self.all.push(Queue {
            label: self.kind.map(|kind| format!("{kind} of {name:?}")),
            records: VecDeque::new(),
            bytes: 0,
            bounds: self.bounds,
            streams: Slab::new(),
            is_abandoned: false,
            paused: Vec::new(),
            discarded: 0,
        });
        self.all.len() - 1
    }

    pub(crate) fn named(&mut self, name: &str, is_node: bool) -> &mut Queue<T> {
        let index = self.index(name, is_node);
        &mut self.all[index]
    }

    /// Returns the queue for a call of a peer.
    pub(crate) fn of(&mut self, peer: &Peer, channel: Option<&str>) -> &mut Queue<T> {
        self.named(channel.unwrap_or_else(|| peer.topology().as_str()), channel.is_none())
    }

    pub(crate) fn wake(&mut self, wakeups: &mut Wakeups) {
        self.all.iter_mut().for_each(|queue| queue.wake(wakeups));
    }
}
