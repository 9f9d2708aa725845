//! Answers to requests, and those that wait for room in the queue to their caller.

use std::collections::{BTreeMap, VecDeque};

use wakeful::{ConnectionId, DeclineReason, Event, Outbox, ReplyError, ReplyToken, SendError};

/// The parts of a reply, or why there is none.
pub type Answer<'a> = Result<&'a [&'a [u8]], DeclineReason>;
type Kept = Result<Vec<Vec<u8>>, DeclineReason>;

/// The engine holds a caller's further requests back while its queue is full, which bounds what waits here.
#[derive(Default)]
pub struct Answers {
    waiting: BTreeMap<ConnectionId, Backlog>,
    /// The replies that no caller got, and those among them that were larger than it accepts.
    pub dropped: u64,
    pub too_large: u64,
}

#[derive(Default)]
struct Backlog {
    answers: VecDeque<(ReplyToken, Kept)>,
    bytes: usize,
}

fn bytes_of(kept: &Kept) -> usize {
    kept.iter().flatten().map(Vec::len).sum()
}

impl Answers {
    /// Sends an answer after all earlier ones to the same caller. Only one that has to wait is copied.
    pub fn give(
        &mut self,
        caller: ConnectionId,
        token: ReplyToken,
        answer: Answer<'_>,
        outbox: &mut Outbox<'_>,
    ) {
        let unsent =
            if self.waiting.contains_key(&caller) { Some(token) } else { self.send(token, answer, outbox) };
        if let Some(token) = unsent {
            let kept = answer.map(|parts| parts.iter().map(|part| part.to_vec()).collect());
            let backlog = self.waiting.entry(caller).or_default();
            backlog.bytes += bytes_of(&kept);
            backlog.answers.push_back((token, kept));
        }
    }

    pub fn len(&self) -> usize {
        self.waiting.values().map(|backlog| backlog.answers.len()).sum()
    }

    pub fn bytes_for(&self, caller: ConnectionId) -> usize {
        self.waiting.get(&caller).map_or(0, |backlog| backlog.bytes)
    }

    pub fn look_at(&mut self, event: &Event<'_>, outbox: &mut Outbox<'_>) {
        let (Event::Writable { peer: Some(peer), .. } | Event::Lost { peer, .. }) = event else { return };
        let mut waiting = self.waiting.remove(&peer.connection()).unwrap_or_default();
        while let Some((token, kept)) = waiting.answers.pop_front() {
            let parts: Vec<&[u8]> = kept.iter().flatten().map(Vec::as_slice).collect();
            if let Some(token) =
                self.send(token, kept.as_ref().map(|_| &parts[..]).map_err(|why| *why), outbox)
            {
                waiting.answers.push_front((token, kept));
                self.waiting.insert(peer.connection(), waiting);
                return;
            }
            waiting.bytes -= bytes_of(&kept);
        }
    }

    /// Returns the token if the queue to the caller is full.
    fn send(&mut self, token: ReplyToken, answer: Answer<'_>, outbox: &mut Outbox<'_>) -> Option<ReplyToken> {
        let sent = match answer {
            Ok(parts) => outbox.reply(token, parts),
            Err(reason) => outbox.decline(token, reason),
        };
        let ReplyError { error, token } = sent.err()?;
        match error {
            SendError::WouldBlock => return Some(token),
            SendError::TooLarge { .. } | SendError::TooManyParts { .. } | SendError::OutOfMemory => {
                self.too_large += 1;
                if let Err(refused) = outbox.decline(token, DeclineReason::InternalFailure) {
                    outbox.forget(refused.token);
                }
            }
            // The caller is gone.
            _ => {}
        }
        self.dropped += u64::from(answer.is_ok());
        None
    }
}
