//! The receive phase of a turn: one rotation over the lanes with input. Here a record reaches the host.

use std::time::Duration;

use crate::clock::RealTime;

use crate::host::{Completion, Event, Host, Outbox, Slot, Unclaimed};
use crate::io::{Inbound, Received, Records, Walk};
use crate::name::TopologyName;
use crate::protocol::closing::scan;
use crate::protocol::receiving::intake::{Handler, load_of, pack_step_done, step_done};
use crate::protocol::receiving::records::Step;
use crate::protocol::receiving::{intake, records};
use crate::protocol::transfer::writable;
use crate::protocol::{calls, deadlines, flushing};
use crate::rotation::{COUNT_CAP, Held, Load, RotationEnd, RotationReport, ServedLane};
use crate::state::Core;
use crate::state::ids::{ConnectionIx, LaneIx};
use crate::state::peer::Peer;
use crate::state::sessions::FIRST_OWNER;
use crate::state::table::{Attached, LaneEntry, Traffic};
use crate::wire::{Name, Outcome, Record, pack};

/// After a gap of this length, the engine reads before it handles: a cancellation may lie behind its request.
const LONG_GAP: Duration = Duration::from_millis(10);

struct ToHost<'a, H: ?Sized>(&'a mut H);

impl<H: Host + ?Sized> Handler for ToHost<'_, H> {
    const HAS_HOST: bool = true;

    #[inline]
    fn handle(&mut self, core: &mut Core, index: ConnectionIx, received: &Received<'_>) {
        handle(core, index, received, self.0);
    }
}

/// Runs the turn's rotation from `now` until `end`, and returns what it did. The turn's poll came after `begun`.
pub(super) fn run<H: Host + ?Sized>(
    core: &mut Core,
    begun: RealTime,
    (now, end): (RealTime, RealTime),
    host: &mut H,
) -> RotationReport {
    // The caps use the real clock, even if the host sets the time of the turn. They limit how long the
    // handling really takes.
    let own = serve_loopback(core, end, host);
    if !core.rotation.work_left() {
        return own;
    }
    core.rotation.begin(now);
    if own.records > 0 {
        core.rotation.charge_nobody(core.clock.now());
    }
    core.rotation.end_by(end);
    if core.watch.moment().gap.max(begun.since(core.sending.looked_at)) >= LONG_GAP {
        let (half, end) = core.rotation.halve_time();
        intake::read_ahead(core, now, half);
        core.rotation.restore_time(end);
    }
    let mut records = std::mem::take(&mut core.receiving.records);
    while let Some(service) = core.rotation.next_lane() {
        core.sending.flushed_at = core.rotation.now();
        serve(core, service, &mut records, host);
        intake::flush(core);
    }
    core.receiving.records = records;
    let mut report = core.rotation.take_report();
    report.add(own);
    if report.end == RotationEnd::Empty {
        report.end = own.end;
    }
    report
}

/// Handles records that mesh nodes of this engine sent to themselves, within the caps of one connection.
///
/// If the host pauses during these records, the next turn handles only replies here if peers have records.
/// Without this rule, a host that pauses after the first record of every turn might never get a record from a
/// peer.
fn serve_loopback<H: Host + ?Sized>(core: &mut Core, end: RealTime, host: &mut H) -> RotationReport {
    let mut taken = RotationReport::default();
    let yields = std::mem::take(&mut core.loopback.yields) && core.rotation.work_left();
    if !core.loopback.has_work() {
        return taken;
    }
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
            own.ledger.fates.fix();
        }
    }
    flushing::flush_open(core);
    writable::emit_loopbacks(core);
    core.loopback.yields = !yields && paused_before != core.loopback.paused_nodes();
    if core.loopback.has_work() {
        taken.end = RotationEnd::Round;
    }
    taken
}

/// Serves one lane: first the held records of its peers, then its socket.
fn serve<H: Host + ?Sized>(core: &mut Core, service: ServedLane, records: &mut Records, host: &mut H) {
    let index = LaneIx::of_number(service.owner);
    if let Some(&LaneEntry {
        id,
        traffic: Traffic::Published,
        attached: Attached::Dialled { connection },
        ..
    }) = core.table.lane(index)
    {
        super::published::serve(core, id, connection, records, host);
    } else {
        while let Some(held) = next_held(core) {
            serve_held(core, held, records, host);
            step_done(core);
        }
        match service.owner.checked_sub(FIRST_OWNER) {
            Some(session) => super::sessions::serve(core, session, host),
            None => intake::read(core, index, records, &mut ToHost(host)),
        }
    }
    let clock = core.clock;
    core.rotation.leave(|| clock.now());
}

/// Returns the next held piece, but none that begins with a request whose reply would find no place.
#[inline]
fn next_held(core: &mut Core) -> Option<Held<Inbound>> {
    core.rotation.next_held_unless(|owner, piece| {
        let connection = core.table.get(ConnectionIx::of_number(owner)).filter(|it| it.is_backed_up);
        connection.is_some_and(|it| it.holds_back(&piece.walk().record()))
    })
}

/// Handles one held piece: a record, or the rest of a pack. If the peer's share ends within the pack, the
/// remaining records stay held.
fn serve_held<H: Host + ?Sized>(core: &mut Core, held: Held<Inbound>, records: &mut Records, host: &mut H) {
    let (index, mut piece) = (ConnectionIx::of_number(held.owner), held.record);
    let mut walk = piece.walk();
    loop {
        handle(core, index, &walk.record(), host);
        if !walk.go_on() {
            return records.give_back(piece, core.io.pool());
        }
        pack_step_done(core);
        if !serve_like_messages(core, index, &mut walk, host) {
            return records.give_back(piece, core.io.pool());
        }
        let must_wait = core.table.get(index).is_some_and(|it| it.holds_back(&walk.record()));
        if must_wait || !core.rotation.may_go_on(walk.record().bytes as u64) {
            break;
        }
    }
    let (bytes, rest) = (walk.record().bytes as u64, walk.rest());
    piece.keep(rest);
    drop(core.rotation.give_back(piece, bytes, load_of(rest)));
}

/// Delivers the next records of a held pack while they are messages like the last one. They are charged in runs,
/// which costs less. Returns whether the pack has records left.
fn serve_like_messages<H: Host + ?Sized>(
    core: &mut Core,
    index: ConnectionIx,
    walk: &mut Walk<'_>,
    host: &mut H,
) -> bool {
    let head = walk.record().head;
    let usual = core.table.get(index).filter(|connection| connection.is_usual_head(head));
    let Some(topology) = usual.map(|connection| connection.topology) else { return true };
    let Some(peer) = core.peer_of(index) else { return true };
    let channel = channel_name(&peer, Record::channel_of(head));
    let mut has_more = true;
    loop {
        let (most, mut run) = (core.rotation.run_max(), Load::default());
        while has_more && run.records < most.records && run.bytes < most.bytes {
            let received = walk.record();
            if !core.events.is_empty()
                || core.is_paused(topology)
                || !records::take_usual(core, index, &received)
            {
                break;
            }
            host.on_event(
                Event::Message { peer: &peer, channel, parts: received.parts },
                &mut Outbox::in_turn(core),
            );
            run = Load { records: run.records + 1, bytes: run.bytes + received.bytes as u64 };
            has_more = walk.go_on();
        }
        if run.records > 0 {
            core.rotation.charge_run(run);
        }
        if run.records == 0 || !has_more {
            core.receiving.last_peer = Some(peer);
            return has_more;
        }
        pack_step_done(core);
    }
}

fn channel_name<'a>(peer: &'a Peer, channel: Option<Name<'a>>) -> Option<&'a str> {
    match peer.topology() {
        // The channel is the server's own, so use its name. The record's bytes would need another UTF-8
        // check.
        TopologyName::ClientServer(name) => channel.map(|_| name.as_str()),
        _ => channel.map(Name::as_str),
    }
}

/// Handles one record: first its effect on the engine, then its event for the host.
fn handle<H: Host + ?Sized>(core: &mut Core, index: ConnectionIx, received: &Received<'_>, host: &mut H) {
    // The host gets the waiting events before this record. If it closes this peer during these events, the
    // record is not delivered.
    super::events::deliver(core, host);
    if core.ends.scan.is_under_way() {
        // Catching up can cause events, in which the host can change its state again.
        scan::catch_up(core, index);
        super::events::deliver(core, host);
        scan::catch_up(core, index);
    }
    match records::take(core, index, received) {
        Step::Assembled => handle_assembled(core, index, host),
        step => deliver(core, index, step, received, host),
    }
}

/// Handles a large record after its last piece.
#[cold]
fn handle_assembled<H: Host + ?Sized>(core: &mut Core, index: ConnectionIx, host: &mut H) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let Some(bytes) = connection.assembly.take().map(|it| it.into_bytes(core.io.pool())) else { return };
    core.rotation.charge_assembled(connection.account, bytes.len() as u64);
    if let Some(received) = pack::cut(&bytes, 0).map(Received::packed) {
        let step = records::dispatch(core, index, &received);
        deliver(core, index, step, &received, host);
    }
    core.io.pool().give_back(bytes);
}

/// Passes a record to the host, as `step` says.
#[inline]
fn deliver<H: Host + ?Sized>(
    core: &mut Core,
    index: ConnectionIx,
    step: Step<'_>,
    received: &Received<'_>,
    host: &mut H,
) {
    let parts = received.parts;
    let (channel, token) = match step {
        Step::Done | Step::Assembled => return super::events::deliver(core, host),
        Step::Answer(request, outcome) => {
            let outcome = match outcome {
                Outcome::Reply => Completion::Reply(parts),
                Outcome::Failed(kind) => Completion::Declined(kind),
            };
            return host.on_event(Event::Completed { request, outcome }, &mut Outbox::in_turn(core));
        }
        Step::Message(channel) => (channel, None),
        Step::Request(channel, token) => (channel, Some(token)),
    };
    let Some(peer) = core.peer_of(index) else { return };
    let channel = channel_name(&peer, channel);
    match token {
        None => host.on_event(Event::Message { peer: &peer, channel, parts }, &mut Outbox::in_turn(core)),
        Some(token) => {
            core.replies.set_in_handler(Some(&token));
            let slot = Slot::new(
                deadlines::status(core, &token, core.watch.moment().now).unwrap_or_default(),
                token,
            );
            let event = Event::Request { peer: &peer, channel, parts, token: Unclaimed::new(&slot) };
            host.on_event(event, &mut Outbox::in_turn(core));
            core.replies.set_in_handler(None);
            if let Some((token, reason)) = slot.left() {
                calls::decline_unclaimed(core, &token, reason);
            }
        }
    }
    core.receiving.last_peer = Some(peer);
}
