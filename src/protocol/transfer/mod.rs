//! Connects the flow control of `crate::flow` to the engine's sockets, timers and events: sending, credit,
//! confirmations, and backpressure in both directions. Nothing here changes the phase of a connection.

pub(crate) mod confirmation;
pub(crate) mod credit;
pub(crate) mod egress;
pub(crate) mod places;
pub(crate) mod pressure;
pub(crate) mod reclaim;
pub(crate) mod writable;
