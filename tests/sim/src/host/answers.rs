//! The answers of a host: from within the handler, or later with a claimed token.

use std::simulated;

use wakeful::{ConnectionId, DeclineReason, Outbox, Peer, ReplyToken, RequestStatus, SendError, Unclaimed};

use super::Seen;
use crate::fuzz::FUZZER;
use crate::ledger;
use crate::names::{number_in, number_of};
use crate::node::has_credit;

/// A claimed request.
#[derive(Debug)]
pub struct Owed {
    token: ReplyToken,
    from: usize,
    pub connection: ConnectionId,
    /// The reply. `None` declines the request.
    pub reply: Option<Vec<u8>>,
    /// When to answer, on the node's own clock.
    pub at: u64,
    /// Whether the answer has met `WouldBlock`, and waits for `Writable`.
    pub is_refused: bool,
}

impl Seen {
    /// Answers a request now, or claims it.
    pub(super) fn answer(
        &mut self,
        peer: &Peer,
        payload: &[u8],
        token: Unclaimed<'_>,
        outbox: &mut Outbox<'_>,
    ) {
        let from = number_of(peer.rid());
        self.check_status(from, payload, token.status());
        if self.connections.get(&peer.connection()).is_some_and(|it| it.is_gone)
            && !token.status().is_expired()
        {
            self.fail(format!("{peer} is gone, but its request does not show as expired"));
        }
        if self.style.answers_after > 0 {
            let owed = self.claim(peer, payload, token);
            return self.owed.push(owed);
        }
        self.called_at = zmq::world::with(|world| world.now());
        let Err(refused) = outbox.reply(token, &[&self.reply_to(payload)]) else { return };
        let (error, owed) = (refused.error, self.claim(peer, payload, refused.token));
        if error == SendError::WouldBlock && has_credit(self.number, from) {
            self.fail(format!("a reply from within the handler to {peer} met WouldBlock"));
        }
        self.keep(owed, error, outbox);
    }

    /// Claims a request, to answer it after the host's usual time.
    pub(super) fn claim(&self, peer: &Peer, payload: &[u8], token: Unclaimed<'_>) -> Owed {
        Owed {
            token: token.claim(),
            from: number_of(peer.rid()),
            connection: peer.connection(),
            reply: Some(self.reply_to(payload)),
            at: simulated::now() + self.style.answers_after,
            is_refused: false,
        }
    }

    fn reply_to(&self, payload: &[u8]) -> Vec<u8> {
        let mut reply = vec![0; payload.len().max(self.style.reply_bytes)];
        reply[..payload.len()].copy_from_slice(payload);
        reply
    }

    /// Returns when the next answer is due, on the node's own clock.
    pub fn next_answer(&self) -> Option<u64> {
        self.owed.iter().filter(|owed| !owed.is_refused).map(|owed| owed.at).min()
    }

    /// Sends the answers that are due at `now`, and do not wait for room.
    pub fn answer_due(&mut self, now: u64, outbox: &mut Outbox<'_>) {
        let due: Vec<_> = self.owed.extract_if(.., |owed| owed.at <= now && !owed.is_refused).collect();
        for owed in due {
            let _ = self.pay(owed, outbox);
        }
    }

    /// Sends the answer to a claimed request.
    pub(super) fn pay(&mut self, owed: Owed, outbox: &mut Outbox<'_>) -> Result<(), SendError> {
        if let Some((status, reply)) = outbox.request_status(&owed.token).zip(owed.reply.as_ref()) {
            self.check_status(owed.from, reply, status);
        }
        self.called_at = zmq::world::with(|world| world.now());
        let answered = match &owed.reply {
            Some(reply) => outbox.reply(owed.token, &[reply]),
            None => outbox.decline(owed.token, DeclineReason::Rejected),
        };
        let Err(refused) = answered else { return Ok(()) };
        self.keep(Owed { token: refused.token, ..owed }, refused.error, outbox);
        Err(refused.error)
    }

    /// Keeps a refused answer until there is room, or gives it up.
    fn keep(&mut self, owed: Owed, error: SendError, outbox: &mut Outbox<'_>) {
        if error == SendError::WouldBlock {
            self.owed.push(Owed { at: simulated::now(), is_refused: true, ..owed });
        } else {
            outbox.forget(owed.token);
        }
    }

    /// Checks that a request shows as cancelled only if its caller has cancelled it.
    fn check_status(&mut self, from: usize, payload: &[u8], status: RequestStatus) {
        let Some(number) = number_in(payload).filter(|_| from != FUZZER) else { return };
        match (ledger::with(|ledger| ledger.cancelled(from, number)), status.is_cancelled) {
            (None, true) => {
                self.fail(format!("request {number} of node {from} shows as cancelled, but is not"))
            }
            (Some((source, at)), false) => self.uninformed.push((number, source, at)),
            _ => {}
        }
    }
}
