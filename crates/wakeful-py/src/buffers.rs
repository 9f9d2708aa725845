//! Python's buffer protocol in both directions, so that a large payload needs no copy of its own. This is the only `unsafe` code of the package.
#![allow(unsafe_code)]

use std::ffi::c_int;
use std::ops::Range;
use std::sync::Arc;

use pyo3::buffer::PyUntypedBuffer;
use pyo3::ffi;
use pyo3::prelude::*;
use pyo3::types::PyMemoryView;

/// The memory of a Python object, which cannot be freed or resized until this is dropped.
pub(crate) struct Borrowed(PyUntypedBuffer);

impl Borrowed {
    /// Returns `None` unless the object is a buffer whose bytes follow each other.
    pub(crate) fn of(value: &Bound<'_, PyAny>) -> Option<Self> {
        PyUntypedBuffer::get(value).ok().filter(|it| it.is_c_contiguous() && it.len_bytes() > 0).map(Self)
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        // SAFETY: The buffer is contiguous, not empty, and stays exported. As with `socket.send`, the program must not write to it during the call.
        unsafe { std::slice::from_raw_parts(self.0.buf_ptr().cast(), self.0.len_bytes()) }
    }
}

/// Lends some bytes of their owner to Python, and keeps it alive.
#[pyclass(frozen, module = "wakeful._native")]
struct Lent(Arc<dyn AsRef<[u8]> + Send + Sync>, Range<usize>);

#[pymethods]
impl Lent {
    unsafe fn __getbuffer__(this: Bound<'_, Self>, view: *mut ffi::Py_buffer, flags: c_int) -> PyResult<()> {
        let Self(owner, range) = this.get();
        let bytes = &(**owner).as_ref()[range.clone()];
        let (start, length) = (bytes.as_ptr().cast_mut().cast(), bytes.len().cast_signed());
        // SAFETY: Python passes a valid view. It is read-only, and holds a reference to `this`, whose bytes never change or move.
        let result = unsafe { ffi::PyBuffer_FillInfo(view, this.as_ptr(), start, length, 1, flags) };
        if result == 0 { Ok(()) } else { Err(PyErr::fetch(this.py())) }
    }
}

/// Returns a read-only view of some bytes.
pub(crate) fn lend(
    py: Python<'_>,
    owner: Arc<dyn AsRef<[u8]> + Send + Sync>,
    range: Range<usize>,
) -> PyResult<Bound<'_, PyMemoryView>> {
    PyMemoryView::from(Bound::new(py, Lent(owner, range))?.as_any())
}
