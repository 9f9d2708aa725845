//! The Unix sockets and files behind `ipc://`. This module must not know a socket of ZeroMQ.
//!
//! A listener removes its socket file, because a successor cannot always tell that the file is stale: another user may not
//! connect to it, and a forked child keeps the socket listening.

use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt};
use std::os::unix::net::{SocketAddr as UnixAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs, io, process};

use mio::event::Event;
pub(super) use mio::net::{UnixListener, UnixStream};
use mio::{Events, Interest, Poll, Token};

use super::error::IoError;
use super::socket::SocketEvent;
use crate::endpoint::{BindEndpoint, Endpoint};
use crate::rng::random;

/// An endpoint to listen at, with the files that were created for it. Dropping this removes them.
///
/// Drop it before its socket closes. Until then, no successor takes the file for stale, and no other file gets its inode.
#[derive(Debug)]
#[doc(hidden)]
pub struct Binding {
    /// The endpoint, with a path in place of `ipc://*`.
    pub endpoint: BindEndpoint,
    /// The directory that was created for `ipc://*`.
    directory: Option<PathBuf>,
    /// The socket file. Its path is absolute, because the working directory can change.
    file: Option<(PathBuf, Inode)>,
    /// The process that owns the files. A forked child must leave them alone.
    process: u32,
}

impl Binding {
    /// Makes an endpoint ready to bind: removes a stale socket file, or chooses a path for `ipc://*`.
    ///
    /// # Errors
    ///
    /// Fails if the path is in use, or out of reach.
    pub fn prepare(endpoint: &BindEndpoint) -> Result<Self, IoError> {
        let mut binding =
            Self { endpoint: endpoint.clone(), directory: None, file: None, process: process::id() };
        match endpoint.as_str().strip_prefix("ipc://") {
            None => {}
            Some("*") => binding.choose_path()?,
            Some(path) => clear_path(path)?,
        }
        Ok(binding)
    }

    /// Creates a directory that only this user can enter. The vendored libzmq would use the working directory instead.
    fn choose_path(&mut self) -> Result<(), IoError> {
        let below = |parent: PathBuf| {
            let directory = parent.canonicalize().ok()?.join(format!("wakeful-{:016x}", random()));
            let endpoint = format!("ipc://{}/socket", directory.to_str()?).parse().ok()?;
            Some((directory, endpoint))
        };
        // `TMPDIR` may be too long for a socket address.
        let (directory, endpoint) =
            below(env::temp_dir()).or_else(|| below("/tmp".into())).ok_or(IoError::NoSuchPath)?;
        fs::DirBuilder::new().mode(0o700).create(&directory)?;
        self.directory = Some(directory);
        self.endpoint = endpoint;
        Ok(())
    }

    /// Takes ownership of the socket file that a successful bind has just created, if there is one.
    pub fn note_bound(&mut self) {
        self.file = file_of(self.endpoint.as_str())
            .and_then(|path| Some((path.canonicalize().ok()?, Inode::at(path)?)));
    }
}

impl Drop for Binding {
    fn drop(&mut self) {
        if self.process != process::id() {
            return;
        }
        // Another program may have replaced the file with its own.
        if let Some((path, _)) = self.file.as_ref().filter(|(path, own)| Inode::at(path) == Some(*own)) {
            let _ = fs::remove_file(path);
        }
        if let Some(directory) = &self.directory {
            let _ = fs::remove_dir(directory);
        }
    }
}

/// The identity of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Inode {
    device: u64,
    number: u64,
}

impl Inode {
    fn at(path: &Path) -> Option<Self> {
        fs::symlink_metadata(path).ok().map(|file| Self { device: file.dev(), number: file.ino() })
    }
}

/// Returns the socket file of an endpoint. TCP and abstract names have none.
fn file_of(endpoint: &str) -> Option<&Path> {
    endpoint.strip_prefix("ipc://").filter(|path| !path.starts_with('@')).map(Path::new)
}

/// Asks the system about a socket file without disturbing its listener, which takes no datagram socket. The error is
/// "connection refused" if no process listens there.
fn test_connect(path: &Path) -> io::Result<Option<io::ErrorKind>> {
    Ok(UnixDatagram::unbound()?.connect(path).err().map(|error| error.kind()))
}

/// Returns the event for a dial that has not connected. libzmq gives no reason, so this asks the system again.
pub(super) fn failed_dial(endpoint: &Endpoint) -> SocketEvent {
    match file_of(endpoint.as_str()).map(test_connect) {
        Some(Ok(Some(io::ErrorKind::PermissionDenied))) => SocketEvent::Forbidden,
        _ => SocketEvent::Unreachable,
    }
}

/// Removes a stale socket file. Refuses a path that is in use, because libzmq deletes any file there before it binds.
/// It does so even for an abstract name, which needs no file.
fn clear_path(path: &str) -> Result<(), IoError> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound || path.starts_with('@') => Ok(()),
        Err(error) => Err(error.into()),
        Ok(file) if !file.file_type().is_socket() => Err(IoError::AddressInUse),
        Ok(_) => match test_connect(Path::new(path))? {
            Some(io::ErrorKind::ConnectionRefused) => match fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
                _ => Ok(()),
            },
            // Its listener has just removed it.
            Some(io::ErrorKind::NotFound) => Ok(()),
            Some(io::ErrorKind::PermissionDenied) => Err(IoError::PermissionDenied),
            _ => Err(IoError::AddressInUse),
        },
    }
}

/// Listens at a path, or at an abstract name that begins with `@`.
pub(super) fn listen(path: &str) -> io::Result<UnixListener> {
    UnixListener::bind_addr(&unix_address(path)?)
}

pub(super) fn connect(path: &str) -> io::Result<UnixStream> {
    UnixStream::connect_addr(&unix_address(path)?)
}

/// Tests whether the poller reports the end of a Unix socket as such. Older versions of gVisor report it only as input.
pub(super) fn reports_hang_ups() -> io::Result<bool> {
    let (mut socket, peer) = UnixStream::pair()?;
    let mut poll = Poll::new()?;
    poll.registry().register(&mut socket, Token(0), Interest::READABLE)?;
    drop(peer);
    let mut events = Events::with_capacity(1);
    poll.poll(&mut events, Some(Duration::ZERO))?;
    Ok(events.iter().any(Event::is_read_closed))
}

fn unix_address(path: &str) -> io::Result<UnixAddr> {
    match path.strip_prefix('@') {
        None => UnixAddr::from_pathname(path),
        #[cfg(target_os = "linux")]
        Some(name) => <UnixAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name),
        #[cfg(not(target_os = "linux"))]
        Some(_) => Err(io::ErrorKind::Unsupported.into()),
    }
}
