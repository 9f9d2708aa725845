//! The answers of a host: from within the handler, or later with a claimed token.

use std::simulated;

use wakeful::{ConnectionId, DeclineReason, Outbox, Peer, ReplyToken, RequestStatus, SendError, Unclaimed};

use super::Seen;
use crate::ledger;
use crate::names::number_of;
use crate::node::has_credit;
use crate::payload::{self, NUMBER_BYTES};

/// A claimed request.
#[derive(Debug)]
pub struct Owed {
    token: ReplyToken,
    from: usize,
    pub connection: ConnectionId,
    /// The number of the request. That of a fuzzer has none.
    number: Option<u64>,
    /// The size of the reply. `None` declines the request.
    pub reply: Option<usize>,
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
        number: Option<u64>,
        token: Unclaimed<'_>,
        outbox: &mut Outbox<'_>,
    ) {
        let from = number_of(peer.rid());
        self.check_status(from, number, token.status());
        if self.connections.get(&peer.connection()).is_some_and(|it| it.is_gone)
            && !token.status().is_expired()
        {
            self.fail(format!("{peer} is gone, but its request does not show as expired"));
        }
        if token.status().is_expired() {
            self.fail(format!("a request of {peer} has reached the handler although it has expired"));
        }
        if self.style.answers_after > 0 {
            let owed = self.claim(peer, number, token);
            return self.owed.push(owed);
        }
        self.called_at = zmq::world::with(|world| world.now());
        let (of, bytes) = (number.unwrap_or_default(), self.draw_reply());
        let Err(refused) = outbox.reply(token, &payload::parts(of, &payload::make(of, bytes))) else {
            return;
        };
        let (error, owed) = (refused.error, self.claim(peer, number, refused.token));
        if error == SendError::WouldBlock && has_credit(self.number, from) {
            self.fail(format!("a reply from within the handler to {peer} met WouldBlock"));
        }
        self.keep(owed, error, outbox);
    }

    /// Claims a request, to answer it after the host's usual time.
    pub(super) fn claim(&mut self, peer: &Peer, number: Option<u64>, token: Unclaimed<'_>) -> Owed {
        Owed {
            token: token.claim(),
            from: number_of(peer.rid()),
            connection: peer.connection(),
            number,
            reply: Some(self.draw_reply()),
            at: simulated::now() + self.style.answers_after,
            is_refused: false,
        }
    }

    fn draw_reply(&mut self) -> usize {
        let bytes = self.style.draw_size(self.style.bytes.max(self.style.reply_bytes)).max(NUMBER_BYTES);
        self.largest = self.largest.max(bytes);
        bytes
    }

    /// Returns when the next answer or confirmation is due, on the node's own clock.
    pub fn next_answer(&self) -> Option<u64> {
        let answers = self.owed.iter().filter(|owed| !owed.is_refused).map(|owed| owed.at);
        answers.chain(self.deferred.iter().map(|deferred| deferred.at)).min()
    }

    /// Sends the confirmations that are due at `now`, and the answers that do not wait for room.
    pub fn answer_due(&mut self, now: u64, outbox: &mut Outbox<'_>) {
        self.confirm_due(now, outbox);
        let mut due: Vec<_> = self.owed.extract_if(.., |owed| owed.at <= now && !owed.is_refused).collect();
        // A refused answer is listed last. If the queue takes one in each turn, newer ones must not pass it for ever.
        due.sort_by_key(|owed| owed.number);
        for owed in due {
            let _ = self.pay(owed, outbox);
        }
    }

    /// Sends the answer to a claimed request.
    pub(super) fn pay(&mut self, owed: Owed, outbox: &mut Outbox<'_>) -> Result<(), SendError> {
        if let Some(status) = outbox.request_status(&owed.token) {
            self.check_status(owed.from, owed.number, status);
        }
        self.called_at = zmq::world::with(|world| world.now());
        let of = owed.number.unwrap_or_default();
        let answered = match owed.reply {
            Some(bytes) => outbox.reply(owed.token, &payload::parts(of, &payload::make(of, bytes))),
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
    fn check_status(&mut self, from: usize, number: Option<u64>, status: RequestStatus) {
        let Some(number) = number else { return };
        match (ledger::with(|ledger| ledger.cancelled(from, number)), status.is_cancelled) {
            (None, true) => {
                self.fail(format!("request {number} of node {from} shows as cancelled, but is not"))
            }
            (Some((source, at)), false) => self.uninformed.push((number, source, at)),
            _ => {}
        }
    }
}
