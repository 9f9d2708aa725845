//! The connection of one session, from its first byte to its last.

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

/// Before a request times out, its session reads ahead until so many bytes wait.
const AHEAD_BYTES_MAX: usize = 4 << 20;

/// The stages of a link in their order, each with what only it needs.
#[derive(Debug)]
#[repr(u8)]
pub(crate) enum Stage {
    /// Dialled, or just accepted. The host does not know it.
    Connecting,
    /// Connected, and no session yet. A step of its handshake of TLS may wait in their queue.
    Opening {
        awaited: Awaited,
        is_queued: bool,
    },
    Open(Open),
    /// The host has got its end, or never knew it. The last frames leave, and input is discarded: closing a socket
    /// with unread input resets the connection, which can destroy these frames.
    Closing(Linger),
    /// Its socket is to close. So many bytes were read to count the packets that the host does not get.
    Counting(u32),
}

/// An open session.
#[derive(Debug, Default)]
pub(crate) struct Open {
    pub(crate) opened_at: ClockTime,
    /// The position of its stream then.
    pub(crate) position: u64,
    /// How many pings were due since its last bytes.
    pub(crate) unanswered_pings: u32,
    /// Pings of the other end that have met a full queue. It counts the pongs, so they follow later.
    pub(crate) pongs_owed: u8,
    /// When it last brought a packet, had an open or held request, or waited for an event.
    pub(crate) active_at: WatchTime,
    /// Since when it waits for the host's word that it has logged in.
    pub(crate) awaits_login_since: Option<WatchTime>,
    /// Since when the first frame of its input waits for its end.
    pub(crate) unfinished_since: Option<WatchTime>,
    /// What requests and their answers have cost since its queue last had room.
    pub(crate) overdraft: u32,
    /// Whether its first frame is a request that waits for room for the answer, and until when a drain waits for that.
    pub(crate) is_holding: bool,
    pub(crate) held_until: Option<WatchTime>,
    /// Whether a call was refused, and the host waits for room.
    pub(crate) wants_room: bool,
    /// Whether the host has sent a request on it. Until then, those of its slot belong to an earlier session.
    pub(crate) has_sent_request: bool,
    /// Set when a drain has sent its closing notice. The host still gets the messages that cross it.
    pub(crate) notice: Option<Linger>,
}

/// The wait for the other end's close, behind the last frames.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Linger {
    pub(crate) until: WatchTime,
    /// How many bytes have arrived meanwhile.
    pub(crate) late_bytes: u64,
    /// Whether the kernel may hold many of its bytes when the socket closes.
    pub(crate) has_much_in_flight: bool,
}

/// What a connection waits for before it is a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Awaited {
    ProxyHeader,
    /// The end of the handshake of TLS. A load balancer's own connection is a health check.
    Tls {
        is_check: bool,
    },
    /// The first bytes of a listener that has asked this dialler for a certificate. They show that it was accepted.
    CertificateAccepted,
    /// Input, or a little time. A health check over TCP ends before both.
    FirstByte,
    /// The HTTP request of a WebSocket client.
    Request,
    /// The answer to a dialler's request, whose key follows from the seed.
    Response {
        seed: u64,
    },
    /// The time for its refusal, unless a place is free by then.
    Refusal,
}

/// What is known of the end of a socket's input.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum InputEnd {
    #[default]
    Unknown,
    Reported,
    Read,
}

/// How a link is read, in any stage.
#[derive(Debug, Default)]
pub(crate) struct Reading {
    pub(crate) end: InputEnd,
    /// Its part of the listener's `input_memory`, and the part that it waits for.
    pub(crate) reserved: usize,
    pub(crate) wanted: usize,
    /// Whether its reads may have a limit, and whether that has stopped the last one.
    pub(crate) is_throttled: bool,
    pub(crate) is_stopped: bool,
    /// So many bytes at the front of the input are whole frames that were searched for heartbeats or responses.
    pub(crate) scanned: usize,
    /// How many bytes have left the input, and behind how many the last response ends that was found.
    pub(crate) taken: u64,
    pub(crate) last_response: u64,
    /// What had arrived at a deadline, and that deadline.
    pub(crate) watermark: Option<Watermark>,
    pub(crate) watermark_deadline: WatchTime,
    /// The position of the stream at the last two watermarks that others could follow, older first, or at a notice that found it empty.
    pub(crate) watermark_positions: [u64; 2],
}

/// How much the kernel may hold unsent of a link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Unsent {
    #[default]
    Any,
    /// It has got a replaceable push, so its next write sets a limit.
    ToBeLimited,
    Limited,
}

/// How a link is written, in any stage.
#[derive(Debug, Default)]
pub(crate) struct Writing {
    /// Whether its output waits for a flush.
    pub(crate) is_unflushed: bool,
    /// Since when the socket has taken nothing of the output.
    pub(crate) full_since: Option<WatchTime>,
    /// When output last left that had waited for a strict budget.
    pub(crate) deferred_write_at: Option<ClockTime>,
    /// Its part of the group's `queue_memory`, and whether the budget was short when its queue began to wait.
    pub(crate) memory: u64,
    pub(crate) may_use_reserve: bool,
    pub(crate) unsent: Unsent,
}

#[derive(Debug)]
pub(crate) struct SessionLink {
    /// Only [`Sessions::set_stage`](super::Sessions::set_stage) replaces it.
    pub(crate) stage: Stage,
    /// There is one from the opening on, for as long as the input is frames.
    pub(crate) session: Option<Arc<Session>>,
    pub(crate) group: Key,
    pub(crate) limits: Arc<Limits>,
    pub(crate) remote: SocketAddr,
    /// How it counts for the address of `remote`.
    pub(crate) claim: Option<Claim>,
    pub(crate) stream: Stream,
    pub(crate) websocket: Option<Box<WebSocket>>,
    pub(crate) socket: SocketKey,
    pub(crate) account: AccountKey,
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

    pub(crate) fn is_holding(&self) -> bool {
        self.open().is_some_and(|open| open.is_holding)
    }

    /// Returns whether it is open, and has no closing notice yet.
    #[inline]
    pub(crate) fn takes_frames(&self) -> bool {
        self.open().is_some_and(|open| open.notice.is_none())
    }

    pub(crate) fn is_closing(&self) -> bool {
        matches!(self.stage, Stage::Closing(_) | Stage::Counting(_))
    }

    /// Returns its wait for the other end's close, once its last frames are queued.
    #[inline]
    pub(crate) fn linger(&mut self) -> Option<&mut Linger> {
        match &mut self.stage {
            Stage::Open(open) => open.notice.as_mut(),
            Stage::Closing(linger) => Some(linger),
            _ => None,
        }
    }

    /// Returns whether only the close of its socket is left.
    pub(crate) fn is_over(&self) -> bool {
        matches!(self.stage, Stage::Counting(_))
            || self.is_closing() && self.output.is_empty() && self.reading.end == InputEnd::Read
    }

    /// Sets what its queue costs the budget of its group.
    pub(crate) fn charge(&mut self, group: &mut Group, memory: u64) {
        let before = std::mem::replace(&mut self.writing.memory, memory);
        if before == 0 {
            self.writing.may_use_reserve =
                group.queue_memory + self.limits.queue_reserve() >= self.limits.queue_budget();
        }
        group.queue_memory = group.queue_memory - before + memory;
        if self.writing.may_use_reserve {
            group.late_memory = group.late_memory - before + memory;
        }
    }

    /// Decodes what a read has brought, where it lies. Returns the place of the session's own bytes.
    #[inline]
    pub(crate) fn decode(&mut self, bytes: &mut [u8], now: WatchTime) -> Range<usize> {
        let all = 0..bytes.len();
        if let Some(linger) = self.linger() {
            linger.late_bytes += all.end as u64;
        }
        let range = self.websocket.as_mut().map_or(all, |websocket| websocket.decode(bytes));
        // A proxy may send pings of WebSocket for a client that is dead.
        if !range.is_empty() {
            self.progress.heard_at = now;
            self.open_mut().into_iter().for_each(|open| open.unanswered_pings = 0);
        }
        range
    }

    /// Searches the input of a dialler for responses that come in time.
    pub(crate) fn scan(&mut self, requests: &Requests) {
        let (Stage::Open(open), reading) = (&mut self.stage, &mut self.reading) else { return };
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

    /// Returns whether it reads no further ahead.
    pub(crate) fn is_full(&self) -> bool {
        self.reading.scanned >= AHEAD_BYTES_MAX
    }
}
