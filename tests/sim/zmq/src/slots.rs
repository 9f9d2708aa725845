//! Checks that payload never takes the slot of a waiting control record. An engine answers the probe of a peer
//! with credit when it reads it. So if its queue is full after that, the ACK waits.

use crate::plain::command;
use crate::world::{LinkIx, Process, Record, World};

const PROBE: u8 = 5;
const ACK: u8 = 6;
const PACK: u8 = 7;
const PIECE: u8 = 9;

impl World {
    /// Notes that the engine of a process offers credit.
    pub fn offer_credit(&mut self, process: Process) {
        self.credited.insert(process);
    }

    /// Returns whether the connections between two processes have credit.
    pub fn has_credit(&self, one: Process, other: Process) -> bool {
        self.credited.contains(&one) && self.credited.contains(&other)
    }

    pub(crate) fn note_probe(&mut self, link: LinkIx, end: usize, record: &Record) {
        let has_credit =
            self.links.get(&link).is_some_and(|it| self.has_credit(it.ends[0].process, it.ends[1].process));
        if has_credit && command(&record[0]) == Some(PROBE) {
            self.owed_acks.entry((link, end)).or_insert(false);
        }
    }

    pub(crate) fn note_no_slot(&mut self, link: LinkIx, end: usize) {
        self.owed_acks.entry((link, end)).and_modify(|waits| *waits = true);
    }

    pub(crate) fn check_slot(&mut self, link: LinkIx, end: usize, record: &Record) {
        match record.first().and_then(|head| command(head)) {
            Some(ACK) => drop(self.owed_acks.remove(&(link, end))),
            Some(PACK | PIECE | 16..) => {
                assert!(self.owed_acks.get(&(link, end)) != Some(&true), "payload took the slot of an ACK")
            }
            _ => {}
        }
    }
}
