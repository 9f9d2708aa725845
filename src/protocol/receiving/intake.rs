//! Reads frames from the sockets of ClientServer and RouteMesh, charges them to their sender's window, and either
//! handles or holds their records.
//!
//! The rotation (fair queueing) picks a socket, and [`read`] *offers* it each record. A record is handled at once if
//! its peer has some of its *share* (quantum) left, and the host can take it. Otherwise it joins the peer's *hold*, a
//! FIFO queue that later shares work off. If a share ends after 30 records of a batch of 100, the other 70 are held.
//! Records for the host never overtake each other.
//!
//! Reading and handling are separate because probes and ACKs travel in the same stream as those records. If the engine
//! read only as fast as its host handles, a slow handler would make a healthy peer look silent.
//!
//! * **With credit,** the peer's window bounds its hold. So the engine can always read on, and control records overtake
//!   the hold.
//! * **Without credit,** nothing bounds the peer, so a full hold stops the reading of its socket. On libzmq that stops
//!   all peers of the listener. Only an ACK overtakes the hold, and not during a pause.
//!
//! Messages, requests and replies are *application records*, and a connection's *ledger* counts them. They can reach
//! the host only from the connection's admission until its end (`may_bring_work`).
//!
//! This file also passes the results of a poll to the rotation, and decides when the replies of handlers are flushed:
//! after the first frame of a socket, for latency, and then once per `share_time_max`, for throughput.

use std::time::Duration;

use super::{acks, records};
use crate::clock::ClockTime;
use crate::flow::Overrun;
use crate::io::{Inbound, Reading, Received, Records, SocketId, Walk};
use crate::protocol::flushing;
use crate::protocol::handshake::{monitor, routes, unidentified};
use crate::protocol::session;
use crate::protocol::transfer::{credit, egress};
use crate::requests::outgoing::Requests;
use crate::rotation::{AccountKey, Load, Offer, Offered};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::ids::{ConnectionIx, SocketIx};
use crate::state::table::{Attached, Traffic};
use crate::state::topology::Topologies;
use crate::wire::batch::Extent;
use crate::wire::credit::{FRAGMENT_HEAD, Terms, cost_of, is_charged};
use crate::wire::{Command, Record, RejectReason, batch};

/// Handles the records that are not held. A turn passes them to the host, and reading ahead gets only control records.
pub(crate) trait Handler {
    fn handle(&mut self, core: &mut Core, index: ConnectionIx, received: &Received<'_>);

    /// Delivers the events that must precede the connection's next record. If that is not possible now, ends the peer's
    /// share, so that the record is held. Only needed while events or topology changes wait (`Core::is_in_the_way`).
    fn before_record(&mut self, _: &mut Core, _: ConnectionIx) {}

    /// The fast path for a batch: handles the next messages while they have the same head as the last one. Returns
    /// whether the batch has records left.
    fn handle_fast_path(&mut self, _: &mut Core, _: ConnectionIx, _: &mut Walk<'_>) -> bool {
        true
    }
}

/// Takes what a poll or a step of `io` has found: events, new connections, and sockets with input.
#[inline(never)]
pub(crate) fn take_input(core: &mut Core) {
    take_io_results(core);
}

/// Takes the events, new connections and readable sockets of `io`. Returns false if readable sockets are left.
#[inline(always)]
fn take_io_results(core: &mut Core) -> bool {
    if core.io.has_news() {
        monitor::drain_events(core);
        unidentified::take_arrivals(core);
    }
    session::timers::take_wakeups(core);
    take_readable(core)
}

/// Takes what the last poll has found. The rotation learns whether the poll is complete, because only a complete poll
/// shows that the other sockets are empty.
#[inline]
pub(crate) fn take_poll(core: &mut Core) {
    core.rotation.begin_poll(core.watch.moment().now);
    let is_complete = take_io_results(core) && !core.io.shared.poller.has_more();
    core.rotation.end_poll(is_complete);
}

/// Continues an incomplete poll. An error is ignored here, because the next turn's poll reports it.
pub(crate) fn continue_poll(core: &mut Core) {
    if core.io.shared.poller.has_more() {
        let _ = core.io.wait(Some(Duration::ZERO));
    }
    take_poll(core);
}

/// Tells the rotation which sockets have input. Returns false if some are left for another step.
#[inline]
pub(super) fn take_readable(Core { io, table, rotation, .. }: &mut Core) -> bool {
    io.take_readable(
        #[inline(always)]
        |owner| {
            if let Some(socket) = table.socket(SocketIx::of_number(owner)) {
                rotation.note_readable(socket.key);
            }
        },
    )
}

/// Flushes the send queues during receiving. Writing is slow, so the rotation then gets a new clock reading.
#[inline]
pub(crate) fn flush(core: &mut Core) {
    if flushing::has_open(core) {
        flushing::flush_new(core);
        core.rotation.note_time(core.clock.now());
    }
}

/// Flushes after the first frame of a socket. Most requests come alone, so their reply should not wait for others.
///
/// This is on the path of every round trip, so only a strict budget pays for a clock reading after the write. If the
/// visit to the socket `ends` here, the clock is about to be read anyway.
#[inline]
pub(crate) fn flush_first(core: &mut Core, ends: bool) {
    if flushing::has_open(core) {
        flushing::flush_new(core);
        if !ends && core.config.strict_budget {
            core.rotation.note_time(core.clock.now());
        }
    }
}

/// Restarts the timer until which outgoing records may wait for more to join their batch.
#[inline]
pub(crate) fn delay_flush(core: &mut Core) {
    core.sending.flush_at = core.rotation.now().plus_nanos(core.rotation.share_nanos());
}

/// Reads the socket that is being served, as long as the rotation allows.
pub(crate) fn read(core: &mut Core, index: SocketIx, records: &mut Records, handler: &mut dyn Handler) {
    let Some(entry) = core.table.socket(index) else { return };
    let socket = entry.id;
    // A libzmq listener has many connections, and each frame names its own by a route.
    let only = match entry.attached {
        Attached::Dialled { connection } | Attached::Accepted { connection, .. } => Some(connection),
        _ => None,
    };
    let is_completion = matches!(entry.traffic, Traffic::Completion);
    if only.is_none() && core.rotation.may_read() {
        // Otherwise libzmq would go on serving the peers that it knows to have input, and a quiet one would wait.
        core.io.refresh_once(socket);
    }
    let mut is_first = true;
    while core.rotation.may_read() {
        let reading = core.io.receive(socket, &mut records.inbound);
        if reading == Reading::Record {
            let from = only.or_else(|| routes::sender(core, index, &mut records.inbound));
            let is_last = records.inbound.is_last();
            offer(core, index, from, records, handler);
            if std::mem::take(&mut is_first) {
                flush_first(core, is_last);
            }
            if is_last {
                // The short read has shown that the socket is empty, which saves the system call that would say so.
                // There is no watermark to clear, because a stream that has one never reports `is_last`.
                records.inbound.release(core.io.pool());
                core.rotation.emptied();
            }
        } else {
            note_no_record(core, socket, reading);
        }
        step_done(core);
    }
    if is_completion && let Some(lane) = only {
        note_lane_bytes(core, lane, socket);
    }
}

/// Counts any new byte as a sign of life of a completion lane (the connection for a mesh peer's replies), because on a
/// slow link one frame can outlast the deadline of 15 s. libzmq shows only whole frames, so a node on libzmq asks for
/// small ones instead.
#[inline(never)]
fn note_lane_bytes(core: &mut Core, index: ConnectionIx, socket: SocketId) {
    let Some(lane) = core.table.get_mut(index) else { return };
    let Some(stream) = core.io.stream(socket.0) else { return };
    if stream.position() > lane.bytes_heard
        && let Some(key) = lane.check
    {
        core.liveness.heard(key, &core.watch.moment());
    }
    lane.bytes_heard = stream.position();
}

/// Tells the rotation why the socket that is being served has brought no record.
#[inline(never)]
pub(crate) fn note_no_record(core: &mut Core, socket: SocketId, reading: Reading) {
    match reading {
        Reading::PassedOver => core.rotation.passed_over(),
        Reading::Unfinished => core.rotation.note_partial_read(),
        _ => {
            // A stream seems empty at its watermark, until that is cleared.
            let is_at_watermark = core.rotation.emptied();
            if is_at_watermark {
                core.io.clear_watermark(socket);
            }
        }
    }
}

/// Tells the rotation that one read or record is done. Then flushes the outgoing batches, if they have waited long
/// enough for more records.
#[inline(always)]
pub(crate) fn step_done(core: &mut Core) {
    let clock = &core.clock;
    core.rotation.done(|| clock.now());
    // Replies share a write as long as they can, but none may wait for all the handlers of a long turn.
    if core.rotation.now() >= core.sending.flush_at && flushing::has_open(core) {
        flush(core);
        delay_flush(core);
    }
}

/// Returns how many records and bytes the rest of a batch adds to the held records of its peer.
pub(crate) fn load_of(rest: Extent) -> Load {
    Load { records: rest.records, bytes: rest.bytes }
}

/// Handles the frame in `records.inbound`, or holds it until its peer's next share.
#[inline]
fn offer(
    core: &mut Core,
    socket: SocketIx,
    from: Option<ConnectionIx>,
    records: &mut Records,
    handler: &mut dyn Handler,
) {
    let Some((index, connection)) = from.and_then(|index| Some((index, core.table.get_mut(index)?))) else {
        // The sender has no connection, and so no share that could pay for this read.
        core.rotation.note_uncharged_step();
        return unidentified::reject_without_slot(
            core,
            socket,
            records.inbound.route(),
            &records.inbound.content(),
        );
    };
    // A completion lane gets no probes of its own, so any frame counts as its sign of life. It is *watched* if the peer
    // has agreed to send something on it for each probe of the other lane.
    if connection.is_watched_lane
        && let Some(key) = connection.check
    {
        core.liveness.heard(key, &core.watch.moment());
    }
    // A fenced connection has given its window back, so nothing may be charged to it.
    if !connection.has_credit() || connection.is_fenced() {
        return offer_without_credit(core, socket, index, records, handler);
    }
    let mut batch = open_batch(&core.topologies, connection, &records.inbound);
    let walk = match &mut batch {
        Some(walk) => walk,
        None => batch.insert(Walk::of_one(records.inbound.content())),
    };
    let account = connection.account;
    let left = walk.rest().extent;
    if walk.is_batch() {
        connection.ledger.read += u64::from(left.records);
    } else if costs_credit(connection, walk.record()) {
        count_unbatched(connection, &core.requests, walk.record());
    } else {
        // Under credit, a control record acts at once, even behind held records.
        core.rotation.offer_control(account, walk.record().bytes as u64);
        return handler.handle(core, index, walk.record());
    }
    // The whole frame is charged now, because it takes memory whether it is handled or held. Each record refunds its
    // part when it is handled.
    let cost = cost_of(left);
    if let Err(overrun) = credit::charge(&mut core.sending, &mut core.receiving.budget, connection, cost) {
        return drop_overrun(core, index, left, overrun);
    }
    let read_at = core.receiving_time();
    if let Some(offered) = handle_share(core, index, walk, handler) {
        if walk.is_batch() {
            let rest = walk.rest();
            records.inbound.keep(rest);
        }
        hold(core, index, offered, records, read_at);
    }
}

/// Handles, holds or drops a frame from a fenced peer or one without credit. A batch counts as one record, which fails
/// to parse.
#[inline(never)]
fn offer_without_credit(
    core: &mut Core,
    socket: SocketIx,
    index: ConnectionIx,
    records: &mut Records,
    handler: &mut dyn Handler,
) {
    let received = records.inbound.content();
    if core.is_in_the_way() && batch::is_application(received.head) {
        handler.before_record(core, index);
    }
    let Some(connection) = core.table.get_mut(index) else { return };
    let account = connection.account;
    let may_bring_work = connection.may_bring_work();
    let has_ended = connection.has_ended();
    connection.ledger.read += u64::from(may_bring_work && batch::is_application(received.head));
    let command = Command::of_head(received.head);
    let has_liveness_check = connection.check.is_some();
    if command == Some(Command::Reply) && is_awaited_reply(&core.requests, received.head) {
        connection.ledger.last_reply = connection.ledger.read;
    }
    let is_paused = core.table.get(index).is_some_and(|connection| egress::is_paused(core, connection));
    // Without a liveness check, as in the handshake, no verdict awaits an ACK, so it keeps its order. It also does in a
    // pause, where contract §9 accepts a false verdict on a peer without credit.
    if command == Some(Command::LivenessAck) && has_liveness_check && !is_paused {
        // The ACK overtakes the hold, because a verdict waits only until the input is read, not until it is handled.
        core.rotation.offer_control(account, received.bytes as u64);
        return handler.handle(core, index, &received);
    }
    if command == Some(Command::LivenessAck) {
        // If the ACK is still held after the pause, the verdict counts it by this note. Handling it clears the note.
        acks::note_held(core, index, received.head);
    }
    // A control record need not wait for the host, because it keeps the connection alive. The rotation still holds it
    // if earlier records are held. `must_hold` does not apply: requests wait for room only under credit.
    let is_host_unavailable = is_paused || core.rotation.is_reading_ahead();
    let can_take = !(is_host_unavailable && may_bring_work && is_for_the_host(&received));
    // Before admission, the record may be a step of the handshake, such as a hello, so it is held too. But not in a
    // pause, when it would count against the bound of the whole socket, and not after the end of its connection.
    let is_worth_holding = may_bring_work || !(is_paused || has_ended);
    match core.rotation.offer(account, received.bytes as u64, can_take) {
        Offer::Deliver => handler.handle(core, index, &received),
        Offer::Hold(offered) if is_worth_holding => {
            drop(core.rotation.hold(offered, records.take(core.io.pool())));
        }
        Offer::Hold(offered) => {
            records::count_unadmitted(core, received.head);
            core.rotation.drop_offered(offered);
        }
        Offer::Gone => unidentified::reject_without_slot(core, socket, records.inbound.route(), &received),
    }
}

/// Returns whether an unbatched frame is charged to the window: it is an application record or a fragment, and can
/// reach the host. A truncated record cannot: it is handled at once, as a protocol error.
#[inline]
fn costs_credit(connection: &Connection, received: &Received<'_>) -> bool {
    connection.may_bring_work() && is_charged(received.head) && !received.is_truncated
}

/// Counts an unbatched application record or a fragment in the ledger.
fn count_unbatched(connection: &mut Connection, requests: &Requests, received: &Received<'_>) {
    if received.head == FRAGMENT_HEAD {
        let fragment = received.parts.get(0).unwrap_or_default();
        connection.ledger.read_fragment(fragment, |head| is_awaited_reply(requests, head));
    } else {
        connection.ledger.read += 1;
    }
}

/// Drops a frame that the window does not take.
#[cold]
fn drop_overrun(core: &mut Core, index: ConnectionIx, frame: Extent, overrun: Overrun) {
    let Some(connection) = core.table.get(index) else { return };
    // The frame still counts against the peer's share, because it was read.
    core.rotation.offer_control(connection.account, frame.bytes);
    match overrun {
        Overrun::Limit => records::protocol_error(core, index, Some(RejectReason::NotAdmitted)),
        // A closing peer may exceed its credit, but no memory is left. These records are lost, and stay unconfirmed for
        // the sender. The connection stays, so that its earlier records are still delivered.
        Overrun::Budget => core.stats.counters.unadmitted += u64::from(frame.records),
    }
}

/// Handles the records of a frame as far as its peer's share allows. Returns the first one that must be held.
#[inline]
fn handle_share(
    core: &mut Core,
    index: ConnectionIx,
    walk: &mut Walk<'_>,
    handler: &mut dyn Handler,
) -> Option<Offered> {
    let mut is_first = true;
    loop {
        if core.is_in_the_way() {
            handler.before_record(core, index);
        }
        // The last handler may have paused the host, filled the queue of replies or closed this connection.
        let connection = core.table.get(index)?;
        let account = connection.account;
        let record = walk.record();
        let can_take = !core.rotation.is_reading_ahead()
            && !egress::is_paused(core, connection)
            && !connection.must_hold(record);
        // The whole frame counts as one read of the socket.
        let offered = if std::mem::take(&mut is_first) {
            core.rotation.offer(account, record.bytes as u64, can_take)
        } else {
            core.rotation.offer_more(account, record.bytes as u64, can_take)
        };
        match offered {
            Offer::Deliver => handler.handle(core, index, record),
            Offer::Hold(offered) => return Some(offered),
            Offer::Gone => return None,
        }
        if !walk.go_on() {
            return None;
        }
        step_done(core);
        if !handler.handle_fast_path(core, index, walk) {
            return None;
        }
    }
}

/// Holds the unhandled records of the frame that was just offered. `read_at` is from before its first handler. Only frames
/// that were charged to a window get here.
#[inline(never)]
fn hold(core: &mut Core, index: ConnectionIx, offered: Offered, records: &mut Records, read_at: ClockTime) {
    let awaits_replies = core.requests.has_any(core.table.application_lane_of(index).number());
    let Some(connection) = core.table.get_mut(index) else { return };
    let account = connection.account;
    // A request must not time out while its reply is held, so the ledger notes how far time-outs have to wait.
    if awaits_replies && let Some(behind) = records_behind_last_reply(&core.requests, records.inbound.walk())
    {
        connection.ledger.last_reply = connection.ledger.read - behind;
    }
    // The time limit of a peer's request runs from its arrival, and not from when the handler gets it.
    let Connection { calls, window, .. } = connection;
    calls.deadlines.note_held(window.position() + window.held(), window.position(), read_at);
    let load = load_of(records.inbound.left());
    if records.inbound.is_worth_copying(!core.rotation.has_held(account), core.io.pool()) {
        hold_copies(core, account, &offered, records, load.records);
    } else {
        drop(core.rotation.hold_entry(offered, records.take(core.io.pool()), load));
    }
}

/// Copies the last `count` records of a frame into the hold. The frame itself could keep a much larger read buffer
/// alive, and the window would then not bound the memory of the hold.
#[inline]
fn hold_copies(core: &mut Core, account: AccountKey, offered: &Offered, records: &mut Records, count: u32) {
    let mut left = count;
    while left > 0 {
        let append = |last: &mut Inbound| load_of(last.append(&mut records.inbound, core.io.pool()));
        let mut moved = core.rotation.extend_hold(offered, append);
        if moved == 0 {
            // The hold is empty, or its last entry takes no more. A new entry needs an offer of its own.
            let copy = records.copy(core.io.pool());
            let bytes = copy.walk().record().bytes as u64;
            let load = load_of(copy.left());
            let can_take = false;
            let Offer::Hold(offered) = core.rotation.offer_more(account, bytes, can_take) else { return };
            drop(core.rotation.hold_entry(offered, copy, load));
            moved = load.records;
        }
        left -= moved;
    }
}

/// Returns whether a record is a reply that arrives in time for its request. A late one must not delay other time-outs.
fn is_awaited_reply(requests: &Requests, head: &[u8]) -> bool {
    Record::replied_to(head).is_some_and(|correlation| requests.is_in_time(correlation))
}

/// Returns how many records of a frame follow its last awaited reply, or `None` if it has no such reply.
fn records_behind_last_reply(requests: &Requests, mut walk: Walk<'_>) -> Option<u64> {
    let mut behind = None;
    loop {
        let is_reply = is_awaited_reply(requests, walk.record().head);
        behind = if is_reply { Some(0) } else { behind.map(|records| records + 1) };
        if !walk.go_on() {
            return behind;
        }
    }
}

/// Returns a cursor over the records of a frame, if it is a valid batch within the size that this engine has
/// announced. Any other batch is then treated as one record, which fails to parse.
#[inline]
fn open_batch<'a>(
    topologies: &Topologies,
    connection: &Connection,
    inbound: &'a Inbound,
) -> Option<Walk<'a>> {
    let frame = inbound.as_batch()?;
    if !connection.may_bring_work() {
        return None;
    }
    let bytes_max = topologies.get(connection.topology).bytes_max;
    Walk::of_batch(frame, Terms::own(0, bytes_max).batch_bytes_max as usize)
}

/// Returns whether this is a well-formed application record. `batch::is_application` checks only the command byte.
fn is_for_the_host(received: &Received<'_>) -> bool {
    Record::parse(received.head, received.parts.len()).is_ok_and(|record| record.carries_payload())
}
