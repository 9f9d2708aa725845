//! Tells the host that the caller of an open request has given up: by a cancel record, or by the end of its connection or session.
//!
//! The host gets `Event::GivenUp` if it watches the request, or else `Event::Writable` if a piece of it was refused. A caller can leave with
//! thousands of requests, so one queued event stands for all of them, and yields theirs one by one.

use std::sync::Arc;

use crate::requests::ReplyToken;
use crate::requests::followed::{Caller, Entry, Name};
use crate::state::Core;
use crate::state::events::HostEvent;
use crate::state::ids::ConnectionIx;
use crate::state::peer::Peer;
use crate::wire::HostState;

/// Returns the name of an open request, if its caller still waits.
pub(crate) fn awaited(core: &Core, token: &ReplyToken) -> Option<Name> {
    let Some((owner, asked)) = core.replies.asked(token) else {
        let (owner, _) = core.sessions.replies.peek(token)?;
        return Some((Caller::Session(core.sessions.links.key_at(owner)?), token.id().number()));
    };
    let connection = core.table.get(ConnectionIx::of_number(owner))?;
    let is_given_up = connection.has_ended() || connection.calls.deadlines.is_given_up(&asked);
    (!is_given_up).then_some((Caller::Peer(connection.id.key()), asked.record))
}

/// Arranges for `Event::GivenUp`. After the stop, no event can come.
pub(crate) fn watch(core: &mut Core, token: &ReplyToken) {
    let reply = token.id();
    match awaited(core, token) {
        Some(name) => core.followed.entry(name, reply).is_watched = true,
        None if core.host.state == HostState::Stopped => {}
        None => core.emit(HostEvent::GivenUp(reply)),
    }
}

/// Ends the events about a request of a peer, which has been answered.
#[cold]
pub(super) fn end(core: &mut Core, index: ConnectionIx, record: u64) {
    if let Some(connection) = core.table.get(index) {
        core.followed.remove((Caller::Peer(connection.id.key()), record));
    }
}

/// Reports a request that a cancel record has named. Returns whether its stream had begun.
pub(super) fn cancel(core: &mut Core, index: ConnectionIx, record: u64) -> bool {
    let Some(connection) = core.table.get(index) else { return false };
    let Some(entry) = core.followed.remove((Caller::Peer(connection.id.key()), record)) else {
        return false;
    };
    let peer = connection.peer.clone();
    if let Some(event) = last_event(&entry, peer.as_ref()) {
        core.emit(event);
    }
    entry.producer.is_some_and(|it| it.has_begun())
}

/// Reports all requests of a connection that has ended. `index` is its application lane.
pub(super) fn lose_peer(core: &mut Core, index: ConnectionIx) {
    if let Some(connection) = core.table.get(index).filter(|_| !core.followed.is_empty()) {
        lose(core, Caller::Peer(connection.id.key()), connection.peer.clone());
    }
}

pub(super) fn lose(core: &mut Core, caller: Caller, peer: Option<Arc<Peer>>) {
    if core.followed.first_of(caller).is_some() {
        core.emit(HostEvent::CallerGone(caller, peer));
    }
}

/// Takes one step for the `HostEvent::CallerGone` at the head of the queue. Returns `None` when that stands for no more requests.
pub(crate) fn report_next(core: &mut Core) -> Option<HostEvent> {
    let Some(HostEvent::CallerGone(caller, peer)) = core.events.first() else { return None };
    let entry = core.followed.remove(core.followed.first_of(*caller)?)?;
    let event = last_event(&entry, peer.as_ref());
    // The placeholder reaches no handler.
    Some(event.unwrap_or(HostEvent::CallerGone(*caller, None)))
}

fn last_event(entry: &Entry, peer: Option<&Arc<Peer>>) -> Option<HostEvent> {
    if entry.is_watched {
        return Some(HostEvent::GivenUp(entry.reply));
    }
    entry.producer?.awaits.and(peer).map(|peer| HostEvent::StreamWritable(Arc::clone(peer), entry.reply))
}
