//! The handle of an engine. It checks at run time what Rust's borrows check in a Rust host: inside a callback,
//! calls go to the outbox that the engine has lent, and the engine itself is out of reach.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ffi::c_char;
use std::ptr::NonNull;

use wakeful::{Engine, Outbox, Registration};
use wakeful_dns::Follower;

use crate::ids::Ids;
use crate::logs;
use crate::status::{Result, WAKEFUL_ERROR_IN_CALLBACK, WAKEFUL_ERROR_PANIC, guard, null, wakeful_status};

/// An engine. It may move between threads, but only one thread at a time may use it.
pub struct wakeful_engine {
    engine: RefCell<Engine>,
    /// The outbox of the running callback.
    lent: Cell<Option<NonNull<Outbox<'static>>>>,
    has_panicked: Cell<bool>,
    /// Never borrowed while foreign code runs.
    pub(crate) ids: RefCell<Ids>,
    /// The host names of registrations. Never borrowed while foreign code runs.
    pub(crate) followers: RefCell<Vec<(Registration, Follower)>>,
    /// The flags of the registrations that say how to follow their names.
    pub(crate) name_flags: RefCell<HashMap<Registration, u64>>,
    /// The texts that the last call has returned.
    texts: RefCell<[Option<String>; 2]>,
}

/// Runs the body of an exported function that takes an engine.
#[inline(always)]
pub(crate) fn enter(
    handle: Option<&wakeful_engine>,
    body: impl FnOnce(&wakeful_engine) -> Result,
) -> wakeful_status {
    let Some(handle) = handle else { return null("engine") };
    let status = guard(|| {
        logs::check_outside()?;
        body(handle)
    });
    if status == WAKEFUL_ERROR_PANIC {
        handle.has_panicked.set(true);
        handle.lent.set(None);
    }
    status
}

/// Runs a body that needs only an outbox.
pub(crate) fn with_outbox(
    handle: Option<&wakeful_engine>,
    body: impl FnOnce(&mut Outbox<'_>) -> Result,
) -> wakeful_status {
    enter(handle, |handle| handle.outbox(body))
}

impl wakeful_engine {
    pub(crate) fn new(engine: Engine) -> Self {
        Self {
            engine: RefCell::new(engine),
            lent: Cell::new(None),
            has_panicked: Cell::new(false),
            ids: RefCell::default(),
            followers: RefCell::default(),
            name_flags: RefCell::default(),
            texts: RefCell::default(),
        }
    }

    pub(crate) fn check_idle(&self) -> Result {
        let why = "this call is not allowed inside a callback of the same engine";
        self.engine.try_borrow_mut().map(drop).map_err(|_| WAKEFUL_ERROR_IN_CALLBACK.because(why))
    }

    fn check_sound(&self) -> Result {
        if self.has_panicked.get() {
            return Err(
                WAKEFUL_ERROR_PANIC.because("an earlier call has met a bug in wakeful; free the engine")
            );
        }
        Ok(())
    }

    /// Gives `body` the engine itself, unless a callback runs.
    #[inline(never)]
    pub(crate) fn engine<T>(&self, body: impl FnOnce(&mut Engine) -> Result<T>) -> Result<T> {
        self.check_sound()?;
        self.check_idle()?;
        let result = body(&mut self.engine.borrow_mut());
        self.check_sound().and(result)
    }

    /// Gives `body` the outbox of the running callback, or else one for this call.
    #[inline(always)]
    pub(crate) fn outbox<T>(&self, body: impl FnOnce(&mut Outbox<'_>) -> Result<T>) -> Result<T> {
        match self.lent.get() {
            // SAFETY: `lend` is further up the stack, and holds the only other reference without using it.
            Some(mut outbox) => body(unsafe { outbox.as_mut() }),
            None => self.engine(|engine| body(&mut engine.outbox())),
        }
    }

    pub(crate) fn lent(&self) -> Option<NonNull<Outbox<'static>>> {
        self.lent.get()
    }

    /// Runs foreign code, which cannot unwind, and leads its calls to `outbox`. After a panic none runs.
    #[inline(always)]
    pub(crate) fn lend(&self, outbox: &mut Outbox<'_>, callback: impl FnOnce()) {
        if !self.has_panicked.get() {
            self.lent.set(Some(NonNull::from(outbox).cast()));
            callback();
            self.lent.set(None);
        }
    }

    /// Keeps texts for the caller, in place of the last ones.
    pub(crate) fn keep(&self, texts: [Option<String>; 2]) -> [*const c_char; 2] {
        self.texts.replace(texts.map(|text| Some(text? + "\0")));
        self.texts
            .borrow()
            .each_ref()
            .map(|text| text.as_ref().map_or(std::ptr::null(), |text| text.as_ptr().cast()))
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::{CStr, c_void};
    use std::ptr::null_mut;

    use super::*;
    use crate::calls::wakeful_batch;
    use crate::engine::{wakeful_engine_free, wakeful_wait};
    use crate::state::wakeful_set_paused;
    use crate::status::{WAKEFUL_OK, wakeful_last_error};

    #[test]
    fn a_panic_inside_a_callback_becomes_a_status_and_the_engine_can_only_be_freed() {
        extern "C" fn callback(_: *mut c_void, engine: &wakeful_engine) {
            assert_eq!(with_outbox(Some(engine), |_| panic!("planted")), WAKEFUL_ERROR_PANIC);
            // SAFETY: The text is valid until the next failure.
            assert_eq!(unsafe { CStr::from_ptr(wakeful_last_error()) }, c"a bug in wakeful: planted");
            assert_eq!(wakeful_set_paused(Some(engine), true), WAKEFUL_ERROR_PANIC);
        }
        let engine = Box::new(wakeful_engine::new(wakeful::EngineBuilder::new().build().unwrap()));
        assert_eq!(wakeful_batch(Some(&engine), Some(callback), null_mut()), WAKEFUL_ERROR_PANIC);
        assert_eq!(wakeful_wait(Some(&engine), 0), WAKEFUL_ERROR_PANIC);
        // SAFETY: The handle is a box, and is not used again.
        assert_eq!(unsafe { wakeful_engine_free(Box::into_raw(engine)) }, WAKEFUL_OK);
    }
}
