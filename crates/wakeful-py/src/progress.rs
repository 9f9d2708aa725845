//! What an engine has still to deliver, and whether that moves.

use std::time::{Duration, Instant};

use wakeful::internal::Backlog as Undelivered;

use crate::clock::now;

/// What calls have accepted, and their peers do not have yet.
#[derive(Clone, Copy, Default)]
pub(crate) struct Backlog {
    /// A sum of bytes and records that have not left. It only tells whether there are any, and whether they move.
    pub(crate) queued: u64,
    /// The messages whose confirmation can still come.
    pub(crate) pending: u64,
    /// Whether a publisher on the direct transport has subscribers.
    pub(crate) has_subscribers: bool,
    /// Whether a dialler of a session has sent packets.
    pub(crate) has_dialled: bool,
    /// The open sessions of such diallers.
    pub(crate) dialled: usize,
}

/// How far the close has come. The engine keeps this, so that one wait can continue another.
#[derive(Clone, Copy, Default)]
pub(crate) struct Progress {
    pub(crate) backlog: Backlog,
    /// The published records and a dialler's packets that have not reached their readers' machines. Those readers confirm nothing, so only
    /// TCP's acknowledgements show that they read, and that they have all.
    pub(crate) undelivered: Undelivered,
    /// The fewest undelivered bytes since the backlog last moved.
    bytes_least: u64,
    /// The accepted sessions that may not have read all yet.
    pub(crate) sessions: usize,
    /// The dialled sessions that have ended before their packets had left.
    pub(crate) cut_sessions: usize,
    /// When any of these last moved.
    pub(crate) moved_at: Option<Instant>,
    /// If the wait has ended by itself, what it has left of its time-out.
    pub(crate) time_left: Option<Duration>,
    /// The received messages that the close has given up.
    pub(crate) untaken: u64,
}

impl Progress {
    /// Notes what is left now. Growth is no movement, because each beacon adds to the queue of a frozen subscriber. Nor is
    /// a fall that only undoes such growth, as when another subscriber acknowledges its beacon.
    pub(crate) fn note(&mut self, backlog: Backlog, undelivered: Undelivered, sessions: usize) {
        if self.undelivered.bytes_of_diallers > 0 {
            self.cut_sessions += self.backlog.dialled.saturating_sub(backlog.dialled);
        }
        let has_moved = self.moved_at.is_none()
            || backlog.queued < self.backlog.queued
            || backlog.pending != self.backlog.pending
            || undelivered.published_written != self.undelivered.published_written
            || undelivered.bytes < self.bytes_least
            || sessions != self.sessions;
        if has_moved {
            (self.moved_at, self.bytes_least) = (Some(now()), undelivered.bytes);
        }
        (self.backlog, self.undelivered, self.sessions) = (backlog, undelivered, sessions);
    }
}
