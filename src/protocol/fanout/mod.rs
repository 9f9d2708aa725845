//! Both ends of a fanout channel.

pub(crate) mod catching_up;
pub(crate) mod draining;
pub(crate) mod publishing;
mod standby;
pub(crate) mod subscribing;
