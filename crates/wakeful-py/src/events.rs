//! The events that carry records. They are frequent, so they are native classes, and build a field only when it is read.

use std::sync::Arc;

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyTuple};
use smallvec::SmallVec;
use wakeful as w;

use crate::values::RequestId;

/// A copy of a record's parts. A small record needs no allocation.
#[derive(Default)]
pub(crate) struct Copied {
    bytes: SmallVec<u8, 96>,
    lengths: SmallVec<u32, 4>,
}

impl Copied {
    #[inline]
    pub(crate) fn of<'a>(parts: impl IntoIterator<Item = &'a [u8]> + Clone) -> Self {
        let mut copied = Self::default();
        // `reserve` would round up to a power of two.
        let bytes = parts.clone().into_iter().map(<[u8]>::len).sum();
        if bytes > copied.bytes.capacity() {
            copied.bytes.grow(bytes);
        }
        for part in parts {
            copied.bytes.extend_from_slice_copy(part);
            copied.lengths.push(part.len() as u32);
        }
        copied
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn parts(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        let mut rest = &self.bytes[..];
        self.lengths.iter().map(move |&length| {
            let part;
            (part, rest) = rest.split_at(length as usize);
            part
        })
    }

    #[inline]
    pub(crate) fn to_python(&self, py: Python<'_>) -> PyResult<Content> {
        Ok(match self.lengths.len() {
            1 => Content::One(PyBytes::new(py, &self.bytes).unbind()),
            _ => Content::Many(PyTuple::new(py, self.parts().map(|part| PyBytes::new(py, part)))?.unbind()),
        })
    }
}

/// The parts of a record as Python has them.
pub(crate) enum Content {
    One(Py<PyBytes>),
    Many(Py<PyTuple>),
}

impl Content {
    #[inline]
    pub(crate) fn data<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        match self {
            Self::One(part) => Ok(part.bind(py).clone().into_any()),
            Self::Many(parts) => PyBytes::new(py, b"").call_method1("join", (parts,)),
        }
    }

    pub(crate) fn parts<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyTuple>> {
        match self {
            Self::One(part) => PyTuple::new(py, [part]),
            Self::Many(parts) => Ok(parts.bind(py).clone()),
        }
    }
}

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
