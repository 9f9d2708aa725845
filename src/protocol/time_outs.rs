//! The time-outs of this host's requests, to peers and on sessions. A request whose connection has input first waits for a look
//! at that input, as a verdict does.

use super::{deadlines, session};
use crate::clock::ClockTime;
use crate::requests::RequestId;
use crate::requests::outgoing::Requests;
use crate::requests::overdue::Backlog;
use crate::state::Core;
use crate::state::connection::Side;
use crate::state::events::{Source, Unanswered};
use crate::state::ids::ConnectionIx;
use crate::state::schedule::{DueReason, ITEMS_PER_STEP, Need};

/// A request that times out may have to be cut out of a full pack.
const TIME_OUTS_PER_STEP: usize = ITEMS_PER_STEP / 2;

/// Who was asked.
#[derive(Debug, Clone, Copy)]
pub(super) enum Asked {
    Peers,
    Sessions,
}

impl Asked {
    fn requests(self, core: &Core) -> &Requests {
        match self {
            Self::Peers => &core.requests,
            Self::Sessions => &core.sessions.requests,
        }
    }

    fn requests_mut(self, core: &mut Core) -> &mut Requests {
        match self {
            Self::Peers => &mut core.requests,
            Self::Sessions => &mut core.sessions.requests,
        }
    }

    pub(super) fn need(self, core: &Core) -> Need {
        let reason = if let Self::Peers = self { DueReason::TimeOut } else { DueReason::Session };
        Need::timer(reason, self.requests(core).earliest()).unless(core.events.holds_back(self.source()))
    }

    fn source(self) -> Source {
        if let Self::Peers = self { Source::TimeOuts } else { Source::SessionTimeOuts }
    }

    pub(super) fn need_of_looks(self, core: &Core) -> Need {
        let owners = &self.requests(core).overdue.owners;
        let need = Need::work(!owners.is_empty()).passing(!owners.is_empty(), owners.is_in_pass());
        need.unless(core.events.holds_back(self.source()))
    }

    /// Lets some requests time out, or wait for a look.
    pub(super) fn expire(self, core: &mut Core) {
        let now = core.watch.moment().now;
        for _ in 0..TIME_OUTS_PER_STEP {
            let Some((request, owner)) = self.requests(core).expired(now) else { return };
            match self.backlog(core, owner) {
                Some(_) => self.requests_mut(core).await_look(request, now),
                None => self.time_out(core, request),
            }
        }
    }

    /// Goes on with the next look of the pass.
    pub(super) fn look(self, core: &mut Core) {
        let Some(owner) = self.requests_mut(core).overdue.owners.next_of_pass() else { return };
        let (now, backlog) = (core.watch.moment().now, self.backlog(core, owner));
        let is_done = (0..TIME_OUTS_PER_STEP).any(|_| {
            let request = self.requests_mut(core).next_looked(owner, backlog, now);

            request.map(|request| self.time_out(core, request)).is_none()
        });
        self.requests_mut(core).overdue.put_back(owner, is_done);
    }

    fn time_out(self, core: &mut Core, request: RequestId) {
        match self {
            Self::Peers => deadlines::give_up(core, request, Unanswered::TimedOut),
            Self::Sessions => session::calls::give_up(core, request, Unanswered::TimedOut),
        };
    }

    /// Returns the input among which the replies of a connection come, unless there is none that the host may get now.
    fn backlog(self, core: &mut Core, owner: u32) -> Option<Backlog> {
        let Core { sessions, table, loopback, rotation, io, .. } = core;
        let (account, input, caught_up_at) = match self {
            Self::Sessions => {
                let link = sessions.links.at(owner)?;
                (
                    link.account,
                    rotation.input_of(link.account, || link.stream.has_input())?,
                    link.caught_up_at,
                )
            }
            Self::Peers => {
                let connection = table.get(ConnectionIx::of_number(owner))?;
                if let Side::Loopback = connection.side {
                    let (handled, waiting) = loopback.replies();
                    return (waiting > 0).then_some(Backlog {
                        handled,
                        waiting,
                        has_more: false,
                        chance: 0,
                        emptied: 0,
                        caught_up_at: ClockTime::START,
                    });
                }
                let lane = connection.partner.and_then(|partner| table.get(partner)).unwrap_or(connection);
                let has_input = || table.socket(lane.socket).is_some_and(|socket| io.peek(socket.id));
                (lane.account, rotation.input_of(lane.account, has_input)?, ClockTime::START)
            }
        };
        Some(Backlog {
            handled: core.rotation.counters(account)?.served,
            waiting: input.held.into(),
            has_more: input.is_readable,
            // A connection has no chance while its records wait for an event.
            chance: if core.awaits_event(account) { 0 } else { input.served },
            emptied: input.emptied,
            caught_up_at,
        })
    }
}
