//! Authentication requests of ZeroMQ (ZAP, ZeroMQ RFC 27). Before a client may connect to a socket that listens
//! under keys or a secret, libzmq sends a request here. The client waits for the answer. This module knows sockets and
//! keys. It must not know who owns a key.
//!
//! Without the socket for these requests, libzmq admits every client. So a context opens this socket before
//! its first socket listens under keys, and keeps it while any socket listens.

use super::calls::{catch_panic, receive, send_whole};
use crate::collections::slots::Key;
use crate::io::anchor::Anchor;
use crate::io::error::IoError;
use crate::io::inbound::{Inbound, Reading};
use crate::io::socket::Credential;
use crate::keys::{KEY_CHARS, PublicKey};

/// The address that libzmq sends its requests to.
const ADDRESS: &str = "inproc://zeromq.zap.01";
const VERSION: &[u8] = b"1.0";

/// The parts of a request after the empty frame, by index.
const REQUEST: usize = 1;
const DOMAIN: usize = 2;
const ASKED_FOR: usize = 5;
const CREDENTIALS: usize = 6;

pub(super) struct ZapSocket {
    pub(super) socket: zmq::Socket,
    /// A request may be waiting. Any call on the socket may consume the edge, so this stays true until a read
    /// finds nothing.
    is_listed: bool,
    question: Inbound,
}

impl ZapSocket {
    pub(super) fn open(context: &zmq::Context) -> Result<Self, IoError> {
        let socket = catch_panic(|| context.socket(zmq::ROUTER))?;
        socket.set_linger(0)?;
        // libzmq sends one request for each handshake. The request stays in this queue until the host turns,
        // even if the client has gone. A limit would make libzmq drop requests, and their clients would wait in vain.
        socket.set_rcvhwm(0)?;
        socket.set_sndhwm(0)?;
        catch_panic(|| socket.bind(ADDRESS))?;
        Ok(Self { socket, is_listed: true, question: Inbound::default() })
    }

    /// Returns the name of a socket in a request.
    pub(super) fn domain(socket: Key) -> String {
        socket.to_u64().to_string()
    }

    /// Notes that the poller has reported the socket.
    pub(super) fn list(&mut self) {
        self.is_listed = true;
    }

    pub(super) fn is_listed(&self) -> bool {
        self.is_listed
    }

    /// Reads the next request. Returns whether there was one.
    pub(super) fn read(&mut self) -> bool {
        let mut is_in_excess = false;
        self.is_listed = self.is_listed
            && self.question.fill(|frame| receive(&self.socket, frame), true, &mut is_in_excess)
                != Reading::Nothing;
        self.is_listed
    }

    /// Returns the socket of the request, and what the client has shown. Returns `None` if the request has an unexpected
    /// form.
    pub(super) fn credential(&self) -> Option<(Key, Credential<'_>)> {
        let parts = self.question.content().parts;
        let credential = match (parts.get(0)?, parts.get(ASKED_FOR)?) {
            (VERSION, b"CURVE") => {
                Credential::Key(PublicKey::from_bytes(parts.get(CREDENTIALS)?.try_into().ok()?))
            }
            // The user name comes first, and means nothing.
            (VERSION, b"PLAIN") => Credential::Secret(parts.get(CREDENTIALS + 1)?),
            (VERSION, b"NULL") => Credential::Nothing,
            _ => return None,
        };
        let domain = std::str::from_utf8(parts.get(DOMAIN)?).ok()?.parse().ok()?;
        Some((Key::from_u64(domain)?, credential))
    }

    /// Answers the last request: admits the owner of this key, or refuses the client with this status. Every later
    /// record of an admitted client carries its key. A client that has gone gets no answer.
    pub(super) fn answer(&self, let_in: Result<Credential<'_>, &[u8]>) {
        let question = self.question.content();
        let request = question.parts.get(REQUEST).unwrap_or_default();
        let key: [u8; KEY_CHARS];
        let (status, text, user): (&[u8], &[u8], &[u8]) = match let_in {
            Ok(Credential::Secret(_) | Credential::Nothing) => (b"200", b"OK", b""),
            Ok(Credential::Key(known)) => {
                key = known.to_z85();
                (b"200", b"OK", &key)
            }
            Err(status) => (status, b"not allowed", b""),
        };
        let answer: [&[u8]; 6] = [VERSION, request, status, text, user, b""];
        let _ = send_whole(&self.socket, self.question.route(), b"", &answer, &mut Anchor::default());
    }
}
