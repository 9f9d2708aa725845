//! Carries a panic of the host's handler to the end of its turn.
//!
//! A panic that unwound through the turn would drop the rest of the batch that was being delivered. So each call of the handler
//! catches it. The turn then goes on as if its time for handlers were over, which keeps all other records and events for the
//! next turn. At its end, the panic resumes.
//!
//! A message whose handler has panicked is not confirmed as handled. Suppose that it is number 50. Its sender learns at once
//! that 49 were handled, because the process may be about to end. If the host turns again, the sender learns that number 50 was
//! discarded, and the confirmations go on from there. But what the handler did before its panic stands: a close has confirmed
//! the message, and a deferred confirmation is still the host's to settle.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Mutex, PoisonError};

use crate::flow::Control;
use crate::host::Outbox;
use crate::protocol::lifecycle;
use crate::protocol::transfer::confirmation;
use crate::state::Core;
use crate::task::{Task, Tasks};
use crate::wire::HostState;

/// Calls the handler, and keeps its panic for [`resume`].
#[inline(always)]
pub(super) fn catch(outbox: &mut Outbox<'_>, handler: impl FnOnce(&mut Outbox<'_>)) {
    if let Err(payload) = catch_unwind(AssertUnwindSafe(|| handler(outbox))) {
        keep(outbox.core, payload);
    }
}

#[cold]
#[inline(never)]
fn keep(core: &mut Core, payload: Box<dyn Any + Send>) {
    core.handler.panic = Some(Mutex::new(payload));
    core.note_cut();
    core.rotation.interrupt();
    // The loop over a batch of messages watches only the pending tasks.
    core.schedule.pending_set.announce(Tasks::of(&[Task::Events]));
    let Some(connection) = core.handler.message_from.and_then(|index| core.table.get(index)) else { return };
    let id = connection.id;
    let has_credit = connection.has_credit();
    core.note_loss(connection.topology);
    core.handler.failed_message = confirmation::defer(core, id);
    if has_credit && core.handler.failed_message.is_some() {
        lifecycle::send_control(core, id.index(), Control::Grant);
    }
}

/// Lets a caught panic go on to the host.
#[cold]
pub(super) fn resume(core: &mut Core) {
    if let Some(payload) = core.handler.panic.take() {
        // The host gets no report, so only the descriptor can tell it that a turn is due.
        core.io.shared.poller.wake();
        resume_unwind(payload.into_inner().unwrap_or_else(PoisonError::into_inner));
    }
}

/// Tells the sender that the message whose handler has panicked is discarded. After a stop, the message stays unconfirmed.
#[cold]
pub(super) fn discard_failed_message(core: &mut Core) {
    let is_running = core.host.state != HostState::Stopped;
    let Some(message) = core.handler.failed_message.take().filter(|_| is_running) else { return };
    confirmation::settle(core, &message, false);
    // A grant only counts the discards. With later messages in the same grant, the sender could not tell which one it was.
    if core.table.find(message.connection).is_some_and(|it| it.stands() && it.has_credit()) {
        lifecycle::send_control(core, message.connection.index(), Control::Grant);
    }
}
