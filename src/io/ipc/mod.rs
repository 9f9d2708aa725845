//! The Unix sockets and files behind `ipc://`. This module must not know a socket of ZeroMQ.

use std::os::unix::fs::{DirBuilderExt, FileTypeExt};
use std::os::unix::net::{SocketAddr as UnixAddr, UnixDatagram};
use std::path::PathBuf;
use std::{env, fs, io};

pub(super) use mio::net::{UnixListener, UnixStream};

use super::error::IoError;
use crate::endpoint::BindEndpoint;
use crate::rng::random;

const SOCKET: &str = "socket";

/// The place of an `ipc://*` listener: a directory that only this user can enter. Dropping this removes it.
///
/// The vendored libzmq would choose a name in the working directory, and never remove its file.
pub(super) struct TemporaryPath {
    directory: PathBuf,
    pub(super) endpoint: BindEndpoint,
}

impl TemporaryPath {
    fn create() -> Result<Self, IoError> {
        let below = |parent: PathBuf| {
            let directory = parent.canonicalize().ok()?.join(format!("wakeful-{:016x}", random()));
            let endpoint = format!("ipc://{}/{SOCKET}", directory.to_str()?).parse().ok()?;
            Some((directory, endpoint))
        };
        // `TMPDIR` may be too long for a socket address.
        let (directory, endpoint) =
            below(env::temp_dir()).or_else(|| below("/tmp".into())).ok_or(IoError::NoSuchPath)?;
        fs::DirBuilder::new().mode(0o700).create(&directory)?;
        Ok(Self { directory, endpoint })
    }
}

impl Drop for TemporaryPath {
    fn drop(&mut self) {
        let _ = fs::remove_file(self.directory.join(SOCKET));
        let _ = fs::remove_dir(&self.directory);
    }
}

/// Makes an endpoint safe to bind. For `ipc://*`, returns the path to bind instead.
pub(super) fn prepare(endpoint: &BindEndpoint) -> Result<Option<TemporaryPath>, IoError> {
    match endpoint.as_str().strip_prefix("ipc://") {
        None => Ok(None),
        Some("*") => TemporaryPath::create().map(Some),
        Some(path) => check_free(path).map(|()| None),
    }
}

/// Refuses a path that is in use, because libzmq deletes any file there before it binds. It does so even for an
/// abstract name, which needs no file.
fn check_free(path: &str) -> Result<(), IoError> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound || path.starts_with('@') => Ok(()),
        Err(error) => Err(error.into()),
        Ok(file) if !file.file_type().is_socket() => Err(IoError::AddressInUse),
        // A datagram socket cannot connect to a stream listener, so this test does not disturb a listener.
        // "Connection refused" means that no process listens there.
        Ok(_) => match UnixDatagram::unbound()?.connect(path) {
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(error.into()),
            _ => Err(IoError::AddressInUse),
        },
    }
}

/// Listens at a path, or at an abstract name that begins with `@`. Replaces the file of a dead socket, which [`prepare`] has let pass.
pub(super) fn listen(path: &str) -> io::Result<UnixListener> {
    if !path.starts_with('@') {
        let _ = fs::remove_file(path);
    }
    UnixListener::bind_addr(&unix_address(path)?)
}

pub(super) fn connect(path: &str) -> io::Result<UnixStream> {
    UnixStream::connect_addr(&unix_address(path)?)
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
