//! Takes the engines' sockets away from a forked child. While the child held a copy, the death of its parent would close no
//! connection and free no port, and peers would notice only by their deadlines.
//!
//! A handler of `pthread_atfork` puts a placeholder over each descriptor, which the child's copy of the engine may close later.
//! The sockets still serve the parent, so the handler calls neither `shutdown` nor `epoll_ctl`. Another thread may have held
//! any lock at the fork, so it takes none, and allocates nothing.
//!
//! Nothing is removed when a socket closes. The handler recognises a socket by its inode, and leaves any other file alone.

use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};

/// The table has this many pages of this many descriptors, which covers Linux's usual limit of `fs.nr_open`.
const PAGE: usize = 1 << 10;

/// The inode of the last socket that an engine has had at each descriptor, or 0.
static INODES: [OnceLock<Box<[AtomicU64]>>; PAGE] = [const { OnceLock::new() }; PAGE];
static FORKS: AtomicU32 = AtomicU32::new(0);

/// Returns how many forks lie between this process and the one that has built the first engine.
#[inline]
pub fn forks() -> u32 {
    FORKS.load(Relaxed)
}

/// Installs the handler, unless it is there.
pub(in crate::io) fn follow_forks() {
    static IS_INSTALLED: AtomicBool = AtomicBool::new(false);
    if !IS_INSTALLED.swap(true, Relaxed) {
        // SAFETY: The handler makes only calls that are async-signal-safe.
        unsafe { libc::pthread_atfork(None, None, Some(in_child)) };
    }
}

/// Notes a socket that no forked child may keep.
pub(in crate::io) fn keep_from_children(socket: &impl AsRawFd) {
    let at = socket.as_raw_fd().unsigned_abs() as usize;
    if let Some((page, inode)) = INODES.get(at / PAGE).zip(socket_inode(socket.as_raw_fd())) {
        page.get_or_init(|| (0..PAGE).map(|_| AtomicU64::new(0)).collect())[at % PAGE].store(inode, Relaxed);
    }
}

#[allow(clippy::useless_conversion, reason = "an inode has 32 bits on some systems")]
fn socket_inode(descriptor: RawFd) -> Option<u64> {
    let mut status = MaybeUninit::<libc::stat>::uninit();
    // SAFETY: `fstat` writes only its argument, and all of it if it succeeds.
    let status =
        unsafe { (libc::fstat(descriptor, status.as_mut_ptr()) == 0).then(|| status.assume_init()) }?;
    (status.st_mode & libc::S_IFMT == libc::S_IFSOCK).then_some(status.st_ino.into())
}

extern "C" fn in_child() {
    FORKS.fetch_add(1, Relaxed);
    // SAFETY: The call only opens a descriptor.
    let placeholder = unsafe { libc::socket(libc::AF_UNIX, libc::SOCK_STREAM | libc::SOCK_CLOEXEC, 0) };
    if placeholder < 0 {
        return;
    }
    let pages = (0..).step_by(PAGE).zip(&INODES).filter_map(|(first, page)| Some((first, page.get()?)));
    for (descriptor, noted) in pages.flat_map(|(first, page)| (first..).zip(page)) {
        let noted = noted.load(Relaxed);
        if noted != 0 && socket_inode(descriptor) == Some(noted) {
            // SAFETY: The descriptor belongs to an engine, and stays open.
            unsafe { libc::dup3(placeholder, descriptor, libc::O_CLOEXEC) };
        }
    }
    // SAFETY: Nothing else knows this descriptor.
    unsafe { libc::close(placeholder) };
}
