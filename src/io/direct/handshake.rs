//! The ZMTP 3 handshake as a state machine, for the mechanisms NULL and PLAIN. It takes the peer's bytes or commands,
//! and appends its answers to `out`. This module must not know a socket, because the bridge of `wakeful-cli` uses it
//! too.
//!
//! Both ends first send a greeting of 64 bytes, which names the mechanism. Commands follow:
//!
//! ```text
//!   NULL     dialler: READY                    listener: READY
//!   PLAIN    dialler: HELLO with a password    listener: WELCOME
//!            dialler: INITIATE                 listener: READY
//! ```
//!
//! READY and INITIATE carry the socket type and identity. A listener refuses by sending ERROR instead of its command.
//! ZMTP's HELLO is unrelated to the engine's hello record, which follows this handshake.

pub use crate::io::socket::Handshake as Failure;
use crate::io::socket::{FULL_STATUS, REFUSED_STATUS};
use crate::secret::Secret;
use crate::tls::{self, TlsFailure};
use crate::wire::SocketKind;
use crate::wire::agreement::{Numbering, Terms};
use crate::wire::numbered::joining_filters;
use crate::wire::zmtp::{self, Command, GREETING_BEGINNING, Greeting, Mechanism, Metadata, SocketType};

/// PLAIN requires a user name. The listener checks only the password.
const USER: &[u8] = b"wakeful";

/// How this end presents itself and behaves in a handshake.
#[derive(Debug, Clone, Copy)]
pub struct Own {
    pub socket_type: SocketType,
    pub mechanism: Mechanism,
    /// The identity by which a dialling ROUTER addresses this end.
    pub identity: Option<u8>,
    /// Whether this end is the listener.
    pub listens: bool,
    /// Whether a listener under NULL sends its READY only after the dialler's. It needs that to refuse a dialler when
    /// it is full, or to offer shared memory.
    pub defers_ready: bool,
}

impl Own {
    /// Returns whether READY is sent together with the greeting, which saves the dialler a round trip.
    fn is_ready_at_once(self) -> bool {
        self.listens && self.mechanism == Mechanism::Null && !self.defers_ready
    }
}

/// What a handshake waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Awaited {
    /// The socket's connection. Nothing has been sent yet.
    Connection,
    /// The end of the TLS handshake.
    Tls,
    /// Any byte of the dialler. A listener with a secret holds back the rest of its greeting until then.
    FirstByte,
    /// The peer's complete greeting.
    Greeting,
    /// The dialler's HELLO, under PLAIN.
    Hello,
    /// The engine's decision about the password in the HELLO.
    Decision,
    /// The listener's WELCOME, under PLAIN.
    Welcome,
    /// The dialler's INITIATE, which completes a listener's handshake under PLAIN.
    Initiate,
    /// The peer's READY, which completes every other handshake.
    Ready,
}

/// What a complete handshake has shown of the peer.
#[derive(Debug, Clone, Copy)]
pub struct PeerInfo {
    pub greeting: Greeting,
    /// The peer's identity, if it is one byte long, as those of the engine's listeners are.
    pub identity: Option<u8>,
    /// Whether the peer is an XPUB socket.
    pub is_xpub: bool,
    /// Whether the peer [takes the names](Metadata::takes_names) of dropped topics.
    pub takes_names: bool,
    pub terms: Terms,
}

/// One end of a handshake in progress.
pub struct Handshake {
    own: Own,
    /// The password of a dialler.
    secret: Option<Secret>,
    pub awaited: Awaited,
    /// The peer's greeting, once it has arrived.
    greeting: Greeting,
    /// A subscriber's filter changes so far. The peer's version may be unknown yet, so they are stored as ZMTP 3.0
    /// messages, and encoded again at the end.
    filters: Vec<u8>,
    /// An identity of any length, which is sent if [`Own::identity`] is `None`.
    pub name: Box<[u8]>,
    /// Whether this end, if it is a publisher or a subscriber, numbers its records.
    pub(super) terms: Terms,
    /// What this end [states](Metadata::shared_bytes) about shared memory.
    pub(super) shared_bytes: Option<u64>,
    /// What the peer has stated, once the handshake is complete.
    pub(super) peer_shared_bytes: Option<u64>,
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
            terms: Terms::NONE,
            shared_bytes: None,
            peer_shared_bytes: None,
        }
    }

    /// Writes the first bytes, once the connection is up.
    ///
    /// libzmq closes as soon as it reads a whole greeting with another mechanism, even before it has sent a byte. Our
    /// dialler could then not report the mismatch, and our listener with a secret would take the attempt for a health
    /// check. So both stop their greeting before the mechanism, until they have heard from the peer.
    pub fn begin(&mut self, out: &mut Vec<u8>) {
        let greeting = zmtp::greeting(self.own.mechanism, self.own.listens);
        let is_plain = self.own.mechanism == Mechanism::Plain;
        let withholds_mechanism = !self.own.listens || is_plain;
        let bytes = if withholds_mechanism { GREETING_BEGINNING } else { greeting.len() };
        out.extend_from_slice(&greeting[..bytes]);
        if self.own.is_ready_at_once() {
            Command::Ready(self.metadata()).emit(out);
        }
        self.awaited = if self.own.listens && is_plain { Awaited::FirstByte } else { Awaited::Greeting };
    }

    /// Writes the rest of the greeting that [`Handshake::begin`] has cut short.
    pub fn complete_greeting(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(&zmtp::greeting(self.own.mechanism, self.own.listens)[GREETING_BEGINNING..]);
        self.awaited = Awaited::Greeting;
    }

    /// Parses the peer's greeting at the start of `input`, and answers it. Returns whether the greeting is complete.
    /// The caller must then remove it from the input.
    pub fn greet(&mut self, input: &[u8], out: &mut Vec<u8>) -> Result<bool, Failure> {
        let read = zmtp::read_greeting(input, self.own.mechanism);
        // A dialler completes its greeting even after a mismatch, so that the listener learns the reason too.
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
        self.awaited = if self.own.listens {
            match self.own.mechanism {
                Mechanism::Plain => Awaited::Hello,
                Mechanism::Null => Awaited::Ready,
            }
        } else if let Some(secret) = &self.secret {
            Command::Hello { user: USER, password: secret.presented().as_bytes() }.emit(out);
            Awaited::Welcome
        } else {
            Command::Ready(self.metadata()).emit(out);
            Awaited::Ready
        };
        Ok(true)
    }

    /// Handles a command of the peer, and returns [`PeerInfo`] if that completes the handshake. A listener that
    /// `is_full` answers the dialler's last command with ERROR. So `out` must be sent even after a failure.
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
                    if self.own.listens && !self.own.is_ready_at_once() {
                        // Only this tells the dialler what it has met.
                        Command::Ready(Metadata::of(self.own.socket_type, &[])).emit(out);
                    }
                    return Err(Failure::WrongType(Some(SocketKind::named(peer.socket_type))));
                }
                if is_full {
                    self.refuse(FULL_STATUS, out);
                    return Err(Failure::Full);
                }
                return Ok(Some(self.finish(peer, out)));
            }
            // ZeroMQ's authentication refuses with the status 300, 400 or 500. A full publisher uses 500.
            (_, Command::Error { reason: FULL_STATUS }) if !self.own.listens => return Err(Failure::Full),
            (_, Command::Error { reason: [b'3'..=b'5', b'0', b'0'] }) if !self.own.listens => {
                return Err(Failure::KeyRefused);
            }
            _ => return Err(Failure::Broken),
        }
        Ok(None)
    }

    /// Answers the dialler's HELLO with WELCOME if it `is_let_in`. Otherwise writes ERROR, and the caller must end the
    /// connection: this state machine would still accept an INITIATE.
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

    /// Stores a subscription to `prefix`, or its cancellation if not `is_wanted`, to be sent after the handshake.
    pub fn keep_filter(&mut self, prefix: &[u8], is_wanted: bool) {
        zmtp::put_filter(&mut self.filters, Greeting { has_commands: false }, prefix, is_wanted);
    }

    /// Writes a listener's deferred READY, and a subscriber's stored filters in the form of the peer's ZMTP version.
    fn finish(&mut self, peer: Metadata<'_>, out: &mut Vec<u8>) -> PeerInfo {
        self.peer_shared_bytes = peer.shared_bytes;
        if self.own.listens && !self.own.is_ready_at_once() {
            // Only a dialler that has asked gets the property.
            self.shared_bytes = peer.shared_bytes.and(self.shared_bytes);
            Command::Ready(self.metadata()).emit(out);
        }
        // A subscriber that is always numbered has stored these first. Any other must spare a plain PUB socket them.
        if !self.own.listens
            && self.terms.numbering == Numbering::ByAgreement
            && peer.terms.numbering != Numbering::Off
        {
            for (prefix, is_wanted) in joining_filters() {
                zmtp::put_filter(out, self.greeting, &prefix, is_wanted);
            }
        }
        let mut filters = &self.filters[..];
        while let Some(([is_wanted, prefix @ ..], rest)) = zmtp::next_frame(filters) {
            zmtp::put_filter(out, self.greeting, prefix, *is_wanted == 1);
            filters = rest;
        }
        let identity = if let [byte] = peer.identity { Some(*byte) } else { None };
        let is_xpub = peer.socket_type == b"XPUB";
        PeerInfo {
            greeting: self.greeting,
            identity,
            is_xpub,
            takes_names: peer.takes_names,
            terms: peer.terms,
        }
    }

    fn metadata(&self) -> Metadata<'_> {
        let identity = self.own.identity.as_ref().map_or(&*self.name, std::slice::from_ref);
        let takes_names = self.own.socket_type == SocketType::Sub;
        Metadata {
            shared_bytes: self.shared_bytes,
            takes_names,
            terms: self.terms,
            ..Metadata::of(self.own.socket_type, identity)
        }
    }
}
