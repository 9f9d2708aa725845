//! The index types of `state`. Each kind of entry has its own type, so that no index is taken for another.
//! Indexes are dense and are used again. A [`ConnectionId`](super::peer::ConnectionId) names one connection
//! only, and never its successor.

/// Defines index types.
macro_rules! index {
    ($($(#[$doc:meta])* $name:ident;)+) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(crate) struct $name(u32);
    )+};
}

/// Adds conversions from and to a place in a slab or a list. The engine keeps all places below 2^32.
macro_rules! place {
    ($($name:ident)+) => {$(
        impl $name {
            pub(super) const fn at(place: usize) -> Self {
                Self(place as u32)
            }

            pub(super) const fn place(self) -> usize {
                self.0 as usize
            }
        }
    )+};
}

/// Adds conversions from and to a plain number. Some modules do not know the index type. They use this number
/// to identify the owner of an entry.
macro_rules! number {
    ($($name:ident)+) => {$(
        impl $name {
            pub(crate) const fn number(self) -> u32 {
                self.0
            }

            pub(crate) const fn of_number(number: u32) -> Self {
                Self(number)
            }
        }
    )+};
}

index! {
    /// A connection in the table.
    ConnectionIx;
    /// A socket in the table.
    SocketIx;
    /// A registered topology.
    TopologyIx;
    /// An intent in the table.
    IntentIx;
    /// A known node of one mesh.
    MemberIx;
}

place! { SocketIx TopologyIx IntentIx MemberIx }
number! { ConnectionIx SocketIx TopologyIx IntentIx }

impl SocketIx {
    /// The index of a connection that has no socket.
    pub(crate) const NONE: Self = Self(u32::MAX);
}
