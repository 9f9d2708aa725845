//! How links begin: dialling, listening, and driving the [ZMTP handshake](super::handshake) over a socket.
//!
//! What follows the handshake depends on the link. "The caller" is the engine above `io`.
//!
//! | link | next stage | what the caller gets |
//! |---|---|---|
//! | dialled | `Open` | [`SocketEvent::Connected`] |
//! | accepted by a publisher | `Subscribed` | only a new count of subscribers, later |
//! | accepted by a ROUTER | `AwaitingFirstRecord`, then `Open` | an [`Arrival`], with the first record |
//!
//! So a peer that connects and sends no record takes no entry in the engine's table of connections. Such a peer may be
//! unauthenticated, so it gets only a buffer of [`SMALL_READ_BYTES`] and bounded work in each step.
//!
//! One read can bring bytes of the next stage too, and the edge-triggered poller does not report them again. So after
//! each change of stage, the link must continue at once or be scheduled.

use crate::io::shared::Shared;

use super::handshake::{Awaited, Handshake, Own, PeerInfo};
use super::input::Filled;
use super::link::{Link, Stage};
use super::listener::{Listener, Port};
use super::publisher::Publisher;
use super::{Direct, SMALL_READ_BYTES, id_of_listener, key_of_listener};
use crate::collections::slots::Key;
use crate::endpoint::{BindEndpoint, Endpoint};
use crate::io::acceptor::Owner;
use crate::io::error::IoError;
use crate::io::ipc;
use crate::io::platform::has_descriptors;
use crate::io::poller::DESCRIPTORS_SPARED;
use crate::io::socket::{
    Answered, Arrival, CONNECT_TIMEOUT, Credential, Dial, Handshake as Failure, KEEP_ALIVE, Listen,
    Mechanism, Options, SUBSCRIBER_KEEP_ALIVE, SocketEvent, SocketId,
};
use crate::io::stream::{ListeningSocket, Stream};
use crate::wire::zmtp::{self, Command, Decoded, GREETING_BYTES, SocketType};

/// The most commands and reads in one step of a link that awaits its first record. With more, a flood of PINGs would
/// make steps longer. An ordinary first record needs two rounds: one to read it, and one to decode it.
const COMMANDS_PER_STEP_MAX: usize = 4;

/// The frame limit during the handshake, when only commands are valid. They have their own limit.
const COMMANDS_ONLY: u32 = 0;

fn mechanism_of(mechanism: Mechanism<'_>) -> Result<zmtp::Mechanism, IoError> {
    match mechanism {
        Mechanism::Null => Ok(zmtp::Mechanism::Null),
        Mechanism::PlainListener | Mechanism::PlainDialler(_) => Ok(zmtp::Mechanism::Plain),
        Mechanism::CurveListener(_) | Mechanism::CurveDialler(..) => Err(IoError::Unsupported),
    }
}

/// Fails if another socket would leave the host fewer than [`DESCRIPTORS_SPARED`] file descriptors.
fn check_descriptors(shared: &Shared) -> Result<(), IoError> {
    if has_descriptors(shared.registry(), 1 + DESCRIPTORS_SPARED) {
        Ok(())
    } else {
        Err(IoError::TooManySockets)
    }
}

/// Converts a configured frame limit, in which 0 means no limit.
fn limit_of(frame_bytes_max: u32) -> u32 {
    if frame_bytes_max == 0 { u32::MAX } else { frame_bytes_max }
}

/// Opens a listening socket for the listener `key`. Returns its key among the acceptors, and the endpoint that it got.
fn open_acceptor(
    shared: &mut Shared,
    key: Key,
    endpoint: &BindEndpoint,
) -> Result<(Key, BindEndpoint), IoError> {
    check_descriptors(shared)?;
    let (listening, bound) = ListeningSocket::at(endpoint, &shared.network)?;
    Ok((shared.acceptors.add(&mut shared.poller, listening, Owner::Sockets(key))?, bound))
}

impl Direct {
    /// Opens a link and begins to connect it. A [`SocketEvent`] reports the result.
    pub(in crate::io) fn dial(
        &mut self,
        shared: &mut Shared,
        kind: Dial,
        endpoint: &Endpoint,
        Options { owner, frame_bytes_max, mechanism }: Options<'_>,
    ) -> Result<SocketId, IoError> {
        let socket_type = match kind {
            Dial::Dealer => SocketType::Dealer,
            Dial::Router => SocketType::Router,
            Dial::Sub { .. } => SocketType::Sub,
        };
        let own = Own {
            socket_type,
            mechanism: mechanism_of(mechanism)?,
            identity: None,
            listens: false,
            defers_ready: false,
        };
        let secret =
            if let Mechanism::PlainDialler(secret) = mechanism { Some(secret.clone()) } else { None };
        check_descriptors(shared)?;
        let stream = match endpoint.socket_addr() {
            Some(address) => Stream::to_port(address, &shared.network)?,
            None => Stream::to_path(endpoint).ok(),
        };
        let mut handshake = Handshake::new(own, secret);
        if let Dial::Sub { numbering, .. } = kind {
            handshake.terms.numbering = numbering;
        }
        let mut link = Link::new(Stage::Handshaking(handshake), limit_of(frame_bytes_max));
        link.owner = Some(owner);
        if let Some(mut stream) = stream {
            stream.expect_offer(&shared.memory_budget);
            stream.set_options(if socket_type == SocketType::Sub {
                SUBSCRIBER_KEEP_ALIVE
            } else {
                KEEP_ALIVE
            });
            stream.limit_unacknowledged(Some(CONNECT_TIMEOUT));
            return Ok(SocketId(self.links.insert(shared, link, stream)?));
        }
        // The connect has failed at once. Report that like a later failure, so that the caller has only one case.
        link.stage = Stage::Ended;
        let socket = SocketId(self.links.all.insert(link));
        self.events.push_back((socket, ipc::failed_dial(endpoint)));
        Ok(socket)
    }

    /// Opens a listener. Returns its id and its endpoint, with a wildcard port or path filled in.
    pub(in crate::io) fn listen(
        &mut self,
        shared: &mut Shared,
        kind: Listen,
        endpoint: &BindEndpoint,
        Options { owner, frame_bytes_max, mechanism }: Options<'_>,
    ) -> Result<(SocketId, BindEndpoint), IoError> {
        // A full publisher answers the dialler's READY with a refusal, in place of its own READY.
        let defers_ready = matches!(kind, Listen::Pub { subscribers_max: Some(_), .. });
        let identity = if let Listen::Router { identity } = kind { Some(identity) } else { None };
        let publisher = Publisher::of(kind);
        let socket_type = if publisher.is_some() { SocketType::Pub } else { SocketType::Router };
        let own =
            Own { socket_type, mechanism: mechanism_of(mechanism)?, identity, listens: true, defers_ready };
        let (acceptor, bound) = open_acceptor(shared, self.listeners.next_key(), endpoint)?;
        let key = self.listeners.insert(Listener {
            port: Port::Open,
            acceptors: vec![acceptor],
            owner,
            own,
            frame_bytes_max: limit_of(frame_bytes_max),
            pending_links: 0,
            publisher,
            tls: None,
        });
        Ok((id_of_listener(key), bound))
    }

    /// Adds an endpoint to a listener that was just opened.
    pub(in crate::io) fn also_listen(
        &mut self,
        shared: &mut Shared,
        socket: SocketId,
        endpoint: &BindEndpoint,
    ) -> Result<BindEndpoint, IoError> {
        let key = key_of_listener(socket);
        let (acceptor, bound) = open_acceptor(shared, key, endpoint)?;
        self.listeners[key.index()].acceptors.push(acceptor);
        Ok(bound)
    }

    /// Continues the ZMTP handshake with the input that has arrived, and writes the answers.
    pub(super) fn step_handshake(&mut self, shared: &mut Shared, index: u32) {
        let link = &mut self.links.all[index];
        if link.awaited() == Some(Awaited::Connection) {
            let Some(is_connected) = link.stream().and_then(Stream::is_connected) else { return };
            match &mut link.stage {
                Stage::Handshaking(handshake) if is_connected => handshake.begin(&mut self.links.out),
                _ => return self.end(shared, index, Failure::CutOff),
            }
        }
        link.advertise_memory(&shared.memory_budget);
        let before = self.links.all[index].awaited();
        let stepped = self.read_handshake(shared, index);
        let awaited = self.links.all[index].awaited();
        // Mere input is no progress. Otherwise a dialler could avoid eviction by trickling bytes.
        let has_progressed = awaited != before || matches!(stepped, Ok(Some(_)));
        if awaited == Some(Awaited::Decision) {
            self.await_engine(shared, index);
        } else if has_progressed {
            self.await_dialler(shared, index);
        }
        if let Ok(Some(_)) = stepped {
            self.links.agree_on_memory(shared, index);
        }
        // The answers are written even after a failure, because they may tell the peer why.
        self.links.write_out(shared, index);
        self.flush_and_watch(shared, index);
        match stepped {
            Ok(None) => {}
            Ok(Some(peer_info)) => self.complete_handshake(shared, index, peer_info),
            Err(failure) => self.end(shared, index, failure),
        }
    }

    /// Feeds input to the handshake until it must wait, fails, or completes with a [`PeerInfo`]. The answers gather in
    /// `links.out`. A handshake accepts only a few small commands, so the loop needs no other bound.
    fn read_handshake(&mut self, shared: &mut Shared, index: u32) -> Result<Option<PeerInfo>, Failure> {
        loop {
            let key = self.links.all.key_at(index);
            let Link { stage: Stage::Handshaking(handshake), input, listener, .. } =
                &mut self.links.all[index]
            else {
                return Ok(None);
            };
            let publisher = listener.and_then(|key| self.listeners.get(key)?.publisher.as_ref());
            let needed = match handshake.awaited {
                Awaited::Connection | Awaited::Tls | Awaited::Decision => return Ok(None),
                Awaited::FirstByte if input.is_empty() => 1,
                Awaited::FirstByte => {
                    handshake.complete_greeting(&mut self.links.out);
                    continue;
                }
                Awaited::Greeting => {
                    if handshake.greet(input.bytes(), &mut self.links.out)? {
                        self.links.consume(shared, index, GREETING_BYTES);
                        continue;
                    }
                    GREETING_BYTES
                }
                // No message may begin yet. The decoder would report commands between its frames as if they stood
                // alone.
                _ if input.bytes().first().is_some_and(|flags| !zmtp::is_command(*flags)) => {
                    return Err(Failure::Broken);
                }
                _ => match input.decode(COMMANDS_ONLY) {
                    Ok(Decoded::Needs(needed)) => needed,
                    Ok(Decoded::Command { body, used }) => {
                        let command = Command::parse(&input.bytes()[body]).map_err(|_| Failure::Broken)?;
                        let peer_info = handshake.take(
                            command,
                            publisher.is_some_and(Publisher::has_all_subscribers),
                            &mut self.links.out,
                        )?;
                        if handshake.awaited == Awaited::Decision {
                            // The password stays in the input until the engine asks for it.
                            self.auth_requests.extend(key);
                            return Ok(None);
                        }
                        self.links.consume(shared, index, used);
                        if peer_info.is_some() {
                            return Ok(peer_info);
                        }
                        continue;
                    }
                    Ok(Decoded::Message(_)) | Err(_) => return Err(Failure::Broken),
                },
            };
            // An accepted connection that closes without a byte is probably a health check, and is reported apart.
            let is_greeted = !matches!(handshake.awaited, Awaited::FirstByte | Awaited::Greeting);
            let has_begun = listener.is_none() || is_greeted || !input.is_empty();
            match self.links.read(shared, index, needed, SMALL_READ_BYTES) {
                Filled::Bytes(_) => {}
                Filled::Empty => return Ok(None),
                Filled::Ended => return Err(if has_begun { Failure::CutOff } else { Failure::NotBegun }),
            }
        }
    }

    /// Moves a link to the stage that follows its handshake. [`Direct::step`] then continues an accepted link at once.
    fn complete_handshake(&mut self, shared: &mut Shared, index: u32, peer_info: PeerInfo) {
        let Some(key) = self.links.all.key_at(index) else { return };
        let link = &mut self.links.all[index];
        let Some(listener) = link.listener else {
            if let Some(stream) = link.stream_mut() {
                // Lift `CONNECT_TIMEOUT`, or TCP would also end a live peer that merely does not read.
                stream.limit_unacknowledged(None);
            }
            link.stage = Stage::Open(peer_info);
            link.peer_terms = peer_info.terms;
            self.events.push_back((SocketId(key), SocketEvent::Connected));
            if !link.input.is_empty() || link.may_have_input() {
                self.links.schedule(index);
            }
            return;
        };
        let Some(publisher) = self.listeners.get_mut(listener).and_then(|it| it.publisher.as_mut()) else {
            link.stage = Stage::AwaitingFirstRecord(peer_info);
            return;
        };
        link.stage = Stage::Subscribed;
        link.subscriber = Some(publisher.add(index, peer_info, self.moment.watched));
        self.release_pending_slot(shared, index);
        self.schedule(listener);
    }

    /// Reads until the first record is complete or known to exceed [`SMALL_READ_BYTES`], and then offers the link to
    /// the caller. So a peer gets a larger buffer only once it counts against the caller's limit of connections.
    pub(super) fn await_first_record(&mut self, shared: &mut Shared, index: u32) {
        for _ in 0..COMMANDS_PER_STEP_MAX {
            let link = &mut self.links.all[index];
            match link.input.decode(link.frame_bytes_max) {
                Ok(Decoded::Command { body, used }) => {
                    if self.handle_command(shared, index, body, used).is_err() {
                        return self.end(shared, index, Failure::Broken);
                    }
                }
                Ok(Decoded::Needs(needed)) if needed <= SMALL_READ_BYTES => {
                    match self.links.read(shared, index, needed, SMALL_READ_BYTES) {
                        Filled::Bytes(_) => {}
                        Filled::Empty => return self.flush_and_watch(shared, index),
                        Filled::Ended => return self.end(shared, index, Failure::CutOff),
                    }
                }
                Ok(_) => return self.report_arrival(shared, index),
                Err(_) => return self.end(shared, index, Failure::Broken),
            }
        }
        self.links.schedule(index);
    }

    /// Writes a link's buffered output, and asks the poller to report room only if some is left.
    fn flush_and_watch(&mut self, shared: &mut Shared, index: u32) {
        let is_flushed = self.links.flush(shared, index);
        self.links.set_wants_room(shared, index, !is_flushed);
    }

    /// Opens an accepted link, and queues it for the caller to adopt. It stays pending until its first record is
    /// received.
    fn report_arrival(&mut self, shared: &mut Shared, index: u32) {
        let Some(key) = self.links.all.key_at(index) else { return };
        let link = &mut self.links.all[index];
        let listener = link.listener.and_then(|listener| self.listeners.get(listener));
        if let (Stage::AwaitingFirstRecord(peer_info), Some(listener)) = (&link.stage, listener) {
            link.stage = Stage::Open(*peer_info);
            self.arrivals.push_back(Arrival {
                socket: SocketId(key),
                listener: listener.owner,
                remote: link.remote,
            });
            self.await_engine(shared, index);
        }
    }

    /// Asks `is_let_in` about the next waiting password, and answers the dialler. Returns `None` if no password waits.
    pub(in crate::io) fn answer_authentication(
        &mut self,
        shared: &mut Shared,
        is_let_in: impl FnOnce(u32, &Credential<'_>) -> bool,
    ) -> Option<Answered> {
        let key = self.auth_requests.pop_front()?;
        let Some(Link { stage: Stage::Handshaking(handshake), input, listener: Some(listener), .. }) =
            self.links.all.get_mut(key)
        else {
            return Some(Answered::Closed);
        };
        let Ok(Decoded::Command { body, used }) = input.decode(COMMANDS_ONLY) else {
            return Some(Answered::Closed);
        };
        let Some(listener) = self.listeners.get(*listener) else { return Some(Answered::Closed) };
        let is_let_in = match Command::parse(&input.bytes()[body]) {
            Ok(Command::Hello { password, .. }) => is_let_in(listener.owner, &Credential::Secret(password)),
            _ => false,
        };
        handshake.decide(is_let_in, &mut self.links.out);
        self.links.consume(shared, key.index(), used);
        self.links.write_out(shared, key.index());
        if !is_let_in {
            self.end(shared, key.index(), Failure::KeyRefused);
            return Some(Answered::WrongSecret);
        }
        self.await_dialler(shared, key.index());
        // Nothing was read while the decision was outstanding, and the poller does not report that input again.
        let link = &self.links.all[key.index()];
        if !link.input.is_empty() || link.may_have_input() {
            self.links.schedule(key.index());
        }
        Some(Answered::Allowed)
    }
}
