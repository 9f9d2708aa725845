//! What a [`Feed`](super::Feed) needs from the engine, and what it asks the engine to do.

use std::sync::Arc;

use smallvec::SmallVec;

use super::gaps::Gap;
use super::subscription::Subscription;
use crate::clock::WatchTime;
use crate::wire::numbered::{COUNTS_MAX, ChangeId};

/// The surroundings of a feed, for one call.
pub(crate) struct Context<'a> {
    pub(crate) subscriber: &'a mut Subscription,
    pub(crate) effects: &'a mut Effects,
    /// Whether the publisher is ready, and has not disconnected.
    pub(crate) is_live: bool,
    pub(crate) now: WatchTime,
}

/// Something that the engine must do for a feed, after the call that has asked for it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Set this filter at the publisher.
    Subscribe(SmallVec<u8, 24>),
    /// Remove this filter at the publisher.
    Cancel(SmallVec<u8, 24>),
    /// Set all of the host's filters.
    SubscribeAll,
    /// Remove all of the host's filters.
    CancelAll,
    /// Report missing records, before any further record.
    Gap(Gap),
    /// Count records that were read, but that no filter matches.
    Unsubscribed(u32),
    /// Count records of a classic channel that were read, but whose connection has ended.
    Unadmitted(u32),
    /// Report that the host has the state for this filter, or for all that it had at the connect.
    CaughtUp { filter: Option<Arc<[u8]>>, run: u64 },
    /// Report that `CaughtUp` will not come.
    CatchUpUnsupported,
    /// Remember for the next dial whether this publisher greets each subscription.
    Greets(bool),
    /// Begin or stop reading the socket into memory.
    ReadAhead(bool),
    /// Move the drain's entry among the due reviews. `None` stands for no entry.
    Review { from: Option<WatchTime>, to: Option<WatchTime> },
    /// Tell the drain that silence has ended the stream.
    EndedQuietly,
    /// Tell the drain that a marker has ended the stream, and whether records are missing that no gap reports.
    EndedAtMarker { has_loss: bool },
}

/// The effects of one call, in order. All feeds of an engine share this buffer.
#[derive(Debug, Default)]
pub(crate) struct Effects(Vec<Effect>);

impl Effects {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Effect> {
        self.0.drain(..)
    }

    /// Frees what only a rare call has needed. An envelope of counts can come again and again, so the room for its gaps stays.
    pub(crate) fn shrink(&mut self) {
        self.0.shrink_to(COUNTS_MAX.next_power_of_two());
    }

    pub(super) fn push(&mut self, effect: Effect) {
        self.0.push(effect);
    }

    pub(super) fn subscribe(&mut self, prefix: &[u8]) {
        self.push(Effect::Subscribe(prefix.into()));
    }

    pub(super) fn cancel(&mut self, prefix: &[u8]) {
        self.push(Effect::Cancel(prefix.into()));
    }

    /// Sends a change of filters without any filter in it. A change begins when its reserved prefix is set, and ends when that is
    /// cancelled.
    pub(super) fn send_empty_change(&mut self, change: ChangeId) {
        self.subscribe(&change.filter());
        self.cancel(&change.filter());
    }
}
