//! The life of an engine: its start, its loop, what it shows, and its end.

use std::ffi::{c_char, c_int, c_void};
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

use wakeful::{Engine, EngineBuilder, Report, Transport};

use crate::abi::{self, Growing, WAKEFUL_FOREVER, lookup, nanos, need, time_limit, wakeful_text};
use crate::event::wakeful_on_event;
use crate::handle::{enter, wakeful_engine, with_outbox};
use crate::host::Foreign;
use crate::logs;
use crate::status::{Result, guard, wakeful_status};
use crate::tls::{read_tls, wakeful_tls};

/// The engine's own sockets, without a thread. Only they can use TLS.
pub const WAKEFUL_TRANSPORT_DIRECT: u32 = 1;
/// The library libzmq, with its own threads. Only it can use keys.
pub const WAKEFUL_TRANSPORT_LIBZMQ: u32 = 2;

/// Calls between turns wait for the next turn, wait or `wakeful_flush`, so that they share a frame.
pub const WAKEFUL_FLUSH_DEFERRED: u32 = 1;
/// Each call between turns leaves at once.
pub const WAKEFUL_FLUSH_IMMEDIATE: u32 = 2;

const TRANSPORTS: [(u32, Transport); 2] =
    [(WAKEFUL_TRANSPORT_DIRECT, Transport::Direct), (WAKEFUL_TRANSPORT_LIBZMQ, Transport::Libzmq)];
const IS_DEFERRED: [(u32, bool); 2] = [(WAKEFUL_FLUSH_DEFERRED, true), (WAKEFUL_FLUSH_IMMEDIATE, false)];

/// The settings of an engine.
#[repr(C)]
pub struct wakeful_config {
    pub size: u32,
    /// The length of the queue to and from each peer, in frames. Default 128; 2 to 10,000.
    pub queue_frames_max: u32,
    /// What one connection may bring in one turn. Default 256 KiB; 4 KiB to 16 MiB.
    pub share_bytes_max: u64,
    /// How long one turn spends on one connection, with the host's callback. Default 250 us; 50 us to 10 ms.
    pub share_time_max: u64,
    /// The budget of `wakeful_turn`, with the host's callback.
    /// Default 2 ms, and up to 25 ms more for events that wait; 100 us to 100 ms.
    pub receiving_time_max: u64,
    /// What one socket holds of peers without flow control while the host is paused. Default 64 MiB; 64 KiB to 4 GiB.
    pub pause_bytes_max: u64,
    /// The same in records. Default 10,000; 1 to 1,000,000.
    pub pause_records_max: u32,
    /// The length of each list in `wakeful_snapshot`. Default 10,000; 1 to 1,000,000.
    pub snapshot_entries_max: u32,
    /// The connections at which the engine accepts no more, without sessions. Default 10,000; 1 to 1,000,000.
    pub connections_max: u32,
    /// How many sent requests may wait for their replies. Default 65,536; 1 to 16,777,216.
    pub requests_max: u32,
    /// How many received requests may wait for this host. One peer gets at most a quarter.
    /// Default 65,536; 1 to 16,777,216.
    pub replies_max: u32,
    /// The ceiling of each receive window: how much a peer may send before this host has handled it.
    /// Default 896 KiB over `tcp://` and 16 MiB over `ipc://`; 64 KiB to 1 GiB.
    pub window_bytes_max: u32,
    /// By how much all receive windows together may exceed their first 64 KiB. Default 256 MiB; 1 to 1 TiB.
    pub window_budget_bytes: u64,
    /// The longest wait between two attempts to connect. Default 900 ms while nothing listens, and 5 s after
    /// a refusal or a time-out; 100 ms to 60 s.
    pub retry_wait_max: u64,
    /// How long `wakeful_wait` polls before it sleeps. Default none; 1 ns to 100 ms.
    pub spin_time_max: u64,
    /// Makes the engine's random choices repeatable, for tests. Without it, each engine draws its own.
    pub seed: u64,
    /// `WAKEFUL_TRANSPORT_DIRECT`, which is the default, or `WAKEFUL_TRANSPORT_LIBZMQ`.
    pub transport: u32,
    /// `WAKEFUL_FLUSH_DEFERRED`, which is the default, or `WAKEFUL_FLUSH_IMMEDIATE`.
    pub flush: u32,
    /// Added to the budget of a turn while handshakes of TLS wait. Default 2 ms; 100 us to 100 ms.
    pub tls_time_max: u64,
    /// Puts each registration without a `tls` of its own under TLS, except those of sessions. It may be null.
    pub tls: *const wakeful_tls,
    /// 1 if writing counts against the budget of a turn, too. A call that reaches many peers then writes to a few, and
    /// leaves the rest to the turns or to `wakeful_flush`.
    pub strict_budget: u32,
    /// Makes room for so many peers and their file descriptors, so that no turn pauses while a table grows.
    /// Default none; 1 to 1,000,000.
    pub reserve_connections: u32,
    /// The IP address from which the engine dials. It may be null, and otherwise needs the direct transport.
    pub source_address: wakeful_text,
    /// Marks all packets with this DSCP. It needs the direct transport. Default none; 1 to 63.
    pub dscp: u32,
    /// 1 to leave TCP's retransmission time-out as the system has it. Otherwise the engine caps it on its own sockets.
    pub uncapped_retransmission: u32,
    /// Lets `ipc://` connections use this much shared memory in all. A connection does if both ends set this, run the direct transport
    /// on Linux, and have no TLS. Default none; 1 to 1 TiB.
    pub shared_memory_bytes_max: u64,
    /// The shared memory for each direction of an accepted connection, rounded up to a power of two. Default 4 MiB; 64 KiB to 64 MiB.
    pub ring_bytes: u64,
}

/// What a turn has done.
#[repr(C)]
pub struct wakeful_report {
    pub size: u32,
    /// 1 if the next turn is due at once.
    pub work_left: u32,
    /// The records that were received.
    pub records: u32,
    /// The records that were read and held for a later turn.
    pub held: u32,
    pub bytes: u64,
    /// While the host relocates or drains: the replies that it owes, and the requests for which it waits.
    pub unfinished_replies: u64,
    pub unfinished_requests: u64,
    /// 1 if the turn exceeded its budget, because a probe, a ping, a verdict or a peer's input had waited too long.
    pub was_overdue: u64,
}

// SAFETY: Numbers and raw pointers after the size, without padding.
unsafe impl Growing for wakeful_config {}
// SAFETY: Numbers after the size, without padding.
unsafe impl Growing for wakeful_report {}

impl wakeful_config {
    pub(crate) fn builder(&self) -> Result<EngineBuilder> {
        let mut builder = EngineBuilder::new();
        macro_rules! copy {
            ($convert:path: $($field:ident),*) => {$(
                if self.$field != 0 {
                    builder = builder.$field($convert(self.$field));
                }
            )*};
        }
        if self.queue_frames_max != 0 {
            builder = builder.queue_frames_max(self.queue_frames_max.try_into().unwrap_or(u16::MAX));
        }
        copy!(From::from: share_bytes_max, pause_bytes_max, seed);
        copy!(From::from: pause_records_max, snapshot_entries_max, connections_max, requests_max, replies_max);
        copy!(From::from: window_bytes_max, window_budget_bytes);
        copy!(Duration::from_nanos: share_time_max, retry_wait_max, spin_time_max, tls_time_max);
        copy!(Duration::from_nanos: receiving_time_max);
        if self.transport != 0 {
            builder = builder.transport(lookup(&TRANSPORTS, self.transport, "transport")?);
        }
        if self.flush != 0 {
            builder = builder.deferred_flush(lookup(&IS_DEFERRED, self.flush, "flush")?);
        }
        builder =
            builder.strict_budget(self.strict_budget != 0).reserve_connections(self.reserve_connections);
        builder = builder.cap_retransmission(self.uncapped_retransmission == 0);
        if let Some(address) = self.source_address.optional("source_address")? {
            builder = builder.source_address(address);
        }
        if self.dscp != 0 {
            builder = builder.dscp(self.dscp.try_into().unwrap_or(u8::MAX));
        }
        builder = builder.shared_memory_bytes_max(self.shared_memory_bytes_max);
        if self.ring_bytes != 0 {
            builder = builder.ring_bytes(self.ring_bytes.try_into().unwrap_or(u32::MAX));
        }
        if !self.tls.is_null() {
            // SAFETY: Only the caller makes this struct, and its pointer is valid for the call.
            builder = builder.tls(unsafe { read_tls(self.tls) }?);
        }
        Ok(builder)
    }
}

#[allow(clippy::disallowed_methods, reason = "this crate is a host, and C cannot name an `Instant`")]
fn now() -> Instant {
    Instant::now()
}

/// Returns the version of the library, as a static text.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_version() -> *const c_char {
    concat!(env!("CARGO_PKG_VERSION"), "\0").as_ptr().cast()
}

/// Checks the size of a config, and changes nothing.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_recommend(config: *mut wakeful_config) -> wakeful_status {
    // SAFETY: The caller's promise.
    guard(|| unsafe { abi::read(config, "config") }.map(drop))
}

/// Makes an engine with nothing registered. `config` may be null, for the defaults.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_engine_new(
    config: *const wakeful_config,
    engine: Option<&mut MaybeUninit<*mut wakeful_engine>>,
) -> wakeful_status {
    guard(|| {
        let engine = need(engine, "engine")?;
        let mut settings = wakeful_config::zeroed();
        if !config.is_null() {
            // SAFETY: The caller's promise.
            settings = unsafe { abi::read(config, "config") }?;
        }
        engine.write(Box::into_raw(Box::new(wakeful_engine::new(settings.builder()?.build()?))));
        Ok(())
    })
}

/// Stops and frees an engine, which may be null. Call it before the program ends, or its last records may be lost. Not
/// inside a callback.
///
/// It waits while those records are still leaving, but not for their confirmations. It gives up after 2 s in which no byte
/// has moved, and after 5 s in all, with a warning in the log. A host that must not wait so long calls `wakeful_stop` first.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_engine_free(engine: *mut wakeful_engine) -> wakeful_status {
    guard(|| {
        logs::check_outside()?;
        // SAFETY: The caller's promise.
        if let Some(handle) = unsafe { engine.as_ref() } {
            handle.check_idle()?;
            // SAFETY: `wakeful_engine_new` has made the box, and no call further up the stack uses it.
            drop(unsafe { Box::from_raw(engine) });
        }
        Ok(())
    })
}

/// Does the work that is due, and calls `on_event` for each event. It does not wait for input. `report` may be null.
/// After `WAKEFUL_ERROR_SYSTEM` the turn has run, but the poller has failed. Not inside a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_turn(
    engine: Option<&wakeful_engine>,
    on_event: wakeful_on_event,
    context: *mut c_void,
    report: *mut wakeful_report,
) -> wakeful_status {
    // SAFETY: The caller's promise.
    unsafe { run(engine, on_event, context, report, |engine, host| engine.turn(host)) }
}

/// Runs turns until no work is left or the time `budget` is spent, and at least one. Not inside a callback.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn wakeful_turn_for(
    engine: Option<&wakeful_engine>,
    budget: u64,
    on_event: wakeful_on_event,
    context: *mut c_void,
    report: *mut wakeful_report,
) -> wakeful_status {
    let budget = Duration::from_nanos(budget);
    // SAFETY: The caller's promise.
    unsafe { run(engine, on_event, context, report, |engine, host| engine.turn_for(budget, host)) }
}

unsafe fn run(
    engine: Option<&wakeful_engine>,
    on_event: wakeful_on_event,
    context: *mut c_void,
    report: *mut wakeful_report,
    turn: impl FnOnce(&mut Engine, &mut Foreign<'_>) -> Report,
) -> wakeful_status {
    enter(engine, |handle| {
        let mut host = Foreign::new(handle, on_event, context)?;
        // SAFETY: The caller's promise.
        let write = if report.is_null() { None } else { Some(unsafe { abi::writer(report, "report") }?) };
        let done = handle.engine(|engine| {
            handle.apply_names(engine, &host);
            Ok(turn(engine, &mut host))
        })?;
        if let Some(write) = write {
            let unfinished = done.unfinished.unwrap_or_default();
            write(wakeful_report {
                size: wakeful_report::SIZE,
                work_left: done.work_left.into(),
                records: done.records,
                held: done.held,
                bytes: done.bytes,
                unfinished_replies: unfinished.replies as u64,
                unfinished_requests: unfinished.requests as u64,
                was_overdue: done.was_overdue.into(),
            });
        }
        Ok(done.polled()?)
    })
}

/// Sleeps until a turn is due, a signal arrives, a waker is used or `timeout` is over. Not inside a callback.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_wait(engine: Option<&wakeful_engine>, timeout: u64) -> wakeful_status {
    enter(engine, |handle| handle.engine(|engine| Ok(engine.wait(time_limit(timeout))?)))
}

/// Sends the calls that were deferred, or that wait in a batch for the end of a callback.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_flush(engine: Option<&wakeful_engine>) -> wakeful_status {
    with_outbox(engine, |outbox| {
        outbox.flush();
        Ok(())
    })
}

/// Gives the file descriptor for the host's own poller: turn when it is readable. It stays the same, and belongs
/// to the engine. Not inside a callback.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_descriptor(
    engine: Option<&wakeful_engine>,
    descriptor: Option<&mut MaybeUninit<c_int>>,
) -> wakeful_status {
    enter(engine, |handle| {
        need(descriptor, "descriptor")?.write(handle.engine(|engine| Ok(engine.as_raw_fd()))?);
        Ok(())
    })
}

/// Gives the time until the next turn is due, or `WAKEFUL_FOREVER`. Ask before each sleep. Not inside a callback.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_next_due(
    engine: Option<&wakeful_engine>,
    time: Option<&mut MaybeUninit<u64>>,
) -> wakeful_status {
    enter(engine, |handle| {
        let (time, due) = (need(time, "time")?, handle.engine(|engine| Ok(engine.next_due()))?);
        time.write(due.map_or(WAKEFUL_FOREVER, |due| nanos(due.at.saturating_duration_since(now()))));
        Ok(())
    })
}

/// Stops gracefully, within 200 ms. `on_event` gets the end of every request and connection. Not inside a callback.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_stop(
    engine: Option<&wakeful_engine>,
    on_event: wakeful_on_event,
    context: *mut c_void,
) -> wakeful_status {
    enter(engine, |handle| {
        handle.engine(|engine| Foreign::new(handle, on_event, context).map(|mut host| engine.stop(&mut host)))
    })
}

/// Gives the metrics as OpenMetrics text. The engine owns the text until the next `wakeful_metrics`,
/// `wakeful_snapshot` or `wakeful_register`. Not inside a callback.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_metrics(
    engine: Option<&wakeful_engine>,
    text: Option<&mut MaybeUninit<*const c_char>>,
) -> wakeful_status {
    show(engine, text, |engine| engine.metrics().to_string())
}

/// Gives the present state as a text for people, in the same way as `wakeful_metrics`.
#[unsafe(no_mangle)]
pub extern "C" fn wakeful_snapshot(
    engine: Option<&wakeful_engine>,
    text: Option<&mut MaybeUninit<*const c_char>>,
) -> wakeful_status {
    show(engine, text, |engine| engine.snapshot().to_string())
}

fn show(
    engine: Option<&wakeful_engine>,
    text: Option<&mut MaybeUninit<*const c_char>>,
    print: fn(&Engine) -> String,
) -> wakeful_status {
    enter(engine, |handle| {
        let (text, printed) = (need(text, "text")?, handle.engine(|engine| Ok(print(engine)))?);
        text.write(handle.keep([Some(printed), None])[0]);
        Ok(())
    })
}
