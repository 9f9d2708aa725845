//! What comes between a connection and its session: the PROXY header, the limit of an address, TLS, health checks,
//! and the upgrade to WebSocket. The host hears of none of it, and a health check costs no allocation.

use std::net::SocketAddr;

use super::opening::{self, REFUSAL_WAIT, wait_for};
use super::{closing, dialling, output};
use crate::collections::slots::Key;
use crate::logs::About;
use crate::rng;
use crate::state::Core;
use crate::state::peer::Failure;
use crate::state::session_view::HttpRequest;
use crate::state::sessions::{Awaited, Claim, InputEnd, Role, SessionLink};
use crate::tls::{self, TlsFailure};
use crate::wire::session::http::{self, Request, Status};
use crate::wire::session::proxy;
use crate::wire::session::websocket::WebSocket;

const TOO_MANY: &str = "too many sessions of this address";

/// Begins with an accepted connection.
pub(super) fn begin(core: &mut Core, key: Key) {
    let link = &core.sessions.links[key.index()];
    if link.limits.has_proxy_protocol {
        wait_for(core, key, Awaited::ProxyHeader);
    } else {
        identify(core, key, Some(link.remote));
    }
}

/// Goes on when the client's address is known. A load balancer names none for a connection of its own.
fn identify(core: &mut Core, key: Key, client: Option<SocketAddr>) {
    let link = &mut core.sessions.links[key.index()];
    let group = &mut core.sessions.groups[link.group.index()];
    link.remote = client.unwrap_or(link.remote);
    link.remote.set_ip(link.remote.ip().to_canonical());
    if let Some((port, max)) = group.port().zip(client.and(link.limits.sessions_per_address_max)) {
        link.claim = port.addresses.claim(link.remote.ip(), max, &[Claim::Admitted, Claim::Closing]);
        if link.claim.is_none() {
            return drop_bad(core, key);
        }
    }
    if group.tls.is_some() {
        wait_for(core, key, Awaited::Tls { is_check: client.is_none() });
    } else {
        transport_ready(core, key, client.is_none());
    }
}

/// Goes on when an accepted link can carry the bytes of a session.
pub(super) fn transport_ready(core: &mut Core, key: Key, is_check: bool) {
    let link = &core.sessions.links[key.index()];
    let group = &core.sessions.groups[link.group.index()];
    match (link.claim == Some(Claim::Closing), group.scheme.is_websocket()) {
        (true, true) => opening::refuse(core, key, Status::TooManyRequests, TOO_MANY),
        (true, false) => wait_for(core, key, Awaited::Refusal),
        (false, true) => wait_for(core, key, Awaited::Request),
        (false, false) if link.limits.has_tcp_checks || is_check => wait_for(core, key, Awaited::FirstByte),
        (false, false) => admit(core, key),
    }
}

/// Opens a session over TCP, or refuses it, or puts its refusal off.
fn admit(core: &mut Core, key: Key) {
    let (link, moment) = (&core.sessions.links[key.index()], core.watch.moment());
    let group = &mut core.sessions.groups[link.group.index()];
    if let Some(port) = group.refusal(core.host.state).and(group.port()) {
        if moment.now < port.next_refusal_at && link.awaited() != Some(Awaited::Refusal) {
            return wait_for(core, key, Awaited::Refusal);
        }
        port.next_refusal_at = moment.now.plus(REFUSAL_WAIT);
    }
    if opening::admit_or_refuse(core, key) {
        opening::open(core, key, None);
    }
}

/// Counts a connection as refused, and closes it without an answer.
pub(crate) fn drop_bad(core: &mut Core, key: Key) {
    let group = core.sessions.links[key.index()].group;
    core.sessions.groups[group.index()].totals.failed += 1;
    closing::remove(core, key);
}

/// Does the same for a connection whose handshake of TLS has failed, or ends the attempt of a dialler.
pub(super) fn fail_tls(core: &mut Core, key: Key, failure: TlsFailure, of_dialler: Failure) {
    let group = core.sessions.links[key.index()].group;
    if core.sessions.groups[group.index()].is_listener() {
        count_tls_failure(core, group, failure);
        drop_bad(core, key);
    } else {
        dialling::fail(core, key, of_dialler);
    }
}

fn count_tls_failure(core: &mut Core, group: Key, failure: TlsFailure) {
    let (now, group) = (core.watch.moment().now, &mut core.sessions.groups[group.index()]);
    group.totals.tls_failed.count(failure);
    core.stats.counters.tls_failures += 1;
    let channel = &group.channel;
    core.logs.detail(now, About::Session, format_args!("sessions {channel}: a connection fails: {failure}"));
}

/// Counts or reports that the other end uses TLS and this end does not, if these malformed bytes show that.
/// Returns the text with which a dialled session ends then.
pub(crate) fn note_unwanted_tls(core: &mut Core, key: Key, bytes: &[u8]) -> Option<&'static str> {
    let group =
        core.sessions.links.get(key).filter(|link| tls::begins(bytes) && !link.stream.is_secured())?.group;
    if core.sessions.groups.get(group)?.is_listener() {
        count_tls_failure(core, group, TlsFailure::TlsWanted);
        return None;
    }
    dialling::record_failure(core, group, Failure::Tls(TlsFailure::TlsWanted));
    Some("it wants TLS, at a tls:// endpoint")
}

/// Takes one step with the input that has come. Returns whether the socket may have more for another.
pub(crate) fn advance(core: &mut Core, key: Key, scratch: &mut [u8]) -> bool {
    let link = &mut core.sessions.links[key.index()];
    let Some(awaited) = link.awaited() else { return true };
    let read = match awaited {
        Awaited::Refusal => link.stream.peek(&mut scratch[..1]),
        Awaited::Tls { .. } => {
            opening::queue_tls(core, key);
            return false;
        }
        // What follows the header may belong to TLS, so it must stay in the socket.
        Awaited::ProxyHeader => link.stream.peek(&mut scratch[..proxy::HEADER_BYTES_MAX]),
        Awaited::FirstByte if !link.stream.is_secured() => link.stream.peek(&mut scratch[..1]),
        Awaited::FirstByte | Awaited::CertificateAccepted | Awaited::Request | Awaited::Response { .. } => {
            link.stream.read(scratch)
        }
    };
    match (read, awaited) {
        (Some(0), _) | (Some(_), Awaited::Refusal) => return false,
        (None, Awaited::Response { .. } | Awaited::CertificateAccepted) => {
            let failure = link.stream.failure().map_or(Failure::Unreachable, Failure::Tls);
            dialling::fail(core, key, failure);
        }
        (None, _) => closing::remove(core, key),
        (Some(bytes), Awaited::FirstByte | Awaited::CertificateAccepted) => {
            if link.stream.is_secured() {
                link.input.append(&scratch[..bytes], core.io.pool());
            }
            if awaited == Awaited::FirstByte { admit(core, key) } else { opening::open(core, key, None) }
        }
        (Some(bytes), Awaited::ProxyHeader) => match proxy::parse(&scratch[..bytes]) {
            Ok(Some(header)) => {
                link.stream.read(&mut scratch[..header.bytes]);
                identify(core, key, header.client);
            }
            Ok(None) if link.reading.end == InputEnd::Unknown => return false,
            Ok(None) | Err(_) => drop_bad(core, key),
        },
        (Some(bytes), _) => take_head(core, key, awaited, &mut scratch[..bytes]),
    }
    true
}

/// Adds `new` to the head of an HTTP request or response, and acts if that is whole.
fn take_head(core: &mut Core, key: Key, awaited: Awaited, new: &mut [u8]) {
    let mut head = std::mem::take(&mut core.sessions.links[key.index()].input);
    head.append(new, core.io.pool());
    let upgraded = match awaited {
        Awaited::Response { seed } => take_response(core, key, head.bytes(), seed),
        _ => take_request(core, key, head.bytes()),
    };
    let (all, link) = (head.bytes().len(), core.sessions.links.get_mut(key));
    match link {
        Some(link) if link.awaited() == Some(awaited) => link.input = head,
        link => {
            head.consume(all, core.io.pool());
            let Some((SessionLink { websocket: Some(websocket), input, .. }, length)) = link.zip(upgraded)
            else {
                return;
            };
            let behind = new.len() - (all - length);
            let frames = &mut new[behind..];
            let range = websocket.decode(frames);
            input.append(&frames[range], core.io.pool());
        }
    }
}

/// Returns the length of the request if it has opened the session.
fn take_request(core: &mut Core, key: Key, head: &[u8]) -> Option<usize> {
    let group = core.sessions.links[key.index()].group;
    let port = core.sessions.groups[group.index()].port();
    match http::parse_request(head, port.map_or(&[], |port| &port.subprotocols)) {
        Ok(None) => {}
        Err((status, text)) => {
            note_unwanted_tls(core, key, head);
            opening::refuse(core, key, status, text);
        }
        Ok(Some((Request::Check { wants_body }, _))) => {
            let is_serving = core.sessions.groups[group.index()].state(core.host.state).takes_work();
            let (status, text) =
                if is_serving { (Status::Ok, "serving") } else { (Status::Unavailable, "not serving") };
            output::append(core, key, |_, out| http::emit_response(status, text, wants_body, out));
            closing::linger(core, key, closing::LINGER);
        }
        Ok(Some((Request::Upgrade(upgrade), length))) => {
            if opening::admit_or_refuse(core, key) {
                output::append(core, key, |_, out| http::emit_acceptance(&upgrade, out));
                core.sessions.links[key.index()].websocket = Some(Box::new(WebSocket::new(None)));
                let request = HttpRequest {
                    target: upgrade.target.into(),
                    origin: upgrade.origin.map(Into::into),
                    subprotocol: upgrade.subprotocol.map(Into::into),
                };
                opening::open(core, key, Some(request));
                return Some(length);
            }
        }
    }
    None
}

/// Returns the length of the response if it has opened the session.
fn take_response(core: &mut Core, key: Key, head: &[u8], seed: u64) -> Option<usize> {
    let parsed = http::parse_response(head, seed);
    let otherwise = if tls::begins(head) { Failure::Tls(TlsFailure::TlsWanted) } else { Failure::Protocol };
    let failed = |status: &Option<u16>| {
        dialling::fail(core, key, status.map_or(otherwise, Failure::HttpStatus));
    };
    let length = parsed.inspect_err(failed).ok()??;
    let link = &mut core.sessions.links[key.index()];
    link.websocket = Some(Box::new(WebSocket::new(Some(rng::random()))));
    let Role::Dialler { target, .. } = &core.sessions.groups[link.group.index()].role else { return None };
    let request = HttpRequest { target: target.clone(), origin: None, subprotocol: None };
    opening::open(core, key, Some(request));
    Some(length)
}

/// Ends a wait whose time is over.
pub(crate) fn time_out(core: &mut Core, key: Key) {
    let link = &core.sessions.links[key.index()];
    let Some(awaited) = link.awaited() else { return };
    match awaited {
        Awaited::Refusal if link.claim == Some(Claim::Closing) => {
            opening::refuse(core, key, Status::TooManyRequests, TOO_MANY);
        }
        Awaited::FirstByte | Awaited::Refusal => admit(core, key),
        Awaited::Response { .. } | Awaited::CertificateAccepted => {
            dialling::fail(core, key, Failure::TimedOut)
        }
        Awaited::Tls { .. } => fail_tls(core, key, TlsFailure::CutOff, Failure::TimedOut),
        Awaited::Request if !link.input.is_empty() => {
            opening::refuse(core, key, Status::RequestTimeout, "the request stayed unfinished");
        }
        Awaited::Request | Awaited::ProxyHeader => drop_bad(core, key),
    }
}
