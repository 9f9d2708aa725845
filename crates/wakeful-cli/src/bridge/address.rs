//! The addresses of the plain side: one to listen at, or those of a name to dial.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use socket2::{SockAddr, Socket, Type};
use wakeful::internal::Binding;
use wakeful::{BindEndpoint, Endpoint};

use crate::output::say;

const LOOK_UP_INTERVAL: Duration = Duration::from_secs(5);

fn address(endpoint: &str) -> io::Result<SockAddr> {
    match endpoint.split_once("://") {
        Some(("ipc", "*")) => Err(io::Error::other("give a path")),
        Some(("ipc", path)) => {
            SockAddr::unix(path.strip_prefix('@').map_or(path.to_owned(), |name| format!("\0{name}")))
        }
        other => {
            other.unwrap_or_default().1.parse::<SocketAddr>().map(SockAddr::from).map_err(io::Error::other)
        }
    }
}

fn socket_for(address: &SockAddr) -> io::Result<Socket> {
    let socket = Socket::new(address.domain(), Type::STREAM, None)?;
    socket.set_nonblocking(true).map(|()| socket)
}

pub struct Listener {
    /// Removes the socket file. It comes first, so that it is dropped before the socket.
    _binding: Binding,
    pub socket: Socket,
    /// It has the actual port.
    pub endpoint: String,
}

impl Listener {
    pub fn at(endpoint: &BindEndpoint) -> io::Result<Self> {
        let mut binding = Binding::prepare(endpoint).map_err(io::Error::other)?;
        let endpoint = binding.endpoint.clone();
        let address =
            endpoint.socket_addr().map_or_else(|| address(endpoint.as_str()), |at| Ok(at.into()))?;
        let socket = socket_for(&address)?;
        socket.set_reuse_address(true)?;
        socket.bind(&address).and_then(|()| socket.listen(4_096))?;
        binding.note_bound();
        let bound = socket.local_addr()?.as_socket();
        Ok(Self {
            _binding: binding,
            socket,
            endpoint: bound.map_or(endpoint.as_str().to_owned(), |at| format!("tcp://{at}")),
        })
    }
}

/// The last good answer for one endpoint. A thread looks a host name up again and again.
#[derive(Clone)]
pub struct Remote(Arc<Mutex<Vec<Endpoint>>>);

impl Remote {
    pub fn of(name: String) -> io::Result<Self> {
        let remote = Self(Arc::new(Mutex::new(Vec::from_iter(name.parse().ok()))));
        let (shared, mut is_first) = (Arc::downgrade(&remote.0), true);
        if name.parse::<Endpoint>().is_err() {
            thread::Builder::new().spawn(move || {
                while let Some(answer) = shared.upgrade() {
                    match (wakeful::resolve(&name), std::mem::take(&mut is_first)) {
                        (Ok(found), _) => *answer.lock().unwrap_or_else(PoisonError::into_inner) = found,
                        (Err(error), true) => say!("warning: {name}: {error}"),
                        (Err(_), false) => {}
                    }
                    thread::sleep(LOOK_UP_INTERVAL);
                }
            })?;
        }
        Ok(remote)
    }

    /// Begins a connection. Each attempt takes the next address.
    pub fn dial(&self, attempt: usize) -> io::Result<Socket> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let address = address(all[attempt.checked_rem(all.len()).ok_or(ErrorKind::NotFound)?].as_str())?;
        let socket = socket_for(&address)?;
        match socket.connect(&address) {
            Err(error) if error.raw_os_error() != Some(rustix::io::Errno::INPROGRESS.raw_os_error()) => {
                Err(error)
            }
            _ => Ok(socket),
        }
    }
}
