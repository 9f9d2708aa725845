//! Checks that payload never takes the slot of a waiting control record. An engine answers the probe of a peer
//! with credit when it looks at it. So if its queue is full after that, the ACK waits.

use crate::record::{ACK, PACK, PIECE, command};
use crate::{End, Process, Tap};

impl Tap {
    /// Notes that the engine of a process offers credit.
    pub fn offer_credit(&mut self, process: Process) {
        self.credited.insert(process);
    }

    /// Returns whether the connections between two processes have credit.
    pub fn has_credit(&self, one: Process, other: Process) -> bool {
        self.credited.contains(&one) && self.credited.contains(&other)
    }

    pub(crate) fn check_slot(&mut self, end: End, head: &[u8]) {
        match command(head) {
            Some(ACK) => {
                self.owed_acks.remove(&end.number);
                self.buffered.retain(|(at, gist)| !(*at == end && gist.is_probe));
            }
            // A frame that is offered in steps has had its slot since the first.
            Some(PACK | PIECE | 16..) if !self.departures.offered.contains_key(&end.number) => {
                assert!(self.owed_acks.get(&end.number) != Some(&true), "payload took the slot of an ACK")
            }
            _ => {}
        }
    }
}
