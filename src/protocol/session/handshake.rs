//! The state machine between a TCP connection and its session. [`Awaited`] is the state, [`advance`] handles input, and
//! [`time_out`] handles the end of a wait. A link skips the parts that its settings do not ask for:
//!
//! ```text
//! accepted: PROXY header -> address limit -> TLS -+-> HTTP request (WebSocket) -------+-> open or refuse
//!                                                 +-> first byte (TCP health checks) -+
//!
//! dialled:  TLS -+-> HTTP response (WebSocket) -+-> open or fail
//!                +-> certificate accepted ------+
//! ```
//!
//! Anyone can connect to a listener, and load balancers do so all the time. So the host gets no event for an accepted
//! link before it opens, and a health check costs no allocation.

use std::net::SocketAddr;

use super::opening::{self, REFUSAL_WAIT, refuse_silently, wait_for};
use super::{closing, dialling, displacing, output};
use crate::collections::slots::Key;
use crate::logs::{About, anonymous};
use crate::protocol::strangers::{self, Misconduct};
use crate::rng;
use crate::state::Core;
use crate::state::peer::Failure;
use crate::state::session_view::HttpRequest;
use crate::state::sessions::{Arrival, Awaited, Claim, Group, InputEnd, Purpose, Role};
use crate::tls::{self, TlsFailure};
use crate::wire::session::http::{self, Request, Status, Upgrade};
use crate::wire::session::proxy;
use crate::wire::session::websocket::WebSocket;

const TOO_MANY: &str = "too many sessions of this address";

/// Begins the handshake of an accepted connection.
pub(super) fn begin(core: &mut Core, key: Key) {
    let link = &core.sessions.links[key.index()];
    if link.limits.has_proxy_protocol {
        wait_for(core, key, Awaited::ProxyHeader);
    } else {
        identify(core, key, Some(link.remote));
    }
}

/// Records the client's address, applies the limit for that address, and goes on to TLS. `client` is `None` for a load
/// balancer's own connection, which has no such limit.
fn identify(core: &mut Core, key: Key, client: Option<SocketAddr>) {
    let link = &mut core.sessions.links[key.index()];
    let group = &mut core.sessions.groups[link.group.index()];
    link.remote = client.unwrap_or(link.remote);
    // An IPv6 listener sees IPv4 clients at mapped addresses, which would all count as one /64.
    link.remote.set_ip(link.remote.ip().to_canonical());
    if let Some((port, max)) = group.port().zip(client.and(link.limits.sessions_per_address_max)) {
        // A client beyond the limit goes on as `Closing`, to be told why it is refused. If its address has too many of
        // those as well, it gets no answer.
        link.claim = port.addresses.claim(link.remote.ip(), max, &[Claim::Admitted, Claim::Closing]);
        if link.claim.is_none() {
            return refuse_silently(core, key);
        }
    }
    if let (Arrival::Borrowing(_), Some(_)) = (link.arrival, client) {
        let is_refused = link.claim == Some(Claim::Closing) || group.refusal(core.host.state).is_some();
        if is_refused || displacing::victim_of(core, key).is_none() {
            return refuse_silently(core, key);
        }
    }
    let group = &core.sessions.groups[core.sessions.links[key.index()].group.index()];
    let purpose = if client.is_some() { Purpose::Session } else { Purpose::HealthCheck };
    if group.tls.is_some() {
        wait_for(core, key, Awaited::Tls { purpose });
    } else {
        transport_ready(core, key, purpose);
    }
}

/// Goes on with an accepted link whose PROXY header and TLS handshake, if any, are done.
pub(super) fn transport_ready(core: &mut Core, key: Key, purpose: Purpose) {
    let link = &core.sessions.links[key.index()];
    let is_websocket = core.sessions.groups[link.group.index()].scheme.is_websocket();
    let exceeds_address_limit = link.claim == Some(Claim::Closing);
    let may_be_health_check = link.limits.has_tcp_checks || purpose == Purpose::HealthCheck;
    if exceeds_address_limit && is_websocket {
        opening::refuse(core, key, Status::TooManyRequests, TOO_MANY);
    } else if exceeds_address_limit {
        wait_for(core, key, Awaited::Refusal);
    } else if is_websocket {
        wait_for(core, key, Awaited::Request);
    } else if may_be_health_check {
        wait_for(core, key, Awaited::FirstByte);
    } else {
        admit(core, key);
    }
}

/// Opens or refuses a session without WebSocket. A refusal within [`REFUSAL_WAIT`] of the last one is delayed once, to
/// slow down clients that redial immediately.
fn admit(core: &mut Core, key: Key) {
    let link = &core.sessions.links[key.index()];
    let moment = core.watch.moment();
    let group = &mut core.sessions.groups[link.group.index()];
    if let Some(port) = group.refusal(core.host.state).and(group.port()) {
        let has_waited = link.awaited() == Some(Awaited::Refusal);
        if moment.now < port.next_refusal_at && !has_waited {
            return wait_for(core, key, Awaited::Refusal);
        }
        port.next_refusal_at = moment.now.plus(REFUSAL_WAIT);
    }
    if opening::admit_or_refuse(core, key) && displacing::repay(core, key) {
        opening::open(core, key, None);
    }
}

/// Closes a link whose TLS handshake has failed. A listener counts `failure`, and a dialler reports `dial_failure`.
pub(super) fn fail_tls(core: &mut Core, key: Key, failure: TlsFailure, dial_failure: Failure) {
    let group = core.sessions.links[key.index()].group;
    if core.sessions.groups[group.index()].is_listener() {
        count_tls_failure(core, group, failure);
        refuse_silently(core, key);
    } else {
        dialling::fail(core, key, dial_failure);
    }
}

fn count_tls_failure(core: &mut Core, key: Key, failure: TlsFailure) {
    let now = core.watch.moment().now;
    let group = &mut core.sessions.groups[key.index()];
    group.totals.tls_failed.count(failure);
    core.stats.counters.tls_failures += 1;
    let channel = &group.channel;
    core.logs.detail(now, About::Session, format_args!("sessions {channel}: a connection fails: {failure}"));
    // That is a stall, which has its own line, or a peer that has left.
    if failure != TlsFailure::CutOff {
        log_stranger(core, key, Misconduct::Tls(failure));
    }
}

/// Logs why the listener with this key closes a connection.
fn log_stranger(core: &mut Core, key: Key, what: Misconduct) {
    if let Group { role: Role::Listener(port), channel, .. } = &mut core.sessions.groups[key.index()] {
        strangers::log((&mut core.logs, core.watch.moment().now), channel, &mut port.strangers, what);
    }
}

/// Closes a connection whose slot its full listener needs.
pub(crate) fn evict(core: &mut Core, key: Key) {
    log_stranger(core, core.sessions.links[key.index()].group, Misconduct::Stall);
    refuse_silently(core, key);
}

/// Diagnoses a peer that speaks TLS to a plain endpoint, if these malformed `bytes` look like TLS. A listener counts
/// that. A dialler reports it, and gets back the text for the end of its session.
pub(crate) fn note_unwanted_tls(core: &mut Core, key: Key, bytes: &[u8]) -> Option<&'static str> {
    let link = core.sessions.links.get(key)?;
    if !tls::begins(bytes) || link.stream.is_secured() {
        return None;
    }
    let group = link.group;
    if core.sessions.groups.get(group)?.is_listener() {
        count_tls_failure(core, group, TlsFailure::TlsWanted);
        return None;
    }
    dialling::record_failure(core, group, Failure::Tls(TlsFailure::TlsWanted));
    Some("it wants TLS, at a tls:// endpoint")
}

/// Reads once, and advances a link's handshake. Returns false if another call is useless until the link is woken again.
pub(crate) fn advance(core: &mut Core, key: Key, scratch: &mut [u8]) -> bool {
    let link = &mut core.sessions.links[key.index()];
    let Some(awaited) = link.awaited() else { return true };
    let read = match awaited {
        // Only to notice a client that has closed. Its input must stay, because it may yet be admitted.
        Awaited::Refusal => link.stream.peek(&mut scratch[..1]),
        Awaited::Tls { .. } => {
            opening::queue_tls(core, key);
            return false;
        }
        // What follows the header may belong to TLS, so it must stay in the socket.
        Awaited::ProxyHeader => link.stream.peek(&mut scratch[..proxy::HEADER_BYTES_MAX]),
        // The byte belongs to the session's first frame. TLS cannot peek, so there the bytes are read and buffered.
        Awaited::FirstByte if !link.stream.is_secured() => link.stream.peek(&mut scratch[..1]),
        Awaited::FirstByte | Awaited::CertificateAccepted | Awaited::Request | Awaited::Response { .. } => {
            link.stream.read(scratch)
        }
    };
    // `Some(0)` means that nothing has arrived, and `None` that the connection has ended.
    match (read, awaited) {
        (Some(0), _) | (Some(_), Awaited::Refusal) => return false,
        (None, Awaited::Response { .. } | Awaited::CertificateAccepted) => {
            let failure = link.stream.failure().map_or(Failure::Unreachable, Failure::Tls);
            dialling::fail(core, key, failure);
        }
        // This may be a health check, so it does not count as a failure.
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
            // A peek never gets past a partial header to the end of the input, so only the poller can tell of that end.
            Ok(None) if link.reading.end == InputEnd::Unknown => return false,
            Ok(None) => refuse_silently(core, key),
            Err(_) => {
                let group = link.group;
                log_stranger(core, group, Misconduct::Garbage("the PROXY protocol"));
                refuse_silently(core, key);
            }
        },
        (Some(bytes), _) => take_head(core, key, awaited, &mut scratch[..bytes]),
    }
    true
}

/// Adds the bytes of a read to the head of an HTTP request or response, and acts on the head if it is complete.
fn take_head(core: &mut Core, key: Key, awaited: Awaited, new: &mut [u8]) {
    let mut head = std::mem::take(&mut core.sessions.links[key.index()].input);
    head.append(new, core.io.pool());
    let upgrade_bytes = match awaited {
        Awaited::Response { seed } => take_response(core, key, head.bytes(), seed),
        _ => take_request(core, key, head.bytes()),
    };
    // If the link still waits for the same thing, the head is incomplete.
    if let Some(link) = core.sessions.links.get_mut(key).filter(|link| link.awaited() == Some(awaited)) {
        link.input = head;
        return;
    }
    let buffered = head.len();
    head.clear(core.io.pool());

    // WebSocket frames may follow the head. They are all in `new`, because the head was incomplete before this read.
    let Some(upgrade_bytes) = upgrade_bytes else { return };
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let Some(websocket) = &mut link.websocket else { return };
    let frames_at = new.len() - (buffered - upgrade_bytes);
    let frames = &mut new[frames_at..];
    let range = websocket.decode(frames);
    link.input.append(&frames[range], core.io.pool());
}

/// Answers an HTTP request, if it is complete: a health check, an upgrade or a bad request. Returns the request's
/// length if it has opened the session.
fn take_request(core: &mut Core, key: Key, head: &[u8]) -> Option<usize> {
    let group = core.sessions.links[key.index()].group;
    let port = core.sessions.groups[group.index()].port();
    match http::parse_request(head, port.map_or(&[], |port| &port.subprotocols)) {
        Ok(None) => {}
        Err((status, text)) => {
            note_unwanted_tls(core, key, head);
            if !tls::begins(head) {
                log_stranger(core, group, Misconduct::Garbage("WebSocket"));
            }
            opening::refuse(core, key, status, text);
        }
        Ok(Some((Request::Check { wants_body }, _))) => {
            let is_serving = core.sessions.groups[group.index()].state(core.host.state).takes_work();
            let status = if is_serving { Status::Ok } else { Status::Unavailable };
            let text = if is_serving { "serving" } else { "not serving" };
            output::append(core, key, |_, out| http::emit_response(status, text, wants_body, out));
            closing::linger(core, key, closing::LINGER);
        }
        Ok(Some((Request::Upgrade(upgrade), length))) => {
            if admit_origin(core, key, &upgrade)
                && opening::admit_or_refuse(core, key)
                && displacing::repay(core, key)
            {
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

/// Refuses the upgrade of a page whose site may not connect. Returns whether it may.
fn admit_origin(core: &mut Core, key: Key, upgrade: &Upgrade<'_>) -> bool {
    let group = &core.sessions.groups[core.sessions.links[key.index()].group.index()];
    let (Role::Listener(port), Some(origin)) = (&group.role, upgrade.origin) else { return true };
    if port.origins.admit(origin, upgrade.is_forwarded) {
        return true;
    }
    let channel = &group.channel;
    port.origin_hint.give(anonymous!(
        "sessions {}: a web page is refused for its origin; if its site is yours, add it with `allow_origin`, where * means all",
        channel
    ));
    let now = core.watch.moment().now;
    core.logs.detail(
        now,
        About::Session,
        format_args!("sessions {channel}: the origin {origin:?} is refused"),
    );
    opening::refuse(core, key, Status::Forbidden, "this origin is not allowed; see allow_origin");
    false
}

/// Acts on the response to a dialler's upgrade, if it is complete. Returns its length if it has opened the session.
fn take_response(core: &mut Core, key: Key, head: &[u8], seed: u64) -> Option<usize> {
    let length = match http::parse_response(head, seed) {
        Ok(length) => length?,
        Err(status) => {
            let failure = match status {
                Some(status) => Failure::HttpStatus(status),
                None if tls::begins(head) => Failure::Tls(TlsFailure::TlsWanted),
                None => Failure::Protocol,
            };
            dialling::fail(core, key, failure);
            return None;
        }
    };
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
    if let Awaited::Tls { .. } | Awaited::Request | Awaited::ProxyHeader = awaited {
        log_stranger(core, link.group, Misconduct::Stall);
    }
    let link = &core.sessions.links[key.index()];
    match awaited {
        Awaited::Refusal if link.claim == Some(Claim::Closing) => {
            opening::refuse(core, key, Status::TooManyRequests, TOO_MANY);
        }
        // These are delays, not failures. A health check would have closed by now, and a full listener may have room.
        Awaited::FirstByte | Awaited::Refusal => admit(core, key),
        Awaited::Response { .. } | Awaited::CertificateAccepted => {
            dialling::fail(core, key, Failure::TimedOut);
        }
        Awaited::Tls { .. } => fail_tls(core, key, TlsFailure::CutOff, Failure::TimedOut),
        Awaited::Request if !link.input.is_empty() => {
            opening::refuse(core, key, Status::RequestTimeout, "the request stayed unfinished");
        }
        Awaited::Request | Awaited::ProxyHeader => refuse_silently(core, key),
    }
}
