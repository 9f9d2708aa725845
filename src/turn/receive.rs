//! The receive phase of a turn: drives a rotation (a round-robin pass over the sockets with input), and passes each
//! record to the host.
//!
//! `rotation` decides which socket is next and when a peer has had its share. For each socket, this file first serves
//! the held records, which were read earlier but had to wait. Then `intake` reads new ones, and calls back through
//! [`Handler`]. Both ways lead to [`handle`], or for a run of similar messages to the fast path in `batch.rs`. Sessions
//! and publishers have loops of their own, in `sessions.rs` and `published.rs`.
//!
//! A handler can close any connection, pause the host or queue events. So connections are passed by index, and looked
//! up again after each call of the handler.

use super::batch::{channel_name, serve_fast_path};
use super::budget::TurnBudget;
use super::events::{AnyHost, ToHost};
use crate::clock::{READ_FIRST_GAP, RealTime, STALL_GAP, nanos};
use crate::host::{Completion, Event, Slot, Unclaimed};
use crate::io::{Inbound, Received, Records, Walk};
use crate::protocol::closing::scan;
use crate::protocol::receiving::intake::{Handler, load_of, step_done};
use crate::protocol::receiving::pieces;
use crate::protocol::receiving::records::ForHost;
use crate::protocol::receiving::{ahead, intake, records};
use crate::protocol::streams;
use crate::protocol::transfer::writable;
use crate::protocol::{calls, flushing, tasks};
use crate::rotation::{AccountKey, COUNT_CAP, Held, Load, PassScope, RotationEnd, Running, ServedSocket};
use crate::state::Core;
use crate::state::ids::{ConnectionIx, SocketIx};
use crate::state::sessions::FIRST_OWNER;
use crate::state::table::{Attached, SocketEntry, Traffic};
use crate::wire::{Correlation, Outcome, batch};

impl Handler for ToHost<'_> {
    fn handle(&mut self, core: &mut Core, index: ConnectionIx, received: &Received<'_>) {
        handle(core, index, received, self);
    }

    fn before_record(&mut self, core: &mut Core, index: ConnectionIx) {
        before_record(core, index, self);
    }

    fn handle_fast_path(&mut self, core: &mut Core, index: ConnectionIx, walk: &mut Walk<'_>) -> bool {
        serve_fast_path(core, index, walk, self)
    }
}

/// Delivers the events that precede a connection's next record, and applies any pending topology change to the
/// connection. This may end the peer's share, or the connection.
#[inline]
pub(super) fn before_record(core: &mut Core, index: ConnectionIx, host: &mut ToHost<'_>) {
    if !core.is_in_the_way() {
        return;
    }
    if let Some(connection) = core.table.get(index) {
        host.before_record(core, connection.account, &|core| scan::update(core, index));
    }
}

/// Runs a rotation from `now` until `end`, and returns why it ended. These times are real, even if the host sets the
/// time of the turn.
///
/// In `turn_for`, the next turn may have nothing to do but the next rotation. That rotation then runs here, which saves the
/// scheduler's work and two clock readings for each share.
#[inline]
pub(super) fn run(
    core: &mut Core,
    budget: &TurnBudget,
    (mut now, end): (RealTime, RealTime),
    host: &mut dyn AnyHost,
) -> RotationEnd {
    let mut running = core.rotation.begin_until(now, end);
    let mut host = ToHost::new(core, host);
    if follows_long_gap(core, budget.begun) {
        read_ahead_first(core, now, end);
    }
    // The turn's own gap misses a stop of the process since its start, and any stall if the host supplies the time.
    if core.rotation.now() >= core.sending.polled_at.plus(STALL_GAP) {
        core.rotation.note_stall();
    }
    loop {
        let ended = rotate(core, &running, &mut host);
        // A rotation that has read no clock cannot tell whether there is time for another.
        let before = std::mem::replace(&mut now, core.rotation.now());
        let has_time = before < now && now < budget.rotations_end;
        if !(has_time && ended == RotationEnd::Round && tasks::is_only_receiving(core)) {
            return ended;
        }
        running = core.rotation.begin_until(now, end);
        host = ToHost::new(core, host.host);
    }
}

/// Serves each ready socket once, as far as the time goes.
#[inline(always)]
fn rotate(core: &mut Core, running: &Running, host: &mut ToHost<'_>) -> RotationEnd {
    while let Some(service) = core.rotation.next_socket(running) {
        intake::delay_flush(core);
        // Owner numbers from `FIRST_OWNER` on are sessions.
        match service.owner.checked_sub(FIRST_OWNER) {
            Some(session) => super::sessions::serve(core, session, host),
            None => serve(core, &service, host),
        }
        // The ring matters only while sockets compete. A lone client is spared two moves for each request.
        if core.rotation.work_left() {
            demote_if_answered(core, &service);
        }
        let clock = &core.clock;
        core.rotation.leave(service, || clock.now());
        intake::flush(core);
    }
    core.rotation.end()
}

/// Returns whether the host was away for so long that input has piled up. A host may supply the time of its turns, so a
/// gap counts on that clock as well as on the real one.
#[inline]
fn follows_long_gap(core: &Core, begun: RealTime) -> bool {
    core.watch.moment().gap_nanos >= nanos(READ_FIRST_GAP)
        || begun >= core.sending.polled_at.plus(READ_FIRST_GAP)
}

/// Reads ahead before any handler runs, so that the host does not work on a request whose cancellation has already
/// arrived. This takes at most half of the rotation's time, or a host that always turns late could get hardly any
/// records.
#[inline]
fn read_ahead_first(core: &mut Core, now: RealTime, end: RealTime) {
    let rotation_nanos = end.nanos_since(now).min(core.rotation.turn_nanos());
    ahead::run_pass(core, now, now.plus_nanos(rotation_nanos / 2), PassScope::All);
    core.rotation.end_at(end);
}

/// Moves a socket without pending requests out of the rotation's ring of awaited answers, which gets half of the time.
/// A completion lane is there for replies, so it always stays.
#[inline(never)]
fn demote_if_answered(core: &mut Core, &ServedSocket { socket, owner }: &ServedSocket) {
    let is_awaited = match owner.checked_sub(FIRST_OWNER) {
        Some(session) => core.sessions.requests.has_any(session),
        None => match core.table.socket(SocketIx::of_number(owner)) {
            Some(SocketEntry { traffic: Traffic::Completion, .. }) => true,
            Some(SocketEntry { attached: Attached::Dialled { connection }, .. }) => {
                core.requests.has_any(connection.number())
            }
            _ => false,
        },
    };
    if !is_awaited {
        core.rotation.set_awaited(socket, false);
    }
}

/// Handles records that mesh nodes of this engine sent to themselves, within the caps of one connection.
///
/// If the host pauses during these records, the next turn handles only replies here if peers have records.
/// Without this rule, a host that pauses after the first record of every turn might never get a record from a
/// peer.
pub(super) fn own_calls(
    core: &mut Core,
    (now, end): (RealTime, RealTime),
    host: &mut dyn AnyHost,
) -> RotationEnd {
    let yields = std::mem::take(&mut core.loopback.yields) && core.rotation.work_left();
    let host = &mut ToHost::new(core, host);
    let mut taken = Load::default();

    let paused_before = core.loopback.paused_nodes();
    let clock = core.clock;
    let caps = core.config.caps();
    let end = end.min(now.plus(caps.time.min(caps.turn_time)));
    // The first record ignores the time, so that even the smallest budget makes progress.
    let has_share_left = |taken: Load| {
        taken.records < COUNT_CAP.into()
            && taken.bytes < caps.bytes
            && (taken.records == 0 || clock.now() < end)
    };
    let takes_calls = !yields;
    while !core.handler.has_panicked() && has_share_left(taken) {
        let Some((index, record)) = core.loopback.next(takes_calls) else { break };
        let received = record.content();
        taken.records += 1;
        taken.bytes += received.bytes as u64;
        handle(core, index, &received, host);
        core.loopback.give_back(record);
        // A node sends itself no grants, so each message is confirmed here, unless its handler has deferred that.
        if let Some(own) = core.table.get_mut(index) {
            own.ledger.dispositions.seal_last();
        }
    }
    flushing::flush_open(core);
    writable::emit_writable_loopbacks(core);
    // Never yield twice in a row, or the peers could starve the node's own calls.
    core.loopback.yields = !yields && paused_before != core.loopback.paused_nodes();
    core.rotation.charge_nobody(taken, clock.now());
    if core.loopback.has_work() { RotationEnd::Round } else { RotationEnd::Empty }
}

/// Serves one socket: first the held records of its peers, then its input.
#[inline]
fn serve(core: &mut Core, service: &ServedSocket, host: &mut ToHost<'_>) {
    let index = SocketIx::of_number(service.owner);
    if core.rotation.follows_stall(service) && awaits_backlog(core, service, index) {
        return;
    }
    let mut records = core.receiving.records.take().unwrap_or_default();
    let publisher = core.table.socket(index).and_then(|socket| Some((socket.id, socket.publisher()?)));
    if let Some((id, connection)) = publisher {
        super::published::serve(core, service, id, connection, &mut records, host);
    } else {
        while let Some((account, owner)) = core.rotation.next_holder(service) {
            serve_holder(core, service, account, ConnectionIx::of_number(owner), &mut records, host);
            step_done(core);
        }
        intake::read(core, index, &mut records, host);
    }
    core.receiving.records = Some(records);
}

/// Returns whether a socket must first be read ahead, because its requests may have expired during a stall.
#[cold]
fn awaits_backlog(core: &mut Core, service: &ServedSocket, index: SocketIx) -> bool {
    let has_requests = core.table.socket(index).is_some_and(|socket| {
        let is_client = |connection| {
            let topology = core.table.get(connection).map(|it| core.topologies.get(it.topology));
            topology.is_some_and(|it| !it.is_mesh())
        };
        socket.traffic == Traffic::Application
            && !matches!(socket.attached, Attached::Dialled { connection } if is_client(connection))
    });
    core.rotation.awaits_backlog(service, has_requests)
}

/// Handles the first held entry of a peer, unless the entry must wait for an event or for room for a reply.
#[inline(never)]
fn serve_holder(
    core: &mut Core,
    service: &ServedSocket,
    account: AccountKey,
    index: ConnectionIx,
    records: &mut Records,
    host: &mut ToHost<'_>,
) {
    before_record(core, index, host);
    // Delivering events may have ended the peer's share, or its connection.
    if core.rotation.next_holder(service) != Some((account, index.number())) {
        return;
    }
    if must_stay_held(core, account, index) {
        core.rotation.await_room(account);
    } else if let Some(held) = core.rotation.next_held(service) {
        serve_held(core, held, records, host);
    }
}

/// Returns whether a peer is paused, or its first held record is a request whose reply would not fit into the send queue.
#[inline]
fn must_stay_held(core: &Core, account: AccountKey, index: ConnectionIx) -> bool {
    let Some(connection) = core.table.get(index) else { return false };
    // `must_hold` tests the flag, too. Testing it first saves parsing the entry.
    connection.is_paused
        || connection.holds_requests
            && core
                .rotation
                .first_held(account)
                .is_some_and(|entry| connection.must_hold(entry.walk().record()))
}

/// Handles one held entry: a record, or the rest of a batch. If the peer's share ends within the batch, the
/// remaining records stay held.
fn serve_held(core: &mut Core, held: Held<Inbound>, records: &mut Records, host: &mut ToHost<'_>) {
    let Held { loan, owner, record: mut entry } = held;
    let index = ConnectionIx::of_number(owner);
    let mut walk = entry.walk();
    loop {
        handle(core, index, walk.record(), host);
        if !walk.go_on() {
            break;
        }
        step_done(core);
        let has_more = serve_fast_path(core, index, &mut walk, host);
        if !has_more {
            break;
        }
        before_record(core, index, host);
        let lacks_room = core.table.get(index).is_some_and(|it| it.is_paused || it.must_hold(walk.record()));
        let bytes = walk.record().bytes as u64;
        // `may_go_on` charges the record, so it must be asked last.
        if lacks_room || !core.rotation.may_go_on(&loan, bytes) {
            let rest = walk.rest();
            entry.keep(rest);
            // This fails only if the peer or its hold is gone. The rest of the entry then goes with it.
            drop(core.rotation.give_back(loan, entry, bytes, load_of(rest.extent)));
            return;
        }
    }
    core.io.give_back(records, entry);
    core.rotation.finish(loan);
}

/// Handles one record: first its effect on the engine, then its event for the host.
#[inline(never)]
fn handle(core: &mut Core, index: ConnectionIx, received: &Received<'_>, host: &mut ToHost<'_>) {
    // A topology change, such as a drain, must apply to this record even if the scan has not reached its connection.
    scan::update(core, index);
    match records::take_payload(core, index, received) {
        Some(action) => deliver(core, index, action, received, host),
        None => dispatch(core, index, received, host),
    }
}

/// The slow path of [`handle`], which takes any record in any phase of its connection.
#[inline(never)]
fn dispatch(core: &mut Core, index: ConnectionIx, received: &Received<'_>, host: &mut ToHost<'_>) {
    let action = records::dispatch(core, index, received);
    deliver(core, index, action, received, host);
}

/// Handles a large record after its last fragment.
#[cold]
fn handle_assembled(core: &mut Core, index: ConnectionIx, host: &mut ToHost<'_>) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(bytes) = connection.assembly.take().map(|it| it.into_bytes(core.io.pool())) else { return };
    core.rotation.charge_assembled(connection.account, bytes.len() as u64);
    if let Some(received) = batch::cut(&bytes, 0).map(Received::batched) {
        dispatch(core, index, &received, host);
    }
    core.io.pool().give_back(bytes);
}

#[inline(never)]
fn deliver_piece(
    core: &mut Core,
    index: ConnectionIx,
    correlation: Correlation,
    received: &Received<'_>,
    host: &mut ToHost<'_>,
) {
    if let Some(request) = pieces::take_piece(core, index, correlation, received) {
        core.handler.last_answer_from = Some(index);
        host.pass(core, Event::Piece { request, parts: received.parts });
        if core.handler.has_panicked() {
            streams::lose_piece(core, request);
        }
    }
}

/// Passes a record to the host as the event that `action` calls for, if any.
#[inline(always)]
fn deliver(
    core: &mut Core,
    index: ConnectionIx,
    action: ForHost<'_>,
    received: &Received<'_>,
    host: &mut ToHost<'_>,
) {
    let (channel, token) = match action {
        ForHost::Nothing => return,
        ForHost::Assembled => return handle_assembled(core, index, host),
        ForHost::Answer(request, outcome) => {
            let outcome = match outcome {
                Outcome::Reply => Completion::Reply(received.parts),
                Outcome::Failed(kind) => Completion::Declined(kind),
            };
            core.handler.last_answer_from = Some(index);
            return host.pass(core, Event::Completed { request, outcome });
        }
        ForHost::Piece(correlation) => return deliver_piece(core, index, correlation, received, host),
        ForHost::Message(channel) => (channel, None),
        ForHost::Request(channel, token, status) => (channel, Some((token, status))),
    };
    let Some(peer) = core.peer_of(index) else { return };
    let channel = channel_name(&peer, channel);
    match token {
        None => {
            // While this is set, no grant confirms the message, because the handler may still defer it or panic.
            core.handler.message_from = Some(index);
            host.pass(core, Event::Message { peer: &peer, channel, parts: received.parts });
            core.handler.message_from = None;
        }
        Some((token, status)) => {
            core.replies.set_in_handler(Some(&token));
            let slot = Slot::new(status, token);
            let event =
                Event::Request { peer: &peer, channel, parts: received.parts, token: Unclaimed::new(&slot) };
            host.pass(core, event);
            core.replies.set_in_handler(None);
            // If the handler has neither answered nor claimed the request, its sender must not wait for a time-out.
            if let Some((token, reason)) = slot.left(&core.handler) {
                calls::decline_unclaimed(core, &token, reason);
            }
        }
    }
    // `peer_of` reuses this `Arc` for the next record, which saves updating its reference count.
    core.receiving.last_peer = Some(peer);
}
