//! The queues of a publisher on the direct transport: what each takes, drops and keeps. This module knows no socket, no
//! filter and no clock. `io/direct/publisher.rs` offers it the messages that a socket has not taken, and writes them later.
//!
//! A *message* is a ZeroMQ message. It carries one of the host's records, or an envelope of several on a numbered
//! channel. A *control message*, such as a beacon, carries none.
//!
//! | module | job |
//! |---|---|
//! | `bound` | the size of a queue, in messages or in bytes |
//! | `store` | the one copy of each message, which all queues share |
//! | `queue` | the queue to one subscriber |
//! | `total` | chooses the queues to cut, so that stalled subscribers share their memory |
//! | `names` | names the topics that a queue drops, so that its subscriber can report gaps |
//! | `pages` | the memory of a long backlog |
//! | `by_topic` | a table by the index of a topic |
//! | `topic_index` | finds the message that a newer one replaces under `keep_latest` |

mod bound;
mod by_topic;
mod names;
mod pages;
mod queue;
mod store;
#[cfg(test)]
mod tests;
mod topic_index;
mod total;

pub(crate) use self::bound::{Bound, Unit};
pub(crate) use self::by_topic::ByTopic;
pub(crate) use self::names::{Name, Names, TopicTexts};
pub(crate) use self::queue::{Fate, Offer, Pace, Queue, ROUND_BYTES_MAX};
pub(crate) use self::store::{Contents, Store, Version};
pub(crate) use self::total::Total;
