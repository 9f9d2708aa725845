//! The transport of the engines that a test makes. The variable `TRANSPORT` chooses it for a whole run:
//!
//! | value | engines |
//! |---|---|
//! | none, or `direct` | all on the direct transport |
//! | `libzmq` | all on libzmq |
//! | `rings` | the same with shared memory, which `ipc://` connections then use |
//! | `tls` | the direct transport under TLS, with a terminator in front of each raw peer |
//! | `direct-first`, `libzmq-first` | on both in turn, in the order in which a test makes them |
//!
//! A test can exempt itself from a part of that choice, as by [`only_libzmq`]. Such a call applies to the engines that its thread
//! makes afterwards. Only the transport also applies to the commands that the test starts.

use std::cell::Cell;

use wakeful::{Engine, EngineBuilder, Transport};

use crate::Config;
use crate::tls::USUAL;

pub const TRANSPORT: &str = "TRANSPORT";
/// If this variable is set, all engines have a strict budget.
pub const STRICT: &str = "STRICT_BUDGET";
pub const BOTH: [Transport; 2] = [Transport::Libzmq, Transport::Direct];

thread_local! {
    static PINNED: Cell<Option<Transport>> = const { Cell::new(None) };
    static IS_LENIENT: Cell<bool> = const { Cell::new(false) };
    static WRITES_AT_ONCE: Cell<bool> = const { Cell::new(false) };
    static HAS_DIRECT: Cell<bool> = const { Cell::new(false) };
    static MADE: Cell<usize> = const { Cell::new(0) };
}

/// Puts all further engines of this test on one transport, because the test is about that transport.
pub fn pin(transport: Transport) {
    PINNED.set(Some(transport));
}

/// Keeps a test on libzmq, because it is about something that only libzmq has.
pub fn only_libzmq(_why: &str) {
    pin(Transport::Libzmq);
}

/// Keeps a test from a strict budget, because it is about writes that leave without a turn.
pub fn without_strict_budget(_why: &str) {
    IS_LENIENT.set(true);
}

/// Keeps a test from `deferred_flush`, because it is about calls that write at once.
pub fn without_deferred_flush(_why: &str) {
    WRITES_AT_ONCE.set(true);
}

/// Returns whether the engines of this test have a strict budget, because the whole run does.
pub fn is_strict() -> bool {
    !IS_LENIENT.get() && std::env::var_os(STRICT).is_some()
}

/// Returns whether the engines of this test use TLS, because the whole run does.
pub fn is_under_tls() -> bool {
    PINNED.get().is_none() && std::env::var(TRANSPORT).is_ok_and(|name| name == "tls")
}

/// Returns whether the engines of this run offer and accept shared memory.
pub fn has_rings() -> bool {
    std::env::var(TRANSPORT).is_ok_and(|name| name == "rings")
}

/// Returns whether all further engines of this test are on the direct transport, so that the ends of a feed agree on
/// numbering.
pub fn is_all_direct() -> bool {
    let is_run_direct =
        || matches!(std::env::var(TRANSPORT).as_deref(), Err(_) | Ok("direct" | "rings" | "tls"));
    PINNED.get().map_or_else(is_run_direct, |transport| transport == Transport::Direct)
}

/// Returns whether this test has made an engine that shakes hands only in its turns.
pub fn has_direct() -> bool {
    HAS_DIRECT.get()
}

/// Returns the transport of this test's next engine.
pub fn next() -> Transport {
    crate::threads::own();
    let made = MADE.replace(MADE.get() + 1);
    let transport = PINNED.get().unwrap_or_else(|| match std::env::var(TRANSPORT).as_deref() {
        Err(_) | Ok("direct" | "rings" | "tls") => Transport::Direct,
        Ok("libzmq") => Transport::Libzmq,
        Ok("libzmq-first") => BOTH[made % 2],
        Ok("direct-first") => BOTH[1 - made % 2],
        Ok(other) => panic!("{TRANSPORT} is {other}, which is no transport"),
    });
    HAS_DIRECT.set(HAS_DIRECT.get() || transport == Transport::Direct);
    transport
}

/// Returns the name of a transport, for the command and for `TRANSPORT`.
pub fn name(transport: Transport) -> &'static str {
    if transport == Transport::Direct { "direct" } else { "libzmq" }
}

/// Returns a builder for the next engine of this test.
pub fn builder(config: Config) -> EngineBuilder {
    with_settings_of_run(builder_on(next(), config))
}

/// Returns a builder with the defaults, which keeps its direct transport in every run.
pub fn direct() -> EngineBuilder {
    crate::threads::own();
    HAS_DIRECT.set(true);
    with_settings_of_run(crate::clock::attach(EngineBuilder::new()).seed(7))
}

fn with_settings_of_run(builder: EngineBuilder) -> EngineBuilder {
    let builder = builder.strict_budget(is_strict());
    let builder = builder.shared_memory_bytes_max(if has_rings() { 1 << 30 } else { 0 });
    if is_under_tls() { builder.tls(USUAL.1.trusting(&USUAL.0)) } else { builder }
}

/// Returns a builder for a test that chooses its transport, budget, TLS and shared memory itself. No variable of the run applies.
pub fn builder_on(transport: Transport, config: Config) -> EngineBuilder {
    crate::threads::own();
    crate::clock::attach(config.builder()).transport(transport).deferred_flush(!WRITES_AT_ONCE.get())
}

pub fn engine(config: Config) -> Engine {
    builder(config).build().unwrap()
}
