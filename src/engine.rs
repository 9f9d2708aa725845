//! The engine: its start, and how it notices a fork. Its public methods are in the submodules.

// The API docs list the methods in the order of these modules. The blank lines keep rustfmt from sorting them.
mod turning;

mod registering;

#[macro_use]
mod calls;

mod observing;

mod builder;

mod stopping;

#[cfg(unix)]
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::time::Duration;
use std::{fmt, process};

use crate::clock::{Clock, RealTime, Watch};
use crate::config::{Config, Transport};
use crate::error::StartError;
use crate::io::{Io, Limits};
use crate::logs::{self, About, Hint, Level, anonymous};
use crate::protocol::calls::Bursting;
use crate::protocol::closing::host_state;
use crate::state::Core;

pub use builder::{EngineBuilder, OfferFlowControl, with_test_clock};

/// The messaging engine: it owns your connections, and does their work whenever your loop gives it a turn.
///
/// 1. **Build** it with an [`EngineBuilder`].
/// 2. **Register** its roles with [`serve`](Self::serve), [`connect`](Self::connect),
///    [`bind_publisher`](Self::bind_publisher), [`subscribe`](Self::subscribe), [`join`](Self::join) or
///    [`listen_sessions`](Self::listen_sessions). One engine can have many such *registrations*.
/// 3. **Loop** over [`wait`](Self::wait) and [`turn`](Self::turn), or call [`turn_for`](Self::turn_for) in each
///    frame. A turn passes events to your handler, a [`Host`](crate::Host).
/// 4. **Send** with [`send`](Self::send), [`request`](Self::request), [`reply`](Self::reply) and
///    [`publish`](Self::publish). A handler finds the same methods on its [`Outbox`](crate::Outbox).
/// 5. **Shut down** with [`drain`](Self::drain), which first finishes the accepted work, or with [`stop`](Self::stop).
///    Dropping the engine stops it too, and waits for up to 5 s while its last records leave.
///
/// [The front page](crate#request-and-reply) has complete programs. The methods below are grouped by task:
/// [the loop](#running-the-loop), [registering](#registering-and-stopping),
/// [sending](#sending-answering-and-publishing), [draining and pausing](#draining-and-pausing),
/// [peers and filters](#peers-and-filters), [sessions](#sessions), [access control](#access-control), and
/// [snapshots and metrics](#snapshots-and-metrics).
///
/// # Threads
///
/// The engine runs on the thread that calls it, and takes no locks. Its only other threads are libzmq's, if that is its
/// [`Transport`]. You can move an engine to another thread, but not share it. Other threads can end its wait with a
/// [`waker`](Self::waker).
///
/// # Logging
///
/// The engine reports each change of state through the `log` crate, so
/// [install a logger](crate::manual::observability#seeing-the-log). Only `Debug` lines name peers, and each target has at
/// most ten lines a second.
///
/// <details><summary>The log targets</summary>
///
/// | target | lines |
/// |---|---|
/// | `wakeful::connection` | a peer or publisher is ready (`Info`) or lost (`Warn`; `Info` after a graceful close); the state of a peer's host has changed (`Info`); a peer left a probe unanswered, or the ceiling of its window limits it (`Warn`); a connection is admitted or refused (`Debug`); the name of the peer (`Debug`) |
/// | `wakeful::intent` | an attempt to connect failed, once for each kind of failure in an outage (`Warn`); its endpoint (`Debug`) |
/// | `wakeful::topology` | a topology is registered or unregistered (`Info`); a service registry cannot be read (`Warn`), or can be read again (`Info`) |
/// | `wakeful::host` | the host's state (`Info`) and pressure (`Debug`); late turns, requests that the host neither answered nor claimed, no free file descriptors, last records that a dropped engine has given up (`Warn`); a failed poller or waker, a beacon that could not be sent, a copy of the engine in a forked child (`Error`) |
/// | `wakeful::session` | a session opens, ends or fails in its handshake (`Debug`); a dialler cannot connect (`Warn`); a listener cannot listen again (`Error`) |
/// | `wakeful::record` | malformed records (`Debug`) |
/// | `wakeful::plain` | a peer looks like a plain ZeroMQ socket, once for each registration and symptom (`Warn`) |
/// | `wakeful::stranger` | a client has sent garbage, stalled or failed in TLS, each at most once a minute for a listener (`Warn`) |
/// | `wakeful::hint` | a mistake of this host has done harm, with its remedy; once for each registration or engine (`Warn`) |
/// | `wakeful::tls` | this host's certificate expires soon or has expired, or its files use an unsupported algorithm (`Warn`) |
///
/// </details>
///
/// # Forks
///
/// An engine belongs to the process that built it, so build yours [after any fork](crate::manual::platforms#forks). A
/// child's copy stops when it is dropped, or at its first call that needs `&mut Engine`. That touches no socket, so the
/// parent's engine goes on. On the stopped copy, registering and sending fail with `ShuttingDown`, changing the host's
/// state fails with `Stopped`, and `wait` returns at once.
///
/// The engine can notice a fork late. After a fork within a handler, it first finishes that turn. And with
/// [`EngineBuilder::deferred_flush`], [`send`](Self::send) makes no check if its message only joins a waiting batch. Such
/// a message never leaves the child.
#[doc(alias("context", "zmq_ctx_new"))]
pub struct Engine {
    core: Bursting<Core>,

    /// The process that made the engine, and the last time at which this was known to be it.
    process: (u32, RealTime),
    /// Whether the last poll failed.
    has_poll_failed: bool,
    /// When the last poll returned, and whether it was a wait that no turn has followed.
    polled: (RealTime, bool),
}

/// A fork takes longer than this. So calls that follow each other sooner need not ask the system for the process.
const FORK_TIME_MIN: Duration = Duration::from_micros(20);

impl Engine {
    pub(crate) fn core_ref(&self) -> &Core {
        &self.core
    }

    pub(crate) fn set_calls_waiting(&mut self, calls: usize) {
        self.core.stats.calls_waiting = calls;
    }

    pub(crate) fn is_given_up(&self, token: &crate::requests::ReplyToken) -> bool {
        crate::protocol::watching::awaited(&self.core, token).is_none()
    }

    pub(crate) fn has_deferred(&self) -> bool {
        self.core.sending.is_deferred
    }

    fn start(config: Config) -> Result<Self, StartError> {
        config.check()?;
        if let Some(what) = crate::io::unavailable_setting(&config) {
            return Err(StartError::Unavailable { what });
        }
        if let (Transport::Libzmq, Some(setting)) = (config.transport, config.network.needing_direct()) {
            return Err(StartError::NeedsDirect { setting });
        }
        let limits = Limits { hwm: config.queue_frames_max };
        let clock = config.test_clock.map_or_else(Clock::start, Clock::of_test);
        let watch = Watch::start(clock.now().as_clock());
        let mut io = match config.transport {
            Transport::Libzmq => Io::new(limits, config.strict_budget)?,
            Transport::Direct => Io::direct(limits, config.strict_budget, clock, watch.moment())?,
        };
        io.shared.network = config.network;
        io.shared.memory_budget.settings = config.shared_memory;
        if config.transport == Transport::Libzmq && io.shared.memory_budget.is_on() {
            Hint::default().give(anonymous!(
                "`shared_memory_bytes_max` has no effect on libzmq; choose the direct transport"
            ));
        }
        let mut core = Core::new(config, clock, watch, io);
        if core.config.reserved_connections > 0 {
            core.reserve(core.config.reserved_connections as usize);
        }
        Ok(Self {
            core: Bursting::new(core),
            process: (process::id(), RealTime::START),
            has_poll_failed: false,
            polled: (RealTime::START, false),
        })
    }

    /// Returns the core, for every call that changes something. In a forked child this stops the core first.
    #[inline]
    fn core(&mut self) -> &mut Core {
        self.check_process();
        &mut self.core
    }

    /// Stops the core if this is a forked child. Returns the time.
    #[inline]
    fn check_process(&mut self) -> RealTime {
        let now = self.core.clock.now();
        self.check_process_at(now);
        now
    }

    /// Checks for a fork in a call that has just read the clock.
    #[inline]
    fn check_process_at(&mut self, now: RealTime) {
        let known_at = std::mem::replace(&mut self.process.1, now);
        // A clock that has not moved may be too coarse to show a fork.
        if !now.is_within(FORK_TIME_MIN, known_at.plus_nanos(1)) {
            let id = process::id();
            if std::mem::replace(&mut self.process.0, id) != id {
                self.abandon();
            }
        }
    }

    #[cold]
    fn abandon(&mut self) {
        logs::write(
            About::Host,
            Level::Error,
            anonymous!("a fork has copied this engine: the copy is stopped"),
        );
        host_state::abandon(&mut self.core);
    }
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("connections", &self.core.table.len()).finish_non_exhaustive()
    }
}

#[cfg(unix)]
impl AsFd for Engine {
    /// Returns the engine's file descriptor, for the host's own poller. It is readable when input has arrived,
    /// when work is left, or when a call between turns has made a turn due. For turns that are due by time,
    /// use [`Engine::next_due`].
    ///
    /// The descriptor may also be readable although no turn is due. It stays readable until the next turn or
    /// wait. It works level-triggered and edge-triggered, and stays the same for the life of the engine.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.core.io.watched_fd()
    }
}

#[cfg(unix)]
impl AsRawFd for Engine {
    /// Returns the number of the descriptor that [`Engine::as_fd`] returns.
    fn as_raw_fd(&self) -> RawFd {
        self.as_fd().as_raw_fd()
    }
}

const _: fn() = || {
    fn is_send<T: Send>() {}
    is_send::<Engine>();
};

#[cfg(test)]
mod tests;
