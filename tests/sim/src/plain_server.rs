//! A server without an engine, which offers no extension. It answers each probe and each request. It
//! checks that the records of an engine arrive here as they do at an engine.

use std::collections::BTreeMap;

use zmq::ROUTER;

use crate::foreign::{Frames, Socket};
use crate::guest::{self, ACK, ADMIT, CHANNEL_REQUEST, CHANNEL_SEND, EVERY, HELLO, PROBE, REPLY, head, id};
use crate::names::endpoint;
use crate::{ledger, payload};

/// The number of this server. No node has it.
pub const PLAIN_SERVER: usize = 94;
/// The role of a server in an admission.
const SERVER: u8 = 2;

pub struct PlainServer {
    socket: Socket,
    pub looks_at: u64,
    /// The number of the node behind each route.
    clients: BTreeMap<Vec<u8>, usize>,
    pub failure: Option<String>,
}

impl PlainServer {
    pub fn new(now: u64) -> Self {
        zmq::world::with(|world| world.enter(PLAIN_SERVER));
        let socket = Socket::bind(ROUTER, b"", endpoint(PLAIN_SERVER).as_str());
        Self { socket, looks_at: now, clients: BTreeMap::new(), failure: None }
    }

    /// Reads and answers all waiting records.
    pub fn look(&mut self, now: u64) {
        self.looks_at = now + EVERY;
        zmq::world::with(|world| world.enter(PLAIN_SERVER));
        while let Some(frames) = self.socket.receive() {
            let [route, record, parts @ ..] = frames.as_slice() else { continue };
            let Some(mut answer) = self.answer(route, record, parts) else { continue };
            answer.insert(0, route.clone());
            self.socket.send(&answer);
        }
    }

    fn answer(&mut self, route: &[u8], record: &[u8], parts: &[Vec<u8>]) -> Option<Frames> {
        match *record.get(3)? {
            HELLO => {
                // The body is four numbers, the name of the channel, and the name of the node, like `n3`.
                let rid = 5 + 4 + 1 + usize::from(*record.get(9)?);
                let digits = record.get(rid + 2..=rid + usize::from(*record.get(rid)?))?;
                self.clients.insert(route.to_vec(), std::str::from_utf8(digits).ok()?.parse().ok()?);
                Some(vec![head(ADMIT, &guest::admission(SERVER, PLAIN_SERVER, 1))])
            }
            PROBE => Some(vec![head(ACK, &id(record).to_be_bytes())]),
            command @ (CHANNEL_SEND | CHANNEL_REQUEST) => {
                let number = self.check(route, parts).map_err(|wrong| self.failure = Some(wrong)).ok()?;
                let reply = [&id(record).to_be_bytes()[..], &[0]].concat();
                (command == CHANNEL_REQUEST).then(|| vec![head(REPLY, &reply), number.to_be_bytes().to_vec()])
            }
            _ => None,
        }
    }

    /// Checks a message or a request that arrived, and returns its number.
    fn check(&self, route: &[u8], parts: &[Vec<u8>]) -> Result<u64, String> {
        let from = *self.clients.get(route).ok_or("a record came to the plain server before the hello")?;
        let number = payload::check(from, parts.iter().map(Vec::as_slice))?;
        ledger::with(|ledger| ledger.handle(from, number, PLAIN_SERVER)).map(|()| number)
    }
}
