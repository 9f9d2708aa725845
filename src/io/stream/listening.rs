//! A listening TCP or Unix socket, from its bind to its close.

use std::io::{self, ErrorKind};
use std::net::{Shutdown, SocketAddr};

use mio::Registry;
use mio::event::Source;
use mio::net::TcpListener;
use socket2::SockRef;

use super::{Family, Stream, path_of};
use crate::config::Network;
use crate::endpoint::BindEndpoint;
use crate::io::error::IoError;
use crate::io::ipc::{self, Binding, UnixListener};
use crate::io::platform::EXHAUSTED;
use crate::io::{network, system};

#[derive(Debug)]
pub(crate) enum ListeningSocket {
    Tcp(TcpListener),
    /// The binding comes first, so that it is dropped before the socket.
    Unix(Binding, UnixListener),
}

/// Why an attempt to accept has brought no connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unaccepted {
    /// No connection waits.
    Empty,
    /// This connection has ended already. Others may wait.
    Gone,
    /// The process or the system lacks file descriptors or memory.
    Exhausted,
    /// The attempt has failed for another reason.
    Failing,
}

impl ListeningSocket {
    /// Listens at a port. Returns the address that it got.
    pub(in crate::io) fn at_port(at: SocketAddr, network: &Network) -> io::Result<(Self, SocketAddr)> {
        let listener = network::listen(at, network)?;
        system::keep_from_children(&listener);
        let bound = listener.local_addr()?;
        Ok((Self::Tcp(listener), bound))
    }

    /// Listens at an endpoint. Returns that endpoint, with a wildcard port or path filled in.
    pub(in crate::io) fn at(
        endpoint: &BindEndpoint,
        network: &Network,
    ) -> Result<(Self, BindEndpoint), IoError> {
        if let Some(mut address) = endpoint.socket_addr() {
            let (listening, bound) = Self::at_port(address, network)?;
            address.set_port(bound.port());
            return Ok((listening, address.into()));
        }
        let mut binding = Binding::prepare(endpoint)?;
        let bound = binding.endpoint.clone();
        let listener = ipc::listen(path_of(bound.as_str()))?;
        system::keep_from_children(&listener);
        binding.note_bound();
        Ok((Self::Unix(binding, listener), bound))
    }

    pub(in crate::io) fn source(&mut self) -> &mut dyn Source {
        match self {
            Self::Tcp(listener) => listener,
            Self::Unix(_, listener) => listener,
        }
    }

    pub(in crate::io) fn accept(
        &self,
        network: &Network,
    ) -> Result<(Stream, Option<SocketAddr>), Unaccepted> {
        match self {
            Self::Tcp(listener) => network::accept(listener, network)
                .map(|(stream, remote)| (Family::Tcp(stream).into(), Some(remote))),
            Self::Unix(_, listener) => {
                listener.accept().map(|(stream, _)| (Family::Unix(stream).into(), None))
            }
        }
        .map_err(|error| unaccepted(&error))
    }

    /// A forked child can keep a closed socket alive, so the socket leaves the poller first. On Linux, the shutdown then
    /// stops the child's copy from listening, which frees a TCP port and resets the connections in its backlog. Those of a Unix socket
    /// would wait there until their diallers give up, so they are accepted and closed.
    pub(in crate::io) fn close(mut self, registry: &Registry) {
        let _ = registry.deregister(self.source());
        match self {
            Self::Tcp(listener) => drop(SockRef::from(&listener).shutdown(Shutdown::Read)),
            Self::Unix(binding, listener) => {
                drop(binding);
                let _ = SockRef::from(&listener).shutdown(Shutdown::Read);
                // No further one can arrive now.
                while listener.accept().is_ok() {}
            }
        }
    }
}

/// Says what an error of `accept` means.
fn unaccepted(error: &io::Error) -> Unaccepted {
    match error.kind() {
        ErrorKind::WouldBlock => Unaccepted::Empty,
        ErrorKind::ConnectionAborted | ErrorKind::ConnectionReset => Unaccepted::Gone,
        _ if error.raw_os_error().is_some_and(|it| EXHAUSTED.contains(&it)) => Unaccepted::Exhausted,
        _ => Unaccepted::Failing,
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_a_lack_of_descriptors_or_memory_is_exhaustion() {
        for errno in [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM] {
            assert_eq!(unaccepted(&errno.into()), Unaccepted::Exhausted, "{errno}");
        }
        for errno in [Errno::PROTO, Errno::NETDOWN, Errno::HOSTUNREACH, Errno::PERM, Errno::INTR] {
            assert_eq!(unaccepted(&errno.into()), Unaccepted::Failing, "{errno}");
        }
    }
}
