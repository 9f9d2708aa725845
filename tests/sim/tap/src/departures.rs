//! Watches the payload between engines. The driver learns from it when a request began to leave, since when a
//! connection is idle, how many calls an engine has read, and how many records a publisher has written.

use std::collections::BTreeMap;

use crate::record::{LAST_CALL, PACK, PIECE, command, cut, is_request, unpack};
use crate::{ENGINES_MAX, End, Process};

/// What has left the engines. Frames leave in one order, and a *tick* is a place in that order.
#[derive(Debug, Default)]
pub struct Departures {
    /// The tick of the last frame.
    pub tick: u64,
    /// The tick at which each request began to leave, by its sender and the number at the start of its payload.
    pub requests: BTreeMap<(Process, u64), u64>,
    /// The tick of the last `lastCall` from one process to another.
    pub last_calls: BTreeMap<(Process, Process), u64>,
    /// The time of the last payload from one process to another.
    pub payload_at: BTreeMap<(Process, Process), u64>,
    /// How many messages and requests of engines each process has read, or begun to read.
    pub calls_read: BTreeMap<Process, u64>,
    /// How many published records the TCP sockets of each process have taken whole.
    pub published: BTreeMap<Process, u64>,
    /// How many topics the subscriptions match that each process has been sent, added up.
    pub subscribed: BTreeMap<Process, u64>,
    /// The tick of the first piece of a request whose number follows in the next piece, by the number of its end.
    begun: BTreeMap<usize, u64>,
    /// The tick at which a frame began that is offered to its socket in steps, by the number of its end.
    pub(crate) offered: BTreeMap<usize, u64>,
}

impl Departures {
    /// Notes that the first bytes of a frame are offered, and its last ones are not.
    pub(crate) fn offer_part(&mut self, end: End) {
        self.offered.entry(end.number).or_insert(self.tick);
    }
    fn note_request(&mut self, from: Process, payload: &[u8], tick: u64) {
        self.requests.extend(payload.first_chunk().map(|number| ((from, u64::from_be_bytes(*number)), tick)));
    }

    pub(crate) fn note(&mut self, End { number, own, peer }: End, record: &[impl AsRef<[u8]>], now: u64) {
        let (head, payload) = (record[0].as_ref(), record.get(1).map_or(&[][..], AsRef::as_ref));
        let offered = self.offered.remove(&number);
        let Some(kind) = command(head).filter(|_| own < ENGINES_MAX) else { return };
        self.tick += 1;
        let tick = offered.unwrap_or(self.tick);
        match kind {
            LAST_CALL => return self.last_calls.extend([((own, peer), self.tick)]),
            PACK => {
                let requests = unpack(head).filter(|(head, _)| is_request(head));
                requests.for_each(|(_, parts)| self.note_request(own, parts, tick));
            }
            PIECE => match self.begun.remove(&number) {
                Some(began) => self.note_request(own, payload, began),
                None if cut(payload).is_some_and(|(head, ..)| is_request(head)) => {
                    self.begun.insert(number, tick);
                }
                None => {}
            },
            _ if is_request(head) => self.note_request(own, payload, tick),
            _ if record.len() == 1 => return,
            _ => {}
        }
        self.payload_at.insert((own, peer), now);
    }
}
