//! The receive phase of a turn: one rotation over the sockets with input. Here a record reaches the host.

use super::LONG_GAP;
use crate::clock::{RealTime, nanos};

use crate::host::{Completion, Event, Host, Outbox, Slot, Unclaimed};
use crate::io::{Inbound, Received, Records, Walk};
use crate::name::TopologyName;
use crate::protocol::closing::scan;
use crate::protocol::receiving::intake::{Handler, load_of, pack_step_done, step_done};
use crate::protocol::receiving::records::ForHost;
use crate::protocol::receiving::{intake, records};
use crate::protocol::transfer::writable;
use crate::protocol::{calls, flushing};
use crate::rotation::{COUNT_CAP, Held, Load, RotationEnd, Running, ServedSocket};
use crate::state::Core;
use crate::state::connection::is_same_head;
use crate::state::ids::{ConnectionIx, SocketIx};
use crate::state::peer::Peer;
use crate::state::sessions::FIRST_OWNER;
use crate::state::table::{Attached, SocketEntry, Traffic};
use crate::wire::credit::cost;
use crate::wire::{Command, Name, Outcome, Record, pack};

struct ToHost<'a, H: ?Sized>(&'a mut H);

impl<H: Host + ?Sized> Handler for ToHost<'_, H> {
    const HAS_HOST: bool = true;

    #[inline]
    fn handle(&mut self, core: &mut Core, index: ConnectionIx, received: &Received<'_>) {
        handle(core, index, received, self.0);
    }

    #[inline]
    fn handle_alike(&mut self, core: &mut Core, index: ConnectionIx, walk: &mut Walk<'_>) -> bool {
        serve_like_messages(core, index, walk, self.0)
    }
}

/// Runs the turn's rotation from `now` until `end`, and returns why it ended. The turn's poll came after `begun`.
#[inline(always)]
pub(super) fn run<H: Host + ?Sized>(
    core: &mut Core,
    begun: RealTime,
    (now, end): (RealTime, RealTime),
    host: &mut H,
) -> RotationEnd {
    // The caps use the real clock, even if the host sets the time of the turn. They limit how long the
    // handling really takes.
    let running = core.rotation.begin_until(now, end);
    let mut has_own_left = false;
    if core.loopback.yields || core.loopback.has_work() {
        has_own_left = serve_loopback(core, end, host);
    }
    if core.watch.moment().gap_nanos >= nanos(LONG_GAP) || begun >= core.sending.looked_at.plus(LONG_GAP) {
        read_first(core, &running);
    }
    while let Some(service) = core.rotation.next_socket(&running) {
        intake::delay_flush(core);
        match service.owner.checked_sub(FIRST_OWNER) {
            Some(session) => super::sessions::serve(core, session, host),
            None => serve(core, &service, host),
        }
        if core.rotation.work_left() {
            note_answered(core, &service);
        }
        let clock = &core.clock;
        core.rotation.leave(service, || clock.now());
        intake::flush(core);
    }
    match core.rotation.end() {
        RotationEnd::Empty if has_own_left => RotationEnd::Round,
        ended => ended,
    }
}

/// Takes a socket without pending requests out of the ring of answers. A socket that is alone may stay.
#[inline(never)]
fn note_answered(core: &mut Core, &ServedSocket { socket, owner }: &ServedSocket) {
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

/// Reads ahead before any handler runs, after a [`LONG_GAP`].
#[cold]
fn read_first(core: &mut Core, running: &Running) {
    let (pass, rest) = core.rotation.begin_ahead_of(running);
    while intake::read_next_ahead(core, &pass) {}
    core.rotation.resume_rotation(rest);
}

/// Handles records that mesh nodes of this engine sent to themselves, within the caps of one connection.
///
/// If the host pauses during these records, the next turn handles only replies here if peers have records.
/// Without this rule, a host that pauses after the first record of every turn might never get a record from a
/// peer. Returns whether records are left.
#[cold]
fn serve_loopback<H: Host + ?Sized>(core: &mut Core, end: RealTime, host: &mut H) -> bool {
    let yields = std::mem::take(&mut core.loopback.yields) && core.rotation.work_left();
    core.schedule.note_change();
    let mut taken = Load::default();

    let paused_before = core.loopback.paused_nodes();
    let (clock, caps) = (core.clock, core.config.caps());
    let end = end.min(clock.now().plus(caps.time.min(caps.turn_time)));
    while taken.records < COUNT_CAP.into()
        && taken.bytes < caps.bytes
        && (taken.records == 0 || clock.now() < end)
    {
        let Some((index, record)) = core.loopback.next(!yields) else { break };
        let received = record.look();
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
    core.loopback.has_work()
}

/// Serves one socket: first the held records of its peers, then its input.
#[inline]
fn serve<H: Host + ?Sized>(core: &mut Core, service: &ServedSocket, host: &mut H) {
    let index = SocketIx::of_number(service.owner);
    let mut records = core.receiving.records.take().unwrap_or_default();
    if let Some(&SocketEntry {
        id,
        traffic: Traffic::Published,
        attached: Attached::Dialled { connection },
        ..
    }) = core.table.socket(index)
    {
        core.schedule.note_change();
        super::published::serve(core, service, id, connection, &mut records, host);
    } else {
        while let Some(held) = next_held(core, service) {
            serve_held(core, held, &mut records, host);
            step_done(core);
        }
        intake::read(core, index, &mut records, &mut ToHost(host));
    }
    core.receiving.records = Some(records);
}

/// Returns the next held piece, but none that begins with a request whose reply would find no place.
#[inline]
fn next_held(core: &mut Core, service: &ServedSocket) -> Option<Held<Inbound>> {
    core.rotation.next_held_unless(service, |owner, piece| {
        let connection = core.table.get(ConnectionIx::of_number(owner)).filter(|it| it.holds_requests);
        connection.is_some_and(|it| it.must_hold(piece.walk().record()))
    })
}

/// Handles one held piece: a record, or the rest of a pack. If the peer's share ends within the pack, the
/// remaining records stay held.
#[inline(never)]
fn serve_held<H: Host + ?Sized>(core: &mut Core, held: Held<Inbound>, records: &mut Records, host: &mut H) {
    let (index, loan, mut piece) = (ConnectionIx::of_number(held.owner), held.loan, held.record);
    let mut walk = piece.walk();
    loop {
        handle(core, index, walk.record(), host);
        if !walk.go_on() {
            break;
        }
        pack_step_done(core);
        if !serve_like_messages(core, index, &mut walk, host) {
            break;
        }
        let must_wait = core.table.get(index).is_some_and(|it| it.must_hold(walk.record()));
        let bytes = walk.record().bytes as u64;
        if must_wait || !core.rotation.may_go_on(&loan, bytes) {
            let rest = walk.rest();
            piece.keep(rest);
            return drop(core.rotation.give_back(loan, piece, bytes, load_of(rest)));
        }
    }
    core.io.give_back(records, piece);
    core.rotation.finish(loan);
}

/// Delivers the next records of a pack while they are messages of one part, like the last one. They are charged in runs,
/// which costs less. Returns whether the pack has records left.
#[inline(never)]
fn serve_like_messages<H: Host + ?Sized>(
    core: &mut Core,
    index: ConnectionIx,
    walk: &mut Walk<'_>,
    host: &mut H,
) -> bool {
    let head = walk.record().head;
    if walk.record().parts.len() != 1 {
        return true;
    }
    let usual = core
        .table
        .get(index)
        .filter(|it| records::is_usual(&core.topologies, it, walk.record()) && !core.is_paused(it.topology));
    let Some(account) = usual.map(|it| it.account).filter(|_| !core.ends.scan.is_under_way()) else {
        return true;
    };
    let Some(peer) = core.peer_of(index) else { return true };
    let (channel, changes) = (channel_name(&peer, Record::channel_of(head)), core.schedule.changes);
    let part_bytes_max = records::bytes_max(core, index).saturating_sub(head.len());
    loop {
        let (most, mut is_first) = (core.rotation.run_max(account), true);
        let mut outbox = Outbox::in_turn(core);
        let (records, bytes, has_more) = walk.take_run(
            head.len(),
            (most.records, most.bytes),
            #[inline(always)]
            |next, parts| {
                // What made the first message usual still holds, unless the host has changed something.
                let is_alike =
                    is_same_head(head, next) && parts.get(0).is_some_and(|part| part.len() <= part_bytes_max);
                if !(is_alike && outbox.core.schedule.changes == changes && outbox.core.events.is_empty()) {
                    return false;
                }
                records::count_usual(outbox.core, index, std::mem::take(&mut is_first));
                host.on_event(Event::Message { peer: &peer, channel, parts }, &mut outbox);
                true
            },
        );
        drop(outbox);
        if records > 0 {
            records::refund_usual(core, index, u64::from(records) * cost(0, 1) + bytes);
            core.rotation.charge_run(account, Load { records, bytes });
        }
        if records == 0 || !has_more {
            core.receiving.last_peer = Some(peer);
            return has_more;
        }
        pack_step_done(core);
    }
}

#[inline]
fn channel_name<'a>(peer: &'a Peer, channel: Option<Name<'a>>) -> Option<&'a str> {
    match peer.topology() {
        // The channel is the server's own, so use its name. The record's bytes would need another UTF-8
        // check.
        TopologyName::ClientServer(name) => channel.map(|_| name.as_str()),
        _ => channel.map(Name::as_str),
    }
}

/// Handles one record: first its effect on the engine, then its event for the host.
#[inline(never)]
fn handle<H: Host + ?Sized>(core: &mut Core, index: ConnectionIx, received: &Received<'_>, host: &mut H) {
    if !core.events.is_empty() || core.ends.scan.is_under_way() {
        catch_up(core, index, host);
    }
    // The compiler makes a copy for each of the commands of a round trip, without the branches for the others.
    match Command::of_head(received.head) {
        Some(Command::TimedRequest) => handle_as(core, index, Some(Command::TimedRequest), received, host),
        Some(Command::Reply) => handle_as(core, index, Some(Command::Reply), received, host),
        command => handle_as(core, index, command, received, host),
    }
}

#[inline(always)]
fn handle_as<H: Host + ?Sized>(
    core: &mut Core,
    index: ConnectionIx,
    command: Option<Command>,
    received: &Received<'_>,
    host: &mut H,
) {
    match records::take_payload(core, index, command, received) {
        Some(step) => deliver(core, index, step, received, host),
        None => dispatch(core, index, received, host),
    }
}

#[inline(never)]
fn dispatch<H: Host + ?Sized>(core: &mut Core, index: ConnectionIx, received: &Received<'_>, host: &mut H) {
    let step = records::dispatch(core, index, received);
    deliver(core, index, step, received, host);
}

/// The host gets the waiting events before a record. If it closes this peer during these events, the record is not delivered.
#[cold]
fn catch_up<H: Host + ?Sized>(core: &mut Core, index: ConnectionIx, host: &mut H) {
    super::events::deliver(core, host);
    if core.ends.scan.is_under_way() {
        // Catching up can cause events, in which the host can change its state again.
        scan::catch_up(core, index);
        super::events::deliver(core, host);
        scan::catch_up(core, index);
    }
}

/// Handles a large record after its last piece.
#[cold]
fn handle_assembled<H: Host + ?Sized>(core: &mut Core, index: ConnectionIx, host: &mut H) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(bytes) = connection.assembly.take().map(|it| it.into_bytes(core.io.pool())) else { return };
    core.rotation.charge_assembled(connection.account, bytes.len() as u64);
    if let Some(received) = pack::cut(&bytes, 0).map(Received::packed) {
        dispatch(core, index, &received, host);
    }
    core.io.pool().give_back(bytes);
}

/// Passes a record to the host, as `step` says.
#[inline(always)]
fn deliver<H: Host + ?Sized>(
    core: &mut Core,
    index: ConnectionIx,
    step: ForHost<'_>,
    received: &Received<'_>,
    host: &mut H,
) {
    let (channel, token) = match step {
        ForHost::Nothing => return super::events::deliver(core, host),
        ForHost::Assembled => return handle_assembled(core, index, host),
        ForHost::Answer(request, outcome) => {
            let outcome = match outcome {
                Outcome::Reply => Completion::Reply(received.parts),
                Outcome::Failed(kind) => Completion::Declined(kind),
            };
            return host.on_event(Event::Completed { request, outcome }, &mut Outbox::in_turn(core));
        }
        ForHost::Message(channel) => (channel, None),
        ForHost::Request(channel, token, status) => (channel, Some((token, status))),
    };
    let Some(peer) = core.peer_of(index) else { return };
    let channel = channel_name(&peer, channel);
    match token {
        None => host.on_event(
            Event::Message { peer: &peer, channel, parts: received.parts },
            &mut Outbox::in_turn(core),
        ),
        Some((token, status)) => {
            core.replies.set_in_handler(Some(&token));
            let slot = Slot::new(status, token);
            let event =
                Event::Request { peer: &peer, channel, parts: received.parts, token: Unclaimed::new(&slot) };
            host.on_event(event, &mut Outbox::in_turn(core));
            core.replies.set_in_handler(None);
            if let Some((token, reason)) = slot.left() {
                calls::decline_unclaimed(core, &token, reason);
            }
        }
    }
    core.receiving.last_peer = Some(peer);
}
