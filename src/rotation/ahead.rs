//! Reading ahead: a second pass over the lanes that have peers with credit and are still readable. It runs no
//! handler. Records for the host go into the holds, so that the probes, ACKs and grants behind them are reached
//! however slow the handlers are.

use std::time::Duration;

use super::lane::Stop;
use super::serve::{ServedLane, Serving};
use super::{AccountKey, LaneKey, Rotation};
use crate::clock::RealTime;

impl<R> Rotation<R> {
    /// Sets whether credit bounds the hold of this peer.
    pub(crate) fn set_credit(&mut self, key: AccountKey, has_credit: bool) {
        let Some(peer) = self.peers.get_mut(key.0) else { return };
        let (lane, before) = (&mut self.lanes[peer.lane], peer.limited_load());
        lane.credited = lane.credited + u32::from(has_credit) - u32::from(peer.has_credit);
        peer.has_credit = has_credit;
        lane.rebook(before, peer.limited_load(), self.hold_limits);
        let index = peer.lane;
        self.settle(index);
    }

    /// Leaves half of the rotation's time for a pass before it. Returns the end of the whole time.
    pub(crate) fn halve_time(&mut self) -> RealTime {
        let half = self.now().plus(self.turn_end.since(self.now()) / 2);
        std::mem::replace(&mut self.turn_end, half)
    }

    /// Gives the rotation the rest of its time. It serves at least one lane.
    pub(crate) fn restore_time(&mut self, end: RealTime) {
        self.turn_end = end.max(self.now().plus(Duration::from_nanos(1)));
    }

    /// Begins the pass. It has the rest of the rotation's time, and at least the time until `end`.
    pub(crate) fn begin_ahead(&mut self, end: RealTime) {
        self.ahead.clear();
        let Some(head) = self.ready.head() else { return };
        self.turn_end = self.turn_end.max(end);
        let mut index = head;
        loop {
            let lane = &self.lanes[index];
            if lane.credited > 0 && lane.readable && lane.stop != Some(Stop::PassedOver) {
                self.ahead.extend(self.lanes.key_at(index).map(LaneKey));
            }
            index = lane.link.next();
            if index == head {
                break;
            }
        }
        self.ahead.reverse();
    }

    /// Returns the next lane to read while [`may_read`](Self::may_read) allows it.
    pub(crate) fn next_ahead(&mut self) -> Option<ServedLane> {
        self.serving = None;
        while self.meter.now() < self.turn_end {
            let key = self.ahead.pop()?;
            if let Some(lane) = self.lanes.get_mut(key.0).filter(|lane| lane.must_not_read().is_none()) {
                (lane.stop, lane.was_too_late) = (None, false);
                self.serving = Some(Serving::ahead(key.index()));
                return Some(ServedLane { lane: key, owner: lane.owner });
            }
        }
        None
    }
}
