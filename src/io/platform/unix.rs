//! What Linux and macOS do otherwise than Windows. `windows.rs` has the same items.

use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, RawFd};

use mio::event::Source;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};

use crate::io::system;

const IS_LINUX: bool = cfg!(any(target_os = "linux", target_os = "android"));

/// `MSG_NOSIGNAL`. Without it, a write to a closed connection kills a host that does not ignore `SIGPIPE`. Apple's systems have an
/// option of the socket instead.
pub(super) const NO_SIGNAL: i32 = if IS_LINUX { 0x4000 } else { 0 };

const ENOBUFS: i32 = if IS_LINUX { 105 } else { 55 };
/// `ENOMEM`, `ENFILE`, `EMFILE` and `ENOBUFS`.
pub(super) const EXHAUSTED: &[i32] = &[12, 23, 24, ENOBUFS];

/// Returns whether a write has failed only for a lack of kernel buffers, and may succeed later.
pub(super) fn lacks_buffers(error: &io::Error) -> bool {
    error.raw_os_error() == Some(ENOBUFS)
}

/// epoll and kqueue show whether a poll was full, so it needs no room for each socket.
#[derive(Debug, Default, Clone)]
pub(super) struct Census {}

#[expect(clippy::unused_self, reason = "Windows needs this signature")]
impl Census {
    #[inline]
    pub(super) fn places(&self) -> usize {
        0
    }
}

/// epoll and kqueue are edge-triggered by themselves, so there is nothing to keep.
#[derive(Debug, Default)]
pub(super) struct Edges {}

#[expect(clippy::unused_self, clippy::unnecessary_wraps, reason = "Windows needs these signatures")]
impl Edges {
    pub(super) fn registered(&mut self, _: &Registry, _: Token, _: Interest) -> io::Result<()> {
        Ok(())
    }

    pub(super) fn woken(&mut self, _is_readable: bool, _is_writable: bool) {}

    pub(super) fn is_connecting(&self) -> bool {
        false
    }

    #[inline]
    pub(super) fn arm(&mut self, _: &mut dyn Source, _: Interest) {}
}

#[inline]
pub(super) fn read(stream: &mut TcpStream, into: &mut [u8]) -> io::Result<usize> {
    stream.read(into)
}

pub(super) fn peek(stream: &TcpStream, into: &mut [u8]) -> io::Result<usize> {
    stream.peek(into)
}

/// Returns whether the process can open `count` more file descriptors. It leaves them to its other threads meanwhile.
pub(super) fn has_descriptors(registry: &Registry, count: usize) -> bool {
    /// The system gives out the lowest free number. So unless descriptors are scarce, so many of the highest are all free.
    const HIGHEST: usize = 32;
    let next = |least| system::next_free_descriptor(&registry.as_fd(), least);
    count <= HIGHEST && system::descriptors_max().is_some_and(system::are_free_below::<HIGHEST>)
        || (0..count).try_fold(0, |least, _| Some(next(least)? + 1)).is_some()
}

/// Makes the kernel's table of file descriptors take `count` more. In a process with threads, the call that makes it grow
/// sleeps for some milliseconds.
///
/// The last 128 that the process may have stay free, because its other threads may open files meanwhile.
pub(super) fn reserve_descriptors(registry: &Registry, count: usize) {
    let end = system::descriptors_max().unwrap_or(RawFd::MAX) - 128;
    let copy = |_| registry.as_fd().try_clone_to_owned().ok().filter(|copy| copy.as_raw_fd() < end);
    drop((0..count).map_while(copy).collect::<Vec<_>>());
}
