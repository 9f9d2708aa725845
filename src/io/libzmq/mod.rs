//! The sockets of libzmq, with their monitors, contexts and authentication. This module must not
//! know the direct transport.
//!
//! **The edge rule.** The file descriptor of a ZeroMQ socket is edge-triggered: it reports a change only once. Any
//! call on the socket may consume that edge. So this module lists each socket that woke, and each socket on which it
//! made a call. [`Libzmq::settle`] checks the listed sockets for input before the host sleeps.

mod calls;
mod connections;
mod contexts;
mod curve;
mod leftovers;
mod monitor;
mod socket;
#[cfg(test)]
mod tests;
mod zap;

use std::collections::VecDeque;
use std::mem;

use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};

use self::calls::{receive, retry, send_whole};
use self::contexts::Contexts;
use self::socket::{Input, Plan, Socket};
use self::zap::ZapSocket;
use super::backlog::Backlog;
use super::error::{IoError, SendRefused};
use super::inbound::{Inbound, Reading};
use super::ipc::{self, Binding};
use super::platform::has_descriptors;
use super::poller::DESCRIPTORS_SPARED;
use super::socket::{
    Answered, Credential, Dial, FULL_STATUS, Handshake, Limits, Linger, Listen, Options, REFUSED_STATUS,
    SocketEvent, SocketId,
};
use crate::collections::slots::{Key, Slots};
use crate::endpoint::{BindEndpoint, Endpoint};
use crate::io::anchor::Anchor;
use crate::task::{PendingSet, Task, Tracked};

pub(crate) use self::curve::{generate_keys, has_curve};

/// File descriptors that a socket takes until it is connected: two each for itself, its monitor and the
/// monitor's reader, and one for the connection.
const DESCRIPTORS_PER_SOCKET: usize = 7;
/// File descriptors that a new context takes in addition, for its two threads and their mailboxes.
const DESCRIPTORS_PER_CONTEXT: usize = 8;
/// File descriptors that a context's authentication socket takes.
const DESCRIPTORS_PER_ZAP_SOCKET: usize = 2;
/// The most events that one step reads from a monitor.
const MONITOR_EVENTS_PER_STEP: usize = 16;
/// The most events that [`Libzmq::drain_monitor`] reads at once.
const MONITOR_EVENTS_MAX: usize = 16_384;
/// The poller token of the first context's authentication socket. Each further context has the next lower
/// number.
const FIRST_AUTHENTICATION: usize = usize::MAX - 1;

/// The ZeroMQ sockets of one engine. Dropping this ends its contexts. The drop blocks until the last records of
/// closed sockets have left, at most for the [`Linger`] of each socket.
pub(super) struct Libzmq {
    /// The socket whose events were queried last, if no poll and no read has happened since.
    fresh: Option<u32>,
    limits: Limits,
    sockets: Slots<Socket>,
    opened: u32,
    contexts: Tracked<Contexts>,
    /// Sockets to check for input, because they woke or the engine made a call on them. An index may be out of
    /// date.
    listed: VecDeque<u32>,
    /// Monitor events that the caller has not taken yet.
    heard: Tracked<VecDeque<(SocketId, SocketEvent)>>,
    /// Sockets whose monitors may have events.
    unheard: Tracked<VecDeque<u32>>,
    /// Sockets that were closed before their first use. The poller does not watch their monitors.
    discarded: Tracked<Vec<Key>>,
}

impl Libzmq {
    pub(super) fn new(limits: Limits, pending_set: &PendingSet) -> Self {
        Self {
            fresh: None,
            limits,
            sockets: Slots::new(),
            opened: 0,
            contexts: pending_set.list(&[Task::Authentication]),
            listed: VecDeque::new(),
            heard: pending_set.list(&[Task::Polling]),
            unheard: pending_set.list(&[Task::Links]),
            discarded: pending_set.list(&[Task::Links]),
        }
    }

    pub(super) fn dial(
        &mut self,
        registry: &Registry,
        kind: Dial,
        endpoint: &Endpoint,
        options: Options<'_>,
    ) -> Result<SocketId, IoError> {
        let key = self.open(registry, &Plan::dial(kind, options))?;
        let begun = self.sockets[key.index()].connect(endpoint);
        Ok(self.hand_out(registry, key, begun)?.0)
    }

    pub(super) fn listen(
        &mut self,
        registry: &Registry,
        kind: &Listen,
        endpoint: &BindEndpoint,
        options: Options<'_>,
    ) -> Result<(SocketId, BindEndpoint), IoError> {
        let binding = Binding::prepare(endpoint)?;
        let key = self.open(registry, &Plan::listen(kind, options))?;
        let bound = self.sockets[key.index()].bind(binding);
        self.hand_out(registry, key, bound)
    }

    /// Adds an endpoint to a listener that was just opened.
    pub(super) fn also_listen(
        &mut self,
        registry: &Registry,
        socket: SocketId,
        endpoint: &BindEndpoint,
    ) -> Result<BindEndpoint, IoError> {
        if !has_descriptors(registry, 1 + DESCRIPTORS_SPARED) {
            return Err(IoError::TooManySockets);
        }
        self.sockets[socket.0.index()].bind(Binding::prepare(endpoint)?)
    }

    /// Notes a poll.
    pub(super) fn polled(&mut self) {
        self.fresh = None;
    }

    pub(super) fn has_unheard(&self) -> bool {
        !self.unheard.is_empty()
    }

    pub(super) fn has_news(&self) -> bool {
        !self.heard.is_empty()
    }

    /// Reads some events of the monitor that has waited longest. If it has more, it goes back on the list.
    pub(super) fn hear_next(&mut self, registry: &Registry) {
        let Some(index) = self.unheard.pop_front() else { return self.free_discarded(registry) };
        if self.sockets.at_mut(index).is_some_and(|socket| mem::take(&mut socket.is_unheard)) {
            self.hear_up_to(registry, index, MONITOR_EVENTS_PER_STEP);
        }
    }

    pub(super) fn has_discarded(&self) -> bool {
        !self.discarded.is_empty()
    }

    /// Closes a socket that the caller has not used. It has no further event, and its end wakes nobody.
    pub(super) fn discard(&mut self, registry: &Registry, id: SocketId) {
        self.close(registry, id, Linger::None);
        let Some(socket) = self.socket_mut(id) else { return };
        socket.known = false;
        forget(registry, &socket.reader);
        self.discarded.push(id.0);
    }

    /// Frees those of them that have ended.
    pub(super) fn free_discarded(&mut self, registry: &Registry) {
        for key in mem::take(&mut *self.discarded) {
            self.hear_up_to(registry, key.index(), MONITOR_EVENTS_MAX);
            if self.sockets.contains(key) {
                self.discarded.push(key);
            }
        }
    }

    /// Returns whether a socket is listed, and may have input.
    pub(super) fn has_listed(&self) -> bool {
        !self.listed.is_empty()
    }

    pub(super) fn has_requests(&self) -> bool {
        self.contexts.has_requests()
    }

    /// Returns the next socket with input, if the first `most` listed sockets have one.
    pub(super) fn next_readable(&mut self, most: &mut usize) -> Option<SocketId> {
        if !self.settle(most) {
            return None;
        }
        let index = self.listed.pop_front()?;
        self.sockets.at_mut(index)?.input = Input::Unread;
        self.fresh = Some(index);
        Some(SocketId(self.sockets.key_at(index)?))
    }

    /// Checks `most` listed sockets for input, and counts them off. Returns whether a socket has some; the first such socket is then at the
    /// front of the list. Sockets that belong to the caller are not listed. Costs nothing if no socket woke and
    /// no call was made.
    #[inline(never)]
    pub(super) fn settle(&mut self, most: &mut usize) -> bool {
        while let Some(&index) = self.listed.front().filter(|_| *most > 0) {
            *most -= 1;
            if let Some(socket) = self.sockets.at_mut(index).filter(|socket| socket.input == Input::Listed) {
                if socket.has_input() {
                    return true;
                }
                socket.input = Input::Quiet;
            }
            self.listed.pop_front();
        }
        false
    }

    /// [Refreshes](Libzmq::refresh) a socket before a read, unless the socket has just been found readable in this way.
    pub(super) fn refresh_once(&mut self, socket: SocketId) {
        if self.fresh.take() != Some(socket.0.index()) {
            self.refresh(socket);
        }
    }

    #[inline]
    pub(super) fn receive(&mut self, socket: SocketId, into: &mut Inbound, anchor: &mut Anchor) -> Reading {
        self.fresh = None;
        into.offer_payload(anchor);
        let Some(Socket { raw: Some(raw), routed, input, has_xpub_peer, .. }) = self.socket_mut(socket)
        else {
            into.clear();
            return Reading::Nothing;
        };
        let mut is_in_excess = *input == Input::UnreadExcess;
        let reading = into.fill(|frame| receive(raw, frame), *routed, &mut is_in_excess);
        *input = match reading {
            Reading::Nothing => Input::Quiet,
            _ if is_in_excess => Input::UnreadExcess,
            _ => Input::Unread,
        };
        if has_xpub_peer.is_none() && reading == Reading::Record {
            *has_xpub_peer = Some(into.is_from_xpub());
        }
        reading
    }

    pub(super) fn has_xpub_peer(&self, socket: SocketId) -> bool {
        self.sockets.get(socket.0).is_some_and(|socket| socket.has_xpub_peer == Some(true))
    }

    /// Makes libzmq process its pending commands. Connections that have just become readable then join the
    /// socket's fair queue. Credit that peers have returned becomes usable. Call this right before reading a
    /// shared socket. A socket with one connection does not need this call, because receiving does the same. Returns
    /// whether the socket has unread input.
    pub(super) fn refresh(&mut self, socket: SocketId) -> bool {
        let has_input = self.socket(socket).is_some_and(Socket::has_input);
        if has_input {
            self.list(socket.0.index());
        }
        has_input
    }

    pub(super) fn send(
        &mut self,
        socket: SocketId,
        to: Option<&[u8]>,
        head: &[u8],
        parts: &[&[u8]],
        anchor: &mut Anchor,
    ) -> Result<(), SendRefused> {
        let raw = self.socket(socket).and_then(|socket| socket.raw.as_ref()).ok_or(SendRefused::NoSocket)?;
        let sent = send_whole(raw, to, head, parts, anchor);
        self.list(socket.0.index());
        sent
    }

    pub(super) fn filter(&mut self, socket: SocketId, prefix: &[u8], wanted: bool) -> bool {
        let Some(raw) = self.socket(socket).and_then(|socket| socket.raw.as_ref()) else { return false };
        let message = [&[u8::from(wanted)], prefix].concat();
        let set = retry(|| raw.send(zmq::Message::from(&message[..]), zmq::DONTWAIT));
        self.list(socket.0.index());
        set.is_ok()
    }

    pub(super) fn next_event(&mut self) -> Option<(SocketId, SocketEvent)> {
        self.heard.pop_front()
    }

    pub(super) fn drain_monitor(&mut self, registry: &Registry, socket: SocketId) -> bool {
        self.socket(socket).is_none() || self.hear_up_to(registry, socket.0.index(), MONITOR_EVENTS_MAX)
    }

    pub(super) fn close(&mut self, registry: &Registry, socket: SocketId, linger: Linger) {
        let Some(socket) = self.socket_mut(socket) else { return };
        let Some(raw) = socket.raw.take() else { return };
        socket.input = Input::Quiet;
        socket.bindings.clear();
        // The socket closes when this function returns. Its monitor reports `Stopped` once the connections
        // are gone, too.
        forget(registry, &raw);
        // This fails only while the context ends. Then no record leaves anyway.
        let _ = raw.set_linger(socket.linger(linger).as_millis().try_into().unwrap_or(i32::MAX));
    }

    /// Leaks every socket and context, and makes no call on them.
    pub(super) fn abandon(&mut self, pending_set: &PendingSet) {
        mem::forget(mem::replace(self, Self::new(self.limits, pending_set)));
    }

    /// Leaves the sockets to end by themselves.
    pub(super) fn leave(&mut self, pending_set: &PendingSet) {
        let Self { sockets, mut contexts, .. } = mem::replace(self, Self::new(self.limits, pending_set));
        leftovers::free_later(sockets, mem::take(&mut *contexts));
    }

    pub(super) fn owner(&self, socket: SocketId) -> Option<u32> {
        self.socket(socket).map(|socket| socket.owner)
    }

    /// Returns how many bytes the kernel still has to deliver for all connections.
    pub(super) fn backlog(&self) -> Backlog {
        Backlog::of_bytes(
            self.sockets.iter().map(|(_, socket)| socket.connections.undelivered() as u64).sum(),
        )
    }

    pub(super) fn sockets(&self) -> usize {
        self.sockets.len()
    }

    pub(super) fn contexts(&self) -> usize {
        self.contexts.len()
    }

    pub(super) fn answer_authentication(
        &mut self,
        registry: &Registry,
        is_let_in: impl FnOnce(u32, &Credential<'_>) -> bool,
    ) -> Option<Answered> {
        let context = self.contexts.next_request()?;
        let asked = self.contexts.authentication(context)?.credential().map(|(socket, _)| socket);
        if let Some(socket) =
            asked.filter(|socket| self.sockets.get(*socket).is_some_and(|it| it.subscribers_max.is_some()))
        {
            // The count of subscribers must include the connection that asks.
            self.hear_up_to(registry, socket.index(), MONITOR_EVENTS_MAX);
        }
        let authentication = self.contexts.authentication(context)?;
        let credential = authentication.credential();
        let let_in = credential.filter(|(socket, key)| {
            let socket = self.sockets.get(*socket).filter(|socket| socket.raw.is_some());
            socket.is_some_and(|socket| is_let_in(socket.owner, key))
        });
        let socket = let_in.and_then(|(socket, _)| self.sockets.get_mut(socket));
        if socket
            .is_some_and(|socket| socket.subscribers_max.is_some_and(|most| !socket.handshakes.admit(most)))
        {
            authentication.answer(Err(FULL_STATUS));
            return Some(Answered::Closed);
        }
        authentication.answer(let_in.map(|(_, key)| key).ok_or(REFUSED_STATUS));
        Some(match (let_in, credential) {
            (Some(_), _) => Answered::Allowed,
            (None, Some((_, Credential::Secret(_)))) => Answered::WrongSecret,
            (None, Some((_, Credential::Key(key)))) => Answered::Refused(key),
            (None, Some((_, Credential::Nothing))) => Answered::Closed,
            (None, None) => Answered::Malformed,
        })
    }

    /// Opens the authentication socket of a context, unless it has one.
    fn open_authentication(&mut self, registry: &Registry, context: usize) -> Result<(), IoError> {
        self.contexts.open_authentication(context, |authentication| {
            let token = Token(FIRST_AUTHENTICATION - context);
            Ok(registry.register(&mut SourceFd(&authentication.get_fd()?), token, Interest::READABLE)?)
        })
    }

    fn socket(&self, id: SocketId) -> Option<&Socket> {
        self.sockets.get(id.0)
    }

    fn socket_mut(&mut self, id: SocketId) -> Option<&mut Socket> {
        self.sockets.get_mut(id.0)
    }

    /// Opens a socket and its monitor. Registers both with the poller before anything can happen to the socket.
    fn open(&mut self, registry: &Registry, plan: &Plan<'_>) -> Result<Key, IoError> {
        self.opened = self.opened.wrapping_add(1);
        self.free_discarded(registry);
        // libzmq aborts the process if it starts a context and runs out of file descriptors. So check first.
        let context = if self.contexts.have_room() { 0 } else { DESCRIPTORS_PER_CONTEXT };
        let authentication = if plan.needs_zap() { DESCRIPTORS_PER_ZAP_SOCKET } else { 0 };
        if !has_descriptors(registry, DESCRIPTORS_PER_SOCKET + context + authentication + DESCRIPTORS_SPARED)
        {
            return Err(IoError::TooManySockets);
        }
        let key = self.sockets.next_key();
        let socket = Socket::open(plan, key, self.limits, self.contexts.with_room())?;
        if plan.needs_zap() {
            self.open_authentication(registry, socket.context)?;
        }
        let index = key.index();
        let watched = register(registry, index, &socket).and_then(|()| socket.watch(self.opened));
        if let Err(error) = watched {
            forget_socket(registry, &socket);
            return Err(error);
        }
        self.contexts.take(socket.context);
        let key = self.sockets.insert(socket);
        // libzmq signals the reader of a new pipe only after that reader has found the pipe empty. So read
        // the monitor once now.
        self.hear_up_to(registry, key.index(), MONITOR_EVENTS_PER_STEP);
        Ok(key)
    }

    /// Gives an opened socket to the caller. `begun` is the result of connecting or binding it. After an error,
    /// closes the socket and reports none of its events.
    fn hand_out<T>(
        &mut self,
        registry: &Registry,
        key: Key,
        begun: Result<T, IoError>,
    ) -> Result<(SocketId, T), IoError> {
        match begun {
            Ok(begun) => {
                self.sockets[key.index()].known = true;
                self.list(key.index());
                Ok((SocketId(key), begun))
            }
            Err(error) => {
                self.discard(registry, SocketId(key));
                Err(error)
            }
        }
    }

    /// Lists a socket to be checked for input, unless it belongs to the caller or is listed already.
    fn list(&mut self, index: u32) {
        let Some(socket) = self.sockets.at_mut(index) else { return };
        if socket.input == Input::Quiet {
            socket.input = Input::Listed;
            self.listed.push_back(index);
        }
    }

    /// Handles one wake-up from the poller. Ignores a wake-up of a socket that is gone.
    pub(super) fn woken(&mut self, Token(token): Token) {
        let context =
            FIRST_AUTHENTICATION.checked_sub(token).filter(|context| *context < self.contexts.len());
        match context {
            Some(context) => self.contexts.authentication(context).into_iter().for_each(ZapSocket::list),
            None if token & 1 == 1 => self.list_monitor((token >> 1) as u32),
            None => self.list((token >> 1) as u32),
        }
    }

    /// Lists a socket whose monitor may have events.
    fn list_monitor(&mut self, index: u32) {
        if self.sockets.at_mut(index).is_some_and(|socket| !mem::replace(&mut socket.is_unheard, true)) {
            self.unheard.push_back(index);
        }
    }

    /// Reads up to `events_max` events from a monitor, and lists it if it has more. Returns whether it was
    /// read until empty.
    fn hear_up_to(&mut self, registry: &Registry, index: u32, events_max: usize) -> bool {
        let is_all = self.read_monitor(registry, index, events_max);
        if !is_all {
            self.list_monitor(index);
        }
        is_all
    }

    /// Reads up to `events_max` events from a monitor. Frees the socket after its last event. Returns whether
    /// the monitor was read until empty.
    fn read_monitor(&mut self, registry: &Registry, index: u32, events_max: usize) -> bool {
        for _ in 0..events_max {
            let Some((key, socket)) = self.sockets.key_at(index).zip(self.sockets.at_mut(index)) else {
                return true;
            };
            let Some(event) = monitor::read(&socket.reader, socket.dialled, zmq::DONTWAIT) else {
                return true;
            };
            socket.connections.note(event);
            let event = match (event, &socket.target) {
                // For a dial, this has only named the descriptor.
                (SocketEvent::Accepted { .. }, _) if socket.dialled => continue,
                (SocketEvent::Unreachable, Some(endpoint)) => ipc::failed_dial(endpoint),
                _ => event,
            };
            let (id, before) = (SocketId(key), socket.handshakes.complete());
            if socket.handshakes.reveals_failure(event) {
                self.heard.push_back((id, SocketEvent::HandshakeFailed(Handshake::WrongType(None))));
            }
            if event == SocketEvent::HandshakeFailed(Handshake::Stalled) {
                self.heard.push_back((id, SocketEvent::Stalled));
            }
            if socket.kind == zmq::PUB && socket.handshakes.complete() != before {
                self.heard.push_back((id, SocketEvent::Subscribers(socket.handshakes.complete())));
            }
            // A listening ROUTER learns of a connection from its first record, and needs nothing of this event.
            if event == SocketEvent::Connected && !socket.dialled && socket.routed {
                continue;
            }
            if socket.known {
                self.heard.push_back((id, event));
            }
            if event == SocketEvent::Connected {
                // A send processes libzmq's pending commands only now and then. The peer's routing id comes
                // with such a command, and the engine needs the id at once.
                self.refresh(id);
            }
            if event == SocketEvent::Stopped {
                let Some(socket) = self.sockets.remove(key) else { return true };
                self.contexts.give_back(socket.context);
                forget_socket(registry, &socket);
            }
        }
        false
    }
}

fn register(registry: &Registry, index: u32, socket: &Socket) -> Result<(), IoError> {
    for (raw, is_monitor) in [(socket.raw.as_ref(), 0), (Some(&socket.reader), 1)] {
        let Some(raw) = raw else { continue };
        let token = Token((index as usize) << 1 | is_monitor);
        registry.register(&mut SourceFd(&raw.get_fd()?), token, Interest::READABLE)?;
    }
    Ok(())
}

fn forget_socket(registry: &Registry, socket: &Socket) {
    socket.raw.iter().chain([&socket.reader]).for_each(|raw| forget(registry, raw));
}

/// Removes a socket's file descriptor from the poller before the socket closes. If it was never
/// registered, that is no error.
fn forget(registry: &Registry, raw: &zmq::Socket) {
    if let Ok(fd) = raw.get_fd() {
        let _ = registry.deregister(&mut SourceFd(&fd));
    }
}
