//! The native module of the Python package `wakeful`.
//!
//! All forms share one mechanism. A turn copies its events into a bounded inbox and calls no Python code, so any thread
//! can run it, with or without the GIL. The program takes the events out between turns.
#![allow(clippy::needless_pass_by_value, reason = "PyO3 hands arguments over by value")]

mod answers;
mod arguments;
mod blocking;
mod buffers;
mod calls;
mod clock;
mod closing;
mod content;
mod convert;
mod engine;
mod errors;
mod events;
mod inbox;
mod logs;
mod notices;
mod process;
mod progress;
mod register;
mod shared;
mod state;
mod streams;
mod sync;
mod values;
mod waiters;

#[pyo3::pymodule(gil_used = false)]
mod _native {
    use pyo3::prelude::*;

    #[pymodule_export]
    use crate::answers::{Request, SessionRequest};
    #[pymodule_export]
    use crate::blocking::{Engine, Events};
    #[pymodule_export]
    use crate::calls::share_route_wait;
    #[pymodule_export]
    use crate::calls::{Topic, Wait};
    #[pymodule_export]
    use crate::engine::BaseEngine;
    #[pymodule_export]
    use crate::events::{Message, Piece, Published, Reply};
    #[pymodule_export]
    use crate::shared::{close_all, has_engines};
    #[pymodule_export]
    use crate::streams::{Awaited, Pieces};
    #[pymodule_export]
    use crate::values::{Packet, Peer, RequestId, Session, Target, Tls};

    #[pymodule_init]
    fn init(module: &Bound<'_, PyModule>) -> PyResult<()> {
        crate::logs::install();
        module.setattr("VERSION", env!("CARGO_PKG_VERSION"))
    }
}
