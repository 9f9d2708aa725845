//! Unix sockets are not simulated. None can be opened, so the types have no values.

use std::io::{ErrorKind, Read, Result};
use std::os::unix::net::SocketAddr;

use crate::event::{Source, Watch};

/// A listening Unix socket.
#[derive(Debug)]
pub enum UnixListener {}

/// One end of a Unix connection.
#[derive(Debug)]
pub enum UnixStream {}

impl UnixListener {
    /// Fails.
    pub fn bind_addr(_: &SocketAddr) -> Result<Self> {
        Err(ErrorKind::Unsupported.into())
    }

    /// Cannot be called.
    pub fn accept(&self) -> Result<(UnixStream, SocketAddr)> {
        match *self {}
    }
}

impl UnixStream {
    /// Fails.
    pub fn pair() -> Result<(Self, Self)> {
        Err(ErrorKind::Unsupported.into())
    }

    /// Fails.
    pub fn connect_addr(_: &SocketAddr) -> Result<Self> {
        Err(ErrorKind::Unsupported.into())
    }
}

impl std::os::fd::AsRawFd for UnixListener {
    fn as_raw_fd(&self) -> std::os::fd::RawFd {
        match *self {}
    }
}

impl std::os::fd::AsRawFd for UnixStream {
    fn as_raw_fd(&self) -> std::os::fd::RawFd {
        match *self {}
    }
}

impl Read for UnixStream {
    fn read(&mut self, _: &mut [u8]) -> Result<usize> {
        match *self {}
    }
}

impl Source for UnixListener {
    fn watch(&self) -> Watch {
        match *self {}
    }
}

impl Source for UnixStream {
    fn watch(&self) -> Watch {
        match *self {}
    }
}
