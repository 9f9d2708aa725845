//! Numbers that a host acts on. The metrics and the snapshot have all others, as text.

use wakeful::{RegisterError, Transport};

use crate::abi::{self, Growing, wakeful_bytes, wakeful_text};
use crate::handle::{enter, wakeful_engine};
use crate::status::{WAKEFUL_ERROR_UNSUPPORTED, wakeful_status};

/// Whom a published record would reach now. To lose nothing to a slow subscriber, use `wakeful_try_publish`.
#[repr(C)]
pub struct wakeful_reach {
    pub size: u32,
    pub reserved: u32,
    /// The subscribers with a filter that matches the topic.
    pub subscribers: u64,
    /// The most records that wait for one of them, because its socket is full.
    pub queued: u64,
}

/// The sockets of the transport, without those of sessions.
#[repr(C)]
pub struct wakeful_sockets {
    pub size: u32,
    pub reserved: u32,
    /// How many are open, or still send their last records.
    pub open: u64,
    /// How many connections of subscribers were reset. Only the direct transport counts this.
    pub reset: u64,
}

/// Totals since the engine was made.
#[repr(C)]
pub struct wakeful_counters {
    pub size: u32,
    pub reserved: u32,
    /// Replies without a pending request.
    pub late_replies: u64,
    /// Messages for a channel that this host does not serve.
    pub misdirected: u64,
    /// Records from connections that are not admitted or have ended.
    pub unadmitted: u64,
    /// Published records that no filter matches.
    pub unsubscribed: u64,
    /// Records that broke the protocol.
    pub protocol_errors: u64,
    /// Refused connections.
    pub refused: u64,
    /// Requests that the host neither answered nor claimed.
    pub unclaimed: u64,
    /// Requests and messages that arrived while this host took no new work.
    pub work_refused: u64,
    /// How often the process ran out of file descriptors.
    pub exhaustions: u64,
    /// Accepted connections that did not complete ZeroMQ's own handshake.
    pub failed_handshakes: u64,
    /// Connections with a key that is not allowed, with a wrong secret, or whose TLS failed.
    pub keys_refused: u64,
    pub secrets_refused: u64,
    pub tls_failures: u64,
    /// Peers and publishers that were lost: after a notice, by the transport, by their deadline, or otherwise.
    pub lost_orderly: u64,
    pub lost_transport: u64,
    pub lost_silence: u64,
    pub lost_otherwise: u64,
    /// Requests that had expired, and that load shedding or `WAKEFUL_FLAG_SKIP_EXPIRED_REQUESTS` has declined.
    pub requests_expired: u64,
    /// Requests that had waited too long, and that load shedding or `request_wait_max` has declined.
    pub requests_shed: u64,
    /// Published records that never arrived, as `WAKEFUL_EVENT_GAP` has reported them.
    pub published_missed: u64,
    /// Messages, requests and replies that the host never got, because their connection ended first.
    pub unhandled: u64,
    /// Published records that did not leave for a subscriber, once for each. Only the direct transport counts this.
    pub published_dropped: u64,
    /// Accepted connections that gave way to a newer one in their handshake.
    pub evictions: u64,
    /// Turns that exceeded their budget, because work for peers had waited too long.
    pub turns_overdue: u64,
    /// Published records that a newer one has replaced at a subscriber with `WAKEFUL_FLAG_KEEP_LATEST`.
    pub published_skipped: u64,
    /// The same at a publisher. They are part of `published_dropped`.
    pub published_replaced: u64,
}

// SAFETY: Numbers after the size, without padding.
unsafe impl Growing for wakeful_reach {}
// SAFETY: The same.
unsafe impl Growing for wakeful_sockets {}
// SAFETY: The same.
unsafe impl Growing for wakeful_counters {}

/// Gives whom a record of this topic would reach now. It needs the direct transport, and walks all subscribers of the
/// channel. Not inside a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_read_reach(
    engine: Option<&wakeful_engine>,
    channel: wakeful_text,
    topic: wakeful_bytes,
    reach: *mut wakeful_reach,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let write = unsafe { abi::writer(reach, "reach") }?;
        let (channel, topic) = (channel.parse("channel")?, topic.read("topic")?);
        let found =
            handle.engine(|engine| match engine.reach(&channel, topic) {
                Some(found) => Ok(found),
                None if engine.transport() == Transport::Libzmq => Err(WAKEFUL_ERROR_UNSUPPORTED
                    .because("only the direct transport tells whom a record reaches")),
                None => Err(RegisterError::UnknownChannel { channel }.into()),
            })?;
        let (subscribers, queued) = (found.subscribers as u64, found.queued as u64);
        write(wakeful_reach { subscribers, queued, ..Growing::zeroed() });
        Ok(())
    })
}

/// Gives how many sockets are left. They close in turns, also after the engine has stopped. Not inside a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_read_sockets(
    engine: Option<&wakeful_engine>,
    sockets: *mut wakeful_sockets,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let write = unsafe { abi::writer(sockets, "sockets") }?;
        let found = handle.engine(|engine| Ok(engine.sockets()))?;
        write(wakeful_sockets { open: found.open as u64, reset: found.reset, ..Growing::zeroed() });
        Ok(())
    })
}

/// Gives the totals of the engine. It takes a snapshot for that. Not inside a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_read_counters(
    engine: Option<&wakeful_engine>,
    counters: *mut wakeful_counters,
) -> wakeful_status {
    enter(engine, |handle| {
        // SAFETY: The caller's promise.
        let write = unsafe { abi::writer(counters, "counters") }?;
        let found = handle.engine(|engine| Ok(engine.snapshot().counters))?;
        write(wakeful_counters {
            size: wakeful_counters::SIZE,
            reserved: 0,
            late_replies: found.late_replies,
            misdirected: found.misdirected,
            unadmitted: found.unadmitted,
            unsubscribed: found.unsubscribed,
            protocol_errors: found.protocol_errors,
            refused: found.refused,
            unclaimed: found.unclaimed,
            work_refused: found.work_refused,
            exhaustions: found.exhaustions,
            failed_handshakes: found.failed_handshakes,
            keys_refused: found.keys_refused,
            secrets_refused: found.secrets_refused,
            tls_failures: found.tls_failures,
            lost_orderly: found.lost_orderly,
            lost_transport: found.lost_transport,
            lost_silence: found.lost_silence,
            lost_otherwise: found.lost_otherwise,
            requests_expired: found.requests_expired,
            requests_shed: found.requests_shed,
            published_missed: found.published_missed,
            unhandled: found.unhandled,
            published_dropped: found.published_dropped,
            evictions: found.evictions,
            turns_overdue: found.turns_overdue,
            published_skipped: found.published_skipped,
            published_replaced: found.published_replaced,
        });
        Ok(())
    })
}
