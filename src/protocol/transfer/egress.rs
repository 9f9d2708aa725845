//! Every send to a peer: joins the send queue of a connection to its socket, and writes the control records.
//! This file changes no phase. It returns [`TransportLost`] to its caller.

use crate::clock::Moment;
use crate::flow::{Budget, Control, Controls, Ledger, Outgoing, Refusal, TransportLost, Window};
use crate::io::{Io, Quota, SendRefused, SocketId};
use crate::logs::{About, Level, anonymous};
use crate::state::Core;
use crate::state::connection::phase::Phase;
use crate::state::connection::sending::Sending;
use crate::state::connection::{Connection, PendingControl, Side};
use crate::state::ends::Ends;
use crate::state::events::HostEvent;
use crate::state::ids::ConnectionIx;
use crate::state::table::Table;
use crate::state::topology::Topology;
use crate::wire::credit::{CREDIT_EXTENSION, Grant, Terms, WINDOW_MIN};
use crate::wire::{Announce, HostState, Lane, Pair, Record, RejectReason};

/// Accepts an application record that joins no open batch. The caller has checked that there is room.
#[inline(never)]
pub(crate) fn accept(
    core: &mut Core,
    index: ConnectionIx,
    record: Record<'_>,
    parts: &[&[u8]],
    batched: usize,
) -> Result<(), TransportLost> {
    if core.table.get(index).ok_or(TransportLost)?.queue.has_payload() {
        flush(core, index)?;
    }
    write_head(&mut core.sending, &record);
    if send_directly(core, index, &record, parts, batched)? {
        return Ok(());
    }
    let connection = core.table.get_mut(index).ok_or(TransportLost)?;
    connection.queue.push(connection.ledger.accepted + 1, &core.sending.head, parts, batched, core.io.pool());
    flush_soon(&mut core.sending, connection);
    Ok(())
}

/// Sends a record past the queue, if it is not batched and need not wait. Its head is written. Returns whether it
/// has left.
fn send_directly(
    core: &mut Core,
    index: ConnectionIx,
    record: &Record<'_>,
    parts: &[&[u8]],
    batched: usize,
) -> Result<bool, TransportLost> {
    let connection = core.table.get(index).ok_or(TransportLost)?;
    if connection.queue.is_batchable(batched) {
        return Ok(false);
    }
    if let Side::Loopback = connection.side {
        core.loopback.push(index, &core.sending.head, parts, !record.carries_new_work());
        return Ok(true);
    }
    let socket = core.table.socket(connection.socket).ok_or(TransportLost)?.id;
    let Connection { queue, side, bound_as, .. } = core.table.get_mut(index).ok_or(TransportLost)?;
    queue.send_directly(batched, || {
        core.io.send(socket, side.address(bound_as.as_ref()), &core.sending.head, parts).map_err(refusal)
    })
}

/// Lists a connection for the next flush of all open queues.
#[inline(always)]
pub(crate) fn flush_soon(sending: &mut Sending, connection: &mut Connection) {
    if !connection.listed.open {
        connection.listed.open = true;
        sending.open.push(connection.id.index());
    }
}

/// Sends what can leave the queue of a connection. Returns the control records that have left.
pub(crate) fn flush(core: &mut Core, index: ConnectionIx) -> Result<Controls, TransportLost> {
    let Core { table, io, sending, ends, .. } = core;
    let Some((connection, socket)) =
        table.with_socket(index).filter(|(connection, _)| !connection.has_ended())
    else {
        return Ok(Controls::default());
    };
    if !connection.queue.controls.is_empty() {
        return flush_with_controls(core, index, socket);
    }
    let (was_socket_full, Connection { queue, side, bound_as, .. }) =
        (connection.queue.is_socket_full(), &mut *connection);
    let mut flush = Flush::new(io, socket, side.address(bound_as.as_ref()));
    queue.flush_payload(io, |io, outgoing| flush.send(io, outgoing))?;
    flush.progress.note(was_socket_full, sending, ends, connection);
    let is_awaited =
        connection.wants_room || connection.holds_requests || connection.sent.blocked_since.is_some();
    if is_awaited || connection.queue.has_payload() {
        note_room(core, index);
    }
    Ok(Controls::default())
}

/// The payload of one flush.
struct Flush<'a> {
    socket: SocketId,
    to: Option<&'a [u8]>,
    quota: Quota,
    progress: Progress,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    has_moved: bool,
    is_cut_short: bool,
}

impl<'a> Flush<'a> {
    #[inline]
    fn new(io: &Io, socket: SocketId, to: Option<&'a [u8]>) -> Self {
        Self { socket, to, quota: io.shared.quota(), progress: Progress::default() }
    }

    #[inline]
    fn send(&mut self, io: &mut Io, outgoing: Outgoing<'_>) -> Result<(), Refusal> {
        match outgoing {
            Outgoing::Payload(head, parts) if io.shared.allows(self.quota) => io
                .send(self.socket, self.to, head, parts)
                .map(|()| self.progress.has_moved = true)
                .map_err(refusal),
            _ => {
                self.progress.is_cut_short = true;
                Err(Refusal::QuotaSpent)
            }
        }
    }
}

impl Progress {
    #[inline]
    fn note(
        self,
        was_socket_full: bool,
        sending: &mut Sending,
        ends: &mut Ends,
        connection: &mut Connection,
    ) {
        if was_socket_full && self.has_moved {
            sending.moved_at = None;
        }
        // Each turn tries a full socket again. If that alone caused work, the turns would never end.
        if self.has_moved {
            ends.touch(connection);
        }
        if self.is_cut_short {
            resume_flush_soon(sending, connection);
        }
    }
}

#[cold]
fn resume_flush_soon(sending: &mut Sending, connection: &mut Connection) {
    flush_soon(sending, connection);
}

#[inline(never)]
fn flush_with_controls(
    core: &mut Core,
    index: ConnectionIx,
    socket: SocketId,
) -> Result<Controls, TransportLost> {
    let mut sent_controls = Controls::default();
    let Some(connection) = core.table.get(index) else { return Ok(sent_controls) };
    let deferred = deferred(core, connection);
    let is_paused = is_paused(core, connection);
    let is_in_handler = core.handler.message_from == Some(index);
    core.receiving.budget.is_reading_behind =
        core.tuning.strict_budget && core.schedule.is_reading_behind(core.watch.moment().now);
    let Core { table, io, sending, receiving, topologies, watch, ends, .. } = core;
    let Some(connection) = table.get_mut(index) else { return Ok(sent_controls) };
    let Connection { queue, side, bound_as, control, window, ledger, topology, lane, pair, .. } = connection;
    let greeting = if matches!(side, Side::Dialled { .. }) { Announce::Hello } else { Announce::Admit };
    let mut writer = ControlWriter {
        topology: topologies.get_mut(*topology),
        greeting,
        lane: (*lane, *pair),
        control,
        window,
        ledger,
        budget: &mut receiving.budget,
        moment: watch.moment(),
        is_paused,
        is_in_handler,
    };
    let (to, was_socket_full, first_waiting) =
        (side.address(bound_as.as_ref()), queue.is_socket_full(), queue.first_serial());
    let (mut flush, head) = (Flush::new(io, socket, to), &mut sending.head);
    queue.flush(deferred, io, |io, outgoing| match outgoing {
        Outgoing::Payload(..) => flush.send(io, outgoing),
        Outgoing::Release(cost) => {
            head.clear();
            Record::Release(cost).emit(head);
            io.send(socket, to, head, &[]).map_err(refusal)
        }
        Outgoing::Control(kind) => {
            if matches!(kind, Control::Probe | Control::Ack) {
                io.hurry(socket);
            }
            writer.write(kind, head).ok_or(Refusal::Lost)?;
            io.send(socket, to, head, &[]).map(|()| sent_controls.insert(kind)).map_err(refusal)
        }
    })?;
    // After a full socket a probe goes before the payload, and otherwise behind what can leave.
    let behind_probe = if was_socket_full { first_waiting } else { queue.first_serial() };
    flush.progress.note(was_socket_full, sending, ends, connection);
    note_controls(core, index, sent_controls, is_paused, behind_probe);
    note_room(core, index);
    if sent_controls.contains(Control::Grant) {
        note_granted(core, index);
    }
    Ok(sent_controls)
}

/// Updates the lists and the liveness check after control records have left.
fn note_controls(
    core: &mut Core,
    index: ConnectionIx,
    sent_controls: Controls,
    is_paused: bool,
    behind_probe: Option<u64>,
) {
    let Core { table, sending, liveness, watch, ends, .. } = core;
    let Some(connection) = table.get_mut(index).filter(|_| !sent_controls.is_empty()) else { return };
    ends.touch(connection);
    let moment = watch.moment();
    if let (true, Some(key), Some(id)) =
        (sent_controls.contains(Control::Probe), connection.check, connection.control.probe)
    {
        liveness.taken(key, &moment);
        connection.round_trips.asked(id.get(), moment.now);
        connection.ledger.probe_left(id.get(), behind_probe);
    }
    if sent_controls.contains(Control::Cancel) {
        let sent = connection.control.next_cancels().len();
        connection.control.given_up.drain(..sent);
        if !connection.control.given_up.is_empty() {
            connection.queue.controls.insert(Control::Cancel);
            flush_soon(sending, connection);
        }
    }
    if sent_controls.contains(Control::LastCall) {
        connection.ledger.announced = connection.ledger.accepted;
    }
    let owes_credit =
        is_paused && (sent_controls.contains(Control::Grant) || sent_controls.contains(Control::Greeting));
    connection.listed.owed_credit |= owes_credit;
}

/// Updates the lists and the host after a flush that has left something behind, or has made room.
#[inline(never)]
pub(crate) fn note_room(core: &mut Core, index: ConnectionIx) {
    let Core { table, sending, clock, watch, .. } = core;
    let Some(connection) = table.get_mut(index) else { return };
    let (moment, is_blocked) = (watch.moment(), connection.queue.has_payload());
    if connection.queue.is_socket_full() && !std::mem::replace(&mut connection.listed.full, true) {
        sending.full.push(connection.id);
        sending.moved_at = None;
    }
    sending.is_blocked |= is_blocked;
    connection.sent.note_blocked(is_blocked, || clock.now().as_clock().max(moment.now));
    if (connection.wants_room || connection.holds_requests) && connection.queue.is_writable() {
        if connection.holds_requests && (connection.partner.is_none() || connection.lane == Lane::Completion)
        {
            let_requests_pass(core, index);
        }
        emit_writable(core, index);
    }
}

/// Follows a window after each grant: lists it if it has grown, and tells the host if its ceiling is too low.
fn note_granted(core: &mut Core, index: ConnectionIx) {
    let now = core.watch.moment().now;
    let Some(connection) = core.table.get_mut(index) else { return };
    if connection.window.is_reclaimable() && !std::mem::replace(&mut connection.listed.grown, true) {
        if core.sending.grown.is_empty() {
            core.sending.reclaimed_at = now;
        }
        core.sending.grown.push(connection.id);
    }
    if connection.window.watch_ceiling(now, (core.sending.steps.count, connection.ledger.read)) {
        let (name, bytes) = (&core.topologies.get(connection.topology).name, connection.window.ceiling);
        let application = core.table.get(core.table.application_lane_of(index));
        let Some(peer) = application.and_then(|it| Some(it.peer.as_ref()?.rid())) else { return };
        core.logs.change(
            now,
            About::Connection,
            Level::Warn,
            anonymous!("{}: window_bytes_max ({} bytes) limits how fast a peer can send; raise it if the link is fast", name, bytes),
            peer,
        );
    }
}

/// Lets the requests of a peer wait, because replies have filled the queue of this connection.
#[cold]
pub(crate) fn hold_requests(table: &mut Table, reply_lane: ConnectionIx) {
    for lane in table.pair(reply_lane) {
        // Without credit, waiting requests would stop the reading of the whole listener.
        if let Some(connection) = table.get_mut(lane).filter(|it| it.has_credit()) {
            connection.holds_requests = true;
        }
    }
}

/// Lets the requests of a peer go on: their replies have room again, or are not needed any more.
pub(crate) fn let_requests_pass(core: &mut Core, index: ConnectionIx) {
    for lane in core.table.pair(index) {
        if let Some(connection) = core.table.get_mut(lane) {
            connection.holds_requests = false;
            core.rotation.note_room(connection.account);
        }
    }
}

/// Notifies the host if it waits for room on this connection.
pub(crate) fn emit_writable(core: &mut Core, index: ConnectionIx) {
    if core.table.get_mut(index).is_some_and(|connection| std::mem::take(&mut connection.wants_room)) {
        let owner = core.table.get(core.table.application_lane_of(index));
        if let Some(peer) = owner.and_then(|owner| owner.peer.clone()) {
            core.emit(HostEvent::PeerWritable(peer));
        }
    }
}

/// Returns whether the host's pause applies to this connection.
pub(crate) fn is_paused(core: &Core, connection: &Connection) -> bool {
    core.is_paused(connection.topology) && connection.lane == Lane::Application
}

/// Sends the payload and the last confirmation of a connection that is about to end, as far as slots and the
/// closing allowance go. Drops the rest.
pub(crate) fn flush_before_end(core: &mut Core, index: ConnectionIx) {
    // A handler that closes the connection of its message has acted on that message, and no later grant could say so.
    core.handler.message_from.take_if(|from| *from == index);
    if let Some(socket) = core.table.get(index).and_then(|connection| core.table.socket(connection.socket)) {
        core.io.allow_last(socket.id);
    }
    let Some(connection) = core.table.get_mut(index) else { return };
    let Connection { queue, ledger, .. } = connection;
    if queue.has_payload() {
        queue.hurry();
    }
    if ledger.owes_confirmation {
        queue.controls.insert(Control::Grant);
    }
    if queue.has_payload() || ledger.owes_confirmation || queue.controls.contains(Control::Update) {
        let _ = core.unbudgeted(|core| flush(core, index));
    }
    if let Some(connection) = core.table.get_mut(index) {
        connection.queue.drop_payload(core.io.pool());
    }
}

/// Returns the control records that the phase of a connection does not allow yet (WIRE.md).
fn deferred(core: &Core, connection: &Connection) -> Controls {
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

/// Returns whether an update may be sent on this lane (WIRE.md). In a RouteMesh, updates use the completion
/// lane. Before that lane is admitted, the application lane may only announce an orderly close.
fn may_update(core: &Core, connection: &Connection) -> bool {
    let is_mesh = core.topologies.get(connection.topology).is_mesh();
    let has_stopped = core.state_in(connection.topology) == HostState::Stopped;
    // The peer drops every record behind the update that says `stopped`. A ready connection without a close is one
    // that the stop has not come to yet.
    let is_live = || {
        core.table.get(core.table.application_lane_of(connection.id.index())).is_some_and(Connection::is_live)
    };
    if has_stopped && connection.confirmed_close().map_or_else(is_live, |close| !close.says_stopped) {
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

/// All that the control records of one connection are made of.
struct ControlWriter<'a> {
    topology: &'a mut Topology,
    greeting: Announce,
    lane: (Lane, Pair),
    control: &'a PendingControl,
    window: &'a mut Window,
    ledger: &'a mut Ledger,
    budget: &'a mut Budget,
    moment: Moment,
    is_paused: bool,
    /// Whether the last message of this connection is still in its handler.
    is_in_handler: bool,
}

impl ControlWriter<'_> {
    fn write(&mut self, kind: Control, out: &mut Vec<u8>) -> Option<()> {
        let (body, (lane, pair)) = (self.topology.body.as_mut()?, self.lane);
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
            Control::Grant => {
                let (limit, consumed) = self.window.grant(&self.moment, self.is_paused, self.budget);
                let dispositions = &mut self.ledger.dispositions;
                let (handled, discarded) = if self.is_in_handler {
                    dispositions.report_before_last()
                } else {
                    dispositions.report()
                };
                self.ledger.owes_confirmation &= self.is_in_handler;
                Record::Grant(Grant { limit, consumed, handled, discarded }).emit(out);
            }
            Control::LastCall => {
                let records = self.ledger.accepted - self.ledger.withdrawn.total();
                Record::LastCall { revision: self.control.peer_revision, records }.emit(out);
            }
            Control::Cancel => {
                let requests = Some(self.control.next_cancels()).filter(|it| !it.is_empty())?;
                Record::Cancel(requests.as_flattened()).emit(out);
            }
            Control::Closing => Record::Closing.emit(out),
            Control::Reclaim => Record::Reclaim.emit(out),
            // The queue knows the amount, and passes it as `Outgoing::Release`.
            Control::Release => return None,
        }
        Some(())
    }
}

/// Sends a record that does not wait for a slot: a reject, or an extra probe. What can leave the queue goes
/// first, unless the socket is full.
pub(crate) fn send_now(core: &mut Core, index: ConnectionIx, record: &Record<'_>) -> Result<(), SendRefused> {
    if core.table.get(index).is_some_and(|each| each.queue.has_payload() && !each.queue.is_socket_full()) {
        let _ = flush(core, index);
    }
    write_head(&mut core.sending, record);
    let connection = core.table.get(index).ok_or(SendRefused::NoSocket)?;
    let socket = core.table.socket(connection.socket).ok_or(SendRefused::NoSocket)?;
    core.io.send(socket.id, connection.address(), &core.sending.head, &[])
}

/// Sends a reject to a peer that has no place in the table.
pub(crate) fn send_reject_on(core: &mut Core, socket: SocketId, route: Option<&[u8]>, reason: RejectReason) {
    write_head(&mut core.sending, &Record::Reject(reason));
    let _ = core.io.send(socket, route, &core.sending.head, &[]);
}

/// Writes the head of a record into `core.sending.head`, the buffer that every send uses. No other file touches that
/// buffer.
#[inline]
fn write_head(sending: &mut Sending, record: &Record<'_>) {
    sending.head.clear();
    record.emit(&mut sending.head);
}

#[inline]
fn refusal(refused: SendRefused) -> Refusal {
    match refused {
        SendRefused::WouldBlock => Refusal::NoSlot,
        SendRefused::NoRoute | SendRefused::NoSocket => Refusal::Lost,
    }
}
