//! What a closing publisher still sends to a subscriber, in this order:
//!
//! 1. Its queue and the rest of its replays. A cut connection counts these as dropped, so they are queued at once.
//! 2. On a numbered channel, the counts. They go early, so that the subscriber learns of its gaps even if the time runs out.
//! 3. The topics that it is owed, whenever its queue is empty. Their drops are counted already.
//! 4. On a numbered channel, the notice that the publisher has stopped.

use super::Publisher;
use crate::io::direct::link::Links;
use crate::io::shared::Shared;
use crate::wire::numbered::Source;

impl Publisher {
    /// Lets the last messages of a publisher pass the bound of the queues.
    pub(in crate::io::direct) fn allow_last(&mut self, shared: &mut Shared, links: &mut Links) {
        self.queue_max = usize::MAX;
        self.controls_max = usize::MAX;
        self.finish_replays(shared, links);
    }

    pub(super) fn is_closing(&self) -> bool {
        self.queue_max == usize::MAX
    }

    /// Queues the rest of all replays of filters.
    fn finish_replays(&mut self, shared: &mut Shared, links: &mut Links) {
        let replaying = self.subscribers.iter().filter(|(_, it)| !it.replay.is_over());
        let slots: Vec<u32> = replaying.map(|(slot, _)| slot as u32).collect();
        for slot in slots {
            let Some(link) = self.subscribers[slot as usize].link else { continue };
            self.serve(shared, links, slot, false);
            self.queue_replays_at_once(links, slot, u64::MAX);
            self.send_marker(shared, links, slot);
            links.list_writer(link);
        }
    }

    /// Refills the empty queue of a subscriber. Returns whether anything was left.
    #[cold]
    pub(super) fn refill_closing_queue(&mut self, shared: &mut Shared, slot: u32) -> bool {
        let subscriber = &mut self.subscribers[slot as usize];
        if !subscriber.replay.owed.is_empty() {
            self.queue_owed(slot);
            return true;
        }
        let is_stop_owed = std::mem::take(&mut subscriber.is_stop_owed);
        if is_stop_owed {
            self.queue_status(shared, slot, Source::emit_stopped);
        }
        is_stop_owed
    }
}
