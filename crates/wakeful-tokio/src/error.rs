//! How a request fails. Every other call has the errors of the engine.

use std::fmt;

use thiserror::Error;
use wakeful::{DeclineReason, SendError, Unanswered};

use crate::Cause;

/// Why a request got no reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The engine refused the request, and waiting would not help. Nothing was sent.
    #[error("the request was refused: {0}")]
    Refused(SendError),
    /// The time-out passed while the request waited for a ready peer or for room. Nothing was sent.
    /// [`Handle::explain`](crate::Handle::explain) adds why no peer was ready.
    #[error("the request could not be sent in time: {0}")]
    NotSentInTime(SendError),
    /// The peer declined the request. `CapacityExceeded` also means that it has waited too long for a place in a
    /// [pool](wakeful::Client::requests_per_member_max), and was never sent.
    #[error("the request was declined: {0}")]
    Declined(DeclineReason),
    /// The engine accepted the request, and no answer arrived. The peer may have handled it.
    #[error("the request got no answer: {0}")]
    Unanswered(Unanswered),
}

/// A failed request, with the reasons why it found no peer. [`Handle::explain`](crate::Handle::explain) makes it.
///
/// `Debug` prints the same sentence as `Display`, because that is what `unwrap` and an error from `main` show.
#[derive(Clone, Error)]
#[non_exhaustive]
pub struct ExplainedError {
    /// How the request failed.
    pub error: RequestError,
    /// Empty unless the request has failed for lack of a peer.
    pub causes: Vec<Cause>,
}

impl fmt::Display for ExplainedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN_MAX: usize = 8;
        write!(f, "{}", self.error)?;
        for cause in self.causes.iter().take(SHOWN_MAX) {
            write!(f, "; {cause}")?;
        }
        match self.causes.len().saturating_sub(SHOWN_MAX) {
            0 => Ok(()),
            more => write!(f, "; and {more} more"),
        }
    }
}

impl fmt::Debug for ExplainedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
