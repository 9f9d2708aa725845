//! The scheduler's tasks, and the dirty flags that tell it which of them may have work.
//!
//! Asking every task in every turn would make an idle turn slow. So each task has a bit in a [`PendingSet`], and each
//! list or timer that a task depends on is wrapped in a [`Tracked`]. A mutable access sets the bit, which is called
//! *announcing* the task.
//!
//! Invariant: a task that has work has its bit set, or has a due time in `state/schedule.rs`. A needless bit costs one
//! check, but a missing bit is a lost wake-up. This module must not depend on the code of any task.

use std::ops::{BitAnd, Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A kind of work, in the order of a turn. `protocol/tasks.rs` has a row for each.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Task {
    /// Continues a poll that had more results than one step takes, and handles the connects and disconnects that `io`
    /// reports.
    #[default]
    Polling,
    /// Repeats the writes for which the kernel had no buffers.
    WriteRetries,
    /// Writes the queued output of connections, sessions and publishers.
    Writes,
    /// Advances direct links that are opening or closing. On libzmq, reads the socket monitors.
    Links,
    /// Frees closed direct links whose linger time is over.
    ClosedLinks,
    /// Lets session diallers dial, and session listeners open or close their ports.
    Ports,
    /// Does the background work of direct publishers: replays, counting subscribers, and removing their filters.
    Publishers,
    /// Times out pending connections: direct links and sessions that have not completed their transport's handshake.
    Openings,
    /// Accepts or refuses the key or secret of a connecting peer.
    Authentication,
    /// Checks whether the process has run out of file descriptors.
    Descriptors,
    /// Applies a change of a registration, such as a new weight or a drain, to each of its connections.
    Scan,
    /// Delivers queued events, such as `Ready` or a time-out, to the host.
    Events,
    /// Retries the send queues whose sockets were full.
    FullQueues,
    /// Delivers the calls that a mesh node has made to itself.
    OwnCalls,
    /// Reads records, and passes them to the host by fair queueing.
    Receiving,
    /// Buffers input without calling the host, so that no backlog hides a probe, an ACK or a grant.
    ReadingAhead,
    /// Accepts connections on the engine's own listening sockets.
    Accepts,
    /// Advances TLS handshakes, which have a time budget of their own.
    Tls,
    /// Ends half-closed connections once their last records have been delivered.
    HalfClosed,
    /// Sends the heartbeats that are due: probes and beacons.
    Probes,
    /// Continues writing a beacon to the subscribers that one step did not reach.
    Beacons,
    /// Declares silent peers dead, after final reads of their sockets.
    Verdicts,
    /// Times out overdue requests to peers, once the input that had arrived by their deadline has brought no reply.
    LateReplies,
    /// Takes the requests to peers whose deadline has come. If a reply may be unread, leaves them to `LateReplies`.
    TimeOuts,
    /// Tells peers which requests this host has given up.
    Cancels,
    /// Frees the places of requests that this host gave up long ago, and that were never answered.
    Places,
    /// Reports a publisher's new number of subscribers, and lets new numbered subscribers become ready.
    Subscribers,
    /// Times out connections that have not become ready.
    Handshakes,
    /// Repeats the reject to fenced connections, to learn when libzmq has dropped them.
    Reminders,
    /// Warns of this host's certificates before they expire.
    Certificates,
    /// Starts the connection attempts whose backoff is over.
    Dials,
    /// Tells senders which of their messages the host has handled.
    Confirmations,
    /// Asks idle senders to return their unused credit.
    Credit,
    /// Frees the spare buffers that a burst has left.
    Buffers,
    /// Caps TCP's retransmission time-out on the connections that get no answer.
    RetransmissionCaps,
    /// Sends the heartbeats of sessions, and closes silent sessions.
    Pings,
    /// Enforces the time limits of sessions, such as the one for the login.
    SessionLimits,
    /// Times out overdue requests to sessions, once the input that had arrived by their deadline has brought no reply.
    SessionLateReplies,
    /// Takes the requests to sessions whose deadline has come. If a reply may be unread, leaves them to
    /// `SessionLateReplies`.
    SessionTimeOuts,
    /// Applies a change of a session listener or dialler to each of its sessions.
    SessionScan,
    /// Sends a drain's closing notice to the sessions that are ready for it.
    LeavingSessions,
    /// Reports to the host that the drain of a session listener has ended.
    SessionDrains,
    /// Cancels the filters of a draining subscriber, and finds the end of each publisher's stream.
    SubscriberDrains,
    /// Advances the graceful closes that this host has begun, and a drain's waits for the last call of each peer.
    Closes,
    /// Frees ended connections, and queues their `Lost` or `Failed` events.
    Sweep,
    /// Reports to the host that the drain of one registration has ended.
    Drains,
    /// Emits `Writable` for channels that have refused a call and may take one again.
    Refusals,
    /// Stops the engine when its drain has ended, and closes the sockets of stopped registrations.
    Stop,
}

impl Task {
    pub(crate) const COUNT: usize = Self::Stop as usize + 1;
}

/// A set of tasks. It yields their numbers in the order of a turn.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tasks(u64);

impl Tasks {
    pub(crate) const NONE: Self = Self(0);
    pub(crate) const ALL: Self = Self((1 << Task::COUNT) - 1);

    pub(crate) const fn of(tasks: &[Task]) -> Self {
        match tasks {
            [] => Self::NONE,
            [first, rest @ ..] => Self(1 << *first as u32 | Self::of(rest).0),
        }
    }

    pub(crate) const fn of_number(number: usize) -> Self {
        Self(1 << number)
    }

    /// Returns all tasks from the one with this number on.
    pub(crate) const fn starting_at(number: usize) -> Self {
        Self(Self::ALL.0 >> number << number)
    }

    pub(crate) const fn plus_if(self, task: Task, is_added: bool) -> Self {
        Self(self.0 | (is_added as u64) << task as u32)
    }

    pub(crate) const fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    pub(crate) const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) const fn contains(self, task: Task) -> bool {
        self.0 >> task as u32 & 1 == 1
    }

    pub(crate) const fn set(&mut self, task: Task, is_in: bool) {
        self.0 = if is_in { self.0 | 1 << task as u32 } else { self.0 & !(1 << task as u32) };
    }
}

impl BitAnd for Tasks {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

#[expect(clippy::copy_iterator, reason = "a loop is meant to use up a copy of the set")]
impl Iterator for Tasks {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        let number = (self.0 != 0).then(|| self.0.trailing_zeros() as usize)?;
        self.0 &= self.0 - 1;
        Some(number)
    }
}

/// The tasks that may have work. All lists and timers of an engine share it with the scheduler.
///
/// Only the engine's thread uses the set, so a plain load and a store suffice. With `Rc` and `Cell`, the engine would
/// not be `Send`.
#[derive(Debug, Default, Clone)]
pub(crate) struct PendingSet(Arc<AtomicU64>);

impl PendingSet {
    #[inline]
    pub(crate) fn tasks(&self) -> Tasks {
        Tasks(self.0.load(Relaxed))
    }

    pub(crate) fn replace(&self, tasks: Tasks) {
        self.0.store(tasks.0, Relaxed);
    }

    #[inline]
    pub(crate) fn announce(&self, tasks: Tasks) {
        self.replace(Tasks(self.tasks().0 | tasks.0));
    }

    /// Returns a container that announces these tasks now, and with each write.
    pub(crate) fn track<T>(&self, tasks: &[Task], content: T) -> Tracked<T> {
        self.announce(Tasks::of(tasks));
        Tracked { content, pending_set: self.clone(), tasks: Tasks::of(tasks) }
    }

    /// Returns an empty container that announces these tasks now, and with each write.
    pub(crate) fn list<T: Default>(&self, tasks: &[Task]) -> Tracked<T> {
        self.track(tasks, T::default())
    }
}

/// A list, timer or other state on which tasks depend. Each mutable access announces them, so no caller can forget
/// that.
#[derive(Debug, Default)]
pub(crate) struct Tracked<T> {
    content: T,
    pending_set: PendingSet,
    tasks: Tasks,
}

impl<T> Tracked<T> {
    /// Announces the tasks without a write, for a change to state outside this container.
    pub(crate) fn announce(&self) {
        self.pending_set.announce(self.tasks);
    }
}

impl<T> Deref for Tracked<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.content
    }
}

impl<T> DerefMut for Tracked<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        self.announce();
        &mut self.content
    }
}
