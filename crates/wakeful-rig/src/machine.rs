//! A machine is a network namespace whose only way out is a TUN device.
#![allow(unsafe_code)]

use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixDatagram;
use std::process::Command;
use std::sync::Arc;

#[derive(Clone)]
pub struct Machine {
    namespace: Arc<File>,
    /// Each read gives a packet that the machine has sent, and each write brings it one.
    pub cable: Arc<File>,
}

impl Machine {
    /// Makes a machine without an address, and enters it.
    pub fn new() -> Self {
        // SAFETY: The call takes no pointer, and changes only this thread.
        check(unsafe { libc::unshare(libc::CLONE_NEWNET) }, "a network namespace needs root");
        let cable = File::options().read(true).write(true).open("/dev/net/tun").expect("/dev/net/tun");
        // SAFETY: Zeroes are valid for this struct. With an empty name, the device becomes `tun0`.
        let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
        request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
        // SAFETY: `TUNSETIFF` reads and writes one `ifreq`.
        check(unsafe { libc::ioctl(cable.as_raw_fd(), libc::TUNSETIFF, &raw mut request) }, "a TUN device");
        let machine =
            Self { namespace: File::open("/proc/thread-self/ns/net").unwrap().into(), cable: cable.into() };
        machine.ip("link set tun0 up txqueuelen 20000");
        machine
    }

    /// Lets this thread open its next sockets on the machine. So do the threads that it then starts.
    pub fn enter(&self) {
        // SAFETY: The call takes no pointer, and changes only this thread.
        check(unsafe { libc::setns(self.namespace.as_raw_fd(), libc::CLONE_NEWNET) }, "setns");
    }

    pub fn add_address(&self, address: Ipv4Addr) {
        self.ip(&format!("address add {address}/32 dev tun0"));
        // The congestion control is named, so that figures do not depend on the system's default.
        self.ip("route replace default dev tun0 congctl cubic");
    }

    pub fn remove_address(&self, address: Ipv4Addr) {
        self.ip(&format!("address del {address}/32 dev tun0"));
    }

    /// Returns the limit on the retransmission time-out of each TCP socket of the machine, in milliseconds.
    pub fn retransmission_limits(&self) -> Vec<u32> {
        const SO_NETNS_COOKIE: libc::c_int = 71;
        const TCP_RTO_MAX_MS: libc::c_int = 44;
        self.enter();
        let namespace_of = |descriptor| socket_option::<8>(descriptor, libc::SOL_SOCKET, SO_NETNS_COOKIE);
        let own = namespace_of(UnixDatagram::unbound().unwrap().as_raw_fd());
        let files = std::fs::read_dir("/proc/self/fd").unwrap();
        files
            .filter_map(|file| file.ok()?.file_name().to_str()?.parse().ok())
            .filter(|descriptor| namespace_of(*descriptor) == own)
            .filter_map(|descriptor| socket_option(descriptor, libc::IPPROTO_TCP, TCP_RTO_MAX_MS))
            .map(u32::from_ne_bytes)
            .collect()
    }

    fn ip(&self, arguments: &str) {
        self.enter();
        let status = Command::new("ip").args(arguments.split(' ')).status().expect("the rig needs iproute2");
        assert!(status.success(), "ip {arguments}");
    }
}

fn socket_option<const N: usize>(
    descriptor: RawFd,
    level: libc::c_int,
    name: libc::c_int,
) -> Option<[u8; N]> {
    let (mut value, mut size) = ([0; N], N as libc::socklen_t);
    // SAFETY: The call writes at most `size` bytes at `value`, and changes no socket.
    let result =
        unsafe { libc::getsockopt(descriptor, level, name, value.as_mut_ptr().cast(), &raw mut size) };
    (result == 0).then_some(value)
}

fn check(result: libc::c_int, what: &str) {
    assert!(result == 0, "{what}: {}", io::Error::last_os_error());
}
