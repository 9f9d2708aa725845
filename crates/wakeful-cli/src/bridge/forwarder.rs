//! Passes the records of plain senders to the engine, and the ends of their requests back.

use std::collections::{HashMap, VecDeque};
use std::fmt::Display;
use std::io::Write;
use std::rc::Rc;
use std::time::{Duration, Instant};

use wakeful::internal::parsers::numbered;
use wakeful::internal::{count_unsent, note_wait, place_wait_max};
use wakeful::{ChannelName, Completion, DeclineReason, MeshName, Outbox, RequestId, SendError, Target};

use super::flags::Sender;
use super::link::{Link, State, parts_of};
use super::socket::Plain;
use super::topics::Topics;
use super::{CONCURRENCY, Counts, Flags, TIMEOUT, zmtp};
use crate::errors::is_temporary;
use crate::output::say;

/// A host may decline a request as `ShuttingDown` and go on serving, so it would get that request again and again.
const ATTEMPTS_MAX: u8 = 8;
const SPARE_BYTES_MAX: usize = 128 << 10;
const SPARES_MAX: usize = 256;

#[derive(Default)]
pub struct Caller {
    /// Its requests that a server has, that are `declined`, or that wait for a place in a pool.
    pub open_requests: u16,
    /// Those that wait for another server.
    pub declined: VecDeque<Request>,
    /// Since when the engine refuses its records.
    refused_since: Option<Instant>,
    /// In a drain, since when it has sent nothing.
    pub quiet_since: Option<Instant>,
}

impl State for Caller {}

pub struct Request {
    link: usize,
    identity: Option<Rc<[u8]>>,
    /// The encoded parts. Those before `payload_at` lead the reply back.
    bytes: Vec<u8>,
    payload_at: usize,
    deadline: Instant,
    attempts: u8,
}

#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct Forwarder {
    pub sender: Sender,
    pub channel: ChannelName,
    mesh: Option<MeshName>,
    /// Set if the publisher is numbered, which limits its topics.
    topics: Option<Topics>,
    /// `None` if the records are no requests.
    pub timeout: Option<Duration>,
    error_reply: Option<String>,
    concurrency: u16,
    pub pending: HashMap<RequestId, Request>,
    /// Whether the servers have a limit of requests.
    is_pool: bool,
    /// The requests that wait for a place there, in the order in which they were read.
    pub waiting: VecDeque<Request>,
    /// Whether the last refusal of the first of them was for lack of a place, and not of a server.
    lacks_place: bool,
    spares: Vec<Vec<u8>>,
    scratch: Vec<u8>,
    pub is_draining: bool,
    /// Whether the bridge has had no server for `--timeout`.
    pub is_outage: bool,
    has_hinted: bool,
    pub counts: Counts,
}

impl Forwarder {
    pub fn new(flags: &Flags, sender: Sender) -> Self {
        let error_reply = flags.error_reply.as_deref().unwrap_or("wakeful-error: {reason}");
        Self {
            sender,
            channel: flags.channel.clone(),
            mesh: flags.mesh.clone(),
            timeout: flags.takes_requests().then(|| flags.timeout.unwrap_or(TIMEOUT)),
            error_reply: (!flags.no_error_reply).then(|| error_reply.to_owned()),
            concurrency: flags.concurrency.unwrap_or(CONCURRENCY),
            pending: HashMap::new(),
            is_pool: flags.requests_per_member.is_some(),
            waiting: VecDeque::new(),
            lacks_place: false,
            scratch: Vec::new(),
            is_draining: false,
            has_hinted: false,
            counts: Counts::default(),
            topics: flags.numbering.numbered.then(Topics::default),
            spares: Vec::new(),
            is_outage: false,
        }
    }

    /// Returns whether the bridge means to end a link, and so refuses its requests. In an outage, a sender that binds should give
    /// its work to other workers. A sender that connects would only connect again.
    pub fn is_leaving(&self, link: &Link<Caller>) -> bool {
        self.is_draining || self.is_outage && link.dial.is_some()
    }

    pub fn serve(&mut self, link: &mut Link<Caller>, outbox: &mut Outbox<'_>, now: Instant) {
        self.repeat_declined(link, outbox, now);
        // Refusals must not overtake replies, because a DEALER may match them by their order.
        let open_max =
            if self.is_leaving(link) || !link.state.declined.is_empty() { 1 } else { self.concurrency };
        while link.has_message() {
            let is_taken = match self.timeout {
                None if link.is_truncated => {
                    self.drop_record(&"it has over 256 parts or 1 GiB");
                    true
                }
                // The engine can take messages a turn before it reports the new server. That would empty the link, and the bridge
                // would hang up at the very end of the outage.
                None if self.is_outage => false,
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

    pub fn takes_messages(&self) -> bool {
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
            // Subscribers would take the envelope for a payload, because it would travel in another one.
            Sender::Pub if matches!(parts, [topic, part] if numbered::parse(topic, part, 0).is_ok()) => {
                self.drop_record(&"it is an envelope of a numbered wakeful publisher; subscribe to that without a bridge, or take away its --numbered");
                return true;
            }
            Sender::Pub => match &mut self.topics {
                Some(topics) => topics.publish(outbox, &self.channel, parts),
                None => outbox.publish(&self.channel, parts[0], &parts[1..]).map(|()| 0),
            },
            _ => outbox.send(self.target(), parts).map(|()| 0),
        };
        match sent {
            Ok(missed) => {
                self.counts.forwarded += 1;
                (0..missed).for_each(|_| self.drop_record(&"no topic is left for subscribers with a filter; restart the bridge, or leave out --numbered"));
            }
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
        let refused_since = link.state.refused_since;
        // Its caller has given up, and may have asked again.
        if refused_since.is_some() && !link.is_open() {
            self.counts.failed += 1;
            return true;
        }
        let deadline = refused_since.map_or(now, |since| since.max(link.arrived_at())) + timeout;
        let refusal = match () {
            () if self.is_draining => Some("ShuttingDown"),
            () if link.is_truncated => Some("TooLarge"),
            () => (deadline <= now || !link.can_answer() || self.is_leaving(link)).then_some("Unavailable"),
        };
        let (has_envelope, (parts, _)) = (self.sender == Sender::Req || link.is("REQ"), link.message());
        let split = if has_envelope {
            parts.iter().position(|part| part.is_empty()).map(|at| at + 1)
        } else {
            Some(0)
        };
        let Some(split) = split.filter(|split| *split < parts.len()) else {
            // `ZMQ_PROBE_ROUTER` sends one empty part.
            if !matches!(parts[..], [[]]) {
                self.drop_record(&"it has no empty part in front, so its sender needs --from dealer");
            }
            return true;
        };
        let sent = match refusal {
            Some(reason) => Some(Err(reason)),
            None if self.waiting.is_empty() => self.ask(&parts[split..], deadline - now, outbox),
            None => None,
        };
        if sent.is_none() && !self.is_pool {
            return false;
        }
        let mut bytes = self.spares.pop().unwrap_or_default();
        zmtp::put_message(&mut bytes, parts[0], &parts[1..]);
        let payload_at =
            parts.into_iter().take(split).map(|it| zmtp::header_bytes(it.len()) + it.len()).sum();
        let request = Request {
            link: link.id,
            identity: link.identity.clone(),
            bytes,
            payload_at,
            deadline,
            attempts: 1,
        };
        match sent {
            None => {
                link.state.open_requests += 1;
                self.waiting.push_back(request);
            }
            Some(Ok(id)) => {
                self.counts.forwarded += 1;
                link.state.open_requests += 1;
                link.state.refused_since = None;
                self.pending.insert(id, request);
            }
            Some(Err(reason)) => self.fail(link, request, reason),
        }
        true
    }

    /// Returns `None` if the request has to wait.
    fn ask(
        &mut self,
        parts: &[&[u8]],
        time: Duration,
        outbox: &mut Outbox<'_>,
    ) -> Option<Result<RequestId, &'static str>> {
        let sent = outbox.request(self.target(), parts, time);
        self.lacks_place = sent == Err(SendError::WouldBlock);
        match sent {
            Err(error) if is_temporary(error) => None,
            Err(SendError::TooLarge { .. } | SendError::TooManyParts { .. } | SendError::OutOfMemory) => {
                Some(Err("TooLarge"))
            }
            sent => Some(sent.or(Err("Unavailable"))),
        }
    }

    /// Sends the requests that wait for a place in a pool, oldest first, and fails those that have waited too long.
    pub fn send_waiting(&mut self, socket: &mut Plain<Caller>, outbox: &mut Outbox<'_>, now: Instant) {
        let Some(timeout) = self.timeout.filter(|_| !self.waiting.is_empty()) else { return };
        // A declined request is older than any that waits.
        socket.links.iter_mut().for_each(|link| self.repeat_declined(link, outbox, now));
        while let Some(request) = self.waiting.pop_front() {
            let Some(link) = socket.link(request.link) else { continue };
            let left = request.deadline.saturating_duration_since(now);
            let waited = timeout.saturating_sub(left);
            let sent = match () {
                () if self.is_draining => Some(Err("ShuttingDown")),
                () if self.lacks_place && waited >= place_wait_max(timeout) => {
                    count_unsent(outbox, self.target(), waited);
                    Some(Err("CapacityExceeded"))
                }
                () if left.is_zero() || !link.is_open() || self.is_leaving(link) => Some(Err("Unavailable")),
                () => self.ask(&parts_of(&request.bytes[request.payload_at..]), left, outbox),
            };
            match sent {
                None => return self.waiting.push_front(request),
                Some(Ok(id)) => {
                    note_wait(outbox, id, waited);
                    self.counts.forwarded += 1;
                    self.pending.insert(id, request);
                }
                Some(Err(reason)) => {
                    link.state.open_requests -= 1;
                    self.fail(link, request, reason);
                }
            }
        }
    }

    /// Fails the waiting requests whose links have ended.
    pub fn drop_orphans(&mut self, socket: &mut Plain<Caller>) {
        let before = self.waiting.len();
        self.waiting.retain(|request| socket.link(request.link).is_some());
        self.counts.failed += (before - self.waiting.len()) as u64;
    }

    fn repeat_declined(&mut self, link: &mut Link<Caller>, outbox: &mut Outbox<'_>, now: Instant) {
        while let Some(request) = link.state.declined.pop_front() {
            let is_over = request.deadline <= now || !link.is_open();
            let sent = if is_over {
                None
            } else {
                self.ask(&parts_of(&request.bytes[request.payload_at..]), request.deadline - now, outbox)
            };
            match sent {
                Some(Ok(id)) => {
                    _ = self.pending.insert(id, Request { attempts: request.attempts + 1, ..request });
                }
                None if !is_over && !self.is_leaving(link) => return link.state.declined.push_front(request),
                _ => {
                    link.state.open_requests -= 1;
                    self.fail(link, request, DeclineReason::ShuttingDown);
                }
            }
        }
    }

    pub fn drop_record(&mut self, why: &dyn Display) {
        self.counts.dropped += 1;
        if !std::mem::replace(&mut self.has_hinted, true) {
            say!("hint: a record is dropped: {why}");
        }
    }

    fn fail(&mut self, link: &mut Link<Caller>, request: Request, reason: impl Display) {
        self.counts.failed += 1;
        if let Some(text) = &self.error_reply {
            self.scratch.clear();
            for (number, piece) in text.split("{reason}").enumerate() {
                if number > 0 {
                    let _ = write!(self.scratch, "{reason}");
                }
                self.scratch.extend(piece.bytes());
            }
            link.send(&request.bytes[..request.payload_at], &[&self.scratch]);
        }
        self.recycle(request);
    }

    fn recycle(&mut self, Request { mut bytes, .. }: Request) {
        if bytes.capacity() <= SPARE_BYTES_MAX && self.spares.len() < SPARES_MAX {
            bytes.clear();
            self.spares.push(bytes);
        }
    }

    pub fn complete(&mut self, socket: &mut Plain<Caller>, id: RequestId, outcome: Completion<'_>) {
        let Some(request) = self.pending.remove(&id) else { return };
        if let Some(link) = socket.link(request.link) {
            link.state.open_requests -= 1;
        }
        // A caller that has reconnected would take an error for the answer to its next request.
        let identity = request.identity.as_deref().filter(|_| matches!(outcome, Completion::Reply(_)));
        let Some(link) = socket.way_back(request.link, identity) else {
            self.counts.failed += 1;
            return self.recycle(request);
        };
        match outcome {
            Completion::Reply(parts) => {
                self.counts.replied += 1;
                link.send(&request.bytes[..request.payload_at], &parts.slices());
                self.recycle(request);
            }
            // Only this reason says that nothing was handled.
            Completion::Declined(DeclineReason::ShuttingDown) if request.attempts < ATTEMPTS_MAX => {
                link.state.open_requests += 1;
                link.state.declined.push_back(request);
            }
            Completion::Declined(why) => self.fail(link, request, why),
            Completion::Unanswered(why) => {
                let (first, rest) = why.name().split_at(1);
                let first = char::from(first.as_bytes()[0].to_ascii_uppercase());
                self.fail(link, request, format_args!("{first}{rest}"));
            }
            _ => self.fail(link, request, "Unknown"),
        }
    }
}
