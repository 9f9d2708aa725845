//! The start of a session: a listener accepts or refuses it, or a dialler connects.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::closing;
use crate::collections::slots::Key;
use crate::io::tcp::{Accept, Stream};
use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews};
use crate::state::peer::Failure;
use crate::state::session_view::{Session, SessionId};
use crate::state::sessions::{Backlog, FIRST_OWNER, InputEnd, Link, Origin, Role, Stage, Timer};
use crate::wire::session::CloseReason;

/// The most connections that a listener accepts in one turn.
const ACCEPTS_PER_TURN_MAX: usize = 64;
/// How long a listener rests when the process has no file descriptor left.
const REST: Duration = Duration::from_millis(100);
/// The time limit of one attempt to connect.
const DIAL_TIME_MAX: Duration = Duration::from_secs(5);

/// Lets a listener accept, or a dialler dial. Returns whether more connections may wait.
pub(super) fn act(core: &mut Core, key: Key) -> bool {
    let Some(origin) = core.sessions.origins.get_mut(key) else { return false };
    origin.is_due = false;
    if let Role::Listener(_) = origin.role {
        return (0..ACCEPTS_PER_TURN_MAX).all(|_| accept(core, key));
    }
    let to = origin.address;
    match core.io.tcp().connect(to, core.sessions.links.next_key().index()) {
        Ok(stream) => {
            let link = add(core, key, stream, to);
            core.sessions.set_timer(core.watch.moment().now.plus(DIAL_TIME_MAX), Timer::Dial(link));
        }
        Err(_) if core.io.has_descriptors(1) => failed(core, key, Failure::Unreachable),
        Err(_) => failed(core, key, Failure::NoSocket),
    }
    false
}

/// Accepts one connection. Returns whether another may wait.
fn accept(core: &mut Core, key: Key) -> bool {
    let now = core.watch.moment().now;
    let Some(Origin { role: Role::Listener(listener), open: count, limits, totals, is_draining, .. }) =
        core.sessions.origins.get_mut(key)
    else {
        return false;
    };
    let (stream, remote) = match core.io.tcp().accept(listener, core.sessions.links.next_key().index()) {
        Accept::Stream(stream, remote) => (stream, remote),
        Accept::Empty => return false,
        Accept::Gone => return true,
        Accept::Failing => {
            core.sessions.wake_origin(key, now.plus(REST));
            return false;
        }
        Accept::Exhausted => {
            core.file_descriptors.note_missed();
            core.sessions.wake_origin(key, now.plus(REST));
            return false;
        }
    };
    let refusal = if core.host_state.takes_work() && !*is_draining {
        (*count >= limits.sessions_max).then_some("too many sessions")
    } else {
        Some("the server takes no new sessions")
    };
    totals.failed += u64::from(refusal.is_some());
    let link = add(core, key, stream, remote);
    match refusal {
        Some(text) => {
            closing::linger(core, link, Some((CloseReason::Drain, text)), now.plus(closing::LINGER));
        }
        None => open(core, link),
    }
    true
}

/// Opens a dialled session if it is connected, or ends the attempt if it has failed or `is_late`.
pub(super) fn check_dial(core: &mut Core, key: Key, is_late: bool) {
    let Some(link) = core.sessions.links.get(key) else { return };
    let failure = match link.stream.is_connected() {
        Some(true) => return open(core, key),
        Some(false) => Failure::Unreachable,
        None if is_late => Failure::TimedOut,
        None => return,
    };
    failed(core, link.origin, failure);
    closing::remove(core, key);
}

fn failed(core: &mut Core, key: Key, failure: Failure) {
    let Some(Origin { role: Role::Dialler { backoff, has_failed }, channel, totals, .. }) =
        core.sessions.origins.get_mut(key)
    else {
        return;
    };
    totals.failed += 1;
    let at = backoff.next_attempt(core.watch.moment().now);
    if !std::mem::replace(has_failed, true) {
        let news = SessionNews::Failed(channel.clone(), failure);
        core.tell(HostEvent::Session(news));
    }
    core.sessions.wake_origin(key, at);
}

fn add(core: &mut Core, origin: Key, stream: Stream, remote: SocketAddr) -> Key {
    let (sessions, moment) = (&mut core.sessions, core.watch.moment());
    let id = SessionId { key: sessions.links.next_key(), engine: sessions.engine };
    let Origin { channel, role, .. } = &sessions.origins[origin.index()];
    let session = Arc::new(Session {
        id,
        channel: channel.clone(),
        remote,
        is_dialled: matches!(role, Role::Dialler { .. }),
    });
    let owner = FIRST_OWNER + id.key.index();
    let (lane, account) = core.rotation.add_dedicated(owner, owner);
    sessions.links.insert(Link {
        session,
        origin,
        stream,
        stage: Stage::Connecting,
        lane,
        account,
        input: Backlog::default(),
        output: Backlog::default(),
        input_end: InputEnd::Unknown,
        opened_at: moment.now,
        heard_at: moment.watched,
        pings: 0,
        unfinished_since: None,
        stuck_since: None,
        wants_room: false,
    })
}

fn open(core: &mut Core, key: Key) {
    let moment = core.watch.moment();
    if let Some(link) = core.sessions.links.get_mut(key) {
        (link.stage, link.opened_at, link.heard_at) = (Stage::Open, moment.now, moment.watched);
    }
    let Some((link, origin)) = core.sessions.open(key) else { return };
    origin.open += 1;
    origin.totals.opened += 1;
    if let Role::Dialler { has_failed, .. } = &mut origin.role {
        *has_failed = false;
    }
    let (news, at) =
        (SessionNews::Opened(link.session.clone()), moment.now.plus(origin.limits.ping_interval));
    core.sessions.set_timer(at, Timer::Beat(key));
    core.tell(HostEvent::Session(news));
}
