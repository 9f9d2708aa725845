//! A publisher's share of the rotation. Each publisher has its own socket here, so records beyond its share stay
//! unread in that socket. Only the rest of a batch is held, a record that waits for its event, or what lies before a watermark.

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

use super::events::ToHost;
use super::receive::make_way;
use crate::clock::{Moment, READ_FIRST_GAP, nanos};
use crate::host::Event;
use crate::io::{Inbound, Reading, Received, Records, Rest, SocketId};
use crate::protocol::closing::scan;
use crate::protocol::fanout::subscribing::Published;
use crate::protocol::fanout::{catching_up, subscribing};
use crate::protocol::receiving::intake::{self, load_of, step_done};
use crate::rotation::{AccountKey, Held, Offer, ServedSocket};
use crate::state::Core;
use crate::state::connection::Connection;
use crate::state::ids::ConnectionIx;
use crate::state::peer::PublisherInfo;
use crate::wire::batch;
use crate::wire::numbered::RECORDS_AT;

#[inline(never)]
pub(super) fn serve(
    core: &mut Core,
    service: &ServedSocket,
    socket: SocketId,
    index: ConnectionIx,
    records: &mut Records,
    host: &mut ToHost<'_>,
) {
    scan::update(core, index);
    while core.rotation.next_holder(service).is_some() {
        subscribing::note_held_records(core, index);
        make_way(core, index, host);
        if let Some(held) = core.rotation.next_held(service) {
            serve_held(core, index, held, records, host);
        }
        step_done(core);
    }
    let state = core.table.get(index).and_then(|it| core.topologies.subscribing(it.topology));
    if state.is_some_and(|state| state.latest_frames.is_some()) {
        return serve_latest(core, socket, index, records, host);
    }
    while core.rotation.may_read() {
        match core.io.receive(socket, &mut records.inbound) {
            Reading::Record => deliver_frame(core, index, records, host),
            other => intake::note_no_record(core, socket, other),
        }
        step_done(core);
    }
}

fn serve_held(
    core: &mut Core,
    index: ConnectionIx,
    held: Held<Inbound>,
    records: &mut Records,
    host: &mut ToHost<'_>,
) {
    let Held { loan, record: mut batch, .. } = held;
    let may_go_on = |core: &mut Core, bytes| {
        if core.rotation.may_go_on(&loan, bytes) { Continue(()) } else { Break(bytes) }
    };
    let events = core.events.last();
    // Reading ahead holds frames unopened. One of them may turn out to have nothing for the host.
    let left = if !batch.is_opened() && !subscribing::open_frame(core, index, &mut batch) {
        None
    } else if batch.is_opened() && core.events.last() != events {
        // The event of a gap must come first.
        Some((batch.walk().record().bytes as u64, batch.left()))
    } else {
        deliver_records(core, index, &batch, host, may_go_on)
    };
    if let Some((bytes, rest)) = left {
        batch.keep(rest);
        drop(core.rotation.give_back(loan, batch, bytes, load_of(rest)));
    } else {
        core.io.give_back(records, batch);
        core.rotation.finish(loan);
        catching_up::report_if_delivered(core, index);
    }
}

/// Reads to the end of the socket, and only then gives the host the newest record of each topic. Reading costs the share only
/// time, or a busy publisher would get ahead. The socket stays ready while records wait.
#[inline(never)]
fn serve_latest(
    core: &mut Core,
    socket: SocketId,
    index: ConnectionIx,
    records: &mut Records,
    host: &mut ToHost<'_>,
) {
    let Moment { now, gap_nanos, .. } = core.watch.moment();
    let until = core.rotation.now().plus(core.config.share_time_max);
    // A host that has had a long gap has no use for a short turn. So reading may take the time that no other socket wants.
    let is_over = |core: &Core| {
        core.rotation.now() >= until && (gap_nanos < nanos(READ_FIRST_GAP) || core.rotation.has_other_ready())
    };
    subscribing::begin_latest(core, index, socket);
    let mut is_emptied = false;
    while core.rotation.may_read() {
        let latest = core.table.get_mut(index).and_then(|it| it.latest.as_mut());
        if latest.is_some_and(|it| !it.is_empty() && (is_emptied || it.must_flush(now))) {
            deliver_latest(core, index, records, host);
        } else if is_over(core) {
            core.rotation.passed_over();
        } else {
            is_emptied = false;
            match core.io.receive(socket, &mut records.inbound) {
                Reading::Record => conflate_frame(core, index, records),
                Reading::Nothing if subscribing::expects_more(core, index, socket) => {
                    reach_watermark(core, socket);
                    core.rotation.passed_over();
                }
                // The least turn has one step, so that must also deliver.
                Reading::Nothing if core.table.get(index).is_some_and(Connection::has_latest) => {
                    is_emptied = true;
                    reach_watermark(core, socket);
                    deliver_latest(core, index, records, host);
                }
                other => intake::note_no_record(core, socket, other),
            }
        }
        step_done(core);
    }
}

fn reach_watermark(core: &mut Core, socket: SocketId) {
    if core.rotation.reach_watermark() {
        core.io.clear_watermark(socket);
    }
}

fn conflate_frame(core: &mut Core, index: ConnectionIx, records: &mut Records) {
    scan::update(core, index);
    core.rotation.note_unknown_sender();
    match subscribing::handle_frame(core, index, &records.inbound.content()) {
        Some(Published::Record) => subscribing::keep_latest(core, index, records, 1),
        Some(Published::Envelope { records: count, last }) => {
            records.inbound.open_envelope(RECORDS_AT, count, last);
            let mut walk = records.inbound.walk();
            while walk.go_on() {}
            let last = walk.rest();
            records.inbound.keep(last);
            subscribing::keep_latest(core, index, records, count);
        }
        None => {}
    }
}

fn deliver_latest(core: &mut Core, index: ConnectionIx, records: &mut Records, host: &mut ToHost<'_>) {
    let Some(account) = core.table.get(index).map(|connection| connection.account) else { return };
    let Some(record) = subscribing::take_latest(core, index) else { return };
    subscribing::note_held_records(core, index);
    make_way(core, index, host);
    // A record that waits for its gap is held. If a newer one could replace it, the host might get nothing but gaps.
    if let Offer::Hold(offered) = core.rotation.offer(account, record.walk().record().bytes as u64, true) {
        let load = load_of(record.left());
        return drop(core.rotation.hold_entry(offered, record, load));
    }
    deliver_records(core, index, &record, host, |_, _| Break(()));
    core.io.give_back(records, record);
    catching_up::report_if_delivered(core, index);
}

fn deliver_frame(core: &mut Core, index: ConnectionIx, records: &mut Records, host: &mut ToHost<'_>) {
    scan::update(core, index);
    let Some(account) = core.table.get(index).map(|connection| connection.account) else { return };
    let received = records.inbound.content();
    // A single record goes straight to the host, unless an event or a scan must come first.
    let only = match subscribing::handle_frame(core, index, &received) {
        None => return core.rotation.charge_read(account, received.bytes as u64),
        Some(Published::Record) => (!core.is_in_the_way()).then_some((received, 0)),
        // With many topics, most batches have one record. That needs no walk.
        Some(Published::Envelope { records: 1, last }) if !core.is_in_the_way() => {
            let Some(only) = received.parts.get(0).and_then(|batch| batch::cut(batch, RECORDS_AT)) else {
                return;
            };
            Some((Received { head: received.head, ..Received::batched(only) }, last))
        }
        Some(Published::Envelope { records: count, last }) => {
            records.inbound.open_envelope(RECORDS_AT, count, last);
            None
        }
    };
    let Some((Received { head: topic, parts, bytes, .. }, number)) = only else {
        return deliver_or_hold(core, index, account, records, host);
    };
    core.rotation.charge_read(account, bytes as u64);
    if let Some(publisher) = subscribing::source_if_wanted(core, index, topic) {
        pass_to_host(core, (index, number), Event::Published { publisher: &publisher, topic, parts }, host);
    }
}

/// Gives the host a record, whose connection and number its handler can ask for.
#[inline]
fn pass_to_host(core: &mut Core, place: (ConnectionIx, u64), event: Event<'_>, host: &mut ToHost<'_>) {
    core.receiving.published = Some(place);
    host.pass(core, event);
    core.receiving.published = None;
}

/// Delivers the records of the frame that was just read, and holds those that must wait.
fn deliver_or_hold(
    core: &mut Core,
    index: ConnectionIx,
    account: AccountKey,
    records: &mut Records,
    host: &mut ToHost<'_>,
) {
    make_way(core, index, host);
    let may_go_on = |core: &mut Core, bytes| match core.rotation.offer_more(account, bytes, true) {
        Offer::Deliver => Continue(()),
        other => Break(other),
    };
    let offered = match core.rotation.offer(account, records.inbound.walk().record().bytes as u64, true) {
        Offer::Hold(offered) => offered,
        Offer::Deliver | Offer::Gone => {
            let Some((Offer::Hold(offered), rest)) =
                deliver_records(core, index, &records.inbound, host, may_go_on)
            else {
                return;
            };
            records.inbound.keep(rest);
            offered
        }
    };
    let load = load_of(records.inbound.left());
    drop(core.rotation.hold_entry(offered, records.take(core.io.pool()), load));
}

/// Delivers the first record of a batch, and further ones while `may_go_on` charges them. Returns what that
/// has stopped with, and the rest.
fn deliver_records<Stop>(
    core: &mut Core,
    index: ConnectionIx,
    batch: &Inbound,
    host: &mut ToHost<'_>,
    may_go_on: impl Fn(&mut Core, u64) -> ControlFlow<Stop>,
) -> Option<(Stop, Rest)> {
    let (topic, mut walk) = (batch.content().head, batch.walk());
    let (mut publisher, mut checked): (Option<Arc<PublisherInfo>>, _) = (None, None);
    loop {
        // The answer changes only if the host ends the connection or removes a filter.
        let Some(topology) = core.table.get(index).filter(|it| it.may_deliver()).map(|it| it.topology) else {
            subscribing::report_dropped(core, index, topic, walk.rest().records);
            return None;
        };
        let removals = core.topologies.subscribing(topology)?.removals;
        if checked.replace(removals) != Some(removals) || publisher.is_none() {
            publisher = subscribing::source_if_wanted(core, index, topic);
        }
        if let Some(publisher) = &publisher {
            let event = Event::Published { publisher, topic, parts: walk.record().parts };
            pass_to_host(core, (index, batch.number_at(&walk)), event, host);
        }
        if !walk.go_on() {
            return None;
        }
        step_done(core);
        make_way(core, index, host);
        if let Break(stop) = may_go_on(core, walk.record().bytes as u64) {
            return Some((stop, walk.rest()));
        }
    }
}
