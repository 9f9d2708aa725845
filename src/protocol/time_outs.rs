//! The time-outs of this host's requests, to peers and on sessions.
//!
//! A host that turns late must not get a time-out for a reply that has arrived. Suppose that a request has 100 ms, its
//! reply reaches the socket after 5 ms, and the next turn comes after 300 ms: the host must get the reply. So a request
//! times out in two stages, each a task of the scheduler:
//!
//! 1. [`Callees::expire`] finds that the deadline has passed. The request becomes *overdue*, and gets a watermark at
//!    the end of the input that has arrived on its connection.
//! 2. [`Callees::end_overdue`] ends the request when the input is read up to that watermark, and the host has taken the
//!    replies in it. If one of those was its own, the request has completed by then.
//!
//! On an idle connection, both happen in the first step. The wait is bounded: later input does not move the watermark,
//! and a request does not wait for a pause to end, or for the host to handle messages behind the last reply.
//! Nor do later replies prolong it: `requests::overdue` fixes a request's last reply when its watermark is reached.

use std::time::Duration;

use super::{deadlines, session};
use crate::clock::Moment;
use crate::io::Inbound;
use crate::requests::outgoing::Requests;
use crate::requests::overdue::Replies;
use crate::rotation::{AccountKey, Rotation, Watermark};
use crate::state::Core;
use crate::state::connection::Side;
use crate::state::events::{Source, Unanswered};
use crate::state::ids::ConnectionIx;
use crate::state::schedule::{DueReason, ITEMS_PER_STEP, Need};

/// The most requests that one step handles. It is half the normal number, because an unsent request may have to be cut
/// out of a full batch. More would overrun the turn budget further, and fewer would add scheduler overhead.
const TIME_OUTS_PER_STEP: usize = ITEMS_PER_STEP / 2;

/// Selects one of the two tables of outgoing requests. In both, an `owner` is the number of a connection or session.
#[derive(Debug, Clone, Copy)]
pub(super) enum Callees {
    Peers,
    Sessions,
}

/// The state of the input on which the replies of one connection arrive.
#[derive(Clone, Copy)]
struct Input {
    /// The connection's entry in the rotation, which tracks its held records and how far it is read.
    account: AccountKey,
    /// Two positions in the input: how far the host has taken it, and where the last timely reply ends. They count
    /// records for a peer, bytes for a session, and replies for a node's calls to itself.
    replies: Replies,
    /// Whether this is a session that is not read further until the host has taken some of its input.
    is_full: bool,
}

impl Input {
    /// An input with nothing to wait for, so its requests time out at once.
    const NONE: Self =
        Self { account: AccountKey::NONE, replies: Replies { taken: 0, last: 0 }, is_full: false };

    /// Returns whether the wait for `watermark` is over. A full session without waiting replies counts as read: only
    /// the handling of its messages would let reading go on, and no time-out waits for messages alone.
    fn is_read(self, rotation: &Rotation<Inbound>, watermark: Watermark) -> bool {
        rotation.has_reached(self.account, watermark) || self.is_full && self.replies.are_taken()
    }
}

impl Callees {
    fn requests(self, core: &Core) -> &Requests {
        match self {
            Self::Peers => &core.requests,
            Self::Sessions => &core.sessions.requests,
        }
    }

    /// Returns the requests together with the rotation, because callers must borrow both at once.
    fn requests_mut(self, core: &mut Core) -> (&mut Requests, &mut Rotation<Inbound>) {
        match self {
            Self::Peers => (&mut core.requests, &mut core.rotation),
            Self::Sessions => (&mut core.sessions.requests, &mut core.rotation),
        }
    }

    /// Returns when [`Self::expire`] has work. It waits while the host has a backlog of time-out events.
    pub(super) fn need(self, core: &Core) -> Need {
        let reason = if let Self::Peers = self { DueReason::TimeOut } else { DueReason::Session };
        Need::timer(reason, self.requests(core).earliest()).blocked_if(core.events.holds_back(self.source()))
    }

    /// Returns the event backlog in which these time-outs count.
    fn source(self) -> Source {
        if let Self::Peers = self { Source::TimeOuts } else { Source::SessionTimeOuts }
    }

    /// Returns when [`Self::end_overdue`] has work: in every turn while a request is overdue.
    pub(super) fn need_of_overdue(self, core: &Core) -> Need {
        Need::deadlines(
            DueReason::WorkLeft,
            &self.requests(core).overdue.owners,
            Duration::ZERO,
            &core.watch.moment(),
        )
        .blocked_if(core.events.holds_back(self.source()))
    }

    /// Marks some requests as overdue whose deadline has passed. After each, the oldest overdue request of the same
    /// connection times out if it has nothing to wait for. That only saves it the wait for [`Self::end_overdue`].
    pub(super) fn expire(self, core: &mut Core) {
        let Moment { now, watched, .. } = core.watch.moment();
        for _ in 0..TIME_OUTS_PER_STEP {
            let Some((request, owner)) = self.requests(core).expired(now) else { return };
            let input = self.input(core, owner).unwrap_or(Input::NONE);
            let (requests, rotation) = self.requests_mut(core);
            // On libzmq, the number of pending requests bounds how many records of a peer without credit are awaited.
            let watermark = rotation.reply_watermark(input.account, requests.count(owner));
            requests.put_off(request, watermark, watched);
            self.time_out_oldest(core, owner, input);
        }
    }

    /// Visits the next connection with overdue requests, and ends those that have nothing more to wait for. A
    /// connection stays in `owners` while it has any, and each pass visits it once.
    pub(super) fn end_overdue(self, core: &mut Core) {
        let now = core.watch.moment().watched;
        let Some((owner, _)) = self.requests_mut(core).0.overdue.owners.next(now) else { return };
        let input = self.input(core, owner).unwrap_or(Input::NONE);
        for _ in 0..TIME_OUTS_PER_STEP {
            if !self.time_out_oldest(core, owner, input) {
                return;
            }
        }
        // More may be ready. `set` marks the entry as not visited, so it gets another step in the current pass.
        self.requests_mut(core).0.overdue.owners.set(owner, now);
    }

    /// Removes the oldest overdue request of a connection, and times it out if it is still pending. Returns whether one
    /// was removed: false if there is none, or if it must go on waiting.
    fn time_out_oldest(self, core: &mut Core, owner: u32, input: Input) -> bool {
        let (requests, rotation) = self.requests_mut(core);
        let is_read = |watermark| input.is_read(rotation, watermark);
        let Some(request) = requests.next_overdue(owner, input.replies, is_read) else { return false };
        match self {
            Self::Peers => deadlines::give_up(core, request, Unanswered::TimedOut),
            Self::Sessions => session::calls::give_up(core, request, Unanswered::TimedOut),
        };
        true
    }

    /// Returns the input that the overdue requests of `owner` wait for, if there is any.
    fn input(self, core: &mut Core, owner: u32) -> Option<Input> {
        match self {
            Self::Peers => peer_input(core, ConnectionIx::of_number(owner)),
            Self::Sessions => session_input(core, owner),
        }
    }
}

/// Returns the input of a session, after searching its buffered frames for replies. Sessions cannot be paused.
fn session_input(Core { sessions, .. }: &mut Core, owner: u32) -> Option<Input> {
    let link = sessions.links.at_mut(owner)?;
    link.scan(&sessions.requests);
    let replies = Replies { taken: link.reading.taken, last: link.reading.last_response };
    Some(Input { account: link.account, replies, is_full: link.is_full() })
}

/// Returns the input that brings a peer's replies. Returns `None` while that input is paused, or waits behind a request
/// whose reply would not fit into our send queue. Either can last for ever, so the time-out does not wait.
fn peer_input(Core { table, loopback, rotation, .. }: &Core, index: ConnectionIx) -> Option<Input> {
    let connection = table.get(index)?;
    // A node's replies to itself are delivered even during a pause.
    if let Side::Loopback = connection.side {
        let (taken, waiting) = loopback.replies();
        return Some(Input { replies: Replies { taken, last: taken + waiting }, ..Input::NONE });
    }
    // In a mesh, replies come on the completion lane.
    let lane = connection.partner.and_then(|partner| table.get(partner)).unwrap_or(connection);
    let account = lane.account;
    if rotation.is_stopped(account) {
        return None;
    }
    // If nothing is held, a reply that the host has not taken has arrived only in part. The time-out does not wait for
    // its remaining fragments.
    let last = if rotation.has_held(account) { lane.ledger.last_reply } else { 0 };
    Some(Input { account, replies: Replies { taken: lane.ledger.taken, last }, is_full: false })
}
