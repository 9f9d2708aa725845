//! The bytes that TCP holds back for a timer, while every thread sleeps.
//!
//! Even on loopback, the kernel paces a burst, and sends only its first segments before an ACK that can be 40 ms late.
//! Linux shows such bytes in the diagnostics of its sockets. A test knows its connections by the ports that it claims.

use std::cell::RefCell;
use std::collections::HashSet;
use std::iter::successors;
use std::net::SocketAddrV4;
use std::os::fd::OwnedFd;

thread_local! {
    static PORTS: RefCell<HashSet<u16>> = RefCell::default();
}

/// Makes the waits of this test cover the connections to an endpoint, if that has an IPv4 address.
pub fn claim(endpoint: &str) {
    if let Some(address) = endpoint.split_once("://").and_then(|(_, it)| it.parse::<SocketAddrV4>().ok()) {
        PORTS.with_borrow_mut(|ports| ports.insert(address.port()));
    }
}

/// Returns whether a connection of this test is about to send more. A kernel without diagnostics shows none.
pub(crate) fn is_sending() -> bool {
    PORTS.with_borrow(|ports| !ports.is_empty() && any_is_sending(ports) == Some(true))
}

#[cfg(target_os = "linux")]
fn diagnostics() -> Option<OwnedFd> {
    use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};
    socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG)).ok()
}

#[cfg(not(target_os = "linux"))]
fn diagnostics() -> Option<OwnedFd> {
    None
}

/// The layouts are those of `sock_diag(7)`.
fn any_is_sending(ports: &HashSet<u16>) -> Option<bool> {
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    const DUMP: u16 = 0x301;
    /// ESTABLISHED, FIN_WAIT1, CLOSE_WAIT and LAST_ACK.
    const STATES_THAT_SEND: u32 = 1 << 1 | 1 << 4 | 1 << 8 | 1 << 9;
    const IPV4_TCP_WITH_INFO: [u8; 4] = [2, 6, 2, 0];

    let head = [&72_u32.to_ne_bytes()[..], &SOCK_DIAG_BY_FAMILY.to_ne_bytes(), &DUMP.to_ne_bytes(), &[0; 8]];
    let request = [&head.concat()[..], &IPV4_TCP_WITH_INFO, &STATES_THAT_SEND.to_ne_bytes(), &[0; 48]];
    let socket = diagnostics()?;
    rustix::io::write(&socket, &request.concat()).ok()?;
    let mut buffer = vec![0; 32 << 10];
    loop {
        let bytes = rustix::io::read(&socket, &mut buffer).ok()?;
        let mut rest = &buffer[..bytes];
        while !rest.is_empty() {
            let answer;
            (answer, rest) = rest.split_at(word(rest, 0)? as usize);
            if half(answer, 4)? != SOCK_DIAG_BY_FAMILY {
                return Some(false);
            }
            let is_own = |at: usize| ports.contains(&u16::from_be_bytes([answer[at], answer[at + 1]]));
            if (is_own(20) || is_own(22)) && will_send(&answer[88..]) == Some(true) {
                return Some(true);
            }
        }
    }
}

/// Returns whether a socket has unsent bytes, and either awaits an ACK or has room for a segment in its peer's window.
fn will_send(attributes: &[u8]) -> Option<bool> {
    const TCP_INFO: u16 = 2;
    let mut all = successors(Some(attributes), |it| it.get(usize::from(half(it, 0)?).next_multiple_of(4)..));
    let info = &all.find(|it| half(it, 2) == Some(TCP_INFO))?[4..];
    let (segment, unacked, unsent, window) =
        (word(info, 16)?, word(info, 24)?, word(info, 144)?, word(info, 228)?);
    // A full receiver can drop a segment that its window had allowed. TCP then repeats it until somebody reads.
    let is_repeating = *info.get(4)? > 1;
    Some(unsent > 0 && !is_repeating && (unacked > 0 || window >= unsent.min(segment)))
}

fn half(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().copied().map(u16::from_ne_bytes)
}

fn word(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().copied().map(u32::from_ne_bytes)
}
