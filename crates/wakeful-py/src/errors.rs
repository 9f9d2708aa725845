//! Turns the engine's errors into the exceptions of `wakeful.errors`.

use std::fmt::Display;

use pyo3::{PyErr, import_exception};
use wakeful as w;

import_exception!(wakeful.errors, ArgumentError);
import_exception!(wakeful.errors, ClosedError);

import_exception!(wakeful.errors, DeclinedError);
import_exception!(wakeful.errors, ForkedError);
import_exception!(wakeful.errors, IoError);
import_exception!(wakeful.errors, NoRouteError);
import_exception!(wakeful.errors, RegisterError);
import_exception!(wakeful.errors, RequestTimeoutError);
import_exception!(wakeful.errors, SendError);
import_exception!(wakeful.errors, SessionFailedError);
import_exception!(wakeful.errors, ShuttingDownError);
import_exception!(wakeful.errors, StateError);
import_exception!(wakeful.errors, TooLargeError);
import_exception!(wakeful.errors, UnansweredError);
import_exception!(wakeful.errors, WouldBlockError);

pub(crate) fn argument(name: &str, why: impl Display) -> PyErr {
    ArgumentError::new_err(format!("{name}: {why}"))
}

pub(crate) fn io(error: impl Into<Os>) -> PyErr {
    let Os(text, errno) = error.into();
    IoError::new_err((text, errno))
}

pub(crate) fn unresolved(name: &str, why: impl Display) -> PyErr {
    IoError::new_err(format!("{name}: {why}"))
}

/// The text of an error of the system, and its `errno`: a number, or a name in Python's module of that name.
pub(crate) struct Os(String, Option<Errno>);

#[derive(pyo3::IntoPyObject)]
enum Errno {
    Number(i32),
    Name(&'static str),
}

impl From<std::io::Error> for Os {
    fn from(error: std::io::Error) -> Self {
        Self(error.to_string(), error.raw_os_error().map(Errno::Number))
    }
}

impl From<w::IoError> for Os {
    fn from(error: w::IoError) -> Self {
        let name = match error {
            w::IoError::System { errno } => return Self(error.to_string(), Some(Errno::Number(errno))),
            w::IoError::AddressInUse => Some("EADDRINUSE"),
            w::IoError::AddressUnavailable => Some("EADDRNOTAVAIL"),
            w::IoError::PermissionDenied => Some("EACCES"),
            w::IoError::NoSuchPath => Some("ENOENT"),
            w::IoError::TooManySockets => Some("EMFILE"),
            w::IoError::OutOfMemory => Some("ENOMEM"),
            w::IoError::Unsupported => Some("EPROTONOSUPPORT"),
            _ => None,
        };
        Self(error.to_string(), name.map(Errno::Name))
    }
}

pub(crate) fn state(error: impl Display) -> PyErr {
    StateError::new_err(error.to_string())
}

pub(crate) fn start(error: w::StartError) -> PyErr {
    match error {
        w::StartError::Config(_) | w::StartError::NeedsDirect { .. } | w::StartError::Unavailable { .. } => {
            ArgumentError::new_err(error.to_string())
        }
        w::StartError::Io(cause) => io(Os(error.to_string(), Os::from(cause).1)),
        error => io(Os(error.to_string(), None)),
    }
}

pub(crate) fn register(error: w::RegisterError) -> PyErr {
    let text =
        error.to_string().replace("`Transport::Direct`, `--transport direct`", "`transport=\"direct\"`");
    match error {
        w::RegisterError::Io { error, .. } => io(Os(text, Os::from(error).1)),
        w::RegisterError::Setting(_) | w::RegisterError::MessageLimit { .. } => ArgumentError::new_err(text),
        _ => RegisterError::new_err(text),
    }
}

pub(crate) fn send(error: w::SendError) -> PyErr {
    let text = error.to_string();
    match error {
        w::SendError::WouldBlock | w::SendError::TooManyRequests => WouldBlockError::new_err(text),
        w::SendError::RouteNotConnected(_) => NoRouteError::new_err(text),
        w::SendError::OutOfMemory => pyo3::exceptions::PyMemoryError::new_err(text),
        w::SendError::TooLarge { .. } | w::SendError::TooManyParts { .. } => TooLargeError::new_err(text),
        w::SendError::ShuttingDown => ShuttingDownError::new_err(text),
        _ => SendError::new_err(text),
    }
}

pub(crate) fn unanswered(why: w::Unanswered) -> PyErr {
    match why {
        w::Unanswered::TimedOut => RequestTimeoutError::new_err(why.name()),
        _ => UnansweredError::new_err(why.name()),
    }
}
