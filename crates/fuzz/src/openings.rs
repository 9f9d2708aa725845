//! What comes before a session: the PROXY header and HTTP. The crates ppp and tungstenite are the references.

use std::fmt::Debug;
use std::net::SocketAddr;

use ppp::{v1, v2};
use tungstenite::handshake::machine::TryParse;
use tungstenite::handshake::{client, server};

use crate::emitted;
use wakeful::internal::parsers::Scheme;
use wakeful::internal::parsers::session::http::{self, HEAD_BYTES_MAX, Request, Status};
use wakeful::internal::parsers::session::proxy;

/// The key of the dialler's request follows from it.
const SEED: u64 = 1;
const SERVER: &str = "127.0.0.1:80";

pub fn seeds() -> Vec<Vec<u8>> {
    let binary = |rest: &[u8]| [b"\r\n\r\n\0\r\nQUIT\n", rest].concat();
    let request = emitted(|out| {
        http::emit_request((Scheme::Ws, SERVER.parse().unwrap()), None, "/game?room=7", SEED, out)
    });
    vec![
        b"PROXY TCP4 192.0.2.7 192.0.2.1 4000 80\r\nGET".to_vec(),
        b"PROXY TCP6 2001:db8::7 ::ffff:192.0.2.1 65535 1\r\n".to_vec(),
        b"PROXY UNKNOWN whatever\r\n".to_vec(),
        binary(b"\x20\0\0\0"),
        binary(b"\x21\x11\0\x10\xc0\0\x02\x07\xc0\0\x02\x01\x0f\xa0\0\x50\x04\0\x01xGET"),
        binary(&[&b"\x21\x21\0\x24"[..], &[1; 16], &[2; 16], b"\x0f\xa0\0\x50"].concat()),
        binary(&[&b"\x21\x31\0\xd8"[..], &[b'/'; 216]].concat()),
        b"GET /health HTTP/1.0\r\n\r\n".to_vec(),
        b"HEAD / HTTP/1.1\r\nHost: game\r\n\r\n".to_vec(),
        b"POST / HTTP/1.1\r\n\r\n".to_vec(),
        b"GET /game?name=%C3%A4 HTTP/1.1\r\nHost: game\r\nconnection: keep-alive, Upgrade\r\nupgrade: WebSocket\r\n\
          Origin: https://game.example\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\
          Sec-WebSocket-Protocol: chat, binary\r\nSec-WebSocket-Extensions: permessage-deflate\r\n\r\n\x82"
            .to_vec(),
        b"/game?room=7".to_vec(),
        acceptance(&request),
        emitted(|out| http::emit_response(Status::Unavailable, "drains", true, out)),
        request,
    ]
}

pub fn check(bytes: &[u8]) {
    proxy_header(bytes);
    request(bytes);
    response(bytes);
    if let Ok(text) = std::str::from_utf8(bytes) {
        refusal(Status::Forbidden, text);
        if http::is_target(text) {
            dial(text);
        }
    }
}

/// Checks that a verdict depends neither on where TCP has cut the input, nor on what follows.
fn check_cuts<'a, T: PartialEq + Debug, E: PartialEq + Debug>(
    bytes: &'a [u8],
    parse: impl Fn(&'a [u8]) -> Result<Option<T>, E>,
    length: impl Fn(&T) -> usize,
) {
    let whole = parse(bytes);
    let length = whole.as_ref().ok().and_then(|parsed| parsed.as_ref().map(length));
    let (all, chosen) = (length.unwrap_or(bytes.len()), bytes.last().map_or(0, |last| usize::from(*last)));
    for end in [0, 5, 12, 15, chosen, all / 2, all.saturating_sub(1)].into_iter().filter(|end| *end < all) {
        let early = parse(&bytes[..end]);
        assert!(early == Ok(None) || early == whole && whole.is_err(), "{end}: {early:?}, then {whole:?}");
    }
    assert_eq!(parse(&bytes[..all]), whole);
}

/// Returns whether a parser that waits has a verdict when its bound is reached.
fn is_bounded(bytes: &[u8], bytes_max: usize, waits: impl Fn(&[u8]) -> bool) -> bool {
    // This is slow, so only some inputs are tried.
    !bytes.len().is_multiple_of(8)
        || !waits(bytes)
        || !waits(&[bytes, &vec![b'a'; bytes_max]].concat()[..bytes_max])
}

fn proxy_header(bytes: &[u8]) {
    check_cuts(bytes, proxy::parse, |header| header.bytes);
    assert!(is_bounded(bytes, proxy::HEADER_BYTES_MAX, |bytes| proxy::parse(bytes) == Ok(None)));
    let ours = proxy::parse(bytes).ok().flatten();
    match (ours, reference(bytes)) {
        (Some(ours), Some(theirs)) => assert_eq!(ours, theirs),
        (None, Some(theirs)) => assert!(theirs.client.is_none() || theirs.bytes > proxy::HEADER_BYTES_MAX),
        _ => {}
    }
    // Both versions can name the client again.
    if let Some(client) = ours.and_then(|header| header.client) {
        let text = v1::Addresses::from((client, client)).to_string().into_bytes();
        let command = v2::Version::Two | v2::Command::Proxy;
        let binary = v2::Builder::with_addresses(command, v2::Protocol::Stream, (client, client)).build();
        for again in [text, binary.unwrap()] {
            assert_eq!(
                proxy::parse(&again),
                Ok(Some(proxy::Header { client: Some(client), bytes: again.len() }))
            );
        }
    }
}

/// Returns what ppp reads.
fn reference(bytes: &[u8]) -> Option<proxy::Header> {
    if let Ok(header) = v2::Header::try_from(bytes) {
        let client = match header.addresses {
            _ if header.command == v2::Command::Local || header.protocol != v2::Protocol::Stream => None,
            v2::Addresses::IPv4(it) => Some((it.source_address, it.source_port).into()),
            v2::Addresses::IPv6(it) => Some((it.source_address, it.source_port).into()),
            _ => None,
        };
        return Some(proxy::Header { client, bytes: header.len() });
    }
    // It is given only whole lines of ASCII, without the signs that it takes for a part of a port.
    let line = &bytes[..=bytes.iter().position(|byte| *byte == b'\n')?];
    // It also takes a CR for a space and a space for the CR, which the protocol does not allow.
    let words = line.strip_suffix(b"\r\n").filter(|words| !words.contains(&b'\r'))?;
    if words.starts_with(b"PROXY TCP") && words.split(|byte| *byte == b' ').count() != 6 {
        return None;
    }
    let header = v1::Header::try_from(Some(line).filter(|it| it.is_ascii() && !it.contains(&b'+'))?).ok()?;
    let client: Option<SocketAddr> = match header.addresses {
        v1::Addresses::Tcp4(it) => Some((it.source_address, it.source_port).into()),
        v1::Addresses::Tcp6(it) => Some((it.source_address, it.source_port).into()),
        v1::Addresses::Unknown => None,
    };
    Some(proxy::Header { client, bytes: header.header.len() })
}

fn parse_request(bytes: &[u8]) -> Result<Option<(Request<'_>, usize)>, (Status, &'static str)> {
    http::parse_request(bytes, &["binary".into()])
}

fn request(bytes: &[u8]) {
    check_cuts(bytes, parse_request, |(_, length)| *length);
    assert!(is_bounded(bytes, HEAD_BYTES_MAX, |bytes| parse_request(bytes) == Ok(None)));
    let theirs = server::Request::try_parse(bytes).ok().flatten();
    let theirs = theirs.and_then(|(length, it)| Some((length, server::create_response(&it).ok()?, it)));
    match parse_request(bytes) {
        Ok(Some((Request::Upgrade(upgrade), length))) => {
            let texts = [upgrade.target, upgrade.origin.unwrap_or_default()];
            assert!(!texts.iter().any(|text| text.contains(['\r', '\n', '\0'])));
            let answer = acceptance(bytes);
            let (answer_bytes, mut answer) = client::Response::try_parse(&answer).unwrap().unwrap();
            assert_eq!(
                (answer_bytes, answer.status().as_u16()),
                (http::acceptance_bytes(upgrade.subprotocol), 101)
            );
            let chosen = answer.headers_mut().remove("sec-websocket-protocol");
            assert_eq!(chosen.is_some_and(|it| it == "binary"), upgrade.subprotocol.is_some());
            let Some((their_length, their_answer, request)) = theirs else { return };
            assert_eq!((length, answer.headers()), (their_length, their_answer.headers()));
            assert_eq!(
                upgrade.origin.map(str::as_bytes),
                request.headers().get("origin").map(|it| it.as_bytes())
            );
        }
        // We refuse more than tungstenite does, but never take an upgrade for a health check.
        Ok(_) => assert!(theirs.is_none()),
        Err((status, text)) => refusal(status, text),
    }
}

/// Returns the answer to a valid upgrade.
fn acceptance(request: &[u8]) -> Vec<u8> {
    let Ok(Some((Request::Upgrade(upgrade), _))) = parse_request(request) else { panic!("no upgrade") };
    emitted(|out| http::emit_acceptance(&upgrade, out))
}

fn response(bytes: &[u8]) {
    check_cuts(bytes, |bytes| http::parse_response(bytes, SEED), |length| *length);
    assert!(is_bounded(bytes, HEAD_BYTES_MAX, |bytes| http::parse_response(bytes, SEED) == Ok(None)));
    let Ok(Some((length, theirs))) = client::Response::try_parse(bytes) else { return };
    match http::parse_response(bytes, SEED) {
        Ok(ours) => {
            assert_eq!((ours, theirs.status().as_u16()), (Some(length), 101));
            assert_eq!(http::parse_response(bytes, SEED + 1), Err(None), "it answers another key");
        }
        Err(status) => assert!(status.is_none_or(|status| status == theirs.status())),
    }
}

/// Checks that no text changes the head of a refusal, and that a dialler reads its status.
fn refusal(status: Status, text: &str) {
    let bytes = emitted(|out| http::emit_response(status, text, true, out));
    let (length, response) = client::Response::try_parse(&bytes).unwrap().unwrap();
    let (head, body) = bytes.split_at(length);
    assert_eq!(response.headers()["content-length"], body.len().to_string());
    assert!(text.starts_with(std::str::from_utf8(body).unwrap().strip_suffix('\n').unwrap()));
    assert_eq!(emitted(|out| http::emit_response(status, text, false, out)), head);
    assert_eq!(http::parse_response(&bytes, SEED), Err(Some(response.status().as_u16())));
}

/// Checks the whole handshake between our two ends.
fn dial(target: &str) {
    let seed = target.bytes().map(u64::from).sum();
    let request = emitted(|out| {
        http::emit_request((Scheme::Ws, SERVER.parse().unwrap()), Some("game.example"), target, seed, out)
    });
    let Ok(Some((Request::Upgrade(upgrade), length))) = parse_request(&request) else { panic!("no upgrade") };
    assert_eq!((upgrade.target, length), (target, request.len()));
    assert_eq!(http::parse_response(&acceptance(&request), seed), Ok(Some(http::acceptance_bytes(None))));
}
