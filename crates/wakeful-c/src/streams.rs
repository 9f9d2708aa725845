//! Streamed replies, and the news that a caller has given up.

use std::mem::MaybeUninit;

use wakeful::SendError;

use crate::abi::{array, wakeful_bytes, with_slices};
use crate::answers::with_tokens;
use crate::calls::{start_request, wakeful_target};
use crate::handle::{enter, wakeful_engine};
use crate::state::pressure;
use crate::status::{gone, wakeful_status};

/// Sends a request as `wakeful_request` does, but takes any number of `WAKEFUL_EVENT_PIECE` before its end. Only
/// `WAKEFUL_EVENT_REPLIED` says that the pieces are complete. `timeout` covers the whole stream.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_request_stream(
    engine: Option<&wakeful_engine>,
    target: Option<&wakeful_target>,
    parts: *const wakeful_bytes,
    part_count: usize,
    timeout: u64,
    request: Option<&mut MaybeUninit<u64>>,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let parts = unsafe { array(parts, part_count, "parts") }?;
        start_request(handle, (target, parts, timeout), request, |outbox, to, parts, timeout| {
            outbox.request_stream(to, parts, timeout)
        })
    })
}

/// Pauses or resumes one stream. In a pause, its producer soon has to wait, and all other calls go on.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_set_stream_paused(
    engine: Option<&wakeful_engine>,
    request: u64,
    is_paused: bool,
) -> wakeful_status {
    enter(engine, |handle| {
        with_tokens(handle, |outbox, ids| {
            let id = ids.requests.id(request);
            let is_pending = id.is_some_and(|id| outbox.set_stream_pressure(id, pressure(is_paused)));
            if is_pending { Ok(()) } else { Err(gone("request")) }
        })
    })
}

/// Sends the next piece of a claimed request, with 1 to 255 parts. `wakeful_reply` or `wakeful_decline` ends the stream.
///
/// After `WAKEFUL_ERROR_WOULD_BLOCK`, try again at the `WAKEFUL_EVENT_WRITABLE` with this token. If the caller of a watched
/// request gives up, only `WAKEFUL_EVENT_GIVEN_UP` comes. `WAKEFUL_ERROR_GONE` means that the
/// caller has given up, and spends the token. `WAKEFUL_ERROR_UNSUPPORTED` means that the caller takes no pieces.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_send_piece(
    engine: Option<&wakeful_engine>,
    token: u64,
    parts: *const wakeful_bytes,
    part_count: usize,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let parts = unsafe { array(parts, part_count, "parts") }?;
        with_tokens(handle, |outbox, ids| {
            with_slices(parts, |parts| {
                let claimed = ids.claimed_token(token)?;
                let (reply, sent) = (claimed.id(), outbox.send_piece(claimed, parts));
                match sent {
                    Err(SendError::WouldBlock) => _ = ids.followed.insert(reply, token),
                    Err(SendError::RequestGone) => _ = ids.spend(token),
                    _ => {}
                }
                Ok(sent?)
            })
        })
    })
}

/// Asks for `WAKEFUL_EVENT_GIVEN_UP` if the caller of a claimed request gives up before its answer, or has done so already.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_watch_request(engine: Option<&wakeful_engine>, token: u64) -> wakeful_status {
    enter(engine, |handle| {
        with_tokens(handle, |outbox, ids| {
            let claimed = ids.claimed_token(token)?;
            outbox.watch_request(claimed);
            let reply = claimed.id();
            ids.followed.insert(reply, token);
            Ok(())
        })
    })
}
