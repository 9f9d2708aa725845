//! The requests of peers in the inbox. They leave by turns of their callers, so that a flood cannot starve a quiet caller.
//!
//! All other events wait in one line, and each has a number. A request notes its place in that line. The events of one peer
//! always leave in order, and so do all events while only one caller has requests here:
//!
//! * Of the request whose turn it is and the first event of the line, the older one leaves.
//! * But that event stays while its peer has earlier requests. Meanwhile only requests that are older than it leave, so it never
//!   waits for more than it would in one line.

use std::sync::Arc;
use std::time::Instant;

use wakeful as w;
use wakeful::internal::{CHECK_INTERVAL, FairQueue, Flow, needs_checks};

use super::{Addressee, Inbox, Item, Kind};
use crate::answers::Unsent;
use crate::events::{Copied, Origin};
use crate::state::now;

struct Waiting {
    origin: Arc<Origin>,
    copied: Copied,
    /// `None` only while it is checked.
    token: Option<w::ReplyToken>,
    /// The number of the first event that has come after it.
    place: u64,
}

#[derive(Default)]
pub(super) struct Requests {
    /// A RID stands for a caller, so that the order holds across a reconnect.
    by_caller: FairQueue<Waiting>,
    /// When they are checked next.
    check_at: Option<Instant>,
}

impl Requests {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.by_caller.len()
    }

    fn flow_of(&self, peer: &w::Peer) -> Flow {
        self.by_caller.flow(peer.rid().as_bytes())
    }
}

impl Inbox {
    #[inline]
    pub(super) fn push_request(&mut self, origin: Arc<Origin>, copied: Copied, token: w::ReplyToken) {
        if self.requests.check_at.is_none() && needs_checks(&token) {
            self.requests.check_at = Some(now() + CHECK_INTERVAL);
        }
        let (flow, place) = (self.requests.flow_of(&origin.peer), self.next_number());
        self.load(Kind::Served, copied.bytes());
        self.requests.by_caller.push(flow, Waiting { origin, copied, token: Some(token), place });
    }

    /// Returns whether a request must leave before the first event of the line. If so, it is that request's turn.
    #[inline]
    pub(super) fn is_request_next(&mut self) -> bool {
        let (requests, popped) = (&mut self.requests, self.popped);
        let Some(next) = requests.by_caller.peek() else { return false };
        if next.place <= popped {
            return true;
        }
        let sender = self.items.front().and_then(|(item, ..)| item.sender());
        let earliest = sender.and_then(|peer| requests.by_caller.first_of(requests.flow_of(peer)));
        if earliest.is_none_or(|request| request.place > popped) {
            return false;
        }
        // This ends at that earliest request, if not before.
        while requests.by_caller.peek().is_some_and(|request| request.place > popped) {
            requests.by_caller.skip_turn();
        }
        true
    }

    /// Removes the request whose turn it is.
    #[inline]
    pub(super) fn pop_request(&mut self) -> Option<Item> {
        let Waiting { origin, copied, token, .. } = self.requests.by_caller.pop()?;
        self.unload(Kind::Served, copied.bytes(), None);
        Some(Item::Request(origin, copied, token?))
    }

    /// Returns when [`Inbox::check_requests`] is due.
    #[inline]
    pub(crate) fn check_at(&self) -> Option<Instant> {
        self.requests.check_at.filter(|_| self.requests.len() > 0)
    }

    /// Lets the engine decline the requests of peers that have waited too long, so that their callers can go elsewhere.
    pub(crate) fn check_requests(&mut self, engine: &mut w::Engine) {
        let mut goes_on = false;
        self.retain_peer_requests(|token, _| {
            engine.check_request(token).inspect(|token| goes_on |= needs_checks(token))
        });
        self.requests.check_at = goes_on.then(|| now() + CHECK_INTERVAL);
    }

    fn retain_peer_requests(
        &mut self,
        mut check: impl FnMut(w::ReplyToken, Addressee<'_>) -> Option<w::ReplyToken>,
    ) {
        let mut by_caller = std::mem::take(&mut self.requests.by_caller);
        by_caller.retain(|Waiting { origin, copied, token, .. }| {
            *token = token.take().and_then(|token| check(token, Addressee::Topology(origin.peer.topology())));
            if token.is_none() {
                self.unload(Kind::Served, copied.bytes(), None);
            }
            token.is_some()
        });
        self.requests.by_caller = by_caller;
    }

    /// Passes the token of each waiting request through `check`, with its channel or mesh. Forgets those that do not come back.
    pub(crate) fn retain_requests(
        &mut self,
        mut check: impl FnMut(w::ReplyToken, Addressee<'_>) -> Option<w::ReplyToken>,
    ) {
        self.retain_peer_requests(&mut check);
        // The requests of sessions wait in the line, whose numbers must stay.
        for at in 0..self.items.len() {
            let (item, kind, bytes) = &mut self.items[at];
            let Item::SessionRequest(session, ..) = item else { continue };
            let (session, kind, bytes) = (session.id(), *kind, *bytes);
            if let Some(kept) = std::mem::replace(item, Item::Removed).with_token(&mut check) {
                *item = kept;
            } else {
                self.removed += 1;
                self.unload(kind, bytes, Some(session));
            }
        }
    }

    /// Declines the waiting requests for which `is_chosen`, because the engine or a registration ends.
    pub(crate) fn decline_requests(
        &mut self,
        engine: &mut w::Engine,
        unsent: &mut Unsent,
        is_chosen: impl Fn(Addressee<'_>) -> bool,
    ) {
        self.retain_requests(|token, addressee| {
            if !is_chosen(addressee) {
                return Some(token);
            }
            unsent.decline(engine, token, w::DeclineReason::ShuttingDown);
            None
        });
    }
}
