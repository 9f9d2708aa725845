//! Replies to plain callers, and those that wait because their caller reads slowly.
//!
//! One ROUTER socket serves all callers, and cannot stop reading from just one. So slow callers slow everybody once their
//! replies fill the room here. One that reads nothing then loses its replies, and the others go on.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use zmq::Message;

use super::queue::{BYTES_MAX, Queue};
use super::socket::{Plain, Record, Refusal, slices};

/// How long a caller that takes nothing may hold up the others.
const STALL_TIME_MAX: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct Replies {
    /// By the routing id of their caller.
    waiting: BTreeMap<Vec<u8>, Backlog>,
    pub dropped: u64,
}

struct Backlog {
    replies: Queue<()>,
    moved_at: Instant,
    /// Then it keeps only its oldest reply, which shows when the caller reads again.
    is_stalled: bool,
}

impl Replies {
    pub fn send<'a>(&mut self, socket: &Plain, envelope: &'a Record, parts: &[&'a [u8]]) {
        let (caller, all) = (&*envelope[0], || slices(envelope).into_iter().chain(parts.iter().copied()));
        let backlog = match self.waiting.get_mut(caller) {
            Some(backlog) if backlog.is_stalled => return self.dropped += 1,
            Some(backlog) => backlog,
            None => match socket.send(all()) {
                Ok(()) => return,
                Err(Refusal::Gone) => return self.dropped += 1,
                Err(Refusal::Full) => self.waiting.entry(caller.to_vec()).or_insert(Backlog {
                    replies: Queue::new(usize::MAX),
                    moved_at: Instant::now(),
                    is_stalled: false,
                }),
            },
        };
        backlog.replies.push((), all().map(Message::from).collect());
    }

    pub fn flush(&mut self, socket: &Plain, now: Instant) {
        let is_full = self.is_full();
        self.waiting.retain(|_, Backlog { replies, moved_at, is_stalled }| {
            while let Some(((), reply)) = replies.front() {
                match socket.send(slices(reply)) {
                    Ok(()) => *moved_at = now,
                    Err(Refusal::Gone) => self.dropped += 1,
                    Err(Refusal::Full) => break,
                }
                replies.pop();
            }
            if is_full && now >= *moved_at + STALL_TIME_MAX {
                let mut all = std::mem::replace(replies, Queue::new(usize::MAX));
                all.pop().into_iter().for_each(|((), oldest)| replies.push((), oldest));
                (self.dropped, *is_stalled) = (self.dropped + all.len() as u64, true);
            }
            replies.len() > 0
        });
    }

    pub fn give_up(&mut self) {
        self.dropped += self.len() as u64;
        self.waiting.clear();
    }

    pub fn len(&self) -> usize {
        self.waiting.values().map(|backlog| backlog.replies.len()).sum()
    }

    pub fn is_full(&self) -> bool {
        self.waiting.values().filter(|it| !it.is_stalled).map(|it| it.replies.bytes()).sum::<usize>()
            >= BYTES_MAX
    }
}
