//! A host that answers events with calls that cause more events.

use wakeful::Outbox;

use super::Seen;
use super::calls::{Call, PATIENCE, To};
use crate::run::draws::one_in;

/// The most calls with which a host refills a queue.
const REFILL_MAX: usize = 8;

impl Seen {
    /// Returns whether the host answers this event, and counts that.
    fn echoes(&mut self) -> bool {
        let echoes = self.style.echoes > 0 && self.role.speaks() && self.may_echo && !self.has_stopped;
        self.style.echoes -= u64::from(echoes);
        echoes
    }

    /// Repeats a call after its `Writable`, until it is refused again.
    pub(super) fn refill(&mut self, refused: Option<Call>, outbox: &mut Outbox<'_>) {
        if let Some(call) = refused.filter(|_| self.echoes()) {
            // The receipt of a message does not say whether its key belongs to the host's own node.
            let patience = call.patience.or(matches!(call.to, To::Key(_)).then_some(PATIENCE));
            let call = Call { bytes: call.bytes.min(2 * self.style.bytes), patience, ..call };
            let _ = (0..REFILL_MAX).try_for_each(|_| self.call(outbox, call).map(drop));
        }
    }

    /// Answers the end of a request with a new one, or cancels all others.
    pub(super) fn ask_again(&mut self, outbox: &mut Outbox<'_>) {
        if !self.echoes() {
            return;
        }
        let style = self.style;
        if style.cancels && one_in(8) {
            return self.cancel(outbox, 1);
        }
        let patience = Some(if style.short_patience > 0 { style.short_patience } else { PATIENCE });
        let _ =
            self.call(outbox, Call { to: self.draw_target(self.number, true), bytes: style.bytes, patience });
    }
}
