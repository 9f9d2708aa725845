//! A call that is repeated until the engine takes it or refuses it for good. Meanwhile it waits in a line (`lines.rs`), or, if it is a
//! request to a pool, for a place (`pools.rs`).

use std::task::{Context, Poll, Waker, ready};

use tokio::task::coop;
use wakeful::SendError;
use wakeful::internal::Ticket as PoolTicket;

use crate::lines::{Ticket, Wait};
use crate::lock::Lock;
use crate::state::{Dispatcher, State};

#[derive(Clone, Copy)]
pub(crate) enum Position {
    Line(Ticket),
    Pool(PoolTicket),
}

impl Position {
    fn leave(self, Dispatcher { lines, pools, wakeups, .. }: &mut Dispatcher) {
        match self {
            Self::Line(ticket) => lines.leave(ticket, wakeups),
            Self::Pool(ticket) => pools.leave(ticket, wakeups),
        }
    }
}

pub(crate) struct Attempt<'a> {
    state: &'a Lock,
    wait: Wait<'a>,
    /// Where it waits, and why.
    pub(crate) waiting: Option<(Position, SendError)>,
}

impl<'a> Attempt<'a> {
    pub(crate) fn new(state: &'a Lock, wait: Wait<'a>) -> Self {
        Self { state, wait, waiting: None }
    }

    pub(crate) fn poll<T>(
        &mut self,
        context: &mut Context<'_>,
        call: impl FnOnce(&mut State) -> Result<T, SendError>,
    ) -> Poll<Result<T, SendError>> {
        let budget = ready!(coop::poll_proceed(context));
        let state = &mut *self.state.lock();
        let is_alone =
            self.waiting.is_none() && state.host.lines.is_empty() && state.host.pools.queue.is_empty();
        let position = (!is_alone).then(|| self.position(state, context.waker()));
        let held_by = position.and_then(|position| match position {
            Position::Line(ticket) => state.host.lines.ahead_of(ticket),
            Position::Pool(ticket) => state.host.pools.queue.holds_back(ticket),
        });
        match held_by.map_or_else(|| call(state), Err) {
            Err(error) if held_by.is_some() || self.wait.outlasts(error) => {
                let position = position.unwrap_or_else(|| self.position(state, context.waker()));
                let Dispatcher { lines, pools, wakeups, .. } = &mut state.host;
                match position {
                    Position::Line(ticket) => lines.wait(ticket, context.waker(), error),
                    Position::Pool(ticket) => {
                        if held_by.is_none() {
                            pools.queue.block(ticket, error);
                        }
                        pools.wake_next(wakeups);
                        state.host.resume_after_change(&mut state.engine);
                    }
                }
                self.waiting = Some((position, error));
                Poll::Pending
            }
            result => {
                self.waiting = None;
                if let Some(position) = position {
                    position.leave(&mut state.host);
                }
                let now = state.host.pace.charge(&budget, context);
                match self.wait {
                    Wait::Call { is_request: false, .. } | Wait::Publish { .. } => {
                        state.note_one_way_call(now);
                    }
                    _ => state.host.bursts.note_call(|| now),
                }
                Poll::Ready(result)
            }
        }
    }

    /// Returns its position among the waiting calls: the one that it has, or else the last.
    fn position(&self, State { engine, host }: &mut State, waker: &Waker) -> Position {
        let ticket = match self.waiting {
            Some((line @ Position::Line(_), _)) => return line,
            Some((Position::Pool(ticket), _)) => Some(ticket),
            None => None,
        };
        if let Wait::Call { to, is_request: true, .. } = self.wait {
            if let Some(ticket) = host.pools.join(engine, to, ticket, waker) {
                return Position::Pool(ticket);
            }
            // If its pool was unregistered, it has just left the queue.
            host.pools.wake_next(&mut host.wakeups);
        }
        Position::Line(host.lines.ticket(self.wait))
    }
}

impl Drop for Attempt<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some((position, _)) = self.waiting {
            self.state.run_soon(move |State { host, .. }| position.leave(host));
        }
    }
}
