//! The connections to a plain REP, ROUTER or PULL socket, and the requests that it has.
//!
//! A reply must find its request although the payload stays as it is. A REP socket returns all parts up to the first empty one,
//! so a number travels there. A ROUTER returns only to the same connection, so each open request has a connection of its own.

use std::error::Error;

use super::Flags;
use super::flags::Receiver;
use super::socket::{Awaited, Place, Plain, Record, slices};

const CONCURRENCY: u16 = 32;

pub struct Service<T> {
    /// It carries the messages, and the requests to a REP socket.
    pub socket: Plain,
    place: Place,
    is_router: bool,
    has_delimiter: bool,
    slots: Vec<Slot<T>>,
    last_number: u64,
}

/// The place of one open request.
struct Slot<T> {
    call: Option<T>,
    number: u64,
    own: Option<Plain>,
}

impl<T> Service<T> {
    pub fn open(flags: &Flags, place: &Place) -> Result<Self, Box<dyn Error>> {
        let (is_pull, is_router) = (flags.to == Some(Receiver::Pull), flags.to == Some(Receiver::Router));
        let mut slots = Vec::new();
        for _ in 0..if is_pull { 0 } else { flags.concurrency.unwrap_or(CONCURRENCY) } {
            slots.push(Slot {
                call: None,
                number: 0,
                own: is_router.then(|| place.open(zmq::DEALER, false)).transpose()?,
            });
        }
        Ok(Self {
            socket: place.open(if is_pull { zmq::PUSH } else { zmq::DEALER }, true)?,
            place: place.clone(),
            is_router,
            has_delimiter: flags.delimiter || flags.to == Some(Receiver::Rep),
            slots,
            last_number: 0,
        })
    }

    pub fn answers(&self) -> bool {
        !self.slots.is_empty()
    }

    pub fn open_requests(&self) -> usize {
        self.slots.iter().filter(|slot| slot.call.is_some()).count()
    }

    fn delimiter(&self) -> impl Iterator<Item = &[u8]> {
        self.has_delimiter.then_some(&[][..]).into_iter()
    }

    /// Returns whether the socket has taken the message.
    pub fn send(&self, parts: &[&[u8]]) -> bool {
        self.socket.send(self.delimiter().chain(parts.iter().copied())).is_ok()
    }

    /// Sends a request. Returns the place for its call, unless it has to wait. Counts the `stray` replies that it finds.
    pub fn request(&mut self, parts: &[&[u8]], stray: &mut u64) -> Option<&mut Option<T>> {
        self.last_number += 1;
        let (number, body) =
            (self.last_number.to_be_bytes(), || self.delimiter().chain(parts.iter().copied()));
        let mut free = self.slots.iter().enumerate().filter(|(_, slot)| slot.call.is_none());
        let (at, _) = if self.is_router {
            free.find(|(_, slot)| {
                slot.own.as_ref().is_some_and(|own| {
                    let is_clean = own.receive().inspect(|_| *stray += 1).is_none();
                    is_clean && own.send(body()).is_ok()
                })
            })?
        } else {
            free.next().filter(|_| self.socket.send([&number[..]].into_iter().chain(body())).is_ok())?
        };
        self.slots[at].number = self.last_number;
        Some(&mut self.slots[at].call)
    }

    /// Passes on each reply that has arrived, with its call if that is still open.
    pub fn receive(&mut self, mut take: impl FnMut(Option<T>, &[&[u8]])) {
        for _ in 0..if self.answers() { super::BURST } else { 0 } {
            let Some(reply) = self.socket.receive() else { break };
            match &slices(&reply)[..] {
                // A REP socket must answer a message, too.
                [[], ..] if !self.is_router => {}
                [number, [], parts @ ..] if !self.is_router => {
                    let slot = self.slots.iter_mut().find(|slot| slot.number.to_be_bytes() == **number);
                    take(slot.and_then(|slot| slot.call.take()), parts);
                }
                parts => take(None, parts),
            }
        }
        for slot in self.slots.iter_mut().filter(|slot| slot.call.is_some()) {
            if let Some(reply) = slot.own.as_ref().and_then(Plain::receive) {
                take(slot.call.take(), &slices(without_delimiter(&reply, self.has_delimiter)));
            }
        }
    }

    /// Takes out a call that is over. Its connection is replaced, because a late reply there would answer the next request.
    pub fn abandon(&mut self, is_over: impl Fn(&T) -> bool) -> Option<T> {
        let slot = self.slots.iter_mut().find(|slot| slot.call.as_ref().is_some_and(&is_over))?;
        slot.own = None;
        slot.call.take()
    }

    /// Opens the connections that are missing. One that the system refuses is tried again at the next call.
    pub fn reconnect(&mut self) {
        for slot in self.slots.iter_mut().filter(|slot| self.is_router && slot.own.is_none()) {
            slot.own = self.place.open(zmq::DEALER, false).ok();
        }
    }

    /// Lists the sockets that can bring a reply, or room for the message or the request that waits.
    pub fn awaits<'a>(&'a self, has_message: bool, has_request: bool, awaited: &mut Awaited<'a>) {
        let wants_room =
            has_message || has_request && !self.is_router && self.open_requests() < self.slots.len();
        awaited.push(self.socket.awaited(if wants_room { zmq::POLLIN | zmq::POLLOUT } else { zmq::POLLIN }));
        for slot in self.slots.iter().filter(|slot| slot.call.is_some() || has_request) {
            let events = if slot.call.is_some() { zmq::POLLIN } else { zmq::POLLOUT };
            awaited.extend(slot.own.as_ref().map(|own| own.awaited(events)));
        }
    }
}

fn without_delimiter(reply: &Record, has_delimiter: bool) -> &[zmq::Message] {
    &reply[usize::from(has_delimiter && reply[0].is_empty())..]
}
