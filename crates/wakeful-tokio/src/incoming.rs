//! The streams: the ends of the queues from which tasks take.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use tokio::task::coop;
use wakeful::internal::{Answers, Load, Source};
use wakeful::{DeclineReason, Engine, OwnedEvent};

use crate::handle::Handle;
use crate::queue::{Entry, Queue, Queues};
use crate::records::{Message, Published, Request};
use crate::state::{Dispatcher, State};

/// A kind of record that has streams.
pub(crate) trait Record: Sized {
    fn queues(host: &mut Dispatcher) -> &mut Queues<Self>;

    /// Passes over the records that must not leave now.
    fn skip_held(_: &mut Queue<Self>, _: &Answers) {}

    /// Completes a record that leaves its queue. Returns whether the stream yields it.
    fn finish(_: &mut Entry<Self>, _: &mut Engine, _: &Handle) -> bool {
        true
    }
}

impl Record for Request {
    fn queues(host: &mut Dispatcher) -> &mut Queues<Self> {
        &mut host.requests
    }

    fn skip_held(queue: &mut Queue<Self>, answers: &Answers) {
        queue.park_while(|request| answers.holds(Source::Connection(request.responder.caller)));
    }

    fn finish(entry: &mut Entry<Self>, engine: &mut Engine, handle: &Handle) -> bool {
        let responder = &mut entry.record.responder;
        responder.handle = responder.check(engine).then(|| handle.clone());
        responder.handle.is_some()
    }
}

impl Record for Message {
    fn queues(host: &mut Dispatcher) -> &mut Queues<Self> {
        &mut host.messages
    }

    #[inline]
    fn finish(entry: &mut Entry<Self>, engine: &mut Engine, _: &Handle) -> bool {
        entry.confirmation.take().into_iter().for_each(|message| engine.confirm(message));
        true
    }
}

impl Record for Published {
    fn queues(host: &mut Dispatcher) -> &mut Queues<Self> {
        &mut host.published
    }

    fn finish(Entry { record, skipped, .. }: &mut Entry<Self>, engine: &mut Engine, _: &Handle) -> bool {
        if *skipped > 0 {
            engine.note_skipped(&record.publisher, record.topic(), *skipped);
        }
        true
    }
}

impl Record for OwnedEvent {
    fn queues(host: &mut Dispatcher) -> &mut Queues<Self> {
        &mut host.events
    }
}

/// A stream of requests, messages, published records or events. It ends when its queue is empty, and the engine has
/// stopped or [its registration has drained](Handle::drain_registration).
/// Like a [`Handle`], it keeps the engine running.
///
/// Clones, and all streams of the same kind and address, share one queue: each record goes to one of them. Requests leave
/// it by turns of their callers, and other records in order.
///
/// A record costs at most one allocation, for the copy of its payload.
///
/// The layer warns through `log` when a queue discards messages or published records. It also warns once about a
/// stream that no registration fills, as with a misspelt channel, and about requests or messages that nobody takes
/// for 3 s.
pub struct Incoming<T> {
    handle: Handle,
    // These stand for `T: Record`, which a public type cannot name.
    queues: fn(&mut Dispatcher) -> &mut Queues<T>,
    skip_held: fn(&mut Queue<T>, &Answers),
    finish: fn(&mut Entry<T>, &mut Engine, &Handle) -> bool,
    close: fn(&mut State, usize, usize),
    queue: usize,
    /// This stream's key among those of its queue.
    key: usize,
}

impl<T> Incoming<T> {
    pub(crate) fn open(handle: &Handle, find: impl FnOnce(&mut Queues<T>) -> usize) -> Self
    where
        T: Record,
    {
        let State { engine, host } = &mut *handle.lock();
        let queue = find(T::queues(host));
        let key = T::queues(host).all[queue].add_stream();
        if !host.feeds.ending.is_empty() || T::queues(host).all[queue].is_ended {
            T::queues(host).all[queue].is_ended = false;
            host.end_streams(engine);
        }
        host.feeds.watch();
        host.review_pauses(None, engine);
        Self {
            handle: handle.clone(),
            queues: T::queues,
            skip_held: T::skip_held,
            finish: T::finish,
            close: close::<T>,
            queue,
            key,
        }
    }

    /// Returns the next record, or `None` at the end. If the future is dropped, no record is lost.
    pub async fn recv(&mut self) -> Option<T> {
        poll_fn(|context| self.poll_recv(context)).await
    }

    /// Waits for a record, and appends it and those behind it to `records`, up to `limit`; a limit of 0 counts as 1. Returns
    /// their number, which is 0 only at the end. If the future is dropped, no record is lost.
    ///
    /// This costs less than a [`recv`](Self::recv) for each. But all of them leave the queue now: messages are confirmed,
    /// and requests are checked for the last time. The task yields only in a later call, so keep `limit` low if handling is slow.
    pub async fn recv_many(&mut self, records: &mut Vec<T>, limit: usize) -> usize {
        poll_fn(|context| self.poll_take(context, limit.max(1), |record| records.push(record))).await
    }

    /// Sets when the queue is full: at this many records, or at this many bytes of payload. It always takes one record.
    ///
    /// | Queue | Default | When it is full |
    /// |---|---|---|
    /// | requests | 256, 4 MiB | the senders wait |
    /// | messages | 1,024, 4 MiB | the senders wait |
    /// | published records | 262,144, 64 MiB | a publisher that waits is slowed; otherwise the oldest is [discarded](Self::discarded) |
    /// | published records with [`backpressure`](wakeful::Subscriber::backpressure) | 1,024, 4 MiB | the publishers are slowed |
    /// | packets of sessions among the events | 16,384, 64 MiB | the clients wait |
    /// | other events | the same again | the oldest is discarded |
    ///
    /// Only the senders that have their share of a full queue wait, so it can hold half as much again, and one record of each sender.
    ///
    /// A default queue of published records that keeps overflowing shrinks to 16,384, until it has been emptied. That keeps the records
    /// of a slow reader fresh. It does not apply under `keep_latest`.
    ///
    /// If making the senders wait could hold up the calls of this host, a queue first takes a reserve: up to 64 times
    /// these records, and 16 times these bytes.
    #[must_use]
    pub fn bounded(self, records_max: usize, bytes_max: usize) -> Self {
        let bounds = Load { records: records_max.max(1), bytes: bytes_max.max(1) };
        let mut state = self.handle.lock();
        let queue = self.queue(&mut state.host);
        queue.bounds = bounds;
        queue.is_bounded_by_host = true;
        drop(state);
        self
    }

    /// Returns how many records wait in the queue. This includes requests that will be declined when they leave it.
    pub fn queued(&self) -> usize {
        self.queue(&mut self.handle.lock().host).len()
    }

    /// Returns how many records the queue has discarded so far. It discards no message while it has a stream, and
    /// never a request.
    pub fn discarded(&self) -> u64 {
        self.queue(&mut self.handle.lock().host).discarded
    }

    fn queue<'h>(&self, host: &'h mut Dispatcher) -> &'h mut Queue<T> {
        &mut (self.queues)(host).all[self.queue]
    }

    fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Option<T>> {
        let mut next = None;
        self.poll_take(context, 1, |record| next = Some(record)).map(|_| next)
    }

    /// Passes up to `limit` records to `take`, and returns their number. That is 0 only at the end.
    #[inline]
    fn poll_take(&mut self, context: &mut Context<'_>, limit: usize, mut take: impl FnMut(T)) -> Poll<usize> {
        let budget = ready!(coop::poll_proceed(context));
        let state = &mut *self.handle.lock();
        let (State { engine, host }, mut count) = (&mut *state, 0);
        // The answers are apart from the queues, but a function cannot lend both.
        let answers = (!host.answers.is_empty()).then(|| std::mem::take(&mut host.answers));
        let queue = self.queue(host);
        let before = queue.len();
        queue.batch_limit = limit;
        while count < limit {
            answers.as_ref().inspect(|answers| (self.skip_held)(queue, answers));
            let Some(is_taken) =
                queue.take_next(|entry| (self.finish)(entry, engine, &self.handle), &mut take)
            else {
                break;
            };
            count += usize::from(is_taken);
        }
        if queue.len() < before {
            queue.patience.renew();
            if queue.shares.has_changes() {
                queue.shares.apply(&mut engine.outbox());
            }
            // A drain waits for the last record.
            let is_finished = queue.is_ended && queue.len() == 0;
            if queue.has_due_event() {
                host.release_caught_up(self.queue, &mut engine.outbox());
            }
            if is_finished || host.stopped.is_some() {
                host.note_change(engine);
            }
        }
        if let Some(answers) = answers {
            host.answers = answers;
        }
        let is_stopped = state.host.stopped.is_some();
        let queue = self.queue(&mut state.host);
        if count == 0 && !is_stopped && !queue.is_ended {
            queue.streams[self.key] = Some(context.waker().clone());
            return Poll::Pending;
        }
        state.host.pace.charge(&budget, context);
        Poll::Ready(count)
    }
}

fn close<T: Record>(state: &mut State, queue: usize, key: usize) {
    let queue = &mut T::queues(&mut state.host).all[queue];
    queue.streams.remove(key);
    if queue.streams.is_empty() {
        queue.is_abandoned = true;
        state.decline_abandoned(DeclineReason::NotConfigured);
        state.host.give_up_unread(&mut state.engine);
        state.host.review_pauses(None, &mut state.engine);
        state.host.note_change(&mut state.engine);
    }
}

impl<T> Stream for Incoming<T> {
    type Item = T;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.get_mut().poll_recv(context)
    }
}

impl<T> Clone for Incoming<T> {
    fn clone(&self) -> Self {
        let key = self.queue(&mut self.handle.lock().host).add_stream();
        Self { handle: self.handle.clone(), key, ..*self }
    }
}

impl<T> Drop for Incoming<T> {
    fn drop(&mut self) {
        let (close, queue, key) = (self.close, self.queue, self.key);
        self.handle.state().run_soon(move |state| close(state, queue, key));
    }
}

impl<T> fmt::Debug for Incoming<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming").finish_non_exhaustive()
    }
}
