//! Reading ahead: what the engine reads without running a handler. It sets the watermarks that deadlines wait for, acts on control
//! records, and holds all others.

use std::time::Duration;

use super::intake::{self, Handler};
use super::records;
use crate::clock::RealTime;
use crate::io::{Reading, Received, Records, SocketId};
use crate::protocol::closing::scan;
use crate::protocol::fanout::subscribing;
use crate::protocol::{flushing, session};
use crate::rotation::Offer;
use crate::state::Core;
use crate::state::ids::{ConnectionIx, SocketIx};
use crate::state::schedule::{DueReason, Need};
use crate::state::sessions::FIRST_OWNER;

/// How often calls between turns poll for grants while records wait for them.
const GRANT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// How long reading ahead is put off while a ring is next in line. A longer gap between turns ends the delay.
const RING_DELAY: Duration = Duration::from_millis(2);

/// Returns when the next pass is due.
///
/// A writer refills a ring as fast as the engine empties it. Reading ahead in every turn would therefore hold a whole window, which
/// falls out of the processor's cache and halves the rate. So the shares get a moment to empty the ring by themselves.
pub(crate) fn need(core: &Core) -> Need {
    let since = core.rotation.unread_since();
    let may_wait = core.io.shared.memory_budget.used_bytes() > 0
        && core.rotation.work_left()
        && core.watch.moment().gap() < RING_DELAY
        && since.is_some_and(|since| core.watch.moment().now < since.plus(RING_DELAY))
        && is_ring_next(core);
    // The wait needs no timer, because the work that is left makes the next turn due.
    Need::timer(DueReason::WorkLeft, since).blocked_if(may_wait)
}

fn is_ring_next(core: &Core) -> bool {
    let owner = core.rotation.first_unread().filter(|owner| *owner < FIRST_OWNER);
    let socket = owner.and_then(|owner| core.table.socket(SocketIx::of_number(owner)));
    socket.is_some_and(|socket| core.io.has_rings(socket.id))
}

struct ControlOnly;

impl Handler for ControlOnly {
    fn handle(&mut self, core: &mut Core, index: ConnectionIx, received: &Received<'_>) {
        scan::update(core, index);
        records::take_control(core, index, received);
    }
}

/// Reads the sockets that have watermarks or peers with credit, from `now` until `end`. If that `is_urgent`, it leaves out the
/// connections that have ended.
pub(crate) fn read(core: &mut Core, (now, end): (RealTime, RealTime), is_urgent: bool) {
    let pass = &core.rotation.begin_ahead(now, end, is_urgent);
    let mut records = core.receiving.records.take().unwrap_or_default();
    while let Some(owner) = core.rotation.next_ahead(pass) {
        match owner.checked_sub(FIRST_OWNER) {
            Some(index) => read_session(core, index),
            None => read_socket(core, SocketIx::of_number(owner), &mut records),
        }
        intake::flush(core);
    }
    core.receiving.records = Some(records);
}

fn read_socket(core: &mut Core, index: SocketIx, records: &mut Records) {
    let Some(entry) = core.table.socket(index) else { return };
    let (id, publisher) = (entry.id, entry.publisher());
    if core.rotation.wants_watermark() {
        core.rotation.note_watermark(core.io.set_watermark(id));
        core.rotation.note_time(core.clock.now());
    }
    match publisher {
        Some(connection) => read_published(core, id, connection, records),
        None => intake::read(core, index, records, &mut ControlOnly),
    }
}

/// Holds the frames of a publisher. Only the first is opened, so that the event of a gap keeps its place among them.
fn read_published(core: &mut Core, socket: SocketId, index: ConnectionIx, records: &mut Records) {
    let Some(connection) = core.table.get(index) else { return };
    let account = connection.account;
    // Its shares read to the end before they deliver anything.
    if core.topologies.subscribing(connection.topology).is_none_or(|state| state.latest_frames.is_some()) {
        return core.rotation.leave_to_shares();
    }
    while core.rotation.may_read() {
        let reading = core.io.receive(socket, &mut records.inbound);
        if reading != Reading::Record {
            intake::note_no_record(core, socket, reading);
        } else if core.rotation.has_held(account)
            || subscribing::open_frame(core, index, &mut records.inbound)
        {
            if let Offer::Hold(offered) = core.rotation.offer(account, records.inbound.left().bytes, false) {
                let load = intake::load_of(records.inbound.left());
                drop(core.rotation.hold_entry(offered, records.take(core.io.pool()), load));
            }
        }
        intake::step_done(core);
    }
}

fn read_session(core: &mut Core, index: u32) {
    if core.rotation.wants_watermark() {
        core.sessions.links[index].stream.set_watermark(0);
        core.rotation.note_watermark(true);
        core.rotation.note_time(core.clock.now());
    }
    while core.rotation.may_read() {
        session::input::read_ahead(core, index);
        intake::step_done(core);
    }
}

/// Polls for grants and free slots between turns. Without this, a host that sends much and turns seldom would
/// move only one window in each turn.
#[cold]
pub(crate) fn poll_for_grants(core: &mut Core) {
    core.sending.is_blocked = false;
    let now = core.clock.now();
    if now.since(core.sending.polled_at) < GRANT_POLL_INTERVAL || core.io.wait(Some(Duration::ZERO)).is_err()
    {
        return;
    }
    core.sending.polled_at = now;
    flushing::flush_full(core);
    intake::take_readable(core);
    core.rotation.begin(now);
    read(core, (now, now.plus(core.config.share_time_max)), false);
    // The next turn must not report these records as its own.
    core.rotation.take_report();
    // The poll has consumed any earlier wake-up.
    core.io.shared.poller.wake();
}
