//! The blocking form. Each call that waits runs the engine's loop meanwhile, and keeps the events that arrive.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use pyo3::exceptions::PyKeyboardInterrupt;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyTuple};
use wakeful as w;

use crate::arguments::{request_time, time_out};
use crate::calls::{self, Call, Wait};
use crate::engine::{self, BaseEngine};
use crate::errors;
use crate::inbox::Receiver;
use crate::shared::Shared;
use crate::state::{BUDGET, State, now};
use crate::values::RequestId;

/// A turn that directly follows a wait has nothing to add.
const FRESH: Duration = Duration::from_micros(100);

/// An engine whose calls block. With `thread=True` it also runs while the program does other things.
#[pyclass(frozen, extends = BaseEngine, subclass, module = "wakeful")]
pub(crate) struct Engine(Arc<Shared>);

#[pymethods]
impl Engine {
    #[new]
    #[pyo3(signature = (**options))]
    fn new(py: Python<'_>, options: Option<&Bound<'_, PyDict>>) -> PyResult<PyClassInitializer<Self>> {
        let base = BaseEngine::new(py, options)?;
        let shared = Arc::clone(&base.0);
        Ok(PyClassInitializer::from(base).add_subclass(Self(shared)))
    }

    /// Runs the engine until an event waits, `wake` is called, or the time is over. Returns whether an event waits.
    #[pyo3(signature = (timeout = None))]
    fn wait(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<bool> {
        let (shared, end) = (&self.0, time_out(timeout)?.map(|timeout| now() + timeout));
        loop {
            let left = end.map(|end| end.saturating_duration_since(now()));
            shared.step(py, left, |state| state.inbox.len() > 0 || shared.is_woken.load(SeqCst))?;
            if shared.is_closed() {
                return Ok(false);
            }
            let has_events = shared.with(|state| state.inbox.len() > 0)?;
            if shared.is_woken.swap(false, SeqCst) || has_events || left == Some(Duration::ZERO) {
                return Ok(has_events);
            }
        }
    }

    /// Does the work that is due, without waiting. Returns the events that wait now.
    fn turn(this: Bound<'_, Self>) -> PyResult<Events> {
        let turned = this.get().0.with(|state| {
            let is_fresh = state.inbox.len() > 0 && now().saturating_duration_since(state.turned_at) < FRESH;
            if is_fresh { Ok(()) } else { state.turn(Some(BUDGET)) }.map(|()| state.inbox.len())
        });
        let left = Some(turned?.map_err(errors::io)?);
        this.get().0.log(this.py())?;
        Ok(Events { engine: this.unbind(), left })
    }

    /// Waits for each event, until the engine has stopped.
    fn __iter__(this: Py<Self>) -> PyResult<Events> {
        this.get().0.check().map(|()| Events { engine: this, left: None })
    }

    /// Sends a message. Waits for a ready peer and for room.
    #[pyo3(signature = (to, /, *parts, timeout = None))]
    fn send(&self, to: &Bound<'_, PyAny>, parts: &Bound<'_, PyTuple>, timeout: Option<f64>) -> PyResult<()> {
        let call = Call::read(to, parts)?;
        self.insist(to.py(), &call, time_out(timeout)?, |state, _| call.send(state))
    }

    /// Sends a request, and waits for its reply.
    #[pyo3(signature = (to, /, *parts, timeout = 10.0))]
    #[pyo3(text_signature = "($self, to, /, *parts, timeout=10.0)")]
    fn request<'py>(
        &self,
        to: &Bound<'py, PyAny>,
        parts: &Bound<'py, PyTuple>,
        timeout: Option<f64>,
    ) -> PyResult<Bound<'py, PyAny>> {
        self.0.check_may_wait()?;
        let (py, request) = (to.py(), self.start(to, parts, timeout, Receiver::Caller)?);
        let place = |state: &State| state.inbox.answers.iter().position(|(answered, _)| *answered == request);
        loop {
            let stepped = self.0.step(py, None, |state| place(state).is_some());
            match stepped.and_then(|()| {
                self.0.with(|state| place(state).map(|at| state.inbox.answers.swap_remove(at)))
            }) {
                Ok(Some((_, outcome))) => return outcome.into_python(py, request),
                Ok(None) => {}
                Err(error) => {
                    let _ = self.0.with(|state| calls::give_up(state, request));
                    return Err(error);
                }
            }
        }
    }

    /// Sends a request. Its end comes as an event.
    #[pyo3(signature = (to, /, *parts, timeout = 10.0))]
    #[pyo3(text_signature = "($self, to, /, *parts, timeout=10.0)")]
    fn submit(
        &self,
        to: &Bound<'_, PyAny>,
        parts: &Bound<'_, PyTuple>,
        timeout: Option<f64>,
    ) -> PyResult<RequestId> {
        self.start(to, parts, timeout, Receiver::Inbox).map(RequestId)
    }

    /// Cancels a submitted request. Returns whether it was still pending.
    fn cancel(&self, request: &RequestId) -> PyResult<bool> {
        self.0.with(|state| state.engine.cancel(request.0))
    }

    /// Ends the present or next `wait`. Any thread may call this.
    fn wake(&self) -> PyResult<()> {
        self.0.wake()
    }

    /// Waits for what was sent, stops the engine, and frees its sockets. Without a time-out it waits as long as the
    /// backlog moves. Returns the final value of `unconfirmed`. Any thread may call this.
    #[pyo3(signature = (timeout = None))]
    fn close(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<u64> {
        self.0.close(py, time_out(timeout)?)
    }

    fn __enter__(this: Py<Self>) -> PyResult<Py<Self>> {
        this.get().0.check().map(|()| this)
    }

    #[pyo3(signature = (*exception))]
    fn __exit__(&self, exception: &Bound<'_, PyTuple>) -> PyResult<()> {
        let is_interrupted = exception.iter().any(|it| it.is_instance_of::<PyKeyboardInterrupt>());
        self.0.close(exception.py(), is_interrupted.then_some(Duration::ZERO)).map(drop)
    }
}

impl Engine {
    fn start(
        &self,
        to: &Bound<'_, PyAny>,
        parts: &Bound<'_, PyTuple>,
        timeout: Option<f64>,
        receiver: Receiver,
    ) -> PyResult<w::RequestId> {
        let (call, timeout) = (Call::read(to, parts)?, request_time(time_out(timeout)?)?);
        self.insist(to.py(), &call, Some(timeout), |state, wait| {
            call.request(state, wait.left().unwrap_or(timeout), receiver)
        })
    }

    /// Repeats an attempt until it succeeds, or may wait no longer.
    #[inline]
    fn insist<T>(
        &self,
        py: Python<'_>,
        call: &Call<'_, '_>,
        timeout: Option<Duration>,
        attempt: impl Fn(&mut State, &Wait) -> PyResult<Result<T, w::SendError>>,
    ) -> PyResult<T> {
        let mut wait = Wait::new(timeout);
        loop {
            let tried = self.0.with(|state| match attempt(state, &wait)? {
                Ok(sent) => Ok(Ok(sent)),
                Err(error) => {
                    state.inbox.has_changed = false;
                    call.patience(state, error, &mut wait).map(Err)
                }
            });
            match tried?? {
                Ok(sent) => return Ok(sent),
                Err(left) => self.0.step(py, left, |state| state.inbox.has_changed)?,
            }
        }
    }
}

/// Takes events out of the engine one by one. So those that a loop has not reached stay there.
#[pyclass(module = "wakeful._native")]
pub(crate) struct Events {
    engine: Py<Engine>,
    /// How many are left, if the iteration does not wait.
    left: Option<usize>,
}

#[pymethods]
impl Events {
    fn __iter__(this: Py<Self>) -> Py<Self> {
        this
    }

    fn __next__<'py>(this: &Bound<'py, Self>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let (py, mut events) = (this.py(), this.try_borrow_mut().map_err(|_| errors::in_use())?);
        let Self { engine, left } = &mut *events;
        let shared = &engine.get().0;
        while *left != Some(0) && !shared.is_closed() {
            if let Some(event) = engine::take(py, shared)? {
                *left = left.map(|left| left - 1);
                return Ok(Some(event));
            }
            if left.is_some() || shared.with(|state| state.inbox.is_stopped && state.inbox.len() == 0)? {
                break;
            }
            shared.step(py, None, |state| state.inbox.len() > 0)?;
        }
        Ok(None)
    }
}
