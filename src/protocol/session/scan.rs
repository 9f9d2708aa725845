//! The scan over all sessions. A drain, a stop or the removal of a listener counts at once. The scan then brings each link
//! up to date, in steps.

use super::{closing, draining, output};
use crate::clock::ClockTime;
use crate::collections::slots::Key;
use crate::collections::worklist::SCANNED_MAX;
use crate::state::Core;
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{Group, Stage};

/// Goes on to the next link that is not up to date. At the end, frees the listeners and diallers that were removed.
pub(crate) fn step(core: &mut Core) {
    for _ in 0..SCANNED_MAX {
        let Some(index) = core.sessions.scan.next() else { break };
        if core.sessions.links.key_at(index).is_some_and(|key| follow(core, key)) {
            break;
        }
    }
    if !core.sessions.scan.is_under_way() {
        core.sessions.groups.retain(|group| !group.is_removed || group.open > 0);
    }
}

/// Brings one link up to date. Returns whether it may not have been.
pub(crate) fn follow(core: &mut Core, key: Key) -> bool {
    let Some(link) = core.sessions.links.get(key) else { return false };
    let is_removed = core.sessions.groups.get(link.group).is_some_and(|group| group.is_removed);
    let is_leaving = core.sessions.is_leaving(key, core.host.state);
    match link.stage {
        Stage::Connecting | Stage::Opening { .. } if is_removed => closing::remove(core, key),
        Stage::Closing(_) if link.reading.is_stopped => core.rotation.note_readable(link.socket),
        _ if draining::stays_open_at_stop(core, link) => draining::notify_dialled(core, key),
        _ if is_removed => {
            closing::close(core, key, SessionEnd::Stopped, "".into());
            output::flush(core, key);
        }
        _ if is_leaving => draining::notify_if_read(core, key),
        _ => {}
    }
    match core.sessions.closes_at.filter(|_| core.sessions.links.get(key).is_some()) {
        Some(at) if at <= core.watch.moment().now => closing::end_at_stop(core, key),
        Some(at) => core.sessions.set_link_timer(key, at),
        None => return is_removed || is_leaving,
    }
    true
}

/// Removes the chosen listeners and diallers, and ends their sessions. Returns whether there was one.
pub(crate) fn unregister(core: &mut Core, is_chosen: impl Fn(&Group) -> bool) -> bool {
    let was_there = mark_removed(core, is_chosen);
    while core.sessions.scan.is_under_way() && !core.io.shared.is_strict() {
        step(core);
    }
    was_there
}

fn mark_removed(core: &mut Core, is_chosen: impl Fn(&Group) -> bool) -> bool {
    let chosen: Vec<Key> =
        core.sessions.registered().filter(|(_, it)| is_chosen(it)).map(|(key, _)| key).collect();
    for key in &chosen {
        let group = &mut core.sessions.groups[key.index()];
        group.is_removed = true;
        if let Some(socket) = group.port().and_then(|port| port.socket.take()) {
            core.io.tcp().close_listener(socket);
        }
        core.sessions.wakes.remove(key.index());
    }
    core.sessions.drains.retain(|(key, _)| !chosen.contains(key));
    core.sessions.begin_scan();
    if core.sessions.links.is_empty() {
        core.sessions.groups.retain(|group| !group.is_removed);
    }
    !chosen.is_empty()
}

/// Begins to end all sessions. Their sockets close at `until` at the latest.
pub(crate) fn stop(core: &mut Core, until: ClockTime) {
    core.sessions.closes_at = Some(core.sessions.closes_at.map_or(until, |earlier| earlier.min(until)));
    core.sessions.draining.clear();
    mark_removed(core, |_| true);
}
