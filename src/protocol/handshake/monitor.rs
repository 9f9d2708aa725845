//! Dispatches socket events, such as connects, disconnects and failed handshakes, to the connections that they concern.
//! They come from libzmq's socket monitor, and the direct transport produces the same type.
//!
//! For a dialled connection, only such an event shows the physical close (contract §5). A listener of libzmq names its
//! connections by file descriptor. That only matches an event to a connection, and never identifies a peer.
//!
//! The transport often cannot say why a dial has failed. This file infers the `Failure` that the host gets from our own
//! credentials and from the time that the attempt took.

use std::time::Duration;

use super::{authentication, dialling};
use crate::io::{Handshake, SocketEvent};
use crate::logs::{About, Level, anonymous};
use crate::protocol::fanout::{publishing, settling};
use crate::protocol::lifecycle;
use crate::protocol::plain::{self, Symptom};
use crate::protocol::strangers::{self, Misconduct};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::phase::Phase;
use crate::state::ids::{ConnectionIx, SocketIx};
use crate::state::peer::{Failure, LostReason};
use crate::state::table::Attached;
use crate::state::topology::Topology;
use crate::tls::TlsFailure;
use crate::wire::{RejectReason, SocketKind};

/// A dial that is cut off after this time or later counts as timed out, and not as refused. A peer that refuses us
/// closes at once, while a hung or absent one leaves the attempt to a time limit.
///
/// With less, a refusal on a slow link would be reported as `TimedOut`. The value must stay below `CONNECT_TIMEOUT`
/// (5.5 s), or an unanswered TCP connect would be reported as `Unreachable`.
const UNANSWERED_AFTER: Duration = Duration::from_secs(5);

/// Handles all monitor events that `io` has read.
pub(crate) fn drain_events(core: &mut Core) {
    while let Some((id, event)) = core.io.next_event() {
        match event {
            SocketEvent::Stopped => dialling::socket_stopped(core, id),
            SocketEvent::Dropped(records) => publishing::save_dropped_count(core, id, records),
            event => {
                if let Some(socket) = core.io.owner(id).map(SocketIx::of_number) {
                    dispatch(core, socket, event);
                }
            }
        }
    }
}

/// Handles an event according to the role of its socket.
fn dispatch(core: &mut Core, socket: SocketIx, event: SocketEvent) {
    let Some(entry) = core.table.socket(socket) else { return };
    let is_dialled = matches!(entry.attached, Attached::Dialled { .. });
    let connection = match entry.attached {
        Attached::Dialled { connection } | Attached::Accepted { connection, .. } => connection,
        Attached::Listener { .. } | Attached::Publisher => return listening(core, socket, event),
        Attached::Closed { .. } => return,
    };
    match event {
        SocketEvent::Ending => ending(core, connection),
        SocketEvent::Corrupted => {
            core.stats.counters.protocol_errors += 1;
            lifecycle::end_as(core, connection, LostReason::Protocol, Failure::Protocol);
        }
        _ if is_dialled => dialled(core, connection, event),
        // The end of its transport is the only other event of an accepted socket.
        _ => lifecycle::transport_lost(core, connection),
    }
}

/// Handles a transport that has ended behind unread records. A connection in use is half-closed at once, which stops
/// calls and probes. One in its handshake ends only after those records, because a reject among them may say why.
fn ending(core: &mut Core, connection: ConnectionIx) {
    if let Some(ending) = core.table.get(connection) {
        core.rotation.note_ending(ending.account);
    }
    if core.table.get(core.table.application_lane_of(connection)).is_some_and(Connection::may_deliver) {
        lifecycle::transport_lost(core, connection);
    }
}

/// Handles an event of a dialled socket.
fn dialled(core: &mut Core, connection: ConnectionIx, event: SocketEvent) {
    let may_be_plain = match event {
        // This is probably the wrong port of a wakeful peer, which `Failure::WrongSocket` says already.
        SocketEvent::HandshakeFailed(Handshake::WrongType(Some(SocketKind::Pub | SocketKind::Router))) => {
            false
        }
        // libzmq reports a wrong type only as a disconnect within the handshake.
        SocketEvent::HandshakeFailed(Handshake::WrongType(_) | Handshake::CutOff)
        | SocketEvent::Disconnected => true,
        _ => false,
    };
    if may_be_plain
        && let Some(dialled) = core.table.get(connection).filter(|it| it.phase() == Phase::Dialling)
    {
        plain::suspect(core, dialled.topology, Symptom::WrongType);
    }
    match event {
        SocketEvent::Connected => {
            match core.table.get(connection).map(|it| authentication::judge_publisher(core, it)) {
                Some(Err(reason)) => {
                    lifecycle::end_as(core, connection, LostReason::Untrusted, Failure::Unexpected(reason));
                }
                _ => lifecycle::connected(core, connection),
            }
        }
        SocketEvent::HandshakeFailed(how) => {
            let Some(dialled) = core.table.get(connection) else { return };
            let failure = failure_of(core, dialled, how);
            lifecycle::end_as(core, connection, LostReason::Transport, failure);
        }
        SocketEvent::Forbidden => {
            lifecycle::end_as(core, connection, LostReason::Transport, Failure::PermissionDenied);
        }
        SocketEvent::Unreachable if has_waited_for_tcp(core, connection) => {
            lifecycle::end_as(core, connection, LostReason::Transport, Failure::TimedOut);
        }
        SocketEvent::Unreachable | SocketEvent::Disconnected => {
            lifecycle::transport_lost(core, connection);
        }
        _ => {}
    }
}

/// Returns whether a TCP connect went unanswered for [`UNANSWERED_AFTER`], because libzmq does not say why one has
/// failed. Only the time since this host's last stall counts: a prompt refusal may have lain unread during the stall.
fn has_waited_for_tcp(core: &Core, connection: ConnectionIx) -> bool {
    let dialled_at = core.table.get(connection).and_then(|it| it.dialled_at);
    let since = dialled_at.map(|at| at.max(core.watch.moment().watching_since));
    since.is_some_and(|at| core.clock.now().as_clock().since(at) >= UNANSWERED_AFTER)
}

/// Infers why an attempt has failed from the way in which its TLS or ZeroMQ handshake ended.
fn failure_of(core: &Core, dialled: &Connection, how: Handshake) -> Failure {
    let now = core.watch.moment().now;
    let took = dialled.dialled_at.map_or_default(|at| now.since(at));
    let topology = core.topologies.get(dialled.topology);
    let is_subscriber = topology.body.is_none();
    let has_secret = topology.secret.is_some();
    let has_key = dialled.key.is_some();
    match how {
        Handshake::CutOff | Handshake::Tls(TlsFailure::CutOff) if took >= UNANSWERED_AFTER => {
            Failure::TimedOut
        }
        Handshake::Tls(failure) => Failure::Tls(failure),
        Handshake::WrongType(kind) => kind.map_or(Failure::Unreachable, Failure::WrongSocket),
        // Only a publisher says that it is full in this way. A foreign listener may use that status for any refusal.
        Handshake::Full if is_subscriber => Failure::Refused(RejectReason::ResourceLimit),
        Handshake::KeyRefused | Handshake::Full if has_secret => Failure::SecretRefused,
        Handshake::KeyRefused | Handshake::Full if has_key => Failure::KeyRefused,
        Handshake::Mechanism if has_secret => Failure::NoSecret,
        Handshake::Mechanism if has_key => Failure::NoKeys,
        Handshake::Mechanism => Failure::KeysWanted,
        // A listener that cannot decrypt our first message closes without giving a reason.
        Handshake::CutOff if has_key => Failure::WrongKey,
        Handshake::Broken
        | Handshake::NotBegun
        | Handshake::KeyRefused
        | Handshake::Full
        | Handshake::Stalled
        | Handshake::CutOff => Failure::NotZeroMq,
    }
}

/// Handles an event of a listener or a publisher.
fn listening(core: &mut Core, socket: SocketIx, event: SocketEvent) {
    match event {
        SocketEvent::Departed { fd } => {
            if let Some(gone) = core.table.routes_at(socket).and_then(|routes| routes.departed(fd)) {
                lifecycle::transport_lost(core, gone);
            }
        }
        SocketEvent::Accepted { fd } => {
            core.file_descriptors.note_use();
            // The kernel reuses only closed file descriptors, so a connection that still has this one is gone.
            if let Some(gone) = core.table.routes_at(socket).and_then(|routes| routes.accepted(fd)) {
                lifecycle::transport_lost(core, gone);
            }
        }
        SocketEvent::BadSubscriber => {
            core.stats.counters.protocol_errors += 1;
            if let Some(name) = core.topologies.listening_on(socket).map(|it| it.name.clone()) {
                core.log(
                    About::Connection,
                    Level::Warn,
                    anonymous!(
                        "{}: a subscriber has exceeded filters_max or broken the protocol, and is closed",
                        name
                    ),
                );
            }
        }
        SocketEvent::LocalSubscriber(medium) => {
            if let Some(name) = core.topologies.listening_on(socket).map(|it| it.name.clone()) {
                core.log(
                    About::Connection,
                    Level::Info,
                    anonymous!("{}: a subscriber is connected; {}", name, medium),
                );
            }
        }
        SocketEvent::Subscribers(count) => settling::note_subscriber_count(core, socket, count),
        SocketEvent::Writable => publishing::note_room(core, socket),
        SocketEvent::NoDescriptor => core.file_descriptors.note_missed(),
        SocketEvent::Stalled => log_stranger(core, socket, Misconduct::Stall),
        SocketEvent::HandshakeFailed(how) => count_failed_handshake(core, socket, how),
        SocketEvent::Connected
        | SocketEvent::Unreachable
        | SocketEvent::Forbidden
        | SocketEvent::Disconnected
        | SocketEvent::Corrupted
        | SocketEvent::Dropped(_)
        | SocketEvent::Ending
        | SocketEvent::Stopped => {}
    }
}

/// Counts a handshake that has failed at a listener. Its peer never had a table slot, so there is nothing to end.
fn count_failed_handshake(core: &mut Core, socket: SocketIx, how: Handshake) {
    match how {
        Handshake::Full => {
            core.stats.counters.refused += 1;
            if let Some(topology) = core.topologies.listening_on_mut(socket) {
                topology.totals.refused.count(RejectReason::ResourceLimit.name());
            }
        }
        Handshake::NotBegun => core.stats.counters.failed_handshakes += 1,
        Handshake::Mechanism
        | Handshake::CutOff
        | Handshake::Stalled
        | Handshake::WrongType(_)
        | Handshake::Broken => {
            if matches!(how, Handshake::WrongType(_) | Handshake::CutOff)
                && let Some(topology) = core.topologies.index_listening_on(socket)
            {
                plain::suspect(core, topology, Symptom::WrongType);
            }
            if how == Handshake::Broken {
                log_stranger(core, socket, Misconduct::Garbage("ZeroMQ's protocol"));
            }
            core.stats.counters.failed_handshakes += 1;
            // A peer without any secret fails here, before `authentication` could count it.
            let wants_secret = core.topologies.listening_on(socket).is_some_and(|it| it.secret.is_some());
            // A peer states its type only after its secret was accepted.
            let has_secret = matches!(how, Handshake::WrongType(Some(_)));
            core.stats.counters.secrets_refused += u64::from(wants_secret && !has_secret);
        }
        Handshake::Tls(failure) => {
            core.stats.counters.failed_handshakes += 1;
            core.stats.counters.tls_failures += 1;
            // That is a stall, which has its own line, or a peer that has left.
            if failure != TlsFailure::CutOff {
                log_stranger(core, socket, Misconduct::Tls(failure));
            }
            if let Some(topology) = core.topologies.listening_on_mut(socket) {
                topology.totals.tls_refused.count(failure);
                core.logs.detail(
                    core.watch.moment().now,
                    About::Connection,
                    format_args!("{}: an accepted connection fails: {failure}", topology.name),
                );
            }
        }
        // `authentication::answer_request` has counted this already.
        Handshake::KeyRefused => {}
    }
}

fn log_stranger(core: &mut Core, socket: SocketIx, what: Misconduct) {
    if let Some(Topology { name, hints, .. }) = core.topologies.listening_on_mut(socket) {
        strangers::log((&mut core.logs, core.watch.moment().now), name, &mut hints.strangers, what);
    }
}
