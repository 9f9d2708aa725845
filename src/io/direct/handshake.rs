//! The steps of ZeroMQ's own handshake, under the mechanisms NULL and PLAIN. This module must not know a socket.

pub use crate::io::socket::Handshake as Failure;
use crate::io::socket::{FULL_STATUS, REFUSED_STATUS};
use crate::secret::Secret;
use crate::tls::{self, TlsFailure};
use crate::wire::zmtp::{self, Command, GREETING_BEGINNING, Greeting, Mechanism, Metadata, SocketType};

const USER: &[u8] = b"wakeful";

/// What one end is, as far as its handshakes say it.
#[derive(Debug, Clone, Copy)]
pub struct Own {
    pub socket_type: SocketType,
    pub mechanism: Mechanism,
    pub identity: Option<u8>,
    pub listens: bool,
    /// Whether a listener's READY waits for the dialler's. Only then can it refuse a dialler for lack of a place, or offer shared memory.
    pub defers_ready: bool,
}

impl Own {
    /// Returns whether its READY follows its greeting at once, which saves the dialler a step.
    fn is_ready_at_once(self) -> bool {
        self.listens && self.mechanism == Mechanism::Null && !self.defers_ready
    }
}

/// What a handshake waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Awaited {
    Connection,
    /// The end of the handshake of TLS.
    Tls,
    /// Any byte of the dialler. A listener with a secret holds back the rest of its greeting until then.
    FirstByte,
    Greeting,
    Hello,
    /// The engine's decision about the password in the HELLO.
    Decision,
    Welcome,
    Initiate,
    Ready,
}

/// What a complete handshake has shown of the peer.
#[derive(Debug, Clone, Copy)]
pub struct PeerInfo {
    pub greeting: Greeting,
    /// Its identity, if that has one byte.
    pub identity: Option<u8>,
    /// Whether it has asked for shared memory.
    pub wants_rings: bool,
}

pub struct Handshake {
    own: Own,
    /// The password of a dialler.
    secret: Option<Secret>,
    pub awaited: Awaited,
    greeting: Greeting,
    /// The changes of a subscriber's filters so far, as messages of ZMTP 3.0.
    filters: Vec<u8>,
    /// An identity of any length, for an end without one of a single byte.
    pub name: Box<[u8]>,
    /// Whether this dialler asks for shared memory.
    pub(super) wants_rings: bool,
}

impl Handshake {
    pub fn new(own: Own, secret: Option<Secret>) -> Self {
        let greeting = Greeting { has_commands: false };
        Self {
            own,
            secret,
            awaited: Awaited::Connection,
            greeting,
            filters: Vec::new(),
            name: Box::default(),
            wants_rings: false,
        }
    }

    /// Writes what leaves as soon as the connection is up.
    ///
    /// libzmq closes as soon as it reads a whole greeting with another mechanism, even before it has sent a byte. A dialler
    /// could then not say why, and a listener with a secret would take the attempt for a health check. So these two send only
    /// the beginning of their greeting. Any other listener sends all that it can.
    pub fn begin(&mut self, out: &mut Vec<u8>) {
        let greeting = zmtp::greeting(self.own.mechanism, self.own.listens);
        let (bytes, awaited) = match (self.own.listens, self.own.mechanism) {
            (true, Mechanism::Null) => (greeting.len(), Awaited::Greeting),
            (true, Mechanism::Plain) => (GREETING_BEGINNING, Awaited::FirstByte),
            (false, _) => (GREETING_BEGINNING, Awaited::Greeting),
        };
        out.extend_from_slice(&greeting[..bytes]);
        if self.own.is_ready_at_once() {
            Command::Ready(self.metadata()).emit(out);
        }
        self.awaited = awaited;
    }

    /// Writes the rest of the greeting that [`Handshake::begin`] has cut short.
    pub fn complete_greeting(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(&zmtp::greeting(self.own.mechanism, self.own.listens)[GREETING_BEGINNING..]);
        self.awaited = Awaited::Greeting;
    }

    /// Takes the peer's greeting from the beginning of `input`. Returns whether it is complete.
    pub fn greet(&mut self, input: &[u8], out: &mut Vec<u8>) -> Result<bool, Failure> {
        let read = zmtp::read_greeting(input, self.own.mechanism);
        if !self.own.listens && matches!(read, Ok(Some(_)) | Err(zmtp::Fault::Mechanism)) {
            self.complete_greeting(out);
        }
        self.greeting = match read {
            Ok(Some(greeting)) => greeting,
            Ok(None) => return Ok(false),
            Err(zmtp::Fault::Mechanism) => return Err(Failure::Mechanism),
            Err(_) if tls::begins(input) => return Err(Failure::Tls(TlsFailure::TlsWanted)),
            Err(_) => return Err(Failure::Broken),
        };
        self.awaited = match (&self.secret, self.own.listens) {
            (_, true) if self.own.mechanism == Mechanism::Plain => Awaited::Hello,
            (_, true) => Awaited::Ready,
            (None, false) => {
                Command::Ready(self.metadata()).emit(out);
                Awaited::Ready
            }
            (Some(secret), false) => {
                Command::Hello { user: USER, password: secret.presented().as_bytes() }.emit(out);
                Awaited::Welcome
            }
        };
        Ok(true)
    }

    /// Takes a command. A listener that `is_full` refuses the dialler in the end. Returns what is known of the peer if the handshake is complete.
    pub fn take(
        &mut self,
        command: Command<'_>,
        is_full: bool,
        out: &mut Vec<u8>,
    ) -> Result<Option<PeerInfo>, Failure> {
        match (self.awaited, command) {
            (Awaited::Hello, Command::Hello { .. }) => self.awaited = Awaited::Decision,
            (Awaited::Welcome, Command::Welcome) => {
                Command::Initiate(self.metadata()).emit(out);
                self.awaited = Awaited::Ready;
            }
            (Awaited::Ready, Command::Ready(peer)) | (Awaited::Initiate, Command::Initiate(peer)) => {
                if !self.own.socket_type.meets(peer.socket_type) {
                    return Err(Failure::WrongType);
                }
                if is_full {
                    self.refuse(FULL_STATUS, out);
                    return Err(Failure::Full);
                }
                return Ok(Some(self.finish(peer, out)));
            }
            (_, Command::Error { reason: FULL_STATUS }) if !self.own.listens => return Err(Failure::Full),
            (_, Command::Error { reason: [b'3'..=b'5', b'0', b'0'] }) if !self.own.listens => {
                return Err(Failure::KeyRefused);
            }
            _ => return Err(Failure::Broken),
        }
        Ok(None)
    }

    /// Tells the dialler the engine's decision about its password.
    pub fn decide(&mut self, is_let_in: bool, out: &mut Vec<u8>) {
        if is_let_in {
            Command::Welcome.emit(out);
        } else {
            self.refuse(REFUSED_STATUS, out);
        }
        self.awaited = Awaited::Initiate;
    }

    fn refuse(&self, reason: &[u8], out: &mut Vec<u8>) {
        zmtp::put_error(out, self.own.mechanism, reason);
    }

    /// Keeps a change of a filter until the handshake is complete.
    pub fn keep_filter(&mut self, prefix: &[u8], is_wanted: bool) {
        zmtp::put_filter(&mut self.filters, Greeting { has_commands: false }, prefix, is_wanted);
    }

    fn finish(&mut self, peer: Metadata<'_>, out: &mut Vec<u8>) -> PeerInfo {
        if self.own.listens && !self.own.is_ready_at_once() {
            Command::Ready(self.metadata()).emit(out);
        }
        let mut filters = &self.filters[..];
        while let Some(([is_wanted, prefix @ ..], rest)) = zmtp::next_frame(filters) {
            zmtp::put_filter(out, self.greeting, prefix, *is_wanted == 1);
            filters = rest;
        }
        let identity = if let [byte] = peer.identity { Some(*byte) } else { None };
        PeerInfo { greeting: self.greeting, identity, wants_rings: peer.wants_rings }
    }

    fn metadata(&self) -> Metadata<'_> {
        let identity = self.own.identity.as_ref().map_or(&*self.name, std::slice::from_ref);
        Metadata { wants_rings: self.wants_rings, ..Metadata::of(self.own.socket_type, identity) }
    }
}
