//! Tests of this module with real sockets on loopback. Each wait polls, and has a time limit.

mod assumptions;
mod edge;
mod ends;
mod opening;
mod records;

use std::os::fd::AsRawFd;
use std::time::Duration;

use super::*;
use crate::clock::Clock;
use crate::fanout::Bound;
use crate::io::Io;
use crate::io::transport::Sockets;
use crate::wire::agreement::Numbering;
use crate::wire::numbered::Source;

const LIMITS: Limits = Limits { hwm: 1000 };
const TIMEOUT: Duration = Duration::from_secs(20);

fn publishing() -> Listen {
    Listen::Pub {
        channel: "prices".parse().unwrap(),
        frames: 1000,
        bound: Bound::of(None),
        filters_queued: 16,
        filters_max: 16,
        subscribers_max: None,
        subscribers_required: 0,
        keeps_latest: false,
        retained_bytes: None,
        numbering: Numbering::Off,
        source: Source { channel: 0, run: 0 },
    }
}

impl Io {
    fn libzmq(&self) -> &Libzmq {
        let Sockets::Libzmq(sockets) = &self.sockets else { panic!("these tests use libzmq") };
        sockets
    }

    fn socket(&self, id: SocketId) -> Option<&Socket> {
        self.libzmq().socket(id)
    }

    fn woken(&mut self, token: Token) {
        let Sockets::Libzmq(sockets) = &mut self.sockets else { panic!("these tests use libzmq") };
        sockets.woken(token);
    }

    fn settle(&mut self) -> bool {
        let Sockets::Libzmq(sockets) = &mut self.sockets else { panic!("these tests use libzmq") };
        sockets.settle(&mut { usize::MAX })
    }

    fn next_readable(&mut self) -> Option<SocketId> {
        let Sockets::Libzmq(sockets) = &mut self.sockets else { panic!("these tests use libzmq") };
        sockets.next_readable(&mut { usize::MAX })
    }

    /// Polls, and reads the monitors that have events.
    fn look(&mut self, timeout: Option<Duration>) -> Result<(), IoError> {
        self.poll(timeout)?;
        while self.has_steps() {
            self.step();
        }
        Ok(())
    }
}

fn plain(owner: u32, frame_bytes_max: u32) -> Options<'static> {
    Options { owner, frame_bytes_max, mechanism: crate::io::Mechanism::Null }
}

fn io() -> Io {
    Io::new(LIMITS, false).unwrap()
}

/// Polls until `found` returns a value.
fn wait<T>(io: &mut Io, what: &str, mut found: impl FnMut(&mut Io) -> Option<T>) -> T {
    let clock = Clock::start();
    let start = clock.now();
    while clock.now().since(start) < TIMEOUT {
        if let Some(found) = found(io) {
            return found;
        }
        io.look(Some(Duration::from_millis(200))).unwrap();
    }
    panic!("timed out waiting for {what}");
}

/// Waits for the next event of `socket`. Ignores the events of other sockets.
fn event_of(io: &mut Io, socket: SocketId) -> SocketEvent {
    wait(io, "an event", |io| {
        loop {
            match io.next_event() {
                Some((of, event)) if of == socket => return Some(event),
                Some(_) => {}
                None => return None,
            }
        }
    })
}

/// Waits for a record on `socket`. Ignores the input of other sockets.
fn record_of(io: &mut Io, socket: SocketId) -> Inbound {
    let mut record = Inbound::default();
    wait(io, "a record", |io| {
        while io.next_readable().is_some() {}
        (io.receive(socket, &mut record) == Reading::Record).then_some(())
    });
    record
}

fn text<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

fn listen(io: &mut Io, identity: u8) -> (SocketId, Endpoint) {
    let (socket, bound) =
        io.listen(Listen::Router { identity }, &text("tcp://127.0.0.1:0"), plain(1, 0)).unwrap();
    (socket, Endpoint::try_from(&bound).unwrap())
}

/// Returns a ROUTER, a DEALER that is connected to it, and the DEALER's routing id, which the ROUTER learned
/// from a hello.
fn pair(io: &mut Io) -> (SocketId, SocketId, Vec<u8>) {
    let (router, endpoint) = listen(io, b'A');
    let dealer = io.dial(Dial::Dealer, &endpoint, plain(2, 0)).unwrap();
    assert_eq!(event_of(io, dealer), SocketEvent::Connected);
    io.send(dealer, None, b"hello", &[]).unwrap();
    let peer = record_of(io, router).route().unwrap().to_vec();
    assert_eq!(io.receive(router, &mut Inbound::default()), Reading::Nothing);
    (router, dealer, peer)
}

fn endpoint_of(io: &Io, socket: SocketId) -> BindEndpoint {
    let raw = io.socket(socket).unwrap().raw.as_ref().unwrap();
    text(&raw.get_last_endpoint().unwrap().unwrap())
}

/// An `ipc://` path for one test. Dropping it deletes the file, because libzmq does not delete the file of a
/// named path.
struct Path(String);

impl Path {
    fn new(name: &str) -> Self {
        Self(format!("{}/wakeful-{}-{name}", std::env::temp_dir().display(), std::process::id()))
    }

    fn endpoint(&self) -> String {
        format!("ipc://{}", self.0)
    }
}

impl Drop for Path {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}
