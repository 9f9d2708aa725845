//! Spreads the first calls of a registration over its members.
//!
//! Calls that have waited for a peer would all go to the first one that is ready. So they wait a little longer, until the other dials that
//! are under way have ended. That happens once for each registration.

use std::time::Duration;

use super::goal::topology_of;
use crate::clock::ClockTime;
use crate::engine::Engine;
use crate::name::TopologyName;
use crate::state::Core;
use crate::state::dial::intents::IntentPhase;
use crate::state::ids::TopologyIx;
use crate::state::topology::routing::Target;

/// The longest wait after the first peer is ready. With less, a peer on a longer path would miss the first calls. With more, an address that
/// drops its packets would delay them for longer.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// A call gives at most this part of its time-out.
const TIMEOUT_DIVISOR: u32 = 10;

/// The start of each registration of one engine.
#[derive(Debug, Default)]
pub struct Start {
    /// The engine's count of registrations that have had a ready peer, as last seen. A peer takes calls before its event is delivered.
    seen: u64,
    /// The registrations whose calls may still wait, and until when.
    open: Vec<(TopologyName, ClockTime)>,
    /// The registrations for which a call has asked for a shorter wait, before a peer was ready.
    shortened: Vec<(TopologyName, Duration)>,
}

impl Start {
    #[inline]
    pub(super) fn is_over(&self, core: &Core) -> bool {
        self.open.is_empty() && self.seen == core.sending.starts
    }

    /// Begins and ends the waits. Returns whether one has ended.
    pub(super) fn follow(&mut self, core: &Core) -> bool {
        if std::mem::replace(&mut self.seen, core.sending.starts) != self.seen {
            for (_, topology) in core.topologies.iter() {
                let at =
                    topology.started_at.filter(|_| self.open.iter().all(|(name, _)| *name != topology.name));
                let shortened = self.shortened.iter().find(|(name, _)| *name == topology.name);
                let wait = shortened.map_or(WAIT_MAX, |(_, wait)| *wait);
                self.open.extend(at.map(|at| (topology.name.clone(), at.plus(wait))));
            }
        }
        let before = self.open.len();
        self.open.retain(|(name, until)| {
            core.clock.now().as_clock() < *until && caller(core, name).is_some_and(|it| is_dialling(core, it))
        });
        self.open.len() < before
    }

    /// Returns whether a call must wait.
    pub fn holds_back(&mut self, engine: &Engine, to: Target<'_>, timeout: Option<Duration>) -> bool {
        let core = engine.core_ref();
        if self.seen != core.sending.starts {
            self.follow(core);
        }
        let chooses = !matches!(to, Target::Node(..) | Target::Server(..) | Target::Peer(_));
        let Some(own) = topology_of(core, to).filter(|_| chooses) else { return false };
        let (topology, wait) =
            (core.topologies.get(own), timeout.map_or(WAIT_MAX, |it| it / TIMEOUT_DIVISOR));
        let name = &topology.name;
        if topology.started_at.is_none() && wait < WAIT_MAX {
            self.shorten(core, name, wait);
        }
        let Some((_, until)) = self.open.iter_mut().find(|(other, _)| other == name) else {
            return false;
        };
        let now = core.clock.now().as_clock();
        *until = now.plus(wait).min(*until);
        now < *until && is_dialling(core, own)
    }

    fn shorten(&mut self, core: &Core, name: &TopologyName, wait: Duration) {
        if let Some((_, known)) = self.shortened.iter_mut().find(|(other, _)| other == name) {
            *known = wait.min(*known);
        } else {
            self.shortened.retain(|(other, _)| caller(core, other).is_some());
            self.shortened.push((name.clone(), wait));
        }
    }

    /// Returns when the next wait ends at the latest.
    pub(super) fn due_at(&self) -> Option<ClockTime> {
        self.open.iter().map(|(_, until)| *until).min()
    }
}

fn caller(core: &Core, name: &TopologyName) -> Option<TopologyIx> {
    match name {
        TopologyName::ClientServer(channel) => core.topologies.client(channel),
        TopologyName::RouteMesh(mesh) => core.topologies.mesh(mesh),
        TopologyName::Fanout(_) => None,
    }
}

/// Returns whether the first dial of an endpoint is under way.
fn is_dialling(core: &Core, topology: TopologyIx) -> bool {
    core.table.intents().any(|(_, intent)| {
        let IntentPhase::Connected { connection } = intent.phase else { return false };
        intent.topology == topology
            && intent.last_end.is_none()
            && core.table.get(connection).is_some_and(|it| !it.is_in_use() && !it.has_ended())
    })
}
