//! Received requests and their answers. An answer never makes the program wait: if the caller's queue is full, it is
//! kept until there is room. The engine holds back that caller's further requests meanwhile.

use std::sync::{Arc, Mutex};

use pyo3::prelude::*;
use pyo3::types::PyTuple;
use pyo3::{PyTraverseError, PyVisit};
use smallvec::SmallVec;
use wakeful::{self as w, DeclineReason, SendError};

use crate::arguments::{Parts, SMALL_BYTES_MAX, choose};
use crate::engine::BaseEngine;
use crate::errors;
use crate::events::{Content, Copied, Origin, record};
use crate::shared::{Shared, lock};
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

#[derive(Clone, Copy)]
pub(crate) enum Answer<'a> {
    Parts(&'a [&'a [u8]]),
    Decline(DeclineReason),
    Packet(&'a Packet),
    Fail(&'a str, &'a str),
}

enum Kept {
    Parts(Copied),
    Decline(DeclineReason),
    Packet(Packet),
    Fail(String, String),
}

impl Answer<'_> {
    #[inline]
    fn bytes(self) -> usize {
        match self {
            Self::Parts(parts) => parts.iter().map(|part| part.len()).fold(0, usize::saturating_add),
            Self::Decline(_) => 0,
            Self::Packet(packet) => packet.bytes(),
            Self::Fail(code, text) => code.len() + text.len(),
        }
    }

    fn send(self, outbox: &mut w::Outbox<'_>, token: w::ReplyToken) -> Result<(), w::ReplyError> {
        match self {
            Self::Parts(parts) => outbox.reply(token, parts),
            Self::Decline(reason) => outbox.decline(token, reason),
            Self::Packet(packet) => packet.lend(|packet| outbox.session_reply(token, packet)),
            Self::Fail(code, message) => outbox.session_fail(token, code, message),
        }
    }
}

/// The answers that wait for room.
pub(crate) struct Unsent {
    answers: Vec<(w::ReplyToken, Kept, usize)>,
    bytes: usize,
    /// Whether the engine has a strict budget.
    pub(crate) is_strict: bool,
}

impl Unsent {
    pub(crate) fn new(is_strict: bool) -> Self {
        Self { answers: Vec::new(), bytes: 0, is_strict }
    }

    /// Sends the calls that were deferred. An engine with a strict budget defers none, and leaves what waits to its turns.
    #[inline]
    pub(crate) fn flush(&self, outbox: &mut w::Outbox<'_>) {
        if !self.is_strict {
            outbox.flush();
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.answers.len()
    }

    /// Sends an answer, or keeps it while fewer than `bytes_max` wait.
    pub(crate) fn send(
        &mut self,
        outbox: &mut w::Outbox<'_>,
        token: w::ReplyToken,
        answer: Answer<'_>,
        bytes_max: usize,
    ) -> Result<(), w::ReplyError> {
        match answer.send(outbox, token) {
            Err(w::ReplyError { error: SendError::WouldBlock, token }) if self.bytes < bytes_max => {
                let kept = match answer {
                    Answer::Parts(parts) => Kept::Parts(Copied::of(parts.iter().copied())),
                    Answer::Decline(reason) => Kept::Decline(reason),
                    Answer::Packet(packet) => Kept::Packet(packet.clone()),
                    Answer::Fail(code, text) => Kept::Fail(code.into(), text.into()),
                };
                let bytes = answer.bytes();
                self.bytes += bytes;
                self.answers.push((token, kept, bytes));
                Ok(())
            }
            sent => sent,
        }
    }

    /// Declines a request that the program will not answer.
    pub(crate) fn decline(&mut self, engine: &mut w::Engine, token: w::ReplyToken, reason: DeclineReason) {
        let mut outbox = engine.outbox();
        if let Err(refused) = self.send(&mut outbox, token, Answer::Decline(reason), usize::MAX) {
            outbox.forget(refused.token);
        }
        self.flush(&mut outbox);
    }

    pub(crate) fn retry(&mut self, engine: &mut w::Engine) {
        if self.answers.is_empty() {
            return;
        }
        let mut outbox = engine.outbox();
        for (token, kept, bytes) in std::mem::take(&mut self.answers) {
            let sent = match &kept {
                Kept::Parts(copied) => {
                    Answer::Parts(&copied.parts().collect::<SmallVec<_, 4>>()).send(&mut outbox, token)
                }
                Kept::Decline(reason) => Answer::Decline(*reason).send(&mut outbox, token),
                Kept::Packet(packet) => Answer::Packet(packet).send(&mut outbox, token),
                Kept::Fail(code, message) => Answer::Fail(code, message).send(&mut outbox, token),
            };
            match sent {
                Err(w::ReplyError { error: SendError::WouldBlock, token }) => {
                    self.answers.push((token, kept, bytes));
                    continue;
                }
                Err(refused) => {
                    let failure = Answer::Decline(DeclineReason::InternalFailure);
                    if let Err(refused) = self.send(&mut outbox, refused.token, failure, usize::MAX) {
                        outbox.forget(refused.token);
                    }
                }
                Ok(()) => {}
            }
            self.bytes -= bytes;
        }
        self.flush(&mut outbox);
    }
}

/// The duty to answer one request. If it is dropped, the request is declined.
pub(crate) struct Duty {
    shared: Arc<Shared>,
    token: Mutex<Option<w::ReplyToken>>,
    /// An engine closes with its last reference, so a request holds one until it is answered. It is locked only under the GIL.
    engine: Mutex<Option<Py<BaseEngine>>>,
}

impl Duty {
    pub(crate) fn new(engine: &Bound<'_, BaseEngine>, token: w::ReplyToken) -> Self {
        Self {
            shared: Arc::clone(&engine.get().0),
            token: Mutex::new(Some(token)),
            engine: Mutex::new(Some(engine.clone().unbind())),
        }
    }

    /// Returns whether the caller's connection still stands. After an error, the request can still be answered.
    fn answer(&self, answer: Answer<'_>) -> PyResult<bool> {
        let is_connected = self.shared.with(|state| {
            let mut slot = lock(&self.token);
            let token = slot.take().ok_or_else(|| errors::state("the request is already answered"))?;
            let (may_wait, bytes_max) =
                (state.begin_call(answer.bytes() > SMALL_BYTES_MAX), state.inbox.ceiling_bytes());
            match state.call(may_wait, |outbox, unsent| unsent.send(outbox, token, answer, bytes_max)) {
                Ok(()) => Ok(true),
                Err(w::ReplyError {
                    error: SendError::RouteNotConnected(_) | SendError::RequestGone,
                    ..
                }) => Ok(false),
                Err(w::ReplyError { error, token }) => {
                    *slot = Some(token);
                    state.inbox.wants_writable |= error == SendError::WouldBlock;
                    Err(errors::send(error))
                }
            }
        })??;
        self.release_engine();
        Ok(is_connected)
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

    /// Answers with 0 to 255 parts. Returns false if the caller's connection has ended.
    ///
    /// If the caller's queue is full, the engine keeps the reply and sends it later. Once it keeps 64 times
    /// `inbox_bytes_max` of replies, this raises `WouldBlockError`, and you can try again after the event
    /// `Writable`.
    #[pyo3(signature = (*parts))]
    fn reply(&self, parts: &Bound<'_, PyTuple>) -> PyResult<bool> {
        self.duty.answer(Answer::Parts(&Parts::read(parts)?.slices()))
    }

    /// Tells the caller why it gets no reply. Returns false if its connection has ended.
    #[pyo3(signature = (reason = "Rejected"))]
    fn decline(&self, reason: &str) -> PyResult<bool> {
        self.duty.answer(Answer::Decline(choose("reason", reason, &REASONS)?))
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
        self.duty.answer(Answer::Packet(packet))
    }

    /// Answers with an error. Returns false if the session has ended.
    #[pyo3(signature = (code, message = ""))]
    fn fail(&self, code: &str, message: &str) -> PyResult<bool> {
        self.duty.answer(Answer::Fail(code, message))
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
