//! The calls of a host: its bursts, its cancellations, and the ends of its requests.

use std::simulated;
use std::time::Duration;

use wakeful::{Completion, ConnectionId, DeclineReason, Outbox, RequestId, SendError, Target, Unanswered};

use super::{Passed, Role, Seen};
use crate::ledger::{self, End, Source, TOPICS, Way};
use crate::names::{channel, mesh, number_of, rid, stock, work};
use crate::node::SECOND;
use crate::payload::{self, NUMBER_BYTES};
use crate::plain_server::PLAIN_SERVER;
use crate::run::draws::{below, one_in};
use crate::setup::WAIT_DIVISOR;

/// The time-out of most requests.
pub const PATIENCE: u64 = 20 * SECOND;

/// The target of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum To {
    Channel,
    Key(u8),
    Node(usize),
    Peer(ConnectionId),
}

/// A message, or a request with its time-out.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    pub to: To,
    pub bytes: usize,
    pub patience: Option<u64>,
}

/// A pending request.
#[derive(Debug)]
pub struct Asked {
    pub number: u64,
    /// The time of its time-out. It counts from the node's own clock or the time of the last turn, whichever is later.
    pub until: u64,
    pub(super) way: Way,
    is_patient: bool,
    pub(super) is_cancelled: bool,
    pub(super) passed: Option<Passed>,
}

/// An accepted call that is not in the ledger yet. A message may have a receipt, and a request its earliest time-out.
#[derive(Debug, Clone, Copy)]
pub struct Unbooked {
    number: u64,
    connection: ConnectionId,
    receipt: Option<u64>,
    until: Option<u64>,
}

/// The owner of a key, and the calls that went to it: the number of each, and its id if it is a request.
#[derive(Debug)]
pub struct Keyed {
    owner: ConnectionId,
    calls: Vec<(u64, Option<RequestId>)>,
}

impl Seen {
    /// Returns whether the host has sent its fill.
    pub fn is_calm(&self) -> bool {
        self.sent & u64::from(u32::MAX) > self.style.sent_max
    }

    /// Sends one burst of records. In a mesh, its messages by RID go to node `other`.
    pub fn say(&mut self, outbox: &mut Outbox<'_>, other: usize) {
        let style = self.style;
        let burst = if self.is_calm() { style.burst.min(style.calm_burst_max) } else { style.burst };
        let has_peer = match self.role {
            // By then, a subscriber has mostly connected.
            Role::Publisher => self.watched > 3 * SECOND,
            _ => self.ready().next().is_some(),
        };
        let surge = if has_peer { std::mem::take(&mut self.style.surge) } else { 0 };
        let (mut topic, mut last) = (0, None);
        for at in 0..burst + surge {
            let bytes = self.style.draw_size(style.bytes);
            let sent = if self.role == Role::Publisher {
                // Records in a row share a frame if they have one topic.
                if at < burst && one_in(2) {
                    topic = below(TOPICS.into()) as u8;
                }
                self.publish(outbox, topic, bytes)
            } else {
                let is_short = style.short_patience > 0 && (at >= burst || one_in(2));
                let patience =
                    (at < style.asks).then_some(if is_short { style.short_patience } else { PATIENCE });
                let to = match (self.draw_target(other, patience.is_some()), last) {
                    // Only a long series of messages to one peer has short records. The other surges go through the selector.
                    (To::Channel | To::Node(_) | To::Peer(_), Some(peer))
                        if at >= burst && patience.is_none() && surge % 2 == 0 =>
                    {
                        To::Peer(peer)
                    }
                    (drawn, _) => drawn,
                };
                self.call(outbox, Call { to, bytes, patience }).map(|(connection, _)| {
                    last = self.connections.contains_key(&connection).then_some(connection);
                })
            };
            if sent.is_err() {
                break;
            }
        }
        if style.cancels {
            self.cancel(outbox, 4);
        }
    }

    pub(super) fn draw_target(&self, other: usize, is_request: bool) -> To {
        let is_mesh = matches!(self.role, Role::Mesh { .. });
        let peers = self.ready().count() as u64;
        match self.ready().nth(below(peers) as usize) {
            _ if self.style.keys > 0 => To::Key(below(self.style.keys.into()) as u8),
            _ if is_mesh && !is_request => To::Node(other),
            Some((connection, _)) if one_in(8) => To::Peer(connection),
            _ => To::Channel,
        }
    }

    /// Returns the ready connections that calls can take, with the numbers of their nodes.
    fn ready(&self) -> impl Iterator<Item = (ConnectionId, usize)> {
        let is_called = |node: usize| match &self.role {
            Role::Mesh { .. } => node < PLAIN_SERVER,
            role => role.wanted().contains(&node),
        };
        let ready = self.connections.iter().filter(move |(_, known)| known.is_ready && is_called(known.node));
        ready.map(|(connection, known)| (*connection, known.node))
    }

    /// Returns the payload of the next record.
    fn next_payload(&mut self, bytes: usize) -> Vec<u8> {
        (self.sent, self.called_at) = (self.sent + 1, zmq::world::with(|world| world.now()));
        self.largest = self.largest.max(bytes);
        // The ledger does not know the sizes that unbooked calls have taken.
        let is_taken = bytes < NUMBER_BYTES
            && !(self.unbooked.is_empty() && ledger::with(|it| it.claim_tiny(self.number, bytes, self.sent)));
        payload::make(self.sent, if is_taken { NUMBER_BYTES } else { bytes })
    }

    fn publish(&mut self, outbox: &mut Outbox<'_>, topic: u8, bytes: usize) -> Result<(), SendError> {
        let payload = self.next_payload(bytes);
        let parts = payload::parts(self.sent, &payload);
        outbox.publish(&channel(), &[topic], &parts).inspect_err(|error| self.check_refusal(*error))?;
        self.copies += self.reach[usize::from(topic)];
        let way = Way::Topic {
            run: self.registrations,
            topic,
            is_numbered: self.is_numbered,
            is_retained: self.is_retaining,
        };
        ledger::with(|ledger| ledger.accept(self.number, self.sent, way, None));
        Ok(())
    }

    /// Makes a call, and enters it in the ledger. Returns its connection, and its id if it is a request.
    pub fn call(
        &mut self,
        outbox: &mut Outbox<'_>,
        call: Call,
    ) -> Result<(ConnectionId, Option<RequestId>), SendError> {
        let payload = self.next_payload(call.bytes);
        let parts = payload::parts(self.sent, &payload);
        let (is_mesh, mesh) = (matches!(self.role, Role::Mesh { .. }), mesh());
        let channel = match self.role {
            Role::Mesh { .. } => work(),
            Role::Gateway { .. } => stock(),
            _ => channel(),
        };
        let (key, node);
        let target = match call.to {
            To::Channel if is_mesh => Target::MeshChannel(&mesh, &channel),
            To::Channel => Target::Channel(&channel),
            To::Key(number) => {
                key = [number];
                if is_mesh { Target::MeshKeyed(&mesh, &channel, &key) } else { Target::Keyed(&channel, &key) }
            }
            To::Node(number) => {
                node = rid(number);
                Target::Node(&mesh, &node)
            }
            To::Peer(connection) => Target::Peer(connection),
        };
        let sent = match call.patience {
            Some(patience) => outbox.request(target, &parts, Duration::from_nanos(patience)).map(|request| {
                let peer = outbox.peer_of_request(request).expect("a pending request has its peer");
                self.unreported.insert(peer.connection(), number_of(peer.rid()));
                (peer.connection(), Some(request), None)
            }),
            // A receipt ends a series of short records.
            None if let To::Peer(peer) = call.to
                && !self.sent.is_multiple_of(32) =>
            {
                outbox.send(target, &parts).map(|()| (peer, None, None))
            }
            None => outbox.send_with_receipt(target, &parts).map(|it| (it.connection, None, Some(it.number))),
        };
        if sent == Err(SendError::WouldBlock) {
            self.refused.entry(call.to).or_insert((simulated::now(), call));
        }
        let (connection, request, receipt) = sent.inspect_err(|error| self.check_refusal(*error))?;
        if self.node_behind(connection).is_none() && is_mesh {
            // A host gets no event for the connection of its node to itself.
            self.unreported.insert(connection, if let To::Node(node) = call.to { node } else { self.number });
        }
        let until = call.patience.map(|patience| self.last_turn.unwrap_or_default() + patience);
        self.unbooked.push(Unbooked { number: self.sent, connection, receipt, until });
        self.book_calls();
        if let (To::Key(key), true) = (call.to, self.style.keeps_key_order) {
            self.check_key_order(key, connection, request, outbox);
        }
        if let Some((request, patience)) = request.zip(call.patience) {
            let until = simulated::now().max(self.last_turn.unwrap_or_default()) + patience;
            self.expected.request(request, until);
            let way = Way::Call { to: self.unreported[&connection], connection };
            let is_patient = patience == PATIENCE;
            self.requests.insert(
                request,
                Asked { number: self.sent, until, way, is_patient, is_cancelled: false, passed: None },
            );
        }
        Ok((connection, request))
    }

    fn node_behind(&self, connection: ConnectionId) -> Option<usize> {
        let known = self.connections.get(&connection).map(|known| known.node);
        known.or_else(|| self.unreported.get(&connection).copied())
    }

    /// Enters the accepted calls in the ledger, as far as their receivers are known.
    pub fn book_calls(&mut self) {
        for call @ Unbooked { number, connection, receipt, until } in std::mem::take(&mut self.unbooked) {
            let Some(to) = self.node_behind(connection) else {
                self.unbooked.push(call);
                continue;
            };
            self.calls_to_itself += u64::from(to == self.number);
            let way = Way::Call { to, connection };
            let messages = ledger::with(|ledger| ledger.accept(self.number, number, way, until));
            if receipt.is_some_and(|number| number != messages) {
                self.fail(format!("message {messages} to node {to} has the receipt {receipt:?}"));
            }
        }
    }

    /// Checks that a key moves only when its old owner has finished its calls, or is lost.
    fn check_key_order(
        &mut self,
        key: u8,
        owner: ConnectionId,
        request: Option<RequestId>,
        outbox: &Outbox<'_>,
    ) {
        let keyed = self.keyed.entry(key).or_insert(Keyed { owner, calls: Vec::new() });
        let is_open = |(number, request): &(u64, Option<RequestId>)| match request {
            Some(request) => outbox.peer_of_request(*request).is_some(),
            None => !ledger::with(|ledger| ledger.is_settled(self.number, *number)),
        };
        let mut open = None;
        if keyed.owner != owner {
            let old = std::mem::replace(keyed, Keyed { owner, calls: Vec::new() });
            open = old.calls.into_iter().find(is_open).filter(|_| outbox.is_ready(old.owner));
        }
        keyed.calls.push((self.sent, request));
        if let Some((number, _)) = open {
            self.fail(format!("key {key} has moved before its old owner finished record {number}"));
        }
    }

    fn check_refusal(&mut self, error: SendError) {
        match error {
            SendError::WouldBlock
            | SendError::RouteNotConnected(_)
            | SendError::ShuttingDown
            | SendError::UnknownChannel
            | SendError::UnknownMesh => {}
            _ => self.fail(format!("a call failed: {error}")),
        }
    }

    /// Cancels one in `many` of the pending requests: some that have just been accepted, and older ones.
    pub(super) fn cancel(&mut self, outbox: &mut Outbox<'_>, many: u64) {
        for (request, asked) in &mut self.requests {
            if one_in(many) && self.expected.cancel(outbox, *request) {
                asked.is_cancelled = true;
                let _ = ledger::with(|ledger| ledger.end(self.number, asked.number, End::Cancelled));
            }
        }
    }

    /// Checks the end of a request.
    pub(super) fn completed(&mut self, request: RequestId, outcome: Completion<'_>, outbox: &Outbox<'_>) {
        let Some(Asked { number, until, way, is_patient, is_cancelled, passed }) =
            self.requests.remove(&request)
        else {
            return self.fail("a request ended twice, or was never sent".into());
        };
        let end = match outcome {
            Completion::Reply(parts) if payload::check(self.number, parts.iter()) != Ok(number) => {
                return self
                    .fail(format!("request {number} got a damaged reply, or that to another request"));
            }
            // A gateway rejects what its back has not answered.
            Completion::Reply(_) | Completion::Declined(DeclineReason::Rejected) => End::Answered,
            Completion::Declined(DeclineReason::ShuttingDown | DeclineReason::Unavailable) => End::Refused,
            Completion::Declined(DeclineReason::CapacityExceeded | DeclineReason::DeadlineExceeded) => {
                End::Shed
            }
            Completion::Unanswered(Unanswered::Cancelled) => End::Cancelled,
            Completion::Unanswered(Unanswered::TimedOut) => End::TimedOut,
            Completion::Unanswered(_) => End::Lost,
            _ => return self.fail(format!("request {number} ended as {outcome:?}")),
        };
        if is_cancelled != (end == End::Cancelled) {
            self.fail(format!("request {number} ended as {end:?}; it was cancelled: {is_cancelled}"));
        }
        if let (End::Answered, Way::Call { to, connection }) = (end, way)
            && to != self.number
            && !self.connections.contains_key(&connection)
        {
            self.fail(format!("request {number} got a reply after its connection had ended"));
        }
        if let (End::TimedOut, Way::Call { connection, .. }) = (end, way) {
            // The end of a connection drops the replies that are not read.
            self.timed_out(number, passed.as_ref().filter(|_| outbox.is_ready(connection)));
        }
        if end == End::TimedOut && self.last_turn.unwrap_or_default() < until {
            self.fail(format!("request {number} timed out too early"));
        }
        if end == End::TimedOut && is_patient && simulated::now() >= until {
            self.unanswered.push((number, Source::of(self.number, number, way)));
        }
        // The receiver's turn can run ahead of this host's, by less than a second.
        let is_early = || ledger::with(|it| it.age(self.number, number)) + SECOND < PATIENCE / WAIT_DIVISOR;
        if let (End::Shed, Way::Call { to, .. }) = (end, way)
            && is_patient
            && is_early()
        {
            self.shed_early.push((number, to));
        }
        self.book(|ledger, own| ledger.end(own, number, end));
    }
}
