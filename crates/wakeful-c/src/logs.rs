//! The log of the library, as a callback of the host. It is a logger of the `log` crate, which is installed only when
//! the host first asks for lines.

use std::cell::Cell;
use std::ffi::{CString, c_void};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{OnceLock, PoisonError, RwLock};

use log::{LevelFilter, Log, Metadata, Record};

use crate::abi::{lookup, wakeful_text};
use crate::status::{Result, WAKEFUL_ERROR_IN_CALLBACK, WAKEFUL_ERROR_STATE, guard, null, wakeful_status};

/// How much a line of the log matters. Only `WAKEFUL_LOG_DEBUG` lines name peers and endpoints.
#[repr(u32)]
pub enum wakeful_log_level {
    WAKEFUL_LOG_OFF = 0,
    WAKEFUL_LOG_ERROR = 1,
    WAKEFUL_LOG_WARN = 2,
    WAKEFUL_LOG_INFO = 3,
    WAKEFUL_LOG_DEBUG = 4,
}

const LEVELS: [(u32, LevelFilter); 5] = [
    (wakeful_log_level::WAKEFUL_LOG_OFF as u32, LevelFilter::Off),
    (wakeful_log_level::WAKEFUL_LOG_ERROR as u32, LevelFilter::Error),
    (wakeful_log_level::WAKEFUL_LOG_WARN as u32, LevelFilter::Warn),
    (wakeful_log_level::WAKEFUL_LOG_INFO as u32, LevelFilter::Info),
    (wakeful_log_level::WAKEFUL_LOG_DEBUG as u32, LevelFilter::Debug),
];

/// Takes one line with its `wakeful_log_level`. `target` names the subject, such as `wakeful::connection`. In both
/// texts, control characters are escaped, as in `\n`. The texts are valid until the callback returns. It must
/// return: no exception or `longjmp` may leave it.
pub type wakeful_on_log =
    Option<extern "C" fn(context: *mut c_void, level: u32, target: wakeful_text, text: wakeful_text)>;

struct Sink {
    level: LevelFilter,
    on_log: extern "C" fn(*mut c_void, u32, wakeful_text, wakeful_text),
    context: *mut c_void,
}

// SAFETY: The host promises that each thread that uses an engine may use the context.
unsafe impl Send for Sink {}
// SAFETY: The same.
unsafe impl Sync for Sink {}

/// Locked for reading while the callback runs, so that a replacement waits for it.
static SINK: RwLock<Option<Sink>> = RwLock::new(None);
/// How many threads are in the callback. It spares every other call the look-up of a thread-local.
static LOGGING_THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static IS_LOGGING: Cell<bool> = const { Cell::new(false) };
}

/// Refuses a call from the log callback. The engine that writes the line is in the middle of a change.
#[inline(always)]
pub(crate) fn check_outside() -> Result {
    #[cold]
    #[inline(never)]
    fn check_thread() -> Result {
        let why = "this call is not allowed inside the log callback";
        if IS_LOGGING.get() { Err(WAKEFUL_ERROR_IN_CALLBACK.because(why)) } else { Ok(()) }
    }
    if LOGGING_THREADS.load(Ordering::Relaxed) == 0 { Ok(()) } else { check_thread() }
}

/// Escapes control characters, NUL among them. The engine does that for its own lines, but the crates under it do not.
fn escaped(text: &str) -> CString {
    let mut line = String::with_capacity(text.len() + 1);
    for each in text.chars() {
        if each.is_control() { line.extend(each.escape_debug()) } else { line.push(each) }
    }
    CString::new(line).unwrap_or_default()
}

struct Forward;

impl Log for Forward {
    fn enabled(&self, line: &Metadata<'_>) -> bool {
        line.level() <= log::max_level() && !IS_LOGGING.get()
    }

    fn log(&self, line: &Record<'_>) {
        if !self.enabled(line.metadata()) {
            return;
        }
        let texts = [line.target(), &line.args().to_string()].map(escaped);
        let [target, text] = texts.each_ref().map(|text| wakeful_text::lend(text));
        let sink = SINK.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(sink) = sink.as_ref().filter(|sink| line.level() <= sink.level) {
            LOGGING_THREADS.fetch_add(1, Ordering::Relaxed);
            IS_LOGGING.set(true);
            (sink.on_log)(sink.context, line.level() as u32, target, text);
            IS_LOGGING.set(false);
            LOGGING_THREADS.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn flush(&self) {}
}

/// Gives `on_log` the lines of all engines, up to a `wakeful_log_level`. It replaces the earlier callback. With
/// `WAKEFUL_LOG_OFF`, as at the start, there are no lines, and `on_log` may be null.
///
/// * The callback runs inside a call, on the thread that uses the engine. So it can run on several threads at once.
///   Each engine writes at most ten lines a second for each target.
/// * Inside it, this function and all that take an engine return `WAKEFUL_ERROR_IN_CALLBACK`.
/// * Any thread may make this call. It waits until no thread is in the earlier callback, whose context is then free.
///   So do not hold a lock that the callback takes.
/// * Each copy of the library in a process has its own callback. If a Rust program has linked this copy with its own
///   `log` crate and has set a logger, that one keeps the lines, and the call returns `WAKEFUL_ERROR_STATE`.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_set_logger(
    level: u32,
    on_log: wakeful_on_log,
    context: *mut c_void,
) -> wakeful_status {
    static IS_INSTALLED: OnceLock<bool> = OnceLock::new();
    guard(|| {
        check_outside()?;
        let level = lookup(&LEVELS, level, "level")?;
        let sink = match on_log {
            _ if level == LevelFilter::Off => None,
            Some(on_log) => Some(Sink { level, on_log, context }),
            None => return Err(null("on_log")),
        };
        if sink.is_none() && IS_INSTALLED.get() != Some(&true) {
            return Ok(());
        }
        if !IS_INSTALLED.get_or_init(|| log::set_logger(&Forward).is_ok()) {
            return Err(WAKEFUL_ERROR_STATE.because("the program's own Rust logger gets the lines"));
        }
        let mut place = SINK.write().unwrap_or_else(PoisonError::into_inner);
        *place = sink;
        log::set_max_level(level);
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use std::ptr::null_mut;

    use super::*;
    use crate::status::WAKEFUL_OK;

    #[test]
    fn the_logger_of_a_rust_program_keeps_its_place_and_its_level() {
        extern "C" fn on_log(_: *mut c_void, _: u32, _: wakeful_text, _: wakeful_text) {}
        assert_eq!(wakeful_set_logger(0, None, null_mut()), WAKEFUL_OK);
        log::set_logger(&Forward).expect("no lines were asked for, so the place is free");
        log::set_max_level(LevelFilter::Warn);
        assert_eq!(wakeful_set_logger(4, Some(on_log), null_mut()), WAKEFUL_ERROR_STATE);
        assert_eq!(wakeful_set_logger(0, None, null_mut()), WAKEFUL_OK);
        assert_eq!(log::max_level(), LevelFilter::Warn);
    }
}
