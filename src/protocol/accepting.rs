//! Accepting connections, for the direct transport and for sessions, and the end of pending connections that give way or take too long.

use super::session;
use crate::collections::slots::Key;
use crate::io::tcp::Stream;
use crate::io::{Owner, PENDING_MAX, PendingConnection};
use crate::state::Core;
use crate::state::schedule::{DueReason, Need};

/// Lets a listener accept one connection, if it has a slot or a pending connection gives way.
pub(super) fn accept(core: &mut Core, acceptor: Key) {
    let Some(owner) = core.io.shared.acceptors.begin(acceptor) else { return };
    let slots = match owner {
        Owner::Sockets(_) => PENDING_MAX,
        Owner::Sessions(group) => PENDING_MAX + core.sessions.groups[group.index()].free_slots(),
    };
    let find_slot =
        |core: &mut Core| core.io.shared.acceptors.find_slot(acceptor, slots, &core.watch.moment());
    let (has_slot, idlest) = find_slot(core);
    if idlest.is_some_and(|who| !has_read(core, who, false) || find_slot(core).1 != idlest) {
        return core.io.shared.acceptors.wake(acceptor);
    }
    let has_accepted = match owner {
        Owner::Sockets(listener) => has_slot && core.io.accept(listener),
        Owner::Sessions(group) => session::accepting::step(core, group, has_slot),
    };
    let Some(idlest) = idlest.filter(|_| has_accepted) else { return };
    core.stats.counters.evictions += 1;
    match idlest {
        PendingConnection::Link(key) => core.io.cut_off(key),
        PendingConnection::Session(key) => session::handshake::drop_bad(core, key),
    }
}

/// Returns when the time of the first pending connection is over.
pub(super) fn need(core: &Core) -> Need {
    Need::due(core.io.shared.acceptors.first_pending().map(|first| {
        let reason =
            if let PendingConnection::Link(_) = first.who { DueReason::Watch } else { DueReason::Session };
        (core.watch.moment().watches(first.until), reason)
    }))
}

/// Ends that pending connection, unless what has arrived takes it further.
pub(super) fn time_out(core: &mut Core) {
    let Some(who) = core.io.shared.acceptors.first_pending().map(|first| first.who) else { return };
    let now = core.watch.moment().watched;
    if has_read(core, who, true)
        && core.io.shared.acceptors.pending_connection(who).is_some_and(|it| it.until <= now)
    {
        match who {
            PendingConnection::Link(key) => core.io.time_out(key),
            PendingConnection::Session(key) => session::handshake::time_out(core, key),
        }
    }
}

/// Takes a step with the input of a pending connection that is about to end, whether or not a poll has reported it. Returns whether that
/// input is read up to its watermark, or is of no use.
fn has_read(core: &mut Core, who: PendingConnection, is_late: bool) -> bool {
    let Some((before, watermark)) = stream(core, who).map(|stream| {
        let watermark = core.io.shared.acceptors.pending_connection(who).and_then(|it| it.watermark);
        (stream.position(), watermark.unwrap_or_else(|| stream.watermark()))
    }) else {
        return true;
    };
    match who {
        PendingConnection::Link(key) => core.io.step_pending(key, is_late),
        PendingConnection::Session(key) => session::accepting::step_pending(core, key),
    }
    let is_left =
        stream(core, who).is_some_and(|stream| (before + 1..watermark).contains(&stream.position()));
    core.io.shared.acceptors.set_watermark(who, is_left.then_some(watermark));
    !is_left
}

fn stream(core: &Core, who: PendingConnection) -> Option<&Stream> {
    match who {
        PendingConnection::Link(key) => core.io.stream(key),
        PendingConnection::Session(key) => core.sessions.links.get(key).map(|link| &link.stream),
    }
}
