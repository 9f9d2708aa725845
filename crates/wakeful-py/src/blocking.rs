//! The blocking form. Each call that waits runs the engine's loop meanwhile, and keeps the events that arrive.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use pyo3::exceptions::PyKeyboardInterrupt;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyTuple};
use wakeful as w;

use crate::answers::Request;
use crate::arguments::{Parts, request_time, time_out};
use crate::calls::{self, Call, Wait};
use crate::clock::now;
use crate::engine::{self, BaseEngine};
use crate::errors;
use crate::inbox::Receiver;
use crate::shared::Shared;
use crate::state::{BUDGET, State};
use crate::streams::{self, Pieces};
use crate::values::RequestId;
use crate::waiters::Want;

/// A turn that directly follows a wait has nothing to add.
const FRESH: Duration = Duration::from_micros(100);

/// An engine whose calls block. With `thread=True` it also runs while the program does other things.
/// Any number of threads may use it.
///
/// Without `thread=True`, the engine still starts a helper thread for bursts and backlogs, which sleeps while
/// nothing waits. It runs the engine between your calls while sent records are queued, and until all messages are
/// confirmed or 15 s have passed since the last confirmation. When you take a message, its confirmation leaves with
/// a later call.
///
/// With `strict_budget=True`, no turn takes much longer than `receiving_time_max`. A call that reaches many peers
/// then writes to only a few, and leaves the rest to later turns or to `flush`. Bursts are not batched.
///
/// Unless you set `inbox_records_max`, the hard limit for published records is 262,144. After a drop it shrinks gradually towards 65,536, so
/// that a slow program gets fresher records, and it is restored once you have caught up. With `keep_latest`, it is always 256 times
/// `inbox_records_max`.
///
/// Settings: `transport`, `thread`, `tls`, `inbox_records_max`, `inbox_bytes_max`, `queue_frames_max`,
/// `connections_max`, `requests_max`, `replies_max`, `retry_wait_max`,
/// `window_bytes_max`, `window_budget_bytes`, `spin_time_max`, `receiving_time_max`, `strict_budget`,
/// `reserve_connections`, `source_address`, `dscp`, `cap_retransmission`, `shared_memory_bytes_max`, `ring_bytes`, `seed`,
/// `share_time_max`, `share_bytes_max`, `tls_time_max`, `pause_records_max`, `pause_bytes_max`.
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
            shared.step(py, left, Want::EventOrWake)?;
            if shared.is_closed() {
                return Ok(false);
            }
            let has_events = match shared.with(|state| state.inbox.len() > 0) {
                Err(_) if shared.is_closed() && !shared.is_forked() => return Ok(false),
                has_events => has_events?,
            };
            if shared.is_woken.swap(false, SeqCst) || has_events || left == Some(Duration::ZERO) {
                return Ok(has_events);
            }
        }
    }

    /// Does the work that is due, without waiting. Returns the events that wait now.
    fn turn(this: Bound<'_, Self>) -> PyResult<Events> {
        let turned = this.get().0.with(|state| {
            state.accepts_until = None;
            let is_fresh = state.inbox.len() > 0 && now().saturating_duration_since(state.turned_at) < FRESH;
            if is_fresh { Ok(()) } else { state.turn(Some(BUDGET)) }.map(|()| state.inbox.end())
        });
        let end = turned?.map_err(errors::io)?;
        this.get().0.log(this.py())?;
        Ok(Events { engine: this.unbind(), end })
    }

    /// Waits for each event, until the engine has stopped.
    fn __iter__(this: Py<Self>) -> PyResult<Events> {
        this.get().0.check().map(|()| Events { engine: this, end: u64::MAX })
    }

    /// Sends a message. Waits for a ready peer and for room.
    ///
    /// By default it waits up to 5 s for a peer, and indefinitely for room. A `timeout` limits both waits, and 0
    /// means not to wait. Threads that wait for the same target take turns.
    #[pyo3(signature = (to, /, *parts, timeout = None))]
    fn send(&self, to: &Bound<'_, PyAny>, parts: &Bound<'_, PyTuple>, timeout: Option<f64>) -> PyResult<()> {
        let call = Call::read(to, parts)?;
        self.insist(to.py(), &call, time_out(timeout)?, |state, wait| call.send(state, wait))
    }

    /// Publishes a record once every subscriber of its topic has room, so that no queue drops it. It needs the direct transport.
    /// It also waits while fewer than `require_subscribers` want the topic.
    ///
    /// After `timeout` it raises `WouldBlockError`, and nothing was published. Without a time-out, it waits for as long as a subscriber
    /// that does not read stays connected. `snapshot()` shows that subscriber as full.
    #[pyo3(signature = (channel, topic, /, *parts, timeout = None))]
    fn publish_wait(
        &self,
        channel: &str,
        topic: &Bound<'_, PyAny>,
        parts: &Bound<'_, PyTuple>,
        timeout: Option<f64>,
    ) -> PyResult<()> {
        self.send(Bound::new(topic.py(), calls::Topic::new(channel, topic)?)?.as_any(), parts, timeout)
    }

    /// Sends a request, and waits for its reply.
    ///
    /// The `timeout` includes the wait for a ready peer and for room. The reply of a session arrives without the
    /// name of its `Packet`.
    ///
    /// With `requests_per_member_max`, requests wait for a place in the order of their calls. One that has waited for half of its
    /// `timeout` is not sent, and raises `DeclinedError` with the reason `CapacityExceeded`.
    #[pyo3(signature = (to, /, *parts, timeout = 10.0))]
    #[pyo3(text_signature = "($self, to, /, *parts, timeout=10.0)")]
    fn request<'py>(
        &self,
        to: &Bound<'py, PyAny>,
        parts: &Bound<'py, PyTuple>,
        timeout: Option<f64>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let (py, request) = (to.py(), self.start(to, parts, timeout, Receiver::Caller)?);
        let place = |state: &State| state.inbox.answers.iter().position(|(answered, _)| *answered == request);
        loop {
            let stepped = self.0.step(py, None, Want::Answer(request));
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

    /// Sends a request. Its end comes as an event. Before it is sent, it waits and raises as `request` does.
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

    /// Sends a request whose reply can be streamed, and returns its pieces. `timeout` covers the whole stream. Before the request is sent, this waits and
    /// raises as `request` does.
    #[pyo3(signature = (to, /, *parts, timeout))]
    fn request_stream(
        this: &Bound<'_, Self>,
        to: &Bound<'_, PyAny>,
        parts: &Bound<'_, PyTuple>,
        timeout: f64,
    ) -> PyResult<Pieces> {
        let request = this.get().start(to, parts, Some(timeout), Receiver::Stream)?;
        Ok(Pieces::new(this.as_any(), &this.get().0, request))
    }

    /// Sends the next piece of a streamed reply, and waits while the caller is behind. `request.reply` ends the stream.
    ///
    /// Returns false if the caller has given up or is gone, so stop the job then. It also does if the caller takes no pieces. The request is
    /// then declined as `InvalidOperation`.
    #[pyo3(signature = (request, /, *parts))]
    fn send_piece(&self, request: &Request, parts: &Bound<'_, PyTuple>) -> PyResult<bool> {
        let (py, parts) = (parts.py(), Parts::read(parts)?);
        self.0.log_earlier(py)?;
        loop {
            match streams::send_piece(&self.0, request, &parts)? {
                Ok(is_taken) => return Ok(is_taken),
                Err(wish) => self.0.step(py, None, Want::Stream(wish))?,
            }
        }
    }

    /// Waits until the caller of a request has cancelled it, has timed out or is gone, and returns true. Returns false after `timeout`, or once
    /// the request is answered. So a job can call it in place of `time.sleep`, or between its steps with a `timeout` of 0.
    #[pyo3(signature = (request, /, timeout = None))]
    fn given_up(&self, py: Python<'_>, request: &Request, timeout: Option<f64>) -> PyResult<bool> {
        let end = time_out(timeout)?.map(|timeout| now() + timeout);
        let mut left = None;
        loop {
            match streams::given_up(&self.0, request)? {
                Ok(has_given_up) => return Ok(has_given_up),
                Err(_) if left == Some(Duration::ZERO) => return Ok(false),
                Err(wish) => {
                    left = end.map(|end| end.saturating_duration_since(now()));
                    self.0.step(py, left, Want::Stream(wish))?;
                }
            }
        }
    }

    /// Cancels a submitted request. Returns whether it was still pending.
    fn cancel(&self, request: &RequestId) -> PyResult<bool> {
        self.0.with(|state| state.engine.cancel(request.0))
    }

    /// Ends the present or next `wait`. Any thread may call this.
    fn wake(&self) -> PyResult<()> {
        self.0.wake()
    }

    /// Waits for what was sent, stops the engine, and frees its sockets. Any thread may call this.
    ///
    /// It waits until all messages are confirmed, published records have reached the subscribers' machines, and the
    /// accepted sessions of each listener that has sent packets have ended. It gives up at Ctrl-C or after `timeout`,
    /// and without a time-out when nothing has moved for 5 s, or for 15 s while published records wait. Meanwhile it
    /// discards what arrives, and tells the senders so.
    ///
    /// Two things get only the wait of a dropped engine, which is up to 5 s, or 2 s without progress: the queues of a
    /// publisher on libzmq, and, without a time-out, what TCP already holds for a subscriber that is not on the direct
    /// transport. The kernel goes on sending the latter, unless that subscriber writes.
    ///
    /// Returns the final value of `unconfirmed`. It logs a warning about those messages, and about received
    /// messages that the program never took.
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
        self.insist(to.py(), &call, Some(timeout), |state, wait| call.request(state, wait, receiver))
    }

    /// Repeats an attempt until it succeeds, or may wait no longer.
    #[inline]
    fn insist<T>(
        &self,
        py: Python<'_>,
        call: &Call<'_, '_>,
        timeout: Option<Duration>,
        attempt: impl Fn(&mut State, &mut Wait) -> PyResult<Result<T, w::SendError>>,
    ) -> PyResult<T> {
        self.0.log_earlier(py)?;
        let Waiting(_, wait) = &mut Waiting(&self.0, Wait::new(timeout));
        loop {
            let tried = self.0.with(|state| match attempt(state, wait)? {
                Ok(sent) => {
                    wait.ticket.take().inspect(|ticket| state.end_wait(*ticket, true));
                    Ok(Ok(sent))
                }
                Err(error) => call.time_limit(state, error, wait).map(Err),
            });
            match (tried??, wait.ticket) {
                (Ok(sent), _) => return Ok(sent),
                (Err(left), ticket) => {
                    ticket.map_or(Ok(()), |ticket| self.0.step(py, left, Want::Turn(ticket)))?;
                }
            }
        }
    }
}

/// The wait of a blocking call. When it is dropped, the next call may try.
struct Waiting<'a>(&'a Shared, Wait);

impl Drop for Waiting<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(ticket) = self.1.ticket {
            // In a closed engine, all calls end anyway.
            let _ = self.0.with(|state| state.end_wait(ticket, false));
        }
    }
}

/// Takes events out of the engine one by one. So those that a loop has not reached stay there.
#[pyclass(frozen, module = "wakeful._native")]
pub(crate) struct Events {
    engine: Py<Engine>,
    /// It ends when this many events have left the inbox. With `u64::MAX`, it waits for events.
    end: u64,
}

#[pymethods]
impl Events {
    fn __iter__(this: Py<Self>) -> Py<Self> {
        this
    }

    fn __next__<'py>(&self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        match self.next(py) {
            // Another thread has closed the engine in the midst of the call.
            Err(error)
                if error.is_instance_of::<errors::ClosedError>(py) && !self.engine.get().0.is_forked() =>
            {
                Ok(None)
            }
            next => next,
        }
    }
}

impl Events {
    fn next<'py>(&self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let Self { engine, end } = self;
        let shared = &engine.get().0;
        while !shared.is_closed() {
            if let Some(event) = engine::take(engine.bind(py).as_super(), *end)? {
                return Ok(Some(event));
            }
            if *end < u64::MAX || shared.with(|state| state.inbox.is_stopped && state.inbox.len() == 0)? {
                break;
            }
            shared.step(py, None, Want::Event)?;
        }
        Ok(None)
    }
}
