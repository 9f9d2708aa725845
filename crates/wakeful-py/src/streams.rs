//! Streamed replies: the reader of the pieces, and one attempt of a producer. The forms add their own waits.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};

use pyo3::prelude::*;
use pyo3::types::PyTuple;
use pyo3::{IntoPyObjectExt, PyTraverseError, PyVisit};
use wakeful::internal::is_given_up;
use wakeful::{self as w, SendError};

use crate::answers::Request;
use crate::arguments::Parts;
use crate::calls;
use crate::clock::now;
use crate::errors;
use crate::events::Piece;
use crate::inbox::streams::{Next, Wish};
use crate::shared::Shared;
use crate::waiters::Want;

/// What an event loop must wait for before it tries again.
#[pyclass(frozen, eq, hash, module = "wakeful._native")]
#[derive(Clone, Copy, PartialEq, Hash)]
pub(crate) struct Awaited(pub(crate) Wish);

/// The pieces of a streamed reply. Iterating waits for each, and raises a `RequestError` behind the last if the stream is incomplete.
///
/// While nobody takes the pieces, only their own producer waits. Closing or dropping this cancels the request.
#[pyclass(frozen, module = "wakeful")]
pub(crate) struct Pieces {
    shared: Arc<Shared>,
    /// An engine closes with its last reference.
    engine: Py<PyAny>,
    request: w::RequestId,
    is_closed: AtomicBool,
    /// The reply or the exception, once all pieces are taken.
    end: OnceLock<Result<Py<PyAny>, Py<PyAny>>>,
}

impl Pieces {
    pub(crate) fn new(engine: &Bound<'_, PyAny>, shared: &Arc<Shared>, request: w::RequestId) -> Self {
        Self {
            shared: Arc::clone(shared),
            engine: engine.clone().unbind(),
            request,
            is_closed: AtomicBool::new(false),
            end: OnceLock::new(),
        }
    }

    /// Returns the next piece, `None` after the reply, or else what to wait for.
    fn take(&self, py: Python<'_>) -> PyResult<Result<Option<Piece>, Wish>> {
        if self.end.get().is_none() {
            let next = self.shared.with(|state| {
                state.keep_alive(now());
                let next = state.inbox.streams.take(&mut state.engine, self.request);
                state.wake_streams();
                next
            })?;
            if next.is_none() && self.is_closed.load(SeqCst) {
                return Err(errors::state("the stream is closed"));
            }
            // Otherwise a stream that is gone has given its end to another thread, which is about to store it.
            if next.is_none() {
                py.detach(std::thread::yield_now);
            }
            match next.flatten() {
                None => return Ok(Err(Wish::Piece(self.request))),
                Some(Next::Piece(copied)) => return Ok(Ok(Some(Piece { content: copied.into_python(py)? }))),
                Some(Next::End(outcome)) => {
                    let end = outcome.into_python(py, self.request);
                    let _ =
                        self.end.set(end.map(Bound::unbind).map_err(|error| error.into_value(py).into_any()));
                }
            }
        }
        self.reply(py).map(|_| Ok(None))
    }
}

#[pymethods]
impl Pieces {
    fn __iter__(this: Py<Self>) -> Py<Self> {
        this
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Option<Piece>> {
        loop {
            match self.take(py)? {
                Ok(piece) => return Ok(piece),
                Err(wish) => self.shared.step(py, None, Want::Stream(wish))?,
            }
        }
    }

    /// The reply that has ended the stream. It exists once the iteration has ended.
    #[getter]
    fn reply(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self
            .end
            .get()
            .ok_or_else(|| errors::state("the reply follows the pieces, so take all of them first"))?
        {
            Ok(reply) => Ok(reply.clone_ref(py)),
            Err(error) => Err(PyErr::from_value(error.bind(py).clone())),
        }
    }

    /// Cancels the request unless it has ended, and discards the pieces that wait.
    fn close(&self) {
        if self.end.get().is_none() {
            self.is_closed.store(true, SeqCst);
            // A closed engine has no requests.
            let _ = self.shared.with(|state| {
                state.inbox.streams.close(self.request);
                calls::give_up(state, self.request);
                state.wake_streams();
            });
        }
    }

    fn __enter__(this: Py<Self>) -> Py<Self> {
        this
    }

    #[pyo3(signature = (*_exception))]
    fn __exit__(&self, _exception: &Bound<'_, PyTuple>) {
        self.close();
    }

    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        visit.call(&self.engine)?;
        visit.call(self.end.get().map(|(Ok(end) | Err(end))| end))
    }

    #[pyo3(name = "_take")]
    fn take_now<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        either(py, self.take(py)?)
    }
}

impl Drop for Pieces {
    fn drop(&mut self) {
        self.close();
    }
}

/// Returns the result of an attempt for an event loop.
pub(crate) fn either<'py>(
    py: Python<'py>,
    attempt: Result<impl IntoPyObject<'py>, Wish>,
) -> PyResult<Bound<'py, PyAny>> {
    attempt.map_or_else(|wish| Awaited(wish).into_bound_py_any(py), |done| done.into_bound_py_any(py))
}

/// Tries to send a piece. Returns whether the caller takes it, or else what to wait for.
pub(crate) fn send_piece(
    shared: &Shared,
    request: &Request,
    parts: &Parts<'_>,
) -> PyResult<Result<bool, Wish>> {
    request.duty.with_token(shared, |state, token| {
        let token = token.ok_or_else(|| errors::state("the request is already answered"))?;
        let may_wait = state.begin_call(true);
        match state.call(may_wait, |outbox, _| outbox.send_piece(token, &parts.slices())) {
            Ok(()) => Ok(Ok(true)),
            Err(SendError::WouldBlock) => Ok(Err(state.inbox.streams.await_caller(token.id()))),
            Err(SendError::RequestGone | SendError::RouteNotConnected(_)) => Ok(Ok(false)),
            // An exception would let any caller end the server, and a later reply would pass for the whole answer.
            Err(SendError::Unsupported) => {
                state.call(false, |outbox, _| w::internal::refuse_plain_caller(outbox, token));
                Ok(Ok(false))
            }
            Err(error) => Err(errors::send(error)),
        }
    })?
}

/// Returns true if the caller has given up, false if the request is answered, or else what to wait for.
pub(crate) fn given_up(shared: &Shared, request: &Request) -> PyResult<Result<bool, Wish>> {
    request.duty.with_token(shared, |state, token| {
        let Some(token) = token else { return Ok(false) };
        state.keep_alive(now());
        if state.inbox.is_stopped || is_given_up(&state.engine, token) {
            return Ok(true);
        }
        state.engine.watch_request(token);
        Err(state.inbox.streams.await_caller(token.id()))
    })
}
