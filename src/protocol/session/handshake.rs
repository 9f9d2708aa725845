//! What comes between a connection and its session: the PROXY header, the limit of an address, TLS, health checks,
//! and the upgrade to WebSocket. The host hears of none of it, and a health check costs no allocation.

use std::net::SocketAddr;
use std::time::Duration;

use super::{closing, dialling, opening, output, securing};
use crate::collections::slots::Key;
use crate::rng;
use crate::rotation::{Looked, Rotation};
use crate::state::Core;
use crate::state::peer::Failure;
use crate::state::session_view::HttpRequest;
use crate::state::sessions::{Awaited, Claim, InputEnd, Role, SessionLink, Stage};
use crate::tls::{self, TlsFailure};
use crate::wire::session::http::{self, Request, Status};
use crate::wire::session::proxy;
use crate::wire::session::websocket::WebSocket;

/// A connection that lasts this long without a byte is no health check, but a client that waits for the server.
const CHECK_TIME_MAX: Duration = Duration::from_millis(250);
/// Some clients dial again at once if a connection was accepted, however it ended. So a refusal over TCP that soon
/// follows another waits this long. A refusal in HTTP is a failed dial, after which clients wait by themselves.
const REFUSAL_WAIT: Duration = Duration::from_secs(1);
/// How soon a time limit is checked again while input is unread.
const UNREAD_WAIT: Duration = Duration::from_millis(50);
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

fn time_for(link: &SessionLink, awaited: Awaited) -> Duration {
    match awaited {
        Awaited::Sign => CHECK_TIME_MAX,
        Awaited::Refusal => REFUSAL_WAIT,
        _ => link.limits.handshake_time_max,
    }
}

pub(super) fn wait_for(core: &mut Core, key: Key, awaited: Awaited) {
    let (link, moment) = (&mut core.sessions.links[key.index()], core.watch.moment());
    link.awaited_since = moment.watched;
    let at = moment.watches(link.heard_at.plus(time_for(link, awaited)));
    core.sessions.set_stage(key, Stage::Opening(awaited));
    core.sessions.set_limit(key, at);
}

/// Goes on when the client's address is known. A load balancer names none for a connection of its own.
fn identify(core: &mut Core, key: Key, client: Option<SocketAddr>) {
    let link = &mut core.sessions.links[key.index()];
    let group = &mut core.sessions.groups[link.group.index()];
    link.remote = client.unwrap_or(link.remote);
    link.remote.set_ip(link.remote.ip().to_canonical());
    if let Some((port, max)) = group.port().zip(client.and(link.limits.sessions_per_address_max)) {
        link.claim = port.addresses.claim(link.remote.ip(), max, &[Claim::Admitted, Claim::Leaving]);
        if link.claim.is_none() {
            return drop_bad(core, key);
        }
    }
    if group.tls.is_some() {
        securing::begin(core, key, client.is_none());
    } else {
        go_on(core, key, client.is_none());
    }
}

/// Goes on when an accepted link can carry the bytes of a session.
pub(super) fn go_on(core: &mut Core, key: Key, is_check: bool) {
    let link = &core.sessions.links[key.index()];
    let group = &core.sessions.groups[link.group.index()];
    match (link.claim == Some(Claim::Leaving), group.scheme.is_websocket()) {
        (true, true) => opening::refuse(core, key, Status::TooManyRequests, TOO_MANY),
        (true, false) => wait_for(core, key, Awaited::Refusal),
        (false, true) => wait_for(core, key, Awaited::Request),
        (false, false) if link.limits.has_tcp_checks || is_check => wait_for(core, key, Awaited::Sign),
        (false, false) => admit(core, key),
    }
}

/// Opens a session over TCP, or refuses it, or puts its refusal off.
fn admit(core: &mut Core, key: Key) {
    let (link, moment) = (&mut core.sessions.links[key.index()], core.watch.moment());
    let group = &mut core.sessions.groups[link.group.index()];
    if let Some(port) = group.refusal(core.host.state).and(group.port()) {
        if moment.now < port.next_refusal_at && link.stage != Stage::Opening(Awaited::Refusal) {
            link.heard_at = moment.watched;
            return wait_for(core, key, Awaited::Refusal);
        }
        port.next_refusal_at = moment.now.plus(REFUSAL_WAIT);
    }
    if opening::is_welcome(core, key) {
        opening::open(core, key, None);
    }
}

/// Counts a connection as refused, and closes it without an answer.
fn drop_bad(core: &mut Core, key: Key) {
    let group = core.sessions.links[key.index()].group;
    core.sessions.groups[group.index()].totals.failed += 1;
    closing::remove(core, key);
}

/// Returns whether nothing of a link is left to read.
pub(super) fn is_read<R>(rotation: &mut Rotation<R>, link: &SessionLink) -> bool {
    rotation.look(link.account, None, || has_arrived(link)) == Some(Looked::Empty)
}

/// Returns whether the socket holds input that a step would take.
pub(super) fn has_arrived(link: &SessionLink) -> bool {
    match link.stage {
        _ if link.input_end == InputEnd::Read => false,
        Stage::Opening(Awaited::Refusal) => false,
        Stage::Opening(Awaited::ProxyHeader) => {
            let mut header = [0; proxy::HEADER_BYTES_MAX];
            link.stream
                .peek(&mut header)
                .is_some_and(|bytes| matches!(proxy::parse(&header[..bytes]), Ok(Some(_))))
        }
        _ => link.stream.has_input(),
    }
}

/// Takes one step with the input that has come. Returns whether the socket may have more for another.
pub(crate) fn advance(core: &mut Core, key: Key, scratch: &mut [u8]) -> bool {
    let Stage::Opening(awaited) = core.sessions.links[key.index()].stage else { return true };
    let has_more = take_input(core, key, awaited, scratch);
    // The time limit waits for unread input, so a trickle of bytes could put it off again and again. But if a late turn has
    // only just ended the stage before, the other end has had no time to go on.
    let is_late = core.sessions.links.get(key).is_some_and(|link| {
        link.stage == Stage::Opening(awaited)
            && !(link.is_queued || link.stream.holds_input())
            && core.watch.moment().watched >= link.heard_at.plus(2 * time_for(link, awaited))
            && core.watch.moment().watched >= link.awaited_since.plus(UNREAD_WAIT)
    });
    if is_late {
        time_out(core, key, awaited);
    }
    has_more || is_late
}

fn take_input(core: &mut Core, key: Key, awaited: Awaited, scratch: &mut [u8]) -> bool {
    let link = &mut core.sessions.links[key.index()];
    let read = match awaited {
        Awaited::Refusal => link.stream.peek(&mut scratch[..1]),
        Awaited::Tls { .. } => {
            securing::queue(core, key);
            return false;
        }
        // What follows the header may belong to TLS, so it must stay in the socket.
        Awaited::ProxyHeader => link.stream.peek(&mut scratch[..proxy::HEADER_BYTES_MAX]),
        Awaited::Sign if !link.stream.is_secured() => link.stream.peek(&mut scratch[..1]),
        Awaited::Sign | Awaited::Answer | Awaited::Request | Awaited::Response { .. } => {
            link.stream.read(scratch)
        }
    };
    match (read, awaited) {
        (Some(0), _) | (Some(_), Awaited::Refusal) => return false,
        (None, Awaited::Response { .. } | Awaited::Answer) => {
            let failure = link.stream.failure().map_or(Failure::Unreachable, Failure::Tls);
            dialling::fail(core, key, failure);
        }
        (None, _) => closing::remove(core, key),
        (Some(bytes), Awaited::Sign | Awaited::Answer) => {
            if link.stream.is_secured() {
                link.input.append(&scratch[..bytes], core.io.pool());
            }
            if awaited == Awaited::Sign { admit(core, key) } else { opening::open(core, key, None) }
        }
        (Some(bytes), Awaited::ProxyHeader) => match proxy::parse(&scratch[..bytes]) {
            Ok(Some(header)) => {
                link.stream.read(&mut scratch[..header.bytes]);
                identify(core, key, header.client);
            }
            Ok(None) if link.input_end == InputEnd::Unknown => return false,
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
        Some(link) if link.stage == Stage::Opening(awaited) => link.input = head,
        link => {
            head.consume(all, core.io.pool());
            let Some((SessionLink { websocket: Some(websocket), input, .. }, length)) = link.zip(upgraded)
            else {
                return;
            };
            let behind = new.len() - (all - length);
            let frames = &mut new[behind..];
            let place = websocket.decode(frames);
            input.append(&frames[place], core.io.pool());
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
            securing::note_unwanted(core, key, head);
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
            if opening::is_welcome(core, key) {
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

/// Ends a wait whose watched time is over. Unread input comes first.
pub(super) fn check_time(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get(key) else { return };
    let (Stage::Opening(awaited), moment) = (link.stage, core.watch.moment()) else { return };
    let until = link.heard_at.plus(time_for(link, awaited));
    if moment.watched < until {
        return core.sessions.set_limit(key, moment.watches(until));
    }
    if link.is_queued || !is_read(&mut core.rotation, link) {
        return core.sessions.set_limit(key, moment.now.plus(UNREAD_WAIT));
    }
    time_out(core, key, awaited);
}

fn time_out(core: &mut Core, key: Key, awaited: Awaited) {
    let link = &core.sessions.links[key.index()];
    match awaited {
        Awaited::Sign => admit(core, key),
        Awaited::Refusal => {
            core.rotation.note_readable(link.socket);
            if link.claim == Some(Claim::Leaving) {
                opening::refuse(core, key, Status::TooManyRequests, TOO_MANY);
            } else {
                admit(core, key);
            }
        }
        Awaited::Response { .. } | Awaited::Answer => dialling::fail(core, key, Failure::TimedOut),
        Awaited::Tls { .. } => securing::time_out(core, key),
        Awaited::Request if !link.input.is_empty() => {
            opening::refuse(core, key, Status::RequestTimeout, "the request stayed unfinished");
        }
        Awaited::Request | Awaited::ProxyHeader => drop_bad(core, key),
    }
}
