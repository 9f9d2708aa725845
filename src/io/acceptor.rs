//! The listening sockets of the direct transport and of sessions: which one accepts next, and the queue of the handshakes
//! of TLS. This module must not know a connection.
//!
//! A listener under TLS waits in the same queue as the steps of handshakes. So it takes new connections only as fast as
//! their handshakes get on. The rest of a crowd waits in the kernel, where its time does not run.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use mio::{Interest, Registry, Token};

use super::pending::{Entry, PendingSlots};
use super::platform::Census;
use super::poller::Poller;
use super::stream::{ListeningSocket, Stream, Unaccepted};
use crate::clock::ClockTime;
use crate::collections::slots::{Key, Slots};
use crate::collections::timer_heap::TimerHeap;
use crate::config::Network;
use crate::task::{PendingSet, Task, Tracked};

/// How long a listener rests when it cannot accept.
pub(crate) const REST: Duration = Duration::from_millis(100);
/// Listeners leave so many file descriptors to the host's files and dials. With more, the usual limit of 1,024 would not allow 1,000 peers.
pub(crate) const DESCRIPTORS_RESERVED: usize = 16;
/// The most connections that a listener under TLS accepts before it queues again. The step of the last one comes behind it.
const BURST_MAX: u8 = 15;
/// Linux reports the network error of a waiting connection as an error of `accept`, and the next one may be sound. So a
/// listener rests only after so many in a row.
const FAILURES_MAX: u8 = 64;
/// The poller tokens of listening sockets. Those of links and of libzmq lie below, and those of sessions above.
const FIRST_TOKEN: usize = 1 << (usize::BITS - 3);

/// The listener that a socket belongs to.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Owner {
    Sockets(Key),
    Sessions(Key),
}

/// A step that counts against the time for handshakes of TLS. It can outlive its connection.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TlsStep {
    Link(Key),
    Session(Key),
    Accept(Key),
}

struct Acceptor {
    /// `None` once the port is shut.
    socket: Option<ListeningSocket>,
    _counted: Census,
    owner: Owner,
    is_secured: bool,
    is_queued: bool,
    burst: u8,
    failures: u8,
    slots: PendingSlots,
}

pub(crate) struct Acceptors {
    all: Slots<Acceptor>,
    /// The sockets without TLS at which connections may wait.
    ready: Tracked<VecDeque<Key>>,
    handshakes: Tracked<VecDeque<TlsStep>>,
    rests: Tracked<TimerHeap<ClockTime>>,
    pub(super) pending: Tracked<TimerHeap<Entry>>,
}

impl Acceptors {
    pub(super) fn new(pending_set: &PendingSet) -> Self {
        Self {
            all: Slots::new(),
            ready: pending_set.list(&[Task::Accepts]),
            handshakes: pending_set.list(&[Task::Tls]),
            rests: pending_set.track(&[Task::Accepts], TimerHeap::new()),
            pending: pending_set.track(&[Task::Openings], TimerHeap::new()),
        }
    }

    pub(super) fn slots(&mut self, key: Key) -> Option<&mut PendingSlots> {
        self.all.get_mut(key).map(|acceptor| &mut acceptor.slots)
    }

    pub(super) fn add(
        &mut self,
        poller: &mut Poller,
        mut socket: ListeningSocket,
        owner: Owner,
    ) -> std::io::Result<Key> {
        let token = Token(FIRST_TOKEN | self.all.next_key().index() as usize);
        let counted = poller.add(socket.source(), token, Interest::READABLE)?;
        Ok(self.all.insert(Acceptor {
            socket: Some(socket),
            _counted: counted,
            owner,
            is_secured: false,
            is_queued: false,
            burst: 0,
            failures: 0,
            slots: PendingSlots::FREE,
        }))
    }

    /// Lets a socket queue among the handshakes of TLS from now on.
    pub(crate) fn secure(&mut self, key: Key) {
        self.all[key.index()].is_secured = true;
    }

    /// Closes the port, and keeps its key.
    pub(super) fn shut(&mut self, registry: &Registry, key: Key) {
        if let Some(socket) = self.all.get_mut(key).and_then(|acceptor| acceptor.socket.take()) {
            socket.close(registry);
        }
    }

    pub(super) fn close(&mut self, registry: &Registry, key: Key) {
        self.shut(registry, key);
        if self.all.remove(key).is_some() {
            self.rests.remove(key.index());
        }
    }

    /// Takes a wake-up from the poller. Returns false if it is not for a listening socket.
    #[inline]
    pub(super) fn woken(&mut self, Token(token): Token) -> bool {
        let is_own = (FIRST_TOKEN..2 * FIRST_TOKEN).contains(&token);
        if let Some(key) = is_own.then(|| self.all.key_at((token - FIRST_TOKEN) as u32)).flatten() {
            self.wake(key);
        }
        is_own
    }

    /// Lets a socket try to accept, also if it rests.
    pub(crate) fn wake(&mut self, key: Key) {
        let Some(acceptor) = self.all.get_mut(key).filter(|acceptor| !acceptor.is_queued) else { return };
        acceptor.is_queued = true;
        self.rests.remove(key.index());
        match (acceptor.is_secured, std::mem::take(&mut acceptor.burst)) {
            (false, _) => self.ready.push_back(key),
            (true, 0 | BURST_MAX) => self.handshakes.push_back(TlsStep::Accept(key)),
            (true, burst) => {
                acceptor.burst = burst;
                self.handshakes.push_front(TlsStep::Accept(key));
            }
        }
    }

    /// Lets a socket try again at this time, because its owner has no slot now.
    pub(crate) fn rest(&mut self, key: Key, until: ClockTime) {
        self.rests.set(key.index(), until);
    }

    /// Returns whether a socket without TLS can accept.
    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Returns when the first socket has rested.
    pub(crate) fn rested_at(&self) -> Option<ClockTime> {
        self.rests.first().map(|(at, _)| at)
    }

    /// Returns the next socket without TLS that can accept.
    pub(crate) fn next(&mut self, now: ClockTime) -> Option<Key> {
        while let Some(key) = self.rests.pop_due(now).and_then(|index| self.all.key_at(index)) {
            self.wake(key);
        }
        self.ready.pop_front()
    }

    /// Returns the owner of a socket that has left its queue. The caller must accept, rest or wake it.
    pub(crate) fn begin(&mut self, key: Key) -> Option<Owner> {
        let acceptor = self.all.get_mut(key)?;
        acceptor.is_queued = false;
        Some(acceptor.owner)
    }

    /// Accepts one connection if the process `has_descriptor` for it, and returns it with the address of its other end.
    pub(crate) fn accept(
        &mut self,
        key: Key,
        has_descriptor: bool,
        now: ClockTime,
        network: &Network,
    ) -> Result<(Stream, Option<SocketAddr>), Unaccepted> {
        let acceptor = self.all.get_mut(key).ok_or(Unaccepted::Empty)?;
        let socket = acceptor.socket.as_mut().ok_or(Unaccepted::Empty)?;
        let accepted = if has_descriptor { socket.accept(network) } else { Err(Unaccepted::Exhausted) };
        let (burst, failures) = (std::mem::take(&mut acceptor.burst), std::mem::take(&mut acceptor.failures));
        let accepted = match accepted {
            Err(Unaccepted::Failing) if failures < FAILURES_MAX => {
                acceptor.failures = failures + 1;
                Err(Unaccepted::Gone)
            }
            other => other,
        };
        match accepted {
            Ok(_) | Err(Unaccepted::Gone) => {
                acceptor.burst = burst + 1;
                self.wake(key);
            }
            Err(Unaccepted::Empty) => {}
            Err(Unaccepted::Exhausted | Unaccepted::Failing) => self.rest(key, now.plus(REST)),
        }
        accepted
    }

    pub(crate) fn queue_handshake(&mut self, step: TlsStep) {
        self.handshakes.push_back(step);
    }

    pub(crate) fn has_handshakes(&self) -> bool {
        !self.handshakes.is_empty()
    }

    pub(crate) fn next_handshake(&mut self) -> Option<TlsStep> {
        self.handshakes.pop_front()
    }
}
