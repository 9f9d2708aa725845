//! sessions in a snapshot.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::{Snapshot, Volume};
use crate::name::ChannelName;
use crate::state::Core;
use crate::state::session_view::{Session, SessionEnd};
use crate::state::sessions::Role;
use crate::state::stats::totals::{Tally, TlsTally};
use crate::tls::Tls;

/// A listener or a dialler of sessions, with its counts since it was registered.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SessionGroupStatus {
    /// Its name.
    pub channel: ChannelName,
    /// Whether it listens.
    pub is_listener: bool,
    /// The address that it listens at, or dials.
    pub address: SocketAddr,
    /// Sessions that are open now.
    pub open: usize,
    /// Sessions that were opened.
    pub opened: u64,
    /// Connections that a listener refused, or attempts of a dialler that failed.
    pub failed: u64,
    /// Received packets, and the bytes of their payloads.
    pub received: Volume,
    /// Packets that were accepted for sending, and the bytes of their payloads.
    pub sent: Volume,
    /// Packets that met a full queue.
    pub queue_full: u64,
    /// Pushes that a newer one of their name replaced before they left.
    pub replaced: u64,
    /// The memory of the queues that wait for a full socket, in bytes. `queue_budget_bytes` bounds it.
    pub queue_memory: u64,
    /// What sessions have reserved of `input_budget_bytes`.
    pub input_memory: u64,
    pub(crate) closed: Tally<{ SessionEnd::NAMES.len() }>,
    pub(crate) tls_failed: TlsTally,
    pub(crate) tls_expiry: Option<u64>,
}

/// An open session.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SessionStatus {
    /// The session.
    pub session: Arc<Session>,
    /// The clock time since it opened.
    pub open_for: Duration,
    /// The watched time since its last input.
    pub silent_for: Duration,
    /// The bytes that wait for its socket.
    pub queued_bytes: usize,
    /// Its frames that were handled, heartbeats included.
    pub received: Volume,
    /// Its [round trip](Session::round_trip) at the time of the snapshot.
    pub round_trip: Option<Duration>,
}

impl Snapshot {
    pub(super) fn take_sessions(&mut self, core: &Core, limit: usize) {
        let moment = core.watch.moment();
        self.session_groups.clear();
        self.session_groups.extend(core.sessions.registered().map(|(_, group)| {
            let totals = &group.totals;
            let [received, sent] =
                [totals.received, totals.sent].map(|it| Volume { records: it.records, bytes: it.bytes });
            SessionGroupStatus {
                channel: group.channel.clone(),
                is_listener: group.is_listener(),
                address: group.address,
                open: group.open as usize,
                opened: totals.opened,
                failed: totals.failed,
                received,
                sent,
                queue_full: totals.sent.queue_full,
                replaced: totals.replaced,
                queue_memory: group.queue_memory,
                input_memory: if let Role::Listener(port) = &group.role { port.input_memory } else { 0 },
                closed: totals.closed.clone(),
                tls_failed: totals.tls_failed.clone(),
                tls_expiry: group.tls.as_ref().and_then(Tls::expiry),
            }
        }));
        self.sessions.clear();
        let open = core.sessions.links.iter().filter(|(_, link)| link.open().is_some());
        self.sessions.extend(open.take(limit).filter_map(|(_, link)| {
            let counted = core.rotation.counters(link.account).unwrap_or_default();
            Some(SessionStatus {
                session: link.session.clone()?,
                open_for: moment.now.since(link.open()?.opened_at),
                silent_for: moment.watched.since(link.progress.heard_at),
                round_trip: link.session.as_ref()?.round_trip(),
                queued_bytes: link.output.len(),
                received: Volume { records: counted.served, bytes: counted.bytes },
            })
        }));
        self.left_out.sessions = self
            .session_groups
            .iter()
            .map(|group| group.open)
            .sum::<usize>()
            .saturating_sub(self.sessions.len());
    }
}

impl fmt::Display for SessionGroupStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { channel, address, open, failed, received, sent, .. } = self;
        let (place, failure) = if self.is_listener { ("at", "refused") } else { ("to", "attempts failed") };
        write!(
            f,
            "sessions {channel} {place} {address}: {open} open, {failed} {failure}, in {received}, out {sent}"
        )
    }
}
