//! Sends answers, and keeps those that meet a full queue. Each has the token of an open request, so the engine's limit
//! on those bounds them.

use std::collections::{BTreeMap, VecDeque};

use wakeful::{ConnectionId, DeclineReason, Outbox, ReplyError, ReplyToken, SendError};

use crate::parts::OwnedParts;

type Kept = (ReplyToken, Result<OwnedParts, DeclineReason>);

#[derive(Default)]
pub(crate) struct Answers(BTreeMap<ConnectionId, VecDeque<Kept>>);

impl Answers {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sends an answer now or later. If the engine refuses a reply for good, the request is declined.
    pub(crate) fn send(
        &mut self,
        outbox: &mut Outbox<'_>,
        caller: ConnectionId,
        token: ReplyToken,
        answer: Result<&[&[u8]], DeclineReason>,
    ) -> Result<(), SendError> {
        let Err(ReplyError { error, token }) = offer(outbox, token, answer) else { return Ok(()) };
        if error == SendError::WouldBlock {
            let copy = answer.map(|parts| OwnedParts::copy(&[], parts.iter().copied()));
            self.0.entry(caller).or_default().push_back((token, copy));
            return Ok(());
        }
        if answer.is_ok() {
            let _ = self.send(outbox, caller, token, Err(DeclineReason::InternalFailure));
        } else {
            outbox.forget(token);
        }
        Err(error)
    }

    /// Sends the kept answers to a caller until its queue is full again. Those to a lost caller end here.
    pub(crate) fn resume(&mut self, outbox: &mut Outbox<'_>, caller: ConnectionId) {
        let Some(mut kept) = self.0.remove(&caller) else { return };
        while let Some((token, answer)) = kept.pop_front() {
            let offered = match &answer {
                Ok(parts) => offer(outbox, token, Ok(&parts.slices())),
                Err(reason) => offer(outbox, token, Err(*reason)),
            };
            match offered {
                Ok(()) => {}
                Err(ReplyError { error: SendError::WouldBlock, token }) => {
                    kept.push_front((token, answer));
                    self.0.insert(caller, kept);
                    return;
                }
                Err(ReplyError { token, .. }) => drop(outbox.forget(token)),
            }
        }
    }
}

fn offer(
    outbox: &mut Outbox<'_>,
    token: ReplyToken,
    answer: Result<&[&[u8]], DeclineReason>,
) -> Result<(), ReplyError> {
    match answer {
        Ok(parts) => outbox.reply(token, parts),
        Err(reason) => outbox.decline(token, reason),
    }
}
