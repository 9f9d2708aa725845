//! The host of a listener or a dialler. It checks every event against the ledger.

use std::collections::BTreeMap;
use std::simulated;
use std::time::Duration;

use mio::tcp;
use wakeful::{
    CloseReason, Engine, Event, Outbox, Packet, ReplyToken, RequestId, SendError, Session, SessionEnd,
    SessionEvent, SessionId, SessionOutcome, Unanswered,
};

use super::QUIET_AT;
use super::drain::Drain;
use super::ledger::{Ledger, now};
use crate::names::number_in;
use crate::node::{MILLI, SECOND};
use crate::promises::Expected;
use crate::run::draws::{MICRO, below, between, one_in};

/// The default of the heartbeat.
const SILENCE: u64 = 5 * SECOND;
/// Limits are checked when a ping is due. A stall can add another second of watched time.
const SLACK: u64 = 2_500 * MILLI;
/// The default of `bytes_per_second_min`.
const SLOWEST_RATE: u64 = 32 << 10;
/// A frame has at most so many bytes besides its payload.
const HEADER_BYTES: u64 = 23;
/// The longest wait for the close of a client that has its notice: the default of `write_time_max`.
const CLOSE_WAIT: u64 = 10 * SECOND;
/// How long a listener holds a connection that it would refuse.
const REFUSAL_WAIT: u64 = SECOND;
/// A look before a time-out reads so many records besides the replies.
const LOOK_RECORDS: u64 = 1_024;
/// The time-out of a request that must get its reply.
const PATIENCE: u64 = 20 * SECOND;

/// An open session.
#[derive(Default)]
struct Open {
    socket: usize,
    opened_at: u64,
    /// The bytes that had arrived before the last turn.
    arrived: usize,
    /// The time and the watched time of the last turn before which bytes arrived.
    heard: (u64, u64),
    /// The last watched time at which the socket had input, or the host got a packet.
    read_at: u64,
    /// The last time and watched time at which no drain could send its notice.
    needed: (u64, u64),
    /// The first time from which a drain could.
    spare_since: Option<u64>,
    /// Whether the last turn has left its output ended, or waiting. The notice of a drain does one of the two.
    may_have_notice: bool,
    /// The watched time and the size of each frame that the host has sent.
    sent: Vec<(u64, u64)>,
    sent_bytes: u64,
    /// The watched time at which the slowest link would have carried them all.
    carried_at: u64,
    /// How many of their bytes had not reached the other end at `read_at`.
    undelivered: u64,
    /// Whether the engine has ended it while it was silent. Input may come before the event of that end.
    was_silent: bool,
    /// The host sends nothing until `Writable`.
    is_blocked: bool,
}

impl Open {
    fn note_sent(&mut self, watched: u64, payload: &[u8]) {
        let bytes = HEADER_BYTES + payload.len() as u64;
        self.sent.push((watched, bytes));
        self.sent_bytes += bytes;
        self.carried_at = self.carried_at.max(watched) + bytes * SECOND / SLOWEST_RATE;
    }

    /// Returns how long the slowest link needs for the frames that may be ahead of the first unanswered ping.
    fn transit(&self) -> u64 {
        let recent = self.sent.iter().rev().take_while(|(at, _)| at + SILENCE >= self.read_at);
        let recent =
            recent.map(|(_, bytes)| bytes).sum::<u64>().max(self.undelivered) * SECOND / SLOWEST_RATE;
        recent.max(self.carried_at.saturating_sub(self.read_at))
    }

    /// Returns whether the engine may end the session as silent now.
    fn is_silent(&self, watched: u64, ledger: &Ledger) -> bool {
        watched >= self.heard.1 + SILENCE - 100 * MILLI
            && tcp::with(|network| network.ends[self.socket].input.is_empty())
            && ledger.muted(self.socket, self.heard.0) > SILENCE - SLACK
    }

    fn check_overdue(&self, watched: u64, ledger: &Ledger) {
        let (socket, silent_at) = (self.socket, self.read_at + SILENCE);
        // A slow host can need long for the messages that have crossed the notice.
        let is_still_read = self.may_have_notice && watched < self.read_at + SECOND;
        let awaits_close = |since: u64| {
            self.may_have_notice
                && watched < since + SLACK + CLOSE_WAIT + self.transit()
                && self.spare_since.is_some_and(|at| ledger.was_disturbed(socket, at))
        };
        assert!(
            watched < silent_at + SLACK
                || watched < silent_at + SLACK + self.transit()
                || awaits_close(silent_at),
            "the silent session of socket {socket} stays open"
        );
        assert!(
            watched < self.needed.1 + SLACK || is_still_read || awaits_close(self.needed.1),
            "a drain leaves socket {socket} open"
        );
    }
}

struct Asked {
    session: SessionId,
    socket: usize,
    payload: Vec<u8>,
    at: u64,
    patience: u64,
    /// How many packets the host had got before the time-out.
    handled_before: u64,
    /// How many bytes had arrived before the first turn after its time-out.
    arrived: Option<usize>,
    is_cancelled: bool,
}

#[derive(Default)]
pub(super) struct Player {
    pub(super) number: usize,
    pub(super) wants_close: bool,
    pub(super) drain: Drain,
    pub(super) is_stopping: bool,
    open: BTreeMap<SessionId, Open>,
    closed: Vec<SessionId>,
    asked: BTreeMap<RequestId, Asked>,
    /// The replies to send, and when.
    owed: Vec<(u64, SessionId, ReplyToken, Vec<u8>)>,
    /// The sessions whose requests have ended as lost. Their own end must follow.
    doomed: Vec<SessionId>,
    handled: u64,
    turned_at: u64,
    watched: u64,
    says_at: u64,
    /// Until this time, the host sends as often as a game does.
    hurries_until: u64,
    large_bytes: u64,
    cost: u64,
    expected: Expected,
    /// How many more events the host answers with calls.
    echoes: u64,
    has_work_left: bool,
    /// The time and the watched time since which each turn has left work. No event has waited longer.
    behind_since: Option<(u64, u64)>,
    answers_after: u64,
}

impl Player {
    pub(super) fn draw(number: usize, buffer_bytes: u64, expected: Expected) -> Self {
        Self {
            number,
            expected,
            echoes: if one_in(2) { below(100) } else { 0 },
            says_at: if one_in(4) { u64::MAX } else { 0 },
            large_bytes: if one_in(2) { buffer_bytes * 5 / 2 } else { 8 },
            cost: if one_in(3) { below(500 * MICRO) } else { 0 },
            answers_after: if one_in(2) { below(3 * SECOND) } else { 0 },
            ..Self::default()
        }
    }

    /// Checks that the last turn has left nothing overdue, and notes what has arrived for the next.
    pub(super) fn watch(&mut self, now: u64, ledger: &Ledger) {
        let watched = self.watched + (now - self.turned_at).min(SECOND);
        for (id, open) in &mut self.open {
            let socket = open.socket;
            open.check_overdue(self.watched, ledger);
            assert!(
                self.has_work_left || !self.doomed.contains(id),
                "a request of socket {socket} was lost, but its session stays"
            );
            let (arrived, has_input) =
                tcp::with(|network| (network.ends[socket].arrived, !network.ends[socket].input.is_empty()));
            if std::mem::replace(&mut open.arrived, arrived) != arrived {
                open.heard = (now, watched);
            }
            if has_input {
                open.read_at = watched;
                let delivered = tcp::with(|network| network.ends[socket ^ 1].arrived);
                open.undelivered = open.sent_bytes.saturating_sub(delivered as u64);
            }
            if !self.drain.is_on() || self.owed.iter().any(|owed| owed.1 == *id) {
                open.needed = (now, watched);
            } else {
                open.spare_since.get_or_insert(open.needed.0);
            }
        }
        let pending = self.asked.len() as u64;
        for asked in self.asked.values_mut() {
            let due = asked.at + asked.patience;
            if now <= due {
                asked.handled_before = self.handled;
            }
            if now >= due {
                // A turn that has left work may have ended the request already.
                let arrived = || tcp::with(|network| network.ends[asked.socket].arrived);
                asked.arrived.get_or_insert_with(|| if self.has_work_left { 0 } else { arrived() });
            }
            // The engine first handles the responses before its mark.
            let is_looking =
                self.has_work_left && self.handled - asked.handled_before <= 2 * (LOOK_RECORDS + pending);
            assert!(
                now < due + 100 * MILLI || is_looking || ledger.was_disturbed(asked.socket, due),
                "a request outlives its time-out"
            );
        }
        self.doomed.retain(|_| self.has_work_left);
        (self.turned_at, self.watched) = (now, watched);
    }

    pub(super) fn take(&mut self, event: Event<'_>, outbox: &mut Outbox<'_>, ledger: &mut Ledger) {
        let Event::Session(event) = event else { return };
        match event {
            SessionEvent::Opened { session, .. } => self.opened(session, ledger),
            SessionEvent::Message { session, packet, .. } => {
                ledger.arrived(self.handle(session), packet.payload(), false)
            }
            SessionEvent::Request { session, packet, token, .. } => {
                assert!(!self.drain.is_on(), "a host that drains got a request");
                ledger.arrived(self.handle(session), packet.payload(), true);
                ledger.handled.extend(number_in(packet.payload()));
                self.owed.push((
                    now() + below(self.answers_after),
                    session.id(),
                    token.claim(),
                    packet.payload().to_vec(),
                ));
                self.reply(outbox);
            }
            SessionEvent::Completed { request, outcome, .. } => {
                let session = self.completed(request, outcome, ledger);
                self.echo(session, outbox, ledger);
            }
            SessionEvent::Writable { session, .. } => {
                self.known(session).is_blocked = false;
                self.echo(session.id(), outbox, ledger);
            }
            SessionEvent::Closed { session, end, .. } => self.closed(session, end, ledger),
            SessionEvent::Failed { failure, .. } => {
                ledger.note(format_args!("node {}: {failure}", self.number))
            }
            SessionEvent::Drained { is_complete, .. } => self.drain.reported(is_complete, self.open.len()),
            other => panic!("nothing explains {other:?}"),
        }
    }

    /// Answers an event with calls that cause more events: a burst, or the cancellation of all requests.
    fn echo(&mut self, session: SessionId, outbox: &mut Outbox<'_>, ledger: &mut Ledger) {
        if self.echoes == 0 || self.is_stopping || now() >= QUIET_AT {
            return;
        }
        self.echoes -= 1;
        if one_in(8) {
            for (request, asked) in &mut self.asked {
                asked.is_cancelled |= self.expected.cancel(outbox, *request);
            }
        } else if self.open.get(&session).is_some_and(|open| !open.is_blocked) {
            self.burst(session, outbox, ledger);
        }
    }

    fn known(&mut self, session: &Session) -> &mut Open {
        self.open.get_mut(&session.id()).expect("only an open session has events")
    }

    /// Spends the time for one packet. Returns the socket of its session.
    fn handle(&mut self, session: &Session) -> usize {
        simulated::set_now(simulated::now() + self.cost);
        self.handled += 1;
        self.known(session).read_at = self.watched;
        self.known(session).socket
    }

    fn opened(&mut self, session: &Session, ledger: &mut Ledger) {
        let socket = if session.is_dialled() {
            tcp::with(|network| network.ends.iter().rposition(|end| end.process == self.number)).unwrap()
        } else {
            usize::from(session.remote_address().port()) ^ 1
        };
        ledger.note(format_args!("node {}: socket {socket} opened", self.number));
        let watched = self.watched;
        let arrived = tcp::with(|network| network.ends[socket].arrived);
        let open = Open {
            socket,
            arrived,
            opened_at: now(),
            heard: self.behind_since.unwrap_or((now(), watched)),
            read_at: watched,
            needed: (now(), watched),
            ..Open::default()
        };
        let is_new = self.open.insert(session.id(), open).is_none() && !self.closed.contains(&session.id());
        assert!(is_new, "a session opened twice");
    }

    /// Returns the session of the request.
    fn completed(
        &mut self,
        request: RequestId,
        outcome: SessionOutcome<Packet<'_>>,
        ledger: &Ledger,
    ) -> SessionId {
        let asked = self.asked.remove(&request).expect("a request ends once");
        let was_handled = ledger.handled.contains(&number_in(&asked.payload).unwrap());
        let is_right = match outcome {
            _ if asked.is_cancelled => matches!(outcome, SessionOutcome::Unanswered(Unanswered::Cancelled)),
            SessionOutcome::Response(packet) => was_handled && packet.payload() == asked.payload,
            SessionOutcome::Error(_) => !was_handled && ledger.has_drained,

            SessionOutcome::Unanswered(Unanswered::TimedOut) => {
                let read = tcp::with(|it| it.ends[asked.socket].arrived - it.ends[asked.socket].input.len());
                now() >= asked.at + asked.patience
                    && asked.arrived.is_none_or(|arrived| read >= arrived)
                    && (asked.patience < PATIENCE || ledger.was_disturbed(asked.socket, asked.at))
            }
            SessionOutcome::Unanswered(Unanswered::RouteLost) => {
                self.doomed.push(asked.session);
                true
            }
            SessionOutcome::Unanswered(Unanswered::Shutdown) => self.is_stopping,
            _ => false,
        };
        assert!(is_right, "a request of socket {} has ended wrongly: {outcome:?}", asked.socket);
        asked.session
    }

    fn closed(&mut self, session: &Session, end: SessionEnd, ledger: &mut Ledger) {
        let id = session.id();
        let open = self.open.remove(&id).expect("a session closes once");
        let is_silent = open.was_silent || open.is_silent(self.watched, ledger);
        let Open { socket, opened_at, needed, spare_since, .. } = open;
        ledger.note(format_args!("node {}: socket {socket} closed: {end}", self.number));
        assert!(self.asked.values().all(|asked| asked.session != id), "a request outlives its session");
        let owed = self.owed.extract_if(.., |owed| owed.1 == id).count();
        let was_reset = tcp::with(|network| network.ends[socket].was_reset);
        let theirs = ledger.of(socket ^ 1).end;
        // A listener that drains holds a connection before it refuses it, and opens it if the drain has ended by then.
        let may_be_held = !session.is_dialled() && ledger.has_drained;
        let accepted_at = opened_at.saturating_sub(if may_be_held { REFUSAL_WAIT } else { 0 });
        let is_refused = theirs.is_none() && session.is_dialled() && ledger.has_drained;
        let is_right = match end {
            SessionEnd::Closed(_) => ledger.of(socket).end == Some(end),
            SessionEnd::PeerClosed(reason) => {
                ledger.check_complete(socket);
                match reason {
                    CloseReason::Heartbeat | CloseReason::ProtocolError => {
                        let named = if reason == CloseReason::Heartbeat {
                            SessionEnd::Silent
                        } else {
                            SessionEnd::UnfinishedFrame
                        };
                        ledger.of(socket ^ 1).announced = Some(named);
                        theirs.is_none_or(|theirs| theirs == named)
                    }
                    // The listener's session stays open behind its notice.
                    CloseReason::Drain => {
                        use SessionEnd::{Closed, Drained, Stopped};
                        ledger.has_drained && matches!(theirs, None | Some(Drained | Stopped | Closed(_)))
                    }
                    _ => theirs == Some(SessionEnd::Closed(reason)),
                }
            }
            // Only a fault can cost the closing notice. It may lie before the accept.
            SessionEnd::Disconnected => {
                was_reset
                    || is_refused && ledger.was_removed(opened_at.saturating_sub(SECOND))
                    || (theirs.is_some() || is_refused)
                        && ledger.was_disturbed(socket, accepted_at.saturating_sub(SECOND))
            }
            SessionEnd::Silent => is_silent,
            SessionEnd::NotReading | SessionEnd::UnfinishedFrame => ledger.muted(socket, opened_at) > SILENCE,
            SessionEnd::Drained => {
                ledger.check_drained(socket, spare_since.unwrap_or(needed.0));
                ledger.has_drained && owed == 0
            }
            SessionEnd::Stopped => self.is_stopping || !session.is_dialled() && ledger.was_removed(opened_at),
            _ => false,
        };
        assert!(is_right, "socket {socket} closed without a cause: {end:?}; the other end: {theirs:?}");
        assert!(
            ledger.of(socket).announced.is_none_or(|named| named == end),
            "socket {socket} has announced another end"
        );
        // A client that has given up before the accept answers the first output with a reset.
        let has_given_up = theirs == Some(SessionEnd::Silent);
        self.drain.may_be_cut |= was_reset || has_given_up || ledger.was_disturbed(socket, opened_at);
        ledger.verdicts += u64::from(end == SessionEnd::Silent);
        ledger.of(socket).end = Some(end);
        self.closed.push(id);
    }

    /// Notes whether a turn has left work, and with it perhaps the event that ends a silent session.
    pub(super) fn turned(&mut self, has_work_left: bool, engine: &Engine, ledger: &Ledger) {
        self.has_work_left = has_work_left;
        self.behind_since = has_work_left.then(|| self.behind_since.unwrap_or((now(), self.watched)));
        for (id, open) in self.open.iter_mut().filter(|(_, open)| has_work_left && !open.was_silent) {
            let has_ended = || engine.snapshot().sessions.iter().all(|it| it.session.id() != *id);
            open.was_silent = open.is_silent(self.watched, ledger) && has_ended();
        }
    }

    /// Lets a client send often, so that its messages cross the notice of a drain.
    pub(super) fn hurry(&mut self, now: u64) {
        if self.number != 0 && self.says_at != u64::MAX {
            (self.says_at, self.hurries_until) = (now, now + 300 * MILLI);
        }
    }

    /// Makes the calls that are due. Returns when the next one is.
    pub(super) fn act(&mut self, engine: &mut Engine, ledger: &mut Ledger) -> u64 {
        let drain_at = self.drain.act(engine, (self.turned_at, self.has_work_left), self.open.len(), ledger);
        for open in self.open.values_mut() {
            // A turn that has left work may have had no time to refill the socket.
            open.may_have_notice &= self.has_work_left;
            open.may_have_notice |= tcp::with(|network| {
                network.ends[open.socket].is_shut || !network.ends[open.socket].output.is_empty()
            });
        }
        let outbox = &mut engine.outbox();
        self.reply(outbox);
        if self.says_at <= now() || self.wants_close {
            let pause_max = if now() < self.hurries_until { 30 * MILLI } else { 2 * SECOND };
            self.says_at = if now() < QUIET_AT { now() + between(MILLI, pause_max) } else { u64::MAX };
            self.say(outbox, ledger);
        }
        if let (true, Some((id, open))) = (std::mem::take(&mut self.wants_close), self.open.first_key_value())
            && outbox.close_session(*id, CloseReason::Idle, "")
        {
            ledger.of(open.socket).end = Some(SessionEnd::Closed(CloseReason::Idle));
        }
        self.owed
            .iter()
            .filter(|owed| !self.open[&owed.1].is_blocked)
            .map(|owed| owed.0)
            .fold(self.says_at.min(drain_at), u64::min)
    }

    fn reply(&mut self, outbox: &mut Outbox<'_>) {
        let now = now();
        let due: Vec<_> =
            self.owed.extract_if(.., |owed| owed.0 <= now && !self.open[&owed.1].is_blocked).collect();
        for (at, id, token, payload) in due {
            if let Err(refused) = outbox.session_reply(token, Packet::new("reply", &payload)) {
                self.refused(id, refused.error);
                self.owed.push((at, id, refused.token, payload));
            } else {
                self.open.get_mut(&id).unwrap().note_sent(self.watched, &payload);
            }
        }
    }

    /// Waits for `Writable` or `Closed`.
    fn refused(&mut self, id: SessionId, error: SendError) {
        assert!(
            matches!(error, SendError::WouldBlock | SendError::RouteNotConnected(_) | SendError::RequestGone),
            "a call failed: {error}"
        );
        self.open.get_mut(&id).unwrap().is_blocked = true;
    }

    /// Sends a burst on each session.
    pub(super) fn say(&mut self, outbox: &mut Outbox<'_>, ledger: &mut Ledger) {
        for id in &self.closed {
            assert!(outbox.push(*id, Packet::new("late", b"")).is_err(), "a closed session took a packet");
        }
        let free: Vec<_> = self.open.iter().filter(|(_, open)| !open.is_blocked).map(|(id, _)| *id).collect();
        free.into_iter().for_each(|session| self.burst(session, outbox, ledger));
    }

    fn burst(&mut self, session: SessionId, outbox: &mut Outbox<'_>, ledger: &mut Ledger) {
        let socket = self.open[&session].socket;
        for _ in 0..between(1, if one_in(16) { 150 } else { 4 }) {
            ledger.packets += 1;
            let bytes = between(8, if one_in(8) { self.large_bytes } else { 40 }) as usize;
            let mut payload = ledger.packets.to_be_bytes().repeat(bytes.div_ceil(8));
            payload.truncate(bytes);
            let (packet, is_request) = (Packet::new("move", &payload), self.number != 0 && one_in(4));
            let sent = if is_request {
                let patience = if one_in(4) { between(MILLI, SECOND) } else { PATIENCE };
                outbox.session_request(session, packet, Duration::from_nanos(patience)).map(|request| {
                    self.expected.request(request, simulated::now() + patience);
                    let (payload, at, handled_before) = (payload.clone(), now(), self.handled);
                    let asked = Asked {
                        session,
                        socket,
                        payload,
                        at,
                        patience,
                        handled_before,
                        arrived: None,
                        is_cancelled: false,
                    };
                    self.asked.insert(request, asked);
                })
            } else if one_in(3) {
                outbox
                    .push_many([session], packet)
                    .and_then(|taken| (taken == 1).then_some(()).ok_or(SendError::WouldBlock))
            } else {
                outbox.push(session, packet)
            };
            if let Err(error) = sent {
                return self.refused(session, error);
            }
            self.open.get_mut(&session).unwrap().note_sent(self.watched, &payload);
            ledger.of(socket).sent.push_back((payload, is_request));
        }
    }

    pub(super) fn check_healed(&self, sessions: usize, ledger: &mut Ledger) {
        assert_eq!(self.open.len(), sessions, "the sessions of node {} at the end", self.number);
        assert!(self.asked.is_empty(), "a request has not ended");
        for open in self.open.values() {
            assert!(!open.is_blocked, "socket {} never became writable", open.socket);
            ledger.check_complete(open.socket);
        }
    }

    pub(super) fn check_stopped(&self) {
        assert!(self.open.is_empty() && self.asked.is_empty(), "a session or a request outlives the stop");
    }
}
