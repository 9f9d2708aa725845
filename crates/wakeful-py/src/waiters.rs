//! Threads that wait in one engine. One of them, the leader, runs the loop. Each other sleeps until a turn has brought what it
//! wants, or until the leader has left. A turn visits only the threads that it wakes.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::thread::{self, Thread};

use wakeful as w;
use wakeful::internal::Ticket;

use crate::inbox::Inbox;
use crate::inbox::streams::Wish;

/// What a thread waits for.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Want {
    /// An event, or the end of all events.
    Event,
    /// An event, or a call of `wake`.
    EventOrWake,
    Answer(w::RequestId),
    /// The turn of its call to try again.
    Turn(Ticket),
    Stream(Wish),
}

impl Want {
    pub(crate) fn is_met(self, inbox: &Inbox) -> bool {
        match self {
            Self::Event => inbox.len() > 0 || inbox.is_stopped,
            Self::EventOrWake => inbox.len() > 0,
            Self::Answer(request) => inbox.answers.iter().any(|(answered, _)| *answered == request),
            Self::Turn(ticket) => inbox.waiting.is_woken(ticket),
            Self::Stream(wish) => inbox.streams.is_met(wish),
        }
    }
}

pub(crate) struct Follower {
    pub(crate) thread: Thread,
    pub(crate) is_met: AtomicBool,
}

#[derive(Default)]
pub(crate) struct Followers {
    all: HashMap<Want, Vec<Weak<Follower>>>,
    /// How many wants were left by the last sweep for those of threads that have stopped waiting.
    swept: usize,
}

impl Followers {
    /// Adds this thread, until the result is dropped.
    pub(crate) fn add(&mut self, want: Want) -> Arc<Follower> {
        if self.all.len() > 2 * self.swept + 16 {
            self.all.retain(|_, followers| followers.iter().any(|it| it.strong_count() > 0));
            self.swept = self.all.len();
        }
        let follower = Arc::new(Follower { thread: thread::current(), is_met: AtomicBool::new(false) });
        let others = self.all.entry(want).or_default();
        others.retain(|it| it.strong_count() > 0);
        others.push(Arc::downgrade(&follower));
        follower
    }

    /// Wakes those that wait for an event or an answer, if that has come.
    #[inline]
    pub(crate) fn follow(&mut self, inbox: &Inbox) {
        if !self.all.is_empty() {
            let events = [Want::Event, Want::EventOrWake].into_iter().filter(|want| want.is_met(inbox));
            events
                .chain(inbox.answers.iter().map(|(request, _)| Want::Answer(*request)))
                .for_each(|it| self.wake(it));
        }
    }

    pub(crate) fn wake(&mut self, want: Want) {
        for follower in self.all.remove(&want).iter().flatten().filter_map(Weak::upgrade) {
            follower.is_met.store(true, SeqCst);
            follower.thread.unpark();
        }
    }
}
