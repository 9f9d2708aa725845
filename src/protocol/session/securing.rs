//! Drives the TLS handshakes of sessions, and closes the links whose certificates are no longer trusted.
//!
//! A handshake takes much processor time. So a readable link only joins a queue, and a scheduler task calls [`step`]
//! for one link at a time, within the turn budget.

use super::{closing, dialling, handshake, opening};
use crate::collections::slots::Key;
use crate::state::Core;
use crate::state::peer::Failure;
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{Awaited, Role, SessionLink, Stage};
use crate::tls::Side;

/// The most plaintext that is encrypted ahead of the socket: one full TLS record. More would take pushes out of the
/// queue, where they can still be replaced. Less would need more records and more writes.
const TLS_RECORD_BYTES: usize = 16 << 10;

/// Takes one step of a link's TLS handshake, if it is in one.
pub(crate) fn step(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let Stage::Opening { awaited: Awaited::Tls { purpose }, is_queued } = &mut link.stage else { return };
    let Some(group) = core.sessions.groups.get(link.group) else { return };
    let purpose = *purpose;
    *is_queued = false;
    let mut secured = Ok(());
    // The first step creates the TLS state. A listener waits for a byte, so that a health check allocates nothing.
    let settings_to_apply = if link.stream.is_secured() { None } else { group.tls.as_ref() };
    if let Some(tls) = settings_to_apply {
        let side = match (&group.role, link.stream.peek(&mut [0])) {
            (Role::Dialler { host_name, .. }, _) => {
                Side::Dialler { host: host_name.as_deref(), address: Some(group.address.ip()) }
            }
            (Role::Listener(_), Some(0)) => return,
            // A connection that ends without a byte is a health check.
            (Role::Listener(_), None) => return closing::remove(core, key),
            (Role::Listener(_), Some(_)) => Side::Listener,
        };
        secured = link.stream.secure(tls, side, TLS_RECORD_BYTES);
    }
    match secured.and_then(|()| link.stream.step_handshake()) {
        // The handshake needs further steps.
        Ok(false) => {
            let holds_input = link.stream.holds_input();
            // This end writes only after a whole flight of the peer's messages. So a write shows real progress, which a
            // peer cannot fake by trickling bytes.
            if link.stream.take_written() {
                opening::await_peer(core, key);
            }
            // The poller will not report this input again.
            if holds_input {
                opening::queue_tls(core, key);
            }
        }
        Ok(true) => {
            // Input may have come with the end of the handshake.
            core.rotation.note_readable(link.socket);
            if group.is_listener() {
                handshake::transport_ready(core, key, purpose);
            } else {
                dialling::connected(core, key);
            }
        }
        Err(failure) => handshake::fail_tls(core, key, failure, Failure::Tls(failure)),
    }
}

/// Ends every link whose peer the present TLS settings would reject. Returns how many of them were open sessions.
#[cfg_attr(not(feature = "tls"), allow(dead_code))]
pub(crate) fn close_untrusted(core: &mut Core) -> usize {
    let is_untrusted = |link: &SessionLink| {
        let tls = core.sessions.groups.get(link.group).and_then(|group| group.tls.as_ref());
        !link.is_closing() && tls.is_some_and(|tls| !link.stream.is_trusted_by(tls))
    };
    let untrusted = core.sessions.links.iter().filter(|(_, link)| is_untrusted(link));
    let mut count = 0;
    for (key, group) in untrusted.map(|(key, link)| (key, link.group)).collect::<Vec<_>>() {
        if closing::close(core, key, SessionEnd::Untrusted, "the certificate is no longer trusted".into()) {
            count += 1;
        } else {
            // The link was still in its handshake, so no close has scheduled a dialler's next attempt.
            closing::remove(core, key);
            core.sessions.wake_group(group, core.watch.moment().now);
        }
    }
    count
}
