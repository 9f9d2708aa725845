//! Estimates how much output a session's peer has yet to read, so that time-outs spare a slow but healthy peer.
//!
//! A ping queues behind earlier output, in the engine, in kernels and in proxies, and the peer cannot answer before it
//! has read that far. A pong shows that the peer reads, but not how far: it has no id, and some clients answer many
//! pings with one. So the engine models the slowest supported network as a leaky bucket. Output fills the bucket, and
//! it drains at `bytes_per_second_min`. Time-outs are extended by the time that the relevant bytes need at that rate.
//!
//! For example, with the defaults, a ping behind 100 KiB extends the allowed silence from 5 s to 8 s: the first 4 KiB
//! are free, and 96 KiB take 3 s. A download of 10 MiB adds only about 8 s, because a ping follows each 256 KiB.

use std::time::Duration;

use super::link::SessionLink;
use super::round_trip::Stopwatch;
use crate::clock::{Moment, WatchTime};

/// A generous bound on the bytes that kernels buffer for one connection. It caps the estimate of unread output, and the
/// input that a closing link takes for a backlog. A smaller bound would cut real backlogs off. A larger one would let a
/// stuck or flooding peer stay longer.
pub(crate) const IN_FLIGHT_BYTES_MAX: u64 = 16 << 20;

#[derive(Debug)]
pub(crate) struct Progress {
    /// The level of the bucket: the bytes that the slowest network would not have delivered by `counted_at`.
    in_transit: u64,
    /// When `in_transit` was last updated.
    counted_at: WatchTime,
    /// The end position of the output at `counted_at`.
    counted_end: u64,
    /// The most bytes that the peer must read before it finds a ping to answer, as of the start of its silence.
    bytes_before_ping: u64,
    /// The start of the peer's silence: when its bytes last arrived, or the engine restarted that timer.
    pub(crate) heard_at: WatchTime,
    /// When the last pong arrived. `None` if there has been none, or if input is no longer parsed.
    pub(crate) pong_at: Option<WatchTime>,
    pub(crate) stopwatch: Stopwatch,
}

impl Progress {
    pub(crate) fn new(now: WatchTime) -> Self {
        Self {
            in_transit: 0,
            counted_at: now,
            counted_end: 0,
            bytes_before_ping: 0,
            heard_at: now,
            pong_at: None,
            stopwatch: Stopwatch::default(),
        }
    }
}

impl SessionLink {
    /// Notes that the peer is reading, and updates the session's round-trip time.
    pub(crate) fn note_pong(&mut self, moment: &Moment) {
        self.progress.pong_at = Some(moment.watched);
        if let (Some(time), Some(session)) = (self.progress.stopwatch.note_pong(moment.now), &self.session) {
            session.round_trip.set(self.progress.stopwatch.median_with(time));
        }
    }

    /// Drains the bucket for the time that has passed, and adds the new output. That output counts as sent just now,
    /// which errs in the peer's favour.
    pub(crate) fn update_progress(&mut self, now: WatchTime) {
        let progress = &mut self.progress;
        let end = self.output.end();
        let millis = u64::try_from(now.since(progress.counted_at).as_millis()).unwrap_or(u64::MAX);
        let carried = millis.saturating_mul(self.limits.bytes_per_second_min.into()) / 1_000;
        let in_transit =
            progress.in_transit.saturating_sub(carried) + end.saturating_sub(progress.counted_end);
        // Without the cap, the estimate for a peer that is faster than the minimum would grow for ever.
        progress.in_transit = in_transit.min(self.output.len() as u64 + IN_FLIGHT_BYTES_MAX);
        progress.counted_at = now;
        progress.counted_end = end;
    }

    /// Estimates how many bytes the peer has yet to read, including those in the send queue.
    pub(crate) fn unread(&self) -> u64 {
        self.progress.in_transit.max(self.output.len() as u64).max(self.progress.bytes_before_ping)
    }

    /// Fixes the extra time for a silence that begins now. Later output adds none, or steady pushes would keep a dead
    /// peer's session open.
    pub(crate) fn begin_silence(&mut self) {
        // `unread` must not include the value of the previous silence.
        self.progress.bytes_before_ping = 0;
        self.progress.bytes_before_ping = self.unread().min(self.output.ping_distance());
    }

    /// Returns how long the peer's present silence may last.
    pub(crate) fn silence_allowed(&self) -> Duration {
        self.limits.silence_time_max + self.limits.transit_time(self.progress.bytes_before_ping)
    }

    /// Returns whether the socket has taken nothing for `timeout`, and no pong shows that the peer still reads. A peer
    /// with a large receive buffer can read for a long time before its TCP window opens again.
    pub(crate) fn has_stopped_reading(&self, timeout: Duration, now: WatchTime) -> bool {
        let limits = &self.limits;
        let pong_gap_max =
            timeout.max(limits.transit_time(self.output.ping_distance()) + limits.ping_interval);
        let has_recent_pong = self.progress.pong_at.is_some_and(|at| now.since(at) < pong_gap_max);
        // A peer can send pongs without reading. So they count only until the slowest network would be done.
        let is_reading = has_recent_pong && !limits.transit_time(self.progress.in_transit).is_zero();
        let is_socket_stuck = self.writing.full_since.is_some_and(|since| now.since(since) >= timeout);
        is_socket_stuck && !is_reading
    }

    /// Restarts the silence timer when the socket has taken the link's last frame.
    pub(crate) fn note_last_write(&mut self, now: WatchTime) {
        self.begin_silence();
        self.progress.heard_at = now;
        if let Some(pong_at) = &mut self.progress.pong_at {
            *pong_at = now;
        }
    }

    /// Returns until when the peer may still be reading the link's last frames. If the peer is known to answer pings,
    /// only pongs extend this time, because other input does not show that it reads.
    pub(crate) fn reads_until(&self) -> WatchTime {
        self.progress.pong_at.unwrap_or(self.progress.heard_at).plus(self.silence_allowed())
    }
}
