//! Threads that wait in one engine. One of them, the leader, runs the loop. Each other sleeps until a turn has brought what it
//! wants, or until the leader has left.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::thread::{self, Thread, ThreadId};

use wakeful as w;
use wakeful::internal::Ticket;

use crate::inbox::Inbox;

/// What a thread waits for.
#[derive(Clone, Copy)]
pub(crate) enum Want {
    /// An event, or the end of all events.
    Event,
    /// An event, or a call of `wake`.
    EventOrWake,
    Answer(w::RequestId),
    /// A reason to repeat a refused call, after so many such reasons.
    Change(u64),
    /// Its turn among the requests that wait for a place in a pool.
    Place(Ticket),
}

impl Want {
    pub(crate) fn is_met(self, inbox: &Inbox) -> bool {
        match self {
            Self::Event => inbox.len() > 0 || inbox.is_stopped,
            Self::EventOrWake => inbox.len() > 0,
            Self::Answer(request) => inbox.answers.iter().any(|(answered, _)| *answered == request),
            Self::Change(seen) => inbox.changes != seen,
            Self::Place(ticket) => inbox.pools.holds_back(ticket).is_none(),
        }
    }
}

pub(crate) struct Follower {
    want: Want,
    pub(crate) thread: Thread,
    pub(crate) is_met: AtomicBool,
}

#[derive(Default)]
pub(crate) struct Followers(Vec<Weak<Follower>>);

impl Followers {
    /// Adds this thread, until the result is dropped.
    pub(crate) fn add(&mut self, want: Want) -> Arc<Follower> {
        let follower = Arc::new(Follower { want, thread: thread::current(), is_met: AtomicBool::new(false) });
        self.0.push(Arc::downgrade(&follower));
        follower
    }

    /// Wakes those whose wish is met.
    #[inline]
    pub(crate) fn wake(&mut self, inbox: &Inbox) {
        self.0.retain(|follower| {
            let Some(follower) = follower.upgrade() else { return false };
            let is_met = follower.want.is_met(inbox);
            if is_met {
                follower.is_met.store(true, SeqCst);
                follower.thread.unpark();
            }
            !is_met
        });
    }
}

/// The calls of all threads that wait for room, the longest wait first. Without a line, the thread that wakes first would take it all.
#[derive(Default)]
pub(crate) struct Line(Vec<Place>);

/// The hash of a call's target, and whether it is a request.
pub(crate) type Destination = (isize, bool);

struct Place {
    to: Destination,
    thread: ThreadId,
    /// Whether the engine has refused it. Otherwise only the line has held it back.
    is_refused: bool,
}

impl Line {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether another thread's call goes first. A new call passes those that were only held back, or the line would never
    /// dissolve.
    pub(crate) fn holds_back(&self, to: Destination) -> bool {
        let mut places = self.0.iter().filter(|place| place.to == to);
        match places.clone().position(|place| place.thread == thread::current().id()) {
            Some(ahead) => ahead > 0,
            None => places.any(|place| place.is_refused),
        }
    }

    /// Returns whether this thread is new in the line.
    pub(crate) fn wait(&mut self, to: Destination, is_refused: bool) -> bool {
        let thread = thread::current().id();
        let own = self.0.iter_mut().find(|place| (place.to, place.thread) == (to, thread));
        let is_new = own.map(|place| place.is_refused |= is_refused).is_none();
        self.0.extend(is_new.then_some(Place { to, thread, is_refused }));
        is_new
    }

    /// Returns whether another call waits for the same destination.
    pub(crate) fn leave(&mut self, to: Destination) -> bool {
        self.0.retain(|place| (place.to, place.thread) != (to, thread::current().id()));
        self.0.iter().any(|place| place.to == to)
    }
}
