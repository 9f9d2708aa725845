//! Applies a drain, a stop or the removal of a listener or dialler to all links, in steps.
//!
//! To close thousands of sessions in one call would exceed the turn budget. So the call changes only the state of the
//! host or of the *group* (the listener or dialler), and begins a scan, which calls [`follow`] for each link. Other
//! code calls [`follow`] for a link that cannot wait for the scan, so it must be safe to repeat.

use super::{closing, draining, output};
use crate::clock::ClockTime;
use crate::collections::slots::Key;
use crate::collections::worklist::SCANNED_MAX;
use crate::state::Core;
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{Group, Stage};

/// Advances the scan until one link has needed work. At the end, frees the removed groups that have no open session.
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

/// Brings one link up to date with its group and the host. Returns whether a removal, drain or stop applies to it.
pub(crate) fn follow(core: &mut Core, key: Key) -> bool {
    let Some(link) = core.sessions.links.get(key) else { return false };
    let is_removed = core.sessions.groups.get(link.group).is_some_and(|group| group.is_removed);
    let is_leaving = core.sessions.is_leaving(key, core.host.state);
    match link.stage {
        Stage::Connecting | Stage::Opening { .. } if is_removed => closing::remove(core, key),
        // A stop lifts the limit on input after a close, so reading can go on to the peer's close.
        Stage::Closing(_) if link.reading.is_stopped => core.rotation.note_readable(link.socket),
        _ if draining::stays_open_at_stop(core, link) => draining::notify_dialled(core, key),
        _ if is_removed => {
            closing::close(core, key, SessionEnd::Stopped, "".into());
            output::flush(core, key);
        }
        _ if is_leaving => draining::notify_if_read(core, key),
        _ => {}
    }
    let deadline = match core.sessions.closes_at {
        Some(deadline) if core.sessions.links.get(key).is_some() => deadline,
        _ => return is_removed || is_leaving,
    };
    if deadline <= core.watch.moment().now {
        closing::end_at_stop(core, key);
    } else {
        // The stop's deadline replaces the link's own time-out even if it is later. So a slow peer can use all the time
        // that a drain has left to read the last frames.
        core.sessions.set_link_timer(key, deadline);
    }
    true
}

/// Removes the chosen listeners and diallers, and returns whether there was one. Their sessions end within this call,
/// or under a strict budget in later steps.
pub(crate) fn unregister(core: &mut Core, is_chosen: impl Fn(&Group) -> bool) -> bool {
    let was_there = mark_removed(core, is_chosen);
    while core.sessions.scan.is_under_way() && !core.io.shared.is_strict() {
        step(core);
    }
    was_there
}

/// Stops the chosen groups from accepting and dialling, and begins the scan. Returns whether there was one.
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
    // Without links, the scan may have no step that would free the groups.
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
