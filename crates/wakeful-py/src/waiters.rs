//! Threads that wait in one engine. One of them, the leader, runs the loop. Each other sleeps until a turn has brought what it
//! wants, or until the leader has left.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::thread::{self, Thread};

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
