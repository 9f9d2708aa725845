//! The start of a link, and the moment when it becomes a session or is refused.

use std::net::SocketAddr;
use std::sync::Arc;

use super::{closing, output};
use crate::clock::ClockTime;
use crate::collections::slots::Key;
use crate::io::tcp::Stream;
use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews};
use crate::state::session_view::{HttpRequest, Session, SessionId};
use crate::state::sessions::{Backlog, FIRST_OWNER, InputEnd, Output, Progress, Role, SessionLink, Stage};
use crate::wire::session::CloseReason;
use crate::wire::session::http::{self, Status};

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
        reserved: 0,
        wanted: 0,
        emptied_at: ClockTime::START,
        caught_up_at: ClockTime::START,
        held_until: None,
        scanned: 0,
        output: Output::default(),
        progress: Progress::new(moment.watched),
        overdraft: 0,
        queue_memory: 0,
        is_latecomer: false,

        input_end: InputEnd::Unknown,
        opened_at: moment.now,
        awaited_since: moment.watched,
        heard_at: moment.watched,
        pings: 0,
        used_at: moment.watched,
        anonymous_since: None,
        unfinished_since: None,
        unfinished_bytes: 0,
        trickled_at: moment.watched,
        full_since: None,
        stepped_at: None,
        lingers_until: None,
        late_bytes: 0,
        counted_bytes: None,
        pongs_owed: 0,
        is_holding: false,
        is_rationed: limits.input_budget_bytes.is_some(),
        is_unread: false,
        leaves_much: false,
        has_spoken: false,
        has_asked: false,
        had_last_share: false,
        wants_room: false,
        has_latest: false,
        is_unsent_limited: false,
        is_queued: false,
        is_unflushed: false,
    })
}

/// Refuses an accepted connection if its listener takes no session now. Returns whether it may open.
pub(super) fn is_welcome(core: &mut Core, key: Key) -> bool {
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
    core.sessions.set_stage(key, Stage::Open);
    let Some((link, group)) = core.sessions.open(key) else { return };
    let session = Arc::new(Session {
        id,
        channel: group.channel.clone(),
        remote: link.remote,
        is_dialled: !group.is_listener(),
        request: request.map(Arc::new),
        certificate: link.stream.certificate(),
    });
    (link.opened_at, link.heard_at, link.used_at) = (moment.now, moment.watched, moment.watched);
    (link.session, link.anonymous_since) = (Some(session.clone()), Some(moment.watched));
    if let Some(bytes) = link.limits.unsent_bytes_max {
        link.stream.limit_unsent(bytes);
        link.is_unsent_limited = true;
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
