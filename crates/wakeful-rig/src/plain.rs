//! The programs without an engine: plain TCP and plain ZeroMQ, with their default options.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};

use crate::hosts::endpoint;
use crate::stage::{Diary, LISTENER, Program};

pub enum Tcp {
    Listening(TcpListener),
    Connected(TcpStream, Vec<u8>),
    Ended,
}

impl Tcp {
    pub fn listen(port: u16) -> Self {
        let listener = TcpListener::bind((LISTENER, port)).unwrap();
        listener.set_nonblocking(true).unwrap();
        Self::Listening(listener)
    }

    pub fn dial(port: u16) -> Self {
        Self::of(TcpStream::connect((LISTENER, port)).unwrap())
    }

    /// Returns a second handle of a connected socket, to change its options later.
    pub fn socket(&self) -> socket2::Socket {
        let Self::Connected(stream, _) = self else { unreachable!() };
        stream.try_clone().unwrap().into()
    }

    fn of(stream: TcpStream) -> Self {
        stream.set_nonblocking(true).unwrap();
        Self::Connected(stream, vec![0; 1 << 20])
    }
}

impl Program for Tcp {
    fn turn(&mut self, diary: &mut Diary) {
        match self {
            Self::Listening(listener) => {
                if let Ok((stream, _)) = listener.accept() {
                    *self = Self::of(stream);
                }
            }
            Self::Connected(stream, buffer) => match stream.read(buffer) {
                Ok(bytes @ 1..) => diary.bytes += bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                end => {
                    diary.losses.push(format!("{end:?}"));
                    *self = Self::Ended;
                }
            },
            Self::Ended => {}
        }
    }

    fn send(&mut self, payload: &[u8]) -> bool {
        let Self::Connected(stream, _) = self else { return false };
        stream.write(payload).is_ok()
    }
}

/// It never reconnects, so traffic after an outage shows that its connection has survived.
pub struct Zmq(zmq::Socket);

impl Zmq {
    pub fn listen(kind: zmq::SocketType, port: u16) -> Self {
        let this = Self::new(kind);
        this.0.bind(&endpoint::<String>(port)).unwrap();
        this
    }

    pub fn dial(kind: zmq::SocketType, port: u16) -> Self {
        let this = Self::new(kind);
        this.0.connect(&endpoint::<String>(port)).unwrap();
        if kind == zmq::SUB {
            this.0.set_subscribe(b"").unwrap();
        }
        this
    }

    fn new(kind: zmq::SocketType) -> Self {
        let socket = zmq::Context::new().socket(kind).unwrap();
        socket.set_linger(0).unwrap();
        socket.set_reconnect_ivl(-1).unwrap();
        Self(socket)
    }
}

impl Program for Zmq {
    fn turn(&mut self, diary: &mut Diary) {
        diary.bytes += (0..1_000).map_while(|_| self.0.recv_into(&mut [], zmq::DONTWAIT).ok()).sum::<usize>();
    }

    fn send(&mut self, payload: &[u8]) -> bool {
        self.0.send(payload, zmq::DONTWAIT).is_ok()
    }
}
