//! Forwards the packets of one scene's machines, and delays or drops them. It needs no queueing discipline of the kernel.

use std::collections::{BTreeSet, HashMap};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::{Arc, Mutex, MutexGuard, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::machine::Machine;

/// A slow link drops a packet that would wait longer.
const QUEUE_TIME_MAX: Duration = Duration::from_secs(1);

/// What happens to packets, in both directions.
#[derive(Clone, Copy, Default)]
pub struct Path {
    pub round_trip: Duration,
    pub bytes_per_second: Option<u32>,
    pub lost_percent: u64,
    /// All packets between these times are dropped.
    pub outage: Option<(Instant, Instant)>,
    /// So are those from or to this port.
    pub cut_port: Option<u16>,
    /// As in a NAT, a connection that is idle for so long is forgotten, and its later packets are dropped.
    pub forgets_after: Option<Duration>,
}

#[derive(Default)]
pub struct State {
    pub path: Path,
    /// The source address and the DSCP of each packet so far.
    pub seen: BTreeSet<(Ipv4Addr, u8)>,
    /// When each packet with the SYN flag was sent, even if it was dropped.
    pub syns: Vec<Instant>,
    owners: HashMap<Ipv4Addr, Machine>,
    /// When each connection had its last packet.
    connections: HashMap<[SocketAddrV4; 2], Instant>,
    dice: u64,
}

#[derive(Clone)]
pub struct Router(Arc<Mutex<State>>);

impl Router {
    pub fn new(path: Path) -> Self {
        Self(Arc::new(Mutex::new(State { path, ..State::default() })))
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Adds a machine, which takes the address from any earlier one. Its threads end with the process.
    pub fn machine(&self, address: Ipv4Addr) -> Machine {
        let machine = Machine::new();
        self.assign(address, &machine);
        let (router, cable, (line, under_way)) = (self.clone(), machine.cable.clone(), mpsc::channel());
        thread::spawn(move || {
            let (mut packet, mut free_at) = ([0; 1500], Instant::now());
            while let Ok(size) = (&*cable).read(&mut packet) {
                if let Some((to, at)) = router.state().route(&packet[..size], &cable, &mut free_at) {
                    line.send((to, at, packet[..size].to_vec())).unwrap();
                }
            }
        });
        thread::spawn(move || {
            for (to, at, packet) in under_way {
                thread::sleep(at.saturating_duration_since(Instant::now()));
                (&*to.cable).write_all(&packet).unwrap();
            }
        });
        machine
    }

    pub fn assign(&self, address: Ipv4Addr, machine: &Machine) {
        machine.add_address(address);
        self.state().owners.insert(address, machine.clone());
    }

    /// Begins an outage, and returns its end.
    pub fn fail_for(&self, time: Duration) -> Instant {
        let now = Instant::now();
        self.state().path.outage.insert((now, now + time)).1
    }
}

impl State {
    /// Returns where and when a packet arrives. The sender's link is busy until `free_at`.
    fn route(
        &mut self,
        packet: &[u8],
        cable: &Arc<std::fs::File>,
        free_at: &mut Instant,
    ) -> Option<(Machine, Instant)> {
        let (now, path, Header { from, to, dscp, is_syn }) = (Instant::now(), self.path, Header::of(packet)?);
        self.owners.get(from.ip()).filter(|owner| Arc::ptr_eq(&owner.cable, cable))?;
        self.seen.insert((*from.ip(), dscp));
        if is_syn {
            self.syns.push(now);
        }
        self.dice = self.dice.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        let last = self.connections.entry([from.min(to), from.max(to)]).or_insert(now);
        if path.outage.is_some_and(|(begin, end)| (begin..end).contains(&now))
            || path.cut_port.is_some_and(|port| port == from.port() || port == to.port())
            || path.forgets_after.is_some_and(|time| !is_syn && now > *last + time)
            || (self.dice >> 33) % 100 < path.lost_percent
            || *free_at > now + QUEUE_TIME_MAX
        {
            return None;
        }
        *last = now;
        let sending = path.bytes_per_second.map(|rate| Duration::from_secs(packet.len() as u64) / rate);
        *free_at = now.max(*free_at) + sending.unwrap_or_default();
        Some((self.owners.get(to.ip())?.clone(), *free_at + path.round_trip / 2))
    }
}

struct Header {
    from: SocketAddrV4,
    to: SocketAddrV4,
    dscp: u8,
    is_syn: bool,
}

impl Header {
    /// Reads a packet of TCP over IPv4 without options of IP.
    fn of(packet: &[u8]) -> Option<Self> {
        let bytes: &[u8; 40] = packet.first_chunk().filter(|it| it[0] == 0x45 && it[9] == 6)?;
        let end = |ip: usize, port: usize| {
            let ip = Ipv4Addr::new(bytes[ip], bytes[ip + 1], bytes[ip + 2], bytes[ip + 3]);
            SocketAddrV4::new(ip, u16::from_be_bytes([bytes[port], bytes[port + 1]]))
        };
        Some(Self { from: end(12, 20), to: end(16, 22), dscp: bytes[1] >> 2, is_syn: bytes[33] & 2 != 0 })
    }
}
