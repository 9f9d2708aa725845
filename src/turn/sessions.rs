//! Serves one session for its share of the rotation: reads its socket, parses frames, and passes them to the host.
//!
//! All sessions read into one scratch buffer, and frames are handled there without a copy. Only the *rest* is copied to
//! the link's own input buffer: an incomplete frame, frames beyond the share, or a request that is held for a full send
//! queue with all that follows it. For example, if a read brings two and a half frames, only the half is copied.
//!
//! * The rest is handled before newer bytes, so frames keep their order. Only pings and pongs overtake a held request.
//! * The poller is edge-triggered. So the rotation is told that a socket is empty only if it is, or if reading has
//!   stopped for a reason whose end marks the socket as readable again.
//! * A handler can close or reset any session, so the link is looked up again after each call of the host.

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
use crate::wire::session::websocket::End;
use crate::wire::session::{self, Frame};

/// The result of one read.
struct Read {
    /// How many bytes the stream has returned. 0 if it is empty, has ended, or may not be read now.
    bytes: usize,
    /// The part of the buffer that holds session frames, once WebSocket's framing is stripped.
    frames: Range<usize>,
    /// Whether another read would find nothing, so that its system call can be saved.
    is_last: bool,
}

impl Read {
    const NOTHING: Self = Self { bytes: 0, frames: 0..0, is_last: true };
}

/// Input that begins at a frame boundary.
#[derive(Clone, Copy)]
struct Chunk<'a> {
    input: &'a [u8],
    /// Whether the share is known to end after this input.
    is_last: bool,
}

/// The state of a link's rest when nothing more can be read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rest {
    /// It needs more bytes, memory, or room for a reply.
    Waits,
    /// Its held request has got room during this share. The link must stay readable, or that wake-up would be lost.
    Ready,
}

/// Gives the link with this index its share.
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

/// The slow path before a share: closes a link whose group is removed, and advances a handshake as far as its input
/// allows.
#[cold]
fn advance_handshake(core: &mut Core, key: Key, scratch: &mut [u8]) {
    close_if_removed(core, key);
    while core.rotation.may_read() && core.sessions.links.get(key).is_some_and(|it| it.awaited().is_some()) {
        if !handshake::advance(core, key, scratch) {
            core.rotation.emptied();
        }
        // A handshake has no frames to charge, but its time counts.
        core.rotation.note_uncharged_step();
        step_done(core);
    }
}

/// Closes a link whose listener or dialler has been removed, if the scan has not reached it yet. Otherwise the host
/// would get packets after `unregister_sessions`.
#[inline]
fn close_if_removed(core: &mut Core, key: Key) {
    let is_removed = |sessions: &Sessions| {
        sessions
            .links
            .get(key)
            .filter(|link| !link.is_closing())
            .and_then(|link| sessions.groups.get(link.group))
            .is_some_and(|group| group.is_removed)
    };
    if core.sessions.scan.is_under_way() && is_removed(&core.sessions) {
        scan::follow(core, key);
    }
}

/// Reads and handles frames until the share is used up or nothing more can be read.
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
        if !core.rotation.may_read() {
            break;
        }
        // The rotation is charged only for whole frames, so it would not stop the reads of one huge frame.
        if !is_emptied && bytes_read >= core.config.share_bytes_max {
            break;
        }
        let Read { bytes, frames, is_last } =
            if is_emptied { Read::NOTHING } else { read(core, key, scratch) };
        if bytes == 0 {
            if has_rest && note_rest(core, key) == Rest::Ready {
                return;
            }
            return end_share(core, key);
        }
        is_emptied = is_last;
        bytes_read += bytes as u64;
        let new = &scratch[frames];
        // Behind a rest, the new bytes are only appended. The next iteration handles both.
        let used =
            if has_rest { 0 } else { handle_frames(core, key, session, Chunk { input: new, is_last }, host) };
        if is_emptied && used == new.len() && !has_rest {
            return end_share(core, key);
        }
        has_rest |= keep_rest(core, key, new, used);
    }
}

/// Copies what follows the first `used` bytes of a read to the link's input buffer. Returns whether it has kept any.
#[inline(never)]
fn keep_rest(core: &mut Core, key: Key, new: &[u8], used: usize) -> bool {
    let Some(link) = core.sessions.links.get_mut(key) else {
        count_lost(core, &new[used..]);
        return false;
    };
    link.input.append(&new[used..], core.io.pool());
    input::update_reservation(core, key, 0);
    // A read that has completed no frame is charged to nobody, but its time counts.
    if used == 0 {
        core.rotation.note_uncharged_step();
        step_done(core);
    }
    used < new.len()
}

/// Counts the packets in `rest` as unhandled, because their link was removed during its share.
#[cold]
fn count_lost(core: &mut Core, rest: &[u8]) {
    let (packets, ..) = session::count_packets(rest, u32::MAX);
    core.stats.counters.unhandled += packets;
}

/// Handles the frames that earlier reads have left. Returns whether bytes are still left.
#[inline(never)]
fn handle_rest(core: &mut Core, key: Key, session: Option<&Session>, host: &mut ToHost<'_>) -> bool {
    let Some(link) = core.sessions.links.get_mut(key) else { return false };
    // The host borrows packets from this buffer while it may change or remove the link.
    let mut rest = std::mem::take(&mut link.input);
    // A held request is tried again, and sets the flag again if it still finds no room.
    if let Some(open) = link.open_mut() {
        open.is_holding = false;
    }
    let used = handle_frames(core, key, session, Chunk { input: rest.bytes(), is_last: false }, host);
    rest.consume(used, core.io.pool());
    let Some(link) = core.sessions.links.get_mut(key) else {
        count_lost(core, rest.bytes());
        rest.clear(core.io.pool());
        return false;
    };
    link.reading.scanned = link.reading.scanned.saturating_sub(used);
    link.reading.taken += used as u64;
    // Memory that returns to the input budget must really be freed. Shrinking copies the rest, so it pays only when
    // most of the buffer has been handled.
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

/// Handles the pings and pongs behind a held request while the share lasts, and removes them from `rest`. The pongs
/// show that a slow client still reads, which keeps it from being closed as `NotReading`.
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

/// Ends a share that has nothing more to read. If the socket only seemed empty at a watermark, clears that watermark,
/// and the link stays readable.
#[inline]
fn end_share(core: &mut Core, key: Key) {
    // A drain's closing notice waits until the input is handled.
    if core.sessions.is_leaving(key, core.host.state) {
        core.sessions.draining.insert(key);
    }
    let has_reached_watermark = core.rotation.emptied();
    if has_reached_watermark && let Some(link) = core.sessions.links.get_mut(key) {
        link.stream.clear_watermark();
    }
}

/// Shrinks the buffer of a rest that outlasts the share, and starts or stops the timer for an unfinished frame.
#[inline(never)]
fn note_rest(core: &mut Core, key: Key) -> Rest {
    let Some(link) = core.sessions.links.get_mut(key) else { return Rest::Waits };
    link.input.shrink(Fit::Mapped, core.io.pool());
    let Stage::Open(open) = &mut link.stage else { return Rest::Waits };
    // The timer runs only while the delay is the peer's.
    if open.is_holding || link.reading.is_stopped {
        open.unfinished_since = None;
    } else {
        open.unfinished_since.get_or_insert(core.watch.moment().watched);
    }
    // A flush that makes room clears the overdraft.
    let has_got_room = open.is_holding && open.overdraft == 0 && !open.is_paused;
    if has_got_room { Rest::Ready } else { Rest::Waits }
}

/// Reads once, within the link's limit, and strips WebSocket's framing. At the end of the input, closes the session.
/// The caller must have handled all earlier whole frames, except those that are held.
#[inline]
fn read(core: &mut Core, key: Key, mut into: &mut [u8]) -> Read {
    let Some(mut link) = core.sessions.links.get_mut(key) else { return Read::NOTHING };
    if link.reading.is_throttled {
        into = &mut into[..input::read_limit(core, key)];
        link = &mut core.sessions.links[key.index()];
        if into.is_empty() {
            return Read::NOTHING;
        }
    }
    // A Close frame or a WebSocket error in an earlier read takes effect only now, after the frames before it.
    let websocket_end = link.websocket.as_ref().and_then(|websocket| websocket.end());
    let has_ended = match websocket_end {
        None => false,
        Some(End::Broken(text)) if !link.is_holding() => {
            frames::protocol_error(core, key, text);
            let Some(lingering) = core.sessions.links.get_mut(key) else { return Read::NOTHING };
            link = lingering;
            // The link reads on, to find the peer's close.
            false
        }
        Some(End::Broken(_) | End::Closed) => true,
    };
    let bytes = if has_ended { None } else { link.stream.read(into) };
    let Some(bytes) = bytes else {
        // Held requests must still be answered, so they postpone the close. A later read finds the end again.
        link.reading.is_stopped = link.is_holding();
        if !link.is_holding() {
            closing::input_ended(core, key);
        }
        return Read::NOTHING;
    };
    // A short read has emptied the socket. But no new poller event announces an end that is already known, or input
    // that the stream holds back, so these need another read.
    let end_follows = link.reading.end != InputEnd::Unknown;
    let mut is_last = bytes < into.len() && !end_follows && !link.stream.holds_input();
    let frames = link.decode(&mut into[..bytes], core.watch.moment().watched);
    if let Some(websocket) = &link.websocket {
        is_last &= websocket.end().is_none();
        if websocket.owes_pong() {
            output::websocket_pong(core, key);
        }
    }
    Read { bytes, frames, is_last }
}

/// Handles whole frames until the share ends or a request is held. Returns how many bytes were handled or discarded.
#[inline(always)]
fn handle_frames(
    core: &mut Core,
    key: Key,
    session: Option<&Session>,
    Chunk { input, is_last }: Chunk<'_>,
    host: &mut ToHost<'_>,
) -> usize {
    let mut used = 0;
    while used < input.len() && core.rotation.may_read() {
        if !core.events.is_empty() || core.sessions.scan.is_under_way() {
            // Events such as this session's `Opened` go first. Their handlers may close the session or its listener.
            let Some(link) = core.sessions.links.get(key) else { break };
            host.before_record(core, link.account, &|core| close_if_removed(core, key));
            if !core.rotation.may_read() {
                break;
            }
        }
        let Some(link) = core.sessions.links.get(key) else { break };
        // `session` dates from the start of the share. The link drops its own copy when it stops parsing input.
        let parsed_session = if link.session.is_some() { session } else { None };
        let Some(session) = parsed_session else {
            charge_discarded(core, link.account, input.len() - used);
            return input.len();
        };
        let account = link.account;
        let payload_bytes_max = link.limits.payload_bytes_max;
        let (is_paused, has_output) =
            (link.open().is_some_and(|open| open.is_paused), !link.output.is_empty());
        if is_paused && input::holds_for_pause(&mut core.sessions.links[key.index()], &input[used..])
            || has_output && calls::holds_request(core, key, &input[used..])
        {
            break;
        }
        match session::parse(&input[used..], payload_bytes_max) {
            Ok(None) => break,
            Ok(Some(frame)) => {
                core.rotation.charge_read(account, frame.bytes as u64);
                used += frame.bytes;
                handle(core, session, frame, host);
                let is_first = used == frame.bytes;
                // The step of the share's last frame is ended by `serve`.
                if !is_last || used < input.len() {
                    step_done(core);
                } else if is_first {
                    // The frame came alone, so no other reply could share the write of its reply.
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

/// Charges discarded input to the link's share, so that a flood on a closed session cannot take the whole turn.
#[cold]
fn charge_discarded(core: &mut Core, account: AccountKey, bytes: usize) {
    core.rotation.charge_read(account, bytes as u64);
    step_done(core);
}

/// Acts on one frame, and passes its event to the host. Declines a request that the handler neither answers nor claims.
#[inline(always)]
fn handle(core: &mut Core, session: &Session, frame: Frame<'_>, host: &mut ToHost<'_>) {
    let packet = frame.packet;
    let mut slot = None;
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
