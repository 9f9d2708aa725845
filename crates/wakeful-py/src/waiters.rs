//! Threads that wait in one engine. One of them, the leader, runs the loop. Each other sleeps until a turn has brought what it
//! wants, or until the leader has left.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::thread::{self, Thread, ThreadId};

use wakeful as w;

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
}

impl Want {
    pub(crate) fn is_met(self, inbox: &Inbox) -> bool {
        match self {
            Self::Event => inbox.len() > 0 || inbox.is_stopped,
            Self::EventOrWake => inbox.len() > 0,
            Self::Answer(request) => inbox.answers.iter().any(|(answered, _)| *answered == request),
            Self::Change(seen) => inbox.changes != seen,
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

/// The refused calls of all threads, the longest wait first. Without a line, the thread that wakes first would take all room.
#[derive(Default)]
pub(crate) struct Line(Vec<(Destination, ThreadId, w::SendError)>);

/// The hash of a call's target, and whether it is a request.
pub(crate) type Destination = (isize, bool);

impl Line {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns what keeps the first call to a destination waiting, unless that is of this thread. A signal handler must not
    /// wait for the call that it has interrupted.
    pub(crate) fn ahead(&self, to: Destination) -> Option<w::SendError> {
        let (_, first, error) = self.0.iter().find(|(other, ..)| *other == to)?;
        (*first != thread::current().id()).then_some(*error)
    }

    /// Notes a refusal. Returns whether this thread is new in the line.
    pub(crate) fn wait(&mut self, to: Destination, error: w::SendError) -> bool {
        let own = thread::current().id();
        let place = self.0.iter_mut().find(|(other, thread, _)| (*other, *thread) == (to, own));
        let is_new = place.map(|(.., known)| *known = error).is_none();
        self.0.extend(is_new.then_some((to, own, error)));
        is_new
    }

    /// Returns whether another call waits for the same destination.
    pub(crate) fn leave(&mut self, to: Destination) -> bool {
        self.0.retain(|(other, thread, _)| (*other, *thread) != (to, thread::current().id()));
        self.0.iter().any(|(other, ..)| *other == to)
    }
}
