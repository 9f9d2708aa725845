//! Serves the share of a publisher under `keep_latest`. `fanout/pacing.rs` decides, and this module reads, waits and delivers.

use std::ops::ControlFlow::Break;

use super::{Share, deliver_records, offer};
use crate::clock::{Moment, READ_FIRST_GAP, nanos};
use crate::fanout::{Action, Conflation, Feed, sure};
use crate::io::{Inbound, Reading};
use crate::protocol::closing::scan;
use crate::protocol::fanout::feeds::{feed_of, with_feed};
use crate::protocol::fanout::{standby, subscribing};
use crate::protocol::receiving::intake::{self, load_of, step_done};
use crate::rotation::Offer;
use crate::state::Core;
use crate::state::table::Table;
use crate::turn::envelopes;
use crate::turn::receive::before_record;

impl Share<'_, '_> {
    /// Does what the pacing says, while the share lasts.
    ///
    /// Reading is limited only by time. If skipped records counted against the share, a busy publisher would get ever
    /// further ahead. The rotation is not told that the socket is empty while records wait, or it would not come back.
    #[inline(never)]
    pub(super) fn serve_latest(&mut self, core: &mut Core) {
        let Moment { now, gap_nanos, .. } = core.watch.moment();
        let until = core.rotation.now().plus(core.config.share_time_max);
        // A host that turns rarely would fall behind with one share in each turn, and gains little from a short turn. So it
        // reads beyond its share while no other socket is ready.
        let turns_often = gap_nanos < nanos(READ_FIRST_GAP);
        let must_stop_reading =
            |core: &Core| core.rotation.now() >= until && (turns_often || core.rotation.has_other_ready());
        self.begin_latest(core);
        while core.rotation.may_read() {
            let Some(conflation) = self.conflation(&mut core.table) else { return };
            if conflation.advance(now) == Action::Deliver {
                self.deliver_latest(core);
            } else if must_stop_reading(core) {
                core.rotation.passed_over();
            } else {
                match core.io.receive(self.socket, &mut self.records.inbound) {
                    Reading::Record => {
                        self.conflate_frame(core);
                        self.conflate_buffered(core, &must_stop_reading);
                    }
                    Reading::Nothing => self.follow_empty_socket(core),
                    other => intake::note_no_record(core, self.socket, other),
                }
            }
            step_done(core);
        }
    }

    /// Tells the pacing what it needs to know of the socket after an absence of the host. On libzmq, whose thread has read on meanwhile,
    /// a socket is never full. Only `ipc://` on the direct transport tells what is unread.
    fn begin_latest(&mut self, core: &mut Core) {
        let Some(feed) = feed_of(&mut core.table, self.index) else { return };
        let (is_draining, Some(conflation)) = (feed.is_draining(), sure(feed.conflation())) else { return };
        // The capacity of a socket is unknown, so `full_bytes` stands in for it.
        let is_full = || {
            core.io
                .stream(self.socket.0)
                .is_some_and(|it| it.watermark() - it.position() >= it.full_bytes() as u64)
        };
        // A drain does not wait for the end of a backlog, because its deadline could come first.
        let unread = || if is_draining { None } else { core.io.unread(self.socket) };
        conflation.pacing().begin_share(core.receiving.absence, core.rotation.now(), is_full, unread);
        conflation.shrink(core.watch.moment().now);
    }

    /// Acts on a read that has found nothing. A turn may have time for only one step, so this step must deliver too, or such turns would
    /// never get further.
    fn follow_empty_socket(&mut self, core: &mut Core) {
        let Some(conflation) = self.conflation(&mut core.table) else { return };
        conflation.pacing().note_empty_socket(core.io.has_input_left(self.socket), core.rotation.now());
        match conflation.advance(core.watch.moment().now) {
            Action::Read => intake::note_no_record(core, self.socket, Reading::Nothing),
            Action::Wait => {
                self.reach_watermark(core);
                core.rotation.passed_over();
            }
            Action::Deliver => {
                self.reach_watermark(core);
                self.deliver_latest(core);
            }
        }
    }

    /// Tells the deadlines that wait for this socket that its input is read, but leaves the socket ready.
    fn reach_watermark(&mut self, core: &mut Core) {
        if core.rotation.reach_watermark() {
            core.io.clear_watermark(self.socket);
        }
    }

    /// Keeps the last record of the frame that was just read as the newest of its topic.
    fn conflate_frame(&mut self, core: &mut Core) {
        scan::update(core, self.index);
        // This counts the time of the read, without charging a record to the share.
        core.rotation.note_uncharged_step();
        let count = subscribing::open_frame(core, self.index, &mut self.records.inbound);
        if count > 0 {
            subscribing::keep_latest(core, self.index, self.records, count);
        }
    }

    /// Takes the fast path for the envelopes that the link has buffered behind the frame that was just kept.
    fn conflate_buffered(&mut self, core: &mut Core, must_stop_reading: &impl Fn(&Core) -> bool) {
        let (now, is_strict) = (core.watch.moment().now, core.config.strict_budget);
        // A strict budget reads the clock after each record. In a refill, faster reading would leave the publisher less time to replace
        // the stale records before the socket is empty.
        let may_hurry = self
            .conflation(&mut core.table)
            .is_some_and(|it| !is_strict && !it.pacing().is_refilling() && it.advance(now) == Action::Read);
        let Some((buffer, unread)) = may_hurry.then(|| core.io.share_input(self.socket)).flatten() else {
            return;
        };
        let mut input = &buffer[unread];
        while envelopes::conflate(core, self.socket, self.index, &mut input, self.records) {
            step_done(core);
            if !core.rotation.may_read() || must_stop_reading(core) {
                break;
            }
            core.rotation.note_uncharged_step();
        }
        core.io.pool().give_back_read(buffer);
    }

    /// Delivers the record that has waited longest under `keep_latest`.
    fn deliver_latest(&mut self, core: &mut Core) {
        let Some(record) = sure(with_feed(core, self.index, Feed::take_latest).flatten()) else { return };
        subscribing::note_held_records(core, self.index);
        before_record(core, self.index, self.host);
        // A record that must wait for its `Gap` is held, and not put back. If a newer one could replace it meanwhile, the
        // host might get nothing but gaps.
        if let Offer::Hold(offered) = offer(core, self.account, &record) {
            let load = load_of(record.left());
            drop(core.rotation.hold_entry(offered, record, load));
            return;
        }
        deliver_records(core, self.index, &record, self.host, |_, _| Break(()));
        core.io.give_back(self.records, record);
        standby::report_caught_up(core, self.index);
    }

    #[inline]
    fn conflation<'t>(&self, table: &'t mut Table) -> Option<&'t mut Conflation<Inbound>> {
        sure(feed_of(table, self.index)?.conflation())
    }
}
