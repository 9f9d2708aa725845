//! The requests that this host sent. Each completes exactly once: by its reply, its time-out, its
//! cancellation, the loss of its connection or shutdown, whichever is first (contract §6).
//!
//! This module says which requests have ended. It sees only the number and the connection of a reply. It
//! sends nothing. No request is ever sent again.

use std::time::Duration;

use super::Full;
use super::keys::{ChannelKey, HeldKeys};
use super::overdue::{Overdue, Replies};
use super::pending::{Pending, Quota};
use super::streams::Consumer;
use crate::clock::{ClockTime, WatchTime, nanos};
use crate::collections::deadline_queue::DeadlineQueue;
use crate::collections::slots::{EngineNumber, Key};
use crate::collections::timer_queue::TimerQueue;
use crate::rotation::Watermark;
use crate::task::Tracked;

/// The id of one request of this engine. It stays valid after the request has completed.
///
/// The same id is given again only after 2^32 - 1 more requests. That takes over an hour at a million
/// requests a second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId {
    key: Key,
    engine: EngineNumber,
}

impl RequestId {
    /// Returns the request's number on the wire, never zero.
    ///
    /// A late reply could only match a later request if the peer kept that reply for 2^32 - 1 further
    /// requests. Both requests would also need the same connection and the same slot.
    pub(crate) const fn correlation(self) -> u64 {
        self.key.to_u64()
    }
}

/// The position of a request among the records of its connection, and its age.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Position {
    /// Among all accepted records.
    pub(crate) serial: u64,
    /// Without the withdrawn ones, as far as they were applied.
    pub(crate) number: u64,
    /// Whether the watermark of its time-out is read, so that a reply which is read now comes too late.
    pub(crate) is_late: bool,
    /// When its caller began to wait.
    pub(crate) begun: ClockTime,
}

/// The pending requests of this host.
#[derive(Debug)]
pub(crate) struct Requests {
    /// The value is the position of the request, and its deadline.
    pending: Pending<(Position, ClockTime)>,
    /// The deadline of each pending request, or none that can come if it is overdue. Of equal ones, the older request comes first.
    deadlines: TimerQueue<(ClockTime, Key)>,
    pub(crate) overdue: Overdue,
    /// The streamed requests, by their slots. An entry counts only while its key is pending, so other requests need not clear it.
    consumers: Vec<Option<(Key, Consumer)>>,
    pub(crate) held: HeldKeys,
    engine: EngineNumber,
}

impl Requests {
    /// Allows `most` pending requests at a time.
    pub(crate) fn new(most: u32, engine: EngineNumber, overdue: Tracked<DeadlineQueue>) -> Self {
        Self {
            pending: Pending::new(most, Quota::All),
            deadlines: TimerQueue::new(),
            overdue: Overdue::new(overdue),
            consumers: Vec::new(),
            held: HeldKeys::default(),
            engine,
        }
    }

    pub(crate) fn reserve(&mut self, requests: usize, owners: usize) {
        self.pending.reserve(requests, owners);
        self.deadlines.reserve(requests);
    }

    /// Begins a request on connection `owner`. It ends at `deadline` at the latest. If the transport refuses
    /// the request after this call, call [`Requests::abandon`].
    #[inline]
    pub(crate) fn begin(&mut self, owner: u32, deadline: ClockTime) -> Result<RequestId, Full> {
        self.begin_at(owner, deadline, Position::default())
    }

    /// Begins a request, and notes as which record of its connection the request was accepted.
    #[inline(always)]
    pub(crate) fn begin_at(
        &mut self,
        owner: u32,
        deadline: ClockTime,
        position: Position,
    ) -> Result<RequestId, Full> {
        let key = self.pending.add(owner, (position, deadline))?;
        self.deadlines.add(key.index(), (deadline, key));
        Ok(self.id(key))
    }

    /// Completes the request that a reply from connection `owner` answers.
    ///
    /// Returns `None` if the reply is late, repeated, invented or from another connection. Such a reply
    /// completes nothing, and the caller counts and drops it.
    #[inline]
    pub(crate) fn complete(&mut self, correlation: u64, owner: u32) -> Option<RequestId> {
        self.complete_timed(correlation, owner).map(|(request, _)| request)
    }

    /// Completes a request as [`Self::complete`] does, and also returns when its caller began to wait.
    #[inline(always)]
    pub(crate) fn complete_timed(&mut self, correlation: u64, owner: u32) -> Option<(RequestId, ClockTime)> {
        let key = Key::from_u64(correlation)?;
        let (asked, &(Position { begun, .. }, _)) = self.pending.get(key)?;
        (asked == owner && self.end(key).is_some()).then(|| (self.id(key), begun))
    }

    /// Returns the pending request of connection `owner` that has this number on the wire.
    #[inline]
    pub(crate) fn pending_on(&self, correlation: u64, owner: u32) -> Option<RequestId> {
        let key = Key::from_u64(correlation)?;
        (self.pending.get(key)?.0 == owner).then(|| self.id(key))
    }

    /// Lets a request that has just begun take pieces.
    pub(crate) fn stream(&mut self, RequestId { key, .. }: RequestId) {
        let at = key.index() as usize;
        self.consumers.resize(self.consumers.len().max(at + 1), None);
        self.consumers[at] = Some((key, Consumer::NEW));
    }

    /// Lets a request that connection `owner` has just accepted hold its key until it ends.
    pub(crate) fn hold(&mut self, id: RequestId, key: ChannelKey, owner: u32) {
        if self.pending.get(id.key).is_some() {
            self.held.add(id.key.index(), key, owner);
        }
    }

    /// Returns the flow control of a pending request that takes pieces.
    #[inline]
    pub(crate) fn consumer(&mut self, id: RequestId) -> Option<&mut Consumer> {
        self.pending.get(id.key).filter(|_| id.engine == self.engine)?;
        let (key, consumer) = self.consumers.get_mut(id.key.index() as usize)?.as_mut()?;
        (*key == id.key).then_some(consumer)
    }

    /// Notes that the caller of a pending request had `waited` before it could make it.
    pub(crate) fn note_wait(&mut self, id: RequestId, waited: Duration) {
        if let Some((position, _)) = self.pending.get_mut(id.key).filter(|_| id.engine == self.engine) {
            position.begun = position.begun.minus_nanos(nanos(waited));
        }
    }

    /// Cancels a request, and returns its connection; `None` if the request had already ended.
    pub(crate) fn cancel(&mut self, id: RequestId) -> Option<u32> {
        if id.engine == self.engine { self.end(id.key) } else { None }
    }

    /// Removes a request that the transport refused, as if it had never existed. Nothing completes it.
    pub(crate) fn abandon(&mut self, id: RequestId) {
        let ended = self.end(id.key);
        debug_assert!(ended.is_some(), "only a request that just began is abandoned");
    }

    /// Ends the request with the earliest deadline, even if that deadline has not passed. Shutdown uses this.
    pub(crate) fn next(&mut self) -> Option<(RequestId, u32)> {
        let ((_, key), _) = self.deadlines.first()?;
        self.end(key).map(|owner| (self.id(key), owner))
    }

    /// Ends the oldest request of a lost connection. Once this returns `None`, another connection can use the
    /// number `owner`.
    pub(crate) fn next_of(&mut self, owner: u32) -> Option<(RequestId, Position)> {
        let (key, (position, _)) = self.pending.pop(owner)?;
        self.release(key);
        Some((self.id(key), position))
    }

    #[inline]
    fn id(&self, key: Key) -> RequestId {
        RequestId { key, engine: self.engine }
    }

    /// Returns the earliest deadline of all pending requests.
    #[inline]
    pub(crate) fn earliest(&self) -> Option<ClockTime> {
        self.deadlines.first().map(|((deadline, _), _)| deadline)
    }

    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Returns whether a request of this connection is pending.
    pub(crate) fn has_any(&self, owner: u32) -> bool {
        self.pending.count(owner) > 0
    }

    pub(crate) fn count(&self, owner: u32) -> u32 {
        self.pending.count(owner)
    }

    /// Returns the connection and the position of a pending request.
    pub(crate) fn position_of(&self, id: RequestId) -> Option<(u32, Position)> {
        self.pending
            .get(id.key)
            .filter(|_| id.engine == self.engine)
            .map(|(owner, (position, _))| (owner, *position))
    }

    /// Lowers the number of each request of a connection by what `withdrawn_before` returns for its serial.
    pub(crate) fn renumber(&mut self, owner: u32, withdrawn_before: impl Fn(u64) -> u64) {
        self.pending.visit(owner, |(position, _)| position.number -= withdrawn_before(position.serial));
    }

    /// Returns the deadline of the pending request with this number on the wire.
    pub(crate) fn deadline_of(&self, correlation: u64) -> Option<ClockTime> {
        self.pending.get(Key::from_u64(correlation)?).map(|(_, (_, deadline))| *deadline)
    }

    /// Returns the request with the earliest deadline and its connection, if that has passed. The request stays pending.
    #[inline]
    pub(crate) fn expired(&self, now: ClockTime) -> Option<(RequestId, u32)> {
        let ((_, key), _) = self.deadlines.first().filter(|first| first.0.0 <= now)?;
        Some((self.id(key), self.pending.get(key)?.0))
    }

    /// Returns whether a reply that is read now can complete its request. No time-out waits for any other.
    pub(crate) fn is_in_time(&self, correlation: u64) -> bool {
        Key::from_u64(correlation)
            .and_then(|key| self.pending.get(key))
            .is_some_and(|(_, (position, _))| !position.is_late)
    }

    /// Lets an expired request [wait](super::overdue) for the input before a watermark.
    pub(crate) fn put_off(&mut self, RequestId { key, .. }: RequestId, watermark: Watermark, now: WatchTime) {
        if let Some((owner, _)) = self.pending.get(key) {
            self.deadlines.change(key.index(), (ClockTime::END, key));
            self.overdue.add(owner, key, watermark, now);
        }
    }

    /// Returns the next overdue request of a connection that waits no longer. It may have ended meanwhile.
    pub(crate) fn next_overdue(
        &mut self,
        owner: u32,
        replies: Replies,
        is_read: impl Fn(Watermark) -> bool,
    ) -> Option<RequestId> {
        self.overdue.next(owner, replies, is_read, &mut self.pending).map(|key| self.id(key))
    }

    /// Returns whether no further request can begin.
    pub(crate) fn is_full(&self) -> bool {
        self.pending.is_full()
    }

    /// Ends a request, and returns its connection.
    #[inline(always)]
    fn end(&mut self, key: Key) -> Option<u32> {
        let (owner, _) = self.pending.remove(key)?;
        self.release(key);
        Some(owner)
    }

    /// Frees what a request had besides its slot.
    #[inline(always)]
    fn release(&mut self, key: Key) {
        self.deadlines.remove(key.index());
        self.held.remove(key.index());
    }
}

#[cfg(test)]
mod tests;
