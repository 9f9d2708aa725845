//! The host's pause (contract §9), of the whole engine or of one registration.

use super::credit;
use crate::logs::About;
use crate::state::Core;
use crate::state::events::Pressure;
use crate::state::ids::TopologyIx;
use crate::state::table::{Attached, Traffic};
use crate::state::topology::TopologyEnd;

/// Sets the pressure of one topology, or without one that of the engine.
pub(crate) fn set(core: &mut Core, topology: Option<TopologyIx>, pressure: Pressure) {
    let setting =
        topology.map_or(&mut core.host.pressure, |index| &mut core.topologies.get_mut(index).pressure);
    if std::mem::replace(setting, pressure) == pressure {
        return;
    }
    core.log_detail(About::Host, format_args!("pressure: {pressure:?}"));
    for (_, socket) in core.table.sockets().filter(|(_, socket)| socket.traffic == Traffic::Application) {
        let topology = match &socket.attached {
            Attached::Listener { topology, .. } => Some(*topology),
            Attached::Dialled { connection } | Attached::Accepted { connection, .. } => {
                core.table.get(*connection).map(|it| it.topology)
            }
            Attached::Publisher | Attached::Closed { .. } => None,
        };
        if topology.is_some_and(|topology| core.is_paused(topology)) {
            core.rotation.pause(socket.key, core.config.pause_limits());
        } else {
            core.rotation.resume(socket.key);
        }
    }
    for (index, topology) in core.topologies.iter() {
        if let TopologyEnd::Mesh(node) = &topology.end {
            core.loopback.set_node(node.loopback, core.is_paused(index));
        }
    }
    if pressure == Pressure::Running {
        core.rotation.begin_with_longest_wait();
        credit::resume(core);
    }
}
