//! The time-outs of this host's requests, to peers and on sessions. A request whose connection has input first waits for the
//! replies among it.

use std::time::Duration;

use super::{deadlines, session};
use crate::clock::Moment;
use crate::io::Inbound;
use crate::requests::RequestId;
use crate::requests::outgoing::Requests;
use crate::requests::overdue::Replies;
use crate::rotation::{AccountKey, Rotation, Watermark};
use crate::state::Core;
use crate::state::connection::Side;
use crate::state::events::{Source, Unanswered};
use crate::state::ids::ConnectionIx;
use crate::state::schedule::{DueReason, ITEMS_PER_STEP, Need};

/// A request that times out may have to be cut out of a full batch.
const TIME_OUTS_PER_STEP: usize = ITEMS_PER_STEP / 2;

/// Who was asked.
#[derive(Debug, Clone, Copy)]
pub(super) enum Asked {
    Peers,
    Sessions,
}

/// The input among which the replies of a connection come.
#[derive(Clone, Copy)]
struct Input {
    account: AccountKey,
    replies: Replies,
    /// Whether no more of a session is read until the host has taken some.
    is_full: bool,
}

impl Input {
    const NONE: Self =
        Self { account: AccountKey::NONE, replies: Replies { taken: 0, last: 0 }, is_full: false };

    /// No time-out waits for messages alone.
    fn is_read(self, rotation: &Rotation<Inbound>, watermark: Watermark) -> bool {
        rotation.has_reached(self.account, watermark) || self.is_full && self.replies.are_taken()
    }
}

impl Asked {
    fn requests(self, core: &Core) -> &Requests {
        match self {
            Self::Peers => &core.requests,
            Self::Sessions => &core.sessions.requests,
        }
    }

    fn requests_mut(self, core: &mut Core) -> (&mut Requests, &mut Rotation<Inbound>) {
        match self {
            Self::Peers => (&mut core.requests, &mut core.rotation),
            Self::Sessions => (&mut core.sessions.requests, &mut core.rotation),
        }
    }

    pub(super) fn need(self, core: &Core) -> Need {
        let reason = if let Self::Peers = self { DueReason::TimeOut } else { DueReason::Session };
        Need::timer(reason, self.requests(core).earliest()).blocked_if(core.events.holds_back(self.source()))
    }

    fn source(self) -> Source {
        if let Self::Peers = self { Source::TimeOuts } else { Source::SessionTimeOuts }
    }

    pub(super) fn need_of_late(self, core: &Core) -> Need {
        Need::deadlines(
            DueReason::WorkLeft,
            &self.requests(core).overdue.owners,
            Duration::ZERO,
            &core.watch.moment(),
        )
        .blocked_if(core.events.holds_back(self.source()))
    }

    /// Queues some requests whose time is over. With each, the first of its connection times out if that waits for nothing.
    pub(super) fn expire(self, core: &mut Core) {
        let Moment { now, watched, .. } = core.watch.moment();
        for _ in 0..TIME_OUTS_PER_STEP {
            let Some((request, owner)) = self.requests(core).expired(now) else { return };
            let input = self.input(core, owner).unwrap_or(Input::NONE);
            let (requests, rotation) = self.requests_mut(core);
            let watermark = rotation.reply_watermark(input.account, requests.count(owner));
            requests.put_off(request, watermark, watched);
            if let Some(first) = requests.next_overdue(owner, input.replies, |it| input.is_read(rotation, it))
            {
                self.time_out(core, first);
            }
        }
    }

    /// Goes on with the next connection of the pass over those with overdue requests.
    pub(super) fn end_late(self, core: &mut Core) {
        let now = core.watch.moment().watched;
        let Some((owner, _)) = self.requests_mut(core).0.overdue.owners.next(now) else { return };
        let input = self.input(core, owner).unwrap_or(Input::NONE);
        let is_done = (0..TIME_OUTS_PER_STEP).any(|_| {
            let (requests, rotation) = self.requests_mut(core);
            let request =
                requests.next_overdue(owner, input.replies, |watermark| input.is_read(rotation, watermark));
            request.map(|request| self.time_out(core, request)).is_none()
        });
        if !is_done {
            self.requests_mut(core).0.overdue.owners.set(owner, now);
        }
    }

    fn time_out(self, core: &mut Core, request: RequestId) {
        match self {
            Self::Peers => deadlines::give_up(core, request, Unanswered::TimedOut),
            Self::Sessions => session::calls::give_up(core, request, Unanswered::TimedOut),
        };
    }

    /// Returns the input of a connection, unless the host may not get it now.
    fn input(self, core: &mut Core, owner: u32) -> Option<Input> {
        let Core { sessions, table, loopback, rotation, .. } = core;
        if let Self::Sessions = self {
            let link = sessions.links.at_mut(owner)?;
            link.scan(&sessions.requests);
            let replies = Replies { taken: link.reading.taken, last: link.reading.last_response };
            return Some(Input { account: link.account, replies, is_full: link.is_full() });
        }
        let connection = table.get(ConnectionIx::of_number(owner))?;
        if let Side::Loopback = connection.side {
            let (taken, waiting) = loopback.replies();
            return Some(Input { replies: Replies { taken, last: taken + waiting }, ..Input::NONE });
        }
        let lane = connection.partner.and_then(|partner| table.get(partner)).unwrap_or(connection);
        let (account, taken) = (lane.account, lane.ledger.taken);
        // A reply that has arrived only in part is late.
        let last = if rotation.has_held(account) { lane.ledger.last_reply } else { 0 };
        (!rotation.is_stopped(account)).then_some(Input {
            account,
            replies: Replies { taken, last },
            is_full: false,
        })
    }
}
