//! Calls into ZeroMQ that need care: they can be interrupted, can panic, or must not stop halfway.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::io::anchor::Anchor;
use crate::io::error::{IoError, SendRefused};

/// Sends the frames of one record: all of them, or none if ZeroMQ refuses the first.
pub(super) fn send_whole(
    socket: &zmq::Socket,
    to: Option<&[u8]>,
    head: &[u8],
    parts: &[&[u8]],
    anchor: &mut Anchor,
) -> Result<(), SendRefused> {
    let mut give = |frame: &[u8], more: bool| {
        let more = if more { zmq::SNDMORE } else { 0 };
        retry(|| {
            let mut copy = zmq::Message::from(frame);
            if Anchor::may_take(frame.len()) && anchor.offer(&mut copy) {
                copy = zmq::Message::from(frame);
            }
            socket.send(copy, zmq::DONTWAIT | more)
        })
    };
    let more = !parts.is_empty();
    let mut sent = match to {
        None => Ok(give(head, more)?),
        Some(to) => {
            give(to, true)?;
            give(head, more)
        }
    };
    // If the pipe dies in the middle of a record, libzmq drops the record, but only after it got every frame.
    // So the loop continues after an error.
    for (at, part) in (1..).zip(parts) {
        let taken = give(part, at < parts.len());
        sent = sent.and(taken);
    }
    sent.map_err(|_| SendRefused::NoRoute)
}

/// Receives the next frame. Returns whether there was one.
#[inline]
pub(super) fn receive(socket: &zmq::Socket, into: &mut zmq::Message) -> bool {
    retry(|| socket.recv(into, zmq::DONTWAIT)).is_ok()
}

/// Repeats a call while a signal interrupts it. Even a call that does not block can return `EINTR`.
#[inline]
pub(super) fn retry<T>(mut call: impl FnMut() -> zmq::Result<T>) -> zmq::Result<T> {
    loop {
        match call() {
            Err(zmq::Error::EINTR) => {}
            result => return result,
        }
    }
}

/// Runs a call that can fail with any errno of the system. The binding panics on an errno that it has no name
/// for, such as a read-only file system or a full file table. That panic must not take down the host.
/// An interrupted call has changed nothing, and is repeated.
pub(super) fn catch_panic<T>(call: impl FnMut() -> zmq::Result<T>) -> Result<T, IoError> {
    match catch_unwind(AssertUnwindSafe(|| retry(call))) {
        Ok(result) => Ok(result?),
        Err(_) => Err(IoError::Unnamed),
    }
}

impl From<zmq::Error> for IoError {
    fn from(error: zmq::Error) -> Self {
        match error {
            zmq::Error::EADDRINUSE => Self::AddressInUse,
            zmq::Error::EADDRNOTAVAIL | zmq::Error::ENODEV => Self::AddressUnavailable,
            zmq::Error::EACCES => Self::PermissionDenied,
            zmq::Error::ENOENT => Self::NoSuchPath,
            zmq::Error::EMFILE => Self::TooManySockets,
            zmq::Error::ENOMEM | zmq::Error::ENOBUFS => Self::OutOfMemory,
            zmq::Error::EPROTONOSUPPORT | zmq::Error::ENOTSUP => Self::Unsupported,
            other => Self::System { errno: other.to_raw() },
        }
    }
}

impl From<zmq::Error> for SendRefused {
    fn from(error: zmq::Error) -> Self {
        // EAGAIN means a full pipe. Any other error means that the routing id is unknown or the socket can no
        // longer send.
        if error == zmq::Error::EAGAIN { Self::WouldBlock } else { Self::NoRoute }
    }
}
