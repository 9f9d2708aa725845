//! Acts on each frame that a session receives: restarts the session's timers, handles control frames, refuses work that
//! the host's state forbids, and matches responses to requests. `turn/sessions.rs` passes the result to the host.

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
    /// An error for one of the host's requests, or with `None`, for the session as a whole.
    Error(Option<RequestId>),
}

/// Acts on one frame. Returns what the host must get for it, if anything.
#[inline(always)]
pub(crate) fn take(core: &mut Core, key: Key, frame: &Frame<'_>) -> Option<ForHost> {
    let Some((SessionLink { stage: Stage::Open(open), progress, writing, .. }, group)) =
        core.sessions.open(key)
    else {
        take_late(core, key, frame.kind, frame.packet.name());
        return None;
    };
    let state = group.state(core.host.state);
    // No reply can follow a closing notice, so the session keeps draining even if the host serves again.
    let state = if open.notice.is_some() && state.takes_work() { HostState::Draining } else { state };
    let now = core.watch.moment().watched;
    let is_dialled = !group.is_listener();
    progress.heard_at = now;
    open.unanswered_pings = 0;
    open.unfinished_since = None;
    // Heartbeats must not keep an idle session open.
    if frame.kind != Kind::Control {
        open.active_at = now;
        group.totals.received.count(frame.packet.payload().len());
    }
    match frame.kind {
        Kind::Control => take_control(core, key, frame.packet.name(), frame.packet.payload()),
        // Messages are still delivered in a drain: a client learns of the drain only by the closing notice, and would
        // never learn that a message was dropped.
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
            // A server that holds our requests may neither read nor send pongs. Its responses show that it makes
            // progress, so they restart the write time-out.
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

/// Handles a frame that arrives after its session has closed. A message or request counts as unhandled, and a pong
/// shows that the peer is still reading the last frames.
///
/// It takes the fields by value, because a reference would force every frame of the fast path out of the registers.
#[cold]
fn take_late(core: &mut Core, key: Key, kind: Kind, name: &str) {
    core.stats.counters.unhandled += u64::from(matches!(kind, Kind::Send | Kind::Request(_)));
    if kind == Kind::Control && name == PONG {
        core.sessions.links[key.index()].progress.pong_at = Some(core.watch.moment().watched);
    }
}

/// Returns whether a frame is a valid ping or pong. Only these may overtake a held request.
pub(crate) fn is_heartbeat(frame: &Frame<'_>) -> bool {
    frame.kind == Kind::Control
        && matches!(frame.packet.name(), PING | PONG)
        && frame.packet.payload().is_empty()
}

#[cold]
fn take_control(core: &mut Core, key: Key, name: &str, payload: &[u8]) {
    let link = &mut core.sessions.links[key.index()];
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
        // An unknown control frame is ignored, but counts as a packet. Otherwise an unauthenticated peer could keep
        // restarting its login timer with large ones that wait for memory.
        _ => {
            if let Some(open) = link.open_mut() {
                open.active_at = core.watch.moment().watched;
            }
        }
    }
}

/// Closes a session whose peer has violated the protocol. Its further input is discarded without being parsed.
#[cold]
pub(crate) fn protocol_error(core: &mut Core, key: Key, text: &'static str) {
    let was_open = closing::close(core, key, SessionEnd::Protocol, text.into());
    core.stats.counters.protocol_errors += u64::from(was_open);
    input::discard(core, key);
}
