//! Carries a panic of the host's handler to the end of its turn.
//!
//! A panic that unwound through the turn would drop the rest of the batch that was being delivered. So each call of the
//! handler catches it. The turn then goes on as if its time for handlers were over, which keeps all other records and
//! events for the next turn. At the end of the turn, the panic resumes.
//!
//! A message whose handler has panicked is not confirmed as handled. Suppose that it is number 50. A credit grant,
//! which also carries confirmations, tells its sender at once that 49 were handled, because the process may be about to
//! end. If the host turns again, the sender learns that number 50 was discarded, and the confirmations go on from
//! there.
//!
//! A stream is cancelled if the handler panics on one of its pieces.
//!
//! What the handler did before its panic stays in effect. If it closed the connection, that has confirmed the message.
//! If it deferred the confirmation, the host must still settle it.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Mutex, PoisonError};

use crate::flow::Control;
use crate::host::Outbox;
use crate::protocol::lifecycle;
use crate::protocol::transfer::confirmation;
use crate::state::Core;
use crate::state::outcome::WaitEnd;
use crate::task::{Task, Tasks};
use crate::wire::HostState;

/// Calls the handler, and keeps its panic for [`resume`].
#[inline(always)]
pub(super) fn catch(outbox: &mut Outbox<'_>, handler: impl FnOnce(&mut Outbox<'_>)) {
    if let Err(payload) = catch_unwind(AssertUnwindSafe(|| handler(outbox))) {
        keep(&mut outbox.core, payload);
    }
}

/// Stores a panic, and stops all further calls of the handler in this turn.
#[cold]
#[inline(never)]
fn keep(core: &mut Core, payload: Box<dyn Any + Send>) {
    core.handler.panic = Some(Mutex::new(payload));
    match core.receiving.published.and_then(|(index, _)| core.table.get(index)) {
        Some(connection) => core.end_wait_in(connection.topology, WaitEnd::Panic),
        None => core.end_wait(WaitEnd::Panic),
    }
    core.rotation.interrupt();
    // The fast path in `batch.rs` does not ask the rotation between messages. Only a pending task stops it.
    core.schedule.pending_set.announce(Tasks::of(&[Task::Events]));
    withhold_confirmation(core);
}

/// If the handler has panicked on a one-way message, leaves that message unconfirmed and confirms those before it.
fn withhold_confirmation(core: &mut Core) {
    let Some(connection) = core.handler.message_from.and_then(|index| core.table.get(index)) else { return };
    let id = connection.id;
    let has_credit = connection.has_credit();
    core.end_wait_in(connection.topology, WaitEnd::Panic);
    core.handler.failed_message = confirmation::defer(core, id);
    if has_credit && core.handler.failed_message.is_some() {
        lifecycle::send_control(core, id.index(), Control::Grant);
    }
}

/// Resumes the panic that [`catch`] has kept, if any.
#[cold]
pub(super) fn resume(core: &mut Core) {
    if let Some(payload) = core.handler.panic.take() {
        // The host gets no turn report, so only the poller's file descriptor can tell it that another turn is due.
        core.io.shared.poller.wake();
        resume_unwind(payload.into_inner().unwrap_or_else(PoisonError::into_inner));
    }
}

/// Tells the sender that the message whose handler panicked in the last turn is discarded. If the engine has stopped,
/// the message stays unconfirmed.
#[cold]
pub(super) fn discard_failed_message(core: &mut Core) {
    let Some(message) = core.handler.failed_message.take() else { return };
    if core.host.state == HostState::Stopped {
        return;
    }
    let is_handled = false;
    confirmation::settle(core, &message, is_handled);
    // Send a grant now. It carries only the number of discards, so if it also covered later messages, the sender could
    // not tell which one was discarded.
    if core.table.find(message.connection).is_some_and(|it| it.stands() && it.has_credit()) {
        lifecycle::send_control(core, message.connection.index(), Control::Grant);
    }
}
