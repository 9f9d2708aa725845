//! A TCP relay on loopback that can cut, freeze, throttle, delay, record or tear its connections. Unless it delays them, its
//! threads sleep only while they have nothing to pass on.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// A direction through the relay.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Way {
    ToListener,
    ToDialler,
}

/// The relay. `cut`, `cut_one_way`, `freeze` and `tear` act on its current connections, and later connections pass.
/// `throttle` acts on all connections.
pub struct Relay {
    shared: Arc<Shared>,
    acceptor: Acceptor,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    target: Option<SocketAddr>,
    accepted: usize,
    /// For each [`Way`], the connections up to this number are cut: their bytes are dropped, and the receiving
    /// end does not see the other's close.
    cut: [usize; 2],
    blocked: Option<Way>,
    /// The relay reads nothing from the connections up to this number.
    frozen: usize,
    /// How many cut connections the dialler has closed.
    closed: usize,
    /// How many bytes from the diallers may still pass, if the relay is throttled.
    budget: Option<usize>,
    /// The bytes a second and the delay of each direction of later connections.
    link: Option<(u32, Duration)>,
    /// How many bytes have reached the listener over such a link.
    carried: usize,
    recording: Option<Vec<u8>>,
    is_over: bool,
    streams: Vec<Arc<TcpStream>>,
}

impl Relay {
    /// Makes a relay that closes each connection until it [leads](Relay::leads_to) somewhere.
    pub fn at(address: &str) -> Self {
        let shared = Arc::new(Shared::default());
        let accepting = shared.clone();
        let listener = TcpListener::bind(address).unwrap();
        Self { shared, acceptor: Acceptor::new(listener, move |dialler| pass_on(&accepting, dialler)) }
    }

    /// Makes a relay in front of a `tcp://` endpoint.
    pub fn to(endpoint: &str) -> Self {
        let relay = Self::at("127.0.0.1:0");
        relay.leads_to(endpoint.trim_start_matches("tcp://").parse().unwrap());
        relay
    }

    pub fn endpoint(&self) -> String {
        format!("tcp://{}", self.acceptor.address)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().unwrap()
    }

    /// Sets where later connections go.
    pub fn leads_to(&self, target: SocketAddr) {
        self.state().target = Some(target);
    }

    /// Drops every byte from now on. Neither end sees the other's close.
    pub fn cut(&self) {
        self.cut_one_way(Way::ToListener);
        self.cut_one_way(Way::ToDialler);
    }

    /// Drops every byte in one direction from now on. The receiving end does not see the other's close.
    pub fn cut_one_way(&self, way: Way) {
        let mut state = self.state();
        state.cut[way as usize] = state.accepted;
    }

    /// Drops every byte in one direction, of later connections too. A close still passes.
    pub fn block(&self, way: Way) {
        self.state().blocked = Some(way);
    }

    /// Reads nothing from either end from now on.
    pub fn freeze(&self) {
        let mut state = self.state();
        state.frozen = state.accepted;
    }

    pub fn thaw(&self) {
        self.state().frozen = 0;
        self.shared.changed.notify_all();
    }

    /// Lets later connections cross a link with this rate and this delay, in each direction.
    pub fn delay(&self, bytes_per_second: u32, one_way: Duration) {
        self.state().link = Some((bytes_per_second, one_way));
    }

    /// Returns how many bytes have reached the listener over that link.
    pub fn carried(&self) -> usize {
        self.state().carried
    }

    /// Keeps the bytes of both directions from now on.
    pub fn record(&self) {
        self.state().recording = Some(Vec::new());
    }

    pub fn has_recorded(&self, bytes: &[u8]) -> bool {
        self.state()
            .recording
            .as_ref()
            .expect("the relay records")
            .windows(bytes.len())
            .any(|each| each == bytes)
    }

    /// Closes every connection at both ends.
    pub fn tear(&self) {
        for stream in self.state().streams.drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Lets bytes from the diallers pass only as far as `allow` permits, from now on.
    pub fn throttle(&self) {
        self.state().budget = Some(0);
    }

    pub fn allow(&self, bytes: usize) {
        *self.state().budget.as_mut().expect("the relay is throttled") += bytes;
        self.shared.changed.notify_all();
    }

    /// Returns whether all allowed bytes have been read.
    pub fn is_spent(&self) -> bool {
        self.state().budget == Some(0)
    }

    /// Returns how many connections were dialled.
    pub fn accepted(&self) -> usize {
        self.state().accepted
    }

    /// Returns how many cut connections the dialler has closed.
    pub fn closed(&self) -> usize {
        self.state().closed
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.state().is_over = true;
        self.tear();
        self.shared.changed.notify_all();
    }
}

fn pass_on(shared: &Arc<Shared>, dialler: TcpStream) {
    let mut state = shared.state.lock().unwrap();
    let Some(Ok(listening)) = state.target.filter(|_| !state.is_over).map(TcpStream::connect) else { return };
    let (dialler, listening) = (Arc::new(dialler), Arc::new(listening));
    state.accepted += 1;
    for (from, to, way) in [(&dialler, &listening, Way::ToListener), (&listening, &dialler, Way::ToDialler)] {
        let _ = from.set_nodelay(true);
        state.streams.push(from.clone());
        let (shared, number, from, to) = (shared.clone(), state.accepted, from.clone(), to.clone());
        match state.link {
            None => thread::spawn(move || pump(&shared, number, &from, way, |bytes| deliver(&to, bytes))),
            Some(link) => thread::spawn(move || {
                pump(&shared, number, &from, way, delayed(shared.clone(), to, way, link));
            }),
        };
    }
}

/// Writes bytes, or closes the connection if there are none. Returns whether it is still open.
fn deliver(mut to: &TcpStream, bytes: &[u8]) -> bool {
    if bytes.is_empty() {
        let _ = to.shutdown(Shutdown::Both);
        return false;
    }
    to.write_all(bytes).is_ok()
}

/// Delivers each chunk when the link has sent it and all before it, and the delay is over.
fn delayed(
    shared: Arc<Shared>,
    to: Arc<TcpStream>,
    way: Way,
    (bytes_per_second, one_way): (u32, Duration),
) -> impl FnMut(&[u8]) -> bool {
    let (wire, chunks) = mpsc::channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        chunks.iter().all(|(due, chunk)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if way == Way::ToListener {
                shared.state.lock().unwrap().carried += chunk.len();
            }
            deliver(&to, &chunk)
        })
    });
    let mut free_at = Instant::now();
    move |bytes| {
        free_at = free_at.max(Instant::now()) + Duration::from_secs(bytes.len() as u64) / bytes_per_second;
        wire.send((free_at + one_way, bytes.to_vec())).is_ok()
    }
}

fn pump(
    shared: &Shared,
    number: usize,
    mut from: &TcpStream,
    way: Way,
    mut deliver: impl FnMut(&[u8]) -> bool,
) {
    let (mut buffer, upward) = (vec![0; 16 * 1024], way == Way::ToListener);
    let is_held =
        |state: &mut State| !state.is_over && (number <= state.frozen || upward && state.budget == Some(0));
    loop {
        // After this wait, the read returns at once.
        let _ = from.peek(&mut [0]);
        let mut state = shared.changed.wait_while(shared.state.lock().unwrap(), is_held).unwrap();
        let budget = state.budget.as_mut().filter(|_| upward);
        let most = budget.as_deref().map_or(buffer.len(), |budget| buffer.len().min(*budget));
        let bytes = from.read(&mut buffer[..most]).unwrap_or(0);
        if let Some(budget) = budget {
            *budget -= bytes;
        }
        let is_cut = number <= state.cut[way as usize];
        state.closed += usize::from(bytes == 0 && is_cut && upward);
        if let Some(recording) = &mut state.recording {
            recording.extend(&buffer[..bytes]);
        }
        let is_blocked = state.blocked == Some(way);
        drop(state);
        if bytes == 0 {
            if !is_cut {
                deliver(&[]);
            }
            return;
        }
        if !is_cut && !is_blocked && !deliver(&buffer[..bytes]) {
            let _ = from.shutdown(Shutdown::Both);
            return;
        }
    }
}

/// A listener with its own thread. It takes connections until it is dropped.
pub struct Acceptor {
    pub address: SocketAddr,
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Acceptor {
    pub fn new(listener: TcpListener, take: impl Fn(TcpStream) + Send + 'static) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let (address, ends) = (listener.local_addr().unwrap(), is_over.clone());
        let accept = move || listener.incoming().take_while(|_| !ends.load(SeqCst)).flatten().for_each(take);
        Self { address, is_over, thread: Some(thread::spawn(accept)) }
    }
}

impl Drop for Acceptor {
    fn drop(&mut self) {
        self.is_over.store(true, SeqCst);
        if TcpStream::connect(self.address).is_ok() {
            self.thread.take().map(JoinHandle::join);
        }
    }
}
