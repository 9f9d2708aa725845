//! The host of a gateway. It forwards each order from its front to a back, and answers a request when the back has.
//! It pauses its front while it has too many unfinished orders. To leave, it drains its front first.

use std::collections::{BTreeMap, VecDeque};

use wakeful::{Outbox, Pressure, RequestId, SendError};

use super::Seen;
use super::answers::Owed;
use super::calls::{Call, PATIENCE, To};
use crate::names::front;

#[derive(Debug, Default)]
pub struct Gateway {
    /// The orders to forward: the size of each, and its request if it is one.
    pub waiting: VecDeque<(usize, Option<Owed>)>,
    /// The requests of the front, by the request that forwards each.
    forwarded: BTreeMap<RequestId, Owed>,
    pub is_paused: bool,
    /// Whether the host has drained its front, and has yet to drain its engine.
    pub is_leaving: bool,
}

impl Seen {
    /// Forwards the waiting orders, and pauses or resumes the front.
    pub fn forward(&mut self, outbox: &mut Outbox<'_>) {
        while let Some((bytes, owed)) = self.gateway.waiting.front() {
            let call = Call { to: To::Channel, bytes: *bytes, patience: owed.as_ref().map(|_| PATIENCE) };
            if self.refused.contains_key(&call.to) {
                break;
            }
            let request = match self.call(outbox, call) {
                Ok((_, request)) => request,
                Err(SendError::ShuttingDown) if self.gateway.is_leaving => {
                    return self.fail("a gateway that leaves cannot forward an accepted order".into());
                }
                Err(_) => break,
            };
            let owed = self.gateway.waiting.pop_front().and_then(|(_, owed)| owed);
            self.gateway.forwarded.extend(request.zip(owed));
        }
        let Gateway { waiting, forwarded, is_paused, .. } = &mut self.gateway;
        let most = if *is_paused { self.style.orders_max / 2 } else { self.style.orders_max };
        if (waiting.len() + forwarded.len() >= most) != *is_paused {
            *is_paused = !*is_paused;
            let pressure = if *is_paused { Pressure::Paused } else { Pressure::Running };
            let _ = outbox.set_registration_pressure(&front(), pressure);
        }
    }

    /// Passes the end of a forwarded request on to the front.
    pub(super) fn pass_back(&mut self, request: RequestId, is_replied: bool) {
        let Some(mut owed) = self.gateway.forwarded.remove(&request) else { return };
        owed.reply.take_if(|_| !is_replied);
        self.owed.push(owed);
    }
}
