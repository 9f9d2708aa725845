//! Received requests and their answers. An answer never makes the program wait: if the caller's queue is full, it is
//! kept until there is room. The inbox holds back that caller's further requests meanwhile.

use std::sync::{Arc, Mutex};

use pyo3::prelude::*;
use pyo3::types::PyTuple;
use pyo3::{PyTraverseError, PyVisit};
use wakeful::internal::Answer;
use wakeful::{self as w, DeclineReason, SendError};

use crate::arguments::{Parts, SMALL_BYTES_MAX, choose};
use crate::content::Content;
use crate::errors;
use crate::events::{Origin, record};
use crate::shared::Shared;
use crate::state::State;
use crate::sync::lock;
use crate::values::{Packet, Session};

const REASONS: [(&str, DeclineReason); 13] = [
    ("NotFound", DeclineReason::NotFound),
    ("AlreadyExists", DeclineReason::AlreadyExists),
    ("TypeMismatch", DeclineReason::TypeMismatch),
    ("NotConfigured", DeclineReason::NotConfigured),
    ("Rejected", DeclineReason::Rejected),
    ("Unavailable", DeclineReason::Unavailable),
    ("CapacityExceeded", DeclineReason::CapacityExceeded),
    ("DeadlineExceeded", DeclineReason::DeadlineExceeded),
    ("ShuttingDown", DeclineReason::ShuttingDown),
    ("ProtocolError", DeclineReason::ProtocolError),
    ("InvalidOperation", DeclineReason::InvalidOperation),
    ("DataLost", DeclineReason::DataLost),
    ("InternalFailure", DeclineReason::InternalFailure),
];

/// The duty to answer one request. If it is dropped, the request is declined.
pub(crate) struct Duty {
    shared: Arc<Shared>,
    token: Mutex<Option<w::ReplyToken>>,
    /// An engine closes with its last reference, so a request holds one until it is answered. No Python code runs under this lock.
    engine: Mutex<Option<Py<PyAny>>>,
}

impl Duty {
    pub(crate) fn new(engine: &Bound<'_, PyAny>, shared: &Arc<Shared>, token: w::ReplyToken) -> Self {
        Self {
            shared: Arc::clone(shared),
            token: Mutex::new(Some(token)),
            engine: Mutex::new(Some(engine.clone().unbind())),
        }
    }

    /// Returns whether the caller's connection still stands. After an error, the request can still be answered.
    fn answer(&self, answer: Answer<'_>, is_large: bool) -> PyResult<bool> {
        let is_connected = self.shared.with(|state| {
            let mut slot = lock(&self.token);
            let token = slot.take().ok_or_else(|| errors::state("the request is already answered"))?;
            state.inbox.streams.note_caller(token.id());
            state.wake_streams();
            let may_wait = state.begin_call(is_large);
            match state.call(may_wait, |outbox, unsent| unsent.send(outbox, token, answer)) {
                Ok(()) => Ok(true),
                Err(w::ReplyError {
                    error: SendError::RouteNotConnected(_) | SendError::RequestGone,
                    ..
                }) => Ok(false),
                Err(w::ReplyError { error, token }) => {
                    *slot = Some(token);
                    Err(errors::send(error))
                }
            }
        })??;
        self.release_engine();
        Ok(is_connected)
    }

    /// Lends the token, unless the request is answered. `shared` is the engine that the program has named.
    pub(crate) fn with_token<T>(
        &self,
        shared: &Shared,
        work: impl FnOnce(&mut State, Option<&w::ReplyToken>) -> T,
    ) -> PyResult<T> {
        if !std::ptr::eq(shared, &raw const *self.shared) {
            return Err(errors::argument("request", "it belongs to another engine"));
        }
        shared.with(|state| work(state, lock(&self.token).as_ref()))
    }

    fn status(&self) -> PyResult<Option<w::RequestStatus>> {
        self.shared.with(|state| state.engine.request_status(lock(&self.token).as_ref()?))
    }

    fn abandon(&self) {
        if let Some(token) = lock(&self.token).take() {
            self.shared.abandon(token);
        }
        self.release_engine();
    }

    fn release_engine(&self) {
        // The last reference runs the engine's finalizer, which must find the lock free.
        let engine = lock(&self.engine).take();
        drop(engine);
    }

    /// Lets the garbage collector free an engine that holds its own requests.
    fn traverse(&self, visit: &PyVisit<'_>) -> Result<(), PyTraverseError> {
        visit.call(&*lock(&self.engine))
    }
}

impl Drop for Duty {
    fn drop(&mut self) {
        self.abandon();
    }
}

/// A request. Answer it once, now or later. If it is dropped without an answer, it is declined as `InternalFailure`.
#[pyclass(frozen, module = "wakeful")]
pub(crate) struct Request {
    pub(crate) origin: Arc<Origin>,
    pub(crate) content: Content,
    pub(crate) duty: Duty,
}

record!(Request with origin {
    /// The seconds for which the caller still waits, if it has said so.
    #[getter]
    fn time_left(&self) -> PyResult<Option<f64>> {
        let status = self.duty.status()?.filter(|status| !status.is_cancelled);
        Ok(status.map_or(Some(0.0), |status| status.time_left.map(|left| left.as_secs_f64())))
    }

    /// Whether nobody waits for an answer any more.
    #[getter]
    fn is_expired(&self) -> PyResult<bool> {
        Ok(self.duty.status()?.is_none_or(w::RequestStatus::is_expired))
    }

    /// Whether the caller takes pieces before the reply. It is false once the request is answered or its caller is gone.
    #[getter]
    fn is_streamed(&self) -> PyResult<bool> {
        Ok(self.duty.status()?.is_some_and(|status| status.is_streamed))
    }

    /// Answers with 0 to 255 parts. Returns false if the caller's connection has ended.
    ///
    /// If the caller's queue is full, the engine keeps the reply and sends it later. You get no further request of that
    /// caller meanwhile.
    #[pyo3(signature = (*parts))]
    fn reply(&self, parts: &Bound<'_, PyTuple>) -> PyResult<bool> {
        let parts = Parts::read(parts)?;
        self.duty.answer(Answer::Parts(&parts.slices()), parts.is_large())
    }

    /// Tells the caller why it gets no reply. Returns false if its connection has ended.
    #[pyo3(signature = (reason = "Rejected"))]
    fn decline(&self, reason: &str) -> PyResult<bool> {
        self.duty.answer(Answer::Decline(choose("reason", reason, &REASONS)?), false)
    }

    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        self.duty.traverse(&visit)
    }

    fn __enter__(this: Py<Self>) -> Py<Self> {
        this
    }

    #[pyo3(signature = (*_exception))]
    fn __exit__(&self, _exception: &Bound<'_, PyTuple>) {
        self.duty.abandon();
    }
});

/// A request of a session. Answer it once, now or later. If it is dropped without an answer, it fails.
#[pyclass(frozen, module = "wakeful")]
pub(crate) struct SessionRequest {
    pub(crate) session: Arc<w::Session>,
    #[pyo3(get)]
    pub(crate) packet: Py<Packet>,
    pub(crate) duty: Duty,
}

#[pymethods]
impl SessionRequest {
    #[classattr]
    fn __match_args__() -> (&'static str, &'static str) {
        ("session", "packet")
    }

    #[getter]
    fn session(&self) -> Session {
        Session(Arc::clone(&self.session))
    }

    /// Answers. Returns false if the session has ended.
    fn reply(&self, packet: &Packet) -> PyResult<bool> {
        packet.lend(|lent| self.duty.answer(Answer::Packet(lent), packet.bytes() > SMALL_BYTES_MAX))
    }

    /// Answers with an error. Returns false if the session has ended.
    #[pyo3(signature = (code, message = ""))]
    fn fail(&self, code: &str, message: &str) -> PyResult<bool> {
        self.duty.answer(Answer::Fail(code, message), message.len() > SMALL_BYTES_MAX)
    }

    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        self.duty.traverse(&visit)
    }

    fn __enter__(this: Py<Self>) -> Py<Self> {
        this
    }

    #[pyo3(signature = (*_exception))]
    fn __exit__(&self, _exception: &Bound<'_, PyTuple>) {
        self.duty.abandon();
    }

    fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
        Ok(format!("<SessionRequest {}>", self.packet.bind(py).repr()?))
    }
}
