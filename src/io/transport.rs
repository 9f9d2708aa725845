//! The calls on lanes, whichever transport runs.

use std::fmt;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use super::direct::Direct;
use super::libzmq::Libzmq;

use crate::clock::{Clock, Moment};
use crate::collections::pool::Pool;
use crate::collections::worklist::Worklist;
use crate::endpoint::{BindEndpoint, Endpoint};
use crate::tls::{PeerCertificate, Side, Tls};

use super::error::{IoError, SendRefused};
use super::inbound::{Inbound, Reading};
use super::lane::{
    Answered, Arrival, Credential, Dial, LaneEvent, LaneId, Limits, Linger, Listen, Mechanism,
    SubscriberCounts,
};
use super::poller::{self, Waker};
use super::records::Records;
use super::shared::Shared;
use super::{acceptor, tcp};

/// Under a strict budget, one step asks so many lanes of libzmq for input.
const CHECKS_PER_STEP: usize = 16;

#[inline]
fn checks_max(shared: &Shared) -> usize {
    if shared.is_strict() { CHECKS_PER_STEP } else { usize::MAX }
}

/// What a poll has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Woken {
    Nothing,
    /// Only input for open lanes, or wake-ups of sessions.
    Input,
    Other,
}

/// All sockets of one engine.
pub(crate) struct Io {
    pub(crate) shared: Shared,
    pub(super) lanes: Lanes,
    /// Wake-ups of the sockets of sessions that the caller has not taken yet.
    tcp_wakeups: Worklist<tcp::Wakeup>,
}

#[expect(clippy::large_enum_variant, reason = "an engine has one, and uses it for every record")]
#[repr(u8)]
pub(super) enum Lanes {
    Libzmq(Libzmq),
    Direct(Direct),
}

/// Evaluates an expression that has the same text for both transports.
macro_rules! either {
    ($lanes:expr, $each:ident => $call:expr) => {
        match $lanes {
            Lanes::Libzmq($each) => $call,
            Lanes::Direct($each) => $call,
        }
    };
}

/// What both transports do.
impl Io {
    /// Creates a poller without lanes, for the libzmq transport.
    pub(crate) fn new(limits: Limits, is_strict: bool) -> Result<Self, IoError> {
        Self::of(Lanes::Libzmq(Libzmq::new(limits)), is_strict)
    }

    /// Creates a poller without lanes, for the direct transport.
    pub(crate) fn direct(
        limits: Limits,
        is_strict: bool,
        clock: Clock,
        moment: Moment,
    ) -> Result<Self, IoError> {
        Self::of(Lanes::Direct(Direct::new(limits, clock, moment)), is_strict)
    }

    fn of(lanes: Lanes, is_strict: bool) -> Result<Self, IoError> {
        Ok(Self { shared: Shared::new(is_strict)?, lanes, tcp_wakeups: Worklist::default() })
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
        match &mut self.lanes {
            Lanes::Libzmq(lanes) => {
                lanes.dial(self.shared.registry(), kind, endpoint, owner, frame_bytes_max, mechanism)
            }
            Lanes::Direct(lanes) => {
                lanes.dial(&mut self.shared, kind, endpoint, owner, frame_bytes_max, mechanism)
            }
        }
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
        match &mut self.lanes {
            Lanes::Libzmq(lanes) => {
                lanes.listen(self.shared.registry(), kind, endpoint, owner, frame_bytes_max, mechanism)
            }
            Lanes::Direct(lanes) => {
                lanes.listen(&mut self.shared, kind, endpoint, owner, frame_bytes_max, mechanism)
            }
        }
    }

    /// Polls the sockets. Blocks for up to `timeout`, or without limit if there is none. Returns early on input or
    /// a signal. Takes a bounded number of wake-ups; the next call takes more.
    pub(crate) fn poll(&mut self, timeout: Option<Duration>) -> Result<(), IoError> {
        let sleeps = timeout != Some(Duration::ZERO) && !self.has_work();
        self.wait(if sleeps { timeout } else { Some(Duration::ZERO) }).map(drop)
    }

    /// Does the same as [`Io::poll`], but input that was found before this call does not end the wait.
    #[inline(always)]
    pub(crate) fn wait(&mut self, timeout: Option<Duration>) -> Result<Woken, IoError> {
        let Self { shared: Shared { poller, acceptors, .. }, lanes, tcp_wakeups } = self;
        let mut woken = if poller.has_more() { Woken::Input } else { Woken::Nothing };
        let polled = poller.wait(
            timeout,
            #[inline(always)]
            |event| {
                let is_input = match (tcp::Wakeup::of(event), &mut *lanes) {
                    (Some(wakeup), _) => {
                        tcp_wakeups.push(wakeup);
                        true
                    }
                    _ if acceptors.woken(event.token()) => false,
                    (None, Lanes::Libzmq(lanes)) => lanes.woken(event.token()),
                    (None, Lanes::Direct(lanes)) => lanes.woken(event),
                };
                woken = if is_input && woken != Woken::Other { Woken::Input } else { Woken::Other };
            },
        );
        match lanes {
            Lanes::Libzmq(lanes) => lanes.polled(),
            Lanes::Direct(lanes) => lanes.is_blind = polled.is_err(),
        }
        polled.map(|()| if poller.has_more() { Woken::Other } else { woken })
    }

    /// Returns whether the last poll has left wake-ups in the kernel.
    #[inline]
    pub(crate) fn has_unpolled(&self) -> bool {
        self.shared.poller.has_more()
    }

    #[inline]
    pub(crate) fn pool(&mut self) -> &mut Pool {
        &mut self.shared.pool
    }

    /// Makes room for so many connections, in the tables here and in the kernel's.
    pub(crate) fn reserve(&mut self, count: usize) {
        poller::reserve_descriptors(self.shared.registry(), count);
        if let Some(lanes) = self.own_mut() {
            lanes.reserve(count);
        }
    }

    /// Passes each lane that may have input to `found`, with its owner. The lane belongs to the caller until [`Io::receive`]
    /// finds it empty. Returns whether that were all: libzmq must be asked about each, so a step may end sooner.
    #[inline(always)]
    pub(crate) fn take_readable(&mut self, mut found: impl FnMut(u32)) -> bool {
        match &mut self.lanes {
            Lanes::Libzmq(lanes) => {
                let mut most = checks_max(&self.shared);
                while let Some(lane) = lanes.next_readable(&mut most) {
                    lanes.owner(lane).map(&mut found);
                }
                !lanes.has_listed()
            }
            Lanes::Direct(lanes) => {
                lanes.take_readable(found);
                true
            }
        }
    }

    /// Returns whether a turn has anything to do here: input on a lane that does not belong to the caller, an
    /// event, a handshake, or an authentication request.
    #[inline(always)]
    pub(crate) fn has_work(&mut self) -> bool {
        self.has_unpolled()
            || !self.tcp_wakeups.is_empty()
            || self.shared.acceptors.has_work()
            || match &mut self.lanes {
                Lanes::Libzmq(lanes) => lanes.has_work(checks_max(&self.shared)),
                Lanes::Direct(lanes) => lanes.has_work(),
            }
    }

    /// Returns whether [`Io::answer_authentication`] may have a request.
    #[inline]
    pub(crate) fn has_requests(&self) -> bool {
        either!(&self.lanes, lanes => lanes.has_requests())
    }

    /// Returns whether a monitor of libzmq has events, or a link that is not open has something to do.
    #[inline]
    pub(crate) fn has_steps(&self) -> bool {
        match &self.lanes {
            Lanes::Libzmq(lanes) => lanes.has_unheard(),
            Lanes::Direct(lanes) => lanes.has_steps(),
        }
    }

    /// Takes one of these steps.
    pub(crate) fn step(&mut self) {
        match &mut self.lanes {
            Lanes::Libzmq(lanes) => lanes.hear_next(self.shared.registry()),
            Lanes::Direct(lanes) => lanes.next_step(&mut self.shared),
        }
    }

    /// Makes the file descriptor readable until the next poll. Further calls before that poll cost nothing.
    #[inline]
    pub(crate) fn wake(&mut self) {
        self.shared.poller.wake();
    }

    pub(crate) fn waker(&self) -> Waker {
        self.shared.poller.waker()
    }

    /// Returns whether a poll has found the use of a [`Waker`], and no wait of the host has ended since.
    #[inline]
    pub(crate) fn is_woken(&self) -> bool {
        self.shared.poller.is_woken()
    }

    /// Makes the file descriptor readable again, if the poll of a turn has found the use of a [`Waker`]. The host may
    /// have looked for the other thread's work just before that use.
    #[inline]
    pub(crate) fn show_wakeup(&mut self) {
        self.shared.poller.show_wakeup();
    }

    /// Notes that a wait of the host ends.
    #[inline]
    pub(crate) fn deliver_wakeup(&mut self) {
        self.shared.poller.deliver_wakeup();
    }

    /// Returns whether a poller of the host may watch the file descriptor.
    #[inline]
    pub(crate) fn is_watched(&self) -> bool {
        self.shared.poller.is_watched()
    }

    /// Notes that the host gets the file descriptor, and makes up for a wake-up that was only noted.
    pub(crate) fn watched(&self) -> &Self {
        self.shared.poller.watch();
        self
    }

    /// Receives one record. Leaves `into` empty if there is none. Once nothing is left to read, the lane no
    /// longer belongs to the caller.
    #[inline(always)]
    pub(crate) fn receive(&mut self, lane: LaneId, into: &mut Inbound) -> Reading {
        match &mut self.lanes {
            Lanes::Libzmq(lanes) => lanes.receive(lane, into, &mut self.shared.anchors.received),
            Lanes::Direct(lanes) => lanes.receive(&mut self.shared, lane, into),
        }
    }

    /// Takes back a record that was held, and is handled now.
    pub(crate) fn give_back(&mut self, records: &mut Records, mut record: Inbound) {
        record.offer_payload(&mut self.shared.anchors.received);
        records.give_back(record, &mut self.shared.pool);
    }

    /// Brings a lane up to date, so that a read finds every connection with input and a send every free slot.
    /// Returns whether the lane may have unread input.
    #[inline]
    pub(crate) fn refresh(&mut self, lane: LaneId) -> bool {
        either!(&mut self.lanes, lanes => lanes.refresh(lane))
    }

    /// Sends one record, whole or not at all. A ROUTER needs `to`, the peer's routing id. `Ok` means only
    /// that the transport took the record. A route can look open for a moment after its connection has ended. A
    /// record that is sent in that moment is lost.
    #[inline(always)]
    pub(crate) fn send(
        &mut self,
        lane: LaneId,
        to: Option<&[u8]>,
        head: &[u8],
        parts: &[&[u8]],
    ) -> Result<(), SendRefused> {
        match &mut self.lanes {
            Lanes::Libzmq(lanes) => {
                self.shared.count_write(head.len() + parts.iter().map(|part| part.len()).sum::<usize>());
                lanes.send(lane, to, head, parts, &mut self.shared.anchors.sent)
            }
            Lanes::Direct(lanes) => lanes.send(&mut self.shared, lane, to, head, parts),
        }
    }

    /// Publishes one message, which may wait for a flush. It carries this many of the host's `records`. Returns whether
    /// so much has gathered that a call of the host should [empty the batch](Self::empty_batch).
    #[inline]
    pub(crate) fn publish(
        &mut self,
        lane: LaneId,
        topic: &[u8],
        parts: &[&[u8]],
        records: u32,
    ) -> Result<bool, SendRefused> {
        match &mut self.lanes {
            Lanes::Libzmq(lanes) => {
                lanes.send(lane, None, topic, parts, &mut self.shared.anchors.sent).map(|()| false)
            }
            Lanes::Direct(lanes) => lanes.publish(&mut self.shared, lane, topic, parts, records),
        }
    }

    /// Sets or removes a filter of a SUB lane. The lane receives only records whose topic begins with the
    /// prefix of a filter. The change may wait for a flush. Returns false if the lane is closed or ZeroMQ
    /// refuses the filter.
    pub(crate) fn filter(&mut self, lane: LaneId, prefix: &[u8], wanted: bool) -> bool {
        match &mut self.lanes {
            Lanes::Libzmq(lanes) => lanes.filter(lane, prefix, wanted),
            Lanes::Direct(lanes) => lanes.filter(&mut self.shared, lane, prefix, wanted),
        }
    }

    /// Returns whether an event or an [`Arrival`] may wait.
    #[inline]
    pub(crate) fn has_news(&self) -> bool {
        either!(&self.lanes, lanes => lanes.has_news())
    }

    /// Returns the next event of any lane. The events of one lane keep their order.
    #[inline]
    pub(crate) fn next_event(&mut self) -> Option<(LaneId, LaneEvent)> {
        either!(&mut self.lanes, lanes => lanes.next_event())
    }

    /// Answers the next authentication request. `is_let_in` gets the owner of the lane and what the client
    /// has shown. Returns `None` if there is no request.
    pub(crate) fn answer_authentication(
        &mut self,
        is_let_in: impl FnOnce(u32, &Credential<'_>) -> bool,
    ) -> Option<Answered> {
        match &mut self.lanes {
            Lanes::Libzmq(lanes) => lanes.answer_authentication(self.shared.registry(), is_let_in),
            Lanes::Direct(lanes) => lanes.answer_authentication(&mut self.shared, is_let_in),
        }
    }

    pub(crate) fn tcp(&mut self) -> tcp::Tcp<'_> {
        tcp::Tcp(&mut self.shared)
    }

    #[inline]
    pub(crate) fn next_tcp_wakeup(&mut self) -> Option<tcp::Wakeup> {
        self.tcp_wakeups.pop_new()
    }

    /// Returns whether the process can open `count` more file descriptors.
    pub(crate) fn has_descriptors(&self, count: usize) -> bool {
        poller::has_descriptors(self.shared.registry(), count)
    }

    /// Closes a lane. Its unread records are dropped, and nothing can be sent on it any more. It still has
    /// events, and [`LaneEvent::Stopped`] is the last. The lane of an [`Arrival`] has no further event. Closing a
    /// lane twice changes nothing.
    pub(crate) fn close(&mut self, lane: LaneId, linger: Linger) {
        self.close_as(lane, linger, false);
    }

    /// Does the same as [`Io::close`]. `is_confirmed` says that the peer has taken everything but the notice of this
    /// end. An engine that is dropped then need not wait for the peer's close.
    pub(crate) fn close_as(&mut self, lane: LaneId, linger: Linger, is_confirmed: bool) {
        match &mut self.lanes {
            Lanes::Libzmq(lanes) => lanes.close(self.shared.registry(), lane, linger),
            Lanes::Direct(lanes) => lanes.close(&mut self.shared, lane, linger, is_confirmed),
        }
    }

    /// Lets the closed lanes of an engine that is being dropped go on, and waits up to `time_max` for their ends.
    pub(crate) fn wind_down(&mut self, time_max: Duration) -> Result<(), IoError> {
        let time = match &mut self.lanes {
            Lanes::Libzmq(lanes) => {
                while lanes.has_unheard() {
                    lanes.hear_next(self.shared.registry());
                }
                time_max
            }
            Lanes::Direct(lanes) => lanes.wind_down(&mut self.shared).min(time_max),
        };
        self.poll(Some(time))
    }

    /// Stops waiting for the lanes of an engine that is being dropped. Afterwards there is no lane.
    pub(crate) fn leave(&mut self) {
        if let Lanes::Libzmq(lanes) = &mut self.lanes {
            lanes.leave();
        }
        self.abandon();
    }

    /// Gives up every socket without a call that another process could notice. Use this after a fork. Afterwards there is no lane, and [`Io::poll`] finds nothing and never
    /// waits.
    pub(crate) fn abandon(&mut self) {
        either!(&mut self.lanes, lanes => lanes.abandon());
        self.shared.poller.abandon();
        self.shared.acceptors = acceptor::Acceptors::new();
        self.tcp_wakeups = Worklist::default();
    }

    /// Returns the `owner` that the lane was opened with, or `None` once the lane has stopped.
    #[inline]
    pub(crate) fn owner(&self, lane: LaneId) -> Option<u32> {
        either!(&self.lanes, lanes => lanes.owner(lane))
    }

    /// Returns the number of lanes, including closed ones whose `Stopped` is still to come.
    pub(crate) fn lanes(&self) -> usize {
        either!(&self.lanes, lanes => lanes.lanes())
    }
}

/// What only libzmq needs or has.
impl Io {
    /// Does the same as [`Io::refresh`] before a read of a shared lane, unless the lane has just been found readable
    /// in this way.
    pub(crate) fn refresh_once(&mut self, lane: LaneId) {
        if let Lanes::Libzmq(lanes) = &mut self.lanes {
            lanes.refresh_once(lane);
        }
    }

    /// Reads a lane's monitor now. [`Io::next_event`] then returns the events. Returns whether the monitor
    /// was read until empty.
    pub(crate) fn drain_monitor(&mut self, lane: LaneId) -> bool {
        let Lanes::Libzmq(lanes) = &mut self.lanes else { return true };
        lanes.drain_monitor(self.shared.registry(), lane)
    }

    /// Reads the socket that is likely to have input next, without a poll. Returns whether it had some, or `None` if there is no
    /// such socket.
    #[inline]
    pub(crate) fn read_likely(&mut self) -> Option<bool> {
        match &mut self.lanes {
            Lanes::Libzmq(_) => None,
            Lanes::Direct(lanes) => lanes.read_likely(&mut self.shared),
        }
    }

    /// Returns whether ZeroMQ's I/O thread brings the input. It may need this processor for that.
    #[inline]
    pub(crate) fn has_threads(&self) -> bool {
        matches!(self.lanes, Lanes::Libzmq(_))
    }

    /// Returns how many contexts were opened. Each has two threads of ZeroMQ.
    pub(crate) fn contexts(&self) -> usize {
        if let Lanes::Libzmq(lanes) = &self.lanes { lanes.contexts() } else { 0 }
    }

    /// Returns whether lanes can use keys, if the linked ZeroMQ has CURVE.
    pub(crate) fn takes_keys(&self) -> bool {
        matches!(self.lanes, Lanes::Libzmq(_))
    }

    /// Returns whether libzmq's thread has read records of a lane that the caller has not received yet.
    pub(crate) fn has_queued_input(&mut self, lane: LaneId) -> bool {
        if let Lanes::Libzmq(lanes) = &mut self.lanes { lanes.refresh(lane) } else { false }
    }

    /// Returns whether the transport queues frames for each connection, as many as [`Limits`] say.
    pub(crate) fn queues_frames(&self) -> bool {
        matches!(self.lanes, Lanes::Libzmq(_))
    }
}

/// What only the direct transport needs or has.
impl Io {
    #[inline]
    pub(super) fn own(&self) -> Option<&Direct> {
        if let Lanes::Direct(lanes) = &self.lanes { Some(lanes) } else { None }
    }

    #[inline]
    pub(super) fn own_mut(&mut self) -> Option<&mut Direct> {
        if let Lanes::Direct(lanes) = &mut self.lanes { Some(lanes) } else { None }
    }

    /// Returns whether lanes can use TLS.
    pub(crate) fn takes_tls(&self) -> bool {
        self.own().is_some()
    }

    /// Puts a lane that was just dialled under TLS, or all further connections of a listener. Call this before the
    /// next turn, and only if the transport [takes TLS](Self::takes_tls).
    pub(crate) fn secure(&mut self, lane: LaneId, tls: &Tls, side: Side<'_>) {
        let Lanes::Direct(lanes) = &mut self.lanes else { unreachable!("the registration has refused TLS") };
        lanes.secure(&mut self.shared, lane, tls, side);
    }

    /// Returns what the peer of a lane has shown under TLS.
    pub(crate) fn certificate(&self, lane: LaneId) -> Option<Arc<PeerCertificate>> {
        self.own()?.certificate(lane)
    }

    /// Returns whether these settings, which may be newer than the lane, trust its peer.
    pub(crate) fn is_trusted(&self, lane: LaneId, tls: &Tls) -> bool {
        self.own().is_none_or(|lanes| lanes.is_trusted(lane, tls))
    }

    /// Closes the accepted connections without a lane whose peers are no longer trusted. Returns how many of them were
    /// subscribers.
    pub(crate) fn close_untrusted(&mut self) -> usize {
        let Lanes::Direct(lanes) = &mut self.lanes else { return 0 };
        lanes.close_untrusted(&mut self.shared)
    }

    #[inline]
    pub(crate) fn next_arrival(&mut self) -> Option<Arrival> {
        self.own_mut()?.next_arrival()
    }

    /// Gives the lane of an [`Arrival`] its owner.
    pub(crate) fn adopt(&mut self, Arrival { lane, .. }: Arrival, owner: u32) {
        if let Some(lanes) = self.own_mut() {
            lanes.adopt(lane, owner);
        }
    }

    /// Lets a lane that is about to close take as many more records as [`Limits`] say, whatever its socket takes. A
    /// publisher then drops nothing more for a full queue.
    pub(crate) fn allow_last(&mut self, lane: LaneId) {
        if let Some(lanes) = self.own_mut() {
            lanes.allow_last(lane);
        }
    }

    /// Returns whether it is certain that the connection of a lane has ended, and that all its input was received.
    pub(crate) fn has_ended(&self, lane: LaneId) -> bool {
        self.own().is_some_and(|lanes| lanes.has_ended(lane))
    }

    /// Counts the accepted connections that have brought no record yet, and of which no event tells.
    pub(crate) fn silent(&self) -> usize {
        self.own().map_or(0, Direct::silent)
    }

    /// Returns how many records a publisher has dropped in all, and its subscribers, if it knows them.
    pub(crate) fn subscribers(&self, lane: LaneId) -> Option<(u64, impl Iterator<Item = SubscriberCounts>)> {
        self.own()?.subscribers(lane)
    }

    /// Returns how many subscribers want a topic, and the longest of their queues, if the publisher knows them.
    pub(crate) fn reach(&self, lane: LaneId, topic: &[u8]) -> Option<(usize, usize)> {
        self.own()?.reach(lane, topic)
    }

    /// Returns how many records all publishers have dropped.
    pub(crate) fn dropped(&self) -> u64 {
        self.own().map_or(0, Direct::dropped)
    }

    /// Returns how many connections of subscribers were reset.
    pub(crate) fn resets(&self) -> u64 {
        self.own().map_or(0, Direct::resets)
    }
}

impl AsMut<Pool> for Io {
    #[inline]
    fn as_mut(&mut self) -> &mut Pool {
        self.pool()
    }
}

impl fmt::Debug for Io {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Io").field("lanes", &self.lanes()).finish_non_exhaustive()
    }
}

impl AsFd for Io {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.shared.registry().as_fd()
    }
}

impl AsRawFd for Io {
    fn as_raw_fd(&self) -> RawFd {
        self.shared.poller.as_raw_fd()
    }
}
