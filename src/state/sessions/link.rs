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
use crate::rotation::{AccountKey, SocketKey};
use crate::state::session_view::Session;
use crate::wire::session::websocket::WebSocket;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Dialled, or just accepted. The host does not know it.
    Connecting,
    /// Connected, and no session yet.
    Opening(Awaited),
    Open,
    /// The host has got its end, or never knew it. The last frames leave, and input is discarded: closing a socket
    /// with unread input resets the connection, which can destroy these frames.
    Closing,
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
    Answer,
    /// Input, or a little time. A health check over TCP ends before both.
    Sign,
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum InputEnd {
    Unknown,
    Reported,
    Read,
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct SessionLink {
    /// There is one from the opening on, for as long as the input is frames.
    pub(crate) session: Option<Arc<Session>>,
    pub(crate) group: Key,
    pub(crate) limits: Arc<Limits>,
    pub(crate) remote: SocketAddr,
    /// How it counts for the address of `remote`.
    pub(crate) claim: Option<Claim>,
    pub(crate) stream: Stream,
    pub(crate) websocket: Option<Box<WebSocket>>,
    /// Only [`Sessions::set_stage`](super::Sessions::set_stage) changes it.
    pub(crate) stage: Stage,
    pub(crate) socket: SocketKey,
    pub(crate) account: AccountKey,
    pub(crate) input: Backlog,
    /// Its part of the listener's `input_memory`, and the part that it waits for.
    pub(crate) reserved: usize,
    pub(crate) wanted: usize,
    /// When a read emptied the socket that has left bytes in `input`. And the last such time whose frames are all handled.
    pub(crate) emptied_at: ClockTime,
    pub(crate) caught_up_at: ClockTime,
    /// Until when a drain waits for its held requests.
    pub(crate) held_until: Option<WatchTime>,
    /// So many bytes at the front of `input` are whole frames without a heartbeat.
    pub(crate) scanned: usize,
    pub(crate) output: Output,
    pub(crate) progress: Progress,
    /// What requests and their answers have cost since its queue last had room.
    pub(crate) overdraft: u32,
    /// Its part of the group's `queue_memory`.
    pub(crate) queue_memory: u64,
    /// Whether the budget was short when its queue began to wait.
    pub(crate) is_latecomer: bool,
    pub(crate) input_end: InputEnd,
    pub(crate) opened_at: ClockTime,
    /// When the present stage of its opening began.
    pub(crate) awaited_since: WatchTime,
    /// When bytes of the session last arrived, and how many pings were due since. Before the opening: when the wait
    /// began.
    pub(crate) heard_at: WatchTime,
    pub(crate) pings: u32,
    /// When it last brought a packet, or had an open request.
    pub(crate) used_at: WatchTime,
    /// Since when it waits for the host to mark it as logged in.
    pub(crate) anonymous_since: Option<WatchTime>,
    /// Since when the first frame of `input` waits for its end.
    pub(crate) unfinished_since: Option<WatchTime>,
    /// How much of it had come when the socket was last empty.
    pub(crate) unfinished_bytes: usize,
    /// When a share last found only a trickle of an unfinished frame.
    pub(crate) trickled_at: WatchTime,
    /// Since when the socket has taken nothing of `output`.
    pub(crate) full_since: Option<WatchTime>,
    /// When output last left that had waited for a strict budget.
    pub(crate) stepped_at: Option<ClockTime>,
    /// Set when its last frames are queued: how long it waits for the other end's close.
    pub(crate) lingers_until: Option<WatchTime>,
    /// How many bytes have arrived since then.
    pub(crate) late_bytes: u64,
    /// Once its socket is to close: how much was read to count the packets that the host does not get.
    pub(crate) counted_bytes: Option<u32>,
    /// Pings of the other end that have met a full queue. It counts the pongs, so they follow later.
    pub(crate) pongs_owed: u8,
    /// Whether its first frame is a request that waits for room for the answer.
    pub(crate) is_holding: bool,
    /// Whether its reads may have a limit, and whether that has stopped the last one.
    pub(crate) is_rationed: bool,
    pub(crate) is_unread: bool,
    /// Whether the kernel may hold many of its bytes when the socket closes.
    pub(crate) leaves_much: bool,
    /// Whether a share has had bytes of it since the opening, or since `had_last_share` was set.
    pub(crate) has_spoken: bool,
    /// Whether the host has sent a request on it. Until then, those of its slot belong to an earlier session.
    pub(crate) has_asked: bool,
    /// Whether its time for the login was once over while input waited for its share.
    pub(crate) had_last_share: bool,
    /// Whether a call was refused, and the host waits for room.
    pub(crate) wants_room: bool,
    /// Whether it has got a replaceable push.
    pub(crate) has_latest: bool,
    /// Whether the kernel holds only a few unsent bytes.
    pub(crate) is_unsent_limited: bool,
    /// Whether a step of its handshake of TLS waits for its time.
    pub(crate) is_queued: bool,
    /// Whether its output waits for a flush.
    pub(crate) is_unflushed: bool,
}

impl SessionLink {
    /// Returns whether a drain has sent its closing notice, and the host still gets the messages that crossed it.
    pub(crate) fn is_ending(&self) -> bool {
        self.stage == Stage::Open && self.lingers_until.is_some()
    }

    /// Returns whether only the close of its socket is left.
    pub(crate) fn is_over(&self) -> bool {
        self.counted_bytes.is_some()
            || self.stage == Stage::Closing && self.output.is_empty() && self.input_end == InputEnd::Read
    }

    /// Sets what its queue costs the budget of its group.
    pub(crate) fn charge(&mut self, group: &mut Group, memory: u64) {
        let before = std::mem::replace(&mut self.queue_memory, memory);
        if before == 0 {
            self.is_latecomer =
                group.queue_memory + self.limits.queue_reserve() >= self.limits.queue_budget();
        }
        group.queue_memory = group.queue_memory - before + memory;
        if self.is_latecomer {
            group.late_memory = group.late_memory - before + memory;
        }
    }

    /// Decodes what a read has brought, where it lies. Returns the place of the session's own bytes.
    #[inline]
    pub(crate) fn decode(&mut self, bytes: &mut [u8]) -> Range<usize> {
        self.has_spoken |= !bytes.is_empty() || self.stream.has_taken_ciphertext();
        self.late_bytes += self.lingers_until.map_or(0, |_| bytes.len() as u64);
        let all = 0..bytes.len();
        self.websocket.as_mut().map_or(all, |websocket| websocket.decode(bytes))
    }
}
