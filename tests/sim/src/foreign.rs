//! The socket of a peer without an engine. It is a socket of libzmq, or speaks ZMTP on the simulated TCP if the engines
//! of the run do.

pub mod zmtp;

use wakeful::Transport;
use zmq::{DEALER, DONTWAIT, Message, SNDMORE, SocketType};

use crate::network;

/// The frames of a record. At a ROUTER, the first is the route.
pub type Frames = Vec<Vec<u8>>;

pub enum Socket {
    Libzmq(zmq::Socket),
    Tcp(zmtp::Socket),
}

impl Socket {
    /// Opens a DEALER, and begins to connect.
    pub fn dial(endpoint: &str) -> Self {
        if network::transport() == Transport::Direct {
            return Self::Tcp(zmtp::Socket::dial(DEALER, endpoint));
        }
        Self::open(DEALER, |socket| socket.connect(endpoint))
    }

    /// Opens a ROUTER or a PUB that listens.
    pub fn bind(kind: SocketType, identity: &'static [u8], endpoint: &str) -> Self {
        if network::transport() == Transport::Direct {
            return Self::Tcp(zmtp::Socket::bind(kind, identity, endpoint));
        }
        Self::open(kind, |socket| socket.set_identity(identity).and_then(|()| socket.bind(endpoint)))
    }

    fn open(kind: SocketType, begin: impl FnOnce(&zmq::Socket) -> zmq::Result<()>) -> Self {
        let socket = zmq::Context::new().socket(kind).expect("this process has file descriptors");
        socket.set_linger(0).and_then(|()| begin(&socket)).expect("the endpoint is free");
        Self::Libzmq(socket)
    }

    /// Lets the socket damage some of its own bytes, below the records. libzmq's cannot.
    pub fn hostile(mut self) -> Self {
        if let Self::Tcp(socket) = &mut self {
            socket.is_hostile = true;
        }
        self
    }

    /// Returns the next record, if one waits.
    pub fn receive(&mut self) -> Option<Frames> {
        let socket = match self {
            Self::Libzmq(socket) => socket,
            Self::Tcp(socket) => return socket.receive(),
        };
        let (mut frames, mut frame) = (Vec::new(), Message::new());
        while socket.recv(&mut frame, DONTWAIT).is_ok() {
            frames.push(frame.to_vec());
            if !frame.get_more() {
                return Some(frames);
            }
        }
        None
    }

    /// Sends a record. Returns whether the socket has accepted it.
    pub fn send(&mut self, frames: &[Vec<u8>]) -> bool {
        match self {
            Self::Libzmq(socket) => (1..).zip(frames).all(|(count, frame)| {
                socket.send(frame, if count < frames.len() { DONTWAIT | SNDMORE } else { DONTWAIT }).is_ok()
            }),
            Self::Tcp(socket) => socket.send(frames),
        }
    }
}
