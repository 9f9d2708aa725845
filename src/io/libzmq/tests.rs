//! Tests of this module with real sockets on loopback. Each wait polls, and has a time limit.

mod assumptions;
mod edge;
mod ends;
mod opening;
mod records;

use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

use super::*;
use crate::clock::Clock;
use crate::io::Io;
use crate::io::transport::Lanes;

const LIMITS: Limits = Limits { hwm: 1000 };
const PATIENCE: Duration = Duration::from_secs(20);

const PUBLISHER: Listen = Listen::Pub {
    frames: 1000,
    filters_queued: 16,
    filters_max: 16,
    subscribers_max: None,
    keeps_latest: false,
};

impl Io {
    fn libzmq(&self) -> &Libzmq {
        let Lanes::Libzmq(lanes) = &self.lanes else { panic!("these tests use libzmq") };
        lanes
    }

    fn lane(&self, id: LaneId) -> Option<&Lane> {
        self.libzmq().lane(id)
    }

    fn woken(&mut self, token: Token) {
        let Lanes::Libzmq(lanes) = &mut self.lanes else { panic!("these tests use libzmq") };
        lanes.woken(token);
    }

    fn settle(&mut self) -> bool {
        let Lanes::Libzmq(lanes) = &mut self.lanes else { panic!("these tests use libzmq") };
        lanes.settle(&mut { usize::MAX })
    }

    fn next_readable(&mut self) -> Option<LaneId> {
        let Lanes::Libzmq(lanes) = &mut self.lanes else { panic!("these tests use libzmq") };
        lanes.next_readable(&mut { usize::MAX })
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

fn io() -> Io {
    Io::new(LIMITS, false).unwrap()
}

/// Polls until `found` returns a value.
fn wait<T>(io: &mut Io, what: &str, mut found: impl FnMut(&mut Io) -> Option<T>) -> T {
    let clock = Clock::start();
    let start = clock.now();
    while clock.now().since(start) < PATIENCE {
        if let Some(found) = found(io) {
            return found;
        }
        io.look(Some(Duration::from_millis(200))).unwrap();
    }
    panic!("timed out waiting for {what}");
}

/// Waits for the next event of `lane`. Ignores the events of other lanes.
fn event_of(io: &mut Io, lane: LaneId) -> LaneEvent {
    wait(io, "an event", |io| {
        loop {
            match io.next_event() {
                Some((of, event)) if of == lane => return Some(event),
                Some(_) => {}
                None => return None,
            }
        }
    })
}

/// Waits for a record on `lane`. Ignores the input of other lanes.
fn record_of(io: &mut Io, lane: LaneId) -> Inbound {
    let mut record = Inbound::default();
    wait(io, "a record", |io| {
        while io.next_readable().is_some() {}
        (io.receive(lane, &mut record) == Reading::Record).then_some(())
    });
    record
}

fn text<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

fn listen(io: &mut Io, identity: u8) -> (LaneId, Endpoint) {
    let (lane, bound) =
        io.listen(Listen::Router { identity }, &text("tcp://127.0.0.1:0"), 1, 0, Mechanism::Null).unwrap();
    (lane, Endpoint::try_from(&bound).unwrap())
}

/// Returns a ROUTER, a DEALER that is connected to it, and the DEALER's routing id, which the ROUTER learned
/// from a hello.
fn pair(io: &mut Io) -> (LaneId, LaneId, Vec<u8>) {
    let (router, endpoint) = listen(io, b'A');
    let dealer = io.dial(Dial::Dealer, &endpoint, 2, 0, Mechanism::Null).unwrap();
    assert_eq!(event_of(io, dealer), LaneEvent::Connected);
    io.send(dealer, None, b"hello", &[]).unwrap();
    let peer = record_of(io, router).route().unwrap().to_vec();
    assert_eq!(io.receive(router, &mut Inbound::default()), Reading::Nothing);
    (router, dealer, peer)
}

fn endpoint_of(io: &Io, lane: LaneId) -> BindEndpoint {
    let socket = io.lane(lane).unwrap().socket.as_ref().unwrap();
    text(&socket.get_last_endpoint().unwrap().unwrap())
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
