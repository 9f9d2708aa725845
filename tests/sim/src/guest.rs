//! Guests: clients without an engine. They connect to a server, write the bytes of `docs/WIRE.md` themselves,
//! and offer no extension. So the server sends them each record on its own. The honest guest answers each
//! probe, and sends numbered messages and requests. The liar answers each probe with a wrong id, so the
//! server must judge it.

use std::collections::BTreeSet;

use wakeful::Endpoint;

use crate::foreign::Socket;
use crate::node::SECOND;
use crate::payload;

/// The number of the honest guest. No node has the number of a guest.
pub const HONEST: usize = 98;
/// The number of the liar.
pub const LIAR: usize = 99;

pub const HELLO: u8 = 1;
pub const ADMIT: u8 = 2;
pub const PROBE: u8 = 5;
pub const ACK: u8 = 6;
pub const CHANNEL_SEND: u8 = 18;
pub const CHANNEL_REQUEST: u8 = 19;
pub const REPLY: u8 = 20;
/// The role of a client in an admission.
const CLIENT: u8 = 1;
/// The time between two reads of a guest.
pub const EVERY: u64 = SECOND / 10;
/// The time after which a guest replaces its connection.
const STAY: u64 = 30 * SECOND;

pub struct Guest {
    pub number: usize,
    server: Endpoint,
    socket: Option<Socket>,
    pub looks_at: u64,
    connects_at: u64,
    revision: u64,
    is_admitted: bool,
    sent: u64,
    /// The requests without a reply.
    asked: BTreeSet<u64>,
    pub failure: Option<String>,
}

impl Guest {
    pub fn new(number: usize, server: Endpoint, now: u64) -> Self {
        Self {
            number,
            server,
            socket: None,
            looks_at: now,
            connects_at: now,
            revision: 0,
            is_admitted: false,
            sent: 0,
            asked: BTreeSet::new(),
            failure: None,
        }
    }

    /// Reads and answers all waiting records. The honest guest then sends a message or a request if it is
    /// admitted.
    pub fn look(&mut self, now: u64) {
        self.looks_at = now + EVERY;
        zmq::world::with(|world| world.enter(self.number));
        if now >= self.connects_at {
            self.connects_at = now + STAY;
            self.connect();
        }
        let Some(socket) = &mut self.socket else { return };
        while let Some(frames) = socket.receive() {
            let (frame, parts) = (&frames[0], frames[1..].iter().map(Vec::as_slice));
            let Some(command) = frame.get(3) else { continue };
            let answer = match *command {
                ADMIT => {
                    self.is_admitted = true;
                    head(PROBE, &7_u64.to_be_bytes())
                }
                PROBE if self.number == HONEST => head(ACK, &id(frame).to_be_bytes()),
                PROBE => head(ACK, &(id(frame) ^ 1).to_be_bytes()),
                REPLY => {
                    let (request, is_answered) = (id(frame), frame.get(13) == Some(&0));
                    let is_right = !is_answered || payload::check(self.number, parts) == Ok(request);
                    if !self.asked.remove(&request) || !is_right {
                        self.failure = Some(format!("a guest got a wrong reply to request {request}"));
                    }
                    continue;
                }
                _ => continue,
            };
            socket.send(&[answer]);
        }
        if self.is_admitted && self.number == HONEST {
            self.sent += 1;
            let (number, asks) = (self.sent.to_be_bytes(), self.sent.is_multiple_of(4));
            let call = match asks {
                true => head(CHANNEL_REQUEST, &[&number[..], &text8("orders")].concat()),
                false => head(CHANNEL_SEND, &text8("orders")),
            };
            if socket.send(&[call, number.to_vec()]) {
                self.asked.extend(asks.then_some(self.sent));
            }
        }
    }

    fn connect(&mut self) {
        (self.socket, self.is_admitted) = (None, false);
        self.asked.clear();
        let mut socket = Socket::dial(self.server.as_str());
        self.revision += 1;
        let hello = admission(CLIENT, self.number, self.revision);
        socket.send(&[head(HELLO, &hello)]);
        self.socket = Some(socket);
    }
}

/// Returns the body of an admission. Its node serves `orders` or calls it.
pub fn admission(role: u8, number: usize, revision: u64) -> Vec<u8> {
    // Topology ClientServer, application lane, the role, state serving.
    let mut body = vec![2, 1, role, 1];
    body.extend(text8("orders"));
    body.extend(text8(&format!("n{number}")));
    for number in [revision, 1, revision] {
        body.extend(number.to_be_bytes());
    }
    // No security identity, no endpoints, no message limit, no channels, no extensions.
    body.extend([0; 1 + 2 + 2 + 4 + 2 + 4]);
    body
}

pub fn text8(text: &str) -> Vec<u8> {
    [&[text.len() as u8], text.as_bytes()].concat()
}

pub fn head(command: u8, body: &[u8]) -> Vec<u8> {
    [&[0x5A, 0x4D, 1, command, 0], body].concat()
}

/// Returns the number that follows the head of a record.
pub fn id(frame: &[u8]) -> u64 {
    frame.get(5..13).map_or(0, |bytes| u64::from_be_bytes(bytes.try_into().unwrap_or_default()))
}
