//! The host's pause (contract §9), of the whole engine or of one registration.

use smallvec::SmallVec;

use super::credit;
use crate::logs::About;
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::events::Pressure;
use crate::state::ids::{ConnectionIx, SocketIx, TopologyIx};
use crate::state::table::Traffic;
use crate::state::topology::TopologyEnd;

/// Sets the pressure of one topology, or without one that of the engine. The scan brings it to the connections.
pub(crate) fn set(core: &mut Core, topology: Option<TopologyIx>, pressure: Pressure) {
    let setting =
        topology.map_or(&mut core.host.pressure, |index| &mut core.topologies.get_mut(index).pressure);
    if std::mem::replace(setting, pressure) == pressure {
        return;
    }
    core.log_detail(About::Host, format_args!("pressure: {pressure:?}"));
    for index in core.topologies.iter().map(|(index, _)| index).collect::<SmallVec<[_; 8]>>() {
        let end = &core.topologies.get(index).end;
        if let TopologyEnd::Mesh(node) = end {
            let is_paused = core.is_paused(index);
            core.loopback.set_node(node.loopback, is_paused);
        }
        // All peers of a listener of libzmq are behind its socket, also those that are yet to come.
        end.listening().into_iter().flatten().for_each(|socket| follow_socket(core, socket, index));
    }
    core.ends.scan.begin(core.table.end());
}

/// Lets a connection follow the pressure of its topology. After a pause it gets the credit that it is owed.
pub(crate) fn follow(core: &mut Core, index: ConnectionIx) {
    let Some(&Connection { socket, topology, .. }) = core.table.get(index) else { return };
    follow_socket(core, socket, topology);
    let is_paused = core.is_paused(topology);
    if !is_paused && core.table.get(index).and_then(Connection::half_closed).is_some() {
        // Its next review has had no time during the pause.
        core.ends.half_closed_at = Some(core.watch.moment().now);
    }
    if let Some(connection) = core.table.get_mut(index).filter(|it| it.listed.owed_credit && !is_paused) {
        connection.listed.owed_credit = false;
        credit::grant_soon(&mut core.sending, connection);
    }
}

fn follow_socket(core: &mut Core, socket: SocketIx, topology: TopologyIx) {
    let Some(socket) = core.table.socket(socket).filter(|it| it.traffic == Traffic::Application) else {
        return;
    };
    if core.is_paused(topology) {
        core.rotation.pause(socket.key, core.config.pause_limits());
    } else {
        core.rotation.resume(socket.key);
    }
}
