//! Pending requests: those that this host sent, and those that it has to answer. The caller passes the time
//! to this module as an argument. The module knows no socket, no record, no topology and no host.

pub(crate) mod deadlines;
pub(crate) mod followed;
pub(crate) mod holds;
pub(crate) mod incoming;
pub(crate) mod keys;
pub(crate) mod outgoing;
pub(crate) mod overdue;
pub(crate) mod overload;
mod pending;
pub(crate) mod places;
pub(crate) mod streams;

pub use incoming::{ReplyError, ReplyId, ReplyToken};
pub use outgoing::RequestId;

/// The limit on pending requests is reached. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no more than {most} requests may be pending")]
pub(crate) struct Full {
    /// The limit that was reached, for one connection or for all.
    pub(crate) most: u32,
}
