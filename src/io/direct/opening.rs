//! How links begin: dialling, listening, accepting, ZeroMQ's handshake, and the wait for the first record.

use std::collections::VecDeque;
use std::mem;

use mio::{Registry, Token};

use super::handshake::{Awaited, Handshake, Met, Own};
use super::input::Filled;
use super::link::{Link, Stage};
use super::listener::{Backlog, Listener, OPENINGS_MAX, REST};
use super::publisher::Publisher;
use super::securing::BATCH_BYTES;
use super::{ACCEPT_WORK, Direct, FILTER_WORK, SMALL_READ_BYTES, id_of_listener};
use crate::clock::WatchTime;
use crate::collections::slots::Key;
use crate::endpoint::{BindEndpoint, Endpoint};
use crate::io::error::IoError;
use crate::io::ipc;
use crate::io::lane::{
    Answered, Arrival, Credential, Dial, Handshake as Failure, LaneEvent, LaneId, Listen, Mechanism,
};
use crate::io::poller::{DESCRIPTORS_SPARED, has_descriptors};
use crate::io::stream::{self, Accept, Stream};
use crate::tls::Side;
use crate::wire::HEAD_BYTES_MAX;
use crate::wire::zmtp::{self, Command, Decoded, GREETING_BYTES, SocketType};

/// The most commands that one step takes from a link that has brought no record yet.
const COMMANDS_PER_STEP_MAX: usize = 4;

fn mechanism_of(mechanism: Mechanism<'_>) -> Result<zmtp::Mechanism, IoError> {
    match mechanism {
        Mechanism::Null => Ok(zmtp::Mechanism::Null),
        Mechanism::PlainListener | Mechanism::PlainDialler(_) => Ok(zmtp::Mechanism::Plain),
        Mechanism::CurveListener(_) | Mechanism::CurveDialler(..) => Err(IoError::Unsupported),
    }
}

fn check_descriptors(registry: &Registry) -> Result<(), IoError> {
    if has_descriptors(registry, 1 + DESCRIPTORS_SPARED) { Ok(()) } else { Err(IoError::TooManySockets) }
}

fn limit_of(frame_bytes_max: u32) -> u32 {
    if frame_bytes_max == 0 { u32::MAX } else { frame_bytes_max }
}

fn path_of(endpoint: &str) -> &str {
    endpoint.strip_prefix("ipc://").unwrap_or(endpoint)
}

impl Direct {
    pub(in crate::io) fn dial(
        &mut self,
        registry: &Registry,
        kind: Dial,
        endpoint: &Endpoint,
        owner: u32,
        frame_bytes_max: u32,
        mechanism: Mechanism<'_>,
    ) -> Result<LaneId, IoError> {
        let socket_type = match kind {
            Dial::Dealer => SocketType::Dealer,
            Dial::Router => SocketType::Router,
            Dial::Sub(_) => SocketType::Sub,
        };
        let own = Own {
            socket_type,
            mechanism: mechanism_of(mechanism)?,
            identity: None,
            listens: false,
            may_be_full: false,
        };
        let secret =
            if let Mechanism::PlainDialler(secret) = mechanism { Some(secret.clone()) } else { None };
        check_descriptors(registry)?;
        let mut link = Link::new(Stage::Shaking(Handshake::new(own, secret)), limit_of(frame_bytes_max));
        link.owner = Some(owner);
        let stream = match endpoint.socket_addr() {
            Some(address) => Stream::to_port(address),
            None => Stream::to_path(path_of(endpoint.as_str())),
        };
        if let Ok(stream) = stream {
            return Ok(LaneId(self.links.insert(registry, link, stream)?));
        }
        // Whether the system refuses at once or later makes no difference to the caller.
        link.stage = Stage::Ended;
        let lane = LaneId(self.links.all.insert(link));
        self.heard.push_back((lane, LaneEvent::Unreachable));
        Ok(lane)
    }

    pub(in crate::io) fn listen(
        &mut self,
        registry: &Registry,
        kind: Listen,
        endpoint: &BindEndpoint,
        owner: u32,
        frame_bytes_max: u32,
        mechanism: Mechanism<'_>,
    ) -> Result<(LaneId, BindEndpoint), IoError> {
        let (socket_type, identity, publisher) = match kind {
            Listen::Router { identity } => (SocketType::Router, Some(identity), None),
            Listen::Pub { frames, filters_max, subscribers_max, .. } => {
                (SocketType::Pub, None, Some(Publisher::new(frames, filters_max, subscribers_max)))
            }
        };
        let may_be_full = matches!(kind, Listen::Pub { subscribers_max: Some(_), .. });
        let own =
            Own { socket_type, mechanism: mechanism_of(mechanism)?, identity, listens: true, may_be_full };
        check_descriptors(registry)?;
        let path = ipc::prepare(endpoint)?;
        let endpoint = path.as_ref().map_or(endpoint, |path| &path.endpoint);
        let (mut socket, bound) = if let Some(mut address) = endpoint.socket_addr() {
            let (socket, bound) = stream::Listener::at_port(address)?;
            address.set_port(bound.port());
            (socket, address.into())
        } else {
            let path = path_of(endpoint.as_str());
            ipc::remove_dead(path);
            (stream::Listener::at_path(path)?, endpoint.clone())
        };
        socket.watch(registry, Token((self.listeners.next_key().index() as usize) << 1 | 1))?;
        let key = self.listeners.insert(Listener {
            socket: Some(socket),
            path,
            owner,
            own,
            frame_bytes_max: limit_of(frame_bytes_max),
            backlog: Backlog::Empty,
            openings: VecDeque::new(),
            awaited: VecDeque::new(),
            opening: 0,
            publisher,
            is_attended: false,
            tls: None,
            is_queued: false,
        });
        Ok((id_of_listener(key), bound))
    }

    /// Does the work of one listener, as far as the turn has work `left`.
    pub(super) fn tend(&mut self, registry: &Registry, key: Key, left: &mut usize) {
        let now = self.moment.watched;
        while let Some(link) = self.listeners.get_mut(key).and_then(|it| it.overdue(&self.links, now)) {
            if *left == 0 {
                break;
            }
            // What has arrived may complete the handshake.
            self.step(registry, link.index(), left);
            // The rest of a large first record is the caller's to read, and it has had its time, too.
            if self.links.all.get(link).is_some_and(|link| link.is_opening) && !self.has_arrived(link) {
                self.end(registry, link.index(), Failure::CutOff);
            } else if self.links.all.get(link).is_some_and(|link| link.is_opening) {
                break;
            }
        }
        if !self.queue_accept(key) {
            self.accept(registry, key, left);
        }
        let Some(Listener { publisher: Some(publisher), socket: Some(_), .. }) = self.listeners.get_mut(key)
        else {
            return;
        };
        *left -= FILTER_WORK * publisher.tidy(&self.links, now, *left / FILTER_WORK);
        for count in publisher.changes.drain(..) {
            self.heard.push_back((id_of_listener(key), LaneEvent::Subscribers(count)));
        }
    }

    /// Returns whether a link waits for the caller to adopt it, which it does in this turn.
    fn has_arrived(&self, link: Key) -> bool {
        self.links
            .all
            .get(link)
            .is_some_and(|link| matches!(link.stage, Stage::Open(_)) && link.owner.is_none())
    }

    pub(super) fn accept(&mut self, registry: &Registry, key: Key, left: &mut usize) {
        let (now, mut has_tried) = (self.moment.watched, false);
        while let Some(listener) = self.listeners.get_mut(key).filter(|_| *left > 0) {
            let is_due = listener.accepts_at(&self.links, now).is_some_and(|at| at <= now);
            if !is_due {
                break;
            }
            let idlest = listener.idlest(&self.links).filter(|_| listener.opening >= OPENINGS_MAX);
            if idlest.is_some_and(|idlest| self.goes_on(registry, idlest, left)) {
                continue;
            }
            let listener = &mut self.listeners[key.index()];
            let Some(socket) = &listener.socket else { break };
            *left = left.saturating_sub(ACCEPT_WORK);
            let (mut stream, remote) = match socket.accept() {
                Accept::Stream(stream, remote) => (stream, remote),
                Accept::Gone => continue,
                Accept::Empty => {
                    listener.backlog = Backlog::Empty;
                    break;
                }
                Accept::Exhausted | Accept::Failing => {
                    (listener.backlog, has_tried) = (Backlog::RestsUntil(now.plus(REST)), true);
                    break;
                }
            };
            has_tried = true;
            let mut handshake = Handshake::new(listener.own, None);
            match &listener.tls {
                None => handshake.begin(&mut self.links.out),
                Some(tls) if stream.secure(tls, Side::Listener, BATCH_BYTES).is_ok() => {
                    handshake.awaited = Awaited::Tls;
                }
                Some(_) => continue,
            }
            // The first record must be a hello, which is only a head. One that is a little too large gets its reason.
            let mut link =
                Link::new(Stage::Shaking(handshake), listener.frame_bytes_max.min(2 * HEAD_BYTES_MAX as u32));
            (link.listener, link.is_opening) = (Some(key), true);
            link.remote = remote.map(|remote| remote.ip().to_canonical());
            let Ok(link) = self.links.insert(registry, link, stream) else {
                self.links.out.clear();
                continue;
            };
            self.links.put(registry, link.index());
            if listener.tls.is_some() {
                self.links.attend(link.index());
            }
            listener.note_opening(&self.links, link, now);
            self.await_dialler(link.index());
            if let Some((_, idlest)) = idlest {
                self.end(registry, idlest.index(), Failure::CutOff);
                self.heard.push_back((id_of_listener(key), LaneEvent::Evicted));
            }
        }
        if has_tried {
            self.heard.push_back((id_of_listener(key), LaneEvent::UsedDescriptors));
        }
    }

    /// Takes what has arrived on a link that is about to give way. Returns whether that was its dialler's next step.
    fn goes_on(&mut self, registry: &Registry, (since, key): (WatchTime, Key), left: &mut usize) -> bool {
        if self.links.all[key.index()].is_securing() {
            // Such a step is dear. The listener goes on when it has queued again.
            *left = 0;
            self.step_tls(registry, key.index());
            // A long flight takes several steps, and a handshake has a bounded size.
            if self.links.all.get(key).and_then(Link::stream).is_some_and(Stream::holds_input) {
                return true;
            }
        } else {
            self.step(registry, key.index(), left);
        }
        self.links.all.get(key).is_none_or(|link| !link.is_opening || link.awaited_since != Some(since))
    }

    /// Notes that the next step of a link's handshake is its dialler's. Bytes that complete no step do not count.
    pub(super) fn await_dialler(&mut self, index: u32) {
        let (now, key) = (self.moment.watched, self.links.all.key_at(index));
        let link = &mut self.links.all[index];
        let listener = link.listener.filter(|_| link.is_opening).and_then(|key| self.listeners.get_mut(key));
        if let Some((listener, key)) = listener.zip(key).filter(|_| link.awaited_since != Some(now)) {
            link.awaited_since = Some(now);
            listener.note_awaited(&self.links, key, now);
        }
    }

    /// Continues ZeroMQ's handshake with the input that has come.
    pub(super) fn shake(&mut self, registry: &Registry, index: u32) {
        let link = &mut self.links.all[index];
        if link.awaited() == Some(Awaited::Connection) {
            match (link.stream().and_then(Stream::is_connected), &mut link.stage) {
                (Some(true), Stage::Shaking(handshake)) => handshake.begin(&mut self.links.out),
                (Some(_), _) => return self.end(registry, index, Failure::CutOff),
                (None, _) => return,
            }
        }
        let before = self.links.all[index].awaited();
        let shaken = self.take_handshake(index);
        match self.links.all[index].awaited() {
            Some(Awaited::Decision) => self.links.all[index].awaited_since = None,
            awaited if awaited != before || matches!(shaken, Ok(Some(_))) => self.await_dialler(index),
            _ => {}
        }
        self.links.put(registry, index);
        let is_flushed = self.links.flush(registry, index);
        self.links.want_room(registry, index, !is_flushed);
        match shaken {
            Ok(None) => {}
            Ok(Some(met)) => self.met(index, met),
            Err(failure) => self.end(registry, index, failure),
        }
    }

    /// Takes what has come of a handshake. The answers gather in `links.out`. A handshake has at most three
    /// commands, so the loop is short.
    fn take_handshake(&mut self, index: u32) -> Result<Option<Met>, Failure> {
        loop {
            let key = self.links.all.key_at(index);
            let Link { stage: Stage::Shaking(handshake), input, listener, .. } = &mut self.links.all[index]
            else {
                return Ok(None);
            };
            let publisher = listener.and_then(|key| self.listeners.get(key)?.publisher.as_ref());
            let needed = match handshake.awaited {
                Awaited::Connection | Awaited::Tls | Awaited::Decision => return Ok(None),
                Awaited::Greeting => {
                    if handshake.greet(input.bytes(), &mut self.links.out)? {
                        self.links.consume(index, GREETING_BYTES);
                        continue;
                    }
                    GREETING_BYTES
                }
                // No message may come yet. Nor may its beginning, behind which commands could follow without end.
                _ if input.bytes().first().is_some_and(|flags| !zmtp::is_command(*flags)) => {
                    return Err(Failure::Broken);
                }
                _ => match input.decode(0) {
                    Ok(Decoded::Needs(needed)) => needed,
                    Ok(Decoded::Command { body, used }) => {
                        let command = Command::parse(&input.bytes()[body]).map_err(|_| Failure::Broken)?;
                        let met = handshake.take(
                            command,
                            publisher.is_some_and(Publisher::is_full),
                            &mut self.links.out,
                        )?;
                        if handshake.awaited == Awaited::Decision {
                            // The password stays in the input until the engine asks for it.
                            self.undecided.extend(key);
                            return Ok(None);
                        }
                        self.links.consume(index, used);
                        if met.is_some() {
                            return Ok(met);
                        }
                        continue;
                    }
                    Ok(Decoded::Message(_)) | Err(_) => return Err(Failure::Broken),
                },
            };
            match self.links.read(index, needed, SMALL_READ_BYTES) {
                Filled::Bytes(_) => {}
                Filled::Empty => return Ok(None),
                Filled::Ended => return Err(Failure::CutOff),
            }
        }
    }

    /// Moves a link on whose handshake is complete.
    fn met(&mut self, index: u32, met: Met) {
        let Some(key) = self.links.all.key_at(index) else { return };
        let link = &mut self.links.all[index];
        let Some(listener) = link.listener else {
            link.stage = Stage::Open(met);
            self.heard.push_back((LaneId(key), LaneEvent::Connected));
            if !link.input.is_empty() || link.may_have_input() {
                self.links.attend(index);
            }
            return;
        };
        let Some(publisher) = self.listeners.get_mut(listener).and_then(|it| it.publisher.as_mut()) else {
            link.stage = Stage::Silent(met);
            return;
        };
        (link.stage, link.subscriber) = (Stage::Subscribed, Some(publisher.add(index, self.moment.watched)));
        self.opened(index);
        self.attend(listener);
    }

    /// Stops counting a link among the handshakes of its listener.
    pub(super) fn opened(&mut self, index: u32) {
        let link = &mut self.links.all[index];
        let listener = link.listener.filter(|_| mem::take(&mut link.is_opening));
        if let Some(listener) = listener.and_then(|key| self.listeners.get_mut(key)) {
            listener.opening -= 1;
            link.frame_bytes_max = listener.frame_bytes_max;
        }
    }

    /// Reads a silent link until its first record is there, or is known to be large. Then offers it to the caller.
    pub(super) fn await_record(&mut self, registry: &Registry, index: u32) {
        for _ in 0..COMMANDS_PER_STEP_MAX {
            let link = &mut self.links.all[index];
            match link.input.decode(link.frame_bytes_max) {
                Ok(Decoded::Command { body, used }) => {
                    if self.obey(registry, index, body, used).is_err() {
                        return self.end(registry, index, Failure::Broken);
                    }
                }
                Ok(Decoded::Needs(needed)) if needed <= SMALL_READ_BYTES => {
                    match self.links.read(index, needed, SMALL_READ_BYTES) {
                        Filled::Bytes(_) => {}
                        Filled::Empty => return self.flush_quiet(registry, index),
                        Filled::Ended => return self.end(registry, index, Failure::CutOff),
                    }
                }
                Ok(_) => return self.arrive(index),
                Err(_) => return self.end(registry, index, Failure::Broken),
            }
        }
        self.links.attend(index);
    }

    fn flush_quiet(&mut self, registry: &Registry, index: u32) {
        let is_flushed = self.links.flush(registry, index);
        self.links.want_room(registry, index, !is_flushed);
    }

    fn arrive(&mut self, index: u32) {
        let Some(key) = self.links.all.key_at(index) else { return };
        let link = &mut self.links.all[index];
        let listener = link.listener.and_then(|listener| self.listeners.get(listener));
        if let (Stage::Silent(met), Some(listener)) = (&link.stage, listener) {
            (link.stage, link.awaited_since) = (Stage::Open(*met), None);
            self.arrivals.push_back(Arrival {
                lane: LaneId(key),
                listener: listener.owner,
                remote: link.remote,
            });
        }
    }

    pub(in crate::io) fn answer_authentication(
        &mut self,
        registry: &Registry,
        is_let_in: impl FnOnce(u32, &Credential<'_>) -> bool,
    ) -> Option<Answered> {
        let key = self.undecided.pop_front()?;
        let Some(Link { stage: Stage::Shaking(handshake), input, listener: Some(listener), .. }) =
            self.links.all.get_mut(key)
        else {
            return Some(Answered::Closed);
        };
        let (Ok(Decoded::Command { body, used }), Some(listener)) =
            (input.decode(0), self.listeners.get(*listener))
        else {
            return Some(Answered::Closed);
        };
        let is_let_in = matches!(Command::parse(&input.bytes()[body]),
            Ok(Command::Hello { password, .. }) if is_let_in(listener.owner, &Credential::Secret(password)));
        handshake.decide(is_let_in, &mut self.links.out);
        self.links.consume(key.index(), used);
        self.links.put(registry, key.index());
        if !is_let_in {
            self.end(registry, key.index(), Failure::KeyRefused);
            return Some(Answered::WrongSecret);
        }
        self.await_dialler(key.index());
        let link = &self.links.all[key.index()];
        if !link.input.is_empty() || link.may_have_input() {
            self.links.attend(key.index());
        }
        Some(Answered::Allowed)
    }
}
