//! The calls on sockets that neither mio nor socket2 offers. No other file of the library may use `unsafe`. Each call stands
//! behind a safe function, which returns `None` if the system lacks or refuses it.

#![allow(unsafe_code)]

use std::os::fd::AsRawFd;

/// Returns how many bytes have arrived at a socket and are not read yet. TCP counts only up to its urgent byte.
pub(super) fn unread_bytes(socket: &impl AsRawFd) -> Option<usize> {
    let mut bytes: libc::c_int = 0;
    // SAFETY: `FIONREAD` writes one `int` through its argument, and does nothing else.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::FIONREAD, &mut bytes) };
    usize::try_from(bytes).ok().filter(|_| result == 0)
}
