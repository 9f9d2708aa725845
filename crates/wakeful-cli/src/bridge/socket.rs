//! The bridge's plain socket: all its links, and how they are accepted or dialled. No call blocks.
//!
//! libzmq would hide the connections. The bridge needs them to slow one peer alone, to bound memory in bytes, to count what an
//! end cuts off, and to close without destroying what is on its way.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::rc::Rc;
use std::time::{Duration, Instant};

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};
use rustix::process::{Resource, getrlimit};
use socket2::{Socket, TcpKeepalive};

use super::Flags;
use super::address::{Listener, Remote};
use super::link::{Link, Own, State};
use crate::hosting::pace::Pace;
use crate::output::say;

const LISTENER: Token = Token(0);
const ACCEPTS_PER_ROUND: usize = 64;
/// libzmq's default.
const REDIAL_PAUSE: Duration = Duration::from_millis(100);
const TIDY_INTERVAL: Duration = Duration::from_millis(100);

pub struct Plain<T> {
    /// In the order of their ids.
    pub links: Vec<Link<T>>,
    /// Messages that the end of their link has cut off.
    pub dropped: u64,
    pub may_dial: bool,
    own: Rc<Own>,
    poll: Poll,
    events: Events,
    listener: Option<Listener>,
    has_arrivals: bool,
    links_max: usize,
    dials: Vec<Dial>,
    last_id: usize,
    is_busy: bool,
    tidying: Pace,
    hints: Vec<&'static str>,
}

struct Dial {
    remote: Remote,
    attempts: usize,
    /// `None` while it has a link.
    due: Option<Instant>,
}

/// What the bridge needs of the socket of any direction.
pub trait AnyPlain {
    fn endpoint(&self) -> Option<String>;

    /// Returns what becomes readable when the socket has work, or `None` if it has work now.
    fn awaited(&self) -> Option<BorrowedFd<'_>>;

    /// Takes a step of the close: ends all output, and discards all input. Returns how many messages that were.
    fn wind_down(&mut self) -> u64;

    fn is_closed(&self) -> bool;

    fn unsent(&self) -> usize;
}

impl<T: State> Plain<T> {
    /// Listens, or dials each endpoint so many `times`.
    pub fn open(flags: &Flags, own: Own, times: usize) -> Result<Self, Box<dyn Error>> {
        let (poll, now, mut dials) = (Poll::new()?, Instant::now(), Vec::new());
        let listener = flags
            .plain_bind
            .as_ref()
            .map(|at| Listener::at(at).map_err(|error| format!("{at}: {error}")))
            .transpose()?;
        if let Some(listener) = &listener {
            poll.registry().register(
                &mut SourceFd(&listener.socket.as_raw_fd()),
                LISTENER,
                Interest::READABLE,
            )?;
        }
        if flags.plain_connect.len() * times > links_max() {
            return Err("the limit of open files is too low for so many connections; raise it, or lower --concurrency".into());
        }
        for name in &flags.plain_connect {
            let remote = Remote::of(name.clone())?;
            dials.extend((0..times).map(|_| Dial { remote: remote.clone(), attempts: 0, due: Some(now) }));
        }
        Ok(Self {
            links: Vec::new(),
            dropped: 0,
            may_dial: true,
            own: Rc::new(own),
            poll,
            events: Events::with_capacity(1_024),
            listener,
            has_arrivals: false,
            links_max: links_max(),
            dials,
            last_id: LISTENER.0,
            is_busy: false,
            tidying: Pace::new(now, TIDY_INTERVAL),
            hints: Vec::new(),
        })
    }

    pub fn link(&mut self, id: usize) -> Option<&mut Link<T>> {
        find(&mut self.links, id)
    }

    /// Returns the link for a reply: that of its request, or as in a ROUTER a later one of the same routing id.
    pub fn way_back(&mut self, id: usize, identity: Option<&[u8]>) -> Option<&mut Link<T>> {
        let identity = identity.filter(|_| !self.link(id).is_some_and(|link| link.is_open()));
        let successor = identity.and_then(|name| {
            self.links.iter().rfind(|it| it.id > id && it.is_open() && it.identity.as_deref() == Some(name))
        });
        self.link(successor.map_or(id, |link| link.id))
    }

    /// Begins a round: polls, accepts and dials.
    pub fn begin(&mut self, now: Instant) {
        // After an interrupted poll, the descriptor is still readable.
        let _ = self.poll.poll(&mut self.events, Some(Duration::ZERO));
        for event in &self.events {
            self.has_arrivals |= event.token() == LISTENER;
            if let Some(link) = find(&mut self.links, event.token().0) {
                link.note(event);
            }
        }
        for _ in 0..ACCEPTS_PER_ROUND {
            let Some(listener) = self.listener.as_ref().filter(|_| self.has_arrivals) else { break };
            let accepted = if self.links.len() < self.links_max {
                listener.socket.accept()
            } else {
                Err(ErrorKind::Other.into())
            };
            match accepted.and_then(|(socket, _)| self.add(socket, None)) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.has_arrivals = false,
                Err(_) => {
                    self.hint("a plain peer cannot be accepted; the limit of open files may be too low");
                    break;
                }
            }
        }
        for number in 0..self.dials.len() {
            let dial = &mut self.dials[number];
            if self.may_dial && dial.due.is_some_and(|due| due <= now) {
                dial.attempts += 1;
                let added =
                    dial.remote.dial(dial.attempts - 1).and_then(|socket| self.add(socket, Some(number)));
                self.dials[number].due = added.is_err().then(|| now + REDIAL_PAUSE);
            }
        }
        if self.tidying.is_due(now) {
            self.links.iter_mut().for_each(|link| link.tidy(now));
        }
    }

    fn add(&mut self, socket: Socket, dial: Option<usize>) -> io::Result<()> {
        socket.set_nonblocking(true)?;
        // A Unix socket has neither option. Keep-alive frees the link of a peer whose machine has vanished.
        let keep_alive =
            TcpKeepalive::new().with_time(Duration::from_secs(15)).with_interval(Duration::from_secs(5));
        let _ = socket.set_tcp_nodelay(true).and_then(|()| socket.set_tcp_keepalive(&keep_alive));
        self.last_id += 1;
        self.poll.registry().register(
            &mut SourceFd(&socket.as_raw_fd()),
            Token(self.last_id),
            Interest::READABLE | Interest::WRITABLE,
        )?;
        self.links.push(Link::new(self.last_id, dial, socket, Rc::clone(&self.own)));
        Ok(())
    }

    /// Ends a round: writes, and frees the links that have `ended`.
    pub fn finish(&mut self, now: Instant, mut ended: impl FnMut(&mut T)) {
        let mut fault = None;
        self.is_busy = false;
        self.links.retain_mut(|link| {
            self.is_busy |= link.flush();
            self.dropped += std::mem::take(&mut link.dropped);
            fault = fault.or(link.fault.take());
            if link.has_ended() {
                ended(&mut link.state);
                if let Some(dial) = link.dial.and_then(|number| self.dials.get_mut(number)) {
                    dial.due = Some(now + REDIAL_PAUSE);
                }
            }
            !link.has_ended()
        });
        if let Some(words) = fault {
            self.hint(words);
        }
    }

    /// Says each thing once, because a peer can repeat it.
    pub fn hint(&mut self, words: &'static str) {
        if !self.hints.contains(&words) {
            self.hints.push(words);
            say!("hint: {words}");
        }
    }

    /// Makes no more links, and frees the address for a successor.
    pub fn stop_opening(&mut self) {
        self.listener = None;
        self.dials.clear();
    }
}

/// Leaves a quarter of the file descriptors to the engine. Without one it could reach no server, and no link would ever be freed.
fn links_max() -> usize {
    getrlimit(Resource::Nofile).current.map_or(usize::MAX, |files| (files - files / 4) as usize)
}

fn find<T>(links: &mut [Link<T>], id: usize) -> Option<&mut Link<T>> {
    links.binary_search_by_key(&id, |link| link.id).ok().map(|at| &mut links[at])
}

impl<T: State> AnyPlain for Plain<T> {
    fn endpoint(&self) -> Option<String> {
        self.listener.as_ref().map(|listener| listener.endpoint.clone())
    }

    fn awaited(&self) -> Option<BorrowedFd<'_>> {
        (!self.is_busy).then(|| self.poll.registry().as_fd())
    }

    fn wind_down(&mut self) -> u64 {
        let (now, mut discarded) = (Instant::now(), 0);
        self.stop_opening();
        self.begin(now);
        for link in &mut self.links {
            link.end_writing();
            while link.has_message() {
                link.take();
                discarded += 1;
            }
        }
        self.finish(now, |_| {});
        discarded
    }

    fn is_closed(&self) -> bool {
        self.links.is_empty()
    }

    fn unsent(&self) -> usize {
        self.links.iter().map(Link::unsent).sum()
    }
}
