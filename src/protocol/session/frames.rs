//! The effect of each frame that arrives on an open session.

use super::{calls, closing, input, output};
use crate::collections::slots::Key;
use crate::requests::{ReplyToken, RequestId};
use crate::state::Core;
use crate::state::session_view::SessionEnd;
use crate::state::sessions::{SessionLink, Stage};
use crate::wire::session::{self, CLOSING, Frame, Kind, PING, PONG};
use crate::wire::{DeclineReason, HostState};

/// What the host gets for a frame.
pub(crate) enum ForHost {
    Message,
    Request(ReplyToken),
    Response(RequestId),
    Error(Option<RequestId>),
}

#[inline(always)]
pub(crate) fn take(core: &mut Core, key: Key, frame: &Frame<'_>) -> Option<ForHost> {
    let Some((SessionLink { stage: Stage::Open(open), progress, writing, .. }, group)) =
        core.sessions.open(key)
    else {
        take_late(core, key, frame.kind, frame.packet.name());
        return None;
    };
    let state = group.state(core.host.state);
    let state = if open.notice.is_some() && state.takes_work() { HostState::Draining } else { state };
    let (now, is_dialled) = (core.watch.moment().watched, !group.is_listener());
    (progress.heard_at, open.unanswered_pings, open.unfinished_since) = (now, 0, None);
    if frame.kind != Kind::Control {
        open.active_at = now;
        group.totals.received.count(frame.packet.payload().len());
    }
    match frame.kind {
        Kind::Control => take_control(core, key, frame.packet.name(), frame.packet.payload()),
        // A client learns of a drain only by the closing notice.
        Kind::Send if state.takes_work() || state.is_leaving() || is_dialled => {
            return Some(ForHost::Message);
        }
        Kind::Send => core.stats.counters.work_refused += 1,
        Kind::Request(sequence) if state.takes_work() => {
            match core.sessions.replies.open(key.index(), sequence.get()) {
                Ok(token) => return Some(ForHost::Request(token)),
                Err(_) => calls::decline(core, key, sequence, DeclineReason::CapacityExceeded),
            }
        }
        Kind::Request(sequence) => {
            core.stats.counters.work_refused += 1;
            calls::decline(
                core,
                key,
                sequence,
                if state.is_leaving() { DeclineReason::ShuttingDown } else { DeclineReason::Unavailable },
            );
        }
        Kind::Error(None) => return is_dialled.then_some(ForHost::Error(None)),
        Kind::Response(sequence) | Kind::Error(Some(sequence)) => {
            let is_socket_full = writing.full_since.is_some();
            let request = core.sessions.requests.complete(sequence.get(), key.index());
            // A server that holds requests sends no pongs, but its answers show that it goes on.
            if is_socket_full && request.is_some() {
                core.sessions.links[key.index()].writing.full_since = Some(now);
            }
            match request {
                Some(request) if frame.kind == Kind::Response(sequence) => {
                    return Some(ForHost::Response(request));
                }
                Some(request) => return Some(ForHost::Error(Some(request))),
                None => core.stats.counters.late_replies += 1,
            }
        }
    }
    None
}

/// Takes a frame of a session that is closed. A reference to the frame would force every frame out of the registers.
#[cold]
fn take_late(core: &mut Core, key: Key, kind: Kind, name: &str) {
    core.stats.counters.unhandled += u64::from(matches!(kind, Kind::Send | Kind::Request(_)));
    if kind == Kind::Control && name == PONG {
        core.sessions.links[key.index()].progress.pong_at = Some(core.watch.moment().watched);
    }
}

/// Returns whether a frame may overtake those that are held.
pub(crate) fn is_heartbeat(frame: &Frame<'_>) -> bool {
    frame.kind == Kind::Control
        && matches!(frame.packet.name(), PING | PONG)
        && frame.packet.payload().is_empty()
}

#[cold]
fn take_control(core: &mut Core, key: Key, name: &str, payload: &[u8]) {
    let (link, now) = (&mut core.sessions.links[key.index()], core.watch.moment().watched);
    match name {
        PING | PONG if !payload.is_empty() => protocol_error(core, key, "a heartbeat has a payload"),
        PING => output::pong(core, key),
        PONG => link.note_pong(&core.watch.moment()),
        CLOSING => match session::parse_closing(payload) {
            Some((reason, text)) => {
                closing::close(core, key, SessionEnd::PeerClosed(reason), text.to_owned().into());
            }
            None => protocol_error(core, key, "the closing notice is not valid"),
        },
        // It may be large, so it must spend a stranger's time like any other packet.
        _ => link.open_mut().into_iter().for_each(|open| open.active_at = now),
    }
}

/// Closes a session whose other end has broken the protocol. Its further input is not read as frames.
#[cold]
pub(crate) fn protocol_error(core: &mut Core, key: Key, text: &'static str) {
    core.stats.counters.protocol_errors +=
        u64::from(closing::close(core, key, SessionEnd::Protocol, text.into()));
    input::discard(core, key);
}
