//! Takes the place of this module on Windows. No such socket can be opened, so any type of socket serves for the names.

use std::io::{self, ErrorKind};

pub(super) use mio::net::{TcpListener as UnixListener, TcpStream as UnixStream};

use crate::endpoint::BindEndpoint;
use crate::io::error::IoError;

pub(super) struct TemporaryPath {
    pub(super) endpoint: BindEndpoint,
}

pub(super) fn prepare(endpoint: &BindEndpoint) -> Result<Option<TemporaryPath>, IoError> {
    endpoint.socket_addr().map(|_| None).ok_or(IoError::Unsupported)
}

pub(super) fn listen(_: &str) -> io::Result<UnixListener> {
    Err(ErrorKind::Unsupported.into())
}

pub(super) fn connect(_: &str) -> io::Result<UnixStream> {
    Err(ErrorKind::Unsupported.into())
}
