//! A call that is repeated until the engine takes it or refuses it for good. Meanwhile it keeps its own bytes, and waits in the library's
//! `WaitQueue`.

use std::task::{Context, Poll, ready};

use tokio::task::coop;
use tokio::time::Instant;
use wakeful::SendError;
use wakeful::internal::{Caller, Goal, Ticket};

use crate::callers;
use crate::lock::Lock;
use crate::state::State;

/// Why a call waits.
#[derive(Clone, Copy)]
pub(crate) struct Refusal {
    pub(crate) error: SendError,
    pub(crate) is_in_pool: bool,
}

pub(crate) struct Attempt<'a> {
    state: &'a Lock,
    goal: Goal<'a>,
    ticket: Option<Ticket>,
    /// The task that first asked the queue. The call keeps its order among those of that task, even if the future moves to another.
    caller: Option<Caller>,
    deadline: Option<(Instant, Ticket)>,
    pub(crate) refusal: Option<Refusal>,
}

impl<'a> Attempt<'a> {
    #[inline]
    pub(crate) fn new(state: &'a Lock, goal: Goal<'a>) -> Self {
        Self { state, goal, ticket: None, caller: None, deadline: None, refusal: None }
    }

    #[inline]
    pub(crate) fn poll<T>(
        &mut self,
        context: &mut Context<'_>,
        call: impl FnOnce(&mut State) -> Result<T, SendError>,
    ) -> Poll<Result<T, SendError>> {
        let budget = ready!(coop::poll_proceed(context));
        let state = &mut *self.state.lock();
        let is_alone = self.ticket.is_none() && state.host.waiting.is_clear(&state.engine);
        if !is_alone && self.is_held_back(state, context) {
            return Poll::Pending;
        }
        let result = call(state);
        if let Some(error) = result.as_ref().err().filter(|error| self.goal.outlasts(**error)) {
            self.note_refusal(state, context, *error);
            return Poll::Pending;
        }
        if let Some(ticket) = self.ticket.take() {
            self.refusal = None;
            state.end_wait(ticket, self.deadline.take(), result.is_ok());
        }
        let now = state.host.pace.charge(&budget, context);
        match self.goal {
            Goal::Call { is_request: false, .. } | Goal::Topic(..) => state.note_one_way_call(now),
            _ => state.host.bursts.note_call(|| now),
        }
        Poll::Ready(result)
    }

    #[inline(never)]
    fn is_held_back(&mut self, state: &mut State, context: &Context<'_>) -> bool {
        let caller = (*self.caller.get_or_insert_with(callers::present), context.waker());
        let error = state.host.waiting.holds_back(&mut state.engine, self.goal, &mut self.ticket, caller);
        self.follow(state, error);
        error.is_some()
    }

    #[inline(never)]
    fn note_refusal(&mut self, state: &mut State, context: &Context<'_>, error: SendError) {
        let caller = (*self.caller.get_or_insert_with(callers::present), context.waker());
        state.host.waiting.refuse(&mut state.engine, self.goal, &mut self.ticket, caller, error);
        self.follow(state, Some(error));
    }

    fn follow(&mut self, State { engine, host }: &mut State, error: Option<SendError>) {
        let is_in_pool = self.ticket.is_some_and(|ticket| host.waiting.is_in_pool(ticket));
        self.refusal = error.map(|error| Refusal { error, is_in_pool });
        host.wake_waiting(engine);
    }

    /// Has a call that waits woken at this time.
    pub(crate) fn wake_at(&mut self, at: Instant, context: &Context<'_>) {
        let Some(ticket) = self.ticket else { return };
        let deadlines = &mut self.state.lock().host.deadlines;
        self.deadline.replace((at, ticket)).inspect(|earlier| deadlines.remove(*earlier));
        deadlines.insert((at, ticket), context.waker());
    }
}

impl Drop for Attempt<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            let deadline = self.deadline;
            self.state.run_soon(move |state| state.end_wait(ticket, deadline, false));
        }
    }
}
