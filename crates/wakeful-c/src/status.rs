//! Status codes, the text of the last error, and the barrier for panics.

use std::any::Any;
use std::cell::RefCell;
use std::ffi::c_char;
use std::fmt::{Display, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};

use wakeful::{IoError, KeyError, NoRoute, RegisterError, SendError, StartError, StateError};

/// The result of a call. Later versions may add codes.
#[repr(u32)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum wakeful_status {
    WAKEFUL_OK = 0,
    /// A pointer is null that must not be.
    WAKEFUL_ERROR_NULL = 1,
    /// A name, endpoint, key, number or struct is not valid.
    WAKEFUL_ERROR_INVALID = 2,
    /// This call is not allowed inside a callback of the same engine, or inside the log callback.
    WAKEFUL_ERROR_IN_CALLBACK = 3,
    /// The token or id is spent, has ended, or belongs to another engine; or the topic has no retained record.
    WAKEFUL_ERROR_GONE = 4,
    /// The queue is full. Try again at `WAKEFUL_EVENT_WRITABLE` or `WAKEFUL_EVENT_SESSION_WRITABLE`.
    WAKEFUL_ERROR_WOULD_BLOCK = 5,
    /// No peer for this call is ready and serving.
    WAKEFUL_ERROR_NOT_CONNECTED = 6,
    /// No such node is known, or no node serves the channel.
    WAKEFUL_ERROR_NOT_FOUND = 7,
    /// This engine has no such registration.
    WAKEFUL_ERROR_NOT_REGISTERED = 8,
    /// The record has too many bytes or parts.
    /// A record that `retain_latest` has no room for gets this, too.
    WAKEFUL_ERROR_TOO_LARGE = 9,
    /// Too many requests wait for their replies.
    WAKEFUL_ERROR_TOO_MANY_REQUESTS = 10,
    /// The state of the host does not allow the call: it drains or has stopped, for instance.
    WAKEFUL_ERROR_STATE = 11,
    /// The other end does not take this call, or the transport lacks a feature, such as CURVE or TLS.
    WAKEFUL_ERROR_UNSUPPORTED = 12,
    WAKEFUL_ERROR_ADDRESS_IN_USE = 13,
    /// The operating system refused something else.
    WAKEFUL_ERROR_SYSTEM = 14,
    /// The library has a bug. The engine refuses every further call but `wakeful_engine_free`.
    WAKEFUL_ERROR_PANIC = 15,
}

pub(crate) use wakeful_status::*;

pub(crate) type Result<T = ()> = std::result::Result<T, wakeful_status>;

thread_local! {
    static LAST_ERROR: RefCell<String> = RefCell::new("\0".into());
}

/// Returns the text of this thread's last failed call. It is never null, and valid until the next failure.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_last_error() -> *const c_char {
    LAST_ERROR.try_with(|text| text.borrow().as_ptr().cast()).unwrap_or(c"".as_ptr())
}

impl wakeful_status {
    /// Stores the text of this error. A call from a destructor of an ending thread has no place for it.
    #[cold]
    #[inline(never)]
    pub(crate) fn because(self, why: impl Display) -> Self {
        let _ = LAST_ERROR.try_with(|text| {
            let mut text = text.borrow_mut();
            text.clear();
            write!(text, "{why}\0")
        });
        self
    }
}

#[cold]
pub(crate) fn invalid(what: &str, why: impl Display) -> wakeful_status {
    WAKEFUL_ERROR_INVALID.because(format_args!("{what}: {why}"))
}

#[cold]
pub(crate) fn null(what: &str) -> wakeful_status {
    WAKEFUL_ERROR_NULL.because(format_args!("{what} is null"))
}

#[cold]
pub(crate) fn gone(what: &str) -> wakeful_status {
    WAKEFUL_ERROR_GONE.because(format_args!("the {what} is no longer valid, or belongs to another engine"))
}

/// Runs the body of an exported function.
#[inline(always)]
pub(crate) fn guard(body: impl FnOnce() -> Result) -> wakeful_status {
    catch_unwind(AssertUnwindSafe(|| body().err().unwrap_or(WAKEFUL_OK)))
        .unwrap_or_else(|panic| caught(&*panic))
}

#[cold]
fn caught(panic: &(dyn Any + Send)) -> wakeful_status {
    let text = panic.downcast_ref().map(String::as_str).or(panic.downcast_ref().copied());
    WAKEFUL_ERROR_PANIC.because(format_args!("a bug in wakeful: {}", text.unwrap_or("a panic")))
}

impl From<SendError> for wakeful_status {
    #[cold]
    fn from(error: SendError) -> Self {
        match error {
            SendError::WouldBlock => WAKEFUL_ERROR_WOULD_BLOCK,
            SendError::RouteNotConnected(NoRoute::NotFound) => WAKEFUL_ERROR_NOT_FOUND,
            SendError::RouteNotConnected(_) => WAKEFUL_ERROR_NOT_CONNECTED,
            SendError::UnknownChannel | SendError::UnknownMesh => WAKEFUL_ERROR_NOT_REGISTERED,
            SendError::TooLarge { .. }
            | SendError::TooManyParts { .. }
            | SendError::RetainLimit
            | SendError::OutOfMemory => WAKEFUL_ERROR_TOO_LARGE,
            SendError::TooManyRequests => WAKEFUL_ERROR_TOO_MANY_REQUESTS,
            SendError::RequestGone => WAKEFUL_ERROR_GONE,
            SendError::ShuttingDown => WAKEFUL_ERROR_STATE,
            SendError::Unsupported | SendError::NeedsDirect => WAKEFUL_ERROR_UNSUPPORTED,
            _ => WAKEFUL_ERROR_INVALID,
        }
        .because(error)
    }
}

impl From<RegisterError> for wakeful_status {
    fn from(error: RegisterError) -> Self {
        match &error {
            // The library's texts name the methods of its builders.
            RegisterError::NoFilter { channel, .. } => {
                let remedies = "an empty prefix in `filters` takes all topics, and WAKEFUL_FLAG_FILTERS_LATER begins without any";
                return WAKEFUL_ERROR_INVALID
                    .because(format_args!("the subscriber of {channel} has no filter, and would get no record: {remedies}"));
            }
            RegisterError::CatchUpNeedsNumbered => {
                return WAKEFUL_ERROR_INVALID.because(
                    "WAKEFUL_FLAG_REPORT_CAUGHT_UP needs sequence numbers: leave out WAKEFUL_FLAG_CLASSIC, and on libzmq set \
                     WAKEFUL_FLAG_NUMBERED",
                );
            }
            RegisterError::UnknownChannel { .. } | RegisterError::UnknownMesh { .. } => {
                WAKEFUL_ERROR_NOT_REGISTERED
            }
            RegisterError::Io { error: IoError::AddressInUse, .. } => WAKEFUL_ERROR_ADDRESS_IN_USE,
            RegisterError::Io { .. } => WAKEFUL_ERROR_SYSTEM,
            RegisterError::NoCurve
            | RegisterError::KeysNeedLibzmq
            | RegisterError::TlsNeedsDirect
            | RegisterError::RetainNeedsDirect
            | RegisterError::RequireNeedsDirect
            | RegisterError::QueueRecordsNeedsLibzmq
            | RegisterError::FeatureMissing { .. } => WAKEFUL_ERROR_UNSUPPORTED,
            RegisterError::ShuttingDown => WAKEFUL_ERROR_STATE,
            _ => WAKEFUL_ERROR_INVALID,
        }
        .because(error)
    }
}

impl From<StartError> for wakeful_status {
    fn from(error: StartError) -> Self {
        if matches!(error, StartError::Io(_)) { WAKEFUL_ERROR_SYSTEM } else { WAKEFUL_ERROR_INVALID }
            .because(error)
    }
}

impl From<KeyError> for wakeful_status {
    fn from(error: KeyError) -> Self {
        if error == KeyError::NoCurve { WAKEFUL_ERROR_UNSUPPORTED } else { WAKEFUL_ERROR_INVALID }
            .because(error)
    }
}

impl From<StateError> for wakeful_status {
    fn from(error: StateError) -> Self {
        WAKEFUL_ERROR_STATE.because(error)
    }
}

impl From<IoError> for wakeful_status {
    fn from(error: IoError) -> Self {
        WAKEFUL_ERROR_SYSTEM.because(error)
    }
}
