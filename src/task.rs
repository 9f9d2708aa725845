//! The names of all tasks, and how work announces itself. This module must not know what a task does.

use std::ops::{BitAnd, Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A kind of work, in the order of a turn. `protocol/tasks.rs` has a row for each.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Task {
    #[default]
    Polling,
    /// Repeats the writes for which the kernel had no buffers.
    WriteRetries,
    Writes,
    Links,
    ClosedLinks,
    Ports,
    Publishers,
    Openings,
    Authentication,
    Descriptors,
    Scan,
    Events,
    FullQueues,
    OwnCalls,
    Receiving,
    ReadingAhead,
    Accepts,
    Tls,
    HalfClosed,
    Probes,
    Beacons,
    Verdicts,
    LateReplies,
    TimeOuts,
    Cancels,
    Subscribers,
    Handshakes,
    Reminders,
    Certificates,
    Dials,
    Confirmations,
    Credit,
    Buffers,
    /// Caps TCP's retransmission time-out on the connections that get no answer.
    RetransmissionCaps,
    Pings,
    SessionLimits,
    SessionLateReplies,
    SessionTimeOuts,
    SessionScan,
    LeavingSessions,
    SessionDrains,
    /// Cancels the filters of a draining subscriber, and finds the end of each publisher's stream.
    SubscriberDrains,
    Closes,
    Sweep,
    Drains,
    Refusals,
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
    pub(crate) const fn from_number(number: usize) -> Self {
        Self(Self::ALL.0 >> number << number)
    }

    pub(crate) const fn with(self, task: Task, is_added: bool) -> Self {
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
/// Only the engine's thread uses it, so a plain load and a store suffice. With `Rc` and `Cell`, the engine would not be `Send`.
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

    /// Does the same for one that begins empty.
    pub(crate) fn list<T: Default>(&self, tasks: &[Task]) -> Tracked<T> {
        self.track(tasks, T::default())
    }
}

/// A list, timer or other state on which tasks depend. Each mutable access announces them, so no caller can forget that.
#[derive(Debug, Default)]
pub(crate) struct Tracked<T> {
    content: T,
    pending_set: PendingSet,
    tasks: Tasks,
}

impl<T> Tracked<T> {
    /// Announces its tasks, for a change that its owner keeps elsewhere.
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
