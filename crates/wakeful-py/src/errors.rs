//! Turns the engine's errors into the exceptions of `wakeful.errors`.

use std::fmt::Display;

use pyo3::{PyErr, import_exception};
use wakeful as w;

import_exception!(wakeful.errors, ArgumentError);
import_exception!(wakeful.errors, ClosedError);
import_exception!(wakeful.errors, ConcurrentUseError);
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

pub(crate) fn io(error: impl Display) -> PyErr {
    IoError::new_err(error.to_string())
}

pub(crate) fn state(error: impl Display) -> PyErr {
    StateError::new_err(error.to_string())
}

pub(crate) fn start(error: w::StartError) -> PyErr {
    match error {
        w::StartError::Config(error) => ArgumentError::new_err(error.to_string()),
        error => io(error),
    }
}

pub(crate) fn register(error: w::RegisterError) -> PyErr {
    let text =
        error.to_string().replace("`Transport::Direct`, `--transport direct`", "`transport=\"direct\"`");
    match error {
        w::RegisterError::Io { .. } => IoError::new_err(text),
        w::RegisterError::Setting(_) | w::RegisterError::MessageLimit { .. } => ArgumentError::new_err(text),
        _ => RegisterError::new_err(text),
    }
}

pub(crate) fn send(error: w::SendError) -> PyErr {
    let text = error.to_string();
    match error {
        w::SendError::WouldBlock | w::SendError::TooManyRequests => WouldBlockError::new_err(text),
        w::SendError::RouteNotConnected(_) => NoRouteError::new_err(text),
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

pub(crate) fn in_use() -> PyErr {
    ConcurrentUseError::new_err(
        "another thread waits in the engine: beside it, only calls that need not wait are possible",
    )
}
