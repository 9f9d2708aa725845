//! Takes the place of this module on Windows. No such socket can be opened, so any type of socket serves for the names.

use std::io::{self, ErrorKind};

pub(super) use mio::net::{TcpListener as UnixListener, TcpStream as UnixStream};

use crate::endpoint::{BindEndpoint, Endpoint};
use crate::io::error::IoError;
use crate::io::socket::SocketEvent;

#[derive(Debug)]
pub(super) struct Binding {
    pub(super) endpoint: BindEndpoint,
}

impl Binding {
    pub(super) fn prepare(endpoint: &BindEndpoint) -> Result<Self, IoError> {
        endpoint.socket_addr().map(|_| Self { endpoint: endpoint.clone() }).ok_or(IoError::Unsupported)
    }

    #[expect(clippy::unused_self, reason = "Unix needs this signature")]
    pub(super) fn note_bound(&mut self) {}
}

pub(super) fn failed_dial(_: &Endpoint) -> SocketEvent {
    SocketEvent::Unreachable
}

pub(super) fn listen(_: &str) -> io::Result<UnixListener> {
    Err(ErrorKind::Unsupported.into())
}

pub(super) fn connect(_: &str) -> io::Result<UnixStream> {
    Err(ErrorKind::Unsupported.into())
}

pub(super) fn reports_hang_ups() -> io::Result<bool> {
    Err(ErrorKind::Unsupported.into())
}
