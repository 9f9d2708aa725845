//! A TCP proxy on loopback that a test can cut, freeze, throttle, tear or lead elsewhere. Its threads sleep only
//! while they have nothing to pass on, so [`settle`](crate::settle) covers them.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};

use wakeful::Endpoint;

use crate::{tcp, threads, tls};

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
    _acceptor: Acceptor,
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
    /// The proxy reads nothing from the connections up to this number.
    frozen: usize,
    /// How many cut connections the dialler has closed.
    closed: usize,
    /// How many bytes from the diallers may still pass, if the proxy is throttled.
    budget: Option<usize>,
    is_over: bool,
    streams: Vec<Arc<TcpStream>>,
}

impl Proxy {
    /// Makes a proxy that closes each connection until it [leads](Proxy::leads_to) somewhere.
    pub fn new() -> Self {
        Self::at("127.0.0.1:0")
    }

    pub fn at(address: &str) -> Self {
        let shared = Arc::new(Shared::default());
        let accepting = shared.clone();
        let acceptor = Acceptor::new(address, move |dialler| pass_on(&accepting, dialler));
        let endpoint: Endpoint = acceptor.address.try_into().unwrap();
        tcp::claim(endpoint.as_str());
        Self { endpoint, shared, _acceptor: acceptor }
    }

    pub fn to(target: &Endpoint) -> Self {
        let proxy = Self::new();
        proxy.leads_to(target);
        proxy
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock().unwrap()
    }

    /// Sets where later connections go.
    pub fn leads_to(&self, target: &Endpoint) {
        tcp::claim(target.as_str());
        self.state().target = Some(tls::address(target));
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

    /// Reads nothing from either end from now on.
    pub fn freeze(&self) {
        let mut state = self.state();
        state.frozen = state.accepted;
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
        *self.state().budget.as_mut().expect("the proxy is throttled") += bytes;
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

impl Drop for Proxy {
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
        thread::spawn(move || pump(&shared, number, &from, &to, way));
    }
}

fn pump(shared: &Shared, number: usize, mut from: &TcpStream, mut to: &TcpStream, way: Way) {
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
        drop(state);
        if bytes == 0 {
            if !is_cut {
                let _ = to.shutdown(Shutdown::Both);
            }
            return;
        }
        if !is_cut && to.write_all(&buffer[..bytes]).is_err() {
            let _ = from.shutdown(Shutdown::Both);
            return;
        }
    }
}

/// A listener with its own thread. It takes connections until it is dropped.
pub struct Acceptor {
    address: SocketAddr,
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Acceptor {
    pub(crate) fn new(at: impl ToSocketAddrs, take: impl Fn(TcpStream) + Send + 'static) -> Self {
        threads::own();
        let (listener, is_over) = (TcpListener::bind(at).unwrap(), Arc::new(AtomicBool::new(false)));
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
