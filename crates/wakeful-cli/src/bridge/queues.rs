//! Counts what the engine's queues for wakeful's subscribers drop and hold, for a bridge from a plain PUB.

use wakeful::internal::published_dropped;
use wakeful::{Outbox, Snapshot};

use crate::lines::counts::Counts;

#[derive(Default)]
pub struct Queues {
    dropped: u64,
    cut_off: u64,
    waiting: usize,
    /// What they had dropped when the bridge published its last record.
    dropped_before_end: Option<u64>,
}

impl Queues {
    pub fn follow(&mut self, snapshot: &Snapshot) {
        self.dropped = snapshot.counters.published_dropped;
        self.waiting = snapshot.subscribers.iter().map(|subscriber| subscriber.queued).sum();
    }

    /// Notes that nothing more is published. What the queues drop from now on is cut off by the stop.
    pub fn note_end(&mut self, outbox: &mut Outbox<'_>) {
        outbox.flush();
        self.dropped_before_end.get_or_insert(published_dropped(outbox));
    }

    /// Takes the final counts.
    pub fn note_stop(&mut self, outbox: &Outbox<'_>) {
        self.dropped = published_dropped(outbox);
        self.cut_off = self.dropped - self.dropped_before_end.unwrap_or(self.dropped);
        self.waiting = 0;
    }

    pub fn add_to(&self, counts: Counts) -> Counts {
        Counts {
            dropped: counts.dropped + self.dropped,
            cut_off: counts.cut_off + self.cut_off,
            waiting: counts.waiting + self.waiting,
            ..counts
        }
    }
}
