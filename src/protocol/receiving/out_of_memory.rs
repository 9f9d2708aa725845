//! Ends a connection whose record has found no memory, in the engine or in the host's copy of it. Later records must not pass the lost one
//! unnoticed, so the connection cannot go on.

use crate::logs::anonymous;
use crate::protocol::fanout::feeds::with_feed;
use crate::protocol::lifecycle;
use crate::protocol::transfer::confirmation;
use crate::state::Core;
use crate::state::connection::Side;
use crate::state::ids::ConnectionIx;
use crate::state::outcome::WaitEnd;
use crate::state::peer::{ConnectionId, LostReason};

/// Logs the loss, and ends the connection. A mesh node's connection to itself stays.
#[cold]
pub(crate) fn end(core: &mut Core, index: ConnectionIx) {
    let Some(connection) = core.table.get(index) else { return };
    let (topology, is_own) = (connection.topology, matches!(connection.side, Side::Loopback));
    let registration = core.topologies.get(topology);
    registration.hints.no_memory.give(anonymous!(
        "{}: there is no memory for a peer's record, so its connection ends; lower `message_bytes_max`",
        registration.name
    ));
    core.end_wait_in(topology, WaitEnd::MessageRefused);
    if !is_own {
        lifecycle::end_locally(core, index, LostReason::Closed);
    }
}

/// Loses the message that is in the handler. Its sender learns that it was discarded.
pub(crate) fn lose_message(core: &mut Core, id: ConnectionId) {
    if let Some(message) = confirmation::defer(core, id) {
        let is_handled = false;
        confirmation::settle(core, &message, is_handled);
    }
    end(core, id.index());
}

/// Loses the reply or piece that is in the handler.
pub(crate) fn lose_reply(core: &mut Core) {
    if let Some(index) = core.handler.last_answer_from {
        end(core, index);
    }
}

/// Loses the published record that is in the handler, and reports that as a gap.
pub(crate) fn lose_published(core: &mut Core, topic: &[u8]) {
    if let Some((index, _)) = core.receiving.published {
        with_feed(core, index, |feed, cx| feed.on_dropped(cx, (topic, None), 1));
        end(core, index);
    }
}
