//! One attempt to send a message, a request or a published record, and how long a refused call may wait. All forms use both.

use std::cell::Cell;
use std::time::{Duration, Instant};

use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyString, PyTuple};
use smallvec::SmallVec;
use wakeful::internal::{Caller, Goal, Source, Ticket, count_unsent, note_wait, place_wait_max};
use wakeful::{self as w, SendError};

use crate::arguments::{self, Parts, parse};
use crate::clock::now;
use crate::errors;
use crate::inbox::Receiver;
use crate::state::State;
use crate::values::{Packet, Peer, Session, Target};

/// A call without a time-out waits so long for a peer to become ready.
const ROUTE_WAIT: Duration = Duration::from_secs(5);
/// A thread or a coroutine makes one call at a time, and is woken by its ticket.
const CALLER: (Caller, &()) = (Caller::Single, &());
thread_local! {
    /// The beginning of the one such wait that the calls of this thread share.
    static SHARED_WAIT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Lets the calls of this thread share one wait for a peer from now on, or ends that.
#[pyfunction]
pub(crate) fn share_route_wait(is_shared: bool) {
    SHARED_WAIT.set(is_shared.then(now));
}

enum Destination<'a> {
    Channel(&'a str),
    Target(w::Target<'a>),
}

enum Form<'a, 'py> {
    Record(Destination<'a>, Parts<'py>),
    Packet(w::SessionId, Bound<'py, Packet>),
    Published(&'a Topic, Parts<'py>),
}

/// The destination of `publish_wait`.
#[pyclass(frozen, module = "wakeful._native")]
pub(crate) struct Topic {
    channel: w::ChannelName,
    name: SmallVec<u8, 16>,
}

#[pymethods]
impl Topic {
    #[new]
    pub(crate) fn new(channel: &str, name: &Bound<'_, PyAny>) -> PyResult<Self> {
        Ok(Self { channel: parse("channel", channel)?, name: arguments::topic(name)?.as_bytes().into() })
    }
}

pub(crate) struct Call<'a, 'py>(Form<'a, 'py>);

/// Returns the channel of this name, and remembers it.
#[inline]
pub(crate) fn channel<'a>(last: &'a mut Option<w::ChannelName>, name: &str) -> PyResult<&'a w::ChannelName> {
    let known = last.take().filter(|last| last.as_str() == name);
    Ok(last.insert(known.map_or_else(|| parse("channel", name), Ok)?))
}

impl Destination<'_> {
    #[inline]
    fn target<'a>(&'a self, last: &'a mut Option<w::ChannelName>) -> PyResult<w::Target<'a>> {
        Ok(match self {
            Self::Channel(name) => w::Target::Channel(channel(last, name)?),
            Self::Target(target) => *target,
        })
    }
}

impl<'a, 'py> Call<'a, 'py> {
    #[inline]
    pub(crate) fn read(to: &'a Bound<'py, PyAny>, parts: &Bound<'py, PyTuple>) -> PyResult<Self> {
        let destination = if let Ok(name) = to.cast_exact::<PyString>() {
            Destination::Channel(name.to_str()?)
        } else if let Ok(target) = to.cast::<Target>() {
            Destination::Target(target.get().lend())
        } else if let Ok(peer) = to.cast::<Peer>() {
            Destination::Target(peer.get().0.connection().into())
        } else if let Ok(session) = to.cast::<Session>() {
            let (packet,) =
                parts.extract().map_err(|_| PyTypeError::new_err("a session takes one Packet"))?;
            return Ok(Self(Form::Packet(session.get().0.id(), packet)));
        } else if let Ok(topic) = to.cast::<Topic>() {
            return Ok(Self(Form::Published(topic.get(), Parts::read(parts)?)));
        } else if let Ok(name) = to.cast::<PyString>() {
            Destination::Channel(name.to_str()?)
        } else {
            return Err(PyTypeError::new_err(
                "a call goes to a channel's name, a Target, a Peer or a Session",
            ));
        };
        Ok(Self(Form::Record(destination, Parts::read(parts)?)))
    }

    /// Tries a message, unless it must wait for older ones. The caller must end that wait with `State::end_wait`.
    #[inline]
    pub(crate) fn send(&self, state: &mut State, wait: &mut Wait) -> PyResult<Result<(), SendError>> {
        let may_wait = state.begin_call(true);
        let mut last = state.channel.take();
        let sent = match &self.0 {
            Form::Record(to, parts) => {
                let (to, parts) = (to.target(&mut last)?, &parts.slices());
                wait.in_order(
                    state,
                    Goal::Call { to, parts, is_request: false, timeout: wait.timeout },
                    |state| {
                        // Only this call of the engine lets a message join a frame without a system call.
                        if may_wait {
                            state.engine.send(to, parts)
                        } else {
                            state.call(may_wait, |outbox, _| outbox.send(to, parts))
                        }
                    },
                )
            }
            Form::Packet(to, packet) => wait.in_order(state, Goal::Session(*to, false), |state| {
                state.call(may_wait, |outbox, _| packet.get().lend(|packet| outbox.push(*to, packet)))
            }),
            Form::Published(to, parts) => wait.in_order(state, Goal::Topic(&to.channel, &to.name), |state| {
                state.call(may_wait, |outbox, _| outbox.try_publish(&to.channel, &to.name, &parts.slices()))
            }),
        };
        state.channel = last;
        Ok(sent)
    }

    /// Does the same for a request.
    pub(crate) fn request(
        &self,
        state: &mut State,
        wait: &mut Wait,
        receiver: Receiver,
    ) -> PyResult<Result<w::RequestId, SendError>> {
        let timeout = arguments::request_time(wait.left())?;
        let is_large = matches!(&self.0, Form::Record(_, parts) if parts.is_large());
        let may_wait = state.begin_call(is_large || receiver != Receiver::Caller);
        let mut last = state.channel.take();
        let sent = match &self.0 {
            Form::Record(to, parts) => {
                let (to, parts, waited) = (to.target(&mut last)?, &parts.slices(), wait.waited());
                wait.in_order(
                    state,
                    Goal::Call { to, parts, is_request: true, timeout: wait.timeout },
                    |state| {
                        state.call(may_wait, |outbox, _| {
                            let request = if receiver == Receiver::Stream {
                                outbox.request_stream(to, parts, timeout)?
                            } else {
                                outbox.request(to, parts, timeout)?
                            };
                            waited.inspect(|waited| note_wait(outbox, request, *waited));
                            Ok(request)
                        })
                    },
                )
            }
            Form::Packet(..) if receiver == Receiver::Stream => Err(SendError::Unsupported),
            Form::Packet(to, packet) => wait.in_order(state, Goal::Session(*to, true), |state| {
                state.call(may_wait, |outbox, _| {
                    packet.get().lend(|packet| outbox.session_request(*to, packet, timeout))
                })
            }),
            Form::Published(..) => Err(SendError::Unsupported),
        };
        state.channel = last;
        let Ok(request) = sent else { return Ok(sent) };
        state.inbox.pending.insert(request, receiver);
        if receiver == Receiver::Stream {
            state.inbox.streams.open(request);
        }
        if state.inbox.has_paused() {
            let outbox = &mut state.engine.outbox();
            let callee = if let Form::Packet(to, _) = self.0 {
                Some(Source::Session(to))
            } else {
                Source::of_callee(outbox, request)
            };
            state.inbox.review_pauses(callee, outbox);
        }
        Ok(sent)
    }

    /// Returns how much longer a refused call may wait, or its exception. `None` is no limit.
    pub(crate) fn time_limit(
        &self,
        state: &mut State,
        error: SendError,
        wait: &mut Wait,
    ) -> PyResult<Option<Duration>> {
        let is_fixed =
            matches!(self.0, Form::Packet(..) | Form::Record(Destination::Target(w::Target::Peer(_)), _));
        let (unrouted, left) = (wait.unrouted.take(), wait.begin());
        let left = match error {
            // Its time ran out during the attempt.
            _ if wait.ticket.is_none() => Some(Duration::ZERO),
            SendError::WouldBlock | SendError::TooManyRequests => left,
            SendError::RouteNotConnected(_) if !is_fixed => {
                let since = *wait.unrouted.insert(unrouted.unwrap_or_else(now));
                let since = SHARED_WAIT.get().unwrap_or(since);
                left.or(Some(ROUTE_WAIT.saturating_sub(now() - since)))
            }
            _ => Some(Duration::ZERO),
        };
        let is_in_pool = wait.ticket.is_some_and(|ticket| state.inbox.waiting.is_in_pool(ticket));
        let until_cut = wait.until_cut().filter(|_| is_in_pool);
        if let (SendError::WouldBlock, Some(Duration::ZERO), Form::Record(to, _)) =
            (error, until_cut, &self.0)
        {
            let mut channel = None;
            count_unsent(
                &mut state.engine.outbox(),
                to.target(&mut channel)?,
                wait.waited().unwrap_or_default(),
            );
            return Err(errors::DeclinedError::new_err(w::DeclineReason::CapacityExceeded.to_string()));
        }
        if left == Some(Duration::ZERO) {
            state.inbox.wants_writable |= error == SendError::WouldBlock;
            return Err(self.refusal(state, error));
        }
        Ok(until_cut.filter(|cut| !cut.is_zero()).or(left))
    }

    /// Returns the exception of a refusal. If there is no route, it names the topology and its latest failure.
    fn refusal(&self, state: &State, error: SendError) -> PyErr {
        use w::Target::{Channel, Keyed, MeshChannel, MeshKeyed, Node, Server};
        let to = match (&self.0, error) {
            (Form::Record(Destination::Channel(name), _), SendError::UnknownChannel) => {
                let hint = format!("call that of a mesh as Target({name:?}, mesh=...)");
                return errors::SendError::new_err(format!("{name}: {error}; {hint}"));
            }
            (Form::Record(to, _), SendError::RouteNotConnected(_)) => to,
            _ => return errors::send(error),
        };
        let name = match to {
            Destination::Channel(name) => name,
            Destination::Target(Channel(channel) | Keyed(channel, _) | Server(channel, _)) => {
                channel.as_str()
            }
            Destination::Target(MeshChannel(mesh, _) | MeshKeyed(mesh, ..) | Node(mesh, _)) => mesh.as_str(),
            Destination::Target(_) => return errors::send(error),
        };
        let is_called = |end: &w::Registration| match end {
            w::Registration::Client(channel) => channel.as_str() == name,
            w::Registration::MeshNode(mesh) => mesh.as_str() == name,
            _ => false,
        };
        let names =
            state.names.iter().filter(|(end, _)| is_called(end)).flat_map(|(_, names)| names.unresolved());
        let failure =
            state.inbox.failures.get(name).map(|failure| format!("; the latest attempt, to {failure}"));
        let causes: String = names.map(|(host, why)| format!("; {host}: {why}")).chain(failure).collect();
        errors::NoRouteError::new_err(format!("{name}: {error}{causes}"))
    }
}

/// The time that a call has spent on refusals.
#[pyclass(module = "wakeful._native")]
pub(crate) struct Wait {
    timeout: Option<Duration>,
    begun: Option<Instant>,
    /// Since when the call has had no route.
    unrouted: Option<Instant>,
    /// The seconds after which the call must be tried again at the latest.
    #[pyo3(get)]
    pub(crate) seconds: Option<f64>,
    /// Its position among the calls that wait.
    pub(crate) ticket: Option<Ticket>,
}

#[pymethods]
impl Wait {
    #[getter(ticket)]
    fn ticket_number(&self) -> Option<u64> {
        self.ticket.map(|ticket| ticket.0)
    }
}

impl Wait {
    #[inline]
    pub(crate) fn new(timeout: Option<Duration>) -> Self {
        Self { timeout, begun: None, unrouted: None, seconds: None, ticket: None }
    }

    /// Starts the time, unless it runs. Returns what is left.
    pub(crate) fn begin(&mut self) -> Option<Duration> {
        let left = self.left();
        self.begun.get_or_insert_with(now);
        left
    }

    pub(crate) fn left(&self) -> Option<Duration> {
        Some(self.timeout?.saturating_sub(self.waited().unwrap_or_default()))
    }

    fn waited(&self) -> Option<Duration> {
        self.begun.map(|begun| now() - begun)
    }

    /// Returns how much longer a request to a pool may wait for a place.
    fn until_cut(&self) -> Option<Duration> {
        Some(place_wait_max(self.timeout?).saturating_sub(self.waited().unwrap_or_default()))
    }

    /// Makes a call, unless it is not its turn. If it has to wait, it has a ticket afterwards.
    #[inline]
    fn in_order<T>(
        &mut self,
        state: &mut State,
        goal: Goal<'_>,
        call: impl FnOnce(&mut State) -> Result<T, SendError>,
    ) -> Result<T, SendError> {
        let is_alone = self.ticket.is_none() && state.inbox.waiting.is_clear(&state.engine);
        // A message whose time is over asks the engine itself, because only that refusal is followed by `Writable`.
        let is_last = |wait: &Self| {
            !matches!(goal, Goal::Call { is_request: true, .. }) && wait.left() == Some(Duration::ZERO)
        };
        if !is_alone && !is_last(self) {
            let error = state.inbox.waiting.holds_back(&mut state.engine, goal, &mut self.ticket, CALLER);
            state.wake_waiting();
            error.map_or(Ok(()), Err)?;
        }
        call(state).inspect_err(|error| {
            if goal.outlasts(*error) && !is_last(self) {
                state.inbox.waiting.refuse(&mut state.engine, goal, &mut self.ticket, CALLER, *error);
                state.wake_waiting();
            }
        })
    }
}

/// Ends a request whose caller has stopped waiting.
pub(crate) fn give_up(state: &mut State, request: w::RequestId) {
    state.inbox.answers.retain(|(answered, _)| *answered != request);
    if let Some(receiver) = state.inbox.pending.get_mut(&request) {
        *receiver = Receiver::Nobody;
        state.engine.cancel(request);
        // Only a turn tells the server.
        let _ = state.turn(None);
        state.ring();
    }
}
