//! What the engine counts and logs for operators.

pub(crate) mod log_text;
pub(crate) mod totals;
pub(crate) mod traffic;

use std::collections::VecDeque;

use super::events::{Counters, HostEvent, LOSSES_KEPT, Loss, Whom};
use crate::clock::ClockTime;
use crate::collections::histogram::Histogram;

/// What is counted for the whole engine.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub(crate) counters: Counters,
    /// The last losses, the newest at the back.
    pub(crate) losses: VecDeque<Loss>,
    /// The durations of all turns.
    pub(crate) turns: Histogram,
    /// As a layer has last reported it.
    pub(crate) calls_waiting: usize,
}

impl Stats {
    pub(super) fn remember_loss(&mut self, event: &HostEvent, at: ClockTime) {
        let (whom, reason) = match event {
            HostEvent::Lost { peer, reason } => (Whom::Peer(peer.clone()), *reason),
            HostEvent::PublisherLost { source, reason } => (Whom::Publisher(source.clone()), *reason),
            _ => return,
        };
        if self.losses.len() == LOSSES_KEPT {
            self.losses.pop_front();
        }
        self.losses.push_back(Loss { whom, reason, at });
    }
}
