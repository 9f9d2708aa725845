//! The effect of an ACK: on the peer's deadline, its round trip, and whatever waits for proof that the peer is there.

use crate::clock::nanos;
use crate::flow::Control;
use crate::protocol::handshake::replacement;
use crate::protocol::transfer::credit;
use crate::state::Core;
use crate::state::connection::ending::LastProbe;
use crate::state::ids::ConnectionIx;
use crate::wire::Record;

/// Keeps the id of an ACK that a pause may hold, so that it can avert a verdict after the pause.
#[cold]
pub(super) fn note_held(core: &mut Core, index: ConnectionIx, head: &[u8]) {
    if let (Some(connection), Ok(Record::LivenessAck(id))) =
        (core.table.get_mut(index), Record::parse(head, 0))
    {
        connection.held_ack = Some(id);
    }
}

/// Handles an ACK. Only the first ACK with the awaited id counts. After this ACK, the engine also refuses a
/// held hello that claims the same RID.
pub(crate) fn answered(core: &mut Core, index: ConnectionIx, id: u64) {
    let moment = core.watch.moment();
    let Some(connection) = core.table.get_mut(index) else { return };
    if let Some(half_closed) = connection.half_closed_mut().filter(|_| id == LastProbe::ID.get()) {
        half_closed.last_probe = LastProbe::Answered;
    }
    connection.held_ack.take_if(|held| held.get() == id);
    let topology = connection.topology;
    let Some(key) = connection.check else { return };
    if core.liveness.answer(key, id, &moment) {
        let trip = connection.round_trips.answered(id, moment.now);
        let held = connection.waiting_hello.take();
        connection.probed_again = None;
        connection.queue.controls.remove(Control::Probe);
        connection.ledger.probe_answered();
        (connection.calls.has_missed, connection.calls.timed_out) = (false, 0);
        if let Some(trip) = trip {
            core.topologies.get_mut(topology).totals.round_trips.add(nanos(trip));
            credit::note_round_trip(core, index, trip);
        }
        replacement::refuse_held(core, held);
    } else {
        // Each repeated probe gets an ACK. If each of those took a whole small budget, the awaited one would never be reached.
        core.rotation.note_trivial();
    }
}
