//! The header of the PROXY protocol, versions 1 and 2, in which a load balancer names its client.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::library::Invalid;

/// The longest header. That of version 2 can carry further fields, which are passed over.
pub const HEADER_BYTES_MAX: usize = 4 << 10;
const TEXT: &[u8] = b"PROXY ";
const TEXT_BYTES_MAX: usize = 107;
const BINARY: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The client. A balancer names none for its own health checks.
    pub client: Option<SocketAddr>,
    pub bytes: usize,
}

/// Reads the header at the start of `input`. Returns `None` if it is not whole yet.
pub fn parse(input: &[u8]) -> Result<Option<Header>, Invalid> {
    if input.starts_with(TEXT) {
        parse_text(&input[..input.len().min(TEXT_BYTES_MAX)])
    } else if let Some(rest) = input.strip_prefix(BINARY) {
        parse_binary(rest)
    } else if TEXT.starts_with(input) || BINARY.starts_with(input) {
        Ok(None)
    } else {
        Err(Invalid)
    }
}

fn parse_text(input: &[u8]) -> Result<Option<Header>, Invalid> {
    let Some(end) = input.iter().position(|byte| *byte == b'\n') else {
        return if input.len() < TEXT_BYTES_MAX { Ok(None) } else { Err(Invalid) };
    };
    let line = input[TEXT.len()..end].strip_suffix(b"\r").ok_or(Invalid)?;
    if line == b"UNKNOWN" || line.starts_with(b"UNKNOWN ") {
        return Ok(Some(Header { client: None, bytes: end + 1 }));
    }
    let mut words = std::str::from_utf8(line).map_err(|_| Invalid)?.split(' ');
    let [Some(family), Some(source), Some(target), Some(source_port), Some(target_port), None] =
        std::array::from_fn(|_| words.next())
    else {
        return Err(Invalid);
    };
    let address = |ip: &str, port: &str| {
        let ip = match family {
            "TCP4" => IpAddr::V4(ip.parse().ok()?),
            "TCP6" => IpAddr::V6(ip.parse().ok()?),
            _ => return None,
        };
        Some(SocketAddr::new(ip, port.parse().ok().filter(|_| !port.starts_with('+'))?))
    };
    let client = address(target, target_port).and(address(source, source_port)).ok_or(Invalid)?;
    Ok(Some(Header { client: Some(client), bytes: end + 1 }))
}

fn parse_binary(input: &[u8]) -> Result<Option<Header>, Invalid> {
    let Some((&[command, family, high, low], rest)) = input.split_first_chunk() else { return Ok(None) };
    let length = usize::from(u16::from_be_bytes([high, low]));
    let bytes = BINARY.len() + 4 + length;
    if !matches!(command, 0x20 | 0x21) || bytes > HEADER_BYTES_MAX {
        return Err(Invalid);
    }
    let Some(addresses) = rest.get(..length) else { return Ok(None) };
    let client = match (command, family) {
        (0x21, 0x11) => Some(source::<4>(addresses, |ip| Ipv4Addr::from(ip).into()).ok_or(Invalid)?),
        (0x21, 0x21) => Some(source::<16>(addresses, |ip| Ipv6Addr::from(ip).into()).ok_or(Invalid)?),
        // The balancer's own connection, or a client that has no TCP address.
        (0x20, _) | (_, 0x00 | 0x12 | 0x22 | 0x31 | 0x32) => None,
        _ => return Err(Invalid),
    };
    Ok(Some(Header { client, bytes }))
}

/// Reads two addresses of `N` bytes and two ports, and returns the first of each.
fn source<const N: usize>(addresses: &[u8], ip: impl Fn([u8; N]) -> IpAddr) -> Option<SocketAddr> {
    let &[high, low, _, _] = addresses.get(2 * N..)?.first_chunk()?;
    Some(SocketAddr::new(ip(*addresses.first_chunk()?), u16::from_be_bytes([high, low])))
}
