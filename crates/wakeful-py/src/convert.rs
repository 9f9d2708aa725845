//! Turns what has waited in the inbox into Python's objects.

use std::sync::Arc;

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use wakeful as w;

use crate::answers::{Duty, Request, SessionRequest};
use crate::errors;
use crate::events::{Message, Published, Reply};
use crate::inbox::{Item, Outcome};
use crate::notices::{Field, Notice};
use crate::shared::Shared;
use crate::values::{RequestId, Session};

impl Outcome {
    /// Returns the reply, or the exception of the request.
    pub(crate) fn into_python(self, py: Python<'_>, request: w::RequestId) -> PyResult<Bound<'_, PyAny>> {
        match self {
            Self::Reply(copied) => Reply { request, content: copied.into_python(py)? }.into_bound_py_any(py),
            Self::Packet(packet) => packet.into_bound_py_any(py),
            Self::Declined(reason) => Err(errors::DeclinedError::new_err(reason.to_string())),
            Self::Failed(payload) => Err(errors::SessionFailedError::new_err(payload)),
            Self::Unanswered(why) => Err(errors::unanswered(why)),
        }
    }
}

impl Item {
    /// `engine` is the object that owns `shared`.
    #[inline]
    pub(crate) fn into_python<'py>(
        self,
        engine: &Bound<'py, PyAny>,
        shared: &Arc<Shared>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let py = engine.py();
        let notice = match self {
            Self::Message(origin, copied, _) => {
                return Message { origin, content: copied.into_python(py)? }.into_bound_py_any(py);
            }
            Self::Request(origin, copied, token) => {
                let duty = Duty::new(engine, shared, token);
                return Request { origin, content: copied.into_python(py)?, duty }.into_bound_py_any(py);
            }
            Self::Published(publisher, topic, (copied, sequence), _) => {
                return Published { publisher, topic, sequence, content: copied.into_python(py)? }
                    .into_bound_py_any(py);
            }
            Self::SessionRequest(session, packet, token) => {
                let duty = Duty::new(engine, shared, token);
                return SessionRequest { session, packet: Py::new(py, packet)?, duty }.into_bound_py_any(py);
            }
            Self::Ended(request, outcome) => {
                let id = Field::Request(RequestId(request));
                match outcome.into_python(py, request) {
                    Ok(reply) if reply.is_instance_of::<Reply>() => return Ok(reply),
                    Ok(packet) => Notice("SessionReply", vec![id, Field::Object(packet.unbind())]),
                    Err(error) => {
                        Notice("RequestFailed", vec![id, Field::Object(error.into_value(py).into_any())])
                    }
                }
            }
            Self::SessionPacket(class, session, packet) => {
                Notice(class, vec![Field::Session(Session(session)), Field::Packet(packet)])
            }
            Self::Dropped { published, other } => {
                Notice("Dropped", vec![Field::Count(published), Field::Count(other)])
            }
            Self::Gap(publisher, topic, missed) => Notice::gap(&publisher, &topic, missed),
            Self::Notice(notice) => notice,
        };
        notice.into_python(py)
    }
}
