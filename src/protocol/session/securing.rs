//! Sessions under TLS: the steps of their handshakes, and whether their other ends are still trusted.

use super::{closing, dialling, handshake, opening};
use crate::collections::slots::Key;
use crate::state::Core;
use crate::state::peer::Failure;
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{Awaited, Role, SessionLink, Stage};
use crate::tls::Side;

/// The most plain text that is encrypted before the socket has taken the earlier: one record. Later pushes stay in the
/// queue, where they can be replaced.
const TLS_RECORD_BYTES: usize = 16 << 10;

pub(crate) fn step(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let (Stage::Opening { awaited: Awaited::Tls { is_check }, is_queued }, Some(group)) =
        (&mut link.stage, core.sessions.groups.get(link.group))
    else {
        return;
    };
    let is_check = *is_check;
    *is_queued = false;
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
        secured = link.stream.secure(tls, side, TLS_RECORD_BYTES);
    }
    match secured.and_then(|()| link.stream.step_handshake()) {
        Ok(false) => {
            let holds_input = link.stream.holds_input();
            // A handshake of TLS has few answers, and each follows a whole step of the other end.
            if link.stream.take_written() {
                opening::await_peer(core, key);
            }
            if holds_input {
                opening::queue_tls(core, key);
            }
        }
        Ok(true) => {
            // Input may have come with the end of the handshake.
            core.rotation.note_readable(link.socket);
            if group.is_listener() {
                handshake::transport_ready(core, key, is_check);
            } else {
                dialling::connected(core, key);
            }
        }
        Err(failure) => handshake::fail_tls(core, key, failure, Failure::Tls(failure)),
    }
}

/// Ends every link that the present settings would not let in. Returns how many of them were sessions.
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
            closing::remove(core, key);
            core.sessions.wake_group(group, core.watch.moment().now);
        }
    }
    count
}
