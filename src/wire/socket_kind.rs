//! The type that a ZeroMQ socket states in its handshake, for the report of a mismatch.

use std::fmt;

/// The type of ZeroMQ socket that a dial has met. See [`Failure::WrongSocket`](crate::Failure::WrongSocket).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum SocketKind {
    /// PUB or XPUB, as a publisher has.
    Pub,
    /// SUB or XSUB, as a subscriber has.
    Sub,
    /// ROUTER, as a server or a mesh node has.
    Router,
    /// DEALER, as a client has.
    Dealer,
    /// A plain REQ socket.
    Req,
    /// A plain REP socket.
    Rep,
    /// A plain PUSH socket.
    Push,
    /// A plain PULL socket.
    Pull,
    /// A plain PAIR socket.
    Pair,
    /// Any other type.
    Other,
}

impl SocketKind {
    pub(crate) fn named(name: &[u8]) -> Self {
        match name {
            b"PUB" | b"XPUB" => Self::Pub,
            b"SUB" | b"XSUB" => Self::Sub,
            b"ROUTER" => Self::Router,
            b"DEALER" => Self::Dealer,
            b"REQ" => Self::Req,
            b"REP" => Self::Rep,
            b"PUSH" => Self::Push,
            b"PULL" => Self::Pull,
            b"PAIR" => Self::Pair,
            _ => Self::Other,
        }
    }
}

impl fmt::Display for SocketKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pub => "a publisher (PUB socket)",
            Self::Sub => "a subscriber (SUB socket)",
            Self::Router => "a server or mesh node (ROUTER socket)",
            Self::Dealer => "a client (DEALER socket)",
            Self::Req => "a REQ socket",
            Self::Rep => "a REP socket",
            Self::Push => "a PUSH socket",
            Self::Pull => "a PULL socket",
            Self::Pair => "a PAIR socket",
            Self::Other => "a ZeroMQ socket of an unknown type",
        })
    }
}
