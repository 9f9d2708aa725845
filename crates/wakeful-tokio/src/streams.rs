//! Streamed replies: the reader of the pieces, and the waits of a responder for its caller.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use std::{fmt, mem};

use futures_core::Stream;
use rustc_hash::FxHashMap;
use tokio::task::coop;
use wakeful::internal::{Unread, is_given_up};
use wakeful::{Outbox, Parts, ReplyId, RequestId, SendError, Target};

use crate::error::RequestError;
use crate::handle::Handle;
use crate::parts::OwnedParts;
use crate::queue::Wakeups;
use crate::records::Responder;
use crate::state::{Call, State};

/// The streams of an engine, at both ends.
#[derive(Default)]
pub(crate) struct Streams {
    unread: FxHashMap<RequestId, Unread<OwnedParts>>,
    /// The tasks that wait for room at a caller, or until it gives up.
    waiting: FxHashMap<ReplyId, Vec<Waker>>,
}

impl Streams {
    /// Queues a piece. Returns whether its reader may have to be woken, or `None` if it has no reader.
    #[inline]
    pub(crate) fn push(
        &mut self,
        request: RequestId,
        parts: Parts<'_>,
        outbox: &mut Outbox<'_>,
    ) -> Option<bool> {
        let unread = self.unread.get_mut(&request)?;
        let was_empty = unread.is_empty();
        unread.push(outbox, OwnedParts::of(parts), parts);
        Some(was_empty)
    }

    pub(crate) fn open(&mut self, request: RequestId) {
        self.unread.insert(request, Unread::new(request));
    }

    pub(crate) fn wake(&mut self, reply: ReplyId, wakeups: &mut Wakeups) {
        wakeups.extend(self.waiting.get_mut(&reply).into_iter().flat_map(|wakers| wakers.drain(..)));
    }

    pub(crate) fn wake_all(&mut self, wakeups: &mut Wakeups) {
        wakeups.extend(self.waiting.drain().flat_map(|(_, wakers)| wakers));
    }

    /// Notes that a request is answered, so that no task can wait for its caller any more.
    #[inline]
    pub(crate) fn end(&mut self, reply: ReplyId) {
        if !self.waiting.is_empty() {
            self.waiting.remove(&reply);
        }
    }

    fn wait(&mut self, reply: ReplyId, waker: &Waker) {
        let wakers = self.waiting.entry(reply).or_default();
        if !wakers.iter().any(|it| it.will_wake(waker)) {
            wakers.push(waker.clone());
        }
    }
}

impl Handle {
    /// Sends a request whose reply can be streamed, and returns the reader of its pieces. `timeout` covers the whole stream.
    /// Until the request is sent, this waits as [`request`](Self::request) does.
    ///
    /// ```
    /// # async fn ask(handle: wakeful_tokio::Handle, model: wakeful::ChannelName) -> Result<(), wakeful_tokio::RequestError> {
    /// let mut pieces = handle.request_stream(&model, &[b"a prompt"], std::time::Duration::from_secs(600)).await?;
    /// while let Some(piece) = pieces.recv().await? {
    ///     print!("{}", String::from_utf8_lossy(&piece[0]));
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The errors of [`request`](Self::request) for which nothing was sent.
    pub async fn request_stream<'t>(
        &self,
        to: impl Into<Target<'t>>,
        parts: &[&[u8]],
        timeout: Duration,
    ) -> Result<Pieces, RequestError> {
        let request = self.start_request::<true>(to.into(), parts, timeout).await?;
        Ok(Pieces { handle: self.clone(), request, end: None })
    }
}

/// The pieces of a streamed reply, in order. While nobody takes them, only their own producer waits. Dropping this cancels the request.
///
/// As a `Stream`, it ends after its reply or its one error.
pub struct Pieces {
    handle: Handle,
    request: RequestId,
    /// Set once all pieces are taken.
    end: Option<Result<OwnedParts, RequestError>>,
}

impl Pieces {
    /// Returns the next piece, or `None` once the reply has come. If the future is dropped, no piece is lost.
    ///
    /// # Errors
    ///
    /// `Declined` or `Unanswered`, behind the pieces that have arrived. The stream is then incomplete.
    pub async fn recv(&mut self) -> Result<Option<OwnedParts>, RequestError> {
        poll_fn(|context| self.poll_recv(context)).await
    }

    /// Returns the reply that ends the stream. Pieces that were not taken are discarded.
    ///
    /// # Errors
    ///
    /// The errors of [`recv`](Self::recv).
    pub async fn finish(mut self) -> Result<OwnedParts, RequestError> {
        loop {
            if let Some(Ok(reply)) = &mut self.end {
                return Ok(mem::replace(reply, OwnedParts::EMPTY));
            }
            self.recv().await?;
        }
    }

    #[inline]
    fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<OwnedParts>, RequestError>> {
        if self.end.is_none() {
            let budget = ready!(coop::poll_proceed(context));
            let State { engine, host } = &mut *self.handle.lock();
            if let Some(piece) = host.streams.unread.get_mut(&self.request).and_then(|it| it.pop(engine)) {
                host.pace.charge(&budget, context);
                return Poll::Ready(Ok(Some(piece)));
            }
            self.end = Some(ready!(Call::poll(&mut host.calls, self.request, context)));
            host.streams.unread.remove(&self.request);
        }
        Poll::Ready(
            self.end.as_ref().and_then(|end| end.as_ref().err()).map_or(Ok(None), |error| Err(*error)),
        )
    }
}

impl Stream for Pieces {
    type Item = Result<OwnedParts, RequestError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.end.is_some() {
            Poll::Ready(None)
        } else {
            self.get_mut().poll_recv(context).map(Result::transpose)
        }
    }
}

impl Drop for Pieces {
    fn drop(&mut self) {
        let request = self.request;
        if self.end.is_none() {
            self.handle.state().run_soon(move |state| {
                state.host.streams.unread.remove(&request);
                state.cancel(request);
            });
        }
    }
}

impl fmt::Debug for Pieces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pieces").finish_non_exhaustive()
    }
}

impl Responder {
    /// Sends the next piece of a streamed reply, with 1 to 255 parts, and waits while the caller is behind. [`reply`](Self::reply) or
    /// [`decline`](Self::decline) ends the stream. If the future is dropped before it is ready, the piece was not sent.
    ///
    /// # Errors
    ///
    /// `RequestGone` once the caller has given up or is gone, and the other errors of
    /// [`Engine::send_piece`](wakeful::Engine::send_piece) but `WouldBlock`.
    pub async fn send_piece(&self, parts: &[&[u8]]) -> Result<(), SendError> {
        let (handle, token) = self.handle.as_ref().zip(self.token.as_ref()).ok_or(SendError::RequestGone)?;
        poll_fn(|context| {
            let (budget, mut state) = (ready!(coop::poll_proceed(context)), handle.lock());
            let sent = state.engine.send_piece(token, parts);
            if sent == Err(SendError::WouldBlock) {
                state.host.streams.wait(token.id(), context.waker());
                return Poll::Pending;
            }
            let now = state.host.pace.charge(&budget, context);
            state.note_one_way_call(now);
            Poll::Ready(sent)
        })
        .await
    }

    /// Waits until the caller has cancelled the request, has timed out or is gone, or this engine has stopped. Race it with the work:
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use wakeful::{ChannelName, DeclineReason};
    /// # use wakeful_tokio::{Handle, Request};
    /// async fn pass_on(Request { parts, responder, .. }: Request, handle: &Handle, back: &ChannelName) {
    ///     let parts = parts.slices();
    ///     tokio::select! {
    ///         result = handle.request(back, &parts, Duration::from_secs(60)) => match result {
    ///             Ok(reply) => _ = responder.reply(&reply.slices()),
    ///             Err(_) => responder.decline(DeclineReason::Unavailable),
    ///         },
    ///         // That drops the request, which cancels it in turn.
    ///         () = responder.given_up() => {}
    ///     }
    /// }
    /// ```
    pub async fn given_up(&self) {
        let Some((handle, token)) = self.handle.as_ref().zip(self.token.as_ref()) else { return };
        poll_fn(|context| {
            let State { engine, host } = &mut *handle.lock();
            if host.stopped.is_some() || is_given_up(engine, token) {
                return Poll::Ready(());
            }
            engine.watch_request(token);
            host.streams.wait(token.id(), context.waker());
            Poll::Pending
        })
        .await;
    }
}
