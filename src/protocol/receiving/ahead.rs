//! Reading ahead: reads sockets without running the host's handler.
//!
//! Probes, ACKs and credit grants travel in the same stream as the records for the host. Behind 20,000 records that
//! take the handler 1 ms each, a probe would wait 20 s, and its sender would give up after 15 s. So a read-ahead pass
//! acts on the control records at once, and puts the others into their peers' holds, in order, for later shares. The
//! pass also sets the read watermarks that deadlines wait for.
//!
//! A pass runs as a scheduler task ([`need`]), before the handlers after a long gap between turns (`turn/receive.rs`),
//! and between turns for a blocked sender ([`poll_for_grants`]). `rotation/ahead.rs` chooses the sockets. It names each
//! by an owner number: sessions from [`FIRST_OWNER`] on, and the sockets of the connection table below that.

use std::time::Duration;

use super::intake::{self, Handler};
use super::records;
use crate::clock::{ClockTime, RealTime};
use crate::io::{Inbound, Reading, Received, Records, SocketId};
use crate::protocol::closing::scan;
use crate::protocol::fanout::arriving::Visit;
use crate::protocol::fanout::feeds;
use crate::protocol::fanout::{standby, subscribing};
use crate::protocol::{flushing, session};
use crate::rotation::{AccountKey, Offer, PassScope};
use crate::state::Core;
use crate::state::ids::{ConnectionIx, SocketIx};
use crate::state::schedule::{DueReason, Need};
use crate::state::sessions::FIRST_OWNER;
use crate::wire::agreement::Format;
use crate::wire::batch;
use crate::wire::numbered::RECORDS_AT;

/// The shortest time between two polls for a sender that is blocked between turns. With less, a host that retries in a
/// loop would make more futile system calls. With more, credit that has arrived would stay unused for longer.
const GRANT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// How long reading ahead is put off for a shared-memory ring. With less, more of a flood would pass through the holds,
/// which is slower. With more, control records would wait longer, on this socket and on those queued behind it.
const RING_DELAY: Duration = Duration::from_millis(2);

/// Returns when the next pass is due: since the first socket began to wait, so the scheduler can tell how late it is.
pub(crate) fn need(core: &Core) -> Need {
    let since = core.rotation.unread_since();
    Need::timer(DueReason::WorkLeft, since).blocked_if(is_delayed_for_ring(core, since))
}

/// Returns whether the pass should wait, so that ordinary shares can empty a shared-memory ring.
///
/// A writer refills a ring as fast as the engine empties it. Reading ahead in every turn would therefore hold a whole
/// window, which falls out of the CPU cache and halves the throughput.
#[inline]
fn is_delayed_for_ring(core: &Core, waiting_since: Option<ClockTime>) -> bool {
    let uses_shared_memory = core.io.shared.memory_budget.used_bytes() > 0;
    // The delay has no timer. It relies on the rotation's remaining work to make the next turn due.
    if !uses_shared_memory || !core.rotation.work_left() {
        return false;
    }
    let moment = core.watch.moment();
    // If the host turns less often, waiting for its next turn would exceed the delay.
    let turns_often = moment.gap() < RING_DELAY;
    let is_within_delay = waiting_since.is_some_and(|since| moment.now < since.plus(RING_DELAY));
    // After a stall, the shares wait for the pass.
    turns_often && is_within_delay && is_ring_next(core) && !core.rotation.is_first_unread_waiting()
}

/// Returns whether the head of the read-ahead queue uses shared memory.
fn is_ring_next(core: &Core) -> bool {
    let owner = core.rotation.first_unread().filter(|owner| *owner < FIRST_OWNER);
    let socket = owner.and_then(|owner| core.table.socket(SocketIx::of_number(owner)));
    socket.is_some_and(|socket| core.io.has_rings(socket.id))
}

/// Stands in for the host during a pass. `intake` holds all records for the host, so none of them gets here.
struct ControlOnly;

impl Handler for ControlOnly {
    fn handle(&mut self, core: &mut Core, index: ConnectionIx, received: &Received<'_>) {
        scan::update(core, index);
        records::take_control(core, index, received);
    }
}

/// Reads the sockets in the read-ahead queue, from `now` until `end`.
pub(crate) fn run_pass(core: &mut Core, now: RealTime, end: RealTime, scope: PassScope) {
    let pass = &core.rotation.begin_ahead(now, end, scope);
    let mut records = core.receiving.records.take().unwrap_or_default();
    while let Some(owner) = core.rotation.next_ahead(pass, || core.clock.now()) {
        match owner.checked_sub(FIRST_OWNER) {
            Some(index) => read_session(core, index),
            None => read_socket(core, SocketIx::of_number(owner), &mut records),
        }
        // Sends what the control records have caused or unblocked.
        intake::flush(core);
    }
    core.receiving.records = Some(records);
}

/// Reads one socket of the connection table ahead, after setting its watermark if a deadline has requested one.
fn read_socket(core: &mut Core, index: SocketIx, records: &mut Records) {
    let Some(entry) = core.table.socket(index) else { return };
    let id = entry.id;
    let publisher = entry.publisher();
    if core.rotation.wants_watermark() {
        let counts_bytes = core.io.set_watermark(id);
        core.rotation.note_watermark(counts_bytes);
        // Counting the bytes is a system call, whose time must count against the pass.
        core.rotation.note_time(core.clock.now());
    }
    match publisher {
        Some(connection) => read_published(core, id, connection, records),
        None => intake::read(core, index, records, &mut ControlOnly),
    }
}

/// Reads a publisher's frames into its hold.
fn read_published(core: &mut Core, socket: SocketId, index: ConnectionIx, records: &mut Records) {
    let Some(connection) = core.table.get(index) else { return };
    let account = connection.account;
    // A `keep_latest` subscriber needs no pass: its own shares read as far as they can.
    if core.topologies.subscribing(connection.topology).is_none_or(|state| state.settings().keeps_latest()) {
        core.rotation.leave_to_shares();
        return;
    }
    let visit = Visit::begin(core, socket);
    while core.rotation.may_read() {
        match core.io.receive(socket, &mut records.inbound) {
            Reading::Record => hold_published(core, index, account, records),
            other => intake::note_no_record(core, socket, other),
        }
        intake::step_done(core);
    }
    visit.end(core, index, socket);
}

/// Holds the frame that was just read from a publisher, unless it is known to have nothing for the host.
#[inline]
fn hold_published(core: &mut Core, index: ConnectionIx, account: AccountKey, records: &mut Records) {
    // Opening a frame checks its sequence numbers, and may queue `Event::Gap`. That event must not overtake held
    // records, so a frame behind them stays unopened.
    if !core.rotation.has_held(account)
        && subscribing::open_frame(core, index, &mut records.inbound) == 0
        && !standby::waits(core, index)
    {
        return;
    }
    let bytes = first_record_bytes(core, index, &records.inbound) as u64;
    let can_take = false;
    if let Offer::Hold(offered) = core.rotation.offer(account, bytes, can_take) {
        let load = intake::load_of(records.inbound.left());
        drop(core.rotation.hold_entry(offered, records.take(core.io.pool()), load));
    }
}

/// Returns the size of the first record of a publisher's frame. Each further record is charged when it is delivered.
fn first_record_bytes(core: &mut Core, index: ConnectionIx, frame: &Inbound) -> usize {
    if !frame.is_opened()
        && feeds::learn_format(core, index) != Format::Classic
        && let Some(first) = frame.content().parts.get(0).and_then(|part| batch::cut(part, RECORDS_AT))
    {
        return Received::batched(first).bytes;
    }
    frame.walk().record().bytes
}

/// Reads a session towards its watermark. A session has no hold, so the bytes wait in its own input buffer.
fn read_session(core: &mut Core, index: u32) {
    if core.rotation.wants_watermark() {
        core.sessions.links[index].stream.set_watermark();
        // Sessions never run on libzmq.
        let counts_bytes = true;
        core.rotation.note_watermark(counts_bytes);
        core.rotation.note_time(core.clock.now());
    }
    while core.rotation.may_read() {
        session::input::read_ahead(core, index);
        intake::step_done(core);
    }
}

/// Polls for credit grants and writable sockets when a send between turns is blocked. Without this, a host that sends
/// much and turns seldom would move only one window in each turn.
#[cold]
pub(crate) fn poll_for_grants(core: &mut Core) {
    core.sending.is_blocked = false;
    let now = core.clock.now();
    if now.since(core.sending.polled_at) < GRANT_POLL_INTERVAL {
        return;
    }
    if core.io.wait(Some(Duration::ZERO)).is_err() {
        return;
    }
    core.sending.polled_at = now;
    flushing::flush_full(core);
    intake::take_readable(core);
    // Renews the shares. Without credit, even the probe of a peer whose share is spent would be held.
    core.rotation.begin(now);
    run_pass(core, now, now.plus(core.config.share_time_max), PassScope::All);
    // The next turn must not report these records as its own.
    core.sending.reads_between_turns += u64::from(core.rotation.take_report().records > 0);
    // The poll has consumed any earlier wake-up. Without a new one, the host could sleep although work waits.
    core.io.shared.poller.wake();
}
