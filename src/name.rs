//! Names and numbers from outside. Their types check them once, and other modules trust the types.
//!
//! Each value is valid on the wire and in every ZeroMQ call. This module knows no socket and no connection.

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;
use std::sync::Arc;

use thiserror::Error;

/// The longest name, RID or security identity, in bytes.
pub const NAME_BYTES_MAX: usize = 255;
/// The largest weight of a server or mesh node for a channel.
pub const WEIGHT_MAX: u16 = 10_000;

/// The reason why a name or a number is invalid. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum NameError {
    /// The name is empty, and this kind of name must not be.
    #[error("{what} is empty; it must have 1 to {NAME_BYTES_MAX} bytes")]
    Empty {
        /// The kind of name.
        what: &'static str,
    },
    /// The name is longer than the wire format allows.
    #[error("{what} has {bytes} bytes; at most {NAME_BYTES_MAX} are allowed")]
    TooLong {
        /// The kind of name.
        what: &'static str,
        /// The length of the name.
        bytes: usize,
    },
    /// The name has a NUL byte.
    #[error("{what} has a NUL byte at {at}")]
    Nul {
        /// The kind of name.
        what: &'static str,
        /// The position of the first NUL byte, from 0.
        at: usize,
    },
    /// The number is zero, and this kind of number must not be.
    #[error("{what} is zero; it must be above zero")]
    Zero {
        /// The kind of number.
        what: &'static str,
    },
    /// The text is no decimal number, or the number is too large for its type.
    #[error("{what} must be a number in decimal digits")]
    NotANumber {
        /// The kind of number.
        what: &'static str,
    },
    /// The weight is above [`WEIGHT_MAX`].
    #[error("weight {weight} is above the maximum of {WEIGHT_MAX}")]
    WeightTooHigh {
        /// The refused weight.
        weight: u32,
    },
}

/// Checks that a text name has a valid length and no NUL byte.
fn check_text(what: &'static str, text: &str) -> Result<(), NameError> {
    check_length(what, text.len())?;
    match text.bytes().position(|byte| byte == 0) {
        Some(at) => Err(NameError::Nul { what, at }),
        None => Ok(()),
    }
}

fn check_length(what: &'static str, bytes: usize) -> Result<(), NameError> {
    match bytes {
        0 => Err(NameError::Empty { what }),
        1..=NAME_BYTES_MAX => Ok(()),
        _ => Err(NameError::TooLong { what, bytes }),
    }
}

/// Defines a type for text names of 1 to 255 bytes without NUL. Channel names and mesh names share this form.
macro_rules! text_name {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Creates a name from 1 to 255 bytes of UTF-8 without NUL.
            ///
            /// # Errors
            ///
            /// `Empty`, `TooLong` and `Nul` of [`NameError`].
            pub fn new(name: &str) -> Result<Self, NameError> {
                check_text($what, name)?;
                Ok(Self(name.into()))
            }

            /// Returns the name as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = NameError;

            fn from_str(name: &str) -> Result<Self, NameError> {
                Self::new(name)
            }
        }

        impl TryFrom<&str> for $name {
            type Error = NameError;

            fn try_from(name: &str) -> Result<Self, NameError> {
                Self::new(name)
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl std::borrow::Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

text_name! {
    /// The name of one channel: 1 to 255 bytes of UTF-8 without NUL
    /// ([contract §1](crate::manual::contract#1-what-the-application-sees)).
    ///
    /// ```
    /// use wakeful::ChannelName;
    /// assert_eq!(ChannelName::new("orders")?.as_str(), "orders");
    /// assert!(ChannelName::new("").is_err());
    /// # Ok::<(), wakeful::NameError>(())
    /// ```
    ChannelName, "channel name"
}
text_name! {
    /// The name of one RouteMesh: 1 to 255 bytes of UTF-8 without NUL
    /// ([contract §1](crate::manual::contract#1-what-the-application-sees)).
    MeshName, "mesh name"
}

/// The name of a topology, with its kind ([contract §1](crate::manual::contract#1-what-the-application-sees)).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopologyName {
    /// A RouteMesh.
    RouteMesh(MeshName),
    /// A ClientServer channel.
    ClientServer(ChannelName),
    /// A Classic fanout channel.
    Fanout(ChannelName),
}

impl TopologyName {
    /// Returns the name of the mesh or channel as text.
    pub fn as_str(&self) -> &str {
        match self {
            Self::RouteMesh(mesh) => mesh.as_str(),
            Self::ClientServer(channel) | Self::Fanout(channel) => channel.as_str(),
        }
    }
}

impl fmt::Display for TopologyName {
    /// Writes the kind and the name: `RouteMesh lobby`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self {
            Self::RouteMesh(_) => "RouteMesh",
            Self::ClientServer(_) => "ClientServer",
            Self::Fanout(_) => "Fanout",
        };
        write!(f, "{kind} {}", self.as_str())
    }
}

/// The routing id of a node: any 1 to 255 bytes. It identifies a peer in the protocol. It is not a ZeroMQ
/// routing id.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[doc(alias("node id", "identity", "ZMQ_ROUTING_ID"))]
pub struct Rid(Arc<[u8]>);

impl Rid {
    /// Creates a RID from 1 to 255 bytes.
    ///
    /// # Errors
    ///
    /// `Empty` and `TooLong` of [`NameError`].
    pub fn new(bytes: impl AsRef<[u8]>) -> Result<Self, NameError> {
        let bytes = bytes.as_ref();
        check_length("RID", bytes.len())?;
        Ok(Self(bytes.into()))
    }

    /// Creates a RID that no other node has: `prefix`, a hyphen and 16 random hexadecimal digits.
    ///
    /// A peer takes only one connection for each RID, so copies of one program need different ones. Use this wherever no peer has to
    /// know the name, as for most clients. A server that owns [keys](crate::Target::Keyed) gets them back after a restart only with a fixed RID.
    ///
    /// ```
    /// use wakeful::Rid;
    /// assert!(Rid::unique("trader")?.as_bytes().starts_with(b"trader-"));
    /// assert_ne!(Rid::unique("trader")?, Rid::unique("trader")?);
    /// # Ok::<(), wakeful::NameError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// `TooLong` of [`NameError`], if `prefix` has more than 238 bytes.
    #[doc(alias = "random")]
    pub fn unique(prefix: &str) -> Result<Self, NameError> {
        // The children of a fork draw the same random numbers, but have different process ids.
        let number = crate::rng::random() ^ u64::from(std::process::id());
        Self::new(format!("{prefix}-{number:016x}"))
    }

    /// Returns the bytes of the RID.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl std::borrow::Borrow<[u8]> for Rid {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Rid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.escape_ascii().fmt(f)
    }
}

impl fmt::Debug for Rid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Rid({self})")
    }
}

impl FromStr for Rid {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        Self::new(text)
    }
}

/// A security identity: 0 to 255 bytes of UTF-8 without NUL. An empty identity claims nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SecurityId(Box<str>);

impl SecurityId {
    /// Creates an identity from 0 to 255 bytes of UTF-8 without NUL.
    ///
    /// # Errors
    ///
    /// `TooLong` and `Nul` of [`NameError`].
    pub fn new(identity: &str) -> Result<Self, NameError> {
        if !identity.is_empty() {
            check_text("security identity", identity)?;
        }
        Ok(Self(identity.into()))
    }

    /// Returns the identity as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for SecurityId {
    type Err = NameError;

    fn from_str(identity: &str) -> Result<Self, NameError> {
        Self::new(identity)
    }
}

impl fmt::Display for SecurityId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Defines a type for numbers above zero that can only be compared for equality.
macro_rules! token {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub struct $name(NonZeroU64);

        impl $name {
            pub(crate) const FIRST: Self = Self(NonZeroU64::MIN);

            /// Creates a value from any number except zero.
            ///
            /// # Errors
            ///
            /// [`NameError::Zero`].
            pub const fn new(value: u64) -> Result<Self, NameError> {
                match NonZeroU64::new(value) {
                    Some(value) => Ok(Self(value)),
                    None => Err(NameError::Zero { what: $what }),
                }
            }

            /// Returns the number.
            pub const fn get(self) -> u64 {
                self.0.get()
            }
        }

        impl FromStr for $name {
            type Err = NameError;

            /// Reads decimal digits.
            fn from_str(digits: &str) -> Result<Self, NameError> {
                Self::new(digits.parse().map_err(|_| NameError::NotANumber { what: $what })?)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

token! {
    /// A lifecycle generation: identifies one run of a process
    /// ([contract §5](crate::manual::contract#5-ready-and-not-ready)). Generations can only be compared for equality.
    /// They have no order, so no code can compare them by size
    /// ([contract §6](crate::manual::contract#6-loss-and-reconnect)).
    ///
    /// ```
    /// use wakeful::Generation;
    /// assert_eq!(Generation::new(7)?.get(), 7);
    /// assert!(Generation::new(0).is_err());
    /// # Ok::<(), wakeful::NameError>(())
    /// ```
    #[doc(alias = "incarnation")]
    Generation, "lifecycle generation"
}

/// The weight of a server or mesh node for a channel that it serves, 0 to 10,000. Channel calls never select
/// a member of weight 0, but its connection stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Weight(u16);

impl Weight {
    /// Creates a weight from 0 to [`WEIGHT_MAX`].
    ///
    /// # Errors
    ///
    /// [`NameError::WeightTooHigh`].
    pub const fn new(weight: u32) -> Result<Self, NameError> {
        if weight <= WEIGHT_MAX as u32 {
            Ok(Self(weight as u16))
        } else {
            Err(NameError::WeightTooHigh { weight })
        }
    }

    /// Returns the weight.
    pub const fn get(self) -> u16 {
        self.0
    }
}

impl FromStr for Weight {
    type Err = NameError;

    /// Reads decimal digits.
    fn from_str(digits: &str) -> Result<Self, NameError> {
        Self::new(digits.parse().map_err(|_| NameError::NotANumber { what: "weight" })?)
    }
}

impl fmt::Display for Weight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A registered end of an engine. [`Engine::unregister`](crate::Engine::unregister) takes one to remove that
/// end.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Registration {
    /// The server of a channel.
    Server(ChannelName),
    /// The client of a channel.
    Client(ChannelName),
    /// The node of a mesh.
    MeshNode(MeshName),
    /// The publisher of a channel.
    Publisher(ChannelName),
    /// The subscriber of a channel.
    Subscriber(ChannelName),
}

impl fmt::Display for Registration {
    /// Writes the kind and the name, such as `client of orders`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (end, name) = match self {
            Self::Server(channel) => ("server", channel.as_str()),
            Self::Client(channel) => ("client", channel.as_str()),
            Self::MeshNode(mesh) => ("node", mesh.as_str()),
            Self::Publisher(channel) => ("publisher", channel.as_str()),
            Self::Subscriber(channel) => ("subscriber", channel.as_str()),
        };
        write!(f, "{end} of {name}")
    }
}

impl ChannelName {
    /// Returns whether two names share their text, which is quicker to tell than whether they are equal.
    #[inline]
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        std::ptr::eq(self.as_str().as_ptr(), other.as_str().as_ptr())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_take_1_to_255_bytes_without_nul() {
        assert_eq!(ChannelName::new(""), Err(NameError::Empty { what: "channel name" }));
        assert_eq!(ChannelName::new("a\0b"), Err(NameError::Nul { what: "channel name", at: 1 }));
        assert!(MeshName::new(&"m".repeat(255)).is_ok());
        assert_eq!(
            MeshName::new(&"m".repeat(256)),
            Err(NameError::TooLong { what: "mesh name", bytes: 256 })
        );
    }

    #[test]
    fn a_rid_is_any_1_to_255_bytes() {
        assert_eq!(Rid::new([]), Err(NameError::Empty { what: "RID" }));
        assert!(Rid::new([0; 255]).is_ok());
        assert_eq!(Rid::new([0; 256]), Err(NameError::TooLong { what: "RID", bytes: 256 }));
        assert_eq!(Rid::new([b'a', 0xFF]).unwrap().to_string(), "a\\xff");
    }

    #[test]
    fn a_security_identity_may_be_empty() {
        assert_eq!(SecurityId::new("").unwrap(), SecurityId::default());
        assert!(SecurityId::new("a\0").is_err());
    }

    #[test]
    fn names_and_numbers_are_read_from_text() {
        assert_eq!("7".parse::<Generation>(), Generation::new(7));
        assert_eq!("0".parse::<Generation>(), Err(NameError::Zero { what: "lifecycle generation" }));
        assert_eq!("-1".parse::<Generation>(), Err(NameError::NotANumber { what: "lifecycle generation" }));
        assert_eq!("100".parse::<Weight>().map(|weight| weight.to_string()), Ok("100".to_owned()));
        assert_eq!("heavy".parse::<Weight>(), Err(NameError::NotANumber { what: "weight" }));
        assert_eq!("gold".parse::<SecurityId>(), SecurityId::new("gold"));
        assert_eq!(ChannelName::try_from("orders").unwrap().as_ref(), "orders");
    }

    #[test]
    fn a_generation_of_zero_and_a_weight_of_10_001_are_refused() {
        assert_eq!(Generation::new(0), Err(NameError::Zero { what: "lifecycle generation" }));
        assert_eq!(Weight::new(10_000).unwrap().get(), 10_000);
        assert_eq!(Weight::new(10_001), Err(NameError::WeightTooHigh { weight: 10_001 }));
    }
}
