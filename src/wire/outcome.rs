//! Outcomes of requests, as a reply carries them.

use std::fmt;

use super::values::numbered;

numbered! {
    /// The reason why a request failed, as a reply can carry it ([the wire format](crate::manual::wire),
    /// `reply.outcome`).
    ///
    /// The set is closed: no other reason can cross the wire in this major version. So a `match` on it can be
    /// complete.
    pub DeclineReason {
        /// No node serves the requested channel or object.
        NotFound = 0,
        /// The object to create already exists.
        AlreadyExists = 1,
        /// The object has another type than the request expects.
        TypeMismatch = 2,
        /// The requested feature was never configured.
        NotConfigured = 3,
        /// The handler refused the request.
        Rejected = 4,
        /// No node that serves the channel or object is ready.
        Unavailable = 5,
        /// A limit was reached.
        CapacityExceeded = 6,
        /// The request took longer than the caller allowed.
        DeadlineExceeded = 7,
        /// The node is shutting down.
        ShuttingDown = 8,
        /// The peer violated the protocol.
        ProtocolError = 9,
        /// The operation is not allowed in the current state.
        InvalidOperation = 10,
        /// Data that was already accepted is lost.
        DataLost = 11,
        /// The node that got the request failed internally.
        InternalFailure = 12,
    }
}

impl DeclineReason {
    /// Returns the name of the variant.
    pub(crate) const fn name(self) -> &'static str {
        [
            "NotFound",
            "AlreadyExists",
            "TypeMismatch",
            "NotConfigured",
            "Rejected",
            "Unavailable",
            "CapacityExceeded",
            "DeadlineExceeded",
            "ShuttingDown",
            "ProtocolError",
            "InvalidOperation",
            "DataLost",
            "InternalFailure",
        ][self.number() as usize]
    }
}

impl std::error::Error for DeclineReason {}

impl fmt::Display for DeclineReason {
    /// Writes the reason's name, as [the wire format](crate::manual::wire) spells it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The content of a reply: the answer, or the reason why there is none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The payload parts are the answer.
    Reply,
    /// The request failed. The reply has no payload part.
    Failed(DeclineReason),
}

impl Outcome {
    /// Returns the outcome with this number, if there is one: 0 is an answer, and a failure is 1 plus the
    /// number of its reason.
    #[inline]
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        match number.checked_sub(1) {
            None => Some(Self::Reply),
            Some(kind) => DeclineReason::from_number(kind).map(Self::Failed),
        }
    }

    /// Returns the number on the wire.
    #[inline]
    pub(crate) const fn number(self) -> u8 {
        match self {
            Self::Reply => 0,
            Self::Failed(kind) => 1 + kind.number(),
        }
    }
}
