//! How far the other end of a session has read, and how long it may take. A pong shows that it reads, but not how far: it has no
//! id, and some clients answer many pings with one. So the engine assumes the slowest link that it waits for.

use std::time::Duration;

use super::link::SessionLink;
use super::round_trip::Stopwatch;
use crate::clock::{Moment, WatchTime};

/// No kernel holds more of one connection.
pub(crate) const IN_FLIGHT_BYTES_MAX: u64 = 16 << 20;

#[derive(Debug)]
pub(crate) struct Progress {
    /// What that link had not carried yet at the last count, and the time and the end of the output then.
    in_transit: u64,
    counted_at: WatchTime,
    counted_end: u64,
    /// What the other end may have to read before it can end its silence.
    bytes_before_ping: u64,
    /// When bytes of the session last arrived, and when its last pong.
    pub(crate) heard_at: WatchTime,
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
    pub(crate) fn note_pong(&mut self, moment: &Moment) {
        self.progress.pong_at = Some(moment.watched);
        if let (Some(time), Some(session)) = (self.progress.stopwatch.note_pong(moment.now), &self.session) {
            session.round_trip.set(self.progress.stopwatch.median_with(time));
        }
    }

    /// Brings the estimate up to date. New output counts as written just now.
    pub(crate) fn update_progress(&mut self, now: WatchTime) {
        let (progress, end) = (&mut self.progress, self.output.end());
        let millis = u64::try_from(now.since(progress.counted_at).as_millis()).unwrap_or(u64::MAX);
        let carried = millis.saturating_mul(self.limits.bytes_per_second_min.into()) / 1_000;
        let in_transit =
            progress.in_transit.saturating_sub(carried) + end.saturating_sub(progress.counted_end);
        progress.in_transit = in_transit.min(self.output.len() as u64 + IN_FLIGHT_BYTES_MAX);
        (progress.counted_at, progress.counted_end) = (now, end);
    }

    /// Returns how many bytes the other end may not have read, here or beyond the socket.
    pub(crate) fn unread(&self) -> u64 {
        self.progress.in_transit.max(self.output.len() as u64).max(self.progress.bytes_before_ping)
    }

    /// Notes that a silence may begin now.
    pub(crate) fn begin_silence(&mut self) {
        self.progress.bytes_before_ping = 0;
        self.progress.bytes_before_ping = self.unread().min(self.output.ping_distance());
    }

    /// Returns how long that silence may last.
    pub(crate) fn silence_allowed(&self) -> Duration {
        self.limits.silence_time_max + self.limits.transit_time(self.progress.bytes_before_ping)
    }

    /// Returns whether the socket has taken nothing for `time`, and no pong shows that the other end reads all the same. Pongs
    /// count only until the slowest link would have carried everything, because anyone can send them.
    pub(crate) fn has_stopped_reading(&self, time: Duration, now: WatchTime) -> bool {
        let limits = &self.limits;
        let pong_time = time.max(limits.transit_time(self.output.ping_distance()) + limits.ping_interval);
        let reads = self.progress.pong_at.is_some_and(|at| now.since(at) < pong_time)
            && !limits.transit_time(self.progress.in_transit).is_zero();
        self.writing.full_since.is_some_and(|since| now.since(since) >= time) && !reads
    }

    /// Notes that the socket has taken the last frame.
    pub(crate) fn note_last_write(&mut self, now: WatchTime) {
        self.begin_silence();
        (self.progress.heard_at, self.progress.pong_at) = (now, self.progress.pong_at.map(|_| now));
    }

    /// Returns until when the other end may still be reading after that. If it answers pings, only pongs show that.
    pub(crate) fn reads_until(&self) -> WatchTime {
        self.progress.pong_at.unwrap_or(self.progress.heard_at).plus(self.silence_allowed())
    }
}
