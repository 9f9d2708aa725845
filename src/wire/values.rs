//! The numbers and names of the wire, as types that cannot hold an illegal value.

use std::fmt;
use std::num::NonZeroU64;

use super::bytes::{DecodeError, Reader};
use crate::name::{ChannelName, MeshName};

/// Defines an enum whose variants have the numbers of WIRE.md.
macro_rules! numbered {
    ($(#[$doc:meta])* $vis:vis $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $number:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[repr(u8)]
        $vis enum $name { $($(#[$variant_doc])* $variant = $number,)* }

        impl $name {
            /// All variants, in the order of their numbers.
            #[cfg(test)]
            #[allow(dead_code, reason = "not every enum is walked by a test")]
            pub(crate) const ALL: &'static [Self] = &[$(Self::$variant),*];

            /// Returns the variant with this number, if there is one.
            #[inline(always)]
            pub(crate) const fn from_number(number: u8) -> Option<Self> {
                match number {
                    $($number => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Returns the number on the wire.
            pub(crate) const fn number(self) -> u8 {
                self as u8
            }
        }
    };
}

pub(super) use numbered;

numbered! {
    /// The command of a service record.
    pub(crate) Command {
        Hello = 1,
        Admit = 2,
        Reject = 3,
        Update = 4,
        LivenessProbe = 5,
        LivenessAck = 6,
        Grant = 8,
        Fragment = 9,
        Closing = 10,
        LastCall = 11,
        Cancel = 12,
        Reclaim = 13,
        Release = 14,
        More = 15,
        NodeSend = 16,
        NodeRequest = 17,
        ChannelSend = 18,
        ChannelRequest = 19,
        Reply = 20,
        TimedRequest = 52,
        StreamRequest = 53,
        Piece = 54,
    }
}

numbered! {
    /// The two topologies that exchange service records (contract §1).
    pub(crate) TopologyKind {
        RouteMesh = 1,
        ClientServer = 2,
    }
}

numbered! {
    /// The lane of a connection. ClientServer has only the application lane.
    pub(crate) Lane {
        Application = 1,
        Completion = 2,
    }
}

impl Lane {
    /// Returns the ZeroMQ identity that a bound ROUTER of this lane sets. A dialling ROUTER addresses it by
    /// this identity (WIRE.md).
    pub(crate) const fn bound_identity(self) -> u8 {
        match self {
            Self::Application => b'A',
            Self::Completion => b'C',
        }
    }
}

numbered! {
    /// The object role of a mesh node. The protocol reserves this role for objects, which this engine does not
    /// implement ([contract §1](crate::manual::contract#1-what-the-application-sees)). A node only declares its role. A
    /// ClientServer peer uses the same field to say which end it is, so its role is never `None`.
    pub ObjectRole {
        /// The node has no part in objects.
        None = 0,
        /// The node uses objects.
        Client = 1,
        /// The node hosts objects.
        Server = 2,
    }
}

numbered! {
    /// The state that a node reports to its peers.
    pub HostState {
        /// The node does not serve yet.
        Preparing = 0,
        /// The node serves.
        Serving = 1,
        /// The node moves its stateful work to other nodes, and takes no new work.
        Relocating = 2,
        /// The node takes no new work.
        Draining = 3,
        /// The node has stopped.
        Stopped = 4,
        /// The node has failed.
        Error = 5,
    }
}

impl HostState {
    /// Returns whether a host in this state admits new peers.
    pub(crate) const fn admits(self) -> bool {
        matches!(self, Self::Preparing | Self::Serving)
    }

    /// Returns whether a host in this state takes new requests and messages.
    pub(crate) const fn takes_work(self) -> bool {
        matches!(self, Self::Serving)
    }

    /// Returns whether a host in this state is leaving. Such a host finishes the work that it has accepted.
    pub(crate) const fn is_leaving(self) -> bool {
        matches!(self, Self::Relocating | Self::Draining)
    }

    /// Returns whether a request is declined as `ShuttingDown` in this state.
    pub(crate) const fn is_shutting_down(self) -> bool {
        self.is_leaving() || matches!(self, Self::Stopped)
    }
}

impl fmt::Display for HostState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Preparing => "preparing",
            Self::Serving => "serving",
            Self::Relocating => "relocating",
            Self::Draining => "draining",
            Self::Stopped => "stopped",
            Self::Error => "error",
        })
    }
}

/// The side of a connection from which a record came.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Sender {
    /// The end that connected. In ClientServer this is the client.
    Dialler,
    /// The end that listened. In ClientServer this is the server.
    Acceptor,
}

/// Defines a number that is never zero.
macro_rules! non_zero {
    ($(#[$doc:meta])* $name:ident: $($derive:ident),*) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, $($derive),*)]
        #[allow(unreachable_pub, reason = "the fuzzer reaches some of these through `Record`")]
        pub struct $name(NonZeroU64);

        impl $name {
            /// Accepts any number except zero.
            #[inline]
            pub(crate) const fn new(number: u64) -> Option<Self> {
                match NonZeroU64::new(number) {
                    Some(number) => Some(Self(number)),
                    None => None,
                }
            }

            /// Returns the number.
            pub(crate) const fn get(self) -> u64 {
                self.0.get()
            }
        }
    };
}

non_zero! {
    /// Matches a reply to its request (contract §6).
    Correlation:
}
non_zero! {
    /// The revision of a descriptor. It rises strictly within one lifecycle generation.
    Revision: PartialOrd, Ord
}
non_zero! {
    /// Links the two lanes of one RouteMesh attempt. The dialler draws it at random.
    Pair:
}

impl Pair {
    /// The number of a connection for which no random number was drawn. It also replaces a random number that
    /// is zero.
    pub(crate) const FIRST: Self = Self(NonZeroU64::MIN);
}

impl Revision {
    /// The first revision.
    pub(crate) const FIRST: Self = Self(NonZeroU64::MIN);

    /// Returns the next revision. Stays at 2^64 - 1 once it gets there.
    #[must_use]
    pub(crate) const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// Matches an ACK to its probe within one connection: 1 to 2^63 - 1 (contract §3).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ProbeId(NonZeroU64);

impl ProbeId {
    /// Accepts 1 to 2^63 - 1.
    #[inline]
    pub(crate) const fn new(id: u64) -> Option<Self> {
        match NonZeroU64::new(id) {
            Some(number) if id <= i64::MAX as u64 => Some(Self(number)),
            _ => None,
        }
    }

    /// Returns the id.
    pub(crate) const fn get(self) -> u64 {
        self.0.get()
    }
}

/// A channel name or mesh name, borrowed from a record: 1 to 255 bytes of UTF-8 without NUL. It is kept as
/// bytes, because the engine only compares it, once for each record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name<'a>(&'a [u8]);

impl<'a> Name<'a> {
    #[inline(always)]
    pub(super) fn read(reader: &mut Reader<'a>, what: &'static str) -> Result<Self, DecodeError> {
        let mut text = *reader;
        let bytes = reader.bytes8(what)?;
        // Most names are ASCII. Such a name needs no further check.
        if !bytes.iter().all(|byte| (1..=0x7F).contains(byte)) {
            text.text8(what)?;
        }
        Ok(Self(bytes))
    }

    /// Takes the bytes of a name that was checked before.
    pub(super) fn understood(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Returns the name as text.
    #[inline]
    pub(crate) fn as_str(self) -> &'a str {
        std::str::from_utf8(self.0).unwrap_or_default()
    }

    /// Returns the bytes of the name.
    pub(crate) fn as_bytes(self) -> &'a [u8] {
        self.0
    }
}

impl<'a> From<&'a ChannelName> for Name<'a> {
    fn from(name: &'a ChannelName) -> Self {
        Self(name.as_str().as_bytes())
    }
}

impl<'a> From<&'a MeshName> for Name<'a> {
    fn from(name: &'a MeshName) -> Self {
        Self(name.as_str().as_bytes())
    }
}
