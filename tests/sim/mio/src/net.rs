//! The calls of a program on simulated TCP sockets. None of them waits.

use std::io::{Error, ErrorKind, IoSlice, Read, Result, Write};
use std::net::{Shutdown, SocketAddr};
use std::simulated;

use crate::event::{Source, Watch};
use crate::tcp::{self, End, Port, Stage};
pub use crate::uds::{UnixListener, UnixStream};

const EMFILE: i32 = 24;

/// Returns the process that gets a new socket, unless it has no file descriptor left.
fn owner() -> Result<usize> {
    if simulated::is_scarce() {
        Err(Error::from_raw_os_error(EMFILE))
    } else {
        Ok(zmq::world::with(|world| world.process))
    }
}

fn address(end: usize) -> SocketAddr {
    tcp::with(|network| ([10, 0, 0, network.ends[end].process as u8], end as u16).into())
}

/// A listening socket.
#[derive(Debug)]
pub struct TcpListener(SocketAddr);

impl TcpListener {
    /// Takes a socket that is bound already.
    pub fn from_std(listener: Self) -> Self {
        listener
    }

    /// Listens at exactly this address.
    pub fn bind(at: SocketAddr) -> Result<Self> {
        let process = owner()?;
        tcp::with(|network| {
            if network.ports.contains_key(&at) {
                return Err(ErrorKind::AddrInUse.into());
            }
            network.ports.insert(at, Port { process, ..Port::default() });
            Ok(Self(at))
        })
    }

    /// Returns where it listens.
    pub fn local_addr(&self) -> Result<SocketAddr> {
        Ok(self.0)
    }

    /// Takes the oldest waiting connection.
    pub fn accept(&self) -> Result<(TcpStream, SocketAddr)> {
        simulated::call();
        owner()?;
        let end = tcp::with(|network| network.ports.get_mut(&self.0)?.backlog.pop_front())
            .ok_or(ErrorKind::WouldBlock)?;
        simulated::count_read(true);
        tcp::with(|network| network.ends[end].is_held = true);
        Ok((TcpStream(end), address(end ^ 1)))
    }
}

/// No stand-in knows this number.
impl std::os::fd::AsRawFd for TcpListener {
    fn as_raw_fd(&self) -> std::os::fd::RawFd {
        0
    }
}

impl Drop for TcpListener {
    fn drop(&mut self) {
        tcp::with(|network| {
            for end in network.ports.remove(&self.0).unwrap_or_default().backlog {
                network.close(end);
            }
        });
    }
}

impl Source for TcpListener {
    fn watch(&self) -> Watch {
        Watch::Listener(self.0)
    }
}

/// One end of a connection.
#[derive(Debug)]
pub struct TcpStream(usize);

impl TcpStream {
    /// Takes a socket that is connecting already.
    pub fn from_std(stream: Self) -> Self {
        stream
    }

    /// Begins to connect.
    pub fn connect(to: SocketAddr) -> Result<Self> {
        simulated::call_with_effect();
        let mut new = End::default();
        (new.process, new.dials, new.is_held) = (owner()?, Some(to), true);
        tcp::with(|network| {
            let end = network.ends.len();
            network
                .ports
                .get(&to)
                .into_iter()
                .for_each(|port| tap::with(|tap| tap.dialled(new.process, port.process)));
            network.ends.extend([new, End::default()]);
            network.schedule(end, 0);
            Ok(Self(end))
        })
    }

    fn stage(&self) -> Stage {
        tcp::with(|network| network.ends[self.0].stage)
    }

    /// Has no effect.
    pub fn set_nodelay(&self, _: bool) -> Result<()> {
        Ok(())
    }

    /// Returns an error if the connection was refused or reset.
    pub fn take_error(&self) -> Result<Option<std::io::Error>> {
        Ok((self.stage() == Stage::Broken).then(|| ErrorKind::ConnectionReset.into()))
    }

    /// Returns the address of this end.
    pub fn local_addr(&self) -> Result<SocketAddr> {
        Ok(address(self.0))
    }

    /// Returns the address of the other end, while the two are connected.
    pub fn peer_addr(&self) -> Result<SocketAddr> {
        if self.stage() == Stage::Up { Ok(address(self.0 ^ 1)) } else { Err(ErrorKind::NotConnected.into()) }
    }

    /// Copies input and leaves it in the socket. As in Linux, input that came before a reset stays readable.
    pub fn peek(&self, into: &mut [u8]) -> Result<usize> {
        simulated::call();
        tcp::with(|network| match &network.ends[self.0] {
            end if end.is_closed => Err(ErrorKind::ConnectionReset.into()),
            end if !end.input.is_empty() || end.has_input_ended => {
                let (mut front, mut back) = end.input.as_slices();
                let bytes = front.read(into)?;
                Ok(bytes + back.read(&mut into[bytes..])?)
            }
            end if end.stage == Stage::Broken => Err(ErrorKind::ConnectionReset.into()),
            _ => Err(ErrorKind::WouldBlock.into()),
        })
    }

    /// Ends the output behind the bytes that wait.
    pub fn shutdown(&self, how: Shutdown) -> Result<()> {
        simulated::call_with_effect();
        assert_eq!(how, Shutdown::Write, "no other shutdown is simulated");
        tcp::with(|network| {
            network.ends[self.0].is_shut = true;
            network.schedule(self.0, 0);
        });
        Ok(())
    }
}

impl Read for TcpStream {
    fn read(&mut self, into: &mut [u8]) -> Result<usize> {
        let peeked = self.peek(into);
        simulated::count_read(matches!(peeked, Ok(1..)));
        let bytes = peeked?;
        tcp::with(|network| {
            let End { input, arrived, .. } = &mut network.ends[self.0];
            input.drain(..bytes);
            let offset = *arrived - input.len();
            network.tapped(self.0).into_iter().for_each(|end| tap::with(|tap| tap.read_until(end, offset)));
            network.schedule(self.0 ^ 1, 0);
        });
        Ok(bytes)
    }
}

impl Write for &TcpStream {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> Result<usize> {
        simulated::call();
        tcp::with(|network| {
            let end = &network.ends[self.0];
            if end.stage != Stage::Up || end.is_shut {
                return Err(ErrorKind::BrokenPipe.into());
            }
            let taken = network.write(self.0, slices);
            simulated::count_write(taken > 0, taken == slices.iter().map(|slice| slice.len()).sum());
            Some(taken).filter(|taken| *taken > 0).ok_or(ErrorKind::WouldBlock.into())
        })
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

impl Write for TcpStream {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        (&*self).write(bytes)
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

impl Drop for TcpStream {
    fn drop(&mut self) {
        simulated::call_with_effect();
        tcp::with(|network| network.close(self.0));
    }
}

/// Only the stand-in for `libc` takes this number.
impl std::os::fd::AsRawFd for TcpStream {
    fn as_raw_fd(&self) -> std::os::fd::RawFd {
        self.0 as std::os::fd::RawFd
    }
}

impl Source for TcpStream {
    fn watch(&self) -> Watch {
        Watch::Stream(self.0)
    }
}
