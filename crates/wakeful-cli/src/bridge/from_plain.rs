//! From plain REQ, DEALER, PUSH and PUB sockets to wakeful. A link is read only while the engine takes its records, and its
//! peer takes its replies.

use std::collections::HashMap;
use std::error::Error;
use std::fmt::Display;
use std::io::Write;
use std::time::{Duration, Instant};

use smallvec::SmallVec;
use wakeful::{ChannelName, Completion, Event, LostReason, MeshName, Outbox, RequestId, SendError, Target};

use super::flags::Sender;
use super::link::{Link, Own, State};
use super::socket::{AnyPlain, Plain};
use super::{CONCURRENCY, Counts, Direction, Drain, Flags, LAST_RECORDS, TIMEOUT, wait, zmtp};
use crate::errors::is_temporary;
use crate::lines::Lines;
use crate::node::pace::Pace;
use crate::output::say;

/// How often the bridge asks what its servers have discarded.
const COUNT_INTERVAL: Duration = Duration::from_millis(250);

pub struct FromPlain {
    socket: Plain<Caller>,
    forwarder: Forwarder,
    /// The link that goes first, because the engine may have room for only one.
    cursor: usize,
    counting: Pace,
    /// What the present servers have discarded.
    discarded: u64,
}

#[derive(Default)]
struct Caller {
    open_requests: u16,
    /// Since when the engine refuses its next record.
    refused_since: Option<Instant>,
    /// In a drain, since when it has sent nothing.
    quiet_since: Option<Instant>,
}

impl State for Caller {}

/// The encoded parts that lead a reply back.
type Envelope = SmallVec<[u8; 24]>;

struct Forwarder {
    sender: Sender,
    channel: ChannelName,
    mesh: Option<MeshName>,
    /// `None` if the records are no requests.
    timeout: Option<Duration>,
    error_reply: Option<String>,
    concurrency: u16,
    /// The link and the envelope of each request that awaits its reply.
    pending: HashMap<RequestId, (usize, Envelope)>,
    scratch: Vec<u8>,
    is_draining: bool,
    has_hinted: bool,
    counts: Counts,
}

impl FromPlain {
    pub fn open(flags: &Flags, sender: Sender) -> Result<Self, Box<dyn Error>> {
        let (socket_type, peer_types, prefixes): (_, &[_], _) = match sender {
            Sender::Req | Sender::Dealer => ("ROUTER", &["REQ", "DEALER"], Vec::new()),
            Sender::Push => ("PULL", &["PUSH"], Vec::new()),
            Sender::Pub => ("SUB", &["PUB", "XPUB"], flags.prefixes()),
        };
        let error_reply = flags.error_reply.as_deref().unwrap_or("wakeful-error: {reason}");
        let forwarder = Forwarder {
            sender,
            channel: flags.channel.clone(),
            mesh: flags.mesh.clone(),
            timeout: flags.takes_requests().then(|| flags.timeout.unwrap_or(TIMEOUT)),
            error_reply: (!flags.no_error_reply).then(|| error_reply.to_owned()),
            concurrency: flags.concurrency.unwrap_or(CONCURRENCY),
            pending: HashMap::new(),
            scratch: Vec::new(),
            is_draining: false,
            has_hinted: false,
            counts: Counts::default(),
        };
        let socket = Plain::open(flags, Own { socket_type, peer_types, prefixes }, 1)?;
        Ok(Self {
            socket,
            forwarder,
            cursor: 0,
            counting: Pace::new(Instant::now(), COUNT_INTERVAL),
            discarded: 0,
        })
    }

    /// Serves all links once. In a drain each ends as soon as it loses nothing by that, or `at_once`.
    fn round(&mut self, outbox: &mut Outbox<'_>, at_once: bool, now: Instant) {
        self.socket.begin(now);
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
        let dropped = self.socket.dropped;
        self.socket.finish(now, |_| {});
        if self.forwarder.is_draining && self.forwarder.sender != Sender::Pub {
            self.forwarder.counts.cut_off += self.socket.dropped - dropped;
        }
    }
}

impl Forwarder {
    fn serve(&mut self, link: &mut Link<Caller>, outbox: &mut Outbox<'_>, now: Instant) {
        // The refusals of a drain must not overtake replies, because a DEALER may match them by their order.
        let open_max = if self.is_draining { 1 } else { self.concurrency };
        while link.has_message() {
            let is_taken = match self.timeout {
                None if link.is_truncated => {
                    self.drop_record(&"it has over 256 parts or 1 GiB");
                    true
                }
                None => self.send(&link.message().0, outbox),
                Some(_) if link.state.open_requests >= open_max || !link.has_room() => {
                    return;
                }
                Some(timeout) => self.request(link, timeout, outbox, now),
            };
            if !is_taken {
                link.state.refused_since.get_or_insert(now);
                return;
            }
            link.take();
        }
        link.state.refused_since = None;
    }

    fn takes_messages(&self) -> bool {
        self.timeout.is_none() && self.sender != Sender::Pub
    }

    fn target(&self) -> Target<'_> {
        self.mesh
            .as_ref()
            .map_or(Target::Channel(&self.channel), |mesh| Target::MeshChannel(mesh, &self.channel))
    }

    /// Returns false if the record has to wait.
    fn send(&mut self, parts: &[&[u8]], outbox: &mut Outbox<'_>) -> bool {
        let sent = match self.sender {
            Sender::Pub => outbox.publish(&self.channel, parts[0], &parts[1..]),
            _ => outbox.send(self.target(), parts),
        };
        match sent {
            Ok(()) => self.counts.forwarded += 1,
            Err(error) if is_temporary(error) => return false,
            Err(error) => self.drop_record(&error),
        }
        true
    }

    /// Returns false if the request has to wait.
    fn request(
        &mut self,
        link: &mut Link<Caller>,
        timeout: Duration,
        outbox: &mut Outbox<'_>,
        now: Instant,
    ) -> bool {
        let (has_envelope, can_answer) = (self.sender == Sender::Req || link.is("REQ"), link.can_answer());
        let is_truncated = link.is_truncated;
        let (parts, caller) = link.message();
        let split = if has_envelope {
            parts.iter().position(|part| part.is_empty()).map(|at| at + 1)
        } else {
            Some(0)
        };
        let Some(split) = split.filter(|split| *split < parts.len()) else {
            self.drop_record(&"it has no empty part in front, so its sender needs --from dealer");
            return true;
        };
        let left = timeout.saturating_sub(now - caller.refused_since.unwrap_or(now));
        let sent = match left {
            _ if self.is_draining => Err("ShuttingDown"),
            _ if is_truncated => Err("TooLarge"),
            _ if left.is_zero() || !can_answer => Err("Unavailable"),
            left => match outbox.request(self.target(), &parts[split..], left) {
                Err(error) if is_temporary(error) => return false,
                Err(SendError::TooLarge { .. } | SendError::TooManyParts { .. }) => Err("TooLarge"),
                sent => sent.map_err(|_| "Unavailable"),
            },
        };
        self.scratch.clear();
        for part in parts.into_iter().take(split) {
            zmtp::put_frame_header(&mut self.scratch, part.len(), true);
            self.scratch.extend_from_slice(part);
        }
        let envelope = Envelope::from_slice(&self.scratch);
        match sent {
            Ok(request) => {
                self.counts.forwarded += 1;
                link.state = Caller { open_requests: link.state.open_requests + 1, ..Caller::default() };
                self.pending.insert(request, (link.id, envelope));
            }
            Err(reason) => self.fail(link, &envelope, reason),
        }
        true
    }

    fn drop_record(&mut self, why: &dyn Display) {
        self.counts.dropped += 1;
        if !std::mem::replace(&mut self.has_hinted, true) {
            say!("hint: a record is dropped: {why}");
        }
    }

    fn fail(&mut self, link: &mut Link<Caller>, envelope: &[u8], reason: impl Display) {
        self.counts.failed += 1;
        if let Some(text) = &self.error_reply {
            self.scratch.clear();
            for (number, piece) in text.split("{reason}").enumerate() {
                if number > 0 {
                    let _ = write!(self.scratch, "{reason}");
                }
                self.scratch.extend(piece.bytes());
            }
            link.send(envelope, &[&self.scratch]);
        }
    }

    fn complete(&mut self, link: &mut Link<Caller>, envelope: &[u8], outcome: Completion<'_>) {
        link.state.open_requests -= 1;
        match outcome {
            Completion::Reply(parts) => {
                self.counts.replied += 1;
                link.send(envelope, &parts.slices());
            }
            Completion::Declined(why) => self.fail(link, envelope, why),
            Completion::Unanswered(why) => {
                let (first, rest) = why.name().split_at(1);
                let first = char::from(first.as_bytes()[0].to_ascii_uppercase());
                self.fail(link, envelope, format_args!("{first}{rest}"));
            }
            _ => self.fail(link, envelope, "Unknown"),
        }
    }
}

impl Direction for FromPlain {
    fn on_event<'a>(&mut self, event: Event<'a>, _: &mut Outbox<'_>) -> Option<Event<'a>> {
        match event {
            Event::Completed { request, outcome } => {
                let (link, envelope) = self.forwarder.pending.remove(&request)?;
                match self.socket.link(link) {
                    Some(link) => self.forwarder.complete(link, &envelope, outcome),
                    None => self.forwarder.counts.failed += 1,
                }
            }
            Event::Message { .. } => {
                self.forwarder.drop_record(&"the message of a server names no plain caller");
            }
            Event::Lost { peer, reason } => {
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

    fn pump(&mut self, outbox: &mut Outbox<'_>, _: &mut Lines, drain: Option<Drain>) -> bool {
        let now = Instant::now();
        if self.counting.is_due(now) {
            self.discarded = outbox.delivery().discarded;
        }
        if drain.is_some() {
            self.forwarder.is_draining = true;
            self.socket.stop_opening();
        }
        // Messages need the second half of the time to pass. Unread requests need only their refusals.
        let is_late = drain.is_some_and(|drain| drain.left() <= drain.time / 2);
        self.round(outbox, is_late && self.forwarder.timeout.is_none(), now);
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
            return self.round(outbox, true, begun);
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
        let refused = self.socket.links.iter().filter(|link| link.state.refused_since.is_some()).count();
        let counts = self.forwarder.counts;
        Counts {
            dropped: counts.dropped + self.socket.dropped,
            unconfirmed: counts.unconfirmed + self.discarded,
            waiting: refused + self.forwarder.pending.len() + self.socket.unsent(),
            ..counts
        }
    }

    fn socket(&mut self) -> &mut dyn AnyPlain {
        &mut self.socket
    }
}
