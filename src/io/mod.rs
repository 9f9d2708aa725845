//! The only module that touches ZeroMQ and the poller. It owns the lanes (one ZeroMQ socket each), their
//! monitors and their contexts. It also owns the one file descriptor that a host can wait on. It must not
//! know connections, the engine's handshake, liveness or the rotation. The caller knows what a routing id or
//! a file descriptor stands for.
//!
//! **The edge rule.** The file descriptor of a ZeroMQ socket is edge-triggered: it reports a change only
//! once. Any call on the socket may consume that edge. This module combines the file descriptors of all lanes
//! into one reliable file descriptor:
//! * The module lists each lane that woke, and each lane on which it made a call. It checks the listed lanes
//!   for input before the host sleeps.
//! * A lane belongs to the caller when [`Io::next_readable`] returned it, or when its last [`Io::receive`]
//!   returned a record. The module reports no more input on it until `receive` finds it empty. Until then the
//!   caller must not wait on the file descriptor.
//! * [`Io::settle`] checks the listed lanes. It runs at the end of a turn and after calls between turns. If
//!   input or other work is left, the caller uses [`Io::wake`] to make the file descriptor readable.
//!   [`Io::poll`] checks the listed lanes before it sleeps.

mod calls;
mod contexts;
mod curve;
mod error;
mod inbound;
mod ipc;
mod lane;
mod monitor;
mod records;
pub(crate) mod tcp;
#[cfg(test)]
mod tests;
mod zap;

use std::collections::VecDeque;
use std::fmt;
use std::mem;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mio::unix::SourceFd;
use mio::{Interest, Token};
use smallvec::SmallVec;

use self::calls::{retry, send_whole};
use self::contexts::Contexts;
use self::lane::{Input, Lane, Plan};
use self::zap::ZapSocket;
use crate::collections::slots::{Key, Slots};
use crate::endpoint::{BindEndpoint, Endpoint};
use crate::logs::{self, About, Level};

pub(crate) use self::curve::{generate_keys, has_curve};
pub use self::error::IoError;
pub(crate) use self::error::SendRefused;
pub(crate) use self::inbound::{Inbound, Reading, Received, Rest, Walk};
pub use self::inbound::{Parts, PartsIter, Slices};
pub(crate) use self::lane::{Dial, KEEP_ALIVE_PATIENCE, Limits, Linger, Listen, Mechanism, ORDERLY};
pub(crate) use self::monitor::{Handshake, LaneEvent};
pub(crate) use self::records::Records;
pub(crate) use self::zap::{Answered, Credential};

/// File descriptors that a lane takes until it is connected: two each for its socket, its monitor and the
/// monitor's reader, and one for the connection.
const DESCRIPTORS_PER_LANE: usize = 7;
/// File descriptors that a new context takes in addition, for its two threads and their mailboxes.
const DESCRIPTORS_PER_CONTEXT: usize = 8;
/// File descriptors that a context's authentication socket takes.
const DESCRIPTORS_PER_ZAP_SOCKET: usize = 2;
/// File descriptors that must stay free for the host when a lane is opened.
const DESCRIPTORS_SPARED: usize = 2;
/// The most events that one poll reads from one monitor. The next poll reads more.
const MONITOR_EVENTS_PER_LOOK: usize = 1_024;
/// The most events that [`Io::drain_monitor`] reads at once.
const MONITOR_EVENTS_MAX: usize = 16_384;
/// The most wake-ups that one call of the poller returns. After a full batch, [`Io::poll`] calls it again.
const EVENTS_PER_LOOK: usize = 256;
const WAKER: Token = Token(usize::MAX);
/// The poller token of the first context's authentication socket. Each further context has the next lower
/// number.
const FIRST_AUTHENTICATION: usize = usize::MAX - 1;

/// Identifies a lane, open or closed. The id of a closed lane never means another lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LaneId(Key);

/// All sockets of one engine. Dropping this ends its contexts. The drop blocks until the last records of
/// closed lanes have left, at most for the [`Linger`] of each lane.
pub(crate) struct Io {
    poller: mio::Poll,
    wakeups: mio::Events,
    waker: mio::Waker,
    /// The waker was used, and the poller has not reported it yet.
    awake: bool,
    /// Whether the host has asked for the file descriptor. Until then nobody can see a wake-up, so it is only noted.
    /// With a `Cell`, `Engine` would not be `RefUnwindSafe`.
    is_watched: AtomicBool,
    /// The lane whose events were queried last, if no poll and no read has happened since.
    fresh: Option<u32>,
    /// The last use of the waker failed, and the log says so.
    is_mute: bool,
    limits: Limits,
    lanes: Slots<Lane>,
    opened: u32,
    contexts: Contexts,
    /// Lanes to check for input, because they woke or the engine made a call on them. An index may be out of
    /// date.
    listed: VecDeque<u32>,
    /// Monitor events that the caller has not taken yet.
    heard: VecDeque<(LaneId, LaneEvent)>,
    /// Lanes whose monitors have more events than one poll reads.
    unheard: VecDeque<u32>,
    /// Wake-ups of TCP sockets that the caller has not taken yet.
    tcp_wakeups: VecDeque<tcp::Wakeup>,
    is_abandoned: bool,
}

impl Io {
    /// Creates a poller without lanes.
    pub(crate) fn new(limits: Limits) -> Result<Self, IoError> {
        let poller = mio::Poll::new()?;
        let waker = mio::Waker::new(poller.registry(), WAKER)?;
        Ok(Self {
            poller,
            wakeups: mio::Events::with_capacity(EVENTS_PER_LOOK),
            waker,
            awake: false,
            is_watched: AtomicBool::new(false),
            fresh: None,
            is_mute: false,
            limits,
            lanes: Slots::new(),
            opened: 0,
            contexts: Contexts::default(),
            listed: VecDeque::new(),
            heard: VecDeque::new(),
            unheard: VecDeque::new(),
            tcp_wakeups: VecDeque::new(),
            is_abandoned: false,
        })
    }

    /// Opens a new lane and starts to connect it. A [`LaneEvent`] reports the result. `owner` is the number
    /// that [`Io::owner`] returns for this lane. A frame of more than `frame_bytes_max` bytes (0: no limit)
    /// ends the connection that it arrives on.
    pub(crate) fn dial(
        &mut self,
        kind: Dial,
        endpoint: &Endpoint,
        owner: u32,
        frame_bytes_max: u32,
        mechanism: Mechanism<'_>,
    ) -> Result<LaneId, IoError> {
        let key = self.open(&Plan::dial(kind, endpoint, owner, frame_bytes_max, mechanism))?;
        let begun = self.lanes[key.index()].connect(endpoint);
        Ok(self.hand_out(key, begun)?.0)
    }

    /// Opens a lane that listens, and returns its endpoint. A port or path that `endpoint` left open is
    /// filled in. The file of a named `ipc://` path remains after the lane is closed. The next listener at that
    /// path replaces it.
    pub(crate) fn listen(
        &mut self,
        kind: Listen,
        endpoint: &BindEndpoint,
        owner: u32,
        frame_bytes_max: u32,
        mechanism: Mechanism<'_>,
    ) -> Result<(LaneId, BindEndpoint), IoError> {
        let path = ipc::prepare(endpoint)?;
        let key = self.open(&Plan::listen(kind, endpoint, owner, frame_bytes_max, mechanism))?;
        self.lanes[key.index()].path = path;
        let bound = self.lanes[key.index()].bind(endpoint);
        self.hand_out(key, bound)
    }

    /// Polls the sockets and reads the monitors. Blocks for up to `timeout`, or without limit if there is
    /// none. Returns early on input or a signal. Reads a bounded number of events from each monitor; the next
    /// call reads more.
    pub(crate) fn poll(&mut self, timeout: Option<Duration>) -> Result<(), IoError> {
        let sleeps = timeout != Some(Duration::ZERO) && !self.has_work();
        self.wait(if sleeps { timeout } else { Some(Duration::ZERO) })
    }

    /// Does the same as [`Io::poll`], but input that was found before this call does not end the wait.
    pub(crate) fn wait(&mut self, mut timeout: Option<Duration>) -> Result<(), IoError> {
        if self.is_abandoned {
            return Ok(());
        }
        (self.awake, self.fresh) = (self.awake && self.is_watched(), None);
        // Reading a monitor may free a lane, so `woken` needs all of `self`. The buffer is moved out
        // meanwhile.
        let mut wakeups = mem::replace(&mut self.wakeups, mio::Events::with_capacity(0));
        let looked = loop {
            match self.poller.poll(&mut wakeups, timeout) {
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => break Ok(()),
                Err(error) => break Err(error.into()),
                Ok(()) => {}
            }
            let mut woke = 0;
            for wakeup in &wakeups {
                match tcp::Wakeup::of(wakeup) {
                    Some(wakeup) => self.tcp_wakeups.push_back(wakeup),
                    None => self.woken(wakeup.token()),
                }
                woke += 1;
            }
            if woke < EVENTS_PER_LOOK {
                break Ok(());
            }
            timeout = Some(Duration::ZERO);
        };
        self.wakeups = wakeups;
        // Reads each of these monitors once. A monitor that still has events goes back on the list.
        for _ in 0..self.unheard.len() {
            if let Some(index) = self.unheard.pop_front() {
                self.hear_some(index);
            }
        }
        looked
    }

    /// Returns the next lane that has input. The lane belongs to the caller until [`Io::receive`] finds it
    /// empty.
    pub(crate) fn next_readable(&mut self) -> Option<LaneId> {
        if !self.settle() {
            return None;
        }
        let index = self.listed.pop_front()?;
        let lane = self.lanes.at_mut(index)?;
        lane.input = Input::Unread;
        self.fresh = Some(index);
        Some(LaneId(self.lanes.key_at(index)?))
    }

    /// Checks the listed lanes for input. Returns whether a lane has some; the first such lane is then at the
    /// front of the list. Lanes that belong to the caller are not listed. Costs nothing if no lane woke and
    /// no call was made.
    pub(crate) fn settle(&mut self) -> bool {
        while let Some(&index) = self.listed.front() {
            if let Some(lane) = self.lanes.at_mut(index).filter(|lane| lane.input == Input::Listed) {
                if lane.has_input() {
                    return true;
                }
                lane.input = Input::Quiet;
            }
            self.listed.pop_front();
        }
        false
    }

    /// Returns whether there is anything that the caller has not taken: input on a lane, a monitor event, or
    /// an authentication request.
    pub(crate) fn has_work(&mut self) -> bool {
        self.settle()
            || !self.tcp_wakeups.is_empty()
            || !self.heard.is_empty()
            || !self.unheard.is_empty()
            || self.contexts.has_requests()
    }

    /// Makes the file descriptor readable until the next poll. Further calls before that poll cost nothing.
    pub(crate) fn wake(&mut self) {
        if !self.is_watched() {
            self.awake = true;
        } else if !self.awake && !self.is_abandoned {
            match self.waker.wake() {
                Ok(()) => (self.awake, self.is_mute) = (true, false),
                Err(error) if !self.is_mute => {
                    self.is_mute = true;
                    logs::write(
                        About::Host,
                        Level::Error,
                        format_args!("the waker fails, so the host may sleep too long: {error}"),
                    );
                }
                Err(_) => {}
            }
        }
    }

    /// Returns whether a poller of the host may watch the file descriptor.
    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed)
    }

    /// Notes that the host gets the file descriptor, and makes up for a wake-up that was only noted.
    pub(crate) fn watched(&self) -> &Self {
        if !self.is_watched.swap(true, Ordering::Relaxed) && self.awake && !self.is_abandoned {
            let _ = self.waker.wake();
        }
        self
    }

    /// Does the same as [`Io::refresh`] before a read, unless the lane has just been found readable in this way.
    pub(crate) fn refresh_once(&mut self, lane: LaneId) {
        if self.fresh.take() != Some(lane.0.index()) {
            self.refresh(lane);
        }
    }

    /// Receives one record. Leaves `into` empty if there is none. Once nothing is left to read, the lane no
    /// longer belongs to the caller.
    #[inline]
    pub(crate) fn receive(&mut self, lane: LaneId, into: &mut Inbound) -> Reading {
        self.fresh = None;
        let Some(Lane { socket: Some(socket), routed, input, .. }) = self.lane_mut(lane) else {
            into.clear();
            return Reading::Nothing;
        };
        let mut is_in_excess = *input == Input::UnreadExcess;
        let reading = into.fill(socket, *routed, &mut is_in_excess);
        *input = match reading {
            Reading::Nothing => Input::Quiet,
            _ if is_in_excess => Input::UnreadExcess,
            _ => Input::Unread,
        };
        reading
    }

    /// Makes libzmq process its pending commands. Connections that have just become readable then join the
    /// lane's fair queue. Credit that peers have returned becomes usable. Call this right before reading a
    /// shared lane. A lane with one connection does not need this call, because receiving does the same. Returns
    /// whether the lane has unread input.
    pub(crate) fn refresh(&mut self, lane: LaneId) -> bool {
        let has_input = self.lane(lane).is_some_and(Lane::has_input);
        if has_input {
            self.list(lane.0.index());
        }
        has_input
    }

    /// Sends one record, whole or not at all. A ROUTER needs `to`, the peer's routing id. `Ok` means only
    /// that ZeroMQ took the record. A route can look open for a moment after the event
    /// [`LaneEvent::Disconnected`]. A record that is sent in that moment is lost.
    pub(crate) fn send(
        &mut self,
        lane: LaneId,
        to: Option<&[u8]>,
        head: &[u8],
        parts: &[&[u8]],
    ) -> Result<(), SendRefused> {
        let socket = self.lane(lane).and_then(|lane| lane.socket.as_ref()).ok_or(SendRefused::NoLane)?;
        let sent = send_whole(socket, to, head, parts);
        self.list(lane.0.index());
        sent
    }

    /// Sets or removes a filter of a SUB lane. The lane receives only records whose topic begins with the
    /// prefix of a filter. Returns false if the lane is closed or ZeroMQ refuses the filter.
    pub(crate) fn filter(&mut self, lane: LaneId, prefix: &[u8], wanted: bool) -> bool {
        let Some(socket) = self.lane(lane).and_then(|lane| lane.socket.as_ref()) else { return false };
        let set =
            retry(|| if wanted { socket.set_subscribe(prefix) } else { socket.set_unsubscribe(prefix) });
        self.list(lane.0.index());
        set.is_ok()
    }

    /// Returns the next event of any lane. The events of one lane keep their order.
    pub(crate) fn next_event(&mut self) -> Option<(LaneId, LaneEvent)> {
        self.heard.pop_front()
    }

    pub(crate) fn tcp(&self) -> tcp::Tcp<'_> {
        tcp::Tcp(self.poller.registry())
    }

    pub(crate) fn next_tcp_wakeup(&mut self) -> Option<tcp::Wakeup> {
        self.tcp_wakeups.pop_front()
    }

    /// Reads a lane's monitor now. [`Io::next_event`] then returns the events. Returns whether the monitor
    /// was read until empty.
    pub(crate) fn drain_monitor(&mut self, lane: LaneId) -> bool {
        self.lane(lane).is_none() || self.hear_up_to(lane.0.index(), MONITOR_EVENTS_MAX)
    }

    /// Returns whether the process can open `count` more file descriptors. Opens and closes that many to find
    /// out.
    pub(crate) fn has_descriptors(&self, count: usize) -> bool {
        let mut opened: SmallVec<[OwnedFd; 32]> = SmallVec::new();
        for _ in 0..count {
            match self.as_fd().try_clone_to_owned() {
                Ok(descriptor) => opened.push(descriptor),
                Err(_) => return false,
            }
        }
        true
    }

    /// Closes a lane. Its unread records are dropped, and nothing can be sent on it any more. It still has
    /// events, and [`LaneEvent::Stopped`] is the last. Closing a lane twice changes nothing.
    pub(crate) fn close(&mut self, lane: LaneId, linger: Linger) {
        let Some(Lane { socket, input, .. }) = self.lane_mut(lane) else { return };
        let Some(socket) = socket.take() else { return };
        *input = Input::Quiet;
        // The socket closes when this function returns. Its monitor reports `Stopped` once the connections
        // are gone, too.
        self.forget(&socket);
        // This fails only while the context ends. Then no record leaves anyway.
        let _ = socket.set_linger(linger.millis());
    }

    /// Leaks every socket and context, and makes no call on them. Use this after a fork, because libzmq's
    /// threads run only in the parent process. Use it also for sockets that take too long to close.
    /// Afterwards there is no lane, and [`Io::poll`] finds nothing and never waits.
    pub(crate) fn abandon(&mut self) {
        mem::forget(mem::replace(&mut self.lanes, Slots::new()));
        self.contexts.abandon();
        self.is_abandoned = true;
        self.listed.clear();
        self.heard.clear();
        self.tcp_wakeups.clear();
        self.unheard.clear();
    }

    /// Returns the `owner` that the lane was opened with, or `None` once the lane has stopped.
    pub(crate) fn owner(&self, lane: LaneId) -> Option<u32> {
        self.lane(lane).map(|lane| lane.owner)
    }

    /// Returns the number of lanes, including closed ones whose `Stopped` is still to come.
    pub(crate) fn lanes(&self) -> usize {
        self.lanes.len()
    }

    /// Returns how many contexts were opened. Each has two threads of ZeroMQ.
    pub(crate) fn contexts(&self) -> usize {
        self.contexts.len()
    }
}

impl Io {
    /// Answers the next authentication request. `is_let_in` gets the owner of the lane and what the client
    /// has shown. Returns `None` if there is no request.
    pub(crate) fn answer_authentication(
        &mut self,
        is_let_in: impl FnOnce(u32, &Credential<'_>) -> bool,
    ) -> Option<Answered> {
        let authentication = self.contexts.next_request()?;
        let credential = authentication.credential();
        let let_in = credential.filter(|(lane, key)| {
            let lane = self.lanes.get(*lane).filter(|lane| lane.socket.is_some());
            lane.is_some_and(|lane| is_let_in(lane.owner, key))
        });
        authentication.answer(let_in.map(|(_, key)| key));
        Some(match (let_in, credential) {
            (Some(_), _) => Answered::Allowed,
            (None, Some((_, Credential::Secret(_)))) => Answered::WrongSecret,
            (None, Some((_, Credential::Key(key)))) => Answered::Refused(key),
            (None, Some((_, Credential::Nothing))) => Answered::Closed,
            (None, None) => Answered::Malformed,
        })
    }

    /// Opens the authentication socket of a context, unless it has one.
    fn open_authentication(&mut self, context: usize) -> Result<(), IoError> {
        let registry = self.poller.registry();
        self.contexts.open_authentication(context, |authentication| {
            let token = Token(FIRST_AUTHENTICATION - context);
            Ok(registry.register(&mut SourceFd(&authentication.get_fd()?), token, Interest::READABLE)?)
        })
    }

    /// Returns whether a wake-up belongs to an authentication socket, and marks that socket to be read.
    fn list_authentication(&mut self, token: usize) -> bool {
        let authentication =
            FIRST_AUTHENTICATION.checked_sub(token).and_then(|context| self.contexts.authentication(context));
        authentication.map(ZapSocket::list).is_some()
    }
}

/// Helpers of the functions above.
impl Io {
    fn lane(&self, id: LaneId) -> Option<&Lane> {
        self.lanes.get(id.0)
    }

    #[inline]
    fn lane_mut(&mut self, id: LaneId) -> Option<&mut Lane> {
        self.lanes.get_mut(id.0)
    }

    /// Opens a lane and its monitor. Registers both with the poller before anything can happen to the lane.
    fn open(&mut self, plan: &Plan<'_>) -> Result<Key, IoError> {
        self.opened = self.opened.wrapping_add(1);
        // libzmq aborts the process if it starts a context and runs out of file descriptors. So check first.
        let context = if self.contexts.have_room() { 0 } else { DESCRIPTORS_PER_CONTEXT };
        let authentication = if plan.needs_zap() { DESCRIPTORS_PER_ZAP_SOCKET } else { 0 };
        if !self.has_descriptors(DESCRIPTORS_PER_LANE + context + authentication + DESCRIPTORS_SPARED) {
            return Err(IoError::TooManySockets);
        }
        let key = self.lanes.next_key();
        let lane = Lane::open(plan, key, self.limits, self.contexts.with_room())?;
        if plan.needs_zap() {
            self.open_authentication(lane.context)?;
        }
        let index = key.index();
        let watched = self.register(index, &lane).and_then(|()| lane.watch(self.opened));
        if let Err(error) = watched {
            self.forget_lane(&lane);
            return Err(error);
        }
        self.contexts.take(lane.context);
        let key = self.lanes.insert(lane);
        // libzmq signals the reader of a new pipe only after that reader has found the pipe empty. So read
        // the monitor once now.
        self.hear_some(key.index());
        Ok(key)
    }

    /// Gives an opened lane to the caller. `begun` is the result of connecting or binding it. After an error,
    /// closes the lane and reports none of its events.
    fn hand_out<T>(&mut self, key: Key, begun: Result<T, IoError>) -> Result<(LaneId, T), IoError> {
        match begun {
            Ok(begun) => {
                self.lanes[key.index()].known = true;
                self.list(key.index());
                Ok((LaneId(key), begun))
            }
            Err(error) => {
                self.close(LaneId(key), Linger::None);
                Err(error)
            }
        }
    }

    /// Lists a lane to be checked for input, unless it belongs to the caller or is listed already.
    fn list(&mut self, index: u32) {
        let Some(lane) = self.lanes.at_mut(index) else { return };
        if lane.input == Input::Quiet {
            lane.input = Input::Listed;
            self.listed.push_back(index);
        }
    }

    /// Handles one wake-up from the poller. Ignores a wake-up of a lane that is gone.
    fn woken(&mut self, token: Token) {
        if token == WAKER {
            self.awake = false;
            return;
        }
        let Token(token) = token;
        if self.list_authentication(token) {
            return;
        }
        let (index, is_monitor) = ((token >> 1) as u32, token & 1 == 1);
        if is_monitor {
            self.hear_some(index);
        } else {
            self.list(index);
        }
    }

    /// Reads as many events from a monitor as one poll may. A monitor that has more goes on the list for the
    /// next poll.
    fn hear_some(&mut self, index: u32) {
        self.hear_up_to(index, MONITOR_EVENTS_PER_LOOK);
    }

    /// Reads up to `events_max` events from a monitor, and lists it if it has more. Returns whether it was
    /// read until empty.
    fn hear_up_to(&mut self, index: u32, events_max: usize) -> bool {
        let is_all = self.hear(index, events_max);
        if !is_all && !self.unheard.contains(&index) {
            self.unheard.push_back(index);
        }
        is_all
    }

    /// Reads up to `events_max` events from a monitor. Frees the lane after its last event. Returns whether
    /// the monitor was read until empty.
    fn hear(&mut self, index: u32, events_max: usize) -> bool {
        for _ in 0..events_max {
            let Some((key, lane)) = self.lanes.key_at(index).zip(self.lanes.at_mut(index)) else {
                return true;
            };
            let Some(event) = monitor::read(&lane.reader, lane.dialled) else { return true };
            let id = LaneId(key);
            if lane.handshakes.reveals_failure(event) {
                self.heard.push_back((id, LaneEvent::HandshakeFailed(Handshake::Broken)));
            }
            // Of the listeners, only a publisher counts its handshakes.
            if event == LaneEvent::Connected && !lane.dialled && lane.routed {
                continue;
            }
            if lane.known {
                self.heard.push_back((id, event));
            }
            if event == LaneEvent::Connected {
                // A send processes libzmq's pending commands only now and then. The peer's routing id comes
                // with such a command, and the engine needs the id at once.
                self.refresh(id);
            }
            if event == LaneEvent::Stopped {
                let Some(lane) = self.lanes.remove(key) else { return true };
                self.contexts.give_back(lane.context);
                self.forget_lane(&lane);
            }
        }
        false
    }

    fn register(&self, index: u32, lane: &Lane) -> Result<(), IoError> {
        for (socket, is_monitor) in [(lane.socket.as_ref(), 0), (Some(&lane.reader), 1)] {
            let Some(socket) = socket else { continue };
            let token = Token((index as usize) << 1 | is_monitor);
            self.poller.registry().register(&mut SourceFd(&socket.get_fd()?), token, Interest::READABLE)?;
        }
        Ok(())
    }

    fn forget_lane(&self, lane: &Lane) {
        lane.socket.iter().chain([&lane.reader]).for_each(|socket| self.forget(socket));
    }

    /// Removes a socket's file descriptor from the poller before the socket closes. If it was never
    /// registered, that is no error.
    fn forget(&self, socket: &zmq::Socket) {
        if let Ok(fd) = socket.get_fd() {
            let _ = self.poller.registry().deregister(&mut SourceFd(&fd));
        }
    }
}

impl fmt::Debug for Io {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Io").field("lanes", &self.lanes.len()).finish_non_exhaustive()
    }
}

impl AsFd for Io {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.poller.registry().as_fd()
    }
}

impl AsRawFd for Io {
    fn as_raw_fd(&self) -> RawFd {
        self.poller.as_raw_fd()
    }
}
