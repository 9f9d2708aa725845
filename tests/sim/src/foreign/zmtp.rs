//! A foreign socket that speaks ZMTP 3.0 or 3.1 under the mechanism NULL. It does what a peer may do and the engine
//! does not: it sends its whole handshake at once, writes short lengths in the long form, and puts PINGs anywhere.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;

use mio::net::{TcpListener, TcpStream};
use tap::zmtp::{self, COMMAND, GREETING_BYTES, Item, LONG, MORE};
use zmq::{ROUTER, SocketType};

use super::Frames;
use crate::run::draws::{below, one_in};

pub struct Socket {
    kind: SocketType,
    identity: &'static [u8],
    listener: Option<TcpListener>,
    links: Vec<Link>,
    /// How many links there have been.
    opened: u32,
    received: VecDeque<Frames>,
    pub is_hostile: bool,
}

struct Link {
    stream: TcpStream,
    route: [u8; 4],
    input: Vec<u8>,
    /// How many bytes of the input are the peer's greeting.
    greeting: usize,
    output: Vec<u8>,
    sends_pings: bool,
}

fn address(endpoint: &str) -> SocketAddr {
    endpoint.trim_start_matches("tcp://").parse().expect("an endpoint of TCP")
}

impl Socket {
    fn new(kind: SocketType, identity: &'static [u8], listener: Option<TcpListener>) -> Self {
        Self {
            kind,
            identity,
            listener,
            links: Vec::new(),
            opened: 0,
            received: VecDeque::new(),
            is_hostile: false,
        }
    }

    pub fn dial(kind: SocketType, endpoint: &str) -> Self {
        let mut socket = Self::new(kind, b"", None);
        socket.add(TcpStream::connect(address(endpoint)).expect("this process has file descriptors"));
        socket
    }

    pub fn bind(kind: SocketType, identity: &'static [u8], endpoint: &str) -> Self {
        Self::new(kind, identity, Some(TcpListener::bind(address(endpoint)).expect("the endpoint is free")))
    }

    fn add(&mut self, stream: TcpStream) {
        let minor = below(2) as u8;
        let mut output = [&[0xFF, 0, 0, 0, 0, 0, 0, 0, 0, 0x7F, 3, minor][..], b"NULL"].concat();
        output.resize(GREETING_BYTES, 0);
        let mut ready = b"\x05READY".to_vec();
        for (name, value) in
            [("Socket-Type", format!("{:?}", self.kind).as_bytes()), ("Identity", self.identity)]
        {
            ready.extend(
                [&[name.len() as u8], name.as_bytes(), &(value.len() as u32).to_be_bytes(), value].concat(),
            );
        }
        zmtp::put(&mut output, COMMAND, &ready);
        self.opened += 1;
        let (route, sends_pings) = (self.opened.to_be_bytes(), minor == 1 && one_in(2));
        self.links.push(Link {
            stream,
            route,
            input: Vec::new(),
            greeting: GREETING_BYTES,
            output,
            sends_pings,
        });
    }

    pub fn has_links(&self) -> bool {
        !self.links.is_empty()
    }

    pub fn receive(&mut self) -> Option<Frames> {
        if self.received.is_empty() {
            while let Some(Ok((stream, _))) = self.listener.as_ref().map(TcpListener::accept) {
                self.add(stream);
            }
            self.links.retain_mut(|link| {
                link.flush();
                let is_up = link.fill();
                link.take(self.kind == ROUTER, &mut self.received);
                is_up
            });
        }
        self.received.pop_front()
    }

    /// A ROUTER sends to one link, and any other socket to all. Returns whether there is one.
    pub fn send(&mut self, frames: &[Vec<u8>]) -> bool {
        let (route, frames) = frames.split_at(usize::from(self.kind == ROUTER));
        let links = self.links.iter_mut().filter(|link| route.iter().all(|route| *route == link.route));
        links.map(|link| link.send(frames, self.is_hostile)).count() > 0
    }
}

impl Link {
    fn send(&mut self, frames: &[Vec<u8>], is_hostile: bool) {
        for (count, frame) in (1..).zip(frames) {
            if self.sends_pings && one_in(8) {
                zmtp::put(&mut self.output, COMMAND, b"\x04PING\0\0context");
            }
            let flags = if count < frames.len() { MORE } else { 0 } | if one_in(8) { LONG } else { 0 };
            zmtp::put(&mut self.output, flags, frame);
        }
        if is_hostile && one_in(32) {
            let at = below(self.output.len() as u64) as usize;
            self.output[at] ^= 1 << below(8);
        }
        self.flush();
    }

    fn flush(&mut self) {
        if !self.output.is_empty() {
            let taken = self.stream.write(&self.output).unwrap_or(0);
            self.output.drain(..taken);
        }
    }

    /// Reads all input. Returns whether more can come.
    fn fill(&mut self) -> bool {
        let mut bytes = [0; 4 << 10];
        loop {
            match self.stream.read(&mut bytes) {
                Ok(0) => return false,
                Ok(count) => self.input.extend_from_slice(&bytes[..count]),
                Err(error) => return error.kind() == ErrorKind::WouldBlock,
            }
        }
    }

    /// Takes the whole messages from the input.
    fn take(&mut self, with_route: bool, into: &mut VecDeque<Frames>) {
        let Some(mut rest) = self.input.get(self.greeting..) else { return };
        while let Some((item, bytes)) = zmtp::next(rest) {
            if let Item::Message(frames) = item {
                let route = with_route.then_some(&self.route[..]);
                into.push_back(route.into_iter().chain(frames).map(<[u8]>::to_vec).collect());
            }
            rest = &rest[bytes..];
        }
        self.input.drain(..self.input.len() - rest.len());
        self.greeting = 0;
    }
}
