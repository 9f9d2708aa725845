//! Stands in for the `socket2` crate: the options and calls of sockets that `mio` lacks. Options have no effect.

use std::io::{IoSlice, Result, Write};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::time::Duration;

use mio::net::{TcpListener, TcpStream, UnixStream};

/// A borrowed socket.
#[derive(Debug)]
pub struct SockRef<'a>(Option<&'a TcpStream>);

impl<'a> From<&'a TcpStream> for SockRef<'a> {
    fn from(stream: &'a TcpStream) -> Self {
        Self(Some(stream))
    }
}

impl From<&TcpListener> for SockRef<'_> {
    fn from(_: &TcpListener) -> Self {
        Self(None)
    }
}

impl From<&UnixStream> for SockRef<'_> {
    fn from(stream: &UnixStream) -> Self {
        match *stream {}
    }
}

impl SockRef<'_> {
    fn stream(&self) -> &TcpStream {
        self.0.expect("a listener carries no bytes")
    }

    /// Has no effect: a backlog has no limit here.
    pub fn listen(&self, _: i32) -> Result<()> {
        Ok(())
    }

    /// Has no effect.
    pub fn set_tcp_keepalive(&self, _: &TcpKeepalive) -> Result<()> {
        Ok(())
    }

    /// Has no effect.
    pub fn set_send_buffer_size(&self, _: usize) -> Result<()> {
        Ok(())
    }

    /// Has no effect.
    pub fn set_tcp_notsent_lowat(&self, _: u32) -> Result<()> {
        Ok(())
    }

    /// Has no effect.
    pub fn set_tcp_user_timeout(&self, _: Option<Duration>) -> Result<()> {
        Ok(())
    }

    /// Has no effect.
    pub fn set_linger(&self, _: Option<Duration>) -> Result<()> {
        Ok(())
    }

    /// Copies input and leaves it in the socket.
    pub fn peek(&self, into: &mut [MaybeUninit<u8>]) -> Result<usize> {
        let mut bytes = vec![0; into.len()];
        let count = self.stream().peek(&mut bytes)?;
        for (place, byte) in into.iter_mut().zip(&bytes[..count]) {
            place.write(*byte);
        }
        Ok(count)
    }

    /// Writes what the socket takes.
    pub fn send_with_flags(&self, bytes: &[u8], _: i32) -> Result<usize> {
        self.stream().write(bytes)
    }

    /// Writes what the socket takes of these slices.
    pub fn send_vectored_with_flags(&self, slices: &[IoSlice<'_>], _: i32) -> Result<usize> {
        self.stream().write(&slices.iter().map(|slice| &**slice).collect::<Vec<_>>().concat())
    }

    /// Ends the output behind the bytes that wait.
    pub fn shutdown(&self, how: Shutdown) -> Result<()> {
        self.stream().shutdown(how)
    }
}

/// The settings of TCP keep-alive, which is not simulated.
#[derive(Debug, Default)]
pub struct TcpKeepalive;

impl TcpKeepalive {
    /// Creates the settings.
    pub fn new() -> Self {
        Self
    }

    /// Has no effect.
    pub fn with_time(self, _: Duration) -> Self {
        self
    }

    /// Has no effect.
    pub fn with_interval(self, _: Duration) -> Self {
        self
    }

    /// Has no effect.
    pub fn with_retries(self, _: u32) -> Self {
        self
    }
}
