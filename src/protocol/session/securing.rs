//! Sessions under TLS: the steps of their handshakes, and whether their other ends are still trusted.

use super::{closing, dialling, handshake};
use crate::collections::slots::Key;
use crate::io::TlsStep;
use crate::logs::About;
use crate::state::Core;
use crate::state::peer::Failure;
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{Awaited, Role, SessionLink, Stage};
use crate::tls::{self, Side, TlsFailure};

/// The most plain text that is encrypted before the socket has taken the earlier: one record. Later pushes stay in the
/// queue, where they can be replaced.
const BATCH_BYTES: usize = 16 << 10;

pub(super) fn begin(core: &mut Core, key: Key, is_check: bool) {
    handshake::wait_for(core, key, Awaited::Tls { is_check });
    queue(core, key);
}

pub(super) fn queue(core: &mut Core, key: Key) {
    if !std::mem::replace(&mut core.sessions.links[key.index()].is_queued, true) {
        core.io.shared.acceptors.queue_handshake(TlsStep::Session(key));
    }
}

pub(crate) fn step(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    link.is_queued = false;
    let (Stage::Opening(Awaited::Tls { is_check }), Some(group)) =
        (link.stage, core.sessions.groups.get(link.group))
    else {
        return;
    };
    let mut secured = Ok(());
    if let Some(tls) = group.tls.as_ref().filter(|_| !link.stream.is_secured()) {
        let side = match (&group.role, link.stream.peek(&mut [0])) {
            (Role::Dialler { host_name, .. }, _) => {
                Side::Dialler { host: host_name.as_deref(), address: Some(group.address.ip()) }
            }
            (Role::Listener(_), Some(0)) => return,
            // A connection that ends without a byte is a health check.
            (Role::Listener(_), None) => return closing::remove(core, key),
            (Role::Listener(_), Some(_)) => Side::Listener,
        };
        secured = link.stream.secure(tls, side, BATCH_BYTES);
    }
    match secured.and_then(|()| link.stream.step_handshake()) {
        Ok(false) if link.stream.holds_input() => queue(core, key),
        // The time limit waits for a queued step, so a trickle of bytes could put it off again and again.
        Ok(false)
            if core.watch.moment().watched >= link.heard_at.plus(2 * link.limits.handshake_time_max) =>
        {
            time_out(core, key);
        }
        Ok(false) => {}
        Ok(true) => {
            // Input may have come with the end of the handshake.
            core.rotation.note_readable(link.socket);
            if group.is_listener() {
                handshake::go_on(core, key, is_check);
            } else {
                dialling::connected(core, key);
            }
        }
        Err(failure) if group.is_listener() => refuse(core, key, failure),
        Err(failure) => dialling::fail(core, key, Failure::Tls(failure)),
    }
}

pub(super) fn time_out(core: &mut Core, key: Key) {
    if core.sessions.groups[core.sessions.links[key.index()].group.index()].is_listener() {
        refuse(core, key, TlsFailure::CutOff);
    } else {
        dialling::fail(core, key, Failure::TimedOut);
    }
}

fn refuse(core: &mut Core, key: Key, failure: TlsFailure) {
    let group = core.sessions.links[key.index()].group;
    core.sessions.groups[group.index()].totals.failed += 1;
    count(core, group, failure);
    closing::remove(core, key);
}

fn count(core: &mut Core, group: Key, failure: TlsFailure) {
    let (now, group) = (core.watch.moment().now, &mut core.sessions.groups[group.index()]);
    group.totals.tls_failed.count(failure);
    core.stats.counters.tls_failures += 1;
    let channel = &group.channel;
    core.logs.detail(now, About::Session, format_args!("sessions {channel}: a connection fails: {failure}"));
}

/// Counts or reports that the other end uses TLS and this end does not, if these malformed bytes show that.
/// Returns the text with which a dialled session ends then.
pub(crate) fn note_unwanted(core: &mut Core, key: Key, bytes: &[u8]) -> Option<&'static str> {
    let link = core.sessions.links.get(key).filter(|link| tls::begins(bytes) && !link.stream.is_secured());
    match link.and_then(|link| Some((link.group, core.sessions.groups.get(link.group)?.is_listener()))) {
        Some((group, true)) => count(core, group, TlsFailure::TlsWanted),
        Some((group, false)) => {
            dialling::failed(core, group, Failure::Tls(TlsFailure::TlsWanted));
            return Some("it wants TLS, at a tls:// endpoint");
        }
        None => {}
    }
    None
}

/// Ends every link that the present settings would not let in. Returns how many of them were sessions.
#[cfg_attr(not(feature = "tls"), allow(dead_code))]
pub(crate) fn close_untrusted(core: &mut Core) -> usize {
    let is_untrusted = |link: &SessionLink| {
        let tls = core.sessions.groups.get(link.group).and_then(|group| group.tls.as_ref());
        link.stage != Stage::Closing && tls.is_some_and(|tls| !link.stream.is_trusted_by(tls))
    };
    let untrusted = core.sessions.links.iter().filter(|(_, link)| is_untrusted(link));
    let mut count = 0;
    for (key, group) in untrusted.map(|(key, link)| (key, link.group)).collect::<Vec<_>>() {
        if closing::close(core, key, SessionEnd::Untrusted, "the certificate is no longer trusted".into()) {
            count += 1;
        } else {
            closing::remove(core, key);
            core.sessions.wake_group(group, core.watch.moment().now);
        }
    }
    count
}
