//! The settings of TLS that a topology may have, their replacement, and the end of peers that they no longer trust. A
//! topology uses TLS for all its connections or for none.
#![cfg_attr(not(feature = "tls"), allow(dead_code))]

use crate::config::Config;
use crate::error::RegisterError;
use crate::io::Io;
use crate::protocol::handshake::authentication;
use crate::protocol::session::securing;
use crate::protocol::{certificates, lifecycle};
use crate::state::Core;
use crate::state::connection::ending::End;
use crate::state::connection::phase::Phase;
use crate::state::connection::{Connection, Side};
use crate::state::ids::TopologyIx;
use crate::state::peer::LostReason;
use crate::state::topology::{Secured, Topology, TopologyEnd};
use crate::tls::{self, Tls};
use crate::wire::RejectReason;

/// Defines the builder method of an end that keeps its settings in these fields.
macro_rules! takes_tls {
    ($end:ident, $($field:ident).+) => {
        #[cfg(feature = "tls")]
        impl $end {
            /// Puts all connections of this registration under TLS, with these settings in place of
            /// [the engine's](crate::EngineBuilder::tls). It needs [`Transport::Direct`](crate::Transport::Direct).
            /// **Needs the feature `tls`.**
            pub fn tls(mut self, tls: crate::tls::Tls) -> Self {
                self.$($field).+ = Some(tls);
                self
            }
        }
    };
}

pub(super) use takes_tls;

/// What an end does with its connections.
#[derive(Debug, Clone, Copy)]
pub(super) struct Duties {
    pub(super) listens: bool,
    pub(super) dials: bool,
    /// Whether only TLS could keep strangers out: the end speaks ZeroMQ, and has no secret.
    pub(super) guards: bool,
}

impl Duties {
    pub(super) const LISTENS: Self = Self { listens: true, dials: false, guards: false };
    pub(super) const DIALS: Self = Self { listens: false, dials: true, guards: false };

    fn of(Topology { end, secret, .. }: &Topology) -> Self {
        let dials = !matches!(end, TopologyEnd::Server { .. } | TopologyEnd::Publisher { .. });
        Self { listens: end.listening()[0].is_some(), dials, guards: secret.is_none() }
    }

    pub(super) fn check(self, tls: &Tls) -> Result<(), RegisterError> {
        if self.listens && !tls.has_certificate() {
            return Err(RegisterError::TlsCertificateMissing);
        }
        if let Some(key) = tls.unusable_authorities(!self.listens) {
            return Err(RegisterError::TlsAuthoritiesUnsupported { key });
        }
        if tls.lacks_authorities(self.dials) {
            return Err(RegisterError::TlsAuthoritiesMissing);
        }
        if self.guards && tls.needs_secret() { Err(RegisterError::TlsAdmitsEverybody) } else { Ok(()) }
    }
}

/// Returns the settings of a new topology: its own, or else the engine's.
pub(super) fn settle(
    io: &Io,
    config: &Config,
    own: Option<&Tls>,
    duties: Duties,
) -> Result<Option<Secured>, RegisterError> {
    let Some(settings) = own.or(config.tls.as_ref()) else { return Ok(None) };
    if !io.takes_tls() {
        return Err(RegisterError::TlsNeedsDirect);
    }
    duties.check(settings).map(|()| Some(Secured { settings: settings.clone(), is_shared: own.is_none() }))
}

/// Gives a topology the settings for its later connections. A new topology needs this before the next turn.
pub(super) fn apply(core: &mut Core, index: TopologyIx, secured: Option<Secured>) {
    let (topology, Some(secured)) = (core.topologies.get_mut(index), secured) else { return };
    for socket in
        topology.end.listening().into_iter().flatten().filter_map(|socket| core.table.socket(socket))
    {
        core.io.secure(socket.id, &secured.settings, tls::Side::Listener);
    }
    let (name, settings) = (topology.name.clone(), secured.settings.clone());
    (topology.tls, topology.totals.tls_expiry) = (Some(secured), settings.expiry());
    (topology.totals.tls_failed.is_under_tls, topology.totals.tls_refused.is_under_tls) = (true, true);
    certificates::review_new(core, &name, &settings);
}

/// Replaces the settings of one topology. They no longer follow the engine's.
pub(super) fn replace(core: &mut Core, index: TopologyIx, settings: Tls) -> Result<(), RegisterError> {
    let topology = core.topologies.get(index);
    topology.tls().ok_or(RegisterError::WithoutTls)?;
    Duties::of(topology).check(&settings)?;
    apply(core, index, Some(Secured { settings, is_shared: false }));
    Ok(())
}

/// Replaces the settings of the engine, and of each topology that has them.
pub(crate) fn replace_shared(core: &mut Core, settings: Tls) -> Result<(), RegisterError> {
    core.host.check_running()?;
    core.config.tls.as_ref().ok_or(RegisterError::WithoutTls)?;
    let sharing = core.topologies.iter().filter(|(_, it)| it.tls.as_ref().is_some_and(|tls| tls.is_shared));
    let checked = sharing.map(|(index, topology)| Duties::of(topology).check(&settings).map(|()| index));
    for index in checked.collect::<Result<Vec<_>, _>>()? {
        apply(core, index, Some(Secured { settings: settings.clone(), is_shared: true }));
    }
    core.config.tls = Some(settings);
    Ok(())
}

/// Ends every connection that the present settings would not let in. Returns how many peers, publishers,
/// subscribers and sessions that were. They get no further record from now on, and turns do the system calls.
pub(crate) fn close_untrusted(core: &mut Core) -> usize {
    let is_checked =
        |connection: &Connection| !matches!(connection.side, Side::Loopback) && !connection.awaits_sweep();
    let untrusted = core.table.iter().filter(|(_, it)| is_checked(it) && !is_trusted(core, it));
    let untrusted: Vec<_> = untrusted.map(|(index, _)| core.table.application_lane_of(index)).collect();
    let mut count = core.io.close_untrusted() + securing::close_untrusted(core);
    for index in untrusted {
        let Some(connection) = core.table.get(index).filter(|it| is_checked(it)) else { continue };
        let is_known = connection.stands() || connection.may_deliver();
        if is_known {
            // The sweep sends its reject.
            lifecycle::end(core, index, End::Lost(LostReason::Untrusted));
        } else {
            lifecycle::reject(core, index, RejectReason::NotAdmitted);
            lifecycle::end_locally(core, index, LostReason::Untrusted);
        }
        count += usize::from(is_known);
    }
    count
}

fn is_trusted(core: &Core, connection: &Connection) -> bool {
    let Some(tls) = core.topologies.get(connection.topology).tls() else { return true };
    let has_rid = match &connection.peer {
        Some(peer) => authentication::judge_certificate(core, connection, peer.rid().as_bytes()),
        None if connection.phase() == Phase::Dialling => Ok(()),
        None => authentication::judge_publisher(core, connection),
    };
    has_rid.is_ok()
        && core.table.socket(connection.socket).is_none_or(|socket| core.io.is_trusted(socket.id, tls))
}
