//! The parts of a received record: their copy in the inbox, and the objects that Python gets.

use std::sync::{Arc, Mutex, OnceLock};

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyMemoryView, PyTuple};
use smallvec::SmallVec;
use wakeful::internal::spares;

use crate::buffers;
use crate::sync::lock;

/// A record of at least this size becomes `bytes` only if the program asks for them. With less, the copy is cheaper than putting it off.
const LARGE_BYTES_MIN: usize = 16 << 10;

/// A copy of a record's parts. A small record needs no allocation.
#[derive(Default)]
pub(crate) struct Copied {
    bytes: SmallVec<u8, 96>,
    lengths: SmallVec<u32, 4>,
}

impl Drop for Copied {
    #[inline]
    fn drop(&mut self) {
        if self.bytes.spilled() {
            spares::give_back(&mut std::mem::take(&mut self.bytes).into_vec());
        }
    }
}

impl AsRef<[u8]> for Copied {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Copied {
    #[inline]
    pub(crate) fn of<'a>(parts: impl IntoIterator<Item = &'a [u8]> + Clone) -> Self {
        let mut copied = Self::default();
        let bytes = parts.clone().into_iter().map(<[u8]>::len).sum();
        if bytes > copied.bytes.capacity() {
            copied.bytes = SmallVec::from_vec(spares::take(bytes));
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

    fn ranges(&self) -> impl ExactSizeIterator<Item = std::ops::Range<usize>> {
        let mut end = 0;
        self.lengths.iter().map(move |&length| {
            end += length as usize;
            end - length as usize..end
        })
    }

    #[inline]
    pub(crate) fn into_python(self, py: Python<'_>) -> PyResult<Content> {
        if self.bytes() < LARGE_BYTES_MIN {
            return self.to_objects(py).map(Content::Small);
        }
        Ok(Content::Large(Box::new(Large {
            copied: Mutex::new(Some(Arc::new(self))),
            objects: OnceLock::new(),
        })))
    }

    #[inline]
    fn to_objects(&self, py: Python<'_>) -> PyResult<Objects> {
        let parts = self.ranges().map(|range| PyBytes::new(py, &self.bytes[range]));
        Ok(match self.lengths.len() {
            1 => Objects::One(PyBytes::new(py, &self.bytes).unbind()),
            _ => Objects::Many(PyTuple::new(py, parts)?.unbind()),
        })
    }
}

/// The parts of a record as `bytes`.
pub(crate) enum Objects {
    One(Py<PyBytes>),
    Many(Py<PyTuple>),
}

/// It has its copy until it has the objects, so that an event which the program keeps holds the record only once.
pub(crate) struct Large {
    copied: Mutex<Option<Arc<Copied>>>,
    objects: OnceLock<Objects>,
}

/// The parts of a record as Python has them.
pub(crate) enum Content {
    Small(Objects),
    Large(Box<Large>),
}

impl Content {
    #[inline]
    fn objects(&self, py: Python<'_>) -> PyResult<&Objects> {
        let Large { copied, objects } = match self {
            Self::Small(objects) => return Ok(objects),
            Self::Large(large) => &**large,
        };
        // Making an object can run a finalizer, so the lock is not held meanwhile.
        let source = lock(copied).clone();
        if let Some(source) = source {
            let _ = objects.set(source.to_objects(py)?);
            *lock(copied) = None;
        }
        Ok(objects.get().expect("the copy goes only after the objects have come"))
    }

    #[inline]
    pub(crate) fn data<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        match self.objects(py)? {
            Objects::One(part) => Ok(part.bind(py).clone().into_any()),
            Objects::Many(parts) => PyBytes::new(py, b"").call_method1("join", (parts,)),
        }
    }

    pub(crate) fn parts<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyTuple>> {
        match self.objects(py)? {
            Objects::One(part) => PyTuple::new(py, [part]),
            Objects::Many(parts) => Ok(parts.bind(py).clone()),
        }
    }

    pub(crate) fn buffers<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyTuple>> {
        let copied = if let Self::Large(large) = self { lock(&large.copied).clone() } else { None };
        let views: PyResult<Vec<_>> = match copied {
            Some(copied) => copied.ranges().map(|range| buffers::lend(py, copied.clone(), range)).collect(),
            None => self.parts(py)?.iter().map(|part| PyMemoryView::from(&part)).collect(),
        };
        PyTuple::new(py, views?)
    }
}
