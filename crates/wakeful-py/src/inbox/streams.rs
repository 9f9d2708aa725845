//! The pieces that wait for their readers, and the producers that wait for their callers.

use std::collections::HashMap;

use wakeful as w;
use wakeful::internal::Unread;

use super::Outcome;
use crate::content::Copied;

/// What a reader or a producer waits for.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Wish {
    /// A piece of this request, or its end.
    Piece(w::RequestId),
    /// News of the caller of this request: it has room, or has given up. The number tells this wait from a later one.
    Caller(w::ReplyId, u64),
}

struct Reader {
    unread: Unread<Copied>,
    end: Option<Outcome>,
}

pub(crate) enum Next {
    Piece(Copied),
    End(Outcome),
}

#[derive(Default)]
pub(crate) struct Streams {
    readers: HashMap<w::RequestId, Reader>,
    /// The requests about whose callers nothing has been heard since a thread or task began to wait.
    awaited: HashMap<w::ReplyId, u64>,
    waits: u64,
    /// The wishes whose waiters must be woken.
    pub(crate) met: Vec<Wish>,
}

impl Streams {
    pub(crate) fn is_met(&self, wish: Wish) -> bool {
        match wish {
            Wish::Piece(request) => {
                self.readers.get(&request).is_none_or(|it| !it.unread.is_empty() || it.end.is_some())
            }
            Wish::Caller(reply, wait) => self.awaited.get(&reply) != Some(&wait),
        }
    }

    pub(crate) fn open(&mut self, request: w::RequestId) {
        self.readers.insert(request, Reader { unread: Unread::new(request), end: None });
    }

    pub(super) fn push(&mut self, request: w::RequestId, parts: w::Parts<'_>, outbox: &mut w::Outbox<'_>) {
        if let Some(Reader { unread, .. }) = self.readers.get_mut(&request) {
            self.met.extend(unread.is_empty().then_some(Wish::Piece(request)));
            unread.push(outbox, Copied::of(parts), parts);
        }
    }

    pub(super) fn end(&mut self, request: w::RequestId, outcome: Outcome) {
        if let Some(reader) = self.readers.get_mut(&request) {
            reader.end = Some(outcome);
            self.met.push(Wish::Piece(request));
        }
    }

    /// Takes what has come next. The outer `None` means that the stream is closed, and the inner that nothing waits.
    #[expect(clippy::option_option, reason = "its one caller tells the two apart")]
    pub(crate) fn take(&mut self, engine: &mut w::Engine, request: w::RequestId) -> Option<Option<Next>> {
        let reader = self.readers.get_mut(&request)?;
        let next = reader.unread.pop(engine).map(Next::Piece).or_else(|| reader.end.take().map(Next::End));
        if let Some(Next::End(_)) = next {
            self.close(request);
        }
        Some(next)
    }

    pub(crate) fn close(&mut self, request: w::RequestId) {
        self.met.extend(self.readers.remove(&request).map(|_| Wish::Piece(request)));
    }

    pub(crate) fn await_caller(&mut self, reply: w::ReplyId) -> Wish {
        self.waits += 1;
        Wish::Caller(reply, *self.awaited.entry(reply).or_insert(self.waits))
    }

    /// Wakes those who wait for the caller of a request. Call this at the answer, too.
    #[inline]
    pub(crate) fn note_caller(&mut self, reply: w::ReplyId) {
        if !self.awaited.is_empty()
            && let Some(wait) = self.awaited.remove(&reply)
        {
            self.met.push(Wish::Caller(reply, wait));
        }
    }

    pub(super) fn note_stop(&mut self) {
        self.met.extend(self.awaited.drain().map(|(reply, wait)| Wish::Caller(reply, wait)));
    }
}
