//! A host that only queues some of its messages. It defers their confirmations, and settles them later in any order.

use std::simulated;

use wakeful::{Confirmation, ConnectionId, Outbox};

use super::Seen;
use crate::ledger::{self, Fate};
use crate::run::draws::{below, one_in};

/// A message that is not confirmed yet.
#[derive(Debug)]
pub struct Deferred {
    confirmation: Confirmation,
    pub connection: ConnectionId,
    from: usize,
    number: u64,
    /// When to settle it, on the node's own clock.
    pub at: u64,
}

impl Seen {
    /// Defers half of the messages, if that is the host's style.
    pub(super) fn defer(
        &mut self,
        connection: ConnectionId,
        from: usize,
        number: u64,
        outbox: &mut Outbox<'_>,
    ) {
        if self.style.defers_for == 0 || one_in(2) {
            return;
        }
        let Some(confirmation) = outbox.defer_confirmation(connection) else { return };
        ledger::with(|ledger| ledger.set_fate(from, number, Fate::Deferred));
        let at = simulated::now() + below(self.style.defers_for);
        self.deferred.push(Deferred { confirmation, connection, from, number, at });
    }

    /// Confirms the messages that are due at `now`.
    pub(super) fn confirm_due(&mut self, now: u64, outbox: &mut Outbox<'_>) {
        for Deferred { confirmation, from, number, .. } in self.deferred.extract_if(.., |it| it.at <= now) {
            let fate = if self.style.discards && one_in(8) {
                outbox.confirm_discarded(confirmation);
                Fate::Discarded
            } else {
                outbox.confirm(confirmation);
                Fate::Handled
            };
            ledger::with(|ledger| ledger.set_fate(from, number, fate));
        }
    }
}
