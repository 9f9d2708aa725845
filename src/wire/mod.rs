//! The wire format: reads and writes every record that WIRE.md describes. This module knows bytes and names.
//! It must not know a socket, a clock, or the state of a connection.
//!
//! Parsing borrows from the received frame and allocates nothing. It checks every length, bound and enum, and
//! the end of the frame, before it returns a value. Emitting appends to a buffer that the caller reuses. It
//! takes only types that cannot hold an illegal value. A record that parses emits the same bytes again, and
//! an emitted record parses to the same value.

#[doc(hidden)]
mod admission;
#[doc(hidden)]
pub mod agreement;
#[doc(hidden)]
pub mod batch;
mod beacon;
mod body;
mod bytes;
#[doc(hidden)]
pub mod calls;
#[doc(hidden)]
pub mod credit;
mod grant;
#[doc(hidden)]
pub mod limit;
#[doc(hidden)]
pub mod numbered;
mod outcome;
#[doc(hidden)]
mod record;
mod reject;
#[doc(hidden)]
pub mod session;
mod socket_kind;
#[doc(hidden)]
pub mod streams;
#[cfg(test)]
mod tests;
mod values;
#[doc(hidden)]
pub mod zmtp;

pub use self::{
    admission::{Admission, AdmissionChange, KeptAdmission},
    beacon::{BEACON_PAYLOAD, FanoutRecord, RESERVED_TOPIC, classify},
    outcome::DeclineReason,
    record::Record,
    reject::{RejectReason, UnknownReason},
    socket_kind::SocketKind,
    values::{HostState, ObjectRole},
};
pub(crate) use self::{
    admission::{RevisionOrder, UpdateFault},
    body::{AdmissionBody, Announce, Identity, Service},
    bytes::HEAD_BYTES_MAX,
    outcome::Outcome,
    record::{Allowed, MAGIC, PARTS_MAX, Payload},
    values::{Command, Correlation, Lane, Name, Pair, ProbeId, Revision, Sender, TopologyKind},
};
#[cfg(test)]
pub(crate) use self::{
    body::AdmissionBodyError,
    bytes::{DecodeError, Fault},
};
