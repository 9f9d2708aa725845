//! One attempt to send a message, a request or a published record, and how long a refused call may wait. All forms use both.

use std::thread;
use std::time::{Duration, Instant};

use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyString, PyTuple};
use smallvec::SmallVec;
use wakeful::internal::{Ticket, count_unsent, note_wait, place_wait_max};
use wakeful::{self as w, SendError};

use crate::arguments::{self, Parts, parse};
use crate::errors;
use crate::inbox::Receiver;
use crate::state::{State, now};
use crate::values::{Packet, Peer, Session, Target};

/// A call without a time-out waits so long for a peer to become ready.
const ROUTE_WAIT: Duration = Duration::from_secs(5);

enum Destination<'a> {
    Channel(&'a str),
    Target(w::Target<'a>),
}

enum Form<'a, 'py> {
    Record(Destination<'a>, Parts<'py>),
    Packet(w::SessionId, Bound<'py, Packet>),
    Published(&'a Topic, Parts<'py>),
}

/// The destination of `publish_wait`. Calls for the same topic wait in one line.
#[pyclass(frozen, eq, hash, module = "wakeful._native")]
#[derive(PartialEq, Hash)]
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

    #[inline]
    pub(crate) fn send(&self, state: &mut State) -> PyResult<Result<(), SendError>> {
        let may_wait = state.begin_call(true);
        let mut last = state.channel.take();
        let sent = match &self.0 {
            // Only this call of the engine lets a message join a frame without a system call.
            Form::Record(to, parts) if may_wait => state.engine.send(to.target(&mut last)?, &parts.slices()),
            Form::Record(to, parts) => {
                let to = to.target(&mut last)?;
                state.call(may_wait, |outbox, _| outbox.send(to, &parts.slices()))
            }
            Form::Packet(to, packet) => {
                state.call(may_wait, |outbox, _| packet.get().lend(|packet| outbox.push(*to, packet)))
            }
            Form::Published(to, parts) => {
                state.call(may_wait, |outbox, _| outbox.try_publish(&to.channel, &to.name, &parts.slices()))
            }
        };
        state.channel = last;
        Ok(sent)
    }

    /// Tries a request, unless it must wait for older ones in a pool. The caller must end that wait with `State::leave_pool`.
    pub(crate) fn request(
        &self,
        state: &mut State,
        wait: &mut Wait,
        receiver: Receiver,
    ) -> PyResult<Result<w::RequestId, SendError>> {
        let timeout = arguments::request_time(wait.left())?;
        let is_large = matches!(&self.0, Form::Record(_, parts) if parts.is_large());
        let may_wait = state.begin_call(is_large || receiver == Receiver::Inbox);
        let mut last = state.channel.take();
        let sent = match &self.0 {
            Form::Record(to, parts) => {
                let (to, waited) = (to.target(&mut last)?, wait.waited());
                wait.in_order(state, to, |state| {
                    state.call(may_wait, |outbox, _| {
                        let request = outbox.request(to, &parts.slices(), timeout)?;
                        waited.inspect(|waited| note_wait(outbox, request, *waited));
                        Ok(request)
                    })
                })
            }
            Form::Packet(to, packet) => state.call(may_wait, |outbox, _| {
                packet.get().lend(|packet| outbox.session_request(*to, packet, timeout))
            }),
            Form::Published(..) => Err(SendError::Unsupported),
        };
        state.channel = last;
        state.inbox.wants_place |= sent == Err(SendError::TooManyRequests);
        if let Ok(request) = sent {
            state.inbox.pending.insert(request, receiver);
        }
        state.regulate();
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
            SendError::WouldBlock | SendError::TooManyRequests => left,
            SendError::RouteNotConnected(_) if !is_fixed => {
                let since = *wait.unrouted.insert(unrouted.unwrap_or_else(now));
                left.or(Some(ROUTE_WAIT.saturating_sub(now() - since)))
            }
            _ => Some(Duration::ZERO),
        };
        let until_cut = wait.until_cut();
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
    /// Its position among the requests that wait for a pool.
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
        Some(place_wait_max(self.ticket.and(self.timeout)?).saturating_sub(self.waited().unwrap_or_default()))
    }

    /// Calls `send`, unless the request is for a pool and it is not its turn. If such a request has to wait, it has a ticket.
    #[inline]
    fn in_order(
        &mut self,
        state: &mut State,
        to: w::Target<'_>,
        send: impl FnOnce(&mut State) -> Result<w::RequestId, SendError>,
    ) -> Result<w::RequestId, SendError> {
        if (self.ticket.is_some() || !state.inbox.pools.is_empty())
            && let Some(error) = self.join(state, to).and_then(|ticket| state.inbox.pools.holds_back(ticket))
        {
            return Err(error);
        }
        send(state).inspect_err(|error| {
            // Later requests take on the line's error, so it must be no fault of this one.
            if !matches!(
                error,
                SendError::WouldBlock | SendError::TooManyRequests | SendError::RouteNotConnected(_)
            ) {
                return;
            }
            if let Some(ticket) = self.ticket.or_else(|| self.join(state, to)) {
                state.inbox.pools.block(ticket, *error);
                state.followers.wake(&state.inbox);
            }
        })
    }

    /// Joins the requests that wait for a pool, if the target is one.
    #[cold]
    fn join(&mut self, state: &mut State, to: w::Target<'_>) -> Option<Ticket> {
        let thread = state.bell.is_none().then(|| thread::current().id());
        if self.ticket.is_none() && thread.is_some() {
            // A signal handler must not wait for the call that it has interrupted. That one joins again, with its ticket.
            state.inbox.pools.retain(|other| *other != thread);
        }
        self.ticket = state.inbox.pools.join(&state.engine, to, self.ticket, thread);
        state.followers.wake(&state.inbox);
        self.ticket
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
