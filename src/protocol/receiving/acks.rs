//! Handles an ACK, the answer to our probe (heartbeat). It proves that the peer is alive and has read what was sent
//! ahead of the probe, and it measures the round trip.

use crate::clock::nanos;
use crate::flow::Control;
use crate::protocol::handshake::replacement;
use crate::protocol::transfer::credit;
use crate::state::Core;
use crate::state::connection::ending::LastProbe;
use crate::state::ids::ConnectionIx;
use crate::wire::Record;

/// Remembers the id of an ACK that may be held in a pause, behind the records of a peer without credit. Otherwise the
/// peer could be declared dead just after the pause, although its ACK was read.
#[cold]
pub(super) fn note_held(core: &mut Core, index: ConnectionIx, head: &[u8]) {
    if let (Some(connection), Ok(Record::LivenessAck(id))) =
        (core.table.get_mut(index), Record::parse(head, 0))
    {
        connection.held_ack = Some(id);
    }
}

/// Handles an ACK. Only the first ACK with the awaited id counts as a sign of life.
pub(crate) fn answered(core: &mut Core, index: ConnectionIx, id: u64) {
    let moment = core.watch.moment();
    let Some(connection) = core.table.get_mut(index) else { return };
    // This ACK follows the last record of a peer that has stopped. Its probe is no part of the liveness check.
    if id == LastProbe::ID.get()
        && let Some(half_closed) = connection.half_closed_mut()
    {
        half_closed.last_probe = LastProbe::Answered;
    }
    connection.held_ack.take_if(|held| held.get() == id);
    let topology = connection.topology;
    let Some(key) = connection.check else { return };
    if !core.liveness.answer(key, id, &moment) {
        // Each repeated probe gets its own ACK. If each stale one used up a small turn budget, the awaited ACK behind
        // them would never be reached.
        core.rotation.note_trivial();
        return;
    }
    let trip = connection.round_trips.answered(id, moment.now);
    let rival = connection.waiting_hello.take();
    connection.probed_again = None;
    // A repetition of the answered probe may still wait for room in the socket.
    connection.queue.controls.remove(Control::Probe);
    connection.ledger.probe_answered();
    // The selection of peers for calls no longer avoids this one.
    connection.calls.has_missed = false;
    connection.calls.given_up = 0;
    core.topologies.get_mut(topology).note_relief(index);
    if let Some(trip) = trip {
        core.topologies.get_mut(topology).totals.round_trips.add(nanos(trip));
        credit::note_round_trip(core, index, trip);
    }
    // This connection is alive, so a newer one that claims the same RID must not replace it.
    replacement::refuse_held(core, rival);
}
