//! Monitor events of the sockets: passes each event to the connection that it concerns. For a dialled
//! connection, only such an event shows the physical close (contract §5). The file descriptors in the events match
//! events to connections. They never identify a peer.

use std::time::Duration;

use super::{authentication, dialling};
use crate::io::{Handshake, SocketEvent};
use crate::logs::{About, Level, anonymous};
use crate::protocol::fanout::publishing;
use crate::protocol::lifecycle;
use crate::protocol::plain::{self, Symptom};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::phase::Phase;
use crate::state::ids::{ConnectionIx, SocketIx};
use crate::state::peer::{Failure, LostReason};
use crate::state::table::Attached;
use crate::tls::TlsFailure;
use crate::wire::RejectReason;

/// Separates two causes of a handshake that was cut off. A peer that rejects our greeting closes the
/// connection at once. If the connection ends only after this time, no answer came, because the peer's host
/// runs no turns.
const UNANSWERED_AFTER: Duration = Duration::from_secs(5);

/// Handles all monitor events that `io` has read.
pub(crate) fn drain_events(core: &mut Core) {
    while let Some((id, event)) = core.io.next_event() {
        match event {
            SocketEvent::Stopped => dialling::socket_stopped(core, id),
            SocketEvent::Dropped(records) => publishing::keep_dropped(core, id, records),
            event => {
                let Some(socket) = core.io.owner(id).map(SocketIx::of_number) else { continue };
                match core.table.socket(socket).map(|entry| &entry.attached) {
                    Some(&(Attached::Dialled { connection } | Attached::Accepted { connection, .. }))
                        if event == SocketEvent::Ending =>
                    {
                        ending(core, connection);
                    }
                    Some(&(Attached::Dialled { connection } | Attached::Accepted { connection, .. }))
                        if event == SocketEvent::Corrupted =>
                    {
                        core.stats.counters.protocol_errors += 1;
                        lifecycle::end_as(core, connection, LostReason::Protocol, Failure::Protocol);
                    }
                    Some(&Attached::Dialled { connection }) => dialled(core, connection, event),
                    // The end of its transport is the only other event of such a socket.
                    Some(&Attached::Accepted { connection, .. }) => {
                        lifecycle::transport_lost(core, connection);
                    }
                    Some(Attached::Listener { .. } | Attached::Publisher) => listening(core, socket, event),
                    Some(Attached::Closed { .. }) | None => {}
                }
            }
        }
    }
}

/// Stops the use of a connection, and its probes, while its last records are read. In a handshake the end counts only
/// behind them, because they may say why it has come.
fn ending(core: &mut Core, connection: ConnectionIx) {
    if let Some(ending) = core.table.get(connection) {
        core.rotation.note_ending(ending.account);
    }
    if core.table.get(core.table.application_lane_of(connection)).is_some_and(Connection::may_deliver) {
        lifecycle::transport_lost(core, connection);
    }
}

fn dialled(core: &mut Core, connection: ConnectionIx, event: SocketEvent) {
    // libzmq reports a wrong type only as a disconnect within the handshake.
    if let SocketEvent::HandshakeFailed(Handshake::WrongType | Handshake::CutOff)
    | SocketEvent::Disconnected = event
    {
        if let Some(dialled) = core.table.get(connection).filter(|it| it.phase() == Phase::Dialling) {
            plain::suspect(core, dialled.topology, Symptom::WrongType);
        }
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
            let now = core.watch.moment().now;
            let took = dialled.dialled_at.map(|at| now.since(at)).unwrap_or_default();
            let topology = core.topologies.get(dialled.topology);
            // Only a publisher refuses in this way. A foreign listener may have the same status for any failure.
            let how =
                if how == Handshake::Full && topology.body.is_some() { Handshake::KeyRefused } else { how };
            let failure = match (how, &topology.secret) {
                (Handshake::KeyRefused, Some(_)) => Failure::SecretRefused,
                (Handshake::Mechanism, Some(_)) => Failure::NoSecret,
                _ => failure_of(how, dialled.key.is_some(), took),
            };
            lifecycle::end_as(core, connection, LostReason::Transport, failure);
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

/// Returns whether a dial went unanswered for long, in real time and without a stall. libzmq does not say why one has failed.
fn has_waited_for_tcp(core: &Core, connection: ConnectionIx) -> bool {
    let dialled_at = core.table.get(connection).and_then(|it| it.dialled_at);
    let since = dialled_at.map(|at| at.max(core.watch.moment().watching_since));
    since.is_some_and(|at| core.clock.now().as_clock().since(at) >= UNANSWERED_AFTER)
}

/// Translates a failed ZMTP handshake into a failure of the attempt. `took` is the time since the dial.
fn failure_of(how: Handshake, has_key: bool, took: Duration) -> Failure {
    match (how, has_key) {
        (Handshake::CutOff | Handshake::Tls(TlsFailure::CutOff), _) if took >= UNANSWERED_AFTER => {
            Failure::TimedOut
        }
        (Handshake::Tls(failure), _) => Failure::Tls(failure),
        (Handshake::Full, _) => Failure::Refused(RejectReason::ResourceLimit),
        (Handshake::WrongType, _) => Failure::Unreachable,
        (Handshake::KeyRefused, true) => Failure::KeyRefused,
        (Handshake::CutOff, true) => Failure::WrongKey,
        (Handshake::Mechanism, true) => Failure::NoKeys,
        (Handshake::Mechanism, false) => Failure::KeysWanted,
        (Handshake::Broken | Handshake::NotBegun, _) | (Handshake::KeyRefused | Handshake::CutOff, false) => {
            Failure::NotZeroMq
        }
    }
}

fn listening(core: &mut Core, socket: SocketIx, event: SocketEvent) {
    match event {
        SocketEvent::Departed { fd } => {
            if let Some(gone) = core.table.routes_at(socket).and_then(|routes| routes.departed(fd)) {
                lifecycle::transport_lost(core, gone);
            }
        }
        SocketEvent::Accepted { fd } => {
            core.file_descriptors.note_use();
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
        SocketEvent::Subscribers(count) => publishing::note(core, socket, count),
        SocketEvent::Writable => publishing::note_room(core, socket),
        SocketEvent::HandshakeFailed(Handshake::Full) => {
            core.stats.counters.refused += 1;
            if let Some(topology) = core.topologies.listening_on_mut(socket) {
                topology.totals.refused.count(RejectReason::ResourceLimit.name());
            }
        }
        SocketEvent::UsedDescriptors => core.file_descriptors.note_use(),
        SocketEvent::HandshakeFailed(Handshake::NotBegun) => core.stats.counters.failed_handshakes += 1,
        SocketEvent::HandshakeFailed(
            how @ (Handshake::Mechanism | Handshake::CutOff | Handshake::WrongType | Handshake::Broken),
        ) => {
            if let (Handshake::WrongType | Handshake::CutOff, Some(topology)) =
                (how, core.topologies.index_listening_on(socket))
            {
                plain::suspect(core, topology, Symptom::WrongType);
            }
            core.stats.counters.failed_handshakes += 1;
            core.stats.counters.secrets_refused +=
                u64::from(core.topologies.listening_on(socket).is_some_and(|it| it.secret.is_some()));
        }
        SocketEvent::HandshakeFailed(Handshake::Tls(failure)) => {
            core.stats.counters.failed_handshakes += 1;
            core.stats.counters.tls_failures += 1;
            if let Some(topology) = core.topologies.listening_on_mut(socket) {
                topology.totals.tls_refused.count(failure);
                core.logs.detail(
                    core.watch.moment().now,
                    About::Connection,
                    format_args!("{}: an accepted connection fails: {failure}", topology.name),
                );
            }
        }
        // The authentication in `authentication.rs` has already counted a refused key.
        SocketEvent::HandshakeFailed(Handshake::KeyRefused)
        | SocketEvent::Connected
        | SocketEvent::Unreachable
        | SocketEvent::Disconnected
        | SocketEvent::Corrupted
        | SocketEvent::Dropped(_)
        | SocketEvent::Ending
        | SocketEvent::Stopped => {}
    }
}
