//! The connection between two engines. Bytes cross it only when the input of the fuzzer says so.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};

use socket2::SockRef;

/// Returns an abstract name of a Unix socket. Unlike TCP, such a socket has no timers, so an input repeats its run.
pub fn name(of: &str) -> String {
    format!("wakeful-fuzz-{}-{of}", std::process::id())
}

fn address(of: &str) -> SocketAddr {
    SocketAddr::from_abstract_name(name(of)).unwrap()
}

pub fn listen() -> UnixListener {
    let listener = UnixListener::bind_addr(&address("relay")).unwrap();
    listener.set_nonblocking(true).unwrap();
    listener
}

/// The socket to each engine, and the bytes on their way to it. The listening engine is the first.
pub struct Relay([(UnixStream, VecDeque<u8>); 2]);

impl Relay {
    pub fn accept(listener: &UnixListener) -> Option<Self> {
        let dialler = listener.accept().ok()?.0;
        Some(Self([UnixStream::connect_addr(&address("engine")).unwrap(), dialler].map(|stream| {
            stream.set_nonblocking(true).unwrap();
            SockRef::from(&stream).set_send_buffer_size(2 << 20).unwrap();
            (stream, VecDeque::new())
        })))
    }

    /// Carries at most this many bytes to an engine. Returns whether any have moved.
    pub fn carry(&mut self, to: usize, most: usize) -> bool {
        let [(target, waiting), (source, _)] = self.0.get_disjoint_mut([to, 1 - to]).unwrap();
        let mut bytes = Vec::from(std::mem::take(waiting));
        let _ = source.take(most.saturating_sub(bytes.len()) as u64).read_to_end(&mut bytes);
        let written = target.write(&bytes[..bytes.len().min(most)]).unwrap_or(0);
        *waiting = bytes.into();
        waiting.drain(..written);
        written > 0
    }

    /// Puts foreign bytes into the stream to an engine.
    pub fn insert(&mut self, to: usize, bytes: &[u8]) {
        self.0[to].1.extend(bytes);
    }
}
