//! The attempts of a session dialler.

use std::time::Duration;

use super::{closing, opening, output};
use crate::collections::slots::Key;
use crate::rng;
use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews};
use crate::state::peer::Failure;
use crate::state::sessions::{Awaited, Group, Role};
use crate::wire::session::http;

/// The time limit of one attempt to connect.
const DIAL_TIME_MAX: Duration = Duration::from_secs(5);

pub(super) fn dial(core: &mut Core, key: Key) {
    let to = core.sessions.groups[key.index()].address;
    match core.io.tcp().connect(to, core.sessions.links.next_key().index()) {
        Ok(Some(stream)) => {
            let link = opening::add(core, key, stream, to);
            core.sessions.set_link_timer(link, core.watch.moment().now.plus(DIAL_TIME_MAX));
        }
        Ok(None) if core.io.has_descriptors(1) => record_failure(core, key, Failure::Unreachable),
        Ok(None) | Err(_) => record_failure(core, key, Failure::NoSocket),
    }
}

/// Goes on with a dialled link if it is connected, or ends the attempt if it has failed or `is_late`.
pub(super) fn check_connect(core: &mut Core, key: Key, is_late: bool) {
    let Some(link) = core.sessions.links.get(key) else { return };
    match link.stream.is_connected() {
        Some(true) if core.sessions.groups[link.group.index()].tls.is_some() => {
            opening::wait_for(core, key, Awaited::Tls { is_check: false });
        }
        Some(true) => connected(core, key),
        Some(false) => fail(core, key, Failure::Unreachable),
        None if is_late => fail(core, key, Failure::TimedOut),
        None => {}
    }
}

/// Goes on when the link can carry the bytes of a session.
pub(super) fn connected(core: &mut Core, key: Key) {
    let link = &mut core.sessions.links[key.index()];
    let group = &core.sessions.groups[link.group.index()];
    let (true, Role::Dialler { target, host_name, .. }) = (group.scheme.is_websocket(), &group.role) else {
        if link.stream.was_asked() {
            output::queue_ping(core, key);
            output::flush(core, key);
            return opening::wait_for(core, key, Awaited::CertificateAccepted);
        }
        return opening::open(core, key, None);
    };
    let seed = rng::random();
    http::emit_request(
        (group.scheme, group.address),
        host_name.as_deref(),
        target,
        seed,
        link.output.tail(core.io.pool()),
    );
    opening::wait_for(core, key, Awaited::Response { seed });
    output::flush(core, key);
}

/// Ends the attempt of this link.
pub(super) fn fail(core: &mut Core, key: Key, failure: Failure) {
    let Some(link) = core.sessions.links.get(key) else { return };
    record_failure(core, link.group, failure);
    closing::remove(core, key);
}

pub(super) fn record_failure(core: &mut Core, key: Key, failure: Failure) {
    let Some(Group { role: Role::Dialler { backoff, has_failed, .. }, channel, totals, .. }) =
        core.sessions.groups.get_mut(key)
    else {
        return;
    };
    totals.failed += 1;
    if let Failure::Tls(failure) = failure {
        totals.tls_failed.count(failure);
    }
    let at = backoff.next_attempt(core.watch.moment().now);
    if !std::mem::replace(has_failed, true) {
        let news = SessionNews::Failed(channel.clone(), failure);
        core.emit(HostEvent::Session(news));
    }
    core.sessions.wake_group(key, at);
}
