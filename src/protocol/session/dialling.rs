//! The connection attempts of a session dialler: a non-blocking connect, and the start of the handshake. Each failure
//! schedules the next attempt with backoff, but the host gets `Failed` only once for each outage.

use std::time::Duration;

use super::{closing, opening, output};
use crate::collections::slots::Key;
use crate::rng;
use crate::state::Core;
use crate::state::events::{HostEvent, SessionNews};
use crate::state::peer::Failure;
use crate::state::sessions::{Arrival, Awaited, Group, Purpose, Role, Stage};
use crate::wire::session::http;

/// The time limit of one TCP connect. The kernel repeats a SYN at growing intervals, so a longer attempt would be slow
/// to find a server that has come back. A shorter one survives fewer lost SYNs.
const DIAL_TIME_MAX: Duration = Duration::from_secs(5);

/// Begins an attempt of the dialler with this key.
pub(super) fn dial(core: &mut Core, key: Key) {
    let to = core.sessions.groups[key.index()].address;
    match core.io.tcp().connect(to, core.sessions.links.next_key().index()) {
        Ok(Some(stream)) => {
            let link = opening::add(core, key, stream, to, Arrival::Dialled);
            core.sessions.set_link_timer(link, core.watch.moment().now.plus(DIAL_TIME_MAX));
        }
        Ok(None) if core.io.has_descriptors(1) => record_failure(core, key, Failure::Unreachable),
        Ok(None) | Err(_) => record_failure(core, key, Failure::NoSocket),
    }
}

/// Acts on the result of a link's TCP connect, if there is one yet.
pub(super) fn check_connect(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get(key) else { return };
    match link.stream.is_connected() {
        Some(true) if core.sessions.groups[link.group.index()].tls.is_some() => {
            opening::wait_for(core, key, Awaited::Tls { purpose: Purpose::Session });
        }
        Some(true) => connected(core, key),
        Some(false) => fail(core, key, Failure::Unreachable),
        None => {}
    }
}

/// Ends a TCP connect whose time is over, unless it has a result that no poll has reported yet.
pub(super) fn time_out(core: &mut Core, key: Key) {
    check_connect(core, key);
    if core.sessions.links.get(key).is_some_and(|link| matches!(link.stage, Stage::Connecting)) {
        fail(core, key, Failure::TimedOut);
    }
}

/// Goes on with a dialled link whose TCP connect and TLS handshake, if any, are done.
pub(super) fn connected(core: &mut Core, key: Key) {
    let link = &mut core.sessions.links[key.index()];
    let group = &core.sessions.groups[link.group.index()];
    match &group.role {
        Role::Dialler { target, host_name, .. } if group.scheme.is_websocket() => {
            let seed = rng::random();
            let out = link.output.tail(core.io.pool());
            http::emit_request((group.scheme, group.address), host_name.as_deref(), target, seed, out);
            opening::wait_for(core, key, Awaited::Response { seed });
            output::flush(core, key);
        }
        // The listener has asked for our certificate, and in TLS 1.3 may still reject it. A ping makes the listener
        // answer, so that a rejection is a failed dial and not a short session.
        _ if link.stream.was_asked() => {
            output::queue_ping(core, key);
            output::flush(core, key);
            opening::wait_for(core, key, Awaited::CertificateAccepted);
        }
        _ => opening::open(core, key, None),
    }
}

/// Closes the link with this key, and records its attempt as failed.
pub(super) fn fail(core: &mut Core, key: Key, failure: Failure) {
    let Some(link) = core.sessions.links.get(key) else { return };
    record_failure(core, link.group, failure);
    closing::remove(core, key);
}

/// Counts a failed attempt of the dialler with this key, reports it if it begins an outage, and schedules the next.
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
    let at = backoff.next_attempt(Some(failure), core.watch.moment().now);
    if !std::mem::replace(has_failed, true) {
        let news = SessionNews::Failed(channel.clone(), failure);
        core.emit(HostEvent::Session(news));
    }
    core.sessions.wake_group(key, at);
}
