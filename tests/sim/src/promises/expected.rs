//! What the calls of a host must bring about: the ends of its requests, and its stop.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use wakeful::{Outbox, RequestId};

/// A host and the checks of its turns share this. All times are the engine's.
#[derive(Debug, Default, Clone)]
pub struct Expected(Rc<RefCell<Lists>>);

#[derive(Debug, Default)]
struct Lists {
    until: BTreeMap<RequestId, u64>,
    time_outs: BTreeSet<(u64, RequestId)>,
    cancelled: VecDeque<RequestId>,
    stop_at: Option<u64>,
    is_mute: bool,
}

/// What the engine owes at one moment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Owed {
    pub(super) time_out_at: Option<u64>,
    /// Whether the event of a cancelled request waits.
    pub(super) has_event: bool,
    pub(super) stop_at: Option<u64>,
    pub(super) is_mute: bool,
}

impl Expected {
    /// Notes a request that times out at `until` at the latest.
    pub fn request(&self, request: RequestId, until: u64) {
        let lists = &mut *self.0.borrow_mut();
        lists.until.insert(request, until);
        lists.time_outs.insert((until, request));
    }

    /// Cancels a request. Returns whether it was pending.
    pub fn cancel(&self, outbox: &mut Outbox<'_>, request: RequestId) -> bool {
        let was_pending = outbox.cancel(request);
        self.0.borrow_mut().cancelled.extend(was_pending.then_some(request));
        was_pending
    }

    /// Sets the deadline of the engine's drain.
    pub fn stop_at(&self, at: Option<u64>) {
        self.0.borrow_mut().stop_at = at;
    }

    /// Says that no request is ever answered. So no time-out has to wait for earlier replies.
    pub fn no_answers(&self) {
        self.0.borrow_mut().is_mute = true;
    }

    /// Notes the end of a request. Returns false if it has overtaken that of a request that was cancelled earlier.
    pub(super) fn end(&self, request: RequestId) -> bool {
        let lists = &mut *self.0.borrow_mut();
        if let Some(until) = lists.until.remove(&request) {
            lists.time_outs.remove(&(until, request));
        }
        lists.cancelled.pop_front_if(|first| *first == request).is_some()
            || !lists.cancelled.contains(&request)
    }

    pub(super) fn owed(&self) -> Owed {
        let Lists { time_outs, cancelled, stop_at, is_mute, .. } = &*self.0.borrow();
        let time_out_at = time_outs.first().map(|(at, _)| *at);
        Owed { time_out_at, has_event: !cancelled.is_empty(), stop_at: *stop_at, is_mute: *is_mute }
    }
}
