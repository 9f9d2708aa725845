//! Decides how much of a session's socket may be read, and whether enough has been read for a deadline to take effect.
//!
//! Most reads have no limit. A link is *throttled* while it holds requests because its send queue is full, after its
//! session has closed, or if its listener has an input budget. Unread bytes stay in the kernel, and TCP's flow control
//! stops the client.
//!
//! A *closing* link has ended its session, but keeps `link.session` and parses on, to see pongs and to count unhandled
//! packets. [`discard`] ends that.
//!
//! # The input budget
//!
//! If sessions took memory byte by byte, partial frames could fill the budget, and none could be completed. So a
//! session reserves a whole frame as soon as it knows the length, or waits. A waiting session keeps only the
//! reservation for its complete frames, which it frees without help from other sessions. That rules out a deadlock.
//!
//! Waiters are served smallest first, so that uploads do not delay ordinary packets, with ageing against starvation.
//! For example, under a budget of 256 KiB, frames of 40 KiB overtake an older one of 64 KiB. After seven of them, a
//! whole budget has passed it, and the large frame is next.

use crate::clock::WatchTime;
use crate::collections::pool::Pool;
use crate::collections::slots::{Key, Slots};
use crate::io::Inbound;
use crate::logs::anonymous;
use crate::rotation::Rotation;
use crate::state::Core;
use crate::state::sessions::{Group, InputEnd, Port, READ_BYTES, Role, SessionLink, Sessions, Stage};
use crate::wire::session::{self, Kind};

/// A session with held requests is read until it has buffered this much, to find the pings and pongs behind them. A
/// larger limit costs memory for each such session. A smaller one hides those heartbeats sooner.
const HELD_BYTES_MAX: usize = 64 << 10;
/// After a close, reading stops at this many bytes, which is what a Linux socket can hold. With a smaller limit, the
/// peer's close could stay hidden behind an honest backlog. With a larger one, a closed client can waste more time.
const LATE_BYTES_MAX: u64 = 4 << 20;

/// Stands in for the deadline when a drain asks for a watermark. A constant keeps that watermark from call to call.
pub(super) const FOR_DRAIN: WatchTime = WatchTime::START;
/// The sort key in `Port::smallest` of a link whose connection has ended. It comes before any size.
const ENDED_RANK: usize = 0;

/// Returns how many bytes the next read of a throttled link may take. After 0, the link is not read until something
/// marks it as readable again.
#[inline(never)]
pub(crate) fn read_limit(core: &mut Core, key: Key) -> usize {
    let Sessions { links, groups, closes_at, .. } = &mut core.sessions;
    let Some(link) = links.get_mut(key) else { return 0 };
    let is_holding = link.is_holding();
    let mut bytes = if is_holding { HELD_BYTES_MAX.saturating_sub(link.input.len()) } else { READ_BYTES };
    let has_flooded = matches!(link.stage, Stage::Closing(linger) if linger.late_bytes >= LATE_BYTES_MAX);
    // A flood is still read once the poller or a failed write has shown the connection's end, because the rest is
    // finite. An engine that stops reads on too: it has nobody else to serve, and would otherwise wait until its
    // deadline for the close behind the flood.
    if has_flooded && link.reading.end == InputEnd::Unknown && closes_at.is_none() {
        bytes = 0;
    }
    // Without a session, input is dropped as it is read, and needs no memory.
    let budget = if link.session.is_some() { link.limits.input_budget_bytes } else { None };
    if let Some((port, budget)) = groups.get_mut(link.group).and_then(Group::port).zip(budget) {
        // A full read may end with the start of the largest frame. Unless the budget covers that case, the link reads
        // only what it has reserved.
        let unreserved = link.limits.unreserved_bytes as usize;
        let worst_case = unreserved + READ_BYTES + session::frame_bytes_max(link.limits.payload_bytes_max);
        let room = (link.reading.reserved + unreserved).saturating_sub(link.input.len());
        if port.input_memory + worst_case as u64 > budget {
            bytes = bytes.min(room);
        }
        // The host gets no frame of a closing link, so the link stops parsing rather than wait for memory.
        if bytes == 0 && link.is_closing() && room == 0 {
            discard(core, key);
            return read_limit(core, key);
        }
    }
    link.reading.is_throttled = is_holding || link.is_closing() || link.limits.input_budget_bytes.is_some();
    link.reading.is_stopped = bytes == 0;
    if link.reading.is_stopped {
        // The rotation will take the socket for empty, and so the watermark for reached. A deadline could then close a
        // client whose packet has arrived in time.
        link.reading.watermark = None;
    }
    bytes.min(READ_BYTES)
}

/// Pauses or resumes a session.
pub(crate) fn set_paused(core: &mut Core, key: Key, is_paused: bool) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    let Some(open) = link.open_mut() else { return };
    open.is_paused = is_paused;
    if !is_paused && open.is_holding {
        core.rotation.note_readable(link.socket);
    }
}

/// Holds the packet that the `input` of a paused session begins with. Heartbeats and the answers to the host's requests pass.
#[cold]
pub(crate) fn holds_for_pause(link: &mut SessionLink, input: &[u8]) -> bool {
    let frame = session::parse(input, link.limits.payload_bytes_max).ok().flatten();
    let holds = frame.is_some_and(|it| matches!(it.kind, Kind::Send | Kind::Request(_) | Kind::Error(None)));
    if let Some(open) = link.open_mut().filter(|_| holds) {
        open.is_holding = true;
        link.reading.is_throttled = true;
    }
    holds
}

/// Adjusts a link's reservation after its input buffer has changed, and grants free memory to the waiting links.
/// `consumed` is the number of bytes that have been handled from the front of the buffer.
pub(crate) fn update_reservation(core: &mut Core, key: Key, consumed: usize) {
    let Sessions { links, groups, .. } = &mut core.sessions;
    let Some(link) = links.get_mut(key) else { return };
    let Some(budget) = link.limits.input_budget_bytes else { return };
    let Some(Group { role: Role::Listener(port), channel, .. }) = groups.get_mut(link.group) else { return };
    release_or_enqueue(port, link, key.index(), consumed);
    grant_reservations(port, budget, links, &mut core.rotation);
    if port.oldest.first().is_some() {
        port.input_hint.give(anonymous!(
            "sessions {}: a packet waits, because unfinished ones fill `input_budget_bytes`",
            channel
        ));
    }
}

/// Releases the memory that a link no longer needs. If it needs more than it has, lists it among the waiters.
fn release_or_enqueue(port: &mut Port, link: &mut SessionLink, index: u32, consumed: usize) {
    let (whole_frames_end, last_frame_end) =
        session::ends_of_frames(link.input.bytes(), link.limits.payload_bytes_max);
    // A handled frame's memory is not passed on to the next frame, or one upload could keep it for ever.
    let kept = link.reading.reserved.saturating_sub(consumed);
    let reserved_by_others = port.input_memory - link.reading.reserved as u64;
    link.reading.wanted =
        if last_frame_end > link.limits.unreserved_bytes as usize { last_frame_end } else { 0 };
    if link.reading.wanted <= kept {
        link.reading.reserved = link.reading.wanted;
        port.smallest.remove(index);
        port.oldest.remove(index);
    } else {
        link.reading.reserved = kept.min(whole_frames_end);
        let ticket = port.oldest.get(index).unwrap_or(port.next_ticket);
        port.next_ticket += 1;
        // All bytes of an ended connection are in our kernel, so it needs the memory only for a moment, unless a held
        // request blocks it. It goes first, because its session stays open until those bytes are read.
        let is_brief = link.reading.end != InputEnd::Unknown && !link.is_holding();
        let rank = if is_brief { ENDED_RANK } else { link.reading.wanted };
        port.oldest.set(index, ticket);
        port.smallest.set(index, (rank, ticket));
    }
    port.input_memory = reserved_by_others + link.reading.reserved as u64;
}

/// Grants reservations until the next waiter does not fit. Ended connections go first, then the oldest waiter if a
/// whole budget has overtaken it, and then the smallest.
fn grant_reservations(
    port: &mut Port,
    budget: u64,
    links: &mut Slots<SessionLink>,
    rotation: &mut Rotation<Inbound>,
) {
    while let Some(((rank, _), smallest)) = port.smallest.first() {
        let Some((_, oldest)) = port.oldest.first() else { break };
        let has_ended = rank == ENDED_RANK;
        let is_oldest_starving = port.overtaken_bytes >= budget;
        let index = if is_oldest_starving && !has_ended { oldest } else { smallest };
        let next = &mut links[index];
        let memory = port.input_memory - next.reading.reserved as u64 + next.reading.wanted as u64;
        // One ended connection at a time may exceed the budget. Otherwise it would block all smaller frames.
        let may_exceed = has_ended && port.input_memory <= budget;
        if memory > budget && !may_exceed {
            break;
        }
        port.input_memory = memory;
        next.reading.reserved = next.reading.wanted;
        port.overtaken_bytes =
            if index == oldest { 0 } else { port.overtaken_bytes + next.reading.wanted as u64 };
        port.smallest.remove(index);
        port.oldest.remove(index);
        rotation.note_readable(next.socket);
    }
}

/// Drops a link's buffered input and its reservation. Further input is not parsed.
pub(super) fn discard(core: &mut Core, key: Key) {
    let Some(link) = core.sessions.links.get_mut(key) else { return };
    link.session = None;
    // Pongs can no longer be recognised. With `None`, `reads_until` takes any input as a sign that the peer reads.
    link.progress.pong_at = None;
    link.input.clear(core.io.pool());
    update_reservation(core, key, 0);
}

/// Returns whether the input that had arrived at the first call for this `deadline` has been handled. That call takes a
/// watermark, so later input postpones nothing. The call after a `true` takes a new one.
///
/// `deadline` only tells one wait from another. It is not compared with the clock.
///
/// On a dialled session, input also counts as handled if [`read_ahead`] has only buffered it.
pub(super) fn has_handled_to_watermark(
    link: &mut SessionLink,
    rotation: &mut Rotation<Inbound>,
    deadline: WatchTime,
) -> bool {
    let reading = &mut link.reading;
    if reading.watermark_deadline != deadline {
        reading.watermark = None;
        reading.watermark_deadline = deadline;
    }
    let is_handled = !reading.is_stopped && rotation.has_read(link.account, &mut reading.watermark);
    if is_handled {
        reading.watermark = None;
    }
    is_handled
}

/// Returns whether the input up to a watermark has been handled, and a full socket cannot have held more back.
///
/// While the receive buffer is full, bytes that were sent in time wait at the sender, where no watermark covers them.
/// So watermarks are taken until the last two together have brought too little to fill the socket. One small watermark
/// proves nothing: the kernel frees its buffer in large blocks, so a few unread bytes can keep it full.
pub(super) fn has_handled_backlog(
    link: &mut SessionLink,
    rotation: &mut Rotation<Inbound>,
    deadline: WatchTime,
) -> bool {
    if !has_handled_to_watermark(link, rotation, deadline) {
        return false;
    }
    let [second_last, last] = link.reading.watermark_positions;
    let position = link.stream.position();
    link.reading.watermark_positions = [last, position];
    position - second_last < link.stream.full_bytes() as u64
}

/// Reads once towards a watermark, without calling the host.
///
/// A link with pending requests buffers its input, to find the responses that must prevent a time-out. Only diallers
/// send requests, and they have no input budget. Their bound is `is_full`, 4 MiB of buffered frames. A request whose
/// response lies behind that can time out.
///
/// Any other link reads at most one byte. Either its socket is empty and the watermark is reached, or it has input,
/// which is left to its shares of the rotation.
pub(crate) fn read_ahead(core: &mut Core, index: u32) {
    let link = &mut core.sessions.links[index];
    // If this session has sent no request, those under its index belong to an earlier session.
    let awaits_responses =
        link.open().is_some_and(|open| open.has_sent_request) && core.sessions.requests.has_any(index);
    let bytes = if awaits_responses && !link.is_full() {
        READ_BYTES
    } else if link.input.is_empty() {
        1
    } else {
        core.rotation.leave_to_shares();
        return;
    };
    let now = core.watch.moment().watched;
    if read_into_input(link, &mut [0; READ_BYTES][..bytes], now, core.io.pool()) {
        link.scan(&core.sessions.requests);
        // The frames are charged when they are handled, but the time of this read counts now.
        core.rotation.note_uncharged_step();
    } else {
        // Tell the rotation that the socket is empty. At a watermark it only seems so, until that is cleared.
        let is_at_watermark = core.rotation.emptied();
        if is_at_watermark {
            link.stream.clear_watermark();
        }
    }
}

/// Reads once into the link's input buffer. Returns whether bytes have come. The end of the input is ignored here,
/// because a later read finds it again.
pub(super) fn read_into_input(
    link: &mut SessionLink,
    scratch: &mut [u8],
    now: WatchTime,
    pool: &mut Pool,
) -> bool {
    let Some(bytes @ 1..) = link.stream.read(scratch) else { return false };
    let range = link.decode(&mut scratch[..bytes], now);
    link.input.append(&scratch[range], pool);
    true
}
