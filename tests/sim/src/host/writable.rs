//! Checks that `Writable` follows each `WouldBlock`. The host repeats a refused call for which no such event has
//! come. If the call then finds an empty queue, or fails for another reason, the event is missing.

use std::simulated;

use wakeful::{ConnectionId, Engine, NoRoute, Peer, SendError};

use super::Seen;
use super::calls::{Call, To};
use crate::names::number_of;
use crate::node::SECOND;

/// The time from a refusal to the next try.
const RETRY_AFTER: u64 = SECOND;

impl Seen {
    /// Ends the waits that an event is for. It names a peer, or else the channel. Returns one of their calls.
    pub(super) fn writable(&mut self, peer: Option<&Peer>) -> Option<Call> {
        if let Some(peer) = peer {
            self.release_answers(peer.connection());
        }
        let ended = self.refused.extract_if(.., |to, _| match (*to, peer) {
            // The host does not know the owner of a key.
            (To::Key(_), _) | (To::Channel, None) => true,
            (To::Node(node), Some(peer)) => node == number_of(peer.rid()),
            (To::Peer(connection), Some(peer)) => connection == peer.connection(),
            _ => false,
        });
        ended.last().map(|(_, (_, call))| call)
    }

    /// Lets the refused answers on a connection be tried again.
    pub(super) fn release_answers(&mut self, connection: ConnectionId) {
        let theirs = self.owed.iter_mut().filter(|owed| owed.connection == connection);
        theirs.for_each(|owed| owed.is_refused = false);
    }

    /// Repeats one refused call or answer. Call this right after a turn that has left no work.
    pub fn check_writable(&mut self, engine: &mut Engine) {
        let is_due = |at: u64| at + RETRY_AFTER <= simulated::now();
        let call = self.refused.values().find(|(at, _)| is_due(*at)).map(|(_, call)| *call);
        let answer = self.owed.iter().position(|owed| owed.is_refused && is_due(owed.at));
        if call.is_none() && answer.is_none() || self.has_stopped {
            return;
        }
        let (snapshot, outbox) = (engine.snapshot(), &mut engine.outbox());
        let (what, tried) = if let Some(call) = call {
            self.refused.remove(&call.to);
            (format!("{call:?}"), self.call(outbox, call).map(|(connection, _)| connection))
        } else {
            let owed = self.owed.remove(answer.expect("a call or an answer is due"));
            let connection = owed.connection;
            let others = self.owed.iter_mut().filter(|it| it.is_refused && it.connection == connection);
            others.for_each(|it| it.at = simulated::now());
            ("an answer".to_owned(), self.pay(owed, outbox).map(|()| connection))
        };
        let is_missing = match tried {
            Ok(connection) => {
                let status = snapshot.connections.iter().find(|it| it.peer.connection() == connection);
                status.is_some_and(|status| status.flow.queued == 0)
            }
            // A call can be the first to notice the end of a transport.
            Err(SendError::WouldBlock | SendError::RouteNotConnected(NoRoute::Lost)) => false,
            Err(_) => true,
        };
        if is_missing {
            self.fail(format!("{what} met WouldBlock and now gives {tried:?}, but no Writable has come"));
        }
    }
}
