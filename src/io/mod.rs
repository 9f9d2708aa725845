//! The only module that touches a socket or the poller. It owns them, on libzmq or on the direct transport, and
//! the one file descriptor that a host can wait on. It must not know connections, the engine's handshake, liveness
//! or the rotation. The caller knows what a routing id or a file descriptor stands for.
//!
//! Where the two transports differ, one has nothing to report or to do, or the caller asks for a capability such as TLS.
//! The main difference: behind a listener of libzmq all connections share its socket, and none can be closed. A listener of the
//! direct transport hands out a socket for each, as an [`Arrival`].
//!
//! **Input.** Sockets are edge-triggered: they report a change only once. So:
//! * A socket belongs to the caller when [`Io::take_readable`] has passed it on, or when its last [`Io::receive`]
//!   returned a record. The module reports no more input on it until `receive` finds it empty. Until then the
//!   caller must not wait on the file descriptor.
//! * [`Io::has_input`] covers the other sockets. The caller asks it when it plans the next turn. If input or other work
//!   is left, the caller uses [`Poller::wake`](poller::Poller::wake) to make the file descriptor readable.
//!   [`Io::poll`] checks for such work before it sleeps, and [`Io::wait`] does not.

#![cfg_attr(
    any(windows, wakeful_no_libzmq),
    allow(dead_code, reason = "some shared code serves only libzmq")
)]

mod acceptor;
mod anchor;
mod available;
mod backlog;
pub(crate) mod direct;
mod error;
mod frame;
mod framed;
mod inbound;
#[cfg_attr(windows, path = "ipc/absent.rs")]
mod ipc;
#[cfg_attr(any(windows, wakeful_no_libzmq), path = "libzmq/absent.rs")]
mod libzmq;
mod medium;
mod memory_budget;
mod network;
mod parts;
mod pending;
#[cfg_attr(unix, path = "platform/unix.rs")]
#[cfg_attr(windows, path = "platform/windows.rs")]
mod platform;
mod poller;
mod publishing;
mod records;
pub(crate) mod retries;
mod rings;
mod shared;
mod socket;
mod steps;
mod stream;
mod system;
pub(crate) mod tcp;
mod transport;
mod walk;

pub(crate) use self::acceptor::{DESCRIPTORS_RESERVED, Owner, REST, TlsStep};
pub(crate) use self::available::{is_unavailable_endpoint, unavailable_setting};
pub(crate) use self::direct::Record;
pub use self::error::IoError;
pub(crate) use self::error::{SendRefused, Unpublished};
pub(crate) use self::inbound::{Inbound, Reading};
#[cfg(unix)]
pub use self::ipc::Binding;
pub(crate) use self::libzmq::{generate_keys, has_curve};
pub(crate) use self::medium::Medium;
pub use self::parts::{Parts, PartsIter, Slices};
pub(crate) use self::pending::{PENDING_MAX, PendingConnection};
pub use self::poller::Waker;
pub(crate) use self::records::Records;
pub(crate) use self::shared::{Quota, STEP_BYTES, Shared, VISIT_BYTES};
pub(crate) use self::socket::{
    Answered, Arrival, CLOSE_LINGER, Credential, Dial, HANDSHAKE_TIMEOUT, Handshake, KEEP_ALIVE_TIMEOUT,
    Limits, Linger, Listen, Mechanism, Options, SocketEvent, SocketId, Status, SubscriberCounts,
};
pub(crate) use self::transport::Io;
pub(crate) use self::walk::{Received, Rest, Taken, Walk};
pub use backlog::Backlog;
pub use system::forks;
