//! Resolves host names into endpoints, with the system's resolver. The resolver blocks, so the engine never
//! calls this module.

use std::io;
use std::net::{Ipv6Addr, SocketAddr, ToSocketAddrs};

use thiserror::Error;

use crate::endpoint::{Endpoint, EndpointError, Scheme, tidy};

/// The most addresses that [`resolve`] returns for one name.
pub const ADDRESSES_MAX: usize = 64;
/// The longest host name in bytes. DNS sets this limit.
pub const HOST_BYTES_MAX: usize = 253;
/// The longest name of a network interface, in bytes.
const SCOPE_BYTES_MAX: usize = 15;

/// The reason why a text gave no endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ResolveError {
    /// The text is no valid endpoint, and looking up a host name would not help.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    /// The host name is empty, too long, or has a character that is not allowed.
    #[error("a host name must have 1 to {HOST_BYTES_MAX} letters, digits, dots, hyphens and underscores")]
    Host,
    /// The port is missing, is 0, or is no number up to 65,535.
    #[error("a host name needs a port from 1 to 65535 after it, as in tcp://example.org:5555")]
    Port,
    /// The resolver does not know the name now, or could not look it up. A later attempt may succeed.
    #[error("the name does not resolve now")]
    Unresolved {
        /// The kind of the system's error. For most failures of the resolver, Rust has no kind of its own.
        kind: io::ErrorKind,
    },
}

/// Resolves `tcp://name:port` into endpoints: 1 to [`ADDRESSES_MAX`], without duplicates, in the resolver's
/// order. The schemes of sessions work too, and the endpoints keep them.
///
/// A literal address or an `ipc://` path is returned unchanged, without a look-up. A link-local address may
/// have the name of its interface: `tcp://[fe80::1%eth0]:5555`. Its endpoint has the number of the interface.
///
/// This call blocks while the resolver works, which can take many seconds. Never call it in a turn. While
/// peers are connected, do not call it on the thread of the host's loop either. Resolve before the loop
/// begins, or on another thread that passes the result to the loop. The crate `wakeful-dns` does that.
///
/// # Errors
///
/// The text is no valid endpoint or host name, or the name does not resolve now. Nothing is kept in either
/// case.
///
/// ```
/// let endpoints = wakeful::resolve("tcp://localhost:5555")?;
/// assert!(endpoints.iter().all(|endpoint| endpoint.as_str().ends_with(":5555")));
/// assert_eq!(wakeful::resolve("tcp://127.0.0.1:5555")?.len(), 1);
/// # Ok::<(), wakeful::ResolveError>(())
/// ```
pub fn resolve(text: &str) -> Result<Vec<Endpoint>, ResolveError> {
    match text.parse() {
        Ok(endpoint) => return Ok(vec![endpoint]),
        Err(EndpointError::NotLiteral | EndpointError::Scope) => {}
        Err(error) => return Err(error.into()),
    }
    let text = tidy(text)?;
    let (scheme, host, port) = named(&text)?;
    let answers = (host, port).to_socket_addrs();
    let answers = answers.map_err(|error| ResolveError::Unresolved { kind: error.kind() })?;
    let mut endpoints: Vec<Endpoint> = Vec::new();
    for endpoint in answers.filter_map(|address| endpoint(scheme, address)) {
        if !endpoints.contains(&endpoint) && endpoints.len() < ADDRESSES_MAX {
            // A link-local address with the name of its interface is no host name.
            endpoints.push(if host.contains('%') { endpoint } else { endpoint.with_host_name(host) });
        }
    }
    if endpoints.is_empty() {
        return Err(ResolveError::Unresolved { kind: io::ErrorKind::NotFound });
    }
    Ok(endpoints)
}

/// Checks that a text is an endpoint, or a valid host name with a port. Makes no look-up.
///
/// # Errors
///
/// The errors of [`resolve`], except `Unresolved`.
pub fn check_name(text: &str) -> Result<(), ResolveError> {
    match text.parse::<Endpoint>() {
        Ok(_) => Ok(()),
        Err(EndpointError::NotLiteral | EndpointError::Scope) => named(&tidy(text)?).map(drop),
        Err(error) => Err(error.into()),
    }
}

/// Splits `tcp://name:port` into scheme, host name and port. For `tcp://[address%name]:port`, the host is the address
/// with the name of its interface. The system's resolver accepts that form too.
fn named(text: &str) -> Result<(Scheme, &str, u16), ResolveError> {
    let (scheme, address) = Scheme::split(text).ok_or(EndpointError::Scheme)?;
    let (host, port) = address.rsplit_once(':').ok_or(ResolveError::Port)?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    if let Some(scoped) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        let (ip, scope) = scoped.split_once('%').ok_or(EndpointError::NotLiteral)?;
        let is_name = (1..=SCOPE_BYTES_MAX).contains(&scope.len()) && scope.bytes().all(is_plain);
        if ip.parse::<Ipv6Addr>().is_err() || !is_name || scope.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(EndpointError::Scope.into());
        }
        return Ok((scheme, scoped, port_of(port)?));
    }
    if !(1..=HOST_BYTES_MAX).contains(&host.len()) || !host.bytes().all(is_plain) {
        return Err(ResolveError::Host);
    }
    // A host of digits and dots only is a mistyped address.
    if !host.bytes().any(|byte| byte.is_ascii_alphabetic()) {
        return Err(EndpointError::NotLiteral.into());
    }
    Ok((scheme, host, port_of(port)?))
}

fn port_of(text: &str) -> Result<u16, ResolveError> {
    let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
    let port = text.parse().ok().filter(|port| is_number && *port != 0);
    port.ok_or(ResolveError::Port)
}

fn endpoint(scheme: Scheme, address: SocketAddr) -> Option<Endpoint> {
    format!("{}{address}", scheme.prefix()).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_literal_endpoint_is_returned_without_a_look_up() {
        for text in ["tcp://127.0.0.1:1", "tcp://[::1]:65535", "tcp://[fe80::1%2]:1", "ipc:///tmp/a"] {
            assert_eq!(resolve(text).unwrap(), [text.parse().unwrap()]);
            assert_eq!(check_name(text), Ok(()));
        }
    }

    #[test]
    fn a_text_that_is_no_endpoint_is_refused_without_a_look_up() {
        let endpoint = ResolveError::Endpoint;
        let long = format!("tcp://{}:1", "a".repeat(HOST_BYTES_MAX + 1));
        for (text, error) in [
            ("", endpoint(EndpointError::Scheme)),
            ("localhost:1", endpoint(EndpointError::Scheme)),
            ("udp://localhost:1", endpoint(EndpointError::Scheme)),
            ("ipc://", endpoint(EndpointError::NoPath)),
            ("tcp://*:1", endpoint(EndpointError::Wildcard)),
            ("tcp://0.0.0.0:1", endpoint(EndpointError::Wildcard)),
            ("tcp://127.0.0.1:0", endpoint(EndpointError::Wildcard)),
            ("tcp://127.0.0:1", endpoint(EndpointError::NotLiteral)),
            ("tcp://256.1.1.1:1", endpoint(EndpointError::NotLiteral)),
            ("tcp://127.0.0.1:65536", endpoint(EndpointError::Port)),
            ("tcp://localhost", ResolveError::Port),
            ("tcp://localhost:", ResolveError::Port),
            ("tcp://localhost:0", ResolveError::Port),
            ("tcp://localhost:+1", ResolveError::Port),
            ("tcp://localhost:65536", ResolveError::Port),
            ("tcp://localhost:http", ResolveError::Port),
            ("tcp://:1", ResolveError::Host),
            ("tcp://a b:1", ResolveError::Host),
            ("tcp://a/b:1", ResolveError::Host),
            ("tcp://::1:1", ResolveError::Host),
            ("tcp://[fe80::1%]:1", endpoint(EndpointError::Scope)),
            ("tcp://[fe80::1%0]:1", endpoint(EndpointError::Scope)),
            ("tcp://[fe80::1%a b]:1", endpoint(EndpointError::Scope)),
            ("tcp://[localhost%lo]:1", endpoint(EndpointError::Scope)),
            ("tcp://[fe80::1%lo]:0", ResolveError::Port),
            (long.as_str(), ResolveError::Host),
        ] {
            assert_eq!(resolve(text), Err(error), "{text}");
            assert_eq!(check_name(text), Err(error), "{text}");
        }
    }

    #[test]
    fn localhost_resolves_to_its_addresses_without_duplicates() {
        let endpoints = resolve("tcp://localhost:5555").unwrap();
        assert_eq!(resolve(" TCP://localhost:5555/\r").unwrap(), endpoints);
        assert_eq!(check_name(" TCP://localhost:5555/\r"), Ok(()));
        assert!(!endpoints.is_empty() && endpoints.len() <= ADDRESSES_MAX);
        for (at, endpoint) in endpoints.iter().enumerate() {
            assert!(["tcp://127.0.0.1:5555", "tcp://[::1]:5555"].contains(&endpoint.as_str()), "{endpoint}");
            assert!(!endpoints[..at].contains(endpoint));
        }
    }

    #[test]
    fn a_name_keeps_its_scheme() {
        for scheme in ["ws", "tls", "wss"] {
            let expected = format!("{scheme}://127.0.0.1:7").parse().unwrap();
            assert!(resolve(&format!("{scheme}://localhost:7/")).unwrap().contains(&expected));
        }
        assert!(resolve("wss://localhost").unwrap().iter().all(|it| it.as_str().ends_with(":443")));
        assert_eq!(check_name("tls://localhost"), Err(ResolveError::Port));
        assert_eq!(check_name("ws://localhost/game"), Err(EndpointError::UrlPath.into()));
        assert_eq!(check_name("ws://localhost:7/game"), Err(EndpointError::UrlPath.into()));
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_name_of_an_interface_becomes_its_number() {
        assert_eq!(resolve("tcp://[fe80::1%lo]:5555").unwrap(), ["tcp://[fe80::1%1]:5555".parse().unwrap()]);
        let nowhere = resolve("tcp://[fe80::1%no-such]:5555");
        assert!(matches!(nowhere, Err(ResolveError::Unresolved { .. })), "{nowhere:?}");
        assert_eq!(nowhere.unwrap_err().to_string(), "the name does not resolve now");
    }
}
