//! The loop over the messages of a batch. It is the only part of a turn that is compiled for each type of host, so that the
//! handler can be inlined.

use super::events::ToHost;
use super::panics;
use crate::host::{Event, Host, Outbox};
use crate::io::Walk;
use crate::name::TopologyName;
use crate::protocol::receiving::intake::step_done;
use crate::protocol::receiving::records;
use crate::rotation::Load;
use crate::state::Core;
use crate::state::connection::is_same_head;
use crate::state::ids::ConnectionIx;
use crate::state::peer::Peer;
use crate::task::{Task, Tasks};
use crate::wire::credit::cost;
use crate::wire::{Name, Record};

/// A handler that changes what a message means also gives work to one of these: it ends a connection, begins a scan or causes an
/// event.
const INVALIDATING_TASKS: Tasks =
    Tasks::of(&[Task::Scan, Task::Events, Task::HalfClosed, Task::Closes, Task::Sweep]);

/// Messages of one part that have the same `head`, and may be handled before the caps must be checked again.
pub(crate) struct Run<'a, 'w> {
    core: &'a mut Core,
    walk: &'a mut Walk<'w>,
    index: ConnectionIx,
    peer: &'a Peer,
    channel: Option<&'a str>,
    head: &'a [u8],
    part_bytes_max: usize,
    limit: Load,
}

impl Run<'_, '_> {
    /// Returns how many messages the host has got, their bytes, and whether the batch has records left.
    #[inline]
    pub(super) fn deliver<H: Host + ?Sized>(self, host: &mut H) -> (u32, u64, bool) {
        let Self { core, walk, index, peer, channel, head, part_bytes_max, limit } = self;
        let (mut outbox, mut is_first) = (Outbox::in_turn(core), true);
        walk.take_run(head.len(), (limit.records, limit.bytes), |next, parts| {
            let is_alike =
                is_same_head(head, next) && parts.get(0).is_some_and(|part| part.len() <= part_bytes_max);
            if !(is_alike && (outbox.core.schedule.pending_set.tasks() & INVALIDATING_TASKS).is_empty()) {
                return false;
            }
            records::count_fast_path(outbox.core, index, std::mem::take(&mut is_first));
            panics::catch(&mut outbox, |outbox| {
                host.on_event(Event::Message { peer, channel, parts }, outbox);
            });
            true
        })
    }
}

/// Delivers the next records of a batch while they are messages of one part, like the last one. They are charged in runs,
/// which costs less. Returns whether the batch has records left.
pub(super) fn serve_fast_path(
    core: &mut Core,
    index: ConnectionIx,
    walk: &mut Walk<'_>,
    host: &mut ToHost<'_>,
) -> bool {
    let head = walk.record().head;
    if walk.record().parts.len() != 1 || core.is_in_the_way() {
        return true;
    }
    let usual = core.table.get(index).filter(|it| {
        records::takes_fast_path(&core.topologies, it, walk.record()) && !core.is_paused(it.topology)
    });
    let Some(account) = usual.map(|it| it.account) else { return true };
    let Some(peer) = core.peer_of(index) else { return true };
    let channel = channel_name(&peer, Record::channel_of(head));
    let part_bytes_max = records::bytes_max(core, index).saturating_sub(head.len());
    // Only the announcements from now on tell of a change.
    let earlier = core.schedule.pending_set.tasks() & INVALIDATING_TASKS;
    core.schedule.pending_set.replace(core.schedule.pending_set.tasks().without(INVALIDATING_TASKS));
    let has_more = loop {
        let limit = core.rotation.run_max(account);
        core.handler.message_from = Some(index);
        let run = Run { core, walk, index, peer: &peer, channel, head, part_bytes_max, limit };
        let (records, bytes, has_more) = host.host.on_messages(run);
        core.handler.message_from = None;
        if records > 0 {
            records::refund_fast_path(core, index, u64::from(records) * cost(0, 1) + bytes);
            core.rotation.charge_run(account, Load { records, bytes });
        }
        if records == 0 || !has_more {
            break has_more;
        }
        step_done(core);
    };
    core.schedule.pending_set.announce(earlier);
    core.receiving.last_peer = Some(peer);
    has_more
}

#[inline]
pub(super) fn channel_name<'a>(peer: &'a Peer, channel: Option<Name<'a>>) -> Option<&'a str> {
    match peer.topology() {
        // The channel is the server's own, so use its name. The record's bytes would need another UTF-8
        // check.
        TopologyName::ClientServer(name) => channel.map(|_| name.as_str()),
        _ => channel.map(Name::as_str),
    }
}
