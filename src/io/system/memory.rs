//! Shared memory on Linux: a sealed memfd, its mapping, and passing its descriptor over a Unix socket.

use std::fs::File;
use std::os::fd::{AsRawFd, FromRawFd};
use std::{io, mem, ptr};

use super::{Attachment, HEADER_BYTES, Word};

/// The distance between two words of the header. Processors fetch cache lines in pairs.
const WORD_STRIDE: usize = 128;

/// A file in memory that is safe to map: no process can shrink it, and it has no huge pages. Either could raise `SIGBUS`.
#[derive(Debug)]
pub(in crate::io) struct SealedFile {
    file: File,
    /// At least `HEADER_BYTES`.
    bytes: usize,
}

impl SealedFile {
    /// Creates a file without a name. Its pages are allocated on first use.
    pub(in crate::io) fn create(bytes: usize) -> Option<Self> {
        let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
        // SAFETY: The call only writes `limit`. If it fails, the limit stays 0.
        unsafe { libc::getrlimit(libc::RLIMIT_FSIZE, &raw mut limit) };
        // Growing a file beyond this limit would kill the process with `SIGXFSZ`.
        if limit.rlim_cur < bytes as libc::rlim_t {
            return None;
        }
        let flags = libc::MFD_CLOEXEC | libc::MFD_ALLOW_SEALING;
        // SAFETY: The name ends with NUL, and the call keeps no pointer. glibc has a wrapper only since 2.27.
        let fd = unsafe { libc::syscall(libc::SYS_memfd_create, c"wakeful".as_ptr(), flags) } as libc::c_int;
        // SAFETY: The call has just opened the descriptor, so nothing else owns it.
        let file = (fd >= 0).then(|| unsafe { File::from_raw_fd(fd) })?;
        file.set_len(bytes as u64).ok()?;
        // SAFETY: The argument is an integer. `check` notices a failure.
        unsafe {
            libc::fcntl(fd, libc::F_ADD_SEALS, libc::F_SEAL_SHRINK | libc::F_SEAL_GROW | libc::F_SEAL_SEAL)
        };
        Self::check(file)
    }

    /// Accepts a file only if it is safe to map. The seal comes first, because the size means nothing without it.
    fn check(file: File) -> Option<Self> {
        // SAFETY: `F_GET_SEALS` takes no argument.
        let seals = unsafe { libc::fcntl(file.as_raw_fd(), libc::F_GET_SEALS, 0) };
        if seals < 0 || seals & libc::F_SEAL_SHRINK == 0 {
            return None;
        }
        // SAFETY: Zeros are a valid `statfs`, and the call writes nothing else. If it fails, the type stays 0.
        let file_system = unsafe {
            let mut status: libc::statfs = mem::zeroed();
            libc::fstatfs(file.as_raw_fd(), &raw mut status);
            status.f_type
        };
        let bytes = usize::try_from(file.metadata().ok()?.len()).ok()?;
        let is_tmpfs = i128::from(file_system) == i128::from(libc::TMPFS_MAGIC);
        (is_tmpfs && bytes >= HEADER_BYTES).then_some(Self { file, bytes })
    }

    pub(in crate::io) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(in crate::io) fn map(&self) -> Option<Mapping> {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: The system chooses a free address, so no existing memory changes.
        let base = unsafe {
            libc::mmap(ptr::null_mut(), self.bytes, access, libc::MAP_SHARED, self.file.as_raw_fd(), 0)
        };
        (base != libc::MAP_FAILED).then(|| Mapping { base, data_bytes: self.bytes - HEADER_BYTES })
    }

    /// Writes `bytes` to a Unix socket, with this file attached. Returns how many the socket took.
    pub(in crate::io) fn send(&self, socket: &impl AsRawFd, bytes: &[u8]) -> io::Result<usize> {
        let mut slice = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
        let mut rights = Rights::of(self.file.as_raw_fd());
        let message = rights.message(&mut slice);
        // SAFETY: The call only reads, and all that the message points to outlives it.
        let sent = unsafe { libc::sendmsg(socket.as_raw_fd(), &raw const message, libc::MSG_NOSIGNAL) };
        usize::try_from(sent).map_err(|_| io::Error::last_os_error())
    }

    /// Reads from a Unix socket. Also returns the first attached file, if that is safe to map. All others are closed.
    pub(in crate::io) fn receive(socket: &impl AsRawFd, into: &mut [u8]) -> io::Result<(usize, Attachment)> {
        let mut slice = libc::iovec { iov_base: into.as_mut_ptr().cast(), iov_len: into.len() };
        let mut rights = Rights::of(-1);
        let mut message = rights.message(&mut slice);
        // SAFETY: The call writes only to `message`, and within `into` and `rights`, which outlive it.
        let read = unsafe { libc::recvmsg(socket.as_raw_fd(), &raw mut message, libc::MSG_CMSG_CLOEXEC) };
        let read = usize::try_from(read).map_err(|_| io::Error::last_os_error())?;
        let has_file =
            message.msg_controllen > 0 && rights.header.cmsg_type == libc::SCM_RIGHTS && rights.fd >= 0;
        if !has_file && message.msg_flags & libc::MSG_CTRUNC != 0 {
            return Ok((read, Attachment::Withheld));
        }
        // SAFETY: The call has just opened the descriptor, so nothing else owns it.
        let file = has_file.then(|| unsafe { File::from_raw_fd(rights.fd) });
        Ok((read, file.and_then(Self::check).map_or(Attachment::None, Attachment::File)))
    }
}

/// A control message with one descriptor.
#[repr(C)]
struct Rights {
    header: libc::cmsghdr,
    fd: libc::c_int,
}

impl Rights {
    /// The size without padding. The kernel would put a second descriptor there.
    const BYTES: usize = size_of::<libc::cmsghdr>() + size_of::<libc::c_int>();

    fn of(fd: libc::c_int) -> Self {
        // SAFETY: The struct has only integers.
        let mut header: libc::cmsghdr = unsafe { mem::zeroed() };
        header.cmsg_len = Self::BYTES as _;
        header.cmsg_level = libc::SOL_SOCKET;
        header.cmsg_type = libc::SCM_RIGHTS;
        Self { header, fd }
    }

    fn message(&mut self, slice: &mut libc::iovec) -> libc::msghdr {
        // SAFETY: The struct has only integers and raw pointers.
        let mut message: libc::msghdr = unsafe { mem::zeroed() };
        message.msg_iov = slice;
        message.msg_iovlen = 1;
        message.msg_control = ptr::from_mut(self).cast();
        message.msg_controllen = Self::BYTES as _;
        message
    }
}

/// A header of atomic words, followed by data. Another process may write to both at any time, so the data can only be copied.
///
/// A correct peer never touches the bytes that this end is copying, because the rings' counters order the accesses. A faulty peer
/// can. **Rust does not define a plain copy that races with a write,** and has no atomic `memcpy`. So for that case this type relies
/// on the machine, where `memcpy` yields some value for each byte and has no other effect. A [`compiler_barrier`] then makes
/// sure that the parser reads only the private copy, whose values no longer change.
#[derive(Debug)]
pub(in crate::io) struct Mapping {
    base: *mut libc::c_void,
    data_bytes: usize,
}

// SAFETY: A mapping belongs to the process, and not to a thread.
unsafe impl Send for Mapping {}
// SAFETY: Through a shared reference, only the atomic words can be changed.
unsafe impl Sync for Mapping {}

impl Mapping {
    #[inline]
    pub(in crate::io) fn word(&self, index: usize) -> &Word {
        assert!(index < HEADER_BYTES / WORD_STRIDE);
        // SAFETY: The word is aligned, stays mapped as long as `self`, and is valid with any bits. No copy reaches the header.
        unsafe { Word::from_ptr(self.base.byte_add(index * WORD_STRIDE).cast()) }
    }

    #[inline]
    pub(in crate::io) fn copy_in(&mut self, offset: usize, from: &[u8]) {
        // SAFETY: `data` has checked the range. No reference points into the data, so `from` cannot overlap it.
        unsafe { ptr::copy_nonoverlapping(from.as_ptr(), self.data(offset, from.len()), from.len()) }
    }

    #[inline]
    pub(in crate::io) fn copy_out(&self, offset: usize, into: &mut [u8]) {
        // SAFETY: `data` has checked the range. No reference points into the data, so `into` cannot overlap it. The type's
        // documentation covers a faulty peer that writes meanwhile.
        unsafe { ptr::copy_nonoverlapping(self.data(offset, into.len()), into.as_mut_ptr(), into.len()) };
        // Otherwise the compiler could read the source again in place of the copy, after the parser has checked that.
        compiler_barrier(into);
    }

    #[inline]
    fn data(&self, offset: usize, bytes: usize) -> *mut u8 {
        assert!(offset <= self.data_bytes && bytes <= self.data_bytes - offset);
        self.base.wrapping_byte_add(HEADER_BYTES + offset).cast()
    }
}

/// Makes the compiler assume that `bytes` were read and overwritten here. It emits no instruction.
#[inline]
#[cfg(any(
    target_arch = "x86",
    target_arch = "x86_64",
    target_arch = "arm",
    target_arch = "aarch64",
    target_arch = "riscv64"
))]
fn compiler_barrier(bytes: &mut [u8]) {
    // SAFETY: The assembly is only a comment. Without `nomem` and `readonly`, it counts as free to write through the pointer.
    unsafe { std::arch::asm!("/* {0} */", in(reg) bytes.as_mut_ptr(), options(nostack, preserves_flags)) };
}

/// Makes the compiler assume that `bytes` were read and overwritten here, without inline assembly. The compiler cannot know
/// which function a volatile read returns.
#[cfg(not(any(
    target_arch = "x86",
    target_arch = "x86_64",
    target_arch = "arm",
    target_arch = "aarch64",
    target_arch = "riscv64"
)))]
fn compiler_barrier(bytes: &mut [u8]) {
    let nothing: fn(&mut [u8]) = |_| {};
    // SAFETY: The pointer leads to a local variable.
    let unknown = unsafe { ptr::read_volatile(&raw const nothing) };
    unknown(bytes);
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: This is the range that `mmap` has returned, and nothing borrows it any more. A forked child has its own mapping.
        unsafe { libc::munmap(self.base, HEADER_BYTES + self.data_bytes) };
    }
}
