//! How the engine's own TCP sockets meet the network: their addresses, their class of service, and the timers of TCP.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use mio::net::{TcpListener, TcpStream};
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};

use super::socket::KeepAlive;
use super::system;
use crate::config::Network;

/// The most connections that may wait to be accepted, unless the system allows fewer. After a restart, all peers of
/// a process reconnect at once, and they wait here for the host's next turn. Windows takes more than 200 only as a negative number.
const BACKLOG: i32 = if cfg!(windows) { -4096 } else { 4096 };
/// On Windows, `SO_REUSEADDR` would let a second server take the port, and TIME_WAIT blocks none.
const REUSES_ADDRESS: bool = cfg!(unix);

/// The bounds of a cap on TCP's retransmission time-out. With a cap of 1 s, links with a round trip of 3 s fail. The upper
/// bound is the default of Linux.
const CAP_MIN: Duration = Duration::from_secs(2);
const CAP_MAX: Duration = Duration::from_secs(120);
/// How long Linux retransmits without a cap.
pub(super) const RETRANSMISSION_TIME: Duration = Duration::from_secs(924);

pub(super) fn listen(at: SocketAddr, network: &Network) -> io::Result<TcpListener> {
    // mio listens with a short backlog, and Windows keeps the first one.
    let listener = if at.is_ipv6() || cfg!(windows) { bind(at) } else { TcpListener::bind(at) }?;
    // This watermarks the answer to a SYN.
    set_class(&SockRef::from(&listener), at, network)?;
    SockRef::from(&listener).listen(BACKLOG)?;
    Ok(listener)
}

pub(super) fn accept(listener: &TcpListener, network: &Network) -> io::Result<(TcpStream, SocketAddr)> {
    let (stream, remote) = listener.accept()?;
    // Under gVisor an accepted socket inherits no DSCP. The same call has worked for the listener, so an error is ignored.
    let _ = set_class(&SockRef::from(&stream), remote, network);
    Ok((stream, remote))
}

/// As in libzmq, the wildcard of IPv6 takes clients of IPv4, too, whatever the system's default is.
fn bind(at: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(at), Type::STREAM, None)?;
    // Some systems have no such sockets.
    let _ = socket.set_only_v6(false);
    socket.set_reuse_address(REUSES_ADDRESS)?;
    socket.set_nonblocking(true)?;
    socket.bind(&at.into())?;
    Ok(TcpListener::from_std(socket.into()))
}

/// Begins to connect. Returns `None` if the peer is known to be out of reach, and fails if the system refuses a setting.
pub(super) fn connect(to: SocketAddr, network: &Network) -> io::Result<Option<TcpStream>> {
    // A system may keep IPv4 away from sockets of IPv6.
    let to = Some(to.ip().to_canonical()).filter(IpAddr::is_ipv4).map_or(to, |ip| (ip, to.port()).into());
    let stream = if network.source_address.is_none() && network.dscp.is_none() && cfg!(unix) {
        TcpStream::connect(to).ok()
    } else {
        let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        // Windows refuses this option while a socket connects.
        #[cfg(windows)]
        socket.set_tcp_nodelay(true)?;
        set_class(&SockRef::from(&socket), to, network)?;
        if let Some(source) = network.source_address {
            system::defer_port(&socket);
            socket.bind(&source_for(to, source)?.into())?;
        }
        let has_begun = socket.connect(&to.into()).err().is_none_or(|error| system::is_in_progress(&error));
        has_begun.then(|| TcpStream::from_std(socket.into()))
    };
    // The system may have given this socket the port of a local server that is down. That server must be able to
    // bind it all the same, also while this socket is in TIME_WAIT.
    Ok(stream.inspect(|stream| _ = SockRef::from(stream).set_reuse_address(REUSES_ADDRESS)))
}

/// Returns the address to bind. A link-local one gets the interface of the peer's.
fn source_for(mut peer: SocketAddr, source: IpAddr) -> io::Result<SocketAddr> {
    // Linux binds the address of a group, but dials from its own.
    if source.is_ipv4() != peer.is_ipv4() || source.is_multicast() || source == Ipv4Addr::BROADCAST {
        return Err(io::ErrorKind::AddrNotAvailable.into());
    }
    peer.set_ip(source);
    peer.set_port(0);
    Ok(peer)
}

fn set_class(socket: &SockRef<'_>, address: SocketAddr, network: &Network) -> io::Result<()> {
    // The two lowest bits of the field belong to ECN.
    let Some(class) = network.dscp.map(|dscp| u32::from(dscp) << 2) else { return Ok(()) };
    // On Linux, a listener of IPv6 uses this for its clients of IPv4. Other systems refuse it there.
    let for_ipv4 = socket.set_tos_v4(class);
    match address {
        #[cfg(unix)]
        SocketAddr::V6(_) => socket.set_tclass_v6(class),
        _ => for_ipv4,
    }
}

/// Lets TCP probe an idle connection. The engine bases no decision on that, so a refusal does not matter.
pub(super) fn keep_alive(stream: &TcpStream, (idle, interval, tries): KeepAlive) {
    let settings =
        TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(tries.unsigned_abs());
    let _ = SockRef::from(stream).set_tcp_keepalive(&settings);
}

/// A cap on the doubling of TCP's retransmission time-out, so that traffic resumes soon after an outage.
#[derive(Debug)]
pub(super) struct RetransmissionCap {
    /// What the socket had before: the administrator's `tcp_rto_max_ms`.
    system_millis: u32,
}

impl RetransmissionCap {
    /// Sets a cap under which TCP still tries for longer than `patience`: its 15 retries take 13 times the smallest cap, and
    /// 7.7 times the largest. Returns `None` if the system has no such cap.
    ///
    /// This replaces a lower value of the system too. While the machine has no route, TCP gives up after those retries whatever
    /// its user time-out says, and would end a healthy connection.
    pub(super) fn set(stream: &TcpStream, patience: Duration) -> Option<Self> {
        let system_millis = system::retransmission_millis_max(stream)?;
        let millis = (patience / 15 * 2).clamp(CAP_MIN, CAP_MAX).as_millis() as u32;
        system::set_retransmission_millis_max(stream, millis)?;
        Some(Self { system_millis })
    }

    pub(super) fn lift(self, stream: &TcpStream) {
        system::set_retransmission_millis_max(stream, self.system_millis);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_accepted_socket_gets_the_class_without_inheriting_it() {
        let plain = TcpListener::from_std(std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let _client = std::net::TcpStream::connect(plain.local_addr().unwrap()).unwrap();
        let (stream, _) = accept(&plain, &Network { dscp: Some(46), ..Network::default() }).unwrap();
        assert_eq!(SockRef::from(&stream).tos_v4().unwrap() >> 2, 46);
    }
}
