//! A session's share of the rotation. Frames are handled where they were read. Only what is left at the end of the
//! share is copied.

use std::ops::Range;

use super::events::ToHost;
use crate::collections::slots::Key;
use crate::host::{Event, SessionEvent, SessionOutcome, Slot, Unclaimed};
use crate::protocol::receiving::intake::{flush_first, step_done};
use crate::protocol::session::frames::ForHost;
use crate::protocol::session::scan;
use crate::protocol::session::{calls, closing, frames, handshake, input, output};
use crate::requests::deadlines::StatusNanos;
use crate::rotation::AccountKey;
use crate::state::Core;
use crate::state::session_view::Session;
use crate::state::sessions::Sessions;
use crate::state::sessions::{Backlog, Fit, InputEnd, READ_BYTES, Stage};
use crate::wire::session::websocket::{End, WebSocket};
use crate::wire::session::{self, Frame};

/// Serves the connection with this index.
#[inline(never)]
pub(super) fn serve(core: &mut Core, index: u32, host: &mut ToHost<'_>) {
    let Some((key, link)) = core.sessions.links.entry_at(index) else { return };
    let mut scratch = core.sessions.scratch.take().unwrap_or_else(|| Box::new([0; READ_BYTES]));
    if link.open().is_none() || core.sessions.scan.is_under_way() {
        advance_handshake(core, key, &mut *scratch);
    }
    serve_frames(core, key, &mut *scratch, host);
    core.sessions.scratch = Some(scratch);
    step_done(core);
}

/// Takes the steps of a link that is no open session.
#[cold]
fn advance_handshake(core: &mut Core, key: Key, scratch: &mut [u8]) {
    close_if_removed(core, key);
    while core.rotation.may_read() && core.sessions.links.get(key).is_some_and(|it| it.awaited().is_some()) {
        if !handshake::advance(core, key, scratch) {
            core.rotation.emptied();
        }
        core.rotation.note_unknown_sender();
        step_done(core);
    }
}

/// Closes a link whose listener or dialler is gone, if the scan has not come to it yet.
#[inline]
fn close_if_removed(core: &mut Core, key: Key) {
    let is_removed = |sessions: &Sessions| {
        sessions
            .links
            .get(key)
            .filter(|link| !link.is_closing())
            .and_then(|link| sessions.groups.get(link.group))
            .is_some_and(|it| it.is_removed)
    };
    if core.sessions.scan.is_under_way() && is_removed(&core.sessions) {
        scan::follow(core, key);
    }
}

#[inline]
fn serve_frames(core: &mut Core, key: Key, scratch: &mut [u8], host: &mut ToHost<'_>) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let session = link.session.clone();
    let session = session.as_deref();
    let mut has_rest = !link.input.is_empty();
    let mut is_emptied = false;
    let mut bytes_read = 0;
    while core.rotation.may_read() {
        if has_rest {
            has_rest = handle_rest(core, key, session, host);
        }
        // The rotation is charged only for whole frames, and one frame can be larger than a share.
        if !core.rotation.may_read() || !is_emptied && bytes_read >= core.config.share_bytes_max {
            break;
        }
        let (bytes, range) = if is_emptied { (0, 0..0) } else { read(core, key, scratch, &mut is_emptied) };
        if bytes == 0 {
            return end_share(core, key, has_rest);
        }
        bytes_read += bytes as u64;
        let new = &scratch[range];
        // New bytes that continue an earlier rest must join it first.
        let used = if has_rest { 0 } else { handle_frames(core, key, session, (new, is_emptied), host) };
        if is_emptied && used == new.len() && !has_rest {
            return end_share(core, key, false);
        }
        has_rest |= keep_rest(core, key, new, used);
    }
}

/// Keeps the bytes of a read that are not `used`. Returns whether there are any.
#[inline(never)]
fn keep_rest(core: &mut Core, key: Key, new: &[u8], used: usize) -> bool {
    let Some(link) = core.sessions.links.get_mut(key) else { return count_lost(core, &new[used..]) };
    link.input.append(&new[used..], core.io.pool());
    input::update_reservation(core, key, 0);
    // A read that has completed no frame is charged to nobody, but its time counts.
    if used == 0 {
        core.rotation.note_unknown_sender();
        step_done(core);
    }
    used < new.len()
}

/// Counts the packets that were read for a session whose socket a handler has closed. Returns that no bytes are left.
#[cold]
fn count_lost(core: &mut Core, rest: &[u8]) -> bool {
    core.stats.counters.unhandled += session::count_packets(rest, u32::MAX).0;
    false
}

/// Handles the frames that earlier reads have left. Returns whether bytes are still left.
#[inline(never)]
fn handle_rest(core: &mut Core, key: Key, session: Option<&Session>, host: &mut ToHost<'_>) -> bool {
    let Some(link) = core.sessions.links.get_mut(key) else { return false };
    let mut rest = std::mem::take(&mut link.input);
    link.open_mut().into_iter().for_each(|open| open.is_holding = false);
    let used = handle_frames(core, key, session, (rest.bytes(), false), host);
    rest.consume(used, core.io.pool());
    let Some(link) = core.sessions.links.get_mut(key) else {
        count_lost(core, rest.bytes());
        rest.clear(core.io.pool());
        return false;
    };
    link.reading.scanned = link.reading.scanned.saturating_sub(used);
    link.reading.taken += used as u64;
    // Shrinking copies the rest, so it pays only when most of the buffer is free.
    if used > rest.len() && link.limits.input_budget_bytes.is_some() {
        rest.shrink(Fit::Tight, core.io.pool());
    }
    if link.is_holding() {
        take_heartbeats(core, key, &mut rest);
    }
    let has_rest = !rest.is_empty();
    core.sessions.links[key.index()].input = rest;
    input::update_reservation(core, key, used);
    has_rest
}

/// Acts on the pings and pongs behind a held request while the share lasts, and takes them out of the input.
#[cold]
fn take_heartbeats(core: &mut Core, key: Key, rest: &mut Backlog) {
    while core.rotation.may_read() {
        let link = &mut core.sessions.links[key.index()];
        let at = link.reading.scanned;
        let Ok(Some(frame)) = session::parse(&rest.bytes()[at..], link.limits.payload_bytes_max) else {
            return;
        };
        let is_held_request = at == 0;
        if is_held_request || !frames::is_heartbeat(&frame) {
            link.reading.scanned += frame.bytes;
            continue;
        }
        core.rotation.charge_read(link.account, frame.bytes as u64);
        frames::take(core, key, &frame);
        rest.cut_out(at..at + frame.bytes);
        step_done(core);
    }
}

/// Ends a share that has nothing more to read.
#[inline]
fn end_share(core: &mut Core, key: Key, has_rest: bool) {
    if has_rest && !note_rest(core, key) {
        return;
    }
    if core.sessions.is_leaving(key, core.host.state) {
        core.sessions.draining.insert(key);
    }
    if core.rotation.emptied() {
        core.sessions.links.get_mut(key).into_iter().for_each(|link| link.stream.clear_watermark());
    }
}

/// Notes that input waits in a link. A frame's time runs only while the engine would read its rest. Returns false if a held
/// request has just got room.
#[inline(never)]
fn note_rest(core: &mut Core, key: Key) -> bool {
    let Some(link) = core.sessions.links.get_mut(key) else { return true };
    link.input.shrink(Fit::Mapped, core.io.pool());
    let Stage::Open(open) = &mut link.stage else { return true };
    let since = open.unfinished_since.unwrap_or(core.watch.moment().watched);
    open.unfinished_since = (!open.is_holding && !link.reading.is_stopped).then_some(since);
    let has_got_room = open.is_holding && open.overdraft == 0;
    !has_got_room
}

/// Reads once. Returns how many bytes came, and the place of the session's own among them. A short read has emptied
/// the socket, unless the end of the input follows.
#[inline]
fn read(core: &mut Core, key: Key, mut into: &mut [u8], is_emptied: &mut bool) -> (usize, Range<usize>) {
    let Some(mut link) = core.sessions.links.get_mut(key) else { return (0, 0..0) };
    if link.reading.is_throttled {
        into = &mut into[..input::read_limit(core, key)];
        link = &mut core.sessions.links[key.index()];
        if into.is_empty() {
            return (0, 0..0);
        }
    }
    // All that came before the end of a WebSocket is handled by now, unless it is held.
    let end = link.websocket.as_ref().and_then(|websocket| websocket.end());
    if let (Some(End::Broken(text)), false) = (end, link.is_holding()) {
        frames::protocol_error(core, key, text);
        let Some(again) = core.sessions.links.get_mut(key) else { return (0, 0..0) };
        link = again;
    }
    // Held requests put off the close, so until then a broken WebSocket only brings no more.
    let has_ended = end.is_some_and(|end| end == End::Closed || link.is_holding());
    let Some(bytes) = (if has_ended { None } else { link.stream.read(into) }) else {
        link.reading.is_stopped = link.is_holding();
        if !link.is_holding() {
            closing::input_ended(core, key);
        }
        return (0, 0..0);
    };
    let end_follows = link.reading.end != InputEnd::Unknown;
    *is_emptied = bytes < into.len() && !end_follows && !link.stream.holds_input();
    let (range, websocket) =
        (link.decode(&mut into[..bytes], core.watch.moment().watched), link.websocket.as_deref());
    *is_emptied &= websocket.is_none_or(|websocket| websocket.end().is_none());
    if websocket.is_some_and(WebSocket::owes_pong) {
        output::websocket_pong(core, key);
    }
    (bytes, range)
}

/// Handles the whole frames of `input` while the share lasts. Returns how many bytes are used up. If that is all, and
/// the input `is_last`, the step of the last frame ends with the service.
#[inline(always)]
fn handle_frames(
    core: &mut Core,
    key: Key,
    session: Option<&Session>,
    (input, is_last): (&[u8], bool),
    host: &mut ToHost<'_>,
) -> usize {
    let mut used = 0;
    while used < input.len() && core.rotation.may_read() {
        if !core.events.is_empty() || core.sessions.scan.is_under_way() {
            // The host may close this session or its listener during the waiting events.
            let Some(link) = core.sessions.links.get(key) else { break };
            host.make_way(core, link.account, &|core| close_if_removed(core, key));
            if !core.rotation.may_read() {
                break;
            }
        }
        let Some(link) = core.sessions.links.get(key) else { break };
        let Some(session) = session.filter(|_| link.session.is_some()) else {
            charge_discarded(core, link.account, input.len() - used);
            return input.len();
        };
        let (account, payload_bytes_max) = (link.account, link.limits.payload_bytes_max);
        if !link.output.is_empty() && calls::holds_request(core, key, &input[used..]) {
            break;
        }
        match session::parse(&input[used..], payload_bytes_max) {
            Ok(None) => break,
            Ok(Some(frame)) => {
                core.rotation.charge_read(account, frame.bytes as u64);
                used += frame.bytes;
                handle(core, session, frame, host);
                let is_first = used == frame.bytes;
                if !is_last || used < input.len() {
                    step_done(core);
                } else if is_first {
                    flush_first(core, true);
                }
            }
            Err(text) => {
                let text = handshake::note_unwanted_tls(core, key, &input[used..]).unwrap_or(text);
                frames::protocol_error(core, key, text);
                return input.len();
            }
        }
    }
    used
}

/// Charges bytes that are no longer read as frames.
#[cold]
fn charge_discarded(core: &mut Core, account: AccountKey, bytes: usize) {
    core.rotation.charge_read(account, bytes as u64);
    step_done(core);
}

#[inline(always)]
fn handle(core: &mut Core, session: &Session, frame: Frame<'_>, host: &mut ToHost<'_>) {
    let (packet, mut slot) = (frame.packet, None);
    let event = match frames::take(core, session.id.key, &frame) {
        None => return,
        Some(ForHost::Message) => SessionEvent::Message { session, packet },
        Some(ForHost::Request(token)) => {
            core.sessions.replies.set_in_handler(Some(&token));
            SessionEvent::Request {
                session,
                packet,
                token: Unclaimed::new(slot.insert(Slot::new(StatusNanos::default(), token))),
            }
        }
        Some(ForHost::Response(request)) => {
            SessionEvent::Completed { request, outcome: SessionOutcome::Response(packet) }
        }
        Some(ForHost::Error(Some(request))) => {
            SessionEvent::Completed { request, outcome: SessionOutcome::Error(packet) }
        }
        Some(ForHost::Error(None)) => SessionEvent::Error { session, packet },
    };
    host.pass(core, Event::Session(event));
    let Some(slot) = slot else { return };
    core.sessions.replies.set_in_handler(None);
    if let Some((token, reason)) = slot.left(&core.handler) {
        calls::decline_unclaimed(core, &token, reason);
    }
}
