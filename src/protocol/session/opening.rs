//! The transitions of a link before it is a session: it is added, waits for each part of its handshake, and is then
//! opened or refused. `handshake.rs` and `dialling.rs` choose among them.
//!
//! During those waits the link is a *pending connection* of the engine's acceptors, which time it out. A listener with
//! too many pending connections may also evict one that waits for its peer.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::{closing, output};
use crate::collections::slots::Key;
use crate::io::tcp::Stream;
use crate::io::{PendingConnection, TlsStep};
use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews};
use crate::state::session_view::{HttpRequest, Session, SessionId, SharedTime};
use crate::state::sessions::{
    Arrival, Awaited, Backlog, FIRST_OWNER, Open, Output, Progress, Reading, Role, SessionLink, Stage,
    Unsent, Writing,
};
use crate::wire::session::CloseReason;
use crate::wire::session::http::{self, Status};

/// A connection that stays open this long without a byte is not a TCP health check, but a client that waits for the
/// server to speak first. A longer time delays such clients. With a shorter one, slow checks become sessions.
const HEALTH_CHECK_TIME_MAX: Duration = Duration::from_millis(250);
/// The delay of a refusal that soon follows another. Some clients redial at once if their connection was accepted,
/// however it ended, so a shorter delay lets them spin faster. A longer one keeps their sockets open for longer. An
/// HTTP refusal needs no delay: it is a failed dial, after which clients back off.
pub(super) const REFUSAL_WAIT: Duration = Duration::from_secs(1);

/// Adds the link for a new `stream`, which must be registered with the poller under the next link index.
pub(super) fn add(core: &mut Core, group: Key, stream: Stream, remote: SocketAddr, arrival: Arrival) -> Key {
    let sessions = &mut core.sessions;
    let moment = core.watch.moment();
    let owner = FIRST_OWNER + sessions.links.next_key().index();
    let (socket, account) = core.rotation.add_dedicated(owner, owner);
    let limits = &sessions.groups[group.index()].limits;
    sessions.links.insert(SessionLink {
        session: None,
        group,
        limits: limits.clone(),
        remote,
        arrival,
        claim: None,
        stream,
        websocket: None,
        stage: Stage::Connecting,
        socket,
        account,
        input: Backlog::default(),
        reading: Reading { is_throttled: limits.input_budget_bytes.is_some(), ..Reading::default() },
        output: Output::default(),
        writing: Writing::default(),
        progress: Progress::new(moment.watched),
    })
}

/// Lets a link wait for the next part of its handshake.
pub(super) fn wait_for(core: &mut Core, key: Key, awaited: Awaited) {
    let link = &core.sessions.links[key.index()];
    let pending = PendingConnection::Session(key);
    let new_timeout = match awaited {
        Awaited::FirstByte => Some(HEALTH_CHECK_TIME_MAX),
        Awaited::Refusal => Some(REFUSAL_WAIT),
        // The PROXY header, TLS and the upgrade share the time limit that began at the accept.
        _ if core.sessions.groups[link.group.index()].is_listener() => None,
        // A dialler's limit restarts, so that a late turn of its own does not use up the server's time.
        _ => Some(link.limits.handshake_time_max),
    };
    if let Some(timeout) = new_timeout {
        core.io.shared.acceptors.set_deadline(pending, None, core.watch.moment().watched.plus(timeout));
    }
    core.sessions.set_stage(key, Stage::Opening { awaited, is_queued: false });
    match awaited {
        // This delay is the engine's own, so the link must not be evicted as slow.
        Awaited::Refusal => core.io.shared.acceptors.await_engine(pending),
        Awaited::Tls { .. } => {
            queue_tls(core, key);
            await_peer(core, key);
        }
        _ => await_peer(core, key),
    }
}

/// Notes that the handshake now waits for the peer. The time that this turn has already used is not the peer's delay.
pub(super) fn await_peer(core: &mut Core, key: Key) {
    let used = core.clock.now().since(core.schedule.polled_at);
    core.io.shared.acceptors.await_peer(PendingConnection::Session(key), &core.watch.moment(), used);
}

/// Puts a link in the queue of TLS handshake steps, unless it is there already.
pub(super) fn queue_tls(core: &mut Core, key: Key) {
    if let Stage::Opening { is_queued: is_queued @ false, .. } = &mut core.sessions.links[key.index()].stage {
        *is_queued = true;
        core.io.shared.acceptors.queue_handshake(TlsStep::Session(key));
    }
}

/// Refuses an accepted connection if its listener takes no session now. Returns whether it may open.
pub(super) fn admit_or_refuse(core: &mut Core, key: Key) -> bool {
    let group = core.sessions.links.get(key).and_then(|link| core.sessions.groups.get(link.group));
    let Some(text) = group.and_then(|group| group.refusal(core.host.state)) else { return true };
    refuse(core, key, Status::Unavailable, text);
    false
}

/// Tells an accepted connection that it gets no session: in HTTP, or with a closing notice.
pub(super) fn refuse(core: &mut Core, key: Key, status: Status, text: &str) {
    let group = core.sessions.links.get(key).and_then(|link| core.sessions.groups.get_mut(link.group));
    let Some(group) = group else { return };
    group.totals.failed += 1;
    if group.scheme.is_websocket() {
        output::append(core, key, |_, out| http::emit_response(status, text, true, out));
    } else {
        closing::send_notice(core, key, CloseReason::Drain, text);
    }
    closing::linger(core, key, closing::LINGER);
}

/// Counts a connection as refused, and closes it without an answer.
pub(super) fn refuse_silently(core: &mut Core, key: Key) {
    let group = core.sessions.links[key.index()].group;
    core.sessions.groups[group.index()].totals.failed += 1;
    closing::remove(core, key);
}

/// Makes a link a session, starts its heartbeat, and queues `Opened`. `request` is the upgrade request of a WebSocket.
pub(super) fn open(core: &mut Core, key: Key, request: Option<HttpRequest>) {
    let moment = core.watch.moment();
    let id = SessionId { key, engine: core.sessions.engine };
    let position = core.sessions.links[key.index()].stream.position();
    let open = Open {
        opened_at: moment.now,
        position,
        active_at: moment.watched,
        awaits_login_since: Some(moment.watched),
        ..Open::default()
    };
    core.sessions.set_stage(key, Stage::Open(open));
    core.io.shared.acceptors.leave(PendingConnection::Session(key));
    let Some((link, group)) = core.sessions.open(key) else { return };
    let session = Arc::new(Session {
        id,
        channel: group.channel.clone(),
        remote: link.remote,
        is_dialled: !group.is_listener(),
        request: request.map(Arc::new),
        certificate: link.stream.certificate(),
        round_trip: SharedTime::default(),
    });
    link.session = Some(session.clone());
    link.progress.heard_at = moment.watched;
    if let Some(bytes) = link.limits.unsent_bytes_max {
        link.stream.limit_unsent(bytes);
        link.writing.unsent = Unsent::Limited;
    }
    group.open += 1;
    group.totals.opened += 1;
    if let Role::Dialler { has_failed, .. } = &mut group.role {
        *has_failed = false;
    }
    let first_ping_at = moment.now.plus(group.limits.ping_interval);
    let account = link.account;
    core.sessions.pings.set(key.index(), (first_ping_at, key));
    core.emit(HostEvent::Session(SessionNews::Opened(session)));
    // The host must get `Opened` before the session's first packet.
    core.rotation.await_event(account, core.events.last());
}
