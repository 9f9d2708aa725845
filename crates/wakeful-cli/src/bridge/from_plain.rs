//! From plain REQ, DEALER, PUSH and PUB sockets to wakeful. While the engine takes nothing, the socket is not read.

use std::collections::HashMap;
use std::error::Error;
use std::time::{Duration, Instant};

use wakeful::{ChannelName, Completion, Event, MeshName, Outbox, RequestId, SendError, Target};

use super::flags::Sender;
use super::queue::Queue;
use super::replies::Replies;
use super::socket::{Awaited, Place, Plain, Record, slices};
use super::{BURST, Counts, Direction, Drain, Flags, TIMEOUT};
use crate::call::is_temporary;
use crate::lines::Lines;
use crate::lines::words::capital;
use crate::output::say;

/// ZeroMQ cannot tell a sender to stop. So a drain takes records until none has come for this long.
const QUIET: Duration = Duration::from_millis(200);
/// A ROUTER socket does not report room for one caller.
const REPLY_RETRY: Duration = Duration::from_millis(5);

pub struct FromPlain {
    /// `None` at the end of a drain.
    socket: Option<Plain>,
    sender: Option<Sender>,
    channel: ChannelName,
    mesh: Option<MeshName>,
    /// `None` if the records are no requests.
    timeout: Option<Duration>,
    error_reply: Option<String>,
    queue: Queue<Arrival>,
    queue_max: usize,
    /// The envelope of each request that awaits its reply.
    pending: HashMap<RequestId, Record>,
    replies: Replies,
    last_arrival: Instant,
    is_closing: bool,
    has_hinted: bool,
    counts: Counts,
}

#[derive(Clone, Copy)]
struct Arrival {
    at: Instant,
    /// How many of its parts lead a reply back, and are no payload.
    envelope: usize,
}

impl FromPlain {
    pub fn open(flags: &Flags, place: &Place) -> Result<Self, Box<dyn Error>> {
        let kind = match flags.from {
            Some(Sender::Push) => zmq::PULL,
            Some(Sender::Pub) => zmq::SUB,
            _ => zmq::ROUTER,
        };
        let socket = place.open(kind, false)?;
        if kind == zmq::SUB {
            flags.prefixes().iter().try_for_each(|prefix| socket.subscribe(prefix))?;
        }
        let error_reply = flags.error_reply.as_deref().unwrap_or("wakeful-error: {reason}");
        Ok(Self {
            socket: Some(socket),
            sender: flags.from,
            channel: flags.channel.clone(),
            mesh: flags.mesh.clone(),
            timeout: flags.takes_requests().then(|| flags.timeout.unwrap_or(TIMEOUT)),
            error_reply: (!flags.no_error_reply).then(|| error_reply.to_owned()),
            queue: Queue::new(flags.queue()),
            queue_max: flags.queue(),
            pending: HashMap::new(),
            replies: Replies::default(),
            last_arrival: Instant::now(),
            is_closing: false,
            has_hinted: false,
            counts: Counts::default(),
        })
    }

    fn has_room(&self) -> bool {
        !self.queue.is_full()
            && self.queue.len() + self.pending.len() < self.queue_max
            && !self.replies.is_full()
    }

    /// Reads one record. Returns false if the socket is empty.
    fn read(&mut self, now: Instant) -> bool {
        let Some(record) = self.socket.as_ref().and_then(Plain::receive) else { return false };
        let envelope = match self.sender {
            Some(Sender::Req) => record.iter().position(|part| part.is_empty()).map(|at| at + 1),
            Some(Sender::Dealer) => Some(1),
            _ => Some(0),
        };
        self.last_arrival = now;
        match envelope.filter(|envelope| *envelope < record.len()) {
            Some(envelope) if self.is_closing => self.fail(record, envelope, "ShuttingDown"),
            Some(envelope) => self.queue.push(Arrival { at: now, envelope }, record),
            None => {
                self.counts.dropped += 1;
                if !std::mem::replace(&mut self.has_hinted, true) {
                    say!(
                        "hint: a request without an empty part in front is dropped; its sender needs --from dealer"
                    );
                }
            }
        }
        true
    }

    /// Passes the queue to the engine, until that takes no more.
    fn forward(&mut self, outbox: &mut Outbox<'_>, now: Instant) {
        while let Some((Arrival { at, envelope }, record)) = self.queue.front() {
            let (parts, left) = (
                slices(&record[*envelope..]),
                self.timeout.map(|time| (*at + time).saturating_duration_since(now)),
            );
            let target = self
                .mesh
                .as_ref()
                .map_or(Target::Channel(&self.channel), |mesh| Target::MeshChannel(mesh, &self.channel));
            let sent = match left {
                Some(Duration::ZERO) => Err(SendError::WouldBlock),
                Some(left) => outbox.request(target, &parts, left).map(Some),
                None if self.sender == Some(Sender::Pub) => {
                    outbox.publish(&self.channel, parts[0], &parts[1..]).map(|()| None)
                }
                None => outbox.send(target, &parts).map(|()| None),
            };
            if sent.is_err_and(is_temporary) && left != Some(Duration::ZERO) {
                return;
            }
            drop(parts);
            let Some((Arrival { envelope, .. }, mut record)) = self.queue.pop() else { return };
            match sent {
                Ok(request) => {
                    self.counts.forwarded += 1;
                    record.truncate(envelope);
                    self.pending.extend(request.map(|request| (request, record)));
                }
                Err(SendError::TooLarge { .. } | SendError::TooManyParts { .. }) => {
                    self.fail(record, envelope, "TooLarge");
                }
                Err(_) => self.fail(record, envelope, "Unavailable"),
            }
        }
    }

    /// Ends a record that will get no reply from wakeful.
    fn fail(&mut self, mut record: Record, envelope: usize, reason: &str) {
        if self.timeout.is_none() {
            return self.counts.dropped += 1;
        }
        self.counts.failed += 1;
        record.truncate(envelope);
        if let Some((socket, text)) = self.socket.as_ref().zip(self.error_reply.as_ref()) {
            self.replies.send(socket, &record, &[text.replace("{reason}", reason).as_bytes()]);
        }
    }

    fn complete(&mut self, envelope: Record, outcome: Completion<'_>) {
        let reason = match (outcome, &self.socket) {
            (Completion::Reply(parts), Some(socket)) => {
                self.counts.replied += 1;
                // ZeroMQ has no message without a part.
                let parts = parts.slices();
                return self.replies.send(socket, &envelope, if parts.is_empty() { &[&[]] } else { &parts });
            }
            (Completion::Declined(why), _) => why.to_string(),
            (Completion::Unanswered(why), _) => capital(why.name()),
            _ => "Unknown".to_owned(),
        };
        self.fail(envelope, usize::MAX, &reason);
    }

    /// Takes a step of a drain. The socket closes at a moment when it is empty, because what it holds is lost.
    fn wind_down(&mut self, drain: Drain, is_empty: bool, now: Instant) {
        let has_waited = now >= self.last_arrival + QUIET
            || drain.left() <= drain.time / 2
            || self.sender == Some(Sender::Pub);
        self.is_closing |= is_empty && has_waited;
        if drain.is_ending() {
            self.refuse_rest(now);
        }
        let owes_replies = self.timeout.is_some() && self.counts().waiting > 0;
        if self.is_closing && !owes_replies && (is_empty || drain.is_ending()) {
            // The last records of a SUB socket would be its filters.
            self.socket
                .take()
                .filter(|_| self.timeout.is_some())
                .inspect(|socket| socket.linger(Duration::MAX));
        }
    }

    fn refuse_rest(&mut self, now: Instant) {
        self.is_closing = true;
        while let Some((Arrival { envelope, .. }, record)) = self.queue.pop() {
            self.fail(record, envelope, "ShuttingDown");
        }
        // A sender that is still there would fill the socket again, with records that a successor could take.
        (0..self.queue_max).take_while(|_| self.read(now)).for_each(drop);
    }
}

impl Direction for FromPlain {
    fn on_event<'a>(&mut self, event: Event<'a>, _: &mut Outbox<'_>) -> Option<Event<'a>> {
        match event {
            Event::Completed { request, outcome } => {
                let envelope = self.pending.remove(&request)?;
                self.complete(envelope, outcome);
            }
            // A server's message names no plain caller.
            Event::Message { .. } => self.counts.dropped += 1,
            Event::Lost { peer, .. } => {
                self.counts.unconfirmed +=
                    peer.delivery().map_or(0, |delivery| delivery.pending + delivery.discarded);
                return Some(event);
            }
            _ => return Some(event),
        }
        None
    }

    fn pump(&mut self, outbox: &mut Outbox<'_>, _: &mut Lines, drain: Option<Drain>) -> bool {
        let (now, mut is_empty) = (Instant::now(), false);
        if let Some(socket) = &self.socket {
            self.replies.flush(socket, now);
        }
        for _ in 0..BURST {
            if is_empty || !self.has_room() {
                break;
            }
            is_empty = !self.read(now);
        }
        if let Some(drain) = drain {
            self.wind_down(drain, is_empty, now);
        }
        self.forward(outbox, now);
        self.is_closing
            && self.queue.len() == 0
            && (self.socket.is_none() || drain.is_some_and(Drain::is_ending))
    }

    fn awaits<'a>(&'a self, awaited: &mut Awaited<'a>) -> Duration {
        awaited.extend(
            self.socket.as_ref().filter(|_| self.has_room()).map(|socket| socket.awaited(zmq::POLLIN)),
        );
        let expiry = self
            .queue
            .front()
            .zip(self.timeout)
            .map(|((first, _), time)| time.saturating_sub(first.at.elapsed()));
        if self.replies.len() > 0 { REPLY_RETRY } else { expiry.unwrap_or(Duration::MAX) }
    }

    fn give_up(&mut self, _: &mut Outbox<'_>) {
        self.refuse_rest(Instant::now());
        self.replies.give_up();
        self.socket.take_if(|_| self.timeout.is_none());
    }

    fn counts(&self) -> Counts {
        let waiting = self.queue.len() + self.pending.len() + self.replies.len();
        Counts { dropped: self.counts.dropped + self.replies.dropped, waiting, ..self.counts }
    }

    fn socket(&self) -> Option<&Plain> {
        self.socket.as_ref()
    }
}
