//! The system calls that neither mio nor socket2 offers. No other module of the library may use `unsafe`. Each call stands
//! behind a safe function, which returns `None` if the system lacks or refuses it.

#![allow(unsafe_code)]

#[cfg_attr(not(target_os = "linux"), path = "no_fork.rs")]
mod fork;
#[cfg_attr(not(target_os = "linux"), path = "no_memory.rs")]
mod memory;

pub use self::fork::forks;
pub(super) use self::fork::{follow_forks, keep_from_children};
pub(super) use self::memory::{Mapping, SealedFile};
#[cfg(unix)]
pub(super) use self::unix::*;
#[cfg(windows)]
pub(super) use self::windows::*;

/// The size of the header of shared memory, and the type of its words.
pub(super) const HEADER_BYTES: usize = 4 << 10;
pub(super) type Word = std::sync::atomic::AtomicU64;

/// What has come with the bytes of a Unix socket.
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux shares memory"))]
pub(super) enum Attachment {
    /// No file that is safe to map.
    None,
    File(SealedFile),
    /// The system has dropped a descriptor, because the process has too many or may not have this one.
    Withheld,
}

/// What has become of the bytes that were written to a TCP socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(windows, allow(dead_code, reason = "only Linux tells"))]
pub(super) enum Written {
    Acknowledged,
    /// Some are in flight, or wait for a peer that does not read or has shrunk its window.
    Pending,
    /// TCP has timed out on a packet or on a probe of a closed window, and has had no answer since.
    Unanswered,
}

/// Returns the memory of the whole pages in `unused` to the system. An allocator may keep a freed block for ever, as glibc
/// does with any that it has not mapped by itself. It needs Linux.
pub(super) fn release_pages(unused: &mut [std::mem::MaybeUninit<u8>]) {
    #[cfg(target_os = "linux")]
    {
        // SAFETY: The call has no effect.
        let page = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(0);
        if !page.is_power_of_two() {
            return;
        }
        let Some(pages) = unused.get_mut(unused.as_ptr().align_offset(page)..) else { return };
        // SAFETY: The range lies within `unused`, which nobody else refers to, and which may hold any bytes afterwards.
        unsafe { libc::madvise(pages.as_mut_ptr().cast(), pages.len() / page * page, libc::MADV_DONTNEED) };
    }
    #[cfg(not(target_os = "linux"))]
    let _ = unused;
}

#[cfg(unix)]
mod unix {
    use std::os::fd::{AsRawFd, RawFd};

    use super::Written;

    /// Returns how many bytes have arrived at a socket and are not read yet. TCP counts only up to its urgent byte.
    pub(in crate::io) fn unread_bytes(socket: &impl AsRawFd) -> Option<usize> {
        let mut bytes: libc::c_int = 0;
        // SAFETY: `FIONREAD` writes one `int` through its argument, and does nothing else.
        let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::FIONREAD, &mut bytes) };
        usize::try_from(bytes).ok().filter(|_| result == 0)
    }

    /// Returns how many bytes that were written to a TCP socket its peer has not acknowledged, or for a Unix socket, has
    /// not read. It needs Linux.
    pub(in crate::io) fn unacknowledged_bytes(socket: &impl AsRawFd) -> Option<usize> {
        let mut bytes: libc::c_int = cfg!(target_os = "linux").then_some(0)?;
        // SAFETY: `TIOCOUTQ` writes one `int` through its argument, and does nothing else.
        let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &mut bytes) };
        usize::try_from(bytes).ok().filter(|_| result == 0)
    }

    /// Returns the process's limit of open files.
    pub(in crate::io) fn descriptors_max() -> Option<RawFd> {
        let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
        // SAFETY: The call writes one `rlimit`, and keeps no pointer.
        let result = unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) };
        RawFd::try_from(limit.rlim_cur).ok().filter(|_| result == 0)
    }

    /// Returns whether the `N` file descriptors below `end` are all free.
    pub(in crate::io) fn are_free_below<const N: usize>(end: RawFd) -> bool {
        let mut asked: [_; N] = std::array::from_fn(|at| libc::pollfd {
            fd: end - 1 - at as RawFd,
            events: libc::POLLIN,
            revents: 0,
        });
        // SAFETY: The call writes only into these `N` entries, keeps no pointer, and changes no file.
        let result = unsafe { libc::poll(asked.as_mut_ptr(), N as libc::nfds_t, 0) };
        result >= 0 && asked.iter().all(|entry| entry.revents == libc::POLLNVAL)
    }

    /// Returns the lowest free file descriptor from `least` on. It is taken only within this call, by a copy of `any`.
    pub(in crate::io) fn next_free_descriptor(any: &impl AsRawFd, least: RawFd) -> Option<RawFd> {
        // SAFETY: The call only makes a new descriptor.
        let copy = unsafe { libc::fcntl(any.as_raw_fd(), libc::F_DUPFD_CLOEXEC, least) };
        // SAFETY: Nobody else knows that descriptor.
        (copy >= 0).then(|| unsafe { libc::close(copy) }).map(|_| copy)
    }

    const TCP_RTO_MAX_MS: libc::c_int = 44;

    /// Returns the longest time between two retransmissions of TCP. It needs Linux 6.15.
    pub(in crate::io) fn retransmission_millis_max(socket: &impl AsRawFd) -> Option<u32> {
        linux_tcp_option(socket, TCP_RTO_MAX_MS).map(u32::from_ne_bytes)
    }

    /// Sets the longest time between two retransmissions of TCP, from 1 s to 120 s. It needs Linux 6.15.
    pub(in crate::io) fn set_retransmission_millis_max(socket: &impl AsRawFd, millis: u32) -> Option<()> {
        set_linux_option(socket, libc::IPPROTO_TCP, TCP_RTO_MAX_MS, millis.try_into().ok()?)
    }

    /// Lets `connect` choose the port of a bound socket, so that connections to different peers can share one. It needs Linux.
    pub(in crate::io) fn defer_port(socket: &impl AsRawFd) -> Option<()> {
        const IPPROTO_IP: libc::c_int = 0;
        const IP_BIND_ADDRESS_NO_PORT: libc::c_int = 24;
        set_linux_option(socket, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, 1)
    }

    fn set_linux_option(
        socket: &impl AsRawFd,
        level: libc::c_int,
        name: libc::c_int,
        value: libc::c_int,
    ) -> Option<()> {
        if !cfg!(target_os = "linux") {
            return None;
        }
        let size = size_of_val(&value) as libc::socklen_t;
        // SAFETY: The call reads `size` bytes at `value`, and keeps no pointer.
        let result =
            unsafe { libc::setsockopt(socket.as_raw_fd(), level, name, (&raw const value).cast(), size) };
        (result == 0).then_some(())
    }

    /// Returns the first `N` bytes of an option. Those that an older kernel lacks are zero.
    fn linux_tcp_option<const N: usize>(socket: &impl AsRawFd, name: libc::c_int) -> Option<[u8; N]> {
        let mut bytes = cfg!(target_os = "linux").then_some([0_u8; N])?;
        let (value, mut size) = (bytes.as_mut_ptr().cast(), N as libc::socklen_t);
        // SAFETY: The call writes at most `size` bytes at `value`, and keeps no pointer.
        let result =
            unsafe { libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, name, value, &raw mut size) };
        (result == 0).then_some(bytes)
    }

    /// Returns what has become of the written bytes. It needs Linux.
    pub(in crate::io) fn written(socket: &impl AsRawFd) -> Option<Written> {
        const TCP_INFO: libc::c_int = 11;
        // The offsets of five fields in `struct tcp_info`. The first two have one byte, and the others four.
        const RETRANSMITS: usize = 2;
        const PROBES: usize = 3;
        const UNACKED: usize = 24;
        const NOTSENT_BYTES: usize = 144;
        const SND_WND: usize = 228;
        let info: [u8; SND_WND + 4] = linux_tcp_option(socket, TCP_INFO)?;
        let is_zero = |at: usize| info[at..at + 4] == [0; 4];
        // With packets in flight to a closed window, Linux would end the connection after twice the cap without an answer.
        let has_shrunk = is_zero(SND_WND) && !is_zero(UNACKED);
        Some(if (info[RETRANSMITS] > 0 || info[PROBES] > 1) && !has_shrunk {
            Written::Unanswered
        } else if is_zero(UNACKED) && is_zero(NOTSENT_BYTES) {
            Written::Acknowledged
        } else {
            Written::Pending
        })
    }

    /// Returns whether a `connect` goes on in the background. The standard library has no stable name for that.
    pub(in crate::io) fn is_in_progress(error: &std::io::Error) -> bool {
        error.raw_os_error() == Some(libc::EINPROGRESS)
    }
}

#[cfg(windows)]
mod windows {
    use std::os::windows::io::AsRawSocket;

    use super::Written;

    #[link(name = "ws2_32")]
    unsafe extern "system" {
        fn ioctlsocket(socket: usize, command: i32, argument: *mut u32) -> i32;
    }

    pub(in crate::io) fn unread_bytes(socket: &impl AsRawSocket) -> Option<usize> {
        const FIONREAD: i32 = 0x4004_667F;
        let mut bytes = 0;
        // SAFETY: `FIONREAD` writes one `u_long` through its argument, and does nothing else.
        let result = unsafe { ioctlsocket(socket.as_raw_socket() as usize, FIONREAD, &raw mut bytes) };
        (result == 0).then_some(bytes as usize)
    }

    pub(in crate::io) fn retransmission_millis_max(_: &impl AsRawSocket) -> Option<u32> {
        None
    }

    pub(in crate::io) fn set_retransmission_millis_max(_: &impl AsRawSocket, _: u32) -> Option<()> {
        None
    }

    pub(in crate::io) fn unacknowledged_bytes(_: &impl AsRawSocket) -> Option<usize> {
        None
    }

    pub(in crate::io) fn defer_port(_: &impl AsRawSocket) -> Option<()> {
        None
    }

    pub(in crate::io) fn written(_: &impl AsRawSocket) -> Option<Written> {
        None
    }

    pub(in crate::io) fn is_in_progress(error: &std::io::Error) -> bool {
        error.kind() == std::io::ErrorKind::WouldBlock
    }
}
