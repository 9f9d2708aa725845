//! When a control record may be sent, and what it says (WIRE.md).
//!
//! A send queue stores only the kind of a control record. It is encoded here from the present state, just before it is
//! sent. If the socket refuses it, the next flush encodes it again, so encoding must be safe to repeat.

use crate::clock::Moment;
use crate::flow::{Budget, Control, Controls, Ledger, Window};
use crate::io::{Io, SocketId};
use crate::state::Core;
use crate::state::connection::phase::Phase;
use crate::state::connection::{Connection, PendingControl};
use crate::state::topology::Topology;
use crate::wire::credit::{CREDIT_EXTENSION, Grant, Terms, WINDOW_MIN};
use crate::wire::{Announce, HostState, Lane, Pair, Record};

/// Returns the control records that must stay queued, because the phase of the connection does not allow them yet.
pub(super) fn deferred(core: &Core, connection: &Connection) -> Controls {
    let mut deferred = Controls::default();
    if !may_update(core, connection) {
        deferred.insert(Control::Update);
    }
    if !connection.has_opened() {
        deferred.insert(Control::Grant);
        deferred.insert(Control::LastCall);
    }
    deferred
}

/// Returns whether an update may be sent on this lane. In a RouteMesh, updates use the completion lane. Until that lane
/// is admitted, the application lane may announce a stop, and nothing else.
fn may_update(core: &Core, connection: &Connection) -> bool {
    let is_mesh = core.topologies.get(connection.topology).is_mesh();
    let has_stopped = core.state_in(connection.topology) == HostState::Stopped;
    if has_stopped && !may_announce_stop(core, connection) {
        return false;
    }
    match (connection.lane, is_mesh) {
        (Lane::Completion, _) => connection.has_opened(),
        (Lane::Application, true) => connection.phase() == Phase::AwaitingCompletion && has_stopped,
        // Before its first probe, a dialler may only announce that it stops.
        (Lane::Application, false) => {
            let is_open = connection.is_live() || connection.is_accepted();
            connection.stands() && (is_open || has_stopped)
        }
    }
}

/// Returns whether the update that says `stopped` may be sent. The peer drops every record behind it, so it must wait
/// until the graceful close allows it.
fn may_announce_stop(core: &Core, connection: &Connection) -> bool {
    if let Some(close) = connection.confirmed_close() {
        return close.says_stopped;
    }
    // A stop visits the connections in steps. If this one is still live, its close is yet to begin.
    let application = core.table.application_lane_of(connection.id.index());
    !core.table.get(application).is_some_and(Connection::is_live)
}

/// Prepares a socket for a control record. A strict budget can leave a frame half written, which blocks the socket. A
/// probe or an ACK must not wait for that, so the rest is written now.
pub(super) fn expedite_heartbeat(io: &mut Io, socket: SocketId, kind: Control) {
    if matches!(kind, Control::Probe | Control::Ack) {
        io.hurry(socket);
    }
}

/// The state from which a connection's control records are encoded. It is borrowed field by field, because the
/// connection's queue is in use meanwhile.
pub(super) struct ControlWriter<'a> {
    pub(super) topology: &'a mut Topology,
    pub(super) greeting: Announce,
    pub(super) lane: Lane,
    pub(super) pair: Pair,
    pub(super) control: &'a PendingControl,
    pub(super) window: &'a mut Window,
    pub(super) ledger: &'a mut Ledger,
    pub(super) budget: &'a mut Budget,
    pub(super) moment: Moment,
    pub(super) is_paused: bool,
    /// Whether the last message of this connection is still in its handler.
    pub(super) is_in_handler: bool,
}

impl ControlWriter<'_> {
    /// Encodes a control record into `out`. Returns `None` if its content is missing.
    pub(super) fn write(&mut self, kind: Control, out: &mut Vec<u8>) -> Option<()> {
        let body = self.topology.body.as_mut()?;
        let Self { lane, pair, .. } = *self;
        out.clear();
        match kind {
            Control::Greeting => {
                let limit = if self.is_paused { 0 } else { WINDOW_MIN };
                self.window.open(limit, self.moment.now);
                body.set_extension(CREDIT_EXTENSION, &Terms::own(limit, self.topology.bytes_max).to_bytes());
                body.emit(self.greeting, lane, pair, out);
            }
            Control::Update => body.emit(Announce::Update, lane, pair, out),
            Control::Ack => Record::LivenessAck(self.control.ack?).emit(out),
            Control::Probe => Record::LivenessProbe(self.control.probe?).emit(out),
            Control::Grant => Record::Grant(self.grant()).emit(out),
            Control::LastCall => {
                let records = self.ledger.accepted - self.ledger.withdrawn.total();
                Record::LastCall { revision: self.control.peer_revision, records }.emit(out);
            }
            Control::Cancel => {
                let requests = self.control.next_cancels();
                if requests.is_empty() {
                    return None;
                }
                Record::Cancel(requests.as_flattened()).emit(out);
            }
            Control::More => {
                Record::More(Some(self.control.next_limits()).filter(|it| !it.is_empty())?.as_flattened())
                    .emit(out);
            }
            Control::Closing => Record::Closing.emit(out),
            Control::Reclaim => Record::Reclaim.emit(out),
            // The queue knows the amount, and passes it as `Outgoing::Release`.
            Control::Release => return None,
        }
        Some(())
    }

    fn grant(&mut self) -> Grant {
        let (limit, consumed) = if self.is_paused {
            self.window.grant_same_limit(self.budget)
        } else {
            self.window.grant(&self.moment, self.budget)
        };
        let (handled, discarded) = if self.is_in_handler {
            // The handler may still defer its message or panic, so that confirmation stays owed.
            self.ledger.dispositions.report_before_last()
        } else {
            self.ledger.owes_confirmation = false;
            self.ledger.dispositions.report()
        };
        Grant { limit, consumed, handled, discarded }
    }
}
