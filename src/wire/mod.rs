//! The wire format: reads and writes every record that WIRE.md describes. This module knows bytes and names.
//! It must not know a socket, a clock, or the state of a connection.
//!
//! Parsing borrows from the received frame and allocates nothing. It checks every length, bound and enum, and
//! the end of the frame, before it returns a value. Emitting appends to a buffer that the caller reuses. It
//! takes only types that cannot hold an illegal value. A record that parses emits the same bytes again, and
//! an emitted record parses to the same value.

mod admission;
pub(crate) mod batch;
mod beacon;
mod body;
mod bytes;
pub(crate) mod calls;
pub(crate) mod credit;
mod grant;
pub(crate) mod limit;
pub(crate) mod numbered;
mod outcome;
mod record;
mod reject;
pub(crate) mod session;
#[cfg(test)]
mod tests;
mod values;
#[doc(hidden)]
pub mod zmtp;

pub(crate) use self::{
    admission::{Admission, AdmissionChange, KeptAdmission, RevisionOrder, UpdateFault},
    beacon::{BEACON_PAYLOAD, FanoutRecord, RESERVED_TOPIC, classify},
    body::{AdmissionBody, Announce, Identity, Service},
    bytes::HEAD_BYTES_MAX,
    outcome::Outcome,
    record::{Allowed, MAGIC, PARTS_MAX, Record},
    values::{Command, Correlation, Lane, Name, Pair, ProbeId, Revision, Sender, TopologyKind},
};
#[cfg(test)]
pub(crate) use self::{
    body::AdmissionBodyError,
    bytes::{DecodeError, Fault},
};
pub use self::{
    outcome::DeclineReason,
    reject::{RejectReason, UnknownReason},
    values::{HostState, ObjectRole},
};
