//! The HTTP in front of a WebSocket session: the upgrade, its refusals, and health checks.

use std::io::Write;
use std::net::{IpAddr, SocketAddr};

use super::library::{self, Invalid};
use crate::endpoint::Scheme;
use crate::rng::Draws;

/// The longest head of a request or a response. Browsers send their cookies in it.
pub const HEAD_BYTES_MAX: usize = 16 << 10;
const SUBPROTOCOL: &str = "Sec-WebSocket-Protocol";
const SUBPROTOCOL_BYTES_MAX: usize = 128;
const KEY_BYTES: usize = 24;
const BASE64: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// An answer that is no upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Ok,
    BadRequest,
    Forbidden,
    MethodNotAllowed,
    RequestTimeout,
    UpgradeRequired,
    TooManyRequests,
    HeadTooLarge,
    Unavailable,
}

/// What a client asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Request<'a> {
    /// A health check. `HEAD` wants no body.
    Check {
        wants_body: bool,
    },
    Upgrade(Upgrade<'a>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Upgrade<'a> {
    /// The path and the query.
    pub target: &'a str,
    pub origin: Option<&'a str>,
    /// Whether a proxy has added `Forwarded` or `X-Forwarded-For`.
    pub is_forwarded: bool,
    pub key: &'a [u8],
    /// The first that the client offers and the listener accepts.
    pub subprotocol: Option<&'a str>,
}

/// The fields of a head that matter here.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
struct Fields<'a> {
    upgrades_to_websocket: bool,
    is_connection_upgraded: bool,
    version: Option<&'a [u8]>,
    key: Option<&'a [u8]>,
    accept: Option<&'a [u8]>,
    origin: Option<&'a [u8]>,
    is_forwarded: bool,
    is_any_repeated: bool,
}

impl<'a> Fields<'a> {
    fn take(&mut self, name: &str, value: &'a [u8]) {
        let is = |wanted: &str| name.eq_ignore_ascii_case(wanted);
        let lists = |token: &[u8]| items(value).any(|it| it.eq_ignore_ascii_case(token));
        self.upgrades_to_websocket |= is("upgrade") && lists(b"websocket");
        self.is_connection_upgraded |= is("connection") && lists(b"upgrade");
        self.is_forwarded |= is("forwarded") || is("x-forwarded-for");
        for (wanted, place) in [
            ("sec-websocket-version", &mut self.version),
            ("sec-websocket-key", &mut self.key),
            ("sec-websocket-accept", &mut self.accept),
            ("origin", &mut self.origin),
        ] {
            self.is_any_repeated |= is(wanted) && place.replace(value).is_some();
        }
    }
}

/// Returns the items of a field that is a list.
fn items(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|it| *it == b',').map(<[u8]>::trim_ascii)
}

/// Returns whether a listener can accept this subprotocol: it is a token of HTTP.
pub(crate) fn is_subprotocol(name: &str) -> bool {
    (1..=SUBPROTOCOL_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte))
}

/// Reads the request at the start of `input`, with its length. Returns `None` if it is not whole yet. An error is
/// the answer.
pub fn parse_request<'a>(
    input: &'a [u8],
    subprotocols: &[Box<str>],
) -> Result<Option<(Request<'a>, usize)>, (Status, &'static str)> {
    let (mut fields, head) = (Fields::default(), &input[..input.len().min(HEAD_BYTES_MAX)]);
    let mut subprotocol = None;
    let take = |name: &str, value: &'a [u8]| {
        fields.take(name, value);
        if subprotocol.is_none() && name.eq_ignore_ascii_case(SUBPROTOCOL) {
            let mut offers = items(value).filter_map(|offer| std::str::from_utf8(offer).ok());
            subprotocol = offers.find(|offer| subprotocols.iter().any(|it| **it == **offer));
        }
    };
    let (line, length) = match library::parse_request(head, take) {
        Ok(Some(parsed)) => parsed,
        Ok(None) if head.len() < HEAD_BYTES_MAX => return Ok(None),
        Ok(None) => return Err((Status::HeadTooLarge, "the request has more than 16 KiB")),
        Err(Invalid) => {
            return Err((Status::BadRequest, "the bytes are no HTTP request of up to 100 fields"));
        }
    };
    if !matches!(line.method, "GET" | "HEAD" | "OPTIONS") {
        return Err((Status::MethodNotAllowed, "this is a WebSocket server"));
    }
    // A proxy that drops `Upgrade` passes the key on. Its client must not be told that all is well.
    if !fields.upgrades_to_websocket && fields.key.is_none() {
        return Ok(Some((Request::Check { wants_body: line.method != "HEAD" }, length)));
    }
    if !(fields.upgrades_to_websocket && fields.is_connection_upgraded && line.is_http_1_1) {
        return Err((Status::BadRequest, "an upgrade needs HTTP/1.1 and the fields Upgrade and Connection"));
    }
    if fields.version != Some(b"13") {
        return Err((Status::UpgradeRequired, "the version of WebSocket must be 13"));
    }
    let key = fields.key.filter(|key| is_key(key) && line.method == "GET" && !fields.is_any_repeated);
    match (key, fields.origin.map(std::str::from_utf8).transpose()) {
        (Some(key), Ok(origin)) => {
            let (target, is_forwarded) = (line.target, fields.is_forwarded);
            Ok(Some((Request::Upgrade(Upgrade { target, origin, is_forwarded, key, subprotocol }), length)))
        }
        _ => Err((Status::BadRequest, "the upgrade is not valid")),
    }
}

/// Returns whether these are 16 bytes in Base64.
fn is_key(key: &[u8]) -> bool {
    key.len() == KEY_BYTES
        && key.strip_suffix(b"==").is_some_and(|it| it.iter().all(|it| BASE64.contains(it)))
}

/// Appends the answer to an upgrade. It names no extension, and so declines them all.
pub fn emit_acceptance(upgrade: &Upgrade<'_>, out: &mut Vec<u8>) {
    // Writing to a `Vec` cannot fail.
    let _ = write!(
        out,
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Accept: {}\r\n",
        library::accept_key(upgrade.key)
    );
    if let Some(name) = upgrade.subprotocol {
        let _ = write!(out, "{SUBPROTOCOL}: {name}\r\n");
    }
    out.extend_from_slice(b"\r\n");
}

/// Returns the length of that answer.
pub fn acceptance_bytes(subprotocol: Option<&str>) -> usize {
    129 + subprotocol.map_or(0, |name| SUBPROTOCOL.len() + name.len() + 4)
}

/// Appends the last answer of a connection, with a line of plain text.
pub fn emit_response(status: Status, text: &str, wants_body: bool, out: &mut Vec<u8>) {
    let text = super::cut(text);
    let status = match status {
        Status::Ok => "200 OK",
        Status::BadRequest => "400 Bad Request",
        Status::Forbidden => "403 Forbidden",
        Status::MethodNotAllowed => "405 Method Not Allowed\r\nAllow: GET, HEAD, OPTIONS",
        Status::RequestTimeout => "408 Request Timeout",
        Status::UpgradeRequired => "426 Upgrade Required\r\nSec-WebSocket-Version: 13",
        Status::TooManyRequests => "429 Too Many Requests",
        Status::HeadTooLarge => "431 Request Header Fields Too Large",
        Status::Unavailable => "503 Service Unavailable",
    };
    let _ = write!(
        out,
        "HTTP/1.1 {status}\r\nConnection: close\r\nCache-Control: no-store\r\nX-Content-Type-Options: nosniff\r\n\
         Content-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\n\r\n",
        text.len() + 1
    );
    if wants_body {
        let _ = writeln!(out, "{text}");
    }
}

/// Returns whether a dialler can ask for this path and query.
pub fn is_target(target: &str) -> bool {
    target.starts_with('/')
        && target.len() <= HEAD_BYTES_MAX / 2
        && target.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#')
}

/// Appends a dialler's request. Its key follows from the seed. A proxy may compare `Host` as text, so it has no default port.
pub fn emit_request(
    (scheme, to): (Scheme, SocketAddr),
    name: Option<&str>,
    target: &str,
    seed: u64,
    out: &mut Vec<u8>,
) {
    let mut host = match (name.filter(|name| name.bytes().all(|byte| byte.is_ascii_graphic())), to.ip()) {
        (Some(name), _) => name.to_owned(),
        (None, IpAddr::V4(ip)) => ip.to_string(),
        (None, IpAddr::V6(ip)) => format!("[{ip}]"),
    };
    if scheme.default_port() != Some(to.port()) {
        host = format!("{host}:{}", to.port());
    }
    let _ = write!(
        out,
        "GET {target} HTTP/1.1\r\nHost: {host}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: "
    );
    out.extend_from_slice(&key_of(seed));
    out.extend_from_slice(b"\r\n\r\n");
}

fn key_of(seed: u64) -> [u8; KEY_BYTES] {
    let (mut draws, mut key) = (Draws::new(seed), *b"AAAAAAAAAAAAAAAAAAAAAA==");
    key[..21].fill_with(|| BASE64[draws.next() as usize % 64]);
    key
}

/// Reads the answer to a dialler's request. Returns its length, or `None` if it is not whole yet. An error has the
/// status of a refusal, or none if the bytes are no answer.
pub fn parse_response(input: &[u8], seed: u64) -> Result<Option<usize>, Option<u16>> {
    let (mut fields, head) = (Fields::default(), &input[..input.len().min(HEAD_BYTES_MAX)]);
    match library::parse_response(head, |name, value| fields.take(name, value)) {
        Ok(None) if head.len() < HEAD_BYTES_MAX => Ok(None),
        Ok(Some((101, length))) => {
            let is_answer = fields.accept == Some(library::accept_key(&key_of(seed)).as_bytes());
            if is_answer && fields.upgrades_to_websocket { Ok(Some(length)) } else { Err(None) }
        }
        Ok(Some((status, _))) => Err(Some(status)),
        Ok(None) | Err(Invalid) => Err(None),
    }
}
