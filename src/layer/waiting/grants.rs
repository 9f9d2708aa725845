//! Which of the waiters that are not blocked may try, and what becomes of those that never do.

use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeSet, BinaryHeap};

use smallvec::SmallVec;

use super::{Ticket, WaitQueue, Waiter};
use crate::engine::Engine;
use crate::error::SendError;
use crate::layer::goal::LineId;
use crate::state::Core;
use crate::state::ids::TopologyIx;

/// A woken call must try within so many looks. Time alone would not do: after a thread was blocked, each task must get to run first.
const LOOKS_MAX: u8 = 3;

impl<W: Clone> WaitQueue<W> {
    /// Gives the grants that are due, plans the next look, and tells the engine how many calls wait.
    pub(super) fn settle(&mut self, engine: &mut Engine) {
        engine.set_calls_waiting(self.calls);
        let core = engine.core_ref();
        if !self.ready.is_empty() {
            self.grant_in_order(core);
        }
        if self.needs_look && self.look_at.is_none() && !self.woken.is_empty() && self.waiters.len() > 1 {
            self.look_at = Some(core.clock.now().plus(self.look_interval));
        }
    }

    fn grant_in_order(&mut self, core: &Core) {
        let ready = std::mem::take(&mut self.ready);
        let mut oldest: BinaryHeap<_> = ready.into_iter().filter_map(|id| self.next_of(id)).collect();
        // The pools in which an older request waits for any place.
        let mut exhausted = SmallVec::<Option<TopologyIx>, 4>::new();
        // The free places of the last such line.
        let mut known = None;
        while let Some(Reverse((ticket, id))) = oldest.pop() {
            if self.next_of(id) != Some(Reverse((ticket, id))) {
                continue;
            }
            let need = self.lines[&id].route.need();
            let younger = need.pool.iter().flat_map(|_| self.grants.range(ticket..));
            let younger = younger.filter(|(_, other)| need.competes_with(**other)).map(|(ticket, _)| *ticket);
            for ticket in younger.collect::<SmallVec<_, 8>>() {
                oldest.extend(self.take_grant_back(ticket));
            }
            let has_place = if need.pool.is_none() {
                true
            } else if let Some(members) = &self.lines[&id].route.any_of {
                let free = known
                    .filter(|(line, _)| *line == id)
                    .map_or_else(|| members.free_places(core), |it| it.1);
                known = Some((id, free));
                // One request tries even without a known place, to learn what the obstacle is.
                let has_place = self.grants.values().filter(|it| it.pool == need.pool).count() < free.max(1);
                exhausted.extend((!has_place).then_some(need.pool));
                has_place
            } else {
                !exhausted.contains(&need.pool)
                    && !self.grants.values().any(|other| need.competes_with(*other))
            };
            let Some(line) = self.lines.get_mut(&id).filter(|_| has_place) else {
                self.ready.extend(self.lines[&id].granted.is_empty().then_some(id));
                continue;
            };
            line.waiting.remove(&ticket);
            line.granted.insert(ticket);
            self.grants.extend(need.pool.map(|_| (ticket, need)));
            oldest.extend(self.next_of(id));
            self.wake(ticket);
        }
    }

    /// Returns the waiter of a line that may be next to get a grant.
    fn next_of(&self, id: LineId) -> Option<Reverse<(Ticket, LineId)>> {
        let line = self.lines.get(&id).filter(|it| it.has_grant_left())?;
        line.waiting.first().map(|ticket| Reverse((*ticket, id)))
    }

    fn take_grant_back(&mut self, ticket: Ticket) -> Option<Reverse<(Ticket, LineId)>> {
        self.grants.remove(&ticket);
        let id = self.waiters.get(&ticket)?.line;
        let line = self.lines.get_mut(&id)?;
        line.granted.remove(&ticket);
        line.waiting.insert(ticket);
        self.next_of(id)
    }

    /// Returns what keeps a waiter from trying now. `was_granted` tells whether it had its grant before this attempt.
    pub(super) fn use_grant(&mut self, ticket: Ticket, was_granted: bool) -> Option<SendError> {
        let Waiter { line: id, caller, .. } = *self.waiters.get(&ticket)?;
        let line = self.lines.get_mut(&id)?;
        let (error, has_grant) = (line.error, line.granted.contains(&ticket));
        if has_grant && !line.is_too_early(ticket, caller) {
            self.woken.remove(&ticket);
            return None;
        }
        // A grant that it has got only now has woken it, so it will run behind those that it follows.
        if has_grant && was_granted {
            self.woken.remove(&ticket);
            line.granted.range(ticket..).for_each(|it| _ = self.grants.remove(it));
            line.shrink_window(ticket);
            self.ready.extend(line.granted.is_empty().then_some(id));
            self.needs_look = true;
        }
        Some(error)
    }

    fn wake(&mut self, ticket: Ticket) {
        self.needs_look = true;
        if let Entry::Vacant(entry) = self.woken.entry(ticket) {
            entry.insert(0);
            self.to_wake.push(ticket);
        }
    }

    pub(super) fn wake_line(&mut self, id: LineId) {
        let waiting = self.lines.get(&id).into_iter().flat_map(|line| &line.waiting);
        waiting.copied().collect::<Vec<_>>().into_iter().for_each(|ticket| self.wake(ticket));
    }

    /// Drops the woken calls that hold up others. All behind them are woken, so that further such calls are dropped together.
    pub(super) fn look(&mut self) {
        self.needs_look = false;
        for (ticket, looks) in &mut self.woken {
            let Some(line) = self.waiters.get(ticket).map(|it| &self.lines[&it.line]) else { continue };
            *looks = if line.is_held_up() { *looks + 1 } else { 0 };
            self.needs_look |= line.is_held_up() || line.has_moved;
        }
        self.lines.values_mut().for_each(|line| line.has_moved = false);
        let forgotten = self.woken.iter().filter(|(_, looks)| **looks >= LOOKS_MAX);
        let forgotten: Vec<_> =
            forgotten.filter_map(|(ticket, _)| Some((*ticket, self.waiters.get(ticket)?.line))).collect();
        for (ticket, _) in &forgotten {
            self.remove(*ticket);
        }
        for line in forgotten.into_iter().map(|(_, line)| line).collect::<BTreeSet<_>>() {
            self.wake_line(line);
        }
    }
}
