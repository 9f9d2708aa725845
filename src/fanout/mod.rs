//! The state machines of both ends of a fanout channel. They know no socket, read no clock, and do not see `Core`.
//!
//! # The subscriber
//!
//! `protocol/fanout/feeds.rs` runs these, and `turn/published.rs` delivers their records.
//!
//! | module | job |
//! |---|---|
//! | `subscription` | what all connections of a subscriber share: its filters, and the runs of its publishers |
//! | `filters` | matches a topic against those filters |
//! | `feed` | one connection: checks its frames, follows its markers, and drains it |
//! | `effects` | what a feed asks the engine to do |
//! | `gaps` | follows the sequence numbers of each topic |
//! | `known` | the names of those topics, listed by their filters |
//! | `conflation` | keeps the newest record of each topic under `keep_latest` |
//! | `pacing` | decides when that is delivered |
//! | `publisher_info` | the host's view of a publisher |
//!
//! # The publisher
//!
//! These are its queues on the direct transport: what each takes, drops and keeps. They know no filter. `io/direct/publisher.rs`
//! offers them the messages that a socket has not taken, and writes those later.
//!
//! A *message* is a ZeroMQ message. It carries one of the host's records, or an envelope of several.
//! A *control message*, such as a beacon, carries none.
//!
//! | module | job |
//! |---|---|
//! | `topic_table` | the topics and their counts, also on libzmq |
//! | `bound` | the size of a queue |
//! | `store` | the one copy of each message, which all queues share |
//! | `queue` | the queue to one subscriber |
//! | `total` | chooses the queues to cut, so that stalled subscribers share their memory |
//! | `losses` | tells a subscriber of the drops that no sequence number would reveal |
//! | `recount` | chooses the counts that an agreed subscriber lacks |
//! | `pages` | the memory of a long backlog |
//! | `by_topic` | a table by the index of a topic |
//! | `topic_index` | finds the message that a newer one replaces under `keep_latest` |

mod bound;
mod by_topic;
mod conflation;
mod effects;
mod feed;
mod filters;
mod gaps;
mod known;
mod losses;
mod pacing;
mod pages;
mod publisher_info;
mod queue;
mod recount;
mod store;
mod subscription;
#[cfg(test)]
mod tests;
mod topic_index;
mod topic_table;
mod total;

pub(crate) use self::bound::{Bound, LATEST_BYTES_DEFAULT, LATEST_MESSAGES_MAX, weigh};
pub(crate) use self::by_topic::ByTopic;
pub(crate) use self::conflation::{Conflation, LatestBound, Place, Record};
pub(crate) use self::effects::{Context, Effect, Effects};
pub(crate) use self::feed::{
    Batch, Fault, Feed, Frame, FrameKind, Pause, Review, STREAM_QUIET, Step, StreamPosition, TakeBack,
};
pub(crate) use self::gaps::Gap;
pub(crate) use self::losses::{Loss, emit_losses};
pub(crate) use self::pacing::{Absence, Action};
pub use self::publisher_info::PublisherInfo;
pub(crate) use self::queue::{Fate, Offer, Pace, Queue, ROUND_BYTES_MAX};
pub(crate) use self::recount::Recount;
pub(crate) use self::store::{Contents, Store, Version};
pub(crate) use self::subscription::{Path, RunIx, Settings, Subscription};
pub(crate) use self::topic_table::TopicTable;
pub(crate) use self::total::Total;

/// Passes on the result of a look-up that only a bug can make fail. A debug build panics then, so that the tests and the simulator find
/// the bug. A release build leaves it to the caller, which does nothing.
#[inline(always)]
#[track_caller]
pub(crate) fn sure<T>(found: Option<T>) -> Option<T> {
    debug_assert!(found.is_some(), "a look-up has failed that cannot fail");
    found
}
