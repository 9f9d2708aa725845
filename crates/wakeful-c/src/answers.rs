//! Tokens and the answers to requests. A token has the same number before and after its claim.

use wakeful::{Answerable, DeclineReason, Outbox, Packet, ReplyError};

use crate::abi::{self, Growing, WAKEFUL_FOREVER, array, lookup, nanos, wakeful_bytes, with_slices};
use crate::handle::{enter, wakeful_engine};
use crate::ids::Ids;
use crate::status::{Result, gone, wakeful_status};
use crate::values::DECLINE_REASONS;

/// Whether the caller of a request still waits.
#[repr(C)]
pub struct wakeful_request_status {
    pub size: u32,
    /// 1 if the caller has cancelled.
    pub is_cancelled: u32,
    /// How long the caller waits at most. `WAKEFUL_FOREVER` if it has not said that.
    pub time_left: u64,
    /// The time since this engine read the request.
    pub waited: u64,
    /// 1 if the caller takes pieces before the reply.
    pub is_streamed: u64,
}

// SAFETY: Numbers after the size, without padding.
unsafe impl Growing for wakeful_request_status {}

pub(crate) enum Answer<'a> {
    Reply(&'a [&'a [u8]]),
    Decline(DeclineReason),
    Packet(Packet<'a>),
    Fail { code: &'a str, message: &'a str },
}

impl Answer<'_> {
    /// Spends the token, or puts it back if the answer is refused.
    pub(crate) fn give(self, handle: &wakeful_engine, number: u64) -> Result {
        with_tokens(handle, |outbox, ids| {
            if let Some((_, token)) = ids.unclaimed.take_if(|(id, _)| *id == number) {
                self.send(outbox, token, |token| ids.unclaimed = Some((number, token)))
            } else {
                let token = ids.claimed.remove(&number).ok_or_else(|| gone("token"))?;
                let reply = token.id();
                self.send(outbox, token, |token| ids.claimed.extend([(number, token)]))
                    .map(|()| ids.unfollow(reply))
            }
        })
    }

    fn send<T: Answerable>(self, outbox: &mut Outbox<'_>, token: T, put_back: impl FnOnce(T)) -> Result {
        let sent = match self {
            Self::Reply(parts) => outbox.reply(token, parts),
            Self::Decline(reason) => outbox.decline(token, reason),
            Self::Packet(packet) => outbox.session_reply(token, packet),
            Self::Fail { code, message } => outbox.session_fail(token, code, message),
        };
        sent.map_err(|ReplyError { error, token }| {
            put_back(token);
            error.into()
        })
    }
}

pub(crate) fn with_tokens<T>(
    handle: &wakeful_engine,
    body: impl FnOnce(&mut Outbox<'_>, &mut Ids) -> Result<T>,
) -> Result<T> {
    handle.outbox(|outbox| body(outbox, &mut handle.ids.borrow_mut()))
}

/// Keeps the token of the present event for a later answer. A claimed token holds memory until an answer succeeds
/// or `wakeful_forget` takes it, even after its connection has ended.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_claim(engine: Option<&wakeful_engine>, token: u64) -> wakeful_status {
    enter(engine, |handle| {
        with_tokens(handle, |_, ids| {
            let (_, unclaimed) =
                ids.unclaimed.take_if(|(id, _)| *id == token).ok_or_else(|| gone("token"))?;
            ids.claimed.insert(token, unclaimed.claim());
            Ok(())
        })
    })
}

/// Answers a request with 0 to 255 parts. Only success spends the token.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_reply(
    engine: Option<&wakeful_engine>,
    token: u64,
    parts: *const wakeful_bytes,
    part_count: usize,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let parts = unsafe { array(parts, part_count, "parts") }?;
        with_slices(parts, |parts| Answer::Reply(parts).give(handle, token))
    })
}

/// Declines a request with a `wakeful_decline_reason`. Only success spends the token.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_decline(
    engine: Option<&wakeful_engine>,
    token: u64,
    reason: u32,
) -> wakeful_status {
    enter(engine, |handle| Answer::Decline(lookup(&DECLINE_REASONS, reason, "reason")?).give(handle, token))
}

/// Spends a token without an answer. The caller waits for its time-out. In a pool, prefer `wakeful_decline`, which returns the
/// worker's place at once.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_forget(engine: Option<&wakeful_engine>, token: u64) -> wakeful_status {
    enter(engine, |handle| {
        with_tokens(handle, |outbox, ids| {
            let present =
                ids.unclaimed.take_if(|(id, _)| *id == token).map(|(_, unclaimed)| unclaimed.claim());
            outbox.forget(present.or_else(|| ids.spend(token)).ok_or_else(|| gone("token"))?);
            Ok(())
        })
    })
}

/// Checks a claimed request that has waited in a queue of the host, as the engine checks one that arrives. After `WAKEFUL_OK`,
/// handle it. `WAKEFUL_ERROR_GONE` means that the token is spent: the engine has declined the request, because of a drain,
/// `WAKEFUL_FLAG_SKIP_EXPIRED_REQUESTS` or `request_wait_max`.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_check_request(engine: Option<&wakeful_engine>, token: u64) -> wakeful_status {
    enter(engine, |handle| {
        with_tokens(handle, |outbox, ids| {
            let claimed = ids.claimed.remove(&token).ok_or_else(|| gone("token"))?;
            let reply = claimed.id();
            let Some(wanted) = outbox.check_request(claimed) else {
                ids.unfollow(reply);
                return Err(gone("token"));
            };
            ids.claimed.insert(token, wanted);
            Ok(())
        })
    })
}

/// Gives whether the caller of a request still waits.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_token_status(
    engine: Option<&wakeful_engine>,
    token: u64,
    status: *mut wakeful_request_status,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let write = unsafe { abi::writer(status, "status") }?;
        let status = with_tokens(handle, |outbox, ids| match &ids.unclaimed {
            Some((id, unclaimed)) if *id == token => Ok(unclaimed.status()),
            _ => ids
                .claimed
                .get(&token)
                .and_then(|token| outbox.request_status(token))
                .ok_or_else(|| gone("token")),
        })?;
        write(wakeful_request_status {
            size: wakeful_request_status::SIZE,
            is_cancelled: status.is_cancelled.into(),
            time_left: status.time_left.map_or(WAKEFUL_FOREVER, nanos),
            waited: nanos(status.waited),
            is_streamed: status.is_streamed.into(),
        });
        Ok(())
    })
}
