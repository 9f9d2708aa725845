//! A TCP proxy on loopback that a test can cut, freeze, throttle or tear. It passes connections on to one
//! endpoint.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use wakeful::Endpoint;

use crate::ms;

/// How soon a pump thread notices a change of the proxy.
const TICK: Duration = ms(2);
/// The budget of a proxy that is not throttled.
const UNLIMITED: usize = usize::MAX;

/// A direction through the proxy.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Way {
    ToListener,
    ToDialler,
}

/// The proxy. `cut`, `cut_one_way`, `freeze` and `tear` act on its current connections, and later connections pass.
/// `throttle` acts on all connections.
pub struct Proxy {
    pub endpoint: Endpoint,
    shared: Arc<Shared>,
}

struct Shared {
    target: String,
    accepted: AtomicUsize,
    /// For each [`Way`], the connections up to this number are cut: their bytes are dropped, and the receiving
    /// end does not see the other's close.
    cut: [AtomicUsize; 2],
    /// The proxy reads nothing from the connections up to this number.
    frozen: AtomicUsize,
    /// How many cut connections the dialler has closed.
    closed: AtomicUsize,
    /// How many bytes from the diallers may still pass.
    budget: AtomicUsize,
    over: AtomicBool,
    streams: Mutex<Vec<TcpStream>>,
}

impl Proxy {
    pub fn to(target: &Endpoint) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let endpoint = format!("tcp://{}", listener.local_addr().unwrap()).parse().unwrap();
        let shared = Arc::new(Shared {
            target: target.to_string().trim_start_matches("tcp://").to_owned(),
            accepted: AtomicUsize::new(0),
            cut: Default::default(),
            frozen: AtomicUsize::new(0),
            closed: AtomicUsize::new(0),
            budget: AtomicUsize::new(UNLIMITED),
            over: AtomicBool::new(false),
            streams: Mutex::default(),
        });
        let accepting = shared.clone();
        thread::spawn(move || accept(&listener, &accepting));
        Self { endpoint, shared }
    }

    /// Drops every byte from now on. Neither end sees the other's close.
    pub fn cut(&self) {
        self.cut_one_way(Way::ToListener);
        self.cut_one_way(Way::ToDialler);
    }

    /// Drops every byte in one direction from now on. The receiving end does not see the other's close.
    pub fn cut_one_way(&self, way: Way) {
        self.shared.cut[way as usize].store(self.accepted(), SeqCst);
    }

    /// Reads nothing from either end from now on.
    pub fn freeze(&self) {
        self.shared.frozen.store(self.accepted(), SeqCst);
    }

    /// Closes every connection at both ends.
    pub fn tear(&self) {
        for stream in self.shared.streams.lock().unwrap().drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Lets bytes from the diallers pass only as far as `allow` permits, from now on.
    pub fn throttle(&self) {
        self.shared.budget.store(0, SeqCst);
    }

    pub fn allow(&self, bytes: usize) {
        self.shared.budget.fetch_add(bytes, SeqCst);
    }

    /// Returns whether all allowed bytes have passed or are being read.
    #[allow(dead_code, reason = "not every test uses it")]
    pub fn is_spent(&self) -> bool {
        self.shared.budget.load(SeqCst) == 0
    }

    /// Returns how many connections were dialled.
    pub fn accepted(&self) -> usize {
        self.shared.accepted.load(SeqCst)
    }

    /// Returns how many cut connections the dialler has closed.
    pub fn closed(&self) -> usize {
        self.shared.closed.load(SeqCst)
    }
}

impl Shared {
    /// Takes up to `most` bytes out of the budget. Returns `None` if the proxy is not throttled.
    fn take_budget(&self, most: usize) -> Option<usize> {
        let take = |budget: usize| (budget != UNLIMITED).then(|| budget.saturating_sub(most));
        self.budget.fetch_update(SeqCst, SeqCst, take).ok().map(|before| before.min(most))
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.over.store(true, SeqCst);
        self.tear();
    }
}

fn accept(listener: &TcpListener, shared: &Arc<Shared>) {
    while !shared.over.load(SeqCst) {
        let Ok((dialler, _)) = listener.accept() else {
            thread::sleep(TICK);
            continue;
        };
        let Ok(listening) = TcpStream::connect(&shared.target) else { continue };
        let number = shared.accepted.fetch_add(1, SeqCst) + 1;
        for stream in [&dialler, &listening] {
            stream.set_nonblocking(false).unwrap();
            stream.set_nodelay(true).unwrap();
            stream.set_read_timeout(Some(TICK)).unwrap();
            shared.streams.lock().unwrap().push(stream.try_clone().unwrap());
        }
        let ends = (dialler.try_clone().unwrap(), listening.try_clone().unwrap());
        let (up, down) = (shared.clone(), shared.clone());
        thread::spawn(move || pump(&up, number, dialler, listening, Way::ToListener));
        thread::spawn(move || pump(&down, number, ends.1, ends.0, Way::ToDialler));
    }
}

fn pump(shared: &Shared, number: usize, mut from: TcpStream, mut to: TcpStream, way: Way) {
    let mut buffer = vec![0; 16 * 1024];
    while !shared.over.load(SeqCst) {
        let upward = way == Way::ToListener;
        let is_frozen = number <= shared.frozen.load(SeqCst);
        let most = buffer.len();
        let taken = if upward && !is_frozen { shared.take_budget(most) } else { None };
        let most = taken.unwrap_or(most);
        if is_frozen || most == 0 {
            thread::sleep(TICK);
            continue;
        }
        let read = from.read(&mut buffer[..most]);
        if let Some(taken) = taken {
            shared.budget.fetch_add(taken - read.as_ref().unwrap_or(&0), SeqCst);
        }
        let is_cut = number <= shared.cut[way as usize].load(SeqCst);
        match read {
            Ok(0) => {
                if is_cut && upward {
                    shared.closed.fetch_add(1, SeqCst);
                }
                if !is_cut {
                    let _ = to.shutdown(Shutdown::Both);
                }
                return;
            }
            Ok(bytes) if !is_cut => {
                if to.write_all(&buffer[..bytes]).is_err() {
                    let _ = from.shutdown(Shutdown::Both);
                    return;
                }
            }
            Err(error) if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                if !is_cut {
                    let _ = to.shutdown(Shutdown::Both);
                } else if upward {
                    shared.closed.fetch_add(1, SeqCst);
                }
                return;
            }
            Ok(_) | Err(_) => {}
        }
    }
}
