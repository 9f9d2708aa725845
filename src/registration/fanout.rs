//! The two ends of a fanout channel (contract §4).

mod common;
mod publisher;
mod subscriber;

pub use self::publisher::Publisher;
pub(crate) use self::publisher::bind;
pub use self::subscriber::Subscriber;
pub(crate) use self::subscriber::{set_endpoints, set_filter, set_publishers, subscribe};
