//! The events that are dataclasses of `wakeful.events`. Each is kept as the name of its class and its fields.

use std::sync::Arc;

use pyo3::prelude::*;
use pyo3::types::PyTuple;
use wakeful::{self as w, Event, SessionEvent};

use crate::values::{Packet, Peer, RequestId, Session};

#[derive(IntoPyObject)]
pub(crate) enum Field {
    Flag(bool),
    Count(u64),
    Seconds(f64),
    Text(String),
    MaybeText(Option<String>),
    Bytes(Vec<u8>),
    MaybeBytes(Option<Vec<u8>>),
    Peer(Option<Peer>),
    Session(Session),
    Packet(Packet),
    Request(RequestId),
    Object(Py<PyAny>),
}

pub(crate) struct Notice(pub(crate) &'static str, pub(crate) Vec<Field>);

impl Notice {
    pub(crate) fn drained(role: &str, name: &str, is_complete: bool) -> Self {
        Self("Drained", vec![text(role), text(name), Field::Flag(is_complete)])
    }

    pub(crate) fn stopped(unfinished: w::Unfinished, is_complete: bool) -> Self {
        let [replies, requests] =
            [unfinished.replies, unfinished.requests].map(|count| Field::Count(count as u64));
        Self("Stopped", vec![replies, requests, Field::Flag(is_complete)])
    }

    pub(crate) fn into_python(self, py: Python<'_>) -> PyResult<Bound<'_, PyAny>> {
        static EVENTS: pyo3::sync::PyOnceLock<Py<PyModule>> = pyo3::sync::PyOnceLock::new();
        let events = EVENTS.get_or_try_init(py, || py.import("wakeful.events").map(Bound::unbind))?;
        events.bind(py).call_method1(self.0, PyTuple::new(py, self.1)?)
    }

    pub(crate) fn unresolved(end: &w::Registration, name: &wakeful_dns::Name, why: w::ResolveError) -> Self {
        let topology = match end {
            w::Registration::MeshNode(mesh) => mesh.as_str(),
            w::Registration::Server(channel)
            | w::Registration::Client(channel)
            | w::Registration::Publisher(channel)
            | w::Registration::Subscriber(channel) => channel.as_str(),
        };
        Self("Failed", vec![text(topology), text(name), text("unresolved"), text(&why)])
    }

    pub(crate) fn gap(publisher: &w::PublisherInfo, topic: &[u8], missed: u64) -> Self {
        from("Gap", publisher, vec![Field::Bytes(topic.to_vec()), Field::Count(missed)])
    }

    /// Returns the notice of an event that carries no record.
    pub(crate) fn of(event: &Event<'_>) -> Option<Self> {
        Some(match *event {
            Event::Ready { peer } => Self("Ready", vec![who(peer)]),
            Event::StateChanged { peer, state, .. } => Self("StateChanged", vec![who(peer), text(&state)]),
            Event::Missed { peer, asks } => Self("Missed", vec![who(peer), Field::Count(asks.into())]),
            Event::Disconnected { peer, reason, unhandled, .. } => {
                Self("Disconnected", vec![who(peer), text(reason.name()), Field::Count(unhandled)])
            }
            Event::Lost { peer, reason } => {
                let unconfirmed = Field::Count(peer.delivery().map_or(0, w::Delivery::unconfirmed));
                let unhandled = Field::Count(peer.unhandled().unwrap_or(0));
                Self("Lost", vec![who(peer), text(reason.name()), unconfirmed, unhandled])
            }
            Event::Failed { topology, endpoint, failure, .. } => Self(
                "Failed",
                vec![text(topology.as_str()), text(endpoint), text(failure.name()), text(&failure)],
            ),
            Event::Writable { topology, channel, peer, .. } => {
                let channel = Field::MaybeText(channel.map(ToString::to_string));
                Self("Writable", vec![text(topology.as_str()), channel, peer.map_or(Field::Peer(None), who)])
            }
            Event::PublisherReady { publisher } => from("PublisherReady", publisher, vec![]),
            Event::PublisherDisconnected { publisher, .. } => {
                from("PublisherDisconnected", publisher, vec![])
            }
            Event::PublisherLost { publisher, reason } => {
                from("PublisherLost", publisher, vec![text(reason.name())])
            }
            Event::Gap { publisher, topic, missed, .. } => Self::gap(publisher, topic, missed),
            Event::CaughtUp { publisher, filter, run, .. } => from(
                "CaughtUp",
                publisher,
                vec![Field::MaybeBytes(filter.map(<[u8]>::to_vec)), Field::Count(run)],
            ),
            Event::CatchUpUnsupported { publisher, .. } => from("CatchUpUnsupported", publisher, vec![]),
            Event::Subscribers { channel, count, .. } => {
                Self("Subscribers", vec![text(channel), Field::Count(count as u64)])
            }
            Event::Drained { registration, is_complete, .. } => match registration {
                w::Registration::Server(name) => Self::drained("server", name.as_str(), is_complete),
                w::Registration::MeshNode(name) => Self::drained("node", name.as_str(), is_complete),
                _ => return None,
            },
            Event::Stalled { unwatched } => Self("Stalled", vec![Field::Seconds(unwatched.as_secs_f64())]),
            Event::DescriptorsExhausted => Self("DescriptorsExhausted", vec![]),
            Event::DescriptorsFree { lasted } => {
                Self("DescriptorsFree", vec![Field::Seconds(lasted.as_secs_f64())])
            }
            Event::Session(ref event) => return Self::of_session(event),
            _ => return None,
        })
    }

    fn of_session(event: &SessionEvent<'_>) -> Option<Self> {
        let which = |session: &w::Session| Field::Session(Session(Arc::new(session.clone())));
        Some(match *event {
            SessionEvent::Opened { session, .. } => Self("SessionOpened", vec![which(session)]),
            SessionEvent::Writable { session, .. } => Self("SessionWritable", vec![which(session)]),
            SessionEvent::Closed { session, end, text: said, .. } => {
                Self("SessionClosed", vec![which(session), text(end.name()), text(said)])
            }
            SessionEvent::Failed { channel, failure, .. } => {
                Self("DialFailed", vec![text(channel), text(failure.name()), text(&failure)])
            }
            SessionEvent::Drained { channel, is_complete, .. } => {
                Self::drained("listener", channel.as_str(), is_complete)
            }
            _ => return None,
        })
    }
}

fn from(class: &'static str, publisher: &w::PublisherInfo, more: Vec<Field>) -> Notice {
    let source = [text(publisher.channel()), text(publisher.endpoint())];
    Notice(class, source.into_iter().chain(more).collect())
}

fn text(value: &(impl ToString + ?Sized)) -> Field {
    Field::Text(value.to_string())
}

fn who(peer: &w::Peer) -> Field {
    Field::Peer(Some(Peer(Arc::new(peer.clone()))))
}
