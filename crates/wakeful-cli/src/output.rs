//! Standard output and standard error. A write waits for a slow reader, but not beyond a signal, and never panics.

use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::Errno;

use crate::signals;
use crate::text::printable;

/// A pipe in which a poll has found room takes this many bytes without blocking.
const PIPE_BYTES: usize = if cfg!(target_os = "linux") { 4_096 } else { 512 };
const LOOK_EVERY: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
/// How long a reader may make no room after a signal. The time of a drain counts.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Why standard output takes no more.
#[derive(Debug, thiserror::Error)]
pub enum Failed {
    /// The reader has had enough, as `head` does. That is no error.
    #[error("standard output is closed")]
    Closed,
    /// The same, but the command has not sent all of its input.
    #[error("standard output was closed before the end of the input")]
    ClosedEarly,
    #[error("the reader of standard output makes no room, so the last output is lost")]
    Unread,
    #[error("cannot write to standard output: {0}")]
    Io(io::Error),
}

impl Failed {
    /// Returns the exit code, if the failure needs no message.
    pub fn quiet_code(&self) -> Option<ExitCode> {
        match self {
            Self::Closed => Some(ExitCode::SUCCESS),
            // What a shell shows for SIGPIPE.
            Self::ClosedEarly => Some(ExitCode::from(141)),
            Self::Unread | Self::Io(_) => None,
        }
    }
}

pub fn print(bytes: &[u8]) -> Result<(), Failed> {
    print_while(bytes, || {})
}

/// Prints, and calls `waiting` between the pieces and while the reader takes nothing.
pub fn print_while(bytes: &[u8], waiting: impl FnMut()) -> Result<(), Failed> {
    static IS_FILE: LazyLock<bool> = LazyLock::new(|| is_of_type(FileType::RegularFile));
    write(io::stdout().as_fd(), *IS_FILE, bytes, waiting)
}

/// Waits until the reader of a pipe has taken all, but for a second at most. No line can be replaced once it is there.
pub fn await_reader() {
    static IS_PIPE: LazyLock<bool> = LazyLock::new(|| is_of_type(FileType::Fifo));
    let (output, begun) = (io::stdout(), Instant::now());
    while *IS_PIPE
        && rustix::io::ioctl_fionread(&output).is_ok_and(|bytes| bytes > 0)
        && begun.elapsed() < TIMEOUT
        && signals::caught().is_none()
    {
        std::thread::sleep(Duration::from_micros(100).max(begun.elapsed() / 8));
    }
}

/// Fails as the next write would, if the reader of a pipe or a socket has gone.
pub fn check_reader() -> Result<(), Failed> {
    static CAN_LEAVE: LazyLock<bool> =
        LazyLock::new(|| is_of_type(FileType::Fifo) || is_of_type(FileType::Socket));
    let output = io::stdout();
    let mut polled = [PollFd::new(&output, PollFlags::empty())];
    let has_gone = *CAN_LEAVE && poll(&mut polled, Some(&Timespec::default())) == Ok(1);
    if has_gone { Err(Failed::Closed) } else { Ok(()) }
}

fn is_of_type(kind: FileType) -> bool {
    fstat(io::stdout()).is_ok_and(|it| FileType::from_raw_mode(it.st_mode) == kind)
}

pub fn line(text: &str) -> Result<(), Failed> {
    print(format!("{text}\n").as_bytes())
}

/// Writes to standard error. A failure is ignored, because there is no place to report it.
pub fn print_error(bytes: &[u8]) {
    static IS_UNREAD: AtomicBool = AtomicBool::new(false);
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    if !IS_UNREAD.load(Ordering::Relaxed) {
        let written = write(io::stderr().as_fd(), false, bytes, || {});
        IS_UNREAD.store(matches!(written, Err(Failed::Unread)), Ordering::Relaxed);
    }
}

pub fn error_line(text: &str) {
    print_error(format!("{}\n", printable(text)).as_bytes());
}

/// Writes one printable line to standard error.
macro_rules! say {
    ($($words:tt)+) => { $crate::output::error_line(&format!($($words)+)) };
}
pub(crate) use say;

/// Returns what a pipe takes in one piece. It ends with a line if it can, because other processes may write to the same pipe.
fn next_piece(bytes: &[u8]) -> &[u8] {
    let Some(most) = bytes.get(..PIPE_BYTES) else { return bytes };
    most.iter().rposition(|byte| *byte == b'\n').map_or(most, |end| &most[..=end])
}

fn write(
    to: BorrowedFd<'_>,
    is_file: bool,
    mut bytes: &[u8],
    mut waiting: impl FnMut(),
) -> Result<(), Failed> {
    let mut full_since = None;
    while !bytes.is_empty() {
        let written = if is_file {
            rustix::io::write(to, bytes)
        } else {
            match poll(&mut [PollFd::new(&to, PollFlags::OUT)], Some(&LOOK_EVERY)) {
                Ok(0) | Err(Errno::INTR) => Ok(0),
                _ => rustix::io::write(to, next_piece(bytes)),
            }
        };
        match written.map_err(io::Error::from) {
            Ok(count @ 1..) => (bytes, full_since) = (&bytes[count..], None),
            Err(error) if error.kind() == ErrorKind::BrokenPipe => return Err(Failed::Closed),
            Err(error) if !matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {
                return Err(Failed::Io(error));
            }
            _ if signals::caught().is_none() && signals::wanted_drain().is_none() => {}
            _ => {
                let has_waited = full_since.get_or_insert_with(Instant::now).elapsed() >= TIMEOUT;
                if has_waited && signals::caught().is_some() {
                    return Err(Failed::Unread);
                }
            }
        }
        if !bytes.is_empty() {
            waiting();
        }
    }
    Ok(())
}
