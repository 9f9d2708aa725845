//! What happens to a frame that was just read from a lane with service records: it is charged to its sender's
//! credit, and then handled or held.

use std::time::Duration;

use super::records;
use crate::clock::RealTime;
use crate::flow::Overrun;
use crate::io::{Inbound, Reading, Received, Records, Rest};
use crate::protocol::closing::scan;
use crate::protocol::flushing;
use crate::protocol::handshake::monitor;
use crate::protocol::handshake::newcomers;
use crate::protocol::session;
use crate::protocol::transfer::{credit, egress, writable};
use crate::rotation::{Load, Offer};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::connection::phase::Phase;
use crate::state::ids::{ConnectionIx, LaneIx};
use crate::state::table::Attached;
use crate::state::table::Table;
use crate::state::topology::Topologies;
use crate::wire::credit::{PIECE_HEAD, Terms, cost_of_packed, is_charged};
use crate::wire::{Record, RejectReason, pack};

/// How often calls between turns look for grants while records wait for them.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(1);

/// Takes the records that need not be held.
pub(crate) trait Handler {
    /// Whether it takes records for the host. If not, it gets only control records.
    const HAS_HOST: bool;

    fn handle(&mut self, core: &mut Core, index: ConnectionIx, received: &Received<'_>);
}

struct ControlOnly;

impl Handler for ControlOnly {
    const HAS_HOST: bool = false;

    fn handle(&mut self, core: &mut Core, index: ConnectionIx, received: &Received<'_>) {
        if core.ends.scan.is_under_way() {
            scan::catch_up(core, index);
        }
        let step = records::take(core, index, received);
        debug_assert_eq!(step, records::Step::Done);
    }
}

/// Takes what a poll or a step of `io` has found: events, new connections, and lanes with input. Returns whether that was all.
#[inline]
pub(crate) fn take_input(core: &mut Core) -> bool {
    monitor::drain_events(core);
    newcomers::take_arrivals(core);
    session::timers::take_wakeups(core);
    mark_readable(core)
}

/// Takes what the last poll has found, and notes whether the poll is complete.
#[inline]
pub(crate) fn take_poll(core: &mut Core) {
    let since = core.schedule.polls_since.unwrap_or(core.watch.moment().now);
    core.rotation.begin_poll(since);
    let is_complete = take_input(core) && !core.io.has_unpolled();
    core.rotation.polled(is_complete);
    core.schedule.polls_since = (!is_complete).then_some(since);
}

/// Goes on with a poll that is not complete. The next turn reports a failure.
pub(crate) fn poll_on(core: &mut Core) {
    if core.io.has_unpolled() {
        let _ = core.io.wait(Some(Duration::ZERO));
    }
    take_poll(core);
}

/// Tells the rotation which lanes have input. Returns whether that were all.
#[inline]
fn mark_readable(Core { io, table, rotation, .. }: &mut Core) -> bool {
    io.take_readable(|owner| {
        if let Some(lane) = table.lane(LaneIx::of_number(owner)) {
            rotation.mark(lane.key);
        }
    })
}

/// Flushes the open queues while records are received. A strict budget counts the time of that at once.
#[inline]
pub(crate) fn flush(core: &mut Core) {
    if flushing::has_open(core) {
        flushing::flush_open(core);
        if core.tuning.strict_budget {
            core.rotation.note_time(core.clock.now());
        }
    }
}

#[inline]
fn flush_in_time(core: &mut Core) {
    let now = core.rotation.now();
    if flushing::is_flush_due(core, now) {
        flush(core);
        core.sending.flushed_at = now;
    }
}

/// Reads the lane that is being served, as long as the rotation allows.
pub(crate) fn read(core: &mut Core, index: LaneIx, records: &mut Records, handler: &mut impl Handler) {
    let Some(entry) = core.table.lane(index) else { return };
    let (lane, only) = match entry.attached {
        Attached::Dialled { connection } | Attached::Accepted { connection, .. } => {
            (entry.id, Some(connection))
        }
        _ => (entry.id, None),
    };
    if only.is_none() && core.rotation.may_read() {
        core.io.refresh_once(lane);
    }
    let mut is_first = true;
    while core.rotation.may_read() {
        match core.io.receive(lane, &mut records.inbound) {
            Reading::Record => {
                let from = only.or_else(|| sender(core, index, &mut records.inbound));
                offer(core, index, from, records, handler);
                // A lone request is answered before the read that finds the lane empty.
                if std::mem::take(&mut is_first) {
                    flush(core);
                }
            }
            Reading::PassedOver => core.rotation.passed_over(),
            Reading::Unfinished => core.rotation.note_part(),
            Reading::Nothing => core.rotation.emptied(),
        }
        step_done(core);
    }
}

/// Reads the lanes of peers with credit into the holds, from `now` until `end`.
pub(crate) fn read_ahead(core: &mut Core, now: RealTime, end: RealTime) {
    core.rotation.begin_ahead(now, end);
    while read_next_ahead(core) {}
}

/// Reads the next lane of that pass. Returns false if the pass is over.
pub(crate) fn read_next_ahead(core: &mut Core) -> bool {
    let Some(service) = core.rotation.next_ahead() else { return false };
    let mut records = std::mem::take(&mut core.receiving.records);
    read(core, LaneIx::of_number(service.owner), &mut records, &mut ControlOnly);
    core.receiving.records = records;
    flush(core);
    true
}

/// Looks for grants and free slots between turns. Without this, a host that sends much and turns seldom would
/// move only one window in each turn.
#[cold]
pub(crate) fn catch_up(core: &mut Core) {
    core.sending.is_starved = false;
    let now = core.clock.now();
    if now.since(core.sending.looked_at) < CATCH_UP_INTERVAL || core.io.wait(Some(Duration::ZERO)).is_err() {
        return;
    }
    core.sending.looked_at = now;
    flushing::flush_stuck(core);
    mark_readable(core);
    core.rotation.begin(now);
    read_ahead(core, now, now.plus(core.config.share_time_max));
    core.rotation.take_report();
    writable::emit_channels(core);
    // The poll has consumed any earlier wake-up.
    core.io.wake();
}

/// Tells the rotation that one step of the lane's service is done. Then sends the unfinished packs that have
/// waited long enough for more records.
#[inline]
pub(crate) fn step_done(core: &mut Core) {
    let clock = core.clock;
    core.rotation.done(|| clock.now());
    flush_in_time(core);
}

/// Ends one step between two records of a received pack. Then sends the unfinished outgoing packs that have
/// waited long enough for more records.
#[inline]
pub(crate) fn pack_step_done(core: &mut Core) {
    let clock = core.clock;
    core.rotation.step(|| clock.now());
    flush_in_time(core);
}

/// Returns how many records and bytes the rest of a pack adds to the held records of its peer.
pub(crate) fn load_of(rest: Rest) -> Load {
    Load { records: rest.records, bytes: rest.bytes }
}

/// Returns the connection of a record on a shared lane. If the sender's route is not in the connection table,
/// adds a connection for it. Returns `None` if the table is full, if the route is too long, or if another
/// client has taken over the route of a lost connection.
#[inline]
fn sender(core: &mut Core, lane: LaneIx, inbound: &mut Inbound) -> Option<ConnectionIx> {
    if inbound.peer().len() > newcomers::ROUTE_BYTES_MAX {
        return None;
    }
    if let Some(known) = core.table.listener_mut(lane)?.find_route(inbound.peer()) {
        return Some(known).filter(|_| !newcomers::is_taken_over(&mut core.table, known, inbound));
    }
    let met = newcomers::add_newcomer(core, lane, inbound.peer())?;
    newcomers::note_key(core, met, inbound);
    newcomers::note_address(core, met, inbound);
    newcomers::note_fd(core, met, inbound.fd());
    Some(met)
}

/// Handles one frame that was read, or holds it until its peer's next share.
#[inline]
fn offer<H: Handler>(
    core: &mut Core,
    lane: LaneIx,
    from: Option<ConnectionIx>,
    records: &mut Records,
    handler: &mut H,
) {
    let Some((index, connection)) = from.and_then(|index| Some((index, core.table.get(index)?))) else {
        core.rotation.note_unknown_sender();
        return newcomers::reject_without_place(core, lane, records.inbound.peer(), &records.inbound.look());
    };
    let (account, may_bring_work) = (connection.account, connection.may_bring_work());
    let is_pack = may_bring_work
        && records.inbound.is_pack()
        && open_pack(&core.topologies, connection, &mut records.inbound);
    if connection.has_credit() && !matches!(connection.phase(), Phase::Fenced) {
        return offer_under_credit(core, index, is_pack, records, handler);
    }
    let (is_paused, has_ended) = (egress::is_paused(core, connection), connection.has_ended());
    if is_pack {
        note_read(&mut core.table, index, records.inbound.left().records);
        return offer_payload(core, index, records, handler);
    }
    let received = records.inbound.look();
    note_read(&mut core.table, index, (may_bring_work && pack::is_application(received.head)).into());
    // While the host is paused, held records count against the bound of the whole lane. So the engine holds
    // only records that can still reach the host. Control records are handled even during a pause, because
    // they keep connections alive.
    let can_take = !((is_paused || !H::HAS_HOST) && may_bring_work && is_for_the_host(&received));
    match core.rotation.offer(account, received.bytes as u64, can_take) {
        Offer::Deliver => handler.handle(core, index, &received),
        Offer::Hold if may_bring_work || !(is_paused || has_ended) => {
            drop(core.rotation.hold(records.take(core.io.pool())));
        }
        Offer::Hold => {
            records::count_unadmitted(core, received.head);
            core.rotation.drop_offered();
        }
        Offer::Gone => newcomers::reject_without_place(core, lane, records.inbound.peer(), &received),
    }
}

#[inline]
fn note_read(table: &mut Table, index: ConnectionIx, records: u32) {
    if let Some(connection) = table.get_mut(index) {
        connection.ledger.read += u64::from(records);
    }
}

/// Charges the payload of a peer with credit. Any other frame acts at once, even behind held records.
#[inline]
fn offer_under_credit(
    core: &mut Core,
    index: ConnectionIx,
    is_pack: bool,
    records: &mut Records,
    handler: &mut impl Handler,
) {
    let Some(connection) = core.table.get_mut(index) else { return };
    let (account, left) = (connection.account, records.inbound.left());
    if is_pack {
        connection.ledger.read += u64::from(left.records);
    } else {
        let received = records.inbound.look();
        if !connection.may_bring_work() || !is_charged(received.head) || received.is_truncated {
            core.rotation.offer_control(account, received.bytes as u64);
            return handler.handle(core, index, &received);
        }
        if received.head == PIECE_HEAD {
            connection.ledger.read_piece(received.parts.get(0).unwrap_or_default());
        } else {
            connection.ledger.read += 1;
        }
    }
    let Err(overrun) = credit::charge(core, index, cost_of_packed(left.bytes, left.records)) else {
        return offer_payload(core, index, records, handler);
    };
    core.rotation.offer_control(account, left.bytes);
    match overrun {
        Overrun::Limit => records::broken(core, index, Some(RejectReason::NotAdmitted)),
        Overrun::Budget => core.stats.counters.unadmitted += u64::from(left.records),
    }
}

/// Handles the records of a frame as far as its peer's share allows, and holds the rest as one piece.
fn offer_payload<H: Handler>(core: &mut Core, index: ConnectionIx, records: &mut Records, handler: &mut H) {
    let mut walk = records.inbound.walk();
    let mut is_first = true;
    let (account, has_credit) = loop {
        let record = walk.record();
        let Some(connection) = core.table.get(index) else { return };
        let (account, bytes) = (connection.account, record.bytes as u64);
        let can_take = H::HAS_HOST && !egress::is_paused(core, connection) && !connection.holds_back(&record);
        let offered = if is_first {
            core.rotation.offer(account, bytes, can_take)
        } else {
            core.rotation.offer_more(account, bytes, can_take)
        };
        match offered {
            Offer::Deliver => handler.handle(core, index, &record),
            Offer::Hold => break (account, connection.has_credit()),
            Offer::Gone => return,
        }
        is_first = false;
        if !walk.go_on() {
            return;
        }
        pack_step_done(core);
    };
    if !is_first {
        records.inbound.keep(walk.rest());
    }
    if let Some(Connection { calls, window, .. }) = core.table.get_mut(index).filter(|_| has_credit) {
        let now = core.rotation.now().as_clock().max(core.watch.moment().now);
        calls.deadlines.note_held(window.place() + window.held(), window.place(), now);
    }
    let load = load_of(records.inbound.left());
    if !(has_credit && core.rotation.has_held(account) && records.inbound.is_worth_copying()) {
        drop(core.rotation.hold_piece(records.take(core.io.pool()), load));
    } else if !core.rotation.extend_hold(account, load, |last| last.append(&records.inbound)) {
        drop(core.rotation.hold_piece(records.copy(core.io.pool()), load));
    }
}

/// Checks a frame that begins like a pack against what this host has announced. Returns whether it is valid.
fn open_pack(topologies: &Topologies, connection: &Connection, inbound: &mut Inbound) -> bool {
    let bytes_max = topologies.get(connection.topology).bytes_max;
    if connection.has_credit() {
        inbound.open_pack(Terms::own(0, bytes_max).pack_bytes_max as usize, u32::MAX)
    } else {
        inbound.open_pack(pack::taken(bytes_max) as usize, pack::PACK_RECORDS_MAX)
    }
}

/// Returns whether a record carries a payload for the host.
fn is_for_the_host(received: &Received<'_>) -> bool {
    Record::parse(received.head, received.parts.len()).is_ok_and(|record| record.carries_payload())
}
