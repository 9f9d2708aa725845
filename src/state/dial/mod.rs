//! The endpoints to dial: what the peer there must show, and the waits between attempts.

pub(crate) mod backoff;
pub(crate) mod descriptor;
pub(crate) mod intents;
