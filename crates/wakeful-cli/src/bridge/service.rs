//! The links to plain REP, ROUTER or PULL sockets, and the requests that each has.
//!
//! A reply must find its request although the payload stays as it is. A REP socket returns all parts up to the first empty one,
//! so a number travels there. A ROUTER returns only to the same connection, so each open request has a link of its own.

use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use super::flags::Receiver;
use super::link::{Link, Own, State};
use super::socket::Plain;
use super::zmtp::SocketType;
use super::{CONCURRENCY, Flags, TIMEOUT, zmtp};

/// A REP socket handles one request at a time. A few more keep it busy, and many would only grow old there.
const REP_CONCURRENCY: u16 = 4;

pub struct Service<T> {
    pub socket: Plain<Worker<T>>,
    kind: Receiver,
    has_delimiter: bool,
    /// For each endpoint, whether its ROUTER was seen to greet each link with an empty part, as `ZMQ_PROBE_ROUTER` does.
    sends_probes: Vec<bool>,
    concurrency: Option<u16>,
    /// How many links each endpoint has. Only the first takes messages, which keeps their order.
    links_each: usize,
    cursor: usize,
    last_number: u64,
    /// For each endpoint, the highest number that it has answered.
    answered: Vec<u64>,
    /// The moving average of the time until a reply.
    pub reply_time: Duration,
    envelope: Vec<u8>,
}

pub struct Worker<T> {
    slots: Vec<Slot<T>>,
    /// When it last got a request, or gave a reply.
    active_at: Instant,
    /// The highest number that it has answered, if it has dialled the bridge.
    answered: u64,
    has_spoken: bool,
    was_used: bool,
}

/// What a worker has not answered yet. It stays when its caller has given up, because the worker is still busy with it.
struct Slot<T> {
    number: u64,
    sent_at: Instant,
    call: Option<T>,
    is_message: bool,
}

impl<T> Default for Worker<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), active_at: Instant::now(), answered: 0, has_spoken: false, was_used: false }
    }
}

impl<T> State for Worker<T> {}

impl<T> Service<T> {
    pub fn open(flags: &Flags, kind: Receiver) -> Result<Self, Box<dyn Error>> {
        let (socket_type, peer_types, links_each): (_, &[_], _) = match kind {
            Receiver::Pull => (SocketType::Push, &["PULL"], 1),
            Receiver::Router => {
                (SocketType::Dealer, &["ROUTER"], 1 + usize::from(flags.concurrency.unwrap_or(CONCURRENCY)))
            }
            _ => (SocketType::Dealer, &["REP", "ROUTER", "DEALER"], 1),
        };
        Ok(Self {
            socket: Plain::open(flags, Own::new(socket_type, peer_types), links_each)?,
            kind,
            has_delimiter: flags.delimiter || kind == Receiver::Rep,
            concurrency: flags.concurrency,
            links_each,
            sends_probes: vec![false; flags.plain_connect.len().max(1)],
            cursor: 0,
            // A worker that dials can bring a reply that was meant for the bridge's last run.
            last_number: RandomState::new().hash_one(()) >> 1,
            answered: vec![0; flags.plain_connect.len()],
            reply_time: Duration::ZERO,
            envelope: Vec::new(),
        })
    }

    pub fn answers(&self) -> bool {
        self.kind != Receiver::Pull
    }

    pub fn is_connected(&self) -> bool {
        self.socket.links.iter().any(Link::is_open)
    }

    pub fn open_requests(&self) -> usize {
        self.socket.links.iter().flat_map(|link| &link.state.slots).filter(|slot| slot.call.is_some()).count()
    }

    /// Returns a link with room and with the fewest open requests. Equal ones take turns.
    pub fn pick(&self, is_message: bool) -> Option<usize> {
        let (links, mut best) = (&self.socket.links, None);
        for at in (self.cursor..self.cursor + links.len()).map(|at| at % links.len()) {
            let (link, open) = (&links[at], links[at].state.slots.len());
            let open_max = match self.kind {
                Receiver::Router => {
                    u16::from(is_message == link.dial.is_some_and(|dial| dial % self.links_each == 0))
                }
                _ => self.concurrency.unwrap_or(if link.is("REP") { REP_CONCURRENCY } else { CONCURRENCY }),
            };
            if open < best.map_or(usize::MAX, |(_, fewest)| fewest).min(open_max.into())
                && link.is_open()
                && link.has_room()
            {
                best = Some((at, open));
                if open == 0 {
                    break;
                }
            }
        }
        best.map(|(at, _)| at)
    }

    /// Sends a request, or without a call a message, on the link that was just picked.
    pub fn send(&mut self, at: usize, call: Option<T>, parts: &[&[u8]]) {
        // With one endpoint, the next message to a ROUTER will take the same link.
        let stays =
            call.is_none() && self.kind == Receiver::Router && self.socket.links.len() <= self.links_each;
        let (link, is_rep) = (&mut self.socket.links[at], self.kind == Receiver::Rep);
        (self.cursor, self.last_number) = (at + usize::from(!stays), self.last_number + 1);
        self.envelope.clear();
        if is_rep {
            zmtp::put_frame_header(&mut self.envelope, size_of::<u64>(), true);
            self.envelope.extend(self.last_number.to_be_bytes());
        }
        if self.has_delimiter {
            zmtp::put_frame_header(&mut self.envelope, 0, true);
        }
        link.send(&self.envelope, parts);
        link.state.was_used = true;
        // A REP socket must answer a message, too.
        if call.is_some() || is_rep {
            let sent_at = Instant::now();
            link.state.slots.push(Slot {
                number: self.last_number,
                sent_at,
                is_message: call.is_none(),
                call,
            });
            link.state.active_at = sent_at;
        }
    }

    /// Passes on each reply that has arrived, with its call if that is still open. One that is too large has no parts.
    pub fn receive(&mut self, now: Instant, mut take: impl FnMut(Option<T>, Option<&[&[u8]]>)) {
        for link in &mut self.socket.links {
            while link.has_message() {
                let answered = link.dial.map(|dial| &mut self.answered[dial / self.links_each]);
                let (is_truncated, endpoint) = (link.is_truncated, link.dial.unwrap_or(0) / self.links_each);
                let (reply, Worker { slots, active_at, answered: own, has_spoken, was_used }) =
                    link.message();
                let may_be_probe = !std::mem::replace(has_spoken, true) && matches!(reply[..], [[]]);
                let sends_probes = &mut self.sends_probes[endpoint];
                *sends_probes |= may_be_probe && (!*was_used || self.has_delimiter);
                if may_be_probe && *sends_probes {
                    drop(reply);
                    link.take();
                    continue;
                }
                let (at, parts) = match (self.kind, &reply[..]) {
                    (Receiver::Rep, [number, [], parts @ ..]) => {
                        (slots.iter().position(|it| it.number.to_be_bytes() == **number), parts)
                    }
                    (Receiver::Router, [[], parts @ ..]) if self.has_delimiter => {
                        (slots.first().map(|_| 0), parts)
                    }
                    (Receiver::Router, parts) => (slots.first().map(|_| 0), parts),
                    (_, parts) => (None, parts),
                };
                if let Some(slot) = at.map(|at| &slots[at]) {
                    self.reply_time = (self.reply_time * 7 + (now - slot.sent_at)) / 8;
                    let answered = answered.unwrap_or(own);
                    *answered = slot.number.max(*answered);
                }
                match at.map(|at| slots.remove(at)) {
                    Some(Slot { is_message: true, .. }) => {}
                    slot => take(slot.and_then(|slot| slot.call), (!is_truncated).then_some(parts)),
                }
                *active_at = now;
                drop(reply);
                link.take();
            }
        }
    }

    /// Passes each open call to `check`, which returns those that go on.
    pub fn review(&mut self, now: Instant, mut check: impl FnMut(T) -> Option<T>) {
        for link in &mut self.socket.links {
            let answered =
                link.dial.map_or(link.state.answered, |dial| self.answered[dial / self.links_each]);
            let (is_rep, Worker { slots, active_at, .. }) = (link.is("REP"), &mut link.state);
            let open = slots.len();
            slots.retain_mut(|slot| {
                slot.call = slot.call.take().and_then(&mut check);
                // Only a REP socket is sure to answer in the end. Another may have lost what it has overtaken, or is silent about.
                let is_overtaken =
                    slot.number < answered && (!slot.is_message || now >= slot.sent_at + TIMEOUT);
                slot.call.is_some() || is_rep || !is_overtaken && now < *active_at + TIMEOUT
            });
            // At a ROUTER, a late reply would answer the link's next request.
            if self.kind == Receiver::Router && slots.len() < open {
                link.end();
            }
        }
    }

    /// Ends a round. Passes on the calls that are `lost` with their link.
    pub fn finish(&mut self, now: Instant, mut lost: impl FnMut(T)) {
        // An endpoint's first link ends only with its service, whose successor may have other options.
        for dial in self.socket.links.iter().filter(|link| link.has_ended()).filter_map(|link| link.dial) {
            self.sends_probes[dial / self.links_each] &= dial % self.links_each != 0;
        }
        self.socket
            .finish(now, |worker| worker.slots.drain(..).filter_map(|slot| slot.call).for_each(&mut lost));
    }
}
