//! Errors of the transport, in terms that a host can act on. This module must not know a socket or an endpoint.

use std::io;

use thiserror::Error;

/// An error of the operating system or ZeroMQ while sockets were opened or polled. Nothing was
/// left behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum IoError {
    /// Another socket listens at this address, or the `ipc://` path holds a file that is not a socket.
    /// For an abstract name such as `ipc://@orders`, a file `@orders` in the working directory counts, too.
    #[error("the address is already in use")]
    AddressInUse,
    /// No interface of this machine has that address.
    #[error("this machine has no such address")]
    AddressUnavailable,
    /// This process may not use the port or the path. If another user's socket file is left there, remove it.
    #[error(
        "this process has no permission to use the port or path; if another user has left a socket file there, remove it"
    )]
    PermissionDenied,
    /// A directory of the `ipc://` path does not exist.
    #[error("no such directory in the ipc path")]
    NoSuchPath,
    /// The process, the system or ZeroMQ has no socket left.
    #[error("out of sockets or file descriptors: close some, or raise the limit of open files")]
    TooManySockets,
    /// The system has no memory left for a socket.
    #[error("out of memory")]
    OutOfMemory,
    /// The linked ZeroMQ or this machine does not support that kind of endpoint.
    #[error("this machine or its ZeroMQ does not support this kind of endpoint")]
    Unsupported,
    /// Any other error of the system.
    #[error("the system reported errno {errno}")]
    System {
        /// The system's error number.
        errno: i32,
    },
    /// The system reported an error that the ZeroMQ binding has no name for.
    #[error("the system reported an error that the ZeroMQ binding cannot name")]
    Unnamed,
}

impl From<io::Error> for IoError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::AddrInUse => Self::AddressInUse,
            io::ErrorKind::AddrNotAvailable => Self::AddressUnavailable,
            io::ErrorKind::PermissionDenied => Self::PermissionDenied,
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => Self::NoSuchPath,
            io::ErrorKind::OutOfMemory => Self::OutOfMemory,
            io::ErrorKind::Unsupported => Self::Unsupported,
            _ => error.raw_os_error().map_or(Self::Unnamed, |errno| Self::System { errno }),
        }
    }
}

/// The reason why a record was not sent. No part of it was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub(crate) enum SendRefused {
    /// The pipe to the peer is full. It may have room later.
    #[error("the queue to the peer is full")]
    WouldBlock,
    /// No connection has that routing id any more.
    #[error("no connection has this routing id")]
    NoRoute,
    /// The socket is closed.
    #[error("the socket is closed")]
    NoSocket,
}

/// The reason why a record was not published.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unpublished {
    /// It must not be dropped, and a queue is full or a required subscriber is missing.
    NoRoom,
    /// The retained records have no room for it.
    RetainLimit,
    /// The publisher is numbered, and has no number for its topic.
    TopicLimit,
    NoSocket,
}
