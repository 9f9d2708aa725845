//! Lets hosts act in the middle of a handshake. A time drawn from the whole run would hardly ever fall into one. So such
//! an act begins some turns of its host after a dial, and mostly ends a few turns later. Each step of a handshake takes
//! a turn of one of the two hosts, so these counts reach them all.

use super::Run;
use super::draws::{Theme, below, between, one_in};
use super::faults::{Fault, Step};
use crate::node::{MILLI, SECOND};

/// The most turns that a host takes for the handshakes of both lanes of a mesh pair.
const TURNS_MAX: u64 = 12;

#[derive(Debug)]
pub(super) struct Act {
    node: usize,
    fault: Fault,
    /// It waits for this many dials from or to its node.
    dials: u64,
    /// The turns from the last of them to its beginning, and to its end. It also ends when its time is over.
    turns: (u64, u64),
    /// The turns since that dial.
    turned: u64,
    /// The planned end, once it has begun.
    end: Option<(u64, u64)>,
}

/// Draws the acts of a run.
pub(super) fn draw_acts(theme: Theme, nodes: usize) -> Vec<Act> {
    let has_acts = !matches!(theme, Theme::Rollout | Theme::Changes) && one_in(2);
    let draw = |_| {
        let (node, lasts) =
            (below(nodes as u64) as usize, between(MILLI, if one_in(4) { 25 } else { 1 } * SECOND));
        let fault = match below(if theme == Theme::Pauses { 1 } else { 6 }) {
            0..=2 => Fault::Pause { node, lasts },
            3 => Fault::Drain { node, lasts },
            4 => Fault::Unregister { node, lasts },
            _ => Fault::Prepare { node, lasts },
        };
        let few = || below(if one_in(3) { TURNS_MAX } else { 3 });
        let (first, more) = (few(), few());
        let turns = (first, if one_in(4) { u64::MAX } else { first + 1 + more });
        Act { node, fault, dials: if one_in(2) { 1 } else { between(1, 4) }, turns, turned: 0, end: None }
    };
    (0..if has_acts { between(1, 4) } else { 0 }).map(draw).collect()
}

impl Run {
    /// Begins and ends the acts of a node that has just turned.
    pub(super) fn act(&mut self, node: usize) {
        let mut acts = std::mem::take(&mut self.acts);
        let has_dials = |act: &&mut Act| tap::with(|tap| tap.dials.get(&node) >= Some(&act.dials));
        for act in acts.iter_mut().filter(|act| act.node == node).filter(has_dials) {
            let ends_at = self.now + act.fault.lasts();
            if act.turned == act.turns.0 && ends_at <= self.faults_until {
                self.has_faults = true;
                self.step(Step::Begin(act.fault));
                act.end = Some(self.plan(ends_at, Step::End(act.fault)));
            }
            if let Some(end) =
                act.end.filter(|_| act.turned == act.turns.1).and_then(|end| self.steps.remove(&end))
            {
                self.step(end);
            }
            act.turned += 1;
        }
        self.acts = acts;
    }
}
