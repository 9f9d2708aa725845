//! The events as a foreign host sees them.

use std::ffi::c_void;
use std::ptr;

use crate::abi::wakeful_bytes;
use crate::handle::wakeful_engine;
use crate::peer::wakeful_peer;
use crate::sessions::wakeful_packet;

/// What has happened, and which fields of `wakeful_event` say more. Ignore a kind that you do not know.
#[repr(u32)]
#[derive(Clone, Copy)]
pub enum wakeful_event_kind {
    /// The identity of `peer` is verified. It is not ready yet.
    WAKEFUL_EVENT_ADMITTED = 1,
    /// `peer` is ready, and its deadline runs.
    WAKEFUL_EVENT_READY = 2,
    /// The host of `peer` has entered the `wakeful_state` in `value`, which `reason` names.
    WAKEFUL_EVENT_STATE_CHANGED = 3,
    /// An early warning: `peer` has left `value` probes unanswered.
    WAKEFUL_EVENT_MISSED = 4,
    /// `peer` is gone for `reason`, with `text`. It has not confirmed the last `value` messages, and has
    /// discarded `other_value` earlier ones. This is the last chance for `wakeful_receipt_fate`.
    WAKEFUL_EVENT_LOST = 5,
    /// Attempt number `value` to connect to `peer` has failed for `reason`, with `text`.
    WAKEFUL_EVENT_FAILED = 6,
    /// `peer` has sent `parts` to the channel `name`. The name is empty for a call to a mesh node itself.
    WAKEFUL_EVENT_MESSAGE = 7,
    /// Like a message, with the token `id`. Answer or claim it in the callback, or the engine declines the request.
    WAKEFUL_EVENT_REQUEST = 8,
    /// The request `id` has ended with the reply `parts`, or `packet` in a session. Each request ends exactly
    /// once, with this event or one of the next two.
    WAKEFUL_EVENT_REPLIED = 9,
    /// The request `id` was declined for the `wakeful_decline_reason` in `value`, which `reason` names. In a
    /// session, `packet` has JSON with `code` and `message` instead.
    WAKEFUL_EVENT_DECLINED = 10,
    /// The request `id` has ended without an answer, for `reason`.
    WAKEFUL_EVENT_UNANSWERED = 11,
    /// This turn is late. The time `value` has passed unwatched, and counts against no peer.
    WAKEFUL_EVENT_STALLED = 12,
    /// The process has no file descriptors for new connections.
    WAKEFUL_EVENT_DESCRIPTORS_EXHAUSTED = 13,
    /// It has them again, after the time `value`.
    WAKEFUL_EVENT_DESCRIPTORS_FREE = 14,
    /// The last event. The host has left `value` replies and `other_value` requests unfinished. `is_complete` is 1
    /// after a drain or relocation that nothing has cut short. If it is 0, accepted work may be lost.
    WAKEFUL_EVENT_STOPPED = 15,
    /// A call that would block is worth trying again: to the channel `name`, or else to `peer`. If a piece was refused, `id` is its token.
    WAKEFUL_EVENT_WRITABLE = 16,
    /// The first record of the publisher `peer` has arrived.
    WAKEFUL_EVENT_PUBLISHER_READY = 17,
    /// The publisher `peer` is gone for `reason`, with `text`.
    WAKEFUL_EVENT_PUBLISHER_LOST = 18,
    /// `peer` has published `parts` under the topic `name`. `value` is the record's sequence number from 1 on, and
    /// `other_value` the run of its publisher. Both are 0 for a record without a number. After a reconnect, a retained record
    /// comes again with the same two values.
    WAKEFUL_EVENT_PUBLISHED = 19,
    /// `value` records of `peer` with the topic `name` never arrived. The name is empty for records without a sequence number.
    WAKEFUL_EVENT_GAP = 20,
    /// The channel `name` now has `value` subscribers.
    WAKEFUL_EVENT_SUBSCRIBERS = 21,
    /// The session `peer` has opened. To refuse it, call `wakeful_session_close` in the callback.
    WAKEFUL_EVENT_SESSION_OPENED = 22,
    /// The session `peer` has brought the one-way `packet`.
    WAKEFUL_EVENT_SESSION_MESSAGE = 23,
    /// The session `peer` has brought the request `packet`, with the token `id`.
    WAKEFUL_EVENT_SESSION_REQUEST = 24,
    /// The server of the session `peer` reports the error `packet`, which belongs to no request.
    WAKEFUL_EVENT_SESSION_ERROR = 25,
    /// The queue of the session `peer` has room again.
    WAKEFUL_EVENT_SESSION_WRITABLE = 26,
    /// The session `peer` has ended for `reason`, such as `drained`, `notLoggedIn` or `idle`. For `closed` and
    /// `peerClosed`, `value` is the `wakeful_close_reason`. The `text` may come from the other end.
    WAKEFUL_EVENT_SESSION_CLOSED = 27,
    /// The session dialler `name` cannot connect for `reason`, with `text`. It goes on trying. For `httpStatus`,
    /// `value` is the status with which a WebSocket server has answered.
    WAKEFUL_EVENT_SESSION_FAILED = 28,
    /// News of the host names that the registration `name` follows, with `text`. The `reason` is `resolved`,
    /// `unresolved`, or `refused` if the registration does not exist or takes no such endpoints.
    WAKEFUL_EVENT_NAMES = 29,
    /// The drain of the session listener `name` is over. `is_complete` and `value` are 1 if all its sessions are closed, and 0
    /// if the time has run out first.
    WAKEFUL_EVENT_SESSIONS_DRAINED = 30,
    /// `peer` is gone for `reason`, with `text`, but at least `value` of its records still wait for this host. They come
    /// first, and then `WAKEFUL_EVENT_LOST`. `wakeful_close` gives them up. If nothing waits, this event does not come.
    WAKEFUL_EVENT_DISCONNECTED = 31,
    /// The publisher `peer` is gone, but records of it still wait. `WAKEFUL_EVENT_PUBLISHER_LOST` follows them.
    WAKEFUL_EVENT_PUBLISHER_DISCONNECTED = 32,
    /// The drain of the registration `name` with the `wakeful_role` in `other_value` is over. `is_complete` and `value`
    /// are 1 if the host has got all earlier messages or published records, and has answered every request. They are 0 if the
    /// time has run out first, or if something may be lost, as when a peer has crashed.
    WAKEFUL_EVENT_DRAINED = 33,
    /// The host has got all that the publisher `peer` retains for a filter, and that filter is in force. If `value` is 1, this is about
    /// the added filter `name`. If it is 0, it is about all filters from before the publisher was ready. `other_value` is the
    /// publisher's run.
    WAKEFUL_EVENT_CAUGHT_UP = 34,
    /// The publisher `peer` will never cause `WAKEFUL_EVENT_CAUGHT_UP`, because it is classic, uses libzmq, is another
    /// implementation, or is behind a ZeroMQ proxy.
    WAKEFUL_EVENT_CATCH_UP_UNSUPPORTED = 35,
    /// The streamed request `id` has brought its next piece, `parts`.
    WAKEFUL_EVENT_PIECE = 36,
    /// The caller of the watched token `id` has cancelled, has timed out or is gone. Stop its work, and call `wakeful_forget`.
    WAKEFUL_EVENT_GIVEN_UP = 37,
}

/// An event. It and all that it points to are valid until the callback returns. Fields that its kind does not name
/// are zero.
#[repr(C)]
pub struct wakeful_event {
    pub size: u32,
    pub kind: wakeful_event_kind,
    pub id: u64,
    pub parts: *const wakeful_bytes,
    pub part_count: usize,
    /// A fixed word for programs, such as `noAnswer`, `transport` or `timedOut`.
    pub reason: wakeful_bytes,
    pub value: u64,
    pub other_value: u64,
    pub peer: *const wakeful_peer,
    pub name: wakeful_bytes,
    /// An explanation for people.
    pub text: wakeful_bytes,
    pub packet: *const wakeful_packet,
    /// At the end of a drain: 1 if it has lost nothing, and otherwise 0.
    pub is_complete: u64,
}

/// Handles one event, on the thread of the turn. It must return: no exception or `longjmp` may leave it.
pub type wakeful_on_event =
    Option<extern "C" fn(context: *mut c_void, engine: &wakeful_engine, event: &wakeful_event)>;

impl wakeful_event_kind {
    pub(crate) const fn event(self) -> wakeful_event {
        self.about(ptr::null())
    }

    pub(crate) const fn about(self, peer: *const wakeful_peer) -> wakeful_event {
        wakeful_event {
            size: size_of::<wakeful_event>() as u32,
            kind: self,
            id: 0,
            parts: ptr::null(),
            part_count: 0,
            reason: wakeful_bytes::NONE,
            value: 0,
            other_value: 0,
            peer,
            name: wakeful_bytes::NONE,
            text: wakeful_bytes::NONE,
            packet: ptr::null(),
            is_complete: 0,
        }
    }
}

impl wakeful_event {
    pub(crate) const fn id(self, id: u64) -> Self {
        Self { id, ..self }
    }

    pub(crate) const fn value(self, value: u64) -> Self {
        Self { value, ..self }
    }

    pub(crate) const fn values(self, value: u64, other_value: u64) -> Self {
        Self { value, other_value, ..self }
    }

    pub(crate) const fn complete(self, is_complete: bool) -> Self {
        Self { is_complete: is_complete as u64, ..self }
    }

    pub(crate) fn name(self, name: &(impl AsRef<[u8]> + ?Sized)) -> Self {
        Self { name: wakeful_bytes::lend(name), ..self }
    }

    pub(crate) fn reason(self, reason: &(impl AsRef<[u8]> + ?Sized)) -> Self {
        Self { reason: wakeful_bytes::lend(reason), ..self }
    }

    pub(crate) fn text(self, text: &str) -> Self {
        Self { text: wakeful_bytes::lend(text), ..self }
    }
}
