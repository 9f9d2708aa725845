//! Endpoints from outside. Parsing checks them once, and other modules trust the types. This module knows no
//! socket.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::str::FromStr;
use std::sync::Arc;

use thiserror::Error;

use crate::keys::PublicKey;

/// A value for each of the two lanes of a mesh node.
///
/// ```
/// use wakeful::{BindEndpoint, Lanes};
/// let bind: Lanes<BindEndpoint> =
///     Lanes { application: "tcp://127.0.0.1:5555".parse()?, completion: "tcp://127.0.0.1:5556".parse()? };
/// # Ok::<(), wakeful::EndpointError>(())
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Lanes<T> {
    /// The value for the lane of probes, messages and requests. Other nodes dial this lane first, and then
    /// learn the endpoint of the other one.
    pub application: T,
    /// The value for the lane of replies and updates.
    pub completion: T,
}

impl<T> Lanes<T> {
    pub(crate) fn from_array([application, completion]: [T; 2]) -> Self {
        Self { application, completion }
    }

    pub(crate) const fn as_array(&self) -> [&T; 2] {
        [&self.application, &self.completion]
    }
}

/// The longest `ipc://` path, in bytes. The smallest `sun_path` of the supported platforms has room for it.
pub const IPC_PATH_BYTES_MAX: usize = 103;
const ANY_PATH: &str = "ipc://*";

/// The reason why an endpoint is invalid. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum EndpointError {
    /// The text begins with no known scheme.
    #[error("an endpoint begins with tcp:// or ipc://; one of sessions also with ws://, tls:// or wss://")]
    Scheme,
    /// The host is no literal IP address, or no colon follows it.
    #[error(
        "tcp:// needs a literal IP address and a port, as in tcp://127.0.0.1:5555 or tcp://[::1]:5555; resolve a host name first"
    )]
    NotLiteral,
    /// The scope after the `%` of an IPv6 address is not the number of an interface.
    #[error(
        "the scope after % must be the number of an interface, as in tcp://[fe80::1%2]:5555; resolve an interface name first"
    )]
    Scope,
    /// The host, port or path is a wildcard, and a peer would have to dial it.
    #[error("a wildcard host or port can be bound, but not dialled or advertised")]
    Wildcard,
    /// The `ipc://` path is empty, or only the `@` of an abstract name.
    #[error("ipc:// needs a path")]
    NoPath,
    /// The `ipc://` path is too long.
    #[error("the ipc:// path has {bytes} bytes; at most {IPC_PATH_BYTES_MAX} fit a socket address")]
    PathTooLong {
        /// The length of the path.
        bytes: usize,
    },
    /// The endpoint has a NUL byte.
    #[error("the endpoint has a NUL byte at {at}")]
    Nul {
        /// The position of the first NUL byte, from 0.
        at: usize,
    },
    /// The address is valid, but its port is no number up to 65,535.
    #[error("tcp:// needs a port from 1 to 65535 after the address; to bind any free port, write 0 or *")]
    Port,
    /// The `ipc://` path begins with `*` and goes on. ZeroMQ would ignore the rest.
    #[error("an ipc:// path cannot begin with *; write ipc://* for any free path, or put ./ before the name")]
    StarInPath,
    /// A path follows the port of a `ws://` or `wss://` endpoint.
    #[error("an endpoint ends with its port: a WebSocket listener takes every path")]
    UrlPath,
}

/// What an endpoint with an IP address and a port speaks. All but `Tcp` are for sessions only.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Scheme {
    Tcp,
    Ws,
    Tls,
    Wss,
}

impl Scheme {
    /// Splits a text behind its scheme.
    pub(crate) fn split(text: &str) -> Option<(Self, &str)> {
        [Self::Tcp, Self::Ws, Self::Tls, Self::Wss]
            .into_iter()
            .find_map(|scheme| Some((scheme, text.strip_prefix(scheme.prefix())?)))
    }

    pub(crate) fn prefix(self) -> &'static str {
        match self {
            Self::Tcp => "tcp://",
            Self::Ws => "ws://",
            Self::Tls => "tls://",
            Self::Wss => "wss://",
        }
    }

    /// Returns the port of a URL that names none.
    pub(crate) fn default_port(self) -> Option<u16> {
        match self {
            Self::Ws => Some(80),
            Self::Wss => Some(443),
            Self::Tcp | Self::Tls => None,
        }
    }

    pub(crate) fn is_websocket(self) -> bool {
        matches!(self, Self::Ws | Self::Wss)
    }

    pub(crate) fn is_tls(self) -> bool {
        matches!(self, Self::Tls | Self::Wss)
    }

    /// Returns whether an endpoint's text has a scheme that only sessions speak.
    pub fn is_for_sessions(text: &str) -> bool {
        Self::split(text).is_some_and(|(scheme, _)| scheme != Self::Tcp)
    }
}

/// The address of a peer that listens: `tcp://` with a literal IP address and a port, or `ipc://` with a
/// path. Sessions also have `ws://`, `tls://` and `wss://` in place of `tcp://`.
///
/// An endpoint can always be dialled: it is never a wildcard and never a host name. ZeroMQ would resolve a
/// host name on the thread that carries the traffic of all peers. Resolve names with
/// [`resolve`](crate::resolve), outside the loop. A link-local address includes the number of its interface:
/// `tcp://[fe80::1%2]:5555`.
///
/// Parsing ignores white space around the text, the case of the scheme, and a `/` after the port. Without a port, `ws://`
/// means 80 and `wss://` 443.
///
/// ```
/// use wakeful::Endpoint;
/// let endpoint: Endpoint = "tcp://127.0.0.1:5555".parse()?;
/// assert_eq!(endpoint.as_str(), "tcp://127.0.0.1:5555");
/// assert!("tcp://example.org:5555".parse::<Endpoint>().is_err());
/// assert!("tcp://0.0.0.0:5555".parse::<Endpoint>().is_err());
/// # Ok::<(), wakeful::EndpointError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Endpoint {
    text: Arc<str>,
    /// Under CURVE, the public key of the peer that must listen there.
    key: Option<Arc<PublicKey>>,
    host_name: HostName,
}

/// The name from which an address was resolved. It takes no part in comparisons.
#[derive(Debug, Clone, Default, Eq)]
struct HostName(Option<Arc<str>>);

impl PartialEq for HostName {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Ord for HostName {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl PartialOrd for HostName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for HostName {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The address to listen at: an [`Endpoint`], or an address with a wildcard. Wildcards are the hosts `*`,
/// `0.0.0.0` and `[::]`, the ports `*` and 0, and the path `*`. That path becomes a socket in a private temporary
/// directory, which goes when the listener closes. The host `localhost` means `127.0.0.1`.
///
/// To dial a bound endpoint, convert it: `Endpoint::try_from(&bound)`.
///
/// ```
/// use wakeful::BindEndpoint;
/// assert!("tcp://127.0.0.1:0".parse::<BindEndpoint>()?.is_wildcard());
/// assert!(!"ipc:///tmp/orders".parse::<BindEndpoint>()?.is_wildcard());
/// # Ok::<(), wakeful::EndpointError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BindEndpoint {
    text: Arc<str>,
    wildcard: bool,
}

impl Endpoint {
    /// Checks a text as [`Endpoint::exact`] does, and builds no value.
    pub(crate) fn check(text: &str) -> Result<(), EndpointError> {
        if Scheme::is_for_sessions(text) {
            return Err(EndpointError::Scheme);
        }
        let is_open = read(text)?.map_or(text == ANY_PATH, |(_, address)| is_wildcard(address));
        if is_open { Err(EndpointError::Wildcard) } else { Ok(()) }
    }

    /// Parses a text from a peer, in which every byte counts.
    pub(crate) fn exact(text: &str) -> Result<Self, EndpointError> {
        Self::check(text)?;
        Self::try_from(&BindEndpoint::exact(text)?)
    }

    /// Returns the endpoint in the one canonical spelling that ZeroMQ accepts.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns true if the address is IPv6.
    pub fn is_ipv6(&self) -> bool {
        self.socket_addr().is_some_and(|address| address.is_ipv6())
    }

    /// Adds the public key of the peer that must listen at this endpoint, and requires CURVE. Nothing is sent
    /// unencrypted then. The key is not part of the text.
    ///
    /// ```
    /// # use wakeful::{Endpoint, PublicKey};
    /// let key: PublicKey = "rq:rM>}U?@Lns47E1%kR.o@n%FcmmsL/@{H8]yf7".parse()?;
    /// let endpoint = "tcp://10.0.0.5:5555".parse::<Endpoint>()?.with_key(key);
    /// assert_eq!((endpoint.to_string().as_str(), endpoint.key()), ("tcp://10.0.0.5:5555", Some(&key)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn with_key(self, key: PublicKey) -> Self {
        Self { key: Some(Arc::new(key)), ..self }
    }

    /// Returns the public key of the peer that must listen there.
    pub fn key(&self) -> Option<&PublicKey> {
        self.key.as_deref()
    }

    /// Adds the host name that the address stands for, as [`resolve`](crate::resolve) does. Under TLS, the listener's
    /// certificate must have this name in place of the address. The name is not part of the text, and endpoints that
    /// differ only in it are equal.
    #[must_use]
    pub fn with_host_name(self, name: &str) -> Self {
        Self { host_name: HostName(Some(name.into())), ..self }
    }

    /// Returns the host name that the address stands for.
    pub fn host_name(&self) -> Option<&str> {
        self.host_name.0.as_deref()
    }

    /// Returns true if both endpoints have the same address. The keys may differ.
    pub(crate) fn is_at(&self, other: &Self) -> bool {
        self.text == other.text
    }

    /// Translates an endpoint that a peer advertises. The number of an interface holds only on the peer's own machine,
    /// so a link-local address gets the interface of `dialled`, by which this machine reaches the peer.
    pub(crate) fn on_link_of(&self, dialled: &Self) -> Self {
        match (self.socket_addr(), dialled.socket_addr()) {
            (Some(SocketAddr::V6(mut address)), Some(SocketAddr::V6(dialled)))
                if address.ip().is_unicast_link_local() && dialled.scope_id() != 0 =>
            {
                address.set_scope_id(dialled.scope_id());
                Self { text: format!("tcp://{address}").into(), ..self.clone() }
            }
            _ => self.clone(),
        }
    }

    /// Returns true if the endpoint is a path on this machine.
    pub(crate) fn is_ipc(&self) -> bool {
        self.text.starts_with("ipc://")
    }

    pub(crate) fn socket_addr(&self) -> Option<SocketAddr> {
        self.port().map(|(_, address)| address)
    }

    /// Returns the scheme and the address, or `None` for a path.
    pub(crate) fn port(&self) -> Option<(Scheme, SocketAddr)> {
        read(&self.text).ok()?
    }
}

impl BindEndpoint {
    fn exact(text: &str) -> Result<Self, EndpointError> {
        Ok(match read(text)? {
            Some((scheme, address)) => Self::at(scheme, address),
            None => Self { text: text.into(), wildcard: text == ANY_PATH },
        })
    }

    pub(crate) fn at(scheme: Scheme, address: SocketAddr) -> Self {
        // ZeroMQ does not use IPv6 flow labels.
        let address = match address {
            SocketAddr::V6(v6) => SocketAddrV6::new(*v6.ip(), v6.port(), 0, v6.scope_id()).into(),
            SocketAddr::V4(_) => address,
        };
        Self { text: format!("{}{address}", scheme.prefix()).into(), wildcard: is_wildcard(address) }
    }

    /// Returns the scheme and the address, or `None` for a path.
    pub(crate) fn port(&self) -> Option<(Scheme, SocketAddr)> {
        read(&self.text).ok()?
    }

    /// Returns the endpoint in the one canonical spelling that ZeroMQ accepts.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns true if the host, port or path is a wildcard. A peer cannot dial such an endpoint.
    pub fn is_wildcard(&self) -> bool {
        self.wildcard
    }

    /// Returns true if the address is IPv6.
    pub fn is_ipv6(&self) -> bool {
        self.socket_addr().is_some_and(|address| address.is_ipv6())
    }

    /// Returns the address of any endpoint but an `ipc://` path, mainly for its port.
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        self.port().map(|(_, address)| address)
    }

    /// Returns true if the host is a wildcard. A bind fills in a wildcard port, but never a wildcard host.
    pub(crate) fn has_open_host(&self) -> bool {
        self.socket_addr().is_some_and(|address| address.ip().to_canonical().is_unspecified())
    }
}

impl FromStr for BindEndpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        let text = tidy(text)?;
        match Scheme::split(&text).and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once(':')?))) {
            Some((scheme, (host, port))) if host.eq_ignore_ascii_case("localhost") => {
                Self::exact(&format!("{}{}:{port}", scheme.prefix(), Ipv4Addr::LOCALHOST))
            }
            _ => Self::exact(&text),
        }
    }
}

/// Removes what people and their editors add: white space or a byte order mark around the text, capitals in the
/// scheme, and a slash after a port. Adds the port that a URL of WebSocket may leave out.
pub(crate) fn tidy(text: &str) -> Result<String, EndpointError> {
    refuse_nul(text)?;
    let text = text.trim_matches(|each: char| each.is_whitespace() || each == '\u{feff}');
    let (scheme, rest) = text.split_once("://").ok_or(EndpointError::Scheme)?;
    let scheme = scheme.to_ascii_lowercase();
    let rest = rest.strip_suffix('/').filter(|_| scheme != "ipc").unwrap_or(rest);
    let text = format!("{scheme}://{rest}");
    let has_no_port = (!rest.contains(':') || rest.ends_with(']')) && !rest.is_empty();
    Ok(match Scheme::split(&text).and_then(|(scheme, _)| scheme.default_port()).filter(|_| has_no_port) {
        Some(port) => format!("{text}:{port}"),
        None => text,
    })
}

fn refuse_nul(text: &str) -> Result<(), EndpointError> {
    text.find('\0').map_or(Ok(()), |at| Err(EndpointError::Nul { at }))
}

/// Checks an endpoint. Returns its scheme and address, or `None` for a path.
fn read(text: &str) -> Result<Option<(Scheme, SocketAddr)>, EndpointError> {
    refuse_nul(text)?;
    match text.strip_prefix("ipc://").map(str::as_bytes) {
        None => match Scheme::split(text).ok_or(EndpointError::Scheme)? {
            (scheme, rest) if scheme.is_websocket() && rest.contains(['/', '?']) => {
                Err(EndpointError::UrlPath)
            }
            (scheme, rest) => Ok(Some((scheme, read_tcp(rest)?))),
        },
        Some(b"" | b"@") => Err(EndpointError::NoPath),
        Some([b'*', _, ..]) => Err(EndpointError::StarInPath),
        Some(path) if path.len() > IPC_PATH_BYTES_MAX => {
            Err(EndpointError::PathTooLong { bytes: path.len() })
        }
        Some(_) => Ok(None),
    }
}

/// Returns true if the host or the port is a wildcard. The kernel treats `::ffff:0.0.0.0` as `0.0.0.0`.
fn is_wildcard(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_unspecified() || address.port() == 0
}

/// Reads `host:port`, where either may be `*`. An IPv6 address may have a scope, `[fe80::1%2]`: the number of
/// its interface. The name of an interface is refused, because the vendored libzmq does not support names.
fn read_tcp(address: &str) -> Result<SocketAddr, EndpointError> {
    let (host, port) = address.rsplit_once(':').ok_or(EndpointError::NotLiteral)?;
    // A fault of the host is reported first, because `resolve` may mend it.
    let port = if port == "*" { Ok(0) } else { number(port).ok_or(EndpointError::Port) };
    let Some(host) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) else {
        let host = if host == "*" { "0.0.0.0" } else { host };
        let ip: Ipv4Addr = host.parse().map_err(|_| EndpointError::NotLiteral)?;
        return Ok(SocketAddr::from((ip, port?)));
    };
    let (host, scope) = match host.split_once('%') {
        Some((host, scope)) => (host, number(scope).filter(|scope| *scope != 0).ok_or(EndpointError::Scope)?),
        None => (host, 0),
    };
    let ip: Ipv6Addr = host.parse().map_err(|_| EndpointError::NotLiteral)?;
    Ok(SocketAddrV6::new(ip, port?, 0, scope).into())
}

/// Reads a number that has only digits.
fn number<T: FromStr>(text: &str) -> Option<T> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

impl From<SocketAddr> for BindEndpoint {
    fn from(address: SocketAddr) -> Self {
        Self::at(Scheme::Tcp, address)
    }
}

impl TryFrom<SocketAddr> for Endpoint {
    type Error = EndpointError;

    /// Refuses an address with a wildcard host or port.
    fn try_from(address: SocketAddr) -> Result<Self, EndpointError> {
        Self::try_from(&BindEndpoint::from(address))
    }
}

impl TryFrom<&BindEndpoint> for Endpoint {
    type Error = EndpointError;

    fn try_from(bound: &BindEndpoint) -> Result<Self, EndpointError> {
        if bound.wildcard {
            Err(EndpointError::Wildcard)
        } else {
            Ok(Self { text: bound.text.clone(), key: None, host_name: HostName::default() })
        }
    }
}

impl FromStr for Endpoint {
    type Err = EndpointError;

    fn from_str(text: &str) -> Result<Self, EndpointError> {
        Self::try_from(&BindEndpoint::exact(&tidy(text)?)?)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Display for BindEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_address_becomes_an_endpoint_and_is_read_back_from_it() {
        for text in ["127.0.0.1:5555", "[::1]:7", "[fe80::1%2]:5555", "0.0.0.0:0"] {
            let address: SocketAddr = text.parse().unwrap();
            let bind = BindEndpoint::from(address);
            assert_eq!(
                (bind.as_str(), bind.socket_addr()),
                (format!("tcp://{text}").as_str(), Some(address))
            );
            assert_eq!(Endpoint::try_from(address).is_err(), bind.is_wildcard());
        }
        assert_eq!("ipc:///tmp/a".parse::<BindEndpoint>().unwrap().socket_addr(), None);
    }

    #[test]
    fn an_endpoint_is_a_literal_address_or_a_path() {
        for (text, canonical) in [
            ("tcp://127.0.0.1:5555", "tcp://127.0.0.1:5555"),
            ("tcp://[0:0::1]:5555", "tcp://[::1]:5555"),
            ("tcp://[fe80:0::1%02]:5555", "tcp://[fe80::1%2]:5555"),
            ("ipc:///tmp/a", "ipc:///tmp/a"),
            ("ipc://@abstract", "ipc://@abstract"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().as_str(), canonical, "{text}");
            assert_eq!(Endpoint::check(text), Ok(()), "{text}");
        }
        for (text, error) in [
            ("", EndpointError::Scheme),
            ("udp://127.0.0.1:1", EndpointError::Scheme),
            ("inproc://a", EndpointError::Scheme),
            ("tcp://", EndpointError::NotLiteral),
            ("tcp://localhost:1", EndpointError::NotLiteral),
            ("tcp://127.0.0.1", EndpointError::NotLiteral),
            ("tcp://127.0.0.1:65536", EndpointError::Port),
            ("tcp://127.0.0.1:1;127.0.0.1:2", EndpointError::NotLiteral),
            ("tcp://::1:5555", EndpointError::NotLiteral),
            ("tcp://127.0.0.1:+1", EndpointError::Port),
            ("tcp://127.0.0.1:", EndpointError::Port),
            ("tcp://127.0.0.1%lo:1", EndpointError::NotLiteral),
            ("tcp://[fe80::1%]:1", EndpointError::Scope),
            ("tcp://[fe80::1%eth0]:1", EndpointError::Scope),
            ("tcp://[fe80::1%0]:1", EndpointError::Scope),
            ("tcp://[fe80::1%4294967296]:1", EndpointError::Scope),
            ("tcp://[::%1]:1", EndpointError::Wildcard),
            ("tcp://*:1", EndpointError::Wildcard),
            ("tcp://0.0.0.0:1", EndpointError::Wildcard),
            ("tcp://[::]:1", EndpointError::Wildcard),
            ("tcp://[::ffff:0.0.0.0]:1", EndpointError::Wildcard),
            ("tcp://127.0.0.1:0", EndpointError::Wildcard),
            ("tcp://127.0.0.1:*", EndpointError::Wildcard),
            ("ipc://*", EndpointError::Wildcard),
            ("ipc://*x", EndpointError::StarInPath),
            ("ipc://@", EndpointError::NoPath),
            ("ipc://", EndpointError::NoPath),
            ("ipc:///a\0", EndpointError::Nul { at: 8 }),
        ] {
            assert_eq!(text.parse::<Endpoint>(), Err(error), "{text}");
            assert_eq!(Endpoint::check(text), Err(error), "{text}");
        }
        let long = format!("ipc://{}", "p".repeat(104));
        assert_eq!(long.parse::<Endpoint>(), Err(EndpointError::PathTooLong { bytes: 104 }));
        assert_eq!(Endpoint::check(&long), Err(EndpointError::PathTooLong { bytes: 104 }));
    }

    #[test]
    fn people_may_write_an_endpoint_loosely_and_peers_may_not() {
        for (text, clean) in [
            ("tcp://127.0.0.1:5555 ", "tcp://127.0.0.1:5555"),
            ("tcp://127.0.0.1:5555/", "tcp://127.0.0.1:5555"),
            ("\u{feff}\tTCP://[::1]:5555/\r\n", "tcp://[::1]:5555"),
            ("ipc:///tmp/a\r", "ipc:///tmp/a"),
            ("IPC://@A b/", "ipc://@A b/"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().as_str(), clean);
            assert_eq!(text.parse::<BindEndpoint>().unwrap().as_str(), clean);
            assert_ne!(Endpoint::exact(text), clean.parse());
        }
        assert_eq!("TCP://LocalHost:7/ ".parse::<BindEndpoint>().unwrap().as_str(), "tcp://127.0.0.1:7");
    }

    #[test]
    fn only_a_link_local_address_takes_the_interface_that_was_dialled() {
        for hosts in [
            ["fe80::1%9", "fe80::1%2", "fe80::1%2"],
            ["fe80::2", "fe80::1%2", "fe80::2%2"],
            ["fe80::1%9", "::1", "fe80::1%9"],
            ["::1", "fe80::1%2", "::1"],
        ] {
            let [advertised, dialled, meant] =
                hosts.map(|host| Endpoint::exact(&format!("tcp://[{host}]:7")).unwrap());
            assert_eq!(advertised.on_link_of(&dialled), meant);
        }
    }

    #[test]
    fn sessions_have_further_schemes_that_no_peer_may_advertise() {
        for scheme in ["ws", "tls", "wss"] {
            let clean = format!("{scheme}://127.0.0.1:7");
            let bind: BindEndpoint = format!("{}://localhost:7/", scheme.to_uppercase()).parse().unwrap();
            assert_eq!((bind.as_str(), bind.socket_addr()), (&*clean, "127.0.0.1:7".parse().ok()));
            assert_eq!(clean.parse::<Endpoint>().unwrap().as_str(), clean);
            assert_eq!(Endpoint::exact(&clean), Err(EndpointError::Scheme));
        }
        assert_eq!("ws://127.0.0.1:7/game".parse::<BindEndpoint>(), Err(EndpointError::UrlPath));
    }

    #[test]
    fn a_wildcard_may_be_bound() {
        for (text, canonical) in
            [("tcp://*:5555", "tcp://0.0.0.0:5555"), ("tcp://[::]:*", "tcp://[::]:0"), ("ipc://*", "ipc://*")]
        {
            let bound: BindEndpoint = text.parse().unwrap();
            assert!(bound.is_wildcard());
            assert_eq!(bound.as_str(), canonical);
        }
        assert!("tcp://[::1]:5555".parse::<BindEndpoint>().unwrap().is_ipv6());
    }
}
