//! From plain REQ, DEALER, PUSH and PUB sockets to wakeful. A link is read only while the engine takes its records, and its
//! peer takes its replies.

use std::error::Error;
use std::time::{Duration, Instant};

use wakeful::{ConnectionId, Event, LostReason, Outbox};

use super::flags::Sender;
use super::forwarder::{Caller, Forwarder};
use super::link::{Link, Own};
use super::socket::{AnyPlain, Plain};
use super::zmtp::SocketType;
use super::{Counts, Direction, Drain, Flags, LAST_RECORDS, TIMEOUT, wait};
use crate::hosting::pace::Pace;
use crate::lines::{Line, Lines};

/// How often the bridge asks what its servers have discarded.
const COUNT_INTERVAL: Duration = Duration::from_millis(250);

pub struct FromPlain {
    socket: Plain<Caller>,
    forwarder: Forwarder,
    /// The ready servers or nodes.
    peers: Vec<ConnectionId>,
    /// Since when none of them takes calls.
    unserved_since: Option<Instant>,
    /// How long that may last before the bridge hangs up.
    restart_time_max: Duration,
    /// The endpoint of each dial.
    endpoints: Vec<String>,
    /// The link that goes first, because the engine may have room for only one.
    cursor: usize,
    counting: Pace,
    /// What the present servers have discarded.
    discarded: u64,
}

impl FromPlain {
    pub fn open(flags: &Flags, sender: Sender) -> Result<Self, Box<dyn Error>> {
        let own = match sender {
            Sender::Req | Sender::Dealer => {
                let identity = flags.rid.as_ref().map_or(Vec::new(), |rid| rid.as_bytes().into());
                Own { identity, ..Own::new(SocketType::Router, &["REQ", "DEALER", "ROUTER"]) }
            }
            Sender::Push => Own::new(SocketType::Pull, &["PUSH"]),
            Sender::Pub => Own { prefixes: flags.prefixes(), ..Own::new(SocketType::Sub, &["PUB", "XPUB"]) },
        };
        Ok(Self {
            socket: Plain::open(flags, own, 1)?,
            forwarder: Forwarder::new(flags, sender),
            peers: Vec::new(),
            unserved_since: None,
            restart_time_max: flags.timeout.unwrap_or(TIMEOUT),
            endpoints: flags.plain_connect.clone(),
            cursor: 0,
            counting: Pace::new(Instant::now(), COUNT_INTERVAL),
            discarded: 0,
        })
    }

    /// Tells an outage from a restart. ZeroMQ has no closing handshake, so a hang-up loses what the sender has on its way. The bridge
    /// therefore stays connected through a restart.
    fn follow_servers(&mut self, outbox: &Outbox<'_>, now: Instant) {
        let has_route = self.forwarder.sender == Sender::Pub
            || self.peers.iter().any(|peer| outbox.takes_calls(*peer, &self.forwarder.channel));
        self.socket.may_dial = has_route;
        self.unserved_since = if has_route { None } else { self.unserved_since.or(Some(now)) };
        self.forwarder.is_outage =
            self.unserved_since.is_some_and(|since| now - since >= self.restart_time_max);
    }

    /// Hangs up on each sender that binds, unless anything of it waits: more may be queued behind that, which libzmq would drop.
    fn hang_up(&mut self, lines: &mut Lines) {
        for link in &mut self.socket.links {
            let Some(dial) = link.dial else { continue };
            if link.can_answer() && link.is_idle() && link.state.open_requests == 0 {
                link.end_writing();
                lines.print(Line::PlainHungUp { endpoint: &self.endpoints[dial] });
            }
        }
    }

    /// Begins a round, and serves all links once. In a drain each ends as soon as it loses nothing by that, or `at_once`.
    fn serve_links(&mut self, outbox: &mut Outbox<'_>, at_once: bool, now: Instant) {
        self.socket.begin(now);
        self.forwarder.send_waiting(&mut self.socket, outbox, now);
        let (count, first) = (self.socket.links.len(), self.cursor);
        for at in (first..first + count).map(|at| at % count) {
            let (link, before) = (&mut self.socket.links[at], self.forwarder.counts.forwarded);
            self.forwarder.serve(link, outbox, now);
            if self.forwarder.counts.forwarded > before {
                self.cursor = at + 1;
            }
            if self.forwarder.is_draining && link.can_answer() && link.state.open_requests == 0 {
                // When a connection ends, libzmq drops what it has half written. If it has accepted the connection, it drops its whole
                // queue, too, so such a sender must have been quiet.
                let loses_queue = link.dial.is_some() && self.forwarder.takes_messages();
                link.state.quiet_since = (link.is_idle() && self.forwarder.counts.forwarded == before)
                    .then(|| link.state.quiet_since.unwrap_or(now));
                let is_quiet = link.state.quiet_since.is_some_and(|since| now >= since + LAST_RECORDS);
                if is_quiet || at_once || link.is_idle() && !loses_queue {
                    self.forwarder.counts.cut_off += u64::from(loses_queue && !is_quiet && link.is_open());
                    link.end_writing();
                }
            }
        }
    }

    /// Writes to all links, and counts what those that have ended leave behind.
    fn finish_round(&mut self, now: Instant) {
        let (dropped, links) = (self.socket.dropped, self.socket.links.len());
        self.socket.finish(now, |caller| self.forwarder.counts.failed += caller.declined.len() as u64);
        if self.socket.links.len() < links {
            self.forwarder.drop_orphans(&mut self.socket);
        }
        if self.forwarder.is_draining && self.forwarder.sender != Sender::Pub {
            self.forwarder.counts.cut_off += self.socket.dropped - dropped;
        }
    }
}

impl Direction for FromPlain {
    fn on_event<'a>(&mut self, event: Event<'a>, _: &mut Outbox<'_>) -> Option<Event<'a>> {
        match event {
            Event::Completed { request, outcome } => {
                self.forwarder.complete(&mut self.socket, request, outcome);
            }
            Event::Ready { peer } => {
                self.peers.push(peer.connection());
                return Some(event);
            }
            Event::Message { .. } => {
                self.forwarder.drop_record(&"the message of a server names no plain caller");
            }
            Event::Lost { peer, reason } => {
                self.peers.retain(|it| *it != peer.connection());
                let delivery = peer.delivery().unwrap_or_default();
                self.forwarder.counts.unconfirmed += delivery.pending + delivery.discarded;
                self.forwarder.counts.cut_off +=
                    if reason == LostReason::Stopped { delivery.pending } else { 0 };
                self.discarded = self.discarded.saturating_sub(delivery.discarded);
                return Some(event);
            }
            _ => return Some(event),
        }
        None
    }

    fn pump(&mut self, outbox: &mut Outbox<'_>, lines: &mut Lines, drain: Option<Drain>) -> bool {
        let now = Instant::now();
        if self.counting.is_due(now) {
            self.discarded = outbox.delivery().discarded;
        }
        if drain.is_some() {
            self.forwarder.is_draining = true;
            self.socket.stop_opening();
        }
        self.follow_servers(outbox, now);
        // Messages need the second half of the time to pass. Unread requests need only their refusals.
        let is_late = drain.is_some_and(|drain| drain.left() <= drain.time / 2);
        self.serve_links(outbox, is_late && self.forwarder.timeout.is_none(), now);
        if self.forwarder.is_outage && !self.forwarder.is_draining {
            self.hang_up(lines);
        }
        self.finish_round(now);
        let is_ending = drain.is_some_and(Drain::is_ending);
        if is_ending {
            self.give_up(outbox);
        }
        is_ending || self.socket.is_closed()
    }

    fn give_up(&mut self, outbox: &mut Outbox<'_>) {
        let begun = Instant::now();
        self.forwarder.is_draining = true;
        if self.forwarder.timeout.is_some() {
            self.serve_links(outbox, true, begun);
            return self.finish_round(begun);
        }
        let dropped = self.socket.dropped;
        // The senders close in answer, so the count is whole.
        while !self.socket.is_closed() && begun.elapsed() < LAST_RECORDS {
            let discarded = self.socket.wind_down();
            self.socket.dropped += discarded;
            wait(&self.socket, None, Duration::from_millis(5));
        }
        self.socket.links.iter_mut().for_each(Link::end);
        self.socket.finish(begun, |_| {});
        if self.forwarder.takes_messages() {
            self.forwarder.counts.cut_off += self.socket.dropped - dropped;
        }
    }

    fn counts(&self) -> Counts {
        let refused: usize =
            self.socket.links.iter().map(|link| link.untaken() + link.state.declined.len()).sum();
        let counts = self.forwarder.counts;
        Counts {
            dropped: counts.dropped + self.socket.dropped,
            unconfirmed: counts.unconfirmed + self.discarded,
            waiting: refused
                + self.forwarder.pending.len()
                + self.forwarder.waiting.len()
                + self.socket.unsent(),
            ..counts
        }
    }

    fn socket(&mut self) -> &mut dyn AnyPlain {
        &mut self.socket
    }
}
