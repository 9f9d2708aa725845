//! Stands in for the `libc` crate: the calls on sockets that `mio` and `socket2` lack.

// The calls for shared memory stay real. They are never made, because no Unix socket can be opened.
pub use real::*;

/// Asks how many bytes have arrived and are not read.
pub const FIONREAD: u64 = 0x541B;

/// Asks how many bytes are written and not acknowledged.
pub const TIOCOUTQ: u64 = 0x5411;

/// Answers [`FIONREAD`] or [`TIOCOUTQ`] for the TCP socket with this descriptor.
///
/// # Safety
///
/// It needs none, and has only the signature of the real call.
pub unsafe fn ioctl(descriptor: c_int, request: u64, bytes: &mut c_int) -> c_int {
    std::simulated::call();
    // The descriptors that the stand-in for libzmq names have no socket.
    if mio::tcp::with(|network| network.ends.len()) <= descriptor as usize {
        return -1;
    }
    *bytes = mio::tcp::with(|network| match request {
        FIONREAD => network.ends[descriptor as usize].count_input(),
        TIOCOUTQ => network.ends[descriptor as usize].output.len(),
        _ => panic!("no other request is simulated"),
    }) as c_int;
    0
}

/// The level of TCP's options.
pub const IPPROTO_TCP: c_int = 6;
/// The error of a `connect` that goes on.
pub const EINPROGRESS: c_int = 115;

/// The size of an option.
#[expect(non_camel_case_types, reason = "it has the real name")]
pub type socklen_t = u32;

/// Has no effect.
///
/// # Safety
///
/// It needs none, and has only the signature of the real call.
pub unsafe fn setsockopt(_: c_int, _: c_int, _: c_int, _: *const std::ffi::c_void, _: socklen_t) -> c_int {
    0
}

/// Fails, as on a system that lacks the option.
///
/// # Safety
///
/// It needs none, and has only the signature of the real call.
pub unsafe fn getsockopt(_: c_int, _: c_int, _: c_int, _: *mut std::ffi::c_void, _: *mut socklen_t) -> c_int {
    -1
}

/// Fails, so that the engine looks for free descriptors with [`fcntl`].
///
/// # Safety
///
/// It needs none, and has only the signature of the real call.
pub unsafe fn poll(_: *mut pollfd, _: nfds_t, _: c_int) -> c_int {
    -1
}

/// Answers `F_DUPFD_CLOEXEC`, which fails if the running node's process has no descriptor left.
///
/// # Safety
///
/// It needs none, and has only the signature of the real call.
pub unsafe fn fcntl(_: c_int, _: c_int, least: c_int) -> c_int {
    if std::simulated::is_scarce() { -1 } else { least }
}

/// Has no effect.
///
/// # Safety
///
/// It needs none, and has only the signature of the real call.
pub unsafe fn close(_: c_int) -> c_int {
    0
}

/// Fails, because no simulated process forks.
///
/// # Safety
///
/// It needs none, and has only the signature of the real call.
pub unsafe fn fstat(_: c_int, _: *mut stat) -> c_int {
    -1
}

/// Has no effect.
///
/// # Safety
///
/// It needs none, and has only the signature of the real call.
pub unsafe fn pthread_atfork(_: Option<()>, _: Option<()>, _: Option<extern "C" fn()>) -> c_int {
    0
}
