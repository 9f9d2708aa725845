//! The poller of an engine, and the one file descriptor that a host can wait on. This module must not know what a
//! token stands for.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mio::event::{Event, Source};
use mio::{Interest, Registry, Token};

use super::error::IoError;
use super::platform::Census;
use super::retries::WriteRetries;
use crate::logs::{self, About, Level, anonymous};
use crate::task::PendingSet;

/// File descriptors that must stay free for the host when a socket is opened.
pub(super) const DESCRIPTORS_SPARED: usize = 2;
/// The most wake-ups that one poll returns, by default and under a strict budget, unless the platform needs more.
const EVENTS_PER_POLL: [usize; 2] = [256, 64];
const WAKER: Token = Token(usize::MAX);

/// Ends an engine's [`wait`](crate::Engine::wait) from any thread. [`Engine::waker`](crate::Engine::waker) makes one.
///
/// A waker may outlive its engine, and then wakes nothing. It keeps one file descriptor of the engine open.
#[derive(Debug, Clone)]
pub struct Waker(Arc<Signal>);

#[derive(Debug)]
struct Signal {
    /// A poller can have only one of these, so the engine's own wake-ups use it too.
    waker: mio::Waker,
    /// A [`Waker`] was used, and no poll has found that yet.
    is_raised: AtomicBool,
}

impl Waker {
    /// Ends the present wait of the engine, or else its next one, and makes its file descriptor readable. A turn in
    /// between does not use the wake-up up. Several calls may end only one wait. The host then sees all that this thread
    /// did before the call.
    ///
    /// The call takes no lock and allocates nothing, so a signal handler may make it.
    pub fn wake(&self) {
        if !self.0.is_raised.swap(true, Ordering::AcqRel) && self.0.waker.wake().is_err() {
            // The next call must try again.
            self.0.is_raised.store(false, Ordering::Release);
        }
    }
}

/// How far the host has been told of the last use of a [`Waker`] that a poll has found.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wakeup {
    /// The poll has made the file descriptor silent again.
    Found,
    /// The file descriptor has shown it once more, but no wait has ended yet.
    Shown,
    Delivered,
}

#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub(crate) struct Poller {
    poll: mio::Poll,
    wakeups: mio::Events,
    census: Census,
    pub(crate) write_retries: WriteRetries,
    /// The last poll has returned as many wake-ups as it can, so others may wait.
    has_more: bool,
    signal: Arc<Signal>,
    wakeup: Wakeup,
    /// The engine has used the waker, and the poller has not reported it yet.
    awake: bool,
    /// Whether the host has asked for the file descriptor. Until then nobody can see a wake-up, so it is only noted.
    /// With a `Cell`, `Engine` would not be `RefUnwindSafe`.
    is_watched: AtomicBool,
    /// The last use of the waker failed, and the log says so.
    is_mute: bool,
    is_abandoned: bool,
}

impl Poller {
    pub(super) fn new(is_strict: bool, pending_set: &PendingSet) -> Result<Self, IoError> {
        super::system::follow_forks();
        let poll = mio::Poll::new()?;
        let waker = mio::Waker::new(poll.registry(), WAKER)?;
        Ok(Self {
            poll,
            wakeups: mio::Events::with_capacity(EVENTS_PER_POLL[usize::from(is_strict)]),
            census: Census::default(),
            write_retries: WriteRetries::new(pending_set),
            has_more: false,
            signal: Arc::new(Signal { waker, is_raised: AtomicBool::new(false) }),
            wakeup: Wakeup::Delivered,
            awake: false,
            is_watched: AtomicBool::new(false),
            is_mute: false,
            is_abandoned: false,
        })
    }

    pub(super) fn registry(&self) -> &Registry {
        self.poll.registry()
    }

    /// Watches a socket, which must keep the result while it is open.
    pub(super) fn add(
        &mut self,
        socket: &mut dyn Source,
        token: Token,
        interest: Interest,
    ) -> io::Result<Census> {
        self.registry().register(socket, token, interest)?;
        let counted = self.census.clone();
        if counted.places() > self.wakeups.capacity() {
            self.wakeups = mio::Events::with_capacity(counted.places().next_power_of_two());
        }
        Ok(counted)
    }

    /// Waits for up to `timeout`, and passes each wake-up of a socket to `woken`.
    #[inline(always)]
    pub(super) fn wait(
        &mut self,
        timeout: Option<Duration>,
        mut woken: impl FnMut(&Event),
    ) -> Result<(), IoError> {
        if cfg!(windows) {
            // Deadlines rely on a poll to show all input. But for a socket that was armed again, mio's first poll may only cancel
            // its earlier request.
            self.wait_once(timeout, &mut woken)?;
            self.wait_once(Some(Duration::ZERO), woken)?;
            // mio clears all places before each poll, and those of closed sockets are free now.
            let enough = self.census.places().next_power_of_two().max(EVENTS_PER_POLL[0]);
            if self.wakeups.capacity() > 2 * enough {
                self.wakeups = mio::Events::with_capacity(enough);
            }
            return Ok(());
        }
        self.wait_once(timeout, woken)
    }

    #[inline(always)]
    fn wait_once(&mut self, timeout: Option<Duration>, mut woken: impl FnMut(&Event)) -> Result<(), IoError> {
        let had_more = std::mem::take(&mut self.has_more);
        if self.is_abandoned {
            return Ok(());
        }
        self.awake = self.awake && self.is_watched();
        match self.poll.poll(&mut self.wakeups, timeout) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {
                self.has_more = had_more;
                return Ok(());
            }
            polled => polled?,
        }
        let mut woke = 0;
        for wakeup in &self.wakeups {
            if wakeup.token() == WAKER {
                self.awake = false;
                if self.signal.is_raised.swap(false, Ordering::AcqRel) {
                    self.wakeup = Wakeup::Found;
                }
            } else {
                woken(wakeup);
            }
            woke += 1;
        }
        self.has_more = woke >= self.wakeups.capacity();
        // The engine's own wake-up may be among those that wait. A host's edge-triggered poller needs a new one.
        self.awake &= !self.has_more;
        Ok(())
    }

    /// Returns whether the last poll has left wake-ups in the kernel.
    pub(crate) fn has_more(&self) -> bool {
        self.has_more
    }

    /// Makes the file descriptor readable until the next poll. Further calls before that poll cost nothing.
    #[inline]
    pub(crate) fn wake(&mut self) {
        if !self.is_watched() {
            self.awake = true;
        } else if !self.awake && !self.is_abandoned {
            self.use_waker();
        }
    }

    /// Returns whether [`Self::wake`] would make no system call.
    #[inline]
    pub(crate) fn wakes_for_free(&self) -> bool {
        self.awake || !self.is_watched()
    }

    pub(crate) fn waker(&self) -> Waker {
        Waker(Arc::clone(&self.signal))
    }

    /// Returns whether a poll has found the use of a [`Waker`], and no wait of the host has ended since.
    pub(crate) fn is_woken(&self) -> bool {
        self.wakeup != Wakeup::Delivered
    }

    /// Makes the file descriptor readable after the last turn of a call, if work is left or a poll has found the use of a [`Waker`].
    /// The host may have looked for the other thread's work just before that use.
    #[inline]
    pub(crate) fn end_call(&mut self, has_work: bool) {
        if has_work {
            self.wake();
        }
        if self.wakeup == Wakeup::Found {
            self.wakeup = Wakeup::Shown;
            self.wake();
        }
    }

    /// Notes that a wait of the host ends.
    pub(crate) fn deliver_wakeup(&mut self) {
        self.wakeup = Wakeup::Delivered;
    }

    fn use_waker(&mut self) {
        match self.signal.waker.wake() {
            Ok(()) => (self.awake, self.is_mute) = (true, false),
            Err(error) if !self.is_mute => {
                self.is_mute = true;
                logs::write(
                    About::Host,
                    Level::Error,
                    anonymous!("the waker fails, so the host may sleep too long: {}", IoError::from(error)),
                );
            }
            Err(_) => {}
        }
    }

    /// Returns whether a poller of the host may watch the file descriptor.
    pub(crate) fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed)
    }

    /// Notes that the host gets the file descriptor, and makes up for a wake-up that was only noted.
    pub(super) fn watch(&self) {
        if !self.is_watched.swap(true, Ordering::Relaxed) && self.awake && !self.is_abandoned {
            let _ = self.signal.waker.wake();
        }
    }

    /// Stops using the poller, because another process shares it.
    pub(super) fn abandon(&mut self) {
        self.is_abandoned = true;
    }

    /// Call this in a forked child. It inherits no kqueue, so these descriptors' numbers may belong to other files by now, and
    /// must be neither used nor closed.
    pub(super) fn forget_kqueue(&mut self) {
        if cfg!(target_vendor = "apple") {
            self.signal.is_raised.store(true, Ordering::Release);
            std::mem::forget(Arc::clone(&self.signal));
            std::mem::forget(mio::Poll::new().map(|own| std::mem::replace(&mut self.poll, own)));
        }
    }
}
