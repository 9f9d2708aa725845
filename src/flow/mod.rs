//! Flow control for one connection: the send queue with its credit, the receive window, the assembly
//! of large records, and the count of what the peer has confirmed. This module knows no socket and no other
//! connection, and gets the time from its caller.

#[doc(hidden)]
mod assembly;
mod budget;
mod ceiling;
mod control;
mod credit;
mod dispositions;
mod entry;
mod headroom;
mod ledger;
mod queue;
#[cfg(test)]
mod tests;
mod window;

pub use self::assembly::Assembly;
pub use self::ledger::{Confirmed, Delivery};
pub(crate) use self::{
    budget::Budget,
    ceiling::HostFrames,
    control::{Control, Controls},
    entry::{FrameLimits, Outgoing, Refusal, RequestClock},
    headroom::{FillLimit, Headroom},
    ledger::Ledger,
    queue::{SMALL_BYTES_MAX, SendQueue, TransportLost},
    window::{Overrun, Window},
};
