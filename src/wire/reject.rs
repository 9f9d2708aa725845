//! Reject reasons: why a node refuses a connection.

use std::fmt;

use super::bytes::{DecodeError, Fault};
use super::values::Command;

/// The reason why a node refused a hello, or no longer admits a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RejectReason {
    /// The hello has another major version.
    ProtocolVersionUnsupported,
    /// The topology, lane or role does not fit the listener, or the peer names another mesh.
    TopologyMismatch,
    /// The RID is not the expected one, or it is the listener's own.
    IdentityMismatch,
    /// The security identity is not the expected one.
    SecurityIdentityMismatch,
    /// The peer names another ClientServer channel.
    ChannelMismatch,
    /// The lifecycle generation is not the one of the descriptor.
    LifecycleGenerationStale,
    /// The revision is lower than one that the listener has already seen.
    DescriptorRevisionStale,
    /// The node lacks a capability that the peer asks for.
    CapabilityMismatch,
    /// The host is neither preparing nor serving.
    RuntimeNotServing,
    /// The peer already has a connection, and that connection stays.
    DuplicateConnection,
    /// The admission violates the layout or a bound.
    InvalidDescriptor,
    /// A table is full.
    ResourceLimit,
    /// Both nodes have the role [`ObjectRole::Client`](crate::ObjectRole::Client) and serve no channel, so they need no
    /// connection ([contract §3](crate::manual::contract#3-routemesh-and-clientserver)).
    NotRequired,
    /// The connection was never admitted, or the acceptor has ended it.
    NotAdmitted,
    /// This version has no name for the reason's number. The connection may be tried again.
    Unknown(UnknownReason),
}

/// The number of a reject reason that has no name here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct UnknownReason(u32);

/// The reasons and their names, in the order of their numbers. The first number is 1.
const NAMED: [(RejectReason, &str); 14] = [
    (RejectReason::ProtocolVersionUnsupported, "protocolVersionUnsupported"),
    (RejectReason::TopologyMismatch, "topologyMismatch"),
    (RejectReason::IdentityMismatch, "identityMismatch"),
    (RejectReason::SecurityIdentityMismatch, "securityIdentityMismatch"),
    (RejectReason::ChannelMismatch, "channelMismatch"),
    (RejectReason::LifecycleGenerationStale, "lifecycleGenerationStale"),
    (RejectReason::DescriptorRevisionStale, "descriptorRevisionStale"),
    (RejectReason::CapabilityMismatch, "capabilityMismatch"),
    (RejectReason::RuntimeNotServing, "runtimeNotServing"),
    (RejectReason::DuplicateConnection, "duplicateConnection"),
    (RejectReason::InvalidDescriptor, "invalidDescriptor"),
    (RejectReason::ResourceLimit, "resourceLimit"),
    (RejectReason::NotRequired, "notRequired"),
    (RejectReason::NotAdmitted, "notAdmitted"),
];

const UNKNOWN: &str = "unknown";

impl RejectReason {
    /// The names of all reasons, and the name for unknown ones.
    pub(crate) const NAMES: [&'static str; 15] = {
        let mut names = [UNKNOWN; 15];
        let mut at = 0;
        while at < NAMED.len() {
            names[at] = NAMED[at].1;
            at += 1;
        }
        names
    };

    /// Returns the reason with this number.
    pub(crate) fn from_number(number: u32) -> Self {
        let index = (number as usize).wrapping_sub(1);
        NAMED.get(index).map_or(Self::Unknown(UnknownReason(number)), |&(reason, _)| reason)
    }

    /// Returns the number on the wire.
    pub fn number(self) -> u32 {
        match self {
            Self::Unknown(UnknownReason(number)) => number,
            named => 1 + NAMED.iter().take_while(|(reason, _)| *reason != named).count() as u32,
        }
    }

    /// Returns the reason's name, as [the wire format](crate::manual::wire) spells it.
    pub fn name(self) -> &'static str {
        NAMED.iter().find(|(reason, _)| *reason == self).map_or(UNKNOWN, |&(_, name)| name)
    }

    /// Returns whether another attempt could succeed. Only `NotRequired` ends an intent, and only between two Object
    /// Clients of a mesh ([contract §3](crate::manual::contract#3-routemesh-and-clientserver)).
    pub fn may_be_retried(self) -> bool {
        self != Self::NotRequired
    }

    /// Returns the reason with which an acceptor answers a head that does not parse. Returns `None` for a
    /// reject, because a reject is never answered.
    ///
    /// Any record with another major version gets `ProtocolVersionUnsupported`. A malformed hello gets
    /// `InvalidDescriptor`. Every other protocol error gets `NotAdmitted`.
    pub(crate) fn for_malformed(head: &[u8], error: &DecodeError) -> Option<Self> {
        let command = head.get(3).copied().and_then(Command::from_number);
        match (command, error.fault) {
            (_, Fault::Magic) => Some(Self::NotAdmitted),
            (Some(Command::Reject), _) => None,
            (_, Fault::Major { .. }) => Some(Self::ProtocolVersionUnsupported),
            (Some(Command::Hello), _) => Some(Self::InvalidDescriptor),
            _ => Some(Self::NotAdmitted),
        }
    }
}

impl std::error::Error for RejectReason {}

impl fmt::Display for RejectReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(UnknownReason(number)) => write!(f, "unknown ({number})"),
            named => f.write_str(named.name()),
        }
    }
}
