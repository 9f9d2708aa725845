//! A helper turns the engine for a host that may hang, only so that its queued records leave. The engine then withholds ACKs and
//! beacons, so that its peers can still judge the host, and leaves published records unread.

use super::fanout::publishing;
use super::lifecycle;
use super::transfer::pressure;
use crate::flow::Control;
use crate::state::Core;

/// Notes whether the host is absent. When it returns, all that was withheld leaves.
pub(crate) fn set(core: &mut Core, is_absent: bool) {
    core.host.is_absent = is_absent;
    for index in Vec::from_iter(core.table.iter().map(|(index, _)| index)) {
        let Some(connection) = core.table.get_mut(index).filter(|it| !it.awaits_sweep()) else { continue };
        if connection.feed.is_some() {
            pressure::follow(core, index);
        } else if !is_absent && std::mem::take(&mut connection.control.is_ack_withheld) {
            lifecycle::send_control(core, index, Control::Ack);
        }
    }
    if !is_absent && std::mem::take(&mut core.host.owes_beacons) {
        for index in Vec::from_iter(core.topologies.iter().map(|(index, _)| index)) {
            if core.topologies.publishing(index).is_some() {
                publishing::beacon(core, index);
            }
        }
    }
}
