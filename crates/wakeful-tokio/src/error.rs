//! How a request fails. Every other call has the errors of the engine.

use thiserror::Error;
use wakeful::{DeclineReason, SendError, Unanswered};

/// Why a request got no reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The engine refused the request, and waiting would not help. Nothing was sent.
    #[error("the request was refused: {0}")]
    Refused(SendError),
    /// The time-out passed while the request waited for a ready peer or for room. Nothing was sent.
    #[error("the request could not be sent in time: {0}")]
    NotSentInTime(SendError),
    /// The peer declined the request.
    #[error("the request was declined: {0}")]
    Declined(DeclineReason),
    /// The engine accepted the request, and no answer arrived. The peer may have handled it.
    #[error("the request got no answer: {0}")]
    Unanswered(Unanswered),
}
