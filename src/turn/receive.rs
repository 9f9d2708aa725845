//! The receive phase of a turn: one rotation over the sockets with input. Here a record reaches the host.

use super::batch::{channel_name, serve_fast_path};
use super::events::{AnyHost, ToHost};
use crate::clock::{READ_FIRST_GAP, RealTime, nanos};
use crate::host::{Completion, Event, Slot, Unclaimed};
use crate::io::{Inbound, Received, Records, Walk};
use crate::protocol::closing::scan;
use crate::protocol::receiving::intake::{Handler, load_of, step_done};
use crate::protocol::receiving::records::ForHost;
use crate::protocol::receiving::{ahead, intake, records};
use crate::protocol::transfer::writable;
use crate::protocol::{calls, flushing};
use crate::rotation::{AccountKey, COUNT_CAP, Held, Load, RotationEnd, ServedSocket};
use crate::state::Core;
use crate::state::ids::{ConnectionIx, SocketIx};
use crate::state::sessions::FIRST_OWNER;
use crate::state::table::{Attached, SocketEntry, Traffic};
use crate::wire::{Outcome, batch};

impl Handler for ToHost<'_> {
    fn handle(&mut self, core: &mut Core, index: ConnectionIx, received: &Received<'_>) {
        handle(core, index, received, self);
    }

    fn make_way(&mut self, core: &mut Core, index: ConnectionIx) {
        make_way(core, index, self);
    }

    fn handle_alike(&mut self, core: &mut Core, index: ConnectionIx, walk: &mut Walk<'_>) -> bool {
        serve_fast_path(core, index, walk, self)
    }
}

/// Does what must come before the next record of a connection, or ends its share.
#[inline]
pub(super) fn make_way(core: &mut Core, index: ConnectionIx, host: &mut ToHost<'_>) {
    if let Some(connection) = core.is_in_the_way().then(|| core.table.get(index)).flatten() {
        host.make_way(core, connection.account, &|core| scan::update(core, index));
    }
}

/// Runs the turn's rotation from `now` until `end`, and returns why it ended. The turn began at `begun`. These
/// times are real, even if the host sets the time of the turn.
#[inline]
pub(super) fn run(
    core: &mut Core,
    begun: RealTime,
    (now, end): (RealTime, RealTime),
    host: &mut dyn AnyHost,
) -> RotationEnd {
    let (running, host) = (core.rotation.begin_until(now, end), &mut ToHost::new(core, host));
    // A host may set the time of its turns, so a gap counts on either clock.
    if core.watch.moment().gap_nanos >= nanos(READ_FIRST_GAP)
        || begun >= core.sending.polled_at.plus(READ_FIRST_GAP)
    {
        core.receiving.catch_up.note_turn(&core.watch.moment(), now);
        let time = end.nanos_since(now).min(core.rotation.turn_nanos());
        ahead::read(core, (now, now.plus_nanos(time / 2)), false);
        core.rotation.end_at(end);
    }
    while let Some(service) = core.rotation.next_socket(&running) {
        intake::delay_flush(core);
        match service.owner.checked_sub(FIRST_OWNER) {
            Some(session) => super::sessions::serve(core, session, host),
            None => serve(core, &service, host),
        }
        if core.rotation.work_left() {
            demote_if_answered(core, &service);
        }
        let clock = &core.clock;
        core.rotation.leave(service, || clock.now());
        intake::flush(core);
    }
    core.rotation.end()
}

/// Takes a socket without pending requests out of the ring of answers. A socket that is alone may stay.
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
    let (clock, caps) = (core.clock, core.config.caps());
    let end = end.min(now.plus(caps.time.min(caps.turn_time)));
    while taken.records < COUNT_CAP.into()
        && taken.bytes < caps.bytes
        && !core.handler.has_panicked()
        && (taken.records == 0 || clock.now() < end)
    {
        let Some((index, record)) = core.loopback.next(!yields) else { break };
        let received = record.content();
        taken.records += 1;
        taken.bytes += received.bytes as u64;
        handle(core, index, &received, host);
        core.loopback.give_back(record);
        // No grant tells a node of its own messages: each is confirmed unless its handler has deferred it.
        if let Some(own) = core.table.get_mut(index) {
            own.ledger.dispositions.fix();
        }
    }
    flushing::flush_open(core);
    writable::emit_loopbacks(core);
    core.loopback.yields = !yields && paused_before != core.loopback.paused_nodes();
    core.rotation.charge_nobody(taken, clock.now());
    if core.loopback.has_work() { RotationEnd::Round } else { RotationEnd::Empty }
}

/// Serves one socket: first the held records of its peers, then its input.
#[inline]
fn serve(core: &mut Core, service: &ServedSocket, host: &mut ToHost<'_>) {
    let index = SocketIx::of_number(service.owner);
    let mut records = core.receiving.records.take().unwrap_or_default();
    if let Some((id, connection)) = core.table.socket(index).and_then(|it| Some((it.id, it.publisher()?))) {
        super::published::serve(core, service, id, connection, &mut records, host);
    } else {
        while let Some((account, owner)) = core.rotation.next_holder(service) {
            serve_holder(core, service, (account, ConnectionIx::of_number(owner)), &mut records, host);
            step_done(core);
        }
        intake::read(core, index, &mut records, host);
    }
    core.receiving.records = Some(records);
}

/// Handles the first held entry of a peer, unless it must wait for an event, or begins with a request whose reply would find
/// no place.
#[inline(never)]
fn serve_holder(
    core: &mut Core,
    service: &ServedSocket,
    (account, index): (AccountKey, ConnectionIx),
    records: &mut Records,
    host: &mut ToHost<'_>,
) {
    make_way(core, index, host);
    // That may have ended the peer's share, or its connection.
    if core.rotation.next_holder(service) != Some((account, index.number())) {
        return;
    }
    let connection = core.table.get(index).filter(|it| it.holds_requests);
    let first = connection.zip(core.rotation.first_held(account));
    let lacks_room = first.is_some_and(|(it, entry)| it.must_hold(entry.walk().record()));
    if lacks_room {
        core.rotation.await_room(account);
    } else if let Some(held) = core.rotation.next_held(service) {
        serve_held(core, held, records, host);
    }
}

/// Handles one held entry: a record, or the rest of a batch. If the peer's share ends within the batch, the
/// remaining records stay held.
fn serve_held(core: &mut Core, held: Held<Inbound>, records: &mut Records, host: &mut ToHost<'_>) {
    let (index, loan, mut entry) = (ConnectionIx::of_number(held.owner), held.loan, held.record);
    let mut walk = entry.walk();
    loop {
        handle(core, index, walk.record(), host);
        if !walk.go_on() {
            break;
        }
        step_done(core);
        if !serve_fast_path(core, index, &mut walk, host) {
            break;
        }
        make_way(core, index, host);
        let must_wait = core.table.get(index).is_some_and(|it| it.must_hold(walk.record()));
        let bytes = walk.record().bytes as u64;
        if must_wait || !core.rotation.may_go_on(&loan, bytes) {
            let rest = walk.rest();
            entry.keep(rest);
            return drop(core.rotation.give_back(loan, entry, bytes, load_of(rest)));
        }
    }
    core.io.give_back(records, entry);
    core.rotation.finish(loan);
}

/// Handles one record: first its effect on the engine, then its event for the host.
#[inline(never)]
fn handle(core: &mut Core, index: ConnectionIx, received: &Received<'_>, host: &mut ToHost<'_>) {
    scan::update(core, index);
    match records::take_payload(core, index, received) {
        Some(action) => deliver(core, index, action, received, host),
        None => dispatch(core, index, received, host),
    }
}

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

/// Passes a record to the host, as `action` says.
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
            return host.pass(core, Event::Completed { request, outcome });
        }
        ForHost::Message(channel) => (channel, None),
        ForHost::Request(channel, token, status) => (channel, Some((token, status))),
    };
    let Some(peer) = core.peer_of(index) else { return };
    let channel = channel_name(&peer, channel);
    match token {
        None => {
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
            if let Some((token, reason)) = slot.left(&core.handler) {
                calls::decline_unclaimed(core, &token, reason);
            }
        }
    }
    core.receiving.last_peer = Some(peer);
}
