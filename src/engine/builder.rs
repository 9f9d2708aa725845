//! The builder of an engine, for the settings that [`Config`] does not have.

use std::time::Duration;

use super::Engine;
use crate::config::{Config, Transport, Tuning};
use crate::error::StartError;

/// Makes an [`Engine`] from a [`Config`] and further settings.
///
/// ```
/// use wakeful::{Config, Engine};
/// let engine = Engine::builder(Config::default()).window_bytes_max(512 << 10).build()?;
/// # Ok::<(), wakeful::StartError>(())
/// ```
#[derive(Debug, Clone)]
#[must_use = "it does nothing until `build` is called"]
pub struct EngineBuilder {
    config: Config,
    tuning: Tuning,
}

impl Engine {
    /// Returns a builder, for the settings that [`Config`] does not have.
    pub fn builder(config: Config) -> EngineBuilder {
        EngineBuilder { config, tuning: Tuning::default() }
    }
}

impl EngineBuilder {
    /// Sets the transport of all servers, clients, mesh nodes, publishers and subscribers. Default
    /// [`Transport::Libzmq`]. The calls, the events and the wire are the same on both.
    ///
    /// ```
    /// use wakeful::{Config, Engine, Transport};
    /// let engine = Engine::builder(Config::default()).transport(Transport::Direct).build()?;
    /// # Ok::<(), wakeful::StartError>(())
    /// ```
    pub fn transport(mut self, transport: Transport) -> Self {
        self.tuning.transport = transport;
        self
    }

    /// Sets the ceiling of each receive window: how much a peer may send on one lane before this host has
    /// handled it. Default 896 KiB over `tcp://` and 16 MiB over `ipc://`; 64 KiB to 1 GiB. A registration can
    /// [set its own](crate::Server::window_bytes_max).
    ///
    /// A window starts at 64 KiB, and grows while the link and the handlers keep up. A lane carries at most one
    /// window in each round trip. A probe waits behind at most one window. The default for TCP is safe even if a
    /// fast link suddenly falls to 100 KB/s. Raise it for long, fast links that never become that slow.
    pub fn window_bytes_max(mut self, bytes: u32) -> Self {
        self.tuning.window_bytes_max = Some(bytes);
        self
    }

    /// Sets by how much all receive windows together may exceed their 64 KiB. Default 256 MiB, at most 1 TiB.
    ///
    /// The engine holds at most this many bytes of unhandled records, plus 64 KiB for each lane of a peer with
    /// flow control. Each lane can also have one large record whose pieces are arriving. Idle senders give
    /// their credit back.
    pub fn window_budget_bytes(mut self, bytes: u64) -> Self {
        self.tuning.window_budget_bytes = bytes;
        self
    }

    /// Sets whether calls between turns wait for the next turn, wait or [`Engine::flush`]. Default false: each call
    /// leaves at once, or each outbox when it is dropped.
    ///
    /// Single calls then share a frame and a system call. The first of them makes a turn due and the engine's file
    /// descriptor readable. A full pack leaves at once, and so does a record that is too large for one. Whatever ends a
    /// connection in order sends its deferred records first.
    ///
    /// ```
    /// # use wakeful::{Config, Engine};
    /// let mut engine = Engine::builder(Config::default()).deferred_flush(true).build()?;
    /// // The systems of a game step call `engine.send` as they go, and then:
    /// engine.flush();
    /// # Ok::<(), wakeful::StartError>(())
    /// ```
    pub fn deferred_flush(mut self, is_deferred: bool) -> Self {
        self.tuning.deferred_flush = is_deferred;
        self
    }

    /// Sets how long [`Engine::wait`] polls before it sleeps. Default 0, at most 100 ms. Input that arrives in this
    /// time is seen without the delay of a wake-up. The price is a busy processor.
    pub fn spin_time_max(mut self, time: Duration) -> Self {
        self.tuning.spin_time_max = time;
        self
    }

    /// Sets whether the engine offers flow control to its peers. Default true. Turn it off only to test how your
    /// host fares beside peers that lack it.
    pub fn flow_control(mut self, is_offered: bool) -> Self {
        self.tuning.flow_control = is_offered;
        self
    }

    /// Puts all servers, clients, mesh nodes, publishers and subscribers under TLS. A registration can
    /// [have its own](crate::Server::tls) settings, and sessions always have. Their endpoints stay `tcp://` or `ipc://`.
    ///
    /// This needs [`Transport::Direct`]. On libzmq, each of these registrations fails as
    /// [`TlsNeedsDirect`](crate::RegisterError::TlsNeedsDirect).
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: crate::tls::Tls) -> Self {
        self.tuning.tls = Some(tls);
        self
    }

    /// Sets how long one turn works on handshakes of TLS. Default 2 ms; 100 µs to 100 ms. A step that has begun is
    /// finished, and takes about as long as one signature.
    ///
    /// If a turn has left handshakes waiting, the next gets a tenth of the time between the two, if that is more.
    /// [`Engine::turn_for`] gives handshakes at most half of its remaining budget in each turn.
    #[cfg(feature = "tls")]
    pub fn tls_time_max(mut self, time: Duration) -> Self {
        self.tuning.tls_time_max = time;
        self
    }

    /// Makes an engine with nothing registered.
    ///
    /// # Errors
    ///
    /// The errors of [`Engine::new`].
    pub fn build(self) -> Result<Engine, StartError> {
        Engine::start(self.config, self.tuning)
    }
}
