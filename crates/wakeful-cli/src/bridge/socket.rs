//! The bridge's plain ZeroMQ sockets. No call blocks. This module must not know the engine.

use std::error::Error;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use smallvec::SmallVec;
use zmq::{DONTWAIT, Message, PollEvents, PollItem, SNDMORE, SocketEvent, SocketType};

use super::Flags;

pub type Record = SmallVec<[Message; 4]>;
pub type Awaited<'a> = SmallVec<[PollItem<'a>; 64]>;

pub fn slices(parts: &[Message]) -> SmallVec<[&[u8]; 8]> {
    parts.iter().map(|part| &**part).collect()
}

/// Returns about how much memory a record takes.
pub fn cost(record: &Record) -> usize {
    size_of::<Record>() + record.iter().map(|part| size_of::<Message>() + part.len()).sum::<usize>()
}

fn retry<T>(mut call: impl FnMut() -> zmq::Result<T>) -> zmq::Result<T> {
    loop {
        match call() {
            Err(zmq::Error::EINTR) => {}
            outcome => return outcome,
        }
    }
}

/// Where the plain peers are.
#[derive(Clone)]
pub struct Place {
    context: zmq::Context,
    bind: Option<String>,
    connect: Vec<String>,
    queue: i32,
}

pub struct Plain {
    socket: zmq::Socket,
    monitor: Option<zmq::Socket>,
    connections: usize,
}

#[derive(Clone, Copy, PartialEq)]
pub enum Refusal {
    /// No peer has room now.
    Full,
    /// The peer that the record names is gone.
    Gone,
}

impl Place {
    pub fn of(flags: &Flags) -> Self {
        let (bind, connect) =
            (flags.plain_bind.as_ref().map(|at| at.as_str().to_owned()), flags.plain_connect.clone());
        Self {
            context: zmq::Context::new(),
            bind,
            connect,
            queue: i32::try_from(flags.queue()).unwrap_or(i32::MAX),
        }
    }

    /// Opens a socket. Only one of them may be monitored.
    pub fn open(&self, kind: SocketType, is_monitored: bool) -> Result<Plain, Box<dyn Error>> {
        let mut plain = Plain { socket: self.context.socket(kind)?, monitor: None, connections: 0 };
        let socket = &plain.socket;
        socket.set_linger(0)?;
        socket.set_sndhwm(self.queue)?;
        socket.set_rcvhwm(self.queue)?;
        socket.set_backlog(4_096)?;
        // Without these, libzmq would drop a reply in silence, and queue records for a peer that is not there.
        match kind {
            zmq::ROUTER => {
                socket.set_router_mandatory(true).and_then(|()| socket.set_router_handover(true))?;
            }
            zmq::DEALER | zmq::PUSH => socket.set_immediate(true)?,
            _ => {}
        }
        if is_monitored {
            let events = SocketEvent::CONNECTED as i32
                | SocketEvent::ACCEPTED as i32
                | SocketEvent::DISCONNECTED as i32;
            retry(|| socket.monitor("inproc://monitor", events))?;
            // A full monitor would block libzmq's thread.
            let monitor = plain.monitor.insert(self.context.socket(zmq::PAIR)?);
            monitor.set_rcvhwm(0)?;
            retry(|| monitor.connect("inproc://monitor"))?;
        }
        for at in self.bind.iter().chain(&self.connect) {
            socket.set_ipv6(at.starts_with("tcp://["))?;
            let opened = match self.bind {
                Some(_) if is_taken(at) => Err(zmq::Error::EADDRINUSE),
                Some(_) => retry(|| socket.bind(at)),
                None => retry(|| socket.connect(at)),
            };
            opened.map_err(|error| format!("{at}: {error}"))?;
        }
        Ok(plain)
    }
}

/// libzmq deletes any file at a path before it binds. Only a dead socket may go.
fn is_taken(endpoint: &str) -> bool {
    endpoint.strip_prefix("ipc://").is_some_and(|path| {
        std::fs::symlink_metadata(path)
            .is_ok_and(|it| !it.file_type().is_socket() || UnixStream::connect(path).is_ok())
    })
}

impl Plain {
    pub fn endpoint(&self) -> Option<String> {
        self.socket.get_last_endpoint().ok()?.ok()
    }

    pub fn subscribe(&self, prefix: &str) -> zmq::Result<()> {
        self.socket.set_subscribe(prefix.as_bytes())
    }

    pub fn receive(&self) -> Option<Record> {
        receive(&self.socket)
    }

    /// Sends all parts or none. libzmq refuses a later part only if its peer has gone meanwhile.
    pub fn send<'a>(&self, parts: impl IntoIterator<Item = &'a [u8]>) -> Result<(), Refusal> {
        let (mut parts, mut outcome, mut is_first) = (parts.into_iter().peekable(), Ok(()), true);
        while let Some(part) = parts.next() {
            let flags = if parts.peek().is_some() { DONTWAIT | SNDMORE } else { DONTWAIT };
            match retry(|| self.socket.send(part, flags)) {
                Ok(()) => is_first = false,
                Err(zmq::Error::EAGAIN) if is_first => return Err(Refusal::Full),
                Err(_) if is_first => return Err(Refusal::Gone),
                // It then discards parts up to a last one, which must not be that of the next record.
                Err(_) => outcome = Err(Refusal::Full),
            }
        }
        outcome
    }

    pub fn has_room(&self) -> bool {
        retry(|| self.socket.get_events()).is_ok_and(|events| events.contains(zmq::POLLOUT))
    }

    /// Returns whether a monitored socket has a connection, with or without room.
    pub fn is_connected(&mut self) -> bool {
        while let Some(event) = self.monitor.as_ref().and_then(receive) {
            let has_ended = event[0].starts_with(&(SocketEvent::DISCONNECTED as u16).to_ne_bytes());
            self.connections = self.connections.saturating_add_signed(if has_ended { -1 } else { 1 });
        }
        self.connections > 0
    }

    pub fn awaited(&self, events: PollEvents) -> PollItem<'_> {
        self.socket.as_poll_item(events)
    }

    /// Gives the queued records so long to leave once the socket is dropped.
    pub fn linger(&self, time: Duration) {
        let _ = self.socket.set_linger(time.as_millis().try_into().unwrap_or(i32::MAX));
    }
}

impl Drop for Plain {
    /// An event for a monitor whose reader is gone would block libzmq's thread. A monitor of no events replaces it.
    fn drop(&mut self) {
        if self.monitor.is_some() {
            let _ = retry(|| self.socket.monitor("inproc://unmonitored", 0));
        }
    }
}

fn receive(socket: &zmq::Socket) -> Option<Record> {
    let mut record = Record::new();
    while record.last().is_none_or(Message::get_more) {
        record.push(retry(|| socket.recv_msg(DONTWAIT)).ok()?);
    }
    Some(record)
}
