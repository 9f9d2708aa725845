//! The only way out for the records of ClientServer and RouteMesh: moves them from a connection's send queue to its
//! socket. `flow/queue.rs` decides their order, `protocol/flushing.rs` when to flush, and [`controls`] what a control
//! record says.
//!
//! Nothing searches for unsent records. So whenever a flush leaves payload behind, something must bring the
//! connection back:
//!
//! | the flush ran out of | it continues |
//! |---|---|
//! | credit | at the peer's next grant |
//! | slots (room in the socket) | from the list `sending.full`, which each turn retries; a timer ensures a turn |
//! | the write quota of a step, under a strict budget | from the list `sending.open`, in a later step |
//!
//! A flush that makes room also resumes whatever waited for it: the host, after a refused call, and the peer's
//! requests, which are held while replies fill the queue.
//!
//! A connection's *ledger* counts its application records. A record's *serial* is its number in that count, from 1.
//!
//! This file changes no phase of a connection. It returns [`TransportLost`], and the caller ends the connection.

mod controls;
mod request_times;

use self::controls::ControlWriter;
use self::request_times::RequestTimes;
use crate::flow::{Control, Controls, Outgoing, Refusal, TransportLost};
use crate::io::{Io, Quota, SendRefused, SocketId};
use crate::logs::{About, Level, anonymous};
use crate::requests::followed::Entry;
use crate::requests::streams::Room;
use crate::state::Core;
use crate::state::connection::sending::Sending;
use crate::state::connection::{Connection, Side};
use crate::state::ends::Ends;
use crate::state::events::HostEvent;
use crate::state::ids::ConnectionIx;
use crate::state::table::Table;
use crate::wire::{Announce, Lane, Record, RejectReason};

/// Sends or queues an application record that joins no open batch. `batched` is the size that it would have in a batch.
/// The caller has checked that there is room, and counts the record in the ledger afterwards.
#[inline(never)]
pub(crate) fn accept(
    core: &mut Core,
    index: ConnectionIx,
    record: Record<'_>,
    parts: &[&[u8]],
    batched: usize,
) -> Result<(), TransportLost> {
    // Nothing more can join the earlier payload. If all of it leaves now, this record may need no copy.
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

/// Sends a record without copying it into the queue, if it is not batched and need not wait. Its head must be in
/// `sending.head`. Returns false if the caller must queue it.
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
    // A node's connection to itself negotiates no batching, so all its records get here, and none needs a flush.
    if let Side::Loopback = connection.side {
        let is_reply = !record.carries_new_work();
        core.loopback.push(index, &core.sending.head, parts, is_reply);
        return Ok(true);
    }
    let socket = core.table.socket(connection.socket).ok_or(TransportLost)?.id;
    let Connection { queue, side, bound_as, .. } = core.table.get_mut(index).ok_or(TransportLost)?;
    queue.send_directly(batched, || {
        core.io.send(socket, side.address(bound_as.as_ref()), &core.sending.head, parts).map_err(refusal)
    })
}

/// Adds a connection to `sending.open`, the list of queues to flush. Until the flush, more records can join its batch.
#[inline(always)]
pub(crate) fn flush_soon(sending: &mut Sending, connection: &mut Connection) {
    if !connection.listed.open {
        connection.listed.open = true;
        sending.open.push(connection.id.index());
    }
}

/// Sends as much of a connection's queue as possible. Returns the kinds of control records that were sent.
pub(crate) fn flush(core: &mut Core, index: ConnectionIx) -> Result<Controls, TransportLost> {
    let Core { table, io, sending, ends, requests, clock, watch, .. } = core;
    let Some((connection, socket)) =
        table.with_socket(index).filter(|(connection, _)| !connection.has_ended())
    else {
        return Ok(Controls::default());
    };
    if !connection.queue.controls.is_empty() {
        return flush_with_controls(core, index, socket);
    }
    let was_socket_full = connection.queue.is_socket_full();
    let Connection { queue, side, bound_as, .. } = &mut *connection;
    let mut flush = Flush::new(io, socket, side.address(bound_as.as_ref()));
    queue.flush_payload(&RequestTimes { requests, clock, watch }, io, |io, outgoing| {
        flush.send(io, outgoing)
    })?;
    flush.progress.note(was_socket_full, sending, ends, connection);
    // Most flushes empty a queue that nothing waits for, and can skip `note_room`.
    let is_room_awaited =
        connection.wants_room || connection.holds_requests || connection.sent.blocked_since.is_some();
    if is_room_awaited || connection.queue.has_payload() {
        note_room(core, index);
    }
    Ok(Controls::default())
}

/// Writes the payload of one flush to a socket, until the quota of the step is spent.
struct Flush<'a> {
    socket: SocketId,
    /// The peer's routing id, if the socket needs one.
    to: Option<&'a [u8]>,
    quota: Quota,
    progress: Progress,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    /// Whether the socket has taken any payload.
    has_moved: bool,
    /// Whether the quota has kept payload back.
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
            Outgoing::Payload(head, parts) if io.shared.allows(self.quota) => {
                io.send(self.socket, self.to, head, parts).map_err(refusal)?;
                self.progress.has_moved = true;
                Ok(())
            }
            _ => {
                self.progress.is_cut_short = true;
                Err(Refusal::QuotaSpent)
            }
        }
    }
}

impl Progress {
    /// Schedules what must follow the flush.
    #[inline]
    fn note(
        self,
        was_socket_full: bool,
        sending: &mut Sending,
        ends: &mut Ends,
        connection: &mut Connection,
    ) {
        // The peer is reading, so full sockets stay on the short retry interval. `None` means "just now": the next
        // retry fills in its own time.
        if was_socket_full && self.has_moved {
            sending.moved_at = None;
        }
        // A close or a drain may wait for this payload, and `touch` makes it check again. A failed try must not do
        // that: each turn retries a full socket, so there would always be work for another turn.
        if self.has_moved {
            ends.touch(connection);
        }
        if self.is_cut_short {
            resume_flush_soon(sending, connection);
        }
    }
}

/// Keeps a copy of [`flush_soon`], which is always inlined, out of the fast path.
#[cold]
fn resume_flush_soon(sending: &mut Sending, connection: &mut Connection) {
    flush_soon(sending, connection);
}

/// The slow path of [`flush`], for a queue with control records.
#[inline(never)]
fn flush_with_controls(
    core: &mut Core,
    index: ConnectionIx,
    socket: SocketId,
) -> Result<Controls, TransportLost> {
    let mut sent_controls = Controls::default();
    let Some(connection) = core.table.get(index) else { return Ok(sent_controls) };
    let deferred = controls::deferred(core, connection);
    let is_paused = is_paused(core, connection);
    let is_in_handler = core.handler.message_from == Some(index);
    // Writing a grant resizes the window, which may have to shrink if the turns cannot keep up with the input.
    core.receiving.budget.is_reading_behind =
        core.config.strict_budget && core.schedule.is_reading_behind(core.watch.moment().now);
    let Core { table, io, sending, receiving, topologies, watch, ends, requests, clock, .. } = core;
    let Some(connection) = table.get_mut(index) else { return Ok(sent_controls) };
    let Connection { queue, side, bound_as, control, window, ledger, topology, lane, pair, .. } = connection;
    let greeting = if matches!(side, Side::Dialled { .. }) { Announce::Hello } else { Announce::Admit };
    let mut writer = ControlWriter {
        topology: topologies.get_mut(*topology),
        greeting,
        lane: *lane,
        pair: *pair,
        control,
        window,
        ledger,
        budget: &mut receiving.budget,
        moment: watch.moment(),
        is_paused,
        is_in_handler,
    };
    let to = side.address(bound_as.as_ref());
    let was_socket_full = queue.is_socket_full();
    let first_waiting = queue.first_serial();
    let mut flush = Flush::new(io, socket, to);
    let head = &mut sending.head;
    queue.flush(deferred, &RequestTimes { requests, clock, watch }, io, |io, outgoing| match outgoing {
        Outgoing::Payload(..) => flush.send(io, outgoing),
        Outgoing::Release(cost) => {
            head.clear();
            Record::Release(cost).emit(head);
            io.send(socket, to, head, &[]).map_err(refusal)
        }
        Outgoing::Control(kind) => {
            controls::expedite_heartbeat(io, socket, kind);
            writer.write(kind, head).ok_or(Refusal::Lost)?;
            io.send(socket, to, head, &[]).map_err(refusal)?;
            sent_controls.insert(kind);
            Ok(())
        }
    })?;
    // An ACK proves nothing about the records behind its probe. After a full socket, the probe has overtaken all queued
    // payload. Otherwise it has followed the payload that could be sent.
    let behind_probe = if was_socket_full { first_waiting } else { queue.first_serial() };
    flush.progress.note(was_socket_full, sending, ends, connection);
    // In a pause, these two records withhold credit, which `pressure.rs` must grant afterwards.
    connection.listed.owed_credit |=
        is_paused && (sent_controls.contains(Control::Grant) || sent_controls.contains(Control::Greeting));
    if !sent_controls.is_empty() {
        note_controls(core, index, sent_controls, behind_probe);
    }
    note_room(core, index);
    if sent_controls.contains(Control::Grant) {
        note_granted(core, index);
    }
    Ok(sent_controls)
}

/// Does the bookkeeping for the control records that were `sent`. `behind_probe` is the serial of the first record that
/// a probe among them may have overtaken.
fn note_controls(core: &mut Core, index: ConnectionIx, sent: Controls, behind_probe: Option<u64>) {
    let Core { table, sending, liveness, watch, ends, .. } = core;
    let Some(connection) = table.get_mut(index) else { return };
    ends.touch(connection);
    let moment = watch.moment();
    if sent.contains(Control::Probe) {
        // A sent probe always has an id. But its liveness check may have ended while it was queued, as in a stop.
        if let (Some(key), Some(id)) = (connection.check, connection.control.probe) {
            liveness.taken(key, &moment);
            connection.round_trips.asked(id.get(), moment.now);
            connection.ledger.note_probe_sent(id.get(), behind_probe);
        }
    }
    if sent.contains(Control::Cancel) {
        let cancelled = connection.control.next_cancels().len();
        connection.control.given_up.drain(..cancelled);
        // One record names only a limited number of requests.
        if !connection.control.given_up.is_empty() {
            connection.queue.controls.insert(Control::Cancel);
            flush_soon(sending, connection);
        }
    }
    if sent.contains(Control::More) {
        connection.control.limits.drain(..connection.control.next_limits().len());
        if !connection.control.limits.is_empty() {
            connection.queue.controls.insert(Control::More);
            flush_soon(sending, connection);
        }
    }
    if sent.contains(Control::LastCall) {
        connection.ledger.announced = connection.ledger.accepted;
    }
}

/// Acts on the state of a queue after a flush, or after ended requests were taken out of it: lists a full socket for
/// retries, times how long payload is blocked, and resumes whatever waited for room.
#[inline(never)]
pub(crate) fn note_room(core: &mut Core, index: ConnectionIx) {
    let Core { table, sending, clock, watch, .. } = core;
    let Some(connection) = table.get_mut(index) else { return };
    let moment = watch.moment();
    let is_blocked = connection.queue.has_payload();
    if connection.queue.is_socket_full() && !std::mem::replace(&mut connection.listed.full, true) {
        sending.full.push(connection.id);
        // Starts with the short retry interval, as after progress.
        sending.moved_at = None;
    }
    // Makes a send between turns poll for grants. That poll, or the next turn, clears the flag.
    sending.is_blocked |= is_blocked;
    // Between turns, `moment` is stale. But if the host supplies the time, `moment` can be ahead of the clock.
    connection.sent.note_blocked(is_blocked, || clock.now().as_clock().max(moment.now));
    if (connection.wants_room || connection.holds_requests) && connection.queue.is_writable() {
        // Both lanes of a mesh pair have `holds_requests`, but only room on the lane of the replies counts.
        let carries_replies = connection.partner.is_none() || connection.lane == Lane::Completion;
        if connection.holds_requests && carries_replies {
            resume_requests(core, index);
        }
        emit_writable(core, index);
    }
}

/// After a grant, lists a grown window for `reclaim.rs`, and logs a warning if its ceiling limits the connection.
fn note_granted(core: &mut Core, index: ConnectionIx) {
    let now = core.watch.moment().now;
    let Some(connection) = core.table.get_mut(index) else { return };
    if connection.window.is_reclaimable() && !std::mem::replace(&mut connection.listed.grown, true) {
        // The first entry starts the timer. The time of an old pass would make the next one due at once.
        if core.sending.grown.is_empty() {
            core.sending.reclaimed_at = now;
        }
        core.sending.grown.push(connection.id);
    }
    if connection.window.watch_ceiling(now, core.sending.host_frames.count, connection.ledger.read) {
        let name = &core.topologies.get(connection.topology).name;
        let bytes = connection.window.ceiling;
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

/// Stops the delivery of a peer's requests, because replies have filled the queue of `reply_lane`. A handler's reply is
/// never refused under credit, so this is what bounds that queue.
#[cold]
pub(crate) fn hold_requests(table: &mut Table, reply_lane: ConnectionIx) {
    for lane in table.pair(reply_lane) {
        // Without credit, waiting requests would stop the reading of the whole listener.
        if let Some(connection) = table.get_mut(lane).filter(|it| it.has_credit()) {
            connection.holds_requests = true;
        }
    }
}

/// Resumes the delivery of a peer's requests, because their replies have room again or the connection is ending.
pub(crate) fn resume_requests(core: &mut Core, index: ConnectionIx) {
    for lane in core.table.pair(index) {
        if let Some(connection) = core.table.get_mut(lane) {
            connection.holds_requests = false;
            core.rotation.note_room(connection.account);
        }
    }
}

/// Notifies the host if it waits for room on this connection.
pub(crate) fn emit_writable(core: &mut Core, index: ConnectionIx) {
    if let Some(connection) = core.table.get_mut(index).filter(|it| it.awaits_writable()) {
        connection.wants_room = false;
        if let Some(places) = &mut connection.calls.places {
            places.is_wanted = false;
        }
        let mut streams = std::mem::take(&mut connection.calls.refused_streams);
        let owner = core.table.get(core.table.application_lane_of(index));
        let Some(peer) = owner.and_then(|owner| owner.peer.clone()) else { return };
        core.emit(HostEvent::PeerWritable(peer.clone()));
        // The first that is told may take all the room. So the streams take turns, beginning with the one that has waited longest.
        streams.sort_unstable();
        for (_, name) in streams.drain(..) {
            if let Some(Entry { reply, producer: Some(producer), .. }) = core.followed.get(name)
                && producer.awaits.take_if(|room| *room == Room::Queue).is_some()
            {
                let event = HostEvent::StreamWritable(peer.clone(), *reply);
                core.emit(event);
            }
        }
        if let Some(connection) = core.table.get_mut(index) {
            connection.calls.refused_streams = streams;
        }
    }
}

/// Returns whether the host's pause applies to this connection. It never applies to the completion lane of a mesh.
pub(crate) fn is_paused(core: &Core, connection: &Connection) -> bool {
    (connection.is_paused || core.is_paused(connection.topology)) && connection.lane == Lane::Application
}

/// Sends the payload and the last confirmation of a connection that is about to end, and drops what does not fit. It
/// gets extra slots (`allow_last`) and extra credit for that. No later step could continue, so this ignores the turn
/// budget.
pub(crate) fn flush_before_end(core: &mut Core, index: ConnectionIx) {
    // A grant normally leaves out a message that is still in its handler. But a handler that closes the connection has
    // acted on its message, and no later grant could confirm it.
    core.handler.message_from.take_if(|from| *from == index);
    if let Some(socket) = core.table.get(index).and_then(|connection| core.table.socket(connection.socket)) {
        core.io.allow_last(socket.id);
    }
    let Some(connection) = core.table.get_mut(index) else { return };
    let Connection { queue, ledger, .. } = connection;
    // The `closing` record lets payload exceed its credit by the closing allowance. Control records need no credit.
    if queue.has_payload() {
        queue.announce_closing();
    }
    if ledger.owes_confirmation {
        queue.controls.insert(Control::Grant);
    }
    // A grant that a full socket has refused is still queued, but encoding it has cleared `owes_confirmation`.
    let has_grant = queue.controls.contains(Control::Grant);
    // An update may say that this host has stopped, which tells the peer why the connection ends.
    if queue.has_payload() || has_grant || queue.controls.contains(Control::Update) {
        let _ = core.unbudgeted(|core| flush(core, index));
    }
    if let Some(connection) = core.table.get_mut(index) {
        connection.queue.drop_payload(core.io.pool());
    }
}

/// Tries once to send a record that is never queued: a reject, or an extra probe or ACK. Queued payload gets its chance
/// first, unless the socket is full: the payload could then take every slot that has become free.
pub(crate) fn send_now(core: &mut Core, index: ConnectionIx, record: &Record<'_>) -> Result<(), SendRefused> {
    if core.table.get(index).is_some_and(|each| each.queue.has_payload() && !each.queue.is_socket_full()) {
        let _ = flush(core, index);
    }
    write_head(&mut core.sending, record);
    let connection = core.table.get(index).ok_or(SendRefused::NoSocket)?;
    let socket = core.table.socket(connection.socket).ok_or(SendRefused::NoSocket)?;
    core.io.send(socket.id, connection.address(), &core.sending.head, &[])
}

/// Tries once to send a reject to a peer that has no connection in the table.
pub(crate) fn send_reject_on(core: &mut Core, socket: SocketId, route: Option<&[u8]>, reason: RejectReason) {
    write_head(&mut core.sending, &Record::Reject(reason));
    let _ = core.io.send(socket, route, &core.sending.head, &[]);
}

/// Writes the head of a record into `core.sending.head`, a scratch buffer that the next send or flush may overwrite.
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
