//! A *link*: the TCP connection of one session with its buffers, from the accept or dial until the socket closes.
//!
//! State that only one [`Stage`] needs lives in that stage. [`Reading`] and [`Writing`] last through all stages,
//! because a link also reads and writes during its handshake and after the host has got `Closed`.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;

use super::backlog::Backlog;
use super::group::{Claim, Group, Limits};
use super::output::Output;
use super::progress::Progress;
use crate::clock::{ClockTime, WatchTime};
use crate::collections::slots::Key;
use crate::io::tcp::Stream;
use crate::requests::outgoing::Requests;
use crate::rotation::{AccountKey, SocketKey, Watermark};
use crate::state::session_view::Session;
use crate::wire::session::websocket::WebSocket;
use crate::wire::session::{self, Frame, Kind};

/// The most input that a dialled session buffers while it searches for a response, before the request times out. A
/// larger limit lets a flooding server take more memory. With a smaller one, a response that arrived in time behind
/// many pushes is missed.
const AHEAD_BYTES_MAX: usize = 4 << 20;

/// The stages of a link, in their order. A link can skip stages.
#[derive(Debug)]
#[repr(u8)]
pub(crate) enum Stage {
    /// The TCP connect is under way, or the link has only just been accepted.
    Connecting,
    /// Connected, and in a handshake. The host does not know the link yet.
    Opening {
        awaited: Awaited,
        /// Whether the link is in the queue of TLS handshake steps.
        is_queued: bool,
    },
    /// A session, between the events `Opened` and `Closed`.
    Open(Open),
    /// The session has ended or was refused. The last frames are written, and input is read and discarded: closing a
    /// socket with unread input resets the connection, which can destroy those frames.
    Closing(Linger),
    /// The socket closes as soon as its unread packets are counted as unhandled. The value is an upper bound on the
    /// bytes read for that so far.
    Counting(u32),
}

/// An open session.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct Open {
    pub(crate) opened_at: ClockTime,
    /// The stream's read position when the session opened.
    pub(crate) position: u64,
    /// How many heartbeats were due since bytes last arrived.
    pub(crate) unanswered_pings: u32,
    /// Pongs that found the send queue full. They are sent later, because the peer may match pongs to pings by count.
    pub(crate) pongs_owed: u8,
    /// The start of the idle time: when the session last delivered a packet, had an open or held request, or waited for
    /// the host to take an event.
    pub(crate) active_at: WatchTime,
    /// The start of the login time. `None` once the host has called `mark_logged_in`.
    pub(crate) awaits_login_since: Option<WatchTime>,
    /// Since when an incomplete frame waits for its remaining bytes. `None` while the engine itself holds the input up.
    pub(crate) unfinished_since: Option<WatchTime>,
    /// The bytes that requests and their replies have been charged since the send queue last had room.
    pub(crate) overdraft: u32,
    /// Whether the input begins with a *held* packet: a request that waits until its reply has room in the send queue, or any packet
    /// for the host during a pause.
    pub(crate) is_holding: bool,
    /// Whether the host has paused this session.
    pub(crate) is_paused: bool,
    /// Until when held requests can delay the closing notice of a drain.
    pub(crate) held_until: Option<WatchTime>,
    /// Whether a send has failed with `WouldBlock`, so that the host is owed `Writable`.
    pub(crate) wants_room: bool,
    /// Whether the host has sent a request on this session. Requests are filed by link index, so until then any request
    /// under this index belongs to an earlier session.
    pub(crate) has_sent_request: bool,
    /// Set when a drain has queued its closing notice. The session stays open, so that the host still gets the messages
    /// that the peer sent before it saw the notice.
    pub(crate) notice: Option<Linger>,
}

/// The wait for the peer's close, after the last frame is queued.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Linger {
    /// The deadline as computed at the start. Each check adjusts it by the peer's progress.
    pub(crate) until: WatchTime,
    /// How many bytes have been read during the wait.
    pub(crate) late_bytes: u64,
    /// Whether the kernel may still hold much output when the socket closes, so that its time there must be limited.
    pub(crate) has_much_in_flight: bool,
}

/// Why a connection was opened, as far as its PROXY header tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Session,
    /// The header names no client, so this is the load balancer's own connection.
    HealthCheck,
}

/// What a connection waits for before it is a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// The PROXY header, in which a load balancer names the client's address.
    ProxyHeader,
    /// The end of the TLS handshake.
    Tls { purpose: Purpose },
    /// The first bytes from a listener that has asked this dialler for a certificate. In TLS 1.3, the dialler's
    /// handshake ends before the listener has judged the certificate.
    CertificateAccepted,
    /// Evidence that this is a client and not a TCP health check, which connects and closes at once: the first byte, or
    /// a short time without a close.
    FirstByte,
    /// The HTTP request of a WebSocket client.
    Request,
    /// The HTTP response to a dialler's WebSocket upgrade. `seed` determines the key that it must confirm.
    Response { seed: u64 },
    /// The end of the delay before a refusal. A client that found the listener full is admitted if a slot is free then.
    Refusal,
}

/// What is known of the end of a socket's input. It only advances, in the order of the variants.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum InputEnd {
    #[default]
    Unknown,
    /// The poller or a failed write has indicated the end. Unread bytes may come before it.
    Reported,
    /// A read has reached the end.
    Read,
}

/// How a link is read, in any stage.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    pub(crate) end: InputEnd,
    /// The bytes of the listener's input budget that this link holds.
    pub(crate) reserved: usize,
    /// The reservation that the link needs to complete its last frame. It waits while this exceeds `reserved`.
    pub(crate) wanted: usize,
    /// Whether each read must first ask for its limit. False on the fast path.
    pub(crate) is_throttled: bool,
    /// Whether the engine has stopped reading by its own choice. The socket may then have input although the rotation
    /// takes it for empty.
    pub(crate) is_stopped: bool,
    /// The length of the whole frames at the front of the input that were already searched for heartbeats or responses.
    pub(crate) scanned: usize,
    /// The total of bytes that have been handled from the input buffer.
    pub(crate) taken: u64,
    /// The value that `taken` will have once the last timely response in the buffer is handled.
    pub(crate) last_response: u64,
    /// The end of the input that must be handled before a deadline takes effect.
    pub(crate) watermark: Option<Watermark>,
    /// The deadline for which `watermark` was taken.
    pub(crate) watermark_deadline: WatchTime,
    /// The stream's read position at the last two watermarks of `input::has_handled_backlog`, older first. A wait for
    /// the peer's close resets both if it begins with an empty socket.
    pub(crate) watermark_positions: [u64; 2],
}

/// Whether the unsent bytes in the kernel's send buffer are limited. It only advances, in the order of the variants.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unsent {
    #[default]
    Any,
    /// The link has had a `push_latest`, so its next write sets a limit: a push in the kernel cannot be replaced.
    ToBeLimited,
    Limited,
}

/// How a link is written, in any stage.
#[derive(Debug, Default)]
pub(crate) struct Writing {
    /// Whether the link is on the flush list, `Sessions::unflushed`.
    pub(crate) is_unflushed: bool,
    /// Since when the socket has taken nothing of the output.
    pub(crate) full_since: Option<WatchTime>,
    /// When the engine last wrote output that a strict turn budget had deferred.
    pub(crate) deferred_write_at: Option<ClockTime>,
    /// This link's part of the group's `queue_memory`.
    pub(crate) memory: u64,
    /// Whether the queue budget was already nearly used up when this queue began to count against it. Such a queue has
    /// not caused the shortage, so it may draw on [`Limits::queue_reserve`].
    pub(crate) may_use_reserve: bool,
    pub(crate) unsent: Unsent,
    /// The value of `Sessions::frame` at the link's last broadcast.
    pub(crate) broadcast_in: Option<u32>,
}

/// How a link has come about. Accepted links are numbered in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    Dialled,
    Accepted(u64),
    /// Its file descriptor is from the host's reserve, until it opens.
    Borrowing(u64),
}

#[derive(Debug)]
pub(crate) struct SessionLink {
    /// Change it only through [`Sessions::set_stage`](super::Sessions::set_stage), which keeps counts and timers right.
    pub(crate) stage: Stage,
    /// The host's view of the session. `None` before it opens, and once input is discarded without being parsed.
    pub(crate) session: Option<Arc<Session>>,
    pub(crate) group: Key,
    pub(crate) limits: Arc<Limits>,
    pub(crate) remote: SocketAddr,
    pub(crate) arrival: Arrival,
    /// How the link counts against `sessions_per_address_max`, if it does.
    pub(crate) claim: Option<Claim>,
    pub(crate) stream: Stream,
    pub(crate) websocket: Option<Box<WebSocket>>,
    pub(crate) socket: SocketKey,
    pub(crate) account: AccountKey,
    /// Bytes that were read and decoded, but not handled yet.
    pub(crate) input: Backlog,
    pub(crate) reading: Reading,
    pub(crate) output: Output,
    pub(crate) writing: Writing,
    pub(crate) progress: Progress,
}

impl SessionLink {
    pub(crate) fn awaited(&self) -> Option<Awaited> {
        if let Stage::Opening { awaited, .. } = self.stage { Some(awaited) } else { None }
    }

    #[inline]
    pub(crate) fn open(&self) -> Option<&Open> {
        if let Stage::Open(open) = &self.stage { Some(open) } else { None }
    }

    #[inline]
    pub(crate) fn open_mut(&mut self) -> Option<&mut Open> {
        if let Stage::Open(open) = &mut self.stage { Some(open) } else { None }
    }

    /// Returns whether a request waits until its reply has room in the send queue.
    pub(crate) fn is_holding(&self) -> bool {
        self.open().is_some_and(|open| open.is_holding)
    }

    /// Returns whether frames may still be sent: the session is open, and no closing notice is queued.
    #[inline]
    pub(crate) fn takes_frames(&self) -> bool {
        self.open().is_some_and(|open| open.notice.is_none())
    }

    #[inline]
    pub(crate) fn is_websocket_client(&self) -> bool {
        self.websocket.as_ref().is_some_and(|websocket| websocket.is_client())
    }

    #[inline]
    pub(crate) fn is_websocket_server(&self) -> bool {
        self.websocket.as_ref().is_some_and(|websocket| !websocket.is_client())
    }

    pub(crate) fn is_closing(&self) -> bool {
        matches!(self.stage, Stage::Closing(_) | Stage::Counting(_))
    }

    /// Returns the wait for the peer's close, once the last frame is queued.
    #[inline]
    pub(crate) fn linger(&mut self) -> Option<&mut Linger> {
        match &mut self.stage {
            Stage::Open(open) => open.notice.as_mut(),
            Stage::Closing(linger) => Some(linger),
            _ => None,
        }
    }

    /// Returns whether the link waits for nothing more from its peer, so that it can be removed.
    pub(crate) fn is_over(&self) -> bool {
        matches!(self.stage, Stage::Counting(_))
            || self.is_closing() && self.output.is_empty() && self.reading.end == InputEnd::Read
    }

    /// Sets the `memory` that this link's send queue counts against the group's queue budget.
    pub(crate) fn charge(&mut self, group: &mut Group, memory: u64) {
        let before = std::mem::replace(&mut self.writing.memory, memory);
        // The flag changes only while the link is charged nothing, so `reserve_memory` gets back exactly what was
        // added.
        if before == 0 {
            self.writing.may_use_reserve =
                group.queue_memory + self.limits.queue_reserve() >= self.limits.queue_budget();
        }
        group.queue_memory = group.queue_memory - before + memory;
        if self.writing.may_use_reserve {
            group.reserve_memory = group.reserve_memory - before + memory;
        }
    }

    /// Strips any WebSocket framing from the `bytes` of a read, in place, and notes the sign of life. Returns the range
    /// of `bytes` that holds session frames.
    #[inline]
    pub(crate) fn decode(&mut self, bytes: &mut [u8], now: WatchTime) -> Range<usize> {
        let all = 0..bytes.len();
        if let Some(linger) = self.linger() {
            linger.late_bytes += all.end as u64;
        }
        let range = self.websocket.as_mut().map_or(all, |websocket| websocket.decode(bytes));
        // WebSocket's own pings are no sign of life, because a proxy may send them for a dead client.
        if !range.is_empty() {
            self.progress.heard_at = now;
            if let Some(open) = self.open_mut() {
                open.unanswered_pings = 0;
            }
        }
        range
    }

    /// Searches a dialler's buffered input for responses that have arrived in time, and notes where the last one ends.
    /// Time-outs wait until the host has handled the input up to there.
    pub(crate) fn scan(&mut self, requests: &Requests) {
        let Stage::Open(open) = &mut self.stage else { return };
        let reading = &mut self.reading;
        let rest = |scanned| self.input.bytes().get(scanned..).unwrap_or_default();
        while let Ok(Some(Frame { kind, bytes, .. })) =
            session::parse(rest(reading.scanned), self.limits.payload_bytes_max)
        {
            open.unfinished_since = None;
            reading.scanned += bytes;
            if matches!(kind, Kind::Response(to) | Kind::Error(Some(to)) if requests.is_in_time(to.get())) {
                reading.last_response = reading.taken + reading.scanned as u64;
            }
        }
    }

    /// Returns whether the search for responses has buffered as much as it may.
    pub(crate) fn is_full(&self) -> bool {
        self.reading.scanned >= AHEAD_BYTES_MAX
    }
}
