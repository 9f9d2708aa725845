//! Accepts connections for the direct transport and for sessions, and evicts or times out *pending connections*: those
//! whose handshake is incomplete. `io::pending` has their slots and deadlines, and chooses whom to evict.
//!
//! A pending connection may only seem idle, because its input has arrived but no poll has reported it yet. So none is
//! evicted or timed out without a [final read](final_read) of what has arrived. A watermark bounds that read, so a peer
//! cannot keep its slot by trickling bytes.

use super::session;
use crate::collections::slots::Key;
use crate::io::tcp::Stream;
use crate::io::{Owner, PENDING_MAX, PendingConnection};
use crate::state::Core;
use crate::state::schedule::{DueReason, Need};

/// Why a pending connection is about to be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cause {
    Eviction,
    TimeOut,
}

/// Lets a listener accept one connection, if it has a free slot or can evict an idle pending connection.
pub(super) fn accept(core: &mut Core, acceptor: Key) {
    let Some(owner) = core.io.shared.acceptors.begin(acceptor) else { return };
    let slots = match owner {
        Owner::Sockets(_) => PENDING_MAX,
        Owner::Sessions(group) => PENDING_MAX + core.sessions.groups[group.index()].free_slots(),
    };
    let find_slot =
        |core: &mut Core| core.io.shared.acceptors.find_slot(acceptor, slots, &core.watch.moment());
    let vacancy = find_slot(core);
    if let Some(idlest) = vacancy.evictable() {
        let is_read = final_read(core, idlest, Cause::Eviction);
        // If the read is unfinished, or has advanced or ended that handshake, choose again in another step.
        if !is_read || find_slot(core) != vacancy {
            return core.io.shared.acceptors.wake(acceptor);
        }
    }
    let has_slot = vacancy.has_slot();
    let has_accepted = match owner {
        Owner::Sockets(_) if !has_slot => false,
        Owner::Sockets(listener) => core.io.accept(listener, acceptor),
        Owner::Sessions(group) => session::accepting::step(core, group, has_slot),
    };
    // Evict last, because only a successful accept shows that another connection needs the slot.
    if has_accepted && let Some(idlest) = vacancy.evictable() {
        evict(core, idlest);
    }
}

fn evict(core: &mut Core, who: PendingConnection) {
    core.stats.counters.evictions += 1;
    match who {
        PendingConnection::Link(key) => core.io.cut_off(key),
        PendingConnection::Session(key) => session::handshake::evict(core, key),
    }
}

/// Returns when [`time_out`] has work: at the earliest deadline of a pending connection.
pub(super) fn need(core: &Core) -> Need {
    Need::due(core.io.shared.acceptors.first_pending().map(|first| {
        let reason =
            if let PendingConnection::Link(_) = first.who { DueReason::Watch } else { DueReason::Session };
        (core.watch.moment().watches(first.until), reason)
    }))
}

/// Times out the pending connection with the earliest deadline, after its final read.
pub(super) fn time_out(core: &mut Core) {
    let Some(who) = core.io.shared.acceptors.first_pending().map(|first| first.who) else { return };
    let now = core.watch.moment().watched;
    let is_read = final_read(core, who, Cause::TimeOut);
    // The read may have completed the handshake, or moved its deadline.
    if is_read && core.io.shared.acceptors.pending_connection(who).is_some_and(|it| it.until <= now) {
        match who {
            PendingConnection::Link(key) => core.io.time_out(key),
            PendingConnection::Session(key) => session::handshake::time_out(core, key),
        }
    }
}

/// Takes one step of the final read of a pending connection, whether or not a poll has reported input. The first step
/// sets the watermark. Returns whether the read is finished.
fn final_read(core: &mut Core, who: PendingConnection, cause: Cause) -> bool {
    let Some(input) = stream(core, who) else { return true };
    let before = input.position();
    let earlier = core.io.shared.acceptors.pending_connection(who).and_then(|entry| entry.watermark);
    let watermark = earlier.unwrap_or_else(|| input.watermark());
    match who {
        // After the deadline, `io` does not begin a TLS handshake, which would cost a signature and complete nothing.
        PendingConnection::Link(key) => core.io.step_pending(key, cause == Cause::TimeOut),
        PendingConnection::Session(key) => session::accepting::step_pending(core, key),
    }
    // A step that consumes nothing ends the read, too. Otherwise input that the handshake cannot use would keep it
    // going for ever.
    let after = stream(core, who).map(Stream::position);
    let is_unfinished = after.is_some_and(|after| before < after && after < watermark);
    core.io.shared.acceptors.set_watermark(who, is_unfinished.then_some(watermark));
    !is_unfinished
}

fn stream(core: &Core, who: PendingConnection) -> Option<&Stream> {
    match who {
        PendingConnection::Link(key) => core.io.stream(key),
        PendingConnection::Session(key) => core.sessions.links.get(key).map(|link| &link.stream),
    }
}
