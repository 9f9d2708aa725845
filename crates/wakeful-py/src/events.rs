//! The events that carry records. They are frequent, so they are native classes, and build a field only when it is read.

use std::sync::Arc;

use pyo3::prelude::*;
use smallvec::SmallVec;
use wakeful as w;

use crate::content::Content;
use crate::values::RequestId;

/// Gives a class with a field `content` the members that all records have, and its own. One with a field `origin` also
/// gets those of a call.
macro_rules! record {
    ($class:ident with origin { $($members:tt)* }) => {
        record!($class {
            #[getter]
            fn peer(&self) -> crate::values::Peer {
                crate::values::Peer(Arc::clone(&self.origin.peer))
            }

            #[getter]
            fn channel(&self) -> Option<&str> {
                self.origin.channel.as_deref()
            }

            $($members)*
        });
    };
    ($class:ident { $($members:tt)* }) => {
        #[pymethods]
        impl $class {
            #[classattr]
            fn __match_args__() -> (&'static str,) {
                ("data",)
            }

            /// The only part, or all parts joined.
            #[getter]
            fn data<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
                self.content.data(py)
            }

            #[getter]
            fn parts<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, pyo3::types::PyTuple>> {
                self.content.parts(py)
            }

            /// The parts as read-only views. For a large record, that saves the copy into `bytes`.
            #[getter]
            fn buffers<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, pyo3::types::PyTuple>> {
                self.content.buffers(py)
            }

            fn __repr__(&self, py: Python<'_>) -> PyResult<String> {
                Ok(format!("<{} {}>", stringify!($class), self.content.parts(py)?.repr()?))
            }

            $($members)*
        }
    };
}
pub(crate) use record;

/// Who sent a record, and to which channel. The records of one sender share it.
pub(crate) struct Origin {
    pub(crate) peer: Arc<w::Peer>,
    pub(crate) channel: Option<Box<str>>,
}

/// A one-way message.
#[pyclass(frozen, module = "wakeful")]
pub(crate) struct Message {
    pub(crate) origin: Arc<Origin>,
    pub(crate) content: Content,
}

record!(Message with origin {});

/// The answer to a request.
#[pyclass(frozen, module = "wakeful")]
pub(crate) struct Reply {
    pub(crate) request: w::RequestId,
    pub(crate) content: Content,
}

record!(Reply {
    #[getter]
    fn request(&self) -> RequestId {
        RequestId(self.request)
    }
});

/// A part of a streamed reply.
#[pyclass(frozen, module = "wakeful")]
pub(crate) struct Piece {
    pub(crate) content: Content,
}

record!(Piece {});

/// A published record.
#[pyclass(frozen, module = "wakeful")]
pub(crate) struct Published {
    pub(crate) publisher: Arc<w::PublisherInfo>,
    pub(crate) topic: SmallVec<u8, 16>,
    pub(crate) sequence: Option<w::Sequence>,
    pub(crate) content: Content,
}

record!(Published {
    /// The run of its publisher and its sequence number in its topic, or `None` if it has no number. After a reconnect, a
    /// retained record comes again with the same pair.
    #[getter]
    fn sequence(&self) -> Option<(u64, u64)> {
        self.sequence.map(|it| (it.run, it.number))
    }

    #[getter]
    fn topic(&self) -> &[u8] {
        &self.topic
    }

    #[getter]
    fn channel(&self) -> &str {
        self.publisher.channel().as_str()
    }

    /// The endpoint of the publisher.
    #[getter]
    fn endpoint(&self) -> &str {
        self.publisher.endpoint().as_str()
    }
});
