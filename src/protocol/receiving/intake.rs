//! What happens to a frame that was just read from a socket with service records: it is charged to its sender's
//! credit, and then handled or held.
//!
//! Reading and handling are separate because probes and ACKs travel in the same stream as the records for the host. If the engine
//! read only as fast as its host handles, a slow handler would make a healthy peer look silent. So the engine reads ahead
//! for a peer with credit: its window bounds what must be held, and its control records act at once. Nothing bounds a peer
//! without credit, so its full hold stops the reading of its socket. On libzmq that stops all peers of the listener.

use std::time::Duration;

use super::{acks, records};
use crate::flow::Overrun;
use crate::io::{Inbound, Reading, Received, Records, Rest, SocketId, Walk};
use crate::protocol::flushing;
use crate::protocol::handshake::{monitor, routes, unidentified};
use crate::protocol::session;
use crate::protocol::transfer::{credit, egress};
use crate::requests::outgoing::Requests;
use crate::rotation::{Load, Offer, Offered};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::ids::{ConnectionIx, SocketIx};
use crate::state::table::{Attached, Traffic};
use crate::state::topology::Topologies;
use crate::wire::credit::{FRAGMENT_HEAD, Terms, cost_of_batched, is_charged};
use crate::wire::{Command, Record, RejectReason, batch};

/// Takes the records that need not be held.
pub(crate) trait Handler {
    fn handle(&mut self, core: &mut Core, index: ConnectionIx, received: &Received<'_>);

    /// Does what must come before a record for the host, or ends the share of its peer.
    fn make_way(&mut self, _: &mut Core, _: ConnectionIx) {}

    /// Handles the next records of a batch for as long as they are like the last one. Returns whether any are left.
    fn handle_alike(&mut self, _: &mut Core, _: ConnectionIx, _: &mut Walk<'_>) -> bool {
        true
    }
}

/// Takes what a poll or a step of `io` has found: events, new connections, and sockets with input.
#[inline(never)]
pub(crate) fn take_input(core: &mut Core) {
    take_io_results(core);
}

/// Returns whether that was all.
#[inline]
fn take_io_results(core: &mut Core) -> bool {
    if core.io.has_news() {
        monitor::drain_events(core);
        unidentified::take_arrivals(core);
    }
    session::timers::take_wakeups(core);
    take_readable(core)
}

/// Takes what the last poll has found, and notes whether the poll is complete.
#[inline]
pub(crate) fn take_poll(core: &mut Core) {
    core.rotation.begin_poll(core.watch.moment().now);
    let is_complete = take_io_results(core) && !core.io.shared.poller.has_more();
    core.rotation.polled(is_complete);
}

/// Goes on with a poll that is not complete. The next turn reports a failure.
pub(crate) fn poll_on(core: &mut Core) {
    if core.io.shared.poller.has_more() {
        let _ = core.io.wait(Some(Duration::ZERO));
    }
    take_poll(core);
}

/// Tells the rotation which sockets have input. Returns whether that were all.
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

/// Flushes the open queues while records are received, and counts the time of that at once.
#[inline]
pub(crate) fn flush(core: &mut Core) {
    if flushing::has_open(core) {
        flushing::flush_new(core);
        core.rotation.note_time(core.clock.now());
    }
}

/// Sends the answer to the first record of a service at once, because most requests come alone. If the service `ends` here,
/// its last step counts the time of that.
#[inline]
pub(crate) fn flush_first(core: &mut Core, ends: bool) {
    if flushing::has_open(core) {
        flushing::flush_new(core);
        if !ends && core.tuning.strict_budget {
            core.rotation.note_time(core.clock.now());
        }
    }
}

/// Lets records wait for further ones from now on, for the time of a share.
#[inline]
pub(crate) fn delay_flush(core: &mut Core) {
    core.sending.flush_at = core.rotation.now().plus_nanos(core.rotation.share_nanos());
}

/// Reads the socket that is being served, as long as the rotation allows.
pub(crate) fn read(core: &mut Core, index: SocketIx, records: &mut Records, handler: &mut dyn Handler) {
    let Some(entry) = core.table.socket(index) else { return };
    let (socket, only) = match entry.attached {
        Attached::Dialled { connection } | Attached::Accepted { connection, .. } => {
            (entry.id, Some(connection))
        }
        _ => (entry.id, None),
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
                records.inbound.release(core.io.pool());
                core.rotation.emptied();
            }
        } else {
            note_no_record(core, socket, reading);
        }
        step_done(core);
    }
    if let Some(lane) = only.filter(|_| is_completion) {
        note_lane_bytes(core, lane, socket);
    }
}

/// Counts any new byte as proof that a completion lane works, because one frame can take over 15 s on a slow link. libzmq shows
/// only whole frames, so a node on libzmq asks for small ones instead.
#[inline(never)]
fn note_lane_bytes(core: &mut Core, index: ConnectionIx, socket: SocketId) {
    let (Some(lane), Some(stream)) = (core.table.get_mut(index), core.io.stream(socket.0)) else { return };
    if let Some(key) = lane.check.filter(|_| stream.position() > lane.bytes_heard) {
        core.liveness.heard(key, &core.watch.moment());
    }
    lane.bytes_heard = stream.position();
}

/// Tells the rotation why the socket that is being served has brought no record.
#[inline(never)]
pub(crate) fn note_no_record(core: &mut Core, socket: SocketId, reading: Reading) {
    match reading {
        Reading::PassedOver => core.rotation.passed_over(),
        Reading::Unfinished => core.rotation.note_part(),
        _ if core.rotation.emptied() => core.io.clear_watermark(socket),
        _ => {}
    }
}

/// Tells the rotation that one step of the socket's service is done. Then sends the unfinished batches that have
/// waited long enough for more records.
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
pub(crate) fn load_of(rest: Rest) -> Load {
    Load { records: rest.records, bytes: rest.bytes }
}

/// Handles one frame that was read, or holds it until its peer's next share.
#[inline]
fn offer(
    core: &mut Core,
    socket: SocketIx,
    from: Option<ConnectionIx>,
    records: &mut Records,
    handler: &mut dyn Handler,
) {
    let Some((index, connection)) = from.and_then(|index| Some((index, core.table.get_mut(index)?))) else {
        core.rotation.note_unknown_sender();
        return unidentified::reject_without_slot(
            core,
            socket,
            records.inbound.route(),
            &records.inbound.content(),
        );
    };
    if let (true, Some(key)) = (connection.is_watched_lane, connection.check) {
        core.liveness.heard(key, &core.watch.moment());
    }
    let mut batch = open_batch(&core.topologies, connection, &records.inbound);
    let has_credit = connection.has_credit() && !connection.is_fenced();
    let walk = match &mut batch {
        Some(walk) => walk,
        None if has_credit => batch.insert(Walk::of_one(records.inbound.content())),
        None => return offer_without_credit(core, socket, index, records, handler),
    };
    let (account, left) = (connection.account, walk.rest());
    if walk.is_batch() {
        connection.ledger.read += u64::from(left.records);
    } else if !count_unbatched(connection, &core.requests, walk.record()) {
        // Under credit, a control record acts at once, even behind held records.
        core.rotation.offer_control(account, walk.record().bytes as u64);
        return handler.handle(core, index, walk.record());
    }
    // The whole frame is charged now, because it takes memory whether it is handled or held. Each record refunds its part.
    if has_credit {
        let cost = cost_of_batched(left.bytes, left.records);
        if let Err(overrun) = credit::charge(&mut core.sending, &mut core.receiving.budget, connection, cost)
        {
            return drop_overrun(core, index, left, overrun);
        }
    }
    if let Some(offered) = handle_share(core, index, walk, handler) {
        if let Some(rest) = walk.is_batch().then(|| walk.rest()) {
            records.inbound.keep(rest);
        }
        hold(core, index, offered, records);
    }
}

/// Does the same for a frame that is no batch, from a peer without credit.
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
        handler.make_way(core, index);
    }
    let Some(connection) = core.table.get_mut(index) else { return };
    let (account, may_bring_work, has_ended) =
        (connection.account, connection.may_bring_work(), connection.has_ended());
    connection.ledger.read += u64::from(may_bring_work && batch::is_application(received.head));
    let (command, is_probed) = (Command::of_head(received.head), connection.check.is_some());
    if command == Some(Command::Reply) && is_awaited_reply(&core.requests, received.head) {
        connection.ledger.last_reply = connection.ledger.read;
    }
    let is_paused = core.table.get(index).is_some_and(|connection| egress::is_paused(core, connection));
    if command == Some(Command::LivenessAck) && is_probed && !is_paused {
        // A verdict waits only until the input is read.
        core.rotation.offer_control(account, received.bytes as u64);
        return handler.handle(core, index, &received);
    }
    if command == Some(Command::LivenessAck) {
        acks::note_held(core, index, received.head);
    }
    // While the host is paused, held records count against the bound of the whole socket. So the engine holds
    // only records that can still reach the host. Control records are handled even during a pause, because
    // they keep connections alive.
    let can_take =
        !((is_paused || core.rotation.is_reading_ahead()) && may_bring_work && is_for_the_host(&received));
    match core.rotation.offer(account, received.bytes as u64, can_take) {
        Offer::Deliver => handler.handle(core, index, &received),
        Offer::Hold(offered) if may_bring_work || !(is_paused || has_ended) => {
            drop(core.rotation.hold(offered, records.take(core.io.pool())));
        }
        Offer::Hold(offered) => {
            records::count_unadmitted(core, received.head);
            core.rotation.drop_offered(offered);
        }
        Offer::Gone => unidentified::reject_without_slot(core, socket, records.inbound.route(), &received),
    }
}

/// Counts a frame that is no batch, from a peer with credit. Returns whether it costs credit.
fn count_unbatched(connection: &mut Connection, requests: &Requests, received: &Received<'_>) -> bool {
    if !connection.may_bring_work() || !is_charged(received.head) || received.is_truncated {
        return false;
    }
    if received.head == FRAGMENT_HEAD {
        connection.ledger.read_fragment(received.parts.get(0).unwrap_or_default(), |head| {
            is_awaited_reply(requests, head)
        });
    } else {
        connection.ledger.read += 1;
    }
    true
}

/// Drops a frame that the window does not take.
#[cold]
fn drop_overrun(core: &mut Core, index: ConnectionIx, frame: Rest, overrun: Overrun) {
    let Some(connection) = core.table.get(index) else { return };
    core.rotation.offer_control(connection.account, frame.bytes);
    match overrun {
        Overrun::Limit => records::protocol_error(core, index, Some(RejectReason::NotAdmitted)),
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
            handler.make_way(core, index);
        }
        // The last handler may have paused the host, filled the queue of replies or closed this connection.
        let connection = core.table.get(index)?;
        let (account, record) = (connection.account, walk.record());
        let can_take = !core.rotation.is_reading_ahead()
            && !egress::is_paused(core, connection)
            && !connection.must_hold(record);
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
        if !handler.handle_alike(core, index, walk) {
            return None;
        }
    }
}

/// Holds what is left of the frame that was just offered, as one piece.
#[inline(never)]
fn hold(core: &mut Core, index: ConnectionIx, offered: Offered, records: &mut Records) {
    let awaits_replies = core.requests.has_any(core.table.application_lane_of(index).number());
    let Some(connection) = core.table.get_mut(index) else { return };
    let (account, has_credit) = (connection.account, connection.has_credit());
    let behind = awaits_replies.then(|| records_behind_last_reply(&core.requests, records.inbound.walk()));
    if let Some(behind) = behind.flatten() {
        connection.ledger.last_reply = connection.ledger.read - behind;
    }
    if has_credit {
        // A request's time runs from its arrival, and not from the moment at which its handler gets it.
        let (now, Connection { calls, window, .. }) =
            (core.rotation.now().as_clock().max(core.watch.moment().now), connection);
        calls.deadlines.note_held(window.position() + window.held(), window.position(), now);
    }
    let load = load_of(records.inbound.left());
    if !(has_credit && records.inbound.is_worth_copying(!core.rotation.has_held(account), core.io.pool())) {
        return drop(core.rotation.hold_entry(offered, records.take(core.io.pool()), load));
    }
    let mut left = load.records;
    while left > 0 {
        let append = |last: &mut Inbound| load_of(last.append(&mut records.inbound, core.io.pool()));
        let mut moved = core.rotation.extend_hold(&offered, append);
        if moved == 0 {
            let copy = records.copy(core.io.pool());
            let (bytes, load) = (copy.walk().record().bytes as u64, load_of(copy.left()));
            let Offer::Hold(offered) = core.rotation.offer_more(account, bytes, false) else { return };
            drop(core.rotation.hold_entry(offered, copy, load));
            moved = load.records;
        }
        left -= moved;
    }
}

/// Returns whether a record is a reply that comes in time.
fn is_awaited_reply(requests: &Requests, head: &[u8]) -> bool {
    Record::replied_to(head).is_some_and(|correlation| requests.is_in_time(correlation))
}

/// Returns how many records follow the last such reply, if there is one.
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

/// Returns the records of a frame, if it is a valid batch by what this host has announced.
#[inline]
fn open_batch<'a>(
    topologies: &Topologies,
    connection: &Connection,
    inbound: &'a Inbound,
) -> Option<Walk<'a>> {
    let frame = inbound.as_batch().filter(|_| connection.may_bring_work())?;
    let bytes_max = topologies.get(connection.topology).bytes_max;
    let (bytes_max, records_max) = if connection.has_credit() {
        (Terms::own(0, bytes_max).batch_bytes_max, u32::MAX)
    } else {
        (batch::taken(bytes_max), batch::BATCH_RECORDS_MAX)
    };
    Walk::of_batch(frame, bytes_max as usize, records_max)
}

/// Returns whether a record carries a payload for the host.
fn is_for_the_host(received: &Received<'_>) -> bool {
    Record::parse(received.head, received.parts.len()).is_ok_and(|record| record.carries_payload())
}
