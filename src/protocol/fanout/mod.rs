//! Both ends of a fanout (PUB/SUB) channel, on either transport. `publishing` is the publisher, and all other modules
//! are the subscriber. docs/fanout.md has the host's view, and WIRE.md the bytes.

pub(crate) mod catching_up;
pub(crate) mod draining;
pub(crate) mod publishing;
mod standby;
pub(crate) mod subscribing;
pub(crate) mod unread;
