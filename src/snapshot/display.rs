//! The text of a snapshot, for a person.

use std::fmt;

use super::{
    Capped, ConnectionStatus, FlowStatus, IntentStatus, LossStatus, RoundTrip, RouteState, Snapshot,
    SourceStatus, StallStatus, TopologyStatus, Volume,
};
use crate::state::events::Pressure;
use crate::wire::HostState;

impl fmt::Display for Snapshot {
    /// Writes the host, then one line for each stall, topology, unready endpoint, connection, publisher and
    /// loss.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { requests, replies, stalls, unwatched, .. } = self;
        write!(f, "host {:?}", self.host)?;
        if self.pressure == Pressure::Paused {
            f.write_str(", paused")?;
        }
        writeln!(
            f,
            ", {requests} requests and {replies} replies open, {stalls} stalls ({unwatched:.1?} unwatched)"
        )?;
        for StallStatus { ago, unwatched } in &self.last_stalls {
            writeln!(f, "stall {ago:.1?} ago: {unwatched:.1?} unwatched")?;
        }
        let all = |f: &mut fmt::Formatter<'_>, left_out: usize, what: &str| match left_out {
            0 => Ok(()),
            more => writeln!(f, "{more} more {what}"),
        };
        self.topologies.iter().try_for_each(|topology| writeln!(f, "{topology}"))?;
        self.intents
            .iter()
            .filter(|intent| intent.state != RouteState::Ready)
            .try_for_each(|intent| writeln!(f, "{intent}"))?;
        all(f, self.left_out.intents, "endpoints")?;
        self.connections.iter().try_for_each(|connection| writeln!(f, "{connection}"))?;
        all(f, self.left_out.connections, "connections")?;
        self.sources.iter().try_for_each(|source| writeln!(f, "{source}"))?;
        all(f, self.left_out.sources, "publishers")?;
        self.subscribers
            .iter()
            .filter(|each| each.dropped > 0 || each.is_full || each.has_shared_memory)
            .try_for_each(|each| writeln!(f, "{each}"))?;
        self.session_groups.iter().try_for_each(|group| writeln!(f, "{group}"))?;
        self.losses.iter().try_for_each(|loss| writeln!(f, "{loss}"))
    }
}

impl fmt::Display for LossStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { whom, reason, ago } = self;
        write!(f, "{whom}: lost {ago:.1?} ago: {reason}")
    }
}

impl fmt::Display for TopologyStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { registration, state, ready, late, not_connected, not_required, pressure, dropped } = self;
        write!(f, "{registration}: {state}, {ready} ready")?;
        if *pressure == Pressure::Paused {
            f.write_str(", paused")?;
        }
        let parts = [(late, "late"), (not_connected, "not connected"), (not_required, "not required")];
        for (count, what) in parts {
            if *count > 0 {
                write!(f, ", {count} {what}")?;
            }
        }
        dropped.filter(|count| *count > 0).map_or(Ok(()), |count| write!(f, ", {count} dropped"))
    }
}

impl fmt::Display for IntentStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}: {}", self.topology, self.endpoint, self.state)?;
        if let (Some(failure), Some(ago)) = (self.last_failure, self.last_failure_ago) {
            write!(f, ", {} attempts failed, the last {ago:.1?} ago: {failure}", self.attempts_failed)?;
        }
        self.next_attempt.map_or(Ok(()), |next| write!(f, ", next attempt in {next:.1?}"))
    }
}

pub(super) fn medium(has_shared_memory: bool) -> &'static str {
    if has_shared_memory { ", shared memory" } else { "" }
}

impl fmt::Display for ConnectionStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.peer, self.state)?;
        f.write_str(medium(self.has_shared_memory))?;
        if self.host_state != HostState::Serving {
            write!(f, ", {}", self.host_state)?;
        }
        if self.is_paused {
            f.write_str(", paused")?;
        }
        match (self.state, self.has_waiting_successor, self.unhandled) {
            (RouteState::Reconnecting, true, records @ 1..) => {
                write!(f, ", its next connection waits for {records} unhandled records")?;
            }
            (_, true, _) => f.write_str(", another connection waits for its end")?,
            (_, false, records @ 1..) => write!(f, ", {records} records unhandled")?,
            (_, false, 0) => {}
        }
        if let Some(left) = self.deadline_left {
            write!(f, ", {left:.1?} to its deadline")?;
        }
        if let Some(ago) = self.asked_ago {
            write!(f, ", {} probes unanswered for {ago:.1?}", self.asks)?;
        }
        if let Some(RoundTrip { smoothed, worst, .. }) = self.round_trip {
            write!(f, ", round trip {smoothed:.1?} (worst {worst:.1?})")?;
        }
        write!(f, ", in {}, out {}", self.received, self.sent)?;
        if self.queue_full > 0 {
            write!(f, ", queue full {} times", self.queue_full)?;
        }
        if self.flow.queued > 0 {
            let FlowStatus { queued, in_flight, send_window, .. } = self.flow;
            write!(f, ", {queued} bytes queued, {in_flight} of {send_window} in flight")?;
        }
        if let Some(setting) = self.flow.limited_by {
            write!(f, ", its rate was limited by this host's {setting}")?;
        }
        if !self.blocked.is_zero() {
            write!(f, ", blocked for {:.1?}", self.blocked)?;
        }
        let Capped { by_records, by_bytes, by_time } = self.capped;
        match by_records + by_bytes + by_time {
            0 => Ok(()),
            turns => write!(f, ", more than its share in {turns} turns"),
        }
    }
}

impl fmt::Display for SourceStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}, in {}", self.source, self.state, self.received)?;
        f.write_str(medium(self.has_shared_memory))?;
        self.deadline_left.map_or(Ok(()), |left| write!(f, ", {left:.1?} to its deadline"))
    }
}

impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records ({} bytes)", self.records, self.bytes)
    }
}
