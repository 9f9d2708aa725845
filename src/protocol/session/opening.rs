//! The start of a link, its waits, and the moment when it becomes a session or is refused.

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
    Awaited, Backlog, FIRST_OWNER, Open, Output, Progress, Reading, Role, SessionLink, Stage, Unsent, Writing,
};
use crate::wire::session::CloseReason;
use crate::wire::session::http::{self, Status};

/// A connection that lasts this long without a byte is no health check, but a client that waits for the server.
const HEALTH_CHECK_TIME_MAX: Duration = Duration::from_millis(250);
/// Some clients dial again at once if a connection was accepted, however it ended. So a refusal over TCP that soon
/// follows another waits this long. A refusal in HTTP is a failed dial, after which clients wait by themselves.
pub(super) const REFUSAL_WAIT: Duration = Duration::from_secs(1);

pub(super) fn add(core: &mut Core, group: Key, stream: Stream, remote: SocketAddr) -> Key {
    let (sessions, moment) = (&mut core.sessions, core.watch.moment());
    let owner = FIRST_OWNER + sessions.links.next_key().index();
    let (socket, account) = core.rotation.add_dedicated(owner, owner);
    let limits = &sessions.groups[group.index()].limits;
    sessions.links.insert(SessionLink {
        session: None,
        group,
        limits: limits.clone(),
        remote,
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

/// Lets a link wait for the next thing that comes before its session. The steps of an accepted link share one time limit.
pub(super) fn wait_for(core: &mut Core, key: Key, awaited: Awaited) {
    let (link, who) = (&core.sessions.links[key.index()], PendingConnection::Session(key));
    let time = match awaited {
        Awaited::FirstByte => Some(HEALTH_CHECK_TIME_MAX),
        Awaited::Refusal => Some(REFUSAL_WAIT),
        _ if core.sessions.groups[link.group.index()].is_listener() => None,
        _ => Some(link.limits.handshake_time_max),
    };
    if let Some(time) = time {
        core.io.shared.acceptors.set_time(who, None, core.watch.moment().watched.plus(time));
    }
    core.sessions.set_stage(key, Stage::Opening { awaited, is_queued: false });
    match awaited {
        Awaited::Refusal => return core.io.shared.acceptors.await_nobody(who),
        Awaited::Tls { .. } => queue_tls(core, key),
        _ => {}
    }
    await_peer(core, key);
}

/// Notes that the next step is the other end's.
pub(super) fn await_peer(core: &mut Core, key: Key) {
    let used = core.clock.now().since(core.schedule.polled_at);
    core.io.shared.acceptors.await_step(PendingConnection::Session(key), &core.watch.moment(), used);
}

/// Lets a link wait among the handshakes of TLS.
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

pub(super) fn open(core: &mut Core, key: Key, request: Option<HttpRequest>) {
    let (moment, id) = (core.watch.moment(), SessionId { key, engine: core.sessions.engine });
    let (opened_at, active_at) = (moment.now, moment.watched);
    let position = core.sessions.links[key.index()].stream.position();
    let open =
        Open { opened_at, position, active_at, awaits_login_since: Some(active_at), ..Open::default() };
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
    (link.session, link.progress.heard_at) = (Some(session.clone()), moment.watched);
    if let Some(bytes) = link.limits.unsent_bytes_max {
        link.stream.limit_unsent(bytes);
        link.writing.unsent = Unsent::Limited;
    }
    group.open += 1;
    group.totals.opened += 1;
    if let Role::Dialler { has_failed, .. } = &mut group.role {
        *has_failed = false;
    }
    let (at, account) = (moment.now.plus(group.limits.ping_interval), link.account);
    core.sessions.pings.set(key.index(), (at, key));
    core.emit(HostEvent::Session(SessionNews::Opened(session)));
    core.rotation.await_event(account, core.events.last());
}
